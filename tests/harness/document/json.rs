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
use serde_json::json;

pub(super) fn encode(document: &Document, items: &[EditId]) -> Bytes {
    let items = Vec::from_iter(items.iter().map(|id| json!({ "id": id })));
    json!({ "fields": document.fields, "tally": document.tally, "items": items }).to_string().into()
}

/// Parses a document. It only scans for numbers, because the checkers do this for every state of a run.
pub(super) fn decode(value: &[u8]) -> Option<Document> {
    let text = str::from_utf8(value).ok()?;
    let mut document = Document { items: Some(numbers(text, "items", ']')?), ..Document::default() };
    for member in numbers(text, "fields", '}')?.as_chunks::<2>().0 {
        document.fields.insert(member[0].try_into().ok()?, member[1]);
    }
    for member in numbers(text, "tally", '}')?.as_chunks::<2>().0 {
        document.tally.insert(member[0], member[1].try_into().ok()?);
    }
    Some(document)
}

/// Returns the numbers in the member `name`, whose value ends with the character `end`.
fn numbers(text: &str, name: &str, end: char) -> Option<Vec<u64>> {
    let (member, _) = text.split_once(name)?.1.split_once(end)?;
    let words = member.split(|character: char| !character.is_ascii_digit());
    words.filter(|word| !word.is_empty()).map(|word| word.parse().ok()).collect()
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
