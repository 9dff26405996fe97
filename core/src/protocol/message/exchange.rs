//! The anti-entropy messages with which two replicas find and repair their differences, and their encoding.
//!
//! ```text
//!   initiator                                     responder (stateless between messages)
//!     All: one sum over all keyspaces ─▶        ◀─ Same, or Branches: 256 sums, of groups of keyspaces
//!     Roots of many keyspaces ─▶                ◀─ Equal: these need no comparison
//!     Root: the sum of all slots that both hold ─▶
//!                                               ◀─ Same, or Branches: 256 sums
//!     AskLeaves of a branch ─▶                  ◀─ Leaves: 256 sums
//!     or Branch, with its sum ─▶                ◀─ Same, or Leaves
//!     AskParts of a large range ─▶              ◀─ Parts: up to 8 bounds and sums
//!     Keys of a range of slots, with digests ─▶ ◀─ Differing: its own head of each that differs
//!     AskStates of what it lacks ─▶             ◀─ States
//!     Take what the other lacks ─▶              ◀─ Taken
//! ```
//!
//! Every reply carries its request's `op`, and may be lost, duplicated or reordered: a request is answered
//! even if nobody waits any more, and an unexpected reply is dropped. Input is never trusted, and every list
//! is bounded. `anti_entropy` implements both sides.

use crate::base::id::{KeyspaceId, OpId};
use crate::base::record::Record;
use crate::base::ring::Slot;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::leaf::Sum;
use crate::model::slot_range::{BRANCHES, LEAVES, SlotRange};
use crate::model::version::{Digest, codec};
use bytes::{BufMut, Bytes, BytesMut};

/// Maximum number of keys in one message.
pub(crate) const KEYS_MAX: usize = if cfg!(test) { 16 } else { 1024 };
/// Maximum number of keyspaces in one message. Each root may be a sum over thousands of leaves.
pub(crate) const ROOTS_MAX: usize = 32;
/// Maximum number of parts into which a range is split.
pub(crate) const PARTS_MAX: usize = 8;
/// Maximum size of the heads or states in one message, unless a single one is larger.
pub(crate) const BYTES_MAX: usize = 256 << 10;

