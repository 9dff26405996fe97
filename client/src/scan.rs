//! Scans of one partition in sort key order, or of a whole keyspace.
//!
//! ```no_run
//! # async fn example(client: merganser_client::Client) -> Result<(), merganser_client::Error> {
//! use futures::TryStreamExt;
//! use merganser_client::key;
//!
//! let orders = client.keyspace("orders");
//! orders.put_blind(key("alice", "2026-11-30")?, "3 apples").await?;
//! let november = orders.scan_partition("alice").prefix("2026-11-").backwards();
//! let last = november.entries().try_next().await?; // An Entry, which can be written back.
//! # Ok(()) }
//! ```
//!
//! Results come as pages or as a stream. A scan is not a snapshot: each entry is what a get would have
//! returned at some time after its page was requested.

use crate::{
    entry::{Entry, State},
    error::Error,
    keyspace::Keyspace,
    limits::check_key,
};
use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use merganser_primitives::key::{self, SortRange};
use merganser_proto::v1::{
    self, pipeline_reply::Outcome, pipeline_request::Request, scan_item, scan_request::Show,
};
use std::collections::HashMap;

/// Combines a partition key and a sort key into one key. All keys of a partition are stored on the same
/// nodes. Fails if the partition key is empty or already contains a sort key.
pub fn key(partition: impl AsRef<[u8]>, sort: impl AsRef<[u8]>) -> Result<Bytes, Error> {
    key::joined(partition.as_ref(), sort.as_ref()).ok_or_else(|| Error::InvalidArgument {
        field: "key".into(),
        reason: "the partition key is empty or already contains a sort key".into(),
    })
}

/// Splits a key into its partition key and its sort key. The sort key is empty if there is none.
pub fn key_parts(key: &[u8]) -> (&[u8], &[u8]) {
    key::parts(key)
}

/// A scan over many keys, created by [`Keyspace::scan`] or [`Keyspace::scan_partition`].
///
/// A scan is not a snapshot: each entry is what a get would have returned at some time after its page was
/// requested.
#[derive(Clone, Debug)]
pub struct Scan {
    keyspace: Keyspace,
    request: v1::ScanRequest,
    is_partition: bool,
}

/// One page of a scan.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// The items. A page may be short or empty even if more pages follow.
    pub items: Vec<T>,
    /// The page token for the next page of the same scan, or `None` after the last page. Any process can use
    /// it for as long as the keyspace exists.
    pub next: Option<Bytes>,
}

/// An item of [`Scan::page_of_values`].
pub type ScanValue = Bare;

/// The same type as [`ScanValue`], which is the preferred name.
#[derive(Debug)]
pub enum Bare {
    /// A key with a single value, without its context.
    Value {
        /// The key, including its sort key.
        key: Bytes,
        /// The value.
        value: Bytes,
    },
    /// A full entry, as a get returns it. Keys with siblings and lattice keys always have this form, and any
    /// other key may.
    Entry(Box<Entry>),
}

impl Keyspace {
    /// Scans all keys, one partition after another, in an unspecified order.
    pub fn scan(&self) -> Scan {
        let (keyspace, read) = (self.name().to_owned(), self.read_to_wire());
        Scan {
            keyspace: self.clone(),
            request: v1::ScanRequest { keyspace, read, ..Default::default() },
            is_partition: false,
        }
    }

    /// Scans one partition in sort key order. The key without a sort key comes first.
    pub fn scan_partition(&self, partition: impl AsRef<[u8]>) -> Scan {
        let mut scan = self.scan();
        scan.is_partition = true;
        scan.request.key = Bytes::copy_from_slice(partition.as_ref());
        scan
    }
}

impl Scan {
    /// Starts a partition scan at this sort key, inclusive.
    #[must_use]
    pub fn from(mut self, sort: impl AsRef<[u8]>) -> Scan {
        self.request.sort_from = Bytes::copy_from_slice(sort.as_ref());
        self
    }

    /// Ends a partition scan at this sort key, exclusive.
    #[must_use]
    pub fn to(mut self, sort: impl AsRef<[u8]>) -> Scan {
        self.request.sort_to = Bytes::copy_from_slice(sort.as_ref());
        self
    }

