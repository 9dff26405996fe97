//! Creates a backup in parts. Each saves its segments of every keyspace, and the last one commits.
//!
//! The plan fixes the backup's number, so pruning treats the parts as it treats any running backup.
//!
//! Some stores let several simultaneous conditional writes succeed, so each part may follow a plan of its own. A
//! report therefore has a name that does not depend on the plan, and holds the plan. Parts that commit at once
//! derive the same manifest from the reports.
//!
//! The parts share a job name, because a repeated part could not otherwise be told from the first part of the next
//! backup. The number of segments follows the number of parts, since a keyspace's size is unknown before it is read.

use crate::create::{CreateOptions, Created, Plan, Read};
use crate::error::{Error, failed};
use crate::interfaces::{Cluster, Store};
use crate::manifest::{SavedKeyspace, is_same_cluster};
use crate::parts::{JOBS, Job, Outcome, PARTS, Reports, encode, fingerprint};
use crate::repository::{Repository, numbered};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long after the first part of a job another may begin. A part may then run for any time.
const JOB_DAYS_MAX: u64 = 3;

/// The plan that the first part of a job has stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JobPlan {
    pub(crate) plan: Plan,
    /// The fingerprint of the options in which the parts must agree.
    options: String,
}

impl JobPlan {
    fn agrees_with(&self, other: &JobPlan) -> bool {
        self.options == other.options && is_same_cluster(&self.plan.disks, &other.plan.disks) != Some(false)
    }
}

/// What one part did.
#[derive(Serialize, Deserialize)]
struct Report {
    followed: JobPlan,
    ended_ms: u64,
    /// By name. A keyspace of the plan is absent if it was dropped.
    shares: BTreeMap<String, Share>,
}

/// What one part saved of one keyspace.
#[derive(Serialize, Deserialize)]
struct Share {
    /// The number of segments in all parts together.
    segments: u32,
    saved: SavedKeyspace,
}

impl Share {
    /// Returns what the shares of a keyspace must have in common.
    fn identity(&self) -> (u32, u32, u64, u32) {
        let keyspace = &self.saved.keyspace;
        (self.segments, keyspace.id, keyspace.epoch, keyspace.n)
    }
}

/// Joins the shares of one keyspace, which are in the order of the parts.
fn join(shares: Vec<Option<Share>>) -> Read {
    let mut shares = shares.into_iter().collect::<Option<Vec<Share>>>().unwrap_or_default().into_iter();
    let Some(mut whole) = shares.next() else { return Ok(None) };
    for share in shares {
        if share.identity() != whole.identity() {
            return Err(Error::KeepsChanging(share.saved.keyspace.name));
        }
        whole.saved.replicas_read = whole.saved.replicas_read.min(share.saved.replicas_read);
        whole.saved.segments.extend(share.saved.segments);
    }
    Ok(Some(whole.saved))
}

