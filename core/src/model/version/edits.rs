//! The edits that a version contains, by which a keyspace that merges at write recognizes a resent put.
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

use super::{Parent, RequestMark};
use crate::base::id::{ActorId, Dot, Millis, RequestId};
use crate::base::wire::{VARINT_BYTES_MAX, Writer, take_array, take_varint};
use bytes::{BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How many edits a version remembers.
pub const EDITS_MAX: usize = 1_024;
const ID_BYTES: usize = 7;
/// The usual size of an encoded edit.
const EDIT_BYTES: usize = 12;
const EDIT_BYTES_MAX: usize = 3 * VARINT_BYTES_MAX + size_of::<ActorId>() + ID_BYTES;

/// Identifies an edit, whichever node coordinates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EditId(pub(super) [u8; ID_BYTES]);

impl EditId {
    /// Identifies the put of a value with this fingerprint, by a client that had `parent`.
    pub(crate) fn of_put(parent: Option<&Parent>, fingerprint: u64) -> EditId {
        let mut lineage = BytesMut::new();
        if let Some(parent) = parent {
            parent.lineage.put(&mut lineage);
        }
        EditId::hash(&lineage, fingerprint)
    }

    /// Identifies a patch or an update. Two equal ones are different edits unless they have the same request id.
    pub(crate) fn of_request(request_id: RequestId, fingerprint: u64) -> EditId {
        EditId::hash(&request_id.0, fingerprint)
    }

    /// Identifies a blind put, which has no base.
    pub(crate) fn of_blind_put(mark: RequestMark) -> EditId {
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
pub(crate) struct Edits(pub(super) Bytes);

impl Edits {
    /// Returns the newest `limit` edits of `inherited` and `new`.
    pub(crate) fn join(mut inherited: Vec<AppliedEdit>, new: Option<AppliedEdit>, limit: usize) -> Edits {
        inherited.sort();
        inherited.dedup();
        inherited.extend(new);
        Edits::encode(&inherited[inherited.len().saturating_sub(limit)..])
    }

    /// Returns what [`Edits::join`] makes of this list and `new`, but copies the edits that stay instead of encoding
    /// them. Returns `None` if their bytes could change, because they must be sorted or their actors renumbered.
    pub(crate) fn appended(&self, new: AppliedEdit, limit: usize) -> Option<Edits> {
        let (mut end, count) = self.end_if_sorted()?;
        let mut buffer = BytesMut::with_capacity(self.0.len() + EDIT_BYTES_MAX);
        let mut rest = &self.0[..];
        if count >= limit {
            let mut start = Position::default();
            start.take(&mut rest)?;
            let oldest_kept = start.take(&mut rest)?;
            if count > limit || start.last_dots.len() > 1 {
                return None;
            }
            Position::default().put(&mut buffer, oldest_kept);
        }
        buffer.put_slice(rest);
        end.put(&mut buffer, new);
        Some(Edits(buffer.freeze()))
    }

    /// Returns the position after the last edit and the number of edits, if all are well-formed and ascend.
    fn end_if_sorted(&self) -> Option<(Position, usize)> {
        let (mut rest, mut position) = (&self.0[..], Position::default());
        let (mut count, mut last) = (0, None);
        while !rest.is_empty() {
            let AppliedEdit { at, dot, .. } = position.take(&mut rest)?;
            if last >= Some((at, dot)) {
                return None;
            }
            last = Some((at, dot));
            count += 1;
        }
        Some((position, count))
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

    pub(crate) fn contains(&self, id: EditId) -> bool {
        self.iter().any(|edit| edit.id == id)
    }

    /// Returns whether an edit that was made at this time may have been evicted.
    pub(crate) fn may_have_evicted(&self, at: Millis) -> bool {
        self.iter().next().is_some_and(|oldest| at <= oldest.at) && self.iter().count() == EDITS_MAX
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
        assert!(Edits(whole.slice(..whole.len() - 1)).appended(edit(300, 7, 2), EDITS_MAX).is_none());
        let unknown_actor = [&first[..], &[9; EDIT_BYTES]].concat();
        assert_eq!(Vec::from_iter(Edits(unknown_actor.into()).iter()), edits[..1]);
    }

    #[test]
    fn join_keeps_the_newest_once() {
        let [old, shared, other, new] = [1, 2, 3, 4].map(|number| edit(number, 7, number));
        let joined = Edits::join(vec![shared, other, old, shared], Some(new), 3);
        assert_eq!(Vec::from_iter(joined.iter()), [shared, other, new]);
    }

    #[test]
    fn appending_gives_the_bytes_of_a_join() {
        let pool = [edit(5, 7, 1), edit(5, 7, 300), edit(900, 3, 2), edit(901, 7, 301), edit(950, 9, 4)];
        for choice in 0..pool.len().pow(4) {
            let [new, old @ ..] = [0, 1, 2, 3].map(|place| pool[choice / pool.len().pow(place) % pool.len()]);
            let is_sorted = old[0] < old[1] && old[1] < old[2];
            for (limit, fits) in [(2, false), (3, old[0].dot.actor == old[1].dot.actor), (4, true)] {
                let joined = Edits::join(old.to_vec(), Some(new), limit).0;
                let appended = Edits::encode(&old).appended(new, limit).map(|edits| edits.0);
                assert_eq!(appended, (is_sorted && fits).then_some(joined), "{old:?}, {new:?}, {limit}");
            }
        }
    }

    #[test]
    fn only_a_full_list_evicts() {
        let edits = Vec::from_iter((1..=EDITS_MAX as u64).map(|number| edit(1_000 * number, 7, 20 * number)));
        assert!(!Edits::encode(&edits[1..]).may_have_evicted(Millis(0)));
        let full = Edits::encode(&edits);
        assert!(full.may_have_evicted(Millis(1_000)) && !full.may_have_evicted(Millis(1_001)));
        assert!(full.0.len() <= EDITS_MAX * EDIT_BYTES);
    }
}
