//! The state of one key that has work in progress.
//!
//! Three things advance independently: the draft ([`Phase`]), at most one plugin call ([`Call`], [`Grace`]),
//! and any number of batches being written. The parent module decides what runs next.

use super::bisect::Bisection;
use super::jobs::{Completion, Jobs};
use crate::base::id::{Millis, OpId, Ticket};
use crate::model::leaf::Share;
use crate::model::target::Target;
use crate::model::version::{DotSet, Siblings};
use crate::runtime::draft::{Applying, Destination, Draft, Phase};
use bytes::Bytes;
use std::collections::VecDeque;

/// A key's draft, its queued jobs, and the plugin call and batches that it waits for.
pub(super) struct ActiveKey {
    /// The key's index in the map of active keys.
    pub(super) name: Bytes,
    pub(super) draft: Draft,
    /// The key's contribution to its Merkle leaf, as read or as of the last batch. `None` if the key was not
    /// read.
    pub(super) share: Option<Share>,
    /// The contribution of an `lww` key before and after its draft is merged into it, if its head is known.
    pub(super) merged_shares: Option<(Share, Share)>,
    /// The siblings of the local copy, as read or as of the last batch, if a write may leave some of them unchanged.
    ///
    /// A change that may have seen any of their dots clears this, and is logged whole. A part can outlive the record
    /// beneath it, if that is damaged, and would then stand beside versions that its write had replaced.
    pub(super) stored: Option<Siblings>,
    pub(super) jobs: Jobs,
    /// Operations that wait for the plugin to be free.
    pub(super) operations: VecDeque<OpId>,
    pub(super) call: Option<Call>,
    pub(super) grace: Grace,
    /// The search for the operand that makes a join fail.
    pub(super) bisection: Option<Bisection>,
    /// Notifications that wait for the next batch, or for the last one if there is nothing to write.
    pub(super) completions: Vec<Completion>,
    /// The number of batches being written.
    pub(super) batches: u32,
    pub(super) last_batch: Option<Ticket>,
}

/// Whether a changed state waits briefly for the join of its operands before it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grace {
    /// The state will wait for the next join.
    Offered,
    /// The state is waiting, and so are all jobs.
    Running,
    /// A join was too slow, so no state waits again while the key stays active.
    Spent,
}

/// A plugin call in flight.
pub(super) struct Call {
    pub(super) id: OpId,
    pub(super) purpose: Purpose,
    /// The policy epoch under which the call was made.
    pub(super) epoch: u64,
    /// When the grace period ends or, outside one, when the call times out.
    pub(super) until: Millis,
}

/// The purpose of a plugin call.
pub(super) enum Purpose {
    /// Validating this operand.
    Validate(DotSet),
    /// Joining these operands. They may be gone when the result arrives, so this has its time of expiry.
    Join(Vec<DotSet>, Option<Millis>),
    /// Applying an operation.
    Apply(Box<Applying>),
}

impl Call {
    /// Returns the operation that the call applies, if any.
    pub(super) fn applying(&self) -> Option<&Applying> {
        match &self.purpose {
            Purpose::Apply(applying) => Some(applying),
            Purpose::Validate(_) | Purpose::Join(..) => None,
        }
    }
}

impl ActiveKey {
    pub(super) fn new(name: Bytes, draft: Draft) -> ActiveKey {
        ActiveKey {
            name,
            draft,
            share: None,
            merged_shares: None,
            stored: None,
            jobs: Jobs::default(),
            operations: VecDeque::new(),
            call: None,
            grace: Grace::Offered,
            bisection: None,
            completions: Vec::new(),
            batches: 0,
            last_batch: None,
        }
    }

    /// Creates a temporary active key for building an `lww` key's batch. It is never put in the map.
    pub(super) fn of_register(target: Target, destination: Destination) -> ActiveKey {
        ActiveKey::new(Bytes::new(), Draft::of_register(target, destination))
    }

    pub(super) fn has_work(&self) -> bool {
        !self.jobs.is_empty() || !self.operations.is_empty()
    }

    /// Returns whether the key has nothing to do or wait for, so that it can be dropped.
    pub(super) fn is_idle(&self) -> bool {
        self.draft.phase() != Phase::Reading && self.call.is_none() && self.batches == 0 && !self.has_work()
    }
}
