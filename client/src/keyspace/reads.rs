//! Gets and queries of single keys.

use super::Keyspace;
use crate::{
    context::{Context, Details},
    entry::{Entry, Expiry, Resolution, Sibling, State},
    error::Error,
    limits::check_key,
};
use bytes::Bytes;
use merganser_proto::v1::{self, pipeline_reply::Outcome, pipeline_request::Request};
use std::time::Duration;
use tokio::time::Instant;

/// The result of a [`Keyspace::query`].
pub type QueryResult = Queried;

/// The same type as [`QueryResult`], which is the preferred name.
#[derive(Clone, Debug, PartialEq)]
pub struct Queried {
    /// Whether the key has a value.
    pub state: State,
    /// The result, in the format that the plugin defines.
    pub result: Bytes,
    /// The context of the state that was queried.
    pub context: Context,
    /// The replicas that responded.
    pub acks: v1::Acks,
}

impl Queried {
    /// Returns when the queried state expires.
    pub fn expiry(&self) -> Expiry {
        match self.context.details().map_or(0, |details| details.expires_at_ms) {
            0 => Expiry::Never,
            at_ms => Expiry::AtMs(at_ms),
        }
    }
}

impl Keyspace {
    /// Reads a key, and resolves conflicts according to the keyspace's policy.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> {
        self.get_as(key.as_ref(), v1::Want::Resolved).await
    }

    /// Reads all versions of a key, including tombstones, without calling the plugin.
    pub async fn get_siblings(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> {
        self.get_as(key.as_ref(), v1::Want::Siblings).await
    }

    /// Like [`Keyspace::get`], but the result includes every write that `context` covers, or the read fails
    /// with [`Error::Stale`]. The client's own writes need no such context.
    pub async fn get_after(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Entry, Error> {
        let mut get = self.get_request(key.as_ref(), v1::Want::Resolved);
        if !context.is_empty() {
            get.at_least.push(context.to_wire());
        }
        self.send_get(get).await
    }

    async fn get_as(&self, key: &[u8], want: v1::Want) -> Result<Entry, Error> {
        self.send_get(self.get_request(key, want)).await
    }

    async fn send_get(&self, mut get: v1::GetRequest) -> Result<Entry, Error> {
        check_key(&get.key)?;
        let began = Instant::now();
        match self.get_within(&get, self.options.timeout).await {
            // A gRPC status cannot carry values, so read the available data separately.
            Err(Error::Stale { missing, .. }) => {
                (get.at_least, get.session) = (Vec::new(), None);
                let found = self.get_within(&get, self.options.timeout.saturating_sub(began.elapsed())).await;
                Err(Error::Stale { missing, found: found.ok().map(Box::new) })
            }
            got => got,
        }
    }

    async fn get_within(&self, get: &v1::GetRequest, timeout: Duration) -> Result<Entry, Error> {
        self.entry_from_wire(get, self.get_reply(get, timeout).await?)
    }

    pub(crate) async fn get_reply(
        &self,
        get: &v1::GetRequest,
        timeout: Duration,
    ) -> Result<v1::GetReply, Error> {
        let request = Request::Get(get.clone());
        let outcome = self.options.client.request((&self.options.name, &get.key), timeout, &request).await;
        match outcome? {
            Outcome::Get(reply) => Ok(reply),
            _ => Err(Error::protocol("unexpected reply type for a get")),
        }
    }

    /// Builds an entry from the reply to a get, and records it in the session.
    pub(crate) fn entry_from_wire(
        &self,
        request: &v1::GetRequest,
        reply: v1::GetReply,
    ) -> Result<Entry, Error> {
        check_at_least(&request.at_least, reply.heeds_at_least)?;
        let entry = self.entry(request.key.clone(), reply)?;
        self.session().record_read(
            self.name(),
            &entry.key,
            request.session.as_ref(),
            entry.context.as_bytes(),
        );
        Ok(entry)
    }

    pub(crate) fn entry(&self, key: Bytes, reply: v1::GetReply) -> Result<Entry, Error> {
        let state = match reply.state() {
            v1::State::NotFound => State::NotFound,
            v1::State::Found => State::Found,
            v1::State::Deleted => State::Deleted,
        };
        let expiries = reply.siblings.iter().map(Expiry::from_wire).collect();
        let siblings: Option<Vec<Sibling>> = reply.siblings.into_iter().map(Sibling::from_wire).collect();
        let siblings = siblings.ok_or_else(|| Error::protocol("sibling has no content"))?;
        if state == State::Found && siblings.is_empty() {
            return Err(Error::protocol("key is reported as found but has no value"));
        }
        let base = if reply.accepts_base { siblings.first().and_then(Sibling::value).cloned() } else { None };
        let details = Details {
            base,
            base_on_demand: reply.merges_at_write,
            revision: crate::Revision::from_wire(&reply.revision),
            ..Details::default()
        };
        Ok(Entry {
            keyspace: self.to_ref(),
            key,
            state,
            siblings,
            expiries,
            context: Context::new(reply.context, details),
            report: reply.resolution.as_ref().and_then(|resolution| resolution.report.clone()).map(Box::new),
            resolution: Resolution::from_wire(reply.resolution),
            acks: reply.acks.unwrap_or_default(),
            merges_at_write: reply.merges_at_write,
            is_atomic: reply.atomic,
            uncertain: None,
        })
    }

    pub(crate) fn get_request(&self, key: &[u8], want: v1::Want) -> v1::GetRequest {
        v1::GetRequest {
            keyspace: self.options.name.clone(),
            key: Bytes::copy_from_slice(key),
            read: self.read_to_wire(),
            want: want as i32,
            timeout_ms: 0,
            at_least: Vec::new(),
            session: self.session().known(self.name(), key),
            // The sort key, if any, is always sent as part of `key`.
            sort_key: Bytes::new(),
        }
    }

    /// Queries the state of a replicated type through its plugin. An empty `path` selects the whole state.
    ///
    /// Fails with [`Error::Unresolved`] if the answer would lack a write that is quarantined or not yet validated.
    pub async fn query(&self, key: impl AsRef<[u8]>, path: impl Into<Bytes>) -> Result<QueryResult, Error> {
        self.query_of(key, path.into(), Bytes::new()).await
    }

    /// Like [`Keyspace::query`], but the state includes every write that `context` covers, or the query fails
    /// with [`Error::Stale`].
    pub async fn query_after(
        &self,
        key: impl AsRef<[u8]>,
        path: impl Into<Bytes>,
        context: &Context,
    ) -> Result<QueryResult, Error> {
        self.query_of(key, path.into(), Bytes::copy_from_slice(context.as_bytes())).await
    }

    async fn query_of(
        &self,
        key: impl AsRef<[u8]>,
        path: Bytes,
        context: Bytes,
    ) -> Result<QueryResult, Error> {
        check_key(key.as_ref())?;
        let query = v1::QueryRequest {
            keyspace: self.options.name.clone(),
            key: Bytes::copy_from_slice(key.as_ref()),
            path,
            read: self.read_to_wire(),
            timeout_ms: 0,
            context,
            at_least: Vec::new(),
            session: self.session().known(self.name(), key.as_ref()),
            sort_key: Bytes::new(),
        };
        let (key, sent) = (query.key.clone(), query.session.clone());
        let request = Request::Query(query);
        let outcome =
            self.options.client.request((&self.options.name, &key), self.options.timeout, &request).await;
        let Outcome::Query(reply) = outcome? else {
            return Err(Error::protocol("unexpected reply type for a query"));
        };
        let state = match reply.state() {
            v1::State::NotFound => State::NotFound,
            v1::State::Found => State::Found,
            v1::State::Deleted => State::Deleted,
        };
        let context =
            Context::new(reply.context, Details { expires_at_ms: reply.expires_at_ms, ..Details::default() });
        self.session().record_read(self.name(), &key, sent.as_ref(), context.as_bytes());
        if let Resolution::Unresolved { reason } = Resolution::from_wire(reply.resolution) {
            return Err(Error::Unresolved { reason });
        }
        Ok(QueryResult { state, result: reply.result, context, acks: reply.acks.unwrap_or_default() })
    }
}

/// Fails if the node ignored the contexts that a get had to cover.
fn check_at_least(asked: &[Bytes], is_supported: bool) -> Result<(), Error> {
    match asked.is_empty() || is_supported {
        true => Ok(()),
        false => Err(Error::protocol(crate::link::TOO_OLD)),
    }
}
