//! Three-way merges of carts, JSON documents, sets and text, and their broken variants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};

use super::Expected::{Lawful, Refused, Warned};
use super::{Answer, Base, KeyInfo, Law, NOTHING, Native, Sibling, Verdict, World, assert_all, check, text};

type Items = BTreeMap<String, u32>;

pub(super) fn keep(value: impl Into<String>) -> Answer {
    Answer::Keep { value: value.into().into(), content_type: None }
}

fn unresolved() -> Answer {
    Answer::Unresolved("conflict".into())
}

/// Passes the three values to `merge`, with `empty` for no base. A lost base stays unresolved, and an edit
/// beats a delete.
pub(super) fn values(
    base: &Base,
    sides: [&Sibling; 2],
    empty: &str,
    merge: impl Fn([&str; 3]) -> Answer,
) -> Answer {
    match (base, sides.map(|side| side.content.as_deref().map(text))) {
        (_, [None, None]) => Answer::Delete,
        (_, [Some(only), None] | [None, Some(only)]) => keep(only),
        (Base::Lost, _) => unresolved(),
        (Base::None, [Some(left), Some(right)]) => merge([empty, left, right]),
        (Base::Value { value, .. }, [Some(left), Some(right)]) => merge([text(value), left, right]),
    }
}

/// Takes the side that changed, and calls `conflict` if both did in different ways.
pub(super) fn changed<T: PartialEq>([base, left, right]: [T; 3], conflict: impl FnOnce(T, T) -> T) -> T {
    match (left == base, right == base || left == right) {
        (true, _) => right,
        (_, true) => left,
        _ => conflict(left, right),
    }
}

fn by_item(texts: [&str; 3], quantity: impl Fn([Option<u32>; 3]) -> Option<u32>) -> Items {
    let carts = texts.map(|text| serde_json::from_str::<Items>(text).unwrap());
    let merged =
        |item: &String| Some((item.clone(), quantity(carts.each_ref().map(|cart| cart.get(item).copied()))?));
    carts[1].keys().chain(carts[2].keys()).filter_map(merged).collect()
}

fn highest(quantities: [Option<u32>; 3]) -> Option<u32> {
    changed(quantities, Option::max)
}

fn written(items: impl IntoIterator<Item = (String, u32)>) -> Answer {
    keep(serde_json::to_string(&Items::from_iter(items)).unwrap())
}

fn cart_by(base: &Base, sides: [&Sibling; 2], quantity: fn([Option<u32>; 3]) -> Option<u32>) -> Answer {
    values(base, sides, "{}", |texts| written(by_item(texts, quantity)))
}

fn cart(base: &Base, left: &Sibling, right: &Sibling) -> Answer {
    cart_by(base, [left, right], highest)
}

/// Satisfies L2 and L10 by comparing bytes, and leaves only real conflicts to `conflict`.
fn shortcut(base: &Base, sides: [&Sibling; 2], conflict: impl Fn([&str; 3]) -> Answer) -> Answer {
    values(base, sides, "{}", |texts| changed(texts.map(keep), |_, _| conflict(texts)))
}

pub(super) fn later<'a>(left: &'a Sibling, right: &'a Sibling) -> &'a Sibling {
    [left, right].into_iter().max_by_key(|side| (side.millis, side.logical, side.dots.last())).unwrap()
}

pub(super) fn as_answer(side: &Sibling) -> Answer {
    side.content.as_deref().map_or(Answer::Delete, |value| keep(text(value)))
}

fn cart_with(three_way: fn(&KeyInfo, &Base, &Sibling, &Sibling) -> Answer) -> Native {
    Native {
        world: World::ThreeWay,
        validate: |value| serde_json::from_str::<Items>(value).is_ok(),
        generate: |seed| {
            let items = ["milk", "tea", "eggs"].into_iter().zip(seed.iter().map(|byte| 1 + byte % 9));
            serde_json::to_string(&items.collect::<BTreeMap<_, _>>()).ok()
        },
        three_way,
        ..NOTHING
    }
}

/// Merges objects down to `depth`, and lets `conflict` choose between other values.
fn members(sides: [Option<&Value>; 3], depth: u32, conflict: fn(&Value) -> (usize, String)) -> Option<Value> {
    changed(sides.map(Option::<&Value>::cloned), |left, right| match (&left, &right) {
        (Some(Value::Object(left)), Some(Value::Object(right))) if depth > 0 => {
            let member = |name: &String| {
                Some((name.clone(), members(sides.map(|side| side?.get(name)), depth - 1, conflict)?))
            };
            let names: BTreeSet<&String> = left.keys().chain(right.keys()).collect();
            Some(Value::Object(names.into_iter().filter_map(member).collect()))
        }
        _ => [left, right].into_iter().flatten().max_by_key(conflict),
    })
}

