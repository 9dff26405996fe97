//! The pool of valid values, and the cases that are drawn from it.
//!
//! The pool grows in every round, with generated values, near copies and the plugin's own results. A value
//! enters it only if `validate` accepts it for the default key.

mod forks;
mod histories;
mod structures;

use bytes::Bytes;

use crate::call::{Answer, Base, Sibling};
use crate::laws::case::{Case, canonical};
use crate::laws::checker::{Checker, Stop};
use crate::laws::difference::describe;
use crate::laws::document::is_binary;
use crate::laws::history;
use crate::laws::law::{Law, has_siblings};
use crate::laws::mutate::{Rng, enlarged, near_copy};
use crate::plugin::World;

/// The number of times that the generators are called before the first round.
const GENERATED_FIRST: usize = 32;
/// The most values or operations of one kind. A new one then replaces a random one.
const KEPT_MAX: usize = 2_048;
/// The largest derived value that is kept for ordinary cases.
const KEPT_BYTES_MAX: usize = 2 << 10;
/// The size at which the accumulated result starts over.
const ACCUMULATED_BYTES_MAX: usize = 128 << 10;
/// The most siblings or states of a case, which is a keyspace's default limit.
const ITEMS_MAX: usize = 64;
/// How often a mutation is tried until its result is valid.
const MUTATION_ATTEMPTS: usize = 4;
/// Values and operations for plugins without a generator.
const COMMON: [&[u8]; 22] = [
    b"a",
    b"b",
    b"abc",
    b"",
    b"1",
    b"2",
    b"10",
    b"+1",
    b"true",
    b"a,b",
    b"a\nb\n",
    b"b\nc\n",
    b"{}",
    b"[]",
    b"[1,2]",
    br#"["a","b"]"#,
    br#"{"a":1}"#,
    br#"{"a":2,"b":1}"#,
    br#"{"a":"x","b":{"c":"y"}}"#,
    br#"{"add":"a"}"#,
    b"\xff\x00",
    b"\0\0\0\0\0\0\0\x01",
];
const KEYS: [&[u8]; 6] =
    [b"k", b"user:42", b"carts/Ada/7", "schl\u{fc}ssel \u{1f986}".as_bytes(), b"\xff\x00", &[b'x'; 256]];
const CONTENT_TYPES: [&str; 4] =
    ["application/json", "text/plain", "text/plain; charset=utf-8", "application/octet-stream"];

/// What the cases of a round stress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// A few values, often near copies of each other.
    Few,
    /// Up to [`ITEMS_MAX`] values.
    Many,
    /// A value of about this size, with a near copy or another large value.
    Large(usize),
}

pub(super) struct Pool<'a> {
    checker: &'a Checker<'a>,
    rng: Rng,
    /// Samples and generated values.
    originals: Vec<Bytes>,
    /// Mutations and results.
    derived: Vec<Bytes>,
    operations: Vec<Bytes>,
    /// The result of merging ever more values. It is the only large value of a format that mutations break.
    accumulated: Option<Bytes>,
    /// Cases on which `validate` or a generator failed, to be evaluated under L8.
    pub(super) failed: Vec<Case>,
    /// How many values the generator made that `validate` rejects.
    pub(super) rejected_generated: u32,
}

