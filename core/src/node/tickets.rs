//! What a node waits for from storage and plugins: each question has a ticket, and a purpose.
//!
//! In: purposes. Out: tickets, and the room that a page of a scan belongs to. Absent: what is done with the answers.

use super::Node;
use crate::anti_entropy::TreeWrite;
use crate::event::{Effects, Record, ScanPage, StorageFailure};
use crate::id::{Millis, NodeId, OpId, Ticket};
use crate::replica::Completion;
use crate::turn::Owner;
use crate::version::Digest;
use bytes::Bytes;

/// What a ticket's answer is for.
pub(crate) enum Purpose {
    /// The state of an active key.
    ActiveRead(Bytes),
    /// A coordinated read's local part.
    LocalRead(OpId),
    /// A peer's read.
    PeerRead { to: NodeId, op: OpId, unless: Option<Digest> },
    /// Completions that wait for a write: of an active key, or a register's, or hints; and an object's leaf.
    Write {
        active: Option<Bytes>,
        register: Option<Bytes>,
        completions: Vec<Completion>,
        leaf: Option<TreeWrite>,
    },
    /// A put's value before it is accepted.
    Validate(OpId),
    /// An active key's question.
    Active { key: Bytes, ask: OpId },
    /// A read's view.
    View(OpId),
}

impl Node {
    pub(crate) fn ticket(&mut self, purpose: Purpose) -> Ticket {
        let ticket = self.desk.ticket();
        self.tickets.insert(ticket, purpose);
        ticket
    }

    /// Those that wait for a write under way.
    pub(crate) fn completions_of(&mut self, ticket: Ticket) -> Option<&mut Vec<Completion>> {
        match self.tickets.get_mut(&ticket) {
            Some(Purpose::Write { completions, .. }) => Some(completions),
            _ => None,
        }
    }

    /// A page has come that a room had asked for with a ticket of its own.
    pub(super) fn room_scanned(
        &mut self,
        now: Millis,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
        effects: &mut Effects,
    ) {
        match self.desk.take_owner(ticket) {
            Some(Owner::AntiEntropy) => {
                self.enter_anti_entropy(now, effects, |room, turn, place| {
                    room.scanned(turn, place, ticket, result);
                });
            }
            Some(Owner::Scrub) => {
                self.enter_scrub(now, effects, |room, turn, place| room.scanned(turn, place, ticket, result));
            }
            Some(Owner::Hints) => {
                self.enter_hints(now, effects, |room, turn, place| room.scanned(turn, place, ticket, result));
            }
            Some(Owner::Fence) => {
                self.enter_fence(now, effects, |room, turn, sight| room.scanned(turn, sight, ticket, result));
            }
            Some(Owner::Scans) => {
                self.enter_scans(now, effects, |room, turn, place| {
                    room.scanned(turn, place, ticket, result);
                });
            }
            Some(Owner::Purge) => {
                self.enter_purge(now, effects, |room, turn| room.scanned(turn, ticket, result));
            }
            Some(Owner::Keyspaces) => {
                self.enter_keyspaces(now, effects, |room, turn, _| room.scanned(turn, ticket, result))
            }
            Some(Owner::Membership) | None => {}
        }
    }

    /// As [`Node::room_scanned`], for a record.
    pub(super) fn room_read(
        &mut self,
        now: Millis,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
        effects: &mut Effects,
    ) {
        match self.desk.take_owner(ticket) {
            Some(Owner::Scrub) => self.enter_scrub(now, effects, |room, _, _| room.read(ticket, result)),
            Some(Owner::Hints) => {
                self.enter_hints(now, effects, |room, turn, place| room.read(turn, place, ticket, result));
            }
            Some(Owner::Fence) => {
                self.enter_fence(now, effects, |room, turn, sight| room.read(turn, sight, ticket, result));
            }
            Some(Owner::Membership) => {
                self.enter_membership(now, effects, |room, turn| room.read(turn, ticket, result))
            }
            Some(Owner::Keyspaces) => self.enter_keyspaces(now, effects, |room, turn, membership| {
                room.read(turn, membership, ticket, result)
            }),
            Some(Owner::AntiEntropy | Owner::Scans | Owner::Purge) | None => {}
        }
    }

    /// As [`Node::room_scanned`], for a write.
    pub(super) fn room_stored(&mut self, now: Millis, ticket: Ticket, is_ok: bool, effects: &mut Effects) {
        match self.desk.take_owner(ticket) {
            Some(Owner::AntiEntropy) => self.anti_entropy.stored(&self.config, ticket, is_ok),
            Some(Owner::Hints) => {
                self.enter_hints(now, effects, |room, turn, _| room.written(turn, ticket, is_ok));
            }
            Some(Owner::Fence) => {
                self.enter_fence(now, effects, |room, _, sight| room.written(sight, ticket, is_ok));
            }
            Some(Owner::Purge) => {
                self.enter_purge(now, effects, |room, turn| room.written(turn, ticket, is_ok));
            }
            Some(Owner::Membership) => {
                self.enter_membership(now, effects, |room, turn| room.written(turn, ticket, is_ok))
            }
            Some(Owner::Keyspaces) => self.enter_keyspaces(now, effects, |room, turn, membership| {
                room.written(turn, membership, ticket, is_ok)
            }),
            Some(Owner::Scrub) => {
                self.anti_entropy.stored(&self.config, ticket, is_ok);
                self.enter_scrub(now, effects, |room, turn, _| room.written(turn, is_ok));
            }
            Some(Owner::Scans) | None => {}
        }
    }
}
