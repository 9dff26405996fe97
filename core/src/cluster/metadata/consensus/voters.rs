//! Voter management: listing a member's new disk, and recovering a metadata log that has lost its majority.
//!
//! ```text
//!   a member's disk is not the listed one ─▶ the other voters list it ─▶ it votes on later versions
//!   most voters are gone for good ─▶ `cluster recover` ─▶ the survivors choose what any of them had accepted,
//!                                                          then a new generation with voters among themselves
//! ```

use crate::base::id::{DiskId, Millis, NodeId};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::{ChangeRequest, Plan};
use crate::model::config::Config;
use crate::model::layout::{Electorate, Layout, VoteConditions};
use crate::model::request::Problem;
use crate::protocol::admin::{AdminProblem, MetadataLogView};
use std::collections::BTreeSet;

impl MetadataService {
    /// Returns the state of the metadata log for operators.
    pub(crate) fn metadata_log_view(&self, config: &Config, membership: &Membership) -> MetadataLogView {
        let voters: Vec<NodeId> =
            self.layout().nodes().filter(|node| self.layout().voters.contains(node)).collect();
        let unlisted =
            voters.iter().copied().filter(|node| !self.may_be_listed(config, membership, *node)).collect();
        MetadataLogView {
            head: self.metadata().head,
            voters,
            unlisted,
            forked: self.forked.keys().copied().collect(),
        }
    }

    /// Returns false if a member is known not to have the disk whose votes count.
    fn may_be_listed(&self, config: &Config, membership: &Membership, node: NodeId) -> bool {
        let former = membership.boot_info_of(node).map_or(&[][..], |boot_info| &boot_info.former_disks);
        match self.layout().disks.get(&node) {
            Some(listed) if node == config.node => *listed == self.ledger.disk(),
            Some(listed) => !former.contains(listed),
            None => self.layout().disks.is_empty(),
        }
    }

    /// Returns an upper bound on the votes that can count now.
    pub(in crate::cluster::metadata) fn reachable_voters(
        &self,
        config: &Config,
        membership: &Membership,
    ) -> usize {
        self.linked_voters(config, membership).len()
    }

    /// Returns the voters whose votes may count now.
    fn linked_voters(&self, config: &Config, membership: &Membership) -> Vec<NodeId> {
        let linked =
            self.layout().voters.iter().filter(|node| **node == config.node || membership.is_linked(**node));
        linked.filter(|node| self.may_be_listed(config, membership, **node)).copied().collect()
    }

    /// Returns the error for a keyspace that is not in the metadata. A node with an empty disk can only be
    /// sure that the keyspace does not exist once a majority of the voters has announced the same metadata (R17).
    pub(crate) fn unknown_keyspace_problem(
        &self,
        config: &Config,
        membership: &Membership,
        keyspace: String,
    ) -> Problem {
        let agrees = |node: &&NodeId| {
            let is_alike = membership.catalog_of(**node) == Some(self.metadata().head.digest);
            **node == config.node || (membership.is_linked(**node) && is_alike)
        };
        let needed = self.layout().votes_needed() as u32;
        let reachable = self.layout().voters.iter().filter(agrees).count() as u32;
        match self.metadata().is_blank() && reachable < needed {
            true => Problem::NotEnoughReplicas { needed, reachable, rebuilding: 0 },
            false => Problem::UnknownKeyspace { keyspace },
        }
    }

    /// Returns the layout that a plan starts from. The first decree lists every disk that this node knows of.
    pub(in crate::cluster::metadata) fn next_layout(&self, membership: &Membership) -> Layout {
        let mut layout = self.layout().clone();
        if layout.disks.is_empty() {
            let kept = self.layout().nodes().filter(|node| !membership.is_forgotten(*node));
            layout.disks.extend(kept.filter_map(|node| Some((node, membership.boot_info_of(node)?.disk))));
        }
        layout
    }

    /// Returns the request to list this node's disk, if the metadata lists another one. This is also how a
    /// migrated catalog without entries gets its first decree.
    pub(in crate::cluster::metadata) fn admission_request(
        &self,
        config: &Config,
        membership: &Membership,
    ) -> Option<ChangeRequest> {
        let is_wanted = match self.layout().disks.is_empty() {
            true => self.metadata().head.version > 1 && membership.is_first_live_member(),
            false => {
                !self.may_be_listed(config, membership, config.node) || self.layout().is_invited(config.node)
            }
        };
        is_wanted.then_some(ChangeRequest::Admit)
    }

