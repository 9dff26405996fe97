//! The state of a key in an atomic keyspace, which is that of a Paxos acceptor (R24).
//!
//! ```text
//!   promised ballot │ accepted ballot │ the accepted version │ the last writes, for retries
//! ```
//!
//! Two states merge into the higher promise and the higher accepted state. Anti-entropy and rebalancing therefore
//! carry Paxos state like any other. See `docs/decisions/consensus.md`.

use super::{Content, Register, RequestMark, Stamp, Version};
use crate::base::id::{ActorId, Dot, Millis};
use crate::base::ring::PlanVersion;

/// How many recent writes a key remembers.
/// Each takes about 35 bytes.
pub const HISTORY_MAX: usize = 32;
/// How many writes a key remembers however old they are, for a client that retries after a crash.
const HISTORY_MIN: usize = 8;
/// How many ballot numbers there are in a millisecond.
const NUMBERS_PER_MS: u64 = 1_000;
/// The bits of a term that hold the plan. The generation is above them.
const PLAN_BITS: u32 = 40;
/// How long garbage collection leaves an unfinished round to its proposer.
pub(crate) const UNFINISHED_MS: u64 = 2_000;

/// Orders the rounds of a key. A write's *revision* is the ballot of the round that introduced it.
///
/// A ballot names no proposer. A replica promises each ballot only once, so at most one proposer gets a majority.
/// That keeps the fencing token at 16 bytes. In return, a proposer whose vote was lost must take a new ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// The metadata generation and the plan under which the round ran, or 0 for a key from a backup.
    pub term: u64,
    /// Starts from the proposer's clock, so that it rarely has to ask twice. Safety does not depend on that.
    pub number: u64,
}

impl Ballot {
    /// Lies below the ballot of every round.
    pub const ZERO: Ballot = Ballot { term: 0, number: 0 };

    /// Returns the term of a plan.
    pub fn term_of(generation: u64, plan: PlanVersion) -> u64 {
        (generation << PLAN_BITS).saturating_add(plan.0)
    }

    /// Returns the first ballot number of a millisecond.
    pub fn number_at(wall: Millis) -> u64 {
        wall.0.saturating_mul(NUMBERS_PER_MS)
    }

    /// Returns the first ballot of `term` that begins a run, and lies above both this ballot and the clock.
    ///
    /// A *run* is the ballots of one millisecond. The proposer of checked writes that wins the promise for the first
    /// owns them all, because no other asks for one in between.
    pub fn next_run(self, term: u64, wall: Millis) -> Ballot {
        let lowest = if self.term == term { self.time().after(1) } else { Millis(0) };
        Ballot { term, number: Ballot::number_at(lowest.max(wall)) }
    }

    /// Returns how many ballots follow this one in its run.
    pub fn left_in_run(self) -> u64 {
        NUMBERS_PER_MS - 1 - self.number % NUMBERS_PER_MS
    }

    /// Returns the ballot that follows this one in its run.
    pub fn next(self) -> Ballot {
        assert!(self.left_in_run() > 0, "a proposer uses only the ballots that it owns");
        Ballot { number: self.number + 1, ..self }
    }

    /// Returns the time for which the number stands.
    pub fn time(self) -> Millis {
        Millis(self.number / NUMBERS_PER_MS)
    }

    /// Returns the revision of the write with this dot.
    pub fn of_dot(dot: Dot) -> Ballot {
        Ballot { term: dot.actor.0, number: dot.counter }
    }

    /// Returns the dot of the write with this revision.
    pub fn dot(self) -> Dot {
        Dot { actor: ActorId(self.term), counter: self.number }
    }

    /// Returns the fencing token that clients get. Its byte order is the order of the ballots.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.term) << u64::BITS | u128::from(self.number)).to_be_bytes()
    }
}

/// A write that a key remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastWrite {
    /// Its revision.
    pub revision: Ballot,
    /// When it was proposed. The times of a key's writes never decrease.
    pub at: Millis,
    /// For a checked write, the rest of its timestamp. It is 0 in an atomic key, which does not store it.
    pub logical: u32,
    /// The mark of its request.
    pub request: RequestMark,
}

impl PastWrite {
    /// Returns the timestamp of a checked write.
    pub fn stamp(&self) -> Stamp {
        Stamp { millis: self.at.0, logical: self.logical }
    }
}

/// The last writes of a key, by which a retry learns whether its first attempt took effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Oldest first. The last one is the current version.
    pub writes: Vec<PastWrite>,
    /// The newest write that was dropped from the list. Without one, the list begins with the key's creation.
    pub forgotten: Option<PastWrite>,
    /// The last write that gave the key a value when it had none. It outlasts the list, so that a late retry of
    /// an `if_absent` put does not take its own key for somebody else's.
    pub creation: Option<PastWrite>,
    /// The key is not collected before this time, because a retry of its last write may still come.
    pub kept_until: Millis,
}

impl History {
    /// Appends a write, and drops those that are too many or older than `window_ms`.
    pub fn push(&mut self, mut write: PastWrite, window_ms: u64) {
        if let Some(last) = self.writes.last() {
            write.at = write.at.max(last.at);
        }
        self.kept_until = write.at.after(window_ms);
        self.writes.push(write);
        let outdated = self.writes.partition_point(|past| past.at.after(window_ms) < write.at);
        let kept = (self.writes.len() - outdated).clamp(HISTORY_MIN, HISTORY_MAX);
        let dropped = self.writes.len().saturating_sub(kept);
        self.forgotten = self.writes.drain(..dropped).next_back().or(self.forgotten);
    }

    /// Returns the writes that a retry can find.
    pub fn known(&self) -> impl Iterator<Item = &PastWrite> {
        self.writes.iter().chain(&self.creation)
    }

