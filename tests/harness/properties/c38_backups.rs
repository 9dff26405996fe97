//! The properties of backups.
//!
//! - C38: a backup holds every write that W primaries acknowledged before it began, or a successor, and no value
//!   that such a write had deleted or replaced. A local backup holds what a read of a local majority would see.
//! - C39: a restored keyspace equals its backup. Later writes lose nothing of it, and what is deleted stays so.
//! - C40: a committed backup stays readable and unchanged until it is pruned. `sim/backups/store.rs` checks this.
//!
//! C38 covers the writes of all datacenters, in each keyspace that the backup does not report as failed. Of a failed
//! keyspace, C40 requires the previous backup's copy.

use super::{Check, c28_listings, violated};
use crate::history::{History, KeyIndex};
use crate::quorums::Quorum;
use crate::sim::plugins::{self, Plugin};
use bytes::Bytes;
use merganser_core::model::catalog::Policy;
use merganser_core::model::plugin::{KeyInfo, PluginAnswer, PluginCall};
use merganser_core::model::version::{Acceptor, KeyState};
use std::collections::BTreeSet;

/// Checks what a backup that began at `begun_us` holds of a key. It promises as much as a `read`.
pub fn on_saved(
    history: &History,
    index: KeyIndex,
    read: Quorum,
    begun_us: u64,
    saved: Option<&KeyState>,
) -> Check {
    let Some(state) = saved else {
        return c28_listings::must_hold(history, index, read, begun_us).map_or(Ok(()), |ack| {
            violated(
                "C38",
                format!("key {index} is not saved, though {} was acknowledged", history.name(ack.dot)),
            )
        });
    };
    for ack in history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == index) {
        let op = &history.ops[ack.op];
        let stamp = history.dots.get(&ack.dot).map(|fact| fact.stamp).unwrap_or_default();
        let keeps_replaced =
            matches!(state, KeyState::Causal(it) if it.values().any(|(dot, _)| op.seen.dots.contains(dot)));
        let is_covered = state.covers(ack.dot, stamp) || history.was_collected(index, ack.dot, stamp);
        if (keeps_replaced || !is_covered) && history.must_be_read(ack, read, begun_us, None) {
            return violated(
                "C38",
                format!("{} was acknowledged, but key {index} is saved as {state:?}", history.name(ack.dot)),
            );
        }
    }
    Ok(())
}

/// The ids of the writes without a context that were sent to a restored key. Each adds 1 to a counter.
#[derive(Debug, Default)]
pub struct Writes {
    /// All of them.
    pub sent: BTreeSet<u64>,
    /// Those that were acknowledged.
    pub acknowledged: BTreeSet<u64>,
}

/// Checks the state that is `found` for a restored key after some writes.
pub fn on_restored(
    policy: &Policy,
    saved: Option<&KeyState>,
    writes: &Writes,
    found: Option<&KeyState>,
) -> Check {
    let ids = |state| plugins::union(values(state).iter());
    let holds = if *policy == Policy::Lattice(Plugin::Counter.reference()) {
        let expected = writes.acknowledged.len() as i128..=writes.sent.len() as i128;
        count(saved).zip(count(found)).is_some_and(|(before, after)| expected.contains(&(after - before)))
    } else {
        ids(saved).zip(ids(found)).is_some_and(|(before, after)| {
            let due = &before | &writes.acknowledged;
            let is_kept = if *policy == Policy::Lww {
                due.is_empty() || !after.is_empty()
            } else {
                due.is_subset(&after)
            };
            is_kept && after.is_subset(&(&before | &writes.sent))
        })
    };
    if holds {
        Ok(())
    } else {
        violated("C39", format!("{saved:?} was restored, and is {found:?} after {writes:?}"))
    }
}

fn values(state: Option<&KeyState>) -> Vec<Bytes> {
    match state {
        None => Vec::new(),
        Some(KeyState::Causal(siblings)) => {
            siblings.iter().filter_map(|(_, it)| it.content.value().cloned()).collect()
        }
        Some(KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. })) => {
            register.winner.iter().filter_map(|(_, it)| it.content.value().cloned()).collect()
        }
        Some(KeyState::Lattice(fragments)) => {
            fragments.iter().map(|fragment| fragment.value.clone()).collect()
        }
    }
}

fn count(state: Option<&KeyState>) -> Option<i128> {
    let key = KeyInfo { keyspace: String::new(), key: Bytes::new(), config: Bytes::new(), budget: None };
    let call = |call| {
        if let PluginAnswer::Value(value) = Plugin::Counter.answer(&call) { Some(value) } else { None }
    };
    if state.is_none() {
        return Some(0);
    }
    let state = call(PluginCall::Merge { key: key.clone(), states: values(state) })?;
    std::str::from_utf8(&call(PluginCall::Query { key, state, path: Bytes::new() })?).ok()?.parse().ok()
}
