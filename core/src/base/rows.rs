//! Many records and their keys in one buffer, which a scan passes from disk, over a link, to the reply.
//!
//! ```text
//!   length │ storage key │ length │ head │ length │ body │ length │ storage key │ …
//! ```
//!
//! Rows read from the local disk keep long bodies outside the buffer, as storage returned them. Rows from a
//! peer are untrusted, and their lengths are checked on decoding. Records are read in place, without copying.

use crate::base::record::Record;
use crate::base::wire::{Malformed, Reader, Writer, take_varint};
use bytes::{Bytes, BytesMut};

/// The length from which sharing a body is cheaper than copying it.
const LONG_BODY_BYTES: usize = 512;

/// A sequence of encoded rows.
#[derive(Clone, Debug, Default, Eq)]
pub struct Rows {
    bytes: Bytes,
    /// Either all long bodies, of which `bytes` then has only the lengths, or empty if all bodies are inline.
    long_bodies: Vec<Bytes>,
    size_bytes: usize,
    count: usize,
}

/// One record with its storage key.
#[derive(Clone, Copy)]
pub(crate) struct Row<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) head: &'a [u8],
    pub(crate) body: &'a [u8],
    /// The buffer that contains `body`.
    pub(crate) holder: &'a Bytes,
    /// The encoded key and head, which precede the body's length.
    label: &'a [u8],
}

/// An iterator over the rows from some position on.
#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a> {
    rows: &'a Rows,
    rest: &'a [u8],
    long_bodies_passed: usize,
}

#[inline(always)]
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(bytes)?).ok()?;
    bytes.split_off(..length)
}

impl<'a> Cursor<'a> {
    /// Reads the next body, and returns it with the buffer that contains it.
    #[inline(always)]
    fn body(&mut self) -> Option<(&'a [u8], &'a Bytes)> {
        let length = take_varint(&mut self.rest)? as usize;
        if length >= LONG_BODY_BYTES
            && let Some(body) = self.rows.long_bodies.get(self.long_bodies_passed)
        {
            self.long_bodies_passed += 1;
            return Some((body, body));
        }
        Some((self.rest.split_off(..length)?, &self.rows.bytes))
    }

    /// Returns the `count` rows from this position up to `end`.
    pub(crate) fn rows_before(self, end: Cursor, count: usize) -> Rows {
        let bytes = self.rows.share(&self.rest[..self.rest.len() - end.rest.len()]);
        let long_bodies = self.rows.long_bodies[self.long_bodies_passed..end.long_bodies_passed].to_vec();
        let rows = Rows::new(bytes, long_bodies, count);
        debug_assert_eq!(rows.iter().count(), count);
        rows
    }

    pub(crate) fn peek(mut self) -> Option<Row<'a>> {
        self.next()
    }

    /// Returns whether the next row has the same key and head as `row`.
    #[inline(always)]
    pub(crate) fn is_at_like(self, row: Row) -> bool {
        self.rest.starts_with(row.label)
    }

    /// Skips the next row. [`Cursor::is_at_like`] must hold for `row`.
    #[inline(always)]
    pub(crate) fn pass_like(&mut self, row: Row) {
        self.rest = &self.rest[row.label.len()..];
        self.body();
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = Row<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Row<'a>> {
        let (all, key, head) = (self.rest, take_field(&mut self.rest)?, take_field(&mut self.rest)?);
        let (label, (body, holder)) = (&all[..all.len() - self.rest.len()], self.body()?);
        Some(Row { key, head, body, holder, label })
    }
}

impl PartialEq for Rows {
    fn eq(&self, other: &Rows) -> bool {
        self.iter().map(|row| (row.label, row.body)).eq(other.iter().map(|row| (row.label, row.body)))
    }
}

impl Rows {
    fn new(bytes: Bytes, long_bodies: Vec<Bytes>, count: usize) -> Rows {
        let size_bytes = bytes.len() + long_bodies.iter().map(Bytes::len).sum::<usize>();
        Rows { bytes, long_bodies, size_bytes, count }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn iter(&self) -> Cursor<'_> {
        Cursor { rows: self, rest: &self.bytes, long_bodies_passed: 0 }
    }

    /// Returns part of a key or head of these rows, without copying.
    pub(crate) fn share(&self, piece: &[u8]) -> Bytes {
        self.bytes.slice_ref(piece)
    }

    /// Returns the record of one of these rows, without copying.
    pub(crate) fn record(&self, row: Row) -> Record {
        Record { head: self.share(row.head), body: row.holder.slice_ref(row.body) }
    }

    pub(crate) fn put(&self, b: &mut BytesMut) {
        b.varint(self.count as u64);
        if self.long_bodies.is_empty() {
            return b.extend_from_slice(&self.bytes);
        }
        for row in self.iter() {
            b.extend_from_slice(row.label);
            b.bytes(row.body);
        }
    }

