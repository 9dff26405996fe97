//! Scenario tests of membership changes that proceed arc by arc, and of the chunks that carry their data.

use super::transfer_test::{KEYS, commit, filled, layout, name, reads_all, stored, until};
use crate::base::ring::{Arcs, Transition, token};
use crate::model::catalog::{Policy, Settings};
use crate::model::chunk::DiskUse;
use crate::model::layout::{Edit, Phase};
use crate::model::plugin::{PluginFacts, World};
use crate::model::request::{Basis, Level};
use crate::model::storage_key;
use crate::protocol::admin::{AdminRequest, ChangeControl};
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named, values};
use crate::services::transfer::Transfer;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Makes every node report enough data for `arcs` arcs, and `free_factor` times as much free space.
fn stores(cluster: &mut Cluster, arcs: u64, free_factor: u64) {
    let disk = DiskUse { stored_bytes: arcs << 32, keys: 0, available_bytes: (free_factor * arcs) << 32 };
    cluster.nodes.iter_mut().for_each(|node| node.set_disk_usage(disk));
}

fn moved(cluster: &Cluster) -> f64 {
    layout(cluster).moving.as_ref().map_or(Arcs::NONE, |moving| moving.moved).share()
}

/// Returns a cluster in which n3 replaces n1 in four arcs, two of which have moved.
fn half_way(free_factor: u64) -> Cluster {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    stores(&mut cluster, 4, free_factor);
    commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
    while moved(&cluster) < 0.5 {
        cluster.advance(50);
    }
    cluster.admin_request(0, AdminRequest::Control(ChangeControl::Pause));
    cluster.run_for(3_000);
    assert_eq!((layout(&cluster).phase(), moved(&cluster)), (Some(Phase::Copy), 0.5));
    cluster
}

/// Returns a function that counts the keys sent in accepted chunks, and the states sent by verification
/// scans.
fn count_sent(cluster: &mut Cluster) -> impl Fn(&Cluster) -> (u64, u64) + use<> {
    let given = Rc::new(Cell::new(0));
    let counted = given.clone();
    cluster.watcher = Box::new(move |_, effect| {
        if let Effect::Send { message: Message::Transfer(_, Transfer::Give { states, .. }), .. } = effect {
            counted.set(counted.get() + states.len() as u64);
        }
    });
    move |cluster| {
        let sent: u64 = cluster.nodes.iter().map(|node| node.transfer(cluster.now).keys_sent).sum();
        (sent - given.get(), given.get())
    }
}

#[test]
fn each_key_travels_once_in_a_chunk_also_where_every_old_holder_is_a_source() {
    let mut cluster = filled(2);
    let joiner = cluster.invite(0);
    let sent = count_sent(&mut cluster);
    stores(&mut cluster, 8, 1);
    commit(&mut cluster, Vec::new());
    until(&mut cluster, None);
    assert_eq!((sent(&cluster), stored(&cluster, joiner)), ((KEYS as u64, 0), KEYS));
}

/// Returns a cluster with `n` copies of each key, one of which is on n1.
fn filled_on_n1(nodes: usize, n: u32, keys: usize) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace_with("k", Settings { n, r: 1, w: 1, ..Settings::new(Policy::Siblings) });
    let entry = &cluster.nodes[0].catalog().keyspaces["k"];
    let replica_map = cluster.nodes[0].replica_map(entry);
    let is_on_n1 = |key: &String| replica_map.holds(cluster.id(1), token(entry.id, key.as_bytes()));
    let keys: Vec<String> = (0..u32::MAX).map(|key| key.to_string()).filter(is_on_n1).take(keys).collect();
    for key in keys {
        cluster.key = key.into();
        cluster.wrote(1, Level::All, "v", Basis::Blind);
    }
    cluster
}

#[test]
fn no_donor_of_a_replacement_sends_over_a_third() {
    const MOVED: usize = 150;
    // With a limit of 0, every chunk fails.
    for chunk_keys_max in [8, 0] {
        let mut cluster = filled_on_n1(8, 3, MOVED);
        cluster.chunk_keys_max = chunk_keys_max;
        let joiner = cluster.invite(0);
        commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
        until(&mut cluster, Some(Phase::Join));
        assert_eq!(stored(&cluster, joiner), MOVED);
        if chunk_keys_max > 0 {
            until(&mut cluster, Some(Phase::Switch));
            let sent: Vec<usize> =
                cluster.nodes.iter().map(|node| node.transfer(cluster.now).keys_sent as usize).collect();
            println!("keys sent by each node: {sent:?}");
            assert_eq!(sent.iter().sum::<usize>(), MOVED);
            assert!(sent.iter().all(|keys| 3 * keys <= MOVED), "{sent:?}");
        }
    }
}

