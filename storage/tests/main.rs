//! The engine's tests as one binary: each module is one concern.

mod basics;
mod bulk;
mod cache;
mod compatibility;
mod corruption;
mod crash;
mod damage;
mod faults;
mod full_disk;
mod harness;
mod inspection;
mod model;
mod space;
