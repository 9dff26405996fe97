//! From a boot to serving, and out again: an old disk never speaks.
//!
//! ```text
//!   joining ── a member knows this node, finds nothing wrong, and has the same catalog ─┐
//!      │    └─ or none of those in reach knows it, ──────────────────────────────────────┴▶ and one keeps this boot ─▶ serving
//!      ├────── or none has answered in time ──────────────────────────────────────────────▶ serving
//!      ├────── the disk has no catalog to give ─▶ waits for a member's
//!      └────── this disk is given up (`own_disk`), and the others are intact (`last_copies`) ─▶ leaving ─▶ RejoinEmpty
//! ```
//!
//! A joining node answers no data message and coordinates nothing. One that is leaving says nothing
//! at all; the shell sets its data directory aside and starts anew with an empty one. In: what
//! members know of this node. Out: whether this node serves. Absent: what they make of its disk; setting aside.

use super::last_copies::Outdated;
use super::own_disk::{Judgement, Words};
use super::records::Found;
use super::rivals::Rivals;
use super::{Ask, Membership};
use crate::admin::{AdminProblem, AdminReply};
use crate::catalog::CatalogDigest;
use crate::config::Config;
use crate::event::{Effect, Effects, Event, Notice};
use crate::id::NodeId;
use crate::life::Remembered;
use crate::message::Message;
use crate::mutant::Mutant;
use crate::presence::RejoinReason;
use crate::request::{Outcome, Problem};
use crate::storage_key;
use crate::turn::Turn;
use std::collections::BTreeSet;

/// When a client that came too early should come back.
const RETRY_AFTER_MS: u32 = 50;

/// How far a node has come since its boot.
pub(super) struct Arrival {
    service: Service,
    /// How far the node has read what it knew of the members before this boot.
    read: Recall,
    /// The tick with which it booted: nobody can rightly know a later one of an earlier boot.
    pub(super) booted_tick: u64,
    answered: BTreeSet<NodeId>,
    /// Those of them that knew this node.
    recognised: BTreeSet<NodeId>,
    /// A member has this boot on its disk.
    kept: bool,
    catalog: Compared,
    /// What the others make of this node's disk.
    pub(super) words: Words,
    /// Set once the disk is found outdated and cannot be set aside yet.
    pub(super) outdated: Option<Outdated>,
    /// Who hears another process of this name.
    pub(super) rivals: Rivals,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Joining,
    Serving,
    Leaving,
}

/// What is known of this node's catalog: that its disk was lost may be in those of the others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Compared {
    /// It is what its disk said.
    No,
    /// The disk could not say which keyspaces there are, and no member has yet.
    Missing,
    /// It is as that of a member.
    Equal,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Recall {
    Wanted,
    UnderWay,
    Done,
}

impl Arrival {
    pub(super) fn booted(tick: u64) -> Arrival {
        Arrival {
            service: Service::Joining,
            read: Recall::Wanted,
            booted_tick: tick,
            answered: BTreeSet::new(),
            recognised: BTreeSet::new(),
            kept: false,
            catalog: Compared::No,
            words: Words::default(),
            outdated: None,
            rivals: Rivals::default(),
        }
    }

    pub(super) fn is_joining(&self) -> bool {
        self.service == Service::Joining
    }

    /// The node is joining again, until nothing speaks against this process.
    pub(super) fn serves_no_more(&mut self) {
        debug_assert!(self.service != Service::Leaving, "R16: a process that has fallen silent stays silent");
        self.service = Service::Joining;
    }

    /// A member has left: what it said counts no more.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.answered.remove(&node);
        self.recognised.remove(&node);
        self.words.forget(node);
        self.rivals.word_is_over(node);
    }

    /// Whether a member has told this boot what it knows of this node.
    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.answered.contains(&node)
    }

    pub(super) fn has_read(&self) -> bool {
        self.read == Recall::Done
    }
}

impl Membership {
    pub(crate) fn is_leaving(&self) -> bool {
        self.arrival.service == Service::Leaving
    }

    /// Whether this node has read what it knew of the members before its boot.
    pub(crate) fn has_read(&self) -> bool {
        self.arrival.has_read()
    }

    /// Whether this node serves keys.
    pub(crate) fn is_serving(&self) -> bool {
        self.arrival.service == Service::Serving
    }

    /// Whether a member has judged this boot and keeps it, if there are members. No other boot counts its ticks on: an old disk that
    /// serves unheard would catch up with the tick by which the members tell that it is old.
    pub(crate) fn is_kept(&self) -> bool {
        self.arrival.kept || self.is_alone()
    }

