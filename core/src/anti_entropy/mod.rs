//! Anti-entropy: silent differences between replicas are found and repaired, always (R10).
//!
//! ```text
//!   a write ─▶ its leaf, in the same batch                            leaf, tree, upkeep, rescans, lost_leaves
//!   a period ─▶ a round with a peer ─▶ root ─▶ branches ─▶ leaves     schedule, shared, groups, roots, round
//!            ─▶ keys of the slots that differ ─▶ who lacks what       slot_work, compare, twigs
//!            ─▶ raw states to the side that lacks them, at a pace     take
//!   a peer's question ─▶ an answer                                    exchange, answer
//!   how many keys? ─▶ tallies of leaves, or heads                     counting
//! ```
//!
//! The tree of a keyspace stands over all slots, whoever holds them; with each peer the sums of those slots are compared that
//! both hold, so a change of the layout rebuilds nothing. In: writes, time, peers' messages, pages of scans. Out:
//! leaves, messages, states taken in as replication takes them. Absent: what a state means, which is `version`'s; values, which the `scrub` compares.

mod answer;
mod compare;
mod counting;
mod groups;
mod lost_leaves;
mod rescans;
mod roots;
mod round;
mod schedule;
mod shared;
mod slot_work;
mod take;
mod tree;
mod twigs;
mod upkeep;

pub use crate::leaf;
pub use crate::message::exchange::Exchange;
pub use crate::stretch::Stretch;
pub use schedule::RepairView;
pub(crate) use upkeep::TreeWrite;

use crate::budget::Budget;
use crate::config::Config;
use crate::event::{Record, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::placement::Placement;
use crate::target::Target;
use crate::turn::{self, Owner, Tasks, Turn};
use crate::version::KeyState;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// What a node knows of its own data and of others'.
#[derive(Default)]
pub(crate) struct AntiEntropy {
    trees: BTreeMap<KeyspaceId, tree::Tree>,
    /// Leaves have been read from the disk; until then none is fresh.
    loaded: bool,
    /// No node will go back to a release that cannot read a leaf with a tally. Until then tallies are in memory alone.
    stores_tallies: bool,
    /// Counts that wait for the disk.
    counting: usize,
    /// Storage keys of leaves that could not be read at the start: ranges.
    lost_leaves: Vec<(Bytes, Bytes)>,
    rescans: rescans::Rescans,
    twigs: twigs::Twigs,
    shared: shared::Shared,
    roots: BTreeMap<KeyspaceId, roots::KnownRoots>,
    /// When the next round is due.
    round_at: Millis,
    /// When an operator asked for all to be compared.
    wanted_since: Option<Millis>,
    /// When each peer was last asked.
    asked: BTreeMap<NodeId, Millis>,
    /// This node's own round.
    round: Option<round::RepairRound>,
    takings: take::Takings,
    /// Scans under way for peers.
    serving: usize,
    proofs: schedule::Proofs,
    /// States that wait for the budget.
    outbox: VecDeque<(NodeId, Exchange)>,
    budget: Budget,
    /// Of own heads that are read again.
    scan_budget: Budget,
    /// What it waits for from storage.
    tasks: Tasks<Task>,
    asks: Vec<Ask>,
}

/// What an answer of storage is for.
enum Task {
    /// Leaves of all trees, at the start.
    Leaves { to: Bytes },
    /// Which slots have keys, of leaves that cannot be read.
    LostLeaves(lost_leaves::LostLeaves),
    /// The keys of leaves that are stale: which page, and where its range ends.
    Leaf(upkeep::Rescan, (twigs::PageNumber, Bytes)),
    /// Heads for a count: which page, and where its range ends.
    Count(Box<(counting::Counting, counting::Reading)>, (twigs::PageNumber, Bytes)),
    /// A leaf is being written: as a rescan found it, or with a range that the scrub writes anew.
    Settled(TreeWrite),
    /// Own keys of a slot that differs from a peer's.
    Work { id: OpId, scan: slot_work::WorkScan },
    /// Own keys that a peer asks about.
    Keys(answer::KeysAsked),
    /// Own states that a peer asks for.
    States(answer::StatesAsked),
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::AntiEntropy;
}

/// What this room wants of others.
#[expect(clippy::large_enum_variant, reason = "nearly all asks are of the large one")]
pub(crate) enum Ask {
    /// Take in a state that came from a peer, as replication does, and say [`AntiEntropy::taken`] once it is durable.
    TakeIn { from: NodeId, target: Target, state: KeyState, record: Record, batch: OpId },
    /// This node's disk holds what the others hold (R17).
    Refilled,
}

impl AntiEntropy {
    /// What it asks of others since this was last called.
    pub(crate) fn asks(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.asks)
    }

    /// A page that this room had asked for has come, or why there is none.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Leaves { to }) => self.leaves_scanned(turn, place, to, result),
            Some(Task::LostLeaves(lost)) => self.lost_leaves_scanned(turn, lost, result),
            Some(Task::Leaf(rescan, page)) => self.leaf_scanned(turn, place, rescan, page, result),
            Some(Task::Count(count, page)) => self.count_scanned(turn, *count, page, result),
            Some(Task::Work { id, scan }) => self.work_scanned(turn, place, id, scan, result),
            Some(Task::Keys(asked)) => self.keys_scanned(turn, asked, result),
            Some(Task::States(asked)) => self.states_read(turn, asked, result),
            Some(Task::Settled(_)) | None => {}
        }
    }

    /// A write of this room's own is done.
    pub(crate) fn stored(&mut self, config: &Config, ticket: Ticket, is_ok: bool) {
        if let Some(Task::Settled(write)) = self.tasks.remove(ticket) {
            self.written(config, write, is_ok);
        }
    }

    /// A leaf is part of another room's write, of which [`AntiEntropy::stored`] will tell.
    pub(crate) fn is_written_under(&mut self, ticket: Ticket, write: TreeWrite) {
        self.tasks.share(ticket, Task::Settled(write));
    }
}

#[cfg(test)]
mod anti_entropy_test;
#[cfg(test)]
mod door_test;
#[cfg(test)]
mod large_partition_test;
#[cfg(test)]
mod refill_cost_test;
#[cfg(test)]
mod replaced_disk_test;
