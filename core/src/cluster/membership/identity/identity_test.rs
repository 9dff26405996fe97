//! Scenario tests of actors: what starts a new one, and which stay on the list of former actors for how long.

use crate::base::id::ActorId;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Outcome};
use crate::model::version::codec;
use crate::protocol::event::Record;
use crate::scenario::{Cluster, values};
use std::collections::BTreeSet;

fn actor(cluster: &Cluster, at: usize) -> ActorId {
    cluster.nodes[at].membership.actor()
}

fn former(cluster: &Cluster, at: usize) -> usize {
    cluster.nodes[at].membership.identity().durable().former_actors.len()
}

/// Returns the actors in the context of the only key on one disk.
fn named(cluster: &Cluster, at: usize) -> BTreeSet<ActorId> {
    let object = |disk: &std::collections::BTreeMap<bytes::Bytes, Record>| {
        disk.iter().find(|(key, _)| key[..4] != [0; 4]).map(|(_, record)| record.clone())
    };
    let record = object(&cluster.disks[at]).expect("the key is there");
    let state = codec::state(&record).expect("what is stored decodes");
    state.seen().spans().iter().map(|span| span.actor).collect()
}

/// Returns a cluster with one put through each node, so that contexts may name all their actors.
fn cluster(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    for node in 0..3 {
        let context = cluster.get(node, Level::All).context;
        cluster.wrote(node, Level::All, "first", Basis::Context(context));
    }
    cluster
}

#[test]
fn states_of_peers_that_the_disk_refuses_cost_no_actor() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = cluster(policy);
        let before = actor(&cluster, 1);
        cluster.full.insert(1);
        let mut context = cluster.get(0, Level::One).context;
        for i in 0..40 {
            context = cluster.wrote(0, Level::Quorum, &i.to_string(), Basis::Context(context)).context;
        }
        assert_eq!((actor(&cluster, 1), former(&cluster, 1)), (before, 0));
    }
}

#[test]
fn own_writes_that_the_disk_refuses_cost_one_actor_however_many_they_are() {
    let mut cluster = cluster(Policy::Siblings);
    let before = actor(&cluster, 0);
    cluster.full.insert(0);
    for i in 0..20 {
        cluster.put(0, Level::All, &i.to_string(), Basis::Blind);
    }
    assert_ne!(actor(&cluster, 0), before, "the dot of the first may be on the others");
    cluster.full.clear();
    cluster.run_for(1_000);
    assert_eq!(former(&cluster, 0), 1);
    let read = cluster.get(0, Level::All);
    cluster.wrote(0, Level::All, "settled", Basis::Context(read.context));
    assert_eq!(values(&cluster.get(1, Level::All)), ["settled"]);
    assert!(cluster.nodes[1].is_dead_actor(before));
}

#[test]
fn registers_that_the_disk_refuses_cost_no_actor_and_their_puts_wait_for_none() {
    let mut cluster = cluster(Policy::Lww);
    let before = actor(&cluster, 0);
    cluster.full.insert(0);
    for i in 0..20 {
        let outcome = cluster.put(0, Level::Quorum, &i.to_string(), Basis::Blind);
        assert!(matches!(outcome, Outcome::Wrote(_)), "{outcome:?}");
    }
    assert_eq!((actor(&cluster, 0), former(&cluster, 0)), (before, 0));
}

#[test]
fn a_node_that_crashes_a_hundred_times_lists_no_actor_that_did_nothing() {
    let mut cluster = cluster(Policy::Siblings);
    for _ in 0..100 {
        cluster.boot(0);
        cluster.run_for(300);
    }
    assert_eq!(former(&cluster, 0), 1);
    assert_eq!(named(&cluster, 1).len(), 3);
    let boot_info = cluster.nodes[1].boot_info_of(cluster.id(0)).expect("it is known");
    assert_eq!(boot_info.former_actors.len(), 1);
}

#[test]
#[ignore = "long: starts a node a thousand times"]
fn a_context_stays_small_through_a_thousand_starts_that_each_write() {
    let mut cluster = cluster(Policy::Siblings);
    let mut most = 0;
    for i in 0..1_000 {
        cluster.boot(0);
        cluster.run_for(1_000);
        let context = cluster.get(0, Level::Quorum).context;
        most = most.max(context.len());
        cluster.wrote(0, Level::Quorum, &i.to_string(), Basis::Context(context));
    }
    assert!(most < 2 << 10, "{most} bytes");
    cluster.run_for(120_000);
    assert!(named(&cluster, 1).len() <= 4 && former(&cluster, 0) < 8);
    assert_eq!(values(&cluster.get(2, Level::All)), ["999"]);
}

