//! The writes that a plugin applies: operations of a replicated type, and seals.
//!
//! Puts go on while the plugin thinks, so the answer may find another state than the one that was shown. The answer takes the
//! place of what was shown, beside what came since. If a delete took away what was shown, the plugin is asked anew.
//!
//! A seal stores a lattice's value once more, under a hollow dot, before dead actors leave its claim (R14). The plugin of a
//! replicated type first folds what it kept to tell the dead actors' operations apart. A seal that fails stores nothing, and the
//! key's collector tries again.
//!
//! In: a draft, a write, the plugin's answer. Out: the call; the state with the write in it, or why not. Absent: when the plugin
//! is free (`replica/tend`); when a key is sealed (`fence`).

use super::apply::room_for_operand;
use super::{Awaits, Change, Mint, Minted, Write, Writes};
use crate::draft::{Applied, Applying, Attempt, Draft, Issued};
use crate::id::OpId;
use crate::keyspaces::Keyspaces;
use crate::plugin::{PluginAnswer, PluginCall, PluginOperation, World};
use crate::plugin_calls::{key_info, plugin_failed, reason, within_limit};
use crate::request::Problem;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{DotSet, KeyState, Standing};
use bytes::Bytes;

impl Writes {
    /// The plugin is free for an operation or a seal.
    pub(crate) fn attempt(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        draft: &mut Draft,
        op: OpId,
    ) -> Attempt {
        self.prepare_call(turn, mint, draft, op).unwrap_or_else(|problem| {
            self.refuse(turn, &mint.sight(), op, problem);
            Attempt::Over
        })
    }

    fn prepare_call(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        draft: &mut Draft,
        op: OpId,
    ) -> Result<Attempt, Problem> {
        let Some(write) = self.writes.get_mut(&op) else { return Ok(Attempt::Over) };
        debug_assert!(matches!(write.awaits, Awaits::Plugin), "only a write that needs the plugin calls it");
        write.may_take_effect(turn, &mint.sight())?;
        let Some(KeyState::Lattice(fragments)) = draft.state() else { return Ok(Attempt::Over) };
        let (known, shown) = (fragments.seen(), fragments.valid().next());
        match &write.change {
            Change::Op(body) => room_for_operand(&mint.sight(), draft, body.len())?,
            Change::Seal { actors, did } => {
                // What all replicas had agreed on may not be there any more.
                if shown.is_none() || fragments.len() != 1 || known.minus(&known.without(actors)) != *did {
                    return Err(Problem::Stale { missing: Vec::new() });
                }
            }
            Change::Put { .. } | Change::Delete { .. } | Change::Again(_) => return Ok(Attempt::Over),
        }
        if fragments.valid().count() > 1 {
            return Ok(Attempt::JoinFirst);
        }
        let Some(issued) = mint.issue(turn, &mut self.last_dots, draft, &known) else {
            return Ok(Attempt::NoDot);
        };
        let (base, state) = shown.map(|fragment| (fragment.claim.clone(), fragment.value.clone())).unzip();
        let applying = Applying { op, issued, base, resets: fragments.epoch, deadline: write.deadline };
        let call = match (&write.change, state) {
            (Change::Op(body), state) => {
                let Issued { dot, previous, stamp } = issued;
                // A replicated type stores ids to recognise retries, and an assigned id has none.
                let retried_by = write.request_id.filter(|id| !id.is_assigned());
                let op_id = retried_by.map(|id| Bytes::copy_from_slice(&id.0)).unwrap_or_default();
                let seen = write.context.as_ref().map(|context| context.seen.clone());
                let operation = PluginOperation { body: body.clone(), dot, previous, stamp, op_id, seen };
                PluginCall::Apply { key: key_info(&draft.target), state, operation }
            }
            (Change::Seal { actors, .. }, Some(state))
                if is_replicated_type(mint.keyspaces, &draft.target) =>
            {
                PluginCall::Retire { key: key_info(&draft.target), state, actors: actors.clone() }
            }
            // Other lattices keep nothing to tell operations apart: their value is sealed as it is.
            (_, Some(value)) => {
                let epoch = draft.target.entry.epoch;
                write.put_result(mint, draft, &applying, value, epoch);
                return Ok(Attempt::Over);
            }
            (_, None) => return Ok(Attempt::Over),
        };
        Ok(Attempt::Call(Box::new(applying), Box::new(call)))
    }

