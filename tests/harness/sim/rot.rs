//! The `BitRot` fault: flips a bit in a table, and simulates the server's background verifier that finds it.
//!
//! Ranges that storage cannot read are reported to the node as the server would report them. Logs are not
//! corrupted, because a corrupt log makes startup fail.

use super::faults::{FaultKind, Undo};
use super::world::{Due, World};
use crate::properties::Check;
use merganser_core::protocol::event::Event;
use merganser_storage::VerifyCursor;
use std::path::PathBuf;

/// How often a corrupted disk is verified in full.
const VERIFY_US: u64 = 500_000;

/// The corruption of a disk.
#[derive(Debug)]
pub(super) struct Rot {
    /// The corrupted file, until the corruption is detected. The table may not be in use yet, and deleting it
    /// ends the corruption.
    unnoticed: Option<PathBuf>,
}

impl Rot {
    /// Returns whether the corruption was detected, and so must be repaired.
    pub(super) fn is_noticed(&self) -> bool {
        self.unnoticed.is_none()
    }
}

impl World {
    /// Flips a bit of a table or a value file.
    pub(super) fn rot(&mut self, node: usize) {
        let files = self.machines[node].fs.files();
        let is_table =
            |path: &PathBuf| path.extension().is_some_and(|ending| ending == "sst" || ending == "val");
        let tables: Vec<_> = files.into_iter().filter(|(path, len)| *len > 0 && is_table(path)).collect();
        let Some((path, len)) = self.fault_rng.pick(&tables).cloned() else { return };
        if !self.may_lose_a_disk() {
            return self.count("fault skipped as not survivable");
        }
        let (at, bit) = (self.fault_rng.below(len), self.fault_rng.below(8));
        if self.machines[node].fs.flip_bit(&path, at, bit as u8).is_ok() {
            self.record_fault(FaultKind::BitRot, node, at);
            self.machines[node].rot = Some(Rot { unnoticed: Some(path) });
            self.history.losses.disk_aged(self.now_us, node);
            let after = self.fault_rng.between(1_000, VERIFY_US);
            self.schedule(after, Due::Undo(Undo::Verify { node }));
        }
    }

    /// Marks a restored disk as possibly corrupted, because the original may have been.
    pub(super) fn suspect_rot(&mut self, node: usize) {
        self.machines[node].rot = Some(Rot { unnoticed: None });
        self.schedule(VERIFY_US, Due::Undo(Undo::Verify { node }));
    }

    /// Verifies all tables and reports unreadable ranges to the node, as the server does continuously.
    /// Repeats while corruption remains.
    pub(super) fn verify(&mut self, node: usize) -> Check {
        if self.machines[node].rot.is_none() {
            return Ok(());
        }
        self.schedule(VERIFY_US, Due::Undo(Undo::Verify { node }));
        let Some(process) = &self.machines[node].process else { return Ok(()) };
        let (db, mut cursor) = (process.db.clone(), Some(VerifyCursor::default()));
        while let Some(at) = cursor {
            let Ok(progress) = db.verify_some(at, u64::MAX) else { return Ok(()) };
            cursor = progress.cursor;
        }
        let damaged = db.damaged();
        let Some(rot) = &mut self.machines[node].rot else { return Ok(()) };
        if !damaged.is_empty() {
            rot.unnoticed = None;
            let ranges = damaged.into_iter().map(|damage| (damage.keys.from, damage.keys.to)).collect();
            return self.feed(node, Event::Damaged { ranges });
        }
        let unnoticed = rot.unnoticed.clone();
        if unnoticed.is_none_or(|file| self.machines[node].fs.files().iter().all(|(path, _)| *path != file)) {
            self.count("rot repaired");
            self.machines[node].rot = None;
        }
        Ok(())
    }
}
