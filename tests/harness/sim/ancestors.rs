//! Passes the versions, replies and merges of keyspaces that keep ancestors to the checker of C34.

use super::clients::Attempt;
use super::plugins::Plugin;
use super::world::World;
use crate::history::{KeyIndex, OpIndex};
use crate::properties::Check;
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::model::plugin::{Base, PluginCall};
use merganser_core::model::request::{Basis, GetReply, Operation};
use merganser_core::model::version::{Context, DotSet, KeyState, Lineage};

/// Returns the basis of the last attempt of a client's write.
fn basis_of(attempts: &[Attempt], op: Option<OpIndex>) -> Option<&Basis> {
    match &attempts.iter().rfind(|attempt| Some(attempt.op) == op)?.request.operation {
        Operation::Put { basis, .. } | Operation::Delete { basis, .. } => Some(basis),
        _ => None,
    }
}

impl World {
    pub(super) fn check_lineages(&mut self, key: KeyIndex, state: &KeyState) -> Check {
        let KeyState::Causal(siblings) = state else { return Ok(()) };
        let history = &self.history;
        for entry in siblings.iter().filter(|(_, version)| version.ancestry.is_some()) {
            let is_replaced = |dot: &&Dot| **dot != entry.0 && siblings.seen().contains(**dot);
            for dot in history.inferred.iter().filter(is_replaced) {
                // A round applies its writes one after another, so the earlier has the rest of the later one's lineage.
                let mut lineage = Lineage::of_version(entry.0, &entry.1);
                let is_of_round = dot.actor == entry.0.actor && *dot < entry.0 && lineage.dots.contains(*dot);
                if is_of_round {
                    lineage.dots = lineage.dots.minus(&DotSet::single(entry.0, dot.counter));
                }
                let basis = basis_of(&self.attempts, history.dots[dot].op);
                self.descents.on_replaced(history, *dot, basis, is_of_round.then_some(&lineage))?;
            }
            let basis = basis_of(&self.attempts, history.dots[&entry.0].op);
            self.descents.on_version(history, key, entry, siblings.seen(), basis)?;
        }
        Ok(())
    }

    /// Records what a get returned. Returns the value that a put may send as its base.
    pub(super) fn note_read(&mut self, key: KeyIndex, reply: &GetReply, context: &Context) -> Option<Bytes> {
        let lineage = &context.parent.as_ref()?.lineage;
        let mut dots: Vec<Dot> = reply.siblings.iter().flat_map(|sibling| sibling.dots.clone()).collect();
        if dots.is_empty() {
            // The reply shows none of the versions that a delete won over.
            dots = self.history.writes_within(key, &lineage.dots);
        }
        let value =
            (reply.siblings.len() <= 1).then(|| reply.siblings.first().and_then(|one| one.content.clone()));
        self.descents.on_reply(
            &self.history,
            (key, &reply.context, lineage, &context.seen),
            &dots,
            value.clone(),
        );
        value.flatten()
    }

    /// Records the context of a write's reply.
    pub(super) fn note_write(&mut self, key: KeyIndex, dot: Dot, token: &Bytes, context: &Context) -> Check {
        if let Some(parent) = &context.parent {
            if self.history.inferred.contains(&dot) {
                let basis = basis_of(&self.attempts, self.history.dots[&dot].op);
                self.descents.on_replaced(&self.history, dot, basis, Some(&parent.lineage))?;
            }
            let value = self.history.dots.get(&dot).map(|fact| fact.value.clone());
            self.descents.on_reply(
                &self.history,
                (key, token, &parent.lineage, &context.seen),
                &[dot],
                value,
            );
        }
        Ok(())
    }

    pub(super) fn check_bases(&mut self, plugin: Plugin, call: &PluginCall) -> Check {
        let PluginCall::Resolve { siblings, bases, .. } = call else { return Ok(()) };
        for base in bases {
            self.count(match base {
                Base::Value { .. } => "base found",
                Base::Merged { .. } => "base merged",
                Base::Replay { .. } => "steps replayed",
                Base::None => "base none",
                Base::Lost => "base lost",
            });
        }
        if bases.is_empty() || plugin.is_three_way() {
            return Ok(());
        }
        self.descents.on_bases(&self.history, siblings, bases)
    }
}
