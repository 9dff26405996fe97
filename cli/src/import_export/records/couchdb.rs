//! Finds the documents in the dumps of CouchDB, and among the revisions of each the one that CouchDB shows.
//!
//! A revision that is not deleted beats one that is. Otherwise the longer history wins, and then the greater hash.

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
const CONFLICT: &str = "a document has several revisions, and only the one that CouchDB shows is stored";

/// The number of a revision, and the 32 digits of its hash. The bytes of the winner are the greatest.
type Rank = [u8; RANK_BYTES];
const RANK_BYTES: usize = 8 + 32;
/// A rank, and the start of the hash of the key that the revision has.
const WINNER_BYTES: usize = RANK_BYTES + 8;

/// The winning revision so far, for each `_id`.
pub(super) struct Revisions(KeyTable<WINNER_BYTES>);

impl Revisions {
    pub(super) fn new() -> Result<Revisions> {
        KeyTable::new(IN_MEMORY_BYTES_MAX).map(Revisions)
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
            note(Info, DELETED);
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
    let earlier = revisions.0.get(id.as_bytes())?;
    let earlier = earlier.as_ref().map(|winner| winner.split_at(RANK_BYTES));
    if document.get("_deleted")? == Some("true") {
        match earlier {
            Some((earlier, _)) if may_descend_from(&document, earlier)? => {
                note(
                    Warning,
                    "a later revision may delete a document that the input holds, which is stored nevertheless",
                );
            }
            _ => note(Info, DELETED),
        }
        return Ok(None);
    }
    let rank = rank_of(&document)?;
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
    if document.get("_attachments")?.is_some_and(|attachments| attachments.contains(r#""stub":true"#)) {
        note(Warning, "the export lacks the content of attachments; add attachments=true to include it");
    }
    let record = mapping.parse(&document, &[], note)?;
    let Some(rank) = rank else { return Ok(Some(record.into())) };
    let mut winner = [0; WINNER_BYTES];
    winner[..RANK_BYTES].copy_from_slice(&rank);
    winner[RANK_BYTES..].copy_from_slice(&blake3::hash(&record.key).as_bytes()[..WINNER_BYTES - RANK_BYTES]);
    revisions.0.set(id.as_bytes(), winner)?;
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
    let revision = document.get("_rev")?.filter(|_| document.has("_id")).unwrap_or_default();
    let parts = revision.trim_matches('"').split_once('-');
    Ok(parts.and_then(|(number, hash)| Some(rank(number.parse().ok()?, hash))))
}

fn rank(number: u64, hash: &str) -> Rank {
    let mut rank = [0; RANK_BYTES];
    for (slot, byte) in rank.iter_mut().zip(number.to_be_bytes().into_iter().chain(hash.bytes())) {
        *slot = byte;
    }
    rank
}

/// Returns whether the history in `_revisions` has this revision. Without a history, any higher number may follow it.
fn may_descend_from(document: &Object, earlier: &[u8]) -> Result<bool> {
    if !document.has("_revisions") {
        return Ok(rank_of(document)?.is_none_or(|rank| rank[..8] > earlier[..8]));
    }
    let start = document.find("_revisions.start")?.and_then(|start| start.parse::<u64>().ok()).unwrap_or(0);
    let hashes = json::elements(document.find("_revisions.ids")?.unwrap_or("[]"))?;
    Ok((1..=start).rev().zip(hashes).any(|(number, hash)| rank(number, hash.trim_matches('"')) == earlier))
}
