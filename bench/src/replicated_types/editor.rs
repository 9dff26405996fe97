//! Adds words to one value of each type. Every type stores a recent word as it is, so a search finds lost edits.

use anyhow::{Context as _, Result};
use merganser_client::{Keyspace, Patch};
use merganser_load::workload::random_value;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

pub(super) const KINDS: [Kind; 5] = [Kind::Set, Kind::Yjs, Kind::Automerge, Kind::Json, Kind::Uploaded];
const YJS_CLIENT: u8 = 1;
const YJS_STRING: u8 = 4;
const YJS_HAS_RIGHT_ORIGIN: u8 = 0x40;
const AUTOMERGE_MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
const AUTOMERGE_ACTOR: [u8; 16] = [0xaa; 16];
const AUTOMERGE_CHANGE: u8 = 1;
const AUTOMERGE_BYTES: usize = 7;
/// Begins a run-length-encoded column with one value.
const ONE_VALUE: u8 = 0x7f;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Set,
    Yjs,
    Automerge,
    Json,
    Uploaded,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Set => "Edit a set",
            Kind::Yjs => "Edit Yjs",
            Kind::Automerge => "Edit Automerge",
            Kind::Json => "Edit JSON by a patch",
            Kind::Uploaded => "Edit an uploaded map",
        }
    }

    /// Returns the name of the plugin, which is also that of the keyspace.
    pub(super) fn plugin(self) -> &'static str {
        match self {
            Kind::Set => "or-set",
            Kind::Yjs => "yjs",
            Kind::Automerge => "automerge",
            Kind::Json => "json-merge",
            Kind::Uploaded => "uploaded-map",
        }
    }
}

/// The only writer of a key.
pub(super) struct Editor {
    kind: Kind,
    keyspace: Keyspace,
    key: String,
    yjs: YjsText,
    automerge: AutomergeMap,
}

impl Editor {
    pub(super) async fn create(kind: Kind, keyspace: Keyspace, key: &str) -> Result<Editor> {
        if kind == Kind::Json {
            keyspace.put_if_absent(key, "{}").await?;
        }
        Ok(Editor {
            kind,
            keyspace,
            key: key.to_owned(),
            yjs: YjsText::default(),
            automerge: AutomergeMap::default(),
        })
    }

    /// Adds one or more ASCII words in one request.
    pub(super) async fn add(&mut self, words: &[String]) -> Result<()> {
        let fields: Value = words.iter().map(|word| (word.clone(), 1)).collect();
        let edit = match self.kind {
            Kind::Set => json!({ "add": words }).to_string().into_bytes(),
            Kind::Yjs => self.yjs.prepend(words),
            // Automerge would compress the words, so the first one names as many random bytes.
            Kind::Automerge => self.automerge.put(&words[0], &random_value(words.concat().len())),
            Kind::Json => fields.to_string().into_bytes(),
            Kind::Uploaded => json!({ "set": fields }).to_string().into_bytes(),
        };
        if self.kind == Kind::Json {
            self.keyspace.patch(&self.key, Patch::merge(edit)).await?;
        } else {
            self.keyspace.apply(&self.key, edit).await?;
        }
        Ok(())
    }

    pub(super) async fn value(&self) -> Result<bytes::Bytes> {
        let entry = self.keyspace.get(&self.key).await?;
        entry.value()?.cloned().context("the value is gone")
    }
}

/// Encodes updates of the text `t` in Yjs's format v1.
#[derive(Default)]
struct YjsText {
    clock: usize,
    /// The clock of the text's first character.
    first: Option<usize>,
}

impl YjsText {
    /// Inserts each word at the start. Appended words would be joined into one item, unlike a real history.
    fn prepend(&mut self, words: &[String]) -> Vec<u8> {
        let mut update = [vec![1], varint(words.len()), vec![YJS_CLIENT], varint(self.clock)].concat();
        for word in words {
            if let Some(right) = self.first.replace(self.clock) {
                update.extend([YJS_STRING | YJS_HAS_RIGHT_ORIGIN, YJS_CLIENT]);
                update.extend(varint(right));
            } else {
                // The parent is a top-level type.
                update.extend([YJS_STRING, 1]);
                update.extend(with_length(b"t"));
            }
            update.extend(with_length(word.as_bytes()));
            self.clock += word.len();
        }
        // There are no deletions.
        update.push(0);
        update
    }
}

/// Encodes a chain of Automerge changes, each of which puts a new member into the root map.
#[derive(Default)]
struct AutomergeMap {
    changes: usize,
    /// The hash of the last change, if any.
    head: Vec<u8>,
}

impl AutomergeMap {
    fn put(&mut self, name: &str, value: &[u8]) -> Vec<u8> {
        self.changes += 1;
        let mut change = vec![u8::from(!self.head.is_empty())];
        change.extend_from_slice(&self.head);
        change.extend(with_length(&AUTOMERGE_ACTOR));
        // The change and its operation have the same number. It has no time, message or other actors.
        change.extend(varint(self.changes).repeat(2));
        change.extend([0, 0, 0]);
        // The key, "not an insertion", the action "set", the value's length and type, the value, no predecessors.
        let columns: [(u8, Vec<u8>); 6] = [
            (0x15, [vec![ONE_VALUE], with_length(name.as_bytes())].concat()),
            (0x34, vec![1]),
            (0x42, vec![ONE_VALUE, 1]),
            (0x56, [vec![ONE_VALUE], varint((value.len() << 4) | AUTOMERGE_BYTES)].concat()),
            (0x57, value.to_vec()),
            (0x70, vec![ONE_VALUE, 0]),
        ];
        change.extend(varint(columns.len()));
        for (id, column) in &columns {
            change.push(*id);
            change.extend(varint(column.len()));
        }
        change.extend(columns.into_iter().flat_map(|(_, column)| column));
        let chunk = [vec![AUTOMERGE_CHANGE], with_length(&change)].concat();
        self.head = digest(&SHA256, &chunk).as_ref().to_vec();
        [&AUTOMERGE_MAGIC[..], &self.head[..4], &chunk[..]].concat()
    }
}

fn varint(number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(number as u64, &mut bytes);
    bytes
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [varint(bytes.len()).as_slice(), bytes].concat()
}

/// The expected bytes come from the JavaScript libraries.
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_equal_those_of_yjs() {
        let mut text = YjsText::default();
        assert_eq!(
            text.prepend(&["ab".into(), "c".into()]),
            [1, 2, 1, 0, 4, 1, 1, 116, 2, 97, 98, 68, 1, 0, 1, 99, 0]
        );
        assert_eq!(text.prepend(&["d".into()]), [1, 1, 1, 3, 68, 1, 2, 1, 100, 0]);
    }

    #[test]
    fn checksums_equal_those_of_automerge() {
        let mut map = AutomergeMap::default();
        map.put("a", &[1; 200]);
        assert_eq!(map.put("b", &[2])[..8], [133, 111, 74, 131, 201, 177, 18, 249]);
    }
}
