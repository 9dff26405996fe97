//! Roll calls, which remove former actors from their node's list once no context names them (R14).
//!
//! The list says which actors can be retired, and is sent to every member whenever it changes. A node that
//! has crashed often must therefore not keep all its entries forever.
//!
//! ```text
//!   a node with a long list ─ ActorQuery ─▶ all members: one walk over all heads, begun after the call
//!                           ◀─ ActorReply ─ the actors that some context names
//!   once all have replied, the actors that no member named leave the list
//! ```
//!
//! Correctness does not depend on this, only size. If a late message brings an actor into a context after it
//! left the list, it stays in that context as one span.

use super::{Action, GcView, TombstoneGc};
use crate::base::id::{ActorId, Millis, NodeId, OpId};
use crate::model::version::KeyState;
use crate::protocol::message::tombstone_gc::TombstoneGcMessage;
use crate::runtime::step::StepContext;
use std::collections::{BTreeMap, BTreeSet};

/// A shorter list is left alone, because each roll call costs every member a walk.
const FORMER_ACTORS_MIN: usize = 8;
/// The number of collection periods between two roll calls of this node.
const INTERVAL_PERIODS: u64 = if cfg!(test) { 10 } else { 3_000 };
/// A roll call is repeated to members that have not replied after this many periods. A walk takes long, and
/// may have been lost in a restart.
const RETRY_PERIODS: u64 = if cfg!(test) { 5 } else { 300 };

/// This node's own roll call, and those that it is answering.
#[derive(Default)]
pub(super) struct RollCalls {
    /// This node's own roll call, if one is in progress.
    own: Option<OwnCall>,
    due: Millis,
    /// The pending roll calls, by the node that sent them.
    calls: BTreeMap<NodeId, Call>,
    /// The last reply to each node, for duplicate requests.
    answered: BTreeMap<NodeId, (OpId, Vec<ActorId>)>,
}

struct OwnCall {
    round: OpId,
    actors: Vec<ActorId>,
    silent: BTreeSet<NodeId>,
    named: BTreeSet<ActorId>,
    again_at: Millis,
}

struct Call {
    round: OpId,
    actors: BTreeSet<ActorId>,
    named: BTreeSet<ActorId>,
    /// Whether the current walk began after the call.
    is_walked: bool,
    /// Whether some heads were unreadable, in which case any actor may be named.
    has_gaps: bool,
}

impl RollCalls {
    /// Abandons this node's own roll call, because the set of members may have changed.
    pub(super) fn forget_own_call(&mut self) {
        self.own = None;
    }

    /// Records that a walk over all keys begins.
    pub(super) fn walk_begins(&mut self) {
        for call in self.calls.values_mut() {
            (call.is_walked, call.has_gaps) = (true, false);
            call.named.clear();
        }
    }

    /// Records the actors of a head that the walk read. `None` stands for an unreadable head.
    pub(super) fn walked(&mut self, state: Option<&KeyState>) {
        for call in self.calls.values_mut().filter(|call| call.is_walked) {
            match state {
                // Actors are never retired from an `lww` or atomic key.
                Some(KeyState::Lww(_) | KeyState::Atomic(_)) => {}
                Some(state) => {
                    let seen = state.seen();
                    let actors = seen.spans().iter().map(|span| span.actor);
                    call.named.extend(actors.filter(|actor| call.actors.contains(actor)));
                }
                None => call.has_gaps = true,
            }
        }
    }
}

impl TombstoneGc {
    /// Starts or repeats this node's own roll call if that is due. Called once per period.
    pub(crate) fn poll_roll_call(&mut self, ctx: &mut StepContext, cluster_view: &GcView) {
        let period_ms = ctx.config.collect_period_ms;
        let former = cluster_view.identity.durable().former_actors.len();
        let is_due =
            self.roll_call.own.is_none() && self.roll_call.due <= ctx.now && former >= FORMER_ACTORS_MIN;
        if is_due && cluster_view.is_settled && cluster_view.members_away().is_empty() {
            let round = ctx.op();
            let actors = cluster_view.identity.durable().former_actors.clone();
            let silent = cluster_view.members_needed().into_iter().collect();
            self.roll_call.due = ctx.now.after(INTERVAL_PERIODS * period_ms);
            self.roll_call.own =
                Some(OwnCall { round, actors, silent, named: BTreeSet::new(), again_at: ctx.now });
        }
        let Some(own) = self.roll_call.own.as_mut().filter(|own| own.again_at <= ctx.now) else { return };
        own.again_at = ctx.now.after(RETRY_PERIODS * period_ms);
        let message = TombstoneGcMessage::ActorQuery { round: own.round, actors: own.actors.clone() };
        let silent: Vec<NodeId> = own.silent.iter().copied().collect();
        for to in silent {
            self.send(to, message.clone());
        }
    }

    /// Handles a member's request for which of its former actors are named by contexts on this node.
    pub(super) fn on_roll_call(
        &mut self,
        cluster_view: &GcView,
        from: NodeId,
        round: OpId,
        actors: Vec<ActorId>,
    ) {
        if let Some((_, named)) = self.roll_call.answered.get(&from).filter(|(last, _)| *last == round) {
            let message = TombstoneGcMessage::ActorReply { round, named: named.clone() };
            return self.send(from, message);
        }
        if self.roll_call.calls.get(&from).is_some_and(|call| call.round == round) {
            return;
        }
        let (actors, named) = (actors.into_iter().collect(), BTreeSet::new());
        let call = Call { round, actors, named, is_walked: false, has_gaps: false };
        self.roll_call.calls.insert(from, call);
        if !self.walk.is_in_progress() {
            self.begin_walk(cluster_view);
        }
    }

    /// Answers the roll calls that preceded the finished walk, and starts another walk for later ones.
    ///
    /// This is called after each range. Only a walk from `begin_walk` counts for a call, and its first range
    /// holds all keys. Waiting for the ranges that were added since could postpone the reply forever.
    pub(super) fn walk_ended(&mut self, cluster_view: &GcView) {
        // Hints contain contexts too. While any are stored, every actor counts as named.
        let keeps_hints = cluster_view.hints.keeps_any();
        let calls = std::mem::take(&mut self.roll_call.calls);
        let (walked, later): (BTreeMap<_, _>, BTreeMap<_, _>) =
            calls.into_iter().partition(|(_, call)| call.is_walked);
        self.roll_call.calls = later;
        for (to, call) in walked {
            let named = if keeps_hints || call.has_gaps { call.actors } else { call.named };
            let named: Vec<ActorId> = named.into_iter().collect();
            self.roll_call.answered.insert(to, (call.round, named.clone()));
            self.send(to, TombstoneGcMessage::ActorReply { round: call.round, named });
        }
        if !self.roll_call.calls.is_empty() {
            self.begin_walk(cluster_view);
        }
    }

    /// Handles a member's reply to this node's roll call.
    pub(super) fn on_roll_call_reply(&mut self, from: NodeId, round: OpId, named: &[ActorId]) {
        let Some(own) = self.roll_call.own.as_mut().filter(|own| own.round == round) else { return };
        own.silent.remove(&from);
        own.named.extend(named);
        if !own.silent.is_empty() {
            return;
        }
        if let Some(OwnCall { actors, named, .. }) = self.roll_call.own.take() {
            let unnamed: BTreeSet<ActorId> =
                actors.into_iter().filter(|actor| !named.contains(actor)).collect();
            self.actions.push(Action::Forget(unnamed));
        }
    }
}
