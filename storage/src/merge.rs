//! The merging iterator, which combines sorted sources (memtables and runs, newest first) into one.
//!
//! It yields each key once, with its unfolded fragments newest first, and a *gap* for each span that a source
//! could not read. Within a gap it yields only keys whose state does not depend on the unreadable data, as
//! point lookups do, unless `above_damage` is set. Each source applies the range bounds itself.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Error;
use crate::fragment::{Fragment, Fragments};
use crate::key_span::KeySpan;
use crate::loan::{Loan, precedes};
use crate::memtable::{Group, Memtable};

/// A span of keys that a source could not read.
pub(crate) struct Gap {
    pub(crate) keys: KeySpan,
    pub(crate) error: Error,
}

/// An item of a source: a key with its fragments, or a gap.
pub(crate) enum SourceItem {
    Group(Group),
    Gap(Gap),
}

impl SourceItem {
    fn position(&self) -> &Bytes {
        match self {
            SourceItem::Group((key, _)) => key,
            SourceItem::Gap(gap) => &gap.keys.from,
        }
    }

    fn is_gap(&self) -> bool {
        matches!(self, SourceItem::Gap(_))
    }
}

/// A sorted input. It yields keys in strictly increasing order, each with its fragments newest first, and no
/// key inside a gap.
pub(crate) trait Source: Send {
    fn next(&mut self) -> Result<Option<SourceItem>, Error>;

    /// Lends the records before `limit` that `next` would return, and advances past them. May stop at any
    /// key.
    fn lend(&mut self, _limit: Option<&[u8]>, _loan: &mut Loan) -> Result<(), Error> {
        Ok(())
    }

    /// Returns true if `is_excised` is false for every key.
    fn is_intact(&self) -> bool {
        true
    }

    /// Returns whether this source's data for a key was excised, which also shadows all older data.
    fn is_excised(&self, _key: &[u8]) -> Result<bool, Error> {
        Ok(false)
    }

    /// Returns whether the source may hold a key that lies in one of its gaps.
    fn may_hold(&self, _key: &[u8]) -> Result<bool, Error> {
        Ok(true)
    }
}

struct Input {
    source: Box<dyn Source>,
    next: Option<SourceItem>,
    /// The most recently reported gap.
    gap: Option<KeySpan>,
}

/// An iterator that merges several sources.
pub(crate) struct MergingIterator {
    inputs: Vec<Input>,
    started: bool,
    /// True while no source has an excised span or has reported a gap.
    is_intact: bool,
    /// Whether to treat gaps as excised, which yields the keys as [`crate::Db::excise`] will leave them.
    pub(crate) above_damage: bool,
}

impl MergingIterator {
    /// Creates an iterator over `sources`, which must be ordered newest first.
    pub(crate) fn new(sources: Vec<Box<dyn Source>>) -> MergingIterator {
        let is_intact = sources.iter().all(|source| source.is_intact());
        let inputs = sources.into_iter().map(|source| Input { source, next: None, gap: None }).collect();
        MergingIterator { inputs, started: false, is_intact, above_damage: false }
    }

    pub(crate) fn next(&mut self) -> Result<Option<SourceItem>, Error> {
        if !self.started {
            for input in &mut self.inputs {
                input.next = input.source.next()?;
            }
            self.started = true;
        }
        loop {
            // There are few runs, so a linear search is faster than a heap. A gap sorts before a key.
            let ahead =
                self.inputs.iter().enumerate().filter_map(|(at, input)| Some((input.next.as_ref()?, at)));
            let first = ahead.min_by_key(|(found, _)| (&found.position()[..], !found.is_gap()));
            let Some((_, at)) = first else { return Ok(None) };
            let mut found = self.inputs[at].advance()?.expect("the input has a peeked item");
            match &mut found {
                SourceItem::Gap(gap) => {
                    (self.inputs[at].gap, self.is_intact) = (Some(gap.keys.clone()), false)
                }
                SourceItem::Group((key, fragments)) => {
                    if !self.collect_fragments(key, at, fragments)? {
                        continue;
                    }
                }
            }
            return Ok(Some(found));
        }
    }

