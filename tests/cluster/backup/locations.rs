//! Tests that a location in use is not given to another cluster or selection by mistake.

use super::{Site, values};
use serde_json::json;

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn no_other_cluster_or_selection_displaces_a_keyspace() {
    // The two clusters have the same name, and so do their nodes.
    let (site, other) = tokio::join!(Site::start(1), Site::start(1));
    site.run("keyspace create orders").await;
    site.client.keyspace("orders").put_blind("ada", "tea").await.unwrap();
    for site in [&site, &other] {
        site.run("keyspace create carts").await;
    }
    site.run("backup create saved").await;
    site.fails("backup create saved --keyspace carts", "backup_location_in_use", "orders").await;

    std::fs::rename(site.path("saved"), other.path("saved")).unwrap();
    other.fails("backup create saved", "backup_location_in_use", "another cluster").await;
    other.run("backup create saved --take-over").await;
    other.run("backup create saved").await;
    assert_eq!(other.run("backup prune saved --keep 1").await["kept"], json!([1, 3]));
    other.run("backup restore saved --id 1 --keyspace orders --as copy").await;
    assert_eq!(values(&other.client.keyspace("copy"), "ada").await, [b"tea"]);
    assert_eq!(other.run("backup prune saved --keep 1 --forget orders").await["kept"], json!([1, 3]));
    assert_eq!(other.run("backup prune saved --keep 1 --forget @1").await["kept"], json!([3]));

    other.run("keyspace drop carts --yes carts --keep 0").await;
    other.run("backup create saved").await;
    assert_eq!(other.run("backup prune saved --keep 1").await["kept"], json!([4]));
}
