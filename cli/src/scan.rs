//! `scan`, `keys` and `count`: list or count the keys of a keyspace or of one partition.
//!
//! Each key is printed on its own line, in the form that other commands accept. `scan` adds the value after a
//! tab. To write values to files, use `export`.

use crate::{
    args::Global,
    failure::{self, Exit},
    key::{self, bytes},
    kv::entry_json,
    output::{Output, bytes_json, clean, size},
};
use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use futures::future::try_join_all;
use merganser_client::{Bare, Entry, Error, Level, Page, Scan, add_counts, proto::Counts};
use serde_json::{Value, json};
use std::{
    ffi::OsString,
    time::{Duration, SystemTime},
};

/// The number of keys in a page. Pages that include values are smaller (`PAGE_VALUES`).
const PAGE_KEYS: u64 = 1_000;
const PAGE_VALUES: u64 = 250;
/// The length of the longest value that a line shows; for a longer one it shows the size.
const SHOWN_MAX: usize = 120;

/// A range of keys in a keyspace.
#[derive(Debug, Args)]
pub(crate) struct Range {
    /// The name of the keyspace.
    keyspace: String,
    /// Only keys with this partition key, ordered by sort key [default: all keys, in an unspecified order].
    partition: Option<OsString>,
    /// PARTITION is given as hexadecimal digits.
    #[arg(long, requires = "partition")]
    key_hex: bool,
    /// Only sort keys with this prefix.
    #[arg(long, value_name = "SORT_KEY", requires = "partition")]
    prefix: Option<OsString>,
    /// Start at this sort key (inclusive).
    #[arg(long, value_name = "SORT_KEY", requires = "partition")]
    from: Option<OsString>,
    /// End before this sort key (exclusive).
    #[arg(long, value_name = "SORT_KEY", requires = "partition")]
    to: Option<OsString>,
    /// Read the whole keyspace in this many parallel segments; their keys are interleaved.
    #[arg(long, value_name = "NUMBER", conflicts_with = "partition", value_parser = clap::value_parser!(u32).range(1..=32))]
    parallel: Option<u32>,
    /// How many replicas must answer for each key: ONE, QUORUM, ALL, LOCAL_ONE, LOCAL_QUORUM, EACH_QUORUM or a
    /// number [default: the keyspace's].
    #[arg(long, value_name = "R")]
    read: Option<Level>,
}

#[derive(Debug, Args)]
pub(crate) struct ScanArgs {
    #[command(flatten)]
    range: Range,
    /// List in descending order of sort key.
    #[arg(long, requires = "partition")]
    backwards: bool,
    /// The maximum number of keys [default: all].
    #[arg(long, value_name = "NUMBER", conflicts_with = "parallel", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue an earlier scan from the page token that it printed. All other arguments must be the same.
    #[arg(long, value_name = "PAGE_TOKEN", conflicts_with = "parallel", value_parser = page_token)]
    page: Option<Bytes>,
}

#[derive(Debug, Args)]
pub(crate) struct KeysArgs {
    #[command(flatten)]
    scan: ScanArgs,
    /// List only the key that a node's log or the audit log names by this `key_blake3`.
    #[arg(long, value_name = "HASH", conflicts_with = "limit")]
    blake3: Option<blake3::Hash>,
}

