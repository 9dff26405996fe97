//! C43, acknowledged writes survive network partitions between datacenters:
//!
//! - When a write is acknowledged, each datacenter holds as many durable copies as the level promises there.
//! - No disk is given up because of such a partition.
//!
//! C1 checks that the writes are still there at the end.

use super::{Check, violated};
use merganser_core::base::id::Dot;
use merganser_core::base::ring::Datacenter;

/// Checks that `held` nodes of a datacenter are enough for a write that `needed` copies there.
pub fn on_ack(dot: Dot, datacenter: Datacenter, needed: usize, held: usize) -> Check {
    match held < needed {
        true => violated("C43", format!("{dot} needed {needed} copies in {datacenter}, but has {held}")),
        false => Ok(()),
    }
}

/// Reports that a disk was given up in a run whose only faults are network partitions between datacenters.
pub fn on_forgotten(name: &str) -> Check {
    violated("C43", format!("the disk of {name} is given up, although its datacenter was only partitioned"))
}
