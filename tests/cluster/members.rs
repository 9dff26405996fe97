//! Tests membership changes while a client writes, both with an operator's commands and with `merganser dev`.

use crate::{direct, eventually, executable, text};
use anyhow::ensure;
use merganser_client::proto::{Edit, edit::Change, edit::Plain};
use merganser_client::{Admin, Builder, Client, Keyspace, Tls};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use merganser_launcher::Port;
use serde_json::Value;
use std::cell::Cell;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Writes keys one at a time until `work` has finished, and returns how many. No write may fail.
async fn write_during(keys: &Keyspace, work: impl Future<Output = ()>) -> usize {
    let is_over = Cell::new(false);
    let writes = async {
        let mut count = 0;
        while !is_over.get() {
            keys.put_blind(count.to_string(), count.to_string()).await.unwrap();
            count += 1;
        }
        count
    };
    tokio::join!(writes, async {
        work.await;
        is_over.set(true);
    })
    .0
}

async fn check(keys: &Keyspace, count: usize) {
    assert!(count > 10, "only {count} writes");
    for key in (0..count).map(|key| key.to_string()) {
        let entry = keys.get(key.clone()).await.unwrap();
        assert_eq!(entry.value().unwrap().map(|value| &value[..]), Some(key.as_bytes()));
    }
}

/// Runs commands in one working directory, against one node.
pub(crate) struct Operator<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) node: String,
}

impl Operator<'_> {
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = Command::new(executable());
        command
            .current_dir(self.dir)
            .env("MERGANSER_NODE", &self.node)
            .args(words.split(' '))
            .kill_on_drop(true);
        command
    }

    /// Returns a client's builder with the certificate that the first `serve` has created.
    pub(crate) fn client(&self) -> anyhow::Result<Builder> {
        Ok(Client::builder().tls(Tls::read(self.dir.join("merganser-certs/clients/operator"))?))
    }

    pub(crate) fn serve(&self, words: &str) -> Child {
        self.command(&format!("serve {words}")).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    }

    pub(crate) async fn run(&self, words: &str) -> String {
        text(&self.command(words).output().await.unwrap())
    }

    pub(crate) async fn join(&self, name: &str) -> Child {
        self.join_with(name, "").await
    }

    /// Invites a node with more flags, starts it, and waits until it is a candidate.
    pub(crate) async fn join_with(&self, name: &str, flags: &str) -> Child {
        self.join_serving(name, flags, "").await
    }

    /// Like [`Operator::join_with`], and also passes flags to `serve`.
    pub(crate) async fn join_serving(&self, name: &str, flags: &str, serve_flags: &str) -> Child {
        let addresses = format!("--address {} --peer-address {}", free_address(), free_address());
        let token = self.run(format!("cluster invite {name} {addresses} {flags}").trim()).await;
        let node = self.serve(format!("--join {} {serve_flags}", token.trim()).trim());
        eventually("the node joins", async || {
            let status: Value =
                serde_json::from_slice(&self.command("cluster status --json").output().await?.stdout)?;
            ensure!(
                status["members"]["candidates"].as_array().is_some_and(|names| names.contains(&name.into())),
                "{status}"
            );
            Ok(())
        })
        .await;
        let again =
            self.command(&format!("serve --dir thief --join {}", token.trim())).output().await.unwrap();
        assert!(
            String::from_utf8_lossy(&again.stderr).contains("the invitation token was already used"),
            "{again:?}"
        );
        node
    }

    /// Runs `cluster preview`, and returns the commit command that it prints, without the program's name.
    pub(crate) async fn preview(&self, flags: &str) -> String {
        let preview = eventually("there is a preview", async || {
            let output = self.command(format!("cluster preview {flags}").trim()).output().await?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(text(&output))
        });
        preview
            .await
            .rsplit_once("next: merganser ")
            .expect("the preview prints the next command")
            .1
            .trim()
            .to_owned()
    }
}

/// Reserves an address for the rest of the run, together with the default peer port, which is 100 above it.
pub(crate) fn free_address() -> String {
    let addresses: Vec<_> = Port::at_offsets(&[0, 100]).unwrap().into_iter().map(Port::leak).collect();
    addresses[0].to_string()
}

