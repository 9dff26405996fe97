//! Scenario tests of lattice writes that are retried across a network partition.

use crate::base::id::{ActorId, Dot, RequestId};
use crate::model::catalog::{DeleteSemantics, Policy, Settings};
use crate::model::plugin::{PluginAnswer, PluginCall, PluginOperation};
use crate::model::request::{
    ApplyOptions, Basis, Level, MergeOptions, Operation, Outcome, Problem, Request, Sloppiness, WriteReply,
};
use crate::model::target::Target;
use crate::model::version::fragments::{LATEST_WRITES_MAX, StoredAttempt};
use crate::model::version::{DotSet, FragmentValue, Fragments, Stamp, ValidationStatus};
use crate::protocol::event::Effect;
use crate::protocol::message::Message;
use crate::scenario::*;
use bytes::Bytes;
use std::cell::RefCell;
use std::rc::Rc;

const TIMEOUT_MS: u64 = 900;

/// Returns a cluster, the primaries of its key in their order, and its fallback replica.
fn cluster_with(delete_semantics: DeleteSemantics) -> (Cluster, [usize; 3], usize) {
    let mut cluster = Cluster::new(4);
    cluster
        .keyspace_with("k", Settings { delete_semantics, ..Settings::new(Policy::Lattice(named("join"))) });
    let cluster_view = cluster.nodes[0].cluster_view();
    let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
    let primaries = [0, 1, 2].map(|place| cluster.index(cluster_view.primaries(&target)[place]));
    let fallback = (0..4).find(|node| !primaries.contains(node)).unwrap();
    (cluster, primaries, fallback)
}

fn cluster() -> (Cluster, [usize; 3], usize) {
    cluster_with(DeleteSemantics::UpdateWins)
}

fn id(number: usize) -> RequestId {
    RequestId((number as u128).to_be_bytes())
}

fn add_with(number: usize, options: ApplyOptions) -> Operation {
    Operation::Apply { op: format!("w{number}").into(), context: None, request_id: id(number), options }
}

fn add(number: usize) -> Operation {
    add_with(number, ApplyOptions::default())
}

fn put(number: usize) -> Operation {
    let (value, merge) = (format!("w{number}").into(), MergeOptions::default());
    Operation::Put {
        value,
        content_type: None,
        basis: Basis::Blind,
        request_id: id(number),
        ttl_ms: None,
        base: None,
        merge,
    }
}

fn delete(context: Bytes) -> Operation {
    Operation::Delete { basis: Basis::Context(context), request_id: id(9_999) }
}

fn request(cluster: &Cluster, operation: Operation) -> Request {
    let strict = Request::strict("k".into(), cluster.key.clone(), Level::Keyspace, operation);
    Request { sloppiness: Sloppiness::Keyspace, timeout_ms: Some(TIMEOUT_MS), ..strict }
}

fn finish(cluster: &mut Cluster, node: usize, request: Request) -> Outcome {
    let ticket = cluster.send(node, request);
    loop {
        match cluster.outcomes.remove(&ticket) {
            Some(outcome) => return outcome,
            None => cluster.advance(10),
        }
    }
}

fn attempt(cluster: &mut Cluster, node: usize, operation: Operation) -> Outcome {
    finish(cluster, node, request(cluster, operation))
}

fn retry(cluster: &mut Cluster, node: usize, operation: Operation) -> WriteReply {
    wrote(finish(cluster, node, Request { retry_of_ms_ago: LATE_RETRY, ..request(cluster, operation) }))
}

fn wrote(outcome: Outcome) -> WriteReply {
    match outcome {
        Outcome::Wrote(reply) => reply,
        other => panic!("{other:?}"),
    }
}

/// Lets a node store a write, and cuts it off before it can replicate that.
fn abandon(cluster: &mut Cluster, node: usize, operation: Operation) {
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. } | Message::Hint { .. });
    assert!(matches!(attempt(cluster, node, operation), Outcome::Failed(Problem::Uncertain { .. })));
    cluster.held.clear();
    cluster.isolate(node);
    cluster.release();
}

fn healed(cluster: &mut Cluster) -> Vec<String> {
    cluster.blocked_links.clear();
    cluster.run_for(3_000);
    values(&cluster.get(0, Level::All))
}

