//! C6, convergence: once faults stop, all replicas become equal without anybody reading them.
//!
//! Causal and `lww` states must be byte-equal. Lattice states must have equal causality and an equal join of
//! their fragments, however much each replica has merged (R10).
//!
//! `sim/settle.rs` limits the time, and requires repair traffic to stop afterwards. `sim/trees.rs` compares the Merkle
//! trees with the disks.

use super::{Check, Final, c1_no_lost_ack::ids_of, violated};
use crate::history::{END, History, KeyIndex};
use merganser_core::model::version::{DoneSet, KeyState};
use std::collections::BTreeSet;

/// Returns whether all replicas of a key are equal.
pub fn agree(history: &History, end: &Final) -> bool {
    let Some((_, first)) = end.replicas.first() else { return true };
    end.replicas.iter().all(|(_, state)| same(history, end.key, first, state))
}

fn same(history: &History, key: KeyIndex, left: &KeyState, right: &KeyState) -> bool {
    match (left, right) {
        (KeyState::Lattice(a), KeyState::Lattice(b)) => {
            let ids = |fragments: &merganser_core::model::version::Fragments| -> BTreeSet<u64> {
                fragments.iter().filter_map(|f| ids_of(history, key, &f.value)).flatten().collect()
            };
            left.digest() == right.digest() && ids(a) == ids(b)
        }
        _ => comparable(left) == comparable(right),
    }
}

/// Strips expired bytes and remembered request ids. Each replica drops them at its own pace, and neither is
/// part of causality (R10).
fn comparable(state: &KeyState) -> KeyState {
    let mut state = state.clone();
    state.drop_expired(END);
    match state {
        KeyState::Causal(siblings) => KeyState::Causal(siblings.with_done(DoneSet::default())),
        other => other,
    }
}

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    if agree(history, end) {
        return Ok(());
    }
    let shown: Vec<String> =
        end.replicas.iter().map(|(name, state)| format!("\n  {name}: {state:?}")).collect();
    violated("C6", format!("replicas of key {} still differ:{}", end.key, shown.concat()))
}
