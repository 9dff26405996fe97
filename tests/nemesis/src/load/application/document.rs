//! The JSON documents of the application, such as `{"fields":{"4":9},"items":[{"id":7}]}`.

use crate::{
    ledger::{Change, Part},
    load::lattice::unexpected_result,
};
use merganser_client::{Entry, Error, Patch};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    fields: BTreeMap<u64, u64>,
    items: Vec<Item>,
}

/// An element has an id, so that the merge need not guess which one is which.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Item {
    id: u64,
}

impl Document {
    pub(super) fn parse(value: &[u8]) -> Result<Document, Error> {
        serde_json::from_slice(value).map_err(|_| unexpected_result(value))
    }

    /// Returns the entry's document, unless it is missing or unresolved.
    pub(super) fn of(entry: &Entry) -> Option<Document> {
        Document::parse(entry.value().ok()??).ok()
    }

    pub(super) fn parts(&self) -> Vec<(Part, u64)> {
        let fields = self.fields.iter().map(|(field, value)| (Part::Field(*field), *value));
        fields.chain(self.items.iter().map(|item| (Part::Item(item.id), item.id))).collect()
    }

    pub(super) fn has_item(&self, id: u64) -> bool {
        self.items.iter().any(|item| item.id == id)
    }

    pub(super) fn field(&self, field: u64) -> Option<u64> {
        self.fields.get(&field).copied()
    }

    /// Returns the document's text after these changes.
    pub(super) fn edited(mut self, changes: &[Change]) -> String {
        for change in changes {
            match *change {
                Change::Set(Part::Field(field), value) => {
                    self.fields.insert(field, value);
                }
                Change::Remove(Part::Field(field)) => {
                    self.fields.remove(&field);
                }
                Change::Set(Part::Item(id), _) => self.items.push(Item { id }),
                Change::Remove(Part::Item(id)) => self.items.retain(|item| item.id != id),
                Change::Increment => unreachable!("a document has no counter"),
            }
        }
        json!(self).to_string()
    }
}

/// Returns a patch that appends the item `id` and sets `field` to `id`, and its changes.
pub(super) fn patch(field: u64, id: u64) -> (Patch, [Change; 2]) {
    let operations = json!([
        { "op": "add", "path": "/items/-", "value": Item { id } },
        { "op": "add", "path": format!("/fields/{field}"), "value": id },
    ]);
    (Patch::json(operations.to_string()), [Change::add(id), Change::Set(Part::Field(field), id)])
}
