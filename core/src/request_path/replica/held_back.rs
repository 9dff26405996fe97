//! Keeps the keys of a chunk's slots from being loaded while the chunk is ingested, because a draft would
//! miss the ingested data.
//!
//! Work on such a key waits. An incoming state that needs no acknowledgement is dropped, so that a hot key
//! becomes idle; a later pass of the membership change repairs it. An `lww` version that needs no draft is
//! unaffected, because it is merged into what is stored.

use super::{ActiveKey, Neighbours, Replica};
use crate::base::id::{KeyspaceId, OpId};
use crate::base::ring::Slot;
use crate::model::target::Target;
use crate::runtime::draft::{Destination, Phase};
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::sync::Arc;

fn lies_in(slots: &[(KeyspaceId, Slot)], target: &Target) -> bool {
    slots.binary_search(&(target.entry.id, target.token.slot())).is_ok()
}

impl Replica {
    /// Stops loading the keys of these slots, which must be sorted.
    pub(crate) fn hold_back(&mut self, import: OpId, slots: Arc<[(KeyspaceId, Slot)]>) {
        self.held_back.insert(import, slots);
    }

    pub(super) fn is_held_back(&self, target: &Target) -> bool {
        self.held_back.values().any(|slots| lies_in(slots, target))
    }

    fn held_back_for(&self, import: OpId) -> impl Iterator<Item = &ActiveKey> {
        let slots = self.held_back.get(&import).map_or(&[][..], |slots| slots);
        let own = self.active.values().filter(|active| active.draft.destination == Destination::Object);
        own.filter(move |active| lies_in(slots, &active.draft.target)).map(|active| &**active)
    }

    /// Returns whether no key in an import's slots is still loaded.
    pub(crate) fn is_quiescent(&self, import: OpId) -> bool {
        self.held_back_for(import).all(|active| active.draft.phase() == Phase::Unread && active.batches == 0)
    }

    /// Resumes the work that an import held back.
    pub(crate) fn release(&mut self, ctx: &mut StepContext, components: &mut impl Neighbours, import: OpId) {
        let waiting: Vec<Bytes> = self.held_back_for(import).map(|active| active.name.clone()).collect();
        self.held_back.remove(&import);
        waiting.iter().for_each(|name| self.work(ctx, components, name));
    }
}
