//! Documents as JSON, which the built-in `json-merge` merges.
//!
//! ```text
//!   {"fields":{"0":7,"3":4},"tally":{"4":1,"7":1},"items":[{"id":7}]}
//! ```
//!
//! `json-merge` counts equal changes once, so here an edit that is applied twice shows as an item that returns.

use super::{Document, EditId, Field};
use crate::sim::native;
use bytes::Bytes;
use json_merge::JsonMerge;
use merganser_core::model::plugin::{Base, KeyInfo, PluginAnswer, PluginSibling};
use serde_json::{Value, from_value, json};

pub(super) fn encode(document: &Document, items: &[EditId]) -> Bytes {
    let items = Vec::from_iter(items.iter().map(|id| json!({ "id": id })));
    json!({ "fields": document.fields, "tally": document.tally, "items": items }).to_string().into()
}

pub(super) fn decode(value: &[u8]) -> Option<Document> {
    let mut json: Value = serde_json::from_slice(value).ok()?;
    let items = json["items"].as_array()?.iter().map(|item| item["id"].as_u64()).collect::<Option<_>>()?;
    Some(Document {
        fields: from_value(json["fields"].take()).ok()?,
        tally: from_value(json["tally"].take()).ok()?,
        items: Some(items),
    })
}

/// Calls `json-merge`, and replaces each field that it reports as discarded with the edit that lost there.
pub(super) fn merge_pair(
    key: &KeyInfo,
    base: &Base,
    left: &PluginSibling,
    right: &PluginSibling,
) -> PluginAnswer {
    let mut answer = native::three_way::<JsonMerge>(key, base, left, right);
    if let PluginAnswer::Keep { value, report: Some(report), .. } = &mut answer {
        for path in &mut report.discarded {
            if let Some(edit) = loser(path, value, [left, right]) {
                *path = edit.to_string();
            }
        }
    }
    answer
}

fn loser(path: &str, merged: &[u8], sides: [&PluginSibling; 2]) -> Option<EditId> {
    let field: Field = path.strip_prefix("/fields/")?.parse().ok()?;
    let shown = |value: &[u8]| decode(value)?.fields.get(&field).copied();
    let winner = shown(merged);
    sides.into_iter().filter_map(|side| shown(side.content.as_ref()?)).find(|edit| Some(*edit) != winner)
}
