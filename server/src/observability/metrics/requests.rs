//! Metrics of client requests by keyspace, kind and outcome: latency, and the number of siblings after a
//! write.
//!
//! ```text
//!   request ─▶ its keyspace's series, looked up once ─▶ outcome ─▶ one histogram of the series
//! ```
//!
//! Only the driver records them. Keyspaces that do not exist, and those beyond the first [`KEYSPACES_MAX`],
//! share one series, so that clients cannot exhaust memory.

use super::histogram::{Histogram, MICROS, SIBLINGS};
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::request::{Operation, Outcome, Problem, Request};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of keyspaces with their own series.
const KEYSPACES_MAX: usize = 100;
/// The label of all other keyspaces. It is not a valid keyspace name.
const OTHERS: &str = "(others)";

/// Values of the `kind` label.
pub(crate) const KINDS: [&str; 9] =
    ["get", "put", "delete", "apply", "query", "scan", "import", "watch", "patch"];
const WATCH: usize = 7;
/// Values of the `outcome` label.
pub(crate) const OUTCOMES: [&str; 7] =
    ["ok", "refused", "overloaded", "elsewhere", "unavailable", "uncertain", "failed"];

/// The request metrics of one keyspace.
#[derive(Debug)]
pub(crate) struct Series {
    /// The keyspace's name, or [`OTHERS`].
    pub(crate) keyspace: String,
    /// Latency by kind and outcome.
    pub(crate) times: [[Histogram; OUTCOMES.len()]; KINDS.len()],
    /// Number of siblings after a write, on the node that handled it.
    pub(crate) siblings: Histogram,
}

/// All series by keyspace. The driver locks this once per keyspace; exporters lock it to read.
pub(crate) type ByKeyspace = Mutex<BTreeMap<String, Arc<Series>>>;

/// The driver's private cache of the series, which avoids the lock.
#[derive(Default)]
pub(crate) struct Requests {
    known: HashMap<String, Arc<Series>>,
    others: Option<Arc<Series>>,
    /// For the node's own requests to conflict logs. It is not exported.
    internal: Option<Arc<Series>>,
}

/// Times one request in flight.
pub(crate) struct RequestTimer {
    series: Arc<Series>,
    kind: usize,
    at: Instant,
}

impl Requests {
    /// Starts timing a request that arrived at `at`. `exists` reports whether a keyspace exists.
    pub(crate) fn start(
        &mut self,
        request: &Request,
        at: Instant,
        all: &ByKeyspace,
        exists: impl FnOnce(&str) -> bool,
    ) -> RequestTimer {
        let series = match self.known.get(&request.keyspace) {
            Some(series) => series,
            None if KeyspaceEntry::is_log_name(&request.keyspace) => {
                self.internal.get_or_insert_with(|| series(&ByKeyspace::default(), OTHERS))
            }
            None if exists(&request.keyspace) && self.known.len() < KEYSPACES_MAX => {
                let series = series(all, &request.keyspace);
                self.known.entry(request.keyspace.clone()).or_insert(series)
            }
            None => self.others.get_or_insert_with(|| series(all, OTHERS)),
        };
        let kind = match request.operation {
            Operation::Get { .. }
            | Operation::GetOutcome(_)
            | Operation::Inspect
            | Operation::FeedRead { .. } => 0,
            Operation::Put { .. } if request.operation.is_patch() => 8,
            Operation::Put { .. } => 1,
            Operation::Delete { .. } => 2,
            Operation::Apply { .. } => 3,
            Operation::Query { .. } => 4,
            Operation::Scan(_) => 5,
            Operation::Import { .. } => 6,
            Operation::Watch(_) | Operation::Changes(_) => WATCH,
        };
        RequestTimer { series: Arc::clone(series), kind, at }
    }

    /// Removes the series of keyspaces that no longer exist.
    pub(crate) fn keep(&mut self, all: &ByKeyspace, exists: impl Fn(&str) -> bool) {
        self.known.retain(|name, _| exists(name));
        all.lock().retain(|name, _| name == OTHERS || exists(name));
    }
}

fn series(all: &ByKeyspace, keyspace: &str) -> Arc<Series> {
    let fresh = || {
        let times = std::array::from_fn(|_| std::array::from_fn(|_| Histogram::new(MICROS)));
        Arc::new(Series { keyspace: keyspace.to_owned(), times, siblings: Histogram::new(SIBLINGS) })
    };
    Arc::clone(all.lock().entry(keyspace.to_owned()).or_insert_with(fresh))
}

