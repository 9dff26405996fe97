//! Finds the documents in the dumps of CouchDB, and among the revisions of each the one that CouchDB shows.
//!
//! A revision that is not deleted beats one that is. Otherwise the longer history wins, and then the greater hash.
//! A deleted revision, a tombstone, also hides its ancestors, wherever they are in the input.

use super::{
    bad_record,
    json::{self, Object},
    mapping::{Mapping, Note},
};
use crate::import_export::{
    key_table::{IN_MEMORY_BYTES_MAX, KeyTable},
    load::{
        Parsed,
        Severity::{Info, Warning},
    },
};
use anyhow::Result;

const DELETED: &str = "a deleted document or revision is skipped";
const MAYBE_DELETED: &str =
    "a later revision may delete a document that the input holds, which is stored nevertheless";
const CONFLICT: &str = "a document has several revisions, and only the one that CouchDB shows is stored";

/// The number of a revision, and the 32 digits of its hash. The bytes of the winner are the greatest.
type Rank = [u8; RANK_BYTES];
const RANK_BYTES: usize = 8 + 32;
/// The rank of a document without a revision, which any tombstone may follow.
const NO_RANK: Rank = [0; RANK_BYTES];
/// A rank, and the start of the hash of the key that the revision has.
const WINNER_BYTES: usize = RANK_BYTES + 8;

/// What the input has said so far about each `_id`.
pub(super) struct Revisions {
    /// The winning revision.
    winners: KeyTable<WINNER_BYTES>,
    /// The greatest [`History::first`] of its tombstones.
    tombstones: KeyTable<8>,
    /// The revisions in the histories of its tombstones, each as a rank followed by the `_id`.
    deleted: KeyTable<0>,
}

impl Revisions {
    pub(super) fn new() -> Result<Revisions> {
        Ok(Revisions {
            winners: KeyTable::new(IN_MEMORY_BYTES_MAX)?,
            tombstones: KeyTable::new(IN_MEMORY_BYTES_MAX)?,
            deleted: KeyTable::new(IN_MEMORY_BYTES_MAX)?,
        })
    }

    /// Remembers a tombstone. It is too late to leave out an ancestor that came before it, so that is a warning.
    fn delete(&mut self, id: &[u8], history: &History, note: Note) -> Result<()> {
        for rank in &history.ranks {
            self.deleted.set(&[rank, id].concat(), [])?;
        }
        let first = self.tombstones.get(id)?.map_or(0, u64::from_be_bytes).max(history.first());
        self.tombstones.set(id, first.to_be_bytes())?;
        let fate = match self.winners.get(id)? {
            Some(winner) => self.fate(id, &winner[..RANK_BYTES])?,
            None => Fate::Live,
        };
        match fate {
            Fate::Live => note(Info, DELETED),
            Fate::Deleted | Fate::Unknown => note(Warning, MAYBE_DELETED),
        }
        Ok(())
    }

    fn fate(&mut self, id: &[u8], rank: &[u8]) -> Result<Fate> {
        Ok(match self.tombstones.get(id)? {
            Some(_) if self.deleted.get(&[rank, id].concat())?.is_some() => Fate::Deleted,
            Some(first) if rank[..first.len()] < first[..] => Fate::Unknown,
            _ => Fate::Live,
        })
    }
}

/// What the tombstones so far mean for a revision that is not one.
#[derive(PartialEq)]
enum Fate {
    Live,
    Deleted,
    /// A tombstone's history does not go back to its number.
    Unknown,
}

/// A tombstone and the ancestors that it names, the newest first.
struct History {
    ranks: Vec<Rank>,
}

impl History {
    fn of(document: &Object) -> Result<History> {
        let start = document.find("_revisions.start")?.and_then(|start| start.parse::<u64>().ok());
        let Some(start) = start else { return Ok(History { ranks: Vec::from_iter(rank_of(document)?) }) };
        let hashes = json::elements(document.find("_revisions.ids")?.unwrap_or("[]"))?;
        let ranks = (1..=start).rev().zip(hashes).map(|(number, hash)| rank(number, hash.trim_matches('"')));
        Ok(History { ranks: ranks.collect() })
    }

    /// Returns the lowest number in the history. Any revision with a lower one may be an ancestor.
    fn first(&self) -> u64 {
        self.ranks
            .last()
            .and_then(|rank| rank.first_chunk())
            .map_or(u64::MAX, |number| u64::from_be_bytes(*number))
    }
}

