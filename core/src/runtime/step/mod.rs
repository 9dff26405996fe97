//! The context that a component's handler receives, instead of the whole node.
//!
//! ```text
//!   event ─▶ node ─▶ component.handler(ctx, view, …) ─▶ effects, through `ctx`
//!              ▲                                    └─▶ follow-up actions ─┐
//!              └───────────────── runs them, in order ◀────────────────────┘
//! ```
//!
//! A [`StepContext`] provides the time, effects, tickets, timers and randomness for one step. It borrows them
//! from [`NodeServices`], which persists between steps. Read-only cluster state is passed separately, for
//! example as a [`Placement`](crate::cluster::placement::Placement).

mod actions;
#[cfg(test)]
mod fixture;
pub(crate) mod load;
mod numbered;
mod parked;
mod reports;
mod services;
mod tasks;
mod timer;

pub(crate) use actions::Actions;
#[cfg(test)]
pub(crate) use fixture::Fixture;
pub(crate) use numbered::Numbered;
pub(crate) use services::{Component, NodeServices};
pub(crate) use tasks::{Task, Tasks};
pub(crate) use timer::{Timer, Timers};

use crate::base::budget::ClientWork;
use crate::base::counters::Counters;
use crate::base::id::{Dot, Millis, NodeId, OpId, Ticket};
use crate::base::mutant::{Mutant, MutantSource};
use crate::base::ring::PlanVersion;
use crate::base::wire::Malformed;
use crate::model::config::Config;
use crate::model::target::Target;
use crate::model::version::{KeyState, Kind, codec};
use crate::protocol::event::{
    Durability, Effect, Effects, Notice, PageWanted, Record, StorageFailure, WriteOp,
};
use crate::protocol::message::Message;
use crate::protocol::message::pages::Range;
use bytes::Bytes;
use reports::Reports;
use services::Numbers;

/// The time, effects and shared services available to a handler during one step.
pub(crate) struct StepContext<'a> {
    pub(crate) now: Millis,
    pub(crate) config: &'a Config,
    /// The current plan version, which every data message carries.
    pub(crate) plan: PlanVersion,
    pub(crate) counters: &'a mut Counters,
    pub(crate) effects: &'a mut Effects,
    numbers: &'a mut Numbers,
    timers: &'a mut Timers,
    client_work: &'a ClientWork,
    load: &'a mut load::Load,
    reports: &'a mut Reports,
    parked: &'a mut parked::ParkedMessages,
}

/// The limits and options of one page of a storage scan.
pub(crate) struct PageSize {
    records_max: usize,
    bytes_max: usize,
    heads_only: bool,
    above_damage: bool,
    as_rows: bool,
}

impl PageSize {
    /// A page of record heads, without values.
    pub(crate) fn heads(records_max: usize, bytes_max: usize) -> PageSize {
        PageSize { records_max, bytes_max, heads_only: true, above_damage: false, as_rows: false }
    }

    /// A page of whole records.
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

    /// Returns the effect that reads the first page of a half-open range.
    pub(crate) fn of(self, ticket: Ticket, (from, to): (Bytes, Bytes)) -> Effect {
        Effect::Scan { ticket, page: self.wanted(Range { from, to, backwards: false }, false) }
    }

    /// Returns the effect that reads a page that a client waits for.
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

impl StepContext<'_> {
    /// Returns a ticket for a storage operation or plugin call. The node routes its result to `component`.
    pub(crate) fn ticket(&mut self, component: Component) -> Ticket {
        self.numbers.ticket_of(component)
    }

    /// Returns a new operation id.
    pub(crate) fn op(&mut self) -> OpId {
        self.numbers.op()
    }

    /// Submits a write whose result is ignored.
    pub(crate) fn write(&mut self, ops: Vec<WriteOp>, durability: Durability) {
        let ticket = self.numbers.ticket();
        self.effects.push(Effect::Write { ticket, ops, durability });
    }

