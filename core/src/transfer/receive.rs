//! The side that is given keys. It keeps nothing between two questions, and answers only for what is durable.
//!
//! A source removes its copy on this node's word, so the word holds whatever the keyspace's durability is. In: offers and states, never
//! trusted. Out: answers; states, to be taken in as replication takes them. Absent: the giving side (`parcel`).

use super::parcel::send;
use super::{Ask, Task, Transfer, Transfers};
use crate::event::{Durability, Record, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::message::transfer::KEYS_MAX;
use crate::placement::Placement;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{PageSize, Turn};
use crate::version::{Digest, codec};
use bytes::Bytes;

/// Offers, and messages with states, that are at work at once.
const UNDER_WAY_MAX: usize = 128;
/// The heads of a page in bytes.
const PAGE_BYTES: usize = 256 << 10;

/// Who asks, and under which number.
type Asker = (NodeId, OpId);

/// An offer, while own heads are read.
pub(super) struct Comparison {
    asker: Asker,
    keys: Vec<(Bytes, Digest)>,
    /// Of the first keys, as far as they were looked for.
    wanted: Vec<bool>,
}

/// The states of one message, while they are stored.
pub(super) struct Intake {
    asker: Asker,
    left: usize,
    is_ok: bool,
    durability: Durability,
}

impl Transfers {
    pub(super) fn offered(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        asker: Asker,
        keyspace: KeyspaceId,
        keys: Vec<(Bytes, Digest)>,
    ) {
        let is_sound = keys.is_sorted_by(|one, next| one.0 < next.0)
            && keys
                .iter()
                .all(|(key, _)| storage_key::parse_object(key).is_some_and(|(of, _)| of == keyspace));
        if !is_sound || place.keyspaces.by_id(keyspace).is_none() || self.comparisons >= UNDER_WAY_MAX {
            return send(turn, asker.0, Transfer::Unable { op: asker.1 });
        }
        self.comparisons += 1;
        self.compare(turn, Comparison { asker, keys, wanted: Vec::new() });
    }

    /// Reads own heads from the first key on that was not looked for, or answers.
    fn compare(&mut self, turn: &mut Turn, comparison: Comparison) {
        if let (Some((first, _)), Some((last, _))) =
            (comparison.keys.get(comparison.wanted.len()), comparison.keys.last())
        {
            let range = (first.clone(), storage_key::after(last));
            return self.tasks.scan(
                turn,
                Task::Compare(comparison),
                range,
                PageSize::heads(KEYS_MAX, PAGE_BYTES),
            );
        }
        self.comparisons -= 1;
        let Comparison { asker: (to, op), wanted, .. } = comparison;
        match wanted.contains(&false) {
            true => self.after_barrier(turn, Task::Answer(to, op, Transfer::Wanted { op, wanted })),
            false => send(turn, to, Transfer::Wanted { op, wanted }),
        }
    }

    pub(super) fn compared(
        &mut self,
        turn: &mut Turn,
        mut comparison: Comparison,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Ok(page) = result else {
            self.comparisons -= 1;
            return send(turn, comparison.asker.0, Transfer::Unable { op: comparison.asker.1 });
        };
        let own_digest = |storage_key: &Bytes| {
            let at = page.entries.binary_search_by(|(key, _)| key.cmp(storage_key)).ok()?;
            codec::outline(&page.entries[at].1.head).ok().map(|state| state.digest())
        };
        let keys = &comparison.keys[comparison.wanted.len()..];
        let looked_for =
            page.next.as_ref().map_or(keys.len(), |next| keys.partition_point(|(key, _)| key < next).max(1));
        comparison
            .wanted
            .extend(keys[..looked_for].iter().map(|(key, digest)| own_digest(key) != Some(*digest)));
        self.compare(turn, comparison);
    }

    pub(super) fn given(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        asker: Asker,
        keyspace: KeyspaceId,
        states: Vec<(Bytes, Record)>,
    ) {
        let Some(entry) = place.keyspaces.by_id(keyspace).filter(|_| self.intakes.len() < UNDER_WAY_MAX)
        else {
            return send(turn, asker.0, Transfer::Unable { op: asker.1 });
        };
        let (intake, durability) = (turn.op(), entry.settings.durability);
        // One more than there are, until all have been handed on.
        self.intakes.insert(intake, Intake { asker, left: states.len() + 1, is_ok: true, durability });
        for (key, record) in states {
            match codec::state(&record)
                .ok()
                .filter(|state| state.kind() == entry.settings.policy.kind() && !key.is_empty())
            {
                Some(state) => self.asks.push(Ask::TakeIn {
                    target: Target::new(entry.clone(), &key),
                    state,
                    record,
                    intake,
                }),
                // Nobody can do anything with such a record, and asking for it again would hold the change up for ever.
                None => {
                    turn.counters.corrupt_records += 1;
                    self.taken(turn, intake, true);
                }
            }
        }
        self.taken(turn, intake, true);
    }

    /// One state of a message is stored, or will not be.
    pub(crate) fn taken(&mut self, turn: &mut Turn, id: OpId, is_ok: bool) {
        let Some(intake) = self.intakes.get_mut(&id) else { return };
        (intake.left, intake.is_ok) = (intake.left - 1, intake.is_ok && is_ok);
        if intake.left > 0 {
            return;
        }
        let Some(Intake { asker: (to, op), is_ok, durability, .. }) = self.intakes.remove(&id) else {
            return;
        };
        match (is_ok, durability) {
            (false, _) => send(turn, to, Transfer::Unable { op }),
            (true, Durability::Sync) => send(turn, to, Transfer::Taken { op }),
            (true, _) => self.after_barrier(turn, Task::Answer(to, op, Transfer::Taken { op })),
        }
    }
}
