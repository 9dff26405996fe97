//! Runs one workload on one system, and measures it.
//!
//! Each client has keys of its own and chooses among them uniformly, so puts to one key never overlap.

use super::connection::Connection;
use crate::{
    load::pace,
    metrics::{Latency, UsageSample, ratio},
    point::size_text,
    runner,
};
use anyhow::{Result, ensure};
use futures::future::{try_join, try_join_all};
use rand::{Rng, RngCore, SeedableRng, rngs::SmallRng};
use std::{
    cell::RefCell,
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

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workload {
    /// Each client keeps one put of this many bytes in flight.
    Put(usize),
    /// The same with gets.
    Get(usize),
    /// Half gets and half puts at a fixed rate, each timed from when it was due.
    Steady { value_bytes: usize, per_second: u32 },
}

impl Workload {
    pub(super) fn value_bytes(self) -> usize {
        let (Workload::Put(value_bytes) | Workload::Get(value_bytes) | Workload::Steady { value_bytes, .. }) =
            self;
        value_bytes
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = size_text(self.value_bytes());
        match self {
            Workload::Put(_) => write!(f, "Put {size}"),
            Workload::Get(_) => write!(f, "Get {size}"),
            Workload::Steady { .. } => write!(f, "Steady {size}"),
        }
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
    per_client: usize,
    has_documents: bool,
}

impl System {
    pub(super) fn new(name: &str, pids: Vec<u32>, connections: Vec<Connection>) -> System {
        static SYSTEMS: AtomicU64 = AtomicU64::new(0);
        let keys =
            KeySet { prefix: SYSTEMS.fetch_add(1, Ordering::Relaxed), per_client: 0, has_documents: false };
        System { name: name.to_owned(), pids, connections, keys }
    }

    /// Makes the values JSON documents instead of random bytes. Each put changes one field.
    pub(super) fn with_documents(mut self) -> System {
        self.keys.has_documents = true;
        self
    }

    /// Returns whether the workload tells anything new about this system. etcd's transactions differ only in writes.
    pub(super) fn runs(&self, workload: Workload) -> bool {
        matches!(workload, Workload::Put(_)) || !matches!(self.connections[..], [Connection::Swapper(_), ..])
    }

    pub(super) async fn wait_until_idle(&self) -> Result<()> {
        runner::wait_until_idle(&self.pids).await
    }

    /// Stores each client's keys for one size of value.
    pub(super) async fn store(&mut self, value_bytes: usize, keys_per_client: usize) -> Result<()> {
        self.keys.per_client = keys_per_client;
        let keys = &self.keys;
        let clients = self.connections.iter_mut().enumerate().map(async |(client, connection)| {
            for index in 0..keys_per_client {
                keys.put(connection, value_bytes, client, index).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(clients).await.map(drop)
    }

    /// Runs a workload on stored keys.
    pub(super) async fn measure(&mut self, workload: Workload, seconds: u64) -> Result<Sample> {
        let (before, began) = (UsageSample::take(&self.pids)?, Instant::now());
        let end = began + Duration::from_secs(seconds);
        let histogram = RefCell::new(Latency::histogram());
        let record = |due: Instant| histogram.borrow_mut().saturating_record(due.elapsed().as_nanos() as u64);
        match workload {
            Workload::Steady { per_second, .. } => self.open_loop(workload, per_second, end, &record).await?,
            Workload::Put(_) | Workload::Get(_) => self.closed_loop(workload, end, &record).await?,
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
        })
    }

    async fn closed_loop(
        &mut self,
        workload: Workload,
        end: Instant,
        record: &impl Fn(Instant),
    ) -> Result<()> {
        let keys = &self.keys;
        let clients = self.connections.iter_mut().enumerate().map(async |(client, connection)| {
            while Instant::now() < end {
                let began = Instant::now();
                keys.request(connection, workload, client).await?;
                record(began);
            }
            anyhow::Ok(())
        });
        try_join_all(clients).await.map(drop)
    }

    /// Deals the requests to the clients in turn. One that must wait for its client is timed from when it was due.
    async fn open_loop(
        &mut self,
        workload: Workload,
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
        let clients = self.connections.iter_mut().zip(receivers).enumerate().map(
            async |(client, (connection, mut due_times))| {
                while let Some(due) = due_times.recv().await {
                    keys.request(connection, workload, client).await?;
                    record(due);
                }
                anyhow::Ok(())
            },
        );
        try_join(try_join_all(clients), deal).await.map(drop)
    }
}

impl KeySet {
    async fn request(&self, connection: &mut Connection, workload: Workload, client: usize) -> Result<()> {
        let (value_bytes, index) = (workload.value_bytes(), rand::rng().random_range(0..self.per_client));
        let is_put = match workload {
            Workload::Put(_) => true,
            Workload::Get(_) => false,
            Workload::Steady { .. } => rand::rng().random(),
        };
        if is_put {
            return self.put(connection, value_bytes, client, index).await;
        }
        let key = self.key(value_bytes, client, index);
        let length = connection.get(key.as_bytes()).await?;
        ensure!(length == value_bytes, "{key} has {length} bytes instead of {value_bytes}");
        Ok(())
    }

    async fn put(
        &self,
        connection: &mut Connection,
        value_bytes: usize,
        client: usize,
        index: usize,
    ) -> Result<()> {
        let value = if self.has_documents {
            document(value_bytes, (client * self.per_client + index) as u64)
        } else {
            random_bytes(value_bytes)
        };
        connection.put(self.key(value_bytes, client, index).as_bytes(), value).await
    }

    fn key(&self, value_bytes: usize, client: usize, index: usize) -> String {
        format!("{}-{value_bytes}-{client:02}-{index:06}", self.prefix)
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
    for (number, field) in text.chunks_exact_mut(FIELD_BYTES).enumerate() {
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
