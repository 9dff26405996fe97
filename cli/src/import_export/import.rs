//! `import DIR`: stores every file of a directory under its key.
//!
//! A manifest line is appended after each acknowledgement. After a failure, a repeated import stores what is
//! missing: it skips a key that it reads and finds to hold the file's bytes. A key that holds something else
//! is replaced only with `--overwrite`. Keys whose files are gone are not deleted.

use super::{
    ImportArgs, confirmed,
    jsonl::{holds_one_value, is_lattice},
    lattice::{LatticeKey, SavedState},
    manifest::{self, HEADER, Stored},
    paths::{self, Found, Skipped},
};
use crate::{
    args::Global,
    connect::writer,
    failure::{self, Exit, Failure},
    output::{Output, clean, size},
    whole_file::{self, ReadableBy},
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use futures::{StreamExt, stream};
use merganser_client::{Error, Keyspace, State, VALUE_BYTES_MAX, proto::KeyspaceSettings};
use serde_json::json;
use std::{
    fs::{File, OpenOptions},
    io::{Read as _, Write as _},
    path::Path,
    time::Instant,
};

/// How a file is written, which depends on the keyspace's policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteMode {
    /// Only into a key without a value. A concurrent write becomes a sibling.
    Create,
    /// The same with a condition, where the file would replace a concurrent write.
    CreateIfAbsent,
    Overwrite,
    Blind,
    Join,
}

fn write_mode(settings: &KeyspaceSettings, args: &ImportArgs) -> WriteMode {
    if is_lattice(&settings.policy) {
        WriteMode::Join
    } else if args.blind {
        WriteMode::Blind
    } else if args.overwrite {
        WriteMode::Overwrite
    } else if holds_one_value(settings) {
        WriteMode::CreateIfAbsent
    } else {
        WriteMode::Create
    }
}

/// The outcome of importing one file.
enum Outcome {
    Stored(Stored),
    Unchanged(Stored),
    Failed(anyhow::Error),
}

#[derive(Default)]
struct Summary {
    stored: u64,
    unchanged: u64,
    bytes: u64,
    failed: Vec<(String, anyhow::Error)>,
}

pub(super) async fn run(args: ImportArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = super::connect_with_retries(global).await?;
    let settings = client.admin().keyspace(&args.keyspace).await?.settings.unwrap_or_default();
    let how = write_mode(&settings, &args);
    let keys = writer(&client, &args.keyspace, &args.write);
    let (found, skipped) = paths::walk(&args.dir, &args.prefix)
        .with_context(|| format!("failed to read directory {}", args.dir.display()))?;
    let mut manifest = args.manifest.as_deref().map(open).transpose()?;
    let began = Instant::now();
    let total: u64 = found.iter().map(|file| file.size_bytes).sum();
    let bar = output.bar(total, "{bar:32} {bytes}/{total_bytes} {bytes_per_sec} {eta} {wide_msg}");

    let mut summary = Summary::default();
    let mut outcomes = stream::iter(&found)
        .map(|file| {
            let outcome = store(&keys, file, how, args.by_directory);
            async move { (file, outcome.await) }
        })
        .buffer_unordered(args.concurrency.unwrap_or(super::CONCURRENCY_DEFAULT).into());
    while let Some((file, outcome)) = outcomes.next().await {
        bar.inc(file.size_bytes);
        bar.set_message(clean(&file.key));
        let stored = match outcome {
            Outcome::Stored(stored) => {
                summary.stored += 1;
                stored
            }
            Outcome::Unchanged(stored) => {
                summary.unchanged += 1;
                stored
            }
            Outcome::Failed(error) => {
                bar.suspend(|| {
                    output.note(format!("failed: {}: {}", file.key, failure::describe(&error).message))
                });
                summary.failed.push((file.key.clone(), error));
                continue;
            }
        };
        summary.bytes += stored.size_bytes;
        if let Some(manifest) = &mut manifest {
            // Write each line with one call, so that a killed process leaves only complete lines.
            let line = manifest::line(&file.key, &stored);
            manifest.write_all(line.as_bytes()).context("failed to append to the manifest")?;
        }
    }
    bar.finish_and_clear();
    finish(&summary, &skipped, began, output)?;
    // Exit code 0 must mean that the whole tree is stored.
    let whole = summary.failed.is_empty() && skipped.is_empty();
    Ok(if whole { Exit::Ok } else { Exit::Error })
}

