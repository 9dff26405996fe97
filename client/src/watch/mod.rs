//! Watches of one key or of a range of one partition.
//!
//! A watch finds a node with a poll that returns at once, and which is retried like any read. It then makes
//! long polls at that node until one fails. HTTP/2 keepalives fail the poll of a node that has stopped
//! responding. `differences` turns the replies into events.

mod differences;

pub use differences::WatchEvent;

use crate::{
    client::{RetryMode, Timeouts, server_timeout, timeout_ms},
    error::Error,
    keyspace::Keyspace,
    limits::check_key,
    link::Link,
    retry,
    scan::{key_parts, whole_key},
};
use bytes::Bytes;
use differences::Differences;
use futures::{Stream, stream};
use merganser_proto::v1::{self, scan_item::Outcome};
use prost::Message as _;
use rand::Rng as _;
use std::{mem, ops::Range, sync::Arc, time::Duration, vec};

/// How long a node may hold a poll while nothing changes.
const WAIT_MS: u32 = 60_000;
/// The pause after a failure. It is random, so that the watches of a failed node do not all move at once.
const PAUSE_MS: Range<u64> = 100..500;

/// A watch, created by [`Keyspace::watch`] or [`Keyspace::watch_partition`].
///
/// It reports states, not writes: it may skip or repeat a key's intermediate states, but never misses the
/// final one. It does not take part in a session.
///
/// ```no_run
/// # async fn example(orders: merganser_client::Keyspace) -> Result<(), merganser_client::Error> {
/// use futures::TryStreamExt;
/// use merganser_client::WatchEvent;
///
/// let mut events = orders.watch_partition("alice").prefix("2026-").events();
/// while let Some(event) = events.try_next().await? {
///     if let WatchEvent::Changed(order) = event {
///         println!("{:?}", order.value()?);
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Watch {
    keyspace: Keyspace,
    request: v1::WatchRequest,
}

impl Keyspace {
    /// Watches one key, which may have a sort key.
    pub fn watch(&self, key: impl AsRef<[u8]>) -> Watch {
        let (partition, sort) = key_parts(key.as_ref());
        let mut watch = self.watch_partition(partition);
        watch.request.sort_key = Some(Bytes::copy_from_slice(sort));
        watch
    }

    /// Watches all keys of one partition.
    pub fn watch_partition(&self, partition: impl AsRef<[u8]>) -> Watch {
        let request = v1::WatchRequest {
            keyspace: self.name().into(),
            key: Bytes::copy_from_slice(partition.as_ref()),
            read: self.read_to_wire(),
            ..Default::default()
        };
        Watch { keyspace: self.clone(), request }
    }
}

impl Watch {
    /// Restricts a partition watch to sort keys from this one, inclusive.
    #[must_use]
    pub fn from(mut self, sort: impl AsRef<[u8]>) -> Watch {
        self.request.sort_from = Bytes::copy_from_slice(sort.as_ref());
        self
    }

    /// Restricts a partition watch to sort keys below this one.
    #[must_use]
    pub fn to(mut self, sort: impl AsRef<[u8]>) -> Watch {
        self.request.sort_to = Bytes::copy_from_slice(sort.as_ref());
        self
    }

    /// Restricts a partition watch to sort keys with this prefix.
    #[must_use]
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Watch {
        self.request.sort_prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Makes the value of each entry the answer to a query of the keyspace's replicated type, such as a counter's
    /// total. See [`Keyspace::query`] for `path`.
    #[must_use]
    pub fn query(mut self, path: impl Into<Bytes>) -> Watch {
        self.request.query = Some(path.into());
        self
    }

    /// Continues from the cursor of a [`WatchEvent::Synced`], in any process. If the cluster cannot continue
    /// from there, the watch begins with [`WatchEvent::Reset`].
    #[must_use]
    pub fn resume(mut self, cursor: impl Into<Bytes>) -> Watch {
        self.request.cursor = cursor.into();
        self
    }

    /// Streams the events. The stream ends only after an error, which is either permanent or a failure to
    /// start. Drop it to stop watching.
    pub fn events(self) -> impl Stream<Item = Result<WatchEvent, Error>> + Send + Unpin + 'static {
        let watcher = Watcher {
            watch: self,
            source: Source::Unknown,
            reply: None,
            differences: Differences::default(),
        };
        Box::pin(stream::try_unfold(watcher, |mut watcher| async {
            Ok(Some((watcher.next().await?, watcher)))
        }))
    }

