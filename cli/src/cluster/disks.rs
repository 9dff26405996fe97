//! What `cluster status` says about the nodes' disks.

use super::{MemberStatus, own_entry};
use indicatif::HumanBytes;
use merganser_client::proto::{StatusReply, StorageStatus};
use serde_json::{Value, json};

const WAYS_OUT: &str = "\
next: do one of these; each node then accepts puts again by itself
  - free up space on its file system, or enlarge it
  - delete keys; their space returns within minutes while all members are up
  - empty a keyspace for good: merganser keyspace truncate NAME --yes NAME
  - remove one for good: merganser keyspace drop NAME --yes NAME --keep 0
  - add a node, if there are then more nodes than copies: merganser cluster invite NAME --address ADDRESS";

/// Returns what the responding node says about its own disk.
pub(super) fn of(own: &StatusReply) -> Option<&StorageStatus> {
    own_entry(own)?.storage.as_ref()
}

/// Returns the nodes whose disks are full.
fn full(statuses: &[MemberStatus]) -> Vec<(&str, &StorageStatus)> {
    let mut full = Vec::new();
    for (node, own) in statuses {
        if let Some(storage) = own.as_ref().ok().and_then(of).filter(|storage| storage.full) {
            full.push((node.name.as_str(), storage));
        }
    }
    full
}

/// Returns a paragraph on the full disks and the ways out, or nothing if none is full.
pub(super) fn text(statuses: &[MemberStatus]) -> String {
    let mut text = String::new();
    for (name, storage) in full(statuses) {
        let (data, lacking) = (HumanBytes(storage.data_bytes), HumanBytes(storage.lacking_bytes));
        text += &format!("\nDISK FULL: {name} holds {data}, and refuses puts until {lacking} more is free");
    }
    if text.is_empty() { text } else { format!("\n{text}\n{WAYS_OUT}") }
}

pub(super) fn to_json(storage: &StorageStatus) -> Value {
    json!({
        "full": storage.full,
        "data_bytes": storage.data_bytes,
        "free_bytes": storage.free_bytes,
        "lacking_bytes": storage.lacking_bytes,
    })
}
