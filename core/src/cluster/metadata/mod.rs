//! The metadata service: it holds the latest cluster metadata, runs consensus on changes to it, and
//! distributes plugin modules.
//!
//! ```text
//!   operator ─▶ change request ─▶ voters choose a decree ─▶ members report: stored, module compiled ─▶ reply
//!   gossip   ─▶ digests differ ─▶ the member that is behind catches up, and fetches missing modules
//! ```
//!
//! An admin request becomes a change request, which is validated against the current metadata and proposed to
//! the voters. Every member applies the chosen decrees. Other components read keyspace settings and the ring
//! from here.
//!
//! The service depends on `Membership`, which knows who is reachable and gossips which metadata version is
//! durable on this node.

use crate::base::id::{KeyspaceId, Millis, NodeId, PluginHash, Ticket};
use crate::base::ring::{PlanVersion, ReplicaMap, Ring};
use crate::cluster::membership::Membership;
use crate::model::catalog::{Catalog, KeyspaceEntry, PluginEntry, Policy, Protocol};
use crate::model::config::Config;
use crate::model::layout::{Layout, Ledger, Metadata, OtherScopes};
use crate::model::plugin::World;
use crate::model::version::TokenSigner;
use crate::protocol::admin::AdminProblem;
use crate::protocol::event::{Record, ScanPage, StorageFailure, WriteOp};
use crate::runtime::step::{self, Component, StepContext, Tasks};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

mod built_ins;
mod catalog_edits;
mod consensus;
mod fence;
mod isolated_writes;
mod plugin_distribution;
mod rebalancing;
mod replica_maps;
mod restores;

use built_ins::BuiltIns;
use catalog_edits::change_request::ChangeRequest;
use catalog_edits::operators::WaitingOperator;
use consensus::acceptor::Voting;
use consensus::proposer::Proposals;
use plugin_distribution::fetch::{Loading, module_op};
use rebalancing::rebalancer;
use replica_maps::ReplicaMaps;

/// If no proposer has contacted a voter for this long, the voter completes an accepted decree itself.
const ORPHANED_MS: u64 = 1_000;
/// Minimum length of a hash prefix that identifies a plugin.
const SHORT_HASH_MIN: usize = 6;

/// The purpose of a pending storage operation.
enum Task {
    /// Writes the metadata and the votes.
    Ledger,
    /// Reads a module's bytes.
    Module(PluginHash),
    /// Lists the modules on disk, to find those that are no longer needed.
    Modules,
}

impl step::Task for Task {
    const COMPONENT: Component = Component::MetadataService;
}

/// This node's copy of the cluster metadata, its consensus state, and its plugin modules.
pub(crate) struct MetadataService {
    ledger: Ledger,
    ring: Ring,
    replica_maps: ReplicaMaps,
    /// The generation and `placed` version of the metadata from which `ring` was built.
    placed: (u64, PlanVersion),
    /// Set if the ring has changed since [`Self::take_replanning`] was last called. True if keys have
    /// different replicas as a result.
    replanning: Option<bool>,
    rebalancer: rebalancer::Rebalancer,
    by_name: BTreeMap<String, Arc<KeyspaceEntry>>,
    /// Includes dropped keyspaces that can be restored. Clients cannot name those, but their keys are still
    /// repaired and rebalanced.
    by_id: BTreeMap<KeyspaceId, Arc<KeyspaceEntry>>,
    built_in: BuiltIns,
    built_in_compiled: bool,
    /// The loaded modules that have a size check.
    size_checking: BTreeSet<PluginHash>,
    ready: BTreeSet<PluginHash>,
    loading: BTreeMap<PluginHash, Loading>,
    waits: Vec<WaitingOperator>,
    proposals: Proposals,
    voting: Voting,
    fences: fence::Fences,
    /// Members whose metadata has forked from this node's, and when each was last notified.
    forked: BTreeMap<NodeId, Millis>,
    /// Whether this node may hold modules that are no longer needed.
    may_have_unused_modules: bool,
    /// Dropped keyspaces that can no longer be restored.
    ids_to_purge: BTreeSet<KeyspaceId>,
    /// Modules that some keyspace uses or keeps for rollback. Cached, because each gossip period needs them
    /// and must not walk all keyspaces.
    retained_modules: BTreeSet<PluginHash>,
    /// The keyspaces that were restored from backups, for which this node has already replaced its actor.
    restored: BTreeSet<KeyspaceId>,
    /// Signs context tokens with the catalog's keys.
    token_signer: TokenSigner,
    /// The metadata that this node's migration produced, until a decree with its entries has been chosen.
    inherited: Option<Box<Metadata>>,
    tasks: Tasks<Task>,
}

