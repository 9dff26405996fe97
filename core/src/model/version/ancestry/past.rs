//! The earlier values that a version keeps, so that a three-way merge can find a common ancestor.
//!
//! ```text
//!   past      header? │ ancestors │ (128, bytes that are skipped)?
//!   header    flags │ the version's own edit? │ pin? │ the edits that it contains      if it merges at write
//!   ancestor  flags │ lineage │ stamp │ dot? │ content type? │ (reference, delta)? │ edit? │ pin?
//! ```
//!
//! A value is a delta against the version's own value (reference 0) or an ancestor before it in the list. A put
//! therefore computes one delta and copies the others. The past is fixed when the version gets its dot, so all
//! replicas hold the same one. `request_path::writes::ancestors` chooses what it contains. Only stored pasts have pins,
//! which are skipped.

use crate::base::delta;
use crate::base::id::Dot;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::codec::{put_dot, put_stamp, read_dot};
use crate::model::version::context::read_stamp;
use crate::model::version::{EditId, Edits, Lineage, Requests, Stamp, Version};
use bytes::{BufMut, Bytes, BytesMut};

/// The maximum number of ancestors in one past. A reference to one must fit in a byte.
const PAST_ENTRIES_MAX: usize = 250;
/// How many ancestors a past usually has.
const USUAL_ENTRIES: usize = 18;

const HAS_DOT: u8 = 1;
const TYPED: u8 = 2;
const HAS_VALUE: u8 = 4;
const HAS_EDIT: u8 = 8;
const PINNED: u8 = 16;
/// Set in a header whose edits have dots. A list without them is ignored.
const EDIT_DOTS: u8 = 32;
/// Qualifies an edit.
const LACKS_BASE: u8 = 64;
const HEADER: u8 = 128;

/// What a version records of its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ancestry {
    /// The writes that the version descends from, including itself.
    pub lineage: Lineage,
    /// The encoded earlier values. Empty for a delete, and in a state without values.
    pub past: Bytes,
    /// The requests of the newest writes in the lineage. A stored version may have no such list.
    pub requests: Option<Requests>,
}

/// The description of a version, or of an earlier value that a version keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ancestor {
    /// The writes that it descends from.
    pub lineage: Lineage,
    /// Set if it was taken from a stored version, and not from a client or a plugin's result.
    pub dot: Option<Dot>,
    /// When it was written.
    pub stamp: Stamp,
    /// Its content type, if known.
    pub content_type: Option<Bytes>,
    /// False for a delete.
    pub has_value: bool,
    /// The client's edit that it added, in a keyspace that merges at write.
    pub edit: Option<StoredEdit>,
}

/// The edit that one version added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredEdit {
    /// Identifies the edit.
    pub id: EditId,
    /// Where the span of the version's dot starts.
    pub previous: u64,
    /// Whether the value that the client edited is unknown, as when it has merged siblings itself.
    pub lacks_base: bool,
}

/// A version at index 0 and its ancestors, whose values are restored on demand.
#[derive(Clone, Debug)]
pub struct Past {
    ancestors: Vec<Ancestor>,
    /// For each ancestor with a value: the index of its reference, and its delta.
    deltas: Vec<Option<(usize, Bytes)>>,
    values: Vec<Option<Bytes>>,
    restored_bytes: usize,
    /// The newest edits that the version contains.
    pub(crate) edits: Edits,
}

impl Past {
    /// Returns a value without ancestors.
    pub(crate) fn alone(ancestor: Ancestor, value: Option<Bytes>) -> Past {
        Past {
            ancestors: vec![ancestor],
            deltas: vec![None],
            values: vec![value],
            restored_bytes: 0,
            edits: Edits::default(),
        }
    }

