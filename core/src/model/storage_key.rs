//! The layout of storage keys. No other module depends on it.
//!
//! ```text
//!   objects   keyspace u32 │ token u64 │ key      big-endian, so ring token ranges and partitions are contiguous
//!   system    0 u32 │ tag u8 │ …
//!     1 identity   2 metadata, 2 1 journal, 2 2 inherited   3 module: hash
//!     4 all members, or 4 │ node u64 for one member, 4 │ node u64 │ 1 for its tick and 4 0 for the timestamp bound
//!     5 leaf: keyspace u32 │ slot u16             6 hint: target u64 │ an object's storage key
//!     7 evidence: an object's storage key         8 barrier: never stored
//!     9 change log: keyspace u32 │ position       10 the state of a change log: keyspace u32
//!     16 this node's copy progress during rebalancing
//!     17 the progress of a pass: 1 scrub, 2 verifier, 3 walk
//! ```
//!
//! An *object* is the stored state of a client's key. Ranges are half-open pairs `(from, to)`.

use crate::base::id::{KeyspaceId, NodeId, PluginHash};
use crate::base::key::{SEPARATOR, SortRange};
use crate::base::limits::KEY_BYTES_MAX;
use crate::base::ring::{RingToken, Slot, token};
use crate::model::change_log::Position;
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The bytes before the key in an object's storage key.
const PREFIX_BYTES: usize = 12;
/// The longest key, including its separator.
const KEY_BYTES_LONGEST: usize = KEY_BYTES_MAX + SEPARATOR.len();

/// Returns the storage key of a key's state.
pub fn object(keyspace: KeyspaceId, key: &[u8]) -> Bytes {
    object_at(keyspace, token(keyspace, key), key)
}

/// Like [`object`], for a key whose ring token is already known.
pub fn object_at(keyspace: KeyspaceId, token: RingToken, key: &[u8]) -> Bytes {
    assert!(keyspace.0 != 0, "keyspace 0 is reserved for system records");
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + key.len());
    bytes.put_u32(keyspace.0);
    bytes.put_u64(token.0);
    bytes.put_slice(key);
    bytes.freeze()
}

/// Returns the range of all objects of a keyspace.
pub fn objects(keyspace: KeyspaceId) -> (Bytes, Bytes) {
    slots(keyspace, Slot(0), Slot(u16::MAX))
}

/// Returns the range of all objects in the slots `first..=last`.
pub fn slots(keyspace: KeyspaceId, first: Slot, last: Slot) -> (Bytes, Bytes) {
    (object_range(keyspace, first).0, object_range(keyspace, last).1)
}

/// Returns the range of all objects of all keyspaces.
pub fn objects_all() -> (Bytes, Bytes) {
    (system_all().1, end())
}

/// Returns the keyspace of a storage key or range bound. 0 means a system record.
pub fn keyspace_of(bound: &Bytes) -> KeyspaceId {
    let mut first = [0; 4];
    let len = bound.len().min(4);
    first[..len].copy_from_slice(&bound[..len]);
    KeyspaceId(u32::from_be_bytes(first))
}

/// Returns the slot in which a range of objects with this lower bound starts.
pub fn slot_at(bound: &Bytes) -> Slot {
    let byte = |at: usize| bound.get(at).copied().unwrap_or(0);
    Slot(u16::from_be_bytes([byte(4), byte(5)]))
}

/// Returns whether two objects are in the same slot of the same keyspace.
pub(crate) fn share_slot(one: &Bytes, other: &Bytes) -> bool {
    (keyspace_of(one), slot_at(one)) == (keyspace_of(other), slot_at(other))
}

/// Returns the last slot of a range of one keyspace's objects that ends before `to`.
pub fn last_slot_before(to: &Bytes) -> Slot {
    let is_whole = to.get(6..).is_none_or(|rest| rest.iter().all(|byte| *byte == 0));
    let slot = slot_at(to).0;
    // The end of a keyspace is the start of the next one.
    if is_whole { Slot(slot.wrapping_sub(1)) } else { Slot(slot) }
}

/// Returns the smallest storage key greater than this one.
pub fn after(storage_key: &Bytes) -> Bytes {
    let mut next = BytesMut::with_capacity(storage_key.len() + 1);
    next.put_slice(storage_key);
    next.put_u8(0);
    next.freeze()
}

