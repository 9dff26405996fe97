//! What a room is handed for one event, instead of the whole node.
//!
//! ```text
//!   event ─▶ node ─ opens one door ─▶ room.door(turn, place, …) ─▶ effects, in the turn
//!              ▲                                               └─▶ what it asks of other rooms ─┐
//!              └────────────────────── carries that out, in order ◀───────────────────────────┘
//! ```
//!
//! A [`Turn`] is what a room acts with: the time, effects, tickets, wake-ups, chance. What outlives a turn is the node's [`Desk`].
//! A [`Placement`](crate::placement::Placement) is what it may look at. In: requests of a room that decides something. Out:
//! effects, in the order in which they were asked for. Absent: decisions.

#[cfg(test)]
mod alone;
mod asks;
mod desk;
pub(crate) mod load;
mod mail;
mod numbered;
mod reports;
mod tasks;
mod timer;

#[cfg(test)]
pub(crate) use alone::Alone;
pub(crate) use asks::Asks;
pub(crate) use desk::{Desk, Owner};
pub(crate) use numbered::Numbered;
pub(crate) use tasks::{Task, Tasks};
pub(crate) use timer::{Timer, Timers};

use crate::budget::ClientWork;
use crate::config::Config;
use crate::counters::Counters;
use crate::event::{Durability, Effect, Effects, Notice, PageWanted, Record, StorageFailure, WriteOp};
use crate::id::{Dot, Millis, NodeId, OpId, Ticket};
use crate::message::Message;
use crate::message::pages::Range;
use crate::mutant::Mutant;
use crate::ring::PlanVersion;
use crate::target::Target;
use crate::version::{KeyState, Kind, codec};
use bytes::Bytes;
use desk::Numbers;
use reports::Reports;

/// See the head of this file.
pub(crate) struct Turn<'a> {
    pub(crate) now: Millis,
    pub(crate) config: &'a Config,
    /// Every message about keys carries it.
    pub(crate) plan: PlanVersion,
    pub(crate) counters: &'a mut Counters,
    pub(crate) effects: &'a mut Effects,
    numbers: &'a mut Numbers,
    timers: &'a mut Timers,
    client_work: &'a ClientWork,
    load: &'a mut load::Load,
    reports: &'a mut Reports,
    mail: &'a mut mail::Mail,
}

/// How much of a range is read at once, and whether with its values.
pub(crate) struct PageSize {
    records_max: usize,
    bytes_max: usize,
    heads_only: bool,
    above_damage: bool,
    as_rows: bool,
}

impl PageSize {
    /// Heads alone.
    pub(crate) fn heads(records_max: usize, bytes_max: usize) -> PageSize {
        PageSize { records_max, bytes_max, heads_only: true, above_damage: false, as_rows: false }
    }

    /// Whole records.
    pub(crate) fn records(records_max: usize, bytes_max: usize) -> PageSize {
        PageSize { records_max, bytes_max, heads_only: false, above_damage: false, as_rows: false }
    }

    /// See [`PageWanted::above_damage`].
    pub(crate) fn above_damage(self) -> PageSize {
        PageSize { above_damage: true, ..self }
    }

    /// See [`PageWanted::as_rows`].
    pub(crate) fn in_rows(self) -> PageSize {
        PageSize { as_rows: true, ..self }
    }

    /// The question for the first page of a range: from, inclusive, and to, exclusive.
    pub(crate) fn of(self, ticket: Ticket, (from, to): (Bytes, Bytes)) -> Effect {
        Effect::Scan { ticket, page: self.wanted(Range { from, to, backwards: false }, false) }
    }

    /// The question for a page that a client waits for.
    fn awaited(self, ticket: Ticket, range: Range) -> Effect {
        Effect::Scan { ticket, page: self.wanted(range, true) }
    }

    fn wanted(self, Range { from, to, backwards }: Range, is_awaited: bool) -> PageWanted {
        let PageSize { records_max, bytes_max, heads_only, above_damage, as_rows } = self;
        PageWanted {
            from,
            to,
            records_max,
            bytes_max,
            heads_only,
            backwards,
            above_damage,
            is_awaited,
            as_rows,
        }
    }
}

