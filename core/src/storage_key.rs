//! Which storage keys hold what: the only place that knows.
//!
//! ```text
//!   objects   keyspace u32 │ token u64 │ key      big-endian: ranges of tokens are contiguous, and so is a partition (`key`)
//!   own       0 u32 │ tag u8 │ …
//!     1 identity   2 document, 2 1 journal, 2 2 inherited   3 module: hash
//!     4 all members, or 4 │ node u64 one of them and 4 0 the bound of stamps
//!     5 leaf: keyspace u32 │ slot u16             6 hint: target u64 │ an object's storage key
//!     7 evidence: an object's storage key         8 barrier: never there
//!     16 how far this node is with copying
//! ```

use crate::id::{KeyspaceId, NodeId, PluginHash};
use crate::key::{SEPARATOR, SortRange};
use crate::limits::KEY_BYTES_MAX;
use crate::ring::{Slot, Token, token};
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Bytes before the key in an object's storage key.
const PREFIX_BYTES: usize = 12;
/// A key with what divides it.
const KEY_BYTES_LONGEST: usize = KEY_BYTES_MAX + SEPARATOR.len();

/// Where a key's state is.
pub fn object(keyspace: KeyspaceId, key: &[u8]) -> Bytes {
    object_at(keyspace, token(keyspace, key), key)
}

/// As [`object`], for a key whose token is known.
pub fn object_at(keyspace: KeyspaceId, token: Token, key: &[u8]) -> Bytes {
    assert!(keyspace.0 != 0, "keyspace 0 is the node's own");
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + key.len());
    bytes.put_u32(keyspace.0);
    bytes.put_u64(token.0);
    bytes.put_slice(key);
    bytes.freeze()
}

/// All objects of a keyspace: from, inclusive, and to, exclusive.
pub fn objects(keyspace: KeyspaceId) -> (Bytes, Bytes) {
    slots(keyspace, Slot(0), Slot(u16::MAX))
}

/// All objects of the slots from one to another, included: from, inclusive, and to, exclusive.
pub fn slots(keyspace: KeyspaceId, first: Slot, last: Slot) -> (Bytes, Bytes) {
    (object_range(keyspace, first).0, object_range(keyspace, last).1)
}

/// All objects of all keyspaces: from, inclusive, and to, exclusive.
pub fn objects_all() -> (Bytes, Bytes) {
    (own_all().1, end())
}

/// The keyspace that a storage key, or a bound of a range, begins with; 0: the node's own.
pub fn keyspace_of(bound: &Bytes) -> KeyspaceId {
    let mut first = [0; 4];
    let len = bound.len().min(4);
    first[..len].copy_from_slice(&bound[..len]);
    KeyspaceId(u32::from_be_bytes(first))
}

/// The slot that a range of objects with this first bound begins in.
pub fn slot_at(bound: &Bytes) -> Slot {
    let byte = |at: usize| bound.get(at).copied().unwrap_or(0);
    Slot(u16::from_be_bytes([byte(4), byte(5)]))
}

/// Whether two storage keys of objects are of one slot of one keyspace.
pub(crate) fn share_slot(one: &Bytes, other: &Bytes) -> bool {
    (keyspace_of(one), slot_at(one)) == (keyspace_of(other), slot_at(other))
}

/// The last slot of a range of one keyspace's objects that ends before `to`.
pub fn last_slot_before(to: &Bytes) -> Slot {
    let is_whole = to.get(6..).is_none_or(|rest| rest.iter().all(|byte| *byte == 0));
    let slot = slot_at(to).0;
    // The end of a keyspace is the start of the next one.
    if is_whole { Slot(slot.wrapping_sub(1)) } else { Slot(slot) }
}

/// The least storage key above this one.
pub fn after(storage_key: &Bytes) -> Bytes {
    let mut next = BytesMut::with_capacity(storage_key.len() + 1);
    next.put_slice(storage_key);
    next.put_u8(0);
    next.freeze()
}

impl SortRange {
    /// The sort keys of a range of storage keys that is not empty, and lies within the partition whose key is at `alone`.
    pub(crate) fn of_storage_keys(alone: &Bytes, (from, to): (&Bytes, &Bytes)) -> SortRange {
        let prefix = [&alone[..], &SEPARATOR].concat();
        let sort = |place: &Bytes| match place.strip_prefix(&prefix[..]) {
            Some(sort) => place.slice_ref(sort),
            // Behind the key that has no sort key, before all that have one.
            None if place > alone && *place < prefix => Bytes::from_static(&[0]),
            None => Bytes::new(),
        };
        SortRange { from: sort(from), to: sort(to) }
    }

