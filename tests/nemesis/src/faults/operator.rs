//! An operator who changes the membership of a cluster under faults, and retries until a member answers.
//!
//! Each request fails if the cluster does not reach the requested state within the timeout. `members` chooses
//! the edits.

use crate::cluster::{Cluster, MachineRole, network};
use anyhow::{Context as _, bail, ensure};
use merganser_client::{
    Admin, Error,
    proto::{Edit, Move, Phase, PreviewReply, StatusReply, steer_request::Steer},
};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};
use tokio::{sync::Mutex, time::sleep};

/// The interval between two polls. A phase in a small cluster lasts only a few gossip periods.
const PAUSE: Duration = Duration::from_millis(40);

/// Sends membership requests to the cluster, with retries.
pub(super) struct Operator<'a> {
    cluster: &'a Cluster,
    timeout: Duration,
    /// The number of requests so far, used to pick members round-robin.
    attempts: AtomicUsize,
    /// Open connections. As with `status --watch`, each stays open for as long as its member answers.
    connections: Mutex<BTreeMap<usize, Admin>>,
}

impl Operator<'_> {
    pub(super) fn new(cluster: &Cluster, timeout: Duration) -> Operator<'_> {
        Operator { cluster, timeout, attempts: AtomicUsize::new(0), connections: Mutex::default() }
    }

    /// Calls `request` for one member after another until it succeeds or the timeout expires.
    pub(super) async fn retry<T, F>(&self, wanted: &str, request: impl Fn(usize) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let began = Instant::now();
        loop {
            let members = self.cluster.members();
            let member = members[self.attempts.fetch_add(1, Ordering::Relaxed) % members.len()];
            match request(member).await {
                Ok(answer) => return Ok(answer),
                Err(error) if began.elapsed() > self.timeout => {
                    bail!("no {wanted} within {} s: {error:#}", self.timeout.as_secs())
                }
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    async fn admin(&self, node: usize) -> Result<Admin, Error> {
        if let Some(admin) = self.connections.lock().await.get(&node) {
            return Ok(admin.clone());
        }
        let admin = self.cluster.direct(&self.cluster.network.client_address(node)).await?.admin();
        self.connections.lock().await.insert(node, admin.clone());
        Ok(admin)
    }

    async fn status(&self, node: usize) -> Result<StatusReply, Error> {
        let status = self.admin(node).await?.status().await;
        if status.is_err() {
            self.connections.lock().await.remove(&node);
        }
        status
    }

    /// Makes a spare machine a candidate.
    pub(super) async fn invite(&self, spare: usize, datacenter: Option<&str>) -> anyhow::Result<()> {
        let token = self.retry("invitation", |member| self.cluster.invite(member, spare, datacenter)).await?;
        self.cluster.join(spare, &token).await?;
        let name = &network::name(spare);
        let is_candidate = |member| async move {
            let candidates = self.status(member).await?.members.unwrap_or_default().candidates;
            ensure!(candidates.contains(name), "{name} is not a candidate");
            Ok(())
        };
        self.retry("candidate", is_candidate).await
    }

    pub(super) async fn preview(&self, edits: &[Edit]) -> anyhow::Result<PreviewReply> {
        self.retry(
            "preview",
            |member| async move { Ok(self.admin(member).await?.preview(edits.to_vec()).await?) },
        )
        .await
    }

    /// Commits edits, with retries. A repeated commit has no second effect.
    pub(super) async fn commit(&self, edits: &[Edit], plan: &str) -> anyhow::Result<()> {
        self.retry("commit", |member| async move { Ok(self.commit_once(member, edits, plan).await?) }).await
    }

    pub(super) async fn commit_once(&self, node: usize, edits: &[Edit], plan: &str) -> Result<(), Error> {
        self.admin(node).await?.commit(edits.to_vec(), plan.to_owned()).await.map(drop)
    }

    /// Queues edits behind any pending changes, and returns their plan. The preview is retried too, because a
    /// change may end between it and the commit.
    pub(super) async fn queue(&self, edits: &[Edit]) -> anyhow::Result<String> {
        let queue = |member| async move {
            let admin = self.admin(member).await?;
            let plan = admin.preview_queued(edits.to_vec()).await?.plan;
            admin.commit_queued(edits.to_vec(), plan.clone()).await?;
            Ok(plan)
        };
        self.retry("queued commit", queue).await
    }

    /// Sends one abort request to one member.
    pub(super) async fn abort(&self) -> Result<(), Error> {
        self.admin(self.cluster.members()[0]).await?.control_rebalance(Steer::Abort).await.map(drop)
    }

    /// Waits until the change is seen in `phase` or a later one, and returns that phase and the rebalancer.
    /// Returns `None` if the change has already ended.
    pub(super) async fn reached(&self, plan: &str, phase: Phase) -> anyhow::Result<Option<(Phase, usize)>> {
        let poll = |member| async move {
            let StatusReply { members, chain, .. } = self.status(member).await?;
            let members = members.unwrap_or_default();
            if members.ended.iter().any(|ended| ended.plan == plan) {
                return Ok(None);
            }
            let moving = members.moving.filter(|moving| moving.plan == plan && moving.phase() >= phase);
            let first = chain.unwrap_or_default().voters.into_iter().next();
            let rebalancer = (0..self.cluster.len()).find(|node| Some(network::name(*node)) == first);
            Ok(Some((
                moving.context("the change has not reached that phase yet")?.phase(),
                rebalancer.context("no voter")?,
            )))
        };
        self.retry(phase.as_str_name(), poll).await
    }

    /// Waits until all members that stay know that the change has ended.
    pub(super) async fn ended(&self, plan: &str) -> anyhow::Result<Move> {
        let poll = |_| async move {
            let mut ended = None;
            for node in self.cluster.members() {
                let status = match self.status(node).await {
                    Err(_) if self.cluster.role(node) == MachineRole::Leaving => continue,
                    status => status?,
                };
                let members = status.members.unwrap_or_default();
                let found = members.ended.into_iter().find(|ended| ended.plan == plan);
                ended = Some(found.with_context(|| format!("{} is at {:?}", status.node, members.moving))?);
            }
            ended.context("no member answers")
        };
        self.retry("end of the change", poll).await
    }

    /// Waits until a leaving member has exited on its own, and marks its machine as a spare.
    pub(super) async fn left(&self, leaver: usize) -> anyhow::Result<()> {
        let has_left = |_| async move {
            ensure!(
                self.cluster.has_left(leaver).await,
                "{} has not exited after leaving",
                network::name(leaver)
            );
            Ok(())
        };
        self.retry("exit", has_left).await?;
        self.cluster.set_role(leaver, MachineRole::Outside);
        Ok(())
    }
}
