//! Keys whose operands are validated or joined later: less and less often while that fails.
//!
//! The keys that rest are bounded. A key that is forgotten here is tended once it is next read or written, or met by a walk over
//! all keys (`fence/walk`). In: failures, keys seen with operands. Out: keys that are due. Absent: tending (`tend`).

use crate::id::Millis;
use crate::target::Target;
use crate::turn::{Timer, Turn};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A key rests so long after its first failure, then twice as long each time.
const REST_MS: u64 = 1_000;
const REST_MS_MAX: u64 = 30_000;
/// After a join whose result is too large: only a delete makes it smaller.
const TOO_LARGE_REST_MS: u64 = 600_000;
/// A read has seen operands: the replicas have a moment to join them by themselves.
const SEEN_REST_MS: u64 = 200;
/// Keys that rest.
const RESTS_MAX: usize = 10_000;

/// See the head of this file.
#[derive(Default)]
pub(super) struct Rests {
    rests: BTreeMap<Bytes, Rest>,
    /// The rests that are not over yet. A rest that is over stays in `rests`, for its count of failures.
    order: BTreeSet<(Millis, Bytes)>,
    /// When the one timer of all rests is due.
    next: Option<Millis>,
}

struct Rest {
    tried_at: Millis,
    until: Millis,
    failures: u32,
    reason: String,
}

impl Rests {
    pub(super) fn is_resting(&self, now: Millis, storage_key: &Bytes) -> bool {
        self.rests.get(storage_key).is_some_and(|rest| now < rest.until)
    }

    /// Why an operation is not worth another join just now.
    pub(super) fn why_no_join(&self, now: Millis, storage_key: &Bytes) -> Option<String> {
        let rest = self.rests.get(storage_key)?;
        if rest.failures == 0 || rest.until <= now {
            return None;
        }
        let is_final = rest.until.since(rest.tried_at) > REST_MS_MAX;
        (is_final || now < rest.tried_at.after(REST_MS)).then(|| rest.reason.clone())
    }

    /// A key's call of the plugin failed: the key is tended again later.
    pub(super) fn failed(
        &mut self,
        turn: &mut Turn,
        storage_key: &Bytes,
        reason: String,
        is_too_large: bool,
    ) {
        let now = turn.now;
        let failures = self.rests.get(storage_key).map_or(0, |rest| rest.failures) + 1;
        let rest_ms = match is_too_large {
            true => TOO_LARGE_REST_MS,
            false => (REST_MS << failures.min(16).saturating_sub(1)).min(REST_MS_MAX),
        };
        let rest = Rest { tried_at: now, until: now.after(rest_ms), failures, reason };
        self.set(turn, storage_key.clone(), rest);
    }

    fn set(&mut self, turn: &mut Turn, storage_key: Bytes, rest: Rest) {
        self.end(&storage_key);
        if self.rests.len() >= RESTS_MAX
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.rests.remove(&oldest);
        }
        let until = rest.until;
        self.order.insert((until, storage_key.clone()));
        self.rests.insert(storage_key, rest);
        self.wake(turn, until);
    }

    /// Nothing is left to do for a key, or something has changed: the key's rest ends.
    pub(super) fn end(&mut self, storage_key: &Bytes) {
        if let Some(rest) = self.rests.remove(storage_key) {
            self.order.remove(&(rest.until, storage_key.clone()));
        }
    }

    /// A key was seen with operands that are not joined.
    pub(super) fn seen(&mut self, turn: &mut Turn, target: &Target) {
        let now = turn.now;
        if !self.rests.contains_key(&target.storage_key) && self.rests.len() < RESTS_MAX {
            let until = now.after(SEEN_REST_MS);
            let rest = Rest { tried_at: now, until, failures: 0, reason: "it was not tried yet".into() };
            self.set(turn, target.storage_key.clone(), rest);
        }
    }

    pub(super) fn wake(&mut self, turn: &mut Turn, at: Millis) {
        match self.next {
            Some(next) if next <= at => return,
            Some(next) => turn.clear_timer(next, Timer::Tend),
            None => {}
        }
        self.next = Some(at);
        turn.set_timer(at, Timer::Tend);
    }

    /// The timer has come.
    pub(super) fn woken(&mut self) {
        self.next = None;
    }

    /// The next key whose rest is over. If there is none, the timer is set for the first rest to end.
    pub(super) fn take_due(&mut self, turn: &mut Turn) -> Option<Bytes> {
        let at = self.order.first()?.0;
        if at > turn.now {
            self.wake(turn, at);
            return None;
        }
        let (_, storage_key) = self.order.pop_first()?;
        debug_assert!(self.rests.contains_key(&storage_key), "a key in the order has a rest");
        // No timer would end the rest again, if a clock that is put back made it last.
        self.rests.get_mut(&storage_key).into_iter().for_each(|rest| rest.until = Millis(0));
        Some(storage_key)
    }
}
