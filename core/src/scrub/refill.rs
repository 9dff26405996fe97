//! Ranges of the disk that cannot be read: written anew from the other primaries, then given up.
//!
//! ```text
//!   damage known ─▶ number of the damage ─▶ a page of one primary ─▶ of each other one, what differs from that ─▶ merges, durable
//!                                           ▲                                                      │
//!                                           └───────────────────── the next page ◀─────────────────┘
//!                                 the end of the range ─▶ leaves doubted, durably ─▶ a new actor, where dots may be lost ─▶ Excise
//! ```
//!
//! What equal replicas hold is sent once, by one of them: the others are told what came, by its causality. A repair that has to
//! stop goes on where it was.
//!
//! Every other primary must give all that it has: with fewer, a write that the lost copy had acknowledged could be
//! missing from a quorum that this node then answers in. Until then reads of the range stay errors. What is given up goes on
//! hiding what is older on this disk, so merges are enough, and they cannot overwrite what comes meanwhile.
//!
//! A primary may have lost some of the range itself. It gives what it can read, and waiting would bring no more: all that it
//! can still get is what others hold, who are asked as well. So two that are damaged in one range do not wait for one another for ever:
//! the range is given up, and who runs the cluster is told that keys of it may be lost.
//!
//! The block may have held dots of this node's that no primary has, but a hint somewhere. A span of the actor's next dot
//! would claim them, so the next dot is another actor's.
//!
//! In: ranges from scans and the shell's verifier, peers' pages, writes done. Out: merges, `Effect::Excise`. Absent: this
//! node's own records (`own`); which bytes are damaged, which is storage's.

use super::evidence::Loss;
use super::progress::{Refill, Section};
use super::ranges::Ranges;
use super::replace::fetch_range;
use super::{Ask, DAMAGE_RETRY_MS, RETRY_MS, Scrub, Task};
use crate::budget::KEY_COST_BYTES;
use crate::event::{Effect, Notice, Record, ScanPage, StorageFailure};
use crate::id::{KeyspaceId, Millis, NodeId, OpId, Ticket};
use crate::message::scrub::Found;
use crate::mutant::Mutant;
use crate::placement::Placement;
use crate::ring::Slot;
use crate::storage_key;
use crate::target::Target;
use crate::turn::{Owner, PageSize, Turn};
use crate::version::codec;
use bytes::Bytes;
use std::collections::BTreeSet;

/// How long a key that is being written is waited for.
const BUSY_KEY_MS: u64 = 50;

impl Scrub {
    /// Storage has found damage: the shell's verifier tells.
    pub(crate) fn damage_told(&mut self, turn: &mut Turn, place: &Placement, ranges: Vec<(Bytes, Bytes)>) {
        if self.damage_found(place, ranges) {
            self.wake_in(turn, 0);
        }
    }

    /// Remembers ranges that cannot be read; whether any of them is new.
    pub(super) fn damage_found(&mut self, place: &Placement, ranges: Vec<(Bytes, Bytes)>) -> bool {
        let parts = parts(place);
        let mut found = 0;
        for (from, to) in ranges {
            for (first, end) in &parts {
                let range = (from.clone().max(first.clone()), to.clone().min(end.clone()));
                let refill = self.refill.as_ref();
                let under_way = refill.is_some_and(|refill| refill.from <= range.0 && range.1 <= refill.to);
                found += u64::from(!under_way && self.damaged.add(range, Millis(0), None));
            }
        }
        self.seen.rot_found += found;
        found > 0
    }

