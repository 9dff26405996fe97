//! Evaluates each law on a test case by calling the plugin through the host.
//!
//! A case is a list of siblings; for lattices, only their contents matter. States are compared by fingerprint
//! if the plugin provides one, and byte for byte otherwise.

use std::cell::Cell;

use bytes::Bytes;

use crate::call::{Answer, Call, Failure, KeyInfo, Operation, Sibling, Stats};
use crate::host::Host;
use crate::laws::Law;
use crate::laws::pool::canonical;
use crate::laws::report::shown;
use crate::plugin::{Loaded, PluginHash, World};

/// The result of checking a law on one case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Holds,
    /// The law does not apply to this case.
    Inapplicable,
    Broken {
        left: String,
        right: String,
    },
}

/// Calls the plugin to check laws, and tracks its peak resource use.
pub(super) struct Checker<'a> {
    host: &'a Host,
    plugin: PluginHash,
    world: World,
    key: &'a KeyInfo,
    most: Cell<Stats>,
    budget: Cell<u32>,
}

type CallResult = Result<Answer, Failure>;

impl<'a> Checker<'a> {
    pub(super) fn new(host: &'a Host, loaded: &Loaded, key: &'a KeyInfo) -> Checker<'a> {
        Checker {
            host,
            plugin: loaded.hash,
            world: loaded.world,
            key,
            most: Cell::default(),
            budget: Cell::new(1),
        }
    }

    pub(super) fn world(&self) -> World {
        self.world
    }

    /// Returns the peak resource use of any one call.
    pub(super) fn most(&self) -> Stats {
        self.most.get()
    }

    /// Returns the budget that the most demanding call needs.
    pub(super) fn budget(&self) -> u32 {
        self.budget.get()
    }

    fn call(&self, call: Call) -> CallResult {
        let input_bytes = call.input_bytes();
        let (answer, stats) = self.host.call(&self.plugin, call);
        self.budget.set(self.budget.get().max(self.host.limits().budget_for(input_bytes, &stats)));
        let most = self.most.get();
        self.most.set(Stats {
            fuel: most.fuel.max(stats.fuel),
            memory_bytes: most.memory_bytes.max(stats.memory_bytes),
            micros: most.micros.max(stats.micros),
        });
        answer
    }

    pub(super) fn generate(&self, seed: &[u8]) -> Option<Bytes> {
        self.host.generate(&self.plugin, seed).0.ok().flatten()
    }

    pub(super) fn generate_operation(&self, seed: &[u8]) -> Option<Bytes> {
        self.host.generate_operation(&self.plugin, seed).0.ok().flatten()
    }

    pub(super) fn accepts(&self, value: &Bytes) -> Result<bool, Failure> {
        Ok(self.validate(value)? == Answer::Valid)
    }

    pub(super) fn why_rejected(&self, value: &Bytes) -> String {
        match self.validate(value) {
            Ok(Answer::Rejected { message, .. }) => message,
            other => format!("{other:?}"),
        }
    }

    fn validate(&self, value: &Bytes) -> CallResult {
        self.call(Call::Validate { key: self.key.clone(), value: value.clone() })
    }

    fn resolve(&self, siblings: &[Sibling]) -> CallResult {
        self.call(Call::Resolve { key: self.key.clone(), siblings: siblings.to_vec() })
    }

    fn merge(&self, states: &[Bytes]) -> CallResult {
        self.call(Call::Merge { key: self.key.clone(), states: states.to_vec() })
    }

    fn apply(&self, state: &Bytes, op: &Bytes, counter: u64) -> CallResult {
        let operation = Operation {
            body: op.clone(),
            dot: (u64::MAX, counter),
            previous: counter - 1,
            millis: counter,
            logical: 0,
            op_id: Bytes::from_static(b"law L5"),
            seen: None,
        };
        self.call(Call::Apply { key: self.key.clone(), state: Some(state.clone()), operation })
    }

    /// Replaces a state by its fingerprint, if it has one. Other results are unchanged.
    fn normalize(&self, result: CallResult) -> CallResult {
        match result {
            Ok(Answer::Value(state)) => match self.fingerprint(&state)? {
                Some(print) => Ok(Answer::Fingerprint(Some(print))),
                None => Ok(Answer::Value(state)),
            },
            other => other,
        }
    }

    fn fingerprint(&self, state: &Bytes) -> Result<Option<Bytes>, Failure> {
        match self.call(Call::Fingerprint { key: self.key.clone(), state: state.clone() })? {
            Answer::Fingerprint(print) => Ok(print),
            _ => Ok(None),
        }
    }

    /// Returns whether the plugin accepts every value of a case. Operations are not validated.
    pub(super) fn is_valid(&self, law: Law, case: &[Sibling]) -> bool {
        let values = case.iter().take(if law == Law::Inflation { 1 } else { case.len() });
        values.filter_map(|item| item.content.as_ref()).all(|value| self.accepts(value) == Ok(true))
    }

    pub(super) fn outcome(&self, law: Law, case: &[Sibling]) -> Outcome {
        let states: Vec<Bytes> = case.iter().filter_map(|item| item.content.clone()).collect();
        let resolver = self.world == World::Resolver;
        match law {
            Law::Deterministic if resolver => same(self.resolve(case), self.resolve(case)),
            Law::Deterministic => same(self.merge(&states), self.merge(&states)),
            Law::Order if resolver => {
                let reversed: Vec<Sibling> = case.iter().rev().cloned().collect();
                same(self.resolve(case), self.resolve(&reversed))
            }
            Law::Order => {
                let reversed: Vec<Bytes> = states.iter().rev().cloned().collect();
                same(self.normalize(self.merge(&states)), self.normalize(self.merge(&reversed)))
            }
            Law::Idempotent if resolver => self.alone_is_kept(case),
            Law::Idempotent => {
                let twice = [states[0].clone(), states[0].clone()];
                same(self.normalize(self.merge(&twice)), self.normalize(Ok(Answer::Value(states[0].clone()))))
            }
            Law::Associative => self.trees_agree(&states),
            Law::Settling => self.settles(case),
            Law::Inflation => self.inflates(&states),
            Law::Canonical => self.answers_are_valid(case, &states),
            Law::Resources => self.answers(case, &states),
        }
    }

    fn alone_is_kept(&self, case: &[Sibling]) -> Outcome {
        match &case[0].content {
            Some(value) => same(self.resolve(&case[..1]).map(untyped), Ok(Answer::Value(value.clone()))),
            None => Outcome::Inapplicable,
        }
    }

    fn trees_agree(&self, states: &[Bytes]) -> Outcome {
        let [a, b, c] = [&states[0], &states[1], &states[2]].map(Bytes::clone);
        let then = |first: CallResult, other: &Bytes, first_is_left: bool| match first {
            Ok(Answer::Value(joined)) if first_is_left => self.merge(&[joined, other.clone()]),
            Ok(Answer::Value(joined)) => self.merge(&[other.clone(), joined]),
            other => other,
        };
        let left = self.normalize(then(self.merge(&[a.clone(), b.clone()]), &c, true));
        let right = self.normalize(then(self.merge(&[b.clone(), c.clone()]), &a, false));
        match same(left.clone(), right) {
            Outcome::Holds => same(left, self.normalize(self.merge(&[a, b, c]))),
            other => other,
        }
    }

    /// Simulates two owners that, during a network partition, each resolve some of the siblings and write the
    /// result back with a new timestamp. Resolving those two results must equal resolving all siblings.
    fn settles(&self, case: &[Sibling]) -> Outcome {
        let (first, last) = (&case[..case.len() - 1], &case[1..]);
        let (Ok(Answer::Keep { value: left, .. }), Ok(Answer::Keep { value: right, .. })) =
            (self.resolve(first), self.resolve(last))
        else {
            return Outcome::Inapplicable;
        };
        let whole = self.resolve(case).map(untyped);
        let latest = case.iter().map(|sibling| sibling.millis).max().unwrap_or(0);
        let written = |actor, millis, value: &Bytes| Sibling {
            dots: vec![(actor, 1)],
            millis,
            logical: 0,
            content: Some(value.clone()),
            content_type: None,
        };
        for (left_at, right_at) in [(latest + 1, latest + 2), (latest + 2, latest + 1)] {
            let both = canonical(vec![written(100, left_at, &left), written(101, right_at, &right)]);
            let settled = self.resolve(&both).map(untyped);
            if settled != whole {
                return broken(settled, whole);
            }
        }
        Outcome::Holds
    }

    fn inflates(&self, items: &[Bytes]) -> Outcome {
        let [state, op] = items else { return Outcome::Inapplicable };
        let Ok(Answer::Value(after)) = self.apply(state, op, 1) else { return Outcome::Inapplicable };
        let meaning = self.normalize(Ok(Answer::Value(after.clone())));
        match same(self.normalize(self.merge(&[state.clone(), after.clone()])), meaning.clone()) {
            Outcome::Holds => same(self.normalize(self.apply(&after, op, 2)), meaning),
            other => other,
        }
    }

    fn answers_are_valid(&self, case: &[Sibling], states: &[Bytes]) -> Outcome {
        let result = match self.world {
            World::Resolver => self.resolve(case),
            _ => self.merge(states),
        };
        match result {
            Ok(Answer::Value(value) | Answer::Keep { value, .. }) => {
                same(self.validate(&value), Ok(Answer::Valid))
            }
            Ok(_) => Outcome::Inapplicable,
            // L8 covers failures.
            Err(_) => Outcome::Inapplicable,
        }
    }

    fn answers(&self, case: &[Sibling], states: &[Bytes]) -> Outcome {
        let mut result: Vec<CallResult> = states.iter().take(1).map(|value| self.validate(value)).collect();
        match self.world {
            World::Resolver => result.push(self.resolve(case)),
            _ => result.push(self.merge(states)),
        }
        match result.into_iter().find_map(Result::err) {
            None => Outcome::Holds,
            Some(failure) => Outcome::Broken { left: failure.to_string(), right: "an answer".into() },
        }
    }
}

