//! Writes the keys of one keyspace, and counts those that are due for collection.

use anyhow::Result;
use clap::ValueEnum;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use merganser_client::{Context, Keyspace};
use merganser_load::workload::random_value;
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    time::{Duration, Instant},
};

const VALUE_BYTES: usize = 100;
const TTL: Duration = Duration::from_secs(5);
/// A key is deleted or overwritten once this many newer ones are stored.
const LIVE_KEYS: usize = 1_000;
const LAST_DELETES_IN_FLIGHT: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Mode {
    /// Put a new key with a TTL of five seconds.
    Expire,
    /// Put a new key, and delete it 1,000 keys later.
    Delete,
    /// Write as often as `delete`, but only overwrite about 1,000 keys.
    Overwrite,
}

pub(super) struct Writer {
    keys: Keyspace,
    mode: Mode,
    /// The keys that will be deleted or overwritten, oldest first.
    live: RefCell<VecDeque<(String, Context)>>,
    /// When the keys that have yet to expire were acknowledged, oldest first.
    expiring: RefCell<VecDeque<Instant>>,
    /// The number of acknowledged deletes and expiring puts.
    removals: Cell<u64>,
}

impl Writer {
    pub(super) fn new(keys: Keyspace, mode: Mode) -> Writer {
        let keys = if mode == Mode::Expire { keys.with_ttl(TTL) } else { keys };
        Writer { keys, mode, live: RefCell::default(), expiring: RefCell::default(), removals: Cell::new(0) }
    }

    /// Makes the writes for one key.
    pub(super) async fn write(&self, number: u64) -> Result<()> {
        let key = format!("key-{number:012}");
        match self.mode {
            Mode::Expire => {
                self.put(&key, &Context::default()).await?;
                self.expiring.borrow_mut().push_back(Instant::now());
                self.removals.set(self.removals.get() + 1);
            }
            Mode::Delete => {
                let context = self.put(&key, &Context::default()).await?;
                self.live.borrow_mut().push_back((key, context));
                if let Some((key, context)) = self.take_oldest() {
                    self.delete(key, context).await?;
                }
            }
            Mode::Overwrite => {
                let (key, context) = self.take_oldest().unwrap_or((key, Context::default()));
                let context = self.put(&key, &context).await?;
                let context = self.put(&key, &context).await?;
                self.live.borrow_mut().push_back((key, context));
            }
        }
        Ok(())
    }

    /// Deletes the keys that are still waiting for that.
    pub(super) async fn finish(&self) -> Result<()> {
        if self.mode != Mode::Delete {
            return Ok(());
        }
        let deletes = stream::iter(self.live.take()).map(|(key, context)| self.delete(key, context));
        deletes.buffer_unordered(LAST_DELETES_IN_FLIGHT).try_collect::<()>().await
    }

    /// Returns the number of keys that have expired or were deleted.
    pub(super) fn due(&self) -> u64 {
        let mut expiring = self.expiring.borrow_mut();
        let expired = expiring.partition_point(|acknowledged| acknowledged.elapsed() >= TTL);
        expiring.drain(..expired);
        self.removals.get() - expiring.len() as u64
    }

    /// Like [`Writer::due`], including the keys that have yet to expire.
    pub(super) fn removals(&self) -> u64 {
        self.removals.get()
    }

    fn take_oldest(&self) -> Option<(String, Context)> {
        let mut live = self.live.borrow_mut();
        if live.len() > LIVE_KEYS { live.pop_front() } else { None }
    }

    async fn put(&self, key: &str, context: &Context) -> Result<Context> {
        let value = random_value(VALUE_BYTES);
        if context.is_empty() {
            return Ok(self.keys.put_blind(key, value).await?.context);
        }
        Ok(self.keys.put(key, value, context).await?.context)
    }

    async fn delete(&self, key: String, context: Context) -> Result<()> {
        self.keys.delete(key, &context).await?;
        self.removals.set(self.removals.get() + 1);
        Ok(())
    }
}
