//! Context tokens, which a client carries from a read or write to its next write. They are opaque, bounded in
//! size, and signed so that they cannot be forged.
//!
//! ```text
//!   version 1           │ flags │ spans: actor 8 B, after, length … │ stamp or creation? │ lineage? │ value hash?
//!                       │ required dot? │ tagged blocks … │ MAC 16 B
//!   version 2 │ key id  │ the same
//! ```
//!
//! The MAC is a keyed BLAKE3 hash of the keyspace, the key and the preceding bytes, so a token is invalid for
//! any other key, keyspace or cluster. Version 1 is used until the cluster has signing keys, and derives its
//! key from the cluster secret. Tokens are not encrypted, because their contents are not secret.

use super::ancestry::lineage::{LINEAGE_SPANS_MAX, LONG_SPANS};
use super::ancestry::seen_requests::SEEN_REQUESTS_MAX;
use super::causal::fill::squeezed;
use super::codec::{put_dot, read_dot};
use super::{
    DotSet, FIRST_ATTEMPTS, KeyState, Kind, Lineage, Parent, SeenMarks, SeenRequests, Shown, Span, Stamp,
};
use crate::base::id::{ActorId, Dot, KeyspaceId, Millis};
use crate::base::wire::{Fields, Malformed, Reader, Writer, take_array, take_varint};
use bytes::{BufMut, Bytes, BytesMut};

/// The maximum number of spans in a token. If a state has more, its tokens omit some (see `fill`).
pub const SPANS_MAX: usize = 2_048;
/// The longest token in bytes. It fits [`SPANS_MAX`] spans of the largest size, so the store accepts every
/// token that it issues.
pub const CONTEXT_BYTES_MAX: usize = 64 << 10;
/// The number of spans at which a context is reported to operators.
pub const SPANS_ALERT: usize = 32;
/// An actor and two varints.
const SPAN_BYTES_MAX: usize = 8 + 10 + 10;
/// The lineage and the tagged blocks together have at most `LINEAGE_SPANS_MAX` spans. The rest of a token has less than
/// 150 bytes.
const _: () =
    assert!((SPANS_MAX + SEEN_REQUESTS_MAX + LINEAGE_SPANS_MAX) * SPAN_BYTES_MAX + 150 <= CONTEXT_BYTES_MAX);
/// The format of tokens signed with the key derived from the cluster secret.
const FORMAT_OF_SECRET: u8 = 1;
/// The format of tokens that name their signing key.
const FORMAT: u8 = 2;
const HAS_STAMP: u8 = 1;
/// Stands in the place of a stamp's logical part, which is never this large, if the time is that of the key's creation.
const CREATION: u64 = 1 << 32;
/// This flag and the two below it are set in keyspaces that keep ancestors. A lattice's lineage
/// holds its [`SeenMarks`].
const HAS_LINEAGE: u8 = 2;
const SHOWS_NOTHING: u8 = 4;
const SHOWS_VALUE: u8 = 8;
/// The key was deleted or had expired.
const SAW_DELETED: u8 = 16;
/// This flag and the next are set only in keyspaces that merge at write.
const MERGES_AT_WRITE: u8 = 32;
const REQUIRES: u8 = 64;
/// The keyspace is atomic. The client libraries read this flag, so it must keep its place.
const ATOMIC: u8 = 128;
/// The tags of the blocks that hold [`Context::shown_early`] and [`Context::saves`]. Lower tags begin a lineage, which
/// is skipped.
const SHOWN_EARLY: u8 = 3;
const SAVES: u8 = 4;
const MAC_BYTES: usize = 16;
/// Inputs to the MAC up to this length are hashed in one call.
const SHORT_BYTES_MAX: usize = 192;

