//! The Keyspaces service: converts keyspace settings between protobuf and core's types.
//!
//! In a request, a zero field means "the default" on create and "unchanged" on update. A policy names its
//! plugin, which is pinned here by hash. Replies include warnings for the operator. Core checks that the
//! settings are consistent.

mod policy;

use crate::cluster::access::Requester;
use crate::cluster::roster::Roster;
use crate::services::conflicts::ConflictsService;
use crate::services::kv::Headers;
use crate::services::messages::problem::node_stopping;
use crate::services::messages::{convert, copies, problem};
use crate::services::plugin_config;
use crate::services::shared::Shared;
use bytes::Bytes;
use merganser_core::base::ring::ReplicationFactor;
use merganser_core::model::catalog::{
    ANCESTORS_DEFAULT, Change, Compaction, DeleteSemantics, OnUnvalidated, PluginRef, Policy, Right, Settings,
};
use merganser_core::protocol::admin::{AdminReply, AdminRequest, KeyspaceView};
use merganser_core::protocol::event::Durability;
use merganser_proto::v1::keyspaces_server::Keyspaces;
use merganser_proto::v1::{self, KeyspaceReply, KeyspaceSettings};
use serde_json::{Value, json};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements `merganser.v1.Keyspaces`.
pub(crate) struct KeyspacesService(pub(crate) Shared, pub(crate) Arc<ConflictsService>);

