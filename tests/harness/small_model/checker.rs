//! Checks C1, C3, C4 and C5 on every state of the model. Checking only final states would miss a guarantee
//! that a crash just before the end can break.
//!
//! Dot reuse (C3) is detected when a dot is issued (`model.rs`). This module checks that live dots belong to
//! known writes.

use super::library::{Dots, Library, Shape};
use super::model::Model;

/// Returns the violated property and a description, if there is a violation.
pub(super) fn check(library: &mut Library, model: &Model) -> Option<(&'static str, String)> {
    let mut join = model.replicas[0].durable;
    for replica in &model.replicas[1..] {
        join = library.sync(join, replica.durable);
    }
    let merged = library.shape(join);
    let states = model.replicas.iter().flat_map(|replica| [replica.durable, replica.latest]);
    for state in states.chain([join]) {
        let Shape { seen, live, .. } = library.shape(state);
        // C4, C5: where a write that had seen X is known, X is not live.
        let known = model.writes.iter().filter(|write| seen >> write.dot & 1 == 1);
        if let Some(write) = known.into_iter().find(|write| live & write.seen != 0) {
            let property = if live >> write.dot & 1 == 1 { "C5" } else { "C4" };
            return Some((property, format!("{live:x} is live where {write:?} is known")));
        }
        let written = model.writes.iter().fold(0, |all: Dots, write| all | 1 << write.dot);
        if live & !written != 0 {
            return Some(("C3", format!("{live:x} is live, and only {written:x} was written")));
        }
    }
    // C4: a delete that no replica knows any more was collected, so nothing that it saw may be live.
    for write in model.writes.iter().filter(|write| write.delete && write.acknowledged) {
        if merged.seen >> write.dot & 1 == 0 && merged.live & write.seen != 0 {
            return Some(("C4", format!("{:x} is back, and {write:?} is gone", merged.live & write.seen)));
        }
    }
    // C1: every acknowledged write is live, or was seen by a live write or a delete.
    let stays = |write: &&super::model::Write| write.delete || merged.live >> write.dot & 1 == 1;
    let reached =
        model.writes.iter().filter(stays).fold(0, |all: Dots, write| all | write.seen | 1 << write.dot);
    let lost = model.writes.iter().find(|write| write.acknowledged && reached >> write.dot & 1 == 0);
    lost.map(|write| ("C1", format!("{write:?} is not reached from {:x}", merged.live)))
}
