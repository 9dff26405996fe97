//! Restores a keyspace in parts, in two rounds: all parts import, and then all parts compare.
//!
//! The new keyspace orders its keys differently, so what one part imports is spread over the whole ring. Only the
//! sum of all imports can be compared with the sum of all listings. The last part does that, and opens the keyspace.

use crate::error::{Error, failed};
use crate::interfaces::{Cluster, Listing, Store};
use crate::parts::{Job, Outcome, PINS, RESTORES, Reports, encode, fingerprint};
use crate::repository::{Repository, numbered};
use crate::restore::{Restore, Restored};
use crate::run::Salvage;
use crate::tally::Tally;
use bytes::Bytes;

/// How often a change of the catalog is tried. It fails if another part makes it at the same moment.
const ATTEMPTS_MAX: usize = 3;

/// What the parts that restore one keyspace have agreed on.
struct Rounds {
    began_ms: u64,
    is_finished: bool,
    imports: Reports,
    listings: Reports,
}

impl Restore<'_> {
    /// Like [`Restore::source`], for a restore in parts. Only one job may import into a keyspace, or its reports
    /// would not describe it.
    pub fn source_of_job(&self, job: &str) -> String {
        format!("{} in parts ({})", self.source(), fingerprint(&job))
    }

    fn pin(&self) -> String {
        format!("{}/{}", numbered(PINS, self.manifest.id), fingerprint(&self.name))
    }
}

async fn with_retries<T>(attempt: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    for _ in 1..ATTEMPTS_MAX {
        if let Ok(result) = attempt().await {
            return Ok(result);
        }
    }
    attempt().await
}

async fn is_empty(
    cluster: &impl Cluster,
    &Restore { name, replicas, .. }: &Restore<'_>,
) -> Result<bool, Error> {
    let mut listing =
        Listing { keyspace: name, segments: 1, segment: 0, slots: None, page: None, digests_only: true };
    loop {
        let page = cluster.list(&listing, replicas).await.map_err(failed("read keyspace", name))?;
        if !page.items.is_empty() || page.next.is_none() {
            return Ok(page.items.is_empty());
        }
        listing.page = page.next;
    }
}

impl<S: Store> Repository<S> {
    /// Imports one part of a keyspace, unless it has reported already. The outcome is never `Finished`; once it
    /// awaits no part, the comparison can begin.
    pub async fn import_part(
        &self,
        cluster: &impl Cluster,
        restore: &Restore<'_>,
        job: Job<'_>,
        salvage: Salvage<'_>,
    ) -> Result<Outcome<Restored>, Error> {
        let Rounds { began_ms, is_finished, imports, .. } = self.join(cluster, restore, job, salvage).await?;
        if is_finished {
            return Ok(Outcome::FinishedEarlier);
        }
        let mut awaited = self.awaited(&imports).await?;
        // Every part checks this before it imports, so a keyspace that was created again stays empty.
        let (reported, total) = self.imported(&imports, &awaited, began_ms).await?;
        if total.keys > 0
            && is_empty(cluster, restore).await?
            && !reported.equals(&Tally::new(began_ms), cluster.now_ms())
        {
            return Err(Error::ImportsGone(restore.name.into()));
        }
        if awaited.contains(&job.part.index) {
            let segments = &restore.saved.segments[job.part.of(restore.saved.segments.len())];
            // Finding out where an earlier attempt stopped would take a listing of all parts' keys.
            let reached = vec![None; segments.len()];
            let report =
                self.import_segments(cluster, restore, segments, &reached, began_ms, salvage).await?;
            self.put(&imports.path(job.part.index), encode(&report)).await?;
            // Other parts may have reported meanwhile, and the last one must see that.
            awaited = self.awaited(&imports).await?;
        }
        Ok(Outcome::Awaits(awaited))
    }

