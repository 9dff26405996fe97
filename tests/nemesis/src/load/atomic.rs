//! Counters in an atomic keyspace, which clients increment by a get and a conditional put.
//!
//! They are checked like a `pn-counter`. If two puts on the same condition both succeed, an increment is missing.

use super::{Intent, KeyRead, Worker, context, keyspaces::Space, lattice};
use crate::history::{Saw, WriteKind};
use merganser_client::{Client, Error};
use rand::Rng as _;

/// Reads a counter. An atomic key is always read from a majority.
pub(super) async fn read_key(client: &Client, space: &Space, key: &str) -> Result<KeyRead, Error> {
    let entry = client.keyspace(space.name).get(key).await?;
    Ok(KeyRead {
        saw: Saw::Count(entry.value()?.map_or(Ok(0), |value| lattice::count(value))?),
        context: entry.context().as_bytes().to_vec(),
        replicas: entry.acks().replicas.clone(),
        sloppy: false,
    })
}

impl Worker {
    /// Increments a counter, and returns how many requests it took.
    pub(super) async fn atomic(&mut self, space: &'static Space, key: &str) -> u64 {
        let Some(read @ KeyRead { saw: Saw::Count(count), .. }) = self.read(space, key).await else {
            return 1;
        };
        let (keys, context, by) = (self.keys(space, None), context(&read), self.rng.random_range(1..1000));
        let intent = Intent::new(self.id(), WriteKind::Increment(by), Vec::new());
        self.write(space, key, intent, keys.put(key, (count + by).to_string(), &context)).await;
        2
    }
}
