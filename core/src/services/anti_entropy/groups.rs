//! The first request of a round: one sum over all keyspaces, so that an idle round costs the same however
//! many keyspaces there are.
//!
//! ```text
//!   All: one sum ─▶ Same: every keyspace is proven equal
//!                └▶ Branches: 256 sums, one per group of keyspaces
//!                             ─▶ equal groups are proven equal; the rest go on to `roots`
//! ```
//!
//! Each keyspace contributes a hash of its id and its root, even if it has no keys. Two nodes that know
//! different keyspaces therefore differ, and a key counts only in its own keyspace. There is deliberately no
//! tree over all keyspaces, because every write would have to maintain it. So a round still visits every
//! keyspace in memory, and the first one after a boot or a new plan asks for nearly all roots.

use super::AntiEntropy;
use super::round::{RequestKind, send};
use crate::base::id::{KeyspaceId, NodeId, OpId};
use crate::cluster::placement::Placement;
use crate::model::leaf::Sum;
use crate::protocol::message::exchange::{Exchange, ROOTS_MAX, Sums};
use crate::runtime::step::StepContext;

/// With fewer keyspaces the request is skipped: the root of a single keyspace is already such a sum.
const KEYSPACES_MIN: usize = 2;

/// The sum of each group of keyspaces, or `None` where it is unknown.
struct Groups([Option<Sum>; 256]);

impl Groups {
    fn add(&mut self, keyspace: KeyspaceId, root: Option<Sum>) {
        let group = &mut self.0[usize::from(group_of(keyspace))];
        *group = joined(*group, root.map(|root| share(keyspace, root)));
    }

    fn total(&self) -> Option<Sum> {
        self.0.iter().copied().fold(Some(Sum::default()), joined)
    }

    fn sums(&self) -> Sums {
        let mut sums = Sums::new();
        (0..=u8::MAX).zip(self.0).for_each(|(group, sum)| sums.set(group, sum));
        sums
    }
}

/// Returns the group of a keyspace. Ids are hashes, so the groups are about equal in size.
fn group_of(keyspace: KeyspaceId) -> u8 {
    keyspace.0 as u8
}

fn share(keyspace: KeyspaceId, root: Sum) -> Sum {
    let hash =
        blake3::Hasher::new().update(&keyspace.0.to_be_bytes()).update(&root.0.to_be_bytes()).finalize();
    Sum(u128::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at])))
}

fn joined(one: Option<Sum>, other: Option<Sum>) -> Option<Sum> {
    let mut both = one?;
    both.join(other?);
    Some(both)
}

impl AntiEntropy {
    /// Opens a round by sending the sum over all keyspaces.
    pub(super) fn ask_all(&mut self, ctx: &mut StepContext, place: &Placement, peer: NodeId) {
        let Some(round) = self.rounds.get(&peer) else { return };
        if round.unasked.len() >= KEYSPACES_MIN {
            let keyspaces = Vec::from(round.unasked.clone());
            let sum = self.groups(place, peer, &keyspaces).total();
            self.ask_peer(ctx, peer, RequestKind::All, |op| Exchange::All { op, sum });
        }
    }

    pub(super) fn answer_all(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        from: NodeId,
        op: OpId,
        theirs: Option<Sum>,
    ) {
        let keyspaces = self.keyspaces_with(place, from);
        let groups = self.groups(place, from, &keyspaces);
        if theirs.is_some() && theirs == groups.total() {
            keyspaces.into_iter().for_each(|keyspace| self.all_proven(ctx.now, from, keyspace));
            send(ctx, from, Exchange::Same { op });
        } else {
            send(ctx, from, Exchange::Branches { op, sums: groups.sums() });
        }
    }

    /// Handles a reply that the sums match: all keyspaces are proven equal and leave the round.
    pub(super) fn all_answered(&mut self, ctx: &mut StepContext, peer: NodeId) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        let proven = std::mem::take(&mut round.unasked);
        proven.into_iter().for_each(|keyspace| self.all_proven(ctx.now, peer, keyspace));
    }

    /// Handles the peer's group sums: the keyspaces of equal groups leave the round.
    pub(super) fn groups_answered(
        &mut self,
        ctx: &mut StepContext,
        place: &Placement,
        peer: NodeId,
        theirs: &Sums,
    ) {
        let Some(round) = self.rounds.get_mut(&peer) else { return };
        let keyspaces = Vec::from(std::mem::take(&mut round.unasked));
        let mine = self.groups(place, peer, &keyspaces).sums();
        for keyspace in keyspaces {
            if mine.is_same(theirs, group_of(keyspace)) {
                self.all_proven(ctx.now, peer, keyspace);
            } else if let Some(round) = self.rounds.get_mut(&peer) {
                round.unasked.push_back(keyspace);
            }
        }
    }

    /// Computes the group sums. One step computes at most `ROOTS_MAX` uncached roots; the groups of any
    /// further ones are left unknown.
    fn groups(&mut self, place: &Placement, peer: NodeId, keyspaces: &[KeyspaceId]) -> Groups {
        let (mut groups, mut added_up) = (Groups([Some(Sum::default()); 256]), 0);
        for keyspace in keyspaces {
            let mut root = self.cached_root(place, peer, *keyspace);
            if root.is_none() && added_up < ROOTS_MAX {
                added_up += 1;
                root = self.root(place, peer, *keyspace);
            }
            groups.add(*keyspace, root);
        }
        groups
    }
}
