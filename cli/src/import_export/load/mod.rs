//! Stores the records of one input, whatever its format.
//!
//! ```text
//!   reader thread ─▶ duplicates ─▶ bounded queue ─▶ batches, with one record of a key at a time ─▶ summary
//!                                                       ▲                                            │
//!                                                       └──────────────── seen keys ◀────────────────┘
//! ```
//!
//! An input that can be read twice is first only checked, so that a refusal comes before any write.
//! docs/decisions/scans.md#imports gives the reasons for this design.

mod duplicates;
mod sink;
mod summary;

pub(super) use sink::{Parsed, Place, Severity, Sink};

use super::{
    ImportArgs,
    jsonl::{Mode, Outcome, Record, Store, is_lattice},
};
use crate::{
    connect::writer,
    failure::{Exit, describe},
    input::{LINES_AHEAD, ReadAhead},
    output::Output,
};
use anyhow::Result;
use bytes::Bytes;
use duplicates::Duplicates;
use futures::{StreamExt as _, stream::FuturesUnordered};
use indicatif::ProgressBar;
use merganser_client::{Client, proto::KeyspaceSettings};
use sink::Note;
use std::collections::{HashMap, VecDeque, hash_map::Entry};
use summary::{Seen, Summary};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// The default number of records in flight.
const CONCURRENCY_DEFAULT: u16 = 2_000;
/// The number of batches among which those are divided. The nodes work on one while another waits for the disks.
const BATCHES_MAX: usize = 4;

/// Reads an input to its end on a thread of its own. An error means that the input is incomplete.
pub(super) type Reader = Box<dyn FnOnce(&mut Sink) -> Result<()> + Send>;

/// One import.
pub(super) struct Load {
    pub(super) store: Store,
    /// Whether to write the first record of each key without reading the key.
    is_blind: bool,
    concurrency: usize,
    /// After this many failures in a row, the rest of the input is not tried.
    pub(super) failures_in_row_max: u64,
    /// The names of the files that places refer to.
    pub(super) files: Vec<String>,
    /// The options by which records that share a key would get different keys.
    pub(super) key_remedies: Vec<String>,
    /// Whether records of one key may differ, because the last is to win or their states are merged.
    allows_duplicates: bool,
    accepts_warnings: bool,
}

/// A record that has been read, or the reason why it cannot be stored.
struct Item {
    place: Place,
    record: Result<Record>,
    memory: OwnedSemaphorePermit,
}

/// A record that is being stored, or waits for an earlier record of its key.
struct Pending {
    place: Place,
    record: Record,
    /// What became of the key's earlier records. It is known once it is this record's turn.
    earlier: Option<Seen>,
    _memory: OwnedSemaphorePermit,
}

/// What is known of an input at its end.
struct Reading {
    notes: Vec<Note>,
    /// The number of records that only repeat an earlier one.
    repeats: u64,
    /// An error if the input was not handled to its end.
    result: Result<()>,
}

impl Load {
    pub(super) fn new(args: &ImportArgs, client: &Client, settings: KeyspaceSettings) -> Load {
        // The session lets a later record of a key find the earlier one, whatever the quorums are.
        let keys = writer(client, &args.keyspace, &args.write).with_session();
        Load {
            is_blind: args.blind,
            allows_duplicates: args.last_wins || (is_lattice(&settings.policy) && !args.overwrite),
            store: Store {
                keys,
                settings,
                overwrite: args.overwrite,
                merges: true,
                is_preview: args.dry_run,
                sets_expiry: true,
            },
            concurrency: args.concurrency.unwrap_or(CONCURRENCY_DEFAULT).into(),
            failures_in_row_max: u64::MAX,
            files: Vec::new(),
            key_remedies: Vec::new(),
            accepts_warnings: args.accept_warnings,
        }
    }

    /// `again` reads the same input as `reader`, if that is possible.
    pub(super) async fn run(
        self,
        mut reader: Reader,
        again: Option<Reader>,
        bar: ProgressBar,
        output: Output,
    ) -> Result<Exit> {
        let mut summary = Summary::new(
            self.store.is_preview,
            self.accepts_warnings,
            self.files.clone(),
            bar.clone(),
            output,
        )?;
        let can_refuse = !self.accepts_warnings || !self.allows_duplicates;
        if let Some(again) = again.filter(|_| can_refuse && !self.store.is_preview) {
            bar.set_message("checking");
            let reading = self.check(reader, &mut summary).await?;
            if summary.has_failures() || summary.refuses(&reading.notes) {
                return summary.finish_refused(reading);
            }
            bar.reset();
            reader = again;
        }
        let (items, ended) = self.start(reader)?;
        let reading = match self.store_all(items, &mut summary).await {
            Ok(()) => ended.await?,
            // The reader may be waiting for standard input, so its end is not awaited.
            Err(error) => Reading { notes: Vec::new(), repeats: 0, result: Err(error) },
        };
        summary.finish(reading)
    }

