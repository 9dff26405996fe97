//! Whose word counts (R16): a majority's, that of a peer that was judged, and of two processes of one name the one that is heard.

use super::*;
use crate::catalog::{Policy, Protocol};
use crate::event::{Effect, Effects, Event};
use crate::id::OpId;
use crate::message::Message;
use crate::presence::Rival;
use crate::request::{Basis, Level};
use crate::ring::PlanVersion;
use crate::storage_key;
use crate::story::*;
use bytes::Bytes;

const SECOND: u64 = 0x5ec0;

#[test]
fn what_a_peer_says_of_keys_counts_once_its_disk_was_judged_on_this_link() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(1, Level::All, "v", Basis::Blind);
    let keyspace = cluster.nodes[0].catalog().keyspaces.values().next().expect("it was made").id;
    let key = Bytes::from_static(b"key");
    let record = cluster.disks[2][&storage_key::object(keyspace, &key)].clone();
    cluster.crash(2, true);
    let from = cluster.id(2);
    let say = |cluster: &mut Cluster, op| {
        let message = Message::Replicate {
            plan: PlanVersion::FIRST,
            op: Some(OpId(op)),
            keyspace,
            key: key.clone(),
            record: record.clone(),
        };
        let mut effects = Effects::new();
        cluster.nodes[0].handle(cluster.now, Event::Message { from, message }, &mut effects);
        let answered =
            effects.iter().any(|effect| matches!(effect, Effect::Send { .. } | Effect::Read { .. }));
        effects.into_iter().for_each(|effect| cluster.perform(0, effect));
        answered
    };
    // Its link is up, and it has said nothing yet: it may be an old disk that has served alone.
    cluster.queue.push_back((0, Event::Link { peer: from, up: true }));
    cluster.run();
    assert!(!say(&mut cluster, 71));
    assert_eq!(cluster.nodes[0].membership.counters.unjudged, 1);
    cluster.boot(2);
    cluster.live(500);
    assert!(say(&mut cluster, 72), "it was judged");
    // A disk that was forgotten says nothing of keys, however well it is linked.
    let disk = cluster.nodes[2].membership.identity().now().disk;
    cluster.nodes[0].membership.lost.insert(from, disk);
    assert!(!say(&mut cluster, 73));
    cluster.nodes[0].membership.lost.clear();
    // A new link is judged anew.
    cluster.run();
    cluster.queue.push_back((0, Event::Link { peer: from, up: false }));
    cluster.queue.push_back((0, Event::Link { peer: from, up: true }));
    let (node, event) = cluster.queue.pop_front().expect("the first");
    cluster.nodes[node].handle(cluster.now, event, &mut Effects::new());
    assert!(!say(&mut cluster, 74));
}

#[test]
fn a_second_process_of_a_name_is_let_in_once_the_first_has_ended_or_is_silent_and_not_before() {
    let mut cluster = Cluster::new(3);
    cluster.live(1_000);
    let of = cluster.id(0);
    let own = cluster.nodes[0].membership.session();
    let may = |cluster: &mut Cluster| cluster.nodes[1].may_link(of, SECOND, Protocol::NEWEST).is_ok();
    assert!(cluster.nodes[1].may_link(of, own, Protocol::NEWEST).is_ok(), "the first may come back");
    match cluster.nodes[1].may_link(of, SECOND, Protocol::NEWEST).map_err(|told| *told) {
        Err(Message::Gossip(Gossip::InUse(rival))) => {
            assert_eq!((rival.session, rival.address.as_str()), (own, "n0:7401"));
        }
        other => panic!("{other:?}"),
    }
    // Cut off from this member alone it is heard through the other.
    cluster.link(0, 1, false);
    cluster.run();
    cluster.cut.extend([(0, 1), (1, 0)]);
    cluster.live(3_000);
    assert!(!may(&mut cluster));
    cluster.cut.clear();
    cluster.link(0, 1, true);
    cluster.live(1_000);
    // Nobody has noticed that it is gone.
    cluster.crash(0, false);
    assert!(!may(&mut cluster));
    cluster.live(7_000);
    assert!(may(&mut cluster));
    cluster.boot(0);
    cluster.live(1_000);
    assert!(!may(&mut cluster));
    // Its links are closed, as those of a process that ends are.
    cluster.crash(0, true);
    assert!(may(&mut cluster));
    cluster.boot(0);
    assert!(cluster.empty.is_empty() && cluster.stood_down.is_empty());
}

#[test]
fn a_process_that_was_cut_off_for_a_moment_has_its_name_back_from_one_that_came_meanwhile() {
    for (away_ms, is_first) in [(0, true), (10_000, false)] {
        let mut cluster = Cluster::new(3);
        cluster.live(1_000);
        let (of, own) = (cluster.id(0), cluster.nodes[0].membership.session());
        (1..3).for_each(|other| cluster.link(0, other, false));
        cluster.run();
        cluster.isolate(0);
        cluster.live(away_ms);
        assert!(cluster.nodes[1].may_link(of, SECOND, Protocol::NEWEST).is_ok());
        // On an empty disk: it counts on from the first, and lists that one's disk as a former one.
        let mut entry = cluster.nodes[0].membership.own.clone();
        let former_disks = vec![entry.life.disk];
        entry.life = Life { disk: DiskId(77), boots: 9, session: SECOND, former_disks, ..entry.life };
        let says = |cluster: &mut Cluster, to, from: usize| {
            let message = Message::Gossip(Gossip::News { news: vec![entry.clone()] });
            cluster.queue.push_back((to, Event::Message { from: cluster.id(from), message }));
            cluster.run();
        };
        says(&mut cluster, 1, 0);
        let known = |cluster: &Cluster| cluster.nodes[1].life_of(of).map(|life| life.session);
        assert_eq!(known(&cluster), Some(SECOND));
        assert!(cluster.nodes[1].may_link(of, own, Protocol::NEWEST).is_ok());
        assert_eq!(known(&cluster) == Some(own), is_first, "after {away_ms} ms");
        if is_first {
            // Others may have heard of the second one, and pass that on.
            says(&mut cluster, 1, 2);
            assert_eq!(known(&cluster), Some(own));
            cluster.cut.clear();
            (1..3).for_each(|other| cluster.link(0, other, true));
            cluster.live(5_000);
            assert!(
                cluster.empty.is_empty() && cluster.nodes.iter().all(|node| node.membership.is_serving())
            );
        }
    }
}

