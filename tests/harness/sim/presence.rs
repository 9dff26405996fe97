//! Who could hear whom, so that nobody is called down without a reason (C13).
//!
//! In: deaths, pauses, cuts, slow links, as they begin and end. Out: since when a node has had no
//! reason not to hear a member. A node's own pause or jumping clock is no reason: it must distrust
//! itself first.

use super::faults::{FaultKind, Undo};
use super::world::{Due, World};
use crate::properties::{Check, c13_presence, c14_progress};
use merganser_core::catalog::Protocol;
use merganser_core::event::{Event, Notice};
use merganser_core::id::NodeId;
use merganser_core::membership::{Gossip, MemberState, RejoinReason};
use merganser_core::message::Message;
use std::collections::{BTreeMap, BTreeSet};

/// For so many periods of gossip a member must have been there to be heard: more than it takes to be
/// called down, and a few for the way. Another second for stragglers.
const AUDIBLE_PERIODS: u64 = 24;

/// A peer that was refused dials again after so long at the latest.
const REDIAL_US_MAX: u64 = 500_000;

/// When there was last a reason for a node not to hear a member.
#[derive(Debug, Default)]
pub(super) struct Presence {
    silent_us: BTreeMap<(usize, usize), u64>,
    /// When a node last refused a member's process because it took an earlier one to be alive, or its disk for an old one.
    pub(super) refused_us: BTreeMap<(usize, usize), u64>,
    /// Which boot a node's link to a member goes to, as it was last told.
    linked: BTreeMap<(usize, NodeId), u64>,
    /// Links that nodes were told are down.
    down: BTreeSet<(usize, NodeId)>,
}

impl World {
    /// Nobody may hear this machine now; and, if it boots, it has heard nobody.
    pub(super) fn falls_silent(&mut self, node: usize, boots: bool) {
        for other in 0..self.machines.len() {
            self.presence.silent_us.insert((other, node), self.now_us);
            if boots {
                self.presence.silent_us.insert((node, other), self.now_us);
            }
        }
    }

    /// These two may not hear one another now.
    pub(super) fn may_not_hear(&mut self, a: usize, b: usize) {
        self.presence.silent_us.insert((a, b), self.now_us);
        self.presence.silent_us.insert((b, a), self.now_us);
    }

    /// A node's connection to a peer changes. Where two processes have the name of one of them, it may be the other's.
    pub(super) fn link_changes(&mut self, node: usize, peer: NodeId, up: bool) -> Check {
        let theirs = self.node_of(peer);
        match theirs {
            Some(first) if self.is_with_second(node, first) && up => self.dial(first, node),
            Some(first) if self.is_with_second(node, first) => Ok(()),
            Some(member) if up && self.way(node, member).is_none() => Ok(()),
            _ if up => self.link_up(node, peer),
            _ => self.link_down(node, peer),
        }
    }

    /// A connection to a peer stands: the node links it, unless another process is heard under the peer's name (R16).
    ///
    /// One process of each name runs here, so that other process is an earlier boot, and its connection is half open: the machine that
    /// has started again resets it, and the peer dials once more.
    fn link_up(&mut self, node: usize, peer: NodeId) -> Check {
        let theirs = self.node_of(peer);
        let session = theirs
            .and_then(|at| self.machines[at].process.as_ref())
            .map(|process| process.node.moment().session);
        let protocol = theirs.map_or(Protocol::OLDEST, |at| self.machines[at].protocol());
        let own = self.machines[node].process.as_mut();
        let may = own
            .zip(session)
            .map_or(Ok(()), |(process, session)| process.node.may_link(peer, session, protocol));
        let (Err(told), Some(at)) = (may, theirs) else {
            return self.links(node, peer, session.unwrap_or_default());
        };
        self.count("link refused: name in use");
        self.send(node, peer, &told)?;
        self.tell_link(node, at, false);
        let again = self.fault_dice.between(50_000, REDIAL_US_MAX);
        self.link_is_missing(again);
        self.schedule(again, Due::Undo(Undo::LinkUp { node, peer: at }));
        Ok(())
    }

    /// Whether a message speaks of keys for a boot that its receiver is linked to and does not know (R16).
    ///
    /// What an earlier boot sent may still arrive here, though a server has closed that connection: who speaks on the link is not clear
    /// from then on.
    pub(super) fn is_unjudged(&mut self, to: usize, from: NodeId, session: u64, message: &Message) -> bool {
        let linked = self.presence.linked.entry((to, from)).or_insert(session);
        if *linked != session {
            *linked = 0;
            return false;
        }
        let known = self.machines[to].process.as_ref().and_then(|process| process.node.life_of(from));
        c13_presence::is_of_keys(message) && known.is_none_or(|life| life.session != session)
    }

    /// Whether a link has carried the messages of two boots, as no server's link does.
    pub(super) fn has_link_of_two_boots(&self) -> bool {
        self.presence.linked.values().any(|session| *session == 0)
    }

    /// Whether a node was told of the boot that runs at another: a server's connection would have ended with the one before.
    pub(super) fn knows_boot(&self, node: usize, of: usize) -> bool {
        self.machines[of].process.is_some()
            && self.presence.linked.get(&(node, self.machines[of].id)) == Some(&self.session(of))
    }

    /// A node is told that it is linked to this process of a member's name.
    pub(super) fn links(&mut self, node: usize, peer: NodeId, session: u64) -> Check {
        self.presence.linked.insert((node, peer), session);
        self.presence.down.remove(&(node, peer));
        self.feed(node, Event::Link { peer, up: true })
    }

