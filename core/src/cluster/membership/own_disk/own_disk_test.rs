//! Scenario tests of when a disk is given up, and when it continues although a minority knows a newer one
//! (R16).

use crate::base::id::DiskId;
use crate::cluster::membership::{BootInfo, Gossip, RejoinReason, Rival};
use crate::model::catalog::{Policy, Protocol};
use crate::model::request::{Basis, Level};
use crate::protocol::event::{Event, Notice};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, values};

const SECOND: u64 = 0x5ec0;
const ITS_DISK: DiskId = DiskId(77);

/// Isolates the first `few` members after node 0, and has each accept a second process with node 0's name and
/// an empty disk.
fn some_let_a_second_one_in(cluster: &mut Cluster, few: usize) {
    (1..=few).for_each(|alone| cluster.isolate(alone));
    cluster.run_for(10_000);
    let mut entry = cluster.nodes[0].membership.own.clone();
    let former_disks = vec![entry.boot_info.disk];
    let boots = entry.boot_info.boots + 1;
    entry.boot_info = BootInfo { disk: ITS_DISK, boots, boot_id: SECOND, former_disks, ..entry.boot_info };
    for alone in 1..=few {
        let from = cluster.id(0);
        assert!(cluster.nodes[alone].may_link(from, SECOND, Protocol::NEWEST).is_ok());
        let message = Message::Gossip(Gossip::News { news: vec![entry.clone()] });
        cluster.queue.push_back((alone, Event::Message { from, message }));
        cluster.run();
        assert_eq!(cluster.nodes[alone].boot_info_of(from).map(|boot_info| boot_info.boot_id), Some(SECOND));
    }
}

/// Ends the second process, and restores all links.
fn heal(cluster: &mut Cluster) {
    cluster.blocked_links.clear();
    let count = cluster.nodes.len();
    for (a, b) in (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b))) {
        cluster.link(a, b, false);
        cluster.link(a, b, true);
    }
    cluster.run_for(5_000);
}

#[test]
fn a_disk_is_given_up_where_most_others_hold_a_later_one_and_nowhere_else() {
    for (members, few, is_given_up) in
        [(2, 1, true), (3, 1, false), (3, 2, true), (4, 2, false), (4, 3, true), (5, 2, false), (5, 3, true)]
    {
        let mut cluster = Cluster::new(members);
        cluster.run_for(1_000);
        let (id, boot_id) = (cluster.id(0), cluster.nodes[0].membership.boot_id());
        let disk = cluster.nodes[0].membership.identity().now().disk;
        some_let_a_second_one_in(&mut cluster, few);
        heal(&mut cluster);
        let case = format!("{few} of {members}");
        if is_given_up {
            assert_eq!(cluster.empty, [(0, RejoinReason::OldDisk)], "{case}");
            continue;
        }
        assert!(cluster.empty.is_empty(), "{case}: {:?}", cluster.empty);
        assert!(cluster.notices.contains(&Notice::Outlived { disk: ITS_DISK }), "{case}");
        for node in &cluster.nodes {
            let boot_info = node.boot_info_of(id).expect("it is known");
            assert_eq!((boot_info.boot_id, boot_info.disk), (boot_id, disk), "{case}");
            assert_eq!(boot_info.former_disks, [ITS_DISK], "{case}");
        }
        // Its next boot is an ordinary one, and the other disk is outdated from now on.
        cluster.boot(0);
        cluster.run_for(1_000);
        assert!(cluster.empty.is_empty() && cluster.nodes[0].membership.is_serving(), "{case}");
    }
}

