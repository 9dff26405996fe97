use super::subscriptions::{BACKLOG_MAX, SUBSCRIPTIONS_MAX, Subscriptions, Watched};
use crate::base::id::{ClientTicket, Millis, OpId, RequestId};
use crate::base::key::{self, SortRange};
use crate::base::maintenance::Order;
use crate::model::catalog::{Change, Policy};
use crate::model::request::*;
use crate::model::storage_key;
use crate::model::target::Target;
use crate::protocol::event::{Effect, Event};
use crate::scenario::{Cluster, named, values};
use bytes::Bytes;

fn cluster(nodes: usize, policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(nodes);
    cluster.keyspace("k", policy);
    cluster
}

fn put(cluster: &mut Cluster, sort_key: &str, value: &str) {
    cluster.key = key::joined(b"p", sort_key.as_bytes()).unwrap();
    cluster.wrote(0, Level::All, value, Basis::Blind);
}

fn poll(cluster: &mut Cluster, node: usize, sort: &SortRange, cursor: &Bytes) -> ClientTicket {
    let watch = Watch { sort: sort.clone(), cursor: cursor.clone(), wait_ms: 60_000, ..Watch::default() };
    cluster.send(node, Request::strict("k".into(), "p".into(), Level::Keyspace, Operation::Watch(watch)))
}

