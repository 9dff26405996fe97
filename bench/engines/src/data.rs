//! The keys and values that all engines receive.

use anyhow::Result;
use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, Rng, SeedableRng};

use crate::engine::Engine;

pub const KEY_BYTES: u64 = 20;
/// Writes per batch, as in a group commit of a busy node.
const BATCH: u64 = 16;
/// Values are slices of a buffer of this size, so that making one costs nothing.
const POOL_BYTES: usize = 16 << 20;

/// Returns a key like a node's: keyspace, ring token and name.
pub fn key(number: u64) -> Bytes {
    let token = SmallRng::seed_from_u64(number).next_u64();
    [&1u32.to_be_bytes()[..], &token.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

pub struct Data {
    pub keys: u64,
    value_bytes: usize,
    pool: Bytes,
    random: SmallRng,
}

impl Data {
    pub fn incompressible(keys: u64, value_bytes: u64) -> Data {
        let (mut random, mut pool) = (SmallRng::seed_from_u64(1), vec![0; POOL_BYTES]);
        random.fill_bytes(&mut pool);
        Data { keys, value_bytes: value_bytes as usize, pool: pool.into(), random }
    }

    /// Returns data whose values compress to a little more than half.
    pub fn compressible(keys: u64, value_bytes: u64) -> Data {
        let data = Data::incompressible(keys, value_bytes);
        let mut pool = data.pool.to_vec();
        pool.chunks_exact_mut(100).for_each(|chunk| chunk.copy_within(..50, 50));
        Data { pool: pool.into(), ..data }
    }

    pub fn random_key(&mut self) -> Bytes {
        key(self.random.random_range(0..self.keys))
    }

    pub fn value(&mut self) -> Bytes {
        let start = self.random.random_range(0..(POOL_BYTES - self.value_bytes) / 100) * 100;
        self.pool.slice(start..start + self.value_bytes)
    }

    /// Writes every key once.
    pub fn fill(&mut self, engine: &dyn Engine) -> Result<()> {
        self.write(engine, self.keys, |_, number| key(number))
    }

    /// Writes keys that are drawn uniformly.
    pub fn overwrite(&mut self, engine: &dyn Engine, count: u64) -> Result<()> {
        self.write(engine, count, |data, _| data.random_key())
    }

    fn write(&mut self, engine: &dyn Engine, count: u64, key: fn(&mut Data, u64) -> Bytes) -> Result<()> {
        (0..count).step_by(BATCH as usize).try_for_each(|first| {
            engine.write(
                (first..count.min(first + BATCH)).map(|number| (key(self, number), self.value())).collect(),
            )
        })
    }
}
