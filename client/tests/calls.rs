//! Tests of client calls, one behavior each.

use crate::fake::{Answer, Node, nodes, topology};
use bytes::Bytes;
use futures::TryStreamExt;
use merganser_client::{
    Builder, Client, Context, Entry, Error, KEY_BYTES_MAX, RequestId, State, Write, WriteEffect, WriteId,
    proto::{self as v1, pipeline_request::Request as Asked, problem::Detail},
};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;

/// The tests count what each node has seen, so a pause must cause neither a hedged read nor early failover.
fn builder() -> Builder {
    Client::builder().attempt_timeout(Duration::from_secs(3)).hedge_after(Duration::MAX)
}

async fn client(nodes: &[Node]) -> Client {
    builder().connect(nodes.iter().map(|node| node.address.clone())).await.unwrap()
}

async fn pipelined(nodes: &[Node]) -> Client {
    let addresses = nodes.iter().map(|node| node.address.clone());
    builder().pipelined(true).connect(addresses).await.unwrap()
}

fn uncertain() -> Answer {
    let dot = Some(v1::Dot { actor: 5, counter: 77 });
    Answer::Problem(Code::DeadlineExceeded, Detail::Uncertain(v1::Uncertain { dot, ..Default::default() }))
}

fn few() -> Answer {
    let detail = v1::NotEnoughReplicas { needed: 2, reachable: 1, ..Default::default() };
    Answer::Problem(Code::Unavailable, Detail::NotEnoughReplicas(detail))
}

/// Returns the request ids of all puts that a node received.
fn ids(node: &Node) -> Vec<Bytes> {
    let id = |asked: &Asked| match asked {
        Asked::Put(put) => Some(put.request_id.clone()),
        _ => None,
    };
    node.seen().iter().filter_map(id).collect()
}

#[tokio::test]
async fn a_request_goes_straight_to_the_primary_of_its_key() {
    let nodes = nodes(["a", "b", "c"]).await;
    let client = client(&nodes[..1]).await;
    let carts = client.keyspace("carts");
    for key in 0..30 {
        carts.get(format!("key-{key}")).await.unwrap();
    }
    let mut total = 0;
    for node in &nodes {
        for asked in node.seen() {
            let Asked::Get(get) = asked else { panic!("expected only gets") };
            let topology = client.topology();
            assert_eq!(topology.primaries("carts", &get.key)[0].name, node.name);
            total += 1;
        }
        assert!(!node.seen().is_empty(), "thirty keys reach every node");
    }
    assert_eq!(total, 30, "one hop each");
}

#[tokio::test]
async fn a_node_that_reaches_too_few_replicas_is_asked_last() {
    let refused = || Answer::Plain(Code::InvalidArgument);
    let broken = || Answer::Plain(Code::Internal);
    let rows = [
        ("the other node succeeds", vec![few()], vec![], 1, "other"),
        ("the other node refuses the request", vec![few()], vec![refused()], 1, "other"),
        ("the other node also reaches too few", vec![few()], vec![few()], 1, "primary"),
        ("an error does not restore the rank", vec![few(), refused()], vec![broken()], 2, "other"),
        ("a success restores the rank", vec![few()], vec![broken()], 2, "primary"),
    ];
    for (why, of_primary, of_other, gets, expected) in rows {
        let mut nodes = nodes(["a", "b"]).await;
        let client = client(&nodes).await;
        nodes.sort_by_key(|node| node.name != client.topology().primaries("carts", b"k")[0].name);
        let ([primary, other], carts) = (&nodes, client.keyspace("carts"));
        primary.script(of_primary);
        for _ in 1..gets {
            carts.get("k").await.unwrap();
        }
        other.script(of_other);
        drop(carts.get("k").await);
        let answered_by = carts.get("k").await.unwrap().acks().replicas.clone();
        assert_eq!(if answered_by == [primary.name] { "primary" } else { "other" }, expected, "{why}");
    }
}