/// An anti-entropy message.
#[derive(Clone, Debug, PartialEq)]
pub enum Exchange {
    /// Compares all keyspaces at once.
    All {
        /// The id that the reply echoes.
        op: OpId,
        /// The sum over the roots of all keyspaces of which both hold slots, or `None` if it is unknown.
        sum: Option<Sum>,
    },
    /// Compares the roots of several keyspaces.
    Roots {
        /// The id that the reply echoes.
        op: OpId,
        /// Each keyspace with its sum over all slots that both hold.
        sums: Vec<(KeyspaceId, Sum)>,
    },
    /// The reply to `Roots`.
    Equal {
        /// The id of the request.
        op: OpId,
        /// The requested keyspaces whose roots are equal.
        keyspaces: Vec<KeyspaceId>,
    },
    /// Compares the root of one keyspace.
    Root {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The sum over all slots that both hold.
        sum: Sum,
        /// Whether the initiator's sum is unknown.
        stale: bool,
    },
    /// The reply to `All`, `Root` or `Branch` if the sums are equal.
    Same {
        /// The id of the request.
        op: OpId,
    },
    /// The reply to `All` or `Root` if the sums differ or either is unknown.
    Branches {
        /// The id of the request.
        op: OpId,
        /// The sum of each branch, or of each group of keyspaces.
        sums: Sums,
    },
    /// Requests the sums of a branch's leaves.
    AskLeaves {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The index of the branch.
        branch: u8,
    },
    /// Like `AskLeaves`, but the leaves are sent only if the branch still differs once the responder has rescanned
    /// its stale leaves.
    Branch {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The index of the branch.
        branch: u8,
        /// The sum over the branch's slots that both hold.
        sum: Sum,
    },
    /// The reply to `AskLeaves` or `Branch`.
    Leaves {
        /// The id of the request.
        op: OpId,
        /// The sum of each leaf.
        sums: Sums,
    },
    /// Asks the responder to split a range into parts, and to add up each.
    AskParts {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The slots in which the range lies.
        slots: SlotRange,
        /// The first storage key of the range, inclusive.
        from: Bytes,
        /// The end of the range, exclusive.
        to: Bytes,
    },
    /// The reply to `AskParts`.
    Parts {
        /// The id of the request.
        op: OpId,
        /// Consecutive parts from the start of the range. They end early if the responder ran out of time, and
        /// there are none if it could not read every head.
        parts: Vec<Part>,
    },
    /// Lists the initiator's keys in a range, and asks which of them differ.
    Keys {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The slots to compare.
        slots: SlotRange,
        /// The first storage key of the range, inclusive.
        from: Bytes,
        /// The end of the range, exclusive.
        to: Bytes,
        /// The keys and their digests, in storage key order.
        keys: Vec<(Bytes, Digest)>,
        /// Ranges of storage keys in which the initiator's disk is damaged. There, a key that is not listed
        /// is unknown rather than absent.
        unread: Vec<(Bytes, Bytes)>,
    },
    /// The reply to `Keys`.
    Differing {
        /// The id of the request.
        op: OpId,
        /// The storage key up to which the range was compared, or `None` if all of it was.
        upto: Option<Bytes>,
        /// The keys that differ, in storage key order, each with the responder's head. The head is empty if
        /// it lacks the key.
        heads: Vec<(Bytes, Bytes)>,
        /// Whether the responder could read all its heads in the compared range.
        is_complete: bool,
    },
    /// Requests the states of keys.
    AskStates {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// Keys of one slot range, in storage key order.
        keys: Vec<Bytes>,
    },
    /// The reply to `AskStates`, with raw states (R6).
    States {
        /// The id of the request.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// How many of the requested keys were processed. The others must be requested again.
        processed: u32,
        /// The states of the processed keys that exist.
        states: Vec<(Bytes, Record)>,
    },
    /// Sends raw states for the responder to merge (R6).
    Take {
        /// The id that the reply echoes.
        op: OpId,
        /// The keyspace.
        keyspace: KeyspaceId,
        /// The states that the responder lacks.
        states: Vec<(Bytes, Record)>,
    },
    /// The reply to `Take`.
    Taken {
        /// The id of the request.
        op: OpId,
        /// How many of the states are now durable.
        stored: u32,
    },
    /// The responder cannot answer at present: it does not know the keyspace or its trees yet, or it is too
    /// busy.
    Unable {
        /// The id of the request.
        op: OpId,
    },
}

/// A part of a range of storage keys. It begins where the previous part ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The end of the part, exclusive.
    pub to: Bytes,
    /// The sum over its keys.
    pub sum: Sum,
    /// The number of its keys.
    pub keys: u64,
}

/// The 256 sums of the branches, or of one branch's leaves. Each may be unknown. Half of a sum's bits is
/// enough to detect a difference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sums(Box<[Option<u64>; 256]>);

impl Sums {
    /// Creates sums that are all zero.
    pub(crate) fn new() -> Sums {
        Sums(Box::new([Some(0); 256]))
    }

    pub(crate) fn set(&mut self, index: u8, sum: Option<Sum>) {
        self.0[usize::from(index)] = sum.map(|sum| sum.0 as u64);
    }

    /// Returns whether both sums at this index are known and equal.
    pub(crate) fn is_same(&self, other: &Sums, index: u8) -> bool {
        let (mine, theirs) = (self.0[usize::from(index)], other.0[usize::from(index)]);
        mine.is_some() && mine == theirs
    }

    fn put(&self, buffer: &mut BytesMut) {
        for known in self.0.chunks(8) {
            let bit = |(index, sum): (usize, &Option<u64>)| u8::from(sum.is_some()) << index;
            buffer.put_u8(known.iter().enumerate().map(bit).sum());
        }
        self.0.iter().flatten().for_each(|sum| buffer.put_u64(*sum));
    }

