//! The chain at work: the latest document, operators' changes, and modules on their way.
//!
//! ```text
//!   operator ─▶ wish ─▶ the voters choose a decree ─▶ members say: stored, module compiled ─▶ reply
//!   gossip   ─▶ digests differ ─▶ the member that is behind gets what it lacks; missing modules are fetched
//! ```
//!
//! The room stands on the membership: it asks who is there, and has the membership say which document is durable here.
//!
//! In: admin requests (`operators`), what they come to (`wish`), votes (`proposal` asks, `voting` answers), chosen documents (`learn`),
//! modules (`modules`), changes of members (`members`, `steward`). Out: settings by name and id, the ring, replies that say which nodes are ready. Absent: what a policy does.

use crate::admin::AdminProblem;
use crate::catalog::{Catalog, KeyspaceEntry, PluginEntry};
use crate::config::Config;
use crate::event::{Record, ScanPage, StorageFailure, WriteOp};
use crate::id::{KeyspaceId, Millis, NodeId, PluginHash, Ticket};
use crate::layout::{Document, Layout, Ledger};
use crate::membership::Membership;
use crate::plugin::World;
use crate::ring::{PlanVersion, Ring};
use crate::turn::{self, Owner, Tasks, Turn};
use crate::version::Sealer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

mod basics;
mod dropping;
mod held;
mod inherited;
mod learn;
mod lost;
mod members;
mod modules;
mod operators;
mod principals;
mod proposal;
mod steward;
mod voters;
mod voting;
mod wish;

use modules::{Loading, module_op};
use operators::WaitingOperator;
use proposal::Proposals;
use voting::Voting;
use wish::Wish;

/// A voter ends an accepted decree itself if nobody has asked it for so long.
const ORPHANED_MS: u64 = 1_000;
/// Shortest beginning of a hash that is taken for it.
const SHORT_HASH_MIN: usize = 6;

/// What an answer of storage is for.
enum Task {
    /// The document and the votes.
    Ledger,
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
    ledger: Ledger,
    ring: Ring,
    /// Of the document that the ring was made of: its generation, and when its holders had last changed.
    placed: (u64, PlanVersion),
    /// The ring is another since the node last asked; whether keys have other holders by that.
    replanning: Option<bool>,
    steward: steward::Steward,
    by_name: BTreeMap<String, Arc<KeyspaceEntry>>,
    /// Also dropped keyspaces that can be restored: clients cannot name them, but their keys are repaired and moved like all others.
    by_id: BTreeMap<KeyspaceId, Arc<KeyspaceEntry>>,
    built_in: Vec<PluginEntry>,
    built_in_compiled: bool,
    ready: BTreeSet<PluginHash>,
    loading: BTreeMap<PluginHash, Loading>,
    waits: Vec<WaitingOperator>,
    proposals: Proposals,
    voting: Voting,
    /// Members that have another document of a version than this node has, and when each was last told so.
    forked: BTreeMap<NodeId, Millis>,
    /// Modules may be held that are needed no more.
    untidy: bool,
    /// Dropped keyspaces that cannot be restored any more.
    gone: BTreeSet<KeyspaceId>,
    /// Modules that are kept for some keyspace. Each period of gossip asks, and must not walk all keyspaces.
    kept: BTreeSet<PluginHash>,
    /// Each number of copies that a keyspace has, for the same reason.
    copies: BTreeSet<usize>,
    /// With the keys that the catalog names.
    sealer: Sealer,
    /// The document that this node migrated to, until its entries are chosen.
    inherited: Option<Box<Document>>,
    tasks: Tasks<Task>,
}

fn copies_of(catalog: &Catalog) -> BTreeSet<usize> {
    catalog.stored().map(|entry| entry.settings.n as usize).collect()
}

impl Keyspaces {
    pub(crate) fn new(ledger: Ledger, config: &Config) -> Keyspaces {
        let Document { head, layout, catalog, .. } = ledger.document();
        let mut keyspaces = Keyspaces {
            ring: layout.ring().with_stand_ins(config.stand_ins_max),
            placed: (head.generation, layout.placed),
            replanning: None,
            steward: steward::Steward::default(),
            sealer: Sealer::of(catalog.basics.as_ref(), &config.cluster, &config.cluster_secret),
            inherited: None,
            tasks: Tasks::default(),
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
            proposals: Proposals::default(),
            voting: Voting::new(*head),
            forked: BTreeMap::new(),
            untidy: true,
            gone: catalog.gone(),
            kept: catalog.kept(),
            copies: copies_of(catalog),
            ledger,
        };
        keyspaces.index_all();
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
        if let Some(Task::Ledger) = self.tasks.remove(ticket) {
            self.ledger_written(turn, membership, is_ok);
        }
    }

