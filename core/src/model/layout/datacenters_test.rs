//! Exhaustive checks that quorums survive a change of the replication factor, and the choice of voters.

use super::*;
use crate::base::ring::{N_MAX, RingNode};
use crate::model::catalog::scaled_quorum;

fn datacenter(name: &str) -> Datacenter {
    name.parse().unwrap()
}

#[test]
fn quorums_that_overlap_still_do_after_scaling_and_majorities_stay_majorities() {
    for (n, replicas) in (1..=N_MAX).flat_map(|n| (1..=N_MAX).map(move |replicas| (n, replicas))) {
        assert_eq!(scaled_quorum(n / 2 + 1, n, replicas), replicas / 2 + 1);
        for r in 1..=n {
            let scaled = [r, n + 1 - r].map(|count| scaled_quorum(count, n, replicas));
            assert!(scaled[0] + scaled[1] > replicas && scaled[0] <= replicas, "{r} of {n} to {replicas}");
            assert_eq!(scaled_quorum(r, n, n), r);
        }
    }
}

/// Returns the primaries of one datacenter before and after each change of up to three copies. Node ids begin at
/// `first`.
fn changes(first: u64) -> Vec<[Vec<NodeId>; 2]> {
    let counts = (0..=3)
        .flat_map(|stay| (0..=3 - stay).flat_map(move |go| (0..=3 - stay).map(move |come| (stay, go, come))));
    let ids = |range: std::ops::Range<u64>| range.map(|id| NodeId(first + id));
    counts
        .map(|(stay, go, come)| [ids(0..stay + go).collect(), ids(0..stay).chain(ids(5..5 + come)).collect()])
        .collect()
}

#[test]
fn a_write_on_a_majority_before_a_change_is_on_a_majority_after_it_in_each_datacenter_and_overall() {
    let layout = Layout::first(&[], TokenFunction::Nested);
    let datacenter_of = |node: NodeId| Some(datacenter(if node.0 < 10 { "eu" } else { "us" }));
    let is_majority = |holders: &[NodeId], of: &[NodeId]| {
        2 * of.iter().filter(|it| holders.contains(it)).count() > of.len()
    };
    for (eu, us) in
        changes(0).into_iter().flat_map(|eu| changes(10).into_iter().map(move |us| (eu.clone(), us)))
    {
        let [before, after] = [0, 1].map(|side| [&eu[side][..], &us[side]].concat());
        for chosen in (1..1u32 << before.len()).filter(|_| !after.is_empty()) {
            let acked: Vec<NodeId> =
                (0..).zip(&before).filter(|(bit, _)| chosen >> bit & 1 == 1).map(|it| *it.1).collect();
            let sent =
                acked.iter().flat_map(|source| layout.receivers(*source, (&before, &after), datacenter_of));
            let holders: Vec<NodeId> = sent.chain(acked.iter().copied()).collect();
            assert!(after.iter().any(|node| holders.contains(node)), "{acked:?} of {before:?} to {after:?}");
            for (before, after) in [(&before, &after), (&eu[0], &eu[1]), (&us[0], &us[1])] {
                let has_quorum = is_majority(&acked, before) || before.is_empty();
                assert!(
                    !has_quorum || after.is_empty() || is_majority(&holders, after),
                    "{acked:?} of {before:?} to {after:?}"
                );
            }
        }
    }
}

#[test]
fn voters_are_spread_over_datacenters_before_zones() {
    let member = |name: &&str| Member {
        name: (*name).to_owned(),
        ring: RingNode {
            datacenter: datacenter(&name[..2]),
            ..RingNode::new(NodeId::from_name(name), &name[2..3], 1.0, 1)
        },
    };
    let names = ["eua1", "eua2", "eub1", "euc1", "usa1", "usa2", "usb1", "zza1"];
    let layout = Layout::first(&names.iter().map(member).collect::<Vec<_>>(), TokenFunction::Nested);
    assert_eq!(layout.voters, ["eua1", "eub1", "usa1", "usb1", "zza1"].map(NodeId::from_name).into());
}
