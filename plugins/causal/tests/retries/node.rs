//! One replica of a key.

use std::marker::PhantomData;

use merganser_causal::Attempt;
use merganser_plugin_sdk::testing::{key, operation};
use merganser_plugin_sdk::{RejectionKind, ReplicatedType, Span};

/// Enough operations to fold all earlier ones.
pub(crate) const BUSY: u64 = 170;
/// Enough minutes for all earlier ids to be old.
const LONG_MINUTES: u64 = 15;

pub(crate) fn first() -> Attempt {
    Attempt::default()
}

pub(crate) fn retry() -> Attempt {
    Attempt { is_retry: true, ..Attempt::default() }
}

pub(crate) trait Type: ReplicatedType {
    /// An operation that changes no query.
    const NOTHING: &str = r#"{"remove":"nothing"}"#;
}

impl Type for or_set::OrSet {}
impl Type for lww_map::LwwMap {}
impl Type for pn_counter::PnCounter {
    const NOTHING: &str = "0";
}

pub(crate) fn merge<T: Type>(ours: &[u8], theirs: &[u8]) -> Vec<u8> {
    T::merge(&key("k"), &[ours.to_vec(), theirs.to_vec()]).unwrap()
}

pub(crate) struct Node<T> {
    pub(crate) actor: u64,
    pub(crate) counter: u64,
    pub(crate) minute: u64,
    pub(crate) state: Vec<u8>,
    plugin: PhantomData<T>,
}

impl<T: Type> Node<T> {
    pub(crate) fn new(actor: u64) -> Node<T> {
        Node { actor, counter: 0, minute: 1, state: T::merge(&key("k"), &[]).unwrap(), plugin: PhantomData }
    }

    pub(crate) fn apply(&mut self, id: u64, body: &str, attempt: Attempt) {
        self.try_apply(id, body, attempt).unwrap();
    }

    pub(crate) fn try_apply(&mut self, id: u64, body: &str, attempt: Attempt) -> Result<(), RejectionKind> {
        self.apply_in_session([u64::MAX, id], body, attempt)
    }

    fn apply_in_session(&mut self, id: [u64; 2], body: &str, attempt: Attempt) -> Result<(), RejectionKind> {
        self.counter += 1;
        let mut operation = operation(body, self.actor, self.counter);
        operation.op_id = id.map(u64::to_be_bytes).concat();
        operation.at.millis += self.minute * 60_000;
        self.state =
            attempt.run(|| T::apply(&key("k"), Some(&self.state), &operation)).map_err(|it| it.kind)?;
        Ok(())
    }

    /// Applies operations of another client.
    pub(crate) fn work(&mut self, operations: u64) {
        for _ in 0..operations {
            self.apply_in_session([self.actor, self.counter], T::NOTHING, first()).unwrap();
        }
    }

    /// Applies one operation a minute, until all earlier ones are old.
    pub(crate) fn grow_old(&mut self, may_forget: bool) {
        for _ in 0..LONG_MINUTES {
            self.minute += 1;
            self.apply_in_session([self.actor, self.counter], T::NOTHING, Attempt { may_forget, ..first() })
                .unwrap();
        }
    }

    pub(crate) fn join(&mut self, state: &[u8]) {
        self.state = merge::<T>(&self.state, state);
    }

    pub(crate) fn retire(&mut self, actors: &[u64]) {
        self.state = T::retire(&key("k"), &self.state, actors).unwrap();
    }

    /// Returns an attempt that follows this node's writes so far, for a node that lacks them.
    pub(crate) fn followed(&self) -> Attempt {
        Attempt { missing: vec![Span { actor: self.actor, after: 0, upto: self.counter }], ..first() }
    }

    pub(crate) fn read(&self, path: &str) -> String {
        assert_eq!(T::validate(&key("k"), &self.state), Ok(()));
        String::from_utf8(T::query(&key("k"), &self.state, path.as_bytes()).unwrap()).unwrap()
    }
}
