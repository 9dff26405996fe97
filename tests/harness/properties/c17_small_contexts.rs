//! C17, small contexts: after faults stop, dead actors are removed from contexts and claims (R14).
//!
//! Retirement needs at least two dead actors to start, so one may remain. Actors of live siblings and of
//! unmerged lattice operands may remain too (limitations.md, P5). The simulator waits a bounded time for this
//! (`sim/settle.rs`).

use super::{Check, Final, violated};
use merganser_core::base::id::ActorId;

/// The number of dead actors that may remain in a context.
const DEAD_MAX: usize = 1;
/// A context with at most this many actors is always small enough.
const ACTORS_MAX: usize = 2;

/// Returns whether no replica's context has too many dead actors that could be retired.
pub fn is_small(end: &Final, is_dead: impl Fn(ActorId) -> bool) -> bool {
    end.replicas
        .iter()
        .all(|(_, state)| state.seen().actors() <= ACTORS_MAX || state.retirable(&is_dead).len() <= DEAD_MAX)
}

/// Checks the contexts when the time to settle has run out.
pub fn at_end(end: &Final, is_dead: impl Fn(ActorId) -> bool) -> Check {
    if is_small(end, is_dead) {
        return Ok(());
    }
    let shown: Vec<String> =
        end.replicas.iter().map(|(name, state)| format!("\n  {name}: {:?}", state.outline())).collect();
    violated("C17", format!("dead actors stay in the context of key {}:{}", end.key, shown.concat()))
}
