//! Tests of catalog encoding and of applying decrees.

use super::*;
use crate::base::id::NodeId;
use crate::model::version::Stamp;

fn encode(catalog: &Catalog) -> Bytes {
    let mut bytes = BytesMut::new();
    catalog.put(&mut bytes);
    bytes.freeze()
}

fn decode(bytes: Bytes) -> Result<Catalog, Malformed> {
    Catalog::read(&mut Reader::new(bytes))
}

fn entry(name: &str, millis: u64) -> KeyspaceEntry {
    let plugin = PluginRef { name: "or-set".into(), hash: PluginHash([7; 32]) };
    let settings = Settings { plugin_budget: Some(7), ..Settings::new(Policy::Lattice(plugin)) };
    KeyspaceEntry {
        id: KeyspaceEntry::id_of(name),
        name: name.into(),
        settings,
        epoch: 3,
        previous: None,
        former: vec![PluginRef { name: "set".into(), hash: PluginHash([6; 32]) }],
        revision: Revision { counter: millis, stamp: Stamp { millis, logical: 1 }, node: NodeId(9) },
    }
}

fn principal(name: &str) -> Principal {
    let token = |text: &[u8], expires_ms| AccessToken { hash: TokenHash::of(text), expires_ms };
    Principal {
        name: name.into(),
        tokens: vec![token(b"new", None), token(b"old", Some(7))],
        grants: ["read:carts", "write:shop-*", "operator"].map(|grant| grant.parse().unwrap()).into(),
    }
}

fn principals(counter: u64, names: &[&str]) -> Option<Principals> {
    let revision = Revision { counter, stamp: Stamp { millis: 1, logical: 1 }, node: NodeId(9) };
    let by_name = names.iter().map(|name| (name.to_string(), principal(name))).collect();
    Some(Principals { revision, by_name })
}

#[test]
fn a_catalog_round_trips_and_truncated_ones_are_refused() {
    let mut catalog = Catalog::default();
    catalog.keyspaces.insert("carts".into(), entry("carts", 5));
    for names in [&["ada"][..], &["ada", "bob@example.com"]] {
        let bytes = encode(&catalog);
        assert_eq!(decode(bytes.clone()).as_ref(), Ok(&catalog));
        for length in 0..bytes.len() {
            assert!(decode(bytes.slice(..length)).is_err());
        }
        catalog.principals = principals(1, names);
    }
}

#[test]
fn a_catalog_without_principals_is_written_as_before_there_were_any() {
    assert_eq!(encode(&Catalog::default())[..], [3, 0, 0]);
}

#[test]
fn a_decree_replaces_the_entries_that_it_names_and_no_others() {
    let of =
        |names: &[&str], counter| names.iter().map(|name| (name.to_string(), entry(name, counter))).collect();
    let mut catalog =
        Catalog { keyspaces: of(&["x", "y"], 5), principals: principals(1, &["ada"]), ..Catalog::default() };
    catalog.apply(&Catalog { keyspaces: of(&["y", "z"], 6), ..Catalog::default() });
    assert!(catalog.keyspaces.values().map(|entry| entry.revision.counter).eq([5, 6, 6]));
    assert_eq!(catalog.principals, principals(1, &["ada"]));
    catalog.apply(&Catalog { principals: principals(7, &["bob"]), ..Catalog::default() });
    assert_eq!(catalog.principals, principals(7, &["bob"]));
}

#[test]
fn a_name_whose_id_another_name_has_gets_another_id() {
    let other = KeyspaceEntry { id: KeyspaceEntry::id_of("x"), ..entry("y", 1) };
    let catalog = Catalog { keyspaces: [("y".into(), other.clone())].into(), ..Catalog::default() };
    assert_ne!(catalog.new_id("x", other.revision, 1), other.id);
    assert_eq!(catalog.new_id("z", other.revision, 1), KeyspaceEntry::id_of("z"));
}

#[test]
fn a_configuration_that_was_decoded_does_not_keep_its_metadata_alive() {
    let mut catalog = Catalog::default();
    let mut carts = entry("carts", 5);
    carts.settings.plugin_config = Bytes::from_static(&[7; 200]);
    catalog.keyspaces.insert("carts".into(), carts);
    let bytes = encode(&catalog);
    let whole = bytes.as_ptr_range();
    let decoded = decode(bytes.clone()).unwrap();
    let config = &decoded.keyspaces["carts"].settings.plugin_config;
    assert!(
        !whole.contains(&config.as_ptr()),
        "a slice would keep one copy of the metadata alive for each keyspace"
    );
}

#[test]
fn a_revision_has_one_text() {
    let revision =
        |counter, millis| Revision { counter, stamp: Stamp { millis, logical: 0 }, node: NodeId(1) };
    let text = revision(7, 12).to_string();
    assert_eq!(text.parse(), Ok(revision(7, 12)));
    for wrong in ["", "7", "7.12.0", "7.12.0.1.1", "07.12.0.0000000000000001", "x.12.0.0000000000000001"] {
        assert!(wrong.parse::<Revision>().is_err(), "{wrong}");
    }
}

#[test]
fn names_that_pass_for_hashes_paths_or_options_are_refused() {
    let hash = "4".repeat(64);
    for (name, right) in
        [("cart", true), (".a", true), (".", false), ("..", false), ("-x", false), (hash.as_str(), false)]
    {
        assert_eq!(PluginEntry::check_name(name).is_ok(), right, "{name}");
    }
}
