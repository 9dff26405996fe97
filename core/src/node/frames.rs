//! Keeps back a message that is too large for a frame (R12).
//!
//! A frame that is refused ends the link of two nodes for all of their keys. So the message is not sent, and whoever waits for the
//! message is told. In: messages that are about to leave. Out: those that may, and refusals. Absent: the bounds ([`crate::limits`]).

use super::Node;
use crate::event::{Effect, Effects};
use crate::id::{Millis, OpId};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::message::{Message, ReadAnswer, Refusal};
use crate::request::{Outcome, Problem};

impl Node {
    /// Keeps back what is too large to be sent of the effects from `first` on; those who wait for it hear so.
    pub(crate) fn keep_to_frames(&mut self, now: Millis, first: usize, effects: &mut Effects) {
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
            self.desk.counters.messages_too_large += 1;
            let (to, waits) = (*to, instead(message, size_bytes));
            match waits {
                Instead::Sent => at += 1,
                Instead::Nothing => drop(effects.remove(at)),
                Instead::Refused(op) => {
                    effects.remove(at);
                    self.replicated(now, to, op, Err(Refusal::TooLarge), effects);
                }
            }
        }
    }
}

/// What is done instead of sending something too large.
enum Instead {
    /// It says so itself now.
    Sent,
    Nothing,
    /// As if it had been refused where it should have gone.
    Refused(OpId),
}

fn instead(message: &mut Message, size_bytes: usize) -> Instead {
    match message {
        Message::Replicate { op: Some(op), .. } | Message::Hint { op, .. } => Instead::Refused(*op),
        Message::ReadReply { answer, .. } => {
            *answer = ReadAnswer::Refused(Refusal::TooLarge);
            Instead::Sent
        }
        Message::Forwarded { outcome, .. } => {
            let (size_bytes, limit_bytes) = (size_bytes as u64, MESSAGE_BYTES_MAX as u64);
            *outcome = Outcome::Failed(Problem::TooLarge { what: "reply", size_bytes, limit_bytes });
            Instead::Sent
        }
        _ => Instead::Nothing,
    }
}