    /// Whether a repair of a range is under way, or has begun now.
    pub(super) fn refill_due(&mut self, turn: &mut Turn, place: &Placement, leaves_are_known: bool) -> bool {
        let timeout = 4 * turn.config.timeout_ms;
        if let Some(refill) = &mut self.refill {
            if refill.writes > 0 {
                // Storage always answers.
                refill.until = turn.now.after(timeout);
            }
            // One that waits for its pace waits for nobody.
            if !refill.is_ready() && turn.now >= refill.until {
                self.give_up_refill(turn);
            } else if refill.is_ready() && refill.ready_at <= turn.now {
                refill.until = turn.now.after(timeout);
                self.refill_next(turn, place);
                self.is_waiting = true;
                return true;
            } else {
                self.await_refill(turn);
                return true;
            }
        }
        // Which leaves stand for keys is known once they are loaded.
        let is_able = |from: &Bytes| leaves_are_known || storage_key::keyspace_of(from).0 != 0;
        let Some((range, begun)) = self.damaged.take_due(turn.now, is_able) else {
            return false;
        };
        let keyspace = storage_key::keyspace_of(&range.0);
        let sections = sections(place, keyspace, &range);
        let is_able = |section: &Section| {
            !section.peers.is_empty() && section.peers.iter().all(|peer| place.is_reachable(*peer))
        };
        if !sections.iter().all(is_able) {
            let at = turn.now.after(DAMAGE_RETRY_MS);
            self.damaged.add(range, at, begun);
            return false;
        }
        let until = turn.now.after(timeout);
        let refill = match begun.filter(|begun| begun.sections == sections) {
            Some(begun) => Refill { until, ..begun },
            None => {
                let page = PageSize::heads(1, 1);
                self.tasks.scan(turn, Task::Damage, range.clone(), page);
                Refill::new(keyspace, range, sections, until)
            }
        };
        self.refill = Some(refill);
        self.await_refill(turn);
        true
    }

    /// The next turn is the refill's.
    pub(super) fn await_refill(&mut self, turn: &mut Turn) {
        let Some(refill) = &self.refill else { return };
        let at = if refill.is_ready() { refill.ready_at } else { refill.until };
        self.wake_in(turn, at.0.saturating_sub(turn.now.0));
    }

    /// The disk has said which damage is the last: whatever is written from now on is newer.
    pub(crate) fn damage_numbered(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        result: Result<ScanPage, StorageFailure>,
    ) {
        let Some(refill) = self.refill.as_mut().filter(|refill| refill.seen.is_none()) else {
            return;
        };
        match result {
            Ok(page) => {
                refill.seen = Some(page.damage_seen);
                self.refill_next(turn, place);
                self.is_waiting = true;
            }
            Err(_) => self.give_up_refill(turn),
        }
    }

    /// Asks for the next page, or ends.
    fn refill_next(&mut self, turn: &mut Turn, place: &Placement) {
        let Some(refill) = &self.refill else { return };
        if refill.failed {
            return self.give_up_refill(turn);
        }
        if turn.mutant(Mutant::ExciseBeforeRefill) {
            return self.end_refill(turn, place);
        }
        let (keyspace, from, to) = (refill.keyspace, refill.cursor.clone(), refill.to.clone());
        if keyspace.0 == 0 && from < to {
            if let Some(refill) = &mut self.refill {
                refill.cursor = to.clone();
            }
            return self.asks.push(Ask::RewriteOwn { from, to });
        }
        let Some(peer) = refill.asked() else { return self.doubt_what_goes(turn, place) };
        let op = turn.op();
        if let Some(refill) = &mut self.refill {
            refill.op = Some(op);
            let (from, to, known) = refill.question();
            fetch_range(turn, peer, op, keyspace, (from, to), known);
        }
    }