#[tokio::test]
async fn a_write_is_retried_with_the_same_request_id_on_whatever_node() {
    let nodes = nodes(["a", "b"]).await;
    for node in &nodes {
        node.script([Answer::Plain(Code::Unavailable), uncertain(), few()]);
    }
    let written = client(&nodes).await.keyspace("carts").put_blind("k", "v").await.unwrap();
    assert_eq!(written.siblings, 1);
    let ids: Vec<Bytes> = nodes.iter().flat_map(ids).collect();
    assert!(ids.len() >= 4, "{}", ids.len());
    assert_eq!(ids[0].len(), 16);
    assert!(ids.iter().all(|id| *id == ids[0]));
}

#[tokio::test]
async fn every_attempt_of_a_write_says_until_when_it_counts_by_the_time_of_its_node() {
    let began = std::time::Instant::now();
    let nodes = nodes(["a", "b"]).await;
    for node in &nodes {
        node.restart();
        node.script([few()]);
    }
    for client in [client(&nodes).await, pipelined(&nodes).await] {
        let carts = client.keyspace("carts");
        carts.put_blind("k", "v").await.unwrap();
        carts.delete_blind("k").await.unwrap();
        carts.apply("k", "+1").await.unwrap();
        let blind = |key: &'static str| Write::PutBlind { key: key.into(), value: "v".into() };
        for written in carts.batch_write([blind("k"), blind("l")]).await {
            written.unwrap();
        }
    }
    // While a reply is due, each client also probes its node five times a second.
    let probes = 2 * (began.elapsed().as_millis() as u32 / 200);
    let mut writes = 0;
    for node in &nodes {
        assert!(
            (1..=2 + probes).contains(&node.now_calls()),
            "each client fetches a node's clock once, if it writes to that node"
        );
        for asked in node.seen() {
            let (until, timeout_ms) = match asked {
                Asked::Put(put) => (put.until, put.timeout_ms),
                Asked::Delete(delete) => (delete.until, delete.timeout_ms),
                Asked::Apply(apply) => (apply.until, apply.timeout_ms),
                _ => panic!("expected only writes"),
            };
            let until = until.expect("a write has a deadline");
            assert_eq!(until.session, node.now().session);
            // The fake node's clock is frozen, but the client assumes that it advances.
            let beyond_ms = until.running_ms.abs_diff(timeout_ms.into());
            assert!(beyond_ms < 2_000, "the deadline matches the attempt's timeout: {beyond_ms}");
            writes += 1;
        }
    }
    assert!(writes >= 10, "{writes}");
}

#[tokio::test]
async fn a_node_that_was_started_again_is_asked_for_its_time_anew() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    carts.put_blind("k", "v").await.unwrap();
    node.restart();
    let written = carts.put_blind("k", "w").await.unwrap();
    assert_eq!((written.attempts, node.now_calls(), node.seen().len()), (Some(1), 2, 2));
}

#[tokio::test]
async fn two_writes_have_two_request_ids() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    carts.put_blind("k", "v").await.unwrap();
    carts.put_blind("k", "v").await.unwrap();
    assert_ne!(ids(&node)[0], ids(&node)[1]);
}

#[tokio::test]
async fn a_primary_that_refuses_connections_is_passed_over() {
    let [live, unlisted] = nodes(["live", "told"]).await;
    // The topology lists an address at which nothing listens.
    let nowhere = merganser_launcher::Port::any().unwrap().leak().to_string();
    live.set_topology(topology([("dead", nowhere), ("live", live.address.clone())].into_iter()));
    let client = client(std::slice::from_ref(&live)).await;
    let carts = client.keyspace("carts");
    for key in 0..10 {
        carts.put_blind(format!("key-{key}"), "v").await.unwrap();
    }
    assert_eq!(ids(&live).len(), 10);
    assert!(unlisted.seen().is_empty(), "a node outside the topology is not contacted");
}

