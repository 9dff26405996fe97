//! A sorted run: the tables that one flush or merge wrote, apart in keys.
//!
//! A merge of any size writes tables of bounded size, so that what describes a table, and what a merge holds in memory,
//! is bounded too. In: tables of one piece of history. Out: the one that may hold a key; a walk over all of them.
//! Deliberately absent: the order of runs in time (`db::shape`).

use std::ops::Bound;
use std::sync::Arc;

use crate::error::Error;
use crate::loan::Loan;
use crate::merge::{Found, Source, is_after, is_before};
use crate::reread::PageReads;
use crate::table::Table;
use crate::table::source::TableSource;

/// At least one table; in order of keys. Clones share them.
#[derive(Clone)]
pub(crate) struct SortedRun(Arc<[Arc<Table>]>);

impl SortedRun {
    /// `None` of no tables. Requires: they are of one piece of history, in order of keys and apart.
    pub(crate) fn new(tables: Vec<Arc<Table>>) -> Option<SortedRun> {
        (!tables.is_empty()).then(|| SortedRun(tables.into()))
    }

    /// The same run with one more table. Requires: the table is of this piece of history, and apart from the others.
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

    /// The only table that can hold a key, if one can.
    pub(crate) fn table_for(&self, key: &[u8]) -> Option<&Arc<Table>> {
        match &*self.0 {
            [alone] => Some(alone),
            tables => tables.get(tables.partition_point(|table| table.meta().properties.last_key < key)),
        }
    }

    /// The first and last sequence of the history that it holds.
    pub(crate) fn sequences(&self) -> (u64, u64) {
        let properties = &self.0[0].meta().properties;
        (properties.sequence_first, properties.sequence_last)
    }

    pub(crate) fn is(&self, other: &SortedRun) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Walks the tables of a run one after the other.
pub(crate) struct RunSource {
    /// Made all at once: what was given up counts as of the beginning.
    tables: Vec<(Arc<Table>, TableSource)>,
    at: usize,
    /// Nothing of these tables was given up, as nearly always.
    is_whole: bool,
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
        RunSource { is_whole: tables.iter().all(|(_, source)| source.is_whole()), tables, at: 0 }
    }

    fn source_for(&self, key: &[u8]) -> Option<&TableSource> {
        let at = self.tables.partition_point(|(table, _)| table.meta().properties.last_key < key);
        self.tables.get(at).map(|(_, source)| source)
    }
}

impl Source for RunSource {
    fn next(&mut self) -> Result<Option<Found>, Error> {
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

    fn is_whole(&self) -> bool {
        self.is_whole
    }

    fn gave_up(&self, key: &[u8]) -> bool {
        !self.is_whole && self.source_for(key).is_some_and(|source| source.gave_up(key))
    }

    fn may_hold(&self, key: &[u8]) -> bool {
        self.source_for(key).is_some_and(|source| source.may_hold(key))
    }
}
