//! An object store that is slow, fails and loses replies. Each change to it is followed by checks of C38 and C40.

use super::{Stage, cluster::unix_ms, codec};
use crate::history::Key;
use crate::properties::{Check, Violation, c38_backups, violated};
use crate::quorums::Quorum;
use crate::sim::workload::ATOMIC_NAME;
use crate::sim::world::World;
use bytes::Bytes;
use futures::FutureExt as _;
use merganser_backup::{Cause, Manifest, Repository, SavedKeyspace, Store};
use merganser_core::model::version::{self, KeyState};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The objects, and what the checker remembers.
#[derive(Default)]
pub(super) struct Bucket {
    objects: RefCell<BTreeMap<String, Bytes>>,
    /// Every backup that was ever visible.
    pub(super) committed: BTreeMap<u64, Contents>,
    /// The backups that an operator decided to prune.
    pub(super) given_up: BTreeSet<u64>,
}

/// A backup, with its states by keyspace and key.
#[derive(Clone, PartialEq)]
pub(super) struct Contents {
    pub(super) manifest: Manifest,
    pub(super) states: BTreeMap<(String, Bytes), Bytes>,
}

impl Contents {
    pub(super) fn keyspace(&self, name: &str) -> Option<&SavedKeyspace> {
        self.manifest.keyspace(name)
    }
}

pub(super) fn decoded(state: &Bytes) -> KeyState {
    codec::decode(state).and_then(|record| version::codec::state(&record).ok()).expect("a valid state")
}

