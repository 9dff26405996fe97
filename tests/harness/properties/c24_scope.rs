//! C24, scope: while no members change, nobody outside of a key's scope stores, keeps or sends a state of the key.
//!
//! A collection asks only the scope, so what it proves is worth as much as this property. In: a node's own document and ring, whenever
//! it writes or sends a state; its disk, whenever it learns that a change has ended. Out: a violation. Absent: resurrection itself (C4).

use super::{Check, broken};
use crate::history::{History, KeyIndex};
use merganser_core::Node;
use merganser_core::id::NodeId;
use merganser_core::ring::token;

/// A node has a state of a key in its hands.
pub fn on_state(history: &History, (name, id): (&str, NodeId), node: &Node, key: KeyIndex) -> Check {
    let facts = &history.keys[key];
    let is_in_scope = || node.ring().is_in_scope(id, token(facts.keyspace_id, &facts.key), facts.n);
    if node.document().layout.moving.is_some() || is_in_scope() {
        return Ok(());
    }
    broken("C24", format!("{name} has a state of key {key}, and is outside of its scope"))
}
