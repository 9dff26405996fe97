//! Ordered walks over a range.
//!
//! In: bounds. Out: an iterator of folded records, or of heads, and of errors that say which keys could not be
//! read; what is behind those follows. Tables are pinned when the walk begins, so a
//! flush or compaction meanwhile takes nothing away. Deliberately absent: a snapshot in time of memtables
//! (one record per key is kept there), and which walks may use the cache (`reread`).

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::read::{fold_heads_alone, fold_loaded, visible};
use super::{Inner, KeyRange};
use crate::error::Error;
use crate::fragment::Fragments;
use crate::memtable::Group;
use crate::merge::{Found, Merged};
use crate::record::{Fold, Record};
use crate::reread::PageReads;

/// Walks keys with their folded records. After an error with [`Error::hidden_keys`] the walk goes on behind those
/// keys; keys among them are given too where their state is known all the same. Any other error ends the walk.
pub struct Scan(Walk);

/// Walks keys with their folded heads; on errors it does as [`Scan`].
pub struct ScanHeads(Walk);

pub(super) struct Walk {
    inner: Arc<Inner>,
    pub(super) merged: Merged,
    over: bool,
}

impl Walk {
    pub(super) fn new(inner: Arc<Inner>, (from, to): KeyRange, reads: Option<&PageReads>) -> Walk {
        let merged = if is_empty(&from, &to) {
            Merged::new(Vec::new())
        } else {
            inner.shape().walk(&from, &to, reads)
        };
        Walk { inner, merged, over: false }
    }

    /// The next key for which `make` gives something.
    pub(super) fn next<T>(
        &mut self,
        make: impl Fn(&Inner, &[u8], Fragments) -> Result<Option<T>, Error>,
    ) -> Option<Result<(Bytes, T), Error>> {
        while !self.over {
            let made = self.inner.check_usable().and_then(|()| match self.merged.next()? {
                Some(Found::Group((key, fragments))) => Ok(Some((make(&self.inner, &key, fragments)?, key))),
                Some(Found::Gap(gap)) => Err(gap.error),
                None => Ok(None),
            });
            match made {
                Ok(Some((Some(item), key))) => return Some(Ok((key, item))),
                Ok(Some((None, _))) => {}
                Ok(None) => self.over = true,
                Err(error) => {
                    self.over = error.hidden_keys().is_none();
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

fn is_empty(from: &Bound<Vec<u8>>, to: &Bound<Vec<u8>>) -> bool {
    match (from, to) {
        (Bound::Included(a), Bound::Included(b)) => a > b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => a >= b,
        _ => false,
    }
}

impl Scan {
    pub(super) fn new(inner: Arc<Inner>, range: KeyRange) -> Scan {
        Scan(Walk::new(inner, range, None))
    }
}

impl Iterator for Scan {
    type Item = Result<(Bytes, Record), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next(|inner, key, parts| fold_loaded(key, parts, inner.fold.as_ref(), None))
    }
}

impl ScanHeads {
    pub(super) fn new(inner: Arc<Inner>, range: KeyRange) -> ScanHeads {
        ScanHeads(Walk::new(inner, range, None))
    }
}

impl Iterator for ScanHeads {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next(|inner, key, parts| fold_head(key, parts, inner.fold.as_ref()))
    }
}

/// Loads bodies only where the heads alone do not tell.
fn fold_head(key: &[u8], parts: Fragments, fold: &dyn Fold) -> Result<Option<Bytes>, Error> {
    match fold_heads_alone(key, &parts, fold) {
        Some(head) => Ok(head),
        None => Ok(fold_loaded(key, parts, fold, None)?.map(|record| record.head)),
    }
}

/// The record that a page tells of a key.
pub(super) fn fold_for_page(
    key: &[u8],
    parts: Fragments,
    fold: &dyn Fold,
    heads_only: bool,
    reads: Option<&PageReads>,
) -> Result<Option<Record>, Error> {
    match heads_only {
        true => Ok(fold_head(key, parts, fold)?.map(|head| Record { head, body: Bytes::new() })),
        false => fold_loaded(key, parts, fold, reads),
    }
}

/// The keys of a short range that are not removed, with their fragments. No body is loaded; errors are those of [`Scan`].
pub(super) fn unfolded(
    inner: Arc<Inner>,
    range: KeyRange,
    reads: Option<&PageReads>,
) -> Vec<Result<Group, Error>> {
    let mut walk = Walk::new(inner, range, reads);
    let is_there = |parts: &Fragments| visible(parts).next().is_some();
    std::iter::from_fn(|| walk.next(|_, _, parts| Ok(Some(parts).filter(is_there)))).collect()
}
