//! What a node keeps of the members, through boots, an upgrade, refused writes and damage.

use super::*;
use crate::admin::AdminRequest;
use crate::catalog::{Policy, Protocol, Settings};
use crate::event::{Event, Notice};
use crate::membership::Life;
use crate::request::{Basis, Level};
use crate::story::Cluster;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The records of the first node take more than a page.
const NODES: usize = 6;

fn finalized() -> Cluster {
    let mut cluster = Cluster::new(NODES);
    cluster.keyspace("k", Policy::Siblings);
    cluster.live(2_000);
    cluster
}

/// With a register, of a cluster that may go back to the earlier release.
fn unfinalized() -> Cluster {
    let mut cluster = Cluster::new(NODES);
    cluster.nodes.iter_mut().for_each(|node| node.desk.config.protocol = Protocol::OLDEST);
    cluster.keyspace_with("k", Settings { n: NODES as u32, r: 4, w: 4, ..Settings::new(Policy::Lww) });
    cluster.nodes.iter_mut().for_each(|node| node.desk.config.protocol = Protocol::NEWEST);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    cluster.live(2_000);
    cluster
}

/// The storage keys of the first node's records.
fn keys(cluster: &Cluster) -> BTreeSet<Bytes> {
    let (from, to) = storage_key::members_all();
    cluster.disks[0].range(from..to).map(|(key, _)| key.clone()).collect()
}

fn keys_apart(cluster: &Cluster) -> BTreeSet<Bytes> {
    (1..NODES).map(|node| storage_key::member(cluster.id(node))).chain([storage_key::stamp_bound()]).collect()
}

/// What the first node knows of the others.
fn lives(cluster: &Cluster) -> Vec<Option<Life>> {
    (1..NODES).map(|node| cluster.nodes[0].life_of(cluster.id(node)).cloned()).collect()
}

/// The same after a boot, by its disk alone.
fn recalled(cluster: &mut Cluster) -> Vec<Option<Life>> {
    cluster.isolate(0);
    cluster.boot(0);
    lives(cluster)
}

fn tick(cluster: &mut Cluster, node: usize) {
    let mut effects = Vec::new();
    cluster.nodes[node].enter_membership(cluster.now, &mut effects, Membership::bump_tick);
    effects.into_iter().for_each(|effect| cluster.perform(node, effect));
    cluster.live(1_000);
}

/// The writes of the first node from now on.
fn watch(cluster: &mut Cluster) -> Rc<RefCell<Vec<Vec<WriteOp>>>> {
    let writes = Rc::new(RefCell::new(Vec::new()));
    let shared = Rc::clone(&writes);
    cluster.watcher = Box::new(move |node, effect| {
        if let (0, Effect::Write { ops, .. }) = (node, effect) {
            shared.borrow_mut().push(ops.clone());
        }
    });
    writes
}

/// What the fence asks before it promises anything. The write does not reach the disk.
fn promise(cluster: &mut Cluster) -> (Vec<WriteOp>, Durability) {
    let mut effects = Vec::new();
    cluster.nodes[0].enter_membership(cluster.now, &mut effects, |room, turn| {
        let ticket = turn.ticket(crate::turn::Owner::Membership);
        room.keep_members(turn, ticket)
    });
    let [Effect::Write { ops, durability, .. }] = &effects[..] else { panic!("{effects:?}") };
    (ops.clone(), *durability)
}

fn is_put_of(ops: &[WriteOp], wanted: &Bytes) -> bool {
    matches!(ops, [WriteOp::Put { key, .. }] if key == wanted)
}

#[test]
fn a_tick_of_one_member_writes_its_record_alone_and_a_boot_finds_all() {
    let mut cluster = finalized();
    assert_eq!(keys(&cluster), keys_apart(&cluster));
    let writes = watch(&mut cluster);
    tick(&mut cluster, 3);
    let (writes, key) = (writes.take(), storage_key::member(cluster.id(3)));
    assert!(matches!(&writes[..], [ops] if is_put_of(ops, &key)), "{writes:?}");
    let known = lives(&cluster);
    assert!(known.iter().all(Option::is_some));
    assert_eq!(recalled(&mut cluster), known);
}

