//! An in-memory cluster for scenario tests: production nodes in one thread, with a map for each disk and a
//! queue for the network.
//!
//! A test sends requests, partitions the network, crashes and boots nodes and advances time, then inspects
//! outcomes, disks and notices. Nothing happens at random; random faults are left to the simulator.

use crate::Node;
use crate::base::id::{ClientTicket, DiskId, Millis, NodeId, PluginHash, RequestId, Ticket};
use crate::base::ring::{Datacenter, RingNode, VNODES_DEFAULT};
use crate::model::boot;
use crate::model::catalog::{Change, PluginEntry, PluginRef, Policy, Protocol, Revision, Settings};
use crate::model::chunk::{ChunkFailure, ChunkId, ChunkOrder, ChunkSent, StagedChunk, Survey};
use crate::model::config::{Config, Member};
use crate::model::layout::{Decree, Ledger};
use crate::model::plugin::{PluginAnswer, PluginCall, PluginFacts, World};
use crate::model::request::{
    Basis, GetReply, Item, Level, Operation, Outcome, Problem, Request, Scan, Sloppiness, Want, WriteReply,
};
use crate::model::storage_key;
use crate::model::version::Stamp;
use crate::protocol::admin::{AdminReply, AdminRequest, Invitation};
use crate::protocol::event::{
    Effect, Effects, Event, Notice, PageWanted, Record, ScanPage, StorageFailure, WriteOp,
};
use crate::protocol::message::{ConsensusMessage, Message};
use crate::services::anti_entropy::Exchange;
use crate::services::scrub::Check;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The time at which a scenario starts.
const BEGIN: Millis = Millis(1_000_000);
pub(crate) const UNION: PluginHash = PluginHash([1; 32]);
pub(crate) const JOIN: PluginHash = PluginHash([2; 32]);
pub(crate) const PLAIN: PluginHash = PluginHash([3; 32]);
/// A module of an earlier release, which [`JOIN`] has replaced.
pub(crate) const REPLACED_JOIN: PluginHash = PluginHash([22; 32]);
/// The plugin `changed` as this release, the previous one, and an earlier one have it.
pub(crate) const CHANGED: [PluginHash; 3] =
    [PluginHash([23; 32]), PluginHash([24; 32]), PluginHash([25; 32])];
const THREE_WAY: PluginHash = PluginHash([33; 32]);

/// What the mock plugin does with a call: answer it, or hang.
pub(crate) enum MockReply {
    Answer(PluginAnswer),
    Hang,
}

/// A callback that receives every effect and the index of the node that emitted it.
pub(crate) type Watcher = Box<dyn FnMut(usize, &Effect)>;

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    pub(crate) disks: Vec<BTreeMap<Bytes, Record>>,
    /// The unreadable ranges of each disk. Their contents are lost, and later writes stay hidden until the
    /// range is excised.
    pub(crate) damage: Vec<Vec<(Bytes, Bytes)>>,
    /// Nodes whose disk fails all writes.
    pub(crate) full: BTreeSet<usize>,
    /// Nodes whose disk finishes no write.
    pub(crate) hung_disks: BTreeSet<usize>,
    /// Undelivered events, each with the index of its node.
    pub(crate) queue: VecDeque<(usize, Event)>,
    pub(crate) blocked_links: BTreeSet<(usize, usize)>,
    /// Selects, by receiver and content, the messages that are delayed until [`Cluster::release`].
    pub(crate) holds: fn(usize, &Message) -> bool,
    pub(crate) held: Vec<(usize, Event)>,
    /// Nodes that receive no events, because they are dead or paused.
    pub(crate) stopped: BTreeSet<usize>,
    members: Vec<Member>,
    boots: u64,
    pub(crate) now: Millis,
    /// How far each node's wall clock is ahead of `now`.
    pub(crate) ahead_ms: Vec<i64>,
    pub(crate) outcomes: BTreeMap<ClientTicket, Outcome>,
    pub(crate) admin: Vec<AdminReply>,
    pub(crate) notices: Vec<Notice>,
    /// Nodes whose disk may not be used again.
    pub(crate) empty: Vec<(usize, crate::cluster::membership::RejoinReason)>,
    /// Nodes whose next boot is told that its directory is a restored copy.
    pub(crate) restored: BTreeSet<usize>,
    /// Processes that exited because another process has their name.
    pub(crate) stood_down: Vec<(usize, crate::cluster::membership::StandDown)>,
    /// Nodes that have left the cluster and exited.
    pub(crate) left: Vec<usize>,
    /// The metadata version that invited each node that is not a founder.
    invited_at: BTreeMap<usize, u64>,
    pub(crate) plugin_works: bool,
    /// Overrides the mock plugin. `None` selects its default behavior.
    pub(crate) plugin_override: fn(&PluginCall) -> Option<MockReply>,
    /// Plugin calls that hang.
    pub(crate) unanswered: Vec<(usize, Ticket, PluginCall)>,
    /// The node of each object put, in order.
    pub(crate) writes: Vec<usize>,
    /// The key that requests use.
    pub(crate) key: Bytes,
    pub(crate) next_ticket: u64,
    /// The number of records that heads-only scans have read, by node and page size.
    pub(crate) heads_read: BTreeMap<(usize, usize), usize>,
    /// The anti-entropy messages sent.
    pub(crate) exchanges: Vec<Exchange>,
    /// The scrub messages sent.
    pub(crate) checks: Vec<Check>,
    pub(crate) watcher: Watcher,
    /// The self-description that every module loads with. If `None`, the test sends the load events itself.
    pub(crate) module_facts: Option<PluginFacts>,
    /// If false, the test reports when a newly started process has compiled a built-in plugin.
    pub(crate) built_in_compiled: bool,
    /// The modules that nodes asked to compile, in order.
    pub(crate) compiled: Vec<PluginHash>,
    /// The modules that each node last asked to keep.
    pub(crate) kept_plugins: BTreeMap<usize, BTreeSet<PluginHash>>,
    /// Staged chunks, indexed by chunk id.
    staged: Vec<Staged>,
    /// The maximum number of keys in a chunk. With 0, every export fails.
    pub(crate) chunk_keys_max: usize,
}