impl MetadataService {
    pub(crate) fn new(ledger: Ledger, config: &Config) -> MetadataService {
        let Metadata { head, layout, catalog, .. } = ledger.metadata();
        let ring = layout.ring().with_fallbacks(config.fallbacks_max);
        let built_in = BuiltIns::of(config);
        let mut keyspaces = MetadataService {
            replica_maps: ReplicaMaps::new(ledger.metadata(), &ring),
            ring,
            placed: (head.generation, layout.placed),
            replanning: None,
            rebalancer: rebalancer::Rebalancer::default(),
            token_signer: TokenSigner::of(
                catalog.cluster_settings.as_ref(),
                &config.cluster,
                &config.cluster_secret,
            ),
            inherited: None,
            tasks: Tasks::default(),
            by_name: BTreeMap::new(),
            by_id: BTreeMap::new(),
            ready: match config.built_in_compiled {
                true => built_in.embedded().map(|plugin| plugin.hash).collect(),
                false => BTreeSet::new(),
            },
            built_in,
            built_in_compiled: config.built_in_compiled,
            size_checking: BTreeSet::new(),
            loading: BTreeMap::new(),
            waits: Vec::new(),
            proposals: Proposals::default(),
            voting: Voting::new(*head),
            fences: fence::Fences::default(),
            forked: BTreeMap::new(),
            may_have_unused_modules: true,
            ids_to_purge: catalog.ids_to_purge(),
            retained_modules: catalog.retained_modules(),
            restored: restores::restored_in(catalog),
            ledger,
        };
        keyspaces.index_all();
        keyspaces
    }

    /// Removes unused modules that an earlier boot left behind, and loads those that the catalog names.
    pub(crate) fn start(&mut self, ctx: &mut StepContext) {
        self.scan_stored_modules(ctx);
        self.load_plugins(ctx);
    }

    /// Handles a completed storage read.
    pub(crate) fn on_read(
        &mut self,
        ctx: &mut StepContext,
        membership: &Membership,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
    ) {
        if let Some(Task::Module(hash)) = self.tasks.remove(ticket) {
            self.on_module_read(ctx, membership, hash, result);
        }
    }

    /// Handles a completed storage scan.
    pub(crate) fn on_scanned(
        &mut self,
        ctx: &mut StepContext,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if let Some(Task::Modules) = self.tasks.remove(ticket) {
            self.on_modules_scanned(ctx, result);
        }
    }

    /// Handles a storage write that became durable or failed.
    pub(crate) fn on_written(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        ticket: Ticket,
        is_ok: bool,
    ) {
        if let Some(Task::Ledger) = self.tasks.remove(ticket) {
            self.on_ledger_written(ctx, membership, is_ok);
        }
    }

    /// Runs once per gossip period. `may_forget` is true if this node hears from a majority of the members.
    pub(crate) fn on_period(&mut self, ctx: &mut StepContext, membership: &mut Membership, may_forget: bool) {
        let metadata = self.ledger.metadata();
        self.forked.retain(|node, _| membership.catalog_of(*node) != Some(metadata.head.digest));
        self.follow_identity(membership);
        self.send_head_to_non_members(ctx, membership);
        self.write_ledger(ctx, membership);
        self.poll_proposals(ctx, membership);
        if let Some(change_request) = self.automatic_change_request(ctx, membership, may_forget) {
            self.propose(ctx, membership, None, change_request);
        }
    }