/// What a client has seen of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Context {
    /// The dots seen.
    pub seen: DotSet,
    /// In `lww` keyspaces, the highest timestamp seen, so that a write wins over what its client read.
    pub stamp: Option<Stamp>,
    /// When the key was created, or 0 (see `creation`).
    pub created: Millis,
    /// In keyspaces that keep ancestors, what the client's next write descends from.
    pub parent: Option<Box<Parent>>,
    /// The requests of the newest writes in the lineage of `parent`.
    pub requests: SeenRequests,
    /// In lattice keyspaces, the requests of the latest writes seen.
    pub marks: SeenMarks,
    /// Whether the client saw only deletes and expired values. The dots cannot tell, because a value keeps its
    /// dot when it expires.
    pub saw_deleted: bool,
    /// The version into which the client's last write was merged. Its next read must include that version, but its
    /// next write must not replace it unmerged.
    pub requires: Option<Dot>,
    /// The writes that had not arrived, although the client's document may have their edits.
    pub shown_early: DotSet,
    /// An editor's last save at each earlier coordinator. The version that it `requires` follows them, but a node may
    /// have them without that version.
    pub saves: DotSet,
    /// Whether the keyspace merged at write. It only informs clients.
    pub merges_at_write: bool,
    /// Whether the keyspace is atomic, so that a dot is a revision. It only informs clients.
    pub is_atomic: bool,
}

impl Context {
    /// Returns the context for a client that has seen `seen` of `state`, reduced to at most [`SPANS_MAX`]
    /// spans.
    pub fn of(seen: &DotSet, state: &KeyState) -> Context {
        let seen = squeezed(seen, state.live_dots().into_iter(), SPANS_MAX);
        let stamp = (state.kind() == Kind::Lww).then(|| state.stamp());
        Context { seen, stamp, is_atomic: state.kind() == Kind::Atomic, ..Context::default() }
    }

    /// Returns the context for a client that has seen all of `state` at the wall-clock time `now`. `shown`
    /// identifies the value that it was given, and is `None` if the keyspace keeps no ancestors.
    pub(crate) fn of_state(state: &KeyState, now: Millis, shown: Option<Shown>) -> Context {
        let (mut seen, mut shown_early) = (state.seen(), DotSet::new());
        let parent = match (state, shown) {
            (KeyState::Causal(siblings), Some(shown)) if !state.is_unwritten() => {
                // The client may later replace a version with a write whose lineage is another, as after a merge or
                // in a new era. That write must also replace the versions that this one would have hidden.
                seen.join(&siblings.awaited());
                siblings.logged_dots().for_each(|dots| seen.join(dots));
                let mut lineage = Lineage::of_siblings(siblings);
                shown_early = if shown == Shown::Unknown && siblings.len() > 1 && siblings.has_edit_log() {
                    // A sibling that was stored as it was sent shows these edits, so its resolution may have them too.
                    siblings.edit_log(now).awaited().minus(&seen)
                } else {
                    siblings.missing_writes(&seen, now).0
                };
                if !shown_early.is_empty() {
                    lineage = lineage.with_few_dots();
                }
                Some(Box::new(Parent { lineage, shown }))
            }
            _ => None,
        };
        let saw_deleted = !state.is_unwritten() && !state.is_live(now);
        let marks = match state {
            KeyState::Lattice(fragments) => fragments.seen_marks(&seen, None, now),
            _ => SeenMarks::default(),
        };
        let requests = state.seen_requests(parent.as_deref(), &seen);
        Context {
            created: state.created(now),
            parent,
            requests,
            marks,
            saw_deleted,
            shown_early,
            ..Context::of(&seen, state)
        }
    }

    /// Returns whether a token identifies one value, which a put may then send as its base. The token is not
    /// verified.
    pub fn names_value(token: &Bytes) -> bool {
        has_flag(token, SHOWS_VALUE)
    }

    /// Returns whether a token comes from a keyspace that merges at write. The token is not verified.
    pub fn is_of_merging_keyspace(token: &Bytes) -> bool {
        has_flag(token, MERGES_AT_WRITE)
    }

    /// Returns whether a token comes from an atomic keyspace. The token is not verified.
    pub fn is_of_atomic_keyspace(token: &Bytes) -> bool {
        has_flag(token, ATOMIC)
    }

    /// Returns whether a token covers all versions of a causal state, or `None` if it is malformed. The token is not
    /// verified.
    pub fn covers_all(token: &Bytes, state: &KeyState) -> Option<bool> {
        let KeyState::Causal(siblings) = state else { return None };
        let seen = Context::unverified(token)?.seen;
        Some(siblings.inputs().all(|entry| siblings.is_seen_in(&seen, entry)))
    }

