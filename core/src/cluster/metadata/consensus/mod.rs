//! Consensus on the cluster metadata: single-decree Paxos, run once for each version.
//!
//! `proposer` carries change requests to the voters, `acceptor` votes and makes each vote durable before it
//! replies, and `learner` spreads chosen versions to all members. `voters` maintains the set of voting disks.
//! The rules of Paxos are pure functions in `model::layout::paxos`, so that a model checker can explore them.
//!
//! A change takes three syncs in a row. A node obeys a chosen version at once, but votes on it only after storing it.

pub(super) mod acceptor;
#[cfg(test)]
mod consensus_test;
pub(super) mod learner;
pub(super) mod proposer;
pub(super) mod voters;
