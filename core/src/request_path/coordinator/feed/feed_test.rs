//! Scenario tests of the change feed. The simulator covers random faults (`--profile feed`).

use crate::base::id::RequestId;
use crate::base::ring::Slot;
use crate::model::catalog::{Change, Policy, Settings};
use crate::model::chunk::DiskUse;
use crate::model::layout::{Edit, Phase};
use crate::model::plugin::PluginCall;
use crate::model::request::{
    BackupScope, Basis, Changes, ChangesReply, Level, Operation, Outcome, Presence, Problem, Request,
    ResetCause, Scan, Segment, Show, UnknownSlots,
};
use crate::model::storage_key;
use crate::protocol::admin::{AdminReply, AdminRequest, When};
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, MockReply, named, values};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

const DAY_MS: u64 = 86_400_000;

/// A consumer of keyspace `k`.
#[derive(Clone)]
struct Consumer {
    changes: Changes,
    values: BTreeMap<Bytes, Vec<String>>,
    /// The resets and the number of items since the last call of `follow`.
    resets: Vec<ResetCause>,
    items: usize,
}

impl Consumer {
    fn new() -> Consumer {
        let changes = Changes { limit: 16, ..Changes::default() };
        Consumer { changes, values: BTreeMap::new(), resets: Vec::new(), items: 0 }
    }

    /// Returns a consumer that has listed the keyspace.
    fn after_listing(cluster: &mut Cluster) -> Consumer {
        let mut consumer = Consumer::new();
        assert_eq!(consumer.follow(cluster, 0).0, [ResetCause::NoCursor]);
        consumer
    }

    fn request(&self) -> Request {
        Request::strict("k".into(), Bytes::new(), Level::Keyspace, Operation::Changes(self.changes.clone()))
    }

    fn next(&mut self, cluster: &mut Cluster, node: usize) -> Result<ChangesReply, Problem> {
        let reply = match cluster.call(node, self.request()) {
            Outcome::Changes(reply) => reply,
            Outcome::Failed(problem) => return Err(problem),
            other => panic!("{other:?}"),
        };
        if let Some(cause) = reply.reset {
            self.resets.push(cause);
            self.values.clear();
        }
        for item in &reply.items {
            match item.got.as_deref() {
                Some(Ok(got)) if got.presence == Presence::Found => {
                    self.values.insert(item.key.clone(), values(got))
                }
                _ => self.values.remove(&item.key),
            };
        }
        self.items += reply.items.len();
        self.changes.cursor = reply.cursor.clone();
        Ok(reply)
    }

    /// Catches up through a node. Returns the resets and the number of items.
    fn follow(&mut self, cluster: &mut Cluster, node: usize) -> (Vec<ResetCause>, usize) {
        while self.next(cluster, node).unwrap().more {}
        (std::mem::take(&mut self.resets), std::mem::take(&mut self.items))
    }
}

fn with_feed(nodes: usize, settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    let change_feed_ms = settings.change_feed_ms.or(Some(DAY_MS));
    cluster.keyspace_with("k", Settings { change_feed_ms, sloppy: false, ..settings });
    cluster.run_for(1_000);
    cluster
}

fn lww(nodes: usize) -> Cluster {
    with_feed(nodes, Settings::new(Policy::Lww))
}

fn write(cluster: &mut Cluster, node: usize, keys: Range<usize>) {
    for key in keys {
        cluster.key = key.to_string().into();
        cluster.wrote(node, Level::Keyspace, "v", Basis::Blind);
        cluster.advance(1);
    }
}

fn entries(cluster: &Cluster, node: usize) -> Vec<Bytes> {
    cluster.disks[node].keys().filter(|key| storage_key::parse_log_entry(key).is_some()).cloned().collect()
}

fn name(node: usize) -> String {
    format!("n{node}")
}

fn commit(cluster: &mut Cluster, via: usize, edits: Vec<Edit>) {
    let preview = match cluster.admin_request(via, AdminRequest::Preview(edits, When::Now)) {
        AdminReply::Preview(preview) => preview,
        other => panic!("{other:?}"),
    };
    let request = AdminRequest::Commit { edits: preview.edits, digest: preview.digest, when: When::Now };
    assert!(matches!(cluster.admin_request(via, request), AdminReply::Layout(_)));
}

fn wait(cluster: &mut Cluster, is_so: impl Fn(&Cluster) -> bool) {
    for _ in 0..4_000 {
        if is_so(cluster) {
            return;
        }
        cluster.advance(50);
    }
    panic!("the condition never holds");
}

fn wait_for_phase(cluster: &mut Cluster, node: usize, phase: Option<Phase>) {
    wait(cluster, |cluster| cluster.nodes[node].metadata().layout.phase() == phase);
}

