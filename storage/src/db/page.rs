//! Paginated range scans.
//!
//! A page holds folded records up to a limit on records or bytes, the key at which the next page starts, and
//! the spans that could not be read. Pacing is up to the caller.

use std::ops::Bound;

use bytes::Bytes;

use super::Db;
use super::scan::{DbIterator, fold_for_page};
use crate::error::Error;
use crate::loan::{Borrower, Loan, PageBudget};
use crate::record::Record;
use crate::reread::PageReads;

/// The range and limits of one page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// The start of the range, inclusive.
    pub from: Bytes,
    /// The end of the range, exclusive.
    pub to: Bytes,
    /// Maximum number of records.
    pub records_max: usize,
    /// Size limit. The record that reaches it is the last in the page.
    pub bytes_max: usize,
    /// Whether to return only heads, with empty bodies.
    pub heads_only: bool,
    /// Whether to scan in descending key order.
    pub backwards: bool,
    /// Whether to also return keys in a damaged range that have fragments newer than the damage, in the state
    /// that [`Db::excise`] will leave them in. Applies only to forward scans.
    pub above_damage: bool,
}

/// One page of a range scan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// The records, in scan order.
    pub entries: Vec<(Bytes, Record)>,
    /// The next page's `from`, or its `to` in a backward scan. `None` at the end of the range.
    pub next: Option<Bytes>,
    /// Half-open ranges in which some records were unreadable. Readable records within them are still in
    /// `entries`.
    pub damaged: Vec<(Bytes, Bytes)>,
    /// The number of the most recently found damage, including this page's. Pass it to [`Db::excise`] after
    /// rewriting the page's range.
    pub damage_seen: u64,
}

impl Db {
    /// Reads a page of folded records. May wait for the disk. Damaged keys are reported as ranges, never
    /// silently omitted.
    pub fn page(&self, request: &PageRequest) -> Result<Page, Error> {
        self.read_page(request, None)
    }

    /// Like [`Db::page`], but passes each record to `borrower` by reference and returns a page without
    /// entries. This is cheaper for callers that copy the records anyway. Only pages that are lent repeatedly
    /// use the block cache.
    pub fn lend_page(&self, request: &PageRequest, borrower: Borrower) -> Result<Page, Error> {
        let mut page = self.read_page(request, Some(borrower))?;
        // A backward page is collected first, and lent afterwards.
        page.entries
            .drain(..)
            .for_each(|(key, record)| borrower(&key, &record.head, &record.body, &record.body));
        Ok(page)
    }

    fn read_page(&self, request: &PageRequest, borrower: Option<Borrower>) -> Result<Page, Error> {
        let edge = if request.backwards { &request.to } else { &request.from };
        let reads = borrower.is_some().then(|| self.inner.rereads.begin(edge));
        let page = if request.backwards {
            self.page_backwards(request, reads.as_ref())
        } else {
            self.page_forwards(request, borrower, reads.as_ref())
        }?;
        Ok(Page { damage_seen: self.damage_seen(), ..page })
    }

    fn page_forwards(
        &self,
        request: &PageRequest,
        mut borrower: Option<Borrower>,
        reads: Option<&PageReads>,
    ) -> Result<Page, Error> {
        let range = (Bound::Included(request.from.to_vec()), Bound::Excluded(request.to.to_vec()));
        let (mut page, mut walk) = (Page::default(), DbIterator::new(self.inner.clone(), range, reads));
        walk.merged.above_damage = request.above_damage;
        let (budget, heads_only) =
            (&mut PageBudget { records: request.records_max, bytes: request.bytes_max }, request.heads_only);
        while let Some(item) =
            walk.next(|inner, key, parts| fold_for_page(key, parts, inner.fold.as_ref(), heads_only, reads))
        {
            match item {
                // Damaged ranges alone may fill a page, but the next page must still make progress.
                Ok((key, _)) if budget.is_exhausted() && key > request.from => {
                    page.next = Some(key);
                    break;
                }
                Ok((key, record)) => {
                    budget.consume(key.len() + record.head.len() + record.body.len());
                    match &mut borrower {
                        Some(borrower) => {
                            borrower(&key, &record.head, &record.body, &record.body);
                            walk.merged.lend(&mut Loan { borrower: *borrower, heads_only, budget })?;
                        }
                        None => page.entries.push((key, record)),
                    }
                }
                Err(error) => match error.unreadable_keys() {
                    Some(keys) if budget.records == 0 && keys.from > request.from => {
                        page.next = Some(keys.from);
                        break;
                    }
                    Some(keys) => {
                        budget.consume(0);
                        page.damaged.push((keys.from, keys.to));
                    }
                    None => return Err(error),
                },
            }
        }
        Ok(page)
    }
}
