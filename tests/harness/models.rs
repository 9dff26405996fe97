//! Reference models of the built-in types. They track which operations each plugin state contains.
//!
//! ```text
//!   Apply(state, operation) ─▶ bytes      held(bytes) = held(state) + this application
//!   Merge(states)           ─▶ bytes      held(bytes) = all that the states hold
//! ```
//!
//! A type folds its history into sums, so its bytes alone cannot show what was lost. The model keeps every
//! application of an operation, with the contents of the state that it was applied to. Each plugin result is
//! compared with the model immediately (`properties/c15_*.rs`), and at the end of a run the model determines
//! which writes survived (C1).

use crate::history::OpIndex;
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::model::plugin::PluginOperation;
use merganser_core::model::version::DotSet;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

/// How many of each actor's latest operations a counter keeps individually.
const COUNTS_UNFOLDED: usize = 128;

/// A client's operation on a built-in type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypeOp {
    /// Counters: adds an amount.
    Count(i64),
    /// Sets: adds an element.
    Add(u8),
    /// Sets: removes an element.
    Remove(u8),
    /// Maps: sets a field to a value.
    Set(u8, u64),
    /// Maps: removes a field.
    Unset(u8),
}

impl TypeOp {
    /// Encodes the operation for the plugin.
    pub fn bytes(&self) -> Bytes {
        match self {
            TypeOp::Count(amount) => format!("{amount:+}"),
            TypeOp::Add(element) => format!(r#"{{"add":"e{element}"}}"#),
            TypeOp::Remove(element) => format!(r#"{{"remove":"e{element}"}}"#),
            TypeOp::Set(field, value) => format!(r#"{{"set":{{"e{field}":{value}}}}}"#),
            TypeOp::Unset(field) => format!(r#"{{"remove":"e{field}"}}"#),
        }
        .into()
    }

    /// Returns the element or field that the operation affects.
    pub fn place(&self) -> Option<u8> {
        match self {
            TypeOp::Count(_) => None,
            TypeOp::Add(place) | TypeOp::Remove(place) | TypeOp::Set(place, _) | TypeOp::Unset(place) => {
                Some(*place)
            }
        }
    }
}

/// Returns the name of an element or field.
pub fn place_name(place: u8) -> String {
    format!("e{place}")
}

/// A bit set of [`Application`] indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held(Vec<u64>);

impl Held {
    fn insert(&mut self, index: usize) {
        if self.0.len() <= index / 64 {
            self.0.resize(index / 64 + 1, 0);
        }
        self.0[index / 64] |= 1 << (index % 64);
    }

    /// Returns whether the set contains `index`.
    pub fn contains(&self, index: usize) -> bool {
        self.0.get(index / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
    }

    fn join(&mut self, other: &Held) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        self.0.iter_mut().zip(&other.0).for_each(|(ours, theirs)| *ours |= theirs);
    }

    /// Iterates over the indexes in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        let bits = |(word, bits): (usize, &u64)| {
            let bits = *bits;
            (0..64).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| word * 64 + bit)
        };
        self.0.iter().enumerate().filter(|(_, bits)| **bits != 0).flat_map(bits)
    }
}

/// One application of an operation to a state. A retry at another coordinator is a separate application.
#[derive(Clone, Debug)]
pub struct Application {
    /// The client's request.
    pub op: OpIndex,
    /// The dot that the host assigned.
    pub dot: Dot,
    /// The dot with the span that leads up to it.
    claim: DotSet,
    /// The operation.
    pub what: TypeOp,
    /// The contents of the previous state, limited to the client's context if it sent one.
    pub saw: Rc<Held>,
    /// Whether the client had sent the request as a retry by then.
    is_retry: bool,
}

/// The contents of every state of a built-in type that a plugin has produced.
#[derive(Debug, Default)]
pub struct Models {
    applications: Vec<Application>,
    states: HashMap<Bytes, Rc<Held>>,
    /// The applications that met another attempt of their request too late to be cancelled.
    folded_duplicates: BTreeSet<usize>,
    /// Resolver results, with the ids of the writes in their inputs.
    resolved: HashMap<Bytes, Vec<u64>>,
    /// Answers to queries.
    queried: HashSet<Bytes>,
}

impl Models {
    /// Returns the contents of a state, or `None` if no plugin produced it.
    pub fn held(&self, state: &Bytes) -> Option<Rc<Held>> {
        self.states.get(state).cloned()
    }

    /// Returns the application with this index.
    pub fn application(&self, index: usize) -> &Application {
        &self.applications[index]
    }

    /// Returns the requests whose operations a state contains, or `None` if no plugin produced it.
    pub fn ops(&self, state: &Bytes) -> Option<BTreeSet<OpIndex>> {
        let held = self.states.get(state)?;
        Some(held.iter().map(|index| self.applications[index].op).collect())
    }

