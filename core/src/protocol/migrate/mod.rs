//! Converts the records of format 1 (release 0.1.0), and recognizes formats that this release does
//! not know.
//!
//! | Record | Format | Migration |
//! |---|---|---|
//! | catalog | 1 | Becomes the first [`Metadata`]. A copy stays until the cluster has agreed on its entries. |
//! | built-in plugins | not stored | Those that keyspaces use are stored as pushed plugins, so that they merge as before. |
//! | members | 1 | Rewritten. Forgotten disks move to the layout. |
//! | leaves | 1 | Marked stale in lattice keyspaces, where a key's digest covers more fields. |
//! | identity, keys, hints, modules, contexts | | Read as they are. |
//!
//! The caller first marks the leaves, in any number of batches, and then writes [`Migration::finish`] as one
//! synced batch. A crash before that batch leaves the catalog as it was, so the next start repeats the
//! migration.

mod formats;
mod old_records;

pub use formats::{UnknownFormat, check_formats, checked_keys, unfinalized_layout};

use crate::base::id::{DiskId, KeyspaceId, NodeId};
use crate::base::record::{Record, WriteOp};
use crate::base::ring::TokenFunction;
use crate::base::wire::{Malformed, Reader};
use crate::model::catalog::{Catalog, PluginEntry};
use crate::model::config::Member;
use crate::model::layout::{Layout, Ledger, Metadata};
use crate::model::leaf::LeafRecord;
use crate::model::storage_key;
use crate::model::version::Kind;
use bytes::{Bytes, BytesMut};
use old_records::OldMembers;
use std::collections::BTreeSet;

/// The format of the identity record that goes with a catalog of format 1.
const OLD_IDENTITY_FORMAT: u8 = 3;
/// Higher than the version that an empty disk derives, so that an empty disk adopts the migrated metadata.
const FIRST_VERSION: u64 = 2;

/// The node's own records, as read at startup.
pub struct Stored {
    /// The identity record, or `None` if it is missing or damaged.
    pub identity: Option<Record>,
    /// The record at the metadata key, or `None` if it is missing or damaged.
    pub catalog: Option<Record>,
    /// The catalog cannot be read from the disk, and must come from another member.
    pub catalog_is_damaged: bool,
    /// The record of all members, or `None` if it is missing or damaged.
    pub members: Option<Record>,
}

/// The migration of one node's data.
pub struct Migration {
    /// The catalog to convert, if there is one.
    catalog: Option<Catalog>,
    members: Option<OldMembers>,
    /// Keyspaces whose leaves stay valid.
    without_lattices: BTreeSet<KeyspaceId>,
}

impl Migration {
    /// Returns the migration that these records need, if any.
    pub fn of(stored: Stored) -> Result<Option<Migration>, Malformed> {
        let identity_format = stored.identity.and_then(|record| record.head.first().copied());
        let has_old_identity = identity_format.is_some_and(|format| format <= OLD_IDENTITY_FORMAT);
        let catalog = match stored.catalog {
            Some(record) if old_records::is_old(&record) => Some(old_records::catalog(record.body)?),
            _ if !has_old_identity => return Ok(None),
            // This node never heard of a keyspace. It still needs the token function of its cluster.
            None if !stored.catalog_is_damaged => Some(Catalog::default()),
            _ => None,
        };
        let members = stored.members.filter(old_records::is_old);
        let members = members.map(|record| old_records::members(record.body)).transpose()?;
        let keyspaces = catalog.iter().flat_map(|catalog| catalog.keyspaces.values());
        let without_lattices = keyspaces
            .filter(|entry| entry.settings.policy.kind() != Kind::Lattice)
            .map(|entry| entry.id)
            .collect();
        Ok(Some(Migration { catalog, members, without_lattices }))
    }

    /// Returns whether every peer that the disk has stored is one of `members`, and none is `this` node.
    ///
    /// Format 1 stores neither the disk's owner nor the members, so the configuration at this start
    /// decides both permanently.
    pub fn fits(&self, this: NodeId, members: &[Member]) -> bool {
        let mut peers = self.members.iter().flat_map(|old| old.remembered.members.keys());
        peers.all(|peer| *peer != this && members.iter().any(|member| member.ring.id == *peer))
    }

    /// Returns the write that marks the leaf at this storage key as stale, if its sum is not valid in this
    /// release.
    pub fn mark_stale(&self, key: Bytes) -> Option<WriteOp> {
        let (keyspace, _) = storage_key::parse_leaf(&key)?;
        let stale = LeafRecord { stale: true, ..LeafRecord::default() };
        (!self.without_lattices.contains(&keyspace)).then(|| WriteOp::Put { key, record: stale.record() })
    }

    /// Returns the batch that completes the migration. `built_in` holds the plugins of release 0.1.0,
    /// each with its module.
    pub fn finish(
        self,
        members: &[Member],
        disk: DiskId,
        built_in: Vec<(PluginEntry, Bytes)>,
    ) -> Vec<WriteOp> {
        let put = |key, body| WriteOp::Put { key, record: Record { head: Bytes::new(), body } };
        let mut ops = Vec::new();
        ops.extend(self.members.iter().map(|old| put(storage_key::members(), old.remembered.encode())));
        let Some(mut catalog) = self.catalog else { return ops };
        for (entry, module) in built_in {
            if catalog.users(entry.hash).next().is_some() {
                ops.push(put(storage_key::module(entry.hash), module));
                catalog.plugins.insert((entry.hash, entry.name.clone()), entry);
            }
        }
        // Nodes may have stored different catalogs. The head covers only the members, so all nodes start the
        // same metadata log, and each then proposes its own entries (see
        // `MetadataService::plan_inheritance`).
        let mut first =
            Metadata::first(Layout::first(members, TokenFunction::EqualParts), Catalog::default());
        (first.head.version, first.catalog) = (FIRST_VERSION, catalog);
        let forgotten = self.members.into_iter().flat_map(|old| old.forgotten);
        first.layout.lost = forgotten.filter(|(node, _)| first.layout.has(*node)).collect();
        let mut copy = BytesMut::new();
        first.put(&mut copy);
        ops.push(put(storage_key::inherited(), copy.freeze()));
        ops.extend(Ledger::new(first, disk).full_write());
        ops
    }
}

/// Decodes the record at [`storage_key::inherited`], for `Node::inherit`.
pub fn inherited(record: Record) -> Result<Metadata, Malformed> {
    let mut reader = Reader::new(record.body);
    let metadata = Metadata::read(&mut reader)?;
    reader.end("inherited metadata")?;
    Ok(metadata)
}

#[cfg(test)]
mod migrate_test;
#[cfg(test)]
mod protocol_5_test;
#[cfg(test)]
mod protocol_6_test;
#[cfg(test)]
mod protocol_7_test;
