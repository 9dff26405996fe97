//! Replaces the large item of a watch's reply with a delta (docs/decisions/lattices.md).
//!
//! One thread owns the bases and does all hashing and encoding, because services may share the event loop's thread.
//!
//! A delta covers the encoded item, so siblings, contexts and the answers to queries need no rules of their own.
//! Clients keep the bytes as they arrived, because protobuf libraries may encode one message differently. The node
//! still reads the whole key for each watcher.

use super::watch_bases::Bases;
use bytes::Bytes;
use merganser_proto::v1::{ItemDelta, ScanItem, WatchReply};
use prost::Message as _;
use std::sync::OnceLock;
use tokio::sync::{mpsc, oneshot};

/// Smaller items are sent as they are.
const ITEM_BYTES_MIN: usize = 4_000;
/// The memory for the items that watchers hold.
pub(crate) const WATCH_BASE_BYTES_MAX: usize = 64 << 20;
/// While this many items wait for the thread, further ones are sent as they are.
const JOBS_MAX: usize = 4_096;

struct Job {
    keyspace: String,
    item: ScanItem,
    base: Bytes,
    reply: oneshot::Sender<ItemDelta>,
}

/// The queue of the thread, which starts with the first job and ends when this is dropped.
#[derive(Default)]
pub(super) struct WatchDeltas {
    jobs: OnceLock<mpsc::Sender<Job>>,
}

impl WatchDeltas {
    /// Compresses the reply for a watcher of one key, who holds the item with the token `base`.
    pub(super) async fn compress(&self, keyspace: String, base: Bytes, reply: &mut WatchReply) {
        let [item] = &reply.items[..] else { return };
        if item.encoded_len() < ITEM_BYTES_MIN {
            return;
        }
        let (sender, delta) = oneshot::channel();
        let job = Job { keyspace, item: item.clone(), base, reply: sender };
        if self.jobs.get_or_init(start).try_send(job).is_err() {
            return;
        }
        if let Ok(delta) = delta.await {
            reply.items.clear();
            reply.item_delta = Some(delta);
        }
    }
}

fn start() -> mpsc::Sender<Job> {
    let (sender, mut jobs) = mpsc::channel::<Job>(JOBS_MAX);
    // If the thread cannot start, the queue is closed, and all items are sent as they are.
    let _ = std::thread::Builder::new().name("watch-deltas".into()).spawn(move || {
        let mut bases = Bases::new(WATCH_BASE_BYTES_MAX);
        while let Some(Job { keyspace, item, base, reply }) = jobs.blocking_recv() {
            if !reply.is_closed() {
                let _ = reply.send(bases.deliver(&keyspace, &item, &base));
            }
        }
    });
    sender
}
