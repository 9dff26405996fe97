//! Tests of the HTTP API. Their client checks every response against the node's OpenAPI document.

mod access;
mod admin;
mod browser;
mod changes;
mod client;
mod conditions;
mod conflicts;
mod datacenters;
mod documents;
mod fairness;
mod keys;
mod keyspace_merges;
mod limits;
mod nginx;
mod openapi;
mod request_ids;
mod watch;
