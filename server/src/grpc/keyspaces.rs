//! The Keyspaces service: settings between the wire's form and core's.
//!
//! In: settings in which zero means "the default" (create) or "as it is" (update), and a policy
//! in which a plugin is named. Out: whole settings (create) or what changes (update), with the plugin pinned by its
//! hash; what an operator should know of them. Absent: whether settings make sense together, which core says.

use super::{Shared, gone, problem};
use crate::access::Asker;
use bytes::Bytes;
use merganser_core::admin::{AdminReply, AdminRequest, KeyspaceView, PluginView};
use merganser_core::catalog::{Change, DeleteSemantics, OnUnvalidated, PluginRef, Policy, Right, Settings};
use merganser_core::event::Durability;
use merganser_proto::v1::keyspaces_server::Keyspaces;
use merganser_proto::v1::{self, KeyspaceReply, KeyspaceSettings};
use serde_json::{Value, json};
use std::time::Instant;
use tonic::{Request, Response, Status};

/// See the head of this file.
pub(crate) struct KeyspacesService(pub(crate) Shared);

impl KeyspacesService {
    async fn views(&self, asker: &Asker, request: AdminRequest) -> Result<Vec<KeyspaceView>, Status> {
        match self.0.door.ask_admin(request, asker.since).await.ok_or_else(gone)? {
            AdminReply::Keyspaces(views) => Ok(views),
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("core answered another question")),
        }
    }

    async fn view(&self, asker: &Asker, request: AdminRequest) -> Result<KeyspaceView, Status> {
        let mut views = self.views(asker, request).await?;
        views.pop().ok_or_else(|| Status::internal("core answered without the keyspace"))
    }

    async fn one(&self, asker: &Asker, request: AdminRequest) -> Result<Response<KeyspaceReply>, Status> {
        let keyspace = self.say(asker, self.view(asker, request).await?);
        Ok(Response::new(KeyspaceReply { keyspace: Some(keyspace) }))
    }

    async fn plugin(&self, plugin: &str) -> Result<PluginView, Status> {
        let request = AdminRequest::GetPlugin { plugin: plugin.into() };
        match self.0.door.ask_admin(request, Instant::now()).await.ok_or_else(gone)? {
            AdminReply::Plugins(mut views) => {
                views.pop().ok_or_else(|| Status::internal("core answered without the plugin"))
            }
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("core answered another question")),
        }
    }

    /// `siblings`, `lww`, `resolver:<plugin>`, `lattice:<plugin>`, in any letter case.
    async fn policy(&self, text: &str) -> Result<Policy, Status> {
        let lower = text.to_ascii_lowercase();
        let (kind, plugin) =
            lower.split_once(':').map_or((lower.as_str(), None), |(kind, name)| (kind, Some(name.trim())));
        match (kind.trim(), plugin) {
            ("siblings", None) => Ok(Policy::Siblings),
            ("lww", None) => Ok(Policy::Lww),
            ("resolver" | "lattice", Some(plugin)) if !plugin.is_empty() => {
                let view = self.plugin(plugin).await?;
                let plugin = PluginRef { name: view.entry.name, hash: view.entry.hash };
                Ok(if kind == "lattice" { Policy::Lattice(plugin) } else { Policy::Resolver(plugin) })
            }
            _ => {
                let reason = match self.plugin(lower.trim()).await.map(|view| view.entry) {
                    Ok(plugin) => {
                        let is_resolver = plugin.world == merganser_core::plugin::World::Resolver;
                        let kind = if is_resolver { "resolver" } else { "lattice" };
                        format!("{text:?} is a plugin; say {kind}:{}", plugin.name)
                    }
                    Err(_) => {
                        format!("{text:?} is none; say siblings, lww, resolver:<plugin> or lattice:<plugin>")
                    }
                };
                Err(problem::invalid("policy", reason))
            }
        }
    }

    /// Only what the operator gave.
    async fn change(&self, given: KeyspaceSettings) -> Result<Change, Status> {
        let some = |number: u32| (number != 0).then_some(number);
        let delete_semantics = match v1::DeleteSemantics::try_from(given.delete_semantics) {
            Ok(v1::DeleteSemantics::UpdateWins) => None,
            Ok(v1::DeleteSemantics::DeleteWins) => Some(DeleteSemantics::DeleteWins),
            Ok(v1::DeleteSemantics::PluginDecides) => Some(DeleteSemantics::PluginDecides),
            Err(_) => return Err(problem::invalid("delete_semantics", "is none that this node knows")),
        };
        let durability = match v1::Durability::try_from(given.durability) {
            Ok(v1::Durability::Sync) => None,
            Ok(v1::Durability::Interval) => Some(Durability::Interval),
            Ok(v1::Durability::None) => Some(Durability::None),
            Err(_) => return Err(problem::invalid("durability", "is none that this node knows")),
        };
        let sloppy = match v1::Quorums::try_from(given.quorums) {
            Ok(v1::Quorums::Unspecified) => None,
            Ok(v1::Quorums::Sloppy) => Some(true),
            Ok(v1::Quorums::Strict) => Some(false),
            Err(_) => return Err(problem::invalid("quorums", "is none that this node knows")),
        };
        let on_unvalidated = match v1::OnUnvalidated::try_from(given.on_unvalidated) {
            Ok(v1::OnUnvalidated::Unspecified) => None,
            Ok(v1::OnUnvalidated::Keep) => Some(OnUnvalidated::Keep),
            Ok(v1::OnUnvalidated::Refuse) => Some(OnUnvalidated::Refuse),
            Err(_) => return Err(problem::invalid("on_unvalidated", "is none that this node knows")),
        };
        let write_back_delay_ms = match (given.write_back_never, given.write_back_delay_ms) {
            (true, Some(_)) => {
                return Err(problem::invalid("write_back_never", "and write_back_delay_ms are both given"));
            }
            (true, None) => Some(None),
            (false, delay) => delay.map(Some),
        };
        let policy = match given.policy.is_empty() {
            true => None,
            false => Some(self.policy(&given.policy).await?),
        };
        Ok(Change {
            n: some(given.n),
            r: some(given.r),
            w: some(given.w),
            policy,
            plugin_config: (!given.plugin_config.is_empty()).then_some(given.plugin_config),
            plugin_budget: some(given.plugin_budget).map(Some),
            delete_semantics,
            durability,
            siblings_max: some(given.siblings_max),
            write_back_delay_ms,
            ttl_ms: given.ttl_ms.map(|ttl_ms| (ttl_ms != 0).then_some(ttl_ms)),
            key_rate_max: some(given.key_rate_max).map(Some),
            sloppy,
            on_unvalidated,
            force_lattice_change: false,
            forget_former_plugins: false,
        })
    }

    /// Settings of a keyspace that is new.
    async fn first(&self, given: KeyspaceSettings) -> Result<Settings, Status> {
        let change = self.change(given).await?;
        let mut base = Settings::new(Policy::Siblings);
        if let Some(n) = change.n {
            // R and W that were not given follow N.
            (base.r, base.w) = (n / 2 + 1, n / 2 + 1);
        }
        Ok(change.apply(base))
    }

    /// Those that hold keys.
    fn members(&self) -> usize {
        self.0.directory.roster().entries().filter(|(_, entry)| entry.member.weight > 0.0).count()
    }

    fn say(&self, asker: &Asker, view: KeyspaceView) -> v1::Keyspace {
        let KeyspaceView { mut entry, ready, waiting } = view;
        // It may say as much as values do.
        if ![Right::Read, Right::Admin].iter().any(|right| asker.has(*right, &entry.name)) {
            entry.settings.plugin_config = Bytes::new();
        }
        let directory = &self.0.directory;
        let members = self.members();
        v1::Keyspace {
            name: entry.name,
            revision: entry.revision.to_string(),
            thin: entry.settings.n as usize > members,
            warnings: warnings(&entry.settings, members),
            policy_epoch: entry.epoch,
            plugin_hash: entry
                .settings
                .policy
                .plugin()
                .map_or_else(Bytes::new, |plugin| Bytes::copy_from_slice(&plugin.hash.0)),
            settings: Some(settings(entry.settings)),
            prepared: Some(v1::Prepared {
                ready: directory.names(&ready),
                waiting: directory.names(&waiting),
            }),
            restorable_until_ms: 0,
        }
    }

    async fn dropped(&self, asker: &Asker) -> Result<Vec<v1::Keyspace>, Status> {
        match self.0.door.ask_admin(AdminRequest::ListDropped, asker.since).await.ok_or_else(gone)? {
            AdminReply::Dropped(dropped) => {
                let said = dropped.into_iter().map(|dropped| {
                    let view = KeyspaceView { entry: dropped.entry, ready: Vec::new(), waiting: Vec::new() };
                    v1::Keyspace { restorable_until_ms: dropped.until.0, ..self.say(asker, view) }
                });
                Ok(said.collect())
            }
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("core answered another question")),
        }
    }
}