/// Records the operations that plugins receive from now on.
fn operations(cluster: &mut Cluster) -> Rc<RefCell<Vec<PluginOperation>>> {
    let operations = Rc::new(RefCell::new(Vec::new()));
    let recorded = Rc::clone(&operations);
    cluster.watcher = Box::new(move |_, effect| {
        if let Effect::Plugin { call: PluginCall::Apply { operation, .. }, .. } = effect {
            recorded.borrow_mut().push(operation.clone());
        }
    });
    operations
}

#[test]
fn an_abandoned_attempt_stays_deleted() {
    for write in [put, add] {
        let (mut cluster, [first, second, _], _) = cluster();
        wrote(attempt(&mut cluster, first, write(1)));
        abandon(&mut cluster, first, write(2));
        retry(&mut cluster, second, write(2));
        let context = cluster.get(second, Level::One).context;
        retry(&mut cluster, second, delete(context));
        retry(&mut cluster, second, write(3));
        assert_eq!(healed(&mut cluster), ["w3"]);
    }
}

#[test]
fn a_returning_node_deletes_its_own_attempt() {
    let (mut cluster, [first, second, _], _) = cluster();
    abandon(&mut cluster, first, put(1));
    let context = retry(&mut cluster, second, put(1)).context;
    cluster.blocked_links.clear();
    assert_eq!(wrote(attempt(&mut cluster, first, delete(context))).siblings, 0);
    wrote(attempt(&mut cluster, first, put(2)));
    assert_eq!(healed(&mut cluster), ["w2"]);
}

#[test]
fn an_isolated_node_deletes_its_own_attempt() {
    for write in [put, add] {
        // A context names 16 writes.
        for later_writes in [0, 15] {
            let (mut cluster, [first, second, _], _) = cluster();
            abandon(&mut cluster, first, write(1));
            let mut context = retry(&mut cluster, second, write(1)).context;
            for number in 0..later_writes {
                wrote(attempt(&mut cluster, second, put(3 + number)));
                context = cluster.get(second, Level::One).context;
            }
            assert!(context.len() < 300, "{} bytes", context.len());
            for operation in [delete(context), write(2)] {
                let alone = Request { level: Level::One, ..request(&cluster, operation) };
                wrote(finish(&mut cluster, first, alone));
            }
            assert_eq!(healed(&mut cluster), ["w2"]);
        }
    }
}

#[test]
fn a_repeated_request_changes_no_context() {
    let (mut cluster, [first, ..], _) = cluster();
    for number in 1..LATEST_WRITES_MAX {
        wrote(attempt(&mut cluster, first, add(number)));
    }
    let before = cluster.get(first, Level::One).context;
    retry(&mut cluster, first, add(1));
    assert_eq!(cluster.get(first, Level::One).context, before);
}

#[test]
fn an_abandoned_retry_stays_deleted() {
    let (mut cluster, [first, second, _], _) = cluster();
    cluster.blocked_links.insert((first, second));
    cluster.holds = |_, message| matches!(message, Message::Hint { .. });
    wrote(attempt(&mut cluster, first, put(1)));
    abandon(&mut cluster, second, put(1));
    retry(&mut cluster, first, put(1));
    for number in 0..LATEST_WRITES_MAX {
        wrote(attempt(&mut cluster, first, put(2 + number)));
    }
    let context = cluster.get(first, Level::One).context;
    wrote(attempt(&mut cluster, first, delete(context)));
    assert!(healed(&mut cluster).is_empty());
}

#[test]
fn a_retry_after_collection_changes_nothing() {
    let (mut cluster, [first, second, _], _) = cluster();
    let stored = wrote(attempt(&mut cluster, first, add(1)));
    wrote(attempt(&mut cluster, first, delete(stored.context)));
    let cluster_view = cluster.nodes[0].cluster_view();
    let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
    cluster.run_for(30_000);
    assert!(!cluster.disks[second].contains_key(&target.storage_key));
    assert_eq!(retry(&mut cluster, second, add(1)).dot, stored.dot);
    assert!(healed(&mut cluster).is_empty());
}

