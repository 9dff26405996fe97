//! What nodes say to one another, and its bytes.
//!
//! Links may lose, delay, repeat and reorder; every message is safe to receive twice or late.
//! Replication always carries raw states (R6). In: bytes of a peer, never trusted. Out: typed
//! messages. Absent: framing and authentication, which are the link's.

use crate::id::{KeyspaceId, NodeId, OpId, PluginHash, RequestId};
use crate::record::Record;
use crate::request::{
    Acks, Basis, Counts, GetReply, Item, Level, Operation, Outcome, Presence, Problem, QueryReply, Request,
    Resolution, Scan, ScanReply, Show, SiblingView, Sloppiness, Want, WriteReply,
};
use crate::ring::PlanVersion;
use crate::storage_key;
use crate::version::{Digest, codec};
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};
use census::{CountWanted, Counted};
use exchange::Exchange;
use fence::FenceMessage;
use gossip::Gossip;
use pages::Pages;
use transfer::Transfer;

/// One message. A message about keys carries the plan that its sender had when it sent it, and counts under no other (E17).
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// Take this state in. With an op: acknowledge once what you hold durably covers it.
    Replicate {
        /// The sender's.
        plan: PlanVersion,
        /// None: a repair, nobody waits.
        op: Option<OpId>,
        /// Of the key.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The whole raw state.
        record: Record,
    },
    /// Keep this state for `target`, a primary of the key that does not answer, and send it home
    /// once it does. Acknowledged as a Replicate.
    Hint {
        /// The sender's.
        plan: PlanVersion,
        /// To match the reply.
        op: OpId,
        /// For whom.
        target: NodeId,
        /// Of the key.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The whole raw state.
        record: Record,
    },
    /// What this node holds durably covers the state that came with `op`.
    Replicated {
        /// The sender's.
        plan: PlanVersion,
        /// Of the Replicate or Hint.
        op: OpId,
        /// Or why not.
        result: Result<(), Refusal>,
    },
    /// What do you hold?
    Read {
        /// The sender's.
        plan: PlanVersion,
        /// To match the reply.
        op: OpId,
        /// Of the key.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// Send the state only if its digest is not this one.
        unless: Option<Digest>,
        /// Not the receiver's own copy: what it keeps for the key's primaries as hints.
        as_stand_in: bool,
    },
    /// This.
    ReadReply {
        /// The sender's.
        plan: PlanVersion,
        /// Of the Read.
        op: OpId,
        /// The state, or that it is as the asker thought.
        answer: ReadAnswer,
    },
    /// A client's request, for a replica of its key to coordinate. Forwarded once more only by a node with a later plan.
    Forward {
        /// The sender's.
        plan: PlanVersion,
        /// To match the reply.
        op: OpId,
        /// As the client sent it.
        request: Request,
    },
    /// What became of a forwarded request.
    Forwarded {
        /// Of the Forward.
        op: OpId,
        /// As the client will see it.
        outcome: Outcome,
    },
    /// Trees are compared, and what differs is repaired.
    Tree(PlanVersion, Exchange),
    /// Which keys there are.
    Pages(PlanVersion, Pages),
    /// How many keys do you hold?
    Count(PlanVersion, CountWanted),
    /// So many.
    Counted(PlanVersion, Counted),
    /// What members say of a collection.
    Fence(PlanVersion, FenceMessage),
    /// The next document of the chain is chosen, or a chosen one is spread.
    Agreement(Agreement),
    /// Who is there, as whom, and what each says of its catalog and plugins.
    Gossip(Gossip),
    /// Send me bytes of this module.
    PluginFetch {
        /// Which.
        hash: PluginHash,
        /// From this byte on.
        offset: u64,
    },
    /// Values held against one another, and fetched.
    Scrub(PlanVersion, scrub::Check),
    /// Keys go to a member that gains them.
    Transfer(PlanVersion, Transfer),
    /// Bytes of a module.
    PluginChunk {
        /// Which.
        hash: PluginHash,
        /// Where the bytes begin.
        offset: u64,
        /// Of the whole module.
        size_bytes: u64,
        /// Some of it.
        bytes: Bytes,
    },
}

