//! Creates a backup in parts. Each saves its segments of every keyspace, and the last one commits.
//!
//! The plan fixes the backup's number, so pruning treats the parts as it treats any running backup.

use crate::create::{CreateOptions, Created, Plan, Read};
use crate::error::{Error, failed};
use crate::interfaces::{Cluster, Store};
use crate::manifest::SavedKeyspace;
use crate::parts::{JOBS, Job, Outcome, PARTS, Reports, encode, fingerprint};
use crate::repository::{Repository, numbered};
use serde::{Deserialize, Serialize};

/// The plan that the first part of a job has stored.
#[derive(Serialize, Deserialize)]
pub(crate) struct JobPlan {
    pub(crate) plan: Plan,
    /// The fingerprint of the options in which the parts must agree.
    options: String,
}

/// What one part saved of one keyspace. A report has one for each keyspace of the plan, or `None` if it was dropped.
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
    /// `on_damage` is told of damage to the previous backup, which this one does not inherit.
    pub async fn create_part(
        &self,
        cluster: &impl Cluster,
        options: &CreateOptions,
        job: Job<'_>,
        on_damage: impl Fn(Error),
    ) -> Result<Outcome<Created>, Error> {
        let agreed = fingerprint(&(job.part.count, &options.keyspaces, options.is_full, &options.datacenter));
        let proposal = JobPlan { plan: self.plan(cluster, options).await?, options: agreed.clone() };
        let stored = self.agree(&format!("{JOBS}/{}", fingerprint(&job.name)), proposal).await?;
        if stored.options != agreed {
            return Err(Error::OtherJob(job.name.into()));
        }
        let id = stored.plan.id;
        if self.last_id().await? < id {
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
        let reports = Reports {
            directory: numbered(PARTS, plan.id),
            prefix: fingerprint(&(name, stored)),
            count: part.count,
        };
        let backup = self.begin(cluster, options, plan.id, Some(part)).await?;
        if self.awaited(&reports).await?.contains(&part.index) {
            let mut report = Vec::new();
            for keyspace in &plan.keyspaces {
                let saved = backup.save_until_stable(keyspace.clone()).await?;
                report.push(
                    saved.map(|saved| Share { segments: backup.layout(&saved.keyspace).0.segments, saved }),
                );
            }
            backup.earlier_damage.take().into_iter().for_each(on_damage);
            self.put(&reports.path(part.index), encode(&report)).await?;
        }
        let awaited = self.awaited(&reports).await?;
        if !awaited.is_empty() {
            return Ok(Outcome::Awaits(awaited));
        }
        let mut keyspaces: Vec<Vec<Option<Share>>> = plan.keyspaces.iter().map(|_| Vec::new()).collect();
        for index in 0..part.count {
            let report: Vec<Option<Share>> = self.read_record(&reports.path(index)).await?;
            if report.len() != keyspaces.len() {
                return Err(Error::Damaged(reports.path(index), "it does not match its plan"));
            }
            for (shares, share) in keyspaces.iter_mut().zip(report) {
                shares.push(share);
            }
        }
        let mut reads = Vec::new();
        for (keyspace, shares) in plan.keyspaces.iter().zip(keyspaces) {
            let mut read = join(shares);
            // The word of one part must not remove a keyspace that exists, because pruning would take its last copy.
            if matches!(read, Ok(None)) {
                let found = cluster.describe(Some(&keyspace.name)).await;
                if !found.map_err(failed("look up keyspace", &keyspace.name))?.is_empty() {
                    read = Err(Error::KeepsChanging(keyspace.name.clone()));
                }
            }
            reads.push(read);
        }
        backup.commit(plan, reads, Some(name)).await.map(Outcome::Finished)
    }
}
