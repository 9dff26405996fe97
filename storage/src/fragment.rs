//! Fragments, and their reduction.
//!
//! A fragment is one stored put, merge operand or remove (tombstone) of a key. `reduce` turns a key's
//! fragments into the fewest equivalent ones, for memtables, flushes, compactions and exports.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::compress;
use crate::error::Error;
use crate::key_span::KeySpan;
use crate::limits::{BODY_BYTES_MAX, HEAD_BYTES_MAX};
use crate::record::{Fold, Record, Winner};
use crate::table::{Table, ValueFrame};

/// How a fragment affects older fragments. The numbers are stored on disk and must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// A complete state, which shadows all older fragments.
    Put = 1,
    /// A merge operand, which is folded with older fragments.
    Merge = 2,
    /// A tombstone, which shadows all older fragments and has no state.
    Remove = 3,
}

impl Kind {
    pub(crate) fn from_bits(bits: u8) -> Option<Kind> {
        match bits {
            1 => Some(Kind::Put),
            2 => Some(Kind::Merge),
            3 => Some(Kind::Remove),
            _ => None,
        }
    }
}

/// A body in its stored form. It is compressed at most once, when it is first written whole.
#[derive(Debug, Clone, Default)]
pub(crate) struct Body {
    pub(crate) stored: Bytes,
    pub(crate) raw_len: u32,
    pub(crate) zstd: bool,
    /// Whether the log holds only a delta. Such a body stays raw, in its own buffer, until it leaves the memtable.
    pub(crate) from_delta: bool,
}

impl Body {
    pub(crate) fn raw(bytes: Bytes) -> Body {
        Body { raw_len: bytes.len() as u32, stored: bytes, zstd: false, from_delta: false }
    }

    pub(crate) fn of_delta(raw: Bytes) -> Body {
        Body { from_delta: true, ..Body::raw(raw) }
    }

    /// Returns the uncompressed body, or `None` if decompression fails.
    pub(crate) fn load(&self) -> Option<Bytes> {
        if !self.zstd {
            return Some(self.stored.clone());
        }
        compress::decompress(&self.stored, self.raw_len as usize).map(Bytes::from)
    }
}

/// A body in memory, or a pointer to one in a table.
#[derive(Clone)]
pub(crate) enum Value {
    Held(Body),
    At(Arc<Table>, ValueFrame),
}

#[derive(Clone)]
pub(crate) struct Fragment {
    pub(crate) kind: Kind,
    pub(crate) head: Bytes,
    pub(crate) value: Value,
}

/// The fragments of one key, newest first. Nearly every key has only one, which needs no allocation.
pub(crate) type Fragments = SmallVec<Fragment, 1>;

impl Fragment {
    pub(crate) fn remove() -> Fragment {
        Fragment { kind: Kind::Remove, head: Bytes::new(), value: Value::Held(Body::default()) }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.kind != Kind::Merge
    }

    /// Returns the size of the body if a replay must rebuild it from a delta, and otherwise 0.
    pub(crate) fn rebuilt_bytes(&self) -> usize {
        match &self.value {
            Value::Held(body) if body.from_delta => body.stored.len(),
            _ => 0,
        }
    }

    /// Converts the fragment to a record, loading its body like [`Fragment::load_body`].
    #[inline]
    pub(crate) fn into_record(self, key: &[u8]) -> Result<Record, Error> {
        let body = match self.value {
            Value::Held(Body { stored, zstd: false, .. }) => stored,
            _ => self.load_body(key)?,
        };
        Ok(Record { head: self.head, body })
    }

    /// Reads the body from wherever it is; may wait for the disk.
    pub(crate) fn load_body(&self, key: &[u8]) -> Result<Bytes, Error> {
        match &self.value {
            Value::Held(body) => body.load().ok_or_else(|| damaged_in_memory(key)),
            Value::At(table, frame) => {
                table.read_value(key, frame)?.load().ok_or_else(|| table.damaged_value(key, frame))
            }
        }
    }
}

/// Returns the error for an in-memory body that fails to decompress.
fn damaged_in_memory(key: &[u8]) -> Error {
    Error::Corruption {
        file: "(memory)".into(),
        offset: 0,
        what: "a body does not decompress".into(),
        keys: Some(Box::new(KeySpan::of_key(key))),
    }
}

/// The result of reducing a key's fragments.
pub(crate) struct Reduced {
    /// Newest first.
    pub(crate) fragments: Fragments,
    /// Whether the fold failed, so that the fragments were kept separate.
    pub(crate) fold_failed: bool,
}

/// Returns the fragment that supersedes all others, if [`Fold::wins`] can determine it from their heads.
/// `fragments` must be newest first and contain no remove.
pub(crate) fn winner<'a>(
    key: &[u8],
    mut fragments: impl Iterator<Item = &'a Fragment>,
    fold: &dyn Fold,
) -> Option<&'a Fragment> {
    let newest = fragments.next()?;
    fragments.try_fold(newest, |best, older| {
        Some(match fold.wins(key, &best.head, &older.head)? {
            Winner::Newer => best,
            Winner::Older => older,
        })
    })
}

/// Reduces `fragments`, given newest first, to the fewest equivalent fragments.
///
/// `bottom` means that no older data of this key exists, so removes are dropped and a single merge becomes a
/// put. `pack` converts a body that was folded, or logged as a delta, to its stored form.
pub(crate) fn reduce(
    key: &[u8],
    fragments: Fragments,
    bottom: bool,
    fold: &dyn Fold,
    pack: &mut dyn FnMut(Bytes) -> Body,
) -> Result<Reduced, Error> {
    let mut reduced = combine(key, fragments, bottom, fold, pack)?;
    for fragment in &mut reduced.fragments {
        if let Value::Held(body) = &mut fragment.value
            && body.from_delta
        {
            *body = pack(body.stored.clone());
        }
    }
    Ok(reduced)
}

