//! Applies GC markers to incoming states and outgoing messages.
//!
//! Nothing that a marker covers is accepted or sent, even if it was read or received before the marker was
//! created. States on this node's own disk are not filtered here: closing a round removes those.

use super::gc_marker::Filtered;
use super::gc_markers::GcMarkers;
use crate::base::id::{KeyspaceId, Millis, OpId};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{DotSet, KeyState, Stamp, codec};
use crate::protocol::event::{Effect, Effects, Record};
use crate::protocol::message::tombstone_gc::{GcCandidate, TombstoneGcMessage};
use bytes::Bytes;

impl GcMarkers {
    /// Returns the part of an incoming state that is new here, or `None` if all of it was collected.
    pub(crate) fn filter(
        &mut self,
        target: &Target,
        state: KeyState,
        record: Record,
    ) -> Option<(KeyState, Record)> {
        let Some(gc_marker) = self.in_force(&target.storage_key) else { return Some((state, record)) };
        match gc_marker.accept(&state) {
            Filtered::Unchanged => Some((state, record)),
            Filtered::Rest(rest) => {
                let record = codec::record(&rest);
                Some((*rest, record))
            }
            Filtered::Covered => {
                self.refused += 1;
                None
            }
        }
    }

    /// Like [`GcMarkers::filter`], for a state that this node is to store as a hint. A hint can outlast all markers, so it
    /// must not hold a version of the agreed state without the tombstone that hides it.
    pub(crate) fn filter_hint(
        &mut self,
        target: &Target,
        state: KeyState,
        record: Record,
    ) -> Option<(KeyState, Record)> {
        let storage_key = &target.storage_key;
        let is_split =
            |markers: &Self| markers.in_force(storage_key).is_some_and(|it| it.is_split_by(&state));
        if is_split(self) {
            self.withdraw_proposed(storage_key);
        }
        self.keep_whole(storage_key, &state);
        if is_split(self) { None } else { self.filter(target, state, record) }
    }

    /// Withdraws a proposed marker that would change a state which is meant for other nodes. They may lack the proposed
    /// state, and would lose the covered versions without getting their successors.
    fn keep_whole(&mut self, storage_key: &Bytes, state: &KeyState) {
        if self.is_proposed(storage_key)
            && self.get(storage_key).is_some_and(|it| matches!(it.filter(state), Filtered::Rest(_)))
        {
            self.withdraw_proposed(storage_key);
        }
    }

    /// Like [`GcMarkers::filter`], for a record that is merged without being decoded.
    pub(crate) fn filter_record(&mut self, target: &Target, record: Record) -> Option<Record> {
        if self.get(&target.storage_key).is_none() {
            return Some(record);
        }
        match codec::state(&record) {
            Ok(state) => self.filter(target, state, record).map(|(_, record)| record),
            // An undecodable record is rejected where it is read.
            Err(_) => Some(record),
        }
    }

    /// Returns a local state without the retired dots, which a put with an old context may have brought back.
    /// Returns `None` if there is nothing to remove.
    pub(crate) fn shortened(&self, storage_key: &Bytes, state: &KeyState) -> Option<KeyState> {
        let gc_marker = self.in_force(storage_key)?;
        gc_marker.shortened(state)
    }

    /// Extends what a lattice's deletes have seen with the checkpoints that have replaced those dots. Returns
    /// `None` if there are none.
    pub(crate) fn widened(&self, storage_key: &Bytes, seen: &DotSet) -> Option<DotSet> {
        let gc_marker = self.in_force(storage_key)?;
        gc_marker.widened(seen)
    }

    /// Removes dead versions from the state that a read gathered. A reply from before a marker was created
    /// may hold a version that is dead by the time of the last reply, and the read would show it next to its
    /// successor. Returns `None` if the state is unchanged.
    pub(crate) fn filter_read(&self, storage_key: &Bytes, gathered: &KeyState) -> Option<KeyState> {
        let gc_marker = self.in_force(storage_key)?;
        match gathered {
            KeyState::Causal(siblings) => gc_marker.without_dead(siblings).map(KeyState::Causal),
            KeyState::Lww(_) | KeyState::Lattice(_) => {
                // The agreed state stays, because replicas may still hold it, and its repair can tell them of the `Close`.
                let is_outdated = gc_marker.is_reaped()
                    && gc_marker.filter(gathered) == Filtered::Covered
                    && !gc_marker.has_versions_of(gathered);
                is_outdated.then(|| KeyState::empty(gathered.kind()))
            }
            KeyState::Atomic(_) => None,
        }
    }

