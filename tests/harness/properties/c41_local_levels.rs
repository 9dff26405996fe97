//! C41, local levels: a request at a local level counts only replicas in its own datacenter. It succeeds
//! during a network partition between datacenters, if nothing else fails.

use super::{Check, Violation, c33_unnoticed, violated};
use crate::history::OpIndex;
use merganser_core::base::ring::Datacenter;
use merganser_core::model::request::Problem;

/// Checks a successful reply in the datacenter `own`. `counted` has the datacenter of each replica that counted.
pub fn on_reply(op: OpIndex, own: Datacenter, mut counted: impl Iterator<Item = Datacenter>) -> Check {
    match counted.find(|datacenter| *datacenter != own) {
        Some(other) => violated("C41", format!("op {op} is local to {own}, but counts a replica in {other}")),
        None => Ok(()),
    }
}

/// Checks an error in a datacenter that has copies, in a run whose only faults are network partitions between
/// datacenters. `may_be_stale` is as for C33.
pub fn on_problem(op: OpIndex, problem: &Problem, may_be_stale: bool) -> Check {
    match problem {
        Problem::InvalidArgument { field: "level", .. } => {
            violated("C41", format!("op {op} is refused in a datacenter that has copies: {problem}"))
        }
        _ => c33_unnoticed::on_problem(op, problem, may_be_stale).map_err(|_| Violation {
            property: "C41",
            text: format!("op {op} is local, and failed although its datacenter is healthy: {problem}"),
        }),
    }
}
