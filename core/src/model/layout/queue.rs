//! The queue of membership changes that wait for the one in progress.
//!
//! ```text
//!   commit --queue ─▶ validated on the projected members ─▶ waits ─▶ validated again ─▶ begins, or is refused
//! ```
//!
//! The queue holds edits rather than layouts, because a disk may be lost or a candidate may leave while they
//! wait. The rebalancer starts the next change.

use super::{Edit, Layout, MoveRecord, PlanDigest};
use crate::base::id::Millis;

/// Maximum number of queued changes.
pub(super) const QUEUED_MAX: usize = 8;
/// Maximum number of edits in a queued change. The queue is part of every member's metadata.
pub(crate) const QUEUED_EDITS_MAX: usize = 128;

/// A queued membership change.
#[derive(Clone, Debug, PartialEq)]
pub struct Queued {
    /// The edits, as they were previewed.
    pub edits: Vec<Edit>,
    /// The change keeps this record when it begins.
    pub record: MoveRecord,
}

impl Layout {
    /// Returns the change in progress and then the queued ones.
    pub fn pending(&self) -> impl Iterator<Item = &MoveRecord> {
        self.moving.iter().map(|moving| &moving.record).chain(self.queued.iter().map(|queued| &queued.record))
    }

    /// Returns the layout as it will be when all pending changes have ended.
    pub fn projected(&self) -> Layout {
        let mut layout = self.clone();
        while layout.pending().next().is_some() {
            match layout.moving {
                Some(_) => layout.advance(Millis(0), |_| Vec::new()),
                None => {
                    layout.begin_queued(Millis(0), |layout, edits| layout.edited(edits, Millis(0), |_| None))
                }
            }
        }
        layout
    }

    /// Returns the digest of these edits when queued after the pending changes. Unlike [`Layout::digest_of`],
    /// it stays the same while those advance.
    pub fn digest_behind(&self, edits: &[Edit]) -> PlanDigest {
        let before: Vec<_> = self.pending().map(|record| (record.digest, record.is_aborted)).collect();
        // Edits that are queued again after an abort are a new change, not a retry of the first commit.
        let last = self.ended.first().map(|record| record.digest);
        PlanDigest::of(&format!("{last:?} {before:?} {:?} {edits:?}", self.lost))
    }

    /// Returns the layout with these edits queued. They must be valid on the projected members.
    pub(crate) fn with_queued(&self, edits: &[Edit], at: Millis) -> Result<Layout, String> {
        if edits.iter().any(Edit::is_loss) {
            return Err("`lose` cannot be queued; commit it alone and without --queue".into());
        }
        if edits.len() > QUEUED_EDITS_MAX {
            return Err(format!(
                "a queued change can have at most {QUEUED_EDITS_MAX} edits; divide this one"
            ));
        }
        if self.queued.len() >= QUEUED_MAX {
            return Err(format!(
                "{QUEUED_MAX} changes are queued already; commit this one when the next has begun"
            ));
        }
        let mut next = self.clone();
        next.queued.push(Queued {
            edits: edits.to_vec(),
            record: MoveRecord::new(self.digest_behind(edits), edits, at),
        });
        Ok(next)
    }

    /// Starts the first queued change, or records it as refused. `edited` applies its edits to the layout
    /// without the queue.
    pub(crate) fn begin_queued(
        &mut self,
        at: Millis,
        edited: impl FnOnce(&Layout, &[Edit]) -> Result<Layout, String>,
    ) {
        debug_assert!(self.moving.is_none(), "one change is under way at a time");
        let mut queued = std::mem::take(&mut self.queued).into_iter();
        let Some(Queued { edits, record }) = queued.next() else { return };
        let record = MoveRecord { began: at, since: at, ..record };
        match edited(self, &edits) {
            Ok(begun) => {
                *self = begun;
                self.moving.iter_mut().for_each(|moving| moving.record = record.clone());
            }
            Err(refusal) => self.remember(record.refused(&refusal)),
        }
        self.queued = queued.collect();
    }

    /// Aborts all queued changes for this reason.
    pub(crate) fn clear_queue(&mut self, at: Millis, reason: &str) {
        for Queued { record, .. } in std::mem::take(&mut self.queued) {
            self.remember(MoveRecord { since: at, ..record }.refused(reason));
        }
    }
}
