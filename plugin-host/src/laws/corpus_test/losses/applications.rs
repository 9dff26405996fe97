//! Merges as applications write them by hand: a task list, a price list, a table, a text, flags and a mailbox.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::super::Expected::{Flagged, Lawful};
use super::super::three_way::{changed, keep};
use super::super::{Answer, KeyInfo, NOTHING, Native, Sibling, World, assert_all, text};
use super::{ThreeWay, chosen, opening, parsed, three_way};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Task {
    number: u32,
    text: String,
    done: bool,
}

type Tasks = BTreeMap<u32, Task>;

fn read_tasks(text: &str) -> Option<Tasks> {
    let all: Vec<Task> = serde_json::from_str(text).ok()?;
    let tasks: Tasks = all.iter().map(|task| (task.number, task.clone())).collect();
    (tasks.len() == all.len()).then_some(tasks)
}

fn task([base, left, right]: [Option<&Task>; 3]) -> Option<Task> {
    changed([base, left, right].map(Option::<&Task>::cloned), |left, right| match (base, left, right) {
        (Some(base), Some(left), Some(right)) => Some(Task {
            number: base.number,
            done: changed([base.done, left.done, right.done], Ord::max),
            text: changed([base.text.clone(), left.text, right.text], Ord::max),
        }),
        (_, left, right) => left.max(right),
    })
}

fn merge_tasks(texts: [&str; 3], task: fn([Option<&Task>; 3]) -> Option<Task>) -> Vec<Task> {
    let all = texts.map(|text| read_tasks(text).unwrap());
    let numbers: BTreeSet<&u32> = all.iter().flat_map(Tasks::keys).collect();
    numbers.into_iter().filter_map(|number| task(all.each_ref().map(|tasks| tasks.get(number)))).collect()
}

fn json_of(value: impl Serialize) -> Answer {
    keep(serde_json::to_string(&value).unwrap())
}

fn task_lists(merge: ThreeWay) -> Native {
    let generate = |seed: &[u8]| {
        let tasks = (1..).zip(["shop", "cook", "wash"]).zip(seed).filter(|(_, byte)| **byte % 4 > 0);
        let tasks =
            tasks.map(|((number, text), byte)| Task { number, text: text.into(), done: byte % 4 == 1 });
        serde_json::to_string(&tasks.collect::<Vec<_>>()).ok()
    };
    three_way(|text| read_tasks(text).is_some(), generate, merge)
}

macro_rules! tasks {
    ($merge:expr) => {
        task_lists(|_, base, left, right| {
            opening(base, [left, right], "[]", |texts| json_of(($merge)(texts)))
        })
    };
}

type Prices = BTreeMap<String, f64>;

fn merge_prices(texts: [&str; 3], price: fn([Option<f64>; 3]) -> Option<f64>) -> Prices {
    let all = texts.map(|text| serde_json::from_str::<Prices>(text).unwrap());
    let entry =
        |name: &String| Some((name.clone(), price(all.each_ref().map(|prices| prices.get(name).copied()))?));
    all.iter().flat_map(Prices::keys).filter_map(entry).collect()
}

fn price(prices: [Option<f64>; 3]) -> Option<f64> {
    changed(prices, |left, right| left.into_iter().chain(right).reduce(f64::min))
}

fn price_lists(merge: ThreeWay) -> Native {
    let validate = |text: &str| {
        serde_json::from_str::<Prices>(text)
            .is_ok_and(|all| all.values().all(|price| price.is_sign_positive() && *price < 1e9))
    };
    let generate = |seed: &[u8]| {
        let prices =
            ["bolt", "nut", "washer"].into_iter().zip(seed.iter().map(|byte| f64::from(*byte) / 4.0));
        serde_json::to_string(&prices.collect::<BTreeMap<_, _>>()).ok()
    };
    three_way(validate, generate, merge)
}

macro_rules! prices {
    ($merge:expr) => {
        price_lists(|_, base, left, right| {
            opening(base, [left, right], "{}", |texts| json_of(($merge)(texts)))
        })
    };
}

/// Rows such as `7,Ada,Rome`, by their first column.
fn read_rows(text: &str) -> Option<BTreeMap<&str, &str>> {
    let rows = text.split_terminator('\n').map(|row| row.split_once(',').map(|(id, _)| (id, row)));
    let rows: BTreeMap<_, _> = rows.collect::<Option<_>>()?;
    (rows.len() == text.split_terminator('\n').count()).then_some(rows)
}

