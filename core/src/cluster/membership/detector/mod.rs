//! The phi-accrual failure detector (Hayashibara et al. 2004) in Cassandra's form, with a local health
//! multiplier (Lifeguard, Dadgar et al. 2018).
//!
//! ```text
//!   phi = time since the last heartbeat ÷ (mean interval × ln 10)    phi 1 ≙ wrong once in 10
//!   up ──phi ≥ suspect──▶ suspect ──phi ≥ down × multiplier──▶ down ──two heartbeats in a row──▶ up
//! ```
//!
//! Lost heartbeats make the intervals geometric, which has the exponential tail assumed here; a normal
//! distribution would treat three lost heartbeats in a row as a failure. The formula also needs only
//! division, so every machine computes the same bits.
//!
//! Time is the node's *local time* ([`LocalTime`]), which advances by at most two periods between two
//! observations of the clock. A node that was paused, or whose clock jumped, therefore does not count that
//! time as its peers' silence. Instead it lowers its own health, and is slower to mark others down for a
//! while.
//!
//! The price of this tolerance is that a silent crash is detected after eighteen lost heartbeats. A closed connection
//! makes a member suspect at once. Long absence is counted in local time too, and stored on disk, so a clock that is
//! set to next year forgets no member.

use crate::base::id::Millis;
use crate::model::presence::MemberState;

/// The number of heartbeat intervals that are remembered for each member.
const INTERVALS: usize = 64;
/// Intervals are capped at this many periods, because a longer silence is not representative.
const INTERVAL_PERIODS_MAX: u64 = 8;
/// The maximum local health penalty.
const PENALTY_MAX: u32 = 8;
/// Local time advances by at most this many periods between two observations.
const GAP_PERIODS_MAX: u64 = 2;

/// The time that this node has been running and responsive, and its local health.
#[derive(Debug, Default)]
pub(crate) struct LocalTime {
    local_ms: u64,
    last_observed: Option<Millis>,
    penalty: u32,
    /// Whether nothing was late in this period.
    was_on_time: bool,
}

impl LocalTime {
    /// Advances local time to an observation of the clock. Returns true if the clock went backwards.
    pub(crate) fn observe(&mut self, now: Millis, period_ms: u64) -> bool {
        let Some(looked) = self.last_observed.replace(now) else { return false };
        if now < looked {
            self.penalize(1);
            return true;
        }
        let (gap, most) = (now.since(looked), period_ms.saturating_mul(GAP_PERIODS_MAX).max(1));
        if gap > most {
            self.penalize(u32::try_from(gap / most).unwrap_or(PENALTY_MAX));
        }
        self.local_ms += gap.min(most);
        false
    }

    /// Advances by the clock's full difference. Only for [`crate::base::mutant::Mutant::FlapsOnOwnPause`].
    pub(crate) fn trust_clock(&mut self, now: Millis) {
        self.local_ms += self.last_observed.replace(now).map_or(0, |looked| now.since(looked));
    }

    fn penalize(&mut self, more: u32) {
        self.penalty = self.penalty.saturating_add(more).min(PENALTY_MAX);
        self.was_on_time = false;
    }

    /// Ends a period, and lowers the penalty if nothing was late in it.
    pub(crate) fn end_period(&mut self) {
        if self.was_on_time {
            self.penalty = self.penalty.saturating_sub(1);
        }
        self.was_on_time = true;
    }

    /// Returns the local time since the boot, in milliseconds.
    pub(crate) fn local_ms(&self) -> u64 {
        self.local_ms
    }

    /// Returns the factor by which the threshold for down is raised. It is 1 on a healthy node.
    pub(crate) fn multiplier(&self) -> u32 {
        1 + self.penalty
    }
}

/// The failure detector's thresholds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Thresholds {
    /// The gossip period, which is the lowest mean interval that is assumed.
    pub(crate) period_ms: u64,
    /// See [`crate::model::config::Config`].
    pub(crate) phi_suspect: f64,
    /// See [`crate::model::config::Config`].
    pub(crate) phi_down: f64,
}

impl Thresholds {
    /// Returns how long a member with regular heartbeats must be silent to count as down.
    pub(crate) fn silence_ms(&self) -> u64 {
        (self.phi_down * std::f64::consts::LN_10 * self.period_ms as f64) as u64
    }
}