/// Converts a nonempty range of storage keys within one partition to sort keys. `partition_start` is the
/// storage key of the bare partition key.
pub(crate) fn sort_range(partition_start: &Bytes, (from, to): (&Bytes, &Bytes)) -> SortRange {
    let prefix = [&partition_start[..], &SEPARATOR].concat();
    let sort = |place: &Bytes| match place.strip_prefix(&prefix[..]) {
        Some(sort) => place.slice_ref(sort),
        // After the key without a sort key, but before all keys that have one.
        None if place > partition_start && *place < prefix => Bytes::from_static(&[0]),
        None => Bytes::new(),
    };
    SortRange { from: sort(from), to: sort(to) }
}

/// Returns the half-open range of storage keys for these sort keys. `partition_start` is the storage key
/// of the bare partition key.
pub fn of_sort_range(range: &SortRange, partition_start: &Bytes) -> (Bytes, Bytes) {
    let at = |sort: &[u8]| [&partition_start[..], &SEPARATOR, sort].concat().into();
    let from = if range.from.is_empty() { partition_start.clone() } else { at(&range.from) };
    let to = match range.to.is_empty() {
        true => {
            let mut to = [&partition_start[..], &SEPARATOR].concat();
            to.last_mut().into_iter().for_each(|last| *last += 1);
            to.into()
        }
        false => at(&range.to),
    };
    debug_assert!(from < end() && to < end());
    (from, to)
}

/// Returns a bound greater than all storage keys.
pub fn end() -> Bytes {
    Bytes::from_static(&[0xff; PREFIX_BYTES + KEY_BYTES_LONGEST + 2])
}

/// Returns the range of all system records.
pub fn system_all() -> (Bytes, Bytes) {
    (Bytes::new(), Bytes::from_static(&[0, 0, 0, 1]))
}

/// Returns whether a storage key belongs to a record about this node or the cluster, and not to an object or a
/// copy of one.
pub fn is_bookkeeping(storage_key: &[u8]) -> bool {
    matches!(storage_key, [0, 0, 0, 0, tag, ..] if ![HINT, EVIDENCE].contains(tag))
}

/// Returns the keyspace and key of an object, or `None` for any other storage key.
pub fn parse_object(storage_key: &Bytes) -> Option<(KeyspaceId, Bytes)> {
    Some((keyspace_of_object(storage_key)?, storage_key.slice(PREFIX_BYTES..)))
}

/// Returns the keyspace of an object, or `None` for any other storage key.
fn keyspace_of_object(storage_key: &[u8]) -> Option<KeyspaceId> {
    let keyspace = u32::from_be_bytes(*storage_key.first_chunk()?);
    (keyspace != 0 && storage_key.len() > PREFIX_BYTES).then_some(KeyspaceId(keyspace))
}

/// Returns the key of an object, or `None` for any other storage key.
pub(crate) fn into_key(mut storage_key: Bytes) -> Option<Bytes> {
    keyspace_of_object(&storage_key)?;
    storage_key.advance(PREFIX_BYTES);
    Some(storage_key)
}

/// Like [`into_key`], but borrows from the storage key.
#[inline]
pub(crate) fn key_in(storage_key: &[u8]) -> Option<&[u8]> {
    keyspace_of_object(storage_key).map(|_| &storage_key[PREFIX_BYTES..])
}

/// Returns the ring token of an object, or `None` for any other storage key.
pub fn token_of(storage_key: &[u8]) -> Option<RingToken> {
    let keyspace = u32::from_be_bytes(storage_key.get(..4)?.try_into().ok()?);
    let token = u64::from_be_bytes(storage_key.get(4..PREFIX_BYTES)?.try_into().ok()?);
    (keyspace != 0).then_some(RingToken(token))
}

/// Returns the slot of an object, or `None` for any other storage key.
pub fn slot_of(storage_key: &[u8]) -> Option<Slot> {
    token_of(storage_key).map(RingToken::slot)
}

/// Returns the range of all objects in a slot.
pub fn object_range(keyspace: KeyspaceId, slot: Slot) -> (Bytes, Bytes) {
    let at = |keyspace: u32, token: u64| {
        let mut bytes = BytesMut::with_capacity(PREFIX_BYTES);
        bytes.put_u32(keyspace);
        bytes.put_u64(token);
        bytes.freeze()
    };
    let to = match slot.last_token().0.checked_add(1) {
        Some(token) => at(keyspace.0, token),
        // The last keyspace has no successor, so use a bound longer than any of its keys.
        None => match keyspace.0.checked_add(1) {
            Some(next) => at(next, 0),
            None => Bytes::from_static(&[0xff; PREFIX_BYTES + KEY_BYTES_LONGEST + 1]),
        },
    };
    (at(keyspace.0, slot.first_token().0), to)
}

/// Returns the storage key of the node's identity.
pub fn identity() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 1])
}

