//! Cluster tests of lattices whose plugin fails, hangs, or later rejects an unvalidated value.

use crate::base::id::{ClientTicket, RequestId};
use crate::model::catalog::{OnUnvalidated, Policy, Settings};
use crate::model::plugin::{PluginAnswer, PluginCall, PluginFacts, World};
use crate::model::request::{
    Basis, GetReply, Level, MERGED_BYTES_MAX, Operation, Outcome, Problem, QueryReply, Request, Resolution,
    Sloppiness, UnresolvedCause, Want, WriteReply,
};
use crate::protocol::event::{Event, Notice};
use crate::scenario::*;
use bytes::Bytes;

fn lattice() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Lattice(named("join")));
    cluster
}

fn is_bad(value: &Bytes) -> bool {
    value.starts_with(b"bad")
}

/// Rejects values that start with "bad", in validation and in joins.
fn knows_bad(call: &PluginCall) -> Option<MockReply> {
    let rejected = || {
        Some(MockReply::Answer(PluginAnswer::Rejected {
            kind: "malformed".into(),
            message: "no words".into(),
        }))
    };
    match call {
        PluginCall::Validate { value, .. } if is_bad(value) => rejected(),
        PluginCall::Merge { states, .. } if states.iter().any(is_bad) => rejected(),
        _ => None,
    }
}

/// Validation is never answered; otherwise as [`knows_bad`].
fn validates_nothing(call: &PluginCall) -> Option<MockReply> {
    match call {
        PluginCall::Validate { .. } => Some(MockReply::Hang),
        call => knows_bad(call),
    }
}

fn hangs(call: &PluginCall) -> Option<MockReply> {
    matches!(call, PluginCall::Merge { .. } | PluginCall::Apply { .. }).then_some(MockReply::Hang)
}

fn never_applies(call: &PluginCall) -> Option<MockReply> {
    matches!(call, PluginCall::Apply { .. }).then_some(MockReply::Hang)
}

fn reason(resolution: &Resolution) -> &str {
    match resolution {
        Resolution::Unresolved { reason, .. } => reason,
        _ => "",
    }
}

/// Returns the values of a reply, without quarantined operands.
fn joined(reply: &GetReply) -> Vec<String> {
    let shown = reply.siblings.iter().filter(|sibling| sibling.apart.is_none()).cloned().collect();
    values(&GetReply { siblings: shown, ..reply.clone() })
}

/// Sends a put and returns its outcome, if it completes without time passing.
fn put_now(cluster: &mut Cluster, node: usize, value: &'static str) -> Option<Outcome> {
    let ticket = ClientTicket(cluster.next_ticket);
    cluster.next_ticket += 1;
    let operation = Operation::Put {
        value: Bytes::from_static(value.as_bytes()),
        content_type: None,
        basis: Basis::Unsaid,
        request_id: RequestId(u128::from(ticket.0).to_be_bytes()),
        ttl_ms: None,
        base: None,
        merge: Default::default(),
    };
    send(cluster, node, ticket, Level::Keyspace, operation);
    cluster.outcomes.remove(&ticket)
}

fn send(cluster: &mut Cluster, node: usize, ticket: ClientTicket, level: Level, operation: Operation) {
    let request = Request {
        keyspace: "k".to_owned(),
        key: Bytes::from_static(b"key"),
        level,
        sloppiness: Sloppiness::Keyspace,
        timeout_ms: None,
        until: None,
        retry_of_ms_ago: LATE_RETRY.filter(|_| matches!(operation, Operation::Apply { .. })),
        may_be_retry: false,
        lead_ms: None,
        store_by_ms: None,
        entry: None,
        session: None,
        operation,
    };
    cluster.queue.push_back((node, Event::Client { ticket, request }));
    cluster.run();
}

fn apply(cluster: &mut Cluster, node: usize, op: &str, context: Option<Bytes>) -> Outcome {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    let op = Bytes::copy_from_slice(op.as_bytes());
    cluster.request_at(
        node,
        Level::One,
        Operation::Apply { op, context, request_id, options: Default::default() },
    )
}

fn query(cluster: &mut Cluster, node: usize, level: Level, context: Option<Bytes>) -> Outcome {
    cluster.request(
        node,
        level,
        Operation::Query { path: Bytes::new(), at_least: context.into_iter().collect() },
    )
}

