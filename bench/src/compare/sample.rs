//! Runs one workload on one system, and measures it.
//!
//! All clients share the keys. A put draws again if its key has one in flight, so that no conflicts arise.

use super::connection::Connection;
use crate::runner;
use anyhow::{Result, ensure};
use futures::future::{try_join, try_join_all};
use merganser_load::{
    load::{pace, seeded},
    metrics::{Latency, UsageSample, ratio},
    point::{Keys, Mix, size_text},
    workload::Sampler,
};
use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::{
    cell::{Cell, RefCell},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::mpsc;

/// The length of one field of a JSON document, with its name and punctuation.
const FIELD_BYTES: usize = 64;
/// A sample is repeated if the hypervisor took more than this share of the CPU time.
pub(super) const STEAL_SHARE_MAX: f64 = 0.02;

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Workload {
    pub(super) mix: Mix,
    pub(super) value_bytes: usize,
    pub(super) keys: Keys,
    /// A fixed rate, at which each request is timed from when it was due. Otherwise each client keeps one in flight.
    pub(super) per_second: Option<u32>,
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = match (self.per_second, self.mix) {
            (Some(_), _) => "Steady",
            (None, Mix::W) => "Put",
            (None, _) => "Get",
        };
        let keys = if self.keys == Keys::Zipf { ", Zipfian" } else { "" };
        write!(f, "{request} {}{keys}", size_text(self.value_bytes))
    }
}

/// The result of one workload on one system.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) system: String,
    pub(super) workload: Workload,
    pub(super) per_second: f64,
    pub(super) latency: Latency,
    /// The CPU time of all servers for one request.
    pub(super) server_us: f64,
    /// The share of the machine's CPU time that neither these servers nor the clients used.
    pub(super) others_share: f64,
    /// The part of that share which the hypervisor took.
    pub(super) steal_share: f64,
}

/// The servers of one store, and its clients.
pub(super) struct System {
    pub(super) name: String,
    pids: Vec<u32>,
    connections: Vec<Connection>,
    keys: KeySet,
}

/// The keys of a system and the form of their values.
struct KeySet {
    /// Separates the keys of systems that share servers.
    prefix: u64,
    /// For each key, whether a put is in flight.
    busy: Vec<Cell<bool>>,
    has_documents: bool,
}

impl System {
    pub(super) fn new(name: &str, pids: Vec<u32>, connections: Vec<Connection>) -> System {
        static SYSTEMS: AtomicU64 = AtomicU64::new(0);
        let keys = KeySet {
            prefix: SYSTEMS.fetch_add(1, Ordering::Relaxed),
            busy: Vec::new(),
            has_documents: false,
        };
        System { name: name.to_owned(), pids, connections, keys }
    }

    /// Makes the values JSON documents instead of random bytes. Each put changes one field.
    pub(super) fn with_documents(mut self) -> System {
        self.keys.has_documents = true;
        self
    }

    /// Returns whether the workload tells anything new about this system. etcd's transactions differ only in writes.
    pub(super) fn runs(&self, workload: Workload) -> bool {
        workload.mix == Mix::W || !matches!(self.connections[..], [Connection::Swapper(_), ..])
    }

    pub(super) async fn wait_until_idle(&self) -> Result<()> {
        runner::wait_until_idle(&self.pids).await
    }

