//! Scenario tests of replicated types: their coordinator, queries, expiry and size limit.

use crate::base::id::{ClientTicket, Millis, RequestId};
use crate::base::key::SortRange;
use crate::model::catalog::{Change, DeleteSemantics, Policy, Settings};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::{
    ApplyOptions, Basis, Item, Level, MERGED_BYTES_MAX, Operation, Outcome, Presence, Problem, QueryAnswer,
    QueryReply, Request, Resolution, Scan, Show, Watch, WriteReply,
};
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{KeyState, codec};
use crate::protocol::event::{Effect, Event};
use crate::protocol::message::Message;
use crate::scenario::*;
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;

const WINDOW_MS: u64 = 1_000;

fn settings(ttl_ms: Option<u64>) -> Settings {
    Settings { ttl_ms, ..Settings::new(Policy::Lattice(named("join"))) }
}

/// Returns a cluster, and the primaries of its key in their order.
fn cluster_with(settings: Settings) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with("k", settings);
    let cluster_view = cluster.nodes[0].cluster_view();
    let target = Target::new(cluster_view.metadata_service.by_name("k").unwrap(), &cluster.key);
    let primaries = [0, 1, 2].map(|place| cluster.index(cluster_view.primaries(&target)[place]));
    (cluster, primaries)
}

fn operation(cluster: &Cluster, word: &str, options: ApplyOptions) -> Operation {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    Operation::Apply { op: Bytes::copy_from_slice(word.as_bytes()), context: None, request_id, options }
}

fn with_query() -> ApplyOptions {
    ApplyOptions { query: Some(Bytes::new()), ..ApplyOptions::default() }
}

fn wrote(outcome: Outcome) -> WriteReply {
    match outcome {
        Outcome::Wrote(reply) => reply,
        other => panic!("{other:?}"),
    }
}

/// Adds a word at one replica, and returns the answer to its query.
fn add(cluster: &mut Cluster, node: usize, word: &str) -> QueryAnswer {
    let operation = operation(cluster, word, with_query());
    *wrote(cluster.request(node, Level::One, operation)).answer.expect("an answer")
}

fn query(cluster: &mut Cluster, node: usize, path: &'static str) -> QueryReply {
    match cluster.request(node, Level::All, Operation::Query { path: path.into(), at_least: Vec::new() }) {
        Outcome::Queried(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn stored(cluster: &Cluster, node: usize) -> Option<KeyState> {
    let id = cluster.nodes[node].cluster_view().metadata_service.by_name("k")?.id;
    Some(codec::state(cluster.disks[node].get(&storage_key::object(id, &cluster.key))?).unwrap())
}

/// Counts the plugin calls from now on that `counts` selects.
fn count_calls(cluster: &mut Cluster, counts: fn(&PluginCall) -> bool) -> Rc<Cell<usize>> {
    let calls = Rc::new(Cell::new(0));
    let counted = Rc::clone(&calls);
    cluster.watcher = Box::new(move |_, effect| {
        if matches!(effect, Effect::Plugin { call, .. } if counts(call)) {
            counted.set(counted.get() + 1);
        }
    });
    calls
}

/// Cuts a node off, or reconnects it, in a way that the nodes notice.
fn set_connected(cluster: &mut Cluster, node: usize, is_connected: bool) {
    cluster.blocked_links.clear();
    if !is_connected {
        cluster.isolate(node);
    }
    for other in (0..3).filter(|other| *other != node) {
        cluster.link(node, other, is_connected);
    }
    cluster.run();
}

fn shown(items: &[Item]) -> Vec<String> {
    items.iter().flat_map(|item| values(item.got.as_deref().unwrap().as_ref().unwrap())).collect()
}

#[test]
fn concurrent_operations_need_no_merge() {
    let (mut cluster, _) = cluster_with(settings(None));
    let merges = count_calls(&mut cluster, |call| matches!(call, PluginCall::Merge { .. }));
    for number in 0..12 {
        let operation = operation(&cluster, &format!("w{number}"), with_query());
        let request = Request::strict("k".into(), cluster.key.clone(), Level::Quorum, operation);
        let ticket = ClientTicket(cluster.next_ticket);
        cluster.next_ticket += 1;
        cluster.queue.push_back((number % 3, Event::Client { ticket, request }));
    }
    cluster.run();
    let words = |outcome| wrote(outcome).answer.unwrap().result.split(|byte| *byte == b' ').count();
    let mut totals = Vec::from_iter(std::mem::take(&mut cluster.outcomes).into_values().map(words));
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter(1..=12), "each answer shows the state right after its operation");
    assert_eq!(merges.get(), 0);
}

#[test]
fn a_dead_coordinator_is_replaced() {
    let (mut cluster, [first, _, third]) = cluster_with(settings(None));
    add(&mut cluster, third, "a");
    cluster.crash(first, true);
    assert_eq!(add(&mut cluster, third, "b").result, "a b");
}

#[test]
fn an_operation_sees_what_its_coordinator_missed() {
    let (mut cluster, [first, second, _]) = cluster_with(settings(None));
    set_connected(&mut cluster, first, false);
    add(&mut cluster, second, "missed");
    // Hints and read repairs do not arrive.
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. } | Message::Hint { .. });
    set_connected(&mut cluster, first, true);
    assert_eq!(add(&mut cluster, first, "next").result, "missed next");
}

