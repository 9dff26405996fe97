//! One key with work under way: its draft, the jobs that wait for the draft, and what the key itself waits for.
//!
//! Three things go on side by side, each with a state of its own: the draft ([`Phase`]), at most one call of the plugin
//! ([`Call`], [`Grace`]), and any number of batches on their way to the disk. Absent: what is done next (the file above).

use super::jobs::{Completion, Jobs};
use super::sorting::Sorting;
use crate::draft::{Applying, Draft, Home, Phase};
use crate::id::{Millis, OpId, Ticket};
use crate::leaf::Share;
use crate::target::Target;
use crate::version::DotSet;
use bytes::Bytes;
use std::collections::VecDeque;

/// See the head of this file.
pub(super) struct ActiveKey {
    /// The key's name among the active keys.
    pub(super) name: Bytes,
    pub(super) draft: Draft,
    /// What the key adds to its leaf, as read or as of the last batch. None: the key was not read.
    pub(super) share: Option<Share>,
    pub(super) jobs: Jobs,
    /// Operations that wait for the plugin to be free.
    pub(super) operations: VecDeque<OpId>,
    pub(super) call: Option<Call>,
    pub(super) grace: Grace,
    /// The search for the operand that makes a join fail.
    pub(super) sorting: Option<Sorting>,
    /// These wait for the next batch, or for the last one if there is nothing to write.
    pub(super) completions: Vec<Completion>,
    /// How many batches are on their way to the disk.
    pub(super) batches: u32,
    pub(super) last_batch: Option<Ticket>,
}

/// Whether a changed state waits a moment for the join of its operands before it goes to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grace {
    /// The state will wait for the next join.
    Offered,
    /// The state waits now, and so do all jobs.
    Running,
    /// A join came too late: no state waits again while the key stays active.
    Spent,
}

/// A call of the plugin that is not answered yet.
pub(super) struct Call {
    pub(super) id: OpId,
    pub(super) about: About,
    /// The epoch of the policy for which the answer holds.
    pub(super) epoch: u64,
    /// When the grace ends, or else when the call is given up.
    pub(super) until: Millis,
}

/// What a call is about.
pub(super) enum About {
    /// May this operand be joined?
    Validate(DotSet),
    /// The join of these operands.
    Join(Vec<DotSet>),
    /// The state after an operation.
    Apply(Box<Applying>),
}

impl Call {
    /// The operation that the plugin was asked to apply.
    pub(super) fn applying(&self) -> Option<&Applying> {
        match &self.about {
            About::Apply(applying) => Some(applying),
            About::Validate(_) | About::Join(_) => None,
        }
    }
}

impl ActiveKey {
    pub(super) fn new(name: Bytes, draft: Draft) -> ActiveKey {
        ActiveKey {
            name,
            draft,
            share: None,
            jobs: Jobs::default(),
            operations: VecDeque::new(),
            call: None,
            grace: Grace::Offered,
            sorting: None,
            completions: Vec::new(),
            batches: 0,
            last_batch: None,
        }
    }

    /// A register is active only for the moment in which its batch is made, and never among the active keys.
    pub(super) fn of_register(target: Target, home: Home) -> ActiveKey {
        ActiveKey::new(Bytes::new(), Draft::of_register(target, home))
    }

    pub(super) fn has_work(&self) -> bool {
        !self.jobs.is_empty() || !self.operations.is_empty()
    }

    /// Nothing is left to do or to wait for: the active key can be forgotten.
    pub(super) fn is_idle(&self) -> bool {
        self.draft.phase() != Phase::Reading && self.call.is_none() && self.batches == 0 && !self.has_work()
    }
}
