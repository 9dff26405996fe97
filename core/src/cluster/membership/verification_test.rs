//! Tests of whose messages count (R16): those of a verified peer and, of two processes with one name, those
//! of the live one.

use super::*;
use crate::base::id::OpId;
use crate::base::ring::PlanVersion;
use crate::model::catalog::{Policy, Protocol};
use crate::model::presence::Rival;
use crate::model::request::{Basis, Level};
use crate::model::storage_key;
use crate::protocol::event::{Effect, Effects, Event};
use crate::protocol::message::Message;
use crate::scenario::*;
use bytes::Bytes;

const SECOND: u64 = 0x5ec0;

#[test]
fn data_messages_count_once_the_peers_disk_is_verified_on_this_link() {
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
        let answered = effects.iter().any(|effect| {
            matches!(effect, Effect::Send { .. } | Effect::Read { .. } | Effect::ReadHead { .. })
        });
        effects.into_iter().for_each(|effect| cluster.perform(0, effect));
        answered
    };
    // The link is up, but the peer has not gossiped yet. It may have an outdated disk that served in
    // isolation.
    cluster.queue.push_back((0, Event::Link { peer: from, up: true }));
    cluster.run();
    assert!(!say(&mut cluster, 71));
    assert_eq!(cluster.nodes[0].membership.counters.unverified, 1);
    cluster.boot(2);
    cluster.run_for(500);
    assert!(say(&mut cluster, 72), "the peer was verified");
    // Data messages from a forgotten disk do not count, even on a verified link.
    let disk = cluster.nodes[2].membership.identity().now().disk;
    cluster.nodes[0].membership.lost.insert(from, disk);
    assert!(!say(&mut cluster, 73));
    cluster.nodes[0].membership.lost.clear();
    // A new link must be verified again.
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
    cluster.run_for(1_000);
    let of = cluster.id(0);
    let own = cluster.nodes[0].membership.boot_id();
    let may = |cluster: &mut Cluster| cluster.nodes[1].may_link(of, SECOND, Protocol::NEWEST).is_ok();
    assert!(cluster.nodes[1].may_link(of, own, Protocol::NEWEST).is_ok(), "the first may come back");
    match cluster.nodes[1].may_link(of, SECOND, Protocol::NEWEST).map_err(|told| *told) {
        Err(Message::Gossip(Gossip::InUse(rival))) => {
            assert_eq!((rival.boot_id, rival.address.as_str()), (own, "n0:7401"));
        }
        other => panic!("{other:?}"),
    }
    // While only its link to this member is down, its heartbeats are relayed by the other member.
    cluster.link(0, 1, false);
    cluster.run();
    cluster.blocked_links.extend([(0, 1), (1, 0)]);
    cluster.run_for(3_000);
    assert!(!may(&mut cluster));
    cluster.blocked_links.clear();
    cluster.link(0, 1, true);
    cluster.run_for(1_000);
    // Nobody has noticed that it is gone.
    cluster.crash(0, false);
    assert!(!may(&mut cluster));
    cluster.run_for(7_000);
    assert!(may(&mut cluster));
    // `boot` makes no handshake, so its link would be taken for that of `SECOND`.
    cluster.nodes[1].membership.peers.get_mut(&of).expect("a member").admitted_boot_id = None;
    cluster.boot(0);
    cluster.run_for(1_000);
    assert!(!may(&mut cluster));
    // Its links close, as they do when a process exits.
    cluster.crash(0, true);
    assert!(may(&mut cluster));
    cluster.boot(0);
    assert!(cluster.empty.is_empty() && cluster.stood_down.is_empty());
}

#[test]
fn late_gossip_of_an_exited_process_does_not_keep_its_name() {
    let mut cluster = Cluster::new(3);
    cluster.run_for(1_000);
    let from = cluster.id(0);
    let news = vec![cluster.nodes[1].membership.entry(from).expect("it has gossiped").clone()];
    cluster.crash(0, true);
    assert!(cluster.nodes[1].may_link(from, SECOND, Protocol::NEWEST).is_ok());
    cluster.queue.push_back((1, Event::Link { peer: from, up: true }));
    cluster.queue.push_back((1, Event::Message { from, message: Message::Gossip(Gossip::News { news }) }));
    cluster.run();
    assert!(cluster.nodes[1].membership.rival_of(from, SECOND).is_none());
}

#[test]
fn a_process_that_was_cut_off_for_a_moment_has_its_name_back_from_one_that_came_meanwhile() {
    for (away_ms, is_first) in [(0, true), (10_000, false)] {
        let mut cluster = Cluster::new(3);
        cluster.run_for(1_000);
        let (of, own) = (cluster.id(0), cluster.nodes[0].membership.boot_id());
        (1..3).for_each(|other| cluster.link(0, other, false));
        cluster.run();
        cluster.isolate(0);
        cluster.run_for(away_ms);
        assert!(cluster.nodes[1].may_link(of, SECOND, Protocol::NEWEST).is_ok());
        // The second process has an empty disk. It continues the first one's boot count, and lists that disk
        // as a former one.
        let mut entry = cluster.nodes[0].membership.own.clone();
        let former_disks = vec![entry.boot_info.disk];
        entry.boot_info =
            BootInfo { disk: DiskId(77), boots: 9, boot_id: SECOND, former_disks, ..entry.boot_info };
        let says = |cluster: &mut Cluster, to, from: usize| {
            let message = Message::Gossip(Gossip::News { news: vec![entry.clone()] });
            cluster.queue.push_back((to, Event::Message { from: cluster.id(from), message }));
            cluster.run();
        };
        says(&mut cluster, 1, 0);
        let known = |cluster: &Cluster| cluster.nodes[1].boot_info_of(of).map(|boot_info| boot_info.boot_id);
        assert_eq!(known(&cluster), Some(SECOND));
        assert!(cluster.nodes[1].may_link(of, own, Protocol::NEWEST).is_ok());
        assert_eq!(known(&cluster) == Some(own), is_first, "after {away_ms} ms");
        if is_first {
            // Others may have heard of the second one, and pass that on.
            says(&mut cluster, 1, 2);
            assert_eq!(known(&cluster), Some(own));
            cluster.blocked_links.clear();
            (1..3).for_each(|other| cluster.link(0, other, true));
            cluster.run_for(5_000);
            assert!(
                cluster.empty.is_empty() && cluster.nodes.iter().all(|node| node.membership.is_serving())
            );
        }
    }
}

