//! C15 for `pn-counter`: the value is the sum of all operations in the state, counting each request once.
//!
//! The workload's amounts are far apart, so that a few errors cannot cancel out.

use super::{Check, violated};
use crate::exemptions::Exemption;
use crate::models::{Held, Models};
use std::collections::BTreeSet;

pub(super) fn on_reading(models: &Models, held: &Held, reading: &str) -> Check {
    let expected = models.sum(held);
    match reading.parse::<i128>() {
        Ok(sum) if sum == expected => Ok(()),
        Ok(sum)
            if Exemption::CountRetryUnmarked.applies_if(is_sum_of_duplicates(
                models,
                held,
                sum - expected,
            )) =>
        {
            Ok(())
        }
        _ => {
            let ops = held.iter().map(|index| models.application(index).op);
            let ops = ops.collect::<BTreeSet<_>>().len();
            violated("C15", format!("{ops} operations add up to {expected}, but the counter reads {reading}"))
        }
    }
}

/// Returns whether some of the duplicates that the counter could not cancel add up to exactly `excess`.
fn is_sum_of_duplicates(models: &Models, held: &Held, excess: i128) -> bool {
    let mut sums = BTreeSet::from([0]);
    for amount in models.duplicate_amounts(held) {
        sums.extend(Vec::from_iter(sums.iter().map(|sum| sum + amount)));
    }
    sums.contains(&excess)
}
