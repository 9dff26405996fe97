//! Brings the catalog of an earlier release up to date, in one decree that any node proposes and a majority chooses.
//!
//! - A cluster whose protocol this release does not speak is finalized. The earlier release cannot connect to this one,
//!   so there is no member to wait for.
//! - A keyspace whose built-in module has been replaced gets the newest one that all nodes have. Finalizing an upgrade
//!   does the same.
//!
//! The decree keeps the keys that verify saved contexts. Until it is chosen, a node acts on the previous release's
//! protocol even if its catalog names an older one. That is safe, because it connects to no node that does
//! otherwise.
//!
//! The program knows replaced built-in modules only by their hashes. It embeds those of the previous release,
//! because the nodes of that release have no newer ones.

use super::change_request::Plan;
use super::cluster_settings::common_protocol;
use crate::base::id::PluginHash;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{Catalog, KeyspaceEntry, PluginRef, Policy, Protocol, Revision};
use crate::model::config::Config;
use crate::model::plugin::LawOutcome;
use crate::protocol::admin::AdminProblem;

impl MetadataService {
    pub(in crate::cluster::metadata) fn needs_migration(&self) -> bool {
        self.metadata().is_unfinalized()
            || self.retained_modules.iter().any(|hash| self.current_module(*hash) != *hash)
    }

    pub(super) fn plan_migration(
        &self,
        config: &Config,
        membership: &Membership,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        if !self.needs_migration() {
            return Err(AdminProblem::Refused("another node has migrated the catalog".to_owned()));
        }
        if self.metadata().is_unfinalized() {
            return Ok(self.plan_protocol(config, common_protocol(config, membership), revision));
        }
        let mut entries = Catalog::default();
        self.add_outdated_keyspaces(&mut entries, self.module_protocol(), revision);
        Ok(Plan::new(entries))
    }

    /// Adds the keyspaces that have other built-in modules than those of a protocol. Every entry of a decree then gets
    /// these, as a dropped keyspace does when it is restored.
    pub(super) fn add_outdated_keyspaces(
        &self,
        entries: &mut Catalog,
        protocol: Protocol,
        revision: Revision,
    ) {
        let is_outdated = |hash: &&PluginHash| self.built_in.instead_of(**hash, protocol).is_some();
        let outdated = self.retained_modules.iter().filter(is_outdated);
        for entry in outdated.flat_map(|hash| self.catalog().retainers(*hash)) {
            entries.keyspaces.entry(entry.name.clone()).or_insert_with(|| entry.clone()).revision = revision;
        }
    }

    /// Returns the module that stands for `hash`: itself, unless it is a built-in module of another protocol.
    pub(in crate::cluster::metadata) fn current_module(&self, hash: PluginHash) -> PluginHash {
        self.built_in.instead_of(hash, self.module_protocol()).map_or(hash, |current| current.hash)
    }

    /// Exchanges the built-in modules of a keyspace and of its rollback targets for those of a protocol.
    pub(super) fn attach_current_modules(&self, entry: &mut KeyspaceEntry, protocol: Protocol) {
        let instead_of = |plugin: &PluginRef| self.built_in.instead_of(plugin.hash, protocol);
        let exchange = |plugin: &mut PluginRef| instead_of(plugin).map(|current| *plugin = current).is_some();
        let exchange_in = |policy: &mut Policy| match policy {
            Policy::Resolver(plugin) | Policy::Lattice(plugin) => exchange(plugin),
            Policy::Siblings | Policy::Lww | Policy::Atomic => false,
        };
        if entry.former.iter().any(|plugin| instead_of(plugin).is_some()) {
            // Without `previous`, the rollback target is the first of `former`, which may go below.
            entry.previous = entry.previous.take().or_else(|| entry.rollback_target());
        }
        if exchange_in(&mut entry.settings.policy) {
            entry.epoch += 1;
        }
        if let Some(previous) = &mut entry.previous {
            exchange_in(&mut previous.policy);
        }
        let mut kept: Vec<PluginHash> = entry.settings.policy.plugin().iter().map(|it| it.hash).collect();
        entry.former.retain_mut(|plugin| {
            exchange(plugin);
            let is_new = !kept.contains(&plugin.hash);
            kept.push(plugin.hash);
            is_new
        });
    }
}

/// Adds the plugins whose stored check passed although it found lost data, so that they are attached no more. Such a
/// report begins with a line like `passed 700 cases, with warnings for L7, L11`, and says if the author allowed that.
pub(super) fn mark_lossy_plugins(catalog: &Catalog, entries: &mut Catalog, revision: Revision) {
    for (key, mut entry) in catalog.plugins.clone() {
        let Some(check) = entry.law_check.as_mut().filter(|check| check.outcome == LawOutcome::Passed) else {
            continue;
        };
        let (summary, details) = check.report.split_once('\n').unwrap_or((&check.report, ""));
        if summary.split([' ', ',']).any(|law| law == "L11") && !details.contains("  allowed L11 ") {
            (check.outcome, check.report) = (
                LawOutcome::Lossy,
                format!("failed: it loses data (L11), and does not declare that\n{details}"),
            );
            entry.revision = revision;
            entries.plugins.insert(key, entry);
        }
    }
}
