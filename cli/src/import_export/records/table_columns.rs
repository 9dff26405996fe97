//! Gives each column of a table a distinct name, and finds the columns that the options mention.

use super::{args::RecordArgs, bad_input, mapping::Note, quoted};
use crate::import_export::load::Severity::Info;
use anyhow::Result;
use std::collections::HashSet;

pub(super) struct Columns {
    /// The cells of the header, up to the last that is not empty.
    pub(super) written: Vec<String>,
    /// The name of the field for each of these.
    pub(super) names: Vec<String>,
    /// The number of cells that a row may have. Those without a name must be empty.
    pub(super) width: usize,
    pub(super) folded: HashSet<String>,
    taken: HashSet<String>,
    /// The number of columns up to the last in which an observed row has text.
    used: usize,
    /// Whether an observed row has a cell for each name.
    has_whole_row: bool,
}

impl Columns {
    pub(super) fn new(mut written: Vec<String>, note: Note) -> Columns {
        let width = written.len();
        written.truncate(filled_width(&written));
        let mut taken: HashSet<String> = written.iter().cloned().collect();
        let (mut names, mut seen) = (Vec::new(), HashSet::new());
        for (index, cell) in written.iter().enumerate() {
            let name = if cell.is_empty() {
                note(Info, "a column without a name is stored under its position, such as `column 1`");
                unused(positional(index), &taken)
            } else if seen.insert(cell.clone()) {
                cell.clone()
            } else {
                note(Info, "a repeated name of a column gets its position, such as `price (column 3)`");
                unused(format!("{cell} ({})", positional(index)), &taken)
            };
            taken.insert(name.clone());
            names.push(name);
        }
        let folded = written.iter().map(|name| folded(name)).filter(|name| !name.is_empty()).collect();
        Columns { written, names, width, folded, taken, used: 0, has_whole_row: false }
    }

    /// Notes which columns a row uses.
    pub(super) fn observe(&mut self, cells: &[&str]) {
        self.used = self.used.max(filled_width(cells));
        self.has_whole_row |= cells.len() >= self.names.len();
    }

    /// Returns whether a row lacks cells, but only in columns that the observed rows leave empty. Without a whole
    /// row, nothing shows that the missing columns are the last ones. A row that ends with a delimiter has lost another.
    pub(super) fn lacks_only_unused(&self, cells: &[&str]) -> bool {
        self.has_whole_row
            && filled_width(cells) == cells.len()
            && (self.used..self.names.len()).contains(&cells.len())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.taken.contains(name)
    }

    /// Returns the name for a cell beyond the named columns.
    pub(super) fn further(&self, index: usize) -> String {
        unused(positional(index), &self.taken)
    }

    /// If the row has exactly the header's names, returns them in the row's order and the header's spelling.
    pub(super) fn reordered(&self, cells: &[&str]) -> Option<Vec<String>> {
        if filled_width(cells) != self.written.len() {
            return None;
        }
        let (mut left, mut header) = (self.written.clone(), Vec::new());
        for cell in &cells[..self.written.len()] {
            let exact = left.iter().position(|name| name == bare(cell));
            let index = exact.or_else(|| left.iter().position(|name| folded(name) == folded(bare(cell))))?;
            header.push(left.remove(index));
        }
        header.resize(cells.len(), String::new());
        Some(header)
    }
}

pub(super) fn positional(index: usize) -> String {
    format!("column {}", index + 1)
}

fn unused(mut name: String, taken: &HashSet<String>) -> String {
    while taken.contains(&name) {
        name.push('_');
    }
    name
}

/// Returns the number of cells up to the last that is not blank.
pub(super) fn filled_width(cells: &[impl AsRef<str>]) -> usize {
    cells.iter().rposition(|cell| !cell.as_ref().trim().is_empty()).map_or(0, |last| last + 1)
}

/// Returns the name in a cell of a later header. In joined files, a byte order mark may hide its quotes from the parser.
pub(super) fn bare(cell: &str) -> &str {
    cell.trim_matches([merganser_server::text::MARK, '"']).trim()
}

/// Changes the names in `args` to the header's spelling.
pub(super) fn match_names(columns: &[String], args: &mut RecordArgs) -> Result<()> {
    for name in args.fields_mut().filter(|name| !columns.contains(name)) {
        let mut similar = columns.iter().filter(|column| folded(column) == folded(name));
        match (similar.next(), similar.next()) {
            (Some(column), None) => name.clone_from(column),
            (Some(one), Some(other)) => {
                let what =
                    format!("{} could be the column {} or {}", quoted(name), quoted(one), quoted(other));
                return Err(bad_input(what, "spell the name exactly as the header does"));
            }
            (None, _) => {
                let what = format!(
                    "the header has no column {}, only {}",
                    quoted(name),
                    quoted(&columns.join(", "))
                );
                return Err(bad_input(
                    what,
                    "check the name; --header-line names another header, and --delimiter the character between its cells",
                ));
            }
        }
    }
    Ok(())
}

/// Makes `Order ID`, `order_id` and `orderId` equal.
pub(super) fn folded(name: &str) -> String {
    name.to_lowercase().replace(|c: char| c.is_whitespace() || matches!(c, '_' | '-'), "")
}
