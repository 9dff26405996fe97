//! The messages between nodes, and their binary encoding.
//!
//! Links may lose, delay, duplicate and reorder messages, so every message is safe to receive twice or late.
//! Replication always carries raw states (R6). Input is never trusted. The server's links provide framing and
//! authentication.

use crate::base::id::{KeyspaceId, NodeId, OpId, PluginHash, RequestId};
use crate::base::record::Record;
use crate::base::ring::PlanVersion;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::request::{
    Acks, Basis, Counts, GetReply, Item, Level, Operation, Outcome, Presence, QueryReply, Request,
    Resolution, Scan, ScanReply, Show, SiblingView, Sloppiness, Want, WriteReply,
};
use crate::model::storage_key;
use crate::model::version::{Digest, codec};
use atomic::AtomicMessage;
use bytes::{BufMut, Bytes, BytesMut};
use census::{CountReply, CountRequest};
use change_log::LogMessage;
use exchange::Exchange;
use gossip::Gossip;
use pages::Pages;
use tombstone_gc::TombstoneGcMessage;
use transfer::Transfer;

/// A message between nodes.
///
/// A data message carries the sender's plan version, and counts under no other. This fences coordinators that
/// have missed a phase of a membership change.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// Asks a replica to merge a state. With an `op`, it acknowledges once its durable state covers this one.
    /// A replica in another datacenter also passes the state on to the other replicas there.
    Replicate {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id for the acknowledgement, or `None` for a repair that nobody waits for.
        op: Option<OpId>,
        /// The key's keyspace.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The whole raw state.
        record: Record,
    },
    /// Like `Replicate`, for a write that waits for another datacenter. The replicas to which the state is passed
    /// on acknowledge it to the coordinator too.
    Relay {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id for the acknowledgement to the sender.
        op: OpId,
        /// The coordinator and its id for the acknowledgement, or `None` if the sender is the coordinator.
        coordinator: Option<(NodeId, OpId)>,
        /// The key's keyspace.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The whole raw state.
        record: Record,
    },
    /// Asks a fallback replica to store a state for `target`, an unreachable primary, and to replay it later.
    /// It is acknowledged like `Replicate`.
    Hint {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id that the reply echoes.
        op: OpId,
        /// The primary that the hint is for.
        target: NodeId,
        /// The key's keyspace.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The whole raw state.
        record: Record,
    },
    /// Like `Replicate`, for a state from a backup. A replica refuses it once it knows that the restore is complete.
    Import {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id that the reply echoes.
        op: OpId,
        /// The key's keyspace.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The whole raw state.
        record: Record,
    },
    /// Acknowledges that the sender's durable state covers the state that came with `op`.
    Replicated {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id of the `Replicate` or `Hint`.
        op: OpId,
        /// Success, or the reason for the refusal.
        result: Result<(), Refusal>,
    },
    /// Requests a replica's state of a key.
    Read {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id that the reply echoes.
        op: OpId,
        /// The key's keyspace.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// If the state has this digest, the reply omits it.
        unless: Option<Digest>,
        /// Whether to read the receiver's hints for the key's primaries instead of its own copy.
        as_fallback: bool,
        /// Whether the keyspace spans datacenters, and the read counts only the replicas in this one.
        is_local: bool,
        /// Whether to answer from the disk, even if a newer state is being written.
        is_durable: bool,
    },
    /// The reply to `Read`.
    ReadReply {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id of the `Read`.
        op: OpId,
        /// The state, or confirmation that its digest matches.
        answer: ReadAnswer,
    },
    /// Forwards a client's request to a replica of its key, to coordinate. Only a node with a later plan
    /// forwards it once more.
    Forward {
        /// The sender's plan version.
        plan: PlanVersion,
        /// The id that the reply echoes.
        op: OpId,
        /// The client's request.
        request: Request,
    },
    /// The reply to `Forward`.
    Forwarded {
        /// The id of the `Forward`.
        op: OpId,
        /// The outcome for the client.
        outcome: Outcome,
    },
    /// Paxos on a key of an atomic keyspace.
    Atomic(PlanVersion, AtomicMessage),
    /// Anti-entropy: compares Merkle trees and repairs differences.
    Tree(PlanVersion, Exchange),
    /// Requests or returns a page of a scan.
    Pages(PlanVersion, Pages),
    /// Requests the key counts of a range.
    Count(PlanVersion, CountRequest),
    /// The reply to `Count`.
    Counted(PlanVersion, CountReply),
    /// Requests or returns a page of a change log.
    Log(PlanVersion, LogMessage),
    /// Tombstone garbage collection.
    TombstoneGc(PlanVersion, TombstoneGcMessage),
    /// Consensus on the cluster metadata, and its distribution.
    Consensus(ConsensusMessage),
    /// Heartbeats and the members' entries.
    Gossip(Gossip),
    /// Requests a chunk of a plugin module.
    PluginFetch {
        /// The module's hash.
        hash: PluginHash,
        /// The offset of the first byte to send.
        offset: u64,
    },
    /// Scrub: compares values between replicas, and fetches them.
    Scrub(PlanVersion, scrub::Check),
    /// Rebalancing: sends keys to a member that gains them.
    Transfer(PlanVersion, Transfer),
    /// A chunk of a plugin module.
    PluginChunk {
        /// The module's hash.
        hash: PluginHash,
        /// The chunk's offset in the module.
        offset: u64,
        /// The size of the whole module.
        size_bytes: u64,
        /// The chunk.
        bytes: Bytes,
    },
}

