//! A copy is read: for an active key, or for a peer.
//!
//! In: answers of storage, peers' questions. Out: states, decoded or raw. Absent: quorums.

use super::{Home, Job};
use crate::anti_entropy::leaf::Share;
use crate::event::{Effect, Effects, Record, StorageFailure};
use crate::handoff::Wanted;
use crate::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::message::{Message, ReadAnswer, Refusal};
use crate::mutant::Mutant;
use crate::node::{Node, Purpose};
use crate::request::Problem;
use crate::storage_key;
use crate::target::Target;
use crate::version::{Digest, KeyState, codec};
use bytes::Bytes;

impl Node {
    /// An active key's state has been read.
    pub(crate) fn active_loaded(
        &mut self,
        now: Millis,
        storage_key: Bytes,
        result: Result<Option<Record>, StorageFailure>,
        effects: &mut Effects,
    ) {
        let Some(active) = self.active.get(&storage_key) else { return };
        let kind = active.target.entry.settings.policy.kind();
        let mut turn = self.desk.turn(now, &self.config, &mut self.counters, effects);
        let result = turn.state_of(kind, &storage_key, result);
        self.active_decoded(now, storage_key, result, effects);
    }

    /// An active key's state is known, or why not.
    pub(crate) fn active_decoded(
        &mut self,
        now: Millis,
        storage_key: Bytes,
        result: Result<KeyState, String>,
        effects: &mut Effects,
    ) {
        if result.is_err() {
            self.tend_after_failure(now, &storage_key);
        }
        let Some(mut active) = self.active.remove(&storage_key) else { return };
        active.is_reading = false;
        match result {
            Ok(state) => {
                active.share = Share::of(&active.target.key, &state);
                active.state = Some(match active.home {
                    Home::Object => self.fence.graves.unless_buried(&storage_key, state),
                    Home::Hints(_) => state,
                });
                self.active.insert(storage_key.clone(), active);
                self.work(now, storage_key, effects);
            }
            // Never "not found": nothing is done with a key whose state cannot be read.
            Err(reason) => {
                for (op, _) in std::mem::take(&mut active.operations) {
                    self.write_failed(op, Problem::Storage { reason: reason.clone() }, effects);
                }
                while let Some(job) = active.jobs.pop() {
                    match job {
                        Job::Close { completion } => {
                            self.complete(vec![completion], Err(Refusal::Storage), effects);
                        }
                        Job::Sync { completions, .. } => {
                            self.complete(completions, Err(Refusal::Storage), effects);
                        }
                        Job::Replace { .. } | Job::Tend => {}
                        Job::Write { op, .. } => {
                            self.write_failed(op, Problem::Storage { reason: reason.clone() }, effects);
                        }
                    }
                }
            }
        }
    }

    /// A peer asks for this node's copy, or, `as_stand_in`, for what it keeps as hints.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(crate) fn peer_read(
        &mut self,
        now: Millis,
        from: NodeId,
        op: OpId,
        keyspace: KeyspaceId,
        key: Bytes,
        unless: Option<Digest>,
        as_stand_in: bool,
        effects: &mut Effects,
    ) {
        let Some(entry) = self.keyspaces.by_id(keyspace).filter(|_| !key.is_empty()) else {
            let answer = ReadAnswer::Refused(Refusal::UnknownKeyspace);
            effects.push(Effect::Send { to: from, message: Message::ReadReply { op, answer } });
            return;
        };
        if as_stand_in {
            let target = Target::new(entry, &key);
            return self.enter_hints(now, effects, |hints, turn, place| {
                hints.gather(turn, place, &target, Wanted::Peer { to: from, op, unless })
            });
        }
        let storage_key = storage_key::object(keyspace, &key);
        if let Some(state) = self.loaded(&storage_key) {
            let answer = match self.answers_in_full() {
                true => read_answer(state, unless, || codec::record(state)),
                false => ReadAnswer::Refilling((!state.is_empty()).then(|| codec::record(state))),
            };
            effects.push(Effect::Send { to: from, message: Message::ReadReply { op, answer } });
            return;
        }
        let ticket = self.ticket(Purpose::PeerRead { to: from, op, unless });
        effects.push(Effect::Read { ticket, key: storage_key });
    }

    /// Whether what this node does not hold says that there is none: it does not while its disk is being refilled (R17).
    pub(crate) fn answers_in_full(&self) -> bool {
        !self.membership.is_refilling() || self.mutant(Mutant::RefillingAnswers)
    }

    /// Its copy has been read.
    pub(crate) fn peer_read_done(
        &mut self,
        to: NodeId,
        op: OpId,
        unless: Option<Digest>,
        result: Result<Option<Record>, StorageFailure>,
        effects: &mut Effects,
    ) {
        let in_full = self.answers_in_full();
        let answer = match result {
            Ok(record) if !in_full => match record.as_ref().map(codec::state) {
                Some(Err(_)) => ReadAnswer::Refused(Refusal::Storage),
                _ => ReadAnswer::Refilling(record),
            },
            Ok(None) => ReadAnswer::State(None),
            Ok(Some(record)) => match codec::state(&record) {
                Ok(state) => read_answer(&state, unless, || record),
                Err(_) => ReadAnswer::Refused(Refusal::Storage),
            },
            Err(_) => ReadAnswer::Refused(Refusal::Storage),
        };
        effects.push(Effect::Send { to, message: Message::ReadReply { op, answer } });
    }
}

fn read_answer(state: &KeyState, unless: Option<Digest>, record: impl FnOnce() -> Record) -> ReadAnswer {
    if unless.is_some_and(|digest| digest == state.digest()) {
        return ReadAnswer::Same;
    }
    ReadAnswer::State((!state.is_empty()).then(record))
}
