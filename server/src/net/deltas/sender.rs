//! Computes the deltas of a link, and decides which bases both of its ends keep.

use super::bases::Bases;
use super::pool::Pool;
use super::{PARTS_BYTES_MAX, Parts, Subject};
use merganser_core::base::delta;
use merganser_proto::internal::v1::Delta;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long an unused base is kept if it is on trial, and if it was itself sent as a delta.
pub(super) const TRIAL_LIFETIME: Duration = Duration::from_secs(60);
pub(super) const BASE_LIFETIME: Duration = Duration::from_secs(300);
const SWEEP_PERIOD: Duration = Duration::from_secs(10);

struct Usage {
    is_trial: bool,
    expires_at: Instant,
}

pub(crate) struct Sender {
    bases: Bases<Usage>,
    /// What the peer offers to keep. It stays 0 if the peer does not know deltas.
    offered_bytes: usize,
    /// The bases that only the peer still has.
    dropped: BTreeSet<Subject>,
    swept_at: Instant,
}

impl Sender {
    pub(super) fn new(pool: Arc<Pool>) -> Sender {
        Sender {
            bases: Bases::new(pool),
            offered_bytes: 0,
            dropped: BTreeSet::new(),
            swept_at: Instant::now(),
        }
    }

    /// Returns the entry for the message at `index` if it becomes a base. If the entry has a state, it replaces the
    /// message. The entry must reach the peer, so this is called for a frame and not for a queued message.
    pub(crate) fn encode(
        &mut self,
        index: u32,
        subject: Subject,
        parts: &Parts,
        now: Instant,
    ) -> Option<Delta> {
        if parts.size_bytes() > self.bytes_max().min(PARTS_BYTES_MAX) {
            return None;
        }
        let mut entry = Delta { message: index, subject, ..Delta::default() };
        if let Some((base, usage)) = self.bases.remove(subject) {
            self.dropped.insert(subject);
            if let Some(state) = parts.state.delta_from(base.state.raw()) {
                entry.state = state;
                entry.head = delta::between(&base.head, &parts.head);
                entry.checksum = parts.checksum();
                if usage.is_trial {
                    self.bases.pool.refund_trial(base.size_bytes());
                }
            }
        }
        let is_trial = entry.state.is_empty();
        if is_trial && !self.bases.pool.take_trial(parts.size_bytes(), now) {
            return None;
        }
        let expires_at = now + if is_trial { TRIAL_LIFETIME } else { BASE_LIFETIME };
        if !self.bases.insert(subject, parts.to_base(), Usage { is_trial, expires_at }) {
            return None;
        }
        self.dropped.remove(&subject);
        Some(entry)
    }

    /// Ends a frame, and returns the bases that the peer must drop after it.
    pub(crate) fn end_frame(&mut self, now: Instant) -> Vec<Subject> {
        self.evict(now);
        std::mem::take(&mut self.dropped).into_iter().collect()
    }

    /// Applies an offer at once, because the next one may undo it.
    pub(crate) fn on_offer(&mut self, bytes: u32) {
        self.offered_bytes = bytes as usize;
        self.evict(Instant::now());
    }

    fn bytes_max(&self) -> usize {
        self.offered_bytes.min(self.bases.share())
    }

    /// Drops the bases that have expired, and those that expire next if there are too many.
    fn evict(&mut self, now: Instant) {
        let mut bytes_max = self.bytes_max();
        if self.bases.bytes() > bytes_max {
            // Trials usually expire first. Without spare room, none of them would live until its next edit.
            bytes_max -= bytes_max / 8;
        } else if now < self.swept_at + SWEEP_PERIOD {
            return;
        }
        self.swept_at = now;
        let mut order: Vec<_> =
            self.bases.notes().map(|(subject, usage)| (usage.expires_at, subject)).collect();
        order.sort_unstable();
        for (expires_at, subject) in order {
            if expires_at > now && self.bases.bytes() <= bytes_max {
                break;
            }
            self.bases.remove(subject);
            self.dropped.insert(subject);
        }
    }
}