    /// Returns a change that this node should propose on its own initiative, if there is one.
    fn automatic_change_request(
        &mut self,
        ctx: &StepContext,
        membership: &Membership,
        may_forget: bool,
    ) -> Option<ChangeRequest> {
        let idle_ms = self.proposals.idle_ms(membership).filter(|_| membership.is_verified(ctx.config))?;
        if let Some(decree) = self.ledger.accepted() {
            // The decree's proposer may be gone.
            return (idle_ms >= ORPHANED_MS).then(|| ChangeRequest::Decide(decree.id()));
        }
        if self.inherited.is_some() {
            return Some(ChangeRequest::Inherit);
        }
        self.skip_needless_fence(ctx.config.node);
        let admission = self
            .admission_request(ctx.config, membership)
            .or_else(|| self.fence_request())
            .or_else(|| self.rebalancing_request(ctx.config, membership));
        // Every node proposes a migration, because the first live member may run the previous release.
        let migration = self.needs_migration().then_some(ChangeRequest::Migrate);
        if admission.is_some() || !membership.is_first_live_member() {
            return admission.or(migration);
        }
        let at = membership.wall_time(ctx.now);
        let expiry = self.expired(at).next().map(|_| ChangeRequest::Expire { at });
        expiry.or(migration).or_else(|| self.forget_request(ctx.config, membership).filter(|_| may_forget))
    }

    /// Returns the signer of the context tokens that clients carry.
    pub(crate) fn token_signer(&self) -> &TokenSigner {
        &self.token_signer
    }

    fn index_all(&mut self) {
        let names: Vec<String> =
            self.catalog().keyspaces.keys().chain(self.catalog().dropped.keys()).cloned().collect();
        self.by_name.clear();
        self.by_id.clear();
        self.index(names.iter());
    }

