//! The token that a client carries from a read or write to its next write: opaque, bounded, and
//! sealed so that it cannot be made up (semantics §7).
//!
//! ```text
//!   version 1             │ flags │ spans: actor 8 B, after, length … │ stamp? │ seal 16 B
//!   version 2 │ key's id  │ the same
//! ```
//!
//! The seal is BLAKE3 over keyspace, key and the bytes before it, keyed with one of the cluster's keys for contexts: a token of
//! another key, keyspace or cluster does not open. Version 1 is of a cluster that has no such keys yet; there the key follows from the
//! cluster's secret. In: what was seen. Out: bytes, and back. Absent: encryption; what a token says is no secret.

use super::fill::squeezed;
use super::{DotSet, KeyState, Kind, Span, Stamp};
use crate::id::{ActorId, KeyspaceId};
use crate::wire::{Fields, Malformed, Reader, Writer, take_array, take_varint};
use bytes::{BufMut, Bytes, BytesMut};

/// Spans of a token. A state may have more; then its tokens leave some out (see `fill`).
pub const SPANS_MAX: usize = 2_048;
/// Longest token in bytes: of as many spans, each as long as it gets. What this store hands out it takes back.
pub const CONTEXT_BYTES_MAX: usize = 64 << 10;
/// From this many spans on an operator is told.
pub const SPANS_ALARM: usize = 32;
/// An actor and two varints.
const SPAN_BYTES_MAX: usize = 8 + 10 + 10;
const _: () = assert!(2 + 5 + 3 + SPANS_MAX * SPAN_BYTES_MAX + 15 + SEAL_BYTES <= CONTEXT_BYTES_MAX);
/// Sealed with the key that follows from the cluster's secret,
const FORMAT_OF_SECRET: u8 = 1;
/// and with the one that is named.
const FORMAT: u8 = 2;
const HAS_STAMP: u8 = 1;
const SEAL_BYTES: usize = 16;
/// What is sealed is hashed in one piece up to this length.
const SHORT_BYTES_MAX: usize = 192;

/// What a client has seen of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Context {
    /// The dots.
    pub seen: DotSet,
    /// The highest stamp, in `lww` keyspaces: a write made after a read beats what was read.
    pub stamp: Option<Stamp>,
}

impl Context {
    /// What whoever has seen `seen` of `state` is told, in at most [`SPANS_MAX`] spans.
    pub fn of(seen: &DotSet, state: &KeyState) -> Context {
        let seen = squeezed(seen, state.live_dots().into_iter(), SPANS_MAX);
        let stamp = (state.kind() == Kind::Lww).then(|| state.stamp());
        Context { seen, stamp }
    }

    /// Whether whoever sees `state` sees all of it, or what came of it.
    pub(crate) fn is_within(&self, state: &KeyState) -> bool {
        match state {
            KeyState::Lww(register) => self.stamp.unwrap_or_default() <= register.stamp(),
            KeyState::Causal(_) | KeyState::Lattice(_) => {
                self.seen.is_empty() || self.seen.within(&state.seen())
            }
        }
    }

    /// Whether nothing was seen.
    pub(crate) fn is_of_nothing(&self) -> bool {
        self.seen.is_empty() && self.stamp.unwrap_or_default() == Stamp::default()
    }
}

/// Why a token does not open.
#[derive(Debug, PartialEq)]
pub(crate) enum BadToken {
    TooLong,
    Malformed,
    Forged,
    /// The token names a later key than this node has: the node may have missed a renewal.
    UnknownSeal,
}

/// Makes and opens tokens of one cluster.
#[derive(Clone)]
pub struct Sealer {
    /// With their ids, the newest first.
    keys: Vec<(u32, [u8; 32])>,
    /// The place of the one that seals.
    used: usize,
}

impl Sealer {
    /// With these keys and their ids, the newest first.
    pub(crate) fn with_keys(keys: Vec<(u32, [u8; 32])>) -> Sealer {
        assert!(!keys.is_empty(), "nothing could be sealed");
        Sealer { used: keys.len() - 1, keys }
    }

