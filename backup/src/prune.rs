//! Removes old backups, and the objects that no remaining backup needs.
//!
//! This needs no lock. If the newest backup is N, a running backup can only commit a higher number, because
//! commit markers are never deleted. It refers to objects of N, which is always kept, and to objects with
//! higher numbers, which are left alone.
//!
//! Each cluster's last backup that has a keyspace stays, unless a later one of that cluster says that the keyspace
//! was dropped. Absence proves nothing, because the later backups may be of a selection. Backups that name no
//! disks count as those of one further cluster, because nothing shows that they are of a known one. The users are kept
//! in the same way, because a backup without the right to list them replaces no earlier copy.
//!
//! The directories of segments are handled separately, so the paths of all blocks are never in memory together.

use crate::create_parts::JobPlan;
use crate::error::Error;
use crate::index::SEGMENTS_MAX;
use crate::interfaces::Store;
use crate::manifest::{Directory, Object, Run, objects};
use crate::mutant::mutant;
use crate::parts::{JOBS, LAYOUTS, META, PARTS, PINS, RESTORES};
use crate::repository::{COMMITS, CONCURRENCY, Inventory, PRUNED, Repository, numbered, uploader};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// How many objects are deleted at once.
const DELETES_MAX: usize = 16;

/// The name under which the users count as a keyspace. No keyspace can have it.
const USERS: &str = "@users";

/// Which backups to keep. One reason is enough, and the newest backup needs none.
#[derive(Clone, Debug, Default)]
pub struct Retention {
    /// Keeps this many of the newest.
    pub count: usize,
    /// Keeps those that began at this Unix time or later.
    pub since_ms: Option<u64>,
    /// The keyspaces whose last backup need not be kept. `@users` stands for the users, and `@N` for all of backup N.
    pub forgotten: Vec<String>,
}

/// What a prune will do.
#[derive(Debug)]
pub struct PrunePlan {
    /// The backups that remain, oldest first.
    pub kept: Vec<u64>,
    /// Those of them that remain only because a restore in parts has not finished.
    pub pinned: Vec<u64>,
    /// Those of them that remain because they are the last to have these keyspaces, or `@users`.
    pub last_copies: BTreeMap<u64, Vec<String>>,
    /// The backups to remove.
    pub removed: Vec<u64>,
    /// The size of the objects to delete.
    pub freed_bytes: u64,
    newest: u64,
    /// The directories of segments that have garbage.
    directories: Vec<(Directory, Indexes)>,
    /// All other objects to delete.
    garbage: Vec<String>,
}

/// The indexes in one directory that remaining backups need, by path.
type Indexes = BTreeMap<String, Object>;

/// Splits a path of the form `DIRECTORY/NUMBER/REST`.
fn below<'a>(directory: &str, path: &'a str) -> Option<(u64, &'a str)> {
    let (id, rest) = path.strip_prefix(directory)?.strip_prefix('/')?.split_once('/')?;
    Some((id.parse().ok()?, rest))
}

/// Returns the backup that wrote a layout marker, and the keyspace and number of segments that it names.
fn layout(path: &str) -> Option<(u64, (u32, u32))> {
    let (id, name) = below(LAYOUTS, path)?;
    let (keyspace, segments) = name.split_once('-')?;
    Some((id, (keyspace.parse().ok()?, segments.parse::<u32>().ok().filter(|it| *it <= SEGMENTS_MAX)?)))
}

