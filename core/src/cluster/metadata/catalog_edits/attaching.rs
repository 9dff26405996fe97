//! Checks that a plugin may be attached to a keyspace.

use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{KeyspaceEntry, Policy, PreviousPolicy, Settings};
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