    /// Reads the input without storing it, and reports its duplicates. Any other record that fails does so alone.
    async fn check(&self, reader: Reader, summary: &mut Summary) -> Result<Reading> {
        let (mut items, ended) = self.start(reader)?;
        while let Some(Item { place, record, .. }) = items.recv().await {
            if let Err(error) = record
                && describe(&error).code == duplicates::CODE
            {
                summary.fail(place, None, &error);
            }
        }
        Ok(ended.await?)
    }

    fn start(&self, reader: Reader) -> Result<(mpsc::Receiver<Item>, oneshot::Receiver<Reading>)> {
        let mut hint = "add --last-wins to keep only the last record of each key".to_owned();
        if !self.key_remedies.is_empty() {
            hint += &format!("; to keep all, {}", self.key_remedies.join(", or "));
        }
        let mut duplicates = Duplicates::new((!self.allows_duplicates).then_some(hint))?;
        let (sender, items) = mpsc::channel(LINES_AHEAD);
        let (end, ended) = oneshot::channel();
        let ahead = ReadAhead::new();
        std::thread::Builder::new().name("input".into()).spawn(move || {
            let mut deliver = |place, parsed: Result<Parsed>| {
                let admitted = match parsed {
                    Ok(parsed) => duplicates.admit(parsed)?,
                    Err(error) => Some(Err(error)),
                };
                let Some(record) = admitted else { return Ok(()) };
                let memory = ahead.reserve(record.as_ref().map_or(0, Record::size_bytes))?;
                sender
                    .blocking_send(Item { place, record, memory })
                    .map_err(|_| anyhow::anyhow!("the import has stopped"))
            };
            let mut sink = Sink::new(&mut deliver);
            let result = reader(&mut sink);
            let notes = sink.finish();
            let _ = end.send(Reading { notes, repeats: duplicates.repeats, result });
        })?;
        Ok((items, ended))
    }

    async fn store_all(&self, mut items: mpsc::Receiver<Item>, summary: &mut Summary) -> Result<()> {
        let batch_max = self.concurrency.div_ceil(BATCHES_MAX);
        let (mut running, mut turns) = (FuturesUnordered::new(), Turns::default());
        let (mut arrived, mut is_open) = (Vec::new(), true);
        loop {
            // A batch takes what has arrived and never waits for more, so an idle pipe delays nothing.
            while running.len() < BATCHES_MAX && !turns.ready.is_empty() {
                let mut batch = Vec::from_iter(turns.ready.drain(..turns.ready.len().min(batch_max)));
                for pending in &mut batch {
                    pending.earlier = summary.earlier(&pending.record.key)?;
                }
                running.push(self.store(batch));
            }
            let room = (self.concurrency - turns.records).min(batch_max);
            let wants_more = is_open && room > 0 && running.len() < BATCHES_MAX;
            tokio::select! {
                biased;
                Some((batch, outcomes)) = running.next() => {
                    for (pending, outcome) in std::iter::zip(batch, outcomes) {
                        let Pending { place, record, earlier, .. } = pending;
                        summary.count(place, &record, earlier, outcome)?;
                        turns.finish(&record.key);
                    }
                }
                count = items.recv_many(&mut arrived, room), if wants_more => is_open = count > 0,
                else => return Ok(()),
            }
            for Item { place, record, memory } in arrived.drain(..) {
                match record {
                    Ok(record) => turns.add(Pending { place, record, earlier: None, _memory: memory }),
                    Err(error) => summary.fail(place, None, &error),
                }
            }
            if summary.failures_in_row >= self.failures_in_row_max {
                anyhow::bail!("stopped, because {} records in a row failed", self.failures_in_row_max);
            }
        }
    }

    async fn store(&self, batch: Vec<Pending>) -> (Vec<Pending>, Vec<Result<Outcome>>) {
        let mut records = Vec::new();
        for Pending { record, earlier, .. } in &batch {
            let mode = match earlier {
                Some(Seen::Stored | Seen::Unchanged | Seen::Superseded) => Mode::OverEarlier,
                None if self.is_blind => Mode::Blind,
                _ => Mode::Checked,
            };
            records.push((record.clone(), mode));
        }
        let outcomes = self.store.store(records).await;
        (batch, outcomes)
    }
}

/// Lets the records of a key take their turns in the order of the input.
#[derive(Default)]
struct Turns {
    /// The records whose turn it is.
    ready: VecDeque<Pending>,
    /// Each key with a record that is ready or being stored, and the later records that wait for it.
    waiting: HashMap<Bytes, VecDeque<Pending>>,
    /// The number of records that are not finished.
    records: usize,
}

impl Turns {
    fn add(&mut self, pending: Pending) {
        self.records += 1;
        match self.waiting.entry(pending.record.key.clone()) {
            Entry::Occupied(mut queue) => queue.get_mut().push_back(pending),
            Entry::Vacant(queue) => {
                queue.insert(VecDeque::new());
                self.ready.push_back(pending);
            }
        }
    }

    fn finish(&mut self, key: &Bytes) {
        self.records -= 1;
        match self.waiting.get_mut(key).and_then(VecDeque::pop_front) {
            Some(next) => self.ready.push_back(next),
            None => _ = self.waiting.remove(key),
        }
    }
}
