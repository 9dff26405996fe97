//! Loads a set of chunks as a document, even if some of its changes cannot be applied.
//!
//! Reusing an actor (a cloned device, two tabs) produces two changes with the same actor and sequence number,
//! and Automerge loads no document with both. The one with the longer chain of dependents is kept, or else
//! the one with the lower hash. The other is quarantined, as are invalid changes (`rules`), and their
//! dependents wait. The outcome depends only on the set, so all replicas show the same document.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use automerge::{ActorId, Automerge, AutomergeError, Bundle, Change, ChangeHash, ReadDoc};
use merganser_plugin_sdk::Rejection;

use crate::chunks::{self, Chunks};
use crate::contents::{self, Document};
use crate::judge::{Body, Judge};
use crate::operations::{self, Unreadable};
use crate::rules::{self, DOUBLE, Reason};
use crate::unloadable;

type Changes = BTreeMap<ChangeHash, Change>;

/// A document, and the changes that could not be applied to it.
#[derive(Default)]
pub(crate) struct Loaded {
    pub(crate) document: Automerge,
    /// Quarantined changes, by hash.
    pub(crate) aside: BTreeMap<ChangeHash, (Change, Reason)>,
    /// Changes whose dependencies are missing or quarantined.
    pub(crate) waiting: Changes,
}

impl Loaded {
    /// Returns the document as one chunk, and the changes that are not in it.
    pub(crate) fn save(&self) -> (Vec<u8>, Vec<u8>) {
        let aside = self.aside.values().map(|(change, _)| change);
        let others: Vec<&[u8]> = self.waiting.values().chain(aside).map(Change::raw_bytes).collect();
        (self.document.save(), others.concat())
    }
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
fn loose(chunk: &[u8]) -> Result<Vec<Change>, Rejection> {
    let Ok(change) = Change::try_from(chunk) else {
        return Bundle::try_from(chunk).map_err(unloadable)?.to_changes().map_err(unloadable);
    };
    match chunk[4..8] == change.hash().0[..4] {
        true => Ok(vec![change]),
        false => Err(unloadable("bad checksum")),
    }
}

/// Applies changes to `document`, which was loaded from the chunk contents `documents`. Returns `None` if a
/// change duplicates an actor and sequence number, unless `documents` is empty.
fn join(
    mut document: Automerge,
    documents: &[&[u8]],
    changes: &Changes,
) -> Result<Option<Loaded>, Rejection> {
    let documents =
        documents.iter().map(|document| Document::read(document)).collect::<Result<Vec<_>, _>>()?;
    let parts = changes
        .iter()
        .map(|(&hash, change)| Ok((hash, contents::Change::read(chunks::header(change.raw_bytes())?.1)?)));
    let parts: BTreeMap<ChangeHash, contents::Change<'_>> = parts.collect::<Result<_, Rejection>>()?;

    let unreadable = |Unreadable| unloadable(rules::UNREADABLE);
    let mut judge = Judge::default();
    judge.add_history(&documents).map_err(unreadable)?;
    let (mut aside, mut waiting) = (BTreeMap::new(), BTreeMap::new());
    for (&hash, change) in &parts {
        match operations::of_change(change, &mut judge.actors) {
            Ok((deeds, actors)) => drop(waiting.insert(hash, Body { change, deeds, actors })),
            Err(_) => drop(aside.insert(hash, (changes[&hash].clone(), rules::UNREADABLE))),
        }
    }
    judge.look_up(waiting.values(), &documents).map_err(unreadable)?;

    // Duplicates go last, longest chain first: to displace an old change, a forger must outgrow its dependents.
    let doubles = doubles(changes);
    let rank = |hash: ChangeHash| (doubles.get(&hash).map(|followers| Reverse(*followers)), hash);
    let mut dependents: BTreeMap<ChangeHash, Vec<ChangeHash>> = BTreeMap::new();
    let (mut missing, mut ready) = (BTreeMap::new(), BTreeSet::new());
    let deps: Vec<ChangeHash> = changes.values().flat_map(Change::deps).copied().collect();
    let new: BTreeSet<ChangeHash> = document.get_missing_deps(&deps).into_iter().collect();
    for &hash in waiting.keys() {
        let deps = changes[&hash].deps().iter().filter(|dep| new.contains(dep));
        match deps.map(|dep| dependents.entry(*dep).or_default().push(hash)).count() {
            0 => drop(ready.insert(rank(hash))),
            count => drop(missing.insert(hash, count)),
        }
    }
    let mut taken = Vec::new();
    while let Some((_, hash)) = ready.pop_first() {
        let (change, Some(body)) = (&changes[&hash], waiting.remove(&hash)) else { continue };
        match judge.take(change, body, &document) {
            Ok(()) => taken.push(change.clone()),
            Err(DOUBLE) if !documents.is_empty() => return Ok(None),
            Err(reason) => {
                aside.insert(hash, (change.clone(), reason));
                continue;
            }
        }
        for dependent in dependents.remove(&hash).into_iter().flatten() {
            if let Some(left) = missing.get_mut(&dependent) {
                *left -= 1;
                if *left == 0 {
                    ready.insert(rank(dependent));
                }
            }
        }
    }
    let waiting = waiting.keys().map(|hash| (*hash, changes[hash].clone())).collect();
    document.apply_changes(taken).map_err(unloadable)?;
    Ok(Some(Loaded { document, aside, waiting }))
}

/// Returns the changes that share an actor and sequence number, each with its longest chain of dependents.
fn doubles(changes: &Changes) -> BTreeMap<ChangeHash, u32> {
    let mut by_number: BTreeMap<(&ActorId, u64), Vec<ChangeHash>> = BTreeMap::new();
    for (hash, change) in changes {
        by_number.entry((change.actor_id(), change.seq())).or_default().push(*hash);
    }
    by_number.retain(|_, changes| changes.len() > 1);
    if by_number.is_empty() {
        return BTreeMap::new();
    }
    // Walk backwards from the heads, visiting each change after all its dependents.
    let mut dependents: BTreeMap<ChangeHash, usize> = BTreeMap::new();
    changes.values().flat_map(Change::deps).for_each(|dep| *dependents.entry(*dep).or_default() += 1);
    let mut last: Vec<ChangeHash> =
        changes.keys().filter(|hash| !dependents.contains_key(hash)).copied().collect();
    let mut followers: BTreeMap<ChangeHash, u32> = BTreeMap::new();
    while let Some(hash) = last.pop() {
        let of_this = *followers.entry(hash).or_default();
        for dep in changes[&hash].deps() {
            let Some(left) = dependents.get_mut(dep).filter(|_| changes.contains_key(dep)) else { continue };
            let of_dep = followers.entry(*dep).or_default();
            *of_dep = (*of_dep).max(of_this + 1);
            *left -= 1;
            if *left == 0 {
                last.push(*dep);
            }
        }
    }
    let doubles = by_number.into_values().flatten();
    doubles.map(|hash| (hash, followers.get(&hash).copied().unwrap_or_default())).collect()
}
