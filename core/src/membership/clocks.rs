//! Whose wall clock is right: that of the majority (R15).
//!
//! ```text
//!   this node, at its own 70,000 ms ── "what does your clock say?" ─▶ member            (a round of gossip)
//!                    at    70,004 ms ◀── "W" ── member:  W is between W − 70,004 and W − 70,000 ahead of own time
//!   all members' clocks, each between two such numbers ─▶ the median of all, between two numbers
//!   this node's clock is more than 500 ms outside of them ─▶ it is off: see `may_order`
//! ```
//!
//! Everything is held against own time, by a clock that nobody sets (see [`crate::moment`]): that the own wall clock has jumped is known
//! with the next event. A member of which nothing is known may have any clock, so nobody is called wrong unless
//! more than half of all members' clocks say so: of two that differ nobody can say which is right. What was heard
//! counts until something else is heard, ever less exactly, for clocks drift; so a node that is alone judges by what it last knew.
//!
//! In: the shell's clocks, what members say of theirs. Out: offsets with their errors, the time by which versions are stamped and expire,
//! notices. Absent: what is refused (`writes::begin`), stamps (`version::stamp`).

use super::Membership;
use crate::event::{Effect, Notice};
use crate::id::{Millis, NodeId};
use crate::moment::{DRIFT_ONE_IN, Moment};
use crate::mutant::Mutant;
use crate::turn::Turn;
use crate::version::SKEW_MS_MAX;

/// A clock that was off is called right again below this, so that one at the edge is not spoken of all the time.
const RIGHT_AGAIN_MS: u64 = 400;
/// More than any two clocks can differ.
const ANYTHING_MS: i128 = 1 << 65;

/// By how much a wall clock is ahead of this node's own time: between two numbers, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lead {
    least_ms: i128,
    most_ms: i128,
}

impl Lead {
    const UNKNOWN: Lead = Lead { least_ms: -ANYTHING_MS, most_ms: ANYTHING_MS };

    /// Of a clock that said `wall` at some moment between two of own time. All of them tell whole milliseconds that have begun.
    fn of(wall: Millis, from_ms: u64, to_ms: u64) -> Lead {
        let wall = i128::from(wall.0);
        Lead { least_ms: wall - i128::from(to_ms) - 1, most_ms: wall - i128::from(from_ms) + 1 }
    }

    /// After so long without a word.
    fn later(self, since_ms: u64) -> Lead {
        let drift_ms = i128::from(since_ms.div_ceil(DRIFT_ONE_IN));
        Lead { least_ms: self.least_ms - drift_ms, most_ms: self.most_ms + drift_ms }
    }

    /// The median of many. Of an even number it is anywhere between the two in the middle.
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

    /// By how much a clock that is `own_ms` ahead of own time is ahead of one of these, at least; negative: behind.
    fn surely_ahead_ms(self, own_ms: i128) -> i128 {
        (own_ms - self.most_ms).max(0) + (own_ms - self.least_ms).min(0)
    }
}

/// What is known of a clock since some moment of own time.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeardClock {
    lead: Lead,
    at_ms: u64,
    /// When that was asked for.
    asked_ms: u64,
}

impl HeardClock {
    /// A member's clock says `wall`, as this node hears at its own `at_ms`, having asked at `asked_ms`. What was known before makes it more
    /// exact, unless the two exclude one another: then one of the clocks was set meanwhile.
    fn hear(known: &mut Option<HeardClock>, wall: Millis, asked_ms: u64, at_ms: u64) {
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
        *known = Some(HeardClock { lead, at_ms, asked_ms });
    }

    fn at(&self, at_ms: u64) -> Lead {
        self.lead.later(at_ms.saturating_sub(self.at_ms))
    }
}

/// What this node makes of all members' clocks.
#[derive(Default)]
pub(super) struct Clocks {
    /// Their median, whatever the own clock says.
    majority: Option<HeardClock>,
    /// It was said that the own clock is off.
    is_told_off: bool,
}

/// A clock beside another, as an operator sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    /// Negative: behind.
    pub ahead_ms: i64,
    /// By how much that may be wrong, in both directions.
    pub error_ms: u64,
}

impl ClockOffset {
    /// By how much a clock between the two numbers is ahead of one at `base_ms`.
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
    /// Takes the median of all members' clocks anew. The own one may say anything: it is the one that is judged.
    fn take_majority(&mut self, at_ms: u64) {
        let lead = self.median_beside(Lead::UNKNOWN, at_ms);
        self.clocks.majority = Some(HeardClock { lead, at_ms, asked_ms: at_ms });
    }

    /// The median of the own clock, which says `own`, and all others.
    fn median_beside(&self, own: Lead, at_ms: u64) -> Lead {
        let of_peer = |peer: &super::Peer| peer.clock.map_or(Lead::UNKNOWN, |known| known.at(at_ms));
        let leads: Vec<Lead> = self.present().map(of_peer).chain([own]).collect();
        Lead::median(&leads)
    }