    /// Returns whether the list has every write that followed this revision.
    pub fn reaches_back_to(&self, revision: Ballot) -> bool {
        // An earlier revision than the creation's belongs to a key that was deleted and collected since.
        self.forgotten.as_ref().or(self.writes.first()).is_some_and(|oldest| oldest.revision <= revision)
    }
}

/// The state of an atomic key on one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acceptor {
    /// The replica accepts no lower ballot. It is never below `accepted`.
    pub promised: Ballot,
    /// The ballot in which `register` and `history` were accepted.
    pub accepted: Ballot,
    /// The version, whose dot is its revision.
    pub register: Register,
    /// The last writes. They are boxed, so that the states of other keys need no more space.
    pub history: Box<History>,
}

impl Acceptor {
    /// Returns the state that holds nothing but a promise.
    pub fn of_promise(promised: Ballot) -> Acceptor {
        Acceptor { promised, ..Acceptor::default() }
    }

    /// Merges `other` by keeping the higher promise and the higher accepted state.
    pub fn sync(&mut self, other: &Acceptor) {
        let promised = self.promised.max(other.promised);
        if other.accepted > self.accepted {
            self.clone_from(other);
        }
        self.promised = promised;
    }

    /// Returns whether no round has reached this replica.
    pub fn is_empty(&self) -> bool {
        self.promised == Ballot::ZERO
    }

    /// Returns whether the last round that reached this replica was completed here.
    pub fn is_quiescent(&self) -> bool {
        self.promised == self.accepted
    }

    /// Returns the revision and the version, unless the key was deleted or never written.
    pub fn value(&self) -> Option<(Ballot, &Version)> {
        let (dot, version) = self.register.winner.as_ref()?;
        (version.content != Content::Tombstone).then_some((Ballot::of_dot(*dot), version))
    }

    /// Returns whether the key has a value whose time is over. Only a round may remove it.
    pub fn has_expired(&self, now: Millis) -> bool {
        self.value().is_some_and(|(_, version)| version.is_expired(now))
    }

    /// Replaces the value with a tombstone of the same revision.
    pub fn expire(&mut self) {
        if let Some((_, version)) = &mut self.register.winner {
            version.content = Content::Tombstone;
            (version.content_type, version.expires_at, version.request) = (None, None, None);
        }
    }

    /// Returns whether garbage collection may remove the record. Otherwise it needs a round first.
    pub fn is_removable(&self) -> bool {
        self.is_quiescent() && self.value().is_none()
    }

    /// Returns when garbage collection should look at the key, or `None` for never.
    pub(super) fn collectable_at(&self) -> Option<Millis> {
        match self.value() {
            Some((_, version)) => version.expires_at,
            None if self.is_empty() => None,
            None if self.is_quiescent() => Some(self.history.kept_until.max(self.promised.time())),
            None => Some(self.promised.time().after(UNFINISHED_MS)),
        }
    }

    /// Returns the state for a backup. Its ballots are in term 0, because the cluster that restores it may have
    /// a lower plan, and could then never write the key.
    pub fn for_backup(&self) -> Acceptor {
        let Some((dot, version)) = &self.register.winner else { return Acceptor::default() };
        let ballot = Ballot { term: 0, number: dot.counter };
        let register = Register::of(ballot.dot(), version.clone());
        Acceptor { promised: ballot, accepted: ballot, register, history: Box::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_MS: u64 = 100;

    fn ballot(number: u64) -> Ballot {
        Ballot { term: 1, number }
    }

    fn history(times: impl IntoIterator<Item = u64>) -> History {
        let mut history = History::default();
        for (number, at) in (10..).zip(times) {
            let write = PastWrite {
                revision: ballot(number),
                at: Millis(at),
                logical: 0,
                request: RequestMark([0; 16]),
            };
            history.push(write, WINDOW_MS);
        }
        history
    }

    #[test]
    fn sync_keeps_both_maxima() {
        let accepted =
            Acceptor { accepted: ballot(2), history: history([1]).into(), ..Acceptor::of_promise(ballot(2)) };
        let promise = Acceptor::of_promise(ballot(5));
        for (mut mine, theirs) in [(accepted.clone(), &promise), (promise.clone(), &accepted)] {
            mine.sync(theirs);
            assert_eq!(mine, Acceptor { promised: ballot(5), ..accepted.clone() });
        }
    }

    #[test]
    fn history_knows_what_it_dropped() {
        let aged = history([0; HISTORY_MIN + 1].into_iter().chain([500]));
        assert_eq!((aged.writes.len(), aged.kept_until), (HISTORY_MIN, Millis(600)));
        assert_eq!([10, 11].map(|number| aged.reaches_back_to(ballot(number))), [false, true]);

        let full = history([0; HISTORY_MAX + 2]);
        assert_eq!((full.writes.len(), full.forgotten.unwrap().revision), (HISTORY_MAX, ballot(11)));
    }

    #[test]
    fn history_begins_with_the_creation() {
        assert_eq!([9, 10].map(|number| history([0, 1]).reaches_back_to(ballot(number))), [false, true]);
        assert!(!History::default().reaches_back_to(ballot(10)));
    }

    #[test]
    fn tokens_sort_like_ballots() {
        let terms = [(1, 9), (1, 256), (2, 1)]
            .map(|(generation, plan)| Ballot::term_of(generation, PlanVersion(plan)));
        let ballots =
            terms.into_iter().flat_map(|term| [255, 256, u64::MAX].map(|number| Ballot { term, number }));
        assert!(ballots.map(Ballot::to_bytes).is_sorted_by(|one, next| one < next));
    }
}