/// Returns the storage key of the cluster metadata snapshot.
pub fn metadata() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 2])
}

/// Returns the storage key of the decrees since the metadata snapshot, and of this node's votes.
pub fn journal() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 2, 1])
}

/// Returns the storage key of a migrated node's catalog, which is kept until the cluster has agreed on its
/// entries.
pub fn inherited() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 2, 2])
}

/// Returns the storage key of a plugin module.
pub fn module(hash: PluginHash) -> Bytes {
    let mut bytes = system_prefix(MODULE, 32);
    bytes.put_slice(&hash.0);
    bytes.freeze()
}

/// Returns the range of all plugin modules.
pub fn modules() -> (Bytes, Bytes) {
    (system_prefix(MODULE, 0).freeze(), system_prefix(MODULE + 1, 0).freeze())
}

/// Returns the hash of the module at this storage key, if it is one.
pub fn module_of(storage_key: &[u8]) -> Option<PluginHash> {
    let hash = storage_key.strip_prefix(&[0, 0, 0, 0, MODULE])?;
    Some(PluginHash(hash.try_into().ok()?))
}

/// Returns the storage key of the single record of all other members, which is only read.
pub fn members() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, MEMBERS])
}

/// Returns the storage key of one member's record.
pub fn member(node: NodeId) -> Bytes {
    let mut bytes = system_prefix(MEMBERS, 8);
    bytes.put_u64(node.0);
    bytes.freeze()
}

/// Returns the member whose record is at this storage key, if it is one.
pub fn member_of(storage_key: &[u8]) -> Option<NodeId> {
    let node = storage_key.strip_prefix(&[0, 0, 0, 0, MEMBERS])?;
    Some(NodeId(u64::from_be_bytes(node.try_into().ok()?)))
}

/// Returns the storage key of a member's latest tick.
pub fn member_tick(node: NodeId) -> Bytes {
    let mut bytes = system_prefix(MEMBERS, 9);
    bytes.put_u64(node.0);
    bytes.put_u8(TICK_SUFFIX);
    bytes.freeze()
}

/// Returns the member whose tick is at this storage key, if it is one.
pub fn member_of_tick(storage_key: &[u8]) -> Option<NodeId> {
    member_of(storage_key.strip_suffix(&[TICK_SUFFIX])?)
}

/// Returns the storage key of the timestamp bound, which is used once each member has its own record.
pub fn stamp_bound() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, MEMBERS, 0])
}

/// Returns the range of all member records and the timestamp bound.
pub fn members_all() -> (Bytes, Bytes) {
    (members(), system_prefix(MEMBERS + 1, 0).freeze())
}

/// Returns a storage key that is never stored. Removing it makes a write whose only purpose is to sync.
pub fn barrier() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 8])
}

/// Returns the storage key of this node's progress in copying keys during rebalancing.
pub fn copy_progress() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 16])
}

/// Returns the storage key of the progress of the scrub.
pub fn scrub_pass() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, PASS, 1])
}

/// Returns the storage key of the progress of the verifier.
pub fn verifier_pass() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, PASS, 2])
}

/// Returns the storage key of the progress of tombstone GC's walk.
pub fn walk_pass() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, PASS, 3])
}

/// Returns the storage key of a Merkle leaf.
pub fn leaf(keyspace: KeyspaceId, slot: Slot) -> Bytes {
    let mut bytes = system_prefix(LEAF, 6);
    bytes.put_u32(keyspace.0);
    bytes.put_u16(slot.0);
    bytes.freeze()
}

/// Returns the range of all Merkle leaves of a keyspace.
pub fn leaves_of(keyspace: KeyspaceId) -> (Bytes, Bytes) {
    let to = match keyspace.0.checked_add(1) {
        Some(next) => leaf(KeyspaceId(next), Slot(0)),
        None => leaves().1,
    };
    (leaf(keyspace, Slot(0)), to)
}

/// Returns the range of all Merkle leaves.
pub fn leaves() -> (Bytes, Bytes) {
    (system_prefix(LEAF, 0).freeze(), system_prefix(LEAF + 1, 0).freeze())
}

/// Returns the keyspace and slot of a Merkle leaf, or `None` for any other storage key.
pub fn parse_leaf(storage_key: &[u8]) -> Option<(KeyspaceId, Slot)> {
    let rest = storage_key.strip_prefix(&[0, 0, 0, 0, LEAF])?;
    let keyspace = u32::from_be_bytes(rest.get(..4)?.try_into().ok()?);
    let slot = u16::from_be_bytes(rest.get(4..)?.try_into().ok()?);
    Some((KeyspaceId(keyspace), Slot(slot)))
}

