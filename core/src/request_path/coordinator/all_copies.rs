//! The two requests that go straight to each primary of a key: inspecting its copies, and importing a state from
//! a backup. They issue no dot and repair nothing, so any node can serve them.

use super::{Coordinator, RETRY_AFTER_MS};
use crate::base::id::{Millis, NodeId, OpId};
use crate::base::record::Record;
use crate::cluster::view;
use crate::model::catalog::Protocol;
use crate::model::quorum::Requirement;
use crate::model::request::{Acks, Inspection, Outcome, Problem};
use crate::model::version::{Context, KeyState, codec};
use crate::protocol::message::{Message, ReadAnswer, Refusal};
use crate::request_path::admitted::Admitted;
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::recheck::Recheck;
use crate::runtime::step::{StepContext, Timer};
use bytes::Bytes;
use std::collections::BTreeSet;

/// A request that waits for the replies of all reachable primaries, or for its deadline.
pub(super) struct Gathering {
    admitted: Admitted,
    waiting: Vec<NodeId>,
    replies: Replies,
    /// When it stops waiting.
    ends_at: Millis,
}

/// Each primary's state, or why it is unknown.
type Copies = Vec<(NodeId, Result<KeyState, NoCopy>)>;

/// Why a primary's state is unknown.
#[derive(Clone, Copy)]
enum NoCopy {
    Silent,
    Unreachable,
    Malformed,
    Rebuilding,
    UnknownKeyspace,
    Unreadable,
}

impl NoCopy {
    fn text(self) -> String {
        String::from(match self {
            NoCopy::Silent => "did not answer in time",
            NoCopy::Unreachable => "is unreachable",
            NoCopy::Malformed => "sent a malformed state",
            NoCopy::Rebuilding => "is being rebuilt",
            NoCopy::UnknownKeyspace => "does not know the keyspace yet",
            NoCopy::Unreadable => "cannot read its copy",
        })
    }
}

enum Replies {
    Copies(Copies, Recheck<Copies>),
    /// The nodes that have stored the import.
    Stored(Vec<NodeId>),
}

impl Coordinator {
    /// Asks each reachable primary for its copy.
    pub(super) fn inspect(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
    ) -> Result<(), Problem> {
        self.ask_for_copies(ctx, cluster_view, admitted, Recheck::new(), &[])
    }

    /// Begins a round of an inspection, without the primaries that were `silent` in an earlier one.
    fn ask_for_copies(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        recheck: Recheck<Copies>,
        silent: &[NodeId],
    ) -> Result<(), Problem> {
        let (target, primaries) = (&admitted.target, cluster_view.primaries(&admitted.target));
        let waiting: Vec<NodeId> = primaries
            .iter()
            .copied()
            .filter(|node| cluster_view.is_reachable(*node) && !silent.contains(node))
            .collect();
        if waiting.is_empty() {
            return Err(Problem::NotEnoughReplicas { needed: 1, reachable: 0, rebuilding: 0 });
        }
        let cause = |node| if cluster_view.is_reachable(node) { NoCopy::Silent } else { NoCopy::Unreachable };
        let replies =
            Replies::Copies(primaries.iter().map(|node| (*node, Err(cause(*node)))).collect(), recheck);
        let ends_at = if primaries.contains(&ctx.config.node) {
            admitted.deadline
        } else {
            // A hung replica must leave time for another round.
            ctx.now.after(admitted.deadline.since(ctx.now) / 2)
        };
        let (op, keyspace, key) = (ctx.op(), target.entry.id, target.key.clone());
        let message = Message::Read {
            plan: ctx.plan,
            op,
            keyspace,
            key,
            unless: None,
            as_fallback: false,
            is_local: false,
            is_durable: false,
        };
        self.gather(ctx, op, &message, Gathering { admitted, waiting, replies, ends_at });
        Ok(())
    }