/// Replaces a member by a move, and returns its successor.
fn replace(cluster: &mut Cluster, node: usize) -> usize {
    let joiner = cluster.invite(node);
    commit(cluster, joiner, vec![Edit::Replace(name(node), name(joiner))]);
    wait_for_phase(cluster, joiner, None);
    cluster.run_for(2_000);
    joiner
}

/// Wipes the disks of some members at once, and waits until they are rebuilt.
fn rebuild(cluster: &mut Cluster, nodes: &[usize]) {
    for &node in nodes {
        cluster.crash(node, true);
        cluster.disks[node].clear();
    }
    nodes.iter().for_each(|node| cluster.boot(*node));
    cluster.run_for(5_000);
    wait(cluster, |cluster| nodes.iter().all(|node| !cluster.nodes[*node].is_rebuilding()));
    cluster.run_for(2_000);
}

#[test]
fn a_listing_is_followed_by_each_change_once() {
    for policy in [Policy::Lww, Policy::Siblings, Policy::Atomic] {
        let mut cluster = with_feed(5, Settings::new(policy));
        write(&mut cluster, 0, 0..40);
        let mut consumer = Consumer::new();
        assert_eq!(consumer.follow(&mut cluster, 1), (vec![ResetCause::NoCursor], 40));
        write(&mut cluster, 0, 40..50);
        let basis = Basis::Context(cluster.get(0, Level::Keyspace).context);
        cluster.request(0, Level::Keyspace, Operation::Delete { basis, request_id: RequestId([7; 16]) });
        assert_eq!(consumer.follow(&mut cluster, 2), (vec![], 10));
        assert_eq!((consumer.follow(&mut cluster, 3).1, consumer.values.len()), (0, 49));
    }
}

#[test]
fn a_waiting_request_ends_soon_after_a_change() {
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    consumer.changes.wait_ms = 10_000;
    let ticket = cluster.send(1, consumer.request());
    cluster.run_for(3_000);
    assert!(!cluster.outcomes.contains_key(&ticket));
    write(&mut cluster, 0, 0..1);
    cluster.run_for(100);
    assert!(matches!(&cluster.outcomes[&ticket], Outcome::Changes(reply) if reply.items.len() == 1));
}

#[test]
fn another_keyspace_does_not_disturb_a_first_request() {
    let mut cluster = lww(3);
    cluster.holds = |_, message| matches!(message, Message::Log(..));
    let ticket = cluster.send(1, Consumer::new().request());
    cluster.keyspace("other", Policy::Lww);
    cluster.release();
    assert!(matches!(&cluster.outcomes[&ticket], Outcome::Changes(reply) if reply.listing_done));
}

#[test]
fn changes_cost_no_more_in_a_larger_keyspace() {
    let records_read = |keys| {
        let mut cluster = lww(3);
        write(&mut cluster, 0, 0..keys);
        let mut consumer = Consumer::after_listing(&mut cluster);
        write(&mut cluster, 0, 0..10);
        cluster.heads_read.clear();
        consumer.follow(&mut cluster, 0);
        cluster.heads_read.values().sum::<usize>()
    };
    assert_eq!([10, 500].map(records_read), [30; 2]);
}

#[test]
fn a_cursor_splits_into_segments() {
    let mut cluster = lww(4);
    let whole = Consumer::after_listing(&mut cluster);
    write(&mut cluster, 0, 0..60);
    let mut parts = [0, 1, 2].map(|index| Consumer {
        changes: Changes { segment: Segment { index, count: 3 }, ..whole.changes.clone() },
        ..Consumer::new()
    });
    assert_eq!(parts.iter_mut().map(|part| part.follow(&mut cluster, 1).1).sum::<usize>(), 60);
    parts[0].changes.segment = Segment::default();
    assert!(matches!(parts[0].next(&mut cluster, 1), Err(Problem::InvalidArgument { field: "segment", .. })));
}

#[test]
fn altered_and_foreign_cursors_are_refused() {
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.keyspace_with("other", Settings { change_feed_ms: Some(DAY_MS), ..Settings::new(Policy::Lww) });
    let outcome = cluster.call(0, Request { keyspace: "other".into(), ..consumer.request() });
    assert!(
        matches!(outcome, Outcome::Failed(Problem::InvalidArgument { field: "cursor", .. })),
        "{outcome:?}"
    );
    let cursor = consumer.changes.cursor.clone();
    // Between the id of the signing key and the signature.
    for at in 1..cursor.len() - 16 {
        let mut altered = cursor.to_vec();
        altered[at] ^= 1;
        for cursor in [altered.into(), cursor.slice(..at)] {
            consumer.changes.cursor = cursor;
            let result = consumer.next(&mut cluster, 0);
            assert!(matches!(result, Err(Problem::InvalidArgument { field: "cursor", .. })), "{result:?}");
        }
    }
}

