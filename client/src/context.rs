//! The opaque causal context of a key.
//!
//! The server creates and signs contexts. The client only stores the bytes and sends them back; it never
//! inspects or constructs a context.

use bytes::Bytes;
use std::fmt;

/// A causal context: records which versions of a key a read or write has seen. Pass it to the next write of
/// the same key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Context(Bytes);

impl Context {
    /// Restores a context that was saved with [`Context::as_bytes`]. The cluster rejects bytes that it did
    /// not issue, with [`crate::Error::InvalidContext`].
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Context {
        Context(bytes.into())
    }

    /// Returns the encoded context, for example to save it in a file.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether the context covers no versions.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn to_wire(&self) -> Bytes {
        self.0.clone()
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context({} bytes)", self.0.len())
    }
}
