//! Who the members are and where they are found, as links, views and clients need to know it.
//!
//! The document names the members, and has the addresses with which a newcomer was invited. The configuration may know a better
//! address of a member that was there before this node, and a member that has moved knows best (see `addresses`). In: the configuration,
//! a layout, announcements. Out: one [`Roster`] for each of their states. Absent: who is up, which the driver knows.

use crate::addresses::Announcements;
use crate::config::{Config, Member};
use merganser_core::id::NodeId;
use merganser_core::layout::{Admission, Layout};
use merganser_core::ring::{PlanVersion, Ring};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// See the head of this file.
#[derive(Debug)]
pub(crate) struct Roster {
    this: NodeId,
    /// The version that has invited this node; 0 of a founder.
    since: u64,
    /// The latest version of which this node knows that it has changed the members. None: they are the founders.
    pub(crate) changed_at: Option<u64>,
    /// This node joins without a token and has not been given a document yet.
    pub(crate) awaits_invitation: bool,
    entries: BTreeMap<NodeId, Entry>,
    departed: BTreeMap<NodeId, String>,
}

/// A member.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) member: Member,
    /// The peer address of the configuration or the invitation, if the member has moved away from it.
    pub(crate) former_peer_address: Option<String>,
    /// Of all keys, those of which it is the first primary.
    pub(crate) share: f64,
    pub(crate) admission: Admission,
    since: u64,
}

impl Roster {
    /// Requires: `ring` is that of `layout`.
    pub(crate) fn new(config: &Config, layout: &Layout, ring: &Ring, announced: &Announcements) -> Roster {
        let (this, invited_at) = (NodeId::from_name(&config.node.name), config.node.invited_at.unwrap_or(0));
        let have_changed = layout.plan != PlanVersion::FIRST;
        // The configuration of a node that was invited again, or joins without a token, does not say when it first came.
        let since = match layout.newcomers.get(&this) {
            Some(newcomer) => newcomer.since,
            None if have_changed && layout.has(this) => 0,
            None => invited_at,
        };
        let entry = |member: &merganser_core::config::Member| {
            let (id, name) = (member.ring.id, member.name.clone());
            let newcomer = layout.newcomers.get(&id);
            // A later member may have a name that the configuration knows of a member that has left.
            let is_later = newcomer.is_some_and(|newcomer| newcomer.since > since.max(invited_at));
            let configured = config.cluster.members.iter().find(|member| member.name == name && !is_later);
            let (client_address, peer_address) = match (configured, newcomer) {
                (Some(member), _) => (member.client_address.clone(), member.peer_address.clone()),
                (None, Some(newcomer)) => (newcomer.client_address.clone(), newcomer.peer_address.clone()),
                (None, None) => Default::default(),
            };
            let (zone, weight) = (member.ring.zone.clone(), member.ring.weight);
            let mut member = Member { name, client_address, peer_address, zone, weight };
            let (admission, listed) = (layout.admission(id), member.peer_address.clone());
            // What was announced under the name of a node that has not come is an earlier member's.
            if let Some(announced) = announced.get(&id).filter(|_| admission != Admission::Invited) {
                announced.apply(&mut member);
            }
            let former_peer_address = Some(listed).filter(|it| !it.is_empty() && *it != member.peer_address);
            let since = newcomer.map_or(0, |newcomer| newcomer.since);
            (id, Entry { member, former_peer_address, share: ring.share(id), admission, since })
        };
        Roster {
            this,
            since,
            changed_at: have_changed.then_some(layout.plan.0).max(config.node.invited_at),
            awaits_invitation: config.node.invited_at == Some(0) && !have_changed,
            entries: layout.members.iter().map(entry).collect(),
            departed: layout.departed.iter().map(|departed| (departed.node, departed.name.clone())).collect(),
        }
    }