    /// Lists one part of the new keyspace. If all parts have done so and it equals the backup, opens it.
    /// The outcome for a salvaged keyspace stays `Finished`, so that repeating a part hides no loss.
    pub async fn compare_part(
        &self,
        cluster: &impl Cluster,
        restore: &Restore<'_>,
        job: Job<'_>,
        salvage: Salvage<'_>,
    ) -> Result<Outcome<Restored>, Error> {
        let Rounds { began_ms, is_finished, imports, listings } =
            self.join(cluster, restore, job, salvage).await?;
        let (name, awaited) = (restore.name, self.awaited(&imports).await?);
        if is_finished {
            let (_, total) = self.imported(&imports, &awaited, began_ms).await?;
            return Ok(if total.has_losses { Outcome::Finished(total) } else { Outcome::FinishedEarlier });
        }
        if !awaited.is_empty() {
            return Err(Error::NotImported(awaited));
        }
        self.progress.begin("comparing", name, None);
        let mut share = Tally::new(began_ms);
        self.list_restored(cluster, restore, job.part, |listed| share.add(&listed.key, listed.summary))
            .await?;
        self.put(&listings.path(job.part.index), encode(&share)).await?;
        let awaited = self.awaited(&listings).await?;
        if !awaited.is_empty() {
            return Ok(Outcome::Awaits(awaited));
        }

        let (expected, total) = self.imported(&imports, &[], began_ms).await?;
        let mut found = Tally::new(began_ms);
        // If the keyspace was dropped after the listings, they are void. It is then empty, as no part imports twice.
        if !is_empty(cluster, restore).await? {
            for index in 0..job.part.count {
                found.merge(&self.read_record::<Tally>(&listings.path(index)).await?);
            }
        }
        if !found.equals(&expected, cluster.now_ms()) {
            return Err(Error::Differs(name.into()));
        }
        let source = restore.source_of_job(job.name);
        with_retries(async || {
            cluster.finish_restore(name, &source).await.map_err(failed("open keyspace", name))
        })
        .await?;
        self.delete(&restore.pin()).await?;
        Ok(Outcome::Finished(total))
    }

    /// Sums the imports of all parts that are not `awaited`.
    async fn imported(
        &self,
        imports: &Reports,
        awaited: &[u32],
        began_ms: u64,
    ) -> Result<(Tally, Restored), Error> {
        let (mut sum, mut total) = (Tally::new(began_ms), Restored::default());
        for index in (0..imports.count).filter(|index| !awaited.contains(index)) {
            let (tally, restored): (Tally, Restored) = self.read_record(&imports.path(index)).await?;
            sum.merge(&tally);
            total.keys += restored.keys;
            total.imported_keys += restored.imported_keys;
            total.expired_keys += restored.expired_keys;
            total.has_losses |= restored.has_losses;
        }
        Ok((sum, total))
    }

    /// Protects the backup from pruning, and creates the keyspace, unless it is already finished.
    async fn join(
        &self,
        cluster: &impl Cluster,
        restore: &Restore<'_>,
        job: Job<'_>,
        salvage: Salvage<'_>,
    ) -> Result<Rounds, Error> {
        let source = restore.source_of_job(job.name);
        // In this order, either this part or the one that opens the keyspace removes the pin.
        self.put(&restore.pin(), Bytes::new()).await?;
        let is_finished =
            with_retries(async || self.begin_restore(cluster, restore, &source, salvage).await).await?;
        if is_finished {
            self.delete(&restore.pin()).await?;
        }
        let directory =
            format!("{}/{}", numbered(RESTORES, restore.manifest.id), fingerprint(&(restore.name, &source)));
        let (count, began_ms) =
            self.agree(&format!("{directory}/plan"), (job.part.count, cluster.now_ms())).await?;
        if count != job.part.count {
            return Err(Error::OtherJob(job.name.into()));
        }
        let reports = |prefix: &str| Reports { directory: directory.clone(), prefix: prefix.into(), count };
        Ok(Rounds { began_ms, is_finished, imports: reports("import"), listings: reports("listing") })
    }
}
