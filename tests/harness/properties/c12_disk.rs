//! C12: a disk can be reopened and contains every write that storage reported as synced. No healthy disk is
//! abandoned.
//!
//! The checker tracks the writes that a node submits for syncing and their completions, and compares them
//! with the disk after any process or machine crash. Unsynced writes are not checked. The storage crate tests
//! every crash point against a plain map; this property tests storage under whole node histories.

use super::{Check, violated};
use crate::exemptions::Exemption;
use bytes::Bytes;
use merganser_core::cluster::membership::RejoinReason;
use merganser_core::model::storage_key;
use merganser_core::model::version::{KeyState, codec};
use merganser_core::protocol::event::{Record, WriteOp};
use merganser_core::services::fold;
use std::collections::BTreeMap;

/// The number of fragments per key above which the checker folds them.
const FRAGMENTS_MAX: usize = 8;

/// Checks that a node abandons its disk only for a valid reason.
pub fn on_disk_abandoned(name: &str, reason: RejoinReason, is_right: bool) -> Check {
    match is_right {
        true => Ok(()),
        false => violated("C12", format!("{name} abandons an intact disk: {reason:?}")),
    }
}

/// Checks a decree that declares a disk lost. `another_is_lost` means that a member still runs on a disk that
/// an earlier decree declared lost.
pub fn on_lost(another_is_lost: bool) -> Check {
    match another_is_lost {
        true => violated("C12", "two disks count as lost at once".to_owned()),
        false => Ok(()),
    }
}

/// The writes that one disk must retain.
#[derive(Debug, Default)]
pub struct DurableWrites {
    /// Submitted writes that have not completed, by ticket.
    pending: BTreeMap<u64, Vec<WriteOp>>,
    /// Objects, as fragments, newest first.
    held: BTreeMap<Bytes, Vec<Record>>,
    /// Acceptable alternative states: writes that were in flight at a crash, and whose context is smaller
    /// because actors were being retired.
    alternatives: BTreeMap<Bytes, Vec<KeyState>>,
}

impl DurableWrites {
    /// Records writes that were submitted for syncing.
    pub fn submitted(&mut self, ticket: u64, ops: &[WriteOp]) {
        self.pending.insert(ticket, ops.to_vec());
    }

    /// Records unsynced writes. The disk may hold either these or the synced records that they replace, such
    /// as those of a rebuild.
    pub fn replaced_unsynced(&mut self, ops: &[WriteOp]) {
        for op in ops {
            let (WriteOp::Put { key, .. } | WriteOp::Remove { key }) = op else { continue };
            let mut unsure = Vec::new();
            for earlier in self.pending.values_mut() {
                unsure.extend(earlier.extract_if(.., |op| key_of(op) == key));
            }
            unsure.iter().chain([op]).for_each(|op| self.may_be_on_disk(op));
        }
    }

    /// Records that the node tried to remove some keys in bulk. A removal that fails may be partly done, so the
    /// outcome does not matter. C32 has checked that the primaries hold these keys.
    pub fn removed(&mut self, is_within: impl Fn(&Bytes) -> bool) {
        self.held.retain(|key, _| !is_within(key));
        self.pending.values_mut().for_each(|ops| ops.retain(|op| !is_within(key_of(op))));
    }

    /// Records that writes were synced (`done`) or not written at all. After a failed sync the outcome is
    /// unknown, so the writes stay pending until the process exits.
    pub fn done(&mut self, ticket: u64, done: bool) {
        let Some(ops) = self.pending.remove(&ticket).filter(|_| done) else { return };
        for op in ops {
            if !matches!(op, WriteOp::Merge { .. }) {
                self.alternatives.remove(key_of(&op));
            }
            match op {
                WriteOp::Put { key, record } if is_object(&key) => {
                    self.held.insert(key, vec![record]);
                }
                WriteOp::Merge { key, record } if is_object(&key) => {
                    // A merge does not show which state the disk held, so each alternative must include it.
                    if let Some(states) = self.alternatives.get_mut(&key) {
                        *states = states
                            .iter()
                            .filter_map(|state| folded(&key, &[record.clone(), codec::record(state)]))
                            .collect();
                    }
                    let fragments = self.held.entry(key.clone()).or_default();
                    fragments.insert(0, record);
                    if fragments.len() > FRAGMENTS_MAX
                        && let Ok(folded) = fold::fold(&key, fragments)
                    {
                        *fragments = vec![folded];
                    }
                }
                WriteOp::Remove { key } => {
                    self.held.remove(&key);
                }
                WriteOp::Put { .. } | WriteOp::Merge { .. } => {}
            }
        }
    }

