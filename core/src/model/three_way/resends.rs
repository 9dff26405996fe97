//! Finds the edits that several coordinators have applied, so that a join does not apply one twice (R23).

use crate::base::id::Dot;
use crate::model::version::{DotSet, Lineage, Past, Siblings};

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

fn has_any(lineage: &Lineage, dots: &[Dot]) -> bool {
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
