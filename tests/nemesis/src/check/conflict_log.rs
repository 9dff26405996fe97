//! Checks that each stored resolution that a client saw has its entry in the conflict log, until its key is deleted.

use super::Findings;
use crate::history::{KeyHistory, Logged, Outcome, Saw, Write, WriteKind};
use merganser_client::Dot;
use std::collections::BTreeSet;

impl Findings {
    /// `log` has all entries of the key, read after `end`.
    pub(crate) fn check_log(&mut self, at: &str, history: &KeyHistory, end: &Saw, log: &[Logged]) {
        let mut checked = BTreeSet::new();
        for saw in history.reads.iter().map(|read| &read.saw).chain([end]) {
            let Saw::Versions(versions) = saw else { continue };
            for version in versions.iter().filter(|version| !version.merged_from.is_empty()) {
                let inputs = BTreeSet::from_iter(version.merged_from.iter().copied());
                let is_its_entry = |entry: &Logged| entry.inputs == inputs && entry.answer == version.holds;
                if checked.insert(inputs.clone())
                    && !log.iter().any(is_its_entry)
                    && !is_deleted(history, &inputs)
                {
                    let what =
                        format!("the stored resolution {version:?} is in none of {} log entries", log.len());
                    self.violate("C35", at, what);
                }
            }
        }
        self.counts.resolutions += checked.len() as u64;
    }
}

/// Returns whether the client of a delete may have seen these versions, or what replaced them.
fn is_deleted(history: &KeyHistory, inputs: &BTreeSet<Dot>) -> bool {
    let is_input = |write: &&Write| write.outcome.dot().is_some_and(|dot| inputs.contains(&dot));
    let written = history.writes.iter().filter(is_input).map(|write| write.begin).max().unwrap_or(0);
    let mut deletes = history.writes.iter().filter(|write| write.act == WriteKind::Delete);
    deletes.any(|delete| !is_input(&delete) && delete.outcome != Outcome::Refused && delete.begin >= written)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Holds, Read, Shown};
    use merganser_client::ActorId;

    fn dots(counters: &[u64]) -> impl Iterator<Item = Dot> {
        counters.iter().map(|&counter| Dot { actor: ActorId(1), counter })
    }

    #[test]
    fn only_a_later_delete_ends_an_entry() {
        let write = |act, begin, outcome| Write {
            id: begin,
            act,
            seen: Vec::new(),
            begin,
            end: begin + 1,
            outcome,
            sloppy: false,
            ttl: None,
        };
        let put = write(WriteKind::Put, 10, Outcome::Acked(dots(&[1]).next()));
        let acked = Outcome::Acked(None);
        for (begin, outcome, expected) in
            [(5, acked, false), (20, Outcome::Refused, false), (20, acked, true)]
        {
            let writes = vec![put.clone(), write(WriteKind::Delete, begin, outcome)];
            let history = KeyHistory { writes, reads: Vec::new() };
            assert_eq!(is_deleted(&history, &dots(&[1, 2]).collect()), expected);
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
