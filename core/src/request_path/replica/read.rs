//! Reads the local copy of a key, to load an active key or to serve a peer.

use super::{Action, ActiveKey, Job, Neighbours, Replica, Task};
use crate::base::id::{KeyspaceId, NodeId, OpId, Ticket};
use crate::base::ring::Slot;
use crate::cluster::placement::Copies;
use crate::model::leaf::Share;
use crate::model::request::Problem;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, codec};
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::protocol::message::{Message, ReadAnswer, Refusal};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::Destination;
use crate::runtime::step::StepContext;
use crate::services::handoff::Recipient;
use bytes::Bytes;

/// A peer's request for a key's state. The state is omitted if its digest equals `unless`.
#[derive(Clone, Copy)]
pub(crate) struct PeerRead {
    pub(crate) from: NodeId,
    pub(crate) op: OpId,
    pub(crate) unless: Option<Digest>,
    /// Whether the read counts only this datacenter.
    pub(crate) is_local: bool,
    /// Whether the slot was not yet rebuilt when the read began. Set by [`Replica::serve_read`].
    pub(crate) began_incomplete: bool,
    /// Whether only the state on disk may be returned.
    pub(crate) is_durable: bool,
}

impl Replica {
    /// Starts reading an active key's state.
    pub(super) fn load(&mut self, ctx: &mut StepContext, active: &mut ActiveKey) {
        active.draft.begin_reading();
        let name = active.name.clone();
        if active.draft.destination != Destination::Object {
            return self.actions.push(Action::Gather(active.draft.target.clone(), Recipient::Active(name)));
        }
        if !active.may_need_only_head() {
            return self.load_whole(ctx, name);
        }
        let ticket = self.tasks.ticket(ctx, Task::LoadHead(name.clone()));
        ctx.effects.push(Effect::ReadHead { ticket, key: name });
    }

    /// Reads the local copy of the named active key, with its values.
    pub(super) fn load_whole(&mut self, ctx: &mut StepContext, name: Bytes) {
        let ticket = self.tasks.ticket(ctx, Task::Load(name.clone()));
        ctx.effects.push(Effect::Read { ticket, key: name });
    }