/// Why a replica refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The replica does not know the keyspace yet, or knows it with another kind of state.
    UnknownKeyspace,
    /// The replica's storage failed.
    Storage,
    /// The state does not decode.
    Malformed,
    /// The receiver is not a fallback replica for that node and key.
    NotFallback,
    /// The receiver has reached its hint limit for that node.
    HintsFull,
    /// The receiver has promised tombstone GC that it holds nothing of what is being collected (R9).
    Collecting,
    /// The merged state would exceed the maximum record size. A retry would be refused too.
    TooLarge,
    /// The receiver is not a primary of the key.
    NotHolder,
}

/// A replica's answer to a read.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadAnswer {
    /// The state has the digest that the request gave.
    Same,
    /// The state, or `None` if the key is absent.
    State(Option<Record>),
    /// The state on a replica that is being rebuilt, and may lack what its former disk held (R17).
    Rebuilding(Option<Record>),
    /// The replica cannot answer.
    Refused(Refusal),
}

/// The format version, which is the first byte of every message. The value 2 is taken by the server's
/// envelope for traced messages.
pub const FORMAT: u8 = 3;

impl Message {
    /// Encodes the message into a new buffer.
    pub fn encode(&self) -> Bytes {
        self.encode_into(&mut BytesMut::with_capacity(self.size_hint_bytes()))
    }

    /// Encodes the message into a shared buffer, which grows as needed. Most messages are small, and an
    /// allocation for each would cost more than encoding it. The result shares the buffer's memory.
    pub fn encode_into(&self, b: &mut BytesMut) -> Bytes {
        assert!(b.is_empty(), "the buffer is empty between messages");
        self.put(b);
        b.split().freeze()
    }

