//! Checks that a plugin may be attached to a keyspace, and that the cluster's protocol supports it.

use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{Catalog, KeyspaceEntry, Policy, PreviousPolicy, Protocol, Settings};
use crate::model::plugin::{LawCheck, LawOutcome, World};
use crate::protocol::admin::AdminProblem;

impl MetadataService {
    /// Checks that the module of a keyspace's policy exists and suits the settings.
    pub(super) fn check_plugin(&self, settings: &Settings) -> Result<(), AdminProblem> {
        let Some(pinned) = settings.policy.plugin() else { return Ok(()) };
        let Some(plugin) = self.plugin_of_hash(pinned.hash) else {
            return Err(AdminProblem::NotFound { what: "plugin", name: pinned.name.clone() });
        };
        let (name, world) = (&pinned.name, plugin.world);
        if world.resolves() != matches!(settings.policy, Policy::Resolver(_)) {
            let kind = if world.resolves() { "resolver" } else { "lattice" };
            let reason = format!("{name:?} is a plugin of another kind; use {kind}:{name}");
            return Err(AdminProblem::InvalidArgument { field: "policy", reason });
        }
        if world == World::ThreeWay && settings.ancestors == 0 {
            let reason = format!("must be at least 1, because {name:?} merges with a common ancestor");
            return Err(AdminProblem::InvalidArgument { field: "ancestors", reason });
        }
        Ok(())
    }

    pub(super) fn is_three_way(&self, policy: &Policy) -> bool {
        let plugin = policy.plugin().and_then(|pinned| self.plugin_of_hash(pinned.hash));
        plugin.is_some_and(|plugin| plugin.world == World::ThreeWay)
    }

    /// Refuses a module that failed its law check under any of its names, unless that `is_allowed`.
    pub(super) fn check_laws(&self, settings: &Settings, is_allowed: bool) -> Result<(), AdminProblem> {
        let Some(pinned) = settings.policy.plugin().filter(|_| !is_allowed) else { return Ok(()) };
        let mut checks = self.catalog().names_of(pinned.hash).filter_map(|entry| entry.law_check.as_ref());
        let is_refused = |check: &&LawCheck| match check.outcome {
            LawOutcome::Passed | LawOutcome::Incomplete => false,
            LawOutcome::Failed => true,
            LawOutcome::Lossy => !settings.is_restoring(),
        };
        let Some(failed) = checks.find(is_refused) else { return Ok(()) };
        let (name, summary) = (&pinned.name, failed.report.lines().next().unwrap_or_default());
        Err(AdminProblem::Refused(format!(
            "{name:?} failed its law check ({summary}), so it may lose data or keep replicas from converging; see \
             `merganser plugin show {name}`, or attach it anyway with --allow-unlawful-plugin"
        )))
    }
}

/// Returns a keyspace's settings with its previous policy.
pub(super) fn rolled_back(entry: &KeyspaceEntry) -> Result<Settings, AdminProblem> {
    let Some(PreviousPolicy { policy, plugin_config, plugin_budget }) = entry.rollback_target() else {
        let name = &entry.name;
        return Err(AdminProblem::Refused(match entry.previous {
            Some(_) => format!(
                "{name:?} was rolled back already; to attach another policy, run `merganser keyspace set {name} \
                 --policy POLICY`"
            ),
            None => format!("{name:?} has no previous policy to roll back to"),
        }));
    };
    Ok(Settings { policy, plugin_config, plugin_budget, ..entry.settings.clone() })
}

/// Refuses entries that an earlier release could not read, while nodes may still go back to one.
pub(super) fn check_protocol(entries: &Catalog, protocol: Protocol) -> Result<(), AdminProblem> {
    let needs_v5 = entries.keyspaces.values().any(|entry| entry.settings.ancestors > 0)
        || entries.plugins.values().any(|entry| entry.world == World::ThreeWay);
    let needs_v6 = entries.keyspaces.values().any(KeyspaceEntry::needs_v6);
    let needs_v7 = entries.keyspaces.values().any(|entry| entry.settings.copies.is_some());
    let needs_v8 = entries.keyspaces.values().any(|entry| entry.settings.merge_at_write);
    let is_atomic = entries.keyspaces.values().any(|entry| entry.settings.policy == Policy::Atomic);
    let has_feed = entries.keyspaces.values().any(|entry| entry.settings.change_feed_ms.is_some());
    let has_expiring_lattice = entries
        .keyspaces
        .values()
        .any(|entry| matches!(entry.settings.policy, Policy::Lattice(_)) && entry.settings.ttl_ms.is_some());
    let lacking = if needs_v7 && protocol < Protocol::V7 {
        "datacenters need protocol 7"
    } else if needs_v5 && protocol < Protocol::V5 {
        "ancestors and three-way plugins need protocol 5"
    } else if needs_v6 && protocol < Protocol::V6 {
        "conflict logs, leveled compaction and restores need protocol 6"
    } else if needs_v8 && protocol < Protocol::V8 {
        "merging at write needs protocol 8"
    } else if is_atomic && protocol < Protocol::V8 {
        "atomic keyspaces need protocol 8"
    } else if has_expiring_lattice && protocol < Protocol::V8 {
        "expiry in a lattice keyspace needs protocol 8"
    } else if has_feed && protocol < Protocol::V8 {
        "a change feed needs protocol 8"
    } else {
        return Ok(());
    };
    Err(needs_finalization(lacking))
}

/// Returns the refusal of a feature that the finalized protocol lacks.
pub(in crate::cluster::metadata) fn needs_finalization(lacking: &str) -> AdminProblem {
    AdminProblem::Refused(format!(
        "{lacking}; once all nodes are upgraded and none will be rolled back, run `merganser cluster finalize`"
    ))
}
