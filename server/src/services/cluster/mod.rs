//! The Cluster service: node status, topology updates, and cluster-wide operations such as membership
//! changes.

mod invite;
mod members;
mod views;

use crate::cluster::access::Requester;
use crate::node::inbox::Snapshot;
use crate::services::messages::problem::{self, node_stopping};
use crate::services::shared::Shared;
use merganser_core::model::catalog::Right;
use merganser_core::model::layout::{Edit, InvalidChangeId, Layout};
use merganser_core::protocol::admin::{
    AdminProblem, AdminReply, AdminRequest, ChangeControl, ClusterSettingsView,
};
use merganser_proto::v1::cluster_server::Cluster;
use merganser_proto::v1::{
    CollectionReply, CollectionRequest, CommitReply, CommitRequest, FinalizeReply, FinalizeRequest,
    GetChangeReply, GetChangeRequest, HintsReply, HintsRequest, HotKeysReply, HotKeysRequest, InviteReply,
    InviteRequest, PreviewReply, PreviewRequest, RecoverReply, RecoverRequest, RenewContextKeyReply,
    RenewContextKeyRequest, RepairReply, RepairRequest, StatusReply, StatusRequest, SteerReply, SteerRequest,
    TopologyReply, TopologyRequest, steer_request,
};
use serde_json::{Value, json};
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Implements `merganser.v1.Cluster`.
pub(crate) struct ClusterService(pub(crate) Shared);

impl ClusterService {
    async fn snapshot(&self) -> Result<Snapshot, Status> {
        self.0.driver.snapshot().await.ok_or_else(node_stopping)
    }

    /// Sends an admin request to core. `pick` extracts the expected reply.
    async fn admin_request<T>(
        &self,
        requester: &Requester,
        request: AdminRequest,
        pick: fn(AdminReply) -> Option<T>,
    ) -> Result<T, Status> {
        match self.0.driver.admin_request(request, requester.since).await.ok_or_else(node_stopping)? {
            AdminReply::Failed(problem) => Err(problem::admin_status(problem)),
            reply => pick(reply).ok_or_else(|| Status::internal("unexpected reply from core")),
        }
    }

    /// Changes a cluster-wide setting.
    async fn change(
        &self,
        requester: &Requester,
        request: AdminRequest,
    ) -> Result<ClusterSettingsView, Status> {
        self.admin_request(requester, request, |reply| {
            if let AdminReply::ClusterSettings(view) = reply { Some(view) } else { None }
        })
        .await
    }

    /// Changes the members; `what` is for the audit log.
    async fn change_members(
        &self,
        requester: &Requester,
        what: Value,
        request: AdminRequest,
    ) -> Result<Box<Layout>, Status> {
        let pick = |reply| if let AdminReply::Layout(layout) = reply { Some(layout) } else { None };
        requester.change(what, self.admin_request(requester, request, pick)).await
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    type TopologyStream = Pin<Box<dyn Stream<Item = Result<TopologyReply, Status>> + Send>>;

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let directory = &self.0.directory;
        let snapshot = self.snapshot().await?;
        // The protocol version is not fixed until the first keyspace is created.
        let is_new = self.0.topology.borrow().keyspaces.is_empty();
        let protocol = if is_new { 0 } else { directory.finalized.get().0 };
        let mb_per_s = self.0.config.lock().repair.transfer_mb_per_s;
        Ok(Response::new(StatusReply {
            members: Some(members::members(&snapshot.layout, snapshot.remedy.as_ref())),
            transfer: Some(members::transfer(&snapshot, directory, mb_per_s)),
            cluster: directory.cluster.clone(),
            node: directory.name(directory.this),
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_ms: directory.started.elapsed().as_millis() as u64,
            incarnation: snapshot.actor,
            nodes: views::nodes(&snapshot, directory),
            datacenter: directory.datacenter().to_string(),
            datacenters: views::datacenters(&snapshot),
            chain: Some(views::metadata_log(&snapshot.metadata_log, directory)),
            metrics: snapshot.metrics,
            insecure: directory.tls.is_none(),
            drained: snapshot.drained,
            protocol,
            protocol_newest: directory.protocol.0,
            expected_by: directory
                .refusals
                .outsider()
                .filter(|_| directory.roster().count() == 1)
                .unwrap_or_default(),
        }))
    }

    async fn finalize(&self, call: Request<FinalizeRequest>) -> Result<Response<FinalizeReply>, Status> {
        let requester = Requester::of(&call)?;
        let view = requester.change(Value::Null, self.change(&requester, AdminRequest::Finalize)).await?;
        let waiting = self.0.directory.names(&view.waiting);
        Ok(Response::new(FinalizeReply { protocol: view.protocol.0, waiting }))
    }

    async fn renew_context_key(
        &self,
        call: Request<RenewContextKeyRequest>,
    ) -> Result<Response<RenewContextKeyReply>, Status> {
        let requester = Requester::of(&call)?;
        let forget_former = call.into_inner().forget_former;
        let request = AdminRequest::RenewContextKey { forget_former };
        let what = json!({ "forget_former": forget_former });
        let view = requester.change(what, self.change(&requester, request)).await?;
        let waiting = self.0.directory.names(&view.waiting);
        Ok(Response::new(RenewContextKeyReply { keys: view.context_keys, waiting }))
    }

    async fn get_change(&self, call: Request<GetChangeRequest>) -> Result<Response<GetChangeReply>, Status> {
        let change = call.get_ref().change.parse().map_err(|error: InvalidChangeId| {
            problem::admin_status(AdminProblem::InvalidArgument {
                field: "change",
                reason: error.to_string(),
            })
        })?;
        let pick = |reply| if let AdminReply::Outcome { holds } = reply { Some(holds) } else { None };
        let holds =
            self.admin_request(&Requester::of(&call)?, AdminRequest::GetOutcome { change }, pick).await?;
        Ok(Response::new(GetChangeReply { holds }))
    }

