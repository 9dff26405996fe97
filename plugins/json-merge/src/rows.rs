//! What matching the items of a container gives: a row for each item, with its three versions.

use merganser_json::{Value, same_bytes};

use crate::rules::Removals;

/// The indexes of the sides.
pub(crate) const EARLIER: usize = 0;
pub(crate) const LATER: usize = 1;

/// A value in the base and in both siblings.
#[derive(Clone, Copy, Default)]
pub(crate) struct Versions<'a> {
    pub(crate) base: Option<Value<'a>>,
    pub(crate) earlier: Option<Value<'a>>,
    pub(crate) later: Option<Value<'a>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    pub(crate) versions: Versions<'a>,
    pub(crate) mark: Mark,
}

impl<'a> From<Versions<'a>> for Row<'a> {
    fn from(versions: Versions<'a>) -> Row<'a> {
        Row { versions, mark: Mark::None }
    }
}

/// What happened to an element that its versions do not show.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    None,
    /// Both sides changed it, and one may instead have replaced it with another element.
    Guessed,
    /// The sides put different objects into one slot, so their members must not be mixed.
    Rivals,
    /// Both sides added it, at different places of the array.
    AddedApart,
    /// One side moved it within the array, and the other removed it.
    MovedAndRemoved,
    /// One side moved it to another array, and the other removed it where this rule applies.
    TransferredAndRemoved(Removals),
    /// It is not where one of the sides moved it.
    MoveDiscarded,
    MovesCoincided,
    /// It is new, and the other side added its id to another array. Both objects stay.
    Namesake,
}

/// The items of an object or an array, matched across its versions.
pub(crate) struct Aligned<'a> {
    /// In the order of the result. Items that both sides removed come last.
    pub(crate) rows: Vec<Row<'a>>,
    pub(crate) order: Order,
    /// The sides added different elements with the same `key` or `name`, which all stay.
    pub(crate) has_namesakes: bool,
    /// The versions can be read in another way, which gives another result.
    pub(crate) is_guessed: bool,
}

/// How the moves that the two sides made within a container relate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Unchanged,
    Independent,
    /// Both sides may have acted on one element, but the result contradicts neither.
    Coinciding,
    /// The result lacks a move.
    Competing,
}

pub(crate) fn same_text(one: Option<Value<'_>>, other: Option<Value<'_>>) -> bool {
    same_bytes(one.map_or(b"", Value::text), other.map_or(b"", Value::text))
}
