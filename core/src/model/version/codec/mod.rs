//! Encodes a state as a record. On disk the head and body are separate; between nodes they share one buffer.
//!
//! ```text
//!   head  format 1 │ kind │ Paxos state? │ …        causal context and metadata, no values
//!     causal   dots seen │ count │ per sibling: dot, version-head, created?, tagged fields? │ requests done?
//!     lww      0 or 1 │ dot, version-head
//!     lattice  epoch │ dots removed │ stamp │ attempts? │ count │ per fragment: claim, hollow dots,
//!              validation status, expires at?, length, value digest
//!     atomic   promised ballot │ accepted ballot │ as for lww │ history
//!   version-head  flags │ stamp │ length or "as sibling i" │ value digest │ type? │ request? │ receipt?
//!                 │ expires at? │ requests in the lineage? │ lineage? │ length and digest of the past?
//!   requests done  count │ per request of a replaced version: stamp, dot, request
//!   body  the values one after another, each followed by its version's past or the body of its edit log
//! ```
//!
//! The causal context can therefore be read without the values. Identical siblings share one copy of their
//! value and keep all their dots (R1). Input from a disk or peer is untrusted. Compression and checksums are
//! left to storage.

use super::causal::done::{DONE_MAX, Done, DoneSet};
use super::context::{put_dots, read_dots, read_stamp, take_stamp};
use super::{
    Acceptor, Ancestry, Consensus, Content, Digest, DotSet, Fragment, Fragments, KeyState, Kind, Lineage,
    Receipt, Register, RequestMark, Requests, Siblings, Stamp, ValidationStatus, Version,
};
use crate::base::id::{ActorId, Dot, Millis, PluginHash};
use crate::base::record::Record;
use crate::base::wire::{Fields, Malformed, Reader, VARINT_BYTES_MAX, Writer, take_array, take_varint};

use bytes::{BufMut, Bytes, BytesMut};

mod acceptor;
mod attempts;
mod consensus;
mod lone;
mod reuse;
mod tagged;

pub(crate) use acceptor::{put_ballot, read_ballot};
pub(crate) use lone::Lone;
pub(crate) use reuse::reuse;

const FORMAT: u8 = 1;
const CAUSAL: u8 = 1;
const LWW: u8 = 2;
/// An older format, whose fragments have no hollow dots or validation status. It is read but never written.
const OLD_LATTICE: u8 = 3;
const LATTICE: u8 = 4;
const ATOMIC: u8 = 5;
/// A lattice in which a fragment has a deadline.
const EXPIRING_LATTICE: u8 = 6;
/// A lattice that remembers attempts. Its fragments may have deadlines.
const LATTICE_WITH_ATTEMPTS: u8 = 7;
/// A causal state whose siblings each say when the key was created.
const CAUSAL_WITH_CREATION: u8 = 8;
/// Like `CAUSAL_WITH_CREATION`, and each sibling ends with a block of tagged fields.
const CAUSAL_WITH_TAGS: u8 = 9;
/// Added to the kind of a causal or `lww` state that begins with the Paxos state of its checked writes.
const WITH_CONSENSUS: u8 = 64;

const TOMBSTONE: u8 = 1;
const SHARED: u8 = 2;
const TYPED: u8 = 4;
const REQUESTED: u8 = 8;
const RECEIPT: u8 = 16;
const EXPIRES: u8 = 32;
const LINEAGE: u8 = 64;
/// Only together with `LINEAGE`.
const PAST: u8 = 128;
/// Announces a list of requests before a lineage, which never begins with this byte.
const LISTS_REQUESTS: u8 = 128;

const UNVALIDATED: u8 = 0;
const VALID: u8 = 1;
const QUARANTINED: u8 = 2;

/// The size of a value's digest in the head, which is a truncated BLAKE3 hash. The scrub compares these
/// digests (R10).
const VALUE_DIGEST_BYTES: usize = 16;

/// The typical encoded size of a completed request.
const DONE_BYTES: usize = 36;
/// The maximum encoded size of a completed request: stamp, dot and mark.
const DONE_BYTES_MAX: usize = 2 * VARINT_BYTES_MAX + 8 + VARINT_BYTES_MAX + 16;

