//! Hides the versions that add nothing to their siblings, in keyspaces that keep ancestors (R19).
//!
//! A version is *redundant* if each write in its lineage is also in a sibling, is an attempt of a request that has been
//! stored again, or adds no edit. For example, a node is cut off and stores Ada's put, she retries it elsewhere, and
//! then deletes the key. The version that returns with the node must not hide her delete.
//!
//! A merge of states cannot drop such a version, because whether it is redundant depends on its siblings, and the
//! result would depend on the order of merges. It stays until a write replaces it. Everything that interprets a state
//! uses [`Siblings::visible`] instead. See `docs/decisions/merges.md`.
//!
//! Apart from the special cases that the functions below explain, each write of a redundant version is one of these:
//!
//! - A write that a sibling's lineage has too. A delete counts as a sibling.
//! - An attempt that the key's context covers, because a retry has replaced it.
//! - An attempt of a request that a sibling's lineage has too. This needs no `retry_of_ms_ago`, and also hides a
//!   retry whose first attempt was read and deleted elsewhere.
//! - A write-back.
//! - Under update-wins, a delete that has been replaced, or a write that it had seen.
//! - A write of a value that was deleted and collected.
//!
//! A version that is itself a write-back is compared only with deletes. So a key stays deleted if one side of a
//! network partition deletes two siblings while the other stores their join.
//!
//! A version that also has another client's edit stays visible. Its merge then needs a base that contains the
//! retried edit, so that this is not applied twice.

use crate::base::id::Dot;
use crate::model::version::{DotSet, Lineage, RequestMark, SeenRequests, Siblings, Version, WriteKind};
use std::collections::BTreeSet;

impl Siblings {
    /// Returns the live versions that are not redundant, in dot order. Some may have expired.
    pub fn visible(&self) -> impl Iterator<Item = &(Dot, Version)> {
        let redundant = self.redundant_dots();
        self.iter().filter(move |(dot, _)| !redundant.contains(dot))
    }

    /// Returns the dots of the redundant versions.
    pub fn redundant_dots(&self) -> Vec<Dot> {
        let mut redundant = self.redundant_by_lineage();
        if self.len() > 1 && self.has_edit_log() {
            redundant.extend(self.without_own_edits(&redundant));
        }
        redundant
    }

    fn redundant_by_lineage(&self) -> Vec<Dot> {
        if self.len() < 2 || !self.lists_requests() {
            return Vec::new();
        }
        let mut remaining = Vec::from_iter(
            self.iter().filter(|(_, version)| version.log.is_none()).map(|entry| Candidate::of(entry, self)),
        );
        remaining.sort_by_key(|candidate| candidate.version.stamp);
        let mut redundant = remove(&mut remaining, |candidate, others| {
            others.iter().any(|other| {
                other.lineage.dots.contains(candidate.dot)
                    && (candidate.lineage.within(&other.lineage) || other.lineage.follows_merge())
            })
        });
        // This rule relies on the retry being visible, so it must come before the next, which may hide a retry.
        redundant.extend(remove(&mut remaining, |candidate, others| {
            candidate.adds_only(self, others, |_, mark| self.seen().contains(mark.dot()))
        }));
        let has_unreceived = remaining.iter().any(|candidate| !candidate.unreceived.is_empty());
        if remaining.len() > 1 && (has_unreceived || self.repeats_request_of(&remaining)) {
            redundant.extend(remove(&mut remaining, |candidate, others| {
                candidate.adds_only(self, others, |compared, mark| self.has_attempt_in(compared, mark))
            }));
        }
        // This rule comes last, because the attempt may be the only version that still shows others to be redundant.
        redundant.extend(remove(&mut remaining, |candidate, others| {
            !others.is_empty() && candidate.is_unmerged_leftover(self)
        }));
        redundant
    }

    fn lists_as_deleted(&self, mark: RequestMark) -> bool {
        self.requests()
            .any(|write| write.kind == WriteKind::Deleted && write.mark.request() == mark.request())
    }

    /// Returns whether a delete, among `others` or replaced, has seen an attempt of the request with this mark.
    fn is_deleted(&self, mark: RequestMark, others: &[&Candidate]) -> bool {
        let deletes = Vec::from_iter(others.iter().copied().filter(|other| other.version.is_delete()));
        self.has_attempt_in(&deletes, mark) || self.lists_as_deleted(mark)
    }

    /// Returns whether one of these versions descends from an attempt of the request with this mark.
    fn has_attempt_in(&self, versions: &[&Candidate], mark: RequestMark) -> bool {
        let mut attempts = self.requests().filter(|write| write.mark.request() == mark.request());
        attempts.any(|attempt| versions.iter().any(|version| version.lineage.dots.contains(attempt.dot)))
            || versions.iter().any(|version| version.unreceived.contains(mark))
    }