/// The failure detector for one member.
#[derive(Debug, Default)]
pub(crate) struct Detector {
    /// A ring buffer of the latest intervals.
    intervals: Vec<u32>,
    next: usize,
    sum_ms: u64,
    /// When the last heartbeat arrived, or when detection began if none has.
    last_ms: u64,
    heard: bool,
    state: Option<MemberState>,
    /// Whether one heartbeat has arrived since the member went down.
    returning: bool,
}

impl Detector {
    /// Creates a detector for a node that became a member at this local time.
    pub(crate) fn since(local_ms: u64) -> Detector {
        Detector { last_ms: local_ms, ..Detector::default() }
    }

    /// Records a new heartbeat, whether it came directly or was relayed.
    pub(crate) fn on_heartbeat(&mut self, local_ms: u64, timeout: &Thresholds) {
        let spacing = self.silence_ms(local_ms);
        let is_down = self.state() == MemberState::Down;
        let in_a_row =
            spacing as f64 / (self.mean_ms(timeout) * std::f64::consts::LN_10) < timeout.phi_suspect;
        if self.heard && !is_down {
            self.remember(spacing.min(timeout.period_ms.saturating_mul(INTERVAL_PERIODS_MAX)));
        }
        self.last_ms = local_ms;
        self.heard = true;
        if !is_down || (self.returning && in_a_row) {
            self.state = Some(MemberState::Up);
            self.returning = false;
        } else {
            self.returning = true;
        }
    }

    fn remember(&mut self, spacing_ms: u64) {
        let spacing = u32::try_from(spacing_ms).unwrap_or(u32::MAX);
        self.sum_ms += u64::from(spacing);
        if self.intervals.len() < INTERVALS {
            self.intervals.push(spacing);
        } else {
            let oldest = std::mem::replace(&mut self.intervals[self.next], spacing);
            self.sum_ms -= u64::from(oldest);
            self.next = (self.next + 1) % INTERVALS;
        }
    }

    /// Returns the mean interval. It is at least the period, or a burst of delayed heartbeats would make the
    /// detector too sensitive.
    fn mean_ms(&self, timeout: &Thresholds) -> f64 {
        let mean = match self.intervals.len() {
            0 => 0.0,
            count => self.sum_ms as f64 / count as f64,
        };
        mean.max(timeout.period_ms as f64).max(1.0)
    }

    /// Returns the local time since the last heartbeat, or since detection began.
    pub(crate) fn silence_ms(&self, local_ms: u64) -> u64 {
        local_ms.saturating_sub(self.last_ms)
    }

    /// Returns the current suspicion level.
    pub(crate) fn phi(&self, local_ms: u64, timeout: &Thresholds) -> f64 {
        self.silence_ms(local_ms) as f64 / (self.mean_ms(timeout) * std::f64::consts::LN_10)
    }

    /// Updates the state. Returns true if the member has just gone down.
    pub(crate) fn poll(&mut self, local_ms: u64, timeout: &Thresholds, multiplier: u32) -> bool {
        if self.state() == MemberState::Down {
            return false;
        }
        let phi = self.phi(local_ms, timeout);
        if phi >= timeout.phi_down * f64::from(multiplier) {
            // The intervals may be different when the member returns.
            *self = Detector { last_ms: self.last_ms, heard: self.heard, ..Detector::default() };
            self.state = Some(MemberState::Down);
            return true;
        }
        // A member that has not been heard of since this node's boot is no better than suspect.
        let late = !self.heard || phi >= timeout.phi_suspect;
        self.state = Some(if late { MemberState::Suspect } else { MemberState::Up });
        false
    }

    /// Returns the state as of the last poll or heartbeat.
    pub(crate) fn state(&self) -> MemberState {
        self.state.unwrap_or(MemberState::Suspect)
    }

    /// Returns the local time of the last heartbeat, or `None` if there was none since the boot.
    pub(crate) fn last_heard_ms(&self) -> Option<u64> {
        self.heard.then_some(self.last_ms)
    }
}

#[cfg(test)]
mod detector_test;
