//! Applies a write to its key's draft, for siblings, lattices and `lww` keys.
//!
//! Operations, checkpoints and the puts that may make a lattice too large need the plugin, and continue in `operation`.

use super::begin::check_clock;
use super::merge::Admission;
use super::operation::{may_exceed_limit, put_expiry};
use super::shown_values::ShownValues;
use super::{AppliedWrite, Awaits, Change, DotIssuer, LastDots, LocalRegisters, Write, Writes};
use crate::base::id::{Dot, Millis, OpId};
use crate::base::limits::CLIENT_STATE_BYTES_MAX;
use crate::base::mutant::mutant;
use crate::cluster::view::distinct;
use crate::model::catalog::{DeleteSemantics, Protocol};
use crate::model::request::Problem;
use crate::model::version::context::SPANS_ALERT;
use crate::model::version::{
    Ancestry, Context, Done, DotSet, FragmentValue, Fragments, KeyState, Kind, Parent, Past, Register,
    RequestMark, Shown, Siblings, ValidationStatus, Version, filled,
};
use crate::protocol::event::{Effect, Notice};
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Applied, Applying, Destination, Draft, Issued};
use crate::runtime::step::StepContext;
use bytes::Bytes;

impl Writes {
    /// Applies a write to its key's draft. `applying` is the draft's operation that awaits a plugin result,
    /// if any.
    pub(crate) fn apply(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Applied {
        // If the write timed out while it waited, nothing is stored.
        let (Some(write), Some(state)) = (self.writes.get_mut(&op), draft.state()) else {
            return Applied::Done;
        };
        debug_assert!(
            matches!(write.awaits, Awaits::Key),
            "a write is applied after its validation, and once"
        );
        debug_assert_eq!(
            write.target.storage_key, draft.target.storage_key,
            "a write is applied to its own key's draft"
        );
        let admission = match write.first_attempt(ctx, &issuer.cluster_view(), state) {
            Ok(Some(issued)) => Ok(Admission::Resend(issued)),
            Ok(None) if write.merge.is_none() => Ok(Admission::Store),
            Ok(None) => self.admit_to_merge(ctx, &issuer.cluster_view(), state, op),
            Err(problem) => Err(problem),
        };
        let Some(write) = self.writes.get_mut(&op) else { return Applied::Done };
        let applied = match admission {
            Ok(Admission::Wait) => return Applied::Done,
            Ok(Admission::Resend(issued)) => {
                write.change = Change::Retry(issued);
                self.apply_retry(ctx, &issuer.cluster_view(), draft, op, issued);
                Ok(Applied::Done)
            }
            Ok(Admission::Store) if state.kind() == Kind::Lww => {
                write.apply_to_register(ctx, issuer, &mut self.local_registers, draft, op)
            }
            Ok(Admission::Store) => {
                write.apply(ctx, issuer, (&mut self.last_dots, &self.shown_values), draft, op, applying)
            }
            Err(problem) => Err(problem),
        };
        self.merge_applied(ctx, op);
        applied.unwrap_or_else(|problem| {
            self.refuse(ctx, &issuer.cluster_view(), op, problem);
            Applied::Done
        })
    }

    /// Returns whether a write is new, and its client has seen all of these siblings. A retry instead replicates the
    /// state that it finds.
    pub(crate) fn replaces_all(&self, op: OpId, siblings: &Siblings) -> bool {
        let Some(write) = self.writes.get(&op) else { return false };
        let is_retry = matches!(write.change, Change::Retry(_))
            || write.request_id.is_some_and(|id| siblings.of_request(id).is_some());
        let has_seen = |dot: Dot| write.context.as_ref().is_some_and(|context| context.seen.contains(dot));
        !is_retry && write.merge.is_none() && siblings.iter().all(|(dot, _)| has_seen(*dot))
    }

    /// Handles a retry: reuses the dot of the first attempt, and collects acknowledgements again.
    fn apply_retry(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &mut Draft,
        op: OpId,
        issued: Issued,
    ) {
        let (Some(write), Some(state)) = (self.writes.get_mut(&op), draft.state()) else { return };
        if !state.covers(issued.dot, issued.stamp) {
            // The first attempt was replicated but not stored here, so its outcome is unknown.
            let applied_write = AppliedWrite { issued, seen: DotSet::new(), parent: None, siblings: 0 };
            write.awaits = Awaits::Replicas { applied_write, replication: None };
            self.leave_merge_queue(ctx, op);
            return self.give_up(ctx, cluster_view, op);
        }
        if let KeyState::Lattice(fragments) = state
            && let Some(path) = write.unanswered_query()
        {
            let live = fragments.live_at(cluster_view.membership.wall_time(ctx.now));
            return self.answer_retry(ctx, op, &live, issued.dot, path);
        }
        let mut seen = write.seen();
        seen.join(&issued.claim());
        let mut parent = None;
        if let KeyState::Causal(siblings) = state {
            if let Some(mark) = write.mark().filter(|mark| siblings.seen().contains(mark.dot())) {
                seen.add_first_attempt(mark);
            }
            seen = filled(&seen, siblings);
            parent = write.target.if_ancestors(|| written_earlier(siblings, issued.dot)).flatten();
        }
        let siblings = distinct(cluster_view.membership.wall_time(ctx.now), state) as u32;
        if draft.destination != Destination::Object {
            // A fallback replica may have the state only in memory, because its hints may have been replayed
            // meanwhile.
            draft.store_again();
        }
        write.attach_to(draft, op, AppliedWrite { issued, seen, parent, siblings });
    }
}

impl Write {
    /// Returns the dot of an earlier attempt of this write, or `None` if the write is new and may take
    /// effect.
    fn first_attempt(
        &self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        state: &KeyState,
    ) -> Result<Option<Issued>, Problem> {
        if let Change::Retry(issued) = self.change {
            return Ok(Some(issued));
        }
        self.may_take_effect(ctx, cluster_view)?;
        if self.is_outdated_resolution(cluster_view, state) {
            return Err(Problem::Stale { missing: Vec::new() });
        }
        let id = self.request_id.filter(|_| !mutant!(ctx, RetryGetsNewDot));
        let (KeyState::Causal(siblings), Some(id)) = (state, id) else { return Ok(None) };
        let Some(Done { stamp, dot, request }) = siblings.of_request(id) else { return Ok(None) };
        let is_replaced = || siblings.iter().all(|(live, _)| *live != dot);
        if mutant!(ctx, RetryElsewhereTakesEffect) && is_replaced() {
            return Ok(None);
        }
        let is_same = self.mark().is_some_and(|mark| request == mark || request == mark.of_retry());
        if !is_same && !mutant!(ctx, ReusedIdIsARetry) {
            return Err(Problem::RequestIdReused);
        }
        // Siblings are looked up by their dot, so the span need not be the exact one.
        Ok(Some(Issued { dot, previous: dot.counter - 1, stamp }))
    }

