//! Administrative calls for keyspaces, plugins, users (principals) and the cluster.
//!
//! The calls take and return the generated gRPC messages. A call that changes something is retried only if
//! the previous attempt certainly had no effect. Once a node has received a plugin upload, it is never sent
//! to another node, because a module that crashes one node would crash them all.

use crate::{
    client::{Client, RetryMode, Timeouts},
    error::Error,
    link::{Link, MESSAGE_BYTES_MAX},
    token::Channel,
};
use bytes::Bytes;
use futures::stream;
use merganser_proto::v1::{
    self, cluster_client::ClusterClient, keyspaces_client::KeyspacesClient, plugins_client::PluginsClient,
    principals_client::PrincipalsClient, upload_request,
};
use std::{sync::Arc, time::Duration};
use tonic::{Response, Status};

/// Size of each chunk of a plugin upload.
const CHUNK_BYTES: usize = 256 << 10;
/// The default timeout of a plugin upload. One node compiles and checks the module, and then the others
/// compile it.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(180);

/// A handle for administrative calls, created by [`Client::admin`].
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
    upload_timeout: Duration,
    allow_unlawful_plugin: bool,
}

/// A change to a keyspace, for [`Admin::change_keyspace`].
#[derive(Clone, Debug, Default)]
pub struct KeyspaceUpdate {
    /// The new settings. Fields that are absent or have their zero value are left unchanged.
    pub settings: v1::KeyspaceSettings,
    /// Names of the settings to reset to their defaults.
    pub reset: Vec<String>,
    /// Applies the change only if the keyspace still has this revision. If empty, any revision is accepted.
    pub if_revision: String,
    /// Allows switching to another lattice plugin even though states written by the current one may be
    /// stored.
    pub force_lattice_change: bool,
    /// Stops retaining the plugins that the keyspace used before, so that they can be removed.
    pub forget_former_plugins: bool,
}

/// The progress of a plugin upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadProgress {
    /// Bytes handed to the connection.
    pub sent_bytes: u64,
    /// Size of the module in bytes.
    pub total_bytes: u64,
}

impl Client {
    /// Returns a handle for administrative calls.
    pub fn admin(&self) -> Admin {
        let timeout = self.shared.settings.timeout.max(Duration::from_secs(30));
        Admin {
            client: self.clone(),
            timeout,
            upload_timeout: timeout.max(UPLOAD_TIMEOUT),
            allow_unlawful_plugin: false,
        }
    }
}

