//! The state of a key in a `siblings` or `resolver` keyspace: a causal context and the live versions.
//!
//! A merge keeps each version that is on both sides, or is on one side and not covered by the other's
//! context. The merged context is the union, and a replaced version takes the other attempts of its request with it
//! (see `first_attempts`). Resolution and sibling limits are handled elsewhere.

use crate::base::id::{Dot, Millis, RequestId};
use crate::model::version::causal::done::{DONE_MAX, DONE_USUAL};
use crate::model::version::{
    Consensus, Content, Done, DoneSet, DotSet, FIRST_ATTEMPTS, RequestMark, Version, expiry,
};
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A causal context, and the live versions in dot order. The context contains every version's dot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Siblings {
    seen: DotSet,
    versions: Vec<(Dot, Version)>,
    /// The requests of recently replaced versions. They do not affect the digest.
    done: DoneSet,
    /// In a reader's view of a state, the redundant versions that it leaves out. They are never stored from here.
    hidden: Vec<(Dot, Version)>,
    /// In a reader's view, the writes in the edit logs of the expired versions.
    expired: DotSet,
    /// The Paxos state of the key's checked writes.
    pub(in crate::model::version) consensus: Option<Arc<Consensus>>,
}

impl Siblings {
    /// Builds a state from decoded parts. Returns `None` unless the dots ascend and are in `seen`.
    pub fn from_parts(seen: DotSet, versions: Vec<(Dot, Version)>) -> Option<Siblings> {
        let ascending = versions.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let within = versions.iter().all(|(dot, _)| dot.counter > 0 && seen.contains(*dot));
        (ascending && within).then(|| Siblings { seen, versions, ..Siblings::default() })
    }

    /// Returns the state with these completed requests.
    #[must_use]
    pub fn with_done(mut self, done: DoneSet) -> Siblings {
        self.done = done;
        self
    }

    /// Returns the requests whose versions were recently replaced.
    pub fn done(&self) -> &DoneSet {
        &self.done
    }

    /// Returns all dots that the state has seen.
    pub fn seen(&self) -> &DotSet {
        &self.seen
    }

    /// Returns the live versions in dot order.
    pub fn iter(&self) -> impl Iterator<Item = &(Dot, Version)> {
        self.versions.iter()
    }

    /// Returns the number of live versions, including deletes.
    pub fn len(&self) -> usize {
        self.versions.len()
    }

    /// Returns whether there is no live version.
    pub fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    /// Returns the number of visible, unexpired versions at `now`, counting identical ones once (R1).
    pub fn len_distinct(&self, now: Millis) -> usize {
        if self.versions.len() <= 1 {
            return self.versions.iter().filter(|(_, version)| !version.is_expired(now)).count();
        }
        let (firsts, redundant) = (self.firsts(), self.redundant_dots());
        let is_shown = |(dot, version): &(Dot, Version)| !version.is_expired(now) && !redundant.contains(dot);
        let live = firsts.iter().zip(&self.versions).filter(|(_, entry)| is_shown(entry));
        live.map(|(first, _)| first).collect::<BTreeSet<_>>().len()
    }

    /// Returns the total size of the versions that `gone` does not cover, counting identical values once.
    pub fn size_bytes(&self, gone: &DotSet) -> usize {
        let left = self.versions.iter().filter(|(dot, _)| !gone.contains(*dot));
        left.map(|(_, version)| version.history_bytes()).sum::<usize>() + self.value_bytes(gone)
    }

    fn value_bytes(&self, gone: &DotSet) -> usize {
        if self.versions.len() <= 1 {
            let left = self.versions.iter().filter(|(dot, _)| !gone.contains(*dot));
            return left.map(|(_, version)| version.content.size_bytes()).sum();
        }
        let firsts = self.firsts();
        let left = firsts.iter().zip(&self.versions).filter(|(_, (dot, _))| !gone.contains(*dot));
        let left: BTreeSet<usize> = left.map(|(first, _)| *first).collect();
        left.into_iter().map(|first| self.versions[first].1.content.size_bytes()).sum()
    }

