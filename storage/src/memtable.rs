//! The newest part of the data, in memory and ordered.
//!
//! In: operations as the log has them, in log order, from one writer. Out: fragments of a key, newest first,
//! and ordered walks. Keys and small values are slices of the log frame they were written with, so an insert
//! allocates nothing of its own. Deliberately absent: durability (the log) and snapshots of single keys in
//! time: one record per key, newer operations replace or stack.

use std::cmp::Reverse;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::collections::btree_map::{self as map, BTreeMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard};
use xxhash_rust::xxh3::xxh3_64;

use crate::fragment::{Body, Fragment, Fragments, Kind, Value, reduce};
use crate::map_key::{FIRST_BYTES, MapKey, Placed, Sought};
use crate::record::{Fold, Winner};

const SHARDS: usize = 16;
/// What a map entry costs beside the frame bytes, as measured: nodes of a tree to which keys come in no order are two thirds
/// full, and the allocator rounds up.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<(MapKey, Entry)>() * 2;
/// Stacks of this height are folded while inserting, so that a hot key's reads stay cheap.
const STACK_MAX: usize = 32;
/// See [`touch`].
const TOUCHED_AT_ONCE: usize = 16;

/// Heads up to this length are offered to be folded at once.
const SMALL_HEAD_BYTES_MAX: usize = 64;

/// One key's stack. `older` is empty for nearly all keys and then allocates nothing.
struct Entry {
    newest: Fragment,
    /// Oldest first, so that a push is cheap.
    older: Vec<Fragment>,
}

impl Entry {
    fn fragments(&self) -> Fragments {
        let mut fragments = Fragments::from_buf([self.newest.clone()]);
        if !self.older.is_empty() {
            fragments.extend(self.older.iter().rev().cloned());
        }
        fragments
    }
}

pub(crate) type Group = (Bytes, Fragments);

/// An ordered map in shards, so that readers rarely meet the writer.
pub(crate) struct Memtable {
    shards: [RwLock<BTreeMap<MapKey, Entry>>; SHARDS],
    bytes: AtomicUsize,
    /// The log whose operations are in here.
    pub(crate) log_number: u64,
    /// Sequence of the first write that may be in here.
    pub(crate) sequence_first: u64,
}

impl Memtable {
    pub(crate) fn new(log_number: u64, sequence_first: u64) -> Memtable {
        Memtable {
            shards: std::array::from_fn(|_| RwLock::default()),
            bytes: AtomicUsize::new(0),
            log_number,
            sequence_first,
        }
    }

    /// Keys that begin alike share a shard. A walk over them merges nothing, where each comparison would have to follow two pointers.
    fn shard(&self, key: &[u8]) -> &RwLock<BTreeMap<MapKey, Entry>> {
        &self.shards[xxh3_64(&key[..key.len().min(FIRST_BYTES)]) as usize % SHARDS]
    }

