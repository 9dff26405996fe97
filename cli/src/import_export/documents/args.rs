//! The options of `export` for CSV and plain NDJSON.

use crate::{
    failure::Failure,
    import_export::{export_format::Format, refuse_flags},
};
use clap::{Args, builder::NonEmptyStringValueParser};

#[derive(Debug, Default, Args)]
pub(crate) struct DocumentArgs {
    /// CSV and NDJSON: add each key to its document, as a field with this name [default: as _key, unless one field
    /// holds the key in every document].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), help_heading = "CSV and NDJSON")]
    pub(super) key_field: Option<String>,
    /// CSV and NDJSON: add each sort key to its document, as a field with this name [default: as _sort_key, unless
    /// one field holds the sort key in every document].
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), help_heading = "CSV and NDJSON")]
    pub(super) sort_key_field: Option<String>,
    /// CSV and NDJSON: do not add _key and _sort_key, even if the documents lack their keys.
    #[arg(long, help_heading = "CSV and NDJSON")]
    pub(super) no_keys: bool,
    /// CSV and NDJSON: for a replicated type, export the answer to this query instead of the encoded state. Without
    /// QUERY, export the whole value, such as a counter's total.
    #[arg(long, num_args = 0..=1, default_missing_value = "", help_heading = "CSV and NDJSON")]
    pub(super) query: Option<String>,
    /// CSV: change no cell [default: put an apostrophe before a cell that a spreadsheet could run as a formula].
    #[arg(long, help_heading = "CSV and NDJSON")]
    pub(super) exact: bool,
    /// CSV: leave out the byte order mark, by which spreadsheets recognize UTF-8.
    #[arg(long, help_heading = "CSV and NDJSON")]
    pub(super) no_bom: bool,
    /// CSV: the character between cells: a comma, a semicolon or `tab` [default: a comma, or a tab for FILE.tsv].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter, help_heading = "CSV and NDJSON")]
    pub(super) delimiter: Option<char>,
}

impl DocumentArgs {
    /// Refuses the flags that the format would ignore, and those that contradict each other.
    pub(in crate::import_export) fn check(&self, format: Format) -> Result<(), Failure> {
        if format != Format::Csv {
            let flags = [
                ("--exact", self.exact),
                ("--no-bom", self.no_bom),
                ("--delimiter", self.delimiter.is_some()),
            ];
            refuse_flags(&flags, "is for --format csv")?;
        }
        if matches!(format, Format::Tree | Format::Jsonl) {
            let flags = [
                ("--key-field", self.key_field.is_some()),
                ("--sort-key-field", self.sort_key_field.is_some()),
                ("--no-keys", self.no_keys),
                ("--query", self.query.is_some()),
            ];
            refuse_flags(&flags, "is for --format csv or ndjson")?;
        }
        if self.key_field.is_some() && self.key_field == self.sort_key_field {
            return Err(Failure::usage(
                "--key-field and --sort-key-field are the same",
                "give them two names",
            ));
        }
        Ok(())
    }
}

fn delimiter(text: &str) -> Result<char, String> {
    match text {
        "," => Ok(','),
        ";" => Ok(';'),
        "tab" | "\t" | r"\t" => Ok('\t'),
        _ => Err("must be a comma, a semicolon or `tab`".into()),
    }
}
