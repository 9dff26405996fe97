//! Scenario tests of scans that begin with many deleted or expired keys.

use crate::base::id::RequestId;
use crate::base::key;
use crate::base::ring::token;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, SCAN_BYTES_MAX, Scan, Show};
use crate::model::storage_key;
use crate::protocol::event::Effect;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named};
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

const LEVEL: Level = Level::Keyspace;
/// The bytes of scan messages that finding a head may cost. A thousand tombstones take several times as many.
const BYTES_MAX: usize = 20_000;
/// The number of deletes that the lagging replica misses.
const IN_FLIGHT: usize = 3;

/// A partition on three of four nodes, without tombstone GC, anti-entropy or hints.
struct Queue {
    cluster: Cluster,
    writer: usize,
    /// The replica that is down during scans.
    down: usize,
    lagging: usize,
    non_replica: usize,
    /// The context of each key's last write.
    contexts: BTreeMap<Bytes, Bytes>,
}

fn item(number: usize) -> Bytes {
    key::joined(b"q", format!("{number:05}").as_bytes()).unwrap()
}

impl Queue {
    fn new(policy: Policy) -> Queue {
        let mut cluster = Cluster::new(4);
        cluster.keyspace("k", policy);
        cluster.run_for(1_000);
        cluster.holds = |_, message| {
            matches!(message, Message::TombstoneGc(..) | Message::Tree(..) | Message::Hint { .. })
        };
        let entry = &cluster.nodes[0].catalog().keyspaces["k"];
        let primaries = cluster.nodes[0].replica_map(entry).primaries(token(entry.id, &item(0)));
        let replicas = Vec::from_iter(primaries.iter().map(|id| cluster.index(*id)));
        let non_replica = (0..4).find(|node| !replicas.contains(node)).unwrap();
        Queue {
            cluster,
            writer: replicas[0],
            down: replicas[1],
            lagging: replicas[2],
            non_replica,
            contexts: BTreeMap::new(),
        }
    }

    fn object(&self, number: usize) -> Bytes {
        storage_key::object(self.cluster.nodes[0].catalog().keyspaces["k"].id, &item(number))
    }

    fn write(&mut self, operation: impl FnOnce(RequestId) -> Operation) {
        let request_id = RequestId(u128::from(self.cluster.next_ticket).to_be_bytes());
        let outcome = self.cluster.request(self.writer, LEVEL, operation(request_id));
        let Outcome::Wrote(reply) = outcome else { panic!("{outcome:?}") };
        self.contexts.insert(self.cluster.key.clone(), reply.context);
    }

    fn put(&mut self, numbers: Range<usize>, ttl_ms: Option<u64>) {
        for number in numbers {
            self.cluster.key = item(number);
            self.write(|request_id| Operation::Put {
                value: "job".into(),
                content_type: None,
                basis: Basis::Blind,
                request_id,
                ttl_ms,
                base: None,
                merge: Default::default(),
            });
        }
    }

    fn delete(&mut self, numbers: Range<usize>) {
        for number in numbers {
            self.cluster.key = item(number);
            let basis = Basis::Context(self.contexts[&self.cluster.key].clone());
            self.write(|request_id| Operation::Delete { basis, request_id });
        }
    }

    /// Copies the record of item 0 to other items, which is much faster than writing them.
    fn repeat_first(&mut self, numbers: Range<usize>) {
        let record = self.cluster.disks[self.writer][&self.object(0)].clone();
        for number in numbers {
            let object = self.object(number);
            for node in [self.writer, self.lagging] {
                self.cluster.disks[node].insert(object.clone(), record.clone());
            }
        }
    }

    /// Returns a queue whose items before `head` are deleted, the last few not yet on the lagging replica.
    fn consumed(policy: Policy, head: usize) -> Queue {
        let mut queue = Queue::new(policy);
        queue.put(0..1, None);
        queue.delete(0..1);
        queue.put(head - IN_FLIGHT..head + 2, None);
        queue.cluster.isolate(queue.lagging);
        queue.delete(head - IN_FLIGHT..head);
        queue.repeat_first(1..head - IN_FLIGHT);
        queue
    }