/// Encodes a state as a record.
pub fn record(state: &KeyState) -> Record {
    let done = if let KeyState::Causal(siblings) = state { siblings.done().iter().len() } else { 0 };
    let mut head = BytesMut::with_capacity(128 + done * DONE_BYTES);
    let mut values: Vec<Bytes> = Vec::new();
    head.put_u8(FORMAT);
    let put_kind = |head: &mut BytesMut, values: &mut Vec<Bytes>, kind: u8| match state.consensus() {
        Some(consensus) => {
            head.put_u8(kind + WITH_CONSENSUS);
            consensus::put(head, values, consensus);
        }
        None => head.put_u8(kind),
    };
    match state {
        KeyState::Causal(siblings) => {
            let kind_of = |(_, version): &(Dot, Version)| match version {
                Version { log: Some(_), .. } => CAUSAL_WITH_TAGS,
                Version { created: Millis(1..), .. } => CAUSAL_WITH_CREATION,
                _ => CAUSAL,
            };
            let kind = siblings.iter().map(kind_of).max().unwrap_or(CAUSAL);
            put_kind(&mut head, &mut values, kind);
            put_dots(&mut head, siblings.seen());
            head.varint(siblings.len() as u64);
            for ((dot, version), (place, first)) in
                siblings.iter().zip(siblings.firsts().into_iter().enumerate())
            {
                let shared = (first < place).then_some(first);
                put_version(&mut head, &mut values, *dot, version, shared);
                if kind != CAUSAL {
                    head.varint(version.created.0);
                }
                if kind == CAUSAL_WITH_TAGS {
                    tagged::put(&mut head, &mut values, version);
                }
            }
            put_done(&mut head, siblings.done());
        }
        KeyState::Lww(register) => {
            put_kind(&mut head, &mut values, LWW);
            put_register(&mut head, &mut values, register);
        }
        KeyState::Atomic(state) => {
            head.put_u8(ATOMIC);
            put_ballot(&mut head, state.promised);
            put_ballot(&mut head, state.accepted);
            put_register(&mut head, &mut values, &state.register);
            acceptor::put_history(&mut head, &state.history, false);
        }
        KeyState::Lattice(fragments) => {
            let kind = if !fragments.attempts().is_empty() {
                LATTICE_WITH_ATTEMPTS
            } else if fragments.has_expiry() {
                EXPIRING_LATTICE
            } else {
                LATTICE
            };
            head.put_u8(kind);
            head.varint(fragments.epoch);
            put_dots(&mut head, &fragments.removed);
            put_stamp(&mut head, fragments.stamp);
            if kind == LATTICE_WITH_ATTEMPTS {
                attempts::put_attempts(&mut head, fragments.attempts());
            }
            head.varint(fragments.len() as u64);
            for fragment in fragments.iter() {
                put_dots(&mut head, &fragment.claim);
                put_dots(&mut head, &fragment.hollow);
                put_validation_status(&mut head, &fragment.validation_status);
                if kind != LATTICE {
                    head.varint(fragment.expires_at.map_or(0, |at| at.0));
                }
                put_value(&mut head, &mut values, &fragment.value);
            }
        }
    }
    let body = match values.len() {
        0 => Bytes::new(),
        // One value, the usual case, is not copied.
        1 => values.remove(0),
        _ => {
            let mut body = BytesMut::with_capacity(values.iter().map(Bytes::len).sum());
            values.iter().for_each(|value| body.put_slice(value));
            body.freeze()
        }
    };
    Record { head: head.freeze(), body }
}

/// Decodes a record from a disk or peer.
pub fn state(record: &Record) -> Result<KeyState, Malformed> {
    let mut values = Values::Of(Reader::new(record.body.clone()));
    let state = read_state(&record.head, &mut values)?;
    if let Values::Of(body) = values {
        body.end("state body")?;
    }
    Ok(state)
}

