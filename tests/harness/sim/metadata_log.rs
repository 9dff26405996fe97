//! Passes the metadata that nodes write, vote on and apply to the checkers of C25 and C31.
//!
//! Metadata changes are requested in `operators` and `moves`.

use super::world::World;
use crate::exemptions::Exemption;
use crate::properties::{Check, c31_one_metadata_log};
use merganser_core::base::id::DiskId;
use merganser_core::model::layout::{Ledger, Metadata};
use merganser_core::model::storage_key;
use merganser_core::protocol::event::WriteOp;
use merganser_core::protocol::message::{ConsensusMessage, Message};

impl World {
    /// Returns the newest metadata that a running node has.
    pub(super) fn newest_metadata(&self) -> Option<&Metadata> {
        let nodes = self.machines.iter().filter_map(|machine| Some(&machine.process.as_ref()?.node));
        nodes.map(|node| node.metadata()).max_by_key(|metadata| metadata.head.version)
    }

    /// Records the votes in a batch that a node writes, if there are any.
    pub(super) fn note_votes(&mut self, node: usize, ticket: u64, ops: &[WriteOp]) {
        let machine = &self.machines[node];
        if let (Some(WriteOp::Put { key, .. }), Some(process)) = (ops.last(), &machine.process)
            && *key == storage_key::journal()
        {
            let is_copy = machine.is_rolled_back || node == self.machines.spare();
            self.metadata_log.on_written(
                (node, process.boot, ticket),
                machine.id,
                process.node.ledger(),
                is_copy,
            );
        }
    }

    /// Checks that a vote in an outgoing message is durable. Skips the check if the disk cannot be read now.
    pub(super) fn check_vote(&self, node: usize, message: &Message) -> Check {
        let Message::Consensus(ConsensusMessage::Vote { base, ballot, disk, vote }) = message else {
            return Ok(());
        };
        let Some(stored) = self.stored_ledger(node, *disk) else { return Ok(()) };
        c31_one_metadata_log::on_vote(&self.machines[node].name, stored, *base, *ballot, vote)
    }

    fn stored_ledger(&self, node: usize, disk: DiskId) -> Option<Ledger> {
        let body = |key: bytes::Bytes| Some(self.read_now(node, &key).ok()??.body);
        let (metadata, journal) = body(storage_key::metadata()).zip(body(storage_key::journal()))?;
        Some(Ledger::open(Some(metadata), Some(journal), &[], disk).expect("C31: a stored ledger opens"))
    }

    /// Returns whether the catalog is on two disks, or on one if there is a single member. A node also
    /// applies metadata that it could not store on a full disk.
    pub(super) fn is_catalog_replicated(&self) -> bool {
        let stored = (0..self.machines.len()).filter_map(|node| self.stored_ledger(node, DiskId(0)));
        let copies = stored.filter(|ledger| !ledger.metadata().catalog.keyspaces.is_empty()).count();
        copies >= self.machines.inside().count().min(2)
    }

    /// Checks the metadata that a node has just learned.
    pub(super) fn check_metadata(&mut self, node: usize) -> Check {
        let Some(process) = &self.machines[node].process else { return Ok(()) };
        let (metadata, name) = (process.node.metadata().clone(), self.machines[node].name.clone());
        self.learn_context_keys(&metadata.catalog);
        self.backups.follow_catalog(&metadata.catalog);
        self.administration.follow_catalog(&metadata.catalog);
        if let Some(before) = self.metadata_log.layout_before(&metadata).cloned() {
            self.check_lost_disks(&before, &metadata.layout)?;
            self.count(if before.disks == metadata.layout.disks { "decree" } else { "decree about disks" });
        }
        self.metadata_log.on_metadata(&name, &metadata)?;
        if self.metadata_log.is_forked || self.metadata_log.has_lost_version {
            self.void_atomic_history()?;
        }
        self.follow_members(node, &metadata)?;
        if self.options.stand_ins > 0 {
            self.check_scope_of_disk(node)?;
        }
        let check = self.kinds.on_catalog(&name, &metadata.catalog, self.options.copies_permille > 0);
        Exemption::MetadataLost
            .excuse(check, self.metadata_log.is_forked || self.metadata_log.has_lost_version)
    }
}
