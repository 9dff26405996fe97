//! Resolvers: a JSON cart that keeps the highest quantities, and its broken variants.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use super::Expected::{Lawful, Refused, Warned};
use super::{Answer, Law, NOTHING, Native, Sibling, Verdict, World, assert_all, check, text};

type Items = BTreeMap<String, u32>;

fn values(siblings: &[Sibling]) -> impl Iterator<Item = &str> {
    siblings.iter().filter_map(|sibling| sibling.content.as_deref().map(text))
}

fn keep(value: impl Into<String>) -> Answer {
    Answer::Keep { value: value.into().into(), content_type: None }
}

fn combine(siblings: &[Sibling], quantities: fn(u32, u32) -> u32) -> Answer {
    let mut all = Items::new();
    for (item, quantity) in values(siblings).flat_map(|value| serde_json::from_str::<Items>(value).unwrap()) {
        all.entry(item).and_modify(|known| *known = quantities(*known, quantity)).or_insert(quantity);
    }
    keep(serde_json::to_string(&all).unwrap())
}

fn cart(siblings: &[Sibling]) -> Answer {
    combine(siblings, u32::max)
}

fn typed(siblings: &[Sibling], content_type: Option<String>) -> Answer {
    let Answer::Keep { value, .. } = cart(siblings) else { unreachable!() };
    Answer::Keep { value, content_type }
}

const CART: Native = Native {
    world: World::Resolver,
    validate: |value| serde_json::from_str::<Items>(value).is_ok(),
    generate: |seed| {
        serde_json::to_string(&["milk", "tea", "eggs"].into_iter().zip(seed).collect::<BTreeMap<_, _>>()).ok()
    },
    resolve: |_, siblings| cart(siblings),
    ..NOTHING
};

const FIRST_WINS: Native = Native { resolve: |_, siblings| combine(siblings, |first, _| first), ..CART };

#[test]
#[ignore = "long: runs whole law checks"]
fn lawful_resolvers_pass() {
    let delete_wins = Native {
        resolve: |_, siblings| {
            if values(siblings).count() < siblings.len() { Answer::Delete } else { cart(siblings) }
        },
        ..CART
    };
    let longest = Native {
        resolve: |_, siblings| {
            values(siblings).max_by_key(|value| (value.len(), *value)).map_or(Answer::Delete, keep)
        },
        ..CART
    };
    assert_all(&[
        ("cart, which normalizes a single value", Lawful, CART),
        (
            "cart that relies on two siblings",
            Lawful,
            Native { resolve: |_, siblings| cart(&[&siblings[..2], &siblings[2..]].concat()), ..CART },
        ),
        ("cart without a generator", Lawful, Native { generate: |_| None, ..CART }),
        ("delete wins", Lawful, delete_wins),
        ("longest, then greatest", Lawful, longest),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn broken_resolvers_are_found() {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let random = Native {
        resolve: |_, siblings| typed(siblings, Some(CALLS.fetch_add(1, Ordering::Relaxed).to_string())),
        ..CART
    };
    let longest = Native {
        resolve: |_, siblings| values(siblings).max_by_key(|value| value.len()).map_or(Answer::Delete, keep),
        ..CART
    };
    let tolerant = Native {
        resolve: |_, siblings| {
            let is_later = |a: &Sibling, b: &Sibling| match a.millis.abs_diff(b.millis) {
                0..500 => a.content > b.content,
                _ => a.millis > b.millis,
            };
            let latest = siblings.iter().reduce(|a, b| if is_later(a, b) { a } else { b });
            latest
                .and_then(|sibling| sibling.content.as_deref())
                .map_or(Answer::Delete, |value| keep(text(value)))
        },
        ..CART
    };
    assert_all(&[
        ("latest wins, with a tolerance for skew", Warned(Law::Order), tolerant),
        ("not deterministic", Refused(Law::Deterministic), random),
        ("first quantity wins", Warned(Law::Order), FIRST_WINS),
        ("longest, with ties", Warned(Law::Order), longest),
        (
            "adds quantities",
            Warned(Law::Settling),
            Native { resolve: |_, siblings| combine(siblings, u32::saturating_add), ..CART },
        ),
        (
            "addition overflows",
            Refused(Law::Resources),
            Native {
                resolve: |_, siblings| combine(siblings, |a, b| a.checked_add(b).map(|_| a.max(b)).unwrap()),
                ..CART
            },
        ),
        (
            "reads 16 siblings",
            Warned(Law::Settling),
            Native { resolve: |_, siblings| cart(&siblings[..siblings.len().min(16)]), ..CART },
        ),
        (
            "concatenates JSON",
            Refused(Law::Canonical),
            Native { resolve: |_, siblings| keep(values(siblings).collect::<String>()), ..CART },
        ),
        (
            "never resolves",
            Refused(Law::Merges),
            Native { resolve: |_, _| Answer::Unresolved("no".into()), ..CART },
        ),
        ("always deletes", Refused(Law::Merges), Native { resolve: |_, _| Answer::Delete, ..CART }),
        ("always empty", Refused(Law::Merges), Native { resolve: |_, _| keep("{}"), ..CART }),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn bugs_with_tombstones_and_content_types_are_found() {
    let unwraps = Native {
        resolve: |_, siblings| siblings[0].content.as_ref().map(|_| cart(siblings)).unwrap(),
        ..CART
    };
    let needs_a_value =
        Native { resolve: |_, siblings| values(siblings).next().map(|_| cart(siblings)).unwrap(), ..CART };
    let first_deletes = Native {
        resolve: |_, siblings| if siblings[0].content.is_none() { Answer::Delete } else { cart(siblings) },
        ..CART
    };
    let long_type = Native {
        resolve: |key, siblings| typed(siblings, Some(format!("application/{}", key.key.escape_ascii()))),
        ..CART
    };
    assert_all(&[
        ("first sibling must be a value", Refused(Law::Resources), unwraps),
        ("some sibling must be a value", Refused(Law::Resources), needs_a_value),
        ("a tombstone wins if it is first", Warned(Law::Order), first_deletes),
        (
            "first content type wins",
            Warned(Law::Order),
            Native { resolve: |_, siblings| typed(siblings, siblings[0].content_type.clone()), ..CART },
        ),
        ("content type grows with the key", Refused(Law::Canonical), long_type),
    ]);
}

#[test]
fn a_counterexample_is_small_and_names_the_field() {
    let report = check(&FIRST_WINS, 50);
    let Verdict::Warned(example) = &report.finding(Law::Order).unwrap().verdict else { panic!("{report}") };
    let values = example.case.values();
    assert!(values.len() == 2 && values.concat().len() <= 24, "{report}");
    assert!(
        matches!(&example.difference[..], [left, right] if left.starts_with("- /") && right.starts_with("+ /")),
        "{report}"
    );
}
