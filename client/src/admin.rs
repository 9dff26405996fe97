//! What operators ask for: keyspaces, plugins, principals, the state of the cluster.
//!
//! In: names, settings, a module's bytes. Out: the wire's own messages, which are plain data here.
//! What changes something is repeated only where the earlier attempt had no effect for certain. An upload is
//! never sent to another node once one has got it: a module that brings a node down would bring all down.

use crate::{
    client::{Client, Repeat, Times},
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

/// Of a module, in one message.
const CHUNK_BYTES: usize = 256 << 10;

/// Admin calls of a cluster.
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
}

/// A change of a keyspace.
#[derive(Clone, Debug, Default)]
pub struct KeyspaceUpdate {
    /// Fields at their zero value, or absent, stay as they are.
    pub settings: v1::KeyspaceSettings,
    /// Fields that go back to their defaults.
    pub reset: Vec<String>,
    /// The revision that the change was made for; empty: whatever it is.
    pub if_revision: String,
    /// Another lattice module is wanted although states of the present one may be stored.
    pub force_lattice_change: bool,
    /// Modules that the keyspace used before are kept for it no longer.
    pub forget_former_plugins: bool,
}

/// How far an upload is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadProgress {
    /// Bytes handed to the connection.
    pub sent_bytes: u64,
    /// Bytes of the module.
    pub total_bytes: u64,
}

impl Admin {
    pub(crate) fn new(client: Client) -> Admin {
        let timeout = client.inner.settings.timeout.max(Duration::from_secs(30));
        Admin { client, timeout }
    }

