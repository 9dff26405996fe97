//! Tests the counter, set and map with operations that are retried across a network partition.

mod cases;
mod node;
mod random;