    /// Returns whether the request of some candidate is listed more than once. This saves comparing all pairs of lists.
    fn repeats_request_of(&self, candidates: &[Candidate]) -> bool {
        let own = BTreeSet::from_iter(
            candidates.iter().filter_map(|it| Some(it.version.requests().next()?.mark.request())),
        );
        // A get asks this several times. The first byte of a mark rules out nearly all writes.
        let mut is_first_byte = [false; 1 << u8::BITS];
        for mark in &own {
            is_first_byte[usize::from(mark.0[0])] = true;
        }
        let is_own =
            |mark: RequestMark| is_first_byte[usize::from(mark.0[0])] && own.contains(&mark.request());
        self.requests().filter(|write| is_own(write.mark)).count() > own.len()
    }

    /// Returns whether the key's versions must still be joined, and one of them has an attempt that a retry replaced.
    /// The context must then go on covering that attempt.
    pub(crate) fn has_abandoned_attempt(&self) -> bool {
        self.len() > 1 && self.requests().any(|write| self.seen().contains(write.mark.dot()))
    }
}

struct Candidate<'a> {
    dot: Dot,
    version: &'a Version,
    lineage: Lineage,
    unreceived: SeenRequests,
    collected: DotSet,
}

impl<'a> Candidate<'a> {
    fn of((dot, version): &'a (Dot, Version), state: &Siblings) -> Candidate<'a> {
        Candidate {
            dot: *dot,
            version,
            lineage: Lineage::of_version(*dot, version),
            unreceived: version.unreceived_requests(),
            collected: state.collected_before(version),
        }
    }

    /// Returns whether the key's context covers the version's attempt, because a retry has replaced it.
    fn is_abandoned(&self, state: &Siblings) -> bool {
        self.version.request.is_some_and(|mark| state.seen().contains(mark.dot()))
    }

    /// Returns whether the version is an abandoned attempt into which nothing was merged, and its retry has been
    /// replaced. The retry had all that it has, even if the later writes are of an era that no longer lists this.
    fn is_unmerged_leftover(&self, state: &Siblings) -> bool {
        let Some(own) = self.version.requests().next() else { return false };
        let is_other_attempt = |(dot, version): &(Dot, Version)| {
            *dot != self.dot
                && version.request.is_some_and(|mark| {
                    mark.request() == own.mark.request() && !state.seen().contains(mark.dot())
                })
        };
        let has_retry = || state.iter().chain(state.hidden()).any(is_other_attempt);
        !self.version.defers_era() && self.is_abandoned(state) && !has_retry()
    }

    /// Returns whether the version is a duplicate attempt or a write-back, and all its edits that `others` lack are
    /// duplicates. `is_duplicate` gets those of `others` that the version is compared with.
    fn adds_only(
        &self,
        state: &Siblings,
        others: &[Candidate],
        is_duplicate: impl Fn(&[&Candidate], RequestMark) -> bool,
    ) -> bool {
        let is_write_back = self.is_write_back();
        // Beside other values, a write-back still saves their join some steps.
        let others = Vec::from_iter(others.iter().filter(|it| !is_write_back || it.version.is_delete()));
        if others.is_empty() {
            return false;
        }
        if !is_write_back && !self.version.request.is_some_and(|mark| is_duplicate(&others, mark)) {
            return false;
        }
        let rest = self.edits_to_keep(state, &others, |mark| is_duplicate(&others, mark));
        // The others need not be comparable with each other, as when one of them follows a merge that is missing.
        let lineages = || others.iter().map(|other| &other.lineage);
        let theirs = DotSet::union(lineages().map(|lineage| &lineage.dots));
        let is_theirs = |lineage: &Lineage| {
            lineage.dots.within(&theirs)
                && (lineage.era.is_none() || lineages().any(|it| it.era == lineage.era))
        };
        // An editor's value needs the very attempt that it follows, unless that was deleted.
        let is_needed = others.iter().any(|other| {
            !other.version.is_delete()
                && other.lineage.starts_within(&self.lineage.dots)
                && !other.lineage.starts_within(&theirs)
        });
        let is_deleted = || self.version.request.is_some_and(|mark| state.is_deleted(mark, &others));
        is_theirs(&rest) && (!is_needed || is_deleted())
    }

    fn is_write_back(&self) -> bool {
        self.version.receipt.is_some() && self.version.content.value().is_some()
    }

    /// Returns the part of the version's lineage that `others` must have for it to be redundant.
    fn edits_to_keep(
        &self,
        state: &Siblings,
        others: &[&Candidate],
        is_duplicate: impl Fn(RequestMark) -> bool,
    ) -> Lineage {
        let is_write_back = self.is_write_back();
        let mut rest = self.lineage.clone();
        for write in self.version.writes() {
            if write.kind == WriteKind::WriteBack || is_duplicate(write.mark) {
                rest.dots = rest.dots.minus(&write.span());
            }
        }
        // A retry that has created the document again must keep its delete in force against the other values.
        if self.is_abandoned(state) || others.iter().all(|other| other.version.is_delete()) {
            for write in state.requests().filter(|write| write.kind == WriteKind::Deleted) {
                rest.dots = rest.dots.minus(&write.span());
            }
        }
        // The retry of a stale put has added only its own change to a successor, so no sibling has its original.
        let had_writes = !rest.dots.is_empty();
        // The inputs that a write-back has read from other nodes look collected too, but it is their only copy.
        if !is_write_back {
            rest.dots = rest.dots.minus(&self.collected);
        }
        // If a context has no lineage, each attempt begins an era of its own, although all have the same history.
        let has_own_era = !is_write_back
            && self.version.lists_requests()
            && rest.era.is_some()
            && rest.era == Lineage::unknown(self.dot).era;
        // A hashed era was collected with those writes. An editor's era is in its merge, which this has not replaced.
        if rest.follows_merge() || (rest.dots.is_empty() && (had_writes || has_own_era)) {
            rest.era = None;
        }
        rest
    }
}

/// Removes the candidates that are redundant beside the others, and returns their dots. They go one at a time, so that
/// two versions cannot hide each other.
fn remove(
    remaining: &mut Vec<Candidate>,
    is_redundant: impl Fn(&Candidate, &[Candidate]) -> bool,
) -> Vec<Dot> {
    let mut removed = Vec::new();
    for _ in 0..remaining.len() {
        let candidate = remaining.remove(0);
        if is_redundant(&candidate, remaining) {
            removed.push(candidate.dot);
        } else {
            remaining.push(candidate);
        }
    }
    removed
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, PluginHash, RequestId};
    use crate::model::version::{Ancestry, Content, REQUESTS_MAX, Receipt, Requests, Stamp, StoredRequest};
    use bytes::Bytes;

