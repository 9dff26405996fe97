//! Merges sorted sources, given newest first, into tables of one sorted run. A flush is the same operation as
//! a compaction, with one memtable as its source.
//!
//! The output is zero or more synced tables of bounded size with disjoint key ranges. The caller updates the
//! manifest.
//!
//! A remove is dropped as soon as no older run holds its key. Collected keys and delivered hints would otherwise
//! leave their removes above a large run for months, and scans would step over all of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::zones::Zone;
use crate::error::Error;
use crate::fragment::{Body, Kind, reduce};
use crate::merge::{MergingIterator, Source, SourceItem};
use crate::metrics::Counters;
use crate::record::Fold;
use crate::table::builder::{TableBuilder, TableOptions};
use crate::table::files::Files;
use crate::table::sorted_run::{is_absent, stored_bytes};
use crate::table::{ReadMode, SortedRun, TableMeta};

/// Shadowed bytes are estimated for each of a table's first keys. After every this many keys, the distance
/// between samples grows by one.
const SAMPLING_STEP_KEYS: u64 = 1024;

/// The place of a merge's output among the runs.
pub(crate) struct Target<'a> {
    /// The sequence range of the run that receives the output.
    pub(crate) sequences: (u64, u64),
    /// The runs below it, newest first.
    pub(crate) older: &'a [SortedRun],
    /// Whether the output is bottommost, so that no older data of its keys exists.
    pub(crate) bottom: bool,
    /// Whether an ingested table may join the runs below it during the merge.
    pub(crate) older_may_grow: bool,
    /// The value files that the output must not point into.
    pub(crate) victims: &'a BTreeSet<u64>,
    pub(crate) table: TableOptions,
}

impl Target<'_> {
    /// Estimates a key's size in older tables from their filters and mean sizes, without reading data.
    fn older_bytes(&self, key: &[u8]) -> u64 {
        let mut tables = self.older.iter().filter_map(|run| run.table_for(key));
        let holder = tables.find(|table| matches!(table.may_hold(key, ReadMode::Blocking), Ok(Some(true))));
        holder.map_or(0, |table| table.meta().bytes_per_key())
    }
}

/// Writes the tables of one flush or compaction job.
pub(crate) struct Merger<'a> {
    pub(crate) files: &'a Arc<Files>,
    pub(crate) fold: &'a dyn Fold,
    pub(crate) zones: &'a [Zone],
    /// The current time on the caller's clock, for expiry.
    pub(crate) now_ms: u64,
    /// Whether to look up what each key shadows, instead of estimating it.
    pub(crate) is_thorough: bool,
    /// Converts a raw body to its stored, possibly compressed form.
    pub(crate) pack: &'a dyn Fn(bytes::Bytes) -> Body,
    /// Called for every key, with the bytes written since the last call. An error cancels the merge.
    pub(crate) progress: &'a mut dyn FnMut(u64) -> Result<(), Error>,
    /// The finished tables, which the caller must delete after a failure.
    pub(crate) tables: Vec<TableMeta>,
}

impl Merger<'_> {
    pub(crate) fn merge(&mut self, sources: Vec<Box<dyn Source>>, target: &Target) -> Result<(), Error> {
        let mut merged = MergingIterator::new(sources);
        let mut builder: Option<TableBuilder> = None;
        let (mut zone, mut keys, mut next_sample, mut written_bytes) = (0, 0, 0, 0);
        while let Some(found) = merged.next()? {
            let (key, fragments) = match found {
                SourceItem::Group(group) => group,
                // Fail, because unreadable data must not be treated as absent.
                SourceItem::Gap(gap) => return Err(gap.error),
            };
            (self.progress)(std::mem::take(&mut written_bytes))?;
            let mut reduced =
                reduce(&key, fragments, target.bottom, self.fold, &mut |body| (self.pack)(body))?;
            if reduced.fold_failed {
                Counters::add(&self.files.counters.folds_refused, 1);
            }
            if reduced.fragments.is_empty() {
                continue;
            }
            // A remove that shadows nothing frees no space, so it would never trigger a compaction. Short-lived
            // keys would leave millions of them above a large run, and every scan would step over them.
            let is_remove = reduced.fragments[0].kind == Kind::Remove;
            if is_remove && !target.older_may_grow && is_absent(target.older, &key) {
                continue;
            }
            if let Some(full) =
                builder.take_if(|builder| builder.is_full() || key >= self.zones[zone].keys.to)
            {
                self.tables.push(full.finish(target.sequences)?);
            }
            let builder = match &mut builder {
                Some(builder) => builder,
                none => {
                    (zone, keys, next_sample) =
                        (self.zones.partition_point(|zone| zone.keys.to <= key), 0, 0);
                    none.insert(TableBuilder::create(self.files, target.table)?)
                }
            };
            if self.is_thorough || is_remove {
                // A few removes can free most of the space, which neither a sample nor a mean would show.
                builder.add_shadowed_bytes(stored_bytes(target.older, &key));
            } else if !target.bottom {
                if keys == next_sample {
                    let distance = 1 + keys / SAMPLING_STEP_KEYS;
                    builder.add_shadowed_bytes(distance * target.older_bytes(&key));
                    next_sample += distance;
                }
                keys += 1;
            }
            reduced
                .fragments
                .iter_mut()
                .for_each(|part| builder.apply_expiry(self.fold, &key, part, self.now_ms));
            let before = builder.written_bytes();
            builder.add(&key, &reduced.fragments, target.victims)?;
            written_bytes = builder.written_bytes() - before;
        }
        if let Some(last) = builder {
            self.tables.push(last.finish(target.sequences)?);
        }
        Ok(())
    }
}