fn settings(settings: Settings) -> KeyspaceSettings {
    let policy = match &settings.policy {
        Policy::Siblings => "siblings".into(),
        Policy::Lww => "lww".into(),
        Policy::Resolver(plugin) => format!("resolver:{}", plugin.name),
        Policy::Lattice(plugin) => format!("lattice:{}", plugin.name),
    };
    let delete_semantics = match settings.delete_semantics {
        DeleteSemantics::UpdateWins => v1::DeleteSemantics::UpdateWins,
        DeleteSemantics::DeleteWins => v1::DeleteSemantics::DeleteWins,
        DeleteSemantics::PluginDecides => v1::DeleteSemantics::PluginDecides,
    };
    KeyspaceSettings {
        n: settings.n,
        r: settings.r,
        w: settings.w,
        policy,
        plugin_config: settings.plugin_config,
        plugin_budget: settings.plugin_budget.unwrap_or(0),
        delete_semantics: delete_semantics.into(),
        durability: super::convert::durability(settings.durability).into(),
        siblings_max: settings.siblings_max,
        write_back_delay_ms: settings.write_back_delay_ms,
        write_back_never: settings.write_back_delay_ms.is_none(),
        quorums: if settings.sloppy { v1::Quorums::Sloppy } else { v1::Quorums::Strict }.into(),
        ttl_ms: Some(settings.ttl_ms.unwrap_or(0)),
        key_rate_max: settings.key_rate_max.unwrap_or(0),
        on_unvalidated: match settings.on_unvalidated {
            OnUnvalidated::Keep => v1::OnUnvalidated::Keep,
            OnUnvalidated::Refuse => v1::OnUnvalidated::Refuse,
        }
        .into(),
    }
}

