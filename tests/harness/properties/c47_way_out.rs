//! C47, an operator can always get out. When machines are destroyed during a change:
//!
//! - Declaring them lost takes no key offline that the others serve, unless part of the ring has already moved.
//! - Once faults have stopped, following the cluster's advice removes the lost members and ends every change.
//! - Every key is then served by all its primaries, with every version that a surviving disk had, and every write
//!   that was acknowledged since.
//!
//! `sim/disaster.rs` destroys the machines and plays the operator.

use super::c32_moves::covers;
use super::{Check, violated};
use crate::history::{History, KeyIndex};
use merganser_core::base::id::NodeId;
use merganser_core::model::layout::Layout;
use merganser_core::model::request::Outcome;
use merganser_core::model::version::KeyState;

/// Checks the primaries that are read for a key that had a surviving one at the last loss.
pub fn on_placement(key: KeyIndex, primaries: &[NodeId], layout: &Layout) -> Check {
    if primaries.iter().all(|node| layout.is_absent(*node)) {
        return violated(
            "C47",
            format!("key {key} had intact copies, but is now read from lost members: {layout:?}"),
        );
    }
    Ok(())
}

/// Reports that the advice has not led to a cluster without lost members and pending changes.
pub fn on_dead_end(layout: &Layout, nodes: &str) -> Check {
    violated("C47", format!("following the advice leads nowhere: {layout:?}\n{nodes}"))
}

/// Checks the outcome of a strict read of all primaries at the end.
pub fn on_read(key: KeyIndex, outcome: Option<&Outcome>) -> Check {
    match outcome {
        Some(Outcome::Got(_)) => Ok(()),
        other => {
            violated("C47", format!("key {key} is not served after the lost members were removed: {other:?}"))
        }
    }
}

/// Checks that the primaries of a key together have a state that a disk held after the disaster.
pub fn at_end(history: &History, key: KeyIndex, survived: &KeyState, primaries: &KeyState) -> Check {
    match survived.live_dots().into_iter().find(|dot| !covers(history, key, Some(primaries), *dot)) {
        Some(dot) => {
            violated("C47", format!("{} of key {key} survived, but no primary has it", history.name(dot)))
        }
        None => Ok(()),
    }
}

/// Checks that the primaries of a key together have the acknowledged writes whose loss nothing excuses.
pub fn on_acknowledged(history: &History, key: KeyIndex, primaries: &KeyState) -> Check {
    for ack in history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == key) {
        if !covers(history, key, Some(primaries), ack.dot) && !history.is_excused(ack) {
            let dot = history.name(ack.dot);
            return violated(
                "C47",
                format!("{dot} of key {key} came after the disaster, but no primary has it"),
            );
        }
    }
    Ok(())
}
