//! Shows the progress, results and errors of the `backup` commands.

use crate::failure::{Exit, Failure, describe};
use crate::output::{Output, size};
use indicatif::HumanCount;
use merganser_backup::{Error, Manifest, Origin, Progress, SavedKeyspace, Users};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How often progress is logged where there is no terminal.
const LOG_PERIOD: Duration = Duration::from_secs(30);

/// Runs `work` and shows its progress on stderr.
pub(super) async fn with_progress<T>(
    output: Output,
    progress: &Progress,
    work: impl Future<Output = T>,
) -> T {
    let bar = output.bar(0, "{spinner} {elapsed_precise} {wide_msg}");
    let (mut work, mut ticks) = (std::pin::pin!(work), tokio::time::interval(Duration::from_millis(200)));
    let mut logged = Instant::now();
    loop {
        tokio::select! {
            done = &mut work => {
                bar.finish_and_clear();
                return done;
            }
            _ = ticks.tick() => {}
        }
        let (step, keys) = (crate::output::clean(&progress.step.borrow()), HumanCount(progress.keys.get()));
        let line = match (progress.keys_total.get(), progress.uploaded_bytes.get()) {
            _ if step.is_empty() => "working".into(),
            (Some(total), _) => format!("{step}: {keys} of {} keys", HumanCount(total)),
            (None, 0) => format!("{step}: {keys} keys"),
            (None, uploaded) => format!("{step}: {keys} keys, {} uploaded", size(uploaded)),
        };
        if bar.is_hidden() && logged.elapsed() >= LOG_PERIOD {
            output.note(&line);
            logged = Instant::now();
        }
        bar.set_message(line);
        bar.tick();
    }
}

/// Returns the number of keys in a backup, and their uncompressed size.
pub(super) fn totals(manifest: &Manifest) -> (u64, u64) {
    manifest
        .keyspaces
        .iter()
        .fold((0, 0), |(keys, bytes), saved| (keys + saved.keys(), bytes + saved.bytes()))
}

/// Returns the names of a backup's keyspaces, and marks those that it did not read.
pub(super) fn labels(manifest: &Manifest) -> Vec<String> {
    let mut labels = Vec::new();
    for SavedKeyspace { keyspace, kept_from, .. } in &manifest.keyspaces {
        labels.push(match kept_from {
            Some(origin) => format!("{} (as in backup {})", keyspace.name, origin.id),
            None => keyspace.name.clone(),
        });
    }
    labels.extend(lacking(manifest).map(|name| format!("{name} (failed)")));
    labels
}

/// Returns the keyspaces that a backup failed to read, and has no earlier copy of.
pub(super) fn lacking(manifest: &Manifest) -> impl Iterator<Item = &String> {
    manifest.failed.iter().filter(|name| manifest.keyspace(name).is_none())
}

/// Returns a keyspace of a backup, or an error that says where to look for it.
pub(super) fn find_keyspace<'a>(manifest: &'a Manifest, name: &str) -> Result<&'a SavedKeyspace, Failure> {
    manifest.keyspace(name).ok_or_else(|| {
        let what = format!("backup {} has no keyspace {name:?}", manifest.id);
        let hint = "`merganser backup list LOCATION` shows the keyspaces of each backup";
        Failure::new("not_found", what, hint).with_exit(Exit::NotFound)
    })
}

/// Warns if a keyspace is older than the backup that holds it.
pub(super) fn warn_if_older(saved: &SavedKeyspace, output: Output) {
    if let Some(Origin { id, began_ms }) = saved.kept_from {
        let (name, time) = (&saved.keyspace.name, crate::output::time(began_ms));
        output
            .warn(format_args!("warning: this backup has keyspace {name} as backup {id} read it at {time}"));
    }
}

/// Reports the keyspaces that failed while others succeeded, and returns the exit code. The result gets the
/// first failure as `error`, which is where programs look after an exit code of 1.
pub(super) fn add_failures(
    failures: Vec<(String, anyhow::Error)>,
    result: &mut Value,
    output: Output,
) -> Exit {
    let mut listed = Vec::new();
    for (keyspace, error) in failures {
        let report = describe(&explain(error));
        output.note(format_args!("failed: {keyspace}: {}\n  next: {}", report.message, report.hint));
        listed.push(json!({ "keyspace": keyspace, "error": report.json()["error"] }));
    }
    let exit = if listed.is_empty() { Exit::Ok } else { Exit::Error };
    if let Some(first) = listed.first() {
        result["error"] = first["error"].clone();
    }
    result["failures"] = listed.into();
    exit
}

/// Formats a number of things, such as `1 key` or `2,000 keys`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", HumanCount(count), if count == 1 { "" } else { "s" })
}

/// Returns the suffix that names the datacenter of a local backup. It is empty for any other.
pub(super) fn origin(manifest: &Manifest) -> String {
    let suffix = |name: &String| format!(" (from datacenter {})", crate::output::clean(name));
    manifest.datacenter.as_ref().map(suffix).unwrap_or_default()
}

