//! Reads and changes a keyspace's conflict log, in the hidden keyspace in which core stores it.
//!
//! A page token is the id of the last entry seen. An entry whose parts are not all there is still being written or
//! is expiring, and is skipped. So is one that [has ended](LogEntry::is_served) with its inputs or its key,
//! whether or not `removal` has reached it.

use super::answers;
use super::keyspace::{Keyspace, in_background, unexpected};
use super::messages::{self, Writers};
use crate::services::kv::KvService;
use crate::services::messages::problem;
use bytes::Bytes;
use merganser_core::base::id::{Millis, RequestId};
use merganser_core::base::key::{self, SortRange};
use merganser_core::base::wire::Reader;
use merganser_core::cluster::conflict::{self, EntryId, LogEntry};
use merganser_core::model::catalog::{KeyspaceEntry, Policy};
use merganser_core::model::request::{
    Basis, Inspection, Level, MergeOptions, Operation, Outcome, Request, Scan, Sloppiness, Want,
};
use merganser_core::model::version::codec;
use merganser_proto::v1;
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Status};

const ENTRIES_DEFAULT: u32 = 20;
const ENTRIES_MAX: u32 = 100;
/// A page ends with the entry that takes it past this size or this time.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_TIME: Duration = Duration::from_secs(2);
/// The length to which a page truncates values.
const PREVIEW_BYTES: usize = 128;

/// The rows of one log, and on whose behalf they are used.
#[derive(Clone, Copy)]
pub(super) enum Rows<'a> {
    ForCall(&'a Keyspace<'a>),
    ForNode { kv: &'a KvService, keyspace: &'a str },
}

impl Rows<'_> {
    async fn perform(self, key: Bytes, operation: Operation) -> Result<Outcome, Status> {
        match self {
            Rows::ForCall(keyspace) => {
                if let Some(why) = why_none(&keyspace.entry) {
                    return Err(problem::invalid("keyspace", why));
                }
                let name = KeyspaceEntry::log_name(&keyspace.entry.name);
                keyspace.request(&name, key, None, operation).await
            }
            Rows::ForNode { kv, keyspace } => {
                for_node(kv, KeyspaceEntry::log_name(keyspace), key, operation).await
            }
        }
    }

    fn new_request_id(self) -> RequestId {
        let kv = match self {
            Rows::ForCall(keyspace) => keyspace.kv,
            Rows::ForNode { kv, .. } => kv,
        };
        kv.ids.of_user(None).of(&Bytes::new()).expect("an empty id is replaced by a new one")
    }
}

/// Performs an operation on the node's own behalf.
pub(super) async fn for_node(
    kv: &KvService,
    keyspace: String,
    key: Bytes,
    operation: Operation,
) -> Result<Outcome, Status> {
    let request = Request {
        sloppiness: Sloppiness::Keyspace,
        ..Request::strict(keyspace, key, Level::Keyspace, operation)
    };
    let asked = kv.shared.driver.request(request, std::time::Instant::now(), None, false);
    match asked.await.ok_or_else(problem::node_stopping)? {
        Outcome::Failed(why) => Err(problem::status(problem::of(&why, &kv.shared.directory))),
        outcome => Ok(outcome),
    }
}

/// How the entries of deleted and expired keys are recognized.
#[derive(Clone, Copy)]
pub(super) enum KeyCheck<'a> {
    /// Each entry's key is read, which also repairs it.
    Read,
    /// All entries are of this key.
    Known(&'a Inspection),
}

pub(super) fn id_text(id: EntryId) -> String {
    hex::encode(id.0)
}

pub(super) fn parse_id(text: &str) -> Result<EntryId, Status> {
    let id = hex::FromHex::from_hex(text.trim()).map(EntryId);
    id.map_err(|_| {
        problem::invalid("id", "must be the 32 hexadecimal digits of an entry of the conflict log")
    })
}

/// Says why a keyspace has no log, if it has none.
pub(super) fn why_none(entry: &KeyspaceEntry) -> Option<&'static str> {
    match entry.settings.policy {
        _ if entry.settings.conflict_log_ms.is_some() => None,
        Policy::Lww => Some(
            "the lww policy has no conflict log, because it does not detect concurrent writes; resolver:lww does",
        ),
        Policy::Atomic => Some("an atomic keyspace has no conflict log, because it has no conflicts"),
        Policy::Lattice(_) => Some("a lattice has no conflict log, because it merges every write"),
        _ => Some(
            "the conflict log is off; turn it on with `merganser keyspace set KEYSPACE --conflict-log 7d`",
        ),
    }
}

