//! Validates the loose changes of a state: could each have been made on top of its dependencies?
//!
//! Callers pass changes one at a time, each after its dependencies. The rules are in `rules`, and `verdicts`
//! decides what happens to a rejected change.

use std::collections::{BTreeMap, BTreeSet};

use automerge::{ActorId, ChangeHash};

use crate::contents::{Change, Document};
use crate::history::{History, Index, Made};
use crate::operations::{self, Actors, Deeds, Id, Operation, Unreadable};
use crate::rules::{self, DOUBLE, Named, Reason};

/// Returns the actor and sequence number of the change with this hash, if it is in a document.
pub(crate) type Find<'f> = &'f dyn Fn(&ChangeHash) -> Option<(ActorId, u64)>;

/// A decoded change that awaits validation.
pub(crate) struct Body<'t> {
    pub(crate) change: &'t Change<'t>,
    pub(crate) deeds: Deeds<'t>,
    /// The actors that the change lists, its own first.
    pub(crate) actors: Vec<u32>,
}

/// The validator, with the changes that it has accepted so far.
#[derive(Default)]
pub(crate) struct Judge<'t> {
    pub(crate) actors: Actors,
    pub(crate) history: History,
    by_hash: BTreeMap<ChangeHash, Index>,
    /// The first operation number and the operations of each accepted loose change.
    deeds: BTreeMap<Index, (u64, Deeds<'t>)>,
    /// The operations in documents that loose changes refer to.
    named: BTreeMap<Id, Operation<'t>>,
}

impl<'t> Judge<'t> {
    /// Looks up the operations in documents that these changes refer to.
    pub(crate) fn look_up<'b>(
        &mut self,
        changes: impl Iterator<Item = &'b Body<'t>>,
        documents: &'t [Document<'t>],
    ) -> Result<(), Unreadable>
    where
        't: 'b,
    {
        let names = changes
            .flat_map(|body| body.deeds.iter())
            .flat_map(|(operation, replaced)| operation.names(replaced));
        let names: BTreeSet<Id> = names.filter(|&id| self.history.change_of(id).is_some()).collect();
        for document in documents {
            self.named.extend(operations::find(&names, document, &mut self.actors)?);
        }
        Ok(())
    }

    /// Accepts a change if it is valid. All its dependencies must be accepted or in the document.
    pub(crate) fn take(
        &mut self,
        change: &automerge::Change,
        body: Body<'t>,
        find: Find<'_>,
    ) -> Result<(), Reason> {
        let mut depends_on = Vec::new();
        for dep in change.deps() {
            let in_document = || {
                let (actor, sequence) = find(dep)?;
                self.history.find(self.actors.number(actor.to_bytes()), sequence)
            };
            depends_on.push(self.by_hash.get(dep).copied().or_else(in_document).ok_or(rules::NOT_AFTER)?);
        }
        rules::check_numbers(body.change, &body.deeds, self.history.last(&depends_on))?;
        let seen = |&actor: &u32| (actor, self.history.seen(&depends_on, actor));
        let seen: BTreeMap<u32, u64> = body.actors.iter().map(seen).collect();
        let author = body.actors[0];
        if seen[&author] + 1 != change.seq() {
            return Err(rules::NOT_NEXT);
        }
        rules::check_deeds(body.change, &body.deeds, &body.actors, |id| {
            let made = self.history.change_of(id).filter(|(_, sequence)| *sequence <= seen[&id.actor]);
            let found = made.and_then(|(index, _)| match self.deeds.get(&index) {
                Some((first, deeds)) => {
                    let place = u64::from(id.number).checked_sub(*first)?;
                    deeds.get(place as usize).map(|(operation, _)| *operation)
                }
                None => self.named.get(&id).copied(),
            });
            found.map_or(Named::Missing, Named::Known)
        })?;
        if self.history.count(author) >= change.seq() {
            return Err(DOUBLE);
        }
        let last = change.max_op();
        let index = self.history.add(Made { actor: author, sequence: change.seq(), last, depends_on });
        self.by_hash.insert(change.hash(), index);
        self.deeds.insert(index, (change.start_op().get(), body.deeds));
        Ok(())
    }
}
