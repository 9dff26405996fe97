//! Validates an operation's changes without loading the document, so that the client gets an error at once.
//!
//! Judging all loose changes would cost many times as much as accepting the operation. The operations that a change
//! refers to can be found without it, but not whether its author had seen them. A change that depends on one
//! inside a document, whose hash only loading reveals, gets no such check.
//!
//! Invalid changes that pass are quarantined when the document is read. The rules themselves are in `rules`.

use std::collections::{BTreeMap, BTreeSet};

use merganser_plugin_sdk::Rejection;

use crate::chunks::{Chunks, Loose};
use crate::columns::{ACTOR, DIFFERENCE, number};
use crate::contents::{Change, Document, HASH};
use crate::operations::{self, Actors, Id, Operation, Unreadable};
use crate::refused;
use crate::rules::{self, DOUBLE, NOT_NEXT, Named, UNREADABLE};

/// Rejects invalid changes in `new`. `state` must already include `new`.
pub(crate) fn check(state: &Chunks<'_>, new: &Chunks<'_>) -> Result<(), Rejection> {
    let documents =
        state.documents().map(|(_, contents)| Document::read(contents)).collect::<Result<Vec<_>, _>>()?;
    let hand = Hand::of(state, &documents);
    if let Some(change) = new.changes().find(|change| hand.has_double(change)) {
        return Err(refused(change.head.actor, change.head.sequence, DOUBLE));
    }
    match hand.is_whole(new) {
        true => hand.judge(new),
        false => Ok(()),
    }
}

/// An index of a state, built without loading it.
struct Hand<'a> {
    documents: &'a [Document<'a>],
    /// The heads of the documents, each with the number of the last operation that it had seen.
    heads: BTreeMap<&'a [u8], u64>,
    /// The loose changes by checksum, which is a prefix of the hash.
    loose: BTreeMap<&'a [u8], Loose<'a>>,
    /// The loose changes of each actor, in order.
    by_actor: BTreeMap<&'a [u8], Vec<Loose<'a>>>,
}