fn merge_rows(texts: [&str; 3], row: for<'a> fn([Option<&'a str>; 3]) -> Option<&'a str>) -> Answer {
    let all = texts.map(|text| read_rows(text).unwrap());
    let ids: BTreeSet<&str> = all.iter().flat_map(BTreeMap::keys).copied().collect();
    let rows = ids.into_iter().filter_map(|id| row(all.each_ref().map(|rows| rows.get(id).copied())));
    keep(rows.flat_map(|row| [row, "\n"]).collect::<String>())
}

fn tables(merge: ThreeWay) -> Native {
    let generate = |seed: &[u8]| {
        Some(chosen(*seed.first()?, ["1,Ada,Rome\n", "2,Ben,Oslo\n", "3,Cy,Lima\n", "4,Di,Bonn\n"]).concat())
    };
    three_way(|text| read_rows(text).is_some(), generate, merge)
}

fn texts(merge: ThreeWay) -> Native {
    let generate = |seed: &[u8]| {
        let paragraph = |byte: &u8| format!("Chapter {byte}\n  It was late.\n\n");
        Some(seed.iter().take(3).map(paragraph).collect())
    };
    three_way(|_| true, generate, merge)
}

/// Applies the changed range of each side if they are apart, and lets `finish` write the lines.
fn merge_text(texts: [&str; 3], finish: fn(Vec<&str>) -> Vec<&str>) -> Answer {
    match super::super::three_way::lines(texts, |_| Answer::Unresolved("overlap".into())) {
        Answer::Keep { value, .. } => keep(finish(text(&value).split('\n').collect()).join("\n")),
        unresolved => unresolved,
    }
}

fn flag_sets(merge: ThreeWay) -> Native {
    let validate = |text: &str| {
        serde_json::from_str::<Map<_, _>>(text)
            .is_ok_and(|all| all.values().all(|flag| flag.is_boolean() || flag.is_u64()))
    };
    let generate =
        |seed: &[u8]| Some(json!({ "dark": *seed.first()? > 99, "size": 1 + seed.get(1)? % 4 }).to_string());
    three_way(validate, generate, merge)
}

type Flag = Option<(String, Value)>;

fn merge_flags(texts: [&str; 3], flag: fn(&str, [Option<&Value>; 3]) -> Flag) -> Answer {
    let all = texts.map(parsed);
    let names: BTreeSet<&String> = all.iter().filter_map(Value::as_object).flat_map(Map::keys).collect();
    let flags = names.into_iter().filter_map(|name| flag(name, all.each_ref().map(|flags| flags.get(name))));
    json_of(flags.collect::<Map<_, _>>())
}

fn flag(name: &str, flags: [Option<&Value>; 3]) -> Flag {
    let merged =
        changed(flags, |left, right| left.into_iter().chain(right).max_by_key(|flag| flag.to_string()));
    Some((name.into(), merged?.clone()))
}

macro_rules! flags {
    ($flag:expr) => {
        flag_sets(|_, base, left, right| {
            opening(base, [left, right], "{}", |texts| merge_flags(texts, $flag))
        })
    };
}

fn messages(siblings: &[Sibling]) -> BTreeSet<String> {
    let values = siblings.iter().filter_map(|sibling| sibling.content.as_deref());
    values.flat_map(|value| serde_json::from_slice::<Vec<String>>(value).unwrap()).collect()
}

fn mailboxes(resolve: fn(&KeyInfo, &[Sibling]) -> Answer) -> Native {
    Native {
        world: World::Resolver,
        validate: |value| serde_json::from_str::<Vec<String>>(value).is_ok(),
        generate: |seed| {
            serde_json::to_string(&chosen(*seed.first()?, ["hello", "lunch?", "late", "bye"])).ok()
        },
        resolve,
        ..NOTHING
    }
}

