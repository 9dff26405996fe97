//! The catalog: keyspaces with their policies, plugins, principals with their rights, and what holds for all.
//!
//! The catalog is a part of each document of the chain (`layout`). A decree holds a catalog of only the entries that change. A
//! plugin's name is an entry that points to the hash of its bytes: several names may point to one hash. In: the entries of decrees. Out: the
//! settings by which keys are read and written. Absent: modules' bytes, which travel on their own; who agreed to a change (`keyspaces`).

mod basics;
mod change;
pub(crate) mod codec;
mod context_keys;
mod dropped;
mod principal;
mod revision;
mod settings;

pub use basics::{Basics, CONTEXT_KEYS_MAX, ContextKey, Protocol};
pub use change::Change;
pub use dropped::{DROPPED_MAX, Dropped};
pub use principal::{
    ANYONE, FIRST_OPERATOR, GRANTS_MAX, Grant, MissingRight, NoGrant, PRINCIPALS_MAX, Principal, Principals,
    Right, Scope, TOKENS_MAX, Token, TokenHash,
};
pub use revision::Revision;
pub use settings::{
    DeleteSemantics, N_MAX, OnUnvalidated, PLUGIN_BUDGET_MAX, PLUGIN_CONFIG_BYTES_MAX, PluginRef, Policy,
    SIBLINGS_MAX_DEFAULT, Settings, TTL_MS_MAX, WRITE_BACK_DELAY_MS_DEFAULT, WRITE_BACK_DELAY_MS_MAX,
};

use crate::id::{DiskId, KeyspaceId, NodeId, PluginHash};
use crate::plugin::World;
use crate::wire::{Malformed, Reader, Writer};
use bytes::{BufMut, Bytes, BytesMut};
use codec::{put_keyspace, put_plugin, put_principals, read_keyspace, read_plugin, read_principals};
use std::collections::{BTreeMap, BTreeSet};

/// Most keyspaces of a cluster.
pub const KEYSPACES_MAX: usize = 16_384;
/// Most modules that are pushed and not removed.
pub const PLUGINS_MAX: usize = 1_000;
/// What they may weigh together: every node keeps them on its disk and in its memory, and what they compile to besides.
pub const PLUGIN_BYTES_MAX: u64 = 128 << 20;
/// Modules that a keyspace used before and may go back to.
pub const FORMER_PLUGINS_MAX: usize = 4;
/// Largest document in bytes: it is one record of a disk, and one message to a peer.
pub const CATALOG_BYTES_MAX: usize = 32 << 20;
/// Counters of revisions end here, so that there is always one above.
pub(crate) const COUNTER_MAX: u64 = 1 << 62;
/// Of a document that [`Protocol::OLDEST`] reads,
const FORMAT_OLDEST: u8 = 3;
/// and of one with more in it.
const FORMAT: u8 = 4;

/// A keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceEntry {
    /// For storage keys and tokens; follows from the name.
    pub id: KeyspaceId,
    /// For people and requests.
    pub name: String,
    /// Its settings.
    pub settings: Settings,
    /// Raised with each change of policy or plugin configuration.
    pub epoch: u64,
    /// Modules of its policies before this one, newest first: they are kept, so that it can go back.
    pub former: Vec<PluginRef>,
    /// Of this entry.
    pub revision: Revision,
}

impl KeyspaceEntry {
    /// The id of a keyspace of this name: never 0, which is the node's own.
    pub fn id_of(name: &str) -> KeyspaceId {
        let hash = blake3::hash(name.as_bytes());
        let mut first = [0; 4];
        first.copy_from_slice(&hash.as_bytes()[..4]);
        KeyspaceId(u32::from_be_bytes(first).max(1))
    }

    /// Whether a stored keyspace may have this name. Release 7e2c27e also allowed dots alone, and a leading hyphen.
    fn is_stored_name(name: &str) -> bool {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.');
        (1..=64).contains(&name.len()) && name.chars().all(allowed)
    }

    /// What is wrong with a name, if anything.
    pub fn check_name(name: &str) -> Result<(), String> {
        let is_dots = name.chars().all(|c| c == '.');
        if !KeyspaceEntry::is_stored_name(name) || is_dots || name.starts_with('-') {
            return Err("must be 1 to 64 of a-z 0-9 - _ ., not dots alone, and not begin with -".into());
        }
        Ok(())
    }
}