/// Decodes an open proposal, which is a state with a closed Paxos state of its own.
pub fn proposal_in(record: &Record) -> Result<KeyState, Malformed> {
    let proposal = state(record)?;
    let is_closed = proposal.consensus().is_some_and(|consensus| consensus.proposal.is_none());
    if is_closed { Ok(proposal) } else { Err(Malformed("proposal")) }
}

/// Decodes only a record's head. All values are empty, but the rest of the state, and so its digest, is
/// unchanged.
pub fn outline(head: &Bytes) -> Result<KeyState, Malformed> {
    outline_with_size(head).map(|(state, _)| state)
}

/// Like [`outline`], but also returns the size of the record's body.
pub fn outline_with_size(head: &Bytes) -> Result<(KeyState, usize), Malformed> {
    let mut body_bytes = 0;
    let state = read_state(head, &mut Values::Empty(&mut body_bytes))?;
    Ok((state, body_bytes))
}

/// Returns the total size of the values in the join of two records, using only their heads.
pub fn joined_bytes(mine: &Bytes, theirs: &Bytes) -> Result<u64, Malformed> {
    let mut joined = sized(mine)?;
    let _ = joined.sync(&sized(theirs)?);
    Ok(sized_bytes(&joined))
}

/// Decodes only a record's head, replacing each value with a stub that holds its size. See [`sized_bytes`].
pub fn sized(head: &Bytes) -> Result<KeyState, Malformed> {
    read_state(head, &mut Values::Sizes)
}

/// Returns the total size of the values of a state from [`sized`]. Identical siblings count once.
pub fn sized_bytes(state: &KeyState) -> u64 {
    let size = |stub: &Bytes| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&stub[..8]);
        u64::from_be_bytes(bytes)
    };
    match state {
        KeyState::Causal(siblings) => {
            let values: std::collections::BTreeSet<&Bytes> =
                siblings.iter().filter_map(|(_, version)| version.content.value()).collect();
            let pasts = siblings
                .iter()
                .map(|(_, version)| version.log.as_ref().map_or(version.past(), |log| &log.body));
            let pasts = pasts.filter(|past| !past.is_empty());
            values.into_iter().chain(pasts).map(size).sum()
        }
        KeyState::Lww(register) | KeyState::Atomic(Acceptor { register, .. }) => {
            register.winner.iter().filter_map(|(_, version)| version.content.value()).map(size).sum()
        }
        KeyState::Lattice(fragments) => fragments.iter().map(|fragment| size(&fragment.value)).sum(),
    }
}

/// The source of values while decoding a head.
enum Values<'a> {
    Of(Reader),
    /// Values are empty, and their lengths are summed.
    Empty(&'a mut usize),
    /// Each value is a stub of its length and digest.
    Sizes,
}

impl Values<'_> {
    /// Returns the next bytes of the body, or none if only the head is decoded.
    fn take(&mut self, length: usize) -> Result<Bytes, Malformed> {
        match self {
            Values::Of(body) => return body.take(length, "value"),
            Values::Empty(body_bytes) => **body_bytes = body_bytes.saturating_add(length),
            Values::Sizes => {}
        }
        Ok(Bytes::new())
    }
}

/// Returns whether a record's values match the digests in its head.
pub fn is_sound(record: &Record) -> bool {
    let Ok(state) = state(record) else { return false };
    if state
        .open_proposal()
        .is_some_and(|proposal| !proposal_in(proposal).is_ok_and(|it| self::record(&it) == *proposal))
    {
        return false;
    }
    let head = self::record(&state).head;
    // A head in the old format re-encodes to different bytes, but with the same value lengths and digests.
    head == record.head || (record.head[1] == OLD_LATTICE && sized(&head) == sized(&record.head))
}