#[test]
fn a_retried_delete_resets_once() {
    let (mut cluster, [first, second, _], _) = cluster_with(DeleteSemantics::DeleteWins);
    let context = wrote(attempt(&mut cluster, first, put(1))).context;
    wrote(attempt(&mut cluster, first, delete(context.clone())));
    wrote(attempt(&mut cluster, first, put(2)));
    retry(&mut cluster, second, delete(context));
    assert_eq!(healed(&mut cluster), ["w2"]);
}

#[test]
fn the_context_of_a_retry_covers_the_value() {
    let (mut cluster, [first, second, _], _) = cluster();
    wrote(attempt(&mut cluster, first, add(1)));
    wrote(attempt(&mut cluster, first, add(2)));
    let context = retry(&mut cluster, second, add(2)).context;
    assert_eq!(wrote(attempt(&mut cluster, second, delete(context))).siblings, 0);
}

#[test]
fn an_isolated_node_stores_no_operation() {
    let (mut cluster, [first, ..], _) = cluster();
    cluster.isolate(first);
    let outcome = attempt(&mut cluster, first, add(1));
    let is_refused =
        matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, .. }));
    assert!(is_refused, "{outcome:?}");
    assert!(healed(&mut cluster).is_empty());
}

#[test]
fn an_isolated_node_accepts_level_one() {
    let (mut cluster, [first, ..], _) = cluster();
    cluster.isolate(first);
    let alone = Request { level: Level::One, ..request(&cluster, add(1)) };
    assert!(wrote(finish(&mut cluster, first, alone)).missed_read_quorum);
}

#[test]
fn an_operation_goes_on_when_links_return() {
    let (mut cluster, [first, ..], _) = cluster();
    cluster.isolate(first);
    let ticket = cluster.send(first, Request { timeout_ms: Some(3_000), ..request(&cluster, add(1)) });
    cluster.run_for(1_200);
    assert_eq!(healed(&mut cluster), ["w1"]);
    wrote(cluster.outcomes.remove(&ticket).unwrap());
}

#[test]
fn a_missed_read_quorum_is_reported() {
    let strict =
        |number| add_with(number, ApplyOptions { require_read_quorum: true, ..ApplyOptions::default() });
    for is_noticed in [false, true] {
        let (mut cluster, [first, second, third], _) = cluster();
        assert!(!wrote(attempt(&mut cluster, first, strict(1))).missed_read_quorum);
        cluster.crash(second, is_noticed);
        cluster.crash(third, is_noticed);
        assert!(
            wrote(attempt(&mut cluster, first, add(2))).missed_read_quorum,
            "a fallback replica is enough"
        );
        let refused = attempt(&mut cluster, first, strict(3));
        assert!(matches!(
            refused,
            Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, .. })
        ));
        cluster.boot(second);
        cluster.boot(third);
        assert_eq!(healed(&mut cluster), ["w1 w2"]);
        assert!(retry(&mut cluster, second, add(2)).missed_read_quorum, "the retry is not applied again");
    }
}

/// Cuts the nodes of `side` off from the others, in a way that all of them notice.
fn split(cluster: &mut Cluster, side: &[usize]) {
    for &inside in side {
        for outside in (0..cluster.nodes.len()).filter(|node| !side.contains(node)) {
            cluster.blocked_links.extend([(inside, outside), (outside, inside)]);
            cluster.link(inside, outside, false);
        }
    }
    cluster.run();
}

/// Ends a `split`, and returns the key's values.
fn rejoined(cluster: &mut Cluster) -> Vec<String> {
    for (one, other) in std::mem::take(&mut cluster.blocked_links) {
        if one < other {
            cluster.link(one, other, true);
        }
    }
    healed(cluster)
}

fn attempt_alone(cluster: &mut Cluster, node: usize, operation: Operation) -> Outcome {
    finish(cluster, node, Request { level: Level::One, ..request(cluster, operation) })
}

#[test]
fn an_answer_needs_a_complete_primary() {
    let with_query =
        |number| add_with(number, ApplyOptions { query: Some(Bytes::new()), ..ApplyOptions::default() });
    let (mut cluster, [first, ..], fallback) = cluster();
    wrote(attempt(&mut cluster, first, add(1)));
    split(&mut cluster, &[fallback]);
    let refused = attempt_alone(&mut cluster, fallback, with_query(2));
    assert!(
        matches!(refused, Outcome::Failed(Problem::NotEnoughReplicas { reachable: 0, .. })),
        "{refused:?}"
    );
    wrote(attempt_alone(&mut cluster, fallback, add(3)));
    assert_eq!(rejoined(&mut cluster), ["w1 w3"]);

    split(&mut cluster, &[first, fallback]);
    assert_eq!(wrote(attempt(&mut cluster, fallback, with_query(4))).answer.unwrap().result, "w1 w3 w4");
}

