//! Do: merge sorted sources into one sorted run. Flushes use it too: a flush is a merge of one memtable.
//!
//! In: sources from newest to oldest. Out: synced tables of bounded size, apart in keys, or none if nothing was left; on
//! failure what was written is taken away. So a merge of any size takes the memory of one such table. Deliberately
//! absent: the manifest.

use std::path::PathBuf;

use crate::error::Error;
use crate::fragment::{Body, reduce};
use crate::fs::Fs;
use crate::merge::{Found, Merged, Source};
use crate::record::Fold;
use crate::table::TableMeta;
use crate::table::builder::{TableBuilder, TableOptions};

/// So many keys of a table are all asked what they hide; of those beyond, one in `SAMPLED_ONE_IN`.
const EXACT_KEYS: u64 = 4096;
const SAMPLED_ONE_IN: u64 = 8;

/// What to merge and how.
pub(crate) struct Job<'a> {
    pub(crate) fs: &'a dyn Fs,
    pub(crate) fold: &'a dyn Fold,
    /// A number and a path for a table.
    pub(crate) new_file: &'a dyn Fn() -> (u64, PathBuf),
    pub(crate) table: TableOptions,
    /// Nothing older than the sources exists.
    pub(crate) bottom: bool,
    /// What an older table holds of a key, in bytes, as far as that can be told without reading it.
    pub(crate) older_bytes: &'a dyn Fn(&[u8]) -> u64,
    /// The piece of history that the sources cover.
    pub(crate) sequences: (u64, u64),
    /// By the caller's clock.
    pub(crate) now_ms: u64,
    /// Gives folded bodies the form they keep.
    pub(crate) pack: &'a dyn Fn(bytes::Bytes) -> Body,
    /// Asked at every key: whether to go on; not if the database closes.
    pub(crate) next_key: &'a dyn Fn() -> bool,
}

/// What came of it.
pub(crate) struct Outcome {
    /// In order of keys.
    pub(crate) tables: Vec<(PathBuf, TableMeta)>,
    pub(crate) folds_refused: u64,
}

pub(crate) fn run(job: &Job<'_>, sources: Vec<Box<dyn Source>>) -> Result<Outcome, Error> {
    let mut begun = Vec::new();
    merge(job, Merged::new(sources), &mut begun).inspect_err(|_| {
        for path in &begun {
            // What cannot be removed now is an orphan, which the next open removes.
            let _ = job.fs.unlink(path);
        }
    })
}

/// `begun` gets the path of each table before anything is written to it.
fn merge(job: &Job<'_>, mut merged: Merged, begun: &mut Vec<PathBuf>) -> Result<Outcome, Error> {
    let mut outcome = Outcome { tables: Vec::new(), folds_refused: 0 };
    let mut builder: Option<TableBuilder> = None;
    let mut keys = 0u64;
    while let Some(found) = merged.next()? {
        let (key, fragments) = match found {
            Found::Group(group) => group,
            // What could not be read must not be taken for nothing.
            Found::Gap(gap) => return Err(gap.error),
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
        // All keys of a small run, which may be few removes of large values, and some of a large one.
        let sampled = keys < EXACT_KEYS || keys.is_multiple_of(SAMPLED_ONE_IN);
        if !job.bottom && sampled {
            let weight = if keys < EXACT_KEYS { 1 } else { SAMPLED_ONE_IN };
            builder.hides(weight * (job.older_bytes)(&key));
        }
        keys += 1;
        let mut fragments = reduced.fragments;
        fragments.iter_mut().for_each(|part| builder.note_expiry(job.fold, &key, part, job.now_ms));
        builder.add(&key, &fragments)?;
    }
    if let Some(last) = builder {
        outcome.tables.push(last.finish(job.sequences)?);
    }
    Ok(outcome)
}