/// A name under which a plugin was pushed, and what it points to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginEntry {
    /// BLAKE3 of its bytes.
    pub hash: PluginHash,
    /// Under which it was pushed.
    pub name: String,
    /// Its own word for its version.
    pub version: String,
    /// One line.
    pub summary: String,
    /// Which contract.
    pub world: World,
    /// Of its bytes.
    pub size_bytes: u64,
    /// Shipped with every node, in no catalog document.
    pub built_in: bool,
    /// Forgotten.
    pub removed: bool,
    /// Of this entry.
    pub revision: Revision,
}

/// Names a document of the chain, and with it a catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CatalogDigest(pub [u8; 16]);

impl CatalogDigest {
    /// Of a document's bytes.
    pub(crate) fn of(bytes: &[u8]) -> CatalogDigest {
        let mut digest = [0; 16];
        digest.copy_from_slice(&blake3::hash(bytes).as_bytes()[..16]);
        CatalogDigest(digest)
    }
}

/// The disk that a catalog from before the chain names as lost, with the counter of that revision.
#[derive(Clone, Copy)]
pub(crate) struct Lost {
    pub(crate) counter: u64,
    pub(crate) node: NodeId,
    pub(crate) disk: DiskId,
}

/// All that operators have set. Built-in plugins are not in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// By name.
    pub keyspaces: BTreeMap<String, KeyspaceEntry>,
    /// By hash and name, removed ones included.
    pub plugins: BTreeMap<(PluginHash, String), PluginEntry>,
    /// Who may do what. None: nobody has said yet, and everybody may do everything.
    pub principals: Option<Principals>,
    /// What holds for the cluster as a whole. None: it was not finalized.
    pub basics: Option<Basics>,
    /// By name, what was dropped last under it.
    pub dropped: BTreeMap<String, Dropped>,
}

impl PluginEntry {
    /// What is wrong with a plugin's name, if anything: as a keyspace's, and no name may pass for a hash.
    pub fn check_name(name: &str) -> Result<(), String> {
        KeyspaceEntry::check_name(name)?;
        match name.len() == 64 && name.chars().all(|c| c.is_ascii_hexdigit()) {
            true => Err("must not look like a hash".into()),
            false => Ok(()),
        }
    }
}

impl Catalog {
    /// Adds or replaces these entries. A name that they drop and do not create again has no keyspace afterwards.
    pub(crate) fn apply(&mut self, entries: &Catalog) {
        let Catalog { keyspaces, plugins, principals, basics, dropped } = entries.clone();
        for name in dropped.keys() {
            self.keyspaces.remove(name);
        }
        self.keyspaces.extend(keyspaces);
        self.plugins.extend(plugins);
        self.dropped.extend(dropped);
        self.principals = principals.or(self.principals.take());
        self.basics = basics.or(self.basics.take());
    }

    /// The highest counter of its revisions.
    pub fn counter(&self) -> u64 {
        let keyspaces = self.keyspaces.values().map(|entry| entry.revision);
        let plugins = self.plugins.values().map(|entry| entry.revision);
        let principals = self.principals.iter().map(|principals| principals.revision);
        let basics = self.basics.iter().map(|basics| basics.revision);
        let dropped = self.dropped.values().map(|dropped| dropped.revision);
        let all = keyspaces.chain(plugins).chain(principals).chain(basics).chain(dropped);
        all.map(|revision| revision.counter).max().unwrap_or(0)
    }

    /// Names that point to these bytes, removed ones included.
    pub fn names_of(&self, hash: PluginHash) -> impl Iterator<Item = &PluginEntry> {
        let from = (hash, String::new());
        self.plugins.range(from..).map(|(_, entry)| entry).take_while(move |entry| entry.hash == hash)
    }

    /// Modules that some name points to.
    pub fn live_plugins(&self) -> impl Iterator<Item = &PluginEntry> {
        self.plugins.values().filter(|plugin| !plugin.removed)
    }

    /// Keyspaces whose policy refers to a module.
    pub fn users(&self, hash: PluginHash) -> impl Iterator<Item = &KeyspaceEntry> {
        let uses = move |entry: &&KeyspaceEntry| {
            entry.settings.policy.plugin().is_some_and(|plugin| plugin.hash == hash)
        };
        self.keyspaces.values().filter(uses)
    }

