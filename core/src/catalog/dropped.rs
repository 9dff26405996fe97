//! Keyspaces that were dropped: until when each can be restored, and the ids that no other keyspace gets.
//!
//! One entry for each name under which something was dropped; it stays, also when there is a keyspace of that name again, so that a member that
//! was away learns what it holds for nobody. In: entries of the catalog. Out: ids whose keys are to go, ids for new keyspaces. Absent: how the
//! keys go (`purge`).

use super::codec::{put_keyspace, put_revision, read_keyspace, read_revision};
use super::{Catalog, KEYSPACES_MAX, KeyspaceEntry, Revision};
use crate::id::{KeyspaceId, Millis};
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};
use std::collections::BTreeSet;

/// Names under which something was dropped.
pub const DROPPED_MAX: usize = 2 * KEYSPACES_MAX;
/// Ids of earlier keyspaces of one name that are remembered.
const FORMER_IDS_MAX: usize = 1_024;

/// The keyspace of a name that was dropped last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// As it was.
    pub entry: KeyspaceEntry,
    /// From then on it cannot be restored. 0: its keys go.
    pub until: Millis,
    /// Ids of those that had the name before it.
    pub former_ids: Vec<KeyspaceId>,
    /// Of the drop.
    pub revision: Revision,
}

impl Catalog {
    /// The keyspace of this name that can be restored at `now`.
    pub fn restorable(&self, name: &str, now: Millis) -> Option<&Dropped> {
        self.dropped.get(name).filter(|dropped| dropped.until > now && !self.keyspaces.contains_key(name))
    }

    /// Dropped keyspaces whose keys are still kept.
    pub(crate) fn undecided(&self) -> impl Iterator<Item = &Dropped> {
        self.dropped.keys().filter_map(|name| self.restorable(name, Millis(0)))
    }

    /// Keyspaces whose keys are kept: those in use, and dropped ones that can be restored.
    pub(crate) fn stored(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.keyspaces.values().chain(self.undecided().map(|dropped| &dropped.entry))
    }

    /// Keyspaces of which nothing is to be left. No clock has a part in that: a decree ends the time to restore a keyspace.
    pub(crate) fn gone(&self) -> BTreeSet<KeyspaceId> {
        let mut gone = BTreeSet::new();
        for (name, dropped) in &self.dropped {
            gone.extend(&dropped.former_ids);
            let is_restored = self.keyspaces.get(name).is_some_and(|entry| entry.id == dropped.entry.id);
            if !is_restored && self.restorable(name, Millis(0)).is_none() {
                gone.insert(dropped.entry.id);
            }
        }
        gone
    }

    /// The id of a new keyspace: that of its name, or another one where that was used before. A recovery may discard versions whose
    /// keyspaces have left keys on the disks, so each `generation` of the chain has ids of its own.
    pub(crate) fn new_id(&self, name: &str, revision: Revision, generation: u64) -> KeyspaceId {
        // A counter comes once in a generation.
        let others = (0u64..)
            .map(|nth| KeyspaceEntry::id_of(&format!("{name}/{generation}/{}/{nth}", revision.counter)));
        let of_name =
            (generation == 1 && !self.dropped.contains_key(name)).then(|| KeyspaceEntry::id_of(name));
        let mut ids = of_name.into_iter().chain(others);
        ids.find(|id| self.user_of(*id).is_none()).expect("a catalog has far fewer ids than there are")
    }

    /// The name under which an id was used already.
    pub(crate) fn user_of(&self, id: KeyspaceId) -> Option<&str> {
        let live = self.keyspaces.values().find(|entry| entry.id == id).map(|entry| &entry.name);
        let is_its = |dropped: &&Dropped| dropped.entry.id == id || dropped.former_ids.contains(&id);
        live.or_else(|| self.dropped.values().find(is_its).map(|dropped| &dropped.entry.name))
            .map(String::as_str)
    }

    /// What becomes of a keyspace's name when it is dropped.
    pub(crate) fn dropping(&self, entry: KeyspaceEntry, until: Millis, revision: Revision) -> Dropped {
        let before = self.dropped.get(&entry.name);
        let ids = before
            .into_iter()
            .flat_map(|before| [before.entry.id].into_iter().chain(before.former_ids.clone()));
        let mut former_ids: Vec<KeyspaceId> = ids.filter(|id| *id != entry.id).collect();
        former_ids.truncate(FORMER_IDS_MAX);
        Dropped { entry, until, former_ids, revision }
    }

    /// Ids that do not follow from names, and what was dropped.
    pub(super) fn put_dropped(&self, b: &mut BytesMut) {
        let others: Vec<_> = self.with_ids_of_their_own().collect();
        b.varint(others.len() as u64);
        for entry in others {
            b.bytes(entry.name.as_bytes());
            b.put_u32(entry.id.0);
        }
        b.varint(self.dropped.len() as u64);
        for Dropped { entry, until, former_ids, revision } in self.dropped.values() {
            put_keyspace(b, entry);
            b.put_u32(entry.id.0);
            b.varint(until.0);
            b.varint(former_ids.len() as u64);
            former_ids.iter().for_each(|id| b.put_u32(id.0));
            put_revision(b, *revision);
        }
    }

    pub(super) fn read_dropped(&mut self, r: &mut Reader) -> Result<(), Malformed> {
        for _ in 0..super::bounded(r.count(5, "ids")?, DROPPED_MAX, "ids")? {
            let name = r.string("keyspace name")?;
            let id = read_id(r)?;
            self.keyspaces.get_mut(&name).ok_or(Malformed("id of no keyspace"))?.id = id;
        }
        for _ in 0..super::bounded(r.count(16, "dropped keyspaces")?, DROPPED_MAX, "dropped keyspaces")? {
            let mut entry = read_keyspace(r)?;
            entry.id = read_id(r)?;
            let until = Millis(r.varint("dropped until")?);
            let count = super::bounded(r.count(4, "former ids")?, FORMER_IDS_MAX, "former ids")?;
            let former_ids = (0..count).map(|_| read_id(r)).collect::<Result<_, _>>()?;
            let revision = read_revision(r)?;
            self.dropped.insert(entry.name.clone(), Dropped { entry, until, former_ids, revision });
        }
        Ok(())
    }

    /// Whether there is anything that [`Catalog::put_dropped`] would say.
    pub(super) fn has_dropped(&self) -> bool {
        !self.dropped.is_empty() || self.with_ids_of_their_own().next().is_some()
    }

    fn with_ids_of_their_own(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.keyspaces.values().filter(|entry| entry.id != KeyspaceEntry::id_of(&entry.name))
    }
}

fn read_id(r: &mut Reader) -> Result<KeyspaceId, Malformed> {
    match r.array("keyspace id").map(u32::from_be_bytes)? {
        0 => Err(Malformed("keyspace id")),
        id => Ok(KeyspaceId(id)),
    }
}