    /// Updates the indexes for keyspaces that have changed.
    fn index<'a>(&mut self, names: impl Iterator<Item = &'a String>) {
        for name in names {
            if let Some(former) = self.by_name.remove(name) {
                self.by_id.remove(&former.id);
            }
            let catalog = &self.ledger.metadata().catalog;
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

    pub(crate) fn metadata(&self) -> &Metadata {
        self.ledger.metadata()
    }

    pub(crate) fn catalog(&self) -> &Catalog {
        &self.metadata().catalog
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.metadata().layout
    }

    /// Returns the ring of the current metadata.
    pub(crate) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Replaces the ring, and with it the replicas of all keyspaces.
    fn set_ring(&mut self, ring: Ring, config: &Config) {
        self.ring = ring.with_fallbacks(config.fallbacks_max);
        self.replica_maps = ReplicaMaps::new(self.ledger.metadata(), &self.ring);
    }

    /// Returns the current replicas of a keyspace, even if `entry` is outdated.
    pub(crate) fn replica_map(&self, entry: &KeyspaceEntry) -> &ReplicaMap {
        self.replica_maps.of(entry)
    }

    /// Returns where a membership change may leave the states of keys.
    pub(crate) fn other_scopes(&self) -> &OtherScopes {
        &self.replica_maps.other_scopes
    }

    /// Returns the distinct replica maps of all keyspaces.
    pub(crate) fn replica_maps(&self) -> impl Iterator<Item = &ReplicaMap> {
        self.replica_maps.all()
    }

    /// Returns `Some` if the ring has changed since the last call, with true if keys have different replicas
    /// as a result.
    pub(crate) fn take_replanning(&mut self) -> Option<bool> {
        self.replanning.take()
    }

    /// Returns whether a member has different metadata than this node for the same version.
    pub(crate) fn is_forked_from(&self, node: NodeId) -> bool {
        self.forked.contains_key(&node)
    }

    /// Returns the plugins that are compiled on this node and still needed.
    pub(crate) fn ready(&self) -> Vec<PluginHash> {
        self.needed_modules().into_iter().filter(|hash| self.ready.contains(hash)).collect()
    }

    /// Returns whether any module is being read, fetched or compiled.
    fn is_loading(&self) -> bool {
        self.loading.iter().any(|(hash, loading)| !loading.refused && !self.ready.contains(hash))
    }

    /// Returns whether a request could have to wait for a module on this node. The server compiles the
    /// built-in plugins that keyspaces use without being asked.
    fn lacks_module(&self) -> bool {
        let is_compiling = |hash| self.awaits_module(hash) && self.is_built_in(hash);
        let mut used = self.by_name.values().filter_map(|entry| entry.settings.policy.plugin());
        self.is_loading() || used.any(|plugin| is_compiling(plugin.hash))
    }

    /// Returns whether the keyspace has a plugin that this node has yet to compile.
    pub(crate) fn awaits_plugin_of(&self, keyspace: &str) -> bool {
        let plugin = self.by_name.get(keyspace).and_then(|entry| entry.settings.policy.plugin());
        plugin.is_some_and(|plugin| self.awaits_module(plugin.hash))
    }

    /// Returns whether a module is neither ready nor refused.
    fn awaits_module(&self, hash: PluginHash) -> bool {
        !self.ready.contains(&hash) && self.loading.get(&hash).is_none_or(|loading| !loading.refused)
    }

    fn is_built_in(&self, hash: PluginHash) -> bool {
        self.built_in.find(hash).is_some()
    }

    /// Returns whether only the plugin can tell if a put fits into a key with this policy. That is assumed of an
    /// uploaded module until this node knows better.
    pub(crate) fn checks_size(&self, config: &Config, policy: &Policy) -> bool {
        let Policy::Lattice(plugin) = policy else { return false };
        if !self.ready.contains(&plugin.hash) && !self.is_built_in(plugin.hash) {
            return self.loading.get(&plugin.hash).is_none_or(|loading| loading.may_check_size);
        }
        self.size_checking.contains(&plugin.hash) || config.size_checking.contains(&plugin.hash)
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<Arc<KeyspaceEntry>> {
        self.by_name.get(name).cloned()
    }

    /// Returns a keyspace whose keys are kept: one in use, or a dropped one that can be restored.
    pub(crate) fn by_id(&self, id: KeyspaceId) -> Option<Arc<KeyspaceEntry>> {
        self.by_id.get(&id).cloned()
    }

    /// Returns all keyspaces whose keys are kept, in id order.
    pub(crate) fn all(&self) -> impl Iterator<Item = Arc<KeyspaceEntry>> + '_ {
        self.by_id.values().cloned()
    }

    /// Returns the keyspace ids from `first` on, in order.
    pub(crate) fn ids_from(&self, first: KeyspaceId) -> impl Iterator<Item = KeyspaceId> + '_ {
        self.by_id.range(first..).map(|(id, _)| *id)
    }

    /// Returns the plugin entries that have not been removed, built-in ones first.
    fn plugins(&self) -> impl Iterator<Item = &PluginEntry> {
        self.built_in.at(self.module_protocol()).chain(self.catalog().live_plugins())
    }

    /// Returns the protocol whose built-in modules keyspaces use. A new or migrating cluster is about to get the newest.
    fn module_protocol(&self) -> Protocol {
        self.catalog().finalized().unwrap_or(Protocol::NEWEST)
    }

    /// Looks up a plugin by its full hexadecimal hash, by name (the latest push wins), or by a hash prefix.
    /// Returns several entries if the prefix is ambiguous. The full hash of a replaced module means the current one.
    fn plugins_of(&self, plugin: &str) -> Vec<&PluginEntry> {
        let latest = |of: &dyn Fn(&PluginEntry) -> bool| {
            // Inherited plugins all have the counter 0.
            let age = |entry: &&PluginEntry| (entry.revision.counter, entry.revision.stamp);
            self.plugins().filter(|entry| of(entry)).max_by_key(age)
        };
        let known = self.built_in.hashes().find(|hash| hash.to_string() == plugin);
        let full_hash = known.map_or_else(|| plugin.to_owned(), |hash| self.current_module(hash).to_string());
        let whole = latest(&|entry| entry.hash.to_string() == full_hash);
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

    /// Like [`Self::plugins_of`], but fails unless exactly one plugin matches.
    fn plugin(&self, plugin: &str) -> Result<&PluginEntry, AdminProblem> {
        match self.plugins_of(plugin)[..] {
            [entry] => Ok(entry),
            [] => Err(AdminProblem::NotFound { what: "plugin", name: plugin.to_owned() }),
            ref several => {
                let hashes: Vec<String> =
                    several.iter().take(4).map(|entry| entry.hash.to_string()).collect();
                let reason = format!("{plugin:?} matches several hashes: {}", hashes.join(", "));
                Err(AdminProblem::InvalidArgument { field: "plugin", reason })
            }
        }
    }

    /// Returns the latest entry that points to a module, or to the one that has replaced it.
    fn plugin_of_hash(&self, hash: PluginHash) -> Option<&PluginEntry> {
        let hash = self.current_module(hash);
        self.plugins().filter(|entry| entry.hash == hash).max_by_key(|entry| entry.revision.counter)
    }

    /// Returns the WIT world of a module, even if all its names have been removed.
    pub(crate) fn world_of(&self, hash: PluginHash) -> Option<World> {
        self.built_in.find(hash).or_else(|| self.catalog().names_of(hash).next()).map(|entry| entry.world)
    }

    fn users(&self, hash: PluginHash) -> Vec<String> {
        self.catalog().users(hash).map(|entry| entry.name.clone()).collect()
    }

    fn former_users(&self, hash: PluginHash) -> Vec<String> {
        self.catalog().former_users(hash).map(|entry| entry.name.clone()).collect()
    }

    /// Announces the durable metadata digest and the ready plugins to the members, if either has changed.
    fn announce_catalog(&self, ctx: &mut StepContext, membership: &mut Membership) {
        membership.announce_catalog(ctx, self.voting.durable.digest, self.ready());
    }

    /// Returns the writes that store the whole ledger again, for when the disk has lost part of it.
    pub(crate) fn ledger_ops(&mut self) -> Vec<WriteOp> {
        self.ledger.full_write()
    }

    /// Returns the writes that store the modules that are in memory.
    pub(crate) fn module_ops(&self) -> Vec<WriteOp> {
        let at_hand = self
            .loading
            .iter()
            .filter_map(|(hash, loading)| Some(module_op(*hash, loading.module.as_ref()?)));
        at_hand.collect()
    }

    /// Reacts to new reports from members: requests missing modules again, and replies to waiting operators.
    pub(crate) fn on_member_reports(&mut self, ctx: &mut StepContext, membership: &Membership) {
        debug_assert!(
            membership.catalog_of(ctx.config.node) == Some(self.voting.durable.digest),
            "R18: gossip announces the metadata that is durable on this node"
        );
        let loading = self.loading.iter();
        let missing: Vec<PluginHash> =
            loading.filter(|(_, loading)| !loading.local).map(|(hash, _)| *hash).collect();
        missing.into_iter().for_each(|hash| self.fetch(ctx, membership, hash));
        if self.may_have_unused_modules {
            self.remove_unused_modules(ctx);
        }
        self.choose_context_key(ctx.config, membership);
        self.poll_waiting_operators(ctx, membership);
    }

    /// Returns whether `node` has reported a module as compiled.
    pub(crate) fn has_module(
        &self,
        config: &Config,
        membership: &Membership,
        node: NodeId,
        hash: PluginHash,
    ) -> bool {
        let own = node == config.node && self.ready.contains(&hash);
        let built_in = self.built_in_compiled && self.is_built_in(hash);
        own || built_in || membership.has_ready(node, hash)
    }

    /// Returns whether `node` has reported storing this metadata version, or a later one that this node
    /// knows.
    fn has_stored(&self, membership: &Membership, node: NodeId, version: u64) -> bool {
        membership.catalog_of(node).and_then(|digest| self.metadata().version_of(digest)) >= Some(version)
    }
}

#[cfg(test)]
mod component_test;
