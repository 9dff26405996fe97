//! The WAL file format. `docs/internals/formats.md` shows the layout, which only this module implements.
//!
//! Two properties distinguish a torn tail from corruption:
//!
//! - Every frame records the offset up to which the log was durable when it was written. An invalid frame
//!   below that offset is corruption.
//! - Checksums are seeded with the log's salt, and those of frame headers also with their offset. Neither a
//!   recycled file's old frames nor a value that contains a log can pass for a frame.
//!
//! A frame that is synced ends at a sector boundary, so that no later write can tear it. Its padding consists of
//! writes without operations, each of which is one zero byte.

use bytes::Bytes;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::encoding::{Reader, put_slice, put_varint};
use crate::fragment::{Body, Fragment, Kind, Value};
use crate::fs::SECTOR_BYTES;
use crate::limits::BODY_BYTES_MAX;

pub(crate) const MAGIC: [u8; 8] = *b"MRGN-LOG";
pub(crate) const VERSION: u32 = 1;
/// The header has a sector of its own: no later write touches it.
pub(crate) const HEADER_BYTES: u64 = SECTOR_BYTES;
const HEADER_USED_BYTES: usize = 72;
pub(crate) const FRAME_MAGIC: u32 = 0x4d52_4746;
pub(crate) const FRAME_HEADER_BYTES: usize = 48;
/// Frames start at multiples of this.
pub(crate) const ALIGNMENT: u64 = 8;
/// Maximum size of a frame's payload. Larger writes are rejected on submission.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 512 << 20;

const LINK_MAGIC: [u8; 8] = *b"MRGN-NXT";
const LINK_BYTES: usize = 24;

const FLAG_RESTART: u32 = 1;
const ZSTD_BIT: u8 = 0x10;
const DELTA_BIT: u8 = 0x20;

/// The header in the first sector of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogHeader {
    /// The log number. It differs from the file name until a recycled file gets its new header.
    pub(crate) number: u64,
    /// Seeds all checksums of the frames.
    pub(crate) salt: u64,
    /// Whether this is a restart log, which an open creates and which contains all older logs.
    pub(crate) restart: bool,
    /// The number of the previous log, or 0 if there is none.
    pub(crate) previous: u64,
    /// The length of the previous log, all of which was durable before this log began.
    pub(crate) previous_len: u64,
    /// Bytes of this log that were durable before it got its final name.
    pub(crate) durable_len: u64,
    /// The length of the file when this log began, which never shrinks, and always extends at least a frame's
    /// header beyond the frames. A header with 0 promises neither.
    pub(crate) file_len: u64,
}

/// Why a header cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HeaderDamage {
    /// Wrong magic or checksum, or too short.
    Unreadable,
    /// Written by a newer program.
    Version(u32),
}

impl LogHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES as usize);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        let flags = if self.restart { FLAG_RESTART } else { 0 };
        out.extend_from_slice(&flags.to_le_bytes());
        for field in
            [self.number, self.salt, self.previous, self.previous_len, self.durable_len, self.file_len]
        {
            out.extend_from_slice(&field.to_le_bytes());
        }
        let checksum = xxh3_64_with_seed(&out, 0);
        out.extend_from_slice(&checksum.to_le_bytes());
        assert_eq!(out.len(), HEADER_USED_BYTES);
        out.resize(HEADER_BYTES as usize, 0);
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<LogHeader, HeaderDamage> {
        let used = bytes.get(..HEADER_USED_BYTES).ok_or(HeaderDamage::Unreadable)?;
        let (body, checksum) = used.split_at(HEADER_USED_BYTES - 8);
        if body[..8] != MAGIC || xxh3_64_with_seed(body, 0).to_le_bytes() != checksum {
            return Err(HeaderDamage::Unreadable);
        }
        let mut reader = Reader::new(&body[8..]);
        let mut u64s = || reader.u64().expect("the length was checked");
        let version_and_flags = u64s();
        let (version, flags) = (version_and_flags as u32, (version_and_flags >> 32) as u32);
        if version != VERSION {
            return Err(HeaderDamage::Version(version));
        }
        if flags & !FLAG_RESTART != 0 {
            // Defining a new flag requires a new format version.
            return Err(HeaderDamage::Unreadable);
        }
        Ok(LogHeader {
            number: u64s(),
            salt: u64s(),
            restart: flags & FLAG_RESTART != 0,
            previous: u64s(),
            previous_len: u64s(),
            durable_len: u64s(),
            file_len: u64s(),
        })
    }
}