/// Returns a digest of a record's values and their metadata, using only its head.
///
/// Returns `None` if correct replicas may store the same state differently. That is the case for expiring
/// values, which each replica drops by its own clock, and for lattices that are not fully joined.
pub fn content_digest(head: &Bytes) -> Result<Option<Digest>, Malformed> {
    let state = outline(head)?;
    let comparable = match &state {
        KeyState::Causal(siblings) => siblings.iter().all(|(_, version)| version.expires_at.is_none()),
        KeyState::Lww(register) => register.winner.iter().all(|(_, version)| version.expires_at.is_none()),
        KeyState::Lattice(fragments) => fragments.len() == 1 && fragments.unjoined().next().is_none(),
        KeyState::Atomic(_) => true,
    };
    if !comparable {
        return Ok(None);
    }
    let said = match &state {
        // Use only the value's digest, which comes last. The rest is in the causal digest, or is a timestamp
        // that depends on the merge order.
        KeyState::Lattice(_) => &head[head.len() - VALUE_DIGEST_BYTES..],
        // Exclude the completed requests, which depend on the replaced versions that a replica happened to
        // see.
        KeyState::Causal(siblings) => {
            let mut done = BytesMut::new();
            put_done(&mut done, siblings.done());
            &head[..head.len() - done.len()]
        }
        KeyState::Lww(_) | KeyState::Atomic(_) => &head[..],
    };
    let mut digest = [0; 16];
    digest.copy_from_slice(&blake3::hash(said).as_bytes()[..16]);
    Ok(Some(Digest(digest)))
}

fn read_state(head: &Bytes, values: &mut Values) -> Result<KeyState, Malformed> {
    let mut head = Reader::new(head.clone());
    if head.u8("state format")? != FORMAT {
        return Err(Malformed("state: its format is unknown to this release"));
    }
    let (kind, has_consensus) = split_kind(head.u8("state kind")?);
    let consensus = if has_consensus { Some(consensus::read(&mut head, values)?) } else { None };
    let state = match kind {
        kind @ (CAUSAL | CAUSAL_WITH_CREATION | CAUSAL_WITH_TAGS) => {
            let seen = read_dots(&mut head)?;
            let count = head.count(12, "siblings")?;
            let mut versions: Vec<(Dot, Version)> = Vec::with_capacity(count);
            for _ in 0..count {
                let (dot, mut version) = read_version(&mut head, values, &versions)?;
                if kind != CAUSAL {
                    version.created = Millis(head.varint("creation")?);
                }
                if kind == CAUSAL_WITH_TAGS {
                    tagged::read(&mut head, values, &mut version)?;
                }
                versions.push((dot, version));
            }
            let siblings = Siblings::from_parts(seen, versions).ok_or(Malformed("sibling order"))?;
            KeyState::Causal(siblings.with_done(read_done(&mut head)?))
        }
        LWW => KeyState::Lww(read_register(&mut head, values)?),
        ATOMIC => {
            let (promised, accepted) = (read_ballot(&mut head)?, read_ballot(&mut head)?);
            if promised < accepted {
                return Err(Malformed("order of ballots"));
            }
            let register = read_register(&mut head, values)?;
            KeyState::Atomic(Acceptor {
                promised,
                accepted,
                register,
                history: Box::new(acceptor::read_history(&mut head, false)?),
            })
        }
        kind @ (LATTICE | OLD_LATTICE | EXPIRING_LATTICE | LATTICE_WITH_ATTEMPTS) => {
            let epoch = head.varint("epoch")?;
            let removed = read_dots(&mut head)?;
            let stamp = read_stamp(&mut head)?;
            let attempts =
                if kind == LATTICE_WITH_ATTEMPTS { attempts::read_attempts(&mut head)? } else { Vec::new() };
            let has_deadlines = matches!(kind, EXPIRING_LATTICE | LATTICE_WITH_ATTEMPTS);
            let count = head.count(5, "fragments")?;
            let mut fragments = Vec::with_capacity(count);
            for _ in 0..count {
                let claim = read_dots(&mut head)?;
                let (hollow, validation_status) = match kind {
                    OLD_LATTICE => (DotSet::new(), ValidationStatus::valid(0)),
                    _ => (read_dots(&mut head)?, read_validation_status(&mut head)?),
                };
                let expires_at_ms = if has_deadlines { head.varint("expiry")? } else { 0 };
                let expires_at = (expires_at_ms > 0).then_some(Millis(expires_at_ms));
                let value = read_value(&mut head, values)?;
                fragments.push(Fragment { claim, hollow, value, validation_status, expires_at });
            }
            if kind == EXPIRING_LATTICE && fragments.iter().all(|fragment| fragment.expires_at.is_none()) {
                return Err(Malformed("expiry"));
            }
            let state =
                Fragments::from_parts(epoch, removed, stamp, fragments).ok_or(Malformed("fragment order"))?;
            KeyState::Lattice(state.with_attempts(attempts))
        }
        _ => return Err(Malformed("state: its kind is unknown to this release")),
    };
    head.end("state head")?;
    Ok(state.with_consensus(consensus))
}