    fn read(reader: &mut Reader) -> Result<Sums, Malformed> {
        const { assert!(LEAVES == 256 && BRANCHES == 256) };
        let known: [u8; 32] = reader.array("sums")?;
        let mut sums = [None; 256];
        for (index, sum) in sums.iter_mut().enumerate() {
            if known[index / 8] >> (index % 8) & 1 == 1 {
                *sum = Some(reader.u64("sum")?);
            }
        }
        Ok(Sums(Box::new(sums)))
    }
}

impl Exchange {
    /// Returns the id that pairs a request with its reply.
    pub fn op(&self) -> OpId {
        match self {
            Exchange::Root { op, .. }
            | Exchange::All { op, .. }
            | Exchange::Roots { op, .. }
            | Exchange::Equal { op, .. }
            | Exchange::Same { op }
            | Exchange::Branches { op, .. }
            | Exchange::AskLeaves { op, .. }
            | Exchange::Branch { op, .. }
            | Exchange::Leaves { op, .. }
            | Exchange::AskParts { op, .. }
            | Exchange::Parts { op, .. }
            | Exchange::Keys { op, .. }
            | Exchange::Differing { op, .. }
            | Exchange::AskStates { op, .. }
            | Exchange::States { op, .. }
            | Exchange::Take { op, .. }
            | Exchange::Taken { op, .. }
            | Exchange::Unable { op } => *op,
        }
    }

    /// Returns the keyspace and the states that the message carries, if any.
    pub fn states(&self) -> Option<(KeyspaceId, &[(Bytes, Record)])> {
        match self {
            Exchange::States { keyspace, states, .. } | Exchange::Take { keyspace, states, .. } => {
                Some((*keyspace, states))
            }
            _ => None,
        }
    }

