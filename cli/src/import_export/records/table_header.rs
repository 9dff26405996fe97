//! Finds the header of a table, and with it the delimiter: the header is the first row with the key's column.

use super::{
    args::{Format, RecordArgs},
    bad_input, quoted,
    text::utf8,
};
use anyhow::{Context as _, Result};
use std::collections::HashSet;

/// How far into the input the header must end.
pub(super) const SEARCHED_BYTES_MAX: usize = 256 << 10;
const SEARCHED_LINES_MAX: usize = 100;
const DELIMITERS: &[u8] = b",;\t|";

/// How the rows of a table are written.
#[derive(Clone, Copy)]
pub(super) struct Dialect {
    pub(super) delimiter: u8,
    pub(super) has_quoting: bool,
    /// Whether a space follows each delimiter, as in `id, name`.
    pub(super) is_padded: bool,
}

impl Dialect {
    pub(super) fn reader<R: std::io::Read>(self, text: R) -> csv::Reader<R> {
        let mut builder = csv::ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(self.delimiter).quoting(self.has_quoting);
        builder.from_reader(text)
    }
}

/// Returns the offset of the header within the start of the input, and the table's dialect.
pub(super) fn find(start: &[u8], args: &RecordArgs) -> Result<(usize, Dialect)> {
    let key = args.key.as_deref().unwrap_or_default();
    let delimiters = match (&args.delimiter, args.format) {
        (Some(delimiter), _) => std::slice::from_ref(delimiter),
        (None, Some(Format::Tsv)) => b"\t",
        (None, _) => DELIMITERS,
    };
    let is_line_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
    let offsets =
        (0..start.len()).filter(|&at| !is_line_end(&start[at]) && (at == 0 || is_line_end(&start[at - 1])));
    // A row of one cell may be a title that happens to be the key's name, so a wider row is preferred.
    let mut narrow = None;
    for offset in offsets.take(SEARCHED_LINES_MAX) {
        let (mut widest, mut width) = (None, 0);
        for &delimiter in delimiters {
            let dialect = Dialect { delimiter, has_quoting: !args.no_quoting, is_padded: false };
            let mut row = csv::ByteRecord::new();
            dialect.reader(&start[offset..]).read_byte_record(&mut row)?;
            let is_key = |cell| folded(String::from_utf8_lossy(cell).trim_matches([' ', '"'])) == folded(key);
            let filled = row.iter().filter(|cell| !cell.is_empty()).count();
            if filled > width && row.iter().any(is_key) {
                let is_padded =
                    filled > 1 && row.iter().skip(1).all(|cell| cell.is_empty() || cell.starts_with(b" "));
                (widest, width) = (Some((offset, Dialect { is_padded, ..dialect })), filled);
            }
        }
        match widest {
            Some(found) if width > 1 => return Ok(found),
            found => narrow = narrow.or(found),
        }
    }
    if let Some(found) = narrow {
        return Ok(found);
    }
    let first = start.trim_ascii_start().split(is_line_end).next().unwrap_or_default();
    let first = quoted(utf8(first).context("the first row")?);
    Err(bad_input(
        format!(
            "none of the first {SEARCHED_LINES_MAX} rows is a header with the column {}; the first is {first}",
            quoted(key)
        ),
        "check --key, add a header row, or name the character between the cells with --delimiter",
    ))
}

/// Checks the names of the columns, and changes the names in `args` to the header's spelling.
pub(super) fn match_names(columns: &[String], args: &mut RecordArgs) -> Result<()> {
    let mut distinct = HashSet::new();
    if let Some(name) = columns.iter().find(|name| !name.is_empty() && !distinct.insert(*name)) {
        return Err(bad_input(format!("two columns have the name {}", quoted(name)), "rename one of them"));
    }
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
                return Err(bad_input(what, "check the name"));
            }
        }
    }
    Ok(())
}

/// Makes `Order ID`, `order_id` and `orderId` equal.
fn folded(name: &str) -> String {
    name.to_lowercase().replace(|c: char| c.is_whitespace() || matches!(c, '_' | '-'), "")
}
