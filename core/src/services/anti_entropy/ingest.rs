//! Ingests the states that an anti-entropy exchange delivers.
//!
//! Each raw state is queued as an action and merged like a replicated one (R6). Once a whole batch is
//! durable, the peer that sent it, or the slot work that requested it, receives the number of stored states.

use super::round::send;
use super::{Action, AntiEntropy};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::base::mutant::mutant;
use crate::cluster::placement::Placement;
use crate::model::target::Target;
use crate::model::version::codec;
use crate::protocol::event::Record;
use crate::protocol::message::exchange::Exchange;
use crate::runtime::step::StepContext;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The maximum number of batches from peers that are stored at a time.
const BATCHES_MAX: usize = 128;

/// The batches of states that are being stored.
#[derive(Default)]
pub(crate) struct Ingests {
    in_flight: BTreeMap<OpId, IngestBatch>,
    done: Vec<OpId>,
    /// The batch whose states are being passed to other components. It cannot complete until all of them have
    /// been passed on.
    dispatching: Option<OpId>,
    /// Whether the round must resume after that batch is dispatched.
    round_waits: bool,
}

struct IngestBatch {
    left: usize,
    stored: u32,
    waiter: Waiter,
}

/// What is waiting for a batch to become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// The peer that sent it.
    Peer(NodeId, OpId),
    /// The slot work that requested it.
    Work(OpId),
}

impl AntiEntropy {
    /// Validates a batch of states and queues each one to be merged.
    pub(super) fn ingest_states(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        waiter: Waiter,
        keyspace: KeyspaceId,
        states: Vec<(Bytes, Record)>,
    ) {
        let peer = match waiter {
            Waiter::Peer(peer, _) => Some(peer),
            Waiter::Work(id) => self.peer_of_work(id),
        };
        let Some(peer) = peer else { return };
        let shared = self.shared_with(place, peer, keyspace);
        let (Some(shared), Some(entry)) = (shared, place.metadata_service.by_id(keyspace)) else {
            // The keyspace is gone. The work has no request that could time out, so its round would never end.
            if let Waiter::Work(id) = waiter {
                self.end_work(id);
            }
            return;
        };
        if let Waiter::Peer(to, op) = waiter
            && self.ingests.in_flight.len() >= BATCHES_MAX
        {
            return send(ctx, to, Exchange::Unable { op });
        }
        let id = ctx.op();
        // The extra count is released once all states have been dispatched.
        let taking = IngestBatch { left: states.len() + 1, stored: 0, waiter };
        self.ingests.in_flight.insert(id, taking);
        for (key, record) in states {
            let state = codec::state(&record).ok();
            let state = state.filter(|state| state.kind() == entry.settings.policy.kind() && !key.is_empty());
            let target = Target::new(entry.clone(), &key);
            match state.filter(|_| shared.contains(target.token.slot())) {
                Some(state) => {
                    ctx.counters.exchange_keys_taken += 1;
                    self.pass_back(ctx, waiter, keyspace, &key, &record);
                    self.actions.push(Action::Ingest { from: peer, target, state, record, batch: id });
                }
                None => self.on_ingested(id, false),
            }
        }
        self.ingests.dispatching = Some(id);
    }

    /// Resumes the round after a reply: at once, or after the states in the reply have been dispatched.
    pub(super) fn resume_round(&mut self, ctx: &mut StepContext, place: &Placement) {
        match self.ingests.dispatching.is_some() {
            true => self.ingests.round_waits = true,
            false => self.advance_rounds(ctx, place),
        }
    }

    /// Sends a received state back to its sender. Only active under `Mutant::EqualContextPingPong`.
    fn pass_back(
        &mut self,
        ctx: &mut StepContext,
        waiter: Waiter,
        keyspace: KeyspaceId,
        key: &Bytes,
        record: &Record,
    ) {
        if let Waiter::Peer(to, _) = waiter
            && mutant!(ctx, EqualContextPingPong)
        {
            let op = ctx.op();
            let states = vec![(key.clone(), record.clone())];
            self.send_paced(ctx, to, Exchange::Take { op, keyspace, states });
        }
    }

    /// Records that one state of a batch is durable, or has failed.
    pub(crate) fn on_ingested(&mut self, id: OpId, is_ok: bool) {
        let takings = &mut self.ingests;
        let Some(taking) = takings.in_flight.get_mut(&id) else { return };
        taking.stored += u32::from(is_ok);
        taking.left = taking.left.saturating_sub(1);
        if taking.left == 0 {
            takings.done.push(id);
        }
    }

    /// Returns whether [`AntiEntropy::resume`] has work to do.
    pub(crate) fn is_waiting(&self) -> bool {
        let takings = &self.ingests;
        takings.dispatching.is_some() || !takings.done.is_empty() || takings.round_waits
    }

    /// Continues after the queued actions were carried out: completes one batch, or resumes the round.
    pub(crate) fn resume(&mut self, ctx: &mut StepContext, place: &Placement) {
        if let Some(id) = self.ingests.dispatching.take() {
            self.on_ingested(id, false);
        }
        let Some(id) = self.ingests.done.pop() else {
            if std::mem::take(&mut self.ingests.round_waits) {
                self.advance_rounds(ctx, place);
            }
            return;
        };
        let Some(taking) = self.ingests.in_flight.remove(&id) else { return };
        match taking.waiter {
            Waiter::Peer(to, op) => send(ctx, to, Exchange::Taken { op, stored: taking.stored }),
            Waiter::Work(work) => self.on_work_ingested(ctx, place, work, taking.stored),
        }
    }
}
