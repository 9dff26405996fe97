//! C44, one crossing: without faults, a written state is sent once to each other datacenter, and no node keeps
//! a hint for a member of another datacenter.
//!
//! Read repair and anti-entropy may send a state that is still on its way, and are not counted.

use super::{Check, violated};
use crate::history::KeyIndex;
use bytes::Bytes;
use merganser_core::base::ring::Datacenter;
use std::collections::BTreeSet;

/// The heads of the states that each datacenter was sent.
#[derive(Debug, Default)]
pub struct Crossings(BTreeSet<(Datacenter, KeyIndex, Bytes)>);

impl Crossings {
    /// Checks a state that the node `from` sends to another datacenter for a write.
    pub fn on_crossing(&mut self, from: &str, to: Datacenter, key: KeyIndex, head: &Bytes) -> Check {
        match self.0.insert((to, key, head.clone())) {
            true => Ok(()),
            false => violated(
                "C44",
                format!("{from} sends a state of key {key} to {to}, which was sent it before"),
            ),
        }
    }
}

/// Reports a hint for a member of another datacenter, in a run without faults.
pub fn on_remote_hint(name: &str, target: &str) -> Check {
    violated("C44", format!("{name} keeps a hint for {target}, which is healthy and in another datacenter"))
}
