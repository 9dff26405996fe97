//! The opaque causal context of a key.
//!
//! The server creates and signs contexts. The client only stores the bytes and sends them back; it never
//! inspects or constructs a context.

use crate::revision::Revision;
use bytes::Bytes;
use merganser_proto::v1;
use std::{fmt, sync::Arc};

/// A causal context: records which versions of a key a read or write has seen. Pass it to the next write of
/// the same key.
///
/// In a keyspace with a three-way plugin, it also holds the [base](Context::base) of that write. Comparisons
/// ignore the base.
#[derive(Clone, Default)]
pub struct Context {
    token: Bytes,
    details: Option<Arc<Details>>,
}

/// What came with a context, in the few replies that have more than the token.
#[derive(Default)]
pub(crate) struct Details {
    pub(crate) base: Option<Bytes>,
    /// Whether nodes ask for a base that they lack, so that a put need not include it at first.
    pub(crate) base_on_demand: bool,
    /// This and the next fields are here because programs may destructure `Written` and `Error::Changed`, which
    /// therefore cannot gain a field.
    pub(crate) merge: Option<v1::WriteMerge>,
    pub(crate) revision: Option<Revision>,
    pub(crate) answer: Option<v1::QueryAnswer>,
    pub(crate) missed_read_quorum: bool,
    /// For a query, when the queried state expires. 0 means never.
    pub(crate) expires_at_ms: u64,
    /// For a failed condition, whether no earlier attempt of the write took effect.
    pub(crate) is_conclusive: bool,
}

impl Context {
    pub(crate) fn new(token: Bytes, details: Details) -> Context {
        let has_details = details.base.is_some()
            || details.merge.is_some()
            || details.revision.is_some()
            || details.answer.is_some()
            || details.missed_read_quorum
            || details.expires_at_ms != 0
            || details.is_conclusive;
        Context { token, details: has_details.then(|| Arc::new(details)) }
    }

    /// Restores a context that was saved with [`Context::as_bytes`]. The cluster rejects bytes that it did
    /// not issue, with [`crate::Error::InvalidContext`], unless [a base](Context::with_base) stands in for them.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Context {
        Context { token: bytes.into(), details: None }
    }

    /// Returns the encoded context, for example to save it in a file.
    pub fn as_bytes(&self) -> &[u8] {
        &self.token
    }

    /// Returns the value that was read or put with this context, if the keyspace merges against it. Save it
    /// beside [`Context::as_bytes`], because nodes keep only the recent values of a key.
    pub fn base(&self) -> Option<&Bytes> {
        self.details()?.base.as_ref()
    }

    /// Restores a saved [`Context::base`]. Puts and patches with the returned context supply it to the node.
    ///
    /// In a keyspace that merges at write, [`crate::Keyspace::put`] then succeeds even if the context is no longer
    /// valid, as after a restore. If you have only the base, use `Context::default().with_base(base)`.
    #[must_use]
    pub fn with_base(self, base: impl Into<Bytes>) -> Context {
        Context::new(self.token, Details { base: Some(base.into()), ..Details::default() })
    }

    pub(crate) fn details(&self) -> Option<&Details> {
        self.details.as_deref()
    }

    /// Returns whether the context covers no versions.
    pub fn is_empty(&self) -> bool {
        self.token.is_empty()
    }

    pub(crate) fn to_wire(&self) -> Bytes {
        self.token.clone()
    }
}

impl PartialEq for Context {
    fn eq(&self, other: &Context) -> bool {
        self.token == other.token
    }
}

impl Eq for Context {}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Context({} bytes)", self.token.len())
    }
}
