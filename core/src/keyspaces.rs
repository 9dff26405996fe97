//! The catalog at work: settings by name and id, operators' changes, and modules on their way.
//!
//! ```text
//!   operator ─▶ wish ─▶ a majority promises ─▶ a majority stores ─▶ they say: same digest, module compiled ─▶ reply
//!   gossip   ─▶ digests differ ─▶ push ─▶ join; missing modules are fetched
//! ```
//!
//! The room stands on the membership: it asks who is there, and has the membership say what the catalog comes to.
//!
//! In: admin requests (`operators`), what they come to (`wish`), members' agreement (`proposal` here, `promise` there), peers' catalogs
//! and modules (`modules`). Out: catalog writes, module loads, replies that say which nodes are ready. Absent: what a policy does.

use crate::admin::AdminProblem;
use crate::catalog::{Catalog, CatalogDigest, KeyspaceEntry, PluginEntry};
use crate::config::Config;
use crate::event::{Durability, Effect, Notice, Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{KeyspaceId, NodeId, OpId, PluginHash, Ticket};
use crate::membership::Membership;
use crate::message::Message;
use crate::plugin::World;
use crate::storage_key;
use crate::turn::{self, Owner, Tasks, Turn};
use crate::version::Sealer;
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

use modules::{Loading, module_op};
use operators::WaitingOperator;
use promise::{Promises, StoredFor};
use proposal::Proposal;

/// Shortest beginning of a hash that is taken for it.
const SHORT_HASH_MIN: usize = 6;

/// What an answer of storage is for.
enum Task {
    /// The catalog, and who was promised its newest entries.
    Catalog(Option<StoredFor>),
    /// A module's bytes.
    Module(PluginHash),
    /// Modules on the disk, of which some may be needed no more.
    Modules,
}

impl turn::Task for Task {
    const OWNER: Owner = Owner::Keyspaces;
}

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
    waits: Vec<WaitingOperator>,
    /// Changes that this node carries to the members.
    proposals: BTreeMap<OpId, Proposal>,
    /// What this node has promised to whom.
    promises: Promises,
    /// Of the document.
    bytes: usize,
    /// Modules may be held that are needed no more.
    untidy: bool,
    /// The last write of the catalog has failed.
    unwritten: bool,
    /// Dropped keyspaces that cannot be restored any more.
    gone: BTreeSet<KeyspaceId>,
    /// With the keys that the catalog names.
    sealer: Sealer,
    tasks: Tasks<Task>,
}

impl Keyspaces {
    pub(crate) fn new(catalog: Catalog, config: &Config) -> Keyspaces {
        let mut keyspaces = Keyspaces {
            digest: catalog.digest(),
            sealer: Sealer::of(catalog.basics.as_ref(), &config.cluster, &config.cluster_secret),
            tasks: Tasks::default(),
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
            unwritten: false,
            gone: BTreeSet::new(),
        };
        keyspaces.index();
        keyspaces
    }

    /// Modules that an earlier boot left behind go, and those that the catalog names are read.
    pub(crate) fn start(&mut self, turn: &mut Turn) {
        self.look_for_modules(turn);
        self.load_plugins(turn);
    }

    /// Storage has read a record for this room.
    pub(crate) fn read(
        &mut self,
        turn: &mut Turn,
        membership: &Membership,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        if let Some(Task::Module(hash)) = self.tasks.remove(ticket) {
            self.module_read(turn, membership, hash, result);
        }
    }

    /// Storage has read a page for this room.
    pub(crate) fn scanned(
        &mut self,
        turn: &mut Turn,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if let Some(Task::Modules) = self.tasks.remove(ticket) {
            self.modules_found(turn, result);
        }
    }

    /// A write of this room is durable, or has failed.
    pub(crate) fn written(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        ticket: Ticket,
        is_ok: bool,
    ) {
        let Some(Task::Catalog(waiter)) = self.tasks.remove(ticket) else { return };
        self.unwritten |= !is_ok;
        if let Some(waiter) = waiter {
            self.promised_stored(turn, membership, waiter, is_ok);
        }
    }

    /// A catalog that storage has refused is written once more: no member sends it again, since this node knows it.
    pub(crate) fn write_again(&mut self, turn: &mut Turn) {
        if self.unwritten {
            self.write_catalog(turn, None);
        }
    }

