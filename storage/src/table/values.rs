//! Value files, which hold large bodies so that compactions copy only pointers.
//!
//! A value file is a header followed by stored bodies. Their keys, lengths and checksums are in the tables.
//! Each table lists the value files that it points into, and a pointer names a position in that list.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::files::StoredFile;
use super::format::{ValueFrame, encode_header};
use super::output::{NewFiles, Output};
use crate::encoding::{Reader, put_varint};
use crate::error::Error;
use crate::names;

const MAGIC: [u8; 8] = *b"MRGN-VAL";
const VERSION: u32 = 1;

/// An entry in a table's list of value files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ValueRef {
    pub(crate) number: u64,
    pub(crate) file_bytes: u64,
    /// Total size of the bodies in the file to which the table points. Never 0.
    pub(crate) bytes: u64,
}

/// A table's list of value files. It stays encoded, because a large database has millions of entries.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ValueRefs {
    pub(super) encoded: Bytes,
    /// The sum of the entries' `bytes`.
    pub(crate) bytes: u64,
}

impl ValueRefs {
    pub(super) fn decode(encoded: Bytes) -> Option<ValueRefs> {
        let (mut reader, mut bytes) = (Reader::new(&encoded), 0u64);
        while reader.remaining() > 0 {
            bytes = bytes.checked_add(read_ref(&mut reader)?.bytes)?;
        }
        Some(ValueRefs { encoded, bytes })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = ValueRef> {
        let mut reader = Reader::new(&self.encoded);
        std::iter::from_fn(move || read_ref(&mut reader))
    }
}

fn read_ref(reader: &mut Reader) -> Option<ValueRef> {
    let (number, file_bytes, bytes) = (reader.varint()?, reader.varint()?, reader.varint()?);
    (1..=file_bytes).contains(&bytes).then_some(ValueRef { number, file_bytes, bytes })
}

/// Writes the new value files of one table, and builds its list.
pub(super) struct ValueWriter {
    file_bytes_max: u64,
    current: Option<Output>,
    list: Vec<ValueRef>,
    /// The index in `list` of each file number.
    listed: BTreeMap<u64, usize>,
    /// Total size of the bodies to which the table points.
    pub(super) referenced_bytes: u64,
    /// Total size of those that were written for it.
    pub(super) written_bytes: u64,
}

impl ValueWriter {
    pub(super) fn new(file_bytes_max: u64) -> ValueWriter {
        let (list, listed) = Default::default();
        ValueWriter { file_bytes_max, current: None, list, listed, referenced_bytes: 0, written_bytes: 0 }
    }

    /// Appends the body that `frame` describes, and returns the pointer to it.
    pub(super) fn write(
        &mut self,
        files: &mut NewFiles,
        stored: &[u8],
        frame: ValueFrame,
    ) -> Result<ValueFrame, Error> {
        if let Some(mut full) = self.current.take_if(|out| out.position() >= self.file_bytes_max) {
            full.sync()?;
        }
        let out = match &mut self.current {
            Some(out) => out,
            none => none.insert(files.create(names::values, &encode_header(MAGIC, VERSION))?),
        };
        let frame = ValueFrame { offset: out.position(), ..frame };
        out.put(stored)?;
        self.written_bytes += stored.len() as u64;
        let (number, file_bytes) = (out.number, out.position());
        Ok(self.point(number, file_bytes, frame))
    }

    /// Returns this table's pointer to a body that stays in an existing file.
    pub(super) fn keep(&mut self, file: &StoredFile, frame: ValueFrame) -> ValueFrame {
        self.point(file.number, file.bytes, frame)
    }

    fn point(&mut self, number: u64, file_bytes: u64, frame: ValueFrame) -> ValueFrame {
        let at = *self.listed.entry(number).or_insert_with(|| {
            self.list.push(ValueRef { number, file_bytes, bytes: 0 });
            self.list.len() - 1
        });
        self.list[at].file_bytes = file_bytes;
        self.list[at].bytes += u64::from(frame.len);
        self.referenced_bytes += u64::from(frame.len);
        ValueFrame { file: at as u32 + 1, ..frame }
    }

    /// Makes the bodies written so far durable.
    pub(super) fn sync(&mut self) -> Result<(), Error> {
        self.current.as_mut().map_or(Ok(()), Output::sync)
    }

    /// Makes all bodies durable, and returns the table's list.
    pub(super) fn finish(mut self) -> Result<ValueRefs, Error> {
        self.sync()?;
        let mut encoded = Vec::new();
        for field in self.list.iter().flat_map(|entry| [entry.number, entry.file_bytes, entry.bytes]) {
            put_varint(&mut encoded, field);
        }
        Ok(ValueRefs { encoded: Bytes::copy_from_slice(&encoded), bytes: self.referenced_bytes })
    }
}