    /// Polls one node, which may take `timeout` to read and `wait_ms` to wait for a change.
    async fn poll(&self, link: Arc<Link>, timeout: Duration, wait_ms: u32) -> Result<Polled, Error> {
        let (wait_ms, timeout_ms) = (Some(wait_ms), timeout_ms(timeout));
        let request = v1::WatchRequest { wait_ms, timeout_ms, ..self.request.clone() };
        let reply = link.watch(request, self.keyspace.client().traceparent()).await?;
        Ok((Arc::clone(&link.address), reply))
    }
}

/// A reply, and the address of its node.
type Polled = (Arc<str>, v1::WatchReply);

/// Where the next poll goes.
enum Source {
    /// No node has replied yet.
    Unknown,
    Node(Arc<str>),
    /// The last poll failed.
    Lost,
}

/// A running watch.
struct Watcher {
    watch: Watch,
    source: Source,
    /// The remaining items of the last reply, and its other fields.
    reply: Option<(vec::IntoIter<v1::ScanItem>, v1::WatchReply)>,
    differences: Differences,
}

impl Watcher {
    async fn next(&mut self) -> Result<WatchEvent, Error> {
        check_key(&self.watch.request.key)?;
        loop {
            if let Some(event) = self.differences.next_event() {
                return Ok(event);
            }
            if let Err(error) = self.advance().await {
                let has_started = !matches!(mem::replace(&mut self.source, Source::Lost), Source::Unknown);
                if self.reply.take().is_some() {
                    // The cursor is already past an item that could not be read, so list the range again.
                    self.watch.request.cursor.clear();
                }
                let goes_on = has_started && retry::is_retryable(&error);
                return if goes_on { Ok(WatchEvent::Interrupted(error)) } else { Err(error) };
            }
        }
    }

    /// Takes the next item of the last reply, or else polls.
    async fn advance(&mut self) -> Result<(), Error> {
        match self.reply.as_mut().map(|(items, reply)| (items.next(), reply)) {
            Some((Some(item), _)) => self.accept(item).await?,
            Some((None, reply)) => {
                self.differences.end_reply(reply);
                self.reply = None;
            }
            None => {
                let (node, mut reply) = self.poll().await?;
                if reply.reset {
                    self.differences.begin_listing();
                }
                (self.source, self.watch.request.cursor) = (Source::Node(node), reply.cursor.clone());
                self.reply = Some((mem::take(&mut reply.items).into_iter(), reply));
            }
        }
        Ok(())
    }

    async fn poll(&self) -> Result<Polled, Error> {
        let Watch { keyspace, request } = &self.watch;
        let client = keyspace.client();
        let attempt = client.shared.settings.attempt_timeout;
        if let Source::Node(node) = &self.source {
            let wait = Duration::from_millis(WAIT_MS.into());
            let poll = |link, _| self.watch.poll(link, server_timeout(attempt), WAIT_MS);
            if let Ok(polled) = client.attempt(node, wait.saturating_add(attempt), &poll).await {
                return Ok(polled);
            }
        }
        if !matches!(self.source, Source::Unknown) {
            let pause_ms = client.shared.random.lock().random_range(PAUSE_MS);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        let times = Timeouts { total: keyspace.timeout(), attempt, hedged: false };
        let poll = |link, limit| self.watch.poll(link, limit, 0);
        client.call_with_retries(Some((keyspace.name(), &request.key)), times, RetryMode::Read, poll).await
    }

    async fn accept(&mut self, item: v1::ScanItem) -> Result<(), Error> {
        let (keyspace, key) = (&self.watch.keyspace, whole_key(&item)?);
        let reply = match item.outcome {
            Some(Outcome::Reply(reply)) => reply,
            _ => {
                // Without the item's context, the get could miss a write that only the watched node has yet.
                let at_least = Vec::from_iter(Some(item.context).filter(|context| !context.is_empty()));
                let get = v1::GetRequest { at_least, ..keyspace.get_request(&key, v1::Want::Resolved) };
                v1::GetReply { acks: None, ..keyspace.get_reply(&get, keyspace.timeout()).await? }
            }
        };
        let state = reply.encode_to_vec();
        self.differences.record(keyspace.entry(key, reply)?, &state);
        Ok(())
    }
}