#[tokio::test]
async fn what_another_attempt_cannot_cure_is_told_at_once_with_its_facts() {
    let [node] = nodes(["a"]).await;
    let limit =
        v1::SiblingLimit { siblings: 64, limit: 64, context: "all of them".into(), ..Default::default() };
    node.script([Answer::Problem(Code::ResourceExhausted, Detail::SiblingLimit(limit))]);
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    match carts.put_blind("k", "v").await {
        Err(Error::SiblingLimit { siblings: 64, limit: 64, context, .. }) => {
            assert_eq!(context.as_bytes(), b"all of them");
            carts.put("k", "settled", &context).await.unwrap();
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(node.seen().len(), 2);
}

#[tokio::test]
async fn a_write_that_may_have_happened_stays_uncertain_and_can_be_retried_as_itself() {
    let [node] = nodes(["a"]).await;
    node.script([uncertain(), Answer::Plain(Code::FailedPrecondition)]);
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    let Err(Error::Uncertain(facts)) = carts.put_blind("k", "v").await else { panic!("it is uncertain") };
    assert_eq!(facts.dot.unwrap().counter, 77);
    facts.retry().await.unwrap();
    let ids = ids(&node);
    assert_eq!(ids.len(), 3);
    assert!(ids.iter().all(|id| *id == ids[0]));
}

#[tokio::test]
async fn a_reply_too_large_for_a_message_comes_as_a_stream() {
    let [node] = nodes(["a"]).await;
    let detail = v1::TooLarge { what: "reply".into(), size_bytes: 70 << 20, limit_bytes: 4 << 20 };
    for client in [client(std::slice::from_ref(&node)).await, pipelined(std::slice::from_ref(&node)).await] {
        node.script([Answer::Problem(Code::ResourceExhausted, Detail::TooLarge(detail.clone()))]);
        let entry = client.keyspace("carts").get("k").await.unwrap();
        let values: Vec<_> = entry.siblings().iter().map(|sibling| sibling.value().unwrap()).collect();
        assert_eq!(values, ["hello", "world"]);
        assert_eq!(entry.context().as_bytes(), b"streamed");
        assert_eq!(entry.value().unwrap_err().code(), "unresolved");
    }
}

#[tokio::test]
async fn an_entry_carries_its_context_from_read_to_write_to_write() {
    let [node] = nodes(["a"]).await;
    let mut entry = client(std::slice::from_ref(&node)).await.keyspace("carts").get("k").await.unwrap();
    assert_eq!(entry.value().unwrap().unwrap(), "found");
    entry.put("one").await.unwrap();
    assert_eq!(entry.value().unwrap().unwrap(), "one");
    entry.put("two").await.unwrap();
    entry.delete().await.unwrap();
    assert_eq!((entry.state(), entry.value().unwrap()), (State::Deleted, None));
    let contexts: Vec<Bytes> = node
        .seen()
        .into_iter()
        .filter_map(|asked| match asked {
            Asked::Put(put) => Some(put.context),
            Asked::Delete(delete) => Some(delete.context),
            _ => None,
        })
        .collect();
    assert_eq!(contexts, ["a-1", "a-2", "a-3"]);
    assert_eq!(*entry.context(), Context::from_bytes("a-4"));
}

#[tokio::test]
async fn an_entry_retries_its_uncertain_write_and_takes_over_its_context() {
    let [node] = nodes(["a"]).await;
    let mut entry = client(std::slice::from_ref(&node)).await.keyspace("carts").get("k").await.unwrap();
    assert!(entry.retry().await.is_none());
    node.script([uncertain(), Answer::Plain(Code::FailedPrecondition)]);
    assert_eq!(entry.put("one").await.unwrap_err().code(), "uncertain");
    assert_eq!(entry.context().as_bytes(), b"a-1", "nothing is known of the write yet");
    entry.retry().await.unwrap().unwrap();
    assert_eq!(entry.value().unwrap().unwrap(), "one");
    assert_eq!(entry.context().as_bytes(), b"a-4");
    assert!(entry.retry().await.is_none());
}

#[tokio::test]
async fn an_entry_completes_a_dropped_write() {
    let [node] = nodes(["a"]).await;
    let mut entry = client(std::slice::from_ref(&node)).await.keyspace("carts").get("k").await.unwrap();
    assert!(futures::FutureExt::now_or_never(entry.put("one")).is_none());
    entry.put("two").await.unwrap();
    let seen = node.seen();
    let [.., Asked::Put(one), Asked::Put(two)] = &seen[..] else { panic!("{seen:?}") };
    assert_eq!([&one.value, &two.value], ["one", "two"]);
    assert_ne!(one.context, two.context);
}

#[tokio::test]
async fn an_entry_forgets_a_write_dropped_in_the_queue() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    let mut entry = carts.get("k").await.unwrap();
    let mut gets: Vec<_> = (0..300).map(|_| Box::pin(carts.get("k"))).collect();
    for get in &mut gets {
        assert!(futures::FutureExt::now_or_never(get).is_none());
    }
    assert!(futures::FutureExt::now_or_never(entry.put("one")).is_none());
    assert!(entry.retry().await.is_none());
}

#[tokio::test]
async fn unpolled_requests_hold_up_no_other() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    let mut gets: Vec<_> = (0..300).map(|_| Box::pin(carts.get("k"))).collect();
    for get in &mut gets {
        assert!(futures::FutureExt::now_or_never(get).is_none());
    }
    carts.put_blind("k", "v").await.unwrap();
}

