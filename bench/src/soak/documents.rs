//! JSON documents with two fields, which are edited from the same base so that a node must merge them.

use super::ledger::{Ledger, is_uncertain};
use anyhow::Result;
use merganser_client::{Entry, Keyspace, Quorum};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// A document grows until its history of edit ids is full. With few documents, that happens early in a run.
const DOCUMENTS: usize = 64;
const FIELDS: [&str; 2] = ["left", "right"];
/// This long after a put has failed, its deadline has passed: it is stored on a node, or never will be.
const SETTLE_TIME: Duration = Duration::from_secs(15);
/// Limits how long a read of all replicas holds up the edits of its document while a node is down.
const READ_ALL_TIMEOUT: Duration = Duration::from_millis(250);

/// The versions that a field may show. Each edit writes a higher one.
#[derive(Default)]
struct Field {
    acknowledged: u64,
    sent: u64,
    /// The first edit with an uncertain outcome. It may win against later ones, until one has seen it.
    uncertain: Option<u64>,
}

struct Edits {
    fields: [Field; 2],
    /// When to read all replicas, if a field has an uncertain edit.
    settle_at: Instant,
}

pub(super) struct Documents {
    keys: Keyspace,
    edits: Vec<Mutex<Edits>>,
}

impl Documents {
    pub(super) async fn create(keys: Keyspace) -> Result<Documents> {
        let mut edits = Vec::new();
        for number in 0..DOCUMENTS {
            keys.put_if_absent(key(number), document([0, 0])).await?;
            edits.push(Mutex::new(Edits { fields: Default::default(), settle_at: Instant::now() }));
        }
        Ok(Documents { keys, edits })
    }

    pub(super) async fn edit(&self, ledger: &Ledger) -> Result<()> {
        let number = rand::random_range(0..DOCUMENTS);
        let mut edits = self.edits[number].lock().await;
        let Edits { fields, settle_at } = &mut *edits;
        let mut complete = None;
        if fields.iter().any(|field| field.uncertain.is_some()) && *settle_at <= Instant::now() {
            *settle_at = Instant::now() + SETTLE_TIME;
            // Every node is a replica, so this read sees each uncertain edit that was stored.
            let all = self.keys.with_read(Quorum::All).with_timeout(READ_ALL_TIMEOUT);
            complete = Self::read(&all, number, fields, ledger).await.ok();
        }
        let has_seen_all = complete.is_some();
        let (mut entry, base) = match complete {
            Some(read) => read,
            None => Self::read(&self.keys, number, fields, ledger).await?,
        };
        if entry.siblings().len() > 1 {
            let outcome = entry.put_if_unchanged(document(base)).await;
            *settle_at = Instant::now() + SETTLE_TIME;
            outcome?;
            return Ok(());
        }
        for (index, field) in fields.iter_mut().enumerate() {
            field.sent += 1;
            let mut versions = base;
            versions[index] = field.sent;
            let outcome = self.keys.put(key(number), document(versions), entry.context()).await;
            if outcome.as_ref().is_err_and(is_uncertain) {
                field.uncertain.get_or_insert(field.sent);
                *settle_at = Instant::now() + SETTLE_TIME;
            }
            outcome?;
            field.acknowledged = field.sent;
            if has_seen_all {
                field.uncertain = None;
            }
        }
        Ok(())
    }

    pub(super) async fn verify(&self, ledger: &Ledger) -> Result<()> {
        for (number, edits) in self.edits.iter().enumerate() {
            let edits = edits.lock().await;
            Self::read(&self.keys, number, &edits.fields, ledger).await?;
        }
        Ok(())
    }

    /// Returns a document, and the highest version of each field among its siblings.
    async fn read(
        keys: &Keyspace,
        number: usize,
        fields: &[Field; 2],
        ledger: &Ledger,
    ) -> Result<(Entry, [u64; 2])> {
        let entry = keys.get(key(number)).await?;
        let mut versions = [0_u64; 2];
        for value in entry.siblings().iter().filter_map(|sibling| sibling.value()) {
            // A damaged document counts as one that has lost its edits.
            let document: Value = serde_json::from_slice(value).unwrap_or_default();
            for (version, name) in versions.iter_mut().zip(FIELDS) {
                *version = document[name].as_u64().unwrap_or(0).max(*version);
            }
        }
        for (index, field) in fields.iter().enumerate() {
            let least = field.acknowledged.min(field.uncertain.unwrap_or(u64::MAX));
            let name = format!("field {} of document {number}", FIELDS[index]);
            ledger.check_between(&name, versions[index], least, field.sent);
        }
        Ok((entry, versions))
    }
}

fn key(number: usize) -> String {
    format!("document-{number}")
}

fn document(versions: [u64; 2]) -> String {
    let mut document = json!({ "text": "This field never changes." });
    for (name, version) in FIELDS.into_iter().zip(versions) {
        document[name] = version.into();
    }
    document.to_string()
}
