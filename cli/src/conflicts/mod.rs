//! `explain`, and `conflicts list | log | show | undo | resolve`.
//!
//! Versions are numbered from 1, in the same order as in `get --siblings`. The node does the work; `text` and
//! `json` format its replies.

pub(crate) mod json;
mod settle;
pub(crate) mod text;

use crate::{
    args::Global,
    context_file,
    failure::{Exit, Failure},
    key::{self, KeyArgs},
    output::{Output, bytes_json},
    scan::page_token,
};
use anyhow::Result;
use bytes::Bytes;
use clap::{Args, Subcommand};
use merganser_client::{Conflicts, Context, Level, Strictness, proto, proto::policy_answer::Kind};
use serde_json::{Value, json};
use std::{ffi::OsString, path::PathBuf};

/// The page sizes of `list` and of `log`.
const PAGE_CONFLICTS: u32 = 1_000;
const PAGE_ENTRIES: u32 = 100;

#[derive(Debug, Args)]
pub(crate) struct ConflictsArgs {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the keys that have concurrent versions, without reading their values.
    List {
        /// The name of the keyspace.
        keyspace: String,
        /// The maximum number of keys [default: all].
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
        /// Continue from the page token that an earlier listing printed.
        #[arg(long, value_name = "PAGE_TOKEN", value_parser = page_token)]
        page: Option<Bytes>,
        /// How many replicas must confirm each conflict: ONE, QUORUM, ALL, LOCAL_ONE, LOCAL_QUORUM, EACH_QUORUM or a
        /// number [default: the keyspace's].
        #[arg(long, value_name = "R")]
        read: Option<Level>,
    },
    /// List the logged resolutions of a keyspace or a key, newest first.
    Log {
        /// The name of the keyspace.
        keyspace: String,
        /// Only the entries of this key.
        key: Option<OsString>,
        /// KEY is given as hexadecimal digits.
        #[arg(long, requires = "key")]
        key_hex: bool,
        /// The sort key of KEY.
        #[arg(long, value_name = "SORT_KEY", requires = "key")]
        sort: Option<OsString>,
        /// The maximum number of entries.
        #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        /// Continue from the page token that an earlier listing printed.
        #[arg(long, value_name = "PAGE_TOKEN", value_parser = page_token)]
        page: Option<Bytes>,
    },
    /// Show a logged resolution: its inputs, their common ancestor, and the answer.
    Show {
        #[command(flatten)]
        entry: EntryArgs,
        /// Print only the value of this version, given by its number or its dot.
        #[arg(long, value_name = "VERSION")]
        pick: Option<String>,
    },
    /// Replace a logged resolution with one of its inputs.
    Undo(settle::UndoArgs),
    /// Resolve an open conflict by hand. Fails with exit code 6 if the key has changed since it was read.
    Resolve(settle::ResolveArgs),
}

#[derive(Debug, Args)]
struct EntryArgs {
    /// The name of the keyspace.
    keyspace: String,
    /// The id of the entry, as `conflicts log` prints it.
    entry: String,
}

