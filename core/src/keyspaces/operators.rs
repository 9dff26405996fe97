//! What operators ask of the catalog, and when they are told that all nodes are ready for it.
//!
//! In: admin requests. Out: wishes, replies that name who is ready. Absent: what a wish comes to, how a change travels.

use super::Keyspaces;
use super::modules::Loading;
use super::wish::Wish;
use crate::admin::{AdminProblem, AdminReply, AdminRequest, KeyspaceView, PluginView, PrincipalsView};
use crate::catalog::{Basics, Catalog, KeyspaceEntry, PluginEntry, Principals};
use crate::config::Config;
use crate::event::Effect;
use crate::id::{ClientTicket, Millis, NodeId, PluginHash};
use crate::layout::{ChangeId, HISTORY_MAX};
use crate::membership::Membership;
use crate::turn::Turn;
use bytes::Bytes;

/// How long an operator's reply waits for the other nodes.
const READY_PATIENCE_MS: u64 = 25_000;
/// Longest that a dropped keyspace can be restored: a year.
const KEEP_MS_MAX: u64 = 365 * 24 * 3_600_000;
/// Operators who wait; beyond, the one who came first is told how far it has come.
const WAITS_MAX: usize = 256;

/// An operator who waits for the other nodes.
pub(super) struct WaitingOperator {
    ticket: ClientTicket,
    until: Millis,
    what: Awaited,
}

/// What everybody is to be ready for.
enum Awaited {
    /// A keyspace as a majority has stored it for this operator.
    Keyspace(Box<KeyspaceEntry>),
    /// A module.
    Plugin(PluginHash),
    /// Principals as a majority has stored them.
    Principals(Principals),
    /// The same of what holds for the cluster as a whole.
    Basics(Basics),
}

impl Keyspaces {
    /// An operator asks.
    pub(crate) fn admin(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        ticket: ClientTicket,
        request: AdminRequest,
    ) {
        let reply = match request {
            AdminRequest::CreateKeyspace { name, settings } => {
                let at = membership.wall_time(turn.now);
                return self.propose(turn, membership, Some(ticket), Wish::Create { name, settings, at });
            }
            AdminRequest::UpdateKeyspace { name, change, if_revision } => {
                let known = self.catalog().keyspaces.get(&name).map(|entry| entry.revision);
                let seen = if_revision.or(known);
                return self.propose(turn, membership, Some(ticket), Wish::Update { name, change, seen });
            }
            AdminRequest::DropKeyspace { name, keep_ms } => {
                let until = match keep_ms {
                    0 => Millis(0),
                    _ => membership.wall_time(turn.now).after(keep_ms.min(KEEP_MS_MAX)),
                };
                return self.propose(turn, membership, Some(ticket), Wish::Drop { name, until });
            }
            AdminRequest::RestoreKeyspace { name } => {
                let at = membership.wall_time(turn.now);
                return self.propose(turn, membership, Some(ticket), Wish::Restore { name, at });
            }
            AdminRequest::TruncateKeyspace { name } => {
                return self.propose(turn, membership, Some(ticket), Wish::Truncate { name });
            }
            AdminRequest::ListDropped => {
                let (catalog, at) = (self.catalog(), membership.wall_time(turn.now));
                let restorable = catalog.dropped.keys().filter_map(|name| catalog.restorable(name, at));
                AdminReply::Dropped(restorable.cloned().collect())
            }
            AdminRequest::GetKeyspace { name } => match self.catalog().keyspaces.get(&name) {
                Some(entry) => {
                    AdminReply::Keyspaces(vec![self.keyspace_view(turn.config, membership, entry.clone())])
                }
                None => AdminReply::Failed(AdminProblem::NotFound { what: "keyspace", name }),
            },
            AdminRequest::ListKeyspaces => {
                let entries: Vec<KeyspaceEntry> = self.catalog().keyspaces.values().cloned().collect();
                AdminReply::Keyspaces(
                    entries
                        .into_iter()
                        .map(|entry| self.keyspace_view(turn.config, membership, entry))
                        .collect(),
                )
            }
            AdminRequest::UploadPlugin { name, module } => {
                return self.upload(turn, membership, ticket, name, module);
            }
            AdminRequest::GetPlugin { plugin } => match self.plugin(&plugin) {
                Ok(entry) => {
                    AdminReply::Plugins(vec![self.plugin_view(turn.config, membership, entry.clone())])
                }
                Err(problem) => AdminReply::Failed(problem),
            },
            AdminRequest::ListPlugins => {
                let entries: Vec<PluginEntry> = self.plugins().cloned().collect();
                AdminReply::Plugins(
                    entries
                        .into_iter()
                        .map(|entry| self.plugin_view(turn.config, membership, entry))
                        .collect(),
                )
            }
            AdminRequest::RemovePlugin { plugin } => {
                return self.propose(turn, membership, Some(ticket), Wish::Remove { plugin });
            }
            AdminRequest::ChangePrincipal { name, change } => {
                return self.propose(turn, membership, Some(ticket), Wish::Principal { name, change });
            }
            AdminRequest::ListPrincipals => AdminReply::Principals(self.principals_view(
                turn.config,
                membership,
                self.catalog().principals.clone(),
            )),
            AdminRequest::Recover { lost } => {
                return self.propose(turn, membership, Some(ticket), Wish::Recover { lost });
            }
            AdminRequest::GetOutcome { change } if change.version > self.document().head.version => {
                return self.propose(turn, membership, Some(ticket), Wish::Decide(change));
            }
            AdminRequest::GetOutcome { change } => self.outcome_of(change),
            AdminRequest::Invite(invitation) => {
                return self.propose(turn, membership, Some(ticket), Wish::Invite(invitation));
            }
            AdminRequest::Preview(edits, when) => self
                .preview(membership, edits, when)
                .map_or_else(AdminReply::Failed, |preview| AdminReply::Preview(Box::new(preview))),
            AdminRequest::Commit { edits, digest, when } => {
                return self.propose(turn, membership, Some(ticket), Wish::Commit { edits, digest, when });
            }
            AdminRequest::Steer(steer) => {
                return self.propose(turn, membership, Some(ticket), Wish::Steer(steer));
            }
            AdminRequest::Finalize => return self.propose(turn, membership, Some(ticket), Wish::Finalize),
            AdminRequest::RenewContextKey { forget_former } => {
                return self.propose(turn, membership, Some(ticket), Wish::RenewContextKey { forget_former });
            }
        };
        turn.effects.push(Effect::AdminReply { ticket, reply });
    }

