//! The data of a write whose outcome is unknown. `outcome` has the methods that retry and check it.

use crate::{basis::basis_of, context::Context, keyspace_ref::KeyspaceRef};
use bytes::Bytes;
use merganser_primitives::id::{Dot, RequestId};
use merganser_proto::v1::{PatchRequest, pipeline_request::Request};
use tokio::time::Instant;

/// A write that may or may not take effect. It can be [retried](Uncertain::retry) or
/// [checked](Uncertain::is_visible).
#[derive(Clone, Debug)]
pub struct Uncertain {
    /// The dot that the write has if it takes effect. `None` if no coordinator reported one.
    pub dot: Option<Dot>,
    /// The replicas that are known to have the write.
    pub replicas: Vec<String>,
    /// The number of acknowledgements that the quorum required.
    pub needed: u32,
    /// The most recent failure.
    pub cause: String,
    /// Whether the key no longer shows if the write took effect. No retry can find out, so read the key instead.
    pub is_forgotten: bool,
    /// Whether a node has answered that too few replicas acknowledged in time.
    pub(crate) is_unacknowledged: bool,
    /// Whether the last attempt failed with `Changed`.
    pub(crate) is_changed: bool,
    /// A context that covers the write. Empty if no coordinator reported one.
    pub(crate) context: Context,
    /// The write, for retrying. `None` in an error that was only decoded from a reply.
    pub(crate) pending: Option<PendingWrite>,
}

impl Uncertain {
    /// Returns the write's request id, with which any process can look up its
    /// [outcome](crate::Keyspace::outcome).
    pub fn request_id(&self) -> Option<RequestId> {
        let (_, id) = self.pending.as_ref()?.request.key_and_id()?;
        id[..].try_into().ok().map(RequestId)
    }
}

/// Everything that is needed to send a write again.
#[derive(Clone, Debug)]
pub(crate) struct PendingWrite {
    pub(crate) keyspace: KeyspaceRef,
    pub(crate) request: WriteRequest,
    /// When the write was first sent.
    pub(crate) first_sent: Instant,
}

/// The message of a write.
#[derive(Clone, Debug)]
pub(crate) enum WriteRequest {
    /// A put, delete or operation.
    Plain(Request),
    /// A patch, which pipelines and batches cannot carry.
    Patch(PatchRequest),
}

impl WriteRequest {
    /// Returns the contexts of this write that the context of its reply covers.
    pub(crate) fn covered(&self) -> Vec<Bytes> {
        match self {
            WriteRequest::Plain(request) => basis_of(request),
            // A patch with a chosen id may repeat one that came before the writes of its session.
            WriteRequest::Patch(PatchRequest { session: Some(session), may_be_retry: false, .. }) => {
                session.contexts.clone()
            }
            WriteRequest::Patch(_) => Vec::new(),
        }
    }

    /// Returns the key and the request id, or `None` for a read.
    pub(crate) fn key_and_id(&self) -> Option<(&Bytes, &Bytes)> {
        match self {
            WriteRequest::Patch(patch) => Some((&patch.key, &patch.request_id)),
            WriteRequest::Plain(Request::Put(put)) => Some((&put.key, &put.request_id)),
            WriteRequest::Plain(Request::Delete(delete)) => Some((&delete.key, &delete.request_id)),
            WriteRequest::Plain(Request::Apply(apply)) => Some((&apply.key, &apply.request_id)),
            WriteRequest::Plain(_) => None,
        }
    }
}
