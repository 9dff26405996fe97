//! Who stores what a resolver made of siblings (R3), told as stories.

use crate::catalog::{Policy, Settings};
use crate::event::Event;
use crate::membership::MemberState;
use crate::plugin::PluginCall;
use crate::request::{Basis, Level};
use crate::story::{Cluster, Says, named, union};
use crate::target::Target;

const DELAY_MS: u32 = 100;

/// A cluster of three, and its nodes in the order of the key's primaries.
fn cluster() -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::new(3);
    let policy = Policy::Resolver(named("union"));
    cluster.keyspace_with("k", Settings { write_back_delay_ms: Some(DELAY_MS), ..Settings::new(policy) });
    cluster.live(1_000);
    let target = Target::new(cluster.nodes[0].keyspaces.by_name("k").expect("it was made"), b"key");
    let primaries = cluster.nodes[0].ring().primaries(target.token, target.n());
    let order = [0, 1, 2].map(|place| cluster.index(primaries[place]));
    (cluster, order)
}

/// Two clients write at once.
fn conflict(cluster: &mut Cluster, node: usize, what: &str) {
    for client in ["a", "b"] {
        cluster.wrote(node, Level::Quorum, &format!("{what}{client}"), Basis::Blind);
    }
}

/// How many resolutions each has stored, in the order of the key's primaries.
fn stored(cluster: &Cluster, order: [usize; 3]) -> [u64; 3] {
    order.map(|node| cluster.nodes[node].desk.counters.write_backs)
}

#[test]
fn a_primary_that_cannot_reach_the_first_one_stores_nothing_while_that_one_lives() {
    let (mut cluster, order) = cluster();
    let [first, second, third] = order;
    cluster.cut.extend([(first, second), (second, first)]);
    cluster.link(first, second, false);
    cluster.run();
    conflict(&mut cluster, third, "cut");
    cluster.live(10_000);
    assert_eq!(stored(&cluster, order), [1, 0, 0], "it hears of the first one through the third");
    // Once that one is gone the next is the owner, also of what came before anybody knew.
    cluster.crash(first, true);
    conflict(&mut cluster, third, "gone");
    cluster.live(1_000);
    assert_eq!(stored(&cluster, order), [1, 0, 0], "it may be about to come back");
    cluster.live(20_000);
    assert_eq!(cluster.nodes[second].state_of(cluster.id(first)), MemberState::Down);
    assert_eq!(stored(&cluster, order), [1, 1, 0]);
}

fn resolves_later(call: &PluginCall) -> Option<Says> {
    matches!(call, PluginCall::Resolve { .. }).then_some(Says::Nothing)
}

#[test]
fn a_resolution_that_takes_until_another_owns_the_key_is_not_stored() {
    for comes_back in [false, true] {
        let (mut cluster, order) = cluster();
        let [first, second, third] = order;
        cluster.crash(first, true);
        cluster.live(20_000);
        cluster.plugin_says = resolves_later;
        conflict(&mut cluster, third, "x");
        cluster.live(600);
        let asked = cluster.unanswered.iter().position(|(node, _, _)| *node == second);
        let (node, ticket, call) = cluster.unanswered.remove(asked.expect("the second owns the key"));
        if comes_back {
            cluster.boot(first);
            cluster.live(200);
        }
        cluster.queue.push_back((node, Event::PluginDone { ticket, answer: union(call) }));
        cluster.run();
        assert_eq!(stored(&cluster, order), [0, u64::from(!comes_back), 0]);
    }
}