    fn upload(
        &mut self,
        turn: &mut Turn,
        membership: &Membership,
        ticket: ClientTicket,
        name: String,
        module: Bytes,
    ) {
        let hash = PluginHash(*blake3::hash(&module).as_bytes());
        let is_same = |plugin: &PluginEntry| plugin.hash == hash && (name.is_empty() || name == plugin.name);
        let is_named = self.plugins().any(is_same);
        let means_it = |plugin: &PluginEntry| plugin.hash == hash;
        let is_latest = name.is_empty() || self.plugin(&name).is_ok_and(means_it);
        if is_named && is_latest && self.ready.contains(&hash) {
            // The same bytes under the same name: done before.
            return self.wait(turn, membership, ticket, Awaited::Plugin(hash));
        }
        if let Err(problem) = self.check_room(hash, module.len() as u64) {
            return turn.effects.push(Effect::AdminReply { ticket, reply: AdminReply::Failed(problem) });
        }
        let loading = self.loading.entry(hash).or_insert_with(|| Loading::new(true));
        loading.module = Some(module.clone());
        (loading.local, loading.refused) = (true, false);
        loading.uploads.push((ticket, name));
        turn.effects.push(Effect::LoadPlugin { hash, module });
    }

    fn outcome_of(&self, change: ChangeId) -> AdminReply {
        let Some(holds) = self.document().holds(change) else {
            let version = self.document().head.version;
            let reason = format!(
                "is of none of the {HISTORY_MAX} versions up to {version}; look at what it was to change"
            );
            return AdminReply::Failed(AdminProblem::InvalidArgument { field: "change", reason });
        };
        AdminReply::Outcome { holds }
    }

    /// The decree of a wish was chosen; the operator is told once the members are ready.
    pub(super) fn agreed(
        &mut self,
        turn: &mut Turn,
        membership: &Membership,
        ticket: Option<ClientTicket>,
        wish: &Wish,
        entries: &Catalog,
    ) {
        if let Wish::Inherit = wish {
            self.inheritance_chosen(turn);
        }
        let Some(ticket) = ticket else { return };
        let dropped = entries.dropped.values().map(|dropped| &dropped.entry);
        let keyspace = entries.keyspaces.values().chain(dropped).next();
        let awaited = keyspace
            .map(|entry| Awaited::Keyspace(Box::new(entry.clone())))
            .or_else(|| entries.principals.clone().map(Awaited::Principals))
            .or_else(|| entries.live_plugins().next().map(|plugin| Awaited::Plugin(plugin.hash)))
            .or_else(|| entries.basics.clone().map(Awaited::Basics));
        let reply = match (awaited, wish) {
            (_, Wish::Invite(_) | Wish::Commit { .. } | Wish::Steer(_)) => {
                AdminReply::Layout(Box::new(self.layout().clone()))
            }
            (Some(awaited), _) => return self.wait(turn, membership, ticket, awaited),
            (None, Wish::Decide(change)) => self.outcome_of(*change),
            (None, Wish::Recover { .. }) => AdminReply::Chain(self.chain_view(turn.config, membership)),
            (None, _) => {
                let removed = entries.plugins.values().cloned();
                AdminReply::Plugins(
                    removed.map(|entry| self.plugin_view(turn.config, membership, entry)).collect(),
                )
            }
        };
        turn.effects.push(Effect::AdminReply { ticket, reply });
    }

