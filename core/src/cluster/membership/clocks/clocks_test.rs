//! Tests of skewed clocks: who detects them, what is refused, and that no key is lost.

use super::*;
use crate::base::id::RequestId;
use crate::model::catalog::{Policy, Settings};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem};
use crate::protocol::admin::AdminRequest;
use crate::scenario::{Cluster, values};
use bytes::Bytes;

const HOUR_MS: i64 = 3_600_000;
/// Offsets that an operator might set in `node.clock_offset_ms`, by mistake or as an experiment.
const FAR_OFF_MS: [i64; 6] =
    [HOUR_MS, -HOUR_MS, 9_000_000_000_000_000, -1_790_000_000_000, i64::MAX, i64::MIN];

#[test]
fn a_clock_is_wrong_only_if_more_than_half_of_all_say_so() {
    // The others' leads, where known; this node's lead; the minimum by which it is ahead.
    let rows: [(&[Option<i128>], i128, i128); 11] = [
        (&[Some(0), Some(0)], 3_000, 3_000),
        (&[Some(0), Some(0)], -3_000, -3_000),
        (&[Some(0), Some(3_000)], 0, 0),
        (&[Some(0), Some(3_000)], 4_000, 1_000),
        (&[Some(0), Some(3_000)], 1_000, 0),
        (&[Some(0), None], 3_000, 0),
        (&[Some(0)], 3_000, 0),
        (&[], 3_000, 0),
        (&[Some(0), Some(0), Some(3_000)], 3_000, 0),
        (&[Some(0), Some(1), Some(2), Some(3_000)], 3_000, 2_998),
        (&[Some(0), Some(0), Some(0), None], 3_000, 3_000),
    ];
    for (others, own_ms, ahead_ms) in rows {
        let lead = |ms: &Option<i128>| ms.map_or(Lead::UNKNOWN, |ms| Lead { least_ms: ms, most_ms: ms });
        let leads: Vec<Lead> = others.iter().map(lead).chain([Lead::UNKNOWN]).collect();
        assert_eq!(Lead::median(&leads).surely_ahead_ms(own_ms), ahead_ms, "{others:?}, own {own_ms}");
    }
}

#[test]
fn answers_that_agree_make_a_clock_known_more_exactly_and_one_that_excludes_them_replaces_them() {
    // Wall clock, request time, answer time; the resulting interval.
    let rows: [(u64, u64, u64, (i128, i128)); 5] = [
        (5_000, 1_000, 1_100, (3_899, 4_001)),
        (5_110, 1_105, 1_111, (3_998, 4_002)),
        // A late answer to an earlier request.
        (9_000, 1_000, 1_200, (3_998, 4_002)),
        // It was set back by an hour.
        (1_000, 1_300, 1_302, (-303, -299)),
        (1_200, 1_500, 1_500, (-301, -299)),
    ];
    let mut known = None;
    for (wall, asked_ms, at_ms, (least_ms, most_ms)) in rows {
        ClockEstimate::update(&mut known, Millis(wall), asked_ms, at_ms);
        assert_eq!(known.unwrap().lead, Lead { least_ms, most_ms }, "{wall} at {at_ms}");
    }
    assert_eq!(known.unwrap().at(61_500).most_ms, -239, "clocks drift");
}

fn put(value: &'static str, ttl_ms: Option<u64>, id: u8) -> Operation {
    Operation::Put {
        value: Bytes::from_static(value.as_bytes()),
        content_type: None,
        basis: Basis::Blind,
        request_id: RequestId([id; 16]),
        ttl_ms,
        base: None,
        merge: Default::default(),
    }
}

fn is_refused(outcome: &Outcome, name: &str) -> bool {
    matches!(outcome, Outcome::Failed(Problem::ClockSkew { node, .. }) if node == name)
}

fn count(cluster: &Cluster, notice: fn(&Notice) -> bool) -> usize {
    cluster.notices.iter().filter(|told| notice(told)).count()
}

