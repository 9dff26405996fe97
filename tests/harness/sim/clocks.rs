//! Tracks what each node can know about the other nodes' clocks from the gossip replies that it received.
//!
//! C20 checks a node only if it has a sample of every other clock since that clock was last changed.

use super::machine::EPOCH_MS;
use super::world::World;
use crate::history::KeyIndex;
use crate::properties::{Check, c20_clocks};
use merganser_core::base::id::ClientTicket;
use merganser_core::cluster::membership::Gossip;
use merganser_core::model::request::{ApplyOptions, Operation, Outcome, Problem};
use merganser_core::model::version::KeyState;
use merganser_core::protocol::event::Event;
use merganser_core::protocol::message::Message;
use std::collections::BTreeMap;

/// Slack for rounding to whole milliseconds.
const ROUNDING_MS: u64 = 5;
/// A node must allow for a drift of one part in this many since it sampled a clock.
const DRIFT_ONE_IN: u64 = 1_000;

/// The latest clock samples, by (observer, observed node).
#[derive(Default)]
pub(super) struct ClockSamples(BTreeMap<(usize, usize), ClockSample>);

/// One node's latest sample of another node's clock.
struct ClockSample {
    /// The boot number of the process that took the sample.
    boot: u64,
    asked_ms: u64,
    /// The round-trip time.
    took_ms: u64,
    /// How far the clock was ahead. `None` if it changed while the reply was in transit, or if the node may
    /// have ignored the reply.
    ahead_ms: Option<i64>,
}

impl World {
    /// Records the clock sample in an arriving message, if it has one.
    pub(super) fn record_clock_sample(&mut self, from: usize, to: usize, message: &Message) {
        let Message::Gossip(Gossip::Answer { wall, asked: Some(asked), beats, .. }) = message else { return };
        // A node keeps one sample per member, whichever process with that name sent it.
        if let Some(namesake) = self.namesake(from) {
            self.clock_samples.0.remove(&(to, namesake));
        }
        let (Some(process), id) = (&self.machines[to].process, self.machines[from].id) else { return };
        // Samples from a restarted member are ignored while its previous process is still believed to run.
        let known = process.node.boot_info_of(id).map(|boot_info| boot_info.boot_id);
        let is_known = beats.iter().any(|beat| beat.node == id && Some(beat.boot_id) == known);
        let running_ms = (self.now_us - process.begun_us) / 1000;
        let (boot, asked_ms) = (process.boot, asked.running_ms);
        let known = self.clock_samples.0.get(&(to, from)).filter(|sample| sample.boot == boot);
        if asked.boot_id != process.node.uptime().boot_id
            || known.is_some_and(|sample| sample.asked_ms > asked_ms)
        {
            return;
        }
        let took_ms = running_ms.saturating_sub(asked_ms);
        let (machine, reported) = (&self.machines[from], wall.0);
        let latest = machine.wall(self.now_us).0;
        let is_as_now = reported <= latest && latest - reported <= took_ms + 1;
        let ahead_ms = (is_known && is_as_now).then(|| machine.ahead_ms());
        self.clock_samples.0.insert((to, from), ClockSample { boot, asked_ms, took_ms, ahead_ms });
    }

    /// Drops a node's samples of members that have left, as the node does when it applies new metadata.
    pub(super) fn forget_clocks_of_leavers(&mut self, node: usize) {
        let Some(process) = &self.machines[node].process else { return };
        let (layout, machines) = (&process.node.metadata().layout, &self.machines);
        self.clock_samples.0.retain(|(to, from), _| *to != node || layout.has(machines[*from].id));
    }

    /// Returns the offsets of all other clocks and the error bound, if the node has a current sample of each.
    fn clocks_known_to(&self, node: usize) -> Option<(Vec<i64>, u64)> {
        let process = self.machines[node].process.as_ref()?;
        let (boot, layout) = (process.boot, &process.node.metadata().layout);
        let is_member = |id| layout.has(id) && !layout.is_invited(id);
        let (running_ms, mut error_ms) = ((self.now_us - process.begun_us) / 1000, 0);
        let others = (0..self.machines.len())
            .filter(|other| *other != node && is_member(self.machines[*other].id))
            .map(|other| {
                let sample = self.clock_samples.0.get(&(node, other)).filter(|sample| sample.boot == boot)?;
                error_ms = error_ms.max(sample.took_ms + (running_ms - sample.asked_ms) / DRIFT_ONE_IN);
                sample.ahead_ms.filter(|ahead_ms| *ahead_ms == self.machines[other].ahead_ms())
            });
        let others = others.collect::<Option<Vec<i64>>>()?;
        (!others.is_empty()).then_some((others, error_ms + ROUNDING_MS))
    }

    /// Checks the timestamp of an `lww` write that appears for the first time.
    pub(super) fn check_stamp(&mut self, node: usize, key: KeyIndex, state: &KeyState) -> Check {
        let KeyState::Lww(register) = state else { return Ok(()) };
        let Some((dot, version)) = &register.winner else { return Ok(()) };
        let stamp = version.stamp;
        // A retry "gets the first attempt's timestamp" (api.md, "Retries").
        let is_retry = || {
            let op = version.request.and_then(|mark| self.history.op_marked(mark));
            self.options.marks_retries == 1 && op.is_some_and(|op| self.history.ops[op].attempts > 1)
        };
        // A node that has seen a timestamp from the future must write above it (conflicts.md, `lww`).
        let follows = || {
            let of_key = self.history.dots.values().filter(|fact| fact.key == key);
            of_key.into_iter().any(|fact| fact.stamp < stamp && fact.stamp.millis + 1 >= stamp.millis)
        };
        if self.history.dots.contains_key(dot) || is_retry() || follows() {
            return Ok(());
        }
        let Some((others, error_ms)) = self.clocks_known_to(node) else { return Ok(()) };
        self.count("stamp checked");
        let ahead_ms = i64::try_from(i128::from(stamp.millis) - i128::from(EPOCH_MS + self.now_us / 1000))
            .unwrap_or(i64::MAX);
        c20_clocks::on_stamp(&self.machines[node].name, ahead_ms, others, error_ms as i64)
    }

    /// Remembers a request that starts a time to live. No simulated keyspace has one by default.
    pub(super) fn note_ttl(&mut self, event: &Event) {
        if let Event::Client { ticket, request } = event
            && let Operation::Put { ttl_ms: Some(1..), .. }
            | Operation::Apply { options: ApplyOptions { ttl_ms: Some(1..), .. }, .. } = request.operation
        {
            self.ttl_tickets.insert(*ticket);
        }
    }

    /// Checks that a node that replies with a clock skew error about itself really is skewed.
    pub(super) fn check_skew_refusal(
        &mut self,
        node: usize,
        ticket: ClientTicket,
        outcome: &Outcome,
    ) -> Check {
        let machine = &self.machines[node];
        match outcome {
            Outcome::Failed(Problem::ClockSkew { node: whose, .. }) if *whose == machine.name => {}
            _ => return Ok(()),
        }
        let Some((others, error_ms)) = self.clocks_known_to(node) else { return Ok(()) };
        let has_ttl = self.ttl_tickets.contains(&ticket);
        let check =
            c20_clocks::on_refusal(&machine.name, machine.ahead_ms(), others, error_ms as i64, has_ttl);
        self.count("refusal checked");
        check
    }
}