/// The named fields go back to their defaults, unless the change says something else of them.
fn set_back(change: &mut Change, names: &[String]) -> Result<(), Status> {
    fn set<T>(field: &mut Option<T>, default: T) {
        field.get_or_insert(default);
    }
    let default = Settings::new(Policy::Siblings);
    for name in names {
        match name.as_str() {
            "plugin_config" => set(&mut change.plugin_config, default.plugin_config.clone()),
            "plugin_budget" => set(&mut change.plugin_budget, default.plugin_budget),
            "delete_semantics" => set(&mut change.delete_semantics, default.delete_semantics),
            "durability" => set(&mut change.durability, default.durability),
            "siblings_max" => set(&mut change.siblings_max, default.siblings_max),
            "write_back_delay_ms" => set(&mut change.write_back_delay_ms, default.write_back_delay_ms),
            "quorums" => set(&mut change.sloppy, default.sloppy),
            "ttl_ms" => set(&mut change.ttl_ms, default.ttl_ms),
            "key_rate_max" => set(&mut change.key_rate_max, default.key_rate_max),
            "on_unvalidated" => set(&mut change.on_unvalidated, default.on_unvalidated),
            other => {
                let known = "plugin_config, plugin_budget, delete_semantics, durability, siblings_max, write_back_delay_ms, quorums, ttl_ms, key_rate_max, on_unvalidated";
                return Err(problem::invalid(
                    "reset",
                    format!("there is no {other:?} to set back; there are {known}"),
                ));
            }
        }
    }
    Ok(())
}

/// Whoever sets a keyspace needs its `admin`; whoever lets a plugin settle its conflicts, its `attach` besides.
fn may_set(asker: &Asker, name: &str, settings: &KeyspaceSettings) -> Result<(), Status> {
    asker.must(Right::Admin, name)?;
    match settings.policy.contains(':') {
        true => asker.must(Right::Attach, name),
        false => Ok(()),
    }
}

/// The settings that were given, for the audit log.
fn said(given: &KeyspaceSettings) -> Value {
    let config = (!given.plugin_config.is_empty()).then(|| blake3::hash(&given.plugin_config).to_string());
    let all = json!({
        "n": given.n,
        "r": given.r,
        "w": given.w,
        "policy": given.policy,
        "plugin_config_hash": config,
        "plugin_budget": given.plugin_budget,
        "delete_semantics": given.delete_semantics,
        "durability": given.durability,
        "siblings_max": given.siblings_max,
        "write_back_delay_ms": given.write_back_delay_ms,
        "write_back_never": given.write_back_never,
        "quorums": given.quorums,
        "ttl_ms": given.ttl_ms,
        "key_rate_max": given.key_rate_max,
        "on_unvalidated": given.on_unvalidated,
    });
    let Value::Object(all) = all else { return all };
    let is_given = |value: &Value| !(value.is_null() || *value == 0 || *value == "" || *value == false);
    all.into_iter().filter(|(_, value)| is_given(value)).collect()
}

