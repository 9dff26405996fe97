//! Measures the unpacked size of a chunk before it is loaded.
//!
//! Columns are run-length encoded and may also be deflated: 222 bytes can hold 40,000 characters, and 5,055
//! bytes five million. The cost of loading a document therefore depends on its rows, not on its size.
//!
//! Rows are only counted, not interpreted. A chunk that unpacks to too many bytes is rejected.

use std::ops::Add;

use merganser_plugin_sdk::Rejection;

use crate::columns::{BOOLEAN, GROUP, RAW, TEXT, Table, number, signed, sized};
use crate::contents::{self, Change, Document};

/// Load costs, in units of one operation (about 9,000 units of fuel). A change costs 4 units, plus one for
/// every 100 actors in the document. Deleting or overwriting a value costs one, and so do 64 unpacked bytes.
const OPERATIONS_PER_CHANGE: u64 = 4;
const ACTORS_PER_OPERATION: u64 = 100;
const BYTES_PER_OPERATION: u64 = 64;

/// The unpacked size of chunks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    pub(crate) changes: u64,
    pub(crate) operations: u64,
    /// How often a value was deleted or overwritten. A document has no rows for its deletions.
    pub(crate) replaced: u64,
    pub(crate) bytes: u64,
    pub(crate) actors: u64,
}

impl Weight {
    /// Returns the cost of loading and reading, in operations of one large change.
    pub(crate) fn cost(&self) -> u64 {
        // Dividing last keeps one more actor from raising the cost of a long history by a large step.
        let of_actors = self.changes.saturating_mul(self.actors) / ACTORS_PER_OPERATION;
        let changes = self.changes.saturating_mul(OPERATIONS_PER_CHANGE).saturating_add(of_actors);
        let operations = self.operations.saturating_add(self.replaced);
        operations.saturating_add(changes).saturating_add(self.bytes / BYTES_PER_OPERATION)
    }
}

impl Add for Weight {
    type Output = Weight;

    fn add(self, other: Weight) -> Weight {
        Weight {
            changes: self.changes.saturating_add(other.changes),
            operations: self.operations.saturating_add(other.operations),
            replaced: self.replaced.saturating_add(other.replaced),
            bytes: self.bytes.saturating_add(other.bytes),
            // Documents of one key share most of their actors.
            actors: self.actors.max(other.actors),
        }
    }
}

/// Measures a chunk of type `kind`. A deflated change must be inflated first.
pub(crate) fn of_chunk(kind: u8, contents: &[u8]) -> Result<Weight, Rejection> {
    let (changes, operations, actors) = match kind {
        0 => {
            let Document { actors, changes, operations, .. } = Document::read(contents)?;
            (changes, operations, actors.len())
        }
        1 => {
            let table = Change::read(contents)?.operations;
            let (operations, replaced) = rows(&table)?;
            return Ok(Weight { changes: 1, operations, replaced, bytes: table.bytes(), actors: 1 });
        }
        _ => contents::bundle(contents)?,
    };
    let bytes = changes.bytes() + operations.bytes();
    let ((changes, _), (operations, replaced)) = (rows(&changes)?, rows(&operations)?);
    Ok(Weight { changes, operations, replaced, bytes, actors: actors as u64 })
}

/// The most items per row that grouped columns have in real documents.
const ITEMS_PER_ROW: u64 = 8;

/// Returns the number of rows: the length of the longest column. Grouped columns (a change's dependencies,
/// the operations that one replaces) have several items per row, and are scaled down. Also returns the
/// number of those items.
fn rows(table: &Table<'_>) -> Result<(u64, u64), Rejection> {
    let (mut rows, mut items) = (0, 0);
    let mut group = None;
    for column in &table.0 {
        let of_column = values(column.kind, &column.data)
            .ok_or_else(|| Rejection::malformed("a column ends too early"))?;
        if group == Some(column.id) {
            items = items.max(of_column);
            rows = rows.max(of_column / ITEMS_PER_ROW);
        } else {
            rows = rows.max(of_column);
        }
        if column.kind == GROUP {
            group = Some(column.id);
        }
    }
    Ok((rows, items))
}

/// Counts the values of a column, over its repeated, literal and null runs.
fn values(kind: u8, mut data: &[u8]) -> Option<u64> {
    let mut rows = 0u64;
    while !data.is_empty() && kind != RAW {
        if kind == BOOLEAN {
            rows = rows.saturating_add(number(&mut data)?);
            continue;
        }
        let run = signed(&mut data)?;
        let values = match run {
            0 => {
                rows = rows.saturating_add(number(&mut data)?);
                0
            }
            1.. => 1,
            _ => run.unsigned_abs(),
        };
        rows = rows.saturating_add(run.unsigned_abs());
        for _ in 0..values {
            match kind {
                TEXT => drop(sized(&mut data)?),
                _ => drop(number(&mut data)?),
            }
        }
    }
    Some(rows)
}
