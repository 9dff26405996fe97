//! Tests Automerge documents of realistic sizes in Wasm, with the plugin's production budget. Each compresses
//! to a few hundred bytes, so its size says nothing about its cost. `plugins/automerge/tests/data/README.md`
//! describes the files.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use merganser_plugin_host::{
    Answer, Call, Failure, Host, KeyInfo, Limits, PluginHash, RejectionKind, Stats, built_in,
};

use crate::built_ins::operation;

/// A host with the production fuel and memory limits, and a long timeout for busy machines.
static HOST: LazyLock<(Host, PluginHash)> = LazyLock::new(|| {
    let host = Host::new(Limits { wall: Duration::from_secs(300), ..Limits::default() }).expect("an engine");
    let automerge = built_in().iter().find(|plugin| plugin.name == "automerge").expect("it ships");
    let hash = host.load(automerge.wasm).expect("it loads").hash;
    (host, hash)
});

fn file(name: &str) -> Bytes {
    let path = format!("{}/../plugins/automerge/tests/data/{name}.automerge", env!("CARGO_MANIFEST_DIR"));
    std::fs::read(path).expect(name).into()
}

fn invoke(call: Call) -> (Result<Answer, Failure>, Stats) {
    HOST.0.call(&HOST.1, call)
}

fn put(value: Bytes) -> Result<Answer, Failure> {
    invoke(Call::Validate { key: KeyInfo::default(), value }).0
}

fn apply(state: Option<Bytes>, body: Bytes) -> Result<Answer, Failure> {
    invoke(Call::Apply { key: KeyInfo::default(), state, operation: operation(body, (1, 1)) }).0
}

fn merge(states: &[&Bytes]) -> Bytes {
    let states = states.iter().copied().cloned().collect();
    value(invoke(Call::Merge { key: KeyInfo::default(), states }).0)
}

fn query(state: &Bytes, path: &str) -> String {
    let path = Bytes::copy_from_slice(path.as_bytes());
    let answer = invoke(Call::Query { key: KeyInfo::default(), state: state.clone(), path }).0;
    String::from_utf8(value(answer).into()).expect("text")
}

fn value(answer: Result<Answer, Failure>) -> Bytes {
    match answer {
        Ok(Answer::Value(value)) => value,
        other => panic!("{other:?}"),
    }
}

#[test]
fn ordinary_documents_are_put_applied_read_and_joined() {
    let zeros = format!("[{}]", vec!["0"; 100_000].join(","));
    let maps = format!("{}{{\"end\":1}}{}", "{\"a\":".repeat(64), "}".repeat(64));
    for (name, other, path, expected) in [
        ("typed-40000", "maps-64", "text", "a".repeat(40_000)),
        ("list-100000", "typed-40000", "list", zeros),
        ("maps-64", "list-100000", "a", maps[5..maps.len() - 1].to_owned()),
        ("maps-64", "list-100000", &"a/".repeat(64), "{\"end\":1}".into()),
    ] {
        let (document, other) = (file(name), file(other));
        assert_eq!(put(document.clone()), Ok(Answer::Valid), "{name}");
        let applied = value(apply(None, document.clone()));
        for state in
            [&document, &applied, &merge(&[&applied, &other]), &value(apply(Some(other), document.clone()))]
        {
            assert!(query(state, path) == expected, "{name}");
        }
    }
}

#[test]
fn concurrent_edits_are_merged_and_remain_editable() {
    let base = file("typed-40000");
    let [left, right] = ["left", "right"].map(|side| file(&format!("typed-40000-{side}")));
    let [left_side, right_side] =
        [&left, &right].map(|changes| value(apply(Some(base.clone()), changes.clone())));
    let joined = merge(&[&left_side, &right_side]);
    assert_eq!(joined, merge(&[&right_side, &left_side]));
    let text = query(&joined, "text");
    let end = &text[40_000..];
    assert!(end == "leftright" || end == "rightleft", "{end}");
    // Applying the other side's changes again has no effect.
    assert_eq!(query(&value(apply(Some(joined), left)), "text"), text);
}

/// Accepting any of these documents would leave a key that is too expensive to read.
#[test]
fn what_nobody_could_read_is_refused_by_puts_and_operations_for_little_fuel() {
    let good = file("maps-64");
    for name in ["text-5000000", "string-50000000", "string-50000000-change", "maps-1000"] {
        let bomb = file(name);
        let call = Call::Validate { key: KeyInfo::default(), value: bomb.clone() };
        let (answer, stats) = invoke(call);
        let answers = [answer, apply(None, bomb.clone()), apply(Some(good.clone()), bomb)];
        for answer in answers {
            assert!(
                matches!(answer, Ok(Answer::Rejected { kind: RejectionKind::TooLarge, .. })),
                "{name}: {answer:?}"
            );
        }
        assert!(stats.fuel < 200_000_000 && stats.memory_bytes < 100 << 20, "{name}: {stats:?}");
    }
}

/// Each side is within the size limit for operations, but their merge exceeds it. It stays readable, and
/// rejects further operations.
#[test]
fn what_joins_made_larger_than_operations_may_is_read_and_grows_no_more() {
    let [left, right] = ["aa", "bb"].map(|actor| file(&format!("nulls-300000-{actor}")));
    let joined = merge(&[&left, &right]);
    let put = put(joined.clone());
    assert_eq!(put, Ok(Answer::Valid));
    assert!(query(&joined, "aa").len() > 300_000 && query(&joined, "bb/299999") == "null");
    let refused = apply(Some(joined), file("maps-64"));
    assert!(matches!(refused, Ok(Answer::Rejected { kind: RejectionKind::TooLarge, .. })), "{refused:?}");
}

#[test]
fn an_operation_on_a_document_beyond_half_of_its_limit_is_warned_of() {
    for (name, warnings) in [("maps-64", 0), ("nulls-300000-aa", 1)] {
        assert_eq!(crate::log::count(|| value(apply(None, file(name)))).1, warnings, "{name}");
    }
}

#[test]
fn a_put_that_is_joined_to_such_a_document_is_warned_of_too() {
    for (name, warnings) in [("maps-64", 0), ("nulls-300000-aa", 1)] {
        assert_eq!(crate::log::count(|| merge(&[&file(name), &file("marks")])).1, warnings, "{name}");
    }
}
