//! Checks sets and counters: they contain every acknowledged operation, and nothing that no client requested.
//!
//! An element whose removal was requested may be present or absent, because a removal takes away only what
//! its replica had seen. An operation that is applied twice is invisible in a set, but the counter detects
//! it.

use super::{CheckParams, Findings, causal::seconds};
use crate::history::{KeyHistory, Micros, Outcome, Saw, Write, WriteKind};
use std::collections::{HashMap, HashSet};

/// Checks a set.
pub(super) fn check_set(
    findings: &mut Findings,
    at: &str,
    history: &KeyHistory,
    end: &Saw,
    rules: &CheckParams,
) {
    let adds: HashMap<u64, &Write> =
        of(history, |act| *act == WriteKind::Add).map(|add| (add.id, add)).collect();
    let removals = history.writes.iter().filter(|write| write.outcome != Outcome::Refused);
    let removed: HashSet<u64> = removals
        .filter_map(|write| match write.act {
            WriteKind::Remove(element) => Some(element),
            _ => None,
        })
        .collect();
    // An hour produces tens of thousands of additions and reads per key, but few additions are never removed.
    let staying: Vec<&Write> =
        adds.values().copied().filter(|add| add.outcome.acked() && !removed.contains(&add.id)).collect();
    let missing = |before: Micros, strict_only: bool, has: &HashSet<u64>| -> Vec<&Write> {
        let is_due = |add: &&Write| add.end < before && !(strict_only && add.sloppy);
        staying.iter().copied().filter(is_due).filter(|add| !has.contains(&add.id)).collect()
    };
    for read in &history.reads {
        let Saw::Elements(elements) = &read.saw else { continue };
        phantoms(findings, at, &adds, elements);
        if !rules.must_be_fresh(read.begin, read.end, read.sloppy) {
            continue;
        }
        findings.counts.reads_fresh += 1;
        for add in missing(read.begin, true, &elements.iter().copied().collect()) {
            let (read, acked) = (seconds(read.begin), seconds(add.end));
            let what = format!("a query at {read} lacks {:016x}, acknowledged at {acked}", add.id);
            findings.violate("C8", at, what);
        }
    }
    let Saw::Elements(end) = end else {
        return findings.violate("C9", at, "the final state is not a set".into());
    };
    phantoms(findings, at, &adds, end);
    for add in missing(Micros::MAX, false, &end.iter().copied().collect()) {
        let what = format!("{:016x}, acknowledged at {}, is not in the set", add.id, seconds(add.end));
        findings.violate("C1", at, what);
    }
}

fn phantoms(findings: &mut Findings, at: &str, adds: &HashMap<u64, &Write>, elements: &[u64]) {
    for id in elements {
        match adds.get(id) {
            None => findings.violate("C9", at, format!("{id:016x} is in the set, but was never added")),
            Some(add) if add.outcome == Outcome::Refused => {
                findings.violate("C9", at, format!("{id:016x} is in the set, but its addition was rejected"));
            }
            Some(_) => {}
        }
    }
}

/// Checks a counter.
pub(super) fn check_counter(
    findings: &mut Findings,
    at: &str,
    history: &KeyHistory,
    end: &Saw,
    rules: &CheckParams,
) {
    // An increment that was sent twice, and applied on both sides of a network partition, counts once
    // (docs/decisions/retries.md).
    let possible = sums(history, |write| (write.outcome != Outcome::Refused).then_some(write.begin));
    let strict = sums(history, |write| (write.outcome.acked() && !write.sloppy).then_some(write.end));
    let acknowledged = sums(history, |write| write.outcome.acked().then_some(write.end));
    for read in &history.reads {
        let Saw::Count(count) = read.saw else { continue };
        let most = possible(read.end);
        if count > most {
            let what =
                format!("{count} at {}, but the increments sum to at most {most}", seconds(read.begin));
            findings.violate("C9", at, what);
        }
        if !rules.must_be_fresh(read.begin, read.end, read.sloppy) {
            continue;
        }
        findings.counts.reads_fresh += 1;
        let least = strict(read.begin);
        if count < least {
            let what = format!("{count} at {}, but {least} were acknowledged before", seconds(read.begin));
            findings.violate("C8", at, what);
        }
    }
    let Saw::Count(end) = *end else {
        return findings.violate("C9", at, "the final state is not a number".into());
    };
    let (least, most) = (acknowledged(Micros::MAX), possible(Micros::MAX));
    if end < least {
        findings.violate("C1", at, format!("{end} at the end, but {least} were acknowledged"));
    }
    if end > most {
        findings.violate("C9", at, format!("{end} at the end, but the increments sum to at most {most}"));
    }
}

/// Returns a function that sums the increments that count before a given time. `counts_from` returns the time
/// from which a write counts, if it does.
fn sums(history: &KeyHistory, counts_from: fn(&Write) -> Option<Micros>) -> impl Fn(Micros) -> u64 {
    let step = |write: &Write| match write.act {
        WriteKind::Increment(by) => Some((counts_from(write)?, by)),
        _ => None,
    };
    let mut steps: Vec<(Micros, u64)> = history.writes.iter().filter_map(step).collect();
    steps.sort_unstable();
    (1..steps.len()).for_each(|at| steps[at].1 += steps[at - 1].1);
    move |before| steps[..steps.partition_point(|(at, _)| *at < before)].last().map_or(0, |(_, sum)| *sum)
}

fn of(history: &KeyHistory, wanted: impl Fn(&WriteKind) -> bool) -> impl Iterator<Item = &Write> {
    history.writes.iter().filter(move |write| wanted(&write.act))
}
