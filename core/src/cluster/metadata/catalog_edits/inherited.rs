//! Merges a catalog of format 1, which has no log, into the metadata log.
//!
//! Such catalogs spread by gossip, so two stopped nodes may each hold entries
//! that the other lacks. After `migrate`, they have the same head but their own catalogs. Each node therefore
//! proposes one decree with its entries, and the later revision of an entry wins, as it did under gossip.
//! Once all nodes have done so, their metadata is equal. See `docs/decisions/merges.md`.
//!
//! The head is computed from the members alone. One that depended on the catalog would fork the log, or let one
//! node's catalog replace another's.
//!
//! Only migrated disks vote on the first decree, because an empty one may have replaced a disk that has voted. If
//! half of the voters have lost theirs, an operator must recover the log.

use super::change_request::Plan;
use super::conflict_logs::start_conflict_log;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{Catalog, Protocol, Revision};
use crate::model::layout::Metadata;
use crate::model::storage_key;
use crate::protocol::event::{Durability, WriteOp};
use crate::runtime::step::StepContext;

impl MetadataService {
    pub(crate) fn inherit(&mut self, metadata: Metadata) {
        self.inherited = Some(Box::new(metadata));
    }

    /// Plans the decree with this node's inherited entries. It includes entries that this node's metadata
    /// already has, because another node's may lack them.
    pub(in crate::cluster::metadata) fn plan_inheritance(&self, membership: &Membership) -> Plan {
        let mut plan = Plan::new(Catalog::default());
        let Some(inherited) = &self.inherited else { return plan };
        let now = self.catalog();
        for (name, old) in &inherited.catalog.keyspaces {
            let mut entry = match now.keyspaces.get(name) {
                Some(current) if is_later(current.revision, old.revision) => current.clone(),
                None if now.dropped.contains_key(name) => continue,
                _ => old.clone(),
            };
            // A member may propose its entries after the others have finalized the cluster.
            if entry.revision.counter == 0 && now.protocol() >= Protocol::V11 {
                start_conflict_log(&mut entry);
            }
            plan.entries.keyspaces.insert(name.clone(), entry);
        }
        for (key, old) in &inherited.catalog.plugins {
            let later = now.plugins.get(key).filter(|current| is_later(current.revision, old.revision));
            plan.entries.plugins.insert(key.clone(), later.unwrap_or(old).clone());
        }
        for (&node, &disk) in &inherited.layout.lost {
            if membership.boot_info_of(node).is_some_and(|boot_info| boot_info.disk == disk) {
                plan.layout.get_or_insert_with(|| self.next_layout(membership)).lose(node, disk);
            }
        }
        plan
    }

    /// Discards the inherited metadata once its decree is chosen. If a crash undoes the removal, the node
    /// proposes again, which changes nothing.
    pub(in crate::cluster::metadata) fn inheritance_chosen(&mut self, ctx: &mut StepContext) {
        self.inherited = None;
        ctx.write(vec![WriteOp::Remove { key: storage_key::inherited() }], Durability::Interval);
    }
}

/// Compares revisions. A change made after the migration has a counter above 0, so it beats every inherited
/// entry.
fn is_later(one: Revision, other: Revision) -> bool {
    (one.counter, one.stamp, one.node) > (other.counter, other.stamp, other.node)
}
