//! Adds a datacenter, takes N from 3 to 5 and back, and removes the datacenter, with an operator's commands.
//! Clients write and read throughout, and a node is killed during each change.

use crate::eventually;
use crate::members::{Operator, free_address};
use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, future::join_all, stream};
use merganser_client::{Client, Entry, Error, Keyspace, Level, Strictness, proto::Phase};
use merganser_examples::ensure_keyspace;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::process::Child;
use tokio::time::{MissedTickBehavior, interval};

const ROUND_INTERVAL: Duration = Duration::from_millis(40);
/// The number of rounds for which a killed node stays down.
const DOWN_ROUNDS: usize = 30;

/// A writer and a reader whose levels promise fresh reads. Each write has a new key, which is also its value.
struct Pair {
    name: &'static str,
    writer: Keyspace,
    reader: Keyspace,
    /// Whether the levels can be met whichever node is down.
    is_always_available: bool,
    acknowledged: RefCell<Vec<String>>,
    reads: Cell<usize>,
    failures: Cell<usize>,
}

fn has_value(entry: &Entry) -> bool {
    entry.value().unwrap().is_some_and(|value| value == entry.key())
}

impl Pair {
    fn new(name: &'static str, writer: Keyspace, reader: Keyspace, is_always_available: bool) -> Pair {
        let (acknowledged, reads, failures) = Default::default();
        Pair { name, writer, reader, is_always_available, acknowledged, reads, failures }
    }

    /// Writes a key in each round, and then reads it and a random earlier one.
    async fn run(&self) {
        let mut ticks = interval(ROUND_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0_u64.. {
            ticks.tick().await;
            let key = format!("{}-{round}", self.name);
            if self.if_available(self.writer.put_blind(&key, key.clone()).await).is_none() {
                continue;
            }
            self.acknowledged.borrow_mut().push(key.clone());
            let earlier = self.acknowledged.borrow()[rand::random_range(0..self.writes())].clone();
            for key in [key, earlier] {
                if let Some(entry) = self.if_available(self.reader.get(&key).await) {
                    assert!(has_value(&entry), "a stale read of {key}: {entry:?}");
                    self.reads.update(|reads| reads + 1);
                }
            }
        }
    }

    fn writes(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    fn if_available<T>(&self, result: Result<T, Error>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(
                Error::NotEnoughReplicas { .. }
                | Error::Uncertain(_)
                | Error::Unavailable { .. }
                | Error::NotServing { .. },
            ) if !self.is_always_available => {}
            Err(error) => panic!("{}: {error:?}", self.name),
        }
        self.failures.update(|failures| failures + 1);
        None
    }
}

/// The running cluster and its load.
struct Site<'a> {
    operator: &'a Operator<'a>,
    nodes: BTreeMap<&'static str, Child>,
    client: &'a Client,
    pairs: &'a [Pair],
}

impl Site<'_> {
    /// Commits a change, kills a node in this phase or a later one, restarts it, and waits for the change to end.
    async fn change(&mut self, flags: &str, victim: &'static str, phase: Phase) {
        let commit = self.operator.preview(flags).await;
        self.operator.run(&commit).await;
        eventually("the change reaches the phase", async || {
            let members = self.client.admin().status_of(&self.operator.node).await?.members;
            ensure!(members.context("no members")?.moving.is_none_or(|moving| moving.phase() >= phase));
            Ok(())
        })
        .await;
        self.nodes.get_mut(victim).unwrap().kill().await.unwrap();
        reads_succeed(&self.pairs[..1], 2 * DOWN_ROUNDS).await;
        self.nodes.insert(victim, self.operator.serve(&format!("--name {victim}")));
        let wait = format!("{commit} --wait");
        let ended = tokio::time::timeout(Duration::from_secs(180), self.operator.run(&wait));
        let ended = ended.await.expect("the change ends");
        assert!(ended.contains("has ended"), "{ended}");
        print!("{ended}");
    }

    /// Checks that every acknowledged write is on some of exactly this many replicas.
    async fn check(&self, copies: usize) {
        let all =
            self.client.keyspace("kept").with_read_level(Level::All).with_strictness(Strictness::Strict);
        let check = async |key: String| {
            let entry = eventually("all replicas answer", async || Ok(all.get(&key).await?)).await;
            assert!(has_value(&entry), "{key} is lost");
            assert_eq!(entry.acks().replicas.len(), copies);
        };
        let keys = Vec::from_iter(self.pairs.iter().flat_map(|pair| pair.acknowledged.borrow().clone()));
        stream::iter(keys).for_each_concurrent(16, check).await;
    }
}

