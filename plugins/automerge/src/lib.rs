//! Automerge documents as a lattice: concurrent edits of text, lists and maps are merged.
//!
//! *State*: a set of Automerge chunks ([`chunks`]), which `Automerge::load` accepts as it is. A put is a join, so a client puts
//! a whole document once, and then just the changes it made (`save_after`, `get_last_local_change`).
//!
//! *Merge* is set union and loads no history. Loose changes take about ten times as much space as in a
//! document, so once they outgrow it, an operation loads everything and *folds* it into one document ([`fold`]); a
//! merge folds only near the size limits. Folding changes the bytes but not the meaning; equivalent states have
//! equal *fingerprints* (heads, and unapplied changes). See `docs/decisions/lattices.md`.
//!
//! *Limits*: a few hundred bytes can unpack to a book. A set's unpacked size is measured first ([`weight`]),
//! and a set that could not be loaded within the budget is neither loaded nor accepted ([`limits`]).
//!
//! *Operations*: chunks of changes, joined like a put; or the word `fold`, which folds the state if that is due.
//! *Queries*: the empty path returns the document as JSON; `notes/0/title` an inner value, with text as plain
//! text; `?heads` the heads; `?since=HASH,HASH` what a client with those heads lacks ([`sync`]); `?status` the
//! heads, the cost, and whether a fold is due; `?problems` the changes that are not in the document:
//! quarantined ones (`aside`), each with its reason, and those that wait for dependencies. `?fits` is the size check,
//! which rejects the result of a put if it could no longer be edited.
//!
//! *Invalid changes* ([`rules`]) would make Automerge panic. An operation that contains one is rejected if
//! its dependencies can be found without loading ([`glance`]). Otherwise the change is quarantined when the state
//! is read ([`judge`]), as is one of two changes with the same actor and sequence number ([`verdicts`]).

mod chunks;
mod columns;
mod contents;
mod document;
mod fold;
mod glance;
mod history;
mod index;
mod json;
mod judge;
mod limits;
mod operations;
mod order;
mod query;
mod rules;
mod samples;
mod sync;
mod verdicts;
mod weight;

use std::collections::BTreeSet;

use automerge::{ActorId, Automerge};
use merganser_lattice::{SizeCheck, export_size_check};
use merganser_plugin_sdk::{KeyInfo, Operation, Rejection, ReplicatedType, export_replicated_type};

use chunks::{Chunks, Loose};
use contents::{Change, Document};
use document::{Loaded, load};
use index::Index;
use limits::Size;
use rules::{DOUBLE, Reason};

/// The operation that asks for a fold. Its sender chooses a timeout that is long enough.
const FOLD: &[u8] = b"fold";

/// The plugin.
pub struct AutomergePlugin;

fn unloadable(error: impl std::fmt::Display) -> Rejection {
    Rejection::malformed(format!("Automerge: {error}"))
}

/// Validates, loads and reads a client's input, to reject what is unreadable or would make Automerge panic. A
/// change that is invalid only in view of its dependencies is allowed, because joins produce such states.
fn check(chunks: &Chunks<'_>) -> Result<Loaded, Rejection> {
    Size::of(chunks)?;
    let not_written =
        |reason| Rejection::malformed(format!("nobody's Automerge wrote this document: {reason}"));
    let mut heads = Vec::new();
    for (_, contents) in chunks.documents() {
        let document = Document::read(contents)?;
        order::check(&document).map_err(not_written)?;
        heads.extend(index::head_numbers(&document));
    }
    for change in chunks.changes() {
        let refused = |reason| refused(change.head.actor, change.head.sequence, reason);
        rules::check_alone(&Change::read(change.contents)?).map_err(refused)?;
        // Folding re-encodes a change, so a non-canonical encoding would change its hash.
        let loaded = automerge::Change::try_from(change.chunk).map_err(unloadable)?;
        if automerge::Change::from(loaded.decode()).hash() != loaded.hash() {
            return Err(refused("its bytes are not those that Automerge writes"));
        }
    }
    let loaded = load(chunks)?;
    // Loading verifies the hashes of the heads, but not their places, on which the index relies.
    for (hash, number) in heads {
        let head = loaded.document.get_change_meta_by_hash(&hash);
        if head.is_some_and(|head| (head.actor.to_bytes(), head.seq) != number) {
            return Err(not_written("a head is not where it is said to be"));
        }
    }
    json::check(&loaded.document)?;
    Ok(loaded)
}

fn refused(actor: &[u8], sequence: u64, reason: Reason) -> Rejection {
    let actor = ActorId::from(actor);
    match reason {
        DOUBLE => Rejection::forbidden(format!(
            "another change has the number {sequence} of actor {actor}: make this one anew under an actor of its own"
        )),
        _ => {
            Rejection::malformed(format!("nobody can have made change {sequence} of actor {actor}: {reason}"))
        }
    }
}

/// Returns the changes in `new` that were sent again after the base had absorbed them. Rejects one that only
/// shares its actor and sequence number with a change of the base. Telling the two apart takes a load.
fn resent<'n>(base: &[u8], index: &Index<'_>, new: &'n Chunks<'_>) -> Result<BTreeSet<&'n [u8]>, Rejection> {
    let is_undecided =
        |change: &Loose<'_>| index.is_number_taken(change) && index.find(&index::hash(change)).is_none();
    let undecided: Vec<Loose<'_>> = new.changes().filter(is_undecided).collect();
    if !undecided.is_empty() {
        let base = Automerge::load(base).map_err(unloadable)?;
        for change in &undecided {
            if base.get_change_meta_by_hash(&index::hash(change)).is_none() {
                return Err(refused(change.head.actor, change.head.sequence, DOUBLE));
            }
        }
    }
    Ok(undecided.into_iter().map(|change| change.chunk).collect())
}

