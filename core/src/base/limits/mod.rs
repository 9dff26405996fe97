//! Size limits, and the order that must hold between them (R12).
//!
//! ```text
//!   value ≤ client limit per key ≤ three sides of a network partition ≤ record ≤ message ≤ frame
//! ```
//!
//! Client writes are rejected well before replication would be, because the writes accepted on each side of a
//! network partition must fit in one record after it heals. `node/frames` handles oversized messages. The
//! server checks the limits of storage and of peer links against these constants.

/// Longest key in bytes, with its sort key.
pub const KEY_BYTES_MAX: usize = 256;
/// Largest value that a client may put, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Largest stored result of a merge, in bytes. A union may be larger than any value that was put.
pub const MERGED_BYTES_MAX: usize = 4 << 20;
/// Largest total size of a key's values after a client put, counting identical values once. A put that
/// reduces the total is accepted even above this.
pub const CLIENT_STATE_BYTES_MAX: usize = 16 << 20;
/// How many sides of a network partition can each reach [`CLIENT_STATE_BYTES_MAX`] and still merge into one
/// record.
pub const SIDES_MAX: usize = 3;
/// Largest record, head and body together. A replica merges incoming states up to this size.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// Largest peer message: a maximal record and its key, plus other records in the same batch.
pub const MESSAGE_BYTES_MAX: usize = 68 << 20;
/// Largest peer frame: a maximal message plus framing.
pub const FRAME_BYTES_MAX: usize = 72 << 20;
/// The space reserved for a record's head, enough for the metadata of thousands of siblings.
const HEAD_BYTES: usize = 16 << 20;

const _: () = {
    assert!(VALUE_BYTES_MAX <= MERGED_BYTES_MAX && MERGED_BYTES_MAX <= CLIENT_STATE_BYTES_MAX);
    assert!(SIDES_MAX * CLIENT_STATE_BYTES_MAX + HEAD_BYTES <= RECORD_BYTES_MAX);
    // A repair message or a page of hints is full at a quarter of a megabyte, but its last record may exceed
    // that.
    assert!(RECORD_BYTES_MAX + (1 << 20) + 2 * KEY_BYTES_MAX <= MESSAGE_BYTES_MAX);
    assert!(MESSAGE_BYTES_MAX + (1 << 20) <= FRAME_BYTES_MAX);
};

#[cfg(test)]
mod limits_test;
