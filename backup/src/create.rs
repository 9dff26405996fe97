//! Creates a backup: saves each keyspace on top of the previous backup, then commits.
//!
//! A backup reuses only objects of the backup directly before it. `prune` relies on that.
//!
//! Backups share objects, so damage to one would pass into every later backup. Each backup therefore rereads
//! what it reuses of every eighth segment, in turn, and uploads a damaged segment again.
//!
//! A separate `verify` would find the damage too, but the next backup would still inherit it. Earlier backups are not
//! repaired, because the cluster may no longer have their states.

use crate::error::{Error, failed, unreadable};
use crate::increment::{Increment, reusable};
use crate::index::{Layout, segments_for};
use crate::interfaces::{Cluster, Store};
use crate::manifest::{Keyspace, Manifest, Object, Origin, SavedKeyspace, Segment, Users, is_same_cluster};
use crate::parts::{LAYOUTS, Part};
use crate::repository::{CONCURRENCY, Inventory, Repository, numbered};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};

/// How often a keyspace is read, if it is truncated or gets another policy or N meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// What to back up, and how.
#[derive(Clone, Debug, Default)]
pub struct CreateOptions {
    /// The keyspaces to save. Empty means all.
    pub keyspaces: Vec<String>,
    /// Whether to reuse nothing of earlier backups.
    pub is_full: bool,
    /// Whether to reread every object that is reused, and not only those of every eighth segment, and to compare
    /// every key with the cluster instead of following the change logs.
    pub rereads_all: bool,
    /// Whether to reread none of the states that are reused.
    pub rereads_none: bool,
    /// The keyspaces whose restore has not finished. The cluster does not describe them.
    pub restoring: Vec<String>,
    /// The keyspaces that have no copies in `datacenter`. The cluster does not describe them either.
    pub elsewhere: Vec<String>,
    /// See [`Manifest::disks`].
    pub disks: Vec<u64>,
    /// Whether the previous backup may be of another cluster, or have live keyspaces that are not selected.
    pub takes_over: bool,
    /// Whether the operator guarantees that no other backup runs, so that no conditional write is needed.
    pub is_single_writer: bool,
    /// See [`Manifest::pending_hints`].
    pub pending_hints: Option<u64>,
    /// The caller's datacenter, to read only the replicas there.
    pub datacenter: Option<String>,
    /// The users to save.
    pub users: Users,
}

/// A committed backup.
#[derive(Debug)]
pub struct Created {
    /// Its manifest.
    pub manifest: Manifest,
    /// The keyspaces that it lacks because they were dropped meanwhile.
    pub dropped: Vec<String>,
    /// The keyspaces of the previous backup that it lacks because the cluster no longer has them.
    pub gone: Vec<String>,
    /// Why each of [`Manifest::failed`] could not be read.
    pub failures: Vec<Error>,
    /// Damage that was found in the previous backup. This one does not depend on those objects.
    pub earlier_damage: Vec<Error>,
}

/// What is settled before a backup reads its first key.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) id: u64,
    pub(crate) began_ms: u64,
    pending_hints: Option<u64>,
    restoring: Vec<String>,
    pub(crate) keyspaces: Vec<Keyspace>,
    /// The cluster's other keyspaces.
    #[serde(default)]
    unselected: Vec<String>,
    #[serde(default)]
    pub(crate) disks: Vec<u64>,
}

impl Plan {
    /// Refuses a backup that would displace one that it does not replace, in a prune and as the one to restore.
    pub(crate) fn check_follows(&self, previous: &Manifest) -> Result<(), Error> {
        if is_same_cluster(&previous.disks, &self.disks) == Some(false) {
            return Err(Error::OtherCluster(previous.id));
        }
        match self.unselected.iter().find(|name| previous.keyspace(name).is_some()) {
            Some(name) => Err(Error::OtherSelection(name.clone())),
            None => Ok(()),
        }
    }
}

/// What became of one keyspace of a plan. `None` means that it was dropped.
pub(crate) type Read = Result<Option<SavedKeyspace>, Error>;

