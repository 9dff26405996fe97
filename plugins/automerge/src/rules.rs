//! The rules that decide whether a change is valid: whether it could have been made on its dependencies.
//!
//! Automerge assumes this once a change parses. A change that edits a missing object makes it panic, and one
//! that deletes something missing yields a document that cannot be loaded again. So each change is validated
//! first, using only itself and its dependencies, which gives the same verdict on every replica.
//!
//! The callers look up the operations that a change refers to: `judge` when a document is loaded, and
//! `glance` when an operation arrives. Whole documents are checked in `order`.

use std::collections::BTreeSet;

use crate::columns::{number, sized};
use crate::contents::Change;
use crate::limits::OPERATIONS_MAX;
use crate::operations::{self, Action, Actors, Deeds, Id, Operation, Place, Unreadable};

/// Why a change is invalid.
pub(crate) type Reason = &'static str;

/// A duplicate, which would be valid without the other change.
pub(crate) const DOUBLE: Reason = "another change has its actor and number";
pub(crate) const UNREADABLE: Reason = "it refers to an actor that it does not list";
pub(crate) const NOT_AFTER: Reason = "its numbers do not follow those of what it depends on";
pub(crate) const NOT_NEXT: Reason = "it does not depend on the change before it";

/// The result of looking up an operation that a change refers to.
#[derive(Clone, Copy)]
pub(crate) enum Named<'o> {
    Known(Operation<'o>),
    /// The operation is not among those that the change's author had seen.
    Missing,
    /// The dependencies are not available, so the operation cannot be looked up.
    Unknown,
}

/// Validates a change without its dependencies.
pub(crate) fn check_alone(change: &Change<'_>) -> Result<(), Reason> {
    let (deeds, listed) =
        operations::of_change(change, &mut Actors::default()).map_err(|Unreadable| UNREADABLE)?;
    let is_first = change.head.depends_on.is_empty();
    if is_first && change.head.sequence != 1 {
        return Err(NOT_NEXT);
    }
    let before = if is_first { 0 } else { change.head.first_operation.saturating_sub(1) };
    check_numbers(change, &deeds, before)?;
    check_deeds(change, &deeds, &listed, |_| if is_first { Named::Missing } else { Named::Unknown })
}

/// Checks that a change's operation numbers begin above all that its author had seen. Editing an old version
/// skips numbers, but no more than a loadable document has operations. Larger gaps are rejected because they
/// would exhaust the numbers, which end at 2³², for all actors.
pub(crate) fn check_numbers(change: &Change<'_>, deeds: &Deeds<'_>, before: u64) -> Result<(), Reason> {
    let first = change.head.first_operation;
    let is_after = first > before && first - before <= OPERATIONS_MAX;
    match is_after && first.saturating_add(deeds.len() as u64) <= u32::MAX.into() {
        true => Ok(()),
        false => Err(NOT_AFTER),
    }
}

/// Validates a change's operations. `listed` holds the actors that it lists, its own first, and `find` looks
/// up operations of other changes.
pub(crate) fn check_deeds<'o>(
    change: &Change<'_>,
    deeds: &Deeds<'o>,
    listed: &[u32],
    find: impl Fn(Id) -> Named<'o>,
) -> Result<(), Reason> {
    if change.head.sequence > 1 && names_author(change.rest) {
        return Err("it names an author, which only the first change of an actor may");
    }
    if listed.len() > 1 {
        let names = deeds.iter().flat_map(|(operation, replaced)| operation.names(replaced));
        let named: BTreeSet<u32> = names.map(|id| id.actor).collect();
        if listed[1..].iter().any(|actor| !named.contains(actor)) {
            return Err("it lists an actor that it does not name");
        }
    }
    let first = change.head.first_operation;
    let mut before: Option<&Operation<'o>> = None;
    for (place, (operation, replaced)) in deeds.iter().enumerate() {
        let find = |id: Id| {
            let own = u64::from(id.number).checked_sub(first).filter(|_| id.actor == listed[0]);
            match own {
                Some(own) if own < place as u64 => Named::Known(deeds[own as usize].0),
                Some(_) => Named::Missing,
                None if u64::from(id.number) >= first => Named::Missing,
                None => find(id),
            }
        };
        check_place(operation, find)?;
        check_replaced(operation, replaced, find)?;
        let is_marked =
            before.is_some_and(|begin| begin.action == Action::BeginMark && begin.object == operation.object);
        if operation.action == Action::EndMark && !is_marked {
            return Err("it ends a mark that it did not begin");
        }
        before = Some(operation);
    }
    Ok(())
}

/// Returns whether the bytes after a change's tables name an author.
pub(crate) fn names_author(mut rest: &[u8]) -> bool {
    number(&mut rest) == Some(1) && sized(&mut rest).is_some()
}

/// Checks that an operation fits the object that it changes.
fn check_place<'o>(operation: &Operation<'o>, find: impl Fn(Id) -> Named<'o>) -> Result<(), Reason> {
    let object = match operation.object.map(&find) {
        None => Some(Action::Map),
        Some(Named::Unknown) => None,
        Some(Named::Known(Operation { action: action @ (Action::Map | Action::Sequence), .. })) => {
            Some(action)
        }
        // Automerge can create tables but not read them.
        Some(_) => return Err("it changes an object that is not there"),
    };
    let fits = match operation.place {
        Place::Field(_) => object != Some(Action::Sequence) && !operation.inserts,
        Place::Front => object != Some(Action::Map) && operation.inserts,
        Place::Item(_) => object != Some(Action::Map),
    };
    if !fits {
        return Err("it takes a map for a list, or a list for a map");
    }
    let Place::Item(item) = operation.place else { return Ok(()) };
    match find(item) {
        Named::Unknown => Ok(()),
        Named::Known(item) if item.inserts && item.object == operation.object => Ok(()),
        _ => Err("it names an item that is not there"),
    }
}

/// Checks that an operation fits the operations that it replaces.
fn check_replaced<'o>(
    operation: &Operation<'o>,
    replaced: &[Id],
    find: impl Fn(Id) -> Named<'o>,
) -> Result<(), Reason> {
    let mut may_count = false;
    for &id in replaced {
        let old = match find(id) {
            Named::Known(old) => old,
            Named::Missing => return Err("it replaces what is not there"),
            Named::Unknown => {
                may_count = true;
                continue;
            }
        };
        let is_here = match operation.place {
            Place::Item(item) if old.inserts => item == id,
            place => !old.inserts && place == old.place,
        };
        if !is_here || old.object != operation.object || old.action == Action::Delete {
            return Err("it replaces what is not there");
        }
        may_count |= old.action == Action::PutCounter;
    }
    if replaced.len() > 1 && replaced.iter().collect::<BTreeSet<_>>().len() < replaced.len() {
        return Err("it replaces something twice");
    }
    match operation.action {
        Action::Delete if operation.inserts || replaced.is_empty() => Err("it deletes nothing"),
        Action::Increment if operation.inserts || !may_count => Err("it adds to what is no counter"),
        Action::BeginMark | Action::EndMark if !operation.inserts => Err("it marks nothing"),
        _ if operation.inserts && !replaced.is_empty() => Err("it inserts what it replaces"),
        _ => Ok(()),
    }
}
