//! Checks that the formats of protocol 5 keep their meaning. The bytes in `protocol_5.hex` must never change.

use crate::base::record::Record;
use crate::base::wire::Reader;
use crate::model::catalog::{Catalog, KeyspaceEntry, Policy, Protocol, Settings};
use crate::model::plugin::{Base, LawCheck, LawOutcome, PluginSibling, World};
use crate::model::three_way::bases;
use crate::model::version::{Context, KeyState, Past, Shown, TokenSigner, codec};
use bytes::Bytes;

fn fixture(name: &str) -> Bytes {
    hex_line(include_str!("protocol_5.hex"), name)
}

pub(super) fn hex_line(lines: &str, name: &str) -> Bytes {
    let hex = lines.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn state() -> KeyState {
    codec::state(&Record { head: fixture("head"), body: fixture("body") }).unwrap()
}

#[test]
fn a_record_has_its_ancestors_and_its_base() {
    let KeyState::Causal(siblings) = state() else { panic!("not siblings") };
    let (dot, version) = siblings.iter().next().unwrap();
    let mut past = Past::of(*dot, version);
    let values: Vec<Bytes> = (0..past.ancestors().len()).map(|index| past.value(index).unwrap()).collect();
    let expected = [
        "bread cheese eggs flour milk rice tea",
        "bread cheese eggs flour milk tea",
        "bread cheese flour milk tea",
        "apples bread cheese flour milk tea",
    ];
    assert_eq!(values, expected);
    let shown = siblings.iter().map(|(dot, version)| PluginSibling {
        dots: vec![*dot],
        stamp: version.stamp,
        content: version.content.value().cloned(),
        content_type: None,
    });
    let base = Base::Value { value: expected[2].into(), content_type: None };
    let settings = Settings::new(Policy::Siblings);
    assert_eq!(bases(&settings, &siblings, &shown.collect::<Vec<_>>()), [base]);
    assert_eq!(codec::record(&state()), Record { head: fixture("head"), body: fixture("body") });
}

#[test]
fn a_token_has_its_lineage_and_the_hash_of_its_value() {
    let signer = TokenSigner::with_keys(vec![(1, [7; 32])]);
    let context = signer.verify_and_decode(KeyspaceEntry::id_of("k"), b"key", &fixture("token")).unwrap();
    assert_eq!(
        context,
        Context::of_state(&state(), crate::base::id::Millis(0), Some(Shown::of(Some(b"shown"))))
    );
}

#[test]
fn a_catalog_has_its_ancestors_and_law_checks() {
    let catalog = Catalog::read(&mut Reader::new(fixture("catalog"))).unwrap();
    assert_eq!(
        (catalog.cluster_settings.as_ref().unwrap().protocol, catalog.keyspaces["k"].settings.ancestors),
        (Protocol(5), 8)
    );
    let plugin = catalog.plugins.values().next().unwrap();
    let check = LawCheck { outcome: LawOutcome::Failed, report: "L3 is broken".into() };
    assert_eq!((plugin.world, &plugin.law_check), (World::ThreeWay, &Some(check)));
}
