//! The catalog: keyspaces and their policies, plugins, users and their rights, and cluster-wide settings.
//!
//! The catalog is part of each version of the cluster metadata (`layout`). A decree carries a catalog with
//! only the entries that change. A plugin entry maps a name to the hash of a module, and several names may
//! share one hash. The modules' bytes are not in the catalog; they are distributed separately.

mod change;
mod cluster_settings;
pub(crate) mod codec;
mod context_keys;
mod dropped;
mod principal;
mod revision;
mod settings;

pub use change::Change;
pub use cluster_settings::{CONTEXT_KEYS_MAX, ClusterSettings, ContextKey, Protocol};
pub use dropped::{DROPPED_MAX, Dropped};
pub use principal::{
    ANYONE, AccessToken, FIRST_OPERATOR, GRANTS_MAX, Grant, InvalidGrant, MissingRight, PRINCIPALS_MAX,
    Principal, Principals, Right, Scope, TOKENS_MAX, TokenHash,
};
pub use revision::Revision;
pub(crate) use settings::scaled_quorum;
pub use settings::{
    ANCESTORS_DEFAULT, ANCESTORS_MAX, CHANGE_FEED_MS_MAX, CHANGE_FEED_MS_MIN, CONFLICT_LOG_MS_DEFAULT,
    CONFLICT_LOG_MS_MAX, Compaction, DeleteSemantics, FeedHistory, N_MAX, OnUnvalidated, PLUGIN_BUDGET_MAX,
    PLUGIN_CONFIG_BYTES_MAX, PluginRef, Policy, Restore, SIBLINGS_MAX_DEFAULT, Settings, TTL_MS_MAX,
    WRITE_BACK_DELAY_MS_DEFAULT, WRITE_BACK_DELAY_MS_MAX,
};

use crate::base::id::{KeyspaceId, PluginHash};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::extensions::{Extensible, Field};
use crate::model::plugin::{LawCheck, World};
use bytes::{BufMut, Bytes, BytesMut};
use codec::{put_keyspace, put_plugin, put_principals, read_keyspace, read_plugin, read_principals};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of keyspaces in a cluster.
pub const KEYSPACES_MAX: usize = 16_384;
/// Maximum number of modules that have been pushed and not removed.
pub const PLUGINS_MAX: usize = 1_000;
/// Maximum total size of those modules. Every node keeps them on disk and in memory, in addition to their
/// compiled code.
pub const PLUGIN_BYTES_MAX: u64 = 128 << 20;
/// Maximum number of former modules that a keyspace keeps for rollback.
///
/// The receipt of a stored resolution names its module but does not keep it, because each removal would then have
/// to read all keys. A removed plugin's name leaves about a hundred bytes in the metadata for good.
pub const FORMER_PLUGINS_MAX: usize = 4;
/// Maximum size of the encoded metadata in bytes. It must fit one disk record and one peer message.
pub const CATALOG_BYTES_MAX: usize = 32 << 20;
/// Upper bound of revision counters, so that incrementing one cannot overflow.
pub(crate) const COUNTER_MAX: u64 = 1 << 62;
/// The format of a catalog that has only keyspaces and plugins. Digests cover the encoding, so each catalog must keep
/// its one form.
const FORMAT_SHORT: u8 = 3;
/// The format of a catalog that has further parts.
const FORMAT: u8 = 4;
/// The flags that say which of those parts follow, in this order.
const HAS_PRINCIPALS: u8 = 1;
const HAS_CLUSTER_SETTINGS: u8 = 2;
const HAS_DROPPED: u8 = 8;
const HAS_EXTENSIONS: u8 = 16;
const ALL_PARTS: u8 = HAS_PRINCIPALS | HAS_CLUSTER_SETTINGS | HAS_DROPPED | HAS_EXTENSIONS;

/// A keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceEntry {
    /// Identifies the keyspace in storage keys and ring tokens. Usually derived from the name.
    pub id: KeyspaceId,
    /// The name that users and requests use.
    pub name: String,
    /// Its settings.
    pub settings: Settings,
    /// Raised with each change of policy or plugin configuration.
    pub epoch: u64,
    /// Modules that the keyspace used earlier, newest first. They are kept to allow a rollback.
    pub former: Vec<PluginRef>,
    /// The policy of the previous epoch, to which a rollback returns. After a rollback, it is the current policy.
    pub previous: Option<PreviousPolicy>,
    /// The change that last wrote this entry.
    pub revision: Revision,
}