    fn wait(&mut self, turn: &mut Turn, membership: &Membership, ticket: ClientTicket, what: Awaited) {
        self.waits.push(WaitingOperator { ticket, until: turn.now.after(READY_PATIENCE_MS), what });
        if self.waits.len() > WAITS_MAX
            && let Some(first) = self.waits.first_mut()
        {
            first.until = turn.now;
        }
        self.end_waits(turn, membership);
    }

    /// Answers operators whose change every node in reach is ready for, or who have waited long enough.
    pub(super) fn end_waits(&mut self, turn: &mut Turn, membership: &Membership) {
        for wait in std::mem::take(&mut self.waits) {
            let reply = match &wait.what {
                Awaited::Plugin(hash) => match self.plugin_of_hash(*hash).cloned() {
                    Some(entry) => {
                        Ok(AdminReply::Plugins(vec![self.plugin_view(turn.config, membership, entry)]))
                    }
                    None => Err(("plugin", hash.to_string())),
                },
                // As it was agreed, whatever others have changed since: that is what this operator asked for.
                Awaited::Keyspace(entry) => Ok(AdminReply::Keyspaces(vec![self.keyspace_view(
                    turn.config,
                    membership,
                    KeyspaceEntry::clone(entry),
                )])),
                Awaited::Principals(principals) => Ok(AdminReply::Principals(self.principals_view(
                    turn.config,
                    membership,
                    Some(principals.clone()),
                ))),
                Awaited::Basics(basics) => {
                    Ok(AdminReply::Basics(self.basics_view(turn.config, membership, basics)))
                }
            };
            let all_ready = match &reply {
                Ok(AdminReply::Keyspaces(views)) => {
                    views.iter().all(|view| !self.any_reachable(membership, &view.waiting))
                }
                Ok(AdminReply::Plugins(views)) => {
                    views.iter().all(|view| !self.any_reachable(membership, &view.waiting))
                }
                Ok(AdminReply::Principals(view)) => !self.any_reachable(membership, &view.waiting),
                Ok(AdminReply::Basics(view)) => !self.any_reachable(membership, &view.waiting),
                // What was waited for is gone: whoever waits hears so at once.
                Ok(_) | Err(_) => true,
            };
            let reply = reply
                .unwrap_or_else(|(what, name)| AdminReply::Failed(AdminProblem::NotFound { what, name }));
            if all_ready || wait.until <= turn.now {
                turn.effects.push(Effect::AdminReply { ticket: wait.ticket, reply });
            } else {
                self.waits.push(wait);
            }
        }
    }

    /// Nobody waits for nodes that are out of reach, or beyond a fork; the reply names them.
    fn any_reachable(&self, membership: &Membership, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|node| membership.is_reachable(*node) && !self.forked.contains_key(node))
    }

    pub(super) fn keyspace_view(
        &self,
        config: &Config,
        membership: &Membership,
        entry: KeyspaceEntry,
    ) -> KeyspaceView {
        let plugin = entry.settings.policy.plugin().map(|plugin| plugin.hash);
        let version = self.version_of_name(&entry.name);
        let (ready, waiting) = self.readiness(config, |node| {
            let holds = plugin.is_none_or(|hash| self.holds(config, membership, node, hash));
            holds && self.has_stored(membership, node, version)
        });
        KeyspaceView { entry, ready, waiting }
    }

    pub(super) fn plugin_view(
        &self,
        config: &Config,
        membership: &Membership,
        entry: PluginEntry,
    ) -> PluginView {
        let keyspaces = self.users(entry.hash);
        let former_keyspaces = self.former_users(entry.hash);
        let (ready, waiting) =
            self.readiness(config, |node| self.holds(config, membership, node, entry.hash));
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

    pub(super) fn readiness(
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
