//! Tests the code in the guides to writing an application. Each block is part of an example or of its tests. Those
//! are run here, except that `examples/java/check` runs the Java.

use crate::policy_guide::assert_blocks_are_from;
use crate::{executable, prepared::has_client, root};
use futures::future::try_join_all;
use merganser_client::{Client, Error};
use merganser_examples::application::{add_item, confirm, count_sale, create_keyspaces, unite, watch_cart};
use merganser_examples::local::LocalCluster;
use serde_json::json;
use std::{env, time::Duration};
use tokio::process::Command;

const GUIDE: &str = "docs/how-to/write-an-application.md";
const JAVA_GUIDE: &str = "docs/how-to/write-an-application-in-other-languages.md";
const STUBS_GUIDE: &str = "docs/how-to/use-grpc-stubs.md";
const STEPS: usize = 5;

/// The name of each language's code blocks, its example, and the tests of that.
const SOURCES: [(&str, [&str; 2]); 4] = [
    ("python", ["examples/python/application.py", "examples/python/test_application.py"]),
    ("ts", ["examples/typescript/application.mts", "examples/typescript/application.test.mts"]),
    ("go", ["examples/go/application/application.go", "examples/go/application/application_test.go"]),
    ("rust", ["examples/src/application.rs", "tests/cluster/application_guide.rs"]),
];

#[test]
fn code_blocks_are_from_the_examples() {
    for (name, paths) in SOURCES {
        assert_blocks_are_from(GUIDE, name, STEPS, &paths);
    }
    assert_blocks_are_from(STUBS_GUIDE, "json", 1, &["proto/service-config.json"]);
    assert_blocks_are_from(JAVA_GUIDE, "java", 1, &["examples/java/src/main/java/Store.java"]);
    assert_blocks_are_from(JAVA_GUIDE, "xml", 1, &["examples/java/pom.xml"]);
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn other_languages_pass() {
    // The tests look for `merganser` on the PATH, and the program under test may have another name.
    let bin = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(executable().canonicalize().unwrap(), bin.path().join("merganser")).unwrap();
    let path = format!("{}:{}", bin.path().display(), env::var("PATH").unwrap());
    for language in ["python", "typescript", "go"].into_iter().filter(|language| has_client(language)) {
        let mut tests = Command::new(root().join(format!("clients/{language}/run")));
        let output = tests.arg("test-application").env("PATH", &path).output().await.unwrap();
        let said = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{language}: {}", String::from_utf8_lossy(&said));
    }
}

#[tokio::test]
#[ignore = "long: needs the Go client"]
async fn go_types_keep_what_they_cannot_hold() -> anyhow::Result<()> {
    if has_client("go") {
        let node = LocalCluster::start_temporary(executable()).await?;
        let mut tests = Command::new(root().join("clients/go/run"));
        tests.env("MERGANSER_NODE", &node.addresses()[0]).env("MERGANSER_TLS", node.certificates());
        let output = tests.arg("test-documents").output().await?;
        let said = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
    }
    Ok(())
}

async fn start_node() -> anyhow::Result<(LocalCluster, Client)> {
    let node = LocalCluster::start_temporary(executable()).await?; // or Path::new("merganser")
    let db = node.client()?.timeout(Duration::from_secs(60)).connect(node.addresses()).await?;
    create_keyspaces(&db).await?;
    Ok((node, db))
}

#[tokio::test]
async fn concurrent_writers() -> anyhow::Result<()> {
    let (node, db) = start_node().await?;
    let mut writers = Vec::new();
    for item in ["tea", "tea", "tea", "milk"] {
        let write = add_item(&db, "ada", item);
        writers.push(async { confirm(write.await).await });
    }
    try_join_all(writers).await?;
    assert_eq!(db.keyspace("shop-carts").document("ada").get().await?, Some(json!({"tea": 3, "milk": 1})));
    node.stop().await
}

#[tokio::test]
#[ignore = "long: takes seconds on a real cluster"]
async fn uncertain_write() -> anyhow::Result<()> {
    let (mut node, db) = start_node().await?;
    count_sale(&db, "tea").await?;
    node.console("pause a").await?;
    let result = db.keyspace("shop-sales").with_timeout(Duration::from_secs(3)).apply("tea", "+1").await;
    assert!(matches!(result, Err(Error::Uncertain(_))), "{result:?}");
    node.console("resume a").await?;
    confirm(result).await?;
    assert_eq!(db.keyspace("shop-sales").query("tea", "").await?.result, "2");
    node.stop().await
}

#[tokio::test]
#[ignore = "long: takes seconds on a real cluster"]
async fn watch() -> anyhow::Result<()> {
    let (node, db) = start_node().await?;
    add_item(&db, "ada", "tea").await?;
    let (sender, mut shown) = tokio::sync::mpsc::unbounded_channel();
    let check = async {
        assert_eq!(shown.recv().await, Some(json!({"tea": 1})));
        db.keyspace("shop-carts").get("ada").await.unwrap().delete().await.unwrap();
        while shown.recv().await != Some(json!({})) {}
    };
    tokio::select! {
        ended = watch_cart(&db, "ada", |cart| sender.send(cart).unwrap()) => panic!("the watch ended: {ended:?}"),
        checked = tokio::time::timeout(Duration::from_secs(90), check) => checked?,
    }
    node.stop().await
}

#[tokio::test]
async fn a_temporary_node_is_removed() -> anyhow::Result<()> {
    let node = LocalCluster::start_temporary(executable()).await?;
    assert_eq!(node.nodes().len(), 1);
    let dir = node.certificates().parent().unwrap().to_owned();
    assert!(dir.join("dev.toml").exists());
    // This closes the standard input, as the end of a test's process does.
    drop(node);
    crate::eventually("the directory is removed", async || {
        anyhow::ensure!(!dir.exists());
        Ok(())
    })
    .await;
    Ok(())
}

#[test]
fn siblings_are_united() {
    assert_eq!(unite(&[json!({"tea": 2}), json!({"tea": 1, "milk": 1})]), json!({"tea": 2, "milk": 1}));
}
