//! Measures atomic keyspaces beside `siblings` and etcd: the cost of a compare-and-set and of a get, the commit rate
//! of a contended key, and how long writes pause when a server is killed.

use super::{Connection, etcd, name_and_version};
use crate::cluster::{self, Cluster, NODES, create_named_keyspace};
use crate::{point::Policy, process, runner::Settings};
use anyhow::{Context as _, Result, ensure};
use futures::future::{try_join, try_join_all};
use merganser_client::{Client, Context, Error, Keyspace, proto as v1};
use rand::{Rng, RngCore};
use serde_json::json;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const KEYSPACE: &str = "bench-atomic";
const CLIENTS: usize = 64;
/// Each client has keys of its own, so that no condition fails.
const KEYS_PER_CLIENT: usize = 100;
const VALUE_BYTES: usize = 1 << 10;
/// How many clients write while a server is killed. Their keys have different first primaries.
const WRITERS_IN_FAILOVER: usize = 12;
const BEFORE_KILL: Duration = Duration::from_secs(1);
const AFTER_KILL: Duration = Duration::from_secs(4);
/// Long enough for a restarted node to be verified and to catch up.
const AFTER_RESTART: Duration = Duration::from_secs(3);

/// A client that puts each key with the context of its last put.
struct Writer {
    keyspace: Keyspace,
    contexts: HashMap<Vec<u8>, Context>,
}

impl Writer {
    fn several(keyspace: &Keyspace, count: usize) -> Vec<Writer> {
        (0..count).map(|_| Writer { keyspace: keyspace.clone(), contexts: HashMap::new() }).collect()
    }
}

impl Connection for Writer {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let written = match self.contexts.get(key) {
            Some(context) => self.keyspace.put(key, value.to_vec(), context).await?,
            None => self.keyspace.put_blind(key, value.to_vec()).await?,
        };
        self.contexts.insert(key.to_vec(), written.context);
        Ok(())
    }

    async fn get(&mut self, key: &[u8]) -> Result<usize> {
        Ok(self.keyspace.get(key).await?.value()?.map_or(0, |value| value.len()))
    }
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(settings: Settings) -> Result<()> {
    let etcd_name = name_and_version("etcd").context("etcd is not on the PATH")?;
    let mut cluster = Cluster::start(&cluster::binary()?, &settings.dir, json!({}), false).await?;
    let policy = v1::KeyspaceSettings { policy: "atomic".into(), ..Default::default() };
    create_named_keyspace(&cluster.client, KEYSPACE, policy).await?;
    let (atomic, siblings) =
        (cluster.client.keyspace(KEYSPACE), cluster.client.keyspace(Policy::Siblings.keyspace()));
    let dir = tempfile::tempdir_in(&settings.dir)?;
    let reserved = merganser_ports::Port::several(2 * NODES)?;
    let ports: Vec<u16> = reserved.iter().map(|port| port.number()).collect();

    println!("| System | Request | Per second | Server CPU (µs) | Bytes written |\n|---|---|---:|---:|---:|");
    let pids = cluster.pids();
    costs("`siblings`", "put", &pids, &mut Writer::several(&siblings, CLIENTS), &settings).await?;
    costs("`atomic`", "compare-and-set", &pids, &mut Writer::several(&atomic, CLIENTS), &settings).await?;
    let (mut servers, mut members) = etcd::start(dir.path(), &ports, CLIENTS).await?;
    let pids: Vec<u32> = servers.iter().map(|server| server.0.id()).collect();
    let mut swappers: Vec<_> = members.iter().cloned().map(etcd::Swapper::new).collect();
    costs(&etcd_name, "`Txn`", &pids, &mut swappers, &settings).await?;

    let leader = etcd::leader(&mut members[..NODES]).await?;
    let follower = etcd::Persistent(members.swap_remove((leader + 1) % NODES));
    let kill = || Ok(servers[leader].0.kill()?);
    let etcd_pause = longest_pause(&mut vec![follower; WRITERS_IN_FAILOVER], kill).await?;
    drop(servers);

    println!();
    for clients in [1, CLIENTS] {
        println!("{clients} updating one key: {:.0} commits/s", contend(&atomic, clients, &settings).await?);
    }
    // The cluster's own client never retries.
    let retrying = Client::builder().connect(cluster.addresses()).await?.keyspace(KEYSPACE);
    for node in 0..NODES {
        let pause =
            longest_pause(&mut Writer::several(&retrying, WRITERS_IN_FAILOVER), || cluster.kill(node))
                .await?;
        println!("node {} of {NODES} killed: writes paused for {} ms", node + 1, pause.as_millis());
        cluster.restart(node)?;
        tokio::time::sleep(AFTER_RESTART).await;
    }
    println!("{etcd_name}'s leader killed: writes paused for {} ms", etcd_pause.as_millis());
    Ok(())
}