impl EntryArgs {
    async fn get(&self, conflicts: &Conflicts, whole: Option<proto::Dot>) -> Result<proto::ConflictEntry> {
        let (keyspace, id) = (self.keyspace.clone(), self.entry.clone());
        Ok(conflicts.entry(proto::GetConflictEntryRequest { keyspace, id, whole }).await?)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    #[command(flatten)]
    at: KeyArgs,
    /// Print only the value of this version, given by its number or its dot.
    #[arg(long, value_name = "VERSION")]
    pick: Option<String>,
    /// Save the causal context to this file, for `conflicts resolve`.
    #[arg(long, value_name = "FILE")]
    context_file: Option<PathBuf>,
}

/// Returns a client for calls on conflicts, with the timeout given by --timeout.
pub(crate) async fn connect(global: &Global) -> Result<Conflicts> {
    let conflicts = global.connect_to_given().await?.conflicts();
    Ok(global.timeout.map(|timeout| conflicts.with_timeout(timeout)).unwrap_or(conflicts))
}

pub(crate) async fn run(args: ConflictsArgs, global: &Global, output: Output) -> Result<Exit> {
    let conflicts = connect(global).await?;
    match args.action {
        Action::List { keyspace, limit, page, read } => {
            let read = read.unwrap_or_default().to_proto(Strictness::Keyspace);
            let fetch = async |left: u32, page| {
                let request = proto::ListConflictsRequest {
                    keyspace: keyspace.clone(),
                    limit: left.min(PAGE_CONFLICTS),
                    page,
                    read,
                };
                let reply = conflicts.list(request).await?;
                Ok((reply.conflicts, reply.next))
            };
            list(
                "conflicts",
                (limit.unwrap_or(u32::MAX), page),
                fetch,
                (text::open_conflict, json::open_conflict),
                output,
            )
            .await
        }
        Action::Log { keyspace, key, key_hex, sort, limit, page } => {
            let bytes = |given: Option<OsString>, is_hex| {
                key::bytes(&given.unwrap_or_default(), is_hex).map(Bytes::from)
            };
            let request = proto::ConflictLogRequest {
                keyspace,
                key: bytes(key, key_hex)?,
                sort_key: bytes(sort, false)?,
                ..Default::default()
            };
            let fetch = async |left: u32, page| {
                let reply = conflicts
                    .log(proto::ConflictLogRequest { limit: left.min(PAGE_ENTRIES), page, ..request.clone() })
                    .await?;
                Ok((reply.entries, reply.next))
            };
            list("entries", (limit, page), fetch, (text::entry_line, json::entry), output).await
        }
        Action::Show { entry, pick } => {
            let found = entry.get(&conflicts, None).await?;
            match pick {
                Some(pick) => {
                    print_value(
                        &found.inputs,
                        &pick,
                        async |dot| Ok(entry.get(&conflicts, Some(dot)).await?.inputs),
                        output,
                    )
                    .await
                }
                None => {
                    Ok(output.result(|| text::entry(&found), || json::entry(&found)).map(|()| Exit::Ok)?)
                }
            }
        }
        Action::Undo(args) => settle::undo(args, &conflicts, output).await,
        Action::Resolve(args) => settle::resolve(args, &conflicts, output).await,
    }
}

pub(crate) async fn explain(args: ExplainArgs, global: &Global, output: Output) -> Result<Exit> {
    let conflicts = connect(global).await?;
    let reply = explanation(&conflicts, &args.at, None).await?;
    if let Some(path) = &args.context_file {
        context_file::write(
            path,
            &args.at.keyspace,
            &args.at.key()?,
            &Context::from_bytes(reply.context.clone()),
        )?;
    }
    if let Some(pick) = &args.pick {
        let again = async |dot| Ok(explanation(&conflicts, &args.at, Some(dot)).await?.versions);
        return print_value(&reply.versions, pick, again, output).await;
    }
    output.result(|| text::explanation(&reply), || json::explanation(&reply))?;
    let is_unknown =
        reply.entries.is_empty() && reply.answer.is_some_and(|answer| answer.kind() == Kind::NotFound);
    Ok(if is_unknown { Exit::NotFound } else { Exit::Ok })
}

async fn explanation(
    conflicts: &Conflicts,
    at: &KeyArgs,
    whole: Option<proto::Dot>,
) -> Result<proto::ExplainReply> {
    let request = proto::ExplainRequest {
        keyspace: at.keyspace.clone(),
        key: at.key()?.into(),
        whole,
        ..Default::default()
    };
    Ok(conflicts.explain(request).await?)
}

/// Prints up to `left` items, one page at a time. `name` is their field in JSON.
async fn list<T>(
    name: &str,
    (mut left, mut page): (u32, Option<Bytes>),
    fetch: impl AsyncFn(u32, Bytes) -> Result<(Vec<T>, Bytes)>,
    (line, json): (impl Fn(&T) -> String, impl Fn(&T) -> Value),
    output: Output,
) -> Result<Exit> {
    let (mut all, limit) = (Vec::new(), left);
    loop {
        let (items, next) = fetch(left, page.unwrap_or_default()).await?;
        (left, page) = (left.saturating_sub(items.len() as u32), Some(next).filter(|next| !next.is_empty()));
        if output.json {
            all.extend(items.iter().map(&json));
        } else if !items.is_empty() {
            output.result(|| items.iter().map(&line).collect::<Vec<_>>().join("\n"), || Value::Null)?;
        }
        if page.is_none() || left == 0 || output.is_stdout_lost() {
            break;
        }
    }
    match page.as_deref().map(hex::encode) {
        next if output.json => output.result(String::new, || json!({ name: all, "next": next }))?,
        Some(next) if left == 0 => output.note(format!("there may be more: continue with --page {next}")),
        None if left == limit => output.note(format!("no {name}")),
        _ => {}
    }
    Ok(Exit::Ok)
}

/// Returns the version with this number or dot, and the dot that names it in a request.
fn picked<'a>(versions: &'a [proto::KeyVersion], pick: &str) -> Result<(&'a proto::KeyVersion, proto::Dot)> {
    let found = match pick.parse::<usize>() {
        Ok(number) => number.checked_sub(1).and_then(|index| versions.get(index)),
        Err(_) => versions
            .iter()
            .find(|version| version.dots.iter().any(|dot| text::dot(dot).eq_ignore_ascii_case(pick))),
    };
    found.and_then(|version| Some((version, *version.dots.first()?))).ok_or_else(|| {
        let what = format!("there is no version {pick}; there are {}, numbered from 1", versions.len());
        let hint = "list them with `merganser explain`, or for a log entry with `merganser conflicts show`";
        Failure::new("no_sibling", what, hint).with_exit(Exit::NotFound).into()
    })
}

/// Prints one version's value. `again` fetches the versions with that value whole.
async fn print_value(
    versions: &[proto::KeyVersion],
    pick: &str,
    again: impl AsyncFn(proto::Dot) -> Result<Vec<proto::KeyVersion>>,
    output: Output,
) -> Result<Exit> {
    let (version, dot) = picked(versions, pick)?;
    let content = match &version.content {
        Some(content) if is_truncated(content) => {
            picked(&again(dot).await?, &text::dot(&dot))?.0.content.clone()
        }
        content => content.clone(),
    };
    match content {
        None => Err(Failure::new("tombstone", format!("version {pick} is a delete"), "pick another")
            .with_exit(Exit::NotFound))?,
        Some(content) if is_truncated(&content) => Err(Failure::new(
            "too_large",
            "the value does not fit in one reply",
            "read it with `merganser get`",
        ))?,
        Some(content) if output.json => output.result(String::new, || bytes_json(&content.value))?,
        Some(content) => output.raw(&content.value)?,
    }
    Ok(Exit::Ok)
}

fn is_truncated(content: &proto::Content) -> bool {
    (content.value.len() as u64) < content.size_bytes
}
