//! The catalog at work: settings by name and id, operators' changes, and modules on their way.
//!
//! ```text
//!   operator ─▶ wish ─▶ a majority promises ─▶ a majority stores ─▶ they say: same digest, module compiled ─▶ reply
//!   gossip   ─▶ digests differ ─▶ push ─▶ join; missing modules are fetched
//! ```
//!
//! In: admin requests (`operators`), what they come to (`wish`), members' agreement (`proposal` here, `promise` there), peers' catalogs
//! and modules (`modules`). Out: catalog writes, module loads, replies that say which nodes are ready. Absent: what a policy does.

use crate::admin::AdminProblem;
use crate::catalog::{Catalog, CatalogDigest, KeyspaceEntry, PluginEntry};
use crate::config::Config;
use crate::event::{Durability, Effect, Effects, Notice, Record, WriteOp};
use crate::id::{KeyspaceId, Millis, NodeId, OpId, PluginHash};
use crate::message::Message;
use crate::node::{Node, Purpose};
use crate::plugin::World;
use crate::storage_key;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

mod basics;
mod dropping;
mod held;
mod lost;
mod modules;
mod operators;
mod principals;
mod promise;
mod proposal;
mod wish;

pub(crate) use promise::StoredFor;

use modules::{Loading, module_record};
use operators::Wait;
use promise::Promises;
use proposal::Proposal;

/// Shortest beginning of a hash that is taken for it.
const SHORT_HASH_MIN: usize = 6;

/// The catalog, and who is ready for it.
pub(crate) struct Keyspaces {
    catalog: Catalog,
    digest: CatalogDigest,
    by_name: BTreeMap<String, Arc<KeyspaceEntry>>,
    by_id: BTreeMap<KeyspaceId, Arc<KeyspaceEntry>>,
    built_in: Vec<PluginEntry>,
    built_in_compiled: bool,
    ready: BTreeSet<PluginHash>,
    loading: BTreeMap<PluginHash, Loading>,
    waits: Vec<Wait>,
    /// Changes that this node carries to the members.
    proposals: BTreeMap<OpId, Proposal>,
    /// What this node has promised to whom.
    promises: Promises,
    /// Of the document.
    bytes: usize,
    /// Modules may be held that are needed no more.
    untidy: bool,
    /// Dropped keyspaces that cannot be restored any more.
    gone: BTreeSet<KeyspaceId>,
}

impl Keyspaces {
    pub(crate) fn new(catalog: Catalog, config: &Config) -> Keyspaces {
        let mut keyspaces = Keyspaces {
            digest: catalog.digest(),
            catalog,
            by_name: BTreeMap::new(),
            by_id: BTreeMap::new(),
            ready: match config.built_in_compiled {
                true => config.built_in.iter().map(|plugin| plugin.hash).collect(),
                false => BTreeSet::new(),
            },
            built_in: config.built_in.clone(),
            built_in_compiled: config.built_in_compiled,
            loading: BTreeMap::new(),
            waits: Vec::new(),
            proposals: BTreeMap::new(),
            promises: Promises::default(),
            bytes: 0,
            untidy: true,
            gone: BTreeSet::new(),
        };
        keyspaces.index();
        keyspaces
    }

