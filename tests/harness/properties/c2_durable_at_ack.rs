//! C2, durable at acknowledgement (white-box): when a write is acknowledged, at least W distinct nodes hold
//! it durably.
//!
//! Black-box histories almost never reveal an acknowledgement that precedes the sync (0 of 1,000 seeds),
//! while this check nearly always does. Storage makes a write visible only after it is synced, so reading a
//! live node shows its durable state. For a sample of writes, the simulator also reopens the disk images that
//! a power loss would leave.

use super::{Check, violated};
use merganser_core::base::id::Dot;
use merganser_core::model::version::{KeyState, Stamp};

/// Checks that `needed` nodes hold the write. `holders` has each node's name and durable state of the key.
pub fn on_ack(
    dot: Dot,
    stamp: Stamp,
    needed: u32,
    holders: &[(String, Option<KeyState>)],
    how: &str,
) -> Check {
    let holds = |state: &Option<KeyState>| state.as_ref().is_some_and(|state| state.covers(dot, stamp));
    let count = holders.iter().filter(|(_, state)| holds(state)).count();
    if count < needed as usize {
        let names: Vec<&str> =
            holders.iter().filter(|(_, state)| holds(state)).map(|(name, _)| name.as_str()).collect();
        return violated(
            "C2",
            format!("{dot} was acknowledged at W={needed}, durable ({how}) only on {names:?}"),
        );
    }
    Ok(())
}