    /// Records that a plugin applied an operation. An operation that the state already contains has no
    /// effect.
    pub fn applied(
        &mut self,
        before: Option<&Bytes>,
        (op, what, is_retry): (OpIndex, TypeOp, bool),
        operation: &PluginOperation,
        after: &Bytes,
    ) -> Option<Rc<Held>> {
        let dot = operation.dot;
        let there = match before {
            Some(before) => self.held(before)?,
            None => Rc::default(),
        };
        if there.iter().any(|index| self.applications[index].op == op) {
            return Some(self.holds(after, &there));
        }
        let known = self.applications.iter().position(|known| known.op == op && known.dot == dot);
        let index = known.unwrap_or(self.applications.len());
        if known.is_none() {
            let unseen = &operation.unseen;
            let saw = match &operation.seen {
                // The client has seen every checkpoint, and with it the writes of the retired actors.
                Some(_) if !unseen.is_empty() && self.are_operations(&there, unseen) => {
                    Rc::new(self.filtered(&there, |dot| !unseen.contains(dot)))
                }
                Some(seen) => Rc::new(self.filtered(&there, |dot| seen.contains(dot))),
                None => there.clone(),
            };
            let claim = DotSet::single(dot, operation.previous);
            self.applications.push(Application { op, dot, claim, what, saw, is_retry });
        }
        let mut held = (*there).clone();
        held.insert(index);
        Some(self.holds(after, &Rc::new(held)))
    }

    /// Returns whether the operation's client has missed a write that is no operation of `state`, such as a checkpoint.
    pub fn missed_more_than_operations(&self, state: &Bytes, operation: &PluginOperation) -> bool {
        self.held(state).is_some_and(|held| !self.are_operations(&held, &operation.unseen))
    }

    fn are_operations(&self, held: &Held, dots: &DotSet) -> bool {
        dots.within(&DotSet::union(held.iter().map(|index| &self.applications[index].claim)))
    }

    /// Returns the applications in `held` whose dots pass the test.
    fn filtered(&self, held: &Held, passes: impl Fn(Dot) -> bool) -> Held {
        let mut within = Held::default();
        let covered = held.iter().filter(|index| passes(self.applications[*index].dot));
        covered.for_each(|index| within.insert(index));
        within
    }

    /// Records that a plugin merged states. Returns `None` if no plugin produced one of the inputs.
    pub fn merged(&mut self, states: &[Bytes], after: &Bytes) -> Option<Rc<Held>> {
        let inputs: Vec<Rc<Held>> = states.iter().map(|state| self.held(state)).collect::<Option<_>>()?;
        let mut held = Held::default();
        for input in &inputs {
            held.join(input);
        }
        if self.applications.len() > 2 * COUNTS_UNFOLDED {
            self.note_folded_duplicates(&inputs);
        }
        Some(self.holds(after, &Rc::new(held)))
    }

    /// Adds `held` to the contents of `state`. Different histories can produce equal bytes, which then
    /// contain the union of those histories.
    fn holds(&mut self, state: &Bytes, held: &Rc<Held>) -> Rc<Held> {
        let known = self.states.entry(state.clone()).or_insert_with(|| held.clone());
        if known != held {
            let mut both = (**known).clone();
            both.join(held);
            *known = Rc::new(both);
        }
        known.clone()
    }

    /// Records that a resolver produced `answer` from values that contain the writes `ids`.
    pub fn resolved(&mut self, answer: &Bytes, ids: Vec<u64>) {
        self.resolved.entry(answer.clone()).or_insert(ids);
    }

    /// Returns the ids of the writes in a resolver's result, or `None` if no resolver produced it.
    pub fn ids_of_answer(&self, answer: &Bytes) -> Option<&[u64]> {
        self.resolved.get(answer).map(Vec::as_slice)
    }

    /// Records a plugin's answer to a query.
    pub fn queried(&mut self, answer: &Bytes) {
        if !self.queried.contains(answer) {
            self.queried.insert(answer.clone());
        }
    }

    /// Returns whether a plugin ever gave this answer to a query.
    pub fn was_answered(&self, answer: &Bytes) -> bool {
        self.queried.contains(answer)
    }

    /// Returns the sum that a counter must show. Each request counts once.
    pub fn sum(&self, held: &Held) -> i128 {
        let mut counted = BTreeSet::new();
        let amounts = held.iter().filter_map(|index| {
            let application = &self.applications[index];
            match application.what {
                TypeOp::Count(amount) if counted.insert(application.op) => Some(i128::from(amount)),
                _ => None,
            }
        });
        amounts.sum()
    }

