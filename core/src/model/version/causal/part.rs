//! Parts of a key's siblings, which are sent or logged in place of the whole state so that a write does not carry the
//! siblings that it leaves unchanged (docs/decisions/request-cost.md).

use crate::base::id::Dot;
use crate::model::version::{DotSet, FIRST_ATTEMPTS, Siblings};

impl Siblings {
    /// Returns the part of this state that has only seen `seen`, if that leaves out at least half of its bytes.
    pub(crate) fn part(&self, seen: DotSet) -> Option<Siblings> {
        let omitted_bytes = self.size_bytes(&seen);
        if omitted_bytes == 0 || 2 * omitted_bytes < self.size_bytes(&DotSet::new()) {
            return None;
        }
        let versions = self.iter().filter(|(dot, _)| seen.contains(*dot)).cloned().collect();
        let done = self.done().within(&seen);
        Some(Siblings::from_parts(seen, versions)?.with_done(done))
    }

    /// Like [`Siblings::part`], for the part whose merge with `older` gives this state. There is none if a version of
    /// `older` was replaced, or if it was changed otherwise, for example by garbage collection.
    ///
    /// The new writes must have seen nothing of `older`, because the part does not record it.
    pub(crate) fn added_to(&self, older: &Siblings) -> Option<Siblings> {
        let seen = self.seen().minus(older.seen());
        if seen.is_empty() || self.consensus != older.consensus {
            return None;
        }
        // A disk may fold parts without the rest, which alone can tell whether an attempt was replaced.
        let names_attempts =
            |part: &Siblings| part.done().iter().len() > 0 || part.seen().last(FIRST_ATTEMPTS) > 0;
        let part = self.part(seen).filter(|part| !names_attempts(part))?;
        let mut merged = part.clone();
        let is_exact =
            merged.fold(older).is_empty() && merged.seen() == self.seen() && merged.iter().eq(self.iter());
        is_exact.then_some(part)
    }

    /// Returns whether a merge with this state would keep none of the values of `other`.
    pub(crate) fn supersedes_all(&self, other: &Siblings) -> bool {
        let progress = |siblings: &Siblings| siblings.consensus.as_ref().map(|it| it.progress());
        let keeps_proposal = other.has_open_proposal() && progress(self) <= progress(other);
        !keeps_proposal && other.iter().all(|(dot, _)| self.seen().contains(*dot) && !self.is_live(*dot))
    }

    /// Returns whether a proposal waits beside the versions.
    pub(crate) fn has_open_proposal(&self) -> bool {
        self.consensus.as_ref().is_some_and(|consensus| consensus.proposal.is_some())
    }

    fn is_live(&self, dot: Dot) -> bool {
        self.iter().any(|(live, _)| *live == dot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::{ActorId, Millis};
    use crate::model::version::{Content, Stamp, Version};

    fn dot(counter: u64) -> Dot {
        Dot { actor: ActorId(1), counter }
    }

    /// Returns `older` with a write of ten bytes that replaces these dots.
    fn written(older: &Siblings, counter: u64, replaced: &[u64]) -> Siblings {
        let version = Version {
            content: Content::Value(vec![counter as u8; 10].into()),
            stamp: Stamp::default(),
            content_type: None,
            request: None,
            receipt: None,
            expires_at: (counter == 1).then_some(Millis(1)),
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        let mut context = DotSet::new();
        replaced.iter().for_each(|counter| context.join(&DotSet::single(dot(*counter), counter - 1)));
        let mut newer = older.clone();
        newer.write(&context, dot(counter), counter - 1, version);
        newer
    }

    #[test]
    fn a_part_holds_only_what_a_write_changed() {
        let older = (1..=3).fold(Siblings::default(), |state, counter| written(&state, counter, &[]));
        let newer = written(&older, 4, &[]);
        let mut part = newer.added_to(&older).expect("three siblings are unchanged");
        assert_eq!(part.iter().map(|(dot, _)| dot.counter).collect::<Vec<_>>(), [4]);
        assert_eq!(
            (1..=4).map(|n| part.seen().contains(dot(n))).collect::<Vec<_>>(),
            [false, false, false, true]
        );
        assert_eq!(part.sync(&older), []);
        assert_eq!(part, newer);

        assert_eq!(written(&older, 4, &[2]).added_to(&older), None, "a version is replaced");
        assert_eq!(older.added_to(&older), None);
        let mut pruned = newer.clone();
        assert!(pruned.drop_expired(Millis(u64::MAX / 2)));
        assert_eq!(pruned.added_to(&older), None, "a merge would bring back the expired bytes");
    }
}
