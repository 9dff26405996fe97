//! Tests that `json-merge` and `text-merge` stay within their stack, fuel and memory on extreme input. Their own
//! tests, in `plugins/`, cover what they answer.

use merganser_plugin_host::{Answer, Base, Call, KeyInfo, RejectionKind, Report};
use merganser_plugin_sdk::testing::Choices;

use crate::built_ins::{HOST, kept, plugin, sibling};

fn call(config: &str, [base, left, right]: [String; 3]) -> Call {
    Call::ThreeWay {
        key: KeyInfo { config: config.to_owned().into(), ..KeyInfo::default() },
        base: Base::Value { value: base.into(), content_type: None },
        left: sibling(1, 1, left),
        right: sibling(2, 2, right),
    }
}

/// Merges a base and two siblings, and checks that the call used at most half of its fuel.
fn merge(name: &str, config: &str, [base, left, right]: [String; 3]) -> Answer {
    let (plugin, bytes) = (plugin(name), base.len() + left.len() + right.len());
    let (answer, stats) = HOST.call(&plugin, call(config, [base, left, right]));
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
#[ignore = "long: calls plugins with large values"]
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
    let lines = merganser_long_tests::scaled(2_000, 20_000);
    let random = [1, 2, 3].map(|seed| {
        let mut choices = Choices::new(&[seed]);
        (0..lines).flat_map(|_| [char::from(b'0' + choices.below(75) as u8), '\n']).collect()
    });
    assert!(matches!(merge("text-merge", r#"{"overlap":"latest"}"#, random), Answer::Keep { .. }));
}

#[test]
fn an_empty_report_differs_from_none() {
    let report =
        |name, values: [&str; 3]| HOST.call_with_report(&plugin(name), call("", values.map(String::from))).2;
    let separate = ["{}", r#"{"a":1}"#, r#"{"b":1}"#];
    assert_eq!(report("json-merge", separate), Some(Report::default()));
    assert_eq!(report("json-merge", ["{}", "not JSON", "1"]), None);
    assert_eq!(
        report("json-merge", ["{}", r#"{"a":1,"b":1}"#, r#"{"a":2,"b":1}"#]),
        Some(Report { discarded: vec!["/a".into()], coincided: vec!["/b".into()] })
    );
}

#[test]
fn the_host_bounds_a_report() {
    let cart = HOST.load(include_bytes!("../../plugins/artifacts/three-way-cart.wasm")).unwrap().hash;
    let carts = [1, 2, 3].map(|count| {
        let items: Vec<_> = (0..100).map(|n| format!(r#""{n:02}\n{}":{count}"#, "é".repeat(200))).collect();
        format!("{{{}}}", items.join(","))
    });
    let report = HOST.call_with_report(&cart, call("", carts)).2.unwrap();
    assert_eq!(report.discarded.len(), 64);
    assert_eq!(report.discarded[0], format!("00 {}", "é".repeat(126)));
}

#[test]
fn the_deepest_arrays_fit_the_guest_stack() {
    let wide: String = (0..100).map(|n| format!("{},", n % 7)).collect();
    let nested = |first, last| format!("{}{first}{wide}{last}{}", "[".repeat(128), "]".repeat(128));
    let arrays = [nested("0,", "9"), nested("7,8,", "9,10"), nested("0,", "9,11")];
    assert_eq!(merge("json-merge", "", arrays), kept(nested("7,8,", "9,10,11")));
}

#[test]
fn long_arrays_merge_or_say_why_not() {
    const LENGTH: u64 = 100_000;
    let array = |numbers: &mut dyn Iterator<Item = u64>| {
        format!("{:?}", numbers.collect::<Vec<_>>()).replace(' ', "")
    };
    let shuffled = || (0..LENGTH).map(|n| n * 7919 % LENGTH);
    let arrays = [array(&mut (0..LENGTH)), array(&mut shuffled()), array(&mut (1..LENGTH))];
    assert_eq!(merge("json-merge", "", arrays), kept(array(&mut shuffled().skip(1))));

    let unrelated = [1, 2, 3].map(|seed| {
        let mut choices = Choices::new(&[seed]);
        array(&mut (0..LENGTH + u64::from(seed)).map(|_| choices.below(10)))
    });
    let answer = merge("json-merge", "", unrelated);
    assert!(matches!(answer, Answer::Unresolved(reason) if reason.contains("too long and too different")));
}

#[test]
fn moving_every_card_fits_the_budget() {
    let cards = merganser_long_tests::scaled(3_000, 75_000);
    let board = |shift: u32| {
        let columns = [0, 1, 2].map(|column| {
            let ids = (0..cards).filter(|id: &u32| (id + shift) % 3 == column);
            let objects: Vec<_> = ids.map(|id| format!(r#"{{"id":{id}}}"#)).collect();
            format!(r#""{column}":[{}]"#, objects.join(","))
        });
        format!("{{{}}}", columns.join(","))
    };
    assert_eq!(merge("json-merge", "", [0, 1, 2].map(board)), kept(board(2)));
}

#[test]
fn appends_to_ten_kilobytes_cost_little() {
    let items: Vec<_> =
        (0..230).map(|n| format!(r#"{{"id":{n},"text":"item number {n}","count":1}}"#)).collect();
    let list = |more| format!("[{}{more}]", items.join(","));
    let (answer, stats) = HOST.call(&plugin("json-merge"), call("", ["", ",1", ",2"].map(list)));
    println!("{stats:?}");
    assert_eq!(answer, Ok(kept(list(",1,2"))));
    assert!(stats.fuel < 5_000_000, "{stats:?}");
}
