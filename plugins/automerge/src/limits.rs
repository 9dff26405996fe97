//! The limits on the size of a state, in units of [`Weight::cost`], and the measurement that they apply to.
//!
//! They keep every call within the plugin's fuel and 512 MiB of memory. Loading a document takes up to 180
//! bytes for each unit, and applying a change to it several times as much.

use merganser_plugin_sdk::{Rejection, log};

use crate::chunks::Chunks;
use crate::contents::Document;
use crate::history::History;
use crate::operations::{Actors, Unreadable};
use crate::rules::UNREADABLE;
use crate::weight::Weight;

/// The limit for one saved document. Nothing is folded into a larger one.
pub(crate) const DOCUMENT_COST_MAX: u64 = 2_600_000;
/// The limit for operations. It is higher, so that the largest document that can be put can still be edited.
pub(crate) const GROWN_COST_MAX: u64 = DOCUMENT_COST_MAX + 100_000;
/// The limit for the changes that loading applies to the base.
pub(crate) const ADDED_COST_MAX: u64 = 700_000;
/// The limit for the same changes if they come from a second saved document, and all fits into one. Such a state is
/// folded by the call that makes it, so it is never stored unless it has been loaded.
const JOINED_COST_MAX: u64 = 1_000_000;
/// The limit for all chunks together. It has room for two replicas that folded separately.
pub(crate) const LOAD_COST_MAX: u64 = 6_000_000;
/// No state has more operations.
pub(crate) const OPERATIONS_MAX: u64 = DOCUMENT_COST_MAX + ADDED_COST_MAX;

/// What a set of chunks costs.
#[derive(Clone, Copy)]
pub(crate) struct Size {
    /// The costliest document.
    pub(crate) base: Weight,
    /// The loose changes, and the changes that only other documents have.
    added: Weight,
    /// The cost of all chunks, which counts a change once for each document that has it.
    pub(crate) load_cost: u64,
}

impl Size {
    /// Measures a set, and rejects it if it could not be loaded.
    pub(crate) fn of(chunks: &Chunks<'_>) -> Result<Size, Rejection> {
        let loose = chunks.loose_weight();
        let mut documents = chunks.document_weights();
        let base = documents.next().unwrap_or_default();
        let others = documents.fold(Weight::default(), |sum, weight| sum + weight);
        let all = base + others + loose;
        within("the saved document", base, DOCUMENT_COST_MAX).map_err(|rejection| {
            advised(rejection, &format!("only changes can take a document further, to {GROWN_COST_MAX}"))
        })?;
        within("the document with its other versions", all, LOAD_COST_MAX)?;
        let others = if others.changes == 0 { others } else { only_in_others(chunks, others)? };
        // A fold adds the actors of the loose changes, which makes every change of the base costlier.
        let actors = base.actors.max(others.actors).saturating_add(loose.actors);
        let size = Size { base, added: Weight { actors, ..others + loose }, load_cost: all.cost() };
        if others.changes == 0 || (Weight { replaced: 0, ..loose }).cost() > ADDED_COST_MAX {
            within("what is not part of the largest saved document", size.applied(), ADDED_COST_MAX)?;
        } else if size.cost() > DOCUMENT_COST_MAX && size.applied().cost() > ADDED_COST_MAX {
            within("the union of the saved documents", size.base + size.added, DOCUMENT_COST_MAX)?;
        } else {
            within("what the smaller saved document adds to the larger", size.applied(), JOINED_COST_MAX)
                .map_err(|rejection| advised(rejection, "merge them in a client, and send the result"))?;
        }
        Ok(size)
    }

    /// Returns about what the set would cost as one document.
    pub(crate) fn cost(&self) -> u64 {
        (self.base + self.added).cost()
    }

    /// Returns what loading applies to the base. There, a deletion is one operation like any other.
    pub(crate) fn applied(&self) -> Weight {
        Weight { replaced: 0, ..self.added }
    }

    /// Rejects a set that is larger than an operation may leave it.
    pub(crate) fn check_growth(&self) -> Result<(), Rejection> {
        within("the document", self.base + self.added, GROWN_COST_MAX)
    }

    /// Warns the operator of a document that operations or puts have grown halfway to a limit.
    pub(crate) fn warn_at_half(&self, length: usize) {
        let (cost, bytes_max) = (self.cost(), crate::json::ANSWER_BYTES_MAX);
        if cost > GROWN_COST_MAX / 2 || length > bytes_max / 2 {
            log::warn(&format!(
                "a document has {length} bytes and costs {cost} to load: from {bytes_max} or {GROWN_COST_MAX} on \
                 it takes no more operations"
            ));
        }
    }
}

/// Returns the part of `others`, the documents after the base, that the base lacks.
fn only_in_others(chunks: &Chunks<'_>, others: Weight) -> Result<Weight, Rejection> {
    let (mut history, mut actors, mut in_base) = (History::default(), Actors::default(), None);
    for (_, contents) in chunks.documents() {
        let added = history.add_document(&Document::read(contents)?, &mut actors);
        added.map_err(|Unreadable| Rejection::malformed(UNREADABLE))?;
        in_base.get_or_insert(history.length());
    }
    let in_base = in_base.unwrap_or_default();
    // Operation numbers may have gaps, so the rows can be the closer bound.
    let operations = history.operations_from(in_base).min(others.operations + others.replaced);
    let changes = (history.length() - in_base) as u64;
    Ok(Weight { changes, operations, actors: actors.count(), ..Weight::default() })
}

fn within(what: &str, weight: Weight, cost_max: u64) -> Result<(), Rejection> {
    let (cost, Weight { changes, operations, replaced, bytes, .. }) = (weight.cost(), weight);
    if cost <= cost_max {
        return Ok(());
    }
    // The bytes of changes that only a second document has are not known.
    let bytes = if bytes == 0 { String::new() } else { format!(" and {bytes} bytes") };
    Err(Rejection::too_large(format!(
        "{what} costs {cost} to load, and the limit is {cost_max}: unpacked, it has {} operations in {changes} \
         changes{bytes}",
        operations.saturating_add(replaced)
    )))
}

fn advised(rejection: Rejection, advice: &str) -> Rejection {
    Rejection::too_large(format!("{}; {advice}", rejection.message))
}
