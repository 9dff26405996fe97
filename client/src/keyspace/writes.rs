//! Puts, deletes and operations on single keys.
//!
//! Each kind of put has its own method, so that a context cannot be omitted by accident: [`Keyspace::put`]
//! takes a context, [`Keyspace::put_if_unchanged`] and [`Keyspace::put_if_absent`] are conditional,
//! [`Keyspace::put_blind`] deliberately has no context, and [`Keyspace::join`] merges into a lattice.

use super::Keyspace;
use crate::{
    basis::Basis,
    client::Sending,
    context::Context,
    entry::{Expiry, Written},
    error::Error,
    limiter::Ticket,
    limits::{REQUEST_BYTES_MAX, check_key, check_size},
    observed::add_dot,
    uncertain::{PendingWrite, WriteRequest},
};
use bytes::Bytes;
use merganser_proto::v1::{self, pipeline_reply::Outcome, pipeline_request::Request};
use prost::Message as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

impl Keyspace {
    /// Writes `value`, replacing the versions that `context` covers. [`crate::Entry::put`] supplies the context
    /// automatically.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Context(context))?;
        self.send(Request::Put(put)).await
    }

    /// Like [`Keyspace::put`], but fails with [`Error::Changed`] if a concurrent write has changed the same part
    /// of the value. In a keyspace that does not merge at write, it is [`Keyspace::put_if_unchanged`].
    pub async fn put_unless_overlapping(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Context(context))?;
        self.send(Request::Put(v1::PutRequest { refuse_overlap: true, ..put })).await
    }

    /// Like [`Keyspace::put`], but only if the key has no version that `context` does not cover.
    /// Otherwise writes nothing and fails with [`Error::Changed`]. [`crate::Entry::put_if_unchanged`] supplies the
    /// context automatically.
    ///
    /// Of two writes that race on a condition, at most one succeeds. The check needs a majority of the key's
    /// primaries, and otherwise fails with [`Error::NotEnoughReplicas`].
    pub async fn put_if_unchanged(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Unchanged(context))?;
        self.send(Request::Put(put)).await
    }

    /// Writes `value` only if the key has no value. Otherwise writes nothing and fails with
    /// [`Error::Changed`]. Like [`Keyspace::put_if_unchanged`], this has one winner, and needs a majority.
    pub async fn put_if_absent(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Absent)?;
        self.send(Request::Put(put)).await
    }

    /// Writes `value` without a context, so it becomes a sibling of any existing versions. In an `lww`
    /// keyspace, it overwrites them.
    pub async fn put_blind(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Blind)?;
        self.send(Request::Put(put)).await
    }

    /// Merges `value` into the state of a key in a lattice keyspace. No context is needed.
    pub async fn join(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Unspecified)?;
        self.send(Request::Put(put)).await
    }

    /// Deletes the versions that `context` covers. [`crate::Entry::delete`] supplies the context automatically.
    pub async fn delete(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Written, Error> {
        let delete = self.delete_request(key.as_ref(), Basis::Context(context));
        self.send(Request::Delete(delete)).await
    }

    /// Like [`Keyspace::delete`], but only if the key has no version that `context` does not cover.
    /// Otherwise deletes nothing and fails with [`Error::Changed`].
    pub async fn delete_if_unchanged(
        &self,
        key: impl AsRef<[u8]>,
        context: &Context,
    ) -> Result<Written, Error> {
        let delete = self.delete_request(key.as_ref(), Basis::Unchanged(context));
        self.send(Request::Delete(delete)).await
    }

    /// Deletes any older value of the key without a context. Only for `lww` and atomic keyspaces.
    pub async fn delete_blind(&self, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        let delete = self.delete_request(key.as_ref(), Basis::Blind);
        self.send(Request::Delete(delete)).await
    }

    /// Applies an operation to the keyspace's replicated type, such as a counter or set. The plugin defines
    /// the format of `op`. Retries are deduplicated by request id; see `ApplyRequest` in `kv.proto` for the
    /// limits.
    pub async fn apply(&self, key: impl AsRef<[u8]>, op: impl Into<Bytes>) -> Result<Written, Error> {
        let apply = self.apply_request(key.as_ref(), op.into())?;
        self.send(Request::Apply(apply)).await
    }

    /// Like [`Keyspace::apply`], on a state that includes every write that `context` covers. The context
    /// comes from an earlier get, query or write of this key. If no such state is reachable, changes nothing
    /// and fails with [`Error::Stale`].
    pub async fn apply_after(
        &self,
        key: impl AsRef<[u8]>,
        op: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, Error> {
        let mut apply = self.apply_request(key.as_ref(), op.into())?;
        apply.context = Bytes::copy_from_slice(context.as_bytes());
        self.send(Request::Apply(apply)).await
    }

    pub(crate) async fn send(&self, request: Request) -> Result<Written, Error> {
        self.send_write(&WriteRequest::Plain(request), None).await
    }

    /// Sends a write, with retries. `sent_before` is when it was first sent, if an earlier call sent it.
    pub(crate) async fn send_write(
        &self,
        write: &WriteRequest,
        sent_before: Option<Instant>,
    ) -> Result<Written, Error> {
        self.send_with_ticket(write, sent_before, None).await
    }

    /// Like [`Keyspace::send_write`], and takes `ticket` when a put or delete leaves the queue.
    pub(crate) async fn send_with_ticket(
        &self,
        write: &WriteRequest,
        sent_before: Option<Instant>,
        ticket: Option<Ticket>,
    ) -> Result<Written, Error> {
        let (key, _) =
            write.key_and_id().ok_or_else(|| Error::protocol("expected a write request, found a read"))?;
        check_key(key)?;
        let target = (self.name(), key.as_ref());
        let first_sent = sent_before.unwrap_or_else(Instant::now);
        let (outcome, plain) = match write {
            WriteRequest::Plain(request) => {
                let sending = Sending { sent_before, ticket };
                (self.client().request_counted(target, self.timeout(), request, sending).await, Some(request))
            }
            WriteRequest::Patch(patch) => {
                (self.client().patch(self.timeout(), patch, sent_before).await, None)
            }
        };
        match outcome {
            Ok((Outcome::Write(reply), attempts)) => {
                self.observe(plain, &reply);
                self.session().record_write(self.name(), key, &write.covered(), &reply);
                Ok(Written::from_wire(reply, plain, Some(attempts)))
            }
            Ok(_) => Err(Error::protocol("unexpected reply type for the request")),
            Err(Error::Uncertain(mut facts)) => {
                facts.pending =
                    Some(PendingWrite { keyspace: self.to_ref(), request: write.clone(), first_sent });
                Err(Error::Uncertain(facts))
            }
            Err(error) => Err(error),
        }
    }

    /// Remembers the dot of an acknowledged write, if that is an operation.
    pub(crate) fn observe(&self, request: Option<&Request>, reply: &v1::WriteReply) {
        if let (Some(Request::Apply(apply)), Some(dot)) = (request, reply.dot) {
            self.client().shared.observed.record(self.name(), &apply.key, dot);
        }
    }

    pub(crate) fn put_request(
        &self,
        key: &[u8],
        value: Bytes,
        basis: Basis,
    ) -> Result<v1::PutRequest, Error> {
        check_size("value", &value)?;
        let (ttl_ms, expires_at_ms) = match self.options.expiry {
            Expiry::AtMs(at_ms @ 1..) => (None, Some(at_ms)),
            _ => (self.ttl_to_wire(), None),
        };
        let mut put = v1::PutRequest {
            keyspace: self.options.name.clone(),
            key: Bytes::copy_from_slice(key),
            value,
            write: self.options.write.to_proto(self.options.strictness),
            request_id: self.request_id(),
            may_be_retry: self.options.request_id.is_some(),
            content_type: self.options.content_type.clone(),
            ttl_ms,
            expires_at_ms,
            ..basis.put()
        };
        // The node can look for the base itself, so a put is never refused for the size of both values.
        if put.base.is_some() && put.encoded_len() > REQUEST_BYTES_MAX {
            (put.base, put.can_send_base) = (None, false);
        }
        Ok(put)
    }

    /// Returns the field `ttl_ms`. Only a put can name a time of expiry, so other writes send the time until then.
    pub(super) fn ttl_to_wire(&self) -> Option<u64> {
        match self.options.expiry {
            Expiry::Unknown => self.options.ttl.map(ttl_ms),
            Expiry::Never | Expiry::AtMs(0) => Some(0),
            Expiry::AtMs(at_ms) => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                Some(at_ms.saturating_sub(now.as_millis() as u64).max(1))
            }
        }
    }

    pub(crate) fn delete_request(&self, key: &[u8], basis: Basis) -> v1::DeleteRequest {
        v1::DeleteRequest {
            keyspace: self.options.name.clone(),
            key: Bytes::copy_from_slice(key),
            write: self.options.write.to_proto(self.options.strictness),
            request_id: self.request_id(),
            may_be_retry: self.options.request_id.is_some(),
            ..basis.delete()
        }
    }

    pub(crate) fn apply_request(&self, key: &[u8], op: Bytes) -> Result<v1::ApplyRequest, Error> {
        check_size("operation", &op)?;
        let key = Bytes::copy_from_slice(key);
        let mut observed = self.client().shared.observed.dots(self.name(), &key);
        for dot in &self.options.observed {
            add_dot(&mut observed, v1::Dot { actor: dot.actor.0, counter: dot.counter });
        }
        Ok(v1::ApplyRequest {
            keyspace: self.options.name.clone(),
            key,
            op,
            observed,
            require_read_quorum: self.options.require_read_quorum,
            write: self.options.write.to_proto(self.options.strictness),
            request_id: self.request_id(),
            may_be_retry: self.options.request_id.is_some(),
            ttl_ms: self.ttl_to_wire(),
            extend_ttl: self.options.extend_ttl,
            query: self.options.apply_query.clone(),
            ..Default::default()
        })
    }

    pub(super) fn request_id(&self) -> Bytes {
        let id = self.options.request_id.unwrap_or_else(|| self.options.client.new_request_id());
        Bytes::copy_from_slice(&id.0)
    }
}

/// Converts a TTL to milliseconds. Zero means no expiry, so a nonzero TTL becomes at least 1 ms.
fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(u64::from(!ttl.is_zero()))
}