    /// Returns whether the key's GC marker is closed, so that no node needs what it covers.
    pub(crate) fn is_collected(&self, target: &Target) -> bool {
        self.get(&target.storage_key).is_some_and(|gc_marker| gc_marker.closed)
    }

    /// Returns whether closing the key's round removes this stored state.
    pub(crate) fn removes(&self, storage_key: &Bytes, state: &KeyState) -> bool {
        self.get(storage_key).is_some_and(|gc_marker| gc_marker.removes(state))
    }

    /// Returns the `Close` for a peer that missed the end of a round and still holds collected data, or
    /// `None` if `state` has none.
    pub(crate) fn close_message_for(&self, target: &Target, state: &KeyState) -> Option<TombstoneGcMessage> {
        let told = self.in_force(&target.storage_key)?.rounds_affecting(state).into_iter();
        let subjects: Vec<_> =
            told.map(|(outline, action)| GcCandidate { key: target.key.clone(), outline, action }).collect();
        let (round, keyspace) = (OpId(0), target.entry.id);
        (!subjects.is_empty()).then_some(TombstoneGcMessage::Close { round, keyspace, subjects })
    }

    /// Returns `state`, or what the GC marker remembers if the key was reaped and storage has nothing.
    pub(crate) fn or_reaped_state(&self, storage_key: &Bytes, state: KeyState) -> KeyState {
        if !state.is_empty() || matches!(state, KeyState::Lww(_) | KeyState::Atomic(_)) {
            return state;
        }
        match self.in_force(storage_key) {
            Some(gc_marker) if gc_marker.is_reaped() => gc_marker.remains(),
            _ => state,
        }
    }

    /// Returns the timestamp that an `lww` write must exceed to win over a collected delete.
    pub(crate) fn collected_stamp(&self, target: &Target) -> Stamp {
        self.get(&target.storage_key).map(|gc_marker| gc_marker.remains().stamp()).unwrap_or_default()
    }

    /// Returns the latest time of any write whose request a remembered round has removed.
    pub(crate) fn last_collected_write(&self, target: &Target) -> Option<Millis> {
        self.get(&target.storage_key)?.last_collected_write()
    }

    /// Returns whether [`GcMarkers::gate`] would drop a record although its sender waits for an acknowledgement.
    pub(crate) fn withholds(&self, target: &Target, record: &Record) -> bool {
        self.in_force(&target.storage_key).is_some()
            && self.may_leave(target.entry.id, &target.key, true, record.clone()).is_none()
    }

    /// Removes what GC markers cover from the outgoing messages in `effects[first..]`. They may hold states
    /// that were read or received before a marker was created.
    pub(crate) fn gate(&mut self, effects: &mut Effects, first: usize) {
        if self.is_empty() || self.is_disabled {
            return;
        }
        // A node that has just learned that it must not send has withdrawn its queued messages.
        let first = first.min(effects.len());
        let carries =
            |effect: &Effect| matches!(effect, Effect::Send { message, .. } if message.carries_states());
        if !effects[first..].iter().any(carries) {
            return;
        }
        let mut may_leave = |keyspace, key: &Bytes, op: Option<OpId>, record| {
            let storage_key = storage_key::object(keyspace, key);
            if self.is_proposed(&storage_key)
                && let Ok(state) = codec::state(&record)
            {
                self.keep_whole(&storage_key, &state);
            }
            self.may_leave(keyspace, key, op.is_some(), record)
        };
        for mut effect in effects.split_off(first) {
            let is_left = match &mut effect {
                Effect::Send { message, .. } => message.filter_states(&mut may_leave),
                _ => true,
            };
            if is_left {
                effects.push(effect);
            }
        }
    }

    fn may_leave(
        &self,
        keyspace: KeyspaceId,
        key: &Bytes,
        is_awaited: bool,
        record: Record,
    ) -> Option<Record> {
        let Some(gc_marker) = self.get(&storage_key::object(keyspace, key)) else {
            return Some(record);
        };
        let Ok(state) = codec::state(&record) else { return Some(record) };
        if gc_marker.is_of(&state) {
            // Sending the agreed state itself is harmless, and lets the receiver reply that the round is
            // closed.
            return Some(record);
        }
        match gc_marker.filter(&state) {
            Filtered::Unchanged => Some(record),
            Filtered::Rest(rest) => Some(codec::record(&rest)),
            // The sender is waiting for an acknowledgement, so send what remains of the key.
            Filtered::Covered if is_awaited && gc_marker.is_reaped() => {
                Some(codec::record(&gc_marker.remains()))
            }
            Filtered::Covered => None,
        }
    }
}