/// A chunk at its receiver, and the result that its sender gets if it is ingested.
struct Staged {
    donor: (usize, Ticket),
    records: Vec<(Bytes, Record)>,
    sent: ChunkSent,
}

pub(crate) fn plugin(hash: PluginHash, name: &str, world: World) -> PluginEntry {
    PluginEntry {
        hash,
        name: name.into(),
        version: "1".into(),
        summary: String::new(),
        world,
        size_bytes: 1,
        built_in: true,
        removed: false,
        revision: Revision { counter: 0, stamp: Stamp::default(), node: NodeId(0) },
        law_check: None,
    }
}

impl Cluster {
    pub(crate) fn new(count: usize) -> Cluster {
        Cluster::in_datacenters(&vec![Datacenter::DEFAULT; count])
    }

    /// Creates a cluster with one founder for each entry of `datacenters`.
    pub(crate) fn in_datacenters(datacenters: &[Datacenter]) -> Cluster {
        let count = datacenters.len();
        let name = |i: usize| format!("n{i}");
        let ring = |i: usize| RingNode {
            datacenter: datacenters[i],
            ..RingNode::new(NodeId::from_name(&name(i)), "", 1.0, VNODES_DEFAULT)
        };
        let members: Vec<Member> = (0..count).map(|i| Member { name: name(i), ring: ring(i) }).collect();
        let mut cluster = Cluster {
            nodes: Vec::new(),
            disks: vec![BTreeMap::new(); count],
            damage: vec![Vec::new(); count],
            full: BTreeSet::new(),
            queue: VecDeque::new(),
            blocked_links: BTreeSet::new(),
            holds: |_, _| false,
            held: Vec::new(),
            hung_disks: BTreeSet::new(),
            stopped: BTreeSet::new(),
            members,
            boots: 0,
            now: BEGIN,
            ahead_ms: vec![0; count],
            outcomes: BTreeMap::new(),
            admin: Vec::new(),
            notices: Vec::new(),
            empty: Vec::new(),
            restored: BTreeSet::new(),
            stood_down: Vec::new(),
            left: Vec::new(),
            invited_at: BTreeMap::new(),
            plugin_works: true,
            built_in_compiled: true,
            plugin_override: |_| None,
            unanswered: Vec::new(),
            writes: Vec::new(),
            key: Bytes::from_static(b"key"),
            next_ticket: 1,
            heads_read: BTreeMap::new(),
            exchanges: Vec::new(),
            checks: Vec::new(),
            watcher: Box::new(|_, _| {}),
            module_facts: None,
            compiled: Vec::new(),
            kept_plugins: BTreeMap::new(),
            staged: Vec::new(),
            chunk_keys_max: 8,
        };
        for node in 0..count {
            let process = cluster.process(node);
            cluster.nodes.push(process);
        }
        (0..count).for_each(|node| cluster.start(node));
        cluster.run();
        cluster
    }

