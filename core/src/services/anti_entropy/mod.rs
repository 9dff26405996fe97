//! Anti-entropy: finds and repairs differences between replicas in the background, using Merkle trees (R10).
//!
//! ```text
//!   a write ─▶ its leaf, in the same batch                           tree, upkeep, rescans, lost_leaves
//!   a timer ─▶ a round with a peer ─▶ root ─▶ branches ─▶ leaves     schedule, shared, groups, roots, round
//!              (in other datacenters, less often)                    datacenters
//!           ─▶ sums of ever smaller parts of a large slot            range_sums, range_digests
//!           ─▶ keys of differing slots ─▶ which side lacks what      slot_work, compare
//!           ─▶ raw states, rate-limited, to the side that lacks them ingest
//!           ─▶ a branch whose slots all count is proven              unproven
//!   a peer's request ─▶ a reply                                      answer
//!   a new disk ─▶ rounds with all peers ─▶ rebuilt ranges            pull, rebuild, rebuild_progress
//!   a key count ─▶ the counts in the leaves, or a scan of heads      counting
//! ```
//!
//! A keyspace's tree covers all slots, whichever nodes hold them. Two nodes compare only the sums of the
//! slots that both hold, so a layout change never rebuilds a tree. Received states are merged like replicated
//! ones. The trees hash causality only; the scrub compares values.

mod answer;
mod compare;
mod counting;
mod datacenters;
mod groups;
mod ingest;
mod lost_leaves;
mod pull;
mod range_digests;
mod range_sums;
mod rebuild;
mod rebuild_progress;
mod rescans;
mod roots;
mod round;
mod schedule;
mod shared;
mod slot_work;
mod tree;
mod unproven;
mod upkeep;

pub use crate::model::leaf;
pub use crate::model::slot_range::SlotRange;
pub use crate::protocol::message::exchange::Exchange;
pub(crate) use rebuild_progress::RebuildProgress;
pub(crate) use schedule::REBUILD_PAUSE_MS;
pub use schedule::RepairView;
pub(crate) use upkeep::TreeWrite;

use crate::base::budget::Budget;
use crate::base::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::cluster::placement::Placement;
use crate::model::config::Config;
use crate::model::rebuilt::RebuiltRanges;
use crate::model::target::Target;
use crate::model::version::KeyState;
use crate::protocol::event::{Record, ScanPage, StorageFailure};
use crate::runtime::step::{self, Component, StepContext, Tasks};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The anti-entropy component: this node's Merkle trees, its current rounds, and the results of past
/// comparisons.
#[derive(Default)]
pub(crate) struct AntiEntropy {
    trees: BTreeMap<KeyspaceId, tree::Tree>,
    /// Whether the leaves have been loaded from disk. Until then, no leaf is fresh.
    loaded: bool,
    /// The number of count requests that are waiting for the disk.
    counting: usize,
    /// The storage key ranges of leaves that could not be read at startup.
    lost_leaves: Vec<(Bytes, Bytes)>,
    rescans: rescans::Rescans,
    range_digests: range_digests::RangeDigests,
    shared: shared::Shared,
    roots: BTreeMap<KeyspaceId, roots::CachedRoots>,
    /// When the next round is due.
    round_at: Millis,
    /// When an operator requested a full repair.
    repair_requested_at: Option<Millis>,
    /// When the last round with each peer began.
    last_round_with: BTreeMap<NodeId, Millis>,
    /// The last complete round with each peer in another datacenter.
    compared: BTreeMap<NodeId, datacenters::Comparison>,
    /// The rounds that this node started, by peer. There is at most one with each datacenter, except in `pull`.
    rounds: BTreeMap<NodeId, round::RepairRound>,
    pull: pull::Pull,
    ingests: ingest::Ingests,
    /// The number of scans in flight for peers.
    serving: usize,
    proofs: schedule::Proofs,
    /// Messages and reads that are waiting for the rate limit.
    outbox: VecDeque<schedule::Paced>,
    budget: Budget,
    /// The rate limit for rescanning local heads.
    scan_budget: Budget,
    /// Pending storage operations.
    tasks: Tasks<Task>,
    actions: Vec<Action>,
}

