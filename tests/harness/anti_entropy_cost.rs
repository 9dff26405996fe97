//! Measures the cost of anti-entropy between two production nodes over ten million synthetic keys.
//!
//! Records are computed from a key's number when a scan reads them, so only repair writes use memory. Given
//! the number of keys and how many differ, [`table`] reports messages and bytes sent, heads and states read,
//! and the time spent in `Node::handle` and in message encoding. Disk and network latency are not modelled.

use bytes::Bytes;
use merganser_core::Node;
use merganser_core::base::id::{ActorId, Dot, KeyspaceId, Millis, NodeId, Ticket};
use merganser_core::base::key::joined;
use merganser_core::base::ring::{PlanVersion, RingNode, RingToken, TokenFunction, VNODES_DEFAULT, token};
use merganser_core::model::boot;
use merganser_core::model::catalog::{
    Catalog, ClusterSettings, ContextKey, KeyspaceEntry, Policy, Protocol, Revision, Settings,
};
use merganser_core::model::config::{Config, Member};
use merganser_core::model::layout::{Layout, Ledger, Metadata};
use merganser_core::model::storage_key;
use merganser_core::model::version::{Content, DotSet, KeyState, Siblings, Stamp, Version, codec};
use merganser_core::protocol::event::{Effect, Effects, Event, PageWanted, Record, ScanPage, WriteOp};
use merganser_core::protocol::message::Message;
use merganser_core::services::anti_entropy::Exchange;
use merganser_core::services::anti_entropy::leaf::{LeafRecord, Share, Sum, Total};
use merganser_core::services::fold;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

const KEYSPACE: &str = "orders";
const VALUE_BYTES: usize = 100;
/// A period so long that no round starts during a measurement.
const YEAR_MS: u64 = 365 * 86_400_000;
/// The time between two steady writes, which is also how long each takes to reach the second node.
const WRITE_PERIOD_MS: u64 = 20;

/// The cost of one phase of the measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    /// Anti-entropy messages sent by both nodes.
    pub messages: u64,
    /// Total size of the anti-entropy messages.
    pub bytes: u64,
    /// Keys listed for comparison.
    pub listed: u64,
    /// Record heads read by scans.
    pub heads: u64,
    /// Full states read by scans.
    pub states: u64,
    /// CPU time of both nodes.
    pub cpu: Duration,
    /// Elapsed time on the nodes' clocks.
    pub virtual_ms: u64,
}

/// All keys as (ring token, number), in storage key order.
struct Keys {
    keyspace: KeyspaceId,
    /// Returns the key with a number.
    key: fn(u32) -> Bytes,
    all: Vec<(u64, u32)>,
}

impl Keys {
    fn new(keyspace: KeyspaceId, count: u32, key: fn(u32) -> Bytes) -> Keys {
        let mut all: Vec<(u64, u32)> = (0..count).map(|i| (token(keyspace, &key(i)).0, i)).collect();
        all.sort_unstable();
        Keys { keyspace, key, all }
    }

    fn storage_key(&self, (place, number): (u64, u32)) -> Bytes {
        storage_key::object_at(self.keyspace, RingToken(place), &(self.key)(number))
    }

    /// Returns the index of the first key whose storage key is at least `from`.
    fn lower_bound(&self, from: &[u8]) -> usize {
        self.all.partition_point(|key| self.storage_key(*key)[..] < *from)
    }
}

/// Returns the state of a key that was written once, or twice if `again` is set.
fn state(number: u32, again: bool) -> KeyState {
    let dot = |counter| Dot { actor: ActorId(u64::from(number % 64) + 1), counter };
    let version = |fill: u8| Version {
        content: Content::Value(Bytes::from(vec![fill; VALUE_BYTES])),
        stamp: Stamp { millis: 1, logical: 0 },
        content_type: None,
        request: None,
        receipt: None,
        expires_at: None,
        created: Millis(0),
        ancestry: None,
        log: None,
    };
    let (first, second) = (2 * u64::from(number) + 1, 2 * u64::from(number) + 2);
    let mut siblings = Siblings::default();
    siblings.write(&DotSet::new(), dot(first), 0, version(1));
    if again {
        siblings.write(&DotSet::single(dot(first), 0), dot(second), first, version(2));
    }
    KeyState::Causal(siblings)
}

/// A disk whose records are computed on read, unless they were overwritten.
struct Disk {
    /// One key in this many has a second write; 0 means none.
    again_one_in: u32,
    written: BTreeMap<Bytes, Record>,
}