impl KeyspacesService {
    pub(super) async fn views(
        &self,
        requester: &Requester,
        request: AdminRequest,
    ) -> Result<Vec<KeyspaceView>, Status> {
        match self.0.driver.admin_request(request, requester.since).await.ok_or_else(node_stopping)? {
            AdminReply::Keyspaces(mut views) => {
                for view in &mut views {
                    self.show_effective_merge(&mut view.entry.settings).await;
                }
                Ok(views)
            }
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("unexpected reply from core")),
        }
    }

    pub(super) async fn view(
        &self,
        requester: &Requester,
        request: AdminRequest,
    ) -> Result<KeyspaceView, Status> {
        let mut views = self.views(requester, request).await?;
        views.pop().ok_or_else(|| Status::internal("core's reply lacks the keyspace"))
    }

    pub(super) async fn one(
        &self,
        requester: &Requester,
        request: AdminRequest,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let keyspace = self.to_proto(requester, self.view(requester, request).await?);
        Ok(Response::new(KeyspaceReply { keyspace: Some(keyspace) }))
    }

    /// Returns a change that contains only the fields that were set.
    async fn change(&self, given: KeyspaceSettings) -> Result<Change, Status> {
        let some = |number: u32| (number != 0).then_some(number);
        let delete_semantics = match v1::DeleteSemantics::try_from(given.delete_semantics) {
            Ok(v1::DeleteSemantics::UpdateWins) => None,
            Ok(v1::DeleteSemantics::DeleteWins) => Some(DeleteSemantics::DeleteWins),
            Ok(v1::DeleteSemantics::PluginDecides) => Some(DeleteSemantics::PluginDecides),
            Err(_) => return Err(problem::invalid("delete_semantics", "has an unknown value")),
        };
        let durability = match v1::Durability::try_from(given.durability) {
            Ok(v1::Durability::Sync) => None,
            Ok(v1::Durability::Interval) => Some(Durability::Interval),
            Ok(v1::Durability::None) => Some(Durability::None),
            Err(_) => return Err(problem::invalid("durability", "has an unknown value")),
        };
        let sloppy = match v1::Quorums::try_from(given.quorums) {
            Ok(v1::Quorums::Unspecified) => None,
            Ok(v1::Quorums::Sloppy) => Some(true),
            Ok(v1::Quorums::Strict) => Some(false),
            Err(_) => return Err(problem::invalid("quorums", "has an unknown value")),
        };
        let on_unvalidated = match v1::OnUnvalidated::try_from(given.on_unvalidated) {
            Ok(v1::OnUnvalidated::Unspecified) => None,
            Ok(v1::OnUnvalidated::Keep) => Some(OnUnvalidated::Keep),
            Ok(v1::OnUnvalidated::Refuse) => Some(OnUnvalidated::Refuse),
            Err(_) => return Err(problem::invalid("on_unvalidated", "has an unknown value")),
        };
        let compaction = match v1::Compaction::try_from(given.compaction) {
            Ok(v1::Compaction::Unspecified) => None,
            Ok(v1::Compaction::SizeTiered) => Some(Compaction::SizeTiered),
            Ok(v1::Compaction::Leveled) => Some(Compaction::Leveled),
            Err(_) => return Err(problem::invalid("compaction", "has an unknown value")),
        };
        let merge_at_write = match v1::Merge::try_from(given.merge) {
            Ok(v1::Merge::Unspecified) => None,
            Ok(v1::Merge::Read) => Some(false),
            Ok(v1::Merge::Write) => Some(true),
            Err(_) => return Err(problem::invalid("merge", "has an unknown value")),
        };
        let write_back_delay_ms = match (given.write_back_never, given.write_back_delay_ms) {
            (true, Some(_)) => {
                return Err(problem::invalid("write_back_never", "and write_back_delay_ms are both set"));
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
            copies: (!given.copies.is_empty()).then(|| copies::from_proto(&given.copies)).transpose()?,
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
            ancestors: given.ancestors,
            conflict_log_ms: given.conflict_log_ms.map(|ms| (ms != 0).then_some(ms)),
            change_feed_ms: given.change_feed_ms.map(|ms| (ms != 0).then_some(ms)),
            compaction,
            merge_at_write,
            ..Change::default()
        })
    }

    /// Returns the complete settings of a new keyspace.
    pub(super) async fn initial_settings(&self, given: KeyspaceSettings) -> Result<Settings, Status> {
        let mut change = self.change(given).await?;
        let mut base = Settings::new(change.policy.clone().unwrap_or(Policy::Siblings));
        if let Some(n) = change.copies.as_ref().map(ReplicationFactor::most).or(change.n) {
            // R and W that were not given follow N.
            (base.n, base.r, base.w) = (n, n / 2 + 1, n / 2 + 1);
        }
        base.conflict_log_ms = self.default_conflict_log(&base.policy).await?;
        if self.is_three_way(&base.policy).await? {
            base.ancestors = ANCESTORS_DEFAULT;
            policy::merge_at_write_by_default(&mut change);
        } else if change.merge_at_write == Some(true) {
            return Err(policy::needs_three_way());
        }
        base.copies.clone_from(&change.copies);
        Ok(change.apply(base))
    }

    pub(super) fn to_proto(&self, requester: &Requester, view: KeyspaceView) -> v1::Keyspace {
        let KeyspaceView { mut entry, ready, waiting } = view;
        // A plugin's configuration may be as sensitive as the values.
        if ![Right::Read, Right::Admin].iter().any(|right| requester.has(*right, &entry.name)) {
            entry.settings.plugin_config = Bytes::new();
        }
        let directory = &self.0.directory;
        let (roster, factor) = (directory.roster(), entry.settings.replication_factor());
        let former =
            |PluginRef { name, hash }| v1::FormerPlugin { name, hash: Bytes::copy_from_slice(&hash.0) };
        let restore = entry.settings.restore.clone().filter(|restore| !restore.is_complete);
        v1::Keyspace {
            previous_policy: entry
                .rollback_target()
                .map_or_else(String::new, |previous| convert::policy_text(&previous.policy)),
            former_plugins: entry.former.into_iter().map(former).collect(),
            restoring: restore.map_or_else(String::new, |restore| restore.source),
            name: entry.name,
            revision: entry.revision.to_string(),
            thin: factor.iter().any(|(datacenter, n)| n as usize > roster.holders_in(datacenter)),
            warnings: warnings(&entry.settings, &roster),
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

    async fn dropped(&self, requester: &Requester) -> Result<Vec<v1::Keyspace>, Status> {
        match self
            .0
            .driver
            .admin_request(AdminRequest::ListDropped, requester.since)
            .await
            .ok_or_else(node_stopping)?
        {
            AdminReply::Dropped(mut dropped) => {
                for dropped in &mut dropped {
                    self.show_effective_merge(&mut dropped.entry.settings).await;
                }
                let said = dropped.into_iter().map(|dropped| {
                    let view = KeyspaceView { entry: dropped.entry, ready: Vec::new(), waiting: Vec::new() };
                    v1::Keyspace { restorable_until_ms: dropped.until.0, ..self.to_proto(requester, view) }
                });
                Ok(said.collect())
            }
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            _ => Err(Status::internal("unexpected reply from core")),
        }
    }
}

pub(super) fn settings(settings: Settings) -> KeyspaceSettings {
    let policy = convert::policy_text(&settings.policy);
    let delete_semantics = match settings.delete_semantics {
        DeleteSemantics::UpdateWins => v1::DeleteSemantics::UpdateWins,
        DeleteSemantics::DeleteWins => v1::DeleteSemantics::DeleteWins,
        DeleteSemantics::PluginDecides => v1::DeleteSemantics::PluginDecides,
    };
    KeyspaceSettings {
        n: settings.n,
        copies: settings.copies.as_ref().map_or_else(Vec::new, copies::to_proto),
        r: settings.r,
        w: settings.w,
        policy,
        plugin_config: settings.plugin_config,
        plugin_budget: settings.plugin_budget.unwrap_or(0),
        delete_semantics: delete_semantics.into(),
        durability: convert::durability(settings.durability).into(),
        siblings_max: settings.siblings_max,
        write_back_delay_ms: settings.write_back_delay_ms,
        write_back_never: settings.write_back_delay_ms.is_none(),
        quorums: if settings.sloppy { v1::Quorums::Sloppy } else { v1::Quorums::Strict }.into(),
        ttl_ms: Some(settings.ttl_ms.unwrap_or(0)),
        key_rate_max: settings.key_rate_max.unwrap_or(0),
        ancestors: Some(settings.ancestors),
        merge: if settings.merge_at_write { v1::Merge::Write } else { v1::Merge::Read }.into(),
        conflict_log_ms: Some(settings.conflict_log_ms.unwrap_or(0)),
        change_feed_ms: Some(settings.change_feed_ms.unwrap_or(0)),
        compaction: match settings.compaction {
            Compaction::SizeTiered => v1::Compaction::SizeTiered,
            Compaction::Leveled => v1::Compaction::Leveled,
        }
        .into(),
        on_unvalidated: match settings.on_unvalidated {
            OnUnvalidated::Keep => v1::OnUnvalidated::Keep,
            OnUnvalidated::Refuse => v1::OnUnvalidated::Refuse,
        }
        .into(),
    }
}

/// Resets the named fields to their defaults, unless `change` already sets them.
fn reset_fields(change: &mut Change, names: &[String]) -> Result<(), Status> {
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
            "ancestors" => set(&mut change.ancestors, default.ancestors),
            // Its default depends on the policy; see `add_defaults`.
            "conflict_log_ms" => {}
            "change_feed_ms" => set(&mut change.change_feed_ms, default.change_feed_ms),
            "compaction" => set(&mut change.compaction, default.compaction),
            other => {
                let known = "plugin_config, plugin_budget, delete_semantics, durability, siblings_max, write_back_delay_ms, quorums, ttl_ms, key_rate_max, on_unvalidated, ancestors, conflict_log_ms, change_feed_ms, compaction";
                return Err(problem::invalid(
                    "reset",
                    format!("cannot reset {other:?}; the fields that can be reset are {known}"),
                ));
            }
        }
    }
    Ok(())
}

