//! What a write does to the state of its key: one path, with a case for siblings, one for lattices and one for registers.
//!
//! In: a draft, and a write that waits for it. Out: the state with the write's dot in it, or why not. Absent: operations and
//! seals, which need the plugin (`operation`).

use super::{Awaits, Change, LastDots, LocalRegisters, Mint, Minted, Write, Writes};
use crate::catalog::DeleteSemantics;
use crate::draft::{Applied, Applying, Draft, Home, Issued};
use crate::event::{Effect, Notice};
use crate::fence::Graves;
use crate::id::{Dot, Millis, OpId};
use crate::limits::CLIENT_STATE_BYTES_MAX;
use crate::mutant::Mutant;
use crate::request::Problem;
use crate::sight::Sight;
use crate::turn::Turn;
use crate::version::context::SPANS_ALARM;
use crate::version::{Done, DotSet, KeyState, Kind, Register, Standing, Version, filled};
use crate::view::distinct;
use bytes::Bytes;

impl Writes {
    /// Does a write to its key's draft. `applying`: an operation on the draft that the plugin has not answered yet.
    pub(crate) fn apply(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Applied {
        // The client's patience may have ended while the write waited: then nothing is stored.
        let (Some(write), Some(state)) = (self.writes.get_mut(&op), draft.state()) else {
            return Applied::Done;
        };
        debug_assert!(
            matches!(write.awaits, Awaits::Key),
            "a write is applied after its validation, and once"
        );
        debug_assert_eq!(write.target.storage_key, draft.target.storage_key, "a write is lent its own key");
        let applied = match write.first_attempt(turn, &mint.sight(), state) {
            Ok(Some(issued)) => {
                self.again(turn, &mint.sight(), draft, op, issued);
                Ok(Applied::Done)
            }
            Ok(None) if state.kind() == Kind::Lww => {
                write.apply_to_register(turn, mint, &mut self.local_registers, draft, op)
            }
            Ok(None) => write.apply(turn, mint, &mut self.last_dots, draft, op, applying),
            Err(problem) => Err(problem),
        };
        applied.unwrap_or_else(|problem| {
            self.refuse(turn, &mint.sight(), op, problem);
            Applied::Done
        })
    }

    /// A retry has the dot of its first attempt, and gathers acknowledgements once more.
    fn again(&mut self, turn: &mut Turn, sight: &Sight, draft: &mut Draft, op: OpId, issued: Issued) {
        let (Some(write), Some(state)) = (self.writes.get_mut(&op), draft.state()) else { return };
        if !state.covers(issued.dot, issued.stamp) {
            // The first attempt left this node and was not stored here: nobody here knows more.
            let minted = Minted { issued, seen: DotSet::new(), siblings: 0 };
            write.awaits = Awaits::Replicas { minted, replication: None };
            return self.give_up(turn, sight, op);
        }
        let mut seen = write.seen();
        seen.join(&issued.claim());
        if let KeyState::Causal(siblings) = state {
            seen = filled(&seen, siblings);
        }
        let siblings = distinct(sight.membership.wall_time(turn.now), state) as u32;
        if draft.home != Home::Object {
            // A stand-in may hold the state in memory only: its hints may have gone home meanwhile.
            draft.store_again();
        }
        write.ride_with(draft, op, Minted { issued, seen, siblings });
    }
}

impl Write {
    /// What an earlier attempt of the write was stored under. None: the write is new, and may take effect.
    fn first_attempt(
        &self,
        turn: &mut Turn,
        sight: &Sight,
        state: &KeyState,
    ) -> Result<Option<Issued>, Problem> {
        if let Change::Again(issued) = self.change {
            return Ok(Some(issued));
        }
        self.may_take_effect(turn, sight)?;
        let id = self.request_id.filter(|_| !turn.mutant(Mutant::RetryGetsNewDot));
        let (KeyState::Causal(siblings), Some(id)) = (state, id) else { return Ok(None) };
        let Some(Done { stamp, dot, request }) = siblings.of_request(id) else { return Ok(None) };
        let is_replaced = || siblings.iter().all(|(live, _)| *live != dot);
        if turn.mutant(Mutant::RetryElsewhereTakesEffect) && is_replaced() {
            return Ok(None);
        }
        if Some(request) != self.mark() && !turn.mutant(Mutant::ReusedIdIsARetry) {
            return Err(Problem::RequestIdReused);
        }
        // Siblings are looked up by their dot, so the span need not be the exact one.
        Ok(Some(Issued { dot, previous: dot.counter - 1, stamp }))
    }

