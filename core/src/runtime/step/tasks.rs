//! Tracks a component's pending storage operations and plugin calls.
//!
//! A component stores a task under a new ticket when it emits an effect, and takes the task back when the
//! node routes the result to it.

use super::{Component, Numbered, PageSize, StepContext};
use crate::base::id::Ticket;
use crate::protocol::message::pages::Range;
use bytes::Bytes;

/// The purpose of a pending operation. Each component defines its own type.
pub(crate) trait Task {
    /// The component that receives the results.
    const COMPONENT: Component;
}

/// A component's pending tasks, by ticket.
pub(crate) struct Tasks<T>(Numbered<Ticket, T>);

impl<T> Default for Tasks<T> {
    fn default() -> Tasks<T> {
        Tasks(Numbered::default())
    }
}

impl<T: Task> Tasks<T> {
    /// Registers a task and returns the ticket for its effect.
    pub(crate) fn ticket(&mut self, ctx: &mut StepContext, task: T) -> Ticket {
        let ticket = ctx.ticket(T::COMPONENT);
        self.0.insert(ticket, task);
        ticket
    }

    /// Registers a task under another component's ticket, whose result concerns both.
    pub(crate) fn share(&mut self, ticket: Ticket, task: T) {
        self.0.insert(ticket, task);
    }

    /// Starts reading the first page of a half-open range.
    pub(crate) fn scan(&mut self, ctx: &mut StepContext, task: T, range: (Bytes, Bytes), page: PageSize) {
        let ticket = self.ticket(ctx, task);
        ctx.effects.push(page.of(ticket, range));
    }

    /// Starts reading a page that a client waits for.
    pub(crate) fn page(&mut self, ctx: &mut StepContext, task: T, range: Range, page: PageSize) {
        let ticket = self.ticket(ctx, task);
        ctx.effects.push(page.awaited(ticket, range));
    }

    /// Returns a pending task.
    pub(crate) fn get_mut(&mut self, ticket: Ticket) -> Option<&mut T> {
        self.0.get_mut(&ticket)
    }

    /// Returns all pending tasks.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.values()
    }

    /// Removes and returns the task of a ticket, or `None` if it is no longer pending.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        self.0.remove(&ticket)
    }
}
