//! Lattices: sets of comma-separated words, numbers and strings under `max`, and their broken variants.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Expected::{Lawful, NotChecked, Refused, Warned};
use super::{Law, NOTHING, Native, assert_all};

fn words(state: &str) -> impl Iterator<Item = &str> {
    state.split(',').filter(|word| !word.is_empty())
}

fn joined<'a>(words: impl IntoIterator<Item = &'a str>) -> Option<String> {
    Some(words.into_iter().collect::<Vec<_>>().join(","))
}

fn all<'a>(states: &[&'a str]) -> impl Iterator<Item = &'a str> {
    states.iter().flat_map(|state| words(state))
}

fn union(states: &[&str]) -> Option<String> {
    joined(all(states).collect::<BTreeSet<_>>())
}

fn in_arrival_order(states: &[&str]) -> Option<String> {
    let mut seen = BTreeSet::new();
    joined(all(states).filter(|word| seen.insert(*word)))
}

fn greatest<K: Ord>(states: &[&str], key: fn(&str) -> K) -> Option<String> {
    states.iter().max_by_key(|state| key(state)).map(|state| state.to_string())
}

fn numbers(states: &[&str]) -> impl Iterator<Item = u64> {
    states.iter().map(|state| state.parse::<u64>().unwrap())
}

pub(super) const SET: Native = Native {
    validate: |state| union(&[state]).as_deref() == Some(state),
    generate: |seed| {
        let names = ["blue", "green", "red", "white"].into_iter().zip(seed);
        joined(names.filter(|(_, bit)| *bit % 2 == 1).map(|(name, _)| name))
    },
    merge: |_, states| union(states),
    ..NOTHING
};

/// A set in any order, with a fingerprint.
const BAG: Native = Native {
    validate: |_| true,
    merge: |_, states| in_arrival_order(states),
    fingerprint: |state| union(&[state]),
    ..SET
};

const NUMBER: Native = Native {
    validate: |state| state.parse::<u64>().is_ok_and(|number| number.to_string() == state),
    generate: |seed| Some(seed.first().unwrap_or(&0).to_string()),
    merge: |_, states| numbers(states).max().map(|number| number.to_string()),
    ..NOTHING
};

const STRING: Native = Native {
    generate: |seed| Some(seed.iter().take(12).map(|byte| char::from(b'a' + byte % 26)).collect()),
    merge: |_, states| greatest(states, str::to_owned),
    ..NOTHING
};

#[test]
#[ignore = "long: runs whole law checks"]
fn lawful_lattices_pass() {
    let flag =
        Native { validate: |state| state == "0" || state == "1", generate: |_| Some("0".into()), ..NUMBER };
    assert_all(&[
        ("set", Lawful, SET),
        ("set in any order, with a fingerprint", Lawful, BAG),
        ("greatest number", Lawful, NUMBER),
        ("greatest string", Lawful, STRING),
        ("greatest string, without a generator", Lawful, Native { generate: |_| None, ..STRING }),
        ("flag", Lawful, flag),
        ("set that normalizes its input", Warned(Law::Idempotent), Native { validate: |_| true, ..SET }),
    ]);
}

