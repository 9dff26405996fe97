//! The options and results of a put to a keyspace that merges at write.

use crate::model::plugin::{MergeReport, PatchFormat};

/// How a put is merged. Other keyspaces refuse a patch or a rerun, and take `refuse_overlap` for a condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeOptions {
    /// The client can repeat the put with its base, so it may fail with `BaseNeeded`.
    pub can_send_base: bool,
    /// The put fails with `Changed` if it overlaps with a write that its client has not seen.
    pub refuse_overlap: bool,
    /// Set if the put's value is a patch. With `Basis::Unsaid`, it edits the current value. Without a time to live,
    /// the document keeps its expiry.
    pub patch: Option<PatchFormat>,
    /// Whether the patch has a `test`, which makes it a checked write.
    pub has_test: bool,
    /// Set if the put belongs to an update, which only its request id identifies.
    pub update: Option<UpdateRun>,
}

/// Which run of an update's function has made a put's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateRun {
    /// All attempts so far had this value and context.
    First,
    /// The client has read again after an uncertain attempt, so its base may already contain that attempt.
    Rerun,
}

/// How a put was merged with other writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteMerge {
    /// Where the put and the other writes changed the same part.
    pub report: MergeReport,
    /// The id of the conflict log entry that has the inputs, if the merge may have discarded something.
    pub log_entry: Option<[u8; 16]>,
    /// Whether something may have been discarded that is not in the conflict log.
    pub is_unlogged: bool,
    /// Whether the key already had this edit, so that nothing was changed.
    pub is_duplicate: bool,
}
