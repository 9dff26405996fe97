//! What the data consists of at one moment: memtables and sorted runs, newest first.
//!
//! In: the changes that freezing, flushing and compacting make. Out: a new shape; the old one lives as long
//! as a reader holds it. Deliberately absent: locks and I/O.

use std::ops::Bound;
use std::sync::Arc;

use crate::memtable::Memtable;
use crate::merge::{MemtableSource, Merged, Source};
use crate::reread::PageReads;
use crate::table::sorted_run::RunSource;
use crate::table::{SortedRun, Table};

/// An immutable list of where data is. Only the active memtable's contents change.
pub(super) struct Shape {
    pub(super) active: Arc<Memtable>,
    /// Newest first.
    pub(super) frozen: Vec<Arc<Memtable>>,
    /// Newest first; their sequence ranges do not overlap.
    pub(super) runs: Vec<SortedRun>,
}

impl Shape {
    pub(super) fn memtables(&self) -> impl Iterator<Item = &Arc<Memtable>> {
        std::iter::once(&self.active).chain(&self.frozen)
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.runs.iter().flat_map(SortedRun::tables)
    }

    pub(super) fn table_bytes(&self) -> u64 {
        self.runs.iter().map(SortedRun::bytes).sum()
    }

    /// All that is there of a range. Requires: the range is not empty.
    pub(super) fn walk(
        &self,
        from: &Bound<Vec<u8>>,
        to: &Bound<Vec<u8>>,
        reads: Option<&PageReads>,
    ) -> Merged {
        let mut sources: Vec<Box<dyn Source>> = Vec::new();
        for memtable in self.memtables() {
            sources.push(Box::new(MemtableSource::new(memtable.clone(), from.clone(), to.clone())));
        }
        for run in &self.runs {
            sources.push(Box::new(RunSource::new(run, from, to, reads)));
        }
        Merged::new(sources)
    }

    /// The least sequence that a newer run than all of these can have.
    pub(super) fn next_sequence(&self) -> u64 {
        self.runs.first().map_or(1, |run| run.sequences().1 + 1)
    }

    /// A run comes above all others, and below the memtables.
    pub(super) fn with_newest(&self, run: SortedRun) -> Shape {
        let runs = [run].into_iter().chain(self.runs.iter().cloned()).collect();
        Shape { active: self.active.clone(), frozen: self.frozen.clone(), runs }
    }

    /// The active memtable freezes, `active` takes its place.
    pub(super) fn frozen_into(&self, active: Arc<Memtable>) -> Shape {
        let mut frozen = self.frozen.clone();
        frozen.insert(0, self.active.clone());
        Shape { active, frozen, runs: self.runs.clone() }
    }

    /// The oldest frozen memtable became a run, or nothing at all.
    pub(super) fn flushed(&self, memtable: &Arc<Memtable>, run: Option<SortedRun>) -> Shape {
        let mut frozen = self.frozen.clone();
        let oldest = frozen.pop().expect("a flush takes a frozen memtable");
        assert!(Arc::ptr_eq(&oldest, memtable), "memtables are flushed oldest first");
        let runs = run.into_iter().chain(self.runs.iter().cloned()).collect();
        Shape { active: self.active.clone(), frozen, runs }
    }

    /// Adjacent runs became one, or nothing at all.
    pub(super) fn compacted(&self, inputs: &[SortedRun], output: Option<SortedRun>) -> Shape {
        let is_input = |run: &SortedRun| inputs.iter().any(|input| input.is(run));
        let first = self.runs.iter().position(is_input).expect("inputs of a compaction are in the shape");
        let mut runs: Vec<SortedRun> = self.runs.iter().filter(|run| !is_input(run)).cloned().collect();
        assert_eq!(runs.len() + inputs.len(), self.runs.len(), "every input is taken out once");
        if let Some(output) = output {
            runs.insert(first, output);
        }
        Shape { active: self.active.clone(), frozen: self.frozen.clone(), runs }
    }
}
