//! Operators' membership requests: invite a node, validate edits, commit them, and pause, resume or abort the
//! change.
//!
//! Every refusal gives its reason and what to do about it. `layout` computes the effect of edits, and the
//! rebalancer drives a committed change.

use super::copies::{PendingCopies, check_known};
use crate::base::id::{Millis, NodeId};
use crate::base::mutant::mutant;
use crate::base::ring::{Arcs, Datacenter};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::{Plan, within};
use crate::model::boot_info::ADDRESS_BYTES_MAX;
use crate::model::catalog::{Catalog, KeyspaceEntry, Revision};
use crate::model::config::Config;
use crate::model::layout::{
    Admission, Away, Edit, Layout, MEMBERS_MAX, Newcomer, Phase, PlanDigest, VoteConditions, ZONE_BYTES_MAX,
};
use crate::protocol::admin::{AdminProblem, ChangeControl, CopiesChange, Invitation, When};

/// Edits that have been validated.
pub(super) struct ValidatedEdits {
    /// All edits, including implied ones.
    pub(super) edits: Vec<Edit>,
    pub(super) digest: PlanDigest,
    /// The layout once the change has begun.
    pub(super) begun: Layout,
    /// The layout with the change queued, or `None` if it can begin at once.
    pub(super) queued: Option<Layout>,
    /// The replication factors that keyspaces have before the change, where the catalog differs.
    pub(super) pending: PendingCopies,
    pub(super) keyspaces: Vec<CopiesChange>,
}

impl MetadataService {
    /// Plans a layout with different members. The cluster must be finalized; one with an empty catalog is
    /// finalized by this change.
    fn plan_members(
        &self,
        config: &Config,
        membership: &Membership,
        layout: Layout,
        revision: Revision,
    ) -> Plan {
        let cluster_settings = self.initial_cluster_settings(config, membership, revision);
        Plan {
            entries: Catalog { cluster_settings, ..Catalog::default() },
            ..Plan::of_layout(layout, VoteConditions::default())
        }
    }

    pub(in crate::cluster::metadata) fn plan_invitation(
        &self,
        config: &Config,
        membership: &Membership,
        invitation: &Invitation,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Invitation { name, datacenter, zone, client_address, peer_address } = invitation.clone();
        let invalid = |field, reason| Err(AdminProblem::InvalidArgument { field, reason });
        if let Err(reason) = KeyspaceEntry::check_name(&name) {
            return invalid("name", reason);
        }
        if zone.len() > ZONE_BYTES_MAX {
            return invalid("zone", format!("must have at most {ZONE_BYTES_MAX} bytes"));
        }
        if client_address.len().max(peer_address.len()) > ADDRESS_BYTES_MAX {
            return invalid("address", format!("must have at most {ADDRESS_BYTES_MAX} bytes"));
        }
        let (mut layout, node) = (self.next_layout(membership), NodeId::from_name(&name));
        if layout.has(node) && !layout.is_invited(node) {
            let reason =
                format!("{name} is a member already; choose another name, or let {name} leave first");
            return Err(AdminProblem::Refused(reason));
        }
        if layout.moving.as_ref().is_some_and(|moving| moving.leavers.contains(&node)) {
            return Err(AdminProblem::Refused(format!(
                "{name} is leaving; invite it when the change has ended"
            )));
        }
        within("members", layout.members.len() + 1, MEMBERS_MAX)?;
        let known = layout.datacenters();
        let implied = if known.len() == 1 { known.first() } else { known.get(&Datacenter::DEFAULT) };
        let Some(datacenter) = datacenter.or(implied.copied()) else {
            let names: Vec<&str> = known.iter().map(Datacenter::as_str).collect();
            return invalid(
                "datacenter",
                format!("name one of {}, or a new one, with --datacenter", names.join(", ")),
            );
        };
        let since = layout.newcomers.get(&node).map_or(revision.counter, |invited| invited.since);
        layout.invite(
            &name,
            (datacenter, &zone),
            Newcomer { since, admission: Admission::Invited, client_address, peer_address },
        );
        Ok(self.plan_members(config, membership, layout, revision))
    }

