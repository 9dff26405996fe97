//! How large things may be, each bound beside the one that has to hold it (R12).
//!
//! ```text
//!   value ≤ a client's part of a key ≤ three sides of a partition ≤ record ≤ message ≤ frame
//! ```
//!
//! Clients are refused long before replicas are: what both sides of a partition took is one record once they meet.
//! Absent: what becomes of a message that is too large (`node/frames`); the bounds of
//! storage and of the links, which the server holds against these.

/// Longest key in bytes, with its sort key.
pub const KEY_BYTES_MAX: usize = 256;
/// Largest value that a client may put, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// Largest stored result of a merge, in bytes (research: a union may exceed what was put).
pub const MERGED_BYTES_MAX: usize = 4 << 20;
/// What the values of one key may come to after a client's put, byte-equal ones counted once. A put that makes it less is taken.
pub const CLIENT_STATE_BYTES_MAX: usize = 16 << 20;
/// Sides of a partition of which each may take so much, and that still become one record.
pub const SIDES_MAX: usize = 3;
/// Head and body of a key's record. Whatever comes in is taken in up to this.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// A message between nodes: a record, its key, and others beside it.
pub const MESSAGE_BYTES_MAX: usize = 68 << 20;
/// A frame between nodes: a message, and what tells its end.
pub const FRAME_BYTES_MAX: usize = 72 << 20;
/// What a record's head may come to beside its values: thousands of siblings with all that is said of each.
const HEAD_BYTES: usize = 16 << 20;

const _: () = {
    assert!(VALUE_BYTES_MAX <= MERGED_BYTES_MAX && MERGED_BYTES_MAX <= CLIENT_STATE_BYTES_MAX);
    assert!(SIDES_MAX * CLIENT_STATE_BYTES_MAX + HEAD_BYTES <= RECORD_BYTES_MAX);
    // Messages of repair are full at a quarter of a megabyte, and the last record may go beyond; so may a page of hints.
    assert!(RECORD_BYTES_MAX + (1 << 20) + 2 * KEY_BYTES_MAX <= MESSAGE_BYTES_MAX);
    assert!(MESSAGE_BYTES_MAX + (1 << 20) <= FRAME_BYTES_MAX);
};

#[cfg(test)]
mod limits_test;