/// The operation `clear` notes the missing writes in its result, as a set does. `reset` asks for them, as a counter does.
fn removes(call: &PluginCall) -> Option<MockReply> {
    let PluginCall::Apply { operation, .. } = call else { return None };
    let answer = match &operation.body[..] {
        _ if operation.missing.is_empty() => return None,
        b"clear" => PluginAnswer::Value(format!("deferred{}", operation.missing.actors()).into()),
        b"reset" => PluginAnswer::Rejected { kind: "forbidden".into(), message: String::new() },
        _ => return None,
    };
    Some(MockReply::Answer(answer))
}

#[test]
fn a_removal_needs_its_read_quorum_or_a_context() {
    for verb in ["clear", "reset"] {
        let removal = |number, context| Operation::Apply {
            op: verb.into(),
            context,
            request_id: id(number),
            options: ApplyOptions::default(),
        };
        let (mut cluster, [first, second, _], fallback) = cluster();
        cluster.plugin_override = removes;
        let context = wrote(attempt(&mut cluster, first, add(1))).context;
        split(&mut cluster, &[first, fallback]);
        wrote(attempt(&mut cluster, second, add(2)));
        let refused = attempt(&mut cluster, first, removal(3, None));
        let is_refused =
            matches!(refused, Outcome::Failed(Problem::NotEnoughReplicas { needed: 2, reachable: 1, .. }));
        assert!(is_refused, "{refused:?}");
        wrote(attempt(&mut cluster, first, add(4)));
        assert_eq!(rejoined(&mut cluster), ["w1 w2 w4"]);

        split(&mut cluster, &[first, fallback]);
        wrote(attempt(&mut cluster, first, removal(5, Some(context))));
        wrote(attempt(&mut cluster, second, removal(6, None)));
    }
}

#[test]
fn a_retried_removal_finds_its_first_attempt_without_a_read_quorum() {
    let (mut cluster, [first, second, _], fallback) = cluster();
    cluster.plugin_override = removes;
    let removal = Operation::Apply {
        op: "reset".into(),
        context: None,
        request_id: id(1),
        options: ApplyOptions::default(),
    };
    let stored = wrote(attempt(&mut cluster, first, removal.clone()));
    split(&mut cluster, &[second, fallback]);
    assert_eq!(retry(&mut cluster, second, removal).dot, stored.dot);
}

fn assert_changed(outcome: Outcome) {
    assert!(matches!(outcome, Outcome::Failed(Problem::Changed { is_conclusive: false, .. })), "{outcome:?}");
}

#[test]
fn a_delete_that_would_leave_the_value_is_refused() {
    for write in [put, add] {
        let (mut cluster, [first, second, third], fallback) = cluster();
        let context = wrote(attempt(&mut cluster, first, write(1))).context;
        // The delete's coordinator misses the next write.
        split(&mut cluster, &[first]);
        wrote(attempt(&mut cluster, second, write(2)));
        cluster.run_for(100);
        cluster.holds = |_, message| matches!(message, Message::Replicate { .. } | Message::Hint { .. });
        cluster.blocked_links.clear();
        for other in [second, third, fallback] {
            cluster.link(first, other, true);
        }
        cluster.run();
        let before = cluster.get(second, Level::One).context;
        assert_changed(attempt(&mut cluster, first, delete(context)));
        cluster.release();
        assert_eq!(healed(&mut cluster), ["w1 w2"]);
        assert_eq!(cluster.get(second, Level::All).context, before, "nothing was stored");

        wrote(attempt(&mut cluster, third, delete(before)));
        assert!(healed(&mut cluster).is_empty());
    }
}

