//! Saves one segment: compares the cluster's listing with earlier runs, and writes the difference as a new run.
//!
//! A deleted key may have left no tombstone, so a key is gone exactly if the listing lacks it. A page that
//! cannot be read therefore fails the backup. Where the change logs name all changed keys, only those are read.
//!
//! The listing has a digest for each key. Digests of small ranges would have to be summed on demand from every head,
//! and the age of storage files does not reveal a collected delete.
//!
//! All datacenters are read unless the operator chooses one. Falling back to one during a partition would silently omit
//! acknowledged writes. For an atomic keyspace, the node chooses the level, because it knows the present policy and
//! copies.

use crate::changed::{Changed, Coverage, Span};
use crate::error::{Cause, Error, unreadable};
use crate::index::Layout;
use crate::interfaces::{BATCH_KEYS_MAX, Cluster, Listed, Listing, Page, Replicas, Store};
use crate::manifest::{Keyspace, Run, Segment, objects};
use crate::mutant::mutant;
use crate::repository::Repository;
use crate::run::{ENTRY_BYTES_MAX, Entry, Merge, Position, RunWriter};
use bytes::Bytes;
use std::cell::Cell;

/// How far this process's clock may be behind those of the nodes, which decide whether a key has expired.
const CLOCK_LAG_MS_MAX: u64 = 60_000;

/// Returns the oldest runs of a segment, on which the next run should build. It replaces the others.
pub(crate) fn reusable(segment: &Segment, runs_max: usize) -> &[Run] {
    let size = |runs| objects(runs).map(|object| object.plain_bytes).sum::<u64>();
    let runs = &segment.runs[..];
    if size(runs) / 2 > segment.bytes + segment.keys * ENTRY_BYTES_MAX {
        return &[];
    }
    if runs.len() < runs_max {
        return runs;
    }
    // A run stays while it outweighs all later ones together, so large runs are seldom uploaded again.
    let kept = (0..runs_max / 2).take_while(|&at| size(&runs[at..=at]) > size(&runs[at + 1..]));
    &runs[..kept.count()]
}

/// What the segments of one keyspace share.
pub(crate) struct Increment<'a, S, C> {
    pub(crate) repository: &'a Repository<S>,
    pub(crate) cluster: &'a C,
    pub(crate) backup: u64,
    pub(crate) layout: Layout,
    pub(crate) keyspace: &'a Keyspace,
    /// Whether only the caller's datacenter is read.
    pub(crate) is_local: bool,
    /// Whether reads on which no cursor depends begin with fewer than all replicas.
    pub(crate) is_degraded: &'a Cell<bool>,
    /// Whether a read left out a replica of a slot that the new cursor covers.
    pub(crate) has_lost_cursor: Cell<bool>,
    pub(crate) replicas_read: Cell<u32>,
}

/// How a key differs from the earlier runs.
enum Change {
    Gone,
    To(Bytes),
    /// The new state has yet to be fetched.
    Unknown,
}

/// The segment that is being written.
struct Output<'a, S> {
    segment: Segment,
    run: RunWriter<'a, S>,
    /// Changes that are not in `run` yet, in key order.
    changes: Vec<(Bytes, Change)>,
    /// That of the span to which the changes belong.
    coverage: Coverage,
}

/// Earlier runs, which are read once for all spans of a segment.
struct Earlier<'a, S> {
    merge: Merge<'a, S>,
    next: Option<Entry<'a>>,
}

impl Segment {
    fn count(&mut self, key: &[u8], state_bytes: usize) {
        self.keys += 1;
        self.bytes += (key.len() + state_bytes) as u64;
    }
}