#[test]
fn a_newcomer_whose_name_is_in_use_does_not_serve_and_ends_with_its_disk_as_it_was() {
    let mut cluster = Cluster::new(3);
    cluster.run_for(1_000);
    let (incumbent, disk) = (cluster.nodes[0].membership.boot_id(), std::mem::take(&mut cluster.disks[0]));
    let mut second = cluster.process(0);
    cluster.disks[0] = disk;
    let (name, by) = (cluster.id(0), cluster.id(1));
    let (mut now, mut effects) = (cluster.now, Effects::new());
    second.start(now, &mut effects);
    let begun = now;
    loop {
        cluster.run_for(250);
        now = now.after(250);
        let Err(message) = cluster.nodes[1]
            .may_link(name, second.membership.boot_id(), Protocol::NEWEST)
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
            assert_eq!((why.rival.boot_id, why.had_served), (incumbent, false));
            break;
        }
        assert!(now.since(begun) < 20_000);
    }
    assert!(now.since(begun) >= 15_000, "the first may be about to end");
    assert_eq!(second.next_deadline(), None);
    // The first process and the other members keep serving.
    assert!(cluster.nodes.iter().all(|node| node.membership.is_serving()));
}

#[test]
fn a_process_that_was_succeeded_while_it_stood_still_serves_no_more_once_a_majority_says_so() {
    let mut cluster = Cluster::new(3);
    cluster.run_for(1_000);
    for _ in 0..20 {
        say(&mut cluster, 1);
        cluster.run_for(500);
    }
    assert!(cluster.nodes[0].membership.is_serving(), "one of two others says so");
    // The first member has answered since, which withdraws its report.
    say(&mut cluster, 2);
    assert!(cluster.nodes[0].membership.is_serving(), "one of two others says so");
    say(&mut cluster, 1);
    assert!(!cluster.nodes[0].membership.is_serving());
    // An outdated or forgotten disk is not set aside while a rival is alive.
    cluster.lose(0, 0);
    assert!(cluster.empty.is_empty() && !cluster.nodes[0].membership.is_serving());
    // Members do not answer a process while they hear from its rival.
    cluster.isolate(0);
    for _ in 0..20 {
        cluster.run_for(500);
        assert!(cluster.empty.is_empty());
        [1, 2].into_iter().for_each(|by| say(&mut cluster, by));
    }
    let ended: Vec<_> = cluster.stood_down.iter().map(|(node, why)| (*node, why.had_served)).collect();
    assert_eq!(ended, [(0, true)]);
}

#[test]
fn a_process_whose_disk_is_old_waits_for_the_other_to_be_silent_and_ends_for_no_heart_that_beats_no_more() {
    let mut cluster = Cluster::new(3);
    cluster.run_for(1_000);
    cluster.isolate(0);
    let begun = cluster.now.0;
    // Both report an earlier boot whose last heartbeat reached them late. The disk has also been forgotten.
    let earlier = Rival { boot_id: SECOND, address: "n0:7401".into(), beat: 70, heard_ms_ago: 9_000 };
    for _ in 0..20 {
        for by in [1, 2] {
            let message = Message::Gossip(Gossip::InUse(earlier.clone()));
            cluster.queue.push_back((0, Event::Message { from: cluster.id(by), message }));
            cluster.run();
        }
        cluster.lose(0, 0);
        cluster.run_for(500);
        assert!(!cluster.nodes[0].membership.is_serving());
    }
    assert!(cluster.now.0 - begun >= 10_000);
    assert!(cluster.stood_down.is_empty(), "it must not stand down for its own earlier boot");
    assert!(cluster.empty.is_empty(), "a rival is still reported");
    // The members stop reporting the rival, and then report that their own disks are intact.
    cluster.run_for(6_000);
    cluster.blocked_links.clear();
    cluster.run_for(2_000);
    assert_eq!(cluster.empty, [(0, RejoinReason::Forgotten)]);
}

/// Has a member report a rival of node 0, with a newer heartbeat each time.
fn say(cluster: &mut Cluster, by: usize) {
    let beat = cluster.now.0;
    let rival = Rival { boot_id: SECOND, address: "elsewhere:7401".into(), beat, heard_ms_ago: 10 };
    let message = Message::Gossip(Gossip::InUse(rival));
    cluster.queue.push_back((0, Event::Message { from: cluster.id(by), message }));
    cluster.run();
}