    /// The plugin has answered under the policy of `epoch`. `NeedsPlugin`: the write is to be attempted anew.
    pub(crate) fn answered(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> Applied {
        let result = value_of(turn, &draft.target, answer)
            .and_then(|value| self.take_result(turn, mint, draft, applying, epoch, value));
        result.unwrap_or_else(|problem| {
            fill(draft, &applying.issued);
            self.refuse(turn, &mint.sight(), applying.op, problem);
            Applied::Done
        })
    }

    fn take_result(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        value: Bytes,
    ) -> Result<Applied, Problem> {
        // The client's patience may have ended meanwhile: then the client was told that nothing is stored.
        let write = self.writes.get_mut(&applying.op).ok_or(Problem::Late)?;
        debug_assert!(matches!(write.awaits, Awaits::Plugin), "the plugin answers a write that waits for it");
        write.may_take_effect(turn, &mint.sight())?;
        let Some(KeyState::Lattice(fragments)) = draft.state() else { return Ok(Applied::NeedsPlugin) };
        let is_gone = |base: &DotSet| !fragments.iter().any(|fragment| base.within(&fragment.claim));
        if fragments.epoch != applying.resets || applying.base.as_ref().is_some_and(is_gone) {
            if let Change::Seal { .. } = write.change {
                return Err(Problem::Stale { missing: Vec::new() });
            }
            fill(draft, &applying.issued);
            return Ok(Applied::NeedsPlugin);
        }
        write.put_result(mint, draft, applying, value, epoch);
        Ok(Applied::Done)
    }
}

impl Write {
    /// A value takes the place of the fragment that it was made from.
    fn put_result(
        &mut self,
        mint: &mut Mint,
        draft: &mut Draft,
        applying: &Applying,
        value: Bytes,
        epoch: u64,
    ) {
        let Some(KeyState::Lattice(fragments)) = draft.state_mut() else { return };
        let issued @ Issued { dot, previous, stamp } = applying.issued;
        let mut seen = fragments.seen();
        seen.join(&issued.claim());
        match (&self.change, applying.base.as_ref()) {
            (Change::Seal { actors, did }, Some(base)) => {
                fragments.seal(base, dot, previous, stamp, value, Standing::valid(epoch));
                mint.seals.set(self.target.storage_key.clone(), dot, actors.clone(), did.clone());
            }
            (_, base) => fragments.applied(base, dot, previous, stamp, value, Standing::valid(epoch)),
        }
        let siblings = fragments.len() as u32;
        draft.changed(None);
        self.ride_with(draft, applying.op, Minted { issued, seen, siblings });
    }
}

fn is_replicated_type(keyspaces: &Keyspaces, target: &Target) -> bool {
    let plugin = target.entry.settings.policy.plugin();
    plugin.and_then(|plugin| keyspaces.world_of(plugin.hash)) == Some(World::ReplicatedType)
}

/// The state after an operation, or why there is none, in words for the client.
fn value_of(turn: &mut Turn, target: &Target, answer: PluginAnswer) -> Result<Bytes, Problem> {
    match within_limit(answer) {
        PluginAnswer::Value(value) => Ok(value),
        PluginAnswer::Rejected { kind, message } => Err(Problem::InvalidValue { kind, reason: message }),
        PluginAnswer::TooLarge { size_bytes, limit_bytes } => {
            Err(Problem::TooLarge { what: "state", size_bytes, limit_bytes })
        }
        other => {
            let reason = reason(other);
            plugin_failed(turn, &target.entry, format!("apply: {reason}"));
            Err(Problem::Unresolved { reason })
        }
    }
}

/// No write has the dot of an operation that came to nothing. If later dots were issued meanwhile, that dot would stay a gap in
/// every context.
fn fill(draft: &mut Draft, issued: &Issued) {
    if let Some(KeyState::Lattice(fragments)) = draft.state_mut()
        && fragments.seen().last(issued.dot.actor) > issued.dot.counter
    {
        fragments.fill(&issued.claim());
        draft.changed(None);
    }
}
