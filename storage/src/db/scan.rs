//! Range scans: iterators over folded records or heads, in key order.
//!
//! An unreadable span yields an error that names its keys, and the scan continues after it. Tables are pinned
//! when the scan starts, so concurrent flushes and compactions do not affect it. A scan is not a
//! point-in-time snapshot, because memtables keep no old versions of a key.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::read::{fold_heads_alone, fold_loaded, visible};
use super::{Inner, KeyRange};
use crate::error::Error;
use crate::fragment::Fragments;
use crate::memtable::Group;
use crate::merge::{MergingIterator, SourceItem};
use crate::record::{Fold, Record};
use crate::reread::PageReads;

/// An iterator over keys and their folded records. After an error with [`Error::unreadable_keys`], the scan
/// continues, and still yields those keys in the span whose state does not depend on the unreadable data. Any
/// other error ends the scan.
pub struct Scan(DbIterator);

/// An iterator over keys and their folded heads. It handles errors like [`Scan`].
pub struct ScanHeads(DbIterator);

pub(super) struct DbIterator {
    inner: Arc<Inner>,
    pub(super) merged: MergingIterator,
    done: bool,
}

impl DbIterator {
    pub(super) fn new(inner: Arc<Inner>, (from, to): KeyRange, reads: Option<&PageReads>) -> DbIterator {
        let merged = if is_empty(&from, &to) {
            MergingIterator::new(Vec::new())
        } else {
            inner.read_state().iter_range(&from, &to, reads)
        };
        DbIterator { inner, merged, done: false }
    }

    /// Returns the next key for which `make` returns a value.
    pub(super) fn next<T>(
        &mut self,
        make: impl Fn(&Inner, &[u8], Fragments) -> Result<Option<T>, Error>,
    ) -> Option<Result<(Bytes, T), Error>> {
        while !self.done {
            let made = self.inner.check_usable().and_then(|()| match self.merged.next()? {
                Some(SourceItem::Group((key, fragments))) => {
                    Ok(Some((make(&self.inner, &key, fragments)?, key)))
                }
                Some(SourceItem::Gap(gap)) => Err(gap.error),
                None => Ok(None),
            });
            match made {
                Ok(Some((Some(item), key))) => return Some(Ok((key, item))),
                Ok(Some((None, _))) => {}
                Ok(None) => self.done = true,
                Err(error) => {
                    self.done = error.unreadable_keys().is_none();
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
        Scan(DbIterator::new(inner, range, None))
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
        ScanHeads(DbIterator::new(inner, range, None))
    }
}

impl Iterator for ScanHeads {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next(|inner, key, parts| fold_head(key, parts, inner.fold.as_ref()))
    }
}

/// Folds a key's head, loading bodies only if the heads alone are not enough.
fn fold_head(key: &[u8], parts: Fragments, fold: &dyn Fold) -> Result<Option<Bytes>, Error> {
    match fold_heads_alone(key, &parts, fold) {
        Some(head) => Ok(head),
        None => Ok(fold_loaded(key, parts, fold, None)?.map(|record| record.head)),
    }
}

/// Folds a key's fragments into the record that a page returns.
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

/// Collects the live keys of a short range with their fragments, without loading bodies. Errors are as in
/// [`Scan`].
pub(super) fn unfolded(
    inner: Arc<Inner>,
    range: KeyRange,
    reads: Option<&PageReads>,
) -> Vec<Result<Group, Error>> {
    let mut walk = DbIterator::new(inner, range, reads);
    let is_there = |parts: &Fragments| visible(parts).next().is_some();
    std::iter::from_fn(|| walk.next(|_, _, parts| Ok(Some(parts).filter(is_there)))).collect()
}
