//! Requests for keys, judged: first whether whoever asks may, then whether they can be.
//!
//! In: a request, and who sends it. Out: core's request, or a problem. Who may do nothing with a keyspace is not told whether there
//! is one. Absent: calls, batches and pipelines, which all come through here.

use super::convert;
use super::request_ids::RequestIds;
use crate::access::Asker;
use merganser_core::catalog::Right;
use merganser_core::request::{Problem, Request};
use merganser_proto::v1::{
    ApplyRequest, DeleteRequest, GetRequest, OutcomeRequest, PutRequest, QueryRequest, ScanRequest,
};

pub(super) fn get(asker: &Asker, get: GetRequest) -> Result<Request, Problem> {
    asker.may(Right::Read, &get.keyspace)?;
    convert::get(get)
}

pub(super) fn query(asker: &Asker, query: QueryRequest) -> Result<Request, Problem> {
    asker.may(Right::Read, &query.keyspace)?;
    convert::query(query)
}

pub(super) fn scan(asker: &Asker, scan: ScanRequest) -> Result<Request, Problem> {
    asker.may(Right::Read, &scan.keyspace)?;
    convert::scan(scan)
}

pub(super) fn put(asker: &Asker, put: PutRequest, ids: &RequestIds) -> Result<Request, Problem> {
    asker.may(Right::Write, &put.keyspace)?;
    convert::put(put, ids)
}

pub(super) fn delete(asker: &Asker, delete: DeleteRequest, ids: &RequestIds) -> Result<Request, Problem> {
    asker.may(Right::Write, &delete.keyspace)?;
    convert::delete(delete, ids)
}

pub(super) fn apply(asker: &Asker, apply: ApplyRequest, ids: &RequestIds) -> Result<Request, Problem> {
    asker.may(Right::Write, &apply.keyspace)?;
    convert::apply(apply, ids)
}

pub(super) fn get_outcome(asker: &Asker, asked: OutcomeRequest) -> Result<Request, Problem> {
    asker.may(Right::Read, &asked.keyspace)?;
    convert::get_outcome(asked)
}