#[tokio::test]
async fn pipelined_replies_find_their_requests_in_any_order() {
    let [node] = nodes(["a"]).await;
    let carts = pipelined(std::slice::from_ref(&node)).await.keyspace("carts");
    let (get, put, query) = tokio::join!(carts.get("k"), carts.put_blind("k", "v"), carts.query("k", "path"));
    assert_eq!(get.unwrap().value().unwrap().unwrap(), "found");
    assert_eq!(put.unwrap().siblings, 1);
    assert_eq!(query.unwrap().result, "42");
}

#[tokio::test]
async fn one_poll_of_join_all_starts_all_requests() {
    let [node] = nodes(["a"]).await;
    let carts = pipelined(std::slice::from_ref(&node)).await.keyspace("carts");
    carts.get("opens the stream").await.unwrap();
    // `join_all` yields when its futures wake themselves, and the requests would then be sent one by one.
    let started = std::cell::Cell::new(0);
    let get = async |_| {
        started.set(started.get() + 1);
        carts.get("k").await
    };
    let mut all = std::pin::pin!(futures::future::try_join_all((0..64).map(get)));
    assert!(futures::poll!(&mut all).is_pending());
    assert_eq!(started.get(), 64);
    assert_eq!(all.await.unwrap().len(), 64);
}

#[tokio::test]
async fn a_pipeline_that_breaks_is_opened_again_and_the_write_keeps_its_id() {
    let [node] = nodes(["a"]).await;
    let carts = pipelined(std::slice::from_ref(&node)).await.keyspace("carts");
    node.script([Answer::Break]);
    carts.put_blind("k", "v").await.unwrap();
    let ids = ids(&node);
    assert_eq!(ids.len(), 2);
    assert_eq!(ids[0], ids[1]);
}

#[tokio::test]
async fn a_batch_answers_each_item_in_order_and_retries_only_what_may_be_cured() {
    let nodes = nodes(["a", "b"]).await;
    let carts = client(&nodes).await.keyspace("carts");
    let write = |key: &str| Write::PutBlind { key: key.to_owned().into(), value: "v".into() };
    let too_long = "x".repeat(257);
    for node in &nodes {
        node.script([few()]);
    }
    let keys: Vec<String> = (0..20).map(|key| format!("key-{key}")).collect();
    let writes = keys.iter().map(|key| write(key)).chain([write(&too_long), write("")]);
    let outcomes = carts.batch_write(writes).await;
    assert_eq!(outcomes.len(), 22);
    assert!(outcomes[..20].iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(outcomes[20].as_ref().unwrap_err().code(), "too_large");
    assert_eq!(outcomes[21].as_ref().unwrap_err().code(), "invalid_argument");
    let mut ids: Vec<Bytes> = nodes.iter().flat_map(ids).collect();
    assert_eq!(ids.len(), 22, "one item per node was sent twice");
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 20, "with the same id");

    let gets = carts.batch_get(&keys).await;
    let found = gets.iter().map(|get| get.as_ref().unwrap().key().to_vec());
    assert_eq!(found.collect::<Vec<_>>(), keys.iter().map(|key| key.as_bytes().to_vec()).collect::<Vec<_>>());
}