    fn index(&mut self) {
        let bytes = self.catalog.encode();
        self.bytes = bytes.len();
        self.digest = CatalogDigest::of(&bytes);
        self.by_name.clear();
        self.by_id.clear();
        for entry in self.catalog.keyspaces.values() {
            let entry = Arc::new(entry.clone());
            self.by_name.insert(entry.name.clone(), entry.clone());
            self.by_id.insert(entry.id, entry);
        }
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Plugins that this node holds, compiled, and that are of use.
    pub(crate) fn ready(&self) -> Vec<PluginHash> {
        self.named_or_kept().into_iter().filter(|hash| self.ready.contains(hash)).collect()
    }

    /// Whether a module is on its way: read, fetched or compiled.
    fn is_loading(&self) -> bool {
        self.loading.iter().any(|(hash, loading)| !loading.refused && !self.ready.contains(hash))
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<Arc<KeyspaceEntry>> {
        self.by_name.get(name).cloned()
    }

    pub(crate) fn by_id(&self, id: KeyspaceId) -> Option<Arc<KeyspaceEntry>> {
        self.by_id.get(&id).cloned()
    }

    /// All of them, by id.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<KeyspaceEntry>> + '_ {
        self.by_id.values().cloned()
    }

    /// Names that are not removed, built-in ones first.
    fn plugins(&self) -> impl Iterator<Item = &PluginEntry> {
        self.built_in.iter().chain(self.catalog.live_plugins())
    }

    /// A plugin by the whole of its hash in hex, by the name under which it was pushed last, or by the beginning of
    /// its hash. More than one: `plugin` is the beginning of several hashes.
    fn plugins_of(&self, plugin: &str) -> Vec<&PluginEntry> {
        let latest = |of: &dyn Fn(&PluginEntry) -> bool| {
            self.plugins().filter(|entry| of(entry)).max_by_key(|entry| entry.revision)
        };
        let whole = latest(&|entry| entry.hash.to_string() == plugin);
        if let Some(entry) = whole.or_else(|| latest(&|entry| entry.name == plugin)) {
            return vec![entry];
        }
        if plugin.len() < SHORT_HASH_MIN || plugin.contains(|c: char| !c.is_ascii_hexdigit()) {
            return Vec::new();
        }
        let mut by_hash: BTreeMap<PluginHash, &PluginEntry> = BTreeMap::new();
        for entry in self.plugins().filter(|entry| entry.hash.to_string().starts_with(plugin)) {
            let known = by_hash.entry(entry.hash).or_insert(entry);
            if known.revision < entry.revision {
                *known = entry;
            }
        }
        by_hash.into_values().collect()
    }

    /// The one plugin of [`Keyspaces::plugins_of`].
    fn plugin(&self, plugin: &str) -> Result<&PluginEntry, AdminProblem> {
        match self.plugins_of(plugin)[..] {
            [entry] => Ok(entry),
            [] => Err(AdminProblem::NotFound { what: "plugin", name: plugin.to_owned() }),
            ref several => {
                let hashes: Vec<String> =
                    several.iter().take(4).map(|entry| entry.hash.to_string()).collect();
                let reason = format!("{plugin:?} begins several hashes: {}", hashes.join(", "));
                Err(AdminProblem::InvalidArgument { field: "plugin", reason })
            }
        }
    }

    /// A module that some name points to.
    fn plugin_of_hash(&self, hash: PluginHash) -> Option<&PluginEntry> {
        self.plugins().filter(|entry| entry.hash == hash).max_by_key(|entry| entry.revision)
    }

    /// The contract of a module, also of one whose names were all removed.
    pub(crate) fn world_of(&self, hash: PluginHash) -> Option<World> {
        let built_in = self.built_in.iter().find(|entry| entry.hash == hash);
        built_in.or_else(|| self.catalog.names_of(hash).next()).map(|entry| entry.world)
    }

    fn users(&self, hash: PluginHash) -> Vec<String> {
        self.catalog.users(hash).map(|entry| entry.name.clone()).collect()
    }

    fn former_users(&self, hash: PluginHash) -> Vec<String> {
        self.catalog.former_users(hash).map(|entry| entry.name.clone()).collect()
    }
}

impl Node {
    /// The catalog is another: it is indexed, kept, and said; `purpose` hears that it is durable.
    fn catalog_changed(&mut self, purpose: Purpose, effects: &mut Effects) {
        self.keyspaces.index();
        self.follow_context_keys();
        self.membership.follow_lost(
            &mut self.desk.turn(Millis(0), &self.config, &mut self.counters, effects),
            &self.keyspaces.catalog,
        );
        self.forget_modules(effects);
        let op = self.catalog_op();
        let ticket = self.ticket(purpose);
        effects.push(Effect::Write { ticket, ops: vec![op], durability: Durability::Sync });
        effects.push(Effect::Notice(Notice::CatalogChanged));
        self.load_plugins(effects);
        self.own_catalog_changed(effects);
    }