    fn put(&self, b: &mut BytesMut) {
        b.reserve(self.size_hint_bytes());
        b.put_u8(FORMAT);
        match self {
            Message::Replicate { plan, op, keyspace, key, record } => {
                b.put_u8(1);
                b.varint(plan.0);
                b.put_u64(op.map_or(0, |op| op.0));
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                codec::put_record(b, record);
            }
            Message::Replicated { op, result, .. } => {
                b.put_u8(2);
                b.put_u64(op.0);
                b.put_u8(result.map_or_else(refusal_byte, |()| 0));
            }
            Message::Read { plan, op, keyspace, key, unless, as_fallback, is_local, is_durable } => {
                b.put_u8(3);
                b.varint(plan.0);
                b.put_u64(op.0);
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                b.put_u8(
                    u8::from(unless.is_some())
                        | u8::from(*as_fallback) << 1
                        | u8::from(*is_local) << 2
                        | u8::from(*is_durable) << 3,
                );
                if let Some(digest) = unless {
                    b.put_slice(&digest.0);
                }
            }
            Message::ReadReply { op, answer, .. } => {
                b.put_u8(4);
                b.put_u64(op.0);
                match answer {
                    ReadAnswer::Same => b.put_u8(0),
                    ReadAnswer::State(None) => b.put_u8(1),
                    ReadAnswer::State(Some(record)) => {
                        b.put_u8(2);
                        codec::put_record(b, record);
                    }
                    ReadAnswer::Refused(refusal) => {
                        b.put_u8(3);
                        b.put_u8(refusal_byte(*refusal));
                    }
                    ReadAnswer::Rebuilding(None) => b.put_u8(4),
                    ReadAnswer::Rebuilding(Some(record)) => {
                        b.put_u8(5);
                        codec::put_record(b, record);
                    }
                }
            }
            Message::Forward { plan, op, request } => {
                b.put_u8(5);
                b.varint(plan.0);
                b.put_u64(op.0);
                put_request(b, request);
            }
            Message::Forwarded { op, outcome } => {
                b.put_u8(6);
                b.put_u64(op.0);
                put_outcome(b, outcome);
            }
            Message::Consensus(agreement) => {
                b.put_u8(13);
                agreement.put(b);
            }
            Message::Gossip(gossip) => {
                b.put_u8(8);
                gossip.put(b);
            }
            Message::PluginFetch { hash, offset } => {
                b.put_u8(9);
                b.put_slice(&hash.0);
                b.varint(*offset);
            }
            Message::TombstoneGc(_, message) => {
                b.put_u8(30);
                message.put(b);
            }
            Message::Count(_, wanted) => {
                b.put_u8(33);
                wanted.put(b);
            }
            Message::Counted(_, answer) => {
                b.put_u8(34);
                answer.put(b);
            }
            Message::Log(_, message) => {
                b.put_u8(35);
                message.put(b);
            }
            Message::Pages(_, pages) => {
                b.put_u8(31);
                pages.put(b);
            }
            Message::PluginChunk { hash, offset, size_bytes, bytes } => {
                b.put_u8(10);
                b.put_slice(&hash.0);
                b.varint(*offset);
                b.varint(*size_bytes);
                b.bytes(bytes);
            }
            Message::Hint { plan, op, target, keyspace, key, record } => {
                b.put_u8(12);
                b.varint(plan.0);
                b.put_u64(op.0);
                b.put_u64(target.0);
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                codec::put_record(b, record);
            }
            Message::Import { plan, op, keyspace, key, record } => {
                b.put_u8(14);
                b.varint(plan.0);
                b.put_u64(op.0);
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                codec::put_record(b, record);
            }
            Message::Relay { plan, op, coordinator, keyspace, key, record } => {
                b.put_u8(15);
                b.varint(plan.0);
                b.put_u64(op.0);
                b.put_u8(u8::from(coordinator.is_some()));
                if let Some((node, op)) = coordinator {
                    b.put_u64(node.0);
                    b.put_u64(op.0);
                }
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                codec::put_record(b, record);
            }
            Message::Atomic(_, message) => {
                b.put_u8(16);
                message.put(b);
            }
            Message::Tree(_, exchange) => {
                b.put_u8(11);
                exchange.put(b);
            }
            Message::Scrub(_, check) => {
                b.put_u8(20);
                check.put(b);
            }
            Message::Transfer(_, transfer) => {
                b.put_u8(32);
                transfer.put(b);
            }
        }
        if let Some(plan) = self.trailing_plan().filter(|plan| *plan != PlanVersion::FIRST) {
            b.varint(plan.0);
        }
    }