#[tokio::test]
async fn too_large_and_too_long_are_refused_before_anything_is_sent() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts");
    assert_eq!(carts.put_blind("k", vec![0; (1 << 20) + 1]).await.unwrap_err().code(), "too_large");
    assert_eq!(carts.put_blind("", "v").await.unwrap_err().code(), "invalid_argument");
    assert_eq!(carts.get("x".repeat(257)).await.unwrap_err().code(), "too_large");
    assert!(node.seen().is_empty());
}

#[tokio::test]
async fn a_node_that_is_down_does_not_hide_what_another_attempt_was_told() {
    let nodes = nodes(["a"]).await;
    nodes[0].script([few()].into_iter().chain(vec![Answer::Plain(Code::Unavailable); 9]));
    let error = client(&nodes).await.keyspace("carts").get("k").await.unwrap_err();
    assert_eq!(error.code(), "not_enough_replicas");
    assert!(nodes[0].seen().len() > 1);
}

#[tokio::test]
async fn an_upload_whose_node_fails_is_uncertain_and_goes_to_no_other_node() {
    let nodes = nodes(["a", "b"]).await;
    nodes.iter().for_each(|node| node.script([Answer::Plain(Code::Unavailable)]));
    let error = client(&nodes).await.admin().upload_plugin("mine", "module", |_| {}).await.unwrap_err();
    assert!(matches!(error, Error::UncertainChange { change: None }), "{error:?}");
    assert_eq!(nodes.iter().filter(|node| !node.uploaded().is_empty()).count(), 1);
}

#[tokio::test]
async fn a_module_is_uploaded_whole_and_tells_how_far_it_is() {
    let [node] = nodes(["a"]).await;
    let admin = client(std::slice::from_ref(&node)).await.admin();
    let module: Vec<u8> = (0..600_000u32).map(|i| i as u8).collect();
    let received = Arc::new(Mutex::new(Vec::new()));
    let recorder = Arc::clone(&received);
    let reply = admin
        .upload_plugin("mine", module.clone(), move |progress| recorder.lock().push(progress.sent_bytes))
        .await
        .unwrap();
    assert_eq!(reply.ready, ["a"]);
    assert_eq!(*received.lock(), [262_144, 524_288, 600_000]);
    let mut bytes = Vec::new();
    let mut header = None;
    for part in node.uploaded() {
        match part.part.unwrap() {
            v1::upload_request::Part::Header(received) => header = Some((received.name, received.size_bytes)),
            v1::upload_request::Part::Chunk(chunk) => bytes.extend_from_slice(&chunk),
        }
    }
    assert_eq!(header, Some(("mine".into(), 600_000)));
    assert_eq!(bytes, module);
    assert_eq!(admin.plugin("x").await.unwrap_err().code(), "not_found");
    assert_eq!(admin.remove_plugin("x").await.unwrap_err().code(), "refused");
    assert_eq!(admin.status_of(&node.address).await.unwrap().node, "a");
}

#[tokio::test]
async fn nobody_at_the_address_is_an_error_that_says_so() {
    let nowhere = merganser_launcher::Port::any().unwrap().leak().to_string();
    let client = Client::builder().attempts_max(2).connect([nowhere.clone()]).await;
    let error = client.unwrap_err();
    assert_eq!(error.code(), "unavailable");
    assert!(error.what().contains(&nowhere), "{error}");
}

#[tokio::test]
async fn a_last_attempt_that_the_deadline_cuts_short_hides_no_reason() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    // The first connection is closed. The kernel accepts the next one, which never gets a response.
    let closes_once = tokio::spawn(async move {
        drop(listener.accept().await);
        listener
    });
    let hour = Duration::from_secs(3_600);
    let client =
        Client::builder().timeout(Duration::from_secs(2)).attempt_timeout(hour).connect_timeout(hour);
    let error = client.connect([address]).await.unwrap_err();
    assert_eq!(error.code(), "unavailable");
    assert!(!error.what().contains("no response within"), "{error}");
    drop(closes_once.await);
}

#[tokio::test]
async fn unsent_change_is_not_uncertain() {
    // The kernel accepts the connection, which never gets a response.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = Client::builder().follow_topology(false).connect_timeout(Duration::from_secs(3_600));
    let client = builder.connect([listener.local_addr().unwrap().to_string()]).await.unwrap();
    let admin = client.admin().with_timeout(Duration::from_millis(100));
    let error = admin.create_keyspace("carts", v1::KeyspaceSettings::default()).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { sent: false, .. }), "{error:?}");
}

