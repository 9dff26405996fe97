//! One user of the application: its pace, and the requests that it records.

use super::document::Document;
use crate::{
    history::Micros,
    ledger::{Change, Edit},
    load::{
        EPOCH, Shared,
        keyspaces::{DOCUMENTS, Space},
        outcome,
    },
    measure::Op,
};
use merganser_client::{Client, Entry, Error, Keyspace, Written};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::sleep;

/// For how long an uncertain write is retried, as its error advises. This keeps the ledger exact.
const RETRY_US_MAX: Micros = 18_000_000;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often a user reads a document in order to see certain edits.
const READS_MAX: u32 = 20;
/// Lets users notice the end of a run with a very low rate.
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(super) struct User {
    shared: Arc<Shared>,
    clients: Arc<[Client]>,
    number: u64,
    /// The average time between two edits.
    pause: Duration,
}

impl User {
    pub(super) fn new(shared: Arc<Shared>, clients: Arc<[Client]>, pause: Duration) -> User {
        let number = shared.ids.fetch_add(1, Ordering::Relaxed);
        User { shared, clients, number, pause }
    }

    /// Returns one of `count` new users who together edit as often as this one.
    pub(super) fn colleague(&self, count: u32) -> User {
        User::new(Arc::clone(&self.shared), Arc::clone(&self.clients), self.pause * count)
    }

    /// Returns a number that is unique in this run.
    pub(super) fn id(&self) -> u64 {
        self.shared.ids.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn now(&self) -> Micros {
        self.shared.clock.now()
    }

    pub(super) fn epoch(&self) -> u64 {
        self.now() / EPOCH.as_micros() as Micros
    }

    /// Waits until the next edit is due. Returns `None` if the run is over.
    pub(super) async fn pause(&self) -> Option<()> {
        sleep(self.pause.mul_f64(rand::random_range(0.0..2.0)).min(PAUSE_MAX)).await;
        (!self.shared.stop.load(Ordering::Relaxed)).then_some(())
    }

    pub(super) fn key(&self, space: &'static Space, name: String) -> Key<'_> {
        let client = &self.clients[self.number as usize % self.clients.len()];
        Key { user: self, space, keys: client.keyspace(space.name), name }
    }

    pub(super) fn new_document(&self, prefix: &str) -> Key<'_> {
        self.key(&DOCUMENTS, format!("{prefix}-{}", self.id()))
    }
}

/// A key, as one user accesses it.
pub(super) struct Key<'a> {
    pub(super) user: &'a User,
    space: &'static Space,
    pub(super) keys: Keyspace,
    pub(super) name: String,
}

impl Key<'_> {
    pub(super) async fn get(&self) -> Option<Entry> {
        let begin = self.user.now();
        let entry = self.keys.get(&self.name).await;
        self.user.shared.measures.done(Op::Read, begin, self.user.now(), entry.as_ref().err());
        entry.ok()
    }

    /// Reads the document until it has these items, because a read may be stale during a fault.
    pub(super) async fn get_with(&self, items: &[u64]) -> Option<(Entry, Document)> {
        for _ in 0..READS_MAX {
            if let Some(entry) = self.get().await
                && let Some(document) = Document::of(&entry)
                && items.iter().all(|item| document.has_item(*item))
            {
                return Some((entry, document));
            }
            self.user.pause().await?;
        }
        None
    }

    /// Creates a document that a read finds missing.
    pub(super) async fn create(&self, changes: &[Change]) -> Option<Written> {
        let mut entry = self.get().await?;
        self.edit(Op::Put, changes, entry.put(Document::default().edited(changes))).await
    }

    /// Awaits a write that makes these changes, and records it. Returns its reply if it was acknowledged.
    pub(super) async fn edit(
        &self,
        op: Op,
        changes: &[Change],
        request: impl Future<Output = Result<Written, Error>>,
    ) -> Option<Written> {
        let begin = self.user.now();
        self.finish(op, changes, begin, request.await).await
    }

    /// Like `edit`, for a call that has already returned.
    pub(super) async fn finish(
        &self,
        op: Op,
        changes: &[Change],
        begin: Micros,
        mut result: Result<Written, Error>,
    ) -> Option<Written> {
        let User { shared, number, .. } = self.user;
        shared.measures.done(op, begin, self.user.now(), result.as_ref().err());
        let mut retries = 0;
        while let Err(Error::Uncertain(write)) = &result
            && self.user.now() - begin < RETRY_US_MAX
        {
            sleep(RETRY_PAUSE).await;
            retries += 1;
            result = write.retry().await;
        }
        let reply = match &result {
            Ok(written @ Written { attempts, acks, siblings, .. }) => {
                let (replicas, merge) = (&acks.replicas, written.merge());
                format!("attempts {attempts:?}, replicas {replicas:?}, siblings {siblings}, merge {merge:?}")
            }
            Err(error) => error.what(),
        };
        let details = format!("{op:?} of user {number}, {retries} retries: {reply}");
        let outcome = outcome(&result);
        let edit = Edit { changes: changes.to_vec(), begin, end: self.user.now(), outcome, details };
        shared.ledger.record(self.space.name, &self.name, edit);
        result.ok()
    }
}
