//! Tests backups that are damaged, or that lack some keyspaces.

use super::{Site, files, random, values};
use merganser_client::{Token, proto};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Returns the objects of the first backup, smallest first.
fn objects_by_size(site: &Site) -> Vec<PathBuf> {
    let mut objects = files(&site.path("saved/data/0000000001"));
    objects.sort_by_key(|it| it.metadata().unwrap().len());
    objects
}

fn damage(object: &Path) {
    let mut bytes = std::fs::read(object).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(object, bytes).unwrap();
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap()
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn damage_is_healed_and_salvaged() {
    let site = Site::start(1).await;
    for name in ["carts", "orders"] {
        site.run(&format!("keyspace create {name}")).await;
        for key in 0..40 {
            site.client.keyspace(name).put_blind(key.to_string(), "tea").await.unwrap();
        }
    }
    site.client.keyspace("carts").put_blind("large", random(64 << 10)).await.unwrap();
    site.run("backup create saved").await;
    damage(objects_by_size(&site).last().unwrap());

    let healed = site.run("backup create saved --verify").await;
    assert_eq!(healed["earlier_damage"].as_array().unwrap().len(), 1);
    site.run("backup verify saved").await;

    for name in ["carts", "orders"] {
        site.run(&format!("keyspace drop {name} --yes {name} --keep 0")).await;
    }
    let (stopped, _) = site.fails("backup restore saved --id 1", "backup_object_damaged", "checksum").await;
    assert_eq!(stopped["keyspaces"][0]["name"], "orders");
    let meanwhile = site.run("backup create saved").await;
    assert_eq!((&meanwhile["keys"], &meanwhile["keyspaces"][1]["kept_from"]["id"]), (&json!(81), &json!(2)));

    let (salvaged, listed) =
        site.fails("backup restore saved --id 1 --salvage", "restore_incomplete", "lacks").await;
    let missing = Vec::from_iter(listed.lines().filter_map(|line| line.strip_prefix("missing: carts ")));
    assert!(missing.contains(&"large") && missing.len() < 40, "{listed}");
    assert_eq!(salvaged["keyspaces"][0]["keys"], 41 - missing.len());
    for key in (0..40).map(|key| key.to_string()) {
        let is_absent = values(&site.client.keyspace("carts"), &key).await.is_empty();
        assert_eq!(is_absent, missing.contains(&key.as_str()), "{key}");
    }

    site.run("keyspace drop orders --yes orders --keep 0").await;
    let carts = &site.run("backup restore saved --id 1").await["keyspaces"][0];
    assert_eq!((&carts["restored_earlier"], &carts["lost"]), (&json!(true), &Value::Null));
    assert_eq!(carts["keys"], 41 - missing.len());
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn a_salvage_accounts_for_every_key() {
    const KEYS: u64 = 80;
    let site = Site::start(1).await;
    for name in ["carts", "live"] {
        site.run(&format!("keyspace create {name}")).await;
    }
    for key in 0..KEYS {
        site.client.keyspace("carts").put_blind(format!("k{key}"), random(4 << 10)).await.unwrap();
    }
    site.run("backup create saved --keyspace carts").await;
    let stored = async |name: &str| {
        let mut count = 0;
        for key in 0..KEYS {
            count += values(&site.client.keyspace(name), format!("k{key}")).await.len() as u64;
        }
        count
    };
    // The largest object holds states. The smallest is a list of keys, of the segment that has the fewest.
    let objects = objects_by_size(&site);
    damage(objects.last().unwrap());
    let verified = site.spawn("backup verify saved --all").wait_with_output().await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&verified.stdout).unwrap()["backups"][0]["salvageable"], true);

    let command = "backup restore-keys saved --keyspace carts --into live --prefix k --yes";
    let (stopped, _) = site.fails(command, "backup_object_damaged", "stopped early").await;
    assert_eq!(number(&stopped["created"]), stored("live").await);
    let (salvaged, listed) = site.fails(&format!("{command} --salvage"), "restore_incomplete", "lacks").await;
    let missing = listed.lines().filter(|line| line.starts_with("missing: carts k")).count() as u64;
    assert_eq!((number(&salvaged["lost"]["missing_keys"]), stored("live").await), (missing, KEYS - missing));
    assert_eq!(salvaged["unchanged"], stopped["created"]);
    assert_eq!(number(&salvaged["created"]) + number(&salvaged["unchanged"]), KEYS - missing);

    damage(&objects[0]);
    let (whole, _) =
        site.fails("backup restore saved --as copy --salvage", "restore_incomplete", "at least").await;
    let (keys, lost) = (number(&whole["keyspaces"][0]["keys"]), &whole["keyspaces"][0]["lost"]);
    assert_eq!(keys, stored("copy").await);
    assert_eq!(keys + number(&lost["missing_keys"]) + number(&lost["unnamed_keys"]), KEYS);
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn not_every_backup_updates_the_metric() {
    let mut site = Site::start(1).await;
    site.run("keyspace create carts").await;
    site.run("keyspace create orders").await;
    site.run("backup create all --skip-metric").await;
    site.run("backup create some --keyspace carts").await;
    assert_eq!(site.last_backup_ms().await, 0.0);
    site.run("backup create all").await;
    let whole_ms = site.last_backup_ms().await;
    assert!(whole_ms > 0.0);

    let added = site.run("user add reader read:carts").await;
    let operator = std::fs::read_to_string(added["operator_token_file"].as_str().unwrap()).unwrap();
    let operator = site.cluster.client().unwrap().token(Token::new(operator.trim()).unwrap());
    site.client = operator.connect(site.cluster.addresses()).await.unwrap();
    site.environment.push(("MERGANSER_TOKEN", added["token"].as_str().unwrap().into()));
    site.run("backup create some --keyspace carts").await;
    assert_eq!(site.last_backup_ms().await, whole_ms);
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn one_keyspace_does_not_stop_the_others() {
    let mut site = Site::start(3).await;
    site.run("keyspace create orders").await;
    // At W = 1, a backup needs every replica.
    let settings = proto::KeyspaceSettings { w: 1, ..Default::default() };
    site.client.admin().create_keyspace("carts", settings).await.unwrap();
    site.client.keyspace("orders").put_blind("ada", "tea").await.unwrap();
    site.cluster.console("kill c").await.unwrap();
    let (created, _) = site.fails("backup create saved", "not_enough_replicas", "carts").await;
    assert_eq!((&created["keys"], &created["failed"]), (&json!(1), &json!(["carts"])));
    site.fails("backup restore saved --as copy --majority", "restore_incomplete", "lacks keyspace carts")
        .await;
    let salvage = "backup restore saved --as rest --majority --salvage";
    site.fails(salvage, "restore_incomplete", "lacks keyspace carts").await;
    assert_eq!(values(&site.client.keyspace("rest"), "ada").await, [b"tea"]);
    site.run("backup restore saved --keyspace orders --as copy --majority").await;
    assert_eq!(values(&site.client.keyspace("copy"), "ada").await, [b"tea"]);
}
