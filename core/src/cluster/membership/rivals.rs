//! Decides which of two processes with the same node name continues.
//!
//! ```text
//!   newcomer ── Digest, boot 2 ──▶ member that hears boot 1 ── InUse(boot 1, address) ──▶ newcomer
//!     joining: waits, and stops after a timeout unless a majority accepts it; its disk stays untouched
//!     serving: if a majority reports a rival (it was paused and replaced), stops serving and soon exits
//! ```
//!
//! Each boot has a random id, so members can tell such processes apart even if a directory was copied. The
//! rules are:
//!
//! - A process that exits closes its links, and the next one is accepted at once.
//! - A process that is still heard from continues, whoever else starts under its name. One that has been
//!   silent long enough to count as down is replaced.
//! - A broken link looks like an exit. If the first process returns before it would count as down, it gets
//!   the name back.
//! - No disk is set aside while another process of its name is heard from (R16).
//! - A member that is late to notice an exit reports a heartbeat that no longer advances, so a process only
//!   stops for a rival whose heartbeat does.

use super::detector::Thresholds;
use super::{MemberState, Membership, Peer};
use crate::base::id::NodeId;
use crate::model::boot_info::Entry;
use crate::model::catalog::Protocol;
use crate::model::presence::{Rival, StandDown};
use crate::protocol::event::{Effect, Notice};
use crate::protocol::message::Message;
use crate::protocol::message::gossip::Gossip;
use crate::runtime::step::StepContext;
use std::collections::BTreeMap;

/// How long a member's report of a rival stays valid. It must exceed the pause between two connection
/// attempts.
const REPORT_VALID_MS: u64 = 5_000;
/// A report also stays valid for at least this many periods, so that the next one can show a newer heartbeat.
const REPORT_VALID_PERIODS: u64 = 4;
/// How long a joining process waits for its rival to exit.
const TIMEOUT_MS: u64 = 15_000;
/// How long a process that was replaced while paused waits for its rival to exit. It must exceed the time
/// that members need to notice that an earlier boot is gone.
const TIMEOUT_ONCE_SERVED_MS: u64 = 7_000;
/// For this many periods after a link goes down, relayed heartbeats do not prove that the process is alive.
const RELAY_GRACE_PERIODS: u64 = 4;

/// The process that had a name until another one took it.
pub(super) struct Displaced {
    entry: Entry,
    /// The local time until which it may take the name back, because it does not count as down yet.
    until_ms: u64,
}

/// The members' reports of other processes with this node's name.
#[derive(Default)]
pub(super) struct Rivals {
    /// The reports, by member.
    reports: BTreeMap<NodeId, RivalReport>,
    /// When the current unbroken series of reports began.
    first_ms: u64,
    /// Whether this process was serving until a majority reported a rival, or its disk was found to be
    /// outdated.
    had_served: bool,
}

/// One member's report of a rival.
struct RivalReport {
    rival: Rival,
    /// When the member last reported it, in local time.
    at_ms: u64,
    /// When the member last reported a newer heartbeat, which proves that the rival is alive.
    beat_ms: Option<u64>,
}

impl Rivals {
    /// Discards a member's report. A member that answers this process no longer hears from a rival.
    pub(super) fn clear_report(&mut self, from: NodeId) {
        self.reports.remove(&from);
    }

    /// Counts the valid reports, and those of them that show an advancing heartbeat.
    fn count(&self, local_ms: u64, report_valid_ms: u64) -> (usize, usize) {
        let is_recent = |at_ms: u64| local_ms - at_ms < report_valid_ms;
        let words = self.reports.values().filter(|word| is_recent(word.at_ms));
        let shows_rival_alive = |word: &&RivalReport| word.beat_ms.is_some_and(is_recent);
        (words.clone().count(), words.filter(shows_rival_alive).count())
    }
}

impl Peer {
    /// Records that another process has taken this name from `before`.
    pub(super) fn displaces(&mut self, before: &Entry, timeout: &Thresholds) {
        let until_ms = self.detector.last_heard_ms().unwrap_or(0).saturating_add(timeout.silence_ms());
        self.displaced = Some(Displaced { entry: before.clone(), until_ms });
    }
}

