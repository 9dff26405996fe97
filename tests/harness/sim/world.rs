//! The state of a run, and its event queue, ordered by (time, sequence number).
//!
//! The same options always produce the same run. [`World::step`] dispatches each event to the module that
//! handles it: `effects` for nodes, `clients`, `faults` and so on. `settle` heals the cluster at the end.

use super::administration::Administration;
use super::atomic::Atomic;
use super::backups::Backups;
use super::chunks::Unlogged;
use super::clients::{Attempt, Client};
use super::clocks::ClockSamples;
use super::datacenters::FIRST_PARTITION_US;
use super::disaster::Disaster;
use super::faults::Undo;
use super::feed::Consumers;
use super::lag::StoredWrites;
use super::listers::Listers;
use super::machine::{BootEntropy, BootFailure, Machine};
use super::machines::Machines;
use super::moves::Moves;
use super::network::Network;
use super::operators::Operators;
use super::options::Options;
use super::plugins::Plugin;
use super::presence::Presence;
use super::rng::SeededRng;
use super::second::Second;
use super::sessions::GC_MARKER_MS;
use super::trace::Trace;
use super::traffic::Traffic;
use super::upgrade::{self, Upgrade};
use super::watchers::Watchers;
use super::workload::{self, DOCUMENTS};
use crate::history::{History, KeyIndex};
use crate::properties::c25_one_kind::Kinds;
use crate::properties::c31_one_metadata_log::MetadataLog;
use crate::properties::c34_ancestors::Descents;
use crate::properties::c35_conflict_log::Log;
use crate::properties::c44_one_crossing::Crossings;
use crate::properties::{Check, Violation, c14_progress, violated};
use bytes::Bytes;
use merganser_core::base::id::{ClientTicket, DiskId, KeyspaceId, Millis, NodeId, OpId, Ticket};
use merganser_core::base::ring::{RingNode, TokenFunction};
use merganser_core::model::catalog::ContextKey;
use merganser_core::model::chunk::DiskUse;
use merganser_core::model::config::{Config, Member};
use merganser_core::model::layout::{Layout, Metadata};
use merganser_core::model::version::{DotSet, TokenSigner};
use merganser_core::protocol::event::{Effects, Event};
use merganser_core::protocol::message::Message;
use std::collections::{BTreeMap, BinaryHeap, HashMap, HashSet};

pub(super) const SECRET: &[u8] = b"the simulated cluster's secret";

/// A scheduled event.
pub(super) enum Due {
    /// A message arrives. It is lost, with its connection, if the receiving process has died since.
    Deliver { from: usize, sender_boot_id: u64, to: usize, boot: u64, bytes: Bytes },
    /// An invalid state arrives, which the node must reject.
    Refused { from: usize, to: usize, boot: u64, message: Box<Message> },
    /// An event for a node. It is dropped if the node has restarted since.
    NodeEvent { node: usize, boot: u64, event: Box<Event> },
    /// A storage read is executed.
    Read { node: usize, boot: u64, ticket: Ticket, key: Bytes, head_only: bool },
    /// A node's storage does one unit of work.
    Disk { node: usize, boot: u64 },
    /// A node's storage performs an operation that bypasses its log.
    Unlogged { node: usize, boot: u64, work: Box<Unlogged> },
    /// A duplicate process, or its original, dials a member.
    Dial { from: usize, boot: u64, to: usize },
    /// The duplicate process stops.
    SecondEnds { boot: u64 },
    /// A node's timer fires.
    Timer { node: usize, boot: u64, number: u64 },
    /// A client sends its next request.
    Client { client: usize },
    /// A client resends an acknowledged request.
    Repeat { client: usize, ticket: u64 },
    /// A client times out.
    GiveUp { client: usize, ticket: u64 },
    /// A client stops waiting for a request for an atomic key.
    AtomicGiveUp { request: usize },
    /// An operator changes a keyspace.
    Operator,
    /// The next step of the operator who uses scratch keyspaces and users.
    Administration,
    /// A scan starts.
    Lister,
    /// A watcher sends the request that follows request number `after`.
    Watch { watcher: usize, after: u64, fails_over: bool },
    /// The same for the consumer of a change feed.
    Consume { consumer: usize, after: u64, fails_over: bool },
    /// The next step of an upgrade or a key rotation.
    Upgrade,
    /// The next step of the operator who changes the membership.
    Move,
    /// The next fault.
    Fault,
    /// The next network partition between datacenters.
    WanFault,
    /// The next sample of the replication lag.
    Lag,
    /// The end of a fault.
    Undo(Undo),
}

