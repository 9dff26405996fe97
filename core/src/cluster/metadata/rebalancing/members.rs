//! Operators' membership requests: invite a node, preview edits, commit them, and pause, resume or abort the
//! change.
//!
//! Every refusal gives its reason and what to do about it. `layout` computes the effect of edits, and the
//! rebalancer drives a committed change.

use crate::base::id::{Millis, NodeId};
use crate::base::ring::Arcs;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::{Plan, within};
use crate::model::boot_info::ADDRESS_BYTES_MAX;
use crate::model::catalog::{Catalog, KeyspaceEntry, Protocol, Revision};
use crate::model::config::Config;
use crate::model::layout::{
    Admission, Away, Edit, Layout, MEMBERS_MAX, Newcomer, Phase, PlanDigest, VoteConditions, ZONE_BYTES_MAX,
};
use crate::protocol::admin::{AdminProblem, ChangeControl, Invitation, Preview, When};

/// The replication factor that a preview assumes if the cluster has no keyspaces.
const COPIES_DEFAULT: u32 = 3;

/// Edits that have been validated.
struct ValidatedEdits {
    /// All edits, including implied ones.
    edits: Vec<Edit>,
    digest: PlanDigest,
    /// The layout once the change has begun.
    begun: Layout,
    /// The layout with the change queued, or `None` if it can begin at once.
    queued: Option<Layout>,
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
    ) -> Result<Plan, AdminProblem> {
        let basics = self.initial_cluster_settings(config, membership, revision);
        if basics.is_none() && self.catalog().protocol() < Protocol::V4 {
            let reason = "older releases do not support membership changes; once no node will be rolled back, run \
                `merganser cluster finalize`";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        Ok(Plan {
            entries: Catalog { basics, ..Catalog::default() },
            ..Plan::of_layout(layout, VoteConditions::default())
        })
    }

    pub(in crate::cluster::metadata) fn plan_invitation(
        &self,
        config: &Config,
        membership: &Membership,
        invitation: &Invitation,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Invitation { name, zone, client_address, peer_address } = invitation.clone();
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
        let since = layout.newcomers.get(&node).map_or(revision.counter, |invited| invited.since);
        layout.invite(
            &name,
            &zone,
            Newcomer { since, admission: Admission::Invited, client_address, peer_address },
        );
        self.plan_members(config, membership, layout, revision)
    }

    /// Returns `base` with these edits begun, or the reason why they cannot begin.
    fn edited(
        &self,
        membership: &Membership,
        base: &Layout,
        edits: &[Edit],
        at: Millis,
    ) -> Result<Layout, String> {
        let disk_of = |node| membership.boot_info_of(node).map(|boot_info| boot_info.disk);
        let layout = base.edited(edits, at, disk_of)?;
        let heard = self.names(self.losses(edits).filter(|node| !membership.is_down(*node)));
        if !heard.is_empty() {
            return Err(format!(
                "{heard} is not lost: it was heard from recently; stop it, or let it leave so that \
                 it hands over its keys"
            ));
        }
        Ok(layout)
    }

    fn losses<'a>(&'a self, edits: &'a [Edit]) -> impl Iterator<Item = NodeId> + 'a {
        edits.iter().filter_map(|edit| match edit {
            Edit::Lose(name) => self.layout().member(name).map(|member| member.ring.id),
            _ => None,
        })
    }

    /// Validates edits and computes their layouts. An empty list adds all candidates.
    fn validate_edits(
        &self,
        membership: &Membership,
        edits: &[Edit],
        when: When,
        at: Millis,
    ) -> Result<ValidatedEdits, String> {
        let present = self.next_layout(membership);
        let waits = when == When::Queued && present.pending().next().is_some();
        let base = if waits { &present.projected() } else { &present };
        let edits = if edits.is_empty() { base.default_edits() } else { edits.to_vec() };
        let queued = waits.then(|| present.with_queued(&edits, at)).transpose()?;
        let begun = self.edited(membership, base, &edits, at)?;
        let digest = if waits { present.digest_behind(&edits) } else { self.layout().digest_of(&edits) };
        Ok(ValidatedEdits { edits, digest, begun, queued })
    }

    /// Returns what these edits would do, without changing anything.
    pub(in crate::cluster::metadata) fn preview(
        &self,
        membership: &Membership,
        edits: Vec<Edit>,
        when: When,
    ) -> Result<Preview, AdminProblem> {
        let ValidatedEdits { edits, digest, begun: layout, queued } =
            self.validate_edits(membership, &edits, when, Millis(0)).map_err(AdminProblem::Refused)?;
        let behind = self.layout().pending().filter(|_| queued.is_some());
        let copies = || self.all().map(|entry| entry.settings.n);
        let forecast = layout.forecast(copies().max().unwrap_or(COPIES_DEFAULT) as usize);
        let holders = forecast.shares.values().filter(|(_, after)| *after > 0.0).count() as u32;
        let under_replicated = self.catalog().keyspaces.values().filter(|entry| entry.settings.n > holders);
        let lost_share = match copies().min().map(|fewest| fewest as usize) {
            None => 0.0,
            Some(fewest) if fewest == forecast.copies => forecast.lost_share,
            Some(fewest) => layout.forecast(fewest).lost_share,
        };
        Ok(Preview {
            digest,
            behind: behind.map(|record| record.summary.clone()).collect(),
            under_replicated: under_replicated.map(|entry| (entry.name.clone(), entry.settings.n)).collect(),
            lost_share,
            away: layout.involved().into_iter().filter(|node| !membership.is_reachable(*node)).collect(),
            edits,
            forecast,
            layout,
        })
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
        let draft = self
            .validate_edits(membership, edits, when, Millis(revision.stamp.millis))
            .map_err(AdminProblem::Refused)?;
        if draft.digest != digest {
            let reason =
                format!("plan {digest} does not match these edits on the current members; preview again");
            return Err(AdminProblem::Refused(reason));
        }
        let terms = VoteConditions {
            away: self.losses(&draft.edits).next().map(Away::Down),
            ..VoteConditions::default()
        };
        let layout = draft.queued.unwrap_or(draft.begun);
        Ok(Plan { terms, ..self.plan_members(config, membership, layout, revision)? })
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
        layout.begin_queued(at, |base, edits| self.edited(membership, base, edits, at));
        Ok(Plan::of_layout(layout, VoteConditions::default()))
    }

    pub(in crate::cluster::metadata) fn plan_control(
        &self,
        steer: ChangeControl,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let refused = |reason: &str| Err(AdminProblem::Refused(reason.to_owned()));
        let mut layout = self.layout().clone();
        let clears =
            matches!(steer, ChangeControl::Abort | ChangeControl::ClearQueue) && !layout.queued.is_empty();
        if clears {
            layout.clear_queue(at);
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
