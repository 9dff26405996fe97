//! C15 for `pn-counter`: the value is the sum of all operations in the state, counting each request once.
//!
//! The workload's amounts are far apart, so that a few errors cannot cancel out.

use super::{Check, violated};
use crate::models::{Held, Models};

pub(super) fn on_reading(models: &Models, held: &Held, reading: &str) -> Check {
    let expected = models.sum(held);
    match reading.parse::<i128>() {
        Ok(sum) if sum == expected => Ok(()),
        _ => {
            let ops = held.iter().map(|index| models.application(index).op);
            let ops = ops.collect::<std::collections::BTreeSet<_>>().len();
            violated("C15", format!("{ops} operations add up to {expected}, but the counter reads {reading}"))
        }
    }
}
