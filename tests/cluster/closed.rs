//! Tests that a node which `serve` sets up is closed to other accounts and to callers without a credential, and that
//! its log shows no keys.

use crate::eventually;
use crate::members::{Operator, free_address};
use anyhow::ensure;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// Starts a node that logs to the file `log`, and waits until it is ready.
async fn ready(operator: &Operator<'_>, flags: &str) -> Child {
    let words = format!("serve --address {} --set storage.ballast_mb=0 {flags}", operator.node);
    let log = File::create(operator.dir.join("log")).unwrap();
    let mut node = operator.command(words.trim()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
    let line = BufReader::new(node.stdout.take().unwrap()).lines().next_line().await.unwrap();
    assert!(line.is_some_and(|line| line.starts_with("ready")), "{}", log_of(operator));
    node
}

fn log_of(operator: &Operator<'_>) -> String {
    fs::read_to_string(operator.dir.join("log")).unwrap()
}

async fn refusal(operator: &Operator<'_>, words: &str) -> String {
    let output = operator.command(words).output().await.unwrap();
    assert!(!output.status.success(), "{words}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test]
async fn a_first_serve_admits_only_its_operator_and_each_start_closes_its_directory() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    // A `merganser dev` that has stopped left its certificates here.
    fs::create_dir_all(dir.path().join("merganser-data/client")).unwrap();
    operator.run("cert ca production").await;
    let mut node = ready(&operator, "").await;
    assert!(!dir.path().join("certs/clients").exists(), "another cluster's authority is left alone");
    operator.run("keyspace create carts").await;
    operator.run("put carts ada milk --blind").await;
    let said = refusal(&operator, "--tls none --timeout 2s get carts ada").await;
    assert!(said.contains("if it uses TLS"), "{said}");

    node.kill().await.unwrap();
    let data = dir.path().join("merganser-a/data");
    fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
    let _node = ready(&operator, "").await;
    for private in [&data, &dir.path().join("merganser-a")] {
        assert_eq!(fs::metadata(private).unwrap().permissions().mode() & 0o777, 0o700);
    }
    assert_eq!(operator.run("get carts ada").await.trim(), "milk");
}

#[tokio::test]
async fn the_authority_goes_into_the_nodes_directory_if_the_working_directory_cannot_take_it() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    // Permissions would not stop root.
    fs::write(dir.path().join("merganser-certs"), "").unwrap();
    let _node = ready(&operator, "--dir node").await;
    operator.run("--tls node/merganser-certs/clients/operator cluster invite b").await;
}

#[tokio::test]
async fn a_directory_that_was_set_up_without_tls_keeps_serving_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let mut node = ready(&operator, "--set tls.insecure=true").await;
    operator.run("keyspace create carts").await;
    operator.run("put carts ada milk --blind").await;
    node.kill().await.unwrap();
    assert!(!fs::read_to_string(dir.path().join("merganser-a/node.toml")).unwrap().contains("tls"));
    let _node = ready(&operator, "").await;
    assert_eq!(operator.run("get carts ada").await.trim(), "milk");
    assert!(!dir.path().join("merganser-certs").exists());
}

#[tokio::test]
async fn anonymous_callers_have_only_the_rights_that_were_granted() {
    let dir = tempfile::tempdir().unwrap();
    let (operator, admin) = (Operator { dir: dir.path(), node: free_address() }, free_address());
    let every_interface = admin.replace("127.0.0.1", "0.0.0.0");
    let flags = format!("--set tls.anonymous_clients=true --set listen.admin={every_interface}");
    let _node = ready(&operator, &flags).await;
    operator.run("keyspace create carts").await;
    operator.run("put carts ada milk --blind").await;
    fs::create_dir(dir.path().join("nobody")).unwrap();
    fs::copy(dir.path().join("merganser-certs/ca.crt"), dir.path().join("nobody/ca.crt")).unwrap();
    let statuses = async || {
        let mut curl = Command::new("curl");
        curl.current_dir(dir.path()).args([
            "--silent",
            "--include",
            "--noproxy",
            "*",
            "--cacert",
            "nobody/ca.crt",
        ]);
        let url = format!("https://{}/v1/keyspaces/carts/keys/ada", operator.node);
        let http = String::from_utf8(curl.arg(url).output().await.unwrap().stdout).unwrap();
        let (mut socket, mut metrics) = (TcpStream::connect(&admin).await.unwrap(), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
        socket.read_to_string(&mut metrics).await.unwrap();
        [http, metrics].map(|answer| answer.split(' ').nth(1).unwrap().to_owned())
    };

    for words in ["get carts ada", "keyspace list", "user add eve operator"] {
        let said = refusal(&operator, &format!("--tls nobody {words}")).await;
        assert!(said.contains("the cluster has no users"), "{words}: {said}");
    }
    assert_eq!(statuses().await, ["401", "401"]);
    // Prometheus needs no user if it has a certificate.
    let mut scrape = Command::new("curl");
    scrape.current_dir(dir.path().join("merganser-certs/clients/operator"));
    scrape.args("--silent --noproxy * --cacert ca.crt --cert tls.crt --key tls.key".split(' '));
    let scraped = scrape.arg(format!("https://{}/v1/metrics", operator.node)).output().await.unwrap();
    assert!(crate::text(&scraped).contains("merganser_connections"));

    operator.run("user add anyone read:carts metrics").await;
    assert_eq!(operator.run("--tls nobody get carts ada").await.trim(), "milk");
    let said = refusal(&operator, "--tls nobody put carts ada tea --blind").await;
    assert!(said.contains("write:carts"), "{said}");
    assert_eq!(statuses().await, ["200", "200"]);
}

#[tokio::test]
#[ignore = "long: compiles a plugin"]
async fn the_log_names_a_key_by_a_hash_that_an_operator_can_look_up() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), node: free_address() };
    let _node = ready(&operator, "--set log.level=debug").await;
    operator.run("--timeout 60s keyspace create logins --policy json-merge --merge read").await;
    let client = operator.client().unwrap().connect([&operator.node]).await.unwrap();
    let keys = client.keyspace("logins");
    for (key, value) in [("other", "{}"), ("s3cret", r#"{"a":1}"#), ("s3cret", r#"{"b":2}"#)] {
        eventually("the value is stored", async || Ok(keys.put_blind(key, value).await?)).await;
    }
    let hash = merganser_server::key_hash(b"s3cret");
    eventually("the resolution is logged", async || {
        keys.get("s3cret").await?;
        ensure!(log_of(&operator).contains(&format!("key_blake3={hash}")));
        Ok(())
    })
    .await;
    assert!(!log_of(&operator).contains("s3cret"));
    assert_eq!(operator.run(&format!("keys logins --blake3 {hash}")).await.trim(), "s3cret");
}
