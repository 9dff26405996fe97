//! The calls that the laws are made of, and the ways in which evaluating a law can stop.
//!
//! Every call goes through [`Checker`]. A trap therefore violates L8, and a rejected merge L9, whichever law
//! was being evaluated. Two calls that fail in the same way never count as agreeing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::call::{Answer, Base, Call, Failure, KeyInfo, RejectionKind, Sibling, Stats};
use crate::host::Trial;
use crate::laws::advice::{self, Advice};
use crate::laws::difference::{describe, difference, shown};
use crate::laws::law::Law;
use crate::laws::possible::Edits;
use crate::limits::Limits;
use crate::plugin::World;
use crate::report::Report;

/// Running out of fuel, memory or time on a larger input than this only causes a warning. The keyspace may
/// never hold such values, and a larger budget would help.
const ORDINARY_INPUT_BYTES: u64 = 32 << 10;

/// The plugin under test. The checker's own tests implement it with native functions.
pub(super) trait Subject {
    fn call(&self, call: Call) -> (Result<Answer, Failure>, Stats, Option<Report>);
    fn generate(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure>;
    fn generate_operation(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure>;
}

impl Subject for Trial<'_> {
    fn call(&self, call: Call) -> (Result<Answer, Failure>, Stats, Option<Report>) {
        Trial::call(self, &call)
    }

    fn generate(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        Trial::generate(self, seed).0
    }

    fn generate_operation(&self, seed: &[u8]) -> Result<Option<Bytes>, Failure> {
        Trial::generate_operation(self, seed).0
    }
}

/// Why an evaluation ended without showing that the law holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stop {
    /// The law says nothing about this case, or the deadline has passed.
    Inapplicable,
    Violated(Box<Violation>),
}

impl Stop {
    pub(super) fn warning(self) -> Stop {
        match self {
            Stop::Violated(violation) => violation.warning().into(),
            Stop::Inapplicable => self,
        }
    }
}

pub(super) type Outcome<T = ()> = Result<T, Stop>;

/// Two results that should have been equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Violation {
    /// The violated law, if it is not the one that was being evaluated.
    pub(super) law: Option<Law>,
    /// Whether this only causes a warning, even if the law is binding.
    pub(super) is_warning: bool,
    pub(super) reason: &'static str,
    pub(super) left: String,
    pub(super) right: String,
    /// What `left` and `right` are.
    pub(super) captions: [&'static str; 2],
    pub(super) difference: Vec<String>,
    /// More specific advice than that of the law.
    pub(super) advice: Option<Advice>,
}

impl Violation {
    pub(super) fn new(reason: &'static str, left: String, right: &str) -> Violation {
        Violation {
            law: None,
            is_warning: false,
            reason,
            left,
            right: right.into(),
            captions: ["one side", "other side"],
            difference: Vec::new(),
            advice: None,
        }
    }

    pub(super) fn between(reason: &'static str, left: &Answer, right: &Answer) -> Violation {
        let difference = match (left, right) {
            (Answer::Value(left), Answer::Value(right))
            | (Answer::Keep { value: left, .. }, Answer::Keep { value: right, .. }) => {
                difference(left, right)
            }
            _ => Vec::new(),
        };
        Violation { difference, ..Violation::new(reason, describe(left), &describe(right)) }
    }

    pub(super) fn of_states(reason: &'static str, left: &Bytes, right: &Bytes) -> Violation {
        Violation::between(reason, &Answer::Value(left.clone()), &Answer::Value(right.clone()))
    }

    pub(super) fn warning(self) -> Violation {
        Violation { is_warning: true, ..self }
    }

    pub(super) fn advise(self, advice: Advice) -> Violation {
        Violation { advice: Some(advice), ..self }
    }
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Stop {
        Stop::Violated(Box::new(violation))
    }
}

/// Requires two answers to be equal.
pub(super) fn same(reason: &'static str, left: &Answer, right: &Answer) -> Outcome {
    if left == right { Ok(()) } else { Err(Violation::between(reason, left, right).into()) }
}

