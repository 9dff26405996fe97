//! A member that was away for too long is forgotten: the members agree that its disk may not come back (R16).
//!
//! ```text
//!   away for a window ─▶ a majority finds so, and stores "lost", not agreed ─▶ whoever asked adds "agreed" ─▶ all obey, the member first
//!                                    └─ whoever asked is gone: another one asks for the same again
//! ```
//!
//! Nobody obeys what is not agreed, and nobody wishes another disk to be lost while one may be: two sides of a cluster cannot give up
//! two disks that together hold what no other does. In: who is away, by `membership`. Out: a part of the catalog. Absent: what a
//! member does whose disk is lost (`membership::own_disk`).

use super::Keyspaces;
use super::wish::{Plan, Wish};
use crate::admin::AdminProblem;
use crate::catalog::{Catalog, Lost, Protocol, Revision};
use crate::config::Config;
use crate::id::{DiskId, NodeId};
use crate::membership::Membership;
use crate::message::Claim;
use crate::mutant::Mutant;
use crate::turn::Turn;
use crate::version::Stamp;

impl Keyspaces {
    /// Asks the members to forget one of them, if one was away for too long.
    pub(crate) fn forget_one(&mut self, turn: &mut Turn, membership: &mut Membership) {
        let Some((node, disk)) = self.to_forget(turn.config, membership) else { return };
        if turn.mutant(Mutant::MinorityForgets) {
            let counter = self.known_counter() + 1;
            let revision = Revision { counter, stamp: Stamp::default(), node: turn.config.node };
            return self.agreed_to_forget(turn, membership, &Lost { revision, node, disk, is_agreed: false });
        }
        // An earlier release would not read of it. And one member asks for all.
        let is_said = self.catalog.protocol() >= Protocol::NEWEST;
        let is_asked = self.proposals.values().any(|proposal| proposal.forgets());
        if is_said && !is_asked && membership.comes_first() {
            self.propose(turn, membership, None, Wish::Forget { node, disk });
        }
    }

    /// Whose disk may not come back, if anybody's.
    fn to_forget(&self, config: &Config, membership: &Membership) -> Option<(NodeId, DiskId)> {
        let window_ms = config.forget_ms;
        if config.has(Mutant::ForgetsSeveral) {
            return membership.away_for(window_ms).find(|(node, _)| !membership.is_forgotten(*node));
        }
        match &self.catalog.lost {
            // Whoever asked for it may know that it is agreed, and the member, too.
            Some(lost) if !membership.has_replaced(lost.node, lost.disk) => {
                (!lost.is_agreed && lost.node != config.node).then_some((lost.node, lost.disk))
            }
            _ => membership.away_for(window_ms).find(|(node, _)| !membership.has_new_disk_beside(*node)),
        }
    }

    pub(super) fn plan_forgetting(
        &self,
        config: &Config,
        membership: &Membership,
        node: NodeId,
        disk: DiskId,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        if self.to_forget(config, membership) != Some((node, disk)) {
            return Err(AdminProblem::Refused("it is there again, or another one is forgotten".to_owned()));
        }
        let known = self.catalog.lost.as_ref();
        let is_known = known.is_some_and(|known| (known.node, known.disk) == (node, disk));
        let claim = Claim::Lost {
            seen: known.map(|known| known.revision),
            away: if is_known { None } else { Some(node) },
        };
        let lost = Some(Lost { revision, node, disk, is_agreed: false });
        Ok(Plan::new(vec![claim], Catalog { lost, ..Catalog::default() }))
    }

    /// A majority has it on its disks.
    pub(super) fn agreed_to_forget(&mut self, turn: &mut Turn, membership: &mut Membership, lost: &Lost) {
        let lost = Some(Lost { is_agreed: true, ..lost.clone() });
        if self.catalog.join(&Catalog { lost, ..Catalog::default() }) {
            self.catalog_changed(turn, membership, None);
        }
    }
}
