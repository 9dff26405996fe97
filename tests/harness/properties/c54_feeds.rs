//! The properties of the change feed.
//!
//! - C54: once writes and faults have stopped, a consumer catches up, and holds what a scan of its keys returns. One
//!   that started from now may lack only keys that nobody has written since.
//! - C55: every reset has a cause that the manual states. Otherwise resets could hide any fault from C54.
//! - C56: replacing disks one at a time delivers no unchanged key again.

use super::{Check, violated};
use crate::exemptions::Exemption;
use bytes::Bytes;
use merganser_core::model::request::ResetCause;

/// The events that allow a consumer to be reset.
#[derive(Debug, Default)]
pub struct Causes {
    /// The consumer sent no cursor.
    pub is_new: bool,
    /// The consumer has turned to another datacenter.
    pub has_moved: bool,
    /// The cluster was recovered.
    pub is_recovered: bool,
    /// The consumer may not have read every log within the retention.
    pub is_behind: bool,
    /// A disk of its datacenter was damaged, rolled back or duplicated.
    pub is_damaged: bool,
    /// The logs of some keys may be gone with their disks, or were never in the consumer's datacenter.
    pub may_lose_logs: bool,
}

/// Checks C54 for the keys on which a consumer and a scan differ.
pub fn at_end(consumer: usize, has_caught_up: bool, differences: &[String]) -> Check {
    match (has_caught_up, differences) {
        (true, []) => Ok(()),
        (true, _) => violated("C54", format!("consumer {consumer} differs from a scan: {differences:?}")),
        (false, _) => violated("C54", format!("consumer {consumer} does not catch up in a healthy cluster")),
    }
}

/// Checks C55 for the reset of a reply, or its absence.
pub fn on_reply(consumer: usize, reset: Option<ResetCause>, causes: &Causes) -> Check {
    let is_right = match reset {
        None => !causes.is_new && !causes.has_moved,
        Some(ResetCause::NoCursor) => causes.is_new,
        Some(ResetCause::OtherDatacenter) => causes.has_moved,
        Some(ResetCause::Recovered) => causes.is_recovered,
        // A copy of a trimmed log has a gap, which is reported as `Lost`.
        Some(ResetCause::Trimmed | ResetCause::Lost)
            if Exemption::BehindRetention.applies_if(causes.is_behind) =>
        {
            true
        }
        Some(ResetCause::Trimmed) => Exemption::ChangeLogLost.applies_if(causes.is_damaged),
        Some(ResetCause::Lost) => {
            Exemption::ChangeLogLost.applies_if(causes.is_damaged || causes.may_lose_logs)
        }
        Some(ResetCause::OtherEpoch | ResetCause::Unverifiable) => false,
        // Only backups get these.
        Some(ResetCause::NoFeed | ResetCause::Unavailable | ResetCause::OtherLogs) => false,
    };
    match is_right {
        true => Ok(()),
        false => violated("C55", format!("consumer {consumer} gets the reset {reset:?}, with {causes:?}")),
    }
}

/// Reports a violation of C56.
pub fn on_repeat(consumer: usize, key: &Bytes) -> Check {
    violated("C56", format!("consumer {consumer} gets the unchanged key {key:?} again after a replacement"))
}