/// Returns the kind in a head's second byte, and whether a Paxos state follows it.
#[inline(always)]
fn split_kind(byte: u8) -> (u8, bool) {
    match byte.wrapping_sub(WITH_CONSENSUS) {
        kind @ (CAUSAL | CAUSAL_WITH_CREATION | CAUSAL_WITH_TAGS | LWW) => (kind, true),
        _ => (byte, false),
    }
}

/// Returns the kind of state that a head encodes.
pub fn kind(head: &[u8]) -> Result<Kind, Malformed> {
    let [FORMAT, kind, ..] = head else { return Err(Malformed("state kind")) };
    match split_kind(*kind).0 {
        CAUSAL | CAUSAL_WITH_CREATION | CAUSAL_WITH_TAGS => Ok(Kind::Causal),
        LWW => Ok(Kind::Lww),
        ATOMIC => Ok(Kind::Atomic),
        LATTICE | OLD_LATTICE | EXPIRING_LATTICE | LATTICE_WITH_ATTEMPTS => Ok(Kind::Lattice),
        _ => Err(Malformed("state kind")),
    }
}

/// Returns the [`Register::order`] of a head without decoding all of it, or `None` if it is not the head of an
/// `lww` version alone.
pub fn register_order(head: &Bytes) -> Option<Option<(Stamp, Dot)>> {
    match head.strip_prefix(&[FORMAT, LWW])? {
        [0] => Some(None),
        [1, ..] => {
            let mut version = Reader::new(head.slice(3..));
            let dot = read_dot(&mut version).ok()?;
            version.u8("version flags").ok()?;
            Some(Some((read_stamp(&mut version).ok()?, dot)))
        }
        _ => None,
    }
}

/// Appends a record's head and body, each with a length prefix.
pub fn put_record(buffer: &mut BytesMut, record: &Record) {
    buffer.bytes(&record.head);
    buffer.bytes(&record.body);
}

/// Reads what [`put_record`] wrote, sharing the input's bytes.
pub fn read_record(reader: &mut Reader) -> Result<Record, Malformed> {
    Ok(Record { head: reader.bytes("record head")?, body: reader.bytes("record body")? })
}

/// Returns the [`Digest`] of a state: its context, live dots and the kind of each version. It excludes
/// values, and timestamps except in an `lww` or atomic key.
pub(super) fn digest(state: &KeyState, consensus: Option<&Consensus>) -> Digest {
    let mut buffer = BytesMut::with_capacity(128);
    if let Some(consensus) = consensus {
        buffer.put_slice(&[WITH_CONSENSUS, u8::from(consensus.proposal.is_some())]);
        put_ballot(&mut buffer, consensus.promised);
        put_ballot(&mut buffer, consensus.accepted);
    }
    match state {
        KeyState::Causal(siblings) => {
            buffer.put_u8(CAUSAL);
            put_dots(&mut buffer, siblings.seen());
            for (dot, version) in siblings.iter() {
                put_dot(&mut buffer, *dot);
                put_causality(&mut buffer, version);
            }
        }
        KeyState::Lww(register) => {
            buffer.put_u8(LWW);
            put_register_causality(&mut buffer, register);
        }
        KeyState::Atomic(state) => {
            buffer.put_u8(ATOMIC);
            put_ballot(&mut buffer, state.promised);
            put_ballot(&mut buffer, state.accepted);
            put_register_causality(&mut buffer, &state.register);
        }
        // Only the seen and removed dots count, so a joined value equals its unjoined valid fragments.
        KeyState::Lattice(fragments) => {
            buffer.put_u8(LATTICE);
            buffer.varint(fragments.epoch);
            put_dots(&mut buffer, &fragments.removed);
            put_dots(&mut buffer, &DotSet::union(fragments.valid().map(|fragment| &fragment.claim)));
            put_dots(&mut buffer, &DotSet::union(fragments.valid().map(|fragment| &fragment.hollow)));
            // Unvalidated and quarantined operands are visible to clients as such, so they must affect the
            // digest.
            for fragment in fragments.unjoined() {
                put_dots(&mut buffer, &fragment.claim);
                put_validation_status(&mut buffer, &fragment.validation_status);
            }
            // One replica may have joined a fragment that expired on another before it could be joined. They then
            // show different values, so repair must notice.
            for fragment in fragments.iter() {
                if let Some(at) = fragment.expires_at {
                    put_dots(&mut buffer, &fragment.claim);
                    buffer.varint(at.0);
                }
            }
        }
    }
    let mut digest = [0; 16];
    digest.copy_from_slice(&blake3::hash(&buffer).as_bytes()[..16]);
    Digest(digest)
}

