//! A sorted run: tables with the same sequence range and disjoint key ranges.
//!
//! The sequence range is that of the flush or ingestion that created the run, and orders it among the others.
//! Compactions later move newer data into it.

use std::ops::Bound;
use std::sync::Arc;

use crate::error::Error;
use crate::key_span::KeySpan;
use crate::loan::Loan;
use crate::merge::{Source, SourceItem, is_after, is_before};
use crate::reread::PageReads;
use crate::table::Table;
use crate::table::source::TableSource;

/// One or more tables in key order. Clones share the tables.
#[derive(Clone)]
pub(crate) struct SortedRun(Arc<[Arc<Table>]>);

impl SortedRun {
    /// Creates a run, or returns `None` if `tables` is empty. The tables must be sorted, disjoint and have
    /// the same sequence range.
    pub(crate) fn new(tables: Vec<Arc<Table>>) -> Option<SortedRun> {
        (!tables.is_empty()).then(|| SortedRun(tables.into()))
    }

    /// Returns the tables that overlap `keys`.
    pub(crate) fn overlapping(&self, keys: &KeySpan) -> &[Arc<Table>] {
        let rest = &self.0[self.0.partition_point(|table| table.meta().properties.last_key < keys.from)..];
        &rest[..rest.partition_point(|table| table.meta().properties.first_key < keys.to)]
    }

    pub(crate) fn tables(&self) -> &[Arc<Table>] {
        &self.0
    }

    /// Returns the only table that can hold `key`, if any.
    pub(crate) fn table_for(&self, key: &[u8]) -> Option<&Arc<Table>> {
        match &*self.0 {
            [alone] => Some(alone),
            tables => tables.get(tables.partition_point(|table| table.meta().properties.last_key < key)),
        }
    }

    /// Returns the first and last sequence number of the run.
    pub(crate) fn sequences(&self) -> (u64, u64) {
        self.0[0].sequences()
    }
}

/// Iterates over the tables of a run in order.
pub(crate) struct RunSource {
    /// One source per table, all created up front so that they use the excised spans as of the start of the
    /// scan.
    tables: Vec<(Arc<Table>, TableSource)>,
    at: usize,
    /// Whether no table has an excised span, which is the usual case.
    is_intact: bool,
}

impl RunSource {
    pub(crate) fn new(
        run: &SortedRun,
        from: &Bound<Vec<u8>>,
        to: &Bound<Vec<u8>>,
        reads: Option<&PageReads>,
    ) -> RunSource {
        let first = run.0.partition_point(|table| is_before(&table.meta().properties.last_key, from));
        let is_inside = |table: &&Arc<Table>| !is_after(&table.meta().properties.first_key, to);
        let walk = |table: &Arc<Table>| {
            (table.clone(), TableSource::new(table.clone(), from.clone(), to.clone(), reads.cloned()))
        };
        let tables: Vec<_> = run.0[first..].iter().take_while(is_inside).map(walk).collect();
        RunSource { is_intact: tables.iter().all(|(_, source)| source.is_intact()), tables, at: 0 }
    }

    /// Returns a source for each run, over `keys` and bypassing the block cache.
    pub(crate) fn each(runs: &[SortedRun], keys: &KeySpan) -> Vec<Box<dyn Source>> {
        let (from, to) = (Bound::Included(keys.from.to_vec()), Bound::Excluded(keys.to.to_vec()));
        runs.iter().map(|run| Box::new(RunSource::new(run, &from, &to, None)) as Box<dyn Source>).collect()
    }

    fn source_for(&self, key: &[u8]) -> Option<&TableSource> {
        let at = self.tables.partition_point(|(table, _)| table.meta().properties.last_key < key);
        self.tables.get(at).map(|(_, source)| source)
    }
}

impl Source for RunSource {
    fn next(&mut self) -> Result<Option<SourceItem>, Error> {
        while let Some((_, source)) = self.tables.get_mut(self.at) {
            if let Some(found) = source.next()? {
                return Ok(Some(found));
            }
            self.at += 1;
        }
        Ok(None)
    }

    fn lend(&mut self, limit: Option<&[u8]>, loan: &mut Loan) -> Result<(), Error> {
        self.tables.get_mut(self.at).map_or(Ok(()), |(_, source)| source.lend(limit, loan))
    }

    fn is_intact(&self) -> bool {
        self.is_intact
    }

    fn is_excised(&self, key: &[u8]) -> Result<bool, Error> {
        self.source_for(key).map_or(Ok(false), |source| source.is_excised(key))
    }

    fn may_hold(&self, key: &[u8]) -> Result<bool, Error> {
        self.source_for(key).map_or(Ok(false), |source| source.may_hold(key))
    }
}

/// Returns the disk space of a key's data in these runs. It only guides compactions, so what cannot be read
/// counts as nothing.
pub(crate) fn stored_bytes(runs: &[SortedRun], key: &[u8]) -> u64 {
    let mut bytes = 0;
    for table in runs.iter().filter_map(|run| run.table_for(key)) {
        let health = table.health();
        if !health.is_damaged() && !health.is_excised(key) && !health.is_removed(key) {
            bytes += table.stored_bytes(key).unwrap_or(0);
        }
    }
    bytes
}

/// Returns whether it is certain that these runs have no fragment of a key. What cannot be read may have one.
pub(crate) fn is_absent(runs: &[SortedRun], key: &[u8]) -> bool {
    runs.iter().filter_map(|run| run.table_for(key)).all(|table| {
        let health = table.health();
        let is_readable = !health.is_damaged() && !health.is_excised(key) && !health.is_removed(key);
        is_readable && matches!(table.stored_bytes(key), Ok(0))
    })
}
