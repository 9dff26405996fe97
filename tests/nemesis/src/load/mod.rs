//! The clients that generate load and record their requests.
//!
//! ```text
//!   clients, paced ──▶ one operation each (causal · register · lattice) ──▶ history, measures
//!   canary, each second ──▶ is it visible at every node?                ──▶ staleness
//!   watchers ──▶ a copy of some keys, from the events of a watch        ──▶ compared with a scan
//! ```
//!
//! Each client waits for a reply before it sends its next request, and does not catch up on requests that it
//! missed.

pub(crate) mod application;
pub(crate) mod canary;
mod causal;
mod checked;
pub(crate) mod keyspaces;
mod lattice;
pub(crate) mod watchers;

use crate::{
    check::Kind,
    history::{Clock, History, Logged, Micros, Outcome, Read, Saw, Write, WriteKind, versions},
    ledger::Ledger,
    measure::{Measures, Op},
    options::Load,
};
use keyspaces::{SPACES, Space};
use merganser_client::{
    Client, Context, Dot, Error, Keyspace, Quorum, State, Written, proto::ConflictLogRequest,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

/// How often clients move on to new keys, so that most keys are idle while they are repaired.
const EPOCH: Duration = Duration::from_secs(30);
/// The number of keys per keyspace in one epoch.
const EPOCH_KEYS: u32 = 24;
/// The number of keys with checked writes per keyspace in one epoch: few, so that writes race.
const CHECKED_KEYS: u32 = 3;
/// The number of keys per keyspace under `Load::Exact`.
const EXACT_KEYS: u32 = 3;

/// What all clients share.
pub(crate) struct Shared {
    pub(crate) history: Arc<History>,
    pub(crate) ledger: Ledger,
    pub(crate) measures: Arc<Measures>,
    pub(crate) clock: Clock,
    pub(crate) stop: Arc<AtomicBool>,
    pub(crate) ids: AtomicU64,
    pub(crate) load: Load,
}

/// The result of one read of a key.
#[derive(Clone, Debug)]
pub(crate) struct KeyRead {
    pub(crate) saw: Saw,
    /// The context token that the cluster returned. Equal bytes mean equal causality.
    pub(crate) context: Vec<u8>,
    /// The replicas that answered.
    pub(crate) replicas: Vec<String>,
    pub(crate) sloppy: bool,
}

/// Reads all versions of a key, or the whole of a replicated type.
pub(crate) async fn read_key(
    client: &Client,
    space: &Space,
    key: &str,
    read: Quorum,
) -> Result<KeyRead, Error> {
    if space.is_checked() {
        return checked::read_key(client, space, key, read).await;
    }
    let keys = client.keyspace(space.name).with_read(read);
    match space.kind {
        Kind::Causal | Kind::Resolved | Kind::Lww => {
            let entry = keys.get_siblings(key).await?;
            Ok(KeyRead {
                saw: Saw::Versions(versions(&entry, space.name, key)),
                context: entry.context().as_bytes().to_vec(),
                replicas: entry.acks().replicas.clone(),
                sloppy: entry.acks().sloppy,
            })
        }
        Kind::Set | Kind::Counter => {
            let queried = keys.query(key, "").await?;
            let saw = match (space.kind, queried.state) {
                (Kind::Set, State::Found) => Saw::Elements(lattice::elements(&queried.result)?),
                (Kind::Set, _) => Saw::Elements(Vec::new()),
                (_, State::Found) => Saw::Count(lattice::count(&queried.result)?),
                _ => Saw::Count(0),
            };
            Ok(KeyRead {
                saw,
                context: queried.context.as_bytes().to_vec(),
                replicas: queried.acks.replicas,
                sloppy: queried.acks.sloppy,
            })
        }
    }
}

/// Reads all entries of a key in the conflict log.
pub(crate) async fn read_log(client: &Client, keyspace: &str, key: &str) -> Result<Vec<Logged>, Error> {
    let mut request =
        ConflictLogRequest { keyspace: keyspace.into(), key: key.to_owned().into(), ..Default::default() };
    let mut log = Vec::new();
    loop {
        let reply = client.conflicts().log(request.clone()).await?;
        log.extend(reply.entries.into_iter().map(|entry| Logged::new(entry, keyspace, key)));
        if reply.next.is_empty() {
            return Ok(log);
        }
        request.page = reply.next;
    }
}

/// One of many clients.
struct Worker {
    shared: Arc<Shared>,
    client: Client,
    rng: StdRng,
}

/// Runs a client that sends one request per `every`, until `stop` is set.
pub(crate) async fn run(shared: Arc<Shared>, client: Client, seed: u64, every: Duration) {
    let mut worker = Worker { shared, client, rng: StdRng::seed_from_u64(seed) };
    let every = every.as_micros() as Micros;
    let mut next = worker.shared.clock.now() + worker.rng.random_range(0..=every);
    while !worker.shared.stop.load(Ordering::Relaxed) {
        let now = worker.shared.clock.now();
        if now < next {
            sleep(Duration::from_micros((next - now).min(200_000))).await;
            continue;
        }
        let requests = worker.step().await;
        next = (next + every * requests).max(worker.shared.clock.now().saturating_sub(every));
    }
}

impl Worker {
    /// Performs one random operation, and returns how many requests it took.
    async fn step(&mut self) -> u64 {
        let load = self.shared.load;
        let whole: u32 = SPACES.iter().map(|space| space.weight_in(load)).sum();
        let mut drawn = self.rng.random_range(0..whole);
        let space = SPACES.iter().find(|space| match drawn.checked_sub(space.weight_in(load)) {
            None => true,
            Some(rest) => {
                drawn = rest;
                false
            }
        });
        let space = space.expect("what is drawn is below the sum");
        let key = self.key(space);
        match space.kind {
            Kind::Causal | Kind::Resolved | Kind::Lww => self.versioned(space, &key).await,
            Kind::Set => self.set(space, &key).await,
            Kind::Counter if space.is_checked() => self.checked(space, &key).await,
            Kind::Counter => self.counter(space, &key).await,
        }
    }

    fn key(&mut self, space: &Space) -> String {
        if self.shared.load == Load::Exact {
            return format!("exact-{}", self.rng.random_range(0..EXACT_KEYS));
        }
        if space.hot_keys > 0 && self.rng.random_bool(0.25) {
            return format!("hot-{}", self.rng.random_range(0..space.hot_keys));
        }
        let mut epoch = self.shared.clock.now() / EPOCH.as_micros() as Micros;
        if self.rng.random_bool(0.02) {
            epoch = self.rng.random_range(0..=epoch);
        }
        let keys = if space.is_checked() { CHECKED_KEYS } else { EPOCH_KEYS };
        format!("{epoch}-{}", self.rng.random_range(0..keys))
    }

    fn keys(&self, space: &Space, ttl: Option<Micros>) -> Keyspace {
        let keys = self.client.keyspace(space.name);
        match ttl {
            Some(ttl) => keys.with_ttl(Duration::from_micros(ttl)),
            None => keys,
        }
    }

    /// Returns a time to live for the next value, if the keyspace's values expire.
    fn ttl(&mut self, space: &Space) -> Option<Micros> {
        space.expires.then(|| self.rng.random_range(5..40) * 1_000_000)
    }

    fn id(&self) -> u64 {
        self.shared.ids.fetch_add(1, Ordering::Relaxed)
    }

    /// Reads a key at the keyspace's quorum, and records the result.
    async fn read(&self, space: &'static Space, key: &str) -> Option<KeyRead> {
        let begin = self.shared.clock.now();
        let result = read_key(&self.client, space, key, Quorum::Keyspace).await;
        let end = self.shared.clock.now();
        self.shared.measures.done(Op::Read, begin, end, result.as_ref().err());
        let result = result.ok()?;
        let read = Read { begin, end, saw: result.saw.clone(), sloppy: result.sloppy };
        self.shared.history.read(space.name, key, read);
        Some(result)
    }

    /// Awaits a write, and records its outcome.
    async fn write<F>(&self, space: &'static Space, key: &str, intent: Intent, request: F) -> Option<Written>
    where
        F: Future<Output = Result<Written, Error>>,
    {
        let Intent { id, act, seen, ttl } = intent;
        let op = match act {
            WriteKind::Put => Op::Put,
            WriteKind::Delete => Op::Delete,
            WriteKind::Add | WriteKind::Remove(_) | WriteKind::Increment(_) => Op::Apply,
        };
        let begin = self.shared.clock.now();
        let written = request.await;
        let end = self.shared.clock.now();
        self.shared.measures.done(op, begin, end, written.as_ref().err());
        let outcome = outcome(&written);
        let sloppy = written.as_ref().is_ok_and(|written| written.acks.sloppy);
        let write = Write { id, act, seen, begin, end, outcome, sloppy, ttl };
        self.shared.history.write(space.name, key, write);
        written.ok()
    }
}

/// The description of a write before it is sent.
struct Intent {
    id: u64,
    act: WriteKind,
    seen: Vec<Dot>,
    ttl: Option<Micros>,
}

impl Intent {
    fn new(id: u64, act: WriteKind, seen: Vec<Dot>) -> Intent {
        Intent { id, act, seen, ttl: None }
    }
}

/// Classifies the result of a write. An error that the client library does not report as uncertain had no
/// effect, except for unclassified server errors.
pub(crate) fn outcome(written: &Result<Written, Error>) -> Outcome {
    match written {
        Ok(written) => Outcome::Acked(written.dot),
        Err(Error::Uncertain(facts)) => Outcome::Uncertain(facts.dot),
        Err(Error::Server { .. }) => Outcome::Uncertain(None),
        Err(_) => Outcome::Refused,
    }
}

fn context(read: &KeyRead) -> Context {
    Context::from_bytes(read.context.clone())
}
