//! Skips a stretch of dead keys, which are deleted or expired, without sending them.
//!
//! After a round in which the replicas sent only dead keys, the coordinator asks them only how far their dead
//! keys reach. Copies that are all dead have a dead join, so the scan can continue where the shortest stretch
//! ends. An ordinary round reads on from there, in which a tombstone hides an older value as usual.
//!
//! Digests of the stretches are compared only where each difference needs a get. Elsewhere they would cost a hash for
//! each tombstone, and fail when replicas differ harmlessly, as during collection. Omitting tombstones from every page
//! would need a second read whenever a key among them is live on only some replicas, and could not serve atomic keys.
//!
//! A short stretch can cost one more round trip. Skipped keys are not repaired; that is left to anti-entropy.

use super::{Answer, Leg, Range, ScanRequest, Skip, Stretch};
use crate::base::id::Millis;
use crate::base::rows::Rows;
use crate::cluster::placement::Placement;
use crate::model::catalog::Policy;
use crate::model::request::Show;
use crate::model::storage_key;
use crate::model::version::{Digest, KeyState, codec};
use crate::runtime::step::{PageSize, StepContext};
use bytes::Bytes;

/// How many records the first round over a stretch reads. Those beyond its end are read for nothing.
const RECORDS_FIRST: u32 = 64;
/// The factor by which each further round reads more.
const GROWTH: u32 = 8;
/// The maximum number of heads that a replica decodes in one step of its event loop.
const RECORDS_MAX: u32 = 4_096;
/// The maximum size of those heads.
const BYTES_MAX: usize = 1 << 20;

/// Returns the page that a replica reads for a request.
pub(super) fn page(skip: Skip) -> PageSize {
    PageSize::heads(skip.records_max.clamp(1, RECORDS_MAX) as usize, BYTES_MAX).in_rows()
}

/// Returns the state of a copy that can add no value to a join. An undecodable copy is not dead.
fn dead_state(head: &Bytes, wall: Millis) -> Option<KeyState> {
    let state = codec::outline(head).ok()?;
    let is_dead = match &state {
        // A version that is redundant in this copy may be visible in a join.
        KeyState::Causal(siblings) => siblings.iter().all(|(_, version)| version.is_gone(wall)),
        // Only a round may expire an atomic value.
        KeyState::Atomic(acceptor) => acceptor.is_removable(),
        KeyState::Lww(_) | KeyState::Lattice(_) => !state.is_live(wall),
    };
    is_dead.then_some(state)
}

impl Answer {
    /// Reduces a page of `range` to the stretch of dead keys with which it begins.
    pub(super) fn into_stretch(self, ctx: &mut StepContext, range: &Range, skip: Skip) -> Answer {
        let Answer { records, mut upto, .. } = self;
        let mut stretch = Stretch { keys: 0, has_ended: false, digest: Digest([0; 16]) };
        let mut hasher = blake3::Hasher::new();
        for row in records.iter() {
            let Some(state) = dead_state(&records.share(row.head), skip.wall) else {
                let key = Bytes::copy_from_slice(row.key);
                upto = if range.backwards { storage_key::after(&key) } else { key };
                stretch.has_ended = true;
                break;
            };
            stretch.keys += 1;
            if skip.with_digest {
                hasher.update(&(row.key.len() as u64).to_be_bytes());
                hasher.update(row.key);
                hasher.update(&state.digest_of_versions().0);
            }
        }
        hasher.finalize_xof().fill(&mut stretch.digest.0);
        ctx.counters.scan_tombstones_skipped += u64::from(stretch.keys);
        Answer { records: Rows::default(), upto, stretch: Some(stretch) }
    }

    fn is_all_dead(&self, wall: Millis) -> bool {
        self.records.iter().all(|row| dead_state(&self.records.share(row.head), wall).is_some())
    }
}

impl<W> Leg<W> {
    /// Returns the request for the next round, if an ordinary round that read as far as `upto` seems to have
    /// ended within a stretch.
    pub(super) fn first_skip(&self, place: &Placement, answers: &[Answer], upto: &Bytes) -> Option<Skip> {
        let ScanRequest { entry, gets_differing, wall, .. } = &self.wanted;
        let is_within = upto != self.part.end() && answers.iter().all(|answer| answer.is_all_dead(*wall));
        if !is_within || !self.may_skip(place) {
            return None;
        }
        // An atomic delete that only some replicas hold may not be chosen. A feed, too, needs a get of each key
        // on which they differ.
        let with_digest = entry.settings.policy == Policy::Atomic || *gets_differing;
        Some(Skip { records_max: RECORDS_FIRST, wall: *wall, with_digest })
    }

    /// Handles the answers to `skip`, of which the shortest ends at `upto`. Returns the request for the next
    /// round, or `None` if that must be an ordinary one.
    pub(super) fn pass_stretch(&mut self, place: &Placement, skip: Skip, upto: Bytes) -> Option<Skip> {
        if !self.may_skip(place) {
            return None;
        }
        let stretches = Vec::from_iter(self.answers.iter().filter_map(|answer| answer.stretch));
        let shortest = *stretches.iter().min_by_key(|stretch| stretch.keys)?;
        if stretches.iter().any(|stretch| stretch.digest != shortest.digest) {
            // If only the last deletes are in flight, the replicas agree on the shortest stretch.
            let may_agree = (1..skip.records_max).contains(&shortest.keys);
            return may_agree.then_some(Skip { records_max: shortest.keys, ..skip });
        }
        let ends_here =
            |answer: &Answer| answer.upto == upto && answer.stretch.is_some_and(|it| it.has_ended);
        let goes_on = !self.answers.iter().any(ends_here);
        self.wanted.range.advance_to(upto);
        goes_on.then_some(Skip { records_max: (skip.records_max * GROWTH).min(RECORDS_MAX), ..skip })
    }

    /// Returns whether dead keys may be skipped in the current slots.
    fn may_skip(&self, place: &Placement) -> bool {
        let ScanRequest { entry, show, .. } = &self.wanted;
        // A listing of conflicts skips whole slots instead.
        if *show == Show::Conflicts {
            return false;
        }
        if entry.settings.policy != Policy::Atomic {
            return true;
        }
        // A scan reads one set of primaries, and a moving atomic key needs a majority of two.
        let (first, last) =
            (storage_key::slot_at(&self.part.from), storage_key::last_slot_before(&self.part.to));
        let replica_map = place.replica_map(entry);
        replica_map
            .overlaps_between(first, last)
            .all(|overlap| replica_map.second_set(overlap.first.first_token()).is_none())
    }
}