#[test]
fn no_arc_begins_while_a_joiner_compiles_a_built_in_plugin_that_a_keyspace_uses() {
    let (name, version, summary) = Default::default();
    let facts =
        PluginFacts { world: World::Resolver, name, version, summary, size_bytes: 1, checks_size: false };
    for result in [Ok(facts), Err("refused".to_owned())] {
        let mut cluster = filled(3);
        cluster.keyspace("carts", Policy::Resolver(named("union")));
        cluster.built_in_compiled = false;
        let joiner = cluster.invite(0);
        commit(&mut cluster, Vec::new());
        cluster.run_for(10_000);
        assert_eq!((layout(&cluster).phase(), moved(&cluster)), (Some(Phase::Copy), 0.0));
        cluster.queue.push_back((joiner, Event::PluginLoaded { hash: named("union").hash, result }));
        until(&mut cluster, None);
    }
}

#[test]
fn keys_go_over_the_link_where_no_chunk_arrives_and_the_status_says_why() {
    let mut cluster = filled(1);
    let joiner = cluster.invite(0);
    let sent = count_sent(&mut cluster);
    cluster.chunk_keys_max = 0;
    commit(&mut cluster, Vec::new());
    cluster.run_for(1_000);
    assert_eq!(
        cluster.nodes[0].transfer(cluster.now).last_error,
        Some((cluster.id(joiner), "no connection".into()))
    );
    until(&mut cluster, Some(Phase::Join));
    assert_eq!(sent(&cluster), (0, KEYS as u64));
}

#[test]
fn a_donor_that_starts_again_goes_on_behind_its_last_chunk_unless_the_joiner_has_lost_its_disk() {
    for is_lost in [false, true] {
        let mut cluster = filled_on_n1(3, 1, KEYS);
        let joiner = cluster.invite(0);
        commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
        while stored(&cluster, joiner) < 24 {
            cluster.now = cluster.now.after(50);
            (0..4)
                .for_each(|node| cluster.queue.push_back((node, crate::protocol::event::Event::TimerFired)));
            cluster.run_until(|cluster| stored(cluster, joiner) >= 24);
        }
        cluster.crash(1, true);
        if is_lost {
            cluster.disks[joiner].clear();
            cluster.boot(joiner);
            cluster.run_for(5_000);
        }
        cluster.boot(1);
        until(&mut cluster, Some(Phase::Join));
        let again = cluster.nodes[1].transfer(cluster.now).keys_sent as usize;
        assert_eq!(again, if is_lost { KEYS } else { KEYS - 16 });
    }
}

#[test]
fn an_arc_that_has_moved_is_read_from_its_new_holders_and_leaves_a_crowded_disk_at_once() {
    for (free_factor, is_dropped) in [(1, false), (0, true)] {
        let mut cluster = half_way(free_factor);
        reads_all(&mut cluster, 0, Level::All);
        cluster.admin_request(0, AdminRequest::Control(ChangeControl::Resume));
        while moved(&cluster) < 0.75 {
            cluster.advance(50);
        }
        assert_eq!(stored(&cluster, 1) < KEYS * 3 / 4, is_dropped, "{}", stored(&cluster, 1));
        until(&mut cluster, None);
        assert_eq!([0, 1, 2, 3].map(|node| stored(&cluster, node)), [KEYS, 0, KEYS, KEYS]);
    }
}

#[test]
fn an_abort_brings_the_moved_arcs_back_with_what_was_written_there_also_without_the_joiner() {
    for (free_factor, is_joiner_lost) in [(1, false), (0, false), (0, true)] {
        let mut cluster = half_way(free_factor);
        for key in 0..KEYS {
            cluster.key = format!("meanwhile {key}").into();
            cluster.wrote(0, Level::All, "kept", Basis::Blind);
        }
        if is_joiner_lost {
            cluster.crash(3, true);
            cluster.run_for(30_000);
            commit(&mut cluster, vec![Edit::Lose(name(3))]);
        }
        cluster.admin_request(0, AdminRequest::Control(ChangeControl::Abort));
        until(&mut cluster, Some(Phase::Settled));
        assert_eq!([0, 1, 2].map(|node| stored(&cluster, node)), [2 * KEYS; 3]);
        until(&mut cluster, None);
        assert!(is_joiner_lost || stored(&cluster, 3) == 0);
        assert_eq!(values(&cluster.get(1, Level::One)), ["kept"]);
    }
}

