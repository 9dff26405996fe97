//! Read-your-writes sessions, which track for each key the contexts that later reads must cover. Reads
//! through a session also never go back in time.
//!
//! ```text
//!   a read    requires all known contexts of its key ─▶ its context replaces them
//!   a write   adds its context to the known ones, replacing the one that it was based on
//! ```
//!
//! Contexts are signed, so the client cannot merge them. It keeps several for a key if requests for that key
//! ran concurrently. A session guarantees no ordering between different keys.

use crate::context::Context;
use bytes::Bytes;
use merganser_primitives::id::AT_LEAST_MAX;
use parking_lot::Mutex;
use std::{collections::HashMap, fmt, mem};

/// A session remembers at least this many keys, and at most twice as many.
const KEYS_MIN: usize = 8_192;

/// The known contexts of the most recently used keys.
#[derive(Default)]
pub(crate) struct Session(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: HashMap<Bytes, Vec<Context>>,
    old: HashMap<Bytes, Vec<Context>>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Session")
    }
}

impl Session {
    /// Returns the contexts that a read of `key` must cover.
    pub(crate) fn known(&self, key: &[u8]) -> Vec<Bytes> {
        let generations = self.0.lock();
        let known = generations.young.get(key).or_else(|| generations.old.get(key));
        known.into_iter().flatten().map(Context::to_wire).collect()
    }

    /// Returns the tracked keys for which `are_wanted` is true, sorted.
    pub(crate) fn keys(&self, are_wanted: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let generations = self.0.lock();
        let all = generations.young.keys().chain(generations.old.keys());
        let mut keys: Vec<Bytes> = all.filter(|key| are_wanted(key)).cloned().collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// Forgets all keys if the `refused` contexts include a known one. What invalidates one context, such as
    /// truncating the keyspace, invalidates those of all keys.
    pub(crate) fn record_invalid(&self, key: &[u8], refused: &[Bytes]) {
        if self.known(key).iter().any(|known| refused.contains(known)) {
            *self.0.lock() = Generations::default();
        }
    }

    /// Records the `context` of a reply, which replaces the `covered` contexts of its request.
    pub(crate) fn record(&self, key: &Bytes, covered: &[Bytes], context: &Context) {
        if context.is_empty() {
            return;
        }
        let mut generations = self.0.lock();
        let Generations { young, old } = &mut *generations;
        let mut known = young.remove(key).or_else(|| old.remove(key)).unwrap_or_default();
        known.retain(|known| known != context && !covered.iter().any(|covered| *covered == known.as_bytes()));
        if known.len() == AT_LEAST_MAX {
            // Too many concurrent writes: drop the oldest, which the next read then need not cover.
            known.remove(0);
        }
        // A clone would keep the base in memory, and the whole reply of which the token is a slice.
        known.push(Context::from_bytes(context.as_bytes().to_vec()));
        if young.len() == KEYS_MIN {
            *old = mem::take(young);
        }
        young.insert(key.clone(), known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_not_kept_in_memory() {
        let (session, reply) = (Session::default(), Bytes::from(vec![1; 1_000]));
        session.record(&"key".into(), &[], &Context::from_bytes(reply.slice(..10)));
        assert!(reply.is_unique());
    }

    fn context(text: &'static str) -> Context {
        Context::from_bytes(text)
    }

    #[test]
    fn a_reply_takes_the_place_of_what_its_request_covered_and_of_nothing_else() {
        let (session, key) = (Session::default(), Bytes::from_static(b"k"));
        let known =
            || session.known(b"k").iter().map(|it| String::from_utf8_lossy(it).into_owned()).collect();
        let rows: [(&[&str], &'static str, &[&str]); 6] = [
            (&[], "r1", &["r1"]),
            (&["r1"], "w1", &["w1"]),
            // A blind write, and then two concurrent reads.
            (&[], "w2", &["w1", "w2"]),
            (&["w1", "w2"], "r2", &["r2"]),
            (&["w1", "w2"], "r3", &["r2", "r3"]),
            (&["r2", "r3"], "r3", &["r3"]),
        ];
        for (covered, learnt, expected) in rows {
            let covered: Vec<Bytes> =
                covered.iter().map(|it| Bytes::copy_from_slice(it.as_bytes())).collect();
            session.record(&key, &covered, &context(learnt));
            let known: Vec<String> = known();
            assert_eq!(known, expected);
        }
        assert_eq!(session.known(b"other"), Vec::<Bytes>::new());
    }

    #[test]
    fn the_keys_asked_for_last_are_remembered_and_no_request_names_too_many_contexts() {
        let session = Session::default();
        let key = |number: usize| Bytes::from(format!("k{number}"));
        for number in 0..3 * KEYS_MIN {
            session.record(&key(number), &[], &context("c"));
        }
        assert!((2 * KEYS_MIN..3 * KEYS_MIN).all(|number| !session.known(&key(number)).is_empty()));
        assert!(session.known(&key(0)).is_empty());
        for number in 0..2 * AT_LEAST_MAX {
            session.record(&key(0), &[], &Context::from_bytes(format!("w{number}")));
        }
        assert_eq!(session.known(&key(0)).len(), AT_LEAST_MAX);
    }
}