struct Scheduled {
    at_us: u64,
    sequence: u64,
    due: Due,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        (self.at_us, self.sequence) == (other.at_us, other.sequence)
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> std::cmp::Ordering {
        (other.at_us, other.sequence).cmp(&(self.at_us, self.sequence))
    }
}

/// How often each notable event occurred, over one run or many.
pub type Coverage = BTreeMap<String, u64>;

/// The complete state of a run.
pub(super) struct World {
    pub(super) options: Options,
    pub(super) now_us: u64,
    /// The latest time that any node's clock has shown.
    pub(super) latest_clock: Millis,
    queue: BinaryHeap<Scheduled>,
    sequence: u64,
    pub(super) events: u64,
    pub(super) machines: Machines,
    /// The duplicate process of a member, if one is running.
    pub(super) second: Option<Second>,
    /// When the last long absence, isolation, or network partition between datacenters, ends.
    pub(super) back_us: u64,
    /// The coordinator that was isolated last.
    pub(super) isolated: Option<usize>,
    pub(super) network: Network,
    pub(super) traffic: Traffic,
    pub(super) clients: Vec<Client>,
    pub(super) attempts: Vec<Attempt>,
    pub(super) ops_left: u64,
    pub(super) history: History,
    /// The true descent of values, in keyspaces that keep ancestors.
    pub(super) descents: Descents,
    pub(super) signer: TokenSigner,
    pub(super) trace: Trace,
    pub(super) coverage: Coverage,
    /// The initial metadata of all nodes.
    pub(super) first: Metadata,
    pub(super) metadata_log: MetadataLog,
    pub(super) kinds: Kinds,
    pub(super) rng: SeededRng,
    pub(super) fault_rng: SeededRng,
    pub(super) client_rng: SeededRng,
    pub(super) operators: Operators,
    pub(super) administration: Administration,
    pub(super) listers: Listers,
    pub(super) atomic: Atomic,
    pub(super) backups: Backups,
    pub(super) watchers: Watchers,
    pub(super) consumers: Consumers,
    pub(super) conflict_log: Log,
    pub(super) crossings: Crossings,
    pub(super) stored_writes: StoredWrites,
    pub(super) upgrade: Upgrade,
    pub(super) moves: Moves,
    pub(super) disaster: Disaster,
    /// Whether faults are injected. Cleared by [`World::heal`].
    pub(super) faults_enabled: bool,
    /// Whether the cluster is healthy, so that a failed request is a violation.
    pub(super) healthy: bool,
    /// Whether all plugin calls fail.
    pub(super) plugins_out: bool,
    pub(super) presence: Presence,
    /// The sender of the data message being delivered, if the receiver has not verified that sender's boot.
    pub(super) unverified: Option<NodeId>,
    pub(super) clock_samples: ClockSamples,
    /// When the last link event for each pair of nodes is delivered. It keeps them in order, so that the last
    /// one is accurate.
    pub(super) link_event_us: BTreeMap<(usize, usize), u64>,
    /// The key of each outstanding read between nodes.
    pub(super) reads: HashMap<(usize, OpId), (KeyspaceId, Bytes)>,
    pub(super) key_of_storage: HashMap<Bytes, KeyIndex>,
    pub(super) key_of_name: HashMap<(KeyspaceId, Bytes), KeyIndex>,
    /// The context of the state that a node last wrote for a key, in its current boot.
    pub(super) last_seen: HashMap<(usize, KeyIndex), DotSet>,
    /// The tickets of the writes that have a time to live.
    pub(super) ttl_tickets: HashSet<ClientTicket>,
    /// Keys that a machine has received in a chunk and has not written since.
    pub(super) ingested: HashSet<(usize, KeyIndex)>,
    /// The dots that each boot of a node has retired from a key's context.
    pub(super) retired_by: BTreeMap<(usize, u64, KeyIndex), DotSet>,
    /// When the members first agreed to collect something of each key.
    pub(super) first_round_us: BTreeMap<KeyIndex, u64>,
    /// Hashes of the heads of all states that were already checked.
    pub(super) checked: HashSet<(KeyIndex, u64)>,
    /// A buffer that is reused between steps.
    pub(super) effects: Effects,
}

