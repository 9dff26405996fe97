//! Decides in which datacenters a restored keyspace gets its copies.
//!
//! Data may be kept out of a datacenter for legal reasons, so it goes to a new one only if the operator names
//! that one, or if the cluster has no other.

use crate::failure::Failure;
use crate::output::copies_text;
use merganser_client::Topology;
use merganser_client::proto::Copies;
use std::collections::BTreeMap;

/// The number of members that store keys, by datacenter.
pub(super) type Datacenters<'a> = BTreeMap<&'a str, u32>;

pub(super) fn datacenters(topology: &Topology) -> Datacenters<'_> {
    let here = topology.members().filter(|member| member.weight > 0.0).count();
    let mut datacenters = Datacenters::from([(topology.datacenter(), here as u32)]);
    datacenters.extend(topology.other_datacenters().map(|(name, members)| (name, members.len() as u32)));
    datacenters
}

fn names(datacenters: &Datacenters<'_>) -> String {
    Vec::from_iter(datacenters.keys().copied()).join(", ")
}

/// Returns as many of the `wanted` copies as the cluster can hold.
pub(super) fn place(wanted: &[Copies], datacenters: &Datacenters<'_>) -> Result<Vec<Copies>, Failure> {
    if let [only] = Vec::from_iter(datacenters.keys())[..] {
        // With one datacenter, N may exceed the number of members.
        let n = wanted.iter().find(|it| it.datacenter == *only).map_or(most(wanted), |it| it.n);
        return Ok(vec![Copies { datacenter: only.to_string(), n }]);
    }
    let mut copies = wanted.to_vec();
    for Copies { datacenter, n } in &mut copies {
        *n = datacenters.get(datacenter.as_str()).map_or(0, |members| *members.min(n));
    }
    copies.retain(|it| it.n > 0);
    if copies.is_empty() {
        let (wanted, names) = (copies_text(wanted), names(datacenters));
        let what = format!("its copies are {wanted}, but this cluster has the datacenters {names}");
        return Err(Failure::usage(what, "choose its datacenters with --copies"));
    }
    Ok(copies)
}

/// Refuses copies in a datacenter that the cluster lacks.
pub(super) fn check(chosen: &[Copies], datacenters: &Datacenters<'_>) -> Result<(), Failure> {
    match chosen.iter().find(|it| !datacenters.contains_key(it.datacenter.as_str())) {
        Some(Copies { datacenter, .. }) => Err(Failure::usage(
            format!("the cluster has no datacenter {datacenter}"),
            format!("choose among {}", names(datacenters)),
        )),
        None => Ok(()),
    }
}

/// Returns the N of a keyspace with these copies.
pub(super) fn most(copies: &[Copies]) -> u32 {
    copies.iter().map(|it| it.n).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::per_datacenter;

    #[test]
    fn copies_stay_in_their_datacenters() {
        for (wanted, members, expected) in [
            ("eu=2", &[("eu", 3), ("us", 3)][..], Some("eu=2")),
            ("eu=3,us=2", &[("eu", 1), ("us", 3), ("asia", 3)], Some("eu=1,us=2")),
            ("eu=3,us=1", &[("us", 3), ("asia", 3)], Some("us=1")),
            ("eu=3,us=1", &[("default", 1)], Some("default=3")),
            ("default=3", &[("default", 3), ("us", 3)], Some("default=3")),
            ("default=3", &[("eu", 3), ("us", 3)], None),
        ] {
            let placed =
                place(&per_datacenter(wanted).unwrap().to_proto(), &members.iter().copied().collect());
            assert_eq!(placed.ok().map(|copies| copies_text(&copies)).as_deref(), expected, "{wanted}");
        }
    }
}
