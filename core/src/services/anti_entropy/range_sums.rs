//! Adds up the keys of a range in parts, so that two replicas can find where a large slot differs without listing
//! its keys.
//!
//! ```text
//!   AskParts ─▶ the responder splits the range into parts of about equal size, and adds up each
//!   Parts    ─▶ the initiator adds up its own keys between the same bounds ─▶ slot_work compares the sums
//! ```
//!
//! Both sides take what they can from `range_digests`, and read the other heads under the rate limit.

use super::range_digests::{PageNumber, RangeDigest, Shares};
use super::round::TIMEOUT_FACTOR;
use super::schedule::Paced;
use super::upkeep::{PAGE_BYTES, PAGE_RECORDS, SCAN_COST_BYTES, head_bytes, shares_of};
use super::{AntiEntropy, Task};
use crate::base::id::{Millis, NodeId, OpId};
use crate::cluster::placement::Placement;
use crate::model::leaf::Total;
use crate::protocol::event::{ScanPage, StorageFailure};
use crate::protocol::message::exchange::{Exchange, PARTS_MAX, Part};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;

/// A range that is being added up.
pub(crate) struct Summing {
    /// `from..to` is what remains.
    from: Bytes,
    to: Bytes,
    /// The consecutive parts before `from`. The last one may still grow.
    parts: Vec<RangeDigest>,
    purpose: Purpose,
}

enum Purpose {
    /// Answers a peer. A part is closed once it has `part_keys` keys. At `reply_at`, the reply is sent with what
    /// has been read, so that the request does not time out.
    Answer { peer: NodeId, op: OpId, part_keys: usize, reply_at: Millis },
    /// Compares with a peer's parts, for a slot work.
    Compare { work: OpId, theirs: Vec<Part> },
}

impl Summing {
    /// Prepares the reply to a request for the parts of a nonempty range.
    pub(super) fn answering(
        ctx: &StepContext,
        peer: NodeId,
        op: OpId,
        (from, to): (Bytes, Bytes),
    ) -> Summing {
        let reply_at = ctx.now.after(TIMEOUT_FACTOR * ctx.config.timeout_ms / 2);
        Summing { from, to, parts: Vec::new(), purpose: Purpose::Answer { peer, op, part_keys: 1, reply_at } }
    }

    /// Prepares the comparison with a peer's parts. Returns `None` unless they divide a prefix of the range.
    pub(super) fn comparing(work: OpId, (from, end): (&Bytes, &Bytes), theirs: Vec<Part>) -> Option<Summing> {
        let to = theirs.last()?.to.clone();
        if theirs[0].to <= *from || to > *end || !theirs.is_sorted_by(|one, next| one.to < next.to) {
            return None;
        }
        Some(Summing {
            from: from.clone(),
            to,
            parts: Vec::new(),
            purpose: Purpose::Compare { work, theirs },
        })
    }

    /// Returns the bound that the next page must not cross.
    fn next_bound(&self) -> &Bytes {
        match &self.purpose {
            Purpose::Answer { .. } => &self.to,
            Purpose::Compare { theirs, .. } => {
                theirs.iter().find(|part| part.to > self.from).map_or(&self.to, |part| &part.to)
            }
        }
    }

    /// Adds the keys from `self.from` to the end of `piece`.
    fn add(&mut self, piece: RangeDigest) {
        self.from = piece.to.clone();
        match &mut self.purpose {
            Purpose::Compare { theirs, .. } => {
                append(&mut self.parts, piece, |last| theirs.iter().all(|part| part.to != last.to));
            }
            Purpose::Answer { part_keys, .. } => {
                append(&mut self.parts, piece, |last| last.keys < *part_keys);
                // The number of keys is not known in advance, so the parts grow as they are found.
                while self.parts.len() > PARTS_MAX {
                    *part_keys *= 2;
                    for part in std::mem::take(&mut self.parts) {
                        append(&mut self.parts, part, |last| last.keys < *part_keys);
                    }
                }
            }
        }
    }
}

/// Adds a piece to the last part if that is open, and as a new part otherwise.
fn append(parts: &mut Vec<RangeDigest>, piece: RangeDigest, is_open: impl Fn(&RangeDigest) -> bool) {
    if let Some(last) = parts.last_mut()
        && is_open(last)
    {
        last.total.join(piece.total);
        last.keys += piece.keys;
        last.to = piece.to;
    } else {
        parts.push(piece);
    }
}

impl AntiEntropy {
    /// Adds the cached digests that come next, and reads the page after them.
    pub(super) fn read_to_sum(&mut self, ctx: &mut StepContext, mut summing: Box<Summing>) {
        if let Purpose::Compare { work, .. } = summing.purpose
            && self.peer_of_work(work).is_none()
        {
            return;
        }
        let (from, bound) = (summing.from.clone(), summing.next_bound().clone());
        let (number, (from, to)) =
            self.range_digests.next_page((&from, &bound), |_, known| summing.add(known.clone()));
        self.budget.spend(SCAN_COST_BYTES);
        let page = PageSize::heads(PAGE_RECORDS, PAGE_BYTES);
        self.tasks.scan(ctx, Task::Sum(summing, (number, to.clone())), (from, to), page);
    }

    /// Handles a page of heads of a range that is being added up.
    pub(super) fn sum_scanned(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        mut summing: Box<Summing>,
        (number, to): (PageNumber, Bytes),
        result: Result<ScanPage, StorageFailure>,
    ) {
        let mut shares = None;
        if let Ok(page) = result {
            self.budget.spend(head_bytes(&page));
            let (keys, is_whole) = shares_of(ctx, page.entries);
            if is_whole && page.damaged.is_empty() {
                // A peer's part may be smaller than a page.
                let is_in_large_slot = page.next.is_some() || keys.len() as u64 > ctx.config.large_slot_keys;
                shares = Some(Shares { keys, is_in_large_slot, to: page.next.unwrap_or(to) });
            }
        }
        let Some(shares) = shares else {
            // A sum over only the readable keys would prove nothing. Without parts, the keys are listed.
            self.range_digests.read(number, None);
            return self.summed(ctx, place, summing.purpose, Vec::new());
        };
        for (index, (_, share)) in shares.keys.iter().enumerate() {
            let to = shares.keys.get(index + 1).map_or(&shares.to, |(next, _)| next).clone();
            summing.add(RangeDigest { to, total: Total::from(*share), keys: 1 });
        }
        if shares.keys.is_empty() {
            summing.add(RangeDigest { to: shares.to.clone(), total: Total::default(), keys: 0 });
        }
        self.range_digests.read(number, Some(shares));
        let is_late = matches!(summing.purpose, Purpose::Answer { reply_at, .. } if reply_at <= ctx.now);
        if summing.from < summing.to && !is_late {
            return self.pace(ctx, Paced::Sum(summing));
        }
        let Summing { purpose, parts, .. } = *summing;
        self.summed(ctx, place, purpose, parts);
    }

    fn summed(&mut self, ctx: &mut StepContext, place: &Placement, purpose: Purpose, own: Vec<RangeDigest>) {
        match purpose {
            Purpose::Answer { peer, op, .. } => {
                self.serving = self.serving.saturating_sub(1);
                let part = |own: RangeDigest| Part { to: own.to, sum: own.total.sum, keys: own.keys as u64 };
                let parts = own.into_iter().map(part).collect();
                self.send_charged(ctx, peer, Exchange::Parts { op, parts });
            }
            Purpose::Compare { work, theirs } => {
                self.compare_parts(ctx, work, &own, &theirs);
                self.advance_rounds(ctx, place);
            }
        }
    }
}