/// Declares node a lost and removes it, as soon as the members consider it down. Returns when that change has
/// finished.
async fn remove_lost_founder(admin: &Admin) {
    let edits = [Change::Lose(Plain {}), Change::Leave(Plain {})]
        .map(|change| Edit { node: "a".into(), change: Some(change) });
    let plan =
        eventually("the founder is down", async || Ok(admin.preview(edits.to_vec()).await?.plan)).await;
    eventually("the change ends", async || {
        let members = admin.commit(edits.to_vec(), plan.clone()).await?;
        ensure!(members.ended.iter().any(|ended| ended.plan == plan));
        Ok(())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn a_newcomer_grows_one_node_to_three_and_replaces_a_dead_one_without_editing_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let mut founder = operator.serve(&format!("--address {}", operator.node));
    let client = eventually("the founder serves", async || {
        let client = operator.client()?.connect([&operator.node]).await?;
        ensure_keyspace(&client.admin(), "kept", "siblings").await?;
        Ok(client)
    });
    let client = client.await;
    let (kept, mut nodes) = (client.keyspace("kept"), Vec::new());
    let count = write_during(&kept, async {
        nodes.extend([operator.join("b").await, operator.join("c").await]);
        operator.run(&operator.preview("").await).await;
        // The second change waits for the first one, unless that has ended by now.
        let ended = eventually("the second change ends", async || {
            let commit = format!("{} --wait", operator.preview("--queue --weight c=2").await);
            let output = operator.command(&commit).output().await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(text(&output))
        })
        .await;
        assert!(ended.contains("(weight c=2) has ended"), "{ended}");

        nodes[0].kill().await.unwrap();
        nodes.push(operator.join("d").await);
        operator.run(&format!("{} --wait", operator.preview("--lose b --replace b=d").await)).await;
    })
    .await;

    // The replaced node returns, learns that it is no longer a member, and exits.
    let returned = operator.command("serve --name b").output().await.unwrap();
    assert!(returned.status.success(), "{}", String::from_utf8_lossy(&returned.stderr));
    // From then on its directory records that, so it refuses to start without contacting a member.
    let again = operator.command("serve --name b").output().await.unwrap();
    assert!(
        !again.status.success() && String::from_utf8_lossy(&again.stderr).contains("keep the directory"),
        "{again:?}"
    );
    // Two nodes that the founder's configuration never listed hold all the data.
    founder.kill().await.unwrap();
    check(&kept, count).await;

    // Remove the founder. No member dials it, but it must still learn that it was removed.
    remove_lost_founder(&client.admin()).await;
    let ended =
        tokio::time::timeout(std::time::Duration::from_secs(60), operator.serve("--name a").wait()).await;
    assert!(ended.expect("it ends by itself").unwrap().success());
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn keys_move_arc_by_arc_as_sorted_runs_and_bypass_the_receivers_log() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let _founder = operator.serve(&format!("--address {} --set repair.arc_mb=1", operator.node));
    let client = eventually("the founder serves", async || {
        let client = operator.client()?.connect([&operator.node]).await?;
        ensure_keyspace(&client.admin(), "kept", "siblings").await?;
        Ok(client)
    });
    let client = client.await;
    let values: Vec<Vec<u8>> = (0..60).map(|_| rand::random_iter().take(50_000).collect()).collect();
    let kept = client.keyspace("kept");
    for (key, value) in values.iter().enumerate() {
        kept.put_blind(key.to_string(), value.clone()).await.unwrap();
    }
    let _joiner = operator.join("b").await;
    let commit = format!("{} --wait", operator.preview("--add b --weight a=0").await);
    let output = operator.command(&commit).output().await.unwrap();
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stderr).contains("in an arc of 1/4"),
        "{output:?}"
    );

    let nodes = client.admin().status_of(&operator.node).await.unwrap().nodes;
    let joiner = &nodes.iter().find(|node| node.name == "b").unwrap().client_address;
    let metrics = client.admin().status_of(joiner).await.unwrap().metrics;
    let metric = |name: &str| metrics.iter().find(|metric| metric.name == name).expect(name).value;
    assert_eq!(metric("chunks_imported"), 4.0);
    assert!(metric("storage_log_bytes") < 1e6, "{metrics:?}");
    for (key, value) in values.iter().enumerate() {
        assert_eq!(kept.get(key.to_string()).await.unwrap().value().unwrap().unwrap()[..], value[..]);
    }
}

#[tokio::test]
#[ignore = "exhaustive: changes members several times"]
async fn exhaustive_dev_grows_and_shrinks_under_tls_and_starts_again_as_it_was_left() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = LocalCluster::start_in(executable(), dir.path(), 2).await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    ensure_keyspace(&client.admin(), "kept", "siblings").await.unwrap();
    let count = write_during(&client.keyspace("kept"), async {
        let operator = Operator { dir: dir.path(), node: String::new() };
        for words in ["grow 5", "restart d"] {
            operator.run(&format!("dev --dir . {words}")).await;
        }
        let refused = operator.command("dev --dir . shrink 9").output().await.unwrap();
        assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stdout).contains("1 to 4"));
        assert!(operator.run("dev --dir . shrink 3").await.contains("(leave d, leave e) has ended"));
    })
    .await;
    cluster.stop().await.unwrap();

    let mut cluster = LocalCluster::start_in(executable(), dir.path(), 3).await.unwrap();
    cluster.console("kill a").await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    check(&client.keyspace("kept"), count).await;

    // A node that leaves through an operator's command is not reported as crashed.
    cluster.console("restart a").await.unwrap();
    let (admin, leave) =
        (client.admin(), vec![Edit { node: "c".into(), change: Some(Change::Leave(Plain {})) }]);
    admin.commit(leave.clone(), admin.preview(leave).await.unwrap().plan).await.unwrap();
    eventually("its files go", async || {
        ensure!(!dir.path().join("c").exists());
        Ok(())
    })
    .await;
    assert_eq!(cluster.console("status").await.unwrap()["nodes"].as_array().map(Vec::len), Some(2));
    cluster.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "long: changes the members or metadata of a real cluster"]
async fn a_founder_that_was_removed_during_a_network_partition_learns_of_it_after_healing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = LocalCluster::start_in(executable(), dir.path(), 1).await.unwrap();
    cluster.console("grow 3").await.unwrap();
    let status = cluster.console("status").await.unwrap();
    let admin = direct(&cluster, status["nodes"][1]["client"].as_str().unwrap()).await.admin();

    cluster.console("cut a | b c").await.unwrap();
    remove_lost_founder(&admin).await;
    // Showing that nothing happens needs a fixed wait. By its end, the founder has dialled the later members.
    tokio::time::sleep(std::time::Duration::from_secs(12)).await;
    assert!(dir.path().join("a").exists(), "the founder bypassed the network partition");

    cluster.console("heal").await.unwrap();
    eventually("its files go", async || {
        ensure!(!dir.path().join("a").exists());
        Ok(())
    })
    .await;
    cluster.stop().await.unwrap();
}
