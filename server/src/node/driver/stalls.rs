//! Tells a disk that hangs from one that is busy: a busy disk keeps finishing work, however long its queue is.

use merganser_core::base::id::{Millis, Ticket};
use merganser_core::cluster::membership::HUNG_AFTER_MS;
use std::collections::HashSet;

/// The storage operations of one kind that are in flight.
#[derive(Default)]
pub(super) struct Pending {
    tickets: HashSet<Ticket>,
    /// When one last finished, or the first began.
    progressed_at: Millis,
}

impl Pending {
    pub(super) fn begin(&mut self, now: Millis, ticket: Ticket) {
        if self.tickets.is_empty() {
            self.progressed_at = now;
        }
        self.tickets.insert(ticket);
    }

    pub(super) fn finish(&mut self, now: Millis, ticket: Ticket) {
        if self.tickets.remove(&ticket) {
            self.progressed_at = now;
        }
    }

    pub(super) fn is_stalled(&self, now: Millis) -> bool {
        !self.tickets.is_empty() && now.since(self.progressed_at) >= HUNG_AFTER_MS
    }
}
