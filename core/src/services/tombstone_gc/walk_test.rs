//! Scenario tests of the walk's pace, and of its position across restarts.

use super::TombstoneGcMessage;
use super::walk::HEADS_PER_PERIOD;
use crate::base::id::{ActorId, OpId};
use crate::model::catalog::Policy;
use crate::model::pass::Pass;
use crate::model::storage_key;
use crate::model::version::codec;
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::runtime::step::Fixture;
use crate::scenario::Cluster;
use std::cell::RefCell;
use std::rc::Rc;

fn fill(cluster: &mut Cluster, name: &str, keys: usize) {
    cluster.keyspace(name, Policy::Siblings);
    let (keyspace, record) =
        (cluster.nodes[0].catalog().keyspaces[name].id, codec::record(&Fixture::state()));
    for n in 0..keys {
        cluster.disks[0].insert(storage_key::object(keyspace, n.to_string().as_bytes()), record.clone());
    }
}

fn walked(cluster: &Cluster) -> usize {
    cluster.nodes[0].tombstone_gc.heads_walked() as usize
}

/// Returns a cluster whose first node was restarted late in a walk of `HEADS_PER_PERIOD + 2_000` keys.
fn restarted() -> Cluster {
    let mut cluster = Cluster::new(3);
    fill(&mut cluster, "k", HEADS_PER_PERIOD + 2_000);
    cluster.advance(200);
    assert_eq!(walked(&cluster), HEADS_PER_PERIOD);
    // The position is stored after the first page of this period.
    cluster.advance(1_000);
    cluster.boot(0);
    cluster
}

#[test]
fn small_keyspaces_share_a_period() {
    let mut cluster = Cluster::new(3);
    (0..20).for_each(|n| fill(&mut cluster, &format!("k{n}"), n % 2));
    cluster.advance(200);
    assert_eq!(walked(&cluster), 10);
}

#[test]
fn a_restarted_walk_resumes_and_wraps_around() {
    let mut cluster = restarted();
    let stored = Pass::load(cluster.disks[0].get(&storage_key::walk_pass()).cloned(), cluster.now);
    let left = cluster.disks[0].range(stored.position.unwrap()..).count();
    assert!((1..2_000).contains(&left), "{left}");
    let mut totals = Vec::new();
    for _ in 0..25 {
        cluster.advance(200);
        totals.push(walked(&cluster));
    }
    assert_eq!(totals.into_iter().find(|total| *total > 0), Some(left));
    assert_eq!(walked(&cluster), HEADS_PER_PERIOD + 2_000);
}

#[test]
fn a_roll_call_sees_the_keys_before_the_stored_position() {
    let mut cluster = restarted();
    let (first, end) = storage_key::objects_all();
    let first = cluster.disks[0].range(first..end).next().unwrap().0.clone();
    cluster.disks[0].retain(|key, _| *key <= first);
    let replies = Rc::new(RefCell::new(Vec::new()));
    let shared = Rc::clone(&replies);
    cluster.watcher = Box::new(move |_, effect| {
        if let Effect::Send {
            message: Message::TombstoneGc(_, TombstoneGcMessage::ActorReply { named, .. }),
            ..
        } = effect
        {
            shared.borrow_mut().push(named.clone());
        }
    });
    let actor = Fixture::state().seen().spans()[0].actor;
    let query = TombstoneGcMessage::ActorQuery { round: OpId(1), actors: vec![actor, ActorId(4_711)] };
    let message = Message::TombstoneGc(cluster.nodes[0].node_services.plan, query);
    cluster.queue.push_back((0, Event::Message { from: cluster.id(1), message }));
    cluster.run_for(2_000);
    assert_eq!(replies.take(), [vec![actor]]);
}
