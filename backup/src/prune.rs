//! Removes old backups, and the objects that no remaining backup needs.
//!
//! This needs no lock. If the newest backup is N, a running backup can only commit a higher number, because
//! commit markers are never deleted. It refers to objects of N, which is always kept, and to objects with
//! higher numbers, which are left alone.

use crate::error::Error;
use crate::interfaces::Store;
use crate::mutant::mutant;
use crate::repository::{COMMITS, PRUNED, Repository, numbered, uploader};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeSet;

/// How many objects are deleted at once.
const DELETES_MAX: usize = 16;

/// Which backups to keep. One reason is enough, and the newest backup needs none.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// Keeps this many of the newest.
    pub count: usize,
    /// Keeps those that began at this Unix time or later.
    pub since_ms: Option<u64>,
}

/// What a prune will do.
#[derive(Debug)]
pub struct PrunePlan {
    /// The backups that remain, oldest first.
    pub kept: Vec<u64>,
    /// The backups to remove.
    pub removed: Vec<u64>,
    /// The size of the objects to delete.
    pub freed_bytes: u64,
    garbage: Vec<String>,
}

impl<S: Store> Repository<S> {
    /// Decides what to prune. Fails if the newest backup lacks objects, or if it is unknown what a remaining
    /// backup needs.
    pub async fn plan_prune(&self, retention: Retention) -> Result<PrunePlan, Error> {
        let mut removed = self.ids().await?;
        let newest = *removed.last().ok_or(Error::NoBackups)?;
        let inventory = self.inventory().await?;
        let (mut kept, mut needed) = (Vec::new(), BTreeSet::new());
        while let Some(&id) = removed.last() {
            let is_counted = kept.len() < retention.count.max(1);
            if !is_counted && retention.since_ms.is_none() {
                break;
            }
            let (object, manifest) = self.open(id).await?;
            if !is_counted && Some(manifest.began_ms) < retention.since_ms {
                break;
            }
            if id == newest {
                inventory.check(manifest.objects())?;
            }
            needed.extend(manifest.objects().chain([&object]).map(|object| object.path()));
            kept.extend(removed.pop());
        }
        kept.reverse();
        let is_over = |id| id <= newest || mutant!(self, PruneTakesUploads);
        let mut garbage = inventory.0;
        garbage.retain(|path, _| uploader(path).is_some_and(is_over) && !needed.contains(path));
        Ok(PrunePlan {
            kept,
            removed,
            freed_bytes: garbage.values().sum(),
            garbage: garbage.into_keys().collect(),
        })
    }

    /// Carries out a plan. If it is interrupted, the next prune deletes the rest.
    pub async fn prune(&self, plan: &PrunePlan) -> Result<(), Error> {
        for id in &plan.removed {
            match mutant!(self, PruneFreesNumbers) {
                true => self.delete(&numbered(COMMITS, *id)).await?,
                // The marker is empty, so that it fits on a full disk.
                false => self.put(&numbered(PRUNED, *id), Bytes::new()).await?,
            }
        }
        stream::iter(&plan.garbage)
            .map(Ok)
            .try_for_each_concurrent(DELETES_MAX, |path| self.delete(path))
            .await
    }
}
