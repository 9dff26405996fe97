//! Who votes: a new disk asks to be listed, and an operator recovers a chain that has lost its majority.
//!
//! ```text
//!   a member's disk is not the listed one ─▶ the other voters list it ─▶ it votes on later versions
//!   most voters are gone for good ─▶ `cluster recover` ─▶ all that remain choose what any of them had accepted,
//!                                                          then a new generation with voters among themselves
//! ```
//!
//! In: what members say of their disks; an operator's word that members are lost. Out: plans; what operators see of the chain. Absent:
//! how votes are counted (`layout`).

use super::Keyspaces;
use super::wish::{Plan, Wish};
use crate::admin::{AdminProblem, ChainView};
use crate::config::Config;
use crate::id::{DiskId, NodeId};
use crate::layout::{Electorate, Layout, Terms};
use crate::membership::Membership;
use crate::request::Problem;
use std::collections::BTreeSet;

impl Keyspaces {
    /// The chain as operators see it.
    pub(crate) fn chain_view(&self, config: &Config, membership: &Membership) -> ChainView {
        let voters: Vec<NodeId> =
            self.layout().nodes().filter(|node| self.layout().voters.contains(node)).collect();
        let unlisted =
            voters.iter().copied().filter(|node| !self.may_be_listed(config, membership, *node)).collect();
        ChainView {
            head: self.document().head,
            voters,
            unlisted,
            forked: self.forked.keys().copied().collect(),
        }
    }

    /// False if a member is known not to have the disk whose votes count.
    fn may_be_listed(&self, config: &Config, membership: &Membership, node: NodeId) -> bool {
        let former = membership.life_of(node).map_or(&[][..], |life| &life.former_disks);
        match self.layout().disks.get(&node) {
            Some(listed) if node == config.node => *listed == self.ledger.disk(),
            Some(listed) => !former.contains(listed),
            None => self.layout().disks.is_empty(),
        }
    }

    /// At most so many votes can count now.
    pub(super) fn reachable_voters(&self, config: &Config, membership: &Membership) -> usize {
        let linked =
            self.layout().voters.iter().filter(|node| **node == config.node || membership.is_linked(**node));
        linked.filter(|node| self.may_be_listed(config, membership, **node)).count()
    }

    /// Why a keyspace that the document lacks cannot be served. An empty disk knows that there is none only once it has met all voters (R17).
    pub(crate) fn unknown(&self, config: &Config, membership: &Membership, keyspace: String) -> Problem {
        let (needed, reachable) =
            (self.layout().votes_needed() as u32, self.reachable_voters(config, membership) as u32);
        match self.document().is_blank() && reachable < needed {
            true => Problem::NotEnoughReplicas { needed, reachable, refilling: 0 },
            false => Problem::UnknownKeyspace { keyspace },
        }
    }

    /// The layout that a plan changes. The first decree lists every disk that this node has heard of.
    pub(super) fn next_layout(&self, membership: &Membership) -> Layout {
        let mut layout = self.layout().clone();
        if layout.disks.is_empty() {
            let kept = self.layout().nodes().filter(|node| !membership.is_forgotten(*node));
            layout.disks.extend(kept.filter_map(|node| Some((node, membership.life_of(node)?.disk))));
        }
        layout
    }

    /// This node wants its disk listed if the chain lists another one. A catalog from before the chain gets its first decree this way.
    pub(super) fn admission(&self, config: &Config, membership: &Membership) -> Option<Wish> {
        let is_wanted = match self.layout().disks.is_empty() {
            true => self.document().head.version > 1 && membership.comes_first(),
            false => {
                !self.may_be_listed(config, membership, config.node) || self.layout().is_invited(config.node)
            }
        };
        is_wanted.then_some(Wish::Admit)
    }

    /// A disk that has lost its identity and kept its ledger has a new id. The members take the former id for gone, so the votes move.
    pub(crate) fn follow_identity(&mut self, membership: &Membership) {
        let identity = membership.identity().durable();
        if identity.former_disks.contains(&self.ledger.disk()) {
            self.ledger.move_to(identity.disk);
        }
    }

    pub(super) fn plan_admission(&self, config: &Config, membership: &Membership) -> Plan {
        let mut layout = self.next_layout(membership);
        layout.admit(config.node, self.ledger.disk());
        Plan::of_layout(layout, Terms::default())
    }

    /// `lost`: the names of the members whose disks never come back.
    pub(super) fn plan_recovery(
        &self,
        config: &Config,
        membership: &Membership,
        lost: &[String],
    ) -> Result<Plan, AdminProblem> {
        if self.document().is_blank() {
            // Such a node knows no principals either, so anybody may have asked.
            let reason = "this node has no settings to recover, and would erase those of the others; start a node that has its disk. \
                          A new cluster needs all voters once, or a member list without the missing ones";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        let mut layout = self.next_layout(membership);
        for name in lost {
            let Some(node) =
                config.members.iter().find(|member| member.name == *name).map(|member| member.ring.id)
            else {
                return Err(AdminProblem::NotFound { what: "member", name: name.clone() });
            };
            if !membership.is_down(node) {
                let reason = format!(
                    "{name} is not lost: it was heard a moment ago; name only nodes that are stopped for good"
                );
                return Err(AdminProblem::Refused(reason));
            }
            let disk = membership.life_of(node).map(|life| life.disk).or(layout.disks.get(&node).copied());
            layout.lose(node, disk.unwrap_or(DiskId(0)));
        }
        let reachable = self.reachable_voters(config, membership);
        if reachable >= self.layout().votes_needed()
            && !self.proposals.is_stuck(membership)
            && self.forked.is_empty()
        {
            let voters = self.layout().voters.len();
            return Err(AdminProblem::Refused(format!(
                "{reachable} of {voters} voters are there: nothing needs to be recovered"
            )));
        }
        // A member on the other side of a fork has no vote on this document. The new generation replaces what that member has.
        let takes_part = |node: &NodeId| {
            !self.forked.contains_key(node)
                && !layout.is_invited(*node)
                && (!layout.is_absent(*node) || !membership.is_down(*node))
        };
        let survivors: BTreeSet<NodeId> = layout.nodes().filter(takes_part).collect();
        let silent = self.names(survivors.iter().copied().filter(|node| !membership.is_reachable(*node)));
        if !silent.is_empty() {
            let reason = format!(
                "every node that is not lost must take part; start {silent} first, or say that it is lost"
            );
            return Err(AdminProblem::Refused(reason));
        }
        layout.disks.clear();
        let terms = Terms { recovers: true, ..Terms::default() };
        Ok(Plan { electorate: Electorate::Survivors(survivors), ..Plan::of_layout(layout, terms) })
    }

    /// The names of these members, for a sentence.
    pub(super) fn names(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        let nodes: BTreeSet<NodeId> = nodes.collect();
        let named = self.layout().members.iter().filter(|member| nodes.contains(&member.ring.id));
        named.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}