    /// The same calls with another time limit. 30 s: plugins are compiled on every node.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Admin {
        Admin { timeout, ..self.clone() }
    }

    /// Creates a keyspace; [`Error::AlreadyExists`] if the name is taken.
    pub async fn create_keyspace(
        &self,
        name: &str,
        settings: v1::KeyspaceSettings,
    ) -> Result<v1::Keyspace, Error> {
        let request = v1::CreateKeyspaceRequest { name: name.into(), settings: Some(settings) };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            keyspaces(&link).create(request).await
        });
        of_reply(reply.await?.keyspace)
    }

    /// Changes settings; fields at their zero value stay as they were, those named in `reset` go
    /// back to their defaults.
    pub async fn update_keyspace(
        &self,
        name: &str,
        settings: v1::KeyspaceSettings,
        reset: Vec<String>,
    ) -> Result<v1::Keyspace, Error> {
        let update = KeyspaceUpdate { settings, reset, ..KeyspaceUpdate::default() };
        self.change_keyspace(name, update).await
    }

    /// As [`Admin::update_keyspace`], with all that an update may say. [`Error::Conflict`] if another change came first.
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
        };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            keyspaces(&link).update(request).await
        });
        of_reply(reply.await?.keyspace)
    }

    /// A keyspace and which nodes are ready for it.
    pub async fn keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        let request = v1::GetKeyspaceRequest { name: name.into() };
        let reply = self
            .ask(Repeat::Read, request, |link, request| async move { keyspaces(&link).get(request).await });
        of_reply(reply.await?.keyspace)
    }

    /// Drops a keyspace: nobody reads or writes it from now on. It can be restored for as long as `keep` says, then its keys go on every
    /// node.
    pub async fn drop_keyspace(&self, name: &str, keep: Duration) -> Result<v1::Keyspace, Error> {
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        let request = v1::DropKeyspaceRequest { name: name.into(), keep_ms };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            keyspaces(&link).drop(request).await
        });
        of_reply(reply.await?.keyspace)
    }

    /// Brings a dropped keyspace back as it was; [`Error::NotFound`] if its time is over.
    pub async fn restore_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        let request = v1::RestoreKeyspaceRequest { name: name.into() };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            keyspaces(&link).restore(request).await
        });
        of_reply(reply.await?.keyspace)
    }

    /// Removes all keys of a keyspace, which stays. They cannot be restored, and contexts of before are refused.
    pub async fn truncate_keyspace(&self, name: &str) -> Result<v1::Keyspace, Error> {
        let request = v1::TruncateKeyspaceRequest { name: name.into() };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            keyspaces(&link).truncate(request).await
        });
        of_reply(reply.await?.keyspace)
    }

    /// All keyspaces.
    pub async fn keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> {
        self.list_keyspaces(false).await
    }

    /// Keyspaces that were dropped and can be restored, with the time until when.
    pub async fn dropped_keyspaces(&self) -> Result<Vec<v1::Keyspace>, Error> {
        self.list_keyspaces(true).await
    }

    async fn list_keyspaces(&self, dropped: bool) -> Result<Vec<v1::Keyspace>, Error> {
        let request = v1::ListKeyspacesRequest { dropped };
        let reply = self
            .ask(Repeat::Read, request, |link, request| async move { keyspaces(&link).list(request).await });
        Ok(reply.await?.keyspaces)
    }

    /// Uploads a module in chunks. An empty name means the one that the module gives itself.
    /// `progress` is called as chunks are taken by the connection.
    pub async fn upload_plugin(
        &self,
        name: &str,
        module: impl Into<Bytes>,
        progress: impl Fn(UploadProgress) + Send + Sync + 'static,
    ) -> Result<v1::UploadReply, Error> {
        let module: Bytes = module.into();
        let progress = Arc::new(progress);
        let header = v1::UploadHeader { name: name.into(), size_bytes: module.len() as u64 };
        self.ask_long(Repeat::Never, (header, module), move |link, (header, module)| {
            let progress = Arc::clone(&progress);
            async move { plugins(&link).upload(stream::iter(parts(header, module, progress))).await }
        })
        .await
    }

    /// A plugin by name or by hash in hex.
    pub async fn plugin(&self, plugin: &str) -> Result<v1::Plugin, Error> {
        let request = v1::GetPluginRequest { plugin: plugin.into() };
        let reply =
            self.ask(Repeat::Read, request, |link, request| async move { plugins(&link).get(request).await });
        of_reply(reply.await?.plugin)
    }

    /// All plugins, built-in ones too.
    pub async fn plugins(&self) -> Result<Vec<v1::Plugin>, Error> {
        let request = v1::ListPluginsRequest {};
        let reply = self
            .ask(Repeat::Read, request, |link, request| async move { plugins(&link).list(request).await });
        Ok(reply.await?.plugins)
    }

    /// Removes a plugin that no keyspace refers to.
    pub async fn remove_plugin(&self, plugin: &str) -> Result<v1::Plugin, Error> {
        let request = v1::RemovePluginRequest { plugin: plugin.into() };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            plugins(&link).remove(request).await
        });
        of_reply(reply.await?.plugin)
    }

    /// Adds a principal, and with the first one another, `operator`. The reply has his token, which is told this once.
    pub async fn add_principal(&self, request: v1::AddPrincipalRequest) -> Result<v1::PrincipalReply, Error> {
        self.ask_long(
            Repeat::Never,
            request,
            |link, request| async move { principals(&link).add(request).await },
        )
        .await
    }

    /// Changes what a principal may do.
    pub async fn update_principal(
        &self,
        request: v1::UpdatePrincipalRequest,
    ) -> Result<v1::PrincipalReply, Error> {
        self.ask_long(Repeat::Never, request, |link, request| async move {
            principals(&link).update(request).await
        })
        .await
    }

    /// Gives a principal another token.
    pub async fn renew_token(&self, request: v1::RenewTokenRequest) -> Result<v1::PrincipalReply, Error> {
        self.ask_long(Repeat::Never, request, |link, request| async move {
            principals(&link).renew(request).await
        })
        .await
    }

    /// Removes a principal with his tokens.
    pub async fn remove_principal(&self, name: &str) -> Result<v1::PrincipalReply, Error> {
        let request = v1::RemovePrincipalRequest { name: name.into() };
        self.ask_long(Repeat::Never, request, |link, request| async move {
            principals(&link).remove(request).await
        })
        .await
    }

    /// All principals. None: the cluster is open.
    pub async fn principals(&self) -> Result<Vec<v1::Principal>, Error> {
        let request = v1::ListPrincipalsRequest {};
        let reply = self
            .ask(Repeat::Read, request, |link, request| async move { principals(&link).list(request).await });
        Ok(reply.await?.principals)
    }

    /// Whom the cluster takes this client for.
    pub async fn who_am_i(&self) -> Result<v1::WhoAmIReply, Error> {
        let request = v1::WhoAmIRequest {};
        self.ask(
            Repeat::Read,
            request,
            |link, request| async move { principals(&link).who_am_i(request).await },
        )
        .await
    }

    /// The state of the node that answers first, and how it sees the others.
    pub async fn status(&self) -> Result<v1::StatusReply, Error> {
        self.ask(Repeat::Read, v1::StatusRequest {}, |link, request| async move {
            cluster(&link).status(request).await
        })
        .await
    }

    /// The state of the node at `address`, and how it sees the others.
    pub async fn status_of(&self, address: &str) -> Result<v1::StatusReply, Error> {
        self.ask_one(address, |mut node| async move { node.status(v1::StatusRequest {}).await }).await
    }

    /// Lets nodes keep for one another what an earlier release does not read. There is no way back.
    pub async fn finalize(&self) -> Result<v1::FinalizeReply, Error> {
        let request = v1::FinalizeRequest {};
        self.ask_long(Repeat::Never, request, |link, request| async move {
            cluster(&link).finalize(request).await
        })
        .await
    }

    /// Seals contexts with a new key. `forget_former`: what former ones sealed is refused at once, and not only after two more renewals.
    pub async fn renew_context_key(&self, forget_former: bool) -> Result<v1::RenewContextKeyReply, Error> {
        let request = v1::RenewContextKeyRequest { forget_former };
        self.ask_long(Repeat::Never, request, |link, request| async move {
            cluster(&link).renew_context_key(request).await
        })
        .await
    }

    /// Whether a change holds that was answered [`Error::UncertainChange`]. The answer is final.
    pub async fn change_holds(&self, change: &str) -> Result<bool, Error> {
        let request = v1::GetChangeRequest { change: change.into() };
        let reply = self.ask_long(Repeat::Read, request, |link, request| async move {
            cluster(&link).get_change(request).await
        });
        Ok(reply.await?.holds)
    }

    /// Lets operators change things again when most voters have lost their disks. `lost`: members that are stopped for good.
    pub async fn recover(&self, lost: Vec<String>) -> Result<v1::Chain, Error> {
        let request = v1::RecoverRequest { lost };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            cluster(&link).recover(request).await
        });
        of_reply(reply.await?.chain)
    }

    /// One more member, which holds no keys until a change adds it. Answers the token with which the node starts.
    pub async fn invite(&self, request: v1::InviteRequest) -> Result<v1::InviteReply, Error> {
        self.ask_long(
            Repeat::Never,
            request,
            |link, request| async move { cluster(&link).invite(request).await },
        )
        .await
    }

    /// What these edits of the members would do; without any, what adding all candidates would. Nothing is changed.
    pub async fn preview(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error> {
        self.ask_preview(v1::PreviewRequest { edits, queue: false }).await
    }

    /// As [`Admin::preview`], on the members as they will be after the changes that are under way or wait.
    pub async fn preview_queued(&self, edits: Vec<v1::Edit>) -> Result<v1::PreviewReply, Error> {
        self.ask_preview(v1::PreviewRequest { edits, queue: true }).await
    }

    async fn ask_preview(&self, request: v1::PreviewRequest) -> Result<v1::PreviewReply, Error> {
        self.ask_long(
            Repeat::Never,
            request,
            |link, request| async move { cluster(&link).preview(request).await },
        )
        .await
    }

    /// Begins the change that a preview has named `plan`. The change goes on by itself; [`Admin::status`] tells how far it is.
    pub async fn commit(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error> {
        self.ask_commit(v1::CommitRequest { edits, plan, queue: false }).await
    }

    /// As [`Admin::commit`], for a plan of [`Admin::preview_queued`]. The change begins at its turn, or ends with a refusal then.
    pub async fn commit_queued(&self, edits: Vec<v1::Edit>, plan: String) -> Result<v1::Members, Error> {
        self.ask_commit(v1::CommitRequest { edits, plan, queue: true }).await
    }

    async fn ask_commit(&self, request: v1::CommitRequest) -> Result<v1::Members, Error> {
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            cluster(&link).commit(request).await
        });
        of_reply(reply.await?.members)
    }

    /// Pauses, resumes or aborts the change of members that is under way.
    pub async fn steer(&self, steer: v1::steer_request::Steer) -> Result<v1::Members, Error> {
        let request = v1::SteerRequest { steer: steer.into() };
        let reply = self.ask_long(Repeat::Never, request, |link, request| async move {
            cluster(&link).steer(request).await
        });
        of_reply(reply.await?.members)
    }

    /// What the node at `address` keeps for others.
    pub async fn hints_of(&self, address: &str) -> Result<v1::HintsReply, Error> {
        self.ask_one(address, |mut node| async move { node.hints(v1::HintsRequest {}).await }).await
    }

    /// How equal the data of the node at `address` is to that of the others.
    pub async fn repair_of(&self, address: &str) -> Result<v1::RepairReply, Error> {
        self.ask_one(address, |mut node| async move { node.repair(v1::RepairRequest {}).await }).await
    }

    /// How far the node at `address` has collected what deletes left behind.
    pub async fn collection_of(&self, address: &str) -> Result<v1::CollectionReply, Error> {
        self.ask_one(address, |mut node| async move { node.collection(v1::CollectionRequest {}).await }).await
    }

    /// The keys that the node at `address` is asked about most.
    pub async fn hot_keys_of(&self, address: &str) -> Result<v1::HotKeysReply, Error> {
        self.ask_one(address, |mut node| async move { node.hot_keys(v1::HotKeysRequest {}).await }).await
    }

    /// One node is asked for itself, once.
    async fn ask_one<R, F>(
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

    async fn ask<Q, R, F>(
        &self,
        repeat: Repeat,
        request: Q,
        call: impl Fn(Arc<Link>, Q) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        // Reads go on to the next node as those of keys do.
        let times =
            Times { whole: self.timeout, attempt: self.client.inner.settings.attempt_timeout, hedged: true };
        self.ask_within(times, repeat, request, call).await
    }

    /// As `ask`; what makes the cluster work may take all the time there is.
    async fn ask_long<Q, R, F>(
        &self,
        repeat: Repeat,
        request: Q,
        call: impl Fn(Arc<Link>, Q) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let times = Times { whole: self.timeout, attempt: self.timeout, hedged: false };
        self.ask_within(times, repeat, request, call).await
    }

    async fn ask_within<Q, R, F>(
        &self,
        times: Times,
        repeat: Repeat,
        request: Q,
        call: impl Fn(Arc<Link>, Q) -> F,
    ) -> Result<R, Error>
    where
        Q: Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        self.client
            .ask(None, times, repeat, |link, _| {
                let reply = call(Arc::clone(&link), request.clone());
                async move { reply.await.map(Response::into_inner).map_err(|status| link.error(&status)) }
            })
            .await
    }
}

fn keyspaces(link: &Link) -> KeyspacesClient<Channel> {
    KeyspacesClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn plugins(link: &Link) -> PluginsClient<Channel> {
    PluginsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn principals(link: &Link) -> PrincipalsClient<Channel> {
    PrincipalsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

fn cluster(link: &Link) -> ClusterClient<Channel> {
    ClusterClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

/// The header, then the chunks; tells `progress` when each is taken.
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

fn of_reply<T>(field: Option<T>) -> Result<T, Error> {
    field.ok_or_else(|| Error::protocol("a reply without its one field"))
}
