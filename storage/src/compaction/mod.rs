//! Size-tiered compaction, which keeps the number of sorted runs small.
//!
//! `pick` chooses the input runs, and `run` merges them into new tables. `db::install` records the result in
//! the manifest. A compaction always takes whole runs: there is no leveled compaction, and runs are not split
//! by key range.

pub(crate) mod pick;
pub(crate) mod run;