    /// Decodes a message. Its values share the memory of `bytes`.
    pub fn decode(bytes: Bytes) -> Result<Message, Malformed> {
        let mut r = Reader::new(bytes);
        if r.u8("message format")? != FORMAT {
            return Err(Malformed("message format"));
        }
        let first = PlanVersion::FIRST;
        let mut message = match r.u8("message kind")? {
            1 => {
                let (plan, op) = (read_plan(&mut r)?, r.u64("op")?);
                Message::Replicate {
                    plan,
                    op: (op != 0).then_some(OpId(op)),
                    keyspace: read_keyspace(&mut r)?,
                    key: r.bytes("key")?,
                    record: codec::read_record(&mut r)?,
                }
            }
            2 => Message::Replicated {
                plan: first,
                op: OpId(r.u64("op")?),
                result: match r.u8("result")? {
                    0 => Ok(()),
                    byte => Err(read_refusal(byte)?),
                },
            },
            3 => {
                let (plan, op, keyspace) = (read_plan(&mut r)?, OpId(r.u64("op")?), read_keyspace(&mut r)?);
                let (key, flags) = (r.bytes("key")?, r.u8("read flags")?);
                let unless = if flags & 1 == 0 { None } else { Some(Digest(r.array("digest")?)) };
                Message::Read {
                    plan,
                    op,
                    keyspace,
                    key,
                    unless,
                    as_fallback: flags & 2 != 0,
                    is_local: flags & 4 != 0,
                    is_durable: flags & 8 != 0,
                }
            }
            4 => Message::ReadReply {
                plan: first,
                op: OpId(r.u64("op")?),
                answer: match r.u8("answer")? {
                    0 => ReadAnswer::Same,
                    1 => ReadAnswer::State(None),
                    2 => ReadAnswer::State(Some(codec::read_record(&mut r)?)),
                    3 => ReadAnswer::Refused(read_refusal(r.u8("refusal")?)?),
                    4 => ReadAnswer::Rebuilding(None),
                    5 => ReadAnswer::Rebuilding(Some(codec::read_record(&mut r)?)),
                    _ => return Err(Malformed("answer")),
                },
            },
            5 => Message::Forward {
                plan: read_plan(&mut r)?,
                op: OpId(r.u64("op")?),
                request: read_request(&mut r)?,
            },
            6 => Message::Forwarded { op: OpId(r.u64("op")?), outcome: read_outcome(&mut r)? },
            13 => Message::Consensus(ConsensusMessage::read(&mut r)?),
            8 => Message::Gossip(Gossip::read(&mut r)?),
            9 => Message::PluginFetch { hash: PluginHash(r.array("plugin")?), offset: r.varint("offset")? },
            30 => Message::TombstoneGc(first, TombstoneGcMessage::read(&mut r)?),
            31 => Message::Pages(first, Pages::read(&mut r)?),
            10 => Message::PluginChunk {
                hash: PluginHash(r.array("plugin")?),
                offset: r.varint("offset")?,
                size_bytes: r.varint("size")?,
                bytes: r.bytes("chunk")?,
            },
            12 => Message::Hint {
                plan: read_plan(&mut r)?,
                op: OpId(r.u64("op")?),
                target: NodeId(r.u64("target")?),
                keyspace: read_keyspace(&mut r)?,
                key: r.bytes("key")?,
                record: codec::read_record(&mut r)?,
            },
            14 => Message::Import {
                plan: read_plan(&mut r)?,
                op: OpId(r.u64("op")?),
                keyspace: read_keyspace(&mut r)?,
                key: r.bytes("key")?,
                record: codec::read_record(&mut r)?,
            },
            15 => Message::Relay {
                plan: read_plan(&mut r)?,
                op: OpId(r.u64("op")?),
                coordinator: match r.flag("coordinator")? {
                    true => Some((NodeId(r.u64("coordinator")?), OpId(r.u64("op")?))),
                    false => None,
                },
                keyspace: read_keyspace(&mut r)?,
                key: r.bytes("key")?,
                record: codec::read_record(&mut r)?,
            },
            16 => Message::Atomic(first, AtomicMessage::read(&mut r)?),
            11 => Message::Tree(first, Exchange::read(&mut r)?),
            20 => Message::Scrub(first, scrub::Check::read(&mut r)?),
            33 => Message::Count(first, CountRequest::read(&mut r)?),
            34 => Message::Counted(first, CountReply::read(&mut r)?),
            35 => Message::Log(first, LogMessage::read(&mut r)?),
            32 => Message::Transfer(first, Transfer::read(&mut r)?),
            _ => return Err(Malformed("message kind")),
        };
        if let Message::Replicated { plan, .. }
        | Message::ReadReply { plan, .. }
        | Message::Atomic(plan, _)
        | Message::Tree(plan, _)
        | Message::Pages(plan, _)
        | Message::Count(plan, _)
        | Message::Counted(plan, _)
        | Message::Log(plan, _)
        | Message::TombstoneGc(plan, _)
        | Message::Scrub(plan, _)
        | Message::Transfer(plan, _) = &mut message
            && r.remaining() > 0
        {
            *plan = Some(read_plan(&mut r)?).filter(|plan| *plan > first).ok_or(Malformed("plan"))?;
        }
        r.end("message")?;
        Ok(message)
    }

