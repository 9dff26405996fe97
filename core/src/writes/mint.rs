//! Whether a write may have a dot, and which dot and stamp it is given.
//!
//! In: a write whose draft is at hand. Out: what the write is stored under, or why not. Absent: whose dots they are, and when an
//! actor is durable (`membership`).

use super::{Awaits, Minted, Write, write_back};
use crate::config::Config;
use crate::draft::{Draft, Home, Issued};
use crate::fence::{Graves, Seals, collector};
use crate::id::{Dot, OpId};
use crate::keyspaces::Keyspaces;
use crate::membership::Membership;
use crate::mutant::Mutant;
use crate::origin::Origin;
use crate::request::Problem;
use crate::ring::Ring;
use crate::sight::Sight;
use crate::turn::Turn;
use crate::version::{DotSet, Stamp};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Keys of which the last own dot is remembered.
const LAST_DOTS_MAX: usize = 10_000;

/// What a write is handed with a draft: a [`Sight`], in which the membership may issue dots and stamps.
pub(crate) struct Mint<'a> {
    pub(crate) config: &'a Config,
    pub(crate) ring: &'a Ring,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) graves: &'a Graves,
    pub(crate) membership: &'a mut Membership,
    /// The dot of a seal is noted here.
    pub(crate) seals: &'a mut Seals,
}

/// The last dots that this node issued as a stand-in, by storage key.
#[derive(Default)]
pub(super) struct LastDots(BTreeMap<Bytes, u64>);

impl Mint<'_> {
    pub(crate) fn sight(&self) -> Sight<'_> {
        let Mint { config, ring, keyspaces, graves, .. } = *self;
        Sight { config, ring, keyspaces, graves, membership: self.membership }
    }

    /// A dot and a stamp for a draft whose dots are `known`. None: the actor is not durable yet.
    pub(super) fn issue(
        &mut self,
        turn: &mut Turn,
        last_dots: &mut LastDots,
        draft: &Draft,
        known: &DotSet,
    ) -> Option<Issued> {
        let dot = self.membership.mint(turn)?;
        let stamp = self.membership.issue_stamp(self.membership.wall_time(turn.now), Stamp::default());
        let previous = match draft.home {
            Home::Object => known.last(dot.actor),
            Home::Hints(_) => last_dots.previous(turn.config, &draft.target.storage_key, known, dot),
        };
        Some(Issued { dot, previous, stamp })
    }

    /// A register's write is stamped above all that its client saw (R15).
    pub(super) fn issue_for_register(&mut self, turn: &mut Turn, write: &Write) -> Result<Issued, Problem> {
        let wall = self.membership.wall_time(turn.now);
        let seen = write.context.as_ref().and_then(|context| context.stamp).unwrap_or_default();
        let after = if turn.mutant(Mutant::ClockAlone) { Stamp::default() } else { seen };
        let buried = self.graves.stamp_buried(&write.target);
        let ago_ms = write.retry_of_ms_ago().filter(|_| !turn.mutant(Mutant::RetryElsewhereTakesEffect));
        // A retry counts from its first attempt: whatever was written since stays above the retry.
        let first_attempt = ago_ms
            .map(|ago_ms| Stamp { millis: wall.0.saturating_sub(ago_ms), logical: 0 }.max(after.next()));
        if first_attempt.is_some_and(|stamp| stamp <= buried) {
            // The first attempt may have been carried out and deleted since.
            return Err(write.first_attempt_unknown());
        }
        let dot = self.membership.mint_unnamed(turn);
        // The stamp is also above a delete that was collected: that delete is not there any more to lose against.
        let stamp = self.membership.issue_stamp(wall, after.max(buried));
        Ok(Issued { dot, previous: 0, stamp: first_attempt.map_or(stamp, |first| stamp.min(first)) })
    }
}

impl LastDots {
    /// The dot of this key that a stand-in's new `dot` follows, as far as what it holds proves it.
    ///
    /// A stand-in forgets a key when its hints have gone home. A span that began at what it still
    /// knows would claim its own dots that went home, and sync would take them for overwritten
    /// (R13). Only where the last dot is remembered and held does the span begin there; otherwise it is the
    /// one dot.
    fn previous(&mut self, config: &Config, object: &Bytes, known: &DotSet, dot: Dot) -> u64 {
        let held = known.last(dot.actor);
        if config.has(Mutant::StandInVouchesForAll) {
            return held;
        }
        if self.0.len() >= LAST_DOTS_MAX {
            self.0.clear();
        }
        match self.0.insert(object.clone(), dot.counter) {
            Some(last) if held >= last && held < dot.counter => held,
            _ => dot.counter - 1,
        }
    }
}

impl Write {
    /// Whether the write may still have a dot. The write may have waited too long, or an owner's key may be another node's by now.
    pub(super) fn may_take_effect(&self, turn: &mut Turn, sight: &Sight) -> Result<(), Problem> {
        if sight.membership.is_late(self.until_ms) {
            turn.counters.late += 1;
            return Err(Problem::Late);
        }
        let is_entitled = match self.origins.first() {
            Some(Origin::Owner) => write_back::owns(sight, &self.target, &self.primaries),
            Some(Origin::Collection) => {
                collector(sight.ring, sight.membership, &self.target) == Some(turn.config.node)
            }
            Some(Origin::Client { .. } | Origin::Peer { .. } | Origin::Scan { .. }) | None => true,
        };
        if is_entitled { Ok(()) } else { Err(Problem::Stale { missing: Vec::new() }) }
    }

    /// The write is in the draft's state, and goes to the replicas with that state.
    pub(super) fn ride_with(&mut self, draft: &mut Draft, op: OpId, minted: Minted) {
        assert!(!self.has_dot(), "a write has one dot");
        debug_assert!(
            draft.state().is_some_and(|state| state.covers(minted.issued.dot, minted.issued.stamp)),
            "the state that replicas acknowledge covers the write's dot"
        );
        draft.unsent.push(op);
        self.awaits = Awaits::Replicas { minted, replication: None };
    }
}