    /// Decodes a token without verifying it.
    pub(crate) fn unverified(token: &Bytes) -> Option<Context> {
        let mut reader = Reader::new(token.slice(..token.len().checked_sub(MAC_BYTES)?));
        read_key_id(&mut reader).ok()?;
        read_context(reader).ok()
    }

    /// Returns the writes that a state must have seen to be as new as what the client knows.
    pub fn required(&self) -> DotSet {
        let mut required = self.seen.clone();
        if let Some(dot) = self.requires {
            required.join(&DotSet::only(dot));
        }
        // An editor's lineage lists the writes that its last coordinator lacked.
        if let Some(parent) = self.parent.as_ref().filter(|parent| parent.lineage.follows_merge()) {
            required.join(&parent.lineage.dots);
        }
        required
    }

    /// Returns the writes whose edits the client's value has.
    pub(crate) fn edits(&self) -> DotSet {
        self.required().without(&[FIRST_ATTEMPTS])
    }

    /// Returns whether `state` contains or supersedes everything in this context.
    pub(crate) fn is_within(&self, state: &KeyState) -> bool {
        let known = match state {
            KeyState::Lww(register) => return self.stamp.unwrap_or_default() <= register.stamp(),
            _ if self.seen.is_empty() => return true,
            KeyState::Causal(siblings) => siblings.seen_or_inherited(),
            KeyState::Lattice(_) | KeyState::Atomic(_) => state.seen(),
        };
        // The dots of first attempts stand for nothing that the client saw, and GC may have retired them.
        self.seen.without(&[FIRST_ATTEMPTS]).within(&known)
    }

    /// Returns whether the key had no value when the client saw it.
    pub fn saw_no_value(&self) -> bool {
        self.saw_deleted || (self.is_empty() && self.requires.is_none())
    }

    /// Returns whether the context is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.seen.is_empty() && self.stamp.unwrap_or_default() == Stamp::default()
    }
}

fn has_flag(token: &Bytes, flag: u8) -> bool {
    let mut reader = Reader::new(token.clone());
    read_key_id(&mut reader).and_then(|_| reader.u8("context flags")).is_ok_and(|flags| flags & flag != 0)
}

/// Why a token was rejected.
#[derive(Debug, PartialEq)]
pub(crate) enum BadToken {
    TooLong,
    Malformed,
    Forged,
    /// The token names a newer signing key than this node has, so the node may have missed a key rotation.
    UnknownKey,
}

/// Signs and verifies the context and page tokens of one cluster.
#[derive(Clone)]
pub struct TokenSigner {
    /// The signing keys and their ids, newest first.
    keys: Vec<(u32, [u8; 32])>,
    /// The index of the key that signs new tokens.
    used: usize,
}

impl TokenSigner {
    /// Creates a signer from keys and their ids, newest first. It starts by signing with the oldest.
    pub(crate) fn with_keys(keys: Vec<(u32, [u8; 32])>) -> TokenSigner {
        assert!(!keys.is_empty(), "a signer needs at least one key");
        TokenSigner { used: keys.len() - 1, keys }
    }

    /// Switches to the keys of `other`, if they differ.
    pub(crate) fn follow(&mut self, other: TokenSigner) {
        if self.keys != other.keys {
            *self = other;
        }
    }

    /// Returns whether new tokens are signed with the newest key.
    pub(crate) fn uses_newest(&self) -> bool {
        self.used == 0
    }

    /// Starts signing with the newest key. Call this once all members can verify it.
    pub(crate) fn use_newest(&mut self) {
        self.used = 0;
    }

    /// Returns the signed token for a context of this key.
    pub fn sign(&self, keyspace: KeyspaceId, key: &[u8], context: &Context) -> Bytes {
        assert!(context.seen.spans().len() <= SPANS_MAX, "every issued token must be accepted back");
        let mut token = BytesMut::with_capacity(3 + context.seen.spans().len() * 14 + 12 + MAC_BYTES);
        self.key().append_with(&mut token, (keyspace, key), context, |token| {
            if context.requests.is_empty() {
                put_dots(token, &context.seen);
            } else {
                put_dots(token, &context.requests.added_to(&context.seen));
            }
        });
        token.freeze()
    }

    /// Returns the current signing key.
    pub(crate) fn key(&self) -> SigningKey {
        let (id, secret) = self.keys[self.used];
        SigningKey { id, secret }
    }

