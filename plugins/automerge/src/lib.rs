//! Automerge documents as a lattice: concurrent edits of text, lists and maps are merged.
//!
//! *State*: a set of Automerge chunks ([`chunks`]), which `Automerge::load` accepts as it is. A put is a join, so a client puts
//! a whole document once, and then just the changes it made (`save_after`, `get_last_local_change`).
//!
//! *Merge* is set union and loads no history. Loose changes take about ten times as much space as in a
//! document, so once they outgrow it, an operation loads everything and *folds* it into one document; a merge
//! folds only near the size limits. Folding changes the bytes but not the meaning; equivalent states have
//! equal *fingerprints* (heads, and unapplied changes). See `docs/decisions/automerge-state.md`.
//!
//! *Limits*: a few hundred bytes can unpack to a book. A set's unpacked size is measured first ([`weight`]),
//! and a set that could not be loaded within the budget is neither loaded nor accepted.
//!
//! *Operations*: chunks of changes, joined like a put. *Queries*: the empty path returns the document as
//! JSON; `notes/0/title` an inner value, with text as plain text; `?heads` the heads; `?since=HASH,HASH` the
//! changes since those heads, for a client that has them; `?problems` the changes that are not in the
//! document: quarantined ones (`aside`), each with its reason, and those that wait for dependencies.
//!
//! *Invalid changes* ([`rules`]) would make Automerge panic. An operation that contains one is rejected if
//! its dependencies can be found without loading ([`glance`]). Otherwise the change is quarantined on load
//! ([`judge`]), as is one of two changes with the same actor and sequence number ([`document`]).

mod chunks;
mod columns;
mod contents;
mod document;
mod glance;
mod history;
mod json;
mod judge;
mod operations;
mod order;
mod query;
mod rules;
mod samples;
mod weight;

use automerge::{ActorId, Automerge};
use merganser_plugin_sdk::{KeyInfo, Operation, Rejection, ReplicatedType, export_replicated_type, log};

use chunks::Chunks;
use contents::{Change, Document};
use document::{Loaded, load};
use rules::{DOUBLE, Reason};
use weight::Weight;

/// An operation does not fold a set because of its size until it exceeds this.
const FOLD_BYTES_MIN: usize = 256 << 10;
/// A set is folded when it is this many times its largest document. Two replicas that folded separately join
/// to two documents, so the ratio must allow for both, and for further changes.
const FOLD_RATIO: usize = 3;
/// Larger sets are always folded, because the host accepts no result above 4 MiB.
const FOLD_BYTES_MAX: usize = 3 << 20;

/// The highest [`Weight::cost`] that is loaded. Above it, folding or reading a set with conflicting changes
/// would exceed the budget.
const COST_MAX: u64 = 700_000;
/// The limit for operations. Diverged replicas join to two documents, which must be loadable together.
const GROWN_COST_MAX: u64 = COST_MAX / 2;

/// The plugin.
pub struct AutomergePlugin;

fn unloadable(error: impl std::fmt::Display) -> Rejection {
    Rejection::malformed(format!("Automerge: {error}"))
}

fn union<'a>(states: &[&'a [u8]]) -> Result<Chunks<'a>, Rejection> {
    let mut chunks = Chunks::default();
    states.iter().try_for_each(|state| chunks.add(state))?;
    Ok(chunks)
}

/// Rejects a set that costs more than `cost_max` to load.
fn within(weight: Weight, cost_max: u64) -> Result<(), Rejection> {
    match weight.cost() <= cost_max {
        true => Ok(()),
        false => Err(Rejection::too_large(format!(
            "unpacked, the document has {} operations in {} changes and {} bytes, more than can be worked with",
            weight.operations, weight.changes, weight.bytes
        ))),
    }
}