#[test]
fn a_node_that_is_off_takes_no_writes_that_a_clock_orders_or_ends_and_says_so_once() {
    for policy in [Policy::Lww, Policy::Siblings] {
        for far_ms in FAR_OFF_MS {
            let mut cluster = Cluster::new(3);
            cluster.keyspace("k", policy.clone());
            cluster.run_for(2_000);
            cluster.ahead_ms[2] = far_ms;
            cluster.run_for(2_000);
            let outcome = cluster.request(2, Level::Quorum, put("a", None, 1));
            assert_eq!(is_refused(&outcome, "n2"), policy == Policy::Lww, "{far_ms}: {outcome:?}");
            let outcome = cluster.request(2, Level::Quorum, put("b", Some(60_000), 2));
            assert!(is_refused(&outcome, "n2"), "{far_ms}: {outcome:?}");
            // The other nodes still accept writes, and the skewed node still reads.
            cluster.wrote(0, Level::All, "c", Basis::Blind);
            assert!(values(&cluster.get(2, Level::All)).contains(&"c".to_owned()));
            assert_eq!(count(&cluster, |told| matches!(told, Notice::ClockOff { .. })), 1);
            cluster.ahead_ms[2] = 0;
            cluster.wrote(2, Level::All, "d", Basis::Blind);
            cluster.run_for(2_000);
            assert_eq!(count(&cluster, |told| matches!(told, Notice::ClockOff { .. })), 1);
            assert_eq!(count(&cluster, |told| *told == Notice::ClockRight), 1);
        }
    }
}

#[test]
fn an_isolated_node_checks_its_clock_against_its_last_measurements() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Lww);
    cluster.run_for(1_000);
    cluster.isolate(1);
    cluster.run_for(20_000);
    cluster.wrote(1, Level::One, "right", Basis::Blind);
    cluster.ahead_ms[1] = HOUR_MS;
    assert!(is_refused(&cluster.put(1, Level::One, "wrong", Basis::Blind), "n1"));
}

#[test]
fn no_ttl_starts_between_two_clocks_that_differ() {
    for policy in [Policy::Lww, Policy::Siblings, Policy::Atomic] {
        for wrong in [0, 1] {
            let mut cluster = Cluster::new(3);
            cluster.keyspace("k", policy.clone());
            cluster.ahead_ms[wrong] = -HOUR_MS;
            cluster.run_for(2_000);
            // After their restart, n0 and n1 learn only each other's clocks.
            cluster.isolate(2);
            cluster.boot(0);
            cluster.boot(1);
            cluster.run_for(2_000);
            let outcome = cluster.request(0, Level::Quorum, put("early", Some(60_000), 1));
            let is_skew = matches!(outcome, Outcome::Failed(Problem::ClockSkew { .. }));
            assert!(is_skew, "{policy:?}, n{wrong} is wrong: {outcome:?}");
            cluster.wrote(0, Level::Quorum, "lasting", Basis::Blind);

            cluster.ahead_ms[wrong] = 0;
            cluster.run_for(2_000);
            let outcome = cluster.request(0, Level::Quorum, put("timed", Some(60_000), 2));
            assert!(matches!(outcome, Outcome::Wrote(_)), "{policy:?}, n{wrong} was wrong: {outcome:?}");
        }
    }
}

#[test]
fn no_restore_window_counts_from_a_slow_clock() {
    for wrong in [0, 1] {
        let mut cluster = Cluster::new(2);
        cluster.keyspace("k", Policy::Siblings);
        cluster.ahead_ms[wrong] = -HOUR_MS;
        cluster.run_for(2_000);
        let drop = AdminRequest::DropKeyspace { name: "k".into(), keep_ms: 60_000, force: false };
        cluster.admin_request(0, drop);
        cluster.ahead_ms[wrong] = 0;
        cluster.run_for(10_000);
        cluster.admin_request(0, AdminRequest::RestoreKeyspace { name: "k".into() });
        assert!(cluster.nodes[0].catalog().keyspaces.contains_key("k"), "n{wrong} was wrong");
    }
}

#[test]
fn two_members_start_a_ttl_only_while_their_clocks_agree() {
    for wrong_ms in [HOUR_MS, -HOUR_MS] {
        let mut cluster = Cluster::new(2);
        cluster.keyspace_with("k", Settings { n: 2, r: 2, w: 2, ..Settings::new(Policy::Siblings) });
        cluster.ahead_ms[0] = wrong_ms;
        cluster.run_for(2_000);
        for node in 0..2 {
            let outcome = cluster.request(node, Level::All, put("early", Some(10_000), 1));
            assert!(matches!(outcome, Outcome::Failed(Problem::ClockSkew { .. })), "{outcome:?}");
        }
        cluster.ahead_ms[0] = 0;
        cluster.run_for(2_000);
        assert!(matches!(cluster.request(1, Level::All, put("v", Some(10_000), 2)), Outcome::Wrote(_)));
        for (after_ms, expected) in [(9_000, &["v"][..]), (2_000, &[])] {
            cluster.run_for(after_ms);
            assert_eq!(values(&cluster.get(0, Level::All)), expected);
        }
    }
}