impl Admin {
    /// Returns a handle with a different timeout. The default is 30 s, and 3 minutes for a plugin upload, or
    /// the client's timeout if that is longer, because plugins are compiled on every node.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Admin {
        Admin { timeout, upload_timeout: timeout, ..self.clone() }
    }

    /// Returns a handle that attaches a plugin to a keyspace even if the plugin failed its law check. That
    /// requires the `operator` right.
    #[must_use]
    pub fn with_unlawful_plugins(&self) -> Admin {
        Admin { allow_unlawful_plugin: true, ..self.clone() }
    }

    /// Creates a keyspace, and [waits for its plugin](Admin::wait_until_prepared). Fails with
    /// [`Error::AlreadyExists`] if the name is taken.
    pub async fn create_keyspace(
        &self,
        name: &str,
        settings: v1::KeyspaceSettings,
    ) -> Result<v1::Keyspace, Error> {
        let request = v1::CreateKeyspaceRequest {
            name: name.into(),
            settings: Some(settings),
            allow_unlawful_plugin: self.allow_unlawful_plugin,
        };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            keyspaces(&link).create(request).await
        });
        Ok(self.wait_until_prepared(required_field(reply.await?.keyspace)?).await)
    }

    /// Updates a keyspace's settings. Fields with their zero value are left unchanged, and the settings named
    /// in `reset` return to their defaults.
    pub async fn update_keyspace(
        &self,
        name: &str,
        settings: v1::KeyspaceSettings,
        reset: Vec<String>,
    ) -> Result<v1::Keyspace, Error> {
        let update = KeyspaceUpdate { settings, reset, ..KeyspaceUpdate::default() };
        self.change_keyspace(name, update).await
    }

    /// Like [`Admin::update_keyspace`], with all the options of [`KeyspaceUpdate`]. Fails with
    /// [`Error::Conflict`] if another change was applied first.
    pub async fn change_keyspace(&self, name: &str, update: KeyspaceUpdate) -> Result<v1::Keyspace, Error> {
        let KeyspaceUpdate { settings, reset, if_revision, force_lattice_change, forget_former_plugins } =
            update;
        let request = v1::UpdateKeyspaceRequest {
            name: name.into(),
            settings: Some(settings),
            reset,
            if_revision,
            force_lattice_change,
            forget_former_plugins,
            ..Default::default()
        };
        self.send_update(request).await
    }

    /// Returns a keyspace to its previous policy, with its plugin configuration. Resolutions that are
    /// already stored remain.
    pub async fn rollback_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        self.send_update(v1::UpdateKeyspaceRequest {
            name: name.into(),
            rollback: true,
            ..Default::default()
        })
        .await
    }

    /// Like [`Admin::rollback_keyspace`], but also returns to a lattice module that cannot read all stored states.
    pub async fn force_rollback_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        self.send_update(v1::UpdateKeyspaceRequest {
            name: name.into(),
            rollback: true,
            force_lattice_change: true,
            ..Default::default()
        })
        .await
    }

    async fn send_update(&self, mut request: v1::UpdateKeyspaceRequest) -> Result<v1::Keyspace, Error> {
        request.allow_unlawful_plugin = self.allow_unlawful_plugin;
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            keyspaces(&link).update(request).await
        });
        required_field(reply.await?.keyspace)
    }

    /// Returns a keyspace's settings and which nodes are ready to serve it.
    pub async fn keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        let request = v1::GetKeyspaceRequest { name: name.into() };
        let reply = self.call(RetryMode::Read, request, |link, request| async move {
            keyspaces(&link).get(request).await
        });
        required_field(reply.await?.keyspace)
    }

    /// Drops a keyspace, which immediately stops all reads and writes. It can be restored for the duration of
    /// `keep`; after that, every node deletes its keys.
    ///
    /// It is refused while unreachable members could acknowledge writes by themselves, because they would not
    /// learn of the drop.
    pub async fn drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error> {
        self.send_drop(name, keep, false).await
    }

    /// Like [`Admin::drop_keyspace`], even if unreachable members could still acknowledge writes. Those writes
    /// are deleted with the other keys.
    pub async fn force_drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error> {
        self.send_drop(name, keep, true).await
    }

    async fn send_drop(&self, name: &str, keep: Duration, force: bool) -> Result<v1::Keyspace, Error> {
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        let request = v1::DropKeyspaceRequest { name: name.into(), keep_ms, force };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            keyspaces(&link).drop(request).await
        });
        required_field(reply.await?.keyspace)
    }

    /// Restores a dropped keyspace. Fails with [`Error::NotFound`] if its retention period has ended.
    pub async fn restore_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        let request = v1::RestoreKeyspaceRequest { name: name.into() };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            keyspaces(&link).restore(request).await
        });
        required_field(reply.await?.keyspace)
    }

    /// Deletes all keys of a keyspace but keeps the keyspace. The keys cannot be restored, and contexts
    /// issued before the truncation are rejected.
    ///
    /// It is refused while unreachable members could acknowledge writes by themselves, because they would not
    /// learn of the truncation.
    pub async fn truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        self.send_truncation(name, false).await
    }

    /// Like [`Admin::truncate_keyspace`], even if unreachable members could still acknowledge writes. Those
    /// writes are lost.
    pub async fn force_truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        self.send_truncation(name, true).await
    }

    async fn send_truncation(&self, name: &str, force: bool) -> Result<v1::Keyspace, Error> {
        let request = v1::TruncateKeyspaceRequest { name: name.into(), force };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            keyspaces(&link).truncate(request).await
        });
        required_field(reply.await?.keyspace)
    }

    /// Lists all keyspaces.
    pub async fn keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> {
        self.list_keyspaces(v1::ListKeyspacesRequest::default()).await
    }

    /// Lists the dropped keyspaces that can still be restored, each with the end of its retention period.
    pub async fn dropped_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> {
        self.list_keyspaces(v1::ListKeyspacesRequest { dropped: true, ..Default::default() }).await
    }

    /// Lists the keyspaces whose restore from a backup is incomplete.
    pub async fn restoring_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> {
        self.list_keyspaces(v1::ListKeyspacesRequest { restoring: true, ..Default::default() }).await
    }

    async fn list_keyspaces(&self, request: v1::ListKeyspacesRequest) -> Result<Vec<v1::Keyspace>, Error> {
        let reply = self.call(RetryMode::Read, request, |link, request| async move {
            keyspaces(&link).list(request).await
        });
        Ok(reply.await?.keyspaces)
    }

    /// Uploads a plugin module in chunks. If `name` is empty, the name that the module declares is used.
    /// `progress` is called each time a chunk is handed to the connection. A module that violates a plugin
    /// law is stored too; see [`v1::Plugin::law_check`] in the reply.
    pub async fn upload_plugin(
        &self,
        name: &str,
        module: impl Into<Bytes>,
        progress: impl Fn(UploadProgress) + Send + Sync + 'static,
    ) -> Result<v1::UploadReply, Error> {
        let module: Bytes = module.into();
        let progress = Arc::new(progress);
        let header = v1::UploadHeader { name: name.into(), size_bytes: module.len() as u64 };
        let admin = self.with_timeout(self.upload_timeout);
        admin
            .call_slow(RetryMode::IfNoEffect, (header, module), move |link, (header, module)| {
                let progress = Arc::clone(&progress);
                async move { plugins(&link).upload(stream::iter(parts(header, module, progress))).await }
            })
            .await
    }

    /// Looks up a plugin by name or by hexadecimal hash.
    pub async fn plugin(&self, plugin: &str) -> Result<v1::Plugin, Error> {
        let request = v1::GetPluginRequest { plugin: plugin.into() };
        let reply = self
            .call(RetryMode::Read, request, |link, request| async move { plugins(&link).get(request).await });
        required_field(reply.await?.plugin)
    }

    /// Lists all plugins, including the built-in ones.
    pub async fn plugins(&self) -> Result<Vec<v1::Plugin>, Error> {
        let request = v1::ListPluginsRequest {};
        let reply =
            self.call(
                RetryMode::Read,
                request,
                |link, request| async move { plugins(&link).list(request).await },
            );
        Ok(reply.await?.plugins)
    }

    /// Returns a plugin's most recent log lines and failed calls on the node at `address`, oldest first, for
    /// the keyspaces that this client may read.
    pub async fn plugin_logs_of(
        &self,
        address: &str,
        plugin: &str,
    ) -> Result<Vec<v1::PluginLogEntry>, Error> {
        let attempt = |link: Arc<Link>, _| async move {
            let reply = plugins(&link).logs(v1::PluginLogsRequest { plugin: plugin.into() }).await;
            reply.map(|reply| reply.into_inner().entries).map_err(|status| link.error(&status))
        };
        self.client.attempt(&address.into(), self.timeout.min(Duration::from_secs(5)), &attempt).await
    }

    /// Returns the numbers of calls and failures of each attached plugin, on the first node that responds.
    pub async fn plugin_stats(&self) -> Result<v1::PluginStatsReply, Error> {
        self.call(RetryMode::Read, v1::PluginStatsRequest {}, |link, request| async move {
            plugins(&link).stats(request).await
        })
        .await
    }

    /// Removes a plugin that no keyspace refers to.
    pub async fn remove_plugin(&self, plugin: &str) -> Result<v1::Plugin, Error> {
        let request = v1::RemovePluginRequest { plugin: plugin.into() };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            plugins(&link).remove(request).await
        });
        required_field(reply.await?.plugin)
    }

    /// Adds a user. Adding the first user also creates the user `operator`. The reply contains the access
    /// token, which cannot be retrieved later.
    #[doc(alias = "add_user")]
    pub async fn add_principal(&self, request: v1::AddPrincipalRequest) -> Result<v1::PrincipalReply, Error> {
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            principals(&link).add(request).await
        })
        .await
    }

    /// Grants or revokes a user's rights.
    #[doc(alias = "update_user")]
    pub async fn update_principal(
        &self,
        request: v1::UpdatePrincipalRequest,
    ) -> Result<v1::PrincipalReply, Error> {
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            principals(&link).update(request).await
        })
        .await
    }

    /// Issues a new access token for a user.
    pub async fn renew_token(&self, request: v1::RenewTokenRequest) -> Result<v1::PrincipalReply, Error> {
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            principals(&link).renew(request).await
        })
        .await
    }

    /// Removes a user and their access tokens.
    #[doc(alias = "remove_user")]
    pub async fn remove_principal(&self, name: &str) -> Result<v1::PrincipalReply, Error> {
        let request = v1::RemovePrincipalRequest { name: name.into() };
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            principals(&link).remove(request).await
        })
        .await
    }

    /// Lists all users. An empty list means that access control is off.
    #[doc(alias = "users")]
    pub async fn principals(&self) -> Result<Vec<v1::Principal>, Error> {
        let request = v1::ListPrincipalsRequest {};
        let reply = self.call(RetryMode::Read, request, |link, request| async move {
            principals(&link).list(request).await
        });
        Ok(reply.await?.principals)
    }

    /// Returns the identity that the cluster has authenticated this client as.
    pub async fn who_am_i(&self) -> Result<v1::WhoAmIReply, Error> {
        let request = v1::WhoAmIRequest {};
        self.call(RetryMode::Read, request, |link, request| async move {
            principals(&link).who_am_i(request).await
        })
        .await
    }

    /// Returns the status of the first node that responds, including its view of the other nodes.
    pub async fn status(&self) -> Result<v1::StatusReply, Error> {
        self.call(RetryMode::Read, v1::StatusRequest {}, |link, request| async move {
            cluster(&link).status(request).await
        })
        .await
    }

    /// Returns the status of the node at `address`, including its view of the other nodes.
    pub async fn status_of(&self, address: &str) -> Result<v1::StatusReply, Error> {
        self.call_one(address, |mut node| async move { node.status(v1::StatusRequest {}).await }).await
    }

    /// Finalizes an upgrade: nodes may then store data that earlier releases cannot read. This cannot be
    /// undone.
    pub async fn finalize(&self) -> Result<v1::FinalizeReply, Error> {
        let request = v1::FinalizeRequest {};
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).finalize(request).await
        })
        .await
    }

    /// Rotates the key that signs causal contexts. With `forget_former`, contexts signed with earlier keys
    /// are rejected immediately instead of after two more rotations.
    pub async fn renew_context_key(&self, forget_former: bool) -> Result<v1::RenewContextKeyReply, Error> {
        let request = v1::RenewContextKeyRequest { forget_former };
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).renew_context_key(request).await
        })
        .await
    }

    /// Returns whether a change that failed with [`Error::UncertainChange`] was applied. The answer is final.
    pub async fn change_applied(&self, change: &str) -> Result<bool, Error> {
        let request = v1::GetChangeRequest { change: change.into() };
        let reply = self.call_slow(RetryMode::Read, request, |link, request| async move {
            cluster(&link).get_change(request).await
        });
        Ok(reply.await?.holds)
    }

    /// Makes cluster metadata changes possible again after a majority of the voters have lost their disks.
    /// `lost` names the members that are permanently stopped.
    pub async fn recover(&self, lost: Vec<String>) -> Result<v1::Chain, Error> {
        let request = v1::RecoverRequest { lost };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).recover(request).await
        });
        required_field(reply.await?.chain)
    }

    /// Invites a new member, which holds no keys until a membership change adds it. The reply contains the
    /// invitation token that the new node starts with.
    pub async fn invite(&self, request: v1::InviteRequest) -> Result<v1::InviteReply, Error> {
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).invite(request).await
        })
        .await
    }

    /// Previews the effect of these membership edits without applying them. With no edits, previews adding
    /// all candidates.
    pub async fn preview(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error> {
        self.send_preview(v1::PreviewRequest { edits, ..Default::default() }).await
    }

    /// Like [`Admin::preview`], but starts from the membership that will result from all running and queued
    /// changes.
    pub async fn preview_queued(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error> {
        self.send_preview(v1::PreviewRequest { edits, queue: true, recovery: false }).await
    }

    /// Previews what [`Admin::recover`] would lose, without changing anything.
    pub async fn preview_recovery(&self, lost: Vec<String>) -> Result<v1::PreviewReply, Error> {
        let lose = |node| v1::Edit { node, change: Some(v1::edit::Change::Lose(v1::edit::Plain {})) };
        let edits = lost.into_iter().map(lose).collect();
        self.send_preview(v1::PreviewRequest { edits, queue: false, recovery: true }).await
    }

    async fn send_preview(&self, request: v1::PreviewRequest) -> Result<v1::PreviewReply, Error> {
        self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).preview(request).await
        })
        .await
    }

    /// Starts a previewed membership change; `plan` is the id that the preview returned. The change runs in
    /// the background, and [`Admin::status`] reports its progress.
    pub async fn commit(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error> {
        self.send_commit(v1::CommitRequest { edits, plan, queue: false }).await
    }

    /// Like [`Admin::commit`], for a plan from [`Admin::preview_queued`]. When the change reaches the front
    /// of the queue, it either starts or is rejected.
    pub async fn commit_queued(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error> {
        self.send_commit(v1::CommitRequest { edits, plan, queue: true }).await
    }

    async fn send_commit(&self, request: v1::CommitRequest) -> Result<v1::Members, Error> {
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).commit(request).await
        });
        required_field(reply.await?.members)
    }

    /// Pauses, resumes or aborts the running membership change, or clears the queue of changes.
    pub async fn control_rebalance(&self, steer: v1::steer_request::Steer) -> Result<v1::Members, Error> {
        let request = v1::SteerRequest { steer: steer.into() };
        let reply = self.call_slow(RetryMode::IfNoEffect, request, |link, request| async move {
            cluster(&link).steer(request).await
        });
        required_field(reply.await?.members)
    }

    /// Returns statistics on the hints that the node at `address` stores for other nodes.
    pub async fn hints_of(&self, address: &str) -> Result<v1::HintsReply, Error> {
        self.call_one(address, |mut node| async move { node.hints(v1::HintsRequest {}).await }).await
    }

    /// Returns the anti-entropy and scrub status of the node at `address`.
    pub async fn repair_of(&self, address: &str) -> Result<v1::RepairReply, Error> {
        self.call_one(address, |mut node| async move { node.repair(v1::RepairRequest {}).await }).await
    }

    /// Returns the tombstone garbage collection status of the node at `address`.
    pub async fn gc_status_of(&self, address: &str) -> Result<v1::CollectionReply, Error> {
        self.call_one(address, |mut node| async move { node.collection(v1::CollectionRequest {}).await })
            .await
    }

    /// Returns the most frequently requested keys of the node at `address`.
    pub async fn hot_keys_of(&self, address: &str) -> Result<v1::HotKeysReply, Error> {
        self.call_one(address, |mut node| async move { node.hot_keys(v1::HotKeysRequest {}).await }).await
    }

    /// Calls one specific node, without retries.
    async fn call_one<R, F>(
        &self,
        address: &str,
        call: impl Fn(ClusterClient<Channel>) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let address: Arc<str> = address.into();
        let attempt = |link: Arc<Link>, _| {
            let reply = call(cluster(&link));
            async move { reply.await.map(Response::into_inner).map_err(|status| link.error(&status)) }
        };
        self.client.attempt(&address, self.timeout.min(Duration::from_secs(5)), &attempt).await
    }

    pub(crate) async fn call<Q, R, F>(
        &self,
        repeat: RetryMode,
        request: Q,
        call: impl Fn(Arc<Link>, Q) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        // Admin reads fail over to the next node in the same way as key reads.
        let times = Timeouts {
            total: self.timeout,
            attempt: self.client.shared.settings.attempt_timeout,
            hedged: true,
        };
        self.call_with_timeouts(times, repeat, request, call).await
    }

    /// Like `call`, for slow operations: a single attempt may use the whole timeout, and is not hedged.
    pub(crate) async fn call_slow<Q, R, F>(
        &self,
        repeat: RetryMode,
        request: Q,
        call: impl Fn(Arc<Link>, Q) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let times = Timeouts { total: self.timeout, attempt: self.timeout, hedged: false };
        self.call_with_timeouts(times, repeat, request, call).await
    }

    async fn call_with_timeouts<Q, R, F>(
        &self,
        times: Timeouts,
        repeat: RetryMode,
        request: Q,
        call: impl Fn(Arc<Link>, Q) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.client
            .call_with_retries(None, times, repeat, |link, _| {
                let reply = call(Arc::clone(&link), request.clone());
                async move {
                    if repeat == RetryMode::IfNoEffect {
                        Box::pin(link.check_connection()).await?;
                    }
                    reply.await.map(Response::into_inner).map_err(|status| link.error(&status))
                }
            })
            .await
    }
}

