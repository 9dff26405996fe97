//! Passes every state that a node writes or sends to the checkers in `properties`, and records in the history
//! what each node knew.

use super::trace::hash_bytes;
use super::world::World;
use crate::exemptions::Exemption;
use crate::history::KeyIndex;
use crate::properties::c58_checked_writes::is_checked;
use crate::properties::{self, Check, c4_no_resurrection, c21_one_owner, c24_scope, c32_moves, violated};
use bytes::Bytes;
use merganser_core::base::id::{Dot, KeyspaceId};
use merganser_core::model::storage_key;
use merganser_core::model::version::{CheckedDots, DotSet, KeyState, codec};
use merganser_core::protocol::event::{Record, WriteOp};
use merganser_core::protocol::message::atomic::{AtomicMessage, Phase};
use merganser_core::protocol::message::tombstone_gc::{GcAction, TombstoneGcMessage};
use merganser_core::protocol::message::{Message, ReadAnswer};
use merganser_core::services::anti_entropy::Exchange;
use merganser_core::services::handoff;
use merganser_core::services::scan::Pages;
use merganser_core::services::transfer::Transfer;

impl World {
    pub(super) fn check_ops(&mut self, node: usize, ops: &[WriteOp]) -> Check {
        for op in ops {
            match op {
                WriteOp::Put { key, record } | WriteOp::Merge { key, record } => {
                    self.check_record(node, key, record, matches!(op, WriteOp::Merge { .. }))?;
                }
                WriteOp::Remove { key } => {
                    if let Some(index) = self.key_of_storage.get(key).copied() {
                        self.check_collected(node, index, key)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Records the deleted writes that a garbage collection round has agreed to forget.
    pub(super) fn note_closed_round(&mut self, message: &Message) {
        let Message::TombstoneGc(_, TombstoneGcMessage::Close { keyspace, subjects, .. }) = message else {
            return;
        };
        for subject in subjects.iter().filter(|subject| subject.action == GcAction::Remove) {
            if let Some(index) = self.key_of_storage.get(&storage_key::object(*keyspace, &subject.key))
                && let Ok(state) = codec::outline(&subject.outline.head)
            {
                let agreed = self.history.agreed_deleted.entry(*index).or_default();
                agreed.seen.join(&state.seen());
                agreed.stamp = agreed.stamp.max(Some(state.stamp()));
            }
        }
    }

    fn check_record(&mut self, node: usize, key: &Bytes, record: &Record, is_merge: bool) -> Check {
        if let Some(index) = self.key_of_storage.get(key).copied() {
            let whole = if is_merge { self.with_stored_siblings(node, key, record) } else { None };
            self.check_state(node, index, whole.as_ref().unwrap_or(record))?;
            if let Ok(state) = codec::state(record) {
                c4_no_resurrection::on_written(&self.history, index, &state, self.latest_clock)?;
                if !is_merge {
                    self.context_written(node, index, &state)?;
                } else if let Some(seen) = self.last_seen.get_mut(&(node, index)) {
                    // A merge removes no dot, and the next put must cover the merged ones too.
                    seen.join(&state.seen());
                }
            }
        } else if let Some((keyspace, key)) = storage_key::parse_object(key) {
            self.check_other_state(keyspace, &key, Some(record))?;
        } else if let Some((target, object)) = storage_key::parse_hint(key) {
            self.check_hint_target(node, target)?;
            let (Ok(hint), Some((keyspace, key))) =
                (handoff::hint(record), storage_key::parse_object(&object))
            else {
                return violated("C9", format!("a malformed hint: {key:?}"));
            };
            self.count(if hint.state.is_some() { "hint kept" } else { "marker kept" });
            self.check_named(node, keyspace, &key, hint.state.as_ref())?;
        }
        Ok(())
    }

    /// Returns the state that reads get once `part` is merged into the disk's siblings. The part alone may lack the
    /// unchanged sibling that hides one of its versions. Returns `None` if the part can be checked alone, or if it
    /// contradicts the disk.
    fn with_stored_siblings(&self, node: usize, key: &Bytes, part: &Record) -> Option<Record> {
        let Ok(KeyState::Causal(added)) = codec::state(part) else { return None };
        if added.iter().all(|(_, version)| !version.has_history()) {
            return None;
        }
        let stored = self.read_now(node, key).ok()??;
        let Ok(KeyState::Causal(mut whole)) = codec::state(&stored) else { return None };
        if !whole.sync(&added).is_empty() {
            return None;
        }
        Some(codec::record(&KeyState::Causal(whole)))
    }

    /// Checks that a key is known, and its state if there is one.
    fn check_named(
        &mut self,
        node: usize,
        keyspace: KeyspaceId,
        key: &Bytes,
        record: Option<&Record>,
    ) -> Check {
        match self.key_of_name.get(&(keyspace, key.clone())).copied() {
            Some(index) => record.map_or(Ok(()), |record| self.check_state(node, index, record)),
            None => self.check_other_state(keyspace, key, record),
        }
    }

    /// Checks a chunk's record before it is merged into the disk's state. The next put of the key must cover
    /// both.
    pub(super) fn check_ingested(&mut self, node: usize, key: KeyIndex, record: &Record) -> Check {
        self.check_state(node, key, record)?;
        self.last_seen.remove(&(node, key));
        self.ingested.insert((node, key));
        let Ok(state) = codec::state(record) else { return Ok(()) };
        c4_no_resurrection::on_written(&self.history, key, &state, self.latest_clock)
    }

    /// Checks that the context of siblings, or the claim of a lattice, only grows, except when dead actors
    /// are retired.
    fn context_written(&mut self, node: usize, index: KeyIndex, state: &KeyState) -> Check {
        let what = match state {
            KeyState::Causal(_) => "a context was retired",
            KeyState::Lattice(_) => "a claim was retired",
            KeyState::Lww(_) | KeyState::Atomic(_) => return Ok(()),
        };
        let seen = state.seen();
        let before = match self.last_seen.insert((node, index), seen.clone()) {
            Some(before) => Some(before),
            None => self.seen_on_disk(node, index),
        };
        let replaces_chunk = self.ingested.remove(&(node, index));
        let may_shrink = self.options.collect_period_ms > 0 || self.history.losses.has_aged(node);
        match before.filter(|before| !before.within(&seen)) {
            Some(before) if replaces_chunk && !may_shrink => {
                c32_moves::on_chunk_hidden(&self.machines[node].name, index, &before.minus(&seen))
            }
            Some(before) => {
                self.count(what);
                self.first_round_us.entry(index).or_insert(self.now_us);
                let boot = self.boot_of(node);
                self.retired_by.entry((node, boot, index)).or_default().join(&before.minus(&seen));
                c4_no_resurrection::on_retired(&mut self.history, index, &before, state)
            }
            None => Ok(()),
        }
    }

    /// Returns whether `seen` has a dot that was retired from the key's context, and whose retirement no
    /// running primary has seen.
    pub(super) fn names_forgotten_dot(&self, key: KeyIndex, seen: &DotSet) -> bool {
        let all = self.retired_by.iter().filter(|((.., of), _)| *of == key).map(|(_, dots)| dots);
        let primaries = self.primaries(key).into_iter().filter_map(|id| self.node_of(id));
        let known = primaries.filter_map(|node| self.retired_by.get(&(node, self.boot_of(node), key)));
        seen.minus(&DotSet::union(all).minus(&DotSet::union(known))) != *seen
    }

    /// Returns whether a disk was lost after a write was stored, and no machine knows of it, not even through a hint.
    pub(super) fn is_lost(&self, key: KeyIndex, dot: Dot) -> bool {
        if !self.history.lost_copy_after(key, dot) {
            return false;
        }
        let storage_key = &self.history.keys[key].storage_key;
        let ids = Vec::from_iter(self.machines.iter().map(|machine| machine.id));
        let mut states = self.machines.all().filter_map(|it| it.kept_state(&self.options, storage_key, &ids));
        !states.any(|state| state.seen().contains(dot))
    }

    fn seen_on_disk(&self, node: usize, index: KeyIndex) -> Option<DotSet> {
        let record = self.read_now(node, &self.history.keys[index].storage_key).ok()??;
        codec::state(&record).ok().map(|state| state.seen())
    }

    /// Checks a node's state of a key before the node removes it.
    fn check_collected(&mut self, node: usize, index: KeyIndex, key: &Bytes) -> Check {
        let Ok(Some(record)) = self.read_now(node, key) else { return Ok(()) };
        let Ok(state) = codec::state(&record) else { return Ok(()) };
        self.last_seen.remove(&(node, index));
        self.ingested.remove(&(node, index));
        self.count("a replica collected a key");
        self.first_round_us.entry(index).or_insert(self.now_us);
        // Each node decided on expiry by its own clock, which may have been set back since.
        c4_no_resurrection::on_collected(&mut self.history, index, &state, self.latest_clock)
    }

    pub(super) fn check_message(&mut self, node: usize, peer: usize, message: &Message) -> Check {
        self.check_crossing(node, peer, message)?;
        match message {
            Message::Replicate { keyspace, key, record, .. }
            | Message::Relay { keyspace, key, record, .. }
            | Message::Hint { keyspace, key, record, .. } => {
                self.check_named(node, *keyspace, key, Some(record))
            }
            Message::Atomic(
                _,
                AtomicMessage::Request { keyspace, key, phase: Phase::Accept(record), .. },
            ) => match self.key_of_name.get(&(*keyspace, key.clone())).copied() {
                Some(key) => self.check_proposal(node, key, record),
                None => Ok(()),
            },
            Message::Read { op, keyspace, key, .. } => {
                self.reads.insert((node, *op), (*keyspace, key.clone()));
                Ok(())
            }
            Message::ReadReply { op, answer: ReadAnswer::State(Some(record)), .. } => {
                // The reply may go to the other process with the requester's name, even after the duplicate
                // has exited.
                let asked = |peer: usize| self.reads.get(&(peer, *op)).cloned();
                match asked(peer).or_else(|| asked(self.namesake(peer).unwrap_or(self.machines.spare()))) {
                    Some((keyspace, key)) => self.check_named(node, keyspace, &key, Some(record)),
                    None => violated("C9", format!("a reply to a read that was never sent: {op:?}")),
                }
            }
            Message::Pages(_, Pages::Ahead(_)) => {
                self.count("page read ahead by a scan");
                Ok(())
            }
            Message::Pages(_, Pages::Skipped { stretch, .. }) if stretch.keys > 0 => {
                self.count("tombstones skipped by a scan");
                Ok(())
            }
            Message::Transfer(_, Transfer::Give { keyspace, states, .. }) => {
                states.iter().try_for_each(|(key, record)| {
                    self.count("state given to a new replica");
                    self.check_named(node, *keyspace, key, Some(record))
                })
            }
            Message::TombstoneGc(_, TombstoneGcMessage::Hold { keyspace, keys, .. }) => {
                let sender = self.machines[node].process.as_ref();
                if sender.is_some_and(|process| process.node.metadata().layout.moving.is_some()) {
                    self.count("collection confirmed during a change");
                }
                for key in keys {
                    if let Some(index) = self.key_of_name.get(&(*keyspace, key.clone())) {
                        self.first_round_us.entry(*index).or_insert(self.now_us);
                    }
                }
                Ok(())
            }
            Message::Tree(_, exchange) => {
                if matches!(exchange, Exchange::Parts { parts, .. } if parts.len() > 1) {
                    self.count("range split by an exchange");
                }
                let Some((keyspace, states)) = exchange.states() else { return Ok(()) };
                for (key, record) in states {
                    self.count("state sent by an exchange");
                    self.check_named(node, keyspace, key, Some(record))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_scope(&self, node: usize, key: KeyIndex) -> Check {
        let machine = &self.machines[node];
        let Some(process) = &machine.process else { return Ok(()) };
        // A node that could not store the metadata that began a change may restart with copies but without
        // that metadata. The change waits for the node's report, and those keys are not collected meanwhile.
        let chosen = &self.moves.layout;
        if chosen.moving.is_some() && process.node.metadata().layout.placed < chosen.placed {
            return Ok(());
        }
        let replicas = self.replicas_at(node, key);
        let check =
            c24_scope::on_state(&self.history, (&machine.name, machine.id), &process.node, &replicas, key);
        // If its name is invited again before it hears of its removal, it takes itself for that newcomer.
        let missed_removal = self
            .moves
            .left_unlisted
            .get(&machine.id)
            .is_some_and(|disk| Some(*disk) == machine.running_disk());
        Exemption::MissedOwnRemoval
            .excuse(check, missed_removal && chosen.newcomers.contains_key(&machine.id))
    }

    /// Checks the scope of every key on a member's disk. A disk that was declared lost may hold anything,
    /// because its data is ignored.
    pub(super) fn check_scope_of_disk(&self, node: usize) -> Check {
        let machine = &self.machines[node];
        if machine.was_declared_lost
            || self.moves.layout.lost.contains_key(&machine.id)
            || self.moves.left_while_lost.contains_key(&machine.id)
        {
            return Ok(());
        }
        let object = |key: Bytes| storage_key::parse_hint(&key).map_or(key, |(_, object)| object);
        let mut keys =
            machine.keys_on_disk().into_iter().filter_map(|key| self.key_of_storage.get(&object(key)));
        keys.try_for_each(|key| self.check_scope(node, *key))
    }

    /// Checks a state that a node writes or sends. Each distinct state is checked once: the head includes the
    /// digests of the values, so equal heads mean equal states.
    pub(super) fn check_state(&mut self, node: usize, key: KeyIndex, record: &Record) -> Check {
        self.check_scope(node, key)?;
        if !self.checked.insert((key, hash_bytes(&record.head))) {
            return Ok(());
        }
        let name = &self.machines[node].name;
        let state = match codec::state(record) {
            Ok(state) => state,
            Err(error) => {
                return violated("C9", format!("{name} produced an undecodable state of key {key}: {error}"));
            }
        };
        if codec::record(&state) != *record {
            return violated("C9", format!("{name} produced a non-canonical state of key {key}: {state:?}"));
        }
        if let Some(ended) = self.moves.ended.get(&key) {
            c32_moves::on_state(&self.history, key, &state, ended)?;
        }
        self.check_checked_writes(key, &state)?;
        // The timestamp of a checked write was checked when it was proposed.
        if !state.live_dots().iter().any(|dot| is_checked(&self.history.keys[key].storage_key, *dot)) {
            self.check_stamp(node, key, &state)?;
        }
        self.check_owner(node, key, &state)?;
        self.note_unreceived_edits(node, key, &state);
        let name = &self.machines[node].name;
        properties::on_state(&mut self.history, key, &state).map_err(|mut violation| {
            violation.text = format!("{} (at {name}, key {key})", violation.text);
            violation
        })?;
        if self.history.is_document(key) {
            self.check_documents(node, key, &state)
        } else {
            self.check_lineages(key, &state)
        }
    }

    /// Checks C58, and records when the dots of an open proposal were issued.
    fn check_checked_writes(&mut self, key: KeyIndex, state: &KeyState) -> Check {
        let storage_key = self.history.keys[key].storage_key.clone();
        if let Some(proposal) = state.open_proposal() {
            let dot = CheckedDots::of(&storage_key).dot(state.ballots().1);
            self.history.issued(dot, self.now_us);
            if self.history.proposed.insert(dot)
                && let Ok(KeyState::Causal(siblings)) = codec::proposal_in(proposal)
            {
                self.descents.on_proposed(&siblings);
                let documents = siblings.values().filter(|(_, version)| version.log.is_some());
                self.history.ledger.proposed.extend(documents.cloned());
            }
        }
        if self.atomic.is_void {
            return Ok(());
        }
        self.history.chains.on_state(&storage_key, state, self.latest_clock)
    }

    /// Checks a proposal when its proposer first sends it.
    fn check_proposal(&mut self, node: usize, key: KeyIndex, record: &Record) -> Check {
        let Ok(state) = codec::state(record) else {
            return violated("C9", format!("an undecodable proposal for key {key}"));
        };
        let dot = CheckedDots::of(&self.history.keys[key].storage_key).dot(state.ballots().1);
        let is_new = !self.history.proposed.contains(&dot);
        self.check_checked_writes(key, &state)?;
        match state.open_proposal().map(codec::proposal_in) {
            Some(Ok(proposal)) if is_new && proposal.live_dots() == [dot] => {
                self.check_stamp(node, key, &proposal)
            }
            Some(Ok(_)) => Ok(()),
            other => violated("C9", format!("the proposal for key {key} is {other:?}")),
        }
    }

    /// Checks C21 and C35 for a new resolution, which always appears first on the node that stores it.
    fn check_owner(&mut self, node: usize, key: KeyIndex, state: &KeyState) -> Check {
        let (KeyState::Causal(siblings), Some(process)) = (state, &self.machines[node].process) else {
            return Ok(());
        };
        let own = process.node.last_dot().actor;
        let is_new = |dot: &Dot| dot.actor == own && !self.history.dots.contains_key(dot);
        if !siblings.iter().any(|(dot, version)| version.receipt.is_some() && is_new(dot)) {
            return Ok(());
        }
        // A keyspace that merges at write logs only what discards an edit, which C46 checks.
        let logs_all = self.options.conflict_log != 0 && !self.history.is_document(key);
        let new = siblings.iter().filter(|(dot, _)| logs_all && is_new(dot));
        new.filter_map(|(_, version)| version.receipt.as_ref())
            .try_for_each(|receipt| self.conflict_log.on_stored(&receipt.merged_from))?;
        let machine = &self.machines[node];
        let primaries: Vec<_> =
            self.primaries_at(node, key).into_iter().map(|id| (id, process.node.state_of(id))).collect();
        let is_first = primaries.first().is_some_and(|(first, _)| *first == machine.id);
        c21_one_owner::on_stored(&machine.name, machine.id, &primaries)?;
        self.count(if is_first {
            "resolution by the first primary"
        } else {
            "resolution by a later primary"
        });
        Ok(())
    }
}
