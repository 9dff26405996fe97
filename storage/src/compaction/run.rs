//! Executes a compaction: merges sorted sources, given newest first, into one sorted run. A flush is the same
//! operation with one memtable as its source.
//!
//! The output is zero or more synced tables of bounded size with disjoint key ranges, so a compaction of any
//! size needs memory for only one table. On failure, the output files are deleted. The caller updates the
//! manifest.

use std::path::PathBuf;

use crate::error::Error;
use crate::fragment::{Body, reduce};
use crate::fs::Fs;
use crate::merge::{MergingIterator, Source, SourceItem};
use crate::record::Fold;
use crate::table::TableMeta;
use crate::table::builder::{TableBuilder, TableOptions};

/// Shadowed bytes are estimated for each of the first `EXACT_KEYS` keys, and then for one key in
/// `SAMPLED_ONE_IN`.
const EXACT_KEYS: u64 = 4096;
const SAMPLED_ONE_IN: u64 = 8;

/// The parameters of one flush or compaction.
pub(crate) struct Job<'a> {
    pub(crate) fs: &'a dyn Fs,
    pub(crate) fold: &'a dyn Fold,
    /// Allocates the file number and path of an output table.
    pub(crate) new_file: &'a dyn Fn() -> (u64, PathBuf),
    pub(crate) table: TableOptions,
    /// Whether the output is bottommost, so that no older data exists.
    pub(crate) bottom: bool,
    /// Estimates a key's size in older tables, without reading them.
    pub(crate) older_bytes: &'a dyn Fn(&[u8]) -> u64,
    /// The range of sequence numbers that the sources cover.
    pub(crate) sequences: (u64, u64),
    /// The current time on the caller's clock, for expiry.
    pub(crate) now_ms: u64,
    /// Converts a folded body to its stored, possibly compressed form.
    pub(crate) pack: &'a dyn Fn(bytes::Bytes) -> Body,
    /// Called for every key. Returns false to cancel the job, when the database is closing.
    pub(crate) next_key: &'a dyn Fn() -> bool,
}

/// The result of a flush or compaction.
pub(crate) struct Outcome {
    /// The output tables, in key order.
    pub(crate) tables: Vec<(PathBuf, TableMeta)>,
    pub(crate) folds_refused: u64,
}

pub(crate) fn run(job: &Job<'_>, sources: Vec<Box<dyn Source>>) -> Result<Outcome, Error> {
    let mut begun = Vec::new();
    merge(job, MergingIterator::new(sources), &mut begun).inspect_err(|_| {
        for path in &begun {
            // A file that cannot be deleted now is an orphan, which the next open deletes.
            let _ = job.fs.unlink(path);
        }
    })
}

/// Merges the input into tables. Adds each table's path to `begun` before writing to it.
fn merge(job: &Job<'_>, mut merged: MergingIterator, begun: &mut Vec<PathBuf>) -> Result<Outcome, Error> {
    let mut outcome = Outcome { tables: Vec::new(), folds_refused: 0 };
    let mut builder: Option<TableBuilder> = None;
    let mut keys = 0u64;
    while let Some(found) = merged.next()? {
        let (key, fragments) = match found {
            SourceItem::Group(group) => group,
            // Fail, because unreadable data must not be treated as absent.
            SourceItem::Gap(gap) => return Err(gap.error),
        };
        if !(job.next_key)() {
            return Err(Error::NotOpen);
        }
        let reduced = reduce(&key, fragments, job.bottom, job.fold, &mut |body| (job.pack)(body))?;
        outcome.folds_refused += u64::from(reduced.fold_failed);
        if reduced.fragments.is_empty() {
            continue;
        }
        if let Some(full) = builder.take_if(|builder| builder.is_full()) {
            outcome.tables.push(full.finish(job.sequences)?);
        }
        let builder = match &mut builder {
            Some(builder) => builder,
            none => {
                let (number, path) = (job.new_file)();
                begun.push(path.clone());
                none.insert(TableBuilder::create(job.fs, path, number, job.table)?)
            }
        };
        // Check every key of a small run, which may be a few removes of large values, and sample a large one.
        let sampled = keys < EXACT_KEYS || keys.is_multiple_of(SAMPLED_ONE_IN);
        if !job.bottom && sampled {
            let weight = if keys < EXACT_KEYS { 1 } else { SAMPLED_ONE_IN };
            builder.add_shadowed_bytes(weight * (job.older_bytes)(&key));
        }
        keys += 1;
        let mut fragments = reduced.fragments;
        fragments.iter_mut().for_each(|part| builder.apply_expiry(job.fold, &key, part, job.now_ms));
        builder.add(&key, &fragments)?;
    }
    if let Some(last) = builder {
        outcome.tables.push(last.finish(job.sequences)?);
    }
    Ok(outcome)
}