    /// Verifies a token for this key and decodes its context.
    pub(crate) fn verify_and_decode(
        &self,
        keyspace: KeyspaceId,
        key: &[u8],
        token: &Bytes,
    ) -> Result<Context, BadToken> {
        if token.len() > CONTEXT_BYTES_MAX {
            return Err(BadToken::TooLong);
        }
        let malformed = |_| BadToken::Malformed;
        let end = token.len().checked_sub(MAC_BYTES).ok_or(Malformed("context")).map_err(malformed)?;
        let body = token.slice(..end);
        let mut reader = Reader::new(body);
        let id = read_key_id(&mut reader).map_err(malformed)?;
        self.check_mac(id, keyspace, key, token)?;
        read_context(reader).map_err(malformed)
    }

    /// Checks a token's MAC against the signing key with this id.
    fn check_mac(&self, id: u64, keyspace: KeyspaceId, key: &[u8], token: &[u8]) -> Result<(), BadToken> {
        let (body, signature) = token.split_last_chunk().ok_or(BadToken::Malformed)?;
        match self.keys.iter().find(|(known, _)| u64::from(*known) == id) {
            // blake3::Hash compares in constant time; pad both to its length.
            Some((_, signing_key)) if padded(mac(signing_key, keyspace, key, body)) == padded(*signature) => {
                Ok(())
            }
            None if id > u64::from(self.keys[0].0) => Err(BadToken::UnknownKey),
            // A token signed with a retired key is treated as forged. Its client must read again.
            _ => Err(BadToken::Forged),
        }
    }

    /// Returns a signed page token for a storage key in a keyspace.
    pub(crate) fn sign_page_token(&self, keyspace: KeyspaceId, place: &[u8]) -> Bytes {
        let (id, signing_key) = &self.keys[self.used];
        let mut token = BytesMut::with_capacity(5 + place.len() + MAC_BYTES);
        token.varint(u64::from(*id));
        token.put_slice(place);
        // No context has an empty key, so a page token cannot pass for a context token.
        let mac = mac(signing_key, keyspace, &[], &token);
        token.put_slice(&mac);
        token.freeze()
    }

    /// Verifies a page token for this keyspace and returns its storage key.
    pub(crate) fn verify_page_token(&self, keyspace: KeyspaceId, token: &Bytes) -> Result<Bytes, BadToken> {
        let (id, place) = TokenSigner::split_page_token(token).ok_or(BadToken::Malformed)?;
        self.check_mac(id, keyspace, &[], token)?;
        Ok(place)
    }

    /// Returns the id of a page token's signing key, and its contents. The token is not verified.
    pub(crate) fn split_page_token(token: &Bytes) -> Option<(u64, Bytes)> {
        let body = token.slice(..token.len().checked_sub(MAC_BYTES)?);
        let mut reader = Reader::new(body.clone());
        let id = reader.varint("place key").ok()?;
        Some((id, body.slice(body.len() - reader.remaining()..)))
    }
}

/// One key of a [`TokenSigner`]. It signs tokens but does not verify them.
#[derive(Clone, PartialEq)]
pub(crate) struct SigningKey {
    id: u32,
    secret: [u8; 32],
}

impl std::fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl SigningKey {
    /// Appends a signed context token for this key, with these times and the dots that `put_seen` writes.
    #[inline(always)]
    pub(crate) fn append(
        &self,
        tokens: &mut BytesMut,
        keyspace: KeyspaceId,
        key: &[u8],
        (stamp, created): (Option<Stamp>, Millis),
        put_seen: impl FnOnce(&mut BytesMut),
    ) {
        self.append_with(
            tokens,
            (keyspace, key),
            &Context { stamp, created, ..Context::default() },
            put_seen,
        );
    }

