//! Three-way merges of typed records, settings, lists and binary values.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::super::Expected::{Lawful, Warned};
use super::super::three_way::{changed, keep};
use super::super::{Answer, Expected, Law, Native, assert_all};
use super::{ThreeWay, chosen, opening, three_way};

const LOSES: Expected = Warned(Law::Lossless);

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Profile {
    name: String,
    age: u8,
    admin: bool,
    roles: BTreeSet<String>,
}

fn set<T: Ord + Clone>(sets: [&BTreeSet<T>; 3]) -> BTreeSet<T> {
    let is_kept = |item: &&T| changed(sets.map(|set| set.contains(item)), |left, _| left);
    sets[1].union(sets[2]).filter(is_kept).cloned().collect()
}

fn profile(texts: [&str; 3], finish: fn([&Profile; 3], &mut Profile)) -> Answer {
    let all = texts.map(|text| serde_json::from_str::<Profile>(text).unwrap());
    let all = all.each_ref();
    let mut merged = Profile {
        name: changed(all.map(|side| side.name.clone()), Ord::max),
        age: changed(all.map(|side| side.age), Ord::max),
        admin: changed(all.map(|side| side.admin), Ord::max),
        roles: set(all.map(|side| &side.roles)),
    };
    finish(all, &mut merged);
    keep(serde_json::to_string(&merged).unwrap())
}

/// Accepts the known members, in any order.
fn profiles(merge: ThreeWay) -> Native {
    let validate = |text: &str| {
        serde_json::from_str::<Profile>(text).is_ok()
            && serde_json::from_str::<BTreeMap<String, serde_json::Value>>(text).is_ok_and(|all| {
                all.keys().all(|name| ["name", "age", "admin", "roles"].contains(&&name[..]))
            })
    };
    let generate = |seed: &[u8]| {
        let [age, roles, ..] = *seed else { return None };
        let roles = chosen(roles, ["read", "write", "audit"]).into_iter().map(String::from).collect();
        serde_json::to_string(&Profile { name: "Ada".into(), age, admin: age % 2 == 0, roles }).ok()
    };
    three_way(validate, generate, merge)
}

type Pairs<'a> = BTreeMap<&'a str, &'a str>;

fn pairs(text: &str) -> Option<Pairs<'_>> {
    let all: Pairs<'_> =
        text.split_terminator('\n').map(|line| line.split_once('=')).collect::<Option<_>>()?;
    (all.len() == text.split_terminator('\n').count()).then_some(all)
}

fn settings(texts: [&str; 3], parse: fn(&str) -> Pairs<'_>) -> Answer {
    let all = texts.map(parse);
    let names: BTreeSet<&str> = all[1].keys().chain(all[2].keys()).copied().collect();
    let line =
        |name| Some(format!("{name}={}\n", changed(all.each_ref().map(|side| side.get(name)), Ord::max)?));
    keep(names.into_iter().filter_map(line).collect::<String>())
}

fn settings_with(merge: ThreeWay) -> Native {
    let generate = |seed: &[u8]| {
        let lines = ["port", "host", "retries"].into_iter().zip(seed);
        Some(lines.map(|(name, byte)| format!("{name}=v{}\n", byte % 9)).collect())
    };
    three_way(|text| pairs(text).is_some(), generate, merge)
}

fn tags(texts: [&str; 3], merge: for<'a> fn([&BTreeSet<&'a str>; 3]) -> BTreeSet<&'a str>) -> Answer {
    let all = texts.map(|text| text.split(',').filter(|tag| !tag.is_empty()).collect());
    keep(Vec::from_iter(merge(all.each_ref())).join(","))
}

fn tag_set<'a>(sets: [&BTreeSet<&'a str>; 3]) -> BTreeSet<&'a str> {
    set(sets)
}

fn tags_with(merge: ThreeWay) -> Native {
    three_way(
        |_| true,
        |seed| Some(chosen(*seed.first()?, ["red", "green", "blue", "black"]).join(",")),
        merge,
    )
}

/// Twelve bytes that are each a field.
fn records(merge: ThreeWay) -> Native {
    let generate = |seed: &[u8]| Some(seed.get(..12)?.iter().map(|byte| char::from(byte % 8)).collect());
    three_way(|text| text.len() == 12 && text.is_ascii(), generate, merge)
}

const EMPTY_RECORD: &str = "\0\0\0\0\0\0\0\0\0\0\0\0";

fn record(texts: [&str; 3]) -> Answer {
    let field = |at| char::from(changed(texts.map(|text| text.as_bytes()[at]), Ord::max));
    keep((0..12).map(field).collect::<String>())
}

#[test]
#[ignore = "long: runs whole law checks"]
fn sensible_merges_pass() {
    let union = tags_with(|_, b, l, r| opening(b, [l, r], "", |all| tags(all, |[_, l, r]| l | r)));
    assert_all(&[
        ("profile", Lawful, profiles(|_, b, l, r| opening(b, [l, r], "{}", |all| profile(all, |_, _| ())))),
        (
            "settings",
            Lawful,
            settings_with(|_, b, l, r| {
                opening(b, [l, r], "", |all| settings(all, |text| pairs(text).unwrap()))
            }),
        ),
        ("tags", Lawful, tags_with(|_, b, l, r| opening(b, [l, r], "", |all| tags(all, tag_set)))),
        ("union of tags that only grow", Lawful, Native { edits: r#"{"":"grows"}"#, ..union }),
        ("binary record", Lawful, records(|_, b, l, r| opening(b, [l, r], EMPTY_RECORD, record))),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn lost_edits_are_found() {
    let lenient = profiles(|_, b, l, r| opening(b, [l, r], "{}", |all| profile(all, |_, _| ())));
    assert_all(&[
        (
            "unknown members are dropped",
            LOSES,
            Native {
                validate: |text| text.starts_with('{') && serde_json::from_str::<Profile>(text).is_ok(),
                ..lenient
            },
        ),
        (
            "a flag is never cleared",
            LOSES,
            profiles(|_, b, l, r| {
                opening(b, [l, r], "{}", |all| {
                    profile(all, |[_, l, r], merged| merged.admin = l.admin || r.admin)
                })
            }),
        ),
        (
            "a setting ends at its second equals sign",
            LOSES,
            settings_with(|_, b, l, r| {
                opening(b, [l, r], "", |all| {
                    settings(all, |text| {
                        let first = pairs(text).unwrap().into_iter();
                        first.map(|(name, value)| (name, value.split('=').next().unwrap())).collect()
                    })
                })
            }),
        ),
        (
            "union of tags",
            LOSES,
            tags_with(|_, b, l, r| opening(b, [l, r], "", |all| tags(all, |[_, l, r]| l | r))),
        ),
        (
            "greatest binary record",
            LOSES,
            records(|_, b, l, r| opening(b, [l, r], EMPTY_RECORD, |[_, l, r]| keep(l.max(r)))),
        ),
    ]);
}
