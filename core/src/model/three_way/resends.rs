//! Finds the edits that several coordinators have applied, so that a join does not apply one twice (R23).

use crate::base::id::Dot;
use crate::model::version::{DotSet, Lineage, Past, Siblings, StoredRequest};

/// The size of the hash table that finds repeated ids. With more buckets, fewer writes remain to be sorted.
const BUCKETS_PER_WRITE: usize = 4;

/// For each edit that more than one write has applied, the dots of those writes, its *copies*.
#[derive(Clone)]
pub(super) struct Resends(Vec<Vec<Dot>>);

impl Resends {
    /// Finds the copies by their edit ids.
    pub(super) fn of(pasts: &[Past]) -> Resends {
        let mut writes: Vec<(u128, Dot)> = Vec::new();
        for past in pasts {
            writes.extend(past.edits.iter().map(|edit| (edit.id.number(), edit.dot)));
            // A pinned value can be older than all edits in the list.
            writes
                .extend(past.ancestors().iter().filter_map(|kept| Some((kept.edit?.id.number(), kept.dot?))));
        }
        Resends(repeated(writes))
    }

    /// Adds the copies that only their requests reveal: those from before a delete, and those of a keyspace that
    /// merges at read.
    pub(super) fn with_attempts(&self, state: &Siblings) -> Resends {
        let mut all = self.0.clone();
        let writes = state.requests().map(|write| (u128::from_be_bytes(write.mark.request().0), write.dot));
        for attempts in repeated(writes.collect()) {
            match all.iter_mut().find(|copies| copies.iter().any(|dot| attempts.contains(dot))) {
                Some(copies) => copies.extend(attempts),
                None => all.push(attempts),
            }
        }
        Resends(all)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the copies of the edits that both sides have, but not their base.
    pub(super) fn repeated_in(
        &self,
        base: &Lineage,
        left: &Lineage,
        right: &Lineage,
    ) -> impl Iterator<Item = Dot> {
        let is_repeated =
            |copies: &&Vec<Dot>| has_any(left, copies) && has_any(right, copies) && !has_any(base, copies);
        self.0.iter().filter(is_repeated).flatten().copied()
    }

    /// Returns whether a merge of these values would apply an edit twice.
    pub(super) fn would_repeat(&self, base: &Lineage, left: &Lineage, right: &Lineage) -> bool {
        self.repeated_in(base, left, right).next().is_some()
    }

    /// Returns the copies of each edit.
    pub(super) fn iter(&self) -> impl Iterator<Item = &[Dot]> {
        self.0.iter().map(Vec::as_slice)
    }

    /// Returns whether a value has a copy of this write's edit.
    pub(super) fn has_copy(&self, value: &Lineage, write: Dot) -> bool {
        self.0.iter().any(|copies| copies.contains(&write) && has_any(value, copies))
    }

    /// Returns the copies of the edits that a value has from none but these writes.
    pub(super) fn only_copies_among(&self, value: &Lineage, writes: &[Dot]) -> impl Iterator<Item = Dot> {
        let is_other = |copy: &Dot| value.dots.contains(*copy) && !writes.contains(copy);
        self.0
            .iter()
            .filter(move |copies| has_any(value, copies) && !copies.iter().any(is_other))
            .flatten()
            .copied()
    }

    /// Returns the copies of the edits that one of these versions has more than once.
    pub(super) fn joined(&self, versions: &[&Lineage]) -> Vec<Dot> {
        let mut joined = Vec::new();
        for copies in &self.0 {
            let has_several = |version: &&Lineage| {
                let mut held = copies.iter().filter(|dot| version.dots.contains(**dot));
                held.next().is_some_and(|first| held.any(|other| other != first))
            };
            if versions.iter().any(has_several) {
                joined.extend(copies);
            }
        }
        joined
    }

    /// Returns the copies of the edits that these versions have from different writes.
    pub(super) fn unjoined(&self, versions: &[&Lineage]) -> Vec<Dot> {
        let mut unjoined = Vec::new();
        for copies in &self.0 {
            let holders = versions.iter().filter(|version| has_any(version, copies));
            if !copies.iter().any(|dot| holders.clone().all(|version| version.dots.contains(*dot))) {
                unjoined.extend(copies);
            }
        }
        unjoined
    }
}

/// Returns whether a join must wait for writes that a client has built on, but that have not arrived. That is so if
/// another version has a retried write, because any of them could be its other attempt.
pub(super) fn may_lack_a_copy(state: &Siblings) -> bool {
    if state.seen().first_attempts() == 0
        && state.values().all(|(_, version)| version.unreceived_requests().is_empty())
    {
        return false;
    }
    let received = state.received();
    for (dot, version) in state.values() {
        let lineage = Lineage::of_version(*dot, version);
        let awaited = lineage.dots.minus(&received);
        if awaited.is_empty() {
            continue;
        }
        let named = version.unreceived_requests();
        let is_in_doubt = |write: StoredRequest| {
            // A context names the request, but not which of the awaited writes is its copy.
            if named.contains(write.mark) {
                return true;
            }
            state.seen().has_retry_of(write.mark)
                && !lineage.dots.contains(write.dot)
                && !version.requests().any(|own| own.mark.request() == write.mark.request())
        };
        for (dot, other) in state.values() {
            let writes = Lineage::of_version(*dot, other).dots;
            // Clients can also have brought both attempts here, each from another node.
            let may_await_other_copy =
                state.seen().first_attempts() > 0 && !writes.minus(&received).within(&awaited);
            if !awaited.within(&writes) && (may_await_other_copy || other.requests().any(is_in_doubt)) {
                return true;
            }
        }
    }
    false
}

/// Returns whether a virtual base could count an edit twice, because some of its `inputs` have a write that has not
/// arrived, and that may be an attempt of a retried one. The merge would take the surplus for a removal.
pub(super) fn may_count_twice(state: &Siblings, inputs: &[&Lineage]) -> bool {
    if state.seen().first_attempts() == 0 {
        return false;
    }
    let awaited = DotSet::union(inputs.iter().map(|input| &input.dots)).minus(&state.received());
    inputs.iter().any(|input| !awaited.within(&input.dots))
}

pub(super) fn has_any(lineage: &Lineage, dots: &[Dot]) -> bool {
    dots.iter().any(|dot| lineage.dots.contains(*dot))
}

/// Returns the dots of each id that has several, in the order of the ids. An id's highest bytes are a hash.
fn repeated(mut writes: Vec<(u128, Dot)>) -> Vec<Vec<Dot>> {
    // Sorting thousands of edits would take longer than the merge. A bucket with only one dot has no such id.
    let buckets = (BUCKETS_PER_WRITE * writes.len()).next_power_of_two();
    let bucket_of = |id: u128| (id >> (u128::BITS - u32::BITS)) as usize & (buckets - 1);
    let (mut last, mut has_several) = (vec![0_u32; buckets], vec![false; buckets]);
    for (index, (id, _)) in writes.iter().enumerate() {
        last[bucket_of(*id)] = index as u32;
    }
    for (id, dot) in &writes {
        let bucket = bucket_of(*id);
        has_several[bucket] |= writes[last[bucket] as usize].1 != *dot;
    }
    writes.retain(|(id, _)| has_several[bucket_of(*id)]);

    writes.sort_unstable();
    writes.dedup();
    let resent = writes.chunk_by(|one, other| one.0 == other.0).filter(|copies| copies.len() > 1);
    resent.map(|copies| copies.iter().map(|(_, dot)| *dot).collect()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ActorId;

    #[test]
    fn only_ids_with_two_dots_repeat() {
        let dot = |counter| Dot { actor: ActorId(1), counter };
        let writes = [(9_u128, 7), (1, 1), (2, 5), (1, 1), (9, 3), (2, 4), (9, 7), (3, 6)];
        // All ids share a bucket, or each has its own.
        for shift in [0_u32, 96] {
            let found = repeated(writes.map(|(id, counter)| (id << shift, dot(counter))).to_vec());
            assert_eq!(found, [[dot(4), dot(5)], [dot(3), dot(7)]]);
        }
        assert!(repeated(Vec::new()).is_empty());
    }
}
