//! Tests of members that move to another address or lose their data directory, using an operator's commands.

use crate::eventually;
use crate::members::{Operator, free_address};
use anyhow::ensure;
use merganser_client::Quorum;
use merganser_examples::ensure_keyspace;
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

/// Starts a node, and waits for its `ready` line.
async fn ready(operator: &Operator<'_>, flags: &str) -> Child {
    let mut command = operator.command(&format!("serve {flags} --set storage.ballast_mb=0"));
    let mut node = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let line = BufReader::new(node.stdout.take().unwrap()).lines().next_line().await.unwrap();
    assert!(line.is_some_and(|line| line.starts_with("ready")), "serve {flags}");
    node
}

/// Runs a command that must fail, and returns all its output.
async fn failure(operator: &Operator<'_>, words: &str) -> anyhow::Result<String> {
    let output = operator.command(words).output().await?;
    ensure!(!output.status.success(), "{words}: {output:?}");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

/// Waits until each of these nodes is connected to all the others, and reports these addresses to operators
/// and clients.
async fn all_agree(operator: &Operator<'_>, nodes: &[(&str, &String)]) {
    for (asked, at) in nodes {
        eventually(&format!("{asked} follows"), async || {
            let topology = operator.client()?.connect([*at]).await?.topology();
            for (name, address) in nodes {
                let is_it =
                    |it: &merganser_client::Member| it.name == *name && *it.address == **address && it.up;
                ensure!(topology.members().any(is_it), "{name}: {topology:?}");
            }
            Ok(())
        })
        .await;
    }
    operator.run(&format!("cluster status --node {}", nodes[0].1)).await;
}

/// Starts the founder a and the invited nodes b and c, and writes one key to all three.
async fn three_nodes(operator: &Operator<'_>, [b, c]: [&String; 2]) -> [Child; 3] {
    let a = ready(operator, &format!("--address {}", operator.node)).await;
    let join = async |name: &str, address: &String| {
        let token = operator.run(&format!("cluster invite {name} --address {address}")).await;
        ready(operator, &format!("--join {}", token.trim())).await
    };
    let nodes = [a, join("b", b).await, join("c", c).await];
    // A node that has printed `ready` is a candidate, and no longer merely invited.
    let status = operator.run(&format!("cluster status --json --node {c}")).await;
    assert_eq!(
        serde_json::from_str::<Value>(&status).unwrap()["members"]["invited"],
        Value::Array(Vec::new())
    );
    operator.run(&format!("{} --wait", operator.preview("--add b --add c").await)).await;
    let client = operator.client().unwrap().connect([&operator.node]).await.unwrap();
    eventually("the key is written", async || {
        ensure_keyspace(&client.admin(), "k", "lww").await?;
        Ok(client.keyspace("k").with_write(Quorum::All).put_blind("key", "value").await?)
    })
    .await;
    nodes
}

async fn read_from_all(operator: &Operator<'_>, address: &str) {
    eventually("all replicas answer", async || {
        let entry = operator
            .client()?
            .connect([address])
            .await?
            .keyspace("k")
            .with_read(Quorum::All)
            .get("key")
            .await?;
        ensure!(entry.value()?.is_some_and(|value| &value[..] == b"value"));
        Ok(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn members_and_later_joiners_follow_a_founder_and_an_invited_node_that_move() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let [old_b, c, a, b, d] = [(); 5].map(|()| free_address());
    let [mut node_a, mut node_b, mut node_c] = three_nodes(&operator, [&old_b, &c]).await;

    // A failed start does not change the address.
    let config = || std::fs::read_to_string(dir.path().join("merganser-b/node.toml")).unwrap();
    let before = config();
    failure(&operator, &format!("serve --name b --address {b}")).await.unwrap();
    assert_eq!(config(), before);
    let wrong_name = failure(&operator, "serve --name x --dir merganser-b").await.unwrap();
    assert!(wrong_name.contains("is the directory of node b"), "{wrong_name}");

    node_b.kill().await.unwrap();
    node_b = ready(&operator, &format!("--name b --address {b}")).await;
    all_agree(&operator, &[("a", &operator.node), ("b", &b), ("c", &c)]).await;
    node_a.kill().await.unwrap();
    node_a = ready(&operator, &format!("--address {a}")).await;
    all_agree(&operator, &[("a", &a), ("b", &b), ("c", &c)]).await;

    // No configuration has both new addresses, and the flags are not needed again.
    for node in [&mut node_a, &mut node_b, &mut node_c] {
        node.kill().await.unwrap();
    }
    let _nodes = tokio::join!(
        ready(&operator, "--name a"),
        ready(&operator, "--name b"),
        ready(&operator, "--name c")
    );
    let operator = Operator { node: c.clone(), ..operator };
    let token = eventually("d is invited", async || {
        let output = operator.command(&format!("cluster invite d --address {d}")).output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    });
    let _node_d = ready(&operator, &format!("--join {}", token.await.trim())).await;
    all_agree(&operator, &[("a", &a), ("b", &b), ("c", &c), ("d", &d)]).await;
    read_from_all(&operator, &d).await;
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn a_member_that_lost_its_directory_is_noticed_as_a_second_cluster_and_can_be_invited_again() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let [b, c, new_a] = [(); 3].map(|()| free_address());
    let [mut node_a, mut node_b, _node_c] = three_nodes(&operator, [&b, &c]).await;
    let running = failure(&operator, "cluster invite b --again").await.unwrap();
    assert!(running.contains("stop it"), "{running}");

    let lose = async |node: &mut Child, name: &str| {
        node.kill().await.unwrap();
        std::fs::remove_dir_all(dir.path().join(format!("merganser-{name}"))).unwrap();
    };
    lose(&mut node_b, "b").await;
    let mut second_cluster = ready(&operator, &format!("--name b --address {b}")).await;
    let at_b = format!("cluster status --node {b}");
    for words in ["cluster status", "doctor", &at_b, &format!("cluster invite b --address {b}")] {
        eventually(words, async || {
            let said = failure(&operator, words).await?;
            ensure!(said.contains("cluster invite b --again"), "{said}");
            Ok(())
        })
        .await;
    }
    eventually("clients are kept away", async || {
        let topology = operator.client()?.connect([&operator.node]).await?.topology();
        ensure!(topology.members().all(|member| *member.address != *b));
        Ok(())
    })
    .await;

    let return_as = async |words: String| {
        let token = eventually(&words, async || {
            let output = operator.command(&words).output().await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stdout)?)
        });
        ready(&operator, &format!("--join {}", token.await.trim())).await
    };
    lose(&mut second_cluster, "b").await;
    let _node_b = return_as("cluster invite b --again".into()).await;
    all_agree(&operator, &[("a", &operator.node), ("b", &b), ("c", &c)]).await;
    read_from_all(&operator, &b).await;

    // The founder can return too, even at another address.
    lose(&mut node_a, "a").await;
    let _node_a = return_as(format!("cluster invite a --again --address {new_a} --node {c}")).await;
    all_agree(&operator, &[("a", &new_a), ("b", &b), ("c", &c)]).await;
    read_from_all(&operator, &new_a).await;
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn a_node_with_its_own_configuration_joins_and_returns_with_one_command_line() {
    let dir = tempfile::tempdir().unwrap();
    let (operator, b) = (Operator { dir: dir.path(), node: free_address() }, free_address());
    let _founder = ready(&operator, &format!("--address {}", operator.node)).await;
    operator.run("cert --dir merganser-certs node b").await;
    let flags = format!(
        "--config merganser-a/node.toml --join --address {b} --set node.name=b --set storage.dir=../b \
         --set tls.dir=../merganser-certs/nodes/b \
         --set listen.client={b} --set listen.peer=127.0.0.1:{}",
        b.parse::<std::net::SocketAddr>().unwrap().port() + 100
    );
    let refused = async || {
        let status =
            operator.client()?.connect([&operator.node]).await?.admin().status_of(&operator.node).await?;
        let counter = status.metrics.iter().find(|metric| metric.name == "links_refused_node");
        anyhow::Ok(counter.map_or(0.0, |metric| metric.value))
    };
    // The second time, the name is that of a member that has left.
    for _ in 0..2 {
        let before = refused().await.unwrap();
        let invite = async {
            eventually("it waits for its invitation", async || {
                ensure!(refused().await? > before);
                Ok(())
            })
            .await;
            assert_eq!(
                operator.run(&format!("cluster invite b --configured --address {b}")).await.trim(),
                "b is invited"
            );
        };
        let (mut node, ()) = tokio::join!(ready(&operator, &flags), invite);
        operator.run(&format!("{} --wait", operator.preview("--add b").await)).await;

        node.kill().await.unwrap();
        std::fs::remove_dir_all(dir.path().join("b")).unwrap();
        node = ready(&operator, &flags).await;
        all_agree(&operator, &[("a", &operator.node), ("b", &b)]).await;

        operator.run(&operator.preview("--leave b").await).await;
        assert!(node.wait().await.unwrap().success());
        std::fs::remove_dir_all(dir.path().join("b")).unwrap();
    }
}