fn open(path: &Path) -> Result<File> {
    let open = || {
        let append = || OpenOptions::new().append(true).create(true).read(true).open(path);
        let (mut file, mut bytes) = (append()?, Vec::new());
        file.read_to_end(&mut bytes)?;
        if bytes.is_empty() {
            file.write_all(HEADER.as_bytes())?;
            return Ok(file);
        }
        let entries = manifest::read(&bytes[..])?;
        if bytes.starts_with(HEADER.as_bytes()) && bytes.ends_with(b"\n") {
            return Ok(file);
        }
        // Rewrite the file: an unfinished line, or another encoding, would corrupt what is appended.
        let lines: String = entries.iter().map(|(key, stored)| manifest::line(key, stored)).collect();
        whole_file::replace(path, format!("{HEADER}{lines}").as_bytes(), ReadableBy::All)?;
        anyhow::Ok(append()?)
    };
    open().with_context(|| format!("failed to open manifest {}", path.display()))
}

async fn store(keys: &Keyspace, file: &Found, how: WriteMode, by_directory: bool) -> Outcome {
    match try_store(keys, file, how, by_directory).await {
        Ok(outcome) => outcome,
        Err(error) => Outcome::Failed(error),
    }
}

async fn try_store(keys: &Keyspace, file: &Found, how: WriteMode, by_directory: bool) -> Result<Outcome> {
    let key = paths::key(&file.key, by_directory)?;
    let value = Bytes::from(read(&file.path)?);
    let stored = Stored::of(&value);
    let written = match how {
        WriteMode::Blind => keys.put_blind(&key, value).await,
        WriteMode::Join => {
            let state = SavedState { value, expiry: merganser_client::Expiry::Unknown };
            let has_changed = LatticeKey::read(keys, &key).await?.merge(&[state]).await?;
            return Ok(if has_changed { Outcome::Stored(stored) } else { Outcome::Unchanged(stored) });
        }
        WriteMode::Create | WriteMode::CreateIfAbsent | WriteMode::Overwrite => {
            let mut entry = keys.get(&key).await?;
            if matches!(entry.value(), Ok(Some(there)) if *there == value) {
                return Ok(Outcome::Unchanged(stored));
            }
            match how {
                WriteMode::Overwrite => entry.put(value).await,
                _ if entry.state() == State::Found => return Err(key_exists()),
                WriteMode::CreateIfAbsent => keys.put_if_absent(&key, value).await,
                _ => entry.put(value).await,
            }
        }
    };
    match confirmed(written).await {
        Ok(_) => Ok(Outcome::Stored(stored)),
        Err(Error::Changed { .. }) => Err(key_exists()),
        Err(error) => Err(error.into()),
    }
}

fn key_exists() -> anyhow::Error {
    Failure::new("key_exists", "the key holds a different value, which only --overwrite replaces", "").into()
}

/// Reads a file and checks its size again, because it may have grown since the directory walk.
fn read(path: &Path) -> Result<Vec<u8>> {
    let limit = VALUE_BYTES_MAX as u64 + 1;
    let mut value = Vec::new();
    File::open(path).and_then(|file| file.take(limit).read_to_end(&mut value))?;
    anyhow::ensure!((value.len() as u64) < limit, "the file grew beyond {VALUE_BYTES_MAX} bytes");
    Ok(value)
}

fn finish(summary: &Summary, skipped: &[Skipped], began: Instant, output: Output) -> Result<()> {
    for skipped in skipped {
        output.note(format!("skipped: {}: {}", skipped.path.display(), skipped.why));
    }
    let seconds = began.elapsed().as_secs_f64();
    output.result(
        || {
            format!(
                "{} files stored, {} unchanged ({}), {} skipped, {} failed, in {seconds:.1} s",
                summary.stored,
                summary.unchanged,
                size(summary.bytes),
                skipped.len(),
                summary.failed.len(),
            )
        },
        || {
            let failed = summary.failed.iter().map(|(key, error)| {
                let report = failure::describe(error);
                json!({ "key": key, "code": report.code, "message": report.message })
            });
            let skipped = skipped
                .iter()
                .map(|skipped| json!({ "path": skipped.path.to_string_lossy(), "why": skipped.why }));
            json!({
                "stored": summary.stored,
                "unchanged": summary.unchanged,
                "bytes": summary.bytes,
                "seconds": seconds,
                "skipped": skipped.collect::<Vec<_>>(),
                "failed": failed.collect::<Vec<_>>(),
            })
        },
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_appended_to_after_dropping_an_unfinished_line() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("manifest");
        let line = |key: &str| manifest::line(key, &Stored::of(key.as_bytes()));
        open(&path).unwrap().write_all(line("a").as_bytes()).unwrap();
        open(&path).unwrap().write_all(b"0123 half").unwrap();
        open(&path).unwrap().write_all(line("b").as_bytes()).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, format!("{HEADER}{}{}", line("a"), line("b")));
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&path, utf16).unwrap();
        open(&path).unwrap().write_all(line("c").as_bytes()).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), text + &line("c"));
        std::fs::write(&path, "something else").unwrap();
        assert!(open(&path).is_err(), "a file that is no manifest is left alone");
    }
}
