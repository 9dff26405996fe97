//! What operators want of one node: calls that go to the address that is named, and to no other, and may take long.
//!
//! In: an address, what is wanted; a closure that hears how far it is. Out: the node's last word. Absent: retries: the caller
//! knows whether the same is wanted twice.

use crate::{
    admin::Admin,
    error::Error,
    link::{Link, MESSAGE_BYTES_MAX},
    token::Channel,
};
use merganser_proto::v1::{self, operations_client::OperationsClient};
use std::{sync::Arc, time::Duration};
use tonic::{Response, Status, Streaming};

/// For whatever is answered at once.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);

impl Admin {
    /// Sends clients of the node at `address` to other nodes, until its next start or [`Admin::resume`]; done once the node may
    /// be stopped.
    pub async fn drain(
        &self,
        address: &str,
        told: impl FnMut(&v1::DrainReply),
    ) -> Result<v1::DrainReply, Error> {
        self.follow(address, |mut node| async move { node.drain(v1::DrainRequest {}).await }, told).await
    }

    /// A drained node takes requests again.
    pub async fn resume(&self, address: &str) -> Result<v1::ResumeReply, Error> {
        self.ask_node(address, |mut node| async move { node.resume(v1::ResumeRequest {}).await }).await
    }

    /// Makes a table of what the node at `address` has in memory.
    pub async fn flush(&self, address: &str) -> Result<v1::WorkReply, Error> {
        self.follow(address, |mut node| async move { node.flush(v1::FlushRequest {}).await }, |_| {}).await
    }

    /// Merges all tables of the node at `address`.
    pub async fn compact(
        &self,
        address: &str,
        told: impl FnMut(&v1::WorkReply),
    ) -> Result<v1::WorkReply, Error> {
        self.follow(address, |mut node| async move { node.compact(v1::CompactRequest {}).await }, told).await
    }

    /// Reads every table of the node at `address` again; 0: at 64 MiB a second.
    pub async fn verify(
        &self,
        address: &str,
        mb_per_s: u64,
        told: impl FnMut(&v1::WorkReply),
    ) -> Result<v1::WorkReply, Error> {
        let call = |mut node: OperationsClient<Channel>| async move {
            node.verify(v1::VerifyRequest { mb_per_s }).await
        };
        self.follow(address, call, told).await
    }

    /// Compares all that the node at `address` holds with the other replicas, until it was proven equal.
    pub async fn repair_now(
        &self,
        address: &str,
        told: impl FnMut(&v1::RepairNowReply),
    ) -> Result<v1::RepairNowReply, Error> {
        let call = |mut node: OperationsClient<Channel>| async move {
            node.repair_now(v1::RepairNowRequest {}).await
        };
        self.follow(address, call, told).await
    }

    /// The node at `address` asks the plugin of a keyspace again, also where it had failed.
    pub async fn rearm_plugin(&self, address: &str, keyspace: &str) -> Result<v1::RearmPluginReply, Error> {
        let request = v1::RearmPluginRequest { keyspace: keyspace.into() };
        let call = |mut node: OperationsClient<Channel>| {
            let request = request.clone();
            async move { node.rearm_plugin(request).await }
        };
        self.ask_node(address, call).await
    }

    /// The configuration of the node at `address`, and who said what.
    pub async fn config_of(&self, address: &str) -> Result<Vec<v1::Setting>, Error> {
        let call = |mut node: OperationsClient<Channel>| async move {
            node.show_config(v1::ShowConfigRequest {}).await
        };
        Ok(self.ask_node(address, call).await?.settings)
    }

    /// Changes a throttle of the node at `address` until it stops; answers the former value.
    pub async fn set_config(&self, address: &str, key: &str, value: &str) -> Result<String, Error> {
        let request = v1::SetConfigRequest { key: key.into(), value: value.into() };
        let call = |mut node: OperationsClient<Channel>| {
            let request = request.clone();
            async move { node.set_config(request).await }
        };
        Ok(self.ask_node(address, call).await?.former)
    }

    /// What is wrong with the node at `address` and its machine, as far as it can tell.
    pub async fn examine(&self, address: &str) -> Result<Vec<v1::Finding>, Error> {
        let call =
            |mut node: OperationsClient<Channel>| async move { node.examine(v1::ExamineRequest {}).await };
        Ok(self.ask_node(address, call).await?.findings)
    }

    async fn ask_node<R, F>(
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
        self.client.attempt(&address.into(), ANSWERS_WITHIN.min(self.timeout), &attempt).await
    }

    /// Tells of each reply; the last one is the answer.
    async fn follow<R, F>(
        &self,
        address: &str,
        call: impl Fn(OperationsClient<Channel>) -> F,
        mut told: impl FnMut(&R),
    ) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<Streaming<R>>, Status>>,
    {
        let mut replies = self.ask_node(address, call).await?;
        let failed = |status: Status| Error::from_status(address, &status);
        let mut last = None;
        while let Some(reply) = replies.message().await.map_err(failed)? {
            told(&reply);
            last = Some(reply);
        }
        last.ok_or_else(|| Error::protocol("a stream that ended before its first word"))
    }
}

fn operations(link: &Link) -> OperationsClient<Channel> {
    OperationsClient::new(link.channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX)
}
