//! The Operations service: operator commands for a single node.
//!
//! Long-running commands stream their progress while the caller listens. The work itself is done by core
//! (draining, repair) and by storage through `disk_work` (flush, compaction, verification).

use crate::base::config;
use crate::cluster::access::Requester;
use crate::node::disk_work::{DiskWork, Job, Progress};
use crate::node::inbox::{DriverHandle, Input, Rearmed};
use crate::services::doctor;
use crate::services::messages::problem::{self, node_stopping};
use crate::services::shared::Shared;
use merganser_core::base::maintenance::Order;
use merganser_core::cluster::membership::MemberState;
use merganser_core::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use merganser_proto::v1::operations_server::Operations;
use merganser_proto::v1::{
    CompactRequest, DamagedPiece, DrainReply, DrainRequest, ExamineReply, ExamineRequest, Finding,
    FlushRequest, RearmPluginReply, RearmPluginRequest, RepairNowReply, RepairNowRequest, ResumeReply,
    ResumeRequest, SetConfigReply, SetConfigRequest, Setting, ShowConfigReply, ShowConfigRequest,
    VerifyRequest, WorkReply, finding::Verdict,
};
use merganser_storage::Damage;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

/// Interval between progress reports of a drain or repair.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Default read rate of a verification.
const VERIFY_MB_PER_S: u64 = 64;
/// Upper bound of the read rate, faster than any disk.
const VERIFY_MB_PER_S_MAX: u64 = 1 << 20;

type Replies<T> = ReceiverStream<Result<T, Status>>;

/// Implements `merganser.v1.Operations`.
pub(crate) struct OperationsService(pub(crate) Shared);

impl OperationsService {
    /// Has the driver execute an order, and audits it.
    async fn order(&self, requester: &Requester, order: Order) -> Result<(), Status> {
        let carry_out = async {
            self.0.driver.send(Input::Order(order));
            // Inputs are handled in order, so the order has been executed once this is answered.
            self.0.driver.now().await.map(drop).ok_or_else(node_stopping)
        };
        requester.change(Value::Null, carry_out).await
    }

    /// Changes a setting at run time and returns its previous value.
    fn set(&self, key: &str, value: &str) -> Result<String, Status> {
        let mut config = self.0.config.lock();
        let former = config.settings().into_iter().find(|setting| setting.key == key);
        config.change(key, value).map_err(|error| problem::invalid("key", error.to_string()))?;
        // Sent under the lock, so that the driver sees changes in order.
        self.0.driver.send(Input::Order(Order::Pace {
            repair_bytes_per_s: config.repair.mb_per_s << 20,
            scrub_bytes_per_s: config.repair.scrub_mb_per_s << 20,
            transfer_bytes_per_s: config.repair.transfer_mb_per_s << 20,
        }));
        Ok(former.map_or_else(String::new, |setting| setting.value))
    }

