//! Three-way merges of a JSON order. Each broken one replaces a step of the same lawful merge.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::super::Expected::{Lawful, Refused, Warned};
use super::super::three_way::{as_answer, changed, keep, later};
use super::super::{
    Answer, Base, Expected, Law, Native, Sibling, Verdict, World, assert_all, check, with_checker,
};
use super::{ThreeWay, chosen, opening, parsed, three_way};
use crate::laws::case::Case;
use crate::laws::checker::{Stop, Violation};
use crate::laws::loss;
use crate::laws::report::Counterexample;
use crate::report::Report;

const LOSES: Expected = Warned(Law::Lossless);

/// The base and the two sides of one part.
type Parts<'a> = [Option<&'a Value>; 3];
/// Merges a part in its own way, or returns `None` to leave it to [`merge`]. It also gets the part's name.
type Step = fn(&str, Parts<'_>) -> Option<Option<Value>>;

fn merge(name: &str, parts: Parts<'_>, step: Step) -> Option<Value> {
    if let Some(merged) = step(name, parts) {
        return merged;
    }
    changed(parts.map(Option::<&Value>::cloned), |left, right| match (&left, &right) {
        (Some(Value::Object(left)), Some(Value::Object(right))) => {
            let names: BTreeSet<&String> = left.keys().chain(right.keys()).collect();
            let member =
                |name: &String| Some((name.clone(), merge(name, parts.map(|part| part?.get(name)), step)?));
            Some(Value::Object(names.into_iter().filter_map(member).collect()))
        }
        (Some(Value::Array(_)), Some(Value::Array(_))) => {
            Some(by_key(parts, |parts| merge("*", parts, step)))
        }
        _ => greatest(parts),
    })
}

/// Merges arrays as sets, in which an object is identified by its id.
fn by_key(parts: Parts<'_>, element: impl Fn(Parts<'_>) -> Option<Value>) -> Value {
    let keyed = |element: &Value| (element.get("id").unwrap_or(element).to_string(), element.clone());
    let maps = parts.map(|part| elements(part).iter().map(keyed).collect::<Map<_, _>>());
    let keys: BTreeSet<&String> = maps[1].keys().chain(maps[2].keys()).collect();
    keys.into_iter().filter_map(|key| element(maps.each_ref().map(|map| map.get(key)))).collect()
}

fn elements(part: Option<&Value>) -> &[Value] {
    part.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn greatest([_, left, right]: Parts<'_>) -> Option<Value> {
    let rank = |json: &&Value| (json.is_object(), json.is_array(), json.as_u64(), json.to_string());
    [left, right].into_iter().flatten().max_by_key(rank).cloned()
}

fn is_conflict([base, left, right]: Parts<'_>) -> bool {
    left != base && right != base && left != right
}

/// Applies `merge` where both sides changed an array.
fn arrays(parts: Parts<'_>, merge: impl Fn([&[Value]; 3]) -> Vec<Value>) -> Option<Option<Value>> {
    let are_arrays = parts[1..].iter().all(|part| part.is_some_and(Value::is_array));
    (are_arrays && is_conflict(parts)).then(|| Some(merge(parts.map(elements)).into()))
}

/// Applies `merge` where both sides changed a scalar.
fn scalars(parts: Parts<'_>, merge: impl Fn() -> Option<Value>) -> Option<Option<Value>> {
    let is_scalar = |part: &Option<&Value>| part.is_some_and(|json| !json.is_array() && !json.is_object());
    (parts[1..].iter().all(is_scalar) && is_conflict(parts)).then(merge)
}

/// Merges correctly, and then lets `rewrite` change every part of the result, or remove it.
fn rewritten(parts: Parts<'_>, rewrite: fn(Value) -> Option<Value>) -> Option<Option<Value>> {
    fn each(json: Value, rewrite: fn(Value) -> Option<Value>) -> Option<Value> {
        rewrite(match json {
            Value::Object(all) => {
                all.into_iter().filter_map(|(name, json)| Some((name, each(json, rewrite)?))).collect()
            }
            Value::Array(all) => all.into_iter().filter_map(|json| each(json, rewrite)).collect(),
            scalar => scalar,
        })
    }
    Some(merge("", parts, |_, _| None).and_then(|merged| each(merged, rewrite)))
}

fn document(base: &Base, left: &Sibling, right: &Sibling, step: Step) -> Answer {
    opening(base, [left, right], "{}", |texts| {
        keep(merge("", texts.map(parsed).each_ref().map(Some), step).unwrap_or(json!({})).to_string())
    })
}

/// No array has an element or an id twice.
fn has_unique_keys(json: &Value) -> bool {
    let all = elements(Some(json));
    let keys: BTreeSet<String> =
        all.iter().map(|element| element.get("id").unwrap_or(element).to_string()).collect();
    let members = json.as_object().into_iter().flat_map(Map::values);
    keys.len() == all.len() && all.iter().chain(members).all(has_unique_keys)
}

fn orders(merge: ThreeWay) -> Native {
    let generate = |seed: &[u8]| {
        let [tags, items, count, ..] = *seed else { return None };
        let item = |id| json!({ "id": id, "count": 1 + count % 5, "gift": count > 99 });
        let order = json!({
            "customer": { "city": "Rome", "zip": 100 + u32::from(count) },
            "note": "ring twice",
            "tags": chosen(tags, ["urgent", "fragile", "paid"]),
            "items": chosen(items, ["tea", "milk", "eggs"]).into_iter().map(item).collect::<Vec<_>>(),
            "updatedAt": 1_000 + u32::from(tags),
        });
        Some(order.to_string())
    };
    let validate = |text: &str| {
        serde_json::from_str(text).is_ok_and(|json: Value| json.is_object() && has_unique_keys(&json))
    };
    three_way(validate, generate, merge)
}

/// The lawful merge of orders, with one step replaced.
macro_rules! with {
    ($step:expr) => {
        orders(|_, base, left, right| document(base, left, right, $step))
    };
}

fn sorted_set<'a>(elements: impl Iterator<Item = &'a Value>) -> Vec<Value> {
    let unique = by_key([None, Some(&elements.cloned().collect()), None], |[_, element, _]| element.cloned());
    self::elements(Some(&unique)).to_vec()
}