#[test]
fn a_cursor_whose_key_is_gone_is_reset() {
    let mut cluster = lww(3);
    write(&mut cluster, 0, 0..5);
    let (copies, reset) = (cluster.copy_disks(), (vec![ResetCause::Unverifiable], 5));
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.admin_request(0, AdminRequest::RenewContextKey { forget_former: true });
    cluster.run_for(1_000);
    assert_eq!(consumer.follow(&mut cluster, 1), reset, "a forgotten key");
    cluster.restore_disks(&copies);
    assert_eq!(consumer.follow(&mut cluster, 1), reset, "a key that is newer than all");
    let mut with_other_signature = consumer.changes.cursor.to_vec();
    *with_other_signature.last_mut().unwrap() ^= 1;
    consumer.changes.cursor = with_other_signature.into();
    assert_eq!(consumer.follow(&mut cluster, 1), reset, "another cluster's key");
}

#[test]
fn a_restore_resets_only_cursors_from_the_undone_time() {
    for (nodes, is_snapshot) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut cluster = lww(nodes);
        let mut lagging = Consumer::after_listing(&mut cluster);
        write(&mut cluster, 0, 0..20);
        let mut earlier = Consumer::after_listing(&mut cluster);
        let copies = if is_snapshot { cluster.disks.clone() } else { cluster.copy_disks() };
        cluster.key = "0".into();
        cluster.wrote(0, Level::All, "lost", Basis::Blind);
        let mut current = earlier.clone();
        assert_eq!(current.follow(&mut cluster, 0), (vec![], 1));
        // This one gets the new value through an entry that the copies have.
        assert!(lagging.next(&mut cluster, 0).unwrap().more);
        assert_eq!(lagging.values[&cluster.key], ["lost"]);

        cluster.restore_disks(&copies);
        write(&mut cluster, 0, 20..30);
        // After another boot, the logs end beyond every cursor.
        cluster.copy_disks();
        assert_eq!(earlier.follow(&mut cluster, 0), (vec![], 10));
        for mut consumer in [current, lagging] {
            assert_eq!(consumer.follow(&mut cluster, 0).0, [ResetCause::Lost]);
            assert_eq!(consumer.values, earlier.values);
        }
    }
}

#[test]
fn a_restore_resets_a_cursor_that_saw_no_change() {
    let mut cluster = lww(1);
    let copies = cluster.copy_disks();
    cluster.copy_disks();
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.restore_disks(&copies);
    // These entries lie before the cursor, and the end of the log after it.
    write(&mut cluster, 0, 0..5);
    cluster.copy_disks();
    cluster.copy_disks();
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![ResetCause::Lost], 5));
}

#[test]
fn limits_are_checked() {
    let (mut cluster, good) = (lww(1), Consumer::new().changes);
    for changes in [
        Changes { limit: u32::MAX, ..good.clone() },
        Changes { wait_ms: u32::MAX, ..good.clone() },
        Changes { segment: Segment { index: 0, count: 65 }, ..good.clone() },
        Changes { segment: Segment { index: 2, count: 2 }, ..good.clone() },
        Changes { query: Some(Bytes::new()), ..good },
    ] {
        let result = Consumer { changes, ..Consumer::new() }.next(&mut cluster, 0);
        assert!(matches!(result, Err(Problem::InvalidArgument { .. })), "{result:?}");
    }
}

#[test]
fn a_truncation_resets_consumers() {
    let mut cluster = lww(3);
    write(&mut cluster, 0, 0..5);
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.admin_request(0, AdminRequest::TruncateKeyspace { name: "k".into(), force: false });
    cluster.run_for(5_000);
    assert_eq!(entries(&cluster, 0).len(), 0);
    assert_eq!(consumer.follow(&mut cluster, 1), (vec![ResetCause::OtherEpoch], 0));
}

#[test]
fn ending_a_feed_removes_its_logs_and_cursors() {
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    write(&mut cluster, 0, 0..5);
    cluster.crash(2, true);
    cluster.update(Change { change_feed_ms: Some(None), ..Change::default() });
    cluster.boot(2);
    cluster.run_for(8_000);
    write(&mut cluster, 0, 5..10);
    assert_eq!([0, 1, 2].map(|node| entries(&cluster, node).len()), [0; 3]);
    assert!(matches!(
        consumer.next(&mut cluster, 0),
        Err(Problem::InvalidArgument { field: "keyspace", .. })
    ));
    cluster.update(Change { change_feed_ms: Some(Some(DAY_MS)), ..Change::default() });
    assert_eq!(consumer.follow(&mut cluster, 1), (vec![ResetCause::OtherEpoch], 10));
}

