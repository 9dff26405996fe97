//! Decodes storage keys and record heads (a record's causal metadata) for `inspect`.
//!
//! The output has names, dots and contexts, but no values. Decoding therefore needs only the length of a
//! record's body, not its bytes.

use crate::output::size;
use bytes::Bytes;
use merganser_core::base::id::PluginHash;
use merganser_core::model::catalog::KeyspaceEntry;
use merganser_core::model::storage_key;
use merganser_core::model::version::{
    Content, DotSet, Era, Fragment, KeyState, ValidationStatus, Version, codec,
};
use merganser_core::protocol::event::Record;
use merganser_storage::inspect::Entry;
use serde_json::{Value, json};

/// Decoding allocates a placeholder for the body. A longer body than this cannot have been written by a node,
/// and is reported instead.
const BODY_BYTES_MAX: u64 = 256 << 20;

/// Returns the storage key under which a node stores a key.
pub(super) fn storage_key(keyspace: &str, key: &[u8]) -> Bytes {
    storage_key::object(KeyspaceEntry::id_of(keyspace), key)
}

/// Returns a readable name for a storage key.
pub(super) fn name(stored: &[u8]) -> String {
    let stored = Bytes::copy_from_slice(stored);
    if let Some((keyspace, key)) = storage_key::parse_object(&stored) {
        return format!("{:08x}/{}", keyspace.0, crate::key::shown(&key));
    }
    if stored == storage_key::identity() {
        return "(identity)".into();
    }
    if stored == storage_key::copy_progress() {
        return "(progress of copying)".into();
    }
    if [storage_key::scrub_pass(), storage_key::verifier_pass(), storage_key::walk_pass()].contains(&stored) {
        return "(progress of a pass)".into();
    }
    if stored == storage_key::inherited() {
        return "(inherited catalog)".into();
    }
    if stored == storage_key::journal() {
        return "(journal)".into();
    }
    if stored == storage_key::metadata() {
        return "(document)".into();
    }
    if stored == storage_key::members() {
        return "(members)".into();
    }
    if stored == storage_key::stamp_bound() {
        return "(bound of stamps)".into();
    }
    if let Some(node) = storage_key::member_of(&stored) {
        return format!("(member {:016x})", node.0);
    }
    if let Some(node) = storage_key::member_of_tick(&stored) {
        return format!("(tick of member {:016x})", node.0);
    }
    let hash = stored.len().checked_sub(32).and_then(|at| <[u8; 32]>::try_from(&stored[at..]).ok());
    match hash.map(PluginHash) {
        Some(hash) if stored == storage_key::module(hash) => format!("(module {hash})"),
        _ => format!("({})", hex::encode(stored)),
    }
}

pub(super) struct Described {
    pub(super) lines: Vec<String>,
    pub(super) json: Value,
}

/// Describes the key state in a record, from its head alone.
pub(super) fn describe(entry: &Entry) -> Described {
    if entry.kind == "remove" {
        return Described { lines: Vec::new(), json: Value::Null };
    }
    if entry.body_bytes > BODY_BYTES_MAX {
        let problem = format!("a body of {} bytes is larger than any that a node writes", entry.body_bytes);
        return Described { lines: vec![problem.clone()], json: json!({ "problem": problem }) };
    }
    let head = Bytes::copy_from_slice(&entry.head);
    let body = Bytes::from(vec![0; entry.body_bytes as usize]);
    match codec::state(&Record { head, body }) {
        Ok(state) => describe_state(&state),
        Err(error) => {
            let problem = format!("the head does not decode: {error}");
            Described { lines: vec![problem.clone()], json: json!({ "problem": problem }) }
        }
    }
}

fn validation_text(status: &ValidationStatus) -> String {
    match (status.is_valid(), status.reason()) {
        (true, _) => format!("valid in epoch {}", status.epoch()),
        (false, Some(reason)) => format!("quarantined in epoch {}: {reason}", status.epoch()),
        (false, None) => "not validated".into(),
    }
}

