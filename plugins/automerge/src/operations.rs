//! Decodes the operations of changes and documents, without their values.
//!
//! In a change, operations are in the order in which they were made, and each lists the operations that it
//! replaces. In a document they are sorted by object, then by field or item, and each lists those that
//! replaced it; deletions appear only in those lists. [`of_change`] decodes a whole change, and [`find`]
//! looks up operations in a document by id.

use std::collections::{BTreeMap, BTreeSet};

use crate::columns::{ACTOR, BOOLEAN, Cursor, DIFFERENCE, GROUP, NUMBER, SHAPE, TEXT, Table};
use crate::contents::{Change, Document};

/// The id of an operation. Later operations have higher numbers. Actors are numbered by [`Actors`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) number: u32,
    pub(crate) actor: u32,
}

/// Actors, numbered in order of first appearance.
#[derive(Default)]
pub(crate) struct Actors(BTreeMap<Vec<u8>, u32>);

impl Actors {
    pub(crate) fn count(&self) -> u64 {
        self.0.len() as u64
    }

    pub(crate) fn number(&mut self, actor: &[u8]) -> u32 {
        let next = self.0.len() as u32;
        match self.0.get(actor) {
            Some(&number) => number,
            None => *self.0.entry(actor.to_vec()).or_insert(next),
        }
    }
}

/// The position within an object that an operation changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place<'t> {
    Field(&'t [u8]),
    Item(Id),
    /// Before the first item.
    Front,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Map,
    /// Lists and texts.
    Sequence,
    Put,
    PutCounter,
    Delete,
    Increment,
    BeginMark,
    EndMark,
    /// Tables, which Automerge can create but not modify.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operation<'t> {
    /// `None` is the document's root.
    pub(crate) object: Option<Id>,
    pub(crate) place: Place<'t>,
    pub(crate) inserts: bool,
    pub(crate) action: Action,
}

impl Operation<'_> {
    /// Returns all ids that the operation refers to: its object, its item, and `replaced`.
    pub(crate) fn names<'r>(&self, replaced: &'r [Id]) -> impl Iterator<Item = Id> + use<'r> {
        let item = if let Place::Item(item) = self.place { Some(item) } else { None };
        self.object.into_iter().chain(item).chain(replaced.iter().copied())
    }
}

/// A pair of columns that hold operation ids.
#[derive(Default)]
pub(crate) struct Ids<'t> {
    actor: Cursor<'t>,
    number: Cursor<'t>,
}

/// An invalid reference: an actor that is not listed, or a number without an actor.
pub(crate) struct Unreadable;

impl<'t> Ids<'t> {
    pub(crate) fn of_document(operations: &'t Table<'_>) -> Self {
        Ids { actor: operations.column(2, ACTOR), number: operations.column(2, DIFFERENCE) }
    }

    pub(crate) fn next(&mut self, actors: &[u32]) -> Result<Option<Id>, Unreadable> {
        match (self.actor.next(), self.number.next()) {
            (None, None) | (_, Some(0)) => Ok(None),
            (Some(actor), Some(number)) => {
                let actor = usize::try_from(actor).ok().and_then(|actor| actors.get(actor));
                let (Some(&actor), Ok(number)) = (actor, u32::try_from(number)) else {
                    return Err(Unreadable);
                };
                Ok(Some(Id { number, actor }))
            }
            _ => Err(Unreadable),
        }
    }
}

const REPLACED: u64 = 7;
pub(crate) const REPLACED_BY: u64 = 8;

/// Reads operations row by row, with those they replace or, in a document, those that replaced them.
#[derive(Default)]
pub(crate) struct Rows<'t> {
    objects: Ids<'t>,
    items: Ids<'t>,
    fields: Cursor<'t>,
    insertions: Cursor<'t>,
    actions: Cursor<'t>,
    shapes: Cursor<'t>,
    marks: Cursor<'t>,
    counts: Cursor<'t>,
    others: Ids<'t>,
}

impl<'t> Rows<'t> {
    /// Creates a reader. `others` is the column id of the related operations: `REPLACED` or `REPLACED_BY`.
    pub(crate) fn of(operations: &'t Table<'_>, others: u64) -> Self {
        let mut rows = Rows::default();
        for column in &operations.0 {
            let cursor = match (column.id, column.kind) {
                (0, ACTOR) => &mut rows.objects.actor,
                (0, NUMBER) => &mut rows.objects.number,
                (1, ACTOR) => &mut rows.items.actor,
                (1, DIFFERENCE) => &mut rows.items.number,
                (1, TEXT) => &mut rows.fields,
                (3, BOOLEAN) => &mut rows.insertions,
                (4, NUMBER) => &mut rows.actions,
                (5, SHAPE) => &mut rows.shapes,
                (10, TEXT) => &mut rows.marks,
                (id, GROUP) if id == others => &mut rows.counts,
                (id, ACTOR) if id == others => &mut rows.others.actor,
                (id, DIFFERENCE) if id == others => &mut rows.others.number,
                _ => continue,
            };
            *cursor = Cursor::new(column.kind, &column.data);
        }
        rows
    }

