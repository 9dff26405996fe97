//! Detects when a lost or rolled-back disk has been rebuilt.
//!
//! The disk counts as rebuilt once its node alone returns everything that was acknowledged before it came
//! back. Every key is read from that replica only, rather than trusting the cluster's own report. Until then,
//! quorums need not intersect, so reads may be stale and no other disk is harmed.

use super::{CLOCK_SKEW_US_MAX, inflict::Log};
use crate::{
    check::{CheckParams, Kind, causal::Graph, lww},
    cluster::{Cluster, MachineRole, network},
    history::{Clock, History, KeyHistory, Micros, Outcome, Saw, Write, WriteKind, locked},
    load::{self, keyspaces::Space},
};
use futures::{StreamExt as _, stream};
use merganser_client::{Client, Quorum};
use std::{
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

/// The number of keys that are read concurrently.
const AT_ONCE: usize = 8;
/// The pause between two passes over the missing keys.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
struct Loss {
    node: usize,
    entry: usize,
    since: Micros,
    /// When the node was restarted.
    back: Option<Micros>,
}

/// Tracks the rebuild of the most recently lost disk.
pub(crate) struct Rebuild {
    /// A client whose topology maps keys to their primaries.
    pub(crate) ring: Client,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) history: Arc<History>,
    pub(crate) log: Arc<Log>,
    pub(crate) clock: Clock,
    pub(crate) timeout: Duration,
    loss: Mutex<Option<Loss>>,
    stale: Mutex<Vec<Range<Micros>>>,
}

impl Rebuild {
    pub(crate) fn new(
        ring: Client,
        cluster: Arc<Cluster>,
        history: Arc<History>,
        log: Arc<Log>,
        clock: Clock,
        timeout: Duration,
    ) -> Rebuild {
        Rebuild {
            ring,
            cluster,
            history,
            log,
            clock,
            timeout,
            loss: Mutex::default(),
            stale: Mutex::default(),
        }
    }

    /// Records that a node may lack acknowledged writes from `since` on.
    pub(crate) fn lost(&self, node: usize, entry: usize, since: Micros) {
        *locked(&self.loss) = Some(Loss { node, entry, since, back: None });
    }

    /// Cancels the recorded loss, because no data was affected.
    pub(crate) fn nothing_lost(&self) {
        *locked(&self.loss) = None;
    }

    /// Records that the node has restarted without its data.
    pub(crate) fn back(&self, now: Micros) {
        if let Some(loss) = locked(&self.loss).as_mut() {
            loss.back = Some(now);
        }
    }

    /// Returns whether no disk is being rebuilt.
    pub(crate) fn is_idle(&self) -> bool {
        locked(&self.loss).is_none()
    }

    /// Waits until no disk is being rebuilt. Returns false if the rebuild is overdue or `stop` is set.
    pub(crate) async fn wait(&self, stop: &AtomicBool) -> bool {
        while !stop.load(Ordering::Relaxed) {
            let Some(loss) = *locked(&self.loss) else { return true };
            if loss.back.is_some_and(|back| self.overdue(back)) {
                return false;
            }
            sleep(Duration::from_millis(200)).await;
        }
        false
    }

    /// Waits until each of these nodes alone returns everything that has been acknowledged so far.
    pub(super) async fn wait_until_complete(&self, nodes: &[usize]) -> anyhow::Result<()> {
        let began = self.clock.now();
        for node in nodes {
            let mut due = self.due(began);
            while let Some((space, key, _)) = due.first() {
                let name = network::name(*node);
                anyhow::ensure!(
                    !self.overdue(began),
                    "{name} lacks {} keys, such as {}/{key}",
                    due.len(),
                    space.name
                );
                sleep(PAUSE).await;
                if let Ok(client) = self.cluster.direct(&self.cluster.network.client_address(*node)).await {
                    due = self.missing(&client, *node, due, began).await;
                }
            }
        }
        Ok(())
    }

    fn overdue(&self, back: Micros) -> bool {
        self.clock.now() > back + self.timeout.as_micros() as Micros
    }

    /// Returns the periods in which a disk was incomplete.
    pub(crate) fn stale(&self) -> Vec<Range<Micros>> {
        let unfinished = locked(&self.loss).map(|loss| loss.since..Micros::MAX);
        locked(&self.stale).iter().cloned().chain(unfinished).collect()
    }

