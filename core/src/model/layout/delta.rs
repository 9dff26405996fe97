//! Delta encoding of a chosen decree against the layout that it replaces (docs/internals/peer-protocol.md).
//!
//! A layout lists all members, but a decree changes few of them. The delta compares encoded bytes, so it needs
//! no code for any field. Only messages hold deltas: votes, digests and disks use the whole decree.
//!
//! A layout also goes to all members, so without deltas each phase of a change would cost the square of their number.
//! In return, a member that has missed a phase may get the whole metadata from each of the others.

use super::{Decree, Head, Layout};
use crate::base::delta;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::CatalogDigest;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

/// Limits the memory that a malformed delta can take. A larger decree is learned by catching up.
const DECREE_BYTES_MAX: usize = 4 << 20;

/// A decree, encoded for a node that has its base version.
#[derive(Clone, Debug, PartialEq)]
pub struct DecreeDelta {
    /// The version to which the decree applies.
    pub base: Head,
    /// The digest of the whole decree.
    pub(super) digest: CatalogDigest,
    /// The delta from the encoded base layout to the encoded decree.
    pub(super) pieces: Bytes,
}

impl DecreeDelta {
    /// Encodes a decree against the layout of its base version.
    pub(crate) fn new(decree: &Decree, base_layout: &Layout) -> DecreeDelta {
        let (mut old, mut new) = (BytesMut::new(), BytesMut::new());
        base_layout.put(&mut old);
        decree.put(&mut new);
        DecreeDelta { base: decree.base, digest: CatalogDigest::of(&new), pieces: delta::between(&old, &new) }
    }

    /// Restores the decree. Fails unless the result is exactly what the sender encoded.
    pub(crate) fn expand(&self, base_layout: &Layout) -> Result<Arc<Decree>, Malformed> {
        let mut old = BytesMut::new();
        base_layout.put(&mut old);
        let new = delta::apply(&old, &self.pieces, DECREE_BYTES_MAX).ok_or(Malformed("delta"))?;
        if CatalogDigest::of(&new) != self.digest {
            return Err(Malformed("digest of a delta"));
        }
        let mut r = Reader::new(new);
        let decree = Decree::read_on(&mut r, self.base)?;
        r.end("decree")?;
        Ok(decree)
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        self.base.put(b);
        b.put_slice(&self.digest.0);
        b.bytes(&self.pieces);
    }

    pub(crate) fn read(r: &mut Reader) -> Result<DecreeDelta, Malformed> {
        let (base, digest) = (Head::read(r)?, CatalogDigest(r.array("digest")?));
        Ok(DecreeDelta { base, digest, pieces: r.bytes("delta")? })
    }
}
