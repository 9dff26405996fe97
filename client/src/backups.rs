//! The calls behind `merganser backup`. All may be repeated, so they are retried like reads.

use crate::{
    admin::Admin,
    client::{RetryMode, Timeouts},
    error::Error,
    link::{Link, MESSAGE_BYTES_MAX},
    token::Channel,
};
use futures::{StreamExt as _, future::ready, stream::FuturesUnordered};
use merganser_proto::v1::{self, backups_client::BackupsClient};
use std::sync::Arc;
use tonic::{Response, Status};

/// A handle for the `Backups` service, which moves raw states. Its `.proto` file describes the calls.
#[derive(Clone, Debug)]
pub struct Backups(Admin);

impl Admin {
    /// Returns a handle for the calls that backups and restores are made of.
    pub fn backups(&self) -> Backups {
        Backups(self.clone())
    }
}

impl Backups {
    /// Describes one keyspace, or all if the name is empty. A single node may have missed changes, so this
    /// returns the most recent answer of a majority, or of as many nodes as respond.
    pub async fn describe(&self, keyspace: &str) -> Result<Vec<v1::DescribedKeyspace>, Error> {
        self.describe_by(self.0.client.topology().all_addresses(), keyspace).await
    }

    /// Like [`Backups::describe`], but asks only the nodes of the client's datacenter.
    pub async fn describe_locally(&self, keyspace: &str) -> Result<Vec<v1::DescribedKeyspace>, Error> {
        self.describe_by(self.0.client.topology().members().map(|member| &member.address), keyspace).await
    }

    /// Returns the ids of the members' disks, which identify the cluster. It is empty if the node names none.
    pub async fn disks(&self) -> Result<Vec<u64>, Error> {
        let request = v1::DescribeBackupRequest::default();
        Ok(self.call(request, |mut node, request| async move { node.describe(request).await }).await?.disks)
    }

    async fn describe_by(
        &self,
        addresses: impl Iterator<Item = &Arc<str>>,
        keyspace: &str,
    ) -> Result<Vec<v1::DescribedKeyspace>, Error> {
        let request = v1::DescribeBackupRequest { keyspace: keyspace.into() };
        let describe =
            |mut node: BackupsClient<Channel>, request| async move { node.describe(request).await };
        let (client, attempt) = (&self.0.client, |link, _| send(link, request.clone(), &describe));
        let timeout = client.shared.settings.attempt_timeout;
        let asked: FuturesUnordered<_> =
            addresses.map(|address| client.attempt(address, timeout, &attempt)).collect();
        let majority = asked.len() / 2 + 1;
        let replies: Vec<_> = asked.filter_map(|reply| ready(reply.ok())).take(majority).collect().await;
        match replies.into_iter().max_by_key(|reply| reply.metadata_version) {
            Some(reply) => Ok(reply.keyspaces),
            None => Ok(self.call(request.clone(), describe).await?.keyspaces),
        }
    }

    /// Returns one page of keys, with their digests or states.
    pub async fn list_states(&self, request: v1::ListStatesRequest) -> Result<v1::ListStatesReply, Error> {
        self.call(request, |mut node, request| async move { node.list_states(request).await }).await
    }

    /// Returns keys that may have changed since a cursor.
    pub async fn list_changed(&self, request: v1::ListChangedRequest) -> Result<v1::ListChangedReply, Error> {
        self.call(request, |mut node, request| async move { node.list_changed(request).await }).await
    }

    /// Returns the states of the first of some keys.
    pub async fn get_states(&self, request: v1::GetStatesRequest) -> Result<v1::GetStatesReply, Error> {
        self.call(request, |mut node, request| async move { node.get_states(request).await }).await
    }

    /// Notes a finished backup in one node's audit log and metrics.
    pub async fn record(&self, request: v1::RecordBackupRequest) -> Result<v1::RecordBackupReply, Error> {
        self.call(request, |mut node, request| async move { node.record(request).await }).await
    }

    /// Creates a hidden keyspace that accepts imports.
    pub async fn begin_restore(
        &self,
        request: v1::BeginRestoreRequest,
    ) -> Result<v1::BeginRestoreReply, Error> {
        self.call(request, |mut node, request| async move { node.begin_restore(request).await }).await
    }

    /// Stores states in a keyspace that is being restored.
    pub async fn import_states(
        &self,
        request: v1::ImportStatesRequest,
    ) -> Result<v1::ImportStatesReply, Error> {
        self.call(request, |mut node, request| async move { node.import_states(request).await }).await
    }

    /// Opens a restored keyspace to clients.
    pub async fn finish_restore(
        &self,
        request: v1::FinishRestoreRequest,
    ) -> Result<v1::FinishRestoreReply, Error> {
        self.call(request, |mut node, request| async move { node.finish_restore(request).await }).await
    }

    async fn call<Q: Clone, R, F>(
        &self,
        request: Q,
        call: impl Fn(BackupsClient<Channel>, Q) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        // Time remains for other nodes if the first does not respond.
        let times =
            Timeouts { total: self.0.timeout.saturating_mul(3), attempt: self.0.timeout, hedged: false };
        self.0
            .client
            .call_with_retries(None, times, RetryMode::Read, |link, _| send(link, request.clone(), &call))
            .await
    }
}

async fn send<Q, R, F>(
    link: Arc<Link>,
    request: Q,
    call: &impl Fn(BackupsClient<Channel>, Q) -> F,
) -> Result<R, Error>
where
    F: Future<Output = Result<Response<R>, Status>>,
{
    let node = BackupsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
    call(node, request).await.map(Response::into_inner).map_err(|status| link.error(&status))
}
