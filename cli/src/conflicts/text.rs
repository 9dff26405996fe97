//! Formats conflicts for people.

use super::is_truncated;
use crate::output::{size, time};
use merganser_client::proto::{self, common_ancestor, policy_answer::Kind};
use merganser_client::{ActorId, Dot};
use merganser_plugin_host::laws;

/// The most characters of a value that are shown.
const SHOWN_MAX: usize = 96;

pub(super) fn dot(dot: &proto::Dot) -> String {
    Dot { actor: ActorId(dot.actor), counter: dot.counter }.to_string()
}

/// Formats a key as command-line arguments.
pub(crate) fn key(key: &[u8], sort_key: &[u8]) -> String {
    crate::key::shown(merganser_client::key(key, sort_key).as_deref().unwrap_or(key))
}

pub(super) fn open_conflict(conflict: &proto::OpenConflict) -> String {
    let since =
        if conflict.since_ms == 0 { String::new() } else { format!(", since {}", time(conflict.since_ms)) };
    format!(
        "{}\t{} versions, {}{since}",
        key(&conflict.key, &conflict.sort_key),
        conflict.versions,
        size(conflict.value_bytes)
    )
}

pub(super) fn entry_line(entry: &proto::ConflictEntry) -> String {
    let mut reason = entry.answer.as_ref().map_or(String::new(), |answer| answer.reason.clone());
    if let Some(paths) = entry.answer.as_ref().and_then(discarded) {
        reason += &format!("; discarded: {paths}");
    }
    format!(
        "{}  {}  {}  {} versions: {reason}",
        entry.id,
        time(entry.at_ms),
        key(&entry.key, &entry.sort_key),
        entry.inputs.len()
    )
}

pub(super) fn entry(entry: &proto::ConflictEntry) -> String {
    let mut rows = vec![
        match entry.policy_epoch {
            0 => row("entry", [entry.id.clone()]),
            epoch => row("entry", [format!("{}, policy epoch {epoch}", entry.id)]),
        },
        row("key", [key(&entry.key, &entry.sort_key)]),
    ];
    rows.extend(conflict(&entry.inputs, &entry.ancestors, &entry.answer));
    rows.join("\n")
}

pub(super) fn explanation(reply: &proto::ExplainReply) -> String {
    let mut rows = vec![row("policy", [format!("{}, epoch {}", reply.policy, reply.policy_epoch)])];
    rows.extend(conflict(&reply.versions, &reply.ancestors, &reply.answer));
    rows.push(row("replicas", reply.replicas.iter().map(replica)));
    rows.push(match (&reply.entries[..], reply.log_note.as_str()) {
        ([], "") => row("log", ["no entries".into()]),
        ([], note) => row("log", [note.into()]),
        (entries, _) => row("log", entries.iter().map(entry_line)),
    });
    rows.join("\n")
}

fn row(label: &str, lines: impl IntoIterator<Item = String>) -> String {
    let lines: Vec<_> = lines.into_iter().map(|line| line.replace('\n', "\\n")).collect();
    format!("{label:<11} {}", lines.join(&format!("\n{:12}", "")))
}

/// Formats versions and their answer. A value that is too long to show is followed by its differences from the
/// only ancestor, or else from the first version.
fn conflict(
    versions: &[proto::KeyVersion],
    ancestors: &[proto::CommonAncestor],
    answer: &Option<proto::PolicyAnswer>,
) -> Vec<String> {
    let reference = match ancestors {
        [only] if only.contents.len() == 1 => Some(("the ancestor", &only.contents[0])),
        _ => versions.first().and_then(|first| Some(("version 1", first.content.as_ref()?))),
    };
    let lines = |content: &proto::Content| {
        let mut lines = vec![value(content)];
        if let Some((name, reference)) =
            reference.filter(|(_, other)| other.value != content.value && !is_truncated(other))
            && content.value.len() > SHOWN_MAX
            && !is_truncated(content)
        {
            lines.push(format!("differences from {name}:"));
            lines.extend(laws::difference(&reference.value, &content.value));
        }
        lines
    };
    let mut rows: Vec<_> = ancestors.iter().map(|one| row("ancestor", ancestor(one))).collect();
    rows.dedup();
    for (number, version) in (1..).zip(versions) {
        let content = version.content.as_ref().map_or(vec!["(deleted)".into()], lines);
        rows.push(row(&format!("version {number}"), content.into_iter().chain([origin(version)])));
    }
    if let Some(answer) = answer {
        let kind = match answer.kind() {
            Kind::Siblings | Kind::Failed => "(the siblings)",
            _ => "(no value)",
        };
        rows.push(row("answer", answer.content.as_ref().map_or(vec![kind.into()], lines)));
        rows.push(row("reason", reason(answer)));
        if let Some(paths) = discarded(answer) {
            rows.push(row("discarded", [paths]));
        }
        rows.extend(
            (!answer.plugin_hash.is_empty()).then(|| row("plugin", [hex::encode(&answer.plugin_hash)])),
        );
    }
    rows
}

