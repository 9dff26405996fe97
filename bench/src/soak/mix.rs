//! Runs all workloads together, and records their latency.

use super::{
    Schedule,
    consumer::Consumer,
    counters::Counters,
    documents::Documents,
    leases::Leases,
    ledger::{Ledger, increment},
    queue::Queue,
    sessions::Sessions,
};
use anyhow::{Context as _, Result, bail};
use futures::future::{join_all, try_join_all};
use hdrhistogram::Histogram;
use merganser_client::{Client, Keyspace, proto::KeyspaceSettings};
use merganser_load::{keyspace::create_named_keyspace, load::drive, metrics::Latency};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::{Duration, Instant},
};

const LEASE_CONTENDERS: usize = 3;
const FAILURES_PRINTED: u64 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const VERIFY_ATTEMPTS: u32 = 60;

pub(super) struct Mix {
    pub(super) sessions: Sessions,
    pub(super) queue: Queue,
    documents: Documents,
    counters: Counters,
    pub(super) leases: Leases,
    pub(super) consumers: [Consumer; 2],
    pub(super) ledger: Ledger,
    pub(super) failed: Cell<u64>,
    /// The operations that have succeeded since the last sample.
    pub(super) succeeded: Cell<u64>,
    /// The successes minus the failures of each kind of operation.
    balances: RefCell<BTreeMap<&'static str, i64>>,
    latencies: RefCell<Histogram<u64>>,
}

impl Mix {
    pub(super) async fn create(client: &Client, schedule: &Schedule) -> Result<Mix> {
        let feed_ms = Some(schedule.retention_s * 1_000);
        let sessions = keyspace(client, "sessions", "lww", None).await?;
        let queue = keyspace(client, "queue", "siblings", feed_ms).await?;
        let documents = keyspace(client, "documents", "json-merge", feed_ms).await?;
        Ok(Mix {
            sessions: Sessions::new(&sessions, Duration::from_secs(schedule.ttl_s)),
            queue: Queue::new(queue.clone()),
            documents: Documents::create(documents.clone()).await?,
            counters: Counters::new(keyspace(client, "counters", "pn-counter", None).await?),
            leases: Leases::new(keyspace(client, "leases", "atomic", None).await?),
            consumers: [queue, documents]
                .map(|keys| Consumer::new(keys, Duration::from_secs(schedule.retention_s))),
            ledger: Ledger::default(),
            failed: Cell::new(0),
            succeeded: Cell::new(0),
            balances: RefCell::default(),
            latencies: RefCell::new(Latency::histogram()),
        })
    }

    /// Runs the feeds' consumers for as long as `work` takes.
    pub(super) async fn with_consumers<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            outcome = work => Ok(outcome),
            ended = try_join_all(self.consumers.iter().map(|consumer| consumer.follow(&self.ledger))) => {
                ended.context("a change feed failed")?;
                bail!("the change feeds ended")
            }
        }
    }

    /// Runs the load. A rate of 0 saturates the cluster.
    pub(super) async fn run(&self, rate: u32, seconds: u64) {
        let load = drive(rate, Duration::from_secs(seconds), |number, due| self.operate(number, due));
        let contenders = join_all((0..LEASE_CONTENDERS).map(|contender| self.contend(contender)));
        tokio::select! {
            () = load => {}
            _ = contenders => {}
        }
    }

    /// Returns the latencies since the last call, including those of failed operations.
    pub(super) fn take_latencies(&self) -> Histogram<u64> {
        self.latencies.replace(Latency::histogram())
    }

    /// Returns the kinds of operation that mostly failed. Their checks prove little.
    pub(super) fn failing(&self) -> Vec<&'static str> {
        self.balances.borrow().iter().filter(|(_, balance)| **balance < 0).map(|(kind, _)| *kind).collect()
    }

    /// Checks all data. A read that keeps failing, or a feed that stays behind, is a violation too.
    pub(super) async fn verify(&self, load_ended: Instant) {
        for attempt in 1..=VERIFY_ATTEMPTS {
            match self.verify_once(load_ended).await {
                Ok(()) => return,
                Err(error) if attempt == VERIFY_ATTEMPTS => self.ledger.check(false, || format!("{error:#}")),
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn verify_once(&self, load_ended: Instant) -> Result<()> {
        self.sessions.verify(load_ended, &self.ledger).await?;
        self.queue.verify(&self.ledger).await?;
        self.documents.verify(&self.ledger).await?;
        self.counters.verify(&self.ledger).await?;
        for consumer in &self.consumers {
            consumer.verify().await?;
        }
        Ok(())
    }

    async fn operate(&self, number: u64, due: Instant) {
        let ledger = &self.ledger;
        let (kind, outcome) = match number % 10 {
            1 => ("queue operations", self.queue.advance(number, ledger).await),
            2 | 7 => ("session reads", self.sessions.read_recent(ledger).await),
            4 => ("document edits", self.documents.edit(ledger).await),
            5 => ("session reads", self.sessions.read_any(ledger).await),
            8 => ("increments", self.counters.add().await),
            9 => ("counter reads", self.counters.read_any(ledger).await),
            _ => ("session puts", self.sessions.create(number).await),
        };
        self.latencies.borrow_mut().saturating_record(due.elapsed().as_nanos() as u64);
        self.succeeded.set(self.succeeded.get() + u64::from(outcome.is_ok()));
        *self.balances.borrow_mut().entry(kind).or_insert(0) += if outcome.is_ok() { 1 } else { -1 };
        self.count_failure(outcome);
    }

    async fn contend(&self, contender: usize) {
        loop {
            self.count_failure(self.leases.hold(contender, &self.ledger).await);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn count_failure(&self, outcome: Result<()>) {
        if let Err(error) = outcome
            && increment(&self.failed) <= FAILURES_PRINTED
        {
            eprintln!("an operation failed: {error:#}");
        }
    }
}

async fn keyspace(
    client: &Client,
    name: &str,
    policy: &str,
    change_feed_ms: Option<u64>,
) -> Result<Keyspace> {
    let settings = KeyspaceSettings { policy: policy.into(), change_feed_ms, ..Default::default() };
    create_named_keyspace(client, name, settings).await?;
    Ok(client.keyspace(name))
}
