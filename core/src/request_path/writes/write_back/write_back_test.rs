//! Scenario tests of which node writes back a resolution (R3).

use crate::base::id::RequestId;
use crate::cluster::membership::MemberState;
use crate::model::catalog::{Policy, Settings};
use crate::model::plugin::PluginCall;
use crate::model::request::{Basis, Level, Operation, Outcome};
use crate::model::target::Target;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::Event;
use crate::scenario::{Cluster, MockReply, named, union};

const DELAY_MS: u32 = 100;

/// Returns a cluster of three, and its nodes in the order of the key's primaries.
fn cluster() -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::new(3);
    let policy = Policy::Resolver(named("union"));
    cluster.keyspace_with("k", Settings { write_back_delay_ms: Some(DELAY_MS), ..Settings::new(policy) });
    cluster.run_for(1_000);
    let target = Target::new(cluster.nodes[0].metadata_service.by_name("k").expect("it was made"), b"key");
    let primaries = cluster.nodes[0].replica_map(&target.entry).primaries(target.token);
    let order = [0, 1, 2].map(|place| cluster.index(primaries[place]));
    (cluster, order)
}

/// Makes two concurrent writes.
fn conflict(cluster: &mut Cluster, node: usize, what: &str) {
    for client in ["a", "b"] {
        cluster.wrote(node, Level::Quorum, &format!("{what}{client}"), Basis::Blind);
    }
}

/// Returns how many resolutions each primary has stored.
fn stored(cluster: &Cluster, order: [usize; 3]) -> [u64; 3] {
    order.map(|node| cluster.nodes[node].node_services.counters.write_backs)
}

#[test]
fn a_primary_that_cannot_reach_the_first_one_stores_nothing_while_that_one_lives() {
    let (mut cluster, order) = cluster();
    let [first, second, third] = order;
    cluster.blocked_links.extend([(first, second), (second, first)]);
    cluster.link(first, second, false);
    cluster.run();
    conflict(&mut cluster, third, "cut");
    cluster.run_for(10_000);
    assert_eq!(stored(&cluster, order), [1, 0, 0], "the second primary sees the first through the third");
    // Once the first is down, the second owns the key, including conflicts from before it knew that.
    cluster.crash(first, true);
    conflict(&mut cluster, third, "gone");
    cluster.run_for(1_000);
    assert_eq!(stored(&cluster, order), [1, 0, 0], "it may be about to come back");
    cluster.run_for(20_000);
    assert_eq!(cluster.nodes[second].state_of(cluster.id(first)), MemberState::Down);
    assert_eq!(stored(&cluster, order), [1, 1, 0]);
}

#[test]
fn a_full_schedule_only_delays_write_backs() {
    let mut cluster = Cluster::new(1);
    let policy = Policy::Resolver(named("union"));
    cluster.keyspace_with("k", Settings { write_back_delay_ms: Some(20_000), ..Settings::new(policy) });
    cluster.nodes[0].node_services.config.write_back_keys_max = 1;
    for key in ["a", "b"] {
        cluster.key = key.into();
        conflict(&mut cluster, 0, key);
    }
    let metrics = cluster.nodes[0].status(cluster.now).metrics;
    assert!(metrics.iter().any(|(name, _, value)| *name == "write_backs_scheduled" && *value as u64 == 1));
    assert!(cluster.nodes[0].node_services.counters.write_backs_overflowed > 0);
    // The second key does not wait for another whole delay after the first.
    cluster.run_for(38_000);
    assert_eq!(cluster.nodes[0].node_services.counters.write_backs, 2);
}

fn resolves_later(call: &PluginCall) -> Option<MockReply> {
    matches!(call, PluginCall::Resolve { .. }).then_some(MockReply::Hang)
}

#[test]
fn a_resolution_that_takes_until_another_owns_the_key_is_not_stored() {
    for comes_back in [false, true] {
        let (mut cluster, order) = cluster();
        let [first, second, third] = order;
        cluster.crash(first, true);
        cluster.run_for(20_000);
        cluster.plugin_override = resolves_later;
        conflict(&mut cluster, third, "x");
        cluster.run_for(600);
        let asked = cluster.unanswered.iter().position(|(node, _, _)| *node == second);
        let (node, ticket, call) = cluster.unanswered.remove(asked.expect("the second owns the key"));
        if comes_back {
            cluster.boot(first);
            cluster.run_for(200);
        }
        cluster.queue.push_back((node, Event::PluginDone { ticket, answer: union(call) }));
        cluster.run();
        assert_eq!(stored(&cluster, order), [0, u64::from(!comes_back), 0]);
    }
}

#[test]
fn an_expired_attempt_stays_and_repeats_no_write_back() {
    let (mut cluster, order) = cluster();
    let owner = order[0];
    let put = Operation::Put {
        value: "short".into(),
        content_type: None,
        basis: Basis::Blind,
        request_id: RequestId([9; 16]),
        ttl_ms: Some(u64::from(DELAY_MS) / 2),
        base: None,
        merge: Default::default(),
    };
    assert!(matches!(cluster.request(owner, Level::All, put), Outcome::Wrote(_)));
    conflict(&mut cluster, owner, "x");
    for _ in 0..3 {
        cluster.run_for(1_000);
        assert_eq!(cluster.get(owner, Level::All).siblings.len(), 1);
        assert_eq!(stored(&cluster, order), [1, 0, 0]);
    }
    let target = Target::new(cluster.nodes[0].metadata_service.by_name("k").expect("it was made"), b"key");
    for disk in &cluster.disks {
        let state = codec::state(&disk[&target.storage_key]);
        assert!(matches!(&state, Ok(KeyState::Causal(siblings)) if siblings.len() == 2), "{state:?}");
    }
}