/// Checks that the requester has the keyspace's `admin` right, `attach` if the policy names a plugin, and
/// `operator` to override a law check.
pub(super) fn may_set(
    requester: &Requester,
    name: &str,
    settings: &KeyspaceSettings,
    allows_unlawful: bool,
) -> Result<(), Status> {
    requester.must(Right::Admin, name)?;
    if allows_unlawful {
        requester.must(Right::Operator, name)?;
    }
    match settings.policy.trim().to_ascii_lowercase().as_str() {
        "" | "siblings" | "lww" | "atomic" => Ok(()),
        _ => requester.must(Right::Attach, name),
    }
}

/// Returns the settings that were set, for the audit log.
pub(super) fn audited_settings(given: &KeyspaceSettings, allow_unlawful_plugin: bool) -> Value {
    let config = (!given.plugin_config.is_empty()).then(|| blake3::hash(&given.plugin_config).to_string());
    let copies: Vec<_> =
        given.copies.iter().map(|copies| format!("{}={}", copies.datacenter, copies.n)).collect();
    let all = json!({
        "n": given.n,
        "copies": copies.join(","),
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
        "ancestors": given.ancestors,
        "conflict_log_ms": given.conflict_log_ms.map(|ms| if ms == 0 { json!("off") } else { json!(ms) }),
        "change_feed_ms": given.change_feed_ms.map(|ms| if ms == 0 { json!("off") } else { json!(ms) }),
        "compaction": given.compaction,
        "merge": given.merge,
        "allow_unlawful_plugin": allow_unlawful_plugin,
    });
    let Value::Object(all) = all else { return all };
    let is_given = |value: &Value| !(value.is_null() || *value == 0 || *value == "" || *value == false);
    all.into_iter().filter(|(_, value)| is_given(value)).collect()
}

