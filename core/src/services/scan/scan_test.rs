//! Scenario tests of scans on whole clusters.

use crate::base::id::RequestId;
use crate::base::key::{self, SortRange};
use crate::model::catalog::{KeyspaceEntry, Policy};
use crate::model::request::{
    Acks, Basis, Counts, GetReply, Item, Level, Operation, Outcome, Piece, Problem, SCAN_BYTES_MAX,
    SCAN_KEYS_MAX, Scan, ScanReply, Segment, Show, SiblingView,
};
use crate::model::storage_key;
use crate::scenario::{Cluster, named};
use bytes::Bytes;

const KEYS: usize = 40;

fn name(number: usize) -> String {
    format!("key {number}")
}

fn write(cluster: &mut Cluster, number: usize, level: Level) {
    cluster.key = name(number).into();
    cluster.wrote(0, level, "v", Basis::Blind);
}

/// Returns a cluster with a keyspace `k` that holds `KEYS` keys.
fn filled(members: usize) -> Cluster {
    let mut cluster = Cluster::new(members);
    cluster.keyspace("k", Policy::Siblings);
    (0..KEYS).for_each(|number| write(&mut cluster, number, Level::All));
    cluster
}

fn sorted(mut keys: Vec<String>) -> Vec<String> {
    keys.sort();
    keys
}

fn all_but(gone: &[usize]) -> Vec<String> {
    sorted((0..KEYS).filter(|number| !gone.contains(number)).map(name).collect())
}

#[test]
fn every_key_is_listed_once_however_long_the_pages_are_and_whichever_node_is_asked() {
    for members in [3, 4, 7] {
        let mut cluster = filled(members);
        let whole = cluster.list(0, Level::One, 4_096).unwrap();
        assert_eq!(sorted(whole.clone()), all_but(&[]));
        for (node, limit) in [(0, 1), (members - 1, 7), (members / 2, KEYS as u32)] {
            assert_eq!(cluster.list(node, Level::Quorum, limit), Ok(whole.clone()), "{members}, by {limit}");
        }
    }
}

#[test]
fn what_was_deleted_or_has_expired_is_not_listed_and_a_key_with_a_value_beside_a_delete_is() {
    let mut cluster = filled(3);
    cluster.key = name(3).into();
    let context = cluster.get(0, Level::All).context;
    let delete = |context: Bytes| Operation::Delete {
        basis: Basis::Context(context),
        request_id: crate::base::id::RequestId([7; 16]),
    };
    assert!(matches!(cluster.request(0, Level::All, delete(context)), Outcome::Wrote(_)));
    cluster.key = name(4).into();
    let before = cluster.get(0, Level::All).context;
    cluster.wrote(1, Level::All, "beside", Basis::Blind);
    assert!(matches!(cluster.request(0, Level::All, delete(before)), Outcome::Wrote(_)));
    cluster.key = name(5).into();
    let put = Operation::Put {
        value: "short".into(),
        content_type: None,
        basis: Basis::Context(cluster.get(0, Level::All).context),
        request_id: crate::base::id::RequestId([8; 16]),
        ttl_ms: Some(1_000),
        base: None,
        merge: Default::default(),
    };
    assert!(matches!(cluster.request(0, Level::All, put), Outcome::Wrote(_)));
    assert_eq!(sorted(cluster.list(2, Level::Quorum, 16).unwrap()), all_but(&[3]));
    cluster.run_for(1_500);
    assert_eq!(sorted(cluster.list(2, Level::Quorum, 16).unwrap()), all_but(&[3, 5]));
}

#[test]
fn a_key_that_a_quorum_has_acknowledged_is_listed_by_every_quorum() {
    let mut cluster = filled(3);
    cluster.blocked_links.extend([(0, 2), (2, 0), (1, 2), (2, 1)]);
    write(&mut cluster, KEYS, Level::Quorum);
    cluster.blocked_links.clear();
    for node in 0..3 {
        let keys = cluster.list(node, Level::Quorum, 16).unwrap();
        assert_eq!(keys.len(), KEYS + 1, "node {node}");
    }
}

