use crate::base::id::RequestId;
use crate::base::key;
use crate::cluster::conflict::{Answer, EntryId, INDEX, LogEntry};
use crate::model::catalog::{
    Change, DeleteSemantics, KeyspaceEntry, Policy, Settings, WRITE_BACK_DELAY_MS_DEFAULT,
};
use crate::model::plugin::PluginCall;
use crate::model::request::*;
use crate::model::version::Deletion;
use crate::protocol::admin::{AdminReply, AdminRequest};
use crate::protocol::event::{Event, Notice};
use crate::protocol::message::Message;
use crate::scenario::{self, Cluster, MockReply, UNION, named, values};
use bytes::Bytes;

fn logged(policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.keyspace_with(
        "k",
        Settings { conflict_log_ms: Some(3_600_000), ancestors: 4, ..Settings::new(policy) },
    );
    cluster
}

fn union() -> Policy {
    Policy::Resolver(named("union"))
}

fn conflict(cluster: &mut Cluster, key: &str, values: [&str; 2]) {
    cluster.key = Bytes::copy_from_slice(key.as_bytes());
    for value in values {
        cluster.wrote(0, Level::All, value, Basis::Blind);
    }
}

fn scan(cluster: &mut Cluster, keyspace: String, partition: &'static [u8], show: Show) -> ScanReply {
    let scan = Operation::Scan(Scan { show, limit: SCAN_KEYS_MAX, ..Scan::default() });
    match cluster.call(0, Request::strict(keyspace, partition.into(), Level::Quorum, scan)) {
        Outcome::Scanned(reply) => reply,
        other => panic!("{other:?}"),
    }
}

fn open(cluster: &mut Cluster) -> Vec<Bytes> {
    scan(cluster, "k".into(), b"", Show::Conflicts).conflicts.into_iter().map(|it| it.key).collect()
}

fn row(cluster: &mut Cluster, key: Bytes) -> Bytes {
    let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    match cluster.call(0, Request::strict(KeyspaceEntry::log_name("k"), key, Level::Quorum, get)) {
        Outcome::Got(reply) => reply.siblings[0].content.clone().unwrap(),
        other => panic!("{other:?}"),
    }
}

fn log(cluster: &mut Cluster) -> Vec<LogEntry> {
    let index = scan(cluster, KeyspaceEntry::log_name("k"), INDEX, Show::Keys).items();
    let entry = |item: Item| {
        let (id, key) = (EntryId::of_sort_key(key::parts(&item.key).1).unwrap(), row(cluster, item.key));
        let count = LogEntry::part_count(&row(cluster, id.part_key(&key, 0))).unwrap();
        LogEntry::decode(id, &Vec::from_iter((0..count).map(|part| row(cluster, id.part_key(&key, part)))))
            .unwrap()
    };
    index.into_iter().map(entry).collect()
}

#[test]
fn a_listing_reads_only_slots_with_conflicts_and_ignores_equal_siblings() {
    let mut cluster = logged(Policy::Siblings);
    for n in 0..500 {
        cluster.key = n.to_string().into();
        cluster.wrote(0, Level::All, "v", Basis::Blind);
    }
    conflict(&mut cluster, "equal", ["a", "a"]);
    conflict(&mut cluster, "different", ["a", "b"]);
    cluster.heads_read.clear();
    assert_eq!(open(&mut cluster), ["different"]);
    assert!(cluster.heads_read.values().sum::<usize>() < 10, "{:?}", cluster.heads_read);
}

#[test]
fn a_conflict_that_only_a_lagging_replica_holds_is_explained_but_not_listed() {
    let mut cluster = logged(Policy::Siblings);
    conflict(&mut cluster, "key", ["a", "b"]);
    let context = cluster.get(1, Level::All).context;
    cluster.isolate(0);
    cluster.wrote(1, Level::Quorum, "c", Basis::Context(context));
    cluster.blocked_links.clear();
    for _ in 0..2 {
        let Outcome::Inspected(found) = cluster.request(2, Level::One, Operation::Inspect) else {
            panic!("not inspected")
        };
        let mut versions = Vec::from_iter(
            found
                .copies
                .iter()
                .map(|(node, copy)| (cluster.index(*node), copy.as_ref().unwrap().versions().0)),
        );
        versions.sort_unstable();
        assert_eq!((versions, found.joined.versions().0), (vec![(0, 2), (1, 1), (2, 1)], 1));
    }
    assert_eq!(open(&mut cluster), [""; 0]);
}