fn document(
    base: &Base,
    sides: [&Sibling; 2],
    depth: u32,
    conflict: fn(&Value) -> (usize, String),
) -> Answer {
    values(base, sides, "{}", |texts| {
        let parsed = texts.map(|text| serde_json::from_str::<Value>(text).unwrap());
        keep(format!("{:#}", members(parsed.each_ref().map(Some), depth, conflict).unwrap()))
    })
}

fn greatest(value: &Value) -> (usize, String) {
    (usize::from(value.is_object()), value.to_string())
}

fn document_with(three_way: fn(&KeyInfo, &Base, &Sibling, &Sibling) -> Answer) -> Native {
    Native {
        // These merges would take an array as one value, and so lose edits.
        validate: |value| {
            !value.contains('[') && serde_json::from_str::<Value>(value).is_ok_and(|json| json.is_object())
        },
        generate: |seed| {
            let [a, b, c, ..] = *seed else { return None };
            Some(
                json!({ "name": format!("ada{a}"), "home": { "city": "rome", "zip": b }, "age": c })
                    .to_string(),
            )
        },
        ..cart_with(three_way)
    }
}

fn tags(texts: [&str; 3]) -> Answer {
    let sets = texts.map(|text| {
        text.split('\n').map(str::trim_ascii).filter(|tag| !tag.is_empty()).collect::<BTreeSet<_>>()
    });
    let is_kept = |tag: &&&str| changed(sets.each_ref().map(|set| set.contains(**tag)), |left, _| left);
    keep(sets[1].union(&sets[2]).filter(is_kept).map(|tag| format!("{tag}\n")).collect::<String>())
}

/// Merges texts if the lines that each side changed are apart, and otherwise calls `conflict`.
pub(super) fn lines(texts: [&str; 3], conflict: fn([&str; 3]) -> Answer) -> Answer {
    let [base, left, right] = texts.map(|text| text.split('\n').collect::<Vec<_>>());
    let mut hunks = [&left, &right].map(|side| {
        let start = base.iter().zip(side).take_while(|(a, b)| a == b).count();
        let rest =
            base[start..].iter().rev().zip(side[start..].iter().rev()).take_while(|(a, b)| a == b).count();
        (start, base.len() - rest, &side[start..side.len() - rest])
    });
    hunks.sort_unstable();
    changed(texts.map(keep), |_, _| match hunks {
        [(a, b, first), (c, d, second)] if b < c => {
            keep([&base[..a], first, &base[b..c], second, &base[d..]].concat().join("\n"))
        }
        _ => conflict(texts),
    })
}

fn text_with(three_way: fn(&KeyInfo, &Base, &Sibling, &Sibling) -> Answer) -> Native {
    Native {
        validate: |_| true,
        generate: |seed| Some(seed.iter().take(8).map(|byte| format!("line{byte}\n")).collect()),
        ..cart_with(three_way)
    }
}