#[test]
fn a_trim_resets_only_consumers_behind_it() {
    type Trim = fn(&mut Cluster);
    let by_age: Trim =
        |cluster| cluster.update(Change { change_feed_ms: Some(Some(1_000)), ..Change::default() });
    let by_size: Trim = |cluster| {
        cluster.nodes[1].set_disk_usage(DiskUse { stored_bytes: 1_000, keys: 0, available_bytes: 1_000 })
    };
    let by_setting: Trim = |cluster| {
        cluster.nodes[1].node_services.config.change_log_percent = 1;
        cluster.nodes[1].set_disk_usage(DiskUse { stored_bytes: 1_000, keys: 0, available_bytes: 29_000 })
    };
    let by_damage: Trim = |cluster| {
        let ranges = vec![(entries(cluster, 1)[3].clone(), entries(cluster, 1)[6].clone())];
        cluster.damage[1].clone_from(&ranges);
        cluster.queue.push_back((1, Event::Damaged { ranges }));
    };
    for trim in [by_age, by_size, by_setting, by_damage] {
        let mut cluster = lww(3);
        let mut behind = Consumer::after_listing(&mut cluster);
        write(&mut cluster, 0, 0..20);
        let mut current = Consumer::after_listing(&mut cluster);
        trim(&mut cluster);
        cluster.run_for(10_000);
        assert!(entries(&cluster, 1).len() < 15);
        assert_eq!(current.follow(&mut cluster, 0), (vec![], 0));
        cluster.boot(1);
        cluster.run_for(500);
        assert_eq!(behind.follow(&mut cluster, 0), (vec![ResetCause::Trimmed], 20));
    }
}

#[test]
fn replacing_every_node_neither_repeats_nor_loses_changes() {
    for by_move in [false, true] {
        let mut cluster = lww(4);
        write(&mut cluster, 0, 0..40);
        let mut asleep = Consumer::after_listing(&mut cluster);
        write(&mut cluster, 0, 40..50);
        let (mut awake, mut last) = (Consumer::after_listing(&mut cluster), 0);
        for node in 0..4 {
            match by_move {
                true => last = replace(&mut cluster, node),
                false => rebuild(&mut cluster, &[node]),
            }
            assert_eq!(awake.follow(&mut cluster, last), (vec![], 0), "{by_move} {node}");
        }
        assert_eq!(asleep.follow(&mut cluster, last), (vec![], 10), "{by_move}");
        assert_eq!(asleep.values, awake.values);
    }
}

#[test]
fn a_get_during_a_rebuild_repeats_no_change() {
    for coordinator in [0, 1] {
        let mut cluster = with_feed(3, Settings::new(Policy::Siblings));
        write(&mut cluster, 0, 0..1);
        let mut consumer = Consumer::after_listing(&mut cluster);
        // The rebuild has to wait, and the get has to use the empty replica.
        cluster.holds = |to, message| match message {
            Message::Tree(..) | Message::Pages(..) => true,
            Message::Read { .. } => to == 2,
            _ => false,
        };
        cluster.crash(1, true);
        cluster.disks[1].clear();
        cluster.boot(1);
        let Outcome::Got(got) = cluster.get_sloppy(coordinator, Level::Quorum) else { panic!("no value") };
        assert_eq!(values(&got), ["v"]);
        assert!(cluster.nodes[1].is_rebuilding());
        cluster.release();
        wait(&mut cluster, |cluster| !cluster.nodes[1].is_rebuilding());
        cluster.run_for(2_000);
        assert_eq!(values(&cluster.get(1, Level::One)), ["v"]);
        assert_eq!(consumer.follow(&mut cluster, 0), (vec![], 0), "{coordinator}");
    }
}

#[test]
fn a_join_of_copied_operands_repeats_no_change() {
    let mut cluster = with_feed(3, Settings::new(Policy::Lattice(named("join"))));
    cluster.plugin_override = |call| matches!(call, PluginCall::Merge { .. }).then_some(MockReply::Hang);
    for value in ["a", "b"] {
        cluster.wrote(0, Level::All, value, Basis::Unsaid);
    }
    // The replicas still wait for their joins, so the new disk gets both operands.
    cluster.plugin_override = |_| None;
    let mut consumer = Consumer::after_listing(&mut cluster);
    rebuild(&mut cluster, &[1]);
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![], 0));
}