    fn write_catalog(&mut self, turn: &mut Turn, waiter: Option<StoredFor>) {
        self.unwritten = false;
        let ticket = self.tasks.ticket(turn, Task::Catalog(waiter));
        turn.effects.push(Effect::Write {
            ticket,
            ops: vec![self.catalog_op()],
            durability: Durability::Sync,
        });
    }

    /// Seals and opens the contexts that clients carry.
    pub(crate) fn sealer(&self) -> &Sealer {
        &self.sealer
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

    /// The catalog is another: it is indexed, kept, and said; `waiter` hears that it is durable.
    fn catalog_changed(&mut self, turn: &mut Turn, membership: &mut Membership, waiter: Option<StoredFor>) {
        self.index();
        self.follow_context_keys(turn.config);
        membership.follow_lost(turn, &self.catalog);
        self.forget_modules(turn);
        self.write_catalog(turn, waiter);
        turn.effects.push(Effect::Notice(Notice::CatalogChanged));
        self.load_plugins(turn);
        self.own_catalog_changed(turn, membership);
    }

    /// Members are told what the catalog comes to, and which plugins are ready, if either has changed.
    fn own_catalog_changed(&self, turn: &mut Turn, membership: &mut Membership) {
        membership.own_catalog_changed(turn, self.digest, self.ready());
    }

    /// The write that keeps the catalog.
    pub(crate) fn catalog_op(&self) -> WriteOp {
        let record = Record { head: Bytes::new(), body: self.catalog.encode() };
        WriteOp::Put { key: storage_key::catalog(), record }
    }

    /// The writes that keep the modules that are at hand.
    pub(crate) fn module_ops(&self) -> Vec<WriteOp> {
        let at_hand = self
            .loading
            .iter()
            .filter_map(|(hash, loading)| Some(module_op(*hash, loading.module.as_ref()?)));
        at_hand.collect()
    }

    /// A peer's catalog comes in.
    pub(crate) fn catalog_pushed(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        from: NodeId,
        catalog: Catalog,
    ) {
        let theirs = catalog.digest();
        if self.catalog.keyspaces.is_empty() && !catalog.keyspaces.is_empty() {
            membership.learns_first_keyspaces(turn);
        }
        if self.catalog.join(&catalog) {
            self.catalog_changed(turn, membership, None);
        }
        if self.digest == theirs {
            membership.tell_own(turn, from);
        } else {
            self.push_catalog(turn, from);
        }
        membership.compared_catalogs(from, theirs);
        membership.try_to_join(turn);
    }

    /// Members may have said that they know and hold more: modules that are missing here are asked
    /// for again, and operators who wait are told.
    pub(crate) fn members_are_ready(&mut self, turn: &mut Turn, membership: &Membership) {
        debug_assert!(
            self.agrees(membership, turn.config.node),
            "gossip tells of the catalog that holds here"
        );
        let loading = self.loading.iter();
        let missing: Vec<PluginHash> =
            loading.filter(|(_, loading)| !loading.local).map(|(hash, _)| *hash).collect();
        missing.into_iter().for_each(|hash| self.fetch(turn, membership, hash));
        if self.untidy {
            self.forget_modules(turn);
        }
        self.choose_context_key(turn.config, membership);
        self.end_waits(turn, membership);
    }

    pub(crate) fn push_catalog(&self, turn: &mut Turn, to: NodeId) {
        let catalog = self.catalog.clone();
        turn.send(to, Message::CatalogPush { catalog });
    }

    /// Whether `node` has said that it holds a module, compiled.
    fn holds(&self, config: &Config, membership: &Membership, node: NodeId, hash: PluginHash) -> bool {
        let own = node == config.node && self.ready.contains(&hash);
        let built_in = self.built_in_compiled && self.built_in.iter().any(|plugin| plugin.hash == hash);
        own || built_in || membership.has_ready(node, hash)
    }

    /// Whether `node` has said that its catalog is as this one.
    fn agrees(&self, membership: &Membership, node: NodeId) -> bool {
        membership.catalog_of(node) == Some(self.digest)
    }
}

#[cfg(test)]
mod basics_test;
#[cfg(test)]
mod door_test;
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