fn describe_state(state: &KeyState) -> Described {
    match state {
        KeyState::Causal(siblings) => {
            let mut lines = vec![format!("siblings; seen {}", dots(siblings.seen()))];
            lines.extend(siblings.iter().map(|(dot, version)| format!("{dot}  {}", version_text(version))));
            let versions = siblings.iter().map(|(dot, version)| version_json(&dot.to_string(), version));
            let json = json!({
                "kind": "siblings",
                "seen": dots(siblings.seen()),
                "versions": versions.collect::<Vec<_>>(),
            });
            Described { lines, json }
        }
        KeyState::Lww(register) => {
            let line = match &register.winner {
                Some((dot, version)) => format!("lww; {dot}  {}", version_text(version)),
                None => "lww; never written".into(),
            };
            let winner = register.winner.as_ref();
            let version = winner.map(|(dot, version)| version_json(&dot.to_string(), version));
            Described { lines: vec![line], json: json!({ "kind": "lww", "version": version }) }
        }
        KeyState::Atomic(state) => {
            let [promised, accepted] =
                [state.promised, state.accepted].map(|ballot| hex::encode(ballot.to_bytes()));
            let mut lines = vec![format!("atomic; promised {promised}; accepted {accepted}")];
            let winner = state.register.winner.as_ref();
            lines.extend(winner.map(|(dot, version)| format!("{dot}  {}", version_text(version))));
            let version = winner.map(|(dot, version)| version_json(&dot.to_string(), version));
            let json =
                json!({ "kind": "atomic", "promised": promised, "accepted": accepted, "version": version });
            Described { lines, json }
        }
        KeyState::Lattice(fragments) => {
            let removed = dots(&fragments.removed);
            let mut lines = vec![format!("lattice; epoch {}; removed {removed}", fragments.epoch)];
            let line = |fragment: &Fragment| {
                let (claim, bytes) = (dots(&fragment.claim), size(fragment.value.len() as u64));
                let expires =
                    fragment.expires_at.map_or_else(String::new, |at| format!("  expires at {}", at.0));
                format!("{claim}  {bytes}  {}{expires}", validation_text(&fragment.validation_status))
            };
            lines.extend(fragments.iter().map(line));
            let parts = fragments
                .iter()
                .map(|fragment| json!({ "claim": dots(&fragment.claim), "bytes": fragment.value.len(), "standing": validation_text(&fragment.validation_status), "expires_at_ms": fragment.expires_at.map(|at| at.0) }));
            let json = json!({
                "kind": "lattice",
                "epoch": fragments.epoch,
                "removed": removed,
                "fragments": parts.collect::<Vec<_>>(),
            });
            Described { lines, json }
        }
    }
}

/// Formats a dot set as inclusive counter ranges, such as `actor:1-5`.
fn dots(set: &DotSet) -> String {
    let spans = set.spans().iter().map(|span| match span.after + 1 == span.upto {
        true => format!("{:?}:{}", span.actor, span.upto),
        false => format!("{:?}:{}-{}", span.actor, span.after + 1, span.upto),
    });
    let text = spans.collect::<Vec<_>>().join(" ");
    if text.is_empty() { "nothing".into() } else { text }
}

fn version_text(version: &Version) -> String {
    let content = match &version.content {
        Content::Value(value) => size(value.len() as u64),
        Content::Tombstone => "deleted".into(),
    };
    let merged = match &version.receipt {
        Some(receipt) => {
            let from: Vec<String> = receipt.merged_from.iter().map(ToString::to_string).collect();
            format!("  resolved from {} by {:?}", from.join(" "), receipt.plugin)
        }
        None => String::new(),
    };
    let expires = version.expires_at.map_or_else(String::new, |at| format!("  expires at {}", at.0));
    let ancestry = version.ancestry.as_ref().map_or_else(String::new, |it| {
        format!("  lineage {}  ancestors {}", dots(&it.lineage.dots), size(it.past.len() as u64))
    });
    let log = version.log.as_ref().map_or_else(String::new, |it| {
        format!("  edits {}  log {}", dots(&it.dots), size((it.head.len() + it.body.len()) as u64))
    });
    format!("{content} at {}.{}{expires}{merged}{ancestry}{log}", version.stamp.millis, version.stamp.logical)
}