#[test]
fn attaching_a_resolver_settles_and_logs_conflicts_that_nobody_reads() {
    let mut cluster = logged(Policy::Siblings);
    (0..300).for_each(|n| conflict(&mut cluster, &n.to_string(), ["a", "b"]));
    cluster.plugin_works = false;
    cluster.update(Change { policy: Some(union()), ..Change::default() });
    (0..1_000).for_each(|_| cluster.advance(10));
    assert_eq!((open(&mut cluster).len(), log(&mut cluster).len()), (300, 0));
    cluster.plugin_works = true;
    (0..4_000).for_each(|_| cluster.advance(10));
    assert_eq!((open(&mut cluster).len(), log(&mut cluster).len()), (0, 300));
}

#[test]
fn a_read_during_a_failing_write_back_counts_a_miss() {
    let mut cluster = logged(union());
    conflict(&mut cluster, "key", ["a", "b"]);
    cluster.hung_disks.extend(0..3);
    cluster.get(0, Level::All);
    let count = |cluster: &Cluster, metric: &str| -> f64 {
        let metrics = cluster.nodes.iter().flat_map(|node| node.status(cluster.now).metrics);
        metrics.filter(|(name, ..)| *name == metric).map(|(.., count)| count).sum()
    };
    cluster.run_for(u64::from(WRITE_BACK_DELAY_MS_DEFAULT) + 500);
    let before = count(&cluster, "conflict_log_misses");
    for node in 0..3 {
        assert_eq!(values(&cluster.get(node, Level::All)), ["a b"]);
    }
    cluster.run_for(10_000);
    assert!(count(&cluster, "write_backs_postponed") > 0.0);
    assert_eq!(count(&cluster, "conflict_log_misses") - before, 3.0);
}

#[test]
fn an_entry_of_several_parts_appears_once_however_often_it_is_computed() {
    let mut cluster = logged(union());
    let (a, b) = ("a".repeat(500_000), "b".repeat(500_000));
    conflict(&mut cluster, &"k".repeat(KEY_BYTES_MAX), [&a, &b]);
    (0..3).for_each(|node| drop(cluster.get(node, Level::Quorum)));
    let shown = log(&mut cluster);
    cluster.run_for(6_000);
    assert!(open(&mut cluster).is_empty() && log(&mut cluster) == shown);
    let [LogEntry { conflict, plugin: Some(UNION), answer: Answer::Value { value, .. }, .. }] = &shown[..]
    else {
        panic!("{} entries", shown.len())
    };
    assert!(
        *value == format!("{a} {b}")
            && conflict.inputs.iter().map(|it| it.content.clone().unwrap()).eq([a, b])
    );
}

#[test]
fn a_value_that_a_delete_hides_is_logged_without_a_plugin() {
    let mut cluster = logged(Policy::Siblings);
    cluster.update(Change { delete_semantics: Some(DeleteSemantics::DeleteWins), ..Change::default() });
    let basis = Basis::Context(cluster.wrote(0, Level::All, "old", Basis::Blind).context);
    cluster.wrote(0, Level::All, "new", basis.clone());
    cluster.request(0, Level::All, Operation::Delete { basis, request_id: RequestId([9; 16]) });
    assert!(values(&cluster.get(0, Level::Quorum)).is_empty());
    let [LogEntry { conflict, plugin: None, answer: Answer::Deleted, .. }] = &log(&mut cluster)[..] else {
        panic!("not logged")
    };
    assert_eq!(conflict.inputs[0].content.as_deref(), Some(&b"new"[..]));
}

#[test]
fn a_log_is_hidden_and_lasts_no_longer_than_the_keys_of_its_keyspace() {
    let (mut cluster, name) = (logged(union()), || "k".to_owned());
    conflict(&mut cluster, "key", ["a", "b"]);
    cluster.get(0, Level::Quorum);
    assert!(
        matches!(cluster.admin_request(0, AdminRequest::ListKeyspaces), AdminReply::Keyspaces(all) if all.len() == 1)
    );
    let drop_log =
        AdminRequest::DropKeyspace { name: KeyspaceEntry::log_name("k"), keep_ms: 0, force: false };
    assert!(matches!(cluster.admin_request(0, drop_log), AdminReply::Failed(_)));
    cluster.admin_request(0, AdminRequest::DropKeyspace { name: name(), keep_ms: 60_000, force: false });
    cluster.admin_request(0, AdminRequest::RestoreKeyspace { name: name() });
    assert_eq!(log(&mut cluster).len(), 1);
    cluster.admin_request(0, AdminRequest::TruncateKeyspace { name: name(), force: false });
    assert_eq!(log(&mut cluster).len(), 0);
    cluster.admin_request(0, AdminRequest::DropKeyspace { name: name(), keep_ms: 1_000, force: false });
    cluster.run_for(5_000);
    assert!(cluster.nodes.iter().all(|node| node.metadata_service.all().count() == 0));
}

