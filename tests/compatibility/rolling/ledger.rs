//! Writers for every built-in policy, and the check of what they leave.
//!
//! Each step of a writer adds a new token, and removes the one that it added `KEPT` steps earlier. Every step must be
//! acknowledged, so the numbers of steps say exactly what a keyspace must hold.

use anyhow::{Result, ensure};
use automerge::{AutoCommit, ROOT, transaction::Transactable as _};
use merganser_client::{Client, Error, Keyspace, Quorum, Written};
use prost::encoding::encode_varint;
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{task::JoinHandle, time::sleep};

/// How a policy's tokens are stored.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    /// Each token is a key and its value.
    Keys,
    /// All writers edit the fields of one JSON document.
    Document,
    /// All writers edit one text, in which each has a line.
    Text,
    /// All writers add and remove members of one set.
    Set,
    /// All writers set and remove fields of one map.
    Map,
    /// All writers edit the fields of one Automerge document.
    Automerge,
    /// All writers insert into one Yjs text, and remove nothing.
    Yjs,
    /// All writers increment one counter.
    Counter,
}

pub(super) const POLICIES: [(&str, Shape); 15] = [
    ("siblings", Shape::Keys),
    ("lww", Shape::Keys),
    ("resolver:lww", Shape::Keys),
    ("resolver:mv-register", Shape::Keys),
    ("atomic", Shape::Text),
    ("json-merge", Shape::Document),
    ("text-merge", Shape::Text),
    ("or-set", Shape::Set),
    ("lww-map", Shape::Map),
    ("automerge", Shape::Automerge),
    ("yjs", Shape::Yjs),
    ("pn-counter", Shape::Counter),
    // The first upgraded node exchanges these modules for newer ones.
    ("json-merge-0.1.3", Shape::Document),
    ("or-set-0.1.3", Shape::Set),
    ("pn-counter-0.1.3", Shape::Counter),
];
const WRITERS: usize = 3;
const KEPT: usize = 5;
/// How many steps each writer makes in each phase of the upgrade, at least.
const STEPS_PER_PHASE: usize = 2 * KEPT;
const PAUSE: Duration = Duration::from_millis(100);
const KEY: &str = "shared";

pub(super) fn keyspace(policy: &str) -> String {
    policy.replace(':', "-")
}

fn token(writer: usize, step: usize) -> String {
    format!("<{writer}-{step:06}>")
}

/// Returns the tokens in a value, sorted.
fn tokens_in(value: &[u8]) -> Vec<String> {
    let is_token = |bytes: &&[u8]| matches!(bytes, [b'<', _, b'-', digits @ .., b'>'] if digits.iter().all(u8::is_ascii_digit));
    let found = value.windows(token(0, 0).len()).filter(is_token);
    let mut tokens: Vec<String> = found.map(|bytes| String::from_utf8_lossy(bytes).into()).collect();
    tokens.sort();
    tokens
}

/// Retries an uncertain write, as the manual tells applications to.
async fn confirm(result: Result<Written, Error>) -> Result<Written, Error> {
    match result {
        Err(Error::Uncertain(write)) => write.retry().await,
        known => known,
    }
}

/// Returns an update in which a Yjs client inserts `text` into the text "t", after `clock` characters of its own.
fn yjs_insertion(client: usize, clock: usize, text: &str) -> Vec<u8> {
    const ONE_CLIENT_WITH_ONE_ITEM: [u8; 2] = [1, 1];
    const STRING_IN_TEXT_T: [u8; 4] = [4, 1, 1, b't'];
    const NO_DELETIONS: u8 = 0;
    let mut update = ONE_CLIENT_WITH_ONE_ITEM.to_vec();
    encode_varint(client as u64, &mut update);
    encode_varint(clock as u64, &mut update);
    update.extend(STRING_IN_TEXT_T);
    encode_varint(text.len() as u64, &mut update);
    update.extend(text.as_bytes());
    update.push(NO_DELETIONS);
    update
}

struct Writer {
    keyspace: Keyspace,
    shape: Shape,
    number: usize,
    automerge: AutoCommit,
}