pub(super) async fn page(
    keyspace: &Keyspace<'_>,
    request: v1::ConflictLogRequest,
    check: KeyCheck<'_>,
) -> Result<v1::ConflictLogReply, Status> {
    let limit = match request.limit {
        0 => ENTRIES_DEFAULT,
        limit @ ..=ENTRIES_MAX => limit,
        limit => return Err(problem::invalid("limit", format!("must be at most {ENTRIES_MAX}, is {limit}"))),
    };
    let key = Some(keyspace.key(request.key, &request.sort_key)?).filter(|key| !key.is_empty());
    let until = Instant::now() + PAGE_TIME;
    let (ids, next) = ids(Rows::ForCall(keyspace), key.as_ref(), request.page, limit).await?;
    let mut reply = v1::ConflictLogReply { entries: Vec::new(), next };
    for id in ids {
        if let Some(entry) = read(keyspace, id, key.clone(), check).await? {
            let mut entry = message(id, &entry, &Writers::default());
            let inputs = entry.inputs.iter_mut().flat_map(|input| &mut input.content);
            let answer = entry.answer.iter_mut().flat_map(|answer| &mut answer.content);
            inputs.chain(answer).for_each(|content| messages::truncate(content, PREVIEW_BYTES));
            reply.entries.push(entry);
        }
        if reply.encoded_len() > PAGE_BYTES || Instant::now() > until {
            reply.next = Bytes::copy_from_slice(&id.0);
            break;
        }
    }
    Ok(reply)
}

pub(super) async fn whole_entry(
    keyspace: &Keyspace<'_>,
    request: v1::GetConflictEntryRequest,
) -> Result<v1::ConflictEntry, Status> {
    let id = parse_id(&request.id)?;
    let entry = require(keyspace, id).await?;
    // The entry is useful without names too.
    let found = keyspace.inspect(entry.conflict.key.clone()).await;
    let writers = found.map(|found| Writers::of(&found, &keyspace.shared().directory)).unwrap_or_default();
    let mut reply = v1::ConflictEntry {
        ancestors: messages::ancestors(&entry.conflict.bases),
        ..message(id, &entry, &writers)
    };
    let whole = request.whole.and_then(|dot| messages::position(&entry.conflict.inputs, dot));
    messages::fit(reply.encoded_len(), &mut reply.inputs, &mut reply.ancestors, &mut reply.answer, whole);
    Ok(reply)
}

fn message(id: EntryId, entry: &LogEntry, writers: &Writers) -> v1::ConflictEntry {
    let (key, sort_key) = messages::key_parts(&entry.conflict.key);
    v1::ConflictEntry {
        id: id_text(id),
        key,
        sort_key,
        at_ms: id.millis(),
        inputs: messages::versions(&entry.conflict.inputs, writers),
        ancestors: Vec::new(),
        answer: Some(answers::of_entry(entry)),
        policy_epoch: entry.epoch,
    }
}

/// Returns ids below `before`, newest first, and the `before` of the next page, which is empty at the end.
pub(super) async fn ids(
    log: Rows<'_>,
    key: Option<&Bytes>,
    before: Bytes,
    limit: u32,
) -> Result<(Vec<EntryId>, Bytes), Status> {
    if !before.is_empty() && before.len() < size_of::<EntryId>() {
        return Err(problem::invalid("page", "is not the `next` of an earlier reply"));
    }
    let partition = key.map_or(Bytes::from_static(conflict::INDEX), |key| conflict::partition(key));
    let scan = Scan {
        sort: SortRange { from: Bytes::new(), to: before },
        backwards: true,
        limit,
        ..Scan::default()
    };
    let Outcome::Scanned(page) = log.perform(partition, Operation::Scan(scan)).await? else {
        return Err(unexpected());
    };
    let mut ids: Vec<_> =
        page.items().iter().filter_map(|item| EntryId::of_sort_key(key::parts(&item.key).1)).collect();
    ids.dedup();
    // A page of expired rows is empty, but has made progress.
    let reached = ids.last().map_or(page.sort.from, |last| Bytes::copy_from_slice(&last.0));
    Ok((ids, if page.next.is_some() { reached } else { Bytes::new() }))
}

/// Like [`read`], but a missing entry is an error.
pub(super) async fn require(keyspace: &Keyspace<'_>, id: EntryId) -> Result<LogEntry, Status> {
    read(keyspace, id, None, KeyCheck::Read).await?.ok_or_else(|| {
        let message = format!(
            "the conflict log of {} has no entry {}; it may have expired, or its key may have been deleted",
            keyspace.entry.name,
            id_text(id)
        );
        problem::status(problem::new(Code::NotFound, message, None))
    })
}

