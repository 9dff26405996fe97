//! Workload generation: keys, values, and the random choice of the next operation. It performs no I/O.
//!
//! In a keyspace that keeps siblings, a record with a put in flight is not chosen for another put.

use crate::point::{Keys, Mix, Policy};
use anyhow::Result;
use bytes::Bytes;
use rand::{Rng, RngExt, rngs::SmallRng};
use std::cell::{Cell, RefCell};

/// Size of the pool of random bytes that values are sliced from, so that requests neither generate nor copy
/// values.
const POOL_BYTES: usize = 4 << 20;
const ZIPF_EXPONENT: f64 = 0.99;

/// Returns an incompressible value.
pub fn random_value(bytes: usize) -> Bytes {
    let mut value = vec![0; bytes];
    rand::rng().fill_bytes(&mut value);
    value.into()
}

/// The records of one keyspace that hold values of one size.
pub struct Records {
    /// The policy of the records' keyspace.
    pub policy: Policy,
    pub(crate) value_bytes: usize,
    keys: Vec<Bytes>,
    /// For each record, the node that receives its requests.
    nodes: Vec<usize>,
    /// For each record, a causal context that covers all of its writes.
    contexts: RefCell<Vec<Bytes>>,
    /// For each record, whether a put is in flight.
    busy: Vec<Cell<bool>>,
    pool: Bytes,
}

impl Records {
    /// Creates `count` records. `node_of` returns the node that receives the requests for a key.
    pub fn new(
        policy: Policy,
        value_bytes: usize,
        count: u32,
        random: &mut SmallRng,
        node_of: impl Fn(&[u8]) -> Result<usize>,
    ) -> Result<Records> {
        // Use other keys than earlier runs on this cluster, whose contexts are lost.
        let run: u32 = random.random();
        let key = |record| Bytes::from(format!("{run:08x}/{value_bytes}/user{record:010}"));
        let keys: Vec<Bytes> = (0..count).map(key).collect();
        let mut pool = vec![0; POOL_BYTES + value_bytes];
        random.fill_bytes(&mut pool);
        Ok(Records {
            policy,
            value_bytes,
            nodes: keys.iter().map(|key| node_of(key)).collect::<Result<_>>()?,
            contexts: RefCell::new(vec![Bytes::new(); keys.len()]),
            busy: vec![Cell::new(false); keys.len()],
            keys,
            pool: pool.into(),
        })
    }

    /// Returns the number of records.
    pub fn count(&self) -> usize {
        self.keys.len()
    }

    /// Returns a record's key.
    pub fn key(&self, record: usize) -> Bytes {
        self.keys[record].clone()
    }

    pub(crate) fn node(&self, record: usize) -> usize {
        self.nodes[record]
    }

    pub(crate) fn context(&self, record: usize) -> Bytes {
        self.contexts.borrow()[record].clone()
    }

    pub(crate) fn set_context(&self, record: usize, context: Bytes) {
        // Copy the context, so that a few bytes do not keep a whole receive buffer alive.
        self.contexts.borrow_mut()[record] = Bytes::copy_from_slice(&context);
    }

    /// Returns a random value.
    pub(crate) fn value(&self, random: &mut SmallRng) -> Bytes {
        let start = random.random_range(0..POOL_BYTES);
        self.pool.slice(start..start + self.value_bytes)
    }

    /// Reserves a record for a put. Returns false if another put is in flight, except under `lww`.
    pub(crate) fn try_reserve(&self, record: usize) -> bool {
        self.policy == Policy::Lww || !self.busy[record].replace(true)
    }

    pub(crate) fn release(&self, record: usize) {
        self.busy[record].set(false);
    }
}

/// Chooses records and operations at random.
pub struct Sampler {
    mix: Mix,
    /// For the Zipfian distribution: the cumulative probability and the record of each rank.
    ranks: Option<(Vec<f64>, Vec<usize>)>,
    records: usize,
}

impl Sampler {
    /// Creates a sampler that chooses among `records` records, which must be at least one.
    pub fn new(mix: Mix, keys: Keys, records: usize, random: &mut SmallRng) -> Sampler {
        assert!(records > 0, "a point has records");
        let ranks = (keys == Keys::Zipf).then(|| {
            let mut sum = 0.0;
            let mut shares: Vec<f64> = Vec::with_capacity(records);
            for rank in 1..=records {
                sum += (rank as f64).powf(-ZIPF_EXPONENT);
                shares.push(sum);
            }
            shares.iter_mut().for_each(|share| *share /= sum);
            // Shuffled, so that popular keys are not neighbours.
            let mut of_rank: Vec<usize> = (0..records).collect();
            for last in (1..records).rev() {
                of_rank.swap(last, random.random_range(0..=last));
            }
            (shares, of_rank)
        });
        Sampler { mix, ranks, records }
    }

    /// Returns whether the next request is a put.
    pub fn writes(&self, random: &mut SmallRng) -> bool {
        match self.mix {
            Mix::W => true,
            Mix::A => random.random(),
            Mix::TwoToOne => random.random_ratio(1, 3),
            Mix::C | Mix::Echo => false,
        }
    }

    /// Returns the record for the next request.
    pub fn record(&self, random: &mut SmallRng) -> usize {
        match &self.ranks {
            None => random.random_range(0..self.records),
            Some((shares, of_rank)) => {
                let point: f64 = random.random();
                let rank = shares.partition_point(|share| *share <= point);
                of_rank[rank.min(self.records - 1)]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    fn shares(keys: Keys) -> Vec<f64> {
        let mut random = SmallRng::seed_from_u64(7);
        let draw = Sampler::new(Mix::W, keys, 1_000, &mut random);
        let mut counts = vec![0_u32; 1_000];
        for _ in 0..200_000 {
            counts[draw.record(&mut random)] += 1;
        }
        counts.sort_unstable_by(|a, b| b.cmp(a));
        counts.into_iter().map(|count| f64::from(count) / 200_000.0).collect()
    }

    #[test]
    fn zipf_draws_the_first_rank_about_twice_as_often_as_the_second_and_uniform_does_not() {
        let zipf = shares(Keys::Zipf);
        // 1 / sum of 1/rank^0.99 up to 1,000 is 0.13.
        assert!((0.11..0.15).contains(&zipf[0]), "{}", zipf[0]);
        assert!((1.8..2.2).contains(&(zipf[0] / zipf[1])), "{} {}", zipf[0], zipf[1]);
        assert!(zipf[900] > 0.0, "the tail is drawn too");
        let uniform = shares(Keys::Uniform);
        assert!(uniform[0] < 0.0015 && uniform[999] > 0.0006, "{} {}", uniform[0], uniform[999]);
    }

    #[test]
    fn a_record_under_way_is_not_taken_twice_unless_the_last_writer_wins() {
        let mut random = SmallRng::seed_from_u64(7);
        let records = Records::new(Policy::Siblings, 10, 2, &mut random, |_| Ok(0)).expect("keys");
        assert!(records.try_reserve(1) && !records.try_reserve(1) && records.try_reserve(0));
        records.release(1);
        assert!(records.try_reserve(1));
        let records = Records::new(Policy::Lww, 10, 2, &mut random, |_| Ok(0)).expect("keys");
        assert!(records.try_reserve(1) && records.try_reserve(1));
        assert_eq!(records.value(&mut random).len(), 10);
    }
}
