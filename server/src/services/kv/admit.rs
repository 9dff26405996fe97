//! Authorizes key-value requests and converts them to core's requests. Unary calls, batches and pipelines all
//! pass through here.
//!
//! Authorization comes first, so a client without rights to a keyspace cannot learn whether it exists.
//! The user is looked up before that, so that a token that expires in between cannot write under a shared id.

use crate::base::clock::Clock;
use crate::cluster::access::Requester;
use crate::services::messages::convert;
use crate::services::request_ids::RequestIds;
use merganser_core::model::catalog::Right;
use merganser_core::model::request::{Problem, Request};
use merganser_proto::v1::{
    ApplyRequest, ChangesRequest, DeleteRequest, GetRequest, OutcomeRequest, PatchRequest, PutRequest,
    QueryRequest, ScanRequest, WatchRequest,
};

pub(super) fn get(requester: &Requester, get: GetRequest) -> Result<Request, Problem> {
    requester.may(Right::Read, &get.keyspace)?;
    convert::get(get)
}

pub(super) fn query(requester: &Requester, query: QueryRequest) -> Result<Request, Problem> {
    requester.may(Right::Read, &query.keyspace)?;
    convert::query(query)
}

pub(super) fn scan(requester: &Requester, scan: ScanRequest) -> Result<Request, Problem> {
    requester.may(Right::Read, &scan.keyspace)?;
    convert::scan(scan)
}

pub(super) fn watch(requester: &Requester, watch: WatchRequest) -> Result<Request, Problem> {
    requester.may(Right::Read, &watch.keyspace)?;
    convert::watch(watch)
}

pub(super) fn changes(requester: &Requester, changes: ChangesRequest) -> Result<Request, Problem> {
    requester.may(Right::Read, &changes.keyspace)?;
    convert::changes(changes)
}

pub(super) fn put(
    requester: &Requester,
    mut put: PutRequest,
    ids: &RequestIds,
    clock: &Clock,
) -> Result<Request, Problem> {
    let ids = ids.of_user(requester.user());
    requester.may(Right::Write, &put.keyspace)?;
    put.ttl_ms = match put.expires_at_ms {
        None => put.ttl_ms,
        Some(0) => Some(0),
        // A time that has passed expires at once, whereas a TTL of 0 would mean never.
        Some(at_ms) => Some(at_ms.saturating_sub(clock.wall().0).max(1)),
    };
    convert::put(put, &ids)
}

pub(super) fn patch(
    requester: &Requester,
    patch: PatchRequest,
    ids: &RequestIds,
) -> Result<Request, Problem> {
    let ids = ids.of_user(requester.user());
    requester.may(Right::Write, &patch.keyspace)?;
    requester.may(Right::Read, &patch.keyspace)?;
    convert::patch(patch, &ids)
}

pub(super) fn delete(
    requester: &Requester,
    delete: DeleteRequest,
    ids: &RequestIds,
) -> Result<Request, Problem> {
    let ids = ids.of_user(requester.user());
    requester.may(Right::Write, &delete.keyspace)?;
    convert::delete(delete, &ids)
}

pub(super) fn apply(
    requester: &Requester,
    apply: ApplyRequest,
    ids: &RequestIds,
) -> Result<Request, Problem> {
    let ids = ids.of_user(requester.user());
    requester.may(Right::Write, &apply.keyspace)?;
    if apply.query.is_some() {
        requester.may(Right::Read, &apply.keyspace)?;
    }
    convert::apply(apply, &ids)
}

pub(super) fn get_outcome(
    requester: &Requester,
    asked: OutcomeRequest,
    ids: &RequestIds,
) -> Result<Request, Problem> {
    let ids = ids.of_user(requester.user());
    requester.may(Right::Read, &asked.keyspace)?;
    convert::get_outcome(asked, &ids)
}
