//! Uptime, a point on one boot's monotonic clock, in which request deadlines are expressed.
//!
//! ```text
//!   node ── uptime 1,000 ms ──▶ sender, at its own 70,000 ms                (gossip; Kv.Now)
//!   sender, at 70,500 ms, with a timeout of 3 s ── deadline: uptime 4,500 ms ──▶ node
//! ```
//!
//! A request can be delayed for a long time: in the socket of a paused process, or in a network that
//! retransmits it after a partition. By then its sender has given up and retried on another node. Executing
//! it late would be a second effect, which would supersede everything written since. Each attempt therefore
//! carries a deadline on the receiving node's clock, so no two clocks need to agree. The sender's estimate of
//! that clock lags by at least the message delay, so the deadline errs on the early side. Behind a load
//! balancer, another member may receive the request, and converts the deadline (see `other_boots`).
//!
//! A client's first write to a node costs an extra round trip, in which it reads that clock.
//!
//! The server supplies the uptime from a clock that is never set and that keeps running while the process is
//! paused.

mod other_boots;
mod pauses;

pub(crate) use other_boots::OtherBoots;
pub use pauses::{HEARTBEAT_MS, Pauses};

use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};

/// Two clocks are assumed to drift apart by at most one millisecond in this many.
pub(crate) const DRIFT_ONE_IN: u64 = 1_000;
/// The longest possible timeout. An `until` further ahead is a client error, such as two numbers concatenated
/// as text.
pub const UNTIL_AHEAD_MS_MAX: u64 = 3_600_000;
/// How long an uptime report can outrank later ones. It is limited because a machine may have been frozen
/// together with its clocks.
const REPORT_VALID_MS: u64 = 10_000;

/// A point in time on the monotonic clock of one boot of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uptime {
    /// The random id of the boot.
    pub boot_id: u64,
    /// Milliseconds since the boot.
    pub running_ms: u64,
}

impl Uptime {
    pub(crate) fn put(uptime: Option<Uptime>, b: &mut BytesMut) {
        b.put_u8(u8::from(uptime.is_some()));
        if let Some(uptime) = uptime {
            b.put_u64(uptime.boot_id);
            b.varint(uptime.running_ms);
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Option<Uptime>, Malformed> {
        match r.u8("uptime")? {
            0 => Ok(None),
            1 => Ok(Some(Uptime { boot_id: r.u64("boot id")?, running_ms: r.varint("running")? })),
            _ => Err(Malformed("uptime")),
        }
    }
}

/// A lower bound on a member's uptime.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UptimeEstimate {
    boot_id: u64,
    /// The member's uptime was at least this at `at_ms`.
    running_ms: u64,
    /// This node's uptime when the report arrived.
    at_ms: u64,
}

impl UptimeEstimate {
    /// Records a member's uptime report, received at this node's uptime `at_ms`. A report that was delayed
    /// longer gives a weaker bound, and does not replace a better recent one.
    pub(crate) fn update(known: &mut Option<UptimeEstimate>, boot_id: u64, running_ms: u64, at_ms: u64) {
        let is_better = |known: &UptimeEstimate| {
            known.boot_id == boot_id && at_ms - known.at_ms <= REPORT_VALID_MS && known.at(at_ms) > running_ms
        };
        if !known.as_ref().is_some_and(is_better) {
            *known = Some(UptimeEstimate { boot_id, running_ms, at_ms });
        }
    }

    /// Returns a lower bound on the member's uptime at this node's uptime `at_ms`.
    fn at(&self, at_ms: u64) -> u64 {
        let since = at_ms.saturating_sub(self.at_ms);
        self.running_ms.saturating_add(since - since.div_ceil(DRIFT_ONE_IN))
    }

    /// Returns the member's latest uptime that is certainly not after this node's uptime `at_ms`.
    pub(crate) fn uptime(&self, at_ms: u64) -> Uptime {
        Uptime { boot_id: self.boot_id, running_ms: self.at(at_ms) }
    }
}

#[cfg(test)]
mod uptime_test;
