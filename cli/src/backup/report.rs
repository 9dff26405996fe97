//! Shows the progress, results and errors of the `backup` commands.

use crate::failure::{Exit, Failure, describe};
use crate::output::{Output, size};
use indicatif::HumanCount;
use merganser_backup::{Error, Manifest, Progress, SavedKeyspace};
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

pub(super) fn names(manifest: &Manifest) -> Vec<String> {
    manifest.keyspaces.iter().map(|saved| saved.keyspace.name.clone()).collect()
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
        "keyspaces": Vec::from_iter(manifest.keyspaces.iter().map(keyspace)),
    })
}

/// Gives an error of the backup crate a code and a hint.
pub(super) fn explain(error: anyhow::Error) -> anyhow::Error {
    const DAMAGE: &str = "`merganser backup verify LOCATION --all` shows which backups are intact, and \
        `merganser backup create LOCATION --full` makes one that depends on no other";
    let (code, hint) = match error.downcast_ref() {
        None | Some(Error::Failed(..)) => return error,
        Some(Error::Missing(_)) => ("backup_object_missing", DAMAGE),
        Some(Error::Damaged(..)) => ("backup_object_damaged", DAMAGE),
        Some(Error::UnknownFormat(_)) => ("backup_format", "use the release that wrote it, or a later one"),
        Some(Error::NoBackups) => ("not_found", "check the location"),
        Some(Error::NoSuchBackup(_)) => ("not_found", "`merganser backup list LOCATION` shows the backups"),
        Some(Error::NoSuchKeyspace(_)) => ("not_found", "`merganser keyspace list` shows the keyspaces"),
        Some(Error::NoKeyspaces) => ("not_found", "check that --node names the right cluster"),
        Some(Error::Overtaken(_)) => ("backup_overtaken", "run one backup at a time for each location"),
        Some(Error::NoConditionalWrites) => ("backup_store", super::SINGLE_WRITER_HINT),
        Some(Error::KeepsChanging(_)) => ("backup_keyspace_changed", "run the command again"),
        Some(Error::InvalidReply(_)) => {
            ("backup_invalid_reply", "check the disks with `merganser node verify`")
        }
        Some(Error::Differs(_)) => {
            ("restore_differs", "check this machine's clock and run the command again, or drop the keyspace")
        }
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
