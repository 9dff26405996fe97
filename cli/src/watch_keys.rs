//! `watch`: prints the state of a key or a partition, and then each change.
//!
//! The cursor is saved only after everything before it has been printed, so a restarted watch may repeat a line
//! but misses no final state.

use crate::{
    args::Global,
    failure::{Exit, Failure},
    key::{self, KeyArgs},
    output::{Output, bytes_json},
    scan,
    whole_file::{self, ReadableBy},
};
use anyhow::Result;
use clap::Args;
use futures::TryStreamExt as _;
use merganser_client::{Level, WatchEvent};
use serde_json::{Value, json};
use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

/// The beginning of a cursor file. The cursor follows in hex.
const HEADER: &str = "merganser-cursor 1:";

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    at: KeyArgs,
    /// Watch all entries of the partition KEY, whatever their sort key.
    #[arg(long, conflicts_with = "sort")]
    partition: bool,
    /// Watch the entries of the partition KEY whose sort key has this prefix.
    #[arg(long, value_name = "SORT_KEY", conflicts_with = "sort")]
    prefix: Option<OsString>,
    /// For a replicated type, print the answer to this query instead of the encoded state. Without PATH, print the
    /// whole value, such as a counter's total.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "")]
    query: Option<String>,
    /// Continue from the position in this file, and keep it up to date. If the cluster cannot continue from there,
    /// the watch reports a reset and prints all keys again.
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// How many replicas must answer for each key: ONE, QUORUM, ALL, LOCAL_ONE, LOCAL_QUORUM, EACH_QUORUM or a
    /// number [default: the keyspace's].
    #[arg(long, value_name = "R")]
    read: Option<Level>,
}

pub(crate) async fn run(args: WatchArgs, global: &Global, output: Output) -> Result<Exit> {
    let cursor = args.cursor_file.as_deref().map(read_cursor).transpose()?.unwrap_or_default();
    let keyspace =
        global.connect().await?.keyspace(&args.at.keyspace).with_read_level(args.read.unwrap_or_default());
    let mut watch = match (args.at.key()?, &args.prefix) {
        (key, Some(prefix)) => keyspace.watch_partition(key).prefix(prefix.as_encoded_bytes()),
        (key, None) if args.partition => keyspace.watch_partition(key),
        (key, None) => keyspace.watch(key),
    };
    if let Some(path) = &args.query {
        watch = watch.query(path.clone());
    }
    let save = |cursor: &[u8]| match &args.cursor_file {
        Some(path) => whole_file::replace(
            path,
            format!("{HEADER} {}\n", hex::encode(cursor)).as_bytes(),
            ReadableBy::All,
        ),
        None => Ok(()),
    };
    // Whether the reader may hold keys from before, and whether it has been told that it is up to date.
    let (mut has_keys, mut is_synced) = (!cursor.is_empty(), false);
    let mut events = watch.resume(cursor).events();
    while !output.is_stdout_lost()
        && let Some(event) = events.try_next().await?
    {
        match event {
            WatchEvent::Reset => {
                save(&[])?;
                if output.json || has_keys {
                    output.result(
                        || "(reset: keys that do not follow are gone)".into(),
                        || json!({ "event": "reset" }),
                    )?;
                }
                (has_keys, is_synced) = (true, false);
            }
            WatchEvent::Changed(entry) => {
                output.result(
                    || scan::entry_line(&entry),
                    || event_json("changed", entry.key(), scan::item_json(&entry)),
                )?;
            }
            WatchEvent::Removed { key } => {
                output.result(
                    || format!("{}\t(deleted)", key::shown(&key)),
                    || event_json("removed", &key, json!({})),
                )?;
            }
            WatchEvent::Synced { cursor } => {
                save(&cursor)?;
                match std::mem::replace(&mut is_synced, true) {
                    false if output.json => output.result(String::new, || json!({ "event": "synced" }))?,
                    false => output.note("up to date; waiting for changes"),
                    true => {}
                }
            }
            WatchEvent::Interrupted(error) if std::mem::take(&mut is_synced) => {
                output.warn(format!("warning: the watch is interrupted, and keeps trying: {}", error.what()));
            }
            _ => {}
        }
    }
    Ok(Exit::Ok)
}

fn event_json(event: &str, key: &[u8], mut fields: Value) -> Value {
    let (key, sort_key) = merganser_client::key_parts(key);
    (fields["event"], fields["key"], fields["sort_key"]) =
        (event.into(), bytes_json(key), bytes_json(sort_key));
    fields
}

/// Returns the saved cursor, which is empty if the file is missing or blank. Any other file is refused, because it
/// would be overwritten.
fn read_cursor(path: &Path) -> Result<Vec<u8>, Failure> {
    let refused = |why: String| {
        Failure::new(
            "cursor_file",
            format!("cursor file {}: {why}", path.display()),
            "name a new file to start from the current state",
        )
    };
    if !path.exists() {
        return Ok(Vec::new());
    }
    if !path.is_file() {
        return Err(refused("it is not a regular file".into()));
    }
    let text = merganser_text::read(path, merganser_text::SMALL_FILE_BYTES_MAX)
        .map_err(|error| refused(error.to_string()))?;
    let digits = text.trim().strip_prefix(HEADER).or(text.trim().is_empty().then_some(""));
    digits
        .and_then(|digits| hex::decode(digits.trim()).ok())
        .ok_or_else(|| refused("it does not hold a cursor".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cursor_file_or_a_blank_one_is_accepted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (text, cursor) in [
            ("\u{feff}merganser-cursor 1: 00ff\r\n", Some(vec![0, 255])),
            ("merganser-cursor 1: \n", Some(Vec::new())),
            ("", Some(Vec::new())),
            ("merganser-cursor 1: 0", None),
            ("cafe", None),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(read_cursor(file.path()).ok(), cursor, "{text}");
        }
    }
}
