//! Tests for the order in which nodes are tried.

use super::*;

fn node(name: &str, up: bool) -> v1::TopologyNode {
    v1::TopologyNode {
        name: name.into(),
        client_address: format!("{name}:1"),
        seed: None,
        zone: String::new(),
        weight: 1.0,
        vnodes: 256,
        up,
    }
}

fn topology(up: [bool; 5]) -> Topology {
    let names = ["a", "b", "c", "d", "e"];
    Topology::from_wire(v1::TopologyReply {
        layout_version: 1,
        nodes: names.iter().zip(up).map(|(name, up)| node(name, up)).collect(),
        keyspaces: vec![v1::TopologyKeyspace { name: "k".into(), n: 3, id: 9 }],
        ..Default::default()
    })
}

#[test]
fn while_members_change_a_key_is_asked_of_the_ring_that_its_arc_is_read_from() {
    let (mut next_sectors, keyspace) = (vec![0; 128], v1::TopologyKeyspace { name: "k".into(), n: 1, id: 9 });
    next_sectors[64..].fill(u8::MAX);
    let weightless = |name| v1::TopologyNode { weight: 0.0, ..node(name, true) };
    let topology = Topology::from_wire(v1::TopologyReply {
        layout_version: 5,
        nodes: vec![node("a", true), weightless("b")],
        keyspaces: vec![keyspace],
        next_nodes: vec![weightless("a"), node("b", true)],
        next_sectors: next_sectors.into(),
        ..Default::default()
    });
    for key in (0..20).map(|key| key.to_string()) {
        let has_moved = ring::token(KeyspaceId(9), key.as_bytes()).0 >= 1 << 63;
        assert_eq!(route(&topology, &key, &[])[0], if has_moved { "b:1" } else { "a:1" });
    }
}

fn route(topology: &Topology, key: &str, failing: &[&str]) -> Vec<String> {
    let seeds = ["seed:1".into(), "a:1".into()];
    let reach = |address: &str| if failing.contains(&address) { Reach::Failing } else { Reach::Responsive };
    let candidates = topology.candidates(Some(("k", key.as_bytes())), &seeds, reach);
    candidates.iter().map(ToString::to_string).collect()
}

#[test]
fn the_walk_of_the_ring_comes_first_and_every_address_once() {
    let topology = topology([true; 5]);
    for key in ["x", "y", "z"] {
        let primaries = topology.primaries("k", key.as_bytes());
        let primaries: Vec<String> = primaries.iter().map(|member| member.address.to_string()).collect();
        let asked = route(&topology, key, &[]);
        assert_eq!(primaries.len(), 3);
        assert_eq!(asked[..3], primaries);
        let mut all = asked.clone();
        all.sort();
        assert_eq!(all, ["a:1", "b:1", "c:1", "d:1", "e:1", "seed:1"]);
        assert_eq!(asked[5], "seed:1");
    }
}

#[test]
fn nodes_thought_down_come_after_live_ones_and_failing_ones_last() {
    let all_up = route(&topology([true; 5]), "x", &[]);
    let (first, second) = (all_up[0].as_str(), all_up[1].as_str());
    let up = ["a", "b", "c", "d", "e"].map(|name| first != format!("{name}:1"));
    let with_one_down = route(&topology(up), "x", &[]);
    assert_eq!(with_one_down[0], second);
    assert_eq!(with_one_down[5], first);
    let with_one_failing = route(&topology(up), "x", &[second]);
    assert_eq!(with_one_failing[0], all_up[2]);
    assert_eq!(with_one_failing[4..], [first.to_owned(), second.to_owned()]);
}

#[test]
fn second_candidate_has_responded_before() {
    let topology = topology([true; 5]);
    let seeds = ["seed:1".into()];
    let reach = |address: &str| if address == "seed:1" { Reach::Responsive } else { Reach::Untried };
    let candidates = topology.candidates(Some(("k", b"x")), &seeds, reach);
    let primaries = topology.primaries("k", b"x");
    assert_eq!((&*candidates[0], &*candidates[1]), (&*primaries[0].address, "seed:1"));
    assert_eq!(candidates[2], primaries[1].address);
}

#[test]
fn an_unknown_keyspace_or_no_topology_still_finds_somebody() {
    let seeds = ["seed:1".into()];
    let unknown = topology([true; 5]).candidates(Some(("new", b"x")), &seeds, |_| Reach::Untried);
    assert_eq!(unknown.len(), 6);
    let none = Topology::empty().candidates(Some(("k", b"x")), &seeds, |_| Reach::Failing);
    assert_eq!(none.iter().map(|address| &**address).collect::<Vec<_>>(), ["seed:1"]);
}

#[test]
fn a_node_with_absurd_numbers_takes_no_memory_and_stays_reachable() {
    let mut absurd = [node("a", true), node("b", true), node("c", true), node("d", true)];
    absurd[0].vnodes = u32::MAX;
    absurd[1].weight = f64::NAN;
    absurd[2].weight = f64::INFINITY;
    let reply = v1::TopologyReply { layout_version: 1, nodes: absurd.into(), ..Default::default() };
    let topology = Topology::from_wire(reply);
    assert_eq!(topology.ring.nodes().len(), 1);
    assert_eq!(topology.candidates(None, &[], |_| Reach::Untried).len(), 4);
}

/// The other clients compute the ring by themselves, and check it against the same table.
#[test]
fn primaries_match_the_shared_table() {
    let rows: Vec<serde_json::Value> =
        serde_json::from_str(include_str!("../../clients/conformance/rings.json")).unwrap();
    for row in rows {
        let nodes = row["nodes"].as_array().unwrap().iter().map(|given| v1::TopologyNode {
            zone: given["zone"].as_str().unwrap_or_default().into(),
            weight: given["weight"].as_f64().unwrap(),
            vnodes: given["vnodes"].as_u64().unwrap() as u32,
            seed: given["seed"].as_str().map(|seed| seed.parse().unwrap()),
            ..node(given["name"].as_str().unwrap(), true)
        });
        let [n, id] = ["n", "keyspace_id"].map(|field| row[field].as_u64().unwrap() as u32);
        let topology = Topology::from_wire(v1::TopologyReply {
            nodes: nodes.collect(),
            keyspaces: vec![v1::TopologyKeyspace { name: "k".into(), n, id }],
            ..Default::default()
        });
        for (number, expected) in row["primaries"].as_array().unwrap().iter().enumerate() {
            let primaries = topology.primaries("k", format!("key-{number}").as_bytes());
            let names: Vec<&str> = primaries.iter().map(|member| &*member.name).collect();
            assert_eq!(*expected, names.join(" "), "keyspace {id}, key {number}");
        }
    }
}