fn put_register_causality(buffer: &mut BytesMut, register: &Register) {
    if let Some((dot, version)) = &register.winner {
        put_dot(buffer, *dot);
        put_stamp(buffer, version.stamp);
        put_causality(buffer, version);
    }
}

fn put_register(head: &mut BytesMut, values: &mut Vec<Bytes>, register: &Register) {
    head.put_u8(u8::from(register.winner.is_some()));
    if let Some((dot, version)) = &register.winner {
        put_version(head, values, *dot, version, None);
    }
}

fn read_register(head: &mut Reader, values: &mut Values) -> Result<Register, Malformed> {
    match head.flag("register")? {
        false => Ok(Register::default()),
        true => read_version(head, values, &[]).map(|(dot, version)| Register::of(dot, version)),
    }
}

/// Encodes whether a version is a delete, a value or an expiring value. For the last, it does not matter
/// whether the bytes were dropped.
fn put_causality(buffer: &mut BytesMut, version: &Version) {
    match version.expires_at {
        Some(at) => {
            buffer.put_u8(2);
            buffer.varint(at.0);
        }
        None => buffer.put_u8(u8::from(version.content == Content::Tombstone)),
    }
}

/// Appends the completed requests, if there are any, to the end of a head.
fn put_done(head: &mut BytesMut, done: &DoneSet) {
    if done.iter().len() == 0 {
        return;
    }
    debug_assert!(done.iter().len() <= DONE_MAX, "a longer list of requests could not be decoded");
    let mut fields = Fields::<{ 1 + DONE_MAX * DONE_BYTES_MAX }>::new();
    fields.varint(done.iter().len() as u64);
    for Done { stamp, dot, request } in done.iter() {
        fields.varint(stamp.millis);
        fields.varint(u64::from(stamp.logical));
        fields.slice(&dot.actor.0.to_be_bytes());
        fields.varint(dot.counter);
        fields.slice(&request.0);
    }
    head.extend_from_slice(fields.as_slice());
}

fn read_done(head: &mut Reader) -> Result<DoneSet, Malformed> {
    if head.remaining() == 0 {
        return Ok(DoneSet::default());
    }
    let count = head.count(27, "requests done")?;
    if count == 0 || count > DONE_MAX {
        return Err(Malformed("requests done"));
    }
    // Leave space for the entry that a write to this state will add.
    let mut entries = Vec::with_capacity(count + 1);
    for _ in 0..count {
        entries.push(head.read("request done", take_done)?);
    }
    DoneSet::from_parts(entries).ok_or(Malformed("order of requests done"))
}

#[inline]
fn take_done(bytes: &mut &[u8]) -> Option<Done> {
    Some(Done { stamp: take_stamp(bytes)?, dot: take_dot(bytes)?, request: RequestMark(take_array(bytes)?) })
}

