//! The memtable: the newest writes, sorted in memory.
//!
//! One writer inserts operations in log order. Keys and small values are slices of their WAL frame, so an
//! insert does not copy them. Each key has one entry: a put or remove replaces it, and a merge is stacked on
//! it. No old versions are kept, so there are no snapshots.
//!
//! A removed key would keep the frame of its first write in memory. So once keys are being removed, short keys and
//! small heads are copied after all.

use std::cmp::Reverse;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::collections::btree_map::{self as map, BTreeMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use xxhash_rust::xxh3::xxh3_64;

use crate::fragment::{Body, Fragment, Fragments, Kind, Value, combine};
use crate::map_key::{LookupKey, MapKey, PREFIX_BYTES, PrefixedKey};
use crate::record::{Fold, Winner};

const SHARDS: usize = 16;
/// Measured memory overhead of an entry. With random inserts, B-tree nodes are two thirds full, and the
/// allocator rounds up.
const ENTRY_OVERHEAD_BYTES: usize = size_of::<(MapKey, Entry)>() * 2;
/// A key's merge stack is folded on insert when it reaches this height, so that reads of a hot key stay
/// cheap.
const STACK_MAX: usize = 32;
/// Number of entries that [`prefetch`] loads at once.
const PREFETCH_ENTRIES: usize = 16;

/// Heads up to this length are offered to [`Fold::fold_eagerly`].
const SMALL_HEAD_BYTES_MAX: usize = 64;
/// Longer keys are never copied, because copies do not count towards the memtable's size.
const COPIED_KEY_BYTES_MAX: usize = 64;
/// Copies share buffers of this size, so that they need no allocation each.
const COPY_BUFFER_BYTES: usize = 4 << 10;

/// One key's stack of fragments. `older` is empty for nearly all keys, and then needs no allocation.
struct Entry {
    newest: Fragment,
    /// Oldest first, so that a push is cheap.
    older: Vec<Fragment>,
}

impl Entry {
    fn rebuilt_bytes(&self) -> usize {
        self.newest.rebuilt_bytes() + self.older.iter().map(Fragment::rebuilt_bytes).sum::<usize>()
    }

    fn fragments(&self) -> Fragments {
        let mut fragments = Fragments::from([self.newest.clone()]);
        if !self.older.is_empty() {
            fragments.extend(self.older.iter().rev().cloned());
        }
        fragments
    }
}

pub(crate) type Group = (Bytes, Fragments);

/// A sorted map, sharded so that readers rarely contend with the writer.
pub(crate) struct Memtable {
    shards: [RwLock<BTreeMap<MapKey, Entry>>; SHARDS],
    bytes: AtomicUsize,
    /// The total size of the bodies that were logged as deltas, including replaced ones.
    rebuilt_bytes: AtomicUsize,
    /// The number of removes that replaced a record of this memtable.
    removed: AtomicUsize,
    /// The unused rest of the newest buffer for copies.
    copy_buffer: Mutex<BytesMut>,
    /// The number of the log that holds this memtable's operations.
    pub(crate) log_number: u64,
    /// The sequence number of the first write that this memtable may hold.
    pub(crate) sequence_first: u64,
}

impl Memtable {
    pub(crate) fn new(log_number: u64, sequence_first: u64) -> Memtable {
        Memtable {
            shards: std::array::from_fn(|_| RwLock::default()),
            bytes: AtomicUsize::new(0),
            rebuilt_bytes: AtomicUsize::new(0),
            removed: AtomicUsize::new(0),
            copy_buffer: Mutex::default(),
            log_number,
            sequence_first,
        }
    }

    /// Returns the key's shard. Keys with the same prefix share a shard, so scanning them needs no merge, in
    /// which each comparison would follow two pointers.
    fn shard(&self, key: &[u8]) -> &RwLock<BTreeMap<MapKey, Entry>> {
        &self.shards[xxh3_64(&key[..key.len().min(PREFIX_BYTES)]) as usize % SHARDS]
    }

    /// Returns an upper estimate of the memory used. A WAL frame stays in memory while any entry points into
    /// it.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns how many bytes a replay of this memtable's log would rebuild from deltas.
    pub(crate) fn rebuilt_bytes(&self) -> usize {
        self.rebuilt_bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory of the entries whose keys were both written and removed here.
    pub(crate) fn removed_bytes(&self) -> usize {
        self.removed.load(Ordering::Relaxed) * ENTRY_OVERHEAD_BYTES
    }

    pub(crate) fn keys(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shards.iter().all(|shard| shard.read().is_empty())
    }

    /// Adds to the memory usage, for example for a WAL frame that entries point into.
    pub(crate) fn charge(&self, frame_bytes: usize) {
        self.bytes.fetch_add(frame_bytes, Ordering::Relaxed);
    }

    fn copy(&self, bytes: &[u8]) -> Bytes {
        let mut buffer = self.copy_buffer.lock();
        if buffer.capacity() < bytes.len() {
            *buffer = BytesMut::with_capacity(COPY_BUFFER_BYTES);
        }
        buffer.extend_from_slice(bytes);
        buffer.split().freeze()
    }

    /// Inserts a fragment. `pack` converts a folded body to its stored form.
    pub(crate) fn insert(
        &self,
        key: Bytes,
        mut fragment: Fragment,
        fold: &dyn Fold,
        pack: &mut dyn FnMut(Bytes) -> Body,
    ) {
        // A body that was logged as a delta is not part of its frame, so it is charged here. Only a later such body
        // of its key releases the charge, because it may remain a base after it has left the memtable.
        let rebuilt_bytes = fragment.rebuilt_bytes();
        if rebuilt_bytes > 0 {
            self.charge(rebuilt_bytes);
            self.rebuilt_bytes.fetch_add(rebuilt_bytes, Ordering::Relaxed);
        }
        let release = |bytes: usize| {
            if rebuilt_bytes > 0 {
                self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            }
        };
        let copies = key.len() <= COPIED_KEY_BYTES_MAX && self.removed.load(Ordering::Relaxed) > 0;
        let map_key = MapKey::new(if copies { self.copy(&key) } else { key.clone() });
        let mut shard = self.shard(&key).write();
        let entry = match shard.entry(map_key) {
            map::Entry::Vacant(place) => {
                self.charge(ENTRY_OVERHEAD_BYTES);
                if copies && small_head(&fragment).is_some() {
                    fragment.head = self.copy(&fragment.head);
                }
                place.insert(Entry { newest: fragment, older: Vec::new() });
                return;
            }
            map::Entry::Occupied(place) => place.into_mut(),
        };
        if fragment.kind == Kind::Remove && entry.newest.kind != Kind::Remove {
            self.removed.fetch_add(1, Ordering::Relaxed);
        }
        if fragment.is_complete() {
            release(entry.rebuilt_bytes());
            *entry = Entry { newest: fragment, older: Vec::new() };
            return;
        }
        if let (Some(newer), Some(older)) = (small_head(&fragment), small_head(&entry.newest))
            && let Some(head) = fold.fold_eagerly(&key, newer, older)
        {
            // Keep the older fragment's kind, because a put folded with a merge is still complete.
            entry.newest.head = head;
            return;
        }
        if entry.newest.kind != Kind::Remove
            && let Some(winner) = fold.wins(&key, &fragment.head, &entry.newest.head)
        {
            // As above: the kind stays.
            if winner == Winner::Newer {
                release(entry.newest.rebuilt_bytes());
                entry.newest = Fragment { kind: entry.newest.kind, ..fragment };
            }
            return;
        }
        self.charge(ENTRY_OVERHEAD_BYTES);
        let previous = std::mem::replace(&mut entry.newest, fragment);
        entry.older.push(previous);
        if entry.older.len() % STACK_MAX == 0 {
            let older_bytes = entry.rebuilt_bytes() - rebuilt_bytes;
            self.charge(fold_stack(&key, entry, fold, pack));
            if entry.older.is_empty() {
                release(older_bytes);
            }
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Fragments {
        let shard = self.shard(key).read();
        shard.get(&LookupKey::new(key) as &dyn PrefixedKey).map(Entry::fragments).unwrap_or_default()
    }

    /// Returns the `n`-th last key in `from..to`, or `None` if there are fewer keys. Blocks the writer, so
    /// `n` should be small.
    pub(crate) fn nth_before(&self, from: &[u8], to: &[u8], n: usize) -> Option<Bytes> {
        if from >= to {
            return None;
        }
        let shards: Vec<RwLockReadGuard<'_, BTreeMap<MapKey, Entry>>> =
            self.shards.iter().map(|shard| shard.read()).collect();
        let (from, to) = (Bound::Included(LookupKey::new(from)), Bound::Excluded(LookupKey::new(to)));
        let bounds = (as_dyn_bound(&from), as_dyn_bound(&to));
        let mut walks: Vec<Backwards<'_>> =
            shards.iter().map(|shard| shard.range::<dyn PrefixedKey, _>(bounds).rev().peekable()).collect();
        let mut nth = None;
        for _ in 0..n {
            let last =
                walks.iter_mut().enumerate().filter_map(|(i, walk)| Some((walk.peek()?.0, i))).max()?;
            nth = walks[last.1].next();
        }
        nth.map(|(key, _)| key.key().clone())
    }

    /// Returns up to `max` keys of a range, in order. Blocks the writer, so `max` should be small. It must
    /// not be 0.
    pub(crate) fn page(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, max: usize) -> Vec<Group> {
        let mut page = Vec::new();
        self.visit_range(from, to, |key, entry| {
            page.reserve_exact(max - page.len());
            page.push((key.clone(), entry.fragments()));
            page.len() < max
        });
        page
    }

    /// Passes the keys of a range to `takes` until it returns false or a key has several fragments. Returns
    /// the last accepted key. Blocks the writer.
    pub(crate) fn lend(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        mut takes: impl FnMut(&[u8], &Fragment) -> bool,
    ) -> Option<Bytes> {
        self.visit_range(from, to, |key, entry| entry.older.is_empty() && takes(key, &entry.newest))
    }

    /// Visits a range in order until `visit` returns false. Returns the last key for which it returned true.
    fn visit_range(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        mut visit: impl FnMut(&Bytes, &Entry) -> bool,
    ) -> Option<Bytes> {
        if range_is_empty(from, to) {
            return None;
        }
        let beginning = shard_prefix(from).filter(|first| shard_prefix(to) == Some(first));
        let (from, to) = (from.map(LookupKey::new), to.map(LookupKey::new));
        let bounds = (as_dyn_bound(&from), as_dyn_bound(&to));
        if let Some(beginning) = beginning {
            let shard = self.shard(beginning).read();
            let (mut entries, mut last) = (shard.range::<dyn PrefixedKey, _>(bounds), None);
            loop {
                let batch: [_; PREFETCH_ENTRIES] = std::array::from_fn(|_| entries.next());
                prefetch(&batch);
                for next in batch {
                    match next {
                        Some((key, entry)) if visit(key.key(), entry) => last = Some(key.key()),
                        _ => return last.cloned(),
                    }
                }
            }
        }
        let shards: Vec<RwLockReadGuard<'_, BTreeMap<MapKey, Entry>>> =
            self.shards.iter().map(|shard| shard.read()).collect();
        let mut walks: Vec<_> =
            shards.iter().map(|shard| shard.range::<dyn PrefixedKey, _>(bounds)).collect();
        // Keys are spread over the shards by hash. A heap finds the next one with fewer comparisons than a
        // linear search.
        let mut ahead = BinaryHeap::with_capacity(walks.len());
        for (shard, walk) in walks.iter_mut().enumerate() {
            ahead.extend(walk.next().map(|first| Reverse((HeapEntry(first), shard))));
        }
        let mut last = None;
        while let Some(mut least) = ahead.peek_mut() {
            let Reverse((HeapEntry((key, entry)), shard)) = &mut *least;
            if !visit(key.key(), entry) {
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

/// Prefetches keys and heads, which are scattered over WAL frames, by reading a few bytes of each. The CPU
/// cache misses then overlap.
#[inline]
fn prefetch(entries: &[Option<(&MapKey, &Entry)>]) {
    let bytes = entries.iter().flatten().flat_map(|(key, entry)| {
        let head = &entry.newest.head;
        [key.key().first(), head.get(head.len() / 2), head.last()]
    });
    std::hint::black_box(bytes.flatten().fold(0, |sum, byte| sum ^ byte));
}

/// Returns the prefix of a bound, if the key is long enough. All keys between two bounds with the same prefix
/// are in one shard.
fn shard_prefix(bound: Bound<&[u8]>) -> Option<&[u8]> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => key.get(..PREFIX_BYTES),
        Bound::Unbounded => None,
    }
}

/// A heap entry, ordered by its key.
struct HeapEntry<'a>((&'a MapKey, &'a Entry));

impl Ord for HeapEntry<'_> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.0.cmp(other.0.0)
    }
}

impl PartialOrd for HeapEntry<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for HeapEntry<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for HeapEntry<'_> {}

/// A reverse iterator over a shard.
type Backwards<'a> = std::iter::Peekable<std::iter::Rev<map::Range<'a, MapKey, Entry>>>;

fn as_dyn_bound<'a>(bound: &'a Bound<LookupKey<'_>>) -> Bound<&'a (dyn PrefixedKey + 'a)> {
    bound.as_ref().map(|key| key as &dyn PrefixedKey)
}

/// Returns the fragment's head if it is small, there is no body, and the fragment is not a remove.
fn small_head(fragment: &Fragment) -> Option<&Bytes> {
    let Value::Held(body) = &fragment.value else { return None };
    let small = body.raw_len == 0 && fragment.head.len() <= SMALL_HEAD_BYTES_MAX;
    (small && fragment.kind != Kind::Remove).then_some(&fragment.head)
}

/// Returns whether a range is empty. `BTreeMap::range` panics if a range ends before it starts, and the
/// bounds come from callers.
fn range_is_empty(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(a), Bound::Included(b)) => a > b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => a >= b,
        _ => false,
    }
}

/// Folds a key's stack. Returns the additional memory used, since the WAL frames stay allocated.
fn fold_stack(key: &Bytes, entry: &mut Entry, fold: &dyn Fold, pack: &mut dyn FnMut(Bytes) -> Body) -> usize {
    // If the fold fails, keep the stack, and retry after another `STACK_MAX` merges.
    let Ok(reduced) = combine(key, entry.fragments(), false, fold, pack) else { return 0 };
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
    fn a_removed_key_frees_its_frame() {
        let table = Memtable::new(1, 1);
        let insert =
            |key: Bytes, fragment: Fragment| table.insert(key, fragment, &NewestWins, &mut Body::raw);
        insert(Bytes::from("first"), fragment(Kind::Put, "h"));
        insert(Bytes::from("first"), Fragment::remove());

        let frame = Bytes::copy_from_slice(b"key value sum 1");
        let value = Value::Held(Body::raw(frame.slice(4..9)));
        insert(frame.slice(..3), Fragment { value, ..fragment(Kind::Put, "h") });
        insert(frame.slice(10..13), Fragment { head: frame.slice(14..), ..fragment(Kind::Merge, "") });
        assert!(!frame.is_unique());
        insert(Bytes::from("key"), Fragment::remove());
        assert!(frame.is_unique());
        assert_eq!(table.get(b"key")[0].kind, Kind::Remove);
        assert_eq!(heads(&table.get(b"sum")), ["1"]);
    }

    #[test]
    fn a_tall_stack_is_folded() {
        let table = Memtable::new(1, 1);
        for _ in 0..100 {
            table.insert(Bytes::from("k"), fragment(Kind::Merge, "x"), &NewestWins, &mut Body::raw);
        }
        assert!(table.get(b"k").len() <= STACK_MAX + 1);
    }

    /// Concatenates heads eagerly, except for the key `apart`.
    struct EagerConcat;

    impl Fold for EagerConcat {
        fn fold(&self, _key: &[u8], _newest_first: &[Record]) -> Result<Record, FoldError> {
            Err(FoldError("not needed".into()))
        }

        fn fold_eagerly(&self, key: &[u8], newer: &Bytes, older: &Bytes) -> Option<Bytes> {
            (key != b"apart").then(|| [&older[..], newer].concat().into())
        }
    }

    #[test]
    fn small_fragments_without_a_body_are_folded_at_once_where_the_caller_can() {
        let table = Memtable::new(1, 1);
        let insert = |key: &'static str, fragment| {
            table.insert(Bytes::from(key), fragment, &EagerConcat, &mut Body::raw)
        };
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
        // Neither a remove nor a fragment with a body is folded eagerly.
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
