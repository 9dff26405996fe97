//! A sorted run: tables with the same sequence range and disjoint key ranges, as one flush or compaction
//! writes them.
//!
//! A compaction of any size writes tables of bounded size, which also bounds each table's metadata and the
//! compaction's memory. `db::read_state` orders the runs by age.

use std::ops::Bound;
use std::sync::Arc;

use crate::error::Error;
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

    /// Returns this run with one more table, which must have the same sequence range and overlap no other
    /// table.
    pub(crate) fn with(&self, table: Arc<Table>) -> SortedRun {
        let mut tables = self.0.to_vec();
        let first_key = &table.meta().properties.first_key;
        tables.insert(tables.partition_point(|other| other.meta().properties.first_key < *first_key), table);
        SortedRun(tables.into())
    }

    pub(crate) fn tables(&self) -> &[Arc<Table>] {
        &self.0
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|table| table.meta().file_bytes).sum()
    }

    /// Returns the only table that can hold `key`, if any.
    pub(crate) fn table_for(&self, key: &[u8]) -> Option<&Arc<Table>> {
        match &*self.0 {
            [alone] => Some(alone),
            tables => tables.get(tables.partition_point(|table| table.meta().properties.last_key < key)),
        }
    }

    /// Returns the first and last sequence number that the run covers.
    pub(crate) fn sequences(&self) -> (u64, u64) {
        let properties = &self.0[0].meta().properties;
        (properties.sequence_first, properties.sequence_last)
    }

    pub(crate) fn is(&self, other: &SortedRun) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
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
        let is_inside = |table: &&Arc<Table>| {
            let properties = &table.meta().properties;
            !is_before(&properties.last_key, from) && !is_after(&properties.first_key, to)
        };
        let walk = |table: &Arc<Table>| {
            (table.clone(), TableSource::new(table.clone(), from.clone(), to.clone(), reads.cloned()))
        };
        let tables: Vec<_> = run.tables().iter().filter(is_inside).map(walk).collect();
        RunSource { is_intact: tables.iter().all(|(_, source)| source.is_intact()), tables, at: 0 }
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

    fn is_excised(&self, key: &[u8]) -> bool {
        !self.is_intact && self.source_for(key).is_some_and(|source| source.is_excised(key))
    }

    fn may_hold(&self, key: &[u8]) -> bool {
        self.source_for(key).is_some_and(|source| source.may_hold(key))
    }
}