/// Returns how many keys a quorum scan lists through a node that missed half of them. Every other key that
/// all replicas hold is deleted, so that replies with equally many live keys end at different positions.
fn listed_where_half_is_missing() -> usize {
    let mut cluster = filled(3);
    for number in (0..KEYS).step_by(2) {
        cluster.key = name(number).into();
        let basis = Basis::Context(cluster.get(0, Level::All).context);
        let request_id = crate::base::id::RequestId([number as u8 + 1; 16]);
        assert!(matches!(
            cluster.request(0, Level::All, Operation::Delete { basis, request_id }),
            Outcome::Wrote(_)
        ));
    }
    cluster.blocked_links.extend([(0, 2), (2, 0), (1, 2), (2, 1)]);
    (KEYS..2 * KEYS).for_each(|number| write(&mut cluster, number, Level::Quorum));
    cluster.blocked_links.clear();
    cluster.list(2, Level::Quorum, 4).unwrap().len()
}

#[test]
fn a_page_ends_where_the_replica_has_looked_that_has_looked_least_far() {
    assert_eq!(listed_where_half_is_missing(), 2 * KEYS - KEYS / 2);
}

#[test]
fn a_silent_replica_delays_a_listing_briefly_and_too_few_replicas_fail_it() {
    let mut cluster = filled(3);
    cluster.stopped.insert(1);
    let begun = cluster.now;
    assert_eq!(cluster.list(0, Level::Quorum, 100).map(|keys| keys.len()), Ok(KEYS));
    assert!(cluster.now.since(begun) < 1_000);
    cluster.crash(2, true);
    let refused = cluster.list(0, Level::All, 100);
    assert!(matches!(refused, Err(Problem::NotEnoughReplicas { needed: 3, .. })), "{refused:?}");
}

fn fields_refused(cluster: &mut Cluster, partition: &'static str, scan: Scan) -> &'static str {
    cluster.key = partition.into();
    match cluster.request(0, Level::One, Operation::Scan(scan)) {
        Outcome::Failed(Problem::InvalidArgument { field, .. }) => field,
        Outcome::Failed(Problem::TooLarge { what, .. }) => what,
        other => panic!("{other:?}"),
    }
}

#[test]
fn scans_that_cannot_be_are_refused_by_name() {
    let mut cluster = filled(3);
    let scan = || Scan { limit: 1, ..Scan::default() };
    let sort = |from: &[u8], to: &[u8]| {
        let (from, to) = (Bytes::copy_from_slice(from), Bytes::copy_from_slice(to));
        SortRange { from, to }
    };
    cluster.key = Bytes::new();
    let Outcome::Scanned(ScanReply { next: Some(page), .. }) =
        cluster.request(0, Level::One, Operation::Scan(scan()))
    else {
        panic!("expected more than one page")
    };
    let forged: Bytes = page.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at > 0)).collect();
    for (partition, scan, expected) in [
        ("", Scan { limit: 0, ..scan() }, "limit"),
        ("", Scan { limit: SCAN_KEYS_MAX + 1, ..scan() }, "limit"),
        ("", Scan { show: Show::Values { bytes_max: 0 }, ..scan() }, "values_bytes"),
        ("", Scan { show: Show::Values { bytes_max: SCAN_BYTES_MAX + 1 }, ..scan() }, "values_bytes"),
        ("", Scan { backwards: true, ..scan() }, "key"),
        ("", Scan { sort: sort(b"a", b""), ..scan() }, "key"),
        ("p", Scan { sort: sort(b"b", b"a"), ..scan() }, "sort_to"),
        ("p", Scan { sort: sort(&[7; 257], b""), ..scan() }, "sort key"),
        ("", Scan { page: Some(forged), ..scan() }, "page"),
        ("", Scan { page: Some(Bytes::new()), ..scan() }, "page"),
        ("p", Scan { page: Some(page), ..scan() }, "page"),
    ] {
        assert_eq!(fields_refused(&mut cluster, partition, scan.clone()), expected, "{scan:?}");
    }
    let pair = key::joined(b"p", b"s").unwrap();
    cluster.key = pair;
    let refused = cluster.request(0, Level::One, Operation::Scan(scan()));
    assert!(matches!(refused, Outcome::Failed(Problem::InvalidArgument { field: "key", .. })), "{refused:?}");
}