    pub(crate) fn next(&mut self, actors: &[u32]) -> Result<Operation<'t>, Unreadable> {
        let (object, item) = (self.objects.next(actors)?, self.items.next(actors)?);
        let place = match (self.fields.next_text(), item) {
            (Some(field), _) => Place::Field(field),
            (None, Some(item)) => Place::Item(item),
            (None, None) => Place::Front,
        };
        let inserts = self.insertions.next() == Some(1);
        let is_counter = self.shapes.next().is_some_and(|shape| shape & 15 == 8);
        let begins = self.marks.next().is_some();
        let action = match self.actions.next() {
            Some(0) => Action::Map,
            Some(1) if is_counter => Action::PutCounter,
            Some(1) => Action::Put,
            Some(2 | 4) => Action::Sequence,
            Some(3) => Action::Delete,
            Some(5) => Action::Increment,
            Some(7) if begins => Action::BeginMark,
            Some(7) => Action::EndMark,
            _ => Action::Other,
        };
        Ok(Operation { object, place, inserts, action })
    }

    /// Returns the ids of the row's related operations. Call it for every row, or for none.
    pub(crate) fn next_others(&mut self, actors: &[u32]) -> Result<Vec<Id>, Unreadable> {
        let count = self.counts.next().unwrap_or_default();
        (0..count).map(|_| self.others.next(actors)?.ok_or(Unreadable)).collect()
    }

    fn skip(&mut self, rows: u64) {
        let Rows { objects, items, fields, insertions, actions, shapes, marks, .. } = self;
        let ids = [&mut objects.actor, &mut objects.number, &mut items.actor, &mut items.number];
        ids.into_iter()
            .chain([fields, insertions, actions, shapes, marks])
            .for_each(|cursor| cursor.skip(rows));
    }

    pub(crate) fn is_over(&mut self) -> bool {
        self.actions.is_over()
    }
}

/// The operations of a change, each with those that it replaces.
pub(crate) type Deeds<'t> = Vec<(Operation<'t>, Vec<Id>)>;

/// Returns the operations of a change, and the actors that it lists, its own first.
pub(crate) fn of_change<'t>(
    change: &'t Change<'_>,
    all: &mut Actors,
) -> Result<(Deeds<'t>, Vec<u32>), Unreadable> {
    let listed = [change.head.actor].into_iter().chain(change.others.iter().copied());
    let actors: Vec<u32> = listed.map(|actor| all.number(actor)).collect();
    let (mut rows, mut deeds) = (Rows::of(&change.operations, REPLACED), Vec::new());
    while !rows.is_over() {
        deeds.push((rows.next(&actors)?, rows.next_others(&actors)?));
    }
    Ok((deeds, actors))
}

/// Returns the document's operations that have these ids.
pub(crate) fn find<'t>(
    names: &BTreeSet<Id>,
    document: &'t Document<'_>,
    all: &mut Actors,
) -> Result<Vec<(Id, Operation<'t>)>, Unreadable> {
    let (Some(lowest), Some(highest)) = (names.first(), names.last()) else { return Ok(Vec::new()) };
    let actors: Vec<u32> = document.actors.iter().map(|actor| all.number(actor)).collect();
    let mut ids = Ids::of_document(&document.operations);
    let (mut row, mut found) = (0, Vec::new());
    while !ids.actor.is_over() {
        let run = ids.actor.run().min(ids.number.run());
        let Some(first) = ids.next(&actors)? else { return Err(Unreadable) };
        // Typed characters have consecutive ids. All other runs are read row by row.
        let run = if ids.number.step() == 1 { run } else { 1 };
        ids.actor.skip(run - 1);
        ids.number.skip(run - 1);
        let last = Id { number: first.number.saturating_add(run as u32 - 1), ..first };
        if first.number <= highest.number && last.number >= lowest.number {
            let of_actor = names.range(Id { actor: 0, ..first }..=Id { actor: u32::MAX, ..last });
            let of_actor = of_actor.filter(|id| id.actor == first.actor);
            found.extend(of_actor.map(|&id| (row + u64::from(id.number - first.number), id)));
        }
        row += run;
    }
    found.sort_unstable();
    let (mut rows, mut at) = (Rows::of(&document.operations, REPLACED_BY), 0);
    let read = |(row, id)| {
        rows.skip(row - at);
        at = row + 1;
        Ok((id, rows.next(&actors)?))
    };
    found.into_iter().map(read).collect()
}
