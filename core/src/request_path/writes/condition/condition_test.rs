//! Scenario tests of conditional writes, their races and their retries.

use crate::base::id::{ClientTicket, RequestId};
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, Sloppiness};
use crate::model::target::Target;
use crate::protocol::event::Event;
use crate::scenario::{Cluster, named, values};
use bytes::Bytes;

const BOTH: [Policy; 2] = [Policy::Siblings, Policy::Lww];

fn begin(policy: &Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", policy.clone());
    cluster.advance(50);
    cluster
}

/// Returns the context of a `Changed` error.
fn refused(outcome: Outcome) -> Bytes {
    match outcome {
        Outcome::Failed(Problem::Changed { context, .. }) => context,
        other => panic!("{other:?}"),
    }
}

fn delete(cluster: &mut Cluster, basis: Basis) -> Outcome {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    cluster.request(0, Level::All, Operation::Delete { basis, request_id })
}

#[test]
fn a_put_goes_on_if_nothing_has_come_since_and_not_otherwise() {
    for policy in BOTH {
        let mut cluster = begin(&policy);
        let first = cluster.wrote(0, Level::Quorum, "a", Basis::Blind);
        let second = cluster.wrote(1, Level::Quorum, "b", Basis::Unchanged(first.context.clone()));
        let found = refused(cluster.put(2, Level::Quorum, "late", Basis::Unchanged(first.context)));
        assert_eq!(values(&cluster.get(2, Level::All)), ["b"], "{policy:?}");
        cluster.advance(10);
        cluster.wrote(2, Level::Quorum, "c", Basis::Unchanged(second.context));
        refused(cluster.put(0, Level::Quorum, "late", Basis::Unchanged(found)));
        assert_eq!(values(&cluster.get(0, Level::All)), ["c"], "{policy:?}");
    }
}

#[test]
fn a_condition_asks_r_replicas_and_not_only_the_copy_at_hand() {
    for policy in BOTH {
        let mut cluster = begin(&policy);
        let first = cluster.wrote(0, Level::All, "a", Basis::Blind);
        cluster.isolate(2);
        cluster.advance(10);
        cluster.wrote(0, Level::Quorum, "b", Basis::Context(first.context.clone()));
        cluster.blocked_links.clear();
        refused(cluster.put(2, Level::Quorum, "late", Basis::Unchanged(first.context)));
        assert_eq!(values(&cluster.get(2, Level::All)), ["b"], "{policy:?}");
    }
}

#[test]
fn a_value_is_put_where_there_is_none_and_takes_the_place_of_a_delete() {
    for policy in BOTH {
        let mut cluster = begin(&policy);
        let first = cluster.wrote(0, Level::Quorum, "a", Basis::Absent);
        refused(cluster.put(1, Level::Quorum, "b", Basis::Absent));
        cluster.advance(10);
        assert!(matches!(delete(&mut cluster, Basis::Unchanged(first.context.clone())), Outcome::Wrote(_)));
        refused(delete(&mut cluster, Basis::Unchanged(first.context)));
        cluster.advance(10);
        let again = cluster.wrote(1, Level::Quorum, "c", Basis::Absent);
        assert_eq!(again.siblings, 1, "{policy:?}: the delete is no sibling of it");
        assert_eq!(values(&cluster.get(2, Level::All)), ["c"]);
    }
}

#[test]
fn what_was_deleted_and_forgotten_since_has_changed() {
    for policy in BOTH {
        let mut cluster = begin(&policy);
        let first = cluster.wrote(0, Level::All, "a", Basis::Blind);
        cluster.advance(10);
        assert!(matches!(delete(&mut cluster, Basis::Context(first.context.clone())), Outcome::Wrote(_)));
        cluster.run_for(8_000);
        assert!(
            cluster.disks.iter().all(|disk| disk.keys().all(|key| key[..4] == [0; 4])),
            "it is collected"
        );
        refused(cluster.put(0, Level::Quorum, "late", Basis::Unchanged(first.context)));
        let nothing = cluster.get(1, Level::All);
        assert!(values(&nothing).is_empty());
        cluster.wrote(1, Level::Quorum, "b", Basis::Unchanged(nothing.context));
    }
}

