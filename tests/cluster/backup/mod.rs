//! Tests `merganser backup` with real nodes. `load` does so under load and failures, and against S3.

mod damage;
mod datacenters;
mod increments;
mod keys;
mod load;
mod locations;
mod parts;
mod s3;
mod seaweed;
mod users;

use crate::{direct, eventually, executable, text};
use anyhow::ensure;
use merganser_client::{Client, Error, Keyspace, proto};
use merganser_examples::local::LocalCluster;
use rand::Rng as _;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};

const WEEK_MS: u64 = 7 * 86_400_000;

/// A cluster, and a directory in which commands run against it.
struct Site {
    cluster: LocalCluster,
    client: Client,
    dir: tempfile::TempDir,
    /// The whole environment of commands, so that none finds a real store or real credentials.
    environment: Vec<(&'static str, String)>,
}

impl Site {
    async fn start(nodes: u16) -> Site {
        let dir = tempfile::tempdir().unwrap();
        let cluster = LocalCluster::start_in(executable(), &dir.path().join("cluster"), nodes).await.unwrap();
        Site::new(cluster, dir).await
    }

    async fn new(cluster: LocalCluster, dir: tempfile::TempDir) -> Site {
        let client = direct(&cluster, &cluster.addresses()[0]).await;
        let tls = cluster.certificates().display().to_string();
        let environment = vec![("MERGANSER_TLS", tls), ("MERGANSER_NODE", cluster.addresses().join(","))];
        Site { cluster, client, dir, environment }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    fn spawn(&self, words: &str) -> Child {
        let mut command = Command::new(executable());
        command.args(["--json", "--timeout", "60s"]).args(words.split(' ')).current_dir(&self.dir);
        command.env_clear().envs(self.environment.clone());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    }

    async fn run(&self, words: &str) -> Value {
        result(self.spawn(words)).await
    }

    /// Asserts that a command fails with this code, and with a message that contains `cause`.
    /// Returns its JSON output and its standard error.
    async fn fails(&self, words: &str, code: &str, cause: &str) -> (Value, String) {
        let output = self.spawn(words).wait_with_output().await.unwrap();
        assert!(!output.status.success(), "{words}: {output:?}");
        let result: Value = serde_json::from_slice(&output.stdout).unwrap();
        let error = &result["error"];
        assert!(
            error["code"] == code && error["message"].as_str().unwrap().contains(cause),
            "{words}: {error}"
        );
        (result, String::from_utf8(output.stderr).unwrap())
    }

    /// Returns the newest time of a backup that any node reports.
    async fn last_backup_ms(&self) -> f64 {
        let mut last_ms = 0.0;
        for address in self.cluster.addresses() {
            let metrics = self.client.admin().status_of(&address).await.unwrap().metrics;
            last_ms =
                metrics.iter().find(|it| it.name == "last_backup_timestamp_ms").unwrap().value.max(last_ms);
        }
        last_ms
    }

    /// Creates the keyspace `bulk` with 48 random values of 64 KiB, which take 3 s at `--mb-per-s 1`.
    async fn add_bulk(&self) {
        self.run("keyspace create bulk --policy lww").await;
        for key in 0..48 {
            self.client.keyspace("bulk").put_blind([key], random(64 << 10)).await.unwrap();
        }
    }
}

async fn result(command: Child) -> Value {
    let output = command.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_str(&text(&output)).unwrap()
}

fn random(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    rand::rng().fill_bytes(&mut value);
    value
}

/// Returns all files below a directory, which need not exist.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

async fn values(keyspace: &Keyspace, key: impl AsRef<[u8]>) -> Vec<Vec<u8>> {
    let entry = keyspace.get_siblings(key).await.unwrap();
    let mut values = Vec::from_iter(entry.siblings().iter().filter_map(|it| Some(it.value()?.to_vec())));
    values.sort();
    values
}

/// Reads a counter, once its plugin is compiled.
async fn count(keyspace: &Keyspace, key: &str) -> u64 {
    let read = eventually("a counter is read", async || Ok(keyspace.query(key, "").await?)).await;
    std::str::from_utf8(&read.result).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_restored_keyspace_has_the_conflict_log_that_was_chosen() {
    let site = Site::start(1).await;
    let rows = [
        ("declined", " --conflict-log off", 0),
        ("short", " --conflict-log 1h", 3_600_000),
        ("usual", "", WEEK_MS),
    ];
    for (name, flags, _) in rows {
        site.run(&format!("keyspace create {name}{flags}")).await;
    }
    site.run("backup create saved").await;
    for (name, _, log_ms) in rows {
        site.run(&format!("backup restore saved --keyspace {name} --as {name}-copy")).await;
        let settings = site.client.admin().keyspace(&format!("{name}-copy")).await.unwrap().settings.unwrap();
        assert_eq!(settings.conflict_log_ms, Some(log_ms), "{name}");
    }
}

/// `tests/data/README.md` says what the fixture holds.
#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn a_backup_of_format_1_restores_whole() {
    let site = Site::start(1).await;
    let fixture = include_bytes!("../../data/backup-format-1.tar.gz");
    tar::Archive::new(flate2::read::GzDecoder::new(&fixture[..])).unpack(&site.dir).unwrap();
    assert_eq!(site.run("backup verify saved --all").await["backups"].as_array().unwrap().len(), 2);
    site.fails("backup restore saved --id 1", "not_found", "no backup 1").await;
    let expired = site.run("backup restore saved").await["keyspaces"][2]["expired_keys"].as_u64().unwrap();

    let (carts, sessions) = (site.client.keyspace("carts"), site.client.keyspace("sessions"));
    assert_eq!(values(&carts, "ada").await, [b"eggs", b"milk"]);
    assert_eq!(values(&carts, "deleted").await.len(), 0);
    let order = carts.get(merganser_client::key("ada", "order-1").unwrap()).await.unwrap();
    assert_eq!(order.siblings()[0].content_type, "text/plain");
    let settings = site.client.admin().keyspace("carts").await.unwrap().settings.unwrap();
    assert_eq!((settings.siblings_max, settings.ancestors), (9, Some(4)));
    assert_eq!(settings.conflict_log_ms, Some(WEEK_MS), "nobody had declined a log");
    assert_eq!(values(&sessions, "lasting").await, [b"token"]);
    assert_eq!(values(&sessions, "expired").await.len() as u64, 1 - expired);
    site.run("backup restore saved --keyspace sessions --as extended --extend-ttl 1h").await;
    let last_expiry = async |keyspace: &str| {
        let listing = proto::ListStatesRequest { keyspace: keyspace.into(), ..Default::default() };
        let items = site.client.admin().backups().list_states(listing).await.unwrap().items;
        items.iter().map(|item| item.expires_at_ms.unwrap()).max().unwrap()
    };
    assert_eq!(last_expiry("extended").await - last_expiry("sessions").await, 3_600_000);
    assert_eq!(count(&site.client.keyspace("likes"), "post").await, 7);

    site.run("backup restore saved --id 2 --keyspace carts --as earlier --n 1").await;
    assert_eq!(values(&site.client.keyspace("earlier"), "deleted").await, [b"tea"]);
    // A three-way merge needs the ancestors of both siblings.
    site.run("keyspace set carts --policy json-merge").await;
    let merged =
        eventually("a merge", async || Ok(carts.get("profile").await?.value()?.unwrap().clone())).await;
    assert_eq!(serde_json::from_slice::<Value>(&merged).unwrap(), json!({ "a": 2, "b": 2 }));
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn killed_commands_harm_nothing_and_a_restore_resumes() {
    let site = Site::start(1).await;
    site.add_bulk().await;
    site.run("backup create saved").await;
    let mut backup = site.spawn("backup create saved --full --mb-per-s 1");
    let uploads = site.path("saved/data/0000000002");
    eventually("an upload", async || files(&uploads).pop().ok_or(anyhow::anyhow!("none"))).await;
    backup.kill().await.unwrap();
    assert_eq!(site.run("backup verify saved").await["backups"][0]["id"], 1);

    let bulk = site.client.keyspace("bulk");
    bulk.put_blind([0], random(64 << 10)).await.unwrap();
    bulk.delete_blind([1]).await.unwrap();
    assert!(site.run("backup create saved").await["uploaded_bytes"].as_u64().unwrap() < 70 << 10);
    std::fs::write(uploads.join(format!("{:064}#1", 0)), "a partly written object").unwrap();
    assert_eq!(site.run("backup prune saved --keep 1 --keep-within 1d").await["removed"], json!([]));
    assert_eq!(site.run("backup prune saved --keep 1 --dry-run").await["removed"], json!([1]));
    assert_eq!(site.run("backup prune saved --keep 1").await["removed"], json!([1]));
    assert!(files(&uploads).len() <= 5, "a manifest and two blocks remain: {:?}", files(&uploads));

    let mut restore = site.spawn("backup restore saved --as copy --mb-per-s 1");
    let listing =
        proto::ListStatesRequest { keyspace: "copy".into(), digests_only: true, ..Default::default() };
    eventually("an import", async || {
        ensure!(!site.client.admin().backups().list_states(listing.clone()).await?.items.is_empty());
        Ok(())
    })
    .await;
    restore.kill().await.unwrap();
    let copy = site.client.keyspace("copy");
    assert!(matches!(copy.get([0]).await, Err(Error::UnknownKeyspace { .. })));
    site.fails("backup restore saved --as copy --extend-ttl 1d", "already_exists", "from backup 2").await;
    assert_eq!(site.run("backup restore saved --as copy").await["keyspaces"][0]["keys"], 47);
    for key in 0..48 {
        assert!(values(&copy, [key]).await == values(&bulk, [key]).await, "key {key}");
    }
    site.fails("backup restore saved --as copy", "already_exists", "nothing was changed").await;
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn damage_and_missing_rights_are_named() {
    let mut site = Site::start(1).await;
    site.fails("backup create saved", "not_found", "no keyspaces").await;
    site.run("keyspace create carts").await;
    // This state is larger than a page, a block and an ordinary message.
    for _ in 0..5 {
        site.client.keyspace("carts").put_blind("ada", random(1 << 20)).await.unwrap();
    }
    site.fails("backup create saved --keyspace cards", "not_found", "cards").await;
    site.run("backup create saved").await;
    site.fails("backup restore saved", "already_exists", "carts").await;

    let object =
        files(&site.path("saved")).into_iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let (name, mut bytes) = (object.file_name().unwrap().to_str().unwrap(), std::fs::read(&object).unwrap());
    bytes[1_000] ^= 1;
    std::fs::write(&object, bytes).unwrap();
    site.fails("backup verify saved", "backup_object_damaged", name).await;
    site.fails("backup restore saved --as copy", "backup_object_damaged", name).await;
    site.run("keyspace drop copy --yes copy --keep 0").await;
    std::fs::remove_file(&object).unwrap();
    site.fails("backup verify saved", "backup_object_missing", name).await;
    site.run("backup create saved").await;
    site.run("backup restore saved --as copy").await;
    assert_eq!(values(&site.client.keyspace("copy"), "ada").await.len(), 5);

    let token = site.run("user add reader read:carts write:*").await["token"].as_str().unwrap().to_owned();
    let reader = site.cluster.client().unwrap().token(merganser_client::Token::new(&token).unwrap());
    let reader = reader.connect(site.cluster.addresses()).await.unwrap().admin().backups();
    let large = bytes::Bytes::from(vec![0; 3 << 20]);
    let get = proto::GetStatesRequest { keys: vec![large.clone()], ..Default::default() };
    let items = vec![proto::ImportedState { key: "ada".into(), state: large }];
    let import = proto::ImportStatesRequest { items, ..Default::default() };
    for refusal in
        [reader.get_states(get).await.unwrap_err(), reader.import_states(import).await.unwrap_err()]
    {
        assert_eq!(refusal.code(), "too_large", "it is refused before it is decoded: {refusal}");
    }
    site.environment.push(("MERGANSER_TOKEN", token));
    site.fails("backup create saved", "missing_right", "read:copy").await;
    site.run("backup create saved --keyspace carts").await;
    site.fails("backup restore saved --as third", "missing_right", "admin:third").await;
}

#[tokio::test]
#[ignore = "long: backs up or restores a real cluster"]
async fn a_query_resumes_validation_after_a_restore() {
    use merganser_core::model::version::{FragmentValue, Fragments, KeyState, ValidationStatus, codec};
    let site = Site::start(1).await;
    site.run("keyspace create likes --policy pn-counter").await;
    let likes = site.client.keyspace("likes");
    likes.apply("post", "+7").await.unwrap();
    let value = likes.get("post").await.unwrap().value().unwrap().unwrap().clone();
    // This is what a backup holds if it was taken before the plugin had validated a put.
    let (mut fragments, mut state) = (Fragments::default(), bytes::BytesMut::new());
    let dot = merganser_core::base::id::Dot { actor: merganser_core::base::id::ActorId(1), counter: 1 };
    fragments.put(dot, 0, Default::default(), FragmentValue::new(value, ValidationStatus::UNVALIDATED));
    codec::put_record(&mut state, &codec::record(&KeyState::Lattice(fragments)));

    let (backups, name, source) = (site.client.admin().backups(), "copy".to_owned(), "a test".to_owned());
    let settings = site.client.admin().keyspace("likes").await.unwrap().settings;
    let keyspace = Some(proto::CreateKeyspaceRequest { name: name.clone(), settings, ..Default::default() });
    backups
        .begin_restore(proto::BeginRestoreRequest { keyspace, source: source.clone(), policy_epoch: 1 })
        .await
        .unwrap();
    let items = vec![proto::ImportedState { key: "post".into(), state: state.freeze() }];
    backups
        .import_states(proto::ImportStatesRequest { keyspace: name.clone(), items, write: None })
        .await
        .unwrap();
    backups.finish_restore(proto::FinishRestoreRequest { keyspace: name, source }).await.unwrap();
    assert_eq!(count(&site.client.keyspace("copy"), "post").await, 7);
}
