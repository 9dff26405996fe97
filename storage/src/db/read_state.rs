//! The read state: the current memtables and sorted runs, newest first. RocksDB calls this a SuperVersion.
//!
//! Freezing, flushing and compacting each produce a new `ReadState`. An old one stays alive while a reader
//! holds it.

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

    pub(super) fn table_bytes(&self) -> u64 {
        self.runs.iter().map(SortedRun::bytes).sum()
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

    /// Returns the state with `run` added as the newest run, below the memtables.
    pub(super) fn with_newest(&self, run: SortedRun) -> ReadState {
        let runs = [run].into_iter().chain(self.runs.iter().cloned()).collect();
        ReadState { active: self.active.clone(), frozen: self.frozen.clone(), runs }
    }

    /// Returns the state with the active memtable frozen and replaced by `active`.
    pub(super) fn frozen_into(&self, active: Arc<Memtable>) -> ReadState {
        let mut frozen = self.frozen.clone();
        frozen.insert(0, self.active.clone());
        ReadState { active, frozen, runs: self.runs.clone() }
    }

    /// Returns the state with the oldest frozen memtable replaced by its flush output, if there is any.
    pub(super) fn flushed(&self, memtable: &Arc<Memtable>, run: Option<SortedRun>) -> ReadState {
        let mut frozen = self.frozen.clone();
        let oldest = frozen.pop().expect("a flush takes a frozen memtable");
        assert!(Arc::ptr_eq(&oldest, memtable), "memtables are flushed oldest first");
        let runs = run.into_iter().chain(self.runs.iter().cloned()).collect();
        ReadState { active: self.active.clone(), frozen, runs }
    }

    /// Returns the state with the adjacent `inputs` replaced by their compaction output, if there is any.
    pub(super) fn compacted(&self, inputs: &[SortedRun], output: Option<SortedRun>) -> ReadState {
        let is_input = |run: &SortedRun| inputs.iter().any(|input| input.is(run));
        let first = self.runs.iter().position(is_input).expect("compaction inputs are in the read state");
        let mut runs: Vec<SortedRun> = self.runs.iter().filter(|run| !is_input(run)).cloned().collect();
        assert_eq!(runs.len() + inputs.len(), self.runs.len(), "every input is taken out once");
        if let Some(output) = output {
            runs.insert(first, output);
        }
        ReadState { active: self.active.clone(), frozen: self.frozen.clone(), runs }
    }
}