fn wrote(outcome: Option<Outcome>) -> WriteReply {
    match outcome {
        Some(Outcome::Wrote(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

/// A put never waits for a hanging join (R5).
#[test]
fn a_put_is_acknowledged_while_the_join_of_the_one_before_hangs() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.plugin_override = hangs;
    assert!(put_now(&mut cluster, 0, "b").is_none(), "it waits for a join that may come at once");
    // The grace period passes on the coordinator, then on the other replicas.
    (0..2).for_each(|_| cluster.advance(5));
    assert_eq!(cluster.outcomes.len(), 1);
    cluster.outcomes.clear();
    for value in ["c", "d", "e"] {
        wrote(put_now(&mut cluster, 0, value));
    }
    cluster.plugin_override = |_| None;
    // The unanswered joins time out and are retried.
    cluster.run_for(20_000);
    assert_eq!(joined(&cluster.get(1, Level::All)), ["a b c d e"]);
    let found = cluster.request(0, Level::One, Operation::Get { want: Want::Siblings, at_least: Vec::new() });
    assert!(matches!(found, Outcome::Got(reply) if reply.siblings.len() == 1), "and it is stored as one");
}

#[test]
fn where_the_plugin_answers_at_once_a_put_costs_one_write_on_each_replica() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.writes.clear();
    for value in ["b", "c", "d", "e"] {
        wrote(put_now(&mut cluster, 0, value));
    }
    let per_node: Vec<usize> =
        (0..3).map(|node| cluster.writes.iter().filter(|at| **at == node).count()).collect();
    assert_eq!(per_node, [4, 4, 4]);
}

/// An invalid value that is accepted during overload must not make the key permanently unreadable.
#[test]
fn an_unvalidated_operand_is_excluded_and_reported_then_quarantined_once_rejected() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.plugin_override = validates_nothing;
    let reply = cluster.wrote(0, Level::Keyspace, "bad", Basis::Unsaid);
    assert_eq!(reply.unvalidated.as_deref(), Some("no answer in time"));
    cluster.wrote(0, Level::Keyspace, "b", Basis::Unsaid);
    let read = cluster.get(1, Level::All);
    assert_eq!(joined(&read), ["a"], "neither is joined");
    assert!(reason(&read.resolution).contains("not validated yet"), "{:?}", read.resolution);
    // The plugin answers again.
    cluster.plugin_override = knows_bad;
    cluster.run_for(60_000);
    let read = cluster.get(2, Level::All);
    assert_eq!(joined(&read), ["a b"], "the good one is joined");
    assert!(reason(&read.resolution).contains("malformed: no words"), "{:?}", read.resolution);
    assert!(cluster.notices.iter().any(|notice| matches!(notice, Notice::Quarantined { .. })));
    for node in 0..3 {
        let here = cluster.get(node, Level::One);
        assert_eq!((joined(&here), &here.resolution), (joined(&read), &read.resolution), "node {node}");
    }
    // Puts and operations still work, and the quarantined operand can be deleted alone.
    wrote(put_now(&mut cluster, 0, "c"));
    assert!(matches!(apply(&mut cluster, 0, "d", None), Outcome::Wrote(_)));
    let all =
        match cluster.request(0, Level::All, Operation::Get { want: Want::Siblings, at_least: Vec::new() }) {
            Outcome::Got(reply) => reply,
            other => panic!("{other:?}"),
        };
    let quarantined = all.siblings.iter().find(|sibling| sibling.apart.is_some()).expect("it is shown");
    let delete = Operation::Delete {
        basis: Basis::Context(quarantined.context.clone()),
        request_id: RequestId([9; 16]),
    };
    assert!(matches!(cluster.request(1, Level::All, delete), Outcome::Wrote(_)));
    cluster.run_for(3_000);
    let read = cluster.get(2, Level::All);
    assert_eq!((joined(&read), reason(&read.resolution)), (vec!["a b c d".to_owned()], ""));
}

#[test]
fn a_keyspace_may_rather_refuse_what_was_not_validated() {
    let mut cluster = Cluster::new(3);
    let settings =
        Settings { on_unvalidated: OnUnvalidated::Refuse, ..Settings::new(Policy::Lattice(named("join"))) };
    cluster.keyspace_with("k", settings);
    cluster.plugin_override = validates_nothing;
    let outcome = cluster.put(0, Level::Keyspace, "a", Basis::Unsaid);
    assert!(matches!(outcome, Outcome::Failed(Problem::Unresolved { .. })), "{outcome:?}");
    cluster.plugin_override = |_| None;
    assert!(cluster.get(0, Level::All).siblings.is_empty());
}

#[test]
fn in_a_resolver_keyspace_the_reply_says_that_the_value_was_not_validated() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Resolver(named("union")));
    cluster.plugin_override = validates_nothing;
    let reply = cluster.wrote(0, Level::Keyspace, "a", Basis::Blind);
    assert!(reply.unvalidated.is_some());
    cluster.plugin_override = |_| None;
    assert_eq!(cluster.wrote(0, Level::Keyspace, "b", Basis::Blind).unvalidated, None);
}

