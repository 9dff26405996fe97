//! What clients felt beside changes of members and beside each kind of fault, held against the times when nothing happened.
//!
//! In: every request, and the faults with their times. Out: a row for each circumstance. Absent: a verdict, since latencies on a shared
//! machine are noisy.

use crate::{
    faults::{Kind, inflict::Entry},
    history::Micros,
    measure::Request,
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Circumstances are told apart to so long.
const STEP_US: Micros = 100_000;
/// A fault is felt for so long after its end: TCP resends, links come back, hints go home.
const AFTERMATH_US: Micros = 2_000_000;

/// The requests of one circumstance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Beside {
    pub(super) circumstance: String,
    pub(super) answered: usize,
    pub(super) errors: usize,
    pub(super) read_p99_us: Micros,
    pub(super) write_p99_us: Micros,
}

impl Beside {
    fn of(circumstance: &str, requests: &[Request], counts: impl Fn(&Request) -> bool) -> Beside {
        let (answered, failed): (Vec<&Request>, Vec<_>) =
            requests.iter().filter(|it| counts(it)).partition(|it| it.is_ok);
        let p99_us = |is_read| {
            let of_kind = answered.iter().filter(|request| request.is_read == is_read);
            let mut latencies: Vec<Micros> =
                of_kind.map(|request| request.end_us - request.begin_us).collect();
            latencies.sort_unstable();
            latencies.get(latencies.len() * 99 / 100).copied().unwrap_or(0)
        };
        let (circumstance, read_p99_us, write_p99_us) =
            (circumstance.to_owned(), p99_us(true), p99_us(false));
        Beside { circumstance, answered: answered.len(), errors: failed.len(), read_p99_us, write_p99_us }
    }
}

/// The steps of time in which one kind of fault was felt.
#[derive(Default)]
struct Felt(BTreeSet<Micros>);

impl Felt {
    fn meets(&self, request: &Request) -> bool {
        self.0.range(request.begin_us / STEP_US..=request.end_us / STEP_US).next().is_some()
    }
}

/// A row for each circumstance that a request has met. A lost or damaged disk is a fault until it is whole again.
///
/// Each request counts in one of the three rows behind the first one, and in the row of every kind of fault that it has met.
pub(crate) fn beside(requests: &[Request], faults: &[Entry]) -> Vec<Beside> {
    let last_us = requests.iter().map(|request| request.end_us).max().unwrap_or(0);
    let mut kinds = BTreeMap::<&str, Felt>::new();
    for fault in faults {
        let aftermath_us = if fault.kind == Kind::Members.name() { 0 } else { AFTERMATH_US };
        let end_us = fault.end_us.unwrap_or(last_us).max(fault.refilled_us.unwrap_or(0)) + aftermath_us;
        kinds.entry(fault.kind).or_default().0.extend(fault.begin_us / STEP_US..=end_us / STEP_US);
    }
    let changes = kinds.remove(Kind::Members.name()).unwrap_or_default();
    let meets_fault = |request: &Request| kinds.values().any(|felt| felt.meets(request));
    let sums = [
        Beside::of("the whole run", requests, |_| true),
        Beside::of("steady", requests, |it| !changes.meets(it) && !meets_fault(it)),
        Beside::of("beside changes of members alone", requests, |it| changes.meets(it) && !meets_fault(it)),
        Beside::of("beside other faults", requests, meets_fault),
    ];
    let each =
        kinds.iter().map(|(kind, felt)| Beside::of(&format!("beside {kind}"), requests, |it| felt.meets(it)));
    sums.into_iter().chain(each).filter(|row| row.answered + row.errors > 0).collect()
}

impl fmt::Display for Beside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Beside { circumstance, answered, errors, .. } = self;
        let [reads, writes] = [self.read_p99_us, self.write_p99_us].map(|us| us as f64 / 1_000.0);
        write!(
            f,
            "{circumstance}: p99 {reads:.1} ms of reads, {writes:.1} ms of writes; {answered} answered, {errors} errors"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_for_the_worst_that_it_has_met() {
        let fault = |kind: Kind, begin_s: u64, end_s: u64, refilled_s: Option<u64>| Entry {
            number: 0,
            kind: kind.name(),
            node: String::new(),
            what: String::new(),
            begin_us: begin_s * 1_000_000,
            end_us: Some(end_s * 1_000_000),
            notes: Vec::new(),
            refilled_us: refilled_s.map(|s| s * 1_000_000),
        };
        let read = |begin_ms: u64, ms: u64, is_ok| Request {
            begin_us: begin_ms * 1_000,
            end_us: (begin_ms + ms) * 1_000,
            is_read: true,
            is_ok,
        };
        let faults = [fault(Kind::Members, 2, 11, None), fault(Kind::LostDisk, 4, 5, Some(7))];
        let requests =
            [read(0, 1, true), read(1_990, 20, true), read(8_500, 300, true), read(10_000, 1, false)];
        assert_eq!(
            beside(&requests, &faults).iter().map(Beside::to_string).collect::<Vec<_>>(),
            [
                "the whole run: p99 300.0 ms of reads, 0.0 ms of writes; 3 answered, 1 errors",
                "steady: p99 1.0 ms of reads, 0.0 ms of writes; 1 answered, 0 errors",
                "beside changes of members alone: p99 20.0 ms of reads, 0.0 ms of writes; 1 answered, 1 errors",
                "beside other faults: p99 300.0 ms of reads, 0.0 ms of writes; 1 answered, 0 errors",
                "beside lost-disk: p99 300.0 ms of reads, 0.0 ms of writes; 1 answered, 0 errors",
            ]
        );
    }
}