/// A backup in progress.
pub(crate) struct Backup<'a, S, C> {
    repository: &'a Repository<S>,
    cluster: &'a C,
    id: u64,
    part: Option<Part>,
    options: &'a CreateOptions,
    previous: Option<Manifest>,
    inventory: Inventory,
    is_degraded: Cell<bool>,
    pub(crate) earlier_damage: RefCell<Vec<Error>>,
}

impl<S: Store> Repository<S> {
    /// Creates the next backup. It is invisible until it is complete. A keyspace that cannot be read does not
    /// stop the others; see [`Created::failures`].
    pub async fn create(&self, cluster: &impl Cluster, options: &CreateOptions) -> Result<Created, Error> {
        let plan = self.plan(cluster, options).await?;
        let backup = self.begin(cluster, options, &plan, None).await?;
        if !options.is_single_writer {
            self.check_conditional_writes().await?;
        }
        let mut reads = Vec::new();
        for keyspace in &plan.keyspaces {
            match backup.save_until_stable(keyspace.clone()).await {
                Err(error) if !error.concerns_one_keyspace() => return Err(error),
                read => reads.push(read),
            }
        }
        backup.commit(&plan, reads, cluster.now_ms(), None).await
    }

    pub(crate) async fn plan(&self, cluster: &impl Cluster, options: &CreateOptions) -> Result<Plan, Error> {
        // The time is taken after the number, so that a later backup never holds earlier data.
        let last = self.last_id().await?;
        let began_ms = cluster.now_ms();
        let all = cluster.describe(None).await.map_err(failed("list", "the keyspaces"))?;
        if let Some(name) = options.keyspaces.iter().find(|name| all.iter().all(|it| it.name != **name)) {
            return Err(Error::NoSuchKeyspace(name.clone()));
        }
        let is_selected =
            |it: &Keyspace| options.keyspaces.is_empty() || options.keyspaces.contains(&it.name);
        let (keyspaces, unselected): (Vec<_>, Vec<_>) = all.into_iter().partition(is_selected);
        Ok(Plan {
            id: last + 1,
            began_ms,
            pending_hints: options.pending_hints,
            restoring: options.restoring.clone(),
            keyspaces,
            unselected: unselected.into_iter().map(|it| it.name).collect(),
            disks: options.disks.clone(),
        })
    }

    pub(crate) async fn begin<'a, C: Cluster>(
        &'a self,
        cluster: &'a C,
        options: &'a CreateOptions,
        plan: &Plan,
        part: Option<Part>,
    ) -> Result<Backup<'a, S, C>, Error> {
        let id = plan.id;
        let mut backup = Backup {
            repository: self,
            cluster,
            id,
            part,
            options,
            previous: None,
            inventory: self.inventory(None).await?,
            is_degraded: Cell::new(false),
            earlier_damage: RefCell::default(),
        };
        if id > 1 {
            backup.previous = backup.unless_damaged(self.manifest(id - 1).await)?;
        }
        if let Some(previous) = backup.previous.as_ref().filter(|_| !options.takes_over) {
            plan.check_follows(previous)?;
        }
        Ok(backup)
    }
}

