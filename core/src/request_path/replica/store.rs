//! Writes drafts to storage, and sends acknowledgements once they are durable.
//!
//! Siblings, lattices and `lww` keys all use this path, as local copies or as hints. Each batch also contains
//! the key's Merkle leaf update, its markers and its entry in the change log.

use super::{Action, ActiveKey, Completion, Neighbours, Replica, Task, jobs};
use crate::base::id::{Millis, NodeId, Ticket};
use crate::base::mutant::mutant;
use crate::model::leaf::Share;
use crate::model::target::Target;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{Durability, Effect, Record, WriteOp};
use crate::protocol::message::Refusal;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Destination, Draft, Phase};
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::TreeWrite;
use crate::services::handoff::Kept;
use bytes::Bytes;

/// A storage write in flight.
pub(super) struct Batch {
    busy_key: BusyKey,
    pub(super) completions: Vec<Completion>,
    leaf: Option<TreeWrite>,
    /// Whether the batch holds only votes, which change nothing for watchers.
    is_only_vote: bool,
}

/// The key that a batch keeps busy.
enum BusyKey {
    /// The named active key.
    Active(Bytes),
    /// The `lww` key with this storage key, which was not loaded, and the record that is merged into it.
    Unread(Bytes, Box<Record>),
    /// No key, but the copy at this storage key is replaced.
    Replaced(Bytes),
    Nobody,
}

impl Batch {
    pub(super) fn of_hints(kept: Vec<Kept>) -> Batch {
        Batch {
            busy_key: BusyKey::Nobody,
            completions: kept.into_iter().map(Completion::HintStored).collect(),
            leaf: None,
            is_only_vote: false,
        }
    }
}

impl Replica {
    /// Replicates a draft's local writes, stores the draft if it changed, and arranges for its waiters to be
    /// notified.
    pub(super) fn store(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        active: &mut ActiveKey,
    ) {
        let draft = &mut active.draft;
        if draft.is_dirty() && active.share.is_some() {
            prune(ctx.now, &components.cluster_view(), draft);
        }
        if let (Phase::Changed, Some(state)) = (draft.phase(), draft.state()) {
            components.note_collectable(ctx.now, &draft.target, state);
        }
        if (draft.is_dirty() || !draft.unsent.is_empty())
            && let Some(record) = draft.record()
        {
            let mut markers = Vec::new();
            if !draft.unsent.is_empty() {
                let sent = components.replicate(ctx, draft, &record);
                markers = sent.markers;
                if sent.is_whole {
                    // These writes may have a context, which a part would lose.
                    active.stored = None;
                }
                draft.unsent.clear();
                active.completions.push(Completion::Own {
                    replication: sent.replication,
                    actor: components.membership().actor(),
                });
            }
            if draft.is_dirty() {
                if active.share.is_none() && draft.destination == Destination::Object {
                    return self.submit_register(ctx, components, active, record, &markers);
                }
                return self.submit(ctx, components, active, record, &markers);
            }
            self.mark(ctx, components, &draft.target, &markers);
        }
        assert_eq!(draft.phase(), Phase::Clean, "nothing is acknowledged before it is submitted to storage");
        // What the completions wait for is durable, or is in the last batch.
        let waiting = std::mem::take(&mut active.completions);
        match active.last_batch.filter(|_| !waiting.is_empty()).and_then(|ticket| self.tasks.get_mut(ticket))
        {
            Some(Task::Store(batch)) => jobs::extend(&mut batch.completions, waiting),
            _ => components.complete(ctx, waiting, Ok(())),
        }
    }

