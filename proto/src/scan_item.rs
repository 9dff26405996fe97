//! `ScanItem` of `kv.proto`, written by hand, so that a node can say the usual item cheaply.
//!
//! A generated `GetReply` allocates twice, and is measured once for each message around it. That was a third of a scan. In: an item, or its
//! bytes. Out: the other, exactly as the `.proto` file has it; a test holds the two together. Absent: any other message.

use super::{Dot, GetReply, Problem, Resolution, Sibling, Stamp, State, sibling};
use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType, encoded_len_varint, message};
use prost::{DecodeError, Message};

/// A key that a scan has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScanItem {
    /// The partition key.
    pub key: Bytes,
    /// Empty: it has none.
    pub sort_key: Bytes,
    /// None: keys alone were asked for.
    pub outcome: Option<Outcome>,
}

/// What a get of the key would answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Without `acks`.
    Reply(Box<GetReply>),
    /// A reply with one value. It is decoded as [`Outcome::Reply`].
    Value(Value),
    /// Why a get of this key would fail now.
    Problem(Box<Problem>),
}

/// All that a reply with one value of one write says.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Value {
    pub value: Bytes,
    pub context: Bytes,
    pub dot: Dot,
    pub stamp: Stamp,
    pub content_type: String,
}

impl From<Value> for GetReply {
    fn from(Value { value, context, dot, stamp, content_type }: Value) -> GetReply {
        let content = Some(sibling::Content::Value(value));
        let sibling =
            Sibling { content, dots: vec![dot], stamp: Some(stamp), content_type, ..Sibling::default() };
        GetReply {
            state: State::Found.into(),
            siblings: vec![sibling],
            context,
            resolution: Some(Resolution::default()),
            acks: None,
            heeds_at_least: true,
        }
    }
}

const KEY: u32 = 1;
const SORT_KEY: u32 = 2;
const REPLY: u32 = 3;
const PROBLEM: u32 = 4;
/// Of a `GetReply`: `state` is found, `resolution` is empty, `heeds_at_least`.
const FOUND: [u8; 6] = [1 << 3, State::Found as u8, 4 << 3 | 2, 0, 6 << 3, 1];

/// The bytes of a field whose number is below 16, and whose content has this length.
fn delimited(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

impl Value {
    /// The lengths of the dot, the stamp, the sibling and the reply, as they are written.
    #[inline]
    fn lengths(&self) -> [usize; 4] {
        let dot = 9 + 1 + encoded_len_varint(self.dot.counter);
        let stamp = 2 + encoded_len_varint(self.stamp.millis) + encoded_len_varint(self.stamp.logical.into());
        let content_type = if self.content_type.is_empty() { 0 } else { delimited(self.content_type.len()) };
        let sibling = 2 + dot + 2 + stamp + content_type + delimited(self.value.len());
        [dot, stamp, sibling, FOUND.len() + delimited(self.context.len()) + delimited(sibling)]
    }

    /// As the field `reply`. Fields may come in any order: the value comes last, behind all that is small.
    fn encode(&self, out: &mut Batched<impl BufMut>) {
        let [dot, stamp, sibling, reply] = self.lengths();
        out.header(REPLY, reply);
        out.put(&FOUND);
        out.field(3, &self.context);
        out.header(2, sibling);
        out.put(&[3 << 3 | 2, dot as u8, 1 << 3 | 1]);
        out.put(&self.dot.actor.to_le_bytes());
        out.number(2, self.dot.counter);
        out.put(&[4 << 3 | 2, stamp as u8]);
        out.number(1, self.stamp.millis);
        out.number(2, self.stamp.logical.into());
        if !self.content_type.is_empty() {
            out.field(5, self.content_type.as_bytes());
        }
        out.field(1, &self.value);
    }
}

/// Small pieces are gathered here, since each write to a `BufMut` checks for room and calls `memcpy`.
struct Batched<'a, B> {
    bytes: [u8; 256],
    len: usize,
    out: &'a mut B,
}

impl<B: BufMut> Batched<'_, B> {
    #[inline(always)]
    fn put(&mut self, piece: &[u8]) {
        match self.bytes.get_mut(self.len..self.len + piece.len()) {
            Some(room) => {
                room.copy_from_slice(piece);
                self.len += piece.len();
            }
            None => self.put_large(piece),
        }
    }

    fn put_large(&mut self, piece: &[u8]) {
        self.flush();
        self.out.put_slice(piece);
    }

    fn flush(&mut self) {
        self.out.put_slice(&self.bytes[..std::mem::take(&mut self.len)]);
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

    #[inline]
    fn number(&mut self, tag: u32, number: u64) {
        self.varint(tag << 3, number);
    }

    #[inline]
    fn header(&mut self, tag: u32, length: usize) {
        self.varint(tag << 3 | 2, length as u64);
    }

    #[inline]
    fn field(&mut self, tag: u32, bytes: &[u8]) {
        self.header(tag, bytes.len());
        self.put(bytes);
    }
}