#[test]
fn a_rollback_restores_the_policy_with_its_configuration() {
    let mut cluster = logged(Policy::Siblings);
    let rollback = Change { rollback: true, ..Change::default() };
    let refused =
        AdminRequest::UpdateKeyspace { name: "k".into(), change: rollback.clone(), if_revision: None };
    assert!(matches!(cluster.admin_request(0, refused.clone()), AdminReply::Failed(_)));
    cluster.update(Change {
        policy: Some(union()),
        plugin_config: Some("rules".into()),
        ..Change::default()
    });
    cluster.update(Change { r: Some(1), ..Change::default() });
    cluster.update(rollback.clone());
    // A second rollback must not bring back what the first removed.
    assert!(matches!(cluster.admin_request(0, refused), AdminReply::Failed(_)));
    let entry = cluster.nodes[1].catalog().keyspaces["k"].clone();
    assert_eq!(
        (entry.settings.policy, entry.settings.plugin_config, entry.epoch),
        (Policy::Siblings, "".into(), 3)
    );
}

#[test]
fn a_delayed_write_back_does_not_undo_a_delete_a_put_or_a_change_of_policy() {
    for (change, expected) in
        [("none", &["a b"][..]), ("delete", &[]), ("put", &["c"]), ("policy", &["a", "b"])]
    {
        let mut cluster = logged(union());
        conflict(&mut cluster, "key", ["a", "b"]);
        let raw = |cluster: &mut Cluster| match cluster.request(
            0,
            Level::All,
            Operation::Get { want: Want::Siblings, at_least: Vec::new() },
        ) {
            Outcome::Got(reply) => reply,
            other => panic!("{other:?}"),
        };
        let basis = Basis::Context(raw(&mut cluster).context);
        cluster.plugin_override =
            |call| matches!(call, PluginCall::Resolve { .. }).then_some(MockReply::Hang);
        assert!((0..200).any(|_| {
            cluster.advance(50);
            !cluster.unanswered.is_empty()
        }));
        match change {
            "delete" => drop(cluster.request(
                0,
                Level::All,
                Operation::Delete { basis, request_id: RequestId([9; 16]) },
            )),
            "put" => drop(cluster.wrote(0, Level::All, "c", basis)),
            "policy" => cluster.update(Change { policy: Some(Policy::Siblings), ..Change::default() }),
            _ => {}
        }
        let (node, ticket, call) = cluster.unanswered.remove(0);
        cluster.queue.push_back((node, Event::PluginDone { ticket, answer: scenario::union(call) }));
        cluster.run();
        let stored = Vec::from_iter(raw(&mut cluster).siblings.into_iter().filter_map(|it| it.content));
        assert_eq!(stored, expected, "{change}");
    }
}

#[test]
fn edits_stay_siblings_until_their_merge_is_logged() {
    // The mock plugin does not report, so each of its merges may discard something.
    let mut cluster = logged(Policy::Resolver(named("three-way")));
    cluster.update(Change { merge_at_write: Some(true), ..Change::default() });
    let base = cluster.wrote(0, Level::All, "a", Basis::Blind).context;
    cluster.wrote(0, Level::All, "a b", Basis::Context(base.clone()));
    cluster.holds = |_, message| matches!(message, Message::Replicate { key, .. } if key != "key");
    let put = |cluster: &mut Cluster, value: &'static str, context| {
        let put = Operation::Put {
            value: value.into(),
            content_type: None,
            basis: Basis::Context(context),
            request_id: RequestId([value.len() as u8; 16]),
            ttl_ms: None,
            base: None,
            merge: MergeOptions::default(),
        };
        let ticket = cluster.send(0, Request::strict("k".into(), "key".into(), Level::All, put));
        // Time for the log to fail, and for attempts at a write-back.
        cluster.run_for(15_000);
        cluster.outcomes.remove(&ticket).unwrap()
    };
    let stale = put(&mut cluster, "a c", base);
    assert!(matches!(stale, Outcome::Wrote(WriteReply { siblings: 2, merge: None, .. })), "{stale:?}");
    let get = Operation::Get { want: Want::Resolved, at_least: Vec::new() };
    let request = Request::strict("k".into(), "key".into(), Level::All, get);
    // The second get must not rely on the entry that the first is still writing.
    let tickets = [cluster.send(0, request.clone()), cluster.send(0, request)];
    cluster.run_for(15_000);
    for ticket in tickets {
        let Some(Outcome::Got(reply)) = cluster.outcomes.remove(&ticket) else { panic!("the get fails") };
        assert_eq!(values(&reply), ["a b", "a c"]);
    }
    assert_eq!(open(&mut cluster), ["key"]);

    cluster.release();
    let joined = cluster.get(0, Level::All);
    assert_eq!(values(&joined), ["a b c"]);
    // That get has logged the join, so its reader's put does not depend on the log.
    cluster.holds = |_, message| matches!(message, Message::Replicate { key, .. } if key != "key");
    assert!(matches!(put(&mut cluster, "a b c d", joined.context), Outcome::Wrote(_)));
    assert_eq!(open(&mut cluster), [""; 0]);
    assert_eq!(values(&cluster.get(0, Level::All)), ["a b c d"]);
    assert!(cluster.nodes.iter().any(|node| node.node_services.counters.resolutions_logged > 0));
}

