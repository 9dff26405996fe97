//! The state of the members, as plain data for operators.

use super::Membership;
use super::clocks::ClockOffset;
use crate::base::id::{ActorId, DiskId, Millis, NodeId};
use crate::model::config::Config;
use crate::model::presence::MemberState;

/// A member, as this node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberView {
    /// The member's id.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// Its state. This node itself is always up.
    pub state: MemberState,
    /// Whether a link to it is up.
    pub linked: bool,
    /// The failure detector's suspicion level. It is 0 for this node.
    pub phi: f64,
    /// This node's local health multiplier, which raises the threshold for down. It is 1 on a healthy node.
    pub multiplier: u32,
    /// The time since its last heartbeat, or `None` if there was none since this node booted.
    pub last_heard_ms: Option<u64>,
    /// Its announced disk id, or `None` if it was never heard from.
    pub disk: Option<DiskId>,
    /// How many boots it has had.
    pub boots: u64,
    /// Its tick, a counter that is raised periodically to detect a rolled-back disk.
    pub tick: u64,
    /// The actor that issues its dots.
    pub actor: Option<ActorId>,
    /// Its announced peer address.
    pub address: String,
    /// For how long this node has seen it down.
    pub down_ms: u64,
    /// Whether it was down for so long that its disk may not return.
    pub forgotten: bool,
    /// For this node only: whether it has booted but does not serve yet.
    pub joining: bool,
    /// The offset of its wall clock from this node's, or of this node's from the majority's. `None` if
    /// unknown.
    pub clock: Option<ClockOffset>,
}

impl Membership {
    /// Returns all members, including this one, in the order of the configuration.
    pub(crate) fn views(&self, config: &Config, now: Millis) -> Vec<MemberView> {
        config.members.iter().map(|member| self.member(now, member.ring.id, &member.name)).collect()
    }

    /// Returns the local health multiplier, and the numbers of other members that are suspect and down.
    pub(crate) fn presence(&self) -> (u64, u64, u64) {
        let count = |state| {
            let is_it = |node: &&NodeId| self.state_of(**node) == state;
            self.peers.keys().filter(is_it).count() as u64
        };
        let multiplier = u64::from(self.time.multiplier());
        (multiplier, count(MemberState::Suspect), count(MemberState::Down))
    }

    fn member(&self, now: Millis, node: NodeId, name: &str) -> MemberView {
        let local_ms = self.time.local_ms();
        let boot_info = self.boot_info_of(node);
        let peer = self.peers.get(&node);
        let is_self = node == self.own.node;
        MemberView {
            node,
            name: name.to_owned(),
            state: self.state_of(node),
            linked: is_self || self.is_linked(node),
            phi: peer.map_or(0.0, |peer| peer.detector.phi(local_ms, &self.timeout)),
            multiplier: self.time.multiplier(),
            last_heard_ms: match peer {
                Some(peer) => peer.detector.last_heard_ms().map(|at| local_ms.saturating_sub(at)),
                None => Some(0),
            },
            disk: boot_info.map(|boot_info| boot_info.disk),
            boots: boot_info.map_or(0, |boot_info| boot_info.boots),
            tick: boot_info.map_or(0, |boot_info| boot_info.tick),
            actor: boot_info.map(|boot_info| boot_info.actor),
            address: boot_info.map_or_else(String::new, |boot_info| boot_info.address.clone()),
            down_ms: peer.map_or(0, |peer| peer.down_ms),
            forgotten: self.is_forgotten(node),
            joining: is_self && !self.is_serving(),
            clock: if is_self { self.own_offset(now) } else { self.offset_of(now, node) },
        }
    }
}
