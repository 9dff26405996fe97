//! Tests backups and restores in parts, and the format that they use.

use super::{Site, result, values};
use serde_json::{Value, json};
use std::fs::File;
use std::path::Path;

const KEYS: u8 = 16;

async fn side_by_side(site: &Site, words: &str) -> [Value; 2] {
    let [first, second] = [0, 1].map(|part| site.spawn(&format!("{words} --part {part}/2")));
    [result(first).await, result(second).await]
}

/// Restores backup 3 in parts, and checks its keys.
async fn check_restore(site: &Site, location: &str) {
    side_by_side(site, &format!("backup verify {location} --id 3")).await;
    let restore = format!("backup restore {location} --id 3 --as {location} --job back");
    side_by_side(site, &restore).await;
    let restored = site.client.keyspace(location);
    assert!(restored.get([1]).await.is_err());
    side_by_side(site, &format!("{restore} --compare")).await;
    assert!(values(&restored, [0]).await.is_empty());
    for key in 1..KEYS {
        assert_eq!(values(&restored, [key]).await, [[key]]);
    }
}

/// `tests/data/README.md` says what the fixture holds.
#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn parts_and_format_2_restore_whole() {
    let site = Site::start(1).await;
    site.run("keyspace create carts --policy lww").await;
    let carts = site.client.keyspace("carts");
    for key in 0..KEYS {
        carts.put_blind([key], vec![key]).await.unwrap();
        if key == KEYS / 2 {
            site.run("backup create saved").await;
        }
    }
    let parts = side_by_side(&site, "backup create saved --job a").await;
    assert!(parts.iter().any(|part| part["id"] == 2), "{parts:?}");
    carts.delete_blind([0]).await.unwrap();
    assert_eq!(site.run("backup create saved --job b --part 1/2").await["awaited_parts"], json!([0]));
    site.fails("backup create saved --job b --part 0/3", "backup_job_differs", "job b").await;
    assert_eq!(site.run("backup prune saved --keep 1 --after-job b").await["removed"], json!([]));
    assert_eq!(site.run("backup prune saved --keep 1").await["kept"], json!([2]));
    assert_eq!(site.run("backup create saved --job b --part 0/2").await["id"], 3);
    site.fails("backup create saved --job b --part 0/2", "already_exists", "created backup 3").await;
    assert_eq!(site.run("backup create saved --job b --part 0/2 --if-absent").await["complete"], true);

    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/backup-format-2.tar.gz");
    if !fixture.exists() && std::env::var_os("MERGANSER_BLESS").is_some() {
        let file =
            flate2::write::GzEncoder::new(File::create(&fixture).unwrap(), flate2::Compression::best());
        let mut archive = tar::Builder::new(file);
        archive.append_dir_all("recorded", site.path("saved")).unwrap();
        archive.into_inner().unwrap().finish().unwrap();
    }
    tar::Archive::new(flate2::read::GzDecoder::new(File::open(fixture).unwrap())).unpack(&site.dir).unwrap();
    for location in ["saved", "recorded"] {
        check_restore(&site, location).await;
    }
}

#[tokio::test]
async fn a_keyspace_that_is_created_between_parts_is_named() {
    let site = Site::start(1).await;
    site.run("keyspace create carts").await;
    site.run("backup create saved --job a --part 0/2").await;
    site.run("keyspace create orders").await;
    let output = site.spawn("backup create saved --job a --part 1/2").wait_with_output().await.unwrap();
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && warnings.contains("keyspace orders was created after"), "{warnings}");
    assert!(!warnings.contains("carts"), "{warnings}");
}
