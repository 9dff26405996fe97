//! Size limits of requests and replies. Limits on keys and values are in core.

use merganser_core::base::id::AT_LEAST_MAX;
use merganser_core::model::catalog::KEYSPACES_MAX;
use merganser_core::model::request::SCAN_PAGE_BYTES_MAX;
use merganser_proto::lists::ENTRIES_MAX;

/// Maximum size of one request. It admits a put with the largest value, base and context. A slightly oversized
/// value fits too, so that core can refuse it with a specific error.
pub(crate) const CALL_BYTES_MAX: usize = (2 << 20) + (128 << 10);
/// Maximum size of a request to rewrite a document. It admits three of the largest siblings, and their resolution.
pub(crate) const REWRITE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a batch of writes.
pub(crate) const BATCH_BYTES_MAX: usize = 64 << 20;
/// Maximum size of one reply, which is the default limit of client libraries. Larger replies need
/// `GetStream`.
pub(crate) const REPLY_BYTES_MAX: usize = 4 << 20;
// An encoded item is at most a third larger than core's estimate.
const _: () =
    assert!(SCAN_PAGE_BYTES_MAX + SCAN_PAGE_BYTES_MAX / 3 <= REPLY_BYTES_MAX, "a whole page is one reply");
/// What a `PipelineReply` adds to a reply: its id, a tag and a length.
pub(crate) const PIPELINE_ENVELOPE_BYTES: usize = 11 + 1 + 4;
/// Maximum size of a batch reply, for a client that declares a limit above [`REPLY_BYTES_MAX`].
pub(crate) const BATCH_REPLY_BYTES_MAX: usize = 64 << 20;
/// Maximum number of items in a batch.
pub(crate) const BATCH_ITEMS_MAX: usize = 1000;
const _: () = assert!(BATCH_ITEMS_MAX * (1 + AT_LEAST_MAX) <= ENTRIES_MAX, "the largest batch is decoded");
const _: () = assert!(KEYSPACES_MAX <= ENTRIES_MAX, "a request can name every keyspace");
/// Bytes of a value in one frame of `GetStream`.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
