//! The simulated driver of a node: it passes events to `core` and performs the resulting effects.
//!
//! Like the server's driver, it applies all effects of a step at once, submits the writes as one batch, and
//! sends messages while the log is still being synced. Every message is encoded and decoded on its way.

use super::backups::is_for_restored_key;
use super::bug::Bug;
use super::faults::Undo;
use super::machine::{to_core, to_durability, to_failure, to_op};
use super::network::Fate;
use super::plugins::Plugin;
use super::trace::hash_bytes;
use super::world::{Due, World};
use crate::exemptions::Exemption;
use crate::properties::{
    self, Check, c11_plugins, c13_members, c13_presence, c15_exact, c27_releases, c32_moves, c53_expiry,
    violated,
};
use bytes::Bytes;
use merganser_core::base::id::{NodeId, Ticket};
use merganser_core::model::plugin::{PluginAnswer, PluginCall, PluginFacts};
use merganser_core::model::storage_key;
use merganser_core::model::version::{KeyState, Kind, codec};
use merganser_core::protocol::event::{
    Durability, Effect, Effects, Event, Notice, PageWanted, Record, RowsBuilder, ScanPage, StorageFailure,
};
use merganser_core::protocol::message::Message;
use merganser_storage::fs::sim::{Fault, FaultEffect, OpKind};
use merganser_storage::{Error, KeySpan, PageRequest, Step, Write};

/// The longest step of the slowest disk. It is shorter than the time allowed for settling after faults end.
const DISK_STEP_US_MAX: u64 = 2_000_000;
/// The share of commits and plugin calls that take up to ten times as long.
const STRAGGLERS_PERMILLE: u64 = 80;

impl World {
    /// Passes one event to a node and applies its effects.
    pub(super) fn feed(&mut self, node: usize, event: Event) -> Check {
        let now = self.machines[node].now(self.now_us);
        let wall = self.machines[node].wall(self.now_us);
        self.latest_clock = self.latest_clock.max(now).max(wall);
        self.history.lifetimes.latest_clock = self.latest_clock;
        self.note_ttl(&event);
        let mut effects = std::mem::take(&mut self.effects);
        let mut is_outdated = false;
        let machine = &mut self.machines[node];
        if let Some(process) = &mut machine.process {
            if let Event::Message {
                message:
                    Message::Read { plan, .. } | Message::Replicate { plan, .. } | Message::Relay { plan, .. },
                ..
            } = &event
            {
                is_outdated = *plan < process.node.ring().version();
            }
            self.moves.placed_before = process.node.metadata().layout.placed;
            process.node.set_time((self.now_us - process.begun_us) / 1000, wall);
            process.node.handle(now, event, &mut effects);
            for dot in process.node.last_checked_dots().chain([process.node.last_dot()]) {
                self.history.issued(dot, self.now_us);
            }
            c32_moves::on_routing(&machine.name, &process.node.metadata().layout, process.node.ring())?;
        }
        let counted = self.unverified.take().map_or(Ok(()), |peer| {
            self.count("key message from an unverified disk");
            c13_presence::on_unverified(&self.machines[node].name, peer, &effects)
        });
        let counted = if is_outdated {
            c32_moves::on_outdated(&self.machines[node].name, &effects).and(counted)
        } else {
            counted
        };
        let applied = counted.and_then(|()| self.apply(node, &mut effects));
        effects.clear();
        self.effects = effects;
        applied
    }

