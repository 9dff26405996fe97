//! Checks a cluster of 100 nodes against the table of sizes in `docs/reference/performance.md`.
//!
//! Nothing that a node sends may grow with the square of the cluster size, and tombstone GC must make
//! progress while a member is down. The tests run production nodes with 256 virtual nodes each and production
//! periods, and measure every message and write. They do not model links, faults or CPU time.

use crate::base::id::{NodeId, RequestId};
use crate::base::ring::token;
use crate::cluster::membership::Gossip;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome};
use crate::model::storage_key;
use crate::protocol::event::{Effect, WriteOp};
use crate::protocol::message::Message;
use crate::scenario::Cluster;
use crate::services::tombstone_gc::TombstoneGcMessage;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const NODES: usize = 100;

/// The traffic of all nodes during a measurement.
#[derive(Debug, Default)]
struct Traffic {
    /// The mean bytes per second per node, by kind.
    bytes_per_s: BTreeMap<&'static str, usize>,
    /// The (sender, receiver) pairs that exchanged anti-entropy messages.
    compared: BTreeSet<(usize, NodeId)>,
    round_members_max: usize,
}

impl Traffic {
    fn see(&mut self, node: usize, effect: &Effect) {
        let (kind, bytes) = match effect {
            Effect::Send { to, message } => (self.kind_of(node, *to, message), message.encode().len()),
            Effect::Write { ops, .. } => {
                let of_members = |op: &WriteOp| match op {
                    WriteOp::Put { key, record } if key.starts_with(&storage_key::members()) => {
                        key.len() + record.body.len()
                    }
                    _ => 0,
                };
                ("members on disk", ops.iter().map(of_members).sum())
            }
            _ => return,
        };
        *self.bytes_per_s.entry(kind).or_default() += bytes;
    }

    fn kind_of(&mut self, node: usize, to: NodeId, message: &Message) -> &'static str {
        match message {
            Message::Gossip(Gossip::Digest { .. }) => "digests",
            Message::Gossip(_) => "other gossip",
            Message::Tree(..) => {
                self.compared.insert((node, to));
                "exchanges"
            }
            Message::TombstoneGc(_, message) => {
                if let TombstoneGcMessage::Confirm { members, .. } = message {
                    self.round_members_max = self.round_members_max.max(members.len());
                }
                "tombstone gc"
            }
            _ => "others",
        }
    }
}

fn watch(cluster: &mut Cluster, seconds: usize) -> Traffic {
    let traffic = Rc::new(RefCell::new(Traffic::default()));
    let shared = Rc::clone(&traffic);
    cluster.watcher = Box::new(move |node, effect| shared.borrow_mut().see(node, effect));
    cluster.run_for(seconds as u64 * 1_000);
    let mut traffic = traffic.take();
    traffic.bytes_per_s.values_mut().for_each(|bytes| *bytes /= seconds * cluster.nodes.len());
    println!("{} nodes, {seconds} s: {:?}", cluster.nodes.len(), traffic.bytes_per_s);
    traffic
}

fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace("k", Policy::Siblings);
    cluster
}

/// Writes and deletes `keys` keys through the first node.
pub(crate) fn leave_tombstones(cluster: &mut Cluster, keys: usize) {
    for key in 0..keys {
        cluster.key = key.to_string().into();
        let basis = Basis::Context(cluster.wrote(0, Level::All, "v", Basis::Blind).context);
        let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
        let outcome = cluster.request(0, Level::All, Operation::Delete { basis, request_id });
        assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    }
}

/// Returns the keys that any disk holds.
pub(crate) fn stored(cluster: &Cluster) -> BTreeSet<bytes::Bytes> {
    let keys = cluster.disks.iter().flat_map(BTreeMap::keys).filter_map(storage_key::parse_object);
    keys.map(|(_, key)| key).collect()
}

#[test]
#[ignore = "exhaustive: simulates a hundred nodes"]
fn exhaustive_an_idle_node_among_a_hundred_sends_what_the_table_says_and_meets_each_partner_in_a_minute() {
    let few = watch(&mut cluster(NODES / 4), 10).bytes_per_s;
    let Traffic { bytes_per_s: many, compared, .. } = watch(&mut cluster(NODES), 60);
    assert!(many["digests"] <= 27_000 && many["exchanges"] <= 150, "{many:?}");
    assert!(many.values().sum::<usize>() <= 5 * few.values().sum::<usize>(), "{few:?} {many:?}");
    assert_eq!(compared.len(), NODES * (NODES - 1));
}

#[test]
#[ignore = "exhaustive: simulates a hundred nodes"]
fn exhaustive_a_hundred_nodes_of_which_one_is_down_collect_all_that_is_beyond_its_scopes() {
    let (mut cluster, down) = (cluster(NODES), NODES - 1);
    cluster.run_for(3_000);
    leave_tombstones(&mut cluster, 2_000);
    cluster.crash(down, true);
    let entry = &cluster.nodes[0].catalog().keyspaces["k"];
    let mut held_up = stored(&cluster);
    held_up.retain(|key| {
        cluster.nodes[0].replica_map(entry).is_in_scope(cluster.id(down), token(entry.id, key))
    });
    assert!((100..400).contains(&held_up.len()), "{}", held_up.len());

    let traffic = watch(&mut cluster, 20);
    assert_eq!(stored(&cluster), held_up);
    assert!(traffic.bytes_per_s["tombstone gc"] <= 20_000);
    // Each member's record has 32 bytes for each of the scenario's four plugins.
    assert!(traffic.bytes_per_s["members on disk"] <= 58_000);
    assert!((11..=32).contains(&traffic.round_members_max), "{}", traffic.round_members_max);
    let views = cluster.nodes[..down].iter().map(|node| node.collection(cluster.now));
    assert_eq!(views.flat_map(|view| view.waiting_for).collect::<BTreeSet<_>>(), [cluster.id(down)].into());
    let gc_markers: u64 = cluster.nodes.iter().map(|node| node.collection(cluster.now).gc_markers).sum();
    assert_eq!(
        gc_markers as usize,
        11 * (2_000 - held_up.len()),
        "only the nodes in a key's scope hold its GC marker"
    );

    cluster.boot(down);
    cluster.run_for(10_000);
    assert_eq!(stored(&cluster).len(), 0);
}