impl<S: Store> Repository<S> {
    /// Decides what to prune. Fails if the newest backup lacks objects, or if it is unknown what a remaining
    /// backup needs.
    pub async fn plan_prune(&self, retention: Retention) -> Result<PrunePlan, Error> {
        let ids = self.ids().await?;
        let newest = *ids.last().ok_or(Error::NoBackups)?;
        let common = self.inventory(None).await?;
        let meta = Vec::from_iter(self.list(META).await?.into_keys());
        let pins = BTreeSet::from_iter(meta.iter().filter_map(|path| Some(below(PINS, path)?.0)));
        let (mut kept, mut pinned, mut removed) = (Vec::new(), Vec::new(), Vec::new());
        let (mut needed, mut newest_indexes) = (BTreeSet::new(), BTreeSet::new());
        let mut indexes: BTreeMap<Option<Directory>, Indexes> = BTreeMap::new();
        let mut is_retained = true;
        // For each keyspace, the disks of the later backups that have it or found it dropped. `None` is an unknown one.
        let mut settled: BTreeMap<String, BTreeSet<Option<u64>>> = BTreeMap::new();
        let mut last_copies = BTreeMap::new();
        for id in ids.into_iter().rev() {
            if is_retained && kept.len() >= retention.count.max(1) {
                is_retained = retention.since_ms.is_some()
                    && Some(self.manifest(id).await?.began_ms) >= retention.since_ms;
            }
            let is_wanted = is_retained || pins.contains(&id);
            let (object, manifest) = match self.open(id).await {
                // Nothing can be restored without a manifest.
                Err(error) if error.is_damage() && !is_wanted => {
                    removed.push(id);
                    continue;
                }
                opened => opened?,
            };
            let mut names =
                Vec::from_iter(manifest.keyspaces.iter().map(|saved| saved.keyspace.name.clone()));
            names.extend(manifest.has_users().then(|| USERS.to_owned()));
            let disks = match &manifest.disks[..] {
                [] => BTreeSet::from([None]),
                disks => disks.iter().copied().map(Some).collect(),
            };
            let mut last_of = names.clone();
            last_of.retain(|name| {
                !retention.forgotten.contains(name)
                    && !retention.forgotten.contains(&format!("@{id}"))
                    && settled.get(name).is_none_or(|later| later.is_disjoint(&disks))
            });
            for name in names.iter().chain(&manifest.dropped) {
                settled.entry(name.clone()).or_default().extend(&disks);
            }
            if !is_retained {
                if !last_of.is_empty() {
                    last_copies.insert(id, last_of);
                } else if is_wanted {
                    pinned.push(id);
                } else {
                    removed.push(id);
                    continue;
                }
            }
            if id == newest {
                common.check(manifest.objects())?;
                newest_indexes.extend(manifest.indexes().map(|index| index.object.path()));
            }
            needed.extend(manifest.objects().chain([&object]).map(|object| object.path()));
            for object in manifest.indexes().map(|index| &index.object) {
                indexes.entry(object.directory).or_default().insert(object.path(), object.clone());
            }
            kept.push(id);
        }
        kept.reverse();
        removed.reverse();

        let used = BTreeSet::from_iter(indexes.keys().flatten().map(|it| (it.keyspace, it.segments)));
        let garbage = self.outdated(&meta, newest, &kept, &used).await?;
        for (keyspace, segments) in BTreeSet::from_iter(meta.iter().filter_map(|path| Some(layout(path)?.1)))
        {
            for segment in 0..segments {
                indexes.entry(Some(Directory { keyspace, segments, segment })).or_default();
            }
        }
        let directories = Vec::new();
        let plan =
            PrunePlan { kept, pinned, last_copies, removed, freed_bytes: 0, newest, directories, garbage };
        let (plan, needed) = (RefCell::new(plan), RefCell::new(needed));
        let visit = |index: &Object, runs: &[Run], own: &Inventory| -> Result<(), Error> {
            let is_newest = newest_indexes.contains(&index.path());
            for object in objects(runs).chain([index]) {
                if is_newest {
                    let inventory = if object.directory.is_some() { own } else { &common };
                    inventory.check([object])?;
                }
                if object.directory.is_none() {
                    needed.borrow_mut().insert(object.path());
                }
            }
            Ok(())
        };
        let examine = async |(directory, indexes): (Option<Directory>, Indexes)| {
            let garbage = self.unindexed(directory, &indexes, newest, &visit).await?;
            // An index in any directory may need objects of the common one, so its garbage is known only at the end.
            if let Some(directory) = directory.filter(|_| !garbage.is_empty()) {
                let mut plan = plan.borrow_mut();
                plan.freed_bytes += garbage.values().sum::<u64>();
                plan.directories.push((directory, indexes));
            }
            Ok::<(), Error>(())
        };
        stream::iter(indexes).map(Ok).try_for_each_concurrent(CONCURRENCY, &examine).await?;
        let (mut plan, needed) = (plan.into_inner(), needed.into_inner());
        for (path, bytes) in common.0 {
            if self.is_over(&path, newest) && !needed.contains(&path) {
                plan.freed_bytes += bytes;
                plan.garbage.push(path);
            }
        }
        Ok(plan)
    }

