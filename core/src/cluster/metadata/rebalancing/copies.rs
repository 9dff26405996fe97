//! Replication factors: checks them against the members, and writes those of a settled change to the catalog.
//!
//! Every datacenter in which a keyspace has copies has a member that holds keys, on both sides of a change.

use crate::base::mutant::mutant;
use crate::base::ring::{Datacenter, ReplicationFactor};
use crate::cluster::metadata::MetadataService;
use crate::cluster::metadata::catalog_edits::change_request::Plan;
use crate::model::catalog::{Dropped, KeyspaceEntry, Policy, Revision, Settings};
use crate::model::config::Config;
use crate::model::layout::{Edit, Holders, Layout, Move, Phase, QUEUED_EDITS_MAX};
use crate::protocol::admin::{AdminProblem, CopiesChange};
use std::collections::BTreeMap;

/// The replication factors that earlier changes give to keyspaces, by name.
pub(super) type PendingCopies = BTreeMap<String, ReplicationFactor>;

fn invalid_copies(reason: String) -> AdminProblem {
    AdminProblem::InvalidArgument { field: "copies", reason }
}

/// Checks that a datacenter has members.
pub(super) fn check_known(layout: &Layout, datacenter: Datacenter) -> Result<(), AdminProblem> {
    let known = layout.datacenters();
    if known.contains(&datacenter) {
        return Ok(());
    }
    let names: Vec<&str> = known.iter().map(Datacenter::as_str).collect();
    let reason = format!(
        "there is no datacenter {datacenter:?}; name one of {}, or add it with `merganser cluster invite NAME \
         --datacenter {datacenter}`",
        names.join(", ")
    );
    Err(AdminProblem::InvalidArgument { field: "datacenter", reason })
}

/// Checks that each datacenter has a holder for each copy that it gains. It may keep what it has `before`, even if
/// that is under-replicated.
fn check_holders(
    layout: &Layout,
    holders: &Holders,
    factor: &ReplicationFactor,
    before: Option<&ReplicationFactor>,
) -> Result<(), AdminProblem> {
    for (datacenter, n) in factor.iter() {
        check_known(layout, datacenter)?;
        let there = holders.get(&datacenter).copied().unwrap_or(0);
        if n > there && n > before.map_or(0, |before| before.copies_in(datacenter)) {
            return Err(invalid_copies(format!(
                "{datacenter}={n} asks for more copies than that datacenter has members that hold keys ({there}); \
                 ask for fewer, or add members with `merganser cluster invite NAME --datacenter {datacenter}` and \
                 `merganser cluster commit`"
            )));
        }
    }
    Ok(())
}

/// Returns `n` copies in each of these datacenters.
pub(super) fn in_each(
    datacenters: impl Iterator<Item = Datacenter>,
    n: u32,
) -> Result<ReplicationFactor, AdminProblem> {
    ReplicationFactor::new(datacenters.map(|datacenter| (datacenter, n)).collect()).map_err(invalid_copies)
}

impl MetadataService {
    /// Returns a new keyspace's settings with their datacenters, which by default are all that hold keys.
    pub(in crate::cluster::metadata) fn with_datacenters(
        &self,
        config: &Config,
        settings: Settings,
    ) -> Result<Settings, AdminProblem> {
        let holders = self.layout().lasting_holders();
        let factor = match &settings.copies {
            Some(factor) => check_holders(self.layout(), &holders, factor, None).map(|()| factor.clone())?,
            // A majority of several datacenters would make every request cross between them.
            None if settings.policy == Policy::Atomic => {
                let own = self.ring().datacenter_of(config.node).filter(|own| holders.contains_key(own));
                let home = own.or(holders.keys().next().copied());
                in_each(home.into_iter(), settings.n)
                    .map_err(|_| invalid_copies("no datacenter holds keys".into()))?
            }
            None => in_each(holders.keys().copied(), settings.n).map_err(|_| {
                invalid_copies(format!(
                    "{} datacenters hold keys, so choose among them with --copies DATACENTER=N,…",
                    holders.len()
                ))
            })?,
        };
        Ok(settings.with_copies(factor).canonical())
    }

    /// Returns the keyspaces that an edit may name: those in use, and dropped ones that can be restored.
    pub(super) fn editable_keyspaces(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.catalog().stored().filter(|entry| !KeyspaceEntry::is_log_name(&entry.name))
    }

    /// Returns the settings of an editable keyspace once the `pending` changes have ended.
    fn projected_settings(&self, name: &str, pending: &PendingCopies) -> Result<Settings, AdminProblem> {
        let entry = self.editable_keyspaces().find(|entry| entry.name == name);
        let entry =
            entry.ok_or_else(|| AdminProblem::NotFound { what: "keyspace", name: name.to_owned() })?;
        Ok(pending.get(name).cloned().into_iter().fold(entry.settings.clone(), Settings::with_copies))
    }