#[test]
fn a_prefix_outside_the_range_gives_an_empty_last_page() {
    let mut cluster = partition(Policy::Siblings, 30);
    cluster.key = "p".into();
    let range = SortRange { from: "10".into(), to: "20".into() };
    for prefix in ["0", "20", "21", "3"] {
        for backwards in [false, true] {
            let sort = range.clone().and(SortRange::of_prefix(prefix.as_bytes()));
            let scan = Scan { sort, backwards, limit: 100, ..Scan::default() };
            match cluster.request(0, Level::Quorum, Operation::Scan(scan)) {
                Outcome::Scanned(page) => {
                    assert!(
                        page.pieces.is_empty() && page.next.is_none() && page.sort.is_empty(),
                        "{page:?}"
                    );
                }
                other => panic!("prefix {prefix}: {other:?}"),
            }
        }
    }
}

/// Returns a cluster with a partition `p` whose sort keys count up from `00`, and with other partitions
/// around it.
fn partition(policy: Policy, sorts: usize) -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.keyspace("k", policy);
    for partition in ["p", "pa", "q"] {
        for number in (0..sorts).rev() {
            let sort = format!("{number:02}");
            cluster.key = key::joined(partition.as_bytes(), sort.as_bytes()).unwrap();
            cluster.wrote(0, Level::All, &format!("{partition}{sort}"), Basis::Blind);
        }
    }
    cluster
}

/// Formats the items of a scan as `sort key=value`, with siblings separated by `|`.
fn shown(items: Vec<Item>) -> Vec<String> {
    let value = |sibling: SiblingView| String::from_utf8(sibling.content.unwrap().to_vec()).unwrap();
    let item = |item: Item| {
        let reply = item.got.clone().expect("values were requested").expect("the get succeeded");
        let values: Vec<String> = reply.siblings.into_iter().map(value).collect();
        format!("{}={}", String::from_utf8_lossy(key::parts(&item.key).1), values.join("|"))
    };
    items.into_iter().map(item).collect()
}

fn values() -> Scan {
    Scan { limit: 100, show: Show::Values { bytes_max: SCAN_BYTES_MAX }, ..Scan::default() }
}

#[test]
fn a_partition_is_read_in_the_order_of_its_sort_keys_both_ways() {
    for policy in [Policy::Siblings, Policy::Lww, Policy::Lattice(named("join"))] {
        let mut cluster = partition(policy, 9);
        let expected = |numbers: &[usize]| -> Vec<String> {
            numbers.iter().map(|number| format!("{number:02}=p{number:02}")).collect()
        };
        let range = |from: &'static str, to: &'static str| SortRange { from: from.into(), to: to.into() };
        for (sort, numbers) in [
            (SortRange::default(), &[0, 1, 2, 3, 4, 5, 6, 7, 8][..]),
            (range("03", "06"), &[3, 4, 5]),
            (range("07", ""), &[7, 8]),
            (range("", "02"), &[0, 1]),
            (SortRange::of_prefix(b"04"), &[4]),
            (range("5", "6"), &[]),
        ] {
            for (node, limit, bytes_max) in
                [(0, 100, SCAN_BYTES_MAX), (1, 2, SCAN_BYTES_MAX), (2, 100, 1), (3, 4, 40)]
            {
                let scan =
                    Scan { sort: sort.clone(), limit, show: Show::Values { bytes_max }, ..Scan::default() };
                let found = cluster.scan(node, Level::Quorum, "p", scan.clone()).unwrap();
                assert_eq!(shown(found), expected(numbers), "{scan:?}");
                let backwards =
                    cluster.scan(node, Level::Quorum, "p", Scan { backwards: true, ..scan }).unwrap();
                let reversed: Vec<usize> = numbers.iter().copied().rev().collect();
                assert_eq!(shown(backwards), expected(&reversed));
            }
        }
    }
}