    /// Records that a corrupted range was discarded and restored from other replicas. It may now hold less,
    /// if tombstone GC has retired or collected what the unreadable copy still held.
    pub fn range_discarded(
        &mut self,
        is_within: impl Fn(&Bytes) -> bool,
        read: impl Fn(&Bytes) -> Option<Record>,
    ) {
        let within: Vec<Bytes> = self.held.keys().filter(|key| is_within(key)).cloned().collect();
        for key in within {
            Exemption::DamagedRange.count();
            match read(&key) {
                Some(record) => drop(self.held.insert(key.clone(), vec![record])),
                None => drop(self.held.remove(&key)),
            }
            self.alternatives.remove(&key);
        }
    }

    /// Records a crash, after which pending writes may or may not be on disk.
    pub fn process_died(&mut self) {
        for op in std::mem::take(&mut self.pending).into_values().flatten() {
            self.may_be_on_disk(&op);
        }
    }

    /// Records a write whose outcome is unknown. A key that was being removed is no longer checked, and a key
    /// whose context was being retired (R14) may have either state.
    fn may_be_on_disk(&mut self, op: &WriteOp) {
        match op {
            WriteOp::Remove { key } => drop(self.held.remove(key)),
            WriteOp::Put { key, record } => {
                if let Some(fragments) = self.held.get(key)
                    && let (Some(promised), Ok(put)) = (folded(key, fragments), codec::state(record))
                    && !covers(&put, &promised)
                {
                    self.alternatives.entry(key.clone()).or_default().push(put);
                }
            }
            WriteOp::Merge { .. } => {}
        }
    }

    /// Returns the number of keys that the disk must retain.
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Returns whether the disk need not retain any key.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Checks that the reopened disk covers every synced write. Read errors are acceptable if the disk is
    /// corrupted.
    pub fn verify(
        &self,
        name: &str,
        is_rotten: bool,
        read: impl Fn(&Bytes) -> Result<Option<Record>, String>,
    ) -> Check {
        for (key, fragments) in &self.held {
            let Some(promised) = folded(key, fragments) else { continue };
            let found = match read(key) {
                Ok(found) => found,
                Err(_) if is_rotten => continue,
                Err(error) => return violated("C12", format!("{name} cannot read {key:?} again: {error}")),
            };
            let state = match found.map(|record| codec::state(&record)) {
                Some(Ok(state)) => state,
                Some(Err(error)) => return violated("C12", format!("{name} cannot decode {key:?}: {error}")),
                None => KeyState::empty(promised.kind()),
            };
            let mut all = self.alternatives.get(key).into_iter().flatten().chain([&promised]);
            if !all.any(|promised| covers(&state, promised)) {
                return violated("C12", format!("{name} synced {promised:?}, but its disk has {state:?}"));
            }
        }
        Ok(())
    }
}

fn key_of(op: &WriteOp) -> &Bytes {
    let (WriteOp::Put { key, .. } | WriteOp::Merge { key, .. } | WriteOp::Remove { key }) = op;
    key
}

fn folded(key: &Bytes, fragments: &[Record]) -> Option<KeyState> {
    codec::state(&fold::fold(key, fragments).ok()?).ok()
}

fn covers(state: &KeyState, promised: &KeyState) -> bool {
    let mut both = state.clone();
    both.sync(promised).is_empty() && both.digest() == state.digest()
}

fn is_object(key: &Bytes) -> bool {
    storage_key::parse_object(key).is_some()
}