    /// Watches each lost disk until it is rebuilt. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            let loss = *locked(&self.loss);
            match loss.and_then(|loss| Some((loss, loss.back?))) {
                Some((loss, back)) => self.watch(loss, back).await,
                None => sleep(PAUSE).await,
            }
        }
    }

    async fn watch(&self, loss: Loss, back: Micros) {
        let mut due = self.due(back);
        let keys = due.len();
        let mut reported = false;
        loop {
            if let Ok(client) = self.cluster.direct(&self.cluster.network.client_address(loss.node)).await {
                due = self.missing(&client, loss.node, due, back).await;
            }
            let now = self.clock.now();
            // A member that has left has handed its keys over.
            if due.is_empty() || self.cluster.role(loss.node) == MachineRole::Outside {
                self.log.rebuilt(loss.entry, now);
                locked(&self.stale).push(loss.since..now);
                *locked(&self.loss) = None;
                return;
            }
            if !reported && self.overdue(back) {
                reported = true;
                let some: Vec<&str> = due.iter().take(5).map(|(_, key, _)| key.as_str()).collect();
                let what = format!(
                    "{} s after it came back without its data, {} of {keys} keys are still not \
                     rebuilt: {} …",
                    self.timeout.as_secs(),
                    due.len(),
                    some.join(", ")
                );
                self.log.violate("C6", &network::name(loss.node), what);
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the keys with a write that was acknowledged before `back`. An atomic key cannot be read from one
    /// replica, so those are left out.
    fn due(&self, back: Micros) -> Vec<Due> {
        let keys = self.history.keys().into_iter();
        let due = keys.filter_map(|(keyspace, key, history)| {
            let space = load::keyspaces::find(keyspace).filter(|space| !space.is_atomic())?;
            let any = locked(&history).writes.iter().any(|write| is_due(write, back));
            any.then_some((space, key, history))
        });
        due.collect()
    }

    /// Returns the keys in `due` for which the node alone does not return all acknowledged writes.
    async fn missing(&self, client: &Client, node: usize, due: Vec<Due>, back: Micros) -> Vec<Due> {
        let name = network::name(node);
        let mut checks = Vec::new();
        for (space, key, history) in due {
            let name = name.as_str();
            checks.push(async move {
                let rebuilt = self.is_rebuilt(client, name, space, &key, &history, back).await;
                (!rebuilt.unwrap_or(false)).then_some((space, key, history))
            });
        }
        stream::iter(checks).buffer_unordered(AT_ONCE).filter_map(|missing| async { missing }).collect().await
    }

    async fn is_rebuilt(
        &self,
        client: &Client,
        name: &str,
        space: &Space,
        key: &str,
        history: &Mutex<KeyHistory>,
        back: Micros,
    ) -> anyhow::Result<bool> {
        let read = load::read_key(client, space, key, Quorum::One).await?;
        if read.replicas != [name] {
            // Another replica answered. The key counts as rebuilt only if this node is not one of its
            // primaries.
            let topology = self.ring.topology();
            let primaries = topology.primaries(space.name, key.as_bytes());
            return Ok(!primaries.is_empty() && primaries.iter().all(|node| node.name != name));
        }
        let history = locked(history);
        let due: Vec<&Write> = history.writes.iter().filter(|write| is_due(write, back)).collect();
        match (&read.saw, space.kind) {
            (Saw::Versions(shown), Kind::Causal | Kind::Resolved) => {
                let resolves = space.kind == Kind::Resolved;
                let graph = Graph::new(&history, shown, CLOCK_SKEW_US_MAX, resolves);
                let puts: Vec<&Write> = due.into_iter().filter(|write| write.act == WriteKind::Put).collect();
                Ok(graph.accounts_for(&puts, shown, self.clock.now()))
            }
            (Saw::Versions(shown), _) => {
                let rules = CheckParams { clock_skew_max: CLOCK_SKEW_US_MAX, ..CheckParams::default() };
                Ok(lww::accounts_for(&history, &due, shown, &rules))
            }
            (Saw::Elements(elements), _) => Ok(due.iter().all(|write| {
                let removed = |other: &Write| {
                    other.act == WriteKind::Remove(write.id) && other.outcome != Outcome::Refused
                };
                write.act != WriteKind::Add
                    || elements.contains(&write.id)
                    || history.writes.iter().any(removed)
            })),
            (Saw::Count(count), _) => {
                let least = due.iter().map(|write| match write.act {
                    WriteKind::Increment(by) => by,
                    _ => 0,
                });
                Ok(*count >= least.sum())
            }
        }
    }
}

type Due = (&'static Space, String, Arc<Mutex<KeyHistory>>);

fn is_due(write: &Write, back: Micros) -> bool {
    write.outcome.acked() && write.end <= back
}