#[test]
fn a_join_is_logged_once_a_rebuild_has_copied_its_keys() {
    let mut cluster = with_feed(3, Settings::new(Policy::Lattice(named("join"))));
    // The rebuild cannot copy the logs. A gap that it needs is appended before that, so no reset would follow.
    cluster.holds = |_, message| matches!(message, Message::Log(..));
    cluster.crash(1, true);
    cluster.disks[1].clear();
    cluster.boot(1);
    cluster.run_for(20_000);
    cluster.plugin_override = |call| matches!(call, PluginCall::Merge { .. }).then_some(MockReply::Hang);
    // Only this node has the operands, like the only replica of a key.
    cluster.isolate(1);
    for value in ["a", "b"] {
        cluster.wrote(1, Level::One, value, Basis::Unsaid);
    }
    let before = entries(&cluster, 1).len();
    cluster.plugin_override = |_| None;
    cluster.run_for(30_000);
    assert!(cluster.nodes[1].is_rebuilding());
    assert_eq!(entries(&cluster, 1).len(), before + 1);
}

#[test]
fn a_down_node_delays_no_change() {
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.crash(2, true);
    write(&mut cluster, 0, 0..5);
    assert_eq!(consumer.follow(&mut cluster, 1), (vec![], 5));
    cluster.crash(0, true);
    assert!(matches!(consumer.next(&mut cluster, 1), Err(Problem::NotEnoughReplicas { .. })));
}

#[test]
fn a_start_from_now_needs_only_a_majority() {
    // A node that has restarted does not know where the third log ended, so that log is delivered whole.
    for (restarts, repeats) in [(false, 0), (true, 20)] {
        let mut cluster = lww(3);
        write(&mut cluster, 0, 0..20);
        cluster.run_for(3_000);
        cluster.crash(2, true);
        if restarts {
            cluster.boot(0);
            cluster.run_for(1_000);
        }
        let mut consumer = Consumer::new();
        consumer.changes.from_now = true;
        assert_eq!(consumer.follow(&mut cluster, 0), (vec![ResetCause::NoCursor], 0));
        write(&mut cluster, 0, 20..25);
        assert_eq!(consumer.follow(&mut cluster, 1), (vec![], 5));
        cluster.boot(2);
        cluster.run_for(3_000);
        assert_eq!(consumer.follow(&mut cluster, 1).0, []);
        assert_eq!(consumer.values.len(), 5 + repeats);
    }
}

#[test]
fn a_start_from_now_misses_no_write_of_a_cut_off_node() {
    let mut cluster = lww(3);
    cluster.run_for(3_000);
    cluster.holds = |_, message| matches!(message, Message::Log(..) | Message::Replicate { .. });
    let mut consumer = Consumer::new();
    consumer.changes.from_now = true;
    assert!(matches!(consumer.next(&mut cluster, 0), Err(Problem::NotEnoughReplicas { .. })));
    cluster.release();
    cluster.isolate(2);
    consumer.follow(&mut cluster, 0);
    cluster.wrote(2, Level::One, "v", Basis::Blind);
    cluster.blocked_links.clear();
    cluster.run_for(2_000);
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![], 1));
}

#[test]
fn logs_in_different_orders_repeat_no_change() {
    const KEYS: usize = 900;
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    // Each node logs its own writes first, and those fill more than a page.
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    for key in 0..KEYS {
        cluster.key = key.to_string().into();
        cluster.wrote(key % 3, Level::One, "v", Basis::Blind);
    }
    cluster.release();
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![], KEYS));
    assert_eq!(consumer.values.len(), KEYS);
}

#[test]
fn a_slow_replica_repeats_no_change() {
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    cluster.wrote(0, Level::One, "v", Basis::Blind);
    let ticket = cluster.send(0, consumer.request());
    cluster.run_for(100);
    cluster.release();
    cluster.run_for(100);
    let Some(Outcome::Changes(reply)) = cluster.outcomes.remove(&ticket) else { panic!("no reply") };
    assert_eq!((reply.items.len(), reply.more), (1, false));
    consumer.changes.cursor = reply.cursor;
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![], 0));
}

#[test]
fn a_needless_hint_repeats_no_change() {
    let mut cluster = lww(3);
    let mut consumer = Consumer::after_listing(&mut cluster);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    cluster.wrote(0, Level::One, "v", Basis::Blind);
    wait(&mut cluster, |cluster| cluster.disks[0].keys().any(|key| storage_key::is_hint(key)));
    cluster.release();
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![], 1));
    let has_hints = |cluster: &Cluster| cluster.disks[0].keys().any(|key| storage_key::is_hint(key));
    assert!(has_hints(&cluster));
    wait(&mut cluster, |cluster| !has_hints(cluster));
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![], 0));
}