    /// Once in each period of gossip. `may_forget`: this node hears a majority of the members.
    pub(crate) fn period(&mut self, turn: &mut Turn, membership: &mut Membership, may_forget: bool) {
        let document = self.ledger.document();
        self.forked.retain(|node, _| membership.catalog_of(*node) != Some(document.head.digest));
        self.follow_identity(membership);
        self.greet_strangers(turn, membership);
        self.write_ledger(turn, membership);
        self.look_at_proposals(turn, membership);
        if let Some(wish) = self.own_wish(turn, membership, may_forget) {
            self.propose(turn, membership, None, wish);
        }
    }

    /// What no operator has to ask for.
    fn own_wish(&mut self, turn: &Turn, membership: &Membership, may_forget: bool) -> Option<Wish> {
        let idle_ms = self.proposals.idle_ms(membership).filter(|_| membership.is_judged(turn.config))?;
        if let Some(decree) = self.ledger.accepted() {
            // The decree's proposer may be gone.
            return (idle_ms >= ORPHANED_MS).then(|| Wish::Decide(decree.id()));
        }
        if self.inherited.is_some() {
            return Some(Wish::Inherit);
        }
        let admission =
            self.admission(turn.config, membership).or_else(|| self.stewardship(turn.config, membership));
        if admission.is_some() || !membership.comes_first() {
            return admission;
        }
        let at = membership.wall_time(turn.now);
        let expiry = self.expired(at).next().map(|_| Wish::Expire { at });
        expiry.or_else(|| self.forgetting(turn.config, membership).filter(|_| may_forget))
    }

    /// Seals and opens the contexts that clients carry.
    pub(crate) fn sealer(&self) -> &Sealer {
        &self.sealer
    }

    fn index_all(&mut self) {
        let names: Vec<String> =
            self.catalog().keyspaces.keys().chain(self.catalog().dropped.keys()).cloned().collect();
        self.by_name.clear();
        self.by_id.clear();
        self.index(names.iter());
    }

