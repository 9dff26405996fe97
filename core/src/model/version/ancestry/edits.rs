//! The ids of edits, and their list in a document that has no edit log, because it was stored under protocol 10.
//!
//! ```text
//!   per edit, oldest first:  index of the actor │ the actor, if it is new │ counter │ time │ id, 7 B
//! ```
//!
//! The counter is stored as the difference from the actor's previous one, and the time as the difference from the
//! previous edit's, because every put stores and replicates the whole list.
//!
//! A put is identified by its value and its base, not by its request id. A device that lost a reply, and sends
//! the same sync again days later, therefore needs to have stored no id.

use crate::base::id::{ActorId, Dot, Millis, RequestId};
use crate::base::wire::{Writer, take_array, take_varint};
use crate::model::version::{Lineage, RequestMark};
use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How many edits a version remembers.
pub const EDITS_MAX: usize = 1_024;
const ID_BYTES: usize = 7;
/// The usual size of an encoded edit.
const EDIT_BYTES: usize = 12;

/// Identifies an edit, whichever node coordinates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EditId(pub(in crate::model::version) [u8; ID_BYTES]);

impl EditId {
    /// Identifies the put of a value with this fingerprint, by a client whose value had this lineage.
    pub(crate) fn of_put(lineage: Option<&Lineage>, fingerprint: u64) -> EditId {
        let mut encoded = BytesMut::new();
        if let Some(lineage) = lineage {
            lineage.put(&mut encoded);
        }
        EditId::hash(&encoded, fingerprint)
    }

    /// Identifies a patch or an update. Two equal ones are different edits unless they have the same request id.
    pub(crate) fn of_request(request_id: RequestId, fingerprint: u64) -> EditId {
        EditId::hash(&request_id.0, fingerprint)
    }

    /// Identifies the next edit that would otherwise have this id.
    pub(crate) fn next(self) -> EditId {
        EditId::hash(&self.0, 0)
    }

    /// Identifies a write that is never repeated.
    pub(crate) fn of_dot(dot: Dot) -> EditId {
        EditId::hash(&dot.actor.0.to_be_bytes(), dot.counter)
    }

    /// Identifies a delete or a blind put, which has no base.
    pub(crate) fn of_mark(mark: RequestMark) -> EditId {
        EditId::hash(&mark.request().0, 0)
    }

    /// Returns a number that has the id in its highest bytes, and so is ordered like it.
    pub(crate) fn number(self) -> u128 {
        let mut bytes = [0; 16];
        bytes[..ID_BYTES].copy_from_slice(&self.0);
        u128::from_be_bytes(bytes)
    }

    fn hash(bytes: &[u8], seed: u64) -> EditId {
        let hash = xxh3_64_with_seed(bytes, seed).to_be_bytes();
        EditId(std::array::from_fn(|at| hash[at]))
    }
}

/// A write that applied an edit. An edit has several if it was resent to a coordinator that did not know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AppliedEdit {
    pub(crate) at: Millis,
    pub(crate) dot: Dot,
    pub(crate) id: EditId,
}

/// The newest edits that a version contains. They stay encoded, because most reads do not need them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edits(pub(in crate::model::version) Bytes);

impl Edits {
    /// Returns the newest `limit` edits of `inherited` and `new`.
    pub(crate) fn join(mut inherited: Vec<AppliedEdit>, new: Option<AppliedEdit>, limit: usize) -> Edits {
        inherited.sort();
        inherited.dedup();
        inherited.extend(new);
        Edits::encode(&inherited[inherited.len().saturating_sub(limit)..])
    }

    fn encode(edits: &[AppliedEdit]) -> Edits {
        let mut buffer = BytesMut::with_capacity(edits.len() * EDIT_BYTES);
        let mut position = Position::default();
        for edit in edits {
            position.put(&mut buffer, *edit);
        }
        Edits(buffer.freeze())
    }

