//! Turns excised spans into removes.
//!
//! An excised span shadows the keys in older runs that its table may have held (see `Db::excise`). A
//! compaction drops the span with its table, so it writes a remove for each such key in the runs below it.

use std::sync::Arc;

use crate::error::Error;
use crate::fragment::Fragment;
use crate::key_span::KeySpan;
use crate::merge::{MergingIterator, Source, SourceItem};
use crate::table::reader::blocking;
use crate::table::sorted_run::RunSource;
use crate::table::{ReadMode, SortedRun, Table};

/// Yields a remove for each key of the `older` runs that the excised spans of a table shadow.
pub(crate) struct ShadowedKeys {
    table: Arc<Table>,
    older: Vec<SortedRun>,
    spans: std::vec::IntoIter<KeySpan>,
    walk: MergingIterator,
}

impl ShadowedKeys {
    pub(crate) fn new(table: &Arc<Table>, older: &[SortedRun], within: &KeySpan) -> ShadowedKeys {
        let spans: Vec<_> =
            table.health().excised().iter().filter_map(|span| span.intersection(within)).collect();
        let walk = MergingIterator::new(Vec::new());
        ShadowedKeys { table: table.clone(), older: older.to_vec(), spans: spans.into_iter(), walk }
    }
}

impl Source for ShadowedKeys {
    fn next(&mut self) -> Result<Option<SourceItem>, Error> {
        loop {
            match self.walk.next()? {
                Some(SourceItem::Group((key, _))) => {
                    if blocking(self.table.may_hold(&key, ReadMode::Blocking))? {
                        return Ok(Some(SourceItem::Group((key, [Fragment::remove()].into()))));
                    }
                }
                Some(SourceItem::Gap(gap)) => return Err(gap.error),
                None => match self.spans.next() {
                    Some(span) => self.walk = MergingIterator::new(RunSource::each(&self.older, &span)),
                    None => return Ok(None),
                },
            }
        }
    }
}

/// Returns whether a table cannot be compacted before a repair: it is damaged, or it has excised spans and
/// the keys below it may be unreadable.
pub(crate) fn awaits_repair(table: &Table, older: &[SortedRun]) -> bool {
    let is_damaged_below =
        |run: &SortedRun| run.overlapping(&table.keys()).iter().any(|below| below.health().is_damaged());
    table.health().is_damaged() || (table.health().has_excised() && older.iter().any(is_damaged_below))
}
