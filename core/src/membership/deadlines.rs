//! How long this process has run, and whether a request has come too late by that time (semantics §7).
//!
//! In: the shell's clocks, what members have told of their time. Out: moments, here and at members; what is left of a request's
//! patience. Absent: why requests carry a moment ([`crate::moment`]); wall clocks (`clocks`).

use super::Membership;
use crate::id::{Millis, NodeId};
use crate::moment::Moment;
use crate::mutant::Mutant;
use crate::request::Problem;

impl Membership {
    /// How long the process has run, which never goes back, and what the wall clock says, which may. To be said before the events
    /// of a turn.
    pub(crate) fn time_is(&mut self, running_ms: u64, wall: Millis) {
        self.running_ms = self.running_ms.max(running_ms);
        self.wall = Some(wall);
    }

    /// This node's own time.
    pub(crate) fn moment(&self) -> Moment {
        Moment { session: self.session(), running_ms: self.running_ms }
    }

    /// How long this process has run.
    pub(crate) fn running_ms(&self) -> u64 {
        self.running_ms
    }

    /// Whether this process has run for longer than `until_ms`.
    pub(crate) fn is_late(&self, until_ms: u64) -> bool {
        until_ms < self.running_ms && !self.mutant(Mutant::LateRequestIsDone)
    }

    /// For how many of `patience_ms` a request is still worth something.
    pub(crate) fn patience_left(&self, until: Option<Moment>, patience_ms: u64) -> Result<u64, Problem> {
        let Some(until) = until.filter(|_| !self.mutant(Mutant::LateRequestIsDone)) else {
            return Ok(patience_ms);
        };
        if until.session != self.session() || until.running_ms < self.running_ms {
            return Err(Problem::Late);
        }
        Ok(patience_ms.min(until.running_ms - self.running_ms))
    }

    /// What this node's own time will be when its clock, which says `now`, says `at`.
    pub(crate) fn own_time_at(&self, now: Millis, at: Millis) -> u64 {
        self.running_ms.saturating_add(at.since(now))
    }

    /// This node's own `until_ms`, in the time of `node`, as far as that has told.
    pub(crate) fn moment_at(&self, node: NodeId, until_ms: u64) -> Option<Moment> {
        self.peers.get(&node)?.time.map(|told| told.moment(until_ms))
    }
}
