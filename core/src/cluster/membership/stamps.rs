//! Issues timestamps, and tracks the highest register timestamp on this node and on each member.
//!
//! The highest timestamp is gossiped. An upper bound on it is stored on disk (`records`), so that it survives
//! a restart. Writes use this to detect timestamps that are far in the future.

use super::Membership;
use crate::base::id::Millis;
use crate::base::mutant::mutant;
use crate::model::version::Stamp;
use crate::protocol::event::WriteOp;

/// How far the stored bound runs ahead of the timestamps, so that few writes have to update it.
const BOUND_MARGIN_MS: u64 = 2_000;

/// The stored upper bound on the timestamps of this disk's registers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StampBound {
    /// No register has a higher timestamp.
    pub(super) until_ms: u64,
    /// Whether the bound is on disk, or will be before any register that is written from now on.
    is_stored: bool,
}

impl Membership {
    /// Issues a timestamp greater than `after` for a write at time `wall`.
    pub(crate) fn issue_stamp(&mut self, wall: Millis, after: Stamp) -> Stamp {
        self.clock.issue(wall, after)
    }

    /// Returns whether this node or another member has stored a register with a timestamp far ahead of
    /// `wall`.
    pub(crate) fn knows_stamp_ahead(&self, wall: Millis) -> bool {
        let is_ahead = |millis| Stamp { millis, logical: 0 }.is_far_ahead(wall);
        self.clock.highest().is_far_ahead(wall) || self.peers.values().any(|peer| is_ahead(peer.stamped_ms))
    }

    /// Notes that a register is about to be stored. Returns the update of the bound, if one must go into the
    /// same batch.
    pub(crate) fn register_stamped(&mut self, stamp: Stamp) -> Option<WriteOp> {
        if !mutant!(self, ClockAlone) {
            self.clock.observe(stamp);
        }
        // The record cannot be rewritten until the members in it have been read.
        let may_write = self.join_state.has_read_records();
        let bound = &mut self.stamp_bound;
        if bound.is_stored && stamp.millis <= bound.until_ms {
            return None;
        }
        bound.until_ms = bound.until_ms.max(stamp.millis.saturating_add(BOUND_MARGIN_MS));
        bound.is_stored = may_write;
        may_write.then(|| self.stamp_bound_op())
    }

    /// Notes that a write failed, which may have been the update of the bound.
    pub(crate) fn stamp_bound_may_be_lost(&mut self) {
        self.stamp_bound.is_stored = false;
    }

    /// Loads the bound that was stored before this boot.
    pub(super) fn stamp_bound_read(&mut self, until_ms: u64) {
        let bound = &mut self.stamp_bound;
        bound.until_ms = bound.until_ms.max(until_ms);
        self.clock.observe(Stamp { millis: until_ms, logical: u32::MAX });
    }
}