#[test]
fn every_member_knows_every_clock() {
    let mut cluster = Cluster::new(3);
    cluster.ahead_ms = vec![0, 300, HOUR_MS];
    cluster.run_for(3_000);
    let seen = |node: usize| -> Vec<i64> {
        let views = cluster.nodes[node].members(cluster.now);
        views.iter().map(|view| view.clock.expect("all are heard").ahead_ms).collect()
    };
    let near = |seen: Vec<i64>, right: [i64; 3]| seen.iter().zip(right).all(|(a, b)| a.abs_diff(b) <= 5);
    // A node's own offset is relative to the median.
    assert!(near(seen(0), [-300, 300, HOUR_MS]), "{:?}", seen(0));
    assert!(near(seen(2), [-HOUR_MS, -HOUR_MS + 300, HOUR_MS - 300]), "{:?}", seen(2));
}

#[test]
fn no_key_is_lost_to_a_clock_that_was_wrong() {
    for (members, reboots) in [(1, false), (1, true), (2, false), (3, true)] {
        for far_ms in FAR_OFF_MS {
            let mut cluster = Cluster::new(members);
            let all = members as u32;
            cluster.keyspace_with("k", Settings { n: all, r: all, w: all, ..Settings::new(Policy::Lww) });
            cluster.ahead_ms = vec![far_ms; members];
            let level = Level::All;
            cluster.run_for(2_000);
            let poison = cluster.wrote(0, level, "poison", Basis::Blind);
            cluster.ahead_ms = vec![0; members];
            if reboots {
                (0..members).for_each(|node| cluster.boot(node));
            }
            cluster.run_for(2_000);
            let node = members - 1;
            let case = format!("{members} members, {far_ms} ms, {reboots}");
            cluster.wrote(node, level, "blind", Basis::Blind);
            assert_eq!(values(&cluster.get(0, level)), ["blind"], "{case}");
            cluster.wrote(0, level, "seen", Basis::Context(poison.context));
            assert_eq!(values(&cluster.get(node, level)), ["seen"], "{case}");
            let delete = Operation::Delete { basis: Basis::Blind, request_id: RequestId([3; 16]) };
            assert!(matches!(cluster.request(node, level, delete), Outcome::Wrote(_)), "{case}");
            assert!(values(&cluster.get(0, level)).is_empty(), "{case}");
            // Timestamps of other keys were not dragged ahead.
            let now = cluster.wall(node);
            assert!(
                !cluster.nodes[node].membership.issue_stamp(now, Default::default()).is_far_ahead(now),
                "{case}"
            );
        }
    }
}

#[test]
fn what_expires_does_so_by_the_clocks_of_most() {
    for far_ms in FAR_OFF_MS {
        let mut cluster = Cluster::new(3);
        cluster.keyspace("k", Policy::Siblings);
        cluster.run_for(1_000);
        cluster.ahead_ms[1] = far_ms;
        assert!(matches!(cluster.request(0, Level::All, put("v", Some(10_000), 1)), Outcome::Wrote(_)));
        cluster.run_for(9_000);
        assert_eq!(values(&cluster.get(1, Level::All)), ["v"], "{far_ms}: not gone early");
        cluster.run_for(2_000);
        assert!(values(&cluster.get(1, Level::All)).is_empty(), "{far_ms}: and not back");
    }
}

#[test]
fn of_two_clocks_that_differ_the_slower_one_stamps() {
    for (off, far_ms) in [(0, HOUR_MS), (1, HOUR_MS), (1, 9_000_000_000_000_000)] {
        let mut cluster = Cluster::new(2);
        cluster.keyspace_with("k", Settings { n: 2, r: 2, w: 2, ..Settings::new(Policy::Siblings) });
        cluster.ahead_ms[off] = far_ms;
        cluster.run_for(2_000);
        let slower = cluster.now;
        for node in 0..2 {
            cluster.wrote(node, Level::All, "v", Basis::Blind);
            let stamp = cluster.get(node, Level::All).siblings.last().expect("it was written").stamp;
            assert!(
                stamp.millis.abs_diff(slower.0) <= SKEW_MS_MAX + 10,
                "n{node}, n{off} at {far_ms}: {stamp:?}"
            );
        }
    }
}
