//! Finds the plugin that a policy names, and checks the settings that depend on it.

use super::KeyspacesService;
use crate::cluster::access::Requester;
use crate::services::conflicts::LatticeChange;
use crate::services::kv::Headers;
use crate::services::messages::problem::{self, node_stopping};
use crate::services::plugin_config;
use merganser_core::model::catalog::{
    CONFLICT_LOG_MS_DEFAULT, Change, KeyspaceEntry, PluginRef, Policy, Protocol, Revision, Settings,
};
use merganser_core::model::plugin::World;
use merganser_core::model::version::Kind;
use merganser_core::protocol::admin::{AdminReply, AdminRequest, PluginView};
use std::time::Instant;
use tonic::{Code, Status};

const SHORT_HASH_DIGITS: usize = 12;

impl KeyspacesService {
    async fn plugin(&self, plugin: &str) -> Result<PluginView, Status> {
        let request = AdminRequest::GetPlugin { plugin: plugin.into() };
        match self.0.driver.admin_request(request, Instant::now()).await.ok_or_else(node_stopping)? {
            AdminReply::Plugins(mut views) => {
                views.pop().ok_or_else(|| Status::internal("core's reply lacks the plugin"))
            }
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("unexpected reply from core")),
        }
    }

    /// Parses a policy, in any letter case: `siblings`, `lww`, `atomic`, `resolver:<plugin>`, `lattice:<plugin>`, or a
    /// plugin's name. The name of its world may also precede a plugin.
    ///
    /// The built-in names take precedence, so a plugin that is named `atomic` or `lww` needs its prefix.
    pub(super) async fn policy(&self, text: &str) -> Result<Policy, Status> {
        let lower = text.to_ascii_lowercase();
        let unknown = || {
            let known = "siblings, lww, atomic, a plugin's name, resolver:<plugin> or lattice:<plugin>";
            problem::invalid("policy", format!("{text:?} is not a policy; use {known}"))
        };
        let (resolves, entry) = match lower.split_once(':').map(|(kind, name)| (kind.trim(), name.trim())) {
            None if lower.trim() == "siblings" => return Ok(Policy::Siblings),
            None if lower.trim() == "lww" => return Ok(Policy::Lww),
            None if lower.trim() == "atomic" => return Ok(Policy::Atomic),
            None => {
                let entry = self.plugin(lower.trim()).await.map_err(|_| unknown())?.entry;
                (entry.world.resolves(), entry)
            }
            Some((_, "")) => return Err(unknown()),
            Some(("resolver" | "three-way", name)) => (true, self.plugin(name).await?.entry),
            Some(("lattice" | "replicated-type", name)) => (false, self.plugin(name).await?.entry),
            Some(_) => return Err(unknown()),
        };
        let plugin = PluginRef { name: entry.name, hash: entry.hash };
        Ok(if resolves { Policy::Resolver(plugin) } else { Policy::Lattice(plugin) })
    }

    pub(super) async fn is_three_way(&self, policy: &Policy) -> Result<bool, Status> {
        let Policy::Resolver(plugin) = policy else { return Ok(false) };
        Ok(self.plugin(&plugin.hash.to_string()).await?.entry.world == World::ThreeWay)
    }

    /// Clears `merge_at_write` where it has no effect. The catalog keeps it under other policies, for a rollback.
    pub(super) async fn show_effective_merge(&self, settings: &mut Settings) {
        if settings.merge_at_write && matches!(self.is_three_way(&settings.policy).await, Ok(false)) {
            settings.merge_at_write = false;
        }
    }

    /// Returns the retention of the conflict log that a keyspace with this policy gets by default, if it gets one.
    pub(super) async fn default_conflict_log(&self, policy: &Policy) -> Result<Option<u64>, Status> {
        let has_log = policy.kind() == Kind::Causal && self.0.coming_protocol().await? >= Protocol::V11;
        Ok(has_log.then_some(CONFLICT_LOG_MS_DEFAULT))
    }

    /// Completes an update with the defaults that come with its policy.
    pub(super) async fn add_defaults(
        &self,
        requester: &Requester,
        name: &str,
        change: &mut Change,
        resets_log: bool,
    ) -> Result<(), Status> {
        if change.policy.is_none() && !resets_log {
            return Ok(());
        }
        let before =
            self.view(requester, AdminRequest::GetKeyspace { name: name.into() }).await?.entry.settings;
        let policy = change.policy.clone().unwrap_or(before.policy.clone());
        // The first resolver replaces all siblings that the keyspace has kept.
        let starts_resolving = before.policy == Policy::Siblings && matches!(policy, Policy::Resolver(_));
        if resets_log {
            // A reset never deletes a log, not even before the finalization that makes logs the default.
            change
                .conflict_log_ms
                .get_or_insert((policy.kind() == Kind::Causal).then_some(CONFLICT_LOG_MS_DEFAULT));
        } else if starts_resolving
            && before.conflict_log_ms.is_none()
            && let Some(default) = self.default_conflict_log(&policy).await?
        {
            change.conflict_log_ms.get_or_insert(Some(default));
        }
        let keeps_siblings = before.write_back_delay_ms.is_none();
        if !keeps_siblings && self.is_three_way(&policy).await? && !self.is_three_way(&before.policy).await? {
            merge_at_write_by_default(change);
        }
        Ok(())
    }

    /// Refuses an update that does not suit the plugin which the keyspace would then have.
    pub(super) async fn check_update(
        &self,
        requester: &Requester,
        name: &str,
        change: &Change,
    ) -> Result<(), Status> {
        let changes_plugin = change.policy.is_some() || change.plugin_config.is_some();
        let asks_for_write = change.merge_at_write == Some(true);
        if !changes_plugin && !asks_for_write {
            return Ok(());
        }
        let entry = self.view(requester, AdminRequest::GetKeyspace { name: name.into() }).await?.entry;
        let settings = changed(&entry, change);
        if asks_for_write && !self.is_three_way(&settings.policy).await? {
            return Err(needs_three_way());
        }
        if changes_plugin {
            plugin_config::check_settings(&self.0.host, name, &settings).await?;
        }
        Ok(())
    }

    /// Refuses an unforced change to a lattice module that is not compatible with the attached one. For one that is,
    /// returns the revision of the keyspace that was checked.
    pub(super) async fn check_lattice_change(
        &self,
        headers: Headers,
        name: &str,
        change: &Change,
    ) -> Result<Option<Revision>, Status> {
        if change.force_lattice_change || (change.policy.is_none() && !change.rollback) {
            return Ok(None);
        }
        let entry =
            self.view(&headers.requester, AdminRequest::GetKeyspace { name: name.into() }).await?.entry;
        let settings = changed(&entry, change);
        let (Policy::Lattice(from), Policy::Lattice(to)) = (entry.settings.policy, settings.policy.clone())
        else {
            return Ok(None);
        };
        // Core refuses a plugin of another kind.
        if from.hash == to.hash || self.plugin(&to.hash.to_string()).await?.entry.world.resolves() {
            return Ok(None);
        }
        plugin_config::await_module(&self.0.host, to.hash).await?;
        let (plugin, hash) = (to.name.clone(), to.hash.to_string());
        let change = LatticeChange { from, to, settings, is_rollback: change.rollback };
        let obstacle = match self.1.obstacle(headers, name, change).await {
            Ok(None) => return Ok(Some(entry.revision)),
            Ok(Some(obstacle)) => obstacle,
            Err(busy) if busy.code() == Code::ResourceExhausted => return Err(busy),
            Err(status) => format!("could not be tried on the stored states ({})", status.message()),
        };
        let reason = format!(
            "{plugin:?} {obstacle}; see `merganser plugin dry-run {name} {}`, or attach it anyway with \
             --force-lattice-change",
            &hash[..SHORT_HASH_DIGITS]
        );
        Err(problem::invalid("policy", reason))
    }
}

/// Lets a keyspace that gets a three-way plugin merge at write, unless the change says otherwise.
pub(super) fn merge_at_write_by_default(change: &mut Change) {
    // Whoever configures write-back expects siblings to be stored.
    if change.write_back_delay_ms.is_none() {
        change.merge_at_write.get_or_insert(true);
    }
}

/// Returns the settings that a keyspace would have after a change.
fn changed(entry: &KeyspaceEntry, change: &Change) -> Settings {
    let mut settings = entry.settings.clone();
    if change.rollback
        && let Some(previous) = entry.rollback_target()
    {
        settings.policy = previous.policy;
        settings.plugin_config = previous.plugin_config;
        settings.plugin_budget = previous.plugin_budget;
    }
    change.apply(settings)
}

pub(super) fn needs_three_way() -> Status {
    problem::invalid("merge", "merging at write needs a three-way plugin, such as json-merge, as the policy")
}