/// Reads an entry that clients may see. Without `key`, looks it up in the index.
pub(super) async fn read(
    keyspace: &Keyspace<'_>,
    id: EntryId,
    key: Option<Bytes>,
    check: KeyCheck<'_>,
) -> Result<Option<LogEntry>, Status> {
    let Some(entry) = stored(Rows::ForCall(keyspace), id, key).await? else { return Ok(None) };
    let created = match check {
        KeyCheck::Known(found) => {
            found.joined.is_live(found.viewed_at).then(|| found.joined.created(found.viewed_at))
        }
        KeyCheck::Read => created(keyspace, entry.conflict.key.clone()).await?,
    };
    Ok(entry.is_served(created, keyspace.shared().wall_clock.wall()).then_some(entry))
}

/// Returns when a key was created, or `None` if it has no value. This calls no plugin, and so logs nothing.
async fn created(keyspace: &Keyspace<'_>, key: Bytes) -> Result<Option<Millis>, Status> {
    let get = Operation::Get { want: Want::State, at_least: Vec::new() };
    let Outcome::Got(mut reply) = keyspace.request(&keyspace.entry.name, key, None, get).await? else {
        return Err(unexpected());
    };
    let Some(encoded) = reply.siblings.pop().and_then(|state| state.content) else { return Ok(None) };
    let state = codec::read_record(&mut Reader::new(encoded)).and_then(|record| codec::outline(&record.head));
    Ok(Some(state.map_err(|_| unexpected())?.created(keyspace.shared().wall_clock.wall())))
}

/// Reads an entry, whatever has become of its key. Without `key`, looks it up in the index.
pub(super) async fn stored(
    log: Rows<'_>,
    id: EntryId,
    mut key: Option<Bytes>,
) -> Result<Option<LogEntry>, Status> {
    if key.is_none() {
        key = key_of(log, id).await?;
    }
    let Some(key) = key else { return Ok(None) };
    let malformed = |error| Status::data_loss(format!("entry {} of the conflict log: {error}", id_text(id)));
    let Some(first) = row(log, id.part_key(&key, 0)).await? else { return Ok(None) };
    let count = LogEntry::part_count(&first).map_err(malformed)?;
    let mut parts = vec![first];
    for number in 1..count {
        let Some(part) = row(log, id.part_key(&key, number)).await? else { return Ok(None) };
        parts.push(part);
    }
    let decode = move || LogEntry::decode(id, &parts);
    let decoded = if count > 1 { in_background(decode).await? } else { decode() };
    decoded.map(Some).map_err(malformed)
}

/// Looks up an entry's key in the index.
pub(super) async fn key_of(log: Rows<'_>, id: EntryId) -> Result<Option<Bytes>, Status> {
    row(log, id.index_key()).await
}

async fn row(log: Rows<'_>, key: Bytes) -> Result<Option<Bytes>, Status> {
    match log.perform(key, Operation::Get { want: Want::Resolved, at_least: Vec::new() }).await? {
        Outcome::Got(mut reply) => Ok(reply.siblings.pop().and_then(|row| row.content)),
        _ => Err(unexpected()),
    }
}

/// Writes an entry at this quorum, if the keyspace has a log.
pub(super) async fn write(
    keyspace: &Keyspace<'_>,
    entry: &LogEntry,
    quorum: Option<v1::Quorum>,
    now: Millis,
) -> Result<(), Status> {
    let Some(retention_ms) = keyspace.entry.settings.conflict_log_ms else { return Ok(()) };
    let (name, ttl_ms) = (KeyspaceEntry::log_name(&keyspace.entry.name), entry.ttl_ms(retention_ms, now));
    for (key, value) in entry.rows().into_iter().rev() {
        let put = Operation::Put {
            value,
            content_type: None,
            basis: Basis::Blind,
            request_id: Rows::ForCall(keyspace).new_request_id(),
            ttl_ms: Some(ttl_ms),
            base: None,
            merge: MergeOptions::default(),
        };
        keyspace.request(&name, key, quorum, put).await?;
    }
    Ok(())
}

/// Deletes the parts of an entry. Its index row holds no value, and stays until it expires.
pub(super) async fn remove(log: Rows<'_>, entry: &LogEntry) -> Result<(), Status> {
    let mut parts = entry.rows();
    parts.pop();
    for (key, _) in parts {
        log.perform(key, Operation::Delete { basis: Basis::Blind, request_id: log.new_request_id() }).await?;
    }
    Ok(())
}