fn value_digest(value: &[u8]) -> [u8; VALUE_DIGEST_BYTES] {
    let mut digest = [0; VALUE_DIGEST_BYTES];
    digest.copy_from_slice(&blake3::hash(value).as_bytes()[..VALUE_DIGEST_BYTES]);
    digest
}

pub(crate) fn put_dot(buffer: &mut BytesMut, dot: Dot) {
    buffer.put_u64(dot.actor.0);
    buffer.varint(dot.counter);
}

pub(crate) fn read_dot(reader: &mut Reader) -> Result<Dot, Malformed> {
    reader.read("dot", take_dot)
}

#[inline(always)]
fn take_dot(bytes: &mut &[u8]) -> Option<Dot> {
    let dot = Dot { actor: ActorId(u64::from_be_bytes(take_array(bytes)?)), counter: take_varint(bytes)? };
    (dot.counter > 0).then_some(dot)
}

pub(crate) fn put_stamp(buffer: &mut BytesMut, stamp: Stamp) {
    buffer.varint(stamp.millis);
    buffer.varint(u64::from(stamp.logical));
}

fn put_version(
    head: &mut BytesMut,
    values: &mut Vec<Bytes>,
    dot: Dot,
    version: &Version,
    shared: Option<usize>,
) {
    put_dot(head, dot);
    let shared = shared.filter(|_| version.content.size_bytes() > 0);
    let mut flags = 0;
    flags |= if version.content == Content::Tombstone { TOMBSTONE } else { 0 };
    flags |= if shared.is_some() { SHARED } else { 0 };
    flags |= if version.content_type.is_some() { TYPED } else { 0 };
    flags |= if version.request.is_some() { REQUESTED } else { 0 };
    flags |= if version.receipt.is_some() { RECEIPT } else { 0 };
    flags |= if version.expires_at.is_some() { EXPIRES } else { 0 };
    flags |= if version.ancestry.is_some() { LINEAGE } else { 0 };
    flags |= if version.past().is_empty() { 0 } else { PAST };
    head.put_u8(flags);
    put_stamp(head, version.stamp);
    match (&version.content, shared) {
        (_, Some(index)) => head.varint(index as u64),
        (Content::Value(value), None) => put_value(head, values, value),
        (Content::Tombstone, None) => {}
    }
    if let Some(content_type) = &version.content_type {
        head.bytes(content_type);
    }
    if let Some(request) = version.request {
        head.put_slice(&request.0);
    }
    if let Some(receipt) = &version.receipt {
        put_receipt(head, receipt);
    }
    if let Some(at) = version.expires_at {
        head.varint(at.0);
    }
    if let Some(ancestry) = &version.ancestry {
        if let Some(requests) = &ancestry.requests {
            head.put_u8(LISTS_REQUESTS);
            head.bytes(&requests.list);
            put_dots(head, &requests.unreceived);
            head.put_u8(u8::from(requests.defers_era));
        }
        ancestry.lineage.put(head);
    }
    if flags & PAST != 0 {
        put_value(head, values, version.past());
    }
}

fn put_value(head: &mut BytesMut, values: &mut Vec<Bytes>, value: &Bytes) {
    head.varint(value.len() as u64);
    head.put_slice(&value_digest(value));
    values.push(value.clone());
}

fn put_validation_status(head: &mut BytesMut, validation_status: &ValidationStatus) {
    match (validation_status.is_valid(), validation_status.reason()) {
        (true, _) => {
            head.put_u8(VALID);
            head.varint(validation_status.epoch());
        }
        (false, Some(reason)) => {
            head.put_u8(QUARANTINED);
            head.varint(validation_status.epoch());
            head.bytes(reason.as_bytes());
        }
        (false, None) => head.put_u8(UNVALIDATED),
    }
}

fn read_validation_status(head: &mut Reader) -> Result<ValidationStatus, Malformed> {
    match head.u8("validation status")? {
        UNVALIDATED => Ok(ValidationStatus::UNVALIDATED),
        VALID => Ok(ValidationStatus::valid(head.varint("validation epoch")?)),
        QUARANTINED => {
            let epoch = head.varint("validation epoch")?;
            let reason = head.string("quarantine reason")?;
            let validation_status = ValidationStatus::quarantined(epoch, &reason);
            // A node never writes a reason that is too long or has control characters.
            if validation_status.reason() == Some(&reason) {
                Ok(validation_status)
            } else {
                Err(Malformed("quarantine reason"))
            }
        }
        _ => Err(Malformed("validation status")),
    }
}