impl Disk {
    fn has_again(&self, number: u32) -> bool {
        self.again_one_in != 0 && number.is_multiple_of(self.again_one_in)
    }

    fn get(&self, keys: &Keys, storage_key: &Bytes) -> Option<Record> {
        if let Some(record) = self.written.get(storage_key) {
            return Some(record.clone());
        }
        let found = keys.all.get(keys.lower_bound(storage_key))?;
        let same = keys.storage_key(*found) == *storage_key;
        same.then(|| codec::record(&state(found.1, self.has_again(found.1))))
    }

    fn page(&self, keys: &Keys, from: &Bytes, to: &Bytes, max: (usize, usize), heads_only: bool) -> ScanPage {
        let mut page = ScanPage::default();
        let mut bytes = 0;
        let mut made = keys.all[keys.lower_bound(from)..].iter().copied().peekable();
        let mut written = self.written.range(from.clone()..to.clone()).peekable();
        loop {
            let next = made.peek().map(|key| keys.storage_key(*key)).filter(|key| key < to);
            let newer = written.peek().map(|(key, _)| (*key).clone());
            let Some(key) = next.iter().chain(&newer).min().cloned() else { return page };
            if page.entries.len() >= max.0 || bytes >= max.1 {
                page.next = Some(key);
                return page;
            }
            let number = (next.as_ref() == Some(&key)).then(|| made.next()).flatten();
            let record = match (newer.as_ref() == Some(&key), number) {
                (true, _) => written.next().map(|(_, record)| record.clone()).unwrap_or_default(),
                (false, Some((_, number))) => codec::record(&state(number, self.has_again(number))),
                (false, None) => return page,
            };
            let body = if heads_only { Bytes::new() } else { record.body };
            bytes += key.len() + record.head.len() + body.len();
            page.entries.push((key, Record { head: record.head, body }));
        }
    }

    fn apply(&mut self, keys: &Keys, op: WriteOp) {
        match op {
            WriteOp::Put { key, record } => drop(self.written.insert(key, record)),
            WriteOp::Merge { key, record } => {
                let folded = match self.get(keys, &key) {
                    Some(older) => fold::fold(&key, &[record.clone(), older]).unwrap_or(record),
                    None => record,
                };
                self.written.insert(key, folded);
            }
            WriteOp::Remove { key } => drop(self.written.remove(&key)),
        }
    }

    /// Adds the Merkle leaves that the write path would have stored.
    fn add_leaves(&mut self, keys: &Keys) {
        let mut leaves: BTreeMap<Bytes, LeafRecord> = BTreeMap::new();
        for (place, number) in &keys.all {
            let key = storage_key::leaf(keys.keyspace, RingToken(*place).slot());
            let leaf = leaves.entry(key).or_default();
            let share =
                Share::of(&(keys.key)(*number), &state(*number, self.has_again(*number)), VALUE_BYTES);
            leaf.sum.join(Total::from(share).sum);
            leaf.counts = Some(leaf.counts.unwrap_or_default().and(Total::from(share).counts));
            leaf.to += 1;
        }
        self.written.extend(leaves.into_iter().map(|(key, leaf)| (key, leaf.record())));
    }

    fn root(&self) -> Sum {
        let mut root = Sum::default();
        let leaves = self.written.range(storage_key::leaves().0..storage_key::leaves().1);
        leaves.filter_map(|(_, record)| LeafRecord::decode(record).ok()).for_each(|leaf| root.join(leaf.sum));
        root
    }
}

/// Two nodes that both replicate every key.
pub struct Pair {
    keys: Keys,
    nodes: Vec<Node>,
    disks: Vec<Disk>,
    queue: VecDeque<(usize, Event)>,
    now: Millis,
    cost: Cost,
}

impl Pair {
    /// Creates a pair with `count` keys. The first node has a newer version of one key in `again_one_in`.
    pub fn new(count: u32, again_one_in: u32) -> Pair {
        Pair::with(count, again_one_in, |number| Bytes::copy_from_slice(&number.to_be_bytes()), true)
    }

    /// Creates a pair that has just started, with `count` equal keys in one slot. Only the first node starts rounds,
    /// so that the cost does not depend on whether both find a difference at the same time.
    pub fn of_one_slot(count: u32) -> Pair {
        let key = |number: u32| {
            joined(b"partition", format!("{number:016}").as_bytes()).expect("a valid partition")
        };
        Pair::with(count, 0, key, false)
    }

