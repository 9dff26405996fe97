//! C5, no false concurrency: siblings are pairwise concurrent (checked in [`super::c4_no_resurrection`],
//! which distinguishes C4 from C5), one actor never stores a request as two siblings, and a reply's context
//! covers the versions in the reply.
//!
//! A key's only client must see a single value if it always passes the context of its last reply and no
//! outcome was uncertain.

use super::{Check, violated};
use crate::history::{History, OpIndex};
use merganser_core::base::id::Dot;
use merganser_core::model::version::{DotSet, KeyState};

pub(super) fn on_state(_history: &History, state: &KeyState) -> Check {
    let KeyState::Causal(siblings) = state else { return Ok(()) };
    if siblings.len() < 2 {
        return Ok(());
    }
    let versions: Vec<_> = siblings.iter().collect();
    for (index, (dot, version)) in versions.iter().enumerate() {
        // C16 checks the attempts that different coordinators stored.
        let twin = versions[..index].iter().find(|(other, earlier)| {
            other.actor == dot.actor && version.request.is_some() && earlier.request == version.request
        });
        if let Some((other, _)) = twin {
            return violated("C5", format!("{other} and {dot} are one request, and one actor issued both"));
        }
    }
    Ok(())
}

/// Checks that a reply's context covers the dots in the reply. Otherwise the client's next write would be a
/// sibling of what it saw.
pub fn on_context(op: OpIndex, shown: &[Dot], context: &DotSet) -> Check {
    match shown.iter().find(|dot| !context.contains(**dot)) {
        Some(dot) => violated("C5", format!("op {op} received {dot} with a context that does not cover it")),
        None => Ok(()),
    }
}

/// Checks a read by the only client of a key, all of whose writes were acknowledged.
pub fn on_solo_read(op: OpIndex, values: usize) -> Check {
    if values > 1 {
        return violated(
            "C5",
            format!("op {op} comes from the only client of its key, but sees {values} siblings"),
        );
    }
    Ok(())
}
