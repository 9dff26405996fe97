//! The `Cluster` service of the scripted nodes, which only reports their datacenters and their ring.

use crate::script::State;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use merganser_proto::v1::{self, cluster_server::Cluster};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};
use tonic::{Request, Response, Status};

/// The only keyspace in the topology. It has one copy.
pub(crate) const ROUTED: &str = "routed";

/// A scripted node as the topology describes it.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) datacenter: &'static str,
    pub(crate) advertised: String,
}

pub(crate) struct Node {
    pub(crate) index: usize,
    pub(crate) places: Arc<Mutex<Vec<Place>>>,
    pub(crate) state: Arc<Mutex<State>>,
}

impl Node {
    fn reply(&self) -> v1::TopologyReply {
        self.state.lock().unwrap().topology_calls += 1;
        let places = self.places.lock().unwrap();
        let own = places[self.index].datacenter;
        let addresses = |name: &str| -> Vec<String> {
            places.iter().filter(|it| it.datacenter == name).map(|it| it.advertised.clone()).collect()
        };
        let node = |(index, client_address)| v1::TopologyNode {
            name: format!("node-{index}"),
            client_address,
            weight: 1.0,
            vnodes: 16,
            up: true,
            ..Default::default()
        };
        let others: BTreeSet<&str> = places.iter().map(|it| it.datacenter).filter(|it| *it != own).collect();
        let other =
            |name: &str| v1::TopologyDatacenter { name: name.into(), client_addresses: addresses(name) };
        v1::TopologyReply {
            datacenter: own.into(),
            nodes: addresses(own).into_iter().enumerate().map(node).collect(),
            keyspaces: vec![v1::TopologyKeyspace { name: ROUTED.into(), n: 1, id: 7 }],
            others: others.into_iter().map(other).collect(),
            ..Default::default()
        }
    }
}

/// Implements the service, given the calls that no scenario makes.
macro_rules! service {
    ($($call:ident($request:ident) -> $reply:ident;)+) => {
        #[tonic::async_trait]
        impl Cluster for Node {
            type TopologyStream = BoxStream<'static, Result<v1::TopologyReply, Status>>;

            async fn topology(
                &self,
                _: Request<v1::TopologyRequest>,
            ) -> Result<Response<Self::TopologyStream>, Status> {
                Ok(Response::new(stream::iter([Ok(self.reply())]).chain(stream::pending()).boxed()))
            }

            $(async fn $call(&self, _: Request<v1::$request>) -> Result<Response<v1::$reply>, Status> {
                Err(Status::unimplemented("no scenario makes this call"))
            })+
        }
    };
}

service! {
    status(StatusRequest) -> StatusReply;
    hints(HintsRequest) -> HintsReply;
    repair(RepairRequest) -> RepairReply;
    collection(CollectionRequest) -> CollectionReply;
    hot_keys(HotKeysRequest) -> HotKeysReply;
    finalize(FinalizeRequest) -> FinalizeReply;
    renew_context_key(RenewContextKeyRequest) -> RenewContextKeyReply;
    get_change(GetChangeRequest) -> GetChangeReply;
    recover(RecoverRequest) -> RecoverReply;
    invite(InviteRequest) -> InviteReply;
    preview(PreviewRequest) -> PreviewReply;
    commit(CommitRequest) -> CommitReply;
    steer(SteerRequest) -> SteerReply;
}
