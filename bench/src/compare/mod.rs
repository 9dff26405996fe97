//! Runs one workload against Merganser, etcd and Redis in turn, on this machine.
//!
//! Each system has three server processes and acknowledges a write once two of them have synced it. The
//! workload is blind puts and then gets of 1 KiB values, with uniformly chosen keys and 64 requests in flight.
//! `etcd` and `redis-server` (7.2 or later) must be on the `PATH`.

mod etcd;
mod redis;

use crate::{
    cluster,
    metrics::Latency,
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

/// Measures the three systems and prints a Markdown table.
pub(crate) async fn run(settings: Settings) -> Result<()> {
    let put = Point { keys: Keys::Uniform, policy: Policy::Lww, ..Point::default() };
    let points = [put.clone(), Point { mix: Mix::C, ..put }];
    println!("| System | Request | Per second | p50 / p99, ms | Server CPU, µs |\n|---|---|--:|--:|--:|");

    let mut runner = Runner::new(settings.clone());
    for point in &points {
        let result = runner.measure(point).await?;
        anyhow::ensure!(result.errors == 0, "{} requests failed", result.errors);
        let server_us = result.costs.map_or(0.0, |costs| costs.server_us);
        print_row("Merganser", point, result.per_second, result.latency, server_us);
    }
    drop(runner);

    let dir = tempfile::tempdir_in(&settings.dir)?;
    let clients = points[0].in_flight as usize;
    let (servers, connections) = etcd::start(dir.path(), &cluster::free_ports(6)?, clients).await?;
    measure("etcd", servers, connections, &points, &settings).await?;
    let (servers, connections) = redis::start(dir.path(), &cluster::free_ports(3)?, clients).await?;
    measure("Redis", servers, connections, &points, &settings).await
}

async fn measure(
    system: &str,
    servers: Vec<Server>,
    mut connections: Vec<impl Connection>,
    points: &[Point],
    settings: &Settings,
) -> Result<()> {
    let pids: Vec<u32> = servers.iter().map(|server| server.0.id()).collect();
    let (clients, first) = (connections.len(), &points[0]);
    let store = connections.iter_mut().enumerate().map(async |(client, connection)| {
        for record in (0..first.records).skip(client).step_by(clients) {
            request(connection, first, record).await?;
        }
        anyhow::Ok(())
    });
    try_join_all(store).await?;
    for point in points {
        closed_loop(&mut connections, point, settings.times.warm_up).await?;
        let (before, began) = (process::usage(&pids)?, Instant::now());
        let (count, latency) = closed_loop(&mut connections, point, settings.times.seconds).await?;
        let per_second = count / began.elapsed().as_secs_f64();
        print_row(system, point, per_second, latency, process::usage(&pids)?.since(&before).cpu_us / count);
    }
    Ok(())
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

fn print_row(system: &str, point: &Point, per_second: f64, latency: Latency, server_us: f64) {
    let (request, Latency { p50_ms, p99_ms, .. }) =
        (if point.mix == Mix::W { "put" } else { "get" }, latency);
    println!("| {system} | {request} | {per_second:.0} | {p50_ms:.1} / {p99_ms:.1} | {server_us:.0} |");
}
