//! The compiled plugins of every release load and give the same answers, as core modules and as components.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use merganser_plugin_host::{
    Answer, Base, Call, Error, KeyInfo, Limits, Loaded, Operation, Revision, Sibling, World, laws,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use crate::built_ins::{HOST, kept, operation, sibling};

const FIRST_RELEASE: &str = "0.1.0";
const THREE_WAY_CART: &str = "three-way-cart";
const WITHOUT_THREE_WAY: [&str; 2] = [FIRST_RELEASE, "0.1.1"];

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/compatibility/releases")
}

fn module(release: &str, name: &str) -> Vec<u8> {
    std::fs::read(releases().join(release).join(format!("plugins/artifacts/{name}.wasm"))).expect(name)
}

/// Wraps a module as `wasm-tools component new` does, following the module's own metadata.
fn component(module: &[u8]) -> Vec<u8> {
    ComponentEncoder::default().validate(true).module(module).unwrap().encode().unwrap()
}

/// Renames the module's metadata sections so that they are no longer recognized.
fn without_metadata(module: &[u8]) -> Vec<u8> {
    let mut bare = module.to_vec();
    for at in (0..module.len()).filter(|&at| module[at..].starts_with(b"component-type")) {
        bare[at] = b'_';
    }
    bare
}

/// Loads the plugin of each release, in both forms.
fn each_release(name: &str, check: impl Fn(&str, &Loaded)) {
    let directories = std::fs::read_dir(releases()).unwrap().map(Result::unwrap);
    let directories: Vec<_> = directories.filter(|entry| entry.path().is_dir()).collect();
    assert!(directories.len() > WITHOUT_THREE_WAY.len());
    for directory in directories {
        let release = directory.file_name().into_string().unwrap();
        if name == THREE_WAY_CART && WITHOUT_THREE_WAY.contains(&release.as_str()) {
            continue;
        }
        let module = module(&release, name);
        for wasm in [component(&module), module] {
            let loaded = HOST.load(&wasm).unwrap_or_else(|error| panic!("{name} of {release}: {error}"));
            assert_eq!(loaded.revision == Revision::First, release == FIRST_RELEASE, "{name} of {release}");
            check(&release, &loaded);
        }
    }
}

fn invoke(plugin: &Loaded, call: Call) -> Answer {
    HOST.call(&plugin.hash, call).0.unwrap()
}

fn resolve(plugin: &Loaded, siblings: Vec<Sibling>) -> Answer {
    invoke(plugin, Call::Resolve { key: KeyInfo::default(), siblings })
}

fn value(plugin: &Loaded, call: Call) -> Bytes {
    match invoke(plugin, call) {
        Answer::Value(value) => value,
        other => panic!("{other:?}"),
    }
}

