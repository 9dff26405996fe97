//! Garbage collection of value files: chooses the *victims*, whose live values a compaction copies to new files.
//!
//! A victim is deleted like any other value file, once no table points into it. A poor choice therefore costs
//! work or space, but never data.
//!
//! Limiting the files that a table points into costs one more write of each value in runs above about 32 GiB.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::table::Table;
use crate::table::files::StoredFile;

/// What a compaction is to reclaim from value files.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Collection {
    /// Files with a smaller share of dead bytes are left alone.
    pub(crate) dead_percent_min: u64,
    /// The dead bytes to reclaim.
    pub(crate) bytes: u64,
}

/// Returns the victims of a compaction of `tables`, with at most `copy_bytes_max` live bytes in all.
///
/// The files with the largest dead share come first. Then, of a table that points into more than
/// `table_files_max` files, come those that it uses least. Their values are copied in key order, so each new
/// file is listed by few tables.
pub(crate) fn choose(
    tables: &[&Arc<Table>],
    collection: Collection,
    table_files_max: usize,
    mut copy_bytes_max: u64,
) -> BTreeSet<u64> {
    let mut victims = BTreeSet::new();
    let mut add = |file: &StoredFile| {
        let rest = copy_bytes_max.checked_sub(file.live_bytes());
        rest.filter(|_| victims.insert(file.number)).map(|rest| copy_bytes_max = rest).is_some()
    };
    let dead_permille =
        |file: &StoredFile| file.dead_bytes() * 1000 / (file.dead_bytes() + file.live_bytes()).max(1);
    let files = tables.iter().flat_map(|table| table.value_files()).map(|(file, _)| file);
    let mut files: Vec<_> = files
        .filter(|file| collection.bytes > 0 && file.dead_bytes() > 0)
        .filter(|file| dead_permille(file) >= collection.dead_percent_min * 10)
        .collect();
    files.sort_by_cached_key(|file| Reverse(dead_permille(file)));
    let mut reclaimed = 0;
    for file in files {
        if reclaimed < collection.bytes && add(file) {
            reclaimed += file.dead_bytes();
        }
    }
    for table in tables.iter().filter(|table| table.value_file_count() > table_files_max) {
        let mut files: Vec<_> = table.value_files().collect();
        files.sort_by_key(|(_, bytes)| Reverse(*bytes));
        for (file, _) in &files[table_files_max / 4..] {
            add(file);
        }
    }
    victims
}

/// Returns a table's part of the dead bytes in its value files, in proportion to its part of the live ones.
pub(crate) fn dead_bytes(table: &Table) -> u64 {
    table
        .value_files()
        .map(|(file, bytes)| file.dead_bytes().saturating_mul(bytes) / file.live_bytes().max(bytes))
        .sum()
}
