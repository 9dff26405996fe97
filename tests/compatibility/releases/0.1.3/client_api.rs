// Written by tests/compatibility/client_api.rs when this release was recorded.
use bytes::Bytes;
use futures::Stream;
use merganser_client::proto as v1;
use serde_json::Value;
use std::{collections::*, path::*, sync::Arc, time::*};
use tonic::transport::{Channel, Endpoint};
use merganser_client::{ActorId, Admin, Backups, Bare, Builder, Client, Conflicts, Content, Context, Document, Dot, Entry, Error, Expiry, Feed, FeedEvent, KEY_BYTES_MAX, Keyspace, KeyspaceUpdate, Level, Member, Page, Patch, Queried, QueryResult, Quorum, RequestId, Resolution, Revision, Scan, ScanValue, Sibling, State, Strictness, Tls, Token, Topology, Uncertain, UploadProgress, VALUE_BYTES_MAX, Watch, WatchEvent, Write, WriteEffect, WriteId, Written, add_counts, key, key_parts, proto};

const _: fn(KeyspaceUpdate) = |KeyspaceUpdate { settings, reset, if_revision, force_lattice_change, forget_former_plugins, }| { let _: v1::KeyspaceSettings = settings; let _: Vec<String> = reset; let _: String = if_revision; let _: bool = force_lattice_change; let _: bool = forget_former_plugins; };

const _: fn(UploadProgress) = |UploadProgress { sent_bytes, total_bytes, }| { let _: u64 = sent_bytes; let _: u64 = total_bytes; };

trait Methods4: Sized {
    fn released_admin(&self) -> Admin;
}
impl Methods4 for Client {
    fn released_admin(&self) -> Admin { Client::admin(self) }
}