    /// Creates a node from its disk, without starting it.
    pub(crate) fn process(&mut self, node: usize) -> Node {
        self.boots += 1;
        let identity = self.disks[node].get(&storage_key::identity());
        let component = boot::DiskOwner { cluster: "story".into(), node: format!("n{node}") };
        let (mut identity, _) = boot::begin(identity, &component, 100 + self.boots, 2_000 + self.boots)
            .expect("a disk belongs to its node");
        if self.restored.remove(&node) {
            identity.restore(500 + self.boots, self.boots << 32);
        }
        let WriteOp::Put { key, record } = identity.op(false) else { unreachable!("an identity is put") };
        self.disks[node].insert(key, record);
        let body = |key| self.disks[node].get(&key).map(|record| record.body.clone());
        let is_known = |other: &usize| *other <= node || !self.invited_at.contains_key(other);
        let members: Vec<Member> =
            (0..self.members.len()).filter(is_known).map(|other| self.members[other].clone()).collect();
        let ledger = match (body(storage_key::metadata()), body(storage_key::journal())) {
            (None, Some(_)) => Ledger::open(None, None, &members, DiskId(3_000 + self.boots)),
            (metadata, journal) => Ledger::open(metadata, journal, &members, identity.disk),
        };
        let ledger = ledger.expect("a ledger that was stored opens");
        let member = &self.members[node];
        let mut config = Config::new(member.ring.id, members, b"secret".to_vec());
        config.invited_at = self.invited_at.get(&node).copied();
        config.address = format!("{}:7401", member.name);
        config.collect_period_ms = 200;
        config.built_in_compiled = self.built_in_compiled;
        config.built_in = vec![
            plugin(UNION, "union", World::Resolver),
            plugin(JOIN, "join", World::ReplicatedType),
            plugin(PLAIN, "plain", World::Lattice),
            plugin(THREE_WAY, "three-way", World::ThreeWay),
            plugin(CHANGED[0], "changed", World::Resolver),
        ];
        config.interim = vec![plugin(CHANGED[1], "changed", World::Resolver)];
        for replaced in &CHANGED[1..] {
            config.replaced.insert(*replaced, PluginRef { name: "changed".into(), hash: CHANGED[0] });
        }
        config.replaced.insert(REPLACED_JOIN, PluginRef { name: "join".into(), hash: JOIN });
        Node::new(config, identity, ledger, self.boots)
    }

    /// Starts a node and brings its links up.
    fn start(&mut self, node: usize) {
        let mut effects = Effects::new();
        self.nodes[node].start(self.now, &mut effects);
        effects.into_iter().for_each(|effect| self.perform(node, effect));
        for other in (0..self.members.len()).filter(|other| *other != node) {
            self.link(node, other, true);
        }
    }

    /// Sends an admin request to a node and returns the reply.
    pub(crate) fn admin_request(&mut self, via: usize, request: AdminRequest) -> AdminReply {
        self.admin.clear();
        self.queue.push_back((via, Event::Admin { ticket: ClientTicket(0), request }));
        self.run();
        for _ in 0..400 {
            if let Some(reply) = self.admin.pop() {
                return reply;
            }
            self.advance(50);
        }
        panic!("an admin request got no reply");
    }

    /// Invites a new node through node `via`, and starts it as a candidate. Returns its index.
    pub(crate) fn invite(&mut self, via: usize) -> usize {
        self.invite_to(via, None)
    }

    /// Like [`Cluster::invite`], for a node in this datacenter.
    pub(crate) fn invite_to(&mut self, via: usize, datacenter: Option<Datacenter>) -> usize {
        let node = self.members.len();
        let (name, zone) = (format!("n{node}"), String::new());
        let (client_address, peer_address) = (format!("{name}:7400"), format!("{name}:7401"));
        let invitation = Invitation { name: name.clone(), datacenter, zone, client_address, peer_address };
        let layout = match self.admin_request(via, AdminRequest::Invite(invitation)) {
            AdminReply::Layout(layout) => layout,
            other => panic!("{other:?}"),
        };
        self.members.extend(layout.member(&name).cloned());
        self.invited_at.insert(node, layout.newcomers[&self.id(node)].since);
        self.disks.push(BTreeMap::new());
        self.damage.push(Vec::new());
        self.ahead_ms.push(0);
        let process = self.process(node);
        self.nodes.push(process);
        self.start(node);
        self.run_for(3_000);
        node
    }

