//! While a chunk is ingested, no key of its slots is loaded: a draft would not know of what comes beneath it.
//!
//! Work on such a key waits. A state that nobody waits for is dropped, so that a hot key comes to rest; the pass of the change finds it. In:
//! slots. Out: whether their keys are at rest. Absent: registers, which are written unread.

use super::{ActiveKey, Neighbours, Replica};
use crate::draft::{Home, Phase};
use crate::id::{KeyspaceId, OpId};
use crate::ring::Slot;
use crate::target::Target;
use crate::turn::Turn;
use bytes::Bytes;
use std::sync::Arc;

fn lies_in(slots: &[(KeyspaceId, Slot)], target: &Target) -> bool {
    slots.binary_search(&(target.entry.id, target.token.slot())).is_ok()
}

impl Replica {
    /// No key of these slots, which are in order, is loaded from now on.
    pub(crate) fn hold_back(&mut self, import: OpId, slots: Arc<[(KeyspaceId, Slot)]>) {
        self.held_back.insert(import, slots);
    }

    pub(super) fn is_held_back(&self, target: &Target) -> bool {
        self.held_back.values().any(|slots| lies_in(slots, target))
    }

    fn held_back_for(&self, import: OpId) -> impl Iterator<Item = &ActiveKey> {
        let slots = self.held_back.get(&import).map_or(&[][..], |slots| slots);
        let own = self.active.values().filter(|active| active.draft.home == Home::Object);
        own.filter(move |active| lies_in(slots, &active.draft.target)).map(|active| &**active)
    }

    /// Whether no key of an import's slots is loaded any more.
    pub(crate) fn is_at_rest(&self, import: OpId) -> bool {
        self.held_back_for(import).all(|active| active.draft.phase() == Phase::Unread && active.batches == 0)
    }

    /// The import is over.
    pub(crate) fn let_through(&mut self, turn: &mut Turn, rooms: &mut impl Neighbours, import: OpId) {
        let waiting: Vec<Bytes> = self.held_back_for(import).map(|active| active.name.clone()).collect();
        self.held_back.remove(&import);
        waiting.iter().for_each(|name| self.work(turn, rooms, name));
    }
}
