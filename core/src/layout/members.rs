//! Members that came after the founders, and members that have left.
//!
//! ```text
//!   invite ─▶ Invited ─ its disk is listed ─▶ Candidate ─ a change that adds it ends ─▶ Member ─ leaves ─▶ departed
//! ```
//!
//! In: an invitation. Out: a layout with one more member, of weight 0. Absent: tokens and certificates, which are the shell's; how a
//! member comes to hold keys (`edits`, `moving`).

use super::Layout;
use crate::config::Member;
use crate::id::{ActorId, DiskId, NodeId};
use crate::ring::RingNode;

/// Most members of a cluster.
pub const MEMBERS_MAX: usize = 1_024;
/// Members that are remembered after they have left.
pub(super) const DEPARTED_MAX: usize = 64;
/// Actors that are remembered of each.
pub(super) const DEPARTED_ACTORS_MAX: usize = 64;

/// How far a member has come that was invited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It has not come yet. Nobody waits for it.
    Invited = 1,
    /// It is linked, holds nothing, and does not vote.
    Candidate = 2,
    /// It is as any founder.
    Member = 3,
}

/// A member that no founder's configuration names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Newcomer {
    /// The version that has invited it. Of two members the later one dials: only that one knows the other for certain.
    pub since: u64,
    /// How far it has come.
    pub admission: Admission,
    /// Where clients find it.
    pub client_address: String,
    /// Where members find it.
    pub peer_address: String,
}

/// A member that has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departed {
    /// Its name, which may be given again.
    pub name: String,
    /// Its id.
    pub node: NodeId,
    /// Its last disk, which may not come back under that name.
    pub disk: Option<DiskId>,
    /// They never issue a dot again, and may leave contexts (E29).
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
    /// The member of this name.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }

    /// How far a member has come.
    pub fn admission(&self, node: NodeId) -> Admission {
        self.newcomers.get(&node).map_or(Admission::Member, |newcomer| newcomer.admission)
    }

    /// Whether a member was invited and has not come.
    pub fn is_invited(&self, node: NodeId) -> bool {
        self.admission(node) == Admission::Invited
    }

    /// Adds a member that holds nothing, or gives one that has not come another zone and other addresses.
    pub(crate) fn invite(&mut self, name: &str, zone: &str, newcomer: Newcomer) {
        let id = NodeId::from_name(name);
        self.members.retain(|member| member.ring.id != id);
        let future = self.moving.iter().flat_map(|moving| moving.roles.values());
        let seeds: Vec<u64> =
            self.members.iter().map(|member| &member.ring).chain(future).map(|role| role.seed).collect();
        // The replacement of an earlier member of this name has that member's tokens.
        let mut seed = id.0;
        while seeds.contains(&seed) {
            seed = seed.wrapping_add(1);
        }
        let vnodes = self.members.first().map_or(1, |member| member.ring.vnodes);
        let ring = RingNode { seed, ..RingNode::new(id, zone, 0.0, vnodes) };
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