#[test]
#[ignore = "long: runs whole law checks"]
fn lawful_three_way_merges_pass() {
    assert_all(&[
        ("cart", Lawful, cart_with(|_, b, l, r| cart(b, l, r))),
        (
            "cart without a generator",
            Lawful,
            Native { generate: |_| None, ..cart_with(|_, b, l, r| cart(b, l, r)) },
        ),
        ("indented document", Lawful, document_with(|_, b, l, r| document(b, [l, r], u32::MAX, greatest))),
        ("sorted set", Lawful, text_with(|_, b, l, r| values(b, [l, r], "", tags))),
        (
            "text",
            Lawful,
            text_with(|_, b, l, r| values(b, [l, r], "", |texts| lines(texts, |_| unresolved()))),
        ),
        (
            "cart that drops quantities of zero",
            Warned(Law::Idempotent),
            cart_with(|_, b, l, r| cart_by(b, [l, r], |all| highest(all.map(|n| n.filter(|n| *n > 0))))),
        ),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn three_way_merges_that_lose_edits_are_found() {
    fn sum([base, left, right]: [Option<u32>; 3]) -> Option<u32> {
        Some(left?.saturating_add(right?).saturating_sub(base.unwrap_or(0)))
    }
    assert_all(&[
        (
            "ignores the base",
            Refused(Law::OneSided),
            cart_with(|_, b, l, r| cart_by(b, [l, r], |[_, l, r]| l.max(r))),
        ),
        ("latest wins", Refused(Law::OneSided), cart_with(|_, _, l, r| as_answer(later(l, r)))),
        (
            "adds both changes",
            Refused(Law::Idempotent),
            cart_with(|_, b, l, r| cart_by(b, [l, r], |all| sum(all).or(highest(all)))),
        ),
        (
            "adds different changes",
            Warned(Law::Settling),
            cart_with(|_, b, l, r| cart_by(b, [l, r], |all| changed(all, |l, r| sum(all).or(l.max(r))))),
        ),
        (
            "keeps 200 items",
            Refused(Law::OneSided),
            cart_with(|_, b, l, r| {
                values(b, [l, r], "{}", |all| written(by_item(all, highest).into_iter().take(200)))
            }),
        ),
        (
            "latest wins if both changed",
            Warned(Law::Lossless),
            cart_with(|_, b, l, r| shortcut(b, [l, r], |_| as_answer(later(l, r)))),
        ),
        (
            "ignores the base if both changed",
            Warned(Law::Lossless),
            cart_with(|_, b, l, r| shortcut(b, [l, r], |all| written(by_item(all, |[_, l, r]| l.max(r))))),
        ),
        (
            "does not descend",
            Warned(Law::Lossless),
            document_with(|_, b, l, r| document(b, [l, r], 1, greatest)),
        ),
        (
            "stops at depth 8",
            Warned(Law::Lossless),
            document_with(|_, b, l, r| document(b, [l, r], 8, greatest)),
        ),
        (
            "greatest text wins if both changed",
            Warned(Law::Lossless),
            text_with(|_, b, l, r| shortcut(b, [l, r], |[_, l, r]| keep(l.max(r)))),
        ),
        ("never merges", Refused(Law::Merges), cart_with(|_, _, _, _| unresolved())),
        ("always empty", Refused(Law::Merges), cart_with(|_, _, _, _| keep("{}"))),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn three_way_merges_that_favor_a_side_or_fail_are_found() {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    fn cart_if(is_handled: bool, base: &Base, left: &Sibling, right: &Sibling) -> Answer {
        assert!(is_handled);
        cart(base, left, right)
    }
    assert_all(&[
        (
            "not deterministic",
            Refused(Law::Deterministic),
            cart_with(|_, b, l, r| match b {
                Base::Lost => Answer::Unresolved(CALLS.fetch_add(1, Ordering::Relaxed).to_string()),
                _ => cart(b, l, r),
            }),
        ),
        (
            "left wins a conflict",
            Refused(Law::Order),
            cart_with(|_, b, l, r| cart_by(b, [l, r], |all| changed(all, |left, _| left))),
        ),
        (
            "longest wins, with ties",
            Refused(Law::Order),
            document_with(|_, b, l, r| {
                document(b, [l, r], u32::MAX, |json| (json.to_string().len(), String::new()))
            }),
        ),
        (
            "left lines come first",
            Refused(Law::Order),
            text_with(|_, b, l, r| {
                values(b, [l, r], "", |all| lines(all, |[_, l, r]| keep(format!("{l}\n{r}"))))
            }),
        ),
        (
            "a tombstone wins on the left",
            Refused(Law::Order),
            cart_with(|_, b, l, r| if l.content.is_none() { Answer::Delete } else { cart(b, l, r) }),
        ),
        (
            "left wins for binary keys",
            Refused(Law::Order),
            cart_with(|key, b, l, r| if key.key.is_ascii() { cart(b, l, r) } else { as_answer(l) }),
        ),
        (
            "left content type wins",
            Warned(Law::Order),
            cart_with(|_, b, l, r| match cart(b, l, r) {
                Answer::Keep { value, .. } => Answer::Keep { value, content_type: l.content_type.clone() },
                other => other,
            }),
        ),
        (
            "conflict markers in JSON",
            Refused(Law::Canonical),
            cart_with(|_, b, l, r| {
                shortcut(b, [l, r], |[_, l, r]| keep(format!("{}\n===\n{}", l.min(r), l.max(r))))
            }),
        ),
        ("needs a base", Refused(Law::Resources), cart_with(|_, b, l, r| cart_if(*b != Base::None, b, l, r))),
        (
            "base cannot be lost",
            Refused(Law::Resources),
            cart_with(|_, b, l, r| cart_if(*b != Base::Lost, b, l, r)),
        ),
        (
            "needs a value",
            Refused(Law::Resources),
            cart_with(|_, b, l, r| cart_if(r.content.is_some(), b, l, r)),
        ),
        (
            "has room for 32 dots",
            Refused(Law::Resources),
            cart_with(|_, b, l, r| cart_if(l.dots.len() <= 32, b, l, r)),
        ),
    ]);
}

#[test]
fn a_three_way_counterexample_is_small_and_shows_its_base() {
    let report = check(&cart_with(|_, b, l, r| cart_by(b, [l, r], |[_, l, r]| l.max(r))), 20);
    let Verdict::Refused(example) = &report.finding(Law::OneSided).unwrap().verdict else {
        panic!("{report}")
    };
    assert!(example.case.inputs().concat().len() <= 16, "{report}");
    assert!(example.to_string().contains("base:      `{\""), "{report}");
}
