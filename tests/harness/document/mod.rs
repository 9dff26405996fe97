//! The documents that simulated clients edit, and their three-way merge.
//!
//! Each edit sets one field to its own id or removes it, and adds that id to a tally. Of two changes to a field, the later wins
//! and the other is reported, as in `json-merge`. The tally merges as `left + right - base`, as a custom plugin
//! might, so it shows an edit that was lost or applied twice even after its field was overwritten.
//!
//! ```text
//!   document   2 │ number of fields │ (field, edit u16)… │ (edit u16, count)…
//!   patch      field, plus 128 for a removal │ edit u16
//! ```
//!
//! `json` has the same documents for the real `json-merge`.

mod json;

use crate::sim::plugins::Plugin;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use merganser_core::model::plugin::{Base, MergeReport, PluginAnswer, PluginCall, PluginSibling};
use merganser_core::model::three_way;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;

/// The write id of the request that first sent an edit.
pub type EditId = u64;
/// Names a field of a document.
pub type Field = u8;

const TAG: u8 = 2;
const ENTRY_BYTES: usize = 3;
const REMOVES: u8 = 128;

/// A value in the keyspace `documents`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Document {
    /// The edit that each field shows.
    pub fields: BTreeMap<Field, EditId>,
    /// How often each edit was applied.
    pub tally: BTreeMap<EditId, u8>,
    /// An array to which each edit appends its id, and from which some remove another. Only JSON has it.
    pub items: Option<Vec<EditId>>,
}

impl Document {
    /// Returns a document without edits, in the format that a plugin merges.
    pub fn empty(plugin: Plugin) -> Document {
        Document { items: (plugin == Plugin::Json).then(Vec::new), ..Document::default() }
    }

    /// Applies an edit.
    pub fn edit(&mut self, field: Field, edit: EditId, removes: bool) {
        if removes {
            self.fields.remove(&field);
        } else {
            self.fields.insert(field, edit);
        }
        *self.tally.entry(edit).or_default() += 1;
        if let Some(items) = &mut self.items
            && !items.contains(&edit)
        {
            items.push(edit);
        }
    }

    /// Returns whether an edit was applied.
    pub fn has(&self, edit: EditId) -> bool {
        self.tally.contains_key(&edit)
    }

    /// Returns whether some field shows an edit.
    pub fn shows(&self, edit: EditId) -> bool {
        self.fields.values().any(|shown| *shown == edit)
    }

    /// Returns the document as a value.
    pub fn encode(&self) -> Bytes {
        if let Some(items) = &self.items {
            return json::encode(self, items);
        }
        let mut bytes = BytesMut::from(&[TAG, self.fields.len() as u8][..]);
        for (field, edit) in &self.fields {
            bytes.put(patch(*field, *edit, false));
        }
        for (edit, count) in &self.tally {
            bytes.put_u16(*edit as u16);
            bytes.put_u8(*count);
        }
        bytes.freeze()
    }

    /// Parses a value, if it is a document.
    pub fn decode(value: &[u8]) -> Option<Document> {
        let [TAG, field_count, entries @ ..] = value else { return json::decode(value) };
        let (fields, tally) = entries.split_at_checked(usize::from(*field_count) * ENTRY_BYTES)?;
        let mut document = Document::default();
        for entry in fields.chunks(ENTRY_BYTES) {
            let (field, edit, _) = decode_patch(entry)?;
            document.fields.insert(field, edit);
        }
        for mut entry in tally.chunks(ENTRY_BYTES) {
            document.tally.insert(entry.try_get_u16().ok()?.into(), entry.try_get_u8().ok()?);
        }
        Some(document)
    }

