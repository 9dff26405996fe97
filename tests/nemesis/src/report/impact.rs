//! The latencies and errors that clients saw during membership changes and each kind of fault, compared with
//! periods without either.
//!
//! These numbers do not affect the verdict, because latencies on a shared machine are noisy.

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

/// The time resolution at which requests are attributed to faults.
const STEP_US: Micros = 100_000;
/// How long a fault still affects clients after its end, while TCP retransmits, links reconnect and hints are
/// replayed.
const AFTERMATH_US: Micros = 2_000_000;

/// The statistics of the requests in one circumstance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct ClientImpact {
    pub(super) circumstance: String,
    pub(super) answered: usize,
    pub(super) errors: usize,
    pub(super) read_p99_us: Micros,
    pub(super) write_p99_us: Micros,
}

impl ClientImpact {
    fn of(circumstance: &str, requests: &[Request], counts: impl Fn(&Request) -> bool) -> ClientImpact {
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
        ClientImpact {
            circumstance,
            answered: answered.len(),
            errors: failed.len(),
            read_p99_us,
            write_p99_us,
        }
    }
}

/// The time steps that one kind of fault affected.
#[derive(Default)]
struct AffectedSteps(BTreeSet<Micros>);

impl AffectedSteps {
    fn overlaps(&self, request: &Request) -> bool {
        self.0.range(request.begin_us / STEP_US..=request.end_us / STEP_US).next().is_some()
    }
}

/// Returns a row for each circumstance that had requests. A lost or corrupted disk counts as a fault until it
/// is rebuilt.
///
/// Each request counts in the first row, in exactly one of the next three, and in the row of every kind of
/// fault that it overlapped.
pub(crate) fn client_impact(requests: &[Request], faults: &[Entry]) -> Vec<ClientImpact> {
    let last_us = requests.iter().map(|request| request.end_us).max().unwrap_or(0);
    let mut kinds = BTreeMap::<&str, AffectedSteps>::new();
    for fault in faults {
        let aftermath_us = if fault.kind == Kind::Members.name() { 0 } else { AFTERMATH_US };
        let end_us = fault.end_us.unwrap_or(last_us).max(fault.refilled_us.unwrap_or(0)) + aftermath_us;
        kinds.entry(fault.kind).or_default().0.extend(fault.begin_us / STEP_US..=end_us / STEP_US);
    }
    let changes = kinds.remove(Kind::Members.name()).unwrap_or_default();
    let meets_fault = |request: &Request| kinds.values().any(|steps| steps.overlaps(request));
    let sums = [
        ClientImpact::of("the whole run", requests, |_| true),
        ClientImpact::of("steady", requests, |it| !changes.overlaps(it) && !meets_fault(it)),
        ClientImpact::of("during membership changes only", requests, |it| {
            changes.overlaps(it) && !meets_fault(it)
        }),
        ClientImpact::of("during other faults", requests, meets_fault),
    ];
    let each = kinds
        .iter()
        .map(|(kind, steps)| ClientImpact::of(&format!("during {kind}"), requests, |it| steps.overlaps(it)));
    sums.into_iter().chain(each).filter(|row| row.answered + row.errors > 0).collect()
}

impl fmt::Display for ClientImpact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientImpact { circumstance, answered, errors, .. } = self;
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
    fn a_request_counts_for_the_worst_circumstance_that_it_overlaps() {
        let fault = |kind: Kind, begin_s: u64, end_s: u64, rebuilt_s: Option<u64>| Entry {
            number: 0,
            kind: kind.name(),
            node: String::new(),
            what: String::new(),
            begin_us: begin_s * 1_000_000,
            end_us: Some(end_s * 1_000_000),
            notes: Vec::new(),
            refilled_us: rebuilt_s.map(|s| s * 1_000_000),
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
            client_impact(&requests, &faults).iter().map(ClientImpact::to_string).collect::<Vec<_>>(),
            [
                "the whole run: p99 300.0 ms of reads, 0.0 ms of writes; 3 answered, 1 errors",
                "steady: p99 1.0 ms of reads, 0.0 ms of writes; 1 answered, 0 errors",
                "during membership changes only: p99 20.0 ms of reads, 0.0 ms of writes; 1 answered, \
                 1 errors",
                "during other faults: p99 300.0 ms of reads, 0.0 ms of writes; 1 answered, 0 errors",
                "during lost-disk: p99 300.0 ms of reads, 0.0 ms of writes; 1 answered, 0 errors",
            ]
        );
    }
}
