//! Clients' requests by keyspace, kind and outcome: how long they took, and what siblings writes left.
//!
//! ```text
//!   a request comes in ─▶ series of its keyspace, found once ─▶ its outcome ─▶ one histogram of the series
//! ```
//!
//! In: requests and outcomes, from the driver alone. Out: series for whoever reads the figures. A keyspace that does not
//! exist gets no series of its own, nor does one beyond the [`KEYSPACES_MAX`] first, or whoever asks could fill the memory.
//! Absent: names and labels.

use super::histogram::{Histogram, MICROS, SIBLINGS};
use merganser_core::request::{Operation, Outcome, Problem, Request};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Keyspaces that have series of their own.
const KEYSPACES_MAX: usize = 100;
/// The series of all others. No keyspace can be called so.
const OTHERS: &str = "(others)";

/// What was asked, as it is labelled.
pub(crate) const KINDS: [&str; 6] = ["get", "put", "delete", "apply", "query", "scan"];
/// What became of it, as it is labelled.
pub(crate) const OUTCOMES: [&str; 7] =
    ["ok", "refused", "overloaded", "elsewhere", "unavailable", "uncertain", "failed"];

/// Of one keyspace.
#[derive(Debug)]
pub(crate) struct Series {
    /// Its name, or [`OTHERS`].
    pub(crate) keyspace: String,
    /// By kind and outcome.
    pub(crate) times: [[Histogram; OUTCOMES.len()]; KINDS.len()],
    /// That writes left behind at the node that took them.
    pub(crate) siblings: Histogram,
}

/// By keyspace; shared between the driver, which asks once for each, and those who read.
pub(crate) type ByKeyspace = Mutex<BTreeMap<String, Arc<Series>>>;

/// The driver's own way to the series.
#[derive(Default)]
pub(crate) struct Requests {
    known: HashMap<String, Arc<Series>>,
    others: Option<Arc<Series>>,
}

/// A request that waits for its outcome.
pub(crate) struct Asked {
    series: Arc<Series>,
    kind: usize,
    at: Instant,
}

impl Requests {
    /// A request that was handed over at `at`. `exists`: whether there is such a keyspace.
    pub(crate) fn asked(
        &mut self,
        request: &Request,
        at: Instant,
        all: &ByKeyspace,
        exists: impl FnOnce(&str) -> bool,
    ) -> Asked {
        let series = match self.known.get(&request.keyspace) {
            Some(series) => series,
            None if exists(&request.keyspace) && self.known.len() < KEYSPACES_MAX => {
                let series = series(all, &request.keyspace);
                self.known.entry(request.keyspace.clone()).or_insert(series)
            }
            None => self.others.get_or_insert_with(|| series(all, OTHERS)),
        };
        let kind = match request.operation {
            Operation::Get { .. } | Operation::GetOutcome(_) => 0,
            Operation::Put { .. } => 1,
            Operation::Delete { .. } => 2,
            Operation::Apply { .. } => 3,
            Operation::Query { .. } => 4,
            Operation::Scan(_) => 5,
        };
        Asked { series: Arc::clone(series), kind, at }
    }

    /// Keyspaces changed: those that are gone take their series with them.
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

impl Asked {
    /// What became of it, at `now`.
    pub(crate) fn answered(&self, outcome: &Outcome, now: Instant) {
        let place = match outcome {
            Outcome::Got(_) | Outcome::Queried(_) | Outcome::Scanned(_) | Outcome::LookedUp(_) => 0,
            Outcome::Wrote(reply) => {
                self.series.siblings.note(reply.siblings.into());
                0
            }
            Outcome::Failed(problem) => class(problem),
        };
        self.series.times[self.kind][place].note_time(self.took(now));
    }

    /// One of [`KINDS`].
    pub(crate) fn kind(&self) -> &'static str {
        KINDS[self.kind]
    }

    /// As it is labelled.
    pub(crate) fn keyspace(&self) -> &str {
        &self.series.keyspace
    }

    /// How long it has taken by now.
    pub(crate) fn took(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.at)
    }
}

/// What went wrong, as it is labelled; None: nothing.
pub(crate) fn trouble(outcome: &Outcome) -> Option<&'static str> {
    match outcome {
        Outcome::Failed(problem) => Some(OUTCOMES[class(problem)]),
        Outcome::Got(_)
        | Outcome::Queried(_)
        | Outcome::Wrote(_)
        | Outcome::Scanned(_)
        | Outcome::LookedUp(_) => None,
    }
}

/// The place of a problem among [`OUTCOMES`]: whose affair it is.
fn class(problem: &Problem) -> usize {
    match problem {
        // The client's.
        Problem::SiblingLimit { .. }
        | Problem::OperandLimit { .. }
        | Problem::Changed { .. }
        | Problem::TooLarge { .. }
        | Problem::InvalidValue { .. }
        | Problem::ContextRequired
        | Problem::InvalidContext { .. }
        | Problem::UnknownKeyspace { .. }
        | Problem::RequestIdReused
        | Problem::MissingRight(_)
        | Problem::InvalidArgument { .. } => 1,
        // Too much was asked for.
        Problem::Overloaded { .. } | Problem::KeyTooHot { .. } | Problem::Late => 2,
        // This node may not, and others may.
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
    use merganser_core::request::{Level, Sloppiness, Want};

    fn get(keyspace: &str) -> Request {
        Request {
            keyspace: keyspace.into(),
            key: Bytes::from_static(b"k"),
            level: Level::Keyspace,
            sloppiness: Sloppiness::Keyspace,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago: None,
            operation: Operation::Get { want: Want::Resolved, at_least: Vec::new() },
        }
    }

    fn names(all: &ByKeyspace) -> Vec<String> {
        all.lock().keys().cloned().collect()
    }

    #[test]
    fn a_request_is_counted_by_keyspace_kind_and_outcome() {
        let (all, mut requests, at) = (ByKeyspace::default(), Requests::default(), Instant::now());
        let asked = requests.asked(&get("carts"), at, &all, |_| true);
        let outcome = Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, refilling: 0 });
        asked.answered(&outcome, at + Duration::from_millis(3));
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
            requests.asked(&get(name), at, &all, |_| false);
        }
        assert_eq!(names(&all), [OTHERS]);
        for number in 0..KEYSPACES_MAX + 10 {
            requests.asked(&get(&format!("k{number}")), at, &all, |_| true);
        }
        assert_eq!(names(&all).len(), KEYSPACES_MAX + 1);
        requests.keep(&all, |name| name == "k7");
        assert_eq!(names(&all), [OTHERS, "k7"]);
    }
}