    /// Takes another's keys, where they are others.
    pub(crate) fn follow(&mut self, other: Sealer) {
        if self.keys != other.keys {
            *self = other;
        }
    }

    /// Whether the newest key seals.
    pub(crate) fn uses_newest(&self) -> bool {
        self.used == 0
    }

    /// All members can open what it seals.
    pub(crate) fn use_newest(&mut self) {
        self.used = 0;
    }

    /// The token for `context` of this key.
    pub fn seal(&self, keyspace: KeyspaceId, key: &[u8], context: &Context) -> Bytes {
        assert!(context.seen.spans().len() <= SPANS_MAX, "what is handed out is taken back");
        let mut token = BytesMut::with_capacity(3 + context.seen.spans().len() * 14 + 12 + SEAL_BYTES);
        self.key().append(&mut token, keyspace, key, context.stamp, |token| put_dots(token, &context.seen));
        token.freeze()
    }

    /// The key that seals now.
    pub(crate) fn key(&self) -> SealKey {
        let (id, secret) = self.keys[self.used];
        SealKey { id, secret }
    }

    /// What the token says, if it is one of this key.
    pub(crate) fn unseal(
        &self,
        keyspace: KeyspaceId,
        key: &[u8],
        token: &Bytes,
    ) -> Result<Context, BadToken> {
        if token.len() > CONTEXT_BYTES_MAX {
            return Err(BadToken::TooLong);
        }
        let malformed = |_| BadToken::Malformed;
        let end = token.len().checked_sub(SEAL_BYTES).ok_or(Malformed("context")).map_err(malformed)?;
        let body = token.slice(..end);
        let mut reader = Reader::new(body);
        let id = read_key_id(&mut reader).map_err(malformed)?;
        self.check_seal(id, keyspace, key, token)?;
        read_context(reader).map_err(malformed)
    }

    /// Whether the key with this id has sealed a token.
    fn check_seal(&self, id: u64, keyspace: KeyspaceId, key: &[u8], token: &[u8]) -> Result<(), BadToken> {
        let (body, seal) = token.split_last_chunk().ok_or(BadToken::Malformed)?;
        match self.keys.iter().find(|(known, _)| u64::from(*known) == id) {
            // blake3::Hash compares in constant time; pad both to its length.
            Some((_, seal_key)) if padded(mac(seal_key, keyspace, key, body)) == padded(*seal) => Ok(()),
            None if id > u64::from(self.keys[0].0) => Err(BadToken::UnknownSeal),
            // A key that is gone is as good as none: whoever has its token reads again.
            _ => Err(BadToken::Forged),
        }
    }

    /// The token for a place in a keyspace: a storage key.
    pub(crate) fn seal_place(&self, keyspace: KeyspaceId, place: &[u8]) -> Bytes {
        let (id, seal_key) = &self.keys[self.used];
        let mut token = BytesMut::with_capacity(5 + place.len() + SEAL_BYTES);
        token.varint(u64::from(*id));
        token.put_slice(place);
        // No context is of an empty key.
        let mac = mac(seal_key, keyspace, &[], &token);
        token.put_slice(&mac);
        token.freeze()
    }

    /// The place that a token names, if it is one of this keyspace.
    pub(crate) fn open_place(&self, keyspace: KeyspaceId, token: &Bytes) -> Result<Bytes, BadToken> {
        let body = token.slice(..token.len().checked_sub(SEAL_BYTES).ok_or(BadToken::Malformed)?);
        let mut reader = Reader::new(body.clone());
        let id = reader.varint("place key").map_err(|_| BadToken::Malformed)?;
        self.check_seal(id, keyspace, &[], token)?;
        Ok(body.slice(body.len() - reader.remaining()..))
    }
}

