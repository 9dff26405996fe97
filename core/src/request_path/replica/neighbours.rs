//! The synchronous calls that the replica makes to other components while it works on a key.
//!
//! One batch contains a key's state, Merkle leaf and markers, and the state contains the dots of local
//! writes. These calls therefore cannot be deferred until the handler returns, as an
//! [`Action`](super::Action) is. Only the node implements the trait, and none of its methods can re-enter the
//! replica.

use super::Completion;
use crate::base::id::{Millis, NodeId, OpId, Ticket};
use crate::cluster::membership::Membership;
use crate::model::leaf::Share;
use crate::model::plugin::PluginAnswer;
use crate::model::request::Problem;
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, Siblings};
use crate::protocol::event::{Record, WriteOp};
use crate::protocol::message::Refusal;
use crate::protocol::message::atomic::Phase;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Applied, Applying, Draft, OperationStep, SentDraft};
use crate::runtime::step::StepContext;
use crate::services::anti_entropy::TreeWrite;
use crate::services::handoff::Kept;
use crate::services::tombstone_gc::{CloseOutcome, GcMarkers};

/// The replica's interface to other components.
pub(crate) trait Neighbours {
    fn cluster_view(&self) -> ClusterView<'_>;

    /// Returns the membership, which must observe incoming dots and timestamps.
    fn membership(&mut self) -> &mut Membership;

    /// Notifies the waiters that a state is durable, or why it is not.
    fn complete(&mut self, ctx: &mut StepContext, completions: Vec<Completion>, result: Result<(), Refusal>);

    // Provided by `writes`, which identifies each local write by its `OpId`:

    /// Applies a write to a draft. `applying` is the draft's operation that awaits a plugin result, if any.
    fn apply(
        &mut self,
        ctx: &mut StepContext,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Applied;

    /// Returns whether applying a write would replace all of these siblings, unless it is refused.
    fn replaces_all(&self, op: OpId, siblings: &Siblings) -> bool;

    /// Tries to start an operation on a draft while the plugin is free.
    fn start_operation(&mut self, ctx: &mut StepContext, draft: &mut Draft, op: OpId) -> OperationStep;

    /// Applies the plugin's result for an operation, which was computed under policy `epoch`.
    fn on_operation_result(
        &mut self,
        ctx: &mut StepContext,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> OperationStep;

    /// Sends a draft's unsent writes to the other replicas.
    fn replicate(&mut self, ctx: &mut StepContext, draft: &Draft, record: &Record) -> SentDraft;

    /// Sends a state from another datacenter to the other replicas in this one. Returns those that need a marker.
    fn pass_on(
        &mut self,
        ctx: &mut StepContext,
        target: &Target,
        record: &Record,
        coordinator: Option<(NodeId, OpId)>,
    ) -> Vec<NodeId>;

    /// Rejects a write that was not applied. Nothing is stored.
    fn refuse(&mut self, ctx: &mut StepContext, op: OpId, problem: Problem);

    /// Abandons a write whose draft was lost before it was replicated.
    fn give_up(&mut self, ctx: &mut StepContext, op: OpId);

    /// Ends the checked writes of a round whose proposal the draft now has. Those that succeeded become its unsent writes.
    fn committed(&mut self, ctx: &mut StepContext, draft: &mut Draft, writes: Vec<OpId>);

    // Provided by the proposer:

    /// Begins a round from the local copy, which is `None` if it is unreadable. Returns the phase to vote on now,
    /// and the digest that goes with it.
    fn own_copy_loaded(
        &mut self,
        ctx: &mut StepContext,
        round: OpId,
        own: Option<&KeyState>,
    ) -> Option<(Phase, Option<Digest>)>;

    // Provided by tombstone GC:

    /// Returns the GC markers, which filter out collected versions and record new writes to their keys.
    fn gc_markers(&mut self) -> &mut GcMarkers;

    /// Reports a state that is about to be stored, in case part of it can be collected later.
    fn note_collectable(&mut self, now: Millis, target: &Target, state: &KeyState);

    /// Returns how garbage collection changes a state whose GC marker is closed, or `None` if it does not.
    /// Unless it `is_stored`, the state is what the marker remembers of a key that was removed already.
    fn collect(&mut self, target: &Target, state: &KeyState, is_stored: bool) -> Option<CloseOutcome>;

    // Provided by `anti_entropy`:

    /// Returns the Merkle leaf update to include in a batch. `shares` is the key's old and new contribution,
    /// if both are known.
    fn change_leaf(
        &mut self,
        target: &Target,
        shares: Option<(Share, Share)>,
    ) -> (Option<WriteOp>, TreeWrite);

    /// Returns the generation of a key's leaf, if the leaf is fresh and its slot is large.
    fn large_leaf_generation(&self, target: &Target) -> Option<u8>;

    /// Reports that the batch with a leaf update is durable or has failed.
    fn leaf_written(&mut self, leaf: TreeWrite, is_ok: bool);

    // Provided by `change_log`:

    /// Returns the log entry to include in the batch `ticket`, if the key's keyspace has a change feed. `state` is the
    /// new state, unless the key is removed.
    fn log_change(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        target: &Target,
        state: Option<&KeyState>,
    ) -> Option<WriteOp>;

    /// Returns whether a rebuild is still copying keys, which stay out of the change logs.
    fn log_skips_repairs(&self) -> bool;

    // Provided by `handoff`:

    /// Returns the operations that store a state as hints for these primaries, or `None` if there is no space
    /// for any of them.
    fn keep_hints(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        primaries: &[NodeId],
        record: &Record,
    ) -> Option<(Vec<WriteOp>, Vec<Kept>)>;

    /// Returns the operations that mark the local copy as still to be sent to these primaries.
    fn keep_markers(
        &mut self,
        ctx: &mut StepContext,
        of: &Target,
        primaries: &[NodeId],
    ) -> (Vec<WriteOp>, Vec<Kept>);
}