    /// Applies the effects of a step, then sets the node's timer.
    pub(super) fn apply(&mut self, node: usize, effects: &mut Effects) -> Check {
        let mut writes: Vec<Write> = Vec::new();
        for effect in effects.drain(..) {
            match effect {
                Effect::Write { ticket, ops, durability } => {
                    self.check_ops(node, &ops)?;
                    self.note_votes(node, ticket.0, &ops);
                    if durability == Durability::Sync {
                        self.machines[node].durable_writes.submitted(ticket.0, &ops);
                    } else {
                        self.machines[node].durable_writes.replaced_unsynced(&ops);
                    }
                    let mut durability = to_durability(durability);
                    if self.options.bug == Some(Bug::WriteDoneBeforeSync) {
                        durability = merganser_storage::Durability::None;
                    }
                    let (count, name) = (ops.len(), &self.machines[node].name);
                    self.trace.note(self.now_us, "w+", [node as u64, ticket.0, count as u64], || {
                        format!("{name} t{} {count} ops", ticket.0)
                    });
                    writes.push(Write {
                        ticket: ticket.0,
                        ops: ops.into_iter().map(to_op).collect(),
                        durability,
                    });
                }
                Effect::Send { to, message } => {
                    self.check_vote(node, &message)?;
                    self.note_closed_round(&message);
                    self.send(node, to, &message)?;
                }
                Effect::Reply { ticket, outcome } => {
                    self.check_skew_refusal(node, ticket, &outcome)?;
                    self.reply(node, ticket, outcome)?;
                }
                Effect::Read { ticket, key } => self.begin_read(node, ticket, key, false),
                Effect::ReadHead { ticket, key } => self.begin_read(node, ticket, key, true),
                Effect::Scan { ticket, page } => {
                    let PageWanted {
                        from,
                        to,
                        records_max,
                        bytes_max,
                        heads_only,
                        backwards,
                        above_damage,
                        as_rows,
                        ..
                    } = page;
                    let is_short = self.options.page_keys_max > 0 && storage_key::keyspace_of(&from).0 != 0;
                    let records_max = match is_short {
                        true => records_max.min(self.rng.between(1, self.options.page_keys_max) as usize),
                        false => records_max,
                    };
                    let request =
                        PageRequest { from, to, records_max, bytes_max, heads_only, backwards, above_damage };
                    let result = self.page_now(node, &request, as_rows);
                    let us = self.rng.between(1, 5_000) * self.machines[node].disk_slowness;
                    let boot = self.machines[node].process.as_ref().map_or(0, |process| process.boot);
                    self.schedule(
                        us,
                        Due::NodeEvent { node, boot, event: Box::new(Event::ScanDone { ticket, result }) },
                    );
                }
                Effect::RemoveSpans { ticket, spans } => self.remove_spans(node, ticket, spans)?,
                Effect::Export { ticket, order } => self.export(node, ticket, *order)?,
                Effect::Import { chunk, verdict } => self.import(node, chunk, verdict)?,
                Effect::Excise { from, to, seen } => self.excise(node, KeySpan { from, to }, seen),
                Effect::Plugin { ticket, plugin, call } => {
                    let answer = match Plugin::of(plugin) {
                        Some(plugin) => self.call(plugin, &call)?,
                        None => PluginAnswer::Failed("there is no such module".into()),
                    };
                    let us_max = self.with_stragglers(self.options.plugin_us_max);
                    self.schedule_event(node, us_max, Event::PluginDone { ticket, answer });
                }
                Effect::LoadPlugin { hash, .. } => {
                    let result = Err::<PluginFacts, _>("the simulation has built-in plugins only".into());
                    self.schedule_event(node, 1_000, Event::PluginLoaded { hash, result });
                }
                // The simulator's plugins are built in, so there is nothing to keep.
                Effect::KeepPlugins { .. } => {}
                Effect::Notice(Notice::LeafCorrected { slot, .. }) => {
                    let name = &self.machines[node].name;
                    return violated("C6", format!("the Merkle tree of {name} was wrong for {slot:?}"));
                }
                // Only one disk is corrupted at a time, so the other replicas have all its data.
                Effect::Notice(lost @ Notice::RangeLost { .. }) => {
                    return violated("C12", format!("{} lost a range: {lost:?}", self.machines[node].name));
                }
                Effect::Notice(notice) => {
                    let name = &self.machines[node].name;
                    let text = format!("{notice:?}");
                    let kind = text.split([' ', '{']).next().unwrap_or_default().to_string();
                    self.trace.note(self.now_us, "!!", [node as u64, hash_bytes(text.as_bytes()), 0], || {
                        format!("{name} {text}")
                    });
                    self.count(&format!("notice {kind}"));
                    self.check_notice(node, &notice)?;
                }
                Effect::AdminReply { ticket, reply } => self.on_admin_reply(ticket, &reply),
                // The members could not reach the first process, and a majority has accepted the second.
                Effect::StandDown(why)
                    if Exemption::DuplicateProcess
                        .applies_if(why.had_served && self.machines[node].displaced) =>
                {
                    self.kill(node, "KI", None);
                    self.schedule(1_000, Due::Undo(Undo::Restart { node }));
                    return Ok(());
                }
                Effect::StandDown(why) => {
                    c13_presence::on_stand_down(
                        &self.machines[node].name,
                        node == self.machines.spare(),
                        &why,
                    )?;
                    self.count("second process stood down");
                    let boot = self.machines[node].boots;
                    self.schedule(0, Due::SecondEnds { boot });
                }
                Effect::Left => {
                    let boot = self.machines[node].boots;
                    self.schedule(0, Due::Undo(Undo::Left { node, boot }));
                }
                Effect::RejoinEmpty { reason } => self.empty_disk(node, reason)?,
            }
        }
        if !writes.is_empty() {
            if let Some(process) = &self.machines[node].process {
                process.db.submit(writes);
            }
            self.schedule_disk_step(node);
        }
        self.arm_timer(node);
        Ok(())
    }