    /// Returns `base` with these edits begun and what they do to keyspaces, or the reason why they cannot begin.
    fn edited(
        &self,
        membership: &Membership,
        (base, pending): (&Layout, &PendingCopies),
        edits: &[Edit],
        at: Millis,
    ) -> Result<(Layout, Vec<CopiesChange>), AdminProblem> {
        let disk_of = |node| membership.boot_info_of(node).map(|boot_info| boot_info.disk);
        self.check_losses(membership, edits)?;
        let (losses, others): (Vec<Edit>, Vec<Edit>) = edits.iter().cloned().partition(Edit::is_loss);
        let after_losses = match losses.is_empty() {
            true => base.clone(),
            false => base.edited(&losses, at, disk_of).map_err(AdminProblem::Refused)?,
        };
        let begins_change = losses.is_empty() || !others.is_empty();
        let layout = if !begins_change {
            let mut layout = after_losses;
            self.check_change_after_loss(membership, &mut layout, at);
            layout
        } else if after_losses.is_stranded(self.catalog()) {
            base.replaced_by(edits, at, disk_of).map_err(AdminProblem::Refused)?
        } else {
            base.edited(edits, at, disk_of).map_err(AdminProblem::Refused)?
        };
        let heard = self.names(self.losses(edits).filter(|node| !membership.is_down(*node)));
        if !heard.is_empty() {
            return Err(AdminProblem::Refused(format!(
                "{heard} is not lost: it was heard from recently; stop it, or let it leave so that \
                 it hands over its keys"
            )));
        }
        let keyspaces = if begins_change { self.check_copies(&layout, pending)? } else { Vec::new() };
        Ok((layout, keyspaces))
    }

    /// Checks the change in progress again, after `layout` has lost disks.
    pub(in crate::cluster::metadata) fn check_change_after_loss(
        &self,
        membership: &Membership,
        layout: &mut Layout,
        at: Millis,
    ) {
        if !mutant!(membership, ChangeIgnoresLoss) {
            layout.check_change_after_loss(self.catalog(), at);
        }
    }