fn member(options: &Options, machine: &Machine, weight: f64) -> Member {
    let vnodes = if options.vnodes == 0 { 8 } else { options.vnodes as u32 };
    let ring = RingNode { datacenter: machine.datacenter, ..RingNode::new(machine.id, "", weight, vnodes) };
    Member { name: machine.member.clone(), ring }
}

impl World {
    pub(super) fn new(options: Options, lines: bool) -> World {
        let rng = &mut SeededRng::new(options.seed).fork(2);
        let (mut catalog, keys) = workload::keyspaces(&options);
        let mut machines = Machines::new(options.nodes);
        upgrade::begins_with(&options, &mut catalog, &mut machines);
        (0..machines.len()).for_each(|node| machines[node].datacenter = options.datacenter_of(node));
        for node in (options.founders..options.nodes).filter(|_| options.move_period_us > 0) {
            // This disk must not count as a founder's first disk, which starts with the catalog.
            (machines[node as usize].is_outside, machines[node as usize].boots) = (true, 1);
        }
        let members: Vec<Member> = machines.inside().map(|machine| member(&options, machine, 1.0)).collect();
        let mut layout = Layout::first(&members, TokenFunction::Nested);
        layout.disks.extend(machines.inside().map(|it| (it.id, DiskId(it.id.0))));
        let first = Metadata::first(layout, catalog);
        let key_of_storage = keys.iter().enumerate().map(|(i, key)| (key.storage_key.clone(), i)).collect();
        let key_of_name =
            keys.iter().enumerate().map(|(i, key)| ((key.keyspace_id, key.key.clone()), i)).collect();
        let history = History::of(keys);
        World {
            now_us: 0,
            latest_clock: Millis(0),
            queue: BinaryHeap::new(),
            sequence: 0,
            events: 0,
            network: Network::new(machines.len() + 1, rng.fork(1)),
            machines,
            traffic: Traffic::default(),
            second: None,
            back_us: 0,
            isolated: None,
            clients: (0..options.clients).map(|_| Client::new(history.keys.len())).collect(),
            attempts: Vec::new(),
            ops_left: options.ops,
            descents: Descents::default(),
            signer: TokenSigner::new(&[ContextKey::of_secret(SECRET)], ""),
            trace: Trace::new(lines),
            coverage: Coverage::new(),
            metadata_log: MetadataLog::new(&first),
            kinds: Kinds::default(),
            rng: rng.fork(2),
            fault_rng: rng.fork(3),
            client_rng: rng.fork(4),
            operators: Operators::new(rng.fork(5)),
            administration: Administration::new(options.seed),
            upgrade: Upgrade::new(rng.fork(6)),
            listers: Listers::new(rng.fork(7)),
            moves: Moves::new(&first, &history.keys, rng.fork(8)),
            disaster: Disaster::default(),
            history,
            atomic: Atomic::new(&options),
            backups: Backups::default(),
            watchers: Watchers::new(rng.fork(9)),
            consumers: Consumers::new(&options),
            conflict_log: Log::default(),
            crossings: Crossings::default(),
            stored_writes: StoredWrites::new(),
            first,
            faults_enabled: true,
            healthy: false,
            plugins_out: false,
            presence: Presence::default(),
            unverified: None,
            clock_samples: ClockSamples::default(),
            link_event_us: BTreeMap::new(),
            reads: HashMap::new(),
            key_of_storage,
            key_of_name,
            last_seen: HashMap::new(),
            ttl_tickets: HashSet::new(),
            ingested: HashSet::new(),
            retired_by: BTreeMap::new(),
            first_round_us: BTreeMap::new(),
            checked: HashSet::new(),
            effects: Effects::new(),
            options,
        }
    }

    /// Starts all processes.
    pub(super) fn begin(&mut self) -> Check {
        self.learn_context_keys(&self.first.catalog.clone());
        self.follow_copies(&self.first.clone())?;
        for node in 0..self.machines.len() {
            if self.options.skew_ms_max > 0 {
                let skew = self.rng.below(2 * self.options.skew_ms_max + 1) as i64;
                self.machines[node].skew_ms = skew - self.options.skew_ms_max as i64;
            }
            self.boot(node)?;
        }
        Ok(())
    }

