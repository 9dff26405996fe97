//! What a member promises to the nodes through which operators change the catalog.
//!
//! ```text
//!   Hold ─▶ nothing newer known, nothing else promised, a higher counter ─▶ promised for a while
//!   Store ─▶ only while that very promise stands ─▶ joined, durable ─▶ Stored
//! ```
//!
//! A member stores only under a promise that stood without a break since it was given. So of two changes of one
//! thing that a majority each has stored, at least one member has stored both, one after the other, and had the
//! first before it promised the second: who made the second had to know the first. A promise is kept in memory
//! alone: a member that has forgotten one refuses the Store that it was for. A member that has lost its disk has forgotten what it stored, too:
//! it promises nothing until it has the catalogs of so many others that one of them had stored the same. In: `Agreement`s of members and of this node. Out:
//! answers, entries for the catalog. Absent: what becomes of the change (`proposal`).

use super::Keyspaces;
use crate::catalog::{COUNTER_MAX, Catalog};
use crate::id::{NodeId, OpId, PluginHash};
use crate::membership::Membership;
use crate::message::{Agreement, Claim, Message, NotHeld};
use crate::turn::Turn;
use std::collections::BTreeMap;

/// How long a promise stands without a word of its holder.
const STANDS_MS: u64 = 5_000;
/// Promises at a time.
const PROMISES_MAX: usize = 256;

/// All that stand.
#[derive(Default)]
pub(super) struct Promises {
    given: BTreeMap<(NodeId, OpId), Promise>,
    /// The highest counter for which one was given.
    counter: u64,
}

struct Promise {
    claims: Vec<Claim>,
    until_ms: u64,
}

/// Who waits for entries to be durable here.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredFor {
    node: NodeId,
    op: OpId,
}

impl Keyspaces {
    /// The highest counter that this node knows of, or has promised.
    pub(super) fn known_counter(&self) -> u64 {
        self.promises.counter.max(self.catalog.counter())
    }

    /// A member has promised or knows a higher counter.
    pub(super) fn promises_behind(&mut self, counter: u64) {
        self.promises.counter = self.promises.counter.max(counter.min(COUNTER_MAX - 1));
    }

    /// What speaks against a claim, as far as this node knows.
    fn against(&self, claim: &Claim) -> Option<Catalog> {
        let mut entries = Catalog::default();
        match claim {
            Claim::Keyspace { name, seen } => {
                let known = self.catalog.keyspaces.get(name).filter(|entry| Some(entry.revision) > *seen);
                let dropped = self.catalog.dropped.get(name).filter(|it| Some(it.revision) > *seen);
                entries.keyspaces.extend(known.map(|entry| (name.clone(), entry.clone())));
                entries.dropped.extend(dropped.map(|dropped| (name.clone(), dropped.clone())));
                return (entries != Catalog::default()).then_some(entries);
            }
            Claim::Uses(hash) => {
                let all: Vec<_> = self.catalog.names_of(*hash).collect();
                if all.is_empty() || all.iter().any(|entry| !entry.removed) {
                    return None;
                }
                entries.plugins.extend(all.into_iter().map(|e| ((e.hash, e.name.clone()), e.clone())));
            }
            Claim::Removes { hash, names_left } => {
                let keepers: Vec<_> = self.catalog.keepers(*hash).collect();
                if *names_left > 0 || keepers.is_empty() {
                    return None;
                }
                entries
                    .keyspaces
                    .extend(keepers.into_iter().map(|entry| (entry.name.clone(), entry.clone())));
            }
            Claim::Pushes(_) => return None,
            Claim::Principals { seen } => {
                let known = self.catalog.principals.as_ref();
                entries.principals = Some(known.filter(|known| Some(known.revision) > *seen)?.clone());
            }
            Claim::Basics { seen } => {
                let known = self.catalog.basics.as_ref();
                entries.basics = Some(known.filter(|known| Some(known.revision) > *seen)?.clone());
            }
            Claim::Lost { seen, .. } => {
                let known = self.catalog.lost.as_ref();
                entries.lost = Some(known.filter(|known| Some(known.revision) > *seen)?.clone());
            }
            // One entry tells whoever wants to found the cluster that it is there.
            Claim::Founds => {
                let Catalog { keyspaces, plugins, principals, basics, lost: _, dropped: _ } = &self.catalog;
                entries
                    .keyspaces
                    .extend(keyspaces.first_key_value().map(|(name, e)| (name.clone(), e.clone())));
                entries.plugins.extend(plugins.first_key_value().map(|(name, e)| (name.clone(), e.clone())));
                (entries.principals, entries.basics) = (principals.clone(), basics.clone());
                return (entries != Catalog::default()).then_some(entries);
            }
            Claim::Judged => return None,
        }
        Some(entries)
    }
}

