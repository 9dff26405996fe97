//! The formats of `export`, and what the name of its output says about them.

use crate::{failure::Failure, input::is_dash};
use clap::ValueEnum;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// One file for each key, containing only its value.
    Tree,
    /// JSON Lines, with binary keys, sort keys, content types, expiry and siblings.
    Jsonl,
    /// A table with a row for each JSON document, for spreadsheets.
    Csv,
    /// The JSON documents, one on each line, for tools such as jq.
    Ndjson,
}

/// Returns the format that applies without `--format`. A name that promises another kind of file is refused.
pub(super) fn of(path: &Path) -> Result<Format, Failure> {
    let refuse = |flags: &str| {
        let what = format!("the name {} does not say which format to write", path.display());
        Err(Failure::usage(what, format!("add {flags}; for a directory of files, add --format tree")))
    };
    let is_stream = is_dash(path) || std::fs::metadata(path).is_ok_and(|it| !it.is_dir() && !it.is_file());
    match extension(path).as_str() {
        "csv" | "tsv" => Ok(Format::Csv),
        "jsonl" | "ndjson" => Ok(Format::Jsonl),
        _ if is_stream => Ok(Format::Jsonl),
        "xlsx" | "xls" | "ods" => refuse("--format csv, with a name that ends in .csv"),
        other if other == "json" || is_gzip(path) => {
            refuse("--format jsonl for a copy of the keyspace, or --format ndjson for its documents")
        }
        _ => Ok(Format::Tree),
    }
}

/// Returns what follows the last dot, in lower case and without `.gz`.
fn extension(path: &Path) -> String {
    let name = path.to_string_lossy().to_lowercase();
    name.trim_end_matches(".gz").rsplit_once('.').unwrap_or_default().1.to_owned()
}

pub(super) fn is_gzip(path: &Path) -> bool {
    path.to_string_lossy().to_lowercase().ends_with(".gz")
}

/// Returns the delimiter that the name of a table asks for.
pub(super) fn delimiter_for(path: &Path) -> Option<char> {
    (extension(path) == "tsv").then_some('\t')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tsv_has_tabs() {
        let found = ["o.tsv", "O.TSV.GZ", "o.csv"].map(|name| delimiter_for(Path::new(name)));
        assert_eq!(found, [Some('\t'), Some('\t'), None]);
    }

    #[test]
    fn the_name_decides_the_format() {
        for (name, format) in [
            ("out.csv", Some(Format::Csv)),
            ("OUT.TSV.GZ", Some(Format::Csv)),
            ("out.jsonl.gz", Some(Format::Jsonl)),
            ("-", Some(Format::Jsonl)),
            ("out.csv/", Some(Format::Tree)),
            ("csv", Some(Format::Tree)),
            ("out.json", None),
            ("out.xlsx", None),
            ("out.tar.gz", None),
        ] {
            assert_eq!(of(Path::new(name)).ok(), format, "{name}");
        }
    }
}
