//! Maintenance operations on a single node.
//!
//! Each call goes only to the given address and is never retried; the caller decides whether to repeat it.
//! Long-running calls report progress to a callback and return the node's final reply.

use crate::{
    admin::Admin,
    error::Error,
    link::{Link, MESSAGE_BYTES_MAX},
    token::Channel,
};
use merganser_proto::v1::{self, operations_client::OperationsClient};
use std::{sync::Arc, time::Duration};
use tonic::{Response, Status, Streaming};

/// Timeout for calls that a node responds to immediately.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Admin {
    /// Drains the node at `address`: it redirects clients to other nodes until it restarts or
    /// [`Admin::resume`] is called. Returns once the node can safely be stopped. `on_progress` receives each
    /// progress report.
    pub async fn drain(
        &self,
        address: &str,
        on_progress: impl FnMut(&v1::DrainReply),
    ) -> Result<v1::DrainReply, Error> {
        self.call_with_progress(
            address,
            |mut node| async move { node.drain(v1::DrainRequest {}).await },
            on_progress,
        )
        .await
    }

    /// Makes the drained node at `address` accept requests again.
    pub async fn resume(&self, address: &str) -> Result<v1::ResumeReply, Error> {
        self.call_node(address, |mut node| async move { node.resume(v1::ResumeRequest {}).await }).await
    }

    /// Flushes the memtables of the node at `address` to disk.
    pub async fn flush(&self, address: &str) -> Result<v1::WorkReply, Error> {
        self.call_with_progress(
            address,
            |mut node| async move { node.flush(v1::FlushRequest {}).await },
            |_| {},
        )
        .await
    }

    /// Compacts all tables of the node at `address`.
    pub async fn compact(
        &self,
        address: &str,
        on_progress: impl FnMut(&v1::WorkReply),
    ) -> Result<v1::WorkReply, Error> {
        self.call_with_progress(
            address,
            |mut node| async move { node.compact(v1::CompactRequest {}).await },
            on_progress,
        )
        .await
    }

    /// Verifies every table of the node at `address` by reading it at up to `mb_per_s` MiB per second. 0
    /// means 64.
    pub async fn verify(
        &self,
        address: &str,
        mb_per_s: u64,
        on_progress: impl FnMut(&v1::WorkReply),
    ) -> Result<v1::WorkReply, Error> {
        let call = |mut node: OperationsClient<Channel>| async move {
            node.verify(v1::VerifyRequest { mb_per_s }).await
        };
        self.call_with_progress(address, call, on_progress).await
    }

    /// Runs anti-entropy between the node at `address` and the other replicas, until all its data is proven
    /// to be in sync.
    pub async fn repair_now(
        &self,
        address: &str,
        on_progress: impl FnMut(&v1::RepairNowReply),
    ) -> Result<v1::RepairNowReply, Error> {
        let call = |mut node: OperationsClient<Channel>| async move {
            node.repair_now(v1::RepairNowRequest {}).await
        };
        self.call_with_progress(address, call, on_progress).await
    }

    /// Makes the node at `address` call a keyspace's plugin again, including for keys on which it had failed.
    pub async fn rearm_plugin(&self, address: &str, keyspace: &str) -> Result<v1::RearmPluginReply, Error> {
        let request = v1::RearmPluginRequest { keyspace: keyspace.into() };
        let call = |mut node: OperationsClient<Channel>| {
            let request = request.clone();
            async move { node.rearm_plugin(request).await }
        };
        self.call_node(address, call).await
    }

    /// Returns the configuration of the node at `address`, with the source of each setting.
    pub async fn config_of(&self, address: &str) -> Result<Vec<v1::Setting>, Error> {
        let call = |mut node: OperationsClient<Channel>| async move {
            node.show_config(v1::ShowConfigRequest {}).await
        };
        Ok(self.call_node(address, call).await?.settings)
    }

    /// Changes a rate limit of the node at `address` until the node stops. Returns the previous value.
    pub async fn set_config(&self, address: &str, key: &str, value: &str) -> Result<String, Error> {
        let request = v1::SetConfigRequest { key: key.into(), value: value.into() };
        let call = |mut node: OperationsClient<Channel>| {
            let request = request.clone();
            async move { node.set_config(request).await }
        };
        Ok(self.call_node(address, call).await?.former)
    }

    /// Runs diagnostic checks on the node at `address` and its machine.
    pub async fn diagnose(&self, address: &str) -> Result<Vec<v1::Finding>, Error> {
        let call =
            |mut node: OperationsClient<Channel>| async move { node.examine(v1::ExamineRequest {}).await };
        Ok(self.call_node(address, call).await?.findings)
    }

    async fn call_node<R, F>(
        &self,
        address: &str,
        call: impl Fn(OperationsClient<Channel>) -> F,
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let attempt = |link: Arc<Link>, _| {
            let reply = call(operations(&link));
            async move { reply.await.map(Response::into_inner).map_err(|status| link.error(&status)) }
        };
        self.client.attempt(&address.into(), RESPONSE_TIMEOUT.min(self.timeout), &attempt).await
    }

    /// Makes a streaming call, passes each reply to `on_progress`, and returns the last one.
    async fn call_with_progress<R, F>(
        &self,
        address: &str,
        call: impl Fn(OperationsClient<Channel>) -> F,
        mut on_progress: impl FnMut(&R),
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<Streaming<R>>, Status>>,
    {
        let mut replies = self.call_node(address, call).await?;
        let failed = |status: Status| Error::from_status(address, &status);
        let mut last = None;
        while let Some(reply) = replies.message().await.map_err(failed)? {
            on_progress(&reply);
            last = Some(reply);
        }
        last.ok_or_else(|| Error::protocol("stream ended without a reply"))
    }
}

fn operations(link: &Link) -> OperationsClient<Channel> {
    OperationsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}
