//! A copy is read: for an active key, or for a peer.
//!
//! In: answers of storage, peers' questions. Out: states, decoded or raw. Absent: quorums.

use super::{ActiveKey, Ask, Job, Neighbours, Replica, Task};
use crate::draft::Home;
use crate::event::{Effect, Record, StorageFailure};
use crate::handoff::Recipient;
use crate::id::{KeyspaceId, NodeId, OpId, Ticket};
use crate::leaf::Share;
use crate::message::{Message, ReadAnswer, Refusal};
use crate::placement::Copies;
use crate::request::Problem;
use crate::sight::Sight;
use crate::storage_key;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{Digest, KeyState, codec};
use bytes::Bytes;

/// A peer's question for a key's state, unless the state has this digest.
#[derive(Clone, Copy)]
pub(crate) struct PeerRead {
    pub(crate) from: NodeId,
    pub(crate) op: OpId,
    pub(crate) unless: Option<Digest>,
}

impl Replica {
    /// Asks for an active key's state.
    pub(super) fn load(&mut self, turn: &mut Turn, active: &mut ActiveKey) {
        active.draft.begin_reading();
        let name = active.name.clone();
        if active.draft.home != Home::Object {
            return self.asks.push(Ask::Gather(active.draft.target.clone(), Recipient::Active(name)));
        }
        let ticket = self.tasks.ticket(turn, Task::Load(name.clone()));
        turn.effects.push(Effect::Read { ticket, key: name });
    }

    /// Storage has read a record.
    pub(crate) fn read(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Load(name)) => {
                let Some(active) = self.active.get(&name) else { return };
                let value_bytes = result.iter().flatten().map(|record| record.body.len()).sum();
                let state = turn.state_of(active.draft.target.entry.settings.policy.kind(), &name, result);
                self.loaded(turn, rooms, &name, state, value_bytes);
            }
            Some(Task::Show(read)) => read.answer_from_disk(turn, &rooms.sight(), result),
            Some(Task::Store(_) | Task::Call { .. }) | None => {}
        }
    }

    /// An active key's state is known, or why not. Of an own copy: the body of its record has so many bytes.
    pub(crate) fn loaded(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        name: &Bytes,
        state: Result<KeyState, String>,
        value_bytes: usize,
    ) {
        let Some(mut active) = self.active.remove(name) else { return };
        assert_eq!(active.batches, 0, "a key is read only while no batch of the key is under way");
        let state = match state {
            Ok(state) => state,
            Err(reason) => return self.unreadable(turn, rooms, &mut active, &reason),
        };
        active.share = Some(Share::of(&active.draft.target.key, &state, value_bytes));
        active.draft.load(match active.draft.home {
            Home::Object => rooms.graves().unless_buried(name, state),
            Home::Hints(_) => state,
        });
        self.go_on(turn, rooms, active);
    }

    /// Damaged is never "not found": nothing is done with a key whose state cannot be read.
    fn unreadable(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        active: &mut ActiveKey,
        reason: &str,
    ) {
        self.tend_after_failure(turn, active);
        let operations = active.operations.drain(..).map(Job::Write);
        for job in operations.chain(std::iter::from_fn(|| active.jobs.pop())) {
            match job {
                Job::Write(op) => rooms.refuse(turn, op, Problem::Storage { reason: reason.to_owned() }),
                Job::Close(completion) => rooms.complete(turn, vec![completion], Err(Refusal::Storage)),
                Job::Sync { completions, .. } => rooms.complete(turn, completions, Err(Refusal::Storage)),
                Job::Replace { .. } | Job::Tend => {}
            }
        }
    }

    /// A peer asks for this node's copy, or, `as_stand_in`, for what this node keeps as hints.
    pub(crate) fn show(
        &mut self,
        turn: &mut Turn,
        sight: &Sight,
        read: PeerRead,
        keyspace: KeyspaceId,
        key: &[u8],
        as_stand_in: bool,
    ) {
        let Some(entry) = sight.keyspaces.by_id(keyspace).filter(|_| !key.is_empty()) else {
            return read.reply(turn, ReadAnswer::Refused(Refusal::UnknownKeyspace));
        };
        if as_stand_in {
            let PeerRead { from: to, op, unless } = read;
            return self.asks.push(Ask::Gather(Target::new(entry, key), Recipient::Peer { to, op, unless }));
        }
        let storage_key = storage_key::object(keyspace, key);
        if let Some(state) = self.state(&storage_key) {
            let answer = match sight.answers_in_full() {
                true => read.answer(state, || codec::record(state)),
                false => ReadAnswer::Refilling((!state.is_empty()).then(|| codec::record(state))),
            };
            return read.reply(turn, answer);
        }
        let ticket = self.tasks.ticket(turn, Task::Show(read));
        turn.effects.push(Effect::Read { ticket, key: storage_key });
    }
}

impl PeerRead {
    fn answer_from_disk(
        self,
        turn: &mut Turn,
        sight: &Sight,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let answer = match result {
            Ok(record) if !sight.answers_in_full() => match record.as_ref().map(codec::state) {
                Some(Err(_)) => ReadAnswer::Refused(Refusal::Storage),
                _ => ReadAnswer::Refilling(record),
            },
            Ok(None) => ReadAnswer::State(None),
            Ok(Some(record)) => match codec::state(&record) {
                Ok(state) => self.answer(&state, || record),
                Err(_) => ReadAnswer::Refused(Refusal::Storage),
            },
            Err(_) => ReadAnswer::Refused(Refusal::Storage),
        };
        self.reply(turn, answer);
    }

    fn answer(self, state: &KeyState, record: impl FnOnce() -> Record) -> ReadAnswer {
        if self.unless.is_some_and(|digest| digest == state.digest()) {
            return ReadAnswer::Same;
        }
        ReadAnswer::State((!state.is_empty()).then(record))
    }

    fn reply(self, turn: &mut Turn, answer: ReadAnswer) {
        turn.send(self.from, Message::ReadReply { plan: turn.plan, op: self.op, answer });
    }
}