    /// Lends the next keys for as long as each is in only one source. Use [`MergingIterator::next`] for the
    /// key after them.
    pub(crate) fn lend(&mut self, loan: &mut Loan) -> Result<(), Error> {
        while self.is_intact {
            let mut ahead = self.inputs.iter_mut().filter(|input| input.next.is_some());
            let Some(mut first) = ahead.next() else { break };
            let mut limit = None;
            for mut other in ahead {
                if other.position() < first.position() {
                    std::mem::swap(&mut first, &mut other);
                }
                limit = Input::position(other).filter(|position| precedes(position, limit)).or(limit);
            }
            let Some(SourceItem::Group((key, fragments))) = &first.next else { break };
            if !(precedes(key, limit) && loan.lend_fragments(key, fragments)) {
                break;
            }
            first.source.lend(limit, loan)?;
            first.advance()?;
        }
        Ok(())
    }

    /// Adds the key's older fragments to `fragments`, which came from input `first`, and advances every
    /// source past the key. Returns false if the key's state depends on a gap.
    #[inline]
    fn collect_fragments(
        &mut self,
        key: &[u8],
        first: usize,
        fragments: &mut Fragments,
    ) -> Result<bool, Error> {
        let (mut is_complete, mut is_known) = (false, true);
        for (at, input) in self.inputs.iter_mut().enumerate() {
            let has_key =
                at > first && matches!(&input.next, Some(SourceItem::Group((next, _))) if next == key);
            let older = if has_key { input.advance()? } else { None };
            if is_complete || !is_known {
                continue;
            }
            let is_in_gap = input.gap.as_ref().is_some_and(|gap| gap.contains(key));
            if (!self.is_intact && input.source.is_excised(key)?)
                || (is_in_gap && self.above_damage && input.source.may_hold(key)?)
            {
                if at <= first {
                    fragments.clear();
                }
                fragments.push(Fragment::remove());
            } else if is_in_gap {
                is_known = !input.source.may_hold(key)?;
                continue;
            } else if let Some(SourceItem::Group((_, older))) = older {
                fragments.extend(older);
            } else if at < first {
                continue;
            }
            is_complete = fragments.last().is_some_and(Fragment::is_complete);
        }
        Ok(is_known)
    }
}

impl Input {
    fn position(&self) -> Option<&[u8]> {
        self.next.as_ref().map(|found| &found.position()[..])
    }

    /// Returns the peeked item and peeks the next one.
    #[inline]
    fn advance(&mut self) -> Result<Option<SourceItem>, Error> {
        let following = self.source.next()?;
        debug_assert!(
            match (&self.next, &following) {
                (Some(SourceItem::Group((key, _))), Some(following)) => following.position() > key,
                _ => true,
            },
            "sources are sorted"
        );
        Ok(std::mem::replace(&mut self.next, following))
    }
}

/// A memtable as a source. It is read in batches, so that the writer is blocked only briefly.
pub(crate) struct MemtableSource {
    memtable: Arc<Memtable>,
    from: Bound<Vec<u8>>,
    to: Bound<Vec<u8>>,
    page: VecDeque<Group>,
    page_keys: usize,
}

const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 512;
/// Maximum bytes lent per lock acquisition, since the writer is blocked meanwhile.
const LOAN_BYTES_MAX: usize = 128 << 10;

impl MemtableSource {
    pub(crate) fn new(memtable: Arc<Memtable>, from: Bound<Vec<u8>>, to: Bound<Vec<u8>>) -> MemtableSource {
        MemtableSource { memtable, from, to, page: VecDeque::new(), page_keys: PAGE_KEYS_MIN }
    }

    fn next_page(&mut self) {
        let from = self.from.as_ref().map(Vec::as_slice);
        let to = self.to.as_ref().map(Vec::as_slice);
        self.page = self.memtable.page(from, to, self.page_keys).into();
        self.page_keys = (self.page_keys * 2).min(PAGE_KEYS_MAX);
        if let Some((last, _)) = self.page.back() {
            self.from = Bound::Excluded(last.to_vec());
        }
    }
}

impl Source for MemtableSource {
    fn next(&mut self) -> Result<Option<SourceItem>, Error> {
        if self.page.is_empty() {
            self.next_page();
        }
        Ok(self.page.pop_front().map(SourceItem::Group))
    }