fn reply(cluster: &mut Cluster, ticket: ClientTicket) -> WatchReply {
    match cluster.outcomes.remove(&ticket) {
        Some(Outcome::Watched(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

fn next(cluster: &mut Cluster, cursor: &Bytes) -> WatchReply {
    let ticket = poll(cluster, 0, &SortRange::default(), cursor);
    reply(cluster, ticket)
}

/// Lists the range, and returns the request that then waits.
fn park(cluster: &mut Cluster, node: usize, sort: &SortRange) -> ClientTicket {
    let ticket = poll(cluster, node, sort, &Bytes::new());
    let listed = reply(cluster, ticket);
    assert!(listed.reset && listed.listing_done);
    poll(cluster, node, sort, &listed.cursor)
}

fn shown(reply: &WatchReply) -> Vec<String> {
    let show = |item: &Item| {
        format!(
            "{}={:.8}",
            String::from_utf8_lossy(key::parts(&item.key).1),
            values(item.got.as_deref().unwrap().as_ref().unwrap()).join(",")
        )
    };
    reply.items.iter().map(show).collect()
}

#[test]
fn only_the_watches_that_cover_a_key_are_woken_through_any_node() {
    let mut cluster = cluster(5, Policy::Lww);
    let ranges = [
        (SortRange::default(), true),
        (SortRange::only(b"ab"), true),
        (SortRange::of_prefix(b"a"), true),
        (SortRange::of_prefix(b"ab"), true),
        (SortRange::only(b"a"), false),
        (SortRange::only(b""), false),
        (SortRange::of_prefix(b"aa"), false),
        (SortRange::of_prefix(b"b"), false),
    ];
    let mut parked = Vec::new();
    for node in 0..5 {
        parked.extend(ranges.iter().map(|(sort, covers)| (park(&mut cluster, node, sort), *covers)));
    }
    assert!(cluster.nodes.iter().all(|node| node.in_flight() == 0 && node.node_services.load.is_idle()));
    put(&mut cluster, "ab", "1");
    for (ticket, covers) in parked {
        match covers {
            true => assert_eq!(shown(&reply(&mut cluster, ticket)), ["ab=1"]),
            false => assert!(!cluster.outcomes.contains_key(&ticket)),
        }
    }
}

#[test]
fn a_cursor_continues_at_other_nodes_until_its_node_restarts() {
    let mut cluster = cluster(3, Policy::Lww);
    put(&mut cluster, "a", "1");
    let cursor = next(&mut cluster, &Bytes::new()).cursor;
    put(&mut cluster, "b", "1");
    let ticket = poll(&mut cluster, 1, &SortRange::default(), &cursor);
    assert_eq!(shown(&reply(&mut cluster, ticket)), ["b=1"]);
    cluster.boot(0);
    cluster.run_for(3_000);
    for cursor in [cursor, "nonsense".into()] {
        let again = next(&mut cluster, &cursor);
        assert!(again.reset);
        assert_eq!(shown(&again), ["a=1", "b=1"]);
    }
}

#[test]
fn a_rebuilt_range_is_listed_again() {
    let mut cluster = cluster(3, Policy::Lww);
    let cursor = next(&mut cluster, &Bytes::new()).cursor;
    cluster.isolate(0);
    cluster.key = key::joined(b"p", b"missed").unwrap();
    cluster.wrote(1, Level::One, "1", Basis::Blind);
    cluster.blocked_links.clear();

    let (keyspace, _) = cluster.disks[1].keys().find_map(storage_key::parse_object).unwrap();
    let range = storage_key::objects(keyspace);
    cluster.damage[0].push(range.clone());
    cluster.queue.push_back((0, Event::Damaged { ranges: vec![range] }));
    cluster.run_for(5_000);
    assert_eq!(cluster.damage[0], []);
    let again = next(&mut cluster, &cursor);
    assert!(again.reset);
    assert_eq!(shown(&again), ["missed=1"]);
}

#[test]
fn large_listings_and_changes_come_in_several_replies() {
    let mut cluster = cluster(1, Policy::Lww);
    let mut cursor = Bytes::new();
    for letter in ["x", "y"] {
        let size = |n| if n % 10 == 0 { VALUE_BYTES_MAX } else { 8 };
        (0..100).for_each(|n| put(&mut cluster, &format!("{n:03}"), &letter.repeat(size(n))));
        let mut all = Vec::new();
        while all.len() < 100 {
            let page = next(&mut cluster, &cursor);
            assert!(page.items.iter().map(Item::size_bytes).sum::<usize>() <= SCAN_PAGE_BYTES_MAX);
            all.extend(shown(&page));
            assert_eq!(page.listing_done, letter == "x" && all.len() == 100);
            cursor = page.cursor;
        }
        assert_eq!(all, Vec::from_iter((0..100).map(|n| format!("{n:03}={}", letter.repeat(8)))));
    }
}

#[test]
fn a_watcher_that_falls_behind_the_backlog_lists_again() {
    let mut cluster = cluster(1, Policy::Lww);
    let cursor = next(&mut cluster, &Bytes::new()).cursor;
    (0..BACKLOG_MAX).for_each(|n| put(&mut cluster, &n.to_string(), "v"));
    assert!(!next(&mut cluster, &cursor).reset);
    put(&mut cluster, "one more", "v");
    assert!(next(&mut cluster, &cursor).reset);
}

#[test]
fn expiry_is_delivered_without_a_write() {
    let mut cluster = cluster(3, Policy::Siblings);
    cluster.crash(2, true); // Tombstone GC would write the key.
    cluster.key = "p".into();
    cluster.request(
        0,
        Level::Quorum,
        Operation::Put {
            value: "v".into(),
            content_type: None,
            basis: Basis::Blind,
            request_id: RequestId([1; 16]),
            ttl_ms: Some(2_000),
            base: None,
            merge: Default::default(),
        },
    );
    let ticket = park(&mut cluster, 0, &SortRange::only(b""));
    cluster.run_for(1_900);
    assert!(cluster.outcomes.is_empty());
    cluster.run_for(700);
    assert_eq!(shown(&reply(&mut cluster, ticket)), ["="]);
}

#[test]
fn a_new_policy_is_delivered_without_a_write() {
    let mut cluster = cluster(3, Policy::Siblings);
    ["a", "b"].into_iter().for_each(|value| put(&mut cluster, "", value));
    let ticket = park(&mut cluster, 0, &SortRange::default());
    cluster.update(Change {
        policy: Some(Policy::Resolver(named("union"))),
        write_back_delay_ms: Some(None),
        ..Change::default()
    });
    let cursor = reply(&mut cluster, ticket).cursor;
    assert_eq!(shown(&next(&mut cluster, &cursor)), ["=a b"]);
}

#[test]
fn a_node_that_is_drained_or_cut_off_does_not_look_quiet() {
    let mut cluster = cluster(3, Policy::Lww);
    let [drained, isolated] = [0, 1].map(|node| park(&mut cluster, node, &SortRange::default()));
    cluster.queue.push_back((0, Event::Order(Order::Drain)));
    cluster.isolate(1);
    cluster.run_for(30_000);
    assert!(reply(&mut cluster, drained).items.is_empty());
    assert!(matches!(cluster.outcomes[&isolated], Outcome::Failed(Problem::NotEnoughReplicas { .. })));
}

#[test]
fn thousands_of_watchers_of_one_key_are_all_told() {
    let mut cluster = cluster(3, Policy::Lww);
    let tickets = Vec::from_iter((0..2_000).map(|_| park(&mut cluster, 0, &SortRange::only(b"a"))));
    put(&mut cluster, "a", "1");
    (0..4).for_each(|_| cluster.advance(1));
    tickets.into_iter().for_each(|ticket| assert_eq!(shown(&reply(&mut cluster, ticket)), ["a=1"]));
}

#[test]
fn a_reply_of_large_values_reads_few_more_than_it_delivers() {
    let mut cluster = cluster(1, Policy::Lww);
    (0..12).for_each(|n| put(&mut cluster, &n.to_string(), &"x".repeat(VALUE_BYTES_MAX)));
    let (read, reads) = std::sync::mpsc::channel();
    cluster.watcher = Box::new(move |_, effect| {
        if let Effect::Read { .. } = effect {
            read.send(()).unwrap()
        }
    });
    assert_eq!(next(&mut cluster, &Bytes::new()).items.len(), 2);
    assert_eq!(reads.try_iter().count(), 4);
}

#[test]
fn finished_watches_make_room_without_disturbing_those_that_wait() {
    let target = Target::new(
        cluster(1, Policy::Lww).nodes[0].metadata_service.by_name("k").unwrap(),
        &Bytes::from("p"),
    );
    let (mut subscriptions, key) = (Subscriptions::default(), |n: usize| Watched::Key(n.to_string().into()));
    for n in 0..=SUBSCRIPTIONS_MAX {
        assert_eq!(
            subscriptions.open(Millis(0), &key(n), &target, OpId(1), 0).is_some(),
            n < SUBSCRIPTIONS_MAX
        );
    }
    for extra in 0..2 {
        let opened = subscriptions.open(Millis(0), &key(SUBSCRIPTIONS_MAX + extra), &target, OpId(1), 1);
        assert_eq!(opened.is_some(), extra == 0, "a reserve of one");
    }
    subscriptions.all.get_mut(&key(7)).unwrap().parked.insert(OpId(2));
    assert!(subscriptions.expire(Millis(6_000), Millis(6_000)).is_empty());
    assert!(subscriptions.all.keys().eq([&key(7)]));
}

#[test]
fn a_watch_is_told_after_another_of_its_slot_has_ended() {
    let target = Target::new(
        cluster(1, Policy::Lww).nodes[0].metadata_service.by_name("k").unwrap(),
        &Bytes::from("p"),
    );
    let mut subscriptions = Subscriptions::default();
    for (op, sort) in [(OpId(1), SortRange::only(b"a")), (OpId(2), SortRange::default())] {
        let watched = Watched::new(&target.storage_key, &sort);
        subscriptions.open(Millis(0), &watched, &target, op, 0).unwrap().parked.insert(op);
    }
    assert_eq!(subscriptions.remove(|it| it.id == OpId(1)), [OpId(1)]);
    assert_eq!(subscriptions.changed(&target.storage_key), [OpId(2)]);
}

#[test]
fn replies_announce_a_backlog() {
    const KEYS: usize = 150;
    // Node 1 forwards the requests, because the cursor is of node 0.
    for node in [0, 1] {
        let mut cluster = cluster(3, Policy::Lww);
        let mut cursor = next(&mut cluster, &Bytes::new()).cursor;
        for key in 0..KEYS {
            put(&mut cluster, &key.to_string(), "1");
        }
        let mut delivered = 0;
        while delivered < KEYS {
            let ticket = poll(&mut cluster, node, &SortRange::default(), &cursor);
            let page = reply(&mut cluster, ticket);
            delivered += page.items.len();
            assert_eq!(page.more, delivered < KEYS, "after {delivered} keys through node {node}");
            cursor = page.cursor;
        }
    }
}

#[test]
fn a_restore_of_all_disks_resets_watchers() {
    let mut cluster = cluster(3, Policy::Lww);
    let copies = cluster.copy_disks();
    put(&mut cluster, "a", "lost");
    let cursor = next(&mut cluster, &Bytes::new()).cursor;
    cluster.restore_disks(&copies);
    put(&mut cluster, "b", "new");
    // The restored node has a subscription again when the watcher returns.
    next(&mut cluster, &Bytes::new());
    let reply = next(&mut cluster, &cursor);
    assert!(reply.reset);
    assert_eq!(shown(&reply), ["b=new"]);
}
