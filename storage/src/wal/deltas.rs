//! Logs a large body as a delta, and rebuilds it when the log is read (docs/decisions/lattices.md).
//!
//! A delta's *base* is its key's latest body of at least [`BASE_BYTES_MIN`] bytes in the same log, unless the key
//! was removed since. The writer and all readers follow that rule, and a checksum proves that they agree.
//!
//! Each log stands alone, because older logs are recycled. Bases follow the log and not the memtable, which folds
//! and drops merge operands.
//!
//! The saving shrinks as logs rotate more often. The memtable holds these bodies raw, so a hot key counts about
//! twice, and keys that do not fit twice into `storage.memtable_mb` together gain little. Hints and added siblings
//! are merge operands, of which it holds up to 32 raw ones for each key, so two or three such keys of 1 MB fill it.

use std::collections::HashMap;
use std::path::Path;

use bytes::Bytes;
use merganser_primitives::delta;
use xxhash_rust::xxh3::xxh3_64;

use super::format::{Delta, LoggedBody, LoggedOp};
use crate::error::Error;
use crate::fragment::{Body, Fragment, Kind, Value};
use crate::packed::PackedBody;

/// Smaller bodies neither become a base nor replace one. This is part of the format.
const BASE_BYTES_MIN: usize = 512;
/// While failed attempts have wasted more than this, only keys whose base was itself a delta are tried.
const WASTED_BYTES_MAX: usize = 4 << 20;
/// A body that is not tried cancels this part of its size in waste. So about one in this many unrelated bodies
/// is tried.
const RETRY_DIVISOR: usize = 64;

/// Returns whether an operation replaces or removes its key's base.
fn ends_base(kind: Kind, body: &Body) -> bool {
    kind == Kind::Remove || body.raw_len as usize >= BASE_BYTES_MIN
}

/// Computes the deltas of the active log.
pub(crate) struct DeltaEncoder {
    bytes_min: usize,
    /// These share their memory with the active memtable, which is charged for them.
    bases: HashMap<Bytes, Body>,
    /// The size of the bodies that were recently tried in vain.
    wasted_bytes: usize,
}

/// The bases that the frame under construction changes. The encoder adopts none of them, because the append may
/// still fail.
#[derive(Default)]
pub(crate) struct StagedBases<'a>(HashMap<&'a [u8], Body>);

impl<'a> StagedBases<'a> {
    pub(crate) fn note(&mut self, kind: Kind, key: &'a [u8], body: &Body) {
        if ends_base(kind, body) {
            self.0.insert(key, body.clone());
        }
    }
}

impl DeltaEncoder {
    pub(crate) fn new(bytes_min: usize) -> DeltaEncoder {
        DeltaEncoder { bytes_min: bytes_min.max(BASE_BYTES_MIN), bases: HashMap::new(), wasted_bytes: 0 }
    }

    /// Returns whether a body of this size may become a delta, or the base of one.
    pub(crate) fn is_large(&self, body_bytes: usize) -> bool {
        body_bytes >= self.bytes_min
    }

    /// Returns the delta to log in place of a large body, if there is a small one.
    pub(crate) fn encode(&mut self, key: &[u8], body: &PackedBody, staged: &StagedBases) -> Option<Delta> {
        let raw = body.raw();
        let base = staged.0.get(key).or_else(|| self.bases.get(key))?;
        if !self.is_large(base.raw_len as usize) {
            return None;
        }
        // An attempt decompresses the base, which is too expensive for each put of unrelated values.
        if !base.from_delta && self.wasted_bytes > WASTED_BYTES_MAX {
            self.wasted_bytes = self.wasted_bytes.saturating_sub(raw.len() / RETRY_DIVISOR);
            if self.wasted_bytes > WASTED_BYTES_MAX {
                return None;
            }
        }
        let Some(instructions) = body.delta_from(&base.load()?) else {
            self.wasted_bytes = self.wasted_bytes.min(WASTED_BYTES_MAX) + raw.len();
            return None;
        };
        self.wasted_bytes = self.wasted_bytes.saturating_sub(raw.len());
        Some(Delta { raw_len: raw.len() as u32, checksum: xxh3_64(raw), instructions })
    }

    /// Notes an operation that is now in the log.
    pub(crate) fn appended(&mut self, key: &Bytes, fragment: &Fragment) {
        let Value::Held(body) = &fragment.value else { return };
        if self.is_large(body.raw_len as usize) {
            self.bases.insert(key.clone(), body.clone());
        } else if !self.bases.is_empty() && ends_base(fragment.kind, body) {
            self.bases.remove(key);
        }
    }

