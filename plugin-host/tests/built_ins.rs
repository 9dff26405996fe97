//! Tests that the built-in plugins match their listed hashes and behave correctly through the host.

use std::path::Path;
use std::sync::LazyLock;

use bytes::Bytes;
use merganser_plugin_host::{
    Answer, Call, Host, KeyInfo, Limits, Operation, PluginHash, RejectionKind, Sibling, World, built_in,
};

/// The host shared by these tests. Plugins are compiled on first use, because Automerge takes seconds.
pub(crate) static HOST: LazyLock<Host> = LazyLock::new(|| Host::new(Limits::default()).expect("an engine"));

pub(crate) fn plugin(name: &str) -> PluginHash {
    let plugin = built_in().iter().find(|plugin| plugin.name == name).expect(name);
    if !HOST.contains(&plugin.hash) {
        HOST.load(plugin.wasm).expect(name);
    }
    plugin.hash
}

fn replaced_file(name: &str, release: &str) -> String {
    let dir = if release == "0.1.4" { "../plugins/artifacts" } else { "tests/replaced" };
    format!("{}/{dir}/{release}/{name}.wasm", env!("CARGO_MANIFEST_DIR"))
}

/// Loads the module of a built-in plugin as an earlier release had it.
pub(crate) fn replaced(name: &str, release: &str) -> PluginHash {
    HOST.load(&std::fs::read(replaced_file(name, release)).expect(name)).expect(name).hash
}

pub(crate) fn sibling(actor: u64, millis: u64, value: impl Into<Bytes>) -> Sibling {
    Sibling { dots: vec![(actor, 1)], millis, logical: 0, content: Some(value.into()), content_type: None }
}

pub(crate) fn resolve(name: &str, siblings: Vec<Sibling>) -> Answer {
    let call = Call::Resolve { key: KeyInfo::default(), siblings };
    HOST.call(&plugin(name), call).0.expect(name)
}

/// Returns an operation without an id that directly follows its actor's previous one.
pub(crate) fn operation(body: impl Into<Bytes>, dot: (u64, u64)) -> Operation {
    let (previous, millis) = (dot.1 - 1, 1_700_000_000_000 + dot.1);
    Operation {
        body: body.into(),
        dot,
        previous,
        millis,
        logical: 0,
        op_id: Bytes::new(),
        seen: None,
        attempt: Default::default(),
    }
}

/// Returns a resolver's answer that keeps `value`.
pub(crate) fn kept(value: impl Into<Bytes>) -> Answer {
    Answer::Keep { value: value.into(), content_type: None }
}

fn apply(name: &str, state: Option<Bytes>, op: &str, dot: (u64, u64)) -> Bytes {
    let operation = Operation { op_id: format!("{dot:?}").into(), ..operation(op.to_owned(), dot) };
    let call = Call::Apply { key: KeyInfo::default(), state, operation };
    value(HOST.call(&plugin(name), call).0.expect(name))
}

fn merge(name: &str, states: Vec<Bytes>) -> Bytes {
    value(HOST.call(&plugin(name), Call::Merge { key: KeyInfo::default(), states }).0.expect(name))
}

fn query(name: &str, state: &Bytes, path: &str) -> String {
    let (state, path) = (state.clone(), Bytes::copy_from_slice(path.as_bytes()));
    let answer = HOST.call(&plugin(name), Call::Query { key: KeyInfo::default(), state, path }).0;
    String::from_utf8(value(answer.expect(name)).into()).expect("text")
}

fn value(answer: Answer) -> Bytes {
    match answer {
        Answer::Value(value) => value,
        other => panic!("{other:?}"),
    }
}

#[test]
fn artifacts_are_what_the_list_of_hashes_says() {
    let artifacts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../plugins/artifacts");
    let list = std::fs::read_to_string(artifacts.join("HASHES")).unwrap();
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let wasm = std::fs::read(artifacts.join(columns[2])).unwrap();
        assert_eq!([PluginHash::of(&wasm).to_string(), wasm.len().to_string()], columns[..2], "{line}");
    }
    for plugin in built_in() {
        let line = format!("{}  {:>8}  {}.wasm\n", plugin.hash, plugin.wasm.len(), plugin.name);
        assert!(list.contains(&line), "{line}");
    }
}

#[test]
fn each_replaced_module_is_known_by_its_hash() {
    for plugin in built_in() {
        let files =
            ["0.1.2", "0.1.3", "0.1.4"].map(|release| std::fs::read(replaced_file(plugin.name, release)));
        let hashes: Vec<_> = files.iter().flatten().map(|wasm| PluginHash::of(wasm)).collect();
        assert_eq!(plugin.replaces().collect::<Vec<_>>(), hashes, "{}", plugin.name);
    }
}

#[test]
#[ignore = "long: compiles the built-in plugins"]
fn each_says_who_it_is_and_fulfils_its_world() {
    for plugin in built_in() {
        let loaded = HOST.load(plugin.wasm).expect(plugin.name);
        assert!(HOST.contains(&plugin.hash) && HOST.list().contains(&loaded));
        assert_eq!((loaded.description.name.as_str(), loaded.world), (plugin.name, plugin.world));
        assert_eq!(loaded.checks_size, plugin.checks_size(), "{}", plugin.name);
        assert!(loaded.wrapped && !loaded.description.summary.is_empty(), "{loaded:?}");
    }
}