/// An operand that validates and joins with nothing.
fn traps_on_bad(call: &PluginCall) -> Option<MockReply> {
    match call {
        PluginCall::Merge { states, .. } if states.iter().any(is_bad) => {
            Some(MockReply::Answer(PluginAnswer::Broke("plugin trapped".into())))
        }
        _ => None,
    }
}

#[test]
fn an_operand_that_makes_joins_fail_is_found_and_the_others_are_joined() {
    let mut cluster = lattice();
    cluster.plugin_override = no_joins;
    for value in ["a", "b", "bad", "c", "d"] {
        cluster.wrote(0, Level::Keyspace, value, Basis::Unsaid);
    }
    cluster.plugin_override = traps_on_bad;
    cluster.run_for(60_000);
    let read = cluster.get(1, Level::All);
    assert_eq!(joined(&read), ["a b c d"]);
    assert!(reason(&read.resolution).contains("plugin trapped"), "{:?}", read.resolution);
}

/// The number of fragments is bounded.
#[test]
fn beyond_the_limit_a_put_is_refused_with_a_context_that_can_delete_the_operands() {
    let mut cluster = Cluster::new(3);
    let settings = Settings { siblings_max: 4, ..Settings::new(Policy::Lattice(named("join"))) };
    cluster.keyspace_with("k", settings);
    cluster.plugin_override = no_joins;
    for value in ["a", "b", "c", "d"] {
        cluster.wrote(0, Level::Keyspace, value, Basis::Unsaid);
    }
    let context = match cluster.put(0, Level::Keyspace, "e", Basis::Unsaid) {
        Outcome::Failed(Problem::OperandLimit { operands: 4, operands_max: 4, context, .. }) => context,
        other => panic!("{other:?}"),
    };
    let delete = Operation::Delete { basis: Basis::Context(context), request_id: RequestId([9; 16]) };
    assert!(matches!(cluster.request(0, Level::All, delete), Outcome::Wrote(_)));
    cluster.wrote(0, Level::Keyspace, "f", Basis::Unsaid);
    assert_eq!(joined(&cluster.get(1, Level::All)), ["f"]);
}

fn answers_too_much(call: &PluginCall) -> Option<MockReply> {
    let too_much = || MockReply::Answer(PluginAnswer::Value(Bytes::from(vec![b'x'; MERGED_BYTES_MAX + 1])));
    matches!(call, PluginCall::Merge { .. }).then(too_much)
}

/// An oversized join must not be retried on every put and read.
#[test]
fn a_merged_value_that_is_too_large_is_a_state_of_the_key_with_a_way_out() {
    let mut cluster = lattice();
    cluster.wrote(0, Level::All, "a", Basis::Unsaid);
    cluster.plugin_override = answers_too_much;
    cluster.wrote(0, Level::All, "b", Basis::Unsaid);
    let read = cluster.get(0, Level::All);
    assert!(reason(&read.resolution).starts_with("merged value too large: 4194305 bytes"));
    assert_eq!(joined(&read), ["a", "b"]);
    let joins =
        |cluster: &Cluster| cluster.nodes.iter().map(|node| node.node_services.counters.joins).sum::<u64>();
    let before = joins(&cluster);
    for value in ["c", "d", "e", "f"] {
        cluster.wrote(0, Level::All, value, Basis::Unsaid);
    }
    cluster.run_for(30_000);
    assert!(joins(&cluster) - before <= 3, "what is too large is not tried at each put");
    let views = cluster.nodes[0].node_services.counters.views;
    (0..5).for_each(|_| drop(cluster.get(0, Level::All)));
    assert!(cluster.nodes[0].node_services.counters.views - views <= 1, "nor at each read");
    cluster.plugin_override = |_| None;
    let context = cluster.get(0, Level::All).context;
    let delete = Operation::Delete { basis: Basis::Context(context), request_id: RequestId([9; 16]) };
    assert!(matches!(cluster.request(0, Level::All, delete), Outcome::Wrote(_)));
    cluster.wrote(0, Level::All, "g", Basis::Unsaid);
    assert_eq!(joined(&cluster.get(1, Level::All)), ["g"]);
}

