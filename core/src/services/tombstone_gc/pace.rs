//! How fast a GC coordinator works. Rounds follow each other at once while there is a backlog, and pause otherwise,
//! because each costs every member two syncs.
//!
//! The search may read only so many heads that yield nothing. That limits its cost but not the rate of collection: while
//! the search lags, more keys of each page become due.
//!
//! Larger or overlapping rounds would need a new protocol, because members refuse the former and abandon the
//! latter.

use super::candidates::RESCAN_PERIODS;
use crate::base::id::KeyspaceId;
use crate::model::config::Config;
use std::collections::BTreeMap;

/// How many heads the search may pass over in a period, which is 20,480 a second by default.
const HEADS_PER_PERIOD: i64 = 4_096;
/// The most that the search may save up, for example while other keyspaces have their turns.
const HEADS_SAVED_MAX: i64 = 25 * HEADS_PER_PERIOD;
/// The number of full batches after which the next keyspace has its turn.
const TURN_BATCHES: u32 = 64;
/// After a round that was not full, one period is skipped for this many members: about 30 ms for each by default.
const MEMBERS_PER_PERIOD: usize = 7;
/// One in this many bytes of the markers' memory is left to first attempts, and to other GC coordinators.
const RESERVE_SHARE: usize = 16;

/// Returns the size of its markers from which a node proposes no more keys. The members of a scope fill up together, and
/// a round that one of them refuses would only leave useless markers on the others.
pub(super) fn proposal_bytes_max(config: &Config) -> usize {
    config.gc_marker_bytes - config.gc_marker_bytes / RESERVE_SHARE
}

/// When the next batch is gathered, and from which keyspace.
#[derive(Default)]
pub(super) struct Pace {
    /// Negative after a page that was larger than what remained.
    heads_left: i64,
    periods_to_skip: u64,
    /// The id of the keyspace whose turn it is.
    turn: u32,
    batches_in_turn: u32,
    /// How many keyspaces have their turns before one with a backlog continues. No pause follows these turns.
    hurried_turns: usize,
    /// The keyspaces that get no batch at present, and for how many more periods they wait.
    waiting: BTreeMap<KeyspaceId, u64>,
}

impl Pace {
    /// Begins a period, and returns whether a batch may be gathered in it.
    pub(super) fn period(&mut self) -> bool {
        self.heads_left = (self.heads_left + HEADS_PER_PERIOD).min(HEADS_SAVED_MAX);
        self.waiting.retain(|_, periods| {
            *periods -= 1;
            *periods > 0
        });
        let is_skipped = self.periods_to_skip > 0;
        self.periods_to_skip -= u64::from(is_skipped);
        !is_skipped
    }

    pub(super) fn may_search(&self) -> bool {
        self.heads_left > 0
    }

    pub(super) fn searched(&mut self, heads: usize) {
        self.heads_left -= heads as i64;
    }

    /// Returns the keyspace to search first.
    pub(super) fn turn(&self) -> KeyspaceId {
        KeyspaceId(self.turn)
    }

    pub(super) fn is_waiting(&self, keyspace: KeyspaceId) -> bool {
        self.waiting.contains_key(&keyspace)
    }

    /// Records that a gathering has ended in this keyspace, while `others` may also have something due. Returns whether
    /// any of them has a backlog.
    pub(super) fn gathered(&mut self, keyspace: KeyspaceId, is_full: bool, others: usize) -> bool {
        if is_full && self.batches_in_turn < TURN_BATCHES {
            (self.turn, self.batches_in_turn) = (keyspace.0, self.batches_in_turn + 1);
            return true;
        }
        (self.turn, self.batches_in_turn) = (keyspace.0.wrapping_add(1), 0);
        let has_backlog = is_full || self.hurried_turns > 0;
        self.hurried_turns = if is_full { others } else { self.hurried_turns.saturating_sub(1) };
        has_backlog
    }

    /// Pauses after a round with this many members.
    pub(super) fn pause(&mut self, members: usize) {
        self.periods_to_skip = (members / MEMBERS_PER_PERIOD) as u64;
    }

    /// Lets a keyspace wait for the next period, because nothing else limits how many Paxos rounds run at once.
    pub(super) fn began_atomic_round(&mut self, keyspace: KeyspaceId) {
        self.waiting.insert(keyspace, 1);
    }

    /// Lets a keyspace wait, because each key that some members confirm takes their memory, even if it is not collected.
    pub(super) fn mostly_refused(&mut self, keyspace: KeyspaceId) {
        self.waiting.insert(keyspace, RESCAN_PERIODS);
    }
}
