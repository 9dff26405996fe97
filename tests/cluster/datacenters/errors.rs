//! Tests that mistakes with datacenters get typed errors that say what to do instead.

use crate::{direct, eventually, executable};
use merganser_client::proto::{Copies, Edit, KeyspaceCopies, KeyspaceSettings, edit::Change};
use merganser_client::{Error, Level};
use merganser_examples::local::LocalCluster;
use std::fmt::Debug;

fn copies(list: &[(&str, u32)]) -> Vec<Copies> {
    list.iter().map(|&(datacenter, n)| Copies { datacenter: datacenter.into(), n }).collect()
}

#[track_caller]
fn assert_invalid(result: Result<impl Debug, Error>, expected_field: &str, expected: &[&str]) {
    let Err(Error::InvalidArgument { field, reason }) = &result else { panic!("{result:?}") };
    assert!(field == expected_field && expected.iter().all(|part| reason.contains(part)), "{result:?}");
}

#[tokio::test]
#[ignore = "long: starts several datacenters"]
async fn impossible_copies_and_levels_are_rejected_with_advice() {
    let dir = tempfile::tempdir().unwrap();
    let options = ["--datacenters", "eu=2,us=1"];
    let cluster = LocalCluster::start_with(executable(), dir.path(), &options).await.unwrap();
    let addresses = cluster.addresses();
    let admin = direct(&cluster, &addresses[0]).await.admin();
    let settings = |list: &[(&str, u32)]| KeyspaceSettings { copies: copies(list), ..Default::default() };
    admin.create_keyspace("carts", settings(&[("eu", 2)])).await.unwrap();

    for (list, field, expected) in [
        (&[("eu", 2), ("asia", 1)], "datacenter", &["asia", "name one of eu, us", "cluster invite"]),
        (&[("eu", 2), ("us", 2)], "copies", &["us=2", "ask for fewer", "--datacenter us"]),
    ] {
        assert_invalid(admin.create_keyspace("other", settings(list)).await, field, expected);
        let change = Change::Copies(KeyspaceCopies { keyspace: "carts".into(), copies: copies(list) });
        let edits = vec![Edit { node: String::new(), change: Some(change) }];
        assert_invalid(admin.preview(edits).await, field, expected);
    }
    assert_eq!(admin.keyspaces().await.unwrap().len(), 1);
    match cluster.client().unwrap().local_datacenter("asia").connect(&addresses).await {
        Err(Error::UnknownDatacenter { known, .. }) => assert_eq!(known, ["eu", "us"]),
        other => panic!("{other:?}"),
    }

    let carts = direct(&cluster, &addresses[2]).await.keyspace("carts");
    eventually("the keyspace's level is forwarded", async || Ok(carts.put_blind("ada", "tea").await?)).await;
    for level in [Level::LocalOne, Level::LocalQuorum] {
        let local = carts.with_read_level(level).with_write_level(level);
        let expected = &["connect to a node in eu", "default level", "--copies carts:eu=2,us=N"];
        assert_invalid(local.get("ada").await, "level", expected);
        assert_invalid(local.put_blind("ada", "milk").await, "level", expected);
        assert_invalid(local.scan().page(None).await.map(drop), "level", expected);
    }
    assert_eq!(carts.get("ada").await.unwrap().value().unwrap().unwrap(), "tea");
    cluster.stop().await.unwrap();
}