    /// Where its keys are in storage: from, inclusive, and to, exclusive. `alone` is where the partition key itself is.
    pub fn storage_keys(&self, alone: &Bytes) -> (Bytes, Bytes) {
        let at = |sort: &[u8]| [&alone[..], &SEPARATOR, sort].concat().into();
        let from = if self.from.is_empty() { alone.clone() } else { at(&self.from) };
        let to = match self.to.is_empty() {
            true => {
                let mut to = [&alone[..], &SEPARATOR].concat();
                to.last_mut().into_iter().for_each(|last| *last += 1);
                to.into()
            }
            false => at(&self.to),
        };
        debug_assert!(from < end() && to < end());
        (from, to)
    }
}

/// Above all storage keys.
pub fn end() -> Bytes {
    Bytes::from_static(&[0xff; PREFIX_BYTES + KEY_BYTES_LONGEST + 2])
}

/// All of a node's own records.
pub fn own_all() -> (Bytes, Bytes) {
    (Bytes::new(), Bytes::from_static(&[0, 0, 0, 1]))
}

/// The keyspace and key of an object's storage key; None of another's.
pub fn parse_object(storage_key: &Bytes) -> Option<(KeyspaceId, Bytes)> {
    Some((keyspace_of_object(storage_key)?, storage_key.slice(PREFIX_BYTES..)))
}

/// None: the storage key is no object's.
fn keyspace_of_object(storage_key: &[u8]) -> Option<KeyspaceId> {
    let keyspace = u32::from_be_bytes(*storage_key.first_chunk()?);
    (keyspace != 0 && storage_key.len() > PREFIX_BYTES).then_some(KeyspaceId(keyspace))
}

/// The key in an object's storage key; None of another's.
pub(crate) fn into_key(mut storage_key: Bytes) -> Option<Bytes> {
    keyspace_of_object(&storage_key)?;
    storage_key.advance(PREFIX_BYTES);
    Some(storage_key)
}

/// As [`into_key`], where the storage key lies.
#[inline]
pub(crate) fn key_in(storage_key: &[u8]) -> Option<&[u8]> {
    keyspace_of_object(storage_key).map(|_| &storage_key[PREFIX_BYTES..])
}

/// The token of an object's storage key; None of another's.
pub fn token_of(storage_key: &[u8]) -> Option<Token> {
    let keyspace = u32::from_be_bytes(storage_key.get(..4)?.try_into().ok()?);
    let token = u64::from_be_bytes(storage_key.get(4..PREFIX_BYTES)?.try_into().ok()?);
    (keyspace != 0).then_some(Token(token))
}

/// The slot of an object's storage key; None of another's.
pub fn slot_of(storage_key: &[u8]) -> Option<Slot> {
    token_of(storage_key).map(Token::slot)
}

/// All objects of a slot: from, inclusive, and to, exclusive.
pub fn object_range(keyspace: KeyspaceId, slot: Slot) -> (Bytes, Bytes) {
    let at = |keyspace: u32, token: u64| {
        let mut bytes = BytesMut::with_capacity(PREFIX_BYTES);
        bytes.put_u32(keyspace);
        bytes.put_u64(token);
        bytes.freeze()
    };
    let to = match slot.last_token().0.checked_add(1) {
        Some(token) => at(keyspace.0, token),
        // Of the last keyspace of all there is no next one: one byte more than its last token.
        None => match keyspace.0.checked_add(1) {
            Some(next) => at(next, 0),
            None => Bytes::from_static(&[0xff; PREFIX_BYTES + KEY_BYTES_LONGEST + 1]),
        },
    };
    (at(keyspace.0, slot.first_token().0), to)
}

/// Where the node's incarnation is.
pub fn identity() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 1])
}

/// Where a whole document of the chain is.
pub fn document() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 2])
}

/// Where the decrees since that document are, and this node's votes.
pub fn journal() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 2, 1])
}

/// Where the catalog of a migrated node is kept until the cluster has agreed on its entries.
pub fn inherited() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 2, 2])
}

/// Where a module's bytes are.
pub fn module(hash: PluginHash) -> Bytes {
    let mut bytes = own(MODULE, 32);
    bytes.put_slice(&hash.0);
    bytes.freeze()
}

/// All modules.
pub fn modules() -> (Bytes, Bytes) {
    (own(MODULE, 0).freeze(), own(MODULE + 1, 0).freeze())
}

/// The module whose bytes are at this storage key.
pub fn module_of(storage_key: &[u8]) -> Option<PluginHash> {
    let hash = storage_key.strip_prefix(&[0, 0, 0, 0, MODULE])?;
    Some(PluginHash(hash.try_into().ok()?))
}

/// Where what is known of all other members is, until the cluster is finalized.
pub fn members() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, MEMBERS])
}

/// Where what is known of one member is, from then on.
pub fn member(node: NodeId) -> Bytes {
    let mut bytes = own(MEMBERS, 8);
    bytes.put_u64(node.0);
    bytes.freeze()
}