    #[inline(always)]
    fn append_with(
        &self,
        tokens: &mut BytesMut,
        (keyspace, key): (KeyspaceId, &[u8]),
        context: &Context,
        put_seen: impl FnOnce(&mut BytesMut),
    ) {
        let marks =
            context.marks.to_lineage(&context.seen).map(|lineage| Parent { lineage, shown: Shown::Unknown });
        let parent = context.parent.as_deref().or(marks.as_ref());
        let time = match context.stamp {
            Some(stamp) => Some((stamp.millis, u64::from(stamp.logical))),
            None => (context.created > Millis(0)).then_some((context.created.0, CREATION)),
        };
        let (begin, SigningKey { id, secret }) = (tokens.len(), self);
        tokens.extend_from_slice(&[if *id == 0 { FORMAT_OF_SECRET } else { FORMAT }]);
        if *id != 0 {
            tokens.varint(u64::from(*id));
        }
        let mut flags = match parent.map(|parent| parent.shown) {
            None => 0,
            Some(Shown::Unknown) => HAS_LINEAGE,
            Some(Shown::Nothing) => HAS_LINEAGE | SHOWS_NOTHING,
            Some(Shown::Value(_)) => HAS_LINEAGE | SHOWS_VALUE,
        };
        if time.is_some() {
            flags |= HAS_STAMP;
        }
        if context.merges_at_write {
            flags |= MERGES_AT_WRITE;
        }
        if context.is_atomic {
            flags |= ATOMIC;
        }
        if context.requires.is_some() {
            flags |= REQUIRES;
        }
        if context.saw_deleted {
            flags |= SAW_DELETED;
        }
        tokens.extend_from_slice(&[flags]);
        put_seen(tokens);
        if let Some((millis, logical)) = time {
            tokens.varint(millis);
            tokens.varint(logical);
        }
        if let Some(Parent { lineage, shown }) = parent {
            lineage.put(tokens);
            if let Shown::Value(hash) = shown {
                tokens.extend_from_slice(hash);
            }
        }
        if let Some(dot) = context.requires {
            put_dot(tokens, dot);
        }
        for (tag, dots) in [(SHOWN_EARLY, &context.shown_early), (SAVES, &context.saves)] {
            if !dots.is_empty() {
                tokens.extend_from_slice(&[tag]);
                put_dots(tokens, &squeezed(dots, std::iter::empty(), LONG_SPANS));
            }
        }
        let mac = mac(secret, keyspace, key, &tokens[begin..]);
        tokens.extend_from_slice(&mac);
    }
}

fn mac(signing_key: &[u8; 32], keyspace: KeyspaceId, key: &[u8], body: &[u8]) -> [u8; MAC_BYTES] {
    let parts = [&keyspace.0.to_be_bytes()[..], &(key.len() as u64).to_be_bytes(), key, body];
    // A hasher takes longer to set up than a short input takes to hash.
    let hash = if 12 + key.len() + body.len() <= SHORT_BYTES_MAX {
        let mut whole = Fields::<SHORT_BYTES_MAX>::new();
        parts.iter().for_each(|part| whole.slice(part));
        blake3::keyed_hash(signing_key, whole.as_slice())
    } else {
        let mut hasher = blake3::Hasher::new_keyed(signing_key);
        parts.iter().fold(&mut hasher, |hasher, part| hasher.update(part)).finalize()
    };
    std::array::from_fn(|at| hash.as_bytes()[at])
}

fn padded(mac: [u8; MAC_BYTES]) -> blake3::Hash {
    let mut bytes = [0; 32];
    bytes[..MAC_BYTES].copy_from_slice(&mac);
    blake3::Hash::from_bytes(bytes)
}

/// Reads the id of the key that signed a token.
fn read_key_id(reader: &mut Reader) -> Result<u64, Malformed> {
    match reader.u8("context format")? {
        FORMAT_OF_SECRET => Ok(0),
        FORMAT => reader.varint("context key"),
        _ => Err(Malformed("context format")),
    }
}