/// Returns the storage key of an object's hint for `target`.
pub fn hint(target: NodeId, object: &Bytes) -> Bytes {
    let mut bytes = system_prefix(HINT, 8 + object.len());
    bytes.put_u64(target.0);
    bytes.put_slice(object);
    bytes.freeze()
}

/// Returns the range of all hints for `target`.
pub fn hints(target: NodeId) -> (Bytes, Bytes) {
    let mut from = system_prefix(HINT, 8);
    from.put_u64(target.0);
    let to = match target.0.checked_add(1) {
        Some(next) => {
            let mut to = system_prefix(HINT, 8);
            to.put_u64(next);
            to
        }
        None => system_prefix(HINT + 1, 0),
    };
    (from.freeze(), to.freeze())
}

/// Returns the range of all hints.
pub fn hints_all() -> (Bytes, Bytes) {
    (system_prefix(HINT, 0).freeze(), system_prefix(HINT + 1, 0).freeze())
}

/// Returns whether a storage key belongs to a hint.
pub fn is_hint(storage_key: &[u8]) -> bool {
    storage_key.starts_with(&[0, 0, 0, 0, HINT])
}

/// Returns the target and object of a hint, or `None` for any other storage key.
pub fn parse_hint(storage_key: &Bytes) -> Option<(NodeId, Bytes)> {
    let rest = storage_key.strip_prefix(&[0, 0, 0, 0, HINT])?;
    let target = u64::from_be_bytes(rest.get(..8)?.try_into().ok()?);
    (rest.len() > 8).then(|| (NodeId(target), storage_key.slice(5 + 8..)))
}

/// Returns the storage key of the divergence evidence for an object.
pub fn evidence(object: &Bytes) -> Bytes {
    let mut bytes = system_prefix(EVIDENCE, object.len());
    bytes.put_slice(object);
    bytes.freeze()
}

/// Returns the range of all divergence evidence.
pub fn evidences() -> (Bytes, Bytes) {
    (system_prefix(EVIDENCE, 0).freeze(), system_prefix(EVIDENCE + 1, 0).freeze())
}

/// Returns the storage key of an entry of a keyspace's change log.
pub fn log_entry(keyspace: KeyspaceId, position: Position) -> Bytes {
    let mut bytes = system_prefix(LOG_ENTRY, 20);
    bytes.put_u32(keyspace.0);
    bytes.put_u64(position.boots);
    bytes.put_u64(position.sequence);
    bytes.freeze()
}

/// Returns the range of the entries of a change log that follow `after_position`, up to and including `last`.
pub fn log_entries(keyspace: KeyspaceId, after_position: Position, last: Position) -> (Bytes, Bytes) {
    (after(&log_entry(keyspace, after_position)), after(&log_entry(keyspace, last)))
}

/// Returns the keyspace and position of a log entry, or `None` for any other storage key. A range bound counts as
/// the entry that it would be if it were cut, or padded with zeros, to the right length.
pub fn parse_log_entry(storage_key: &[u8]) -> Option<(KeyspaceId, Position)> {
    let rest = storage_key.strip_prefix(&[0, 0, 0, 0, LOG_ENTRY])?;
    let padded: [u8; 20] = std::array::from_fn(|at| rest.get(at).copied().unwrap_or(0));
    let mut fields = &padded[..];
    Some((KeyspaceId(fields.get_u32()), Position { boots: fields.get_u64(), sequence: fields.get_u64() }))
}

/// Returns the storage key of the state of a keyspace's change log.
pub fn log_state(keyspace: KeyspaceId) -> Bytes {
    let mut bytes = system_prefix(LOG_STATE, 4);
    bytes.put_u32(keyspace.0);
    bytes.freeze()
}

/// Returns the range of the states of all change logs.
pub fn log_states() -> (Bytes, Bytes) {
    (system_prefix(LOG_STATE, 0).freeze(), system_prefix(LOG_STATE + 1, 0).freeze())
}

/// Returns the keyspace whose log has its state at this storage key, if it is one.
pub fn parse_log_state(storage_key: &[u8]) -> Option<KeyspaceId> {
    let keyspace = storage_key.strip_prefix(&[0, 0, 0, 0, LOG_STATE])?;
    Some(KeyspaceId(u32::from_be_bytes(keyspace.try_into().ok()?)))
}

