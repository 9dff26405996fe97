//! A three-member etcd cluster with default settings but for its quota, and the calls of its API that the comparisons need.
//!
//! Clients are spread over the members, and reads are linearizable, which is etcd's default.

use super::{start_server, when_ready};
use anyhow::{Result, bail, ensure};
use merganser_launcher::Process;
use std::{cell::RefCell, collections::HashMap, path::Path, rc::Rc, time::Duration};
use tonic::{client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};

/// etcd holds a request for seconds if it was forwarded to a dead leader, so clients that want to recover early retry.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
const ATTEMPTS_MAX: usize = 300;
/// The default quota of 2 GiB would refuse the writes of a long run.
const QUOTA_BYTES: u64 = 16 << 30;
/// `Compare.target` for the revision of a key's last change.
const MOD_REVISION: i32 = 2;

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

#[derive(Clone, PartialEq, prost::Message)]
struct TxnRequest {
    #[prost(message, required, tag = 1)]
    compare: Compare,
    #[prost(message, required, tag = 2)]
    success: RequestOp,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Compare {
    #[prost(int32, tag = 2)]
    target: i32,
    #[prost(bytes, tag = 3)]
    key: Vec<u8>,
    #[prost(int64, required, tag = 6)]
    mod_revision: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RequestOp {
    #[prost(message, required, tag = 2)]
    put: Request,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TxnResponse {
    #[prost(message, required, tag = 1)]
    header: Header,
    #[prost(bool, tag = 2)]
    succeeded: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, required, tag = 1)]
    header: Header,
    #[prost(uint64, tag = 4)]
    leader: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = 2)]
    member_id: u64,
    #[prost(int64, tag = 3)]
    revision: i64,
}

#[derive(Clone)]
pub(super) struct Etcd(Grpc<Channel>);

/// Starts the members on three pairs of client and peer ports.
pub(super) async fn start(dir: &Path, ports: &[u16], clients: usize) -> Result<(Vec<Process>, Vec<Etcd>)> {
    let url = |index: usize| format!("http://127.0.0.1:{}", ports[index]);
    let members = [0, 1, 2].map(|member| format!("m{member}={}", url(3 + member))).join(",");
    let mut servers = Vec::new();
    for member in 0..3 {
        let (client, peer) = (url(member), url(3 + member));
        let arguments = format!(
            "--name m{member} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {members} \
             --quota-backend-bytes {QUOTA_BYTES}"
        );
        servers.push(start_server("etcd", &dir.join(format!("etcd-{member}")), &arguments)?);
    }
    let mut connections = Vec::new();
    for member in 0..3 {
        let connect = async || {
            let mut etcd = Etcd(Grpc::new(Channel::from_shared(url(member))?.connect().await?));
            etcd.put(b"ready", Vec::new()).await.map(|()| etcd)
        };
        connections.push(when_ready(connect).await?);
    }
    Ok((servers, connections.into_iter().cycle().take(clients).collect()))
}

/// Returns the index of the connection that leads to the leader.
pub(super) async fn leader(members: &mut [Etcd]) -> Result<usize> {
    for (index, member) in members.iter_mut().enumerate() {
        let status: StatusResponse = member.call("/etcdserverpb.Maintenance/Status", ()).await?;
        if status.leader == status.header.member_id {
            return Ok(index);
        }
    }
    bail!("etcd has no leader")
}

impl Etcd {
    async fn call<Reply>(
        &mut self,
        method: &'static str,
        request: impl prost::Message + 'static,
    ) -> Result<Reply>
    where
        Reply: prost::Message + Default + 'static,
    {
        self.0.ready().await?;
        let request = tonic::Request::new(request);
        let reply =
            self.0.unary(request, PathAndQuery::from_static(method), tonic_prost::ProstCodec::default());
        Ok(reply.await?.into_inner())
    }

    pub(super) async fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<()> {
        self.call("/etcdserverpb.KV/Put", Request { key: key.into(), value }).await
    }

    pub(super) async fn get(&mut self, key: &[u8]) -> Result<usize> {
        let reply: RangeResponse =
            self.call("/etcdserverpb.KV/Range", Request { key: key.into(), value: Vec::new() }).await?;
        Ok(reply.kvs.first().map_or(0, |found| found.value.len()))
    }
}

/// A client whose puts are transactions that require the revision of the key's last put.
pub(super) struct Swapper {
    pub(super) etcd: Etcd,
    revisions: Rc<RefCell<HashMap<Vec<u8>, i64>>>,
}

impl Swapper {
    /// Returns clients that share their revisions.
    pub(super) fn several(members: Vec<Etcd>) -> Vec<Swapper> {
        let revisions = Rc::new(RefCell::new(HashMap::new()));
        members.into_iter().map(|etcd| Swapper { etcd, revisions: Rc::clone(&revisions) }).collect()
    }

    pub(super) async fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<()> {
        let mod_revision = self.revisions.borrow().get(key).copied().unwrap_or_default();
        let compare = Compare { target: MOD_REVISION, key: key.into(), mod_revision };
        let success = RequestOp { put: Request { key: key.into(), value } };
        let reply: TxnResponse =
            self.etcd.call("/etcdserverpb.KV/Txn", TxnRequest { compare, success }).await?;
        ensure!(reply.succeeded, "etcd refused a transaction");
        self.revisions.borrow_mut().insert(key.to_vec(), reply.header.revision);
        Ok(())
    }
}

/// A client that repeats a put until it succeeds.
pub(super) struct Persistent(pub(super) Etcd);

impl Persistent {
    pub(super) async fn put(&mut self, key: &[u8], value: Vec<u8>) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let next_attempt = tokio::time::Instant::now() + ATTEMPT_TIMEOUT;
            if let Ok(Ok(())) = tokio::time::timeout_at(next_attempt, self.0.put(key, value.clone())).await {
                return Ok(());
            }
            tokio::time::sleep_until(next_attempt).await;
        }
        bail!("etcd did not recover")
    }
}
