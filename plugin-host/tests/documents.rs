//! Tests Automerge documents of realistic sizes in Wasm, with the plugin's production budget. Each compresses
//! to a few hundred bytes, so its size says nothing about its cost. `plugins/automerge/tests/data/README.md`
//! describes the files.

use bytes::Bytes;
use merganser_plugin_host::{Answer, Call, Failure, KeyInfo, RejectionKind, Stats, built_in_of_0_1_0};

use crate::built_ins::{HOST, operation, plugin, replaced};

fn file(name: &str) -> Bytes {
    let path = format!("{}/../plugins/automerge/tests/data/{name}.automerge", env!("CARGO_MANIFEST_DIR"));
    std::fs::read(path).expect(name).into()
}

fn invoke(call: Call) -> (Result<Answer, Failure>, Stats) {
    HOST.call(&plugin("automerge"), call)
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
#[ignore = "long: compiles the Automerge plugin"]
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
#[ignore = "long: compiles the Automerge plugin"]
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
#[ignore = "long: compiles the Automerge plugin"]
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

/// The document is just below the limit for a put.
const LARGEST: &str = "text-2550000";

#[test]
#[ignore = "long: compiles the Automerge plugin"]
fn the_largest_document_is_edited_and_synced_for_little_fuel() {
    let cheaply = |call| {
        let (answer, stats) = invoke(call);
        assert!(stats.fuel < 200_000_000, "{stats:?}");
        value(answer)
    };
    let (key, base, edit) = (KeyInfo::default, file(LARGEST), file("text-2550000-end"));
    let state = cheaply(Call::Apply {
        key: key(),
        state: Some(base.clone()),
        operation: operation(edit.clone(), (1, 1)),
    });
    let ask = |state: &Bytes, path: String| {
        cheaply(Call::Query { key: key(), state: state.clone(), path: path.into() })
    };
    let [before, after] = [&base, &state]
        .map(|state| serde_json::from_slice::<Vec<String>>(&ask(state, "?heads".into())).unwrap().join(","));
    assert_eq!(ask(&state, format!("?since={before}")), edit);
    assert_eq!(ask(&state, format!("?since={after}")), "");
    assert_eq!(ask(&state, "?since=".into()), state);

    let refused = apply(Some(state), file("nulls-300000-bb"));
    let Ok(Answer::Rejected { kind: RejectionKind::TooLarge, message }) = refused else {
        panic!("{refused:?}")
    };
    assert!(message.contains("the limit is 2700000"), "{message}");
}

#[test]
#[ignore = "long: compiles the Automerge plugin"]
fn the_largest_document_is_put_and_read() {
    let state = merge(&[&file(LARGEST), &file("text-2550000-end")]);
    assert_eq!(put(state.clone()), Ok(Answer::Valid));
    assert!(query(&state, "text") == "a".repeat(2_550_000) + "end");
}

#[test]
#[ignore = "long: compiles the Automerge plugin"]
fn two_large_documents_are_joined_if_they_fit() {
    let too_large = |call| match invoke(call).0 {
        Ok(Answer::Rejected { kind: RejectionKind::TooLarge, message }) => message,
        other => panic!("{other:?}"),
    };
    let (key, smaller) = (KeyInfo::default, file("text-750000"));
    let message = too_large(Call::Merge { key: key(), states: vec![file(LARGEST), smaller.clone()] });
    assert!(message.starts_with("the union of the saved documents costs 33"), "{message}");

    // Replicas may exceed the limit of operations together, but a put may not.
    assert_eq!(query(&file(LARGEST), "?fits"), "true");
    let state = merge(&[&file(LARGEST), &file("nulls-300000-bb")]);
    let fits = |state| HOST.call(&plugin("automerge"), Call::Fits { key: key(), state }).0;
    assert_eq!(fits(file(LARGEST)), Ok(Answer::Valid));
    assert!(matches!(fits(state.clone()), Ok(Answer::Rejected { kind: RejectionKind::TooLarge, .. })));
    let message = too_large(Call::Query { key: key(), state, path: "?fits".into() });
    assert!(message.contains("the limit is 2700000"), "{message}");

    let joined = merge(&[&smaller, &file("text-1060000")]);
    let status: serde_json::Value = serde_json::from_str(&query(&joined, "?status")).unwrap();
    assert_eq!((status["heads"].as_array().unwrap().len(), &status["fold"]), (2, &false.into()));
}

#[test]
#[ignore = "long: compiles the Automerge plugin"]
fn a_document_beyond_half_of_its_limit_is_warned_of() {
    let edit = || file("text-2550000-end");
    for (name, warnings) in [("maps-64", 0), (LARGEST, 1)] {
        assert_eq!(crate::log::count(|| value(apply(Some(file(name)), edit()))).1, warnings, "{name}");
        assert_eq!(crate::log::count(|| merge(&[&file(name), &edit()])).1, warnings, "{name}");
    }
}

#[test]
#[ignore = "long: compiles the Automerge plugin"]
fn a_brief_call_gives_up_without_a_failure() {
    let validate = |name| {
        let call = Call::Validate {
            key: KeyInfo { keyspace: "brief".into(), ..KeyInfo::default() },
            value: file(name),
        };
        HOST.call_briefly(&plugin("automerge"), &call, 200_000_000).map(|(answer, ..)| answer)
    };
    assert_eq!(validate("typed-40000"), None);
    assert_eq!(validate("maps-64"), Some(Ok(Answer::Valid)));
    assert!(matches!(validate("text-5000000"), Some(Ok(Answer::Rejected { .. }))));
    assert!(HOST.logs(&plugin("automerge")).iter().all(|entry| entry.keyspace != "brief"));
}

/// Releases 0.1.1 and 0.1.2 have the same module.
#[test]
#[ignore = "long: compiles the Automerge plugin"]
fn states_of_released_modules_give_equal_answers() {
    let first = built_in_of_0_1_0().into_iter().find(|plugin| plugin.name == "automerge").unwrap();
    for released in [HOST.load(first.wasm).unwrap().hash, replaced("automerge", "0.1.2")] {
        let (key, call) = (KeyInfo::default, |call| value(HOST.call(&released, call).0));
        let applied = |state, body| {
            call(Call::Apply { key: key(), state: Some(state), operation: operation(body, (1, 1)) })
        };
        let merged = |states: &[Bytes]| call(Call::Merge { key: key(), states: states.to_vec() });
        let sample = |seed: u32| HOST.generate(&released, &seed.to_le_bytes()).0.unwrap().unwrap();
        let edits = (0..900u32)
            .map(|seed| HOST.generate_operation(&released, &seed.to_le_bytes()).0.unwrap().unwrap());
        let edits = Bytes::from(edits.collect::<Vec<_>>().concat());
        let folded = applied(sample(1), edits.clone());
        assert!(folded.len() < edits.len() / 2, "{} bytes became {}", edits.len(), folded.len());

        let states = [
            applied(file("base"), file("js-3.5.0-changes")),
            applied(sample(2), file("rust-0.7.4-changes")),
            merged(&[file("js-2.0.0-wild"), sample(7)]),
            merged(&(0..6).map(sample).collect::<Vec<_>>()),
            merged(&[folded.clone(), sample(1_000)]),
            folded,
        ];
        for (number, state) in states.iter().enumerate() {
            let before = |path: &str| {
                call(Call::Query { key: key(), state: state.clone(), path: path.to_owned().into() })
            };
            assert_eq!(put(state.clone()), Ok(Answer::Valid), "state {number}");
            let heads: Vec<String> = serde_json::from_slice(&before("?heads")).unwrap();
            for path in ["", "text", "?heads", &format!("?since={}", heads.join(","))] {
                assert_eq!(query(state, path), before(path), "state {number}, path {path:?}");
            }
            // A new device may get other chunks than before, but the same document.
            let fetched =
                value(invoke(Call::Query { key: key(), state: state.clone(), path: "?since=".into() }).0);
            for path in ["", "?heads"] {
                assert_eq!(query(&fetched, path), before(path), "state {number}, path {path:?}");
            }
        }
    }
    let (state, path) = (merge(&[&file("js-2.0.0"), &file("js-3.5.0")]), "?problems");
    let call = Call::Query { key: KeyInfo::default(), state: state.clone(), path: path.into() };
    assert_eq!(query(&state, path), value(HOST.call(&replaced("automerge", "0.1.2"), call).0));
}
