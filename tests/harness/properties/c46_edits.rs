//! C46, edits: in a keyspace that merges at write, every acknowledged edit is in the document, was knowingly
//! replaced, is in a sibling, or was reported as discarded and is in the conflict log (R23).
//!
//! The [`Ledger`] records what clients did and saw, and uses no context or lineage. Every document that is stored or
//! shown must also have each of its edits once, together with the edits on which they were based, and must show no
//! value that one of them replaced.

use super::c57_nothing_returns::{Delete, Stored, may_span_join};
use super::{Check, violated};
use crate::document::{self, Document, EditId, Field};
use crate::exemptions::Exemption;
use crate::history::{Acknowledgement, History, KeyIndex, OpIndex};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::cluster::conflict::{Answer, LogEntry};
use merganser_core::model::plugin::{Base, REPORT_PATHS_MAX};
use merganser_core::model::request::WriteMerge;
use merganser_core::model::version::DotSet;
use std::collections::{BTreeMap, BTreeSet};

/// A client's change to one field.
#[derive(Debug, Default)]
pub struct Edit {
    /// The field that it sets.
    pub field: Field,
    /// The document that the client edited.
    pub base: Document,
    /// The other values that the client saw in siblings, and left out of `base`.
    pub passed_over: Vec<EditId>,
    /// Whether it was sent without a context.
    pub is_blind: bool,
    /// The bytes of `base`, if the client got or sent it as one value.
    pub base_value: Option<Bytes>,
    /// The item that it removes from the array.
    pub removed_item: Option<EditId>,
    /// Whether the client merged siblings into `base`.
    pub resolves_siblings: bool,
    /// Whether the client is a plain gRPC stub, which never sends its base.
    pub is_of_stub: bool,
}

impl Edit {
    /// Returns the value that the client saw in the field.
    fn replaced(&self) -> Option<EditId> {
        self.base.fields.get(&self.field).copied()
    }
}

/// The key and dot of a version, and when a machine began to write it.
pub type UnfinishedCopy = (KeyIndex, Dot, u64);

/// The edits of a run, and what became of them.
#[derive(Debug, Default)]
pub struct Ledger {
    /// All edits.
    pub edits: BTreeMap<EditId, Edit>,
    /// The edit that each put or patch sends. Several requests send the same edit if it is resent.
    pub sent: BTreeMap<OpIndex, EditId>,
    /// The documents that coordinators stored, in that order.
    pub stored: Vec<Stored>,
    /// For each version of a document, the machine and time of each write to a disk, including hints.
    pub copies: BTreeMap<Dot, Vec<(usize, u64)>>,
    /// By machine and ticket, the `copies` whose writes have not succeeded yet.
    pub unfinished_copies: BTreeMap<(usize, u64), Vec<UnfinishedCopy>>,
    /// The versions that the trace has described.
    pub traced: BTreeSet<Dot>,
    /// The deletes that clients sent.
    pub deletes: BTreeMap<OpIndex, Delete>,
    /// The edits that a stored delete had seen. C57 checks when they may return.
    pub deleted: BTreeSet<EditId>,
    /// The values that a client chose among siblings. Its put writes them anew.
    pub chosen: BTreeSet<EditId>,
    /// The edits that a put had in its base, from a write that its coordinator had not received.
    pub unreceived: BTreeSet<EditId>,
    /// By key and node, the writes that its versions build on and that it lacks, and when it last lacked any.
    pub awaited: BTreeMap<(KeyIndex, usize), (DotSet, u64)>,
    /// The edits that were stored without the value from which they were made, because their client sent none.
    pub without_parent: BTreeSet<EditId>,
    /// The values that went into a join that was reported as a guess.
    pub guessed: BTreeSet<EditId>,
    /// The values that a patch found in the field that it sets.
    pub patched_over: BTreeSet<EditId>,
    /// The edits that an entry of the conflict log reports as discarded, and has among its inputs.
    logged: BTreeSet<EditId>,
    /// The values that a logged merge left out of its result, if its report had no room for more paths.
    logged_with_full_report: BTreeSet<EditId>,
    /// The value that a field showed, by all its edits that the document had, and whether a third coordinator wrote.
    winners: BTreeMap<Vec<EditId>, (EditId, bool)>,
}

impl Ledger {
    /// Records that a request was stored under a dot.
    pub fn on_stored(&mut self, op: OpIndex, dot: Dot) {
        if let Some(delete) = self.deletes.get_mut(&op)
            && delete.dots.insert(dot)
        {
            self.deleted.extend(&delete.edits);
        }
    }

