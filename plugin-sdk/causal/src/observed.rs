//! Decides which writes of a set or map an operation's client had seen.
//!
//! A context names the writes that were made to the key. But a state also holds *inherited* dots, which no context
//! names: those that came within a put, as in an import, and those of retired actors, for which a checkpoint
//! stands. A client has seen them if it has seen every put and checkpoint. That is so if all the writes that it
//! has not seen are operations, which the history tells.
//!
//! The node lists those unseen writes in the [`Attempt`](crate::Attempt). See `docs/decisions/lattices.md`.

use merganser_plugin_sdk::{Operation, Rejection, Span};

use crate::dot_map::{Payload, Writes};
use crate::history::{History, Outcome};
use crate::sums::Cleared;

/// How many writes that it has seen a retry leaves under a name. Retries alone could otherwise fill a state.
const KEPT_BY_RETRY_MAX: usize = 16;
/// Once the writes that a retry has left have this many bytes of payload, there is no room for further values.
const KEPT_BY_RETRY_BYTES: usize = 1 << 10;

#[derive(PartialEq)]
enum Seen {
    Yes,
    No,
    Unknown,
}

/// What the client of one operation had seen.
pub(crate) struct Observed<'a> {
    operation: &'a Operation,
    history: &'a History<()>,
    unseen: Vec<Unseen>,
}

/// Writes to the key that the client had not seen.
struct Unseen {
    span: Span,
    are_operations: bool,
}

impl<'a> Observed<'a> {
    pub(crate) fn new(operation: &'a Operation, missed: &[Span], history: &'a History<()>) -> Observed<'a> {
        let mut unseen = Vec::new();
        for &span in missed {
            let are_operations = history.covers(span.actor, span.after, span.upto);
            unseen.push(Unseen { span, are_operations });
        }
        Observed { operation, history, unseen }
    }

    /// Drops the writes that a new write replaces. One that stays although it was seen is merely concurrent.
    pub(crate) fn replace<P>(&self, writes: &mut Writes<P>) {
        writes.retain(|&dot, _| self.saw(dot) != Seen::Yes);
    }

    /// Ranks a retry above the writes that it has seen, but leaves them. If it replaced them, two writes that are
    /// retried in opposite directions would each hide the other (see `duplicates.rs`).
    pub(crate) fn outrank<'p, P: Payload<'p>>(&self, writes: &mut Writes<P>, retry: &mut P, has_room: bool) {
        let mut seen: Vec<(u64, u64)> =
            writes.keys().copied().filter(|&dot| self.saw(dot) == Seen::Yes).collect();
        seen.sort_by_key(|dot| &writes[dot]);
        let mut kept_bytes = 0;
        for (rank, dot) in seen.iter().rev().enumerate() {
            if rank >= KEPT_BY_RETRY_MAX {
                writes.remove(dot);
            } else if let Some(earlier) = writes.get_mut(dot) {
                retry.outrank(earlier, has_room && kept_bytes < KEPT_BY_RETRY_BYTES);
                kept_bytes += earlier.size();
            }
        }
        // The latest alone would not do, because it can be dropped before the writes that it had seen.
        seen.retain(|dot| writes.contains_key(dot));
        retry.set_predecessors(seen);
    }

    /// Drops the writes that a removal takes. Fails rather than leave one that the client may have seen.
    pub(crate) fn remove<P>(&self, writes: &mut Writes<P>) -> Result<(), Rejection> {
        self.replace(writes);
        if writes.keys().any(|&dot| self.saw(dot) == Seen::Unknown) {
            return Err(Rejection::forbidden(
                "the key has changed, and the context cannot tell whether its reader saw what is to be removed: \
                 read again and repeat the operation, or send it without a context",
            ));
        }
        Ok(())
    }

    fn saw(&self, dot @ (actor, counter): (u64, u64)) -> Seen {
        if self.operation.saw(dot) {
            return Seen::Yes;
        }
        if self.unseen.is_empty() {
            return Seen::No;
        }
        let holds_dot =
            |it: &&Unseen| it.span.actor == actor && it.span.after < counter && counter <= it.span.upto;
        match self.unseen.iter().find(holds_dot).filter(|_| !self.history.came_by_put(dot)) {
            // An actor's first span begins at zero, so it also covers what a put has brought of that actor. The
            // history marks those dots only once the actor applies an operation.
            Some(unseen) if unseen.are_operations || unseen.span.after > 0 => Seen::No,
            None if self.unseen.iter().all(|unseen| unseen.are_operations) => Seen::Yes,
            Some(_) | None => Seen::Unknown,
        }
    }
}

impl History<()> {
    /// Like [`History::insert`], but also marks the actor's dots that it has not written to this key. They come
    /// from a state that was put, such as one that was restored in the same cluster. The marks are kept as cleared
    /// spans, for which sets and maps have no other use.
    pub(crate) fn record_write(
        &mut self,
        operation: &Operation,
        is_retry: bool,
    ) -> Result<Outcome, Rejection> {
        let actor = operation.dot.actor;
        let known = self.actors.get(&actor).map_or(0, |spans| spans.upto());
        let outcome = self.insert(operation, is_retry, ())?;
        if outcome == Outcome::New && operation.previous < known {
            self.cleared.entry(actor).or_default().insert(operation.previous, known, Cleared::Sum(()));
        }
        Ok(outcome)
    }

    fn came_by_put(&self, (actor, counter): (u64, u64)) -> bool {
        self.cleared.get(&actor).is_some_and(|spans| spans.contains(counter))
    }
}