#[test]
fn nothing_tried_is_no_success() {
    let secret = Native { validate: |state| state.starts_with("v7/"), generate: |_| None, ..STRING };
    assert_all(&[
        ("no generator for its format", NotChecked, secret),
        (
            "one value",
            NotChecked,
            Native { validate: |state| state == "v7", generate: |_| Some("v7".into()), ..STRING },
        ),
        (
            "generator traps",
            Refused(Law::Resources),
            Native { generate: |seed| Some(seed[40].to_string()), ..NUMBER },
        ),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn ties_spellings_and_number_formats_are_found() {
    let first_spelling = Native {
        merge: |_, states| {
            let mut by_lower = BTreeMap::new();
            all(states).for_each(|word| _ = by_lower.entry(word.to_lowercase()).or_insert(word));
            joined(by_lower.into_values().collect::<BTreeSet<_>>())
        },
        ..SET
    };
    let by_value = Native {
        validate: |state| state.parse::<u64>().is_ok(),
        merge: |_, states| greatest(states, |state| state.parse::<u64>().ok()),
        ..NUMBER
    };
    let as_float = Native {
        merge: |_, states| greatest(states, |state| state.parse::<f32>().ok().map(f32::to_bits)),
        ..NUMBER
    };
    assert_all(&[
        ("case-insensitive set keeps the first spelling", Refused(Law::Order), first_spelling),
        ("equal numbers keep their spelling", Refused(Law::Order), by_value),
        ("numbers are compared as floats", Refused(Law::Order), as_float),
        (
            "longest string",
            Refused(Law::Order),
            Native { merge: |_, states| greatest(states, str::len), ..STRING },
        ),
        (
            "strings are compared trimmed",
            Refused(Law::Order),
            Native { merge: |_, states| greatest(states, |state| state.trim().to_owned()), ..STRING },
        ),
        (
            "sum",
            Refused(Law::Idempotent),
            Native {
                merge: |_, states| Some(numbers(states).fold(0, u64::wrapping_add).to_string()),
                ..NUMBER
            },
        ),
        (
            "average",
            Refused(Law::Associative),
            Native {
                merge: |_, states| {
                    Some((numbers(states).map(u128::from).sum::<u128>() / states.len() as u128).to_string())
                },
                ..NUMBER
            },
        ),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn bugs_that_need_many_or_large_inputs_are_found() {
    let long_prefix = Native {
        merge: |_, states| greatest(states, |state| state.bytes().take(1_000).collect::<Vec<_>>()),
        ..STRING
    };
    let capped =
        Native { merge: |_, states| union(&[&joined(words(&in_arrival_order(states)?).take(500))?]), ..SET };
    let buffer =
        Native { merge: |_, states| union(states).inspect(|merged| assert!(merged.len() < 500_000)), ..SET };
    assert_all(&[
        (
            "reads 8 states",
            Refused(Law::Associative),
            Native { merge: |_, states| union(&states[..states.len().min(8)]), ..SET },
        ),
        (
            "reads 32 states",
            Refused(Law::Associative),
            Native { merge: |_, states| union(&states[..states.len().min(32)]), ..SET },
        ),
        (
            "traps on 64 states",
            Refused(Law::Resources),
            Native { merge: |_, states| union(states).inspect(|_| assert!(states.len() < 64)), ..SET },
        ),
        ("compares 1,000 bytes", Refused(Law::Order), long_prefix),
        ("keeps the first 500 elements", Refused(Law::Order), capped),
        ("overflows a buffer of 500 kB", Refused(Law::Resources), buffer),
    ]);
}

#[test]
fn bugs_that_depend_on_the_key_are_found() {
    assert_all(&[
        (
            "last state wins for some keys",
            Refused(Law::Order),
            Native {
                merge: |key, states| {
                    union(if key.key.contains(&b':') { &states[states.len() - 1..] } else { states })
                },
                ..SET
            },
        ),
        (
            "key must be text",
            Refused(Law::Resources),
            Native { merge: |key, states| union(states).inspect(|_| _ = super::text(&key.key)), ..SET },
        ),
    ]);
}

#[test]
fn dishonest_fingerprints_are_found() {
    let first_letter = Native {
        merge: |_, states| greatest(states, |state| state.chars().next()),
        fingerprint: |state| Some(state.chars().take(1).collect()),
        ..STRING
    };
    assert_all(&[
        (
            "constant fingerprint",
            Refused(Law::Merges),
            Native { merge: |_, states| Some(states[0].into()), fingerprint: |_| Some("same".into()), ..SET },
        ),
        (
            "fingerprint counts elements",
            Refused(Law::Canonical),
            Native {
                fingerprint: |state| Some(words(state).collect::<BTreeSet<_>>().len().to_string()),
                ..BAG
            },
        ),
        ("fingerprint covers only the version", Warned(Law::Canonical), first_letter),
        ("order is not canonical", Refused(Law::Order), Native { fingerprint: |_| None, ..BAG }),
    ]);
}

#[test]
fn merges_that_never_merge_are_found() {
    assert_all(&[
        (
            "rejects unequal states",
            Refused(Law::Merges),
            Native {
                merge: |_, states| union(states).filter(|_| states.iter().all(|state| *state == states[0])),
                ..SET
            },
        ),
        (
            "rejects large unions",
            Refused(Law::Merges),
            Native { merge: |_, states| union(states).filter(|merged| words(merged).count() <= 6), ..SET },
        ),
        ("forgets everything", Refused(Law::Merges), Native { merge: |_, _| Some(String::new()), ..SET }),
    ]);
}

/// Merges JSON objects down to `depth`, below which the left one wins. Of other values, the greatest wins.
fn deep(left: Value, right: Value, depth: u32) -> Value {
    match (left, right) {
        (Value::Object(mut left), Value::Object(right)) => {
            for (name, right) in right.into_iter().filter(|_| depth > 0) {
                let merged = left.remove(&name).map_or(right.clone(), |left| deep(left, right, depth - 1));
                left.insert(name, merged);
            }
            left.sort_keys();
            Value::Object(left)
        }
        (left, right) => std::cmp::max_by_key(left, right, |json| (json.is_object(), json.to_string())),
    }
}

fn documents(states: &[&str], depth: u32) -> Option<String> {
    let parsed = states.iter().map(|state| serde_json::from_str(state).unwrap());
    Some(parsed.reduce(|left, right| deep(left, right, depth))?.to_string())
}

/// A register, written as `TIME:VALUE`. The greater value wins unless the times differ by more than `skew`.
fn latest(states: &[&str], skew: u64) -> Option<String> {
    let all = states.iter().map(|state| register(state).unwrap());
    let (time, value) = all.reduce(|a, b| {
        if a.0.abs_diff(b.0) > skew { a.max(b) } else { std::cmp::max_by_key(a, b, |r| (r.1, r.0)) }
    })?;
    Some(format!("{time}:{value}"))
}

fn register(state: &str) -> Option<(u64, &str)> {
    let (digits, value) = state.split_once(':')?;
    Some((digits.parse().ok().filter(|time: &u64| time.to_string() == digits)?, value))
}

#[test]
#[ignore = "long: runs whole law checks"]
fn tolerances_and_depth_limits_are_found() {
    let document = Native {
        validate: |state| {
            serde_json::from_str(state).is_ok_and(|mut json: Value| {
                json.sort_all_objects();
                json.is_object() && format!("{json}") == state
            })
        },
        generate: |seed| Some(format!(r#"{{"a":{},"b":{{"c":{}}}}}"#, seed.first()?, seed.get(1)?)),
        merge: |_, states| documents(states, u32::MAX),
        ..NOTHING
    };
    let register = Native {
        validate: |state| register(state).is_some(),
        generate: |seed| {
            let (time, value) = seed.split_first_chunk()?;
            Some(format!("{}:{}", u32::from_le_bytes(*time), (STRING.generate)(value)?))
        },
        merge: |_, states| latest(states, 0),
        ..NOTHING
    };
    assert_all(&[
        ("document", Lawful, document),
        (
            "stops at depth 4",
            Refused(Law::Order),
            Native { merge: |_, states| documents(states, 4), ..document },
        ),
        (
            "stops at depth 8",
            Refused(Law::Order),
            Native { merge: |_, states| documents(states, 8), ..document },
        ),
        ("register", Lawful, register),
        (
            "tolerates 50 ms of skew",
            Refused(Law::Associative),
            Native { merge: |_, states| latest(states, 50), ..register },
        ),
        (
            "tolerates 5 s of skew",
            Refused(Law::Associative),
            Native { merge: |_, states| latest(states, 5_000), ..register },
        ),
    ]);
}
