//! The compaction picker. These are pure functions from a list of sorted runs, newest first, to the range of
//! runs to compact.
//!
//! There is one strategy: runs are grouped into tiers by size, and a full tier is merged into one run.
//! Size-tiered and leveled compaction are two settings of it (see [`Tiers`]).
//!
//! Only runs that are adjacent in age are merged, so newer data shadows older data without per-key sequence
//! numbers.

use std::ops::Range;

use super::victims::Collection;

/// The size ratio between the levels of leveled compaction.
const LEVEL_RATIO: u64 = 10;
/// A collection rewrites tables, so it reclaims at least this many times their size beyond the threshold.
const RECLAIMED_PER_TABLE_BYTE: u64 = 4;
/// If the shadowed data is this many times the size of the tables, they are merged before victims are chosen.
/// That is cheap, and shows which value files hold the garbage.
const SHADOWED_PER_TABLE_BYTE: u64 = 16;
/// A thorough collection leaves one in this many garbage bytes: those in the files that cost most to copy.
const THOROUGH_REST_DIVISOR: u64 = 20;

/// The properties of a sorted run that the picker needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Run {
    /// The size of the tables and of their bodies in value files.
    pub(crate) bytes: u64,
    /// The size of the tables alone.
    pub(crate) table_bytes: u64,
    /// The run's part of the dead bytes in value files, which `bytes` does not include.
    pub(crate) dead_bytes: u64,
    /// Whether the run is excluded from compaction, because it is already being compacted or is damaged.
    pub(crate) excluded: bool,
    /// Estimated bytes in older runs that this run shadows.
    pub(crate) hidden_bytes: u64,
    /// Bytes in this run that have expired.
    pub(crate) expired_bytes: u64,
    /// Estimated bytes in this run that `Db::remove_spans` has removed.
    pub(crate) removed_bytes: u64,
}

impl Run {
    /// Adds the sizes of the next newer run.
    fn with_newer(self, newer: &Run) -> Run {
        Run {
            bytes: self.bytes + newer.bytes,
            table_bytes: self.table_bytes + newer.table_bytes,
            dead_bytes: self.dead_bytes + newer.dead_bytes,
            // A run cannot shadow more bytes than the older runs hold.
            hidden_bytes: (self.hidden_bytes + newer.hidden_bytes).min(self.bytes),
            ..self
        }
    }
}

/// The amount of garbage (shadowed, dead, expired or removed bytes) that justifies a compaction.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GarbageThreshold {
    /// Minimum garbage as a percentage of the input.
    pub(crate) percent: u64,
    /// Minimum garbage in bytes.
    pub(crate) bytes_min: u64,
    /// Whether to reclaim nearly all garbage, instead of just enough to end well below the threshold.
    pub(crate) is_thorough: bool,
}

impl GarbageThreshold {
    fn is_reached(&self, waste_bytes: u64, of: &Run) -> bool {
        self.is_reached_in(waste_bytes, of.bytes + of.dead_bytes)
    }

    pub(crate) fn is_reached_in(&self, waste_bytes: u64, total_bytes: u64) -> bool {
        waste_bytes >= self.bytes_min.max(1) && waste_bytes * 100 >= total_bytes * self.percent
    }
}

/// The size tiers into which runs are grouped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tiers {
    /// Maximum size of a run in the lowest tier.
    base_bytes: u64,
    /// The size ratio between tiers.
    ratio: u64,
    /// The number of runs that fill the lowest tier, which receives the flushes.
    lowest_runs: usize,
    /// The number of runs that fill any other tier.
    higher_runs: usize,
}

impl Tiers {
    /// Each tier collects `fanout` runs, so data is rewritten once per tier.
    pub(crate) fn size_tiered(base_bytes: u64, fanout: usize) -> Tiers {
        Tiers { base_bytes, ratio: fanout as u64, lowest_runs: fanout, higher_runs: fanout }
    }

    /// Each tier above the lowest holds one run, into which an arriving run is merged at once.
    pub(crate) fn leveled(base_bytes: u64, fanout: usize) -> Tiers {
        Tiers { base_bytes, ratio: LEVEL_RATIO, lowest_runs: fanout, higher_runs: 2 }
    }

    fn of(&self, bytes: u64) -> u32 {
        let mut tier = 0;
        let mut limit = self.base_bytes.max(1);
        while bytes > limit {
            limit = limit.saturating_mul(self.ratio);
            tier += 1;
        }
        tier
    }
}

/// Picks adjacent runs from the lowest full tier.
pub(crate) fn pick(runs: &[Run], tiers: Tiers) -> Option<Range<usize>> {
    assert!(tiers.lowest_runs >= 2, "merging fewer than two runs makes no progress");
    let tier_of: Vec<_> = runs.iter().map(|run| (!run.excluded).then(|| tiers.of(run.bytes))).collect();
    let highest = tier_of.iter().flatten().max().copied()?;
    (0..=highest).find_map(|tier| {
        window(&tier_of, tier, if tier == 0 { tiers.lowest_runs } else { tiers.higher_runs })
    })
}