    fn arm_timer(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = &mut machine.process else { return };
        let deadline = process.node.next_deadline();
        if deadline == process.armed {
            return;
        }
        process.armed = deadline;
        process.timer += 1;
        let (boot, number) = (process.boot, process.timer);
        if let Some(at) = deadline {
            let after = machine.when_us(at).saturating_sub(self.now_us).max(1);
            self.schedule(after, Due::Timer { node, boot, number });
        }
    }

    pub(super) fn timer(&mut self, node: usize, number: u64) -> Check {
        let now = self.machines[node].now(self.now_us);
        // Only the most recent timer fires. Otherwise each stale timer would set another, forever.
        let latest = |process: &&mut super::machine::Process| process.timer == number;
        let Some(process) = self.machines[node].process.as_mut().filter(latest) else { return Ok(()) };
        match process.node.next_deadline() {
            Some(at) if at <= now => {
                process.armed = None;
                self.feed(node, Event::TimerFired)
            }
            // The deadline was cleared, or the clock has been set back since the timer was set.
            _ => {
                process.armed = None;
                self.arm_timer(node);
                Ok(())
            }
        }
    }

    pub(super) fn schedule_event(&mut self, node: usize, us_max: u64, event: Event) {
        let Some(process) = &self.machines[node].process else { return };
        let (boot, after) = (process.boot, self.rng.between(1, us_max.max(1)));
        self.schedule(after, Due::NodeEvent { node, boot, event: Box::new(event) });
    }

    fn call(&mut self, plugin: Plugin, call: &PluginCall) -> Result<PluginAnswer, properties::Violation> {
        let answer = plugin.answer(call);
        if !is_for_restored_key(call) {
            self.check_bases(plugin, call)?;
        }
        if plugin.is_three_way() {
            self.note_document_call(call);
        } else {
            c11_plugins::on_call(plugin, call, &answer)?;
            if !is_for_restored_key(call) {
                c15_exact::on_call(&mut self.history, plugin, call, &answer)?;
                c53_expiry::on_call(&mut self.history, call, &answer)?;
            }
        }
        let fails = self.plugins_out || self.rng.chance(self.options.plugin_failure_permille);
        let answer =
            if self.faults_enabled && fails { PluginAnswer::Failed("out of fuel".into()) } else { answer };
        let kind = match &answer {
            PluginAnswer::Valid => "plugin valid",
            PluginAnswer::Value(_) | PluginAnswer::Keep { .. } => "plugin value",
            PluginAnswer::Delete => "plugin delete",
            PluginAnswer::Unresolved(_) => "plugin unresolved",
            PluginAnswer::Rejected { .. } => "plugin rejected",
            PluginAnswer::TooLarge { .. } => "plugin too large",
            PluginAnswer::Broke(_) => "plugin broke",
            PluginAnswer::Failed(_) | PluginAnswer::TimedOut => "plugin failed",
        };
        self.trace.note(self.now_us, "pl", [plugin as u64, kind.len() as u64, 0], || {
            format!("{plugin:?}: {call:?} → {answer:?}")
        });
        self.count(kind);
        Ok(answer)
    }

    /// Returns `us_max`, or occasionally ten times that.
    fn with_stragglers(&mut self, us_max: u64) -> u64 {
        if self.rng.chance(STRAGGLERS_PERMILLE) { us_max * 10 } else { us_max }
    }

