//! Brings each answer of storage or of a plugin to the room that holds its ticket.
//!
//! In: answers. Out: visits to rooms. Absent: what a ticket is for, which only its room knows.

use super::Node;
use crate::event::{Effects, Record, ScanPage, StorageFailure};
use crate::id::{Millis, Ticket};
use crate::plugin::PluginAnswer;
use crate::turn::Owner;

impl Node {
    /// A plugin has answered a room's call.
    pub(super) fn room_answered(
        &mut self,
        now: Millis,
        ticket: Ticket,
        answer: PluginAnswer,
        effects: &mut Effects,
    ) {
        match self.desk.numbers.take_owner(ticket) {
            Some(Owner::Reads) => self
                .enter_reads(now, effects, |room, turn, sight| room.plugin_done(turn, sight, ticket, answer)),
            Some(Owner::Writes) => self.enter_writes(now, effects, |room, turn, sight| {
                room.plugin_done(turn, sight, ticket, answer)
            }),
            Some(Owner::Replica) => self.enter_replica(now, effects, |room, turn, rooms| {
                room.plugin_done(turn, rooms, ticket, answer)
            }),
            // No other room calls plugins.
            _ => {}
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
        match self.desk.numbers.take_owner(ticket) {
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
            Some(Owner::Transfers) => self.enter_transfers(now, effects, |room, turn, place, _| {
                room.scanned(turn, place, ticket, result)
            }),
            Some(Owner::Membership) => {
                self.enter_membership(now, effects, |room, turn| room.scanned(turn, ticket, result))
            }
            Some(Owner::Reads | Owner::Writes | Owner::Replica) | None => {}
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
        match self.desk.numbers.take_owner(ticket) {
            Some(Owner::Scrub) => self.enter_scrub(now, effects, |room, _, _| room.read(ticket, result)),
            Some(Owner::Hints) => {
                self.enter_hints(now, effects, |room, turn, place| room.read(turn, place, ticket, result));
            }
            Some(Owner::Fence) => {
                self.enter_fence(now, effects, |room, turn, sight| room.read(turn, sight, ticket, result));
            }
            Some(Owner::Keyspaces) => self.enter_keyspaces(now, effects, |room, turn, membership| {
                room.read(turn, membership, ticket, result)
            }),
            Some(Owner::Reads) => {
                self.enter_reads(now, effects, |room, turn, sight| room.read(turn, sight, ticket, result))
            }
            Some(Owner::Replica) => {
                self.enter_replica(now, effects, |room, turn, rooms| room.read(turn, rooms, ticket, result))
            }
            Some(Owner::Transfers) => self.enter_transfers(now, effects, |room, turn, place, _| {
                room.progress_read(turn, place, ticket, result.ok().flatten())
            }),
            Some(Owner::Membership | Owner::Writes | Owner::AntiEntropy | Owner::Scans | Owner::Purge)
            | None => {}
        }
    }

    /// As [`Node::room_scanned`], for a write.
    pub(super) fn room_stored(&mut self, now: Millis, ticket: Ticket, is_ok: bool, effects: &mut Effects) {
        match self.desk.numbers.take_owner(ticket) {
            Some(Owner::AntiEntropy) => self.anti_entropy.stored(&self.desk.config, ticket, is_ok),
            Some(Owner::Hints) => {
                self.enter_hints(now, effects, |room, turn, _| room.written(turn, ticket, is_ok));
            }
            Some(Owner::Fence) => {
                self.enter_membership(now, effects, |room, turn| room.written(turn, ticket, is_ok));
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
                self.anti_entropy.stored(&self.desk.config, ticket, is_ok);
                self.enter_scrub(now, effects, |room, turn, _| room.written(turn, is_ok));
            }
            Some(Owner::Replica) => {
                self.enter_replica(now, effects, |room, turn, rooms| room.written(turn, rooms, ticket, is_ok))
            }
            Some(Owner::Transfers) => self.enter_transfers(now, effects, |room, turn, place, _| {
                room.written(turn, place, ticket, is_ok)
            }),
            Some(Owner::Reads | Owner::Writes | Owner::Scans) | None => {}
        }
    }
}