    /// Submits a changed draft, encoded as `record`, together with markers for these primaries.
    pub(super) fn submit(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        active: &mut ActiveKey,
        record: Record,
        markers: &[NodeId],
    ) {
        let busy_key = match (active.share, &active.draft.destination) {
            (Some(_), _) => BusyKey::Active(active.name.clone()),
            (None, Destination::Object) => {
                BusyKey::Unread(active.draft.target.storage_key.clone(), Box::new(record.clone()))
            }
            (None, Destination::Hints(_)) => BusyKey::Nobody,
        };
        let (mut ops, kept, leaf) = match &active.draft.destination {
            Destination::Object => {
                let (mut ops, leaf) = active.ops_of_object(ctx, components, record);
                let (markers, kept) = components.keep_markers(ctx, &active.draft.target, markers);
                ops.extend(markers);
                (ops, kept, Some(leaf))
            }
            Destination::Hints(primaries) => {
                debug_assert!(markers.is_empty(), "only a primary keeps markers");
                let Some((ops, kept)) = components.keep_hints(ctx, &active.draft.target, primaries, &record)
                else {
                    // A fallback replica without space for hints discards the state and does not count
                    // itself.
                    active.completions.clear();
                    return active.draft.lose();
                };
                (ops, kept, None)
            }
        };
        let mut completions = std::mem::take(&mut active.completions);
        completions.extend(kept.into_iter().map(Completion::HintStored));
        let has_vote = completions.iter().any(|completion| matches!(completion, Completion::Vote { .. }));
        if mutant!(ctx, AckBeforeDurable) && !matches!(busy_key, BusyKey::Nobody) {
            components.complete(ctx, std::mem::take(&mut completions), Ok(()));
        }
        let durability = match active.draft.phase() {
            // Two checked writes could both win if a replica forgot its vote.
            _ if has_vote => Durability::Sync,
            Phase::Removed => Durability::Sync,
            _ if active.draft.target.entry.settings.is_restoring() => Durability::Sync,
            _ => active.draft.target.entry.settings.durability,
        };
        let draft = &active.draft;
        let is_only_vote = draft.is_only_vote();
        let ticket = self.tasks.ticket(ctx, Task::Store(Batch { busy_key, completions, leaf, is_only_vote }));
        if draft.is_logged && draft.destination == Destination::Object {
            let state = draft.state().filter(|_| draft.phase() != Phase::Removed);
            ops.extend(components.log_change(ctx, ticket, &draft.target, state));
        }
        ctx.effects.push(Effect::Write { ticket, ops, durability });
        active.draft.submitted();
        active.batches += 1;
        active.last_batch = Some(ticket);
    }

    /// Overwrites a local copy without reading it.
    pub(super) fn overwrite(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: &Target,
        record: Record,
        completions: Vec<Completion>,
        durability: Durability,
    ) {
        let (leaf_op, leaf) = components.change_leaf(target, None);
        let busy_key = BusyKey::Replaced(target.storage_key.clone());
        let batch = Batch { busy_key, completions, leaf: Some(leaf), is_only_vote: false };
        let ticket = self.tasks.ticket(ctx, Task::Store(batch));
        let mut ops = vec![WriteOp::Put { key: target.storage_key.clone(), record }];
        ops.extend(leaf_op.into_iter().chain(components.log_change(ctx, ticket, target, None)));
        ctx.effects.push(Effect::Write { ticket, ops, durability });
    }

    pub(super) fn send_to_disk(
        &mut self,
        ctx: &mut StepContext,
        batch: Batch,
        ops: Vec<WriteOp>,
        durability: Durability,
    ) {
        debug_assert!(!ops.is_empty(), "an acknowledgement waits for a batch that holds something");
        let ticket = self.tasks.ticket(ctx, Task::Store(batch));
        ctx.effects.push(Effect::Write { ticket, ops, durability });
    }

    /// Handles the completion or failure of a batch.
    pub(crate) fn written(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        ticket: Ticket,
        is_ok: bool,
    ) {
        let Some(Task::Store(Batch { busy_key, completions, leaf, is_only_vote })) =
            self.tasks.remove(ticket)
        else {
            return;
        };
        components.membership().state_stored();
        if let BusyKey::Unread(key, _) = &busy_key {
            self.register_written(key);
        }
        if let Some(leaf) = leaf {
            components.leaf_written(leaf, is_ok);
            if let BusyKey::Active(key) | BusyKey::Unread(key, _) | BusyKey::Replaced(key) = &busy_key
                && !is_only_vote
            {
                self.actions.push(Action::Stored(key.clone()));
            }
        }
        let BusyKey::Active(name) = busy_key else {
            components.complete(ctx, completions, if is_ok { Ok(()) } else { Err(Refusal::Storage) });
            if let BusyKey::Unread(key, _) = &busy_key {
                self.work(ctx, components, key);
            }
            return;
        };
        let mut active =
            self.active.remove(&name).expect("a key stays active while its batches are in flight");
        assert!(active.batches > 0, "an active key counts each of its batches");
        active.batches -= 1;
        match is_ok {
            true => components.complete(ctx, completions, Ok(())),
            false => self.batch_failed(ctx, components, &mut active, completions),
        }
        self.advance(ctx, components, active);
    }

