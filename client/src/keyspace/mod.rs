//! The [`Keyspace`] handle and its options. The submodules have its calls on single keys.

mod patches;
mod reads;
mod writes;

pub use patches::Patch;
pub use reads::{Queried, QueryResult};

use crate::{
    client::Client,
    entry::Expiry,
    error::Error,
    keyspace_ref::{ErasedOptions, KeyspaceRef},
    level::{Level, Quorum, Strictness},
    session::Session,
};
use bytes::Bytes;
use merganser_primitives::id::{Dot, RequestId};
use merganser_proto::v1;
use std::{any::Any, fmt, sync::Arc, time::Duration};

/// A handle for reading and writing one keyspace, created by [`Client::keyspace`]. It is cheap to clone. The
/// `with_*` methods return a copy with different options.
#[derive(Clone)]
pub struct Keyspace {
    options: Arc<Options>,
}

/// The client, name and options of a [`Keyspace`], which its clones and its entries share.
#[derive(Clone)]
struct Options {
    client: Client,
    name: String,
    read: Level,
    write: Level,
    strictness: Strictness,
    timeout: Duration,
    content_type: String,
    ttl: Option<Duration>,
    /// Overrides `ttl`.
    expiry: Expiry,
    extend_ttl: bool,
    renew_ttl: bool,
    apply_query: Option<Bytes>,
    require_read_quorum: bool,
    observed: Vec<Dot>,
    request_id: Option<RequestId>,
    conditional_updates: Option<bool>,
    session: Arc<Session>,
}

impl ErasedOptions for Options {}

impl fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options.fmt(f)
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyspace")
            .field("client", &self.client)
            .field("name", &self.name)
            .field("read", &self.read)
            .field("write", &self.write)
            .field("strictness", &self.strictness)
            .field("timeout", &self.timeout)
            .field("content_type", &self.content_type)
            .field("ttl", &self.ttl)
            .field("expiry", &self.expiry)
            .field("extend_ttl", &self.extend_ttl)
            .field("renew_ttl", &self.renew_ttl)
            .field("apply_query", &self.apply_query)
            .field("require_read_quorum", &self.require_read_quorum)
            .field("observed", &self.observed)
            .field("request_id", &self.request_id)
            .field("conditional_updates", &self.conditional_updates)
            .field("session", &self.session)
            .finish()
    }
}

impl Client {
    /// Returns a handle to a keyspace. Whether the keyspace exists is not checked until the first request.
    pub fn keyspace(&self, name: impl Into<String>) -> Keyspace {
        Keyspace::new(Options {
            client: self.clone(),
            name: name.into(),
            read: Level::Keyspace,
            write: Level::Keyspace,
            strictness: Strictness::Keyspace,
            timeout: self.shared.settings.timeout,
            content_type: String::new(),
            ttl: None,
            expiry: Expiry::Unknown,
            extend_ttl: false,
            renew_ttl: false,
            apply_query: None,
            require_read_quorum: false,
            observed: Vec::new(),
            request_id: None,
            conditional_updates: None,
            session: Arc::clone(&self.shared.session),
        })
    }

    /// Returns an unused id for [`Keyspace::with_request_id`].
    pub fn new_request_id(&self) -> RequestId {
        RequestId(self.shared.request_id())
    }
}

impl Keyspace {
    fn new(options: Options) -> Keyspace {
        Keyspace { options: Arc::new(options) }
    }

    fn clone_options(&self) -> Options {
        Options::clone(&self.options)
    }

    /// Returns a reference to this handle, for an entry or an uncertain write to hold.
    pub(crate) fn to_ref(&self) -> KeyspaceRef {
        Arc::<Options>::clone(&self.options)
    }

    /// The inverse of [`Keyspace::to_ref`].
    pub(crate) fn from_ref(keyspace: &KeyspaceRef) -> Keyspace {
        let options: Arc<dyn Any + Send + Sync> = KeyspaceRef::clone(keyspace);
        Keyspace { options: options.downcast().expect("only `Options` implements `ErasedOptions`") }
    }

    /// Returns the name of the keyspace.
    pub fn name(&self) -> &str {
        &self.options.name
    }

    /// Returns a handle with a session of its own, whose reads also never go back.
    ///
    /// Any handle reads what its client has written. This one, with its clones and entries, remembers the last 8,192
    /// keys that were written or read through it, and also covers scans of a partition. If no reachable replica is up
    /// to date, a read fails with [`Error::Stale`], which includes the data that is available.
    #[must_use]
    pub fn with_session(&self) -> Keyspace {
        Keyspace::new(Options { session: Arc::new(Session::of_reads_and_writes()), ..self.clone_options() })
    }

    pub(crate) fn session(&self) -> &Session {
        &self.options.session
    }

    /// Returns a handle that reads with the given quorum.
    #[must_use]
    pub fn with_read(&self, read: Quorum) -> Keyspace {
        self.with_read_level(read.into())
    }

    /// Like [`Keyspace::with_read`], with the levels for several datacenters.
    #[must_use]
    pub fn with_read_level(&self, read: Level) -> Keyspace {
        Keyspace::new(Options { read, ..self.clone_options() })
    }

    /// Returns a handle that uses strict or sloppy quorums.
    #[must_use]
    pub fn with_strictness(&self, strictness: Strictness) -> Keyspace {
        Keyspace::new(Options { strictness, ..self.clone_options() })
    }

    /// Returns a handle whose puts expire after `ttl` and then read as deleted. With [`Duration::ZERO`] they
    /// never expire, regardless of the keyspace's default TTL.
    ///
    /// An operation gives this TTL to a value that it creates. A value that exists keeps its time of expiry.
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Keyspace {
        Keyspace::new(Options { ttl: Some(ttl), expiry: Expiry::Unknown, ..self.clone_options() })
    }

