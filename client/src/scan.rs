//! Many keys at once: those of a partition in the order of their sort keys, or all of a keyspace.
//!
//! ```no_run
//! # async fn example(client: merganser_client::Client) -> Result<(), merganser_client::Error> {
//! use futures::TryStreamExt;
//! use merganser_client::key;
//!
//! let orders = client.keyspace("orders");
//! orders.put_blind(key("alice", "2026-11-30")?, "3 apples").await?;
//! let november = orders.scan_partition("alice").prefix("2026-11-").backwards();
//! let last = november.entries().try_next().await?; //  an Entry, ready to be written
//! # Ok(()) }
//! ```
//!
//! In: a keyspace, which keys. Out: pages, or a stream of entries. Each is as a get would have found it at some moment since its page was asked for.
//! Absent: snapshots.

use crate::{
    Keyspace,
    entry::{Entry, State},
    error::Error,
};
use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use merganser_core::key::{self, SortRange};
use merganser_proto::v1::{
    self, pipeline_reply::Outcome, pipeline_request::Request, scan_item, scan_request::Show,
};
use std::collections::HashMap;

/// The key that has this sort key in the partition of this partition key. Keys of one partition are held by the same nodes. An error where the
/// partition key is empty, or such a key itself.
pub fn key(partition: impl AsRef<[u8]>, sort: impl AsRef<[u8]>) -> Result<Bytes, Error> {
    key::joined(partition.as_ref(), sort.as_ref()).ok_or_else(|| Error::InvalidArgument {
        field: "key".into(),
        reason: "the partition key is empty, or has a sort key itself".into(),
    })
}

/// The partition key and the sort key of a key; the latter is empty where there is none.
pub fn key_parts(key: &[u8]) -> (&[u8], &[u8]) {
    key::parts(key)
}

/// Which keys are wanted.
#[derive(Clone, Debug)]
pub struct Scan {
    keyspace: Keyspace,
    request: v1::ScanRequest,
}

/// Some of them.
#[derive(Clone, Debug)]
pub struct Page<T> {
    /// Perhaps fewer than were asked for, or none, though others follow.
    pub items: Vec<T>,
    /// Where the next page of the same scan begins: good for as long as there is the keyspace, in any process. None: there are no more.
    pub next: Option<Bytes>,
}

/// A key of [`Scan::page_of_values`].
#[derive(Debug)]
pub enum Bare {
    /// The key holds one value.
    Value {
        /// With its sort key.
        key: Bytes,
        /// The bytes.
        value: Bytes,
    },
    /// All that a get says. Keys with siblings and keys of a lattice come so, and any other key may.
    Entry(Box<Entry>),
}

impl Keyspace {
    /// All keys, partition after partition, in an order that only the cluster knows.
    pub fn scan(&self) -> Scan {
        let (keyspace, read) = (self.name().to_owned(), self.read_to_wire());
        Scan { keyspace: self.clone(), request: v1::ScanRequest { keyspace, read, ..Default::default() } }
    }

    /// The keys of a partition, in the order of their sort keys; the key that has none comes first.
    pub fn scan_partition(&self, partition: impl AsRef<[u8]>) -> Scan {
        let mut scan = self.scan();
        scan.request.key = Bytes::copy_from_slice(partition.as_ref());
        scan
    }
}

impl Scan {
    /// Of a partition: from this sort key on.
    #[must_use]
    pub fn from(mut self, sort: impl AsRef<[u8]>) -> Scan {
        self.request.sort_from = Bytes::copy_from_slice(sort.as_ref());
        self
    }

    /// Of a partition: up to this sort key, without it.
    #[must_use]
    pub fn to(mut self, sort: impl AsRef<[u8]>) -> Scan {
        self.request.sort_to = Bytes::copy_from_slice(sort.as_ref());
        self
    }

    /// Of a partition: only sort keys that begin so.
    #[must_use]
    pub fn prefix(mut self, prefix: impl AsRef<[u8]>) -> Scan {
        self.request.sort_prefix = Bytes::copy_from_slice(prefix.as_ref());
        self
    }

    /// Of a partition: the last sort key first.
    #[must_use]
    pub fn backwards(mut self) -> Scan {
        self.request.backwards = true;
        self
    }

    /// Of a keyspace: only one of `count` segments, counted from 0. Segments can be read at the same time, by any processes; each partition
    /// is in exactly one. 65,536 at most.
    #[must_use]
    pub fn segment(mut self, index: u32, count: u32) -> Scan {
        (self.request.segment, self.request.segments) = (index, count);
        self
    }

    /// At most so many keys in one page: 1 to 4,096.
    #[must_use]
    pub fn page_limit(mut self, limit: u32) -> Scan {
        self.request.limit = limit;
        self
    }

