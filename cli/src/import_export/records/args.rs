//! The options of `import` for a file of records.

use super::expiry;
use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use encoding_rs::Encoding;
use std::time::Duration;

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Files of records")]
pub(crate) struct RecordArgs {
    /// The format of the records [default: csv or json, by the file's name or its first character].
    #[arg(long, value_enum, ignore_case = true)]
    pub(super) format: Option<Format>,
    /// The field or column that holds the key. `a.b` is the field `b` within `a` [default for mongodb and couchdb:
    /// _id].
    #[arg(long, value_name = "FIELD")]
    pub(super) key: Option<String>,
    /// The field that holds the sort key.
    #[arg(long, value_name = "FIELD")]
    pub(super) sort_key: Option<String>,
    /// Pad the sort key, a whole number, with zeros to this many digits, so that 9 sorts before 10.
    #[arg(long, value_name = "DIGITS", requires = "sort_key", value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) pad_sort_key: Option<u8>,
    /// Split keys that are paths: this many segments are the partition key, and the rest is the sort key. With 1,
    /// `app/db/host` becomes `app --sort db/host`.
    #[arg(long, value_name = "SEGMENTS", conflicts_with = "sort_key", value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) split_key: Option<u8>,
    /// What separates the segments of a key [default: /].
    #[arg(long, value_name = "TEXT", requires = "split_key", value_parser = NonEmptyStringValueParser::new())]
    pub(super) separator: Option<String>,
    /// Store only this field [default: the whole record, as a JSON object].
    #[arg(long, value_name = "FIELD")]
    pub(super) value: Option<String>,
    /// The field that holds the time of expiry: Unix seconds or milliseconds, or a time such as
    /// 2030-01-31T12:00:00Z [default: the keyspace's time to live applies].
    #[arg(long, value_name = "FIELD")]
    pub(super) expires: Option<String>,
    /// A record expires this long after the time in --expires, such as 30d.
    #[arg(long, value_name = "TIME", requires = "expires", value_parser = crate::args::duration)]
    pub(super) expires_after: Option<Duration>,
    /// The offset from UTC of the times in --expires that have none, such as +00:00 or -05:00.
    #[arg(long, value_name = "OFFSET", requires = "expires", allow_hyphen_values = true, value_parser = expiry::offset_minutes)]
    pub(super) utc_offset: Option<i16>,
    /// JSON: the files are the pages of one listing, in their order [default: each must be complete by itself].
    #[arg(long)]
    pub(super) pages: bool,
    /// The character encoding, such as windows-1252 or shift_jis [default: UTF-8, or what a byte order mark says].
    #[arg(long, value_name = "NAME", value_parser = super::start::encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    /// JSON: the records are the elements of this array, in an object such as {"data":[…]}. `a.b` is the array `b`
    /// within `a`.
    #[arg(long, value_name = "FIELD")]
    pub(super) array: Option<String>,
    /// CSV: store these columns as JSON numbers, digit for digit [default: every cell is a string].
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', value_parser = crate::args::list_item, help_heading = "CSV")]
    pub(super) numbers: Vec<String>,
    /// CSV: the character between cells, or `tab` [default: the comma, semicolon, tab or | of the header].
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter, help_heading = "CSV")]
    pub(super) delimiter: Option<u8>,
    /// CSV: double quotes are ordinary characters, and do not enclose cells.
    #[arg(long, help_heading = "CSV")]
    pub(super) no_quoting: bool,
    #[command(flatten)]
    pub(super) table: super::table_args::TableArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// A table with a header row.
    Csv,
    /// The same, with tabs between the cells.
    Tsv,
    /// An array of objects, or one object after another (NDJSON).
    #[value(alias = "ndjson", alias = "jsonl")]
    Json,
    /// An export to S3 in DynamoDB JSON, or the output of `aws dynamodb scan`.
    Dynamodb,
    /// The output of `mongoexport`.
    Mongodb,
    /// The answer to `_all_docs?include_docs=true`, or a file of `couchbackup` or `pouchdb-dump`.
    Couchdb,
    /// The output of `etcdctl get -w json`.
    Etcd,
    /// The output of `consul kv export`.
    Consul,
}

impl RecordArgs {
    /// Returns each flag, and whether it is given.
    pub(crate) fn flags(&self) -> Vec<(&'static str, bool)> {
        let mut flags = vec![
            ("--format", self.format.is_some()),
            ("--pages", self.pages),
            ("--split-key", self.split_key.is_some()),
            ("--encoding", self.encoding.is_some()),
        ];
        flags.extend(self.field_flags());
        flags.extend(self.table_flags());
        flags
    }

    pub(super) fn field_flags(&self) -> [(&'static str, bool); 5] {
        [
            ("--key", self.key.is_some()),
            ("--sort-key", self.sort_key.is_some()),
            ("--value", self.value.is_some()),
            ("--expires", self.expires.is_some()),
            ("--array", self.array.is_some()),
        ]
    }

    pub(super) fn table_flags(&self) -> Vec<(&'static str, bool)> {
        vec![
            ("--numbers", !self.numbers.is_empty()),
            ("--delimiter", self.delimiter.is_some()),
            ("--no-quoting", self.no_quoting),
            ("--loose-quotes", self.table.loose_quotes),
            ("--header-line", !self.table.header_line.is_empty()),
            ("--no-header", self.table.no_header),
            ("--skip-lines", !self.table.skip_lines.is_empty()),
            ("--data-lines", !self.table.data_lines.is_empty()),
            ("--uneven-rows", self.table.uneven_rows),
            ("--key-by-line", self.table.key_by_line),
        ]
    }

    /// Returns the names of all fields that the options mention, the key's first.
    pub(super) fn fields_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let single = [&mut self.key, &mut self.sort_key, &mut self.value, &mut self.expires];
        single.into_iter().flatten().chain(&mut self.numbers)
    }
}

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | br"\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("must be one ASCII character other than a quote, or `tab`".into()),
    }
}