    /// Returns the approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        let states = |states: &[(Bytes, Record)]| -> usize {
            states.iter().map(|(key, record)| key.len() + record.head.len() + record.body.len() + 8).sum()
        };
        32 + match self {
            Exchange::Roots { sums, .. } => 21 * sums.len(),
            Exchange::Equal { keyspaces, .. } => 5 * keyspaces.len(),
            Exchange::Branches { .. } | Exchange::Leaves { .. } => 32 + 256 * 8,
            Exchange::AskParts { from, to, .. } => from.len() + to.len(),
            Exchange::Parts { parts, .. } => parts.iter().map(|part| part.to.len() + 22).sum(),
            Exchange::Keys { from, to, keys, unread, .. } => {
                let unread = unread.iter().map(|(from, to)| from.len() + to.len() + 4).sum::<usize>();
                from.len() + to.len() + unread + keys.iter().map(|(key, _)| key.len() + 17).sum::<usize>()
            }
            Exchange::Differing { heads, .. } => {
                heads.iter().map(|(key, head)| key.len() + head.len() + 6).sum()
            }
            Exchange::AskStates { keys, .. } => keys.iter().map(|key| key.len() + 2).sum(),
            Exchange::States { states: all, .. } | Exchange::Take { states: all, .. } => states(all),
            _ => 0,
        }
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        let mut start = |kind: u8, op: &OpId| {
            b.put_u8(kind);
            b.put_u64(op.0);
        };
        match self {
            Exchange::Root { op, keyspace, sum, stale } => {
                start(1, op);
                b.varint(u64::from(keyspace.0));
                b.put_u128(sum.0);
                b.put_u8(u8::from(*stale));
            }
            Exchange::Same { op } => start(2, op),
            Exchange::Branches { op, sums } => {
                start(3, op);
                sums.put(b);
            }
            Exchange::AskLeaves { op, keyspace, branch } => {
                start(4, op);
                b.varint(u64::from(keyspace.0));
                b.put_u8(*branch);
            }
            Exchange::Leaves { op, sums } => {
                start(5, op);
                sums.put(b);
            }
            Exchange::Keys { op, keyspace, slots, from, to, keys, unread } => {
                start(6, op);
                b.varint(u64::from(keyspace.0));
                b.put_u16(slots.first.0);
                b.put_u16(slots.last.0);
                b.bytes(from);
                b.bytes(to);
                b.varint(keys.len() as u64);
                for (key, digest) in keys {
                    b.bytes(key);
                    b.put_slice(&digest.0);
                }
                b.varint(unread.len() as u64);
                for (from, to) in unread {
                    b.bytes(from);
                    b.bytes(to);
                }
            }
            Exchange::Differing { op, upto, heads, is_complete } => {
                start(if *is_complete { 19 } else { 7 }, op);
                b.bytes(upto.as_deref().unwrap_or_default());
                b.varint(heads.len() as u64);
                for (key, head) in heads {
                    b.bytes(key);
                    b.bytes(head);
                }
            }
            Exchange::AskStates { op, keyspace, keys } => {
                start(8, op);
                b.varint(u64::from(keyspace.0));
                b.varint(keys.len() as u64);
                keys.iter().for_each(|key| b.bytes(key));
            }
            Exchange::States { op, keyspace, processed, states } => {
                start(9, op);
                b.varint(u64::from(keyspace.0));
                b.varint(u64::from(*processed));
                put_states(b, states);
            }
            Exchange::Take { op, keyspace, states } => {
                start(10, op);
                b.varint(u64::from(keyspace.0));
                put_states(b, states);
            }
            Exchange::Taken { op, stored } => {
                start(11, op);
                b.varint(u64::from(*stored));
            }
            Exchange::Unable { op } => start(12, op),
            Exchange::Roots { op, sums } => {
                start(13, op);
                b.varint(sums.len() as u64);
                for (keyspace, sum) in sums {
                    b.varint(u64::from(keyspace.0));
                    b.put_u128(sum.0);
                }
            }
            Exchange::Equal { op, keyspaces } => {
                start(14, op);
                b.varint(keyspaces.len() as u64);
                keyspaces.iter().for_each(|keyspace| b.varint(u64::from(keyspace.0)));
            }
            Exchange::All { op, sum } => {
                start(15, op);
                b.put_u8(u8::from(sum.is_some()));
                sum.iter().for_each(|sum| b.put_u128(sum.0));
            }
            Exchange::Branch { op, keyspace, branch, sum } => {
                start(16, op);
                b.varint(u64::from(keyspace.0));
                b.put_u8(*branch);
                b.put_u128(sum.0);
            }
            Exchange::AskParts { op, keyspace, slots, from, to } => {
                start(17, op);
                b.varint(u64::from(keyspace.0));
                b.put_u16(slots.first.0);
                b.put_u16(slots.last.0);
                b.bytes(from);
                b.bytes(to);
            }
            Exchange::Parts { op, parts } => {
                start(18, op);
                b.varint(parts.len() as u64);
                for part in parts {
                    b.bytes(&part.to);
                    b.put_u128(part.sum.0);
                    b.varint(part.keys);
                }
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Exchange, Malformed> {
        let kind = r.u8("exchange kind")?;
        let op = OpId(r.u64("op")?);
        let keyspace = |r: &mut Reader| {
            u32::try_from(r.varint("keyspace")?).map(KeyspaceId).map_err(|_| Malformed("keyspace"))
        };
        let count = |r: &mut Reader, bytes_each: usize| match r.count(bytes_each, "keys")? {
            count if count <= KEYS_MAX => Ok(count),
            _ => Err(Malformed("keys")),
        };
        let number = |r: &mut Reader| u32::try_from(r.varint("number")?).map_err(|_| Malformed("number"));
        let roots = |r: &mut Reader| {
            Some(r.count(1, "roots")?).filter(|it| *it <= ROOTS_MAX).ok_or(Malformed("roots"))
        };
        Ok(match kind {
            1 => Exchange::Root {
                op,
                keyspace: keyspace(r)?,
                sum: Sum(u128::from_be_bytes(r.array("sum")?)),
                stale: r.u8("stale")? != 0,
            },
            2 => Exchange::Same { op },
            3 => Exchange::Branches { op, sums: Sums::read(r)? },
            4 => Exchange::AskLeaves { op, keyspace: keyspace(r)?, branch: r.u8("branch")? },
            5 => Exchange::Leaves { op, sums: Sums::read(r)? },
            6 => {
                let keyspace = keyspace(r)?;
                let slots = read_slots(r)?;
                let (from, to) = (r.bytes("range")?, r.bytes("range")?);
                let keys_count = count(r, 17)?;
                let entry = |_| Ok((r.bytes("key")?, Digest(r.array("digest")?)));
                let keys = (0..keys_count).map(entry).collect::<Result<_, Malformed>>()?;
                let unread_count = count(r, 2)?;
                let range = |_| Ok((r.bytes("range")?, r.bytes("range")?));
                let unread = (0..unread_count).map(range).collect::<Result<_, Malformed>>()?;
                Exchange::Keys { op, keyspace, slots, from, to, keys, unread }
            }
            7 | 19 => {
                let upto = Some(r.bytes("range")?).filter(|upto| !upto.is_empty());
                // Both the initiator's keys and the responder's may differ.
                let count = r.count(2, "heads")?;
                if count > 2 * KEYS_MAX {
                    return Err(Malformed("heads"));
                }
                let entry = |_| Ok((r.bytes("key")?, r.bytes("head")?));
                let heads = (0..count).map(entry).collect::<Result<_, Malformed>>()?;
                Exchange::Differing { op, upto, heads, is_complete: kind == 19 }
            }
            8 => {
                let keyspace = keyspace(r)?;
                let count = count(r, 1)?;
                let keys = (0..count).map(|_| r.bytes("key")).collect::<Result<_, Malformed>>()?;
                Exchange::AskStates { op, keyspace, keys }
            }
            9 => {
                let (keyspace, processed) = (keyspace(r)?, number(r)?);
                Exchange::States { op, keyspace, processed, states: read_states(r)? }
            }
            10 => Exchange::Take { op, keyspace: keyspace(r)?, states: read_states(r)? },
            11 => Exchange::Taken { op, stored: number(r)? },
            12 => Exchange::Unable { op },
            13 => {
                let sums =
                    (0..roots(r)?).map(|_| Ok((keyspace(r)?, Sum(u128::from_be_bytes(r.array("sum")?)))));
                Exchange::Roots { op, sums: sums.collect::<Result<_, Malformed>>()? }
            }
            14 => Exchange::Equal {
                op,
                keyspaces: (0..roots(r)?).map(|_| keyspace(r)).collect::<Result<_, _>>()?,
            },
            15 => match r.u8("sum")? {
                0 => Exchange::All { op, sum: None },
                1 => Exchange::All { op, sum: Some(Sum(u128::from_be_bytes(r.array("sum")?))) },
                _ => return Err(Malformed("sum")),
            },
            16 => Exchange::Branch {
                op,
                keyspace: keyspace(r)?,
                branch: r.u8("branch")?,
                sum: Sum(u128::from_be_bytes(r.array("sum")?)),
            },
            17 => Exchange::AskParts {
                op,
                keyspace: keyspace(r)?,
                slots: read_slots(r)?,
                from: r.bytes("range")?,
                to: r.bytes("range")?,
            },
            18 => Exchange::Parts { op, parts: read_parts(r)? },
            _ => return Err(Malformed("exchange kind")),
        })
    }
}

fn read_slots(r: &mut Reader) -> Result<SlotRange, Malformed> {
    let slot = |r: &mut Reader| r.array("slot").map(u16::from_be_bytes).map(Slot);
    let (first, last) = (slot(r)?, slot(r)?);
    SlotRange::between(first, last).ok_or(Malformed("slots"))
}

fn read_parts(r: &mut Reader) -> Result<Vec<Part>, Malformed> {
    let count = r.count(18, "parts")?;
    if count > PARTS_MAX {
        return Err(Malformed("parts"));
    }
    let mut parts = Vec::with_capacity(count);
    for _ in 0..count {
        let (to, sum) = (r.bytes("range")?, Sum(u128::from_be_bytes(r.array("sum")?)));
        parts.push(Part { to, sum, keys: r.varint("keys")? });
    }
    Ok(parts)
}

fn put_states(b: &mut BytesMut, states: &[(Bytes, Record)]) {
    b.varint(states.len() as u64);
    for (key, record) in states {
        b.bytes(key);
        codec::put_record(b, record);
    }
}

fn read_states(r: &mut Reader) -> Result<Vec<(Bytes, Record)>, Malformed> {
    let count = r.count(3, "states")?;
    if count > KEYS_MAX {
        return Err(Malformed("states"));
    }
    (0..count).map(|_| Ok((r.bytes("key")?, codec::read_record(r)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ring::PlanVersion;
    use crate::protocol::message::Message;

    #[test]
    fn every_message_comes_back_and_no_part_of_one_is_another() {
        let (op, keyspace, key) = (OpId(7), KeyspaceId(3), Bytes::from_static(b"key"));
        let record = Record { head: Bytes::from_static(b"head"), body: Bytes::from_static(b"body") };
        let mut sums = Sums::new();
        sums.set(9, None);
        sums.set(200, Some(Sum(u128::MAX - 5)));
        let digest = Digest([9; 16]);
        let all = [
            Exchange::All { op, sum: Some(Sum(1 << 100)) },
            Exchange::All { op, sum: None },
            Exchange::Roots { op, sums: vec![(keyspace, Sum(7)); ROOTS_MAX] },
            Exchange::Equal { op, keyspaces: vec![keyspace; 2] },
            Exchange::Root { op, keyspace, sum: Sum(1 << 100), stale: true },
            Exchange::Same { op },
            Exchange::Branches { op, sums: sums.clone() },
            Exchange::AskLeaves { op, keyspace, branch: 255 },
            Exchange::Branch { op, keyspace, branch: 255, sum: Sum(1 << 100) },
            Exchange::Leaves { op, sums },
            Exchange::AskParts {
                op,
                keyspace,
                slots: SlotRange::one(Slot(9)),
                from: key.clone(),
                to: Bytes::from_static(b"to"),
            },
            Exchange::Parts {
                op,
                parts: vec![Part { to: key.clone(), sum: Sum(1 << 100), keys: 300 }; PARTS_MAX],
            },
            Exchange::Keys {
                op,
                keyspace,
                slots: SlotRange { first: Slot(65_530), last: Slot(65_535) },
                from: Bytes::from_static(b"from"),
                to: Bytes::from_static(b"to"),
                keys: vec![(key.clone(), digest); 3],
                unread: vec![(key.clone(), Bytes::from_static(b"to")); 2],
            },
            Exchange::Differing {
                op,
                upto: None,
                heads: vec![(key.clone(), Bytes::new())],
                is_complete: false,
            },
            Exchange::Differing {
                op,
                upto: Some(key.clone()),
                heads: vec![(key.clone(), key.clone())],
                is_complete: true,
            },
            Exchange::AskStates { op, keyspace, keys: vec![key.clone(); 2] },
            Exchange::States { op, keyspace, processed: 4, states: vec![(key.clone(), record.clone())] },
            Exchange::Take { op, keyspace, states: vec![(key, record); 2] },
            Exchange::Taken { op, stored: 2 },
            Exchange::Unable { op },
        ];
        for exchange in all {
            let bytes = Message::Tree(PlanVersion::FIRST, exchange.clone()).encode();
            assert!(bytes.len() <= exchange.size_bytes() + 16, "{exchange:?}");
            assert_eq!(Message::decode(bytes.clone()), Ok(Message::Tree(PlanVersion::FIRST, exchange)));
            for length in 0..bytes.len() {
                assert!(Message::decode(bytes.slice(..length)).is_err());
            }
        }
    }

    #[test]
    fn lists_that_are_too_long_are_refused() {
        let (op, keyspace) = (OpId(7), KeyspaceId(3));
        let keys = vec![Bytes::from_static(b"k"); KEYS_MAX + 1];
        let bytes = Message::Tree(PlanVersion::FIRST, Exchange::AskStates { op, keyspace, keys }).encode();
        assert_eq!(Message::decode(bytes), Err(Malformed("keys")));
    }
}
