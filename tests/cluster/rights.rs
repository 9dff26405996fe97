//! Tests access control on a real cluster with an operator's commands, and that no access token appears in
//! its logs.

use crate::{eventually, executable, merganser, text};
use anyhow::ensure;
use merganser_examples::local::LocalCluster;
use serde_json::Value;
use std::path::Path;
use std::process::Output;
use tokio::process::Command;

/// Runs a command with this certificate directory and this access token.
async fn ask(cluster: &LocalCluster, tls: &Path, token: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new(executable());
    command.arg("--tls").arg(tls).arg("--node").arg(cluster.addresses().join(",")).args(arguments);
    command.env("MERGANSER_TOKEN", token).output().await.unwrap()
}

fn failure_text(output: &Output) -> String {
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
#[ignore = "long: runs many commands on a real cluster"]
async fn an_operator_turns_on_access_control_and_every_node_enforces_it() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let (all, own) = (cluster.addresses(), cluster.certificates().to_owned());
    for keyspace in ["carts", "notes"] {
        text(&merganser(&cluster, &all, &["keyspace", "create", keyspace]).await);
        text(&merganser(&cluster, &all, &["put", keyspace, "key", "value", "--blind"]).await);
    }
    assert!(
        text(&merganser(&cluster, &all, &["user", "whoami"]).await).contains("everyone may do everything")
    );

    let added = text(&merganser(&cluster, &all, &["--json", "user", "add", "ada", "read:carts"]).await);
    let added: Value = serde_json::from_str(&added).unwrap();
    let token = added["token"].as_str().unwrap();
    let operator_token = std::fs::read_to_string(added["operator_token_file"].as_str().unwrap()).unwrap();
    // Whoever runs `merganser dev` is its operator, and needs no token.
    let listed = text(&merganser(&cluster, &all, &["user", "list"]).await);
    assert!(listed.contains("ada") && listed.contains("operator"), "{listed}");
    text(&merganser(&cluster, &all, &["get", "notes", "key"]).await);

    // The certificates of a client who is not a user, and of a node.
    let authority = own.with_file_name("authority");
    let mut command = Command::new(executable());
    text(&command.arg("cert").arg("--dir").arg(&authority).args(["client", "eve"]).output().await.unwrap());
    let eve = authority.join("clients/eve");
    let node = cluster.nodes()[0].dir.join("tls");
    let rows: [(&Path, &str, &[&str], &str); 9] = [
        (&eve, token, &["get", "notes", "key"], "ada lacks the right read:notes"),
        (&eve, token, &["keys", "notes"], "ada lacks the right read:notes"),
        (&eve, token, &["put", "carts", "key", "value", "--blind"], "ada lacks the right write:carts"),
        (&eve, token, &["user", "add", "eve", "operator"], "ada lacks the right operator"),
        (&eve, token, &["cluster", "status"], "ada lacks the right metrics"),
        (&eve, token, &["keyspace", "set", "carts", "--ttl", "1s"], "ada lacks the right admin:carts"),
        (&eve, "", &["get", "carts", "key"], "the certificate matches no user"),
        (&eve, "merganser_00", &["get", "carts", "key"], "invalid access token"),
        (&node, "", &["get", "carts", "key"], "a lacks the right read:carts"),
    ];
    for (tls, token, arguments, expected) in rows {
        let said = failure_text(&ask(&cluster, tls, token, arguments).await);
        assert!(said.contains(expected) && said.contains("next: "), "{arguments:?}: {said}");
    }
    assert_eq!(text(&ask(&cluster, &eve, token, &["get", "carts", "key"]).await), "value");

    // An operator who has lost all tokens can regain access with a node's certificate.
    let renewed = text(&ask(&cluster, &node, "", &["user", "renew", "operator"]).await);
    text(
        &ask(&cluster, &eve, renewed.trim(), &["user", "add", "eve", "read:notes", "--without-token"]).await,
    );
    assert_eq!(text(&ask(&cluster, &eve, "", &["get", "notes", "key"]).await), "value");
    text(&ask(&cluster, &eve, renewed.trim(), &["user", "add", "anyone", "read:carts"]).await);
    assert_eq!(text(&ask(&cluster, &eve, "", &["get", "carts", "key"]).await), "value");

    // A node that was down when a token was revoked, or that lost its disk, learns of the revocation.
    cluster.console("kill b").await.unwrap();
    text(&merganser(&cluster, &all[..1], &["user", "remove", "ada"]).await);
    cluster.console("wipe c").await.unwrap();
    cluster.console("restart b").await.unwrap();
    for address in &all {
        eventually("the node knows that ada is gone", async || {
            let mut command = Command::new(executable());
            command.arg("--tls").arg(&eve).arg("--node").arg(address).env("MERGANSER_TOKEN", token);
            let output = command.args(["user", "whoami"]).output().await?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(said.contains("invalid access token"), "{said}");
            Ok(())
        })
        .await;
    }

    text(&merganser(&cluster, &all[..1], &["node", "flush"]).await);
    text(&merganser(&cluster, &all[..1], &["config", "set", "repair.mb_per_s=8"]).await);
    eventually("the audit logs record all of these calls", async || {
        let mut lines = Vec::new();
        for node in cluster.nodes() {
            let audit = std::fs::read_to_string(node.dir.join("data/audit.log")).unwrap_or_default();
            let log = std::fs::read_to_string(node.dir.join("log"))?;
            for token in [token, operator_token.trim(), renewed.trim()] {
                assert!(
                    !audit.contains(token) && !log.contains(token),
                    "a token is in the logs of {}",
                    node.name
                );
            }
            lines.extend(audit.lines().map(serde_json::from_str::<Value>).collect::<Result<Vec<_>, _>>()?);
        }
        let done = |call| ("operator", call, "done");
        for (who, call, outcome) in [
            done("Principals/Remove"),
            done("Operations/Flush"),
            done("Operations/SetConfig"),
            ("ada", "Kv/Get", "ada lacks the right read:notes"),
        ] {
            let call = format!("merganser.v1.{call}");
            let is_logged =
                |line: &Value| line["who"] == who && line["call"] == call && line["outcome"] == outcome;
            ensure!(lines.iter().any(is_logged), "{who}, {call}, {outcome}: {lines:?}");
        }
        Ok(())
    })
    .await;
    cluster.stop().await.unwrap();
}
