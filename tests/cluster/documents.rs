//! Tests that documents lose no edit with default settings, against a ledger of what was acknowledged.
//!
//! The exhaustive run uses ten times the size of the long one.

use crate::datacenters::create_ready;
use crate::{eventually, executable};
use anyhow::ensure;
use futures::future::join_all;
use merganser_client::{Context, Entry, Error, Keyspace, Level, Written};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};
use std::time::Duration;

const KEYSPACE: &str = "documents";
const LARGE_FIELD_BYTES: usize = 3_000;

fn scaled(exhaustive: usize) -> usize {
    if merganser_long_tests::exhaustive() { exhaustive } else { exhaustive / 10 }
}

/// Returns the keyspace as a client of each node sees it.
async fn through_each_node(cluster: &LocalCluster) -> Vec<Keyspace> {
    let mut keyspaces = Vec::new();
    for address in cluster.addresses() {
        let client = crate::direct(cluster, &address).await;
        if keyspaces.is_empty() {
            create_ready(&client.admin(), KEYSPACE, "json-merge").await;
        }
        keyspaces.push(client.keyspace(KEYSPACE));
    }
    keyspaces
}

async fn create(keyspace: &Keyspace, key: &str) {
    let everywhere = keyspace.with_write_level(Level::All).with_timeout(Duration::from_secs(60));
    everywhere.put_blind(key, json!({"items": []}).to_string()).await.unwrap();
}

/// Reads a document, which must be resolved. Only a plugin that is too slow, as on a busy machine, is tried again.
async fn read(keyspace: &Keyspace, key: &str) -> (Value, Entry) {
    eventually("the plugin answers", async || {
        let entry = keyspace.get(key).await.unwrap();
        match entry.value() {
            Err(Error::Unresolved { reason }) if reason.contains("time") => Err(anyhow::Error::msg(reason)),
            value => Ok((serde_json::from_slice(value.unwrap().unwrap()).unwrap(), entry)),
        }
    })
    .await
}

/// A client with a copy of a document. Each edit appends an item, and rewrites the writer's own field.
#[derive(Clone)]
struct Writer {
    keyspace: Keyspace,
    key: &'static str,
    name: String,
    document: Value,
    context: Context,
    /// The items of the acknowledged edits.
    items: Vec<String>,
    /// What the last acknowledged edit put in the writer's field.
    field: Value,
}

impl Writer {
    async fn new(keyspace: &Keyspace, key: &'static str, name: impl ToString) -> Writer {
        let (document, entry) = read(keyspace, key).await;
        let (keyspace, name, context) = (keyspace.clone(), name.to_string(), entry.context().clone());
        Writer { keyspace, key, name, document, context, items: Vec::new(), field: Value::Null }
    }

    async fn read(&mut self) {
        let (document, entry) = read(&self.keyspace, self.key).await;
        assert_eq!(document[&self.name], self.field, "the last edit of {} was reverted", self.name);
        (self.document, self.context) = (document, entry.context().clone());
    }

    async fn edit(&mut self, field: Value) -> Written {
        let item = format!("{} {}", self.name, self.items.len());
        self.document["items"].as_array_mut().unwrap().push(item.clone().into());
        self.document[&self.name] = field.clone();
        let written = self.keyspace.put(self.key, self.document.to_string(), &self.context).await.unwrap();
        self.items.push(item);
        (self.field, self.context) = (field, written.context.clone());
        written
    }

    async fn read_and_edit(&mut self, rounds: usize) {
        for round in 0..rounds {
            self.read().await;
            self.edit(round.into()).await;
        }
    }
}

/// Waits until a node shows exactly what was acknowledged to the writers.
async fn check(keyspace: &Keyspace, writers: &[Writer]) {
    let mut acknowledged: Vec<&String> = writers.iter().flat_map(|writer| &writer.items).collect();
    acknowledged.sort();
    eventually("the document has each edit once", async || {
        let (document, _) = read(keyspace, writers[0].key).await;
        let mut items: Vec<String> = serde_json::from_value(document["items"].clone())?;
        items.sort();
        ensure!(items.iter().eq(acknowledged.iter().copied()), "{} of {}", items.len(), acknowledged.len());
        for writer in writers {
            ensure!(document[&writer.name] == writer.field, "the last edit of {} is missing", writer.name);
        }
        Ok(())
    })
    .await;
}

async fn writers(nodes: &[Keyspace], key: &'static str, count: usize) -> Vec<Writer> {
    create(&nodes[0], key).await;
    join_all((0..count).map(|number| Writer::new(&nodes[number % nodes.len()], key, number))).await
}

async fn many_writers(nodes: &[Keyspace]) {
    let mut writers = writers(nodes, "busy", 32).await;
    join_all(writers.iter_mut().map(|writer| writer.read_and_edit(scaled(30)))).await;
    check(&nodes[0], &writers).await;
}

/// There are more puts than the key may have siblings.
async fn puts_from_one_base(nodes: &[Keyspace]) {
    let mut writers = writers(nodes, "one base", 100).await;
    for written in join_all(writers.iter_mut().map(|writer| writer.edit(true.into()))).await {
        assert_eq!(
            written.merge().and_then(|merge| merge.report.as_ref()).map_or(0, |it| it.discarded.len()),
            0
        );
    }
    check(&nodes[0], &writers).await;
}

/// One writer never reads again, one saves only at the end, and one sends its first put again.
async fn writers_fall_behind(nodes: &[Keyspace]) {
    let mut writers = writers(nodes, "behind", 4).await;
    let [editor, reader, late, resender] = &mut writers[..] else { unreachable!() };
    let mut resend = resender.clone();
    resender.edit("sent".into()).await;
    resender.read_and_edit(1).await;
    // In the exhaustive run, the resend and the late put follow 1,000 other edits.
    for round in 0..scaled(1_000) {
        editor.edit(round.into()).await;
        reader.read_and_edit(1).await;
        if round + 1 == scaled(500) {
            assert!(resend.edit("sent".into()).await.merge().unwrap().duplicate);
            late.edit("late".into()).await;
        }
    }
    check(&nodes[0], &writers).await;
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn one_datacenter_keeps_every_edit() {
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let nodes = through_each_node(&cluster).await;
    many_writers(&nodes).await;
    puts_from_one_base(&nodes).await;
    writers_fall_behind(&nodes).await;
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "exhaustive: edits documents in two datacenters"]
async fn exhaustive_two_datacenters_keep_every_edit() {
    let dir = tempfile::tempdir().unwrap();
    let options = ["--datacenters", "eu=3,us=3", "--wan-delay", "160ms"];
    let mut cluster = LocalCluster::start_with(executable(), dir.path(), &options).await.unwrap();
    let nodes = through_each_node(&cluster).await;

    let mut connected = writers(&nodes, "connected", 12).await;
    join_all(connected.iter_mut().map(|writer| writer.read_and_edit(scaled(100)))).await;

    let mut partitioned = writers(&[nodes[0].clone(), nodes[3].clone()], "partitioned", 2).await;
    cluster.console("cut eu | us").await.unwrap();
    let rewrites = partitioned.iter_mut().map(async |writer| {
        for _ in 0..scaled(200) {
            writer.read().await;
            let text: String = (0..LARGE_FIELD_BYTES).map(|_| rand::random_range('a'..='z')).collect();
            writer.edit(text.into()).await;
        }
    });
    join_all(rewrites).await;
    cluster.console("heal").await.unwrap();

    for node in &nodes {
        check(node, &connected).await;
        check(node, &partitioned).await;
    }
    cluster.stop().await.unwrap();
}
