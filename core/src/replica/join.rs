//! What a plugin's answers make of an active key: verdicts on its operands, their join, an operation's result.
//!
//! In: an active key, answers. Out: a changed draft, or a rest. Absent: when the plugin is called (`tend`), and resolutions, which
//! no replica makes.

use super::active::{About, ActiveKey, Call};
use super::sorting::Sorting;
use super::{Neighbours, Replica, Task};
use crate::draft::{Applied, Draft};
use crate::event::{Effect, Notice};
use crate::id::{OpId, Ticket};
use crate::mutant::Mutant;
use crate::plugin::PluginAnswer;
use crate::plugin_calls::{plugin_failed, reason, within_limit};
use crate::turn::Turn;
use crate::version::{DotSet, KeyState, Standing};
use bytes::Bytes;

impl Replica {
    /// The plugin has answered an active key's call.
    pub(crate) fn plugin_done(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        ticket: Ticket,
        answer: PluginAnswer,
    ) {
        if let Some(Task::Call { name, id }) = self.tasks.remove(ticket) {
            self.answered(turn, rooms, &name, id, answer);
        }
    }

    /// An answer counts if the active key still waits for the call `id`.
    pub(super) fn answered(
        &mut self,
        turn: &mut Turn,
        rooms: &mut impl Neighbours,
        name: &Bytes,
        id: OpId,
        answer: PluginAnswer,
    ) {
        let Some(mut active) = self.active.remove(name) else { return };
        if active.call.as_ref().is_some_and(|call| call.id == id)
            && let Some(Call { about, epoch, .. }) = self.end_call(turn, &mut active)
        {
            match about {
                About::Validate(claim) => self.judged(turn, &mut active, &claim, epoch, answer),
                About::Join(claims) => self.joined(turn, &mut active, &claims, epoch, answer),
                About::Apply(applying) => {
                    if let Applied::NeedsPlugin =
                        rooms.answered(turn, &mut active.draft, &applying, epoch, answer)
                    {
                        active.operations.push_front(applying.op);
                    }
                }
            }
        }
        self.go_on(turn, rooms, active);
    }

    /// The plugin has looked at an operand, or has failed to.
    fn judged(
        &mut self,
        turn: &mut Turn,
        active: &mut ActiveKey,
        claim: &DotSet,
        epoch: u64,
        answer: PluginAnswer,
    ) {
        match answer {
            PluginAnswer::Valid => drop(judge(&mut active.draft, claim, Standing::valid(epoch))),
            PluginAnswer::Rejected { .. } => {
                set_aside(turn, &mut active.draft, claim, epoch, &reason(answer));
            }
            other => {
                let reason = reason(other);
                plugin_failed(turn, &active.draft.target.entry, format!("validate: {reason}"));
                active.sorting = None;
                self.rests.failed(turn, &active.name, reason, false);
            }
        }
    }

    /// The plugin has joined operands, or has failed to.
    fn joined(
        &mut self,
        turn: &mut Turn,
        active: &mut ActiveKey,
        claims: &[DotSet],
        epoch: u64,
        answer: PluginAnswer,
    ) {
        let Some(KeyState::Lattice(fragments)) = active.draft.state_mut() else { return };
        let answer = match within_limit(answer) {
            PluginAnswer::Value(value) => {
                fragments.joined(claims, value, Standing::valid(epoch));
                active.draft.changed(None);
                if let Some(sorting) = &mut active.sorting {
                    sorting.joined(claims);
                }
                return;
            }
            other => other,
        };
        let first = fragments.iter().next().map(|fragment| fragment.value.clone());
        if turn.mutant(Mutant::FailedJoinIsAValue)
            && let Some(operand) = first
        {
            fragments.joined(claims, operand, Standing::valid(epoch));
            active.draft.changed(None);
            return;
        }
        let lies_with_operands = matches!(answer, PluginAnswer::Rejected { .. } | PluginAnswer::Broke(_));
        let is_too_large = matches!(answer, PluginAnswer::TooLarge { .. });
        let reason = reason(answer);
        plugin_failed(turn, &active.draft.target.entry, format!("join: {reason}"));
        match &mut active.sorting {
            Some(sorting) if lies_with_operands => sorting.failed(claims, &reason),
            None if lies_with_operands => active.sorting = Some(Sorting::of(claims)),
            _ => {
                active.sorting = None;
                self.rests.failed(turn, &active.name, reason, is_too_large);
            }
        }
    }
}

/// An operand stays apart from the others, with the reason. Answers whether that is new.
pub(super) fn set_aside(
    turn: &mut Turn,
    draft: &mut Draft,
    claim: &DotSet,
    epoch: u64,
    reason: &str,
) -> bool {
    if !judge(draft, claim, Standing::aside(epoch, reason)) {
        return false;
    }
    turn.counters.set_aside += 1;
    let (keyspace, key) = (draft.target.entry.name.clone(), draft.target.key.clone());
    turn.effects.push(Effect::Notice(Notice::SetAside { keyspace, key, reason: reason.to_owned() }));
    true
}

/// Gives an operand its standing. Answers whether the standing is new.
fn judge(draft: &mut Draft, claim: &DotSet, standing: Standing) -> bool {
    let Some(KeyState::Lattice(fragments)) = draft.state_mut() else { return false };
    let is_new = fragments.judge(claim, standing);
    if is_new {
        draft.changed(None);
    }
    is_new
}