    /// Sends a message. One addressed to this node is delivered at the end of the step.
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        match to == self.config.node {
            true => self.parked.park(self.now, to, message),
            false => self.effects.push(Effect::Send { to, message }),
        }
    }

    /// Returns a random number from the node's seeded generator.
    pub(crate) fn random(&mut self) -> u64 {
        self.numbers.random()
    }

    /// Returns a random number in `0..bound`, or 0 if `bound` is 0.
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

    /// Returns the admission control state. The coordinator admits a request, and the component that answers
    /// it releases its cost.
    pub(crate) fn load(&mut self) -> &mut load::Load {
        self.load
    }

    /// Returns the part of a rate that background work may use, given the current client load.
    pub(crate) fn background_rate(&self, bytes_per_s: u64) -> u64 {
        self.client_work.background_rate(self.now, bytes_per_s)
    }

    /// Returns the bytes per second that repair may use, which is less while clients are active.
    pub(crate) fn repair_rate(&self) -> u64 {
        self.background_rate(self.config.repair_bytes_per_s)
    }

    /// Reports a record that does not decode or whose block is damaged. Repeats are only counted.
    pub(crate) fn corrupt_record(&mut self, key: Bytes, reason: String) {
        self.reports.corrupt_record(key, reason, self.counters, self.effects);
    }

    /// Decodes the result of a storage read into a state. A corrupt record is also reported.
    pub(crate) fn state_of(
        &mut self,
        kind: Kind,
        storage_key: &Bytes,
        result: Result<Option<Record>, StorageFailure>,
    ) -> Result<KeyState, String> {
        self.decode(kind, storage_key, result, codec::state)
    }

    /// Like [`StepContext::state_of`], for a record that was read without its values.
    pub(crate) fn outline_of(
        &mut self,
        kind: Kind,
        storage_key: &Bytes,
        result: Result<Option<Record>, StorageFailure>,
    ) -> Result<KeyState, String> {
        self.decode(kind, storage_key, result, |record| codec::outline(&record.head))
    }

    fn decode(
        &mut self,
        kind: Kind,
        storage_key: &Bytes,
        result: Result<Option<Record>, StorageFailure>,
        decode: impl Fn(&Record) -> Result<KeyState, Malformed>,
    ) -> Result<KeyState, String> {
        let reason = match result {
            Ok(None) => return Ok(KeyState::empty(kind)),
            Ok(Some(record)) => match decode(&record) {
                Ok(state) if state.kind() == kind => return Ok(state),
                Ok(_) => "the record's type does not match its keyspace".to_owned(),
                Err(malformed) => malformed.to_string(),
            },
            Err(StorageFailure::Corrupt(reason)) => reason,
            Err(StorageFailure::Overloaded) => return Err("the disk is overloaded".to_owned()),
            Err(StorageFailure::Failed(reason)) => return Err(reason),
        };
        self.corrupt_record(storage_key.clone(), reason.clone());
        Err(reason)
    }

    /// Reports dots that have different values in two copies of a key. Such values are never merged.
    pub(crate) fn dots_reused(&mut self, dots: Vec<Dot>, storage_key: &Bytes) {
        for dot in dots {
            self.counters.dots_reused += 1;
            self.effects.push(Effect::Notice(Notice::DotReused { dot, key: storage_key.clone() }));
        }
    }

    /// Forgets the corrupt records in a repaired range, so that new damage there is reported.
    pub(crate) fn forget_corrupt(&mut self, from: &Bytes, to: &Bytes) {
        self.reports.forget_corrupt(from, to);
    }

    /// Reports a state that is too large to store or send. Most repeats are only counted.
    pub(crate) fn key_too_large(&mut self, target: &Target, size_bytes: usize) {
        self.reports.key_too_large(target, size_bytes, self.counters, self.effects);
    }
}

impl MutantSource for StepContext<'_> {
    fn active_mutant(&self) -> Option<Mutant> {
        self.config.active_mutant()
    }
}