impl Writer {
    async fn run(mut self, steps: Arc<AtomicUsize>, is_over: Arc<AtomicBool>) -> Result<()> {
        while !is_over.load(Relaxed) {
            self.step(steps.load(Relaxed)).await?;
            steps.fetch_add(1, Relaxed);
            sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn step(&mut self, step: usize) -> Result<()> {
        let (keyspace, added) = (&self.keyspace, token(self.number, step));
        let removed = step.checked_sub(KEPT).map(|step| token(self.number, step));
        let apply = async |operation: Vec<u8>| confirm(keyspace.apply(KEY, operation).await).await;
        match self.shape {
            Shape::Keys => {
                confirm(keyspace.put_blind(&added, added.clone()).await).await?;
                if let Some(removed) = removed {
                    let entry = keyspace.get(&removed).await?;
                    ensure!(entry.value()?.is_some_and(|value| *value == removed), "{removed} is {entry:?}");
                    confirm(keyspace.delete(&removed, entry.context()).await).await?;
                }
            }
            Shape::Document => {
                let edit = |document: &mut Value| {
                    let fields = document.as_object_mut().expect("the document is an object");
                    fields.retain(|name, _| Some(name) != removed.as_ref());
                    fields.insert(added.clone(), true.into());
                    Ok(())
                };
                confirm(keyspace.document(KEY).update(edit).await).await?;
            }
            Shape::Text => {
                let edit = |values: Vec<bytes::Bytes>| {
                    assert_eq!(values.len(), 1, "{} has siblings: {values:?}", keyspace.name());
                    let text =
                        String::from_utf8_lossy(&values[0]).replace(removed.as_deref().unwrap_or(""), "");
                    let start = format!("{}:", self.number);
                    Ok(text.replace(&start, &format!("{start}{added}")))
                };
                confirm(keyspace.update(KEY, edit).await).await?;
            }
            Shape::Set | Shape::Map => {
                let addition = if self.shape == Shape::Set {
                    json!({ "add": added })
                } else {
                    json!({ "set": { added: 1 } })
                };
                apply(addition.to_string().into()).await?;
                if let Some(removed) = removed {
                    apply(json!({ "remove": removed }).to_string().into()).await?;
                }
            }
            Shape::Automerge => {
                self.automerge.put(ROOT, added, true)?;
                if let Some(removed) = removed {
                    self.automerge.delete(ROOT, removed)?;
                }
                apply(self.automerge.save_incremental()).await?;
            }
            Shape::Yjs => drop(apply(yjs_insertion(self.number + 1, step * added.len(), &added)).await?),
            Shape::Counter => drop(apply("+1".into()).await?),
        }
        Ok(())
    }
}

/// The writers of one keyspace.
struct Account {
    keyspace: Keyspace,
    shape: Shape,
    steps: [Arc<AtomicUsize>; WRITERS],
    writers: Vec<JoinHandle<Result<()>>>,
}

impl Account {
    fn steps(&self) -> [usize; WRITERS] {
        self.steps.each_ref().map(|steps| steps.load(Relaxed))
    }

    /// Waits for the writers that have ended, or for all, and fails if one has failed.
    async fn join(&mut self, waits_for_all: bool) {
        for writer in self.writers.extract_if(.., |writer| waits_for_all || writer.is_finished()) {
            if let Err(error) = writer.await.unwrap() {
                panic!("a writer of {} has failed: {error:#}", self.keyspace.name());
            }
        }
    }

    async fn stored(&self) -> Result<Vec<u8>> {
        let keyspace = self.keyspace.with_read(Quorum::All);
        let mut keys = vec![KEY.to_owned()];
        match self.shape {
            Shape::Keys => {
                let steps = self.steps().into_iter().enumerate();
                keys = steps
                    .flat_map(|(writer, steps)| (0..steps).map(move |step| token(writer, step)))
                    .collect();
            }
            Shape::Document | Shape::Text => {}
            _ => return Ok(keyspace.query(KEY, "").await?.result.into()),
        }
        let mut values = Vec::new();
        for key in keys {
            values.extend(keyspace.get(key).await?.value()?.into_iter().flatten());
        }
        Ok(values)
    }

    async fn check(&self) {
        let (name, stored) = (self.keyspace.name(), self.stored().await.unwrap());
        let total: usize = self.steps().iter().sum();
        println!("{name}: {total} steps");
        if self.shape == Shape::Counter {
            assert_eq!(String::from_utf8_lossy(&stored), total.to_string(), "{name}");
            return;
        }
        let mut expected = Vec::new();
        for (writer, steps) in self.steps().into_iter().enumerate() {
            let first = if self.shape == Shape::Yjs { 0 } else { steps - KEPT };
            expected.extend((first..steps).map(|step| token(writer, step)));
        }
        assert_eq!(tokens_in(&stored), expected, "{name}");
    }
}

/// The writers of all keyspaces.
pub(super) struct Ledger {
    accounts: Vec<Account>,
    is_over: Arc<AtomicBool>,
}

impl Ledger {
    pub(super) async fn start(client: &Client) -> Ledger {
        let (mut accounts, is_over) = (Vec::new(), Arc::new(AtomicBool::new(false)));
        for (policy, shape) in POLICIES {
            let keyspace = client.keyspace(keyspace(policy));
            if shape == Shape::Text {
                let lines = String::from_iter((0..WRITERS).map(|writer| format!("{writer}:\n")));
                keyspace.put_if_absent(KEY, lines).await.unwrap();
            }
            let mut account = Account { keyspace, shape, steps: Default::default(), writers: Vec::new() };
            for (number, steps) in account.steps.iter().enumerate() {
                let writer = Writer {
                    keyspace: account.keyspace.clone(),
                    shape,
                    number,
                    automerge: AutoCommit::new(),
                };
                account.writers.push(tokio::spawn(writer.run(Arc::clone(steps), Arc::clone(&is_over))));
            }
            accounts.push(account);
        }
        Ledger { accounts, is_over }
    }

    /// Waits until every writer has made some steps in this phase of the upgrade.
    pub(super) async fn await_progress(&mut self, phase: &str) {
        println!("{phase}");
        let before = Vec::from_iter(self.accounts.iter().map(Account::steps));
        for (account, before) in self.accounts.iter_mut().zip(before) {
            while account.steps().iter().zip(before).any(|(now, before)| *now < before + STEPS_PER_PHASE) {
                account.join(false).await;
                sleep(PAUSE).await;
            }
        }
    }

    /// Stops the writers, and compares each keyspace with what they have written.
    pub(super) async fn finish(mut self) {
        self.is_over.store(true, Relaxed);
        for account in &mut self.accounts {
            account.join(true).await;
            account.check().await;
        }
    }
}