    /// Decodes the past of a version. A malformed part is left out, which can only make a base `lost`.
    pub fn of(dot: Dot, version: &Version) -> Past {
        let value = version.content.value().cloned();
        let own = Ancestor {
            lineage: Lineage::of_version(dot, version),
            dot: Some(dot),
            stamp: version.stamp,
            content_type: version.content_type.clone(),
            has_value: value.is_some(),
            edit: None,
        };
        let mut past = Past::alone(own, value);
        let mut reader = Reader::new(version.past().clone());
        if version.past().first().is_some_and(|flags| flags & HEADER != 0) {
            let Ok(header) = read_header(&mut reader) else { return past };
            (past.ancestors[0].edit, past.edits) = header;
        }
        if reader.remaining() > 0 {
            past.reserve(USUAL_ENTRIES);
        }
        while reader.remaining() > 0 {
            let Ok(flags) = reader.u8("ancestor flags") else { break };
            let Ok((ancestor, delta)) = read_ancestor(&mut reader, flags, past.ancestors.len()) else {
                break;
            };
            past.push(ancestor, delta, None);
        }
        past
    }

    /// Returns the version, followed by its ancestors.
    pub fn ancestors(&self) -> &[Ancestor] {
        &self.ancestors
    }

    /// Returns the value at `index`, or `None` for a delete or a malformed delta.
    pub fn value(&mut self, index: usize) -> Option<Bytes> {
        if self.values[index].is_none() {
            let (reference, delta) = self.deltas[index].clone()?;
            let value = delta::apply(&self.value(reference)?, &delta, VALUE_BYTES_MAX)?;
            self.restored_bytes += value.len();
            self.values[index] = Some(value);
        }
        self.values[index].clone()
    }

    /// Returns the total size of the values that [`Past::value`] has restored.
    pub(crate) fn restored_bytes(&self) -> usize {
        self.restored_bytes
    }

    /// Returns the index of the reference and the delta in which the value at `index` is stored.
    pub(crate) fn delta(&self, index: usize) -> Option<&(usize, Bytes)> {
        self.deltas[index].as_ref()
    }

    /// Computes the delta from the value at `reference` to `value`.
    pub(crate) fn delta_to(&mut self, reference: usize, value: &[u8]) -> Option<(usize, Bytes)> {
        Some((reference, delta::between(&self.value(reference)?, value)))
    }

    /// Makes room for this many more ancestors.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.ancestors.reserve(count);
        self.deltas.reserve(count);
        self.values.reserve(count);
    }

    /// Appends an ancestor. Passing its `value` saves restoring it later.
    pub(crate) fn push(&mut self, ancestor: Ancestor, delta: Option<(usize, Bytes)>, value: Option<Bytes>) {
        debug_assert_eq!(
            ancestor.has_value,
            delta.is_some() || value.is_some(),
            "each value can be restored"
        );
        self.ancestors.push(ancestor);
        self.deltas.push(delta);
        self.values.push(value);
    }

    /// Encodes the ancestors, without the version itself.
    pub(crate) fn encode(&self) -> Bytes {
        let delta_bytes: usize = self.deltas.iter().flatten().map(|(_, delta)| delta.len()).sum();
        let mut buffer =
            BytesMut::with_capacity(delta_bytes + self.edits.0.len() + 96 * self.ancestors.len());
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        if !self.edits.0.is_empty() {
            buffer.put_u8(HEADER | EDIT_DOTS | edit_flags(self.ancestors[0].edit));
            put_edit(&mut buffer, self.ancestors[0].edit);
            buffer.bytes(&self.edits.0);
        }
        for (ancestor, delta) in self.ancestors.iter().zip(&self.deltas).skip(1) {
            buffer.put_u8(
                flag(ancestor.dot.is_some(), HAS_DOT)
                    | flag(ancestor.content_type.is_some(), TYPED)
                    | flag(delta.is_some(), HAS_VALUE)
                    | edit_flags(ancestor.edit),
            );
            ancestor.lineage.put(&mut buffer);
            put_stamp(&mut buffer, ancestor.stamp);
            if let Some(dot) = ancestor.dot {
                put_dot(&mut buffer, dot);
            }
            if let Some(content_type) = &ancestor.content_type {
                buffer.bytes(content_type);
            }
            if let Some((reference, delta)) = delta {
                buffer.put_u8(*reference as u8);
                buffer.bytes(delta);
            }
            put_edit(&mut buffer, ancestor.edit);
        }
        buffer.freeze()
    }
}

