//! Fills a scan's page from the replies of enough replicas.
//!
//! This yields the keys or counts, the keys that need repair, and the rest of the range.
//!
//! A key is in doubt if it may have been collected, or an actor of it retired, between two replies
//! (docs/decisions/scans.md). The round is then repeated from the first such key, so a range in which a replica lags is
//! read about twice. A get for every such key would limit those pages to `GETS_MAX` keys, and rejecting every round
//! that overlaps a collection would stop scans under steady deletes.
//!
//! A key that changes between the two rounds can still cost a get, even in a page of counts or conflicts. That get
//! reads the values, and its failure fails such a page.

use super::join::{Copies, Joined};
use super::{Ended, Found, GETS_MAX, Held, Leg, RECORDS_MAX, ScanRequest};
use crate::base::mutant::mutant;
use crate::base::rows::Row;
use crate::cluster::placement::Placement;
use crate::model::catalog::Policy;
use crate::model::request::{KeyExport, LoneValues, Show};
use crate::model::storage_key;
use crate::model::version::codec::Lone;
use crate::runtime::step::StepContext;
use bytes::Bytes;

/// A lower bound on the number of records requested from a replica in later rounds.
const RECORDS_MIN: usize = 16;
/// The maximum number of keys that one page repairs. Anti-entropy handles a replica that lags by more.
const REPAIRS_MAX: usize = 16;

impl<W> Leg<W> {
    pub(super) fn into_page(self) -> Ended {
        let rest = Some(self.wanted.range).filter(|range| !range.is_empty());
        Ended::Page { found: self.found, counts: self.counts, differing: self.differing, rest }
    }

    /// Adds the joined replies to the page. Returns whether the page is complete.
    pub(super) fn merge_replies(&mut self, ctx: &StepContext, place: &Placement) -> bool {
        self.read_ahead.observe(&self.answers, &self.part);
        self.has_advanced = true;
        // Stop where the shortest reply ends, because that replica may hold keys beyond it.
        let mut upto = self.part.end().clone();
        for answer in &self.answers {
            upto = self.part.earlier(&upto, &answer.upto).clone();
        }
        if mutant!(ctx, ListSkips) {
            let far = self.answers.iter().map(|answer| &answer.upto);
            upto = if self.part.backwards { far.min() } else { far.max() }.unwrap_or(&upto).clone();
        }
        if let Some(skip) = self.skip {
            self.skip = self.pass_stretch(place, skip, upto);
            return self.wanted.range.is_empty();
        }
        let mut looked_at = self.part.clone();
        if looked_at.backwards {
            looked_at.from = upto.clone()
        } else {
            looked_at.to = upto.clone()
        }
        let with_values = self.wanted.show.bytes_max().is_some();
        let answers = std::mem::take(&mut self.answers);
        let wall = self.wanted.wall;
        let doubtful_join = |copies: &Copies| copies.doubtful_join(answers.len(), wall);
        let (mut joined, mut taken) = (Joined::new(&answers, &looked_at), 0);
        loop {
            taken += self.take_lone_values(&mut joined);
            if let Some(last) = joined.last_key().filter(|_| self.remaining_capacity().is_none()) {
                let last = Bytes::copy_from_slice(last);
                self.wanted.range.advance_to(if looked_at.backwards {
                    last
                } else {
                    storage_key::after(&last)
                });
                return true;
            }
            let Some((storage_key, copies)) = joined.next() else { break };
            if self.only_conflicts && copies.holders < answers.len() {
                // The other replicas skipped this slot, and may hold a version that replaces the conflict.
                if copies.conflict(&storage_key, self.wanted.wall).is_some() {
                    self.must_confirm = true;
                    self.has_advanced = false;
                    self.wanted.range.advance_to(storage_key);
                    return false;
                }
                continue;
            }
            if self.needs_round(place, &storage_key, &copies, answers.len())
                || (self.wanted.gets_differing && !copies.are_equal(answers.len()))
            {
                self.take_unsettled(storage_key, &copies);
            } else if let Some(digest) = doubtful_join(&copies)
                && self.seen_once.get(&storage_key) != Some(&digest)
            {
                // Between two replies, an outdated version may have been repaired and its dot collected. No later
                // round can find that version, so a join is right if two rounds agree on it.
                if !self.seen_once.contains_key(&storage_key) {
                    self.seen_once =
                        joined.filter_map(|(key, it)| Some((key, doubtful_join(&it)?))).collect();
                    self.seen_once.insert(storage_key.clone(), digest);
                    let position =
                        if looked_at.backwards { storage_key::after(&storage_key) } else { storage_key };
                    self.wanted.range.advance_to(position);
                    self.has_advanced = taken > 0;
                    return false;
                }
                // A busy key may never have the same join twice. A get restarts if its key is collected.
                self.take_unsettled(storage_key, &copies);
            } else {
                self.take_key(storage_key, copies, answers.len());
            }
            taken += 1;
        }
        self.skip = self.first_skip(place, &answers, &upto);
        self.wanted.range.advance_to(upto);
        // With values, the byte limit bounds the number of keys, so the heads of many more would be read for
        // nothing. A skip leads to a live key, so the round after it needs no minimum.
        if with_values && self.skip.is_none() {
            self.records_max = taken.max(RECORDS_MIN);
        }
        self.records_max = (self.records_max * 2).min(RECORDS_MAX);
        self.wanted.range.is_empty()
    }

