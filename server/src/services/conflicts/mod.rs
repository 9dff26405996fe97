//! The Conflicts service: lists, explains and settles conflicts, reads their log, and tries plugins on them.
//!
//! Each call is made of ordinary requests to core, so any node serves it, and no state is kept between pages.
//! Every change is a conditional put or delete.

mod answers;
mod dry_run;
mod explain;
mod history;
mod keep_later;
mod keyspace;
mod lattice_change;
mod log;
mod messages;
pub(crate) mod removal;
mod settle;
mod states;

pub(super) use lattice_change::LatticeChange;

use crate::node::resolve::MODULE_BYTES_MAX;
use crate::services::kv::{Headers, KvService};
use crate::services::messages::problem;
use keyspace::Keyspace;
use merganser_core::model::catalog::Right;
use merganser_proto::v1::{self, conflicts_server::Conflicts};
use serde_json::json;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

/// The size limit of a request, which admits a dry run with a module and its configuration.
pub(crate) const REQUEST_BYTES_MAX: usize = MODULE_BYTES_MAX + (128 << 10);
/// The most calls in progress. Each may hold all replicas' copies of a key.
const CALLS_MAX: usize = 32;
const RETRY_AFTER_MS: u32 = 200;

/// Implements `merganser.v1.Conflicts`.
pub(crate) struct ConflictsService {
    kv: Arc<KvService>,
    calls: Arc<Semaphore>,
    dry_runs: dry_run::DryRuns,
}

impl ConflictsService {
    pub(super) fn new(kv: Arc<KvService>) -> ConflictsService {
        ConflictsService { kv, calls: Arc::new(Semaphore::new(CALLS_MAX)), dry_runs: dry_run::DryRuns::new() }
    }

    /// Admits a call that needs `Read` and `further` in this keyspace.
    async fn admit<T>(
        &self,
        call: &Request<T>,
        name: &str,
        further: Option<Right>,
    ) -> Result<Keyspace<'_>, Status> {
        let headers = Headers::of(call)?;
        [Right::Read].into_iter().chain(further).try_for_each(|right| headers.requester.must(right, name))?;
        self.open(headers, name).await
    }

    /// Returns why a lattice keyspace cannot change to another module, if it cannot. The caller checks the rights.
    pub(super) async fn obstacle(
        &self,
        headers: Headers,
        name: &str,
        change: LatticeChange,
    ) -> Result<Option<String>, Status> {
        change.obstacle(&self.open(headers, name).await?, &self.dry_runs).await
    }

    async fn open(&self, headers: Headers, name: &str) -> Result<Keyspace<'_>, Status> {
        let busy =
            |_| problem::overloaded("too many concurrent calls on conflicts; retry later", RETRY_AFTER_MS);
        Keyspace::open(&self.kv, headers, name, Arc::clone(&self.calls).try_acquire_owned().map_err(busy)?)
            .await
    }
}

#[tonic::async_trait]
impl Conflicts for ConflictsService {
    async fn list(
        &self,
        call: Request<v1::ListConflictsRequest>,
    ) -> Result<Response<v1::ListConflictsReply>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, None).await?;
        let v1::ListConflictsRequest { limit, page, read, .. } = call.into_inner();
        let found = keyspace.conflicts(limit, page, read).await?;
        let conflicts = found.conflicts.iter().map(messages::open_conflict).collect();
        Ok(Response::new(v1::ListConflictsReply { conflicts, next: found.next.unwrap_or_default() }))
    }

    async fn explain(&self, call: Request<v1::ExplainRequest>) -> Result<Response<v1::ExplainReply>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, None).await?;
        explain::explain(&keyspace, call.into_inner()).await.map(Response::new)
    }

    async fn log(
        &self,
        call: Request<v1::ConflictLogRequest>,
    ) -> Result<Response<v1::ConflictLogReply>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, None).await?;
        log::page(&keyspace, call.into_inner(), log::KeyCheck::Read).await.map(Response::new)
    }

    async fn get_entry(
        &self,
        call: Request<v1::GetConflictEntryRequest>,
    ) -> Result<Response<v1::ConflictEntry>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, None).await?;
        log::whole_entry(&keyspace, call.into_inner()).await.map(Response::new)
    }

    async fn undo(&self, call: Request<v1::UndoRequest>) -> Result<Response<v1::WriteReply>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, Some(Right::Write)).await?;
        let request = call.into_inner();
        let id = log::parse_id(&request.id)?;
        let what = json!({
            "keyspace": request.keyspace,
            "entry": log::id_text(id),
            "force": request.force,
            "keep_later": request.keep_later,
        });
        keyspace.requester().change(what, settle::undo(&keyspace, id, request)).await.map(Response::new)
    }

    async fn resolve(&self, call: Request<v1::ResolveRequest>) -> Result<Response<v1::WriteReply>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, Some(Right::Write)).await?;
        let request = call.into_inner();
        let key = keyspace.key(request.key.clone(), &request.sort_key)?;
        // Whoever reads the audit log may lack the right to read keys.
        let what = json!({ "keyspace": request.keyspace, "key_blake3": blake3::hash(&key).to_string() });
        keyspace.requester().change(what, settle::resolve(&keyspace, key, request)).await.map(Response::new)
    }

    async fn dry_run(&self, call: Request<v1::DryRunRequest>) -> Result<Response<v1::DryRunReply>, Status> {
        let keyspace = self.admit(&call, &call.get_ref().keyspace, Some(Right::Attach)).await?;
        self.dry_runs.page(&keyspace, call.into_inner()).await.map(Response::new)
    }
}