    /// Reports to both ends that their link is up or down. It comes up only if both are running.
    pub(crate) fn link(&mut self, a: usize, b: usize, up: bool) {
        if up && (self.stopped.contains(&a) || self.stopped.contains(&b)) {
            return;
        }
        for (node, peer) in [(a, b), (b, a)] {
            let peer = self.members[peer].ring.id;
            self.queue.push_back((node, Event::Link { peer, up }));
        }
    }

    /// Kills a process. If `noticed`, its links go down.
    pub(crate) fn crash(&mut self, node: usize, noticed: bool) {
        self.stopped.insert(node);
        self.queue.retain(|(to, _)| *to != node);
        for other in (0..self.members.len()).filter(|other| noticed && *other != node) {
            self.link(node, other, false);
        }
        self.run();
    }

    /// Restarts a node from its disk, killing it first if necessary.
    pub(crate) fn boot(&mut self, node: usize) {
        self.crash(node, true);
        self.stopped.remove(&node);
        self.nodes[node] = self.process(node);
        self.start(node);
        self.run();
    }

    /// Limits a node to this protocol, and reconnects its links.
    pub(crate) fn speaks(&mut self, node: usize, protocol: Protocol) {
        self.nodes[node].node_services.config.protocol = protocol;
        let (id, boot_id) = (self.id(node), self.nodes[node].uptime().boot_id);
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.link(node, other, false);
            self.run();
            assert!(self.nodes[other].may_link(id, boot_id, protocol).is_ok());
            self.link(node, other, true);
            self.run();
        }
    }

    /// Creates three nodes, one of which speaks only the last release's protocol.
    pub(crate) fn unfinalized() -> Cluster {
        let mut cluster = Cluster::new(3);
        cluster.speaks(2, Protocol::OLDEST);
        cluster
    }

    /// Shuts a node down cleanly.
    pub(crate) fn stop(&mut self, node: usize) {
        let Some(WriteOp::Put { key, record }) = self.nodes[node].clean_marker() else {
            panic!("the node is busy")
        };
        self.disks[node].insert(key, record);
        self.crash(node, true);
    }

    /// Stops all nodes, copies their disks, and starts them again.
    pub(crate) fn copy_disks(&mut self) -> Vec<BTreeMap<Bytes, Record>> {
        (0..self.nodes.len()).for_each(|node| self.stop(node));
        let copies = self.disks.clone();
        self.restore_disks(&copies);
        copies
    }

    /// Kills all nodes, and starts them from these copies without telling them so.
    pub(crate) fn restore_disks(&mut self, copies: &[BTreeMap<Bytes, Record>]) {
        (0..self.nodes.len()).for_each(|node| self.crash(node, true));
        self.disks = copies.to_vec();
        (0..self.nodes.len()).for_each(|node| self.boot(node));
        self.run_for(1_000);
    }

    /// Like [`Cluster::boot`], but the catalog cannot be read from the disk.
    pub(crate) fn boot_without_catalog(&mut self, node: usize) {
        self.crash(node, true);
        self.stopped.remove(&node);
        self.disks[node].remove(&crate::model::storage_key::metadata());
        self.nodes[node] = self.process(node);
        self.nodes[node].lacks_catalog();
        self.start(node);
        self.run();
    }

    /// Tells node `receiver` that the disk of node `of` is lost.
    pub(crate) fn lose(&mut self, receiver: usize, of: usize) {
        let mut layout = self.nodes[receiver].metadata().layout.clone();
        layout.lose(self.id(of), self.nodes[of].membership.identity().now().disk);
        self.decree(receiver, |decree| decree.layout = Some(layout));
    }

    /// Tells node `receiver` that a decree was chosen.
    pub(crate) fn decree(&mut self, receiver: usize, fill: impl FnOnce(&mut Decree)) {
        let from = self.id((receiver + 1) % self.nodes.len());
        let mut decree = Decree::empty(self.nodes[receiver].metadata().head, from);
        fill(&mut decree);
        let message = Message::Consensus(ConsensusMessage::Chosen(vec![decree.into()]));
        self.queue.push_back((receiver, Event::Message { from, message }));
        self.run();
    }

    /// Lists all keys of keyspace `k` through a node, in pages of `limit`.
    pub(crate) fn list(&mut self, node: usize, level: Level, limit: u32) -> Result<Vec<String>, Problem> {
        let items = self.scan(node, level, "", Scan { limit, ..Scan::default() })?;
        Ok(items.into_iter().map(|item| String::from_utf8_lossy(&item.key).into_owned()).collect())
    }

    /// Returns the items of all pages of a scan of keyspace `k`.
    pub(crate) fn scan(
        &mut self,
        node: usize,
        level: Level,
        partition: &'static str,
        mut scan: Scan,
    ) -> Result<Vec<Item>, Problem> {
        let (mut items, key) = (Vec::new(), std::mem::replace(&mut self.key, partition.into()));
        let outcome = loop {
            match self.request(node, level, Operation::Scan(scan.clone())) {
                Outcome::Scanned(reply) => {
                    assert!(reply.items().len() <= scan.limit as usize);
                    items.extend(reply.items());
                    scan.page = reply.next;
                }
                Outcome::Failed(problem) => break Err(problem),
                other => panic!("{other:?}"),
            }
            if scan.page.is_none() {
                break Ok(items);
            }
        };
        self.key = key;
        outcome
    }

    /// Returns a node's wall clock time.
    pub(crate) fn wall(&self, node: usize) -> Millis {
        Millis(self.now.0.saturating_add_signed(self.ahead_ms[node]))
    }

    pub(crate) fn members_mut(&mut self) -> &mut [Member] {
        &mut self.members
    }

    pub(crate) fn id(&self, node: usize) -> NodeId {
        self.members[node].ring.id
    }

    pub(crate) fn index(&self, id: NodeId) -> usize {
        self.members.iter().position(|member| member.ring.id == id).unwrap()
    }

    /// Delivers the delayed messages, and delays no more.
    pub(crate) fn release(&mut self) {
        self.holds = |_, _| false;
        self.queue.extend(self.held.drain(..));
        self.run();
    }

    /// Delivers all queued events.
    pub(crate) fn run(&mut self) {
        self.run_until(|_| false);
    }

    /// Delivers queued events until the condition holds.
    pub(crate) fn run_until(&mut self, is_so: impl Fn(&Cluster) -> bool) {
        while !is_so(self)
            && let Some((to, event)) = self.queue.pop_front()
        {
            if self.stopped.contains(&to) {
                continue;
            }
            let mut effects = Effects::new();
            // Give each node a different uptime.
            let wall = self.wall(to);
            self.nodes[to].set_time(self.now.since(BEGIN) + 1_000 * to as u64, wall);
            self.nodes[to].handle(self.now, event, &mut effects);
            for effect in effects {
                self.perform(to, effect);
            }
        }
    }

    pub(crate) fn perform(&mut self, at: usize, effect: Effect) {
        (self.watcher)(at, &effect);
        match effect {
            Effect::Reply { ticket, outcome } => assert!(self.outcomes.insert(ticket, outcome).is_none()),
            Effect::AdminReply { reply, .. } => self.admin.push(reply),
            Effect::Send { to, message } => {
                let (to, from) = (self.index(to), self.nodes[at].node_services.config.node);
                let message = Message::decode(message.encode()).expect("what a node sends decodes");
                match &message {
                    Message::Tree(_, exchange) => self.exchanges.push(exchange.clone()),
                    Message::Scrub(_, check) => self.checks.push(check.clone()),
                    _ => {}
                }
                if (self.holds)(to, &message) {
                    self.held.push((to, Event::Message { from, message }));
                } else if !self.blocked_links.contains(&(at, to)) {
                    self.queue.push_back((to, Event::Message { from, message }));
                }
            }
            Effect::Read { ticket, key } => self.read(at, ticket, &key, Record::clone),
            Effect::ReadHead { ticket, key } => {
                self.read(at, ticket, &key, |record| Record::of_head(record.head.clone()))
            }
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
                let mut page = ScanPage::default();
                let mut bytes = 0;
                for (first, end) in &self.damage[at] {
                    let (first, end) = (first.max(&from).clone(), end.min(&to).clone());
                    page.damaged.extend((first < end).then_some((first, end)));
                }
                page.damage_seen = 1;
                let mut inside: Vec<_> = self.disks[at]
                    .range(from..to)
                    .filter(|(key, _)| above_damage || !self.hidden(at, key))
                    .collect();
                if backwards {
                    inside.reverse();
                }
                for (key, record) in inside {
                    if page.entries.len() >= records_max || bytes >= bytes_max {
                        page.next = Some(if backwards { storage_key::after(key) } else { key.clone() });
                        break;
                    }
                    let body = if heads_only { Bytes::new() } else { record.body.clone() };
                    bytes += key.len() + record.head.len() + body.len();
                    page.entries.push((key.clone(), Record { head: record.head.clone(), body }));
                }
                if heads_only {
                    *self.heads_read.entry((at, records_max)).or_default() += page.entries.len();
                }
                if as_rows {
                    page.rows = page.entries.drain(..).collect();
                }
                self.queue.push_back((at, Event::ScanDone { ticket, result: Ok(page) }));
            }
            Effect::Write { .. } if self.hung_disks.contains(&at) => {}
            Effect::Write { ticket, .. } if self.full.contains(&at) => {
                let result = Err(StorageFailure::Failed("no space".into()));
                self.queue.push_back((at, Event::WritesDone { tickets: vec![ticket], result }));
            }
            Effect::Write { ticket, ops, .. } => {
                let is_object = |op: &&WriteOp| matches!(op, WriteOp::Put { key, .. } if storage_key::parse_object(key).is_some());
                self.writes.extend(ops.iter().filter(is_object).map(|_| at));
                for op in ops {
                    match op {
                        WriteOp::Put { key, record } => drop(self.disks[at].insert(key, record)),
                        WriteOp::Merge { key, record } => self.merge(at, key, record),
                        WriteOp::Remove { key } => drop(self.disks[at].remove(&key)),
                    }
                }
                self.queue.push_back((at, Event::WritesDone { tickets: vec![ticket], result: Ok(()) }));
            }
            Effect::RemoveSpans { ticket, spans } => {
                self.disks[at].retain(|key, _| !spans.iter().any(|(from, to)| from <= key && key < to));
                self.queue.push_back((at, Event::WritesDone { tickets: vec![ticket], result: Ok(()) }));
            }
            Effect::Export { ticket, order } => self.export(at, ticket, *order),
            Effect::Import { chunk, verdict } => {
                let Staged { donor: (donor, ticket), records, sent } = &mut self.staged[chunk.0 as usize];
                let (records, result) = (std::mem::take(records), verdict.clone().map(|_| sent.clone()));
                self.queue.push_back((*donor, Event::Exported { ticket: *ticket, result }));
                if let Ok(ticket) = verdict {
                    records.into_iter().for_each(|(key, record)| self.merge(at, key, record));
                    self.queue.push_back((at, Event::WritesDone { tickets: vec![ticket], result: Ok(()) }));
                }
            }
            Effect::Plugin { ticket, call, .. } => {
                let answer = match (self.plugin_override)(&call) {
                    Some(MockReply::Hang) => return self.unanswered.push((at, ticket, call)),
                    Some(MockReply::Answer(answer)) => answer,
                    None if self.plugin_works => union(call),
                    None => PluginAnswer::Failed("out of order".into()),
                };
                self.queue.push_back((at, Event::PluginDone { ticket, answer }));
            }
            Effect::RejoinEmpty { reason } => self.empty.push((at, reason)),
            Effect::StandDown(why) => self.stood_down.push((at, why)),
            Effect::Left => {
                self.left.push(at);
                self.stopped.insert(at);
            }
            Effect::Excise { from, to, seen } => {
                assert_eq!(seen, 1);
                let left = |(first, end): (Bytes, Bytes)| {
                    let pieces =
                        [(first.clone(), end.clone().min(from.clone())), (first.max(to.clone()), end)];
                    pieces.into_iter().filter(|(first, end)| first < end)
                };
                self.damage[at] = std::mem::take(&mut self.damage[at]).into_iter().flat_map(left).collect();
            }
            Effect::LoadPlugin { hash, .. } => {
                self.compiled.push(hash);
                let loaded = self
                    .module_facts
                    .clone()
                    .map(|facts| (at, Event::PluginLoaded { hash, result: Ok(facts) }));
                self.queue.extend(loaded);
            }
            Effect::KeepPlugins { hashes } => drop(self.kept_plugins.insert(at, hashes)),
            Effect::Notice(notice) => self.notices.push(notice),
        }
    }

    /// Answers a read with the part of the record that was asked for.
    fn read(&mut self, at: usize, ticket: Ticket, key: &Bytes, part: fn(&Record) -> Record) {
        let result = match self.hidden(at, key) {
            true => Err(StorageFailure::Corrupt("a damaged block".into())),
            false => Ok(self.disks[at].get(key).map(part)),
        };
        self.queue.push_back((at, Event::ReadDone { ticket, result }));
    }

    fn merge(&mut self, at: usize, key: Bytes, record: Record) {
        let fragments: Vec<Record> =
            [Some(record), self.disks[at].get(&key).cloned()].into_iter().flatten().collect();
        let folded = crate::services::fold::fold(&key, &fragments).unwrap();
        self.disks[at].insert(key, folded);
    }

    fn export(&mut self, at: usize, ticket: Ticket, ChunkOrder { to, placed, spans, .. }: ChunkOrder) {
        let to = self.index(to);
        if self.chunk_keys_max == 0 || self.stopped.contains(&to) || self.blocked_links.contains(&(at, to)) {
            let result = Err(ChunkFailure::Failed("no connection".into()));
            return self.queue.push_back((at, Event::Exported { ticket, result }));
        }
        let mut inside = spans.into_iter().flat_map(|(from, to)| self.disks[at].range(from..to));
        let records: Vec<_> = inside
            .by_ref()
            .take(self.chunk_keys_max)
            .map(|(key, record)| (key.clone(), record.clone()))
            .collect();
        let sent = ChunkSent {
            keys: records.len() as u64,
            bytes: 0,
            next: inside.next().map(|(key, _)| key.clone()),
        };
        if records.is_empty() {
            return self.queue.push_back((at, Event::Exported { ticket, result: Ok(sent) }));
        }
        let (id, mut survey) = (ChunkId(self.staged.len() as u64), Survey::default());
        assert!(records.iter().all(|(key, record)| survey.add(key, &record.head)));
        self.queue.push_back((
            to,
            Event::ChunkStaged(Box::new(StagedChunk { id, from: self.id(at), placed, survey })),
        ));
        self.staged.push(Staged { donor: (at, ticket), records, sent });
    }

    fn hidden(&self, at: usize, key: &Bytes) -> bool {
        self.damage[at].iter().any(|(from, to)| from <= key && key < to)
    }

    pub(crate) fn advance(&mut self, millis: u64) {
        self.now = self.now.after(millis);
        (0..self.nodes.len()).for_each(|node| self.queue.push_back((node, Event::TimerFired)));
        self.run();
    }

    /// Advances time in small steps, as running nodes experience it.
    pub(crate) fn run_for(&mut self, millis: u64) {
        (0..millis.div_ceil(50)).for_each(|_| self.advance(50));
    }

    pub(crate) fn keyspace(&mut self, name: &str, policy: Policy) {
        self.keyspace_with(name, Settings::new(policy));
    }

    pub(crate) fn keyspace_with(&mut self, name: &str, settings: Settings) {
        let request =
            AdminRequest::CreateKeyspace { name: name.into(), settings, allow_unlawful_plugin: false };
        self.queue.push_back((0, Event::Admin { ticket: ClientTicket(0), request }));
        self.run();
        match self.admin.pop() {
            Some(AdminReply::Keyspaces(views)) => assert!(views[0].waiting.is_empty(), "{views:?}"),
            other => panic!("{other:?}"),
        }
    }

    /// Like [`Cluster::get`], but returns the raw outcome.
    pub(crate) fn get_outcome(&mut self, node: usize, level: Level) -> Outcome {
        self.request(node, level, Operation::Get { want: Want::Resolved, at_least: Vec::new() })
    }

    /// Like [`Cluster::get_outcome`], but fallback replicas count.
    pub(crate) fn get_sloppy(&mut self, node: usize, level: Level) -> Outcome {
        self.request_with(
            node,
            level,
            Sloppiness::Sloppy,
            Operation::Get { want: Want::Resolved, at_least: Vec::new() },
        )
    }

    pub(crate) fn request(&mut self, node: usize, level: Level, operation: Operation) -> Outcome {
        self.request_with(node, level, Sloppiness::Keyspace, operation)
    }

    /// Makes `node` itself coordinate an operation on a replicated type, as if the first primary had failed.
    pub(crate) fn request_at(&mut self, node: usize, level: Level, operation: Operation) -> Outcome {
        let request = Request::strict("k".into(), self.key.clone(), level, operation);
        self.call(node, Request { sloppiness: Sloppiness::Keyspace, retry_of_ms_ago: LATE_RETRY, ..request })
    }

    fn request_with(
        &mut self,
        node: usize,
        level: Level,
        sloppiness: Sloppiness,
        operation: Operation,
    ) -> Outcome {
        self.call(
            node,
            Request { sloppiness, ..Request::strict("k".into(), self.key.clone(), level, operation) },
        )
    }

    /// Sends a request without waiting for its outcome.
    pub(crate) fn send(&mut self, node: usize, request: Request) -> ClientTicket {
        let ticket = ClientTicket(self.next_ticket);
        self.next_ticket += 1;
        self.queue.push_back((node, Event::Client { ticket, request }));
        self.run();
        ticket
    }

    /// Changes the settings of keyspace `k`.
    pub(crate) fn update(&mut self, change: Change) {
        let reply = self
            .admin_request(0, AdminRequest::UpdateKeyspace { name: "k".into(), change, if_revision: None });
        assert!(matches!(reply, AdminReply::Keyspaces(_)), "{reply:?}");
    }

    pub(crate) fn call(&mut self, node: usize, request: Request) -> Outcome {
        let ticket = self.send(node, request);
        if !self.outcomes.contains_key(&ticket) {
            self.advance(30);
            (0..5).for_each(|_| self.advance(1_000));
        }
        self.outcomes.remove(&ticket).expect("every request is answered")
    }

    pub(crate) fn put(&mut self, node: usize, level: Level, value: &str, basis: Basis) -> Outcome {
        let request_id = RequestId(u128::from(self.next_ticket).to_be_bytes());
        self.put_as(node, level, value, basis, request_id)
    }

    pub(crate) fn put_as(
        &mut self,
        node: usize,
        level: Level,
        value: &str,
        basis: Basis,
        request_id: RequestId,
    ) -> Outcome {
        let value = Bytes::copy_from_slice(value.as_bytes());
        self.request(
            node,
            level,
            Operation::Put {
                value,
                content_type: None,
                basis,
                request_id,
                ttl_ms: None,
                base: None,
                merge: Default::default(),
            },
        )
    }

    pub(crate) fn wrote(&mut self, node: usize, level: Level, value: &str, basis: Basis) -> WriteReply {
        match self.put(node, level, value, basis) {
            Outcome::Wrote(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn get(&mut self, node: usize, level: Level) -> GetReply {
        match self.request(node, level, Operation::Get { want: Want::Resolved, at_least: Vec::new() }) {
            Outcome::Got(reply) => reply,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn isolate(&mut self, node: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != node) {
            self.blocked_links.extend([(node, other), (other, node)]);
        }
    }
}

/// A primary does not leave such a retry to the first primary.
pub(crate) const LATE_RETRY: Option<u64> = Some(2_000);

/// A plugin override that fails all joins.
pub(crate) fn no_joins(call: &PluginCall) -> Option<MockReply> {
    let is_join = matches!(call, PluginCall::Merge { .. });
    is_join.then(|| MockReply::Answer(PluginAnswer::Failed("out of order".into())))
}

/// The mock plugin: the sorted union of the words in all siblings or states. It obeys the lattice laws.
pub(crate) fn union(call: PluginCall) -> PluginAnswer {
    let is_resolve = matches!(call, PluginCall::Resolve { .. });
    let values: Vec<Bytes> = match call {
        PluginCall::Validate { value, .. } if value.is_empty() => {
            return PluginAnswer::Rejected { kind: "malformed".into(), message: "no words".into() };
        }
        PluginCall::Validate { .. } | PluginCall::Fits { .. } => return PluginAnswer::Valid,
        PluginCall::Resolve { siblings, .. } => {
            siblings.into_iter().filter_map(|sibling| sibling.content).collect()
        }
        PluginCall::Merge { states, .. } => states,
        PluginCall::Apply { state, operation, .. } => state.into_iter().chain([operation.body]).collect(),
        PluginCall::Retire { state, .. } | PluginCall::Query { state, .. } => vec![state],
        PluginCall::Patch { document, patch, .. } => document.into_iter().chain([patch]).collect(),
    };
    let words: BTreeSet<String> = values
        .iter()
        .flat_map(|value| String::from_utf8_lossy(value).split(' ').map(str::to_owned).collect::<Vec<_>>())
        .collect();
    let value = Bytes::from(words.into_iter().collect::<Vec<_>>().join(" "));
    match is_resolve {
        true => PluginAnswer::Keep { value, content_type: None, report: None },
        false => PluginAnswer::Value(value),
    }
}

pub(crate) fn values(reply: &GetReply) -> Vec<String> {
    let text = |value: &Bytes| String::from_utf8_lossy(value).into_owned();
    reply.siblings.iter().filter_map(|sibling| sibling.content.as_ref().map(text)).collect()
}

pub(crate) fn named(name: &str) -> PluginRef {
    let hash = match name {
        "union" => UNION,
        "join" => JOIN,
        "plain" => PLAIN,
        "three-way" => THREE_WAY,
        _ => PluginHash([0; 32]),
    };
    PluginRef { name: name.into(), hash }
}
