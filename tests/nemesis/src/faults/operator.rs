//! Somebody who changes the members of a cluster that is being broken, and asks again until a member answers.
//!
//! In: edits. Out: plans, phases as members tell them; an error where the cluster does not come to what was asked within the patience.
//! Absent: which edits, and what is done to the nodes meanwhile (`members`).

use crate::cluster::{Cluster, Standing, network};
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

/// Between two questions: a phase of a small cluster lasts some periods of gossip.
const PAUSE: Duration = Duration::from_millis(40);

/// See the head of this file.
pub(super) struct Operator<'a> {
    cluster: &'a Cluster,
    patience: Duration,
    /// Members are asked in turn.
    asked: AtomicUsize,
    /// A connection stays open for as long as its member answers, as that of `status --watch` does.
    connections: Mutex<BTreeMap<usize, Admin>>,
}

impl Operator<'_> {
    pub(super) fn new(cluster: &Cluster, patience: Duration) -> Operator<'_> {
        Operator { cluster, patience, asked: AtomicUsize::new(0), connections: Mutex::default() }
    }

    /// Asks one member after the other until one says what is wanted.
    async fn insist<T, F>(&self, wanted: &str, ask: impl Fn(usize) -> F) -> anyhow::Result<T>
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let began = Instant::now();
        loop {
            let members = self.cluster.members();
            let member = members[self.asked.fetch_add(1, Ordering::Relaxed) % members.len()];
            match ask(member).await {
                Ok(answer) => return Ok(answer),
                Err(error) if began.elapsed() > self.patience => {
                    bail!("no {wanted} within {} s: {error:#}", self.patience.as_secs())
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
    pub(super) async fn invite(&self, spare: usize) -> anyhow::Result<()> {
        let token = self.insist("invitation", |member| self.cluster.invite(member, spare)).await?;
        self.cluster.join(spare, &token).await?;
        let name = &network::name(spare);
        let is_candidate = |member| async move {
            let candidates = self.status(member).await?.members.unwrap_or_default().candidates;
            ensure!(candidates.contains(name), "{name} is none");
            Ok(())
        };
        self.insist("candidate", is_candidate).await
    }

    pub(super) async fn preview(&self, edits: &[Edit]) -> anyhow::Result<PreviewReply> {
        self.insist("preview", |member| async move {
            Ok(self.admin(member).await?.preview(edits.to_vec()).await?)
        })
        .await
    }

    /// The same commit again has no second effect.
    pub(super) async fn commit(&self, edits: &[Edit], plan: &str) -> anyhow::Result<()> {
        self.insist("commit", |member| async move { Ok(self.commit_once(member, edits, plan).await?) }).await
    }

    pub(super) async fn commit_once(&self, node: usize, edits: &[Edit], plan: &str) -> Result<(), Error> {
        self.admin(node).await?.commit(edits.to_vec(), plan.to_owned()).await.map(drop)
    }

    /// Commits edits behind whatever is pending, and answers their plan. A change may end between the preview and the commit.
    pub(super) async fn queue(&self, edits: &[Edit]) -> anyhow::Result<String> {
        let queue = |member| async move {
            let admin = self.admin(member).await?;
            let plan = admin.preview_queued(edits.to_vec()).await?.plan;
            admin.commit_queued(edits.to_vec(), plan.clone()).await?;
            Ok(plan)
        };
        self.insist("queued commit", queue).await
    }

    /// Asks one member, once.
    pub(super) async fn abort(&self) -> Result<(), Error> {
        self.admin(self.cluster.members()[0]).await?.steer(Steer::Abort).await.map(drop)
    }

    /// The first phase from this one on in which the change is seen, and its steward. None: the change has ended before.
    pub(super) async fn reached(&self, plan: &str, phase: Phase) -> anyhow::Result<Option<(Phase, usize)>> {
        let look = |member| async move {
            let StatusReply { members, chain, .. } = self.status(member).await?;
            let members = members.unwrap_or_default();
            if members.ended.iter().any(|ended| ended.plan == plan) {
                return Ok(None);
            }
            let moving = members.moving.filter(|moving| moving.plan == plan && moving.phase() >= phase);
            let first = chain.unwrap_or_default().voters.into_iter().next();
            let steward = (0..self.cluster.len()).find(|node| Some(network::name(*node)) == first);
            Ok(Some((moving.context("it is not there yet")?.phase(), steward.context("no voter")?)))
        };
        self.insist(phase.as_str_name(), look).await
    }

    /// Waits until all members that stay know that the change has ended.
    pub(super) async fn ended(&self, plan: &str) -> anyhow::Result<Move> {
        let look = |_| async move {
            let mut ended = None;
            for node in self.cluster.members() {
                let status = match self.status(node).await {
                    Err(_) if self.cluster.standing(node) == Standing::Leaving => continue,
                    status => status?,
                };
                let members = status.members.unwrap_or_default();
                let found = members.ended.into_iter().find(|ended| ended.plan == plan);
                ended = Some(found.with_context(|| format!("{} is at {:?}", status.node, members.moving))?);
            }
            ended.context("no member answers")
        };
        self.insist("end of the change", look).await
    }

    /// Waits until a leaver has ended by itself. Its machine is a spare one then.
    pub(super) async fn left(&self, leaver: usize) -> anyhow::Result<()> {
        let has_left = |_| async move {
            ensure!(
                self.cluster.has_left(leaver).await,
                "{} has not ended by its leave",
                network::name(leaver)
            );
            Ok(())
        };
        self.insist("exit", has_left).await?;
        self.cluster.stands(leaver, Standing::Outside);
        Ok(())
    }
}
