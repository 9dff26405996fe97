//! C37, watches: once writes and faults have stopped, a watcher holds what a scan of its keys returns.

use super::{Check, violated};
use bytes::Bytes;
use merganser_core::model::request::{Item, Presence, WatchReply};
use std::collections::{BTreeMap, BTreeSet};

/// The values of each live key.
#[derive(Debug, Default, PartialEq)]
pub struct Mirror {
    values: BTreeMap<Bytes, Vec<Option<Bytes>>>,
    /// The keys that the listing in progress has not delivered yet.
    unconfirmed: BTreeSet<Bytes>,
}

impl Mirror {
    /// Applies a reply as the API tells clients to.
    pub fn on_reply(&mut self, reply: &WatchReply) {
        self.apply(reply.reset, &reply.items, reply.listing_done)
    }

    /// Applies the parts that the replies of watches and of change feeds share.
    pub fn apply(&mut self, reset: bool, items: &[Item], listing_done: bool) {
        if reset {
            self.unconfirmed = self.values.keys().cloned().collect();
        }
        items.iter().for_each(|item| self.set(item));
        if listing_done {
            std::mem::take(&mut self.unconfirmed).iter().for_each(|key| drop(self.values.remove(key)));
        }
    }

    fn set(&mut self, Item { key, got }: &Item) {
        self.unconfirmed.remove(key);
        match got.as_deref() {
            Some(Ok(reply)) if reply.presence == Presence::Found => {
                self.values.insert(key.clone(), reply.siblings.iter().map(|it| it.content.clone()).collect())
            }
            _ => self.values.remove(key),
        };
    }

    /// Returns the values of a key, if it is live.
    pub fn get(&self, key: &Bytes) -> Option<&Vec<Option<Bytes>>> {
        self.values.get(key)
    }

    /// Compares the mirror with the items of a scan.
    pub fn at_end(&self, watcher: usize, scanned: &[Item]) -> Check {
        let mut expected = Mirror::default();
        scanned.iter().for_each(|item| expected.set(item));
        if *self != expected {
            return violated(
                "C37",
                format!("watcher {watcher} holds {self:?}, but a scan returns {expected:?}"),
            );
        }
        Ok(())
    }
}
