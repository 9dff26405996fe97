//! Detects peers whose layout settings differ. All members must agree on them, or one would write a key where
//! another does not read it.
//!
//! The first frame of a link carries digests of the member names, datacenters, zones and weights, plus the
//! number of vnodes, as stored in the cluster metadata (see `boot`). Addresses are excluded, because nodes may
//! reach a member under different names.

use crate::base::config::Cluster;
use merganser_core::base::ring::Datacenter;
use merganser_proto::internal::v1::Layout;

const DIGEST_BYTES: usize = 16;

/// Returns the layout digests of this node's configuration.
pub(super) fn of(cluster: &Cluster) -> Layout {
    let mut members: Vec<_> = cluster.members.iter().collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let digest = |part: fn(&crate::base::config::Member) -> Vec<u8>| {
        let mut hasher = blake3::Hasher::new();
        for member in &members {
            for bytes in [member.name.as_bytes(), &part(member)] {
                hasher.update(&(bytes.len() as u64).to_be_bytes());
                hasher.update(bytes);
            }
        }
        bytes::Bytes::copy_from_slice(&hasher.finalize().as_bytes()[..DIGEST_BYTES])
    };
    Layout {
        members: digest(|_| Vec::new()),
        datacenters: match members.iter().all(|member| member.datacenter() == Datacenter::DEFAULT) {
            true => bytes::Bytes::new(),
            false => digest(|member| member.datacenter().to_string().into_bytes()),
        },
        zones: digest(|member| member.zone.as_bytes().to_vec()),
        weights: digest(|member| member.weight.to_be_bytes().to_vec()),
        vnodes: cluster.vnodes,
        message_format: merganser_core::protocol::message::FORMAT.into(),
    }
}

/// Describes the parts that differ, or returns `None` if the layouts match.
pub(super) fn difference(ours: &Layout, theirs: &Layout) -> Option<String> {
    let mut parts = Vec::new();
    if ours.members != theirs.members {
        // With different members, the other digests differ too and add no information.
        parts.push("members (names in `cluster.members`)".to_owned());
    } else {
        let datacenters = ours.datacenters != theirs.datacenters;
        parts.extend(datacenters.then(|| "datacenters (`datacenter` in `cluster.members`)".to_owned()));
        parts.extend((ours.zones != theirs.zones).then(|| "zones (`zone` in `cluster.members`)".to_owned()));
        let weights = ours.weights != theirs.weights;
        parts.extend(weights.then(|| "weights (`weight` in `cluster.members`)".to_owned()));
    }
    if ours.vnodes != theirs.vnodes {
        parts.push(format!("vnodes (`cluster.vnodes` is {} there and {} here)", theirs.vnodes, ours.vnodes));
    }
    if ours.message_format != theirs.message_format {
        parts.push("message formats (it runs another build)".to_owned());
    }
    (!parts.is_empty()).then(|| parts.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Member;

    fn cluster(change: impl FnOnce(&mut Cluster)) -> Layout {
        let member = |name: &str| Member {
            name: name.into(),
            client_address: format!("{name}:1"),
            peer_address: format!("{name}:2"),
            datacenter: String::new(),
            zone: String::new(),
            weight: 1.0,
        };
        let mut cluster = Cluster { members: ["a", "b", "c"].map(member).into(), ..Cluster::default() };
        change(&mut cluster);
        of(&cluster)
    }

    #[test]
    fn each_part_that_differs_is_named_and_order_and_addresses_may_differ() {
        let ours = cluster(|_| {});
        let said = |change: fn(&mut Cluster)| difference(&ours, &cluster(change));
        assert_eq!(said(|_| {}), None);
        assert_eq!(said(|cluster| cluster.members.reverse()), None);
        assert_eq!(said(|cluster| cluster.members[1].peer_address = "elsewhere:2".into()), None);
        assert_eq!(said(|cluster| cluster.members[1].datacenter = "default".into()), None);
        assert!(ours.datacenters.is_empty(), "the default datacenter has no digest");
        type Change = fn(&mut Cluster);
        let cases: [(Change, &str); 5] = [
            (|cluster| cluster.members[0].datacenter = "eu".into(), "datacenters"),
            (|cluster| drop(cluster.members.pop()), "members"),
            (|cluster| cluster.members[0].zone = "east".into(), "zones"),
            (|cluster| cluster.members[2].weight = 2.0, "weights"),
            (|cluster| cluster.vnodes = 64, "vnodes"),
        ];
        for (change, part) in cases {
            let said = difference(&ours, &cluster(change)).expect("they differ");
            assert!(said.starts_with(part) && !said.contains(" and `"), "{said}");
        }
    }
}