    /// A peer's page of the range.
    #[expect(clippy::too_many_arguments, reason = "the fields of one message")]
    pub(super) fn refill_came(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        from: NodeId,
        op: OpId,
        records: Vec<(Bytes, Record)>,
        next: Option<Bytes>,
        found: Found,
    ) {
        let Some(refill) = &mut self.refill else { return };
        if refill.op != Some(op) || refill.asked() != Some(from) {
            return;
        }
        refill.op = None;
        let goes_on = next.as_ref().is_none_or(|next| *next > refill.cursor);
        match found {
            Found::Whole if goes_on => {}
            Found::Gaps if goes_on => drop(refill.gaps.insert(from)),
            _ => return self.give_up_refill(turn),
        }
        if let Some(next) = next {
            refill.upto = next.min(refill.upto.clone());
        }
        let (keyspace, range) = (refill.keyspace, (refill.cursor.clone(), refill.to.clone()));
        let weight = |(key, record): &(Bytes, Record)| {
            (KEY_COST_BYTES + key.len() + record.head.len() + record.body.len()) as u64
        };
        let weight_bytes: u64 = records.iter().map(weight).sum();
        let Some(entry) = place.keyspaces.by_id(keyspace) else { return self.give_up_refill(turn) };
        for (storage_key, record) in records {
            let inside = range.0 <= storage_key && storage_key < range.1;
            let Some((_, key)) = storage_key::parse_object(&storage_key).filter(|_| inside) else { continue };
            let target = Target::new(entry.clone(), &key);
            let is_ours = place.ring.holds(place.own, target.token, target.n());
            let kind = codec::kind(&record.head);
            if target.storage_key != storage_key || !is_ours || kind != Ok(entry.settings.policy.kind()) {
                continue;
            }
            let Ok(causal) = codec::outline(&record.head).map(|state| state.digest()) else { continue };
            let Some(refill) = &mut self.refill else { return };
            if place.copies.is_busy(&storage_key) {
                // Its work goes on from what was read before, and would not know of what is merged beneath it.
                refill.upto = storage_key.min(refill.upto.clone());
                continue;
            }
            refill.taken.insert(storage_key, causal);
            self.asks.push(Ask::Merge { target, record });
        }
        let pace_ms = weight_bytes.saturating_mul(1_000) / turn.repair_rate().max(1);
        if let Some(refill) = &mut self.refill {
            let is_held_up = refill.upto <= refill.cursor;
            refill.ready_at = turn.now.after(if is_held_up { pace_ms.max(BUSY_KEY_MS) } else { pace_ms });
            refill.peer_told();
        }
        self.is_waiting = true;
    }

    /// What is given up is part of what leaves stand for: before it goes they are doubted, durably, some at a time. A leaf that still
    /// counted a version which is gone here would call this replica equal to one that holds it.
    fn doubt_what_goes(&mut self, turn: &mut Turn, place: &Placement) {
        let Some(refill) = &self.refill else { return };
        let keyspace = refill.keyspace;
        if keyspace.0 == 0 || refill.cursor >= refill.to {
            return self.end_refill(turn, place);
        }
        let (first, last) = (storage_key::slot_at(&refill.cursor), storage_key::last_slot_before(&refill.to));
        self.asks.push(Ask::DoubtLeaves { keyspace, first, last });
    }

    /// The leaves of slots up to this one are doubted. Of `some` the disk is being told; then the others follow.
    pub(crate) fn leaves_doubted(&mut self, turn: &mut Turn, place: &Placement, upto: Slot, some: bool) {
        let Some(refill) = &mut self.refill else { return };
        refill.cursor = match upto < storage_key::last_slot_before(&refill.to) {
            true => storage_key::object_range(refill.keyspace, upto).1,
            false => refill.to.clone(),
        };
        if !some {
            self.end_refill(turn, place);
        }
    }

    /// The disk is being told something for the range that is written anew.
    pub(crate) fn write_begun(&mut self, turn: &mut Turn) -> Ticket {
        if let Some(refill) = &mut self.refill {
            refill.writes += 1;
        }
        turn.ticket(Owner::Scrub)
    }

    /// Storage is done with such a write.
    pub(crate) fn written(&mut self, turn: &mut Turn, is_ok: bool) {
        let Some(refill) = &mut self.refill else { return };
        refill.writes = refill.writes.saturating_sub(1);
        refill.failed |= !is_ok;
        if refill.is_ready() {
            self.await_refill(turn);
        }
    }

    fn end_refill(&mut self, turn: &mut Turn, place: &Placement) {
        if let Some(Refill { keyspace, from, to, seen: Some(seen), gaps, .. }) = self.refill.take() {
            let is_first = self.is_first_repair((from.clone(), to.clone()), seen);
            if is_first && !gaps.is_empty() {
                let peers = gaps.into_iter().collect();
                self.range_lost(
                    turn,
                    place,
                    Loss { at: turn.now, from: from.clone(), to: to.clone(), peers },
                );
            }
            self.seen.repaired += 1;
            self.damaged.forget(&(from.clone(), to.clone()));
            turn.forget_corrupt(&from, &to);
            // A table that was damaged before this actor's first dot holds none of its dots.
            let renews = keyspace.0 != 0 && self.renewed_at.is_none_or(|at| at < seen);
            if renews {
                self.renewed_at = Some(seen);
            }
            self.asks.push(Ask::Excise { from, to, seen, renews });
        }
        self.wake_in(turn, 0);
    }

