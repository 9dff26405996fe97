//! All clients and Java increment the same keys with `update`, while five real nodes are partitioned, paused and killed.
//!
//! Each fault begins as soon as the previous one has ended, and lasts until the writers have made their share of the
//! increments. Every fault leaves each key a majority of its primaries, so a key that stalls fails the test too.

use crate::{
    behaviors::Policy,
    cluster::{await_health, executable},
    driver::{CLIENTS, Driver, JAVA, Key},
    eventually, say,
};
use anyhow::{Context as _, Result, bail, ensure};
use futures::future::{join_all, try_join, try_join_all};
use merganser_client::{Client, Quorum};
use merganser_examples::local::LocalCluster;
use merganser_long_tests::reduced_unless_exhaustive;
use serde_json::json;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

/// The commands that begin and end each fault. `A` and `B` stand for other nodes each time.
const FAULTS: [(&str, &str); 6] = [
    ("cut A B", "heal"),
    ("pause A", "resume A"),
    ("pause A", "resume A"),
    ("cut silently A B", "heal"),
    ("cut A", "heal"),
    ("kill A", "restart A"),
];
const POLICIES: [Policy; 3] = [Policy::Siblings, Policy::Lww, Policy::Resolver];
/// In this key of each keyspace, all writers increment one field.
const SHARED: &str = "shared";
/// In this one, each writer has its own field, so that a document merges their updates.
const APART: &str = "apart";
/// How often an uncertain update is retried before its outcome counts as unknown.
const RETRIES_MAX: usize = 10;
/// The errors that a fault can cause. Each promises that the update has had no effect.
const REFUSALS: [&str; 6] = ["changed", "late", "not_enough_replicas", "overloaded", "stale", "unavailable"];

/// What the writers have been told about one key.
struct Account {
    keyspace: &'static str,
    key: &'static str,
    /// By field, how many increments were acknowledged, and how many have stayed uncertain.
    fields: BTreeMap<&'static str, (u64, u64)>,
    writers: usize,
    /// Since when writers have been waiting without an acknowledgement.
    waiting_since: Instant,
    longest_wait: Duration,
}

#[derive(Default)]
struct Ledger {
    accounts: Vec<Account>,
    /// By client, how many updates and retries have had each result.
    results: BTreeMap<&'static str, BTreeMap<String, u64>>,
    is_closed: bool,
}

impl Ledger {
    fn acknowledged(&self, client: &str) -> u64 {
        self.results.get(client).and_then(|results| results.get("ok")).copied().unwrap_or(0)
    }
}

/// Makes one increment, as the manual says. Returns whether it was acknowledged, or else has stayed uncertain.
async fn increment(driver: &mut Driver, ledger: &RefCell<Ledger>, key: &Key, field: &str) -> Result<bool> {
    let mut retries = 0;
    loop {
        let update = key.op("document_edit", json!({"field": field}));
        let reply = driver.send(&if retries == 0 { update } else { json!({"op": "retry"}) }).await?;
        let code = reply["error"].as_str().unwrap_or("ok");
        *ledger.borrow_mut().results.entry(driver.client).or_default().entry(code.into()).or_default() += 1;
        match code {
            "ok" => return Ok(true),
            // Java's reply lacks this field, because the recipe has made all its retries.
            "uncertain" if reply["forgotten"] == false && retries < RETRIES_MAX => retries += 1,
            "uncertain" => {
                say(&format!("updates: {} stays uncertain of {}: {reply}", driver.client, key.0));
                return Ok(false);
            }
            code if REFUSALS.contains(&code) => retries = 0,
            _ => bail!("{} failed to update {}: {reply}", driver.client, key.0),
        }
    }
}

/// Increments all keys in turn, until the ledger is closed.
async fn write(driver: &mut Driver, ledger: &RefCell<Ledger>) -> Result<()> {
    let indexes = (0..ledger.borrow().accounts.len()).cycle();
    for index in indexes.take_while(|_| !ledger.borrow().is_closed) {
        let (key, field) = {
            let account = &mut ledger.borrow_mut().accounts[index];
            if account.writers == 0 {
                account.waiting_since = Instant::now();
            }
            account.writers += 1;
            let field = if account.key == SHARED { "all" } else { driver.client };
            (Key::new(account.keyspace, account.key), field)
        };
        let is_acknowledged = increment(driver, ledger, &key, field).await?;
        let account = &mut ledger.borrow_mut().accounts[index];
        account.writers -= 1;
        account.longest_wait = account.longest_wait.max(account.waiting_since.elapsed());
        let (acknowledged, uncertain) = account.fields.entry(field).or_default();
        if is_acknowledged {
            *acknowledged += 1;
            account.waiting_since = Instant::now();
        } else {
            *uncertain += 1;
        }
    }
    Ok(())
}

