//! A stand-in's view of a key: the join of the hints that it keeps for the key's primaries.
//!
//! In: a key, and who wants to know. Out: that state, to a coordinator's read, a peer, or an active
//! key. Absent: who asks a stand-in, and when.

use super::{Ask, Hints, Task, record};
use crate::event::{Effect, Record, StorageFailure};
use crate::id::{NodeId, OpId};
use crate::placement::Placement;
use crate::storage_key;
use crate::target::Target;
use crate::turn::Turn;
use crate::version::{Digest, KeyState, codec};
use bytes::Bytes;

/// Who wants the state.
pub(crate) enum Recipient {
    /// An active key, by its name in that map.
    Active(Bytes),
    /// A read that this node coordinates.
    Read(OpId),
    /// A peer's read.
    Peer { to: NodeId, op: OpId, unless: Option<Digest> },
}

/// Hints being read.
pub(super) struct Gather {
    left: usize,
    state: KeyState,
    failed: Option<String>,
    wanted: Recipient,
    object: Bytes,
}

/// The name under which a stand-in's copy of a key is active: no object's.
pub(crate) fn stand_in_key(target: &Target, primaries: &[NodeId]) -> Bytes {
    storage_key::hint(primaries.first().copied().unwrap_or(NodeId(0)), &target.storage_key)
}

impl Hints {
    /// Reads what is kept of a key as hints.
    pub(crate) fn gather(&mut self, turn: &mut Turn, place: &Placement, target: &Target, wanted: Recipient) {
        let primaries = place.ring.primaries(target.token, target.n());
        let gather = turn.op();
        let state = KeyState::empty(target.entry.settings.policy.kind());
        let object = target.storage_key.clone();
        let active = stand_in_key(target, primaries);
        if !matches!(wanted, Recipient::Active(_))
            && let Some(loaded) = place.copies.state(&active).cloned()
        {
            return self.asks.push(Ask::Gathered(wanted, Ok(loaded)));
        }
        let left = primaries.len();
        self.gathers.insert(gather, Gather { left, state, failed: None, wanted, object });
        for &primary in primaries.iter() {
            let ticket = self.tasks.ticket(turn, Task::Part(gather));
            turn.effects.push(Effect::Read { ticket, key: storage_key::hint(primary, &target.storage_key) });
        }
    }

    /// A hint of them has been read.
    pub(super) fn part_read(
        &mut self,
        turn: &mut Turn,
        gather: OpId,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(entry) = self.gathers.get_mut(&gather) else { return };
        entry.left -= 1;
        let part = match result {
            Ok(None) => Ok(None),
            Ok(Some(record)) => record::hint(&record)
                .and_then(|hint| hint.state.map(|state| codec::state(&state)).transpose())
                .map_err(|malformed| malformed.to_string()),
            Err(StorageFailure::Corrupt(reason) | StorageFailure::Failed(reason)) => Err(reason),
            Err(StorageFailure::Overloaded) => Err("the disk is overloaded".to_owned()),
        };
        match part {
            Ok(None) => {}
            // A reused dot is reported where it comes in.
            Ok(Some(state)) if state.kind() == entry.state.kind() => drop(entry.state.sync(&state)),
            Ok(Some(_)) => entry.failed = Some("a hint is of another kind of keyspace".to_owned()),
            Err(reason) => entry.failed = Some(reason),
        }
        if entry.left > 0 {
            return;
        }
        let Some(Gather { state, failed, wanted, object, .. }) = self.gathers.remove(&gather) else {
            return;
        };
        let result = match failed {
            None => Ok(state),
            Some(reason) => {
                turn.corrupt_record(object, reason.clone());
                Err(reason)
            }
        };
        self.asks.push(Ask::Gathered(wanted, result));
    }
}