/// Joins an operation's chunks to the state. They are validated as strictly as a put, and must not contradict it.
fn grow(known: &Chunks<'_>, new: &Chunks<'_>) -> Result<Vec<u8>, Rejection> {
    let after = known.clone().with(new);
    let size = Size::of(&after)?;
    size.check_growth()?;
    if let Some((change, reason)) = check(new)?.problems.aside.values().next() {
        return Err(refused(change.actor_id().to_bytes(), change.seq(), reason));
    }
    glance::check(&after, new)?;
    let index = Index::of(&after)?;
    let resent = resent(after.base(), &index, new)?;
    let is_complete = index.is_complete();
    let after = after.without(&resent);

    let is_urgent = fold::is_urgent(&after, &size);
    if is_urgent && !fold::is_possible(&size) {
        return Err(Rejection::too_large(format!(
            "the document has no room for more changes, and cannot be folded: it costs {} to load, and the limit for a saved document is {}",
            size.cost(),
            limits::DOCUMENT_COST_MAX
        )));
    }
    // One fold now spares every sync a load. If the index was incomplete before, a fold may not cure it.
    let is_worthwhile = size.load_cost <= fold::QUICK_COST_MAX
        && (fold::is_due(&after) || !is_complete && Index::of(known)?.is_complete());
    let grown = if is_urgent || is_worthwhile { fold::folded(&after)? } else { after.encode() };
    size.warn_at_half(grown.len());
    Ok(grown)
}

impl ReplicatedType for AutomergePlugin {
    /// The maximum for a plugin with a size check. Cost depends on the unpacked size, so even a tiny input may need it all.
    const BUDGET: u32 = 1_000;

    fn merge(_: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection> {
        let states: Vec<&[u8]> = states.iter().map(Vec::as_slice).collect();
        let chunks = Chunks::of(&states)?;
        if states.iter().all(|state| *state == states[0]) {
            return Ok(chunks.encode());
        }
        let chunks = fold::pruned(chunks)?;
        let size = Size::of(&chunks)?;
        let must_fold = fold::is_urgent(&chunks, &size) && fold::is_possible(&size);
        let joined = if must_fold { fold::folded(&chunks)? } else { chunks.encode() };
        size.warn_at_half(joined.len());
        Ok(joined)
    }

    fn fingerprint(_: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        let sync::Summary { heads, problems, .. } = sync::summary(&Chunks::of(&[state])?)?;
        let mut parts = heads.iter().map(|hash| hash.0).collect::<Vec<_>>().concat();
        parts.extend(b"waiting");
        problems.waiting.keys().for_each(|hash| parts.extend(hash.0));
        parts.extend(b"aside");
        problems.aside.keys().for_each(|hash| parts.extend(hash.0));
        Ok(Some(parts))
    }

    /// Measures the unpacked size, then loads the state into an empty document, verifying checksums and
    /// columns, and reads it. Changes with missing dependencies cannot be checked further.
    fn validate(_: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        check(&Chunks::of(&[state])?).map(|_| ())
    }

    fn apply(_: &KeyInfo, state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
        let known = Chunks::of(&[state.unwrap_or_default()])?;
        match operation.body.as_slice() {
            [] => Err(Rejection::malformed("an operation is one or more Automerge chunks")),
            // It must not bring back a key that was deleted meanwhile.
            FOLD if state.is_none() => Err(Rejection::malformed("there is no document to fold")),
            FOLD => {
                let is_due = fold::is_due(&known) || !Index::of(&known)?.is_complete();
                if is_due && fold::is_possible(&Size::of(&known)?) {
                    fold::folded(&known)
                } else {
                    Ok(known.encode())
                }
            }
            body => grow(&known, &Chunks::of(&[body])?),
        }
    }

    /// Answers a query. A document that merges have made too large for one result must be read in parts.
    fn query(_: &KeyInfo, state: &[u8], path: &[u8]) -> Result<Vec<u8>, Rejection> {
        let path = std::str::from_utf8(path).map_err(|_| Rejection::malformed("path is not UTF-8"))?;
        let answer = query::answer(&Chunks::of(&[state])?, path)?;
        match answer.len() <= json::ANSWER_BYTES_MAX {
            true => Ok(answer),
            false => {
                let (length, most) = (answer.len(), json::ANSWER_BYTES_MAX);
                Err(Rejection::too_large(format!("the answer has {length} bytes, allowed are {most}")))
            }
        }
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        samples::document(seed)
    }

    fn generate_operation(seed: &[u8]) -> Option<Vec<u8>> {
        samples::changes(seed)
    }
}

impl SizeCheck for AutomergePlugin {
    fn fits(_: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        Size::of(&Chunks::of(&[state])?)?.check_growth()
    }
}

export_replicated_type!(AutomergePlugin);
export_size_check!(AutomergePlugin);

/// Supplies zeros as randomness. Automerge draws a random actor when it loads a document, but this plugin
/// never makes a change under it, so a fixed actor is safe, and the same on every node.
#[cfg(target_arch = "wasm32")]
#[unsafe(no_mangle)]
unsafe extern "Rust" fn __getrandom_v03_custom(dest: *mut u8, len: usize) -> Result<(), getrandom::Error> {
    // SAFETY: getrandom's contract: `dest` is valid for writes of `len` bytes.
    unsafe { std::ptr::write_bytes(dest, 0, len) };
    Ok(())
}

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
