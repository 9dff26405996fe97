//! Checks that a document chunk is what Automerge would produce from its changes.
//!
//! Automerge loads a document without checking that its operations are consistent, and panics when the same
//! changes are applied to another document. So a document that a client puts is scanned once: each operation
//! must be in its place, next to what it replaces, and together they must match the changes.
//!
//! ```text
//!   objects by id │ fields by name, or items after their predecessor, latest first │ operations by id
//! ```
//!
//! Loose changes are checked in `rules`.

use std::collections::{BTreeMap, BTreeSet};

use crate::contents::Document;
use crate::history::{self, History};
use crate::limits::OPERATIONS_MAX;
use crate::operations::{Action, Id, Ids, Operation, Place, REPLACED_BY, Rows, Unreadable};
use crate::rules::{self, NOT_AFTER, NOT_NEXT, Reason, UNREADABLE};

pub(crate) fn check(document: &Document<'_>) -> Result<(), Reason> {
    if !document.actors.is_sorted_by(|a, b| a < b) {
        return Err("its actors are not in order");
    }
    let changes = changes(document)?;
    match operations(document)?.fill(changes) {
        true => Ok(()),
        false => Err("its operations are not those of its changes"),
    }
}

/// A range of one actor's operation numbers: actor, first, last.
type Span = (u32, u64, u64);

/// Returns the sorted ranges of operation numbers that the changes may use.
fn changes(document: &Document<'_>) -> Result<Vec<Span>, Reason> {
    let (mut history, mut spans) = (History::default(), Vec::new());
    for change in history::Rows::of(document) {
        let (change, extra) = change.map_err(|Unreadable| UNREADABLE)?;
        let (actor, sequence, last) = (change.actor, change.sequence, change.last);
        if change.depends_on.iter().any(|&index| index >= history.length()) {
            return Err(NOT_AFTER);
        }
        let follows = match history.find(actor, sequence.wrapping_sub(1)) {
            Some(before) => {
                change.depends_on.contains(&before) || history.seen(&change.depends_on, actor) + 1 == sequence
            }
            None => sequence == 1,
        };
        if !follows || history.count(actor) + 1 != sequence || sequence > 1 && rules::names_author(extra) {
            return Err(NOT_NEXT);
        }
        let before = history.last(&change.depends_on);
        if last < before || last - before > 2 * OPERATIONS_MAX {
            return Err(NOT_AFTER);
        }
        spans.push((actor, before + 1, last));
        history.add(change);
    }
    spans.sort_unstable();
    Ok(spans)
}

/// The operation numbers seen so far.
#[derive(Default)]
struct Met(Vec<Span>);

impl Met {
    fn add(&mut self, id: Id) {
        let number = id.number.into();
        match self.0.last_mut() {
            Some((actor, _, last)) if *actor == id.actor && *last + 1 == number => *last = number,
            Some((actor, first, _)) if *actor == id.actor && *first == number + 1 => *first = number,
            _ => self.0.push((id.actor, number, number)),
        }
    }

    /// Returns whether each number occurs once, and each change has all its operations without gaps.
    fn fill(mut self, changes: Vec<Span>) -> bool {
        self.0.sort_unstable();
        let mut joined: Vec<Span> = Vec::new();
        for (actor, first, last) in self.0 {
            match joined.last_mut() {
                Some(before) if before.0 == actor && before.2 >= first => return false,
                Some(before) if before.0 == actor && before.2 + 1 == first => before.2 = last,
                _ => joined.push((actor, first, last)),
            }
        }
        let mut changes = changes.into_iter();
        joined.into_iter().all(|(actor, mut first, last)| {
            while first <= last {
                let change = changes.find(|change| (change.0, change.2) >= (actor, first));
                match change {
                    Some(change) if change.0 == actor && change.1 <= first && change.2 <= last => {
                        first = change.2 + 1;
                    }
                    _ => return false,
                }
            }
            true
        })
    }
}

/// The operations on one field or item.
struct Register<'t> {
    place: Place<'t>,
    last: Id,
    /// Replacing operations that have not appeared yet. Those that never appear are deletions.
    to_come: BTreeSet<Id>,
}

