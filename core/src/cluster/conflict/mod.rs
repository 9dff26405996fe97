//! A conflict as plain data: all that is needed to show it, log it, or run a plugin on it again.

mod log;

pub use log::{EntryId, INDEX, LogEntry, partition};

use crate::base::id::{ActorId, Dot, Millis};
use crate::cluster::view;
use crate::model::catalog::{DeleteSemantics, KeyspaceEntry};
use crate::model::plugin::{Base, PluginAnswer, PluginSibling};
use crate::model::request::SiblingView;
use crate::model::target::Target;
use crate::model::three_way;
use crate::model::version::KeyState;
use crate::runtime::plugin_calls::reason;
use bytes::Bytes;
use std::sync::Arc;

/// Stands for the dot of a put that was merged at write. Its value was never stored as a version of its own.
pub const SUBMITTED: Dot = Dot { actor: ActorId(u64::MAX), counter: 1 };

/// The concurrent versions of a key. Replicas that hold the same versions describe them identically.
#[derive(Clone, Debug, PartialEq)]
pub struct Conflict {
    /// The full key, including any sort key.
    pub key: Bytes,
    /// Different versions in dot order, including any concurrent delete. Only an undo that deletes has just one.
    pub inputs: Vec<SiblingView>,
    /// The keyspace's setting, which decides which inputs a plugin gets.
    pub delete_semantics: DeleteSemantics,
    /// The base for merging in each of [`Conflict::siblings`] after the first, or a single [`Base::Replay`].
    /// Empty if the keyspace keeps no ancestors.
    pub bases: Vec<Base>,
    /// When the key was created, or 0 if it had no log then.
    pub created: Millis,
}

/// What a policy made of a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// One value.
    Value {
        /// The value.
        value: Bytes,
        /// Its content type.
        content_type: Option<Bytes>,
    },
    /// The key reads as deleted.
    Deleted,
    /// The reader got several values, but not the concurrent delete.
    Siblings,
}

/// Returns all versions in a state of any kind, as a get of the siblings shows them.
pub fn versions(entry: &Arc<KeyspaceEntry>, key: &[u8], live: &KeyState) -> Vec<SiblingView> {
    view::of_siblings(&Target::new(entry.clone(), key), live).siblings
}

impl Conflict {
    /// Returns the conflict in a state without expired values, if there is one.
    pub fn of(entry: &KeyspaceEntry, key: Bytes, live: &KeyState) -> Option<Conflict> {
        let KeyState::Causal(state) = live else { return None };
        let inputs = Some(view::canonical_siblings(state)).filter(|inputs| inputs.len() > 1)?;
        let mut conflict = Conflict {
            key,
            inputs,
            delete_semantics: entry.settings.delete_semantics,
            bases: Vec::new(),
            created: live.created(Millis(0)),
        };
        if entry.settings.ancestors > 0 {
            conflict.bases = three_way::bases(&entry.settings, state, &conflict.siblings());
        }
        Some(conflict)
    }

    /// Returns the inputs that the delete semantics leave. A plugin is called only if there are at least two.
    pub fn siblings(&self) -> Vec<PluginSibling> {
        view::remaining(self.delete_semantics, self.inputs.clone())
            .into_iter()
            .map(view::for_plugin)
            .collect()
    }

    /// Returns what readers get if a plugin gives this answer, or why the siblings stay.
    pub fn answer(&self, answer: PluginAnswer) -> Result<Answer, String> {
        match view::resolved_value(answer, &self.inputs) {
            Ok((value, content_type)) => Ok(Answer::Value { value, content_type }),
            Err(PluginAnswer::Delete) => Ok(Answer::Deleted),
            Err(other) => Err(reason(other)),
        }
    }

    /// Returns what readers get if no plugin settles the conflict.
    pub fn answer_without_plugin(&self) -> Answer {
        match &self.siblings()[..] {
            [] => Answer::Deleted,
            [PluginSibling { content: Some(value), content_type, .. }] => {
                Answer::Value { value: value.clone(), content_type: content_type.clone() }
            }
            _ => Answer::Siblings,
        }
    }
}
