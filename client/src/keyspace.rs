//! The keys of one keyspace, and how its calls differ from the defaults.
//!
//! In: keys, values, contexts. Out: entries and written contexts. A put has a name for each thing that it may mean:
//! [`Keyspace::put`] with a context, [`Keyspace::put_if_unchanged`] and [`Keyspace::put_if_absent`] on a condition,
//! [`Keyspace::put_blind`] without a context on purpose, [`Keyspace::join`] where the keyspace is a lattice. Absent: admin calls.

use crate::{
    VALUE_BYTES_MAX,
    basis::Basis,
    client::{Client, PendingWrite, check_key},
    context::Context,
    entry::{Entry, Resolution, State, Written},
    error::Error,
    session::Session,
};
use bytes::Bytes;
use merganser_core::request::AT_LEAST_MAX;
use merganser_proto::v1::{self, pipeline_reply::Outcome, pipeline_request::Request, quorum::Level};
use std::{fmt, sync::Arc, time::Duration};

/// How many replicas must answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quorum {
    /// The keyspace's own number.
    #[default]
    Keyspace,
    /// One.
    One,
    /// A majority of N.
    Majority,
    /// All N.
    All,
    /// So many, 1 to N.
    Replicas(u32),
}

/// Whether stand-ins may answer for primaries that are away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strictness {
    /// As the keyspace says.
    #[default]
    Keyspace,
    /// Primaries only: with R + W > N a read sees every write acknowledged before it.
    Strict,
    /// Stand-ins count; the reply says so where they did.
    Sloppy,
}

impl Quorum {
    fn to_wire(self, strictness: Strictness) -> Option<v1::Quorum> {
        use v1::quorum::Kind;
        let kind = match self {
            Quorum::Keyspace if strictness == Strictness::Keyspace => return None,
            Quorum::Keyspace => Kind::Level(Level::Keyspace as i32),
            Quorum::One => Kind::Level(Level::One as i32),
            Quorum::Majority => Kind::Level(Level::Quorum as i32),
            Quorum::All => Kind::Level(Level::All as i32),
            Quorum::Replicas(replicas) => Kind::Replicas(replicas),
        };
        let strictness = match strictness {
            Strictness::Keyspace => v1::quorum::Strictness::Keyspace,
            Strictness::Strict => v1::quorum::Strictness::Strict,
            Strictness::Sloppy => v1::quorum::Strictness::Sloppy,
        };
        Some(v1::Quorum { kind: Some(kind), strictness: strictness.into() })
    }
}

impl std::str::FromStr for Quorum {
    type Err = String;

    /// `ONE`, `QUORUM`, `ALL`, or a number.
    fn from_str(text: &str) -> Result<Quorum, String> {
        match text.to_ascii_uppercase().as_str() {
            "ONE" => Ok(Quorum::One),
            "QUORUM" => Ok(Quorum::Majority),
            "ALL" => Ok(Quorum::All),
            number => match number.parse::<u32>() {
                Ok(replicas) if replicas > 0 => Ok(Quorum::Replicas(replicas)),
                _ => Err(format!("`{text}` is not a quorum; use ONE, QUORUM, ALL or a number from 1")),
            },
        }
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quorum::Keyspace => f.write_str("the keyspace's"),
            Quorum::One => f.write_str("ONE"),
            Quorum::Majority => f.write_str("QUORUM"),
            Quorum::All => f.write_str("ALL"),
            Quorum::Replicas(replicas) => write!(f, "{replicas}"),
        }
    }
}

/// A handle to one keyspace. Cheap to clone; the `with_*` methods give a changed one.
#[derive(Clone, Debug)]
pub struct Keyspace {
    client: Client,
    name: String,
    read: Quorum,
    write: Quorum,
    strictness: Strictness,
    timeout: Duration,
    content_type: String,
    ttl: Option<Duration>,
    session: Option<Arc<Session>>,
}

/// What a plugin answered to a query.
#[derive(Clone, Debug, PartialEq)]
pub struct Queried {
    /// Whether there is something under the key.
    pub state: State,
    /// In the plugin's own language.
    pub result: Bytes,
    /// Covers what the answer was made from.
    pub context: Context,
    /// Unresolved where operands of the key are not in the state that was asked: which, and why.
    pub resolution: Resolution,
    /// Which replicas answered.
    pub acks: v1::Acks,
}

