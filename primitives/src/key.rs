//! Composite keys: a partition key and an optional sort key.
//!
//! ```text
//!   partition                         a plain key, without a sort key
//!   partition │ SEPARATOR │ sort key  one entry of a partition, stored in sort key order
//! ```
//!
//! The ring token depends only on the partition key, so the same nodes store all keys of a partition. The
//! separator is eight bytes that cannot occur in UTF-8 text. A binary key that happens to contain them is
//! treated as a composite key, which is harmless.
//!
//! With a separator, all code that takes a key as bytes works for both kinds. A length prefix would need a second key
//! format, and escaping would lengthen numeric keys.

use bytes::{BufMut, Bytes, BytesMut};

/// Separates the partition key from the sort key. Its first byte is invalid in UTF-8 and does not recur in
/// it, so adjacent bytes cannot shift where it is found.
pub const SEPARATOR: [u8; 8] = [0xc1, 0x9d, 0x4e, 0x72, 0xd3, 0x26, 0xb8, 0x15];

/// Builds a key from its parts. With an empty sort key, the result is the partition key. Returns `None` if
/// the partition key is empty or contains the separator.
pub fn joined(partition: &[u8], sort: &[u8]) -> Option<Bytes> {
    if partition.is_empty() || find_separator(partition).is_some() {
        return None;
    }
    let mut key = BytesMut::with_capacity(partition.len() + SEPARATOR.len() + sort.len());
    key.put_slice(partition);
    if !sort.is_empty() {
        key.put_slice(&SEPARATOR);
        key.put_slice(sort);
    }
    Some(key.freeze())
}

/// Splits a key into its partition key and sort key. The sort key is empty if there is none.
pub fn parts(key: &[u8]) -> (&[u8], &[u8]) {
    match find_separator(key) {
        Some(at) => (&key[..at], &key[at + SEPARATOR.len()..]),
        None => (key, &[]),
    }
}

/// Returns the size of a key without its separator.
pub fn size_bytes(key: &[u8]) -> usize {
    let (partition, sort) = parts(key);
    partition.len() + sort.len()
}

fn find_separator(key: &[u8]) -> Option<usize> {
    // Fast path: most keys do not contain the separator's first byte, and `contains` checks sixteen bytes at
    // a time.
    if !key.contains(&SEPARATOR[0]) {
        return None;
    }
    let at = key.windows(SEPARATOR.len()).position(|window| window == SEPARATOR)?;
    // A separator at the very start or end is an ordinary part of the key.
    (at > 0 && at + SEPARATOR.len() < key.len()).then_some(at)
}

/// A half-open range of sort keys within a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SortRange {
    /// The start, inclusive. If empty, the range includes the key without a sort key.
    pub from: Bytes,
    /// The end, exclusive. If empty, the range is unbounded.
    pub to: Bytes,
}

impl SortRange {
    /// Returns the range of sort keys that start with `prefix`.
    pub fn of_prefix(prefix: &[u8]) -> SortRange {
        let to = match prefix.iter().rposition(|byte| *byte != u8::MAX) {
            Some(last) => {
                let mut to = prefix[..=last].to_vec();
                to[last] += 1;
                to.into()
            }
            None => Bytes::new(),
        };
        SortRange { from: Bytes::copy_from_slice(prefix), to }
    }

    /// Returns the range that contains only this sort key.
    pub fn only(sort: &[u8]) -> SortRange {
        SortRange { from: Bytes::copy_from_slice(sort), to: [sort, &[0]].concat().into() }
    }

    /// Returns whether the range contains `from` and no other sort key.
    pub fn is_single(&self) -> bool {
        self.to.strip_suffix(&[0]) == Some(&self.from[..])
    }

    /// Returns the intersection of two ranges.
    #[must_use]
    pub fn and(self, other: SortRange) -> SortRange {
        let to = match (self.to.is_empty(), other.to.is_empty()) {
            (true, _) => other.to,
            (_, true) => self.to,
            _ => self.to.min(other.to),
        };
        let from = self.from.max(other.from);
        // Ranges that do not overlap give an empty range, not a reversed one.
        SortRange { from: if to.is_empty() { from } else { from.min(to.clone()) }, to }
    }

    /// Returns whether the range contains a sort key.
    pub fn holds(&self, sort: &[u8]) -> bool {
        sort >= self.from && (self.to.is_empty() || sort < self.to)
    }

    /// Returns whether the range can contain no sort key.
    pub fn is_empty(&self) -> bool {
        !self.to.is_empty() && self.from >= self.to
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::KeyspaceId;
    use crate::ring::token;

    #[test]
    fn a_key_splits_into_the_parts_it_was_built_from() {
        let odd = [&SEPARATOR[..7], b"x"].concat();
        let rows: [(&[u8], &[u8]); 6] = [
            (b"alice", b"2026-11-30"),
            (b"alice", b""),
            (b"\xc1", &SEPARATOR),
            (&odd, &odd),
            (b"a", &[0xff; 9]),
            (&SEPARATOR[1..], b"\0"),
        ];
        for (partition, sort) in rows {
            let key = joined(partition, sort).expect("a key");
            assert_eq!(parts(&key), (partition, sort), "{key:?}");
            assert_eq!(size_bytes(&key), partition.len() + sort.len());
            assert_eq!(token(KeyspaceId(7), &key), token(KeyspaceId(7), partition));
        }
        assert_eq!(joined(b"", b"x"), None);
        assert_eq!(joined(&[b"a", &SEPARATOR[..], b"b"].concat(), b"x"), None);
    }

    #[test]
    fn a_separator_that_divides_nothing_is_a_part_of_its_key() {
        for key in [SEPARATOR.to_vec(), [b"a", &SEPARATOR[..]].concat(), [&SEPARATOR[..], b"a"].concat()] {
            assert_eq!(parts(&key), (&key[..], &[][..]));
        }
    }
}