/// Sends one put to each of these nodes at the same time, and returns the outcomes, successes first.
fn race(cluster: &mut Cluster, puts: [(usize, &'static str); 2], basis: &Basis) -> [Outcome; 2] {
    send_both(cluster, puts, basis, None)
}

/// Like [`race`], but as retries after a timeout, which avoid the first primary.
fn race_apart(cluster: &mut Cluster, puts: [(usize, &'static str); 2], basis: &Basis) -> [Outcome; 2] {
    let timeout_ms = cluster.nodes[0].node_services.config.timeout_ms;
    send_both(cluster, puts, basis, Some(timeout_ms))
}

fn send_both(
    cluster: &mut Cluster,
    puts: [(usize, &'static str); 2],
    basis: &Basis,
    retry_of_ms_ago: Option<u64>,
) -> [Outcome; 2] {
    let tickets = puts.map(|(node, value)| {
        let ticket = ClientTicket(cluster.next_ticket);
        cluster.next_ticket += 1;
        let request = Request {
            keyspace: "k".to_owned(),
            key: cluster.key.clone(),
            level: Level::Quorum,
            sloppiness: Sloppiness::Keyspace,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago,
            may_be_retry: false,
            lead_ms: None,
            store_by_ms: None,
            entry: None,
            session: None,
            operation: Operation::Put {
                value: Bytes::from_static(value.as_bytes()),
                content_type: None,
                basis: basis.clone(),
                request_id: RequestId(u128::from(ticket.0).to_be_bytes()),
                ttl_ms: None,
                base: None,
                merge: Default::default(),
            },
        };
        cluster.queue.push_back((node, Event::Client { ticket, request }));
        ticket
    });
    cluster.run();
    // A round that is outbid backs off, and one that gets no answer asks the next replica.
    while !tickets.iter().all(|ticket| cluster.outcomes.contains_key(ticket)) {
        cluster.advance(10);
    }
    let mut outcomes = tickets.map(|ticket| cluster.outcomes.remove(&ticket).unwrap());
    outcomes.sort_by_key(|outcome| !matches!(outcome, Outcome::Wrote(_)));
    outcomes
}

/// A cluster in which every node has issued a dot, and a condition that holds for its key.
fn before_race(policy: &Policy, is_absent: bool) -> (Cluster, Basis) {
    let mut cluster = begin(policy);
    for node in 0..3 {
        cluster.key = format!("warm {node}").into();
        cluster.wrote(node, Level::All, "a", Basis::Blind);
    }
    cluster.key = "raced".into();
    let basis = match is_absent {
        true => Basis::Absent,
        false => Basis::Unchanged(cluster.wrote(0, Level::All, "a", Basis::Blind).context),
    };
    (cluster, basis)
}

#[test]
fn of_two_that_meet_at_one_node_one_is_refused() {
    for (policy, is_absent) in BOTH.iter().flat_map(|policy| [(policy, false), (policy, true)]) {
        let (mut cluster, basis) = before_race(policy, is_absent);
        let [won, lost] = race(&mut cluster, [(0, "b"), (0, "c")], &basis);
        assert!(matches!(won, Outcome::Wrote(_)), "{won:?}");
        let context = refused(lost);
        assert_eq!(values(&cluster.get(1, Level::All)), ["b"], "{policy:?}");
        cluster.wrote(0, Level::Quorum, "d", Basis::Unchanged(context));
    }
}

#[test]
fn a_condition_sees_a_write_before_its_own_disk_does() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", Settings { r: 1, ..Settings::new(Policy::Lww) });
    cluster.advance(50);
    let cluster_view = cluster.nodes[0].cluster_view();
    let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
    let first = cluster.index(cluster_view.primaries(&target)[0]);
    let read = Basis::Unchanged(cluster.wrote(first, Level::All, "a", Basis::Blind).context);
    cluster.hung_disks.insert(first);
    cluster.wrote(first, Level::Quorum, "b", read.clone());
    refused(cluster.put(first, Level::Quorum, "c", read));
}

#[test]
fn two_nodes_have_one_winner() {
    for (policy, is_absent) in BOTH.iter().flat_map(|policy| [(policy, false), (policy, true)]) {
        for (first, second) in [(0, 1), (0, 2), (1, 2)] {
            let (mut cluster, basis) = before_race(policy, is_absent);
            let [won, lost] = race(&mut cluster, [(first, "b"), (second, "c")], &basis);
            assert!(matches!(won, Outcome::Wrote(_)), "{won:?}");
            refused(lost);
        }
    }
}

#[test]
fn two_coordinators_have_one_winner() {
    for (policy, is_absent) in BOTH.iter().flat_map(|policy| [(policy, false), (policy, true)]) {
        for (first, second) in [(0, 1), (0, 2), (1, 2)] {
            let (mut cluster, basis) = before_race(policy, is_absent);
            cluster.link(first, second, false);
            cluster.run();
            let [won, lost] = race_apart(&mut cluster, [(first, "b"), (second, "c")], &basis);
            assert!(matches!(won, Outcome::Wrote(_)), "{won:?}");
            refused(lost);
            let third = 3 - first - second;
            assert_eq!(values(&cluster.get(third, Level::All)).len(), 1);
        }
    }
}

#[test]
fn late_retries_agree_on_one_proposer() {
    let (mut cluster, basis) = before_race(&Policy::Lww, false);
    let cluster_view = cluster.nodes[0].cluster_view();
    let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
    let [second, third] = [1, 2].map(|place| cluster.index(cluster_view.primaries(&target)[place]));
    let writes =
        |cluster: &Cluster| [second, third].map(|node| cluster.nodes[node].node_services.counters.writes);
    let before = writes(&cluster);
    let [_, lost] = race_apart(&mut cluster, [(second, "b"), (third, "c")], &basis);
    refused(lost);
    assert_eq!(writes(&cluster), [before[0] + 2, before[1]]);
}

#[test]
fn a_retry_of_what_was_carried_out_has_met_its_condition() {
    for policy in BOTH {
        for node in 0..3 {
            let mut cluster = begin(&policy);
            let first = cluster.wrote(0, Level::All, "a", Basis::Blind);
            cluster.advance(10);
            let (basis, id) = (Basis::Unchanged(first.context), RequestId([7; 16]));
            for attempt in [0, node] {
                let outcome = cluster.put_as(attempt, Level::All, "b", basis.clone(), id);
                assert!(matches!(outcome, Outcome::Wrote(_)), "{policy:?} at {attempt}: {outcome:?}");
            }
            assert_eq!(values(&cluster.get(1, Level::All)), ["b"]);
        }
    }
}

#[test]
fn a_condition_is_not_checked_with_too_few_replicas() {
    for policy in BOTH {
        let mut cluster = begin(&policy);
        let first = cluster.wrote(0, Level::All, "a", Basis::Blind);
        cluster.crash(1, true);
        cluster.crash(2, true);
        let told = cluster.put(0, Level::One, "b", Basis::Unchanged(first.context));
        let too_few = Problem::NotEnoughReplicas { needed: 2, reachable: 1, rebuilding: 0 };
        assert_eq!(told, Outcome::Failed(too_few), "{policy:?}");
    }
}

#[test]
fn a_lattice_takes_no_conditions() {
    let mut cluster = begin(&Policy::Lattice(named("join")));
    for (basis, field) in
        [(Basis::Absent, "if_absent"), (Basis::Unchanged(Bytes::from_static(b"c")), "if_unchanged_since")]
    {
        match cluster.put(0, Level::Quorum, "a", basis) {
            Outcome::Failed(Problem::InvalidArgument { field: said, .. }) => assert_eq!(said, field),
            other => panic!("{other:?}"),
        }
    }
}