#[test]
fn operations_share_reads_and_keep_their_order() {
    let (mut cluster, [first, ..]) = cluster_with(settings(None));
    add(&mut cluster, first, "a");
    let reads_before = cluster.nodes[first].node_services.counters.reads;
    cluster.holds = |_, message| matches!(message, Message::Read { .. });
    let tickets = ["b", "c", "d", "e"].map(|word| {
        let operation = operation(&cluster, word, with_query());
        cluster.send(first, Request::strict("k".into(), cluster.key.clone(), Level::Quorum, operation))
    });
    cluster.release();
    let answers = tickets.map(|it| wrote(cluster.outcomes.remove(&it).unwrap()).answer.unwrap().result);
    assert_eq!(answers, ["a b", "a b c", "a b c d", "a b c d e"]);
    assert_eq!(cluster.nodes[first].node_services.counters.reads - reads_before, 2);
}

#[test]
fn an_operation_goes_on_without_its_read() {
    let (mut cluster, [first, ..]) = cluster_with(settings(None));
    cluster.holds = |_, message| matches!(message, Message::Read { .. });
    let operation = operation(&cluster, "a", with_query());
    let ticket =
        cluster.send(first, Request::strict("k".into(), cluster.key.clone(), Level::Quorum, operation));
    // The read stays unanswered, but the probes that follow it get through.
    while cluster.held.len() < 2 {
        cluster.advance(10);
    }
    cluster.holds = |_, _| false;
    cluster.run_for(5_000);
    let reply = wrote(cluster.outcomes.remove(&ticket).unwrap());
    assert!(reply.missed_read_quorum);
    assert_eq!(reply.answer.unwrap().result, "a");
}

#[test]
fn a_hung_coordinator_is_avoided_for_a_while() {
    let (mut cluster, [first, second, _]) = cluster_with(settings(None));
    cluster.plugin_override = |call| matches!(call, PluginCall::Apply { .. }).then_some(MockReply::Hang);
    let retried = operation(&cluster, "a", with_query());
    let request = Request::strict("k".into(), cluster.key.clone(), Level::Quorum, retried.clone());
    let ticket = cluster.send(second, request);
    cluster.run_for(5_000);
    assert!(matches!(cluster.outcomes.remove(&ticket), Some(Outcome::Failed(_))));
    assert_eq!(cluster.unanswered[0].0, first);
    cluster.plugin_override = |_| None;
    let actor_of = |cluster: &Cluster, node: usize| cluster.nodes[node].last_dot().actor;
    assert_eq!(wrote(cluster.request(second, Level::Quorum, retried)).dot.actor, actor_of(&cluster, second));
    cluster.run_for(11_000);
    let later = operation(&cluster, "b", with_query());
    assert_eq!(wrote(cluster.request(second, Level::Quorum, later)).dot.actor, actor_of(&cluster, first));
}

#[test]
fn a_query_is_cached_until_its_input_changes() {
    let (mut cluster, _) = cluster_with(settings(None));
    add(&mut cluster, 0, "a");
    let calls = count_calls(&mut cluster, |call| matches!(call, PluginCall::Query { .. }));
    for path in ["", "", "other", "", "other"] {
        assert_eq!(query(&mut cluster, 0, path).result, "a");
    }
    assert_eq!(calls.get(), 2);
    cluster.wrote(1, Level::All, "b", Basis::Unsaid);
    assert_eq!(query(&mut cluster, 0, "").result, "a b");
    cluster.update(Change { plugin_config: Some("{}".into()), ..Change::default() });
    query(&mut cluster, 0, "");
    assert_eq!(calls.get(), 4);
}

