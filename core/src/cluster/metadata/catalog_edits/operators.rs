//! Handles admin requests.
//!
//! Queries are answered from the local metadata, and changes are proposed as change requests. The reply to a
//! catalog change waits until every reachable node is ready for it, or until a timeout, and lists the nodes
//! that are not.

use super::change_request::ChangeRequest;
use crate::base::id::{ClientTicket, Millis, NodeId, PluginHash};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::plugin_distribution::fetch::Loading;
use crate::model::catalog::{Catalog, ClusterSettings, KeyspaceEntry, PluginEntry, Principals, Protocol};
use crate::model::config::Config;
use crate::model::layout::{ChangeId, HISTORY_MAX};
use crate::model::plugin::LawCheck;
use crate::protocol::admin::{
    AdminProblem, AdminReply, AdminRequest, KeyspaceView, PluginView, PrincipalsView,
};
use crate::protocol::event::Effect;
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// How long an operator's reply waits for the other nodes.
const READY_TIMEOUT_MS: u64 = 25_000;
/// Maximum restore window of a dropped keyspace: one year.
const KEEP_MS_MAX: u64 = 365 * 24 * 3_600_000;
/// Maximum number of waiting replies. Beyond it, the oldest is sent with the progress so far.
const WAITS_MAX: usize = 256;

/// An admin reply that waits for the other nodes to be ready.
pub(in crate::cluster::metadata) struct WaitingOperator {
    ticket: ClientTicket,
    until: Millis,
    what: Awaited,
}

/// The change that the nodes must be ready for.
enum Awaited {
    /// A keyspace, as the operator's decree left it.
    Keyspace(Box<KeyspaceEntry>),
    /// A keyspace that this change has dropped or truncated, which its writers must confirm.
    Emptied(Box<KeyspaceEntry>, ChangeId),
    /// A module.
    Plugin(PluginHash),
    /// The users, as the operator's decree left them.
    Principals(Principals),
    /// The cluster-wide settings, as the operator's decree left them.
    ClusterSettings(ClusterSettings),
}

