//! Notices a later header by how it differs from the rows above it, even if it lacks the key's name.
//!
//! A cell stands out if it is the first text in a column of numbers, or the first of the header's names in a column of
//! text. Two such cells stop the import if one is a name or a key without digits, and so does the key's name among
//! numeric keys.

use super::{
    json::is_number,
    table_columns::{Columns, bare, filled_width, folded},
    table_sample::Kind,
};
use crate::import_export::documents::KEY_NAMES;
use std::collections::HashSet;

/// What tables write for a missing number.
const PLACEHOLDERS: [&str; 8] = ["na", "n/a", "#n/a", "nan", "null", "none", "unknown", "\\n"];

/// What a column has held. Each kind includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Held {
    Nothing,
    Numbers,
    Text,
    /// The name of a column, as surveys write for a checked box.
    Names,
}

/// The rows since the last header.
#[derive(Default)]
pub(super) struct Above {
    held: Vec<Held>,
}

impl Above {
    /// Adds a row, and returns its kind if it is unlike the earlier ones. `key` is the name of the key's column.
    pub(super) fn add(&mut self, cells: &[&str], columns: &Columns, key: &str) -> Option<Kind> {
        // Every header that `export` writes with this name has it, and its rows can hold anything.
        if key == KEY_NAMES[0] {
            return None;
        }
        self.held.resize(columns.names.len(), Held::Nothing);
        let (mut unlike, mut has_number, mut has_key, mut is_confirmed) = (0, false, false, false);
        for ((held, name), cell) in self.held.iter_mut().zip(&columns.names).zip(cells) {
            let (cell, before) = (bare(cell), *held);
            let now = held_in(cell, columns);
            *held = before.max(now);
            has_number |= now == Held::Numbers;
            if before == Held::Nothing || now <= before {
                continue;
            }
            if before == Held::Numbers && cell == key && name == key {
                return (filled_width(cells) > 1).then_some(Kind::Header);
            }
            unlike += 1;
            has_key |= cell == key;
            // A key such as `10A` can follow numeric ones.
            is_confirmed |= name == key && !cell.contains(char::is_numeric);
            is_confirmed |= columns.folded.contains(&folded(cell));
        }
        if unlike == 0 || (has_number && !has_key) || !could_be_names(cells) {
            return None;
        }
        let names_key = !key.is_empty()
            && cells.iter().any(|cell| bare(cell) != key && folded(bare(cell)) == folded(key));
        match (is_confirmed, names_key) {
            (true, _) if unlike > 1 || names_key => Some(Kind::Header),
            // Text among the numbers of one column is no sign by itself.
            (false, false) if unlike < 2 => None,
            _ => Some(Kind::Doubtful),
        }
    }
}

fn held_in(cell: &str, columns: &Columns) -> Held {
    if PLACEHOLDERS.iter().any(|word| cell.eq_ignore_ascii_case(word)) {
        Held::Nothing
    } else if !cell.contains(char::is_alphabetic) {
        // Dates and formatted numbers count too.
        if cell.contains(char::is_numeric) { Held::Numbers } else { Held::Nothing }
    } else if is_number(cell) {
        Held::Numbers
    } else if columns.has(cell) {
        Held::Names
    } else {
        Held::Text
    }
}

/// Returns whether the row has several cells, all different, and no gap between them.
fn could_be_names(cells: &[&str]) -> bool {
    let names = cells[..filled_width(cells)].iter().map(|cell| bare(cell));
    let mut seen = HashSet::new();
    names.skip_while(|name| name.is_empty()).all(|name| !name.is_empty() && seen.insert(name))
        && seen.len() > 1
}