    /// Returns how many more keys and bytes fit in the page, or `None` if it is full. The key that exceeds
    /// the byte limit is the last one.
    pub(super) fn remaining_capacity(&self) -> Option<(usize, usize)> {
        let (keys_max, bytes_max) = match self.wanted.show {
            Show::Values { bytes_max } | Show::States { bytes_max } => {
                (self.wanted.limit, bytes_max as usize)
            }
            Show::Keys | Show::Digests | Show::Conflicts => (self.wanted.limit, usize::MAX),
            // The page cannot be shortened later, because its counts would include the keys that are cut off.
            Show::Counts if self.found.len() >= GETS_MAX => return None,
            Show::Counts | Show::KeptCounts => (usize::MAX, usize::MAX),
        };
        (self.found_keys < keys_max && self.found_bytes < bytes_max)
            .then(|| (keys_max - self.found_keys, bytes_max - self.found_bytes))
    }

    /// Adds the next keys that have one live value and are identical on all replicas, without decoding their
    /// states. Returns their number.
    fn take_lone_values(&mut self, joined: &mut Joined) -> usize {
        if self.wanted.show == Show::Conflicts {
            return joined.alike(|row| Lone::of(row.head).is_some()).map_or(0, |rows| rows.count());
        }
        let Some((keys_max, bytes_max)) = self.remaining_capacity() else { return 0 };
        let (wall, with_values) = (self.wanted.wall, self.wanted.show.bytes_max().is_some());
        let (mut keys, mut bytes, mut value_bytes) = (0, 0, 0);
        let rows = joined.alike(|row| {
            let Some(lone) = Lone::of(row.head) else { return false };
            let row_bytes = row.key.len() + row.head.len() + row.body.len();
            let fits = keys < keys_max
                && bytes < bytes_max
                && lone.value_bytes.max(row_bytes as u64) <= LoneValues::ROW_BYTES_MAX as u64;
            let is_whole = !with_values || lone.value_bytes == row.body.len() as u64;
            let takes = fits && is_whole && lone.is_live(wall) && storage_key::key_in(row.key).is_some();
            if takes {
                (keys, bytes, value_bytes) = (keys + 1, bytes + row_bytes, value_bytes + lone.value_bytes);
            }
            takes
        });
        let Some(rows) = rows else { return 0 };
        self.found_keys += keys;
        self.found_bytes += bytes;
        match self.wanted.show {
            Show::Values { .. } => self.found.push(Found::Values(rows)),
            Show::Keys => {
                self.found.extend(rows.iter().map(|row| Found::Key(rows.share(row.key), Held::NotRequested)))
            }
            Show::Digests | Show::States { .. } => {
                let export =
                    |row: Row| Copies::of(rows.record(row)).export(&rows.share(row.key), wall, with_values);
                self.found.extend(rows.iter().filter_map(export).map(Found::Export))
            }
            Show::Conflicts => {}
            Show::Counts | Show::KeptCounts => {
                self.counts.keys += keys as u64;
                self.counts.versions += keys as u64;
                self.counts.value_bytes += value_bytes;
            }
        }
        keys
    }

    /// Returns whether only a get can tell what an atomic key holds. `replicas` is the number of replies.
    fn needs_round(&self, place: &Placement, storage_key: &Bytes, copies: &Copies, replicas: usize) -> bool {
        let ScanRequest { entry, show, wall, .. } = &self.wanted;
        if entry.settings.policy != Policy::Atomic
            || entry.settings.is_restoring()
            || matches!(show, Show::Counts | Show::Conflicts)
        {
            return false;
        }
        // A scan reads one set of primaries, and a moving key needs a majority of two.
        let token = storage_key::token_of(storage_key);
        let is_moving = token.is_some_and(|token| place.replica_map(entry).second_set(token).is_some());
        is_moving || !copies.are_equal(replicas) || !copies.is_quiescent(*wall)
    }

    /// Adds a key that must be read with a get.
    fn take_unsettled(&mut self, storage_key: Bytes, copies: &Copies) {
        self.found_keys += 1;
        self.found_bytes += storage_key.len() + copies.size_bytes();
        match self.wanted.show {
            Show::Digests | Show::States { .. } => self
                .found
                .extend(storage_key::into_key(storage_key).map(KeyExport::unread).map(Found::Export)),
            _ => self.found.push(Found::Key(storage_key, Held::NeedsGet)),
        }
    }

    /// Adds an arbitrary key. `replicas` is the number of replies.
    fn take_key(&mut self, storage_key: Bytes, copies: Copies, replicas: usize) {
        let (wall, show) = (self.wanted.wall, self.wanted.show);
        if self.differing.len() < REPAIRS_MAX && !copies.are_equal(replicas) {
            self.differing.push(storage_key.clone());
        }
        if show == Show::Counts {
            return copies.count(wall, &mut self.counts);
        }
        let size_bytes = storage_key.len() + copies.size_bytes();
        let with_values = show.bytes_max().is_some();
        let found = match show {
            Show::Conflicts => copies.conflict(&storage_key, wall).map(Found::Conflict),
            Show::Digests | Show::States { .. } => {
                copies.export(&storage_key, wall, with_values).map(Found::Export)
            }
            _ => copies.joined(wall, with_values).map(|held| Found::Key(storage_key, held)),
        };
        let Some(found) = found else { return };
        self.found_keys += 1;
        self.found_bytes += size_bytes;
        self.found.push(found);
    }
}
