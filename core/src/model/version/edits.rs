//! The edits that a version contains, by which a keyspace that merges at write recognizes a resent put.
//!
//! ```text
//!   per edit, oldest first:  time in hundredths of a second, 5 B │ id, 7 B
//! ```
//!
//! A put is identified by its value and its base, not by its request id. A device that lost a reply, and sends
//! the same sync again days later, therefore needs to have stored no id.

use super::Parent;
use crate::base::id::{Millis, RequestId};
use bytes::{Bytes, BytesMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How many edits a version remembers.
pub const EDITS_MAX: usize = 1_024;
const TIME_BYTES: usize = 5;
const TIME_UNIT_MS: u64 = 10;
const ID_BYTES: usize = 7;

/// The id of an entry which says that edits from before its time may be missing.
const GAP: EditId = EditId([0; ID_BYTES]);

type Entry = [u8; TIME_BYTES + ID_BYTES];

/// Identifies an edit, whichever node coordinates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// Identifies a patch. Two equal patches are different edits unless they have the same request id.
    pub(crate) fn of_patch(request_id: RequestId, fingerprint: u64) -> EditId {
        EditId::hash(&request_id.0, fingerprint)
    }

    fn hash(bytes: &[u8], seed: u64) -> EditId {
        let hash = xxh3_64_with_seed(bytes, seed).to_be_bytes();
        EditId(std::array::from_fn(|at| hash[at]))
    }
}

/// The newest edits that a version contains. They stay encoded, because most puts only append one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edits(pub(super) Bytes);

impl Edits {
    /// Stands for the ids that a new version cannot inherit, because it is based on a version that is not live here.
    pub(crate) fn gap(at: Millis) -> Edits {
        Edits(Bytes::copy_from_slice(&entry(GAP, at)))
    }

    /// Returns the newest `limit` edits of `inherited` and `new`.
    pub(crate) fn join(inherited: &[&Edits], new: Option<(EditId, Millis)>, limit: usize) -> Edits {
        let mut entries: Vec<Entry> = Vec::new();
        for edits in inherited {
            entries.reserve(edits.entries().len() + 1);
            entries.extend_from_slice(edits.entries());
        }
        if inherited.len() > 1 {
            entries.sort();
            entries.dedup();
            let newest_gap = entries.iter().rfind(|entry| is_gap(entry)).copied();
            entries.retain(|entry| !is_gap(entry) || Some(*entry) == newest_gap);
        }
        entries.extend(new.map(|(id, at)| entry(id, at)));
        let excess_bytes = entries.len().saturating_sub(limit) * size_of::<Entry>();
        Edits(Bytes::from(entries.into_flattened()).slice(excess_bytes..))
    }

    /// Returns whether the version inherited no id, although it is based on other writes.
    pub(crate) fn lacks_all_earlier(&self) -> bool {
        self.entries().len() <= 2 && self.contains(GAP)
    }

    pub(crate) fn contains(&self, id: EditId) -> bool {
        self.entries().iter().any(|entry| entry[TIME_BYTES..] == id.0)
    }

    /// Returns the edits that these versions have applied independently of each other, once for each surplus copy.
    ///
    /// Versions that inherited an edit from the same write have the same entry for it, including its time.
    pub(crate) fn duplicates(versions: &[&Edits]) -> Vec<EditId> {
        let mut entries: Vec<(&[u8], usize, &Entry)> = Vec::new();
        for (version, edits) in versions.iter().enumerate() {
            entries.extend(edits.entries().iter().map(|entry| (&entry[TIME_BYTES..], version, entry)));
        }
        entries.sort_unstable();
        let mut duplicates = Vec::new();
        let newest_gap = entries.iter().map(|(.., entry)| *entry).filter(|entry| is_gap(entry)).max();
        for copies in entries.chunk_by(|one, other| one.0 == other.0) {
            // A version with a gap may have joined the copies without knowing both.
            let may_be_joined =
                |gap: &Entry| copies.iter().any(|(.., it)| it[..TIME_BYTES] <= gap[..TIME_BYTES]);
            if newest_gap.is_some_and(may_be_joined) {
                continue;
            }
            // A version that has several entries for an edit has already joined them.
            let mut groups: Vec<Vec<&Entry>> = Vec::new();
            for of_version in copies.chunk_by(|one, other| one.1 == other.1) {
                let mut group: Vec<&Entry> = of_version.iter().map(|(.., entry)| *entry).collect();
                let shared: Vec<_> =
                    groups.extract_if(.., |other| other.iter().any(|it| group.contains(it))).collect();
                group.extend(shared.into_iter().flatten());
                groups.push(group);
            }
            let id = EditId(std::array::from_fn(|at| copies[0].0[at]));
            duplicates.extend(std::iter::repeat_n(id, groups.len() - 1));
        }
        duplicates
    }

    /// Returns whether an edit that was made at this time may have been evicted.
    pub(crate) fn may_have_evicted(&self, at: Millis) -> bool {
        self.entries().len() >= EDITS_MAX && encode_time(at)[..] <= self.0[..TIME_BYTES]
    }

    fn entries(&self) -> &[Entry] {
        self.0.as_chunks().0
    }
}

fn entry(id: EditId, at: Millis) -> Entry {
    let mut entry = Entry::default();
    entry[..TIME_BYTES].copy_from_slice(&encode_time(at));
    entry[TIME_BYTES..].copy_from_slice(&id.0);
    entry
}

fn is_gap(entry: &Entry) -> bool {
    entry[TIME_BYTES..] == GAP.0
}

fn encode_time(at: Millis) -> [u8; TIME_BYTES] {
    let [_, _, _, time @ ..] = (at.0 / TIME_UNIT_MS).to_be_bytes();
    time
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESENT: EditId = EditId([1; ID_BYTES]);
    const OTHER: EditId = EditId([2; ID_BYTES]);

    fn after(inherited: &[&Edits], id: EditId, at_ms: u64) -> Edits {
        Edits::join(inherited, Some((id, Millis(at_ms))), EDITS_MAX)
    }

    #[test]
    fn inherited_edit_is_no_duplicate() {
        let first = after(&[], RESENT, 100);
        assert_eq!(Edits::duplicates(&[&first, &after(&[&first], OTHER, 200)]), []);
    }

    #[test]
    fn each_surplus_copy_is_a_duplicate() {
        let copies = [100, 200, 300].map(|at_ms| after(&[], RESENT, at_ms));
        assert_eq!(Edits::duplicates(&copies.each_ref()), [RESENT, RESENT]);
    }

    #[test]
    fn gap_hides_only_earlier_copies() {
        let other = after(&[], RESENT, 300);
        for (gap_ms, expected) in [(50, vec![RESENT]), (400, vec![])] {
            let one = after(&[&after(&[], RESENT, 100), &Edits::gap(Millis(gap_ms))], OTHER, 400);
            assert_eq!(Edits::duplicates(&[&one, &other]), expected);
        }
    }

    #[test]
    fn joined_copies_are_no_duplicates() {
        let (one, other) = (after(&[], RESENT, 100), after(&[], RESENT, 200));
        assert_eq!(Edits::duplicates(&[&one, &other, &after(&[&one, &other], OTHER, 300)]), []);
    }
}
