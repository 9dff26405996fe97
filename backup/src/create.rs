//! Creates a backup: saves each keyspace on top of the previous backup, then commits.
//!
//! A backup reuses only objects of the backup directly before it. `prune` relies on that.
//!
//! Backups share objects, so damage to one would pass into every later backup. Each backup therefore rereads
//! what it reuses of one segment, in turn, and uploads a damaged segment again.

use crate::error::{Error, failed, unreadable};
use crate::increment::{Increment, reusable};
use crate::interfaces::{Cluster, Store};
use crate::manifest::{Keyspace, Manifest, Object, Origin, SavedKeyspace, Users, objects};
use crate::repository::{CONCURRENCY, Inventory, Repository};
use futures::{StreamExt as _, TryStreamExt as _, stream};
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
    /// Whether to reread every object that is reused, and not only those of one segment.
    pub rereads_all: bool,
    /// The keyspaces whose restore has not finished. The cluster does not describe them.
    pub restoring: Vec<String>,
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

/// A backup in progress.
struct Backup<'a, S, C> {
    repository: &'a Repository<S>,
    cluster: &'a C,
    id: u64,
    options: &'a CreateOptions,
    previous: Option<Manifest>,
    inventory: Inventory,
    is_degraded: Cell<bool>,
    earlier_damage: RefCell<Vec<Error>>,
}

impl<S: Store> Repository<S> {
    /// Creates the next backup. It is invisible until it is complete. A keyspace that cannot be read does not
    /// stop the others; see [`Created::failures`].
    pub async fn create(&self, cluster: &impl Cluster, options: &CreateOptions) -> Result<Created, Error> {
        // The time is taken after the number, so that a later backup never holds earlier data.
        let last = self.last_id().await?;
        let began_ms = cluster.now_ms();
        let mut wanted = cluster.describe(None).await.map_err(failed("list", "the keyspaces"))?;
        if let Some(name) = options.keyspaces.iter().find(|name| wanted.iter().all(|it| it.name != **name)) {
            return Err(Error::NoSuchKeyspace(name.clone()));
        }
        wanted.retain(|keyspace| options.keyspaces.is_empty() || options.keyspaces.contains(&keyspace.name));
        let mut backup = Backup {
            repository: self,
            cluster,
            id: last + 1,
            options,
            previous: None,
            inventory: self.inventory().await?,
            is_degraded: Cell::new(false),
            earlier_damage: RefCell::default(),
        };
        if last > 0 {
            backup.previous = backup.unless_damaged(self.manifest(last).await)?;
        }
        if !options.is_single_writer {
            self.check_conditional_writes().await?;
        }
        let (mut keyspaces, mut dropped) = (Vec::new(), Vec::new());
        let (mut unreadable, mut failures) = (Vec::new(), Vec::new());
        let mut gone = backup.absent_from(&wanted);
        for keyspace in wanted {
            match backup.save_until_stable(keyspace.clone()).await {
                Ok(Some(saved)) => keyspaces.push(saved),
                Ok(None) if options.keyspaces.is_empty() => dropped.push(keyspace.name),
                Ok(None) => return Err(Error::NoSuchKeyspace(keyspace.name)),
                Err(error) if error.concerns_one_keyspace() => {
                    unreadable.push(keyspace.name);
                    failures.push(error);
                }
                Err(error) => return Err(error),
            }
        }
        if keyspaces.is_empty() {
            return Err(failures.into_iter().next().unwrap_or(Error::NoKeyspaces));
        }
        // Without their earlier copies, pruning would remove the last backups that have these keyspaces.
        let mut unread = unreadable.clone();
        if gone.iter().any(|name| options.restoring.contains(name)) {
            // The cluster is being restored, and the restore may not have reached the others yet.
            unread.append(&mut gone);
        }
        for name in &unread {
            keyspaces.extend(backup.earlier_copy(name)?);
        }
        let manifest = Manifest {
            id: backup.id,
            began_ms,
            ended_ms: cluster.now_ms(),
            pending_hints: options.pending_hints,
            datacenter: options.datacenter.clone(),
            keyspaces,
            failed: unreadable,
            users: options.users.clone(),
        };
        self.commit(&manifest, options.is_single_writer).await?;
        Ok(Created { manifest, dropped, gone, failures, earlier_damage: backup.earlier_damage.take() })
    }
}

impl<S: Store, C: Cluster> Backup<'_, S, C> {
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
    fn absent_from(&self, found: &[Keyspace]) -> Vec<String> {
        let Some(previous) = &self.previous else { return Vec::new() };
        let CreateOptions { keyspaces, datacenter, .. } = self.options;
        if !keyspaces.is_empty() || (datacenter.is_some() && *datacenter != previous.datacenter) {
            return Vec::new();
        }
        let names = previous.keyspaces.iter().map(|saved| saved.keyspace.name.clone());
        names.filter(|name| found.iter().all(|it| it.name != *name)).collect()
    }

    /// Returns the previous backup's copy of a keyspace, unless it has none or objects of it are missing.
    fn earlier_copy(&self, name: &str) -> Result<Option<SavedKeyspace>, Error> {
        let Some(previous) = &self.previous else { return Ok(None) };
        let Some(saved) = previous.keyspace(name) else { return Ok(None) };
        let kept_from = saved.kept_from.or(Some(Origin { id: previous.id, began_ms: previous.began_ms }));
        let checked = self.unless_damaged(self.inventory.check(saved.objects()))?;
        Ok(checked.map(|()| SavedKeyspace { kept_from, ..saved.clone() }))
    }

    /// Returns the keyspaces on which this backup may build.
    fn bases(&self) -> impl Iterator<Item = &SavedKeyspace> {
        self.previous.iter().filter(|_| !self.options.is_full).flat_map(|previous| &previous.keyspaces)
    }

    /// Saves a keyspace under one id, policy epoch and N. Returns `None` if it is dropped meanwhile.
    async fn save_until_stable(&self, mut keyspace: Keyspace) -> Result<Option<SavedKeyspace>, Error> {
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

    async fn save(&self, keyspace: &Keyspace) -> Result<SavedKeyspace, Error> {
        let Backup { repository, cluster, id: backup, options, ref is_degraded, .. } = *self;
        let is_local = options.datacenter.is_some();
        repository.progress.begin("saving", &keyspace.name, None);
        let count = repository.sizes.segments;
        let is_comparable =
            |it: &&SavedKeyspace| it.keyspace.id == keyspace.id && it.segments.len() == count as usize;
        let previous = self.bases().find(is_comparable);
        let replicas_read = Cell::new(if is_local { keyspace.n / 2 + 1 } else { keyspace.n });
        let increment =
            Increment { repository, cluster, backup, keyspace, is_local, is_degraded, replicas_read };
        let save_segment = async |index: u32| {
            let runs_max = repository.sizes.runs_max;
            let base = previous.map_or(&[][..], |saved| reusable(&saved.segments[index as usize], runs_max));
            let on_base = async {
                self.inventory.check(objects(base))?;
                // The increment reads the lists of keys in any case.
                if options.rereads_all || backup % u64::from(count) == u64::from(index) {
                    for block in base.iter().flatten() {
                        repository.download(&block.states).await?;
                    }
                }
                increment.save(index, base).await
            };
            match self.unless_damaged(on_base.await)? {
                Some(segment) => Ok(segment),
                None => increment.save(index, &[]).await,
            }
        };
        let segments = stream::iter(0..count).map(&save_segment).buffered(CONCURRENCY).try_collect().await?;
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
