//! C33, a change of members leaves no trace for clients: without faults no request fails or is sloppy because of a change, and after an
//! abort every key has the primaries that it had (C21 and C26 of the design).
//!
//! In: outcomes in runs without faults; rings before a change and after its abort. Out: a violation. Absent: how long a request takes
//! (the nemesis), and what a dead joiner costs (a story in `core`).

use super::{Check, broken};
use crate::history::{History, OpIndex};
use merganser_core::request::{Acks, Problem};
use merganser_core::ring::{Ring, token};

/// A member that stays has refused a request, in a run without faults. `collects`: the fence is at work in that run.
pub fn on_problem(op: OpIndex, problem: &Problem, collects: bool) -> Check {
    match problem {
        // The request itself, or what its key holds.
        Problem::SiblingLimit { .. }
        | Problem::OperandLimit { .. }
        | Problem::Changed { .. }
        | Problem::InvalidValue { .. }
        | Problem::InvalidArgument { .. }
        | Problem::ContextRequired
        | Problem::TooLarge { .. }
        | Problem::RequestIdReused => Ok(()),
        // A context may name dots that were collected or retired since, whether or not members change (R14).
        Problem::Stale { .. } if collects => Ok(()),
        _ => broken("C33", format!("nothing has failed, and op {op} is told: {problem}")),
    }
}

/// A member that stays has carried a request out, in a run without faults.
pub fn on_acks(op: OpIndex, acks: &Acks) -> Check {
    // A read in a session may ask stand-ins besides its quorum.
    match acks.is_sloppy() && acks.replicas.len() < acks.needed as usize + acks.stand_ins.len() {
        true => broken("C33", format!("nothing has failed, and op {op} counts stand-ins: {acks:?}")),
        false => Ok(()),
    }
}

/// An aborted change has ended. `before`: the ring before the change began.
pub fn on_aborted(history: &History, before: &Ring, after: &Ring) -> Check {
    for (index, key) in history.keys.iter().enumerate() {
        let [had, has] = [before, after].map(|ring| ring.primaries(token(key.keyspace_id, &key.key), key.n));
        if had != has {
            return broken(
                "C33",
                format!("key {index} was with {had:?}, and is with {has:?} after an abort"),
            );
        }
    }
    Ok(())
}