impl<'a> Hand<'a> {
    fn of(state: &'a Chunks<'_>, documents: &'a [Document<'a>]) -> Self {
        let mut hand =
            Hand { documents, heads: BTreeMap::new(), loose: BTreeMap::new(), by_actor: BTreeMap::new() };
        for change in state.changes() {
            hand.loose.insert(change.checksum(), change);
            hand.by_actor.entry(change.head.actor).or_default().push(change);
        }
        for document in documents {
            let mut places = document.places;
            for head in document.heads.chunks_exact(HASH) {
                let mut lasts = document.changes.column(1, DIFFERENCE);
                lasts.skip(number(&mut places).unwrap_or_default());
                hand.heads.insert(head, lasts.next().unwrap_or_default() as u64);
            }
        }
        hand
    }

    /// Returns whether another loose change has the same actor and sequence number.
    fn has_double(&self, change: &Loose<'_>) -> bool {
        let of_actor = self.by_actor.get(change.head.actor).into_iter().flatten();
        let mut same = of_actor.filter(|other| other.head.sequence == change.head.sequence);
        same.any(|other| other.contents != change.contents)
    }

    /// Returns whether all dependencies of these changes are loose changes or heads of documents.
    fn is_whole(&self, changes: &Chunks<'_>) -> bool {
        let mut seen = BTreeSet::new();
        let mut to_see: Vec<&[u8]> = changes.changes().map(|change| change.head.depends_on).collect();
        while let Some(hashes) = to_see.pop() {
            for hash in hashes.chunks_exact(HASH).filter(|hash| !self.heads.contains_key(hash)) {
                let Some(change) = self.loose.get(&hash[..4]) else { return false };
                if seen.insert(change.checksum()) {
                    to_see.push(change.head.depends_on);
                }
            }
        }
        true
    }

    fn judge(&self, new: &Chunks<'_>) -> Result<(), Rejection> {
        let new = new.changes().map(|change| Change::read(change.contents)).collect::<Result<Vec<_>, _>>()?;
        let mut actors = Actors::default();
        let deeds = new.iter().map(|change| {
            let unreadable = |Unreadable| refused(change.head.actor, change.head.sequence, UNREADABLE);
            operations::of_change(change, &mut actors).map_err(unreadable)
        });
        let deeds = deeds.collect::<Result<Vec<_>, _>>()?;
        let names = deeds.iter().flat_map(|(deeds, _)| deeds);
        let names: BTreeSet<Id> = names.flat_map(|(operation, replaced)| operation.names(replaced)).collect();
        let owners = self.owners(&names, &mut actors)?;
        let named = self.find(&names, &owners, &mut actors)?;
        for (change, (deeds, listed)) in new.iter().zip(&deeds) {
            let find = |id: Id| named.get(&id).map_or(Named::Missing, |named| Named::Known(*named));
            let verdict = match self.has_next(change) {
                true => rules::check_numbers(change, deeds, self.last(change)),
                false => Err(NOT_NEXT),
            };
            let verdict = verdict.and_then(|()| rules::check_deeds(change, deeds, listed, find));
            verdict.map_err(|reason| refused(change.head.actor, change.head.sequence, reason))?;
        }
        Ok(())
    }

    /// Returns the loose changes that contain the operations with these ids.
    fn owners(&self, names: &BTreeSet<Id>, actors: &mut Actors) -> Result<Vec<Change<'a>>, Rejection> {
        let by_actor: BTreeMap<u32, &Vec<Loose<'_>>> =
            self.by_actor.iter().map(|(actor, changes)| (actors.number(actor), changes)).collect();
        let owners = names.iter().filter_map(|id| {
            let changes = by_actor.get(&id.actor)?;
            let after = changes.partition_point(|change| change.head.first_operation <= id.number.into());
            changes.get(after.checked_sub(1)?).map(|change| (change.checksum(), change.contents))
        });
        let owners: BTreeMap<&[u8], &'a [u8]> = owners.collect();
        owners.into_values().map(Change::read).collect()
    }

    /// Looks up the operations with these ids.
    fn find<'t>(
        &'t self,
        names: &BTreeSet<Id>,
        owners: &'t [Change<'_>],
        actors: &mut Actors,
    ) -> Result<BTreeMap<Id, Operation<'t>>, Rejection> {
        let unreadable = |Unreadable| Rejection::malformed(UNREADABLE);
        let mut named = BTreeMap::new();
        for change in owners {
            let (deeds, listed) = operations::of_change(change, actors).map_err(unreadable)?;
            let first = change.head.first_operation;
            let own = names.iter().filter(|id| id.actor == listed[0]);
            named.extend(own.filter_map(|id| {
                let place = u64::from(id.number).checked_sub(first)?;
                deeds.get(place as usize).map(|(operation, _)| (*id, *operation))
            }));
        }
        for document in self.documents {
            named.extend(operations::find(names, document, actors).map_err(unreadable)?);
        }
        Ok(named)
    }

    /// Returns the number of the last operation that a change's author had seen. For a loose dependency it
    /// trusts the change, because a checksum does not identify a dependency: it can be forged.
    fn last(&self, change: &Change<'_>) -> u64 {
        let may_be = change.head.first_operation.saturating_sub(1);
        let heads = change.head.depends_on.chunks_exact(HASH);
        heads.map(|hash| self.heads.get(hash).copied().unwrap_or(may_be)).max().unwrap_or_default()
    }

    /// Returns whether the state has the actor's previous change.
    fn has_next(&self, change: &Change<'_>) -> bool {
        let (actor, before) = (change.head.actor, change.head.sequence.wrapping_sub(1));
        let is_loose = || {
            let mut of_actor = self.by_actor.get(actor).into_iter().flatten();
            of_actor.any(|change| change.head.sequence == before)
        };
        let is_in = |document: &Document<'_>| {
            let place = document.actors.iter().position(|other| *other == actor);
            place.is_some_and(|place| {
                document.changes.column(0, ACTOR).count(|actor| actor == place as i64) >= before
            })
        };
        before == 0 || is_loose() || self.documents.iter().any(is_in)
    }
}
