//! Decides whether this release may open a data directory, and migrates one of format 1.
//!
//! [`merganser_core::protocol::migrate`] decides what to write. This module reads the records and writes the batches.

use crate::base::config::{Config, Member};
use crate::base::error::{Error, unknown_format};
use crate::cluster::addresses::AddressBook;
use crate::cluster::roster::Roster;
use crate::net::tls::Tls;
use crate::node::{peers, resolve, store};
use bytes::Bytes;
use merganser_core::base::id::{NodeId, PluginHash};
use merganser_core::model::boot::Identity;
use merganser_core::model::catalog::{PluginEntry, Revision};
use merganser_core::model::storage_key;
use merganser_core::model::version::Stamp;
use merganser_core::protocol::migrate::{Migration, Stored, check_formats, unfinalized_layout};
use merganser_plugin_host::BuiltIn;
use merganser_storage::{Db, Durability, PageRequest, Record};
use std::collections::BTreeMap;

/// Number of Merkle leaves that one batch marks as stale.
const LEAVES_PER_BATCH: usize = if cfg!(test) { 16 } else { 16_384 };

/// Refuses a directory whose own records have an unknown format, or whose cluster must stop before it is upgraded and
/// has not. Storage has not changed a file yet.
pub(crate) fn check(
    config: &Config,
    tls: Option<&Tls>,
    records: BTreeMap<Bytes, Record>,
) -> Result<(), Error> {
    let records = records.into_iter().map(|(key, record)| (key, store::to_core(record))).collect();
    check_formats(&records).map_err(|unknown| unknown_format(config, unknown))?;
    let Some(layout) = unfinalized_layout(&records, &config.core_members()) else { return Ok(()) };
    let addresses = AddressBook::open(config, Some(&config.storage.dir));
    let roster = Roster::new(config, &layout, &layout.ring(), &addresses.all());
    match peers::find_earlier_release(config, roster, tls)? {
        Some(Member { name, peer_address, .. }) => {
            Err(Error::CannotRoll { member: name, address: peer_address })
        }
        None => Ok(()),
    }
}

/// Migrates the database if 0.1.0 wrote it. It is safe to run again after a crash at any point.
pub(crate) fn run(config: &Config, db: &Db, renewed: &Identity) -> Result<(), Error> {
    let (catalog, catalog_is_damaged) = read(db, storage_key::metadata())?;
    let (identity, members) = (read(db, storage_key::identity())?.0, read(db, storage_key::members())?.0);
    let migration = Migration::of(Stored { identity, catalog, catalog_is_damaged, members });
    let Some(migration) = migration.map_err(|error| unknown_format(config, error))? else {
        return Ok(());
    };
    let members = config.core_members();
    if !migration.fits(NodeId::from_name(&config.node.name), &members) {
        return Err(Error::NotMigrated { dir: config.storage.dir.clone() });
    }
    tracing::info!(from = "0.1.0", "migrating");
    mark_leaves(db, &migration)?;
    let built_in = merganser_plugin_host::built_in_of_0_1_0().iter().map(as_pushed).collect();
    let mut ops = migration.finish(&members, renewed.disk, built_in);
    // An old identity record triggers the migration, so it must be replaced in the same batch.
    ops.push(renewed.op(false));
    db.write(ops.into_iter().map(store::op).collect(), Durability::Sync)?;
    tracing::info!(from = "0.1.0", "migrated");
    Ok(())
}

/// Reads a record, and returns whether it is damaged. The boot that follows reports the damage.
fn read(db: &Db, key: Bytes) -> Result<(Option<merganser_core::protocol::event::Record>, bool), Error> {
    match db.get(&key) {
        Ok(record) => Ok((record.map(store::to_core), false)),
        Err(merganser_storage::Error::Corruption { .. }) => Ok((None, true)),
        Err(error) => Err(error.into()),
    }
}

fn mark_leaves(db: &Db, migration: &Migration) -> Result<(), Error> {
    let (first, to) = storage_key::leaves();
    let mut next = Some(first);
    while let Some(from) = next {
        let page = db.page(&PageRequest {
            from,
            to: to.clone(),
            records_max: LEAVES_PER_BATCH,
            bytes_max: usize::MAX,
            heads_only: true,
            backwards: false,
            above_damage: false,
        })?;
        let stale = page.entries.into_iter().filter_map(|(key, _)| migration.mark_stale(key));
        let ops: Vec<_> = stale.map(store::op).collect();
        if !ops.is_empty() {
            db.write(ops, Durability::Sync)?;
        }
        next = page.next;
    }
    Ok(())
}

/// Returns an old built-in plugin as an uploaded one. The entry is the same on every node, and its suffix
/// leaves the plain name to the current built-in plugin.
fn as_pushed(plugin: &BuiltIn) -> (PluginEntry, Bytes) {
    let entry = PluginEntry {
        hash: PluginHash(plugin.hash.0),
        name: format!("{}-7e2c27e", plugin.name),
        version: "0.1.0".into(),
        // The name and the summary are stored, and must equal those that earlier releases gave the entry.
        summary: format!("the built-in {} of release 7e2c27e", plugin.name),
        world: resolve::world(plugin.world),
        size_bytes: plugin.wasm.len() as u64,
        built_in: false,
        removed: false,
        revision: Revision { counter: 0, stamp: Stamp::default(), node: NodeId(0) },
        law_check: None,
    };
    (entry, Bytes::from_static(plugin.wasm))
}

#[cfg(test)]
#[path = "migrate_test.rs"]
mod tests;