/// Takes the maximum of `updatedAt` before anything else.
fn latest_update() -> Native {
    orders(|_, base, left, right| {
        let Answer::Keep { value, .. } = document(base, left, right, |_, _| None) else {
            return document(base, left, right, |_, _| None);
        };
        let mut merged: Value = serde_json::from_slice(&value).unwrap();
        let sides = [left, right].map(|side| serde_json::from_slice(side.content.as_ref()?).ok());
        let times = sides.iter().filter_map(|side: &Option<Value>| side.as_ref()?["updatedAt"].as_u64());
        if let (Some(latest), true) = (times.max(), merged["updatedAt"].is_u64()) {
            merged["updatedAt"] = latest.into();
        }
        keep(merged.to_string())
    })
}

#[test]
#[ignore = "long: runs whole law checks"]
fn sensible_merges_pass() {
    let whole_items = with!(|name, parts| (name == "*" && is_conflict(parts)).then(|| greatest(parts)));
    let union_of_tags = with!(|name, parts| {
        arrays(parts, |[_, left, right]| sorted_set(left.iter().chain(right))).filter(|_| name == "tags")
    });
    assert_all(&[
        ("members, and elements by id", Lawful, with!(|_, _| None)),
        (
            "a removal beats an edit",
            Lawful,
            with!(|_, p| (is_conflict(p) && p[1..].contains(&None)).then_some(None)),
        ),
        ("maximum of a time", Refused(Law::OneSided), latest_update()),
        (
            "maximum of a time that rises",
            Lawful,
            Native { edits: r#"{"/updatedAt":"rises"}"#, ..latest_update() },
        ),
        ("an item is one value", LOSES, whole_items),
        ("union of tags", LOSES, union_of_tags),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn lost_edits_in_arrays_are_found() {
    assert_all(&[
        ("an array is one value", LOSES, with!(|_, p| arrays(p, |_| Vec::new()).map(|_| greatest(p)))),
        (
            "elements are matched by index",
            LOSES,
            with!(|_, p| arrays(p, |all| {
                let at = |index| {
                    changed(all.map(|array| array.get(index)), |l: Option<&Value>, r| {
                        [l, r].into_iter().flatten().max_by_key(|element| element.to_string())
                    })
                };
                sorted_set((0..all[1].len().max(all[2].len())).filter_map(at))
            })),
        ),
        (
            "only what both sides have stays",
            LOSES,
            with!(|_, p| arrays(p, |[_, l, r]| sorted_set(l.iter().filter(|element| r.contains(element))))),
        ),
        (
            "keeps 100 elements",
            LOSES,
            with!(|_, p| rewritten(p, |json| Some(
                json.as_array().map_or(json.clone(), |all| { all.iter().take(100).cloned().collect() })
            ))),
        ),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn lost_members_and_creations_are_found() {
    let silent = Native { report: || Some(Report::default()), ..with!(|_, _| None) };
    assert_all(&[
        ("the latest creation wins", LOSES, orders(|_, b, l, r| latest_if(*b == Base::None, b, l, r))),
        (
            "the latest wins if the base is lost",
            LOSES,
            orders(|_, b, l, r| latest_if(*b == Base::Lost, b, l, r)),
        ),
        ("a conflict drops the member", LOSES, with!(|_, p| scalars(p, || None))),
        ("a conflict keeps the base", LOSES, with!(|_, p| scalars(p, || p[0].cloned().or(greatest(p))))),
        (
            "null counts as absent",
            LOSES,
            with!(|_, p| rewritten(p, |json| Some(json).filter(|json| !json.is_null()))),
        ),
        ("the report hides a conflict", LOSES, silent),
    ]);
}

fn latest_if(is_latest: bool, base: &Base, left: &Sibling, right: &Sibling) -> Answer {
    if is_latest { as_answer(later(left, right)) } else { document(base, left, right, |_, _| None) }
}

#[test]
#[ignore = "long: runs whole law checks"]
fn altered_values_are_found() {
    assert_all(&[
        (
            "numbers are doubles",
            LOSES,
            with!(|_, p| rewritten(p, |json| Some(json.as_f64().map_or(json, Value::from)))),
        ),
        (
            "text is written as ASCII",
            Expected::Flagged,
            with!(|_, p| rewritten(p, |json| Some(match json.as_str() {
                Some(text) => text.replace(|c: char| !c.is_ascii(), "?").into(),
                None => json,
            }))),
        ),
        (
            "text is cut at 255 characters",
            Expected::Flagged,
            with!(|_, p| rewritten(p, |json| Some(match json.as_str() {
                Some(text) => text.chars().take(255).collect::<String>().into(),
                None => json,
            }))),
        ),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn a_sum_is_sent_to_a_replicated_type() {
    let inventory = with!(|_, p| {
        let [base, left, right] = p.map(|part| part?.as_u64());
        scalars(p, || Some(left?.saturating_add(right?).saturating_sub(base?).into())).filter(Option::is_some)
    });
    let mut report = check(&inventory, 100);
    assert!(report.to_string().contains("Sums need a replicated type"), "{report}");
    assert!(!report.refused() && report.denied() == [Law::Lossless], "{report}");
    report.settings.deny_warnings = true;
    assert!(report.denied().contains(&Law::Settling), "{report}");
    report.settings.allow = vec![Law::Settling];
    assert!(!report.denied().contains(&Law::Settling), "{report}");
}

#[test]
fn a_loss_is_shown_with_its_place() {
    let report = check(&with!(|name, p| (name == "customer" && is_conflict(p)).then(|| greatest(p))), 30);
    let Verdict::Warned(example) = &report.finding(Law::Lossless).unwrap().verdict else {
        panic!("{report}")
    };
    assert!(example.right.contains(" at /customer/"), "{report}");
}

#[test]
fn an_equal_change_must_be_reported() {
    let reporting = |report: fn() -> Option<Report>| Native { report, ..with!(|_, _| None) };
    let evaluate = |plugin: Native, values: [&'static str; 3]| {
        let [value, left, right] = values.map(Bytes::from);
        let sibling = |actor, side| Sibling {
            dots: vec![(actor, 1)],
            millis: 0,
            logical: 0,
            content: Some(side),
            content_type: None,
        };
        let base = Some(Base::Value { value, content_type: None });
        let case = Case { items: vec![sibling(1, left), sibling(2, right)], base, ..Case::default() };
        match with_checker(&plugin, |checker| loss::evaluate(checker, &case)) {
            Err(Stop::Violated(violation)) => violation.right,
            _ => String::new(),
        }
    };
    let silent = reporting(|| Some(Report::default()));
    let honest = reporting(|| Some(Report { coincided: vec![String::new()], ..Report::default() }));
    for (values, place) in [
        ([r#"{"n":5}"#, r#"{"a":1,"n":6}"#, r#"{"b":1,"n":6}"#], "at /n"),
        (["{}", r#"{"a":1,"o":{"n":1}}"#, r#"{"o":{"n":1}}"#], "at /o/n"),
        ([r#"{"n":1}"#, r#"{"a":1}"#, r#"{"b":1}"#], "at /n"),
        ([r#"{"l":["n=5"]}"#, r#"{"l":["a","n=6"]}"#, r#"{"l":["b","n=6"]}"#], "in /l"),
    ] {
        assert_eq!(evaluate(silent, values), format!("a report of the equal change {place}"));
        assert_eq!(evaluate(honest, values), "");
        assert_eq!(evaluate(reporting(|| None), values), "");
        assert_eq!(evaluate(Native { edits: r#"{"/**/*":"rises"}"#, ..silent }, values), "");
    }
    assert_eq!(evaluate(silent, ["{}", r#"{"o":{"n":1}}"#, r#"{"b":1}"#]), "");
}

#[test]
fn a_long_example_shows_its_edits() {
    let [value, side] =
        [1, 2].map(|last| Bytes::from(json!({ "a": "x".repeat(200), "z": last }).to_string()));
    let item = Sibling { dots: vec![(1, 1)], millis: 0, logical: 0, content: Some(side), content_type: None };
    let case =
        Case { items: vec![item], base: Some(Base::Value { value, content_type: None }), ..Case::default() };
    let example =
        Counterexample::new(World::ThreeWay, Law::Lossless, case, Violation::new("", String::new(), ""));
    assert!(example.to_string().contains("to sibling 1:\n        - /z: `1`\n        + /z: `2`"), "{example}");
}