/// Drops the content type, because the plugin does not determine that of a single sibling.
fn untyped(answer: Answer) -> Answer {
    match answer {
        Answer::Keep { value, .. } => Answer::Value(value),
        other => other,
    }
}

/// Compares two results. Two failures do not violate the law being checked, because L8 covers failures.
fn same(left: CallResult, right: CallResult) -> Outcome {
    match (left, right) {
        (Ok(left), Ok(right)) if left == right => Outcome::Holds,
        (Err(_), Err(_)) => Outcome::Inapplicable,
        (left, right) => broken(left, right),
    }
}

fn broken(left: CallResult, right: CallResult) -> Outcome {
    let text = |result: CallResult| match result {
        Ok(Answer::Value(value) | Answer::Keep { value, content_type: None }) => shown(&value),
        Ok(Answer::Keep { value, content_type: Some(named) }) => format!("{}, {named}", shown(&value)),
        Ok(Answer::Valid) => "valid".into(),
        Ok(Answer::Delete) => "delete".into(),
        Ok(Answer::Unresolved(reason)) => format!("unresolved: {reason}"),
        Ok(Answer::Rejected { kind, message }) => format!("rejected, {}: {message}", kind.name()),
        Ok(Answer::Fingerprint(Some(print))) => format!("fingerprint {}", shown(&print)),
        Ok(Answer::Fingerprint(None)) => "no fingerprint".into(),
        Err(failure) => failure.to_string(),
    };
    Outcome::Broken { left: text(left), right: text(right) }
}