/// Returns warnings about `settings`, for each datacenter that has copies.
fn warnings(settings: &Settings, roster: &Roster) -> Vec<String> {
    let (mut warnings, has_several) = (Vec::new(), roster.has_several_datacenters());
    for (datacenter, n) in settings.replication_factor().iter() {
        let members = roster.holders_in(datacenter);
        let there = if has_several { format!(" in {datacenter}") } else { String::new() };
        if n as usize > members {
            warnings.push(format!(
                "under-replicated: each key has {members} of {n} copies{there} until more members store \
                 keys; r and w are reduced in proportion"
            ));
            continue;
        }
        let Settings { r, w, .. } = settings.clone().with_copies(ReplicationFactor::of(n));
        for (name, quorum) in [("r", r), ("w", w)] {
            if quorum as usize == members && members > 1 {
                warnings.push(format!(
                    "{name} is {quorum} of {members} members, so every node{there} must be up"
                ));
            }
        }
    }
    warnings
}

#[tonic::async_trait]
impl Keyspaces for KeyspacesService {
    async fn create(
        &self,
        request: Request<v1::CreateKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let requester = Requester::of(&request)?;
        let v1::CreateKeyspaceRequest { name, settings, allow_unlawful_plugin } = request.into_inner();
        let settings = settings.unwrap_or_default();
        may_set(&requester, &name, &settings, allow_unlawful_plugin)?;
        let what =
            json!({ "keyspace": name, "settings": audited_settings(&settings, allow_unlawful_plugin) });
        let change = async {
            let settings = self.initial_settings(settings).await?;
            plugin_config::check_settings(&self.0.host, &name, &settings).await?;
            self.one(&requester, AdminRequest::CreateKeyspace { name, settings, allow_unlawful_plugin }).await
        };
        requester.change(what, change).await
    }

