//! Clients that edit documents in a keyspace that merges at write, and the options of the profiles
//! `documents` and `json`.
//!
//! This module plans their requests, and passes the replies to the checker of C46. If each datacenter has one
//! coordinator, C46 also requires that no read is unresolved, and that an edit of another field changes no winner.
//!
//! `documents` uses a test plugin that counts each edit, because `json-merge` would hide most edits that are applied
//! twice. `json` uses the real plugin. Its clients resolve no siblings, so a lost base shows at the end of the run.

use super::bug::Bug;
use super::clients::Attempt;
use super::options::Options;
use super::plugins::Plugin;
use super::rng::SeededRng;
use super::workload::{DOCUMENTS, Memory, Plan};
use super::world::World;
use crate::document::{self, Document, EditId, Field};
use crate::history::{END, History, KeyIndex, Op, OpIndex, Seen, What};
use crate::properties::c46_edits::{self, Edit};
use crate::properties::c57_nothing_returns::{self, Delete, Stored};
use crate::properties::{Check, Violation, violated};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::base::mutant::Mutant;
use merganser_core::model::plugin::{Base, PatchFormat, PluginCall};
use merganser_core::model::request::{
    Basis, GetReply, Level, MergeOptions, Operation, Outcome, Problem, Request, Want, WriteReply,
};
use merganser_core::model::storage_key;
use merganser_core::model::version::{
    Context, DotSet, Era, KeyState, Lineage, Siblings, Version, ancestors, codec,
};
use merganser_core::services::handoff;

/// The number of fields that all clients edit. Each also has one of its own.
const SHARED_FIELDS: u64 = 2;
/// The share of a client's requests that are reads, unless it is an editor.
const READ_PERMILLE: u64 = 450;
/// The share of puts that carry their base without being asked for it.
const WITH_BASE_PERMILLE: u64 = 200;
/// The share of puts that ask to be refused if they overlap with another.
const REFUSE_OVERLAP_PERMILLE: u64 = 150;
/// The share of the puts of a JSON document that also remove an item.
const REMOVE_ITEM_PERMILLE: u64 = 700;
/// The time within which a resolution that a reader got is in the conflict log.
const LOGGED_US_MAX: u64 = 5_000_000;
/// How much shorter a wait can be because nodes count whole milliseconds.
const ROUNDING_MS: u64 = 2;

impl Options {
    /// Makes all clients edit one or two documents. Some runs have no faults but partitions between datacenters.
    pub(super) fn tune_for_documents(&mut self, rng: &mut SeededRng) {
        (self.keyspaces, self.keys, self.upgrade) = (DOCUMENTS, self.keys.min(2), 0);
        (self.ancestors, self.conflict_log, self.ttl_permille) = ([2, 16][rng.below(2) as usize], 1, 0);
        self.editors = rng.below(3).min(self.clients - 1);
        self.patch_permille = rng.below(3) * 100;
        self.repeat_permille = rng.below(3) * 100;
        self.watchers = u64::from(rng.chance(150));
        self.tune_edits();
        if rng.chance(300) {
            return self.tune_for_steady_coordinators(rng);
        }
        self.blind_permille = self.blind_permille.min(30);
        self.delete_permille = if rng.chance(300) { 40 } else { 0 };
        self.stubs = u64::from(rng.chance(200));
        match rng.below(4) {
            0 => self.tune_for_moves(rng),
            1 | 2 => {
                self.tune_for_datacenters(rng);
                (self.conflict_log, self.local_clients) = (1, rng.below(2));
            }
            _ => {}
        }
    }

