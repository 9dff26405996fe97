//! The requests that a context names, in keyspaces that keep ancestors (R19).
//!
//! A client can read a first attempt from a node that is cut off, and then write on the side that has the retry. Only
//! the context can tell that side that the two belong to one request. The new version keeps the requests that its
//! coordinator does not know, and thus hides their other attempts (see `redundant`). The context of a document with an edit
//! log names the ids of its newest edits instead.

use crate::base::id::Dot;
use crate::model::version::{DotSet, EditId, FIRST_ATTEMPTS, KeyState, Parent, RequestMark, Span};
use xxhash_rust::xxh3::xxh3_64;

/// How many of the newest writes a context names. Each takes 19 bytes of the token.
const NEWEST_MAX: usize = 8;
/// The same, together with the requests of creations, and of writes that have yet to arrive.
pub(in crate::model::version) const SEEN_REQUESTS_MAX: usize = 2 * NEWEST_MAX;
/// In a token, each request is a dot of [`FIRST_ATTEMPTS`] above this counter, where no attempt has one. A node that
/// does not know these dots accepts them, whereas it would reject a token with a new field.
const COUNTERS_AFTER: u64 = 1 << 63;

/// The hashes of requests of which a client has seen an attempt, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeenRequests(Vec<u64>);

fn hash(mark: RequestMark) -> u64 {
    COUNTERS_AFTER + 1 + (xxh3_64(&mark.request().0) >> 2)
}

fn hash_of_edit(id: EditId) -> u64 {
    COUNTERS_AFTER + 1 + (id.number() >> (u64::BITS + 2)) as u64
}

impl SeenRequests {
    pub(in crate::model::version) fn contains_edit(&self, id: EditId) -> bool {
        self.0.contains(&hash_of_edit(id))
    }

    pub(crate) fn add_edit(&mut self, id: EditId) {
        self.add_all([hash_of_edit(id)]);
    }

    /// Adds hashes, as far as there is room.
    pub(in crate::model::version) fn add_all(&mut self, hashes: impl IntoIterator<Item = u64>) {
        for hash in hashes {
            if let Err(index) = self.0.binary_search(&hash)
                && hash > COUNTERS_AFTER
                && self.0.len() < SEEN_REQUESTS_MAX
            {
                self.0.insert(index, hash);
            }
        }
    }

    pub(in crate::model::version) fn hashes(&self) -> &[u64] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, mark: RequestMark) -> bool {
        !self.is_empty() && self.0.contains(&hash(mark))
    }

    pub(in crate::model::version) fn remove(&mut self, mark: RequestMark) {
        let removed = hash(mark);
        self.0.retain(|other| *other != removed);
    }

    /// Returns the dots of a token that covers `seen` and names these requests.
    pub(in crate::model::version) fn added_to(&self, seen: &DotSet) -> DotSet {
        let mut dots = DotSet::new();
        for &counter in &self.0 {
            dots.push(Span { actor: FIRST_ATTEMPTS, after: counter - 1, upto: counter });
        }
        dots.join(seen);
        dots
    }

    /// Takes the requests out of a token's dots.
    pub(in crate::model::version) fn take(dots: &mut DotSet) -> SeenRequests {
        let mut requests = SeenRequests::default();
        let last = Dot { actor: FIRST_ATTEMPTS, counter: dots.last(FIRST_ATTEMPTS) };
        if last.counter > COUNTERS_AFTER {
            let range = DotSet::single(last, COUNTERS_AFTER);
            requests.add_all(dots.intersection(&range).spans().iter().map(|span| span.upto));
            *dots = dots.minus(&range);
        }
        requests
    }
}

impl KeyState {
    /// Returns the requests for the context of a client that has this parent, and has `seen` these dots. The versions take turns to add their
    /// newest write.
    pub(crate) fn seen_requests(&self, parent: Option<&Parent>, seen: &DotSet) -> SeenRequests {
        let (KeyState::Causal(siblings), Some(Parent { lineage, .. })) = (self, parent) else {
            return SeenRequests::default();
        };
        let mut edits = siblings.newest_edits(seen, NEWEST_MAX);
        edits.sort_unstable();
        let mut by_age = Vec::from_iter(edits.iter().map(|(age, id, _)| (*age, hash_of_edit(*id))));
        for (_, version) in siblings.iter() {
            let seen = version.requests().filter(|write| lineage.dots.contains(write.dot));
            by_age.extend(seen.take(NEWEST_MAX).map(|write| hash(write.mark)).enumerate());
        }
        by_age.sort_unstable();
        let mut requests = SeenRequests::default();
        for (_, hash) in by_age {
            if requests.0.len() < NEWEST_MAX {
                requests.add_all([hash]);
            }
        }
        requests.add_all(edits.iter().filter_map(|(.., creation)| creation.map(hash_of_edit)));
        for (_, version) in siblings.iter().filter(|(dot, _)| lineage.dots.contains(*dot)) {
            requests.add_all(version.unreceived_requests().0);
        }
        requests
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::RequestId;

    #[test]
    fn requests_are_told_from_covered_attempts() {
        let mark = RequestMark::new(RequestId([1; 16]), 3).with_rank(9);
        let mut requests = SeenRequests::default();
        requests.add_all([hash(mark)]);
        let mut dots = requests.added_to(&mark.earlier_attempts());
        assert!(SeenRequests::take(&mut dots).contains(mark.with_rank(0)));
        assert_eq!(dots, mark.earlier_attempts());
    }
}
