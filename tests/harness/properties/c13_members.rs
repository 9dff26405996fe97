//! C13, membership: nodes send only to members. Acknowledgements come from distinct nodes in the key's
//! preference list, and from fallback replicas only if the reply reports them.
//!
//! C2 checks that those nodes hold what they acknowledged.

use super::{Check, violated};
use merganser_core::base::id::NodeId;
use merganser_core::model::request::Acks;
use std::collections::BTreeSet;

/// Checks the receiver of a message. `to` is `None` if the receiver is not a member or is the sender itself.
pub fn on_send(from: &str, to: Option<usize>, message: &dyn std::fmt::Debug) -> Check {
    match to {
        Some(_) => Ok(()),
        None => violated("C13", format!("{from} sends {message:?} to itself or to a non-member")),
    }
}

/// Checks the replicas named in a successful reply against the key's `primaries` and the cluster's `members`.
pub fn on_reply(op: usize, acks: &Acks, primaries: &[NodeId], members: &[NodeId]) -> Check {
    let distinct: BTreeSet<NodeId> = acks.replicas.iter().copied().collect();
    let text = if distinct.len() != acks.replicas.len() {
        "names a node twice"
    } else if distinct.len() < acks.needed as usize {
        "names too few nodes"
    } else if !distinct.iter().all(|node| members.contains(node)) {
        "names a non-member"
    } else if !distinct.iter().all(|node| primaries.contains(node) || acks.fallbacks.contains(node)) {
        "names a fallback replica without reporting it as one"
    } else {
        return Ok(());
    };
    violated("C13", format!("the reply to op {op} {text}: {acks:?}, primaries {primaries:?}"))
}
