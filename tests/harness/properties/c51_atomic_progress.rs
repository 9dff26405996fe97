//! C51, progress of atomic keys (P9, R24): without faults, contending requests finish and none fails. The replicas
//! of a key become equal, and a deleted or expired key leaves no record.

use super::{Check, Violation, c14_progress, violated};
use crate::exemptions::Exemption;
use merganser_core::base::id::Millis;
use merganser_core::model::request::Problem;
use merganser_core::model::version::KeyState;

/// More than a retry window and the skew of clocks that have not jumped far.
const FAR_MS: u64 = 600_000;

/// Checks what a healthy cluster did with a request that it has not served. `None` means that it did not reply.
pub fn on_unserved(request: usize, problem: Option<&Problem>, is_rotten: bool) -> Check {
    let check = match problem {
        Some(problem) => c14_progress::on_problem_in_health(request, problem, is_rotten, false),
        None => c14_progress::on_silence_in_health(request),
    };
    check.map_err(|violation| Violation { property: "C51", ..violation })
}

/// Checks the records of a key, each with the name of its node, long after its last write.
pub fn on_idle(key: usize, records: &[(String, KeyState)]) -> Check {
    if records.iter().all(|(_, state)| is_equal(state, &records[0].1)) {
        return Ok(());
    }
    violated("C51", format!("the replicas of atomic key {key} stay different: {records:?}"))
}

/// Replicas of siblings may remember different requests.
fn is_equal(one: &KeyState, other: &KeyState) -> bool {
    if let KeyState::Causal(_) = one {
        one.digest() == other.digest() && one.consensus() == other.consensus()
    } else {
        one == other
    }
}

/// Checks the records of a key long after its value was deleted or has expired.
pub fn on_deleted(key: usize, records: &[(String, KeyState)], now: Millis) -> Check {
    let is_from_future = |(_, state): &(String, KeyState)| {
        let kept_until = if let KeyState::Atomic(it) = state {
            Some(it.history.kept_until)
        } else {
            state.collectable_at()
        };
        state.ballots().0.time().max(kept_until.unwrap_or_default()) > now.after(FAR_MS)
    };
    if records.is_empty() || Exemption::WrittenInFuture.applies_if(records.iter().all(is_from_future)) {
        return Ok(());
    }
    violated("C51", format!("atomic key {key} is not collected: {records:?}"))
}
