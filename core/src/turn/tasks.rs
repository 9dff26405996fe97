//! What a room waits for from storage.
//!
//! In: what an answer will be for. Out: questions in the room's name, and, once an answer has come, what it is for. Absent: the answers,
//! which the node brings to the room that asked.

use super::{Numbered, Owner, PageSize, Turn};
use crate::id::Ticket;
use crate::message::pages::Range;
use bytes::Bytes;

/// What an answer of storage is for: each room has its own.
pub(crate) trait Task {
    /// The room.
    const OWNER: Owner;
}

/// See the head of this file.
pub(crate) struct Tasks<T>(Numbered<Ticket, T>);

impl<T> Default for Tasks<T> {
    fn default() -> Tasks<T> {
        Tasks(Numbered::default())
    }
}

impl<T: Task> Tasks<T> {
    /// A ticket for the answer to a question that the room asks itself.
    pub(crate) fn ticket(&mut self, turn: &mut Turn, task: T) -> Ticket {
        let ticket = turn.ticket(T::OWNER);
        self.0.insert(ticket, task);
        ticket
    }

    /// The answer to another room's ticket concerns this room, too.
    pub(crate) fn share(&mut self, ticket: Ticket, task: T) {
        self.0.insert(ticket, task);
    }

    /// Asks for the first page of a range: from, inclusive, and to, exclusive.
    pub(crate) fn scan(&mut self, turn: &mut Turn, task: T, range: (Bytes, Bytes), page: PageSize) {
        let ticket = self.ticket(turn, task);
        turn.effects.push(page.of(ticket, range));
    }

    /// Asks for a page that a client waits for.
    pub(crate) fn page(&mut self, turn: &mut Turn, task: T, range: Range, page: PageSize) {
        let ticket = self.ticket(turn, task);
        turn.effects.push(page.awaited(ticket, range));
    }

    /// What an answer that has not come yet is for.
    pub(crate) fn get_mut(&mut self, ticket: Ticket) -> Option<&mut T> {
        self.0.get_mut(&ticket)
    }

    /// All that the room waits for.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.values()
    }

    /// What the answer that has come is for. None: nobody waits for it any more.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        self.0.remove(&ticket)
    }
}
