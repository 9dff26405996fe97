//! The beginning of a round over many keyspaces: their roots are compared many to a message, and equal keyspaces leave the round.
//!
//! In: the keyspaces of a round, a peer's roots. Out: proofs; keyspaces that need a pass. Absent: the pass (`round`).

use super::AntiEntropy;
use super::round::{About, root_sum, send};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::leaf::Sum;
use crate::message::exchange::{Exchange, ROOTS_MAX};
use crate::placement::Placement;
use crate::turn::Turn;

/// Fewer keyspaces go to their passes at once: the question would save next to nothing.
const ROOTS_MIN: usize = 4;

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
    fn root(&mut self, place: &Placement, peer: NodeId, keyspace: KeyspaceId) -> Option<Sum> {
        let shared = self.shared_if_loaded(place, peer, keyspace)?;
        root_sum(self.trees.get(&keyspace), &shared)
    }
}