const MODULE: u8 = 3;
const MEMBERS: u8 = 4;
const LEAF: u8 = 5;
const HINT: u8 = 6;
const EVIDENCE: u8 = 7;
const LOG_ENTRY: u8 = 9;
const LOG_STATE: u8 = 10;
const PASS: u8 = 17;
/// Follows the storage key of a member's record in that of its tick.
const TICK_SUFFIX: u8 = 1;

/// Returns the prefix of a system record's storage key.
fn system_prefix(tag: u8, more_bytes: usize) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(5 + more_bytes);
    bytes.put_u32(0);
    bytes.put_u8(tag);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::key::joined;

    #[test]
    fn a_slots_range_holds_its_keys_and_no_others() {
        for index in 0..2000u32 {
            let key = index.to_be_bytes();
            let slot = token(KeyspaceId(9), &key).slot();
            let object = object(KeyspaceId(9), &key);
            let (from, to) = object_range(KeyspaceId(9), slot);
            assert!(from <= object && object < to);
            let (from, to) = object_range(KeyspaceId(9), Slot(slot.0.wrapping_add(1)));
            assert!(!(from <= object && object < to));
        }
        let (from, to) = object_range(KeyspaceId(u32::MAX), Slot(u16::MAX));
        assert!(from < to);
    }

    #[test]
    fn system_keys_round_trip_and_lie_in_their_ranges() {
        let object = object(KeyspaceId(7), b"key");
        for target in [NodeId(0), NodeId(5), NodeId(u64::MAX)] {
            assert_eq!(member_of(&member(target)), Some(target));
            assert!(stamp_bound() < member(target) && member(target) < members_all().1);
            let key = hint(target, &object);
            assert_eq!(parse_hint(&key), Some((target, object.clone())));
            let (from, to) = hints(target);
            assert!(from <= key && key < to);
            assert!(hints_all().0 <= key && key < hints_all().1);
        }
        let key = leaf(KeyspaceId(7), Slot(300));
        assert_eq!(parse_leaf(&key), Some((KeyspaceId(7), Slot(300))));
        assert!(leaves().0 <= key && key < leaves().1);
        let key = evidence(&object);
        assert!(evidences().0 <= key && key < evidences().1);
        assert_eq!((parse_hint(&key), parse_leaf(&key)), (None, None));
        assert_eq!(parse_object(&key), None);
    }

    #[test]
    fn a_partition_is_stored_in_order_and_separately_from_others() {
        let place =
            |partition: &[u8], sort: &[u8]| object(KeyspaceId(7), &joined(partition, sort).expect("a key"));
        let alone = place(b"alice", b"");
        let sorts: [&[u8]; 6] = [b"", b"\0", b"a", b"ab", b"b", &[0xff; 240]];
        let (from, to) = of_sort_range(&SortRange::default(), &alone);
        let places: Vec<Bytes> = sorts.iter().map(|sort| place(b"alice", sort)).collect();
        assert!(places.is_sorted_by(|one, next| one < next));
        assert!(places.iter().all(|place| *place >= from && *place < to));
        // A partition whose key extends this one has a different ring token, so it is stored elsewhere.
        assert!(!(from..to).contains(&place(b"alice2", b"a")));
    }

    #[test]
    fn a_range_holds_its_first_sort_key_and_not_its_last_one() {
        let alone = object(KeyspaceId(7), b"p");
        let holds = |range: &SortRange, sort: &[u8]| {
            let (from, to) = of_sort_range(range, &alone);
            let place = object(KeyspaceId(7), &joined(b"p", sort).expect("a key"));
            place >= from && place < to
        };
        let range = |from: &'static str, to: &'static str| SortRange { from: from.into(), to: to.into() };
        for (range, inside, outside) in [
            (range("b", "d"), ["b", "c", "cz"], ["", "a", "d"]),
            (range("", "d"), ["", "a", "c"], ["d", "e", "z"]),
            (range("b", ""), ["b", "c", "z"], ["", "a", "az"]),
            (SortRange::of_prefix(b"b"), ["b", "ba", "bz"], ["", "a", "c"]),
            (SortRange::of_prefix(b"b").and(range("bb", "")), ["bb", "bc", "bz"], ["b", "ba", "c"]),
        ] {
            assert!(inside.iter().all(|sort| holds(&range, sort.as_bytes())), "{range:?}");
            assert!(!outside.iter().any(|sort| holds(&range, sort.as_bytes())), "{range:?}");
        }
        assert!(
            holds(&SortRange::of_prefix(b"\xff"), b"\xff\xff")
                && !holds(&SortRange::of_prefix(b"\xff"), b"\xfe")
        );
        assert!(range("d", "b").is_empty() && range("d", "d").is_empty() && !range("d", "").is_empty());
    }
}
