//! The engine's integration tests, built as one binary with one module per topic.

mod basics;
mod bulk;
mod cache;
mod compaction;
mod compatibility;
mod corruption;
mod crash;
mod damage;
mod deltas;
mod faults;
mod full_disk;
mod harness;
mod inspection;
mod logs;
mod model;
mod space;
mod uncached;
