//! C44, one crossing: without faults, a written state is sent once to each other datacenter, and no node keeps
//! a hint for a member of another datacenter.
//!
//! A resend of an acknowledged write collects its acknowledgements again, and so may send the key's state once more
//! before it is answered. Read repair and anti-entropy may send a state that is still on its way, and are not counted.

use super::{Check, violated};
use crate::history::KeyIndex;
use bytes::Bytes;
use merganser_core::base::ring::Datacenter;
use std::collections::{BTreeMap, BTreeSet};

/// What has been sent between datacenters.
#[derive(Debug, Default)]
pub struct Crossings {
    /// The heads of the states that each datacenter was sent.
    sent: BTreeSet<(Datacenter, KeyIndex, Bytes)>,
    /// For each key, the resends since it last had no unanswered one.
    resends: BTreeMap<KeyIndex, Resends>,
}

/// Resends that overlap in time. They are counted together, because a message does not name its request.
#[derive(Debug, Default)]
struct Resends {
    count: usize,
    unanswered: BTreeSet<u64>,
    /// How many states each datacenter was sent again.
    repeated: BTreeMap<Datacenter, usize>,
}

impl Crossings {
    /// Records that the attempt with this ticket resends an acknowledged write.
    pub fn on_resend(&mut self, key: KeyIndex, ticket: u64) {
        let resends = self.resends.entry(key).or_default();
        resends.count += 1;
        resends.unanswered.insert(ticket);
    }

    /// Records that an attempt was answered.
    pub fn on_answer(&mut self, ticket: u64) {
        self.resends.retain(|_, resends| {
            resends.unanswered.remove(&ticket);
            !resends.unanswered.is_empty()
        });
    }

    /// Checks a state that the node `from` sends to another datacenter for a write.
    pub fn on_crossing(&mut self, from: &str, to: Datacenter, key: KeyIndex, head: &Bytes) -> Check {
        if self.sent.insert((to, key, head.clone())) {
            return Ok(());
        }
        if let Some(resends) = self.resends.get_mut(&key) {
            let repeated = resends.repeated.entry(to).or_default();
            *repeated += 1;
            if *repeated <= resends.count {
                return Ok(());
            }
        }
        violated("C44", format!("{from} sends a state of key {key} to {to}, which was sent it before"))
    }
}

/// Reports a hint for a member of another datacenter, in a run without faults.
pub fn on_remote_hint(name: &str, target: &str) -> Check {
    violated("C44", format!("{name} keeps a hint for {target}, which is healthy and in another datacenter"))
}
