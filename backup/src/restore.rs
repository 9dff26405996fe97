//! Restores a keyspace: creates it hidden, imports one state for each key, compares, and opens it.
//!
//! Each segment is imported in order, one batch at a time. A key in the cluster therefore proves that all
//! batches before its own were acknowledged, and an interrupted restore resumes there.

use crate::error::{Error, failed};
use crate::interfaces::{BATCH_KEYS_MAX, Cluster, Listed, Listing, Replicas, Store};
use crate::manifest::{Keyspace, Manifest, SavedKeyspace, Segment};
use crate::parts::Part;
use crate::repository::{CONCURRENCY, Repository};
use crate::run::{Loss, Merge, Position, Salvage, salvaged};
use crate::tally::Tally;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};

/// Most bytes of the states in one import, unless it has only one.
const BATCH_BYTES_MAX: usize = 3 << 19;

/// One keyspace to restore.
#[derive(Clone, Debug)]
pub struct Restore<'a> {
    /// The backup.
    pub manifest: &'a Manifest,
    /// One of its keyspaces.
    pub saved: &'a SavedKeyspace,
    /// The name of the new keyspace.
    pub name: &'a str,
    /// Its number of replicas.
    pub n: u32,
    /// Its replicas in each datacenter, if the operator chose them. This only tells restores apart; the
    /// [`Cluster`] places the keyspace.
    pub copies: Option<&'a str>,
    /// By how much to postpone every expiry.
    pub extend_ttl_ms: u64,
    /// How many replicas must store each key.
    pub replicas: Replicas,
}

/// A finished restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The keys that were read from the backup. Only a salvage reads others than [`SavedKeyspace::keys`] counts.
    pub keys: u64,
    /// The keys that were imported now, and not by an interrupted restore.
    pub imported_keys: u64,
    /// The keys that had expired when the restore began.
    pub expired_keys: u64,
    /// Whether a salvage left out keys, or could not read a list of keys.
    pub has_losses: bool,
}

impl Restore<'_> {
    /// Describes all that determines the result. Only a restore with the same source may resume this one.
    pub fn source(&self) -> String {
        let Restore { manifest: Manifest { id, began_ms, .. }, saved, n, extend_ttl_ms, .. } = self;
        let copies = self.copies.map(|copies| format!(" {copies}")).unwrap_or_default();
        format!(
            "backup {id} of {} (began_ms={began_ms} n={n}{copies} extend_ttl_ms={extend_ttl_ms})",
            saved.keyspace.name
        )
    }
}

impl<S: Store> Repository<S> {
    /// Restores a keyspace, or resumes that. Returns `None`, and changes nothing, if it was finished earlier.
    pub async fn restore(
        &self,
        cluster: &impl Cluster,
        restore: &Restore<'_>,
        salvage: Salvage<'_>,
    ) -> Result<Option<Restored>, Error> {
        let Restore { saved, name, .. } = *restore;
        let source = restore.source();
        if self.begin_restore(cluster, restore, &source, salvage).await? {
            return Ok(None);
        }
        let nowhere = vec![None; saved.segments.len()];
        let mut reached = nowhere.clone();
        let note = |listed: Listed| {
            let position = Position::of(&saved.keyspace, listed.key);
            if let Some(last) = reached.get_mut(saved.segment_of(position.token)) {
                *last = last.take().max(Some(position));
            }
        };
        self.list_restored(cluster, restore, Part::WHOLE, note).await?;
        let restored = match self.import(cluster, restore, &reached, salvage).await {
            // The cluster may have lost keys since the interruption.
            Err(Error::Differs(_)) if reached != nowhere => {
                // The first pass has reported every loss.
                let ignore: &dyn Fn(Loss) = &drop;
                self.import(cluster, restore, &nowhere, salvage.and(Some(ignore))).await?
            }
            other => other?,
        };
        cluster.finish_restore(name, &source).await.map_err(failed("open keyspace", name))?;
        Ok(Some(restored))
    }

    /// Creates the hidden keyspace, unless it exists. Returns whether it is already finished.
    pub(crate) async fn begin_restore(
        &self,
        cluster: &impl Cluster,
        &Restore { saved, name, n, .. }: &Restore<'_>,
        source: &str,
        salvage: Salvage<'_>,
    ) -> Result<bool, Error> {
        self.progress.begin("creating", name, None);
        let module = match &saved.module {
            // The cluster may have the plugin already.
            Some(object) => salvaged(self.download(object).await, salvage, Loss::Object)?,
            None => None,
        };
        let keyspace = Keyspace { name: name.into(), n, ..saved.keyspace.clone() };
        cluster.begin_restore(&keyspace, module, source).await.map_err(failed("create keyspace", name))
    }

