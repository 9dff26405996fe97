//! The read state: the current memtables and sorted runs, newest first. RocksDB calls this a SuperVersion.
//!
//! Freezing, flushing and compacting each produce a new `ReadState`. An old one stays alive while a reader
//! holds it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::memtable::Memtable;
use crate::merge::{MemtableSource, MergingIterator, Source};
use crate::reread::PageReads;
use crate::table::sorted_run::RunSource;
use crate::table::{SortedRun, Table};

/// An immutable list of memtables and sorted runs. Only the active memtable's contents change.
pub(super) struct ReadState {
    pub(super) active: Arc<Memtable>,
    /// The immutable memtables that are waiting to be flushed, newest first.
    pub(super) frozen: Vec<Arc<Memtable>>,
    /// The sorted runs, newest first. Their sequence ranges do not overlap.
    pub(super) runs: Vec<SortedRun>,
}

impl ReadState {
    pub(super) fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(&self.frozen)
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.runs.iter().flat_map(SortedRun::tables)
    }

    /// Returns the size of the tables and of their bodies in value files.
    pub(super) fn data_bytes(&self) -> u64 {
        self.tables().map(|table| table.meta().data_bytes()).sum()
    }

    pub(super) fn resident_bytes(&self) -> u64 {
        self.tables().map(|table| table.resident_bytes()).sum()
    }

    pub(super) fn unflushed_bytes(&self) -> usize {
        self.memtables().map(|memtable| memtable.bytes()).sum()
    }

    /// Returns a merging iterator over a range, which must not be empty.
    pub(super) fn iter_range(
        &self,
        from: &Bound<Vec<u8>>,
        to: &Bound<Vec<u8>>,
        reads: Option<&PageReads>,
    ) -> MergingIterator {
        let mut sources: Vec<Box<dyn Source>> = Vec::new();
        for memtable in self.memtables() {
            sources.push(Box::new(MemtableSource::new(memtable.clone(), from.clone(), to.clone())));
        }
        for run in &self.runs {
            sources.push(Box::new(RunSource::new(run, from, to, reads)));
        }
        MergingIterator::new(sources)
    }

    /// Returns the lowest sequence number that a new run can have.
    pub(super) fn next_sequence(&self) -> u64 {
        self.runs.first().map_or(1, |run| run.sequences().1 + 1)
    }

    /// Returns the state with the active memtable frozen and replaced by `active`.
    pub(super) fn frozen_into(&self, active: Arc<Memtable>) -> ReadState {
        let mut frozen = self.frozen.clone();
        frozen.insert(0, self.active.clone());
        ReadState { active, frozen, runs: self.runs.clone() }
    }

    /// Returns the state with other runs, and without the `flushed` memtable.
    pub(super) fn with_runs(&self, runs: Vec<SortedRun>, flushed: Option<&Arc<Memtable>>) -> ReadState {
        let mut frozen = self.frozen.clone();
        if let Some(flushed) = flushed {
            let oldest = frozen.pop().expect("a flush takes a frozen memtable");
            assert!(Arc::ptr_eq(&oldest, flushed), "memtables are flushed oldest first");
        }
        ReadState { active: self.active.clone(), frozen, runs }
    }

    /// Returns the runs after an edit. Each added table joins or starts the run of its sequence range.
    pub(super) fn runs_after(&self, removed: &[Arc<Table>], added: &[Arc<Table>]) -> Vec<SortedRun> {
        let mut runs: BTreeMap<_, _> = self.runs.iter().map(|run| (run.sequences(), run.clone())).collect();
        let changed: BTreeSet<_> = removed.iter().chain(added).map(|table| table.sequences()).collect();
        let removed: BTreeSet<u64> = removed.iter().map(|table| table.meta().number).collect();
        for sequences in changed {
            let mut tables = runs.remove(&sequences).map_or_else(Vec::new, |run| run.tables().to_vec());
            tables.retain(|table| !removed.contains(&table.meta().number));
            tables.extend(added.iter().filter(|table| table.sequences() == sequences).cloned());
            tables.sort_by(|a, b| a.meta().properties.first_key.cmp(&b.meta().properties.first_key));
            runs.extend(SortedRun::new(tables).map(|run| (sequences, run)));
        }
        runs.into_values().rev().collect()
    }
}
