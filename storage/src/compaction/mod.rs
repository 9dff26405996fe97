//! Compaction, which keeps the number of sorted runs small and reclaims space.
//!
//! `zones` divides the keys by strategy. Within a zone, `pick` chooses the runs to merge, and `victims` the
//! value files to empty meanwhile. `plan` cuts that work into jobs of bounded size, and `run` writes a job's
//! tables. `db::schedule` decides which job is next, and `db::compact` installs its result.

pub(crate) mod excised;
pub(crate) mod pick;
pub(crate) mod plan;
pub(crate) mod run;
pub(crate) mod victims;
pub(crate) mod zones;