    /// A range is written anew: whether for the first time since the last damage was found. What was read before a range was given
    /// up may tell of it afterwards. Then it is repaired once more, and what a peer cannot give by now is on this disk.
    fn is_first_repair(&mut self, range: (Bytes, Bytes), seen: u64) -> bool {
        if self.written_anew.0 != seen {
            self.written_anew = (seen, Ranges::default());
        }
        let is_first = !self.written_anew.1.covers(&range);
        self.written_anew.1.add(range, Millis(0), None);
        is_first
    }

    /// Nobody can read what was there.
    fn range_lost(&mut self, turn: &mut Turn, place: &Placement, loss: Loss) {
        let keyspace = place.keyspaces.by_id(storage_key::keyspace_of(&loss.from));
        let keyspace = keyspace.map_or(String::new(), |entry| entry.name.clone());
        self.keep_evidence(turn, &loss.from, loss.record());
        self.seen.lost += 1;
        let Loss { from, to, peers, .. } = loss;
        turn.effects.push(Effect::Notice(Notice::RangeLost { keyspace, from, to, peers }));
    }

    /// The plan is another: a repair under way may have other primaries to ask.
    pub(crate) fn replan(&mut self, turn: &mut Turn) {
        if let Some(refill) = &mut self.refill {
            // Writes that are under way are waited for first.
            refill.failed = true;
            self.await_refill(turn);
        }
    }

    /// These ranges were removed from the disk, and their damage with them. A repair would call keys lost that a peer cannot read.
    pub(crate) fn ranges_removed(&mut self, turn: &mut Turn, ranges: &[(Bytes, Bytes)]) {
        ranges.iter().for_each(|range| self.damaged.forget(range));
        if let Some(refill) = &mut self.refill
            && ranges.iter().any(|(from, to)| *from <= refill.from && refill.to <= *to)
        {
            (refill.failed, refill.is_removed) = (true, true);
            self.await_refill(turn);
        }
    }

    /// It is tried again later: somebody who is needed cannot help now.
    fn give_up_refill(&mut self, turn: &mut Turn) {
        if let Some(refill) = self.refill.take().filter(|refill| !refill.is_removed) {
            // A disk that takes no writes would be sent the same pages again and again.
            let rest_ms =
                if refill.failed { turn.config.scrub_period_ms.clamp(1, RETRY_MS) } else { DAMAGE_RETRY_MS };
            let at = turn.now.after(rest_ms);
            let range = (refill.from.clone(), refill.to.clone());
            // What was written anew stays so, but for a write that failed.
            let begun = (refill.seen.is_some() && !refill.failed).then_some(Refill { op: None, ..refill });
            self.damaged.add(range, at, begun);
        }
        self.wake_in(turn, 1);
    }
}

/// Everything there could be on the disk: own records, the objects of each keyspace, and what lies between, where nothing is.
fn parts(place: &Placement) -> Vec<(Bytes, Bytes)> {
    let known: BTreeSet<KeyspaceId> = place.keyspaces.all().map(|entry| entry.id).collect();
    let mut parts = vec![storage_key::own_all()];
    let mut upto = storage_key::own_all().1;
    for (from, to) in known.into_iter().map(storage_key::objects) {
        parts.push((upto, from.clone()));
        upto = to.clone();
        parts.push((from, to));
    }
    parts.push((upto, storage_key::end()));
    parts
}

/// What of a range this node is a primary of, and who else is.
fn sections(place: &Placement, keyspace: KeyspaceId, range: &(Bytes, Bytes)) -> Vec<Section> {
    let Some(entry) = place.keyspaces.by_id(keyspace) else { return Vec::new() };
    let own = place.own;
    let mut sections: Vec<Section> = Vec::new();
    for territory in place.ring.replicas(entry.settings.n as usize) {
        let from = range.0.clone().max(storage_key::object_range(keyspace, territory.first).0);
        let to = range.1.clone().min(storage_key::object_range(keyspace, territory.last).1);
        if from >= to || !territory.primaries.contains(&own) {
            continue;
        }
        let mut peers: Vec<NodeId> =
            territory.primaries.iter().copied().filter(|peer| *peer != own).collect();
        peers.sort();
        match sections.last_mut() {
            Some(section) if section.to == from && section.peers == peers => section.to = to,
            _ => sections.push(Section { from, to, peers }),
        }
    }
    sections
}