/// Encodes the link that follows the last frame of a log, and names the next log.
pub(crate) fn encode_link(next: u64, salt: u64, offset: u64) -> [u8; LINK_BYTES] {
    let mut out = [0; LINK_BYTES];
    out[..8].copy_from_slice(&LINK_MAGIC);
    out[8..16].copy_from_slice(&next.to_le_bytes());
    let checksum = xxh3_64_with_seed(&out[..16], salt ^ offset);
    out[16..].copy_from_slice(&checksum.to_le_bytes());
    out
}

/// Returns the number of the next log, if `log` has a valid link at `offset`.
pub(crate) fn link_at(log: &[u8], salt: u64, offset: u64) -> Option<u64> {
    let link = log.get(offset as usize..)?.get(..LINK_BYTES)?;
    let next = Reader::new(&link[8..]).u64()?;
    (link == encode_link(next, salt, offset)).then_some(next)
}

/// The header that precedes each frame's payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) payload_len: u32,
    pub(crate) writes: u32,
    /// Sequence number of the frame's first write. The other writes follow consecutively.
    pub(crate) sequence_first: u64,
    /// The offset up to which the log was durable when this frame was written.
    pub(crate) durable_below: u64,
    pub(crate) payload_checksum: u64,
}

impl FrameHeader {
    pub(crate) fn encode(&self, log_number: u64, salt: u64, offset: u64) -> [u8; FRAME_HEADER_BYTES] {
        let mut out = [0; FRAME_HEADER_BYTES];
        out[0..4].copy_from_slice(&FRAME_MAGIC.to_le_bytes());
        out[4..8].copy_from_slice(&(log_number as u32).to_le_bytes());
        out[8..12].copy_from_slice(&self.payload_len.to_le_bytes());
        out[12..16].copy_from_slice(&self.writes.to_le_bytes());
        out[16..24].copy_from_slice(&self.sequence_first.to_le_bytes());
        out[24..32].copy_from_slice(&self.durable_below.to_le_bytes());
        out[32..40].copy_from_slice(&self.payload_checksum.to_le_bytes());
        let checksum = xxh3_64_with_seed(&out[..40], salt ^ offset);
        out[40..48].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Decodes a frame header, or returns `None` unless it is valid for this log and offset.
    pub(crate) fn decode(bytes: &[u8], log_number: u64, salt: u64, offset: u64) -> Option<FrameHeader> {
        if !looks_like_frame(bytes, log_number) {
            return None;
        }
        let bytes = bytes.get(..FRAME_HEADER_BYTES)?;
        if xxh3_64_with_seed(&bytes[..40], salt ^ offset).to_le_bytes() != bytes[40..48] {
            return None;
        }
        let mut reader = Reader::new(&bytes[8..40]);
        Some(FrameHeader {
            payload_len: reader.u32()?,
            writes: reader.u32()?,
            sequence_first: reader.u64()?,
            durable_below: reader.u64()?,
            payload_checksum: reader.u64()?,
        })
    }

    /// Returns the frame's length, including its header and padding.
    pub(crate) fn frame_len(&self) -> u64 {
        frame_len(self.payload_len as usize)
    }
}

/// Returns the length of a frame with a payload of this length.
pub(crate) fn frame_len(payload_len: usize) -> u64 {
    ((FRAME_HEADER_BYTES + payload_len) as u64).next_multiple_of(ALIGNMENT)
}

/// Checks the magic and the log number, which is cheaper than verifying the checksum.
pub(crate) fn looks_like_frame(bytes: &[u8], log_number: u64) -> bool {
    bytes.len() >= 8
        && bytes[..4] == FRAME_MAGIC.to_le_bytes()
        && bytes[4..8] == (log_number as u32).to_le_bytes()
}

pub(crate) fn payload_checksum<'a>(salt: u64, parts: impl Iterator<Item = &'a [u8]>) -> u64 {
    let mut hasher = Xxh3::with_seed(salt);
    parts.for_each(|part| hasher.update(part));
    hasher.digest()
}

/// An operation as the log holds it. A remove has an empty head and body.
pub(crate) struct LoggedOp {
    pub(crate) kind: Kind,
    pub(crate) key: Bytes,
    pub(crate) head: Bytes,
    pub(crate) body: LoggedBody,
}

pub(crate) enum LoggedBody {
    Whole(Body),
    Delta(Delta),
}

/// A body, described by its differences from its base.
pub(crate) struct Delta {
    pub(crate) raw_len: u32,
    /// The checksum of the whole body, which exposes a wrong base.
    pub(crate) checksum: u64,
    pub(crate) instructions: Bytes,
}

/// A frame's payload under construction. Small fields are copied into one buffer, and large bodies are
/// referenced.
#[derive(Default)]
pub(crate) struct FrameBuilder {
    buffer: Vec<u8>,
    /// Large bodies, in order, each with its position in `buffer`.
    large: Vec<(usize, Bytes)>,
    ops: Vec<StagedOp>,
    pub(crate) writes: u32,
}