    /// What this node's wall clock says, right or wrong.
    pub(super) fn wall(&self, now: Millis) -> Millis {
        self.wall.unwrap_or(now)
    }

    /// By how much that is ahead of this node's own time.
    fn own_lead_ms(&self, now: Millis) -> i128 {
        i128::from(self.wall(now).0) - i128::from(self.running_ms)
    }

    /// A member says what its wall clock says, since this node has asked.
    pub(super) fn hear_clock(&mut self, turn: &mut Turn, from: NodeId, wall: Millis, asked: Option<Moment>) {
        let (session, at_ms) = (self.session(), self.running_ms);
        let Some(asked) = asked.filter(|asked| asked.session == session) else { return };
        let Some(peer) = self.peers.get_mut(&from) else { return };
        HeardClock::hear(&mut peer.clock, wall, asked.running_ms, at_ms);
        self.judge_clocks(turn);
    }

    /// With each period, and with each word: is the own clock right? Says so when that changes.
    pub(super) fn judge_clocks(&mut self, turn: &mut Turn) {
        self.take_majority(self.running_ms);
        let ahead_ms = self.surely_ahead_ms(turn.now);
        let limit_ms = if self.clocks.is_told_off { RIGHT_AGAIN_MS } else { SKEW_MS_MAX };
        let is_off = ahead_ms.unsigned_abs() > limit_ms.into();
        if std::mem::replace(&mut self.clocks.is_told_off, is_off) != is_off {
            let notice = match is_off {
                true => Notice::ClockOff {
                    ahead_ms: self.own_offset(turn.now).map_or(0, |offset| offset.ahead_ms),
                },
                false => Notice::ClockRight,
            };
            turn.effects.push(Effect::Notice(notice));
        }
    }

    /// By how much this node's clock is ahead of the majority's, at least; negative: behind.
    fn surely_ahead_ms(&self, now: Millis) -> i128 {
        let majority = self.clocks.majority.filter(|_| !self.mutant(Mutant::ClockUnchecked));
        majority.map_or(0, |known| known.at(self.running_ms).surely_ahead_ms(self.own_lead_ms(now)))
    }

    /// Whether this node's clock may order writes and end them; if not, by how much it is ahead, as far as that is known.
    pub(crate) fn may_order(&self, now: Millis) -> Result<(), i64> {
        match self.surely_ahead_ms(now).unsigned_abs() <= SKEW_MS_MAX.into() {
            true => Ok(()),
            false => Err(self.own_offset(now).map_or(0, |offset| offset.ahead_ms)),
        }
    }

    /// By how much this node's clock is ahead of the slowest that it knows, where too few are known to say whether it is off.
    fn ahead_in_doubt_ms(&self, now: Millis) -> i128 {
        let at_ms = self.running_ms;
        let majority = self.clocks.majority.map_or(Lead::UNKNOWN, |known| known.at(at_ms));
        if majority.most_ms < ANYTHING_MS / 2 || self.mutant(Mutant::ClockUnchecked) {
            return 0;
        }
        let known = self.peers.values().filter_map(|peer| peer.clock);
        let slowest_ms = known.map(|clock| clock.at(at_ms).most_ms).min();
        slowest_ms.map_or(0, |most_ms| (self.own_lead_ms(now) - most_ms).max(0))
    }

    /// The time by which versions are stamped and have expired: that of this node's wall clock; where that is off, the nearest that would
    /// not be. So a clock that is wrong brings nothing back that is gone, and takes nothing away. While nobody can say which of two clocks
    /// is off, the slower one counts: what was stamped too late can be followed, and what was stamped too early ends all that has an age.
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

    /// This node's own clock beside the median of all; None: of too few others is anything known.
    pub(crate) fn own_offset(&self, now: Millis) -> Option<ClockOffset> {
        let own_ms = self.own_lead_ms(now);
        let median = self.median_beside(Lead { least_ms: own_ms, most_ms: own_ms }, self.running_ms);
        let is_known = median.least_ms > -ANYTHING_MS / 2 && median.most_ms < ANYTHING_MS / 2;
        let of_median = ClockOffset::of(median, own_ms);
        let offset = ClockOffset { ahead_ms: of_median.ahead_ms.saturating_neg(), ..of_median };
        (is_known && !self.peers.is_empty()).then_some(offset)
    }

    /// A member's clock beside this node's own.
    pub(super) fn offset_of(&self, now: Millis, node: NodeId) -> Option<ClockOffset> {
        let known = self.peers.get(&node)?.clock?;
        Some(ClockOffset::of(known.at(self.running_ms), self.own_lead_ms(now)))
    }
}

#[cfg(test)]
mod clocks_test;
