//! Imports a real tree of files at W=2, while a node is killed half-way and restarted. Every
//! acknowledged file must be exported again, byte for byte.

use crate::{direct, eventually, executable, merganser, pipes::assert_exits, text};
use anyhow::ensure;
use futures::TryStreamExt as _;
use merganser_client::key_parts;
use merganser_examples::local::LocalCluster;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::process::Command;

/// The largest value.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns how many files to import.
fn files_wanted() -> usize {
    merganser_long_tests::reduced_unless_exhaustive(600, 3_000)
}

#[tokio::test]
#[ignore = "long: writes many keys to a real cluster"]
async fn every_acknowledged_file_comes_back_byte_for_byte() {
    let directory = tempfile::tempdir().unwrap();
    let (tree, back) = (directory.path().join("tree"), directory.path().join("back"));
    populate(&tree);
    let before = hashes(&tree);
    assert!(before.len() >= files_wanted() * 2 / 3, "only {} files were found", before.len());

    let mut cluster = LocalCluster::start(executable()).await.unwrap();
    let nodes = cluster.addresses();
    text(
        &merganser(&cluster, &nodes, &["keyspace", "create", "files", "--n", "3", "--r", "2", "--w", "2"])
            .await,
    );
    let manifest = directory.path().join("manifest");
    let import = Command::new(executable())
        .arg("--tls")
        .arg(cluster.certificates())
        .arg("--node")
        .arg(nodes.join(","))
        .args(["import", "--by-directory", "--keyspace", "files", "--manifest"])
        .args([&manifest, &tree])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("half of the files are acknowledged", async || {
        let acknowledged = fs::read_to_string(&manifest)?.lines().count();
        ensure!(acknowledged >= before.len() / 2, "{acknowledged}");
        Ok(())
    })
    .await;
    cluster.console("kill b").await.unwrap();
    cluster.console("restart b").await.unwrap();
    let imported = import.wait_with_output().await.unwrap();
    println!("{}", text(&imported).trim());

    let (listed, into) = (manifest.to_string_lossy(), back.to_string_lossy());
    let of_manifest = ["export", "--keyspace", "files", "--by-directory", "--manifest", &listed, &into];
    let exported = merganser(&cluster, &nodes, &of_manifest).await;
    println!("{}", text(&exported).trim());
    let after = hashes(&back);
    assert_eq!(after.len(), before.len(), "every file was acknowledged, and is back");
    for (path, hash) in &before {
        assert_eq!(after.get(path), Some(hash), "{}", path.display());
    }

    // Without a manifest, the export lists the keys from the cluster.
    let all = directory.path().join("all");
    let exported =
        merganser(&cluster, &nodes, &["export", "--keyspace", "files", &all.to_string_lossy()]).await;
    println!("{}", text(&exported).trim());
    assert!(hashes(&all) == before, "a key is missing in the listing, or one is there that nobody put");
    let listed = text(&merganser(&cluster, &nodes, &["keys", "files"]).await);
    assert_eq!(listed.lines().count(), before.len());
    each_directory_is_listed_in_order(&cluster, &before).await;
    dropping_reclaims_disk_space(&cluster).await;
    cluster.stop().await.unwrap();
}

/// A directory is a partition, and the names in it are its sort keys.
async fn each_directory_is_listed_in_order(cluster: &LocalCluster, files: &BTreeMap<PathBuf, blake3::Hash>) {
    let mut directories: BTreeMap<&Path, Vec<String>> = BTreeMap::new();
    for path in files.keys() {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        directories.entry(path.parent().unwrap()).or_default().push(name);
    }
    let keys = direct(cluster, &cluster.addresses()[0]).await.keyspace("files");
    for (directory, mut names) in directories {
        names.sort();
        let scan = keys.scan_partition(directory.as_os_str().as_encoded_bytes());
        let listed: Vec<_> = scan.keys().try_collect().await.unwrap();
        let listed: Vec<_> = listed.iter().map(|key| String::from_utf8_lossy(key_parts(key).1)).collect();
        assert_eq!(listed, names, "{}", directory.display());
    }
}