#[test]
fn a_key_on_which_replicas_differ_is_shown_as_a_get_shows_it() {
    let mut cluster = partition(Policy::Siblings, 4);
    cluster.blocked_links.extend([(0, 2), (2, 0), (1, 2), (2, 1), (0, 3), (3, 0), (1, 3), (3, 1)]);
    for (node, value) in [(0, "one"), (1, "two")] {
        cluster.key = key::joined(b"p", b"02").unwrap();
        cluster.request(
            node,
            Level::One,
            Operation::Put {
                value: value.into(),
                content_type: None,
                basis: Basis::Blind,
                request_id: RequestId([node as u8 + 1; 16]),
                ttl_ms: None,
                base: None,
                merge: Default::default(),
            },
        );
    }
    cluster.blocked_links.clear();
    let expected = ["00=p00", "01=p01", "02=p02|one|two", "03=p03"];
    for node in 0..4 {
        let mut found = shown(cluster.scan(node, Level::All, "p", values()).unwrap());
        let mut siblings: Vec<&str> = found[2][3..].split('|').collect();
        siblings.sort_unstable_by_key(|value| (!value.starts_with('p'), value.to_string()));
        found[2] = format!("02={}", siblings.join("|"));
        assert_eq!(found, expected, "node {node}");
    }
}

#[test]
fn what_was_deleted_is_in_no_scan_and_may_be_written_with_the_context_that_a_scan_gave() {
    let mut cluster = partition(Policy::Siblings, 3);
    let items = cluster.scan(1, Level::Quorum, "p", values()).unwrap();
    let context = |item: &Item| item.got.clone().unwrap().unwrap().context;
    cluster.key = items[1].key.clone();
    let delete =
        Operation::Delete { basis: Basis::Context(context(&items[1])), request_id: RequestId([9; 16]) };
    assert!(matches!(cluster.request(0, Level::All, delete), Outcome::Wrote(_)));
    cluster.key = items[2].key.clone();
    cluster.wrote(2, Level::All, "new", Basis::Context(context(&items[2])));
    assert_eq!(shown(cluster.scan(3, Level::Quorum, "p", values()).unwrap()), ["00=p00", "02=new"]);
}

#[test]
fn keys_are_counted_with_their_versions_and_conflicts() {
    let mut cluster = partition(Policy::Siblings, 9);
    let count = |cluster: &mut Cluster, partition: &'static str, sort: SortRange| {
        cluster.key = partition.into();
        let scan = Scan { show: Show::Counts, sort, limit: 1, ..Scan::default() };
        match cluster.request(1, Level::Quorum, Operation::Scan(scan)) {
            Outcome::Scanned(ScanReply { pieces, next: None, counts, .. }) if pieces.is_empty() => counts,
            other => panic!("{other:?}"),
        }
    };
    let counts = |keys, versions, value_bytes| Counts { keys, versions, value_bytes, ..Counts::default() };
    assert_eq!(count(&mut cluster, "p", SortRange::default()), counts(9, 9, 27));
    assert_eq!(count(&mut cluster, "p", SortRange::of_prefix(b"03")), counts(1, 1, 3));
    assert_eq!(count(&mut cluster, "", SortRange::default()), counts(27, 27, 90));
    cluster.key = key::joined(b"p", b"03").unwrap();
    let written = cluster.wall(0);
    cluster.wrote(0, Level::All, "beside", Basis::Blind);
    let oldest_conflict = Some(written);
    let found = count(&mut cluster, "p", SortRange::default());
    assert_eq!(found, Counts { conflicts: 1, oldest_conflict, ..counts(9, 10, 33) });
}

#[test]
fn all_keys_of_a_partition_have_the_same_replicas() {
    let cluster = partition(Policy::Siblings, 9);
    let holders = |sort: usize| {
        let key = key::joined(b"p", format!("{sort:02}").as_bytes()).unwrap();
        let place = storage_key::object(KeyspaceEntry::id_of("k"), &key);
        (0..4).filter(|node| cluster.disks[*node].contains_key(&place)).collect::<Vec<_>>()
    };
    assert_eq!(holders(0).len(), 3);
    assert!((1..9).all(|sort| holders(sort) == holders(0)));
}

#[test]
fn a_lattice_is_listed_from_its_first_operation_on() {
    let mut cluster = Cluster::new(3);
    cluster.keyspace("k", Policy::Lattice(named("join")));
    cluster.wrote(0, Level::Quorum, "a", Basis::Blind);
    assert_eq!(cluster.list(1, Level::Quorum, 10), Ok(vec!["key".to_owned()]));
}