#[test]
fn an_entry_expires_with_the_last_of_its_inputs() {
    for merge_at_write in [false, true] {
        let mut cluster = logged(Policy::Resolver(named("three-way")));
        let (merge_at_write, ttl_ms) = (Some(merge_at_write), Some(Some(10_000)));
        cluster.update(Change { merge_at_write, ttl_ms, ..Change::default() });
        let base = Basis::Context(cluster.wrote(0, Level::All, "a", Basis::Blind).context);
        cluster.wrote(0, Level::All, "a b", base.clone());
        cluster.run_for(3_000);
        cluster.wrote(0, Level::All, "a c", base);
        cluster.get(0, Level::All);
        cluster.run_for(9_000);
        assert_eq!(log(&mut cluster).len(), 1);
        cluster.run_for(2_000);
        assert_eq!(log(&mut cluster).len(), 0);
    }
}

/// Deletes the key, and returns what its coordinator reports.
fn delete(cluster: &mut Cluster, context: Bytes, id: u8) -> Option<Box<Deletion>> {
    let (basis, request_id) = (Basis::Context(context), RequestId([id; 16]));
    cluster.request(0, Level::One, Operation::Delete { basis, request_id });
    std::mem::take(&mut cluster.notices).into_iter().find_map(|notice| match notice {
        Notice::Deleted { deletion, .. } => Some(deletion),
        _ => None,
    })
}

/// Returns how many entries of the log this delete leaves.
fn kept(cluster: &mut Cluster, deletion: &Deletion) -> usize {
    let Outcome::Inspected(found) = cluster.request(0, Level::One, Operation::Inspect) else {
        panic!("not inspected")
    };
    log(cluster).iter().filter(|entry| !entry.ends_with(deletion, &found.joined)).count()
}

#[test]
fn a_delete_ends_the_entry_of_a_merged_put_unless_its_result_survives() {
    for is_cut_off in [false, true] {
        let mut cluster = logged(Policy::Resolver(named("three-way")));
        cluster.update(Change { merge_at_write: Some(true), ..Change::default() });
        let base = Basis::Context(cluster.wrote(0, Level::All, "a", Basis::Blind).context);
        cluster.wrote(0, Level::All, "a b", base.clone());
        if is_cut_off {
            cluster.isolate(0);
            (1..3).for_each(|other| cluster.link(0, other, false));
            cluster.run();
        }
        assert!(cluster.wrote(1, Level::Quorum, "a c", base).merge.unwrap().log_entry.is_some());
        cluster.advance(10);
        let context = cluster.get(0, Level::One).context;
        let deletion = delete(&mut cluster, context, 9).unwrap();
        cluster.blocked_links.clear();
        (1..3).for_each(|other| cluster.link(0, other, true));
        cluster.run_for(1_000);
        assert_eq!(kept(&mut cluster, &deletion), usize::from(is_cut_off));
    }
}

#[test]
fn a_delete_ends_only_the_entries_that_it_has_seen() {
    let mut cluster = logged(union());
    let first = cluster.wrote(0, Level::All, "a", Basis::Blind).context;
    cluster.wrote(0, Level::All, "b", Basis::Blind);
    cluster.get(0, Level::All);
    assert_eq!(delete(&mut cluster, first, 8), None, "b survives");
    let context = cluster.get(0, Level::All).context;
    let deletion = delete(&mut cluster, context.clone(), 9).unwrap();
    assert_eq!((log(&mut cluster).len(), kept(&mut cluster, &deletion)), (2, 0));

    conflict(&mut cluster, "key", ["c", "d"]);
    cluster.get(0, Level::All);
    assert_eq!(kept(&mut cluster, &deletion), 1);
    assert_eq!(delete(&mut cluster, context, 9), None, "a retry deletes nothing");
}