    /// Executes the whole run.
    pub(super) fn run(&mut self) -> Check {
        self.begin()?;
        // A write that arrives before the nodes have linked needs hints and retries, which C44 would count.
        let linked_us = if self.options.is_undisturbed() { FIRST_PARTITION_US } else { 0 };
        for client in 0..self.clients.len() {
            let think = linked_us + self.client_rng.below(20_000);
            self.schedule(think, Due::Client { client });
        }
        if self.options.faults != 0 {
            let first = self.fault_rng.below(self.options.fault_period_us);
            self.schedule(first, Due::Fault);
        }
        if self.options.operator_period_us != 0 {
            self.schedule(self.options.operator_period_us, Due::Operator);
        }
        if self.options.administration_period_us != 0 {
            self.schedule(self.options.administration_period_us, Due::Administration);
        }
        if self.options.list_period_us != 0 {
            self.schedule(self.options.list_period_us, Due::Lister);
        }
        if self.options.upgrade != 0 {
            self.schedule(self.options.fault_period_us, Due::Upgrade);
        }
        if self.options.move_period_us != 0 {
            self.schedule(self.options.move_period_us, Due::Move);
        }
        if self.options.wan_fault_period_us != 0 {
            let first = self.fault_rng.below(self.options.wan_fault_period_us);
            self.schedule(FIRST_PARTITION_US + first, Due::WanFault);
        }
        if self.options.wan_ms != 0 {
            self.schedule(0, Due::Lag);
        }
        self.start_watchers();
        self.start_consumers();
        if self.options.backup_period_us != 0 {
            self.run_with_backups()?;
        }
        while !self.clients_are_done() {
            c14_progress::on_clients(self.now_us)?;
            self.step()?;
        }
        self.check_atomic_history()?;
        self.heal()?;
        self.check_progress()?;
        self.check_atomic_keys()?;
        self.converge()?;
        if self.options.disaster != 0 {
            self.check_disaster()?;
            return self.check_feeds();
        }
        self.check_feeds()?;
        if self.options.backup_period_us == 0 { Ok(()) } else { self.check_restore() }
    }

    /// Schedules an event `after_us` microseconds from now.
    pub(super) fn schedule(&mut self, after_us: u64, due: Due) {
        self.sequence += 1;
        let at_us = self.now_us.saturating_add(after_us);
        self.queue.push(Scheduled { at_us, sequence: self.sequence, due });
    }

    /// Processes the events of the next `us` microseconds.
    pub(super) fn run_for(&mut self, us: u64) -> Check {
        let until = self.now_us + us;
        while self.queue.peek().is_some_and(|next| next.at_us <= until) {
            self.step()?;
        }
        self.now_us = until;
        Ok(())
    }

    /// Processes the next event.
    pub(super) fn step(&mut self) -> Check {
        let Some(Scheduled { at_us, due, .. }) = self.queue.pop() else {
            return violated("C14", "the event queue is empty".into());
        };
        self.events += 1;
        c14_progress::on_step(self.machines.len(), self.events, self.queue.len())?;
        self.now_us = at_us;
        // Events for a paused process are held back, and delivered in order when it resumes.
        let node = match &due {
            Due::Deliver { to, .. } | Due::Refused { to, .. } => Some(*to),
            Due::NodeEvent { node, .. }
            | Due::Read { node, .. }
            | Due::Disk { node, .. }
            | Due::Unlogged { node, .. }
            | Due::Timer { node, .. } => Some(*node),
            _ => None,
        };
        if let Some(until) = node.and_then(|node| self.machines[node].paused_until_us) {
            self.schedule(until.saturating_sub(at_us), due);
            return Ok(());
        }
        match due {
            Due::Deliver { from, sender_boot_id, to, boot, bytes } if self.is_boot(to, boot) => {
                self.deliver(from, sender_boot_id, to, bytes)
            }
            Due::NodeEvent { node, boot, event } if self.is_boot(node, boot) => match *event {
                Event::Link { peer, up } => self.link_changes(node, peer, up),
                Event::Client { ticket, request } => self.read_request(node, ticket, request),
                event => self.feed(node, event),
            },
            Due::Read { node, boot, ticket, key, head_only } if self.is_boot(node, boot) => {
                self.read(node, ticket, &key, head_only)
            }
            Due::Disk { node, boot } if self.is_boot(node, boot) => self.disk_step(node),
            Due::Unlogged { node, boot, work } if self.is_boot(node, boot) => self.unlogged(node, *work),
            Due::Timer { node, boot, number } if self.is_boot(node, boot) => self.timer(node, number),
            Due::Refused { from, to, boot, message } if self.is_boot(to, boot) => {
                self.deliver_invalid(from, to, *message)
            }
            Due::Dial { from, boot, to } if self.is_boot(from, boot) => self.dial_repeatedly(from, boot, to),
            Due::SecondEnds { boot } => {
                if self.is_boot(self.machines.spare(), boot) {
                    self.end_second();
                }
                Ok(())
            }
            Due::Deliver { .. }
            | Due::Dial { .. }
            | Due::Refused { .. }
            | Due::NodeEvent { .. }
            | Due::Read { .. }
            | Due::Disk { .. }
            | Due::Unlogged { .. }
            | Due::Timer { .. } => Ok(()),
            Due::Client { client } if self.options.is_atomic() => {
                self.step_atomic_client(client);
                Ok(())
            }
            Due::AtomicGiveUp { request } => self.atomic_client_gives_up(request),
            Due::Client { client } => self.step_client(client),
            Due::Repeat { client, ticket } => self.repeat(client, ticket),
            Due::GiveUp { client, ticket } => self.client_gives_up(client, ticket),
            Due::Operator => self.operate(),
            Due::Administration => self.administer(),
            Due::Watch { watcher, after, fails_over } => self.poll(watcher, after, fails_over),
            Due::Consume { consumer, after, fails_over } => self.consume(consumer, after, fails_over),
            Due::Lister => self.begin_listing(),
            Due::Upgrade => self.step_upgrade(),
            Due::Move => self.move_members(),
            Due::Fault => self.fault(),
            Due::WanFault => {
                self.partition_datacenters();
                Ok(())
            }
            Due::Lag => self.sample_lag(),
            Due::Undo(undo) => self.undo(undo),
        }
    }

