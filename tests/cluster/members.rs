//! Members come and go while a client writes: by the commands of a newcomer, and in `merganser dev`.

use crate::{direct, eventually, executable, text};
use anyhow::ensure;
use merganser_client::proto::{Edit, edit::Change, edit::Plain};
use merganser_client::{Admin, Client, Keyspace};
use merganser_examples::{ensure_keyspace, local::LocalCluster};
use serde_json::Value;
use std::cell::Cell;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use tokio::process::{Child, Command};

/// Writes one key after the other until `work` has ended, and answers how many. No write may fail.
async fn written_beside(keys: &Keyspace, work: impl Future<Output = ()>) -> usize {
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

/// Somebody at a terminal in a directory, whose commands go to one node.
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

    fn serve(&self, words: &str) -> Child {
        self.command(&format!("serve {words}")).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    }

    pub(crate) async fn run(&self, words: &str) -> String {
        text(&self.command(words).output().await.unwrap())
    }

    async fn join(&self, name: &str) -> Child {
        let token =
            self.run(&format!("cluster invite {name} --address {} --peer-address {}", free(), free())).await;
        let node = self.serve(&format!("--join {}", token.trim()));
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
        assert!(String::from_utf8_lossy(&again.stderr).contains("the token was used"), "{again:?}");
        node
    }

    /// The command that the preview prints, without the program's name.
    pub(crate) async fn preview(&self, flags: &str) -> String {
        let preview = eventually("there is a preview", async || {
            let output = self.command(format!("cluster preview {flags}").trim()).output().await?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(text(&output))
        });
        preview.await.rsplit_once("next: merganser ").expect("it says what comes next").1.trim().to_owned()
    }
}

/// An address that is free, as is that 100 ports above; below the ports that systems give to outgoing connections.
pub(crate) fn free() -> String {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let mut ports = std::iter::repeat_with(|| rand::random_range(10_000..30_000u16));
    format!("127.0.0.1:{}", ports.find(|port| is_free(*port) && is_free(port + 100)).unwrap())
}

/// Node a is lost and leaves, as soon as the members take it to be down. Returns when that change has ended.
async fn give_founder_up(admin: &Admin) {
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
async fn a_newcomer_grows_one_node_to_three_and_replaces_a_dead_one_without_editing_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free() };
    let mut founder = operator.serve(&format!("--address {}", operator.node));
    let client = eventually("the founder serves", async || {
        let client = Client::builder().connect([&operator.node]).await?;
        ensure_keyspace(&client.admin(), "kept", "siblings").await?;
        Ok(client)
    });
    let client = client.await;
    let (kept, mut nodes) = (client.keyspace("kept"), Vec::new());
    let count = written_beside(&kept, async {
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

    // The replaced node comes back, hears that it is no member, and ends.
    let returned = operator.command("serve --name b").output().await.unwrap();
    assert!(returned.status.success(), "{}", String::from_utf8_lossy(&returned.stderr));
    // From then on its directory says so, and no member is needed for that.
    let again = operator.command("serve --name b").output().await.unwrap();
    assert!(
        !again.status.success() && String::from_utf8_lossy(&again.stderr).contains("has left"),
        "{again:?}"
    );
    // Two nodes that the founder's configuration has never named have everything.
    founder.kill().await.unwrap();
    check(&kept, count).await;

    // The founder is given up. Nobody dials it, and still it hears of that.
    give_founder_up(&client.admin()).await;
    let ended =
        tokio::time::timeout(std::time::Duration::from_secs(60), operator.serve("--name a").wait()).await;
    assert!(ended.expect("it ends by itself").unwrap().success());
}

#[tokio::test]
async fn keys_move_arc_by_arc_as_sorted_runs_and_past_the_log_of_who_gains_them() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free() };
    let _founder = operator.serve(&format!("--address {} --set repair.arc_mb=1", operator.node));
    let client = eventually("the founder serves", async || {
        let client = Client::builder().connect([&operator.node]).await?;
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
    let told = operator.command(&commit).output().await.unwrap();
    assert!(
        told.status.success() && String::from_utf8_lossy(&told.stderr).contains("in an arc of 1/4"),
        "{told:?}"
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
async fn dev_grows_and_shrinks_under_tls_and_starts_again_as_it_was_left() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = LocalCluster::start_in(executable(), dir.path(), 2).await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    ensure_keyspace(&client.admin(), "kept", "siblings").await.unwrap();
    let count = written_beside(&client.keyspace("kept"), async {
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
    cluster.say("kill a").await.unwrap();
    let client = cluster.client().unwrap().connect(cluster.addresses()).await.unwrap();
    check(&client.keyspace("kept"), count).await;

    // A node that leaves by an operator's command has not died.
    cluster.say("restart a").await.unwrap();
    let (admin, leave) =
        (client.admin(), vec![Edit { node: "c".into(), change: Some(Change::Leave(Plain {})) }]);
    admin.commit(leave.clone(), admin.preview(leave).await.unwrap().plan).await.unwrap();
    eventually("its files go", async || {
        ensure!(!dir.path().join("c").exists());
        Ok(())
    })
    .await;
    assert_eq!(cluster.say("status").await.unwrap()["nodes"].as_array().map(Vec::len), Some(2));
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_founder_that_was_given_up_behind_a_cut_hears_of_it_once_the_cut_is_healed() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = LocalCluster::start_in(executable(), dir.path(), 1).await.unwrap();
    cluster.say("grow 3").await.unwrap();
    let status = cluster.say("status").await.unwrap();
    let admin = direct(&cluster, status["nodes"][1]["client"].as_str().unwrap()).await.admin();

    cluster.say("cut a | b c").await.unwrap();
    give_founder_up(&admin).await;
    // That nothing happens takes time to see: by then the founder has dialled the later members.
    tokio::time::sleep(std::time::Duration::from_secs(12)).await;
    assert!(dir.path().join("a").exists(), "it has got around the cut");

    cluster.say("heal").await.unwrap();
    eventually("its files go", async || {
        ensure!(!dir.path().join("a").exists());
        Ok(())
    })
    .await;
    cluster.stop().await.unwrap();
}
