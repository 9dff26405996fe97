//! What each call of `merganser.v1` does, however it has arrived.
//!
//! A service checks rights, converts a message to core's requests, and converts their outcomes to a reply or a
//! typed problem. It implements the trait that is generated from its `.proto` file, and sees no connection,
//! route or body. Keys, values and contexts are validated in core, so that single calls, batches, pipelines
//! and forwarded requests all get the same checks.
//!
//! Both transports call these services, so a call has the same rights, limits and errors over gRPC and HTTP. Traits and
//! message types of our own would repeat every method and field, so the services use tonic's `Request`, `Status` and
//! `Streaming` as plain types, and HTTP translates a `Status` to its own form.

pub(crate) mod all;
pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod conflicts;
pub(crate) mod doctor;
pub(crate) mod keyspaces;
pub(crate) mod kv;
pub(crate) mod messages;
pub(crate) mod monitoring;
pub(crate) mod operations;
mod plugin_config;
pub(crate) mod plugins;
pub(crate) mod principals;
pub(crate) mod request_ids;
pub(crate) mod rights;
pub(crate) mod shared;
pub(crate) mod sizes;
pub(crate) mod throttle;
pub(crate) mod timing;
