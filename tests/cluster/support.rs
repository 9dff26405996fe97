//! Tests the support bundle: it is written even when nodes are down, and contains no keys, values or secrets.

use crate::{direct, eventually, executable, merganser, text};
use anyhow::ensure;
use merganser_client::proto::KeyspaceSettings;
use merganser_examples::local::LocalCluster;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

fn read(archive: &Path) -> BTreeMap<String, String> {
    let file = std::fs::File::open(archive).unwrap();
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(file)).entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = entry.path().unwrap().strip_prefix("merganser-support").unwrap().display().to_string();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        files.insert(name, text);
    }
    files
}

#[tokio::test]
async fn the_archive_holds_every_view_and_no_key_value_or_secret() {
    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let addresses = cluster.addresses();
    let client = direct(&cluster, &addresses[0]).await;
    client.admin().create_keyspace("carts", KeyspaceSettings::default()).await.unwrap();
    eventually("a value is stored", async || {
        Ok(client.keyspace("carts").put_blind("a-private-key", "a-private-value").await?)
    })
    .await;
    let dir = tempfile::tempdir().unwrap();
    let (archive, log) = (dir.path().join("all.tar.gz"), dir.path().join("a.log"));
    std::fs::write(&log, "a line of a log").unwrap();
    let (to, with) = (archive.to_str().unwrap(), log.to_str().unwrap());
    text(&merganser(&cluster, &addresses[..1], &["support", "--to", to, "--with", with]).await);
    let files = read(&archive);
    let names: Vec<&str> = files.keys().map(String::as_str).collect();
    let expected = [
        "README.txt",
        "added/a.log",
        "collection.json",
        "config-a.json",
        "config-b.json",
        "config-c.json",
        "doctor.json",
        "hints.json",
        "keyspaces.json",
        "plugins.json",
        "repair.json",
        "status.json",
        "topology.json",
    ];
    assert_eq!(names, expected);
    assert!(
        files["keyspaces.json"].contains("carts") && files["status.json"].contains("uptime"),
        "{files:#?}"
    );
    let all = format!("{files:?}");
    assert!(!all.contains("a-private"), "the bundle contains a key or a value");
    assert_eq!(std::fs::metadata(&archive).unwrap().permissions().mode() & 0o777, 0o600);

    cluster.console("kill c").await.unwrap();
    let stdout =
        text(&merganser(&cluster, &addresses[..1], &["--timeout", "2s", "support", "--to", to]).await);
    assert!(stdout.contains("incomplete") && stdout.contains("the configuration of c"), "{stdout}");
    eventually("the view says who is away", async || {
        let files = read(&archive);
        ensure!(files["status.json"].contains("\"error\""), "{}", files["status.json"]);
        Ok(())
    })
    .await;
}
