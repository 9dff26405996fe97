//! C45, replication lag is never too low: a datacenter has every write that a node stored longer ago than the
//! lag that the node reports for it.

use super::{Check, c32_moves, violated};
use crate::history::{History, KeyIndex};
use merganser_core::base::id::Dot;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::version::KeyState;

/// A node's report about another datacenter.
#[derive(Debug)]
pub struct Lag<'a> {
    /// The name of the node.
    pub node: &'a str,
    /// The other datacenter.
    pub datacenter: Datacenter,
    /// The reported lag.
    pub lag_ms: u64,
}

/// Checks a write that the node has stored for at least `age_ms`. `held` has the states of the key in the
/// other datacenter.
pub fn on_lag(
    history: &History,
    lag: &Lag,
    (key, dot): (KeyIndex, Dot),
    age_ms: u64,
    held: &[KeyState],
) -> Check {
    let covers = |state| c32_moves::covers(history, key, state, dot);
    // Both times are rounded to milliseconds.
    if age_ms <= lag.lag_ms + 1 || held.iter().map(Some).chain([None]).any(covers) {
        return Ok(());
    }
    violated("C45", format!("{lag:?}, but {} is {age_ms} ms old and missing there", history.name(dot)))
}
