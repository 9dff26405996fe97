//! The Paxos messages of atomic keys and checked writes.

use crate::base::id::{KeyspaceId, OpId};
use crate::base::record::Record;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::codec::{put_ballot, put_record, read_ballot, read_record};
use crate::model::version::{Ballot, Digest};
use bytes::{BufMut, Bytes, BytesMut};

/// A message between the proposer of a key and one of its replicas.
#[derive(Clone, Debug, PartialEq)]
pub enum AtomicMessage {
    /// Asks a replica for its vote.
    Request {
        /// The id that the vote echoes.
        op: OpId,
        /// The key's keyspace.
        keyspace: KeyspaceId,
        /// The key.
        key: Bytes,
        /// The phase of the round.
        phase: Phase,
        /// For checked writes, the digest of the versions that the proposer has. A replica with other versions sends
        /// its state or, in the phase `Accept`, refuses.
        versions: Option<Digest>,
    },
    /// A replica's vote. What it says is durable.
    Vote {
        /// The id of the request.
        op: OpId,
        /// The vote.
        vote: Vote,
    },
}

/// What a proposer asks of a replica. If the replica has accepted the ballot `known`, its vote omits the state.
#[derive(Clone, Debug, PartialEq)]
pub enum Phase {
    /// Report the state, and change nothing.
    Read {
        /// The ballot whose state the proposer has.
        known: Ballot,
    },
    /// Promise a ballot, and report the state.
    Prepare {
        /// The ballot to promise.
        ballot: Ballot,
        /// The ballot whose state the proposer has.
        known: Ballot,
    },
    /// Accept this encoded state, which contains its ballot. For checked writes, it has an open proposal and no versions.
    Accept(Record),
}

/// A replica's answer in any phase.
#[derive(Clone, Debug, PartialEq)]
pub enum Vote {
    /// The replica did what was asked.
    Granted {
        /// The ballot that it has now promised.
        promised: Ballot,
        /// The ballot that it has now accepted.
        accepted: Ballot,
        /// Its encoded state, unless the proposer has that.
        state: Option<Record>,
    },
    /// The replica has promised this ballot, or has collected a key with it.
    Outbid(Ballot),
    /// The replica may have lost earlier votes, and does not count until it is rebuilt.
    Rebuilding,
    /// The replica cannot vote just now, for example because its disk failed.
    Unable,
}

impl AtomicMessage {
    /// Returns the approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        match self {
            AtomicMessage::Request { key, phase: Phase::Accept(record), .. } => {
                key.len() + record.head.len() + record.body.len()
            }
            AtomicMessage::Request { key, .. } => key.len(),
            AtomicMessage::Vote { vote: Vote::Granted { state: Some(record), .. }, .. } => {
                record.head.len() + record.body.len()
            }
            AtomicMessage::Vote { .. } => 0,
        }
    }

    pub(super) fn put(&self, b: &mut BytesMut) {
        match self {
            AtomicMessage::Request { op, keyspace, key, phase, versions } => {
                b.put_u8(if versions.is_some() { 3 } else { 1 });
                b.put_u64(op.0);
                b.varint(u64::from(keyspace.0));
                b.bytes(key);
                phase.put(b);
                versions.iter().for_each(|digest| b.put_slice(&digest.0));
            }
            AtomicMessage::Vote { op, vote } => {
                b.put_u8(2);
                b.put_u64(op.0);
                vote.put(b);
            }
        }
    }

    pub(super) fn read(r: &mut Reader) -> Result<AtomicMessage, Malformed> {
        let (kind, op) = (r.u8("atomic message")?, OpId(r.u64("op")?));
        match kind {
            1 | 3 => {
                let (keyspace, key, phase) = (super::read_keyspace(r)?, r.bytes("key")?, Phase::read(r)?);
                let versions = if kind == 3 { Some(Digest(r.array("versions")?)) } else { None };
                Ok(AtomicMessage::Request { op, keyspace, key, phase, versions })
            }
            2 => Ok(AtomicMessage::Vote { op, vote: Vote::read(r)? }),
            _ => Err(Malformed("atomic message")),
        }
    }
}

impl Phase {
    fn put(&self, b: &mut BytesMut) {
        match self {
            Phase::Read { known } => {
                b.put_u8(1);
                put_ballot(b, *known);
            }
            Phase::Prepare { ballot, known } => {
                b.put_u8(2);
                put_ballot(b, *ballot);
                put_ballot(b, *known);
            }
            Phase::Accept(record) => {
                b.put_u8(3);
                put_record(b, record);
            }
        }
    }

    fn read(r: &mut Reader) -> Result<Phase, Malformed> {
        match r.u8("phase")? {
            1 => Ok(Phase::Read { known: read_ballot(r)? }),
            2 => Ok(Phase::Prepare { ballot: read_ballot(r)?, known: read_ballot(r)? }),
            3 => Ok(Phase::Accept(read_record(r)?)),
            _ => Err(Malformed("phase")),
        }
    }
}

impl Vote {
    fn put(&self, b: &mut BytesMut) {
        match self {
            Vote::Granted { promised, accepted, state } => {
                b.put_u8(if state.is_some() { 2 } else { 1 });
                put_ballot(b, *promised);
                put_ballot(b, *accepted);
                if let Some(record) = state {
                    put_record(b, record);
                }
            }
            Vote::Outbid(ballot) => {
                b.put_u8(3);
                put_ballot(b, *ballot);
            }
            Vote::Rebuilding => b.put_u8(4),
            Vote::Unable => b.put_u8(5),
        }
    }

    fn read(r: &mut Reader) -> Result<Vote, Malformed> {
        match r.u8("vote")? {
            kind @ (1 | 2) => Ok(Vote::Granted {
                promised: read_ballot(r)?,
                accepted: read_ballot(r)?,
                state: if kind == 2 { Some(read_record(r)?) } else { None },
            }),
            3 => Ok(Vote::Outbid(read_ballot(r)?)),
            4 => Ok(Vote::Rebuilding),
            5 => Ok(Vote::Unable),
            _ => Err(Malformed("vote")),
        }
    }
}
