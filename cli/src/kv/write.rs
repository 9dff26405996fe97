//! `put`, `patch`, `del` and `apply`.

use super::text::{print_merge, print_written};
use super::write_args::{ApplyArgs, Based, DelArgs, PatchArgs, PatchFormat, PutArgs};
use super::{read_bytes, written_json};
use crate::{
    args::Global,
    connect::writer,
    context_file,
    failure::{Exit, Failure},
    output::Output,
};
use anyhow::Result;
use bytes::Bytes;
use merganser_client::{Context, Error, Expiry, Keyspace, Patch, State, Written, proto};
use serde_json::json;

pub(crate) async fn put(args: PutArgs, global: &Global, output: Output) -> Result<Exit> {
    let value = read_bytes("value", &args.bytes)?;
    let encoding = crate::input::encoding_note(&value);
    let (name, key) = (&args.at.keyspace, args.at.key()?);
    let key = key.as_slice();
    let context = context_of(&args.based, name, key)?;
    let mut keys = args
        .retry
        .identify(writer(&global.connect().await?, name, &args.write))
        .with_content_type(args.content_type);
    if let Some(ttl) = args.ttl {
        keys = keys.with_ttl(ttl);
    }
    if let Some(at_ms) = args.expires_at_ms {
        keys = keys.with_expiry(Expiry::AtMs(at_ms));
    }
    let if_unchanged = args.unchanged.if_unchanged;
    let written = match (&args.based, context) {
        (_, Some(context)) if if_unchanged => keys.put_if_unchanged(key, value, &context).await,
        (_, Some(context)) if args.refuse_overlap => {
            put_unless_overlapping(&keys, key, value, &context).await
        }
        (_, None) if args.refuse_overlap => {
            put_unless_overlapping(&keys, key, value, keys.get(key).await?.context()).await
        }
        (_, Some(context)) if context.is_empty() => keys.put_blind(key, value).await,
        (_, Some(context)) => keys.put(key, value, &context).await,
        (_, None) if args.if_absent => keys.put_if_absent(key, value).await,
        (Based { read_first: true, .. }, None) if if_unchanged => {
            keys.get(key).await?.put_if_unchanged(value).await
        }
        (Based { read_first: true, .. }, None) => keys.get(key).await?.put(value).await,
        (Based { blind: true, .. }, None) => keys.put_blind(key, value).await,
        (_, None) => keys.join(key, value).await,
    };
    finish(
        written.map_err(|error| with_encoding(explain(error, "put"), encoding))?,
        &args.based,
        name,
        key,
        output,
    )
}

async fn put_unless_overlapping(
    keys: &Keyspace,
    key: &[u8],
    value: Bytes,
    context: &Context,
) -> Result<Written, Error> {
    // A put without a context is blind, and a blind put is never checked.
    if context.is_empty() {
        return keys.put_if_absent(key, value).await;
    }
    keys.put_unless_overlapping(key, value, context).await
}

pub(crate) async fn patch(args: PatchArgs, global: &Global, output: Output) -> Result<Exit> {
    let bytes = read_bytes("patch", &args.bytes)?;
    let encoding = crate::input::encoding_note(&bytes);
    let (name, key) = (&args.at.keyspace, args.at.key()?);
    let mut patch = match args.format {
        Some(PatchFormat::Json) => Patch::json(bytes),
        None if bytes.trim_ascii_start().starts_with(b"[") => Patch::json(bytes),
        Some(PatchFormat::Merge) | None => Patch::merge(bytes),
    };
    if let Some(path) = &args.context_file {
        let context = context_file::read(path, name, &key)?;
        patch = if args.if_unchanged { patch.if_unchanged(&context) } else { patch.based_on(&context) };
    }
    let mut keys = args.retry.identify(writer(&global.connect().await?, name, &args.write));
    if let Some(ttl) = args.ttl {
        keys = keys.with_ttl(ttl);
    }
    let written = keys.patch(&key, patch).await.map_err(|error| with_encoding(error.into(), encoding))?;
    print(&written, name, output)
}

pub(crate) async fn del(args: DelArgs, global: &Global, output: Output) -> Result<Exit> {
    let (name, key) = (&args.at.keyspace, args.at.key()?);
    let key = key.as_slice();
    let context = context_of(&args.based, name, key)?;
    let keys = args.retry.identify(writer(&global.connect().await?, name, &args.write));
    let written = match (&args.based, context) {
        (_, Some(context)) if args.unchanged.if_unchanged => keys.delete_if_unchanged(key, &context).await,
        (_, Some(context)) => keys.delete(key, &context).await,
        (Based { read_first: true, .. }, None) => {
            let mut entry = keys.get(key).await?;
            if entry.state() != State::Found {
                return not_found(output);
            }
            if args.unchanged.if_unchanged {
                keys.delete_if_unchanged(key, entry.context()).await
            } else {
                entry.delete().await
            }
        }
        (Based { blind: true, .. }, None) => keys.delete_blind(key).await,
        (_, None) => Err(Error::ContextRequired),
    };
    let written = written.map_err(|error| explain(error, "delete"))?;
    save_context(&written, &args.based, name, key)?;
    // Whether a concurrent value survives depends on the keyspace, so only a read can tell.
    let mut remains = Some(false);
    if written.siblings > 1 {
        remains = keys.get_after(key, &written.context).await.ok().map(|entry| entry.state() == State::Found);
    }
    if output.json {
        let mut json = written_json(&written);
        json["value_remains"] = remains.into();
        output.result(String::new, || json)?;
        return Ok(Exit::Ok);
    }
    print_written(&written, output)?;
    if remains == Some(true) {
        output
            .note("the key still has a value that the context did not cover; --read-first deletes that too");
    }
    Ok(Exit::Ok)
}

