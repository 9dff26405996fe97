//! Changes to the catalog: keyspaces, plugins, users and cluster-wide settings.
//!
//! `operators` receives admin requests and replies once the members have applied the change. `change_request`
//! validates a request against the current catalog and computes the entries that `consensus` then proposes.

mod attaching;
#[cfg(test)]
mod attaching_test;
mod change_feeds;
pub(super) mod change_request;
mod cluster_settings;
#[cfg(test)]
mod cluster_settings_test;
mod conflict_logs;
pub(super) mod dropping;
#[cfg(test)]
mod dropping_test;
pub(super) mod inherited;
#[cfg(test)]
pub(super) mod keyspaces_test;
mod migration;
#[cfg(test)]
mod migration_test;
pub(super) mod operators;
pub(super) mod principals;
#[cfg(test)]
mod principals_test;
mod unaware_writers;
