//! Members that joined after the founders, and members that have left.
//!
//! ```text
//!   invite ─▶ Invited ─ its disk is listed ─▶ Candidate ─ a change that adds it ends ─▶ Member ─ leaves ─▶ departed
//! ```
//!
//! An invitation adds a member with weight 0; `edits` and `moving` later give it keys. Invitation tokens and
//! certificates are handled by the server.

use super::Layout;
use crate::base::id::{ActorId, DiskId, NodeId};
use crate::base::ring::{Datacenter, RingNode};
use crate::model::config::Member;

/// Maximum number of members in a cluster.
pub const MEMBERS_MAX: usize = 1_024;
/// The number of departed members that are remembered.
pub(super) const DEPARTED_MAX: usize = 64;
/// The number of actors that are remembered for each departed member.
pub(super) const DEPARTED_ACTORS_MAX: usize = 64;

/// How far an invited node has progressed towards full membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The node has not joined yet. Nothing waits for it.
    Invited = 1,
    /// The node has joined, but holds no keys and does not vote.
    Candidate = 2,
    /// The node is a full member, like a founder.
    Member = 3,
}

/// A member that is not in the founders' configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// The metadata version that invited it. Of two members, the later one dials, because only it is certain
    /// to know the other.
    pub since: u64,
    /// Its progress towards full membership.
    pub admission: Admission,
    /// The address for clients.
    pub client_address: String,
    /// The address for peers.
    pub peer_address: String,
}

/// A member that has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departed {
    /// Its name, which may be reused.
    pub name: String,
    /// Its id.
    pub node: NodeId,
    /// Its last disk, which may not return under that name.
    pub disk: Option<DiskId>,
    /// Its actors. They never issue a dot again, so they may be retired from contexts.
    pub actors: Vec<ActorId>,
}

impl Departed {
    pub(super) fn new(
        name: String,
        node: NodeId,
        disk: Option<DiskId>,
        mut actors: Vec<ActorId>,
    ) -> Departed {
        actors.truncate(DEPARTED_ACTORS_MAX);
        Departed { name, node, disk, actors }
    }
}

impl Layout {
    /// Returns the member of this name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// Returns a member's admission stage.
    pub fn admission(&self, node: NodeId) -> Admission {
        self.newcomers.get(&node).map_or(Admission::Member, |newcomer| newcomer.admission)
    }

    /// Returns whether a member was invited and has not joined yet.
    pub fn is_invited(&self, node: NodeId) -> bool {
        self.admission(node) == Admission::Invited
    }

    /// Adds a member without keys, or updates the location and addresses of one that has not joined yet.
    pub(crate) fn invite(&mut self, name: &str, (datacenter, zone): (Datacenter, &str), newcomer: Newcomer) {
        let id = NodeId::from_name(name);
        self.members.retain(|member| member.ring.id != id);
        let future = self.moving.iter().flat_map(|moving| moving.roles.values());
        let seeds: Vec<u64> =
            self.members.iter().map(|member| &member.ring).chain(future).map(|role| role.seed).collect();
        // The replacement of an earlier member of this name has that member's ring tokens.
        let mut seed = id.0;
        while seeds.contains(&seed) {
            seed = seed.wrapping_add(1);
        }
        let vnodes = self.members.first().map_or(1, |member| member.ring.vnodes);
        let ring = RingNode { seed, datacenter, ..RingNode::new(id, zone, 0.0, vnodes) };
        let place = self.members.partition_point(|member| member.name.as_str() < name);
        self.members.insert(place, Member { name: name.to_owned(), ring });
        self.newcomers.insert(id, newcomer);
        if let Some(disk) =
            self.departed.iter().find(|departed| departed.node == id).and_then(|departed| departed.disk)
        {
            self.lost.insert(id, disk);
        }
    }
}
