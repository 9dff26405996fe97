//! Each route reaches five real nodes through a load balancer, which moves it across a network partition.

use crate::{
    balancer::Balancer,
    behaviors::Policy,
    cluster::{await_health, connect, executable},
    data::values,
    driver::{CLIENTS, Driver, Key, with},
    eventually,
    stateless::StatelessDriver,
};
use anyhow::{Context as _, Result, ensure};
use futures::future::{join_all, try_join_all};
use merganser_client::{Client, Error, proto::KeyspaceSettings};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};
use std::time::Instant;

/// The nodes on the small side are the first two.
const CUT: &str = "cut a b | c d e";
/// An addition that changes nothing.
const PROBE: &str = r#"{"add":[]}"#;
/// Each operation of a built-in type that removes something, with its keyspace.
const REMOVALS: [(&str, &str); 5] = [
    ("sets", r#"{"remove":"tea"}"#),
    ("sets", r#"{"clear":true}"#),
    ("maps", r#"{"remove":"tea"}"#),
    ("maps", r#"{"clear":true}"#),
    ("counters", "reset"),
];
const CART: &str = r#"{"milk":1}"#;

struct Route<'a> {
    driver: Driver,
    balancer: Balancer,
    nodes: &'a [String],
    observer: &'a Client,
}

impl Route<'_> {
    fn is_library(&self) -> bool {
        CLIENTS.contains(&self.driver.client)
    }

    /// Returns a key that has exactly one primary on the small side, which is fewer than R.
    fn key(&self, keyspace: &str) -> Result<Key> {
        self.key_with(keyspace, 1)
    }

    fn key_with(&self, keyspace: &str, on_small_side: usize) -> Result<Key> {
        let topology = self.observer.topology();
        for number in 0..1_000 {
            let key = format!("{} {number}", self.driver.client);
            let mut primaries = topology.primaries(keyspace, key.as_bytes());
            primaries.retain(|member| self.nodes[..2].contains(&member.address.to_string()));
            if primaries.len() == on_small_side {
                return Ok(Key::new(keyspace, key));
            }
        }
        anyhow::bail!("no key of {keyspace} has {on_small_side} primaries on the small side")
    }

    /// Returns the keys of the retried writes: a counter, a document that is edited, and one that is created.
    fn retried_keys(&self) -> Result<[Key; 3]> {
        let (counter, document) = (self.key("counters")?, self.key(Policy::Resolver.keyspace())?);
        // A sort key does not change the primaries.
        let keys = [(&counter, "retried"), (&document, "edited"), (&document, "created")];
        Ok(keys.map(|(key, sort_key)| key.with(json!({"sort_key": sort_key}))))
    }

    /// Creates a new client, which remembers no writes.
    async fn connect(&mut self, cluster: &LocalCluster) -> Result<()> {
        let options =
            json!({"addresses": [self.balancer.address], "follow_topology": false, "pipelined": true});
        self.driver.ok(with(connect(cluster), options)).await.map(drop)
    }

    /// A client's second connection reaches another node than its first, and that has another clock.
    async fn before(&mut self, cluster: &LocalCluster) -> Result<()> {
        self.connect(cluster).await?;
        let [_, edited, _] = self.retried_keys()?;
        let create = edited.with(json!({"write": "all"})).put("{}", "blind");
        self.driver.ok(create).await?;
        self.driver.ok(self.key_with("counters", 0)?.with(json!({"write": "all"})).apply("+1000")).await?;
        if self.is_library() {
            let increments = self.key("counters")?.op("increments", json!({"count": 16, "concurrency": 8}));
            same!(self.driver.ok(increments).await?["errors"], json!({}));
            for policy in [Policy::Resolver, Policy::MergeAtRead] {
                let document = self.key(policy.keyspace())?.with(json!({"write": "all"}));
                self.driver.ok(document.put("{}", "blind")).await?;
            }
        }
        let far = self.key_with("sets", 0)?.with(json!({"write": "all"}));
        self.driver.ok(far.apply(r#"{"add":"jam"}"#)).await?;
        Ok(())
    }

    /// Moves the client to a node, and waits until that has noticed the partition.
    async fn move_to(&mut self, node: usize, misses_quorum: bool) -> Result<()> {
        self.balancer.switch_to(&self.nodes[node]).await;
        let probe = self.key("sets")?.apply(PROBE);
        eventually(async || {
            same!(self.driver.ok(probe.clone()).await?["missed_read_quorum"], misses_quorum);
            Ok(())
        })
        .await
    }

    /// Checks that the small side refuses a write. The command line discovers all nodes, and would fail over.
    async fn check_refused(&mut self, write: Value) -> Result<()> {
        if self.driver.client != "cli" {
            same!(self.driver.code(write).await?, "not_enough_replicas");
        }
        Ok(())
    }

    /// Only additions succeed on the small side. The large side takes a removal of what the client has added there.
    async fn remove_across(&mut self) -> Result<()> {
        let mut set = self.key("sets")?;
        self.move_to(0, true).await?;
        let added = self.driver.ok(set.apply(r#"{"add":["milk","tea"]}"#)).await?;
        if !self.is_library() {
            set = set.with(json!({"observed": added["observed"]}));
        }
        self.driver.ok(self.key("maps")?.apply(r#"{"set":{"tea":1}}"#)).await?;
        for (keyspace, removal) in REMOVALS {
            self.check_refused(self.key(keyspace)?.apply(removal)).await?;
        }
        self.check_refused(set.with(json!({"require_read_quorum": true})).apply(PROBE)).await?;

        if self.driver.client != "cli" {
            self.move_to(2, false).await?;
        }
        same!(self.driver.ok(set.apply(r#"{"remove":"milk"}"#)).await?["missed_read_quorum"], false);
        self.move_to(0, true).await
    }

    async fn during(&mut self) -> Result<()> {
        self.remove_across().await?;
        self.count_without_primaries().await?;

        // This side has only fallback replicas of the key.
        let far = self.key_with("sets", 0)?;
        let reply = self.driver.send(&far.op("query", json!({"path": ""}))).await?;
        if self.driver.client == "cli" {
            same!(reply["ok"]["result"], r#"["jam"]"#);
        } else {
            same!(reply["error"], "not_enough_replicas");
            same!(self.driver.code(far.get()).await?, "not_enough_replicas");
        }

        if self.is_library() {
            let (merged_at_write, merged_at_read) =
                (self.key(Policy::Resolver.keyspace())?, self.key(Policy::MergeAtRead.keyspace())?);
            let edit = |key: &Key| key.op("document_edit", json!({"field": "n"}));
            // An update is a checked write, which needs a majority of the primaries.
            for key in [&merged_at_read, &merged_at_write, &merged_at_write.with(json!({"sort_key": "new"}))]
            {
                same!(self.driver.code(edit(key)).await?, "not_enough_replicas");
            }
            for key in [merged_at_write, merged_at_read].map(|key| key.with(json!({"if_unchanged": false}))) {
                self.driver.ok(edit(&key)).await?;
                self.driver.ok(edit(&key)).await?;
            }
        }
        Ok(())
    }

    /// Writes on the small side, and repeats the writes on the large side as if their replies had been lost. It
    /// then deletes the documents there.
    async fn retry_across(&mut self, cluster: &LocalCluster) -> Result<()> {
        let [counter, edited, created] = self.retried_keys()?;
        same!(values(&mut self.driver, &edited).await?, json!(["{}"]));
        let mut sent = Vec::new();
        for write in [counter.apply("+1"), edited.put(CART, "saved"), created.put(CART, "blind")] {
            let write = with(write, self.driver.ok(json!({"op": "new_request_id"})).await?);
            sent.push((write.clone(), Instant::now()));
            self.driver.ok(write).await?;
        }
        // Only this side has this increment, so the total shows which sides a read has reached.
        self.driver.ok(counter.apply("+10")).await?;

        self.move_to(2, false).await?;
        for (mut write, sent_at) in sent {
            if self.driver.client == "http" {
                write["retry_of_ms_ago"] = u64::try_from(sent_at.elapsed().as_millis())?.into();
            }
            self.driver.ok(write).await?;
        }
        if self.is_library() {
            // This side lacks the client's second increment.
            same!(self.driver.code(counter.op("query", json!({"path": ""}))).await?, "stale");
            self.connect(cluster).await?;
        }
        same!(self.driver.ok(counter.op("query", json!({"path": ""}))).await?["result"], "1");
        for document in [edited, created] {
            same!(values(&mut self.driver, &document).await?, json!([CART]));
            self.driver.ok(document.delete("context")).await?;
        }
        Ok(())
    }

    /// A client neither reads nor patches a document that lacks its own patch.
    async fn patch_across(&mut self) -> Result<()> {
        let document = self.key(Policy::Resolver.keyspace())?.with(json!({"sort_key": "patched"}));
        let patch = |n: u32| document.op("merge_patch", json!({"json": {"n": n}}));
        self.move_to(2, false).await?;
        self.driver.ok(patch(1)).await?;
        self.move_to(0, true).await?;
        same!(self.driver.code(document.get()).await?, "stale");
        same!(self.driver.code(patch(2)).await?, "stale");
        self.move_to(2, false).await?;
        self.driver.ok(patch(2)).await?;
        same!(self.driver.ok(document.op("document_get", json!({}))).await?["json"], json!({"n": 2}));
        Ok(())
    }

    /// The retried increment counts once, and the attempts on the small side bring no document back.
    async fn check_retries(&mut self) -> Result<()> {
        let [counter, edited, created] = self.retried_keys()?.map(|key| key.with(json!({"read": "all"})));
        let query = counter.op("query", json!({"path": ""}));
        eventually(async || {
            same!(self.driver.ok(query.clone()).await?["result"], "11");
            Ok(())
        })
        .await?;
        for document in [edited, created] {
            let found = eventually(async || values(&mut self.driver, &document).await).await?;
            ensure!(found == json!([]), "{} is back: {found}", document.0);
        }
        Ok(())
    }

    /// The small side has only fallback replicas of this key, but a client that knows both sides finds it.
    async fn read_across(&self, cluster: &LocalCluster) -> Result<()> {
        let (mut driver, members) =
            (self.driver.another()?, self.key_with("sets", 0)?.op("set_members", json!({})));
        let connect =
            |nodes: &[String]| with(connect(cluster), json!({"addresses": nodes, "follow_topology": false}));
        driver.ok(connect(&self.nodes[..1])).await?;
        same!(driver.code(members.clone()).await?, "not_enough_replicas");
        driver.ok(connect(&self.nodes[..3])).await?;
        same!(driver.ok(members).await?["members"], json!(["jam"]));
        Ok(())
    }

    /// The small side has only fallback replicas of this key. They take an increment, but do not know the total.
    async fn count_without_primaries(&mut self) -> Result<()> {
        let counter = self.key_with("counters", 0)?;
        let reply = self.driver.send(&counter.with(json!({"query": ""})).apply("+0")).await?;
        if self.driver.client == "cli" {
            // It discovers all nodes, and so fails over to the large side.
            same!(reply["ok"]["result"], "1000");
        } else {
            same!(reply["error"], "not_enough_replicas");
        }
        self.driver.ok(counter.apply("+1")).await?;
        Ok(())
    }

    async fn after(&mut self) -> Result<()> {
        let query = self.key("sets")?.op("query", json!({"path": "", "read": "all"}));
        eventually(async || {
            same!(self.driver.ok(query.clone()).await?["result"], r#"["tea"]"#);
            Ok(())
        })
        .await?;
        let total = self.key_with("counters", 0)?.op("query", json!({"path": "", "read": "all"}));
        eventually(async || {
            same!(self.driver.ok(total.clone()).await?["result"], "1001");
            Ok(())
        })
        .await?;
        if self.is_library() {
            for policy in [Policy::Resolver, Policy::MergeAtRead] {
                let get = self.key(policy.keyspace())?.op("document_get", json!({"read": "all"}));
                // Even at this level, a fallback replica answers for a primary that is unreachable for a moment.
                eventually(async || {
                    same!(self.driver.ok(get.clone()).await?["json"], json!({"n": 2}));
                    Ok(())
                })
                .await?;
            }
        }
        Ok(())
    }
}

async fn create_keyspaces(client: &Client) -> Result<()> {
    let of_type = |name: &str| KeyspaceSettings { policy: format!("lattice:{name}"), ..Default::default() };
    let mut keyspaces = vec![("sets", of_type("or-set")), ("maps", of_type("lww-map"))];
    for policy in [Policy::Lattice, Policy::Resolver, Policy::MergeAtRead] {
        keyspaces.push((policy.keyspace(), policy.settings()));
    }
    for (name, settings) in keyspaces {
        eventually(async || match client.admin().create_keyspace(name, settings.clone()).await {
            Ok(_) | Err(Error::AlreadyExists { .. }) => {
                ensure!(
                    !client.topology().primaries(name, b"key").is_empty(),
                    "{name} is not in the topology"
                );
                Ok(())
            }
            Err(error) => Err(error.into()),
        })
        .await?;
    }
    Ok(())
}

async fn run(cluster: &mut LocalCluster) -> Result<()> {
    let mut drivers: Vec<Driver> = join_all(CLIENTS.map(Driver::start)).await.into_iter().flatten().collect();
    drivers.push(Driver::stateless("http", StatelessDriver::http(cluster)?));
    drivers.push(Driver::stateless("cli", StatelessDriver::cli(cluster)?));
    let nodes = &cluster.addresses();
    let observer = &cluster.client()?.connect(nodes.clone()).await?;
    create_keyspaces(observer).await?;
    await_health(cluster).await?;
    let mut routes = Vec::new();
    for driver in drivers {
        routes.push(Route { driver, balancer: Balancer::start(nodes.clone()).await?, nodes, observer });
    }

    try_join_all(routes.iter_mut().map(async |it| it.before(cluster).await.context(it.driver.client)))
        .await?;
    // A slow primary may have left a hint on the small side, which would then have a key that it should lack.
    for node in &nodes[..2] {
        eventually(async || {
            let hints = observer.admin().hints_of(node).await?;
            ensure!(hints.targets.iter().all(|target| target.count == 0), "{hints:?}");
            Ok(())
        })
        .await?;
    }
    cluster.console(CUT).await?;
    try_join_all(routes.iter_mut().map(async |it| it.during().await.context(it.driver.client))).await?;
    let libraries = routes.iter().filter(|it| it.is_library());
    try_join_all(libraries.map(async |it| it.read_across(cluster).await.context(it.driver.client))).await?;
    try_join_all(routes.iter_mut().map(async |it| it.retry_across(cluster).await.context(it.driver.client)))
        .await?;
    let libraries = routes.iter_mut().filter(|it| it.is_library());
    try_join_all(libraries.map(async |it| it.patch_across().await.context(it.driver.client))).await?;
    cluster.console("heal").await?;
    await_health(cluster).await?;
    try_join_all(routes.iter_mut().map(async |it| it.after().await.context(it.driver.client))).await?;
    try_join_all(routes.iter_mut().map(async |it| it.check_retries().await.context(it.driver.client)))
        .await?;
    Ok(())
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn all_routes_change_sides() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut cluster = LocalCluster::start_in(&executable(), directory.path(), 5).await?;
    let result = run(&mut cluster).await;
    cluster.stop().await?;
    result
}
