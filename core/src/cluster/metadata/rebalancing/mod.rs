//! Membership changes: adding, removing, replacing and forgetting members.
//!
//! `members` handles the operator's requests, `previews` predicts their effect, and `rebalancer` advances a committed
//! change phase by phase. `copies` checks replication factors, and `lost` forgets members that were offline for too
//! long. This module changes only metadata; `services::transfer` moves the data.

mod copies;
pub(super) mod lost;
#[cfg(test)]
mod lost_test;
pub(super) mod members;
mod previews;
pub(super) mod rebalancer;