    /// Restricts a partition scan to sort keys with this prefix.
    #[must_use]
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Scan {
        self.request.sort_prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Makes a partition scan return keys in descending order.
    #[must_use]
    pub fn backwards(mut self) -> Scan {
        self.request.backwards = true;
        self
    }

    /// Restricts a keyspace scan to segment `index` (counted from 0) of `count` segments, where `count` is at
    /// most 65,536. Each partition belongs to exactly one segment. Segments can be scanned in parallel, by
    /// any number of processes.
    #[must_use]
    pub fn segment(mut self, index: u32, count: u32) -> Scan {
        (self.request.segment, self.request.segments) = (index, count);
        self
    }

    /// Makes the value of each entry the answer to a query of the keyspace's replicated type, such as a counter's
    /// total. See [`Keyspace::query`] for `path`. Such a scan does not wait for the writes of a session.
    #[must_use]
    pub fn query(mut self, path: impl Into<Bytes>) -> Scan {
        self.request.query = Some(path.into());
        self
    }

    /// Sets the maximum number of keys per page, from 1 to 4,096.
    #[must_use]
    pub fn page_limit(mut self, limit: u32) -> Scan {
        self.request.limit = limit;
        self
    }

    /// Fetches one page of entries. `from` is the previous page's [`Page::next`], or `None` for the first
    /// page.
    ///
    /// An item is an error if a get of its key would fail now. With [`Keyspace::with_session`], a partition scan
    /// reflects everything that was previously read or written through the session.
    pub async fn page(&self, from: Option<Bytes>) -> Result<Page<Result<Entry, Error>>, Error> {
        let page = self.fetch_values(from).await?;
        let keys = page.items.iter().map(whole_key).collect::<Result<Vec<_>, _>>()?;
        let known = self.known_in_session(&keys, &page);
        let mut items: Vec<_> =
            keys.into_iter().zip(page.items.into_iter().map(|item| self.entry(item))).collect();
        if !known.is_empty() {
            let again = self.keyspace.batch_get(&known).await;
            items.retain(|(key, _)| !known.contains(key));
            let is_there = |entry: &Result<Entry, Error>| {
                entry.as_ref().map_or(true, |entry| entry.state() == State::Found)
            };
            items.extend(known.into_iter().zip(again).filter(|(_, entry)| is_there(entry)));
            items.sort_by(|(one, _), (other, _)| one.cmp(other));
            if self.request.backwards {
                items.reverse();
            }
        }
        Ok(Page { items: items.into_iter().map(|(_, entry)| entry).collect(), next: next(page.next) })
    }

    /// Like [`Scan::page`], for callers that will not write: most keys are returned without a context, which
    /// is cheaper for the node, the network and the client.
    pub async fn page_of_values(&self, from: Option<Bytes>) -> Result<Page<Result<ScanValue, Error>>, Error> {
        let whole = |entry: Result<Entry, Error>| entry.map(|entry| ScanValue::Entry(Box::new(entry)));
        // A session needs the contexts to check the page.
        if self.keyspace.session().includes_reads {
            let page = self.page(from).await?;
            return Ok(Page { items: page.items.into_iter().map(whole).collect(), next: page.next });
        }
        let mut scan = self.clone();
        scan.request.bare = true;
        let page = scan.fetch_values(from).await?;
        let item = |item: v1::ScanItem| match &item.outcome {
            Some(scan_item::Outcome::Value(value)) => {
                Ok(ScanValue::Value { key: whole_key(&item)?, value: value.clone() })
            }
            _ => whole(self.entry(item)),
        };
        Ok(Page { items: page.items.into_iter().map(item).collect(), next: next(page.next) })
    }

    fn entry(&self, item: v1::ScanItem) -> Result<Entry, Error> {
        let key = whole_key(&item)?;
        let reply = match item.outcome {
            Some(scan_item::Outcome::Reply(reply)) => reply,
            Some(scan_item::Outcome::Problem(problem)) => return Err(Error::from_problem(problem)),
            Some(scan_item::Outcome::Value(_)) => {
                return Err(Error::protocol("scanned value has no context"));
            }
            None => return Err(Error::protocol("scanned key has no value")),
        };
        self.keyspace.entry_from_wire(&v1::GetRequest { key, ..Default::default() }, reply)
    }

    /// Returns the keys in a page's range for which the session has seen something other than what the page
    /// contains.
    fn known_in_session(&self, keys: &[Bytes], page: &v1::ScanReply) -> Vec<Bytes> {
        let partition = &self.request.key;
        let (session, keyspace) = (self.keyspace.session(), self.keyspace.name());
        if !session.includes_reads || partition.is_empty() || self.request.query.is_some() {
            return Vec::new();
        }
        let range = SortRange { from: page.sort_from.clone(), to: page.sort_to.clone() };
        let shown: HashMap<&Bytes, &Bytes> =
            keys.iter().zip(&page.items).filter_map(key_and_context).collect();
        let mut known = session.keys(keyspace, |key| {
            let (of, sort) = key::parts(key);
            of == partition && range.holds(sort)
        });
        known.retain(|key| {
            let contexts = session.known(keyspace, key).unwrap_or_default().contexts;
            shown.get(key).is_none_or(|shown| contexts.iter().any(|it| it != *shown))
        });
        known
    }

    /// Fetches one page of keys without their values. `from` is the previous page's [`Page::next`], or `None`
    /// for the first page.
    pub async fn page_of_keys(&self, from: Option<Bytes>) -> Result<Page<Bytes>, Error> {
        let page = self.fetch_page(from, Show::Keys).await?;
        Ok(Page { items: page.items.iter().map(whole_key).collect::<Result<_, _>>()?, next: next(page.next) })
    }

    /// Returns approximate key counts and sizes quickly, from counters that the nodes maintain. Each key is
    /// counted by one replica, and expired values count until they are collected. `on_progress` receives the
    /// running totals.
    pub async fn count(&self, on_progress: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> {
        let mut forwards = self.clone();
        forwards.request.backwards = false;
        forwards.add_up(Show::KeptCounts, on_progress).await
    }

    /// Like [`Scan::count`], but reads every key at the read quorum. Each key is counted as it was at some
    /// time after the call began.
    pub async fn count_exactly(&self, on_progress: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> {
        self.add_up(Show::Counts, on_progress).await
    }

    async fn add_up(
        &self,
        show: Show,
        mut on_progress: impl FnMut(&v1::Counts),
    ) -> Result<v1::Counts, Error> {
        let (mut counts, mut from) = (v1::Counts::default(), None);
        loop {
            let page = self.fetch_page(from, show).await?;
            counts = add_counts(counts, page.counts.unwrap_or_default());
            from = next(page.next);
            if from.is_none() {
                return Ok(counts);
            }
            on_progress(&counts);
        }
    }

    /// Streams all entries, fetching pages as needed. The stream ends at the first error; use [`Scan::page`]
    /// to continue after one.
    pub fn entries(self) -> impl Stream<Item = Result<Entry, Error>> + Send + Unpin + 'static {
        pages(self, |scan, from| async move { scan.page(from).await })
    }

    /// Streams all keys without their values, fetching pages as needed. The stream ends at the first error;
    /// use [`Scan::page_of_keys`] to continue after one.
    pub fn keys(self) -> impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static {
        pages(self, |scan, from| async move {
            let page = scan.page_of_keys(from).await?;
            Ok(Page { items: page.items.into_iter().map(Ok).collect(), next: page.next })
        })
    }

    /// Fetches a page, and reads the keys whose siblings did not fit into it with gets.
    async fn fetch_values(&self, from: Option<Bytes>) -> Result<v1::ScanReply, Error> {
        let mut page = self.fetch_page(from, Show::Values).await?;
        if self.request.query.is_some() {
            // A get would return the state, not the answer.
            return Ok(page);
        }
        let mut gone = Vec::new();
        for (index, item) in page.items.iter_mut().enumerate() {
            if let Some(scan_item::Outcome::Problem(problem)) = &item.outcome
                && let Some(v1::problem::Detail::TooLarge(_)) = problem.detail
            {
                let get = self.keyspace.get_request(&whole_key(item)?, v1::Want::Resolved);
                match self.keyspace.get_reply(&get, self.keyspace.timeout()).await {
                    Ok(reply) if reply.state() == v1::State::Found => {
                        item.outcome = Some(scan_item::Outcome::Reply(reply))
                    }
                    Ok(_) => gone.push(index),
                    // The item keeps its error, so that the rest of the page stays readable.
                    Err(error) => tracing::debug!(%error, "cannot read a large item of a scan"),
                }
            }
        }
        for index in gone.into_iter().rev() {
            page.items.remove(index);
        }
        Ok(page)
    }

    async fn fetch_page(&self, from: Option<Bytes>, show: Show) -> Result<v1::ScanReply, Error> {
        if self.is_partition {
            // With an empty partition key, the node would scan the whole keyspace.
            check_key(&self.request.key)?;
        }
        let page = from.unwrap_or_default();
        let query = self.request.query.clone().filter(|_| show == Show::Values);
        let scan = v1::ScanRequest { show: show.into(), page: page.clone(), query, ..self.request.clone() };
        // Route a partition scan to the partition's replicas. Route a keyspace scan by its page token and
        // segment, to spread its pages over the nodes.
        let place = match scan.key.is_empty() {
            true => [&page[..], &scan.segment.to_be_bytes()].concat().into(),
            false => scan.key.clone(),
        };
        let target = (self.keyspace.name(), &place[..]);
        let client = self.keyspace.client();
        match client.request(target, self.keyspace.timeout(), &Request::Scan(scan)).await? {
            Outcome::Scan(reply) if !reply.next.is_empty() && reply.next == page => {
                Err(Error::protocol("the scan made no progress: the next page token equals the current one"))
            }
            Outcome::Scan(reply) => {
                let has_keys =
                    !reply.items.is_empty() || reply.counts.as_ref().is_some_and(|counts| counts.keys > 0);
                if !has_keys && page.is_empty() && reply.next.is_empty() {
                    self.warn_of_prefix();
                }
                Ok(reply)
            }
            _ => Err(Error::protocol("unexpected reply type for a scan")),
        }
    }

    /// Warns if an empty partition looks like a prefix. It does so only once, because the caller may be right.
    fn warn_of_prefix(&self) {
        static WARNING: std::sync::Once = std::sync::Once::new();
        let v1::ScanRequest { key, sort_from, sort_to, sort_prefix, .. } = &self.request;
        if key.ends_with(b"/") && sort_from.is_empty() && sort_to.is_empty() && sort_prefix.is_empty() {
            WARNING.call_once(|| {
                tracing::warn!(
                    "a scan of a partition that ends in a slash found nothing; a partition is a whole key, \
                     not a prefix, so store paths as a partition and a sort key"
                );
            });
        }
    }
}

/// Returns a key and its context, if the item has one.
fn key_and_context<'a>((key, item): (&'a Bytes, &'a v1::ScanItem)) -> Option<(&'a Bytes, &'a Bytes)> {
    match &item.outcome {
        Some(scan_item::Outcome::Reply(reply)) => Some((key, &reply.context)),
        Some(scan_item::Outcome::Problem(_) | scan_item::Outcome::Value(_)) | None => None,
    }
}

fn next(place: Bytes) -> Option<Bytes> {
    Some(place).filter(|place| !place.is_empty())
}

/// Adds up the counts of two pages or segments.
pub fn add_counts(one: v1::Counts, other: v1::Counts) -> v1::Counts {
    let since = [one.oldest_conflict_ms, other.oldest_conflict_ms];
    v1::Counts {
        keys: one.keys.saturating_add(other.keys),
        versions: one.versions.saturating_add(other.versions),
        value_bytes: one.value_bytes.saturating_add(other.value_bytes),
        conflicts: one.conflicts.saturating_add(other.conflicts),
        oldest_conflict_ms: since.into_iter().filter(|at| *at > 0).min().unwrap_or_default(),
        approximate: one.approximate || other.approximate,
    }
}

pub(crate) fn whole_key(item: &v1::ScanItem) -> Result<Bytes, Error> {
    if item.sort_key.is_empty() { Ok(item.key.clone()) } else { key(&item.key, &item.sort_key) }
}

/// Flattens successive pages into one stream.
fn pages<T, F>(
    scan: Scan,
    page: impl Fn(Scan, Option<Bytes>) -> F + Clone + Send + 'static,
) -> impl Stream<Item = Result<T, Error>> + Send + Unpin + 'static
where
    T: Send + 'static,
    F: Future<Output = Result<Page<Result<T, Error>>, Error>> + Send + 'static,
{
    let pages = stream::try_unfold(Some(None), move |from: Option<Option<Bytes>>| {
        let (scan, page) = (scan.clone(), page.clone());
        async move {
            let Some(from) = from else { return Ok(None) };
            let page = page(scan, from).await?;
            Ok(Some((stream::iter(page.items), page.next.map(Some))))
        }
    });
    Box::pin(pages.try_flatten())
}
