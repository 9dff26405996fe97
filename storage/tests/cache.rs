//! Tests the cache admission policy of scans: only a page that is lent again soon uses the block cache.

use bytes::Bytes;
use merganser_storage::fs::sim::SimFs;
use merganser_storage::*;

use crate::harness::*;

const CACHE_BYTES: usize = 256 << 10;
/// The sizes of an inline value and of a separately stored value.
const SMALL: usize = 100;
const LARGE: usize = 900;

/// Returns a database whose tables hold about `total_bytes` of values of one size, and whose cache holds only
/// their indexes.
fn filled(value_bytes: usize, total_bytes: usize) -> Db {
    let options = Options {
        cache_bytes: CACHE_BYTES as u64,
        block_bytes: 1 << 10,
        large_value_bytes: 512,
        ..Options::stepped()
    };
    let db = open_with(&SimFs::new(), options).unwrap().0;
    for at in 0..total_bytes / value_bytes {
        db.write(vec![put(&format!("k{at:06}"), &format!("{at:value_bytes$}"))], Durability::Sync).unwrap();
    }
    db.flush().unwrap();
    assert_eq!(db.scan_heads(everything()).count(), total_bytes / value_bytes);
    db
}

/// Reads everything in pages of three records, so that each block serves several pages.
fn lend_all(db: &Db, backwards: bool, heads_only: bool) -> Vec<Vec<u8>> {
    let (from, to, records_max, bytes_max) = (Bytes::from("k"), Bytes::from("l"), 3, usize::MAX);
    let mut request =
        PageRequest { from, to, records_max, bytes_max, heads_only, backwards, above_damage: false };
    let mut lent = Vec::new();
    while let Some(next) =
        db.lend_page(&request, &mut |key, head, body, _| lent.push([key, head, body].concat())).unwrap().next
    {
        *if backwards { &mut request.to } else { &mut request.from } = next;
    }
    lent
}

#[test]
fn a_short_range_enters_the_cache_when_it_is_read_again_and_is_then_read_from_there() {
    for (value_bytes, backwards) in [(SMALL, false), (SMALL, true), (LARGE, false), (LARGE, true)] {
        let db = filled(value_bytes, 8_000);
        let index_bytes = db.metrics().cache_bytes;
        let first = lend_all(&db, backwards, false);
        assert_eq!((first.len(), db.metrics().cache_bytes), (8_000 / value_bytes, index_bytes));
        assert_eq!(lend_all(&db, backwards, false), first);
        let before = db.metrics();
        assert!(
            (before.cache_bytes - index_bytes) as usize > first.len() * value_bytes,
            "{value_bytes}, {backwards}: {before:?}"
        );
        assert_eq!(lend_all(&db, backwards, false), first);
        let after = db.metrics();
        assert!(after.cache_hits >= before.cache_hits + 8 && after.cache_bytes == before.cache_bytes);
    }
}

#[test]
fn a_scan_that_goes_round_a_long_range_leaves_the_cache_as_it_was() {
    for (value_bytes, backwards, heads_only) in [
        (SMALL, false, false),
        (SMALL, true, false),
        (SMALL, false, true),
        (LARGE, false, false),
        (LARGE, true, false),
    ] {
        let db = filled(value_bytes, CACHE_BYTES / 3);
        db.get(b"k000007").unwrap();
        let cached = || (db.metrics().cache_bytes, db.metrics().cache_hits);
        let before = cached();
        for _ in 0..3 {
            lend_all(&db, backwards, heads_only);
        }
        assert_eq!(cached(), before, "{value_bytes}, {backwards}, {heads_only}");
    }
}

#[test]
fn no_page_of_repair_pushes_data_into_the_cache() {
    let db = open_with(&SimFs::new(), Options { cache_bytes: 1 << 20, ..unmerged() }).unwrap().0;
    db.write(vec![put("large", &"x".repeat(900)), put("small", "y")], Durability::Sync).unwrap();
    db.flush().unwrap();
    // Any scan caches the index, which is smaller than any block.
    assert_eq!(db.scan_heads(everything()).count(), 2);
    let index_bytes = db.metrics().cache_bytes;
    assert!(index_bytes < 160, "{index_bytes}");
    for (backwards, heads_only) in [(false, false), (false, true), (true, false), (true, true)] {
        let (from, to, records_max, bytes_max) = ("a".into(), "z".into(), 9, 9_000);
        let request =
            PageRequest { from, to, records_max, bytes_max, heads_only, backwards, above_damage: false };
        assert_eq!(
            (db.page(&request).unwrap().entries.len(), db.metrics().cache_bytes),
            (2, index_bytes),
            "{request:?}"
        );
    }
    db.get(b"small").unwrap();
    assert!(db.metrics().cache_bytes > index_bytes, "a get fills the cache");
}
