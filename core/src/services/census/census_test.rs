//! Scenario tests that compare the maintained counts with those of an exact scan.

use crate::base::id::{ClientTicket, Millis, OpId, RequestId};
use crate::base::key::{self, SortRange};
use crate::base::ring::token;
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::leaf::{Change, LeafRecord, Share};
use crate::model::request::{
    Basis, Counts, Level, Operation, Outcome, Problem, Request, Scan, Show, Sloppiness,
};
use crate::model::storage_key;
use crate::model::version::codec;
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::protocol::message::census::{CountReply, CountRequest};
use crate::scenario::{Cluster, named};
use bytes::Bytes;

const KEYS: usize = 24;

fn at(cluster: &mut Cluster, number: usize) -> &mut Cluster {
    cluster.key = format!("key {number}").into();
    cluster
}

fn filled(members: usize, policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(members);
    cluster.keyspace("k", policy);
    for number in 0..KEYS {
        at(&mut cluster, number).wrote(0, Level::All, &"v".repeat(number + 1), Basis::Blind);
    }
    cluster
}

fn delete(cluster: &mut Cluster) {
    let basis = Basis::Context(cluster.get(0, Level::All).context);
    let delete = Operation::Delete { basis, request_id: RequestId([cluster.next_ticket as u8; 16]) };
    assert!(matches!(cluster.request(0, Level::All, delete), Outcome::Wrote(_)));
}

fn replace(cluster: &mut Cluster, value: &str) {
    let basis = Basis::Context(cluster.get(0, Level::All).context);
    cluster.wrote(0, Level::All, value, basis);
}

/// Returns the counts of all pages, and how many heads were read for them.
fn count(cluster: &mut Cluster, node: usize, partition: &[u8], mut scan: Scan) -> (Counts, usize) {
    cluster.key = Bytes::copy_from_slice(partition);
    cluster.heads_read.clear();
    let mut counts = Counts::default();
    loop {
        let outcome = cluster.request(node, Level::Quorum, Operation::Scan(scan.clone()));
        let Outcome::Scanned(reply) = outcome else { panic!("{outcome:?}") };
        counts.join(reply.counts);
        scan.page = reply.next;
        if scan.page.is_none() {
            assert_eq!(counts.is_approximate, scan.show == Show::KeptCounts);
            return (Counts { is_approximate: false, ..counts }, cluster.heads_read.values().sum());
        }
    }
}

fn showing(show: Show) -> Scan {
    Scan { show, limit: 1, ..Scan::default() }
}

fn kept(cluster: &mut Cluster, node: usize) -> (Counts, usize) {
    count(cluster, node, b"", showing(Show::KeptCounts))
}

fn exact(cluster: &mut Cluster) -> Counts {
    count(cluster, 0, b"", showing(Show::Counts)).0
}

/// Asserts that every node reports the same counts as a scan, without reading any heads.
#[track_caller]
fn assert_kept(cluster: &mut Cluster) -> Counts {
    let found = exact(cluster);
    for node in 0..cluster.nodes.len() {
        assert_eq!(kept(cluster, node), (found, 0), "node {node}");
    }
    found
}

fn leaves(cluster: &Cluster, node: usize) -> Vec<(Bytes, LeafRecord)> {
    let (from, to) = storage_key::leaves();
    let leaves = cluster.disks[node].range(from..to);
    leaves.map(|(key, record)| (key.clone(), LeafRecord::decode(record).unwrap())).collect()
}

fn objects(cluster: &Cluster, node: usize) -> usize {
    cluster.disks[node].keys().filter(|key| storage_key::parse_object(key).is_some()).count()
}

#[test]
fn kept_counts_follow_puts_siblings_deletes_collection_and_restarts() {
    for members in [1, 3, 5] {
        let mut cluster = filled(members, Policy::Siblings);
        assert_eq!(assert_kept(&mut cluster).keys, KEYS as u64);
        for (number, value) in [(1, "beside"), (2, "vvv"), (1, "third")] {
            cluster.advance(10);
            at(&mut cluster, number).wrote(members - 1, Level::All, value, Basis::Blind);
        }
        let found = assert_kept(&mut cluster);
        assert!(found.conflicts == 2 && found.oldest_conflict.is_some(), "{found:?}");
        replace(at(&mut cluster, 1), "settled");
        delete(at(&mut cluster, 3));
        assert_eq!(assert_kept(&mut cluster).conflicts, 1);
        delete(at(&mut cluster, 2));
        cluster.run_for(30_000);
        let stored: usize = (0..members).map(|node| objects(&cluster, node)).sum();
        assert_eq!(stored, (KEYS - 2) * members.min(3), "the deletes were collected");
        assert_eq!(assert_kept(&mut cluster).oldest_conflict, None);
        (0..members).for_each(|node| cluster.boot(node));
        cluster.run_for(3_000);
        assert_eq!(assert_kept(&mut cluster).keys, KEYS as u64 - 2);
    }
}