#[test]
fn a_full_node_keeps_a_reserve() {
    let mut cluster = lww(1);
    let mut consumer = Consumer::after_listing(&mut cluster);
    consumer.changes.wait_ms = 10_000;
    for (may_use_reserve, room) in [(false, super::REQUESTS_MAX), (true, super::REQUESTS_RESERVE)] {
        consumer.changes.may_use_reserve = may_use_reserve;
        for _ in 0..room {
            let ticket = cluster.send(0, consumer.request());
            assert!(!cluster.outcomes.contains_key(&ticket));
        }
        assert!(matches!(consumer.next(&mut cluster, 0), Err(Problem::Overloaded { .. })));
    }
}

#[test]
fn two_disks_lost_at_once_reset_consumers() {
    let mut cluster = lww(5);
    write(&mut cluster, 0, 0..20);
    let mut consumer = Consumer::after_listing(&mut cluster);
    rebuild(&mut cluster, &[3, 4]);
    assert_eq!(consumer.follow(&mut cluster, 0), (vec![ResetCause::Lost], 20));
}

/// Returns three nodes, of which only `holder` has stored a write. The others get no copies of anything.
fn with_lone_write(holder: usize) -> (Cluster, Consumer) {
    let mut cluster = lww(3);
    let consumer = Consumer::after_listing(&mut cluster);
    cluster.isolate(holder);
    cluster.wrote(holder, Level::One, "v", Basis::Blind);
    cluster.blocked_links.clear();
    (cluster, consumer)
}

#[test]
fn a_change_is_read_from_its_logger() {
    assert!((0..3).all(|holder| {
        let (mut cluster, mut consumer) = with_lone_write(holder);
        consumer.next(&mut cluster, (holder + 1) % 3).unwrap();
        consumer.values.len() == 1
    }));
}

/// Returns a cluster whose only member is being replaced, and the successor, which alone has stored a write.
fn with_write_on_successor() -> (Cluster, Consumer, usize) {
    let mut cluster = lww(1);
    write(&mut cluster, 0, 0..1);
    let consumer = Consumer::after_listing(&mut cluster);
    let successor = cluster.invite(0);
    cluster.holds = |_, message| matches!(message, Message::Transfer(..));
    commit(&mut cluster, 0, vec![Edit::Replace(name(0), name(successor))]);
    cluster.run_for(1_000);
    // This leaves what a write does whose batch fails on the primary.
    let before = cluster.disks[0].clone();
    write(&mut cluster, 0, 1..2);
    cluster.disks[0].retain(|key, _| before.contains_key(key));
    assert_eq!(entries(&cluster, successor).len(), 1);
    (cluster, consumer, successor)
}

#[test]
fn a_change_is_read_from_an_incoming_replica() {
    for is_down in [false, true] {
        let (mut cluster, mut consumer, successor) = with_write_on_successor();
        if is_down {
            write(&mut cluster, 0, 2..3);
            cluster.crash(successor, true);
        }
        assert_eq!(consumer.follow(&mut cluster, 0).0, []);
        assert_eq!(consumer.values.len(), 2, "{is_down}");
    }
}

#[test]
fn a_listing_reads_every_replica() {
    assert!((0..3).all(|holder| {
        let (mut cluster, mut consumer) = (with_lone_write(holder).0, Consumer::new());
        consumer.next(&mut cluster, (holder + 1) % 3).unwrap();
        consumer.values.len() == 1
    }));
}

#[test]
fn a_listing_reads_the_successor_of_an_only_replica() {
    let (mut cluster, ..) = with_write_on_successor();
    assert_eq!(Consumer::after_listing(&mut cluster).values.len(), 2);
}

#[test]
fn a_listing_waits_for_a_successor() {
    let (mut cluster, _, successor) = with_write_on_successor();
    let mut consumer = Consumer::new();
    consumer.changes.limit = 1;
    assert!(consumer.next(&mut cluster, 0).unwrap().more);
    cluster.link(0, successor, false);
    cluster.run();
    assert!(consumer.next(&mut cluster, 0).is_err());
    cluster.link(0, successor, true);
    cluster.run_for(1_000);
    consumer.follow(&mut cluster, 0);
    assert_eq!(consumer.values.len(), 2);
}

#[test]
fn a_listing_skips_a_lost_successor() {
    let mut cluster = lww(3);
    write(&mut cluster, 0, 0..1);
    let edits = Vec::from_iter((0..3).map(|node| Edit::Replace(name(node), name(cluster.invite(0)))));
    cluster.holds = |_, message| matches!(message, Message::Transfer(..));
    commit(&mut cluster, 0, edits);
    cluster.crash(5, true);
    cluster.run_for(20_000);
    commit(&mut cluster, 0, vec![Edit::Lose(name(5))]);
    // The other successors are a quorum, so the change is not aborted.
    assert_eq!(cluster.nodes[0].metadata().layout.phase(), Some(Phase::Copy));
    assert_eq!(Consumer::after_listing(&mut cluster).values.len(), 1);
}