/// Returns the reason for an answer and, for a failure, how to repeat it.
pub(crate) fn reason(answer: &proto::PolicyAnswer) -> Vec<String> {
    let replay = (!answer.input_id.is_empty()).then(|| crate::plugin::replay_hint(&answer.input_id));
    [answer.reason.clone()].into_iter().chain(replay).collect()
}

pub(crate) fn discarded(answer: &proto::PolicyAnswer) -> Option<String> {
    crate::kv::discarded(answer.report.as_ref()?)
}

fn ancestor(ancestor: &proto::CommonAncestor) -> Vec<String> {
    let note = match ancestor.kind() {
        common_ancestor::Kind::Lost => Some("(no longer kept)"),
        common_ancestor::Kind::None => Some("(none: both sides created the key)"),
        common_ancestor::Kind::Merged => Some("(the merge of these values)"),
        common_ancestor::Kind::Replayed => Some("(the value before each replayed step)"),
        common_ancestor::Kind::Value => None,
    };
    note.map(String::from).into_iter().chain(ancestor.contents.iter().map(value)).collect()
}

fn value(content: &proto::Content) -> String {
    let (start, bytes) = match std::str::from_utf8(&content.value) {
        Ok("") => ("(empty)".into(), 0),
        Ok(text) => {
            let end = text.char_indices().nth(SHOWN_MAX).map_or(text.len(), |(at, _)| at);
            (text[..end].into(), end)
        }
        Err(_) => {
            let end = content.value.len().min(SHOWN_MAX / 2);
            (format!("(hex) {}", hex::encode(&content.value[..end])), end)
        }
    };
    if (bytes as u64) < content.size_bytes {
        format!("{start}… ({})", size(content.size_bytes))
    } else {
        start
    }
}

fn origin(version: &proto::KeyVersion) -> String {
    let verb = if version.receipt.is_some() { "resolved" } else { "written" };
    let dots: Vec<_> = version.dots.iter().map(dot).collect();
    let parts = [
        Some(format!("{verb} {}", time(version.stamp.unwrap_or_default().millis))),
        (!version.writers.is_empty()).then(|| format!("on node {}", version.writers.join(" and "))),
        Some(if version.submitted { "merged at write".into() } else { format!("dot {}", dots.join(" ")) }),
        version.content.as_ref().map(|content| content.content_type.clone()),
        (version.expires_at_ms > 0).then(|| format!("expires {}", time(version.expires_at_ms))),
        Some(version.apart.clone()),
    ];
    parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

fn replica(copy: &proto::ReplicaCopy) -> String {
    let numbers: Vec<_> = copy.versions.iter().map(|index| (index + 1).to_string()).collect();
    let held = match &numbers[..] {
        _ if !copy.error.is_empty() => return format!("{}: unknown ({})", copy.node, copy.error),
        [] => "no current version".into(),
        [only] => format!("version {only}"),
        all => format!("versions {}", all.join(", ")),
    };
    let outdated =
        if copy.outdated > 0 { format!(", and {} outdated", copy.outdated) } else { String::new() };
    format!("{}: {held}{outdated}{}", copy.node, if copy.current { "" } else { " (behind)" })
}