#[test]
fn a_lattice_is_counted_as_a_scan_counts_it() {
    let mut cluster = filled(3, Policy::Lattice(named("join")));
    at(&mut cluster, 1).wrote(1, Level::All, "more", Basis::Blind);
    cluster.run_for(3_000);
    assert_eq!(assert_kept(&mut cluster).keys, KEYS as u64);
}

#[test]
fn registers_are_read_once_after_they_were_written() {
    let mut cluster = filled(3, Policy::Lww);
    let found = exact(&mut cluster);
    assert_eq!([kept(&mut cluster, 0), kept(&mut cluster, 0)], [(found, KEYS), (found, 0)]);
    at(&mut cluster, 5).wrote(0, Level::All, "another", Basis::Blind);
    let found = exact(&mut cluster);
    assert_eq!(kept(&mut cluster, 0), (found, 1));
    // Anti-entropy rescans the leaves of the other nodes.
    cluster.run_for(3 * cluster.nodes[0].node_services.config.anti_entropy_period_ms);
    assert_kept(&mut cluster);
}

#[test]
fn a_leaf_of_the_earlier_format_is_compared_as_ever_and_read_for_its_first_count() {
    let mut cluster = filled(3, Policy::Siblings);
    for (key, leaf) in leaves(&cluster, 0) {
        cluster.disks[0].insert(key, LeafRecord { counts: None, ..leaf }.record());
    }
    cluster.boot(0);
    cluster.run_for(3_000);
    replace(at(&mut cluster, 1), "on top of the old record");
    assert_eq!(cluster.nodes[0].anti_entropy.stale_leaves(), 0);
    let found = exact(&mut cluster);
    assert_eq!(kept(&mut cluster, 0), (found, KEYS));
    cluster.boot(0);
    cluster.run_for(3_000);
    assert_kept(&mut cluster);
}

#[test]
fn what_has_expired_counts_until_it_is_collected_also_where_storage_let_go_of_its_bytes() {
    let mut cluster = filled(3, Policy::Siblings);
    let before = exact(&mut cluster);
    let (value, request_id) = ("short".into(), RequestId([8; 16]));
    let put = Operation::Put {
        value,
        content_type: None,
        basis: Basis::Blind,
        request_id,
        ttl_ms: Some(1_000),
        base: None,
        merge: Default::default(),
    };
    assert!(matches!(at(&mut cluster, KEYS).request(0, Level::All, put), Outcome::Wrote(_)));
    let place = storage_key::object(KeyspaceEntry::id_of("k"), &cluster.key);
    // Nothing is collected while a member is down.
    cluster.crash(2, true);
    cluster.run_for(15_000);
    assert_eq!((exact(&mut cluster), kept(&mut cluster, 0).0.keys), (before, before.keys + 1));
    let record = cluster.disks[0].get_mut(&place).unwrap();
    (record.head, record.body) =
        (crate::services::fold::expiry(&place, &record.head).unwrap().1, Bytes::new());
    let light = Share::of(b"key", &codec::state(record).unwrap(), 0);
    assert_eq!(Change::between(light, Share::NONE).counts, None);
    cluster.boot(2);
    cluster.run_for(90_000);
    assert_eq!(objects(&cluster, 0), KEYS);
    assert_eq!(kept(&mut cluster, 0).0, before);
    assert_kept(&mut cluster);
}

#[test]
fn a_large_partition_is_its_slot_without_the_other_keys_and_a_stale_one_is_added_up_from_range_digests() {
    const LARGE: usize = 1_500;
    let slot = |partition: &[u8]| token(KeyspaceEntry::id_of("k"), partition).slot();
    let beside =
        (0..).map(|number| format!("q{number}")).find(|it| slot(it.as_bytes()) == slot(b"p")).unwrap();
    for policy in [Policy::Siblings, Policy::Lww] {
        let is_lww = policy == Policy::Lww;
        let mut cluster = filled(1, policy);
        let partitions = [(&b"p"[..], LARGE), (beside.as_bytes(), 3)];
        for (partition, keys) in partitions {
            for sort in 0..keys {
                cluster.key = key::joined(partition, format!("{sort:04}").as_bytes()).unwrap();
                cluster.wrote(0, Level::All, "v", Basis::Blind);
            }
        }
        let mut both = |partition, sort: SortRange| {
            let scan = |show| Scan { sort: sort.clone(), ..showing(show) };
            let (counts, heads) = count(&mut cluster, 0, partition, scan(Show::KeptCounts));
            assert_eq!(counts, count(&mut cluster, 0, partition, scan(Show::Counts)).0);
            (counts.keys as usize, heads)
        };
        assert_eq!(both(beside.as_bytes(), SortRange::default()), (3, 3));
        assert_eq!(both(b"p", SortRange::default()), (LARGE, if is_lww { LARGE } else { 512 + 3 }));
        assert!(matches!(both(b"p", SortRange::default()), (LARGE, ..=515)));
        assert_eq!(both(b"p", SortRange::of_prefix(b"0")).0, 1_000);
        assert_eq!(both(b"p", SortRange::of_prefix(b"001")).0, 10);
        let found = exact(&mut cluster);
        assert_eq!([kept(&mut cluster, 0).0, assert_kept(&mut cluster)], [found; 2]);
    }
}

