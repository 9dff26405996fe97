//! Keyspaces go, come back, and begin anew.
//!
//! ```text
//!   drop ─▶ nobody reads or writes it any more ─▶ its time to be restored is over ─▶ its keys go, on every node (`purge`)
//!               └▶ restore: as it was
//!   truncate ─▶ the same keyspace with another id, and nothing in it; the keys of the former id go at once
//! ```
//!
//! In: operators' wishes. Out: entries for the catalog. Absent: how its keys go.

use super::Keyspaces;
use super::wish::{Plan, within};
use crate::admin::AdminProblem;
use crate::catalog::{Catalog, DROPPED_MAX, Dropped, KeyspaceEntry, Protocol, Revision};
use crate::config::Config;
use crate::id::{KeyspaceId, Millis};
use crate::membership::Membership;
use crate::message::Claim;

/// A keyspace cannot be restored any more so long before its keys go: clocks of members differ.
const MARGIN_MS: u64 = 2_000;

impl Keyspaces {
    /// Whether nothing of a keyspace is to be left here.
    pub(crate) fn is_gone(&self, id: KeyspaceId) -> bool {
        self.gone.contains(&id)
    }

    /// Whether a keyspace was dropped: it may come back, or is gone.
    pub(crate) fn was_dropped(&self, id: KeyspaceId) -> bool {
        !self.by_id.contains_key(&id) && self.catalog.user_of(id).is_some()
    }

    /// The revision of what this node knows under a name, be it there or dropped.
    pub(super) fn seen_of(&self, name: &str) -> Option<Revision> {
        let live = self.catalog.keyspaces.get(name).map(|entry| entry.revision);
        live.max(self.catalog.dropped.get(name).map(|dropped| dropped.revision))
    }

    /// Keyspaces of which nothing is to be left here. A member that does not know of a restoration must not take the time to be over: that was stored by a
    /// majority while there was time, and here a majority says, now, that its catalog is as this one.
    pub(crate) fn gone_keyspaces(
        &mut self,
        config: &Config,
        membership: &Membership,
        now: Millis,
    ) -> Vec<KeyspaceId> {
        let peers = config.members.iter().map(|member| member.ring.id);
        let agreeing = peers.filter(|node| *node != config.node && membership.is_reachable(*node));
        if agreeing.filter(|node| self.agrees(membership, *node)).count() + 1 < config.majority() {
            return Vec::new();
        }
        let gone = self.catalog.gone(membership.wall_time(now));
        self.gone.clone_from(&gone);
        gone.into_iter().collect()
    }

    fn live(&self, name: &str) -> Result<KeyspaceEntry, AdminProblem> {
        if self.catalog.protocol() < Protocol::NEWEST {
            let reason = "dropped keyspaces are kept in words that earlier releases do not read; once no node will go back to one, \
                          `merganser cluster finalize`";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        let entry = self.catalog.keyspaces.get(name);
        entry.cloned().ok_or_else(|| AdminProblem::NotFound { what: "keyspace", name: name.to_owned() })
    }

    fn claim_of(&self, name: &str) -> Vec<Claim> {
        vec![Claim::Keyspace { name: name.to_owned(), seen: self.seen_of(name) }]
    }

    /// `until`: it can be restored before that.
    pub(super) fn plan_drop(
        &self,
        name: &str,
        until: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let catalog = &self.catalog;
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
        Ok(Plan::new(self.claim_of(name), of_dropped(dropped)))
    }

    pub(super) fn plan_restoration(
        &self,
        name: &str,
        now: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Some(dropped) = self.catalog.restorable(name, now.after(MARGIN_MS)) else {
            let what = "dropped keyspace that can be restored, by the name of";
            return Err(AdminProblem::NotFound { what, name: name.to_owned() });
        };
        let entry = KeyspaceEntry { revision, ..dropped.entry.clone() };
        self.check_plugin(&entry.settings.policy)?;
        let mut claims = self.claim_of(name);
        claims.extend(entry.settings.policy.plugin().map(|plugin| Claim::Uses(plugin.hash)));
        let keyspaces = [(name.to_owned(), entry)].into();
        Ok(Plan::new(claims, Catalog { keyspaces, ..Catalog::default() }))
    }

    /// The keys go at once, on every node that knows.
    pub(super) fn plan_truncation(&self, name: &str, revision: Revision) -> Result<Plan, AdminProblem> {
        let entry = self.live(name)?;
        let dropped = self.catalog.dropping(entry.clone(), Millis(0), revision);
        let mut entries = of_dropped(dropped);
        let id = entries.new_id(name, revision);
        self.check_id(id)?;
        entries.keyspaces.insert(name.to_owned(), KeyspaceEntry { id, revision, ..entry });
        Ok(Plan::new(self.claim_of(name), entries))
    }

    /// No other keyspace has, or ever had, this id.
    pub(super) fn check_id(&self, id: KeyspaceId) -> Result<(), AdminProblem> {
        match self.catalog.user_of(id) {
            Some(other) => {
                let reason = format!("would have the id of {other:?}; choose another name, or try again");
                Err(AdminProblem::InvalidArgument { field: "name", reason })
            }
            None => Ok(()),
        }
    }
}

fn of_dropped(dropped: Dropped) -> Catalog {
    let dropped = [(dropped.entry.name.clone(), dropped)].into();
    Catalog { dropped, ..Catalog::default() }
}
