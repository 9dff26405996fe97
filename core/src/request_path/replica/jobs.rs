//! The bounded queue of jobs for one key.
//!
//! Admission control bounds the writes of local clients. States from peers are never rejected (R12). If many
//! are queued, because of a slow join or disk, adjacent ones are merged, which is equivalent to applying them
//! in order.
//!
//! Pending acknowledgements are bounded by dropping the oldest peer requests. Omitting an acknowledgement is
//! always safe, and a peer that has waited that long has timed out.

use super::VoteRequest;
use crate::base::id::{ActorId, Dot, NodeId, OpId};
use crate::model::version::KeyState;
use crate::protocol::event::Record;
use crate::protocol::message::atomic::Vote;
use crate::services::handoff::Kept;
use std::collections::VecDeque;

/// The queue length at which adjacent peer states are merged.
const MERGE_THRESHOLD: usize = 8;
/// The number of completions per write beyond which the oldest peer requests are dropped.
const COMPLETIONS_MAX: usize = 1_024;

/// A unit of work on a key's state.
pub(super) enum Job {
    /// Merge a peer's state.
    Sync { state: KeyState, record: Option<Record>, completions: Vec<Completion> },
    /// Replace the local bytes with a peer's, as the scrub decided, if their causal metadata is still equal.
    Replace { state: KeyState, record: Record },
    /// Apply a locally coordinated write.
    Write(OpId),
    /// Show the key to this node's proposer, which then begins a round.
    BeginRound(OpId),
    /// Vote in a round.
    Vote(VoteRequest),
    /// Merge the proposal that this node's round has chosen, and end the checked writes of that round.
    Commit { state: KeyState, record: Record, writes: Vec<OpId> },
    /// Check whether operands can be validated or joined.
    ProcessOperands,
    /// Remove what all members have agreed to garbage collect.
    Close(Completion),
}

/// Who is notified once a state is durable.
pub(crate) enum Completion {
    /// A coordinator on another node.
    Peer { to: NodeId, op: OpId },
    /// The proposer of a round, which may be this node.
    Vote { to: NodeId, op: OpId, vote: Vote },
    /// The replication of locally coordinated writes, and the actor that issued their dots.
    Own { replication: OpId, actor: ActorId },
    /// Hinted handoff, which counts the hints for each target.
    HintStored(Kept),
    /// A batch of an anti-entropy exchange. It `is_unlogged` if the sender's change log will be copied instead.
    AntiEntropy { id: OpId, is_unlogged: bool },
    /// A batch of states received during rebalancing.
    Transfer { intake: OpId },
    /// The coordinator of a tombstone GC round.
    Closed { coordinator: NodeId, round: OpId },
}

/// A key's queued jobs, in order.
#[derive(Default)]
pub(super) struct Jobs {
    /// The next job. It is stored inline because most keys never have a second.
    first: Option<Job>,
    behind: VecDeque<Job>,
}

impl Jobs {
    /// Appends a job. If that merges two peer states, returns the dots that have different values in them.
    pub(super) fn push(&mut self, job: Job) -> Vec<Dot> {
        let crowded = self.len() >= MERGE_THRESHOLD;
        match (job, self.behind.back_mut()) {
            (
                Job::Sync { state, completions, .. },
                Some(Job::Sync { state: before, record, completions: waiting }),
            ) if crowded => {
                *record = None;
                extend(waiting, completions);
                before.sync(&state)
            }
            (job, _) => {
                match self.first {
                    None => self.first = Some(job),
                    Some(_) => self.behind.push_back(job),
                }
                Vec::new()
            }
        }
    }

    /// Puts back a job that was started but has to wait.
    pub(super) fn push_front(&mut self, job: Job) {
        if let Some(second) = self.first.replace(job) {
            self.behind.push_front(second);
        }
    }

    pub(super) fn first(&self) -> Option<&Job> {
        self.first.as_ref()
    }