fn key(client: usize, index: usize) -> Vec<u8> {
    format!("record-{client:04}-{index:04}").into_bytes()
}

fn random_value() -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    rand::rng().fill_bytes(&mut value);
    value
}

/// Stores all keys, and prints a row for gets and one for writes.
async fn costs(
    system: &str,
    write_name: &str,
    pids: &[u32],
    connections: &mut [impl Connection],
    settings: &Settings,
) -> Result<()> {
    let store = connections.iter_mut().enumerate().map(async |(client, connection)| {
        for index in 0..KEYS_PER_CLIENT {
            connection.put(&key(client, index), &random_value()).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(store).await?;
    // Gets come first, so that no compaction of the writes is charged to them.
    for (name, is_write) in [("get", false), (write_name, true)] {
        closed_loop(connections, is_write, settings.times.warm_up).await?;
        let (before, began) = (process::usage(pids)?, Instant::now());
        let count = closed_loop(connections, is_write, settings.times.seconds).await?;
        let (per_second, used) =
            (count / began.elapsed().as_secs_f64(), process::usage(pids)?.since(&before));
        let (server_us, bytes) = (used.cpu_us / count, used.written_bytes / count);
        println!("| {system} | {name} | {per_second:.0} | {server_us:.0} | {bytes:.0} |");
    }
    Ok(())
}

/// Keeps every connection busy for `seconds`, and returns the number of requests.
async fn closed_loop(connections: &mut [impl Connection], is_write: bool, seconds: u64) -> Result<f64> {
    let end = Instant::now() + Duration::from_secs(seconds);
    let loops = connections.iter_mut().enumerate().map(async |(client, connection)| {
        let mut count = 0.0;
        while Instant::now() < end {
            let key = key(client, rand::rng().random_range(0..KEYS_PER_CLIENT));
            if is_write {
                connection.put(&key, &random_value()).await?;
            } else {
                ensure!(connection.get(&key).await? == VALUE_BYTES, "a value has the wrong length");
            }
            count += 1.0;
        }
        anyhow::Ok(count)
    });
    Ok(try_join_all(loops).await?.iter().sum())
}

/// Lets clients increment one counter with `update`, and returns the commits per second.
async fn contend(keyspace: &Keyspace, clients: usize, settings: &Settings) -> Result<f64> {
    let count_of =
        |value: Option<&[u8]>| value.and_then(|it| it.try_into().ok()).map_or(0, u64::from_be_bytes);
    let (key, began) = (format!("counter-{clients}"), Instant::now());
    let duration = Duration::from_secs(settings.times.seconds);
    let loops = (0..clients).map(async |_| {
        let (mut commits, mut in_time) = (0, 0);
        while began.elapsed() < duration {
            let increment = |values: Vec<bytes::Bytes>| {
                Ok((count_of(values.first().map(|value| &value[..])) + 1).to_be_bytes().to_vec())
            };
            match keyspace.update(&key, increment).await {
                Ok(_) => (commits, in_time) = (commits + 1, in_time + u64::from(began.elapsed() < duration)),
                // This client lost all its rounds, and wrote nothing.
                Err(Error::Changed { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok((commits, in_time))
    });
    let (commits, in_time): (Vec<u64>, Vec<u64>) = try_join_all(loops).await?.into_iter().unzip();
    let stored = count_of(keyspace.get(&key).await?.value()?.map(|value| &value[..]));
    ensure!(
        stored == commits.iter().sum::<u64>(),
        "the counter is {stored}, but the clients counted {commits:?}"
    );
    Ok(in_time.iter().sum::<u64>() as f64 / duration.as_secs_f64())
}

/// Kills a server while each connection keeps writing a key, and returns the longest time that a write took.
async fn longest_pause(
    connections: &mut [impl Connection],
    kill: impl FnOnce() -> Result<()>,
) -> Result<Duration> {
    let end = Instant::now() + BEFORE_KILL + AFTER_KILL;
    let loops = connections.iter_mut().enumerate().map(async |(client, connection)| {
        let mut longest = Duration::ZERO;
        while Instant::now() < end {
            let began = Instant::now();
            connection.put(&key(client, 0), &random_value()).await?;
            longest = longest.max(began.elapsed());
        }
        anyhow::Ok(longest)
    });
    let killing = async {
        tokio::time::sleep(BEFORE_KILL).await;
        kill()
    };
    let (pauses, ()) = try_join(try_join_all(loops), killing).await?;
    Ok(pauses.into_iter().max().unwrap_or_default())
}
