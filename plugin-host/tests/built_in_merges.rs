//! Tests that `json-merge` and `text-merge` stay within their stack, fuel and memory on extreme input. Their own
//! tests, in `plugins/`, cover what they answer.

use merganser_plugin_host::{Answer, Base, Call, KeyInfo, RejectionKind};
use merganser_plugin_sdk::testing::Choices;

use crate::built_ins::{HOST, kept, plugin, sibling};

/// Merges a base and two siblings, and checks that the call used at most half of its fuel.
fn merge(name: &str, config: &str, [base, left, right]: [String; 3]) -> Answer {
    let (plugin, bytes) = (plugin(name), base.len() + left.len() + right.len());
    let call = Call::ThreeWay {
        key: KeyInfo { config: config.to_owned().into(), ..KeyInfo::default() },
        base: Base::Value { value: base.into(), content_type: None },
        left: sibling(1, 1, left),
        right: sibling(2, 2, right),
    };
    let (answer, stats) = HOST.call(&plugin, call);
    let fuel = HOST.limits().fuel(HOST.get(&plugin).unwrap().description.budget, bytes as u64);
    println!("{name}: {bytes} bytes, {} of {fuel} fuel, {} MiB", stats.fuel, stats.memory_bytes >> 20);
    assert!(stats.fuel <= fuel / 2, "{answer:?}");
    answer.expect(name)
}

#[test]
fn invalid_json_gets_a_typed_rejection() {
    for (value, expected) in [
        (r#"{"a":"#.to_owned(), RejectionKind::Malformed),
        (r#"{"a":1,"\u0061":2}"#.to_owned(), RejectionKind::Malformed),
        ("[".repeat(100_000), RejectionKind::TooLarge),
        (r#"{"a":"#.repeat(100_000), RejectionKind::TooLarge),
    ] {
        let call = Call::Validate { key: KeyInfo::default(), value: value.clone().into() };
        let answer = HOST.call(&plugin("json-merge"), call).0.unwrap();
        assert!(matches!(answer, Answer::Rejected { kind, .. } if kind == expected), "{answer:?}");
        assert!(matches!(merge("json-merge", "", ["1".into(), value, "2".into()]), Answer::Unresolved(_)));
    }
}

#[test]
fn the_deepest_valid_json_fits_the_guest_stack() {
    let nested = |inner: &str| format!("{}{inner}{}", r#"{"a": "#.repeat(127), "}".repeat(127));
    let compact = |text: String| kept(text.replace(' ', ""));
    // Sorting the names of a large object adds to the deepest frame.
    let wide: String = (0..100).rev().map(|n| format!(r#""{n}":0,"#)).collect();
    let object = |x, y| nested(&format!(r#"{{{wide}"x":{x},"y":{y}}}"#));
    assert_eq!(merge("json-merge", "", [object(0, 0), object(1, 0), object(0, 1)]), compact(object(1, 1)));
    assert_eq!(merge("json-merge", "", [object(0, 0), object(1, 0), "[]".into()]), kept("[]"));
    assert_eq!(merge("json-merge", "", [object(0, 0), "[]".into(), object(1, 0)]), compact(object(1, 0)));
}

#[test]
fn json_documents_of_a_mebibyte_fit_the_standard_budget() {
    let list = |items: &mut dyn Iterator<Item = String>| items.collect::<Vec<_>>().join(",");
    let members = |step: u32, last: &str| {
        let members = list(&mut (0..95_003).map(|n| format!(r#""{}":0"#, n * step % 95_003)));
        format!("{{{members},{last}}}")
    };
    let objects = [members(7919, r#""x":0"#), members(7919, r#""x":1"#), members(389, r#""y":0,"x":0"#)];
    assert_eq!(merge("json-merge", "", objects), kept(members(389, r#""y":0,"x":1"#)));

    let zeros = |last| format!("[{}{last}]", "0,".repeat(524_000));
    assert_eq!(merge("json-merge", r#"{"rules":{"":"set"}}"#, [1, 2, 3].map(zeros)), kept("[0,2,3]"));
}

#[test]
fn texts_at_the_limits_fit_the_budget() {
    let numbered = |changed: &[u32]| -> String {
        (0..20_000).map(|n| format!("{n:49} {}\n", u8::from(changed.contains(&n)))).collect()
    };
    let texts = [numbered(&[]), numbered(&[0, 12_000]), numbered(&[7, 19_999])];
    assert_eq!(merge("text-merge", "", texts), kept(numbered(&[0, 7, 12_000, 19_999])));

    // Unrelated texts of few distinct short lines are the most work for a diff.
    let lines = if merganser_long_tests::skipped() { 2_000 } else { 20_000 };
    let random = [1, 2, 3].map(|seed| {
        let mut choices = Choices::new(&[seed]);
        (0..lines).flat_map(|_| [char::from(b'0' + choices.below(75) as u8), '\n']).collect()
    });
    assert!(matches!(merge("text-merge", r#"{"overlap":"latest"}"#, random), Answer::Keep { .. }));
}