/// One key of a [`Sealer`], which makes tokens and opens none.
#[derive(Clone, PartialEq)]
pub(crate) struct SealKey {
    id: u32,
    secret: [u8; 32],
}

impl std::fmt::Debug for SealKey {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        f.debug_struct("SealKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl SealKey {
    /// Appends the token of this key that has the stamp, and the dots that `put_seen` writes.
    #[inline(always)]
    pub(crate) fn append(
        &self,
        tokens: &mut BytesMut,
        keyspace: KeyspaceId,
        key: &[u8],
        stamp: Option<Stamp>,
        put_seen: impl FnOnce(&mut BytesMut),
    ) {
        let (begin, SealKey { id, secret }) = (tokens.len(), self);
        tokens.extend_from_slice(&[if *id == 0 { FORMAT_OF_SECRET } else { FORMAT }]);
        if *id != 0 {
            tokens.varint(u64::from(*id));
        }
        tokens.extend_from_slice(&[if stamp.is_some() { HAS_STAMP } else { 0 }]);
        put_seen(tokens);
        if let Some(stamp) = stamp {
            tokens.varint(stamp.millis);
            tokens.varint(u64::from(stamp.logical));
        }
        let mac = mac(secret, keyspace, key, &tokens[begin..]);
        tokens.extend_from_slice(&mac);
    }
}

fn mac(seal_key: &[u8; 32], keyspace: KeyspaceId, key: &[u8], body: &[u8]) -> [u8; SEAL_BYTES] {
    let parts = [&keyspace.0.to_be_bytes()[..], &(key.len() as u64).to_be_bytes(), key, body];
    // A hasher takes longer to set up than a short input takes to hash.
    let hash = if 12 + key.len() + body.len() <= SHORT_BYTES_MAX {
        let mut whole = Fields::<SHORT_BYTES_MAX>::new();
        parts.iter().for_each(|part| whole.slice(part));
        blake3::keyed_hash(seal_key, whole.as_slice())
    } else {
        let mut hasher = blake3::Hasher::new_keyed(seal_key);
        parts.iter().fold(&mut hasher, |hasher, part| hasher.update(part)).finalize()
    };
    std::array::from_fn(|at| hash.as_bytes()[at])
}

fn padded(mac: [u8; SEAL_BYTES]) -> blake3::Hash {
    let mut bytes = [0; 32];
    bytes[..SEAL_BYTES].copy_from_slice(&mac);
    blake3::Hash::from_bytes(bytes)
}

/// Which key has sealed it.
fn read_key_id(reader: &mut Reader) -> Result<u64, Malformed> {
    match reader.u8("context format")? {
        FORMAT_OF_SECRET => Ok(0),
        FORMAT => reader.varint("context key"),
        _ => Err(Malformed("context format")),
    }
}

/// What stands behind the key's id.
fn read_context(mut reader: Reader) -> Result<Context, Malformed> {
    let flags = reader.u8("context flags")?;
    let seen = read_dots(&mut reader)?;
    let stamp = if flags & HAS_STAMP != 0 { Some(read_stamp(&mut reader)?) } else { None };
    reader.end("context")?;
    Ok(Context { seen, stamp })
}

/// The encoding of a set of dots, shared with states.
pub(crate) fn put_dots(buffer: &mut BytesMut, dots: &DotSet) {
    buffer.varint(dots.spans().len() as u64);
    for span in dots.spans() {
        let mut fields = Fields::<SPAN_BYTES_MAX>::new();
        fields.slice(&span.actor.0.to_be_bytes());
        fields.varint(span.after);
        fields.varint(span.upto - span.after);
        buffer.extend_from_slice(fields.as_slice());
    }
}

pub(crate) fn read_dots(reader: &mut Reader) -> Result<DotSet, Malformed> {
    let count = reader.count(10, "dots")?;
    let mut spans = Vec::with_capacity(count);
    for _ in 0..count {
        spans.push(reader.read("span", take_span)?);
    }
    DotSet::from_spans(spans).ok_or(Malformed("order of spans"))
}

pub(crate) fn read_stamp(reader: &mut Reader) -> Result<Stamp, Malformed> {
    reader.read("stamp", take_stamp)
}

#[inline(always)]
pub(super) fn take_span(bytes: &mut &[u8]) -> Option<Span> {
    let (actor, after) = (ActorId(u64::from_be_bytes(take_array(bytes)?)), take_varint(bytes)?);
    Some(Span { actor, after, upto: after.checked_add(take_varint(bytes)?)? })
}

#[inline(always)]
pub(super) fn take_stamp(bytes: &mut &[u8]) -> Option<Stamp> {
    Some(Stamp { millis: take_varint(bytes)?, logical: take_varint(bytes)?.try_into().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::ContextKey;
    use crate::id::Dot;
    use crate::request::Problem;
    use crate::version::{Content, Siblings, Version};

    fn context(actors: u64) -> Context {
        let mut seen = DotSet::new();
        (1..=actors).for_each(|i| seen.issue(Dot { actor: ActorId((i << 40) | 7), counter: i * 1000 }));
        Context { seen, stamp: Some(Stamp { millis: 1_790_000_000_000, logical: 3 }) }
    }

    fn key(id: u32) -> ContextKey {
        if id == 0 { ContextKey::of_secret(b"secret") } else { ContextKey { id, secret: [id as u8; 32] } }
    }

    /// Of a cluster with these keys.
    fn sealer(ids: &[u32]) -> Sealer {
        Sealer::new(&ids.iter().map(|id| key(*id)).collect::<Vec<_>>(), "c")
    }

    #[test]
    fn a_token_comes_back_and_is_short() {
        for (sealer, actors) in [[0], [300]].iter().flat_map(|ids| [0, 1, 3, 31].map(|n| (sealer(ids), n))) {
            let token = sealer.seal(KeyspaceId(7), b"key", &context(actors));
            assert_eq!(sealer.open(KeyspaceId(7), b"key", &token), Ok(context(actors)));
            assert!(actors > 3 || token.len() < 128, "{}", token.len());
            assert!(token.len() < 512);
        }
    }

    #[test]
    fn a_seal_is_the_same_whether_its_input_is_hashed_whole_or_in_parts() {
        for length in 0..2 * SHORT_BYTES_MAX {
            let key = vec![7; length];
            let whole = [&[0, 0, 0, 9][..], &(length as u64).to_be_bytes(), &key, b"body"].concat();
            let expected = blake3::keyed_hash(&[3; 32], &whole);
            assert_eq!(mac(&[3; 32], KeyspaceId(9), &key, b"body"), expected.as_bytes()[..SEAL_BYTES]);
        }
    }

    #[test]
    fn a_place_opens_in_its_own_keyspace_only_and_not_once_it_was_changed() {
        for sealer in [sealer(&[0]), sealer(&[300])] {
            let token = sealer.seal_place(KeyspaceId(7), b"a place");
            assert_eq!(sealer.open_place(KeyspaceId(7), &token), Ok(Bytes::from_static(b"a place")));
            assert_eq!(sealer.open_place(KeyspaceId(8), &token), Err(BadToken::Forged));
            for index in 0..token.len() {
                let mut changed = token.to_vec();
                changed[index] ^= 1;
                assert!(sealer.open_place(KeyspaceId(7), &changed.into()).is_err(), "byte {index}");
                assert!(sealer.open_place(KeyspaceId(7), &token.slice(..index)).is_err());
            }
            assert!(
                sealer.open_place(KeyspaceId(7), &sealer.seal(KeyspaceId(7), b"key", &context(2))).is_err()
            );
        }
    }

    #[test]
    fn a_node_that_missed_a_renewal_calls_no_token_forged() {
        let (earlier, later) = (sealer(&[1]), sealer(&[2]));
        for (sealing, opening, expected) in
            [(&later, &earlier, BadToken::UnknownSeal), (&earlier, &later, BadToken::Forged)]
        {
            let token = sealing.seal(KeyspaceId(7), b"key", &context(1));
            assert_eq!(opening.unseal(KeyspaceId(7), b"key", &token).as_ref(), Err(&expected));
            let place = sealing.seal_place(KeyspaceId(7), b"a place");
            assert_eq!(opening.open_place(KeyspaceId(7), &place), Err(expected));
        }
    }

    #[test]
    fn while_a_key_is_replaced_both_open_and_afterwards_only_the_new_one() {
        let opens = |sealer: &Sealer, token: &Bytes| sealer.open(KeyspaceId(7), b"key", token).is_ok();
        let seal = |sealer: &Sealer| sealer.seal(KeyspaceId(7), b"key", &context(1));
        let (before, mut meanwhile) = (sealer(&[0]), sealer(&[1, 0]));
        let former = seal(&before);
        assert!(opens(&meanwhile, &former));
        assert!(
            opens(&before, &seal(&meanwhile)),
            "members that know only the former key are answered in it"
        );
        meanwhile.use_newest();
        let new = seal(&meanwhile);
        assert!(meanwhile.uses_newest() && opens(&meanwhile, &new) && !opens(&before, &new));
        let afterwards = sealer(&[2, 1]);
        assert!(opens(&afterwards, &new) && !opens(&afterwards, &former));
        assert!(!opens(&Sealer::new(&[key(1)], "d"), &new), "of a cluster of another name");
    }

    #[test]
    fn whatever_a_key_has_seen_its_token_is_taken_back() {
        let sealer = sealer(&[u32::MAX]);
        let mut seen = DotSet::new();
        (1..=10_000).for_each(|i| seen.issue(Dot { actor: ActorId(i << 44), counter: u64::MAX >> (i % 60) }));
        let last = Dot { actor: ActorId(10_000 << 44), counter: u64::MAX >> (10_000 % 60) };
        let version = Version {
            content: Content::Tombstone,
            stamp: Stamp::default(),
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
        };
        let state = Siblings::from_parts(seen.clone(), vec![(last, version)]).expect("its dot was seen");
        let context = Context::of(&seen, &KeyState::Causal(state));
        let token = sealer.seal(KeyspaceId(7), b"key", &context);
        assert!(token.len() <= CONTEXT_BYTES_MAX);
        assert_eq!(sealer.open(KeyspaceId(7), b"key", &token), Ok(context.clone()));
        assert!(context.seen.contains(last) && context.seen.within(&seen));
    }

    #[test]
    fn a_token_opens_for_its_own_key_keyspace_and_cluster_only() {
        let other =
            Sealer::new(&[ContextKey::of_secret(b"other"), ContextKey { id: 5, secret: [0; 32] }], "c");
        for sealer in [sealer(&[0]), sealer(&[5])] {
            let token = sealer.seal(KeyspaceId(7), b"key", &context(3));
            let forged = Err(Problem::InvalidContext { forged: true });
            assert_eq!(sealer.open(KeyspaceId(7), b"kez", &token), forged);
            assert_eq!(sealer.open(KeyspaceId(8), b"key", &token), forged);
            assert_eq!(other.open(KeyspaceId(7), b"key", &token), forged);
            for index in 1..token.len() {
                let mut changed = token.to_vec();
                changed[index] ^= 1;
                assert_eq!(sealer.open(KeyspaceId(7), b"key", &changed.into()), forged, "byte {index}");
            }
            for length in 0..token.len() {
                assert!(sealer.open(KeyspaceId(7), b"key", &token.slice(..length)).is_err());
            }
            let long = Bytes::from(vec![FORMAT; CONTEXT_BYTES_MAX + 1]);
            assert!(matches!(sealer.open(KeyspaceId(7), b"key", &long), Err(Problem::TooLarge { .. })));
        }
    }
}