    const ADA: Dot = Dot { actor: ActorId(1), counter: 1 };
    const BEN: Dot = Dot { actor: ActorId(2), counter: 1 };
    const JOIN: Dot = Dot { actor: ActorId(3), counter: 1 };
    const EQUAL_JOIN: Dot = Dot { actor: ActorId(4), counter: 1 };
    const DELETE: Dot = Dot { actor: ActorId(5), counter: 1 };

    fn dots(all: &[Dot]) -> DotSet {
        let mut dots = DotSet::new();
        for dot in all {
            dots.join(&DotSet::only(*dot));
        }
        dots
    }

    fn tombstone(lineage: &[Dot], requests: Requests) -> Version {
        let lineage = Lineage { era: None, dots: dots(lineage) };
        Version {
            content: Content::Tombstone,
            stamp: Stamp::default(),
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
            created: Default::default(),
            ancestry: Some(Box::new(Ancestry { lineage, past: Bytes::new(), requests: Some(requests) })),
            log: None,
        }
    }

    /// Stores the join of Ada's and Ben's writes, by an owner whose own copy lacks the `unreceived` ones.
    fn write_back(state: &mut Siblings, dot: Dot, unreceived: &[Dot]) {
        let mut writes = vec![StoredRequest::write_back(dot, 0)];
        for (input, id) in [(ADA, 1), (BEN, 2)] {
            let mark = RequestMark::new(RequestId([id; 16]), 0);
            writes.push(StoredRequest { dot: input, previous: 0, mark, kind: WriteKind::Edit });
        }
        let mut requests = Requests::join(&[writes], REQUESTS_MAX);
        requests.unreceived = dots(unreceived);
        let receipt =
            Receipt { merged_from: vec![ADA, BEN], plugin: PluginHash([0; 32]), epoch: 0, generation: 1 };
        let version = Version {
            content: Content::Value(Bytes::from_static(b"joined")),
            receipt: Some(receipt),
            ..tombstone(&[ADA, BEN, dot], requests)
        };
        state.write(&dots(&[ADA, BEN]), dot, 0, version);
    }

