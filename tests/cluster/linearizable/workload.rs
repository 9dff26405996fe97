//! Clients that read and write a few keys of one keyspace, and record what they saw for `tests/linearizability`.

use merganser_client::{Client, Context, Error, Keyspace, Written};
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How many keys are written at a time. They are few, so that clients collide.
const ACTIVE_KEYS: usize = 4;
/// A key with this many uncertain writes is replaced by a new one, because each can double the checker's work.
const UNCERTAIN_MAX: usize = 4;
/// One read in this many goes to any key of the run. A lost write would soon be overwritten in an active key.
const OLD_KEY_ONE_IN: u32 = 8;
const PAUSE_MS_MAX: u64 = 40;

/// What a phase needs: acknowledged writes of each active key, and successes of each kind of operation.
const WRITES_PER_KEY_MIN: usize = 10;
const SUCCESSES_PER_KIND_MIN: usize = 3;

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Get,
    Put,
    PutIfAbsent,
    PutIfUnchanged,
    Delete,
    DeleteIfUnchanged,
}

const KINDS: [Kind; 6] =
    [Kind::Get, Kind::Put, Kind::PutIfAbsent, Kind::PutIfUnchanged, Kind::Delete, Kind::DeleteIfUnchanged];
const CHECKED_KINDS: [Kind; 3] = [Kind::PutIfAbsent, Kind::PutIfUnchanged, Kind::DeleteIfUnchanged];

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Ok,
    /// The condition did not hold.
    Changed,
    Uncertain,
    /// Any other error, which promises that nothing was changed.
    Failed,
}

/// A line of the history. `Operation` in `tests/linearizability/model.go` describes the fields.
#[derive(Clone, Serialize)]
pub(super) struct Operation {
    client: usize,
    key: usize,
    kind: Kind,
    value: u64,
    expected: u64,
    pub(super) outcome: Outcome,
    pub(super) revision: Option<String>,
    began_us: u128,
    ended_us: u128,
    error: Option<String>,
}

impl Operation {
    pub(super) fn is_acknowledged_write(&self) -> bool {
        self.kind != Kind::Get && self.outcome == Outcome::Ok
    }
}

/// What a client has read: the condition of its next compare-and-set.
pub(super) struct Seen {
    value: u64,
    context: Context,
}

pub(super) struct Workload {
    pub(super) keyspace: String,
    pub(super) policy: &'static str,
    /// The kinds of operation that clients choose from, and that the checker is given.
    kinds: &'static [Kind],
    pub(super) history: RefCell<Vec<Operation>>,
    pub(super) is_over: Cell<bool>,
    started: Instant,
    active_keys: Cell<[usize; ACTIVE_KEYS]>,
    /// The keys are the numbers below this one.
    pub(super) keys: Cell<usize>,
    uncertain_by_key: RefCell<HashMap<usize, usize>>,
    /// Each put has its own value, so that a read shows which put it saw.
    last_value: Cell<u64>,
}

impl Workload {
    /// Returns a workload with every kind of operation.
    pub(super) fn new(policy: &'static str) -> Workload {
        Workload {
            keyspace: policy.into(),
            policy,
            kinds: &KINDS,
            history: RefCell::default(),
            is_over: Cell::new(false),
            started: Instant::now(),
            active_keys: Cell::new(std::array::from_fn(|key| key)),
            keys: Cell::new(ACTIVE_KEYS),
            uncertain_by_key: RefCell::default(),
            last_value: Cell::new(0),
        }
    }

    /// Returns a workload of checked writes. Its gets only supply their conditions, and may be stale.
    pub(super) fn checked(policy: &'static str) -> Workload {
        Workload { keyspace: format!("checked-{policy}"), kinds: &CHECKED_KINDS, ..Workload::new(policy) }
    }

