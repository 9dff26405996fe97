//! The keys of one GC round, each with its scope.
//!
//! A member is sent only the keys whose scope includes it, so its GC markers and its work do not grow with
//! the cluster.

use crate::base::id::{KeyspaceId, NodeId};
use crate::base::ring::Scope;
use crate::protocol::message::tombstone_gc::{GcAction, GcCandidate};
use std::collections::{BTreeMap, BTreeSet};

/// A batch of keys from one keyspace.
pub(super) struct Batch {
    pub(super) keyspace: KeyspaceId,
    keys: Vec<(GcCandidate, Scope)>,
}

impl Batch {
    pub(super) fn new(keyspace: KeyspaceId) -> Batch {
        Batch { keyspace, keys: Vec::new() }
    }

    /// Adds a key. `scope` lists the members whose agreement it needs.
    pub(super) fn add(&mut self, subject: GcCandidate, scope: Scope) {
        self.keys.push((subject, scope));
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = &GcCandidate> {
        self.keys.iter().map(|(subject, _)| subject)
    }

    /// Returns the union of the keys' scopes.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.keys.iter().flat_map(|(_, scope)| scope.iter().copied()).collect()
    }

    /// Returns the union of the scopes that include `member`.
    pub(super) fn scopes_with(&self, member: NodeId) -> BTreeSet<NodeId> {
        let scopes = self.keys.iter().map(|(_, scope)| scope);
        scopes.filter(|scope| scope.contains(&member)).flatten().copied().collect()
    }

    /// Returns the keys whose scope includes `member`, in order.
    pub(super) fn part_of(&self, member: NodeId) -> impl Iterator<Item = &GcCandidate> {
        self.keys.iter().filter(move |(_, scope)| scope.contains(&member)).map(|(subject, _)| subject)
    }

    /// Keeps only the keys that their whole scope confirmed. `answers` holds each member's answers, in the
    /// order of [`Batch::part_of`].
    pub(super) fn keep_confirmed<'a>(&mut self, answers: impl Iterator<Item = (NodeId, &'a [bool])>) {
        let mut answers: BTreeMap<_, _> = answers.map(|(member, answer)| (member, answer.iter())).collect();
        self.keys.retain(|(_, scope)| {
            let says_yes = |member: &&NodeId| answers.get_mut(member).and_then(Iterator::next) == Some(&true);
            scope.iter().filter(says_yes).count() == scope.len()
        });
    }

    /// Removes and returns the keys with this fate.
    pub(super) fn take(&mut self, fate: &GcAction) -> Vec<GcCandidate> {
        self.keys.extract_if(.., |(subject, _)| subject.action == *fate).map(|(subject, _)| subject).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::version::{KeyState, Kind, codec};

    #[test]
    fn a_no_takes_out_its_own_key_and_shifts_no_later_answer() {
        let (mut batch, outline) = (Batch::new(KeyspaceId(1)), codec::record(&KeyState::empty(Kind::Causal)));
        for (key, scope) in [("a", [1, 2]), ("b", [1, 3]), ("c", [2, 3]), ("d", [3, 4])] {
            let subject = GcCandidate { key: key.into(), outline: outline.clone(), action: GcAction::Remove };
            batch.add(subject, scope.map(NodeId).to_vec());
        }
        assert!(batch.part_of(NodeId(2)).map(|subject| &subject.key).eq(["a", "c"].iter()));
        assert_eq!(batch.scopes_with(NodeId(2)), [1, 2, 3].map(NodeId).into());
        let answers: [(u64, &[bool]); 3] = [(1, &[false, true]), (2, &[true, false]), (3, &[true; 3])];
        batch.keep_confirmed(answers.into_iter().map(|(member, answer)| (NodeId(member), answer)));
        assert!(batch.subjects().map(|subject| &subject.key).eq(["b"].iter()));
        assert_eq!(batch.members(), [1, 3].map(NodeId).into());
    }
}