#[derive(Debug, Args)]
pub(crate) struct ValuesArgs {
    #[command(flatten)]
    scan: ScanArgs,
    /// For a replicated type, print the answer to this query instead of the encoded state. Without PATH, print the
    /// whole value, such as a counter's total.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "")]
    query: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct CountArgs {
    #[command(flatten)]
    range: Range,
    /// Count exactly, by reading every key; --read implies this [default: use the counts that one replica
    /// keeps, which include expired values until they are collected].
    #[arg(long)]
    exact: bool,
}

pub(crate) fn page_token(digits: &str) -> Result<Bytes, String> {
    let bytes = hex::decode(digits).ok().filter(|bytes| !bytes.is_empty());
    bytes.map(Bytes::from).ok_or_else(|| "expected the page token that an earlier scan ended with".into())
}

impl Range {
    /// Returns one scan for each segment.
    async fn scans(&self, global: &Global) -> Result<Vec<Scan>> {
        let client = global.connect().await?;
        let keyspace = client.keyspace(&self.keyspace).with_read_level(self.read.unwrap_or_default());
        let Some(partition) = &self.partition else {
            let count = self.parallel.unwrap_or(1);
            return Ok((0..count).map(|index| keyspace.scan().segment(index, count)).collect());
        };
        let mut scan = keyspace.scan_partition(bytes(partition, self.key_hex)?);
        let sort = |key: &Option<OsString>| key.as_ref().map(|key| bytes(key, false)).transpose();
        if let Some(prefix) = sort(&self.prefix)? {
            scan = scan.prefix(prefix);
        }
        if let Some(from) = sort(&self.from)? {
            scan = scan.from(from);
        }
        if let Some(to) = sort(&self.to)? {
            scan = scan.to(to);
        }
        Ok(vec![scan])
    }
}

pub(crate) async fn keys(args: KeysArgs, global: &Global, output: Output) -> Result<Exit> {
    let page = async |scan: Scan, from| {
        let mut page = scan.page_of_keys(from).await?;
        page.items.retain(|key| args.blake3.is_none_or(|hash| merganser_server::key_hash(key) == hash));
        Ok(page)
    };
    run((&args.scan, PAGE_KEYS), (global, output), page, |key| key::shown(key), |key| bytes_json(key))
        .await?;
    Ok(Exit::Ok)
}

pub(crate) async fn scan(args: ValuesArgs, global: &Global, output: Output) -> Result<Exit> {
    let any_failed = std::cell::Cell::new(false);
    let page = async |mut scan: Scan, from| {
        if let Some(path) = &args.query {
            scan = scan.query(path.clone());
        }
        let page = if output.json {
            let Page { items, next } = scan.page(from).await?;
            Page { items: items.into_iter().map(|entry| Ok(Bare::Entry(Box::new(entry?)))).collect(), next }
        } else {
            scan.page_of_values(from).await?
        };
        any_failed.set(any_failed.get() || page.items.iter().any(Result::is_err));
        Ok(page)
    };
    let json = |item: &Result<Bare, Error>| match item {
        Ok(Bare::Value { .. }) => unreachable!("JSON pages contain only entries"),
        Ok(Bare::Entry(entry)) => item_json(entry),
        Err(error) => json!({ "error": error.what() }),
    };
    run((&args.scan, PAGE_VALUES), (global, output), page, line, json).await?;
    Ok(if any_failed.get() { Exit::Error } else { Exit::Ok })
}

/// Counts keys: from the counts that the nodes keep, or exactly by reading each key.
pub(crate) async fn count(args: CountArgs, global: &Global, output: Output) -> Result<Exit> {
    let scans = args.range.scans(global).await?;
    let bar = output.bar(0, "{human_pos} keys {wide_msg}");
    let is_exact = args.exact || args.range.read.is_some();
    let count = async |scan: &Scan| {
        let mut shown = 0;
        let on_progress = |counts: &Counts| bar.inc(counts.keys - std::mem::replace(&mut shown, counts.keys));
        if is_exact { scan.count_exactly(on_progress).await } else { scan.count(on_progress).await }
    };
    let counts =
        try_join_all(scans.iter().map(count)).await?.into_iter().reduce(add_counts).unwrap_or_default();
    bar.finish_and_clear();
    let since = (counts.oldest_conflict_ms > 0).then_some(counts.oldest_conflict_ms);
    output.result(
        || {
            let (about, at_most) = if counts.approximate { ("about ", "at most ") } else { ("", "") };
            let since = since.map_or(String::new(), |ms| format!(", the oldest for {at_most}{}", age(ms)));
            format!(
                "{about}{} keys, {} in values; {} keys are in conflict{since}",
                counts.keys,
                size(counts.value_bytes),
                counts.conflicts,
            )
        },
        || {
            json!({
                "keys": counts.keys,
                "versions": counts.versions,
                "value_bytes": counts.value_bytes,
                "conflicts": counts.conflicts,
                "oldest_conflict_ms": since,
                "approximate": counts.approximate,
            })
        },
    )?;
    Ok(Exit::Ok)
}

/// Fetches and prints all pages, for all segments concurrently.
async fn run<T>(
    (args, page_max): (&ScanArgs, u64),
    (global, output): (&Global, Output),
    page: impl AsyncFn(Scan, Option<Bytes>) -> Result<Page<T>, Error>,
    line: impl Fn(&T) -> String,
    json: impl Fn(&T) -> Value,
) -> Result<()> {
    let segment = async |scan: Scan| {
        let scan = if args.backwards { scan.backwards() } else { scan };
        let (mut from, mut left) = (args.page.clone(), args.limit.unwrap_or(u64::MAX));
        let mut items: Vec<Value> = Vec::new();
        loop {
            let page = page(scan.clone().page_limit(left.min(page_max) as u32), from.clone()).await;
            let can_resume = page.is_err() && from != args.page && args.range.parallel.is_none();
            if let Some(from) = from.filter(|_| can_resume) {
                output.note(format!("to resume the scan: --page {}", hex::encode(from)));
            }
            let page = page?;
            left = left.saturating_sub(page.items.len() as u64);
            if output.json {
                items.extend(page.items.iter().map(&json));
            } else if !page.items.is_empty() {
                let lines: Vec<String> = page.items.iter().map(&line).collect();
                output.result(|| lines.join("\n"), || Value::Null)?;
            }
            if output.is_stdout_lost() {
                return Ok((items, None));
            }
            from = page.next;
            if from.is_none() || left == 0 {
                return anyhow::Ok((items, from));
            }
        }
    };
    let segments = try_join_all(args.range.scans(global).await?.into_iter().map(segment)).await?;
    let next = segments.iter().find_map(|(_, from)| from.as_deref().map(hex::encode));
    if output.json {
        let items: Vec<Value> = segments.into_iter().flat_map(|(items, _)| items).collect();
        output.result(String::new, || json!({ "items": items, "next": next }))?;
    } else if let Some(next) = next {
        output.note(format!("there may be more: continue with --page {next}"));
    }
    Ok(())
}

/// Returns the time since a Unix timestamp in milliseconds, for display.
fn age(ms_since_1970: u64) -> indicatif::HumanDuration {
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(ms_since_1970);
    indicatif::HumanDuration(SystemTime::now().duration_since(at).unwrap_or_default())
}

/// Formats a key and its value as one line.
fn line(item: &Result<Bare, Error>) -> String {
    match item {
        Ok(Bare::Value { key, value }) => format!("{}\t{}", key::shown(key), shown(value)),
        Ok(Bare::Entry(entry)) => entry_line(entry),
        Err(error) => format!("failed: {}", failure::describe(&anyhow::anyhow!(error.what())).message),
    }
}

pub(crate) fn item_json(entry: &Entry) -> Value {
    let mut json = entry_json(entry);
    json["key"] = bytes_json(entry.key());
    // A scan does not report for each key which replicas responded.
    json.as_object_mut().map(|json| json.remove("acks"));
    json
}

pub(crate) fn entry_line(entry: &Entry) -> String {
    let held = match entry.value() {
        Ok(Some(value)) => shown(value),
        Ok(None) => "(nothing)".to_owned(),
        // A replicated type lists the operands that its value lacks, but the answer to a query does not.
        Err(_) if entry.siblings().len() == 1 || entry.siblings().iter().any(|it| !it.apart.is_empty()) => {
            "(unresolved)".to_owned()
        }
        Err(_) => format!("({} siblings)", entry.siblings().len()),
    };
    format!("{}\t{held}", key::shown(entry.key()))
}

fn shown(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if text.len() <= SHOWN_MAX && clean(text) == text && !text.contains('\n') => text.to_owned(),
        _ => format!("({})", size(value.len() as u64)),
    }
}
