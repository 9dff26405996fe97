//! Runs the same workloads against Merganser, etcd and Valkey or Redis in turn, on this machine.
//!
//! Each system has three server processes and acknowledges a write once two of them have synced it. The
//! workloads are puts and then gets of 1 KiB and 10 KiB, with uniformly chosen keys and 64 requests in flight.
//! `etcd`, and `valkey-server` or `redis-server` (7.2 or later), must be on the `PATH`.

pub(crate) mod atomic;
mod etcd;
mod redis;
mod tables;

use crate::{
    metrics::{Latency, Metrics},
    point::{Keys, Mix, Point, Policy},
    process,
    runner::{Runner, Settings},
};
use anyhow::{Context, Result};
use futures::future::try_join_all;
use rand::{Rng, RngCore};
use std::{
    cell::RefCell,
    fs::File,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tables::Row;

const VALUE_BYTES: [usize; 2] = [1 << 10, 10 << 10];
/// The default on four CPUs, which is the smallest machine that gets network threads.
const NETWORK_THREADS: u32 = 2;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// One client of another store, with one request in flight.
trait Connection {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()>;
    /// Returns the length of the key's value.
    async fn get(&mut self, key: &[u8]) -> Result<usize>;
}

/// A server process, which is killed when this is dropped.
struct Server(Child);

impl Server {
    fn start(program: &str, dir: &Path, arguments: &str) -> Result<Server> {
        std::fs::create_dir(dir)?;
        let log = File::create(dir.join("log"))?;
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).current_dir(dir);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(Server(command.spawn().with_context(|| format!("failed to start {program}; is it on the PATH?"))?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Measures the three systems, and then Merganser with TLS and network threads. Prints two Markdown tables.
pub(crate) async fn run(settings: Settings) -> Result<()> {
    let etcd_name = name_and_version("etcd").context("etcd is not on the PATH")?;
    let installed = |program| Some((program, name_and_version(program)?));
    let (redis_program, redis_name) = installed("valkey-server")
        .or_else(|| installed("redis-server"))
        .context("neither valkey-server nor redis-server is on the PATH")?;

    let mut rows = Vec::new();
    for value_bytes in VALUE_BYTES {
        let both = [Policy::Siblings, Policy::Lww].map(|policy| put_and_get(value_bytes, policy, false));
        rows.extend(
            measure_merganser(Runner::new(settings.clone()), both.as_flattened()).await?.iter().map(Row::of),
        );

        let (dir, points) = (tempfile::tempdir_in(&settings.dir)?, &both[0]);
        let clients = points[0].in_flight as usize;
        let reserved = merganser_ports::Port::several(9)?;
        let ports: Vec<u16> = reserved.iter().map(|port| port.number()).collect();
        let (etcd_ports, redis_ports) = ports.split_at(6);
        let (servers, connections) = etcd::start(dir.path(), etcd_ports, clients).await?;
        rows.extend(measure(&etcd_name, servers, connections, points, &settings).await?);
        let (servers, connections) = redis::start(redis_program, dir.path(), redis_ports, clients).await?;
        rows.extend(measure(&redis_name, servers, connections, points, &settings).await?);
    }
    println!("{}", tables::systems(rows, &etcd_name));

    let runner = Runner::new(settings).with_network_threads(Some(NETWORK_THREADS));
    let points = VALUE_BYTES.map(|value_bytes| put_and_get(value_bytes, Policy::Siblings, true));
    print!("{}", tables::costs(&measure_merganser(runner, points.as_flattened()).await?, NETWORK_THREADS));
    Ok(())
}

fn put_and_get(value_bytes: usize, policy: Policy, tls: bool) -> [Point; 2] {
    [Mix::W, Mix::C].map(|mix| Point {
        mix,
        value_bytes,
        policy,
        tls,
        keys: Keys::Uniform,
        ..Point::default()
    })
}

/// Returns a text such as `etcd 3.7.5`, or `None` if the program cannot be run.
fn name_and_version(program: &str) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut words = text.split([' ', '=', '\n']);
    Some(format!("{} {}", words.next()?, words.find(|word| word.contains('.'))?))
}

async fn measure_merganser(mut runner: Runner, points: &[Point]) -> Result<Vec<Metrics>> {
    let mut results = Vec::new();
    for point in points {
        eprintln!("Merganser: {point}");
        let result = runner.measure(point).await?;
        if let Some(error) = &result.error {
            anyhow::bail!("{} requests failed; the first: {error}", result.errors);
        }
        results.push(result);
    }
    Ok(results)
}

async fn measure(
    system: &str,
    servers: Vec<Server>,
    mut connections: Vec<impl Connection>,
    points: &[Point],
    settings: &Settings,
) -> Result<Vec<Row>> {
    let pids: Vec<u32> = servers.iter().map(|server| server.0.id()).collect();
    let (clients, first) = (connections.len(), &points[0]);
    let store = connections.iter_mut().enumerate().map(async |(client, connection)| {
        for record in (0..first.records).skip(client).step_by(clients) {
            request(connection, first, record).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(store).await?;
    let mut rows = Vec::new();
    for point in points {
        eprintln!("{system}: {}", tables::request(point));
        closed_loop(&mut connections, point, settings.times.warm_up).await?;
        let (before, began) = (process::usage(&pids)?, Instant::now());
        let (count, latency) = closed_loop(&mut connections, point, settings.times.seconds).await?;
        let per_second = count / began.elapsed().as_secs_f64();
        let server_us = process::usage(&pids)?.since(&before).cpu_us / count;
        rows.push(Row { system: system.to_owned(), point: point.clone(), per_second, latency, server_us });
    }
    Ok(rows)
}

/// Keeps every connection busy for `seconds`. Returns the number of requests and their latency.
async fn closed_loop(
    connections: &mut [impl Connection],
    point: &Point,
    seconds: u64,
) -> Result<(f64, Latency)> {
    let (end, histogram) =
        (Instant::now() + Duration::from_secs(seconds), RefCell::new(Latency::histogram()));
    let loops = connections.iter_mut().map(async |connection| {
        while Instant::now() < end {
            let began = Instant::now();
            request(connection, point, rand::rng().random_range(0..point.records)).await?;
            histogram.borrow_mut().saturating_record(began.elapsed().as_nanos() as u64);
        }
        anyhow::Ok(())
    });
    try_join_all(loops).await?;
    let histogram = histogram.into_inner();
    Ok((histogram.len() as f64, Latency::of(&histogram)))
}

async fn request(connection: &mut impl Connection, point: &Point, record: u32) -> Result<()> {
    let key = format!("record-{record:08}");
    if point.mix == Mix::W {
        let mut value = vec![0; point.value_bytes];
        rand::rng().fill_bytes(&mut value);
        return connection.put(key.as_bytes(), &value).await;
    }
    let length = connection.get(key.as_bytes()).await?;
    anyhow::ensure!(length == point.value_bytes, "{key} has {length} bytes instead of {}", point.value_bytes);
    Ok(())
}

/// Repeats `attempt` until the servers have started.
async fn when_ready<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_millis(100)).await,
            result => return result.context("the servers did not become ready"),
        }
    }
}