    /// Returns, for each version, the index of the first one with the same content.
    pub fn firsts(&self) -> Vec<usize> {
        if self.versions.len() == 1 {
            return vec![0];
        }
        // Ordering by length first leaves few values whose bytes must be compared.
        let mut known: BTreeMap<Option<(usize, &Bytes)>, usize> = BTreeMap::new();
        let contents =
            self.versions.iter().map(|(_, version)| version.content.value().map(|it| (it.len(), it)));
        contents.enumerate().map(|(index, content)| *known.entry(content).or_insert(index)).collect()
    }

    /// Returns the request with this id, if its version is live or was recently replaced.
    pub fn of_request(&self, id: RequestId) -> Option<Done> {
        let is_of_it = RequestMark::with_id(id);
        // Of two attempts, the one that readers get comes first.
        let mut attempts = self.iter().filter(|(_, version)| version.request.as_ref().is_some_and(is_of_it));
        let first = attempts.next();
        let visible = attempts.next().into_iter().flat_map(|_| self.visible());
        let live = visible.chain(first).find_map(|(dot, version)| {
            let request = version.request.filter(is_of_it)?;
            Some(Done { stamp: version.stamp, dot: *dot, request })
        });
        let listed = |(_, version): &(Dot, Version)| {
            let write =
                version.requests().find(|write| is_of_it(&write.mark) && self.seen.contains(write.dot))?;
            Some(Done { stamp: version.stamp, dot: write.dot, request: write.mark })
        };
        live.or_else(|| self.done.iter().find(|done| is_of_it(&done.request)).copied())
            .or_else(|| self.iter().find_map(listed))
    }

    /// Returns the mark under which a write was stored, if the state still knows it.
    pub(crate) fn mark_of(&self, dot: Dot) -> Option<RequestMark> {
        let live = self.iter().filter_map(|(dot, version)| Some((*dot, version.request?)));
        let done = self.done.iter().map(|done| (done.dot, done.request));
        let listed = self.requests().map(|write| (write.dot, write.mark));
        Some(live.chain(done).chain(listed).find(|(other, _)| *other == dot)?.1)
    }

    /// Applies a write: drops the versions that `context` covers, and adds `version` under `dot`, whose span
    /// starts after `previous`.
    pub fn write(&mut self, context: &DotSet, dot: Dot, previous: u64, version: Version) {
        assert!(!self.seen.contains(dot), "{dot} was issued before");
        assert!(!context.contains(dot), "a client has seen {dot} before it was issued");
        let replaced = self.iter().filter(|entry| self.is_seen_in(context, entry));
        self.remove(&Vec::from_iter(replaced.map(|(dot, _)| *dot)));
        self.seen.join(&DotSet::single(dot, previous));
        self.seen.join(context);
        self.drop_first_attempts();
        self.drop_replaced_attempts();
        self.done.keep_newest(DONE_MAX);
        debug_assert!(!self.seen.covers_first_attempt(&version), "{dot} needs the mark of a retry");
        let at = self.versions.partition_point(|(other, _)| *other < dot);
        self.versions.insert(at, (dot, version));
        self.check();
    }

    /// Merges `other` into this state. Returns the dots that have different content on the two sides, for
    /// which the local content is kept.
    #[must_use]
    pub fn sync(&mut self, other: &Siblings) -> Vec<Dot> {
        let length = self.requests_kept_with(other);
        let reused = self.join(other);
        // This comes first, because the newer requests of one side of a network partition would otherwise evict the only
        // sign that the other side has replaced an attempt.
        self.drop_replaced_attempts();
        self.done.keep_newest(length);
        reused
    }

    /// Removes the versions of whose request a write has replaced another attempt.
    fn drop_replaced_attempts(&mut self) {
        self.remove(&self.replaced_attempts());
    }

    /// Merges an older stored fragment of the same copy into this one, like [`Siblings::sync`]. A vote has seen nothing,
    /// and leaves the versions exactly as they were written.
    pub(crate) fn fold(&mut self, other: &Siblings) -> Vec<Dot> {
        if !self.seen.is_empty() && !other.seen.is_empty() {
            return self.sync(other);
        }
        let length = self.requests_kept_with(other);
        let reused = self.join(other);
        self.done.keep_newest(length);
        reused
    }

