//! Decides which loose changes belong to the document, which are quarantined, and which wait.
//!
//! Reusing an actor (a cloned device, two tabs) produces two changes with the same actor and sequence number,
//! and Automerge loads no document with both. The one with the longer chain of dependents is kept, or else
//! the one with the lower hash. The other is quarantined, as are invalid changes (`rules`), and their
//! dependents wait. The outcome depends only on the set, so all replicas show the same document.

use std::cell::{LazyCell, OnceCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use automerge::{ActorId, Change, ChangeHash};
use merganser_plugin_sdk::Rejection;

use crate::contents::{self, Document};
use crate::history::History;
use crate::judge::{Body, Find, Judge};
use crate::operations::{self, Actors, Unreadable};
use crate::rules::{self, DOUBLE, Reason};
use crate::{chunks, unloadable};

pub(crate) type Changes = BTreeMap<ChangeHash, Change>;

/// The changes of a state that are not in its document.
#[derive(Default)]
pub(crate) struct Problems {
    /// Quarantined changes, by hash.
    pub(crate) aside: BTreeMap<ChangeHash, (Change, Reason)>,
    /// Changes whose dependencies are missing or quarantined.
    pub(crate) waiting: Changes,
}

impl Problems {
    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.waiting.values().chain(self.aside.values().map(|(change, _)| change))
    }
}

pub(crate) struct Verdicts {
    /// The accepted changes, each after its dependencies.
    pub(crate) taken: Vec<ChangeHash>,
    pub(crate) problems: Problems,
    /// The changes of the documents, followed by `taken`.
    pub(crate) history: History,
    pub(crate) actors: Actors,
}

/// Judges changes, none of which may be in the documents. Returns `None` if one of them may displace a change
/// of a document.
pub(crate) fn of(
    documents: &[Document<'_>],
    changes: &Changes,
    find: Find<'_>,
) -> Result<Option<Verdicts>, Rejection> {
    let parts = changes
        .iter()
        .map(|(&hash, change)| Ok((hash, contents::Change::read(chunks::header(change.raw_bytes())?.1)?)));
    let parts: BTreeMap<ChangeHash, contents::Change<'_>> = parts.collect::<Result<_, Rejection>>()?;

    let unreadable = |Unreadable| unloadable(rules::UNREADABLE);
    let mut judge = Judge::default();
    for document in documents {
        judge.history.add_document(document, &mut judge.actors).map_err(unreadable)?;
    }
    let folded_count = judge.history.length();
    let (mut aside, mut waiting) = (BTreeMap::new(), BTreeMap::new());
    for (&hash, change) in &parts {
        match operations::of_change(change, &mut judge.actors) {
            Ok((deeds, actors)) => drop(waiting.insert(hash, Body { change, deeds, actors })),
            Err(_) => drop(aside.insert(hash, (changes[&hash].clone(), rules::UNREADABLE))),
        }
    }
    judge.look_up(waiting.values(), documents).map_err(unreadable)?;

    // Duplicates go last, longest chain first: to displace an old change, a forger must outgrow its dependents.
    let (doubles, followers) = (doubles(changes), LazyCell::new(|| followers(changes)));
    let rank = |hash: ChangeHash| (doubles.contains(&hash).then(|| Reverse(followers[&hash])), hash);
    let mut dependents: BTreeMap<ChangeHash, Vec<ChangeHash>> = BTreeMap::new();
    let (mut missing, mut ready) = (BTreeMap::new(), BTreeSet::new());
    for &hash in waiting.keys() {
        let deps =
            changes[&hash].deps().iter().filter(|dep| changes.contains_key(dep) || find(dep).is_none());
        match deps.map(|dep| dependents.entry(*dep).or_default().push(hash)).count() {
            0 => drop(ready.insert(rank(hash))),
            count => drop(missing.insert(hash, count)),
        }
    }
    let (mut taken, folded_followers) = (Vec::new(), OnceCell::new());
    while let Some((_, hash)) = ready.pop_first() {
        let (change, Some(body)) = (&changes[&hash], waiting.remove(&hash)) else { continue };
        let author = body.actors[0];
        if let Err(reason) = judge.take(change, body, find) {
            if reason == DOUBLE
                && let Some(other) = judge.history.find(author, change.seq())
                && other < folded_count
                && folded_followers.get_or_init(|| judge.history.followers())[other] <= followers[&hash]
            {
                return Ok(None);
            }
            aside.insert(hash, (change.clone(), reason));
            continue;
        }
        taken.push(hash);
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
    let Judge { history, actors, .. } = judge;
    Ok(Some(Verdicts { taken, problems: Problems { aside, waiting }, history, actors }))
}

/// Returns the changes that share an actor and sequence number.
fn doubles(changes: &Changes) -> BTreeSet<ChangeHash> {
    let mut by_number: BTreeMap<(&ActorId, u64), ChangeHash> = BTreeMap::new();
    let mut doubles = BTreeSet::new();
    for (&hash, change) in changes {
        if let Some(other) = by_number.insert((change.actor_id(), change.seq()), hash) {
            doubles.extend([hash, other]);
        }
    }
    doubles
}

/// Returns for each change the length of its longest chain of dependents.
fn followers(changes: &Changes) -> BTreeMap<ChangeHash, u32> {
    // Walk backwards from the heads, visiting each change after all its dependents.
    let mut dependents: BTreeMap<ChangeHash, usize> = BTreeMap::new();
    changes.values().flat_map(Change::deps).for_each(|dep| *dependents.entry(*dep).or_default() += 1);
    let mut last: Vec<ChangeHash> =
        changes.keys().filter(|hash| !dependents.contains_key(hash)).copied().collect();
    let mut followers: BTreeMap<ChangeHash, u32> = changes.keys().map(|&hash| (hash, 0)).collect();
    while let Some(hash) = last.pop() {
        let of_this = followers[&hash];
        for dep in changes[&hash].deps() {
            let (Some(left), Some(of_dep)) = (dependents.get_mut(dep), followers.get_mut(dep)) else {
                continue;
            };
            *of_dep = (*of_dep).max(of_this + 1);
            *left -= 1;
            if *left == 0 {
                last.push(*dep);
            }
        }
    }
    followers
}
