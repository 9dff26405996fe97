//! C21, one owner (R3): only the first live primary of a key stores a resolution of its siblings.
//!
//! The check uses the storing node's own view of the primaries. C13 checks that view, and C11 the stored
//! value.

use super::{Check, violated};
use merganser_core::base::id::NodeId;
use merganser_core::cluster::membership::MemberState;

/// Checks a node that stores a resolution. `primaries` is in preference order.
pub fn on_stored(name: &str, node: NodeId, primaries: &[(NodeId, MemberState)]) -> Check {
    let Some(place) = primaries.iter().position(|(primary, _)| *primary == node) else {
        return violated("C21", format!("{name} stores a resolution of a key for which it is not a primary"));
    };
    match primaries[..place].iter().find(|(_, state)| *state != MemberState::Down) {
        Some((earlier, state)) => violated(
            "C21",
            format!("{name} stores a resolution, and {earlier:?}, which comes before it, is {state:?}"),
        ),
        None => Ok(()),
    }
}
