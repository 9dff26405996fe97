//! The size limits of the file formats, which are checked when a write is submitted and again when it is
//! decoded. The product's own limits are tighter.

use crate::error::Error;
use crate::record::Op;

/// Maximum size of a key.
pub const KEY_BYTES_MAX: usize = 32 << 10;
/// Maximum size of a head.
pub const HEAD_BYTES_MAX: usize = 16 << 20;
/// Maximum size of a body.
pub const BODY_BYTES_MAX: usize = 64 << 20;
/// Maximum size of one atomic write.
pub const WRITE_BYTES_MAX: usize = 128 << 20;

/// Checks a write against the limits, and returns its size.
pub(crate) fn check(ops: &[Op]) -> Result<usize, Error> {
    let within = |what, len: usize, max: usize| {
        if len > max { Err(Error::TooLarge { what, len: len as u64, max: max as u64 }) } else { Ok(()) }
    };
    let mut total = 0;
    for op in ops {
        within("key", op.key().len(), KEY_BYTES_MAX)?;
        if let Op::Put { record, .. } | Op::Merge { record, .. } = op {
            within("head", record.head.len(), HEAD_BYTES_MAX)?;
            within("body", record.body.len(), BODY_BYTES_MAX)?;
        }
        total += op.size_bytes() + 16;
        within("write", total, WRITE_BYTES_MAX)?;
    }
    Ok(total)
}