    /// Returns how many replaced requests a merge keeps. Only a write begins or ends a long list, so a state that
    /// follows the other decides.
    fn requests_kept_with(&self, other: &Siblings) -> usize {
        let [mine, theirs] = [self, other].map(|state| state.done.iter().len().max(DONE_USUAL));
        if mine.max(theirs) == DONE_USUAL {
            return DONE_USUAL;
        }
        match (other.seen.within(&self.seen), self.seen.within(&other.seen)) {
            (true, false) => mine,
            (false, true) => theirs,
            _ => DONE_MAX,
        }
    }

    /// The common part of [`Siblings::sync`] and [`Siblings::fold`]. It keeps all replaced requests of both states.
    fn join(&mut self, other: &Siblings) -> Vec<Dot> {
        let mut reused = Vec::new();
        self.done.join(&other.done);
        Consensus::sync(&mut self.consensus, &other.consensus);
        if self.seen == other.seen && self.same_dots(other) {
            for ((dot, mine), (_, theirs)) in self.versions.iter_mut().zip(&other.versions) {
                if !mine.is_same_write(theirs) {
                    reused.push(*dot);
                }
                mine.take_bytes(theirs);
            }
            return reused;
        }
        let mut joined = Vec::with_capacity(self.versions.len() + other.versions.len());
        let (mut left, mut right) =
            (std::mem::take(&mut self.versions).into_iter().peekable(), other.versions.iter().peekable());
        loop {
            let order = match (left.peek(), right.peek()) {
                (None, None) => break,
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some((mine, _)), Some((theirs, _))) => mine.cmp(theirs),
            };
            match order {
                std::cmp::Ordering::Less => {
                    if let Some((dot, mine)) = left.next() {
                        match other.seen.contains(dot) {
                            true => self.done.note(dot, &mine),
                            false => joined.push((dot, mine)),
                        }
                    }
                }
                std::cmp::Ordering::Greater => {
                    if let Some((dot, theirs)) = right.next() {
                        match self.seen.contains(*dot) {
                            true => self.done.note(*dot, theirs),
                            false => joined.push((*dot, theirs.clone())),
                        }
                    }
                }
                std::cmp::Ordering::Equal => {
                    if let (Some(mut mine), Some(theirs)) = (left.next(), right.next()) {
                        if !mine.1.is_same_write(&theirs.1) {
                            reused.push(mine.0);
                        }
                        mine.1.take_bytes(&theirs.1);
                        joined.push(mine);
                    }
                }
            }
        }
        self.versions = joined;
        self.seen.join(&other.seen);
        self.drop_first_attempts();
        self.check();
        reused
    }

    /// Drops the first attempts that have been retried, if their marks have no rank.
    fn drop_first_attempts(&mut self) {
        if self.seen.last(FIRST_ATTEMPTS) > 0 {
            let covered = self
                .iter()
                .filter(|(_, version)| !version.has_rank() && self.seen.covers_first_attempt(version));
            self.remove(&Vec::from_iter(covered.map(|(dot, _)| *dot)));
        }
    }

    /// Forgets the replaced requests that are beyond the usual number, or were outside the retry window at this time.
    pub(crate) fn forget_requests(&mut self, at: Millis) {
        self.done.forget_older(at);
    }

    /// Removes versions, and remembers their requests.
    fn remove(&mut self, dots: &[Dot]) {
        for (dot, gone) in self.versions.extract_if(.., |(dot, _)| dots.contains(dot)) {
            self.done.note(dot, &gone);
        }
    }

    /// Returns whether nodes of protocol 10 cannot decode this state.
    pub fn needs_protocol_11(&self) -> bool {
        self.done.iter().len() > DONE_USUAL
            || self.iter().any(|(_, version)| version.created > Millis(0) || version.log.is_some())
    }

    fn same_dots(&self, other: &Siblings) -> bool {
        self.versions.len() == other.versions.len()
            && self.versions.iter().zip(&other.versions).all(|(mine, theirs)| mine.0 == theirs.0)
    }

    /// Returns a state with the same history and different live versions.
    pub(in crate::model::version) fn with_versions(&self, versions: Vec<(Dot, Version)>) -> Siblings {
        let (seen, done, consensus) = (self.seen.clone(), self.done.clone(), self.consensus.clone());
        let siblings = Siblings { seen, versions, done, consensus, ..Siblings::default() };
        siblings.check();
        siblings
    }

    /// Returns the state as readers see it: without its expired and redundant versions.
    pub(in crate::model::version) fn live_at(&self, now: Millis) -> Cow<'_, Siblings> {
        let redundant = self.redundant_dots();
        if redundant.is_empty() && !self.iter().any(|(_, version)| version.is_expired(now)) {
            return Cow::Borrowed(self);
        }
        let unexpired = self.iter().filter(|(_, version)| !version.is_expired(now)).cloned();
        let (hidden, versions) = unexpired.partition(|(dot, _)| redundant.contains(dot));
        let expired = self.iter().filter(|(_, version)| version.is_expired(now));
        let expired = DotSet::union(expired.filter_map(|(_, version)| Some(&version.log.as_ref()?.dots)));
        let mut live = Siblings { hidden, expired, ..self.with_versions(versions) };
        live.show_decisive();
        Cow::Owned(live)
    }

    /// Returns the versions that a reader's value depends on: the visible ones, and the hidden ones that change their join.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &(Dot, Version)> {
        let mut left_out = self.redundant_dots();
        if !left_out.is_empty() {
            let live = self.live_at(Millis(0));
            left_out.retain(|dot| live.iter().all(|(shown, _)| shown != dot));
        }
        self.iter().filter(move |(dot, _)| !left_out.contains(dot))
    }

    /// Lets the hidden versions take part in a join whose result they change. They expire with the document.
    fn show_decisive(&mut self) {
        if self.hidden.is_empty() || self.values().next().is_none() {
            return;
        }
        let (dots, expires_at) =
            (self.hidden_but_decisive(), expiry::of_resolution(self.iter().map(|(_, it)| it)));
        for (dot, version) in self.hidden.extract_if(.., |(dot, _)| dots.contains(dot)) {
            let at = self.versions.partition_point(|(other, _)| *other < dot);
            self.versions.insert(at, (dot, Version { expires_at, ..version }));
        }
    }

    /// Returns the redundant versions that [`crate::model::version::KeyState::live_at`] has left out. A merge may need their pasts.
    pub(crate) fn hidden(&self) -> impl Iterator<Item = &(Dot, Version)> {
        self.hidden.iter()
    }

    /// Returns the edits of a document that a reader's view has left out because their versions have expired.
    pub(in crate::model::version) fn expired(&self) -> &DotSet {
        &self.expired
    }

    /// Returns the dots that the state has seen, and those of the writes that its versions descend from. A version
    /// can descend from a write that has yet to arrive.
    pub(crate) fn seen_or_inherited(&self) -> DotSet {
        let lineages = self.iter().filter_map(|(_, version)| Some(&version.ancestry.as_ref()?.lineage.dots));
        DotSet::union(lineages.chain(self.logged_dots()).chain([&self.seen]))
    }

    /// Returns the dots that the versions' edit logs name.
    pub(in crate::model::version) fn logged_dots(&self) -> impl Iterator<Item = &DotSet> {
        self.iter().chain(self.hidden()).filter_map(|(_, version)| Some(&version.log.as_ref()?.dots))
    }

    /// See [`crate::model::version::KeyState::drop_expired`].
    pub(in crate::model::version) fn drop_expired(&mut self, now: Millis) -> bool {
        let mut any = false;
        self.versions.iter_mut().for_each(|(_, version)| any |= version.drop_bytes(now));
        any
    }

    /// Returns the live versions that are not deletes.
    pub fn values(&self) -> impl Iterator<Item = &(Dot, Version)> {
        self.versions.iter().filter(|(_, version)| version.content != Content::Tombstone)
    }

    /// Asserts that the dots ascend and lie within the context.
    fn check(&self) {
        assert!(
            self.versions.windows(2).all(|pair| pair[0].0 < pair[1].0),
            "siblings in dot order, once each"
        );
        assert!(
            self.versions.iter().all(|(dot, _)| self.seen.contains(*dot)),
            "every sibling's dot was seen"
        );
    }
}