impl<S: Store> Repository<S> {
    /// Saves one part of a backup, unless it has reported already, and commits the backup if all parts have. A
    /// keyspace that cannot be read fails the part, so that repeating it alone still makes a whole backup.
    /// A part that begins after its job's commit fails, because the name may have been meant for a new backup.
    /// `on_damage` is told of damage to the previous backup, which this one does not inherit.
    pub async fn create_part(
        &self,
        cluster: &impl Cluster,
        options: &CreateOptions,
        job: Job<'_>,
        on_damage: impl Fn(Error),
    ) -> Result<Outcome<Created>, Error> {
        let CreateOptions { keyspaces, is_full, datacenter, takes_over, .. } = options;
        let agreed = fingerprint(&(job.part.count, keyspaces, is_full, datacenter, takes_over));
        let proposal = JobPlan { plan: self.plan(cluster, options).await?, options: agreed };
        // A part that is refused must store no plan, which would take the job's name.
        if proposal.plan.id > 1 && !options.takes_over {
            match self.manifest(proposal.plan.id - 1).await {
                Err(error) if error.is_damage() => {}
                previous => proposal.plan.check_follows(&previous?)?,
            }
        }
        let stored = self.agree(&format!("{JOBS}/{}", fingerprint(&job.name)), proposal.clone()).await?;
        if !stored.agrees_with(&proposal) {
            return Err(Error::OtherJob(job.name.into()));
        }
        let id = stored.plan.id;
        if self.last_id().await? < id {
            if proposal.plan.began_ms.saturating_sub(stored.plan.began_ms) > JOB_DAYS_MAX * 86_400_000 {
                return Err(Error::JobTooOld(job.name.into(), JOB_DAYS_MAX));
            }
            let outcome = self.save_part(cluster, options, job, &stored, on_damage).await;
            // Once the number is taken, pruning removes the reports, which explains an error or an awaited part.
            if matches!(outcome, Ok(Outcome::Finished(_))) || self.last_id().await? < id {
                return outcome;
            }
        }
        self.find(Some(id)).await?;
        let mut manifest = self.manifest(id).await?;
        if manifest.job.as_deref() != Some(job.name) {
            return Err(Error::Overtaken(id));
        }
        match manifest.failed.pop() {
            Some(name) => Err(Error::KeepsChanging(name)),
            None if id < proposal.plan.id => Err(Error::JobFinished(job.name.into(), id)),
            None => Ok(Outcome::FinishedEarlier),
        }
    }

    async fn save_part(
        &self,
        cluster: &impl Cluster,
        options: &CreateOptions,
        Job { name, part }: Job<'_>,
        stored: &JobPlan,
        on_damage: impl Fn(Error),
    ) -> Result<Outcome<Created>, Error> {
        let plan = &stored.plan;
        let reports =
            Reports { directory: numbered(PARTS, plan.id), prefix: fingerprint(&name), count: part.count };
        let backup = self.begin(cluster, options, plan, Some(part)).await?;
        if self.awaited(&reports).await?.contains(&part.index) {
            let mut shares = BTreeMap::new();
            for keyspace in &plan.keyspaces {
                if let Some(saved) = backup.save_until_stable(keyspace.clone()).await? {
                    let segments = backup.layout(&saved.keyspace).0.segments;
                    shares.insert(keyspace.name.clone(), Share { segments, saved });
                }
            }
            let report = Report { followed: stored.clone(), ended_ms: cluster.now_ms(), shares };
            backup.earlier_damage.take().into_iter().for_each(on_damage);
            self.put(&reports.path(part.index), encode(&report)).await?;
        }
        let awaited = self.awaited(&reports).await?;
        if !awaited.is_empty() {
            return Ok(Outcome::Awaits(awaited));
        }
        let (mut plans, mut shares, mut ended_ms) = (Vec::new(), Vec::new(), 0);
        for index in 0..part.count {
            let report: Report = self.read_record(&reports.path(index)).await?;
            if !report.followed.agrees_with(stored) {
                return Err(Error::OtherJob(name.into()));
            }
            plans.push(report.followed.plan);
            shares.push(report.shares);
            ended_ms = report.ended_ms.max(ended_ms);
        }
        // Every part has read its keys after the earliest plan was made.
        let plan = plans.iter().min_by_key(|plan| plan.began_ms).expect("a job has a part");
        let mut reads = Vec::new();
        for keyspace in &plan.keyspaces {
            let mut read = join(shares.iter_mut().map(|shares| shares.remove(&keyspace.name)).collect());
            // The word of one part must not remove a keyspace that exists, because pruning would take its last copy.
            if matches!(read, Ok(None)) {
                let found = cluster.describe(Some(&keyspace.name)).await;
                if !found.map_err(failed("look up keyspace", &keyspace.name))?.is_empty() {
                    read = Err(Error::KeepsChanging(keyspace.name.clone()));
                }
            }
            reads.push(read);
        }
        backup.commit(plan, reads, ended_ms, Some(name)).await.map(Outcome::Finished)
    }
}