    fn is_boot(&self, node: usize, boot: u64) -> bool {
        self.machines[node].process.as_ref().is_some_and(|process| process.boot == boot)
    }

    /// Returns the boot number of a machine's process, or 0 if there is none.
    pub(super) fn boot_of(&self, node: usize) -> u64 {
        self.machines[node].process.as_ref().map_or(0, |process| process.boot)
    }

    pub(super) fn count(&mut self, what: &str) {
        match self.coverage.get_mut(what) {
            Some(count) => *count += 1,
            None => {
                self.coverage.insert(what.to_string(), 1);
            }
        }
    }

    pub(super) fn node_of(&self, id: NodeId) -> Option<usize> {
        self.machines.iter().position(|machine| machine.id == id)
    }

    fn config(&self, node: usize) -> Config {
        let (machine, mut members) = (&self.machines[node], self.first.layout.members.clone());
        if machine.invited_at.is_some() {
            members.retain(|member| member.ring.id != machine.id);
            members.push(member(&self.options, machine, 0.0));
        }
        let mut config = Config::new(machine.id, members, SECRET.to_vec());
        config.invited_at = machine.invited_at;
        let is_used = |plugin: &Plugin| {
            !plugin.is_three_way()
                || ((self.options.keyspaces & DOCUMENTS != 0 || self.options.checks_documents())
                    && *plugin == self.options.document_plugin())
        };
        config.built_in = Plugin::ALL.into_iter().filter(is_used).map(Plugin::entry).collect();
        config.timeout_ms = 1_000;
        // Option lines from before gossip existed have no period.
        config.gossip_period_ms = match self.options.gossip_period_ms {
            0 => 500,
            period_ms => period_ms,
        };
        config.scrub_period_ms = 2_000;
        config.address = self.machines[node].name.clone();
        config.protocol = self.machines[node].protocol();
        config.fresh_secret = [node as u8 + 2; 32];
        if self.options.forget_ms > 0 {
            config.forget_ms = self.options.forget_ms;
        }
        (config.fallback_after_ms, config.fallbacks_max) = (30, self.options.fallbacks_max());
        config.hint_period_ms =
            if self.options.hint_period_ms == 0 { 100 } else { self.options.hint_period_ms };
        config.anti_entropy_period_ms = self.options.anti_entropy_period_ms;
        if self.options.page_keys_max > 0 {
            config.large_slot_keys = self.options.page_keys_max;
        }
        if self.options.transfer_bytes_per_s > 0 {
            config.transfer_bytes_per_s = self.options.transfer_bytes_per_s;
        }
        // GC markers must outlast late duplicates of messages.
        config.collect_period_ms = self.options.collect_period_ms;
        config.gc_marker_ms = GC_MARKER_MS;
        if self.options.retry_window_ms > 0 {
            config.atomic_retry_window_ms = self.options.retry_window_ms;
        }
        // Treat every key as hot, so that concurrent reads are coalesced.
        config.shared_reads_per_s = 0;
        #[cfg(debug_assertions)]
        if let Some(super::bug::Bug::Core(mutant)) = self.options.bug {
            config.mutant = Some(mutant);
        }
        config
    }