/// The member whose record is at this storage key.
pub fn member_of(storage_key: &[u8]) -> Option<NodeId> {
    let node = storage_key.strip_prefix(&[0, 0, 0, 0, MEMBERS])?;
    Some(NodeId(u64::from_be_bytes(node.try_into().ok()?)))
}

/// Where the bound of stamps is, once each member has a record.
pub fn stamp_bound() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, MEMBERS, 0])
}

/// All records of members, and the bound of stamps: from, inclusive, and to, exclusive.
pub fn members_all() -> (Bytes, Bytes) {
    (members(), own(MEMBERS + 1, 0).freeze())
}

/// What is removed where a write is wanted for its sync alone.
pub fn barrier() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 8])
}

/// Where it is noted how far this node is with copying its keys to those who gain them.
pub fn copy_progress() -> Bytes {
    Bytes::from_static(&[0, 0, 0, 0, 16])
}

/// Where a leaf of a keyspace's tree is.
pub fn leaf(keyspace: KeyspaceId, slot: Slot) -> Bytes {
    let mut bytes = own(LEAF, 6);
    bytes.put_u32(keyspace.0);
    bytes.put_u16(slot.0);
    bytes.freeze()
}

/// All leaves of a keyspace: from, inclusive, and to, exclusive.
pub fn leaves_of(keyspace: KeyspaceId) -> (Bytes, Bytes) {
    let to = match keyspace.0.checked_add(1) {
        Some(next) => leaf(KeyspaceId(next), Slot(0)),
        None => leaves().1,
    };
    (leaf(keyspace, Slot(0)), to)
}

/// All leaves: from, inclusive, and to, exclusive.
pub fn leaves() -> (Bytes, Bytes) {
    (own(LEAF, 0).freeze(), own(LEAF + 1, 0).freeze())
}

/// The keyspace and slot of a leaf's storage key; None of another's.
pub fn parse_leaf(storage_key: &[u8]) -> Option<(KeyspaceId, Slot)> {
    let rest = storage_key.strip_prefix(&[0, 0, 0, 0, LEAF])?;
    let keyspace = u32::from_be_bytes(rest.get(..4)?.try_into().ok()?);
    let slot = u16::from_be_bytes(rest.get(4..)?.try_into().ok()?);
    Some((KeyspaceId(keyspace), Slot(slot)))
}

/// Where the hint for `target` of an object is.
pub fn hint(target: NodeId, object: &Bytes) -> Bytes {
    let mut bytes = own(HINT, 8 + object.len());
    bytes.put_u64(target.0);
    bytes.put_slice(object);
    bytes.freeze()
}

/// All hints for `target`: from, inclusive, and to, exclusive.
pub fn hints(target: NodeId) -> (Bytes, Bytes) {
    let mut from = own(HINT, 8);
    from.put_u64(target.0);
    let to = match target.0.checked_add(1) {
        Some(next) => {
            let mut to = own(HINT, 8);
            to.put_u64(next);
            to
        }
        None => own(HINT + 1, 0),
    };
    (from.freeze(), to.freeze())
}

/// All hints: from, inclusive, and to, exclusive.
pub fn hints_all() -> (Bytes, Bytes) {
    (own(HINT, 0).freeze(), own(HINT + 1, 0).freeze())
}

/// Whether a storage key is a hint's.
pub fn is_hint(storage_key: &[u8]) -> bool {
    storage_key.starts_with(&[0, 0, 0, 0, HINT])
}

/// The target of a hint's storage key, and the object's; None of another's.
pub fn parse_hint(storage_key: &Bytes) -> Option<(NodeId, Bytes)> {
    let rest = storage_key.strip_prefix(&[0, 0, 0, 0, HINT])?;
    let target = u64::from_be_bytes(rest.get(..8)?.try_into().ok()?);
    (rest.len() > 8).then(|| (NodeId(target), storage_key.slice(5 + 8..)))
}

/// Where evidence about an object is.
pub fn evidence(object: &Bytes) -> Bytes {
    let mut bytes = own(EVIDENCE, object.len());
    bytes.put_slice(object);
    bytes.freeze()
}

/// All evidence: from, inclusive, and to, exclusive.
pub fn evidences() -> (Bytes, Bytes) {
    (own(EVIDENCE, 0).freeze(), own(EVIDENCE + 1, 0).freeze())
}

const MODULE: u8 = 3;
const MEMBERS: u8 = 4;
const LEAF: u8 = 5;
const HINT: u8 = 6;
const EVIDENCE: u8 = 7;

/// The start of an own record's storage key.
fn own(tag: u8, more_bytes: usize) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(5 + more_bytes);
    bytes.put_u32(0);
    bytes.put_u8(tag);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn own_keys_come_back_and_lie_in_their_ranges() {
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
}
