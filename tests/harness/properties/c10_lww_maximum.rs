//! C10: the `lww` winner is the maximum. Among all acknowledged versions the highest (timestamp, dot) wins,
//! and a put that follows a read beats what was read.
//!
//! An unacknowledged version may also win if it is higher (R15).

use super::{Check, Final, violated};
use crate::history::{History, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::KeyState;

/// Checks that an acknowledged `lww` put or delete has a higher timestamp than its client had seen.
pub fn on_ack(history: &History, op: OpIndex, dot: Dot) -> Check {
    let (Some(fact), seen) = (history.dots.get(&dot), history.ops[op].seen.stamp) else { return Ok(()) };
    if fact.stamp <= seen {
        return violated("C10", format!("op {op} had seen {seen:?} and its write has {:?}", fact.stamp));
    }
    Ok(())
}

pub(super) fn at_end(history: &History, end: &Final) -> Check {
    let KeyState::Lww(register) = &end.joined else { return Ok(()) };
    let of_key = history.dots.iter().filter(|(_, fact)| fact.key == end.key);
    let known = of_key.map(|(dot, fact)| (fact.stamp, *dot)).collect::<std::collections::BTreeSet<_>>();
    match register.order() {
        Some(order) if !known.contains(&order) => {
            violated("C10", format!("nobody wrote the winner {order:?}"))
        }
        winner => {
            let acknowledged =
                history.acknowledgements.iter().filter(|ack| history.ops[ack.op].key == end.key);
            let stamp = |dot: &Dot| history.dots.get(dot).map(|fact| (fact.stamp, *dot));
            let gone = |dot: &Dot| {
                let stamp = history.dots.get(dot).map(|fact| fact.stamp);
                stamp.is_some_and(|stamp| history.was_collected(end.key, *dot, stamp))
            };
            let binding = acknowledged
                .filter(|ack| stamp(&ack.dot) > winner && !gone(&ack.dot) && !history.is_excused(ack));
            let highest = binding.filter_map(|ack| stamp(&ack.dot)).max();
            if highest > winner {
                return violated(
                    "C10",
                    format!("the winner {winner:?} is below the acknowledged {highest:?}"),
                );
            }
            Ok(())
        }
    }
}
