//! `changes`: prints the change feed of a keyspace.
//!
//! The cursor is saved only after everything before it has been written, so a restarted command may repeat lines
//! but misses no final state.

use crate::{
    args::Global,
    cursor_file::CursorFile,
    failure::{Exit, Failure},
    output::Output,
    watch_keys::{print_changed, print_removed},
};
use anyhow::{Context as _, Result};
use clap::Args;
use futures::TryStreamExt as _;
use merganser_client::{Error, FeedEvent};
use serde_json::json;
use std::{
    fs::File,
    io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
};

const SEGMENTS_MAX: u32 = 64;

#[derive(Debug, Args)]
pub(crate) struct ChangesArgs {
    /// The name of the keyspace.
    keyspace: String,
    /// Continue from the position in this file, and keep it up to date. If the file is missing or the position is
    /// too old, the command reports a reset and prints all keys.
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Print only later changes instead of all keys, both at first and after a reset. This works while a node is down.
    #[arg(long)]
    from_now: bool,
    /// Keep waiting for changes until Ctrl-C, instead of ending once none is left.
    #[arg(long)]
    follow: bool,
    /// Only one of up to 64 parts of the keyspace, counted from 0: eight consumers use 0/8 to 7/8.
    #[arg(long, value_name = "INDEX/COUNT", value_parser = segment)]
    segment: Option<(u32, u32)>,
    /// For a replicated type, print the answer to this query instead of the encoded state. Without PATH, print the
    /// whole value, such as a counter's total.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "")]
    query: Option<String>,
}

fn segment(text: &str) -> Result<(u32, u32), String> {
    crate::args::index_of_count(text, "segments", SEGMENTS_MAX)
}

pub(crate) async fn run(args: ChangesArgs, global: &Global, output: Output) -> Result<Exit> {
    let path = args.cursor_file.as_deref();
    let cursor_file = CursorFile::of_feed(path);
    let cursor = cursor_file.read()?;
    let mut feed = global.connect().await?.keyspace(&args.keyspace).changes().resume(cursor).allow_reset();
    if let Some((index, count)) = args.segment {
        feed = feed.segment(index, count);
    }
    if let Some(query) = args.query {
        feed = feed.query(query);
    }
    let (mut restart, mut meaning) = ("lists all keys again", "keys that this listing lacks are gone");
    if args.from_now {
        feed = feed.start_from_now();
        (restart, meaning) = ("starts from now again", "earlier changes are not shown");
    }
    let mut events = feed.events();
    let (mut was_caught_up, mut is_interrupted) = (false, false);
    while !output.is_stdout_lost()
        && let Some(event) = events.try_next().await.map_err(|error| explain(error, path))?
    {
        match event {
            FeedEvent::Reset { reason } => {
                cursor_file.save(&[])?;
                if !reason.is_empty() {
                    output.warn(format!("warning: the feed {restart}: {reason}"));
                }
                output.result(
                    || format!("(reset: {meaning})"),
                    || json!({ "event": "reset", "reason": reason }),
                )?;
            }
            FeedEvent::Changed(entry) => print_changed(&entry, output)?,
            FeedEvent::Removed { key } => print_removed(&key, output)?,
            FeedEvent::ListingDone => {
                output.result(|| "(end of the listing)".into(), || json!({ "event": "listing_done" }))?;
            }
            FeedEvent::Checkpoint { cursor, caught_up, lag } => {
                if path.is_some() {
                    sync_stdout().context("failed to sync standard output")?;
                    cursor_file.save(&cursor)?;
                }
                if output.json {
                    let lag_ms = lag.as_millis() as u64;
                    let line = json!({ "event": "checkpoint", "caught_up": caught_up, "lag_ms": lag_ms });
                    output.result(String::new, || line)?;
                }
                if caught_up && !args.follow {
                    break;
                }
                if caught_up && (!was_caught_up || is_interrupted) {
                    output.note("up to date; waiting for changes");
                }
                was_caught_up |= caught_up;
                is_interrupted = false;
            }
            // A scheduled job must end. Its next run continues from the last checkpoint.
            FeedEvent::Interrupted(error) if !args.follow => return Err(error.into()),
            FeedEvent::Interrupted(error) => {
                if !is_interrupted {
                    output.warn(format!(
                        "warning: the feed is interrupted, and keeps trying: {}",
                        error.what()
                    ));
                }
                is_interrupted = true;
            }
        }
    }
    Ok(Exit::Ok)
}

/// Makes the output durable if it goes to a file. Otherwise a power loss could keep the cursor and lose the lines.
fn sync_stdout() -> io::Result<()> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if stdout.metadata()?.is_file() { stdout.sync_data() } else { Ok(()) }
}

/// Names the file if the cluster refuses its cursor.
fn explain(error: Error, cursor_file: Option<&Path>) -> anyhow::Error {
    match (&error, cursor_file) {
        (Error::InvalidArgument { field, reason }, Some(path)) if field == "cursor" => Failure::new(
            error.code(),
            format!("the cursor in {} is refused: {reason}", path.display()),
            "check the keyspace and the cluster, or delete the file to list all keys again",
        )
        .into(),
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_count_from_zero() {
        assert_eq!(segment("0/1"), Ok((0, 1)));
        assert_eq!(segment("63 / 64"), Ok((63, 64)));
        assert!(segment("8/8").unwrap_err().contains("7/8"));
        for wrong in ["", "2", "0/0", "0/65", "-1/8", "1/2/3"] {
            assert!(segment(wrong).is_err(), "{wrong}");
        }
    }
}