#[test]
fn a_delete_of_an_earlier_value_is_refused() {
    let (mut cluster, [first, ..], _) = cluster();
    let context = wrote(attempt(&mut cluster, first, add(1))).context;
    let delete_as =
        |number| Operation::Delete { basis: Basis::Context(context.clone()), request_id: id(number) };
    wrote(attempt(&mut cluster, first, delete_as(2)));
    wrote(attempt(&mut cluster, first, delete_as(3)));
    wrote(attempt(&mut cluster, first, add(4)));
    assert_changed(attempt(&mut cluster, first, delete_as(5)));
}

#[test]
fn a_winning_delete_is_never_refused() {
    let (mut cluster, [first, ..], _) = cluster_with(DeleteSemantics::DeleteWins);
    let context = wrote(attempt(&mut cluster, first, add(1))).context;
    wrote(attempt(&mut cluster, first, add(2)));
    wrote(attempt(&mut cluster, first, delete(context)));
    assert!(healed(&mut cluster).is_empty());
}

#[test]
fn a_delete_stays_available_without_primaries() {
    let (mut cluster, [first, ..], fallback) = cluster();
    let context = wrote(attempt(&mut cluster, first, add(1))).context;
    split(&mut cluster, &[fallback]);
    wrote(attempt_alone(&mut cluster, fallback, delete(context)));
    assert!(rejoined(&mut cluster).is_empty());
}

#[test]
fn a_stored_delete_is_not_refused_when_it_is_retried() {
    let (mut cluster, [first, second, _], _) = cluster();
    let context = wrote(attempt(&mut cluster, first, add(1))).context;
    split(&mut cluster, &[first]);
    let stored = wrote(attempt_alone(&mut cluster, first, delete(context.clone())));
    wrote(attempt(&mut cluster, second, add(2)));
    let again = Request { retry_of_ms_ago: LATE_RETRY, ..request(&cluster, delete(context.clone())) };
    assert_changed(finish(&mut cluster, second, again));
    assert_eq!(rejoined(&mut cluster), ["w1 w2"], "a write on the other side wins");
    assert_eq!(retry(&mut cluster, second, delete(context)).dot, stored.dot);
}

fn unless_removed(mut operation: Operation, token: &Bytes) -> Operation {
    match &mut operation {
        Operation::Put { basis, .. } => *basis = Basis::UnlessRemoved(token.clone()),
        Operation::Apply { context, options, .. } => {
            *context = Some(token.clone());
            options.unless_removed = true;
        }
        other => panic!("{other:?}"),
    }
    operation
}

#[test]
fn a_removed_value_refuses_late_writes() {
    for semantics in [DeleteSemantics::UpdateWins, DeleteSemantics::DeleteWins] {
        for write in [put, add] {
            let (mut cluster, [first, second, _], fallback) = cluster_with(semantics);
            let seen = wrote(attempt(&mut cluster, first, add(1))).context;
            let guarded = |number: usize| unless_removed(write(number), &seen);
            wrote(attempt(&mut cluster, first, add(2)));
            let applied = wrote(attempt(&mut cluster, first, guarded(3)));
            let all = wrote(attempt(&mut cluster, first, add(4))).context;
            wrote(attempt(&mut cluster, second, delete(all)));
            assert_eq!(retry(&mut cluster, first, guarded(3)).dot, applied.dot);

            let late = attempt(&mut cluster, fallback, guarded(5));
            assert!(matches!(late, Outcome::Failed(Problem::Changed { .. })), "{late:?}");
            wrote(attempt(&mut cluster, first, add(6)));
            let late = attempt(&mut cluster, second, guarded(7));
            assert!(matches!(late, Outcome::Failed(Problem::Changed { .. })), "{late:?}");
            assert_eq!(healed(&mut cluster), ["w6"]);
        }
    }
}

#[test]
fn a_collected_value_differs_from_its_successor() {
    let dot = |counter| Dot { actor: ActorId(1), counter };
    let mut successor = Fragments::default();
    successor.put(
        dot(9),
        0,
        Stamp::default(),
        FragmentValue::new("new".into(), ValidationStatus::UNVALIDATED),
    );
    assert!(!successor.holds_any_of(&DotSet::single(dot(5), 0)), "also without the first write's mark");
    assert!(successor.holds_any_of(&successor.seen()));
    successor.remember(StoredAttempt {
        dot: dot(9),
        previous: 0,
        request: 1,
        expires_at: None,
        is_retry: false,
        missed_read_quorum: false,
        milestone: None,
    });
    assert!(!successor.holds_any_of(&DotSet::single(dot(5), 0)));
    let more = FragmentValue::new("more".into(), ValidationStatus::UNVALIDATED);
    successor.put(dot(10), 9, Stamp::default(), more);
    assert!(successor.holds_any_of(&DotSet::single(dot(9), 0)));
}