    /// One page with what the keys hold; None: the first. An item that is an error is one that a get of this key would end with now. Of a
    /// partition that is read in a session the page shows at least what was read and written through that before.
    pub async fn page(&self, from: Option<Bytes>) -> Result<Page<Result<Entry, Error>>, Error> {
        let page = self.ask(from, Show::Values).await?;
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

    /// As [`Scan::page`], for a reader who will not write: most keys come without a context, which is cheaper for node, network and client.
    pub async fn page_of_values(&self, from: Option<Bytes>) -> Result<Page<Result<Bare, Error>>, Error> {
        let whole = |entry: Result<Entry, Error>| entry.map(|entry| Bare::Entry(Box::new(entry)));
        // A session judges a page by its contexts.
        if self.keyspace.session().is_some() {
            let page = self.page(from).await?;
            return Ok(Page { items: page.items.into_iter().map(whole).collect(), next: page.next });
        }
        let mut scan = self.clone();
        scan.request.bare = true;
        let page = scan.ask(from, Show::Values).await?;
        let item = |item: v1::ScanItem| match &item.outcome {
            Some(scan_item::Outcome::Value(value)) => {
                Ok(Bare::Value { key: whole_key(&item)?, value: value.clone() })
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
            Some(scan_item::Outcome::Value(_)) => return Err(Error::protocol("a value without its context")),
            None => return Err(Error::protocol("a key without what it holds")),
        };
        Entry::from_wire(self.keyspace.clone(), &v1::GetRequest { key, ..Default::default() }, reply)
    }

    /// Keys that a page stands for, and of which the session has seen something else than the page shows.
    fn known_in_session(&self, keys: &[Bytes], page: &v1::ScanReply) -> Vec<Bytes> {
        let partition = &self.request.key;
        let Some(session) = self.keyspace.session().filter(|_| !partition.is_empty()) else {
            return Vec::new();
        };
        let range = SortRange { from: page.sort_from.clone(), to: page.sort_to.clone() };
        let shown: HashMap<&Bytes, &Bytes> = keys.iter().zip(&page.items).filter_map(shown_with).collect();
        let mut known = session.keys(|key| {
            let (of, sort) = key::parts(key);
            of == partition && range.holds(sort)
        });
        known.retain(|key| {
            shown.get(key).is_none_or(|shown| session.known(key).iter().any(|it| it != *shown))
        });
        known
    }

    /// One page of keys alone; None: the first.
    pub async fn page_of_keys(&self, from: Option<Bytes>) -> Result<Page<Bytes>, Error> {
        let page = self.ask(from, Show::Keys).await?;
        Ok(Page { items: page.items.iter().map(whole_key).collect::<Result<_, _>>()?, next: next(page.next) })
    }

    /// How many keys there are, and what they come to, as the nodes have kept it: at once, and approximate. One replica tells of each key, and
    /// what has expired counts until it is collected. `told` hears what was counted so far.
    pub async fn count(&self, told: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> {
        let mut forwards = self.clone();
        forwards.request.backwards = false;
        forwards.add_up(Show::KeptCounts, told).await
    }

    /// As [`Scan::count`], by looking at every key with the read quorum: each as it was at some moment since the question.
    pub async fn count_exactly(&self, told: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> {
        self.add_up(Show::Counts, told).await
    }

    async fn add_up(&self, show: Show, mut told: impl FnMut(&v1::Counts)) -> Result<v1::Counts, Error> {
        let (mut counts, mut from) = (v1::Counts::default(), None);
        loop {
            let page = self.ask(from, show).await?;
            counts = add_counts(counts, page.counts.unwrap_or_default());
            from = next(page.next);
            if from.is_none() {
                return Ok(counts);
            }
            told(&counts);
        }
    }

    /// All entries, page after page. Ends with the first error; [`Scan::page`] lets a program go on after one.
    pub fn entries(self) -> impl Stream<Item = Result<Entry, Error>> + Send + Unpin + 'static {
        pages(self, |scan, from| async move { scan.page(from).await })
    }

    /// All keys alone, page after page. Ends with the first error; [`Scan::page_of_keys`] lets a program go on after one.
    pub fn keys(self) -> impl Stream<Item = Result<Bytes, Error>> + Send + Unpin + 'static {
        pages(self, |scan, from| async move {
            let page = scan.page_of_keys(from).await?;
            Ok(Page { items: page.items.into_iter().map(Ok).collect(), next: page.next })
        })
    }

    async fn ask(&self, from: Option<Bytes>, show: Show) -> Result<v1::ScanReply, Error> {
        let page = from.unwrap_or_default();
        let scan = v1::ScanRequest { show: show.into(), page: page.clone(), ..self.request.clone() };
        // A partition is read where it is; pages of a keyspace that begin elsewhere are put together by other nodes.
        let place = match scan.key.is_empty() {
            true => [&page[..], &scan.segment.to_be_bytes()].concat().into(),
            false => scan.key.clone(),
        };
        let target = (self.keyspace.name(), &place[..]);
        let client = self.keyspace.client();
        match client.request(target, self.keyspace.timeout(), &Request::Scan(scan)).await? {
            Outcome::Scan(reply) if !reply.next.is_empty() && reply.next == page => {
                Err(Error::protocol("a page that ends where it began"))
            }
            Outcome::Scan(reply) => Ok(reply),
            _ => Err(Error::protocol("another kind of reply than a scan's")),
        }
    }
}

/// A key, and the context that it is shown with.
fn shown_with<'a>((key, item): (&'a Bytes, &'a v1::ScanItem)) -> Option<(&'a Bytes, &'a Bytes)> {
    match &item.outcome {
        Some(scan_item::Outcome::Reply(reply)) => Some((key, &reply.context)),
        Some(scan_item::Outcome::Problem(_) | scan_item::Outcome::Value(_)) | None => None,
    }
}

fn next(place: Bytes) -> Option<Bytes> {
    Some(place).filter(|place| !place.is_empty())
}

/// What the counts of two pages or segments come to together.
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

fn whole_key(item: &v1::ScanItem) -> Result<Bytes, Error> {
    if item.sort_key.is_empty() { Ok(item.key.clone()) } else { key(&item.key, &item.sort_key) }
}

/// Page after page as one stream.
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
