//! `Kv.Rewrite`, which needs only CPU time and so never reaches the event loop.
//!
//! A rewrite is a call of its own, and not a field of the put, for three reasons:
//!
//! - The client knows the bytes that it puts, so retries and bases work as for any put.
//! - It needs no state, so it serves every policy, and siblings too.
//! - A node that lacks it refuses the call, whereas it would ignore a field and store the lossy encoding.
//!
//! That costs an update one more round trip, unless the stored text equals the client's encoding. The Rust client
//! links the same code, and makes no call.

use crate::node::resolve::patch::rejection;
use crate::services::messages::problem;
use crate::services::plugin_config::not_now;
use merganser_core::base::limits::VALUE_BYTES_MAX;
use merganser_json_edit::{Error, Omitted, Source};
use merganser_proto::v1::problem::Detail;
use merganser_proto::v1::{InvalidValue, RewriteReply, RewriteRequest};
use prost::Message;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

/// A request up to this size takes less time than handing it to another thread.
const INLINE_BYTES_MAX: usize = 1 << 10;
/// The size of all requests that run or wait.
const QUEUE_BYTES_MAX: usize = 256 << 20;

/// Limits the threads and the memory of large rewrites.
pub(super) struct Rewrites {
    threads: Arc<Semaphore>,
    queue_bytes: Semaphore,
}

impl Rewrites {
    pub(super) fn new(threads: usize) -> Rewrites {
        Rewrites { threads: Arc::new(Semaphore::new(threads)), queue_bytes: Semaphore::new(QUEUE_BYTES_MAX) }
    }

    pub(super) async fn run(&self, request: RewriteRequest) -> Result<RewriteReply, Status> {
        let size = request.encoded_len();
        let result = if size <= INLINE_BYTES_MAX {
            rewrite(&request)
        } else {
            let queued = self.queue_bytes.try_acquire_many(size as u32);
            let _queued = queued.map_err(|_| not_now("too many documents are being rewritten"))?;
            let thread = Arc::clone(&self.threads).acquire_owned().await;
            let running = tokio::task::spawn_blocking(move || {
                let _thread = thread;
                rewrite(&request)
            });
            running.await.map_err(|_| Status::internal("the thread of this call failed"))?
        };
        match result {
            Ok(value) if value.len() > VALUE_BYTES_MAX => {
                Err(problem::too_large("value", value.len() as u64, VALUE_BYTES_MAX as u64))
            }
            Ok(value) => Ok(RewriteReply { value: value.into() }),
            Err(error) => {
                let (kind, reason) = rejection(&error);
                let detail = Detail::InvalidValue(InvalidValue { kind, reason: reason.clone() });
                Err(problem::status(problem::new(Code::InvalidArgument, reason, Some(detail))))
            }
        }
    }
}

fn rewrite(request: &RewriteRequest) -> Result<Vec<u8>, Error> {
    let sources =
        request.sources.iter().map(|source| Source { stored: &source.stored, encoded: &source.encoded });
    let omitted = Omitted { fields: &request.omitted_fields, objects: &request.omitted_objects };
    merganser_json_edit::rewrite(&Vec::from_iter(sources), &request.edited, omitted)
}
