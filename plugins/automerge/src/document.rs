//! Loads a set of chunks as a document, even if some of its changes cannot be applied ([`crate::verdicts`]).

use std::collections::BTreeSet;

use automerge::{Automerge, AutomergeError, Bundle, Change, ChangeHash, ReadDoc};
use merganser_plugin_sdk::Rejection;

use crate::chunks::Chunks;
use crate::contents::Document;
use crate::unloadable;
use crate::verdicts::{self, Changes, Problems};

/// A document, and the changes that could not be applied to it.
#[derive(Default)]
pub(crate) struct Loaded {
    pub(crate) document: Automerge,
    pub(crate) problems: Problems,
}

/// Loads a set of chunks.
pub(crate) fn load(chunks: &Chunks<'_>) -> Result<Loaded, Rejection> {
    let mut changes = Changes::new();
    for chunk in chunks.loose() {
        changes.extend(loose(chunk)?.into_iter().map(|change| (change.hash(), change)));
    }
    let (documents, contents): (Vec<&[u8]>, Vec<&[u8]>) = chunks.documents().unzip();
    match Automerge::load(&documents.concat()) {
        Ok(document) => {
            let hashes: Vec<ChangeHash> = changes.keys().copied().collect();
            let new: BTreeSet<ChangeHash> = document.get_missing_deps(&hashes).into_iter().collect();
            changes.retain(|hash, _| new.contains(hash));
            if changes.is_empty() {
                return Ok(Loaded { document, ..Loaded::default() });
            }
            if let Some(loaded) = join(document, &contents, &changes)? {
                return Ok(loaded);
            }
        }
        Err(AutomergeError::DuplicateSeqNumber(..)) => {}
        Err(error) => return Err(unloadable(error)),
    }
    // Start over from single changes: which duplicate is quarantined must not depend on what was folded.
    for document in documents {
        let document = Automerge::load(document).map_err(unloadable)?;
        changes.extend(document.get_changes(&[]).into_iter().map(|change| (change.hash(), change)));
    }
    join(Automerge::new(), &[], &changes).map(Option::unwrap_or_default)
}

/// Returns the changes in a loose chunk.
pub(crate) fn loose(chunk: &[u8]) -> Result<Vec<Change>, Rejection> {
    let Ok(change) = Change::try_from(chunk) else {
        return Bundle::try_from(chunk).map_err(unloadable)?.to_changes().map_err(unloadable);
    };
    match chunk[4..8] == change.hash().0[..4] {
        true => Ok(vec![change]),
        false => Err(unloadable("bad checksum")),
    }
}

/// Applies changes to `document`, which was loaded from the chunk contents `documents`. Returns `None` if one
/// of them may displace a change of the document.
fn join(
    mut document: Automerge,
    documents: &[&[u8]],
    changes: &Changes,
) -> Result<Option<Loaded>, Rejection> {
    let documents =
        documents.iter().map(|document| Document::read(document)).collect::<Result<Vec<_>, _>>()?;
    let find = |hash: &ChangeHash| {
        let change = document.get_change_meta_by_hash(hash)?;
        Some((change.actor.into_owned(), change.seq))
    };
    let Some(verdicts) = verdicts::of(&documents, changes, &find)? else { return Ok(None) };
    document.apply_changes(verdicts.taken.iter().map(|hash| changes[hash].clone())).map_err(unloadable)?;
    Ok(Some(Loaded { document, problems: verdicts.problems }))
}