#[test]
fn lww_keeps_the_latest_and_honours_a_later_delete() {
    assert_eq!(resolve("lww", vec![sibling(1, 2, "new"), sibling(2, 1, "old")]), kept("new"));
    let delete = Sibling { content: None, ..sibling(3, 9, "") };
    assert_eq!(resolve("lww", vec![sibling(1, 2, "new"), delete]), Answer::Delete);
}

#[test]
fn mv_register_keeps_all_values_in_one_answer() {
    let both = resolve("mv-register", vec![sibling(1, 1, "tea"), sibling(2, 1, "milk")]);
    let json = Some("application/json".into());
    assert_eq!(both, Answer::Keep { value: r#"{"values":["milk","tea"]}"#.into(), content_type: json });
}

#[test]
fn a_cart_changed_on_both_sides_of_a_partition_keeps_both() {
    let base = apply("or-set", None, r#"{"add":["milk","eggs"]}"#, (1, 1));
    let left = apply("or-set", Some(base.clone()), r#"{"remove":"eggs"}"#, (1, 2));
    let right = apply("or-set", Some(base), r#"{"add":"tea"}"#, (2, 1));
    assert_eq!(query("or-set", &merge("or-set", vec![left, right]), ""), r#"["milk","tea"]"#);
}

#[test]
fn counters_add_up_and_maps_settle_field_by_field() {
    let (left, right) = (apply("pn-counter", None, "+5", (1, 1)), apply("pn-counter", None, "-2", (2, 1)));
    assert_eq!(query("pn-counter", &merge("pn-counter", vec![left, right]), ""), "3");
    let left = apply("lww-map", None, r#"{"set":{"name":"Ada"}}"#, (1, 1));
    let right = apply("lww-map", None, r#"{"set":{"age":36.5}}"#, (2, 1));
    assert_eq!(query("lww-map", &merge("lww-map", vec![left, right]), ""), r#"{"age":36.5,"name":"Ada"}"#);
}

#[test]
fn a_reset_takes_off_what_it_saw_and_its_retry_takes_off_nothing() {
    let ten = apply("pn-counter", None, "+10", (1, 1));
    let unseen = apply("pn-counter", Some(ten.clone()), "+2", (2, 1));
    let five = apply("pn-counter", Some(apply("pn-counter", Some(ten), "reset", (1, 2))), "+5", (1, 3));
    let operation = Operation { op_id: "(1, 2)".into(), ..operation("reset", (3, 1)) };
    let retry = Call::Apply { key: KeyInfo::default(), state: Some(five), operation };
    let retried = value(HOST.call(&plugin("pn-counter"), retry).0.unwrap());
    assert_eq!(query("pn-counter", &merge("pn-counter", vec![retried, unseen]), ""), "7");
}

#[test]
#[ignore = "long: compiles the built-in plugins"]
fn what_is_no_state_is_rejected_and_never_traps() {
    let poisons: [&[u8]; 4] =
        [b"\xff", b"MOS3\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f", b"\x85\x6f\x4a\x83garbage", b"MPN9"];
    for plugin in built_in().iter().filter(|plugin| plugin.world == World::ReplicatedType) {
        for poison in poisons {
            let call = Call::Validate { key: KeyInfo::default(), value: Bytes::from_static(poison) };
            let answer = HOST.call(&self::plugin(plugin.name), call).0;
            assert!(matches!(answer, Ok(Answer::Rejected { .. })), "{}: {answer:?}", plugin.name);
        }
    }
    let call = Call::Validate { key: KeyInfo::default(), value: Bytes::from_static(b"MPN9") };
    let answer = HOST.call(&plugin("pn-counter"), call).0.unwrap();
    assert!(matches!(answer, Answer::Rejected { kind: RejectionKind::UnsupportedVersion, .. }), "{answer:?}");
}

#[test]
fn deeply_nested_json_fits_the_small_guest_stack_or_is_rejected() {
    for depth in [10, 100, 120, 127, 200, 100_000] {
        let nested = format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
        for (name, op) in [
            ("lww-map", format!(r#"{{"set":{{"a":{nested}}}}}"#)),
            ("or-set", format!(r#"{{"add":{nested}}}"#)),
        ] {
            let operation = operation(op, (1, 1));
            let call = Call::Apply { key: KeyInfo::default(), state: None, operation };
            let answer = HOST.call(&plugin(name), call).0.expect(name);
            let taken = matches!(answer, Answer::Value(_));
            assert!(taken == (name == "lww-map" && depth <= 120), "{name} at {depth}: {answer:?}");
            if let Answer::Value(state) = answer {
                assert!(query(name, &merge(name, vec![state.clone(), state]), "").contains(&nested));
            }
        }
        let value = format!(r#"{{"values":[{nested},"a"]}}"#);
        assert_eq!(resolve("mv-register", vec![sibling(1, 1, value.clone())]), kept(value));
    }
}
