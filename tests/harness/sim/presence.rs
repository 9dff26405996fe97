//! Tracks links and reachability between nodes, so that C13 can check that no member is marked down without
//! cause.
//!
//! Crashes, pauses, partitions and slow links make a member unreachable. A node's own pause or clock jump
//! does not count: the node must suspect itself first.

use super::faults::{FaultKind, Undo};
use super::world::{Due, World};
use crate::properties::{Check, c13_presence, c14_progress};
use merganser_core::base::id::NodeId;
use merganser_core::cluster::membership::{Gossip, MemberState, RejoinReason};
use merganser_core::model::catalog::Protocol;
use merganser_core::protocol::event::{Event, Notice};
use merganser_core::protocol::message::Message;
use std::collections::{BTreeMap, BTreeSet};

/// The number of gossip periods for which a member must have been reachable before marking it down is a
/// violation. It exceeds the detection time by a few periods for message delay, and another second is added
/// for stragglers.
const REACHABLE_PERIODS: u64 = 24;

/// The longest time after which a refused peer dials again.
const REDIAL_US_MAX: u64 = 500_000;

/// The simulator's record of links and reachability.
#[derive(Debug, Default)]
pub(super) struct Presence {
    unreachable_at_us: BTreeMap<(usize, usize), u64>,
    /// When a node last refused a member's process, because it believed an earlier process to be alive or the
    /// disk to be old.
    pub(super) refused_us: BTreeMap<(usize, usize), u64>,
    /// The boot id at the other end of each node's link to a member, as last reported to the node.
    linked: BTreeMap<(usize, NodeId), u64>,
    /// Links that were reported to their nodes as down.
    down: BTreeSet<(usize, NodeId)>,
}

impl World {
    /// Records that no node can reach this machine now. If it `boots`, it has not reached any node either.
    pub(super) fn mark_unreachable(&mut self, node: usize, boots: bool) {
        for other in 0..self.machines.len() {
            self.presence.unreachable_at_us.insert((other, node), self.now_us);
            if boots {
                self.presence.unreachable_at_us.insert((node, other), self.now_us);
            }
        }
    }

    /// Records that two nodes may be unable to reach each other now.
    pub(super) fn mark_link_unreliable(&mut self, a: usize, b: usize) {
        self.presence.unreachable_at_us.insert((a, b), self.now_us);
        self.presence.unreachable_at_us.insert((b, a), self.now_us);
    }

    /// Handles a change of a node's connection to a peer. If the peer has a duplicate process, the connection
    /// may belong to that one.
    pub(super) fn link_changes(&mut self, node: usize, peer: NodeId, up: bool) -> Check {
        let theirs = self.node_of(peer);
        match theirs {
            Some(first) if self.is_with_second(node, first) && up => self.dial(first, node),
            Some(first) if self.is_with_second(node, first) => Ok(()),
            Some(member) if up && self.route(node, member).is_none() => Ok(()),
            _ if up => self.link_up(node, peer),
            _ => self.link_down(node, peer),
        }
    }

    /// Handles a new connection. The node links it, unless another process with the peer's name is still
    /// considered alive (R16).
    ///
    /// Only one process with that name runs here, so the other is an earlier boot with a half-open
    /// connection. The restarted machine resets that connection, and the peer dials again.
    fn link_up(&mut self, node: usize, peer: NodeId) -> Check {
        let theirs = self.node_of(peer);
        let boot_id = theirs
            .and_then(|at| self.machines[at].process.as_ref())
            .map(|process| process.node.uptime().boot_id);
        let protocol = theirs.map_or(Protocol::OLDEST, |at| self.machines[at].protocol());
        let own = self.machines[node].process.as_mut();
        let may = own
            .zip(boot_id)
            .map_or(Ok(()), |(process, boot_id)| process.node.may_link(peer, boot_id, protocol));
        let (Err(refusal), Some(at)) = (may, theirs) else {
            return self.report_link_up(node, peer, boot_id.unwrap_or_default());
        };
        self.count("link refused: name in use");
        self.send(node, peer, &refusal)?;
        self.report_link(node, at, false);
        let again = self.fault_rng.between(50_000, REDIAL_US_MAX);
        self.link_is_missing(again);
        self.schedule(again, Due::Undo(Undo::LinkUp { node, peer: at }));
        Ok(())
    }

    /// Returns whether this is a data message from a linked boot that the receiver has not verified (R16).
    ///
    /// Messages from an earlier boot may still arrive in the simulator, although a server would have closed
    /// that connection. After that the link's sender is ambiguous, and the link is not checked.
    pub(super) fn is_unverified(&mut self, to: usize, from: NodeId, boot_id: u64, message: &Message) -> bool {
        let linked = self.presence.linked.entry((to, from)).or_insert(boot_id);
        if *linked != boot_id {
            *linked = 0;
            return false;
        }
        let known = self.machines[to].process.as_ref().and_then(|process| process.node.boot_info_of(from));
        c13_presence::is_data_message(message) && known.is_none_or(|boot_info| boot_info.boot_id != boot_id)
    }

    /// Returns whether a link has carried messages of two boots, which cannot happen in a server.
    pub(super) fn has_link_of_two_boots(&self) -> bool {
        self.presence.linked.values().any(|boot_id| *boot_id == 0)
    }

    /// Reports to a node that it is linked to the process of `peer` with this boot id.
    pub(super) fn report_link_up(&mut self, node: usize, peer: NodeId, boot_id: u64) -> Check {
        self.presence.linked.insert((node, peer), boot_id);
        self.presence.down.remove(&(node, peer));
        self.feed(node, Event::Link { peer, up: true })
    }