trait Methods5: Sized {
    fn released_with_timeout(&self, timeout: Duration) -> Admin;
    fn released_with_unlawful_plugins(&self) -> Admin;
    async fn released_create_keyspace(&self, name: &str, settings: v1::KeyspaceSettings) -> Result<v1::Keyspace, Error>;
    async fn released_update_keyspace(&self, name: &str, settings: v1::KeyspaceSettings, reset: Vec<String>) -> Result<v1::Keyspace, Error>;
    async fn released_change_keyspace(&self, name: &str, update: KeyspaceUpdate) -> Result<v1::Keyspace, Error>;
    async fn released_rollback_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error>;
    async fn released_force_rollback_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error>;
    async fn released_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error>;
    async fn released_drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error>;
    async fn released_force_drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error>;
    async fn released_restore_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error>;
    async fn released_truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error>;
    async fn released_force_truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error>;
    async fn released_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error>;
    async fn released_dropped_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error>;
    async fn released_restoring_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error>;
    async fn released_upload_plugin(&self, name: &str, module: impl Into<Bytes>, progress: impl Fn(UploadProgress) + Send + Sync + 'static) -> Result<v1::UploadReply, Error>;
    async fn released_plugin(&self, plugin: &str) -> Result<v1::Plugin, Error>;
    async fn released_plugins(&self) -> Result<Vec<v1::Plugin>, Error>;
    async fn released_plugin_logs_of(&self, address: &str, plugin: &str) -> Result<Vec<v1::PluginLogEntry>, Error>;
    async fn released_plugin_stats(&self) -> Result<v1::PluginStatsReply, Error>;
    async fn released_remove_plugin(&self, plugin: &str) -> Result<v1::Plugin, Error>;
    async fn released_add_principal(&self, request: v1::AddPrincipalRequest) -> Result<v1::PrincipalReply, Error>;
    async fn released_update_principal(&self, request: v1::UpdatePrincipalRequest) -> Result<v1::PrincipalReply, Error>;
    async fn released_renew_token(&self, request: v1::RenewTokenRequest) -> Result<v1::PrincipalReply, Error>;
    async fn released_remove_principal(&self, name: &str) -> Result<v1::PrincipalReply, Error>;
    async fn released_principals(&self) -> Result<Vec<v1::Principal>, Error>;
    async fn released_who_am_i(&self) -> Result<v1::WhoAmIReply, Error>;
    async fn released_status(&self) -> Result<v1::StatusReply, Error>;
    async fn released_status_of(&self, address: &str) -> Result<v1::StatusReply, Error>;
    async fn released_finalize(&self) -> Result<v1::FinalizeReply, Error>;
    async fn released_renew_context_key(&self, forget_former: bool) -> Result<v1::RenewContextKeyReply, Error>;
    async fn released_change_applied(&self, change: &str) -> Result<bool, Error>;
    async fn released_change_holds(&self, change: &str) -> Result<bool, Error>;
    async fn released_recover(&self, lost: Vec<String>) -> Result<v1::Chain, Error>;
    async fn released_invite(&self, request: v1::InviteRequest) -> Result<v1::InviteReply, Error>;
    async fn released_preview(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error>;
    async fn released_preview_queued(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error>;
    async fn released_preview_recovery(&self, lost: Vec<String>) -> Result<v1::PreviewReply, Error>;
    async fn released_commit(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error>;
    async fn released_commit_queued(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error>;
    async fn released_control_rebalance(&self, steer: v1::steer_request::Steer) -> Result<v1::Members, Error>;
    async fn released_steer(&self, steer: v1::steer_request::Steer) -> Result<v1::Members, Error>;
    async fn released_hints_of(&self, address: &str) -> Result<v1::HintsReply, Error>;
    async fn released_repair_of(&self, address: &str) -> Result<v1::RepairReply, Error>;
    async fn released_gc_status_of(&self, address: &str) -> Result<v1::CollectionReply, Error>;
    async fn released_collection_of(&self, address: &str) -> Result<v1::CollectionReply, Error>;
    async fn released_hot_keys_of(&self, address: &str) -> Result<v1::HotKeysReply, Error>;
}
impl Methods5 for Admin {
    fn released_with_timeout(&self, timeout: Duration) -> Admin { Admin::with_timeout(self, timeout) }
    fn released_with_unlawful_plugins(&self) -> Admin { Admin::with_unlawful_plugins(self) }
    async fn released_create_keyspace(&self, name: &str, settings: v1::KeyspaceSettings) -> Result<v1::Keyspace, Error> { Admin::create_keyspace(self, name, settings).await }
    async fn released_update_keyspace(&self, name: &str, settings: v1::KeyspaceSettings, reset: Vec<String>) -> Result<v1::Keyspace, Error> { Admin::update_keyspace(self, name, settings, reset).await }
    async fn released_change_keyspace(&self, name: &str, update: KeyspaceUpdate) -> Result<v1::Keyspace, Error> { Admin::change_keyspace(self, name, update).await }
    async fn released_rollback_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> { Admin::rollback_keyspace(self, name).await }
    async fn released_force_rollback_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> { Admin::force_rollback_keyspace(self, name).await }
    async fn released_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> { Admin::keyspace(self, name).await }
    async fn released_drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error> { Admin::drop_keyspace(self, name, keep).await }
    async fn released_force_drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error> { Admin::force_drop_keyspace(self, name, keep).await }
    async fn released_restore_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> { Admin::restore_keyspace(self, name).await }
    async fn released_truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> { Admin::truncate_keyspace(self, name).await }
    async fn released_force_truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> { Admin::force_truncate_keyspace(self, name).await }
    async fn released_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> { Admin::keyspaces(self).await }
    async fn released_dropped_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> { Admin::dropped_keyspaces(self).await }
    async fn released_restoring_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> { Admin::restoring_keyspaces(self).await }
    async fn released_upload_plugin(&self, name: &str, module: impl Into<Bytes>, progress: impl Fn(UploadProgress) + Send + Sync + 'static) -> Result<v1::UploadReply, Error> { Admin::upload_plugin(self, name, module, progress).await }
    async fn released_plugin(&self, plugin: &str) -> Result<v1::Plugin, Error> { Admin::plugin(self, plugin).await }
    async fn released_plugins(&self) -> Result<Vec<v1::Plugin>, Error> { Admin::plugins(self).await }
    async fn released_plugin_logs_of(&self, address: &str, plugin: &str) -> Result<Vec<v1::PluginLogEntry>, Error> { Admin::plugin_logs_of(self, address, plugin).await }
    async fn released_plugin_stats(&self) -> Result<v1::PluginStatsReply, Error> { Admin::plugin_stats(self).await }
    async fn released_remove_plugin(&self, plugin: &str) -> Result<v1::Plugin, Error> { Admin::remove_plugin(self, plugin).await }
    async fn released_add_principal(&self, request: v1::AddPrincipalRequest) -> Result<v1::PrincipalReply, Error> { Admin::add_principal(self, request).await }
    async fn released_update_principal(&self, request: v1::UpdatePrincipalRequest) -> Result<v1::PrincipalReply, Error> { Admin::update_principal(self, request).await }
    async fn released_renew_token(&self, request: v1::RenewTokenRequest) -> Result<v1::PrincipalReply, Error> { Admin::renew_token(self, request).await }
    async fn released_remove_principal(&self, name: &str) -> Result<v1::PrincipalReply, Error> { Admin::remove_principal(self, name).await }
    async fn released_principals(&self) -> Result<Vec<v1::Principal>, Error> { Admin::principals(self).await }
    async fn released_who_am_i(&self) -> Result<v1::WhoAmIReply, Error> { Admin::who_am_i(self).await }
    async fn released_status(&self) -> Result<v1::StatusReply, Error> { Admin::status(self).await }
    async fn released_status_of(&self, address: &str) -> Result<v1::StatusReply, Error> { Admin::status_of(self, address).await }
    async fn released_finalize(&self) -> Result<v1::FinalizeReply, Error> { Admin::finalize(self).await }
    async fn released_renew_context_key(&self, forget_former: bool) -> Result<v1::RenewContextKeyReply, Error> { Admin::renew_context_key(self, forget_former).await }
    async fn released_change_applied(&self, change: &str) -> Result<bool, Error> { Admin::change_applied(self, change).await }
    async fn released_change_holds(&self, change: &str) -> Result<bool, Error> { Admin::change_holds(self, change).await }
    async fn released_recover(&self, lost: Vec<String>) -> Result<v1::Chain, Error> { Admin::recover(self, lost).await }
    async fn released_invite(&self, request: v1::InviteRequest) -> Result<v1::InviteReply, Error> { Admin::invite(self, request).await }
    async fn released_preview(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error> { Admin::preview(self, edits).await }
    async fn released_preview_queued(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error> { Admin::preview_queued(self, edits).await }
    async fn released_preview_recovery(&self, lost: Vec<String>) -> Result<v1::PreviewReply, Error> { Admin::preview_recovery(self, lost).await }
    async fn released_commit(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error> { Admin::commit(self, edits, plan).await }
    async fn released_commit_queued(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error> { Admin::commit_queued(self, edits, plan).await }
    async fn released_control_rebalance(&self, steer: v1::steer_request::Steer) -> Result<v1::Members, Error> { Admin::control_rebalance(self, steer).await }
    async fn released_steer(&self, steer: v1::steer_request::Steer) -> Result<v1::Members, Error> { Admin::steer(self, steer).await }
    async fn released_hints_of(&self, address: &str) -> Result<v1::HintsReply, Error> { Admin::hints_of(self, address).await }
    async fn released_repair_of(&self, address: &str) -> Result<v1::RepairReply, Error> { Admin::repair_of(self, address).await }
    async fn released_gc_status_of(&self, address: &str) -> Result<v1::CollectionReply, Error> { Admin::gc_status_of(self, address).await }
    async fn released_collection_of(&self, address: &str) -> Result<v1::CollectionReply, Error> { Admin::collection_of(self, address).await }
    async fn released_hot_keys_of(&self, address: &str) -> Result<v1::HotKeysReply, Error> { Admin::hot_keys_of(self, address).await }
}

trait Methods6: Sized {
    fn released_backups(&self) -> Backups;
}
impl Methods6 for Admin {
    fn released_backups(&self) -> Backups { Admin::backups(self) }
}

trait Methods7: Sized {
    async fn released_describe(&self, keyspace: &str) -> Result<Vec<v1::DescribedKeyspace>, Error>;
    async fn released_describe_locally(&self, keyspace: &str) -> Result<Vec<v1::DescribedKeyspace>, Error>;
    async fn released_list_states(&self, request: v1::ListStatesRequest) -> Result<v1::ListStatesReply, Error>;
    async fn released_get_states(&self, request: v1::GetStatesRequest) -> Result<v1::GetStatesReply, Error>;
    async fn released_record(&self, request: v1::RecordBackupRequest) -> Result<v1::RecordBackupReply, Error>;
    async fn released_begin_restore(&self, request: v1::BeginRestoreRequest) -> Result<v1::BeginRestoreReply, Error>;
    async fn released_import_states(&self, request: v1::ImportStatesRequest) -> Result<v1::ImportStatesReply, Error>;
    async fn released_finish_restore(&self, request: v1::FinishRestoreRequest) -> Result<v1::FinishRestoreReply, Error>;
}
impl Methods7 for Backups {
    async fn released_describe(&self, keyspace: &str) -> Result<Vec<v1::DescribedKeyspace>, Error> { Backups::describe(self, keyspace).await }
    async fn released_describe_locally(&self, keyspace: &str) -> Result<Vec<v1::DescribedKeyspace>, Error> { Backups::describe_locally(self, keyspace).await }
    async fn released_list_states(&self, request: v1::ListStatesRequest) -> Result<v1::ListStatesReply, Error> { Backups::list_states(self, request).await }
    async fn released_get_states(&self, request: v1::GetStatesRequest) -> Result<v1::GetStatesReply, Error> { Backups::get_states(self, request).await }
    async fn released_record(&self, request: v1::RecordBackupRequest) -> Result<v1::RecordBackupReply, Error> { Backups::record(self, request).await }
    async fn released_begin_restore(&self, request: v1::BeginRestoreRequest) -> Result<v1::BeginRestoreReply, Error> { Backups::begin_restore(self, request).await }
    async fn released_import_states(&self, request: v1::ImportStatesRequest) -> Result<v1::ImportStatesReply, Error> { Backups::import_states(self, request).await }
    async fn released_finish_restore(&self, request: v1::FinishRestoreRequest) -> Result<v1::FinishRestoreReply, Error> { Backups::finish_restore(self, request).await }
}

const _: fn(Write) = |value| match value {
    Write::Put { key, value, context, } => { let _: Bytes = key; let _: Bytes = value; let _: Context = context; }
    Write::PutIfUnchanged { key, value, context, } => { let _: Bytes = key; let _: Bytes = value; let _: Context = context; }
    Write::PutIfAbsent { key, value, } => { let _: Bytes = key; let _: Bytes = value; }
    Write::PutBlind { key, value, } => { let _: Bytes = key; let _: Bytes = value; }
    Write::Join { key, value, } => { let _: Bytes = key; let _: Bytes = value; }
    Write::Delete { key, context, } => { let _: Bytes = key; let _: Context = context; }
    Write::DeleteIfUnchanged { key, context, } => { let _: Bytes = key; let _: Context = context; }
    Write::DeleteBlind { key, } => { let _: Bytes = key; }
    Write::Apply { key, op, } => { let _: Bytes = key; let _: Bytes = op; }
};

trait Methods10: Sized {
    async fn released_batch_get<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Entry, Error>>;
    async fn released_batch_get_siblings<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Entry, Error>>;
    async fn released_batch_write(&self, writes: impl IntoIterator<Item = Write>) -> Vec<Result<Written, Error>>;
    async fn released_batch_write_with_ids(&self, writes: impl IntoIterator<Item = (RequestId, Write)>) -> Vec<Result<Written, Error>>;
    async fn released_batch_write_with_metadata(&self, writes: impl IntoIterator<Item = (Write, String, Expiry)>) -> Vec<Result<Written, Error>>;
}
impl Methods10 for Keyspace {
    async fn released_batch_get<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Entry, Error>> { Keyspace::batch_get(self, keys).await }
    async fn released_batch_get_siblings<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Entry, Error>> { Keyspace::batch_get_siblings(self, keys).await }
    async fn released_batch_write(&self, writes: impl IntoIterator<Item = Write>) -> Vec<Result<Written, Error>> { Keyspace::batch_write(self, writes).await }
    async fn released_batch_write_with_ids(&self, writes: impl IntoIterator<Item = (RequestId, Write)>) -> Vec<Result<Written, Error>> { Keyspace::batch_write_with_ids(self, writes).await }
    async fn released_batch_write_with_metadata(&self, writes: impl IntoIterator<Item = (Write, String, Expiry)>) -> Vec<Result<Written, Error>> { Keyspace::batch_write_with_metadata(self, writes).await }
}

trait Methods12: Sized {
    async fn released_connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error>;
    fn released_builder() -> Builder;
}
impl Methods12 for Client {
    async fn released_connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> { Client::connect(addresses).await }
    fn released_builder() -> Builder { Client::builder() }
}

trait Methods13: Sized {
    fn released_timeout(self, timeout: Duration) -> Builder;
    fn released_attempt_timeout(self, timeout: Duration) -> Builder;
    fn released_connect_timeout(self, timeout: Duration) -> Builder;
    fn released_hedge_after(self, after: Duration) -> Builder;
    fn released_connector(self, connect: impl Fn(Endpoint) -> Channel + Send + Sync + 'static) -> Builder;
    fn released_tls(self, tls: Tls) -> Builder;
    fn released_token(self, token: Token) -> Builder;
    fn released_seed(self, seed: u64) -> Builder;
    fn released_attempts_max(self, attempts: u32) -> Builder;
    fn released_pipelined(self, pipelined: bool) -> Builder;
    fn released_follow_topology(self, follow: bool) -> Builder;
    fn released_local_datacenter(self, name: impl Into<String>) -> Builder;
    async fn released_connect(self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error>;
}
impl Methods13 for Builder {
    fn released_timeout(self, timeout: Duration) -> Builder { Builder::timeout(self, timeout) }
    fn released_attempt_timeout(self, timeout: Duration) -> Builder { Builder::attempt_timeout(self, timeout) }
    fn released_connect_timeout(self, timeout: Duration) -> Builder { Builder::connect_timeout(self, timeout) }
    fn released_hedge_after(self, after: Duration) -> Builder { Builder::hedge_after(self, after) }
    fn released_connector(self, connect: impl Fn(Endpoint) -> Channel + Send + Sync + 'static) -> Builder { Builder::connector(self, connect) }
    fn released_tls(self, tls: Tls) -> Builder { Builder::tls(self, tls) }
    fn released_token(self, token: Token) -> Builder { Builder::token(self, token) }
    fn released_seed(self, seed: u64) -> Builder { Builder::seed(self, seed) }
    fn released_attempts_max(self, attempts: u32) -> Builder { Builder::attempts_max(self, attempts) }
    fn released_pipelined(self, pipelined: bool) -> Builder { Builder::pipelined(self, pipelined) }
    fn released_follow_topology(self, follow: bool) -> Builder { Builder::follow_topology(self, follow) }
    fn released_local_datacenter(self, name: impl Into<String>) -> Builder { Builder::local_datacenter(self, name) }
    async fn released_connect(self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> { Builder::connect(self, addresses).await }
}

trait Methods16: Sized {
    fn released_within_trace(&self, traceparent: &str) -> Client;
    fn released_topology(&self) -> Arc<Topology>;
}
impl Methods16 for Client {
    fn released_within_trace(&self, traceparent: &str) -> Client { Client::within_trace(self, traceparent) }
    fn released_topology(&self) -> Arc<Topology> { Client::topology(self) }
}

trait Methods18: Sized {
    fn released_conflicts(&self) -> Conflicts;
}
impl Methods18 for Client {
    fn released_conflicts(&self) -> Conflicts { Client::conflicts(self) }
}

trait Methods19: Sized {
    fn released_with_timeout(&self, timeout: Duration) -> Conflicts;
    async fn released_list(&self, request: v1::ListConflictsRequest) -> Result<v1::ListConflictsReply, Error>;
    async fn released_explain(&self, request: v1::ExplainRequest) -> Result<v1::ExplainReply, Error>;
    async fn released_log(&self, request: v1::ConflictLogRequest) -> Result<v1::ConflictLogReply, Error>;
    async fn released_entry(&self, request: v1::GetConflictEntryRequest) -> Result<v1::ConflictEntry, Error>;
    async fn released_undo(&self, request: v1::UndoRequest) -> Result<v1::WriteReply, Error>;
    async fn released_resolve(&self, request: v1::ResolveRequest) -> Result<v1::WriteReply, Error>;
    async fn released_dry_run(&self, request: v1::DryRunRequest) -> Result<v1::DryRunReply, Error>;
}
impl Methods19 for Conflicts {
    fn released_with_timeout(&self, timeout: Duration) -> Conflicts { Conflicts::with_timeout(self, timeout) }
    async fn released_list(&self, request: v1::ListConflictsRequest) -> Result<v1::ListConflictsReply, Error> { Conflicts::list(self, request).await }
    async fn released_explain(&self, request: v1::ExplainRequest) -> Result<v1::ExplainReply, Error> { Conflicts::explain(self, request).await }
    async fn released_log(&self, request: v1::ConflictLogRequest) -> Result<v1::ConflictLogReply, Error> { Conflicts::log(self, request).await }
    async fn released_entry(&self, request: v1::GetConflictEntryRequest) -> Result<v1::ConflictEntry, Error> { Conflicts::entry(self, request).await }
    async fn released_undo(&self, request: v1::UndoRequest) -> Result<v1::WriteReply, Error> { Conflicts::undo(self, request).await }
    async fn released_resolve(&self, request: v1::ResolveRequest) -> Result<v1::WriteReply, Error> { Conflicts::resolve(self, request).await }
    async fn released_dry_run(&self, request: v1::DryRunRequest) -> Result<v1::DryRunReply, Error> { Conflicts::dry_run(self, request).await }
}

trait Methods21: Sized {
    fn released_from_bytes(bytes: impl Into<Bytes>) -> Context;
    fn released_as_bytes(&self) -> &[u8];
    fn released_base(&self) -> Option<&Bytes>;
    fn released_with_base(self, base: impl Into<Bytes>) -> Context;
    fn released_is_empty(&self) -> bool;
}
impl Methods21 for Context {
    fn released_from_bytes(bytes: impl Into<Bytes>) -> Context { Context::from_bytes(bytes) }
    fn released_as_bytes(&self) -> &[u8] { Context::as_bytes(self) }
    fn released_base(&self) -> Option<&Bytes> { Context::base(self) }
    fn released_with_base(self, base: impl Into<Bytes>) -> Context { Context::with_base(self, base) }
    fn released_is_empty(&self) -> bool { Context::is_empty(self) }
}

trait Methods23: Sized {
    fn released_document(&self, key: impl AsRef<[u8]>) -> Document;
}
impl Methods23 for Keyspace {
    fn released_document(&self, key: impl AsRef<[u8]>) -> Document { Keyspace::document(self, key) }
}

trait Methods24: Sized {
    fn released_on_conflict(self, resolve: impl Fn(Vec<Value>) -> Result<Value, Error> + Send + Sync + 'static) -> Document;
    async fn released_get(&self) -> Result<Option<Value>, Error>;
    async fn released_update<E: From<Error>>(&self, edit: impl FnMut(&mut Value) -> Result<(), E>) -> Result<Written, E>;
}
impl Methods24 for Document {
    fn released_on_conflict(self, resolve: impl Fn(Vec<Value>) -> Result<Value, Error> + Send + Sync + 'static) -> Document { Document::on_conflict(self, resolve) }
    async fn released_get(&self) -> Result<Option<Value>, Error> { Document::get(self).await }
    async fn released_update<E: From<Error>>(&self, edit: impl FnMut(&mut Value) -> Result<(), E>) -> Result<Written, E> { Document::update(self, edit).await }
}

const _: fn(State) = |value| match value {
    State::NotFound => {}
    State::Found => {}
    State::Deleted => {}
};

const _: fn(Sibling) = |Sibling { content, dots, stamp, content_type, receipt, apart, context, .. }| { let _: Content = content; let _: Vec<Dot> = dots; let _: v1::Stamp = stamp; let _: String = content_type; let _: Option<v1::Receipt> = receipt; let _: String = apart; let _: Context = context; };

const _: fn(Content) = |value| match value {
    Content::Value(value) => { let _: Bytes = value; }
    Content::Tombstone => {}
};

trait Methods28: Sized {
    fn released_value(&self) -> Option<&Bytes>;
}
impl Methods28 for Sibling {
    fn released_value(&self) -> Option<&Bytes> { Sibling::value(self) }
}

const _: fn(Expiry) = |value| match value {
    Expiry::Never => {}
    Expiry::AtMs(value) => { let _: u64 = value; }
    Expiry::Unknown => {}
};

const _: fn(Resolution) = |value| match value {
    Resolution::NoneNeeded => {}
    Resolution::Resolved { plugin_hash, policy_epoch, } => { let _: Bytes = plugin_hash; let _: u64 = policy_epoch; }
    Resolution::Unresolved { reason, } => { let _: String = reason; }
    Resolution::Siblings => {}
};

const _: fn(Written) = |Written { dot, context, acks, durability, siblings, unvalidated, attempts, }| { let _: Option<Dot> = dot; let _: Context = context; let _: v1::Acks = acks; let _: Option<v1::Durability> = durability; let _: u32 = siblings; let _: String = unvalidated; let _: Option<u32> = attempts; };

trait Methods34: Sized {
    fn released_merge(&self) -> Option<&v1::WriteMerge>;
    fn released_answer(&self) -> Option<&v1::QueryAnswer>;
    fn released_revision(&self) -> Option<Revision>;
}
impl Methods34 for Written {
    fn released_merge(&self) -> Option<&v1::WriteMerge> { Written::merge(self) }
    fn released_answer(&self) -> Option<&v1::QueryAnswer> { Written::answer(self) }
    fn released_revision(&self) -> Option<Revision> { Written::revision(self) }
}

trait Methods36: Sized {
    fn released_key(&self) -> &[u8];
    fn released_state(&self) -> State;
    fn released_siblings(&self) -> &[Sibling];
    fn released_expiries(&self) -> &[Expiry];
    fn released_context(&self) -> &Context;
    fn released_revision(&self) -> Option<Revision>;
    fn released_resolution(&self) -> &Resolution;
    fn released_report(&self) -> Option<&v1::MergeReport>;
    fn released_merges_at_write(&self) -> bool;
    fn released_acks(&self) -> &v1::Acks;
}
impl Methods36 for Entry {
    fn released_key(&self) -> &[u8] { Entry::key(self) }
    fn released_state(&self) -> State { Entry::state(self) }
    fn released_siblings(&self) -> &[Sibling] { Entry::siblings(self) }
    fn released_expiries(&self) -> &[Expiry] { Entry::expiries(self) }
    fn released_context(&self) -> &Context { Entry::context(self) }
    fn released_revision(&self) -> Option<Revision> { Entry::revision(self) }
    fn released_resolution(&self) -> &Resolution { Entry::resolution(self) }
    fn released_report(&self) -> Option<&v1::MergeReport> { Entry::report(self) }
    fn released_merges_at_write(&self) -> bool { Entry::merges_at_write(self) }
    fn released_acks(&self) -> &v1::Acks { Entry::acks(self) }
}

const _: fn(Error) = |value| match value {
    Error::Unavailable { node, reason, sent, } => { let _: String = node; let _: String = reason; let _: bool = sent; }
    Error::NotEnoughReplicas { needed, reachable, refilling, } => { let _: u32 = needed; let _: u32 = reachable; let _: u32 = refilling; }
    Error::Uncertain(value) => { let _: Box<Uncertain> = value; }
    Error::NoMajority { needed, reachable, } => { let _: u32 = needed; let _: u32 = reachable; }
    Error::UncertainChange { change, } => { let _: Option<String> = change; }
    Error::SiblingLimit { siblings, limit, size_bytes, limit_bytes, context, } => { let _: u32 = siblings; let _: u32 = limit; let _: u64 = size_bytes; let _: u64 = limit_bytes; let _: Context = context; }
    Error::OperandLimit { operands, operands_max, size_bytes, size_bytes_max, context, } => { let _: u32 = operands; let _: u32 = operands_max; let _: u64 = size_bytes; let _: u64 = size_bytes_max; let _: Context = context; }
    Error::Changed { context, } => { let _: Context = context; }
    Error::Stale { missing, found, } => { let _: Vec<Dot> = missing; let _: Option<Box<Entry>> = found; }
    Error::TooLarge { what, size_bytes, limit_bytes, } => { let _: String = what; let _: u64 = size_bytes; let _: u64 = limit_bytes; }
    Error::InvalidValue { kind, reason, } => { let _: String = kind; let _: String = reason; }
    Error::ContextRequired => {}
    Error::BaseNeeded => {}
    Error::InvalidContext { forged, } => { let _: bool = forged; }
    Error::UnknownSeal => {}
    Error::UnknownKeyspace { keyspace, } => { let _: String = keyspace; }
    Error::UnknownDatacenter { datacenter, known, } => { let _: String = datacenter; let _: Vec<String> = known; }
    Error::Overloaded { retry_after, } => { let _: Duration = retry_after; }
    Error::DiskFull { node, } => { let _: String = node; }
    Error::KeyTooHot { retry_after, } => { let _: Duration = retry_after; }
    Error::Late => {}
    Error::RequestIdReused => {}
    Error::InvalidArgument { field, reason, } => { let _: String = field; let _: String = reason; }
    Error::Unresolved { reason, } => { let _: String = reason; }
    Error::ClockSkew { node, ahead_ms, } => { let _: String = node; let _: i64 = ahead_ms; }
    Error::NotServing { node, } => { let _: String = node; }
    Error::MissingRight { principal, right, keyspace, reason, } => { let _: String = principal; let _: String = right; let _: String = keyspace; let _: String = reason; }
    Error::AlreadyExists { what, } => { let _: String = what; }
    Error::NotFound { what, } => { let _: String = what; }
    Error::Conflict { what, revision, } => { let _: String = what; let _: String = revision; }
    Error::LimitReached { what, limit, unused, } => { let _: String = what; let _: u64 = limit; let _: Vec<String> = unused; }
    Error::Refused { reason, } => { let _: String = reason; }
    Error::Server { code, reason, } => { let _: u32 = code; let _: String = reason; }
    _ => {}
};

trait Methods39: Sized {
    fn released_code(&self) -> &'static str;
    fn released_what(&self) -> String;
    fn released_hint(&self) -> &'static str;
}
impl Methods39 for Error {
    fn released_code(&self) -> &'static str { Error::code(self) }
    fn released_what(&self) -> String { Error::what(self) }
    fn released_hint(&self) -> &'static str { Error::hint(self) }
}

const _: fn(FeedEvent) = |value| match value {
    FeedEvent::Reset { reason, } => { let _: String = reason; }
    FeedEvent::Changed(value) => { let _: Box<Entry> = value; }
    FeedEvent::Removed { key, } => { let _: Bytes = key; }
    FeedEvent::ListingDone => {}
    FeedEvent::Checkpoint { cursor, caught_up, lag, } => { let _: Bytes = cursor; let _: bool = caught_up; let _: Duration = lag; }
    FeedEvent::Interrupted(value) => { let _: Error = value; }
};

trait Methods42: Sized {
    fn released_changes(&self) -> Feed;
}
impl Methods42 for Keyspace {
    fn released_changes(&self) -> Feed { Keyspace::changes(self) }
}

trait Methods43: Sized {
    fn released_resume(self, cursor: impl Into<Bytes>) -> Feed;
    fn released_allow_reset(self) -> Feed;
    fn released_segment(self, index: u32, count: u32) -> Feed;
    fn released_query(self, path: impl Into<Bytes>) -> Feed;
    fn released_page_limit(self, limit: u32) -> Feed;
    fn released_events(self) -> impl Stream<Item = Result<FeedEvent, Error>> + Send + Unpin + 'static;
}
impl Methods43 for Feed {
    fn released_resume(self, cursor: impl Into<Bytes>) -> Feed { Feed::resume(self, cursor) }
    fn released_allow_reset(self) -> Feed { Feed::allow_reset(self) }
    fn released_segment(self, index: u32, count: u32) -> Feed { Feed::segment(self, index, count) }
    fn released_query(self, path: impl Into<Bytes>) -> Feed { Feed::query(self, path) }
    fn released_page_limit(self, limit: u32) -> Feed { Feed::page_limit(self, limit) }
    fn released_events(self) -> impl Stream<Item = Result<FeedEvent, Error>> + Send + Unpin + 'static { Feed::events(self) }
}

trait Methods47: Sized {
    fn released_keyspace(&self, name: impl Into<String>) -> Keyspace;
    fn released_new_request_id(&self) -> RequestId;
}
impl Methods47 for Client {
    fn released_keyspace(&self, name: impl Into<String>) -> Keyspace { Client::keyspace(self, name) }
    fn released_new_request_id(&self) -> RequestId { Client::new_request_id(self) }
}

trait Methods48: Sized {
    fn released_name(&self) -> &str;
    fn released_with_session(&self) -> Keyspace;
    fn released_with_read(&self, read: Quorum) -> Keyspace;
    fn released_with_read_level(&self, read: Level) -> Keyspace;
    fn released_with_strictness(&self, strictness: Strictness) -> Keyspace;
    fn released_with_ttl(&self, ttl: Duration) -> Keyspace;
    fn released_with_expiry(&self, expiry: Expiry) -> Keyspace;
    fn released_with_extend_ttl(&self, extend_ttl: bool) -> Keyspace;
    fn released_with_apply_query(&self, path: impl Into<Bytes>) -> Keyspace;
    fn released_with_request_id(&self, id: RequestId) -> Keyspace;
    fn released_with_conditional_updates(&self, conditional: bool) -> Keyspace;
    fn released_with_write(&self, write: Quorum) -> Keyspace;
    fn released_with_write_level(&self, write: Level) -> Keyspace;
    fn released_with_timeout(&self, timeout: Duration) -> Keyspace;
    fn released_with_content_type(&self, content_type: impl Into<String>) -> Keyspace;
}
impl Methods48 for Keyspace {
    fn released_name(&self) -> &str { Keyspace::name(self) }
    fn released_with_session(&self) -> Keyspace { Keyspace::with_session(self) }
    fn released_with_read(&self, read: Quorum) -> Keyspace { Keyspace::with_read(self, read) }
    fn released_with_read_level(&self, read: Level) -> Keyspace { Keyspace::with_read_level(self, read) }
    fn released_with_strictness(&self, strictness: Strictness) -> Keyspace { Keyspace::with_strictness(self, strictness) }
    fn released_with_ttl(&self, ttl: Duration) -> Keyspace { Keyspace::with_ttl(self, ttl) }
    fn released_with_expiry(&self, expiry: Expiry) -> Keyspace { Keyspace::with_expiry(self, expiry) }
    fn released_with_extend_ttl(&self, extend_ttl: bool) -> Keyspace { Keyspace::with_extend_ttl(self, extend_ttl) }
    fn released_with_apply_query(&self, path: impl Into<Bytes>) -> Keyspace { Keyspace::with_apply_query(self, path) }
    fn released_with_request_id(&self, id: RequestId) -> Keyspace { Keyspace::with_request_id(self, id) }
    fn released_with_conditional_updates(&self, conditional: bool) -> Keyspace { Keyspace::with_conditional_updates(self, conditional) }
    fn released_with_write(&self, write: Quorum) -> Keyspace { Keyspace::with_write(self, write) }
    fn released_with_write_level(&self, write: Level) -> Keyspace { Keyspace::with_write_level(self, write) }
    fn released_with_timeout(&self, timeout: Duration) -> Keyspace { Keyspace::with_timeout(self, timeout) }
    fn released_with_content_type(&self, content_type: impl Into<String>) -> Keyspace { Keyspace::with_content_type(self, content_type) }
}

trait Methods50: Sized {
    fn released_merge(text: impl Into<Bytes>) -> Patch;
    fn released_json(text: impl Into<Bytes>) -> Patch;
    fn released_based_on(self, context: &Context) -> Patch;
    fn released_if_unchanged(self, context: &Context) -> Patch;
}
impl Methods50 for Patch {
    fn released_merge(text: impl Into<Bytes>) -> Patch { Patch::merge(text) }
    fn released_json(text: impl Into<Bytes>) -> Patch { Patch::json(text) }
    fn released_based_on(self, context: &Context) -> Patch { Patch::based_on(self, context) }
    fn released_if_unchanged(self, context: &Context) -> Patch { Patch::if_unchanged(self, context) }
}

trait Methods51: Sized {
    async fn released_patch(&self, key: impl AsRef<[u8]>, patch: Patch) -> Result<Written, Error>;
}
impl Methods51 for Keyspace {
    async fn released_patch(&self, key: impl AsRef<[u8]>, patch: Patch) -> Result<Written, Error> { Keyspace::patch(self, key, patch).await }
}

const _: fn(Queried) = |Queried { state, result, context, resolution, acks, }| { let _: State = state; let _: Bytes = result; let _: Context = context; let _: Resolution = resolution; let _: v1::Acks = acks; };

trait Methods53: Sized {
    fn released_expiry(&self) -> Expiry;
}
impl Methods53 for Queried {
    fn released_expiry(&self) -> Expiry { Queried::expiry(self) }
}

trait Methods54: Sized {
    async fn released_get(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error>;
    async fn released_get_siblings(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error>;
    async fn released_get_after(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Entry, Error>;
    async fn released_query(&self, key: impl AsRef<[u8]>, path: impl Into<Bytes>) -> Result<QueryResult, Error>;
    async fn released_query_after(&self, key: impl AsRef<[u8]>, path: impl Into<Bytes>, context: &Context) -> Result<QueryResult, Error>;
}
impl Methods54 for Keyspace {
    async fn released_get(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> { Keyspace::get(self, key).await }
    async fn released_get_siblings(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> { Keyspace::get_siblings(self, key).await }
    async fn released_get_after(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Entry, Error> { Keyspace::get_after(self, key, context).await }
    async fn released_query(&self, key: impl AsRef<[u8]>, path: impl Into<Bytes>) -> Result<QueryResult, Error> { Keyspace::query(self, key, path).await }
    async fn released_query_after(&self, key: impl AsRef<[u8]>, path: impl Into<Bytes>, context: &Context) -> Result<QueryResult, Error> { Keyspace::query_after(self, key, path, context).await }
}

trait Methods55: Sized {
    async fn released_put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, context: &Context) -> Result<Written, Error>;
    async fn released_put_unless_overlapping(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, context: &Context) -> Result<Written, Error>;
    async fn released_put_if_unchanged(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, context: &Context) -> Result<Written, Error>;
    async fn released_put_if_absent(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error>;
    async fn released_put_blind(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error>;
    async fn released_join(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error>;
    async fn released_delete(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Written, Error>;
    async fn released_delete_if_unchanged(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Written, Error>;
    async fn released_delete_blind(&self, key: impl AsRef<[u8]>) -> Result<Written, Error>;
    async fn released_apply(&self, key: impl AsRef<[u8]>, op: impl Into<Bytes>) -> Result<Written, Error>;
    async fn released_apply_after(&self, key: impl AsRef<[u8]>, op: impl Into<Bytes>, context: &Context) -> Result<Written, Error>;
}
impl Methods55 for Keyspace {
    async fn released_put(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, context: &Context) -> Result<Written, Error> { Keyspace::put(self, key, value, context).await }
    async fn released_put_unless_overlapping(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, context: &Context) -> Result<Written, Error> { Keyspace::put_unless_overlapping(self, key, value, context).await }
    async fn released_put_if_unchanged(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>, context: &Context) -> Result<Written, Error> { Keyspace::put_if_unchanged(self, key, value, context).await }
    async fn released_put_if_absent(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> { Keyspace::put_if_absent(self, key, value).await }
    async fn released_put_blind(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> { Keyspace::put_blind(self, key, value).await }
    async fn released_join(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> { Keyspace::join(self, key, value).await }
    async fn released_delete(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Written, Error> { Keyspace::delete(self, key, context).await }
    async fn released_delete_if_unchanged(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Written, Error> { Keyspace::delete_if_unchanged(self, key, context).await }
    async fn released_delete_blind(&self, key: impl AsRef<[u8]>) -> Result<Written, Error> { Keyspace::delete_blind(self, key).await }
    async fn released_apply(&self, key: impl AsRef<[u8]>, op: impl Into<Bytes>) -> Result<Written, Error> { Keyspace::apply(self, key, op).await }
    async fn released_apply_after(&self, key: impl AsRef<[u8]>, op: impl Into<Bytes>, context: &Context) -> Result<Written, Error> { Keyspace::apply_after(self, key, op, context).await }
}

const _: fn(Quorum) = |value| match value {
    Quorum::Keyspace => {}
    Quorum::One => {}
    Quorum::Majority => {}
    Quorum::All => {}
    Quorum::Replicas(value) => { let _: u32 = value; }
};

const _: fn(Level) = |value| match value {
    Level::Keyspace => {}
    Level::One => {}
    Level::Quorum => {}
    Level::All => {}
    Level::Replicas(value) => { let _: u32 = value; }
    Level::LocalOne => {}
    Level::LocalQuorum => {}
    Level::EachQuorum => {}
    _ => {}
};

const _: fn(Strictness) = |value| match value {
    Strictness::Keyspace => {}
    Strictness::Strict => {}
    Strictness::Sloppy => {}
};

trait Methods59: Sized {
    fn released_to_proto(self, strictness: Strictness) -> Option<v1::Quorum>;
}
impl Methods59 for Quorum {
    fn released_to_proto(self, strictness: Strictness) -> Option<v1::Quorum> { Quorum::to_proto(self, strictness) }
}

trait Methods60: Sized {
    fn released_to_proto(self, strictness: Strictness) -> Option<v1::Quorum>;
}
impl Methods60 for Level {
    fn released_to_proto(self, strictness: Strictness) -> Option<v1::Quorum> { Level::to_proto(self, strictness) }
}

trait Methods65: Sized {
    async fn released_drain(&self, address: &str, on_progress: impl FnMut(&v1::DrainReply)) -> Result<v1::DrainReply, Error>;
    async fn released_resume(&self, address: &str) -> Result<v1::ResumeReply, Error>;
    async fn released_flush(&self, address: &str) -> Result<v1::WorkReply, Error>;
    async fn released_compact(&self, address: &str, on_progress: impl FnMut(&v1::WorkReply)) -> Result<v1::WorkReply, Error>;
    async fn released_verify(&self, address: &str, mb_per_s: u64, on_progress: impl FnMut(&v1::WorkReply)) -> Result<v1::WorkReply, Error>;
    async fn released_repair_now(&self, address: &str, on_progress: impl FnMut(&v1::RepairNowReply)) -> Result<v1::RepairNowReply, Error>;
    async fn released_rearm_plugin(&self, address: &str, keyspace: &str) -> Result<v1::RearmPluginReply, Error>;
    async fn released_config_of(&self, address: &str) -> Result<Vec<v1::Setting>, Error>;
    async fn released_set_config(&self, address: &str, key: &str, value: &str) -> Result<String, Error>;
    async fn released_diagnose(&self, address: &str) -> Result<Vec<v1::Finding>, Error>;
    async fn released_examine(&self, address: &str) -> Result<Vec<v1::Finding>, Error>;
}
impl Methods65 for Admin {
    async fn released_drain(&self, address: &str, on_progress: impl FnMut(&v1::DrainReply)) -> Result<v1::DrainReply, Error> { Admin::drain(self, address, on_progress).await }
    async fn released_resume(&self, address: &str) -> Result<v1::ResumeReply, Error> { Admin::resume(self, address).await }
    async fn released_flush(&self, address: &str) -> Result<v1::WorkReply, Error> { Admin::flush(self, address).await }
    async fn released_compact(&self, address: &str, on_progress: impl FnMut(&v1::WorkReply)) -> Result<v1::WorkReply, Error> { Admin::compact(self, address, on_progress).await }
    async fn released_verify(&self, address: &str, mb_per_s: u64, on_progress: impl FnMut(&v1::WorkReply)) -> Result<v1::WorkReply, Error> { Admin::verify(self, address, mb_per_s, on_progress).await }
    async fn released_repair_now(&self, address: &str, on_progress: impl FnMut(&v1::RepairNowReply)) -> Result<v1::RepairNowReply, Error> { Admin::repair_now(self, address, on_progress).await }
    async fn released_rearm_plugin(&self, address: &str, keyspace: &str) -> Result<v1::RearmPluginReply, Error> { Admin::rearm_plugin(self, address, keyspace).await }
    async fn released_config_of(&self, address: &str) -> Result<Vec<v1::Setting>, Error> { Admin::config_of(self, address).await }
    async fn released_set_config(&self, address: &str, key: &str, value: &str) -> Result<String, Error> { Admin::set_config(self, address, key, value).await }
    async fn released_diagnose(&self, address: &str) -> Result<Vec<v1::Finding>, Error> { Admin::diagnose(self, address).await }
    async fn released_examine(&self, address: &str) -> Result<Vec<v1::Finding>, Error> { Admin::examine(self, address).await }
}

trait Methods66: Sized {
    async fn released_outcome(&self, key: impl AsRef<[u8]>, write: WriteId) -> Result<WriteEffect, Error>;
}
impl Methods66 for Keyspace {
    async fn released_outcome(&self, key: impl AsRef<[u8]>, write: WriteId) -> Result<WriteEffect, Error> { Keyspace::outcome(self, key, write).await }
}

trait Methods67: Sized {
    async fn released_retry(&self) -> Result<Written, Error>;
    async fn released_is_visible(&self) -> Result<bool, Error>;
}
impl Methods67 for Uncertain {
    async fn released_retry(&self) -> Result<Written, Error> { Uncertain::retry(self).await }
    async fn released_is_visible(&self) -> Result<bool, Error> { Uncertain::is_visible(self).await }
}

trait Methods70: Sized {
    async fn released_download_plugin(&self, plugin: &str) -> Result<Bytes, Error>;
    async fn released_plugin_input(&self, id: &str) -> Result<Bytes, Error>;
}
impl Methods70 for Admin {
    async fn released_download_plugin(&self, plugin: &str) -> Result<Bytes, Error> { Admin::download_plugin(self, plugin).await }
    async fn released_plugin_input(&self, id: &str) -> Result<Bytes, Error> { Admin::plugin_input(self, id).await }
}

trait Methods73: Sized {
    async fn released_wait_until_prepared(&self, keyspace: v1::Keyspace) -> v1::Keyspace;
    async fn released_compiling_nodes(&self, keyspace: &v1::Keyspace) -> Result<Vec<String>, Error>;
}
impl Methods73 for Admin {
    async fn released_wait_until_prepared(&self, keyspace: v1::Keyspace) -> v1::Keyspace { Admin::wait_until_prepared(self, keyspace).await }
    async fn released_compiling_nodes(&self, keyspace: &v1::Keyspace) -> Result<Vec<String>, Error> { Admin::compiling_nodes(self, keyspace).await }
}

const _: fn(Member) = |Member { name, address, zone, weight, up, }| { let _: String = name; let _: Arc<str> = address; let _: String = zone; let _: f64 = weight; let _: bool = up; };

trait Methods78: Sized {
    fn released_layout_version(&self) -> u64;
    fn released_datacenter(&self) -> &str;
    fn released_other_datacenters(&self) -> impl Iterator<Item = (&str, &[Arc<str>])>;
    fn released_all_addresses(&self) -> impl Iterator<Item = &Arc<str>>;
    fn released_members(&self) -> impl Iterator<Item = &Member>;
    fn released_primaries(&self, keyspace: &str, key: &[u8]) -> Vec<&Member>;
}
impl Methods78 for Topology {
    fn released_layout_version(&self) -> u64 { Topology::layout_version(self) }
    fn released_datacenter(&self) -> &str { Topology::datacenter(self) }
    fn released_other_datacenters(&self) -> impl Iterator<Item = (&str, &[Arc<str>])> { Topology::other_datacenters(self) }
    fn released_all_addresses(&self) -> impl Iterator<Item = &Arc<str>> { Topology::all_addresses(self) }
    fn released_members(&self) -> impl Iterator<Item = &Member> { Topology::members(self) }
    fn released_primaries(&self, keyspace: &str, key: &[u8]) -> Vec<&Member> { Topology::primaries(self, keyspace, key) }
}

const _: fn(Bare) = |value| match value {
    Bare::Value { key, value, } => { let _: Bytes = key; let _: Bytes = value; }
    Bare::Entry(value) => { let _: Box<Entry> = value; }
};

trait Methods82: Sized {
    fn released_scan(&self) -> Scan;
    fn released_scan_partition(&self, partition: impl AsRef<[u8]>) -> Scan;
}
impl Methods82 for Keyspace {
    fn released_scan(&self) -> Scan { Keyspace::scan(self) }
    fn released_scan_partition(&self, partition: impl AsRef<[u8]>) -> Scan { Keyspace::scan_partition(self, partition) }
}

trait Methods83: Sized {
    fn released_from(self, sort: impl AsRef<[u8]>) -> Scan;
    fn released_to(self, sort: impl AsRef<[u8]>) -> Scan;
    fn released_prefix(self, prefix: impl AsRef<[u8]>) -> Scan;
    fn released_backwards(self) -> Scan;
    fn released_segment(self, index: u32, count: u32) -> Scan;
    fn released_query(self, path: impl Into<Bytes>) -> Scan;
    fn released_page_limit(self, limit: u32) -> Scan;
    async fn released_page(&self, from: Option<Bytes>) -> Result<Page<Result<Entry, Error>>, Error>;
    async fn released_page_of_values(&self, from: Option<Bytes>) -> Result<Page<Result<ScanValue, Error>>, Error>;
    async fn released_page_of_keys(&self, from: Option<Bytes>) -> Result<Page<Bytes>, Error>;
    async fn released_count(&self, on_progress: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error>;
    async fn released_count_exactly(&self, on_progress: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error>;
    fn released_entries(self) -> impl Stream<Item = Result<Entry, Error>> + Send + Unpin + 'static;
    fn released_keys(self) -> impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static;
}
impl Methods83 for Scan {
    fn released_from(self, sort: impl AsRef<[u8]>) -> Scan { Scan::from(self, sort) }
    fn released_to(self, sort: impl AsRef<[u8]>) -> Scan { Scan::to(self, sort) }
    fn released_prefix(self, prefix: impl AsRef<[u8]>) -> Scan { Scan::prefix(self, prefix) }
    fn released_backwards(self) -> Scan { Scan::backwards(self) }
    fn released_segment(self, index: u32, count: u32) -> Scan { Scan::segment(self, index, count) }
    fn released_query(self, path: impl Into<Bytes>) -> Scan { Scan::query(self, path) }
    fn released_page_limit(self, limit: u32) -> Scan { Scan::page_limit(self, limit) }
    async fn released_page(&self, from: Option<Bytes>) -> Result<Page<Result<Entry, Error>>, Error> { Scan::page(self, from).await }
    async fn released_page_of_values(&self, from: Option<Bytes>) -> Result<Page<Result<ScanValue, Error>>, Error> { Scan::page_of_values(self, from).await }
    async fn released_page_of_keys(&self, from: Option<Bytes>) -> Result<Page<Bytes>, Error> { Scan::page_of_keys(self, from).await }
    async fn released_count(&self, on_progress: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> { Scan::count(self, on_progress).await }
    async fn released_count_exactly(&self, on_progress: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> { Scan::count_exactly(self, on_progress).await }
    fn released_entries(self) -> impl Stream<Item = Result<Entry, Error>> + Send + Unpin + 'static { Scan::entries(self) }
    fn released_keys(self) -> impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static { Scan::keys(self) }
}

trait Methods91: Sized {
    fn released_read(dir: impl AsRef<Path>) -> Result<Tls, Error>;
    fn released_from_pem(authority: &[u8], own: Option<(&[u8], &[u8])>) -> Tls;
    fn released_apply(&self, endpoint: Endpoint) -> Result<Endpoint, Error>;
}
impl Methods91 for Tls {
    fn released_read(dir: impl AsRef<Path>) -> Result<Tls, Error> { Tls::read(dir) }
    fn released_from_pem(authority: &[u8], own: Option<(&[u8], &[u8])>) -> Tls { Tls::from_pem(authority, own) }
    fn released_apply(&self, endpoint: Endpoint) -> Result<Endpoint, Error> { Tls::apply(self, endpoint) }
}

trait Methods92: Sized {
    fn released_new(text: &str) -> Result<Token, Error>;
    fn released_read(file: impl AsRef<Path>) -> Result<Token, Error>;
    fn released_from_env() -> Result<Option<Token>, Error>;
}
impl Methods92 for Token {
    fn released_new(text: &str) -> Result<Token, Error> { Token::new(text) }
    fn released_read(file: impl AsRef<Path>) -> Result<Token, Error> { Token::read(file) }
    fn released_from_env() -> Result<Option<Token>, Error> { Token::from_env() }
}

const _: fn(Uncertain) = |Uncertain { dot, replicas, needed, cause, .. }| { let _: Option<Dot> = dot; let _: Vec<String> = replicas; let _: u32 = needed; let _: String = cause; };

trait Methods94: Sized {
    fn released_request_id(&self) -> Option<RequestId>;
}
impl Methods94 for Uncertain {
    fn released_request_id(&self) -> Option<RequestId> { Uncertain::request_id(self) }
}

trait Methods96: Sized {
    async fn released_update<V: Into<Bytes>, E: From<Error>>(&self, key: impl AsRef<[u8]>, change: impl FnMut(Vec<Bytes>) -> Result<V, E>) -> Result<Written, E>;
}
impl Methods96 for Keyspace {
    async fn released_update<V: Into<Bytes>, E: From<Error>>(&self, key: impl AsRef<[u8]>, change: impl FnMut(Vec<Bytes>) -> Result<V, E>) -> Result<Written, E> { Keyspace::update(self, key, change).await }
}

trait Methods97: Sized {
    fn released_value(&self) -> Result<Option<&Bytes>, Error>;
    async fn released_put(&mut self, value: impl Into<Bytes>) -> Result<Written, Error>;
    async fn released_put_if_unchanged(&mut self, value: impl Into<Bytes>) -> Result<Written, Error>;
    async fn released_delete(&mut self) -> Result<Written, Error>;
    async fn released_retry(&mut self) -> Option<Result<Written, Error>>;
    async fn released_refresh(&mut self) -> Result<(), Error>;
}
impl Methods97 for Entry {
    fn released_value(&self) -> Result<Option<&Bytes>, Error> { Entry::value(self) }
    async fn released_put(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> { Entry::put(self, value).await }
    async fn released_put_if_unchanged(&mut self, value: impl Into<Bytes>) -> Result<Written, Error> { Entry::put_if_unchanged(self, value).await }
    async fn released_delete(&mut self) -> Result<Written, Error> { Entry::delete(self).await }
    async fn released_retry(&mut self) -> Option<Result<Written, Error>> { Entry::retry(self).await }
    async fn released_refresh(&mut self) -> Result<(), Error> { Entry::refresh(self).await }
}

const _: fn(WatchEvent) = |value| match value {
    WatchEvent::Reset => {}
    WatchEvent::Changed(value) => { let _: Box<Entry> = value; }
    WatchEvent::Removed { key, } => { let _: Bytes = key; }
    WatchEvent::Synced { cursor, } => { let _: Bytes = cursor; }
    WatchEvent::Interrupted(value) => { let _: Error = value; }
};

trait Methods101: Sized {
    fn released_watch(&self, key: impl AsRef<[u8]>) -> Watch;
    fn released_watch_partition(&self, partition: impl AsRef<[u8]>) -> Watch;
}
impl Methods101 for Keyspace {
    fn released_watch(&self, key: impl AsRef<[u8]>) -> Watch { Keyspace::watch(self, key) }
    fn released_watch_partition(&self, partition: impl AsRef<[u8]>) -> Watch { Keyspace::watch_partition(self, partition) }
}

trait Methods102: Sized {
    fn released_from(self, sort: impl AsRef<[u8]>) -> Watch;
    fn released_to(self, sort: impl AsRef<[u8]>) -> Watch;
    fn released_prefix(self, prefix: impl AsRef<[u8]>) -> Watch;
    fn released_query(self, path: impl Into<Bytes>) -> Watch;
    fn released_resume(self, cursor: impl Into<Bytes>) -> Watch;
    fn released_events(self) -> impl Stream<Item = Result<WatchEvent, Error>> + Send + Unpin + 'static;
}
impl Methods102 for Watch {
    fn released_from(self, sort: impl AsRef<[u8]>) -> Watch { Watch::from(self, sort) }
    fn released_to(self, sort: impl AsRef<[u8]>) -> Watch { Watch::to(self, sort) }
    fn released_prefix(self, prefix: impl AsRef<[u8]>) -> Watch { Watch::prefix(self, prefix) }
    fn released_query(self, path: impl Into<Bytes>) -> Watch { Watch::query(self, path) }
    fn released_resume(self, cursor: impl Into<Bytes>) -> Watch { Watch::resume(self, cursor) }
    fn released_events(self) -> impl Stream<Item = Result<WatchEvent, Error>> + Send + Unpin + 'static { Watch::events(self) }
}
