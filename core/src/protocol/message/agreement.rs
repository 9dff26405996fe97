//! Consensus messages, which choose the next metadata version and distribute chosen ones (R18).
//!
//! ```text
//!   proposer   Request ─▶ voter ─▶ Vote, once the vote is durable      twice; then Chosen or ChosenDelta to all
//!   any node   At ─▶ member ─▶ Chosen or Metadata if the member is ahead, At if it is behind
//! ```

use crate::base::id::DiskId;
use crate::base::ring::{Arcs, PlanVersion};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::layout::{Ballot, Decree, DecreeDelta, Head, Metadata, Vote, VoteConditions, VoteRequest};
use bytes::{BufMut, BytesMut};
use std::sync::Arc;

/// A message about the metadata log. A member that cannot vote at present does not reply, and is asked again.
#[derive(Clone, Debug, PartialEq)]
pub enum ConsensusMessage {
    /// Requests a vote, provided that the conditions hold for the receiver.
    Request(VoteRequest, VoteConditions),
    /// The reply to `Request`.
    Vote {
        /// The request's base version.
        base: Head,
        /// The request's ballot.
        ballot: Ballot,
        /// The disk that stores the vote.
        disk: DiskId,
        /// The vote.
        vote: Vote,
    },
    /// The head of the sender's latest metadata.
    At(Head),
    /// Consecutive decrees that were chosen.
    Chosen(Vec<Arc<Decree>>),
    /// A chosen decree that changes the layout.
    ChosenDelta(Box<DecreeDelta>),
    /// The sender's latest metadata, in full.
    Metadata(Box<Metadata>),
    /// The sender has completed the phase of this plan.
    Reached(PlanVersion),
    /// The head of the sender's durable metadata. It is sent when one of the two does not consider the other
    /// a member.
    Stored(Head),
    /// The sender's copy progress under this plan.
    Copied(PlanVersion, Box<Copied>),
}

/// A member's progress in the Copy phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    /// The arcs of which the member has nothing left to send.
    pub arcs: Arcs,
    /// The maximum width of an arc, given how much the member stores.
    pub arc_sectors: u16,
}

impl ConsensusMessage {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            ConsensusMessage::Request(question, terms) => {
                b.put_u8(1);
                question.put(b);
                terms.put(b);
            }
            ConsensusMessage::Vote { base, ballot, disk, vote } => {
                b.put_u8(2);
                base.put(b);
                ballot.put(b);
                b.put_u64(disk.0);
                vote.put(b);
            }
            ConsensusMessage::At(head) => {
                b.put_u8(3);
                head.put(b);
            }
            ConsensusMessage::Chosen(decrees) => {
                b.put_u8(4);
                Decree::put_all(decrees, b);
            }
            ConsensusMessage::Metadata(metadata) => {
                b.put_u8(5);
                metadata.put(b);
            }
            ConsensusMessage::Reached(plan) => {
                b.put_u8(6);
                b.varint(plan.0);
            }
            ConsensusMessage::Stored(head) => {
                b.put_u8(7);
                head.put(b);
            }
            ConsensusMessage::Copied(plan, copied) => {
                b.put_u8(8);
                b.varint(plan.0);
                copied.arcs.put(b);
                b.put_u16(copied.arc_sectors);
            }
            ConsensusMessage::ChosenDelta(delta) => {
                b.put_u8(9);
                delta.put(b);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<ConsensusMessage, Malformed> {
        Ok(match r.u8("agreement")? {
            1 => ConsensusMessage::Request(VoteRequest::read(r)?, VoteConditions::read(r)?),
            2 => {
                let (base, ballot, disk) = (Head::read(r)?, Ballot::read(r)?, DiskId(r.u64("voting disk")?));
                ConsensusMessage::Vote { base, ballot, disk, vote: Vote::read(r, base)? }
            }
            3 => ConsensusMessage::At(Head::read(r)?),
            4 => ConsensusMessage::Chosen(Decree::read_all(r)?),
            5 => ConsensusMessage::Metadata(Box::new(Metadata::read(r)?)),
            6 => ConsensusMessage::Reached(PlanVersion(r.varint("plan")?)),
            7 => ConsensusMessage::Stored(Head::read(r)?),
            8 => {
                let (plan, arcs) = (PlanVersion(r.varint("plan")?), Arcs::read(r)?);
                ConsensusMessage::Copied(
                    plan,
                    Box::new(Copied { arcs, arc_sectors: u16::from_be_bytes(r.array("sectors")?) }),
                )
            }
            9 => ConsensusMessage::ChosenDelta(Box::new(DecreeDelta::read(r)?)),
            _ => return Err(Malformed("agreement")),
        })
    }
}