impl Keyspace {
    pub(crate) fn new(client: Client, name: String) -> Keyspace {
        let timeout = client.inner.settings.timeout;
        let (read, write) = (Quorum::Keyspace, Quorum::Keyspace);
        Keyspace {
            client,
            name,
            read,
            write,
            strictness: Strictness::Keyspace,
            timeout,
            content_type: String::new(),
            ttl: None,
            session: None,
        }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The same keys, in a new session: a read through this handle, its clones, and the entries that it gives, shows at least what was read and
    /// written through them before, also at [`Quorum::One`], for the last 8,192 keys. It asks further replicas where those that answer first lag.
    /// [`Error::Stale`] where nobody within reach holds as much: the error brings what there is.
    #[must_use]
    pub fn with_session(&self) -> Keyspace {
        Keyspace { session: Some(Arc::default()), ..self.clone() }
    }

    pub(crate) fn session(&self) -> Option<&Session> {
        self.session.as_deref()
    }

    /// What a read of a key has to cover.
    fn at_least(&self, key: &[u8]) -> Vec<Bytes> {
        self.session.as_ref().map(|session| session.known(key)).unwrap_or_default()
    }

    /// A reply to a request of a key that covered, or replaced, these contexts.
    pub(crate) fn learn(&self, key: &Bytes, covered: &[Bytes], context: &Context) {
        if let Some(session) = &self.session {
            session.learn(key, covered, context);
        }
    }

    /// The same keys, read at another quorum.
    #[must_use]
    pub fn with_read(&self, read: Quorum) -> Keyspace {
        Keyspace { read, ..self.clone() }
    }

    /// The same keys, with or without stand-ins for primaries that are away.
    #[must_use]
    pub fn with_strictness(&self, strictness: Strictness) -> Keyspace {
        Keyspace { strictness, ..self.clone() }
    }

    /// The same keys; what is put reads as deleted after so long. [`Duration::ZERO`]: never, whatever the keyspace says.
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Keyspace {
        Keyspace { ttl: Some(ttl), ..self.clone() }
    }

    /// The same keys, written at another quorum.
    #[must_use]
    pub fn with_write(&self, write: Quorum) -> Keyspace {
        Keyspace { write, ..self.clone() }
    }

    /// The same keys, with another time for a whole request.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Keyspace {
        Keyspace { timeout, ..self.clone() }
    }

    /// The same keys; values put through it are marked with this content type.
    #[must_use]
    pub fn with_content_type(&self, content_type: impl Into<String>) -> Keyspace {
        Keyspace { content_type: content_type.into(), ..self.clone() }
    }

    pub(crate) fn content_type(&self) -> &str {
        &self.content_type
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn read_to_wire(&self) -> Option<v1::Quorum> {
        self.read.to_wire(self.strictness)
    }

    /// The key as the keyspace's policy shows it.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> {
        self.get_as(key.as_ref(), v1::Want::Resolved).await
    }

    /// All versions of the key, tombstones too, with no plugin asked.
    pub async fn get_siblings(&self, key: impl AsRef<[u8]>) -> Result<Entry, Error> {
        self.get_as(key.as_ref(), v1::Want::Siblings).await
    }

