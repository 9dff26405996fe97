//! Merges states from other nodes into the local copy, for replication, hint replay and repair.

use super::{ActiveKey, Completion, Job, Neighbours, Replica, jobs};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::limits::RECORD_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::cluster::metadata::MetadataService;
use crate::model::target::Target;
use crate::model::version::{KeyState, Kind, codec};
use crate::protocol::event::{Durability, Record};
use crate::protocol::message::{Message, Refusal};
use crate::runtime::draft::Destination;
use crate::runtime::step::StepContext;
use crate::services::tombstone_gc::GcMarkers;
use bytes::Bytes;

/// A key's state as received from a peer.
pub(crate) struct PeerState {
    pub(crate) from: NodeId,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) key: Bytes,
    pub(crate) record: Record,
}

/// What happens to a state if it comes from another datacenter.
#[derive(Clone, Copy)]
enum PassOn {
    /// It is only stored, because its sender reaches each replica itself.
    Never,
    /// It is passed on, and the other replicas acknowledge it only to this node.
    Unacknowledged,
    /// It is passed on, and the other replicas also acknowledge it to this coordinator.
    AcknowledgedTo(NodeId, OpId),
}

impl PeerState {
    pub(super) fn decode(&self, metadata_service: &MetadataService) -> Result<(Target, KeyState), Refusal> {
        let state = codec::state(&self.record).map_err(|_| Refusal::Malformed)?;
        let entry = metadata_service.by_id(self.keyspace).ok_or(Refusal::UnknownKeyspace)?;
        if self.key.is_empty() || state.kind() != entry.settings.policy.kind() {
            return Err(Refusal::UnknownKeyspace);
        }
        Ok((Target::new(entry, &self.key), state))
    }
}

impl Replica {
    /// Handles a state from a peer. If `op` is set, acknowledges it once it is durable. A state from another
    /// datacenter is passed on to the other replicas in this one.
    pub(crate) fn replicate(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        sent: PeerState,
        op: Option<OpId>,
    ) {
        let completions = op.map(|op| Completion::Peer { to: sent.from, op }).into_iter().collect();
        self.receive_from_peer(ctx, components, sent, completions, PassOn::Unacknowledged);
    }

    /// Like [`Replica::replicate`], for a write whose coordinator waits for all replicas in this datacenter.
    pub(crate) fn relay(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        sent: PeerState,
        op: OpId,
        coordinator: Option<(NodeId, OpId)>,
    ) {
        let waiting = [(sent.from, op)].into_iter().chain(coordinator);
        let completions = waiting.map(|(to, op)| Completion::Peer { to, op }).collect();
        let pass_on = PassOn::AcknowledgedTo(sent.from, op);
        self.receive_from_peer(ctx, components, sent, completions, pass_on);
    }

    fn receive_from_peer(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        sent: PeerState,
        completions: Vec<Completion>,
        pass_on: PassOn,
    ) {
        let cluster_view = components.cluster_view();
        let (target, state) = match sent.decode(cluster_view.metadata_service) {
            Ok(decoded) => decoded,
            Err(refusal) => {
                return components.complete(ctx, completions, Err(refusal));
            }
        };
        if mutant!(ctx, LateHintOverwrites) && !cluster_view.primaries(&target).contains(&sent.from) {
            let durability = target.entry.settings.durability;
            return self.overwrite(ctx, components, &target, sent.record, completions, durability);
        }
        Replica::notify_of_gc_marker(ctx, cluster_view.gc_markers, sent.from, &target, &state);
        let coordinator = match pass_on {
            PassOn::AcknowledgedTo(node, op) => Some((node, op)),
            PassOn::Unacknowledged | PassOn::Never => None,
        };
        if !cluster_view.is_remote(sent.from) || matches!(pass_on, PassOn::Never) {
            return self.receive(ctx, components, target, state, sent.record, completions);
        }
        self.receive(ctx, components, target.clone(), state, sent.record.clone(), completions);
        self.pass_on(ctx, components, target, sent.record, coordinator);
    }

    /// Like [`Replica::replicate`], for a state from a backup. After the restore, it could bring back a deleted value.
    pub(crate) fn import(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        sent: PeerState,
        op: OpId,
    ) {
        let entry = components.cluster_view().metadata_service.by_id(sent.keyspace);
        if entry.is_some_and(|entry| entry.settings.is_restoring()) || mutant!(ctx, ImportAfterOpen) {
            let completions = vec![Completion::Peer { to: sent.from, op }];
            return self.receive_from_peer(ctx, components, sent, completions, PassOn::Never);
        }
        components.complete(ctx, vec![Completion::Peer { to: sent.from, op }], Err(Refusal::UnknownKeyspace));
    }