    // ---- storage

    fn begin_read(&mut self, node: usize, ticket: Ticket, key: Bytes, head_only: bool) {
        let Some(process) = &self.machines[node].process else { return };
        let boot = process.boot;
        if self.rng.chance(self.options.slow_read_permille) {
            // The engine is asked early or late within the read's time; both are legal.
            let us = self.rng.between(1, 5_000) * self.machines[node].disk_slowness;
            if self.rng.chance(500) {
                self.schedule(us, Due::Read { node, boot, ticket, key, head_only });
            } else {
                let result = self.read_for_node(node, &key, head_only);
                self.schedule(
                    us,
                    Due::NodeEvent { node, boot, event: Box::new(Event::ReadDone { ticket, result }) },
                );
            }
        } else {
            self.schedule(0, Due::Read { node, boot, ticket, key, head_only });
        }
    }

    fn read_for_node(
        &self,
        node: usize,
        key: &[u8],
        head_only: bool,
    ) -> Result<Option<Record>, StorageFailure> {
        match &self.machines[node].process {
            Some(process) if head_only => process
                .db
                .get_head(key)
                .map(|head| head.map(Record::of_head))
                .map_err(|error| to_failure(&error)),
            _ => self.read_now(node, key),
        }
    }

    pub(super) fn read_now(&self, node: usize, key: &[u8]) -> Result<Option<Record>, StorageFailure> {
        match &self.machines[node].process {
            Some(process) => process
                .db
                .get(key)
                .map(|found| found.as_ref().map(to_core))
                .map_err(|error| to_failure(&error)),
            None => Ok(None),
        }
    }

    fn excise(&mut self, node: usize, keys: KeySpan, seen: u64) {
        let Some(process) = &self.machines[node].process else { return };
        let excised = process.db.excise(&keys, seen);
        match excised {
            Err(Error::Poisoned { .. }) => self.kill_poisoned(node),
            Ok(pieces) if pieces > 0 => self.machines[node].on_range_discarded(&keys),
            _ => {}
        }
    }

    fn page_now(
        &self,
        node: usize,
        request: &PageRequest,
        as_rows: bool,
    ) -> Result<ScanPage, StorageFailure> {
        let Some(process) = &self.machines[node].process else { return Ok(ScanPage::default()) };
        let mut rows = RowsBuilder::new(request.records_max, request.bytes_max);
        let page = match as_rows {
            true => process
                .db
                .lend_page(request, &mut |key, head, body, holder| rows.push(key, head, body, holder)),
            false => process.db.page(request),
        };
        let page = page.map_err(|error| to_failure(&error))?;
        let entries = page.entries.into_iter().map(|(key, record)| (key, to_core(&record))).collect();
        Ok(ScanPage {
            entries,
            rows: rows.finish(),
            next: page.next,
            damaged: page.damaged,
            damage_seen: page.damage_seen,
        })
    }

    pub(super) fn read(&mut self, node: usize, ticket: Ticket, key: &[u8], head_only: bool) -> Check {
        let result = self.read_for_node(node, key, head_only);
        let name = &self.machines[node].name;
        self.trace.note(self.now_us, "rd", [node as u64, ticket.0, u64::from(result.is_ok())], || {
            format!("{name} t{} {}", ticket.0, if matches!(result, Ok(Some(_))) { "found" } else { "none" })
        });
        let poisoned = matches!(result, Err(StorageFailure::Failed(_)));
        self.feed(node, Event::ReadDone { ticket, result })?;
        if poisoned {
            self.kill_poisoned(node);
        }
        Ok(())
    }

    /// Schedules a disk step after a random delay, unless one is already scheduled.
    pub(super) fn schedule_disk_step(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = machine.process.as_mut().filter(|process| !process.disk_due) else { return };
        process.disk_due = true;
        let boot = process.boot;
        let us_max = self.options.disk_us_max;
        let us_max = if self.rng.chance(STRAGGLERS_PERMILLE) { us_max * 10 } else { us_max };
        let after = (self.rng.between(10, us_max) * machine.disk_slowness).min(DISK_STEP_US_MAX);
        self.schedule(after, Due::Disk { node, boot });
    }

