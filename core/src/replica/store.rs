//! A draft goes to the disk, and those who wait hear once it is durable.
//!
//! Siblings, lattices and registers take this one way, as own copies or as a stand-in's hints. In: drafts that changed, answers of
//! storage. Out: batches, each with its leaf and markers; acknowledgements. Absent: what a state becomes.

use super::{ActiveKey, Completion, Neighbours, Replica, Task, jobs};
use crate::anti_entropy::TreeWrite;
use crate::draft::{Draft, Home, Phase};
use crate::event::{Durability, Effect, Record, WriteOp};
use crate::handoff::Kept;
use crate::id::{Millis, NodeId, Ticket};
use crate::leaf::Share;
use crate::message::Refusal;
use crate::mutant::Mutant;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::KeyState;
use bytes::Bytes;

/// A write to storage that is under way.
pub(super) struct Batch {
    of: Of,
    pub(super) completions: Vec<Completion>,
    leaf: Option<TreeWrite>,
}

/// Which key a batch keeps busy.
enum Of {
    /// The active key of this name.
    Active(Bytes),
    /// The register under this storage key, which was not read.
    Unread(Bytes),
    Nobody,
}

impl Batch {
    pub(super) fn of_hints(kept: Vec<Kept>) -> Batch {
        Batch {
            of: Of::Nobody,
            completions: kept.into_iter().map(Completion::HintStored).collect(),
            leaf: None,
        }
    }
}

impl Replica {
    /// Sends a draft's own writes to the other replicas, stores the draft if it changed, and sees to all who wait for it.
    pub(super) fn store(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, active: &mut ActiveKey) {
        let draft = &mut active.draft;
        if draft.is_dirty() && active.share.is_some() {
            prune(turn.now, &rooms.sight(), draft);
        }
        if let (Phase::Changed, Some(state)) = (draft.phase(), draft.state()) {
            rooms.note_collectable(turn.now, &draft.target, state);
        }
        if (draft.is_dirty() || !draft.unsent.is_empty())
            && let Some(record) = draft.record()
        {
            let mut markers = Vec::new();
            if !draft.unsent.is_empty() {
                let replication;
                (replication, markers) = rooms.replicate(turn, draft, &record);
                draft.unsent.clear();
                active.completions.push(Completion::Own { replication, actor: rooms.membership().actor() });
            }
            if draft.is_dirty() {
                return self.submit(turn, rooms, active, record, &markers);
            }
            self.mark(turn, rooms, &draft.target, &markers);
        }
        assert_eq!(draft.phase(), Phase::Clean, "nothing is acknowledged that storage was not handed");
        // What the completions wait for is durable, or is in the last batch.
        let waiting = std::mem::take(&mut active.completions);
        match active.last_batch.filter(|_| !waiting.is_empty()).and_then(|ticket| self.tasks.get_mut(ticket))
        {
            Some(Task::Store(batch)) => jobs::extend(&mut batch.completions, waiting),
            _ => rooms.complete(turn, waiting, Ok(())),
        }
    }

    /// Hands storage a changed draft, whose bytes are `record`, with markers for these primaries.
    pub(super) fn submit(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        active: &mut ActiveKey,
        record: Record,
        markers: &[NodeId],
    ) {
        let (ops, kept, leaf) = match &active.draft.home {
            Home::Object => {
                let (mut ops, leaf) = active.ops_of_object(turn, rooms, record);
                let (markers, kept) = rooms.keep_markers(turn, &active.draft.target, markers);
                ops.extend(markers);
                (ops, kept, Some(leaf))
            }
            Home::Hints(primaries) => {
                debug_assert!(markers.is_empty(), "only a primary keeps markers");
                let Some((ops, kept)) = rooms.keep_hints(turn, &active.draft.target, primaries, &record)
                else {
                    // A stand-in without room does not count itself, and forgets the state.
                    active.completions.clear();
                    return active.draft.lose();
                };
                (ops, kept, None)
            }
        };
        let mut completions = std::mem::take(&mut active.completions);
        completions.extend(kept.into_iter().map(Completion::HintStored));
        let of = match (active.share, &active.draft.home) {
            (Some(_), _) => Of::Active(active.name.clone()),
            (None, Home::Object) => Of::Unread(active.draft.target.storage_key.clone()),
            (None, Home::Hints(_)) => Of::Nobody,
        };
        if turn.mutant(Mutant::AckBeforeDurable) && !matches!(of, Of::Nobody) {
            rooms.complete(turn, std::mem::take(&mut completions), Ok(()));
        }
        let durability = match active.draft.phase() {
            Phase::Removed => Durability::Sync,
            _ => active.draft.target.entry.settings.durability,
        };
        active.draft.submitted();
        active.batches += 1;
        active.last_batch = Some(self.send_to_disk(turn, Batch { of, completions, leaf }, ops, durability));
    }

    /// Puts a record in the place of an own copy that was not read.
    pub(super) fn overwrite(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        target: &Target,
        record: Record,
        completions: Vec<Completion>,
        durability: Durability,
    ) {
        let (leaf_op, leaf) = rooms.change_leaf(target, None);
        let ops =
            [WriteOp::Put { key: target.storage_key.clone(), record }].into_iter().chain(leaf_op).collect();
        self.send_to_disk(turn, Batch { of: Of::Nobody, completions, leaf: Some(leaf) }, ops, durability);
    }

