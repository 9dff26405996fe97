//! The compaction picker. These are pure functions from a list of sorted runs, newest first, to the range of
//! runs to compact.
//!
//! The main strategy is size-tiered: `fanout` adjacent runs of similar size are merged into one. Two
//! invariants restrict every choice:
//!
//! - Only runs that are adjacent in age are merged. Each run therefore covers a contiguous range of sequence
//!   numbers, and newer data shadows older data without per-key sequence numbers.
//! - An excised span (see `Db::excise`) shadows all older data, so a run that has one is only compacted
//!   together with all older runs.

use std::ops::Range;

/// The properties of a sorted run that the picker needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) bytes: u64,
    /// Whether the run is excluded from compaction, because it is already being compacted or is damaged.
    pub(crate) excluded: bool,
    /// Whether the run has an excised span.
    pub(crate) excised: bool,
    /// Estimated bytes in older runs that this run shadows.
    pub(crate) hidden_bytes: u64,
    /// Bytes in this run that have expired.
    pub(crate) expired_bytes: u64,
    /// Estimated bytes in this run that `Db::remove_spans` has removed.
    pub(crate) removed_bytes: u64,
}

/// The amount of garbage (shadowed, expired or removed bytes) that justifies a compaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GarbageThreshold {
    /// Minimum garbage as a percentage of the input.
    pub(crate) percent: u64,
    /// Minimum garbage in bytes.
    pub(crate) bytes_min: u64,
}

/// The size tiers into which runs are grouped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tiers {
    /// Maximum size of a run in the lowest tier.
    pub(crate) base_bytes: u64,
    /// The size ratio between tiers, and the number of runs that fill a tier.
    pub(crate) fanout: usize,
}

impl Tiers {
    fn of(&self, bytes: u64) -> u32 {
        let mut tier = 0;
        let mut limit = self.base_bytes.max(1);
        while bytes > limit {
            limit = limit.saturating_mul(self.fanout as u64);
            tier += 1;
        }
        tier
    }
}

/// Picks adjacent runs from the lowest full tier.
pub(crate) fn pick(runs: &[Run], tiers: Tiers) -> Option<Range<usize>> {
    assert!(tiers.fanout >= 2, "merging fewer than two runs makes no progress");
    let (eligible, tail_start) = eligible(runs);
    // The excised run and all older runs count as one.
    let mut tier_of: Vec<Option<u32>> = runs[..tail_start]
        .iter()
        .zip(&eligible)
        .map(|(run, eligible)| eligible.then(|| tiers.of(run.bytes)))
        .collect();
    if tail_start < runs.len() {
        tier_of.push(Some(tiers.of(runs[tail_start..].iter().map(|run| run.bytes).sum())));
    }
    let highest = tier_of.iter().flatten().max().copied()?;
    let range = (0..=highest).find_map(|tier| window(&tier_of, tier, tiers.fanout))?;
    Some(if range.end > tail_start { range.start..runs.len() } else { range })
}

/// Picks the runs that shadow the most data, together with all older runs, if that reaches the threshold.
/// Overwritten and removed data is dropped only when it is compacted with the run that shadows it.
pub(crate) fn pick_shadowing(runs: &[Run], garbage: GarbageThreshold) -> Option<Range<usize>> {
    let (eligible, _) = eligible(runs);
    let (mut bytes, mut hidden, mut best) = (0u64, 0u64, None);
    for at in (0..runs.len()).rev() {
        if !eligible[at] {
            break;
        }
        // A run cannot shadow more bytes than the older runs hold.
        hidden = (hidden + runs[at].hidden_bytes).min(bytes);
        bytes += runs[at].bytes;
        let reaches_threshold = hidden >= garbage.bytes_min.max(1) && hidden * 100 >= bytes * garbage.percent;
        if reaches_threshold && best.as_ref().is_none_or(|(most, _)| hidden > *most) {
            best = Some((hidden, at..runs.len()));
        }
    }
    best.map(|(_, range)| range)
}

