//! What became of a write whose answer was uncertain, or never came.
//!
//! In: a key, and the write's request id or dot. Out: whether the write was carried out. Absent: a sure "never"; a replica that is away
//! may hold the write.

use crate::{Error, Keyspace, RequestId, Uncertain, WriteEffect, WriteId, error};
use bytes::Bytes;
use merganser_proto::v1::{
    self, outcome_reply::Effect, outcome_request::Write, pipeline_reply::Outcome, pipeline_request::Request,
};

impl Keyspace {
    /// What became of a write of this key, as far as the replicas of a read know. `OutcomeRequest` in `kv.proto` says for how long they do.
    pub async fn outcome(&self, key: impl AsRef<[u8]>, write: WriteId) -> Result<WriteEffect, Error> {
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
            return Err(Error::protocol("another kind of reply than an outcome"));
        };
        match (reply.effect(), reply.dot.map(error::dot)) {
            (Effect::Unknown, _) => Ok(WriteEffect::Unknown),
            (Effect::Live, Some(dot)) => Ok(WriteEffect::Live(dot)),
            (Effect::Replaced, Some(dot)) => Ok(WriteEffect::Replaced(dot)),
            (_, None) => Err(Error::protocol("a write that was carried out, without its dot")),
        }
    }
}

impl Uncertain {
    /// By this any process can ask for the write's [outcome](Keyspace::outcome).
    pub fn request_id(&self) -> Option<RequestId> {
        self.pending.as_ref()?.request_id()
    }

    /// Whether the write can be seen: a replica that was asked holds the write, or what replaced it. False: none knows of it, and it may still
    /// come from another. An error where too few replicas answer, and of a lattice's write that no coordinator has answered.
    pub async fn is_visible(&self) -> Result<bool, Error> {
        let Some((pending, id)) = self.pending.as_ref().zip(self.request_id()) else {
            return Err(Error::Uncertain(Box::new(self.clone())));
        };
        if self.context.is_empty() {
            return Ok(
                pending.keyspace.outcome(pending.key()?, WriteId::Request(id)).await? != WriteEffect::Unknown
            );
        }
        match pending.keyspace.get_after(pending.key()?, &self.context).await {
            Ok(_) => Ok(true),
            Err(Error::Stale { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
