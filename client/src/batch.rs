//! Batched gets and writes. Items are grouped by the node that holds their key, each group is sent in one
//! call, and the results are returned in the original order.
//!
//! ```text
//!  items ─▶ by first candidate ─▶ parts (≤ 1,000 items, ≤ 3 MiB) ─▶ one attempt each, concurrently
//!                                        └── items with a retryable error ─▶ retried individually
//! ```
//!
//! A batch is not a transaction: each item succeeds or fails independently. A retried write keeps its request
//! id. The client never waits to accumulate more items.

use crate::{
    basis::{Basis, basis_of},
    client::with_timeout,
    context::Context,
    entry::{Entry, Expiry, Written},
    error::Error,
    health::Wait,
    keyspace::Keyspace,
    limits::check_key,
    link::{Link, MESSAGE_BYTES_MAX, is_reply_too_large, traced},
    retry::{self, WriteAttempts},
    uncertain::{PendingWrite, WriteRequest},
    write_times::WriteTimes,
};
use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use merganser_primitives::id::RequestId;
use merganser_proto::v1::{
    self, get_outcome, pipeline_reply::Outcome, pipeline_request::Request, write_item, write_outcome,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The protocol's limit on the items in one batch.
const ITEMS_MAX: usize = 1000;
/// Target size of one part, well below a node's message size limit.
const PART_BYTES_MAX: usize = 3 << 20;
/// Maximum number of items that are retried individually at the same time.
const SINGLE_IN_FLIGHT: usize = 64;

/// One write in a [`Keyspace::batch_write`].
#[derive(Clone, Debug)]
pub enum Write {
    /// See [`Keyspace::put`].
    Put {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The value: at most 1 MiB.
        value: Bytes,
        /// The context of the read or write that this put is based on.
        context: Context,
    },
    /// See [`Keyspace::put_if_unchanged`].
    PutIfUnchanged {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The value: at most 1 MiB.
        value: Bytes,
        /// The put succeeds only if this context covers all versions of the key.
        context: Context,
    },
    /// See [`Keyspace::put_if_absent`].
    PutIfAbsent {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The value: at most 1 MiB.
        value: Bytes,
    },
    /// See [`Keyspace::put_blind`].
    PutBlind {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The value: at most 1 MiB.
        value: Bytes,
    },
    /// See [`Keyspace::join`].
    Join {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The value: at most 1 MiB.
        value: Bytes,
    },
    /// See [`Keyspace::delete`].
    Delete {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The context that covers the versions to delete.
        context: Context,
    },
    /// See [`Keyspace::delete_if_unchanged`].
    DeleteIfUnchanged {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The delete succeeds only if this context covers all versions of the key.
        context: Context,
    },
    /// See [`Keyspace::delete_blind`].
    DeleteBlind {
        /// The key: 1 to 256 bytes.
        key: Bytes,
    },
    /// See [`Keyspace::apply`].
    Apply {
        /// The key: 1 to 256 bytes.
        key: Bytes,
        /// The operation, in the format that the plugin defines.
        op: Bytes,
    },
}

impl Keyspace {
    /// Reads many keys and returns one result per key, in order.
    pub async fn batch_get<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Vec<Result<Entry, Error>> {
        self.batch_get_as(keys, v1::Want::Resolved).await
    }

    /// Like [`Keyspace::batch_get`], with all versions of each key; see [`Keyspace::get_siblings`].
    pub async fn batch_get_siblings<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Vec<Result<Entry, Error>> {
        self.batch_get_as(keys, v1::Want::Siblings).await
    }

    async fn batch_get_as<K: AsRef<[u8]>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        want: v1::Want,
    ) -> Vec<Result<Entry, Error>> {
        let get = |key: &[u8]| {
            check_key(key)?;
            Ok(Request::Get(self.get_request(key, want)))
        };
        let requests: Vec<_> = keys.into_iter().map(|key| get(key.as_ref())).collect();
        let asked: Vec<Option<Request>> = requests.iter().map(|request| request.clone().ok()).collect();
        let outcomes = self.batch(requests).await;
        let entries = outcomes.into_iter().zip(asked);
        entries
            .map(|(outcome, asked)| match (outcome, asked) {
                (Ok(Outcome::Get(reply)), Some(Request::Get(asked))) => self.entry_from_wire(&asked, reply),
                (Err(error), _) => Err(error),
                _ => Err(Error::protocol("unexpected reply type for a get")),
            })
            .collect()
    }

    /// Performs many writes and returns one result per write, in order. This is not a transaction: each write
    /// succeeds or fails independently.
    pub async fn batch_write(&self, writes: impl IntoIterator<Item = Write>) -> Vec<Result<Written, Error>> {
        let requests = writes
            .into_iter()
            .map(|write| {
                self.refuse_request_id("a batch")?;
                self.write_request(write)
            })
            .collect();
        self.send_batch(requests).await
    }

    /// Like [`Keyspace::batch_write`], with a chosen id for each write; see [`Keyspace::with_request_id`].
    pub async fn batch_write_with_ids(
        &self,
        writes: impl IntoIterator<Item = (RequestId, Write)>,
    ) -> Vec<Result<Written, Error>> {
        let requests =
            writes.into_iter().map(|(id, write)| self.with_request_id(id).write_request(write)).collect();
        self.send_batch(requests).await
    }

    /// Like [`Keyspace::batch_write`], with a content type and an expiry for each write; see
    /// [`Keyspace::with_content_type`] and [`Keyspace::with_expiry`].
    pub async fn batch_write_with_metadata(
        &self,
        writes: impl IntoIterator<Item = (Write, String, Expiry)>,
    ) -> Vec<Result<Written, Error>> {
        let request = |(write, content_type, expiry): (Write, String, Expiry)| {
            self.refuse_request_id("a batch")?;
            self.with_content_type(content_type).with_expiry(expiry).write_request(write)
        };
        self.send_batch(writes.into_iter().map(request).collect()).await
    }

    async fn send_batch(&self, requests: Vec<Result<Request, Error>>) -> Vec<Result<Written, Error>> {
        let sent: Vec<Option<Request>> = requests.iter().map(|request| request.clone().ok()).collect();
        let began = Instant::now();
        let outcomes = self.batch(requests).await.into_iter().zip(sent);
        outcomes
            .map(|(outcome, request)| match (outcome, request) {
                (Ok(Outcome::Write(reply)), Some(request)) => {
                    self.observe(Some(&request), &reply);
                    self.session().record_write(
                        self.name(),
                        &key_of(Some(&request)),
                        &basis_of(&request),
                        &reply,
                    );
                    Ok(Written::from_wire(reply, Some(&request), None))
                }
                (Ok(_), _) => Err(Error::protocol("unexpected reply type for a write")),
                (Err(Error::Uncertain(mut facts)), Some(request)) => {
                    let (keyspace, request) = (self.to_ref(), WriteRequest::Plain(request));
                    facts.pending = Some(PendingWrite { keyspace, request, first_sent: began });
                    Err(Error::Uncertain(facts))
                }
                (Err(error), _) => Err(error),
            })
            .collect()
    }

    fn write_request(&self, write: Write) -> Result<Request, Error> {
        let request = match write {
            Write::Put { key, value, context } => {
                Request::Put(self.put_request(&key, value, Basis::Context(&context))?)
            }
            Write::PutIfUnchanged { key, value, context } => {
                Request::Put(self.put_request(&key, value, Basis::Unchanged(&context))?)
            }
            Write::PutIfAbsent { key, value } => {
                Request::Put(self.put_request(&key, value, Basis::Absent)?)
            }
            Write::PutBlind { key, value } => Request::Put(self.put_request(&key, value, Basis::Blind)?),
            Write::Join { key, value } => Request::Put(self.put_request(&key, value, Basis::Unspecified)?),
            Write::Delete { key, context } => {
                Request::Delete(self.delete_request(&key, Basis::Context(&context)))
            }
            Write::DeleteIfUnchanged { key, context } => {
                Request::Delete(self.delete_request(&key, Basis::Unchanged(&context)))
            }
            Write::DeleteBlind { key } => Request::Delete(self.delete_request(&key, Basis::Blind)),
            Write::Apply { key, op } => Request::Apply(self.apply_request(&key, op)?),
        };
        check_key(&key_of(Some(&request)))?;
        Ok(request)
    }

    async fn batch(&self, requests: Vec<Result<Request, Error>>) -> Vec<Result<Outcome, Error>> {
        let deadline = Instant::now() + self.timeout();
        let mut outcomes: Vec<Option<Result<Outcome, Error>>> = requests.iter().map(|_| None).collect();
        let mut parts: BTreeMap<Arc<str>, Vec<(usize, Request)>> = BTreeMap::new();
        for (index, request) in requests.into_iter().enumerate() {
            match request {
                Ok(request) => {
                    let key = key_of(Some(&request));
                    let node = self.client().shared.candidates(Some((self.name(), &key))).swap_remove(0);
                    parts.entry(node).or_default().push((index, request));
                }
                Err(error) => outcomes[index] = Some(Err(error)),
            }
        }
        let parts = parts
            .into_iter()
            .flat_map(|(node, items)| split(items).into_iter().map(move |part| (Arc::clone(&node), part)));
        let results = join_all(parts.map(|(node, items)| self.attempt_part(node, items))).await;
        let mut again = Vec::new();
        for (index, request, outcome) in results.into_iter().flatten() {
            match outcome {
                Err(error) if retry::is_retryable(&error) || is_reply_too_large(&error) => {
                    again.push((index, request, error));
                }
                outcome => outcomes[index] = Some(outcome),
            }
        }
        let again = again.into_iter().map(|(index, request, error)| async move {
            (index, self.retry_item(&request, error, deadline).await)
        });
        let mut again = stream::iter(again).buffer_unordered(SINGLE_IN_FLIGHT);
        while let Some((index, outcome)) = again.next().await {
            outcomes[index] = Some(outcome);
        }
        outcomes.into_iter().map(|outcome| outcome.expect("each item is in one part")).collect()
    }

    /// Makes one attempt to send a part of a batch to `node`.
    async fn attempt_part(
        &self,
        node: Arc<str>,
        items: Vec<(usize, Request)>,
    ) -> Vec<(usize, Request, Result<Outcome, Error>)> {
        let limit = self.timeout().min(self.client().shared.settings.attempt_timeout);
        let attempt = |link: Arc<Link>, limit| {
            let part = items.iter().map(|(_, request)| with_timeout(request.clone(), limit)).collect();
            // A batch may need long to be stored, so it stays at its node.
            let wait = Wait { is_long_poll: false, may_leave: false };
            link.monitor(Some(wait), move |link| send_part(link, part, limit, self.client().traceparent()))
        };
        let outcomes = match self.client().attempt(&node, limit, &attempt).await {
            Ok(outcomes) if outcomes.len() == items.len() => outcomes,
            Ok(outcomes) => {
                let (got, sent) = (outcomes.len(), items.len());
                let error = Error::protocol(format!("received {got} results for a batch of {sent} items"));
                items.iter().map(|_| Err(error.clone())).collect()
            }
            Err(error) => items.iter().map(|_| Err(error.clone())).collect(),
        };
        let items = items.into_iter().zip(outcomes);
        items.map(|((index, request), outcome)| (index, request, outcome)).collect()
    }

    /// Retries one item individually after its first attempt failed with `first`.
    async fn retry_item(&self, request: &Request, first: Error, deadline: Instant) -> Result<Outcome, Error> {
        let remaining: Duration = deadline.duration_since(Instant::now());
        let key = key_of(Some(request));
        let target = (self.name(), &key[..]);
        let outcome = if remaining.is_zero() {
            Err(first.clone())
        } else if !retry::has_unknown_effect(&first) {
            self.client().request(target, remaining, request).await
        } else {
            self.client().request_again(target, remaining, request, deadline - self.timeout()).await
        };
        match outcome {
            Ok(outcome) => Ok(outcome),
            Err(error) if matches!(request, Request::Get(_)) => Err(error),
            Err(error) => {
                let mut fate = WriteAttempts::default();
                fate.record(&first);
                Err(fate.outcome(error))
            }
        }
    }
}