    /// Keyspaces that used a module lately, use another one now, and may go back.
    pub fn former_users(&self, hash: PluginHash) -> impl Iterator<Item = &KeyspaceEntry> {
        let used = move |entry: &&KeyspaceEntry| entry.former.iter().any(|plugin| plugin.hash == hash);
        self.keyspaces.values().filter(used)
    }

    /// Keyspaces for which a module is kept.
    pub fn keepers(&self, hash: PluginHash) -> impl Iterator<Item = &KeyspaceEntry> {
        self.users(hash).chain(self.former_users(hash))
    }

    /// Modules that are kept for some keyspace.
    pub fn kept(&self) -> BTreeSet<PluginHash> {
        let of = |entry: &KeyspaceEntry| {
            let now = entry.settings.policy.plugin().map(|plugin| plugin.hash);
            now.into_iter().chain(entry.former.iter().map(|plugin| plugin.hash)).collect::<Vec<_>>()
        };
        self.keyspaces.values().flat_map(of).collect()
    }

    /// Modules that some name points to, with their sizes.
    pub fn live_modules(&self) -> BTreeMap<PluginHash, u64> {
        self.live_plugins().map(|plugin| (plugin.hash, plugin.size_bytes)).collect()
    }

    /// The catalog that a build from before the chain has stored, and the disk that it names as lost.
    pub(crate) fn decode_unchained(bytes: Bytes) -> Result<(Catalog, Option<Lost>), Malformed> {
        let mut reader = Reader::new(bytes);
        let read = Catalog::read_with_lost(&mut reader)?;
        reader.end("catalog")?;
        Ok(read)
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        let parts = [self.principals.is_some(), self.basics.is_some(), false, self.has_dropped()];
        let is_oldest = parts == [false; 4];
        b.put_u8(if is_oldest { FORMAT_OLDEST } else { FORMAT });
        b.varint(self.keyspaces.len() as u64);
        self.keyspaces.values().for_each(|entry| put_keyspace(b, entry));
        b.varint(self.plugins.len() as u64);
        self.plugins.values().for_each(|entry| put_plugin(b, entry));
        if is_oldest {
            return;
        }
        b.put_u8(parts.iter().rev().fold(0, |bits, is_there| bits << 1 | u8::from(*is_there)));
        if let Some(principals) = &self.principals {
            put_principals(b, principals);
        }
        if let Some(basics) = &self.basics {
            basics.put(b);
        }
        if parts[3] {
            self.put_dropped(b);
        }
    }

    /// Nothing of it shares the memory of what it is read from.
    pub(crate) fn read(r: &mut Reader) -> Result<Catalog, Malformed> {
        Catalog::read_with_lost(r).map(|(catalog, _)| catalog)
    }

    fn read_with_lost(r: &mut Reader) -> Result<(Catalog, Option<Lost>), Malformed> {
        let format = r.u8("catalog format")?;
        if !(FORMAT_OLDEST..=FORMAT).contains(&format) {
            return Err(Malformed("catalog format"));
        }
        let (mut catalog, mut lost) = (Catalog::default(), None);
        for _ in 0..bounded(r.count(16, "keyspaces")?, 2 * KEYSPACES_MAX, "keyspaces")? {
            let entry = read_keyspace(r)?;
            catalog.keyspaces.insert(entry.name.clone(), entry);
        }
        for _ in 0..r.count(48, "plugins")? {
            let entry = read_plugin(r)?;
            catalog.plugins.insert((entry.hash, entry.name.clone()), entry);
        }
        if format > FORMAT_OLDEST {
            let parts = r.u8("catalog parts")?;
            if !(1..=15).contains(&parts) {
                return Err(Malformed("catalog parts"));
            }
            catalog.principals = if parts & 1 != 0 { Some(read_principals(r)?) } else { None };
            catalog.basics = if parts & 2 != 0 { Some(Basics::read(r)?) } else { None };
            if parts & 4 != 0 {
                let counter = codec::read_revision(r)?.counter;
                let (node, disk) = (NodeId(r.u64("lost node")?), DiskId(r.u64("lost disk")?));
                lost = (r.u8("agreed")? == 1).then_some(Lost { counter, node, disk });
            }
            if parts & 8 != 0 {
                catalog.read_dropped(r)?;
            }
        }
        Ok((catalog, lost))
    }
}

fn bounded(count: usize, most: usize, what: &'static str) -> Result<usize, Malformed> {
    if count > most { Err(Malformed(what)) } else { Ok(count) }
}

#[cfg(test)]
mod catalog_test;