    /// Stores the keys for one size of value.
    pub(super) async fn store(&mut self, value_bytes: usize, keys_per_client: usize) -> Result<()> {
        self.keys.busy = vec![Cell::new(false); keys_per_client * self.connections.len()];
        let keys = &self.keys;
        let clients = self.connections.iter_mut().enumerate().map(async |(client, connection)| {
            for index in 0..keys_per_client {
                keys.put(connection, value_bytes, client * keys_per_client + index).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(clients).await.map(drop)
    }

    /// Repeats a sample with CPU steal at most `repeats` times, and returns the one with the least.
    pub(super) async fn least_disturbed(
        &mut self,
        workload: Workload,
        seconds: u64,
        repeats: u32,
    ) -> Result<Sample> {
        let mut best = self.measure(workload, seconds).await?;
        for _ in 0..repeats {
            if best.steal_share <= STEAL_SHARE_MAX {
                break;
            }
            eprintln!("repeating a sample with {:.0} % of CPU steal", 100.0 * best.steal_share);
            let next = self.measure(workload, seconds).await?;
            if next.steal_share < best.steal_share {
                best = next;
            }
        }
        Ok(best)
    }

    /// Runs a workload on stored keys.
    pub(super) async fn measure(&mut self, workload: Workload, seconds: u64) -> Result<Sample> {
        let draw = Sampler::new(workload.mix, workload.keys, self.keys.busy.len(), &mut seeded());
        let (before, began) = (UsageSample::take(&self.pids)?, Instant::now());
        let end = began + Duration::from_secs(seconds);
        let histogram = RefCell::new(Latency::histogram());
        let record = |due: Instant| histogram.borrow_mut().saturating_record(due.elapsed().as_nanos() as u64);
        match workload.per_second {
            Some(per_second) => self.open_loop(&draw, workload.value_bytes, per_second, end, &record).await?,
            None => self.closed_loop(&draw, workload.value_bytes, end, &record).await?,
        }
        let (after, elapsed, histogram) =
            (UsageSample::take(&self.pids)?, began.elapsed(), histogram.into_inner());
        let requests = histogram.len() as f64;
        Ok(Sample {
            system: self.name.clone(),
            workload,
            per_second: ratio(requests, elapsed.as_secs_f64()),
            latency: Latency::of(&histogram),
            server_us: ratio(after.servers.since(&before.servers).cpu_us, requests),
            others_share: after.others_share(&before),
            steal_share: ratio(
                after.machine.steal_us - before.machine.steal_us,
                after.machine.total_us - before.machine.total_us,
            ),
        })
    }

    async fn closed_loop(
        &mut self,
        draw: &Sampler,
        value_bytes: usize,
        end: Instant,
        record: &impl Fn(Instant),
    ) -> Result<()> {
        let keys = &self.keys;
        let clients = self.connections.iter_mut().map(async |connection| {
            let mut random = SmallRng::from_rng(&mut rand::rng());
            while Instant::now() < end {
                let began = Instant::now();
                keys.request(connection, draw, value_bytes, &mut random).await?;
                record(began);
            }
            anyhow::Ok(())
        });
        try_join_all(clients).await.map(drop)
    }

    /// Deals the requests to the clients in turn. One that must wait for its client is timed from when it was due.
    async fn open_loop(
        &mut self,
        draw: &Sampler,
        value_bytes: usize,
        per_second: u32,
        end: Instant,
        record: &impl Fn(Instant),
    ) -> Result<()> {
        // The queues hold at most the requests of one sample.
        let (queues, receivers): (Vec<_>, Vec<_>) =
            self.connections.iter().map(|_| mpsc::unbounded_channel()).unzip();
        let deal = async move {
            let ((starts, mut due_times), stop) =
                (mpsc::unbounded_channel(), Arc::new(AtomicBool::new(false)));
            // The thread ends when `due_times` is dropped.
            std::thread::spawn(move || pace(per_second, &stop, &starts));
            for queue in queues.iter().cycle() {
                match due_times.recv().await {
                    Some(due) if due < end => queue.send(due)?,
                    _ => break,
                }
            }
            anyhow::Ok(())
        };
        let keys = &self.keys;
        let clients = self.connections.iter_mut().zip(receivers).map(async |(connection, mut due_times)| {
            let mut random = SmallRng::from_rng(&mut rand::rng());
            while let Some(due) = due_times.recv().await {
                keys.request(connection, draw, value_bytes, &mut random).await?;
                record(due);
            }
            anyhow::Ok(())
        });
        try_join(try_join_all(clients), deal).await.map(drop)
    }
}

impl KeySet {
    async fn request(
        &self,
        connection: &mut Connection,
        draw: &Sampler,
        value_bytes: usize,
        random: &mut SmallRng,
    ) -> Result<()> {
        let mut index = draw.record(random);
        if draw.writes(random) {
            // This ends, because there are at least as many keys as clients.
            while self.busy[index].replace(true) {
                index = draw.record(random);
            }
            let outcome = self.put(connection, value_bytes, index).await;
            self.busy[index].set(false);
            return outcome;
        }
        let key = self.key(value_bytes, index);
        let length = connection.get(key.as_bytes()).await?;
        ensure!(length == value_bytes, "{key} has {length} bytes instead of {value_bytes}");
        Ok(())
    }

    async fn put(&self, connection: &mut Connection, value_bytes: usize, index: usize) -> Result<()> {
        let value =
            if self.has_documents { document(value_bytes, index as u64) } else { random_bytes(value_bytes) };
        connection.put(self.key(value_bytes, index).as_bytes(), value).await
    }

    fn key(&self, value_bytes: usize, index: usize) -> String {
        format!("{:02}-{value_bytes}-{index:08}", self.prefix)
    }
}

pub(super) fn random_bytes(length: usize) -> Vec<u8> {
    let mut value = vec![0; length];
    rand::rng().fill_bytes(&mut value);
    value
}

/// Returns a JSON object of `length` bytes, a multiple of [`FIELD_BYTES`], whose fields hold random letters. The
/// first field is new in each call, and the others depend only on `seed`.
fn document(length: usize, seed: u64) -> Vec<u8> {
    let mut text = vec![0; length];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut text);
    rand::rng().fill_bytes(&mut text[..FIELD_BYTES]);
    for byte in &mut text {
        *byte = b'a' + *byte % 26;
    }
    for (number, field) in text.as_chunks_mut::<FIELD_BYTES>().0.iter_mut().enumerate() {
        let digit = |unit: usize| b'0' + (number / unit % 10) as u8;
        field[..8].copy_from_slice(&[b',', b'"', digit(100), digit(10), digit(1), b'"', b':', b'"']);
        field[FIELD_BYTES - 1] = b'"';
    }
    text[0] = b'{';
    text[length - 2..].copy_from_slice(b"\"}");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Map, Value};

    #[test]
    fn two_versions_of_a_document_differ_in_one_field() {
        let [first, second] = [(); 2].map(|()| document(10 << 10, 7));
        assert_eq!(first.len(), 10 << 10);
        let [first, second] =
            [first, second].map(|text| serde_json::from_slice::<Map<String, Value>>(&text).unwrap());
        assert_eq!(first.len(), 160);
        assert_eq!(first.iter().filter(|(name, value)| second[*name] != **value).count(), 1);
    }
}