#[test]
#[ignore = "long: runs whole law checks"]
fn sensible_merges_pass() {
    let greatest = mailboxes(|_, all| {
        all.iter()
            .filter_map(|sibling| sibling.content.as_deref())
            .max()
            .map_or(Answer::Delete, |value| keep(text(value)))
    });
    assert_all(&[
        ("tasks", Lawful, tasks!(|texts| merge_tasks(texts, task))),
        ("lowest price", Lawful, prices!(|texts| merge_prices(texts, price))),
        (
            "rows",
            Lawful,
            tables(|_, b, l, r| opening(b, [l, r], "", |all| merge_rows(all, |row| changed(row, Ord::max)))),
        ),
        ("text", Lawful, texts(|_, b, l, r| opening(b, [l, r], "", |all| merge_text(all, |lines| lines)))),
        ("flags", Lawful, flags!(flag)),
        ("all messages", Lawful, mailboxes(|_, all| json_of(messages(all)))),
        ("the greatest mailbox", Lawful, greatest),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn broken_records_are_found() {
    assert_all(&[
        (
            "a task is one value",
            Flagged,
            tasks!(|all| merge_tasks(all, |task| changed(task, Ord::max).cloned())),
        ),
        (
            "a task stays done",
            Flagged,
            tasks!(|all| merge_tasks(all, |sides| {
                task(sides)
                    .map(|task| Task { done: sides[1..].iter().flatten().any(|side| side.done), ..task })
            })),
        ),
        (
            "only tasks of the base are visited",
            Flagged,
            tasks!(|all| merge_tasks(all, |sides| sides[0].and(task(sides)))),
        ),
        (
            "done tasks are pruned",
            Flagged,
            tasks!(|all| merge_tasks(all, |sides| task(sides).filter(|task| !task.done))),
        ),
        (
            "tasks with one text are united",
            Flagged,
            tasks!(|all| {
                let mut seen = BTreeSet::new();
                let mut tasks = merge_tasks(all, task);
                tasks.retain(|task| seen.insert(task.text.to_lowercase()));
                tasks
            }),
        ),
        (
            "prices are rounded",
            Flagged,
            prices!(|all| merge_prices(all, |p| Some((price(p)? * 100.0).round() / 100.0))),
        ),
        (
            "prices are floats",
            Flagged,
            prices!(|all| merge_prices(all, |p| Some(f64::from(price(p)? as f32)))),
        ),
        (
            "an equal change cancels",
            Flagged,
            prices!(|all| merge_prices(all, |p| if p[1] == p[2] { p[0].or(p[1]) } else { price(p) })),
        ),
        (
            "names are trimmed",
            Flagged,
            prices!(|all| {
                Prices::from_iter(
                    merge_prices(all, price).into_iter().map(|(name, price)| (name.trim().into(), price)),
                )
            }),
        ),
        (
            "false and zero count as unchanged",
            Flagged,
            flags!(|name, all| {
                flag(
                    name,
                    all.map(|side| {
                        side.filter(|flag| **flag != false && **flag != 0).or(side.and(all[0])).or(side)
                    }),
                )
            }),
        ),
        ("names end at a dot", Flagged, flags!(|name, all| flag(name.split('.').next()?, all))),
        (
            "private names are skipped",
            Flagged,
            flags!(|name, all| flag(name, all).filter(|_| !name.starts_with('_'))),
        ),
        (
            "numbers have 32 bits",
            Flagged,
            flags!(|name, all| {
                flag(name, all)
                    .map(|(name, flag)| (name, flag.as_u64().map_or(flag, |number| (number as u32).into())))
            }),
        ),
    ]);
}

#[test]
#[ignore = "long: runs whole law checks"]
fn broken_texts_and_mailboxes_are_found() {
    assert_all(&[
        (
            "a removed row returns",
            Flagged,
            tables(|_, b, l, r| {
                opening(b, [l, r], "", |all| {
                    merge_rows(all, |row| changed(row, Ord::max).or(row[1]).or(row[2]))
                })
            }),
        ),
        (
            "rows end after 80 bytes",
            Flagged,
            tables(|_, b, l, r| {
                opening(b, [l, r], "", |all| {
                    merge_rows(all, |row| changed(row, Ord::max).map(|row| row.get(..80).unwrap_or(row)))
                })
            }),
        ),
        (
            "blank lines are dropped",
            Flagged,
            texts(|_, b, l, r| {
                opening(b, [l, r], "", |all| {
                    merge_text(all, |lines| lines.into_iter().filter(|line| !line.is_empty()).collect())
                })
            }),
        ),
        (
            "repeated lines are dropped",
            Flagged,
            texts(|_, b, l, r| {
                opening(b, [l, r], "", |all| {
                    merge_text(all, |mut lines| {
                        let mut seen = BTreeSet::new();
                        lines.retain(|line| seen.insert(*line));
                        lines
                    })
                })
            }),
        ),
        (
            "lines are sorted",
            Flagged,
            texts(|_, b, l, r| {
                opening(b, [l, r], "", |all| {
                    merge_text(all, |mut lines| {
                        lines.sort_unstable();
                        lines
                    })
                })
            }),
        ),
        (
            "keeps 1,000 messages",
            Flagged,
            mailboxes(|_, all| json_of(Vec::from_iter(messages(all).iter().take(1_000)))),
        ),
        (
            "drops long messages",
            Flagged,
            mailboxes(|_, all| json_of(Vec::from_iter(messages(all).iter().filter(|m| m.len() < 4_096)))),
        ),
        (
            "replaces what is not ASCII",
            Flagged,
            mailboxes(|_, all| {
                json_of(BTreeSet::from_iter(
                    messages(all).iter().map(|message| message.replace(|c: char| !c.is_ascii(), "?")),
                ))
            }),
        ),
    ]);
}
