//! A three-member etcd cluster with default settings, and the two calls of its API that the comparison needs.
//!
//! Clients are spread over the members, and reads are linearizable, which is etcd's default.

use super::{Connection, Server, when_ready};
use anyhow::Result;
use std::path::Path;
use tonic::{client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};

/// The leading fields of `PutRequest` and, without a value, of `RangeRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct Request {
    #[prost(bytes, tag = 1)]
    key: Vec<u8>,
    #[prost(bytes, tag = 2)]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = 2)]
    kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct KeyValue {
    #[prost(bytes, tag = 5)]
    value: Vec<u8>,
}

#[derive(Clone)]
pub(super) struct Etcd(Grpc<Channel>);

/// Starts the members on three pairs of client and peer ports.
pub(super) async fn start(dir: &Path, ports: &[u16], clients: usize) -> Result<(Vec<Server>, Vec<Etcd>)> {
    let url = |index: usize| format!("http://127.0.0.1:{}", ports[index]);
    let members = [0, 1, 2].map(|member| format!("m{member}={}", url(3 + member))).join(",");
    let mut servers = Vec::new();
    for member in 0..3 {
        let (client, peer) = (url(member), url(3 + member));
        let arguments = format!(
            "--name m{member} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {members}"
        );
        servers.push(Server::start("etcd", &dir.join(format!("etcd-{member}")), &arguments)?);
    }
    let mut connections = Vec::new();
    for member in 0..3 {
        let connect = async || {
            let mut etcd = Etcd(Grpc::new(Channel::from_shared(url(member))?.connect().await?));
            etcd.put(b"ready", b"").await.map(|()| etcd)
        };
        connections.push(when_ready(connect).await?);
    }
    Ok((servers, connections.into_iter().cycle().take(clients).collect()))
}

impl Etcd {
    async fn call<Reply>(&mut self, method: &'static str, key: &[u8], value: &[u8]) -> Result<Reply>
    where
        Reply: prost::Message + Default + 'static,
    {
        self.0.ready().await?;
        let request = tonic::Request::new(Request { key: key.into(), value: value.into() });
        let reply =
            self.0.unary(request, PathAndQuery::from_static(method), tonic_prost::ProstCodec::default());
        Ok(reply.await?.into_inner())
    }
}

impl Connection for Etcd {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.call("/etcdserverpb.KV/Put", key, value).await
    }

    async fn get(&mut self, key: &[u8]) -> Result<usize> {
        let reply: RangeResponse = self.call("/etcdserverpb.KV/Range", key, b"").await?;
        Ok(reply.kvs.first().map_or(0, |found| found.value.len()))
    }
}