#[test]
fn a_failed_query_stores_nothing() {
    let (mut cluster, _) = cluster_with(settings(None));
    add(&mut cluster, 0, "a");
    cluster.plugin_override = |call| {
        let rejected = PluginAnswer::Rejected { kind: "malformed".into(), message: "no such query".into() };
        matches!(call, PluginCall::Query { .. }).then_some(MockReply::Answer(rejected))
    };
    let refused = cluster.request(0, Level::All, operation(&cluster, "b", with_query()));
    assert!(
        matches!(refused, Outcome::Failed(Problem::InvalidArgument { field: "query", .. })),
        "{refused:?}"
    );
    cluster.plugin_override = |_| None;
    assert_eq!(add(&mut cluster, 0, "c").result, "a c");
}

#[test]
fn a_retry_gets_an_answer() {
    let (mut cluster, _) = cluster_with(settings(Some(WINDOW_MS)));
    let retried = operation(&cluster, "a", with_query());
    let first = wrote(cluster.request(0, Level::All, retried.clone()));
    add(&mut cluster, 0, "b");
    let again = wrote(cluster.request(1, Level::All, retried.clone()));
    assert_eq!((again.dot, again.answer.unwrap().result), (first.dot, "a b".into()));
    cluster.run_for(WINDOW_MS);
    add(&mut cluster, 0, "c");
    assert_eq!(wrote(cluster.request(2, Level::All, retried)).answer.unwrap().presence, Presence::Deleted);
    assert_eq!(query(&mut cluster, 0, "").result, "c");
}

#[test]
fn each_window_starts_empty() {
    for delete_semantics in [DeleteSemantics::UpdateWins, DeleteSemantics::DeleteWins] {
        let (mut cluster, _) = cluster_with(Settings { delete_semantics, ..settings(Some(WINDOW_MS)) });
        let ends = Some(cluster.now.after(WINDOW_MS));
        assert_eq!(add(&mut cluster, 0, "a").expires_at, ends);
        cluster.run_for(WINDOW_MS - 50);
        assert_eq!(add(&mut cluster, 1, "b").expires_at, ends);
        assert_eq!(query(&mut cluster, 2, "").expires_at, ends);
        assert_eq!(cluster.get(2, Level::All).siblings[0].expires_at, ends);
        cluster.advance(50);
        assert_eq!(query(&mut cluster, 2, "").presence, Presence::Deleted);
        assert_eq!(cluster.get(2, Level::All).presence, Presence::Deleted);
        assert_eq!(cluster.list(0, Level::All, 10), Ok(Vec::new()));
        assert_eq!(add(&mut cluster, 2, "c").result, "c");
        let Some(KeyState::Lattice(state)) = stored(&cluster, 0) else { panic!("the key is stored") };
        assert_eq!((state.len(), state.epoch), (1, 0));
    }
}

#[test]
fn a_value_expires_with_its_last_put() {
    let (mut cluster, _) = cluster_with(settings(Some(WINDOW_MS)));
    cluster.wrote(0, Level::All, "a", Basis::Unsaid);
    cluster.run_for(WINDOW_MS / 2);
    cluster.wrote(1, Level::All, "b", Basis::Unsaid);
    cluster.run_for(WINDOW_MS - 50);
    assert_eq!(values(&cluster.get(2, Level::All)), ["a b"]);
    cluster.advance(50);
    cluster.wrote(1, Level::All, "c", Basis::Unsaid);
    assert_eq!(values(&cluster.get(2, Level::All)), ["c"]);
}

/// A replica whose clock is behind still counts in the old window when the new one reaches it.
#[test]
fn a_slow_clock_joins_no_old_window() {
    let (mut cluster, [first, _, slow]) = cluster_with(settings(Some(WINDOW_MS)));
    add(&mut cluster, first, "old");
    cluster.ahead_ms[slow] = -100;
    cluster.run_for(WINDOW_MS);
    set_connected(&mut cluster, slow, false);
    assert_eq!(add(&mut cluster, slow, "late").result, "late old");
    assert_eq!(add(&mut cluster, first, "new").result, "new");
    set_connected(&mut cluster, slow, true);
    query(&mut cluster, slow, "");
    cluster.run_for(WINDOW_MS / 2);
    assert_eq!(query(&mut cluster, first, "").result, "new");
}