    async fn recover(&self, call: Request<RecoverRequest>) -> Result<Response<RecoverReply>, Status> {
        let requester = Requester::of(&call)?;
        let lost = call.into_inner().lost;
        let pick = |reply| if let AdminReply::MetadataLog(view) = reply { Some(view) } else { None };
        let view = requester
            .change(
                json!({ "lost": lost }),
                self.admin_request(&requester, AdminRequest::Recover { lost }, pick),
            )
            .await?;
        Ok(Response::new(RecoverReply { chain: Some(views::metadata_log(&view, &self.0.directory)) }))
    }

    async fn invite(&self, call: Request<InviteRequest>) -> Result<Response<InviteReply>, Status> {
        let requester = Requester::of(&call)?;
        invite::invite(self, &requester, call.into_inner()).await.map(Response::new)
    }

    async fn preview(&self, call: Request<PreviewRequest>) -> Result<Response<PreviewReply>, Status> {
        let requester = Requester::of(&call)?;
        let request = members::preview_request(call.into_inner())?;
        let pick = |reply| if let AdminReply::Preview(preview) = reply { Some(preview) } else { None };
        Ok(Response::new(members::preview(
            *self.admin_request(&requester, request, pick).await?,
            &self.0.directory,
        )))
    }

    async fn commit(&self, call: Request<CommitRequest>) -> Result<Response<CommitReply>, Status> {
        let requester = Requester::of(&call)?;
        let CommitRequest { edits, plan, queue } = call.into_inner();
        let digest = plan.parse().map_err(|why: &str| problem::invalid("plan", why.to_owned()))?;
        let edits = members::edits(edits)?;
        let what = json!({ "plan": plan, "queue": queue, "edits": edits.iter().map(Edit::to_string).collect::<Vec<_>>() });
        let layout = self
            .change_members(
                &requester,
                what,
                AdminRequest::Commit { edits, digest, when: members::when(queue) },
            )
            .await?;
        Ok(Response::new(CommitReply { members: Some(members::members(&layout, None)) }))
    }

    async fn steer(&self, call: Request<SteerRequest>) -> Result<Response<SteerReply>, Status> {
        let steer = match call.get_ref().steer() {
            steer_request::Steer::Pause => ChangeControl::Pause,
            steer_request::Steer::Resume => ChangeControl::Resume,
            steer_request::Steer::Abort => ChangeControl::Abort,
            steer_request::Steer::ClearQueue => ChangeControl::ClearQueue,
            steer_request::Steer::Unspecified => {
                return Err(problem::invalid("steer", "is required".to_owned()));
            }
        };
        let what = json!({ "steer": call.get_ref().steer().as_str_name() });
        let layout = self.change_members(&Requester::of(&call)?, what, AdminRequest::Control(steer)).await?;
        Ok(Response::new(SteerReply { members: Some(members::members(&layout, None)) }))
    }

    async fn hints(&self, _: Request<HintsRequest>) -> Result<Response<HintsReply>, Status> {
        Ok(Response::new(views::hints(self.snapshot().await?, &self.0.directory)))
    }

    async fn repair(&self, _: Request<RepairRequest>) -> Result<Response<RepairReply>, Status> {
        Ok(Response::new(views::repair(self.snapshot().await?, &self.0.directory)))
    }

    async fn collection(&self, _: Request<CollectionRequest>) -> Result<Response<CollectionReply>, Status> {
        Ok(Response::new(views::collection(self.snapshot().await?, &self.0.directory)))
    }

    async fn hot_keys(&self, call: Request<HotKeysRequest>) -> Result<Response<HotKeysReply>, Status> {
        let requester = Requester::of(&call)?;
        let mut reply = views::hot_keys(self.snapshot().await?);
        for hot in &mut reply.keys {
            if !requester.has(Right::Read, &hot.keyspace) {
                hot.key.clear();
            }
        }
        Ok(Response::new(reply))
    }

    async fn topology(
        &self,
        call: Request<TopologyRequest>,
    ) -> Result<Response<Self::TopologyStream>, Status> {
        let (replies, stream) = mpsc::channel(1);
        tokio::spawn(follow(
            self.0.topology.clone(),
            self.0.stopping.clone(),
            Requester::of(&call)?,
            replies,
        ));
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }
}

/// Streams the current topology and then every change. A slow reader skips intermediate versions.
async fn follow(
    mut topology: watch::Receiver<Arc<TopologyReply>>,
    mut stopping: watch::Receiver<bool>,
    requester: Requester,
    replies: mpsc::Sender<Result<TopologyReply, Status>>,
) {
    let mut last = None;
    loop {
        let now = Arc::clone(&topology.borrow_and_update());
        if last.as_ref() != Some(&now) {
            if replies.send(Ok(TopologyReply::clone(&now))).await.is_err() {
                return;
            }
            last = Some(now);
        }
        tokio::select! {
            biased;
            stopping = stopping.changed() => {
                // The flag is set only once, so any change means that the node is stopping.
                drop(stopping);
                let _ = replies.send(Err(node_stopping())).await;
                return;
            }
            () = replies.closed() => return,
            changed = topology.changed() => if changed.is_err() { return },
        }
        // Every catalog change also updates the topology, so this notices revoked credentials.
        if let Err(status) = requester.require_authentication(None) {
            let _ = replies.send(Err(status)).await;
            return;
        }
    }
}
