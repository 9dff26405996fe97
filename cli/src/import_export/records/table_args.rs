//! The options of `import` for irregular tables.

use clap::Args;
use std::ops::RangeInclusive;

#[derive(Clone, Debug, Args)]
pub(crate) struct TableArgs {
    /// CSV: accept text after a closing quote, so that `"Big" Ben` is read as `Big Ben`.
    #[arg(long, conflicts_with = "no_quoting", help_heading = "CSV")]
    pub(super) loose_quotes: bool,
    /// CSV: the line of the header, counted from 1, or of each header in joined tables, such as 1,40 [default: the
    /// first row with the key's column].
    #[arg(long, value_name = "LINES", value_delimiter = ',', value_parser = line, help_heading = "CSV")]
    pub(super) header_line: Vec<u64>,
    /// CSV: every row is data, and the columns are named `column 1`, `column 2` and so on.
    #[arg(long, conflicts_with = "header_line", help_heading = "CSV")]
    pub(super) no_header: bool,
    /// CSV: skip the rows that begin in these lines, such as 2,10-12,500- (the last means to the end).
    #[arg(long, value_name = "LINES", value_delimiter = ',', value_parser = lines, help_heading = "CSV")]
    pub(super) skip_lines: Vec<RangeInclusive<u64>>,
    /// CSV: the rows that begin in these lines are data, even if they resemble a header, such as 7 or 2-.
    #[arg(long, value_name = "LINES", value_delimiter = ',', value_parser = lines, help_heading = "CSV")]
    pub(super) data_lines: Vec<RangeInclusive<u64>>,
    /// CSV: accept rows with fewer or more cells than the header. Missing cells are null, and further ones are named
    /// by their position, such as `column 7`.
    #[arg(long, help_heading = "CSV")]
    pub(super) uneven_rows: bool,
    /// CSV: use the number of each row's line as its key, for a table without a unique column.
    #[arg(long, conflicts_with = "key", help_heading = "CSV")]
    pub(super) key_by_line: bool,
}

impl TableArgs {
    pub(super) fn is_data(&self, line: u64) -> bool {
        self.data_lines.iter().any(|range| range.contains(&line))
    }

    /// Returns whether the options say that this line is not part of the table.
    pub(super) fn skips(&self, line: u64) -> bool {
        let is_above = self.header_line.iter().min().is_some_and(|first| line < *first);
        is_above || self.skip_lines.iter().any(|range| range.contains(&line))
    }
}

fn line(text: &str) -> Result<u64, String> {
    match text.trim().parse::<u64>() {
        Ok(line) if line > 0 => Ok(line),
        _ => Err("must be the number of a line, counted from 1".into()),
    }
}

fn lines(text: &str) -> Result<RangeInclusive<u64>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let last = if last.trim().is_empty() { u64::MAX } else { line(last)? };
    let range = line(first)?..=last;
    if range.is_empty() { Err("a range must not end before it begins".into()) } else { Ok(range) }
}
