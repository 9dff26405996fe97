//! Serves the change feed as a long poll.
//!
//! It is not a stream of server-sent events like a watch, because their clients advance the cursor when an event
//! arrives, whether or not it has been processed.

use super::keys::{ITEM_QUERY, KEYSPACE, LIMIT, TIMEOUT};
use super::params::{Kind, Param, query};
use super::watch::HEARTBEAT;
use super::{Api, Call, connection, first_poll, json, service_request};
use crate::services::messages::problem::node_stopping;
use bytes::Bytes;
use hyper::Response;
use merganser_proto::v1::ChangesRequest;
use merganser_proto::v1::kv_server::Kv as _;
use tonic::Status;

const WAIT_MS_MAX: u32 = HEARTBEAT.as_millis() as u32;

pub(super) const CURSOR: &Param =
    &query("cursor", Kind::Hex, "The previous reply's `cursor`. Without one, the keyspace is listed first.");
pub(super) const FROM_NOW: &Param =
    &query("from_now", Kind::Flag, "Starts without a listing, both at first and after a reset.");
pub(super) const SEGMENTS: &Param =
    &query("segments", Kind::U32, "Divides the keyspace among this many consumers; at most 64.");
pub(super) const SEGMENT: &Param = &query("segment", Kind::U32, "The segment to follow, counted from 0.");
pub(super) const WAIT: &Param = &query(
    "wait_ms",
    Kind::U32,
    "The longest wait for a change; 0 answers at once. The default is 25,000, and no request waits longer.",
);

pub(super) async fn run(api: &Api, Call { head, args, .. }: Call) -> Result<Response<Bytes>, Status> {
    let request = ChangesRequest {
        keyspace: args.text(KEYSPACE),
        cursor: args.bytes(CURSOR),
        from_now: args.flag(FROM_NOW),
        segments: args.small(SEGMENTS),
        segment: args.small(SEGMENT),
        limit: args.small(LIMIT),
        wait_ms: Some(if args.has(WAIT) { args.small(WAIT).min(WAIT_MS_MAX) } else { WAIT_MS_MAX }),
        timeout_ms: args.small(TIMEOUT),
        query: args.all(ITEM_QUERY).next(),
    };
    let poll = || api.services.kv.changes(service_request(head.clone(), request.clone()));
    let reply = tokio::select! {
        reply = first_poll::retry(&request.cursor, poll) => reply?,
        () = connection::stopped(api.monitoring.stopping.clone()) => return Err(node_stopping()),
    };
    Ok(json::response("ChangesReply", reply.get_ref()))
}