    /// Validates a state from a backup, and sends it to each reachable node that holds or is gaining its key.
    pub(super) fn import(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        record: Record,
    ) -> Result<(), Problem> {
        let Admitted { target, required, .. } = &admitted;
        if codec::kind(&record.head) != Ok(target.entry.settings.policy.kind()) || !codec::is_sound(&record) {
            let reason = "is damaged, or belongs to another kind of keyspace".to_owned();
            return Err(Problem::InvalidArgument { field: "state", reason });
        }
        if let Ok(KeyState::Lattice(state)) = codec::outline(&record.head)
            && !state.attempts().is_empty()
        {
            let reason = "has request marks, which no state in a backup has".to_owned();
            return Err(Problem::InvalidArgument { field: "state", reason });
        }
        if cluster_view.metadata_service.catalog().protocol() < Protocol::V11
            && let Ok(KeyState::Causal(siblings)) = codec::outline(&record.head)
            && siblings.needs_protocol_11()
        {
            let reason = "needs protocol 11; once all nodes are upgraded, run `merganser cluster finalize`";
            return Err(Problem::InvalidArgument { field: "state", reason: reason.into() });
        }
        required.check(cluster_view.reachable(&required.primaries))?;
        let (primaries, others) =
            (cluster_view.primaries(target), cluster_view.replica_map(target).other_primaries(target.token));
        let others =
            others.iter().flat_map(|(nodes, _)| nodes.iter()).filter(|node| !primaries.contains(node));
        let waiting =
            primaries.iter().chain(others).copied().filter(|node| cluster_view.is_reachable(*node)).collect();
        let (op, keyspace, key) = (ctx.op(), target.entry.id, target.key.clone());
        let message = Message::Import { plan: ctx.plan, op, keyspace, key, record };
        let (replies, ends_at) = (Replies::Stored(Vec::new()), admitted.deadline);
        self.gather(ctx, op, &message, Gathering { admitted, waiting, replies, ends_at });
        Ok(())
    }

    fn gather(&mut self, ctx: &mut StepContext, op: OpId, message: &Message, gathering: Gathering) {
        gathering.waiting.iter().for_each(|node| ctx.send(*node, message.clone()));
        ctx.set_timer(gathering.ends_at, Timer::AllCopies(op));
        self.all_copies.insert(op, gathering);
    }

    /// Returns whether replies with this id belong to an inspection or import.
    pub(crate) fn is_gathering(&self, op: OpId) -> bool {
        self.all_copies.contains_key(&op)
    }

    /// Handles a primary's reply to an inspection.
    pub(crate) fn on_copy(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, from): (OpId, NodeId),
        answer: ReadAnswer,
    ) {
        let Some(Gathering { admitted, replies: Replies::Copies(copies, _), .. }) =
            self.all_copies.get_mut(&op)
        else {
            return;
        };
        let Some((_, copy)) = copies.iter_mut().find(|(node, _)| *node == from) else { return };
        *copy = match answer {
            ReadAnswer::State(None) => Ok(KeyState::empty(admitted.target.entry.settings.policy.kind())),
            ReadAnswer::State(Some(record)) | ReadAnswer::Rebuilding(Some(record)) => {
                codec::state(&record).map_err(|_| NoCopy::Malformed)
            }
            ReadAnswer::Rebuilding(None) => Err(NoCopy::Rebuilding),
            ReadAnswer::Refused(Refusal::UnknownKeyspace) => Err(NoCopy::UnknownKeyspace),
            ReadAnswer::Refused(_) | ReadAnswer::Same => Err(NoCopy::Unreadable),
        };
        self.count_reply(ctx, cluster_view, (op, from));
    }

    /// Handles a replica's reply to an import.
    pub(crate) fn on_imported(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        (op, from): (OpId, NodeId),
        is_stored: bool,
    ) {
        let Some(Gathering { replies: Replies::Stored(stored), .. }) = self.all_copies.get_mut(&op) else {
            return;
        };
        if is_stored && !stored.contains(&from) {
            stored.push(from);
        }
        self.count_reply(ctx, cluster_view, (op, from));
    }

    fn count_reply(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, (op, from): (OpId, NodeId)) {
        let Some(gathering) = self.all_copies.get_mut(&op) else { return };
        gathering.waiting.retain(|node| *node != from);
        if gathering.waiting.is_empty() {
            self.end_gathering(ctx, cluster_view, op);
        }
    }

    /// Replies with what has been gathered so far, unless an inspection needs another round.
    pub(crate) fn end_gathering(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView, op: OpId) {
        let Some(Gathering { admitted, replies, ends_at, .. }) = self.all_copies.remove(&op) else { return };
        ctx.clear_timer(ends_at, Timer::AllCopies(op));
        let origin = admitted.origin;
        let outcome = match replies {
            Replies::Copies(copies, recheck) => {
                match self.end_round(ctx, cluster_view, admitted, copies, recheck) {
                    Ok(()) => return,
                    Err(problem) => Outcome::Failed(problem),
                }
            }
            Replies::Stored(replicas) => imported(cluster_view, &admitted, replicas),
        };
        origin.answer(ctx, outcome);
    }

    /// Answers an inspection, or asks again if its join is in doubt.
    fn end_round(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        admitted: Admitted,
        mut copies: Copies,
        mut recheck: Recheck<Copies>,
    ) -> Result<(), Problem> {
        let mut states = copies.iter().filter_map(|(_, copy)| copy.as_ref().ok());
        let Some(mut joined) = states.next().cloned() else {
            return Err(Problem::NotEnoughReplicas { needed: 1, reachable: 0, rebuilding: 0 });
        };
        states.for_each(|state| drop(joined.sync(state)));
        if copies.iter().all(|(node, _)| *node != ctx.config.node) {
            let digests = Vec::from_iter(copies.iter().flat_map(|(_, copy)| copy).map(KeyState::digest));
            let wall = cluster_view.membership.wall_time(ctx.now);
            if recheck.must_repeat(&mut joined, &mut copies, &digests, wall)? {
                copies.retain(|(_, copy)| matches!(copy, Err(NoCopy::Silent)));
                let silent = Vec::from_iter(copies.iter().map(|(node, _)| *node));
                return self.ask_for_copies(ctx, cluster_view, admitted, recheck, &silent);
            }
        }
        let outcome = inspected(ctx, cluster_view, &admitted, copies, joined);
        admitted.origin.answer(ctx, outcome);
        Ok(())
    }

    /// Restarts the inspections of these storage keys.
    pub(crate) fn restart_inspections(
        &mut self,
        ctx: &mut StepContext,
        cluster_view: &ClusterView,
        objects: &BTreeSet<Bytes>,
    ) {
        let is_affected = |it: &Gathering| {
            matches!(it.replies, Replies::Copies(..)) && objects.contains(&it.admitted.target.storage_key)
        };
        let affected: Vec<_> = self.all_copies.extract_if(.., |_, it| is_affected(it)).collect();
        for (op, Gathering { admitted, ends_at, .. }) in affected {
            ctx.clear_timer(ends_at, Timer::AllCopies(op));
            let origin = admitted.origin;
            if let Err(problem) = self.inspect(ctx, cluster_view, admitted) {
                origin.refuse(ctx, problem);
            }
        }
    }

    /// Fails these requests after a plan change, which invalidates their replies. Both are safe to repeat.
    pub(crate) fn abandon_gatherings(&mut self, ctx: &mut StepContext) {
        for (op, Gathering { admitted, ends_at, .. }) in std::mem::take(&mut self.all_copies) {
            ctx.clear_timer(ends_at, Timer::AllCopies(op));
            admitted.origin.refuse(ctx, Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS });
        }
    }
}

