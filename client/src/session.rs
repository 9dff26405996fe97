//! Remembers the contexts that later reads and patches must cover, so that a client reads its own writes.
//!
//! ```text
//!   a read    requires all known contexts of its key ─▶ its context replaces them
//!   a write   adds its context to the known ones, replacing those that it was based on
//! ```
//!
//! Contexts are signed, so the client cannot merge them. It keeps several for a key if no reply has covered the
//! others. A session guarantees no ordering between different keys.

use bytes::Bytes;
use merganser_primitives::id::AT_LEAST_MAX;
use merganser_proto::v1;
use parking_lot::Mutex;
use std::{collections::HashMap, fmt, mem};

/// A session remembers at least this many keys, and at most twice as many.
const KEYS_MIN: usize = 8_192;

/// What is known of the most recent keys.
pub(crate) struct Session {
    /// If this is false, only the keys that were written are remembered.
    pub(crate) includes_reads: bool,
    generations: Mutex<Generations>,
}

#[derive(Default)]
struct Generations {
    young: HashMap<Name, v1::Session>,
    old: HashMap<Name, v1::Session>,
}

/// A keyspace's name, a zero byte, and a key.
type Name = Vec<u8>;

fn name_of(keyspace: &str, key: &[u8]) -> Name {
    [keyspace.as_bytes(), &[0], key].concat()
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("includes_reads", &self.includes_reads).finish_non_exhaustive()
    }
}

impl Session {
    pub(crate) fn of_writes() -> Session {
        Session { includes_reads: false, generations: Mutex::default() }
    }

    pub(crate) fn of_reads_and_writes() -> Session {
        Session { includes_reads: true, generations: Mutex::default() }
    }

    /// Returns what a request for `key` must cover.
    pub(crate) fn known(&self, keyspace: &str, key: &[u8]) -> Option<v1::Session> {
        let name = name_of(keyspace, key);
        self.generations.lock().get(&name).cloned()
    }

    /// Returns the remembered keys for which `are_wanted` is true, sorted.
    pub(crate) fn keys(&self, keyspace: &str, are_wanted: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        let (prefix, generations) = (name_of(keyspace, &[]), self.generations.lock());
        let names = generations.young.keys().chain(generations.old.keys());
        let all = names.filter_map(|name| name.strip_prefix(&prefix[..]));
        let mut keys: Vec<Bytes> = all.filter(|key| are_wanted(key)).map(Bytes::copy_from_slice).collect();
        keys.sort();
        keys
    }

    /// Records the context of a reply, which replaces the `covered` contexts of its request.
    pub(crate) fn record_write(&self, keyspace: &str, key: &[u8], covered: &[Bytes], reply: &v1::WriteReply) {
        if !reply.context.is_empty() {
            let name = name_of(keyspace, key);
            self.generations.lock().replace(name, covered, &reply.context, reply.primary_copies);
        }
    }

    /// Like [`Session::record_write`]. The context lacks the writes that the node has given up, and may be empty.
    pub(crate) fn record_read(&self, keyspace: &str, key: &[u8], sent: Option<&v1::Session>, context: &[u8]) {
        if sent.is_none() && !self.includes_reads {
            return;
        }
        let (name, covered) = (name_of(keyspace, key), sent.map_or(&[][..], |sent| &sent.contexts));
        let mut generations = self.generations.lock();
        let copies = match generations.get(&name) {
            // Nothing says how many primaries have what a read has found.
            _ if self.includes_reads => 0,
            Some(known) if known.contexts.iter().any(|earlier| covered.contains(earlier)) => {
                known.primary_copies
            }
            _ => return,
        };
        generations.replace(name, covered, context, copies);
    }
}

impl Generations {
    fn get(&self, name: &Name) -> Option<&v1::Session> {
        self.young.get(name).or_else(|| self.old.get(name))
    }

    fn replace(&mut self, name: Name, covered: &[Bytes], context: &[u8], copies: u32) {
        let mut known = self.young.remove(&name).or_else(|| self.old.remove(&name)).unwrap_or_default();
        known.contexts.retain(|earlier| earlier != context && !covered.contains(earlier));
        known.primary_copies =
            if known.contexts.is_empty() { copies } else { copies.min(known.primary_copies) };
        if !context.is_empty() {
            // A slice would keep its whole reply in memory.
            known.contexts.push(Bytes::copy_from_slice(context));
        }
        if known.contexts.len() > AT_LEAST_MAX {
            known.contexts.remove(0);
        }
        if known.contexts.is_empty() {
            return;
        }
        if self.young.len() == KEYS_MIN {
            mem::swap(&mut self.old, &mut self.young);
            self.young.clear();
        }
        self.young.insert(name, known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(context: impl Into<Bytes>) -> v1::WriteReply {
        v1::WriteReply { context: context.into(), ..Default::default() }
    }

    #[test]
    fn replies_are_not_kept_in_memory() {
        let (session, message) = (Session::of_writes(), Bytes::from(vec![1; 1_000]));
        session.record_write("k", b"key", &[], &reply(message.slice(..10)));
        assert!(message.is_unique());
    }

    #[test]
    fn a_late_read_does_not_displace_a_write() {
        let session = Session::of_writes();
        session.record_write("k", b"key", &[], &reply("w1"));
        let sent = session.known("k", b"key");
        session.record_write("k", b"key", &["w1".into()], &reply("w2"));
        session.record_read("k", b"key", sent.as_ref(), b"r1");
        assert_eq!(session.known("k", b"key").unwrap().contexts, ["w2"]);
    }

    #[test]
    fn the_latest_keys_and_contexts_are_remembered() {
        let session = Session::of_writes();
        let known = |number: usize| session.known("k", number.to_string().as_bytes());
        for number in 0..3 * KEYS_MIN {
            session.record_write("k", number.to_string().as_bytes(), &[], &reply("c"));
        }
        assert!((2 * KEYS_MIN..3 * KEYS_MIN).all(|number| known(number).is_some()));
        assert!(known(0).is_none());
        for number in 0..2 * AT_LEAST_MAX {
            session.record_write("k", b"0", &[], &reply(format!("w{number}")));
        }
        assert_eq!(known(0).unwrap().contexts.len(), AT_LEAST_MAX);
    }
}
