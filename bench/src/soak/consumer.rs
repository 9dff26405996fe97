//! A consumer that keeps a copy of a keyspace from its change feed.

use super::ledger::{Ledger, increment};
use anyhow::{Result, ensure};
use futures::TryStreamExt as _;
use merganser_client::{Entry, FeedEvent, Keyspace};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

/// The values of a key's siblings.
type Values = BTreeSet<Vec<u8>>;

pub(super) struct Consumer {
    keys: Keyspace,
    retention: Duration,
    copy: RefCell<BTreeMap<Vec<u8>, Values>>,
    pub(super) lag: Cell<Duration>,
    listings: Cell<u64>,
}

impl Consumer {
    pub(super) fn new(keys: Keyspace, retention: Duration) -> Consumer {
        Consumer { keys, retention, copy: RefCell::default(), lag: Cell::default(), listings: Cell::new(0) }
    }

    /// Returns how often the consumer had to list the keyspace again.
    pub(super) fn resets(&self) -> u64 {
        self.listings.get().saturating_sub(1)
    }

    /// Follows the feed until it fails permanently.
    pub(super) async fn follow(&self, ledger: &Ledger) -> Result<()> {
        let mut events = self.keys.changes().allow_reset().events();
        let mut checkpoint_at = Instant::now();
        while let Some(event) = events.try_next().await? {
            match event {
                FeedEvent::Reset { reason } => {
                    if increment(&self.listings) > 1 {
                        let (name, lag) = (self.keys.name(), self.lag.get() + checkpoint_at.elapsed());
                        ledger.check(lag >= self.retention, || {
                            format!("the feed of {name} was reset at a lag of {lag:?}: {reason}")
                        });
                    }
                    self.copy.borrow_mut().clear();
                }
                FeedEvent::Changed(entry) => {
                    self.copy.borrow_mut().insert(entry.key().to_vec(), values(&entry));
                }
                FeedEvent::Removed { key } => {
                    self.copy.borrow_mut().remove(&key[..]);
                }
                FeedEvent::Checkpoint { caught_up, lag, .. } => {
                    self.lag.set(if caught_up { Duration::ZERO } else { lag });
                    checkpoint_at = Instant::now();
                }
                FeedEvent::ListingDone | FeedEvent::Interrupted(_) => {}
            }
        }
        Ok(())
    }

    /// Fails unless the copy equals the keyspace.
    pub(super) async fn verify(&self) -> Result<()> {
        let name = self.keys.name();
        let (mut entries, mut stored) = (self.keys.scan().entries(), 0_usize);
        while let Some(entry) = entries.try_next().await? {
            let is_current = self.copy.borrow().get(entry.key()) == Some(&values(&entry));
            ensure!(
                is_current,
                "the feed of {name} missed the final value of {}",
                entry.key().escape_ascii()
            );
            stored += 1;
        }
        let removals = self.copy.borrow().len().abs_diff(stored);
        ensure!(removals == 0, "the feed of {name} missed {removals} removals");
        Ok(())
    }
}

fn values(entry: &Entry) -> Values {
    entry.siblings().iter().filter_map(|sibling| sibling.value()).map(|value| value.to_vec()).collect()
}