/// Why a replica does not hold a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It does not know the keyspace yet, or knows it with another kind of state.
    UnknownKeyspace,
    /// Its storage failed.
    Storage,
    /// The state does not decode.
    Malformed,
    /// The receiver is no stand-in for that node and key.
    NotStandIn,
    /// It keeps as many hints for that node as it may.
    HintsFull,
    /// It has vouched that it keeps nothing of what is about to be collected (R9).
    Collecting,
    /// Joined with what it holds the state is larger than a record may be: sent again, it is refused again.
    TooLarge,
    /// It is no primary of the key.
    NotHolder,
}

/// A replica's answer to a read.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadAnswer {
    /// The digest is the asker's.
    Same,
    /// The state; None if there is none.
    State(Option<Record>),
    /// The state, of a replica that may lack what it held before its disk was replaced (R17).
    Refilling(Option<Record>),
    /// It cannot say.
    Refused(Refusal),
}

/// Encoded messages carry this version first. A 2 there is the shell's envelope of a traced message.
pub const FORMAT: u8 = 3;

impl Message {
    /// Its bytes alone.
    pub fn encode(&self) -> Bytes {
        self.encode_into(&mut BytesMut::with_capacity(self.size_hint_bytes()))
    }

    /// Its bytes, as a part of a buffer that holds those of many: most messages are small, and an
    /// allocation for each costs more than to write them. The buffer grows as it must; all that was
    /// taken from it shares its memory.
    pub fn encode_into(&self, b: &mut BytesMut) -> Bytes {
        assert!(b.is_empty(), "what was written before was taken");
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
            Message::Read { plan, op, keyspace, key, unless, as_stand_in } => {
                b.put_u8(3);
                b.varint(plan.0);
                b.put_u64(op.0);
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                b.put_u8(u8::from(unless.is_some()) | u8::from(*as_stand_in) << 1);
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
                    ReadAnswer::Refilling(None) => b.put_u8(4),
                    ReadAnswer::Refilling(Some(record)) => {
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
            Message::Agreement(agreement) => {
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
            Message::Fence(_, message) => {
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

    /// The message of these bytes; values share them.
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
                Message::Read { plan, op, keyspace, key, unless, as_stand_in: flags & 2 != 0 }
            }
            4 => Message::ReadReply {
                plan: first,
                op: OpId(r.u64("op")?),
                answer: match r.u8("answer")? {
                    0 => ReadAnswer::Same,
                    1 => ReadAnswer::State(None),
                    2 => ReadAnswer::State(Some(codec::read_record(&mut r)?)),
                    3 => ReadAnswer::Refused(read_refusal(r.u8("refusal")?)?),
                    4 => ReadAnswer::Refilling(None),
                    5 => ReadAnswer::Refilling(Some(codec::read_record(&mut r)?)),
                    _ => return Err(Malformed("answer")),
                },
            },
            5 => Message::Forward {
                plan: read_plan(&mut r)?,
                op: OpId(r.u64("op")?),
                request: read_request(&mut r)?,
            },
            6 => Message::Forwarded { op: OpId(r.u64("op")?), outcome: read_outcome(&mut r)? },
            13 => Message::Agreement(Agreement::read(&mut r)?),
            8 => Message::Gossip(Gossip::read(&mut r)?),
            9 => Message::PluginFetch { hash: PluginHash(r.array("plugin")?), offset: r.varint("offset")? },
            30 => Message::Fence(first, FenceMessage::read(&mut r)?),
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
            11 => Message::Tree(first, Exchange::read(&mut r)?),
            20 => Message::Scrub(first, scrub::Check::read(&mut r)?),
            33 => Message::Count(first, CountWanted::read(&mut r)?),
            34 => Message::Counted(first, Counted::read(&mut r)?),
            32 => Message::Transfer(first, Transfer::read(&mut r)?),
            _ => return Err(Malformed("message kind")),
        };
        if let Message::Replicated { plan, .. }
        | Message::ReadReply { plan, .. }
        | Message::Tree(plan, _)
        | Message::Pages(plan, _)
        | Message::Count(plan, _)
        | Message::Counted(plan, _)
        | Message::Fence(plan, _)
        | Message::Scrub(plan, _)
        | Message::Transfer(plan, _) = &mut message
            && r.remaining() > 0
        {
            *plan = Some(read_plan(&mut r)?).filter(|plan| *plan > first).ok_or(Malformed("plan"))?;
        }
        r.end("message")?;
        Ok(message)
    }

    /// The sender's plan, of a message about keys.
    pub(crate) fn plan(&self) -> Option<PlanVersion> {
        match self {
            Message::Replicate { plan, .. }
            | Message::Hint { plan, .. }
            | Message::Read { plan, .. }
            | Message::Forward { plan, .. } => Some(*plan),
            _ => self.trailing_plan(),
        }
    }

    /// A plan that stands behind the message, and only once members have changed: an earlier release never meets one.
    fn trailing_plan(&self) -> Option<PlanVersion> {
        match self {
            Message::Replicated { plan, .. }
            | Message::ReadReply { plan, .. }
            | Message::Tree(plan, _)
            | Message::Pages(plan, _)
            | Message::Count(plan, _)
            | Message::Counted(plan, _)
            | Message::Fence(plan, _)
            | Message::Scrub(plan, _)
            | Message::Transfer(plan, _) => Some(*plan),
            _ => None,
        }
    }

    /// Whether it carries states of keys to where they are stored.
    pub(crate) fn carries_states(&self) -> bool {
        matches!(
            self,
            Message::Replicate { .. }
                | Message::Hint { .. }
                | Message::Transfer(_, Transfer::Give { .. })
                | Message::Tree(_, Exchange::States { .. } | Exchange::Take { .. })
                | Message::Scrub(_, scrub::Check::Fetched { .. })
        )
    }

    /// Puts what `sift` leaves of each such state in its place, and takes those out of which it leaves nothing. Whether
    /// there is still something to send.
    pub(crate) fn sift_states(
        &mut self,
        sift: impl Fn(KeyspaceId, &Bytes, Option<OpId>, Record) -> Option<Record>,
    ) -> bool {
        let sift_one = |keyspace, key: &Bytes, op, record: &mut Record| {
            let left = sift(keyspace, key, op, std::mem::take(record));
            left.map(|left| *record = left).is_some()
        };
        match self {
            Message::Replicate { op, keyspace, key, record, .. } => sift_one(*keyspace, key, *op, record),
            Message::Hint { op, keyspace, key, record, .. } => sift_one(*keyspace, key, Some(*op), record),
            Message::Transfer(_, Transfer::Give { keyspace, states, .. })
            | Message::Tree(
                _,
                Exchange::States { keyspace, states, .. } | Exchange::Take { keyspace, states, .. },
            ) => {
                states.retain_mut(|(key, record)| sift_one(*keyspace, key, None, record));
                true
            }
            Message::Scrub(_, scrub::Check::Fetched { records, .. }) => {
                records.retain_mut(|(storage_key, record)| {
                    let of = storage_key::parse_object(storage_key);
                    of.is_some_and(|(keyspace, key)| sift_one(keyspace, &key, None, record))
                });
                true
            }
            _ => true,
        }
    }

    /// About how many bytes it takes.
    pub fn size_hint_bytes(&self) -> usize {
        64 + match self {
            Message::Replicate { key, record, .. } | Message::Hint { key, record, .. } => {
                key.len() + record.head.len() + record.body.len()
            }
            Message::ReadReply {
                answer: ReadAnswer::State(Some(record)) | ReadAnswer::Refilling(Some(record)),
                ..
            } => record.head.len() + record.body.len(),
            Message::PluginChunk { bytes, .. } => bytes.len(),
            Message::Forwarded { outcome, .. } => outcome.size_bytes(),
            Message::Tree(_, exchange) => exchange.size_bytes(),
            Message::Pages(_, pages) => pages.size_bytes(),
            Message::Scrub(_, check) => check.size_bytes(),
            Message::Transfer(_, transfer) => transfer.size_bytes(),
            _ => 256,
        }
    }
}

fn refusal_byte(refusal: Refusal) -> u8 {
    match refusal {
        Refusal::UnknownKeyspace => 1,
        Refusal::Storage => 2,
        Refusal::Malformed => 3,
        Refusal::NotStandIn => 4,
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
        4 => Ok(Refusal::NotStandIn),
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
pub(crate) mod census;
pub(crate) mod exchange;
pub(crate) mod fence;
pub(crate) mod gossip;
pub(crate) mod pages;
pub(crate) mod scrub;
pub(crate) mod transfer;
pub use agreement::{Agreement, Copied};
mod forward;
use forward::{put_outcome, put_request, read_outcome, read_request};