    /// Starts a process. After a transient disk error, it schedules another attempt.
    pub(super) fn boot(&mut self, node: usize) -> Check {
        let is_dead = self.moves.dead == Some(node) || self.disaster.destroyed.contains(&node);
        if self.machines[node].is_outside || is_dead {
            return Ok(());
        }
        self.last_seen.retain(|(whose, _), _| *whose != node);
        let config = self.config(node);
        let mut entropy =
            BootEntropy { actor: self.rng.next(), disk: self.rng.next(), seed: self.rng.next() };
        if self.machines[node].boots == 0 && node != self.machines.spare() {
            // Use the disk id that the initial metadata lists.
            entropy.disk = self.machines[node].id.0;
        }
        let machine = &mut self.machines[node];
        let booted = machine.boot(&self.options, config, &self.first, entropy, self.now_us);
        let (boots, name) = (machine.boots, machine.name.clone());
        self.trace.note(self.now_us, "up", [node as u64, boots, booted.is_ok().into()], || {
            format!("{name} [{boots}] {booted:?}")
        });
        match booted {
            Ok(()) if self.machines[node].is_anothers_disk && self.options.bug.is_none() => {
                Err(Violation { property: "C12", text: format!("{name} starts on another member's disk") })
            }
            Ok(()) => {
                self.count("boot");
                self.mark_unreachable(node, true);
                self.machines[node].check_durable_writes()?;
                let now = self.machines[node].now(self.now_us);
                let mut effects = std::mem::take(&mut self.effects);
                if let Some(process) = &mut self.machines[node].process {
                    let stored_bytes = self.options.arcs << 32;
                    let is_crowded = self.options.crowded.checked_shr(node as u32).unwrap_or(0) & 1 == 1;
                    let available_bytes = if is_crowded { 0 } else { stored_bytes };
                    process.node.set_disk_usage(DiskUse { stored_bytes, keys: 0, available_bytes });
                    process.node.start(now, &mut effects);
                }
                let started = self.apply(node, &mut effects);
                self.effects = effects;
                started?;
                if node != self.machines.spare() {
                    self.introduce(node);
                }
                Ok(())
            }
            Err(BootFailure::Disk(why)) => {
                self.count(if why.contains("no space") { "boot with a full disk" } else { "boot failed" });
                self.machines[node].fs.heal();
                let later = self.rng.between(1_000, 50_000);
                self.schedule(later, Due::Undo(Undo::Restart { node }));
                Ok(())
            }
            Err(BootFailure::Damaged(_)) if self.machines[node].is_anothers_disk => {
                self.count("another's disk refused");
                self.rejoin_empty(node)
            }
            Err(BootFailure::Damaged(_)) if self.machines[node].rot.is_some() => {
                self.count("too rotten to start");
                self.rejoin_empty(node)
            }
            Err(BootFailure::Damaged(what)) => {
                Err(Violation { property: "C12", text: format!("{name} does not start again: {what}") })
            }
        }
    }

    /// Reports the links to and from a new process as up, each after its own delay.
    fn introduce(&mut self, node: usize) {
        for peer in 0..self.machines.len() {
            if peer != node && self.machines[peer].process.is_some() {
                self.report_link(node, peer, true);
                self.report_link(peer, node, true);
            }
        }
    }

    /// Reports a link change to a node after a random delay. A link failure may not be reported at all.
    pub(super) fn report_link(&mut self, node: usize, peer: usize, up: bool) {
        let Some(boot) = self.machines[node].process.as_ref().map(|process| process.boot) else { return };
        let is_blocked = self.network.is_blocked(node, peer) || self.network.is_blocked(peer, node);
        if up && (is_blocked || self.machines[peer].process.is_none()) {
            return;
        }
        if !up && self.faults_enabled && self.fault_rng.chance(self.options.silent_link_permille) {
            return;
        }
        let late = self.fault_rng.between(10, 30_000);
        let last_us = self.link_event_us.entry((node, peer)).or_default();
        let at = (self.now_us + late).max(*last_us + 1);
        *last_us = at;
        self.mark_link_unreliable(node, peer);
        let event = Event::Link { peer: self.machines[peer].id, up };
        self.schedule(at - self.now_us, Due::NodeEvent { node, boot, event: Box::new(event) });
    }
}
