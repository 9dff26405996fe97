//! Keeps oversized messages from being sent (R12).
//!
//! A rejected frame closes the link between two nodes, which affects all of their keys. An oversized message
//! is therefore dropped, and any request that waits for it gets an error. The limits are in
//! [`crate::base::limits`].

use super::Node;
use crate::base::id::{Millis, OpId};
use crate::base::limits::MESSAGE_BYTES_MAX;
use crate::model::request::{Outcome, Problem};
use crate::protocol::event::{Effect, Effects};
use crate::protocol::message::{Message, ReadAnswer, Refusal};

impl Node {
    /// Drops or replaces the oversized messages in `effects[first..]`, and fails the requests that wait for
    /// them.
    pub(crate) fn enforce_message_limit(&mut self, now: Millis, first: usize, effects: &mut Effects) {
        let mut at = first;
        while at < effects.len() {
            let Effect::Send { to, message } = &mut effects[at] else {
                at += 1;
                continue;
            };
            let size_bytes = message.size_hint_bytes();
            if size_bytes <= MESSAGE_BYTES_MAX {
                at += 1;
                continue;
            }
            self.node_services.counters.messages_too_large += 1;
            let (to, waits) = (*to, handle_oversized(message, size_bytes));
            match waits {
                Oversized::Replaced => at += 1,
                Oversized::Dropped => drop(effects.remove(at)),
                Oversized::Refused(op) => {
                    effects.remove(at);
                    self.on_replicated(now, to, op, Err(Refusal::TooLarge), effects);
                }
            }
        }
    }
}

/// What happens to an oversized message.
enum Oversized {
    /// The message was rewritten into an error reply, which is sent.
    Replaced,
    Dropped,
    /// The message is dropped, as if its recipient had rejected it.
    Refused(OpId),
}

fn handle_oversized(message: &mut Message, size_bytes: usize) -> Oversized {
    match message {
        Message::Replicate { op: Some(op), .. }
        | Message::Relay { op, .. }
        | Message::Hint { op, .. }
        | Message::Import { op, .. } => Oversized::Refused(*op),
        Message::ReadReply { answer, .. } => {
            *answer = ReadAnswer::Refused(Refusal::TooLarge);
            Oversized::Replaced
        }
        Message::Forwarded { outcome, .. } => {
            let (size_bytes, limit_bytes) = (size_bytes as u64, MESSAGE_BYTES_MAX as u64);
            *outcome = Outcome::Failed(Problem::TooLarge { what: "reply", size_bytes, limit_bytes });
            Oversized::Replaced
        }
        _ => Oversized::Dropped,
    }
}
