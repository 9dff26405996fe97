//! Changes that wait for the one under way (E34).
//!
//! ```text
//!   commit --queue ─▶ checked on the members as they will be ─▶ waits ─▶ no change is under way ─▶ checked anew ─▶ begins, or is refused
//! ```
//!
//! The queue holds edits, and no layouts: a disk may be lost or a candidate may go before their turn. In: edits. Out: layouts with a longer
//! or a shorter queue. Absent: who begins the next change (`keyspaces::steward`).

use super::{Edit, Layout, MoveRecord, PlanDigest};
use crate::id::Millis;

/// Changes that wait at a time.
pub(super) const QUEUED_MAX: usize = 8;
/// Edits of one of them: every member keeps the queue in its document.
pub(super) const QUEUED_EDITS_MAX: usize = 128;

/// A change that waits.
#[derive(Clone, Debug, PartialEq)]
pub struct Queued {
    /// As they were previewed.
    pub edits: Vec<Edit>,
    /// The change keeps this record when it begins.
    pub record: MoveRecord,
}

impl Layout {
    /// The changes that are under way or wait, in their order.
    pub fn pending(&self) -> impl Iterator<Item = &MoveRecord> {
        self.moving.iter().map(|moving| &moving.record).chain(self.queued.iter().map(|queued| &queued.record))
    }

    /// The members as they will be when all pending changes have ended.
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

    /// Names these edits behind the pending changes. The name outlasts their phases, which [`Layout::digest_of`] does not.
    pub fn digest_behind(&self, edits: &[Edit]) -> PlanDigest {
        let before: Vec<_> = self.pending().map(|record| (record.digest, record.is_aborted)).collect();
        // Edits that were aborted and are queued again are another change, and no repeat of the first commit.
        let last = self.ended.first().map(|record| record.digest);
        PlanDigest::of(&format!("{last:?} {before:?} {:?} {edits:?}", self.lost))
    }

    /// The layout in which these edits wait. Requires that they can be made on the projected members.
    pub(crate) fn with_queued(&self, edits: &[Edit], at: Millis) -> Result<Layout, String> {
        if edits.iter().any(|edit| matches!(edit, Edit::Lose(_))) {
            return Err("a loss waits for nothing; commit it alone and without --queue".into());
        }
        if edits.len() > QUEUED_EDITS_MAX {
            return Err(format!("a change that waits has at most {QUEUED_EDITS_MAX} edits; divide this one"));
        }
        if self.queued.len() >= QUEUED_MAX {
            return Err(format!(
                "{QUEUED_MAX} changes wait already; commit this one when the next has begun"
            ));
        }
        let mut next = self.clone();
        next.queued.push(Queued {
            edits: edits.to_vec(),
            record: MoveRecord::new(self.digest_behind(edits), edits, at),
        });
        Ok(next)
    }

    /// The first change that waits begins, as `edited` makes it of a layout without a queue; or it ends as refused.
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

    /// No change waits any more.
    pub(crate) fn clear_queue(&mut self, at: Millis) {
        for Queued { record, .. } in std::mem::take(&mut self.queued) {
            self.remember(
                MoveRecord { since: at, ..record }.refused("an operator has aborted it before it began"),
            );
        }
    }
}