/// The settings that made up an earlier policy epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreviousPolicy {
    /// The policy.
    pub policy: Policy,
    /// Its plugin's configuration.
    pub plugin_config: Bytes,
    /// Its plugin's budget.
    pub plugin_budget: Option<u32>,
}

/// Begins the name of each conflict log. No user can create such a name.
const LOG_PREFIX: &str = "-conflict-log.";

impl KeyspaceEntry {
    /// Returns the name of the internal keyspace that holds the conflict log of the keyspace `name`.
    pub fn log_name(name: &str) -> String {
        // The hash keeps long names distinct when they are shortened.
        format!("{LOG_PREFIX}{name:.24}.{:.24}", blake3::hash(name.as_bytes()).to_hex().as_str())
    }

    /// Returns whether this is the name of a conflict log, which clients can neither list nor use directly.
    pub fn is_log_name(name: &str) -> bool {
        name.starts_with(LOG_PREFIX)
    }

    /// Returns whether clients can see and use this keyspace.
    pub fn is_visible(&self) -> bool {
        !KeyspaceEntry::is_log_name(&self.name) && !self.settings.is_restoring()
    }

    /// Returns the policy to which a rollback returns.
    pub fn rollback_target(&self) -> Option<PreviousPolicy> {
        let Settings { policy, plugin_config, plugin_budget, .. } = self.settings.clone();
        if self.previous == Some(PreviousPolicy { policy, plugin_config, plugin_budget }) {
            return None;
        }
        // A short entry records only the module.
        self.previous.clone().or_else(|| {
            let (plugin, Settings { policy, plugin_config, plugin_budget, .. }) =
                (self.former.first()?.clone(), self.settings.clone());
            let policy = if matches!(policy, Policy::Lattice(_)) {
                Policy::Lattice(plugin)
            } else {
                Policy::Resolver(plugin)
            };
            Some(PreviousPolicy { policy, plugin_config, plugin_budget })
        })
    }

    /// Returns whether the entry has fields that a short entry lacks.
    pub(crate) fn is_long(&self) -> bool {
        let Settings { conflict_log_ms, compaction, restore, copies, .. } = &self.settings;
        conflict_log_ms.is_some()
            || copies.is_some()
            || *compaction != Compaction::default()
            || restore.is_some()
            || self.previous.is_some()
    }

    /// Derives a keyspace id from a name. Never returns 0, which is reserved for the node's own records.
    pub fn id_of(name: &str) -> KeyspaceId {
        let hash = blake3::hash(name.as_bytes());
        let mut first = [0; 4];
        first.copy_from_slice(&hash.as_bytes()[..4]);
        KeyspaceId(u32::from_be_bytes(first).max(1))
    }

    /// Returns whether a stored keyspace may have this name. Older data may have names that consist only of
    /// dots or begin with a hyphen.
    fn is_stored_name(name: &str) -> bool {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.');
        (1..=64).contains(&name.len()) && name.chars().all(allowed)
    }

    /// Validates the name of a new keyspace.
    pub fn check_name(name: &str) -> Result<(), String> {
        let is_dots = name.chars().all(|c| c == '.');
        if !KeyspaceEntry::is_stored_name(name) || is_dots || name.starts_with('-') {
            return Err("must be 1 to 64 of a-z 0-9 - _ ., not dots alone, and not begin with -".into());
        }
        Ok(())
    }
}

/// A plugin name, and the module that it points to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginEntry {
    /// BLAKE3 hash of the module.
    pub hash: PluginHash,
    /// The name under which the module was pushed.
    pub name: String,
    /// The version string that the plugin reports.
    pub version: String,
    /// A one-line description.
    pub summary: String,
    /// The WIT world that the module implements.
    pub world: World,
    /// Size of the module.
    pub size_bytes: u64,
    /// The result of the law check at upload, if one was stored.
    pub law_check: Option<LawCheck>,
    /// Whether the plugin ships with every node. Such plugins are not stored in the catalog.
    pub built_in: bool,
    /// Whether this name has been removed.
    pub removed: bool,
    /// The change that last wrote this entry.
    pub revision: Revision,
}