/// What an operator should know of settings in a cluster of so many members.
fn warnings(settings: &Settings, members: usize) -> Vec<String> {
    let Settings { n, r, w, .. } = *settings;
    if n as usize > members {
        return vec![format!(
            "thin: a key has {members} of {n} copies, until more members hold keys; r and w shrink in proportion"
        )];
    }
    let needs_all =
        [("r", r), ("w", w)].into_iter().filter(|(_, quorum)| *quorum as usize == members && members > 1);
    needs_all
        .map(|(name, quorum)| format!("{name} is {quorum} of {members} members: no node may be away"))
        .collect()
}

#[tonic::async_trait]
impl Keyspaces for KeyspacesService {
    async fn create(
        &self,
        request: Request<v1::CreateKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let asker = Asker::of(&request)?;
        let v1::CreateKeyspaceRequest { name, settings } = request.into_inner();
        let settings = settings.unwrap_or_default();
        may_set(&asker, &name, &settings)?;
        let what = json!({ "keyspace": name, "settings": said(&settings) });
        let change = async {
            let settings = self.first(settings).await?;
            self.one(&asker, AdminRequest::CreateKeyspace { name, settings }).await
        };
        asker.change(what, change).await
    }

    async fn update(
        &self,
        request: Request<v1::UpdateKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let asker = Asker::of(&request)?;
        let v1::UpdateKeyspaceRequest {
            name,
            settings,
            reset,
            if_revision,
            force_lattice_change,
            forget_former_plugins,
        } = request.into_inner();
        let settings = settings.unwrap_or_default();
        may_set(&asker, &name, &settings)?;
        let what = json!({ "keyspace": name, "settings": said(&settings), "reset": reset });
        let if_revision = match if_revision.is_empty() {
            true => None,
            false => Some(
                if_revision
                    .parse()
                    .map_err(|error| problem::invalid("if_revision", format!("{if_revision:?} {error}")))?,
            ),
        };
        let change = async {
            let mut change = self.change(settings).await?;
            set_back(&mut change, &reset)?;
            change.force_lattice_change = force_lattice_change;
            change.forget_former_plugins = forget_former_plugins;
            self.one(&asker, AdminRequest::UpdateKeyspace { name, change, if_revision }).await
        };
        asker.change(what, change).await
    }

    async fn get(&self, request: Request<v1::GetKeyspaceRequest>) -> Result<Response<KeyspaceReply>, Status> {
        let asker = Asker::of(&request)?;
        self.one(&asker, AdminRequest::GetKeyspace { name: request.into_inner().name }).await
    }

    async fn list(
        &self,
        request: Request<v1::ListKeyspacesRequest>,
    ) -> Result<Response<v1::ListKeyspacesReply>, Status> {
        let asker = Asker::of(&request)?;
        let keyspaces = match request.into_inner().dropped {
            true => self.dropped(&asker).await?,
            false => {
                let views = self.views(&asker, AdminRequest::ListKeyspaces).await?;
                views.into_iter().map(|view| self.say(&asker, view)).collect()
            }
        };
        Ok(Response::new(v1::ListKeyspacesReply { keyspaces }))
    }

    async fn drop(
        &self,
        request: Request<v1::DropKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let asker = Asker::of(&request)?;
        let v1::DropKeyspaceRequest { name, keep_ms } = request.into_inner();
        asker.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name, "keep_ms": keep_ms });
        asker.change(what, self.one(&asker, AdminRequest::DropKeyspace { name, keep_ms })).await
    }

    async fn restore(
        &self,
        request: Request<v1::RestoreKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let asker = Asker::of(&request)?;
        let name = request.into_inner().name;
        asker.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name });
        asker.change(what, self.one(&asker, AdminRequest::RestoreKeyspace { name })).await
    }

    async fn truncate(
        &self,
        request: Request<v1::TruncateKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let asker = Asker::of(&request)?;
        let name = request.into_inner().name;
        asker.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name });
        asker.change(what, self.one(&asker, AdminRequest::TruncateKeyspace { name })).await
    }
}
