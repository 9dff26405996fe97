//! The server as its clients and peers meet it: real nodes in this process, on loopback, with
//! real files. What the cluster promises under faults is the simulator's business, not this one's.

mod admin;
mod chunks;
mod cluster;
mod kv;
mod lifecycle;
mod limits;
mod links;
mod operations;
mod operators;
mod ops;
mod plugins;
mod readiness;
mod rights;
mod second_process;
mod simulated;
mod stubs;