fn version_json(dot: &str, version: &Version) -> Value {
    json!({
        "dot": dot,
        "tombstone": version.content == Content::Tombstone,
        "bytes": version.content.size_bytes(),
        "stamp": { "millis": version.stamp.millis, "logical": version.stamp.logical },
        "request_mark": version.request.map(|request| hex::encode(request.0)),
        "expires_at_ms": version.expires_at.map(|at| at.0),
        "receipt": version.receipt.as_ref().map(|receipt| json!({
            "merged_from": receipt.merged_from.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "plugin": receipt.plugin.to_string(),
            "policy_epoch": receipt.epoch,
        })),
        "ancestry": version.ancestry.as_ref().map(|ancestry| json!({
            "era": ancestry.lineage.era.map(era),
            "lineage": dots(&ancestry.lineage.dots),
            "past_bytes": ancestry.past.len(),
        })),
        "edit_log": version.log.as_ref().map(|log| json!({
            "edits": dots(&log.dots),
            "bytes": log.head.len() + log.body.len(),
        })),
    })
}

fn era(era: Era) -> String {
    match era {
        Era::Hash(hash) => hex::encode(hash),
        Era::Submitted { merge, value } => format!("value {value:016x}, merged into {merge}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_core::base::id::{ActorId, Dot};
    use merganser_core::model::version::{Siblings, Stamp};

    fn entry(state: &KeyState, key: Bytes) -> Entry {
        let record = codec::record(state);
        Entry {
            key: key.to_vec(),
            kind: "put",
            head: record.head.to_vec(),
            body_bytes: record.body.len() as u64,
            stored_bytes: record.body.len() as u64,
            body_offset: None,
            value_file: None,
        }
    }

    #[test]
    fn a_head_tells_dots_and_sizes_without_the_body() {
        let mut siblings = Siblings::default();
        for (counter, content) in [(1, Content::Value("abc".into())), (2, Content::Tombstone)] {
            let dot = Dot { actor: ActorId(0xa), counter };
            let stamp = Stamp { millis: 5, logical: 0 };
            let version = Version {
                content,
                stamp,
                content_type: None,
                request: None,
                receipt: None,
                expires_at: None,
                created: Default::default(),
                ancestry: None,
                log: None,
            };
            siblings.write(&DotSet::new(), dot, 0, version);
        }
        let described = describe(&entry(&KeyState::Causal(siblings), storage_key("carts", b"alice")));
        assert_eq!(described.json["kind"], "siblings");
        assert_eq!(described.json["versions"][0]["bytes"], 3);
        assert_eq!(described.json["versions"][1]["tombstone"], true);
        assert!(described.lines[1].starts_with("000000000000000a:1"), "{:?}", described.lines);
    }

    #[test]
    fn an_invalid_head_is_reported() {
        let entry = Entry { head: vec![9, 9], ..entry(&KeyState::Causal(Siblings::default()), Bytes::new()) };
        assert!(describe(&entry).lines[0].contains("does not decode"));
        let absurd = Entry { body_bytes: u64::MAX, ..entry };
        assert!(describe(&absurd).lines[0].contains("larger than any that a node writes"));
    }

    #[test]
    fn storage_keys_are_named() {
        assert!(name(&storage_key("carts", b"a\nb")).ends_with("/--key-hex 610a62"));
        assert_eq!(name(&storage_key::identity()), "(identity)");
        assert_eq!(name(&storage_key::metadata()), "(document)");
        let member = name(&storage_key::member(merganser_core::base::id::NodeId(7)));
        assert_eq!(member, "(member 0000000000000007)");
        let tick = name(&storage_key::member_tick(merganser_core::base::id::NodeId(7)));
        assert_eq!(tick, "(tick of member 0000000000000007)");
        let module = name(&storage_key::module(PluginHash([7; 32])));
        assert_eq!(module, format!("(module {})", "07".repeat(32)));
        assert_eq!(name(b"xy"), "(7879)");
    }
}