    /// Records an entry of the conflict log.
    pub fn on_logged(&mut self, entry: &LogEntry) {
        let mut values: Vec<_> = entry.conflict.inputs.iter().map(|input| &input.content).collect();
        if let [Base::Replay { siblings, .. }] = &entry.conflict.bases[..] {
            values.extend(siblings.iter().map(|step| &step.content));
        }
        let inputs: Vec<Document> =
            values.into_iter().flatten().filter_map(|it| Document::decode(it)).collect();
        for edit in entry.report.iter().flat_map(document::discarded) {
            if inputs.iter().any(|input| input.shows(edit)) {
                self.logged.insert(edit);
            }
        }
        if entry.report.as_ref().is_some_and(|report| report.discarded.len() == REPORT_PATHS_MAX)
            && let Answer::Value { value, .. } = &entry.answer
            && let Some(result) = Document::decode(value)
        {
            let edits = inputs.iter().flat_map(|input| input.fields.values());
            self.logged_with_full_report.extend(edits.filter(|edit| !result.shows(**edit)));
        }
    }

    /// Returns whether a client saw an edit and replaced it, with an edit for which `took_effect` holds.
    pub fn is_replaced(&self, edit: EditId, took_effect: impl Fn(EditId) -> bool) -> bool {
        self.edits.range(edit..).any(|(id, later)| {
            (later.replaced() == Some(edit) || later.passed_over.contains(&edit)) && took_effect(*id)
        })
    }

    /// Returns how many actors have stored the edits of a document.
    pub fn coordinators_of(&self, shown: &Document) -> usize {
        let writes = self.stored.iter().filter(|write| write.edit.is_some_and(|edit| shown.has(edit)));
        BTreeSet::from_iter(writes.map(|write| write.dot.actor)).len()
    }

    /// Checks that an edit of another field does not change which edit of a field wins. This holds for two
    /// coordinators, as in two datacenters without faults. If a node `may_fail_over`, there can be a third.
    pub fn on_two_coordinators(&mut self, shown: &Document, may_fail_over: bool) -> Check {
        let has_third = may_fail_over && self.coordinators_of(shown) > 2;
        for (field, winner) in &shown.fields {
            let rivals: Vec<EditId> =
                shown.tally.keys().copied().filter(|edit| self.edits[edit].field == *field).collect();
            let (earlier, had_third) = *self.winners.entry(rivals.clone()).or_insert((*winner, has_third));
            if earlier != *winner && !Exemption::ThirdCoordinator.applies_if(had_third || has_third) {
                let text =
                    format!("of the edits {rivals:?}, field {field} showed {earlier} and shows {winner}");
                return violated("C46", text);
            }
        }
        Ok(())
    }
}

/// Checks a document that a node stores or shows.
pub fn on_document(history: &History, shown: &Document) -> Check {
    let ledger = &history.ledger;
    // A put that is concurrent with a delete brings back what the delete had seen, or part of it.
    let is_kept = |edit: &EditId| !ledger.deleted.contains(edit);
    // A table by edit id, because every edit of every base is looked up.
    let mut has = vec![false; history.ops.len() + 1];
    for id in shown.tally.keys().filter(|id| shown.has(**id) && ledger.edits.contains_key(id)) {
        has[*id as usize] = true;
    }
    for (id, count) in shown.tally.iter().filter(|(id, _)| is_kept(id)) {
        let Some(edit) = ledger.edits.get(id) else {
            return violated("C9", format!("{shown:?} has edit {id}, which no client made"));
        };
        if *count > 1 && !may_apply_twice(history, *id) {
            return violated("C46", format!("edit {id} was applied {count} times in {shown:?}"));
        }
        if let Some(missing) = edit.base.tally.keys().find(|older| {
            has.get(**older as usize) != Some(&true) && is_kept(older) && !was_lost(history, shown, **older)
        }) {
            return violated("C46", format!("edit {id} was based on edit {missing}, which {shown:?} lacks"));
        }
        let may_return = |old: &EditId| ledger.chosen.contains(old) || may_apply_twice(history, *old);
        let is_back = |old: &EditId| shown.shows(*old) && is_kept(old) && !may_return(old);
        if let Some(old) = edit.replaced().filter(is_back)
            && !may_span_join(history, shown, *id, old)
        {
            return violated("C46", format!("edit {id} replaced edit {old}, which is back in {shown:?}"));
        }
    }
    check_items(history, shown)
}

/// Checks that a document's array has the item of each of its edits once, unless another of them removed it.
fn check_items(history: &History, shown: &Document) -> Check {
    let (ledger, Some(items)) = (&history.ledger, &shown.items) else { return Ok(()) };
    let removed = BTreeSet::from_iter(shown.tally.keys().filter_map(|id| ledger.edits[id].removed_item));
    for id in shown.tally.keys().chain(items).filter(|id| !ledger.deleted.contains(id)) {
        let expected = usize::from(shown.has(*id) && !removed.contains(id));
        let found = items.iter().filter(|item| *item == id).count();
        if found < expected || (found > expected && !may_apply_twice(history, *id)) {
            return violated("C46", format!("item {id} occurs {found} times in {shown:?}"));
        }
    }
    Ok(())
}

