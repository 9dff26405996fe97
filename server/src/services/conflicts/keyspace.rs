//! The requests that one admitted call makes to core.

use crate::base::niceness;
use crate::cluster::access::Requester;
use crate::services::kv::{Headers, KvService};
use crate::services::messages::problem::node_stopping;
use crate::services::messages::{convert, problem};
use crate::services::request_ids::UserIds;
use crate::services::shared::Shared;
use bytes::Bytes;
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::request::{Inspection, Operation, Outcome, Problem, Scan, ScanReply, Show};
use merganser_core::protocol::admin::{AdminProblem, AdminReply, AdminRequest};
use merganser_proto::v1;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tonic::Status;

const CONFLICTS_DEFAULT: u32 = 1_000;

/// A keyspace in which the caller's rights have been checked.
pub(super) struct Keyspace<'a> {
    pub(super) kv: &'a KvService,
    pub(super) ids: UserIds<'a>,
    pub(super) entry: Arc<KeyspaceEntry>,
    headers: Headers,
    /// Counts the call as in progress until its threads have ended too.
    permit: Arc<OwnedSemaphorePermit>,
}

impl<'a> Keyspace<'a> {
    pub(super) async fn open(
        kv: &'a KvService,
        headers: Headers,
        name: &str,
        permit: OwnedSemaphorePermit,
    ) -> Result<Keyspace<'a>, Status> {
        let ids = kv.ids.of_user(headers.requester.user());
        let asked = kv
            .shared
            .driver
            .admin_request(AdminRequest::GetKeyspace { name: name.into() }, headers.requester.since);
        let found = match asked.await.ok_or_else(node_stopping)? {
            AdminReply::Keyspaces(mut views) => {
                views.pop().map(|view| view.entry).filter(KeyspaceEntry::is_visible)
            }
            AdminReply::Failed(AdminProblem::NotFound { .. }) => None,
            AdminReply::Failed(problem) => return Err(problem::admin_status(problem)),
            _ => return Err(unexpected()),
        };
        let unknown = || {
            problem::status(problem::of(
                &Problem::UnknownKeyspace { keyspace: name.into() },
                &kv.shared.directory,
            ))
        };
        Ok(Keyspace {
            kv,
            ids,
            entry: Arc::new(found.ok_or_else(unknown)?),
            headers,
            permit: Arc::new(permit),
        })
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.kv.shared
    }

    pub(super) fn requester(&self) -> &Requester {
        &self.headers.requester
    }

    pub(super) fn status(&self, problem: &Problem) -> Status {
        problem::status(problem::of(problem, &self.shared().directory))
    }

    /// Combines a key and its sort key.
    pub(super) fn key(&self, key: Bytes, sort_key: &Bytes) -> Result<Bytes, Status> {
        convert::whole_key(key, sort_key).map_err(|problem| self.status(&problem))
    }

    /// Performs an operation in this keyspace or in that of its log.
    pub(super) async fn request(
        &self,
        name: &str,
        key: Bytes,
        quorum: Option<v1::Quorum>,
        operation: Operation,
    ) -> Result<Outcome, Status> {
        let field = if operation.is_write() { "write" } else { "read" };
        let mut request =
            convert::request(self.entry.name.clone(), key, quorum, field, (0, None, 0), operation);
        if let Ok(request) = &mut request {
            request.keyspace = name.into();
        }
        match self.kv.execute(&self.headers, request).await? {
            Outcome::Failed(problem) => Err(self.status(&problem)),
            outcome => Ok(outcome),
        }
    }

    /// Returns a page of the open conflicts.
    pub(super) async fn conflicts(
        &self,
        limit: u32,
        page: Bytes,
        read: Option<v1::Quorum>,
    ) -> Result<ScanReply, Status> {
        let limit = if limit == 0 { CONFLICTS_DEFAULT } else { limit };
        self.scan(Show::Conflicts, limit, page, read).await
    }

    /// Returns a page of a scan of the whole keyspace.
    pub(super) async fn scan(
        &self,
        show: Show,
        limit: u32,
        page: Bytes,
        read: Option<v1::Quorum>,
    ) -> Result<ScanReply, Status> {
        let scan = Scan { show, limit, page: (!page.is_empty()).then_some(page), ..Scan::default() };
        match self.request(&self.entry.name, Bytes::new(), read, Operation::Scan(scan)).await? {
            Outcome::Scanned(reply) => Ok(reply),
            _ => Err(unexpected()),
        }
    }

    /// Returns each replica's copy of a key. Fails if none answers.
    pub(super) async fn inspect(&self, key: Bytes) -> Result<Box<Inspection>, Status> {
        match self.request(&self.entry.name, key, None, Operation::Inspect).await? {
            Outcome::Inspected(found) if found.copies.iter().any(|(_, copy)| copy.is_ok()) => Ok(found),
            Outcome::Inspected(_) => {
                Err(self.status(&Problem::NotEnoughReplicas { needed: 1, reachable: 0, rebuilding: 0 }))
            }
            _ => Err(unexpected()),
        }
    }

    /// Runs `work` in the background, so that other requests do not wait for it.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let permit = Arc::clone(&self.permit);
        in_background(move || {
            let _permit = permit;
            work()
        })
        .await?
    }
}

/// Runs `work` on a low-priority thread.
pub(super) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let (done, outcome) = oneshot::channel();
    // If the thread does not start or panics, `done` is dropped.
    let _ = std::thread::Builder::new().name("conflicts".into()).spawn(move || {
        niceness::lower_thread_priority();
        let _ = done.send(work());
    });
    outcome.await.map_err(|_| Status::internal("the thread of this call failed"))
}

pub(super) fn unexpected() -> Status {
    Status::internal("unexpected reply from core")
}
