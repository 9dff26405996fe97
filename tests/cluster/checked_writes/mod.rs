//! Tests that checked writes have one winner when different nodes coordinate them, and fail without a majority.

mod nodes;

use crate::eventually;
use anyhow::{Context as _, ensure};
use futures::future::{join, join_all};
use merganser_client::proto::{Copies, KeyspaceSettings};
use merganser_client::{Client, Error, Keyspace, Level, Patch, Written};
use merganser_examples::wait_for_plugin;
use nodes::Nodes;
use reqwest::{Method, StatusCode, header::HeaderMap};
use serde_json::{Value, json};

/// Each has a keyspace of the same name in both datacenters, and one with the prefix `eu-` in that one alone.
const POLICIES: [&str; 3] = ["siblings", "lww", "json-merge"];
const UPDATES_PER_DATACENTER: usize = 20;
const NAMES: usize = 10;
const RACES: usize = 5;
/// The two primaries that lose each other. Both still reach the third.
const RIVALS: [&str; 2] = ["eu1", "eu2"];
const COUNTER: &str = "counter";

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn checked_writes_have_one_winner_and_need_a_majority() {
    let nodes = Nodes::start().await;
    let sides = [nodes.client("eu1", u32::MAX).await, nodes.client("us1", u32::MAX).await];
    create_keyspaces(&sides[0]).await;
    join_all(POLICIES.map(async |policy| {
        let keyspaces = sides.each_ref().map(|side| side.keyspace(policy));
        join(count(&keyspaces), join_all((0..NAMES).map(|name| claim(&keyspaces, name)))).await;
    }))
    .await;

    nodes.close_only(&[(RIVALS[0], RIVALS[1])]).await;
    join_all(POLICIES.map(|policy| race_over_http(&nodes, policy))).await;

    nodes.close_only(&[("us1", "eu1"), ("us1", "eu2"), ("us1", "eu3")]).await;
    write_in_minority(&nodes.client("us1", 1).await).await;
    for policy in POLICIES {
        increment(&sides[0].keyspace(policy)).await.unwrap();
    }

    nodes.close_only(&[]).await;
    let documents = sides[0].keyspace("json-merge").with_read_level(Level::All);
    eventually("the patch and the update are merged", async || {
        let merged = documents.document(COUNTER).get().await?;
        ensure!(merged == Some(json!({"n": 2 * UPDATES_PER_DATACENTER + 1, "side": "us"})), "{merged:?}");
        Ok(())
    })
    .await;
}

async fn create_keyspaces(client: &Client) {
    let admin = client.admin();
    let [eu, us] = [("eu", 3), ("us", 1)].map(|(datacenter, n)| Copies { datacenter: datacenter.into(), n });
    for policy in POLICIES {
        for (name, copies) in
            [(policy.to_owned(), vec![eu.clone(), us.clone()]), (format!("eu-{policy}"), vec![eu.clone()])]
        {
            let settings = KeyspaceSettings { policy: policy.into(), copies, ..Default::default() };
            eventually("the keyspace exists", async || {
                Ok(admin.ensure_keyspace(&name, settings.clone()).await?)
            })
            .await;
            wait_for_plugin(&admin, &name).await.unwrap();
        }
    }
}

async fn increment(keys: &Keyspace) -> Result<Written, Error> {
    let add_one = |counter: &mut Value| {
        counter["n"] = json!(counter["n"].as_u64().unwrap_or(0) + 1);
        Ok(())
    };
    keys.document(COUNTER).update(add_one).await
}

/// Increments one counter in both datacenters at once.
async fn count(sides: &[Keyspace; 2]) {
    join_all(sides.iter().map(async |keys| {
        for _ in 0..UPDATES_PER_DATACENTER {
            increment(keys).await.unwrap();
        }
    }))
    .await;
    let counter = sides[0].with_read_level(Level::All).document(COUNTER).get().await.unwrap();
    assert_eq!(counter, Some(json!({"n": 2 * UPDATES_PER_DATACENTER})), "{}", sides[0].name());
}

/// Claims a name in both datacenters at once.
async fn claim(sides: &[Keyspace; 2], number: usize) {
    let (name, owners) = (format!("name-{number}"), [json!({"eu": true}), json!({"us": true})]);
    let claims = sides.iter().zip(&owners).map(|(keys, owner)| keys.put_if_absent(&name, owner.to_string()));
    let winner = match &join_all(claims).await[..] {
        [Ok(_), Err(Error::Changed { .. })] => 0,
        [Err(Error::Changed { .. }), Ok(_)] => 1,
        results => panic!("{name} in {}: {results:?}", sides[0].name()),
    };
    let stored = sides[0].with_read_level(Level::All).document(&name).get().await.unwrap();
    assert_eq!(stored.as_ref(), Some(&owners[winner]), "{name} in {}", sides[0].name());
}