#[test]
fn an_operation_whose_plugin_hangs_is_refused_with_nothing_done_and_stops_no_put() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.plugin_override = never_applies;
    let request_id = RequestId([7; 16]);
    let op = Bytes::from_static(b"x");
    let ticket = ClientTicket(777);
    send(
        &mut cluster,
        0,
        ticket,
        Level::One,
        Operation::Apply { op, context: None, request_id, options: Default::default() },
    );
    // The put's operand is stored alongside the state that the plugin is working on.
    wrote(put_now(&mut cluster, 0, "b"));
    assert!(!cluster.outcomes.contains_key(&ticket));
    cluster.advance(5_000);
    let outcome = cluster.outcomes.remove(&ticket);
    assert!(matches!(outcome, Some(Outcome::Failed(Problem::Unresolved { .. }))), "{outcome:?}");
    cluster.plugin_override = |_| None;
    cluster.run_for(20_000);
    let read = cluster.get(1, Level::All);
    assert_eq!(joined(&read), ["a b"], "nothing of the operation is there");
    // The late result is ignored.
    for (node, ticket, call) in std::mem::take(&mut cluster.unanswered) {
        let answer = union(call);
        cluster.queue.push_back((node, Event::PluginDone { ticket, answer }));
    }
    cluster.run();
    assert_eq!(joined(&cluster.get(1, Level::All)), ["a b"]);
    assert!(matches!(apply(&mut cluster, 0, "y", None), Outcome::Wrote(_)));
    assert_eq!(joined(&cluster.get(2, Level::All)), ["a b y"]);
}

#[test]
fn an_answer_to_an_operation_finds_puts_that_came_meanwhile_and_keeps_them() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.plugin_override = never_applies;
    let ticket = ClientTicket(777);
    let op = Bytes::from_static(b"x");
    let request_id = RequestId([7; 16]);
    send(
        &mut cluster,
        0,
        ticket,
        Level::One,
        Operation::Apply { op, context: None, request_id, options: Default::default() },
    );
    wrote(put_now(&mut cluster, 0, "b"));
    cluster.plugin_override = |_| None;
    for (node, ticket, call) in std::mem::take(&mut cluster.unanswered) {
        let answer = union(call);
        cluster.queue.push_back((node, Event::PluginDone { ticket, answer }));
    }
    cluster.run();
    assert!(matches!(cluster.outcomes.remove(&ticket), Some(Outcome::Wrote(_))));
    assert_eq!(joined(&cluster.get(2, Level::All)), ["a b x"]);
}

/// Otherwise a remove through a lagging coordinator would be acknowledged but have no effect.
#[test]
fn an_operation_with_a_context_is_applied_to_a_state_that_covers_it_or_not_at_all() {
    let mut cluster = lattice();
    cluster.isolate(2);
    let reply = cluster.wrote(0, Level::Keyspace, "a", Basis::Unsaid);
    // The lagging node cannot reach any peer, so nothing is changed.
    let stale = apply(&mut cluster, 2, "x", Some(reply.context.clone()));
    assert!(matches!(&stale, Outcome::Failed(Problem::Stale { missing }) if missing.len() == 1), "{stale:?}");
    let stale = query(&mut cluster, 2, Level::One, Some(reply.context.clone()));
    assert!(matches!(&stale, Outcome::Failed(Problem::Stale { missing }) if missing.len() == 1), "{stale:?}");
    cluster.blocked_links.clear();
    match query(&mut cluster, 2, Level::One, Some(reply.context.clone())) {
        Outcome::Queried(QueryReply { result, .. }) => assert_eq!(result, "a"),
        other => panic!("{other:?}"),
    }
    assert!(matches!(apply(&mut cluster, 2, "x", Some(reply.context)), Outcome::Wrote(_)));
    assert_eq!(joined(&cluster.get(2, Level::One)), ["a x"], "it was applied to what its client saw");
}

/// The server reports a state that the plugin cannot read as `Unresolved`, so a rejection is about the path.
#[test]
fn a_refused_query_blames_the_state_or_the_path() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.plugin_override = |call| {
        let unreadable = || PluginAnswer::Unresolved("not a state of this plugin".into());
        matches!(call, PluginCall::Query { .. }).then(|| MockReply::Answer(unreadable()))
    };
    let unresolved = Problem::plugin_failed("not a state of this plugin");
    assert_eq!(query(&mut cluster, 1, Level::One, None), Outcome::Failed(unresolved));

    cluster.plugin_override = |call| {
        let rejected =
            || PluginAnswer::Rejected { kind: "malformed".into(), message: "no such query".into() };
        matches!(call, PluginCall::Query { .. }).then(|| MockReply::Answer(rejected()))
    };
    let invalid = Problem::InvalidArgument { field: "path", reason: "no such query".into() };
    // The first node has cached its answer.
    assert_eq!(query(&mut cluster, 2, Level::One, None), Outcome::Failed(invalid));
}

