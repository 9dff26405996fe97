//! C7, hints drain: after faults stop, no node has hints left, and no node holds a key for which it is not a
//! primary.

use super::{Check, violated};
use bytes::Bytes;
use merganser_core::base::id::{KeyspaceId, NodeId};
use merganser_core::model::storage_key;

/// Checks all storage keys on a node's disk.
pub fn at_end(
    name: &str,
    node: NodeId,
    keys: impl Iterator<Item = Bytes>,
    primaries: impl Fn(KeyspaceId, &Bytes) -> Vec<NodeId>,
) -> Check {
    for key in keys {
        if let Some((target, object)) = storage_key::parse_hint(&key) {
            return violated("C7", format!("{name} still has a hint of {object:?} for {target:?}"));
        }
        if let Some((keyspace, object)) = storage_key::parse_object(&key)
            && !primaries(keyspace, &object).contains(&node)
        {
            return violated("C7", format!("{name} holds {object:?}, for which it is not a primary"));
        }
    }
    Ok(())
}