#[test]
fn plugins_learn_of_retries() {
    let (mut cluster, [first, second, _], _) = cluster();
    let operations = operations(&mut cluster);
    wrote(attempt(&mut cluster, first, add(1)));
    retry(&mut cluster, first, add(2));
    let with_saved_id = Request { may_be_retry: true, ..request(&cluster, add(3)) };
    wrote(finish(&mut cluster, second, with_saved_id));
    assert_eq!(Vec::from_iter(operations.take().iter().map(|it| it.is_retry)), [false, true, true]);
}

#[test]
fn plugins_learn_of_missing_writes() {
    let (mut cluster, [first, second, _], _) = cluster();
    let known = wrote(attempt(&mut cluster, first, add(1))).dot;
    cluster.isolate(first);
    let alone = Request { level: Level::One, ..request(&cluster, add(2)) };
    let unknown = wrote(finish(&mut cluster, first, alone)).dot;
    let operations = operations(&mut cluster);
    retry(
        &mut cluster,
        second,
        add_with(3, ApplyOptions { observed: vec![unknown], ..ApplyOptions::default() }),
    );
    let missing = &operations.take()[0].missing;
    assert!(missing.contains(unknown) && !missing.contains(known));
}

/// Attempts an operation that follows `dot`, and whose plugin cannot do without it.
fn attempt_after(cluster: &mut Cluster, node: usize, dot: Dot) -> Outcome {
    cluster.plugin_override = |call| {
        let rejected = PluginAnswer::Rejected { kind: "forbidden".into(), message: String::new() };
        matches!(call, PluginCall::Apply { operation, .. } if !operation.missing.is_empty())
            .then_some(MockReply::Answer(rejected))
    };
    attempt(cluster, node, add_with(2, ApplyOptions { observed: vec![dot], ..ApplyOptions::default() }))
}

#[test]
fn needed_writes_are_fetched_or_stale() {
    let (mut cluster, [first, _, third], _) = cluster();
    cluster.isolate(third);
    let alone = Request { level: Level::One, retry_of_ms_ago: LATE_RETRY, ..request(&cluster, add(1)) };
    let dot = wrote(finish(&mut cluster, third, alone)).dot;
    assert_eq!(
        attempt_after(&mut cluster, first, dot),
        Outcome::Failed(Problem::Stale { missing: vec![dot] })
    );
    assert!(values(&cluster.get(first, Level::One)).is_empty());

    cluster.blocked_links.clear();
    wrote(attempt_after(&mut cluster, first, dot));
    assert_eq!(values(&cluster.get(first, Level::One)), ["w1 w2"]);
}

#[test]
fn writes_that_no_node_has_are_not_needed() {
    let (mut cluster, [first, ..], fallback) = cluster();
    let key = std::mem::replace(&mut cluster.key, "other".into());
    let dot = wrote(attempt(&mut cluster, first, add(1))).dot;
    cluster.key = key;
    cluster.isolate(fallback);
    assert!(matches!(attempt_after(&mut cluster, first, dot), Outcome::Failed(Problem::Stale { .. })));
    cluster.blocked_links.clear();
    wrote(attempt_after(&mut cluster, first, dot));
}

#[test]
fn ids_are_forgotten_only_after_a_full_read() {
    let times_allowed = |silent: Option<usize>| {
        let (mut cluster, [first, _, third], fallback) = cluster();
        if let Some(silent) = silent {
            cluster.isolate([third, fallback][silent]);
        }
        let operations = operations(&mut cluster);
        for number in 1..100 {
            wrote(attempt(&mut cluster, first, add(number)));
        }
        operations.take().iter().filter(|operation| operation.may_forget).count()
    };
    assert_eq!(times_allowed(None), 1);
    assert_eq!(times_allowed(Some(0)), 0);
    assert_eq!(times_allowed(Some(1)), 0);
}
