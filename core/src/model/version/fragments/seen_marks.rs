//! The request marks that a lattice's context carries (R19).
//!
//! A delete's coordinator may be cut off from the writes that its client saw, and hold other attempts of them. With
//! these marks it removes those at once, before a later write can build on them.

use super::{Fragments, StoredAttempt};
use crate::base::id::{ActorId, Dot, Millis};
use crate::base::wire::Malformed;
use crate::model::version::{DotSet, Era, Lineage, Span};
use std::collections::BTreeMap;

/// How many marks a context carries. Each takes about 12 bytes of every reply.
const MARKS_MAX: usize = 16;
/// The era of a token's lineage that holds marks. Nodes that do not know them ignore the lineage of a lattice, whereas
/// they would reject a token with a new field.
const ERA: Era = Era::Hash(*b"lattice requests");

/// The latest writes that a client has seen, by [`StoredAttempt::request`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeenMarks(BTreeMap<u64, Dot>);

impl SeenMarks {
    /// Encodes the marks within `seen`, if there are any. Each becomes a span whose actor is the request. It starts at
    /// the dot's counter, and its length is the position of the dot's actor in `seen`.
    pub(crate) fn to_lineage(&self, seen: &DotSet) -> Option<Lineage> {
        let mut dots = DotSet::new();
        for (request, dot) in self.0.iter().filter(|(_, dot)| seen.contains(**dot)) {
            let position = seen.spans().partition_point(|span| span.actor < dot.actor) as u64 + 1;
            dots.push(Span {
                actor: ActorId(*request),
                after: dot.counter,
                upto: dot.counter.checked_add(position)?,
            });
        }
        (!dots.is_empty()).then_some(Lineage { era: Some(ERA), dots })
    }

    /// Takes the marks out of a token's lineage, if that is what it holds.
    pub(crate) fn take(lineage: &mut Option<Lineage>, seen: &DotSet) -> Result<SeenMarks, Malformed> {
        let mut marks = SeenMarks::default();
        let Some(lineage) = lineage.take_if(|lineage| lineage.era == Some(ERA)) else { return Ok(marks) };
        for mark in lineage.dots.spans() {
            let span = seen.spans().get((mark.upto - mark.after - 1) as usize);
            let dot = span.map(|span| Dot { actor: span.actor, counter: mark.after });
            marks.0.insert(
                mark.actor.0,
                dot.filter(|dot| seen.contains(*dot)).ok_or(Malformed("request mark"))?,
            );
        }
        Ok(marks)
    }

    /// Returns the marks as attempts that a delete has seen.
    fn attempts(&self) -> impl Iterator<Item = StoredAttempt> {
        self.0.iter().map(|(request, dot)| StoredAttempt {
            dot: *dot,
            previous: dot.counter - 1,
            request: *request,
            expires_at: None,
            is_retry: false,
            missed_read_quorum: false,
            milestone: None,
        })
    }
}

impl Fragments {
    /// Returns the marks for a client that has `seen` these writes. The actors take turns to add their latest live one.
    /// The marks of its `earlier` context stand in for the writes that have not arrived here.
    ///
    /// A context is also an ETag, so the choice must not depend on [`StoredAttempt::is_retry`]. That changes without a
    /// write, and can differ between replicas whose digests are equal.
    pub(crate) fn seen_marks(&self, seen: &DotSet, earlier: Option<&SeenMarks>, now: Millis) -> SeenMarks {
        let live = DotSet::union(self.live_at(now).iter().map(|fragment| &fragment.claim)).intersection(seen);
        let mut attempts: Vec<StoredAttempt> = Vec::new();
        for of_actor in self.attempts.chunk_by(|one, other| one.dot.actor == other.dot.actor) {
            let latest = of_actor.iter().rev().filter(|it| !it.is_unreceived() && live.contains(it.dot));
            attempts.extend(latest.take(MARKS_MAX));
        }
        attempts.extend(earlier.into_iter().flat_map(SeenMarks::attempts).filter(|it| !self.covers(it.dot)));
        attempts.sort_by_key(|attempt| attempt.dot);
        let mut by_age = Vec::with_capacity(attempts.len());
        for of_actor in attempts.chunk_by(|one, other| one.dot.actor == other.dot.actor) {
            for (age, attempt) in of_actor.iter().rev().enumerate() {
                by_age.push((age, attempt.dot, attempt.request));
            }
        }
        by_age.sort_unstable();
        SeenMarks(by_age.into_iter().take(MARKS_MAX).map(|(_, dot, request)| (request, dot)).collect())
    }

    /// Like [`Fragments::remember_unreceived`], but also removes the other attempts of the writes that have `marks`.
    pub(crate) fn remember_deleted(&mut self, unreceived: &DotSet, marks: &SeenMarks, at: Millis) {
        let attempts = Vec::from_iter(marks.attempts().filter(|attempt| unreceived.contains(attempt.dot)));
        // The list has one entry for each dot, so a span must not end at a dot that has a mark.
        let mut unmarked = DotSet::new();
        for mut span in unreceived.spans().iter().copied() {
            while attempts.iter().any(|it| it.dot == Dot { actor: span.actor, counter: span.upto }) {
                span.upto -= 1;
            }
            if span.after < span.upto {
                unmarked.push(span);
            }
        }
        self.join_attempts(&attempts, &[]);
        self.remember_unreceived(&unmarked, at);
    }
}
