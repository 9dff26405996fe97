//! This process's uptime, and request deadlines that are expressed in it.
//!
//! A request that arrives after its deadline is refused. [`Uptime`](crate::moment::Uptime) explains why
//! deadlines do not use wall clocks.

use super::Membership;
use crate::base::id::{Millis, NodeId};
use crate::base::mutant::mutant;
use crate::base::uptime::{UNTIL_AHEAD_MS_MAX, Uptime};
use crate::model::request::{Problem, Request};

impl Membership {
    /// Sets the uptime, which never decreases, and the wall clock, which may. The server calls this before
    /// the events of each iteration.
    pub(crate) fn set_time(&mut self, running_ms: u64, wall: Millis) {
        self.running_ms = self.running_ms.max(running_ms);
        self.wall = Some(wall);
    }

    /// Returns this node's current uptime, with its boot id.
    pub(crate) fn uptime(&self) -> Uptime {
        Uptime { boot_id: self.boot_id(), running_ms: self.running_ms }
    }

    /// Returns how long this process has run.
    pub(crate) fn running_ms(&self) -> u64 {
        self.running_ms
    }

    /// Returns whether this process has run for longer than `until_ms`.
    pub(crate) fn is_late(&self, until_ms: u64) -> bool {
        until_ms < self.running_ms && !mutant!(self, LateRequestIsDone)
    }

    /// Converts a request's deadlines to this node's uptime. Returns how much of `timeout_ms` remains, or an error if
    /// a deadline has passed, or is on an unknown clock.
    pub(crate) fn adopt_deadlines(&self, request: &mut Request, timeout_ms: u64) -> Result<u64, Problem> {
        let store_by_ms = request.store_by_ms.take();
        let Some(until) = request.until.filter(|_| !mutant!(self, LateRequestIsDone)) else {
            return Ok(timeout_ms);
        };
        let until_left_ms = self.own_deadline(until)? - self.running_ms;
        let left_ms = timeout_ms.min(until_left_ms);
        request.until = Some(Uptime { boot_id: self.boot_id(), running_ms: self.running_ms + left_ms });
        if let Some(lead_ms) = request.lead_ms.take() {
            // The part of the timeout that is used up then tells how long the request has been on its way.
            request.timeout_ms = Some(left_ms + lead_ms.saturating_sub(until_left_ms));
        }
        if let Some(running_ms) = store_by_ms {
            request.store_by_ms = Some(self.own_deadline(Uptime { running_ms, ..until })?);
        }
        Ok(left_ms)
    }

    fn own_deadline(&self, deadline: Uptime) -> Result<u64, Problem> {
        let own_ms = if deadline.boot_id == self.boot_id() {
            Some(deadline.running_ms)
        } else {
            // The server replaces an absurd deadline only on this node's own clock.
            self.other_boots
                .convert(deadline)
                .filter(|own_ms| *own_ms <= self.running_ms + UNTIL_AHEAD_MS_MAX)
        };
        own_ms.filter(|own_ms| *own_ms >= self.running_ms).ok_or(Problem::Late)
    }

    /// Returns the uptime by which an admitted write must get its dot, or be proposed.
    pub(crate) fn store_by_ms(&self, request: &Request, now: Millis, deadline: Millis) -> u64 {
        // Event time lags after the clock was set back, so `deadline` can be late for a write that has waited here.
        let until =
            request.until.filter(|until| until.boot_id == self.boot_id()).map(|until| until.running_ms);
        until.into_iter().chain(request.store_by_ms).fold(self.running_ms_at(now, deadline), u64::min)
    }

    /// Converts the event time `at` to this node's uptime, given that the event time is currently `now`.
    pub(crate) fn running_ms_at(&self, now: Millis, at: Millis) -> u64 {
        self.running_ms.saturating_add(at.since(now))
    }

    /// Converts this node's uptime `until_ms` to the uptime of `node`, if that has reported one.
    pub(crate) fn uptime_at(&self, node: NodeId, until_ms: u64) -> Option<Uptime> {
        self.peers.get(&node)?.time.map(|told| told.uptime(until_ms))
    }
}
