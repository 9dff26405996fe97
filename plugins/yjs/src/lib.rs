//! Yjs documents as a replicated type.
//!
//! States and operations are both Yjs updates in format v1, which `Y.applyUpdate` accepts as they are. A
//! merge never builds a document. An update assigns content to ids, each a client and a clock, and lists the
//! ids that are deleted; two updates are joined id by id. An operation is such a join, so a retry changes
//! nothing. See `docs/decisions/lattices.md`.
//!
//! [`decode`] reads an update into a [`Document`], which holds the [`run`]s and deletions of each [`client`].
//! [`encode`] writes it in a canonical form, and [`query`] answers queries. For one of them, [`order`] sorts the
//! items and [`json`] shows them. Operations and `?since=` leave a [`prefix`] of each client encoded.

mod client;
mod config;
mod decode;
mod document;
mod encode;
mod json;
mod nesting;
mod order;
mod prefix;
mod query;
mod run;
mod samples;
mod values;
mod wire;

use merganser_lattice::{SizeCheck, export_size_check};
use merganser_plugin_sdk::{KeyInfo, Operation, Rejection, ReplicatedType, export_replicated_type, log};

use config::Config;
use document::Document;
use nesting::NESTING_MAX;

/// The size to which operations can grow a document. The TypeScript client has the same number.
const GROWN_SIZE_MAX: usize = 2_000_000;
/// The size of a merged document. It holds both sides of a network partition, and fits a reply of 4 MiB.
const MERGED_SIZE_MAX: usize = 4_100_000;
const EMPTY_UPDATE: &[u8] = &[0, 0];

/// The plugin.
pub struct Yjs;

export_replicated_type!(Yjs);
export_size_check!(Yjs);

impl SizeCheck for Yjs {
    /// A put has the same limit as a merge. Offering the check makes the node merge a put before it stores it.
    fn fits(_: &KeyInfo, _: &[u8]) -> Result<(), Rejection> {
        Ok(())
    }
}

impl ReplicatedType for Yjs {
    /// For memory: a run of a few bytes takes over a hundred once it is decoded.
    const BUDGET: u32 = 4;

    fn merge(key: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection> {
        let config = Config::parse(&key.config)?;
        // A join costs the size of both sides, so the largest state comes last.
        let mut states: Vec<&Vec<u8>> = states.iter().collect();
        states.sort_by_key(|state| state.len());
        let mut document = Document::default();
        for state in states {
            document.join(Document::read(state, config)?, config);
        }
        let (merged, size) = encode_and_measure(&document);
        check_size(size, MERGED_SIZE_MAX)?;
        Ok(merged)
    }

    fn validate(key: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        let document = Document::read(state, Config::parse(&key.config)?)?;
        check_size(encode_and_measure(&document).1, MERGED_SIZE_MAX)?;
        nesting::check(nesting::depth(&document))
    }

    /// Returns the canonical form, which the states that clients put do not have.
    fn fingerprint(key: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        Ok(Some(encode::update(&Document::read(state, Config::parse(&key.config)?)?)))
    }

    fn apply(key: &KeyInfo, state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
        let config = Config::parse(&key.config)?;
        let state = state.unwrap_or(EMPTY_UPDATE);
        let update = Document::read(&operation.body, config)?;
        let (mut document, may_deepen) = read_for(&update, state, config)?;
        if let Some(client) = document.join(update, config) {
            return Err(Rejection::forbidden(format!(
                "the document has other edits of client {client} at the same clock; every Y.Doc needs a \
                 clientID of its own"
            )));
        }

        // A merge can take a document beyond a limit. It must stay editable, so only growth is refused.
        let (after, size) = encode_and_measure(&document);
        let depth = if may_deepen { nesting::depth(&document) } else { 0 };
        drop(document);
        if size > GROWN_SIZE_MAX || depth > NESTING_MAX {
            let before = Document::read(state, config)?;
            if size > encode_and_measure(&before).1 {
                check_size(size, GROWN_SIZE_MAX)?;
            }
            if depth > nesting::depth(&before) {
                nesting::check(depth)?;
            }
        }
        let half = GROWN_SIZE_MAX / 2;
        if state.len() <= half && after.len() > half {
            log::warn(&format!("a Yjs document has grown to half of its limit of {GROWN_SIZE_MAX} bytes"));
        }
        Ok(after)
    }

    fn query(key: &KeyInfo, state: &[u8], path: &[u8]) -> Result<Vec<u8>, Rejection> {
        query::answer(state, Config::parse(&key.config)?, path)
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        Some(samples::state(seed))
    }

    fn generate_operation(seed: &[u8]) -> Option<Vec<u8>> {
        Some(samples::operation(seed))
    }
}

/// Decodes what an update needs of a state. Also returns whether the nesting may get deeper, in which case all
/// of the state is decoded.
fn read_for<'a>(
    update: &Document<'_>,
    state: &'a [u8],
    config: Config,
) -> Result<(Document<'a>, bool), Rejection> {
    if !nesting::has_types(update) {
        let document = Document::read_needed(state, config, update)?;
        if !nesting::connects(update, &document) {
            return Ok((document, false));
        }
    }
    Ok((Document::read(state, config)?, true))
}

/// Returns the document's bytes, and the size that counts toward the limits. That size includes what a merge
/// may add, so that the size of a merge is about the sum of its inputs at most.
fn encode_and_measure(document: &Document<'_>) -> (Vec<u8>, usize) {
    /// The header of the item that results from splitting another: its kind, two ids and a length.
    const SPLIT_BYTES: usize = 32;
    /// The least that a run counts on average, which bounds the memory. Those of real documents are larger.
    const RUN_BYTES_MIN: usize = 8;
    let bytes = encode::update(document);
    let runs: usize = document.clients.values().map(|client| client.prefix.runs + client.runs.len()).sum();
    let splits: usize = document.clients.values().map(|client| client.pending_splits()).sum();
    let size = bytes.len().max(runs * RUN_BYTES_MIN).saturating_add(splits.saturating_mul(SPLIT_BYTES));
    (bytes, size)
}

fn check_size(size: usize, limit: usize) -> Result<(), Rejection> {
    if size > limit {
        let message = format!(
            "the Yjs document would take {size} bytes, the limit is {limit}; delete large content \
             or, if its history fills it, copy the content into a new document under a new key"
        );
        return Err(Rejection::too_large(message));
    }
    Ok(())
}
