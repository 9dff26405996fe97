//! Tracks a node's monotonic clock, so that write deadlines can be expressed in the node's own time.
//!
//! A request can be delayed in the network or in the socket of a paused node. The client then abandons it and
//! retries elsewhere, and if the original were applied late, the write would take effect twice. Each write
//! therefore carries a deadline on the clock of the receiving node, which the client learns from `Now`. The
//! estimate errs on the early side, by at most the latency of that reply. Wall clocks are not used, because
//! they need not agree.

use merganser_proto::v1;
use std::time::Duration;
use tokio::time::Instant;

/// How long a clock reading is used before it is refreshed. Clocks drift apart by at most a few milliseconds
/// in this time.
const FRESH_FOR: Duration = Duration::from_secs(30);
/// How long a clock reading remains usable if it cannot be refreshed.
const KNOWN_FOR: Duration = Duration::from_secs(300);

/// A reading of a node's clock, and the local time at which it arrived.
///
/// `cancels_duplicate_operations` is one flag for all keyspaces, because a list would enlarge the reply to every probe.
/// It is also false until the node has loaded an uploaded module, and a change shows only in the next reading.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeTime {
    reading: v1::Moment,
    /// When the reading arrived, on the client's clock.
    at: Instant,
    pub(crate) heeds_store_by: bool,
    pub(crate) cancels_duplicate_operations: bool,
}

impl NodeTime {
    /// Records a reading that has just arrived. Returns `None` if the reply has none.
    pub(crate) fn new(reply: v1::NowReply) -> Option<NodeTime> {
        let v1::NowReply { moment, heeds_store_by, cancels_duplicate_operations, .. } = reply;
        Some(NodeTime { reading: moment?, at: Instant::now(), heeds_store_by, cancels_duplicate_operations })
    }

    /// Converts a local instant to the node's clock, erring on the early side.
    pub(crate) fn uptime_at(&self, at: Instant) -> v1::Moment {
        let since = at.saturating_duration_since(self.at).as_millis() as u64;
        v1::Moment { running_ms: self.reading.running_ms.saturating_add(since), ..self.reading }
    }

    /// Returns whether the reading should be refreshed.
    pub(crate) fn is_stale(&self) -> bool {
        self.at.elapsed() > FRESH_FOR
    }

    /// Returns whether the reading is too old to use.
    pub(crate) fn is_too_old(&self) -> bool {
        self.at.elapsed() > KNOWN_FOR
    }
}