    /// Applies an `lww` write. The new state is the write alone, because storage keeps the maximum (R15).
    fn apply_to_register(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        local_registers: &mut LocalRegisters,
        draft: &mut Draft,
        op: OpId,
    ) -> Result<Applied, Problem> {
        debug_assert!(
            draft.state().is_some_and(KeyState::is_empty),
            "R15: an `lww` key is written without a read"
        );
        if !mutant!(ctx, ConditionReadOnce) {
            local_registers.check(&issuer.cluster_view(), issuer.membership.wall_time(ctx.now), self)?;
        }
        let issued = issuer.issue_for_register(ctx, self)?;
        if let Some(version) = self.change.take_version(issued.stamp, self.mark()) {
            let register = Register::of(issued.dot, version);
            local_registers.record(&self.target.storage_key, &register);
            draft.replace(KeyState::Lww(register), None);
            self.attach_to(
                draft,
                op,
                AppliedWrite { issued, seen: issued.claim(), parent: None, siblings: 1 },
            );
        }
        Ok(Applied::Done)
    }

    /// Applies a write to siblings or a lattice: checks it against the state, issues a dot, and supersedes
    /// what the client saw.
    fn apply(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        (last_dots, shown_values): (&mut LastDots, &ShownValues),
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Result<Applied, Problem> {
        let Some(state) = draft.state() else { return Ok(Applied::Done) };
        let wall = issuer.membership.wall_time(ctx.now);
        self.recheck_condition(ctx, &issuer.cluster_view(), state)?;
        let (known, mut seen) = (state.seen(), self.seen());
        match draft.destination {
            Destination::Object => issuer.membership.observe(ctx, &seen, &known),
            Destination::Hints(_) => issuer.membership.observe_all(ctx, &seen),
        }
        if let KeyState::Lattice(fragments) = state {
            if self.needs_plugin(ctx, &issuer.cluster_view(), draft, fragments, applying.is_some())? {
                self.awaits = Awaits::Plugin;
                return Ok(Applied::NeedsPlugin);
            }
        } else {
            check_sibling_limit(&issuer.cluster_view(), wall, draft, &seen, &self.change)?;
        }
        let with_operation =
            applying.map(|applying| DotSet::union([&known, &applying.issued.claim()].into_iter()));
        let Some(issued) = issuer.issue(ctx, last_dots, draft, with_operation.as_ref().unwrap_or(&known))
        else {
            return Ok(Applied::NoDot);
        };
        let is_lattice = state.kind() == Kind::Lattice;
        let applied_write = match state {
            KeyState::Causal(siblings) => {
                let ancestry = self.ancestry(ctx, issuer.membership, shown_values, siblings, issued);
                let mark = match ancestry {
                    Some(_) => self.mark(),
                    None => self.cover_first_attempt(ctx, &issuer.cluster_view(), &known, &mut seen),
                };
                self.add_sibling(ctx, wall, draft, (issued, mark, ancestry), seen, &known)
            }
            _ => self.change_operands(ctx, issuer, draft, issued, seen, &known),
        };
        let Some(applied_write) = applied_write else { return Ok(Applied::Done) };
        draft.changed(None);
        self.attach_to(draft, op, applied_write);
        let has_shrunk = is_lattice && matches!(self.change, Change::Delete { .. });
        Ok(if has_shrunk { Applied::Shrunk } else { Applied::Done })
    }

    /// Adds the write's first attempt to `seen`, if this is a retry, or the key or the client knows of one. Returns
    /// the mark to store the write under.
    fn cover_first_attempt(
        &self,
        ctx: &StepContext,
        cluster_view: &ClusterView,
        known: &DotSet,
        seen: &mut DotSet,
    ) -> Option<RequestMark> {
        let mark = self.mark()?;
        let is_covered = known.contains(mark.dot()) || seen.contains(mark.dot());
        // Nodes of earlier protocols would keep the first attempt, and take the retry's mark for another request's.
        let may_cover = self.retry_of_ms_ago().is_some()
            && known.has_room_for_first_attempt()
            && cluster_view.metadata_service.catalog().protocol() >= Protocol::V8;
        if !is_covered && !may_cover {
            return Some(mark);
        }
        if !mutant!(ctx, RetryKeepsFirstAttempt) {
            seen.add_first_attempt(mark);
        }
        Some(mark.of_retry())
    }

    /// Checks a write against a lattice's state. Returns whether it must wait for the plugin.
    fn needs_plugin(
        &self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &Draft,
        fragments: &Fragments,
        is_applying: bool,
    ) -> Result<bool, Problem> {
        // Every write raises the state's timestamp, which can expire its value.
        if fragments.has_expiry() {
            check_clock(ctx, cluster_view)?;
        }
        match &self.change {
            Change::Op { .. } | Change::Checkpoint { .. } => Ok(true),
            Change::Put { value, .. } => {
                let live = fragments.live_at(cluster_view.membership.wall_time(ctx.now));
                check_operand_limit(cluster_view, draft, &live, value.len())?;
                let entry = &draft.target.entry;
                let has_value = is_applying || live.iter().next().is_some();
                Ok(may_exceed_limit(&live, entry.epoch, value.len())
                    || (has_value && ctx.config.is_limited_by_content(&entry.settings.policy)))
            }
            Change::Delete { .. } | Change::Retry(_) => Ok(false),
        }
    }

    fn add_sibling(
        &mut self,
        ctx: &mut StepContext,
        wall: Millis,
        draft: &mut Draft,
        (issued, mark, ancestry): (Issued, Option<RequestMark>, Option<Box<Ancestry>>),
        seen: DotSet,
        known: &DotSet,
    ) -> Option<AppliedWrite> {
        let KeyState::Causal(siblings) = draft.state_mut()? else { return None };
        let superseded = match (mutant!(ctx, ContextIgnored), mutant!(ctx, ContextInvented)) {
            (false, false) => &seen,
            (true, _) => &DotSet::new(),
            (_, true) => known,
        };
        let version = Version { ancestry, ..self.change.take_version(issued.stamp, mark)? };
        let parent = version.ancestry.as_ref().map(|ancestry| {
            let shown = Shown::of(version.content.value().map(|value| &value[..]));
            Box::new(Parent { lineage: ancestry.lineage.clone().shortened(), shown })
        });
        siblings.write(superseded, issued.dot, issued.previous, version);
        let spans = siblings.seen().spans().len();
        if spans >= SPANS_ALERT {
            ctx.counters.large_contexts += 1;
            // Report only the write that crosses the threshold.
            if known.spans().len() < SPANS_ALERT {
                let (keyspace, key) = (self.target.entry.name.clone(), self.target.key.clone());
                ctx.effects.push(Effect::Notice(Notice::LargeContext { keyspace, key, spans }));
            }
        }
        let seen = filled(&seen_after(ctx, seen, known, issued), siblings);
        Some(AppliedWrite { issued, seen, parent, siblings: siblings.len_distinct(wall) as u32 })
    }

    /// Applies a lattice write. A put adds an operand, and a delete removes the operands that its client saw.
    fn change_operands(
        &mut self,
        ctx: &StepContext,
        issuer: &DotIssuer,
        draft: &mut Draft,
        issued: Issued,
        seen: DotSet,
        known: &DotSet,
    ) -> Option<AppliedWrite> {
        let validation_status = match self.unvalidated.is_some() && !mutant!(ctx, UnvalidatedJoins) {
            true => ValidationStatus::UNVALIDATED,
            false => ValidationStatus::valid(draft.target.entry.epoch),
        };
        let delete_wins = draft.target.entry.settings.delete_semantics == DeleteSemantics::DeleteWins;
        let KeyState::Lattice(fragments) = draft.state_mut()? else { return None };
        let Issued { dot, previous, stamp } = issued;
        match &mut self.change {
            Change::Put { value, expires_at, .. } => {
                let expires_at =
                    put_expiry(*expires_at, issuer.membership.wall_time(ctx.now), fragments, stamp);
                let value = FragmentValue { value: std::mem::take(value), validation_status, expires_at };
                if mutant!(ctx, LatticeOverwrite) {
                    fragments.put_over(dot, previous, stamp, value);
                } else {
                    fragments.put(dot, previous, stamp, value);
                }
            }
            _ => {
                // Deleting only unvalidated or quarantined operands does not reset the rest.
                let reset = delete_wins && !fragments.is_of_unjoined(&seen);
                let widened = issuer.gc_markers.widened(&self.target.storage_key, &seen);
                fragments.delete(widened.as_ref().unwrap_or(&seen), dot, previous, stamp, reset);
            }
        }
        Some(AppliedWrite {
            issued,
            seen: seen_after(ctx, seen, known, issued),
            parent: None,
            siblings: fragments.len() as u32,
        })
    }
}

/// Returns the parent for the reply to a retry, if the version of the first attempt is live or kept as an
/// ancestor.
fn written_earlier(siblings: &Siblings, dot: Dot) -> Option<Box<Parent>> {
    siblings.iter().find_map(|(live, version)| {
        let mut past = Past::of(*live, version);
        let index = past.ancestors().iter().position(|ancestor| ancestor.dot == Some(dot))?;
        let shown = past.value(index).map_or(Shown::Unknown, |value| Shown::of(Some(&value)));
        Some(Box::new(Parent { lineage: past.ancestors()[index].lineage.clone().shortened(), shown }))
    })
}

/// Returns what a client has seen after its write: its earlier context plus the write, but not what else the
/// coordinator holds.
fn seen_after(ctx: &StepContext, mut seen: DotSet, known: &DotSet, issued: Issued) -> DotSet {
    if mutant!(ctx, ContextClaimsUnseen) {
        seen.join(known);
    }
    seen.join(&issued.claim());
    seen
}

/// Rejects a write that would exceed a key's sibling or size limit (R12). A write that covers no live sibling
/// counts as blind, whether its context is empty, stale or absent.
fn check_sibling_limit(
    cluster_view: &ClusterView,
    now: Millis,
    draft: &Draft,
    seen: &DotSet,
    change: &Change,
) -> Result<(), Problem> {
    let Some(state @ KeyState::Causal(siblings)) = draft.state() else { return Ok(()) };
    let limit = draft.target.entry.settings.siblings_max;
    let count = siblings.len_distinct(now) as u32;
    let is_blind = match mutant!(cluster_view.config, StaleContextPassesLimit) {
        false => !siblings.iter().any(|(dot, _)| seen.contains(*dot)),
        true => seen.is_empty(),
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
        grows && after > CLIENT_STATE_BYTES_MAX && !mutant!(cluster_view.config, KeyOutgrowsRecord);
    if !is_one_too_many && !is_too_large {
        return Ok(());
    }
    let context = cluster_view.context_token_for_state(&draft.target, state, now);
    let (size_bytes, limit_bytes) = (after as u64, CLIENT_STATE_BYTES_MAX as u64);
    Err(Problem::SiblingLimit { siblings: count, limit, size_bytes, limit_bytes, context })
}

/// Rejects a put or operation of `bytes` bytes if the lattice key is full (R12). These limits do not apply to
/// replication, hints or repair.
pub(super) fn check_operand_limit(
    cluster_view: &ClusterView,
    draft: &Draft,
    live: &Fragments,
    bytes: usize,
) -> Result<(), Problem> {
    let Some(state) = draft.state() else { return Ok(()) };
    let operands_max = draft.target.entry.settings.siblings_max;
    let (operands, size_bytes) = (live.len() as u32, live.size_bytes() + bytes);
    if operands < operands_max.max(2) && size_bytes <= CLIENT_STATE_BYTES_MAX {
        return Ok(());
    }
    let context = cluster_view.context_token(&draft.target, &Context::of(&state.seen(), state));
    let (size_bytes, size_bytes_max) = (size_bytes as u64, CLIENT_STATE_BYTES_MAX as u64);
    Err(Problem::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context })
}