    /// Memory held, estimated from above: frames stay while any of their entries does.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn keys(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shards.iter().all(|shard| shard.read().is_empty())
    }

    /// Charges a log frame that entries point into.
    pub(crate) fn charge(&self, frame_bytes: usize) {
        self.bytes.fetch_add(frame_bytes, Ordering::Relaxed);
    }

    /// `pack` turns a folded body into a stored one.
    pub(crate) fn insert(
        &self,
        key: Bytes,
        fragment: Fragment,
        fold: &dyn Fold,
        pack: &mut dyn FnMut(Bytes) -> Body,
    ) {
        let mut shard = self.shard(&key).write();
        let entry = match shard.entry(MapKey::new(key.clone())) {
            map::Entry::Vacant(place) => {
                self.charge(ENTRY_OVERHEAD_BYTES);
                place.insert(Entry { newest: fragment, older: Vec::new() });
                return;
            }
            map::Entry::Occupied(place) => place.into_mut(),
        };
        if fragment.is_complete() {
            *entry = Entry { newest: fragment, older: Vec::new() };
            return;
        }
        if let (Some(newer), Some(older)) = (small_head(&fragment), small_head(&entry.newest))
            && let Some(head) = fold.fold_at_once(&key, newer, older)
        {
            // The older one's kind stays: what a put and a merge make is complete.
            entry.newest.head = head;
            return;
        }
        if entry.newest.kind != Kind::Remove
            && let Some(winner) = fold.wins(&key, &fragment.head, &entry.newest.head)
        {
            // As above: the kind stays.
            if winner == Winner::Newer {
                entry.newest = Fragment { kind: entry.newest.kind, ..fragment };
            }
            return;
        }
        self.charge(ENTRY_OVERHEAD_BYTES);
        let previous = std::mem::replace(&mut entry.newest, fragment);
        entry.older.push(previous);
        if entry.older.len() % STACK_MAX == 0 {
            self.charge(shrink(&key, entry, fold, pack));
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Fragments {
        let shard = self.shard(key).read();
        shard.get(&Sought::new(key) as &dyn Placed).map(Entry::fragments).unwrap_or_default()
    }

    /// The key before `to` that `n` keys from `from` on lie behind, itself counted; `None` if there are fewer. Writers wait, so `n` is small.
    pub(crate) fn nth_before(&self, from: &[u8], to: &[u8], n: usize) -> Option<Bytes> {
        if from >= to {
            return None;
        }
        let shards: Vec<RwLockReadGuard<'_, BTreeMap<MapKey, Entry>>> =
            self.shards.iter().map(|shard| shard.read()).collect();
        let (from, to) = (Bound::Included(Sought::new(from)), Bound::Excluded(Sought::new(to)));
        let bounds = (placed(&from), placed(&to));
        let mut walks: Vec<Backwards<'_>> =
            shards.iter().map(|shard| shard.range::<dyn Placed, _>(bounds).rev().peekable()).collect();
        let mut nth = None;
        for _ in 0..n {
            let last =
                walks.iter_mut().enumerate().filter_map(|(i, walk)| Some((walk.peek()?.0, i))).max()?;
            nth = walks[last.1].next();
        }
        nth.map(|(key, _)| key.key().clone())
    }

    /// Up to `max` keys after `from`, in order. Writers wait meanwhile, so `max` is small; it is not 0.
    pub(crate) fn page(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, max: usize) -> Vec<Group> {
        let mut page = Vec::new();
        self.walk(from, to, |key, entry| {
            page.reserve_exact(max - page.len());
            page.push((key.clone(), entry.fragments()));
            page.len() < max
        });
        page
    }

    /// Offers the keys after `from`, until one has several fragments or is not taken; the last one taken. Writers wait meanwhile.
    pub(crate) fn lend(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        mut takes: impl FnMut(&[u8], &Fragment) -> bool,
    ) -> Option<Bytes> {
        self.walk(from, to, |key, entry| entry.older.is_empty() && takes(key, &entry.newest))
    }

    /// Visits a range in order while `goes_on` says so; the last key of which it did.
    fn walk(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        mut goes_on: impl FnMut(&Bytes, &Entry) -> bool,
    ) -> Option<Bytes> {
        if range_is_empty(from, to) {
            return None;
        }
        let beginning = first_bytes(from).filter(|first| first_bytes(to) == Some(first));
        let (from, to) = (from.map(Sought::new), to.map(Sought::new));
        let bounds = (placed(&from), placed(&to));
        if let Some(beginning) = beginning {
            let shard = self.shard(beginning).read();
            let (mut entries, mut last) = (shard.range::<dyn Placed, _>(bounds), None);
            loop {
                let batch: [_; TOUCHED_AT_ONCE] = std::array::from_fn(|_| entries.next());
                touch(&batch);
                for next in batch {
                    match next {
                        Some((key, entry)) if goes_on(key.key(), entry) => last = Some(key.key()),
                        _ => return last.cloned(),
                    }
                }
            }
        }
        let shards: Vec<RwLockReadGuard<'_, BTreeMap<MapKey, Entry>>> =
            self.shards.iter().map(|shard| shard.read()).collect();
        let mut walks: Vec<_> = shards.iter().map(|shard| shard.range::<dyn Placed, _>(bounds)).collect();
        // Keys lie in the shards in no order: a heap finds the next one with fewer comparisons than a look at all.
        let mut ahead = BinaryHeap::with_capacity(walks.len());
        for (shard, walk) in walks.iter_mut().enumerate() {
            ahead.extend(walk.next().map(|first| Reverse((Ahead(first), shard))));
        }
        let mut last = None;
        while let Some(mut least) = ahead.peek_mut() {
            let Reverse((Ahead((key, entry)), shard)) = &mut *least;
            if !goes_on(key.key(), entry) {
                break;
            }
            last = Some(key.key());
            match walks[*shard].next() {
                Some(next) => (*key, *entry) = next,
                None => drop(PeekMut::pop(least)),
            }
        }
        last.cloned()
    }
}

/// Keys and heads lie all over the log's frames. A walk that reads a few bytes of many waits for memory once, and not once for each.
#[inline]
fn touch(entries: &[Option<(&MapKey, &Entry)>]) {
    let bytes = entries.iter().flatten().flat_map(|(key, entry)| {
        let head = &entry.newest.head;
        [key.key().first(), head.get(head.len() / 2), head.last()]
    });
    std::hint::black_box(bytes.flatten().fold(0, |sum, byte| sum ^ byte));
}

/// The bytes of a bound that choose a shard, if it has so many. All keys between two bounds that agree in them lie in that shard.
fn first_bytes(bound: Bound<&[u8]>) -> Option<&[u8]> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => key.get(..FIRST_BYTES),
        Bound::Unbounded => None,
    }
}

