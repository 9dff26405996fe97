//! C24, scope: only nodes in a key's scope store, keep or send its state, unless a change pauses its collection.
//!
//! Tombstone GC queries only the scope, so its safety depends on this property. A node is checked against its
//! own metadata and ring whenever it writes or sends a state, and its disk is checked whenever it learns that
//! a change has ended. C4 checks for resurrection itself.

use super::{Check, violated};
use crate::history::{History, KeyIndex};
use merganser_core::Node;
use merganser_core::base::id::NodeId;
use merganser_core::base::ring::{ReplicaMap, token};

/// Checks that a node that holds a state of `key` is in the key's scope, according to its own `replicas`.
pub fn on_state(
    history: &History,
    (name, id): (&str, NodeId),
    node: &Node,
    replicas: &ReplicaMap,
    key: KeyIndex,
) -> Check {
    let facts = &history.keys[key];
    let token = token(facts.keyspace_id, &facts.key);
    let is_paused =
        || node.metadata().layout.moving.is_some() && !node.has_stable_scope(facts.keyspace_id, token);
    if replicas.is_in_scope(id, token) || is_paused() {
        return Ok(());
    }
    violated("C24", format!("{name} has a state of key {key}, but is outside the key's scope"))
}