impl RequestTimer {
    /// Records the request's outcome and its latency at `now`.
    pub(crate) fn finish(&self, outcome: &Outcome, now: Instant) {
        let index = match outcome {
            // The duration of a watch is its wait, which would distort every query over all kinds.
            _ if self.is_watch() => return,
            Outcome::Wrote(reply) => {
                self.series.siblings.record(reply.siblings.into());
                0
            }
            Outcome::Failed(problem) => class(problem),
            _ => 0,
        };
        self.series.times[self.kind][index].record_duration(self.elapsed(now));
    }

    /// Returns the request's label from [`KINDS`].
    pub(crate) fn kind(&self) -> &'static str {
        KINDS[self.kind]
    }

    /// Returns the request's `keyspace` label.
    pub(crate) fn keyspace(&self) -> &str {
        &self.series.keyspace
    }

    /// Returns whether the request waits on purpose, so that its duration says nothing about speed.
    pub(crate) fn is_watch(&self) -> bool {
        self.kind == WATCH
    }

    /// Returns the time from the request's arrival to `now`.
    pub(crate) fn elapsed(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.at)
    }
}

/// Returns the `outcome` label of a failure, or `None` on success.
pub(crate) fn failure_label(outcome: &Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Failed(problem) => Some(OUTCOMES[class(problem)]),
        _ => None,
    }
}

/// Returns the index of a problem's label in [`OUTCOMES`].
fn class(problem: &Problem) -> usize {
    match problem {
        // The request is at fault.
        Problem::SiblingLimit { .. }
        | Problem::OperandLimit { .. }
        | Problem::Changed { .. }
        | Problem::TooLarge { .. }
        | Problem::InvalidValue { .. }
        | Problem::ContextRequired
        | Problem::BaseNeeded
        | Problem::InvalidContext { .. }
        | Problem::UnknownKeyspace { .. }
        | Problem::RequestIdReused
        | Problem::MissingRight(_)
        | Problem::InvalidArgument { .. } => 1,
        // Overload.
        Problem::Overloaded { .. } | Problem::KeyTooHot { .. } | Problem::Late => 2,
        // Another node may be able to serve the request.
        Problem::DiskFull { .. }
        | Problem::ClockSkew { .. }
        | Problem::Stale { .. }
        | Problem::UnknownSeal
        | Problem::NotServing { .. } => 3,
        Problem::NotEnoughReplicas { .. } => 4,
        Problem::Uncertain { .. } => 5,
        Problem::Unresolved { .. } | Problem::Storage { .. } => 6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use merganser_core::model::request::{Level, Sloppiness, Want};

    fn get(keyspace: &str) -> Request {
        Request {
            keyspace: keyspace.into(),
            key: Bytes::from_static(b"k"),
            level: Level::Keyspace,
            sloppiness: Sloppiness::Keyspace,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago: None,
            may_be_retry: false,
            lead_ms: None,
            store_by_ms: None,
            entry: None,
            session: None,
            operation: Operation::Get { want: Want::Resolved, at_least: Vec::new() },
        }
    }

    fn names(all: &ByKeyspace) -> Vec<String> {
        all.lock().keys().cloned().collect()
    }

    #[test]
    fn a_request_is_counted_by_keyspace_kind_and_outcome() {
        let (all, mut requests, at) = (ByKeyspace::default(), Requests::default(), Instant::now());
        let asked = requests.start(&get("carts"), at, &all, |_| true);
        let outcome = Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, rebuilding: 0 });
        asked.finish(&outcome, at + Duration::from_millis(3));
        let series = Arc::clone(&all.lock()["carts"]);
        let counts = series.times.iter().map(|kind| kind.each_ref().map(|times| times.read(1.0).count()));
        assert_eq!(counts.flatten().sum::<u64>(), 1);
        let unavailable = series.times[0][4].read(1.0);
        assert_eq!((OUTCOMES[4], unavailable.count(), unavailable.sum), ("unavailable", 1, 3_000.0));
    }

    #[test]
    fn keyspaces_that_do_not_exist_and_those_beyond_the_limit_share_one_series() {
        let (all, mut requests, at) = (ByKeyspace::default(), Requests::default(), Instant::now());
        for name in ["x", "y", "z"] {
            requests.start(&get(name), at, &all, |_| false);
        }
        assert_eq!(names(&all), [OTHERS]);
        for number in 0..KEYSPACES_MAX + 10 {
            requests.start(&get(&format!("k{number}")), at, &all, |_| true);
        }
        assert_eq!(names(&all).len(), KEYSPACES_MAX + 1);
        requests.keep(&all, |name| name == "k7");
        assert_eq!(names(&all), [OTHERS, "k7"]);
    }
}
