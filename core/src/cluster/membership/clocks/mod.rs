//! Clock skew detection: a node's wall clock is checked against the majority's (R15).
//!
//! ```text
//!   this node, at uptime 70,000 ms ── gossip digest ─▶ member
//!              at uptime 70,004 ms ◀── wall clock W ── member:  its lead over our uptime is W − 70,004 to W − 70,000
//!   one such interval for each member ─▶ an interval for the median of all clocks
//!   this node's clock is more than 500 ms outside of it ─▶ it is skewed: see `may_order`
//! ```
//!
//! All measurements are relative to the monotonic uptime, so a jump of the local wall clock is noticed at the
//! next event. A member without a measurement may have any time, so a clock counts as skewed only if more
//! than half of all members' clocks contradict it; of two clocks that differ, neither does. A measurement
//! stays valid until the next one, and its interval widens to allow for drift. An isolated node therefore
//! relies on its last measurements.
//!
//! The result is the time that is used for timestamps and expiry. `writes` decides which requests a skewed
//! node refuses.

use super::Membership;
use crate::base::id::{Millis, NodeId};
use crate::base::mutant::mutant;
use crate::base::uptime::{DRIFT_ONE_IN, Uptime};
use crate::model::version::SKEW_MS_MAX;
use crate::protocol::event::{Effect, Notice};
use crate::runtime::step::StepContext;

/// A skewed clock counts as correct again below this offset. The hysteresis avoids repeated notices.
const SKEW_CLEARED_MS: u64 = 400;
/// More than any two clocks can differ.
const UNBOUNDED_MS: i128 = 1 << 65;

/// An inclusive interval for how far a wall clock is ahead of this node's uptime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lead {
    least_ms: i128,
    most_ms: i128,
}

impl Lead {
    const UNKNOWN: Lead = Lead { least_ms: -UNBOUNDED_MS, most_ms: UNBOUNDED_MS };

    /// Returns the lead of a clock that read `wall` at some point between two uptimes. All values are rounded
    /// down to milliseconds.
    fn of(wall: Millis, from_ms: u64, to_ms: u64) -> Lead {
        let wall = i128::from(wall.0);
        Lead { least_ms: wall - i128::from(to_ms) - 1, most_ms: wall - i128::from(from_ms) + 1 }
    }

    /// Widens the interval by the possible drift during `since_ms`.
    fn later(self, since_ms: u64) -> Lead {
        let drift_ms = i128::from(since_ms.div_ceil(DRIFT_ONE_IN));
        Lead { least_ms: self.least_ms - drift_ms, most_ms: self.most_ms + drift_ms }
    }

    /// Returns the median. For an even count, it spans the two middle values.
    fn median(leads: &[Lead]) -> Lead {
        let mut least: Vec<i128> = leads.iter().map(|lead| lead.least_ms).collect();
        let mut most: Vec<i128> = leads.iter().map(|lead| lead.most_ms).collect();
        least.sort_unstable();
        most.sort_unstable();
        match leads.len() {
            0 => Lead::UNKNOWN,
            count => Lead { least_ms: least[(count - 1) / 2], most_ms: most[count / 2] },
        }
    }

    /// Returns the minimum by which a clock with the lead `own_ms` is ahead of this interval. Negative means
    /// behind.
    fn surely_ahead_ms(self, own_ms: i128) -> i128 {
        (own_ms - self.most_ms).max(0) + (own_ms - self.least_ms).min(0)
    }
}

/// A measurement of a wall clock, and the uptime at which it was taken.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClockEstimate {
    lead: Lead,
    at_ms: u64,
    /// When the request for the measurement was sent.
    asked_ms: u64,
}

impl ClockEstimate {
    /// Records a reading that was requested at uptime `asked_ms` and received at `at_ms`. It is intersected
    /// with the previous estimate. If the two are disjoint, a clock was set in between, and the new reading
    /// replaces the estimate.
    fn update(known: &mut Option<ClockEstimate>, wall: Millis, asked_ms: u64, at_ms: u64) {
        if asked_ms > at_ms || known.is_some_and(|known| asked_ms < known.asked_ms) {
            return;
        }
        let heard = Lead::of(wall, asked_ms, at_ms);
        let before = known.map_or(Lead::UNKNOWN, |known| known.at(at_ms));
        let both = Lead {
            least_ms: heard.least_ms.max(before.least_ms),
            most_ms: heard.most_ms.min(before.most_ms),
        };
        let lead = if both.least_ms <= both.most_ms { both } else { heard };
        *known = Some(ClockEstimate { lead, at_ms, asked_ms });
    }

    fn at(&self, at_ms: u64) -> Lead {
        self.lead.later(at_ms.saturating_sub(self.at_ms))
    }
}

/// This node's summary of all members' clocks.
#[derive(Default)]
pub(super) struct Clocks {
    /// The median, with this node's own clock treated as unknown.
    majority: Option<ClockEstimate>,
    /// Whether this node's clock was last reported as skewed.
    is_reported_skewed: bool,
}

