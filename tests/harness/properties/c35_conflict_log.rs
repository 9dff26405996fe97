//! C35, conflict log: a resolution has a complete entry before it is stored, and that entry lasts as long as its
//! inputs. Unless a node restarted or counted a miss, so has every resolution that a reader was shown.

use super::{Check, Violation, violated};
use crate::exemptions::Exemption;
use crate::history::History;
use crate::losses::Losses;
use bytes::Bytes;
use merganser_core::base::id::{Dot, KeyspaceId, Millis};
use merganser_core::base::key;
use merganser_core::cluster::conflict::{EntryId, INDEX, LogEntry};
use std::collections::{BTreeMap, BTreeSet};

/// The rows that nodes have written to conflict logs. Dots are unique, so the inputs identify a conflict.
#[derive(Default)]
pub struct Log {
    /// The logs that a finalization has started.
    pub started: BTreeSet<KeyspaceId>,
    indexed: BTreeSet<EntryId>,
    /// The storage keys of part 0 of the complete entries, by their inputs.
    complete: BTreeMap<BTreeSet<Dot>, BTreeSet<Bytes>>,
    stored: BTreeSet<BTreeSet<Dot>>,
    /// When the first read that showed each resolution began.
    shown: BTreeMap<BTreeSet<Dot>, u64>,
    /// The earliest expiry time of each row, by its storage key.
    expiries: BTreeMap<Bytes, Millis>,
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

    /// Records when the retention of a row ends.
    pub fn on_expiry(&mut self, storage_key: Bytes, at: Millis) {
        let earliest = self.expiries.entry(storage_key).or_insert(at);
        *earliest = at.min(*earliest);
    }

    /// Records that a read got a resolution of these versions.
    pub fn on_shown(&mut self, inputs: &[Dot], begun_us: u64) {
        self.shown.entry(inputs.iter().copied().collect()).or_insert(begun_us);
    }

    /// Returns the shown resolutions that have no entry. An entry may also have deletes, which readers do not see.
    pub fn unlogged(&self) -> impl Iterator<Item = (&BTreeSet<Dot>, &u64)> {
        self.shown.iter().filter(|(shown, _)| !self.complete.keys().any(|inputs| shown.is_subset(inputs)))
    }

    /// Checks that every shown resolution has an entry. Each of the `misses` that the running nodes have counted
    /// excuses one.
    pub fn check_shown(&self, losses: &Losses, misses: u64) -> Check {
        let mut unexplained = 0;
        for (shown, begun_us) in self.unlogged() {
            unexplained += u64::from(!losses.any_stop_since(*begun_us));
            if !Exemption::MergeNotLogged.applies_if(unexplained <= misses) {
                return violated("C35", format!("a resolution of {shown:?} was shown but not logged"));
            }
        }
        Ok(())
    }

    /// Checks that the entry of every stored resolution is still on some disk, unless all its inputs have expired.
    pub fn check_kept(&self, history: &History, on_disks: &BTreeSet<Bytes>, latest_clock: Millis) -> Check {
        let has_expired = |row: &Bytes| self.expiries.get(row).is_some_and(|at| *at <= latest_clock);
        let is_gone = |dot: &Dot| history.dots.get(dot).is_some_and(|fact| fact.is_gone(latest_clock));
        let expires = |dot: &Dot| history.dots.get(dot).is_some_and(|fact| fact.expires_at.is_some());
        for inputs in &self.stored {
            let rows = &self.complete[inputs];
            let has_ended = inputs.iter().all(is_gone) && inputs.iter().any(expires);
            if rows.is_disjoint(on_disks)
                && !has_ended
                && !Exemption::ExpiredByWrongClock.applies_if(rows.iter().any(has_expired))
            {
                return violated("C35", format!("the log entry for {inputs:?} was lost"));
            }
        }
        Ok(())
    }
}
