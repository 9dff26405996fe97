//! A handwritten `ScanReply` for `kv.proto`, which lets a node encode a page without building its items.
//!
//! A generated item needs two allocations, and its length is computed once per enclosing message. The
//! encoding here matches the `.proto` file exactly, and tests check that it does.

use super::{Counts, Dot, ScanItem, Stamp, State};
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType, encoded_len_varint, message};
use prost::{DecodeError, Message};

/// A page of a scan. `kv.proto` documents the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScanReply {
    pub items: Vec<ScanItem>,
    /// Additional items that are already encoded. The receiver decodes them into `items`.
    pub encoded_items: EncodedItems,
    pub next: Bytes,
    pub counts: Option<Counts>,
    pub sort_from: Bytes,
    pub sort_to: Bytes,
}

/// Scan items in wire format.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EncodedItems {
    /// The encoded items without their long values. The bytes after `len` are spare capacity.
    bytes: Vec<u8>,
    len: usize,
    /// Each long value, with the offset in `bytes` at which it belongs.
    long_values: Vec<(usize, Bytes)>,
}

/// The contents of an item that has a single value from a single write.
pub struct Value<'a> {
    pub key: &'a [u8],
    pub sort_key: &'a [u8],
    pub value: &'a [u8],
    pub context: &'a [u8],
    pub dot: Dot,
    pub stamp: Stamp,
    pub content_type: &'a str,
    /// 0 if the value never expires.
    pub expires_at_ms: u64,
}

const ITEMS: u32 = 1;
const NEXT: u32 = 2;
const COUNTS: u32 = 3;
const SORT_FROM: u32 = 4;
const SORT_TO: u32 = 5;
/// The encoded `GetReply` fields for `state` = found, an empty `resolution`, and `heeds_at_least`.
const FOUND: [u8; 6] = [1 << 3, State::Found as u8, 4 << 3 | 2, 0, 6 << 3, 1];
/// Values of at least this length are cheaper to share than to copy.
const LONG_VALUE_BYTES: usize = 512;
/// How many spare bytes are zeroed whenever the buffer grows.
const SPARE_BYTES: usize = 4 << 10;

