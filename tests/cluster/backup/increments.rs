//! Tests increments that follow the change logs.

use super::{Site, values};
use crate::eventually;
use anyhow::ensure;
use serde_json::json;

#[tokio::test]
async fn an_increment_lists_only_changed_keys() {
    let site = Site::start(1).await;
    site.run("keyspace create logged --policy lww --change-feed 1h").await;
    let logged = site.client.keyspace("logged");
    for key in 0..100_u8 {
        logged.put_blind([key], "old").await.unwrap();
    }
    eventually("a backup follows the logs", async || {
        let created = site.run("backup create saved").await;
        ensure!(created["listed_keys"] == 0, "{created}");
        Ok(())
    })
    .await;
    logged.put_blind([1_u8], "new").await.unwrap();
    logged.delete_blind([2_u8]).await.unwrap();
    let created = site.run("backup create saved --no-verify").await;
    assert_eq!((&created["listed_keys"], &created["full_listings"]), (&json!(2), &json!([])));

    site.run("backup restore saved --keyspace logged --as copy").await;
    let copy = site.client.keyspace("copy");
    assert_eq!(values(&copy, [0_u8]).await, [b"old"]);
    assert_eq!(values(&copy, [1_u8]).await, [b"new"]);
    assert!(values(&copy, [2_u8]).await.is_empty());

    site.run("keyspace create plain").await;
    site.run("backup create saved --keyspace logged,plain").await;
    let mut command = tokio::process::Command::new(super::executable());
    command
        .args(["backup", "create", "saved", "--keyspace", "logged,plain", "--verify"])
        .current_dir(&site.dir);
    let output = command.env_clear().envs(site.environment.clone()).output().await.unwrap();
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{output:?}");
    assert!(notes.contains("logged were listed") && !notes.contains("plain were listed"), "{notes}");
}