/// Reads the part of a token that follows the key id.
fn read_context(mut reader: Reader) -> Result<Context, Malformed> {
    let flags = reader.u8("context flags")?;
    let mut seen = read_dots(&mut reader)?;
    let requests = SeenRequests::take(&mut seen);
    let (mut stamp, mut created) = (None, Millis(0));
    if flags & HAS_STAMP != 0 {
        match (reader.varint("stamp")?, reader.varint("stamp")?) {
            (millis, CREATION) => created = Millis(millis),
            (millis, logical) => {
                stamp = Some(Stamp { millis, logical: logical.try_into().map_err(|_| Malformed("stamp"))? })
            }
        }
    }
    let mut lineage = if flags & HAS_LINEAGE != 0 { Some(Lineage::read(&mut reader)?) } else { None };
    let shown = match flags & (SHOWS_NOTHING | SHOWS_VALUE) {
        0 => Shown::Unknown,
        SHOWS_NOTHING => Shown::Nothing,
        _ => Shown::Value(reader.array("value hash")?),
    };
    let requires = if flags & REQUIRES != 0 { Some(read_dot(&mut reader)?) } else { None };
    let (mut shown_early, mut saves) = (DotSet::new(), DotSet::new());
    while reader.remaining() > 0 {
        match reader.u8("context block")? {
            SHOWN_EARLY => shown_early = read_dots(&mut reader)?,
            SAVES => saves = read_dots(&mut reader)?,
            era_tag => drop(Lineage::read_after_tag(era_tag, &mut reader)?),
        }
    }
    reader.end("context")?;
    let marks = SeenMarks::take(&mut lineage, &seen)?;
    let parent = lineage.map(|lineage| Box::new(Parent { lineage, shown }));
    let merges_at_write = flags & MERGES_AT_WRITE != 0;
    Ok(Context {
        seen,
        stamp,
        created,
        parent,
        requests,
        marks,
        saw_deleted: flags & SAW_DELETED != 0,
        requires,
        shown_early,
        saves,
        merges_at_write,
        is_atomic: flags & ATOMIC != 0,
    })
}

