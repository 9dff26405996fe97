//! Native tests of the set.

use merganser_causal::{Attempt, STATE_BYTES_MAX};
use merganser_plugin_sdk::{RejectionKind, Span, laws, testing::key};

use super::*;

fn apply(state: Option<&[u8]>, op: &str, actor: u64, counter: u64) -> Vec<u8> {
    OrSet::apply(&key("cart"), state, &operation(op, actor, counter)).unwrap()
}

fn elements(state: &[u8]) -> String {
    String::from_utf8(OrSet::query(&key("cart"), state, b"").unwrap()).unwrap()
}

#[test]
fn a_cart_changed_on_both_sides_of_a_partition_keeps_both_sides() {
    let base = apply(None, r#"{"add":["milk","eggs"]}"#, 1, 1);
    let left = apply(Some(&base), r#"{"remove":"eggs"}"#, 1, 2);
    let left = apply(Some(&left), r#"{"add":"tea"}"#, 1, 3);
    let right = apply(Some(&base), r#"{"add":"bread"}"#, 2, 1);
    let merged = OrSet::merge(&key("cart"), &[left.clone(), right.clone()]).unwrap();
    assert_eq!(elements(&merged), r#"["bread","milk","tea"]"#);
    assert_eq!(merged, OrSet::merge(&key("cart"), &[right, left]).unwrap());
}

#[test]
fn an_addition_survives_a_concurrent_removal() {
    let base = apply(None, r#"{"add":"milk"}"#, 1, 1);
    let removed = apply(Some(&base), r#"{"remove":"milk"}"#, 1, 2);
    let added = apply(Some(&base), r#"{"add":"milk"}"#, 2, 1);
    let merged = OrSet::merge(&key("cart"), &[removed.clone(), added]).unwrap();
    assert_eq!(elements(&merged), r#"["milk"]"#);
    assert_eq!(elements(&OrSet::merge(&key("cart"), &[removed, base]).unwrap()), "[]");
    assert_eq!(OrSet::query(&key("cart"), &merged, b"has/milk").unwrap(), b"true");
    assert_eq!(OrSet::query(&key("cart"), &merged, b"count").unwrap(), b"1");
}

#[test]
fn a_removal_takes_what_its_client_saw_and_a_clear_takes_all_of_it() {
    let milk = apply(None, r#"{"add":"milk"}"#, 1, 1);
    let both = apply(Some(&milk), r#"{"add":"milk"}"#, 2, 1);
    let both = OrSet::merge(&key("cart"), &[both, apply(Some(&milk), r#"{"add":"tea"}"#, 3, 1)]).unwrap();
    // The client had seen the first addition only.
    let seen = Some(vec![Span { actor: 1, after: 0, upto: 1 }]);
    for body in [r#"{"remove":"milk"}"#, r#"{"clear":true}"#] {
        let stale = Operation { seen: seen.clone(), ..operation(body, 4, 1) };
        let stale = OrSet::apply(&key("cart"), Some(&both), &stale).unwrap();
        assert_eq!(elements(&stale), r#"["milk","tea"]"#, "{body}");
    }
    assert_eq!(elements(&apply(Some(&both), r#"{"remove":"milk"}"#, 4, 1)), r#"["tea"]"#);
    assert_eq!(elements(&apply(Some(&both), r#"{"clear":true}"#, 4, 1)), "[]");
}

/// Applies an operation whose client had seen the spans `seen` of the key's writes, and not those in `unseen`.
fn apply_after(
    state: &[u8],
    op: &str,
    seen: &[[u64; 3]],
    unseen: &[[u64; 3]],
) -> Result<String, RejectionKind> {
    let seen = seen.iter().map(|&[actor, after, upto]| Span { actor, after, upto });
    let unseen = unseen.iter().map(|&[actor, after, upto]| Span { actor, after, upto }).collect();
    let operation = Operation { seen: Some(seen.collect()), ..operation(op, 99, 1) };
    let attempt = Attempt { unseen, ..Attempt::default() };
    let state = attempt
        .run(|| OrSet::apply(&key("cart"), Some(state), &operation))
        .map_err(|rejection| rejection.kind)?;
    assert_eq!(OrSet::validate(&key("cart"), &state), Ok(()));
    Ok(elements(&state))
}

const CLEAR: &str = r#"{"clear":true}"#;

#[test]
fn removal_takes_inherited_elements() {
    // Actor 2 has put a state of actor 1. The client has read it, and then actor 3 has added an element.
    let imported = apply(None, r#"{"add":["milk","tea"]}"#, 1, 7);
    let state = apply(Some(&imported), r#"{"add":"tea"}"#, 3, 1);
    for op in [CLEAR, r#"{"remove":["milk","tea"]}"#] {
        assert_eq!(apply_after(&state, op, &[[2, 0, 1]], &[[3, 0, 1]]).unwrap(), r#"["tea"]"#);
    }
}

#[test]
fn removal_takes_elements_restored_in_the_same_cluster() {
    let restored = apply(None, r#"{"add":"milk"}"#, 1, 1);
    // For the node, this is the first write of actor 1 to the key.
    let first = Operation { previous: 0, ..operation(r#"{"add":"tea"}"#, 1, 2) };
    let state = OrSet::apply(&key("cart"), Some(&restored), &first).unwrap();
    assert_eq!(apply_after(&state, CLEAR, &[[2, 0, 1]], &[[1, 0, 2]]).unwrap(), r#"["tea"]"#);
}

#[test]
fn undecidable_removal_is_refused() {
    let imported = apply(None, r#"{"add":"milk"}"#, 1, 7);
    let state = apply(Some(&imported), r#"{"add":"tea"}"#, 3, 1);
    // Actor 2 has made two puts, and either may have brought the milk.
    let (seen, unseen) = ([[2, 0, 1]], [[2, 1, 2], [3, 0, 1]]);
    for op in [CLEAR, r#"{"remove":"milk"}"#] {
        assert_eq!(apply_after(&state, op, &seen, &unseen), Err(RejectionKind::Forbidden));
    }
    for op in [r#"{"remove":"tea"}"#, r#"{"add":"milk"}"#] {
        assert_eq!(apply_after(&state, op, &seen, &unseen).unwrap(), r#"["milk","tea"]"#);
    }
}

/// Only `validate` checks every entry, so the other calls can meet any bytes.
#[test]
fn damaged_states_cause_no_panic() {
    let valid = apply(None, r#"{"add":["a long element","b","c"]}"#, u64::MAX, 1 << 50);
    let mut damaged: Vec<Vec<u8>> = (0..valid.len()).map(|length| valid[..length].to_vec()).collect();
    assert!(damaged.iter().all(|state| OrSet::validate(&key("cart"), state).is_err()));
    for (at, byte) in (0..valid.len()).flat_map(|at| [0, 1, 0x7f, 0x80, 0xff].map(|byte| (at, byte))) {
        damaged.push([&valid[..at], &[byte], &valid[at + 1..]].concat());
    }
    for state in damaged {
        let is_valid = OrSet::validate(&key("cart"), &state).is_ok();
        let results = [
            OrSet::merge(&key("cart"), &[state.clone(), valid.clone()]),
            OrSet::apply(&key("cart"), Some(&state), &operation(r#"{"remove":"c"}"#, 1, 1)),
            OrSet::apply(&key("cart"), Some(&state), &operation(CLEAR, 1, 1)),
            OrSet::query(&key("cart"), &state, b""),
        ];
        assert!(!is_valid || results.iter().all(Result::is_ok), "{state:?}");
    }
}

/// Two sets below the limit can join to a set above it.
#[test]
fn a_set_over_the_limit_takes_removals_and_no_additions() {
    let side = |actor: u64| {
        let mut state = None;
        for n in 1..=24u64 {
            let texts: Vec<String> = (0..58).map(|text| format!("{actor} {n} {text:01010}")).collect();
            let op = Value::from_iter([("add".to_owned(), Value::from(texts))]).to_string();
            state = Some(apply(state.as_deref(), &op, actor, n));
        }
        state.unwrap()
    };
    let over = OrSet::merge(&key("cart"), &[side(1), side(2)]).unwrap();
    assert!(over.len() > STATE_BYTES_MAX);
    let add = OrSet::apply(&key("cart"), Some(&over), &operation(r#"{"add":"x"}"#, 1, 99));
    assert_eq!(add.unwrap_err().kind, RejectionKind::TooLarge);
    let again = format!(r#"{{"add":"1 1 {:01010}"}}"#, 0);
    assert_eq!(OrSet::query(&key("cart"), &apply(Some(&over), &again, 1, 98), b"count").unwrap(), b"2784");
    let removed = apply(Some(&over), &again.replace("add", "remove"), 1, 99);
    assert_eq!(OrSet::query(&key("cart"), &removed, b"count").unwrap(), b"2783");
    assert!(elements(&apply(Some(&removed), r#"{"remove":"nothing"}"#, 1, 100)).len() > 10);
    assert_eq!(elements(&apply(Some(&removed), r#"{"clear":true}"#, 1, 101)), "[]");
}

/// Retrying an addition at another node must not resurrect a removed element.
#[test]
fn a_retry_of_an_addition_after_its_removal_changes_nothing() {
    let add = Operation { op_id: vec![7; 16], ..operation(r#"{"add":"milk"}"#, 1, 1) };
    let mut state = OrSet::apply(&key("cart"), None, &add).unwrap();
    state = apply(Some(&state), r#"{"remove":"milk"}"#, 1, 2);
    for n in 3..80 {
        state = apply(Some(&state), &format!(r#"{{"add":"{n}"}}"#), 1, n);
    }
    let retry = Operation { op_id: vec![7; 16], ..operation(r#"{"add":"milk"}"#, 2, 1) };
    assert_eq!(OrSet::apply(&key("cart"), Some(&state), &retry).unwrap(), state);
}

#[test]
fn odd_operations_and_states_are_rejected() {
    for op in [
        "",
        "{}",
        "[]",
        r#"{"add":1}"#,
        r#"{"add":"a","remove":"a"}"#,
        r#"{"take":"a"}"#,
        r#"{"add":"a","add":"b"}"#,
    ] {
        assert!(parse(op.as_bytes()).is_err(), "{op}");
    }
    for state in [
        &b""[..],
        b"MOS3",
        b"MOS3\0\0",
        b"MOS2\0\0\0\0",
        b"MOS3\0\0\x01\x01a\x01\x01\x01",
        b"MOS3\0\0\0\0",
        // With the dot 1:1 in the history: elements out of order, twice, without dots, and not in UTF-8.
        b"MOS3\x01\x01\x01\x08\0\x02\x01b\x01\x01\x01\x01a\x01\x01\x01",
        b"MOS3\x01\x01\x01\x08\0\x02\x01a\x01\x01\x01\x01a\x01\x01\x01",
        b"MOS3\x01\x01\x01\x08\0\x01\x01a\0",
        b"MOS3\x01\x01\x01\x08\0\x01\x01\xff\x01\x01\x01",
    ] {
        assert!(OrSet::validate(&key("cart"), state).is_err(), "{state:?}");
    }
    for state in [&b"MOS3\0\0\0"[..], b"MOS3\x01\x01\x01\x08\0\x01\x01a\x01\x01\x01"] {
        assert_eq!(OrSet::validate(&key("cart"), state), Ok(()));
    }
}

#[test]
fn laws_hold_for_generated_states() {
    let states: Vec<_> = (0..12u8).map(|seed| OrSet::generate(&[seed]).unwrap()).collect();
    let states: Vec<_> = states.iter().map(Vec::as_slice).collect();
    let operations: [&[u8]; 2] = [br#"{"add":"milk"}"#, br#"{"remove":"milk"}"#];
    assert_eq!(laws::replicated_type::<OrSet>(&states, &operations), Ok(()));
}
