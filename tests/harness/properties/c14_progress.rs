//! C14, progress: a healthy cluster answers, every request is answered once, and there is no livelock.
//!
//! Reachability and request outcomes are checked once all nodes have been up and connected for a while. The
//! bounds are generous, because they detect runs that never end rather than slow ones.

use super::{Check, violated};
use crate::exemptions::Exemption;
use merganser_core::model::request::Problem;

/// The number of events above which a run counts as livelocked. The longest run known to end has 441,640
/// (seed 600055803).
const EVENTS_MAX: u64 = 600_000;
/// The number of queued events above which the nodes count as being in a feedback loop.
const QUEUE_MAX: usize = 20_000;
/// Both limits are for up to this many nodes. Beyond that they grow with the number of links.
const NODES_MAX: usize = 64;
/// The virtual time after which clients count as stuck.
const CLIENTS_US_MAX: u64 = 300_000_000;

/// Checks for livelock after each step.
pub fn on_step(nodes: usize, events: u64, under_way: usize) -> Check {
    let factor = nodes.div_ceil(NODES_MAX).pow(2);
    if events > EVENTS_MAX * factor as u64 || under_way > QUEUE_MAX * factor {
        return violated("C14", format!("livelock: {events} events, {under_way} queued"));
    }
    Ok(())
}

/// Checks that clients finish their requests in time.
pub fn on_clients(now_us: u64) -> Check {
    if now_us > CLIENTS_US_MAX { violated("C14", "clients are stuck".into()) } else { Ok(()) }
}

/// Reports that a node cannot reach a member, or does not serve, although all nodes and links have been up
/// for a while.
pub fn on_unreached_in_health(node: &str, member: &str) -> Check {
    violated("C14", format!("nothing has failed for a while, and {node} cannot reach {member}"))
}

/// Checks an error that a healthy cluster returned to a client. `may_be_stale` means that the coordinator may find
/// no trace of a write that the request's session has seen.
pub fn on_problem_in_health(op: usize, problem: &Problem, is_rotten: bool, may_be_stale: bool) -> Check {
    match problem {
        Problem::Storage { .. } | Problem::Uncertain { .. }
            if Exemption::DamagedCopy.applies_if(is_rotten) =>
        {
            Ok(())
        }
        Problem::Stale { .. } if may_be_stale => Ok(()),
        Problem::NotEnoughReplicas { .. }
        | Problem::Stale { .. }
        | Problem::Uncertain { .. }
        | Problem::Overloaded { .. }
        | Problem::UnknownKeyspace { .. }
        | Problem::InvalidContext { .. }
        | Problem::UnknownSeal
        | Problem::ClockSkew { .. }
        | Problem::DiskFull { .. }
        | Problem::Late
        | Problem::Storage { .. } => {
            violated("C14", format!("op {op} failed in a healthy cluster: {problem}"))
        }
        // These depend on the request, the key or the plugin (limitations.md, P2).
        _ => Ok(()),
    }
}

/// Reports that a healthy cluster did not answer a client.
pub fn on_silence_in_health(op: usize) -> Check {
    violated("C14", format!("op {op} got no reply from a healthy cluster"))
}
