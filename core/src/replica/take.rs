//! A state from elsewhere joins this node's own copy: replication, hints that come home, repair.
//!
//! In: states and their bytes. Out: changed drafts, refusals. Absent: states that become hints (`stand_in`), and storing (`store`).

use super::{ActiveKey, Completion, Job, Neighbours, Replica, jobs};
use crate::draft::Home;
use crate::event::{Durability, Record};
use crate::fence::Graves;
use crate::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::keyspaces::Keyspaces;
use crate::limits::RECORD_BYTES_MAX;
use crate::membership::Membership;
use crate::message::{Message, Refusal};
use crate::mutant::Mutant;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{KeyState, codec};
use bytes::Bytes;

/// A key's state as a peer sent it.
pub(crate) struct Sent {
    pub(crate) from: NodeId,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) key: Bytes,
    pub(crate) record: Record,
}

impl Sent {
    pub(super) fn decode(&self, keyspaces: &Keyspaces) -> Result<(Target, KeyState), Refusal> {
        let state = codec::state(&self.record).map_err(|_| Refusal::Malformed)?;
        let entry = keyspaces.by_id(self.keyspace).ok_or(Refusal::UnknownKeyspace)?;
        if self.key.is_empty() || state.kind() != entry.settings.policy.kind() {
            return Err(Refusal::UnknownKeyspace);
        }
        Ok((Target::new(entry, &self.key), state))
    }
}

impl Replica {
    /// A peer's state comes in. With an `op` the peer wants to hear when the state is durable.
    pub(crate) fn replicate(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        sent: Sent,
        op: Option<OpId>,
    ) {
        let completions = op.map(|op| Completion::Peer { to: sent.from, op }).into_iter().collect();
        let sight = rooms.sight();
        let (target, state) = match sent.decode(sight.keyspaces) {
            Ok(decoded) => decoded,
            Err(refusal) => {
                if turn.mutant(Mutant::RefusalCostsActor) {
                    rooms.membership().renew(turn);
                }
                return rooms.complete(turn, completions, Err(refusal));
            }
        };
        if turn.mutant(Mutant::LateHintOverwrites) && !sight.primaries(&target).contains(&sent.from) {
            let durability = target.entry.settings.durability;
            return self.overwrite(turn, rooms, &target, sent.record, completions, durability);
        }
        Replica::tell_of_grave(turn, sight.graves, sent.from, &target, &state);
        self.take_in(turn, rooms, target, state, sent.record, completions);
    }

    /// Tells a peer that still holds what was collected here.
    pub(crate) fn tell_of_grave(
        turn: &mut Turn,
        graves: &Graves,
        to: NodeId,
        target: &Target,
        state: &KeyState,
    ) {
        if let Some(message) = graves.news_for(target, state).filter(|_| to != turn.config.node) {
            turn.send(to, Message::Fence(turn.plan, message));
        }
    }

    /// A state from elsewhere joins this node's own.
    pub(crate) fn take_in(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: Target,
        state: KeyState,
        record: Record,
        completions: Vec<Completion>,
    ) {
        if rooms.sight().is_foreign(&target) {
            return rooms.complete(turn, completions, Err(Refusal::NotHolder));
        }
        let Some((state, record)) = rooms.graves().sift(&target, state, record) else {
            // All members have agreed that all of the state is gone.
            return rooms.complete(turn, completions, Ok(()));
        };
        let KeyState::Lww(register) = &state else {
            if completions.is_empty() && self.is_held_back(&target) {
                return;
            }
            let job = Job::Sync { state, record: Some(record), completions };
            return self.enqueue(turn, rooms, target, Home::Object, job);
        };
        rooms.note_collectable(turn.now, &target, &state);
        if let Some((dot, _)) = &register.winner {
            rooms.membership().observe_dot(turn, *dot);
        }
        self.merge_register(turn, rooms, target, state, record, completions);
    }

    /// The scrub has judged: a peer's state takes the place of an own copy that `is_equal` in its causality, or does not decode.
    pub(crate) fn replace(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: Target,
        state: KeyState,
        record: Record,
        is_equal: bool,
    ) {
        if rooms.sight().is_foreign(&target) {
            return;
        }
        if let KeyState::Lww(_) = state {
            self.merge_register(turn, rooms, target, state, record, Vec::new());
        } else if is_equal {
            self.enqueue(turn, rooms, target, Home::Object, Job::Replace { state, record });
        } else if !self.active.contains_key(&target.storage_key) {
            // Nobody can do anything with a record that does not decode, so nobody's work is lost with it.
            self.met_on_disk(turn, rooms, &target, &state);
            self.overwrite(turn, rooms, &target, record, Vec::new(), Durability::Sync);
        }
    }

    fn merge_register(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: Target,
        state: KeyState,
        record: Record,
        completions: Vec<Completion>,
    ) {
        let mut register = ActiveKey::of_register(target, Home::Object);
        register.draft.replace(state, None);
        register.completions = completions;
        self.submit(turn, rooms, &mut register, record, &[]);
    }
}

impl ActiveKey {
    /// Joins a peer's state into the draft.
    pub(super) fn sync(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        incoming: KeyState,
        record: Option<Record>,
        completions: Vec<Completion>,
    ) {
        let Some(state) = self.draft.state_mut() else { return };
        rooms.membership().observe(turn, &incoming.seen(), &state.seen());
        let overwrite = match incoming {
            KeyState::Lattice(_) => turn.mutant(Mutant::LatticeOverwrite),
            _ => turn.mutant(Mutant::OverwriteInsteadOfSync),
        };
        if overwrite || state.is_empty() {
            self.draft.replace(incoming, record);
        } else {
            let before = state.clone();
            let reused = state.sync(&incoming);
            if *state != before {
                let mut record = record.filter(|_| *state == incoming);
                if state.may_be_too_large() {
                    let joined = record.get_or_insert_with(|| codec::record(state));
                    let size_bytes = joined.head.len() + joined.body.len();
                    if size_bytes > RECORD_BYTES_MAX {
                        *state = before;
                        turn.key_too_large(&self.draft.target, size_bytes);
                        return rooms.complete(turn, completions, Err(Refusal::TooLarge));
                    }
                }
                self.draft.changed(record);
            }
            turn.dots_reused(reused, &self.name);
        }
        jobs::extend(&mut self.completions, completions);
        self.resolve_by_mistake(turn, rooms.membership());
    }

    /// The bugs of a replica that resolves siblings.
    fn resolve_by_mistake(&mut self, turn: &mut Turn, membership: &mut Membership) {
        if turn.mutant(Mutant::CollapseEqualBytes)
            && let Some(KeyState::Causal(siblings)) = self.draft.state_mut()
        {
            siblings.collapse_equal();
        }
        if turn.mutant(Mutant::MergeOnEveryReplica)
            && self.draft.target.entry.settings.policy.plugin().is_some()
            && let Some(dot) = membership.mint(turn)
            && let Some(KeyState::Causal(siblings)) = self.draft.state_mut()
            && siblings.len_distinct(Millis(0)) > 1
            && let Some((_, version)) = siblings.values().last().cloned()
        {
            let seen = siblings.seen().clone();
            siblings.write(&seen, dot, seen.last(dot.actor), version);
            self.draft.changed(None);
        }
    }
}