    fn with(count: u32, again_one_in: u32, key: fn(u32) -> Bytes, both_start_rounds: bool) -> Pair {
        let id = KeyspaceEntry::id_of(KEYSPACE);
        let mut catalog = Catalog::default();
        let revision = Revision { counter: 1, stamp: Stamp { millis: 1, logical: 0 }, node: NodeId(0) };
        let settings = Settings { n: 2, r: 1, w: 2, ..Settings::new(Policy::Siblings) };
        let entry = KeyspaceEntry {
            id,
            name: KEYSPACE.into(),
            settings,
            epoch: 1,
            former: Vec::new(),
            previous: None,
            revision,
        };
        catalog.keyspaces.insert(KEYSPACE.into(), entry);
        let context_keys = vec![ContextKey { id: 1, secret: [1; 32] }];
        catalog.cluster_settings =
            Some(ClusterSettings { revision, protocol: Protocol::NEWEST, context_keys });
        let names = ["a", "b"];
        let ring = |name: &str| RingNode::new(NodeId::from_name(name), "", 1.0, VNODES_DEFAULT);
        let members: Vec<Member> =
            names.iter().map(|name| Member { name: (*name).into(), ring: ring(name) }).collect();
        let node = |index: usize| {
            // Tombstone GC scans all keys once after a boot, which must not count as repair cost.
            let collect_period_ms = 0;
            let new = Config::new(members[index].ring.id, members.clone(), b"secret".to_vec());
            // The scrub reads heads too, and must not count as repair. At this rate it reads one page.
            let mut config =
                Config { collect_period_ms, scrub_bytes_per_s: 1, scrub_period_ms: u64::MAX / 4, ..new };
            if index == 1 && !both_start_rounds {
                config.anti_entropy_period_ms = YEAR_MS;
            }
            let (identity, _) =
                boot::begin(None, &boot::DiskOwner::default(), 1_000 + index as u64, 2_000 + index as u64)
                    .expect("there is no record yet");
            let layout = Layout::first(&config.members, TokenFunction::Nested);
            let ledger = Ledger::new(Metadata::first(layout, catalog.clone()), identity.disk);
            Node::new(config, identity, ledger, index as u64)
        };
        let keys = Keys::new(id, count, key);
        let mut disks = [again_one_in, 0].map(|again_one_in| Disk { again_one_in, written: BTreeMap::new() });
        disks.iter_mut().for_each(|disk| disk.add_leaves(&keys));
        let mut pair = Pair {
            keys,
            nodes: (0..2).map(node).collect(),
            disks: disks.into(),
            queue: VecDeque::new(),
            now: Millis(1_800_000_000_000),
            cost: Cost::default(),
        };
        for index in 0..2 {
            let mut effects = Effects::new();
            pair.nodes[index].start(pair.now, &mut effects);
            pair.perform(index, effects);
            let peer = NodeId::from_name(names[1 - index]);
            pair.queue.push_back((index, Event::Link { peer, up: true }));
        }
        pair.deliver();
        pair
    }

    /// Runs until an anti-entropy round finds nothing to repair, and returns the cost.
    pub fn until_idle(&mut self) -> Cost {
        let idle =
            |pair: &Pair| -> f64 { pair.nodes.iter().map(|node| metric(node, "exchanges_idle")).sum() };
        let before = idle(self);
        self.cost = Cost::default();
        let begun = self.now;
        while idle(self) == before {
            self.advance();
        }
        self.cost.virtual_ms = self.now.since(begun);
        self.cost
    }

    /// Delivers a newer state of one key to the first node only.
    pub fn write_one(&mut self, number: u32) {
        self.write_to(0, number);
    }

    /// Writes `writes` keys to both nodes, so that one is always in flight, and returns the cost of the rounds
    /// meanwhile.
    pub fn under_writes(&mut self, writes: u32) -> Cost {
        self.cost = Cost::default();
        let stride = self.keys.all.len() as u32 / writes;
        for nth in 0..writes {
            self.write_to(0, nth * stride);
            let arrival = self.now.after(WRITE_PERIOD_MS);
            self.advance_to(arrival);
            self.write_to(1, nth * stride);
        }
        self.cost
    }

    fn write_to(&mut self, node: usize, number: u32) {
        let key = (self.keys.key)(number);
        let record = codec::record(&state(number, true));
        let message = Message::Replicate {
            plan: PlanVersion::FIRST,
            op: None,
            keyspace: self.keys.keyspace,
            key,
            record,
        };
        self.queue.push_back((node, Event::Message { from: NodeId::from_name(["b", "a"][node]), message }));
        self.deliver();
    }

    /// Returns whether both disks have the same Merkle root.
    pub fn is_equal(&self) -> bool {
        self.disks[0].root() == self.disks[1].root()
    }

