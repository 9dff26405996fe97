//! Looks up the outcome of a write whose result was uncertain or never arrived, or retries the write.
//!
//! A write is identified by its key and its request id or dot. A lookup can confirm that a write was applied,
//! but never that it was not, because an unreachable replica may have it.

use crate::{
    entry::{Written, dot_from_wire},
    error::Error,
    keyspace::Keyspace,
    limits::check_key,
    retry::WriteAttempts,
    uncertain::Uncertain,
};
use bytes::Bytes;
use merganser_primitives::id::{WriteEffect, WriteId};
use merganser_proto::v1::{
    self, outcome_reply::Effect, outcome_request::Write, pipeline_reply::Outcome, pipeline_request::Request,
};

impl Keyspace {
    /// Looks up the outcome of a write to `key` on a read quorum of replicas. See `OutcomeRequest` in
    /// `kv.proto` for how long replicas remember a write.
    pub async fn outcome(&self, key: impl AsRef<[u8]>, write: WriteId) -> Result<WriteEffect, Error> {
        check_key(key.as_ref())?;
        let write = match write {
            WriteId::Request(id) => Write::RequestId(Bytes::copy_from_slice(&id.0)),
            WriteId::Dot(dot) => Write::Dot(v1::Dot { actor: dot.actor.0, counter: dot.counter }),
        };
        let request = Request::GetOutcome(v1::OutcomeRequest {
            keyspace: self.name().to_owned(),
            key: Bytes::copy_from_slice(key.as_ref()),
            write: Some(write),
            read: self.read_to_wire(),
            ..Default::default()
        });
        let Outcome::GetOutcome(reply) =
            self.client().request((self.name(), key.as_ref()), self.timeout(), &request).await?
        else {
            return Err(Error::protocol("unexpected reply type for an outcome request"));
        };
        match (reply.effect(), reply.dot.map(dot_from_wire)) {
            (Effect::Unknown, _) => Ok(WriteEffect::Unknown),
            (Effect::Live, Some(dot)) => Ok(WriteEffect::Live(dot)),
            (Effect::Replaced, Some(dot)) => Ok(WriteEffect::Replaced(dot)),
            (_, None) => Err(Error::protocol("applied write has no dot")),
        }
    }
}

impl Uncertain {
    /// Retries the write with the same check and request id, and a new full timeout.
    ///
    /// A node that knows the outcome of an earlier attempt does not apply the write again; see `request_id`
    /// in `kv.proto` for the limits of this deduplication. In an `lww` keyspace, the write keeps the time of
    /// its first attempt.
    ///
    /// If the retry fails, for whatever reason, the write is still [`Error::Uncertain`].
    pub async fn retry(&self) -> Result<Written, Error> {
        let earlier = Error::Uncertain(Box::new(self.clone()));
        let Some(pending) = &self.pending else { return Err(earlier) };
        let keyspace = Keyspace::from_ref(&pending.keyspace);
        keyspace.send_write(&pending.request, Some(pending.first_sent)).await.map_err(|error| {
            let mut fate = WriteAttempts::default();
            fate.record(&earlier);
            fate.outcome(error)
        })
    }

    /// Returns whether a contacted replica has the write or a version that replaced it.
    ///
    /// `false` is not final: the write may still arrive from another replica. Fails if too few replicas
    /// respond, or for a lattice write to which no coordinator has responded.
    pub async fn is_visible(&self) -> Result<bool, Error> {
        let still_uncertain = || Error::Uncertain(Box::new(self.clone()));
        let (pending, id) = self.pending.as_ref().zip(self.request_id()).ok_or_else(still_uncertain)?;
        let (key, _) = pending.request.key_and_id().ok_or_else(still_uncertain)?;
        let keyspace = Keyspace::from_ref(&pending.keyspace);
        if self.context.is_empty() {
            return Ok(keyspace.outcome(key, WriteId::Request(id)).await? != WriteEffect::Unknown);
        }
        match keyspace.get_after(key, &self.context).await {
            Ok(_) => Ok(true),
            Err(Error::Stale { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