/// Returns the encoded size of a length-delimited field with a number below 16.
#[inline(always)]
fn delimited(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

/// Like `delimited`, for a field that is omitted if empty.
#[inline(always)]
fn optional(content: &[u8]) -> usize {
    if content.is_empty() { 0 } else { delimited(content.len()) }
}

impl EncodedItems {
    /// Creates a buffer for items with a total size of about `bytes`.
    pub fn with_capacity(bytes: usize) -> EncodedItems {
        EncodedItems { bytes: Vec::with_capacity(bytes + SPARE_BYTES), ..EncodedItems::default() }
    }

    /// Appends any item.
    pub fn push(&mut self, item: &ScanItem) {
        let length = item.encoded_len();
        let mut out = self.reserve(delimited(length));
        out.header(ITEMS, length);
        item.encode_raw(&mut out.0);
    }

    /// Appends an item with a single value. `share` returns a long value as `Bytes` without copying it.
    #[inline(always)]
    pub fn push_value(&mut self, item: Value, share: impl FnOnce(&[u8]) -> Bytes) {
        let Value { key, sort_key, value, context, dot, stamp, content_type, expires_at_ms } = item;
        let dot_bytes = 9 + 1 + encoded_len_varint(dot.counter);
        let stamp_bytes = 2 + encoded_len_varint(stamp.millis) + encoded_len_varint(stamp.logical.into());
        let optional_bytes = optional(content_type.as_bytes()) + 1 + encoded_len_varint(expires_at_ms);
        let sibling_bytes = 2 + dot_bytes + 2 + stamp_bytes + optional_bytes + delimited(value.len());
        let reply_bytes = FOUND.len() + optional(context) + delimited(sibling_bytes);
        let mut out = self.item((key, sort_key), delimited(reply_bytes), value, share);
        out.header(3, reply_bytes);
        out.put(&FOUND);
        out.optional(3, context);
        out.header(2, sibling_bytes);
        out.put(&[3 << 3 | 2, dot_bytes as u8, 1 << 3 | 1]);
        out.put(&dot.actor.to_le_bytes());
        out.number(2, dot.counter);
        out.put(&[4 << 3 | 2, stamp_bytes as u8]);
        out.number(1, stamp.millis);
        out.number(2, stamp.logical.into());
        out.optional(5, content_type.as_bytes());
        out.number(9, expires_at_ms);
        // Fields may come in any order: the value comes last.
        out.header(1, value.len());
        debug_assert!(out.0.is_empty());
    }

    /// Like [`EncodedItems::push_value`], for a bare value.
    #[inline(always)]
    pub fn push_bare(
        &mut self,
        key_and_sort_key: (&[u8], &[u8]),
        value: &[u8],
        share: impl FnOnce(&[u8]) -> Bytes,
    ) {
        self.item(key_and_sort_key, delimited(value.len()), value, share).header(5, value.len());
    }

    /// Appends an item whose outcome has `outcome_bytes` bytes and ends with `value`. Returns a cursor for
    /// writing the part of the outcome before the value.
    #[inline(always)]
    fn item(
        &mut self,
        (key, sort_key): (&[u8], &[u8]),
        outcome_bytes: usize,
        mut value: &[u8],
        share: impl FnOnce(&[u8]) -> Bytes,
    ) -> Cursor<'_> {
        let item_bytes = optional(key) + optional(sort_key) + outcome_bytes;
        let front_bytes = delimited(item_bytes) - value.len();
        if value.len() >= LONG_VALUE_BYTES {
            self.long_values.push((self.len + front_bytes, share(std::mem::take(&mut value))));
        }
        let (front, back) = self.reserve(front_bytes + value.len()).0.split_at_mut(front_bytes);
        back.copy_from_slice(value);
        let mut out = Cursor(front);
        out.header(ITEMS, item_bytes);
        out.optional(1, key);
        out.optional(2, sort_key);
        out
    }

    #[inline(always)]
    fn reserve(&mut self, bytes: usize) -> Cursor<'_> {
        let (begin, end) = (self.len, self.len + bytes);
        if end > self.bytes.len() {
            self.bytes.resize(end + SPARE_BYTES, 0);
        }
        self.len = end;
        Cursor(&mut self.bytes[begin..end])
    }

    fn size_bytes(&self) -> usize {
        self.len + self.long_values.iter().map(|(_, value)| value.len()).sum::<usize>()
    }

    fn put(&self, out: &mut impl BufMut) {
        let mut begin = 0;
        for (end, value) in &self.long_values {
            out.put_slice(&self.bytes[begin..*end]);
            out.put_slice(value);
            begin = *end;
        }
        out.put_slice(&self.bytes[begin..self.len]);
    }
}

/// The part of an item's buffer that has not been written yet.
struct Cursor<'a>(&'a mut [u8]);

impl Cursor<'_> {
    #[inline(always)]
    fn put(&mut self, piece: &[u8]) {
        let (front, rest) = std::mem::take(&mut self.0).split_at_mut(piece.len());
        front.copy_from_slice(piece);
        self.0 = rest;
    }

    #[inline(always)]
    fn varint(&mut self, key: u32, mut number: u64) {
        self.put(&[key as u8]);
        while number >= 0x80 {
            self.put(&[number as u8 | 0x80]);
            number >>= 7;
        }
        self.put(&[number as u8]);
    }

    #[inline(always)]
    fn number(&mut self, tag: u32, number: u64) {
        self.varint(tag << 3, number);
    }

    #[inline(always)]
    fn header(&mut self, tag: u32, length: usize) {
        self.varint(tag << 3 | 2, length as u64);
    }

    #[inline(always)]
    fn optional(&mut self, tag: u32, content: &[u8]) {
        if !content.is_empty() {
            self.header(tag, content.len());
            self.put(content);
        }
    }
}

impl Message for ScanReply {
    fn encode_raw(&self, out: &mut impl BufMut) {
        message::encode_repeated(ITEMS, &self.items, out);
        self.encoded_items.put(out);
        message::encode_repeated(COUNTS, self.counts.as_slice(), out);
        for (tag, bytes) in [(NEXT, &self.next), (SORT_FROM, &self.sort_from), (SORT_TO, &self.sort_to)] {
            if !bytes.is_empty() {
                encoding::bytes::encode(tag, bytes, out);
            }
        }
    }