fn read_value(head: &mut Reader, values: &mut Values) -> Result<Bytes, Malformed> {
    let length = usize::try_from(head.varint("value length")?).map_err(|_| Malformed("value length"))?;
    let digest: [u8; VALUE_DIGEST_BYTES] = head.array("value digest")?;
    match values {
        Values::Of(_) | Values::Empty(_) => values.take(length),
        Values::Sizes => Ok(Bytes::from([&(length as u64).to_be_bytes()[..], &digest[..]].concat())),
    }
}

fn read_version(
    head: &mut Reader,
    values: &mut Values,
    earlier: &[(Dot, Version)],
) -> Result<(Dot, Version), Malformed> {
    let dot = read_dot(head)?;
    let flags = head.u8("version flags")?;
    if flags & (LINEAGE | PAST) == PAST {
        return Err(Malformed("version flags"));
    }
    let stamp = read_stamp(head)?;
    let content = if flags & TOMBSTONE != 0 {
        Content::Tombstone
    } else if flags & SHARED != 0 {
        let index = usize::try_from(head.varint("shared value")?).map_err(|_| Malformed("shared value"))?;
        earlier.get(index).ok_or(Malformed("shared value"))?.1.content.clone()
    } else {
        Content::Value(read_value(head, values)?)
    };
    let content_type = if flags & TYPED != 0 { Some(head.bytes("content type")?) } else { None };
    let request = if flags & REQUESTED != 0 { Some(RequestMark(head.array("request")?)) } else { None };
    let receipt = if flags & RECEIPT != 0 { Some(read_receipt(head)?) } else { None };
    let expires_at = if flags & EXPIRES != 0 { Some(Millis(head.varint("expiry")?)) } else { None };
    let requests = if flags & LINEAGE != 0 { read_requests(head)? } else { None };
    let lineage = if flags & LINEAGE != 0 { Some(Lineage::read(head)?) } else { None };
    let past = if flags & PAST != 0 { read_value(head, values)? } else { Bytes::new() };
    let ancestry = lineage.map(|lineage| Box::new(Ancestry { lineage, past, requests }));
    Ok((
        dot,
        Version {
            content,
            stamp,
            content_type,
            request,
            receipt,
            expires_at,
            created: Millis(0),
            ancestry,
            log: None,
        },
    ))
}

fn read_requests(head: &mut Reader) -> Result<Option<Requests>, Malformed> {
    let take_tag =
        |bytes: &mut &[u8]| Some(*bytes.first()? == LISTS_REQUESTS && bytes.split_off_first().is_some());
    if !head.read("lineage", take_tag)? {
        return Ok(None);
    }
    Ok(Some(Requests {
        list: head.bytes("requests")?,
        unreceived: read_dots(head)?,
        defers_era: head.u8("defers era")? != 0,
    }))
}

pub(crate) fn put_receipt(buffer: &mut BytesMut, receipt: &Receipt) {
    buffer.varint(receipt.merged_from.len() as u64);
    receipt.merged_from.iter().for_each(|dot| put_dot(buffer, *dot));
    buffer.put_slice(&receipt.plugin.0);
    buffer.varint(receipt.epoch);
    buffer.varint(u64::from(receipt.generation));
}

pub(crate) fn read_receipt(head: &mut Reader) -> Result<Receipt, Malformed> {
    let count = head.count(9, "receipt")?;
    let mut merged_from = Vec::with_capacity(count);
    for _ in 0..count {
        merged_from.push(read_dot(head)?);
    }
    Ok(Receipt {
        merged_from,
        plugin: PluginHash(head.array("receipt plugin")?),
        epoch: head.varint("receipt epoch")?,
        generation: u32::try_from(head.varint("receipt generation")?).map_err(|_| Malformed("receipt"))?,
    })
}
