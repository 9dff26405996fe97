//! Brings the catalog that this node had under release 7e2c27e into the chain.
//!
//! In that release catalogs spread by gossip, so two stopped nodes may each hold entries that the other lacks. After `migrate` they
//! have the same head and their own catalogs. Each node therefore proposes one decree with its entries, and the later revision of an
//! entry wins, as it did in that release. Once all nodes have done so, their documents are equal.
//! See `docs/decisions/migration.md`.

use super::Keyspaces;
use super::wish::Plan;
use crate::catalog::{Catalog, Revision};
use crate::event::{Durability, WriteOp};
use crate::layout::Document;
use crate::membership::Membership;
use crate::storage_key;
use crate::turn::Turn;

impl Keyspaces {
    pub(crate) fn inherit(&mut self, document: Document) {
        self.inherited = Some(Box::new(document));
    }

    /// The decree also names entries that this node's document has already, because another node's document may lack them.
    pub(super) fn plan_inheritance(&self, membership: &Membership) -> Plan {
        let mut plan = Plan::new(Catalog::default());
        let Some(inherited) = &self.inherited else { return plan };
        let now = self.catalog();
        for (name, old) in &inherited.catalog.keyspaces {
            let entry = match now.keyspaces.get(name) {
                Some(current) if is_later(current.revision, old.revision) => current,
                None if now.dropped.contains_key(name) => continue,
                _ => old,
            };
            plan.entries.keyspaces.insert(name.clone(), entry.clone());
        }
        for (key, old) in &inherited.catalog.plugins {
            let later = now.plugins.get(key).filter(|current| is_later(current.revision, old.revision));
            plan.entries.plugins.insert(key.clone(), later.unwrap_or(old).clone());
        }
        for (&node, &disk) in &inherited.layout.lost {
            if membership.life_of(node).is_some_and(|life| life.disk == disk) {
                plan.layout.get_or_insert_with(|| self.next_layout(membership)).lose(node, disk);
            }
        }
        plan
    }

    /// The decree was chosen. If a crash undoes the removal, the node proposes again, which changes nothing.
    pub(super) fn inheritance_chosen(&mut self, turn: &mut Turn) {
        self.inherited = None;
        turn.write(vec![WriteOp::Remove { key: storage_key::inherited() }], Durability::Interval);
    }
}

/// A change by an operator of this release has a counter above 0, so it beats every inherited entry.
fn is_later(one: Revision, other: Revision) -> bool {
    (one.counter, one.stamp, one.node) > (other.counter, other.stamp, other.node)
}