    /// Makes clients of the libraries edit JSON documents while coordinators are isolated.
    pub(super) fn tune_for_json(&mut self, rng: &mut SeededRng) {
        (self.keyspaces, self.json, self.ancestors, self.conflict_log) = (DOCUMENTS, 1, 16, 1);
        (self.ttl_permille, self.blind_permille, self.leaves_siblings) = (0, 0, 1);
        (self.clients, self.keys) = (rng.between(3, 6), rng.between(1, 3));
        self.patch_permille = rng.below(3) * 200;
        self.tune_for_isolations(rng);
        self.tune_edits();
        match rng.below(4) {
            // Editors save through any node, and so change the sides of a partition.
            0 => self.editors = rng.between(1, self.clients),
            // Three coordinators keep joining each other's versions.
            1 => {
                self.place_in_datacenters(3, rng);
                (self.keys, self.local_clients) = (1, 1);
                self.isolation_permille *= rng.below(2);
            }
            // Each client fills and deletes a cart, of which the others sometimes save an old copy.
            2 => {
                (self.keys, self.usual_key_permille) = (self.clients, rng.between(700, 1_000));
                (self.delete_permille, self.collect_period_ms) = (300, 10);
                if rng.chance(400) {
                    // Tombstones are collected only while all nodes are connected.
                    (self.isolation_permille, self.faults, self.think_us_max) = (0, 0, 400_000);
                }
            }
            _ => self.keys = rng.between(2, 6),
        }
    }

    /// Adds removals of fields, resends without ids, and bursts, which all expose a wrong order of edits.
    ///
    /// An edit beats a concurrent removal, so a removal that is replayed too early is undone. Only its edit id shows
    /// that a resent put is a second attempt. A burst leaves many abandoned attempts in one version.
    fn tune_edits(&mut self) {
        let rng = &mut SeededRng::new(self.seed).fork(41);
        self.removal_permille = rng.below(3) * 150;
        self.resend_permille = rng.below(3) * 250;
        self.burst = [0, 0, 0, 0, 0, 5, 5, 70][rng.below(8) as usize];
    }

    /// Returns the plugin that merges documents.
    pub(super) fn document_plugin(&self) -> Plugin {
        if self.json == 1 { Plugin::Json } else { Plugin::Documents }
    }

    /// Creates the conditions under which no base may be lost: see [`Options::has_steady_coordinators`].
    fn tune_for_steady_coordinators(&mut self, rng: &mut SeededRng) {
        self.place_in_datacenters(2 + self.seed % 2, rng);
        self.remove_faults();
        (self.local_clients, self.blind_permille, self.ancestors) = (1, 0, 16);
        (self.keys, self.operator_period_us) = (1, 0);
    }

    /// Returns whether each of several datacenters has one coordinator for a key, which gets the base of every put.
    fn has_steady_coordinators(&self) -> bool {
        (self.calm, self.local_clients) == (1, 1)
            && self.datacenters > 1
            && [self.move_period_us, self.fewer_copies_permille, self.stubs] == [0; 3]
            && [self.blind_permille, self.delete_permille] == [0; 2]
    }

    /// If a mutant lets something return or stay unresolved, creates only the faults and the clients that show it.
    fn tune_for_json_mutant(&mut self, mutant: Mutant) {
        match mutant {
            Mutant::ReplacesUnreceived => (self.keys, self.editors, self.isolation_permille) = (2, 4, 300),
            Mutant::ShowsAbandonedAttempt => {
                (self.keys, self.usual_key_permille, self.delete_permille) = (4, 1_000, 400);
                self.isolation_permille = 300;
            }
            _ => return,
        }
        self.remove_faults();
        (self.keyspaces, self.json, self.ancestors, self.conflict_log) = (DOCUMENTS, 1, 16, 1);
        (self.ttl_permille, self.blind_permille, self.leaves_siblings, self.retry_permille) =
            (0, 0, 1, 1_000);
        (self.calm, self.upgrade, self.operator_period_us, self.list_period_us) = (0, 0, 0, 0);
        (self.clients, self.think_us_max) = (4, 300_000);
    }

    /// If the run has a mutant of merging at write, creates the conditions that trigger it.
    pub(super) fn tune_for_document_mutant(&mut self) {
        if let Some(Bug::Core(mutant)) = self.bug {
            self.tune_for_json_mutant(mutant);
        }
        if let Some(Bug::Core(Mutant::ReplyCoversMerge | Mutant::MergeNotLogged)) = self.bug {
            self.tune_for_documents(&mut SeededRng::new(self.seed).fork(9));
        }
    }
}

