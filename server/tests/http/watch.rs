//! Tests of watches as server-sent events.

use super::access::add_users;
use super::client::{Headers, Http, key, node};
use crate::cluster::Cluster;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use merganser_proto::v1::UpdatePrincipalRequest;
use serde_json::Value;

/// What a browser's `EventSource` sends.
pub(super) const EVENT_SOURCE: (&str, &str) = ("accept", "text/event-stream");

pub(super) struct Events {
    pub(super) body: Incoming,
    received: String,
    /// The first line of the last event.
    head: String,
}

impl Events {
    pub(super) async fn open(http: &Http, path: &str, headers: Headers<'_>) -> Events {
        let response = http.start("GET", path, headers, "").await.unwrap();
        assert_eq!(response.status(), 200);
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Events { body: response.into_body(), received: String::new(), head: String::new() }
    }

    /// Returns the data of the next event that has any, or `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Option<Value> {
        loop {
            while let Some(end) = self.received.find("\n\n") {
                let event: String = self.received.drain(..end + 2).collect();
                if let Some((head, data)) = event.split_once("\ndata: ") {
                    self.head = head.into();
                    return Some(serde_json::from_str(data).unwrap());
                }
            }
            let frame = self.body.frame().await?.unwrap();
            self.received.push_str(str::from_utf8(frame.data_ref().unwrap()).unwrap());
        }
    }
}

#[tokio::test]
async fn a_watch_lists_follows_and_resumes_after_its_last_event() {
    let (_cluster, http) = node("lww").await;
    // Longer than one piece of a response, and with what would end an event.
    let value = "\n\ndata: x".repeat(10_000);
    for (http, name) in http.versions().into_iter().zip(["a", "b"]) {
        let put = async |sort: &str| {
            http.send("PUT", &key(&format!("{name}?blind&sort_key={sort}")), &[], value.clone()).await.is(200)
        };
        let path = format!("/v1/keyspaces/k/watch?key={name}&prefix=p");
        put("p1").await;
        let mut events = Events::open(&http, &path, &[]).await;
        let listing = events.next().await.unwrap();
        assert!(listing["reset"] == true && listing["items"][0]["sort_key"] == "p1");
        put("other").await;
        put("p2").await;
        let change = &events.next().await.unwrap()["items"][0];
        assert!(change["sort_key"] == "p2" && change["reply"]["siblings"][0]["value"] == value);

        drop(events.body);
        put("p3").await;
        let last = [("last-event-id", events.head.strip_prefix("id: ").unwrap())];
        let mut events = Events::open(&http, &format!("{path}&cursor=00&duration_ms=0"), &last).await;
        let missed = events.next().await.unwrap();
        assert!(missed["reset"] == false && missed["items"][0]["sort_key"] == "p3");
        assert_eq!(events.next().await, None);

        http.send("GET", &path, &[("last-event-id", "x")], "").await.refused(400, "invalid_argument");
        http.get("/v1/keyspaces/none/keys/a/watch").await.refused(404, "unknown_keyspace");
        http.send("HEAD", &path, &[], "").await.is(200);
    }
}

#[tokio::test]
async fn a_watch_ends_when_its_right_is_revoked() {
    let (cluster, http) = node("lww").await;
    let (operator, [ada, _]) = add_users(&cluster, &["read:k"]).await;
    let mut events = Events::open(&http, &key("a/watch"), &[("authorization", &ada)]).await;
    assert_eq!(events.next().await.unwrap()["listing_done"], true);
    let revoke = UpdatePrincipalRequest { name: "ada".into(), revoke: vec!["read:k".into()], grant: vec![] };
    operator.update_principal(revoke).await.unwrap();
    assert_eq!(events.next().await.unwrap()["problem"], "missing_right");
    assert_eq!(events.head, "event: problem");
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn a_watch_ends_cleanly_when_its_node_stops() {
    let (mut cluster, http) = node("lww").await;
    let mut events = Events::open(&http, &key("a/watch"), &[]).await;
    events.next().await.unwrap();
    cluster.stop_node(0);
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn event_source_outlives_a_lost_quorum() {
    let mut cluster = Cluster::start(2);
    cluster.formed().await;
    cluster.keyspace("k", "lww", 2).await;
    let http = Http::of(&cluster, None).await;
    let path = key("a/watch?read=all");
    let mut events = Events::open(&http, &path, &[EVENT_SOURCE]).await;
    events.next().await.unwrap();
    drop(events.body);
    let reconnect = [EVENT_SOURCE, ("last-event-id", events.head.strip_prefix("id: ").unwrap())];

    cluster.stop_node(1);
    cluster.wait(0, |topology| topology.nodes.iter().any(|node| !node.up)).await;
    http.send("PUT", &key("a?blind&write=one"), &[], "milk").await.is(200);
    let mut during = Events::open(&http, &path, &reconnect).await;
    assert_eq!(during.next().await.unwrap()["problem"], "not_enough_replicas");
    assert_eq!(during.next().await, None);
    // Other clients get the status, and so does a failure that reconnecting would not fix.
    http.get(&path).await.refused(503, "not_enough_replicas");
    http.send("GET", "/v1/keyspaces/none/keys/a/watch", &[EVENT_SOURCE], "").await.is(404);

    cluster.start_node(1);
    cluster.formed().await;
    let missed = Events::open(&http, &path, &reconnect).await.next().await.unwrap();
    assert_eq!(missed["items"][0]["reply"]["siblings"][0]["value"], "milk", "{missed}");
}