/// Returns keys that each rival coordinates itself, because it prefers no other primary that it can reach.
async fn contested_keys(nodes: &Nodes, keyspace: &str) -> Vec<String> {
    let topology = eventually("the topology has the keyspace", async || {
        let topology = Client::connect([nodes.address("eu3")]).await?.topology();
        topology.primaries(keyspace, b"any").first().context("it has no primaries")?;
        Ok(topology)
    })
    .await;
    let is_contested = |key: &String| {
        let primaries = topology.primaries(keyspace, key.as_bytes());
        primaries[..2].iter().all(|primary| RIVALS.contains(&primary.name.as_str()))
    };
    let keys: Vec<String> =
        (0..1_000).map(|number| format!("race-{number}")).filter(is_contested).take(RACES).collect();
    assert_eq!(keys.len(), RACES);
    keys
}

/// Lets the rivals race to create each key, to replace it, and to claim a field of it.
async fn race_over_http(nodes: &Nodes, policy: &str) {
    #[allow(deprecated, reason = "deprecated only because it lacks post-quantum algorithms")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let keyspace = format!("eu-{policy}");
    for key in contested_keys(nodes, &keyspace).await {
        let path = format!("v1/keyspaces/{keyspace}/keys/{key}?timeout_ms=60000");
        let race =
            Race { http: &http, urls: RIVALS.map(|rival| format!("http://{}/{path}", nodes.address(rival))) };
        let created = race.put("if-none-match", "*").await;
        race.put("if-match", created["etag"].to_str().unwrap()).await;
        if policy == "json-merge" {
            race.patch().await;
        }
    }
}

/// One key, as each rival serves it.
struct Race<'a> {
    http: &'a reqwest::Client,
    urls: [String; 2],
}

impl Race<'_> {
    /// Returns the headers of the winner's reply.
    async fn put(&self, condition: &str, tag: &str) -> HeaderMap {
        // The rivals set different fields, so that `json-merge` could merge their values.
        let values = RIVALS.map(|rival| json!({rival: condition, "owner": null}));
        let (winner, headers) =
            self.run(Method::PUT, (condition, tag), &values, StatusCode::PRECONDITION_FAILED).await;
        assert_eq!(self.read_at_loser(winner).await, values[winner], "{}", self.urls[0]);
        headers
    }

    async fn patch(&self) {
        let patches = RIVALS.map(|rival| {
            json!([
                {"op": "test", "path": "/owner", "value": null},
                {"op": "replace", "path": "/owner", "value": rival},
            ])
        });
        let header = ("content-type", "application/json-patch+json");
        let (winner, _) = self.run(Method::PATCH, header, &patches, StatusCode::CONFLICT).await;
        assert_eq!(self.read_at_loser(winner).await["owner"], RIVALS[winner], "{}", self.urls[0]);
    }

    /// Sends a request to both rivals at once. Returns the only winner, and the headers of its reply.
    async fn run(
        &self,
        method: Method,
        (header, text): (&str, &str),
        bodies: &[Value; 2],
        refusal: StatusCode,
    ) -> (usize, HeaderMap) {
        let requests = self.urls.iter().zip(bodies).map(async |(url, body)| {
            let request = self.http.request(method.clone(), url).header(header, text).body(body.to_string());
            let reply = request.send().await.unwrap();
            (reply.status(), reply.headers().clone(), reply.text().await.unwrap())
        });
        let mut replies = join_all(requests).await;
        let winner = usize::from(replies[0].0 != StatusCode::OK);
        let statuses = (replies[winner].0, replies[1 - winner].0);
        assert_eq!(
            statuses,
            (StatusCode::OK, refusal),
            "{method} {} with {header}: {replies:?}",
            self.urls[0]
        );
        (winner, replies.swap_remove(winner).1)
    }

    async fn read_at_loser(&self, winner: usize) -> Value {
        let reply = self.http.get(&self.urls[1 - winner]).send().await.unwrap();
        let (status, text) = (reply.status(), reply.text().await.unwrap());
        assert_eq!(status, StatusCode::OK, "{}: {text}", self.urls[0]);
        serde_json::from_str(&text).unwrap()
    }
}

/// The client's datacenter has its own quorums, but only one of four copies.
async fn write_in_minority(client: &Client) {
    let mut results = Vec::new();
    for policy in POLICIES {
        results.push(increment(&client.keyspace(policy)).await);
        results.push(client.keyspace(policy).put_if_absent("unclaimed", "{}").await);
    }
    let documents = client.keyspace("json-merge");
    let tested = json!([{"op": "test", "path": "/n", "value": 2 * UPDATES_PER_DATACENTER}]);
    results.push(documents.patch(COUNTER, Patch::json(tested.to_string())).await);
    assert!(
        results.iter().all(|result| matches!(result, Err(Error::NotEnoughReplicas { .. }))),
        "{results:?}"
    );

    documents.patch(COUNTER, Patch::json(r#"[{"op":"add","path":"/side","value":"us"}]"#)).await.unwrap();
}