    /// Like [`Keyspace::with_ttl`], with a point in time, such as one of [`crate::Entry::expiries`]. With
    /// [`Expiry::Unknown`], the TTL of the handle or the keyspace applies.
    #[must_use]
    pub fn with_expiry(&self, expiry: Expiry) -> Keyspace {
        Keyspace::new(Options { expiry, ..self.clone_options() })
    }

    /// Returns a handle whose operations make an existing value, too, live for at least the TTL from now. That is the
    /// TTL of the handle, or else of the keyspace.
    #[must_use]
    pub fn with_extend_ttl(&self, extend_ttl: bool) -> Keyspace {
        Keyspace::new(Options { extend_ttl, ..self.clone_options() })
    }

    /// Returns a handle on which an update restarts the keyspace's TTL, instead of keeping the value's expiry.
    #[must_use]
    pub fn with_renew_ttl(&self, renew_ttl: bool) -> Keyspace {
        Keyspace::new(Options { renew_ttl, ..self.clone_options() })
    }

    /// Returns a handle whose operations also query the state that they produce, such as a counter's new total. See
    /// [`Keyspace::query`] for `path`, and [`Written::answer`](crate::Written::answer) for the result.
    ///
    /// If the query fails, the operation has no effect.
    #[must_use]
    pub fn with_apply_query(&self, path: impl Into<Bytes>) -> Keyspace {
        Keyspace::new(Options { apply_query: Some(path.into()), ..self.clone_options() })
    }

    /// Returns a handle whose operations fail with [`Error::NotEnoughReplicas`] instead of succeeding with
    /// [`Written::missed_read_quorum`](crate::Written::missed_read_quorum).
    #[must_use]
    pub fn with_require_read_quorum(&self, require_read_quorum: bool) -> Keyspace {
        Keyspace::new(Options { require_read_quorum, ..self.clone_options() })
    }

    /// Returns a handle for an operation that follows those with these dots, on the same key. A removal takes what they
    /// added, even at a node that has yet to receive them. The client adds the dots of its own operations, for its last
    /// 8,192 keys.
    #[must_use]
    pub fn with_observed(&self, dots: impl IntoIterator<Item = Dot>) -> Keyspace {
        Keyspace::new(Options { observed: dots.into_iter().collect(), ..self.clone_options() })
    }

    pub(crate) fn sets_expiry(&self) -> bool {
        self.options.renew_ttl || self.options.ttl.is_some() || self.options.expiry != Expiry::Unknown
    }

    /// Returns a handle for one write, which `id` identifies; see [`Client::new_request_id`].
    ///
    /// Keep the id before you send the write. If the call is dropped or the process ends, any client can then
    /// repeat the write with that id, and nodes that still know the id do not apply it twice. Updates and
    /// batches make several different writes, so they fail with [`Error::InvalidArgument`] on this handle;
    /// see [`Keyspace::batch_write_with_ids`].
    #[must_use]
    pub fn with_request_id(&self, id: RequestId) -> Keyspace {
        Keyspace::new(Options { request_id: Some(id), ..self.clone_options() })
    }

    pub(crate) fn has_request_id(&self) -> bool {
        self.options.request_id.is_some()
    }

    /// Fails if the caller chose an id. Nodes would take different writes with one id for retries.
    pub(crate) fn refuse_request_id(&self, what: &str) -> Result<(), Error> {
        if self.has_request_id() {
            let reason = format!("it identifies one write, not {what}");
            return Err(Error::InvalidArgument { field: "request_id".into(), reason });
        }
        Ok(())
    }

    /// Returns a handle that overrides when an [update](Keyspace::update) starts again.
    ///
    /// With `true`, it does so after any concurrent write, which protects a rule across fields, such as a total
    /// of items. With `false`, it never does: the keyspace's policy settles a concurrent write, and may discard
    /// a change.
    #[must_use]
    #[doc(alias = "if_unchanged")]
    pub fn with_conditional_updates(&self, conditional: bool) -> Keyspace {
        Keyspace::new(Options { conditional_updates: Some(conditional), ..self.clone_options() })
    }

    pub(crate) fn conditional_updates(&self) -> Option<bool> {
        self.options.conditional_updates
    }

    /// Returns a handle that writes with the given quorum.
    #[must_use]
    pub fn with_write(&self, write: Quorum) -> Keyspace {
        self.with_write_level(write.into())
    }

    /// Like [`Keyspace::with_write`], with the levels for several datacenters.
    #[must_use]
    pub fn with_write_level(&self, write: Level) -> Keyspace {
        Keyspace::new(Options { write, ..self.clone_options() })
    }

    /// Returns a handle with a different timeout for each request, including its retries and its wait in the queue.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Keyspace {
        let client = self.client().with_explicit_timeout();
        Keyspace::new(Options { client, timeout, ..self.clone_options() })
    }

    /// Returns a handle whose puts store the given content type with the value.
    #[must_use]
    pub fn with_content_type(&self, content_type: impl Into<String>) -> Keyspace {
        Keyspace::new(Options { content_type: content_type.into(), ..self.clone_options() })
    }

    pub(crate) fn content_type(&self) -> &str {
        &self.options.content_type
    }

    pub(crate) fn client(&self) -> &Client {
        &self.options.client
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.options.timeout
    }

    pub(crate) fn read_to_wire(&self) -> Option<v1::Quorum> {
        self.options.read.to_proto(self.options.strictness)
    }
}