    /// The members that have come, in the order of their ids.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (NodeId, &Entry)> {
        let present = self.entries.iter().filter(|(_, entry)| entry.admission != Admission::Invited);
        present.map(|(id, entry)| (*id, entry))
    }

    /// A member, also one that has not come.
    pub(crate) fn entry(&self, id: NodeId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    /// How many members there are, those that have not come included.
    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }

    /// The name of a member, or of one that has left.
    pub(crate) fn name(&self, id: NodeId) -> Option<&str> {
        self.entry(id).map(|entry| &entry.member.name).or(self.departed.get(&id)).map(String::as_str)
    }

    /// Another member that has come. This node keeps a link with each.
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Entry> {
        self.entry(id).filter(|entry| id != self.this && entry.admission != Admission::Invited)
    }

    /// The member, if this node is the one of the pair that dials first: the later member, which alone knows the other for certain; of
    /// two founders, the one with the lower id. A node that has left or waits for its invitation dials all.
    pub(crate) fn dialled(&self, id: NodeId) -> Option<&Member> {
        let entry = self.peer(id)?;
        let is_unknown = self.awaits_invitation || self.entry(self.this).is_none();
        (is_unknown || (self.since, Reverse(self.this)) > (entry.since, Reverse(id))).then_some(&entry.member)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use merganser_core::layout::Newcomer;
    use merganser_core::ring::TokenFunction;

    /// As an empty disk knows the members.
    pub(crate) fn configured(config: &Config) -> Roster {
        let layout = Layout::first(&config.core_members(), TokenFunction::Nested);
        Roster::new(config, &layout, &layout.ring(), &Announcements::new())
    }

    fn config(name: &str, invited_at: Option<u64>, members: &[&str]) -> Config {
        let member = |name: &&str| Member {
            name: (*name).into(),
            client_address: format!("configured-{name}:1"),
            peer_address: format!("configured-{name}:2"),
            zone: String::new(),
            weight: 1.0,
        };
        let mut config = Config::default();
        (config.node.name, config.node.invited_at) = (name.into(), invited_at);
        config.cluster.members = members.iter().map(member).collect();
        config
    }

    /// The founders a and b; c and d came at the versions 5 and 9.
    fn grown(config: &Config) -> Roster {
        let mut layout = Layout::first(
            &self::config("a", None, &["a", "b", "c", "d"]).core_members(),
            TokenFunction::Nested,
        );
        layout.plan = PlanVersion(9);
        for (name, since) in [("c", 5), ("d", 9)] {
            let (client_address, peer_address) = (format!("invited-{name}:1"), format!("invited-{name}:2"));
            let newcomer = Newcomer { since, admission: Admission::Member, client_address, peer_address };
            layout.newcomers.insert(NodeId::from_name(name), newcomer);
        }
        Roster::new(config, &layout, &layout.ring(), &Announcements::new())
    }

    #[test]
    fn of_each_pair_one_dials_and_that_is_the_later_member() {
        let nodes = [("a", None), ("b", None), ("c", Some(5)), ("d", Some(9))];
        let dials = |(name, since), other| {
            grown(&config(name, since, &["a", "b"])).dialled(NodeId::from_name(other)).is_some()
        };
        for (place, earlier) in nodes.into_iter().enumerate() {
            assert!(!dials(earlier, earlier.0));
            for later in &nodes[place + 1..] {
                assert_ne!(dials(earlier, later.0), dials(*later, earlier.0), "{earlier:?} {later:?}");
                assert!(later.1.is_none() || dials(*later, earlier.0), "{earlier:?} {later:?}");
            }
        }
    }

    #[test]
    fn a_member_that_was_invited_again_dials_as_it_did_before() {
        let dialled = |name, invited_at| {
            let roster = grown(&config(name, invited_at, &["a", "b", "c", "d"]));
            ["a", "b", "c", "d"].map(|other| roster.dialled(NodeId::from_name(other)).is_some())
        };
        assert_eq!(dialled("a", Some(12)), dialled("a", None));
        assert_eq!(dialled("c", Some(12)), [true, true, false, false]);
        assert_eq!(dialled("c", Some(0)), [true, true, false, false]);
    }

    #[test]
    fn the_configuration_has_the_address_of_an_earlier_member_and_the_document_that_of_a_later_one() {
        let roster = grown(&config("c", Some(5), &["a", "c", "d"]));
        let address =
            |name| roster.entry(NodeId::from_name(name)).map(|entry| entry.member.peer_address.as_str());
        assert_eq!(
            ["a", "c", "d", "e"].map(address),
            [Some("configured-a:2"), Some("configured-c:2"), Some("invited-d:2"), None]
        );
    }
}
