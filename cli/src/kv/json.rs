//! Formats the results of reads and writes for programs.

use crate::output::bytes_json;
use merganser_client::{Content, Entry, Expiry, Resolution, Sibling, State, Written, proto};
use serde_json::{Value, json};

pub(crate) fn entry_json(entry: &Entry) -> Value {
    json!({
        "state": state_name(entry.state()),
        "value": entry.value().ok().flatten().map(|value| bytes_json(value)),
        "siblings": entry.siblings().iter().zip(entry.expiries()).map(sibling_json).collect::<Vec<_>>(),
        "context": hex::encode(entry.context().as_bytes()),
        "revision": entry.revision().map(|revision| revision.to_string()),
        "resolution": resolution_json(entry.resolution()),
        "report": entry.report().map(report_json),
        "acks": acks_json(entry.acks()),
    })
}

fn sibling_json((sibling, expiry): (&Sibling, &Expiry)) -> Value {
    json!({
        "value": sibling.value().map(|value| bytes_json(value)),
        "tombstone": sibling.content == Content::Tombstone,
        "dots": sibling.dots.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "stamp": { "millis": sibling.stamp.millis, "logical": sibling.stamp.logical },
        "content_type": sibling.content_type,
        "expires_at_ms": expires_at_ms(*expiry),
        "apart": sibling.apart,
        "context": hex::encode(sibling.context.as_bytes()),
        "receipt": sibling.receipt.as_ref().map(receipt_json),
    })
}

pub(super) fn expires_at_ms(expiry: Expiry) -> Option<u64> {
    match expiry {
        Expiry::AtMs(at_ms) => Some(at_ms),
        Expiry::Never => Some(0),
        Expiry::Unknown => None,
    }
}

fn answer_json(answer: &proto::QueryAnswer) -> Value {
    let state = if answer.state() == proto::State::Found { State::Found } else { State::Deleted };
    json!({ "state": state_name(state), "result": bytes_json(&answer.result), "expires_at_ms": answer.expires_at_ms })
}

pub(crate) fn receipt_json(receipt: &proto::Receipt) -> Value {
    json!({
        "merged_from": receipt.merged_from.iter()
            .map(|dot| format!("{:016x}:{}", dot.actor, dot.counter)).collect::<Vec<_>>(),
        "plugin_hash": hex::encode(&receipt.plugin_hash),
        "policy_epoch": receipt.policy_epoch,
    })
}

fn resolution_json(resolution: &Resolution) -> Value {
    match resolution {
        Resolution::NoneNeeded => json!({ "kind": "none_needed" }),
        Resolution::Resolved { plugin_hash, policy_epoch } => {
            json!({ "kind": "resolved", "plugin_hash": hex::encode(plugin_hash), "policy_epoch": policy_epoch })
        }
        Resolution::Unresolved { reason } => json!({ "kind": "unresolved", "reason": reason }),
        Resolution::Siblings => json!({ "kind": "siblings" }),
    }
}

pub(crate) fn written_json(written: &Written) -> Value {
    json!({
        "dot": written.dot.map(|dot| dot.to_string()),
        "context": hex::encode(written.context.as_bytes()),
        "revision": written.revision().map(|revision| revision.to_string()),
        "siblings": written.siblings,
        "durability": written.durability.map(durability_name),
        "unvalidated": written.unvalidated,
        "merge": written.merge().map(merge_json),
        "answer": written.answer().map(answer_json),
        "missed_read_quorum": written.missed_read_quorum(),
        "acks": acks_json(&written.acks),
    })
}

fn durability_name(durability: proto::Durability) -> String {
    durability.as_str_name().trim_start_matches("DURABILITY_").to_lowercase()
}

pub(super) fn acks_json(acks: &proto::Acks) -> Value {
    json!({
        "replicas": acks.replicas,
        "needed": acks.needed,
        "sloppy": acks.sloppy,
        "stand_ins": acks.stand_ins,
        "thin": acks.thin.map(|counts| json!({ "copies": counts.copies, "wanted": counts.wanted })),
    })
}

pub(super) fn state_name(state: State) -> &'static str {
    match state {
        State::Found => "found",
        State::NotFound => "not_found",
        State::Deleted => "deleted",
    }
}

fn merge_json(merge: &proto::WriteMerge) -> Value {
    json!({
        "report": merge.report.as_ref().map(report_json),
        "log_entry": Some(&merge.log_entry).filter(|id| !id.is_empty()),
        "unlogged": merge.unlogged,
        "duplicate": merge.duplicate,
    })
}

pub(crate) fn report_json(report: &proto::MergeReport) -> Value {
    json!({ "discarded": report.discarded, "coincided": report.coincided, "unknown": report.unknown })
}
