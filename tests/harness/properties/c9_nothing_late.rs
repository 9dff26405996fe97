//! C9, nothing late: a write has no effect if its client stopped waiting before it got a dot.
//!
//! A client that times out retries elsewhere, and later writes build on the retry, so applying the first
//! attempt afterwards would be a second effect. Lattice states are not checked, because they do not show
//! individual writes.

use super::{Check, violated};
use crate::history::History;
use merganser_core::base::id::Dot;
use merganser_core::model::version::KeyState;

/// Slack for rounding. Uptime is sent in whole milliseconds, up to twice per request: by the client and by a
/// forwarding node.
const ROUNDING_US: u64 = 3_000;

pub(super) fn on_state(history: &History, state: &KeyState) -> Check {
    match state {
        KeyState::Causal(siblings) => siblings.iter().try_for_each(|(dot, _)| on_dot(history, *dot)),
        KeyState::Lww(register) => register.winner.iter().try_for_each(|(dot, _)| on_dot(history, *dot)),
        KeyState::Lattice(_) | KeyState::Atomic(_) => Ok(()),
    }
}

fn on_dot(history: &History, dot: Dot) -> Check {
    let op = history.dots.get(&dot).and_then(|fact| fact.op);
    let (Some(op), Some(issued_us)) = (op, history.issued_us(dot)) else { return Ok(()) };
    let awaited_us = history.ops[op].awaited_until_us;
    if issued_us <= awaited_us + ROUNDING_US {
        return Ok(());
    }
    let late_ms = (issued_us - awaited_us) / 1_000;
    violated("C9", format!("{} was applied {late_ms} ms after its client stopped waiting", history.name(dot)))
}
