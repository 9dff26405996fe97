//! JSON documents with two fields, which are edited from the same base so that a node must merge them.

use super::ledger::{Ledger, is_uncertain};
use anyhow::Result;
use merganser_client::{Entry, Keyspace};
use serde_json::{Value, json};
use tokio::sync::Mutex;

/// A document grows until its history of edit ids is full. With few documents, that happens early in a run.
const DOCUMENTS: usize = 64;
const FIELDS: [&str; 2] = ["left", "right"];

/// The versions that a field may show. Each edit writes a higher one.
#[derive(Default)]
struct Field {
    acknowledged: u64,
    sent: u64,
    /// The first edit with an uncertain outcome. It may arrive at any time, and win against later ones.
    uncertain: Option<u64>,
}

pub(super) struct Documents {
    keys: Keyspace,
    fields: Vec<Mutex<[Field; 2]>>,
}

impl Documents {
    pub(super) async fn create(keys: Keyspace) -> Result<Documents> {
        let mut fields = Vec::new();
        for number in 0..DOCUMENTS {
            keys.put_if_absent(key(number), document([0, 0])).await?;
            fields.push(Mutex::default());
        }
        Ok(Documents { keys, fields })
    }

    pub(super) async fn edit(&self, ledger: &Ledger) -> Result<()> {
        let number = rand::random_range(0..DOCUMENTS);
        let mut fields = self.fields[number].lock().await;
        let (mut entry, base) = self.read(number, &fields, ledger).await?;
        if entry.siblings().len() > 1 {
            entry.put_if_unchanged(document(base)).await?;
            return Ok(());
        }
        for (index, field) in fields.iter_mut().enumerate() {
            field.sent += 1;
            let mut versions = base;
            versions[index] = field.sent;
            let outcome = self.keys.put(key(number), document(versions), entry.context()).await;
            if outcome.as_ref().is_err_and(is_uncertain) {
                field.uncertain.get_or_insert(field.sent);
            }
            outcome?;
            field.acknowledged = field.sent;
        }
        Ok(())
    }

    pub(super) async fn verify(&self, ledger: &Ledger) -> Result<()> {
        for (number, fields) in self.fields.iter().enumerate() {
            let fields = fields.lock().await;
            self.read(number, &fields, ledger).await?;
        }
        Ok(())
    }

    /// Returns a document, and the highest version of each field among its siblings.
    async fn read(&self, number: usize, fields: &[Field; 2], ledger: &Ledger) -> Result<(Entry, [u64; 2])> {
        let entry = self.keys.get(key(number)).await?;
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
