//! Tests that an operation with a context removes what its client has read, also if no context names the writes
//! that added it.

use crate::eventually;
use crate::members::{Operator, free_address};
use anyhow::ensure;
use merganser_client::{Client, Keyspace};

/// A replicated type, an operation that adds something, and one that removes it.
const CASES: [(&str, &str, &str); 2] = [
    ("or-set", r#"{"add":"tea"}"#, r#"{"remove":"tea"}"#),
    ("lww-map", r#"{"set":{"tea":1}}"#, r#"{"clear":true}"#),
];

async fn has_tea(keys: &Keyspace) -> bool {
    let result = eventually("the key is served", async || Ok(keys.query("ada", "").await?)).await.result;
    String::from_utf8_lossy(&result).contains("tea")
}

/// Adds an element to the key `ada` of each type.
async fn add(client: &Client, element: &str) {
    for (name, add, _) in CASES {
        let (keys, add) = (client.keyspace(name), add.replace("tea", element));
        eventually("the plugin is ready", async || Ok(keys.apply("ada", add.clone()).await?)).await;
    }
}

/// Creates a keyspace of each type, and adds tea.
async fn start(operator: &Operator<'_>) -> Client {
    let client =
        eventually("the node serves", async || Ok(operator.client()?.connect([&operator.node]).await?)).await;
    for (name, ..) in CASES {
        operator.run(&format!("--timeout 60s keyspace create {name} --policy {name}")).await;
    }
    add(&client, "tea").await;
    client
}

/// Removes the tea, although another write comes between the read and the removal.
async fn read_and_remove(keys: &Keyspace, add: &str, remove: &'static str) {
    assert!(has_tea(keys).await);
    eventually("the removal succeeds", async || {
        let read = keys.query("ada", "").await?;
        keys.apply("ada", add.replace("tea", "eggs")).await?;
        Ok(keys.apply_after("ada", remove, &read.context).await?)
    })
    .await;
    assert!(!has_tea(keys).await, "{}", keys.name());
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn imported_elements_can_be_removed() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [source, target] = dirs.each_ref().map(|dir| Operator { dir: dir.path(), node: free_address() });
    let _nodes = [&source, &target].map(|it| it.serve(&format!("--address {}", it.node)));
    let (_, client) = tokio::join!(start(&source), start(&target));
    for (name, add, remove) in CASES {
        let (keys, file) = (client.keyspace(name), source.dir.join(format!("{name}.jsonl")));
        source.run(&format!("export {} --keyspace {name}", file.display())).await;
        target.run(&format!("import {} --keyspace {name} --overwrite", file.display())).await;
        read_and_remove(&keys, add, remove).await;

        // An addition that the client has not read still survives.
        let read = keys.query("ada", "").await.unwrap();
        keys.apply("ada", add).await.unwrap();
        keys.apply_after("ada", remove, &read.context).await.unwrap();
        assert!(has_tea(&keys).await);
    }
}

#[tokio::test]
#[ignore = "long: compiles plugins on each node"]
async fn elements_of_retired_actors_can_be_removed() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let flags = format!("--address {} --set repair.collect_period_ms=100", operator.node);
    let mut node = operator.serve(&flags);
    let client = start(&operator).await;
    // Dead actors are retired once three actors have written the key.
    for element in ["jam", "milk"] {
        node.kill().await.unwrap();
        node = operator.serve(&flags);
        add(&client, element).await;
    }
    eventually("the dead actors are retired", async || {
        let metrics = client.admin().status().await?.metrics;
        let retired = metrics.iter().find(|it| it.name == "contexts_retired").map_or(0.0, |it| it.value);
        ensure!(retired >= CASES.len() as f64, "{retired} keys");
        Ok(())
    })
    .await;
    for (name, add, remove) in CASES {
        read_and_remove(&client.keyspace(name), add, remove).await;
    }
}