#[tokio::test]
async fn futures_of_the_client_may_move_between_threads() {
    fn moves<T: Send>(value: T) -> T {
        value
    }
    let [node] = nodes(["a"]).await;
    let client = client(std::slice::from_ref(&node)).await;
    let carts = client.keyspace("carts");
    moves(carts.get("k")).await.unwrap();
    moves(carts.batch_get(["k"])).await.remove(0).unwrap();
    moves(carts.batch_write([])).await;
    moves(client.admin().plugins()).await.unwrap();
}

#[tokio::test]
async fn all_keys_come_in_the_order_of_the_cluster_though_a_page_is_empty() {
    let [node] = nodes(["a"]).await;
    for client in [client(std::slice::from_ref(&node)).await, pipelined(std::slice::from_ref(&node)).await] {
        let scan = client.keyspace("carts").scan();
        let expected =
            [("b", ""), ("a", "1"), ("a", "2")].map(|(key, sort)| merganser_client::key(key, sort).unwrap());
        assert_eq!(scan.clone().keys().try_collect::<Vec<Bytes>>().await.unwrap(), expected);
        let mut entries: Vec<Entry> = scan.entries().try_collect().await.unwrap();
        assert_eq!(entries.iter().map(Entry::key).collect::<Vec<_>>(), expected);
        entries[1].put("4 apples").await.unwrap();
        let put = node.seen().into_iter().rev().find_map(|asked| match asked {
            Asked::Put(put) => Some(put.key),
            _ => None,
        });
        assert_eq!(put.unwrap(), expected[1]);
    }
}

#[tokio::test]
async fn a_scan_in_a_session_gets_what_the_session_knows_better() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts").with_session();
    let pair = |sort| merganser_client::key("a", sort).unwrap();
    // The scan returns other versions of 1 and 2, and omits the other keys: 15 falls in the empty page, and 9
    // is outside the range.
    for sort in ["1", "15", "2", "3", "9"] {
        carts.get(pair(sort)).await.unwrap();
    }
    let before = node.seen().len();
    let scan = carts.scan_partition("a").to("9");
    let entries: Vec<Entry> = scan.entries().try_collect().await.unwrap();
    assert_eq!(
        entries.iter().map(Entry::key).collect::<Vec<_>>(),
        [pair("1"), pair("15"), pair("2"), pair("3")]
    );
    let got = node.seen().into_iter().skip(before).filter_map(|asked| match asked {
        Asked::Get(get) => Some((get.key, get.session.unwrap_or_default().contexts.len())),
        _ => None,
    });
    assert_eq!(got.collect::<Vec<_>>(), [(pair("1"), 2), (pair("15"), 1), (pair("2"), 2), (pair("3"), 1)]);
}

#[tokio::test]
async fn a_session_asks_for_what_it_has_seen_and_nobody_else_does() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts").with_session();
    let mut cart = carts.get("ada").await.unwrap();
    cart.put("3 apples").await.unwrap();
    carts.put_blind("ada", "4 apples").await.unwrap();
    carts.get("ada").await.unwrap();
    carts.query("ada", "").await.unwrap();
    carts.batch_get(["ben", "ada"]).await.remove(1).unwrap();
    carts.with_session().get("ada").await.unwrap();
    let asked = node.seen().into_iter().filter_map(|asked| match asked {
        Asked::Get(get) => Some(get.session.unwrap_or_default().contexts),
        Asked::Query(query) => Some(query.session.unwrap_or_default().contexts),
        _ => None,
    });
    let expected: [&[&str]; 7] = [&[], &["a-2", "a-3"], &["a-4"], &[], &["a-5"], &[], &[]];
    let asked: Vec<Vec<Bytes>> = asked.collect();
    assert_eq!(asked, expected[..asked.len()], "each reply replaces the contexts that its request covered");
    assert_eq!(asked.len(), 6);
}