/// Validates, loads and reads a client's input, to reject what is unreadable or would make Automerge panic. A
/// change that is invalid only in view of its dependencies is allowed, because joins produce such states.
fn check(chunks: &Chunks<'_>) -> Result<Loaded, Rejection> {
    within(chunks.weight(), COST_MAX)?;
    for (_, contents) in chunks.documents() {
        let not_written =
            |reason| Rejection::malformed(format!("nobody's Automerge wrote this document: {reason}"));
        order::check(&Document::read(contents)?).map_err(not_written)?;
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

/// Folds the set into one document plus unapplied changes. Leaves it unfolded if that document would not load.
fn folded(chunks: &Chunks<'_>, loaded: Loaded, cost_max: u64) -> Result<Vec<u8>, Rejection> {
    let (document, others) = loaded.save();
    drop(loaded);
    let folded = union(&[&document, &others])?;
    within(folded.weight(), cost_max)?;
    if Automerge::load(&document).is_ok() {
        return Ok(folded.encode());
    }
    within(chunks.weight(), cost_max)?;
    Ok(chunks.encode())
}

/// Warns the operator of a document that operations or puts have grown halfway to a limit.
fn warn_at_half(length: usize, cost: u64) {
    if cost > GROWN_COST_MAX / 2 || length > FOLD_BYTES_MAX / 2 {
        log::warn(&format!(
            "a document has {length} bytes and costs {cost} to load: from {FOLD_BYTES_MAX} or {GROWN_COST_MAX} on \
             it takes no more operations"
        ));
    }
}

impl ReplicatedType for AutomergePlugin {
    /// The maximum, because cost depends on the unpacked size: even a tiny input may need the whole budget.
    const BUDGET: u32 = 200;

    fn merge(_: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection> {
        let states: Vec<&[u8]> = states.iter().map(Vec::as_slice).collect();
        let chunks = union(&states)?;
        if states.iter().all(|state| *state == states[0]) {
            return Ok(chunks.encode());
        }
        let cost = chunks.weight().cost();
        let joined = match chunks.length() <= FOLD_BYTES_MAX && cost <= GROWN_COST_MAX {
            true => chunks.encode(),
            false => {
                within(chunks.weight(), COST_MAX)?;
                folded(&chunks, load(&chunks)?, COST_MAX)?
            }
        };
        warn_at_half(joined.len(), cost);
        Ok(joined)
    }

    fn fingerprint(_: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        let loaded = load(&union(&[state])?)?;
        let mut heads = loaded.document.get_heads();
        heads.sort_unstable();
        let mut parts = heads.iter().map(|hash| hash.0).collect::<Vec<_>>().concat();
        parts.extend(b"waiting");
        loaded.waiting.keys().for_each(|hash| parts.extend(hash.0));
        parts.extend(b"aside");
        loaded.aside.keys().for_each(|hash| parts.extend(hash.0));
        Ok(Some(parts))
    }

    /// Measures the unpacked size, then loads the state into an empty document, verifying checksums and
    /// columns, and reads it. Changes with missing dependencies cannot be checked further.
    fn validate(_: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        check(&union(&[state])?).map(|_| ())
    }

    /// Validates an operation as strictly as a put: its chunks must load and must not contradict the state.
    fn apply(_: &KeyInfo, state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
        if operation.body.is_empty() {
            return Err(Rejection::malformed("an operation is one or more Automerge chunks"));
        }
        let (state, body) = (state.unwrap_or_default(), operation.body.as_slice());
        let (known, new) = (union(&[state])?, union(&[body])?);
        within(new.weight(), GROWN_COST_MAX)?;
        if known.is_folded() {
            // Folding cannot shrink this state any further.
            within(known.weight(), GROWN_COST_MAX)?;
        }
        let sent = check(&new)?;
        if let Some((change, reason)) = sent.aside.values().next() {
            return Err(refused(change.actor_id().to_bytes(), change.seq(), reason));
        }
        let after = known.with(&new);
        glance::check(&after, &new)?;
        let bytes_max = (FOLD_RATIO * after.largest_document()).clamp(FOLD_BYTES_MIN, FOLD_BYTES_MAX);
        let cost = after.weight().cost();
        let grown = match after.length() <= bytes_max && cost <= GROWN_COST_MAX {
            true => after.encode(),
            false => {
                within(after.weight(), COST_MAX)?;
                folded(&after, load(&after)?, GROWN_COST_MAX)?
            }
        };
        warn_at_half(grown.len(), cost);
        Ok(grown)
    }

    /// Answers a query. A document that merges have made too large for one result must be read in parts.
    fn query(_: &KeyInfo, state: &[u8], path: &[u8]) -> Result<Vec<u8>, Rejection> {
        let loaded = load(&union(&[state])?)?;
        let path = std::str::from_utf8(path).map_err(|_| Rejection::malformed("path is not UTF-8"))?;
        let answer = query::answer(&loaded, path)?;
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

export_replicated_type!(AutomergePlugin);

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
