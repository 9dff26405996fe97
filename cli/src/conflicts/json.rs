//! Formats conflicts for programs. As in text, versions are numbered from 1.

use super::{is_truncated, text::dot};
use crate::output::bytes_json;
use merganser_client::proto;
use serde_json::{Value, json};

pub(super) fn open_conflict(conflict: &proto::OpenConflict) -> Value {
    json!({
        "key": bytes_json(&conflict.key),
        "sort_key": bytes_json(&conflict.sort_key),
        "versions": conflict.versions,
        "value_bytes": conflict.value_bytes,
        "since_ms": unless_default(&conflict.since_ms),
    })
}

pub(super) fn entry(entry: &proto::ConflictEntry) -> Value {
    json!({
        "id": entry.id,
        "key": bytes_json(&entry.key),
        "sort_key": bytes_json(&entry.sort_key),
        "at_ms": entry.at_ms,
        "inputs": each(&entry.inputs, version),
        "ancestors": each(&entry.ancestors, ancestor),
        "answer": entry.answer.as_ref().map(answer),
        "policy_epoch": entry.policy_epoch,
    })
}

pub(super) fn explanation(reply: &proto::ExplainReply) -> Value {
    json!({
        "policy": reply.policy,
        "policy_epoch": reply.policy_epoch,
        "versions": each(&reply.versions, version),
        "ancestors": each(&reply.ancestors, ancestor),
        "answer": reply.answer.as_ref().map(answer),
        "replicas": each(&reply.replicas, |copy| json!({
            "node": copy.node,
            "error": unless_default(&copy.error),
            "versions": each(&copy.versions, |index| index + 1),
            "outdated": copy.outdated,
            "current": copy.current,
        })),
        "history": each(&reply.history, |node| json!({
            "dot": node.dot.as_ref().map(dot),
            "stamp": node.stamp.map(stamp),
            "writer": unless_default(&node.writer),
            "parent_indexes": node.parents,
            "version": node.version.map(|index| index + 1),
        })),
        "context": hex::encode(&reply.context),
        "entries": each(&reply.entries, entry),
        "log_note": unless_default(&reply.log_note),
    })
}

pub(crate) fn finding(finding: &proto::DryRunFinding) -> Value {
    json!({
        "key": bytes_json(&finding.key),
        "sort_key": bytes_json(&finding.sort_key),
        "entry_id": unless_default(&finding.entry_id),
        "before": finding.before.as_ref().map(answer),
        "after": finding.after.as_ref().map(answer),
        "diff": finding.diff,
    })
}

fn answer(answer: &proto::PolicyAnswer) -> Value {
    json!({
        "kind": kind(answer.kind().as_str_name()),
        "content": answer.content.as_ref().map(content),
        "reason": answer.reason,
        "report": answer.report.as_ref().map(crate::kv::report_json),
        "plugin_hash": unless_default(&hex::encode(&answer.plugin_hash)),
        "input_id": unless_default(&answer.input_id),
    })
}

fn version(version: &proto::KeyVersion) -> Value {
    json!({
        "content": version.content.as_ref().map(content),
        "dots": each(&version.dots, dot),
        "writers": version.writers,
        "stamp": version.stamp.map(stamp),
        "expires_at_ms": unless_default(&version.expires_at_ms),
        "receipt": version.receipt.as_ref().map(crate::kv::receipt_json),
        "apart": version.apart,
        "submitted": version.submitted,
    })
}

fn ancestor(ancestor: &proto::CommonAncestor) -> Value {
    json!({ "kind": kind(ancestor.kind().as_str_name()), "contents": each(&ancestor.contents, content) })
}

fn content(content: &proto::Content) -> Value {
    json!({
        "value": bytes_json(&content.value),
        "size_bytes": content.size_bytes,
        "truncated": is_truncated(content),
        "content_type": content.content_type,
    })
}

fn stamp(stamp: proto::Stamp) -> Value {
    json!({ "millis": stamp.millis, "logical": stamp.logical })
}

fn kind(name: &str) -> String {
    name.trim_start_matches("KIND_").to_lowercase()
}

fn each<T, J>(items: &[T], json: impl Fn(&T) -> J) -> Vec<J> {
    items.iter().map(json).collect()
}

/// Turns protobuf's zero value, which means "none", into JSON's null.
fn unless_default<T: Default + PartialEq>(field: &T) -> Option<&T> {
    (*field != T::default()).then_some(field)
}
