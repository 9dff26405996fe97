//! Bodies that the log shares with the caller, so that one compression or one delta serves all replicas of a value.
//!
//! A delta takes time that is linear in the value, and a write to three replicas has two links and three logs.
//! Whoever has the same buffer as its base reuses the delta, so a replica logs the one that it received.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use merganser_primitives::delta;

use crate::compress;
use crate::fragment::Body;
use crate::limits::BODY_BYTES_MAX;
use crate::options::{LARGE_VALUE_BYTES, VALUE_ZSTD_LEVEL};

/// A body holds a base of at most this many times its own size, because queues count only the body.
const BASE_RATIO_MAX: usize = 2;

/// A body and its shorter forms, for [`Db::submit_packed`](crate::Db::submit_packed). Each form is derived from
/// another, so they always agree. Clones share them.
#[derive(Debug, Clone)]
pub struct PackedBody(Arc<Forms>);

#[derive(Debug, Default)]
struct Forms {
    raw: Bytes,
    compressed: OnceLock<Option<Bytes>>,
    /// The body in a buffer of its own. `raw` may be a slice that would keep a whole receive buffer alive.
    detached: OnceLock<Bytes>,
    /// A base, and the delta from it if that is small. Holding the base keeps its address from being reused.
    delta: OnceLock<(Bytes, Option<Bytes>)>,
}

impl PackedBody {
    /// Smaller bodies are not compressed on their own.
    pub const BYTES_MIN: usize = LARGE_VALUE_BYTES;

    /// Wraps a body. The first thread that needs its stored form compresses it.
    pub fn pack(raw: Bytes) -> PackedBody {
        PackedBody(Arc::new(Forms { raw, ..Forms::default() }))
    }

    /// Decompresses what [`PackedBody::compressed`] returned elsewhere. Returns `None` unless that yields
    /// exactly `raw_len` bytes, which are more than the input and within the limit of a body.
    pub fn unpack(compressed: Bytes, raw_len: usize) -> Option<PackedBody> {
        if raw_len > BODY_BYTES_MAX || compressed.len() >= raw_len {
            return None;
        }
        let raw = compress::decompress(&compressed, raw_len)?.into();
        // Copy the input, which may be a slice that would keep a whole receive buffer alive.
        Some(PackedBody(Arc::new(Forms {
            raw,
            compressed: Some(Bytes::copy_from_slice(&compressed)).into(),
            ..Forms::default()
        })))
    }

    /// Wraps a body that is to be stored without an attempt to compress it.
    pub fn incompressible(raw: Bytes) -> PackedBody {
        PackedBody(Arc::new(Forms { raw, compressed: None.into(), ..Forms::default() }))
    }

    /// Applies a delta to `base`. Returns `None` if it is malformed, or if its result exceeds `bytes_max`.
    pub fn from_delta(base: &Bytes, instructions: &[u8], bytes_max: usize) -> Option<PackedBody> {
        let raw = delta::apply(base, instructions, bytes_max)?;
        let mut delta = OnceLock::new();
        // The log's limits count the body, so its delta must not be longer.
        if instructions.len() <= raw.len() && base.len() <= BASE_RATIO_MAX * raw.len() {
            delta = OnceLock::from((base.clone(), Some(Bytes::copy_from_slice(instructions))));
        }
        Some(PackedBody(Arc::new(Forms { detached: raw.clone().into(), delta, raw, ..Forms::default() })))
    }

    /// Returns the uncompressed body.
    pub fn raw(&self) -> &Bytes {
        &self.0.raw
    }

    /// Returns the compressed body, or `None` if it is stored uncompressed.
    pub fn compressed(&self) -> Option<&Bytes> {
        let compress = || {
            let raw = Some(self.raw()).filter(|raw| raw.len() >= PackedBody::BYTES_MIN)?;
            compress::compress(raw, VALUE_ZSTD_LEVEL).map(Bytes::from)
        };
        self.0.compressed.get_or_init(compress).as_ref()
    }

    /// Returns the body for use as the base of a later delta. All callers get the same buffer.
    pub fn to_base(&self) -> Bytes {
        self.0.detached.get_or_init(|| Bytes::copy_from_slice(self.raw())).clone()
    }

    /// Returns the delta from `base`, if it is small. Callers whose base is the same buffer share the work.
    pub fn delta_from(&self, base: &Bytes) -> Option<Bytes> {
        let compute = || delta::if_small(base, self.raw());
        if base.len() > BASE_RATIO_MAX * self.raw().len() {
            return compute();
        }
        let (known_base, known) = self.0.delta.get_or_init(|| (base.clone(), compute()));
        if std::ptr::eq(&known_base[..], &base[..]) { known.clone() } else { compute() }
    }

    pub(crate) fn is_form_of(&self, body: &Bytes) -> bool {
        std::ptr::eq(&self.raw()[..], &body[..]) || self.raw() == body
    }

    pub(crate) fn stored_form(&self) -> Body {
        match self.compressed() {
            Some(stored) => Body {
                stored: stored.clone(),
                raw_len: self.raw().len() as u32,
                zstd: true,
                from_delta: false,
            },
            None => Body::raw(self.raw().clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_base_shares_a_delta() {
        let text = Bytes::from(String::from_iter((0..1_000).map(|number| number.to_string())));
        let old = PackedBody::pack(text.slice(1..));
        let sent = PackedBody::pack(text.clone());
        let instructions = sent.delta_from(&old.to_base()).unwrap();
        let received = PackedBody::from_delta(&old.to_base(), &instructions, text.len()).unwrap();
        assert_eq!(received.to_base().as_ptr(), received.raw().as_ptr());
        for new in [sent, received] {
            let [link, log] = [new.delta_from(&old.to_base()), new.delta_from(&old.to_base())];
            assert_eq!(link.as_ref().unwrap().as_ptr(), log.as_ref().unwrap().as_ptr());
            for base in [old.to_base(), old.to_base().slice(..text.len() - 9), text.slice(..text.len() - 1)] {
                let instructions = new.delta_from(&base).unwrap();
                assert_eq!(delta::apply(&base, &instructions, text.len()).unwrap(), text);
            }
        }
    }

    #[test]
    fn a_large_base_is_not_held() {
        let (base, sent) = (Bytes::from(vec![7; 3_000]), PackedBody::pack(vec![7; 1_000].into()));
        let received = PackedBody::from_delta(&base, &sent.delta_from(&base).unwrap(), 1_000).unwrap();
        assert_eq!(received.raw(), sent.raw());
        assert!(base.is_unique());
    }
}