/// The purpose of a pending storage operation.
enum Task {
    /// Loads the leaves of all trees at startup.
    Leaves { to: Bytes },
    /// Finds out which slots with unreadable leaves contain keys.
    LostLeaves(lost_leaves::LostLeaves),
    /// Rescans the keys of stale leaves. Holds the page number and the end of the page's range.
    Leaf(upkeep::Rescan, (range_digests::PageNumber, Bytes)),
    /// Reads heads for a count. Holds the page number and the end of the page's range.
    Count(Box<(counting::Counting, counting::Reading)>, (range_digests::PageNumber, Bytes)),
    /// Reads heads to add up a range. Holds the page number and the end of the page's range.
    Sum(Box<range_sums::Summing>, (range_digests::PageNumber, Bytes)),
    /// Writes a leaf, either as the result of a rescan or together with a range that the scrub rewrites.
    Settled(TreeWrite),
    /// Reads the local keys of slots that differ from a peer's.
    Work { id: OpId, scan: slot_work::WorkScan },
    /// Reads local keys for a peer's request.
    Keys(answer::KeysRequest),
    /// Reads local states for a peer's request.
    States(answer::StatesRequest),
}

impl step::Task for Task {
    const COMPONENT: Component = Component::AntiEntropy;
}

/// A follow-up action that `Node` carries out for anti-entropy.
#[expect(clippy::large_enum_variant, reason = "nearly all actions are of the large variant")]
pub(crate) enum Action {
    /// Merge a state received from a peer, as replication does, and call [`AntiEntropy::on_ingested`] once it
    /// is durable.
    Ingest { from: NodeId, target: Target, state: KeyState, record: Record, batch: OpId },
    /// The rebuild is complete: this node's disk holds what the other replicas hold (R17).
    Rebuilt,
    /// These ranges are rebuilt so far.
    RangesRebuilt(Arc<RebuiltRanges>),
}

impl AntiEntropy {
    /// Returns the actions queued since the last call.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Handles the result of a scan that this component started.
    pub(crate) fn scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        match self.tasks.remove(ticket) {
            Some(Task::Leaves { to }) => self.leaves_scanned(ctx, place, to, result),
            Some(Task::LostLeaves(lost)) => self.lost_leaves_scanned(ctx, lost, result),
            Some(Task::Leaf(rescan, page)) => self.leaf_scanned(ctx, place, rescan, page, result),
            Some(Task::Count(count, page)) => self.count_scanned(ctx, *count, page, result),
            Some(Task::Sum(summing, page)) => self.sum_scanned(ctx, place, summing, page, result),
            Some(Task::Work { id, scan }) => self.work_scanned(ctx, place, id, scan, result),
            Some(Task::Keys(asked)) => self.keys_scanned(ctx, asked, result),
            Some(Task::States(asked)) => self.states_read(ctx, asked, result),
            Some(Task::Settled(_)) | None => {}
        }
    }

    /// Handles the completion of a write that this component submitted.
    pub(crate) fn stored(&mut self, config: &Config, ticket: Ticket, is_ok: bool) {
        if let Some(Task::Settled(write)) = self.tasks.remove(ticket) {
            self.written(config, write, is_ok);
        }
    }

    /// Registers a leaf write that is part of another component's batch. [`AntiEntropy::stored`] reports its
    /// outcome.
    pub(crate) fn track_shared_write(&mut self, ticket: Ticket, write: TreeWrite) {
        self.tasks.share(ticket, Task::Settled(write));
    }
}

#[cfg(test)]
mod anti_entropy_test;
#[cfg(test)]
mod component_test;
#[cfg(test)]
mod large_partition_test;
#[cfg(test)]
mod rebuild_cost_test;
#[cfg(test)]
mod replaced_disk_test;
#[cfg(test)]
mod unproven_test;