struct StagedOp {
    kind: Kind,
    key: (usize, usize),
    head: (usize, usize),
    body: StagedBody,
}

enum StagedBody {
    Copied(usize, usize),
    Large(Body),
}

impl FrameBuilder {
    pub(crate) fn with_capacity(bytes: usize) -> FrameBuilder {
        FrameBuilder { buffer: Vec::with_capacity(bytes), ..FrameBuilder::default() }
    }

    pub(crate) fn begin_write(&mut self, ops: usize) {
        self.writes += 1;
        put_varint(&mut self.buffer, ops as u64);
    }

    fn copy(&mut self, bytes: &[u8]) -> (usize, usize) {
        put_slice(&mut self.buffer, bytes);
        (self.buffer.len() - bytes.len(), self.buffer.len())
    }

    pub(crate) fn push_remove(&mut self, key: &[u8]) {
        self.buffer.push(Kind::Remove as u8);
        let key = self.copy(key);
        self.ops.push(StagedOp { kind: Kind::Remove, key, head: (0, 0), body: StagedBody::Copied(0, 0) });
    }

    /// Adds a put or merge. A small body is copied, and a large one keeps its own buffer.
    pub(crate) fn push(&mut self, kind: Kind, key: &[u8], head: &[u8], body: Body, large: bool) {
        self.buffer.push(kind as u8 | if body.zstd { ZSTD_BIT } else { 0 });
        let key = self.copy(key);
        let head = self.copy(head);
        if body.zstd {
            put_varint(&mut self.buffer, u64::from(body.raw_len));
        }
        let body = if large {
            put_varint(&mut self.buffer, body.stored.len() as u64);
            self.large.push((self.buffer.len(), body.stored.clone()));
            StagedBody::Large(body)
        } else {
            let (start, end) = self.copy(&body.stored);
            StagedBody::Copied(start, end)
        };
        self.ops.push(StagedOp { kind, key, head, body });
    }

    /// Adds a put or merge of which the log gets `delta`, and the memtable `body`.
    pub(crate) fn push_delta(&mut self, kind: Kind, key: &[u8], head: &[u8], body: Body, delta: &Delta) {
        self.buffer.push(kind as u8 | DELTA_BIT);
        let key = self.copy(key);
        let head = self.copy(head);
        put_varint(&mut self.buffer, u64::from(delta.raw_len));
        self.buffer.extend_from_slice(&delta.checksum.to_le_bytes());
        put_slice(&mut self.buffer, &delta.instructions);
        self.ops.push(StagedOp { kind, key, head, body: StagedBody::Large(body) });
    }

    /// Returns the slices of the payload, in disk order.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let mut at = 0;
        let pairs = self.large.iter().flat_map(move |(position, body)| {
            let before = &self.buffer[at..*position];
            at = *position;
            [before, body.as_ref()]
        });
        let rest = self.large.last().map_or(0, |(position, _)| *position);
        pairs.chain([&self.buffer[rest..]])
    }

    pub(crate) fn payload_len(&self) -> usize {
        self.buffer.len() + self.large.iter().map(|(_, body)| body.len()).sum::<usize>()
    }

    /// Returns the operations for the memtable. They share this frame's buffer.
    pub(crate) fn into_ops(self) -> impl ExactSizeIterator<Item = (Bytes, Fragment)> {
        let arena = Bytes::from(self.buffer);
        self.ops.into_iter().map(move |op| {
            let slice = |(start, end): (usize, usize)| arena.slice(start..end);
            let body = match op.body {
                StagedBody::Copied(start, end) => Body::raw(slice((start, end))),
                StagedBody::Large(body) => body,
            };
            (slice(op.key), Fragment { kind: op.kind, head: slice(op.head), value: Value::Held(body) })
        })
    }
}

/// Decodes a frame's payload into operations that share its bytes, and leaves out the empty writes that pad it.
/// Returns `None` if it is malformed.
pub(crate) fn decode_payload(payload: &Bytes, writes: u32) -> Option<Vec<Vec<LoggedOp>>> {
    let mut reader = Reader::new(payload);
    let mut out = Vec::new();
    // Once only one byte is left for each write, they must all be empty.
    while reader.remaining() > writes as usize - out.len() && out.len() < writes as usize {
        // An operation takes at least two bytes.
        let count = reader.len_up_to(reader.remaining() / 2)?;
        let ops = (0..count).map(|_| decode_op(payload, &mut reader)).collect::<Option<Vec<_>>>()?;
        out.push(ops);
    }
    let padding = &payload[reader.position()..];
    (padding.len() == writes as usize - out.len() && padding.iter().all(|byte| *byte == 0)).then_some(out)
}

