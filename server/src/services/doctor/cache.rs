//! Compares the tables' filters and indexes with the cache that should hold them.

use super::{Finding, Verdict, finding, sound};

/// The cache that filters and indexes need, as a percentage of their size. Data passes through the same cache,
/// and would evict them if they only just fitted.
const NEEDED_PERCENT: u64 = 150;

/// `resident_bytes` is the memory that tables always hold, which is deducted from the cache.
pub(super) fn examine(cache_mb: u64, resident_bytes: u64, metadata_bytes: u64) -> Finding {
    let needed_mb = (resident_bytes + metadata_bytes * NEEDED_PERCENT / 100).div_ceil(1 << 20);
    let what = format!("filters and indexes need a cache of {needed_mb} MiB, and it has {cache_mb} MiB");
    if needed_mb <= cache_mb {
        return sound("memory", what);
    }
    let advice = "raise `storage.cache_mb`, or give the node more memory if that is `auto`; until then, \
                  a get may have to read a filter from each sorted run";
    finding("memory", Verdict::Warning, what, advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_must_fit_the_cache() {
        assert_eq!(examine(1, 0, 0).verdict, Verdict::Sound);
        assert_eq!(examine(840, 90 << 20, 500 << 20).verdict, Verdict::Sound);
        let small = examine(839, 90 << 20, 500 << 20);
        assert_eq!(small.verdict, Verdict::Warning);
        assert!(small.what.contains("a cache of 840 MiB"), "{small:?}");
    }
}
