//! The keyspaces that `groups` has left in a round: their roots are compared many to a message, and equal keyspaces leave the round.
//!
//! In: the keyspaces of a round, a peer's roots. Out: proofs; keyspaces that need a pass. Absent: the pass (`round`).

use super::AntiEntropy;
use super::round::{About, root_sum, send};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::leaf::Sum;
use crate::message::exchange::{Exchange, ROOTS_MAX};
use crate::placement::Placement;
use crate::turn::Turn;
use std::collections::BTreeMap;

/// Fewer keyspaces go to their passes at once: the question would save next to nothing.
const ROOTS_MIN: usize = 4;

/// The roots of one keyspace that were added up under this plan. They hold while their basis is the same, so no write has to tell them.
#[derive(Default)]
pub(super) struct KnownRoots {
    /// See [`AntiEntropy::basis_of_roots`].
    of: (u32, Sum),
    by_peer: BTreeMap<NodeId, Sum>,
}

impl AntiEntropy {
    /// The next keyspaces of the round are due for a pass, unless the peer says that they are equal.
    pub(super) fn ask_roots(&mut self, turn: &mut Turn, place: &Placement) {
        let Some(round) = self.round.as_mut() else { return };
        let (peer, count) = (round.peer, round.unasked.len().min(ROOTS_MAX));
        let keyspaces: Vec<KeyspaceId> = round.unasked.drain(..count).collect();
        round.todo.extend(keyspaces.iter().map(|keyspace| (*keyspace, 0)));
        if count >= ROOTS_MIN {
            let with_root = |keyspace| Some((keyspace, self.root(place, peer, keyspace)?));
            let sums = keyspaces.into_iter().filter_map(with_root).collect();
            self.ask_peer(turn, About::Roots, |op| Exchange::Roots { op, sums });
        }
    }

    pub(super) fn answer_roots(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        from: NodeId,
        op: OpId,
        mut sums: Vec<(KeyspaceId, Sum)>,
    ) {
        sums.retain(|(keyspace, sum)| self.root(place, from, *keyspace) == Some(*sum));
        let keyspaces: Vec<KeyspaceId> = sums.into_iter().map(|(keyspace, _)| keyspace).collect();
        keyspaces.iter().for_each(|keyspace| self.all_proven(turn.now, from, *keyspace));
        send(turn, from, Exchange::Equal { op, keyspaces });
    }

    pub(super) fn roots_answered(&mut self, turn: &mut Turn, equal: &[KeyspaceId]) {
        let Some(round) = self.round.as_mut() else { return };
        let asked = round.todo.split_off(round.todo.len().saturating_sub(ROOTS_MAX));
        let (proven, differing): (Vec<_>, Vec<_>) =
            asked.into_iter().partition(|(keyspace, _)| equal.contains(keyspace));
        round.todo.extend(differing);
        let peer = round.peer;
        proven.into_iter().for_each(|(keyspace, _)| self.all_proven(turn.now, peer, keyspace));
    }

    /// The sum over all that this node shares with a peer of a keyspace; None: not known.
    pub(super) fn root(&mut self, place: &Placement, peer: NodeId, keyspace: KeyspaceId) -> Option<Sum> {
        if let Some(root) = self.root_at_hand(place, peer, keyspace) {
            return Some(root);
        }
        let (shared, tree) = (self.shared_if_loaded(place, peer, keyspace)?, self.trees.get(&keyspace));
        let root = root_sum(tree, &shared)?;
        if let Some(of) = self.basis_of_roots(place, keyspace) {
            let known = self.roots.entry(keyspace).or_default();
            if known.of != of {
                *known = KnownRoots { of, by_peer: BTreeMap::new() };
            }
            known.by_peer.insert(peer, root);
        }
        Some(root)
    }

    /// As [`AntiEntropy::root`], if no leaves have to be added up for it.
    pub(super) fn root_at_hand(
        &mut self,
        place: &Placement,
        peer: NodeId,
        keyspace: KeyspaceId,
    ) -> Option<Sum> {
        self.shared_if_loaded(place, peer, keyspace)?;
        if !self.trees.contains_key(&keyspace) {
            return Some(Sum::default());
        }
        let of = self.basis_of_roots(place, keyspace)?;
        self.roots.get(&keyspace).filter(|known| known.of == of)?.by_peer.get(&peer).copied()
    }

    /// What the roots of a keyspace follow from, beside the plan: its copies, and the sum over all its slots. None: not known.
    fn basis_of_roots(&self, place: &Placement, keyspace: KeyspaceId) -> Option<(u32, Sum)> {
        Some((place.keyspaces.by_id(keyspace)?.settings.n, self.trees.get(&keyspace)?.whole_sum()?))
    }
}