#[test]
fn arcs_that_need_a_member_that_is_down_are_passed_over() {
    let mut cluster = filled(7);
    let joiner = cluster.invite(0);
    stores(&mut cluster, 256, 1);
    cluster.crash(6, true);
    cluster.run_for(20_000);
    commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
    cluster.run_for(30_000);
    let moving = layout(&cluster).moving.clone().unwrap();
    assert!(moving.moved.share() > 0.1, "{moving:?}");
    let ring = layout(&cluster).ring();
    let ring = ring.clone().with_next(ring.next().unwrap().0.clone(), Transition::default());
    let replica_map = ring.replica_map(crate::base::ring::ReplicationFactor::of(3), None);
    for overlap in moving.moved.split(1).flat_map(|arc| replica_map.overlaps(arc)) {
        assert!(!overlap.moves() || !overlap.read.contains(&cluster.id(6)));
    }
    reads_all(&mut cluster, 0, Level::Quorum);
}

#[test]
fn an_arc_whose_pass_stands_still_falls_back_until_its_keys_get_through() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
    until(&mut cluster, Some(Phase::Join));
    cluster.blocked_links.extend([(1, joiner), (joiner, 1)]);
    cluster.run_for(25_000);
    assert_eq!(layout(&cluster).phase(), Some(Phase::Join));
    cluster.run_for(10_000);
    let plan = layout(&cluster).plan;
    cluster.run_for(40_000);
    assert_eq!((layout(&cluster).phase(), layout(&cluster).plan), (Some(Phase::Copy), plan));
    assert_eq!(cluster.nodes[1].transfer(cluster.now).waits_for, [cluster.id(joiner)]);
    cluster.blocked_links.clear();
    until(&mut cluster, None);
}

#[test]
fn an_image_of_a_joiner_from_before_its_chunks_is_refused() {
    let mut cluster = filled(3);
    let joiner = cluster.invite(0);
    commit(&mut cluster, vec![Edit::Replace(name(1), name(joiner))]);
    cluster.admin_request(0, AdminRequest::Control(ChangeControl::Pause));
    cluster.run_for(15_000);
    let image = cluster.disks[joiner].clone();
    cluster.admin_request(0, AdminRequest::Control(ChangeControl::Resume));
    until(&mut cluster, Some(Phase::Switch));
    cluster.disks[joiner] = image;
    cluster.boot(joiner);
    cluster.run_for(2_000);
    assert_eq!(cluster.empty, [(joiner, crate::cluster::membership::RejoinReason::OldDisk)]);
}

#[test]
fn a_chunk_waits_for_a_key_that_is_being_read_and_is_not_hidden_by_its_write() {
    use crate::protocol::event::Event;
    let mut cluster = filled(1);
    let (keyspace, key) = (cluster.nodes[0].catalog().keyspaces["k"].id, cluster.key.clone());
    let storage_key = crate::model::storage_key::object(keyspace, &key);
    let record = cluster.disks[0][&storage_key].clone();
    cluster.wrote(0, Level::One, "a sibling", Basis::Blind);
    let joiner = cluster.invite(0);
    commit(&mut cluster, Vec::new());
    // A copy of the older state arrives, and the joiner's read of the key is slow.
    let message = Message::Replicate { plan: layout(&cluster).plan, op: None, keyspace, key, record };
    let (event, mut effects) = (Event::Message { from: cluster.id(0), message }, Vec::new());
    cluster.nodes[joiner].handle(cluster.now, event, &mut effects);
    let [Effect::ReadHead { ticket, .. }] = effects[..] else { panic!("{effects:?}") };
    cluster.run_for(600);
    cluster.queue.push_back((joiner, Event::ReadDone { ticket, result: Ok(None) }));
    cluster.advance(10);
    cluster.advance(10);
    assert_eq!(cluster.disks[joiner][&storage_key], cluster.disks[0][&storage_key]);
}

#[test]
fn a_new_disk_sends_only_rebuilt_ranges() {
    let (mut cluster, emptied, down) = (filled(6), 1, 5);
    let joiner = cluster.invite(0);
    cluster.crash(down, true);
    cluster.crash(emptied, true);
    cluster.disks[emptied].clear();
    cluster.boot(emptied);
    cluster.run_for(15_000);
    let slots = Rc::new(RefCell::new(Vec::new()));
    let sent = Rc::clone(&slots);
    cluster.watcher = Box::new(move |node, effect| {
        if let Effect::Export { order, .. } = effect
            && node == emptied
        {
            sent.borrow_mut().extend(order.spans.iter().map(|(from, _)| storage_key::slot_at(from)));
        }
    });
    stores(&mut cluster, 64, 10);
    commit(&mut cluster, vec![Edit::Replace(name(emptied), name(joiner))]);
    cluster.run_for(5_000);
    assert!(cluster.nodes[emptied].is_rebuilding() && !slots.borrow().is_empty());
    let map = cluster.nodes[0].replica_map(&cluster.nodes[0].catalog().keyspaces["k"]);
    for slot in slots.take() {
        let primaries = map.primaries(slot.first_token());
        assert!(primaries.contains(&cluster.id(emptied)) && !primaries.contains(&cluster.id(down)));
    }
}
