//! Delta encoding of a chosen decree against the layout that it replaces (docs/internals/peer-protocol.md).
//!
//! A layout lists all members, but a decree changes few of them. The delta compares encoded bytes, so it needs
//! no code for any field. Only messages hold deltas: votes, digests and disks use the whole decree.

use super::{Decree, Head, Layout};
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::catalog::CatalogDigest;
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The shortest match. A shorter one would save little more than its description takes.
const BLOCK_BYTES: usize = 8;
/// Limits the memory that a malformed delta can take. A larger decree is learned by catching up.
const DECREE_BYTES_MAX: usize = 4 << 20;

/// A decree, encoded for a node that has its base version.
#[derive(Clone, Debug, PartialEq)]
pub struct DecreeDelta {
    /// The version to which the decree applies.
    pub base: Head,
    /// The digest of the whole decree.
    pub(super) digest: CatalogDigest,
    /// Each piece has literal bytes, and then the offset and length of bytes to copy from the base layout.
    pub(super) pieces: Bytes,
}

impl DecreeDelta {
    /// Encodes a decree against the layout of its base version.
    pub(crate) fn new(decree: &Decree, base_layout: &Layout) -> DecreeDelta {
        let (mut old, mut new) = (BytesMut::new(), BytesMut::new());
        base_layout.put(&mut old);
        decree.put(&mut new);
        DecreeDelta { base: decree.base, digest: CatalogDigest::of(&new), pieces: diff(&old, &new) }
    }

    /// Restores the decree. Fails unless the result is exactly what the sender encoded.
    pub(crate) fn expand(&self, base_layout: &Layout) -> Result<Arc<Decree>, Malformed> {
        let mut old = BytesMut::new();
        base_layout.put(&mut old);
        let new = patch(&old, self.pieces.clone())?;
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

/// Returns the pieces that build `new` from `old`. It greedily takes the longest match that begins at a block.
fn diff(old: &[u8], new: &[u8]) -> Bytes {
    let mut offsets: BTreeMap<&[u8], Vec<usize>> = BTreeMap::new();
    for (index, block) in old.chunks(BLOCK_BYTES).enumerate() {
        offsets.entry(block).or_default().push(index * BLOCK_BYTES);
    }
    let mut pieces = BytesMut::new();
    let (mut literal_start, mut at) = (0, 0);
    while let Some(block) = new.get(at..at + BLOCK_BYTES) {
        let (mut offset, mut length) = (0, 0);
        for &candidate in offsets.get(block).into_iter().flatten() {
            let common = old[candidate..].iter().zip(&new[at..]).take_while(|(a, b)| a == b).count();
            if common > length {
                (offset, length) = (candidate, common);
            }
        }
        if length == 0 {
            at += 1;
            continue;
        }
        put_piece(&mut pieces, &new[literal_start..at], offset, length);
        at += length;
        literal_start = at;
    }
    put_piece(&mut pieces, &new[literal_start..], 0, 0);
    pieces.freeze()
}

pub(super) fn put_piece(b: &mut BytesMut, literal: &[u8], offset: usize, length: usize) {
    b.bytes(literal);
    b.varint(offset as u64);
    b.varint(length as u64);
}

/// Reverses [`diff`].
fn patch(old: &[u8], pieces: Bytes) -> Result<Bytes, Malformed> {
    let (mut r, mut new) = (Reader::new(pieces), BytesMut::new());
    while r.remaining() > 0 {
        let literal = r.bytes("delta")?;
        let (offset, length) = (r.varint_u32("delta")? as usize, r.varint_u32("delta")? as usize);
        let copied = old.get(offset..offset.saturating_add(length)).ok_or(Malformed("range of a delta"))?;
        if new.len() + literal.len() + copied.len() > DECREE_BYTES_MAX {
            return Err(Malformed("size of a delta"));
        }
        new.put_slice(&literal);
        new.put_slice(copied);
    }
    Ok(new.freeze())
}