#[test]
fn a_disk_that_outlived_another_does_not_vote_until_it_was_rebuilt() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    cluster.wrote(0, Level::All, "v", Basis::Blind);
    some_let_a_second_one_in(&mut cluster, 1);
    cluster.notices.clear();
    heal(&mut cluster);
    cluster.run_for(60_000);
    let at = |what: &dyn Fn(&Notice) -> bool| cluster.notices.iter().position(what);
    let outlived = at(&|notice| matches!(notice, Notice::Outlived { .. }));
    let rebuilt = at(&|notice| matches!(notice, Notice::Rebuilt));
    assert!(outlived.is_some() && outlived < rebuilt, "{outlived:?} {rebuilt:?}");
    assert!(!cluster.nodes[0].is_rebuilding());
    assert_eq!(values(&cluster.get(0, Level::All)), ["v"]);
}

#[test]
fn a_node_of_whose_disk_one_member_says_that_it_is_old_serves_nothing_until_most_can_be_asked() {
    let mut cluster = with_an_old_disk();
    cluster.crash(2, true);
    cluster.boot(0);
    cluster.run_for(10_000);
    assert!(cluster.empty.is_empty() && !cluster.nodes[0].membership.is_serving());
    let told = Notice::ReportedOutdated { by: cluster.id(1), said: 1, needed: 2 };
    assert_eq!(cluster.notices.iter().filter(|notice| **notice == told).count(), 1);
    cluster.boot(2);
    cluster.run_for(1_000);
    assert_eq!(cluster.empty, [(0, RejoinReason::OldDisk)]);
}

#[test]
fn a_process_that_most_members_know_is_held_up_by_none_that_hears_another() {
    let mut cluster = Cluster::new(5);
    cluster.run_for(1_000);
    cluster.crash(0, true);
    cluster.isolate(0);
    cluster.boot(0);
    let say = |cluster: &mut Cluster| {
        let beat = cluster.now.0;
        let rival = Rival { boot_id: SECOND, address: "elsewhere:7401".into(), beat, heard_ms_ago: 10 };
        let from = cluster.id(1);
        let message = Message::Gossip(Gossip::InUse(rival));
        cluster.queue.push_back((0, Event::Message { from, message }));
        cluster.run();
    };
    say(&mut cluster);
    assert!(!cluster.nodes[0].membership.is_serving());
    // That member keeps hearing from the other process, and answers no other of that name.
    cluster.blocked_links = [(0, 1), (1, 0)].into();
    (2..5).for_each(|other| cluster.link(0, other, true));
    for _ in 0..40 {
        cluster.run_for(500);
        say(&mut cluster);
    }
    assert!(cluster.nodes[0].membership.is_serving() && cluster.stood_down.is_empty());
}

/// Returns a cluster in which node 0 is stopped, with a disk from before a boot that all members have stored.
fn with_an_old_disk() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.run_for(500);
    let image = cluster.disks[0].clone();
    cluster.boot(0);
    cluster.run_for(1_000);
    cluster.crash(0, true);
    cluster.disks[0] = image;
    cluster
}

/// Regression test for simulation seed 300001816.
#[test]
fn a_member_that_keeps_an_earlier_boot_lets_no_old_disk_serve() {
    let mut cluster = with_an_old_disk();
    cluster.blocked_links.extend([(0, 1), (0, 2)]);
    cluster.boot(0);
    // Each member stores the boots that it remembers again, and confirms them.
    (1..3).for_each(|member| cluster.boot(member));
    cluster.run_for(500);
    assert!(!cluster.nodes[0].membership.is_serving());
}

#[test]
fn an_old_disk_stays_old_however_often_it_serves_unheard_and_stops_at_the_first_word() {
    let mut cluster = with_an_old_disk();
    cluster.isolate(0);
    for _ in 0..5 {
        cluster.boot(0);
        cluster.run_for(3_000);
        assert!(cluster.nodes[0].membership.is_serving());
    }
    cluster.blocked_links = [(0, 2), (2, 0)].into();
    cluster.run_for(1_000);
    assert!(cluster.empty.is_empty() && !cluster.nodes[0].membership.is_serving());
    heal(&mut cluster);
    assert_eq!(cluster.empty, [(0, RejoinReason::OldDisk)]);
}
