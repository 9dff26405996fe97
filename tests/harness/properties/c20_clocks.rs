//! C20, clocks: a node whose clock differs from the majority's does not order writes by it, a node with a
//! correct clock that knows all others does not report skew, and a wrong clock never leaves a key whose writes
//! succeed without effect.
//!
//! All times are offsets from the true time, in milliseconds. `sim::clocks` tracks what each node can know
//! about the other clocks.

use super::{Check, violated};
use crate::exemptions::Exemption;
use crate::history::{History, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::SKEW_MS_MAX;

/// Writes this close together count as simultaneous, to allow for the offset between correct clocks and for
/// message delay.
const AT_ONCE_US: u64 = 600_000;

/// Returns the bounds of the median of all clocks, for any value of this node's clock. `others` holds the
/// offsets of all other clocks.
pub fn majority(mut others: Vec<i64>) -> (i64, i64) {
    others.sort_unstable();
    let count = others.len() + 1;
    let least = ((count - 1) / 2).checked_sub(1).map_or(i64::MIN, |index| others[index]);
    (least, others.get(count / 2).copied().unwrap_or(i64::MAX))
}

/// Checks the timestamp of an `lww` write that did not have to exceed a timestamp from the future. The node
/// knows all clocks to within `error_ms`.
pub fn on_stamp(node: &str, stamp_ms: i64, others: Vec<i64>, error_ms: i64) -> Check {
    let (least, most) = majority(others);
    let skew = SKEW_MS_MAX as i64;
    // A correct clock may also be advanced by observed timestamps, by up to the maximum skew again.
    let is_fair = stamp_ms >= least.saturating_sub(skew + error_ms)
        && stamp_ms <= most.saturating_add(2 * skew + error_ms);
    if is_fair {
        return Ok(());
    }
    violated(
        "C20",
        format!("{node} stamps a write at {stamp_ms} ms, but the majority's clocks are at {least} to {most}"),
    )
}

/// Checks that a node that reports clock skew really is skewed. It knows the other clocks to within
/// `error_ms`. `has_ttl` says whether the refused request is a write with a time to live.
pub fn on_refusal(node: &str, own_ms: i64, others: Vec<i64>, error_ms: i64, has_ttl: bool) -> Check {
    // Two members have no majority, so each refuses a time to live while the other's clock differs.
    let (least, most) = match others[..] {
        [other] if has_ttl => (other, other),
        _ => majority(others),
    };
    let skew = SKEW_MS_MAX as i64 - error_ms;
    if own_ms > most.saturating_add(skew) || own_ms < least.saturating_sub(skew) {
        return Ok(());
    }
    violated(
        "C20",
        format!(
            "{node} reports clock skew at {own_ms} ms, but the majority's clocks are at {least} to {most}"
        ),
    )
}

/// Checks that an `lww` write in a healthy cluster beats all writes that were acknowledged before it began.
pub fn on_ack_in_health(history: &History, op: OpIndex, dot: Dot) -> Check {
    let order = |dot: &Dot| history.dots.get(dot).map(|fact| (fact.stamp, *dot));
    let (request, own) = (&history.ops[op], order(&dot));
    // Correct clocks may differ by 500 ms (conflicts.md, `lww`).
    let is_before = |ack: &&crate::history::Acknowledgement| {
        history.ops[ack.op].key == request.key
            && ack.at_us.saturating_add(AT_ONCE_US) < request.begun_us
            && !Exemption::SloppyQuorum.applies_if(ack.sloppy)
            && !history.is_excused(ack)
    };
    let beaten_by = history.acknowledgements.iter().filter(|ack| order(&ack.dot) > own).find(is_before);
    match beaten_by {
        Some(ack) => {
            let (mine, theirs) = (history.name(dot), history.name(ack.dot));
            violated(
                "C20",
                format!(
                    "{mine} was acknowledged but has no effect: {theirs} beats it with {:?}",
                    order(&ack.dot)
                ),
            )
        }
        None => Ok(()),
    }
}