    /// Returns the edits, oldest first. It stops at a malformed one.
    pub(crate) fn iter(&self) -> impl Iterator<Item = AppliedEdit> {
        let (mut rest, mut position) = (&self.0[..], Position::default());
        std::iter::from_fn(move || position.take(&mut rest)).take(EDITS_MAX)
    }
}

/// A position in an encoded list: the values from which the next edit is stored as a difference.
#[derive(Default)]
struct Position {
    last_dots: Vec<Dot>,
    last_at: u64,
}

impl Position {
    #[inline]
    fn put(&mut self, buffer: &mut BytesMut, AppliedEdit { at, dot, id }: AppliedEdit) {
        let known = self.last_dots.iter().rposition(|last| last.actor == dot.actor);
        let index = known.unwrap_or(self.last_dots.len());
        buffer.varint(index as u64);
        if known.is_none() {
            buffer.put_u64(dot.actor.0);
            self.last_dots.push(Dot { actor: dot.actor, counter: 0 });
        }
        put_difference(buffer, &mut self.last_dots[index].counter, dot.counter);
        put_difference(buffer, &mut self.last_at, at.0);
        buffer.put_slice(&id.0);
    }

    #[inline(always)]
    fn take(&mut self, bytes: &mut &[u8]) -> Option<AppliedEdit> {
        let index = usize::try_from(take_varint(bytes)?).ok()?;
        if index == self.last_dots.len() {
            self.last_dots.push(Dot { actor: ActorId(u64::from_be_bytes(take_array(bytes)?)), counter: 0 });
        }
        let dot = self.last_dots.get_mut(index)?;
        take_difference(bytes, &mut dot.counter)?;
        take_difference(bytes, &mut self.last_at)?;
        Some(AppliedEdit { at: Millis(self.last_at), dot: *dot, id: EditId(take_array(bytes)?) })
    }
}

/// Appends the difference from `last` to `value` in zigzag encoding, and makes `value` the last one.
fn put_difference(buffer: &mut BytesMut, last: &mut u64, value: u64) {
    let difference = value.wrapping_sub(*last).cast_signed();
    buffer.varint(((difference << 1) ^ (difference >> 63)).cast_unsigned());
    *last = value;
}

/// Reads such a difference, and adds it to `last`.
#[inline(always)]
fn take_difference(bytes: &mut &[u8], last: &mut u64) -> Option<()> {
    let zigzag = take_varint(bytes)?;
    *last = last.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(at_ms: u64, actor: u64, counter: u64) -> AppliedEdit {
        let dot = Dot { actor: ActorId(actor), counter };
        AppliedEdit { at: Millis(at_ms), dot, id: EditId::hash(&actor.to_be_bytes(), counter) }
    }

    #[test]
    fn any_order_round_trips() {
        let edits = [edit(900, 7, 50), edit(5, 3, u64::MAX), edit(u64::MAX, 7, 2), edit(0, 3, 1)];
        assert_eq!(Vec::from_iter(Edits::encode(&edits).iter()), edits);
    }

    #[test]
    fn damaged_list_keeps_its_start() {
        let edits = [edit(100, 7, 1), edit(200, 3, 1)];
        let (first, whole) = (Edits::encode(&edits[..1]).0, Edits::encode(&edits).0);
        for length in first.len()..whole.len() {
            assert_eq!(Vec::from_iter(Edits(whole.slice(..length)).iter()), edits[..1]);
        }
        let unknown_actor = [&first[..], &[9; EDIT_BYTES]].concat();
        assert_eq!(Vec::from_iter(Edits(unknown_actor.into()).iter()), edits[..1]);
    }

    #[test]
    fn join_keeps_the_newest_once() {
        let [old, shared, other, new] = [1, 2, 3, 4].map(|number| edit(number, 7, number));
        let joined = Edits::join(vec![shared, other, old, shared], Some(new), 3);
        assert_eq!(Vec::from_iter(joined.iter()), [shared, other, new]);
    }
}