    pub(super) fn pop(&mut self) -> Option<Job> {
        std::mem::replace(&mut self.first, self.behind.pop_front())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.behind.len()
    }
}

/// Returns whether a peer's state with these completions stays out of the change log.
pub(super) fn is_unlogged(completions: &[Completion]) -> bool {
    matches!(completions, [Completion::AntiEntropy { is_unlogged: true, .. }])
}

/// Appends completions, and drops the oldest peer requests beyond the limit.
pub(super) fn extend(completions: &mut Vec<Completion>, more: Vec<Completion>) {
    if completions.is_empty() {
        *completions = more;
    } else {
        completions.extend(more);
    }
    let mut over = completions.len().saturating_sub(COMPLETIONS_MAX);
    if over > 0 {
        completions.retain(|completion| match completion {
            Completion::Peer { .. } | Completion::Vote { .. } if over > 0 => {
                over -= 1;
                false
            }
            _ => true,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::Millis;
    use crate::model::version::{Content, DotSet, Siblings, Stamp, Version};
    use bytes::Bytes;

    fn sync(counter: u64) -> Job {
        let mut siblings = Siblings::default();
        let stamp = Stamp { millis: Millis(1).0, logical: 0 };
        let version = Version {
            content: Content::Value(Bytes::from(counter.to_be_bytes().to_vec())),
            stamp,
            content_type: None,
            request: None,
            receipt: None,
            expires_at: None,
            created: Millis(0),
            ancestry: None,
            log: None,
        };
        siblings.write(&DotSet::new(), Dot { actor: ActorId(counter), counter: 1 }, 0, version);
        let completions = vec![Completion::Peer { to: NodeId(1), op: OpId(counter) }];
        Job::Sync { state: KeyState::Causal(siblings), record: Some(Record::default()), completions }
    }

    #[test]
    fn states_that_wait_side_by_side_are_joined_and_none_is_lost() {
        let mut jobs = Jobs::default();
        for counter in 1..=10_000 {
            assert!(jobs.push(sync(counter % 100 + 1)).is_empty());
        }
        assert_eq!(jobs.len(), MERGE_THRESHOLD);
        let mut seen = DotSet::new();
        let mut completed = 0;
        while let Some(job) = jobs.pop() {
            let Job::Sync { state, completions, .. } = job else { panic!("unexpected job type") };
            seen.join(&state.seen());
            completed += completions.len();
        }
        assert_eq!(seen.actors(), 100);
        assert_eq!(completed, MERGE_THRESHOLD - 1 + COMPLETIONS_MAX);
    }

    #[test]
    fn a_write_keeps_its_place_between_states() {
        let mut jobs = Jobs::default();
        (1..=20).for_each(|counter| assert!(jobs.push(sync(counter)).is_empty()));
        jobs.push(Job::Write(OpId(1)));
        (1..=20).for_each(|counter| assert!(jobs.push(sync(counter)).is_empty()));
        let order: Vec<bool> =
            std::iter::from_fn(|| jobs.pop()).map(|job| matches!(job, Job::Write(_))).collect();
        assert_eq!(order.iter().position(|is_write| *is_write), Some(MERGE_THRESHOLD));
        assert_eq!(order.len(), MERGE_THRESHOLD + 2);
    }

    #[test]
    fn the_oldest_peer_completions_are_dropped_and_local_ones_never() {
        let mut completions = vec![Completion::Own { replication: OpId(7), actor: ActorId(1) }];
        for op in 0..5_000 {
            extend(&mut completions, vec![Completion::Peer { to: NodeId(1), op: OpId(op) }]);
        }
        assert_eq!(completions.len(), COMPLETIONS_MAX);
        assert!(matches!(completions[0], Completion::Own { replication: OpId(7), .. }));
        assert!(matches!(completions.last(), Some(Completion::Peer { op: OpId(4_999), .. })));
    }
}