    pub(crate) fn read(r: &mut Reader) -> Result<Rows, Malformed> {
        let count = r.count(3, "rows")?;
        let length = r.read("row", |bytes| {
            let mut rest = *bytes;
            (0..count * 3).all(|_| take_field(&mut rest).is_some()).then(|| bytes.len() - rest.len())
        })?;
        Ok(Rows::new(r.take(length, "rows")?, Vec::new(), count))
    }
}

/// Builds the [`Rows`] of a page.
pub struct RowsBuilder {
    bytes: Vec<u8>,
    long_bodies: Vec<Bytes>,
    count: usize,
    records_max: usize,
    bytes_max: usize,
}

/// The maximum size of a row's three length prefixes.
pub(crate) const LENGTHS_BYTES_MAX: usize = 12;
/// The initial capacity. Once it is used, the rows so far predict the size of the page.
const SAMPLE_BYTES: usize = 4 << 10;

impl RowsBuilder {
    /// Creates a builder for a page with these limits, which only guide allocation.
    pub fn new(records_max: usize, bytes_max: usize) -> RowsBuilder {
        RowsBuilder {
            bytes: Vec::with_capacity(SAMPLE_BYTES),
            long_bodies: Vec::new(),
            count: 0,
            records_max,
            bytes_max,
        }
    }

    /// Appends a record. `body` must be a slice of `holder`.
    #[inline(always)]
    pub fn push(&mut self, key: &[u8], head: &[u8], body: &[u8], holder: &Bytes) {
        self.count += 1;
        let is_long = body.len() >= LONG_BODY_BYTES;
        let row_bytes = key.len() + head.len() + if is_long { 0 } else { body.len() } + LENGTHS_BYTES_MAX;
        if self.bytes.capacity() - self.bytes.len() < row_bytes {
            self.grow(row_bytes);
        }
        self.field(key);
        self.field(head);
        if is_long {
            self.length(body.len());
            self.long_bodies.push(holder.slice_ref(body));
        } else {
            self.field(body);
        }
    }

    #[cold]
    fn grow(&mut self, row_bytes: usize) {
        let mean_bytes = (self.bytes.len() + row_bytes) / self.count;
        let expected = mean_bytes.saturating_mul(self.records_max).min(self.bytes_max);
        self.bytes.reserve((expected + expected / 8).saturating_sub(self.bytes.len()) + row_bytes);
    }

    #[inline(always)]
    fn field(&mut self, field: &[u8]) {
        self.length(field.len());
        self.bytes.extend_from_slice(field);
    }

    #[inline(always)]
    fn length(&mut self, mut length: usize) {
        while length >= 0x80 {
            self.bytes.push(length as u8 | 0x80);
            length >>= 7;
        }
        self.bytes.push(length as u8);
    }

    /// Returns the rows. Excess capacity is released, because a scan holds many short pages.
    pub fn finish(mut self) -> Rows {
        self.bytes.shrink_to(self.bytes.len() * 2);
        Rows::new(self.bytes.into(), self.long_bodies, self.count)
    }
}

#[cfg(test)]
impl FromIterator<(Bytes, Record)> for Rows {
    fn from_iter<I: IntoIterator<Item = (Bytes, Record)>>(records: I) -> Rows {
        let mut rows = RowsBuilder::new(0, 0);
        records
            .into_iter()
            .for_each(|(key, record)| rows.push(&key, &record.head, &record.body, &record.body));
        rows.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::version::codec::put_record;

    #[test]
    fn any_range_of_rows_encodes_like_its_records_and_round_trips() {
        let record = |n: usize| {
            (
                Bytes::from(n.to_string()),
                Record { head: vec![1; n % 200].into(), body: vec![n as u8; n].into() },
            )
        };
        let records = [600, 0, 127, 511, 512, 128, 20_000, 1].map(record);
        let all = Rows::from_iter(records.clone());
        let place = |nth| {
            let mut place = all.iter();
            assert_eq!(place.by_ref().take(nth).count(), nth);
            place
        };
        for (first, end) in (0..=records.len()).flat_map(|end| (0..=end).map(move |first| (first, end))) {
            let (rows, records) = (place(first).rows_before(place(end), end - first), &records[first..end]);
            let (mut sent, mut expected) = (BytesMut::new(), BytesMut::new());
            rows.put(&mut sent);
            expected.varint(records.len() as u64);
            for (key, record) in records {
                expected.bytes(key);
                put_record(&mut expected, record);
            }
            assert_eq!((&sent, 1 + rows.size_bytes()), (&expected, expected.len()));
            for rows in [rows, Rows::read(&mut Reader::new(sent.freeze())).unwrap()] {
                assert_eq!(
                    Vec::from_iter(rows.iter().map(|row| (rows.share(row.key), rows.record(row)))),
                    records
                );
            }
        }
    }
}
