//! Tells a later header from data, by comparing a row with the header and with the first rows of the table.
//!
//! The first rows are checked before anything is stored. `--header-line` does not turn the checks off, because a file
//! with a title can have a second header too. The key's name in another spelling needs a second sign, such as text in a
//! column of numbers.

use super::{
    json::is_number,
    table_above::Above,
    table_columns::{Columns, bare, filled_width, folded},
};
use merganser_server::text::MARK;
use std::collections::{HashMap, HashSet};

/// A cell that so many different rows have in one column is a value, even if each of them resembles a header.
const VALUE_ROWS_MIN: usize = 3;

pub(super) enum Kind {
    Data,
    /// Probably data, but with one sign of a header.
    Doubtful,
    /// The header again.
    Repeat,
    /// The header's names in another order.
    Reordered(Vec<String>),
    /// It could be a header with other columns.
    Header,
}

/// What the first rows say about each column.
pub(super) struct Sample {
    /// The name of the key's column, or else of the first.
    key: String,
    folded_key: String,
    /// Pairs of a column's name and a cell that is known to be data.
    values: HashSet<(String, String)>,
    /// Whether all the cells of a column are numbers.
    is_numeric: HashMap<String, bool>,
}

impl Sample {
    pub(super) fn new(rows: &[Vec<&str>], columns: &Columns, key: Option<&String>) -> Sample {
        let key = key.or(columns.names.first()).cloned().unwrap_or_default();
        let mut sample =
            Sample { folded_key: folded(&key), key, values: HashSet::new(), is_numeric: HashMap::new() };
        let mut counts: HashMap<(&str, &str), usize> = HashMap::new();
        let distinct: HashSet<&Vec<&str>> = rows.iter().collect();
        for cells in distinct {
            let is_data = sample.shared_names(cells, columns).is_none();
            for (name, &cell) in columns.names.iter().zip(cells).filter(|(_, cell)| !cell.trim().is_empty()) {
                let count = counts.entry((name.as_str(), cell)).or_default();
                *count += 1;
                if is_data || (*count >= VALUE_ROWS_MIN && *name != sample.key) {
                    sample.values.insert((name.clone(), cell.to_owned()));
                }
                if is_data {
                    *sample.is_numeric.entry(name.clone()).or_insert(true) &= is_number(cell.trim());
                }
            }
        }
        sample
    }

    /// Returns how many of the header's names a row has, if it resembles a header: it has the key's name, or two
    /// names in other columns than their own. A name in its own column is how surveys mark a checked box.
    fn shared_names(&self, cells: &[&str], columns: &Columns) -> Option<usize> {
        let (mut shared, mut moved) = (HashSet::new(), 0);
        for (index, cell) in cells.iter().enumerate() {
            let name = folded(bare(cell));
            // Below the header `id,0,1,2`, any row may have these numbers.
            if columns.folded.contains(&name)
                && !shared.contains(&name)
                && name.contains(|c: char| !c.is_ascii_digit() && c != '.')
            {
                moved += usize::from(columns.written.get(index).is_none_or(|own| folded(own) != name));
                shared.insert(name);
            }
        }
        (moved > 1 || shared.contains(&self.folded_key)).then_some(shared.len())
    }

    /// Returns whether a row with the header's names can only be the header of a further file: it begins with a byte
    /// order mark, or the keys are numbers.
    pub(super) fn begins_file(&self, cells: &[&str]) -> bool {
        cells.first().is_some_and(|cell| cell.starts_with(MARK))
            || self.is_numeric.get(&self.key) == Some(&true)
    }

    /// `is_set_apart` says that only empty lines are between the header and this row, as below a title.
    pub(super) fn kind(
        &self,
        cells: &[&str],
        columns: &Columns,
        above: &mut Above,
        is_set_apart: bool,
    ) -> Kind {
        match self.kind_by_names(cells, columns, is_set_apart) {
            kind @ (Kind::Data | Kind::Doubtful) => above.add(cells, columns, &self.key).unwrap_or(kind),
            kind => kind,
        }
    }

    fn kind_by_names(&self, cells: &[&str], columns: &Columns, is_set_apart: bool) -> Kind {
        let filled = &cells[..filled_width(cells)];
        if filled.iter().map(|cell| bare(cell)).eq(&columns.written) {
            return Kind::Repeat;
        }
        let Some(shared) = self.shared_names(cells, columns) else { return Kind::Data };
        if cells.iter().filter(|cell| !cell.trim().is_empty()).count() < 2 {
            return Kind::Data;
        }
        match columns.reordered(cells) {
            Some(header) if header.starts_with(&columns.written) => return Kind::Repeat,
            Some(header) => return Kind::Reordered(header),
            None => {}
        }
        let has_key = cells.iter().any(|cell| bare(cell) == self.key);
        let mut is_like_header = shared > 1 || is_set_apart || has_key;
        let (mut has_number, mut has_value) = (false, false);
        for (name, &cell) in columns.names.iter().zip(cells).filter(|(_, cell)| !cell.trim().is_empty()) {
            if is_number(cell.trim()) {
                // Years can be the names of columns.
                has_number |= !is_number(name) && !is_set_apart;
            } else {
                has_value |= self.values.contains(&(name.clone(), cell.to_owned()));
                is_like_header |= self.is_numeric.get(name) == Some(&true);
            }
        }
        let is_wider = filled.len() > columns.names.len();
        if is_like_header && (is_wider || !(has_number || has_value)) {
            Kind::Header
        } else if has_key && !has_value {
            Kind::Doubtful
        } else {
            Kind::Data
        }
    }
}