#[tokio::test]
async fn a_stale_get_brings_what_there_is_and_the_session_goes_on_asking_for_more() {
    let [node] = nodes(["a"]).await;
    let carts = client(std::slice::from_ref(&node)).await.keyspace("carts").with_session();
    let written = carts.put_blind("ada", "4 apples").await.unwrap();
    let stale = Detail::Stale(v1::Stale { missing: vec![v1::Dot { actor: 5, counter: 1 }] });
    node.script([Answer::Problem(Code::Unavailable, stale)]);
    let Err(Error::Stale { missing, found: Some(found) }) = carts.get("ada").await else {
        panic!("{:?}", node.seen())
    };
    assert_eq!((missing.len(), found.value().unwrap()), (1, Some(&Bytes::from("found"))));
    carts.get("ada").await.unwrap();
    let Some(Asked::Get(last)) = node.seen().pop() else { panic!("the last request is a get") };
    assert!(last.session.unwrap().contexts.iter().any(|context| context == written.context.as_bytes()));
}

#[tokio::test]
async fn an_outcome_lookup_with_an_invalid_key_is_not_sent() {
    let nodes = nodes(["a"]).await;
    let carts = client(&nodes).await.keyspace("carts");
    let write = || WriteId::Request(RequestId([7; 16]));
    assert_eq!(carts.outcome("", write()).await.unwrap_err().code(), "invalid_argument");
    assert_eq!(carts.outcome([b'k'; KEY_BYTES_MAX + 1], write()).await.unwrap_err().code(), "too_large");
    assert!(nodes[0].seen().is_empty());
    assert_eq!(carts.outcome([b'k'; KEY_BYTES_MAX], write()).await.unwrap(), WriteEffect::Unknown);
}

const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[tokio::test]
async fn batches_carry_the_callers_trace() {
    let nodes = nodes(["a"]).await;
    let client = client(&nodes).await;
    for client in [client.within_trace(TRACEPARENT), client] {
        let carts = client.keyspace("carts");
        carts.batch_get(["ada"]).await.remove(0).unwrap();
        carts.batch_write([Write::DeleteBlind { key: "ada".into() }]).await.remove(0).unwrap();
    }
    assert_eq!(nodes[0].traceparents(), [Some(TRACEPARENT.into()), Some(TRACEPARENT.into()), None, None]);
}

#[tokio::test]
async fn a_streamed_get_carries_the_callers_trace() {
    let nodes = nodes(["a"]).await;
    for client in
        [client(&nodes).await.within_trace(TRACEPARENT), pipelined(&nodes).await.within_trace(TRACEPARENT)]
    {
        let too_large = v1::TooLarge { what: "reply".into(), size_bytes: 5, limit_bytes: 4 };
        nodes[0].script([Answer::Problem(Code::ResourceExhausted, Detail::TooLarge(too_large))]);
        client.keyspace("carts").get("ada").await.unwrap();
    }
    assert_eq!(nodes[0].traceparents(), [Some(TRACEPARENT.into()), Some(TRACEPARENT.into())]);
}

#[tokio::test]
async fn an_entry_writes_with_the_options_of_the_handle_that_read_it() {
    let nodes = nodes(["a"]).await;
    let carts = client(&nodes).await.keyspace("carts");
    let mut cart = carts.with_content_type("text/plain").get("ada").await.unwrap();
    drop(carts);
    cart.put("3 apples").await.unwrap();
    let Some(Asked::Put(put)) = nodes[0].seen().pop() else { panic!("the last request is a put") };
    assert_eq!((put.keyspace.as_str(), put.content_type.as_str()), ("carts", "text/plain"));
}

#[tokio::test]
async fn a_plugin_file_comes_whole_from_whichever_node_has_it() {
    let admin = client(&nodes(["a", "b", "c"]).await).await.admin();
    for id in ["a", "b", "c"] {
        assert_eq!(admin.plugin_input(id).await.unwrap(), "input");
    }
    assert_eq!(admin.plugin_input("d").await.unwrap_err().code(), "not_found");
    assert_eq!(admin.download_plugin("whole").await.unwrap(), "whole");
    for wrong_size in ["cut", "too long"] {
        assert_eq!(admin.download_plugin(wrong_size).await.unwrap_err().code(), "server");
    }
}