/// Waits until `count` further increments are acknowledged, and one for each client.
async fn await_increments(ledger: &RefCell<Ledger>, clients: &[&str], count: u64) -> Result<()> {
    let counts = || Vec::from_iter(clients.iter().map(|client| ledger.borrow().acknowledged(client)));
    let before = counts();
    // Each increment has its own time limit, so a slow machine is no failure.
    for wanted in 0..=count {
        eventually(async || {
            let made = Vec::from_iter(counts().iter().zip(&before).map(|(now, before)| now - before));
            ensure!(
                made.iter().sum::<u64>() >= wanted && !made.contains(&0),
                "{clients:?} stall at {made:?}"
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

async fn cause_faults(cluster: &mut LocalCluster, ledger: &RefCell<Ledger>, clients: &[&str]) -> Result<()> {
    // The exhaustive run has 30 partitions and pauses, and six kills.
    let (faults, increments) = reduced_unless_exhaustive((4, 200_u64), (36, 20_000));
    let names = Vec::from_iter(cluster.nodes().iter().map(|node| node.name.clone()));
    await_increments(ledger, clients, 0).await.context("before the faults")?;
    for (number, (begin, end)) in FAULTS.iter().cycle().take(faults).enumerate() {
        let node = |offset: usize| &names[(number + offset) % names.len()];
        let [begin, end] = [begin, end].map(|command| command.replace('A', node(0)).replace('B', node(1)));
        cluster.console(&begin).await?;
        let share = increments.div_ceil(faults as u64);
        await_increments(ledger, clients, share)
            .await
            .with_context(|| format!("fault {number}, `{begin}`"))?;
        cluster.console(&end).await?;
    }
    ledger.borrow_mut().is_closed = true;
    Ok(())
}

async fn audit(client: &Client, account: &Account) -> Result<()> {
    let Account { keyspace, key, fields, longest_wait, .. } = account;
    let document = client.keyspace(*keyspace).with_read(Quorum::All).document(key);
    let stored = eventually(async || Ok(document.get().await?)).await?.unwrap_or_default();
    let summary = format!("{keyspace}/{key} is {stored} after (acknowledged, uncertain) {fields:?}");
    say(&format!("updates: {summary}; its longest wait was {longest_wait:.1?}"));
    for (field, &(acknowledged, uncertain)) in fields {
        let count = stored[field].as_u64().unwrap_or(0);
        ensure!((acknowledged..=acknowledged + uncertain).contains(&count), "{summary}");
    }
    Ok(())
}

async fn run(cluster: &mut LocalCluster) -> Result<()> {
    let client = cluster.client()?.connect(cluster.addresses()).await?;
    // The check of the cluster's health needs the counters.
    for policy in POLICIES.into_iter().chain([Policy::Lattice]) {
        eventually(async || Ok(client.admin().ensure_keyspace(policy.keyspace(), policy.settings()).await?))
            .await?;
    }
    await_health(cluster).await?;
    let started = join_all(CLIENTS.into_iter().chain([JAVA]).map(Driver::start)).await;
    let mut drivers = Vec::from_iter(started.into_iter().flatten());
    let connect = json!({"op": "connect", "addresses": cluster.addresses(), "tls": cluster.certificates()});
    for driver in &mut drivers {
        eventually(async || driver.ok(connect.clone()).await).await?;
    }

    let accounts = POLICIES.into_iter().flat_map(|policy| {
        [SHARED, APART].map(|key| Account {
            keyspace: policy.keyspace(),
            key,
            fields: BTreeMap::new(),
            writers: 0,
            waiting_since: Instant::now(),
            longest_wait: Duration::ZERO,
        })
    });
    let ledger = RefCell::new(Ledger { accounts: accounts.collect(), ..Ledger::default() });
    let clients = Vec::from_iter(drivers.iter().map(|driver| driver.client));
    let writers = try_join_all(drivers.iter_mut().map(|driver| write(driver, &ledger)));
    let result = try_join(writers, cause_faults(cluster, &ledger, &clients)).await;
    let Ledger { accounts, results, .. } = ledger.into_inner();
    say(&format!("updates: {results:?}"));
    result?;
    await_health(cluster).await?;
    join_all(accounts.iter().map(|account| audit(&client, account))).await.into_iter().collect()
}

#[tokio::test]
#[ignore = "long: needs the clients in other languages"]
async fn increments_count_exactly_through_faults() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut cluster = LocalCluster::start_in(&executable(), directory.path(), 5).await?;
    let result = run(&mut cluster).await;
    cluster.stop().await?;
    result
}