    /// Records the attempts that a counter cannot cancel: they first meet in a merge of these states, each is old enough
    /// to be folded, and none was marked as a retry.
    fn note_folded_duplicates(&mut self, inputs: &[Rc<Held>]) {
        let mut folded: BTreeMap<OpIndex, BTreeSet<usize>> = BTreeMap::new();
        for held in inputs {
            let mut all = Vec::from_iter(held.iter().map(|index| (self.applications[index].dot, index)));
            all.sort_unstable();
            for of_actor in all.chunk_by(|(a, _), (b, _)| a.actor == b.actor) {
                for (_, index) in &of_actor[..of_actor.len().saturating_sub(COUNTS_UNFOLDED)] {
                    folded.entry(self.applications[*index].op).or_default().insert(*index);
                }
            }
        }
        for attempts in folded.values() {
            let have_met = inputs.iter().any(|held| attempts.iter().all(|index| held.contains(*index)));
            if !have_met && attempts.iter().all(|index| !self.applications[*index].is_retry) {
                self.folded_duplicates.extend(attempts.iter().skip(1));
            }
        }
    }

    /// Returns the amounts of the attempts in `held` that a counter may have added again.
    pub fn duplicate_amounts(&self, held: &Held) -> Vec<i128> {
        let mut amounts = Vec::new();
        for index in self.folded_duplicates.iter().filter(|index| held.contains(**index)) {
            if let TypeOp::Count(amount) = self.applications[*index].what {
                amounts.push(i128::from(amount));
            }
        }
        amounts
    }

    fn of_place<'a>(&'a self, held: &'a Held, place: u8) -> impl Iterator<Item = (usize, &'a Application)> {
        let all = held.iter().map(|index| (index, &self.applications[index]));
        all.filter(move |(_, application)| application.what.place() == Some(place))
    }

    /// Returns the requests of these applications.
    fn requests(&self, applications: &Held) -> BTreeSet<OpIndex> {
        applications.iter().map(|index| self.applications[index].op).collect()
    }

    /// Returns `seen`, and the other attempts in `held` of its requests, if one attempt was sent as a retry.
    fn with_duplicates(&self, held: &Held, seen: &Held) -> Held {
        let retries = held.iter().map(|index| &self.applications[index]).filter(|it| it.is_retry);
        let retried = BTreeSet::from_iter(retries.map(|retry| retry.op));
        let mut all = seen.clone();
        if !retried.is_empty() {
            let requests = &retried & &self.requests(seen);
            for index in held.iter().filter(|index| requests.contains(&self.applications[*index].op)) {
                all.insert(index);
            }
        }
        all
    }

    /// Returns what the operations in `held` say of an element of a set.
    pub fn membership(&self, held: &Held, place: u8) -> Membership {
        let (removals, additions): (Vec<_>, Vec<_>) =
            self.of_place(held, place).partition(|(_, it)| matches!(it.what, TypeOp::Remove(_)));
        let mut seen = Held::default();
        for (_, removal) in removals {
            seen.join(&removal.saw);
        }
        let removed = self.with_duplicates(held, &seen);
        if additions.iter().all(|(index, _)| removed.contains(*index)) {
            return Membership::Absent;
        }
        let mut requests = self.requests(&seen);
        if additions.iter().all(|(_, addition)| requests.contains(&addition.op)) {
            return Membership::AddedTwice;
        }
        // A removal that follows a request also follows the additions that its first attempt had replaced.
        for (index, addition) in additions.iter().rev() {
            if requests.contains(&addition.op) && !seen.contains(*index) {
                requests.extend(self.requests(&addition.saw));
            }
        }
        if additions.iter().all(|(_, addition)| requests.contains(&addition.op)) {
            Membership::Either
        } else {
            Membership::Present
        }
    }

    /// Returns the values that a map may show for a field: the writes that no other write in `held` had seen.
    pub fn candidates<'a>(&'a self, held: &'a Held, place: u8) -> Vec<&'a TypeOp> {
        let writes: Vec<(usize, &Application)> = self.of_place(held, place).collect();
        let is_retried_set = |write: &Application| write.is_retry && matches!(write.what, TypeOp::Set(..));
        let mut seen = Held::default();
        for (_, write) in writes.iter().filter(|(_, write)| !is_retried_set(write)) {
            seen.join(&write.saw);
        }
        let replaced = self.with_duplicates(held, &seen);
        // A retry wins over what it saw, unless another attempt of it came earlier and has been replaced.
        let mut hidden = replaced.clone();
        for (_, write) in writes.iter().filter(|(index, _)| !replaced.contains(*index)) {
            hidden.join(&write.saw);
        }
        writes.iter().filter(|(index, _)| !hidden.contains(*index)).map(|(_, write)| &write.what).collect()
    }
}

/// Whether a set has an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// No removal follows one of its additions.
    Present,
    /// Removals have seen all of its additions.
    Absent,
    /// Like `Absent`, but an addition was stored twice, and its client did not mark the retry.
    AddedTwice,
    /// The answer depends on which attempt of a retried addition counts, and either may.
    Either,
}
