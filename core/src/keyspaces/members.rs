//! What operators want of the members: invite one, preview edits, commit them, and steer the change.
//!
//! In: wishes. Out: plans and previews, or why they cannot be, with the way out (E47). Absent: what edits come to (`layout`); how a change
//! goes on (`steward`).

use super::Keyspaces;
use super::wish::{Plan, within};
use crate::admin::{AdminProblem, Invitation, Preview, Steer, When};
use crate::catalog::{Catalog, KeyspaceEntry, Protocol, Revision};
use crate::config::Config;
use crate::id::{Millis, NodeId};
use crate::layout::{
    Admission, Away, Edit, Layout, MEMBERS_MAX, Newcomer, Phase, PlanDigest, Terms, ZONE_BYTES_MAX,
};
use crate::life::ADDRESS_BYTES_MAX;
use crate::membership::Membership;
use crate::ring::Arcs;

/// The copies for which a cluster without keyspaces is previewed.
const COPIES_DEFAULT: u32 = 3;

/// Edits that can be made.
struct Feasible {
    /// All of them, spelled out.
    edits: Vec<Edit>,
    digest: PlanDigest,
    /// The layout in which they have begun.
    begun: Layout,
    /// The layout in which they wait for that; None: they need not.
    queued: Option<Layout>,
}

