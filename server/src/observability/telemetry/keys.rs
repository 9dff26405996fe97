//! How logs name keys. A key may be a secret, such as a session's token, so they show only its hash.

use bytes::Bytes;
use merganser_core::model::storage_key;

/// Returns the hash that stands for a key in the node's log and in the audit log.
pub fn key_hash(key: &[u8]) -> blake3::Hash {
    blake3::hash(key)
}

/// Describes a storage key, or a bound of a range of them, without the client's key in it.
pub(crate) fn redacted(place: &Bytes) -> String {
    if let Some((target, object)) = storage_key::parse_hint(place) {
        return format!("hint for {target:?}: {}", redacted(&object));
    }
    let keyspace = storage_key::keyspace_of(place).0;
    let slot = storage_key::slot_at(place).0;
    match storage_key::parse_object(place) {
        Some((_, key)) => format!("keyspace {keyspace} slot {slot} key_blake3 {}", key_hash(&key)),
        None if keyspace != 0 => format!("keyspace {keyspace} slot {slot}"),
        None if storage_key::is_bookkeeping(place) => format!("record {}", hex::encode(place)),
        None => format!("record with hash {}", key_hash(place)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::base::id::{KeyspaceId, NodeId};

    #[test]
    fn no_storage_key_shows_its_key() {
        let object = storage_key::object(KeyspaceId(7), b"token");
        let hint = storage_key::hint(NodeId(1), &object);
        for place in [&object, &hint, &storage_key::evidence(&object), &storage_key::after(&object)] {
            let text = redacted(place);
            assert!(!text.contains("token") && !text.contains(&hex::encode("token")), "{text}");
        }
        for place in [&object, &hint] {
            assert!(redacted(place).ends_with(&key_hash(b"token").to_string()));
        }
        assert_eq!(redacted(&storage_key::identity()), "record 0000000001");
    }
}
