//! Formats the results of reads and writes for people.

use super::json::written_json;
use crate::{
    failure::Exit,
    output::{Output, size},
};
use anyhow::Result;
use merganser_client::{Content, Sibling, Written, proto};

pub(crate) fn print_written(written: &Written, output: Output) -> Result<Exit> {
    if output.json {
        output.result(String::new, || written_json(written))?;
        return Ok(Exit::Ok);
    }
    let (acks, needed) = (written.acks.replicas.join(", "), written.acks.needed);
    let sloppy = match written.acks.stand_ins.join(", ") {
        names if names.is_empty() => String::new(),
        names => format!("; fallback replicas: {names}"),
    };
    let dot = match written.revision() {
        Some(revision) => format!(" as revision {revision}"),
        None => written.dot.map(|dot| format!(" as {dot}")).unwrap_or_default(),
    };
    let is_unsynced = written.durability.is_some_and(|durability| durability != proto::Durability::Sync);
    let unsynced = if is_unsynced { "; not synced yet" } else { "" };
    let counts = written
        .acks
        .thin
        .map(|counts| format!("; under-replicated: {} of {}", counts.copies, counts.wanted))
        .unwrap_or_default();
    output.note(format!("written{dot}; acknowledged by {acks} ({needed} needed{sloppy}){unsynced}{counts}"));
    if !written.unvalidated.is_empty() {
        output.note(format!(
            "the plugin did not validate the value: {}; it is stored unvalidated",
            written.unvalidated
        ));
    }
    if written.missed_read_quorum() {
        output
            .note("fewer than R primaries could be read, so the operation may not have seen earlier writes");
    }
    if written.siblings > 1 {
        output.note(format!("{} concurrent versions now, this one included", written.siblings));
    }
    Ok(Exit::Ok)
}

/// Formats one line for each sibling.
pub(super) fn describe(siblings: &[Sibling]) -> String {
    let line = |(index, sibling): (usize, &Sibling)| {
        let dots: Vec<String> = sibling.dots.iter().map(ToString::to_string).collect();
        let content = match &sibling.content {
            Content::Value(value) => format!("{}  {}", size(value.len() as u64), preview(value)),
            Content::Tombstone => "deleted".into(),
        };
        let merged = if sibling.receipt.is_some() { "  (a stored resolution)" } else { "" };
        let quarantine_note = match sibling.apart.as_str() {
            "" => String::new(),
            why => format!("  ({why})"),
        };
        format!("{}  {}  {content}{merged}{quarantine_note}", index + 1, dots.join(" "))
    };
    siblings.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

fn preview(value: &[u8]) -> String {
    let more = |shown: usize| if shown < value.len() { "…" } else { "" };
    match std::str::from_utf8(value) {
        Ok(text) => {
            let start: String = text.chars().take(48).collect();
            format!("{start:?}{}", more(start.len()))
        }
        Err(_) => {
            let start = &value[..value.len().min(24)];
            format!("{}{}", hex::encode(start), more(start.len()))
        }
    }
}

/// Says how a write was merged, and how to recover what the merge discarded.
pub(super) fn print_merge(merge: &proto::WriteMerge, keyspace: &str, output: Output) {
    if merge.duplicate {
        return output.note("the key already had this edit, so nothing was changed");
    }
    output.note("merged with concurrent edits");
    if let Some(paths) = merge.report.as_ref().and_then(discarded) {
        output.note(format!("discarded: {paths}"));
    }
    if !merge.log_entry.is_empty() {
        let entry = &merge.log_entry;
        output.note(format!("  see both values: merganser conflicts show {keyspace} {entry}"));
        output.note(format!(
            "  take this write back: merganser conflicts undo {keyspace} {entry} --pick 1 --keep-later"
        ));
    }
    if merge.unlogged {
        output
            .note("warning: the conflict log is off or could not be written, so the merge cannot be undone");
    }
}

/// Lists where a merge discarded one side's change. Returns `None` if it kept all changes.
pub(crate) fn discarded(report: &proto::MergeReport) -> Option<String> {
    let mut places = Vec::new();
    for path in &report.discarded {
        places.push(if path.is_empty() { "the whole value".into() } else { format!("{path:?}") });
    }
    if report.unknown {
        places.push("unknown, because the plugin does not report it or a base was guessed".into());
    }
    (!places.is_empty()).then(|| places.join(", "))
}
