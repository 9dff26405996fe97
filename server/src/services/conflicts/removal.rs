//! Removes the entries of deleted keys from the conflict log, in the background.
//!
//! The log does not serve them anyway, unless their own answer had deleted the key. Removal ends those too, and frees
//! the values. Keys are handled in batches, and one scan finds that a log is empty.
//!
//! If a delete replaced several versions, a reader may still be logging them, so the scan is repeated. A marker for
//! each delete would close that race too, but would add a write to every delete and keep it for as long as an
//! entry.

use super::keyspace::unexpected;
use super::log::{self, Rows};
use crate::node::inbox::DeletedKey;
use crate::services::kv::KvService;
use crate::services::messages::problem::problem_of;
use bytes::Bytes;
use merganser_core::model::request::{Operation, Outcome};
use merganser_proto::v1::problem::Detail;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

/// The most keys that wait for their first pass, and the most that wait for a further one.
pub(crate) const QUEUED_MAX: usize = 32_768;
/// The most passes at a time. Each takes one of the node's scan slots, which clients need too.
const PASSES_MAX: usize = 8;
/// The time for which deleted keys gather after a batch.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// The pauses before the further passes over a key. The first outlasts a write to the log.
const PAUSES: [Duration; 3] = [Duration::from_secs(5), Duration::from_secs(60), Duration::from_secs(600)];
/// The number of rows that are listed at once.
const LISTED: u32 = 256;

/// A deleted key, and the number of passes that it has had.
type Job = (DeletedKey, usize);

/// Handles deleted keys until the node stops.
pub(crate) async fn run(kv: Arc<KvService>, mut keys: mpsc::Receiver<DeletedKey>) {
    let mut waiting: BTreeMap<(Instant, u64), Job> = BTreeMap::new();
    let mut serial = 0;
    loop {
        let mut received = Vec::new();
        let due = waiting.keys().next().map_or(Instant::now() + PAUSES[2], |(at, _)| *at);
        if tokio::time::timeout_at(due, keys.recv_many(&mut received, QUEUED_MAX)).await == Ok(0) {
            return;
        }
        let later = waiting.split_off(&(Instant::now(), u64::MAX));
        let repeated = std::mem::replace(&mut waiting, later).into_values();
        let mut batches: BTreeMap<String, Vec<Job>> = BTreeMap::new();
        for job in received.into_iter().map(|deleted| (deleted, 0)).chain(repeated) {
            batches.entry(job.0.keyspace.clone()).or_default().push(job);
        }
        for (keyspace, batch) in batches {
            let done = pass(&kv, &keyspace, &batch).await;
            for ((deleted, passes), is_done) in batch.into_iter().zip(done) {
                // A reader of the replaced conflict may still be logging its resolution.
                if is_done && (passes > 0 || deleted.deletion.replaced.len() == 1) {
                    continue;
                }
                if passes < PAUSES.len() && waiting.len() < QUEUED_MAX {
                    serial += 1;
                    waiting.insert((Instant::now() + PAUSES[passes], serial), (deleted, passes + 1));
                } else {
                    kv.shared.metrics.conflict_log_removals_missed.add(1);
                }
            }
        }
        tokio::time::sleep(BATCH_PAUSE).await;
    }
}

/// Returns for each key whether the entries that its delete has seen are gone, as they also are if the whole log is.
async fn pass(kv: &KvService, keyspace: &str, batch: &[Job]) -> Vec<bool> {
    let is_gone = |status: &Status| matches!(problem_of(status).detail, Some(Detail::UnknownKeyspace(_)));
    match log::ids(Rows::ForNode { kv, keyspace }, None, Bytes::new(), 1).await {
        Ok((ids, next)) if ids.is_empty() && next.is_empty() => return vec![true; batch.len()],
        Err(status) if is_gone(&status) => return vec![true; batch.len()],
        // The index has other replicas than the keys' entries, so a failure says nothing about those.
        _ => {}
    }
    let mut done = Vec::new();
    for jobs in batch.chunks(PASSES_MAX) {
        let mut removals = Vec::new();
        for (deleted, _) in jobs {
            removals.push(remove_seen(kv, deleted));
        }
        for result in futures::future::join_all(removals).await {
            done.push(result.is_ok() || result.is_err_and(|status| is_gone(&status)));
        }
    }
    done
}

async fn remove_seen(kv: &KvService, deleted: &DeletedKey) -> Result<(), Status> {
    let DeletedKey { keyspace, key, deletion } = deleted;
    let rows = Rows::ForNode { kv, keyspace };
    let mut before = Bytes::new();
    loop {
        let (ids, next) = log::ids(rows, Some(key), before, LISTED).await?;
        if !ids.is_empty() {
            let Outcome::Inspected(found) =
                log::for_node(kv, keyspace.clone(), key.clone(), Operation::Inspect).await?
            else {
                return Err(unexpected());
            };
            if found.copies.iter().all(|(_, copy)| copy.is_err()) {
                return Err(Status::unavailable("no replica of the key answers"));
            }
            for id in ids {
                if let Some(entry) = log::stored(rows, id, Some(key.clone())).await?
                    && entry.ends_with(deletion, &found.joined)
                {
                    log::remove(rows, &entry).await?;
                }
            }
        }
        if next.is_empty() {
            return Ok(());
        }
        before = next;
    }
}
