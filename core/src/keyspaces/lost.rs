//! A member that was away for too long is forgotten: a decree says that its disk may not come back (R16).
//!
//! A voter that hears the member does not promise. No second disk is given up before the first one is replaced and refilled: two disks
//! together may hold what no other does. In: who is away, by `membership`. Out: a layout. Absent: what a member does whose disk is lost
//! (`membership::own_disk`).

use super::Keyspaces;
use super::wish::{Plan, Wish};
use crate::admin::AdminProblem;
use crate::catalog::Protocol;
use crate::config::Config;
use crate::id::{DiskId, NodeId};
use crate::layout::{Away, Terms};
use crate::membership::Membership;
use crate::mutant::Mutant;

impl Keyspaces {
    /// The wish to forget a member, if one was away for too long. An earlier release would not obey it.
    pub(super) fn forgetting(&self, config: &Config, membership: &Membership) -> Option<Wish> {
        let is_obeyed = self.catalog().protocol() >= Protocol::V4;
        self.to_forget(config, membership).filter(|_| is_obeyed).map(|_| Wish::Forget)
    }

    /// Whose disk may not come back, if anybody's.
    fn to_forget(&self, config: &Config, membership: &Membership) -> Option<(NodeId, DiskId)> {
        let mut away = membership.away_for(config.forget_ms);
        if config.has(Mutant::ForgetsSeveral) {
            return away.find(|(node, _)| !membership.is_forgotten(*node));
        }
        let all_replaced = self
            .layout()
            .lost
            .iter()
            .all(|(node, disk)| membership.has_replaced(*node, *disk) || self.layout().is_invited(*node));
        away.find(|(node, _)| all_replaced && !membership.has_new_disk_beside(*node))
    }

    pub(super) fn plan_forgetting(
        &self,
        config: &Config,
        membership: &Membership,
    ) -> Result<Plan, AdminProblem> {
        let Some((node, disk)) = self.to_forget(config, membership) else {
            return Err(AdminProblem::Refused("it is there again, or another one is forgotten".to_owned()));
        };
        let mut layout = self.next_layout(membership);
        layout.lose(node, disk);
        Ok(Plan::of_layout(layout, Terms { away: Some(Away::Down(node)), ..Terms::default() }))
    }
}