/// Picks the run with the most expired bytes, if they reach the threshold.
pub(crate) fn pick_expired(runs: &[Run], garbage: GarbageThreshold) -> Option<Range<usize>> {
    most_wasteful(runs, garbage, |run| run.expired_bytes)
}

/// Picks the run with the most bytes in removed spans, if they reach the threshold.
pub(crate) fn pick_removed(runs: &[Run], garbage: GarbageThreshold) -> Option<Range<usize>> {
    most_wasteful(runs, garbage, |run| run.removed_bytes)
}

fn most_wasteful(
    runs: &[Run],
    garbage: GarbageThreshold,
    waste_bytes: fn(&Run) -> u64,
) -> Option<Range<usize>> {
    let reaches_threshold = |at: &usize| {
        let waste = waste_bytes(&runs[*at]);
        waste >= garbage.bytes_min.max(1) && waste * 100 >= runs[*at].bytes * garbage.percent
    };
    let mut candidates: Vec<usize> = (0..runs.len()).filter(reaches_threshold).collect();
    candidates.sort_by_key(|at| std::cmp::Reverse(waste_bytes(&runs[*at])));
    candidates.into_iter().find_map(|at| pick_single(runs, at))
}

/// Picks the run at `at` for a rewrite, together with any runs that must be compacted with it. Returns `None`
/// if it cannot be compacted yet.
pub(crate) fn pick_single(runs: &[Run], at: usize) -> Option<Range<usize>> {
    let (eligible, tail_start) = eligible(runs);
    eligible[at].then(|| if at >= tail_start { tail_start..runs.len() } else { at..at + 1 })
}

/// Picks the newest range of eligible runs that is not fully compacted, for a manual compaction.
/// `has_removes` returns whether the run at an index contains removes.
pub(crate) fn pick_manual(runs: &[Run], has_removes: impl Fn(usize) -> bool) -> Option<Range<usize>> {
    let (eligible, _) = eligible(runs);
    let mut start = 0;
    while start < runs.len() {
        let len = eligible[start..].iter().take_while(|eligible| **eligible).count();
        let range = start..start + len;
        let is_bottom = range.end == runs.len();
        if len > 1 || (len == 1 && is_bottom && (has_removes(start) || runs[start].excised)) {
            return Some(range);
        }
        start = range.end.max(start + 1);
    }
    None
}

/// Returns which runs are eligible for compaction, and the index from which the remaining runs can only be
/// compacted together.
fn eligible(runs: &[Run]) -> (Vec<bool>, usize) {
    let bottom = runs.iter().rposition(|run| run.excluded).map_or(0, |at| at + 1);
    let tail_start = (bottom..runs.len()).find(|at| runs[*at].excised).unwrap_or(runs.len());
    let may = |(at, run): (usize, &Run)| !run.excluded && (!run.excised || at >= bottom);
    (runs.iter().enumerate().map(may).collect(), tail_start)
}