    async fn update(
        &self,
        request: Request<v1::UpdateKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let (requester, headers) = (Requester::of(&request)?, Headers::of(&request)?);
        let v1::UpdateKeyspaceRequest {
            name,
            settings,
            reset,
            if_revision,
            force_lattice_change,
            forget_former_plugins,
            allow_unlawful_plugin,
            rollback,
        } = request.into_inner();
        let settings = settings.unwrap_or_default();
        may_set(&requester, &name, &settings, allow_unlawful_plugin)?;
        let mut what = json!({ "keyspace": name, "settings": audited_settings(&settings, allow_unlawful_plugin), "reset": reset });
        if rollback {
            requester.must(Right::Attach, &name)?;
            if !settings.policy.is_empty() {
                return Err(problem::invalid("rollback", "cannot be combined with a policy"));
            }
            what["rollback"] = true.into();
        }
        let mut if_revision = match if_revision.is_empty() {
            true => None,
            false => Some(
                if_revision
                    .parse()
                    .map_err(|error| problem::invalid("if_revision", format!("{if_revision:?} {error}")))?,
            ),
        };
        let change = async {
            let mut change = self.change(settings).await?;
            reset_fields(&mut change, &reset)?;
            change.allow_unlawful_plugin = allow_unlawful_plugin;
            change.rollback = rollback;
            change.force_lattice_change = force_lattice_change;
            change.forget_former_plugins = forget_former_plugins;
            let resets_log = reset.iter().any(|name| name == "conflict_log_ms");
            self.add_defaults(&requester, &name, &mut change, resets_log).await?;
            self.check_update(&requester, &name, &change).await?;
            if let Some(checked) = self.check_lattice_change(headers, &name, &change).await? {
                // The check holds only for the module that was attached then.
                change.force_lattice_change = *if_revision.get_or_insert(checked) == checked;
            }
            self.one(&requester, AdminRequest::UpdateKeyspace { name, change, if_revision }).await
        };
        requester.change(what, change).await
    }

    async fn get(&self, request: Request<v1::GetKeyspaceRequest>) -> Result<Response<KeyspaceReply>, Status> {
        let requester = Requester::of(&request)?;
        self.one(&requester, AdminRequest::GetKeyspace { name: request.into_inner().name }).await
    }

    async fn list(
        &self,
        request: Request<v1::ListKeyspacesRequest>,
    ) -> Result<Response<v1::ListKeyspacesReply>, Status> {
        let requester = Requester::of(&request)?;
        let v1::ListKeyspacesRequest { dropped, restoring } = request.into_inner();
        let keyspaces = match dropped {
            true if restoring => {
                return Err(problem::invalid("restoring", "cannot be combined with `dropped`"));
            }
            true => self.dropped(&requester).await?,
            false => {
                let views = self.views(&requester, AdminRequest::ListKeyspaces).await?;
                views
                    .into_iter()
                    .filter(|view| view.entry.settings.is_restoring() == restoring)
                    .map(|view| self.to_proto(&requester, view))
                    .collect()
            }
        };
        Ok(Response::new(v1::ListKeyspacesReply { keyspaces }))
    }

    async fn drop(
        &self,
        request: Request<v1::DropKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let requester = Requester::of(&request)?;
        let v1::DropKeyspaceRequest { name, keep_ms, force } = request.into_inner();
        requester.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name, "keep_ms": keep_ms, "force": force });
        requester
            .change(what, self.one(&requester, AdminRequest::DropKeyspace { name, keep_ms, force }))
            .await
    }

    async fn restore(
        &self,
        request: Request<v1::RestoreKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let requester = Requester::of(&request)?;
        let name = request.into_inner().name;
        requester.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name });
        requester.change(what, self.one(&requester, AdminRequest::RestoreKeyspace { name })).await
    }

    async fn truncate(
        &self,
        request: Request<v1::TruncateKeyspaceRequest>,
    ) -> Result<Response<KeyspaceReply>, Status> {
        let requester = Requester::of(&request)?;
        let v1::TruncateKeyspaceRequest { name, force } = request.into_inner();
        requester.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name, "force": force });
        requester.change(what, self.one(&requester, AdminRequest::TruncateKeyspace { name, force })).await
    }
}