#[test]
fn a_skewed_node_leaves_expiring_keys_to_others() {
    let (mut cluster, [first, second, _]) = cluster_with(settings(None));
    let expiring = ApplyOptions { ttl_ms: Some(3_600_000), ..ApplyOptions::default() };
    wrote(cluster.request(first, Level::All, operation(&cluster, "a", expiring)));
    cluster.ahead_ms[first] = 60_000;
    cluster.run_for(3_000);
    let refused = cluster.request(first, Level::All, operation(&cluster, "b", with_query()));
    assert!(matches!(refused, Outcome::Failed(Problem::ClockSkew { .. })), "{refused:?}");
    assert_eq!(add(&mut cluster, second, "c").result, "a c");
}

#[test]
fn an_expired_key_is_collected_and_can_be_written_again() {
    let (mut cluster, _) = cluster_with(settings(Some(WINDOW_MS)));
    add(&mut cluster, 0, "a");
    cluster.run_for(15_000);
    assert_eq!([0, 1, 2].map(|node| stored(&cluster, node)), [None, None, None]);
    assert_eq!(add(&mut cluster, 0, "b").result, "b");
    assert_eq!(query(&mut cluster, 1, "").result, "b");
}

#[test]
fn a_record_keeps_its_deadline() {
    let (mut cluster, _) = cluster_with(settings(Some(WINDOW_MS)));
    let ends = add(&mut cluster, 0, "a").expires_at.unwrap();
    let Some(KeyState::Lattice(state)) = stored(&cluster, 0) else { panic!("the key is stored") };
    let later = KeyState::Lattice(state.with_later_expiry(5));
    assert_eq!(later.values_expire_at(), Some(Millis(ends.0 + 5)));
    assert_ne!(later.digest(), KeyState::Lattice(state).digest());
    assert!(codec::is_sound(&codec::record(&later)));
}

#[test]
fn a_scan_shows_answers() {
    let (mut cluster, _) = cluster_with(settings(None));
    for number in 0..70 {
        cluster.key = format!("key {number}").into();
        add(&mut cluster, 0, "a");
    }
    cluster.plugin_override = |call| match call {
        PluginCall::Query { path, .. } => Some(MockReply::Answer(PluginAnswer::Value(path.clone()))),
        _ => None,
    };
    for bytes_max in [1, 1 << 20] {
        let scan =
            Scan { limit: 100, show: Show::Values { bytes_max }, query: Some("q".into()), ..Scan::default() };
        assert_eq!(shown(&cluster.scan(1, Level::Quorum, "", scan).unwrap()), ["q"; 70]);
    }
}

#[test]
fn a_watch_reports_an_expiry() {
    for query in [None, Some(Bytes::new())] {
        let (mut cluster, _) = cluster_with(settings(Some(WINDOW_MS)));
        cluster.nodes.iter_mut().for_each(|node| node.node_services.config.collect_period_ms = 0);
        add(&mut cluster, 0, "a");
        let mut cursor = Bytes::new();
        // The second request is forwarded to the node of its cursor.
        for (node, expected) in [(0, &["a"][..]), (1, &[])] {
            let watch = Watch {
                sort: SortRange::only(b""),
                cursor,
                wait_ms: 60_000,
                query: query.clone(),
                may_use_reserve: false,
            };
            let Outcome::Watched(reply) = cluster.request(node, Level::Quorum, Operation::Watch(watch))
            else {
                panic!("the watch failed");
            };
            assert_eq!(reply.items.len(), 1);
            assert_eq!(shown(&reply.items), expected);
            cursor = reply.cursor;
        }
    }
}

#[test]
fn a_put_that_would_exceed_the_limit_is_refused() {
    let (mut cluster, _) = cluster_with(settings(None));
    let large = |letter: &str| letter.repeat(900_000);
    for (node, letter) in [(0, "a"), (1, "b"), (2, "c"), (0, "d")] {
        cluster.wrote(node, Level::All, &large(letter), Basis::Unsaid);
    }
    let refused =
        Problem::TooLarge { what: "state", size_bytes: 4_500_004, limit_bytes: MERGED_BYTES_MAX as u64 };
    assert_eq!(cluster.put(1, Level::All, &large("e"), Basis::Unsaid), Outcome::Failed(refused));
    // This put adds nothing, so it fits. Its context must not cover what its client has not seen.
    let context = cluster.wrote(1, Level::All, &large("a"), Basis::Unsaid).context;
    let delete = Operation::Delete { basis: Basis::Context(context), request_id: RequestId([9; 16]) };
    let refused = cluster.request(0, Level::All, delete);
    assert!(matches!(refused, Outcome::Failed(Problem::Changed { .. })), "{refused:?}");
    wrote(cluster.request(2, Level::All, operation(&cluster, "f", ApplyOptions::default())));
    assert_eq!(query(&mut cluster, 0, "").result.len(), 4 * 900_001 + 1);
}

