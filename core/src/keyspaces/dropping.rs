//! Keyspaces go, come back, and begin anew.
//!
//! ```text
//!   drop ─▶ nobody reads or writes it any more ─▶ a decree ends its time to be restored ─▶ its keys go, on every node (`purge`)
//!               └▶ restore: as it was
//!   truncate ─▶ the same keyspace with another id, and nothing in it; the keys of the former id go at once
//! ```
//!
//! In: operators' wishes. Out: entries for the catalog. Absent: how its keys go.

use super::Keyspaces;
use super::wish::{Plan, within};
use crate::admin::AdminProblem;
use crate::catalog::{Catalog, DROPPED_MAX, Dropped, KeyspaceEntry, Protocol, Revision};
use crate::id::{KeyspaceId, Millis};
use crate::membership::Membership;
use crate::mutant::Mutant;
use crate::turn::Turn;

impl Keyspaces {
    /// Whether nothing of a keyspace is to be left here.
    pub(crate) fn is_gone(&self, id: KeyspaceId) -> bool {
        self.gone.contains(&id)
    }

    /// The version that has last changed what is under a name, be it there or dropped.
    pub(super) fn version_of_name(&self, name: &str) -> u64 {
        let live = self.catalog().keyspaces.get(name).map_or(0, |entry| entry.revision.counter);
        live.max(self.catalog().dropped.get(name).map_or(0, |dropped| dropped.revision.counter))
    }

    /// Keyspaces of which nothing is to be left here.
    pub(crate) fn gone_keyspaces(&self, turn: &Turn, membership: &Membership) -> Vec<KeyspaceId> {
        let by_time =
            self.expired(membership.wall_time(turn.now)).take_while(|_| turn.mutant(Mutant::DropByTime));
        self.gone.iter().copied().chain(by_time.map(|dropped| dropped.entry.id)).collect()
    }

    /// Dropped keyspaces whose time is over, and whose keys are still kept.
    pub(super) fn expired(&self, at: Millis) -> impl Iterator<Item = &Dropped> {
        self.catalog().undecided().filter(move |dropped| dropped.until <= at)
    }

    /// The chain orders this decree and a restoration, so no member removes keys of a keyspace that has come back.
    pub(super) fn plan_expiry(&self, at: Millis, revision: Revision) -> Plan {
        let ended = self.expired(at).map(|dropped| Dropped { until: Millis(0), revision, ..dropped.clone() });
        Plan::new(of_dropped(ended))
    }

    fn live(&self, name: &str) -> Result<KeyspaceEntry, AdminProblem> {
        if self.catalog().protocol() < Protocol::V4 {
            let reason = "dropped keyspaces are kept in words that earlier releases do not read; once no node will go back to one, \
                          `merganser cluster finalize`";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        let entry = self.catalog().keyspaces.get(name);
        entry.cloned().ok_or_else(|| AdminProblem::NotFound { what: "keyspace", name: name.to_owned() })
    }

    /// `until`: it can be restored before that.
    pub(super) fn plan_drop(
        &self,
        name: &str,
        until: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let catalog = self.catalog();
        // Of one that is dropped already the time can be made shorter.
        let entry = match self.live(name) {
            Err(problem @ AdminProblem::NotFound { .. }) => match catalog.dropped.get(name) {
                Some(dropped) if dropped.until > until => dropped.entry.clone(),
                _ => return Err(problem),
            },
            found => found?,
        };
        within("names of dropped keyspaces", catalog.dropped.len() + 1, DROPPED_MAX)?;
        let dropped = catalog.dropping(entry, until, revision);
        Ok(Plan::new(of_dropped([dropped])))
    }

    pub(super) fn plan_restoration(
        &self,
        name: &str,
        now: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Some(dropped) = self.catalog().restorable(name, now) else {
            let what = "dropped keyspace that can be restored, by the name of";
            return Err(AdminProblem::NotFound { what, name: name.to_owned() });
        };
        let entry = KeyspaceEntry { revision, ..dropped.entry.clone() };
        self.check_plugin(&entry.settings.policy)?;
        let keyspaces = [(name.to_owned(), entry)].into();
        Ok(Plan::new(Catalog { keyspaces, ..Catalog::default() }))
    }

    /// The keys go at once, on every node that knows.
    pub(super) fn plan_truncation(&self, name: &str, revision: Revision) -> Result<Plan, AdminProblem> {
        let entry = self.live(name)?;
        let dropped = self.catalog().dropping(entry.clone(), Millis(0), revision);
        let mut entries = of_dropped([dropped]);
        let id = self.new_id(name, revision);
        entries.keyspaces.insert(name.to_owned(), KeyspaceEntry { id, revision, ..entry });
        Ok(Plan::new(entries))
    }
}

fn of_dropped(dropped: impl IntoIterator<Item = Dropped>) -> Catalog {
    let dropped = dropped.into_iter().map(|dropped| (dropped.entry.name.clone(), dropped)).collect();
    Catalog { dropped, ..Catalog::default() }
}