fn decode_op(payload: &Bytes, reader: &mut Reader<'_>) -> Option<LoggedOp> {
    let bits = reader.u8()?;
    let form = bits & (ZSTD_BIT | DELTA_BIT);
    let kind = Kind::from_bits(bits & !form)?;
    let key = payload.slice_ref(reader.slice()?);
    if kind == Kind::Remove {
        let body = LoggedBody::Whole(Body::default());
        return (form == 0).then_some(LoggedOp { kind, key, head: Bytes::new(), body });
    }
    let head = payload.slice_ref(reader.slice()?);
    let body = match form {
        0 => LoggedBody::Whole(Body::raw(payload.slice_ref(reader.slice()?))),
        ZSTD_BIT => {
            let raw_len = reader.len_up_to(BODY_BYTES_MAX)? as u32;
            let stored = payload.slice_ref(reader.slice()?);
            LoggedBody::Whole(Body { stored, raw_len, zstd: true, from_delta: false })
        }
        DELTA_BIT => LoggedBody::Delta(Delta {
            raw_len: reader.len_up_to(BODY_BYTES_MAX)? as u32,
            checksum: reader.u64()?,
            instructions: payload.slice_ref(reader.slice()?),
        }),
        _ => return None,
    };
    Some(LoggedOp { kind, key, head, body })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::deltas::DeltaDecoder;

    fn header() -> LogHeader {
        LogHeader {
            number: 7,
            salt: 9,
            restart: true,
            previous: 6,
            previous_len: 8192,
            durable_len: 4096,
            file_len: 65_536,
        }
    }

    #[test]
    fn a_header_round_trips_and_detects_bit_flips() {
        let bytes = header().encode();
        assert_eq!(LogHeader::decode(&bytes), Ok(header()));
        for at in 0..HEADER_USED_BYTES {
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            assert!(LogHeader::decode(&damaged).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_frame_counts_only_in_its_own_log_and_place() {
        let frame = FrameHeader {
            payload_len: 10,
            writes: 1,
            sequence_first: 3,
            durable_below: 4096,
            payload_checksum: 5,
        };
        let bytes = frame.encode(7, 9, 4096);
        assert_eq!(FrameHeader::decode(&bytes, 7, 9, 4096), Some(frame));
        for (number, salt, offset) in [(8, 9, 4096), (7, 8, 4096), (7, 9, 4104)] {
            assert_eq!(FrameHeader::decode(&bytes, number, salt, offset), None);
        }
    }

    #[test]
    fn a_link_counts_only_in_its_own_log_and_place() {
        let log = [encode_link(8, 9, 0); 2].concat();
        assert_eq!(link_at(&log, 9, 0), Some(8));
        assert_eq!([link_at(&log, 7, 0), link_at(&log, 9, 24), link_at(&log[..23], 9, 0)], [None; 3]);
    }

    #[test]
    fn staged_operations_decode_to_what_they_were() {
        let mut staged = FrameBuilder::default();
        staged.begin_write(3);
        staged.push(Kind::Put, b"a", b"head", Body::raw(Bytes::from("small")), false);
        staged.push(
            Kind::Merge,
            b"b",
            b"",
            Body { stored: Bytes::from("packed"), raw_len: 99, zstd: true, from_delta: false },
            true,
        );
        staged.push_remove(b"c");
        staged.begin_write(0);
        let payload: Bytes = staged.parts().flat_map(|part| part.to_vec()).collect::<Vec<u8>>().into();
        assert_eq!(payload.len(), staged.payload_len());
        let show = |(key, part): &(Bytes, Fragment)| {
            let Value::Held(body) = &part.value else { panic!("staged bodies are held") };
            (key.clone(), part.kind, part.head.clone(), body.stored.clone(), body.raw_len, body.zstd)
        };
        let decoded = decode_payload(&payload, 2).expect("it was just staged");
        assert_eq!((decoded.len(), decoded[0].len()), (1, 3), "the empty write counts as padding");
        let whole = |op| DeltaDecoder::default().decode(op, "log".as_ref(), 0).expect("it is no delta");
        let decoded: Vec<_> = decoded.into_iter().flatten().map(whole).collect();
        let staged_ops: Vec<_> = staged.into_ops().collect();
        assert_eq!(
            decoded.iter().map(show).collect::<Vec<_>>(),
            staged_ops.iter().map(show).collect::<Vec<_>>()
        );
        for len in 0..payload.len() {
            assert!(decode_payload(&payload.slice(..len), 2).is_none(), "truncated at {len}");
        }
    }
}