/// Sends a part of a batch to a node and returns one result per item, in order.
async fn send_part(
    link: Arc<Link>,
    mut part: Vec<Request>,
    limit: Duration,
    traceparent: &str,
) -> Result<Vec<Result<Outcome, Error>>, Error> {
    let deadline = Instant::now() + limit;
    if part.iter_mut().any(|request| WriteTimes::of(request).is_some()) {
        let node_deadline = link.write_deadline(deadline, |_| false).await?;
        part.iter_mut().filter_map(WriteTimes::of).for_each(|times| times.set(node_deadline, deadline));
    }
    let (mut gets, mut writes) = (Vec::new(), Vec::new());
    for request in part {
        match request {
            Request::Get(get) => gets.push(get),
            Request::Put(put) => writes.push(write_item::Write::Put(put)),
            Request::Delete(delete) => writes.push(write_item::Write::Delete(delete)),
            Request::Apply(apply) => writes.push(write_item::Write::Apply(apply)),
            Request::Query(_) | Request::Scan(_) | Request::GetOutcome(_) => {
                return Err(Error::protocol("only gets and writes can be batched"));
            }
        }
    }
    assert!(gets.is_empty() || writes.is_empty(), "a batch must not mix gets and writes");
    if writes.is_empty() {
        let reply = link.kv().batch_get(batch_call(v1::BatchGetRequest { items: gets }, traceparent)).await;
        let items = reply.map_err(|status| link.error(&status))?.into_inner().items;
        return Ok(items.into_iter().map(get_result).collect());
    }
    let items = writes.into_iter().map(|write| v1::WriteItem { write: Some(write) }).collect();
    let reply = link.kv().batch_write(batch_call(v1::BatchWriteRequest { items }, traceparent)).await;
    let items = reply.map_err(|status| link.error(&status))?.into_inner().items;
    Ok(items.into_iter().map(write_result).collect())
}