    fn encoded_len(&self) -> usize {
        let items = message::encoded_len_repeated(ITEMS, &self.items) + self.encoded_items.size_bytes();
        let counts = message::encoded_len_repeated(COUNTS, self.counts.as_slice());
        items + counts + optional(&self.next) + optional(&self.sort_from) + optional(&self.sort_to)
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            ITEMS => message::merge_repeated(wire, &mut self.items, from, context),
            NEXT => encoding::bytes::merge(wire, &mut self.next, from, context),
            COUNTS => message::merge(wire, self.counts.get_or_insert_default(), from, context),
            SORT_FROM => encoding::bytes::merge(wire, &mut self.sort_from, from, context),
            SORT_TO => encoding::bytes::merge(wire, &mut self.sort_to, from, context),
            _ => encoding::skip_field(wire, tag, from, context),
        }
    }

    fn clear(&mut self) {
        *self = ScanReply::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::scan_item::Outcome;
    use crate::v1::{GetReply, Problem, Resolution, Sibling, sibling};

    fn generated(item: &Value) -> ScanItem {
        let sibling = Sibling {
            content: Some(sibling::Content::Value(item.value.to_vec().into())),
            dots: vec![item.dot],
            stamp: Some(item.stamp),
            content_type: item.content_type.into(),
            expires_at_ms: Some(item.expires_at_ms),
            ..Sibling::default()
        };
        let reply = GetReply {
            state: State::Found.into(),
            siblings: vec![sibling],
            context: item.context.to_vec().into(),
            resolution: Some(Resolution::default()),
            acks: None,
            heeds_at_least: true,
            accepts_base: false,
            merges_at_write: false,
            atomic: false,
            accepts_reruns: false,
            revision: Bytes::new(),
        };
        ScanItem {
            key: item.key.to_vec().into(),
            sort_key: item.sort_key.to_vec().into(),
            outcome: Some(Outcome::Reply(reply)),
            ..ScanItem::default()
        }
    }

    #[test]
    fn encoded_items_are_read_as_the_items_that_they_stand_for() {
        let lengths = [0, 1, 100, 127, 128, 180, 256, 511, 512, 20_000];
        let sizes = lengths.iter().flat_map(|one| lengths.map(|other| (*one, other)));
        let (next, sort_from, sort_to) = ("next".into(), "from".into(), "to".into());
        let counts = Some(Counts { keys: 3, ..Counts::default() });
        let mut sent = ScanReply { next, counts, sort_from, sort_to, ..ScanReply::default() };
        let mut meant = sent.clone();
        for ((long, short), number) in sizes.zip([0, 1, 127, 128, 1 << 40, u64::MAX, 7].into_iter().cycle()) {
            let value = Value {
                key: b"p",
                sort_key: &vec![3; short % 250],
                value: &vec![1; long],
                context: &vec![2; short],
                dot: Dot { actor: number, counter: number / 3 },
                stamp: Stamp { millis: number, logical: number as u32 },
                content_type: &"t".repeat(long % 256),
                expires_at_ms: number,
            };
            let outcome = (number > 1).then(|| Outcome::Problem(Problem { code: 3, ..Problem::default() }));
            let other = ScanItem { outcome, ..generated(&value) };
            let bare =
                ScanItem { outcome: Some(Outcome::Value(value.value.to_vec().into())), ..other.clone() };
            meant.items.extend([bare, generated(&value), other.clone()]);
            sent.encoded_items.push_bare((value.key, value.sort_key), value.value, Bytes::copy_from_slice);
            sent.encoded_items.push_value(value, Bytes::copy_from_slice);
            sent.encoded_items.push(&other);
        }
        for reply in [&sent, &meant] {
            let bytes = reply.encode_to_vec();
            assert_eq!(bytes.len(), reply.encoded_len());
            assert_eq!(ScanReply::decode(&bytes[..]).as_ref(), Ok(&meant));
        }
    }

    #[test]
    fn the_fields_are_those_of_the_proto_file() {
        let files = prost_types::FileDescriptorSet::decode(crate::DESCRIPTORS).unwrap().file;
        let mut messages = files.iter().flat_map(|file| &file.message_type);
        let reply = messages.find(|message| message.name() == "ScanReply").unwrap();
        let fields: Vec<_> = reply.field.iter().map(|field| (field.name(), field.number() as u32)).collect();
        assert_eq!(
            fields,
            [
                ("items", ITEMS),
                ("next", NEXT),
                ("counts", COUNTS),
                ("sort_from", SORT_FROM),
                ("sort_to", SORT_TO)
            ]
        );
    }
}