/// Picks the oldest runs with the most shadowed and dead data, if that reaches the threshold. Overwritten and
/// removed data is dropped only when it is compacted with the run that shadows it.
pub(crate) fn pick_shadowing(runs: &[Run], garbage: GarbageThreshold) -> Option<Range<usize>> {
    let (mut sum, mut best) = (Run::default(), None);
    for (at, run) in runs.iter().enumerate().rev().take_while(|(_, run)| !run.excluded) {
        sum = sum.with_newer(run);
        let waste = sum.hidden_bytes + sum.dead_bytes;
        if garbage.is_reached(waste, &sum) && best.as_ref().is_none_or(|(most, _)| waste > *most) {
            best = Some((waste, at..runs.len()));
        }
    }
    best.map(|(_, range)| range)
}

/// Returns what a compaction of `runs` must reclaim from value files to end well below the threshold.
pub(crate) fn collection(runs: &[Run], garbage: GarbageThreshold) -> Collection {
    let sum = runs.iter().rev().fold(Run::default(), Run::with_newer);
    if sum.hidden_bytes >= sum.table_bytes * SHADOWED_PER_TABLE_BYTE {
        return Collection::default();
    }
    if garbage.is_thorough {
        let waste = sum.hidden_bytes + sum.dead_bytes;
        return Collection { dead_percent_min: 0, bytes: waste - waste / THOROUGH_REST_DIVISOR };
    }
    let tolerated = (sum.bytes - sum.hidden_bytes) * garbage.percent / (100 - garbage.percent.min(99));
    let excess = (sum.hidden_bytes + sum.dead_bytes).saturating_sub(tolerated);
    let margin = (sum.table_bytes * RECLAIMED_PER_TABLE_BYTE).max(tolerated / 8);
    Collection { dead_percent_min: garbage.percent, bytes: excess + margin }
}

/// Picks the run with the most dead bytes, if they reach the threshold.
pub(crate) fn pick_dead(runs: &[Run], garbage: GarbageThreshold) -> Option<Range<usize>> {
    most_wasteful(runs, garbage, |run| run.dead_bytes)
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
    let due =
        runs.iter().enumerate().filter(|(_, run)| !run.excluded && garbage.is_reached(waste_bytes(run), run));
    due.max_by_key(|(_, run)| waste_bytes(run)).map(|(at, _)| at..at + 1)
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

    /// Parses run sizes, newest first. The suffix `x` marks an excluded run.
    fn parse(runs: &str) -> Vec<Run> {
        let parse = |word: &str| Run {
            bytes: word.trim_end_matches('x').parse().expect("a size"),
            excluded: word.contains('x'),
            ..Run::default()
        };
        runs.split_whitespace().map(parse).collect()
    }

    /// The base is 1, the fanout 4.
    fn check(runs: &str, expected: Option<Range<usize>>) {
        let runs = parse(runs);
        assert_eq!(pick(&runs, Tiers::size_tiered(1, 4)), expected, "{runs:?}");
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
    fn a_thousand_flushes_leave_few_runs_and_rewrite_each_byte_few_times() {
        for (tiers, runs_max, rewrites_max) in
            [(Tiers::size_tiered(1, 4), 3 * 6, 5), (Tiers::leveled(1, 4), 3 + 3, 14)]
        {
            let mut runs: Vec<Run> = Vec::new();
            let mut rewritten = 0;
            for _ in 0..1000 {
                runs.insert(0, Run { bytes: 1, ..Run::default() });
                while let Some(range) = pick(&runs, tiers) {
                    let bytes = runs[range.clone()].iter().map(|run| run.bytes).sum();
                    rewritten += bytes;
                    runs.splice(range, [Run { bytes, ..Run::default() }]);
                }
                assert!(runs.len() <= runs_max, "{runs:?}");
            }
            assert_eq!(runs.iter().map(|run| run.bytes).sum::<u64>(), 1000);
            assert!(rewritten <= 1000 * rewrites_max, "{rewritten}");
        }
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
            pick_shadowing(&runs, GarbageThreshold { percent: 50, bytes_min: 10, is_thorough: false }),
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
            // Below the threshold, and excluded.
            ("9:9 100", None),
            ("100:60 200x:190", Some(0..1)),
        ] {
            let parse = |word: &str| {
                let (run, expired) = word.split_once(':').unwrap_or((word, "0"));
                Run { expired_bytes: expired.parse().expect("a size"), ..parse(run)[0] }
            };
            let runs: Vec<Run> = runs.split_whitespace().map(parse).collect();
            assert_eq!(
                pick_expired(&runs, GarbageThreshold { percent: 50, bytes_min: 10, is_thorough: false }),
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
                    hidden_bytes: below(1_500),
                    ..Run::default()
                })
                .collect();
            let rule =
                GarbageThreshold { percent: 20 + below(60), bytes_min: below(300), is_thorough: false };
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