    pub(super) fn send_to_disk(
        &mut self,
        turn: &mut Turn,
        batch: Batch,
        ops: Vec<WriteOp>,
        durability: Durability,
    ) -> Ticket {
        debug_assert!(!ops.is_empty(), "an acknowledgement waits for a batch that holds something");
        let ticket = self.tasks.ticket(turn, Task::Store(batch));
        turn.effects.push(Effect::Write { ticket, ops, durability });
        ticket
    }

    /// A batch is durable, or has failed.
    pub(crate) fn written(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        ticket: Ticket,
        is_ok: bool,
    ) {
        let Some(Task::Store(Batch { of, completions, leaf })) = self.tasks.remove(ticket) else { return };
        rooms.membership().state_stored();
        if let Some(leaf) = leaf {
            rooms.leaf_written(leaf, is_ok);
        }
        let Of::Active(name) = of else {
            return rooms.complete(turn, completions, if is_ok { Ok(()) } else { Err(Refusal::Storage) });
        };
        let mut active =
            self.active.remove(&name).expect("a key stays active while its batches are under way");
        assert!(active.batches > 0, "an active key counts each of its batches");
        active.batches -= 1;
        match is_ok {
            true => rooms.complete(turn, completions, Ok(())),
            false => self.batch_failed(turn, rooms, &mut active, completions),
        }
        self.go_on(turn, rooms, active);
    }

    /// The disk does not hold what the draft holds. The draft goes, and with the draft all that waited to be told or sent.
    fn batch_failed(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        active: &mut ActiveKey,
        mut completions: Vec<Completion>,
    ) {
        active.draft.lose();
        // The dot of an operation that the plugin was shown follows one that may be lost: the plugin is asked anew.
        if let Some(applying) = active.call.as_ref().and_then(|call| call.applying()) {
            active.operations.push_front(applying.op);
            self.end_call(turn, active);
        }
        let mut unsent = Vec::new();
        if !turn.mutant(Mutant::LostWritesAcknowledged) {
            completions.append(&mut active.completions);
            unsent = std::mem::take(&mut active.draft.unsent);
        }
        // Dots of this actor may be elsewhere, or were shown, and are not on the disk. What peers sent has no such dots.
        let own = rooms.membership().actor();
        let is_own =
            |completion: &Completion| matches!(completion, Completion::Own { actor, .. } if *actor == own);
        if completions.iter().any(is_own) || !unsent.is_empty() {
            rooms.membership().renew(turn);
        }
        rooms.complete(turn, completions, Err(Refusal::Storage));
        unsent.into_iter().for_each(|op| rooms.give_up(turn, op));
        self.tend_after_failure(turn, active);
    }

    /// The storage keys of the registers that are being written.
    pub(super) fn registers(&self) -> impl Iterator<Item = &Bytes> {
        self.tasks.iter().filter_map(|task| match task {
            Task::Store(Batch { of: Of::Unread(key), .. }) => Some(key),
            _ => None,
        })
    }
}

impl ActiveKey {
    /// What a batch holds of an own copy: the key, its leaf, and for a register perhaps a new bound of stamps.
    fn ops_of_object(
        &mut self,
        turn: &Turn,
        rooms: &mut impl Neighbours,
        record: Record,
    ) -> (Vec<WriteOp>, TreeWrite) {
        let (target, key) = (&self.draft.target, self.draft.target.storage_key.clone());
        rooms.graves().touch(&key);
        let state = self.draft.state().filter(|_| self.draft.phase() != Phase::Removed);
        let before = self.share;
        self.share = before
            .map(|_| state.map_or(Share::NONE, |state| Share::of(&target.key, state, record.body.len())));
        let (leaf_op, leaf) = rooms.change_leaf(target, before.zip(self.share));
        let (op, bound) = match (state, before) {
            (None, _) => (WriteOp::Remove { key }, None),
            (Some(_), Some(_)) => (WriteOp::Put { key, record }, None),
            (Some(KeyState::Lww(register)), None) => {
                let bound = rooms.membership().register_stamped(register.stamp());
                match turn.mutant(Mutant::LastArrivalWins) {
                    true => (WriteOp::Put { key, record }, bound),
                    false => (WriteOp::Merge { key, record }, bound),
                }
            }
            (Some(_), None) => unreachable!("R15: only a register is written unread"),
        };
        ([op].into_iter().chain(leaf_op).chain(bound).collect(), leaf)
    }
}

/// A state that is stored anyway loses the values that have expired, and the actors that were retired.
fn prune(now: Millis, sight: &Sight, draft: &mut Draft) {
    if draft.state_mut().is_some_and(|state| state.drop_expired(sight.membership.wall_time(now))) {
        draft.changed(None);
    }
    if let Some(shorter) =
        draft.state().and_then(|state| sight.graves.shortened(&draft.target.storage_key, state))
    {
        draft.replace(shorter, None);
    }
}