impl Keyspaces {
    /// The plan for a layout with other members. Only a finalized cluster has one; a cluster without settings is finalized by it.
    fn plan_members(
        &self,
        config: &Config,
        membership: &Membership,
        layout: Layout,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let basics = self.founding(config, membership, revision);
        if basics.is_none() && self.catalog().protocol() < Protocol::V4 {
            let reason = "earlier releases know no change of members; once no node will go back to one, `merganser cluster finalize`";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        Ok(Plan {
            entries: Catalog { basics, ..Catalog::default() },
            ..Plan::of_layout(layout, Terms::default())
        })
    }

    pub(super) fn plan_invitation(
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
            let reason = format!("{name} is a member already; take another name, or let {name} leave first");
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

    /// What these edits make of `base` when they begin, if they can.
    fn edited(
        &self,
        membership: &Membership,
        base: &Layout,
        edits: &[Edit],
        at: Millis,
    ) -> Result<Layout, String> {
        let disk_of = |node| membership.life_of(node).map(|life| life.disk);
        let layout = base.edited(edits, at, disk_of)?;
        let heard = self.names(self.losses(edits).filter(|node| !membership.is_down(*node)));
        if !heard.is_empty() {
            return Err(format!(
                "{heard} is not lost: it was heard a moment ago; stop it, or let it leave with its keys"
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

    /// What these edits come to, if they can be made. Without any, all candidates are added.
    fn draft(
        &self,
        membership: &Membership,
        edits: &[Edit],
        when: When,
        at: Millis,
    ) -> Result<Feasible, String> {
        let present = self.next_layout(membership);
        let waits = when == When::InTurn && present.pending().next().is_some();
        let base = if waits { &present.projected() } else { &present };
        let edits = if edits.is_empty() { base.obvious_edits() } else { edits.to_vec() };
        let queued = waits.then(|| present.with_queued(&edits, at)).transpose()?;
        let begun = self.edited(membership, base, &edits, at)?;
        let digest = if waits { present.digest_behind(&edits) } else { self.layout().digest_of(&edits) };
        Ok(Feasible { edits, digest, begun, queued })
    }

    /// What these edits would do.
    pub(super) fn preview(
        &self,
        membership: &Membership,
        edits: Vec<Edit>,
        when: When,
    ) -> Result<Preview, AdminProblem> {
        let Feasible { edits, digest, begun: layout, queued } =
            self.draft(membership, &edits, when, Millis(0)).map_err(AdminProblem::Refused)?;
        let behind = self.layout().pending().filter(|_| queued.is_some());
        let copies = || self.all().map(|entry| entry.settings.n);
        let forecast = layout.forecast(copies().max().unwrap_or(COPIES_DEFAULT) as usize);
        let holders = forecast.shares.values().filter(|(_, after)| *after > 0.0).count() as u32;
        let thin = self.catalog().keyspaces.values().filter(|entry| entry.settings.n > holders);
        let lost_share = match copies().min().map(|fewest| fewest as usize) {
            None => 0.0,
            Some(fewest) if fewest == forecast.copies => forecast.lost_share,
            Some(fewest) => layout.forecast(fewest).lost_share,
        };
        Ok(Preview {
            digest,
            behind: behind.map(|record| record.summary.clone()).collect(),
            thin: thin.map(|entry| (entry.name.clone(), entry.settings.n)).collect(),
            lost_share,
            away: layout.involved().into_iter().filter(|node| !membership.is_reachable(*node)).collect(),
            edits,
            forecast,
            layout,
        })
    }

    /// Whether the change of this digest is pending, or has ended lately. Then the same commit again does nothing (E6).
    fn was_committed(&self, digest: PlanDigest) -> bool {
        let layout = self.layout();
        layout.pending().chain(&layout.ended).any(|record| record.digest == digest)
    }

    pub(super) fn plan_commit(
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
            .draft(membership, edits, when, Millis(revision.stamp.millis))
            .map_err(AdminProblem::Refused)?;
        if draft.digest != digest {
            let reason = format!(
                "{digest} is not the plan of these edits on the members as they are now; preview again"
            );
            return Err(AdminProblem::Refused(reason));
        }
        let terms = Terms { away: self.losses(&draft.edits).next().map(Away::Down), ..Terms::default() };
        let layout = draft.queued.unwrap_or(draft.begun);
        Ok(Plan { terms, ..self.plan_members(config, membership, layout, revision)? })
    }

    /// The change of this digest has waited: it begins on the members as they are now, or is refused.
    pub(super) fn plan_queued(
        &self,
        membership: &Membership,
        digest: PlanDigest,
        at: Millis,
    ) -> Result<Plan, AdminProblem> {
        let mut layout = self.next_layout(membership);
        if layout.moving.is_some() || layout.pending().next().is_none_or(|next| next.digest != digest) {
            return Err(AdminProblem::Refused("the change waits no more".to_owned()));
        }
        layout.begin_queued(at, |base, edits| self.edited(membership, base, edits, at));
        Ok(Plan::of_layout(layout, Terms::default()))
    }

    pub(super) fn plan_steering(&self, steer: Steer, at: Millis) -> Result<Plan, AdminProblem> {
        let refused = |reason: &str| Err(AdminProblem::Refused(reason.to_owned()));
        let mut layout = self.layout().clone();
        let clears = matches!(steer, Steer::Abort | Steer::ClearQueue) && !layout.queued.is_empty();
        if clears {
            layout.clear_queue(at);
        }
        let Some(moving) = &mut layout.moving else {
            return if clears {
                Ok(Plan::of_layout(layout, Terms::default()))
            } else {
                refused("no change of members is under way")
            };
        };
        match (steer, moving.phase) {
            (Steer::ClearQueue, _) if clears => {}
            (Steer::ClearQueue, _) => return refused("no change waits"),
            (Steer::Resume, _) => moving.is_paused = false,
            (Steer::Pause, Phase::Copy) => moving.is_paused = true,
            (Steer::Pause, Phase::Join) => {
                moving.is_paused = true;
                layout.enter(Phase::Copy, at);
            }
            (Steer::Pause, _) if moving.waiting() != Arcs::NONE => moving.is_paused = true,
            (Steer::Pause, _) => return refused("all keys are copied, and nothing is left to pause"),
            (Steer::Abort, _) => {
                if !layout.abort(at) {
                    return refused(
                        "the keys have moved already; wait for the end, then commit the way back; --queued aborts only what waits",
                    );
                }
            }
        }
        Ok(Plan::of_layout(layout, Terms::default()))
    }
}
