//! Each client increments a counter and watches a key while nodes are killed, paused, partitioned and drained.
//!
//! Each fault has three rounds of increments: as it begins, while it lasts, and as it ends. The faults repeat,
//! at changing nodes, until all increments are made.

use crate::{
    cluster::{await_health, connect, merganser},
    data::await_event,
    driver::{Driver, Key, with},
    eventually, say, tables,
};
use anyhow::{Context as _, Result, ensure};
use futures::future::{join, join_all};
use merganser_client::Keyspace;
use merganser_examples::local::LocalCluster;
use serde_json::json;
use std::collections::BTreeMap;

/// The commands that begin and end each fault.
const FAULTS: [(&str, &str); 5] = [
    ("kill NODE", "restart NODE"),
    ("pause NODE", "resume NODE"),
    ("cut NODE", "heal"),
    ("cluster drain NODE --force", "cluster drain NODE --undo"),
    ("cut silently NODE", "heal"),
];
const INCREMENTS: u64 = 10_000;
/// With this limit, the default number of increments brings each fault to each of the three nodes.
const ROUND_MAX: u64 = INCREMENTS.div_ceil(3 * 3 * FAULTS.len() as u64);

/// One client's counter, and what the client has been told about it.
struct Counting<'a> {
    driver: &'a mut Driver,
    acknowledged: u64,
    errors: BTreeMap<String, u64>,
    result: Result<()>,
}

impl Counting<'_> {
    fn key(&self) -> String {
        format!("{} under faults", self.driver.client)
    }

    fn counter(&self) -> Key {
        Key::new("counters", self.key())
    }

    /// Makes increments, unless the client has failed already.
    async fn round(&mut self, count: u64) {
        if self.result.is_ok() && count > 0 {
            self.result = self.increment(count).await;
        }
    }

    async fn increment(&mut self, count: u64) -> Result<()> {
        let command = self.counter().op("increments", json!({"count": count, "concurrency": 8}));
        let mut reply = self.driver.ok(command).await?;
        let acknowledged = reply["acknowledged"].as_u64().context("`acknowledged` is missing")?;
        let errors: BTreeMap<String, u64> = serde_json::from_value(reply["errors"].take())?;
        same!(acknowledged + errors.values().sum::<u64>(), count);
        self.acknowledged += acknowledged;
        for (code, count) in errors {
            let is_typed = tables::failures().values().any(|failure| failure["error"] == code);
            ensure!(is_typed, "an increment failed with `{code}`");
            *self.errors.entry(code).or_default() += count;
        }
        Ok(())
    }

    /// Two nodes are healthy, so every key can be written, read and watched, whichever node it starts at.
    async fn check_failover(&mut self, fault: &str) {
        let mut check = async || {
            for number in 0..6 {
                let key = failover_key(self.driver, number);
                self.driver.ok(key.put(fault, "blind")).await?;
                same!(self.driver.ok(key.get()).await?["values"], json!([fault]));
            }
            await_event(self.driver, &format!("={fault}")).await.map(drop)
        };
        let result = check().await.with_context(|| format!("after `{fault}`"));
        if self.result.is_ok() {
            self.result = result;
        }
    }

    async fn check_total(self, attempted: u64) -> Result<()> {
        let read = self.counter().op("counter_get", json!({"read": "all"}));
        let Counting { driver, acknowledged, errors, result } = self;
        result?;
        let total = eventually(async || driver.ok(read.clone()).await).await?;
        let total = total["value"].as_u64().context("the counter is not a number")?;
        let summary =
            format!("{attempted} attempted, {acknowledged} acknowledged, {total} counted, errors {errors:?}");
        say(&format!("conformance: increments of {}: {summary}", driver.client));
        // Any other error promises that the increment was not applied.
        let uncertain = errors.get("uncertain").copied().unwrap_or_default();
        ensure!((acknowledged..=acknowledged + uncertain).contains(&total), "{summary}");
        ensure!(acknowledged > attempted / 2, "{summary}");
        Ok(())
    }
}

fn failover_key(driver: &Driver, number: u32) -> Key {
    Key::new("latest", format!("{} failover {number}", driver.client))
}

async fn perform(cluster: &mut LocalCluster, command: &str) -> Result<()> {
    match command.starts_with("cluster") {
        true => merganser(cluster, &command.split(' ').collect::<Vec<_>>()).await.map(drop),
        false => cluster.console(command).await.map(drop),
    }
}

async fn round(clients: &mut [Counting<'_>], count: u64) {
    join_all(clients.iter_mut().map(|client| client.round(count))).await;
}

/// Waits until each counter has passed its number, so that a fault meets increments in flight.
async fn await_progress(counters: &Keyspace, passed: Vec<(String, u64)>) -> Result<()> {
    for (key, number) in passed {
        eventually(async || {
            let total: u64 = serde_json::from_slice(&counters.query(&key, "").await?.result)?;
            ensure!(total > number, "`{key}` stays at {total}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Returns a result for each driver. Fails if the cluster does not follow the schedule.
pub(crate) async fn run(cluster: &mut LocalCluster, drivers: &mut [Driver]) -> Result<Vec<Result<()>>> {
    let attempted = match std::env::var("MERGANSER_INCREMENTS") {
        Ok(count) => count.parse().context("MERGANSER_INCREMENTS is not a number")?,
        Err(_) => INCREMENTS,
    };
    let mut clients = Vec::new();
    for driver in drivers {
        // A partitioned node reports uncertain writes until it notices, and each takes an attempt.
        let connect = with(connect(cluster), json!({"attempt_timeout_ms": 1000, "attempts_max": 30}));
        let result = async {
            driver.ok(connect).await?;
            driver.ok(failover_key(driver, 0).op("watch", json!({}))).await?;
            await_event(driver, "reset").await.map(drop)
        }
        .await;
        clients.push(Counting { driver, acknowledged: 0, errors: BTreeMap::new(), result });
    }

    let counters = cluster.client()?.connect(cluster.addresses()).await?.keyspace("counters");
    let (mut left, size) = (attempted, attempted.div_ceil(3 * FAULTS.len() as u64).min(ROUND_MAX));
    for (number, (begin, end)) in FAULTS.iter().cycle().enumerate() {
        if left == 0 {
            break;
        }
        let [first, second, third] = [(); 3].map(|()| {
            let count = size.min(left);
            left -= count;
            count
        });
        let node = &cluster.nodes()[number % cluster.nodes().len()].name;
        let (begin, end) = (begin.replace("NODE", node), end.replace("NODE", node));
        let working = clients.iter().filter(|client| client.result.is_ok());
        let passed = working.map(|client| (client.key(), client.acknowledged)).collect();
        let fault = async {
            // A client without progress fails by its own check.
            let _ = await_progress(&counters, passed).await;
            perform(cluster, &begin).await
        };
        join(round(&mut clients, first), fault).await.1?;
        round(&mut clients, second).await;
        join_all(clients.iter_mut().map(|client| client.check_failover(&begin))).await;
        join(round(&mut clients, third), perform(cluster, &end)).await.1?;
        await_health(cluster).await?;
    }
    Ok(join_all(clients.into_iter().map(|client| client.check_total(attempted))).await)
}
