//! Creates a backup: saves each keyspace on top of the previous backup, then commits.
//!
//! A backup reuses only objects of the backup directly before it. `prune` relies on that.

use crate::error::{Error, failed};
use crate::increment::{Increment, reusable};
use crate::interfaces::{Cluster, Store};
use crate::manifest::{Keyspace, Manifest, Object, SavedKeyspace, objects};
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
    /// Whether the operator guarantees that no other backup runs, so that no conditional write is needed.
    pub is_single_writer: bool,
    /// See [`Manifest::pending_hints`].
    pub pending_hints: Option<u64>,
    /// The caller's datacenter, to read only the replicas there.
    pub datacenter: Option<String>,
}

/// A committed backup.
#[derive(Debug)]
pub struct Created {
    /// Its manifest.
    pub manifest: Manifest,
    /// The keyspaces that it lacks because they were dropped meanwhile.
    pub dropped: Vec<String>,
    /// Damage that was found in the previous backup. This one does not depend on those objects.
    pub earlier_damage: Vec<Error>,
}

/// A backup in progress.
struct Backup<'a, S, C> {
    repository: &'a Repository<S>,
    cluster: &'a C,
    id: u64,
    previous: Vec<SavedKeyspace>,
    inventory: Inventory,
    is_local: bool,
    is_degraded: Cell<bool>,
    earlier_damage: RefCell<Vec<Error>>,
}

impl<S: Store> Repository<S> {
    /// Creates the next backup. It is invisible until it is complete.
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
            previous: Vec::new(),
            inventory: self.inventory().await?,
            is_local: options.datacenter.is_some(),
            is_degraded: Cell::new(false),
            earlier_damage: RefCell::default(),
        };
        if last > 0
            && let Some(previous) = backup.unless_damaged(self.manifest(last).await)?
            && !options.is_full
        {
            backup.previous = previous.keyspaces;
        }
        if !options.is_single_writer {
            self.check_conditional_writes().await?;
        }
        let (mut keyspaces, mut dropped) = (Vec::new(), Vec::new());
        for keyspace in wanted {
            match backup.save_until_stable(keyspace.clone()).await? {
                Some(saved) => keyspaces.push(saved),
                None if options.keyspaces.is_empty() => dropped.push(keyspace.name),
                None => return Err(Error::NoSuchKeyspace(keyspace.name)),
            }
        }
        if keyspaces.is_empty() {
            return Err(Error::NoKeyspaces);
        }
        let manifest = Manifest {
            id: backup.id,
            began_ms,
            ended_ms: cluster.now_ms(),
            pending_hints: options.pending_hints,
            datacenter: options.datacenter.clone(),
            keyspaces,
        };
        self.commit(&manifest, options.is_single_writer).await?;
        Ok(Created { manifest, dropped, earlier_damage: backup.earlier_damage.take() })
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
                Err(cause) => return saved.and(Err(failed("look up keyspace", &keyspace.name)(cause))),
            }
        }
        Err(Error::KeepsChanging(keyspace.name))
    }

    async fn save(&self, keyspace: &Keyspace) -> Result<SavedKeyspace, Error> {
        let Backup { repository, cluster, id: backup, is_local, ref is_degraded, .. } = *self;
        repository.progress.begin("saving", &keyspace.name, None);
        let count = repository.sizes.segments;
        let is_comparable =
            |it: &&SavedKeyspace| it.keyspace.id == keyspace.id && it.segments.len() == count as usize;
        let previous = self.previous.iter().find(is_comparable);
        let replicas_read = Cell::new(if is_local { keyspace.n / 2 + 1 } else { keyspace.n });
        let increment =
            Increment { repository, cluster, backup, keyspace, is_local, is_degraded, replicas_read };
        let save_segment = async |index: u32| {
            let runs_max = repository.sizes.runs_max;
            let base = previous.map_or(&[][..], |saved| reusable(&saved.segments[index as usize], runs_max));
            let on_base = async {
                self.inventory.check(objects(base))?;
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
            module: self.save_module(keyspace).await?,
            segments,
        })
    }

    async fn save_module(&self, keyspace: &Keyspace) -> Result<Option<Object>, Error> {
        let Some(hash) = &keyspace.plugin else { return Ok(None) };
        if let Some(saved) = self.previous.iter().find(|saved| saved.keyspace.plugin == keyspace.plugin)
            && self.unless_damaged(self.inventory.check(&saved.module))?.is_some()
        {
            return Ok(saved.module.clone());
        }
        let module =
            self.cluster.module(hash).await.map_err(failed("download the plugin of", &keyspace.name))?;
        if blake3::hash(&module).to_string() != *hash {
            return Err(Error::InvalidReply(format!("a damaged module for plugin {hash}")));
        }
        self.repository.upload(self.id, &module).await.map(Some)
    }
}
