//! What the replica needs of other rooms in the middle of its work on a key.
//!
//! One batch holds a key's state, its leaf and its markers, and the state holds the dots of this node's own writes. So these
//! answers cannot wait until the replica's visit is over, as an [`Ask`](super::Ask) does. The list is closed, and only the node
//! implements it. No call on the list can reach the replica again.

use super::Completion;
use crate::anti_entropy::TreeWrite;
use crate::draft::{Applied, Applying, Attempt, Draft};
use crate::event::{Record, WriteOp};
use crate::fence::{Graves, LetGo};
use crate::handoff::Kept;
use crate::id::{Millis, NodeId, OpId};
use crate::leaf::Share;
use crate::membership::Membership;
use crate::message::Refusal;
use crate::plugin::PluginAnswer;
use crate::request::Problem;
use crate::sight::Sight;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::KeyState;

/// See the head of this file.
pub(crate) trait Neighbours {
    fn sight(&self) -> Sight<'_>;

    /// The membership hears of this node's dots and stamps that come in.
    fn membership(&mut self) -> &mut Membership;

    /// Tells those who wait that something is durable, or why not.
    fn complete(&mut self, turn: &mut Turn, completions: Vec<Completion>, result: Result<(), Refusal>);

    // Of `writes`, which knows each of this node's own writes by its number:

    /// Lends a draft to a write. `applying`: an operation on the draft that the plugin has not answered yet.
    fn apply(&mut self, turn: &mut Turn, draft: &mut Draft, op: OpId, applying: Option<&Applying>)
    -> Applied;

    /// Lends a draft to an operation while the plugin is free.
    fn attempt(&mut self, turn: &mut Turn, draft: &mut Draft, op: OpId) -> Attempt;

    /// Lends a draft to an operation that the plugin has answered under the policy of `epoch`.
    fn answered(
        &mut self,
        turn: &mut Turn,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> Applied;

    /// Sends a draft's unsent writes to the other replicas. Answers the replication, and the primaries that need a marker.
    fn replicate(&mut self, turn: &mut Turn, draft: &Draft, record: &Record) -> (OpId, Vec<NodeId>);

    /// A write gets no draft: nothing of the write is stored.
    fn refuse(&mut self, turn: &mut Turn, op: OpId, problem: Problem);

    /// The draft that held a write was lost before it was sent.
    fn give_up(&mut self, turn: &mut Turn, op: OpId);

    // Of `fence`:

    /// Graves sift what comes in, and hear of every write under them.
    fn graves(&mut self) -> &mut Graves;

    /// A state is about to be stored: something of it may be collected some day.
    fn note_collectable(&mut self, now: Millis, target: &Target, state: &KeyState);

    /// What becomes of a state whose grave is closed. None: nothing.
    fn let_go(&mut self, target: &Target, state: &KeyState) -> Option<LetGo>;

    // Of `anti_entropy`:

    /// What a batch must hold for a key's leaf. `shares`: what the key added to the leaf and what it adds now, if both are known.
    fn change_leaf(
        &mut self,
        target: &Target,
        shares: Option<(Share, Share)>,
    ) -> (Option<WriteOp>, TreeWrite);

    /// The batch with a leaf's change is durable, or has failed.
    fn leaf_written(&mut self, leaf: TreeWrite, is_ok: bool);

    // Of `handoff`:

    /// What a batch must hold to keep a state as hints for these primaries. None: there is no room for any of the hints.
    fn keep_hints(
        &mut self,
        turn: &mut Turn,
        of: &Target,
        primaries: &[NodeId],
        record: &Record,
    ) -> Option<(Vec<WriteOp>, Vec<Kept>)>;

    /// What a batch must hold to mark the own copy as owed to these primaries.
    fn keep_markers(
        &mut self,
        turn: &mut Turn,
        of: &Target,
        primaries: &[NodeId],
    ) -> (Vec<WriteOp>, Vec<Kept>);
}
