//! `watch`: prints the state of a key or a partition, and then each change.
//!
//! The cursor is saved only after everything before it has been printed, so a restarted watch may repeat a line
//! but misses no final state.

use crate::{
    args::Global,
    cursor_file::CursorFile,
    failure::Exit,
    key::{self, KeyArgs},
    output::{Output, bytes_json},
    scan,
};
use anyhow::Result;
use clap::Args;
use futures::TryStreamExt as _;
use merganser_client::{Entry, Level, WatchEvent};
use serde_json::{Value, json};
use std::{ffi::OsString, io, path::PathBuf};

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
    let cursor_file = CursorFile::of_watch(args.cursor_file.as_deref());
    let cursor = cursor_file.read()?;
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
    // Whether the reader may hold keys from before, and whether it has been told that it is up to date.
    let (mut has_keys, mut is_synced) = (!cursor.is_empty(), false);
    let mut events = watch.resume(cursor).events();
    while !output.is_stdout_lost()
        && let Some(event) = events.try_next().await?
    {
        match event {
            WatchEvent::Reset => {
                cursor_file.save(&[])?;
                if output.json || has_keys {
                    output.result(
                        || "(reset: keys that do not follow are gone)".into(),
                        || json!({ "event": "reset" }),
                    )?;
                }
                (has_keys, is_synced) = (true, false);
            }
            WatchEvent::Changed(entry) => print_changed(&entry, output)?,
            WatchEvent::Removed { key } => print_removed(&key, output)?,
            WatchEvent::Synced { cursor } => {
                cursor_file.save(&cursor)?;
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

pub(crate) fn print_changed(entry: &Entry, output: Output) -> io::Result<()> {
    output.result(|| scan::entry_line(entry), || event_json("changed", entry.key(), scan::item_json(entry)))
}

pub(crate) fn print_removed(key: &[u8], output: Output) -> io::Result<()> {
    output.result(|| format!("{}\t(deleted)", key::shown(key)), || event_json("removed", key, json!({})))
}

fn event_json(event: &str, key: &[u8], mut fields: Value) -> Value {
    let (key, sort_key) = merganser_client::key_parts(key);
    (fields["event"], fields["key"], fields["sort_key"]) =
        (event.into(), bytes_json(key), bytes_json(sort_key));
    fields
}