    /// As [`Keyspace::get`], of a state that holds at least what the context covers, or [`Error::Stale`]. A session does this by itself
    /// ([`Keyspace::with_session`]).
    pub async fn get_after(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Entry, Error> {
        let mut get = self.get_request(key.as_ref(), v1::Want::Resolved);
        if !context.is_empty() {
            get.at_least.insert(0, context.to_wire());
        }
        get.at_least.truncate(AT_LEAST_MAX);
        self.send_get(get).await
    }

    async fn get_as(&self, key: &[u8], want: v1::Want) -> Result<Entry, Error> {
        self.send_get(self.get_request(key, want)).await
    }

    async fn send_get(&self, mut get: v1::GetRequest) -> Result<Entry, Error> {
        check_key(&get.key)?;
        let began = tokio::time::Instant::now();
        match self.get_within(&get, self.timeout).await {
            // A gRPC status has no room for values.
            Err(Error::Stale { missing, .. }) => {
                get.at_least.clear();
                let found = self.get_within(&get, self.timeout.saturating_sub(began.elapsed())).await;
                Err(Error::Stale { missing, found: found.ok().map(Box::new) })
            }
            got => got,
        }
    }

    async fn get_within(&self, get: &v1::GetRequest, timeout: Duration) -> Result<Entry, Error> {
        let request = Request::Get(get.clone());
        match self.client.request((&self.name, &get.key), timeout, &request).await? {
            Outcome::Get(reply) => Entry::from_wire(self.clone(), get, reply),
            _ => Err(Error::protocol("another kind of reply than a get's")),
        }
    }

    pub(crate) fn get_request(&self, key: &[u8], want: v1::Want) -> v1::GetRequest {
        v1::GetRequest {
            keyspace: self.name.clone(),
            key: Bytes::copy_from_slice(key),
            read: self.read_to_wire(),
            want: want as i32,
            timeout_ms: 0,
            at_least: self.at_least(key),
            // A key that has one is sent whole, here as everywhere.
            sort_key: Bytes::new(),
        }
    }

    /// Replaces what `context` covers. [`Entry::put`] does this with the right context.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Context(context))?;
        self.send(Request::Put(put)).await
    }