/// Returns whether a client built on an edit that its next coordinator lacked, and whose copies were then lost (P1).
fn was_lost(history: &History, shown: &Document, edit: EditId) -> bool {
    let ledger = &history.ledger;
    let is_of_edit = |ack: &&Acknowledgement| ledger.sent.get(&ack.op) == Some(&edit);
    let mut acks = history.acknowledgements.iter().filter(is_of_edit).peekable();
    let is_lost = if acks.peek().is_some() {
        acks.all(|ack| history.is_excused(ack))
    } else {
        // A read can return an unacknowledged document. If all of it is then lost, nodes cannot tell it from one that
        // was deleted and collected (docs/decisions/merging-at-write.md, "A collected document is not awaited").
        let is_gone = |write: &Stored| {
            write.has_lost_all_copies(history) && !write.document.tally.keys().any(|id| shown.has(*id))
        };
        let mut writes = ledger.stored.iter().filter(|write| write.edit == Some(edit)).peekable();
        writes.peek().is_some() && writes.all(is_gone)
    };
    Exemption::BaseLostWithDisk.applies_if(ledger.unreceived.contains(&edit) && is_lost)
}

/// Returns whether an edit was resent in a case that docs/concepts/documents.md lists under "Resent edits".
fn may_apply_twice(history: &History, id: EditId) -> bool {
    let ledger = &history.ledger;
    let writes = ledger.stored.iter().filter(|stored| stored.edit == Some(id));
    let is_unmarked = |write: &&Stored| write.op.is_some_and(|op| history.ops[op].retried_us.is_none());
    let is_resent = BTreeSet::from_iter(writes.clone().map(|write| write.op)).len() > 1
        || writes.filter(is_unmarked).count() > 1;
    Exemption::EditResent.applies_if(is_resent && ledger.unreceived.contains(&id))
}

/// Checks what the reply to a put says about its merge.
pub fn on_merged(ledger: &Ledger, op: OpIndex, merge: &WriteMerge, refuses_overlap: bool) -> Check {
    let Some(edit) = document::discarded(&merge.report).first().copied() else { return Ok(()) };
    if refuses_overlap {
        return violated(
            "C46",
            format!("op {op} discarded edit {edit}, but had asked to be refused instead"),
        );
    }
    if merge.is_unlogged || merge.log_entry.is_none() || !ledger.logged.contains(&edit) {
        return violated("C46", format!("op {op} discarded edit {edit}, which is not in the conflict log"));
    }
    Ok(())
}

/// Checks that a read in a session has the edits that its client had.
pub fn on_session(ledger: &Ledger, op: OpIndex, had: &[Document], shown: &[Document]) -> Check {
    for edit in had.iter().flat_map(|document| document.tally.keys()) {
        if !ledger.deleted.contains(edit) && !shown.iter().any(|document| document.has(*edit)) {
            return violated("C46", format!("op {op} does not see edit {edit}, which its session had"));
        }
    }
    Ok(())
}

/// Checks the documents that a read returns once the replicas are equal. `live` has the dots of its versions.
pub fn at_end(history: &History, key: KeyIndex, shown: &[Document], live: &[Dot]) -> Check {
    let ledger = &history.ledger;
    let is_present = |edit| ledger.deleted.contains(&edit) || shown.iter().any(|document| document.has(edit));
    for ack in &history.acknowledgements {
        let Some(edit) = ledger.sent.get(&ack.op).copied() else { continue };
        if history.ops[ack.op].key != key || ledger.deleted.contains(&edit) {
            continue;
        }
        if !is_present(edit) {
            if history.is_excused(ack) {
                continue;
            }
            return violated("C46", format!("edit {edit} was acknowledged, and is not in {shown:?}"));
        }
        let is_accounted_for = shown.iter().any(|document| document.shows(edit))
            || ledger.is_replaced(edit, is_present)
            || ledger.patched_over.contains(&edit)
            || ledger.logged.contains(&edit)
            || (shown.len() > 1
                && ledger.stored.iter().any(|it| live.contains(&it.dot) && it.document.shows(edit)));
        if !is_accounted_for
            && !Exemption::ReportFull.applies_if(ledger.logged_with_full_report.contains(&edit))
        {
            return violated("C46", format!("edit {edit} was discarded in silence; the key has {shown:?}"));
        }
    }
    Ok(())
}
