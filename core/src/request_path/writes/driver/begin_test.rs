//! Scenario tests of an attempt that arrives while another attempt of its write is running.

use crate::base::id::{ClientTicket, RequestId};
use crate::model::catalog::Policy;
use crate::model::request::{Basis, Level, Operation, Outcome, Request, WriteReply};
use crate::protocol::message::Message;
use crate::scenario::{Cluster, LATE_RETRY, named};
use bytes::Bytes;

fn policies() -> [Policy; 3] {
    [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))]
}

/// Sends one put to n0 at both levels, before any replica has acknowledged it. Then n1 does, and n2 does not yet.
fn overlap(policy: Policy, levels: [Level; 2]) -> (Cluster, [ClientTicket; 2]) {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    let tickets = levels.map(|level| {
        let put = Operation::Put {
            value: Bytes::from_static(b"v"),
            content_type: None,
            basis: Basis::Blind,
            request_id: RequestId([9; 16]),
            ttl_ms: None,
            base: None,
            merge: Default::default(),
        };
        let request = Request::strict("k".into(), cluster.key.clone(), level, put);
        cluster.send(0, Request { retry_of_ms_ago: LATE_RETRY, ..request })
    });
    assert!(tickets.iter().all(|ticket| !cluster.outcomes.contains_key(ticket)), "{:?}", cluster.outcomes);
    cluster.queue.extend(cluster.held.extract_if(.., |(node, _)| *node == 1));
    cluster.run();
    (cluster, tickets)
}

fn wrote(cluster: &Cluster, ticket: ClientTicket) -> &WriteReply {
    match cluster.outcomes.get(&ticket) {
        Some(Outcome::Wrote(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_attempt_waits_for_its_own_level() {
    for policy in policies() {
        for levels in [[Level::Quorum, Level::All], [Level::All, Level::Quorum]] {
            let (mut cluster, [first, second]) = overlap(policy.clone(), levels);
            let (quorum, all) = if levels[0] == Level::Quorum { (first, second) } else { (second, first) };
            assert_eq!(wrote(&cluster, quorum).acks.replicas.len(), 2, "{policy:?}, {levels:?}");
            assert!(!cluster.outcomes.contains_key(&all), "{policy:?}, {levels:?}");

            cluster.release();
            assert_eq!(wrote(&cluster, all).acks.replicas.len(), 3, "{policy:?}, {levels:?}");
            assert_eq!(wrote(&cluster, all).dot, wrote(&cluster, quorum).dot, "{policy:?}, {levels:?}");
        }
    }
}

#[test]
fn attempts_at_one_level_share_a_reply() {
    for policy in policies() {
        let (cluster, [first, second]) = overlap(policy, [Level::Quorum; 2]);
        assert_eq!(wrote(&cluster, first), wrote(&cluster, second));
    }
}