pub(super) fn contents(manifest: &Manifest) -> String {
    let (keys, bytes) = totals(manifest);
    format!(
        "{} ({}) in {}{}",
        counted(keys, "key"),
        size(bytes),
        counted(manifest.keyspaces.len() as u64, "keyspace"),
        origin(manifest)
    )
}

pub(super) fn backup_json(manifest: &Manifest) -> Value {
    let keyspace = |saved: &SavedKeyspace| {
        json!({
            "name": saved.keyspace.name,
            "keys": saved.keys(),
            "bytes": saved.bytes(),
            "n": saved.keyspace.n,
            "replicas_read": saved.replicas_read,
            "kept_from": saved.kept_from,
        })
    };
    let (keys, bytes) = totals(manifest);
    json!({
        "id": manifest.id,
        "began_ms": manifest.began_ms,
        "ended_ms": manifest.ended_ms,
        "keys": keys,
        "bytes": bytes,
        "added_bytes": manifest.added_bytes(),
        "pending_hints": manifest.pending_hints,
        "datacenter": manifest.datacenter,
        "failed": manifest.failed,
        "users": if let Users::Saved(users) = &manifest.users { Some(users.len()) } else { None },
        "keyspaces": Vec::from_iter(manifest.keyspaces.iter().map(keyspace)),
    })
}

/// Gives an error of the backup crate a code and a hint.
pub(super) fn explain(error: anyhow::Error) -> anyhow::Error {
    const DAMAGE: &str = "`merganser backup verify LOCATION --all` shows which backups are intact, \
        `merganser backup restore LOCATION --salvage` restores the undamaged keys, and \
        `merganser backup create LOCATION --verify` makes an intact backup";
    let (code, hint) = match error.downcast_ref() {
        None | Some(Error::Failed(..) | Error::Unreadable(..)) => return error,
        Some(Error::Missing(_)) => ("backup_object_missing", DAMAGE),
        Some(Error::Damaged(..)) => ("backup_object_damaged", DAMAGE),
        Some(Error::UnknownFormat(_)) => ("backup_format", "use the release that wrote it, or a later one"),
        Some(Error::NoBackups) => ("not_found", "check the location"),
        Some(Error::NoSuchBackup(_)) => ("not_found", "`merganser backup list LOCATION` shows the backups"),
        Some(Error::NoSuchKeyspace(_)) => ("not_found", "`merganser keyspace list` shows the keyspaces"),
        Some(Error::NoKeyspaces) => ("not_found", "check that --node names the right cluster"),
        Some(Error::Overtaken(_)) => ("backup_overtaken", "run one backup at a time for each location"),
        Some(Error::OtherCluster(_)) => (
            "backup_location_in_use",
            "give each cluster its own location; if this one replaces the other, pass --take-over once",
        ),
        Some(Error::OtherSelection(_)) => (
            "backup_location_in_use",
            "give each selection its own location; to stop saving that keyspace here, pass --take-over once",
        ),
        Some(Error::JobFinished(..)) => {
            ("already_exists", "choose a new --job; if this only repeats a part, pass --if-absent")
        }
        Some(Error::JobTooOld(..)) => ("backup_job_differs", "run all parts again with a new --job"),
        Some(Error::OtherJob(_)) => {
            ("backup_job_differs", "give all parts the same options, or choose a new --job")
        }
        Some(Error::ImportsGone(_)) => {
            ("backup_job_differs", "drop the empty keyspace, and choose a new --job")
        }
        Some(Error::NotImported(_)) => ("restore_parts_missing", "run those parts without --compare first"),
        Some(Error::NoConditionalWrites) => ("backup_store", super::SINGLE_WRITER_HINT),
        Some(Error::KeepsChanging(_)) => {
            ("backup_keyspace_changed", "run the command again; parts need a new --job")
        }
        Some(Error::InvalidReply(_)) => {
            ("backup_invalid_reply", "check the disks with `merganser node verify`")
        }
        Some(Error::Differs(_)) => (
            "restore_differs",
            "check this machine's clock and run the command again, or drop the keyspace; \
             parts then need a new --job",
        ),
    };
    let exit = if code == "not_found" { Exit::NotFound } else { Exit::Error };
    Failure::new(code, format!("{error:#}"), hint).with_exit(exit).into()
}

/// Replaces the hint of an error about missing replicas, which is written for applications.
pub(super) fn if_nodes_are_down(error: Error, hint: &str) -> anyhow::Error {
    use merganser_client::Error::{NotEnoughReplicas, Uncertain};
    let error = anyhow::Error::from(error);
    match error.chain().find_map(|cause| cause.downcast_ref()) {
        Some(NotEnoughReplicas { .. } | Uncertain(_)) => {
            Failure::new("not_enough_replicas", describe(&error).message, hint).into()
        }
        _ => error,
    }
}
