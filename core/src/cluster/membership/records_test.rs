//! Tests of the member records across restarts, failed writes and damage.

use super::*;
use crate::cluster::membership::BootInfo;
use crate::model::catalog::Policy;
use crate::protocol::event::{Event, Notice};
use crate::scenario::Cluster;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Enough nodes that the first node's records take more than one page.
const NODES: usize = 6;

fn settled() -> Cluster {
    let mut cluster = Cluster::new(NODES);
    cluster.keyspace("k", Policy::Siblings);
    cluster.run_for(2_000);
    cluster
}

/// Returns the storage keys of the first node's records.
fn keys(cluster: &Cluster) -> BTreeSet<Bytes> {
    let (from, to) = storage_key::members_all();
    cluster.disks[0].range(from..to).map(|(key, _)| key.clone()).collect()
}

fn per_member_keys(cluster: &Cluster) -> BTreeSet<Bytes> {
    let both = |node| [storage_key::member(cluster.id(node)), storage_key::member_tick(cluster.id(node))];
    (1..NODES).flat_map(both).chain([storage_key::stamp_bound()]).collect()
}

/// Returns what the first node knows of the others.
fn boot_infos(cluster: &Cluster) -> Vec<Option<BootInfo>> {
    (1..NODES).map(|node| cluster.nodes[0].boot_info_of(cluster.id(node)).cloned()).collect()
}

/// Returns what the first node knows of the others after a restart, from its disk alone.
fn recalled(cluster: &mut Cluster) -> Vec<Option<BootInfo>> {
    cluster.isolate(0);
    cluster.boot(0);
    boot_infos(cluster)
}

fn tick(cluster: &mut Cluster, node: usize) {
    let mut effects = Vec::new();
    cluster.nodes[node].enter_membership(cluster.now, &mut effects, Membership::bump_tick);
    effects.into_iter().for_each(|effect| cluster.perform(node, effect));
    cluster.run_for(1_000);
}

/// Records the first node's writes from now on.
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

/// Returns the sync that tombstone GC requests before it promises anything. The write is not performed.
fn promise(cluster: &mut Cluster) -> (Vec<WriteOp>, Durability) {
    let mut effects = Vec::new();
    cluster.nodes[0].enter_membership(cluster.now, &mut effects, |membership, ctx| {
        let ticket = ctx.ticket(crate::runtime::step::Component::Membership);
        membership.sync_members(ctx, ticket)
    });
    let [Effect::Write { ops, durability, .. }] = &effects[..] else { panic!("{effects:?}") };
    (ops.clone(), *durability)
}

fn is_put_of(ops: &[WriteOp], wanted: &Bytes) -> bool {
    matches!(ops, [WriteOp::Put { key, .. }] if key == wanted)
}

#[test]
fn a_tick_of_one_member_writes_its_record_alone_and_a_boot_finds_all() {
    let mut cluster = settled();
    assert_eq!(keys(&cluster), per_member_keys(&cluster));
    let writes = watch(&mut cluster);
    tick(&mut cluster, 3);
    let (writes, key) = (writes.take(), storage_key::member_tick(cluster.id(3)));
    assert!(matches!(&writes[..], [ops] if is_put_of(ops, &key)), "{writes:?}");
    let known = boot_infos(&cluster);
    assert!(known.iter().all(Option::is_some));
    assert_eq!(recalled(&mut cluster), known);
}

#[test]
fn a_tick_of_another_boot_is_ignored() {
    let mut cluster = settled();
    let key = storage_key::member_tick(cluster.id(3));
    let outdated = cluster.disks[0][&key].clone();
    cluster.boot(3);
    cluster.run_for(3_000);
    let record = cluster.disks[0][&storage_key::member(cluster.id(3))].body.clone();
    let base = MemberRecord::decode(record).unwrap().members[&cluster.id(3)].entry.boot_info.clone();
    assert_eq!(base.boot_id, cluster.nodes[3].membership.own.boot_info.boot_id);
    cluster.disks[0].insert(key, outdated);
    assert_eq!(recalled(&mut cluster)[2], Some(base));
}

#[test]
fn the_single_record_takes_precedence_and_is_split_after_the_boot() {
    let mut cluster = settled();
    let older = cluster.disks[0].clone();
    tick(&mut cluster, 3);
    let known = boot_infos(&cluster);
    let members = cluster.nodes[0].membership.stored_members().collect();
    let body = MemberRecord { members, stamped_ms: 7 }.encode();
    cluster.disks[0] = older;
    cluster.disks[0].insert(storage_key::members(), Record { head: Bytes::new(), body });
    assert_eq!(recalled(&mut cluster), known);
    cluster.run_for(500);
    assert_eq!(keys(&cluster), per_member_keys(&cluster));
    assert_eq!(recalled(&mut cluster), known);
    assert_eq!(cluster.nodes[0].membership.stamp_bound.until_ms, 7);
}

#[test]
fn a_promise_syncs_and_writes_again_what_storage_has_refused_or_not_yet_taken() {
    let mut cluster = settled();
    let barrier = WriteOp::Remove { key: storage_key::barrier() };
    assert_eq!(promise(&mut cluster), (vec![barrier], Durability::Sync));
    cluster.full.insert(0);
    tick(&mut cluster, 3);
    for _ in 0..2 {
        assert!(is_put_of(&promise(&mut cluster).0, &storage_key::member_tick(cluster.id(3))));
    }
    cluster.full.clear();
    cluster.run_for(500);
    let known = boot_infos(&cluster);
    assert_eq!(recalled(&mut cluster), known);
}

#[test]
fn a_damaged_record_costs_one_member_and_is_written_anew() {
    let mut cluster = settled();
    let mut known = boot_infos(&cluster);
    let [torn, hidden] = [1, 2].map(|node| storage_key::member(cluster.id(node)));
    cluster.disks[0].get_mut(&torn).unwrap().body.truncate(20);
    let range = (hidden.clone(), storage_key::after(&hidden));
    cluster.damage[0].push(range.clone());
    known[..2].fill(None);
    assert_eq!(recalled(&mut cluster), known);
    let is_told = |notice: &&Notice| matches!(notice, Notice::CorruptRecord { .. });
    assert_eq!(cluster.notices.iter().filter(is_told).count(), 2);

    cluster.blocked_links.clear();
    cluster.run_for(3_000);
    cluster.disks[0].remove(&hidden);
    cluster.queue.push_back((0, Event::Damaged { ranges: vec![range] }));
    cluster.run_for(3_000);
    let known = boot_infos(&cluster);
    assert!(known.iter().all(Option::is_some) && cluster.damage[0].is_empty());
    assert_eq!(recalled(&mut cluster), known);
}

#[test]
fn the_record_of_a_node_that_is_no_member_goes() {
    let mut cluster = settled();
    let gone = storage_key::member(cluster.id(5));
    let mut metadata = cluster.nodes[0].metadata().clone();
    metadata.layout.members.retain(|member| member.ring.id != cluster.id(5));
    cluster.nodes[0]
        .enter_membership(cluster.now, &mut Vec::new(), |membership, ctx| membership.follow(ctx, &metadata));
    let removals = [gone.clone(), storage_key::member_tick(cluster.id(5))].map(|key| WriteOp::Remove { key });
    assert_eq!(promise(&mut cluster).0, removals);

    // One that left while this node was down.
    let (left, record) = (storage_key::member(NodeId(77)), cluster.disks[0][&gone].clone());
    cluster.disks[0].insert(left, record);
    cluster.boot(0);
    cluster.run_for(500);
    assert_eq!(keys(&cluster), per_member_keys(&cluster));
}