    /// Refuses to declare a member lost while its whole datacenter is silent, unless that is declared lost too.
    fn check_losses(&self, membership: &Membership, edits: &[Edit]) -> Result<(), AdminProblem> {
        for edit in edits {
            let (name, datacenter) = match edit {
                Edit::LoseDatacenter(datacenter) => {
                    check_known(self.layout(), *datacenter)?;
                    continue;
                }
                Edit::Lose(name) => (name, self.layout().member(name).map(|member| member.ring.datacenter)),
                _ => continue,
            };
            let is_unconfirmed = |it: &Datacenter| !edits.contains(&Edit::LoseDatacenter(*it));
            if let Some(silent) = datacenter.filter(|it| !membership.hears_any_of(*it)).filter(is_unconfirmed)
            {
                return Err(AdminProblem::Refused(format!(
                    "no member of {silent} is heard from, so {name} may be serving clients beyond a network \
                     partition; wait for that to end or, if the datacenter will never return, pass \
                     --lose-datacenter {silent}"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn losses<'a>(&'a self, edits: &'a [Edit]) -> impl Iterator<Item = NodeId> + 'a {
        let layout = self.layout();
        layout.lost_by(edits).into_iter().filter_map(|name| layout.member(name)).map(|member| member.ring.id)
    }

    /// Validates edits and computes their layouts. An empty list adds all candidates.
    pub(super) fn validate_edits(
        &self,
        membership: &Membership,
        edits: &[Edit],
        when: When,
        at: Millis,
    ) -> Result<ValidatedEdits, AdminProblem> {
        let present = self.next_layout(membership);
        // A stranded change may never end, so the next one replaces it instead of waiting.
        let waits = when == When::Queued
            && present.pending().next().is_some()
            && !present.is_stranded(self.catalog());
        let base = if waits { &present.projected() } else { &present };
        let pending = if waits { present.pending_copies() } else { PendingCopies::new() };
        let edits = if edits.is_empty() { base.default_edits() } else { edits.to_vec() };
        let edits = self.explicit_copies(edits, &pending)?;
        let queued =
            waits.then(|| present.with_queued(&edits, at)).transpose().map_err(AdminProblem::Refused)?;
        let (begun, keyspaces) = self.edited(membership, (base, &pending), &edits, at)?;
        let digest = if waits { present.digest_behind(&edits) } else { self.layout().digest_of(&edits) };
        Ok(ValidatedEdits { edits, digest, begun, queued, pending, keyspaces })
    }

    /// Returns whether the change with this digest is pending or ended recently. Repeating its commit then
    /// has no effect.
    fn was_committed(&self, digest: PlanDigest) -> bool {
        let layout = self.layout();
        layout.pending().chain(&layout.ended).any(|record| record.digest == digest)
    }

    pub(in crate::cluster::metadata) fn plan_commit(
        &self,
        config: &Config,
        membership: &Membership,
        (edits, digest, when): (&[Edit], PlanDigest, When),
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        if self.was_committed(digest) {
            return Ok(Plan::new(Catalog::default()));
        }
        let mut draft = self.validate_edits(membership, edits, when, Millis(revision.stamp.millis))?;
        if draft.digest != digest {
            let reason =
                format!("plan {digest} does not match these edits on the current members; preview again");
            return Err(AdminProblem::Refused(reason));
        }
        let terms = VoteConditions {
            away: self.losses(&draft.edits).next().map(Away::Down),
            ..VoteConditions::default()
        };
        if !draft.keyspaces.is_empty() {
            self.divide_into_moves(&mut draft.begun);
        }
        let layout = draft.queued.unwrap_or(draft.begun);
        Ok(Plan { terms, ..self.plan_members(config, membership, layout, revision) })
    }

    /// Plans the start of a queued change. It is validated again against the current members, and may be
    /// refused.
    pub(in crate::cluster::metadata) fn plan_queued(
        &self,
        membership: &Membership,
        digest: PlanDigest,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.next_layout(membership);
        if layout.moving.is_some() || layout.pending().next().is_none_or(|next| next.digest != digest) {
            return Err(AdminProblem::Refused("the change is no longer queued".to_owned()));
        }
        layout.begin_queued(at, |base, edits| {
            let begun = self.edited(membership, (base, &PendingCopies::new()), edits, at);
            begun.map(|(layout, _)| layout).map_err(|problem| problem.to_string())
        });
        self.divide_into_moves(&mut layout);
        Ok(Plan::of_layout(layout, VoteConditions::default()))
    }

    pub(in crate::cluster::metadata) fn plan_control(
        &self,
        steer: ChangeControl,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let refused = |reason: &str| Err(AdminProblem::Refused(reason.to_owned()));
        let mut layout = self.layout().clone();
        if matches!(steer, ChangeControl::Abort) && layout.abort_takes_keys_offline(self.catalog()) {
            return refused(
                "an abort would return keys to replicas that are all lost; let the change end, and then commit \
                 another; --queued aborts only queued changes",
            );
        }
        let is_stranded = layout.is_stranded(self.catalog());
        let clears =
            matches!(steer, ChangeControl::Abort | ChangeControl::ClearQueue) && !layout.queued.is_empty();
        if clears {
            layout.clear_queue(at, "an operator has aborted it before it began");
        }
        let Some(moving) = &mut layout.moving else {
            return if clears {
                Ok(Plan::of_layout(layout, VoteConditions::default()))
            } else {
                refused("no membership change is in progress")
            };
        };
        match (steer, moving.phase) {
            (ChangeControl::ClearQueue, _) if clears => {}
            (ChangeControl::ClearQueue, _) => return refused("no change is queued"),
            (ChangeControl::Resume, _) => moving.is_paused = false,
            (ChangeControl::Pause, Phase::Copy) => moving.is_paused = true,
            (ChangeControl::Pause, Phase::Join) => {
                moving.is_paused = true;
                layout.enter(Phase::Copy, at);
            }
            (ChangeControl::Pause, _) if moving.waiting() != Arcs::NONE => moving.is_paused = true,
            (ChangeControl::Pause, _) => return refused("all keys are copied, and nothing is left to pause"),
            (ChangeControl::Abort, _) if is_stranded => {
                return refused(
                    "some keys have only lost replicas, and it is too late to abort; `merganser cluster status` \
                     shows a change that replaces this one",
                );
            }
            (ChangeControl::Abort, _) => {
                if !layout.abort(at) {
                    return refused(
                        "the keys have moved already; wait for the change to end, then commit the \
                         reverse change; --queued aborts only queued changes",
                    );
                }
            }
        }
        Ok(Plan::of_layout(layout, VoteConditions::default()))
    }
}