    /// Discards a draft that did not reach the disk, and fails its pending acknowledgements and unsent
    /// writes.
    fn batch_failed(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        active: &mut ActiveKey,
        mut completions: Vec<Completion>,
    ) {
        active.draft.lose();
        // The operation in flight has a dot that follows one that may be lost, so the plugin must be called
        // again.
        if let Some(applying) = active.call.as_ref().and_then(|call| call.applying()) {
            active.operations.push_front(applying.op);
            self.end_call(ctx, active);
        }
        completions.append(&mut active.completions);
        let unsent = std::mem::take(&mut active.draft.unsent);
        // Other nodes or clients may have seen dots of this actor that are not on disk, so the actor must be
        // replaced. States from peers contain no such dots.
        let own = components.membership().actor();
        let is_own =
            |completion: &Completion| matches!(completion, Completion::Own { actor, .. } if *actor == own);
        if completions.iter().any(is_own) || !unsent.is_empty() {
            components.membership().renew(ctx);
        }
        components.complete(ctx, completions, Err(Refusal::Storage));
        unsent.into_iter().for_each(|op| components.give_up(ctx, op));
        self.retry_operands_after_failure(ctx, active);
    }

    /// Returns the storage keys of the `lww` keys that are being written.
    pub(super) fn registers(&self) -> impl Iterator<Item = &Bytes> {
        self.register_writes().map(|(key, _)| key)
    }

    /// Returns the storage key and record of each `lww` write that is in flight or waits for a head.
    pub(super) fn register_writes(&self) -> impl Iterator<Item = (&Bytes, &Record)> {
        let submitted = self.tasks.iter().filter_map(|task| match task {
            Task::Store(Batch { busy_key: BusyKey::Unread(key, record), .. }) => Some((key, &**record)),
            _ => None,
        });
        let waiting = self.head_reads.iter().flat_map(|(key, read)| read.records().map(move |it| (key, it)));
        submitted.chain(waiting)
    }
}

impl ActiveKey {
    /// Returns the operations that store a local copy: the key, its Merkle leaf and, for an `lww` key,
    /// possibly a new timestamp bound.
    fn ops_of_object(
        &mut self,
        ctx: &StepContext,
        components: &mut impl Neighbours,
        record: Record,
    ) -> (Vec<WriteOp>, TreeWrite) {
        let (target, key) = (&self.draft.target, self.draft.target.storage_key.clone());
        components.gc_markers().touch(&key);
        let state = self.draft.state().filter(|_| self.draft.phase() != Phase::Removed);
        let before = self.share;
        self.share = before
            .map(|_| state.map_or(Share::NONE, |state| Share::of(&target.key, state, record.body.len())));
        let (leaf_op, leaf) = components.change_leaf(target, before.zip(self.share).or(self.merged_shares));
        let is_large = record.body.len() > ctx.config.rewritten_bytes_max;
        let op = match (state, before) {
            (None, _) => WriteOp::Remove { key },
            (Some(_), Some(before)) => match self.change_alone().filter(|_| before != Share::NONE) {
                Some(change) => WriteOp::Merge { key, record: codec::record(&change) },
                None => WriteOp::Put { key, record },
            },
            (Some(KeyState::Lww(_)), None) => WriteOp::Merge { key, record },
            (Some(_), None) => unreachable!("R15: only an `lww` key is written without a read"),
        };
        let bound = match state {
            Some(KeyState::Lww(register)) => components.membership().register_stamped(register.stamp()),
            _ => None,
        };
        self.stored = match state {
            Some(KeyState::Causal(siblings)) if is_large && siblings.len() > 1 => Some(siblings.clone()),
            _ => None,
        };
        ([op].into_iter().chain(leaf_op).chain(bound).collect(), leaf)
    }

    /// Returns a state that can be merged into the stored one, so that unchanged values are not written again: a
    /// vote, or the new ones of several siblings.
    fn change_alone(&self) -> Option<KeyState> {
        // A merge relies on the stored state, which an earlier batch could still fail to write.
        if self.batches > 0 {
            return None;
        }
        match self.draft.state()? {
            state if self.draft.is_only_vote() => Some(match state.open_proposal() {
                Some(_) => KeyState::empty(state.kind()).with_consensus(state.consensus().cloned()),
                None => KeyState::of_promise(state.kind(), state.ballots().0),
            }),
            KeyState::Causal(siblings) => siblings.added_to(self.stored.as_ref()?).map(KeyState::Causal),
            _ => None,
        }
    }
}

/// Removes expired values and retired actors from a state that is being stored anyway.
fn prune(now: Millis, cluster_view: &ClusterView, draft: &mut Draft) {
    let is_logged = draft.is_logged;
    if draft.state_mut().is_some_and(|state| state.drop_expired(cluster_view.membership.wall_time(now))) {
        draft.changed(None);
    }
    if let Some(shorter) =
        draft.state().and_then(|state| cluster_view.gc_markers.shortened(&draft.target.storage_key, state))
    {
        draft.replace(shorter, None);
    }
    draft.is_logged = is_logged;
}
