//! Dropped keyspaces: how long each can be restored, and which ids must not be reused.
//!
//! The catalog keeps one entry for each name that was ever dropped, even after the name is reused, so that a
//! member that was offline learns which of its data is obsolete. `purge` removes that data.

use super::codec::{put_keyspace, put_revision, read_keyspace, read_revision};
use super::{Catalog, KEYSPACES_MAX, KeyspaceEntry, Revision};
use crate::base::id::{KeyspaceId, Millis};
use crate::base::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, BytesMut};
use std::collections::BTreeSet;

/// Maximum number of dropped names in the catalog.
pub const DROPPED_MAX: usize = 2 * KEYSPACES_MAX;
/// The maximum number of stored names. Truncation adds the names of live keyspaces, and each name may have had a
/// conflict log.
const STORED_MAX: usize = 2 * (DROPPED_MAX + KEYSPACES_MAX);
/// Maximum number of earlier keyspace ids that are remembered for one name.
const FORMER_IDS_MAX: usize = 1_024;

/// The most recently dropped keyspace of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// The keyspace's entry at the time of the drop.
    pub entry: KeyspaceEntry,
    /// When the restore window ends. 0 means that it has been closed and the keys are to be purged.
    pub until: Millis,
    /// Ids of earlier keyspaces with this name.
    pub former_ids: Vec<KeyspaceId>,
    /// The change that dropped the keyspace.
    pub revision: Revision,
}

impl Catalog {
    /// Returns the dropped keyspace of this name, if it can be restored at `now`.
    pub fn restorable(&self, name: &str, now: Millis) -> Option<&Dropped> {
        self.dropped.get(name).filter(|dropped| dropped.until > now && !self.keyspaces.contains_key(name))
    }

    /// Returns the dropped keyspaces whose keys are still kept.
    pub(crate) fn awaiting_purge(&self) -> impl Iterator<Item = &Dropped> {
        self.dropped.keys().filter_map(|name| self.restorable(name, Millis(0)))
    }

    /// Returns the keyspaces whose keys are kept: those in use, and dropped ones that can be restored.
    pub fn stored(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.keyspaces.values().chain(self.awaiting_purge().map(|dropped| &dropped.entry))
    }

    /// Returns the keyspaces whose data must be purged. This depends on no clock, because a decree ends the
    /// restore window.
    pub(crate) fn ids_to_purge(&self) -> BTreeSet<KeyspaceId> {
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

    /// Chooses the id of a new keyspace: the one derived from its name, or another if that was used before. A
    /// recovery may discard metadata versions whose keyspaces have left keys on disk, so each `generation` of
    /// the metadata log has its own ids.
    pub(crate) fn new_id(&self, name: &str, revision: Revision, generation: u64) -> KeyspaceId {
        // A revision counter is unique within a generation.
        let others = (0u64..)
            .map(|nth| KeyspaceEntry::id_of(&format!("{name}/{generation}/{}/{nth}", revision.counter)));
        let of_name =
            (generation == 1 && !self.dropped.contains_key(name)).then(|| KeyspaceEntry::id_of(name));
        let mut ids = of_name.into_iter().chain(others);
        ids.find(|id| self.user_of(*id).is_none()).expect("a catalog uses only a small fraction of all ids")
    }

    /// Returns the name of the keyspace that has or had this id.
    pub(crate) fn user_of(&self, id: KeyspaceId) -> Option<&str> {
        let live = self.keyspaces.values().find(|entry| entry.id == id).map(|entry| &entry.name);
        let is_its = |dropped: &&Dropped| dropped.entry.id == id || dropped.former_ids.contains(&id);
        live.or_else(|| self.dropped.values().find(is_its).map(|dropped| &dropped.entry.name))
            .map(String::as_str)
    }

    /// Builds the entry that records the drop of a keyspace.
    pub(crate) fn dropping(&self, entry: KeyspaceEntry, until: Millis, revision: Revision) -> Dropped {
        let before = self.dropped.get(&entry.name);
        let ids = before
            .into_iter()
            .flat_map(|before| [before.entry.id].into_iter().chain(before.former_ids.clone()));
        let mut former_ids: Vec<KeyspaceId> = ids.filter(|id| *id != entry.id).collect();
        former_ids.truncate(FORMER_IDS_MAX);
        Dropped { entry, until, former_ids, revision }
    }

    /// Encodes the ids that are not derived from names, and the dropped keyspaces.
    pub(super) fn put_dropped(&self, b: &mut BytesMut) {
        let others: Vec<_> = self.with_non_derived_ids().collect();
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
        for _ in 0..super::bounded(r.count(16, "dropped keyspaces")?, STORED_MAX, "dropped keyspaces")? {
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

    /// Returns whether [`Catalog::put_dropped`] has anything to encode.
    pub(super) fn has_dropped(&self) -> bool {
        !self.dropped.is_empty() || self.with_non_derived_ids().next().is_some()
    }

    fn with_non_derived_ids(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.keyspaces.values().filter(|entry| entry.id != KeyspaceEntry::id_of(&entry.name))
    }
}

fn read_id(r: &mut Reader) -> Result<KeyspaceId, Malformed> {
    match r.array("keyspace id").map(u32::from_be_bytes)? {
        0 => Err(Malformed("keyspace id")),
        id => Ok(KeyspaceId(id)),
    }
}
