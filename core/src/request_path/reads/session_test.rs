//! Scenario tests of reads that must cover earlier contexts.

use crate::base::id::RequestId;
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Session, Want};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, named, values};
use bytes::Bytes;

fn policies() -> [Policy; 3] {
    [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))]
}

/// Returns a cluster of five with the value `old`, and its nodes: first the key's primaries.
fn five_nodes(policy: &Policy) -> (Cluster, Vec<usize>, Bytes) {
    let mut cluster = Cluster::new(5);
    cluster.keyspace("k", policy.clone());
    let old = cluster.wrote(0, Level::All, "old", Basis::Blind);
    let mut nodes = Vec::from_iter(0..5);
    nodes.sort_by_key(|node| !old.acks.replicas.contains(&cluster.id(*node)));
    (cluster, nodes, old.context)
}

/// Returns the values that a strict read at `ONE` finds in a session, or `None` if it is stale.
fn read(cluster: &mut Cluster, node: usize, context: &Bytes, primary_copies: u32) -> Option<String> {
    let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let session = Some(Box::new(Session { contexts: vec![context.clone()], primary_copies }));
    match cluster
        .call(node, Request { session, ..Request::strict("k".into(), "key".into(), Level::One, get) })
    {
        Outcome::Got(reply) => Some(values(&reply).join(" ")),
        Outcome::Failed(Problem::Stale { .. }) => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_collected_key_is_missing_once_enough_replicas_lack_it() {
    for policy in policies() {
        let (mut cluster, nodes, old) = five_nodes(&policy);
        let delete = Operation::Delete { basis: Basis::Context(old), request_id: RequestId([8; 16]) };
        let Outcome::Wrote(deleted) = cluster.request(nodes[0], Level::All, delete) else {
            panic!("{policy:?}")
        };
        cluster.run_for(20_000);
        // A restart ends the GC markers.
        nodes.iter().for_each(|node| cluster.boot(*node));
        cluster.run_for(1_000);
        let get = Operation::Get { want: Want::Resolved, at_least: vec![deleted.context.clone()] };
        let named = cluster.request(nodes[0], Level::All, get);
        assert!(matches!(named, Outcome::Failed(Problem::Stale { .. })), "{policy:?}: {named:?}");

        // Each node that stops leaves only the writes with more copies to be given up.
        for (fewest, stopped) in [(0, nodes[4]), (1, nodes[2]), (2, nodes[1])] {
            for copies in 0..=3 {
                let expected = (copies >= fewest).then(String::new);
                assert_eq!(
                    read(&mut cluster, nodes[0], &deleted.context, copies),
                    expected,
                    "{policy:?}, {copies}"
                );
            }
            cluster.crash(stopped, true);
        }
        assert_eq!(read(&mut cluster, nodes[0], &deleted.context, 3), None, "{policy:?}");
    }
}

#[test]
fn a_write_that_only_fallback_replicas_have_is_found_or_stale() {
    for policy in policies() {
        let (mut cluster, nodes, old) = five_nodes(&policy);
        let set_links = |cluster: &mut Cluster, up| {
            for (primary, fallback) in
                nodes[..3].iter().flat_map(|node| [(*node, nodes[3]), (*node, nodes[4])])
            {
                cluster.link(primary, fallback, up);
            }
            cluster.run();
        };
        set_links(&mut cluster, false);
        let new = cluster.wrote(nodes[3], Level::Quorum, "new", Basis::Context(old));
        assert_eq!(new.acks.fallbacks.len(), 2);
        assert_eq!(read(&mut cluster, nodes[0], &new.context, 0), None, "{policy:?}");

        cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
        set_links(&mut cluster, true);
        let found = read(&mut cluster, nodes[0], &new.context, 0);
        assert!(found.is_some_and(|found| found.contains("new")), "{policy:?}");
    }
}

#[test]
fn an_invalid_context_is_ignored() {
    let (mut cluster, nodes, old) = five_nodes(&Policy::Siblings);
    let mut invalid = old.to_vec();
    *invalid.last_mut().unwrap() ^= 1;
    cluster.crash(nodes[2], true);
    assert_eq!(read(&mut cluster, nodes[3], &invalid.into(), 0).as_deref(), Some("old"));
}

/// Ada replaces a value while node 2 is cut off. Ben takes `turns` turns with Eve, and then writes at node 2.
/// Returns what Ada's session reads there.
fn read_behind_partition(turns: usize) -> Outcome {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Siblings);
    let old = cluster.wrote(2, Level::All, "old", Basis::Blind).context;
    cluster.isolate(2);
    let mut ben = cluster.wrote(0, Level::Quorum, "ben", Basis::Blind).context;
    let ada = cluster.wrote(0, Level::Quorum, "ada", Basis::Context(old)).context;
    let mut eve = cluster.wrote(1, Level::Quorum, "eve", Basis::Context(ada.clone())).context;
    for _ in 0..turns {
        ben = cluster.wrote(0, Level::Quorum, "ben", Basis::Context(ben)).context;
        eve = cluster.wrote(0, Level::Quorum, "eve", Basis::Context(eve)).context;
    }
    cluster.wrote(2, Level::One, "ben", Basis::Context(ben));
    cluster.run_for(10_000);
    cluster.request(2, Level::One, Operation::Get { want: Want::Siblings, at_least: vec![ada] })
}

#[test]
fn missing_write_is_stale() {
    let outcome = read_behind_partition(1);
    assert!(matches!(outcome, Outcome::Failed(Problem::Stale { .. })), "{outcome:?}");
}

#[test]
fn filled_context_removes_replaced_value() {
    match read_behind_partition(20) {
        Outcome::Got(reply) => assert_eq!(values(&reply), ["ben"]),
        other => panic!("{other:?}"),
    }
}