/// The store without delays and failures.
impl Store for &Bucket {
    async fn get(&self, path: &str) -> Result<Option<Bytes>, Cause> {
        Ok(self.objects.borrow().get(path).cloned())
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Cause> {
        self.objects.borrow_mut().insert(path.into(), bytes);
        Ok(())
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Cause> {
        let is_new = !self.objects.borrow().contains_key(path);
        self.objects.borrow_mut().entry(path.into()).or_insert(bytes);
        Ok(is_new)
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, Cause> {
        let objects = self.objects.borrow();
        let below = objects.iter().filter(|(path, _)| path.starts_with(directory));
        Ok(below.map(|(path, bytes)| (path.clone(), bytes.len() as u64)).collect())
    }

    async fn delete(&self, path: &str) -> Result<(), Cause> {
        self.objects.borrow_mut().remove(path);
        Ok(())
    }
}

/// Runs work on a [`Bucket`], which never waits.
fn at_once<T>(work: impl Future<Output = T>) -> T {
    work.now_or_never().expect("nothing waits")
}

impl Stage<'_> {
    /// Performs a request after a delay. It may fail before or after it takes effect.
    async fn access<T>(
        &self,
        is_checked: bool,
        request: impl FnOnce(&Bucket) -> Result<T, Cause>,
    ) -> Result<T, Cause> {
        self.pause(if self.is_unlucky(60) { 1_000_000 } else { 3_000 }).await;
        if self.is_unlucky(300) {
            return Err("the store is down".into());
        }
        let reply = request(&self.world().backups.bucket);
        if is_checked {
            let check = self.world().check_bucket();
            self.report(check);
        }
        if self.is_unlucky(300) { Err("the reply is lost".into()) } else { reply }
    }
}

impl Store for &Stage<'_> {
    async fn get(&self, path: &str) -> Result<Option<Bytes>, Cause> {
        self.access(false, |bucket| at_once(bucket.get(path))).await
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<(), Cause> {
        // A data object is named by its hash, so writing one cannot change a backup.
        self.access(merganser_backup::uploader(path).is_none(), |bucket| at_once(bucket.put(path, bytes)))
            .await
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<bool, Cause> {
        self.access(true, |bucket| at_once(bucket.put_new(path, bytes))).await
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, Cause> {
        self.access(false, |bucket| at_once(bucket.list(directory))).await
    }

    async fn delete(&self, path: &str) -> Result<(), Cause> {
        self.access(true, |bucket| at_once(bucket.delete(path))).await
    }
}

/// Checks that a backup has its predecessor's copy of each keyspace that it failed to read.
fn check_kept(contents: &Contents, previous: Option<&Contents>) -> Check {
    let Some(previous) = previous else { return Ok(()) };
    let of_failed = |backup: &Contents| {
        let mut states = backup.states.clone();
        states.retain(|(keyspace, _), _| contents.manifest.failed.contains(keyspace));
        states
    };
    if of_failed(contents) != of_failed(previous) {
        return violated(
            "C40",
            format!("backup {} lost the copy of a failed keyspace", contents.manifest.id),
        );
    }
    Ok(())
}

impl World {
    fn check_bucket(&mut self) -> Check {
        let unreadable =
            |error| Violation { property: "C40", text: format!("a backup is unreadable: {error}") };
        let bucket = &self.backups.bucket;
        let mut repository = Repository::new(bucket, codec::CODEC);
        repository.mutant = self.backup_mutant();
        let ids = at_once(repository.ids()).map_err(unreadable)?;
        let is_due = |id: &&u64| !bucket.given_up.contains(id) || bucket.committed.keys().last() == Some(id);
        if let Some(id) = bucket.committed.keys().filter(is_due).find(|id| !ids.contains(id)) {
            return violated("C40", format!("backup {id} has vanished"));
        }
        let mut new = Vec::new();
        for id in ids {
            let states = RefCell::new(BTreeMap::new());
            let verify = repository.verify(id, |keyspace, key, state| {
                states.borrow_mut().insert((keyspace.name.clone(), key), state);
            });
            let contents = Contents { manifest: at_once(verify).map_err(unreadable)?, states: states.take() };
            match bucket.committed.get(&id) {
                Some(earlier) if *earlier == contents => {}
                Some(_) => return violated("C40", format!("backup {id} was committed twice")),
                None => {
                    self.check_saved(&contents)?;
                    check_kept(&contents, bucket.committed.get(&(id - 1)))?;
                    new.push((id, contents));
                }
            }
        }
        new.iter().try_for_each(|(_, contents)| self.note_saved_atomic_keys(contents))?;
        new.iter().try_for_each(|(_, contents)| self.check_saved_in_disaster(contents))?;
        self.backups.bucket.committed.extend(new);
        Ok(())
    }

    fn note_saved_atomic_keys(&mut self, contents: &Contents) -> Check {
        let name = ATOMIC_NAME.to_owned();
        if contents.keyspace(&name).is_none() || contents.manifest.failed.contains(&name) {
            return Ok(());
        }
        let begun_us = (contents.manifest.began_ms - unix_ms(0)) * 1_000;
        self.atomic.keys.clone().into_iter().try_for_each(|key| {
            let saved = contents.states.get(&(name.clone(), key.clone())).map(decoded);
            self.note_saved(begun_us, &key, saved.as_ref())
        })
    }

    pub(super) fn check_saved(&self, contents: &Contents) -> Check {
        let begun_us = (contents.manifest.began_ms - unix_ms(0)) * 1_000;
        let local = contents.manifest.datacenter.as_ref().map(|name| name.parse().expect("a valid name"));
        let read = local.map_or(Quorum::Backup, Quorum::LocalMajority);
        // A local backup leaves out the keyspaces that have no copies in its datacenter.
        let is_covered = |key: &Key| local.is_none() || contents.keyspace(&key.keyspace).is_some();
        // A backup promises nothing new about a keyspace that it reports as failed.
        let is_due = |key: &Key| is_covered(key) && !contents.manifest.failed.contains(&key.keyspace);
        self.history.keys.iter().enumerate().filter(|(_, key)| is_due(key)).try_for_each(|(index, key)| {
            let saved = contents.states.get(&(key.keyspace.clone(), key.key.clone())).map(decoded);
            c38_backups::on_saved(&self.history, index, read, begun_us, saved.as_ref())
        })
    }
}