impl<S: Store, C: Cluster> Backup<'_, S, C> {
    /// Writes the manifest. `reads` has one entry for each keyspace of the plan.
    pub(crate) async fn commit(
        &self,
        plan: &Plan,
        reads: Vec<Read>,
        ended_ms: u64,
        job: Option<&str>,
    ) -> Result<Created, Error> {
        let Backup { repository, options, .. } = *self;
        let (mut keyspaces, mut dropped) = (Vec::new(), Vec::new());
        let (mut unreadable, mut failures) = (Vec::new(), Vec::new());
        let mut gone = self.absent_from(plan);
        for (keyspace, read) in plan.keyspaces.iter().zip(reads) {
            let name = keyspace.name.clone();
            match read {
                Ok(Some(saved)) => keyspaces.push(saved),
                Ok(None) if options.keyspaces.is_empty() => dropped.push(name),
                Ok(None) => return Err(Error::NoSuchKeyspace(name)),
                Err(error) => {
                    unreadable.push(name);
                    failures.push(error);
                }
            }
        }
        if keyspaces.is_empty() {
            return Err(failures.into_iter().next().unwrap_or(Error::NoKeyspaces));
        }
        // With their earlier copies, the newest backup is enough to restore the cluster.
        let mut unread = unreadable.clone();
        let is_planned = |name: &String| plan.keyspaces.iter().any(|it| it.name == *name);
        unread.extend(options.elsewhere.iter().filter(|name| !is_planned(name)).cloned());
        if gone.iter().any(|name| plan.restoring.contains(name)) {
            // The cluster is being restored, and the restore may not have reached the others yet.
            unread.append(&mut gone);
        }
        for name in &unread {
            keyspaces.extend(self.earlier_copy(name).await?);
        }
        let is_successor =
            self.previous.as_ref().and_then(|previous| is_same_cluster(&previous.disks, &plan.disks))
                == Some(true);
        let manifest = Manifest {
            id: self.id,
            began_ms: plan.began_ms,
            ended_ms,
            pending_hints: plan.pending_hints,
            disks: plan.disks.clone(),
            datacenter: options.datacenter.clone(),
            keyspaces,
            failed: unreadable,
            dropped: if is_successor { [&gone[..], &dropped].concat() } else { Vec::new() },
            users: options.users.clone(),
            job: job.map(str::to_owned),
        };
        repository.commit(&manifest, options.is_single_writer).await?;
        Ok(Created { manifest, dropped, gone, failures, earlier_damage: self.earlier_damage.take() })
    }

    /// Notes damage to the previous backup, and turns it into `None`.
    fn unless_damaged<T>(&self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(error) if error.is_damage() => {
                self.earlier_damage.borrow_mut().push(error);
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    /// Returns the keyspaces of the previous backup that this one should have found in the cluster, but did not.
    fn absent_from(&self, plan: &Plan) -> Vec<String> {
        let Some(previous) = &self.previous else { return Vec::new() };
        let CreateOptions { elsewhere, datacenter, .. } = self.options;
        // A datacenter that is cut off may not know a keyspace yet.
        if datacenter.is_some() && *datacenter != previous.datacenter {
            return Vec::new();
        }
        let names = previous.keyspaces.iter().map(|saved| saved.keyspace.name.clone());
        let live = || plan.keyspaces.iter().map(|it| &it.name).chain(&plan.unselected).chain(elsewhere);
        names.filter(|name| live().all(|it| it != name)).collect()
    }

    /// Returns the previous backup's copy of a keyspace, unless it has none or objects of it are missing.
    async fn earlier_copy(&self, name: &str) -> Result<Option<SavedKeyspace>, Error> {
        let Some(previous) = &self.previous else { return Ok(None) };
        let Some(saved) = previous.keyspace(name) else { return Ok(None) };
        let kept_from = saved.kept_from.or(Some(Origin { id: previous.id, began_ms: previous.began_ms }));
        let check = async {
            for segment in &saved.segments {
                let segment = self.repository.load(segment, None).await?;
                self.repository.check_blocks(&segment.runs, &self.inventory).await?;
            }
            self.inventory.check(&saved.module)
        };
        let checked = self.unless_damaged(check.await)?;
        Ok(checked.map(|()| SavedKeyspace { kept_from, ..saved.clone() }))
    }

    /// Returns the keyspaces on which this backup may build.
    fn bases(&self) -> impl Iterator<Item = &SavedKeyspace> {
        self.previous.iter().filter(|_| !self.options.is_full).flat_map(|previous| &previous.keyspaces)
    }

    /// Returns how to store a keyspace, and the earlier copy to build on.
    pub(crate) fn layout(&self, keyspace: &Keyspace) -> (Layout, Option<&SavedKeyspace>) {
        let parts = self.part.map_or(1, |part| part.count);
        let base = self.bases().find(|it| it.keyspace.id == keyspace.id && it.suits(parts));
        let earlier = self.previous.as_ref().and_then(|previous| previous.keyspace(&keyspace.name));
        let segments = match base {
            Some(base) => base.segments.len() as u32,
            None => {
                segments_for(earlier.map_or(0, SavedKeyspace::bytes), self.repository.sizes.segments * parts)
            }
        };
        let had_indexes = self.previous.as_ref().is_some_and(|previous| previous.indexes().next().is_some());
        (
            Layout { keyspace: keyspace.id, segments, has_directories: self.part.is_some() || had_indexes },
            base,
        )
    }

    /// Saves a keyspace under one id, policy epoch and N. Returns `None` if it is dropped meanwhile.
    pub(crate) async fn save_until_stable(&self, mut keyspace: Keyspace) -> Read {
        for _ in 0..ATTEMPTS_MAX {
            let saved = self.save(&keyspace).await;
            match self.cluster.describe(Some(&keyspace.name)).await.map(|mut found| found.pop()) {
                Ok(Some(now)) if (now.id, now.epoch, now.n) == (keyspace.id, keyspace.epoch, keyspace.n) => {
                    return saved.map(Some);
                }
                Ok(Some(now)) => keyspace = now,
                Ok(None) => return Ok(None),
                Err(cause) => return Err(failed("look up keyspace", &keyspace.name)(cause)),
            }
        }
        Err(Error::KeepsChanging(keyspace.name))
    }

    /// Saves the segments of this process's part.
    async fn save(&self, keyspace: &Keyspace) -> Result<SavedKeyspace, Error> {
        let Backup { repository, cluster, id: backup, options, ref is_degraded, .. } = *self;
        let is_local = options.datacenter.is_some();
        repository.progress.begin("saving", &keyspace.name, None);
        let (layout, previous) = self.layout(keyspace);
        if layout.has_directories {
            // This comes first, so that pruning finds the directories even if the backup is never committed.
            let marker = format!("{}/{}-{}", numbered(LAYOUTS, backup), layout.keyspace, layout.segments);
            repository.put(&marker, Bytes::new()).await?;
        }
        let replicas_read = Cell::new(if is_local { keyspace.n / 2 + 1 } else { keyspace.n });
        let increment = Increment {
            repository,
            cluster,
            backup,
            layout,
            keyspace,
            is_local,
            is_degraded,
            has_lost_cursor: Cell::new(false),
            replicas_read,
        };
        let share = self.part.unwrap_or(Part::WHOLE).of(layout.segments as usize);
        let changed = increment.changed(previous, share.clone(), options.rereads_all).await;
        let save_segment = async |index: u32| {
            let runs_max = repository.sizes.runs_max;
            let mut earlier = Segment::default();
            if let Some(saved) = previous {
                let loaded = repository.load(&saved.segments[index as usize], None).await;
                earlier = self.unless_damaged(loaded)?.unwrap_or_default();
            }
            let (base, turns) = (reusable(&earlier, runs_max), repository.sizes.segments);
            let on_base = async {
                repository.check_blocks(base, &self.inventory).await?;
                // The increment reads the lists of keys in any case.
                let has_turn = backup % u64::from(turns) == u64::from(index % turns);
                if options.rereads_all || (has_turn && !options.rereads_none) {
                    for block in base.iter().flatten() {
                        repository.download(&block.states).await?;
                    }
                }
                increment.save(index, base, &earlier.runs[base.len()..], &changed).await
            };
            let segment = match self.unless_damaged(on_base.await)? {
                Some(segment) => segment,
                None => increment.save(index, &[], &[], &changed).await?,
            };
            repository.unload(segment, &earlier, layout.directory(index), backup).await
        };
        let share = share.map(|index| index as u32);
        let mut segments: Vec<Segment> =
            stream::iter(share).map(&save_segment).buffered(CONCURRENCY).try_collect().await?;
        increment.keep_cursor(&changed, &mut segments);
        Ok(SavedKeyspace {
            keyspace: keyspace.clone(),
            replicas_read: increment.replicas_read.get(),
            kept_from: None,
            module: self.save_module(keyspace).await?,
            segments,
        })
    }

    async fn save_module(&self, keyspace: &Keyspace) -> Result<Option<Object>, Error> {
        let Some(hash) = &keyspace.plugin else { return Ok(None) };
        if let Some(saved) = self.bases().find(|saved| saved.keyspace.plugin == keyspace.plugin)
            && let Some(module) = &saved.module
            && self.unless_damaged(self.repository.download(module).await)?.is_some()
        {
            return Ok(Some(module.clone()));
        }
        let module = self.cluster.module(hash).await.map_err(unreadable(&keyspace.name))?;
        if blake3::hash(&module).to_string() != *hash {
            return Err(Error::InvalidReply(format!("a damaged module for plugin {hash}")));
        }
        self.repository.upload(self.id, &module).await.map(Some)
    }
}