/// Calls the plugin, and tracks its resource use.
pub(super) struct Checker<'a> {
    subject: &'a dyn Subject,
    limits: &'a Limits,
    deadline: Cell<Option<Instant>>,
    key: RefCell<KeyInfo>,
    pub(super) world: World,
    /// The edits that clients make.
    pub(super) edits: Edits,
    /// The key of the corpus, for which the values in the pool are valid.
    pub(super) default_key: Bytes,
    /// The values that the author vouches for: samples and generated values, but not their mutations.
    pub(super) originals: RefCell<BTreeSet<Bytes>>,
    /// The peak resource use of any one call.
    pub(super) most: Cell<Stats>,
    /// The fuel of all calls together.
    pub(super) fuel: Cell<u64>,
    /// The budget that the most demanding call needs.
    pub(super) budget_needed: Cell<u32>,
    /// Whether the watchdog stopped a call with an ordinary input, which a busy machine can cause.
    pub(super) timed_out: Cell<bool>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(
        subject: &'a dyn Subject,
        world: World,
        limits: &'a Limits,
        key: &KeyInfo,
        deadline: Option<Instant>,
    ) -> Checker<'a> {
        // A node never passes an empty keyspace name or key.
        let mut key = key.clone();
        if key.keyspace.is_empty() {
            key.keyspace = "check".into();
        }
        if key.key.is_empty() {
            key.key = Bytes::from_static(b"key");
        }
        Checker {
            subject,
            limits,
            deadline: Cell::new(deadline),
            default_key: key.key.clone(),
            key: RefCell::new(key),
            world,
            edits: Edits::default(),
            originals: RefCell::default(),
            most: Cell::default(),
            fuel: Cell::new(0),
            budget_needed: Cell::new(1),
            timed_out: Cell::new(false),
        }
    }

    pub(super) fn is_past_deadline(&self) -> bool {
        self.time_left() == Some(Duration::ZERO)
    }

    pub(super) fn time_left(&self) -> Option<Duration> {
        self.deadline.get().map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Runs a few `calls` even if the deadline has passed.
    pub(super) fn without_deadline<T>(&self, calls: impl FnOnce() -> T) -> T {
        let deadline = self.deadline.take();
        let result = calls();
        self.deadline.set(deadline);
        result
    }

    /// Runs `calls` for another key than the default one.
    pub(super) fn with_key<T>(&self, key: &Bytes, calls: impl FnOnce() -> T) -> T {
        self.key.borrow_mut().key = key.clone();
        let result = calls();
        self.key.borrow_mut().key = self.default_key.clone();
        result
    }

    pub(super) fn call(&self, call: impl FnOnce(KeyInfo) -> Call) -> Outcome<Answer> {
        self.call_with_report(call).map(|(answer, _)| answer)
    }

    fn call_with_report(&self, call: impl FnOnce(KeyInfo) -> Call) -> Outcome<(Answer, Option<Report>)> {
        if self.is_past_deadline() {
            return Err(Stop::Inapplicable);
        }
        let call = call(self.key.borrow().clone());
        let (name, input_bytes) = (name_of(&call), call.input_bytes());
        let (answer, stats, report) = self.subject.call(call);
        // The headroom is for data that is larger than the samples, so a large input needs less of it.
        let fuel = if input_bytes > ORDINARY_INPUT_BYTES { stats.fuel / 4 } else { stats.fuel };
        let needed = self.limits.budget_for(input_bytes, &Stats { fuel, ..stats });
        self.budget_needed.update(|budget| budget.max(needed));
        self.fuel.update(|fuel| fuel.saturating_add(stats.fuel));
        self.most.update(|most| Stats {
            fuel: most.fuel.max(stats.fuel),
            memory_bytes: most.memory_bytes.max(stats.memory_bytes),
            micros: most.micros.max(stats.micros),
        });
        Ok((answer.map_err(|failure| self.failed(name, &failure, input_bytes))?, report))
    }

    /// Returns a value and an operation from the plugin's generators, as far as it has them.
    pub(super) fn generate(&self, seed: &[u8]) -> Outcome<(Option<Bytes>, Option<Bytes>)> {
        if self.is_past_deadline() {
            return Err(Stop::Inapplicable);
        }
        let failed = |failure| self.failed("a generator failed", &failure, 0);
        let value = self.subject.generate(seed).map_err(failed)?;
        Ok((value, self.subject.generate_operation(seed).map_err(failed)?))
    }

    pub(super) fn validate(&self, value: &Bytes) -> Outcome<Answer> {
        self.call(|key| Call::Validate { key, value: value.clone() })
    }

    /// Stops unless the plugin accepts all of these inputs.
    pub(super) fn assume_valid(&self, values: &[Bytes]) -> Outcome {
        for value in values {
            if self.validate(value)? != Answer::Valid {
                return Err(Stop::Inapplicable);
            }
        }
        Ok(())
    }

    /// Requires the plugin to accept its own result (L6), unless only because of its size.
    pub(super) fn require_valid(&self, result: &Bytes) -> Outcome {
        match self.validate(result)? {
            Answer::Valid => Ok(()),
            Answer::Rejected { kind: RejectionKind::TooLarge, .. } => Err(Stop::Inapplicable),
            rejected => {
                let left = format!("{} is {}", describe(&Answer::Value(result.clone())), describe(&rejected));
                let violation = Violation::new("`validate` rejects the plugin's own result", left, "valid");
                Err(Violation { law: Some(Law::Canonical), ..violation }.into())
            }
        }
    }

    pub(super) fn resolve(&self, siblings: &[Sibling]) -> Outcome<Answer> {
        self.call(|key| Call::Resolve { key, siblings: siblings.to_vec() })
    }

    pub(super) fn three_way(&self, base: &Base, left: &Sibling, right: &Sibling) -> Outcome<Answer> {
        self.reported_three_way(base, left, right).map(|(answer, _)| answer)
    }

    pub(super) fn reported_three_way(
        &self,
        base: &Base,
        left: &Sibling,
        right: &Sibling,
    ) -> Outcome<(Answer, Option<Report>)> {
        self.call_with_report(|key| Call::ThreeWay {
            key,
            base: base.clone(),
            left: left.clone(),
            right: right.clone(),
        })
    }

    /// Merges valid states. The plugin may reject them only because of their size (L9).
    pub(super) fn merge(&self, states: &[&Bytes]) -> Outcome<Bytes> {
        match self.call(|key| Call::Merge { key, states: states.iter().copied().cloned().collect() })? {
            Answer::Value(merged) => Ok(merged),
            Answer::Rejected { kind: RejectionKind::TooLarge, .. } => Err(Stop::Inapplicable),
            rejected => {
                let reason = "`merge` rejects states that `validate` accepts";
                let violation = Violation::new(reason, describe(&rejected), "a state");
                Err(Violation { law: Some(Law::Merges), ..violation }.into())
            }
        }
    }

    /// Returns what identifies a state: its fingerprint if it has one, and otherwise its bytes.
    pub(super) fn identity(&self, state: &Bytes) -> Outcome<Bytes> {
        match self.call(|key| Call::Fingerprint { key, state: state.clone() })? {
            Answer::Fingerprint(Some(fingerprint)) => Ok(fingerprint),
            _ => Ok(state.clone()),
        }
    }

    pub(super) fn are_equal(&self, left: &Bytes, right: &Bytes) -> Outcome<bool> {
        Ok(left == right || self.identity(left)? == self.identity(right)?)
    }

    /// Requires two states to have equal bytes or fingerprints.
    pub(super) fn same_state(&self, reason: &'static str, left: &Bytes, right: &Bytes) -> Outcome {
        if self.are_equal(left, right)? {
            Ok(())
        } else {
            Err(Violation::of_states(reason, left, right).into())
        }
    }

    pub(super) fn query(&self, state: &Bytes, path: &Bytes) -> Outcome<Answer> {
        self.call(|key| Call::Query { key, state: state.clone(), path: path.clone() }).map_err(|mut stop| {
            if let Stop::Violated(violation) = &mut stop {
                violation.right = format!("an answer for the path {}", shown(path));
            }
            stop
        })
    }

    /// Returns what a client reads of a replicated type's state, which is the query for the empty path.
    pub(super) fn read(&self, state: &Bytes) -> Outcome<Answer> {
        self.query(state, &Bytes::new())
    }

    /// Only a failure that would happen on every machine refuses a plugin.
    fn failed(&self, reason: &'static str, failure: &Failure, input_bytes: u64) -> Stop {
        let is_large = input_bytes > ORDINARY_INPUT_BYTES;
        let is_warning = match failure {
            Failure::Host(_) => return Stop::Inapplicable,
            Failure::Timeout if self.is_past_deadline() => return Stop::Inapplicable,
            Failure::Timeout => {
                self.timed_out.update(|timed_out| timed_out || !is_large);
                true
            }
            Failure::TooLarge { .. } | Failure::OutOfFuel | Failure::OutOfMemory => is_large,
            _ => false,
        };
        let violation = Violation::new(reason, failure.to_string(), "an answer");
        let advice = (*failure == Failure::Timeout).then(advice::timeout);
        Violation { law: Some(Law::Resources), is_warning, advice, ..violation }.into()
    }
}

fn name_of(call: &Call) -> &'static str {
    match call {
        Call::Validate { .. } => "`validate` failed",
        Call::Resolve { .. } => "`resolve` failed",
        Call::Merge { .. } | Call::ThreeWay { .. } => "`merge` failed",
        Call::Fingerprint { .. } => "`fingerprint` failed",
        Call::Fits { .. } => "`fits` failed",
        Call::Apply { .. } => "`apply` failed",
        Call::Retire { .. } => "`retire` failed",
        Call::Query { .. } => "`query` failed",
    }
}