    /// Returns the sender's plan version, if this is a data message.
    pub(crate) fn plan(&self) -> Option<PlanVersion> {
        match self {
            Message::Replicate { plan, .. }
            | Message::Relay { plan, .. }
            | Message::Hint { plan, .. }
            | Message::Import { plan, .. }
            | Message::Read { plan, .. }
            | Message::Forward { plan, .. } => Some(*plan),
            _ => self.trailing_plan(),
        }
    }

    /// Returns the plan version of a message that encodes it at the end. It is only encoded once the members
    /// have changed.
    fn trailing_plan(&self) -> Option<PlanVersion> {
        match self {
            Message::Replicated { plan, .. }
            | Message::ReadReply { plan, .. }
            | Message::Atomic(plan, _)
            | Message::Tree(plan, _)
            | Message::Pages(plan, _)
            | Message::Count(plan, _)
            | Message::Counted(plan, _)
            | Message::Log(plan, _)
            | Message::TombstoneGc(plan, _)
            | Message::Scrub(plan, _)
            | Message::Transfer(plan, _) => Some(*plan),
            _ => None,
        }
    }

    /// Returns whether the message carries key states for the receiver to store.
    pub(crate) fn carries_states(&self) -> bool {
        matches!(
            self,
            Message::Replicate { .. }
                | Message::Relay { .. }
                | Message::Hint { .. }
                | Message::Transfer(_, Transfer::Give { .. })
                | Message::Tree(_, Exchange::States { .. } | Exchange::Take { .. })
                | Message::Scrub(_, scrub::Check::Fetched { .. })
        )
    }

    /// Replaces each such state with the result of `filter`, and removes those for which it returns `None`.
    /// Returns whether the message should still be sent.
    pub(crate) fn filter_states(
        &mut self,
        mut filter: impl FnMut(KeyspaceId, &Bytes, Option<OpId>, Record) -> Option<Record>,
    ) -> bool {
        let mut filter_one = |keyspace, key: &Bytes, op, record: &mut Record| {
            let left = filter(keyspace, key, op, std::mem::take(record));
            left.map(|left| *record = left).is_some()
        };
        match self {
            Message::Replicate { op, keyspace, key, record, .. } => filter_one(*keyspace, key, *op, record),
            Message::Relay { op, keyspace, key, record, .. }
            | Message::Hint { op, keyspace, key, record, .. } => {
                filter_one(*keyspace, key, Some(*op), record)
            }
            Message::Transfer(_, Transfer::Give { keyspace, states, .. })
            | Message::Tree(
                _,
                Exchange::States { keyspace, states, .. } | Exchange::Take { keyspace, states, .. },
            ) => {
                states.retain_mut(|(key, record)| filter_one(*keyspace, key, None, record));
                true
            }
            Message::Scrub(_, scrub::Check::Fetched { records, .. }) => {
                records.retain_mut(|(storage_key, record)| {
                    let of = storage_key::parse_object(storage_key);
                    of.is_some_and(|(keyspace, key)| filter_one(keyspace, &key, None, record))
                });
                true
            }
            _ => true,
        }
    }

