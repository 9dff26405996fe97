//! Counters that clients increment by a get and a checked put, in each policy that has checked writes.
//!
//! They are checked like a `pn-counter`. If two puts that follow the same get both succeed, an increment is missing.
//! Outside an atomic keyspace a get may be stale, and its put must then fail.

use super::{Intent, KeyRead, Worker, context, keyspaces::Space, lattice::unexpected_result};
use crate::history::{Saw, WriteKind};
use merganser_client::{Client, Error, Quorum};
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Counter {
    count: u64,
}

/// Reads a counter. An atomic key is always read from a majority.
pub(super) async fn read_key(
    client: &Client,
    space: &Space,
    key: &str,
    read: Quorum,
) -> Result<KeyRead, Error> {
    let read = if space.is_atomic() { Quorum::Keyspace } else { read };
    let entry = client.keyspace(space.name).with_read(read).get(key).await?;
    let count = match entry.value()? {
        Some(value) => serde_json::from_slice::<Counter>(value).map_err(|_| unexpected_result(value))?.count,
        None => 0,
    };
    Ok(KeyRead {
        saw: Saw::Count(count),
        context: entry.context().as_bytes().to_vec(),
        replicas: entry.acks().replicas.clone(),
        sloppy: !space.is_atomic() && entry.acks().sloppy,
    })
}

impl Worker {
    /// Increments a counter, and returns how many requests it took.
    pub(super) async fn checked(&mut self, space: &'static Space, key: &str) -> u64 {
        let Some(read @ KeyRead { saw: Saw::Count(count), .. }) = self.read(space, key).await else {
            return 1;
        };
        let (keys, context, by) = (self.keys(space, None), context(&read), self.rng.random_range(1..1000));
        let intent = Intent::new(self.id(), WriteKind::Increment(by), Vec::new());
        let value = json!(Counter { count: count + by }).to_string();
        let put = async {
            match space.policy {
                "atomic" => keys.put(key, value, &context).await,
                // As in `update`, a missing document has no base for an overlap, and gets a condition instead.
                "json-merge" if count > 0 => keys.put_unless_overlapping(key, value, &context).await,
                _ => keys.put_if_unchanged(key, value, &context).await,
            }
        };
        self.write(space, key, intent, put).await;
        2
    }
}