/// An entry by its key.
struct Ahead<'a>((&'a MapKey, &'a Entry));

impl Ord for Ahead<'_> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.0.cmp(other.0.0)
    }
}

impl PartialOrd for Ahead<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ahead<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ahead<'_> {}

/// The same keys in reverse.
type Backwards<'a> = std::iter::Peekable<std::iter::Rev<map::Range<'a, MapKey, Entry>>>;

fn placed<'a>(bound: &'a Bound<Sought<'_>>) -> Bound<&'a (dyn Placed + 'a)> {
    bound.as_ref().map(|key| key as &dyn Placed)
}

/// The head of a fragment that is small, has no body and is state.
fn small_head(fragment: &Fragment) -> Option<&Bytes> {
    let Value::Held(body) = &fragment.value else { return None };
    let small = body.raw_len == 0 && fragment.head.len() <= SMALL_HEAD_BYTES_MAX;
    (small && fragment.kind != Kind::Remove).then_some(&fragment.head)
}

/// `BTreeMap::range` panics on ranges that end before they start; bounds come from callers.
fn range_is_empty(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(a), Bound::Included(b)) => a > b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => a >= b,
        _ => false,
    }
}

/// Folds a stack; how many bytes that takes beside the frames, which stay.
fn shrink(key: &Bytes, entry: &mut Entry, fold: &dyn Fold, pack: &mut dyn FnMut(Bytes) -> Body) -> usize {
    // A refusal leaves the stack as it is; it is tried again when the stack has grown as much again.
    let Ok(reduced) = reduce(key, entry.fragments(), false, fold, pack) else { return 0 };
    if reduced.fold_failed {
        return 0;
    }
    let mut fragments = reduced.fragments.into_iter();
    let Some(newest) = fragments.next() else { return 0 };
    debug_assert!(newest.kind != Kind::Remove, "a merge stack never reduces to a remove");
    let body_bytes = match &newest.value {
        Value::Held(body) => body.stored.len(),
        Value::At(..) => 0,
    };
    let bytes = newest.head.len() + body_bytes;
    *entry = Entry { newest, older: fragments.rev().collect() };
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fragment::Body;
    use crate::record::{FoldError, NewestWins, Record};

    fn fragment(kind: Kind, head: &'static str) -> Fragment {
        Fragment { kind, head: Bytes::from(head), value: Value::Held(Body::default()) }
    }

    fn heads(fragments: &[Fragment]) -> Vec<Bytes> {
        fragments.iter().map(|fragment| fragment.head.clone()).collect()
    }

    #[test]
    fn fragments_stack_newest_first_until_a_complete_one_hides_them() {
        let table = Memtable::new(1, 1);
        for (kind, head) in [(Kind::Put, "a"), (Kind::Merge, "b"), (Kind::Merge, "c")] {
            table.insert(Bytes::from("k"), fragment(kind, head), &NewestWins, &mut Body::raw);
        }
        assert_eq!(heads(&table.get(b"k")), ["c", "b", "a"]);
        table.insert(Bytes::from("k"), Fragment::remove(), &NewestWins, &mut Body::raw);
        assert_eq!(table.get(b"k").len(), 1);
        assert!(table.get(b"other").is_empty());
    }

    #[test]
    fn a_tall_stack_is_folded() {
        let table = Memtable::new(1, 1);
        for _ in 0..100 {
            table.insert(Bytes::from("k"), fragment(Kind::Merge, "x"), &NewestWins, &mut Body::raw);
        }
        assert!(table.get(b"k").len() <= STACK_MAX + 1);
    }

    /// Strings heads together at once, but none of the key `apart`.
    struct AtOnce;

    impl Fold for AtOnce {
        fn fold(&self, _key: &[u8], _newest_first: &[Record]) -> Result<Record, FoldError> {
            Err(FoldError("not needed".into()))
        }

        fn fold_at_once(&self, key: &[u8], newer: &Bytes, older: &Bytes) -> Option<Bytes> {
            (key != b"apart").then(|| [&older[..], newer].concat().into())
        }
    }

    #[test]
    fn small_fragments_without_a_body_are_folded_at_once_where_the_caller_can() {
        let table = Memtable::new(1, 1);
        let insert =
            |key: &'static str, fragment| table.insert(Bytes::from(key), fragment, &AtOnce, &mut Body::raw);
        for head in ["a", "b", "c"] {
            insert("counter", fragment(Kind::Merge, head));
            insert("apart", fragment(Kind::Merge, head));
        }
        assert_eq!(heads(&table.get(b"counter")), ["abc"]);
        assert_eq!(table.get(b"counter")[0].kind, Kind::Merge, "what is older in tables still counts");
        assert_eq!(heads(&table.get(b"apart")), ["c", "b", "a"]);
        insert("put", fragment(Kind::Put, "a"));
        insert("put", fragment(Kind::Merge, "b"));
        assert_eq!((heads(&table.get(b"put")), table.get(b"put")[0].kind), (vec!["ab".into()], Kind::Put));
        // A remove is no state, a body is not small.
        insert("put", Fragment::remove());
        insert("put", fragment(Kind::Merge, "c"));
        assert_eq!(heads(&table.get(b"put")), ["c", ""]);
        let body = Value::Held(Body::raw(Bytes::from("body")));
        insert("counter", Fragment { kind: Kind::Merge, head: Bytes::from("d"), value: body });
        assert_eq!(heads(&table.get(b"counter")), ["d", "abc"]);
    }

    #[test]
    fn pages_are_ordered_over_all_shards() {
        let table = Memtable::new(1, 1);
        for n in [5u8, 1, 9, 3, 7] {
            table.insert(Bytes::copy_from_slice(&[n]), fragment(Kind::Put, "h"), &NewestWins, &mut Body::raw);
        }
        let page = table.page(Bound::Excluded(&[1]), Bound::Included(&[7]), 2);
        let keys: Vec<u8> = page.iter().map(|(key, _)| key[0]).collect();
        assert_eq!(keys, [3, 5]);
        assert!(table.page(Bound::Excluded(&[3]), Bound::Excluded(&[3]), 9).is_empty());
    }
}
