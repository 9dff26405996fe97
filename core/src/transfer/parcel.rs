//! The keys of one page on their way to one receiver.
//!
//! ```text
//!   Rests ─▶ Offered ─ some are wanted ─▶ Ready ─ the budget allows ─▶ Reading ─▶ Given ─ taken ─┐
//!     ▲         │ none is: the end          ▲────────────────── more are wanted ────────────────┘
//!     └─ silence, a refusal, a failed read: what is left is offered again, later and later
//! ```
//!
//! A parcel is never given up: a change has no time limit (E33). In: answers, pages of states, time. Out: offers and states, at a pace.
//! Absent: which keys (`tour`).

use super::{Task, Transfer, Transfers};
use crate::budget::KEY_COST_BYTES;
use crate::event::{ScanPage, StorageFailure};
use crate::id::{Millis, NodeId, OpId};
use crate::message::Message;
use crate::message::transfer::KEYS_MAX;
use crate::placement::Placement;
use crate::storage_key;
use crate::turn::{PageSize, Timer, Turn};
use crate::version::Digest;
use bytes::Bytes;

/// The states of one message in bytes; the last state may pass them.
const GIVE_BYTES: usize = 256 << 10;
/// So many keys that are not wanted are read over, to save a read of its own for those behind them.
const GAP_MAX: usize = 4;
/// The rest after a first failure.
const REST_MS: u64 = 50;
/// Patience and rest are doubled at most so often.
const DOUBLINGS_MAX: u32 = 4;

/// A key as it is offered.
#[derive(Clone)]
pub(super) struct Offered {
    pub(super) storage_key: Bytes,
    pub(super) digest: Digest,
    pub(super) place_in_page: usize,
}

/// See the head of this file.
pub(super) struct Parcel {
    pub(super) to: NodeId,
    page: OpId,
    /// What is not known to be durable at the receiver, in order.
    keys: Vec<Offered>,
    step: Step,
    /// In a row.
    pub(super) failures: u32,
}

#[derive(Clone, Copy)]
enum Step {
    Rests {
        until: Millis,
    },
    Offered {
        until: Millis,
    },
    Ready,
    /// The states of so many of the first keys.
    Reading {
        keys: usize,
    },
    Given {
        keys: usize,
        until: Millis,
    },
}

pub(super) fn send(turn: &mut Turn, to: NodeId, message: Transfer) {
    turn.send(to, Message::Transfer(turn.plan, message));
}

impl Parcel {
    pub(super) fn new(to: NodeId, page: OpId, keys: Vec<Offered>) -> Parcel {
        Parcel { to, page, keys, step: Step::Rests { until: Millis(0) }, failures: 0 }
    }

    fn patience(&self, turn: &Turn) -> Millis {
        turn.now.after(turn.config.timeout_ms << self.failures.min(DOUBLINGS_MAX))
    }

    fn fail(&mut self, now: Millis) {
        self.step = Step::Rests { until: now.after(REST_MS << self.failures.min(DOUBLINGS_MAX)) };
        self.failures = self.failures.saturating_add(1);
    }

    /// Whether the next step needs nothing but the time, and the budget.
    fn is_due(&self, now: Millis) -> bool {
        match self.step {
            Step::Rests { until } | Step::Offered { until } | Step::Given { until, .. } => until <= now,
            Step::Ready => true,
            Step::Reading { .. } => false,
        }
    }
}

impl Transfers {
    /// The budget allows more.
    pub(crate) fn woken(&mut self, turn: &mut Turn, place: &Placement) {
        self.wake_at = None;
        self.go_on(turn, place);
    }

    /// Takes the next step of each parcel that is due, under a new number.
    pub(super) fn move_parcels(&mut self, turn: &mut Turn, place: &Placement) {
        let Some(tour) = &mut self.tour else { return };
        let due: Vec<(OpId, Parcel)> =
            tour.parcels.extract_if(.., |_, parcel| parcel.is_due(turn.now)).collect();
        for (_, mut parcel) in due {
            let keyspace = parcel.keys.first().map(|key| storage_key::keyspace_of(&key.storage_key));
            let Some(entry) = keyspace.and_then(|keyspace| place.keyspaces.by_id(keyspace)) else {
                // Every key has arrived, or their keyspace was dropped.
                self.parcel_ended(parcel.page);
                continue;
            };
            let op = turn.op();
            match parcel.step {
                Step::Rests { .. } if place.is_reachable(parcel.to) => {
                    let keys = parcel.keys.iter().map(|key| (key.storage_key.clone(), key.digest)).collect();
                    send(turn, parcel.to, Transfer::Offer { op, keyspace: entry.id, keys });
                    parcel.step = Step::Offered { until: parcel.patience(turn) };
                }
                Step::Ready => self.read_states(turn, op, &mut parcel),
                _ => parcel.fail(turn.now),
            }
            if let Some(tour) = &mut self.tour {
                tour.parcels.insert(op, parcel);
            }
        }
    }

