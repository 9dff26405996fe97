//! The end of a run: every key is read from each of its replicas alone, until all are equal and no hints are
//! left.
//!
//! Reading a single replica triggers no read repair, so the cluster must converge on its own. Replicas are
//! equal if they have the same context, byte for byte, and the same versions with the same bytes.

use crate::{
    check::Violation,
    cluster::{Cluster, network},
    history::{Clock, Saw},
    load::{self, KeyRead, keyspaces::Space},
};
use futures::{StreamExt as _, stream};
use merganser_client::{Client, Quorum};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::sleep;

/// The number of keys that are compared concurrently.
const AT_ONCE: usize = 12;

/// The final state of the cluster.
#[derive(Debug, Default)]
pub(crate) struct Settled {
    /// The final value of each key.
    pub(crate) end: BTreeMap<(&'static str, String), Saw>,
    /// The time from the end of the last fault until all replicas were equal, or `None` if they never were.
    pub(crate) equal_after: Option<Duration>,
    pub(crate) hints_drained_after: Option<Duration>,
    pub(crate) violations: Vec<Violation>,
}

type Key = (&'static Space, String);

/// Waits until all replicas of these keys are equal.
pub(crate) async fn settle(
    cluster: &Cluster,
    client: &Client,
    keys: impl Iterator<Item = (&'static str, String)>,
    clock: Clock,
    timeout: Duration,
    progress: &impl Fn(String),
) -> anyhow::Result<Settled> {
    let began = clock.now();
    let since = || Duration::from_micros(clock.now() - began);
    let mut nodes = BTreeMap::new();
    for node in cluster.members() {
        nodes.insert(network::name(node), cluster.direct(&cluster.network.client_address(node)).await?);
    }
    let mut due: Vec<Key> =
        keys.filter_map(|(name, key)| Some((load::keyspaces::find(name)?, key))).collect();
    let total = due.len();
    let mut settled = Settled::default();
    let mut last: BTreeMap<(&'static str, String), String> = BTreeMap::new();
    loop {
        let mut comparisons = Vec::new();
        for (space, key) in due {
            let nodes = &nodes;
            comparisons.push(async move {
                let compared = compare(client, nodes, space, &key).await;
                ((space, key), compared)
            });
        }
        let comparisons: Vec<(Key, Result<Saw, String>)> =
            stream::iter(comparisons).buffer_unordered(AT_ONCE).collect().await;
        due = Vec::new();
        for ((space, key), compared) in comparisons {
            match compared {
                Ok(saw) => {
                    last.remove(&(space.name, key.clone()));
                    settled.end.insert((space.name, key), saw);
                }
                Err(difference) => {
                    last.insert((space.name, key.clone()), difference);
                    due.push((space, key));
                }
            }
        }
        if settled.hints_drained_after.is_none() && hints(&nodes).await == Some(0) {
            settled.hints_drained_after = Some(since());
        }
        if due.is_empty() {
            settled.equal_after.get_or_insert(since());
        }
        if settled.equal_after.is_some() && settled.hints_drained_after.is_some() {
            break;
        }
        if since() > timeout {
            break;
        }
        progress(format!("{} of {total} keys are not equal on all replicas", due.len()));
        sleep(Duration::from_millis(300)).await;
    }
    unsettled(&mut settled, total, &last, timeout, hints(&nodes).await);
    // Keys that still differ are checked against the merged state of all replicas.
    for (space, key) in due {
        match load::read_key(client, space, &key, Quorum::All).await {
            Ok(read) => {
                settled.end.insert((space.name, key), read.saw);
            }
            Err(error) => settled.violations.push(Violation {
                property: "C14".into(),
                at: format!("{}/{key}", space.name),
                what: format!("it cannot be read from all replicas at the end: {}", error.what()),
            }),
        }
    }
    Ok(settled)
}

fn unsettled(
    settled: &mut Settled,
    total: usize,
    different: &BTreeMap<(&'static str, String), String>,
    timeout: Duration,
    hints: Option<u64>,
) {
    let after = timeout.as_secs();
    if !different.is_empty() {
        let some = different.iter().take(8);
        let some: Vec<String> = some.map(|((space, key), what)| format!("{space}/{key}: {what}")).collect();
        let what = format!(
            "{} of {total} keys are not equal on all replicas {after} s after the last fault: {}",
            different.len(),
            some.join("; ")
        );
        settled.violations.push(Violation { property: "C6".into(), at: "the end".into(), what });
    }
    match hints {
        Some(0) => {}
        Some(held) => settled.violations.push(Violation {
            property: "C7".into(),
            at: "the end".into(),
            what: format!("{held} hints are held {after} s after the last fault"),
        }),
        None => settled.violations.push(Violation {
            property: "C7".into(),
            at: "the end".into(),
            what: "not every node reports how many hints it holds".into(),
        }),
    }
}

/// Returns the value of a key if all its replicas are equal, or else a description of the difference.
async fn compare(
    client: &Client,
    nodes: &BTreeMap<String, Client>,
    space: &Space,
    key: &str,
) -> Result<Saw, String> {
    if space.is_atomic() {
        // Such a key cannot be read from one replica.
        let read = load::read_key(client, space, key, Quorum::Keyspace).await;
        return read.map(|read| read.saw).map_err(|error| error.what());
    }
    let topology = client.topology();
    let primaries = topology.primaries(space.name, key.as_bytes());
    let mut first: Option<(String, KeyRead)> = None;
    for primary in primaries {
        let Some(node) = nodes.get(&primary.name) else { return Err("an unknown primary".into()) };
        let read = load::read_key(node, space, key, Quorum::One).await;
        let mut read = read.map_err(|error| format!("{} fails: {}", primary.name, error.what()))?;
        if read.replicas != [primary.name.as_str()] {
            return Err(format!("a read at {} was answered by {}", primary.name, read.replicas.join(", ")));
        }
        if let Saw::Versions(shown) = &mut read.saw {
            shown.iter_mut().for_each(|version| version.dots.sort());
            shown.sort_by(|a, b| a.dots.cmp(&b.dots));
        }
        match &first {
            None => first = Some((primary.name.clone(), read)),
            Some((_, other)) if other.saw == read.saw && other.context == read.context => {}
            Some((other, theirs)) => {
                let what = if theirs.saw == read.saw { "contexts" } else { "versions" };
                return Err(format!("{other} and {} have different {what}", primary.name));
            }
        }
    }
    first.map(|(_, read)| read.saw).ok_or_else(|| "it has no primaries".into())
}

/// Returns the number of hints on all nodes, or `None` if a node does not answer.
async fn hints(nodes: &BTreeMap<String, Client>) -> Option<u64> {
    let mut held = 0;
    for client in nodes.values() {
        let status = client.admin().status().await.ok()?;
        held += status.metrics.iter().find(|metric| metric.name == HINTS)?.value as u64;
    }
    Some(held)
}

/// The metric with the number of hints that a node holds.
pub(crate) const HINTS: &str = "hints";