    /// Returns the number and total size of the states that the message replicates or repairs.
    pub(crate) fn state_sizes(&self) -> (u64, u64) {
        match self {
            Message::Replicate { key, record, .. }
            | Message::Relay { key, record, .. }
            | Message::Hint { key, record, .. }
            | Message::Import { key, record, .. } => (1, state_bytes(key, record)),
            Message::Transfer(_, Transfer::Give { states, .. })
            | Message::Tree(_, Exchange::States { states, .. } | Exchange::Take { states, .. }) => {
                count_and_bytes(states)
            }
            _ => (0, 0),
        }
    }

    /// Returns the approximate encoded size.
    pub fn size_hint_bytes(&self) -> usize {
        64 + match self {
            Message::Replicate { key, record, .. }
            | Message::Relay { key, record, .. }
            | Message::Hint { key, record, .. }
            | Message::Import { key, record, .. } => key.len() + record.head.len() + record.body.len(),
            Message::ReadReply {
                answer: ReadAnswer::State(Some(record)) | ReadAnswer::Rebuilding(Some(record)),
                ..
            } => record.head.len() + record.body.len(),
            Message::PluginChunk { bytes, .. } => bytes.len(),
            Message::Forwarded { outcome, .. } => outcome.size_bytes(),
            Message::Atomic(_, message) => message.size_bytes(),
            Message::Tree(_, exchange) => exchange.size_bytes(),
            Message::Pages(_, pages) => pages.size_bytes(),
            Message::Log(_, message) => message.size_bytes(),
            Message::Scrub(_, check) => check.size_bytes(),
            Message::Transfer(_, transfer) => transfer.size_bytes(),
            _ => 256,
        }
    }
}

fn state_bytes(key: &Bytes, record: &Record) -> u64 {
    (key.len() + record.head.len() + record.body.len()) as u64
}

/// Returns the number of states and their total size in bytes.
pub(crate) fn count_and_bytes(states: &[(Bytes, Record)]) -> (u64, u64) {
    (states.len() as u64, states.iter().map(|(key, record)| state_bytes(key, record)).sum())
}

fn refusal_byte(refusal: Refusal) -> u8 {
    match refusal {
        Refusal::UnknownKeyspace => 1,
        Refusal::Storage => 2,
        Refusal::Malformed => 3,
        Refusal::NotFallback => 4,
        Refusal::HintsFull => 5,
        Refusal::Collecting => 6,
        Refusal::TooLarge => 7,
        Refusal::NotHolder => 8,
    }
}

fn read_refusal(byte: u8) -> Result<Refusal, Malformed> {
    match byte {
        1 => Ok(Refusal::UnknownKeyspace),
        2 => Ok(Refusal::Storage),
        3 => Ok(Refusal::Malformed),
        4 => Ok(Refusal::NotFallback),
        5 => Ok(Refusal::HintsFull),
        6 => Ok(Refusal::Collecting),
        7 => Ok(Refusal::TooLarge),
        8 => Ok(Refusal::NotHolder),
        _ => Err(Malformed("refusal")),
    }
}

fn read_plan(r: &mut Reader) -> Result<PlanVersion, Malformed> {
    r.varint("plan").map(PlanVersion)
}

fn read_keyspace(r: &mut Reader) -> Result<KeyspaceId, Malformed> {
    u32::try_from(r.varint("keyspace")?).map(KeyspaceId).map_err(|_| Malformed("keyspace"))
}

pub(crate) mod agreement;
pub mod atomic;
pub(crate) mod census;
pub mod change_log;
pub(crate) mod exchange;
pub(crate) mod gossip;
pub(crate) mod pages;
mod problem;
pub(crate) mod scrub;
pub mod tombstone_gc;
pub(crate) mod transfer;
pub use agreement::{ConsensusMessage, Copied};
pub(crate) mod forward;
pub(crate) mod merge;
use forward::{put_outcome, put_request, read_outcome, read_request};