    /// Merges two documents. Returns the result, and the edits that lost to a change of the same field.
    fn merge(base: &Document, earlier: &Document, later: &Document) -> (Document, Vec<EditId>) {
        let (mut merged, mut discarded) = (Document::default(), Vec::new());
        for field in BTreeSet::from_iter(earlier.fields.keys().chain(later.fields.keys())) {
            let [old, one, other] = [base, earlier, later].map(|side| side.fields.get(field).copied());
            // As in `json-merge`, an edit beats a removal.
            let winner = if other == old || (other.is_none() && one != old) { one } else { other };
            merged.fields.extend(winner.map(|edit| (*field, edit)));
            if one != old && one != winner {
                discarded.extend(one);
            }
        }
        for edit in earlier.tally.keys().chain(later.tally.keys()) {
            let [old, one, other] = [base, earlier, later].map(|side| *side.tally.get(edit).unwrap_or(&0));
            let count = one.saturating_add(other).saturating_sub(old);
            if count > 0 {
                merged.tally.insert(*edit, count);
            }
        }
        (merged, discarded)
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let edits = self.tally.iter().flat_map(|(edit, count)| vec![edit; usize::from(*count)]);
        write!(f, "{:?} of {:?}", self.fields, Vec::from_iter(edits))?;
        self.items.as_ref().map_or(Ok(()), |items| write!(f, " with the items {items:?}"))
    }
}

/// Returns the patch that applies an edit.
pub fn patch(field: Field, edit: EditId, removes: bool) -> Bytes {
    let [high, low] = u16::try_from(edit).expect("a run has few requests").to_be_bytes();
    Bytes::copy_from_slice(&[if removes { field + REMOVES } else { field }, high, low])
}

/// Returns a patch's field and edit, and whether it removes that field.
pub fn decode_patch(mut patch: &[u8]) -> Option<(Field, EditId, bool)> {
    let field = patch.try_get_u8().ok()?;
    Some((field % REMOVES, patch.try_get_u16().ok()?.into(), field >= REMOVES))
}

/// Returns the edits that a report names as discarded.
pub fn discarded(report: &MergeReport) -> Vec<EditId> {
    report.discarded.iter().filter_map(|path| path.parse().ok()).collect()
}

/// Answers a call of the documents' plugin. Returns `None` for an input that no client sends.
pub fn answer(plugin: Plugin, call: &PluginCall) -> Option<PluginAnswer> {
    match call {
        PluginCall::Validate { value, .. } => Document::decode(value).map(|_| PluginAnswer::Valid),
        PluginCall::Patch { document, patch, .. } => {
            let mut document = document.as_deref().map_or(Some(Document::empty(plugin)), Document::decode)?;
            let (field, edit, removes) = decode_patch(patch)?;
            document.edit(field, edit, removes);
            Some(PluginAnswer::Value(document.encode()))
        }
        PluginCall::Resolve { key, siblings, bases } => {
            let Ok(answer) = three_way::fold(siblings, bases, &mut |base, left, right| {
                Ok::<_, Infallible>(match plugin {
                    Plugin::Json => json::merge_pair(key, &base, left, right),
                    _ => merge_pair(&base, left, right),
                })
            });
            Some(answer)
        }
        _ => None,
    }
}

fn merge_pair(base: &Base, left: &PluginSibling, right: &PluginSibling) -> PluginAnswer {
    let base = match base {
        Base::Value { value, .. } => Document::decode(value),
        Base::None => Some(Document::default()),
        _ => return PluginAnswer::Unresolved("the base is lost".into()),
    };
    let sides = if left.stamp > right.stamp { [right, left] } else { [left, right] };
    let [earlier, later] = sides.map(|side| side.content.as_deref().and_then(Document::decode));
    let (Some(base), Some(earlier), Some(later)) = (base, earlier, later) else {
        return PluginAnswer::Broke("not a document".into());
    };
    let (merged, discarded) = Document::merge(&base, &earlier, &later);
    let discarded = discarded.iter().map(EditId::to_string).collect();
    let report = MergeReport { discarded, ..MergeReport::default() };
    PluginAnswer::Keep { value: merged.encode(), content_type: None, report: Some(Box::new(report)) }
}
