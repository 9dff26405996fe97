//! `conflicts undo` and `conflicts resolve`.

use super::{EntryArgs, explanation, picked};
use crate::{
    args::Write,
    context_file,
    failure::{Exit, Failure},
    key::KeyArgs,
    kv::{Source, print_written, read_bytes},
    output::Output,
};
use anyhow::Result;
use bytes::Bytes;
use clap::{ArgGroup, Args};
use merganser_client::{Conflicts, Error, Written, proto, proto::resolve_request::Choice};
use std::{path::PathBuf, time::Duration};

#[derive(Debug, Args)]
pub(super) struct UndoArgs {
    #[command(flatten)]
    entry: EntryArgs,
    /// The version to bring back, by its number or dot in `conflicts show` [default: the only one that was dropped].
    #[arg(long, value_name = "VERSION")]
    pick: Option<String>,
    /// Also replace what was written after the resolution, instead of failing with exit code 6.
    #[arg(long)]
    force: bool,
    /// Keep the edits that were made after the resolution, by merging with the keyspace's three-way plugin. Fails
    /// with exit code 6 if that may discard a change, unless --force is given too.
    #[arg(long)]
    keep_later: bool,
    #[command(flatten)]
    how: WriteArgs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("basis").required(true))]
#[command(mut_arg("value", |value| value
    .required_unless_present_any(["file", "pick", "delete"])
    .help("The new value. With `--file -` it is read from standard input")))]
pub(super) struct ResolveArgs {
    #[command(flatten)]
    at: KeyArgs,
    #[command(flatten)]
    value: Source,
    /// Keep this version instead of giving a value, by its number or dot in `explain`.
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["value", "file", "content_type"])]
    pick: Option<String>,
    /// Delete the key instead of giving a value.
    #[arg(long, conflicts_with_all = ["value", "file", "pick", "content_type", "ttl"])]
    delete: bool,
    /// The content type of the value [default: the one on which all versions agree].
    #[arg(long)]
    content_type: Option<String>,
    /// Replace the versions that `explain` showed when it saved this file.
    #[arg(long, value_name = "FILE", group = "basis")]
    context_file: Option<PathBuf>,
    /// Replace whichever versions the key has now.
    #[arg(long, group = "basis")]
    read_first: bool,
    #[command(flatten)]
    how: WriteArgs,
}

#[derive(Debug, Args)]
struct WriteArgs {
    /// A new time to live, such as 10m, 30d or never [default: keep the time of expiry].
    #[arg(long, value_name = "TIME", value_parser = crate::args::ttl)]
    ttl: Option<Duration>,
    #[command(flatten)]
    write: Write,
}

impl WriteArgs {
    fn ttl_ms(&self) -> Option<u64> {
        self.ttl.map(|ttl| ttl.as_millis() as u64)
    }

    fn quorum(&self) -> Option<proto::Quorum> {
        self.write.quorum.unwrap_or_default().to_proto(self.write.stand_ins.strictness())
    }
}

pub(super) async fn undo(args: UndoArgs, conflicts: &Conflicts, output: Output) -> Result<Exit> {
    let input = match &args.pick {
        Some(pick) => Some(picked(&args.entry.get(conflicts, None).await?.inputs, pick)?.1),
        None => None,
    };
    let request = proto::UndoRequest {
        keyspace: args.entry.keyspace,
        id: args.entry.entry,
        input,
        force: args.force,
        keep_later: args.keep_later,
        ttl_ms: args.how.ttl_ms(),
        write: args.how.quorum(),
        ..Default::default()
    };
    let failure = match conflicts.undo(request).await {
        Ok(reply) => return print_written(&reply.into(), output),
        Err(Error::Changed { .. }) if args.keep_later => {
            let what = "the undo cannot be merged with the later writes without loss; nothing was changed";
            let hint = "see the values with `merganser conflicts show`, and put what you need of them";
            Failure::new("changed", what, hint).with_exit(Exit::Changed)
        }
        Err(Error::Changed { .. }) => {
            let what = "the key was written or has expired since this resolution; nothing was changed";
            let hint = "see what it holds with `merganser explain`, and add --force to replace that, \
                or --keep-later to merge with it";
            Failure::new("changed", what, hint).with_exit(Exit::Changed)
        }
        Err(Error::InvalidArgument { field, reason }) if field == "input" => {
            Failure::usage(format!("--pick {reason}"), "list the versions with `merganser conflicts show`")
        }
        Err(Error::InvalidArgument { field, reason }) if field == "ttl_ms" => {
            Failure::usage(reason, "add --ttl TIME or --ttl never")
        }
        Err(error) => return Err(error.into()),
    };
    Err(failure.into())
}

pub(super) async fn resolve(args: ResolveArgs, conflicts: &Conflicts, output: Output) -> Result<Exit> {
    let (keyspace, key) = (&args.at.keyspace, args.at.key()?);
    let saved =
        args.context_file.as_ref().map(|path| context_file::read(path, keyspace, &key)).transpose()?;
    let now = explanation(conflicts, &args.at, None).await?;
    // A mistyped key, or a conflict that somebody else has resolved, must not be overwritten.
    if now.versions.len() < 2 {
        let hint =
            "see what it holds with `merganser explain`; `merganser conflicts undo` takes back a resolution";
        return Err(Failure::new("no_conflict", "the key has no open conflict; nothing was changed", hint)
            .with_exit(Exit::Changed)
            .into());
    }
    let choice = match &args.pick {
        Some(pick) => Choice::Pick(picked(&now.versions, pick)?.1),
        None if args.delete => Choice::Delete(true),
        None => Choice::Value(read_bytes("value", &args.value)?),
    };
    let request = proto::ResolveRequest {
        keyspace: keyspace.clone(),
        key: key.clone().into(),
        context: saved.map_or(now.context, |context| Bytes::copy_from_slice(context.as_bytes())),
        choice: Some(choice),
        content_type: args.content_type.unwrap_or_default(),
        ttl_ms: args.how.ttl_ms(),
        write: args.how.quorum(),
        ..Default::default()
    };
    print_written(&Written::from(conflicts.resolve(request).await?), output)
}
