//! Checks that each stored resolution that a client saw has its entry in the conflict log, until its key is deleted.

use super::Findings;
use crate::history::{KeyHistory, Logged, Outcome, Saw, Shown, Write, WriteKind};
use merganser_client::Dot;
use std::collections::{BTreeMap, BTreeSet};

impl Findings {
    /// `log` has all entries of the key, read after `end`.
    pub(crate) fn check_log(&mut self, at: &str, history: &KeyHistory, end: &Saw, log: &[Logged]) {
        let mut checked = BTreeSet::new();
        for version in resolutions(history, end) {
            let inputs = BTreeSet::from_iter(version.merged_from.iter().copied());
            let is_its_entry = |entry: &Logged| entry.inputs == inputs && entry.answer == version.holds;
            if checked.insert(inputs.clone())
                && !log.iter().any(is_its_entry)
                && !is_deleted(history, end, &inputs)
            {
                let what =
                    format!("the stored resolution {version:?} is in none of {} log entries", log.len());
                self.violate("C35", at, what);
            }
        }
        self.counts.resolutions += checked.len() as u64;
    }
}

/// Returns whether the clients of deletes may have seen these versions, or what replaced them.
fn is_deleted(history: &KeyHistory, end: &Saw, inputs: &BTreeSet<Dot>) -> bool {
    let of_writes = history.writes.iter().filter_map(|write| Some((write.outcome.dot()?, &write.seen)));
    let of_resolutions = resolutions(history, end)
        .flat_map(|version| version.dots.iter().map(|dot| (*dot, &version.merged_from)));
    let replaced_by: BTreeMap<Dot, &Vec<Dot>> = of_resolutions.chain(of_writes).collect();

    let is_input = |write: &&Write| write.outcome.dot().is_some_and(|dot| inputs.contains(&dot));
    let written = history.writes.iter().filter(is_input).map(|write| write.begin).max().unwrap_or(0);
    let deletes = history.writes.iter().filter(|write| write.act == WriteKind::Delete && !is_input(write));
    let deletes = deletes.filter(|delete| delete.outcome != Outcome::Refused && delete.begin >= written);
    let (mut pending, mut seen) = (Vec::from_iter(deletes.flat_map(|delete| &delete.seen)), BTreeSet::new());
    while let Some(dot) = pending.pop() {
        if seen.insert(*dot) && !inputs.contains(dot) {
            // No client has seen how this version came about, so it may have replaced anything.
            let Some(replaced) = replaced_by.get(dot) else { return true };
            pending.extend(*replaced);
        }
    }
    !inputs.is_disjoint(&seen)
}

/// Returns the stored resolutions that clients saw.
fn resolutions<'a>(history: &'a KeyHistory, end: &'a Saw) -> impl Iterator<Item = &'a Shown> {
    let versions = |saw: &'a Saw| if let Saw::Versions(versions) = saw { &versions[..] } else { &[] };
    let shown = history.reads.iter().map(|read| &read.saw).chain([end]).flat_map(versions);
    shown.filter(|version| !version.merged_from.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Holds, Read};
    use merganser_client::ActorId;

    fn dots(counters: &[u64]) -> impl Iterator<Item = Dot> {
        counters.iter().map(|&counter| Dot { actor: ActorId(1), counter })
    }

    #[test]
    fn only_a_delete_that_saw_the_inputs_ends_an_entry() {
        let write = |act, begin, seen: &[u64], outcome| Write {
            id: begin,
            act,
            seen: dots(seen).collect(),
            begin,
            end: begin + 1,
            outcome,
            sloppy: false,
            ttl: None,
        };
        // Put 3 replaces the inputs 1 and 2, and put 4 is concurrent with all of them.
        let puts = [(1, &[][..]), (2, &[]), (3, &[1, 2]), (4, &[])]
            .map(|(dot, seen)| write(WriteKind::Put, 10 + dot, seen, Outcome::Acked(dots(&[dot]).next())));
        let acked = Outcome::Acked(None);
        for (begin, seen, outcome, expected) in [
            (5, 9, acked, false),
            (20, 3, Outcome::Refused, false),
            (20, 4, acked, false),
            (20, 3, acked, true),
        ] {
            let writes = [&puts[..], &[write(WriteKind::Delete, begin, &[seen], outcome)]].concat();
            let history = KeyHistory { writes, reads: Vec::new() };
            assert_eq!(is_deleted(&history, &Saw::Versions(Vec::new()), &dots(&[1, 2]).collect()), expected);
        }
    }

    #[test]
    fn a_resolution_needs_an_entry_with_its_inputs_and_its_answer() {
        let saw = |inputs: &[u64], id| {
            let (dots, merged_from) = (dots(&[id + 1]).collect(), dots(inputs).collect());
            Saw::Versions(vec![Shown { dots, holds: Holds::Value(id), stamp: (0, 0), merged_from }])
        };
        let entry = |inputs: &[u64], id| Logged { inputs: dots(inputs).collect(), answer: Holds::Value(id) };
        let reads = [saw(&[], 1), saw(&[1, 2], 2), saw(&[1, 2], 2)];
        let reads = reads.map(|saw| Read { begin: 0, end: 1, saw, sloppy: false }).to_vec();
        let history = KeyHistory { writes: Vec::new(), reads };
        let rows = [
            ("complete", vec![entry(&[2, 1], 2), entry(&[3, 4], 4), entry(&[8, 9], 9)], 0),
            ("no entry for a read", vec![entry(&[3, 4], 4)], 1),
            ("no entry for the end", vec![entry(&[1, 2], 2)], 1),
            ("a lost input", vec![entry(&[2], 2), entry(&[3, 4], 4)], 1),
            ("another conflict", vec![entry(&[1, 2, 7], 2), entry(&[3, 4], 4)], 1),
            ("another answer", vec![entry(&[1, 2], 1), entry(&[3, 4], 4)], 1),
        ];
        for (name, log, violations) in rows {
            let mut findings = Findings::default();
            findings.check_log(name, &history, &saw(&[3, 4], 4), &log);
            assert_eq!((findings.violations.len(), findings.counts.resolutions), (violations, 2), "{name}");
        }
    }
}
