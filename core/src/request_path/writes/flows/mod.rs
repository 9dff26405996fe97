//! What a write does until it has its dot, with one module for each kind of policy.
//!
//! A flow is a state machine. Its `step` takes the result of the last step and returns the next, which `driver`
//! performs. Its `commit` then changes the key's state. An error refuses the write, with nothing stored.

mod document;
mod lattice;
mod plain;
mod register;
mod validation;

pub(super) use document::Logged;
pub(super) use lattice::{Lattice, release_dot, value_of};

use super::driver::{Probe, Read, Turns};
use super::issue::{LastDots, seen_after};
use super::shown_values::ShownValues;
use super::{AppliedWrite, Change, DotIssuer, Write};
use crate::base::id::{Millis, NodeId, OpId};
use crate::cluster::conflict::{EntryId, LogEntry};
use crate::model::plugin::{PluginAnswer, PluginCall};
use crate::model::request::Problem;
use crate::model::version::KeyState;
use crate::request_path::admitted::PreReadResult;
use crate::request_path::class::FlowKind;
use crate::request_path::cluster_view::ClusterView;
use crate::runtime::draft::{Applied, Applying, Destination, Draft, Issued};
use crate::runtime::step::StepContext;
use document::Document;

pub(super) enum Flow {
    Plain,
    Register,
    Document(Document),
    Lattice(Lattice),
}

/// What a flow does next. A time is that of the step's timeout.
pub(super) enum Step {
    Validate(Box<PluginCall>, Millis),
    Call(Box<PluginCall>, Option<Millis>),
    Read(Read),
    /// Reads the reachable primaries, together with the key's other writes.
    ShareRead,
    /// Merges the state into the key's draft, waits until enough nodes have answered, and then loads the key.
    Probe(Probe, Option<Box<KeyState>>),
    /// Writes to the keyspace's conflict log.
    Log(Box<LogEntry>, Millis),
    /// Waits for the earlier puts in the key's queue, and then loads the key again.
    AwaitTurn(Millis),
    /// Asks the replica for the key's draft.
    Load,
    /// Like `Load`, after merging this state into the draft.
    LoadWith(Box<KeyState>),
    /// Asks for an empty draft, which needs no read from the disk.
    LoadEmpty,
    /// Changes the draft that was just loaded.
    Commit,
    /// Replicates the draft that was just loaded, because it has the write under this dot.
    Resend(Issued),
}