    /// Returns the first key of a scan through `node`, and asserts that finding it costs few bytes.
    fn head(&mut self, node: usize, backwards: bool) -> Option<Bytes> {
        self.cluster.blocked_links.clear();
        self.cluster.crash(self.down, true);
        let bytes = Rc::new(Cell::new(0));
        let sent = Rc::clone(&bytes);
        self.cluster.watcher = Box::new(move |_, effect| {
            if let Effect::Send { message: message @ Message::Pages(..), .. } = effect {
                sent.set(sent.get() + message.encode().len());
            }
        });
        self.cluster.key = "q".into();
        let show = Show::Values { bytes_max: SCAN_BYTES_MAX };
        let mut scan = Scan { limit: 1, show, backwards, ..Scan::default() };
        loop {
            let outcome = self.cluster.request(node, LEVEL, Operation::Scan(scan.clone()));
            let Outcome::Scanned(page) = outcome else { panic!("{outcome:?}") };
            assert!((1..BYTES_MAX).contains(&bytes.get()), "{} bytes", bytes.get());
            let first = page.items().first().map(|item| item.key.clone());
            if first.is_some() || page.next.is_none() {
                return first;
            }
            scan.page = page.next;
        }
    }
}

#[test]
fn a_long_stretch_costs_few_bytes() {
    let mut queue = Queue::consumed(Policy::Siblings, 30_000);
    assert_eq!(queue.head(queue.non_replica, false), Some(item(30_000)));
    let skipped = queue.cluster.nodes[queue.writer].node_services.counters.scan_tombstones_skipped;
    assert_eq!(skipped, 29_999, "only the first tombstone is read in an ordinary round");
}

#[test]
fn every_policy_skips() {
    let (resolver, lattice) = (Policy::Resolver(named("union")), Policy::Lattice(named("join")));
    for policy in [Policy::Siblings, Policy::Lww, resolver, lattice, Policy::Atomic] {
        let mut queue = Queue::consumed(policy.clone(), 1_000);
        for node in [queue.lagging, queue.non_replica] {
            assert_eq!(queue.head(node, false), Some(item(1_000)), "{policy:?}");
        }
    }
}

#[test]
fn expired_values_are_skipped_both_ways() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))] {
        let mut queue = Queue::new(policy);
        queue.put(0..1, Some(1_000));
        queue.put(500..501, None);
        queue.cluster.run_for(1_500);
        queue.repeat_first(1..500);
        queue.repeat_first(501..1_000);
        for backwards in [false, true] {
            assert_eq!(queue.head(queue.non_replica, backwards), Some(item(500)));
        }
    }
}

#[test]
fn missed_writes_are_found_and_repaired() {
    let mut queue = Queue::new(Policy::Siblings);
    queue.put(0..20, None);
    queue.delete(0..5);
    queue.delete(6..20);
    queue.cluster.isolate(queue.lagging);
    queue.delete(5..6);
    queue.put(15..16, None);
    let own_keys = |queue: &mut Queue| {
        let items = queue.cluster.scan(queue.lagging, Level::One, "q", Scan { limit: 1, ..Scan::default() });
        Vec::from_iter(items.unwrap().into_iter().map(|item| item.key))
    };
    assert_eq!(own_keys(&mut queue), [item(5)]);
    assert_eq!(queue.head(queue.lagging, false), Some(item(15)));
    assert_eq!(own_keys(&mut queue), [item(15)]);
}

/// The scan cannot tell this delete from one that a single replica accepted, whose value could return.
#[test]
fn an_atomic_delete_is_completed() {
    let mut queue = Queue::new(Policy::Atomic);
    queue.put(0..1, None);
    queue.delete(0..1);
    queue.put(2..3, None);
    queue.cluster.isolate(queue.lagging);
    queue.put(1..2, None);
    queue.delete(1..2);
    assert_eq!(queue.head(queue.writer, false), Some(item(2)));
    assert!(queue.cluster.disks[queue.lagging].contains_key(&queue.object(1)));
}