    /// Whether nobody can know of another boot from a copy of this disk, which may have gone on as the same actor: the one
    /// member that keeps such a boot may be the one that has not answered.
    pub(super) fn is_vouched_for(&self) -> bool {
        let mut peers = self.peers.keys();
        self.peers.is_empty()
            || (self.arrival.kept && peers.all(|peer| self.arrival.recognised.contains(peer)))
    }

    /// Whether nobody who has not answered since the boot is waited for any longer.
    pub(super) fn patience_is_over(&self, patience_ms: u64) -> bool {
        self.time.lived_ms() >= patience_ms
    }

    pub(super) fn read_members(&mut self, turn: &mut Turn) {
        debug_assert!(self.arrival.read == Recall::Wanted, "the records of the members are read once");
        self.arrival.read = Recall::UnderWay;
        self.scan_records(turn, storage_key::members(), Found::default());
    }

    pub(super) fn read_members_again(&mut self, turn: &mut Turn) {
        if self.arrival.read == Recall::Wanted {
            self.read_members(turn);
        }
    }

    /// Storage cannot say now what was known of the members: the next period asks again.
    pub(super) fn members_unread(&mut self) {
        self.arrival.read = Recall::Wanted;
    }

    /// What was known of the members before this boot has been read.
    pub(super) fn members_read(&mut self, turn: &mut Turn, remembered: Remembered) {
        debug_assert!(self.arrival.read == Recall::UnderWay, "the records of the members were asked for");
        self.arrival.read = Recall::Done;
        for (node, known) in remembered.members {
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.entry = Some(known.entry);
                (peer.down_ms, peer.unfilled_ms) = (known.down_ms, known.unfilled_ms);
            }
        }
        self.index_dead_actors();
        self.stamp_bound_read(remembered.stamped_ms);
        let peers: Vec<NodeId> = self.linked().collect();
        peers.into_iter().for_each(|peer| self.gossip_with(turn, peer));
        self.try_to_join(turn);
    }

    /// The disk could not give the catalog: this node serves once it has a member's, however long that takes. It would
    /// take hints for hints of nothing, and damage for damage of nothing.
    pub(crate) fn lacks_catalog(&mut self) {
        self.arrival.catalog = Compared::Missing;
    }

    /// A member tells of keyspaces, and this disk knew none. Unless this boot has met the cluster without any, they are older than the
    /// disk, and a member that has not answered may know a disk that this node had before (R17).
    pub(crate) fn learns_first_keyspaces(&mut self, turn: &mut Turn) {
        if self.arrival.catalog == Compared::No && !self.all_have_answered() && !self.is_refilling() {
            self.begin_refill(turn);
            self.asks.push(Ask::Refill);
        }
    }

    /// A member has said what its catalog comes to.
    pub(super) fn compared_catalogs(&mut self, theirs: CatalogDigest) {
        if theirs == self.own.catalog {
            self.arrival.catalog = Compared::Equal;
        }
    }

    /// This node has stored another document, which a member that has answered may have, too.
    pub(super) fn compare_with_answers(&mut self, turn: &mut Turn) {
        if self.arrival.answered.iter().any(|node| self.catalog_of(*node) == Some(self.own.catalog)) {
            self.arrival.catalog = Compared::Equal;
            self.try_to_join(turn);
        }
    }

    /// Whether every member has had its time to call this disk an old one, and none does. Only such a disk votes (R18).
    pub(crate) fn is_judged(&self, config: &Config) -> bool {
        let is_gone =
            |node: &NodeId| self.lost.get(node).is_some_and(|disk| !self.has_replaced(*node, *disk));
        self.is_serving()
            && self.judge_disk() == Judgement::Undisputed
            && (self.is_kept() || self.peers.iter().all(|(node, peer)| peer.is_candidate || is_gone(node)))
            && (self.all_have_answered() || self.patience_is_over(config.join_patience_ms))
    }

    fn all_have_answered(&self) -> bool {
        self.peers.iter().all(|(node, peer)| peer.is_invited || self.arrival.answered.contains(node))
    }

    /// A member has answered, and said whether it knew this node, and keeps that it has booted.
    pub(super) fn answered(&mut self, turn: &mut Turn, from: NodeId, knows_me: bool, keeps_me: bool) {
        let arrival = &mut self.arrival;
        arrival.answered.insert(from);
        arrival.recognised.extend(knows_me.then_some(from));
        let is_news = keeps_me && !std::mem::replace(&mut arrival.kept, true);
        if is_news && self.is_serving() {
            self.bump_tick(turn);
        }
    }

    pub(crate) fn try_to_join(&mut self, turn: &mut Turn) {
        match self.judge_disk() {
            Judgement::GivenUp(reason) => return self.rejoin_empty(turn, reason),
            Judgement::Disputed => return,
            Judgement::Undisputed => {}
        }
        if !self.arrival.is_joining() || !self.arrival.has_read() || !self.identity.is_durable() {
            return;
        }
        if !self.is_member || self.arrival.catalog == Compared::Missing || self.gives_way_to_rival() {
            return;
        }
        let is_alone = self.present().next().is_none();
        let all_answered = !self.arrival.answered.is_empty()
            && self.linked().all(|peer| self.arrival.answered.contains(&peer));
        let patience_is_over = self.patience_is_over(turn.config.join_patience_ms);
        let is_known = self.arrival.kept
            && self.arrival.catalog == Compared::Equal
            && (!self.arrival.recognised.is_empty() || all_answered);
        if is_alone || is_known || patience_is_over {
            let recognised = !self.arrival.recognised.is_empty();
            self.arrival.service = Service::Serving;
            // An image from before this boot stays an older one, however often it boots unheard.
            if self.is_kept() {
                self.bump_tick(turn);
            }
            turn.effects.push(Effect::Notice(Notice::Joined { recognised }));
            if self.identity.now().refilling {
                self.asks.push(Ask::Refill);
            }
            self.asks.extend(self.links.iter().copied().map(Ask::Reachable));
        }
    }

    /// This disk is to be set aside: once no other process of this name is heard, and the other replicas are intact.
    pub(super) fn rejoin_empty(&mut self, turn: &mut Turn, reason: RejoinReason) {
        if self.is_leaving() || turn.mutant(Mutant::OldDiskServes) || self.waits_for_rival() {
            return;
        }
        if self.keeps_outdated_disk(turn, reason) {
            return;
        }
        self.fall_silent(turn);
        turn.effects.push(Effect::RejoinEmpty { reason });
    }

    /// From now on this process says nothing.
    pub(super) fn fall_silent(&mut self, turn: &mut Turn) {
        debug_assert!(!self.is_leaving(), "R16: a process ends for one reason");
        self.arrival.service = Service::Leaving;
        // What was decided in this turn must not leave it either.
        turn.effects.retain(|effect| !matches!(effect, Effect::Send { .. } | Effect::Write { .. }));
    }

    /// Whether a node that does not serve lets this event in; clients and operators are told to come
    /// back.
    pub(crate) fn admits(&mut self, turn: &mut Turn, event: &Event) -> bool {
        if self.is_serving() || turn.mutant(Mutant::ServesWhileJoining) {
            return true;
        }
        match event {
            Event::Client { ticket, .. } => {
                self.counters.refused_joining += 1;
                let problem = Problem::Overloaded { retry_after_ms: RETRY_AFTER_MS };
                turn.effects.push(Effect::Reply { ticket: *ticket, outcome: Outcome::Failed(problem) });
                false
            }
            Event::Admin { ticket, .. } if self.is_leaving() => {
                let problem = AdminProblem::Refused("this process is about to stop; see its log".into());
                turn.effects.push(Effect::AdminReply { ticket: *ticket, reply: AdminReply::Failed(problem) });
                false
            }
            Event::Message { message, .. } => !self.is_leaving() && is_no_data(message),
            _ => !self.is_leaving(),
        }
    }

    /// Whether a message counts. Nothing about keys counts of a peer that was not judged yet, or whose disk is old or forgotten (R16).
    pub(crate) fn listens_to(&mut self, from: NodeId, message: &Message) -> bool {
        let counts =
            is_no_data(message) || self.may_speak_of_keys(from) || self.mutant(Mutant::UnjudgedSpeaks);
        self.counters.unjudged += u64::from(!counts);
        counts
    }

    /// A node that does not serve says nothing of keys, whatever it has begun: of `effects` from
    /// `first` on only what is no data leaves it.
    pub(crate) fn hold_tongue(&self, turn: &mut Turn, first: usize) {
        if self.is_serving() || turn.mutant(Mutant::ServesWhileJoining) {
            return;
        }
        let is_said = |effect: &Effect| match effect {
            Effect::Send { message, .. } => is_no_data(message),
            _ => true,
        };
        if !turn.effects.iter().skip(first).all(is_said) {
            let held: Effects = turn.effects.drain(first.min(turn.effects.len())..).filter(is_said).collect();
            turn.effects.extend(held);
        }
    }
}

/// Whether a message is about the cluster, and not about keys.
fn is_no_data(message: &Message) -> bool {
    matches!(
        message,
        Message::Gossip(_)
            | Message::Agreement(_)
            | Message::PluginFetch { .. }
            | Message::PluginChunk { .. }
    )
}
