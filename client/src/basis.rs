//! The causal basis of a put or delete: a context, a condition, or an explicitly blind write.
//!
//! Converts the basis to request fields, of which at most one is set. The server checks whether the keyspace
//! allows it.

use crate::context::Context;
use bytes::Bytes;
use merganser_proto::v1::{self, pipeline_request::Request};

/// What a write is based on.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Basis<'a> {
    /// Replaces the versions that this context covers.
    Context(&'a Context),
    /// Like `Context`, but only if the key has no other versions.
    Unchanged(&'a Context),
    /// Requires that the key has no value.
    Absent,
    /// Deliberately writes without a context.
    Blind,
    /// Sets none of the fields, as in a lattice merge.
    Unspecified,
}

impl Basis<'_> {
    /// Returns a put request with only the basis fields set.
    pub(crate) fn put(self) -> v1::PutRequest {
        let (context, blind, if_unchanged_since, if_absent) = self.fields();
        let mut put =
            v1::PutRequest { context, blind, if_unchanged_since, if_absent, ..v1::PutRequest::default() };
        if let Basis::Context(context) | Basis::Unchanged(context) = self
            && let Some(details) = context.details()
        {
            put.base.clone_from(&details.base);
            put.can_send_base = details.base_on_demand;
        }
        put
    }

    /// Returns a delete request with only the basis fields set. A delete has no `if_absent` condition.
    pub(crate) fn delete(self) -> v1::DeleteRequest {
        let (context, blind, if_unchanged_since, _) = self.fields();
        v1::DeleteRequest { context, blind, if_unchanged_since, ..v1::DeleteRequest::default() }
    }

    fn fields(self) -> (Bytes, bool, Bytes, bool) {
        let none = Bytes::new;
        match self {
            Basis::Context(context) => (context.to_wire(), false, none(), false),
            // An empty context means that the read found nothing, which the protocol expresses as
            // `if_absent`.
            Basis::Unchanged(context) => (none(), false, context.to_wire(), context.is_empty()),
            Basis::Absent => (none(), false, none(), true),
            Basis::Blind => (none(), true, none(), false),
            Basis::Unspecified => (none(), false, none(), false),
        }
    }
}

/// Returns the context that a write replaces, if any. The context in the write's reply covers it.
pub(crate) fn basis_of(request: &Request) -> Vec<Bytes> {
    let (context, unchanged_since) = match request {
        // The reply to a duplicate rerun covers only the earlier attempt.
        Request::Put(put) if put.update_run() == v1::put_request::UpdateRun::Rerun => return Vec::new(),
        Request::Put(put) => (&put.context, &put.if_unchanged_since),
        Request::Delete(delete) => (&delete.context, &delete.if_unchanged_since),
        Request::Apply(_)
        | Request::Get(_)
        | Request::Query(_)
        | Request::Scan(_)
        | Request::GetOutcome(_) => return Vec::new(),
    };
    [context, unchanged_since].into_iter().filter(|context| !context.is_empty()).cloned().collect()
}
