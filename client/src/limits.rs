//! Size limits of keys and values. The client checks them itself, so that an oversized request is never sent.

use crate::error::Error;
use bytes::Bytes;
use merganser_primitives::key;

/// Maximum length of a key in bytes, including its sort key.
pub const KEY_BYTES_MAX: usize = 256;
/// Maximum size of a value in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// A node's limit on a request, less room for the fields that each attempt sets.
pub(crate) const REQUEST_BYTES_MAX: usize = (2 << 20) - 1024;

/// Rejects an empty or oversized key.
pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    match key::size_bytes(key) {
        0 => Err(Error::InvalidArgument { field: "key".into(), reason: "it is empty".into() }),
        1..=KEY_BYTES_MAX => Ok(()),
        size => Err(Error::TooLarge {
            what: "key".into(),
            size_bytes: size as u64,
            limit_bytes: KEY_BYTES_MAX as u64,
        }),
    }
}

/// Rejects an oversized value or operation. `what` names it in the error.
pub(crate) fn check_size(what: &str, bytes: &Bytes) -> Result<(), Error> {
    if bytes.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(Error::TooLarge {
        what: what.into(),
        size_bytes: bytes.len() as u64,
        limit_bytes: VALUE_BYTES_MAX as u64,
    })
}
