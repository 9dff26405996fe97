//! A change does not end while a member keeps a hint of a key whose scope it has left: no collection would ask that member (E29).
//!
//! ```text
//!   no work on such a key ─▶ barrier ─▶ heads of all hints, page by page ─▶ none is of such a key: none will ever be
//! ```
//!
//! In: the periods of Settled, pages. Out: whether this node keeps only what its scopes allow. Absent: how the hints leave (`handoff`).

use super::{Task, Transfers};
use crate::event::{ScanPage, StorageFailure};
use crate::id::OpId;
use crate::message::transfer::KEYS_MAX;
use crate::placement::Placement;
use crate::storage_key;
use crate::turn::{PageSize, Turn};
use bytes::Bytes;

/// The heads of a page in bytes.
const PAGE_BYTES: usize = 128 << 10;

/// What is known under the present plan of hints beyond this node's scopes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum StrayHints {
    #[default]
    Possible,
    /// By the search of this number.
    Sought(OpId),
    Gone,
}

impl Transfers {
    /// A period of Settled in which no work is under way on a key beyond this node's scopes.
    pub(crate) fn seek_stray_hints(&mut self, turn: &mut Turn, place: &Placement, keeps_hints: bool) {
        if self.stray_hints != StrayHints::Possible || !place.keyspaces.is_plan_durable() {
            return;
        }
        if !keeps_hints {
            return self.stray_hints = StrayHints::Gone;
        }
        let search = turn.op();
        self.stray_hints = StrayHints::Sought(search);
        self.after_barrier(turn, Task::HintsStored(search));
    }

    /// The search goes on from a storage key. None: it has failed, and begins again in the next period.
    pub(super) fn seek_from(&mut self, turn: &mut Turn, search: OpId, from: Option<Bytes>) {
        if self.stray_hints != StrayHints::Sought(search) {
            return;
        }
        let Some(from) = from else { return self.stray_hints = StrayHints::Possible };
        let range = (from, storage_key::hints_all().1);
        self.tasks.scan(turn, Task::Hints(search), range, PageSize::heads(KEYS_MAX, PAGE_BYTES));
    }

    pub(super) fn hints_read(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        search: OpId,
        result: Result<ScanPage, StorageFailure>,
    ) {
        if self.stray_hints != StrayHints::Sought(search) {
            return;
        }
        let mut hints =
            result.iter().flat_map(|page| &page.entries).filter_map(|(key, _)| storage_key::parse_hint(key));
        let stray_for = hints.find(|(_, object)| !place.is_in_scope(object)).map(|(target, _)| target);
        self.stray_hint_for = stray_for.or(self.stray_hint_for);
        match result.ok().filter(|page| page.damaged.is_empty() && stray_for.is_none()) {
            Some(ScanPage { next: None, .. }) => self.stray_hints = StrayHints::Gone,
            page => self.seek_from(turn, search, page.and_then(|page| page.next)),
        }
    }
}