#[test]
fn another_replica_counts_for_one_that_is_silent_and_a_count_without_any_says_so() {
    let mut cluster = filled(4, Policy::Siblings);
    let found = exact(&mut cluster);
    cluster.crash(1, true);
    assert_eq!(kept(&mut cluster, 0).0, found);
    let partition = not_held_by_the_first(&mut cluster);
    for silent in [2, 3] {
        cluster.stopped.insert(silent);
        assert_eq!(count(&mut cluster, 0, &partition, showing(Show::KeptCounts)).0.keys, 1);
        cluster.stopped.remove(&silent);
    }
    [2, 3].into_iter().for_each(|node| cluster.crash(node, true));
    let outcome = cluster.request(0, Level::One, Operation::Scan(showing(Show::KeptCounts)));
    assert!(matches!(outcome, Outcome::Failed(Problem::NotEnoughReplicas { needed: 1, .. })), "{outcome:?}");
}

fn not_held_by_the_first(cluster: &mut Cluster) -> Bytes {
    let keys = (0..KEYS).map(|number| Bytes::from(format!("key {number}")));
    let is_held =
        |key: &Bytes| cluster.disks[0].contains_key(&storage_key::object(KeyspaceEntry::id_of("k"), key));
    keys.into_iter().find(|key| !is_held(key)).unwrap()
}

/// Returns the count request that is queued for a peer.
fn question(cluster: &Cluster) -> Option<(usize, CountRequest)> {
    cluster.queue.iter().find_map(|(to, event)| match event {
        Event::Message { message: Message::Count(_, wanted), .. } => Some((*to, wanted.clone())),
        _ => None,
    })
}

#[test]
fn an_answer_that_gets_nowhere_or_too_far_counts_for_nothing_and_no_number_overflows() {
    let mut cluster = filled(4, Policy::Siblings);
    let (key, plan, most) =
        (not_held_by_the_first(&mut cluster), cluster.nodes[0].node_services.plan, u64::MAX);
    let oldest_conflict = Some(Millis(most));
    let counts =
        Counts { keys: most, versions: most, value_bytes: most, oldest_conflict, ..Counts::default() };
    type Place = fn(&CountRequest) -> Bytes;
    let lies: [(Place, u64); 4] = [
        (|wanted| wanted.from.clone(), 1),
        (|_| Bytes::new(), 1),
        (|wanted| storage_key::after(&wanted.to), 1),
        (|wanted| storage_key::after(&wanted.from), most),
    ];
    for (nth, (upto, expected)) in (0..).zip(lies) {
        let ticket = ClientTicket(1 << 40 | nth);
        let request = Request {
            keyspace: "k".into(),
            key: key.clone(),
            level: Level::One,
            sloppiness: Sloppiness::Keyspace,
            timeout_ms: None,
            until: None,
            retry_of_ms_ago: None,
            may_be_retry: false,
            lead_ms: None,
            store_by_ms: None,
            entry: None,
            session: None,
            operation: Operation::Scan(showing(Show::KeptCounts)),
        };
        cluster.queue.push_back((0, Event::Client { ticket, request }));
        cluster.run_until(|cluster| question(cluster).is_some());
        let (liar, wanted) = question(&cluster).unwrap();
        let message = Message::Counted(plan, CountReply::Upto { op: wanted.op, upto: upto(&wanted), counts });
        cluster.queue.push_front((0, Event::Message { from: cluster.id(liar), message }));
        cluster.run();
        let Some(Outcome::Scanned(reply)) = cluster.outcomes.remove(&ticket) else { panic!("{nth}") };
        assert!(reply.counts.keys == expected && reply.counts.is_approximate, "{nth}: {reply:?}");
    }
}

#[test]
fn no_range_that_a_peer_asks_for_does_harm() {
    let mut cluster = filled(3, Policy::Lww);
    let (first, end) = storage_key::objects(KeyspaceEntry::id_of("k"));
    let short = |place: &Bytes, length| place.slice(..length);
    let last = [&first[..4], &[0xff; 30]].concat().into();
    let places = [Bytes::new(), short(&first, 4), short(&first, 5), short(&end, 4), first, last, end];
    for (from, to) in places.iter().flat_map(|from| places.iter().map(move |to| (from.clone(), to.clone()))) {
        let wanted = CountRequest { op: OpId(1), from, to, may_subtract: true, runs: Vec::new() };
        let message = Message::Count(cluster.nodes[0].node_services.plan, wanted);
        cluster.queue.push_back((0, Event::Message { from: cluster.id(1), message }));
        cluster.run();
    }
    assert_eq!(kept(&mut cluster, 0).0, exact(&mut cluster));
}
