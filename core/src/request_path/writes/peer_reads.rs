//! Reads a key from single peers, for probes and full reads. Neither has a quorum that `reads` could track.

use crate::base::id::{NodeId, OpId};
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, codec};
use crate::protocol::message::{Message, ReadAnswer};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::step::StepContext;

/// Asks a primary for its copy, or a fallback replica for its hints, unless they have the digest `known`.
pub(super) fn ask(
    ctx: &mut StepContext,
    cluster_view: &ClusterView,
    node: NodeId,
    op: OpId,
    target: &Target,
    known: Digest,
) {
    let read = Message::Read {
        plan: ctx.plan,
        op,
        keyspace: target.entry.id,
        key: target.key.clone(),
        unless: Some(known),
        as_fallback: !cluster_view.primaries(target).contains(&node),
        is_local: false,
        is_durable: false,
    };
    ctx.send(node, read);
}

/// Returns the state in a reply, if it has one that is well-formed and of the key's kind.
pub(super) fn state_in(answer: &ReadAnswer, target: &Target) -> Option<KeyState> {
    let (ReadAnswer::State(Some(record)) | ReadAnswer::Rebuilding(Some(record))) = answer else {
        return None;
    };
    codec::state(record)
        .map(KeyState::without_consensus)
        .ok()
        .filter(|state| state.kind() == target.entry.settings.policy.kind())
}