/// The result of a step.
pub(super) enum Input<'a> {
    Start,
    Validated(PluginAnswer),
    Answered(PluginAnswer),
    /// The plugin could not apply a lattice write.
    Refused(Problem),
    Read(&'a PreReadResult),
    /// The entry has this id, or could not be written.
    Logged(Option<EntryId>),
    /// The write did not get its turn in time. `is_busy` if other puts were merged meanwhile.
    TurnMissed {
        is_busy: bool,
    },
    Loaded(&'a KeyState),
    /// Like `Loaded`, for a retry whose earlier attempt got this dot.
    Repeated(&'a KeyState, Issued),
}

/// The result of trying to change a draft.
#[expect(clippy::large_enum_variant, reason = "a box would cost every write an allocation")]
pub(super) enum Commit<Next> {
    Done(AppliedWrite),
    /// The replica must do this first.
    Needs(Next),
}

/// What the flows remember across writes.
#[derive(Default)]
pub(crate) struct Shared {
    last_dots: LastDots,
    pub(super) full_reads: super::full_reads::FullReads,
    pub(super) turns: Turns,
    pub(crate) shown_values: ShownValues,
}

/// What a flow borrows to choose a step.
pub(super) struct FlowContext<'a, 'c> {
    pub(super) ctx: &'a mut StepContext<'c>,
    pub(super) cluster_view: &'a ClusterView<'a>,
    pub(super) shared: &'a mut Shared,
    pub(super) op: OpId,
    pub(super) write: &'a mut Write,
}

/// What a flow borrows to change a draft.
pub(super) struct CommitContext<'a, 'c, 'i> {
    pub(super) ctx: &'a mut StepContext<'c>,
    pub(super) issuer: &'a mut DotIssuer<'i>,
    pub(super) shared: &'a mut Shared,
    pub(super) write: &'a mut Write,
    pub(super) draft: &'a mut Draft,
}

impl FlowContext<'_, '_> {
    fn wall(&self) -> Millis {
        self.cluster_view.membership.wall_time(self.ctx.now)
    }

    /// Returns the read of a write that goes on however few primaries answer, unless it could learn nothing.
    fn catch_up(&self) -> Option<Read> {
        let is_needed = !self.is_disk_full() && !self.is_own_copy_enough();
        is_needed.then(|| Read::of_reachable(self.ctx, self.cluster_view, self.write))
    }

    /// A full disk still takes a delete, but not what a read would find.
    fn is_disk_full(&self) -> bool {
        self.cluster_view.membership.full_disks.contains(&self.ctx.config.node)
    }

    fn is_own_copy_enough(&self) -> bool {
        let target = &self.write.target;
        let slot = (target.entry.id, target.token.slot());
        target.entry.settings.r <= 1 && self.is_primary() && self.cluster_view.has_complete_data(slot, true)
    }

    fn is_primary(&self) -> bool {
        self.write.destination(self.ctx.config.node) == Destination::Object
    }

    /// Returns what a read has found, unless it has merged that into the local copy itself.
    fn unmerged(&self, read: &PreReadResult) -> Option<Box<KeyState>> {
        // A read repairs only the copy of a primary, and only if it has succeeded.
        let is_repaired = self.is_primary() && read.quorum.is_ok() && read.caught_up.is_ok();
        (!is_repaired && !read.state.is_empty()).then(|| Box::new(read.state.clone()))
    }

    /// Returns the step that loads the key, with what a read has found.
    fn load_after(&self, read: &PreReadResult) -> Step {
        self.unmerged(read).map_or(Step::Load, Step::LoadWith)
    }

    /// Returns the nodes that may have a write of the key, and have not answered a read. During a membership change
    /// those include its future primaries, which no read asks, but which may still have hints.
    fn silent_nodes(&self, read: &PreReadResult) -> Vec<NodeId> {
        let (replica_map, token) =
            (self.cluster_view.replica_map(&self.write.target), self.write.target.token);
        let mut nodes = replica_map.scope(token);
        if let Some((others, _)) = replica_map.other_primaries(token) {
            nodes.extend(others.iter());
        }
        nodes.retain(|node| !read.replied.contains(node));
        nodes
    }
}

impl Flow {
    pub(super) fn new(kind: FlowKind, write: &Write) -> Flow {
        match kind {
            FlowKind::Plain => Flow::Plain,
            FlowKind::Register => Flow::Register,
            FlowKind::Document => Flow::Document(Document::new(write)),
            FlowKind::Lattice => Flow::Lattice(Lattice::default()),
        }
    }

    /// Returns the next step. A policy's own flow starts once the value has been validated.
    pub(super) fn step(&mut self, cx: &mut FlowContext, mut input: Input) -> Result<Step, Problem> {
        match input {
            Input::Start if cx.write.earlier.is_some() => return Ok(Step::Load),
            Input::Start => {
                if let Some(validation) = cx.write.validation(cx.ctx) {
                    return Ok(validation);
                }
            }
            Input::Validated(answer) => {
                cx.write.accept_validation(cx.ctx, answer)?;
                input = Input::Start;
            }
            _ => {}
        }
        match self {
            Flow::Plain => plain::step(cx, input),
            Flow::Register => register::step(cx, input),
            Flow::Document(document) => document.step(cx, input),
            Flow::Lattice(lattice) => lattice.step(cx, input),
        }
    }

    /// Issues a dot and changes the draft. `applying` is the draft's operation that awaits a plugin result, if any.
    pub(super) fn commit(
        &self,
        cx: &mut CommitContext,
        applying: Option<&Applying>,
    ) -> Result<Commit<Applied>, Problem> {
        match self {
            Flow::Plain | Flow::Document(_) => plain::commit(cx),
            Flow::Register => register::commit(cx).map(Commit::Done),
            Flow::Lattice(_) => lattice::commit(cx, applying),
        }
    }

    /// Prepares to replicate a draft again, for a retry whose earlier attempt it has.
    pub(super) fn resend(&self, write: &mut Write, draft: &mut Draft, applied_write: &mut AppliedWrite) {
        if let Flow::Lattice(_) = self {
            lattice::resend(write, draft, applied_write);
        }
    }

    /// Completes the context of the reply to a write that is now in `state`.
    pub(super) fn prepare_reply(
        &mut self,
        cx: &mut FlowContext,
        state: &KeyState,
        applied_write: &mut AppliedWrite,
    ) {
        match self {
            // The document may have absorbed the earlier attempt of a blind put, like any other put.
            Flow::Plain if cx.write.repeats_merged_put(state) => {
                Document::new(cx.write).prepare_reply(cx, state, applied_write)
            }
            Flow::Plain => plain::prepare_reply(cx, state, applied_write),
            Flow::Document(document) => document.prepare_reply(cx, state, applied_write),
            Flow::Lattice(_) => lattice::prepare_reply(cx, state, applied_write),
            Flow::Register => {}
        }
    }
}
