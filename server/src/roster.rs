//! Who the members are and where they are found, as links, views and clients need to know it.
//!
//! The document names the members, and has the addresses with which a newcomer was invited. The configuration may know a better
//! address of a member that was there before this node. In: the configuration, a layout. Out: one [`Roster`] for each layout. Absent: who
//! is up, which the driver knows.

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
    entries: BTreeMap<NodeId, Entry>,
    departed: BTreeMap<NodeId, String>,
}

/// A member.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) member: Member,
    /// Of all keys, those of which it is the first primary.
    pub(crate) share: f64,
    pub(crate) admission: Admission,
    since: u64,
}

impl Roster {
    /// Requires: `ring` is that of `layout`.
    pub(crate) fn new(config: &Config, layout: &Layout, ring: &Ring) -> Roster {
        let since = config.node.invited_at.unwrap_or(0);
        let entry = |member: &merganser_core::config::Member| {
            let (id, name) = (member.ring.id, member.name.clone());
            let newcomer = layout.newcomers.get(&id);
            // A later member may have a name that the configuration knows of a member that has left.
            let is_later = newcomer.is_some_and(|newcomer| newcomer.since > since);
            let configured = config.cluster.members.iter().find(|member| member.name == name && !is_later);
            let (client_address, peer_address) = match (configured, newcomer) {
                (Some(member), _) => (member.client_address.clone(), member.peer_address.clone()),
                (None, Some(newcomer)) => (newcomer.client_address.clone(), newcomer.peer_address.clone()),
                (None, None) => Default::default(),
            };
            let (zone, weight) = (member.ring.zone.clone(), member.ring.weight);
            let member = Member { name, client_address, peer_address, zone, weight };
            let since = newcomer.map_or(0, |newcomer| newcomer.since);
            (id, Entry { member, share: ring.share(id), admission: layout.admission(id), since })
        };
        Roster {
            this: NodeId::from_name(&config.node.name),
            since,
            changed_at: (layout.plan != PlanVersion::FIRST)
                .then_some(layout.plan.0)
                .max(config.node.invited_at),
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

    /// The members that have come, and are to dial this node. Founders refuse a link the wrong way round until members have changed.
    pub(crate) fn later_members(&self) -> impl Iterator<Item = &Member> {
        let others = self.entries().filter(|(id, _)| *id != self.this && self.dialled(*id).is_none());
        let willing = others.filter(|(_, entry)| entry.since > 0 || self.changed_at.is_some());
        willing.map(|(_, entry)| &entry.member)
    }

    /// The member, if this node is to dial it. Of each pair one dials, so that there is one link and no race: the later member, which
    /// alone knows the other for certain; of two founders, the one with the lower id. A node that has left dials all.
    pub(crate) fn dialled(&self, id: NodeId) -> Option<&Member> {
        let entry =
            self.entry(id).filter(|entry| id != self.this && entry.admission != Admission::Invited)?;
        let has_left = self.entry(self.this).is_none();
        (has_left || (self.since, Reverse(self.this)) > (entry.since, Reverse(id))).then_some(&entry.member)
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
        Roster::new(config, &layout, &layout.ring())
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
        for (name, since) in [("c", 5), ("d", 9)] {
            let (client_address, peer_address) = (format!("invited-{name}:1"), format!("invited-{name}:2"));
            let newcomer = Newcomer { since, admission: Admission::Member, client_address, peer_address };
            layout.newcomers.insert(NodeId::from_name(name), newcomer);
        }
        Roster::new(config, &layout, &layout.ring())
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
    fn once_members_have_changed_a_founder_may_ask_the_founder_that_dials_it() {
        let asked = |changed_at| -> usize {
            let roster = |name| Roster { changed_at, ..configured(&config(name, None, &["a", "b"])) };
            ["a", "b"].map(|name| roster(name).later_members().count()).iter().sum()
        };
        assert_eq!((asked(None), asked(Some(5))), (0, 1));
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
