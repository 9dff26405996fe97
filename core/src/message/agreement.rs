//! What members say to choose the next document of the chain, and to spread the chosen ones (R18).
//!
//! ```text
//!   proposer   Ask ─▶ voter ─▶ Vote, once the vote is durable      twice; then Chosen to all members
//!   anybody    At  ─▶ member ─▶ Chosen or Document if the member knows more, At if it knows less
//! ```
//!
//! In: bytes of a peer, never trusted. Out: messages. Absent: what a vote means (`layout`).

use crate::id::DiskId;
use crate::layout::{Ballot, Decree, Document, Head, Question, Terms, Vote};
use crate::ring::{Arcs, PlanVersion};
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};
use std::sync::Arc;

/// One message about the chain. A member that cannot vote now says nothing, and is asked again.
#[derive(Clone, Debug, PartialEq)]
pub enum Agreement {
    /// Vote on this question if these terms hold for you.
    Ask(Question, Terms),
    /// The answer.
    Vote {
        /// Of the question.
        base: Head,
        /// Of the question.
        ballot: Ballot,
        /// The disk that the vote is on.
        disk: DiskId,
        /// What the voter says.
        vote: Vote,
    },
    /// The sender's latest document.
    At(Head),
    /// These decrees were chosen, one after the other.
    Chosen(Vec<Arc<Decree>>),
    /// The sender's latest document, whole.
    Document(Box<Document>),
    /// The sender has done its part of the phase of this plan.
    Reached(PlanVersion),
    /// The sender's durable document, said where one of the two takes the other for no member.
    Stored(Head),
    /// How far the sender is with copying, under this plan.
    Copied(PlanVersion, Box<Copied>),
}

/// How far a member is with copying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    /// It has nothing left to send of these.
    pub arcs: Arcs,
    /// An arc should have at most so many sectors, by what the member stores.
    pub arc_sectors: u16,
}

impl Agreement {
    pub(crate) fn put(&self, b: &mut BytesMut) {
        match self {
            Agreement::Ask(question, terms) => {
                b.put_u8(1);
                question.put(b);
                terms.put(b);
            }
            Agreement::Vote { base, ballot, disk, vote } => {
                b.put_u8(2);
                base.put(b);
                ballot.put(b);
                b.put_u64(disk.0);
                vote.put(b);
            }
            Agreement::At(head) => {
                b.put_u8(3);
                head.put(b);
            }
            Agreement::Chosen(decrees) => {
                b.put_u8(4);
                Decree::put_all(decrees, b);
            }
            Agreement::Document(document) => {
                b.put_u8(5);
                document.put(b);
            }
            Agreement::Reached(plan) => {
                b.put_u8(6);
                b.varint(plan.0);
            }
            Agreement::Stored(head) => {
                b.put_u8(7);
                head.put(b);
            }
            Agreement::Copied(plan, copied) => {
                b.put_u8(8);
                b.varint(plan.0);
                copied.arcs.put(b);
                b.put_u16(copied.arc_sectors);
            }
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Agreement, Malformed> {
        Ok(match r.u8("agreement")? {
            1 => Agreement::Ask(Question::read(r)?, Terms::read(r)?),
            2 => {
                let (base, ballot, disk) = (Head::read(r)?, Ballot::read(r)?, DiskId(r.u64("voting disk")?));
                Agreement::Vote { base, ballot, disk, vote: Vote::read(r, base)? }
            }
            3 => Agreement::At(Head::read(r)?),
            4 => Agreement::Chosen(Decree::read_all(r)?),
            5 => Agreement::Document(Box::new(Document::read(r)?)),
            6 => Agreement::Reached(PlanVersion(r.varint("plan")?)),
            7 => Agreement::Stored(Head::read(r)?),
            8 => {
                let (plan, arcs) = (PlanVersion(r.varint("plan")?), Arcs::read(r)?);
                Agreement::Copied(
                    plan,
                    Box::new(Copied { arcs, arc_sectors: u16::from_be_bytes(r.array("sectors")?) }),
                )
            }
            _ => return Err(Malformed("agreement")),
        })
    }
}
