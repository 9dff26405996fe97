//! Scenario tests with two datacenters.

use merganser_core::model::request::{Level, Outcome};
use merganser_tests::properties::{Check, violated};
use merganser_tests::sim::script::Script;

const NEAR: [usize; 3] = [0, 1, 2];
const FAR: [usize; 3] = [3, 4, 5];

/// Replaces a disk during a network partition between the datacenters. Once it equals its local peers, one of them
/// stops, so that a local quorum needs the new disk.
fn replace_disk_in_partition() -> Check {
    let mut script = Script::begin(6, 1, |options| {
        (options.datacenters, options.wan_ms) = (2, 80);
    })?;
    assert_eq!(script.roles(0).0.len(), 6, "each datacenter has three copies");
    NEAR.iter().for_each(|node| script.partition(*node, &FAR));
    let [replaced, staying, stopped] = NEAR;
    let put = script.put(staying, 0, None)?;
    assert!(put.is_written(), "{:?}", put.outcome);
    script.lose_disk(replaced);
    script.start(replaced)?;
    script.run_for_ms(10_000)?;
    script.power_loss(stopped);
    script.run_for_ms(3_000)?;
    for node in [replaced, staying] {
        let got = script.get(node, 0, Level::LocalQuorum)?;
        if !matches!(&got.outcome, Outcome::Got(reply) if !reply.acks.is_sloppy()) {
            return violated("C41", format!("the replaced disk does not count: {:?}", got.outcome));
        }
        assert_eq!(got.values(), [put.value()]);
    }
    script.end()
}

#[test]
fn a_replaced_disk_counts_for_local_gets_once_it_equals_its_local_peers() {
    assert_eq!(replace_disk_in_partition(), Ok(()));
}
