//! C57, nothing returns: in a keyspace that merges at write, a deleted edit or an overwritten value stays gone, and
//! no document stays unresolved once the replicas are equal.
//!
//! C46 compares a document with what its clients had seen. This checker also follows what coordinators stored, because
//! a patch, a merged put and a retry all replace values that their client never saw.

use super::{Check, violated};
use crate::document::{Document, EditId};
use crate::exemptions::Exemption;
use crate::history::{History, KeyIndex, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::{Context, DotSet, KeyState, Stamp};
use std::collections::BTreeSet;

/// A client's delete of a document.
#[derive(Debug, Default)]
pub struct Delete {
    /// The edits that the client had seen.
    pub edits: BTreeSet<EditId>,
    /// The edits on which those were based, and that had not arrived where the client read.
    pub bases: BTreeSet<EditId>,
    /// The dots under which it was stored.
    pub dots: BTreeSet<Dot>,
    /// The writes that it deletes.
    covered: DotSet,
    /// The edits that created the document again.
    successors: BTreeSet<EditId>,
}

impl Delete {
    /// Returns the delete of a client that has these documents and their context.
    pub fn new(history: &History, documents: &[Document], context: &Context) -> Delete {
        let edits = BTreeSet::from_iter(documents.iter().flat_map(|document| document.tally.keys().copied()));
        let bases = edits.iter().flat_map(|edit| history.ledger.edits[edit].base.tally.keys().copied());
        let bases = bases.filter(|base| !edits.contains(base)).collect();
        Delete { edits, bases, covered: context.seen.clone(), ..Delete::default() }
    }

    /// Returns whether the delete has seen no attempt of an edit. Its document alone does not show that, because it
    /// also lacks the edits that an earlier delete removed.
    fn has_missed(&self, history: &History, edit: EditId) -> bool {
        let is_covered = |write: &Stored| write.edit == Some(edit) && self.covered.contains(write.dot);
        !self.edits.contains(&edit) && !history.ledger.stored.iter().any(is_covered)
    }
}

/// A document that a coordinator stored.
#[derive(Debug)]
pub struct Stored {
    /// The dot of the write.
    pub dot: Dot,
    /// The edit that the write applied, or `None` for a resolution.
    pub edit: Option<EditId>,
    key: KeyIndex,
    /// The request, or `None` for a resolution.
    pub op: Option<OpIndex>,
    /// The stored value.
    pub document: Document,
    /// The writes that it contains or has replaced.
    pub lineage: DotSet,
    /// Whether the request had been neither stored nor retried before.
    is_first_attempt: bool,
    /// The edits that the coordinator had acknowledged before the request began, and still had.
    found: BTreeSet<EditId>,
    /// The same for writes.
    pub found_writes: BTreeSet<Dot>,
}

impl Stored {
    /// Describes a new write of `node`, which has these documents and writes.
    pub fn new(
        history: &History,
        node: usize,
        dot: Dot,
        document: Document,
        lineage: DotSet,
        (held, held_writes): &(Vec<Document>, DotSet),
    ) -> Stored {
        let (ledger, fact) = (&history.ledger, &history.dots[&dot]);
        let (mut is_first_attempt, mut found, mut found_writes) = (false, BTreeSet::new(), BTreeSet::new());
        if let Some(request) = fact.op.map(|op| &history.ops[op]) {
            is_first_attempt =
                request.retried_us.is_none() && ledger.stored.iter().all(|it| it.op != fact.op);
            for ack in &history.acknowledgements {
                if ack.at_us < request.begun_us && ack.holders.contains(&node) {
                    found
                        .extend(ledger.sent.get(&ack.op).filter(|edit| held.iter().any(|it| it.has(**edit))));
                    found_writes.extend(Some(ack.dot).filter(|dot| held_writes.contains(*dot)));
                }
            }
        }
        let edit = fact.op.and_then(|op| ledger.sent.get(&op).copied());
        Stored {
            dot,
            edit,
            key: fact.key,
            op: fact.op,
            document,
            lineage,
            is_first_attempt,
            found,
            found_writes,
        }
    }

    /// Returns the other writes of the same edit.
    fn duplicates<'a>(&'a self, history: &'a History) -> impl Iterator<Item = &'a Stored> {
        let is_duplicate =
            |other: &&Stored| self.edit.is_some() && other.edit == self.edit && other.dot != self.dot;
        history.ledger.stored.iter().filter(is_duplicate)
    }

    fn is_first_attempt_of(&self, retry: &Stored) -> bool {
        self.is_first_attempt && self.op == retry.op
    }
}

/// Records and checks a new document.
pub fn on_stored(history: &mut History, stored: Stored) -> Check {
    note_successor(history, &stored);
    let index = history.ledger.stored.len();
    history.ledger.stored.push(stored);
    let Stored { dot, key, document, lineage, .. } = &history.ledger.stored[index];
    check_deletes(history, document, lineage, Some(*dot))?;
    check_overwritten(history, *key, document, lineage)
}

/// Checks the document that a read made of the writes `known`.
pub fn on_read(history: &History, key: KeyIndex, shown: &Document, known: &DotSet) -> Check {
    check_deletes(history, shown, known, None)?;
    check_overwritten(history, key, shown, known)
}

/// Records a write that creates a document after a delete, whether or not the tombstone was still there.
fn note_successor(history: &mut History, stored: &Stored) {
    let Some(edit) = stored.edit else { return };
    // Another attempt may edit the old document, at a node that has not received the delete.
    for delete in history.ledger.deletes.values_mut() {
        if stored.document.tally.len() > 1 && !delete.dots.iter().any(|dot| stored.lineage.contains(*dot)) {
            delete.successors.remove(&edit);
        }
    }
    if stored.document.tally.len() > 1 || history.ledger.edits[&edit].is_blind {
        return;
    }
    let mut deletes = std::mem::take(&mut history.ledger.deletes);
    for (op, delete) in &mut deletes {
        let follows = |dot: &Dot| {
            stored.lineage.contains(*dot) || history.was_collected(stored.key, *dot, Stamp::default())
        };
        if history.ops[*op].key == stored.key
            && delete.dots.iter().any(follows)
            && stored.duplicates(history).count() == 0
        {
            delete.successors.insert(edit);
        }
    }
    history.ledger.deletes = deletes;
}

/// Checks that a document which follows a delete has a deleted edit only if a concurrent write kept it. `own` is the
/// write that stores the document.
fn check_deletes(history: &History, shown: &Document, known: &DotSet, own: Option<Dot>) -> Check {
    for (op, delete) in &history.ledger.deletes {
        let successor = delete.successors.iter().find(|edit| shown.has(**edit));
        if successor.is_none() && !delete.dots.iter().any(|dot| known.contains(*dot)) {
            continue;
        }
        for edit in delete.edits.iter().filter(|edit| shown.has(**edit)) {
            let has_kept_it = |write: &&Stored| {
                let was_sent = |id: EditId| id == *edit || history.ledger.edits[&id].base.has(*edit);
                let is_stale_put = successor.is_some_and(|successor| {
                    // Such a put adds only its own change to the new document, unless its client merged the two.
                    write.found.contains(successor)
                        && write
                            .edit
                            .is_some_and(|id| id != *edit && !history.ledger.edits[&id].base.has(*successor))
                });
                write.document.has(*edit)
                    && !delete.covered.contains(write.dot)
                    && (Some(write.dot) != own || write.edit.is_some_and(was_sent))
                    && !is_stale_put
                    && write.edit.is_none_or(|id| shown.has(id) || history.ledger.deleted.contains(&id))
            };
            if !history
                .ledger
                .stored
                .iter()
                .rev()
                .filter(has_kept_it)
                .any(|write| survives(history, write, delete))
            {
                return violated("C57", format!("op {op} deleted edit {edit}, which is back in {shown:?}"));
            }
        }
    }
    Ok(())
}

/// Returns whether a write may survive a delete that has not seen it.
fn survives(history: &History, write: &Stored, delete: &Delete) -> bool {
    let has_missed_edit = || write.document.tally.keys().any(|edit| delete.has_missed(history, *edit));
    let is_surviving_input = |input: &Stored| {
        input.key == write.key
            && input.edit.is_some()
            && write.lineage.contains(input.dot)
            && !delete.covered.contains(input.dot)
            && survives(history, input, delete)
    };
    match write.duplicates(history).find(|other| delete.covered.contains(other.dot)) {
        // It was merged with an edit that is concurrent with the delete, and that keeps the whole document.
        Some(_) if has_missed_edit() => true,
        Some(deleted) => {
            let is_creation = write.edit.is_some_and(|id| history.ledger.edits[&id].base.tally.is_empty());
            Exemption::CreationResent.applies_if(is_creation && write.op != deleted.op)
        }
        // A write-back has no edit of its own, so it survives only with one that it has joined.
        None if write.op.is_none() => {
            has_missed_edit() || history.ledger.stored.iter().any(is_surviving_input)
        }
        None => write.edit.is_some(),
    }
}

/// Checks that no field shows a value that one of the writes `known` has overwritten.
fn check_overwritten(history: &History, key: KeyIndex, shown: &Document, known: &DotSet) -> Check {
    let ledger = &history.ledger;
    for write in ledger.stored.iter().filter(|write| write.key == key && known.contains(write.dot)) {
        let Some(edit) =
            write.edit.filter(|edit| shown.has(*edit) && ledger.is_in_force(*edit, &write.document))
        else {
            continue;
        };
        let Some(old) = shown.fields.get(&ledger.edits[&edit].field) else { continue };
        if *old == edit
            || !write.document.has(*old)
            || ledger.chosen.contains(old)
            || ledger.deleted.contains(old)
        {
            continue;
        }
        // A put removes only what its client has seen, so another write has replaced `old`, and is checked for that.
        let own = &ledger.edits[&edit];
        if own.removes && write.op.is_some_and(|op| ledger.needed.contains_key(&op)) && !own.base.has(*old) {
            continue;
        }
        // The edit that has replaced `old` may still be on its way, while an editor has brought this one.
        let is_missing = |id: &EditId| ledger.unreceived.contains(id) && !shown.has(*id);
        let mut missing = write.document.tally.keys().filter(|id| is_missing(id));
        if Exemption::EditOvertook
            .applies_if(missing.any(|id| ledger.edits[id].field == ledger.edits[&edit].field))
        {
            continue;
        }
        let is_unseen_copy = |copy: &Stored| {
            let mut seen = copy.duplicates(history).filter(|other| write.lineage.contains(other.dot));
            copy.edit == Some(*old)
                && copy.duplicates(history).next().is_some()
                && !write.lineage.contains(copy.dot)
                && !seen.any(|retry| is_abandoned(history, copy, retry))
        };
        // An edit that was stored twice takes effect at either place, unless one is an abandoned first attempt.
        let has_other_place = write.duplicates(history).any(|other| {
            !(is_abandoned(history, other, write)
                || (other.document.has(*old) && ledger.is_in_force(edit, &other.document)))
        }) || ledger.stored.iter().any(is_unseen_copy);
        // If retries have crossed, the value that this write has replaced may have been replayed before `old`.
        let is_misplaced = |between: &Stored| {
            let field = between.edit.filter(|id| *id != edit).map(|id| ledger.edits[&id].field);
            field == Some(ledger.edits[&edit].field)
                && write.lineage.contains(between.dot)
                && between.duplicates(history).any(|other| !write.lineage.contains(other.dot))
        };
        let has_crossed = || ledger.guessed.contains(&edit) && ledger.stored.iter().any(is_misplaced);
        if !Exemption::StoredTwice.applies_if(has_other_place)
            && !Exemption::RetriesCrossed.applies_if(has_crossed())
        {
            let name = history.name(write.dot);
            return violated(
                "C57",
                format!("{name} overwrote edit {old} with {edit}, but it is back in {shown:?}"),
            );
        }
    }
    Ok(())
}

/// Returns whether `attempt` is the first attempt of `retry`, and no write has built on it alone.
fn is_abandoned(history: &History, attempt: &Stored, retry: &Stored) -> bool {
    let builds_on_it = |write: &Stored| {
        write.key == attempt.key
            && write.dot != attempt.dot
            && write.lineage.contains(attempt.dot)
            && !write.lineage.contains(retry.dot)
    };
    attempt.is_first_attempt_of(retry) && !history.ledger.stored.iter().any(builds_on_it)
}

/// Checks a key whose versions cannot be joined although all replicas have them.
pub fn on_unresolved_at_end(history: &History, key: KeyIndex, state: &KeyState) -> Check {
    let live = state.live_dots();
    let ledger = &history.ledger;
    let versions = Vec::from_iter(ledger.stored.iter().filter(|write| live.contains(&write.dot)));
    for write in ledger.stored.iter().filter(|write| write.key == key) {
        let Some(edit) = write.edit.map(|edit| &ledger.edits[&edit]) else { continue };
        // Only a write that some of the versions have and others lack needs to be joined.
        let holders = versions.iter().filter(|version| version.lineage.contains(write.dot)).count();
        if holders == 0 || holders == versions.len() {
            continue;
        }
        let lacks_base = write.edit.is_some_and(|id| ledger.without_parent.contains(&id));
        let is_concurrent_resolution = |other: &Stored| {
            other.key == key
                && other.edit.is_some_and(|id| ledger.edits[&id].resolves_siblings)
                && !other.lineage.contains(write.dot)
                && !write.lineage.contains(other.dot)
        };
        if Exemption::ResolvedTwice
                .applies_if(edit.resolves_siblings && ledger.stored.iter().any(is_concurrent_resolution))
            // A stub sends no base, and a client that has merged siblings has no single value to send.
            || Exemption::BaseNotSent.applies_if(lacks_base)
        {
            return Ok(());
        }
    }
    let names = Vec::from_iter(live.iter().map(|dot| history.name(*dot)));
    violated("C57", format!("key {key} stays unresolved, with the versions {names:?}"))
}