/// Returns the oldest range of eligible runs, none above `tier`, that begins and ends with a run of that tier
/// and contains at least `fanout` of them.
fn window(tier_of: &[Option<u32>], tier: u32, fanout: usize) -> Option<Range<usize>> {
    let mut end = tier_of.len();
    while end > 0 {
        let adjacent = tier_of[..end].iter().rev().take_while(|t| t.is_some_and(|t| t <= tier)).count();
        let range = end - adjacent..end;
        let members: Vec<usize> = range.clone().filter(|at| tier_of[*at] == Some(tier)).collect();
        if members.len() >= fanout {
            return Some(members[0]..members[members.len() - 1] + 1);
        }
        end = range.start.saturating_sub(usize::from(adjacent == 0)).min(end - 1);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses run sizes, newest first. The suffix `x` marks an excluded run, and `e` a run with an excised
    /// span.
    fn parse(runs: &str) -> Vec<Run> {
        let parse = |word: &str| Run {
            bytes: word.trim_end_matches(['x', 'e']).parse().expect("a size"),
            excluded: word.contains('x'),
            excised: word.contains('e'),
            ..Run::default()
        };
        runs.split_whitespace().map(parse).collect()
    }

    /// The base is 1, the fanout 4.
    fn check(runs: &str, expected: Option<Range<usize>>) {
        let runs = parse(runs);
        assert_eq!(pick(&runs, Tiers { base_bytes: 1, fanout: 4 }), expected, "{runs:?}");
    }

    #[test]
    fn four_similar_neighbours_become_one() {
        for (runs, expected) in [
            ("", None),
            ("1 1 1", None),
            ("1 1 1 1", Some(0..4)),
            ("1 1 1 1 1", Some(0..5)),
            ("1 1 1 4 4 4", None),
            ("1 1 1 1 4 4 4", Some(0..4)),
            // Newer, smaller runs are not included.
            ("1 1 4 4 4 4", Some(2..6)),
            // Smaller runs in between are included.
            ("4 1 4 1 4 4", Some(0..6)),
            // A larger run separates its neighbours, because the order by age must be preserved.
            ("1 1 16 1 1", None),
            ("1 1 1 1 16 1 1 1 1", Some(5..9)),
            // A run that is being compacted is skipped, and also separates its neighbours.
            ("1x 1x 1x 1x 1 1 1 1", Some(4..8)),
            ("1 1 1x 1 1", None),
            // The lowest full tier goes first.
            ("1 1 1 1 4 4 4 4", Some(0..4)),
            ("16 16 16 16", Some(0..4)),
            ("3 2 4 3 16", Some(0..4)),
        ] {
            check(runs, expected);
        }
    }

    #[test]
    fn an_excised_run_is_compacted_only_with_all_older_runs() {
        for (runs, expected) in [
            // The excised run and all older runs count as one run of their total size.
            ("1 1 1 1e", Some(0..4)),
            ("4 4 4 1e 1 1 1", Some(0..7)),
            ("1 1 1 1e 1 1 1", None),
            ("1 1 1 1 1e 16", Some(0..4)),
            // An excised run is not eligible while an older run is excluded.
            ("1 1 1 1e 1x", None),
            ("1 1 1 1 1e 1x 1 1 1 1", Some(6..10)),
            ("1e 1x 1 1 1e 1", None),
        ] {
            check(runs, expected);
        }
        assert_eq!(pick_single(&parse("1 1 1"), 1), Some(1..2));
        assert_eq!(pick_single(&parse("1 1e 1"), 1), Some(1..3));
        assert_eq!(pick_single(&parse("1 1e 1x"), 1), None);
    }

    #[test]
    fn manual_compaction_leaves_as_few_runs_as_excluded_runs_allow() {
        for (runs, expected) in [
            ("", None),
            ("1", None),
            ("1e", Some(0..1)),
            ("1 1e 1", Some(0..3)),
            ("1 1 1x 1 1", Some(0..2)),
            ("1 1x 1 1", Some(2..4)),
            ("1 1e 1 1x 1", None),
            ("1 1x", None),
        ] {
            assert_eq!(pick_manual(&parse(runs), |_| false), expected, "{runs}");
        }
        assert_eq!(pick_manual(&parse("1x 1"), |_| true), Some(1..2));
        assert_eq!(pick_manual(&parse("1 1x"), |_| true), None, "removes still hide what is older");
    }

    #[test]
    fn a_thousand_flushes_leave_few_runs_and_rewrite_each_byte_few_times() {
        let mut runs: Vec<Run> = Vec::new();
        let mut rewritten = 0;
        for _ in 0..1000 {
            runs.insert(0, Run { bytes: 1, ..Run::default() });
            while let Some(range) = pick(&runs, Tiers { base_bytes: 1, fanout: 4 }) {
                let bytes = runs[range.clone()].iter().map(|run| run.bytes).sum();
                rewritten += bytes;
                runs.splice(range, [Run { bytes, ..Run::default() }]);
            }
            assert!(runs.len() <= 3 * 6, "{runs:?}");
        }
        assert_eq!(runs.iter().map(|run| run.bytes).sum::<u64>(), 1000);
        assert!(rewritten <= 1000 * 5, "{rewritten}");
    }
    /// Checks `pick_shadowing`. Runs are written as `bytes:shadowed bytes`, newest first, with the suffixes
    /// of `parse`.
    fn check_shadowing(runs: &str, expected: Option<Range<usize>>) {
        let parse = |word: &str| {
            let (run, hidden) = word.split_once(':').unwrap_or((word, "0"));
            Run { hidden_bytes: hidden.parse().expect("a size"), ..parse(run)[0] }
        };
        let runs: Vec<Run> = runs.split_whitespace().map(parse).collect();
        assert_eq!(
            pick_shadowing(&runs, GarbageThreshold { percent: 50, bytes_min: 10 }),
            expected,
            "{runs:?}"
        );
    }

    #[test]
    fn runs_that_hide_half_of_what_is_older_are_merged_with_it() {
        for (runs, expected) in [
            ("", None),
            ("100", None),
            ("1 100", None),
            // Nearly all keys were removed.
            ("1:90 100", Some(0..2)),
            ("1 1:90 100", Some(1..3)),
            ("1:90 38 38 38", Some(0..4)),
            // Together they hide enough.
            ("10:30 10:40 100", Some(0..3)),
            ("100:40 100", None),
            // The estimate is capped at the size of the older runs.
            ("1:900 9", None),
            ("1:900 19", Some(0..2)),
            // All runs down to the oldest must be eligible.
            ("1:90 100x", None),
            ("1x 1:90 100", Some(1..3)),
            ("1:90 1x 100", None),
            ("1e:90 100", Some(0..2)),
        ] {
            check_shadowing(runs, expected);
        }
    }

    #[test]
    fn a_run_of_which_half_has_expired_is_written_anew_the_largest_part_first() {
        for (runs, expected) in [
            ("", None),
            ("100 100:49", None),
            ("100 100:50 100", Some(1..2)),
            ("100:60 200:190 100", Some(1..2)),
            // Below the threshold; excluded; and excised, which pulls in all older runs.
            ("9:9 100", None),
            ("100:60 200x:190", Some(0..1)),
            ("100 200e:190 100", Some(1..3)),
        ] {
            let parse = |word: &str| {
                let (run, expired) = word.split_once(':').unwrap_or((word, "0"));
                Run { expired_bytes: expired.parse().expect("a size"), ..parse(run)[0] }
            };
            let runs: Vec<Run> = runs.split_whitespace().map(parse).collect();
            assert_eq!(
                pick_expired(&runs, GarbageThreshold { percent: 50, bytes_min: 10 }),
                expected,
                "{runs:?}"
            );
        }
    }

    #[test]
    fn whatever_is_hidden_every_choice_is_of_free_runs_down_to_the_oldest_and_ends() {
        let mut state = 7u64;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        for _ in 0..2_000 {
            let mut runs: Vec<Run> = (0..below(9))
                .map(|_| Run {
                    bytes: 1 + below(1_000),
                    excluded: below(8) == 0,
                    excised: below(8) == 0,
                    hidden_bytes: below(1_500),
                    ..Run::default()
                })
                .collect();
            let rule = GarbageThreshold { percent: 20 + below(60), bytes_min: below(300) };
            let mut merges = 0;
            while let Some(range) = pick_shadowing(&runs, rule) {
                assert_eq!(range.end, runs.len());
                assert!(range.len() >= 2 && runs[range.clone()].iter().all(|run| !run.excluded));
                // The oldest run shadows nothing, so the output is not picked again.
                let bytes = runs[range.clone()].iter().map(|run| run.bytes).sum();
                runs.splice(range, [Run { bytes, ..Run::default() }]);
                merges += 1;
                assert!(merges <= 9, "{runs:?}");
            }
        }
    }
}