#[test]
fn a_newcomer_whose_name_is_in_use_does_not_serve_and_ends_with_its_disk_as_it_was() {
    let mut cluster = Cluster::new(3);
    cluster.live(1_000);
    let (incumbent, disk) = (cluster.nodes[0].membership.session(), std::mem::take(&mut cluster.disks[0]));
    let mut second = cluster.process(0);
    cluster.disks[0] = disk;
    let (name, by) = (cluster.id(0), cluster.id(1));
    let (mut now, mut effects) = (cluster.now, Effects::new());
    second.start(now, &mut effects);
    let begun = now;
    loop {
        cluster.live(250);
        now = now.after(250);
        let Err(message) = cluster.nodes[1]
            .may_link(name, second.membership.session(), Protocol::NEWEST)
            .map_err(|told| *told)
        else {
            panic!("it is heard")
        };
        second.handle(now, Event::TimerFired, &mut effects);
        second.handle(now, Event::Message { from: by, message }, &mut effects);
        let silent = |effect: &Effect| !matches!(effect, Effect::RejoinEmpty { .. });
        assert!(effects.iter().all(silent) && !second.membership.is_serving());
        if let Some(why) = effects.iter().find_map(|effect| match effect {
            Effect::StandDown(why) => Some(why.clone()),
            _ => None,
        }) {
            assert_eq!((why.rival.session, why.had_served), (incumbent, false));
            break;
        }
        assert!(now.since(begun) < 20_000);
    }
    assert!(now.since(begun) >= 15_000, "the first may be about to end");
    assert_eq!(second.next_deadline(), None);
    // Who had its name goes on, and so do the others.
    assert!(cluster.nodes.iter().all(|node| node.membership.is_serving()));
}

#[test]
fn a_process_that_was_succeeded_while_it_stood_still_serves_no_more_once_a_majority_says_so() {
    let mut cluster = Cluster::new(3);
    cluster.live(1_000);
    for _ in 0..20 {
        say(&mut cluster, 1);
        cluster.live(500);
    }
    assert!(cluster.nodes[0].membership.is_serving(), "one of two others says so");
    // The first has answered since, so that its word is past.
    say(&mut cluster, 2);
    assert!(cluster.nodes[0].membership.is_serving(), "one of two others says so");
    say(&mut cluster, 1);
    assert!(!cluster.nodes[0].membership.is_serving());
    // What makes a disk old, or forgotten, is no reason to set it aside while another process is heard.
    cluster.lose(0, 0);
    assert!(cluster.empty.is_empty() && !cluster.nodes[0].membership.is_serving());
    // Nobody answers it any more, as members do not answer a process while they hear another.
    cluster.isolate(0);
    for _ in 0..20 {
        cluster.live(500);
        assert!(cluster.empty.is_empty());
        [1, 2].into_iter().for_each(|by| say(&mut cluster, by));
    }
    let ended: Vec<_> = cluster.stood_down.iter().map(|(node, why)| (*node, why.had_served)).collect();
    assert_eq!(ended, [(0, true)]);
}

#[test]
fn a_process_whose_disk_is_old_waits_for_the_other_to_be_silent_and_ends_for_no_heart_that_beats_no_more() {
    let mut cluster = Cluster::new(3);
    cluster.live(1_000);
    cluster.isolate(0);
    let begun = cluster.now.0;
    // Both speak of an earlier boot, whose last heartbeat they heard late; and its disk was forgotten.
    let earlier = Rival { session: SECOND, address: "n0:7401".into(), beat: 70, heard_ms_ago: 9_000 };
    for _ in 0..20 {
        for by in [1, 2] {
            let message = Message::Gossip(Gossip::InUse(earlier.clone()));
            cluster.queue.push_back((0, Event::Message { from: cluster.id(by), message }));
            cluster.run();
        }
        cluster.lose(0, 0);
        cluster.live(500);
        assert!(!cluster.nodes[0].membership.is_serving());
    }
    assert!(cluster.now.0 - begun >= 10_000);
    assert!(cluster.stood_down.is_empty(), "it ends for itself");
    assert!(cluster.empty.is_empty(), "it is said to be heard");
    // They say so no more, and then that their own disks are intact.
    cluster.live(6_000);
    cluster.cut.clear();
    cluster.live(2_000);
    assert_eq!(cluster.empty, [(0, RejoinReason::Forgotten)]);
}

/// A member that hears a heart beat which is not this node's, once more with each word.
fn say(cluster: &mut Cluster, by: usize) {
    let beat = cluster.now.0;
    let rival = Rival { session: SECOND, address: "elsewhere:7401".into(), beat, heard_ms_ago: 10 };
    let message = Message::Gossip(Gossip::InUse(rival));
    cluster.queue.push_back((0, Event::Message { from: cluster.id(by), message }));
    cluster.run();
}