/// The offset between two clocks, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    /// How far the clock is ahead. Negative means behind.
    pub ahead_ms: i64,
    /// The maximum error, in either direction.
    pub error_ms: u64,
}

impl ClockOffset {
    /// Returns the offset of a clock with this lead from one with the lead `base_ms`.
    fn of(lead: Lead, base_ms: i128) -> ClockOffset {
        let ahead_ms = (lead.least_ms + lead.most_ms) / 2 - base_ms;
        let error_ms = (lead.most_ms - lead.least_ms + 1) / 2;
        ClockOffset { ahead_ms: clamped(ahead_ms), error_ms: clamped(error_ms).unsigned_abs() }
    }
}

fn clamped(ms: i128) -> i64 {
    ms.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

impl Membership {
    /// Recomputes the median of all clocks. This node's clock counts as unknown, because it is the one being
    /// checked.
    fn update_majority(&mut self, at_ms: u64) {
        let lead = self.median_with(Lead::UNKNOWN, at_ms);
        self.clocks.majority = Some(ClockEstimate { lead, at_ms, asked_ms: at_ms });
    }

    /// Returns the median of the other members' clocks and `own`.
    fn median_with(&self, own: Lead, at_ms: u64) -> Lead {
        let of_peer = |peer: &super::Peer| peer.clock.map_or(Lead::UNKNOWN, |known| known.at(at_ms));
        let leads: Vec<Lead> = self.present().map(of_peer).chain([own]).collect();
        Lead::median(&leads)
    }

    /// Returns this node's wall clock, uncorrected.
    pub(super) fn wall(&self, now: Millis) -> Millis {
        self.wall.unwrap_or(now)
    }

    /// Returns how far this node's wall clock is ahead of its uptime.
    fn own_lead_ms(&self, now: Millis) -> i128 {
        i128::from(self.wall(now).0) - i128::from(self.running_ms)
    }

    /// Records the wall clock in a member's answer to a digest that was sent at `asked`.
    pub(super) fn on_peer_clock(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        wall: Millis,
        asked: Option<Uptime>,
    ) {
        let (boot_id, at_ms) = (self.boot_id(), self.running_ms);
        let Some(asked) = asked.filter(|asked| asked.boot_id == boot_id) else { return };
        let Some(peer) = self.peers.get_mut(&from) else { return };
        peer.round_trip_ms = at_ms.checked_sub(asked.running_ms);
        ClockEstimate::update(&mut peer.clock, wall, asked.running_ms, at_ms);
        self.check_clock_skew(ctx);
    }

    /// Returns whether a member has answered a digest that was sent at the running time `since_ms` or later.
    pub(crate) fn has_answered_since(&self, node: NodeId, since_ms: u64) -> bool {
        self.peers.get(&node).and_then(|peer| peer.clock).is_some_and(|clock| clock.asked_ms >= since_ms)
    }

    /// Checks this node's clock for skew, and emits a notice if the result changed. Runs in each period and
    /// for each measurement.
    pub(super) fn check_clock_skew(&mut self, ctx: &mut StepContext) {
        self.update_majority(self.running_ms);
        let ahead_ms = self.surely_ahead_ms(ctx.now);
        let limit_ms = if self.clocks.is_reported_skewed { SKEW_CLEARED_MS } else { SKEW_MS_MAX };
        let is_off = ahead_ms.unsigned_abs() > limit_ms.into();
        if std::mem::replace(&mut self.clocks.is_reported_skewed, is_off) != is_off {
            let notice = match is_off {
                true => Notice::ClockOff {
                    ahead_ms: self.own_offset(ctx.now).map_or(0, |offset| offset.ahead_ms),
                },
                false => Notice::ClockRight,
            };
            ctx.effects.push(Effect::Notice(notice));
        }
    }

    /// Returns the minimum by which this node's clock is ahead of the majority's. Negative means behind.
    fn surely_ahead_ms(&self, now: Millis) -> i128 {
        let majority = self.clocks.majority.filter(|_| !mutant!(self, ClockUnchecked));
        majority.map_or(0, |known| known.at(self.running_ms).surely_ahead_ms(self.own_lead_ms(now)))
    }

    /// Checks whether this node's clock may order and expire writes. The error is its estimated offset.
    pub(crate) fn may_order(&self, now: Millis) -> Result<(), i64> {
        match self.surely_ahead_ms(now).unsigned_abs() <= SKEW_MS_MAX.into() {
            true => Ok(()),
            false => Err(self.own_offset(now).map_or(0, |offset| offset.ahead_ms)),
        }
    }

    /// Checks whether this node's clock may start a time to live. The error is its offset from a clock that
    /// contradicts it.
    ///
    /// While too few clocks are known, any that differs may be the majority's. A deadline by the wrong one could
    /// already have passed on all other nodes. Two members never know enough clocks, so theirs must agree.
    pub(crate) fn may_start_ttl(&self, now: Millis) -> Result<(), i64> {
        self.may_order(now)?;
        if !self.knows_too_few_clocks() {
            return Ok(());
        }
        for clock in self.present().filter_map(|peer| peer.clock) {
            let ahead_ms = clock.at(self.running_ms).surely_ahead_ms(self.own_lead_ms(now));
            if ahead_ms.unsigned_abs() > SKEW_MS_MAX.into() {
                return Err(clamped(ahead_ms));
            }
        }
        Ok(())
    }

    /// Returns whether too few clocks are known to tell whether this node's is skewed.
    fn knows_too_few_clocks(&self) -> bool {
        let majority = self.clocks.majority.map_or(Lead::UNKNOWN, |known| known.at(self.running_ms));
        majority.most_ms >= UNBOUNDED_MS / 2 && !mutant!(self, ClockUnchecked)
    }

    /// Returns how far this node's clock is ahead of the slowest known one, if too few are known.
    fn ahead_in_doubt_ms(&self, now: Millis) -> i128 {
        if !self.knows_too_few_clocks() {
            return 0;
        }
        let known = self.present().filter_map(|peer| peer.clock);
        let slowest_ms = known.map(|clock| clock.at(self.running_ms).most_ms).min();
        slowest_ms.map_or(0, |most_ms| (self.own_lead_ms(now) - most_ms).max(0))
    }

    /// Returns the time for timestamps and expiry: this node's wall clock or, if that is skewed, the nearest
    /// time within the limit. A wrong clock therefore neither revives expired values nor expires live ones.
    ///
    /// While it is unknown which of two clocks is wrong, the slower one is used: a timestamp that is too low
    /// can be superseded, but one that is too high would expire everything that has a time to live.
    pub(crate) fn wall_time(&self, now: Millis) -> Millis {
        let wall = self.wall(now);
        let ahead_ms = match self.surely_ahead_ms(now) {
            0 => self.ahead_in_doubt_ms(now),
            ahead_ms => ahead_ms,
        };
        if ahead_ms.unsigned_abs() <= SKEW_MS_MAX.into() {
            return wall;
        }
        let right = i128::from(wall.0) - ahead_ms + ahead_ms.signum() * i128::from(SKEW_MS_MAX);
        Millis(right.clamp(0, u64::MAX.into()) as u64)
    }

    /// Like [`Membership::wall_time`], but uses the fastest known clock while it is unknown which one is wrong. It suits
    /// a period that had better end late than early.
    ///
    /// An example is the time for which a dropped keyspace can be restored.
    pub(crate) fn latest_wall_time(&self, now: Millis) -> Millis {
        if !self.knows_too_few_clocks() {
            return self.wall_time(now);
        }
        let known = self.present().filter_map(|peer| peer.clock);
        let fastest_ms = known.map(|clock| clock.at(self.running_ms).least_ms).max();
        let behind_ms = fastest_ms.map_or(0, |least_ms| least_ms - self.own_lead_ms(now));
        self.wall(now).after(behind_ms.clamp(0, u64::MAX.into()) as u64)
    }

    /// Returns by how much this node's clock is known to be ahead of the slowest. A skewed one counts too, because it may
    /// have stamped writes before it knew that.
    pub(crate) fn lead_over_slowest_ms(&self, now: Millis) -> u64 {
        let known = self.present().filter_map(|peer| peer.clock);
        let slowest_ms = known.map(|clock| clock.at(self.running_ms).most_ms).min();
        let lead_ms = slowest_ms.map_or(0, |most_ms| self.own_lead_ms(now) - most_ms);
        // Neither of two clocks that are not skewed is further from the median.
        lead_ms.clamp(0, (2 * SKEW_MS_MAX).into()) as u64
    }

    /// Returns the offset of this node's clock from the median of all, or `None` if too few are known.
    pub(crate) fn own_offset(&self, now: Millis) -> Option<ClockOffset> {
        let own_ms = self.own_lead_ms(now);
        let median = self.median_with(Lead { least_ms: own_ms, most_ms: own_ms }, self.running_ms);
        let is_known = median.least_ms > -UNBOUNDED_MS / 2 && median.most_ms < UNBOUNDED_MS / 2;
        let of_median = ClockOffset::of(median, own_ms);
        let offset = ClockOffset { ahead_ms: of_median.ahead_ms.saturating_neg(), ..of_median };
        (is_known && !self.peers.is_empty()).then_some(offset)
    }

    /// Returns the offset of a member's clock from this node's.
    pub(super) fn offset_of(&self, now: Millis, node: NodeId) -> Option<ClockOffset> {
        let known = self.peers.get(&node)?.clock?;
        Some(ClockOffset::of(known.at(self.running_ms), self.own_lead_ms(now)))
    }
}

#[cfg(test)]
mod clocks_test;
