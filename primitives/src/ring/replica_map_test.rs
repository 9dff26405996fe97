//! Tests of placement across datacenters, and of changes of the replication factor.

use super::*;

fn datacenter(name: &str) -> Datacenter {
    name.parse().unwrap()
}

fn nodes(name: &str, count: usize) -> Vec<RingNode> {
    let node = |i| RingNode::new(NodeId::from_name(&format!("{name}{i}")), "", 1.0, 16);
    (0..count).map(|i| RingNode { datacenter: datacenter(name), ..node(i) }).collect()
}

fn factor(copies: &[(&str, u32)]) -> Result<ReplicationFactor, String> {
    ReplicationFactor::new(copies.iter().map(|(name, n)| (datacenter(name), *n)).collect())
}

#[test]
fn each_datacenter_places_its_copies_as_if_it_were_alone() {
    let (eu, us) = (nodes("eu", 5), nodes("us", 7));
    let ring = Ring::new([eu.clone(), us.clone(), nodes("ap", 2)].concat()).with_fallbacks(3);
    let map = ring.replica_map(factor(&[("us", 2), ("eu", 3)]).unwrap(), None);
    let (eu, us) = (Ring::new(eu).with_fallbacks(3), Ring::new(us).with_fallbacks(3));
    assert!(map.spans_datacenters());
    for token in Slot::all().map(Slot::first_token) {
        assert_eq!(map.primaries(token)[..], [&us.primaries(token, 2)[..], eu.primaries(token, 3)].concat());
        assert_eq!(map.fallbacks(token), [us.fallbacks(token, 2), eu.fallbacks(token, 3)].concat());
        assert_eq!(map.primaries_in(token, datacenter("eu")), &eu.primaries(token, 3)[..]);
        assert_eq!(map.primaries_in(token, datacenter("ap")), []);
        assert_eq!(map.read_set(token).serving(datacenter("ap")).primaries, us.primaries(token, 2));
    }
}

#[test]
fn a_new_replication_factor_is_read_only_in_the_arcs_that_have_moved() {
    let members = Ring::new(nodes("default", 6));
    let moved = Arcs::from(Arcs::ALL.split(SECTORS / 2).next().unwrap());
    let ring = members.clone().with_next(members, Transition { reads_next: moved, ..Transition::default() });
    let map = ring.replica_map(ReplicationFactor::of(3), Some(ReplicationFactor::of(5)));
    assert!(!map.spans_datacenters());
    for slot in Slot::all() {
        let token = slot.first_token();
        let written = map.other_primaries(token).map(|(nodes, duty)| (nodes.len(), duty));
        let expected = if moved.contains(slot) { (5, None) } else { (3, Some((5, WriteRole::Copy))) };
        assert_eq!((map.primaries(token).len(), written), expected);
        assert_eq!(map.fallbacks(token).iter().filter(|node| map.is_fallback(**node, token)).count(), 1);
    }
}

#[test]
fn invalid_names_and_lists_are_refused() {
    for name in ["", "EU", "eu west", "eu=3", "\u{e9}", &"a".repeat(33)] {
        assert!(name.parse::<Datacenter>().is_err(), "{name:?}");
    }
    assert_eq!(datacenter(&"a".repeat(32)).as_str(), "a".repeat(32));
    let four = [("a", 1), ("b", 1), ("c", 1), ("d", 1)];
    for copies in [&[][..], &[("a", 0)], &[("a", N_MAX + 1)], &[("a", 1), ("a", 2)], &four] {
        assert!(factor(copies).is_err(), "{copies:?}");
    }
    assert_eq!(factor(&[("us", 2), ("eu", 3)]).unwrap().to_string(), "us=2,eu=3");
}