fn not_found(output: Output) -> Result<Exit> {
    output.note("not found: there is nothing to delete");
    if output.json {
        output.result(String::new, || json!({ "state": "not_found" }))?;
    }
    Ok(Exit::NotFound)
}

pub(crate) async fn apply(args: ApplyArgs, global: &Global, output: Output) -> Result<Exit> {
    let op = read_bytes("operation", &args.bytes)?;
    let (name, key) = (&args.at.keyspace, args.at.key()?);
    let mut keys = args
        .retry
        .identify(writer(&global.connect().await?, name, &args.write))
        .with_extend_ttl(args.extend_ttl)
        .with_require_read_quorum(args.require_read_quorum)
        .with_observed(args.observed);
    if let Some(ttl) = args.ttl {
        keys = keys.with_ttl(ttl);
    }
    if let Some(path) = &args.query {
        keys = keys.with_apply_query(path.clone());
    }
    let based = Based { context_file: args.context_file, read_first: args.read_first, blind: false };
    let context = match (context_of(&based, name, &key)?, args.read_first) {
        (None, true) => Some(keys.get_siblings(&key).await?.context().clone()),
        (context, _) => context.filter(|context| !context.is_empty()),
    };
    let encoding = crate::input::encoding_note(&op);
    let written = match context {
        Some(context) => keys.apply_after(&key, op, &context).await,
        None => keys.apply(&key, op).await,
    };
    let written = written.map_err(|error| with_encoding(error.into(), encoding))?;
    if args.query.is_none() {
        return finish(written, &based, name, &key, output);
    }
    save_context(&written, &based, name, &key)?;
    let Some(answer) = written.answer() else {
        let what = "the operation was applied, but the reply has no answer to --query";
        return Err(Failure::new("server", what, "use `merganser query`").into());
    };
    print_written(&written, output)?;
    match answer.state() {
        _ if output.json => {}
        proto::State::Found => output.raw(&answer.result)?,
        _ => output.note("the value has been deleted or has expired since the first attempt"),
    }
    Ok(Exit::Ok)
}

fn context_of(based: &Based, keyspace: &str, key: &[u8]) -> Result<Option<Context>> {
    based.context_file.as_deref().map(|path| context_file::read(path, keyspace, key)).transpose()
}

fn finish(written: Written, based: &Based, keyspace: &str, key: &[u8], output: Output) -> Result<Exit> {
    save_context(&written, based, keyspace, key)?;
    print(&written, keyspace, output)
}

fn print(written: &Written, keyspace: &str, output: Output) -> Result<Exit> {
    print_written(written, output)?;
    if let Some(merge) = written.merge() {
        print_merge(merge, keyspace, output);
    }
    Ok(Exit::Ok)
}

fn save_context(written: &Written, based: &Based, keyspace: &str, key: &[u8]) -> Result<()> {
    if let Some(path) = &based.context_file {
        let kept = context_file::write(path, keyspace, key, &written.context);
        kept.map_err(|error| error.context("the write succeeded, but its context could not be saved"))?;
    }
    Ok(())
}

/// Replaces the client's hint, which is written for programmers, with one that names the command-line flags.
fn explain(error: Error, verb: &str) -> anyhow::Error {
    match error {
        Error::ContextRequired => {
            let what = format!("a {verb} without a context");
            let hint = match verb {
                // Only `lww` and atomic keyspaces allow a blind delete: elsewhere it would not be defined which
                // versions it deletes.
                "delete" => {
                    "add --read-first to delete the current value, or --context-file FILE from an \
                     earlier get"
                }
                _ => {
                    "add --read-first to replace the current value, --context-file FILE from an \
                     earlier get, or --blind"
                }
            };
            Failure::new("context_required", what, hint).into()
        }
        error => error.into(),
    }
}

/// Adds the input's encoding, as the likely cause, to a plugin's rejection. The user cannot see it in an
/// editor, and the plugin does not mention it.
fn with_encoding(error: anyhow::Error, note: Option<&str>) -> anyhow::Error {
    match (note, error.downcast_ref()) {
        (Some(note), Some(Error::InvalidValue { .. })) => {
            error.context(format!("the input is sent unchanged, and {note}"))
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_suggest_only_flags_that_work() {
        for (verb, blind_is_offered) in [("put", true), ("delete", false)] {
            let report = crate::failure::describe(&explain(Error::ContextRequired, verb));
            assert_eq!(report.hint.contains("--blind"), blind_is_offered, "{verb}: {}", report.hint);
            assert!(report.hint.contains("--read-first"), "{verb}: {}", report.hint);
        }
    }
}