    /// Notifies a peer that still holds versions that were garbage collected here.
    pub(crate) fn notify_of_gc_marker(
        ctx: &mut StepContext,
        gc_markers: &GcMarkers,
        to: NodeId,
        target: &Target,
        state: &KeyState,
    ) {
        if let Some(message) = gc_markers.close_message_for(target, state).filter(|_| to != ctx.config.node) {
            ctx.send(to, Message::TombstoneGc(ctx.plan, message));
        }
    }

    /// Merges a state from another node into the local copy.
    pub(crate) fn receive(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        state: KeyState,
        record: Record,
        completions: Vec<Completion>,
    ) {
        if components.cluster_view().is_foreign(&target) {
            return components.complete(ctx, completions, Err(Refusal::NotHolder));
        }
        let Some((state, record)) = components.gc_markers().filter(&target, state, record) else {
            // The whole state has been garbage collected.
            return components.complete(ctx, completions, Ok(()));
        };
        if completions.is_empty() && self.needs_draft(&target, &state) && self.is_held_back(&target) {
            return;
        }
        let KeyState::Lww(register) = &state else {
            let job = Job::Sync { state, record: Some(record), completions };
            return self.enqueue(ctx, components, target, Destination::Object, job);
        };
        components.note_collectable(ctx.now, &target, &state);
        if let Some((dot, _)) = &register.winner {
            components.membership().observe_dot(ctx, *dot);
        }
        self.merge_register(ctx, components, target, state, record, completions);
    }

    /// Replaces the local copy with a peer's state, as the scrub decided. The local copy either has equal
    /// causal metadata (`is_equal`) or does not decode.
    pub(crate) fn replace(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        state: KeyState,
        record: Record,
        is_equal: bool,
    ) {
        if components.cluster_view().is_foreign(&target) {
            return;
        }
        if state.kind() == Kind::Lww
            && state.consensus().is_none()
            && !(is_equal && self.active.contains_key(&target.storage_key))
        {
            self.merge_register(ctx, components, target, state, record, Vec::new());
        } else if is_equal {
            self.enqueue(ctx, components, target, Destination::Object, Job::Replace { state, record });
        } else if !self.active.contains_key(&target.storage_key) {
            // No work can use a record that does not decode, so overwriting it loses none.
            self.found_on_disk(ctx, components, &target, &state);
            self.overwrite(ctx, components, &target, record, Vec::new(), Durability::Sync);
        }
    }

    /// Returns whether a state must be merged into its key's draft. Storage can merge an `lww` version by itself.
    fn needs_draft(&self, target: &Target, state: &KeyState) -> bool {
        state.kind() != Kind::Lww
            || state.consensus().is_some()
            || self.active.contains_key(&target.storage_key)
    }

    fn merge_register(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        target: Target,
        state: KeyState,
        record: Record,
        completions: Vec<Completion>,
    ) {
        if self.needs_draft(&target, &state) {
            let job = Job::Sync { state, record: Some(record), completions };
            return self.enqueue(ctx, components, target, Destination::Object, job);
        }
        let mut register = ActiveKey::of_register(target, Destination::Object);
        register.draft.replace(state, None);
        register.draft.is_logged = !jobs::is_unlogged(&completions);
        register.completions = completions;
        self.submit_register(ctx, components, &mut register, record, &[]);
    }
}

impl ActiveKey {
    /// Joins a peer's state into the draft.
    pub(super) fn sync(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        incoming: KeyState,
        record: Option<Record>,
        completions: Vec<Completion>,
    ) {
        let was_logged = self.draft.is_logged;
        let Some(state) = self.draft.state_mut() else { return };
        let known = state.seen();
        // An `lww` key forgets the dots that it has replaced.
        if state.kind() != Kind::Lww {
            components.membership().observe(ctx, &incoming.seen(), &known);
        }
        let versions = incoming.consensus().map(|_| state.digest_of_versions());
        if state.is_empty() {
            self.draft.replace(incoming, record);
        } else {
            let before = state.clone();
            let reused = state.sync(&incoming);
            if *state != before {
                let mut record = record.and_then(|record| codec::reuse(record, &incoming, state));
                if state.may_be_too_large() {
                    let joined = record.get_or_insert_with(|| codec::record(state));
                    let size_bytes = joined.head.len() + joined.body.len();
                    if size_bytes > RECORD_BYTES_MAX {
                        *state = before;
                        ctx.key_too_large(&self.draft.target, size_bytes);
                        return components.complete(ctx, completions, Err(Refusal::TooLarge));
                    }
                }
                self.draft.changed(record);
                // A part would lose what the incoming writes had seen of the stored ones.
                self.stored.take_if(|stored| !stored.seen().intersection(&incoming.seen()).is_empty());
            }
            ctx.dots_reused(reused, &self.name);
        }
        let is_invisible =
            versions.is_some() && versions == self.draft.state().map(KeyState::digest_of_versions);
        if is_invisible || jobs::is_unlogged(&completions) {
            self.draft.is_logged = was_logged;
        }
        jobs::extend(&mut self.completions, completions);
    }
}