    /// The keyspaces of these names have changed.
    fn index<'a>(&mut self, names: impl Iterator<Item = &'a String>) {
        for name in names {
            if let Some(former) = self.by_name.remove(name) {
                self.by_id.remove(&former.id);
            }
            let catalog = &self.ledger.document().catalog;
            if let Some(dropped) = catalog.dropped.get(name) {
                self.by_id.remove(&dropped.entry.id);
            }
            if let Some(entry) = catalog.keyspaces.get(name).cloned().map(Arc::new) {
                self.by_name.insert(name.clone(), entry.clone());
                self.by_id.insert(entry.id, entry);
            } else if let Some(dropped) = catalog.restorable(name, Millis(0)) {
                self.by_id.insert(dropped.entry.id, Arc::new(dropped.entry.clone()));
            }
        }
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(crate) fn document(&self) -> &Document {
        self.ledger.document()
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.document().catalog
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.document().layout
    }

    /// Who holds which keys, by the document.
    pub(crate) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Each number of copies that a keyspace has.
    pub(crate) fn copies(&self) -> &BTreeSet<usize> {
        &self.copies
    }

    /// Whether the ring is another since this was last called, and then whether keys have other holders.
    pub(crate) fn take_replanning(&mut self) -> Option<bool> {
        self.replanning.take()
    }

    /// Whether a member has another document of one version than this node.
    pub(crate) fn is_forked_from(&self, node: NodeId) -> bool {
        self.forked.contains_key(&node)
    }

    /// Plugins that this node holds, compiled, and that are of use.
    pub(crate) fn ready(&self) -> Vec<PluginHash> {
        self.named_or_kept().into_iter().filter(|hash| self.ready.contains(hash)).collect()
    }

    /// Whether a module is on its way: read, fetched or compiled.
    fn is_loading(&self) -> bool {
        self.loading.iter().any(|(hash, loading)| !loading.refused && !self.ready.contains(hash))
    }

    /// Whether a request would have to wait for a compiler here. The shell compiles the built-in plugins of keyspaces by itself.
    fn lacks_module(&self) -> bool {
        let is_refused = |hash| self.loading.get(&hash).is_some_and(|loading| loading.refused);
        let is_compiling = |hash| !self.ready.contains(&hash) && self.is_built_in(hash) && !is_refused(hash);
        let mut used = self.by_name.values().filter_map(|entry| entry.settings.policy.plugin());
        self.is_loading() || used.any(|plugin| is_compiling(plugin.hash))
    }

    fn is_built_in(&self, hash: PluginHash) -> bool {
        self.built_in.iter().any(|plugin| plugin.hash == hash)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<Arc<KeyspaceEntry>> {
        self.by_name.get(name).cloned()
    }

    /// A keyspace whose keys are kept: one in use, or a dropped one that can be restored.
    pub(crate) fn by_id(&self, id: KeyspaceId) -> Option<Arc<KeyspaceEntry>> {
        self.by_id.get(&id).cloned()
    }

    /// All keyspaces whose keys are kept, by id.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<KeyspaceEntry>> + '_ {
        self.by_id.values().cloned()
    }

    /// The ids from `first` on, in order.
    pub(crate) fn ids_from(&self, first: KeyspaceId) -> impl Iterator<Item = KeyspaceId> + '_ {
        self.by_id.range(first..).map(|(id, _)| *id)
    }

    /// Names that are not removed, built-in ones first.
    fn plugins(&self) -> impl Iterator<Item = &PluginEntry> {
        self.built_in.iter().chain(self.catalog().live_plugins())
    }

    /// A plugin by the whole of its hash in hex, by the name under which it was pushed last, or by the beginning of
    /// its hash. More than one: `plugin` is the beginning of several hashes.
    fn plugins_of(&self, plugin: &str) -> Vec<&PluginEntry> {
        let latest = |of: &dyn Fn(&PluginEntry) -> bool| {
            // Plugins that were pushed under 7e2c27e all have the counter 0.
            let age = |entry: &&PluginEntry| (entry.revision.counter, entry.revision.stamp);
            self.plugins().filter(|entry| of(entry)).max_by_key(age)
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
            if known.revision.counter < entry.revision.counter {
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
        self.plugins().filter(|entry| entry.hash == hash).max_by_key(|entry| entry.revision.counter)
    }

    /// The contract of a module, also of one whose names were all removed.
    pub(crate) fn world_of(&self, hash: PluginHash) -> Option<World> {
        let built_in = self.built_in.iter().find(|entry| entry.hash == hash);
        built_in.or_else(|| self.catalog().names_of(hash).next()).map(|entry| entry.world)
    }

    fn users(&self, hash: PluginHash) -> Vec<String> {
        self.catalog().users(hash).map(|entry| entry.name.clone()).collect()
    }

    fn former_users(&self, hash: PluginHash) -> Vec<String> {
        self.catalog().former_users(hash).map(|entry| entry.name.clone()).collect()
    }

    /// Members are told what the catalog comes to, and which plugins are ready, if either has changed.
    fn own_catalog_changed(&self, turn: &mut Turn, membership: &mut Membership) {
        membership.own_catalog_changed(turn, self.voting.durable.digest, self.ready());
    }

    /// The batch that writes the ledger anew, where the disk has lost a part of it.
    pub(crate) fn ledger_ops(&mut self) -> Vec<WriteOp> {
        self.ledger.whole()
    }

    /// The writes that keep the modules that are at hand.
    pub(crate) fn module_ops(&self) -> Vec<WriteOp> {
        let at_hand = self
            .loading
            .iter()
            .filter_map(|(hash, loading)| Some(module_op(*hash, loading.module.as_ref()?)));
        at_hand.collect()
    }

    /// Members may have said that they know and hold more: modules that are missing here are asked
    /// for again, and operators who wait are told.
    pub(crate) fn members_are_ready(&mut self, turn: &mut Turn, membership: &Membership) {
        debug_assert!(
            membership.catalog_of(turn.config.node) == Some(self.voting.durable.digest),
            "R18: gossip tells of the document that is durable here"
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

    /// Whether `node` has said that it holds a module, compiled.
    fn holds(&self, config: &Config, membership: &Membership, node: NodeId, hash: PluginHash) -> bool {
        let own = node == config.node && self.ready.contains(&hash);
        let built_in = self.built_in_compiled && self.is_built_in(hash);
        own || built_in || membership.has_ready(node, hash)
    }

    /// Whether `node` has said that its disk holds this version of the chain, or a later one that this node knows.
    fn has_stored(&self, membership: &Membership, node: NodeId, version: u64) -> bool {
        membership.catalog_of(node).and_then(|digest| self.document().version_of(digest)) >= Some(version)
    }
}

#[cfg(test)]
mod basics_test;
#[cfg(test)]
mod chain_test;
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