/// Waits until each pair has completed this many more reads.
async fn reads_succeed(pairs: &[Pair], count: usize) {
    let wanted = Vec::from_iter(pairs.iter().map(|pair| pair.reads.get() + count));
    for (pair, wanted) in pairs.iter().zip(wanted) {
        eventually(pair.name, async || (pair.reads.get() >= wanted).then_some(()).context("too few reads"))
            .await;
    }
}

#[tokio::test]
#[ignore = "exhaustive: changes copies four times under load"]
async fn exhaustive_a_datacenter_comes_and_goes_and_n_changes_under_load_with_a_node_killed() {
    let dir = tempfile::tempdir().unwrap();
    let operator = &Operator { dir: dir.path(), node: free_address() };
    let mut nodes = BTreeMap::from([("a", operator.serve(&format!("--address {}", operator.node)))]);
    let connect = async || Ok(operator.client()?.attempts_max(u32::MAX).connect([&operator.node]).await?);
    let client = &eventually("the founder serves", connect).await;
    for name in ["b", "c", "d", "e"] {
        nodes.insert(name, operator.join(name).await);
    }
    operator.run(&format!("{} --wait", operator.preview("").await)).await;
    ensure_keyspace(&client.admin(), "kept", "siblings").await.unwrap();
    for name in ["us1", "us2", "us3"] {
        nodes.insert(name, operator.join_with(name, "--datacenter us").await);
    }
    let members = client.admin().status().await.unwrap().nodes;
    let in_us = members.into_iter().filter(|node| node.datacenter == "us").map(|node| node.client_address);
    let us = operator.client().unwrap().follow_topology(false).connect(in_us).await.unwrap();
    // The readers' node differs from the writers', which is a replica of the key.
    let founder = operator.client().unwrap().follow_topology(false).attempts_max(u32::MAX);
    let founder = founder.connect([&operator.node]).await.unwrap();

    let at = |client: &Client, level, seconds| {
        let strict = client.keyspace("kept").with_strictness(Strictness::Strict);
        strict.with_read_level(level).with_write_level(level).with_timeout(Duration::from_secs(seconds))
    };
    let pairs = &[
        Pair::new("local", at(client, Level::LocalQuorum, 30), at(&founder, Level::LocalQuorum, 30), true),
        Pair::new("global", at(client, Level::Quorum, 30), at(&founder, Level::Quorum, 30), true),
        // The keyspace's level is the local quorum, and also works while the datacenter holds no copy.
        Pair::new("each", at(client, Level::EachQuorum, 2), at(&us, Level::Keyspace, 2), false),
    ];
    let mut site = Site { operator, nodes, client, pairs };
    let changes = async {
        reads_succeed(&pairs[..2], 100).await;
        site.change("--add us1,us2,us3 --copies kept:default=3,us=3", "us1", Phase::Join).await;
        let in_us = at(&us, Level::LocalQuorum, 30);
        let written_locally = pairs[0].acknowledged.borrow().clone();
        for key in written_locally {
            let arrived = async || has_value(&in_us.get(&key).await?).then_some(()).context(key.clone());
            eventually("the new datacenter has every write", arrived).await;
        }
        site.check(6).await;
        reads_succeed(pairs, 20).await;
        site.change("--copies kept:default=5,us=3", "b", Phase::Join).await;
        site.check(8).await;
        reads_succeed(pairs, 20).await;
        site.change("--copies kept:default=3,us=3", "c", Phase::Switch).await;
        reads_succeed(pairs, 20).await;
        site.change("--copies kept:default=3 --leave us1,us2,us3", "d", Phase::Copy).await;
    };
    tokio::select! {
        () = changes => {}
        _ = join_all(pairs.iter().map(Pair::run)) => unreachable!("the load never ends"),
    }
    for name in ["us1", "us2", "us3"] {
        let exit = tokio::time::timeout(Duration::from_secs(60), site.nodes.get_mut(name).unwrap().wait());
        assert!(exit.await.expect("a node that has left exits").unwrap().success());
    }
    site.check(3).await;
    for pair in pairs {
        let (reads, failures) = (pair.reads.get(), pair.failures.get());
        println!("{}: {} writes, {reads} reads, {failures} failed requests", pair.name, pair.writes());
    }
}