impl<'a> Pool<'a> {
    pub(super) fn new(checker: &'a Checker<'a>, seed: u64, operations: Vec<Bytes>) -> Pool<'a> {
        let (originals, derived, accumulated, failed, rejected_generated) = Default::default();
        Pool {
            checker,
            rng: Rng(seed),
            originals,
            derived,
            operations,
            accumulated,
            failed,
            rejected_generated,
        }
    }

    /// Returns the number of distinct valid values.
    pub(super) fn len(&self) -> usize {
        self.originals.len() + self.derived.len()
    }

    /// Returns the values, with those that the author vouches for first.
    pub(super) fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.originals.iter().chain(&self.derived)
    }

    /// Returns the values that are most like real ones: the author's, or else the common ones that are valid.
    pub(super) fn models(&self) -> Vec<Bytes> {
        if !self.originals.is_empty() {
            return self.originals.clone();
        }
        let common = self.derived.iter().filter(|value| COMMON.contains(&&value[..]) && !is_binary(value));
        common.cloned().collect()
    }

    /// Adds a value that the author vouches for. The error says why it is not valid.
    pub(super) fn add_original(&mut self, value: Bytes) -> Result<(), String> {
        if !self.originals.contains(&value) {
            self.validate(&value)?;
            self.derived.retain(|derived| *derived != value);
            let mut known = self.checker.originals.borrow_mut();
            if let Some(replaced) = keep(&mut self.rng, &mut self.originals, value.clone()) {
                known.remove(&replaced);
            }
            known.insert(value);
        }
        Ok(())
    }

    /// Feeds the result of a case back into the pool.
    pub(super) fn add_result(&mut self, result: Bytes) {
        if result.len() <= KEPT_BYTES_MAX {
            self.add_derived(result);
        }
    }

    /// Returns `value` if it is valid, and keeps it if it is small.
    fn add_derived(&mut self, value: Bytes) -> Option<Bytes> {
        if !self.derived.contains(&value) && !self.originals.contains(&value) {
            self.validate(&value).ok()?;
            if value.len() <= KEPT_BYTES_MAX {
                keep(&mut self.rng, &mut self.derived, value.clone());
            }
        }
        Some(value)
    }

    fn validate(&mut self, value: &Bytes) -> Result<(), String> {
        match self.checker.validate(value) {
            Ok(Answer::Valid) => Ok(()),
            Ok(Answer::Rejected { message, .. }) => Err(message),
            Ok(other) => Err(describe(&other)),
            Err(Stop::Inapplicable) => Err("it could not be validated in time".into()),
            Err(Stop::Violated(violation)) => {
                let case = self.case_of(vec![value.clone()]);
                self.failed.push(case);
                Err(violation.left)
            }
        }
    }

    /// Fills the pool before the first round.
    pub(super) fn fill(&mut self) {
        for _ in 0..GENERATED_FIRST {
            if self.failed.is_empty() {
                self.generate();
            }
        }
        if self.operations.is_empty() {
            self.operations = COMMON.map(Bytes::from_static).into();
        }
        let lacks_values = self.len() < 3;
        for common in COMMON.into_iter().filter(|_| lacks_values) {
            self.add_derived(Bytes::from_static(common));
            self.grow();
        }
    }

    /// Adds new values for the next round.
    pub(super) fn grow(&mut self) {
        self.generate();
        if self.checker.world == World::ReplicatedType && self.rng.one_in(2) {
            let history = self.history();
            let states = history::run(self.checker, &history, true).map(|(states, _)| states);
            // L5 reports a history that fails.
            for state in states.unwrap_or_default().into_iter().filter(|state| state.len() <= KEPT_BYTES_MAX)
            {
                self.add_derived(state);
            }
        }
        let (Some(one), Some(other)) = (self.any(), self.any()) else { return };
        self.merged(one.clone(), other);
        let accumulated = self.accumulated.take().filter(|value| value.len() <= ACCUMULATED_BYTES_MAX);
        let newest = self.originals.last().cloned().unwrap_or_else(|| one.clone());
        self.accumulated = self.merged(accumulated.unwrap_or(one), newest);
    }

    fn generate(&mut self) {
        let length = self.rng.pick(&[0, 1, 4, 8, 8, 16, 16, 32, 64]).unwrap_or(0);
        // Seeds from few byte values make generators repeat themselves in part, which gives ties.
        let spread = self.rng.pick(&[4, 256, 256]).unwrap_or(0);
        let seed: Bytes = (0..length).map(|_| self.rng.below(spread) as u8).collect();
        match self.checker.generate(&seed) {
            Ok((value, operation)) => {
                if let Some(value) = value {
                    self.rejected_generated += u32::from(self.add_original(value).is_err());
                }
                if let Some(operation) = operation {
                    keep(&mut self.rng, &mut self.operations, operation);
                }
            }
            Err(Stop::Violated(_)) => {
                let case = Case { generator_seed: Some(seed), ..self.case_of(Vec::new()) };
                self.failed.push(case);
            }
            Err(Stop::Inapplicable) => {}
        }
    }

    /// Feeds the plugin's own result back into the pool. The laws report a call that fails.
    fn merged(&mut self, one: Bytes, other: Bytes) -> Option<Bytes> {
        let result = match self.checker.world {
            _ if one == other => one,
            World::Resolver => match self.checker.resolve(&self.case_of(vec![one, other]).items) {
                Ok(Answer::Keep { value, .. }) => value,
                _ => return None,
            },
            World::ThreeWay => {
                let items = self.case_of(vec![one, other]).items;
                match self.checker.three_way(&Base::None, &items[0], &items[1]) {
                    Ok(Answer::Keep { value, .. }) => value,
                    _ => return None,
                }
            }
            _ => self.checker.merge(&[&one, &other]).ok()?,
        };
        self.add_derived(result)
    }

    fn any(&mut self) -> Option<Bytes> {
        let (first, second) = match self.rng.one_in(2) {
            true => (&self.originals, &self.derived),
            false => (&self.derived, &self.originals),
        };
        self.rng.pick(first).or_else(|| self.rng.pick(second))
    }

    fn near(&mut self, value: &Bytes) -> Option<Bytes> {
        (0..MUTATION_ATTEMPTS).find_map(|_| {
            let donor = self.any()?;
            let copy = near_copy(&mut self.rng, value, &donor);
            if copy == value { None } else { self.add_derived(copy) }
        })
    }

    fn large(&mut self, size: usize) -> Option<Bytes> {
        let large = (0..MUTATION_ATTEMPTS).find_map(|_| {
            let value = self.any()?;
            let large = enlarged(&mut self.rng, &value, size)?;
            self.validate(&large).is_ok().then_some(large)
        });
        large.or_else(|| self.accumulated.clone())
    }

    /// Draws a case for `law`, or returns `None` if the pool lacks the inputs.
    pub(super) fn case(&mut self, law: Law, shape: Shape) -> Option<Case> {
        if law == Law::Inflation {
            return Some(self.history());
        }
        let is_three_way = self.checker.world == World::ThreeWay;
        if matches!((law, shape), (Law::Order | Law::Associative, Shape::Few))
            && !is_three_way
            && self.rng.one_in(4)
            && let Some(case) = self.series()
        {
            return Some(case);
        }
        let mut case = if is_three_way { self.fork(law, shape) } else { self.conflict(law, shape) }?;
        if shape == Shape::Few && self.rng.one_in(6) {
            self.nest(&mut case);
        }
        Some(case)
    }

    /// Draws a case without a base.
    fn conflict(&mut self, law: Law, shape: Shape) -> Option<Case> {
        let fewest = if matches!(law, Law::Associative | Law::Canonical | Law::Settling) { 3 } else { 2 };
        let values = match shape {
            Shape::Few => {
                let count = fewest + self.rng.below(3).saturating_sub(1);
                let mut values = self.few(count)?;
                // The shortest value is often the empty one, on which code tends to fail.
                if law == Law::Resources && self.rng.one_in(8) {
                    let all = self.originals.iter().chain(&self.derived);
                    values[0] = all.min_by_key(|value| (value.len(), *value))?.clone();
                }
                values
            }
            Shape::Many => self.many()?,
            Shape::Large(size) => {
                let first = self.large(size)?;
                let second = if self.rng.one_in(2) { self.near(&first) } else { self.large(size) };
                let mut values = vec![first, second.or_else(|| self.any())?, self.any()?];
                values.truncate(fewest);
                values
            }
        };
        let mut case = self.case_of(values);
        // L9 compares the results of many cases, so they differ in nothing but their values.
        if law != Law::Merges {
            self.vary(&mut case, law);
        }
        Some(case)
    }

    fn few(&mut self, count: usize) -> Option<Vec<Bytes>> {
        let mut values = vec![self.any()?];
        let are_related = !self.rng.one_in(3);
        while values.len() < count {
            let relative = self.rng.pick(&values).filter(|_| are_related);
            values.push(relative.and_then(|value| self.near(&value)).or_else(|| self.any())?);
        }
        Some(values)
    }

    fn many(&mut self) -> Option<Vec<Bytes>> {
        let count = if self.rng.one_in(3) { ITEMS_MAX } else { 6 + self.rng.below(ITEMS_MAX - 6) };
        if self.checker.world == World::Resolver || self.rng.one_in(2) {
            return (0..count).map(|_| self.any()).collect();
        }
        // Many random states cover each other, which hides one that is ignored. So only one differs here.
        let mut values = vec![self.any()?; count];
        let at = self.rng.below(count);
        values[at] = self.any()?;
        Some(values)
    }

    /// Makes siblings with few distinct actors and timestamps, so that ties are common.
    fn case_of(&mut self, values: Vec<Bytes>) -> Case {
        let start_ms = self.rng.pick(&[1_000, u64::from(u32::MAX) - 1, 1_700_000_000_000]).unwrap_or(0);
        let actor_step = self.rng.pick(&[1, u64::MAX / 5]).unwrap_or(1);
        let items = (1..).zip(values).map(|(number, value)| Sibling {
            dots: vec![(
                (1 + self.rng.below(5) as u64) * actor_step,
                number + 100 * self.rng.below(3) as u64,
            )],
            millis: start_ms + self.rng.below(3) as u64,
            logical: self.rng.below(2) as u32,
            content: Some(value),
            content_type: None,
        });
        let items = items.collect();
        let items = if has_siblings(self.checker.world) { canonical(items) } else { items };
        Case { key: self.checker.default_key.clone(), items, ..Case::default() }
    }

    /// Varies what surrounds the values: the key, content types and tombstones.
    fn vary(&mut self, case: &mut Case, law: Law) {
        if self.rng.one_in(3) {
            case.key = Bytes::from_static(self.rng.pick(&KEYS).unwrap_or_default());
        }
        if !has_siblings(self.checker.world) {
            return;
        }
        if self.rng.one_in(2) {
            for item in &mut case.items {
                item.content_type =
                    self.rng.pick(&CONTENT_TYPES).filter(|_| !self.rng.one_in(4)).map(String::from);
            }
        }
        let tombstones = match self.rng.below(20) {
            _ if self.checker.world == World::ThreeWay && case.items.len() < 2 => 0..0,
            0 if law == Law::Resources && case.items.len() == 2 => 0..2,
            0..=3 => {
                let at = self.rng.below(case.items.len());
                at..at + 1
            }
            _ => 0..0,
        };
        for item in &mut case.items[tombstones] {
            (item.content, item.content_type) = (None, None);
        }
    }
}

/// Adds `value`, and returns the one that it replaces if the list is full.
fn keep(rng: &mut Rng, list: &mut Vec<Bytes>, value: Bytes) -> Option<Bytes> {
    let replaced = (list.len() >= KEPT_MAX).then(|| list.swap_remove(rng.below(KEPT_MAX)));
    list.push(value);
    replaced
}