#[test]
fn a_delivered_state_survives_a_lost_disk() {
    let (mut cluster, mut consumer) = with_lone_write(2);
    cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
    let ticket = cluster.send(2, consumer.request());
    cluster.run_for(500);
    let was_delivered = cluster.outcomes.contains_key(&ticket);
    rebuild(&mut cluster, &[2]);
    consumer.follow(&mut cluster, 0);
    assert!(!was_delivered && consumer.values.is_empty());
}

#[test]
fn a_repair_is_logged() {
    let (mut cluster, mut consumer) = with_lone_write(2);
    // Without its hints, only anti-entropy can spread the write.
    cluster.disks[2].retain(|key, _| !storage_key::is_hint(key));
    cluster.boot(2);
    let has_key =
        |cluster: &Cluster| cluster.disks[0].keys().any(|key| storage_key::parse_object(key).is_some());
    wait(&mut cluster, has_key);
    rebuild(&mut cluster, &[2]);
    consumer.follow(&mut cluster, 0);
    assert_eq!(consumer.values.len(), 1);
}

#[test]
fn a_copied_log_keeps_its_trim() {
    let mut cluster = with_feed(1, Settings { change_feed_ms: Some(1_000), ..Settings::new(Policy::Lww) });
    let mut consumer = Consumer::after_listing(&mut cluster);
    write(&mut cluster, 0, 0..5);
    cluster.run_for(8_000);
    cluster.update(Change { change_feed_ms: Some(Some(DAY_MS)), ..Change::default() });
    let successor = replace(&mut cluster, 0);
    consumer.follow(&mut cluster, successor);
    assert_eq!(consumer.values.len(), 5);
}

#[test]
fn a_supplier_that_is_lost_with_its_log_resets_consumers() {
    let mut cluster = lww(3);
    write(&mut cluster, 0, 0..20);
    let mut consumer = Consumer::after_listing(&mut cluster);
    let joiner = cluster.invite(0);
    commit(&mut cluster, 0, vec![Edit::Replace(name(2), name(joiner))]);
    wait_for_phase(&mut cluster, 0, Some(Phase::Join));
    cluster.crash(2, true);
    cluster.run_for(20_000);
    commit(&mut cluster, 0, vec![Edit::Lose(name(2))]);
    wait_for_phase(&mut cluster, 0, None);
    assert_eq!(consumer.follow(&mut cluster, 0).0, [ResetCause::Lost]);
}

#[test]
fn a_receiver_that_restarts_without_the_change_resets_nobody() {
    let mut cluster = lww(3);
    write(&mut cluster, 0, 0..20);
    let mut consumer = Consumer::after_listing(&mut cluster);
    let joiner = cluster.invite(0);
    let before = cluster.disks[joiner].clone();
    // The joiner cannot store the change, so it refuses the chunks.
    cluster.full.insert(joiner);
    cluster.holds = |_, message| matches!(message, Message::Transfer(..));
    commit(&mut cluster, 0, vec![Edit::Replace(name(2), name(joiner))]);
    cluster.run_for(1_000);
    cluster.chunk_keys_max = 0;
    cluster.full.clear();
    cluster.run_for(1_000);
    // This leaves what a crash does after every write but that of the metadata has succeeded.
    cluster.crash(joiner, true);
    for key in [storage_key::metadata(), storage_key::journal()] {
        cluster.disks[joiner].remove(&key);
        cluster.disks[joiner].extend(before.get(&key).map(|record| (key.clone(), record.clone())));
    }
    cluster.isolate(joiner);
    cluster.boot(joiner);
    cluster.run_for(1_000);
    cluster.blocked_links.clear();
    cluster.release();
    wait_for_phase(&mut cluster, 0, None);
    assert_eq!(consumer.follow(&mut cluster, 0).0, []);
}

/// Returns a backup's consumer that has its first cursor.
fn backup(cluster: &mut Cluster) -> Consumer {
    let mut backup = Consumer::new();
    backup.changes.backup = Some(BackupScope { slots: (Slot(0), Slot(u16::MAX)), is_local: false });
    assert_eq!(backup.follow(cluster, 0), (vec![ResetCause::NoCursor], 0));
    backup
}

