//! The keys of one round, and who is asked about which of them.
//!
//! A member hears only of the keys in whose scope it is, so its graves and its work do not grow with the cluster (E29). In: keys, each
//! with its scope. Out: each member's part. Absent: how keys are found (`look`), and the round itself (`owner`).

use crate::id::{KeyspaceId, NodeId};
use crate::message::fence::{Fate, Subject};
use crate::ring::Scope;
use std::collections::{BTreeMap, BTreeSet};

/// Keys of one keyspace.
pub(super) struct Batch {
    pub(super) keyspace: KeyspaceId,
    keys: Vec<(Subject, Scope)>,
}

impl Batch {
    pub(super) fn new(keyspace: KeyspaceId) -> Batch {
        Batch { keyspace, keys: Vec::new() }
    }

    /// `scope`: those whose word is needed of this key.
    pub(super) fn add(&mut self, subject: Subject, scope: Scope) {
        self.keys.push((subject, scope));
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.keys.iter().map(|(subject, _)| subject)
    }

    /// All who are asked about any key.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.keys.iter().flat_map(|(_, scope)| scope.iter().copied()).collect()
    }

    /// What one member is asked about, in order.
    pub(super) fn part_of(&self, member: NodeId) -> impl Iterator<Item = &Subject> {
        self.keys.iter().filter(move |(_, scope)| scope.contains(&member)).map(|(subject, _)| subject)
    }

    /// Only keys stay to which their whole scope has said yes. `answers`: each member's, in the order of its part.
    pub(super) fn keep_confirmed<'a>(&mut self, answers: impl Iterator<Item = (NodeId, &'a [bool])>) {
        let mut answers: BTreeMap<_, _> = answers.map(|(member, answer)| (member, answer.iter())).collect();
        self.keys.retain(|(_, scope)| {
            let says_yes = |member: &&NodeId| answers.get_mut(member).and_then(Iterator::next) == Some(&true);
            scope.iter().filter(says_yes).count() == scope.len()
        });
    }

    /// Takes the keys of this fate out.
    pub(super) fn take(&mut self, fate: &Fate) -> Vec<Subject> {
        self.keys.extract_if(.., |(subject, _)| subject.fate == *fate).map(|(subject, _)| subject).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::{KeyState, Kind, codec};

    #[test]
    fn a_no_takes_out_its_own_key_and_shifts_no_later_answer() {
        let (mut batch, outline) = (Batch::new(KeyspaceId(1)), codec::record(&KeyState::empty(Kind::Causal)));
        for (key, scope) in [("a", [1, 2]), ("b", [1, 3]), ("c", [2, 3]), ("d", [3, 4])] {
            let subject = Subject { key: key.into(), outline: outline.clone(), fate: Fate::Reap };
            batch.add(subject, scope.map(NodeId).to_vec());
        }
        assert!(batch.part_of(NodeId(2)).map(|subject| &subject.key).eq(["a", "c"].iter()));
        let answers: [(u64, &[bool]); 3] = [(1, &[false, true]), (2, &[true, false]), (3, &[true; 3])];
        batch.keep_confirmed(answers.into_iter().map(|(member, answer)| (NodeId(member), answer)));
        assert!(batch.subjects().map(|subject| &subject.key).eq(["b"].iter()));
        assert_eq!(batch.members(), [1, 3].map(NodeId).into());
    }
}