    pub(super) fn disk_step(&mut self, node: usize) -> Check {
        let Some(process) = &mut self.machines[node].process else { return Ok(()) };
        process.disk_due = false;
        let no_space = self.faults_enabled
            && process.db.pending_commit() > 0
            && self.rng.chance(self.options.disk_full_permille);
        if no_space {
            self.machines[node].fs.inject(Fault::next(OpKind::Write, FaultEffect::NoSpace));
        }
        let Some(process) = &self.machines[node].process else { return Ok(()) };
        let step = process.db.step();
        if step != Step::Idle {
            self.schedule_disk_step(node);
        }
        match step {
            Step::Flushed => self.count("storage flushed"),
            Step::Compacted => self.count("storage compacted"),
            Step::Committed { n } if n > 1 => self.count("storage committed several writes at once"),
            _ => {}
        }
        self.take_completions(node)
    }

    /// Passes storage completions to the node, and kills the process if its storage is poisoned.
    pub(super) fn take_completions(&mut self, node: usize) -> Check {
        let Some(process) = &self.machines[node].process else { return Ok(()) };
        // A sync that nobody waits for may have failed, too.
        let mut poisoned =
            matches!(process.db.get_head(&storage_key::identity()), Err(Error::Poisoned { .. }));
        let (boot, last_dot) = (process.boot, process.node.last_dot());
        for (tickets, result) in process.done.take() {
            poisoned |= matches!(result, Err(Error::Poisoned { .. } | Error::Io { .. }));
            let (first, count) = (tickets.first().copied().unwrap_or_default(), tickets.len() as u64);
            let name = &self.machines[node].name;
            self.trace.note(
                self.now_us,
                "w=",
                [node as u64, first, count << 1 | u64::from(result.is_ok())],
                || format!("{name} {tickets:?} {result:?}"),
            );
            if let Err(error) = &result {
                let kind = format!("write failed: {}", if poisoned { "poisoned" } else { error_kind(error) });
                self.count(&kind);
                self.history.refused_after.insert(last_dot);
                // The disk does not hold what the node last wrote.
                self.last_seen.retain(|(whose, _), _| *whose != node);
            } else {
                for ticket in &tickets {
                    self.metadata_log.on_completed((node, boot, *ticket));
                }
            }
            if !matches!(result, Err(Error::Poisoned { .. } | Error::Io { .. })) {
                let promises = &mut self.machines[node].durable_writes;
                tickets.iter().for_each(|ticket| promises.done(*ticket, result.is_ok()));
            }
            let tickets = tickets.into_iter().map(Ticket).collect();
            let result = result.map_err(|error| to_failure(&error));
            self.feed(node, Event::WritesDone { tickets, result })?;
        }
        if poisoned {
            self.kill_poisoned(node);
        }
        Ok(())
    }

    // ---- messages

    pub(super) fn send(&mut self, node: usize, to: NodeId, message: &Message) -> Check {
        let peer = self.node_of(to).filter(|peer| self.machines[*peer].id != self.machines[node].id);
        c13_members::on_send(&self.machines[node].name, peer, message)?;
        let joined = self.machines[node].process.as_ref().is_some_and(|process| process.joined);
        c13_presence::on_send(&self.machines[node].name, joined, message)?;
        let Some(peer) = peer.and_then(|peer| self.route(node, peer)) else {
            self.count("message without a connection");
            return Ok(());
        };
        if self.refuses_process(peer, message) {
            self.presence.refused_us.insert((node, peer), self.now_us);
        }
        self.check_message(node, peer, message)?;
        if matches!(message, Message::Replicate { .. } | Message::Relay { .. } | Message::Hint { .. }) {
            self.state_sent(node);
            if self.faults_enabled && self.fault_rng.chance(self.options.refused_permille) {
                self.send_broken(node, peer, message);
            }
        }
        let mut fate = self.network.send(&self.options, node, peer);
        if let Message::Atomic(_, message) = message {
            self.on_round_message((node, peer), message, &mut fate)?;
        }
        let bytes = message.encode();
        self.traffic.count(node, message, bytes.len());
        let hash = hash_bytes(&bytes);
        let (from, name) = (&self.machines[node].name, &self.machines[peer].name);
        self.trace.note(self.now_us, ">>", [(node << 8 | peer) as u64, hash, fate_number(fate)], || {
            format!("{from}→{name} {fate:?} {message:?}")
        });
        let boot = self.machines[peer].process.as_ref().map(|process| process.boot);
        let boot_id = self.boot_id_of(node);
        match (fate, boot) {
            (Fate::Lost, _) => self.count("message lost"),
            (Fate::Partitioned, _) => self.count("message cut"),
            (_, None) => self.count("message to nobody"),
            (Fate::Arrives(after, again), Some(boot)) => {
                if let Some(again) = again {
                    self.count("message repeated");
                    let bytes = bytes.clone();
                    self.schedule(
                        again,
                        Due::Deliver { from: node, sender_boot_id: boot_id, to: peer, boot, bytes },
                    );
                }
                self.schedule(
                    after,
                    Due::Deliver { from: node, sender_boot_id: boot_id, to: peer, boot, bytes },
                );
            }
        }
        Ok(())
    }