impl<S: Store, C: Cluster> Increment<'_, S, C> {
    /// Saves a segment on top of `base`. `replaced` are the runs that follow it in the previous backup.
    pub(crate) async fn save(
        &self,
        segment: u32,
        base: &[Run],
        replaced: &[Run],
        changed: &Changed,
    ) -> Result<Segment, Error> {
        let mut output = Output {
            segment: Segment { runs: base.to_vec(), ..Segment::default() },
            run: RunWriter::new(self.repository, self.layout.directory(segment), self.backup),
            changes: Vec::new(),
            coverage: Coverage::Unknown,
        };
        output.run.records_expiry = changed.cursor.is_some();
        let spans = changed.spans(segment, self.layout.segments);
        let follows_logs = !base.is_empty() && spans.iter().any(|span| span.coverage == Coverage::Logged);
        let mut merge = Merge::open(self.repository, self.keyspace, base, None).await?;
        let mut base = Earlier { next: merge.next().await?, merge };
        let replaced = if follows_logs { replaced } else { &[] };
        let mut merge = Merge::open(self.repository, self.keyspace, replaced, None).await?;
        let mut replaced = Earlier { next: merge.next_entry().await?, merge };
        for span in &spans {
            output.coverage = span.coverage;
            if follows_logs && span.coverage == Coverage::Logged {
                self.note_logged(&mut output, &mut base, &mut replaced, span).await?;
            } else {
                let slots = (spans.len() > 1).then_some(span.slots);
                self.note_listed(&mut output, &mut base, segment, slots).await?;
            }
            self.write(&mut output).await?;
        }
        output.segment.runs.extend(output.run.finish().await?);
        Ok(output.segment)
    }

    /// Notes the keys that may differ from `base`: those that the logs or the replaced runs name, and those that
    /// are due to expire, which no log reports in time.
    async fn note_logged(
        &self,
        output: &mut Output<'_, S>,
        base: &mut Earlier<'_, S>,
        replaced: &mut Earlier<'_, S>,
        span: &Span<'_>,
    ) -> Result<(), Error> {
        let (first, last) = span.slots;
        // These keys were in a span that was listed.
        while replaced.next.as_ref().is_some_and(|entry| entry.position.slot() < first) {
            replaced.next = replaced.merge.next_entry().await?;
        }
        let mut logged = span.keys.iter().peekable();
        let due_ms = self.cluster.now_ms() + CLOCK_LAG_MS_MAX;
        loop {
            let saved = base.next.iter().chain(&replaced.next).map(|entry| &entry.position);
            let position = saved.chain(logged.peek().copied()).min();
            let Some(position) = position.filter(|it| it.slot() <= last).cloned() else { return Ok(()) };
            let mut may_differ = logged.next_if(|key| **key == position).is_some();
            let old = base.next.take_if(|entry| entry.position == position);
            if let Some(old) = &old {
                may_differ |= old.expires_at_ms.is_some_and(|at| at <= due_ms);
                base.next = base.merge.next().await?;
            }
            if let Some(newer) = replaced.next.take_if(|entry| entry.position == position) {
                may_differ |= newer.state_bytes > 0 || old.is_some();
                replaced.next = replaced.merge.next_entry().await?;
            }
            if may_differ {
                self.note(output, position.key, Change::Unknown).await?;
            } else if let Some(old) = old {
                output.segment.count(&position.key, old.state_bytes);
            }
            self.repository.progress.advance(1);
        }
    }

    /// Lists a segment or some of its slots, and notes the keys that differ from `base`.
    async fn note_listed(
        &self,
        output: &mut Output<'_, S>,
        base: &mut Earlier<'_, S>,
        segment: u32,
        slots: Option<(u16, u16)>,
    ) -> Result<(), Error> {
        let Increment { repository, keyspace, .. } = *self;
        let is_wanted =
            |key: &Position| slots.is_none_or(|(first, last)| (first..=last).contains(&key.slot()));
        let segments = self.layout.segments;
        let mut listing = Listing {
            keyspace: &keyspace.name,
            segments,
            segment,
            slots,
            page: None,
            digests_only: base.next.is_some(),
        };
        let mut last = None;
        loop {
            let Page { items, next } =
                match self.read(output.coverage, |replicas| self.cluster.list(&listing, replicas)).await {
                    Err(_) if mutant!(repository, FailedPageIsEmpty) => Page::default(),
                    page => page?,
                };
            let (listed, mut unchanged) = (items.len(), 0);
            for Listed { key, summary, state } in items {
                let position = Position::of(keyspace, key);
                if last.replace(position.clone()).is_some_and(|last| last >= position)
                    || !is_wanted(&position)
                {
                    return Err(Error::InvalidReply(format!("the keys of {} out of order", keyspace.name)));
                }
                let mut is_unchanged = false;
                while let Some(entry) = base.next.take_if(|entry| entry.position <= position) {
                    base.next = base.merge.next().await?;
                    let lacks_expiry =
                        output.run.records_expiry && entry.expires_at_ms != summary.expires_at_ms;
                    if entry.position < position {
                        self.note(output, entry.position.key, Change::Gone).await?;
                    } else if entry.digest == summary.digest && !lacks_expiry {
                        output.segment.count(&position.key, entry.state_bytes);
                        is_unchanged = true;
                    }
                }
                match is_unchanged {
                    true => unchanged += 1,
                    false => {
                        self.note(output, position.key, state.map_or(Change::Unknown, Change::To)).await?
                    }
                }
            }
            self.write(output).await?;
            repository.progress.listed_keys.update(|keys| keys + listed as u64);
            repository.progress.advance(listed);
            if next.is_none() {
                break;
            }
            // Where more than a quarter of the keys changed, listing all states costs less than fetching those.
            listing = Listing { page: next, digests_only: unchanged * 4 > listed * 3, ..listing };
        }
        while let Some(entry) = base.next.take_if(|entry| is_wanted(&entry.position)) {
            self.note(output, entry.position.key, Change::Gone).await?;
            base.next = base.merge.next().await?;
        }
        Ok(())
    }

    async fn note(&self, output: &mut Output<'_, S>, key: Bytes, change: Change) -> Result<(), Error> {
        output.changes.push((key, change));
        if output.changes.len() < BATCH_KEYS_MAX { Ok(()) } else { self.write(output).await }
    }

    /// Appends the noted changes to the run, and fetches the states that it lacks.
    async fn write(&self, output: &mut Output<'_, S>) -> Result<(), Error> {
        let name = &self.keyspace.name;
        let unknown = output.changes.iter().filter(|(_, change)| matches!(change, Change::Unknown));
        let unknown: Vec<Bytes> = unknown.map(|(key, _)| key.clone()).collect();
        let (mut unknown, mut fetched) = (&unknown[..], Vec::new().into_iter());
        for (key, change) in output.changes.drain(..) {
            let invalid = || {
                Error::InvalidReply(format!("no valid state for key \"{}\" of {name}", key.escape_ascii()))
            };
            let state = match change {
                Change::Gone if mutant!(self.repository, IncrementKeepsGone) => continue,
                Change::Gone => None,
                Change::To(state) => Some(state),
                Change::Unknown => {
                    if fetched.len() == 0 {
                        fetched = self
                            .read(output.coverage, |replicas| self.cluster.get(name, unknown, replicas))
                            .await?
                            .into_iter();
                    }
                    unknown = &unknown[1..];
                    fetched.next().ok_or_else(invalid)?
                }
            };
            let Some(state) = state else {
                output.run.push(&key, None).await?;
                continue;
            };
            // The digest is that of the state itself, which may be newer than the listing.
            let summary = (self.repository.codec.check)(&state).ok_or_else(invalid)?;
            output.segment.count(&key, state.len());
            output.run.push(&key, Some((&state, summary))).await?;
        }
        Ok(())
    }

    /// Reads all replicas, or else the N - W + 1 that overlap every write quorum. It begins with whichever
    /// worked last, so that a stopped node does not delay every page. A local backup reads a local majority.
    async fn read<T, F>(&self, coverage: Coverage, read: impl Fn(Replicas) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Cause>>,
    {
        if self.is_local {
            return read(Replicas::LocalMajority).await.map_err(unreadable(&self.keyspace.name));
        }
        let overlapping = self.keyspace.n.saturating_sub(self.keyspace.w) + 1;
        let keeps_cursor = coverage != Coverage::Unavailable && !self.has_lost_cursor.get();
        let attempt = async |is_degraded: bool| {
            let replicas = if is_degraded { Replicas::Count(overlapping) } else { Replicas::All };
            let reply =
                read(if mutant!(self.repository, BackupAtOne) { Replicas::Count(1) } else { replicas })
                    .await?;
            if is_degraded {
                self.is_degraded.set(true);
                self.replicas_read.set(overlapping);
                // With W = 1, even this read leaves out no replica.
                self.has_lost_cursor.update(|lost| lost || (keeps_cursor && overlapping < self.keyspace.n));
            } else if !keeps_cursor {
                self.is_degraded.set(false);
            }
            Ok(reply)
        };
        // A node that is down elsewhere must not cost the cursor.
        let is_degraded = self.is_degraded.get() && !keeps_cursor;
        match attempt(is_degraded).await {
            Ok(reply) => Ok(reply),
            Err(_) => attempt(!is_degraded).await.map_err(unreadable(&self.keyspace.name)),
        }
    }
}