impl Turn<'_> {
    /// A ticket for an answer of storage or a plugin. The node brings the answer to `owner`, who knows what it is for.
    pub(crate) fn ticket(&mut self, owner: Owner) -> Ticket {
        self.numbers.ticket_of(owner)
    }

    /// The number of a round trip to a peer.
    pub(crate) fn op(&mut self) -> OpId {
        self.numbers.op()
    }

    /// A write that nobody waits for.
    pub(crate) fn write(&mut self, ops: Vec<WriteOp>, durability: Durability) {
        let ticket = self.numbers.ticket();
        self.effects.push(Effect::Write { ticket, ops, durability });
    }

    /// What a node sends to itself arrives at the end of the turn.
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        match to == self.config.node {
            true => self.mail.park(self.now, to, message),
            false => self.effects.push(Effect::Send { to, message }),
        }
    }

    /// Chance, from the shell's seed.
    pub(crate) fn random(&mut self) -> u64 {
        self.numbers.random()
    }

    /// A number from 0 to below `bound`; 0 if that is 0.
    pub(crate) fn random_below(&mut self, bound: u64) -> u64 {
        self.numbers.random_below(bound)
    }

    pub(crate) fn timers(&mut self) -> &mut Timers {
        self.timers
    }

    pub(crate) fn set_timer(&mut self, at: Millis, timer: Timer) {
        self.timers.set(at, timer);
    }

    pub(crate) fn clear_timer(&mut self, at: Millis, timer: Timer) {
        self.timers.clear(at, timer);
    }

    /// What clients have under way: the coordinator takes a request on, and whichever room answers makes room again.
    pub(crate) fn load(&mut self) -> &mut load::Load {
        self.load
    }

    /// What of a rate is left for work that nobody waits for.
    pub(crate) fn unhurried(&self, bytes_per_s: u64) -> u64 {
        self.client_work.leaves(self.now, bytes_per_s)
    }

    /// What repair may weigh each second: less while clients are at work.
    pub(crate) fn repair_rate(&self) -> u64 {
        self.unhurried(self.config.repair_bytes_per_s)
    }

    /// A record does not decode, or its block is damaged: said once.
    pub(crate) fn corrupt_record(&mut self, key: Bytes, reason: String) {
        self.reports.corrupt_record(key, reason, self.counters, self.effects);
    }

    /// The state that a record of storage holds, or why there is none. A record that is unsound is said once.
    pub(crate) fn state_of(
        &mut self,
        kind: Kind,
        storage_key: &Bytes,
        result: Result<Option<Record>, StorageFailure>,
    ) -> Result<KeyState, String> {
        let reason = match result {
            Ok(None) => return Ok(KeyState::empty(kind)),
            Ok(Some(record)) => match codec::state(&record) {
                Ok(state) if state.kind() == kind => return Ok(state),
                Ok(_) => "the record is of another kind of keyspace".to_owned(),
                Err(malformed) => malformed.to_string(),
            },
            Err(StorageFailure::Corrupt(reason)) => reason,
            Err(StorageFailure::Overloaded) => return Err("the disk is overloaded".to_owned()),
            Err(StorageFailure::Failed(reason)) => return Err(reason),
        };
        self.corrupt_record(storage_key.clone(), reason.clone());
        Err(reason)
    }

    /// These dots carry one value in one copy of a key and another value in another copy. They are reported, never merged.
    pub(crate) fn dots_reused(&mut self, dots: Vec<Dot>, storage_key: &Bytes) {
        for dot in dots {
            self.counters.dots_reused += 1;
            self.effects.push(Effect::Notice(Notice::DotReused { dot, key: storage_key.clone() }));
        }
    }

    /// A range was repaired: whatever is wrong there from now on is something else.
    pub(crate) fn forget_corrupt(&mut self, from: &Bytes, to: &Bytes) {
        self.reports.forget_corrupt(from, to);
    }

    /// A state is too large to be stored here, or to be sent: said once in a while.
    pub(crate) fn key_too_large(&mut self, target: &Target, size_bytes: usize) {
        self.reports.key_too_large(target, size_bytes, self.counters, self.effects);
    }

    /// Whether to behave as this bug does. Always false outside of simulations.
    pub(crate) fn mutant(&self, mutant: Mutant) -> bool {
        self.config.has(mutant)
    }
}
