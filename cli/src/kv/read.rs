//! `get` and `query`.

use super::json::{acks_json, entry_json, expires_at_ms, state_name};
use super::text::{describe, discarded};
use crate::{
    args::{Global, Read},
    connect::reader,
    context_file,
    failure::{Exit, Failure},
    key::{self, KeyArgs},
    output::{Output, bytes_json},
};
use anyhow::Result;
use clap::Args;
use merganser_client::{Entry, Resolution, Sibling, State};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    at: KeyArgs,
    /// Show all versions, including tombstones, without calling a plugin.
    #[arg(long)]
    siblings: bool,
    /// Print only the value of this sibling, as numbered by --siblings.
    #[arg(long, value_name = "NUMBER", requires = "siblings")]
    pick: Option<usize>,
    /// Return a state that includes every write covered by the context in this file, whatever the read
    /// quorum.
    #[arg(long, value_name = "FILE", conflicts_with = "siblings", help_heading = "Context and conditions")]
    at_least: Option<PathBuf>,
    /// Save the causal context to this file, for the next put or del of this key. With --pick of a
    /// quarantined operand, the context covers only that operand. If the keyspace keeps ancestors, the file also
    /// holds the value, as the base of the next put.
    #[arg(long, value_name = "FILE", help_heading = "Context and conditions")]
    context_file: Option<PathBuf>,
    #[command(flatten)]
    read: Read,
}

#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    at: KeyArgs,
    /// The query, in the plugin's own syntax; empty for the whole value.
    #[arg(default_value = "")]
    path: String,
    /// Query a state that includes every write covered by the context in this file.
    #[arg(long, value_name = "FILE", help_heading = "Context and conditions")]
    context_file: Option<PathBuf>,
    #[command(flatten)]
    read: Read,
}

pub(crate) async fn get(args: GetArgs, global: &Global, output: Output) -> Result<Exit> {
    let (name, key) = (&args.at.keyspace, args.at.key()?);
    let keys = reader(&global.connect().await?, name, &args.read);
    let entry = match (&args.at_least, args.siblings) {
        (Some(path), _) => keys.get_after(&key, &context_file::read(path, name, &key)?).await?,
        (None, true) => keys.get_siblings(&key).await?,
        (None, false) => keys.get(&key).await?,
    };
    if let Some(path) = &args.context_file {
        let picked = args.pick.and_then(|number| entry.siblings().get(number.checked_sub(1)?));
        let quarantined = picked.filter(|sibling| !sibling.apart.is_empty());
        let context = quarantined.map_or(entry.context(), |sibling| &sibling.context);
        context_file::write(path, name, &key, context)?;
    }
    if let Resolution::Unresolved { reason } = entry.resolution() {
        output.note(format!("the key is unresolved: {reason}"));
    }
    if let Some(paths) = entry.report().filter(|report| !report.discarded.is_empty()).and_then(discarded) {
        output.note(format!("merged from concurrent versions; discarded: {paths}"));
        output.note(format!("  see all values: merganser explain {name} {}", key::shown(&key)));
    }
    if let Some(number) = args.pick {
        return pick(&entry, number, output);
    }
    let exit = match (entry.state(), entry.value(), args.siblings) {
        (_, _, true) if !entry.siblings().is_empty() => Exit::Ok,
        (State::Found, Err(_), _) => Exit::Siblings,
        (State::Found, ..) => Exit::Ok,
        (State::NotFound | State::Deleted, ..) => Exit::NotFound,
    };
    if output.json {
        output.result(String::new, || entry_json(&entry))?;
        return Ok(exit);
    }
    match (entry.value(), args.siblings) {
        (Ok(Some(value)), false) => output.raw(value)?,
        (Ok(None), _) if entry.siblings().is_empty() => {
            let deleted = if entry.state() == State::Deleted { " (it was deleted)" } else { "" };
            output.note(format!("not found{deleted}"));
        }
        (_, true) => output.result(|| describe(entry.siblings()), || Value::Null)?,
        (Err(error), false) => {
            output.note(format!("merganser: {}\n{}", error.what(), describe(entry.siblings())));
            output.note(if entry.siblings().iter().any(|sibling| !sibling.apart.is_empty()) {
                "  next: to remove a quarantined operand, save its context with --siblings --pick NUMBER \
                 --context-file FILE, then `del` with that file; one that awaits validation needs nothing"
            } else {
                "  next: inspect the siblings with --siblings --pick NUMBER, then put one value with \
                 --context-file"
            });
        }
        (Ok(None), false) => output.note("not found"),
    }
    Ok(exit)
}

fn pick(entry: &Entry, number: usize, output: Output) -> Result<Exit> {
    match number.checked_sub(1).and_then(|index| entry.siblings().get(index)).map(Sibling::value) {
        Some(Some(value)) if output.json => output.result(String::new, || bytes_json(value))?,
        Some(Some(value)) => output.raw(value)?,
        Some(None) => {
            return Err(Failure::new(
                "tombstone",
                format!("sibling {number} is a tombstone"),
                "pick another",
            )
            .with_exit(Exit::NotFound)
            .into());
        }
        None => {
            let count = entry.siblings().len();
            let what = format!("there is no sibling {number}; there are {count}, numbered from 1");
            return Err(Failure::new("no_sibling", what, "list them with --siblings")
                .with_exit(Exit::NotFound)
                .into());
        }
    }
    Ok(Exit::Ok)
}

pub(crate) async fn query(args: QueryArgs, global: &Global, output: Output) -> Result<Exit> {
    let (name, key) = (&args.at.keyspace, args.at.key()?);
    let keys = reader(&global.connect().await?, name, &args.read);
    let context = match &args.context_file {
        Some(path) => Some(context_file::read(path, name, &key)?),
        None => None,
    };
    let answer = match context.filter(|context| !context.is_empty()) {
        Some(context) => keys.query_after(&key, args.path, &context).await?,
        None => keys.query(&key, args.path).await?,
    };
    if output.json {
        output.result(String::new, || {
            json!({
                "state": state_name(answer.state),
                "result": bytes_json(&answer.result),
                "expires_at_ms": expires_at_ms(answer.expiry()),
                "acks": acks_json(&answer.acks),
            })
        })?;
    } else if answer.state == State::Found {
        output.raw(&answer.result)?;
    } else {
        output.note("not found");
    }
    Ok(if answer.state == State::Found { Exit::Ok } else { Exit::NotFound })
}
