//! Measures atomic keyspaces: the commit rate of a contended key, and how long writes pause when a server is killed,
//! beside etcd.

use super::connection::{self, Connection, Writer};
use super::{CLIENTS, etcd, name_and_version, sample::random_bytes};
use crate::cluster::{self, Cluster, NODES};
use crate::runner::Settings;
use anyhow::{Context as _, Result, ensure};
use futures::future::{try_join, try_join_all};
use merganser_client::{Error, Keyspace};
use serde_json::json;
use std::time::{Duration, Instant};

const VALUE_BYTES: usize = 1 << 10;
/// How many clients write while a server is killed. Their keys have different first primaries.
const WRITERS_IN_FAILOVER: usize = 12;
const BEFORE_KILL: Duration = Duration::from_secs(1);
const AFTER_KILL: Duration = Duration::from_secs(4);
/// Long enough for a restarted node to be verified and to catch up.
const AFTER_RESTART: Duration = Duration::from_secs(3);

/// Runs the benchmark and prints the results.
pub(crate) async fn run(settings: Settings) -> Result<()> {
    let etcd_name = name_and_version("etcd").context("etcd is not on the PATH")?;
    let mut cluster = Cluster::start(&cluster::binary()?, &settings.dir, json!({}), false).await?;
    let atomic = connection::keyspace(&cluster, "atomic").await?;
    let dir = tempfile::tempdir_in(&settings.dir)?;
    let reserved = merganser_launcher::Port::several(2 * NODES)?;
    let ports: Vec<u16> = reserved.iter().map(|port| port.number()).collect();

    let (servers, mut members) = etcd::start(dir.path(), &ports, NODES).await?;
    let leader = etcd::leader(&mut members).await?;
    let follower = |_| Connection::Persistent(etcd::Persistent(members[(leader + 1) % NODES].clone()));
    let kill = || {
        anyhow::ensure!(servers[leader].signal(rustix::process::Signal::KILL), "failed to kill the leader");
        Ok(())
    };
    let etcd_pause = longest_pause((0..WRITERS_IN_FAILOVER).map(follower), kill).await?;
    drop(servers);

    for clients in [1, CLIENTS] {
        println!("{clients} updating one key: {:.0} commits/s", contend(&atomic, clients, &settings).await?);
    }
    for node in 0..NODES {
        let writers = Writer::several(std::slice::from_ref(&atomic), WRITERS_IN_FAILOVER)
            .into_iter()
            .map(Connection::Merganser);
        let pause = longest_pause(writers, || cluster.kill(node)).await?;
        println!("node {} of {NODES} killed: writes paused for {} ms", node + 1, pause.as_millis());
        cluster.restart(node)?;
        tokio::time::sleep(AFTER_RESTART).await;
    }
    println!("{etcd_name}'s leader killed: writes paused for {} ms", etcd_pause.as_millis());
    Ok(())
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
    connections: impl Iterator<Item = Connection>,
    kill: impl FnOnce() -> Result<()>,
) -> Result<Duration> {
    let end = Instant::now() + BEFORE_KILL + AFTER_KILL;
    let loops = connections.enumerate().map(async |(client, mut connection)| {
        let mut longest = Duration::ZERO;
        while Instant::now() < end {
            let began = Instant::now();
            connection.put(format!("record-{client}").as_bytes(), random_bytes(VALUE_BYTES)).await?;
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