    /// Reports to a node that its link to a member is down.
    pub(super) fn link_down(&mut self, node: usize, peer: NodeId) -> Check {
        self.presence.down.insert((node, peer));
        self.feed(node, Event::Link { peer, up: false })
    }

    /// Returns whether a message must be dropped because the receiver has no link to the sender, as in a
    /// server. Applies only to runs with duplicate processes.
    pub(super) fn is_unlinked(&self, from: usize, to: usize) -> bool {
        self.options.allows(FaultKind::SecondProcess)
            && self.presence.down.contains(&(to, self.machines[from].id))
    }

    /// Returns whether a message refuses a member's process in favour of another: one that is still
    /// considered alive, or one that really ran after this disk's state. The heartbeats of a refused process
    /// do not count (R16).
    pub(super) fn refuses_process(&self, member: usize, message: &Message) -> bool {
        let (machine, boot_id) = (&self.machines[member], self.boot_id_of(member));
        match message {
            Message::Gossip(Gossip::InUse(_)) => true,
            Message::Gossip(Gossip::News { news }) if machine.is_rolled_back || machine.displaced => {
                news.iter().any(|entry| entry.node == machine.id && entry.boot_info.boot_id != boot_id)
            }
            _ => false,
        }
    }

    /// Handles and checks a notice from a node.
    pub(super) fn check_notice(&mut self, node: usize, notice: &Notice) -> Check {
        match notice {
            Notice::Joined { .. } => {
                self.second_serves(node);
                if self.machines[node].is_rolled_back || node == self.machines.spare() {
                    self.void_atomic_history()?;
                }
                if let Some(process) = &mut self.machines[node].process {
                    process.joined = true;
                }
                Ok(())
            }
            Notice::Member { node: member, state: MemberState::Down } => self.check_down(node, *member),
            // The node asks for an operator, who knows that the other replicas are intact and empties the
            // directory.
            Notice::OutdatedDiskKept { reason, .. } => self.empty_disk(node, *reason),
            Notice::CatalogChanged => {
                self.forget_clocks_of_leavers(node);
                self.learn_started_logs(node);
                self.check_metadata(node)
            }
            _ => Ok(()),
        }
    }

    /// Checks that a node's disk is outdated, and schedules its replacement by an empty one.
    pub(super) fn empty_disk(&mut self, node: usize, reason: RejoinReason) -> Check {
        self.check_disk_abandoned(node, reason)?;
        let boot = self.machines[node].boots;
        self.schedule(0, Due::Undo(Undo::RejoinEmpty { node, boot }));
        Ok(())
    }

    fn check_down(&mut self, node: usize, member: NodeId) -> Check {
        let Some(member) = self.node_of(member) else { return Ok(()) };
        if node == self.machines.spare() || self.is_with_second(node, member) {
            return Ok(());
        }
        let knows = |one: usize, other: usize| {
            let layout = self.machines[one].process.as_ref().map(|process| &process.node.metadata().layout);
            layout.is_none_or(|layout| {
                [one, other].iter().all(|node| layout.member(&self.machines[*node].member).is_some())
            })
        };
        if !knows(node, member) || !knows(member, node) {
            return Ok(());
        }
        self.count("member down");
        let required_us = self.options.gossip_period_ms.max(1) * 1_000 * REACHABLE_PERIODS + 1_000_000;
        // A process that crashed keeps its name until the failure detector marks it down, so the notice may
        // refer to that earlier process. The same holds when an old disk has booted and is waiting for a
        // majority's verdict.
        let refused_us = self.presence.refused_us.get(&(node, member)).copied().unwrap_or_default();
        match self.reachable_for_us(node, member) {
            Some(us) if us.min(self.now_us - refused_us) > required_us => {
                c13_presence::on_down(&self.machines[node].name, &self.machines[member].name, us)
            }
            _ => Ok(()),
        }
    }

    /// Returns for how long `member` has been reachable from `node`, or `None` if it is unreachable now.
    pub(super) fn reachable_for_us(&self, node: usize, member: usize) -> Option<u64> {
        let machine = &self.machines[member];
        let is_there = machine.process.is_some() && machine.paused_until_us.is_none();
        let is_degraded = self.network.is_degraded(node, member) || self.network.is_degraded(member, node);
        let silent_us = self.presence.unreachable_at_us.get(&(node, member)).copied().unwrap_or_default();
        (is_there && !is_degraded).then_some(self.now_us - silent_us)
    }

    /// Checks C14: every running node can reach every other.
    pub(super) fn check_reachability(&self) -> Check {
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

    /// Returns whether every running node exchanges data messages with every other. A node may reach a name
    /// but still attribute it to a process that is gone (R16).
    pub(super) fn are_all_verified(&self) -> bool {
        let running = || self.machines.iter().filter(|machine| machine.process.is_some());
        running().all(|machine| {
            let hears = |id| machine.process.as_ref().is_some_and(|own| own.node.accepts_data_from(id));
            running().all(|other| other.id == machine.id || hears(other.id))
        })
    }

    /// Checks every node's view of the members (C13).
    pub(super) fn check_member_views(&self) -> Check {
        let view = |machine: &super::machine::Machine| {
            let process = machine.process.as_ref()?;
            Some((machine.name.clone(), process.node.members(machine.now(self.now_us))))
        };
        let views: Vec<_> = self.machines.iter().filter_map(view).collect();
        c13_presence::at_end(&views)
    }
}
