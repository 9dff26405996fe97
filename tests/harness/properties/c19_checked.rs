//! C19: no unvalidated operand is merged, and a quarantined operand does not block the others (R7).
//!
//! While no plugin answers, puts are stored without validation. The simulated lattice rejects some ids in
//! validation but would accept them in a merge, so a merged value with such an id proves that validation was
//! skipped. After faults stop, the simulator waits a bounded time for all operands to be merged
//! (`sim/settle.rs`).

use super::{Check, Final, violated};
use crate::history::{History, KeyIndex};
use crate::sim::plugins::{self, Plugin};
use merganser_core::model::version::KeyState;

/// Checks that a state that a node writes or sends has no rejected id in a valid fragment.
pub fn on_state(history: &History, key: KeyIndex, state: &KeyState) -> Check {
    let KeyState::Lattice(fragments) = state else { return Ok(()) };
    if Plugin::of_key(history, key) != Some(Plugin::Set) {
        return Ok(());
    }
    for fragment in fragments.valid() {
        let refused =
            plugins::ids(&fragment.value).unwrap_or_default().into_iter().find(|id| plugins::is_refused(*id));
        if let Some(id) = refused {
            return violated(
                "C19",
                format!("write {id:x} of key {key} counts as valid, but its plugin rejects it"),
            );
        }
    }
    Ok(())
}

/// Returns whether every replica has merged all its valid fragments, apart from those that may have expired.
pub fn is_joined(history: &History, end: &Final) -> bool {
    end.replicas.iter().all(|(_, state)| match state {
        KeyState::Lattice(fragments) => fragments.live_at(history.lifetimes.horizon()).valid().count() <= 1,
        KeyState::Causal(_) | KeyState::Lww(_) | KeyState::Atomic(_) => true,
    })
}

/// Checks that all operands are merged when the time to settle has run out.
pub fn at_end(history: &History, end: &Final) -> Check {
    if is_joined(history, end) {
        return Ok(());
    }
    let shown: Vec<String> =
        end.replicas.iter().map(|(name, state)| format!("\n  {name}: {:?}", state.outline())).collect();
    violated("C19", format!("the operands of key {} are not joined{}", end.key, shown.concat()))
}