    /// Sends an invalid copy of a state, either truncated or of the wrong kind for its keyspace. The receiver
    /// must reject it.
    fn send_broken(&mut self, node: usize, peer: usize, message: &Message) {
        let Message::Replicate { plan, keyspace, key, record, .. } = message else { return };
        let Some(boot) = self.machines[peer].process.as_ref().map(|process| process.boot) else { return };
        let mut record = record.clone();
        match self.fault_rng.below(2) {
            0 => record.head.truncate(record.head.len() - 1),
            _ => {
                let kind = codec::state(&record).map_or(Kind::Causal, |state| state.kind());
                let other = if kind == Kind::Lww { Kind::Causal } else { Kind::Lww };
                record = codec::record(&KeyState::empty(other));
            }
        }
        let message = Box::new(Message::Replicate {
            plan: *plan,
            op: None,
            keyspace: *keyspace,
            key: key.clone(),
            record,
        });
        self.schedule(self.options.delay_us_min, Due::Refused { from: node, to: peer, boot, message });
    }

    /// Delivers an invalid record, and checks that the receiver keeps its actor.
    pub(super) fn deliver_invalid(&mut self, from: usize, to: usize, message: Message) -> Check {
        let actor = |world: &World| world.machines[to].process.as_ref().map(|at| at.node.last_dot().actor);
        let (before, peer) = (actor(self), self.machines[from].id);
        self.count("record refused");
        self.feed(to, Event::Message { from: peer, message })?;
        if actor(self) == before {
            return Ok(());
        }
        violated("C13", format!("{} changed its actor after rejecting a record", self.machines[to].name))
    }

    /// Returns the boot id of the process on a machine, or 0 if there is none.
    pub(super) fn boot_id_of(&self, node: usize) -> u64 {
        self.machines[node].process.as_ref().map_or(0, |process| process.node.uptime().boot_id)
    }

    pub(super) fn deliver(&mut self, from: usize, boot_id: u64, to: usize, bytes: Bytes) -> Check {
        if self.network.is_blocked(from, to) || !self.is_connected(from, to) || self.is_unlinked(from, to) {
            return Ok(());
        }
        let (sender, name) = (&self.machines[from].name, &self.machines[to].name);
        self.trace.note(self.now_us, ">|", [(from << 8 | to) as u64, bytes.len() as u64, 0], || {
            format!("{sender}→{name} {} bytes", bytes.len())
        });
        let peer = self.machines[from].id;
        match Message::decode(bytes) {
            Ok(message) => {
                c27_releases::on_received(&self.machines[to].name, self.machines[to].protocol(), &message)?;
                self.record_clock_sample(from, to, &message);
                self.unverified = self.is_unverified(to, peer, boot_id, &message).then_some(peer);
                self.feed(to, Event::Message { from: peer, message })
            }
            Err(error) => violated("C9", format!("a message of {sender} does not decode: {error}")),
        }
    }
}

fn fate_number(fate: Fate) -> u64 {
    match fate {
        Fate::Lost => 0,
        Fate::Partitioned => 1,
        Fate::Arrives(after, again) => 2 + after * 4 + again.unwrap_or_default(),
    }
}

fn error_kind(error: &Error) -> &'static str {
    match error {
        Error::NoSpace { .. } => "no space",
        Error::Overloaded => "overloaded",
        Error::Poisoned { .. } => "poisoned",
        _ => "other",
    }
}