    /// Reads the first keys of a parcel, as far as they lie close together.
    fn read_states(&mut self, turn: &mut Turn, op: OpId, parcel: &mut Parcel) {
        if let Err(at) = self.budget.ask(turn.now, turn.unhurried(turn.config.transfer_bytes_per_s)) {
            if self.wake_at.is_none() {
                turn.set_timer(*self.wake_at.insert(at), Timer::Transfer);
            }
            return;
        }
        let is_close = |pair: &&[Offered]| pair[1].place_in_page - pair[0].place_in_page <= GAP_MAX + 1;
        let keys = 1 + parcel.keys.windows(2).take_while(is_close).count();
        let range =
            (parcel.keys[0].storage_key.clone(), storage_key::after(&parcel.keys[keys - 1].storage_key));
        self.tasks.scan(turn, Task::States(op), range, PageSize::records(KEYS_MAX, GIVE_BYTES));
        parcel.step = Step::Reading { keys };
    }

    pub(super) fn states_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        op: OpId,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some(parcel) = self.tour.as_mut().and_then(|tour| tour.parcels.get_mut(&op)) else { return };
        let Step::Reading { keys } = parcel.step else { return };
        let Some(page) = result.ok().filter(|page| page.damaged.is_empty()) else {
            return parcel.fail(turn.now);
        };
        let asked = &parcel.keys[..keys];
        let keys = page.next.map_or(keys, |next| asked.partition_point(|key| key.storage_key < next));
        let is_asked =
            |storage_key: &Bytes| asked.binary_search_by(|key| key.storage_key.cmp(storage_key)).is_ok();
        let wanted = page.entries.into_iter().filter(|(storage_key, _)| is_asked(storage_key));
        let states: Vec<_> = wanted
            .filter_map(|(storage_key, record)| Some((storage_key::parse_object(&storage_key)?.1, record)))
            .collect();
        let (count, keyspace) = (states.len(), storage_key::keyspace_of(&asked[0].storage_key));
        let give = Transfer::Give { op, keyspace, states };
        turn.counters.transfer_keys += count as u64;
        turn.counters.transfer_bytes += give.size_bytes() as u64;
        self.budget.spend(give.size_bytes() + count * KEY_COST_BYTES);
        send(turn, parcel.to, give);
        parcel.step = Step::Given { keys, until: parcel.patience(turn) };
        self.go_on(turn, place);
    }

    /// A receiver answers.
    pub(super) fn answered(&mut self, turn: &mut Turn, place: &Placement, from: NodeId, answer: Transfer) {
        let (Transfer::Wanted { op, .. } | Transfer::Taken { op } | Transfer::Unable { op }) = answer else {
            return;
        };
        let Some(tour) = &mut self.tour else { return };
        let Some(parcel) = tour.parcels.get_mut(&op).filter(|parcel| parcel.to == from) else { return };
        match (answer, parcel.step) {
            (Transfer::Wanted { wanted, .. }, Step::Offered { .. }) if wanted.len() == parcel.keys.len() => {
                let mut wanted = wanted.into_iter();
                parcel.keys.retain(|_| wanted.next() == Some(true));
                parcel.step = Step::Ready;
            }
            (Transfer::Taken { .. }, Step::Given { keys, .. }) => {
                parcel.keys.drain(..keys);
                (parcel.step, parcel.failures, tour.moved_at) = (Step::Ready, 0, turn.now);
            }
            (Transfer::Unable { .. }, Step::Offered { .. } | Step::Given { .. }) => parcel.fail(turn.now),
            _ => {}
        }
        self.go_on(turn, place);
    }
}