    /// Forgets all bases, so that the next log can be read without this one.
    pub(crate) fn start_log(&mut self) {
        self.bases.clear();
    }
}

/// Rebuilds the bodies of one log. It must see all operations of a key in order, or none of them.
#[derive(Default)]
pub(crate) struct DeltaDecoder {
    bases: HashMap<Bytes, Body>,
}

impl DeltaDecoder {
    /// Returns an operation with its whole body. `path` and `offset` name its frame in an error.
    pub(crate) fn decode(
        &mut self,
        op: LoggedOp,
        path: &Path,
        offset: u64,
    ) -> Result<(Bytes, Fragment), Error> {
        let LoggedOp { kind, key, head, body } = op;
        let body = match body {
            LoggedBody::Whole(body) => body,
            LoggedBody::Delta(delta) => self
                .rebuild(&key, &delta)
                .ok_or_else(|| Error::corruption(path, offset, "the base of a delta is missing or wrong"))?,
        };
        if kind == Kind::Remove {
            self.bases.remove(&key);
        } else if ends_base(kind, &body) {
            self.bases.insert(key.clone(), body.clone());
        }
        Ok((key, Fragment { kind, head, value: Value::Held(body) }))
    }

    fn rebuild(&mut self, key: &[u8], delta: &Delta) -> Option<Body> {
        let base = self.bases.remove(key)?.load()?;
        let raw = delta::apply(&base, &delta.instructions, delta.raw_len as usize)?;
        (raw.len() == delta.raw_len as usize && xxh3_64(&raw) == delta.checksum).then(|| Body::of_delta(raw))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::format::decode_payload;
    use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};

    /// Returns a write that puts 512 times `a`, and then merges that body and a `b` as a delta.
    fn sample() -> (Vec<u8>, Vec<u8>) {
        let body = [&[b'a'; 512][..], b"b"].concat();
        let payload = [
            b"\x02\x01\x01k\x00\x80\x04",
            &body[..512],
            b"\x22\x01k\x01h\x81\x04",
            &xxh3_64(&body).to_le_bytes(),
            b"\x09\x81\x04\x00\x80\x04\x00\x01b\x00",
        ];
        (payload.concat(), body)
    }

    fn rebuilt(payload: Vec<u8>) -> Option<Bytes> {
        let mut decoder = DeltaDecoder::default();
        for op in decode_payload(&payload.into(), 1)?.remove(0) {
            let (_, fragment) = decoder.decode(op, Path::new("log"), 0).ok()?;
            if fragment.rebuilt_bytes() > 0 {
                return fragment.load_body(b"k").ok();
            }
        }
        None
    }

    #[test]
    fn the_stored_format_decodes() {
        let (payload, body) = sample();
        assert_eq!(rebuilt(payload), Some(body.into()));
    }

    #[test]
    fn damage_never_yields_another_body() {
        let ((payload, body), mut random) = (sample(), SmallRng::seed_from_u64(1));
        for at in 0..payload.len() {
            assert_eq!(rebuilt(payload[..at].to_vec()), None);
            for _ in 0..16 {
                let mut damaged = payload.clone();
                damaged[at] = random.random();
                assert!(rebuilt(damaged).is_none_or(|found| found == body), "byte {at}");
            }
        }
    }

    #[test]
    fn unrelated_bodies_are_rarely_tried() {
        let mut random = SmallRng::seed_from_u64(2);
        let [base, other, large] = [1 << 10, 1 << 10, 64 << 10].map(|len| {
            let mut bytes = vec![0; len];
            random.fill_bytes(&mut bytes);
            Bytes::from(bytes)
        });
        let mut staged = StagedBases::default();
        staged.note(Kind::Put, b"plain", &Body::raw(base.clone()));
        staged.note(Kind::Put, b"edited", &Body::of_delta(base.clone()));
        staged.note(Kind::Put, b"large", &Body::raw(large.clone()));
        let mut encoder = DeltaEncoder { wasted_bytes: WASTED_BYTES_MAX, ..DeltaEncoder::new(0) };
        let mut attempts = 0;
        for _ in 0..10 * RETRY_DIVISOR {
            let before = encoder.wasted_bytes;
            assert!(encoder.encode(b"plain", &PackedBody::pack(other.clone()), &staged).is_none());
            attempts += usize::from(encoder.wasted_bytes > before);
        }
        assert_eq!(attempts, 10);
        // They hold up neither a key that has deltas nor a much larger one.
        for (key, body) in [("edited", base), ("large", large)] {
            encoder.wasted_bytes = WASTED_BYTES_MAX + other.len();
            assert!(encoder.encode(key.as_bytes(), &PackedBody::pack(body), &staged).is_some(), "{key}");
        }
    }
}