impl World {
    /// Returns the document that a client usually edits, if its next request is for that one.
    pub(super) fn usual_document(&mut self, client: usize) -> Option<KeyIndex> {
        let permille = self.options.usual_key_permille;
        (permille > 0 && self.client_rng.chance(permille)).then(|| client % self.history.keys.len())
    }

    /// Replaces the kind and the content of a request that was planned for a document.
    pub(super) fn plan_edit(&mut self, client: usize, plan: &mut Plan) {
        let memory = self.clients[client].remembers[plan.key].clone();
        let can_edit = |memory: &Memory| memory.documents.len() < 2 || self.options.leaves_siblings == 0;
        let (is_stub, is_editor) = (self.is_stub(Some(client)), (client as u64) < self.options.editors);
        let (options, rng) = (&self.options, &mut self.client_rng);
        let id = History::write_id(self.history.ops.len());
        let field = rng.below(SHARED_FIELDS + 1);
        let field = if field < SHARED_FIELDS { field } else { SHARED_FIELDS + client as u64 } as Field;
        (plan.basis, plan.base, plan.seen, plan.at_least) =
            (Basis::Unsaid, None, Seen::default(), Vec::new());

        let removes = options.removal_permille > 0 && rng.chance(options.removal_permille);
        let mut edit =
            Edit { field, removes, base: Document::empty(options.document_plugin()), ..Edit::default() };
        if plan.merge.patch.is_some() || rng.chance(options.patch_permille) {
            plan.merge.patch = Some(PatchFormat::MergePatch);
        } else if rng.chance(options.blind_permille) {
            (plan.basis, edit.is_blind) = (Basis::Blind, true);
        } else if let Some(memory) =
            memory.clone().filter(can_edit).filter(|_| is_editor || !rng.chance(READ_PERMILLE))
        {
            plan.basis = match rng.chance(options.condition_permille / 4) {
                true => Basis::Unchanged(memory.token.clone()),
                false => Basis::Context(memory.token.clone()),
            };
            plan.seen = memory.seen;
            if rng.chance(options.delete_permille) {
                plan.what = What::Delete;
                let context = self.decode_context(plan.key, &memory.token).unwrap_or_default();
                let delete = Delete::new(&self.history, &memory.documents, &context);
                self.history.ledger.deletes.insert(self.history.ops.len(), delete);
                return;
            }
            let context = self.decode_context(plan.key, &memory.token).unwrap_or_default();
            self.history.ledger.needed.insert(self.history.ops.len(), context.required());
            let rng = &mut self.client_rng;
            (edit.base, edit.passed_over) = resolve_by_hand(&self.history, edit.base, &memory.documents);
            edit.is_of_stub = is_stub;
            edit.resolves_siblings = memory.documents.len() > 1;
            edit.base_value = memory.base.clone();
            if let Some(items) = &edit.base.items
                && rng.chance(REMOVE_ITEM_PERMILLE)
            {
                edit.removed_item = rng.pick(items).copied();
            }
            let is_disputed = |edit: &&EditId| memory.documents.iter().any(|sibling| !sibling.shows(**edit));
            self.history.ledger.chosen.extend(edit.base.fields.values().filter(is_disputed));
            if !is_stub {
                plan.base = memory.base.filter(|_| rng.chance(WITH_BASE_PERMILLE));
                let refuse_overlap = rng.chance(REFUSE_OVERLAP_PERMILLE);
                plan.merge = MergeOptions { can_send_base: true, refuse_overlap, ..MergeOptions::default() };
            }
        } else {
            (plan.what, plan.siblings) = (What::Get, false);
            plan.at_least.extend(memory.filter(|_| rng.chance(options.session_permille)).map(|it| it.token));
            return;
        }
        let mut edited = edit.base.clone();
        edited.edit(field, id, removes);
        if let Some(items) = &mut edited.items {
            items.retain(|item| Some(*item) != edit.removed_item);
        }
        let value =
            if plan.merge.patch.is_some() { document::patch(field, id, removes) } else { edited.encode() };
        plan.what = What::Put(value, vec![id]);
        self.history.ledger.sent.insert(self.history.ops.len(), id);
        self.history.ledger.edits.insert(id, edit);
    }

