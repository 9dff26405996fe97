//! Tests of the server through its client and peer interfaces, with real nodes in this process, loopback
//! connections and real files. The cluster's guarantees under faults are tested by the simulator.

mod admin;
mod chunks;
mod cluster;
mod conflicts;
mod datacenters;
mod grpc_retries;
mod http;
mod kv;
mod lattices;
mod lifecycle;
mod limits;
mod links;
mod lists;
mod operations;
mod operators;
mod ops;
mod plugins;
mod readiness;
mod replicated_types;
mod rights;
mod second_process;
mod simulated;
mod stubs;
mod watch_deltas;
