//! Turns the replay of a document's edit log into the arguments of a plugin call.

use crate::model::plugin::{Base, PluginSibling};
use crate::model::version::Siblings;
use crate::model::version::edit_log::{Before, Replay, Replayed};
use bytes::Bytes;

/// Returns the bases that join the `shown` siblings of a document.
pub(super) fn bases(state: &Siblings, shown: &[PluginSibling]) -> Vec<Base> {
    let delete = shown.iter().find(|sibling| sibling.content.is_none());
    match state.replay(delete.is_some()) {
        Some(replay) => vec![of_replay(replay, delete)],
        None => vec![Base::Lost; shown.len() - 1],
    }
}

/// Returns the base that stands for a replay. If the plugin decides on a `delete`, that is its last step.
pub(crate) fn of_replay(replay: Replay, delete: Option<&PluginSibling>) -> Base {
    let sibling = |Replayed { dot, stamp, value, content_type }| PluginSibling {
        dots: vec![dot],
        stamp,
        content: Some(value),
        content_type,
    };
    let mut siblings = Vec::from_iter(replay.values.into_iter().map(sibling));
    siblings.extend(delete.filter(|_| !siblings.is_empty()).cloned());
    let bases = replay.bases.into_iter().chain(replay.before_delete).map(base).collect();
    Base::Replay { siblings, bases, is_guess: replay.is_guess }
}

fn base((before, content_type): (Before, Option<Bytes>)) -> Base {
    match before {
        Before::Value(value) => Base::Value { value, content_type },
        Before::Nothing => Base::None,
        Before::Lost => Base::Lost,
    }
}

impl From<Base> for Before {
    fn from(base: Base) -> Before {
        match base {
            Base::Value { value, .. } => Before::Value(value),
            Base::None => Before::Nothing,
            _ => Before::Lost,
        }
    }
}
