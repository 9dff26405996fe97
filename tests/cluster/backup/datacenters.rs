//! Tests backups of a cluster of two datacenters, with and without a network partition between them.

use super::{Site, values};
use crate::{direct, eventually, executable};
use merganser_client::{Keyspace, Level, proto::KeyspaceSettings};
use merganser_examples::local::LocalCluster;
use serde_json::{Value, json};

fn keyspace_names(backup: &Value) -> Vec<&str> {
    backup["keyspaces"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap()).collect()
}

async fn put(keyspace: &Keyspace, level: Level, key: &str) {
    keyspace.with_write_level(level).put_blind(key, "tea").await.unwrap();
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn a_local_backup_works_during_a_partition_and_a_later_one_adds_the_other_side() {
    let dir = tempfile::tempdir().unwrap();
    let (path, options) = (dir.path().join("cluster"), ["--datacenters", "eu=2,us=1"]);
    let mut site =
        Site::new(LocalCluster::start_with(executable(), &path, &options).await.unwrap(), dir).await;
    site.run("keyspace create carts --policy lww --copies eu=2,us=1").await;
    site.run("keyspace create taxes --policy lww --copies us=1").await;
    let eu = site.client.keyspace("carts");
    let us = direct(&site.cluster, &site.cluster.addresses()[2]).await.keyspace("carts");
    put(&us, Level::EachQuorum, "everywhere").await;
    site.cluster.console("cut eu | us").await.unwrap();
    put(&eu, Level::LocalQuorum, "from-eu").await;
    put(&us, Level::LocalQuorum, "from-us").await;
    // A slow node causes a hint too. Only those for the other side must remain.
    let nodes = site.cluster.nodes();
    for address in &site.cluster.addresses()[..2] {
        eventually("the local hints are replayed", async || {
            let hints = site.client.admin().hints_of(address).await?;
            anyhow::ensure!(
                hints.targets.iter().all(|it| it.count == 0 || it.target == nodes[2].name),
                "{hints:?}"
            );
            Ok(())
        })
        .await;
    }

    site.fails("backup create saved --local --datacenter eu --keyspace taxes", "usage", "no copies in eu")
        .await;
    let local = site.run("backup create saved --local --datacenter eu").await;
    assert_eq!((&local["datacenter"], &local["keys"]), (&json!("eu"), &json!(2)));
    assert_eq!((keyspace_names(&local), &local["pending_hints"]), (vec!["carts"], &json!(0)));
    // The command reaches both sides, but must not ask for a keyspace that only the other one knows.
    let settings = KeyspaceSettings { policy: "lww".into(), ..Default::default() };
    site.client.admin().create_keyspace("later", settings).await.unwrap();
    let other = site.run("backup create other --local --datacenter us").await;
    assert_eq!(keyspace_names(&other), ["carts", "taxes"]);

    site.cluster.console("heal").await.unwrap();
    let everywhere = site.client.keyspace("later").with_read_level(Level::All);
    eventually("the partition has healed", async || Ok(everywhere.get("any").await?)).await;
    let whole = site.run("backup create saved").await;
    assert_eq!((&whole["datacenter"], &whole["keys"]), (&Value::Null, &json!(3)));
    assert_eq!(keyspace_names(&whole), ["carts", "later", "taxes"]);
    assert_eq!(site.run("backup list saved").await["backups"][0]["datacenter"], "eu");

    for (id, keys_from_us) in [(1, 0), (2, 1)] {
        let name = format!("carts-{id}");
        site.run(&format!("backup restore saved --id {id} --keyspace carts --as {name}")).await;
        let restored = site.client.keyspace(&name);
        assert_eq!(values(&restored, "everywhere").await, [b"tea"]);
        assert_eq!(values(&restored, "from-eu").await, [b"tea"]);
        assert_eq!(values(&restored, "from-us").await.len(), keys_from_us);
        let settings = site.client.admin().keyspace(&name).await.unwrap().settings.unwrap();
        assert_eq!(
            Vec::from_iter(settings.copies.iter().map(|it| (&*it.datacenter, it.n))),
            [("eu", 2), ("us", 1)]
        );
    }

    site.fails("backup restore saved --copies asia=1", "usage", "no datacenter asia").await;
    for (name, flag, copies) in
        [("thin", "--n 2", json!({ "us": 1 })), ("moved", "--copies eu=1", json!({ "eu": 1 }))]
    {
        site.run(&format!("backup restore saved --keyspace taxes --as {name} {flag}")).await;
        assert_eq!(site.run(&format!("keyspace show {name}")).await["copies"], copies);
    }
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn a_majority_of_atomic_copies_is_enough() {
    let dir = tempfile::tempdir().unwrap();
    let (path, options) = (dir.path().join("cluster"), ["--datacenters", "ap=1,eu=1,us=1"]);
    let mut site =
        Site::new(LocalCluster::start_with(executable(), &path, &options).await.unwrap(), dir).await;
    site.run("keyspace create names --policy atomic --copies ap=1,eu=1,us=1").await;
    let names = site.client.keyspace("names");
    names.put_blind("ada", "tea").await.unwrap();
    site.cluster.console("kill us1").await.unwrap();
    eventually("a majority writes", async || Ok(names.put_blind("ben", "tea").await?)).await;

    for (location, flags) in [("whole", ""), ("local", " --local --datacenter eu")] {
        assert_eq!(site.run(&format!("backup create {location} --keyspace names{flags}")).await["keys"], 2);
        site.run(&format!("backup restore {location} --as {location} --majority")).await;
        for key in ["ada", "ben"] {
            assert_eq!(
                site.client.keyspace(location).get(key).await.unwrap().value().unwrap().unwrap(),
                "tea"
            );
        }
    }
    site.cluster.console("kill eu1").await.unwrap();
    site.fails(
        "backup create local --local --datacenter ap --keyspace names",
        "not_enough_replicas",
        "names",
    )
    .await;
}
