//! The chain of documents under watch: what nodes write, vote and obey is shown to C25 and C31.
//!
//! In: writes, votes and notices of nodes. Out: checks. Absent: what must hold (`properties`); who changes what (`operators`).

use super::world::World;
use crate::properties::{Check, c31_one_chain};
use merganser_core::event::WriteOp;
use merganser_core::id::DiskId;
use merganser_core::layout::Ledger;
use merganser_core::message::{Agreement, Message};
use merganser_core::storage_key;

impl World {
    /// A node writes a batch, which may hold its votes.
    pub(super) fn note_votes(&mut self, node: usize, ops: &[WriteOp]) {
        let machine = &self.machines[node];
        if let (Some(WriteOp::Put { key, .. }), Some(process)) = (ops.last(), &machine.process)
            && *key == storage_key::journal()
        {
            let is_copy = machine.is_rolled_back || node == self.machines.spare();
            self.chain.on_written(machine.id, process.node.ledger(), is_copy);
        }
    }

    /// A node sends a message, which may be a vote. A disk that cannot be read just now is not judged.
    pub(super) fn judge_vote(&self, node: usize, message: &Message) -> Check {
        let Message::Agreement(Agreement::Vote { base, ballot, disk, vote }) = message else {
            return Ok(());
        };
        let Some(stored) = self.stored_ledger(node, *disk) else { return Ok(()) };
        c31_one_chain::on_vote(&self.machines[node].name, stored, *base, *ballot, vote)
    }

    fn stored_ledger(&self, node: usize, disk: DiskId) -> Option<Ledger> {
        let body = |key: bytes::Bytes| Some(self.read_now(node, &key).ok()??.body);
        let (document, journal) = body(storage_key::document()).zip(body(storage_key::journal()))?;
        Some(Ledger::open(Some(document), Some(journal), &[], disk).expect("C31: a stored ledger opens"))
    }

    /// Whether two disks hold the keyspaces, where there are two members. A node obeys a document that its full disk has refused.
    pub(super) fn is_catalog_replicated(&self) -> bool {
        let stored = (0..self.machines.len()).filter_map(|node| self.stored_ledger(node, DiskId(0)));
        let copies = stored.filter(|ledger| !ledger.document().catalog.keyspaces.is_empty()).count();
        copies >= self.machines.inside().count().min(2)
    }

    /// A node has learned a document.
    pub(super) fn judge_document(&mut self, node: usize) -> Check {
        let Some(process) = &self.machines[node].process else { return Ok(()) };
        let (document, name) = (process.node.document().clone(), self.machines[node].name.clone());
        self.learn_context_keys(&document.catalog);
        if let Some(before) = self.chain.layout_before(&document).cloned() {
            self.judge_lost(&before, &document.layout)?;
            self.count(if before.disks == document.layout.disks { "decree" } else { "decree about disks" });
        }
        self.chain.on_document(&name, &document)?;
        self.follow_members(node, &document)?;
        if self.options.stand_ins > 0 {
            self.judge_scope_of_disk(node)?;
        }
        if self.chain.is_forked { Ok(()) } else { self.kinds.on_catalog(&name, &document.catalog) }
    }
}