/// Encodes a set of dots. States use the same encoding.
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
    use crate::base::id::Dot;
    use crate::model::catalog::ContextKey;
    use crate::model::request::Problem;
    use crate::model::version::{Content, Siblings, Version};

    fn context(actors: u64) -> Context {
        let mut seen = DotSet::new();
        (1..=actors).for_each(|i| seen.issue(Dot { actor: ActorId((i << 40) | 7), counter: i * 1000 }));
        Context { seen, stamp: Some(Stamp { millis: 1_790_000_000_000, logical: 3 }), ..Context::default() }
    }

    fn key(id: u32) -> ContextKey {
        if id == 0 { ContextKey::of_secret(b"secret") } else { ContextKey { id, secret: [id as u8; 32] } }
    }

    /// Returns a signer with these keys.
    fn token_signer(ids: &[u32]) -> TokenSigner {
        TokenSigner::new(&ids.iter().map(|id| key(*id)).collect::<Vec<_>>(), "c")
    }

    #[test]
    fn a_token_comes_back_and_is_short() {
        for (token_signer, actors) in
            [[0], [300]].iter().flat_map(|ids| [0, 1, 3, 31].map(|n| (token_signer(ids), n)))
        {
            let token = token_signer.sign(KeyspaceId(7), b"key", &context(actors));
            assert_eq!(token_signer.open(KeyspaceId(7), b"key", &token), Ok(context(actors)));
            assert!(actors > 3 || token.len() < 128, "{}", token.len());
            assert!(token.len() < 512);
        }
    }

    #[test]
    fn a_mac_is_the_same_whether_its_input_is_hashed_whole_or_in_parts() {
        for length in 0..2 * SHORT_BYTES_MAX {
            let key = vec![7; length];
            let whole = [&[0, 0, 0, 9][..], &(length as u64).to_be_bytes(), &key, b"body"].concat();
            let expected = blake3::keyed_hash(&[3; 32], &whole);
            assert_eq!(mac(&[3; 32], KeyspaceId(9), &key, b"body"), expected.as_bytes()[..MAC_BYTES]);
        }
    }

    #[test]
    fn a_page_token_is_valid_only_unchanged_and_in_its_own_keyspace() {
        for token_signer in [token_signer(&[0]), token_signer(&[300])] {
            let token = token_signer.sign_page_token(KeyspaceId(7), b"a place");
            assert_eq!(
                token_signer.verify_page_token(KeyspaceId(7), &token),
                Ok(Bytes::from_static(b"a place"))
            );
            assert_eq!(token_signer.verify_page_token(KeyspaceId(8), &token), Err(BadToken::Forged));
            for index in 0..token.len() {
                let mut changed = token.to_vec();
                changed[index] ^= 1;
                assert!(
                    token_signer.verify_page_token(KeyspaceId(7), &changed.into()).is_err(),
                    "byte {index}"
                );
                assert!(token_signer.verify_page_token(KeyspaceId(7), &token.slice(..index)).is_err());
            }
            assert!(
                token_signer
                    .verify_page_token(KeyspaceId(7), &token_signer.sign(KeyspaceId(7), b"key", &context(2)))
                    .is_err()
            );
        }
    }

    #[test]
    fn a_node_that_missed_a_renewal_calls_no_token_forged() {
        let (earlier, later) = (token_signer(&[1]), token_signer(&[2]));
        for (signer, verifier, expected) in
            [(&later, &earlier, BadToken::UnknownKey), (&earlier, &later, BadToken::Forged)]
        {
            let token = signer.sign(KeyspaceId(7), b"key", &context(1));
            assert_eq!(verifier.verify_and_decode(KeyspaceId(7), b"key", &token).as_ref(), Err(&expected));
            let place = signer.sign_page_token(KeyspaceId(7), b"a place");
            assert_eq!(verifier.verify_page_token(KeyspaceId(7), &place), Err(expected));
        }
    }

    #[test]
    fn while_a_key_is_replaced_both_open_and_afterwards_only_the_new_one() {
        let opens = |token_signer: &TokenSigner, token: &Bytes| {
            token_signer.open(KeyspaceId(7), b"key", token).is_ok()
        };
        let sign = |token_signer: &TokenSigner| token_signer.sign(KeyspaceId(7), b"key", &context(1));
        let (before, mut meanwhile) = (token_signer(&[0]), token_signer(&[1, 0]));
        let former = sign(&before);
        assert!(opens(&meanwhile, &former));
        assert!(
            opens(&before, &sign(&meanwhile)),
            "tokens are signed with the former key until all members know the new one"
        );
        meanwhile.use_newest();
        let new = sign(&meanwhile);
        assert!(meanwhile.uses_newest() && opens(&meanwhile, &new) && !opens(&before, &new));
        let afterwards = token_signer(&[2, 1]);
        assert!(opens(&afterwards, &new) && !opens(&afterwards, &former));
        assert!(!opens(&TokenSigner::new(&[key(1)], "d"), &new), "of a cluster of another name");
    }

    #[test]
    fn whatever_a_key_has_seen_its_token_is_taken_back() {
        let token_signer = token_signer(&[u32::MAX]);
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
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        let state = Siblings::from_parts(seen.clone(), vec![(last, version)]).expect("its dot was seen");
        let context = Context::of(&seen, &KeyState::Causal(state));
        let token = token_signer.sign(KeyspaceId(7), b"key", &context);
        assert!(token.len() <= CONTEXT_BYTES_MAX);
        assert_eq!(token_signer.open(KeyspaceId(7), b"key", &token), Ok(context.clone()));
        assert!(context.seen.contains(last) && context.seen.within(&seen));
    }

    #[test]
    fn a_token_opens_for_its_own_key_keyspace_and_cluster_only() {
        let other =
            TokenSigner::new(&[ContextKey::of_secret(b"other"), ContextKey { id: 5, secret: [0; 32] }], "c");
        for token_signer in [token_signer(&[0]), token_signer(&[5])] {
            let token = token_signer.sign(KeyspaceId(7), b"key", &context(3));
            let forged = Err(Problem::InvalidContext { forged: true });
            assert_eq!(token_signer.open(KeyspaceId(7), b"kez", &token), forged);
            assert_eq!(token_signer.open(KeyspaceId(8), b"key", &token), forged);
            assert_eq!(other.open(KeyspaceId(7), b"key", &token), forged);
            for index in 1..token.len() {
                let mut changed = token.to_vec();
                changed[index] ^= 1;
                assert_eq!(token_signer.open(KeyspaceId(7), b"key", &changed.into()), forged, "byte {index}");
            }
            for length in 0..token.len() {
                assert!(token_signer.open(KeyspaceId(7), b"key", &token.slice(..length)).is_err());
            }
            let long = Bytes::from(vec![FORMAT; CONTEXT_BYTES_MAX + 1]);
            assert!(matches!(token_signer.open(KeyspaceId(7), b"key", &long), Err(Problem::TooLarge { .. })));
        }
    }
}
