//! Memtable keys that store a prefix inline, next to the pointer to the full key.
//!
//! A tree lookup compares about twenty keys, and each comparison through a pointer can miss the CPU cache.
//! The inline prefix decides most comparisons, and the order is the same as that of the full keys.

use std::borrow::Borrow;
use std::cmp::Ordering;

use bytes::Bytes;

/// Length of the inline prefix.
pub(crate) const PREFIX_BYTES: usize = 16;

/// A key with a precomputed prefix. It lets borrowed and owned keys be compared.
pub(crate) trait PrefixedKey {
    /// Returns the prefix as a number that preserves key order.
    fn prefix(&self) -> u128;
    /// Returns the full key.
    fn bytes(&self) -> &[u8];
}

impl Ord for dyn PrefixedKey + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.prefix().cmp(&other.prefix()).then_with(|| self.bytes().cmp(other.bytes()))
    }
}

impl PartialOrd for dyn PrefixedKey + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn PrefixedKey + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn PrefixedKey + '_ {}

/// An owned key in a map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MapKey {
    // The derived ordering compares this field first.
    prefix: u128,
    bytes: Bytes,
}

impl MapKey {
    pub(crate) fn new(bytes: Bytes) -> MapKey {
        MapKey { prefix: prefix(&bytes), bytes }
    }

    /// Returns the full key.
    pub(crate) fn key(&self) -> &Bytes {
        &self.bytes
    }
}

impl PrefixedKey for MapKey {
    fn prefix(&self) -> u128 {
        self.prefix
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl<'a> Borrow<dyn PrefixedKey + 'a> for MapKey {
    fn borrow(&self) -> &(dyn PrefixedKey + 'a) {
        self
    }
}

/// A borrowed key for lookups.
pub(crate) struct LookupKey<'a> {
    prefix: u128,
    bytes: &'a [u8],
}

impl<'a> LookupKey<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> LookupKey<'a> {
        LookupKey { prefix: prefix(bytes), bytes }
    }
}

impl PrefixedKey for LookupKey<'_> {
    fn prefix(&self) -> u128 {
        self.prefix
    }

    fn bytes(&self) -> &[u8] {
        self.bytes
    }
}

/// Returns a key's prefix, padded with zeros. Ties are broken by comparing the full keys.
fn prefix(bytes: &[u8]) -> u128 {
    let mut padded = [0; PREFIX_BYTES];
    let len = bytes.len().min(PREFIX_BYTES);
    padded[..len].copy_from_slice(&bytes[..len]);
    u128::from_be_bytes(padded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_the_bytes() {
        let long = b"sixteen bytes are compared first";
        let mut keys: Vec<Vec<u8>> =
            [&b""[..], b"\0", b"\0\0", b"a", b"a\0", b"a\0b", b"ab", b"\xff", b"\xff\xff"]
                .map(<[u8]>::to_vec)
                .to_vec();
        keys.extend((14..20).map(|len| long[..len].to_vec()));
        keys.extend((14..20).map(|len| [&long[..len], b"\0"].concat()));
        for a in &keys {
            for b in &keys {
                let (held, sought) = (MapKey::new(a.clone().into()), LookupKey::new(b));
                assert_eq!(held.cmp(&MapKey::new(b.clone().into())), a.cmp(b), "{a:?} {b:?}");
                let (held, sought): (&dyn PrefixedKey, &dyn PrefixedKey) = (&held, &sought);
                assert_eq!(held.cmp(sought), a.cmp(b), "{a:?} {b:?}");
            }
        }
    }
}
