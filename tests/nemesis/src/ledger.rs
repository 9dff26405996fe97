//! The ledger: what the application did to each key, in its own terms.
//!
//! Unlike `history`, it describes no versions. A document or set consists of *parts*, and an edit sets or removes
//! some of them. Users change a part only after they have seen its earlier edits, so the ledger determines the
//! final value, whichever nodes took the requests.

use crate::history::{Micros, Outcome, locked};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

/// A part of a value that is edited independently of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// A field of a document.
    Field(u64),
    /// An element of a document's array, or a member of a set. Its value is its number.
    Item(u64),
}

/// One effect of an edit. No value is written twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Set(Part, u64),
    Remove(Part),
    /// Adds one to a counter.
    Increment,
}

impl Change {
    pub(crate) fn add(item: u64) -> Change {
        Change::Set(Part::Item(item), item)
    }
}

/// One write of the application, from its first attempt to its last.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    pub(crate) changes: Vec<Change>,
    pub(crate) begin: Micros,
    pub(crate) end: Micros,
    pub(crate) outcome: Outcome,
    /// The call and its reply, for whoever investigates a violation.
    pub(crate) details: String,
}

/// What a key holds once the cluster has healed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FinalValue {
    /// The parts of a document or set, with any duplicates. A missing key has none.
    Parts(Vec<(Part, u64)>),
    Count(u64),
    /// The key has no single value, for this reason.
    Unresolved(String),
}

/// The edits of each keyspace and key.
pub(crate) type Edits = BTreeMap<(&'static str, String), Vec<Edit>>;

/// The edits of all users.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    edits: Mutex<Edits>,
    acked: AtomicU64,
}

impl Ledger {
    pub(crate) fn record(&self, keyspace: &'static str, key: &str, edit: Edit) {
        self.acked.fetch_add(u64::from(edit.outcome.acked()), Ordering::Relaxed);
        locked(&self.edits).entry((keyspace, key.to_owned())).or_default().push(edit);
    }

    /// Returns the number of acknowledged edits.
    pub(crate) fn acked(&self) -> u64 {
        self.acked.load(Ordering::Relaxed)
    }

    pub(crate) fn edits(&self) -> Edits {
        locked(&self.edits).clone()
    }
}