    /// Makes random requests until the run is over.
    pub(super) async fn run(&self, number: usize, client: &Client) {
        while !self.is_over.get() {
            let mut key = self.active_keys.get()[rand::random_range(0..ACTIVE_KEYS)];
            match self.kinds[rand::random_range(0..self.kinds.len())] {
                Kind::Get => {
                    if rand::random_ratio(1, OLD_KEY_ONE_IN) {
                        key = rand::random_range(0..self.keys.get());
                    }
                    self.get(number, client, key).await;
                }
                kind @ (Kind::PutIfUnchanged | Kind::DeleteIfUnchanged) => {
                    if let Some(seen) = self.get(number, client, key).await.filter(|seen| seen.value != 0) {
                        self.write(number, client, key, kind, Some(seen)).await;
                    }
                }
                kind => {
                    self.write(number, client, key, kind, None).await;
                }
            }
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..PAUSE_MS_MAX))).await;
        }
    }

    /// Returns `None` if the read failed.
    pub(super) async fn get(&self, number: usize, client: &Client, key: usize) -> Option<Seen> {
        let mut operation = self.begin(number, key, Kind::Get);
        let mut seen = None;
        match client.keyspace(&self.keyspace).get(key.to_string()).await {
            Ok(entry) => {
                if let Some(value) = entry.value().unwrap() {
                    operation.value = String::from_utf8_lossy(value).parse().unwrap();
                }
                operation.revision = entry.revision().map(|revision| revision.to_string());
                seen = Some(Seen { value: operation.value, context: entry.context().clone() });
            }
            Err(error) => (operation.outcome, operation.error) = (Outcome::Failed, Some(error.to_string())),
        }
        self.end(operation);
        seen
    }

    /// Returns whether the write was acknowledged.
    pub(super) async fn write(
        &self,
        number: usize,
        client: &Client,
        key: usize,
        kind: Kind,
        seen: Option<Seen>,
    ) -> bool {
        let mut operation = self.begin(number, key, kind);
        if !matches!(kind, Kind::Delete | Kind::DeleteIfUnchanged) {
            self.last_value.set(self.last_value.get() + 1);
            operation.value = self.last_value.get();
        }
        let Seen { value, context } = seen.unwrap_or(Seen { value: 0, context: Context::default() });
        operation.expected = value;
        match send(&client.keyspace(&self.keyspace), &operation, &context).await {
            Ok(written) => operation.revision = written.revision().map(|revision| revision.to_string()),
            Err(Error::Changed { .. }) => operation.outcome = Outcome::Changed,
            Err(error @ Error::Uncertain(_)) => {
                (operation.outcome, operation.error) = (Outcome::Uncertain, Some(error.to_string()));
                self.count_uncertain(key);
            }
            Err(error) => (operation.outcome, operation.error) = (Outcome::Failed, Some(error.to_string())),
        }
        let is_acknowledged = operation.is_acknowledged_write();
        self.end(operation);
        is_acknowledged
    }

    /// Reads a key, and writes it on the condition that it is as read. Returns whether that was acknowledged.
    pub(super) async fn replace(&self, number: usize, client: &Client, key: usize) -> bool {
        match self.get(number, client, key).await {
            Some(Seen { value: 0, .. }) => self.write(number, client, key, Kind::PutIfAbsent, None).await,
            Some(seen) => self.write(number, client, key, Kind::PutIfUnchanged, Some(seen)).await,
            None => false,
        }
    }

    fn begin(&self, client: usize, key: usize, kind: Kind) -> Operation {
        Operation {
            client,
            key,
            kind,
            value: 0,
            expected: 0,
            outcome: Outcome::Ok,
            revision: None,
            began_us: self.now_us(),
            ended_us: 0,
            error: None,
        }
    }

    fn end(&self, operation: Operation) {
        self.history.borrow_mut().push(Operation { ended_us: self.now_us(), ..operation });
    }

    pub(super) fn now_us(&self) -> u128 {
        self.started.elapsed().as_micros()
    }

    fn count_uncertain(&self, key: usize) {
        let mut counts = self.uncertain_by_key.borrow_mut();
        let count = counts.entry(key).or_default();
        *count += 1;
        if *count == UNCERTAIN_MAX {
            self.retire(key);
        }
    }

    pub(super) fn new_key(&self) -> usize {
        self.keys.replace(self.keys.get() + 1)
    }

    /// Replaces an active key with a new one. From then on it is only read.
    fn retire(&self, key: usize) {
        let active = self.active_keys.get();
        self.active_keys.set(active.map(|other| if other == key { self.new_key() } else { other }));
    }

    pub(super) fn retire_oldest_key(&self) {
        self.retire(self.active_keys.get().into_iter().min().unwrap());
    }

    /// Returns the finished operations that began at this time or later.
    pub(super) fn since(&self, began_us: u128) -> Vec<Operation> {
        self.history.borrow().iter().filter(|operation| operation.began_us >= began_us).cloned().collect()
    }

    /// Returns the operations that the checker is given.
    pub(super) fn to_check(&self) -> Vec<Operation> {
        self.since(0).into_iter().filter(|operation| self.kinds.contains(&operation.kind)).collect()
    }

    /// Fails unless enough operations have succeeded since this time for a check of them to mean something.
    pub(super) fn has_progressed(&self, began_us: u128) -> anyhow::Result<()> {
        let (operations, keyspace) = (self.since(began_us), &self.keyspace);
        let error = operations.iter().rev().find_map(|operation| operation.error.as_deref());
        for key in self.active_keys.get() {
            let writes = operations.iter().filter(|it| it.key == key && it.is_acknowledged_write()).count();
            anyhow::ensure!(
                writes >= WRITES_PER_KEY_MIN,
                "key {key} of {keyspace} had {writes} writes; the last error was {error:?}"
            );
        }
        for &kind in self.kinds {
            let count = operations.iter().filter(|it| it.kind == kind && it.outcome == Outcome::Ok).count();
            anyhow::ensure!(
                count >= SUCCESSES_PER_KIND_MIN,
                "{} succeeded {count} times in {keyspace}; the last error was {error:?}",
                serde_json::json!(kind)
            );
        }
        Ok(())
    }
}

async fn send(keys: &Keyspace, operation: &Operation, context: &Context) -> Result<Written, Error> {
    let (key, value) = (operation.key.to_string(), operation.value.to_string());
    match operation.kind {
        Kind::Put => keys.put_blind(key, value).await,
        Kind::PutIfAbsent => keys.put_if_absent(key, value).await,
        Kind::PutIfUnchanged => keys.put_if_unchanged(key, value, context).await,
        Kind::Delete => keys.delete_blind(key).await,
        Kind::DeleteIfUnchanged => keys.delete_if_unchanged(key, context).await,
        Kind::Get => unreachable!("a get is no write"),
    }
}