impl Promises {
    fn is_in_the_way(&self, holder: (NodeId, OpId), claims: &[Claim]) -> bool {
        let others = self.given.iter().filter(|(of, _)| **of != holder);
        others
            .flat_map(|(_, promise)| &promise.claims)
            .any(|theirs| claims.iter().any(|claim| excludes(theirs, claim)))
    }
}

/// Whether two claims cannot be promised at once.
fn excludes(a: &Claim, b: &Claim) -> bool {
    let removes = |removing: &Claim, other: &Claim| match removing {
        Claim::Removes { hash, .. } => plugin_of(other) == Some(*hash),
        _ => false,
    };
    match (a, b) {
        (Claim::Keyspace { name: a, .. }, Claim::Keyspace { name: b, .. }) => a == b,
        (Claim::Principals { .. }, Claim::Principals { .. }) => true,
        (Claim::Lost { .. }, Claim::Lost { .. }) => true,
        (Claim::Basics { .. } | Claim::Founds, Claim::Basics { .. } | Claim::Founds) => true,
        _ => removes(a, b) || removes(b, a),
    }
}

fn plugin_of(claim: &Claim) -> Option<PluginHash> {
    match claim {
        Claim::Keyspace { .. }
        | Claim::Principals { .. }
        | Claim::Basics { .. }
        | Claim::Lost { .. }
        | Claim::Founds
        | Claim::Judged => None,
        Claim::Uses(hash) | Claim::Pushes(hash) | Claim::Removes { hash, .. } => Some(*hash),
    }
}

impl Keyspaces {
    /// A node asks for a promise, or this node does of itself.
    pub(super) fn promise(
        &mut self,
        membership: &Membership,
        to: NodeId,
        op: OpId,
        counter: u64,
        claims: Vec<Claim>,
    ) -> Result<(), NotHeld> {
        let now_ms = membership.running_ms();
        let may_promise = membership.is_serving() && membership.knows_what_was_agreed();
        self.promises.given.retain(|_, promise| promise.until_ms > now_ms);
        let mut entries = Catalog::default();
        for against in claims.iter().filter_map(|claim| self.against(claim)) {
            entries.join(&against);
        }
        if !claims.contains(&Claim::Judged) {
            entries.principals.clone_from(&self.catalog.principals);
        }
        if entries != Catalog::default() {
            return Err(NotHeld::Known { entries: Box::new(entries) });
        }
        let is_heard = |claim: &Claim| match claim {
            Claim::Lost { away: Some(node), .. } => !membership.is_down(*node),
            _ => false,
        };
        // Of its catalog a node that has just booted, or has a new disk, does not know whether it is the latest it had.
        if !may_promise || claims.iter().any(is_heard) || self.promises.given.len() >= PROMISES_MAX {
            return Err(NotHeld::Busy);
        }
        if self.promises.is_in_the_way((to, op), &claims) {
            return Err(NotHeld::Busy);
        }
        let highest = self.known_counter();
        if counter <= highest || counter > COUNTER_MAX {
            return Err(NotHeld::Behind { counter: highest });
        }
        self.promises.counter = counter;
        self.promises.given.insert((to, op), Promise { claims, until_ms: now_ms.saturating_add(STANDS_MS) });
        Ok(())
    }

    /// Entries are to be stored under a promise; false: it does not stand any more.
    pub(super) fn store_promised(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        of: NodeId,
        op: OpId,
        entries: &Catalog,
    ) -> bool {
        let now_ms = membership.running_ms();
        let promise = self.promises.given.remove(&(of, op));
        if promise.as_ref().is_none_or(|promise| promise.until_ms <= now_ms) {
            return false;
        }
        debug_assert!(
            promise.is_some_and(|promise| !self.promises.is_in_the_way((of, op), &promise.claims)),
            "R18: no promise against this one was given while it stood"
        );
        self.catalog.join(entries);
        self.catalog_changed(turn, membership, Some(StoredFor { node: of, op }));
        true
    }

    pub(super) fn release(&mut self, of: NodeId, op: OpId) {
        self.promises.given.remove(&(of, op));
    }

    /// Entries that were stored under a promise are durable, or could not be written.
    pub(super) fn promised_stored(
        &mut self,
        turn: &mut Turn,
        membership: &mut Membership,
        stored: StoredFor,
        is_stored: bool,
    ) {
        let StoredFor { node, op } = stored;
        if node == turn.config.node {
            return self.stored_by(turn, membership, node, op, is_stored);
        }
        let message = Message::Agreement(Agreement::Stored { op, is_stored });
        turn.send(node, message);
    }
}