/// A hash that identifies one version of the cluster metadata, and hence of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CatalogDigest(pub [u8; 16]);

impl CatalogDigest {
    /// Hashes encoded metadata.
    pub(crate) fn of(bytes: &[u8]) -> CatalogDigest {
        let mut digest = [0; 16];
        digest.copy_from_slice(&blake3::hash(bytes).as_bytes()[..16]);
        CatalogDigest(digest)
    }
}

/// Everything that operators have configured. Built-in plugins are not included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// Keyspaces by name.
    pub keyspaces: BTreeMap<String, KeyspaceEntry>,
    /// Plugins by hash and name, including removed ones.
    pub plugins: BTreeMap<(PluginHash, String), PluginEntry>,
    /// Users and their rights. `None` if no user was ever created, in which case everything is allowed.
    pub principals: Option<Principals>,
    /// Cluster-wide settings. `None` until the cluster's first change.
    pub cluster_settings: Option<ClusterSettings>,
    /// The most recently dropped keyspace of each name.
    pub dropped: BTreeMap<String, Dropped>,
}

impl PluginEntry {
    /// Validates a plugin name. The rules for keyspace names apply, and the name must not look like a hash.
    pub fn check_name(name: &str) -> Result<(), String> {
        KeyspaceEntry::check_name(name)?;
        match name.len() == 64 && name.chars().all(|c| c.is_ascii_hexdigit()) {
            true => Err("must not look like a hash".into()),
            false => Ok(()),
        }
    }
}

impl Extensible for Catalog {
    const FIELDS: &[Field<Catalog>] = &[];
}

impl Catalog {
    /// Adds or replaces the given entries. A keyspace that they drop and do not recreate is removed.
    pub(crate) fn apply(&mut self, entries: &Catalog) {
        let Catalog { keyspaces, plugins, principals, cluster_settings, dropped } = entries.clone();
        for name in dropped.keys() {
            self.keyspaces.remove(name);
        }
        self.keyspaces.extend(keyspaces);
        self.plugins.extend(plugins);
        self.dropped.extend(dropped);
        self.principals = principals.or(self.principals.take());
        self.cluster_settings = cluster_settings.or(self.cluster_settings.take());
    }

    /// Returns the highest revision counter of any entry.
    pub fn counter(&self) -> u64 {
        let keyspaces = self.keyspaces.values().map(|entry| entry.revision);
        let plugins = self.plugins.values().map(|entry| entry.revision);
        let principals = self.principals.iter().map(|principals| principals.revision);
        let cluster_settings = self.cluster_settings.iter().map(|settings| settings.revision);
        let dropped = self.dropped.values().map(|dropped| dropped.revision);
        let all = keyspaces.chain(plugins).chain(principals).chain(cluster_settings).chain(dropped);
        all.map(|revision| revision.counter).max().unwrap_or(0)
    }

    /// Returns the entries that point to this module, including removed ones.
    pub fn names_of(&self, hash: PluginHash) -> impl Iterator<Item = &PluginEntry> {
        let from = (hash, String::new());
        self.plugins.range(from..).map(|(_, entry)| entry).take_while(move |entry| entry.hash == hash)
    }

    /// Returns the plugin entries that have not been removed.
    pub fn live_plugins(&self) -> impl Iterator<Item = &PluginEntry> {
        self.plugins.values().filter(|plugin| !plugin.removed)
    }

    /// Returns the keyspaces whose policy refers to a module.
    pub fn users(&self, hash: PluginHash) -> impl Iterator<Item = &KeyspaceEntry> {
        let uses = move |entry: &&KeyspaceEntry| {
            entry.settings.policy.plugin().is_some_and(|plugin| plugin.hash == hash)
        };
        self.keyspaces.values().filter(uses)
    }