    /// A register's new state is the write alone (R15).
    fn apply_to_register(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        local_registers: &mut LocalRegisters,
        draft: &mut Draft,
        op: OpId,
    ) -> Result<Applied, Problem> {
        debug_assert!(draft.state().is_some_and(KeyState::is_empty), "R15: a register is written unread");
        if !turn.mutant(Mutant::ConditionReadOnce) {
            local_registers.check(&mint.sight(), mint.membership.wall_time(turn.now), self)?;
        }
        let issued = mint.issue_for_register(turn, self)?;
        if let Some(version) = self.change.take_version(issued.stamp, self.mark()) {
            let register = Register::of(issued.dot, version);
            local_registers.record(&self.target.storage_key, &register);
            draft.replace(KeyState::Lww(register), None);
            self.ride_with(draft, op, Minted { issued, seen: issued.claim(), siblings: 1 });
        }
        Ok(Applied::Done)
    }

    /// Siblings and lattices: the write is judged by the state, is given a dot, and supersedes what its client saw.
    fn apply(
        &mut self,
        turn: &mut Turn,
        mint: &mut Mint,
        last_dots: &mut LastDots,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Result<Applied, Problem> {
        let Some(state) = draft.state() else { return Ok(Applied::Done) };
        let wall = mint.membership.wall_time(turn.now);
        // The key may have changed since the condition was judged.
        if let (Some(condition), Some(context)) = (self.condition, &self.context)
            && !turn.mutant(Mutant::ConditionReadOnce)
            && !condition.holds(wall, context, state)
        {
            return Err(Problem::Changed { context: mint.sight().token_of_all(&draft.target, state) });
        }
        let (known, seen) = (state.seen(), self.seen());
        match draft.home {
            Home::Object => mint.membership.observe(turn, &seen, &known),
            Home::Hints(_) => mint.membership.observe_all(turn, &seen),
        }
        match (state, &self.change) {
            (KeyState::Lattice(_), Change::Op(_) | Change::Seal { .. }) => {
                self.awaits = Awaits::Plugin;
                return Ok(Applied::NeedsPlugin);
            }
            (KeyState::Lattice(_), Change::Put { value, .. }) => {
                room_for_operand(&mint.sight(), draft, value.len())?
            }
            (_, change) => room_for_sibling(&mint.sight(), wall, draft, &seen, change)?,
        }
        let with_operation =
            applying.map(|applying| DotSet::union([&known, &applying.issued.claim()].into_iter()));
        let Some(issued) = mint.issue(turn, last_dots, draft, with_operation.as_ref().unwrap_or(&known))
        else {
            return Ok(Applied::NoDot);
        };
        let is_lattice = state.kind() == Kind::Lattice;
        let minted = match is_lattice {
            true => self.change_operands(turn, mint.graves, draft, issued, seen, &known),
            false => self.add_sibling(turn, wall, draft, issued, seen, &known),
        };
        let Some(minted) = minted else { return Ok(Applied::Done) };
        draft.changed(None);
        self.ride_with(draft, op, minted);
        let has_shrunk = is_lattice && matches!(self.change, Change::Delete { .. });
        Ok(if has_shrunk { Applied::Shrunk } else { Applied::Done })
    }

    fn add_sibling(
        &mut self,
        turn: &mut Turn,
        wall: Millis,
        draft: &mut Draft,
        issued: Issued,
        seen: DotSet,
        known: &DotSet,
    ) -> Option<Minted> {
        let KeyState::Causal(siblings) = draft.state_mut()? else { return None };
        let superseded = if turn.mutant(Mutant::ContextIgnored) {
            &DotSet::new()
        } else if turn.mutant(Mutant::ContextInvented) {
            known
        } else {
            &seen
        };
        let version = self.change.take_version(issued.stamp, self.mark())?;
        siblings.write(superseded, issued.dot, issued.previous, version);
        let spans = siblings.seen().spans().len();
        if spans >= SPANS_ALARM {
            turn.counters.large_contexts += 1;
            // Each further write of the key would say so again.
            if known.spans().len() < SPANS_ALARM {
                let (keyspace, key) = (self.target.entry.name.clone(), self.target.key.clone());
                turn.effects.push(Effect::Notice(Notice::LargeContext { keyspace, key, spans }));
            }
        }
        let seen = filled(&seen_after(turn, seen, known, issued), siblings);
        Some(Minted { issued, seen, siblings: siblings.len_distinct(wall) as u32 })
    }

    /// A put adds an operand; a delete takes away the operands that its client saw.
    fn change_operands(
        &mut self,
        turn: &Turn,
        graves: &Graves,
        draft: &mut Draft,
        issued: Issued,
        seen: DotSet,
        known: &DotSet,
    ) -> Option<Minted> {
        let standing = match self.unvalidated.is_some() && !turn.mutant(Mutant::UnvalidatedJoins) {
            true => Standing::UNVALIDATED,
            false => Standing::valid(draft.target.entry.epoch),
        };
        let delete_wins = draft.target.entry.settings.delete_semantics == DeleteSemantics::DeleteWins;
        let KeyState::Lattice(fragments) = draft.state_mut()? else { return None };
        let Issued { dot, previous, stamp } = issued;
        match &mut self.change {
            Change::Put { value, .. } if turn.mutant(Mutant::LatticeOverwrite) => {
                fragments.put_over(dot, previous, stamp, std::mem::take(value), standing);
            }
            Change::Put { value, .. } => fragments.put(dot, previous, stamp, std::mem::take(value), standing),
            _ => {
                // Operands that are joined with nothing are deleted apart from the rest.
                let reset = delete_wins && !fragments.is_of_unjoined(&seen);
                let widened = graves.widened(&self.target.storage_key, &seen);
                fragments.delete(widened.as_ref().unwrap_or(&seen), dot, previous, stamp, reset);
            }
        }
        Some(Minted { issued, seen: seen_after(turn, seen, known, issued), siblings: fragments.len() as u32 })
    }
}

/// After its write a client has seen what it had seen before, and the write. The client has not seen what else the coordinator holds.
fn seen_after(turn: &Turn, mut seen: DotSet, known: &DotSet, issued: Issued) -> DotSet {
    if turn.mutant(Mutant::ContextClaimsUnseen) {
        seen.join(known);
    }
    seen.join(&issued.claim());
    seen
}

/// Refuses a write that would leave a key with more siblings or bytes than clients may make (R12). A write that covers no live
/// sibling is blind, whether its context is empty, stale, or none.
fn room_for_sibling(
    sight: &Sight,
    now: Millis,
    draft: &Draft,
    seen: &DotSet,
    change: &Change,
) -> Result<(), Problem> {
    let Some(state @ KeyState::Causal(siblings)) = draft.state() else { return Ok(()) };
    let limit = draft.target.entry.settings.siblings_max;
    let count = siblings.len_distinct(now) as u32;
    let is_blind = match sight.config.has(Mutant::StaleContextPassesLimit) {
        true => seen.is_empty(),
        false => !siblings.iter().any(|(dot, _)| seen.contains(*dot)),
    };
    let is_one_too_many = is_blind && count >= limit;
    let is_same = |(dot, version): &(Dot, Version), value: &Bytes| {
        !seen.contains(*dot) && version.content.value() == Some(value)
    };
    let put_bytes = match change {
        Change::Put { value, .. } if !siblings.iter().any(|entry| is_same(entry, value)) => value.len(),
        _ => 0,
    };
    let after = siblings.size_bytes(seen) + put_bytes;
    let grows = put_bytes > 0 && after > siblings.size_bytes(&DotSet::new());
    let is_too_large =
        grows && after > CLIENT_STATE_BYTES_MAX && !sight.config.has(Mutant::KeyOutgrowsRecord);
    if !is_one_too_many && !is_too_large {
        return Ok(());
    }
    let context = sight.token_of_all(&draft.target, state);
    let (size_bytes, limit_bytes) = (after as u64, CLIENT_STATE_BYTES_MAX as u64);
    Err(Problem::SiblingLimit { siblings: count, limit, size_bytes, limit_bytes, context })
}

/// Refuses a put or an operation of so many bytes if a lattice's key is full (R12). Replication, hints and repair are never refused.
pub(super) fn room_for_operand(sight: &Sight, draft: &Draft, bytes: usize) -> Result<(), Problem> {
    let Some(state @ KeyState::Lattice(fragments)) = draft.state() else { return Ok(()) };
    let operands_max = draft.target.entry.settings.siblings_max;
    let (operands, size_bytes) = (fragments.len() as u32, fragments.size_bytes() + bytes);
    if operands < operands_max.max(2) && size_bytes <= CLIENT_STATE_BYTES_MAX {
        return Ok(());
    }
    let context = sight.token_of_all(&draft.target, state);
    let (size_bytes, size_bytes_max) = (size_bytes as u64, CLIENT_STATE_BYTES_MAX as u64);
    Err(Problem::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context })
}
