//! `export DIR`: writes all keys of a keyspace, or those of a manifest, as files below DIR.
//!
//! With a manifest, each value is verified against the BLAKE3 hash that the import recorded. A repeated
//! export writes only what is missing. Other files are never deleted.
//!
//! A key fails if it cannot get its own file. The command also fails if no `import` would recreate the same
//! keys from the files, or if values expire or have a content type; such files are still written.

use super::{
    ExportArgs,
    claims::Claims,
    manifest::{self, Entries, Stored},
    paths::{self, Existing},
};
use crate::{
    args::Global,
    connect::reader,
    failure::{self, Exit, Failure},
    key,
    output::{Output, size},
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use merganser_client::{Entry, Error, Expiry, Keyspace, State};
use serde_json::json;
use std::{cell::RefCell, fs::File, path::Path, time::Instant};

#[derive(Default)]
struct Summary {
    written: u64,
    same: u64,
    bytes: u64,
    left_out: u64,
    failed: Vec<(Bytes, anyhow::Error)>,
    lost: Lost,
}

/// Counts of the keys with information that their files do not preserve.
#[derive(Default)]
struct Lost {
    /// Keys that `import` would recreate as a different key.
    sort_keys: u64,
    /// Keys that `import --by-directory` would recreate as a different key.
    not_by_directory: u64,
    expiries: u64,
    content_types: u64,
    /// The first key that is renamed, expires or has a content type.
    example: Option<Bytes>,
}

impl Lost {
    fn count(&mut self, entry: &Entry, by_directory: bool) {
        let path = paths::path(entry.key());
        let is_renamed_by = |by_directory| {
            !paths::key(&String::from_utf8_lossy(&path), by_directory).is_ok_and(|key| key == entry.key())
        };
        let is_renamed = is_renamed_by(by_directory);
        self.not_by_directory += u64::from(is_renamed_by(true));
        let expires = entry.expiries().iter().any(|expiry| matches!(expiry, Expiry::AtMs(_)));
        self.sort_keys += u64::from(is_renamed);
        self.expiries += u64::from(expires);
        let is_typed = entry.siblings().iter().any(|it| !it.content_type.is_empty());
        self.content_types += u64::from(is_typed);
        if self.example.is_none() && (is_renamed || expires || is_typed) {
            self.example = Some(Bytes::copy_from_slice(entry.key()));
        }
    }

    /// Returns whether some form of `import` recreates the same keys from the files, with the same expiry and
    /// content type.
    fn is_reversible(&self) -> bool {
        self.expiries == 0 && self.content_types == 0 && (self.sort_keys == 0 || self.not_by_directory == 0)
    }

    fn report(&self, args: &ExportArgs, output: Output) {
        let sort_keys = match args.by_directory {
            true => "keys would come back from `import --by-directory` as other keys",
            false => "keys would come back from `import` without their sort key",
        };
        let kinds = [
            (self.sort_keys, sort_keys),
            (self.expiries, "values expire, and their files do not"),
            (self.content_types, "values have a content type, and their files have none"),
        ];
        for (count, what) in kinds.into_iter().filter(|(count, _)| *count > 0) {
            output.note(format!("not preserved: {count} {what}"));
        }
        match &self.example {
            Some(_) if self.is_reversible() => output.note("`import --by-directory` restores these keys"),
            Some(example) if !args.lossy => {
                output.note(format!(
                    "merganser: the files do not fully preserve keys such as {}",
                    key::shown(example)
                ));
                output.note("  next: export to FILE.jsonl, or accept the loss with --lossy");
            }
            Some(_) | None => {}
        }
    }
}

/// The outcome of exporting one key.
enum Outcome {
    /// The key's file holds `bytes` bytes of this entry.
    Exported { entry: Box<Entry>, bytes: u64, was_there: bool },
    /// It has another prefix, or was deleted since it was listed.
    LeftOut,
}

pub(super) async fn run(args: ExportArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = super::connect_with_retries(global).await?;
    let keys = reader(&client, &args.keyspace, &args.read);
    let imported = args.manifest.as_deref().map(from_file).transpose()?;
    let is_listed = imported.is_some();
    std::fs::create_dir_all(&args.dir)
        .with_context(|| format!("failed to create directory {}", args.dir.display()))?;
    let began = Instant::now();
    // Without a manifest, the total size is not known in advance.
    let total = imported.iter().flat_map(Entries::values).map(|stored| stored.size_bytes).sum();
    let bar = match &imported {
        Some(_) => output.bar(total, "{bar:32} {bytes}/{total_bytes} {bytes_per_sec} {eta} {wide_msg}"),
        None => output.bar(total, "{bytes} {bytes_per_sec} {wide_msg}"),
    };
    let wanted = match imported {
        Some(entries) => {
            let by_directory = args.by_directory;
            let entries = entries
                .into_iter()
                .map(move |(path, stored)| Ok((paths::key(&path, by_directory)?, Some(stored))));
            stream::iter(entries).left_stream()
        }
        None => keys.scan().keys().map_ok(|key| (key, None)).right_stream(),
    };

    let mut summary = Summary::default();
    let claims = RefCell::default();
    let outcomes = wanted.map_ok(|(key, stored)| {
        let (keys, args, claims) = (&keys, &args, &claims);
        async move {
            let outcome = export_key(keys, args, claims, &key, stored).await;
            Ok::<_, Error>((key, outcome))
        }
    });
    let mut outcomes = std::pin::pin!(outcomes.try_buffer_unordered(args.concurrency.into()));
    while let Some((key, outcome)) = outcomes.try_next().await.context("failed to list the keys")? {
        bar.set_message(key::shown(&key));
        match outcome {
            Ok(Outcome::Exported { entry, bytes, was_there }) => {
                *(if was_there { &mut summary.same } else { &mut summary.written }) += 1;
                summary.bytes += bytes;
                bar.inc(bytes);
                // Keys in a manifest were imported from files, so exporting them loses nothing.
                if !is_listed {
                    summary.lost.count(&entry, args.by_directory);
                }
            }
            Ok(Outcome::LeftOut) => summary.left_out += 1,
            Err(error) => {
                let why = failure::describe(&error).message;
                bar.suspend(|| output.note(format!("failed: {}: {why}", key::shown(&key))));
                summary.failed.push((key, error));
            }
        }
    }
    bar.finish_and_clear();
    summary.lost.report(&args, output);
    if !summary.failed.is_empty() && !is_listed {
        output.note("an export to FILE.jsonl also preserves siblings, and keys that are not valid paths");
    }
    finish(&summary, is_listed, began, output)?;
    let is_whole = summary.failed.is_empty() && (args.lossy || summary.lost.is_reversible());
    Ok(if is_whole { Exit::Ok } else { Exit::Error })
}

fn from_file(path: &Path) -> Result<Entries> {
    File::open(path)
        .and_then(manifest::read)
        .with_context(|| format!("failed to read manifest {}", path.display()))
}

/// Exports one key. `stored` is what the import stored under it, if that is known.
async fn export_key(
    keys: &Keyspace,
    args: &ExportArgs,
    claims: &RefCell<Claims>,
    key: &[u8],
    stored: Option<Stored>,
) -> Result<Outcome> {
    let path = paths::path(key);
    let Some(path) = path.strip_prefix(args.prefix.as_bytes()) else { return Ok(Outcome::LeftOut) };
    let entry = keys.get(key).await?;
    if stored.is_none() && entry.state() != State::Found {
        return Ok(Outcome::LeftOut);
    }
    let value = entry.value()?.ok_or_else(|| Error::NotFound { what: "the key does not exist".into() })?;
    if stored.is_some_and(|stored| Stored::of(value) != stored) && !args.changed {
        let hint = "export it anyway with --changed, or import again";
        return Err(Failure::new("changed", "the value has changed since it was imported", hint).into());
    }
    // Nothing below awaits, so no other key can claim the path between the check and the write.
    let hint = "export to FILE.jsonl, or get the key alone with `merganser get`";
    let target = std::str::from_utf8(path).map_err(|_| "its key is not text".to_owned());
    let target = target.and_then(|path| paths::safe_path(&args.dir, path));
    let target = target.map_err(|why| Failure::new("unsafe_path", why, hint))?;
    claims.borrow().check(&args.dir, &target).map_err(|why| Failure::new("path_collision", why, hint))?;
    let there = paths::existing(&target, value)?;
    match there {
        Existing::Same => {}
        Existing::Other if !args.overwrite => {
            let what = format!("{} exists with different content", target.display());
            return Err(Failure::new("file_exists", what, "replace files with --overwrite").into());
        }
        Existing::Other | Existing::Nothing => paths::write(&target, value)?,
    }
    claims.borrow_mut().add(&args.dir, &target);
    Ok(Outcome::Exported {
        bytes: value.len() as u64,
        was_there: there == Existing::Same,
        entry: Box::new(entry),
    })
}

fn finish(summary: &Summary, is_checked: bool, began: Instant, output: Output) -> Result<()> {
    if summary.left_out > 0 {
        let left_out = summary.left_out;
        output.note(format!(
            "{left_out} keys have another prefix or were deleted meanwhile, and were left out"
        ));
    }
    let seconds = began.elapsed().as_secs_f64();
    output.result(
        || {
            let checked = if is_checked { "; each verified against its BLAKE3 hash" } else { "" };
            format!(
                "{} files written, {} unchanged ({}), {} failed, in {seconds:.1} s{checked}",
                summary.written,
                summary.same,
                size(summary.bytes),
                summary.failed.len(),
            )
        },
        || {
            let failed = summary.failed.iter().map(|(key, error)| {
                let report = failure::describe(error);
                json!({ "key": String::from_utf8_lossy(key), "code": report.code, "message": report.message })
            });
            json!({
                "written": summary.written,
                "unchanged": summary.same,
                "bytes": summary.bytes,
                "left_out": summary.left_out,
                "not_carried": {
                    "sort_keys": summary.lost.sort_keys,
                    "expiries": summary.lost.expiries,
                    "content_types": summary.lost.content_types,
                },
                "seconds": seconds,
                "failed": failed.collect::<Vec<_>>(),
            })
        },
    )?;
    Ok(())
}