/// Wraps a batch in a request whose headers carry the caller's span and the largest reply that this client
/// accepts.
fn batch_call<T>(batch: T, traceparent: &str) -> tonic::Request<T> {
    let mut call = traced(batch, traceparent);
    call.metadata_mut().insert(merganser_proto::metadata::MAX_REPLY_BYTES, MESSAGE_BYTES_MAX.into());
    call
}

fn get_result(item: v1::GetOutcome) -> Result<Outcome, Error> {
    match item.outcome {
        Some(get_outcome::Outcome::Reply(reply)) => Ok(Outcome::Get(reply)),
        Some(get_outcome::Outcome::Problem(problem)) => Err(Error::from_problem(problem)),
        None => Err(Error::protocol("batch item has no outcome")),
    }
}

fn write_result(item: v1::WriteOutcome) -> Result<Outcome, Error> {
    match item.outcome {
        Some(write_outcome::Outcome::Reply(reply)) => Ok(Outcome::Write(reply)),
        Some(write_outcome::Outcome::Problem(problem)) => Err(Error::from_problem(problem)),
        None => Err(Error::protocol("batch item has no outcome")),
    }
}

fn key_of(request: Option<&Request>) -> Bytes {
    match request {
        Some(Request::Get(get)) => get.key.clone(),
        Some(Request::Put(put)) => put.key.clone(),
        Some(Request::Delete(delete)) => delete.key.clone(),
        Some(Request::Apply(apply)) => apply.key.clone(),
        Some(Request::Query(query)) => query.key.clone(),
        Some(Request::Scan(_) | Request::GetOutcome(_)) | None => Bytes::new(),
    }
}

/// Splits items, in order, into parts of at most [`ITEMS_MAX`] items and about [`PART_BYTES_MAX`] bytes.
fn split(items: Vec<(usize, Request)>) -> Vec<Vec<(usize, Request)>> {
    let mut parts: Vec<Vec<(usize, Request)>> = Vec::new();
    let mut bytes = 0;
    for item in items {
        let size = size_of(&item.1);
        match parts.last_mut() {
            Some(part) if part.len() < ITEMS_MAX && bytes + size <= PART_BYTES_MAX => {
                bytes += size;
                part.push(item);
            }
            _ => {
                bytes = size;
                parts.push(vec![item]);
            }
        }
    }
    parts
}

fn size_of(request: &Request) -> usize {
    use prost::Message;
    match request {
        Request::Get(get) => get.encoded_len(),
        Request::Put(put) => put.encoded_len(),
        Request::Delete(delete) => delete.encoded_len(),
        Request::Apply(apply) => apply.encoded_len(),
        Request::Query(query) => query.encoded_len(),
        Request::Scan(scan) => scan.encoded_len(),
        Request::GetOutcome(asked) => asked.encoded_len(),
    }
}

#[cfg(test)]
#[path = "batch_test.rs"]
mod batch_test;