fn edit_flags(edit: Option<StoredEdit>) -> u8 {
    match edit {
        Some(StoredEdit { lacks_base: true, .. }) => HAS_EDIT | LACKS_BASE,
        Some(_) => HAS_EDIT,
        None => 0,
    }
}

fn put_edit(buffer: &mut BytesMut, edit: Option<StoredEdit>) {
    if let Some(StoredEdit { id, previous, .. }) = edit {
        buffer.put_slice(&id.0);
        buffer.varint(previous);
    }
}

fn read_edit(reader: &mut Reader, flags: u8) -> Result<Option<StoredEdit>, Malformed> {
    if flags & HAS_EDIT == 0 {
        return Ok(None);
    }
    Ok(Some(StoredEdit {
        id: EditId(reader.array("edit")?),
        previous: reader.varint("edit")?,
        lacks_base: flags & LACKS_BASE != 0,
    }))
}

fn skip_pin(reader: &mut Reader, flags: u8) -> Result<(), Malformed> {
    if flags & PINNED != 0 {
        reader.varint("pin")?;
        read_dot(reader)?;
    }
    Ok(())
}

fn read_header(reader: &mut Reader) -> Result<(Option<StoredEdit>, Edits), Malformed> {
    let flags = reader.u8("past flags")?;
    let edit = read_edit(reader, flags)?;
    skip_pin(reader, flags)?;
    let edits = reader.bytes("edits")?;
    Ok((edit, if flags & EDIT_DOTS != 0 { Edits(edits) } else { Edits::default() }))
}

fn read_ancestor(
    reader: &mut Reader,
    flags: u8,
    index: usize,
) -> Result<(Ancestor, Option<(usize, Bytes)>), Malformed> {
    if index > PAST_ENTRIES_MAX {
        return Err(Malformed("number of ancestors"));
    }
    let (lineage, stamp) = (Lineage::read(reader)?, read_stamp(reader)?);
    let dot = if flags & HAS_DOT != 0 { Some(read_dot(reader)?) } else { None };
    let content_type = if flags & TYPED != 0 { Some(reader.bytes("content type")?) } else { None };
    let delta = match flags & HAS_VALUE != 0 {
        true => Some((usize::from(reader.u8("reference")?), reader.bytes("delta")?)),
        false => None,
    };
    let edit = read_edit(reader, flags)?;
    skip_pin(reader, flags)?;
    if flags & (EDIT_DOTS | HEADER) != 0 || delta.as_ref().is_some_and(|(reference, _)| *reference >= index) {
        return Err(Malformed("ancestor"));
    }
    Ok((Ancestor { lineage, dot, stamp, content_type, has_value: delta.is_some(), edit }, delta))
}

impl Version {
    /// Returns the encoded earlier values, which are empty if the version keeps none.
    pub fn past(&self) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        self.ancestry.as_ref().map_or(&NONE, |ancestry| &ancestry.past)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_without_dots_are_skipped() {
        let (id, previous, list) = ([7; 7], [4], [0; 12]);
        let past = [&[HEADER | HAS_EDIT][..], &id, &previous, &[list.len() as u8], &list, b"next"].concat();
        let mut reader = Reader::new(past.into());
        let (edit, edits) = read_header(&mut reader).unwrap();
        assert_eq!(edit, Some(StoredEdit { id: EditId(id), previous: 4, lacks_base: false }));
        assert!(edits.0.is_empty());
        assert_eq!(reader.remaining(), b"next".len());
    }
}