impl Membership {
    /// Gives a name back to a displaced process that had only lost its link. Returns whether it did.
    fn restore_displaced(&mut self, node: NodeId, boot_id: u64) -> bool {
        let local_ms = self.time.local_ms();
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        let is_back =
            |first: &mut Displaced| first.entry.boot_info.boot_id == boot_id && local_ms <= first.until_ms;
        let Some(first) = peer.displaced.take_if(is_back) else { return false };
        peer.duplicate_boot_id = peer.entry.replace(first.entry).map(|second| second.boot_info.boot_id);
        peer.beat = 0;
        self.records_dirty = true;
        self.index_dead_actors();
        true
    }

    /// Records the boot that the next [`crate::protocol::event::Event::Link`] refers to.
    fn will_be_linked(&mut self, node: NodeId, boot_id: u64, protocol: Protocol) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.admitted_boot_id, peer.protocol) = (Some(boot_id), protocol);
            // No other process is heard from, so this one may have the name now.
            peer.duplicate_boot_id.take_if(|second| *second == boot_id);
        } else {
            let unauthenticated = self.peer.entry(node).or_default();
            (unauthenticated.boot_id, unauthenticated.protocol) = (Some(boot_id), protocol);
        }
    }

    /// Returns a live process with the name of `node` whose boot id is not `boot_id`.
    pub(super) fn rival_of(&self, node: NodeId, boot_id: u64) -> Option<Rival> {
        let peer = self.peers.get(&node)?;
        let boot_info = &peer.entry.as_ref().filter(|entry| entry.boot_info.boot_id != boot_id)?.boot_info;
        let (heard_ms, local_ms) = (peer.detector.last_heard_ms()?, self.time.local_ms());
        let is_silent = peer.detector.state() == MemberState::Down
            || peer.detector.phi(local_ms, &self.timeout) >= self.timeout.phi_down;
        // The handshake decides whose link it is, because late gossip can verify a process that has exited.
        let by_its_link = peer.linked_boot_id.or(peer.verified_boot_id) == Some(boot_info.boot_id);
        let late = peer.link_changed_ms.saturating_add(RELAY_GRACE_PERIODS * self.timeout.period_ms);
        if is_silent || !(by_its_link || heard_ms > late) {
            return None;
        }
        let heard_ms_ago = local_ms.saturating_sub(heard_ms);
        Some(Rival {
            boot_id: boot_info.boot_id,
            address: boot_info.address.clone(),
            beat: peer.beat,
            heard_ms_ago,
        })
    }

    /// Returns the most recently reported rival of this node, if the report is still valid.
    fn rival_heard(&self) -> Option<Rival> {
        let (local_ms, report_valid_ms) = (self.time.local_ms(), self.report_valid_ms());
        let words =
            self.join_state.rivals.reports.values().filter(|word| local_ms - word.at_ms < report_valid_ms);
        words.max_by_key(|word| word.at_ms).map(|word| word.rival.clone())
    }

    fn report_valid_ms(&self) -> u64 {
        REPORT_VALID_MS.max(REPORT_VALID_PERIODS * self.timeout.period_ms)
    }

    /// Returns whether this process has joined, or had until a majority reported a rival.
    fn has_served(&self) -> bool {
        self.has_joined() || self.join_state.rivals.had_served
    }

    pub(super) fn hears_of_rival(&self) -> bool {
        self.rival_heard().is_some()
    }

    /// Returns whether a joining process must wait for a rival. It need not if a majority recognizes it.
    pub(super) fn gives_way_to_rival(&self) -> bool {
        self.hears_of_rival() && !self.is_known_to_majority()
    }

    /// Checks whether an authenticated process may be linked as `peer`. The server calls this before it emits
    /// [`crate::protocol::event::Event::Link`]. On an error, it sends the returned message, closes the new connection,
    /// and keeps the existing link.
    pub(crate) fn may_link(
        &mut self,
        peer: NodeId,
        boot_id: u64,
        protocol: Protocol,
    ) -> Result<(), Box<Message>> {
        if !self.restore_displaced(peer, boot_id) {
            self.check_name_is_free(peer, boot_id)?;
        }
        self.will_be_linked(peer, boot_id, protocol);
        Ok(())
    }

    fn check_name_is_free(&self, peer: NodeId, boot_id: u64) -> Result<(), Box<Message>> {
        match self.rival_of(peer, boot_id) {
            Some(rival) => Err(Box::new(Message::Gossip(Gossip::InUse(rival)))),
            None => Ok(()),
        }
    }

    /// Returns whether gossip comes from a duplicate of a live process, and notifies the sender if so.
    pub(super) fn reject_duplicate_process(
        &mut self,
        ctx: &mut StepContext,
        from: NodeId,
        gossip: &Gossip,
    ) -> bool {
        let boot_id = match gossip {
            Gossip::Digest { beats, .. } | Gossip::Answer { beats, .. } => {
                beats.iter().find(|beat| beat.node == from).map(|beat| beat.boot_id)
            }
            Gossip::News { news, .. } => {
                news.iter().find(|entry| entry.node == from).map(|entry| entry.boot_info.boot_id)
            }
            Gossip::InUse(_) | Gossip::Witnessed { .. } => None,
        };
        let Some(Err(message)) = boot_id.map(|boot_id| self.check_name_is_free(from, boot_id)) else {
            return false;
        };
        self.counters.names_in_use += 1;
        ctx.send(from, *message);
        true
    }

    /// Handles a member's report of another process with this node's name.
    pub(super) fn on_rival_reported(&mut self, ctx: &mut StepContext, from: NodeId, rival: Rival) {
        let is_other = rival.boot_id != self.own.boot_info.boot_id && self.peers.contains_key(&from);
        if !is_other || self.is_leaving() {
            return;
        }
        let (local_ms, was_heard, needed) =
            (self.time.local_ms(), self.hears_of_rival(), self.reports_needed());
        self.join_state.disk_reports.clear_known(from);
        let (has_joined, is_known) = (self.has_joined(), self.is_known_to_majority());
        let report_valid_ms = self.report_valid_ms();
        let rivals = &mut self.join_state.rivals;
        if !was_heard {
            (rivals.first_ms, rivals.had_served) = (local_ms, false);
            rivals.reports.clear();
            ctx.effects.push(Effect::Notice(Notice::NameInUse { by: from, rival: rival.clone() }));
        }
        let before = rivals.reports.remove(&from).filter(|before| before.rival.boot_id == rival.boot_id);
        let beat_ms = before.and_then(|before| match rival.beat > before.rival.beat {
            true => Some(local_ms),
            false => before.beat_ms,
        });
        rivals.reports.insert(from, RivalReport { rival: rival.clone(), at_ms: local_ms, beat_ms });
        let (words, alive_reports) = rivals.count(local_ms, report_valid_ms);
        rivals.had_served |= has_joined && words >= needed;
        let (timeout_ms, ends_at) = match rivals.had_served {
            true => (TIMEOUT_ONCE_SERVED_MS, needed),
            false => (TIMEOUT_MS, 1),
        };
        let is_over = local_ms - rivals.first_ms >= timeout_ms && alive_reports >= ends_at;
        if is_known || (has_joined && words < needed) {
            return;
        }
        self.join_state.stop_serving();
        if is_over {
            self.stand_down(ctx, rival);
        }
    }

    /// Returns whether setting the disk aside must wait because a rival is alive. The wait ends when the
    /// rival falls silent or this process stands down.
    pub(super) fn waits_for_rival(&mut self) -> bool {
        let is_heard = self.hears_of_rival();
        if is_heard {
            self.join_state.rivals.had_served |= self.has_joined();
            self.join_state.stop_serving();
        }
        is_heard
    }

    /// Stops this process, and leaves its disk untouched.
    fn stand_down(&mut self, ctx: &mut StepContext, rival: Rival) {
        let had_served = self.has_served();
        self.fall_silent(ctx);
        ctx.effects.push(Effect::StandDown(StandDown { rival, had_served }));
    }
}