#[test]
fn a_backup_gets_only_changed_keys() {
    let mut cluster = lww(4);
    write(&mut cluster, 0, 0..50);
    let mut backup = backup(&mut cluster);
    write(&mut cluster, 0, 40..80);
    let mut keys = std::collections::BTreeSet::new();
    for node in (0..4).cycle() {
        let reply = backup.next(&mut cluster, node).unwrap();
        assert_eq!(reply.reset, None);
        keys.extend(reply.items.into_iter().map(|item| item.key));
        if !reply.more {
            break;
        }
    }
    assert_eq!(Vec::from_iter(keys), Vec::from_iter((40..80).map(|key| Bytes::from(key.to_string()))));
    assert!(backup.next(&mut cluster, 1).unwrap().items.is_empty());
}

#[test]
fn a_backup_needs_the_same_logs() {
    let mut cluster = lww(3);
    let mut backup = backup(&mut cluster);
    cluster.crash(2, true);
    cluster.run_for(5_000);
    let reply = backup.clone().next(&mut cluster, 0).unwrap();
    assert_eq!(reply.reset, Some(ResetCause::Unavailable));
    assert_eq!(reply.unknown, [UnknownSlots { first: Slot(0), last: Slot(u16::MAX), is_unavailable: true }]);
    cluster.boot(2);
    cluster.run_for(5_000);
    assert_eq!(backup.follow(&mut cluster, 0).0, [ResetCause::OtherLogs]);
    assert!(backup.follow(&mut cluster, 1).0.is_empty());
    backup.changes.cursor.truncate(40);
    assert_eq!(backup.follow(&mut cluster, 0).0, [ResetCause::OtherLogs]);
    replace(&mut cluster, 2);
    assert_eq!(backup.follow(&mut cluster, 0).0, [ResetCause::OtherLogs]);
}

#[test]
fn a_backup_lists_only_one_nodes_slots() {
    let mut cluster = lww(8);
    let mut backup = backup(&mut cluster);
    write(&mut cluster, 0, 0..40);
    let logged_by_node = entries(&cluster, 2).len();
    backup.changes.limit = 100;
    cluster.crash(2, true);
    cluster.run_for(5_000);
    let reply = backup.next(&mut cluster, 0).unwrap();
    assert_eq!(reply.items.len(), 40);
    let mut unknown = reply.unknown;
    assert!(unknown.iter().all(|slots| slots.is_unavailable));
    assert_eq!(backup.next(&mut cluster, 1).unwrap().unknown, unknown);

    let mut listed = 0;
    for slots in &mut unknown {
        let scan = Scan {
            slots: Some((slots.first, slots.last)),
            limit: 100,
            show: Show::Digests,
            ..Scan::default()
        };
        let request = Request::strict("k".into(), Bytes::new(), Level::Quorum, Operation::Scan(scan));
        let Outcome::Scanned(page) = cluster.call(0, request) else { panic!("no page") };
        assert_eq!(page.next, None);
        listed += page.states.len();
        slots.is_unavailable = false;
    }
    println!("with 1 of 8 nodes down, {listed} of 40 keys are listed");
    assert_eq!(listed, logged_by_node);
    assert!((1..30).contains(&listed));

    cluster.boot(2);
    cluster.run_for(5_000);
    assert_eq!(backup.next(&mut cluster, 0).unwrap().unknown, unknown);
    assert!(backup.next(&mut cluster, 0).unwrap().unknown.is_empty());
}

#[test]
fn a_backup_notices_a_trim() {
    let mut cluster = with_feed(3, Settings { change_feed_ms: Some(1_000), ..Settings::new(Policy::Lww) });
    let mut backup = backup(&mut cluster);
    write(&mut cluster, 0, 0..3);
    wait(&mut cluster, |cluster| entries(cluster, 0).is_empty());
    assert_eq!(backup.follow(&mut cluster, 0).0, [ResetCause::Trimmed]);
    assert!(backup.follow(&mut cluster, 0).0.is_empty());
}

#[test]
fn a_backup_notices_an_undone_write() {
    let mut cluster = lww(3);
    let mut backup = backup(&mut cluster);
    // These copies have every entry up to the cursor, but not the write, which the backup may have read.
    let copies = cluster.disks.clone();
    write(&mut cluster, 0, 0..1);
    cluster.restore_disks(&copies);
    cluster.run_for(5_000);
    assert_eq!(backup.follow(&mut cluster, 0).0, [ResetCause::OtherLogs]);
}

#[test]
fn a_backup_notices_a_pause_of_the_feed() {
    let mut cluster = lww(3);
    let backup = backup(&mut cluster);
    for (change_feed_ms, cause) in [(None, ResetCause::NoFeed), (Some(DAY_MS), ResetCause::OtherLogs)] {
        cluster.update(Change { change_feed_ms: Some(change_feed_ms), ..Change::default() });
        cluster.run_for(1_000);
        assert_eq!(backup.clone().follow(&mut cluster, 0).0, [cause]);
    }
}