/// Converts a row or a document. Returns `None` for one that a read of the database would not show.
pub(super) fn record(
    object: Object,
    mapping: &Mapping,
    revisions: &mut Revisions,
    note: Note,
) -> Result<Option<Parsed>> {
    let document = match object.get("doc")? {
        _ if object.has("_id") => object,
        Some("null") => {
            let id = object.get("id")?.map(json::string).transpose()?.unwrap_or_default();
            let ranks = Vec::from_iter(object.find("value.rev")?.and_then(parse_rank));
            revisions.delete(id.as_bytes(), &History { ranks }, note)?;
            return Ok(None);
        }
        Some(document) => Object::parse(document)?,
        None if is_about_the_dump(&object)? => return Ok(None),
        None => {
            let what = format!("the record has neither `doc` nor `_id`, only {}", object.names());
            return Err(bad_record(what, "export with _all_docs?include_docs=true"));
        }
    };
    let id = document.get("_id")?.map(json::string).transpose()?.unwrap_or_default();
    if id.starts_with("_design/") {
        note(Info, "a design document is skipped, because views are not carried");
        return Ok(None);
    }
    let id = id.as_bytes();
    if document.get("_deleted")? == Some("true") {
        revisions.delete(id, &History::of(&document)?, note)?;
        return Ok(None);
    }
    let rank = rank_of(&document)?;
    let fate = revisions.fate(id, &rank.unwrap_or(NO_RANK))?;
    if fate == Fate::Deleted {
        note(Info, DELETED);
        return Ok(None);
    }
    let earlier = revisions.winners.get(id)?;
    let earlier =
        earlier.as_ref().map(|winner| winner.split_at(RANK_BYTES)).filter(|(rank, _)| *rank != NO_RANK);
    let order = rank.zip(earlier).map(|(rank, (earlier, _))| rank[..].cmp(earlier));
    if document.get("_conflicts")?.is_some_and(|conflicts| conflicts != "[]") {
        note(Warning, "a document has conflicting revisions in `_conflicts`, whose edits are not stored");
    }
    if order.is_some_and(|order| order.is_ne()) {
        note(Info, CONFLICT);
    }
    if order.is_some_and(|order| order.is_lt()) {
        return Ok(None);
    }
    if fate == Fate::Unknown {
        note(Warning, MAYBE_DELETED);
    }
    if document.get("_attachments")?.is_some_and(|attachments| attachments.contains(r#""stub":true"#)) {
        note(Warning, "the export lacks the content of attachments; add attachments=true to include it");
    }
    let record = mapping.parse(&document, &[], note)?;
    if rank.is_none() && earlier.is_some() {
        return Ok(Some(record.into()));
    }
    let mut winner = [0; WINNER_BYTES];
    winner[..RANK_BYTES].copy_from_slice(&rank.unwrap_or(NO_RANK));
    winner[RANK_BYTES..].copy_from_slice(&blake3::hash(&record.key).as_bytes()[..WINNER_BYTES - RANK_BYTES]);
    revisions.winners.set(id, winner)?;
    let has_moved = earlier.is_some_and(|(_, key)| *key != winner[RANK_BYTES..]);
    if has_moved {
        note(Warning, "two revisions of a document have different keys, so both are stored");
    }
    Ok(Some(Parsed { record, supersedes: !has_moved && order.is_some_and(|order| order.is_gt()) }))
}

/// Recognizes the first line of `couchbackup`, and the first line and the checkpoints of `pouchdb-dump`.
fn is_about_the_dump(object: &Object) -> Result<bool> {
    Ok(object.get("name")? == Some(r#""@cloudant/couchbackup""#)
        || object.has("db_info")
        || (object.has("seq") && object.fields.len() == 1))
}

/// Returns `None` unless the document has an `_id`, and a `_rev` such as `3-bb`.
fn rank_of(document: &Object) -> Result<Option<Rank>> {
    Ok(document.get("_rev")?.filter(|_| document.has("_id")).and_then(parse_rank))
}

fn parse_rank(revision: &str) -> Option<Rank> {
    let (number, hash) = revision.trim_matches('"').split_once('-')?;
    Some(rank(number.parse().ok()?, hash))
}

fn rank(number: u64, hash: &str) -> Rank {
    let mut rank = [0; RANK_BYTES];
    for (slot, byte) in rank.iter_mut().zip(number.to_be_bytes().into_iter().chain(hash.bytes())) {
        *slot = byte;
    }
    rank
}
