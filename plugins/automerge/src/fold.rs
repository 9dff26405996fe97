//! Keeps a state small and cheap to read. *Folding* loads all chunks and saves them as one document, which
//! takes seconds for a large one. *Pruning* drops the chunks that the base is known to contain.

use std::collections::BTreeSet;

use automerge::Automerge;
use merganser_plugin_sdk::Rejection;

use crate::chunks::Chunks;
use crate::contents::Document;
use crate::document::{Loaded, load};
use crate::index::{Index, hashes};
use crate::json::ANSWER_BYTES_MAX;
use crate::limits::{ADDED_COST_MAX, DOCUMENT_COST_MAX, LOAD_COST_MAX, Size};

/// No fold is due because of the size of a state until it exceeds this.
pub(crate) const FOLD_BYTES_MIN: usize = 256 << 10;
/// A fold is due when a state is this many times its base. Two replicas that folded separately join to two
/// documents, so the ratio must allow for both, and for further changes.
const FOLD_RATIO: usize = 3;
/// A fold is also due at this many bytes beyond the base, because every sync reads all loose changes.
const SURPLUS_BYTES_MAX: usize = 1 << 20;
/// Larger states must be folded, because the host accepts no result above 4 MiB.
const FOLD_BYTES_MAX: usize = 3 << 20;
/// A state up to this cost is folded in about a second, which fits in the timeout of an ordinary operation.
pub(crate) const QUICK_COST_MAX: u64 = 350_000;
/// How much of the latest changes stays loose after a fold: about 300 keystrokes. See [`crate::index`].
const COPIES_BYTES_MAX: usize = 32 << 10;

/// Returns whether folding would yield a document within the limit.
pub(crate) fn is_possible(size: &Size) -> bool {
    size.cost() <= DOCUMENT_COST_MAX
}

/// Returns whether the state is large enough to be worth a fold.
pub(crate) fn is_due(chunks: &Chunks<'_>) -> bool {
    let base = chunks.base().len();
    chunks.length() > (FOLD_RATIO * base).clamp(FOLD_BYTES_MIN, FOLD_BYTES_MIN.max(base + SURPLUS_BYTES_MAX))
}

/// Returns whether the state must be folded now, however long that takes. It is then at half of a limit, and
/// the other half is for a replica that has diverged.
pub(crate) fn is_urgent(chunks: &Chunks<'_>, size: &Size) -> bool {
    // A base that is itself near the limit is not folded again for every few changes.
    let bytes_max = (chunks.base().len() + FOLD_BYTES_MIN).clamp(FOLD_BYTES_MAX, ANSWER_BYTES_MAX);
    let cost_max = (FOLD_RATIO as u64 * size.base.cost()).clamp(QUICK_COST_MAX, LOAD_COST_MAX / 2);
    chunks.length() > bytes_max || size.load_cost > cost_max || size.applied().cost() > ADDED_COST_MAX / 2
}

/// Returns the state as one document, the changes that are not in it, and copies of its latest changes. Leaves
/// it unfolded if that document would be too large or would not load.
pub(crate) fn folded(chunks: &Chunks<'_>) -> Result<Vec<u8>, Rejection> {
    let Loaded { document, problems } = load(chunks)?;
    let base_heads: BTreeSet<_> = Index::of(chunks)?.base_heads().collect();
    let is_new = base_heads != document.get_heads().into_iter().collect();
    let saved = if is_new { document.save() } else { chunks.base().to_vec() };
    drop(document);
    let is_usable =
        || Chunks::of(&[&saved]).is_ok_and(|it| Size::of(&it).is_ok()) && Automerge::load(&saved).is_ok();
    if is_new && !is_usable() {
        return Ok(chunks.encode());
    }

    let with_loose: Vec<&[u8]> = chunks.loose().chain([&saved[..]]).collect();
    let with_loose = Chunks::of(&with_loose)?;
    let index = Index::of(&with_loose)?;
    let mut kept: Vec<&[u8]> = vec![&saved];
    kept.extend(index.copies[..latest_count(&index)].iter().map(|(_, copy)| copy.chunk));
    kept.extend(problems.changes().map(|change| change.raw_bytes()));
    Ok(Chunks::of(&kept)?.encode())
}

/// Drops what the base is known to contain, except for the copies that spare a load. This is what keeps a
/// merge cheap when one replica has folded and another still has the old base and its loose changes.
pub(crate) fn pruned<'a>(chunks: Chunks<'a>) -> Result<Chunks<'a>, Rejection> {
    if chunks.base().is_empty() {
        return Ok(chunks);
    }
    let index = Index::of(&chunks)?;
    let (in_base, mut dropped) = (index.in_base(), BTreeSet::new());
    for (chunk, contents) in chunks.documents().skip(1) {
        if hashes(Document::read(contents)?.heads).all(|head| in_base.contains(&head)) {
            dropped.insert(chunk);
        }
    }
    let needed: BTreeSet<_> = index.new.values().flat_map(|change| hashes(change.head.depends_on)).collect();
    let needed_count =
        index.copies.iter().rposition(|(hash, _)| needed.contains(hash)).map_or(0, |at| at + 1);
    dropped.extend(index.copies[needed_count.max(latest_count(&index))..].iter().map(|(_, copy)| copy.chunk));
    Ok(chunks.without(&dropped))
}

/// Returns how many of the latest copies fit in [`COPIES_BYTES_MAX`].
fn latest_count(index: &Index<'_>) -> usize {
    let mut bytes = 0;
    for (count, (_, copy)) in index.copies.iter().enumerate() {
        bytes += copy.chunk.len();
        if bytes > COPIES_BYTES_MAX {
            return count;
        }
    }
    index.copies.len()
}
