//! A fallback replica's state of a key, which is the join of the hints that it stores for the key's current and former
//! primaries.
//!
//! The result goes to a read that this node coordinates, to a peer's read, or to an active key.

use super::{Action, HintId, Hints, Task, record};
use crate::base::id::{NodeId, OpId};
use crate::cluster::placement::Placement;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::model::version::{Digest, KeyState, codec};
use crate::protocol::event::{Effect, Record, StorageFailure};
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// The recipient of a gathered state.
pub(crate) enum Recipient {
    /// An active key, by its key in the replica's map.
    Active(Bytes),
    /// A read that this node coordinates.
    Read(OpId),
    /// A peer's read.
    Peer { to: NodeId, op: OpId, unless: Option<Digest> },
}

/// The reads of one key's hints that are in progress.
pub(super) struct Gather {
    left: usize,
    state: KeyState,
    failed: Option<String>,
    wanted: Recipient,
    object: Bytes,
}

/// Returns the key under which a fallback replica's copy is active. It never equals an object's storage key.
pub(crate) fn fallback_key(target: &Target, primaries: &[NodeId]) -> Bytes {
    storage_key::hint(primaries.first().copied().unwrap_or(NodeId(0)), &target.storage_key)
}

impl Hints {
    /// Reads and joins the hints of a key. A node that is handing over its former keys may still have a copy too.
    pub(crate) fn gather(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        target: &Target,
        wanted: Recipient,
    ) {
        let primaries = place.replica_map(&target.entry).primaries(target.token);
        let gather = ctx.op();
        let state = KeyState::empty(target.entry.settings.policy.kind());
        let object = target.storage_key.clone();
        let active = fallback_key(target, primaries);
        if !matches!(wanted, Recipient::Active(_))
            && let Some(loaded) = place.copies.state(&active).cloned()
        {
            return self.actions.push(Action::Gathered(wanted, Ok(loaded)));
        }
        let id = HintId::of(&object);
        let former = self.stores.iter().filter(|(node, store)| !primaries.contains(node) && store.holds(id));
        let targets = primaries.iter().chain(former.map(|(node, _)| node));
        let mut keys = Vec::from_iter(targets.map(|node| storage_key::hint(*node, &object)));
        keys.extend(place.members.is_handing_over.then(|| object.clone()));
        self.gathers.insert(gather, Gather { left: keys.len(), state, failed: None, wanted, object });
        for key in keys {
            let ticket = self.tasks.ticket(ctx, Task::Part { gather, is_hint: storage_key::is_hint(&key) });
            ctx.effects.push(Effect::Read { ticket, key });
        }
    }

    /// Joins one hint or copy that was read, and reports the result after the last one.
    pub(super) fn part_read(
        &mut self,
        ctx: &mut StepContext,
        gather: OpId,
        is_hint: bool,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        let Some(entry) = self.gathers.get_mut(&gather) else { return };
        entry.left -= 1;
        let part = match result {
            // A damaged copy must not keep the hints from being used.
            copy if !is_hint => {
                Ok(copy.ok().flatten().and_then(|it| codec::state(&it).ok()).map(KeyState::without_consensus))
            }
            Ok(None) => Ok(None),
            Ok(Some(record)) => record::hint(&record)
                .and_then(|hint| hint.state.map(|state| codec::state(&state)).transpose())
                .map_err(|malformed| malformed.to_string()),
            Err(StorageFailure::Corrupt(reason) | StorageFailure::Failed(reason)) => Err(reason),
            Err(StorageFailure::Overloaded) => Err("the disk is overloaded".to_owned()),
        };
        match part {
            Ok(None) => {}
            // A reused dot is reported when the state is received.
            Ok(Some(state)) if state.kind() == entry.state.kind() => drop(entry.state.sync(&state)),
            Ok(Some(_)) => entry.failed = Some("hint does not match the keyspace's policy".to_owned()),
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
                ctx.corrupt_record(object, reason.clone());
                Err(reason)
            }
        };
        self.actions.push(Action::Gathered(wanted, result));
    }
}