    /// Spells out the datacenters of the edits that name none, and omits those that change nothing.
    pub(super) fn explicit_copies(
        &self,
        edits: Vec<Edit>,
        pending: &PendingCopies,
    ) -> Result<Vec<Edit>, AdminProblem> {
        let (mut explicit, mut named, mut unchanged) = (Vec::new(), Vec::new(), None);
        for edit in edits {
            let (Edit::Copies(name, _) | Edit::CopiesInEach(name, _)) = &edit else {
                explicit.push(edit);
                continue;
            };
            if named.contains(name) {
                return Err(invalid_copies(format!(
                    "{name} is named twice; list all its datacenters at once"
                )));
            }
            if named.len() >= QUEUED_EDITS_MAX {
                return Err(invalid_copies(format!(
                    "one change can alter {QUEUED_EDITS_MAX} keyspaces; divide it"
                )));
            }
            named.push(name.clone());
            let before = self.projected_settings(name, pending)?.replication_factor();
            let after = match &edit {
                Edit::CopiesInEach(_, n) => in_each(before.iter().map(|(datacenter, _)| datacenter), *n)?,
                Edit::Copies(_, factor) => factor.clone(),
                _ => continue,
            };
            match after == before {
                true => {
                    unchanged = Some(format!("nothing would change; {name} has the copies {before} already"))
                }
                false => explicit.push(Edit::Copies(name.clone(), after)),
            }
        }
        unchanged
            .filter(|_| explicit.is_empty())
            .map_or(Ok(explicit), |reason| Err(AdminProblem::Refused(reason)))
    }

    /// Checks a change that has just `begun` against the keyspaces, and returns what it does to them.
    pub(super) fn check_copies(
        &self,
        begun: &Layout,
        pending: &PendingCopies,
    ) -> Result<Vec<CopiesChange>, AdminProblem> {
        let Some(moving) = &begun.moving else { return Ok(Vec::new()) };
        let (holders, mut changes) = (begun.holders_after(), Vec::new());
        for (name, after) in &moving.copies {
            let settings = self.projected_settings(name, pending)?;
            let before = settings.replication_factor();
            check_holders(begun, &holders, after, Some(&before))?;
            let Settings { r, w, .. } = settings.with_copies(after.clone());
            changes.push(CopiesChange { keyspace: name.clone(), before, after: after.clone(), r, w });
        }
        for KeyspaceEntry { name, settings, .. } in self.editable_keyspaces() {
            let changed = moving.copies.get(name).or(pending.get(name));
            let factor = changed.cloned().unwrap_or_else(|| settings.replication_factor());
            if let Some((emptied, _)) =
                factor.iter().find(|(datacenter, _)| !holders.contains_key(datacenter))
            {
                return Err(AdminProblem::Refused(format!(
                    "no member of {emptied} would be left to hold the copies of {name} ({factor}); keep one, or \
                     leave that datacenter out with --copies {name}:DATACENTER=N in the same change"
                )));
            }
        }
        Ok(changes)
    }

    /// Divides a change that has just begun into two moves, if it adds a datacenter to a keyspace.
    pub(super) fn divide_into_moves(&self, begun: &mut Layout) {
        let settings = |name: &str| self.projected_settings(name, &PendingCopies::new()).ok();
        begun.divide_into_moves(|name| Some(settings(name)?.replication_factor()));
    }

    /// If the plan settles a change, adds the keyspaces that get another replication factor to it.
    pub(in crate::cluster::metadata) fn plan_settled_copies(
        &self,
        config: &Config,
        plan: &mut Plan,
        revision: Revision,
    ) {
        let settles = |moving: &&Move| {
            moving.phase == Phase::Settled
                && !moving.record.is_aborted
                && self.layout().phase() != Some(Phase::Settled)
        };
        let moving = plan.layout.iter().flat_map(|layout| &layout.moving).filter(settles);
        for (name, factor) in moving.flat_map(|moving| &moving.copies) {
            let changed = |entry: &KeyspaceEntry| {
                let mut settings = entry.settings.clone().with_copies(factor.clone()).canonical();
                if settings.feed_history.epoch != 0 {
                    settings.feed_history.former_copies = Some(entry.settings.replication_factor());
                }
                if mutant!(config, QuorumNotScaled) {
                    (settings.r, settings.w) =
                        (settings.r.min(entry.settings.r), settings.w.min(entry.settings.w));
                }
                KeyspaceEntry { settings, revision, ..entry.clone() }
            };
            if let Some(entry) = self.catalog().keyspaces.get(name) {
                plan.entries.keyspaces.insert(name.clone(), changed(entry));
            } else if let Some(dropped) = self.catalog().awaiting_purge().find(|it| it.entry.name == *name) {
                let dropped = Dropped { entry: changed(&dropped.entry), revision, ..dropped.clone() };
                plan.entries.dropped.insert(name.clone(), dropped);
            }
        }
    }
}