#[test]
fn actors_that_wrote_before_a_crash_are_retired_and_leave_the_list_also_after_a_member_was_away() {
    let mut cluster = cluster(Policy::Siblings);
    cluster.crash(2, true);
    for i in 0..60 {
        cluster.boot(0);
        cluster.run_for(100);
        let context = cluster.get(0, Level::Quorum).context;
        cluster.wrote(0, Level::Quorum, &i.to_string(), Basis::Context(context));
    }
    assert_eq!(former(&cluster, 0), 60, "none is forgotten while contexts name it");
    assert!(named(&cluster, 1).len() > 60);
    cluster.boot(2);
    // Time for gossip, repair of the returning node, tombstone GC, and a scan on each node.
    cluster.run_for(120_000);
    for node in 0..3 {
        assert!(named(&cluster, node).len() <= 4, "{:?}", named(&cluster, node));
    }
    assert!(former(&cluster, 0) < 8, "{}", former(&cluster, 0));
    assert_eq!(values(&cluster.get(2, Level::All)), ["59"]);
}

#[test]
fn contexts_of_two_clients_that_chain_their_puts_through_one_node_stay_small() {
    let mut cluster = cluster(Policy::Siblings);
    let start = cluster.get(0, Level::All).context;
    let mut contexts = [start.clone(), start];
    for i in 0..500 {
        let mine = &mut contexts[i % 2];
        if i % 100 == 99 {
            cluster.boot(0);
            cluster.run_for(100);
        }
        let reply = cluster.wrote(0, Level::Quorum, &i.to_string(), Basis::Context(mine.clone()));
        assert!(reply.siblings <= 2, "{} of put {i}", reply.siblings);
        assert!(reply.context.len() < 400, "{} bytes after put {i}", reply.context.len());
        *mine = reply.context;
    }
    assert_eq!(values(&cluster.get(1, Level::All)), ["498", "499"]);
}

#[test]
fn an_actor_that_a_context_names_stays_on_the_list() {
    let mut cluster = cluster(Policy::Siblings);
    // Each boot leaves a live sibling, so no actor can be retired.
    for i in 0..20 {
        cluster.boot(0);
        cluster.run_for(100);
        cluster.wrote(0, Level::All, &i.to_string(), Basis::Blind);
    }
    cluster.run_for(30_000);
    let listed: BTreeSet<ActorId> =
        cluster.nodes[0].membership.identity().durable().former_actors.iter().copied().collect();
    assert!(named(&cluster, 1).iter().filter(|actor| listed.contains(actor)).count() >= 19);
}

#[test]
fn a_rolling_restart_keeps_all_actors() {
    let mut cluster = cluster(Policy::Siblings);
    for node in [0, 1, 2, 0] {
        cluster.run_for(1_000);
        let before = actor(&cluster, node);
        cluster.stop(node);
        cluster.boot(node);
        assert_eq!(cluster.wrote(node, Level::All, "v", Basis::Blind).dot.actor, before);
    }
}

#[test]
fn a_context_that_a_restore_has_undone_replaces_no_new_write() {
    for (nodes, restarts) in [(1, 0), (3, 0), (3, 1)] {
        let mut cluster = Cluster::new(nodes);
        cluster.keyspace("k", Policy::Siblings);
        let kept = cluster.wrote(0, Level::All, "kept", Basis::Blind).context;
        let copies = cluster.copy_disks();
        let lost = cluster.wrote(0, Level::All, "lost", Basis::Context(kept.clone()));
        cluster.restore_disks(&copies);
        // The others have seen the restored boot, which must not make its actor valid again.
        for _ in 0..restarts {
            cluster.stop(0);
            cluster.boot(0);
        }
        let new = cluster.wrote(0, Level::All, "new", Basis::Context(kept));
        assert_ne!(new.dot, lost.dot);
        cluster.wrote(0, Level::All, "stale", Basis::Context(lost.context));
        assert_eq!(values(&cluster.get(0, Level::All)), ["new", "stale"]);
    }
}

#[test]
fn no_dot_repeats_after_restores() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Atomic] {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", policy);
        let (copies, mut dots) = (cluster.copy_disks(), BTreeSet::new());
        for _ in 0..3 {
            for node in 0..3 {
                assert!(dots.insert(cluster.wrote(node, Level::Keyspace, "v", Basis::Blind).dot));
            }
            cluster.restore_disks(&copies);
        }
    }
}