    /// Returns the keyspaces that keep a module for rollback.
    pub fn former_users(&self, hash: PluginHash) -> impl Iterator<Item = &KeyspaceEntry> {
        let used = move |entry: &&KeyspaceEntry| entry.former.iter().any(|plugin| plugin.hash == hash);
        self.keyspaces.values().filter(used)
    }

    /// Returns the keyspaces that use a module or keep it for rollback.
    pub fn retainers(&self, hash: PluginHash) -> impl Iterator<Item = &KeyspaceEntry> {
        self.users(hash).chain(self.former_users(hash))
    }

    /// Returns the modules that some keyspace uses or keeps for rollback.
    pub fn retained_modules(&self) -> BTreeSet<PluginHash> {
        let of = |entry: &KeyspaceEntry| {
            let now = entry.settings.policy.plugin().map(|plugin| plugin.hash);
            now.into_iter().chain(entry.former.iter().map(|plugin| plugin.hash)).collect::<Vec<_>>()
        };
        self.keyspaces.values().flat_map(of).collect()
    }

    /// Returns the sizes of the modules that some name still points to.
    pub fn live_modules(&self) -> BTreeMap<PluginHash, u64> {
        self.live_plugins().map(|plugin| (plugin.hash, plugin.size_bytes)).collect()
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        let extensions = self.extension_block();
        let flags = [
            (HAS_PRINCIPALS, self.principals.is_some()),
            (HAS_CLUSTER_SETTINGS, self.cluster_settings.is_some()),
            (HAS_DROPPED, self.has_dropped()),
            (HAS_EXTENSIONS, extensions.is_some()),
        ];
        let parts: u8 = flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum();
        let is_short = parts == 0;
        b.put_u8(if is_short { FORMAT_SHORT } else { FORMAT });
        b.varint(self.keyspaces.len() as u64);
        self.keyspaces.values().for_each(|entry| put_keyspace(b, entry));
        b.varint(self.plugins.len() as u64);
        self.plugins.values().for_each(|entry| put_plugin(b, entry));
        if is_short {
            return;
        }
        b.put_u8(parts);
        if let Some(principals) = &self.principals {
            put_principals(b, principals);
        }
        if let Some(cluster_settings) = &self.cluster_settings {
            cluster_settings.put(b);
        }
        if parts & HAS_DROPPED != 0 {
            self.put_dropped(b);
        }
        if let Some(block) = extensions {
            b.put_slice(&block);
        }
    }

    /// Decodes a catalog. The result shares no memory with the input buffer.
    pub(crate) fn read(r: &mut Reader) -> Result<Catalog, Malformed> {
        let format = r.u8("catalog format")?;
        if !(FORMAT_SHORT..=FORMAT).contains(&format) {
            return Err(Malformed("catalog format"));
        }
        let mut catalog = Catalog::default();
        for _ in 0..bounded(r.count(16, "keyspaces")?, 2 * KEYSPACES_MAX, "keyspaces")? {
            let entry = read_keyspace(r)?;
            catalog.keyspaces.insert(entry.name.clone(), entry);
        }
        for _ in 0..r.count(48, "plugins")? {
            let entry = read_plugin(r)?;
            catalog.plugins.insert((entry.hash, entry.name.clone()), entry);
        }
        if format > FORMAT_SHORT {
            let parts = r.u8("catalog parts")?;
            if parts == 0 || parts & !ALL_PARTS != 0 {
                return Err(Malformed("catalog parts"));
            }
            catalog.principals = if parts & HAS_PRINCIPALS != 0 { Some(read_principals(r)?) } else { None };
            catalog.cluster_settings =
                if parts & HAS_CLUSTER_SETTINGS != 0 { Some(ClusterSettings::read(r)?) } else { None };
            if parts & HAS_DROPPED != 0 {
                catalog.read_dropped(r)?;
            }
            if parts & HAS_EXTENSIONS != 0 {
                catalog.read_extension_block(r)?;
            }
        }
        Ok(catalog)
    }
}

fn bounded(count: usize, most: usize, what: &'static str) -> Result<usize, Malformed> {
    if count > most { Err(Malformed(what)) } else { Ok(count) }
}

#[cfg(test)]
mod catalog_test;