    /// Starts a job, and streams its progress until it ends or the caller disconnects.
    async fn work(&self, requester: Requester, job: Job) -> Result<Response<Replies<WorkReply>>, Status> {
        let disk = self
            .0
            .disk_work
            .as_ref()
            .ok_or_else(|| Status::unimplemented("storage maintenance is not available on this node"))?;
        let mut progress = requester.change(Value::Null, async { begin(disk, job) }).await?;
        let (replies, stream) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                // The job's thread may have ended with the node.
                let lost = progress.changed().await.is_err();
                let now = progress.borrow_and_update().clone();
                let reply = match &now.ended {
                    Some(Err(error)) => Err(failed(error)),
                    None if lost => Err(node_stopping()),
                    _ => Ok(work_reply(now.clone())),
                };
                let over = reply.is_err() || now.ended.is_some();
                if replies.send(reply).await.is_err() || over {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn work_reply(progress: Progress) -> WorkReply {
    let piece =
        |damage: Damage| DamagedPiece { table: damage.table, offset: damage.offset, what: damage.what };
    WorkReply {
        done: progress.done,
        total: progress.total,
        ended: progress.ended.is_some(),
        damaged_pieces: progress.damaged_pieces,
        damage: progress.damage.into_iter().map(piece).collect(),
        table_bytes: progress.table_bytes,
    }
}

fn finding(found: doctor::Finding) -> Finding {
    let verdict = match found.verdict {
        doctor::Verdict::Sound => Verdict::Sound,
        doctor::Verdict::Warning => Verdict::Warning,
        doctor::Verdict::Broken => Verdict::Broken,
    };
    Finding { area: found.area.into(), verdict: verdict.into(), what: found.what, advice: found.advice }
}

/// Returns the status for a failed job, with advice where there is any.
fn failed(error: &merganser_storage::Error) -> Status {
    match error {
        merganser_storage::Error::NoSpace { .. } => {
            problem::admin_status(AdminProblem::Refused(format!("{error}; free up disk space on this node")))
        }
        merganser_storage::Error::NotOpen => node_stopping(),
        error => Status::internal(error.to_string()),
    }
}

#[tonic::async_trait]
impl Operations for OperationsService {
    type DrainStream = Replies<DrainReply>;

    async fn drain(&self, request: Request<DrainRequest>) -> Result<Response<Self::DrainStream>, Status> {
        let (replies, stream) = mpsc::channel(1);
        let shared = self.0.clone();
        self.order(&Requester::of(&request)?, Order::Drain).await?;
        // The drain completes even if the caller disconnects.
        tokio::spawn(async move {
            let drained = drain(&shared, &replies).await;
            let _ = replies.send(drained).await;
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    type FlushStream = Replies<WorkReply>;
    type CompactStream = Replies<WorkReply>;
    type VerifyStream = Replies<WorkReply>;

    async fn flush(&self, request: Request<FlushRequest>) -> Result<Response<Self::FlushStream>, Status> {
        self.work(Requester::of(&request)?, Job::Flush).await
    }

    async fn compact(
        &self,
        request: Request<CompactRequest>,
    ) -> Result<Response<Self::CompactStream>, Status> {
        self.work(Requester::of(&request)?, Job::Compact).await
    }

    async fn verify(&self, request: Request<VerifyRequest>) -> Result<Response<Self::VerifyStream>, Status> {
        let requester = Requester::of(&request)?;
        let mb_per_s = match request.into_inner().mb_per_s {
            0 => VERIFY_MB_PER_S,
            given => given.min(VERIFY_MB_PER_S_MAX),
        };
        self.work(requester, Job::Verify { bytes_per_s: mb_per_s << 20 }).await
    }

    type RepairNowStream = Replies<RepairNowReply>;

    async fn repair_now(
        &self,
        request: Request<RepairNowRequest>,
    ) -> Result<Response<Self::RepairNowStream>, Status> {
        let (replies, stream) = mpsc::channel(1);
        let shared = self.0.clone();
        let keys_before = repair_progress(&shared, Duration::ZERO).await?.keys_sent;
        self.order(&Requester::of(&request)?, Order::Repair).await?;
        let began = Instant::now();
        tokio::spawn(async move {
            loop {
                let reply = repair_progress(&shared, began.elapsed()).await;
                let reply = reply.map(|now| RepairNowReply {
                    keys_sent: now.keys_sent.saturating_sub(keys_before),
                    ..now
                });
                let over = reply.as_ref().map_or(true, |reply| reply.done);
                if replies.send(reply).await.is_err() || over {
                    return;
                }
                tokio::time::sleep(PROGRESS_INTERVAL).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn rearm_plugin(
        &self,
        request: Request<RearmPluginRequest>,
    ) -> Result<Response<RearmPluginReply>, Status> {
        let requester = Requester::of(&request)?;
        let name = request.into_inner().keyspace;
        let what = json!({ "keyspace": name });
        let rearm = async {
            let request = AdminRequest::GetKeyspace { name: name.clone() };
            let known =
                self.0.driver.admin_request(request, requester.since).await.ok_or_else(node_stopping)?;
            if let AdminReply::Failed(problem) = known {
                return Err(problem::admin_status(problem));
            }
            self.0.driver.rearm(name).await.ok_or_else(node_stopping)
        };
        let Rearmed { breakers, keys } = requester.change(what, rearm).await?;
        Ok(Response::new(RearmPluginReply { breakers, keys }))
    }

    async fn show_config(&self, _: Request<ShowConfigRequest>) -> Result<Response<ShowConfigReply>, Status> {
        let setting = |setting: config::Setting| Setting {
            key: setting.key.into(),
            value: setting.value,
            is_default: setting.origin == config::Origin::Default,
            origin: setting.origin.to_string(),
        };
        let settings = self.0.config.lock().settings();
        Ok(Response::new(ShowConfigReply { settings: settings.into_iter().map(setting).collect() }))
    }

    async fn set_config(
        &self,
        request: Request<SetConfigRequest>,
    ) -> Result<Response<SetConfigReply>, Status> {
        let requester = Requester::of(&request)?;
        let SetConfigRequest { key, value } = request.into_inner();
        let what = json!({ "key": key, "value": value });
        let former = requester.change(what, async { self.set(&key, &value) }).await?;
        Ok(Response::new(SetConfigReply { former }))
    }

    async fn examine(&self, _: Request<ExamineRequest>) -> Result<Response<ExamineReply>, Status> {
        let snapshot = self.0.driver.snapshot().await.ok_or_else(node_stopping)?;
        let (config, directory) = (self.0.config.lock().clone(), Arc::clone(&self.0.directory));
        // The checks read files, so they may block.
        let examined =
            tokio::task::spawn_blocking(move || doctor::examine_running(&config, &snapshot, &directory));
        let findings =
            examined.await.map_err(|_| Status::internal("the diagnostic checks were interrupted"))?;
        Ok(Response::new(ExamineReply { findings: findings.into_iter().map(finding).collect() }))
    }

    async fn resume(&self, request: Request<ResumeRequest>) -> Result<Response<ResumeReply>, Status> {
        self.order(&Requester::of(&request)?, Order::Serve).await?;
        Ok(Response::new(ResumeReply {}))
    }
}

async fn drain(
    shared: &Shared,
    told: &mpsc::Sender<Result<DrainReply, Status>>,
) -> Result<DrainReply, Status> {
    loop {
        let reply = drain_progress(shared).await?;
        if reply.done {
            break;
        }
        // A slow reader skips this update and gets a later one.
        let _ = told.try_send(Ok(reply));
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
    if let Some(disk) = &shared.disk_work {
        ended(begin(disk, Job::Flush)?).await?;
    }
    drain_progress(shared).await
}

async fn drain_progress(shared: &Shared) -> Result<DrainReply, Status> {
    let Some(drain) = DriverHandle::drain(&shared.driver).await.ok_or_else(node_stopping)? else {
        return Err(problem::admin_status(AdminProblem::Refused("the drain was cancelled".into())));
    };
    Ok(DrainReply {
        requests: drain.requests,
        hints: drain.view.hints,
        hints_for: shared.directory.names(&drain.view.hints_for),
        done: drain.requests == 0 && drain.view.settled,
    })
}

/// Returns how many of this node's repair partners were proven equal to it in the last `within`.
async fn repair_progress(shared: &Shared, within: Duration) -> Result<RepairNowReply, Status> {
    let snapshot = shared.driver.snapshot().await.ok_or_else(node_stopping)?;
    let is_away = |node| {
        let member = snapshot.members.iter().find(|member| member.node == node);
        member.is_none_or(|member| !member.linked || member.state == MemberState::Down)
    };
    let (away, here): (Vec<_>, Vec<_>) = snapshot.repair.iter().partition(|view| is_away(view.peer));
    let is_proven = |ago_ms: u64| u128::from(ago_ms) <= within.as_millis();
    let proven = here.iter().filter(|view| view.proven_equal_ms_ago.is_some_and(is_proven)).count() as u64;
    let away: BTreeSet<String> = away.iter().map(|view| shared.directory.name(view.peer)).collect();
    Ok(RepairNowReply {
        proven,
        total: here.len() as u64,
        keys_sent: snapshot.repair.iter().map(|view| view.keys_sent).sum(),
        away: away.into_iter().collect(),
        done: proven == here.len() as u64,
    })
}

fn begin(disk: &Arc<DiskWork>, job: Job) -> Result<watch::Receiver<Progress>, Status> {
    disk.begin(job).map_err(|busy| problem::admin_status(AdminProblem::Refused(busy.to_string())))
}

/// Waits for a job to end.
async fn ended(mut progress: watch::Receiver<Progress>) -> Result<(), Status> {
    let progress =
        progress.wait_for(|progress| progress.ended.is_some()).await.map_err(|_| node_stopping())?;
    match &progress.ended {
        Some(Err(error)) => Err(failed(error)),
        _ => Ok(()),
    }
}
