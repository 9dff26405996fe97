//! Reads the head of an `lww` key in a large slot before the key is written, so that its Merkle leaf stays fresh.
//!
//! The write is still a merge, and the head decides only its effect on the leaf. Whenever that effect is in doubt,
//! the write goes ahead and makes the leaf stale, as it does in a small slot.
//!
//! A failed write, an import or the scrub may change the key after its head was read. Each makes the leaf stale, and
//! a stale leaf ignores effects. No rescan settles it while a batch is in flight, and one that does so during the read
//! changes the leaf's generation.
//!
//! A stale leaf of a large slot would cost a rescan for each write. Loading and replacing the key, as other
//! policies do, could overwrite a concurrent merge, and would fail on an unreadable key.
//!
//! Writes to a stale leaf read nothing until a rescan has settled it, which needs a pause in the slot's writes.
//! That rescan is also how a node learns that a slot has become large.

use super::{ActiveKey, Neighbours, Replica, Task};
use crate::base::id::{Dot, NodeId, Ticket};
use crate::model::leaf::Share;
use crate::model::version::{KeyState, Register, Stamp, codec};
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::runtime::draft::Destination;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::cmp::Ordering;

/// Once this many writes wait for one head, they go ahead without it.
const WAITING_MAX: usize = 64;

/// A read of a head, and the writes that wait for it.
pub(super) struct HeadRead {
    ticket: Ticket,
    /// The generation of the leaf when the read began.
    generation: u8,
    /// Each write with its record and the primaries that need a marker. There is at least one.
    waiting: Vec<(ActiveKey, Record, Vec<NodeId>)>,
}

impl HeadRead {
    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.waiting.iter().map(|(_, record, _)| record)
    }

    /// Adds markers for these primaries to the last waiting write.
    pub(super) fn add_markers(&mut self, primaries: &[NodeId]) {
        let (_, _, markers) = self.waiting.last_mut().expect("a head is read for a write");
        for primary in primaries {
            if !markers.contains(primary) {
                markers.push(*primary);
            }
        }
    }
}

/// A key with batches in flight, which another read of its head could miss.
pub(super) struct Merging {
    /// What the key holds after those batches, if that is known.
    winner: Option<Winner>,
    batches: usize,
}

/// The rank of a register's version, and what it adds to its leaf.
#[derive(Clone, Copy)]
struct Winner {
    order: Option<(Stamp, Dot)>,
    share: Share,
}

impl Winner {
    const NONE: Winner = Winner { order: None, share: Share::NONE };

    fn of(key: &[u8], head: &Bytes) -> Option<Winner> {
        let (state, value_bytes) = codec::outline_with_size(head).ok()?;
        // The Paxos state stays whichever version wins.
        let KeyState::Lww(register @ Register { consensus: None, .. }) = &state else { return None };
        Some(Winner { order: register.order(), share: Share::of(key, &state, value_bytes) })
    }

    /// Returns the version that storage keeps, if the heads decide it.
    fn merge(self, other: Winner) -> Option<Winner> {
        match self.order.cmp(&other.order) {
            Ordering::Less => Some(other),
            Ordering::Greater => Some(self),
            // The same write, but one copy may have dropped its expired value.
            Ordering::Equal => (self.share == other.share).then_some(self),
        }
    }
}

impl Replica {
    /// Like [`Replica::submit`], for a write to the local copy of an `lww` key. If it has to wait, `write` is left empty.
    pub(super) fn submit_register(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        write: &mut ActiveKey,
        record: Record,
        markers: &[NodeId],
    ) {
        let target = &write.draft.target;
        let key = &target.storage_key;
        if let Some(merging) = self.merging.get_mut(key) {
            let before = merging.winner;
            merging.winner = before.and_then(|it| it.merge(Winner::of(&target.key, &record.head)?));
            merging.batches += 1;
            write.merged_shares = before.zip(merging.winner).map(|(old, new)| (old.share, new.share));
            return self.submit(ctx, components, write, record, markers);
        }
        if let Some(generation) = components.large_leaf_generation(target)
            && !self.head_reads.contains_key(key)
            && !self.active.contains_key(key)
        {
            let ticket = self.tasks.ticket(ctx, Task::RegisterHead(key.clone()));
            ctx.effects.push(Effect::ReadHead { ticket, key: key.clone() });
            self.head_reads.insert(key.clone(), HeadRead { ticket, generation, waiting: Vec::new() });
        }
        let Some(read) = self.head_reads.get_mut(key) else {
            return self.submit(ctx, components, write, record, markers);
        };
        let (key, empty) = (key.clone(), ActiveKey::of_register(target.clone(), Destination::Object));
        components.gc_markers().touch(&key);
        read.waiting.push((std::mem::replace(write, empty), record, markers.to_vec()));
        if read.waiting.len() >= WAITING_MAX {
            self.forget_head(ctx, components, &key);
        }
    }

    /// Submits the writes that waited for the head at this storage key.
    pub(super) fn register_head_read(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        (ticket, key): (Ticket, Bytes),
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(read) = self.head_reads.get(&key).filter(|read| read.ticket == ticket) else { return };
        let target = &read.waiting[0].0.draft.target;
        let is_current = components.large_leaf_generation(target) == Some(read.generation);
        let winner = match result {
            Ok(Some(record)) => Winner::of(&target.key, &record.head),
            Ok(None) => Some(Winner::NONE),
            Err(_) => None,
        };
        self.submit_waiting(ctx, components, &key, winner.filter(|_| is_current));
    }

    /// Stops relying on the head at this storage key, and submits the writes that wait for it.
    pub(super) fn forget_head(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        key: &Bytes,
    ) {
        if let Some(merging) = self.merging.get_mut(key) {
            merging.winner = None;
        }
        self.submit_waiting(ctx, components, key, None);
    }

    fn submit_waiting(
        &mut self,
        ctx: &mut StepContext,
        components: &mut impl Neighbours,
        key: &Bytes,
        winner: Option<Winner>,
    ) {
        let Some(read) = self.head_reads.remove(key) else { return };
        self.merging.insert(key.clone(), Merging { winner, batches: 0 });
        for (mut write, record, markers) in read.waiting {
            self.submit_register(ctx, components, &mut write, record, &markers);
        }
    }

    /// Records that a batch of the `lww` key with this storage key has completed or failed.
    pub(super) fn register_written(&mut self, key: &Bytes) {
        // A head is read only while its leaf is fresh, and then no batch is in flight that was not counted.
        let Some(merging) = self.merging.get_mut(key) else { return };
        merging.batches -= 1;
        if merging.batches == 0 {
            self.merging.remove(key);
        }
    }
}
