//! `export FILE.jsonl` and `export -`: a keyspace is scanned page by page, and each key becomes a line.

use super::{
    format::{End, FORMAT, Header, Line, Record, Version},
    is_lattice, keeps_deletes,
};
use crate::{
    args::Global,
    connect::reader,
    failure::{Exit, Failure},
    import_export::{ExportArgs, connect_with_retries, file_export::FileExport},
    key,
    output::Output,
};
use anyhow::Result;
use futures::future::join_all;
use merganser_client::{Entry, Error, Keyspace, Resolution, State, VALUE_BYTES_MAX, proto::KeyspaceSettings};
use serde_json::json;

pub(in crate::import_export) async fn run(args: ExportArgs, global: &Global, output: Output) -> Result<Exit> {
    let client = connect_with_retries(global).await?;
    let settings = client.admin().keyspace(&args.keyspace).await?.settings.unwrap_or_default();
    let keys = reader(&client, &args.keyspace, &args.read);
    let mut export = FileExport::open(keys.scan(), &args, output)?;
    let (keyspace, policy) = (args.keyspace.clone(), settings.policy.clone());
    export.target.write(&Header { merganser_export: FORMAT, keyspace, policy })?;

    let mut has_oversized = false;
    while let Some(page) = export.next_page().await? {
        // No request is in flight while lines are written, so a slow reader causes no timeouts.
        for items in page.chunks(args.concurrency.into()) {
            let records = join_all(items.iter().map(|item| record(&keys, &settings, item))).await;
            for (item, record) in items.iter().zip(records) {
                match record {
                    Ok(Some(record)) => {
                        if record
                            .versions
                            .iter()
                            .flat_map(|it| &it.value)
                            .any(|it| it.len() > VALUE_BYTES_MAX)
                        {
                            has_oversized = true;
                            let why = format!("import accepts no value over {VALUE_BYTES_MAX} bytes");
                            let shown = key::shown(&record.key);
                            export
                                .bar
                                .suspend(|| output.warn(format!("warning: {shown} is exported, but {why}")));
                        }
                        export.target.write(&Line::Record(record).to_json())?;
                        export.written += 1;
                    }
                    Ok(None) => {}
                    Err(error) if error.is::<Failure>() => return Err(error),
                    Err(error) => export.fail(item, &error),
                }
            }
        }
    }
    let end = End { keys: export.written, failed: export.failures.count };
    export.target.write(&Line::End(end).to_json())?;
    let exit = export.finish(json!({}))?;
    if has_oversized && !args.lossy {
        output.warn(
            "  next: use `merganser backup`, or accept with --lossy that these keys cannot be imported",
        );
        return Ok(Exit::Error);
    }
    Ok(exit)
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
    let (mut versions, mut resolved) = (Version::all_of(shown)?, None);
    if matches!(shown.resolution(), Resolution::Resolved { .. }) && !is_lattice(&settings.policy) {
        let stored = keys.get_siblings(shown.key()).await?;
        // If the contexts differ, the key has changed since the scan, and the resolution belongs to other
        // siblings.
        if stored.context() == shown.context() {
            resolved = versions.pop();
            versions = Version::all_of(&stored)?;
            versions.retain(|version| version.value.is_some() || keeps_deletes(settings));
        }
    }
    Ok(Some(Record { key: shown.key().to_vec().into(), versions, resolved }))
}