#[test]
fn one_record_holds_all_members_until_the_cluster_is_finalized() {
    let mut cluster = unfinalized();
    assert_eq!(keys(&cluster), [storage_key::members()].into());
    let whole = Remembered::decode(cluster.disks[0][&storage_key::members()].body.clone()).unwrap();
    assert!(whole.members.len() == NODES - 1 && whole.stamped_ms > 0);
    cluster.operate(0, AdminRequest::Finalize);
    cluster.live(2_000);
    assert_eq!(keys(&cluster), keys_apart(&cluster));
    let known = lives(&cluster);
    assert_eq!(recalled(&mut cluster), known);
    assert_eq!(cluster.nodes[0].membership.stamp_bound.until_ms, whole.stamped_ms);
}

#[test]
fn one_record_of_all_members_counts_before_others_and_is_taken_apart_after_the_boot() {
    let mut cluster = finalized();
    let older = cluster.disks[0].clone();
    tick(&mut cluster, 3);
    let known = lives(&cluster);
    let members = cluster.nodes[0].membership.kept_members().collect();
    let body = Remembered { members, stamped_ms: 7 }.encode();
    cluster.disks[0] = older;
    cluster.disks[0].insert(storage_key::members(), Record { head: Bytes::new(), body });
    assert_eq!(recalled(&mut cluster), known);
    cluster.live(500);
    assert_eq!(keys(&cluster), keys_apart(&cluster));
    assert_eq!(recalled(&mut cluster), known);
    assert_eq!(cluster.nodes[0].membership.stamp_bound.until_ms, 7);
}

#[test]
fn a_promise_syncs_and_writes_again_what_storage_has_refused_or_not_yet_taken() {
    let mut cluster = finalized();
    let barrier = WriteOp::Remove { key: storage_key::barrier() };
    assert_eq!(promise(&mut cluster), (vec![barrier], Durability::Sync));
    cluster.full.insert(0);
    tick(&mut cluster, 3);
    for _ in 0..2 {
        assert!(is_put_of(&promise(&mut cluster).0, &storage_key::member(cluster.id(3))));
    }
    cluster.full.clear();
    cluster.live(500);
    let known = lives(&cluster);
    assert_eq!(recalled(&mut cluster), known);
}

#[test]
fn a_damaged_record_costs_one_member_and_is_written_anew() {
    let mut cluster = finalized();
    let mut known = lives(&cluster);
    let [torn, hidden] = [1, 2].map(|node| storage_key::member(cluster.id(node)));
    cluster.disks[0].get_mut(&torn).unwrap().body.truncate(20);
    let range = (hidden.clone(), storage_key::after(&hidden));
    cluster.damage[0].push(range.clone());
    known[..2].fill(None);
    assert_eq!(recalled(&mut cluster), known);
    let is_told = |notice: &&Notice| matches!(notice, Notice::CorruptRecord { .. });
    assert_eq!(cluster.notices.iter().filter(is_told).count(), 2);

    cluster.cut.clear();
    cluster.live(3_000);
    cluster.disks[0].remove(&hidden);
    cluster.queue.push_back((0, Event::Damaged { ranges: vec![range] }));
    cluster.live(3_000);
    let known = lives(&cluster);
    assert!(known.iter().all(Option::is_some) && cluster.damage[0].is_empty());
    assert_eq!(recalled(&mut cluster), known);
}

#[test]
fn the_record_of_a_node_that_is_no_member_goes() {
    let mut cluster = finalized();
    let gone = storage_key::member(cluster.id(5));
    let mut document = cluster.nodes[0].document().clone();
    document.layout.members.retain(|member| member.ring.id != cluster.id(5));
    cluster.nodes[0]
        .enter_membership(cluster.now, &mut Vec::new(), |room, turn| room.follow(turn, &document));
    assert_eq!(promise(&mut cluster).0, [WriteOp::Remove { key: gone.clone() }]);

    // One that left while this node was down.
    let (left, record) = (storage_key::member(NodeId(77)), cluster.disks[0][&gone].clone());
    cluster.disks[0].insert(left, record);
    cluster.boot(0);
    cluster.live(500);
    assert_eq!(keys(&cluster), keys_apart(&cluster));
}
