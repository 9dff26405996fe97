//! The first question of a round: one sum over all keyspaces, so that an idle round costs the same however many there are (E70).
//!
//! ```text
//!   All: one sum ─▶ Same: every keyspace is proven
//!                └▶ Branches: 256 sums, one for each group of keyspaces ─▶ those of equal groups are proven; the others go on to `roots`
//! ```
//!
//! A keyspace adds a hash of its id and its root, also without keys: so two nodes that know other keyspaces differ, and a key counts in
//! its own keyspace only. In: the keyspaces of a round, a peer's sums. Out: proofs. Absent: a tree over all keyspaces
//! (`docs/decisions/anti-entropy.md`).

use super::AntiEntropy;
use super::round::{About, send};
use crate::id::{KeyspaceId, NodeId, OpId};
use crate::leaf::Sum;
use crate::message::exchange::{Exchange, ROOTS_MAX, Sums};
use crate::placement::Placement;
use crate::turn::Turn;

/// The root of a lone keyspace is such a sum already.
const KEYSPACES_MIN: usize = 2;

/// The sum of each group of keyspaces; None: not known.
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

/// Ids are hashes, so the groups are of about one size.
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
    /// A round begins with this question, where the peer knows it.
    pub(super) fn ask_all(&mut self, turn: &mut Turn, place: &Placement) {
        let Some(round) = &self.round else { return };
        if round.unasked.len() >= KEYSPACES_MIN && !place.members.earlier.contains(&round.peer) {
            let (peer, keyspaces) = (round.peer, Vec::from(round.unasked.clone()));
            let sum = self.groups(place, peer, &keyspaces).total();
            self.ask_peer(turn, About::All, |op| Exchange::All { op, sum });
        }
    }

    pub(super) fn answer_all(
        &mut self,
        turn: &mut Turn,
        place: &Placement,
        from: NodeId,
        op: OpId,
        theirs: Option<Sum>,
    ) {
        let keyspaces = self.keyspaces_with(place, from);
        let groups = self.groups(place, from, &keyspaces);
        if theirs.is_some() && theirs == groups.total() {
            keyspaces.into_iter().for_each(|keyspace| self.all_proven(turn.now, from, keyspace));
            send(turn, from, Exchange::Same { op });
        } else {
            send(turn, from, Exchange::Branches { op, sums: groups.sums() });
        }
    }

    /// The peer has the same sum: all keyspaces leave the round.
    pub(super) fn all_answered(&mut self, turn: &mut Turn) {
        let Some(round) = self.round.as_mut() else { return };
        let (peer, proven) = (round.peer, std::mem::take(&mut round.unasked));
        proven.into_iter().for_each(|keyspace| self.all_proven(turn.now, peer, keyspace));
    }

    /// The keyspaces of equal groups leave the round.
    pub(super) fn groups_answered(&mut self, turn: &mut Turn, place: &Placement, theirs: &Sums) {
        let Some(round) = self.round.as_mut() else { return };
        let (peer, keyspaces) = (round.peer, Vec::from(std::mem::take(&mut round.unasked)));
        let mine = self.groups(place, peer, &keyspaces).sums();
        for keyspace in keyspaces {
            if mine.is_same(theirs, group_of(keyspace)) {
                self.all_proven(turn.now, peer, keyspace);
            } else if let Some(round) = self.round.as_mut() {
                round.unasked.push_back(keyspace);
            }
        }
    }

    /// One turn adds up no more roots than for a message of `roots`. The groups of further ones are not known.
    fn groups(&mut self, place: &Placement, peer: NodeId, keyspaces: &[KeyspaceId]) -> Groups {
        let (mut groups, mut added_up) = (Groups([Some(Sum::default()); 256]), 0);
        for keyspace in keyspaces {
            let mut root = self.root_at_hand(place, peer, *keyspace);
            if root.is_none() && added_up < ROOTS_MAX {
                added_up += 1;
                root = self.root(place, peer, *keyspace);
            }
            groups.add(*keyspace, root);
        }
        groups
    }
}