impl Message for ScanItem {
    fn encode_raw(&self, out: &mut impl BufMut) {
        let mut batched = Batched { bytes: [0; 256], len: 0, out };
        for (tag, bytes) in [(KEY, &self.key), (SORT_KEY, &self.sort_key)] {
            if !bytes.is_empty() {
                batched.field(tag, bytes);
            }
        }
        if let Some(Outcome::Value(value)) = &self.outcome {
            value.encode(&mut batched);
        }
        batched.flush();
        match &self.outcome {
            Some(Outcome::Reply(reply)) => message::encode(REPLY, reply, out),
            Some(Outcome::Problem(problem)) => message::encode(PROBLEM, problem, out),
            Some(Outcome::Value(_)) | None => {}
        }
    }

    fn encoded_len(&self) -> usize {
        let said = |bytes: &Bytes| if bytes.is_empty() { 0 } else { delimited(bytes.len()) };
        let outcome = match &self.outcome {
            Some(Outcome::Value(value)) => delimited(value.lengths()[3]),
            Some(Outcome::Reply(reply)) => delimited(reply.encoded_len()),
            Some(Outcome::Problem(problem)) => delimited(problem.encoded_len()),
            None => 0,
        };
        said(&self.key) + said(&self.sort_key) + outcome
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match (tag, &mut self.outcome) {
            (KEY, _) => encoding::bytes::merge(wire, &mut self.key, from, context),
            (SORT_KEY, _) => encoding::bytes::merge(wire, &mut self.sort_key, from, context),
            (REPLY, Some(Outcome::Reply(reply))) => message::merge(wire, reply, from, context),
            (PROBLEM, Some(Outcome::Problem(problem))) => message::merge(wire, problem, from, context),
            (REPLY | PROBLEM, outcome) => {
                *outcome = Some(match tag {
                    REPLY => Outcome::Reply(Box::default()),
                    _ => Outcome::Problem(Box::default()),
                });
                self.merge_field(tag, wire, from, context)
            }
            _ => encoding::skip_field(wire, tag, from, context),
        }
    }

    fn clear(&mut self) {
        *self = ScanItem::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_as_the_reply_that_it_stands_for() {
        let lengths = [0, 1, 100, 127, 128, 180, 255, 256, 257, 20_000];
        let sizes = lengths.iter().flat_map(|one| lengths.map(|other| (*one, other)));
        for ((long, short), number) in sizes.zip([0, 1, 127, 128, 1 << 40, u64::MAX, 7].into_iter().cycle()) {
            let value = Value {
                value: vec![1; long].into(),
                context: vec![2; short].into(),
                dot: Dot { actor: number, counter: number / 3 },
                stamp: Stamp { millis: number, logical: number as u32 },
                content_type: "t".repeat(long % 256),
            };
            let item = |outcome| ScanItem { key: "p".into(), sort_key: vec![3; short % 250].into(), outcome };
            let (sent, meant) = (Outcome::Value(value.clone()), Outcome::Reply(Box::new(value.into())));
            let problem = Outcome::Problem(Box::new(Problem { code: 3, ..Problem::default() }));
            let rows = [(Some(sent), Some(meant.clone())), (Some(meant.clone()), Some(meant))];
            for (sent, meant) in
                rows.into_iter().chain([(Some(problem.clone()), Some(problem)), (None, None)])
            {
                let sent = item(sent);
                let bytes = sent.encode_to_vec();
                assert_eq!(bytes.len(), sent.encoded_len());
                assert_eq!(ScanItem::decode(&bytes[..]), Ok(item(meant)));
            }
        }
    }

    #[test]
    fn the_fields_are_those_of_the_proto_file() {
        let files = prost_types::FileDescriptorSet::decode(crate::DESCRIPTORS).unwrap().file;
        let mut messages = files.iter().flat_map(|file| &file.message_type);
        let item = messages.find(|message| message.name() == "ScanItem").unwrap();
        let fields: Vec<_> = item.field.iter().map(|field| (field.name(), field.number() as u32)).collect();
        assert_eq!(fields, [("key", KEY), ("sort_key", SORT_KEY), ("reply", REPLY), ("problem", PROBLEM)]);
    }
}
