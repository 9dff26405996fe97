//! C35, conflict log: a resolution has a complete entry before it is stored, and that entry lasts. Unless a node
//! restarted or counted a miss, so has every resolution that a reader was shown.

use super::{Check, Violation, violated};
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::base::key;
use merganser_core::cluster::conflict::{EntryId, INDEX, LogEntry};
use std::collections::{BTreeMap, BTreeSet};

/// The rows that nodes have written to conflict logs. Dots are unique, so the inputs identify a conflict.
#[derive(Default)]
pub struct Log {
    indexed: BTreeSet<EntryId>,
    /// The storage keys of part 0 of the complete entries, by their inputs.
    complete: BTreeMap<BTreeSet<Dot>, BTreeSet<Bytes>>,
    stored: BTreeSet<BTreeSet<Dot>>,
    shown: BTreeSet<BTreeSet<Dot>>,
}

impl Log {
    /// Checks a row when a node writes or sends it, and returns its entry unless it belongs to the index. The
    /// simulator's values are small, so an entry has one part.
    pub fn on_row(
        &mut self,
        storage_key: &Bytes,
        key: &[u8],
        value: &Bytes,
    ) -> Result<Option<LogEntry>, Violation> {
        let (partition, sort_key) = key::parts(key);
        let Some(id) = EntryId::of_sort_key(sort_key) else {
            return violated("C35", format!("a log row has no id: {key:?}")).map(|()| None);
        };
        if partition == INDEX {
            self.indexed.insert(id);
            return Ok(None);
        }
        match LogEntry::decode(id, std::slice::from_ref(value)) {
            Ok(entry) if self.indexed.contains(&id) => {
                let inputs = entry.conflict.inputs.iter().flat_map(|input| input.dots.clone()).collect();
                self.complete.entry(inputs).or_default().insert(storage_key.clone());
                Ok(Some(entry))
            }
            entry => violated("C35", format!("part 0 of an entry is written before the rest: {entry:?}"))
                .map(|()| None),
        }
    }

    /// Checks a resolution of these versions when its owner stores it.
    pub fn on_stored(&mut self, inputs: &[Dot]) -> Check {
        let inputs: BTreeSet<Dot> = inputs.iter().copied().collect();
        if !self.complete.contains_key(&inputs) {
            return violated("C35", format!("a resolution of {inputs:?} is stored without a log entry"));
        }
        self.stored.insert(inputs);
        Ok(())
    }

    /// Records that a reader got a resolution of these versions.
    pub fn on_shown(&mut self, inputs: &[Dot]) {
        self.shown.insert(inputs.iter().copied().collect());
    }

    /// Checks that every shown resolution has an entry. The entry may also have deletes, which readers do not see.
    pub fn check_shown(&self) -> Check {
        let unlogged =
            self.shown.iter().find(|shown| !self.complete.keys().any(|inputs| shown.is_subset(inputs)));
        unlogged.map_or(Ok(()), |shown| {
            violated("C35", format!("a resolution of {shown:?} was shown but not logged"))
        })
    }

    /// Checks that the entry of every stored resolution is still on some disk.
    pub fn check_kept(&self, on_disks: &BTreeSet<Bytes>) -> Check {
        let lost = self.stored.iter().find(|inputs| self.complete[*inputs].is_disjoint(on_disks));
        lost.map_or(Ok(()), |inputs| violated("C35", format!("the log entry for {inputs:?} was lost")))
    }
}
