//! Runs the example shop while nodes are killed and partitioned. `shop_customers.py` plays the customers, and compares
//! the shop's data with a ledger of what they were told.

use crate::{executable, prepared::has_client, root, say, text};
use merganser_examples::local::LocalCluster;
use std::{process::Stdio, time::Duration};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(300);

/// Each step runs console commands, and then waits for a round of shopping or for a call to fail.
const STEPS: [(&[&str], &str); 7] = [
    (&[], "round"),
    (&["kill a"], "round"),
    (&["restart a", "kill b"], "round"),
    (&["restart b", "cut c"], "round"),
    (&["heal"], "round"),
    // Without a majority, the client's retries cannot hide the fault from the shop.
    (&["cut a | b | c"], "failure"),
    (&["heal"], "round"),
];

fn python(cluster: &LocalCluster, program: &str) -> Command {
    let mut command = Command::new(root().join("clients/python/run"));
    command.arg(program).kill_on_drop(true);
    command.env("MERGANSER_NODE", cluster.addresses().join(",")).env("MERGANSER_TLS", cluster.certificates());
    command
}

#[tokio::test]
#[ignore = "long: needs the Python client"]
async fn no_name_or_item_is_given_twice() {
    if !has_client("python") {
        return;
    }
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let readme = std::fs::read_to_string(root().join("examples/shop/README.md")).unwrap();
    let shown = text(&python(&cluster, "shop").output().await.unwrap());
    assert!(readme.contains(&format!("run shop\n{shown}```")), "the README lacks this output:\n{shown}");

    let mut customers = python(&cluster, "shop-customers");
    let mut customers = customers.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut requests = customers.stdin.take().unwrap();
    let mut replies = BufReader::new(customers.stdout.take().unwrap()).lines();
    let mut ask = async |request: &str| {
        requests.write_all(format!("{request}\n").as_bytes()).await.unwrap();
        let reply = tokio::time::timeout(TIMEOUT, replies.next_line()).await;
        reply.expect("the customers are stuck").unwrap().expect("the customers failed; see their error above")
    };
    for (commands, awaited) in STEPS {
        for command in commands {
            cluster.console(command).await.unwrap();
        }
        assert_eq!(ask(awaited).await, awaited);
    }
    say(&format!("shop: {}", ask("audit").await));
    assert!(customers.wait().await.unwrap().success());
    cluster.stop().await.unwrap();
}
