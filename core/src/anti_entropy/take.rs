//! States of a peer's exchange are taken in, and whoever sent or wanted them is told once they are durable.
//!
//! In: keys with raw states. Out: each is asked to be taken in as replication does it (R6), and how many are stored. Absent: which, and why.

use super::round::send;
use super::{AntiEntropy, Ask};
use crate::event::Record;
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::message::exchange::Exchange;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::codec;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Batches of peers being stored at a time.
const TAKINGS_MAX: usize = 128;

/// Batches being stored.
#[derive(Default)]
pub(crate) struct Takings {
    under_way: BTreeMap<OpId, Taking>,
    done: Vec<OpId>,
    /// The batch whose states the other rooms are being given: it is not done before they have all of them.
    handed_on: Option<OpId>,
    /// The round goes on after that.
    round_waits: bool,
}

struct Taking {
    left: usize,
    stored: u32,
    whom: Whom,
}

/// Who waits for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whom {
    /// The peer that sent it.
    Peer(NodeId, OpId),
    /// The slot's work that asked for it.
    Work(OpId),
}

impl AntiEntropy {
    /// Takes states in.
    pub(super) fn take_states(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        whom: Whom,
        keyspace: KeyspaceId,
        states: Vec<(Bytes, Record)>,
    ) {
        let peer = match whom {
            Whom::Peer(peer, _) => Some(peer),
            Whom::Work(_) => self.round.as_ref().map(|round| round.peer),
        };
        let Some(peer) = peer else { return };
        let shared = self.shared_with(place, peer, keyspace);
        let (Some(shared), Some(entry)) = (shared, place.keyspaces.by_id(keyspace)) else { return };
        if let Whom::Peer(to, op) = whom
            && self.takings.under_way.len() >= TAKINGS_MAX
        {
            return send(turn, to, Exchange::Unable { op });
        }
        let id = turn.op();
        // One more than there are, until all have been handed on.
        let taking = Taking { left: states.len() + 1, stored: 0, whom };
        self.takings.under_way.insert(id, taking);
        for (key, record) in states {
            let state = codec::state(&record).ok();
            let state = state.filter(|state| state.kind() == entry.settings.policy.kind() && !key.is_empty());
            let target = Target::new(entry.clone(), &key);
            match state.filter(|_| shared.contains(target.token.slot())) {
                Some(state) => {
                    turn.counters.exchange_keys_taken += 1;
                    self.pass_back(turn, whom, keyspace, &key, &record);
                    self.asks.push(Ask::TakeIn { from: peer, target, state, record, batch: id });
                }
                None => self.taken(id, false),
            }
        }
        self.takings.handed_on = Some(id);
    }

    /// The round has heard an answer: it goes on at once, or once the states that came with it have been handed on.
    pub(super) fn go_on_with_round(&mut self, turn: &mut Turn, place: &Placement) {
        match self.takings.handed_on.is_some() {
            true => self.takings.round_waits = true,
            false => self.advance_round(turn, place),
        }
    }

    /// The bug of sending back what was sent (see `Mutant::EqualContextPingPong`).
    fn pass_back(&mut self, turn: &mut Turn, whom: Whom, keyspace: KeyspaceId, key: &Bytes, record: &Record) {
        if let Whom::Peer(to, _) = whom
            && turn.mutant(Mutant::EqualContextPingPong)
        {
            let op = turn.op();
            let states = vec![(key.clone(), record.clone())];
            self.send_paced(turn, to, Exchange::Take { op, keyspace, states });
        }
    }

    /// One state of a batch is durable, or will not be.
    pub(crate) fn taken(&mut self, id: OpId, is_ok: bool) {
        let takings = &mut self.takings;
        let Some(taking) = takings.under_way.get_mut(&id) else { return };
        taking.stored += u32::from(is_ok);
        taking.left = taking.left.saturating_sub(1);
        if taking.left == 0 {
            takings.done.push(id);
        }
    }

    /// Whether anything waits for what other rooms were asked to do.
    pub(crate) fn is_waiting(&self) -> bool {
        let takings = &self.takings;
        takings.handed_on.is_some() || !takings.done.is_empty() || takings.round_waits
    }

    /// Other rooms have done what they were asked: one batch is seen to, or the round goes on.
    pub(crate) fn go_on(&mut self, turn: &mut Turn, place: &Placement) {
        if let Some(id) = self.takings.handed_on.take() {
            self.taken(id, false);
        }
        let Some(id) = self.takings.done.pop() else {
            if std::mem::take(&mut self.takings.round_waits) {
                self.advance_round(turn, place);
            }
            return;
        };
        let Some(taking) = self.takings.under_way.remove(&id) else { return };
        match taking.whom {
            Whom::Peer(to, op) => send(turn, to, Exchange::Taken { op, stored: taking.stored }),
            Whom::Work(work) => self.work_taken(turn, place, work, taking.stored),
        }
    }
}