    /// Advances the clock to the next deadline and fires the timers.
    fn advance(&mut self) {
        let next = self.nodes.iter().filter_map(Node::next_deadline).min();
        self.advance_to(next.map_or(self.now.after(1), |at| at.max(self.now.after(1))));
    }

    fn advance_to(&mut self, now: Millis) {
        self.now = now;
        (0..2).for_each(|node| self.queue.push_back((node, Event::TimerFired)));
        self.deliver();
    }

    fn deliver(&mut self) {
        while let Some((to, event)) = self.queue.pop_front() {
            let mut effects = Effects::new();
            // Timers and gossip go on all the time, whether or not anything is compared.
            let other = !matches!(
                &event,
                Event::Message { message: Message::Tree(_, _), .. }
                    | Event::ScanDone { .. }
                    | Event::WritesDone { .. }
            );
            let begun = Instant::now();
            self.nodes[to].handle(self.now, event, &mut effects);
            let took = begun.elapsed();
            let asks = |effect: &Effect| matches!(effect, Effect::Send { message: Message::Tree(_, _), .. });
            if !other || effects.iter().any(asks) {
                self.cost.cpu += took;
            }
            self.perform(to, effects);
        }
    }

    fn perform(&mut self, at: usize, effects: Effects) {
        for effect in effects {
            match effect {
                Effect::Send { message, .. } => self.send(at, &message),
                Effect::Read { ticket, key } | Effect::ReadHead { ticket, key } => {
                    let result = Ok(self.disks[at].get(&self.keys, &key));
                    self.queue.push_back((at, Event::ReadDone { ticket, result }));
                }
                Effect::Scan { ticket, page } => {
                    let PageWanted { from, to, records_max, bytes_max, heads_only, .. } = page;
                    let max = (records_max, bytes_max);
                    let page = self.disks[at].page(&self.keys, &from, &to, max, heads_only);
                    let read = page.entries.len() as u64;
                    self.cost.heads += if heads_only { read } else { 0 };
                    self.cost.states += if heads_only { 0 } else { read };
                    self.queue.push_back((at, Event::ScanDone { ticket, result: Ok(page) }));
                }
                Effect::Write { ticket, ops, .. } => self.write(at, ticket, ops),
                _ => {}
            }
        }
    }

    fn write(&mut self, at: usize, ticket: Ticket, ops: Vec<WriteOp>) {
        ops.into_iter().for_each(|op| self.disks[at].apply(&self.keys, op));
        self.queue.push_back((at, Event::WritesDone { tickets: vec![ticket], result: Ok(()) }));
    }

    fn send(&mut self, at: usize, message: &Message) {
        let begun = Instant::now();
        let bytes = message.encode();
        let size_bytes = bytes.len() as u64;
        let decoded = Message::decode(bytes);
        if matches!(message, Message::Tree(_, _)) {
            self.cost.messages += 1;
            self.cost.bytes += size_bytes;
            self.cost.cpu += begun.elapsed();
        }
        if let Message::Tree(_, Exchange::Keys { keys, .. }) = message {
            self.cost.listed += keys.len() as u64;
        }
        if let Ok(message) = decoded {
            let from = NodeId::from_name(["a", "b"][at]);
            self.queue.push_back((1 - at, Event::Message { from, message }));
        }
    }
}

fn metric(node: &Node, name: &str) -> f64 {
    node.status(Millis(0))
        .metrics
        .iter()
        .find(|(other, ..)| *other == name)
        .map_or(0.0, |(_, _, value)| *value)
}

/// Measures an idle round over `count` keys, the repair of one key, and the repair of one key in `one_in`.
pub fn table(count: u32, one_in: u32) -> anyhow::Result<Vec<(String, Cost)>> {
    let mut rows = Vec::new();
    let mut pair = Pair::new(count, 0);
    pair.until_idle();
    rows.push((format!("an idle round over {count} keys"), pair.until_idle()));
    pair.write_one(count / 2);
    anyhow::ensure!(!pair.is_equal(), "one key differs");
    rows.push(("one differing key, and the idle round that proves it".into(), pair.until_idle()));
    anyhow::ensure!(pair.is_equal(), "one key was repaired");
    drop(pair);
    let mut pair = Pair::new(count, one_in);
    anyhow::ensure!(!pair.is_equal(), "many keys differ");
    let differing = count.div_ceil(one_in);
    rows.push((format!("{differing} differing keys, and the idle round that proves it"), pair.until_idle()));
    anyhow::ensure!(pair.is_equal(), "{differing} keys were repaired");
    Ok(rows)
}