    #[test]
    fn unmerged_attempt_is_hidden_in_any_era() {
        // A merge may have added Ben's acknowledged write to the attempt alone.
        for (may_be_merged, hidden) in [(false, &[ADA][..]), (true, &[])] {
            let mark = RequestMark::new(RequestId([1; 16]), 0).with_rank(0);
            let writes = vec![StoredRequest { dot: ADA, previous: 0, mark, kind: WriteKind::Edit }];
            let requests = Requests { defers_era: may_be_merged, ..Requests::join(&[writes], REQUESTS_MAX) };
            let attempt = Version {
                content: Content::Value(Bytes::from_static(b"put")),
                request: Some(mark),
                ..tombstone(&[BEN, ADA], requests)
            };
            let mut delete = tombstone(&[DELETE], Requests::default());
            delete.ancestry.as_mut().unwrap().lineage.era = Lineage::unknown(DELETE).era;
            let mut state = Siblings::default();
            state.write(&dots(&[BEN]), ADA, 0, attempt);
            state.write(&mark.with_rank(1).earlier_attempts(), DELETE, 0, delete);
            assert_eq!(state.redundant_dots(), hidden);
        }
    }

    #[test]
    fn retry_hides_an_attempt_of_unknown_lineage() {
        let mut state = Siblings::default();
        for (dot, rank) in [(ADA, 0), (BEN, 1)] {
            let mark = RequestMark::new(RequestId([1; 16]), 0).with_rank(rank);
            let writes = vec![StoredRequest { dot, previous: 0, mark, kind: WriteKind::Edit }];
            let mut version = Version {
                content: Content::Value(Bytes::from_static(b"put")),
                request: Some(mark),
                ..tombstone(&[dot], Requests::join(&[writes], REQUESTS_MAX))
            };
            version.ancestry.as_mut().unwrap().lineage.era = Lineage::unknown(dot).era;
            state.write(&mark.earlier_attempts(), dot, 0, version);
        }
        assert_eq!(state.redundant_dots(), [ADA]);
        state.write(&dots(&[BEN]), DELETE, 0, tombstone(&[BEN, DELETE], Requests::default()));
        assert_eq!(state.redundant_dots(), [ADA]);
    }

    #[test]
    fn delete_of_an_editor_keeps_no_attempt_visible() {
        let missing = Dot { actor: ActorId(6), counter: 1 };
        for merge in [missing, BEN] {
            let mark = RequestMark::new(RequestId([1; 16]), 0);
            let listed = |dot| {
                let write = StoredRequest { dot, previous: 0, mark, kind: WriteKind::Edit };
                Requests::join(&[vec![write]], REQUESTS_MAX)
            };
            let created = Dot { actor: ActorId(7), counter: 1 };
            let retry = Version {
                content: Content::Value(Bytes::from_static(b"put")),
                request: Some(mark),
                ..tombstone(&[created, BEN], listed(BEN))
            };
            let mut of_editor = tombstone(&[JOIN], Requests::default());
            of_editor.ancestry.as_mut().unwrap().lineage.era = Lineage::after_merge(merge, 0).era;

            let mut state = Siblings::default();
            state.write(&dots(&[created]), BEN, 0, retry);
            state.write(&dots(&[created, ADA]), DELETE, 0, tombstone(&[created, ADA, DELETE], listed(ADA)));
            state.write(&DotSet::new(), JOIN, 0, of_editor);
            assert_eq!(state.redundant_dots(), [BEN], "after {merge}");
        }
    }

    #[test]
    fn only_a_delete_hides_equal_write_backs() {
        let mut state = Siblings::default();
        write_back(&mut state, JOIN, &[]);
        write_back(&mut state, EQUAL_JOIN, &[]);
        assert_eq!(state.visible().count(), 2);
        state.write(&dots(&[ADA, BEN]), DELETE, 0, tombstone(&[ADA, BEN, DELETE], Requests::default()));
        assert_eq!(state.redundant_dots(), [JOIN, EQUAL_JOIN]);
    }

    #[test]
    fn value_beside_a_delete_hides_no_write_back() {
        let mut state = Siblings::default();
        write_back(&mut state, JOIN, &[]);
        write_back(&mut state, EQUAL_JOIN, &[]);
        state.write(&dots(&[ADA]), DELETE, 0, tombstone(&[ADA, DELETE], Requests::default()));
        assert_eq!(state.visible().count(), 3);
    }

    #[test]
    fn delete_of_one_input_hides_no_write_back() {
        for unreceived in [Vec::new(), vec![BEN]] {
            let mut state = Siblings::default();
            write_back(&mut state, JOIN, &unreceived);
            state.write(&dots(&[ADA]), DELETE, 0, tombstone(&[ADA, DELETE], Requests::default()));
            assert_eq!(state.visible().count(), 2);
        }
    }
}
