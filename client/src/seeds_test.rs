//! Tests for which seeds receive requests as a cluster's datacenters change.

use super::*;

fn seeds(datacenter: Option<&str>) -> Seeds {
    Seeds::new(vec!["a".into(), "b".into(), "c".into()], datacenter.map(String::from))
}

fn record(seeds: &mut Seeds, address: &str, datacenter: &str, others: &[&str]) -> Result<(), String> {
    let other = |name: &&str| v1::TopologyDatacenter { name: (*name).into(), ..Default::default() };
    let others = others.iter().map(other).collect();
    seeds.record(
        &address.into(),
        &v1::TopologyReply { datacenter: datacenter.into(), others, ..Default::default() },
    )
}

#[test]
fn seeds_must_report_once_the_cluster_has_a_second_datacenter() {
    let mut seeds = seeds(None);
    record(&mut seeds, "a", "default", &[]).unwrap();
    assert_eq!((seeds.usable().join(" "), seeds.unreported().count()), ("a b c".into(), 0));
    record(&mut seeds, "a", "default", &["us"]).unwrap();
    assert_eq!((seeds.usable().join(" "), seeds.unreported().count()), ("a".into(), 2));
    record(&mut seeds, "c", "default", &["us"]).unwrap();
    assert_eq!(seeds.usable().join(" "), "a c");
}

#[test]
fn the_client_does_not_switch_even_if_its_datacenter_is_removed() {
    let mut seeds = seeds(None);
    record(&mut seeds, "a", "eu", &["us"]).unwrap();
    assert_eq!(record(&mut seeds, "b", "us", &[]), Err("eu".into()));
    assert_eq!(seeds.usable().join(" "), "a");
}

#[test]
fn without_a_local_seed_the_member_that_responded_is_usable() {
    let mut seeds = seeds(Some("eu"));
    assert_eq!(record(&mut seeds, "a", "us", &["eu"]), Err("eu".into()));
    record(&mut seeds, "member", "eu", &["us"]).unwrap();
    assert_eq!(seeds.usable().join(" "), "member");
}