    /// Turns the repetition of a put into a new request, as from a device that has stored no request id.
    pub(super) fn resend_with_new_id(&mut self, op: OpIndex, request: &mut Request) -> OpIndex {
        let Operation::Put { basis: Basis::Context(_), request_id, .. } = &mut request.operation else {
            return op;
        };
        let Op { client, key, what, seen, .. } = self.history.ops[op].clone();
        let again = self.history.begin(Op::new(client, key, what, seen, self.now_us));
        (*request_id, request.retry_of_ms_ago) = (History::request_id(again), None);
        self.history.ledger.sent.insert(again, self.history.ledger.sent[&op]);
        self.history.ledger.needed.insert(again, self.history.ledger.needed[&op].clone());
        self.count("edit resent with a new id");
        again
    }

    /// Checks the error that a put of a document got. If it asks for the base, adds that for the next attempt.
    pub(super) fn on_edit_failed(&mut self, attempt: usize, problem: &Problem) -> Check {
        let Attempt { op, request, .. } = &mut self.attempts[attempt];
        let (Operation::Put { base, merge, .. }, Some(edit)) =
            (&mut request.operation, self.history.ledger.sent.get(op))
        else {
            return Ok(());
        };
        match problem {
            Problem::BaseNeeded if merge.can_send_base && base.is_none() => {
                let edit = &self.history.ledger.edits[edit];
                *base = Some(edit.base_value.clone().unwrap_or_else(|| edit.base.encode()));
                self.count("base asked for");
                Ok(())
            }
            Problem::BaseNeeded => violated("C46", format!("op {op} is asked for a base in vain")),
            Problem::Unresolved { reason, .. } if merge.patch.is_none() => {
                violated("C46", format!("op {op} is refused because of its plugin: {reason}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the reply to a write of a document. Returns the document that its client then has.
    pub(super) fn on_edit_acknowledged(
        &mut self,
        attempt: usize,
        reply: &WriteReply,
    ) -> Result<Option<Bytes>, Violation> {
        let Attempt { op, request, .. } = &self.attempts[attempt];
        let Operation::Put { value, merge: options, .. } = &request.operation else { return Ok(None) };
        let sent = options.patch.is_none().then(|| value.clone());
        if let Some(merge) = &reply.merge {
            c46_edits::on_merged(&self.history.ledger, *op, merge, options.refuse_overlap)?;
            self.count(match merge {
                _ if merge.is_duplicate => "resend recognized",
                _ if merge.report.may_have_discarded() => "merge discarded an edit",
                _ => "merge kept all edits",
            });
        }
        Ok(sent)
    }

    /// Checks the documents that a get or a scan returned, and returns them.
    pub(super) fn on_documents_read(
        &mut self,
        op: OpIndex,
        reply: &GetReply,
        context: &Context,
    ) -> Result<Vec<Document>, Violation> {
        let values = reply.siblings.iter().filter_map(|sibling| sibling.content.as_deref());
        let shown: Vec<Document> = values.filter_map(Document::decode).collect();
        // A sibling lacks the writes of the others, and was checked against its own when it was stored.
        let known = if shown.len() == 1 { context.seen.clone() } else { DotSet::new() };
        for document in &shown {
            c46_edits::on_document(&self.history, document, &known)?;
        }
        if let [document] = &shown[..] {
            c57_nothing_returns::on_read(&self.history, self.history.ops[op].key, document, &context.seen)?;
        }
        let Some(attempt) = self.attempts.iter().rfind(|attempt| attempt.op == op) else { return Ok(shown) };
        if let (Operation::Get { at_least, .. }, Some(client)) = (&attempt.request.operation, attempt.client)
            && let Some(memory) = &self.clients[client].remembers[attempt.entry.key]
            && at_least.contains(&memory.token)
        {
            c46_edits::on_session(&self.history.ledger, op, &memory.documents, &shown)?;
        }
        if self.options.has_steady_coordinators() {
            match &shown[..] {
                [] => {}
                [document] => self.history.ledger.on_winners(document)?,
                _ => violated("C46", format!("op {op} is not resolved: {:?}", reply.resolution))?,
            }
        }
        self.count(if shown.len() > 1 { "document unresolved" } else { "document read" });
        Ok(shown)
    }

    /// Records the edits that are in the base of a new put, and came from a write that its coordinator does not have.
    pub(super) fn note_unreceived_edits(&mut self, node: usize, key: KeyIndex, state: &KeyState) {
        let KeyState::Causal(siblings) = state else { return };
        let history = &self.history;
        let mut unreceived = Vec::new();
        for (dot, version) in siblings.values().filter(|(dot, _)| !history.dots.contains_key(dot)) {
            let op = version.request.and_then(|mark| history.op_marked(mark));
            let Some(edit) = op.and_then(|op| history.ledger.sent.get(&op)) else { continue };
            let base = &history.ledger.edits[edit].base;
            let (documents, writes) = self.stored_at(node, key);
            unreceived.extend(base.tally.keys().filter(|edit| !documents.iter().any(|it| it.has(**edit))));
            // An edit may have arrived while the put was being merged.
            let own = version.content.value().and_then(|value| Document::decode(value)).unwrap_or_default();
            unreceived.extend(base.tally.keys().filter(|edit| siblings.len() > 1 && !own.has(**edit)));
            // The node may have applied a resent edit itself, while the base has it from another node's write.
            let missing = writes_of(*dot, version).minus(&writes);
            for (_, write) in history.dots.iter().filter(|(dot, it)| it.key == key && missing.contains(**dot))
            {
                unreceived.extend(write.op.and_then(|op| history.ledger.sent.get(&op).copied()));
            }
        }
        self.history.ledger.unreceived.extend(unreceived);
    }

    /// Returns whether an attempt is the retry of a patch without a context, and ran while a node had a version that
    /// builds on writes which it had not received.
    pub(super) fn is_patch_in_doubt(&self, attempt: usize) -> bool {
        let request = &self.attempts[attempt].request;
        matches!(&request.operation, Operation::Put { merge, basis: Basis::Unsaid, .. } if merge.patch.is_some())
            && request.retry_of_ms_ago.is_some()
            && self.has_awaited_writes(attempt)
    }

    fn has_awaited_writes(&self, attempt: usize) -> bool {
        let entry = &self.attempts[attempt].entry;
        let mut waits = self.history.ledger.awaited.iter().filter(|((key, _), _)| *key == entry.key);
        waits.any(|(_, (writes, at_us))| !writes.is_empty() || *at_us >= entry.begun_us)
    }

    /// Records which writes a node's versions build on, until it has received them.
    fn note_awaited(&mut self, node: usize, key: KeyIndex, siblings: &Siblings) {
        let mut awaited = self.history.ledger.awaited.remove(&(key, node)).unwrap_or_default();
        let (writes, at_us) = &mut awaited;
        if !writes.is_empty() {
            *at_us = self.now_us;
        }
        for (dot, version) in siblings.iter() {
            let sent = self.history.dots[dot].op.and_then(|op| self.history.ledger.needed.get(&op));
            writes.join(&sent.cloned().unwrap_or_default());
            let lineage = Lineage::of_version(*dot, version);
            writes.join(&lineage.dots);
            if let Some(Era::Submitted { merge, .. }) = lineage.era {
                writes.join(&DotSet::single(merge, merge.counter - 1));
            }
        }
        *writes = writes.minus(siblings.seen());
        self.history.ledger.awaited.insert((key, node), awaited);
    }

    /// Returns the documents and the writes of a key that a node has, in its own copy and in hints.
    pub(super) fn stored_at(&self, node: usize, key: KeyIndex) -> (Vec<Document>, DotSet) {
        let object = &self.history.keys[key].storage_key;
        let read = |storage_key: &[u8]| self.read_now(node, storage_key).ok().flatten();
        let mut records = Vec::from_iter(read(object));
        for target in self.machines.iter() {
            let hint = read(&storage_key::hint(target.id, object));
            records.extend(hint.and_then(|hint| handoff::hint(&hint).ok()?.state));
        }
        let (mut documents, mut writes) = (Vec::new(), DotSet::new());
        for record in records {
            let Ok(KeyState::Causal(siblings)) = codec::state(&record) else { continue };
            for (dot, version) in siblings.iter() {
                documents.extend(version.content.value().and_then(|value| Document::decode(value)));
                writes.join(&writes_of(*dot, version));
            }
        }
        (documents, writes)
    }

    /// Returns whether an edit was refused because it had waited behind others of its key for half of its timeout
    /// (docs/reference/limitations.md, "Documents").
    pub(super) fn has_waited_behind_edits(&self, attempt: usize) -> bool {
        let Attempt { op, entry, request, .. } = &self.attempts[attempt];
        let is_edit = |op: &OpIndex| self.history.ledger.sent.contains_key(op);
        let is_other =
            |other: &OpIndex| other != op && is_edit(other) && self.history.ops[*other].key == entry.key;
        let waited_ms = (self.now_us - entry.begun_us) / 1_000 + ROUNDING_MS;
        let had_rival = self.attempts.iter().any(|it| !it.answered && is_other(&it.op))
            || self.history.acknowledgements.iter().any(|it| it.at_us >= entry.begun_us && is_other(&it.op));
        is_edit(op) && had_rival && request.timeout_ms.is_some_and(|timeout_ms| waited_ms >= timeout_ms / 2)
    }

    /// Checks the documents in a state that a node writes or sends.
    pub(super) fn check_documents(&mut self, node: usize, key: KeyIndex, state: &KeyState) -> Check {
        let KeyState::Causal(siblings) = state else { return Ok(()) };
        self.note_awaited(node, key, siblings);
        self.trace_new_versions(node, key, siblings);
        for (dot, _) in siblings.iter() {
            if let Some(op) = self.history.dots[dot].op {
                self.history.ledger.on_stored(op, *dot);
            }
        }
        self.note_replaced_proposals(node, siblings)?;
        for (dot, version) in siblings.values() {
            if self.history.ledger.stored.iter().rev().any(|stored| stored.dot == *dot) {
                continue;
            }
            let Some(document) = version.content.value().and_then(|value| Document::decode(value)) else {
                return violated("C9", format!("{dot} is not a document"));
            };
            let lineage = writes_of(*dot, version);
            let stored = Stored::new(
                &self.history,
                node,
                *dot,
                document.clone(),
                lineage.clone(),
                &self.stored_at(node, key),
            );
            let ledger = &mut self.history.ledger;
            if let Some(edit) = stored.edit
                && (ledger.edits[&edit].resolves_siblings || ledger.edits[&edit].is_of_stub)
                && !keeps_parent(*dot, version)
            {
                ledger.without_parent.insert(edit);
            }
            c57_nothing_returns::on_stored(&mut self.history, stored)?;
            c46_edits::on_document(&self.history, &document, &lineage)?;
        }
        Ok(())
    }

    /// Records the checked writes that have taken effect in these versions, although no node has stored their own.
    fn note_replaced_proposals(&mut self, node: usize, siblings: &Siblings) -> Check {
        let History { inferred, ledger, .. } = &mut self.history;
        let is_replaced =
            |dot: &Dot, _: &mut Version| inferred.contains(dot) && siblings.seen().contains(*dot);
        for (dot, version) in Vec::from_iter(ledger.proposed.extract_if(.., is_replaced)) {
            if self.history.ledger.stored.iter().all(|stored| stored.dot != dot)
                && let Some(document) = version.content.value().and_then(|value| Document::decode(value))
            {
                let (lineage, held) = (writes_of(dot, &version), Default::default());
                let stored = Stored::new(&self.history, node, dot, document, lineage, &held);
                c57_nothing_returns::on_stored(&mut self.history, stored)?;
            }
        }
        Ok(())
    }

    /// Records what a call of the documents' plugin overwrote or guessed.
    pub(super) fn note_document_call(&mut self, call: &PluginCall) {
        self.trace_merge(call);
        let ledger = &mut self.history.ledger;
        if let PluginCall::Patch { document: Some(value), patch, .. } = call
            && let (Some(document), Some((field, ..))) =
                (Document::decode(value), document::decode_patch(patch))
        {
            ledger.patched_over.extend(document.fields.get(&field));
        }
        if let PluginCall::Resolve { bases, .. } = call
            && let [Base::Replay { is_guess: true, siblings, .. }] = &bases[..]
        {
            let steps = siblings.iter().filter_map(|step| Document::decode(step.content.as_ref()?));
            ledger.guessed.extend(steps.flat_map(|step| step.tally.into_keys()));
            self.count("join was a guess");
        }
    }

    /// Reads every document once the replicas are equal, and checks that no edit was lost in silence.
    pub(super) fn check_edits(&mut self) -> Check {
        for key in 0..self.history.keys.len() {
            if self.history.is_document(key) {
                let shown = self.read_document(key)?;
                self.run_for(LOGGED_US_MAX)?;
                let state = self.final_state(key).joined;
                let live = state.live_at(END).live_dots();
                c46_edits::at_end(&self.history, key, &shown, &live)?;
                // A write-back may have resolved the key since that read.
                if shown.len() > 1 && live.len() > 1 {
                    self.trace_versions(key);
                    c57_nothing_returns::on_unresolved_at_end(&self.history, key, &state.live_at(END))?;
                }
            }
        }
        Ok(())
    }

    fn read_document(&mut self, key: KeyIndex) -> Result<Vec<Document>, Violation> {
        let node = self.node_of(self.primaries(key)[0]).unwrap_or_default();
        let op = self.history.begin(Op::new(usize::MAX, key, What::Get, Seen::default(), self.now_us));
        let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
        self.attempt_at(node, None, op, self.request(key, Level::One, 5_000, get))?;
        let attempt = self.attempts.len() - 1;
        self.wait_until(LOGGED_US_MAX, |world| world.attempts[attempt].answered)?;
        match self.attempts[attempt].outcome.take() {
            Some((Outcome::Got(_), Some(Memory { documents, .. }))) => Ok(documents),
            other => {
                violated("C14", format!("the last read of key {key} got {other:?}")).map(|()| Vec::new())
            }
        }
    }
}

/// Merges siblings as a careful person would. Returns the result, and the values that it leaves out.
fn resolve_by_hand(history: &History, empty: Document, siblings: &[Document]) -> (Document, Vec<EditId>) {
    if let [document] = siblings {
        return (document.clone(), Vec::new());
    }
    let mut resolved = empty;
    // A blind put may have been applied twice. If two clients each removed one copy, their merge would have none.
    for (edit, count) in siblings.iter().flat_map(|sibling| &sibling.tally) {
        let most = resolved.tally.entry(*edit).or_default();
        *most = (*most).max(*count);
    }
    let mut values: Vec<(&Field, &EditId)> = siblings.iter().flat_map(|sibling| &sibling.fields).collect();
    values
        .sort_by_key(|(_, edit)| (!history.ledger.is_replaced(**edit, |later| resolved.has(later)), **edit));
    for (field, edit) in &values {
        resolved.fields.insert(**field, **edit);
    }
    if let Some(items) = &mut resolved.items {
        let removed =
            Vec::from_iter(resolved.tally.keys().filter_map(|id| history.ledger.edits[id].removed_item));
        items.extend(resolved.tally.keys().filter(|id| !removed.contains(id)));
    }
    let passed_over = values.iter().map(|(_, edit)| **edit).filter(|edit| !resolved.shows(*edit)).collect();
    (resolved, passed_over)
}

/// Returns the writes that a version contains or has replaced.
fn writes_of(dot: Dot, version: &Version) -> DotSet {
    ancestors(&(dot, version.clone())).swap_remove(0).lineage.dots
}

/// Returns whether a version keeps the value that has all its writes except its own.
fn keeps_parent(dot: Dot, version: &Version) -> bool {
    let [own, earlier @ ..] = &ancestors(&(dot, version.clone()))[..] else { return false };
    let Some(edit) = own.edit else { return true };
    if version.log.is_some() {
        return !edit.lacks_base;
    }
    let inherited = own.lineage.dots.minus(&DotSet::single(dot, edit.previous));
    let era = own.lineage.era;
    (inherited.is_empty() && era.is_none())
        || earlier.iter().any(|value| value.lineage.era == era && inherited.within(&value.lineage.dots))
}
