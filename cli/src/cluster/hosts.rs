//! Checks, for `doctor`, that zones keep the copies of a key off members that share a host.
//!
//! Members share a host if their peer addresses differ only in the port.

use super::datacenters;
use merganser_client::proto::{Finding, NodeStatus, finding::Verdict};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// With fewer zones than the usual number of copies, a zone holds two of them, which may be on one host.
const ZONES_MIN: usize = 3;

/// Returns a warning for each host whose zones let it hold several copies of a key.
pub(crate) fn examine(nodes: &[NodeStatus]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for datacenter in datacenters::names(nodes) {
        let mut hosts: BTreeMap<String, Vec<&NodeStatus>> = BTreeMap::new();
        let mut zones = BTreeSet::new();
        for node in nodes.iter().filter(|node| node.weight > 0.0 && datacenters::of(node) == datacenter) {
            hosts.entry(host_of(&node.peer_address)).or_default().push(node);
            zones.insert(node.zone.as_str());
        }
        // On a single host, as in development, no choice of zones would help.
        if hosts.len() == 1 {
            continue;
        }
        for (host, members) in &hosts {
            let problem = if members.iter().any(|member| member.zone != members[0].zone) {
                "they are in different zones"
            } else if members.len() > 1 && zones.len() < hosts.len().min(ZONES_MIN) {
                "there are too few zones"
            } else {
                continue;
            };
            let names = members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
            let what = format!("{names} run on {host} and may hold copies of the same key: {problem}");
            let advice = "give all members of a host one zone, named after the host or its rack: \
                          `merganser cluster preview --zone NAME=ZONE`";
            findings.push(Finding {
                area: "peers".into(),
                verdict: Verdict::Warning.into(),
                what,
                advice: advice.into(),
            });
        }
    }
    findings
}

fn host_of(address: &str) -> String {
    if address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback()) {
        return "localhost".into();
    }
    address.rsplit_once(':').map_or(address, |(host, _)| host).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARED: [&str; 4] = ["one:1", "One:2", "two:1", "three:1"];

    fn nodes(addresses: [&str; 4], zones: [&str; 4]) -> [NodeStatus; 4] {
        std::array::from_fn(|at| NodeStatus {
            name: format!("n{at}"),
            peer_address: addresses[at].into(),
            zone: zones[at].into(),
            weight: 1.0,
            ..Default::default()
        })
    }

    #[test]
    fn members_of_a_host_need_one_zone() {
        for (zones, problem) in [
            (["a", "b", "c", "d"], "different zones"),
            (["a", "a", "b", "b"], "too few zones"),
            ([""; 4], "too few zones"),
        ] {
            let found = examine(&nodes(SHARED, zones));
            assert_eq!(found.len(), 1, "{found:?}");
            let what = &found[0].what;
            assert!(what.starts_with("n0, n1 run on one ") && what.ends_with(problem), "{what}");
        }
    }

    #[test]
    fn harmless_layouts_pass() {
        let mut without_keys = nodes(SHARED, [""; 4]);
        without_keys[0].weight = 0.0;
        for layout in [
            nodes(SHARED, ["a", "a", "b", "c"]),
            nodes(["a:1", "b:1", "c:1", "d:1"], [""; 4]),
            nodes(["127.0.0.1:1", "127.0.0.1:2", "[::1]:3", "localhost:4"], ["a", "b", "c", "d"]),
            without_keys,
        ] {
            assert!(examine(&layout).is_empty(), "{layout:?}");
        }
    }
}
