//! Watchers, which keep a copy of some keys from the events of a watch alone.
//!
//! They watch the hot keys of the other clients, and partitions that a writer of their own changes. Those
//! writes are not part of the history.

use super::{
    EPOCH, Shared,
    keyspaces::{SPACES, Space},
};
use crate::{
    check::{Findings, Kind, watch::Keys},
    history::{Micros, locked, value},
};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use merganser_client::{Client, Entry, Error, Scan, Watch, WatchEvent, key_parts};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::{
    sync::{Arc, Mutex, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::{task::JoinSet, time::sleep};

/// The watched partitions of each keyspace that is not a lattice.
const PARTITIONS: [&str; 2] = ["watched-0", "watched-1"];
/// The pause between two writes to those partitions, and between two tries of anything that failed.
const PAUSE: Duration = Duration::from_millis(100);
/// How often the watcher of a prefix drops its watch and resumes from the cursor.
const RESUME_AFTER: Duration = Duration::from_secs(3);

struct Watcher {
    name: String,
    scan: Scan,
    /// The watched keys, or the error that ended the watch.
    copy: Arc<Mutex<Result<Keys, Error>>>,
}

/// All watchers. Dropping this stops them.
#[derive(Default)]
pub(crate) struct Watchers {
    watchers: Vec<Watcher>,
    tasks: JoinSet<()>,
}

fn partitioned() -> impl Iterator<Item = &'static Space> {
    SPACES.iter().filter(|space| space.weight > 0 && !matches!(space.kind, Kind::Set | Kind::Counter))
}

impl Watchers {
    pub(crate) fn start(client: &Client) -> Watchers {
        let mut all = Watchers::default();
        for space in SPACES.iter().filter(|space| space.hot_keys > 0) {
            let (keys, key) = (client.keyspace(space.name), "hot-0");
            all.add(
                format!("{}/{key}", space.name),
                keys.watch(key),
                keys.scan_partition(key),
                Duration::MAX,
            );
        }
        for (space, key) in partitioned().flat_map(|space| PARTITIONS.map(|key| (space, key))) {
            let (keys, name) = (client.keyspace(space.name), format!("{}/{key}", space.name));
            let (watch, scan) = (keys.watch_partition(key), keys.scan_partition(key));
            all.add(format!("{name}/0*"), watch.clone().prefix("0"), scan.clone().prefix("0"), RESUME_AFTER);
            all.add(name, watch, scan, Duration::MAX);
        }
        all
    }

    fn add(&mut self, name: String, watch: Watch, scan: Scan, resume_after: Duration) {
        let copy = Arc::new(Mutex::new(Ok(Keys::new())));
        self.tasks.spawn(follow(watch, Arc::clone(&copy), resume_after));
        self.watchers.push(Watcher { name, scan, copy });
    }

    /// Compares each watcher with a quorum scan, until they are equal or `timeout` has passed.
    pub(crate) async fn check(self, findings: &mut Findings, timeout: Duration) {
        let began = Instant::now();
        for Watcher { name, scan, copy } in self.watchers {
            loop {
                let scanned = scan.clone().entries().map_ok(|entry| state_of(&entry)).try_collect().await;
                let held = locked(&copy).clone();
                let are_equal = matches!((&held, &scanned), (Ok(held), Ok(scanned)) if held == scanned);
                if are_equal || held.is_err() || began.elapsed() > timeout {
                    break findings.check_watcher(&name, held, scanned);
                }
                sleep(PAUSE).await;
            }
        }
    }
}

async fn follow(watch: Watch, copy: Arc<Mutex<Result<Keys, Error>>>, resume_after: Duration) {
    let mut saved = Bytes::new();
    loop {
        let (began, mut events) = (Instant::now(), watch.clone().resume(saved.clone()).events().enumerate());
        while let Some((number, event)) = events.next().await {
            let mut copy = locked(&copy);
            let Ok(keys) = &mut *copy else { return };
            match event {
                Ok(WatchEvent::Reset) => keys.clear(),
                Ok(WatchEvent::Changed(entry)) => keys.extend([state_of(&entry)]),
                Ok(WatchEvent::Removed { key }) => drop(keys.remove(&sort_key(&key))),
                Ok(WatchEvent::Synced { cursor }) if began.elapsed() > resume_after => {
                    saved = cursor;
                    break;
                }
                Ok(WatchEvent::Synced { .. } | WatchEvent::Interrupted(_)) => {}
                // A fault may keep a watch from starting, but must not end one.
                Err(_) if number == 0 => {}
                Err(error) => *copy = Err(error),
            }
        }
        sleep(PAUSE).await;
    }
}

fn sort_key(key: &[u8]) -> String {
    String::from_utf8_lossy(key_parts(key).1).into_owned()
}

fn state_of(entry: &Entry) -> (String, Vec<Option<Bytes>>) {
    let mut values = Vec::from_iter(entry.siblings().iter().map(|sibling| sibling.value().cloned()));
    values.sort();
    (sort_key(entry.key()), values)
}

/// Changes the watched partitions until `stop` is set. It moves on to new sort keys in each epoch, so that later
/// writes do not make up for a missed one.
pub(crate) async fn write(shared: Arc<Shared>, client: Client, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let spaces = Vec::from_iter(partitioned());
    while !shared.stop.load(Ordering::Relaxed) {
        let space = spaces[rng.random_range(0..spaces.len())];
        let sort = format!("{}-{}", rng.random_range(0..6), shared.clock.now() / EPOCH.as_micros() as Micros);
        let key = merganser_client::key(PARTITIONS[rng.random_range(0..PARTITIONS.len())], &sort);
        let size = if rng.random_bool(0.2) { 10_000 } else { 100 };
        let bytes = value(shared.ids.fetch_add(1, Ordering::Relaxed), space.name, &sort, size);
        let ttl = Duration::from_secs(if space.expires { rng.random_range(1..20) } else { 0 });
        let keys = client.keyspace(space.name).with_ttl(ttl);
        // The watchers must agree with the scan whatever becomes of a write.
        let _ = async {
            match rng.random_range(0..4) {
                0 => keys.put_blind(key?, bytes).await,
                1 => keys.get(key?).await?.delete().await,
                _ => keys.get(key?).await?.put(bytes).await,
            }
        }
        .await;
        sleep(PAUSE).await;
    }
}