/// Like [`reduce`], but packs only a folded body. This is for fragments that stay in the memtable.
pub(crate) fn combine(
    key: &[u8],
    mut fragments: Fragments,
    bottom: bool,
    fold: &dyn Fold,
    pack: &mut dyn FnMut(Bytes) -> Body,
) -> Result<Reduced, Error> {
    if let Some(complete) = fragments.iter().position(Fragment::is_complete) {
        fragments.truncate(complete + 1);
    }
    let hides_older = bottom || fragments.last().is_some_and(Fragment::is_complete);
    let removed = fragments.last().is_some_and(|last| last.kind == Kind::Remove);
    let parts = fragments.len() - usize::from(removed);
    if parts == 0 {
        let fragments = if bottom { Fragments::new() } else { fragments };
        return Ok(Reduced { fragments, fold_failed: false });
    }
    let whole_kind = if hides_older { Kind::Put } else { Kind::Merge };
    if parts == 1 {
        fragments.truncate(1);
        fragments[0].kind = whole_kind;
        return Ok(Reduced { fragments, fold_failed: false });
    }
    if let Some(winner) = winner(key, fragments[..parts].iter(), fold) {
        // Keep the winner's body in its stored form.
        let whole = Fragment { kind: whole_kind, ..winner.clone() };
        return Ok(Reduced { fragments: [whole].into(), fold_failed: false });
    }
    let mut records = Vec::with_capacity(parts);
    for part in &fragments[..parts] {
        match (part.load_body(key), &part.value) {
            (Ok(body), _) => records.push(Record { head: part.head.clone(), body }),
            // There is no block to mark as damaged. Keep the fragments separate, so that a read of the key
            // reports the error.
            (Err(_), Value::Held(_)) => return Ok(unfolded(fragments, parts, bottom)),
            (Err(error), Value::At(..)) => return Err(error),
        }
    }
    match fold.fold(key, &records) {
        // A record beyond the format's limits could be written, but never read again.
        Ok(Record { head, body }) if head.len() <= HEAD_BYTES_MAX && body.len() <= BODY_BYTES_MAX => {
            let folded = Fragment { kind: whole_kind, head, value: Value::Held(pack(body)) };
            Ok(Reduced { fragments: [folded].into(), fold_failed: false })
        }
        Ok(_) | Err(_) => Ok(unfolded(fragments, parts, bottom)),
    }
}

/// Keeps the fragments separate after a failed fold. A trailing remove is kept too, unless this is the
/// bottom.
fn unfolded(mut fragments: Fragments, parts: usize, bottom: bool) -> Reduced {
    if bottom {
        fragments.truncate(parts);
    }
    Reduced { fragments, fold_failed: true }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::FoldError;

    /// Concatenates heads, oldest first. Fails if a head is `!`, and exceeds the body limit if one is `*`.
    struct Concat;

    impl Fold for Concat {
        fn fold(&self, _key: &[u8], newest_first: &[Record]) -> Result<Record, FoldError> {
            let head: Vec<u8> = newest_first.iter().rev().flat_map(|record| record.head.to_vec()).collect();
            if head.contains(&b'!') {
                return Err(FoldError("refused".into()));
            }
            let body_bytes = if head.contains(&b'*') { BODY_BYTES_MAX + 1 } else { 0 };
            Ok(Record { head: head.into(), body: vec![0; body_bytes].into() })
        }
    }

    /// Fragments newest first: `p` put, `m` merge, `r` remove, each with a head.
    fn check(fragments: &str, bottom: bool, expected: &str) {
        let parse = |word: &str| {
            let kind = match &word[..1] {
                "p" => Kind::Put,
                "m" => Kind::Merge,
                _ => return Fragment::remove(),
            };
            Fragment { kind, head: Bytes::from(word[1..].to_owned()), value: Value::Held(Body::default()) }
        };
        let parts = fragments.split_whitespace().map(parse).collect();
        let reduced = reduce(b"k", parts, bottom, &Concat, &mut Body::raw).expect("all bodies are held");
        let show = |part: &Fragment| {
            let kind = ["", "p", "m", "r"][part.kind as usize];
            format!("{kind}{}", String::from_utf8_lossy(&part.head))
        };
        let shown: Vec<String> = reduced.fragments.iter().map(show).collect();
        assert_eq!(shown.join(" "), expected, "{fragments}, bottom {bottom}");
        assert_eq!(reduced.fold_failed, fragments.contains(['!', '*']) && shown.len() > 1);
    }

    #[test]
    fn fragments_reduce_to_the_fewest_that_mean_the_same() {
        for (fragments, inside, at_the_bottom) in [
            ("pa", "pa", "pa"),
            ("ma", "ma", "pa"),
            ("r", "r", ""),
            ("pb pa", "pb", "pb"),
            ("pb r ma", "pb", "pb"),
            ("mb ma", "mab", "pab"),
            ("mb pa", "pab", "pab"),
            ("mc mb pa mx", "pabc", "pabc"),
            ("ma r", "pa", "pa"),
            ("mb ma r px", "pab", "pab"),
            ("r pa ma", "r", ""),
            ("m! ma", "m! ma", "m! ma"),
            ("m! pa", "m! pa", "m! pa"),
            ("m! ma r", "m! ma r", "m! ma"),
            ("m* ma", "m* ma", "m* ma"),
        ] {
            check(fragments, false, inside);
            check(fragments, true, at_the_bottom);
        }
    }
}