    /// Returns whether a path is that of a data object whose backup can no longer be running.
    fn is_over(&self, path: &str, newest: u64) -> bool {
        uploader(path).is_some_and(|id| id <= newest || mutant!(self, PruneTakesUploads))
    }

    /// Returns the objects in a directory that neither its indexes nor a running backup need, with their sizes.
    /// `visit` is given each index, its runs, and the directory's contents.
    async fn unindexed(
        &self,
        directory: Option<Directory>,
        indexes: &Indexes,
        newest: u64,
        visit: &impl Fn(&Object, &[Run], &Inventory) -> Result<(), Error>,
    ) -> Result<BTreeMap<String, u64>, Error> {
        let inventory = self.inventory(directory).await?;
        let mut garbage = inventory.0.clone();
        garbage.retain(|path, _| self.is_over(path, newest));
        for index in indexes.values() {
            let runs = self.read_index(index).await?;
            visit(index, &runs, &inventory)?;
            for object in objects(&runs).chain([index]) {
                garbage.remove(&object.path());
            }
        }
        Ok(garbage)
    }

    /// Returns the plans, reports and markers that nothing needs any more. `meta` is sorted, and `used` has the
    /// layouts of the remaining backups.
    async fn outdated(
        &self,
        meta: &[String],
        newest: u64,
        kept: &[u64],
        used: &BTreeSet<(u32, u32)>,
    ) -> Result<Vec<String>, Error> {
        let is_removed = |id: u64| id <= newest && !kept.contains(&id);
        let (mut outdated, mut marked) = (Vec::new(), BTreeSet::new());
        for path in meta.iter().rev() {
            let is_outdated = if let Some((id, layout)) = layout(path) {
                // The latest marker of a layout stays until its directories are empty.
                id <= newest && !(used.contains(&layout) && marked.insert(layout))
            } else if let Some((id, _)) = below(RESTORES, path).or_else(|| below(PINS, path)) {
                is_removed(id)
            } else if path.starts_with(JOBS) {
                // While the plan exists, a repeated part does not begin another backup.
                match self.read_record::<JobPlan>(path).await {
                    Err(error) if error.is_damage() => false,
                    job => is_removed(job?.plan.id),
                }
            } else {
                below(PARTS, path).is_some_and(|(id, _)| id <= newest)
            };
            if is_outdated {
                outdated.push(path.clone());
            }
        }
        Ok(outdated)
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
        let ignore = |_: &Object, _: &[Run], _: &Inventory| Ok::<(), Error>(());
        for (directory, indexes) in &plan.directories {
            let garbage = self.unindexed(Some(*directory), indexes, plan.newest, &ignore).await?;
            self.delete_all(&Vec::from_iter(garbage.into_keys())).await?;
        }
        // This includes the markers that lead to those directories, so it follows them.
        self.delete_all(&plan.garbage).await?;
        // The horizon needs space, which a full disk has only now.
        if !plan.removed.is_empty() && !mutant!(self, PruneFreesNumbers) {
            self.write_horizon(&plan.kept).await?;
        }
        Ok(())
    }

    async fn delete_all(&self, paths: &[String]) -> Result<(), Error> {
        stream::iter(paths).map(Ok).try_for_each_concurrent(DELETES_MAX, |path| self.delete(path)).await
    }
}