    /// A node is told that its link to a member is down.
    pub(super) fn link_down(&mut self, node: usize, peer: NodeId) -> Check {
        self.presence.down.insert((node, peer));
        self.feed(node, Event::Link { peer, up: false })
    }

    /// Where a name may have two processes nobody is heard whom the receiver has not linked: in a server nobody is.
    pub(super) fn is_heard_unlinked(&self, from: usize, to: usize) -> bool {
        self.options.allows(FaultKind::SecondProcess)
            && self.presence.down.contains(&(to, self.machines[from].id))
    }

    /// Whether a message tells a member's process that another is taken for it: one that is heard, or one that came after its
    /// disk, where there was such a one. The heartbeats of a process that is told so do not count (R16).
    pub(super) fn refuses_process(&self, member: usize, message: &Message) -> bool {
        let (machine, session) = (&self.machines[member], self.session(member));
        match message {
            Message::Gossip(Gossip::InUse(_)) => true,
            Message::Gossip(Gossip::News { news }) if machine.is_rolled_back || machine.displaced => {
                news.iter().any(|entry| entry.node == machine.id && entry.life.session != session)
            }
            _ => false,
        }
    }

    /// A node says something of itself or of a member.
    pub(super) fn judge_notice(&mut self, node: usize, notice: &Notice) -> Check {
        match notice {
            Notice::Joined { .. } => {
                self.second_serves(node);
                if let Some(process) = &mut self.machines[node].process {
                    process.joined = true;
                }
                Ok(())
            }
            Notice::Member { node: member, state: MemberState::Down } => self.judge_down(node, *member),
            // The node asks for an operator, who knows that the other replicas are whole, and empties the directory.
            Notice::OutdatedDiskKept { reason, .. } => self.empty_disk(node, *reason),
            Notice::CatalogChanged => {
                self.forget_clocks_of_leavers(node);
                self.judge_document(node)
            }
            _ => Ok(()),
        }
    }

    /// A node's disk is outdated, and is replaced by an empty one.
    pub(super) fn empty_disk(&mut self, node: usize, reason: RejoinReason) -> Check {
        self.judge_given_up(node, reason)?;
        let boot = self.machines[node].boots;
        self.schedule(0, Due::Undo(Undo::RejoinEmpty { node, boot }));
        Ok(())
    }

    fn judge_down(&mut self, node: usize, member: NodeId) -> Check {
        let Some(member) = self.node_of(member) else { return Ok(()) };
        if node == self.machines.spare() || self.is_with_second(node, member) {
            return Ok(());
        }
        let knows = |one: usize, other: usize| {
            let layout = self.machines[one].process.as_ref().map(|process| &process.node.document().layout);
            layout.is_none_or(|layout| {
                [one, other].iter().all(|node| layout.member(&self.machines[*node].member).is_some())
            })
        };
        if !knows(node, member) || !knows(member, node) {
            return Ok(());
        }
        self.count("member down");
        let audible_us = self.options.gossip_period_ms.max(1) * 1_000 * AUDIBLE_PERIODS + 1_000_000;
        // A process that died without a word keeps its name until the detector gives it up: that is the one that is called down.
        // So it is where an old disk has booted, and waits for a majority's word.
        let refused_us = self.presence.refused_us.get(&(node, member)).copied().unwrap_or_default();
        match self.audible_us(node, member) {
            Some(us) if us.min(self.now_us - refused_us) > audible_us => {
                c13_presence::on_down(&self.machines[node].name, &self.machines[member].name, us)
            }
            _ => Ok(()),
        }
    }

    /// For how long a node has had no reason not to hear a member; None: it has one.
    pub(super) fn audible_us(&self, node: usize, member: usize) -> Option<u64> {
        let machine = &self.machines[member];
        let is_there = machine.process.is_some() && machine.paused_until_us.is_none();
        let is_cut = self.network.is_troubled(node, member) || self.network.is_troubled(member, node);
        let silent_us = self.presence.silent_us.get(&(node, member)).copied().unwrap_or_default();
        (is_there && !is_cut).then_some(self.now_us - silent_us)
    }

    /// C14: all serve, and may ask all.
    pub(super) fn judge_reach(&self) -> Check {
        for machine in self.machines.iter() {
            let Some(process) = &machine.process else { continue };
            let cannot_reach = |other: &&super::machine::Machine| {
                other.id != machine.id && other.process.is_some() && !process.node.is_reachable(other.id)
            };
            if let Some(other) = self.machines.iter().find(cannot_reach) {
                return c14_progress::on_unreached_in_health(&machine.name, &other.name);
            }
        }
        Ok(())
    }

    /// Whether all listen to all. A member may reach a name, and still take a process that is gone for the one that has it (R16).
    pub(super) fn are_all_heard(&self) -> bool {
        let running = || self.machines.iter().filter(|machine| machine.process.is_some());
        running().all(|machine| {
            let hears = |id| machine.process.as_ref().is_some_and(|own| own.node.may_speak_of_keys(id));
            running().all(|other| other.id == machine.id || hears(other.id))
        })
    }

    /// What all make of all.
    pub(super) fn judge_members(&self) -> Check {
        let view = |machine: &super::machine::Machine| {
            let process = machine.process.as_ref()?;
            Some((machine.name.clone(), process.node.members(machine.now(self.now_us))))
        };
        let views: Vec<_> = self.machines.iter().filter_map(view).collect();
        c13_presence::at_end(&views)
    }
}