    fn lend(&mut self, limit: Option<&[u8]>, loan: &mut Loan) -> Result<(), Error> {
        while let Some((key, fragments)) = self.page.front() {
            if !(precedes(key, limit) && loan.lend_fragments(key, fragments)) {
                return Ok(());
            }
            self.page.pop_front();
        }
        loop {
            let (from, to) = (self.from.as_ref().map(Vec::as_slice), self.to.as_ref().map(Vec::as_slice));
            let pause_at = loan.budget.bytes.saturating_sub(LOAN_BYTES_MAX);
            let last = self.memtable.lend(from, to, |key, alone| {
                loan.budget.bytes > pause_at
                    && precedes(key, limit)
                    && loan.lend_fragments(key, std::slice::from_ref(alone))
            });
            let Some(last) = last else { return Ok(()) };
            self.from = Bound::Excluded(last.to_vec());
            if loan.budget.bytes > pause_at {
                return Ok(());
            }
        }
    }
}

/// Returns whether a key is before a range that starts at `from`.
pub(crate) fn is_before(key: &[u8], from: &Bound<Vec<u8>>) -> bool {
    match from {
        Bound::Included(first) => key < first.as_slice(),
        Bound::Excluded(first) => key <= first.as_slice(),
        Bound::Unbounded => false,
    }
}

/// Returns whether a key is after a range that ends at `to`.
pub(crate) fn is_after(key: &[u8], to: &Bound<Vec<u8>>) -> bool {
    match to {
        Bound::Included(last) => key > last.as_slice(),
        Bound::Excluded(last) => key >= last.as_slice(),
        Bound::Unbounded => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fragment::{Body, Kind, Value};

    struct Listed(VecDeque<SourceItem>);

    impl Source for Listed {
        fn next(&mut self) -> Result<Option<SourceItem>, Error> {
            Ok(self.0.pop_front())
        }

        fn may_hold(&self, key: &[u8]) -> Result<bool, Error> {
            Ok(!key.ends_with(b"x"))
        }
    }

    /// `key=head` is a merge, `key:head` a put, `from-to` a gap.
    fn listed(rows: &'static str) -> Box<dyn Source> {
        let found = |row: &'static str| {
            if let Some((from, to)) = row.split_once('-') {
                let keys = KeySpan { from: Bytes::from(from), to: Bytes::from(to) };
                return SourceItem::Gap(Gap { keys, error: Error::Overloaded });
            }
            let (kind, dividing) = if row.contains(':') { (Kind::Put, ':') } else { (Kind::Merge, '=') };
            let (key, head) = row.split_once(dividing).expect("a key and a head");
            let value = Value::Held(Body::default());
            SourceItem::Group((Bytes::from(key), [Fragment { kind, head: Bytes::from(head), value }].into()))
        };
        Box::new(Listed(rows.split_whitespace().map(found).collect()))
    }

    fn check(sources: &[&'static str], expected: &str) {
        let mut merged = MergingIterator::new(sources.iter().map(|rows| listed(rows)).collect());
        let mut seen = Vec::new();
        while let Some(found) = merged.next().expect("no source fails") {
            seen.push(match found {
                SourceItem::Gap(gap) => {
                    format!("{:?}-{:?}", gap.keys.from, gap.keys.to).replace(['b', '"'], "")
                }
                SourceItem::Group((key, fragments)) => {
                    let heads: Vec<_> =
                        fragments.iter().map(|part| String::from_utf8_lossy(&part.head)).collect();
                    format!("{}={}", String::from_utf8_lossy(&key), heads.join(","))
                }
            });
        }
        assert_eq!(seen.join(" "), expected);
    }

    #[test]
    fn each_key_comes_once_with_the_newest_fragment_first() {
        check(&["k=new m=new", "", "a=old k=old"], "a=old k=new,old m=new");
        check(&["k:new", "a:old k:old"], "a=old k=new");
    }

    #[test]
    fn a_gap_yields_only_keys_that_do_not_depend_on_it() {
        // The keys: a put above the gap, a merge above it, a key below it, one below it that the filter
        // excludes, and one after it.
        check(&["k:new l=new", "c-p", "m:old nx:old p:old"], "c-p k=new nx=old p=old");
        check(&["c-d d-e e=1", "c:old d:old"], "c-d d-e e=1");
    }
}