/// Checks that a dropped keyspace's keys are deleted from every node's disk.
async fn dropping_reclaims_disk_space(cluster: &LocalCluster) {
    let nodes = cluster.addresses();
    let mistaken =
        merganser(cluster, &nodes, &["keyspace", "drop", "files", "--yes", "file", "--keep", "0"]).await;
    assert_eq!(mistaken.status.code(), Some(2), "the name is typed twice");
    text(&merganser(cluster, &nodes, &["keyspace", "drop", "files", "--yes", "files", "--keep", "0"]).await);
    let refused = merganser(cluster, &nodes, &["keys", "files"]).await;
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("keyspace `files` does not exist"),
        "{refused:?}"
    );
    eventually("all keys have left all disks", async || {
        for address in &nodes {
            let status = direct(cluster, address).await.admin().status_of(address).await?;
            let purged = status.metrics.iter().find(|metric| metric.name == "keyspaces_purged");
            let purged = purged.map_or(0.0, |metric| metric.value);
            ensure!(purged >= 1.0, "{address} has removed nothing");
        }
        Ok(())
    })
    .await;
}

/// Fills `tree` with real files: sources of crates from cargo's registry, then files of this
/// repository if more are needed.
fn populate(tree: &Path) {
    let cargo = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cargo"));
    let crates = cargo.into_iter().chain(home).map(|cargo| cargo.join("registry/src"));
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut planted = 0;
    for source in crates.chain([here]) {
        copy(&source, &tree.join(planted.to_string()), &mut planted);
    }
}

fn copy(from: &Path, to: &Path, planted: &mut usize) {
    let Ok(entries) = fs::read_dir(from) else { return };
    let mut entries: Vec<_> = entries.flatten().collect();
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, name) = (entry.path(), entry.file_name());
        let Ok(kind) = entry.file_type() else { continue };
        if *planted >= files_wanted() {
            return;
        } else if kind.is_dir() && name != "target" && name != ".git" {
            copy(&path, &to.join(&name), planted);
        } else if kind.is_file() && entry.metadata().is_ok_and(|file| file.len() <= FILE_BYTES_MAX) {
            fs::create_dir_all(to).unwrap();
            fs::copy(&path, to.join(&name)).unwrap();
            *planted += 1;
        }
    }
}

/// Hashes every file below `root`, keyed by its relative path.
fn hashes(root: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let (mut hashes, mut open) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else {
                let hash = blake3::hash(&fs::read(&path).unwrap());
                hashes.insert(path.strip_prefix(root).unwrap().to_owned(), hash);
            }
        }
    }
    hashes
}

#[tokio::test]
async fn an_import_that_skips_a_file_stores_the_others_and_does_not_end_with_0() {
    let tree = tempfile::tempdir().unwrap();
    fs::write(tree.path().join("small"), "kept").unwrap();
    fs::write(tree.path().join("large"), vec![0; FILE_BYTES_MAX as usize + 1]).unwrap();
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let run = async |words: &[&str]| merganser(&cluster, &cluster.addresses(), words).await;
    text(&run(&["keyspace", "create", "files"]).await);
    assert_eq!(
        run(&["import", "--keyspace", "files", tree.path().to_str().unwrap()]).await.status.code(),
        Some(1)
    );
    assert!(text(&run(&["get", "files", "small"]).await).contains("kept"));
}

#[tokio::test]
async fn a_directory_replaces_a_live_key_only_with_overwrite() {
    let tree = tempfile::tempdir().unwrap();
    for name in ["live", "new"] {
        fs::write(tree.path().join(name), "file").unwrap();
    }
    let cluster = LocalCluster::start(executable()).await.unwrap();
    let run = async |words: &[&str]| merganser(&cluster, &cluster.addresses(), words).await;
    for policy in ["siblings", "lww", "atomic"] {
        text(&run(&["keyspace", "create", policy, "--policy", policy]).await);
        text(&run(&["put", policy, "live", "edited", "--blind"]).await);
        let import = ["import", tree.path().to_str().unwrap(), "--keyspace", policy];
        assert_exits(&run(&import).await, 1, "--overwrite");
        assert_eq!(run(&["get", policy, "live"]).await.stdout, b"edited");
        let replaced = text(&run(&[&import[..], &["--overwrite"]].concat()).await);
        assert!(replaced.starts_with("1 files stored, 1 unchanged"), "{replaced}");
        assert!(text(&run(&import).await).starts_with("0 files stored, 2 unchanged"));
    }
}
