//! C33, membership changes are invisible to clients: without faults, no request fails or uses a sloppy quorum
//! because of a change, and after an abort every key has its previous primaries.
//!
//! The nemesis measures request latency during changes, and a scenario test in `core` covers a joining node
//! that dies.

use super::{Check, violated};
use crate::history::{History, OpIndex};
use merganser_core::base::ring::{ReplicaMap, token};
use merganser_core::model::request::{Acks, Problem};

/// Checks an error from a member that is not leaving, in a run without faults. `may_be_stale` means that
/// the replicas may lack writes that the request's context covers.
pub fn on_problem(op: OpIndex, problem: &Problem, may_be_stale: bool) -> Check {
    match problem {
        // Caused by the request itself or by the key's contents (limitations.md, P2).
        Problem::SiblingLimit { .. }
        | Problem::OperandLimit { .. }
        | Problem::Changed { .. }
        | Problem::BaseNeeded
        | Problem::InvalidValue { .. }
        | Problem::InvalidArgument { .. }
        | Problem::ContextRequired
        | Problem::TooLarge { .. }
        | Problem::RequestIdReused => Ok(()),
        // A context may name dots that were collected or retired since (R14), or that have not reached this
        // datacenter yet, whether or not members change.
        Problem::Stale { .. } if may_be_stale => Ok(()),
        _ => violated("C33", format!("op {op} failed in a run without faults: {problem}")),
    }
}

/// Checks a successful reply from a member that is not leaving, in a run without faults.
pub fn on_acks(op: OpIndex, acks: &Acks) -> Check {
    // A read in a session may query fallback replicas in addition to its quorum.
    match acks.is_sloppy() && acks.replicas.len() < acks.needed as usize + acks.fallbacks.len() {
        true => {
            violated("C33", format!("op {op} counts fallback replicas in a run without faults: {acks:?}"))
        }
        false => Ok(()),
    }
}

/// Checks that every key has the same primaries `before` a change and `after` its abort. Both are
/// indexed by key.
pub fn on_aborted(history: &History, before: &[ReplicaMap], after: &[ReplicaMap]) -> Check {
    for (index, key) in history.keys.iter().enumerate() {
        let [had, has] = [before, after].map(|maps| maps[index].primaries(token(key.keyspace_id, &key.key)));
        if had != has {
            return violated(
                "C33",
                format!("key {index} had the primaries {had:?}, but has {has:?} after an abort"),
            );
        }
    }
    Ok(())
}