    /// Moves the ledger to the new disk id if the disk lost its identity record but kept its ledger. The
    /// members consider the former id gone.
    pub(crate) fn follow_identity(&mut self, membership: &Membership) {
        let identity = membership.identity().durable();
        if identity.former_disks.contains(&self.ledger.disk()) {
            self.ledger.move_to(identity.disk);
        }
    }

    pub(in crate::cluster::metadata) fn plan_admission(
        &self,
        config: &Config,
        membership: &Membership,
    ) -> Plan {
        let mut layout = self.next_layout(membership);
        layout.admit(config.node, self.ledger.disk());
        Plan::of_layout(layout, VoteConditions::default())
    }

    /// Plans a recovery. `lost` names the members whose disks will never return.
    pub(in crate::cluster::metadata) fn plan_recovery(
        &self,
        config: &Config,
        membership: &Membership,
        lost: &[String],
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let (mut layout, survivors) = self.recovered_layout(config, membership, lost, at)?;
        layout.disks.clear();
        let terms = VoteConditions { recovers: true, ..VoteConditions::default() };
        Ok(Plan { electorate: Electorate::Survivors(survivors), ..Plan::of_layout(layout, terms) })
    }

    /// Checks a recovery. Returns the layout in which these members are lost, and the members that take part.
    pub(in crate::cluster::metadata) fn recovered_layout(
        &self,
        config: &Config,
        membership: &Membership,
        lost: &[String],
        at: Millis,
    ) -> Result<(Layout, BTreeSet<NodeId>), AdminProblem> {
        if self.metadata().is_blank() {
            // Such a node has no users either, so the request may have come from anybody.
            let reason = "this node has no settings to recover, and would erase those of the others; start a node \
                that still has its disk. A new cluster needs all voters to be up once, or a member list \
                without the missing ones";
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
                    "{name} is not lost: it was heard from recently; name only nodes that are \
                     permanently stopped"
                );
                return Err(AdminProblem::Refused(reason));
            }
            let disk = membership
                .boot_info_of(node)
                .map(|boot_info| boot_info.disk)
                .or(layout.disks.get(&node).copied());
            layout.lose(node, disk.unwrap_or(DiskId(0)));
        }
        // A disk that no member remembers is missing from its node's former disks.
        let has_other_disk = |node: NodeId| {
            self.layout().disks.get(&node).is_some_and(|listed| membership.has_replaced(node, *listed))
        };
        let mut linked = self.linked_voters(config, membership);
        linked.retain(|node| *node == config.node || !has_other_disk(*node));
        let reachable = linked.len();
        if reachable >= self.layout().votes_needed()
            && !self.proposals.is_stuck(membership)
            && self.forked.is_empty()
        {
            let voters = self.layout().voters.len();
            return Err(AdminProblem::Refused(format!(
                "{reachable} of {voters} voters are reachable: nothing needs to be recovered"
            )));
        }
        // A member on the other side of a fork cannot vote on this version. The new generation replaces its
        // metadata.
        let takes_part = |node: &NodeId| {
            !self.forked.contains_key(node)
                && !layout.is_invited(*node)
                && (!layout.is_absent(*node) || !membership.is_down(*node))
        };
        let survivors: BTreeSet<NodeId> = layout.nodes().filter(takes_part).collect();
        let silent = self.names(survivors.iter().copied().filter(|node| !membership.is_in_contact(*node)));
        if !silent.is_empty() {
            let reason = format!(
                "every node that is not lost must take part; start {silent} first, or declare it lost"
            );
            return Err(AdminProblem::Refused(reason));
        }
        if !lost.is_empty() {
            self.check_change_after_loss(membership, &mut layout, at);
        }
        Ok((layout, survivors))
    }

    /// Returns the names of these members, separated by commas.
    pub(crate) fn names(&self, nodes: impl Iterator<Item = NodeId>) -> String {
        let nodes: BTreeSet<NodeId> = nodes.collect();
        let named = self.layout().members.iter().filter(|member| nodes.contains(&member.ring.id));
        named.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}