    fn own_catalog_changed(&mut self, effects: &mut Effects) {
        self.membership.own_catalog_changed(
            &mut self.desk.turn(Millis(0), &self.config, &mut self.counters, effects),
            self.keyspaces.digest,
            self.keyspaces.ready(),
        );
    }

    /// The write that keeps the catalog.
    pub(crate) fn catalog_op(&self) -> WriteOp {
        let record = Record { head: Bytes::new(), body: self.keyspaces.catalog.encode() };
        WriteOp::Put { key: storage_key::catalog(), record }
    }

    /// The writes that keep the modules that are at hand.
    pub(crate) fn module_ops(&self) -> Vec<WriteOp> {
        let at_hand = self.keyspaces.loading.iter().filter_map(|(hash, loading)| {
            let module = loading.module.as_ref()?;
            Some(WriteOp::Put { key: storage_key::module(*hash), record: module_record(module) })
        });
        at_hand.collect()
    }

    fn write_own(&mut self, op: WriteOp, effects: &mut Effects) {
        let ticket = self.ticket(Purpose::Own);
        effects.push(Effect::Write { ticket, ops: vec![op], durability: Durability::Sync });
    }

    /// A peer's catalog comes in.
    pub(crate) fn catalog_pushed(
        &mut self,
        now: Millis,
        from: NodeId,
        catalog: Catalog,
        effects: &mut Effects,
    ) {
        let theirs = catalog.digest();
        if self.keyspaces.catalog.join(&catalog) {
            self.catalog_changed(Purpose::Own, effects);
        }
        if self.keyspaces.digest == theirs {
            self.enter_membership(now, effects, |room, turn| room.tell_own(turn, from));
        } else {
            self.push_catalog(now, from, effects);
        }
        self.membership.compared_catalogs(from, theirs);
        self.enter_membership(now, effects, |room, turn| room.try_to_join(turn));
    }

    /// Members may have said that they know and hold more: modules that are missing here are asked
    /// for again, and operators who wait are told.
    pub(crate) fn members_are_ready(&mut self, now: Millis, effects: &mut Effects) {
        let loading = self.keyspaces.loading.iter();
        let missing: Vec<PluginHash> =
            loading.filter(|(_, loading)| !loading.local).map(|(hash, _)| *hash).collect();
        missing.into_iter().for_each(|hash| self.fetch(hash, effects));
        if self.keyspaces.untidy {
            self.forget_modules(effects);
        }
        self.choose_context_key();
        self.end_waits(now, effects);
    }

    pub(crate) fn push_catalog(&mut self, _now: Millis, to: NodeId, effects: &mut Effects) {
        let catalog = self.keyspaces.catalog.clone();
        effects.push(Effect::Send { to, message: Message::CatalogPush { catalog } });
    }

    /// Whether `node` has said that it holds a module, compiled.
    fn holds(&self, node: NodeId, hash: PluginHash) -> bool {
        let k = &self.keyspaces;
        let own = node == self.config.node && k.ready.contains(&hash);
        let built_in = k.built_in_compiled && k.built_in.iter().any(|plugin| plugin.hash == hash);
        own || built_in || self.membership.has_ready(node, hash)
    }

    /// Whether `node` has said that its catalog is as this one.
    fn agrees(&self, node: NodeId) -> bool {
        self.membership.catalog_of(node) == Some(self.keyspaces.digest)
    }
}

#[cfg(test)]
mod basics_test;
#[cfg(test)]
mod dropping_test;
#[cfg(test)]
mod held_test;
#[cfg(test)]
mod keyspaces_test;
#[cfg(test)]
mod lost_test;
#[cfg(test)]
mod principals_test;
