//! What the others make of this node's disk: it is given up at the word of a majority, and of no fewer (R16).
//!
//! ```text
//!   the members have agreed that this disk is lost: it was away for too long ─▶ RejoinEmpty
//!
//!   a member says   old         there was a later boot of this disk, or a disk that came after it
//!                   known       this very process is this node
//!
//!   most say old ─▶ RejoinEmpty
//!   so many say known that the rest cannot be most ─▶ this process goes on, above what the rest knows, which takes it in again
//! ```
//!
//! Where links break while a second process has this node's name, a few members take that one's disk for the newer one: the disk of
//! the first is whole. What the second acknowledged may be missing on it, so it is refilled, and does not vote meanwhile (R17). A
//! disk that is really older than what left it is found to be so by most: they hear of each boot, and keep it. While neither is
//! decided, a node that has just booted does not serve. In: lives of this node that members hold, their digests. Out: the end
//! of this disk, or an identity above the other one. Absent: who is heard under a name (`rivals`).

use super::Membership;
use crate::event::{Effect, Notice};
use crate::id::{DiskId, NodeId};
use crate::life::{Entry, Life};
use crate::message::gossip::Beat;
use crate::mutant::Mutant;
use crate::presence::RejoinReason;
use crate::turn::Turn;
use std::collections::{BTreeMap, BTreeSet};

/// What a node makes of its own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    /// No member has said anything against the disk.
    Undisputed,
    /// A minority calls the disk old. The disk does not vote, and a node that is joining waits.
    Disputed,
    /// The disk is to be set aside.
    GivenUp(RejoinReason),
}

/// What each member said last.
#[derive(Default)]
pub(super) struct Words {
    /// With the life that it takes for the later one.
    old: BTreeMap<NodeId, Life>,
    /// Since the first of those said so, and on the present link.
    known: BTreeSet<NodeId>,
}

impl Words {
    /// A member that knew this process may know another by now.
    pub(super) fn known_no_more(&mut self, from: NodeId) {
        self.known.remove(&from);
    }

    /// A member has left: its word counts no more.
    pub(super) fn forget(&mut self, from: NodeId) {
        self.old.remove(&from);
        self.known.remove(&from);
    }

    /// Whether that is news.
    fn say_old(&mut self, from: NodeId, life: &Life) -> bool {
        if self.old.is_empty() {
            self.known.clear();
        }
        self.known.remove(&from);
        self.old.insert(from, life.clone()).is_none()
    }

    fn say_known(&mut self, from: NodeId) {
        self.old.remove(&from);
        self.known.insert(from);
    }
}

impl Membership {
    /// Whether a majority takes this process for this node.
    pub(super) fn is_known_to_most(&self) -> bool {
        self.arrival.words.known.len() >= self.words_needed()
    }

    /// A member holds this for the latest of this node.
    pub(super) fn learn_of_myself(&mut self, turn: &mut Turn, from: NodeId, known: &Entry) {
        let life = &known.life;
        if life.session == self.session() || self.is_leaving() {
            return;
        }
        if self.is_outdated_by(life) {
            return self.said_to_be_old(turn, from, life);
        }
        self.arrival.words.old.remove(&from);
        let me = self.identity.now();
        if life.disk != me.disk && (life.boots >= me.boots || !me.former_disks.contains(&life.disk)) {
            self.succeed(turn, life);
        }
    }

    /// Whether that life came after this process, as far as its holder can know.
    fn is_outdated_by(&self, life: &Life) -> bool {
        let me = self.identity.now();
        if life.disk == me.disk {
            // Boots and ticks were durable here before anybody heard of them.
            return life.boots >= me.boots || life.tick > self.arrival.booted_tick;
        }
        // Each of two may name the other as its forerunner: then the one with more boots was the last to say so.
        let follows = me.former_disks.contains(&life.disk) && me.boots > life.boots;
        life.former_disks.contains(&me.disk) && !follows
    }

    fn said_to_be_old(&mut self, turn: &mut Turn, from: NodeId, life: &Life) {
        if turn.mutant(Mutant::OldDiskServes) {
            return;
        }
        let is_new = self.arrival.words.say_old(from, life);
        if !self.is_kept() {
            // This boot has served only because nobody could be asked.
            self.arrival.serves_no_more();
        }
        self.weigh_words(turn);
        let (said, needed) = (self.arrival.words.old.len(), self.words_needed());
        if is_new && (1..needed).contains(&said) {
            turn.effects.push(Effect::Notice(Notice::SaidToBeOld { by: from, said, needed }));
        }
    }

    /// A member tells in its digest whom it takes for this node.
    pub(super) fn hear_of_myself(&mut self, turn: &mut Turn, from: NodeId, beats: &[Beat]) {
        let own = beats.iter().find(|beat| beat.node == self.own.node);
        match own.map(|beat| beat.session == self.session()) {
            Some(true) => self.arrival.words.say_known(from),
            Some(false) => self.arrival.words.known_no_more(from),
            None => return,
        }
        self.weigh_words(turn);
    }

    /// The members may have agreed that a disk is lost: what its member says of keys counts no more.
    pub(super) fn follow_lost(&mut self, turn: &mut Turn, lost: &BTreeMap<NodeId, DiskId>) {
        let before = std::mem::replace(&mut self.lost, lost.clone());
        for (&node, &disk) in lost {
            if before.get(&node) != Some(&disk) && node != self.own.node && self.is_forgotten(node) {
                turn.effects.push(Effect::Notice(Notice::Forgotten { node, disk }));
            }
        }
    }

    /// What all that the members have said of this node's disk comes to.
    pub(super) fn judge_disk(&self) -> Judgement {
        let by = self.arrival.words.old.len();
        let is_lost = self.lost.get(&self.own.node) == Some(&self.identity.now().disk);
        if let Some(outdated) = &self.arrival.outdated {
            Judgement::GivenUp(outdated.reason)
        } else if is_lost && !self.mutant(Mutant::LostNodeVotes) {
            Judgement::GivenUp(RejoinReason::Forgotten)
        } else if by == 0 {
            Judgement::Undisputed
        } else if by >= self.words_needed() || self.mutant(Mutant::MinorityOutdates) {
            Judgement::GivenUp(RejoinReason::OldDisk)
        } else {
            Judgement::Disputed
        }
    }

    /// Something was said of this disk: is anything decided by that?
    fn weigh_words(&mut self, turn: &mut Turn) {
        if let Judgement::GivenUp(reason) = self.judge_disk() {
            return self.rejoin_empty(turn, reason);
        }
        let (others, needed) = (self.present().count(), self.words_needed());
        let words = &mut self.arrival.words;
        debug_assert!(words.old.keys().all(|node| !words.known.contains(node)), "R16: a member has one word");
        if words.known.len() + needed > others {
            for life in std::mem::take(&mut words.old).into_values() {
                let arrival = &mut self.arrival;
                arrival.booted_tick = arrival.booted_tick.max(life.tick);
                self.outlive(turn, &life);
                turn.effects.push(Effect::Notice(Notice::Outlived { disk: life.disk }));
            }
        }
    }
}

#[cfg(test)]
mod own_disk_test;
