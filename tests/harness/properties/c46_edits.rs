//! C46, edits: in a keyspace that merges at write, every acknowledged edit is in the document, was knowingly
//! replaced, is in a sibling, or was reported as discarded and is in the conflict log (R23).
//!
//! The [`Ledger`] records what clients did and saw, and uses no context or lineage. Every document that is stored or
//! shown must also have each of its edits once, together with the edits on which they were based once those have
//! arrived, and must show no value that one of them replaced.

use super::c57_nothing_returns::{Delete, Stored};
use super::{Check, violated};
use crate::document::{self, Document, EditId, Field};
use crate::exemptions::Exemption;
use crate::history::{History, KeyIndex, OpIndex};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::cluster::conflict::{Answer, LogEntry};
use merganser_core::model::plugin::{Base, REPORT_PATHS_MAX};
use merganser_core::model::request::WriteMerge;
use merganser_core::model::version::{DotSet, Version};
use std::collections::{BTreeMap, BTreeSet};

/// A client's change to one field.
#[derive(Debug, Default)]
pub struct Edit {
    /// The field that it changes.
    pub field: Field,
    /// Whether it removes the field instead of setting it.
    pub removes: bool,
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

/// The edits of a run, and what became of them.
#[derive(Debug, Default)]
pub struct Ledger {
    /// All edits.
    pub edits: BTreeMap<EditId, Edit>,
    /// The edit that each put or patch sends. Several requests send the same edit if it is resent.
    pub sent: BTreeMap<OpIndex, EditId>,
    /// The writes that the context of each put has required.
    pub needed: BTreeMap<OpIndex, DotSet>,
    /// The documents that coordinators stored, in that order.
    pub stored: Vec<Stored>,
    /// The documents in proposals, which the next round may replace before any node commits them.
    pub proposed: BTreeMap<Dot, Version>,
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
    /// The edits in joins that were reported as guesses.
    pub guessed: BTreeSet<EditId>,
    /// The values that a patch found in the field that it sets.
    pub patched_over: BTreeSet<EditId>,
    /// The edits that an entry of the conflict log reports as discarded, and has among its inputs.
    logged: BTreeSet<EditId>,
    /// The values that a logged merge left out of its result, if its report had no room for more paths.
    logged_with_full_report: BTreeSet<EditId>,
    /// The value that a field showed, by all its edits that the document had.
    winners: BTreeMap<Vec<EditId>, EditId>,
}

impl Ledger {
    /// Records that a request was stored under a dot.
    pub fn on_stored(&mut self, op: OpIndex, dot: Dot) {
        if let Some(delete) = self.deletes.get_mut(&op)
            && delete.dots.insert(dot)
        {
            self.deleted.extend(delete.edits.iter().chain(&delete.bases));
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

    /// Returns whether a document's field is as this edit has left it.
    pub fn is_in_force(&self, id: EditId, document: &Document) -> bool {
        let edit = &self.edits[&id];
        document.fields.get(&edit.field) == (!edit.removes).then_some(&id)
    }

    /// Checks that an edit of another field does not change which edit of a field wins.
    pub fn on_winners(&mut self, shown: &Document) -> Check {
        for (field, winner) in &shown.fields {
            let rivals: Vec<EditId> =
                shown.tally.keys().copied().filter(|edit| self.edits[edit].field == *field).collect();
            let earlier = *self.winners.entry(rivals.clone()).or_insert(*winner);
            if earlier != *winner {
                let text =
                    format!("of the edits {rivals:?}, field {field} showed {earlier} and shows {winner}");
                return violated("C46", text);
            }
        }
        Ok(())
    }
}

/// Checks a document that a node stores or shows, and that it has made of the writes `known`.
pub fn on_document(history: &History, shown: &Document, known: &DotSet) -> Check {
    let ledger = &history.ledger;
    // A put that is concurrent with a delete brings back what the delete had seen, or part of it.
    let is_kept = |edit: &EditId| !ledger.deleted.contains(edit);
    // An editor can bring an edit to a node before the edits on which it is based.
    let is_on_its_way = |edit: &EditId| {
        let is_known = |write: &Stored| write.edit == Some(*edit) && known.contains(write.dot);
        Exemption::EditOvertook
            .applies_if(ledger.unreceived.contains(edit) && !ledger.stored.iter().any(is_known))
    };
    // A table by edit id, because every edit of every base is looked up.
    let mut has = vec![false; history.ops.len() + 1];
    for id in shown.tally.keys().filter(|id| shown.has(**id) && ledger.edits.contains_key(id)) {
        has[*id as usize] = true;
    }
    for (id, count) in shown.tally.iter().filter(|(id, _)| is_kept(id)) {
        let Some(edit) = ledger.edits.get(id) else {
            return violated("C9", format!("{shown:?} has edit {id}, which no client made"));
        };
        if *count > 1 {
            return violated("C46", format!("edit {id} was applied {count} times in {shown:?}"));
        }
        if let Some(missing) =
            edit.base.tally.keys().find(|older| {
                has.get(**older as usize) != Some(&true) && is_kept(older) && !is_on_its_way(older)
            })
        {
            return violated("C46", format!("edit {id} was based on edit {missing}, which {shown:?} lacks"));
        }
        let is_back = |old: &EditId| shown.shows(*old) && is_kept(old) && !ledger.chosen.contains(old);
        if let Some(old) = edit.replaced().filter(is_back) {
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
        if found != expected {
            return violated("C46", format!("item {id} occurs {found} times in {shown:?}"));
        }
    }
    Ok(())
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
        // A removal leaves no value to find. `on_document` and C57 check that what it removed stays gone.
        let is_accounted_for = ledger.edits[&edit].removes
            || shown.iter().any(|document| document.shows(edit))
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