/// Returns a cluster whose plugin limits a state by its content: it rejects a merge with the word `huge`.
fn limited_by_content() -> (Cluster, [usize; 3]) {
    let (mut cluster, primaries) = cluster_with(settings(None));
    for node in &mut cluster.nodes {
        node.node_services.config.size_checking = vec![named("join").hash];
    }
    cluster.plugin_override = rejects_huge;
    (cluster, primaries)
}

fn rejects_huge(call: &PluginCall) -> Option<MockReply> {
    let rejected = PluginAnswer::Rejected { kind: "too-large".into(), message: "no room".into() };
    matches!(call, PluginCall::Merge { states, .. } if states.contains(&"huge".into()))
        .then_some(MockReply::Answer(rejected))
}

fn hangs_in_validation(call: &PluginCall) -> Option<MockReply> {
    matches!(call, PluginCall::Validate { .. }).then_some(MockReply::Hang)
}

fn send_put(cluster: &mut Cluster, node: usize, word: &'static str) -> ClientTicket {
    let request_id = RequestId(u128::from(cluster.next_ticket).to_be_bytes());
    let (value, basis, merge) = (word.into(), Basis::Unsaid, Default::default());
    let put =
        Operation::Put { value, content_type: None, basis, request_id, ttl_ms: None, base: None, merge };
    let request = Request::strict("k".into(), cluster.key.clone(), Level::Quorum, put);
    cluster.send(node, request)
}

#[test]
fn of_two_short_puts_that_do_not_merge_one_is_refused() {
    let (mut cluster, [_, second, third]) = limited_by_content();
    let tickets = [send_put(&mut cluster, second, "a"), send_put(&mut cluster, third, "huge")];
    cluster.run_for(100);
    let [stored, refused] = tickets.map(|ticket| cluster.outcomes.remove(&ticket).unwrap());
    let dot = wrote(stored).dot;
    assert!(matches!(refused, Outcome::Failed(Problem::InvalidValue { .. })), "{refused:?}");
    assert_eq!(cluster.wrote(third, Level::All, "b", Basis::Unsaid).dot.actor, dot.actor, "one coordinator");
    let read = query(&mut cluster, second, "");
    assert!(!matches!(read.resolution, Resolution::Unresolved { .. }), "{read:?}");
    assert_eq!(read.result, "a b");
}

#[test]
fn a_put_that_is_merged_first_awaits_a_slow_validation() {
    let (mut cluster, [first, ..]) = limited_by_content();
    cluster.wrote(first, Level::All, "a", Basis::Unsaid);
    let mut put = |word, answer: Option<PluginAnswer>| {
        cluster.plugin_override = hangs_in_validation;
        let ticket = send_put(&mut cluster, first, word);
        cluster.run_for(1_500);
        assert!(!cluster.outcomes.contains_key(&ticket));
        cluster.plugin_override = rejects_huge;
        if let (Some((node, ticket, _)), Some(answer)) = (cluster.unanswered.pop(), answer) {
            cluster.queue.push_back((node, Event::PluginDone { ticket, answer }));
        }
        cluster.run_for(1_000);
        cluster.outcomes.remove(&ticket).unwrap()
    };
    assert_eq!(wrote(put("b", Some(PluginAnswer::Valid))).unvalidated, None);
    let refused = put("huge", Some(PluginAnswer::Valid));
    assert!(matches!(refused, Outcome::Failed(Problem::InvalidValue { .. })), "{refused:?}");
    assert_eq!(put("c", None), Outcome::Failed(Problem::plugin_timed_out()));
    assert_eq!(query(&mut cluster, first, "").result, "a b");
}

#[test]
fn a_put_that_merges_but_does_not_fit_is_refused() {
    let (mut cluster, [first, ..]) = limited_by_content();
    cluster.plugin_override = |call| {
        let PluginCall::Fits { state, .. } = call else { return None };
        let rejected = PluginAnswer::Rejected { kind: "too-large".into(), message: String::new() };
        state.ends_with(b"large").then_some(MockReply::Answer(rejected))
    };
    for word in ["a", "b"] {
        cluster.wrote(first, Level::All, word, Basis::Unsaid);
    }
    let refused = cluster.put(first, Level::All, "large", Basis::Unsaid);
    assert!(matches!(refused, Outcome::Failed(Problem::InvalidValue { .. })), "{refused:?}");
    assert_eq!(query(&mut cluster, first, "").result, "a b");
}
