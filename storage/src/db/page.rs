//! A range in pages, for those who walk all of it a bit at a time.
//!
//! In: a range, bounds on records and bytes. Out: folded records up to whichever bound is met first, where the
//! next page begins, and which keys could not be read. Deliberately absent: pacing, which is the caller's.

use std::ops::Bound;

use bytes::Bytes;

use super::Db;
use super::scan::{Walk, fold_for_page};
use crate::error::Error;
use crate::loan::{Borrower, Loan, Room};
use crate::record::Record;
use crate::reread::PageReads;

/// What of a range is wanted at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// The first key, inclusive.
    pub from: Bytes,
    /// The last key, exclusive.
    pub to: Bytes,
    /// Records at most.
    pub records_max: usize,
    /// Bytes after which the page ends; the record that passes them is the last one in it.
    pub bytes_max: usize,
    /// Leave bodies where they are.
    pub heads_only: bool,
    /// From the last key to the first.
    pub backwards: bool,
    /// In a damaged range, give also the keys whose newer fragments lie above the damage, as [`Db::excise`] will leave them.
    /// Only a page that goes forwards does that.
    pub above_damage: bool,
}

/// Some records of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    /// In the order of their keys, or the other way round.
    pub entries: Vec<(Bytes, Record)>,
    /// Where the next page begins, backwards: ends; `None`: nothing is left.
    pub next: Option<Bytes>,
    /// Half-open ranges in which records could not be read; what could be, also there, is among the entries.
    pub damaged: Vec<(Bytes, Bytes)>,
    /// The number of the damage that was found last, this page's included: what [`Db::excise`] wants to know,
    /// once the page's range was written anew.
    pub damage_seen: u64,
}

impl Db {
    /// Reads a page of a range, folded; may wait for the disk. Damage is told as a range, never as an absence.
    pub fn page(&self, request: &PageRequest) -> Result<Page, Error> {
        self.read_page(request, None)
    }

    /// As [`Db::page`], but `borrower` is shown the records, and the page has no entries. That is cheaper for whoever would copy them.
    /// A page that is lent again soon goes through the cache; no other page does.
    pub fn lend_page(&self, request: &PageRequest, borrower: Borrower) -> Result<Page, Error> {
        let mut page = self.read_page(request, Some(borrower))?;
        // A page that goes backwards is gathered first.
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
        let (mut page, mut walk) = (Page::default(), Walk::new(self.inner.clone(), range, reads));
        walk.merged.above_damage = request.above_damage;
        let (room, heads_only) =
            (&mut Room { records: request.records_max, bytes: request.bytes_max }, request.heads_only);
        while let Some(item) =
            walk.next(|inner, key, parts| fold_for_page(key, parts, inner.fold.as_ref(), heads_only, reads))
        {
            match item {
                // Damage alone may fill a page. The next page begins further on all the same.
                Ok((key, _)) if room.is_used_up() && key > request.from => {
                    page.next = Some(key);
                    break;
                }
                Ok((key, record)) => {
                    room.take(key.len() + record.head.len() + record.body.len());
                    match &mut borrower {
                        Some(borrower) => {
                            borrower(&key, &record.head, &record.body, &record.body);
                            walk.merged.lend(&mut Loan { borrower: *borrower, heads_only, room })?;
                        }
                        None => page.entries.push((key, record)),
                    }
                }
                Err(error) => match error.hidden_keys() {
                    Some(keys) if room.records == 0 && keys.from > request.from => {
                        page.next = Some(keys.from);
                        break;
                    }
                    Some(keys) => {
                        room.take(0);
                        page.damaged.push((keys.from, keys.to));
                    }
                    None => return Err(error),
                },
            }
        }
        Ok(page)
    }
}