    /// Replaces what `context` covers if R replicas hold nothing else; otherwise [`Error::Changed`], with nothing done. It is no lock: of two
    /// at the same time both may be carried out. Then they are siblings ([`Written::siblings`] says so), and in an `lww` keyspace the later one stays.
    /// [`Entry::put_if_unchanged`] does this with the right context.
    pub async fn put_if_unchanged(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Unchanged(context))?;
        self.send(Request::Put(put)).await
    }

    /// Stores a value if R replicas hold none; otherwise [`Error::Changed`], with nothing done. As little a lock as
    /// [`Keyspace::put_if_unchanged`].
    pub async fn put_if_absent(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Absent)?;
        self.send(Request::Put(put)).await
    }

    /// Stores a value without having looked: beside whatever is there, as one more sibling (in an
    /// `lww` keyspace: over it).
    pub async fn put_blind(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Blind)?;
        self.send(Request::Put(put)).await
    }

    /// Lattice keyspaces: joins `value` to the state. Needs no context.
    pub async fn join(&self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Result<Written, Error> {
        let put = self.put_request(key.as_ref(), value.into(), Basis::Unsaid)?;
        self.send(Request::Put(put)).await
    }

    /// Deletes what `context` covers. [`Entry::delete`] does this with the right context.
    pub async fn delete(&self, key: impl AsRef<[u8]>, context: &Context) -> Result<Written, Error> {
        let delete = self.delete_request(key.as_ref(), Basis::Context(context));
        self.send(Request::Delete(delete)).await
    }

    /// Deletes what `context` covers if R replicas hold nothing else; otherwise [`Error::Changed`], with nothing done.
    pub async fn delete_if_unchanged(
        &self,
        key: impl AsRef<[u8]>,
        context: &Context,
    ) -> Result<Written, Error> {
        let delete = self.delete_request(key.as_ref(), Basis::Unchanged(context));
        self.send(Request::Delete(delete)).await
    }

    /// `lww` keyspaces: deletes whatever is older.
    pub async fn delete_blind(&self, key: impl AsRef<[u8]>) -> Result<Written, Error> {
        let delete = self.delete_request(key.as_ref(), Basis::Blind);
        self.send(Request::Delete(delete)).await
    }

    /// Applies an operation of the keyspace's replicated type, in its plugin's language. Applied
    /// once, however often it is retried.
    pub async fn apply(&self, key: impl AsRef<[u8]>, op: impl Into<Bytes>) -> Result<Written, Error> {
        let apply = self.apply_request(key.as_ref(), op.into())?;
        self.send(Request::Apply(apply)).await
    }

    /// As [`Keyspace::apply`], on a state that holds at least what the context covers: the context of an earlier get, query
    /// or write of this key. [`Error::Stale`] where no such state is within reach; then nothing was done.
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

    /// A projection of the state, made by the plugin; an empty path means the whole.
    pub async fn query(&self, key: impl AsRef<[u8]>, path: impl Into<Bytes>) -> Result<Queried, Error> {
        self.query_of(key, path.into(), Bytes::new()).await
    }

    /// As [`Keyspace::query`], of a state that holds at least what the context covers, or [`Error::Stale`].
    pub async fn query_after(
        &self,
        key: impl AsRef<[u8]>,
        path: impl Into<Bytes>,
        context: &Context,
    ) -> Result<Queried, Error> {
        self.query_of(key, path.into(), Bytes::copy_from_slice(context.as_bytes())).await
    }

    async fn query_of(&self, key: impl AsRef<[u8]>, path: Bytes, context: Bytes) -> Result<Queried, Error> {
        check_key(key.as_ref())?;
        let mut query = v1::QueryRequest {
            keyspace: self.name.clone(),
            key: Bytes::copy_from_slice(key.as_ref()),
            path,
            read: self.read_to_wire(),
            timeout_ms: 0,
            context,
            at_least: self.at_least(key.as_ref()),
            sort_key: Bytes::new(),
        };
        // One place is the context's.
        query.at_least.truncate(AT_LEAST_MAX - 1);
        let (key, covered) = (query.key.clone(), query.at_least.clone());
        let request = Request::Query(query);
        let Outcome::Query(reply) = self.client.request((&self.name, &key), self.timeout, &request).await?
        else {
            return Err(Error::protocol("another kind of reply than a query's"));
        };
        check_session(&covered, reply.heeds_at_least)?;
        let state = match reply.state() {
            v1::State::NotFound => State::NotFound,
            v1::State::Found => State::Found,
            v1::State::Deleted => State::Deleted,
        };
        let context = Context::from_bytes(reply.context);
        self.learn(&key, &covered, &context);
        Ok(Queried {
            state,
            result: reply.result,
            context,
            resolution: Resolution::from_wire(reply.resolution),
            acks: reply.acks.unwrap_or_default(),
        })
    }

    pub(crate) async fn send(&self, request: Request) -> Result<Written, Error> {
        PendingWrite { keyspace: self.clone(), request, sent_before: None }.send().await
    }

    pub(crate) fn put_request(
        &self,
        key: &[u8],
        value: Bytes,
        basis: Basis,
    ) -> Result<v1::PutRequest, Error> {
        check_size("value", &value)?;
        Ok(v1::PutRequest {
            keyspace: self.name.clone(),
            key: Bytes::copy_from_slice(key),
            value,
            write: self.write.to_wire(self.strictness),
            request_id: self.request_id(),
            content_type: self.content_type.clone(),
            ttl_ms: self.ttl.map(ttl_ms),
            ..basis.put()
        })
    }

    pub(crate) fn delete_request(&self, key: &[u8], basis: Basis) -> v1::DeleteRequest {
        v1::DeleteRequest {
            keyspace: self.name.clone(),
            key: Bytes::copy_from_slice(key),
            write: self.write.to_wire(self.strictness),
            request_id: self.request_id(),
            ..basis.delete()
        }
    }

    pub(crate) fn apply_request(&self, key: &[u8], op: Bytes) -> Result<v1::ApplyRequest, Error> {
        check_size("operation", &op)?;
        Ok(v1::ApplyRequest {
            keyspace: self.name.clone(),
            key: Bytes::copy_from_slice(key),
            op,
            write: self.write.to_wire(self.strictness),
            request_id: self.request_id(),
            timeout_ms: 0,
            until: None,
            context: Bytes::new(),
            sort_key: Bytes::new(),
        })
    }

    fn request_id(&self) -> Bytes {
        Bytes::copy_from_slice(&self.client.request_id())
    }
}

/// Nodes of earlier releases read as if nothing had been asked of them.
pub(crate) fn check_session(asked: &[Bytes], is_heeded: bool) -> Result<(), Error> {
    match asked.is_empty() || is_heeded {
        true => Ok(()),
        false => Err(Error::protocol("the node is of an earlier release, which knows no sessions")),
    }
}

/// Zero stays zero, which is never; what is shorter than a millisecond is one.
fn ttl_ms(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(u64::from(!ttl.is_zero()))
}

/// Refused here already, so that a megabyte too many is not sent ten times.
fn check_size(what: &str, bytes: &Bytes) -> Result<(), Error> {
    if bytes.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(Error::TooLarge {
        what: what.into(),
        size_bytes: bytes.len() as u64,
        limit_bytes: VALUE_BYTES_MAX as u64,
    })
}