#[test]
fn the_segments_of_a_keyspace_hold_each_key_once_and_those_that_are_none_are_refused() {
    let mut cluster = filled(3);
    let mut scan = |partition, index, count| {
        cluster.scan(
            0,
            Level::Quorum,
            partition,
            Scan { limit: 7, segment: Segment { index, count }, ..Scan::default() },
        )
    };
    let whole = scan("", 0, 1).unwrap();
    for count in [2, 7, 64] {
        let segments: Vec<Vec<Item>> = (0..count).map(|index| scan("", index, count).unwrap()).collect();
        assert!(segments.concat() == whole && segments.iter().all(|items| items.len() < KEYS), "{count}");
    }
    assert!(scan("", 65_535, 65_536).is_ok());
    for (partition, index, count) in [("", 0, 0), ("", 2, 2), ("", 0, 65_537), ("", u32::MAX, 1), ("p", 0, 2)]
    {
        assert!(matches!(scan(partition, index, count), Err(Problem::InvalidArgument { .. })));
    }
}

#[test]
fn a_scan_has_a_replica_repaired_that_missed_puts_and_deletes() {
    let mut cluster = filled(3);
    cluster.isolate(2);
    write(&mut cluster, KEYS, Level::Quorum);
    cluster.key = name(3).into();
    let basis = Basis::Context(cluster.get(0, Level::Quorum).context);
    let delete = Operation::Delete { basis, request_id: RequestId([9; 16]) };
    assert!(matches!(cluster.request(0, Level::Quorum, delete), Outcome::Wrote(_)));
    cluster.blocked_links.clear();
    let expected = sorted(all_but(&[3]).into_iter().chain([name(KEYS)]).collect());
    assert_eq!(sorted(cluster.list(2, Level::One, 100).unwrap()), all_but(&[]), "the replica lags");
    assert_eq!(sorted(cluster.list(0, Level::All, 100).unwrap()), expected);
    assert_eq!(sorted(cluster.list(2, Level::One, 100).unwrap()), expected);
}

#[test]
fn an_item_says_all_that_a_get_of_its_key_says() {
    for policy in [Policy::Siblings, Policy::Lww] {
        let mut cluster = partition(policy, 3);
        let put = Operation::Put {
            value: "typed".into(),
            content_type: Some("text/plain".into()),
            basis: Basis::Context(cluster.get(0, Level::All).context),
            request_id: RequestId([9; 16]),
            ttl_ms: Some(60_000),
            base: None,
            merge: Default::default(),
        };
        assert!(matches!(cluster.request(0, Level::All, put), Outcome::Wrote(_)));
        cluster.key = "q".into();
        let Outcome::Scanned(page) = cluster.request(1, Level::Quorum, Operation::Scan(values())) else {
            panic!("no page")
        };
        assert!(matches!(page.pieces[..], [Piece::Values(_)]), "{page:?}");
        for item in cluster.scan(1, Level::Quorum, "q", values()).unwrap() {
            cluster.key = item.key.clone();
            let got = GetReply { acks: Acks::default(), ..cluster.get(1, Level::Quorum) };
            assert_eq!(item.got, Some(Ok(got).into()));
        }
    }
}

#[test]
fn values_of_any_length_and_conflicts_between_them_are_each_shown_as_a_get_shows_them() {
    let mut cluster = partition(Policy::Siblings, 0);
    let mut expected = Vec::new();
    for (sort, lengths) in
        (1..).zip([&[0][..], &[600], &[3], &[600, 5], &[512], &[1 << 20], &[200_000], &[1 << 20], &[1]])
    {
        cluster.key = key::joined(b"p", &[sort]).unwrap();
        for length in lengths {
            cluster.wrote(0, Level::All, &sort.to_string().repeat(*length), Basis::Blind);
        }
        let got = GetReply { acks: Acks::default(), ..cluster.get(0, Level::All) };
        expected.push(Item { key: cluster.key.clone(), got: Some(Ok(got).into()) });
    }
    for (node, limit) in [(0, 100), (1, 2), (2, 4), (3, 5)] {
        assert!(
            cluster.scan(node, Level::Quorum, "p", Scan { limit, ..values() }).unwrap() == expected,
            "at {node}"
        );
    }
}