    /// Handles the result of a storage read.
    pub(crate) fn read(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Load(name)) => {
                let Some(active) = self.active.get(&name) else { return };
                let value_bytes = result.iter().flatten().map(|record| record.body.len()).sum();
                let state = ctx.state_of(active.draft.target.entry.settings.policy.kind(), &name, result);
                self.loaded(ctx, components, &name, state, value_bytes);
            }
            Some(Task::LoadHead(name)) => self.head_loaded(ctx, components, name, result),
            Some(Task::RegisterHead(key)) => self.register_head_read(ctx, components, (ticket, key), result),
            Some(Task::PeerHead(read, key)) => {
                self.compare_head(ctx, &components.cluster_view(), (read, key), result)
            }
            Some(Task::PeerRead(read, slot)) => {
                read.answer_from_disk(ctx, &components.cluster_view(), slot, result)
            }
            Some(Task::PassOn(relayed)) => self.pass_on_stored(ctx, components, *relayed, result),
            Some(Task::Store(_) | Task::Call { .. }) | None => {}
        }
    }

    /// Continues an active key whose state was read, or could not be. For a local copy, `value_bytes` is the
    /// size of the record's body.
    pub(crate) fn loaded(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        name: &Bytes,
        state: Result<KeyState, String>,
        value_bytes: usize,
    ) {
        let Some(mut active) = self.active.remove(name) else { return };
        assert_eq!(active.batches, 0, "a key is read only while none of its batches is in flight");
        let state = match state {
            Ok(state) => state,
            Err(reason) => return self.unreadable(ctx, components, &mut active, &reason),
        };
        active.share = Some(Share::of(&active.draft.target.key, &state, value_bytes));
        active.stored = match &state {
            KeyState::Causal(siblings) if value_bytes > ctx.config.rewritten_bytes_max => {
                Some(siblings.clone())
            }
            _ => None,
        };
        active.draft.load(match active.draft.destination {
            Destination::Object => components.gc_markers().or_reaped_state(name, state),
            Destination::Hints(_) => state,
        });
        self.advance(ctx, components, active);
    }

    /// Fails all work on a key whose state cannot be read. A damaged key must never be treated as "not
    /// found".
    fn unreadable(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        active: &mut ActiveKey,
        reason: &str,
    ) {
        self.retry_operands_after_failure(ctx, active);
        let operations = active.operations.drain(..).map(Job::Write);
        for job in operations.chain(std::iter::from_fn(|| active.jobs.pop())) {
            match job {
                Job::Write(op) => components.refuse(ctx, op, Problem::Storage { reason: reason.to_owned() }),
                Job::Close(completion) => components.complete(ctx, vec![completion], Err(Refusal::Storage)),
                Job::Sync { completions, .. } => components.complete(ctx, completions, Err(Refusal::Storage)),
                Job::BeginRound(round) => drop(components.own_copy_loaded(ctx, round, None)),
                Job::Vote(request) => request.refuse(ctx),
                Job::Commit { writes, .. } => writes.into_iter().for_each(|op| components.give_up(ctx, op)),
                Job::Replace { .. } | Job::ProcessOperands => {}
            }
        }
    }

    /// Serves a peer's read from the local copy or, if `as_fallback` is set, from hints.
    pub(crate) fn serve_read(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        mut read: PeerRead,
        keyspace: KeyspaceId,
        key: &[u8],
        as_fallback: bool,
    ) {
        let Some(entry) = cluster_view.metadata_service.by_id(keyspace).filter(|_| !key.is_empty()) else {
            return read.reply(ctx, ReadAnswer::Refused(Refusal::UnknownKeyspace));
        };
        if as_fallback {
            let PeerRead { from: to, op, unless, .. } = read;
            return self
                .actions
                .push(Action::Gather(Target::new(entry, key), Recipient::Peer { to, op, unless }));
        }
        let storage_key = storage_key::object(keyspace, key);
        let slot = (keyspace, storage_key::slot_at(&storage_key));
        read.began_incomplete = !cluster_view.has_complete_data(slot, read.is_local);
        if let Some(state) = self.state(&storage_key).filter(|_| !read.is_durable) {
            let answer = match read.counts(cluster_view, slot) {
                true => read.answer(state, || codec::record(state)),
                false => ReadAnswer::Rebuilding((!state.is_empty()).then(|| codec::record(state))),
            };
            return read.reply(ctx, answer);
        }
        if read.unless.is_some() {
            let ticket = self.tasks.ticket(ctx, Task::PeerHead(read, storage_key.clone()));
            return ctx.effects.push(Effect::ReadHead { ticket, key: storage_key });
        }
        let ticket = self.tasks.ticket(ctx, Task::PeerRead(read, slot));
        ctx.effects.push(Effect::Read { ticket, key: storage_key });
    }
}

impl PeerRead {
    /// Returns whether the answer counts for a quorum. The disk may have been read at any time since the read began.
    pub(super) fn counts(self, cluster_view: &ClusterView, slot: (KeyspaceId, Slot)) -> bool {
        !self.began_incomplete && cluster_view.has_complete_data(slot, self.is_local)
    }

    pub(super) fn answer_from_disk(
        self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        slot: (KeyspaceId, Slot),
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let answer = match result {
            Ok(record) if !self.counts(cluster_view, slot) => match record.as_ref().map(codec::state) {
                Some(Err(_)) => ReadAnswer::Refused(Refusal::Storage),
                _ => ReadAnswer::Rebuilding(record),
            },
            Ok(None) => ReadAnswer::State(None),
            Ok(Some(record)) => match codec::state(&record) {
                Ok(state) => self.answer(&state, || record),
                Err(_) => ReadAnswer::Refused(Refusal::Storage),
            },
            Err(_) => ReadAnswer::Refused(Refusal::Storage),
        };
        self.reply(ctx, answer);
    }

    fn answer(self, state: &KeyState, record: impl FnOnce() -> Record) -> ReadAnswer {
        if self.unless.is_some_and(|digest| digest == state.digest_of_versions()) {
            return ReadAnswer::Same;
        }
        ReadAnswer::State((!state.is_unwritten()).then(record))
    }

    pub(super) fn reply(self, ctx: &mut StepContext, answer: ReadAnswer) {
        ctx.send(self.from, Message::ReadReply { plan: ctx.plan, op: self.op, answer });
    }
}
