//! Forgets a member that was offline for too long: a decree bars its disk from returning (R16).
//!
//! A voter that still hears from the member does not promise. No second disk is given up until the first has
//! been replaced and rebuilt, because two disks together may hold the only copies of a key.
//! `membership::own_disk` handles the member's side.
//!
//! The next member is forgotten only once the first has had a new disk for `repair.forget_h`. A member that returns
//! while it is being forgotten can still lose its disk.

use crate::base::id::{DiskId, Millis, NodeId};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::{ChangeRequest, Plan};
use crate::model::config::Config;
use crate::model::layout::{Away, VoteConditions};
use crate::protocol::admin::AdminProblem;

impl MetadataService {
    /// Returns the request to forget a member that was offline for too long.
    pub(in crate::cluster::metadata) fn forget_request(
        &self,
        config: &Config,
        membership: &Membership,
    ) -> Option<ChangeRequest> {
        self.to_forget(config, membership).map(|_| ChangeRequest::Forget)
    }

    /// Returns the next member and disk to forget, if any.
    fn to_forget(&self, config: &Config, membership: &Membership) -> Option<(NodeId, DiskId)> {
        let mut away = membership.away_for(config.forget_ms);
        let all_replaced = self
            .layout()
            .lost
            .iter()
            .all(|(node, disk)| membership.has_replaced(*node, *disk) || self.layout().is_invited(*node));
        away.find(|(node, _)| all_replaced && !membership.other_member_has_new_disk(*node))
    }

    pub(in crate::cluster::metadata) fn plan_forgetting(
        &self,
        config: &Config,
        membership: &Membership,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let Some((node, disk)) = self.to_forget(config, membership) else {
            return Err(AdminProblem::Refused(
                "the member is back, or another member has been forgotten".to_owned(),
            ));
        };
        let mut layout = self.next_layout(membership);
        layout.lose(node, disk);
        self.check_change_after_loss(membership, &mut layout, at);
        Ok(Plan::of_layout(
            layout,
            VoteConditions { away: Some(Away::Down(node)), ..VoteConditions::default() },
        ))
    }
}