impl MetadataService {
    /// Handles an admin request.
    pub(crate) fn admin(
        &mut self,
        ctx: &mut StepContext,
        membership: &mut Membership,
        ticket: ClientTicket,
        request: AdminRequest,
    ) {
        let reply = match request {
            AdminRequest::CreateKeyspace { name, settings, allow_unlawful_plugin } => {
                let at = membership.wall_time(ctx.now);
                return self.propose(
                    ctx,
                    membership,
                    Some(ticket),
                    ChangeRequest::Create { name, settings, allow_unlawful_plugin, at },
                );
            }
            AdminRequest::UpdateKeyspace { name, change, if_revision } => {
                let known = self.catalog().keyspaces.get(&name).map(|entry| entry.revision);
                let seen = if_revision.or(known);
                return self.propose(
                    ctx,
                    membership,
                    Some(ticket),
                    ChangeRequest::Update { name, change, seen },
                );
            }
            AdminRequest::DropKeyspace { name, keep_ms, force } => {
                let until = match keep_ms {
                    0 => Millis(0),
                    _ => membership.latest_wall_time(ctx.now).after(keep_ms.min(KEEP_MS_MAX)),
                };
                return self.propose(
                    ctx,
                    membership,
                    Some(ticket),
                    ChangeRequest::Drop { name, until, force },
                );
            }
            AdminRequest::RestoreKeyspace { name } => {
                let at = membership.wall_time(ctx.now);
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Restore { name, at });
            }
            AdminRequest::TruncateKeyspace { name, force } => {
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Truncate { name, force });
            }
            AdminRequest::ListDropped => {
                let (catalog, at) = (self.catalog(), membership.wall_time(ctx.now));
                let restorable = catalog.dropped.keys().filter_map(|name| catalog.restorable(name, at));
                AdminReply::Dropped(restorable.cloned().collect())
            }
            AdminRequest::GetKeyspace { name } => match self.user_keyspace(&name) {
                Ok(entry) => AdminReply::Keyspaces(vec![self.keyspace_view(ctx.config, membership, entry)]),
                Err(problem) => AdminReply::Failed(problem),
            },
            AdminRequest::ListKeyspaces => {
                let entries: Vec<KeyspaceEntry> = self.catalog().keyspaces.values().cloned().collect();
                AdminReply::Keyspaces(
                    entries
                        .into_iter()
                        .filter(|entry| !KeyspaceEntry::is_log_name(&entry.name))
                        .map(|entry| self.keyspace_view(ctx.config, membership, entry))
                        .collect(),
                )
            }
            AdminRequest::UploadPlugin { name, module, law_check } => {
                return self.upload(ctx, membership, ticket, name, module, law_check);
            }
            AdminRequest::GetPlugin { plugin } => match self.plugin(&plugin) {
                Ok(entry) => {
                    AdminReply::Plugins(vec![self.plugin_view(ctx.config, membership, entry.clone())])
                }
                Err(problem) => AdminReply::Failed(problem),
            },
            AdminRequest::ListPlugins => {
                let entries: Vec<PluginEntry> = self.plugins().cloned().collect();
                AdminReply::Plugins(
                    entries
                        .into_iter()
                        .map(|entry| self.plugin_view(ctx.config, membership, entry))
                        .collect(),
                )
            }
            AdminRequest::RemovePlugin { plugin } => {
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Remove { plugin });
            }
            AdminRequest::ChangePrincipal { name, change } => {
                return self.propose(
                    ctx,
                    membership,
                    Some(ticket),
                    ChangeRequest::Principal { name, change },
                );
            }
            AdminRequest::ListPrincipals => AdminReply::Principals(self.principals_view(
                ctx.config,
                membership,
                self.catalog().principals.clone(),
            )),
            AdminRequest::Recover { lost } => {
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Recover { lost });
            }
            AdminRequest::GetOutcome { change } if change.version > self.metadata().head.version => {
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Decide(change));
            }
            AdminRequest::GetOutcome { change } => self.outcome_of(change),
            AdminRequest::Invite(invitation) => {
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Invite(invitation));
            }
            AdminRequest::Preview(edits, when) => self
                .preview(membership, edits, when)
                .map_or_else(AdminReply::Failed, |preview| AdminReply::Preview(Box::new(preview))),
            AdminRequest::PreviewRecovery { lost } => self
                .preview_recovery(ctx.config, membership, lost)
                .map_or_else(AdminReply::Failed, |preview| AdminReply::Preview(Box::new(preview))),
            AdminRequest::Commit { edits, digest, when } => {
                return self.propose(
                    ctx,
                    membership,
                    Some(ticket),
                    ChangeRequest::Commit { edits, digest, when },
                );
            }
            AdminRequest::Control(steer) => {
                return self.propose(ctx, membership, Some(ticket), ChangeRequest::Control(steer));
            }
            AdminRequest::Finalize => match &self.catalog().cluster_settings {
                Some(settings) if settings.protocol == Protocol::NEWEST => {
                    AdminReply::ClusterSettings(self.cluster_settings_view(ctx.config, membership, settings))
                }
                _ => return self.propose(ctx, membership, Some(ticket), ChangeRequest::Finalize),
            },
            AdminRequest::RenewContextKey { forget_former } => {
                return self.propose(
                    ctx,
                    membership,
                    Some(ticket),
                    ChangeRequest::RenewContextKey { forget_former },
                );
            }
        };
        ctx.effects.push(Effect::AdminReply { ticket, reply });
    }

    fn upload(
        &mut self,
        ctx: &mut StepContext,
        membership: &Membership,
        ticket: ClientTicket,
        name: String,
        module: Bytes,
        law_check: Option<LawCheck>,
    ) {
        let hash = PluginHash(*blake3::hash(&module).as_bytes());
        if let Some(current) = self.built_in.instead_of(hash, Protocol::NEWEST) {
            let reason =
                format!("this is an earlier module of the built-in {:?}; attach that instead", current.name);
            let reply = AdminReply::Failed(AdminProblem::Refused(reason));
            return ctx.effects.push(Effect::AdminReply { ticket, reply });
        }
        let is_same = |plugin: &PluginEntry| plugin.hash == hash && (name.is_empty() || name == plugin.name);
        let is_named = self.plugins().any(&is_same);
        let means_it = |plugin: &PluginEntry| plugin.hash == hash;
        // Without a name, the push is for the one that the module declares, which may be any of its names.
        let is_latest = self
            .plugins()
            .filter(|plugin| is_same(plugin))
            .all(|plugin| self.plugin(&plugin.name).is_ok_and(means_it));
        // A check that came to a verdict replaces an incomplete one.
        let is_decided = law_check.as_ref().is_some_and(LawCheck::is_decided);
        let is_checked = |plugin: &PluginEntry| {
            plugin.built_in || plugin.law_check.as_ref().is_some_and(|old| old.is_decided() || !is_decided)
        };
        let adds_check =
            law_check.is_some() && !self.plugins().filter(|plugin| is_same(plugin)).any(is_checked);
        if is_named && is_latest && !adds_check && self.ready.contains(&hash) {
            // The same module was already pushed under this name, and the name still means it.
            return self.wait(ctx, membership, ticket, Awaited::Plugin(hash));
        }
        if let Err(problem) = self.check_plugin_capacity(hash, module.len() as u64) {
            return ctx.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
        }
        let loading = self.loading.entry(hash).or_insert_with(|| Loading::new(true));
        loading.module = Some(module.clone());
        (loading.local, loading.refused) = (true, false);
        loading.uploads.push((ticket, name, law_check));
        ctx.effects.push(Effect::LoadPlugin { hash, module });
    }

    fn outcome_of(&self, change: ChangeId) -> AdminReply {
        let Some(holds) = self.metadata().contains(change) else {
            let version = self.metadata().head.version;
            let reason = format!(
                "is not among the {HISTORY_MAX} versions up to {version}; inspect the settings that \
                 it was meant to change"
            );
            return AdminReply::Failed(AdminProblem::InvalidArgument { field: "change", reason });
        };
        AdminReply::Outcome { holds }
    }

    /// Completes a change request whose decree was chosen. The operator gets the reply once the members are
    /// ready. `to_confirm` is a drop or truncation that is no success before the keyspace's writers have stored it.
    pub(in crate::cluster::metadata) fn on_change_chosen(
        &mut self,
        ctx: &mut StepContext,
        membership: &Membership,
        ticket: Option<ClientTicket>,
        change_request: &ChangeRequest,
        entries: &Catalog,
        to_confirm: Option<ChangeId>,
    ) {
        match change_request {
            ChangeRequest::Inherit => self.inheritance_chosen(ctx),
            ChangeRequest::Fence(requested) => self.on_fence_chosen(*requested),
            _ => {}
        }
        let Some(ticket) = ticket else { return };
        if let (ChangeRequest::Finalize, Some(settings)) = (change_request, &entries.cluster_settings) {
            return self.wait(ctx, membership, ticket, Awaited::ClusterSettings(settings.clone()));
        }
        let dropped = entries.dropped.values().map(|dropped| &dropped.entry);
        let keyspace =
            entries.keyspaces.values().chain(dropped).find(|entry| !KeyspaceEntry::is_log_name(&entry.name));
        let awaited = keyspace
            .map(|entry| match to_confirm {
                Some(change) => Awaited::Emptied(Box::new(entry.clone()), change),
                None => Awaited::Keyspace(Box::new(entry.clone())),
            })
            .or_else(|| entries.principals.clone().map(Awaited::Principals))
            .or_else(|| entries.live_plugins().next().map(|plugin| Awaited::Plugin(plugin.hash)))
            .or_else(|| entries.cluster_settings.clone().map(Awaited::ClusterSettings));
        let reply = match (awaited, change_request) {
            (_, ChangeRequest::Invite(_) | ChangeRequest::Commit { .. } | ChangeRequest::Control(_)) => {
                AdminReply::Layout(Box::new(self.layout().clone()))
            }
            (Some(awaited), _) => return self.wait(ctx, membership, ticket, awaited),
            (None, ChangeRequest::Decide(change)) => self.outcome_of(*change),
            (None, ChangeRequest::Recover { .. }) => {
                AdminReply::MetadataLog(self.metadata_log_view(ctx.config, membership))
            }
            (None, _) => {
                let removed = entries.plugins.values().cloned();
                AdminReply::Plugins(
                    removed.map(|entry| self.plugin_view(ctx.config, membership, entry)).collect(),
                )
            }
        };
        ctx.effects.push(Effect::AdminReply { ticket, reply });
    }

    fn wait(&mut self, ctx: &mut StepContext, membership: &Membership, ticket: ClientTicket, what: Awaited) {
        self.waits.push(WaitingOperator { ticket, until: ctx.now.after(READY_TIMEOUT_MS), what });
        if self.waits.len() > WAITS_MAX
            && let Some(first) = self.waits.first_mut()
        {
            first.until = ctx.now;
        }
        self.poll_waiting_operators(ctx, membership);
    }

    /// Replies to operators whose change is ready on every reachable node, or whose wait has timed out.
    pub(in crate::cluster::metadata) fn poll_waiting_operators(
        &mut self,
        ctx: &mut StepContext,
        membership: &Membership,
    ) {
        for wait in std::mem::take(&mut self.waits) {
            let (reply, is_final) = self.progress(ctx.config, membership, &wait.what);
            if is_final || wait.until <= ctx.now {
                ctx.effects.push(Effect::AdminReply { ticket: wait.ticket, reply });
            } else {
                self.waits.push(wait);
            }
        }
    }

    /// Returns the reply that an operator would get now, and whether there is nothing left to wait for.
    fn progress(&self, config: &Config, membership: &Membership, awaited: &Awaited) -> (AdminReply, bool) {
        if let Awaited::Emptied(entry, change) = awaited
            && let Err(problem) = self.check_confirmed(membership, entry, *change)
        {
            return (AdminReply::Failed(problem), false);
        }
        let is_final = |waiting: &[NodeId]| !self.any_reachable(membership, waiting);
        match awaited {
            Awaited::Plugin(hash) => {
                let Some(entry) = self.plugin_of_hash(*hash) else {
                    let removed = AdminProblem::NotFound { what: "plugin", name: hash.to_string() };
                    return (AdminReply::Failed(removed), true);
                };
                let view = self.plugin_view(config, membership, entry.clone());
                let is_final = is_final(&view.waiting);
                (AdminReply::Plugins(vec![view]), is_final)
            }
            // Report the entry that this operator's change produced, even if others have changed it since.
            Awaited::Keyspace(entry) | Awaited::Emptied(entry, _) => {
                let view = self.keyspace_view(config, membership, KeyspaceEntry::clone(entry));
                let is_final = is_final(&view.waiting);
                (AdminReply::Keyspaces(vec![view]), is_final)
            }
            Awaited::Principals(principals) => {
                let view = self.principals_view(config, membership, Some(principals.clone()));
                let is_final = is_final(&view.waiting);
                (AdminReply::Principals(view), is_final)
            }
            Awaited::ClusterSettings(cluster_settings) => {
                let view = self.cluster_settings_view(config, membership, cluster_settings);
                let is_final = is_final(&view.waiting);
                (AdminReply::ClusterSettings(view), is_final)
            }
        }
    }

    /// Returns whether any of these nodes is worth waiting for. Unreachable and forked nodes are not; the
    /// reply lists them.
    fn any_reachable(&self, membership: &Membership, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|node| membership.is_in_contact(*node) && !self.forked.contains_key(node))
    }

    pub(in crate::cluster::metadata) fn keyspace_view(
        &self,
        config: &Config,
        membership: &Membership,
        entry: KeyspaceEntry,
    ) -> KeyspaceView {
        let plugin = entry.settings.policy.plugin().map(|plugin| plugin.hash);
        let version = self.version_of_name(&entry.name);
        let (ready, waiting) = self.readiness(config, |node| {
            let holds = plugin.is_none_or(|hash| self.has_module(config, membership, node, hash));
            holds && self.has_stored(membership, node, version)
        });
        KeyspaceView { entry, ready, waiting }
    }

    pub(in crate::cluster::metadata) fn plugin_view(
        &self,
        config: &Config,
        membership: &Membership,
        entry: PluginEntry,
    ) -> PluginView {
        let keyspaces = self.users(entry.hash);
        let former_keyspaces = self.former_users(entry.hash);
        let (ready, waiting) =
            self.readiness(config, |node| self.has_module(config, membership, node, entry.hash));
        PluginView { entry, keyspaces, former_keyspaces, ready, waiting }
    }

    fn principals_view(
        &self,
        config: &Config,
        membership: &Membership,
        principals: Option<Principals>,
    ) -> PrincipalsView {
        let version = principals.as_ref().map_or(0, |principals| principals.revision.counter);
        let (ready, waiting) = self.readiness(config, |node| self.has_stored(membership, node, version));
        let by_name = principals.map(|principals| principals.by_name).unwrap_or_default();
        PrincipalsView { principals: by_name.into_values().collect(), ready, waiting }
    }

    pub(in crate::cluster::metadata) fn readiness(
        &self,
        config: &Config,
        is_ready: impl Fn(NodeId) -> bool,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        config
            .members
            .iter()
            .map(|member| member.ring.id)
            .filter(|node| !self.layout().is_invited(*node))
            .partition(|node| is_ready(*node))
    }
}