fn keyspaces(link: &Link) -> KeyspacesClient<Channel> {
    KeyspacesClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) fn plugins(link: &Link) -> PluginsClient<Channel> {
    PluginsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn principals(link: &Link) -> PrincipalsClient<Channel> {
    PrincipalsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn cluster(link: &Link) -> ClusterClient<Channel> {
    ClusterClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// Returns the messages of an upload: the header, then the chunks. Calls `progress` as each chunk is
/// consumed.
fn parts(
    header: v1::UploadHeader,
    module: Bytes,
    progress: Arc<impl Fn(UploadProgress) + Send + Sync + 'static>,
) -> impl Iterator<Item = v1::UploadRequest> + Send + 'static {
    let total = module.len();
    let first = v1::UploadRequest { part: Some(upload_request::Part::Header(header)) };
    let chunks = (0..total).step_by(CHUNK_BYTES).map(move |start| {
        let end = (start + CHUNK_BYTES).min(total);
        progress(UploadProgress { sent_bytes: end as u64, total_bytes: total as u64 });
        v1::UploadRequest { part: Some(upload_request::Part::Chunk(module.slice(start..end))) }
    });
    std::iter::once(first).chain(chunks)
}

fn required_field<T>(field: Option<T>) -> Result<T, Error> {
    field.ok_or_else(|| Error::protocol("reply is missing a required field"))
}
