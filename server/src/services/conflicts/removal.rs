//! Removes the entries of deleted keys from the conflict log, in the background.
//!
//! The log serves no entry of a key without a value anyway. Removal keeps the entries from returning when the key is
//! created again, and frees their values. A key without entries costs one scan of an empty partition.

use super::log::{self, Rows};
use crate::node::inbox::DeletedKey;
use crate::services::kv::KvService;
use crate::services::messages::problem::problem_of;
use bytes::Bytes;
use futures::StreamExt;
use merganser_proto::v1::problem::Detail;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// The most keys that wait for their first pass, and the most that wait for a further one.
pub(crate) const QUEUED_MAX: usize = 32_768;
/// The most keys whose entries are read at a time.
const PASSES_MAX: usize = 128;
/// The pauses before the further passes over a key. The first outlasts a write to the log.
const PAUSES: [Duration; 3] = [Duration::from_secs(5), Duration::from_secs(60), Duration::from_secs(600)];
/// The number of rows that are listed at once.
const LISTED: u32 = 256;

/// Handles deleted keys until the node stops.
pub(crate) async fn run(kv: Arc<KvService>, keys: mpsc::Receiver<DeletedKey>) {
    let waiting = Arc::new(Semaphore::new(QUEUED_MAX));
    let (kv, waiting) = (&kv, &waiting);
    let first_pass = |deleted: DeletedKey| async move {
        // A reader of the replaced conflict may still be logging its resolution.
        if pass(kv, &deleted).await && deleted.deletion.replaced.len() == 1 {
            return;
        }
        let Ok(permit) = Arc::clone(waiting).try_acquire_owned() else {
            return kv.shared.metrics.conflict_log_removals_missed.add(1);
        };
        let kv = Arc::clone(kv);
        tokio::spawn(async move {
            let _permit = permit;
            further_passes(&kv, &deleted).await;
        });
    };
    ReceiverStream::new(keys).for_each_concurrent(PASSES_MAX, first_pass).await;
}

async fn further_passes(kv: &KvService, deleted: &DeletedKey) {
    let mut stopping = kv.shared.stopping.clone();
    for pause in PAUSES {
        if tokio::time::timeout(pause, stopping.wait_for(|stopping| *stopping)).await.is_ok() {
            break;
        }
        // The future is large, and most of the time is spent waiting.
        if Box::pin(pass(kv, deleted)).await {
            return;
        }
    }
    kv.shared.metrics.conflict_log_removals_missed.add(1);
}

/// Returns whether the entries that a delete has seen are gone, as they also are if the whole log is.
async fn pass(kv: &KvService, deleted: &DeletedKey) -> bool {
    let Err(status) = remove_seen(kv, deleted).await else { return true };
    matches!(problem_of(&status).detail, Some(Detail::UnknownKeyspace(_)))
}

async fn remove_seen(
    kv: &KvService,
    DeletedKey { keyspace, key, deletion }: &DeletedKey,
) -> Result<(), Status> {
    let rows = Rows::ForNode { kv, keyspace };
    let mut before = Bytes::new();
    loop {
        let (ids, next) = log::ids(rows, Some(key), before, LISTED).await?;
        for id in ids {
            if let Some(entry) = log::stored(rows, id, Some(key.clone())).await?
                && entry.ends_with(deletion)
            {
                log::remove(rows, &entry).await?;
            }
        }
        if next.is_empty() {
            return Ok(());
        }
        before = next;
    }
}
