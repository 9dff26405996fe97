//! Gives a write its dot, while the replica lends its key's draft. A retry gets the dot of its earlier attempt.

use super::{AppliedWrite, Flow, FlowContext, Input, Pending, State, Step, Write, Writes};
use crate::base::id::{Dot, OpId};
use crate::base::mutant::mutant;
use crate::cluster::view::distinct;
use crate::model::plugin::PluginAnswer;
use crate::model::request::Problem;
use crate::model::version::{DotSet, KeyState, Siblings};
use crate::request_path::attempt::Found;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::origin::Origin;
use crate::request_path::writes::flows::{Commit, CommitContext, Lattice, release_dot, value_of};
use crate::request_path::writes::{Change, DotIssuer};
use crate::runtime::draft::{Applied, Applying, Destination, Draft, Issued, OperationStep};
use crate::runtime::step::StepContext;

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
        self.try_apply(ctx, issuer, draft, op, applying).unwrap_or_else(|problem| {
            self.refuse(ctx, &issuer.cluster_view(), op, problem);
            Applied::Done
        })
    }

    pub(super) fn try_apply(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        op: OpId,
        applying: Option<&Applying>,
    ) -> Result<Applied, Problem> {
        // A checked write that has seen the siblings would not replace their resolution, which could then undo it.
        if self.writes.get(&op).is_some_and(|running| running.write.origins == [Origin::Owner])
            && (draft.state().is_some_and(|state| state.open_proposal().is_some())
                || self.has_checked_write(&draft.target.storage_key))
        {
            return Err(Problem::Stale { missing: Vec::new() });
        }
        // If the write timed out while it waited, nothing is stored.
        let (Some(running), Some(state)) = (self.writes.get_mut(&op), draft.state()) else {
            return Ok(Applied::Done);
        };
        let (write, preparing) = running.preparing().expect("a write is applied once");
        debug_assert!(
            matches!(preparing.pending, Pending::Key | Pending::Evaluation),
            "a write is applied when it has asked for that"
        );
        debug_assert_eq!(
            write.target.storage_key, draft.target.storage_key,
            "a write gets its own key's draft"
        );
        let (cluster_view, shared) = (&issuer.cluster_view(), &mut self.shared);
        let input = match write.find_earlier(ctx, cluster_view, state)? {
            Some(issued) => Input::Repeated(state, issued),
            None => Input::Loaded(state),
        };
        match preparing.flow.step(&mut FlowContext { ctx, cluster_view, shared, op, write }, input)? {
            Step::Commit => match preparing
                .flow
                .commit(&mut CommitContext { ctx, issuer, shared, write, draft }, applying)?
            {
                Commit::Done(applied_write) => {
                    let is_delete = matches!(write.change, Change::Delete { .. });
                    self.attach(ctx, &issuer.cluster_view(), draft, op, applied_write);
                    return Ok(if is_delete { Applied::Shrunk } else { Applied::Done });
                }
                Commit::Needs(next) => {
                    if let Applied::NeedsPlugin = next {
                        preparing.pending = Pending::Operation;
                    }
                    return Ok(next);
                }
            },
            Step::Resend(issued) if write.is_in(cluster_view, state, issued) => {
                write.earlier = Some(issued);
                // The earlier attempt may have arrived during this one's merge, whose result is then not stored. The
                // reply must not cover that merge's inputs, or the client's next put would erase them.
                write.merged_context = None;
                let mut seen = write.seen();
                seen.join(&issued.claim());
                let siblings = distinct(cluster_view.membership.wall_time(ctx.now), state);
                if draft.destination != Destination::Object {
                    // A fallback replica may have the state only in memory, because its hints may have been replayed
                    // meanwhile.
                    draft.store_again();
                }
                let mut applied_write = AppliedWrite::new(issued, seen, siblings);
                preparing.flow.resend(write, draft, &mut applied_write);
                self.attach(ctx, cluster_view, draft, op, applied_write);
            }
            Step::Resend(issued) => {
                // The first attempt was replicated but not stored here, so its outcome is unknown.
                self.end_flow(ctx, cluster_view, op, AppliedWrite::new(issued, DotSet::new(), 0));
                self.give_up(ctx, cluster_view, op);
            }
            step => self.perform(ctx, cluster_view, op, step),
        }
        Ok(Applied::Done)
    }

    /// Records that a write is in the draft's state, and will be replicated with it.
    fn attach(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        draft: &mut Draft,
        op: OpId,
        mut applied_write: AppliedWrite,
    ) {
        let (write, preparing) =
            self.writes.get_mut(&op).and_then(|it| it.preparing()).expect("a write has one dot");
        let state = draft.state().expect("a write is applied to a loaded draft");
        debug_assert!(
            write.is_in(cluster_view, state, applied_write.issued),
            "the state that replicas acknowledge covers the write's dot"
        );
        let flow_context = &mut FlowContext { ctx, cluster_view, shared: &mut self.shared, op, write };
        preparing.flow.prepare_reply(flow_context, state, &mut applied_write);
        applied_write.requests = state.seen_requests(applied_write.parent.as_deref(), &applied_write.seen);
        if let (Some(edit), Some(_), Some(_)) = (write.edit, applied_write.requires, &applied_write.parent) {
            // An editor has seen its own edit, although its context does not cover the merged version.
            applied_write.requests.add_edit(edit);
        }
        if write.checked.is_some() {
            preparing.wait_for(ctx, op, Pending::Round, None);
            return write.await_choice(applied_write);
        }
        draft.unsent.push(op);
        self.end_flow(ctx, cluster_view, op, applied_write);
    }

    pub(super) fn end_flow(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        op: OpId,
        applied_write: AppliedWrite,
    ) {
        let running = self.writes.get_mut(&op).expect("a write that gets a dot is running");
        let former =
            std::mem::replace(&mut running.state, State::Replicating { applied_write, replication: None });
        if let State::Preparing(preparing) = former
            && let Some(next) = self.shared.turns.leave(&running.write.target.storage_key, op)
        {
            self.pass_turn(ctx, cluster_view, next, preparing.has_called);
        }
    }

    /// Tries to start an operation or checkpoint, now that the plugin is free.
    pub(crate) fn start_operation(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        op: OpId,
    ) -> OperationStep {
        self.operate(ctx, issuer, draft, op, |flow, cx| flow.start_call(cx, op))
            .unwrap_or(OperationStep::Over)
    }

    /// Applies the plugin's answer, which was computed under policy `epoch`.
    pub(crate) fn on_operation_result(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        applying: &Applying,
        epoch: u64,
        answer: PluginAnswer,
    ) -> OperationStep {
        if self.writes.get(&applying.op).is_none()
            && applying.result.is_none()
            && !matches!(answer, PluginAnswer::Valid)
        {
            // The write has timed out, but a failure of its plugin is still reported.
            let _ = value_of(ctx, &draft.target, answer.clone());
        }
        let next = self
            .operate(ctx, issuer, draft, applying.op, |flow, cx| flow.end_call(cx, applying, epoch, answer));
        if matches!(next, None | Some(OperationStep::Again)) {
            release_dot(draft, &applying.issued);
        }
        next.unwrap_or(OperationStep::Over)
    }

    /// Continues a write that the plugin applies. Returns `None` if it has timed out or is refused.
    fn operate(
        &mut self,
        ctx: &mut StepContext,
        issuer: &mut DotIssuer,
        draft: &mut Draft,
        op: OpId,
        run: impl FnOnce(&mut Lattice, &mut CommitContext) -> Result<Commit<OperationStep>, Problem>,
    ) -> Option<OperationStep> {
        let (write, preparing) = self.writes.get_mut(&op)?.preparing()?;
        let (Flow::Lattice(flow), Pending::Operation) = (&mut preparing.flow, preparing.pending) else {
            unreachable!("only a write that needs the plugin calls it");
        };
        match run(flow, &mut CommitContext { ctx, issuer, shared: &mut self.shared, write, draft }) {
            Ok(Commit::Needs(next)) => Some(next),
            Ok(Commit::Done(applied_write)) => {
                self.attach(ctx, &issuer.cluster_view(), draft, op, applied_write);
                Some(OperationStep::Over)
            }
            Err(problem) => {
                self.advance(ctx, &issuer.cluster_view(), op, Input::Refused(problem));
                None
            }
        }
    }

    /// Returns whether a write is new, and its client has seen all of these siblings. A retry instead replicates the
    /// state that it finds.
    pub(crate) fn replaces_all(&self, op: OpId, siblings: &Siblings) -> bool {
        let Some(running) = self.writes.get(&op) else { return false };
        let (write, State::Preparing(preparing)) = (&running.write, &running.state) else { return false };
        let is_retry =
            write.earlier.is_some() || write.attempt.is_some_and(|it| siblings.of_request(it.id).is_some());
        let has_seen = |dot: Dot| write.context.as_ref().is_some_and(|context| context.seen.contains(dot));
        !is_retry && matches!(preparing.flow, Flow::Plain) && siblings.iter().all(|(dot, _)| has_seen(*dot))
    }
}

impl Write {
    /// Returns whether a state has, or has replaced, the attempt that got this dot. The dot may have left its context
    /// with a retired actor, which happens only once all replicas have seen it.
    fn is_in(&self, cluster_view: &ClusterView, state: &KeyState, issued: Issued) -> bool {
        // A checked write has found that attempt in the history of this very state.
        if self.checked.is_some()
            || state.covers(issued.dot, issued.stamp)
            || matches!(self.find_in(state), Found::Applied(found) if found.dot == issued.dot)
        {
            return true;
        }
        let retired = cluster_view.gc_markers.collected_dots(&self.target.storage_key);
        !state.is_unwritten() && retired.is_some_and(|dots| dots.contains(issued.dot))
    }

    /// Returns the dot of an earlier attempt of this write, or `None` if the write is new and may take effect.
    fn find_earlier(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        state: &KeyState,
    ) -> Result<Option<Issued>, Problem> {
        if self.earlier.is_none() {
            self.may_take_effect(ctx, cluster_view)?;
            let found = if !mutant!(ctx, RetryGetsNewDot) { self.find_in(state) } else { Found::New };
            self.earlier = self.earlier_dot(found)?;
        }
        Ok(self.earlier)
    }
}
