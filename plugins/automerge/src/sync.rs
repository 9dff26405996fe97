//! What a client needs to sync: the heads of a state, and the changes since given heads. Both are found without
//! loading the document whenever the [`Index`] is complete. The loose changes are judged either way, so that a
//! client never gets a quarantined one.

use std::collections::BTreeSet;

use automerge::ChangeHash;
use merganser_plugin_sdk::Rejection;

use crate::chunks::Chunks;
use crate::document::{Loaded, load, loose};
use crate::index::{Index, hashes};
use crate::verdicts::{self, Changes, Problems, Verdicts};

/// A base up to this cost loads within a tenth of a second, and so is loaded to pick single changes from it.
const PICKED_COST_MAX: u64 = 50_000;
/// Beyond this many bytes of changes, the whole document is sent instead if it is smaller.
const CHANGES_BYTES_MAX: usize = 1 << 20;
/// About the size of a change without operations.
const CHANGE_BYTES_MIN: usize = 64;

/// The meaning of a state.
pub(crate) struct Summary {
    pub(crate) heads: BTreeSet<ChangeHash>,
    pub(crate) problems: Problems,
    /// The document had to be loaded to find this out.
    pub(crate) was_loaded: bool,
}

pub(crate) fn summary(chunks: &Chunks<'_>) -> Result<Summary, Rejection> {
    let index = Index::of(chunks)?;
    let Some(verdicts) = judged(&index)? else {
        drop(index);
        let Loaded { document, problems } = load(chunks)?;
        return Ok(Summary { heads: document.get_heads().into_iter().collect(), problems, was_loaded: true });
    };
    let mut heads: BTreeSet<ChangeHash> = index.base_heads().collect();
    for hash in verdicts.taken {
        for dependency in hashes(index.new[&hash].head.depends_on) {
            heads.remove(&dependency);
        }
        heads.insert(hash);
    }
    Ok(Summary { heads, problems: verdicts.problems, was_loaded: false })
}

/// Returns chunks with all changes that a client with these heads lacks. They may contain changes that it has.
/// They are never much larger than the state, so that whatever was accepted can be fetched.
pub(crate) fn since(chunks: &Chunks<'_>, heads: &[ChangeHash]) -> Result<Vec<u8>, Rejection> {
    if let Some(answer) = since_without_loading(chunks, heads)? {
        return Ok(answer);
    }
    let document = load(chunks)?.document;
    let is_small = document.get_changes_meta(heads).len() <= CHANGES_BYTES_MAX / CHANGE_BYTES_MIN;
    let changes = is_small.then(|| document.save_after(heads));
    match changes {
        Some(changes) if changes.len() <= CHANGES_BYTES_MAX => Ok(changes),
        Some(changes) => Ok(std::cmp::min_by_key(changes, document.save(), Vec::len)),
        None => Ok(document.save()),
    }
}

fn since_without_loading(chunks: &Chunks<'_>, heads: &[ChangeHash]) -> Result<Option<Vec<u8>>, Rejection> {
    let index = Index::of(chunks)?;
    let Some(Verdicts { taken, history, mut actors, .. }) = judged(&index)? else { return Ok(None) };
    let folded_count = history.length() - taken.len();
    let mut place_in_base = |hash: &ChangeHash| {
        let (actor, sequence) = index.find(hash)?;
        history.find(actors.number(actor.to_bytes()), sequence)
    };
    let mut known: Vec<usize> = heads.iter().filter_map(&mut place_in_base).collect();
    let heads: BTreeSet<&ChangeHash> = heads.iter().collect();
    known.extend(
        (folded_count..).zip(&taken).filter(|(_, hash)| heads.contains(hash)).map(|(place, _)| place),
    );
    let is_known = history.ancestors(&known);

    let lacking_count = is_known[..folded_count].iter().filter(|is_known| !**is_known).count();
    let mut answer: Vec<(usize, &[u8])> = Vec::new();
    for (hash, copy) in &index.copies {
        answer.extend(place_in_base(hash).filter(|&place| !is_known[place]).map(|place| (place, copy.chunk)));
    }
    answer.sort_unstable();
    if answer.len() < lacking_count {
        if chunks.document_weights().all(|base| base.cost() <= PICKED_COST_MAX) {
            return Ok(None);
        }
        answer = vec![(0, chunks.base())];
    }
    for (place, hash) in (folded_count..).zip(&taken) {
        if !is_known[place] {
            answer.push((place, index.new[hash].chunk));
        }
    }
    Ok(Some(answer.into_iter().map(|(_, chunk)| chunk).collect::<Vec<_>>().concat()))
}

/// Judges the loose changes, unless that needs the loaded document.
fn judged(index: &Index<'_>) -> Result<Option<Verdicts>, Rejection> {
    if !index.is_complete() {
        return Ok(None);
    }
    let mut changes = Changes::new();
    for change in index.new.values() {
        changes.extend(loose(change.chunk)?.into_iter().map(|change| (change.hash(), change)));
    }
    verdicts::of(index.base.as_slice(), &changes, &|hash| index.find(hash))
}

#[cfg(test)]
#[path = "sync_test.rs"]
mod tests;