/// Restarts all of four nodes without their plugin. One of them is no replica.
fn compiling() -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.keyspace("k", Policy::Lattice(named("join")));
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.built_in_compiled = false;
    (0..4).for_each(|node| cluster.boot(node));
    cluster.run_for(5_000);
    cluster
}

fn finish_compiling(cluster: &mut Cluster, node: usize) {
    let (name, version, summary) = Default::default();
    let world = World::ReplicatedType;
    let result = Ok(PluginFacts { world, name, version, summary, size_bytes: 1, checks_size: false });
    cluster.queue.push_back((node, Event::PluginLoaded { hash: named("join").hash, result }));
    cluster.run();
}

#[test]
fn a_compiling_node_says_so() {
    let mut coordinators = 0;
    for node in 0..4 {
        let mut cluster = compiling();
        cluster.plugin_works = false;
        let cause = |cluster: &mut Cluster| match query(cluster, node, Level::One, None) {
            Outcome::Failed(Problem::Unresolved { cause, .. }) => cause,
            other => panic!("{other:?}"),
        };
        assert_eq!(cause(&mut cluster), UnresolvedCause::Compiling);
        assert!(cluster.nodes[node].awaits_plugin());
        finish_compiling(&mut cluster, node);
        assert!(!cluster.nodes[node].awaits_plugin());
        coordinators += usize::from(cause(&mut cluster) != UnresolvedCause::Compiling);
    }
    assert_eq!(coordinators, 3, "the fourth node forwards to one that still compiles");
}

#[test]
fn requests_avoid_compiling_nodes() {
    for ready in [[0, 1], [2, 3]] {
        for via in 0..4 {
            let mut cluster = compiling();
            for node in ready {
                finish_compiling(&mut cluster, node);
            }
            cluster.plugin_override = |_| Some(MockReply::Hang);
            let query = Operation::Query { path: Bytes::new(), at_least: Vec::new() };
            cluster.send(via, Request::strict("k".into(), cluster.key.clone(), Level::One, query));
            put_now(&mut cluster, via, "b");
            let callers: Vec<usize> = cluster.unanswered.iter().map(|(node, ..)| *node).collect();
            assert!(callers.len() >= 2 && callers.iter().all(|node| ready.contains(node)), "{callers:?}");
        }
    }
}

/// An oversized result must be reported as too large, not as an unresolved conflict.
#[test]
fn a_query_whose_answer_is_too_large_says_so_with_both_sizes() {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster.plugin_override = |call| {
        let large = PluginAnswer::TooLarge { size_bytes: 6_163_183, limit_bytes: 4 << 20 };
        matches!(call, PluginCall::Query { .. }).then_some(MockReply::Answer(large))
    };
    let refused = Problem::TooLarge { what: "result", size_bytes: 6_163_183, limit_bytes: 4 << 20 };
    assert_eq!(query(&mut cluster, 1, Level::One, None), Outcome::Failed(refused));
}

/// Returns a cluster whose key has the value `a`.
fn lattice_with_a_value() -> Cluster {
    let mut cluster = lattice();
    wrote(put_now(&mut cluster, 0, "a"));
    cluster
}

#[test]
fn a_put_does_not_wait_for_a_join_that_hangs() {
    let mut cluster = lattice_with_a_value();
    cluster.plugin_override = hangs;
    put_now(&mut cluster, 0, "b");
    (0..20).for_each(|_| cluster.advance(5));
    assert!(!cluster.outcomes.is_empty());
}

#[test]
fn an_unvalidated_operand_is_not_joined() {
    let mut cluster = lattice_with_a_value();
    cluster.plugin_override = validates_nothing;
    cluster.wrote(0, Level::Keyspace, "bad", Basis::Unsaid);
    assert_eq!(joined(&cluster.get(0, Level::All)), ["a"]);
}

#[test]
fn an_unvalidated_operand_does_not_keep_the_others_apart() {
    let mut cluster = lattice_with_a_value();
    cluster.plugin_override = validates_nothing;
    cluster.wrote(0, Level::Keyspace, "c", Basis::Unsaid);
    cluster.plugin_override = |call| match call {
        PluginCall::Validate { value, .. } if value == "c" => Some(MockReply::Hang),
        _ => None,
    };
    cluster.wrote(0, Level::Keyspace, "b", Basis::Unsaid);
    cluster.run_for(20_000);
    match cluster.request(0, Level::One, Operation::Get { want: Want::Siblings, at_least: Vec::new() }) {
        Outcome::Got(reply) => assert_eq!(reply.siblings.len(), 2),
        other => panic!("{other:?}"),
    }
}
