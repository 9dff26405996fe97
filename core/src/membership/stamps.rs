//! The stamps that this node issues, and the highest stamp of any register on its disk and on those of the members.
//!
//! The highest stamp travels with gossip. A bound above that stamp is kept on the disk (`records`), and outlives a boot. In:
//! stamps of registers that are stored here. Out: new stamps; whether some stamp is far ahead. Absent: what a write does about a
//! stamp that is far ahead (`writes::look`).

use super::Membership;
use crate::event::WriteOp;
use crate::id::Millis;
use crate::mutant::Mutant;
use crate::version::Stamp;

/// The disk is told of stamps before they come, so that few writes have to tell it.
const TOLD_AHEAD_MS: u64 = 2_000;

/// What the disk says of the stamps of its registers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StampBound {
    /// None is higher.
    pub(super) until_ms: u64,
    /// That is on the disk, or will be before any register that is written from now on.
    is_kept: bool,
}

impl Membership {
    /// A stamp for something that is written at `wall`, above `after`.
    pub(crate) fn issue_stamp(&mut self, wall: Millis, after: Stamp) -> Stamp {
        self.clock.issue(wall, after)
    }

    /// Whether this node or another member has stored a register that is stamped far ahead of `wall`.
    pub(crate) fn knows_stamp_ahead(&self, wall: Millis) -> bool {
        let is_ahead = |millis| Stamp { millis, logical: 0 }.is_far_ahead(wall);
        self.clock.highest().is_far_ahead(wall) || self.peers.values().any(|peer| is_ahead(peer.stamped_ms))
    }

    /// A register is about to be stored here; what the disk must be told in the same batch.
    pub(crate) fn register_stamped(&mut self, stamp: Stamp) -> Option<WriteOp> {
        if !self.mutant(Mutant::ClockAlone) {
            self.clock.sees(stamp);
        }
        // Until what it says of the members has been read, the record cannot be written anew.
        let may_write = self.arrival.has_read();
        let bound = &mut self.stamp_bound;
        if bound.is_kept && stamp.millis <= bound.until_ms {
            return None;
        }
        bound.until_ms = bound.until_ms.max(stamp.millis.saturating_add(TOLD_AHEAD_MS));
        bound.is_kept = may_write;
        may_write.then(|| self.stamp_bound_op())
    }

    /// A write has failed: it may have been the one that told the disk.
    pub(crate) fn stamp_bound_may_be_lost(&mut self) {
        self.stamp_bound.is_kept = false;
    }

    /// What the disk said before this boot.
    pub(super) fn stamp_bound_read(&mut self, until_ms: u64) {
        let bound = &mut self.stamp_bound;
        bound.until_ms = bound.until_ms.max(until_ms);
        self.clock.sees(Stamp { millis: until_ms, logical: u32::MAX });
    }
}