    /// Counts the live keys of a keyspace whose restore was finished earlier. The backup does not tell, because that
    /// restore may have been a salvage.
    pub async fn count_restored(&self, cluster: &impl Cluster, restore: &Restore<'_>) -> Result<u64, Error> {
        self.progress.begin("counting", restore.name, None);
        let mut keys = 0;
        self.list_restored(cluster, restore, Part::WHOLE, |_| keys += 1).await?;
        Ok(keys)
    }

    /// Imports each segment from the batch that it had `reached`, then compares the keyspace with the backup.
    async fn import(
        &self,
        cluster: &impl Cluster,
        restore: &Restore<'_>,
        reached: &[Option<Position>],
        salvage: Salvage<'_>,
    ) -> Result<Restored, Error> {
        let began_ms = cluster.now_ms();
        let (expected, restored) = self
            .import_segments(cluster, restore, &restore.saved.segments, reached, began_ms, salvage)
            .await?;
        self.progress.begin("comparing", restore.name, Some(restored.keys));
        let mut found = Tally::new(began_ms);
        self.list_restored(cluster, restore, Part::WHOLE, |listed| found.add(&listed.key, listed.summary))
            .await?;
        if !found.equals(&expected, cluster.now_ms()) {
            return Err(Error::Differs(restore.name.into()));
        }
        Ok(restored)
    }

    /// Imports some segments, and returns the tally of their keys.
    pub(crate) async fn import_segments(
        &self,
        cluster: &impl Cluster,
        restore: &Restore<'_>,
        segments: &[Segment],
        reached: &[Option<Position>],
        began_ms: u64,
        salvage: Salvage<'_>,
    ) -> Result<(Tally, Restored), Error> {
        let Restore { saved, name, extend_ttl_ms, replicas, .. } = *restore;
        self.progress.begin("restoring", name, Some(segments.iter().map(|segment| segment.keys).sum()));
        let (expected, imported, expired) = (RefCell::new(Tally::new(began_ms)), Cell::new(0), Cell::new(0));
        let has_losses = Cell::new(false);
        let on_loss = |loss: Loss| {
            if matches!(loss, Loss::Missing(_) | Loss::KeyList(_)) {
                has_losses.set(true);
            }
            if let Some(report) = salvage {
                report(loss);
            }
        };
        let salvage: Salvage<'_> = if salvage.is_some() { Some(&on_loss) } else { None };
        let import = async |(segment, reached): (&Segment, &Option<Position>)| {
            let segment = self.load(segment, salvage).await?;
            let mut merge = Merge::open(self, &saved.keyspace, &segment.runs, salvage).await?;
            let mut next = merge.next_state(extend_ttl_ms).await?;
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some((position, state, summary)) = next {
                expected.borrow_mut().add(&position.key, summary);
                expired
                    .update(|keys| keys + u64::from(summary.expires_at_ms.is_some_and(|at| at <= began_ms)));
                bytes += state.len();
                batch.push((position.key.clone(), state));
                next = merge.next_state(extend_ttl_ms).await?;
                let fits = next.as_ref().is_some_and(|(_, state, _)| {
                    bytes + state.len() <= self.sizes.block_bytes.min(BATCH_BYTES_MAX)
                });
                if fits && batch.len() < BATCH_KEYS_MAX {
                    continue;
                }
                let keys = batch.len();
                if Some(position) >= *reached {
                    cluster
                        .import(name, batch, replicas)
                        .await
                        .map_err(failed("import into keyspace", name))?;
                    imported.update(|before| before + keys as u64);
                }
                self.progress.advance(keys);
                (batch, bytes) = (Vec::new(), 0);
            }
            Ok::<(), Error>(())
        };
        stream::iter(segments.iter().zip(reached))
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY, &import)
            .await?;

        let keys = self.progress.keys.get();
        Ok((
            expected.into_inner(),
            Restored {
                keys,
                imported_keys: imported.get(),
                expired_keys: expired.get(),
                has_losses: has_losses.get(),
            },
        ))
    }

    /// Visits every live key in a part of the new keyspace.
    pub(crate) async fn list_restored(
        &self,
        cluster: &impl Cluster,
        &Restore { name, replicas, .. }: &Restore<'_>,
        part: Part,
        mut visit: impl FnMut(Listed),
    ) -> Result<(), Error> {
        let mut listing = Listing {
            keyspace: name,
            segments: part.count,
            segment: part.index,
            slots: None,
            page: None,
            digests_only: true,
        };
        loop {
            let page = cluster.list(&listing, replicas).await.map_err(failed("read keyspace", name))?;
            self.progress.advance(page.items.len());
            page.items.into_iter().for_each(&mut visit);
            listing.page = page.next;
            if listing.page.is_none() {
                return Ok(());
            }
        }
    }
}