fn carts() -> Vec<Sibling> {
    vec![sibling(1, 1, r#"{"milk":1,"tea":1}"#), sibling(2, 2, r#"{"milk":2}"#)]
}

const MERGED_CART: &str = r#"{"milk":2,"tea":1}"#;

#[test]
fn released_resolvers_give_the_same_verdicts() {
    each_release("template-cart", |release, cart| {
        let content_type = (release != FIRST_RELEASE).then(|| "application/json".into());
        assert_eq!(resolve(cart, carts()), Answer::Keep { value: MERGED_CART.into(), content_type });
        let deleted = |actor| Sibling { content: None, ..sibling(actor, 1, "") };
        assert_eq!(resolve(cart, vec![deleted(1), deleted(2)]), Answer::Delete);
        let answer = resolve(cart, vec![sibling(1, 1, "{}"), sibling(2, 2, "no cart")]);
        assert!(matches!(&answer, Answer::Unresolved(reason) if !reason.is_empty()), "{answer:?}");
        let answer = invoke(cart, Call::Validate { key: KeyInfo::default(), value: "no cart".into() });
        assert!(matches!(answer, Answer::Rejected { .. }), "{answer:?}");
    });
}

#[test]
#[ignore = "long: compiles several modules"]
fn released_three_way_plugins_use_the_base() {
    each_release(THREE_WAY_CART, |release, cart| {
        assert_eq!(cart.world, World::ThreeWay);
        let ancestor = Base::Value { value: r#"{"milk":1,"tea":1}"#.into(), content_type: None };
        // Only the ancestor shows that the second cart removed the tea.
        for (base, merged) in
            [(ancestor, r#"{"milk":2}"#), (Base::None, MERGED_CART), (Base::Lost, MERGED_CART)]
        {
            let [left, right] = carts().try_into().unwrap();
            let answer = invoke(cart, Call::ThreeWay { key: KeyInfo::default(), base, left, right });
            let content_type = Some("application/json".into());
            assert_eq!(answer, Answer::Keep { value: merged.into(), content_type }, "{release}");
        }
    });
}

#[test]
#[ignore = "long: compiles several modules"]
fn released_replicated_types_count_and_recognize_retries() {
    each_release("pn-counter", |release, counter| {
        assert_eq!(counter.world, World::ReplicatedType);
        let key = KeyInfo::default;
        let apply = |state, body: &'static str, dot, id: &'static str| {
            let operation = Operation { op_id: id.into(), ..operation(body, dot) };
            value(counter, Call::Apply { key: key(), state, operation })
        };
        let count = |state| value(counter, Call::Query { key: key(), state, path: Bytes::new() });
        let five = apply(None, "+5", (1, 1), "first");
        let retried = apply(Some(five), "+5", (1, 2), "first");
        let states = vec![retried, apply(None, "-2", (2, 1), "second")];
        let merged = value(counter, Call::Merge { key: key(), states });
        assert_eq!(count(merged.clone()), "3", "{release}");
        let retired = value(counter, Call::Retire { key: key(), state: merged, actors: vec![1] });
        assert_eq!(count(apply(Some(retired), "+1", (2, 2), "third")), "4", "{release}");

        let report = laws::check(&HOST, &counter.hash, &laws::Corpus::default(), laws::Options::new(1, 10));
        assert!(!report.refused(), "{release}: {report}");
    });
}

#[test]
fn a_plugin_of_the_first_release_gets_at_least_the_fuel_that_it_had() {
    let budget = HOST.load(&module(FIRST_RELEASE, "template-cart")).unwrap().description.budget;
    for input_bytes in [0, 1_000, 45_000, 1 << 20] {
        let released = u64::min(200_000_000 + 100_000 * input_bytes, 20_000_000_000);
        assert!(Limits::default().fuel(budget, input_bytes) >= released, "{input_bytes} bytes");
    }
}

#[test]
fn a_module_without_metadata_is_read_only_as_far_as_both_revisions_agree() {
    for (release, revision) in [(FIRST_RELEASE, Revision::First), ("0.1.1", Revision::Second)] {
        let cart = HOST.load(&without_metadata(&module(release, "template-cart"))).unwrap();
        assert_eq!((cart.revision, resolve(&cart, carts())), (Revision::First, kept(MERGED_CART)));
        // The revision of a replicated type can be inferred from its exports.
        assert_eq!(HOST.load(&without_metadata(&module(release, "pn-counter"))).unwrap().revision, revision);
    }
}

#[test]
fn an_unknown_revision_is_refused_although_its_core_signatures_fit() {
    let first = include_str!("../wit/revision-1.wit");
    let second = include_str!("../../plugin-sdk/wit/plugin.wit");
    for (contract, from, to) in [
        (first, "keep(list<u8>)", "keep(tuple<u32, list<u8>>)"),
        (first, "summary: string,", "summary: string, budget: u32,"),
        (second, "logical: u32", "logical: u64"),
    ] {
        assert!(contract.contains(from));
        let mut wit = wit_parser::Resolve::default();
        let package = wit.push_str("plugin.wit", &contract.replace(from, to)).unwrap();
        let world = wit.select_world(&[package], Some("resolver")).unwrap();
        let mut module = without_metadata(&module(FIRST_RELEASE, "template-cart"));
        embed_component_metadata(&mut module, &wit, world, StringEncoding::UTF8, false).unwrap();
        for wasm in [component(&module), module] {
            let error = HOST.load(&wasm).unwrap_err();
            assert!(
                matches!(&error, Error::WrongExports(why) if why.contains("unknown revision")),
                "{to}: {error}"
            );
        }
    }
}