/// An item, and the one that was last inserted after it.
type Inserted = (Option<Id>, Option<Id>);

/// The state of a scan through a document's operations.
#[derive(Default)]
struct Walk<'t> {
    met: Met,
    /// The objects created so far, with their types; `changed` has the same for objects modified.
    made: BTreeMap<Option<Id>, Action>,
    changed: Vec<(Option<Id>, Action)>,
    register: Option<Register<'t>>,
    /// The items that the next one may be inserted after: the last item and its chain of predecessors.
    items: Vec<Inserted>,
}

fn operations(document: &Document<'_>) -> Result<Met, Reason> {
    let actors: Vec<u32> = (0..document.actors.len() as u32).collect();
    let mut rows = Rows::of(&document.operations, REPLACED_BY);
    let mut ids = Ids::of_document(&document.operations);
    let mut walk = Walk::default();
    while !rows.is_over() {
        let mut read = || {
            let id = ids.next(&actors)?.ok_or(Unreadable)?;
            Ok((id, rows.next(&actors)?, rows.next_others(&actors)?))
        };
        let (id, operation, replaced_by) = read().map_err(|Unreadable| UNREADABLE)?;
        if !walk.step(id, &operation, replaced_by) {
            return Err("an operation is not where it belongs");
        }
    }
    walk.close();
    walk.made.insert(None, Action::Map);
    match walk.changed.iter().all(|(object, kind)| walk.made.get(object) == Some(kind)) {
        true => Ok(walk.met),
        false => Err("it changes an object that is not there"),
    }
}

impl<'t> Walk<'t> {
    /// Advances to the next operation, and returns whether it is correctly placed.
    fn step(&mut self, id: Id, operation: &Operation<'t>, replaced_by: Vec<Id>) -> bool {
        let kind = if let Place::Field(_) = operation.place { Action::Map } else { Action::Sequence };
        let before = self.changed.last().copied();
        if before.is_none_or(|(object, _)| object != operation.object) {
            self.close();
            self.items = vec![(None, None)];
            self.changed.push((operation.object, kind));
        }
        let is_in_order = before
            .is_none_or(|before| before.0 < operation.object || before == (operation.object, kind))
            && operation.object < Some(id)
            && operation.action != Action::Delete
            && replaced_by.is_sorted_by(|a, b| a < b)
            && replaced_by.first().is_none_or(|first| *first > id);
        if let Action::Map | Action::Sequence = operation.action {
            self.made.insert(Some(id), operation.action);
        }
        self.met.add(id);
        let place = if operation.inserts { Place::Item(id) } else { operation.place };
        if let Some(register) = self.register.as_mut().filter(|register| register.place == place) {
            let follows = id > register.last;
            register.last = id;
            register.to_come.remove(&id);
            register.to_come.extend(replaced_by);
            return is_in_order && follows;
        }
        let is_placed = match (operation.place, self.register.as_ref().map(|register| register.place)) {
            (Place::Field(field), Some(Place::Field(before))) => !operation.inserts && field > before,
            (Place::Field(_), before) => !operation.inserts && before.is_none(),
            (place, _) => operation.inserts && self.insert(id, place),
        };
        self.close();
        self.register = Some(Register { place, last: id, to_come: replaced_by.into_iter().collect() });
        is_in_order && is_placed
    }

    /// Ends a field or an item.
    fn close(&mut self) {
        let deletions = self.register.take().into_iter().flat_map(|register| register.to_come);
        deletions.for_each(|id| self.met.add(id));
    }

    /// Inserts an item, and returns whether it is correctly placed.
    fn insert(&mut self, id: Id, place: Place<'t>) -> bool {
        let after = if let Place::Item(item) = place { Some(item) } else { None };
        while self.items.last().is_some_and(|(item, _)| *item != after) {
            self.items.pop();
        }
        let Some((item, last)) = self.items.last_mut() else { return false };
        let may_stand = *item < Some(id) && last.is_none_or(|last| last > id);
        *last = Some(id);
        self.items.push((Some(id), None));
        may_stand
    }
}
