//! `export FILE.jsonl` and `export -`: a keyspace is scanned page by page, and each key becomes a line.

use super::{
    Failures,
    format::{End, FORMAT, Header, Line, Record, Version},
    is_lattice, keeps_deletes,
};
use crate::{
    args::Global,
    connect::reader,
    failure::{Exit, Failure},
    import_export::{ExportArgs, connect_with_retries},
    input::is_dash,
    key,
    output::{Output, size},
};
use anyhow::{Context as _, Result};
use futures::future::join_all;
use merganser_client::{Entry, Error, Keyspace, Resolution, State, VALUE_BYTES_MAX, proto::KeyspaceSettings};
use serde::Serialize;
use serde_json::json;
use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Write as _},
    os::{
        fd::AsFd as _,
        unix::fs::{MetadataExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
    time::Instant,
};
use tempfile::TempPath;

pub(in crate::import_export) async fn run(args: ExportArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = connect_with_retries(global).await?;
    let settings = client.admin().keyspace(&args.keyspace).await?.settings.unwrap_or_default();
    let keys = reader(&client, &args.keyspace, &args.read);
    let mut target = Target::open(&args.dir, args.overwrite)?;
    let began = Instant::now();
    let bar = output.bar(0, "{human_pos} keys {per_sec}");
    let (keyspace, policy) = (args.keyspace.clone(), settings.policy.clone());
    target.write(&Header { merganser_export: FORMAT, keyspace, policy })?;

    let (mut written, mut failures, mut from) = (0, Failures::default(), None);
    loop {
        let mut page =
            keys.scan().page(from).await.context("the export is incomplete: failed to list the keys")?;
        let prefix = args.prefix.as_bytes();
        page.items.retain(|item| item.as_ref().map_or(true, |entry| entry.key().starts_with(prefix)));
        // No request is in flight while lines are written, so a slow reader causes no timeouts.
        for items in page.items.chunks(args.concurrency.into()) {
            let records = join_all(items.iter().map(|item| record(&keys, &settings, item))).await;
            for (item, record) in items.iter().zip(records) {
                let shown = || item.as_ref().map_or("a key".into(), |entry| key::shown(entry.key()));
                match record {
                    Ok(Some(record)) => {
                        if record
                            .versions
                            .iter()
                            .flat_map(|it| &it.value)
                            .any(|it| it.len() > VALUE_BYTES_MAX)
                        {
                            let why = format!("import accepts no value over {VALUE_BYTES_MAX} bytes");
                            bar.suspend(|| {
                                output.warn(format!("warning: {} is exported, but {why}", shown()))
                            });
                        }
                        target.write(&Line::Record(record).to_json())?;
                        written += 1;
                    }
                    Ok(None) => {}
                    Err(error) if error.is::<Failure>() => return Err(error),
                    Err(error) => {
                        let key = item.as_ref().ok().map(|entry| String::from_utf8_lossy(entry.key()));
                        bar.suspend(|| failures.add(&shown(), json!({ "key": key }), &error, output));
                    }
                }
            }
        }
        bar.set_position(written);
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    target.write(&Line::End(End { keys: written, failed: failures.count }).to_json())?;
    let (bytes, is_stdout) = (target.bytes, target.is_stdout);
    target.finish()?;
    bar.finish_and_clear();

    let (failed, seconds) = (failures.count, began.elapsed().as_secs_f64());
    let text = format!("{written} keys written ({}), {failed} failed, in {seconds:.1} s", size(bytes));
    let json = json!({
        "written": written,
        "bytes": bytes,
        "seconds": seconds,
        "failed": failures.listed,
        "failed_count": failed,
    });
    match is_stdout {
        true => output.warn(if output.json { json.to_string() } else { text }),
        false => output.result(|| text, || json)?,
    }
    Ok(if failed == 0 { Exit::Ok } else { Exit::Error })
}

/// Builds the record of one key, or returns `None` if the key reads as deleted. A [`Failure`] ends the
/// export; any other error affects only this key.
async fn record(
    keys: &Keyspace,
    settings: &KeyspaceSettings,
    item: &Result<Entry, Error>,
) -> Result<Option<Record>> {
    let shown = item.as_ref().map_err(Error::clone)?;
    if shown.state() != State::Found {
        return Ok(None);
    }
    let (mut versions, mut resolved) = (versions_of(shown)?, None);
    if matches!(shown.resolution(), Resolution::Resolved { .. }) && !is_lattice(&settings.policy) {
        let stored = keys.get_siblings(shown.key()).await?;
        // If the contexts differ, the key has changed since the scan, and the resolution belongs to other
        // siblings.
        if stored.context() == shown.context() {
            resolved = versions.pop();
            versions = versions_of(&stored)?;
            versions.retain(|version| version.value.is_some() || keeps_deletes(settings));
        }
    }
    Ok(Some(Record { key: shown.key().to_vec().into(), versions, resolved }))
}

fn versions_of(entry: &Entry) -> Result<Vec<Version>, Failure> {
    Version::all_of(entry).ok_or_else(|| {
        let what = "a node runs an earlier release that does not report expiry times, so the export would lose \
            them";
        Failure::new("node_too_old", what, "upgrade all nodes first, or export to a directory")
    })
}

/// The output of an export. A regular file appears under its name only when it is complete; a pipe or a
/// device is written directly.
struct Target {
    file: BufWriter<File>,
    path: PathBuf,
    temporary: Option<TempPath>,
    is_stdout: bool,
    bytes: u64,
}

impl Target {
    fn open(path: &Path, overwrite: bool) -> Result<Target> {
        let failed = || format!("failed to create {}", path.display());
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let identity = |metadata: &fs::Metadata| (metadata.dev(), metadata.ino());
        let existing = fs::metadata(path).ok();
        let is_stdout =
            is_dash(path) || existing.as_ref().map(identity) == Some(identity(&stdout.metadata()?));
        let mut path = path.to_owned();
        let (file, temporary) = match existing {
            _ if is_stdout => (stdout, None),
            Some(existing) if !existing.is_file() => {
                (OpenOptions::new().write(true).open(&path).with_context(failed)?, None)
            }
            Some(_) if !overwrite => {
                let what = format!("{} already exists", path.display());
                return Err(Failure::new("file_exists", what, "replace it with --overwrite").into());
            }
            existing => {
                if existing.is_some() {
                    // Keep a symbolic link, and replace the file that it points to.
                    path = fs::canonicalize(&path).with_context(failed)?;
                }
                let permissions = existing.map_or(fs::Permissions::from_mode(0o666), |it| it.permissions());
                let mut builder = tempfile::Builder::new();
                builder.prefix("merganser-export-").suffix(".partial").permissions(permissions);
                let (file, temporary) =
                    builder.tempfile_in(directory_of(&path)).with_context(failed)?.into_parts();
                (file, Some(temporary))
            }
        };
        Ok(Target { file: BufWriter::with_capacity(1 << 16, file), path, temporary, is_stdout, bytes: 0 })
    }

    fn write(&mut self, line: &impl Serialize) -> Result<()> {
        let mut line = serde_json::to_vec(line)?;
        line.push(b'\n');
        self.bytes += line.len() as u64;
        self.file.write_all(&line).with_context(|| self.incomplete())
    }

    fn finish(mut self) -> Result<()> {
        let incomplete = self.incomplete();
        let mut finish = || {
            self.file.flush()?;
            let Some(temporary) = self.temporary.take() else { return Ok(()) };
            self.file.get_ref().sync_all()?;
            temporary.persist(&self.path)?;
            File::open(directory_of(&self.path))?.sync_all()
        };
        finish().context(incomplete)
    }

    fn incomplete(&self) -> String {
        let name = if self.is_stdout { "standard output".into() } else { self.path.to_string_lossy() };
        format!("the export is incomplete: failed to write to {name}")
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_export_stays_until_the_next_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys.jsonl");
        fs::write(&path, "earlier").unwrap();
        assert!(Target::open(&path, false).is_err());
        Target::open(&path, true).unwrap().write(&"abandoned").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "earlier");
        let mut target = Target::open(&path, true).unwrap();
        target.write(&"next").unwrap();
        target.finish().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "\"next\"\n");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