fn inspected(
    ctx: &StepContext,
    cluster_view: &ClusterView,
    Admitted { target, .. }: &Admitted,
    copies: Copies,
    joined: KeyState,
) -> Outcome {
    let joined = cluster_view.gc_markers.filter_read(&target.storage_key, &joined).unwrap_or(joined);
    let viewed_at = cluster_view.membership.wall_time(ctx.now);
    let shown = target.if_ancestors(|| view::of_siblings(target, &joined.live_at(viewed_at)).shown());
    let context = cluster_view.context_token(target, &Context::of_state(&joined, viewed_at, shown));
    let mut writers = Vec::new();
    for node in ctx.config.members.iter().map(|member| member.ring.id) {
        let Some(info) = cluster_view.membership.boot_info_of(node) else { continue };
        writers.extend(info.former_actors.iter().chain([&info.actor]).map(|actor| (*actor, node)));
    }
    let entry = target.entry.clone();
    let copies = copies.into_iter().map(|(node, copy)| (node, copy.map_err(NoCopy::text))).collect();
    Outcome::Inspected(Box::new(Inspection { entry, copies, joined, viewed_at, context, writers }))
}

/// Returns the outcome of an import. During a membership change it needs its quorum in both sets of primaries.
fn imported(
    cluster_view: &ClusterView,
    Admitted { target, required, need, .. }: &Admitted,
    replicas: Vec<NodeId>,
) -> Outcome {
    let is_stored = |required: &Requirement| {
        required.missing(required.primaries.iter().copied().filter(|node| replicas.contains(node))) == 0
    };
    let is_met = is_stored(required) && cluster_view.second_requirement(target, *need).iter().all(is_stored);
    let acks = Acks { replicas, needed: required.needed, ..Acks::default() };
    match is_met {
        true => Outcome::Imported(acks),
        false => Outcome::Failed(Problem::unacknowledged(None, acks)),
    }
}
