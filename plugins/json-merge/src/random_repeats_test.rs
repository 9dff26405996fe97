//! Merges random actions on lists, tables and rotas in which items repeat. A result is exact or reported.
//!
//! Several sets of actions can give the same documents, so the oracle searches for all that are as short as any,
//! and a result without a report must be right for each. `JSON_MERGE_CASES` sets the number of cases of each test.

use std::collections::BTreeSet;

use merganser_plugin_sdk::testing::{Choices, base};
use serde_json::{Value as Json, json};

use crate::lib_test::{merge, reported};

type Item = u64;

fn cases() -> u64 {
    std::env::var("JSON_MERGE_CASES").map_or(1500, |cases| cases.parse().unwrap())
}

/// Returns the result, unless it is reported as a guess or a conflict.
fn silent_merge([old, earlier, later]: &[Json; 3]) -> Option<Json> {
    let merged = merge("", base(old.to_string()), &earlier.to_string(), &later.to_string());
    (!reported().contains('!')).then(|| serde_json::from_str(&merged).unwrap())
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Kept,
    Set(Item),
    Removed,
    Moved,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Arrival {
    New(Item),
    From(usize),
}

/// What one side did with each item of the base, and what it put before each item and at the end.
#[derive(Clone, Debug, PartialEq)]
struct Actions {
    fates: Vec<Fate>,
    gaps: Vec<Vec<Arrival>>,
}

impl Actions {
    fn none(old: &[Item]) -> Actions {
        Actions { fates: vec![Fate::Kept; old.len()], gaps: vec![Vec::new(); old.len() + 1] }
    }

    /// Adds an action. A rota has only those that set a slot.
    fn draw(&mut self, old: &[Item], items: u64, is_rota: bool, choices: &mut Choices) {
        let (at, item) = (choices.below(old.len() as u64) as usize, choices.below(items));
        let gap = choices.below(old.len() as u64 + 1) as usize;
        match if is_rota { 0 } else { choices.below(7) } {
            4 | 5 => self.gaps[gap].push(Arrival::New(item)),
            _ if self.fates[at] != Fate::Kept => {}
            0 | 1 if item != old[at] => self.fates[at] = Fate::Set(item),
            2 | 3 => self.fates[at] = Fate::Removed,
            6 => {
                self.fates[at] = Fate::Moved;
                self.gaps[gap].push(Arrival::From(at));
            }
            _ => {}
        }
    }

    fn count(&self) -> usize {
        let additions = self.gaps.iter().flatten().filter(|it| matches!(it, Arrival::New(_)));
        additions.count() + self.fates.iter().filter(|&&fate| fate != Fate::Kept).count()
    }

    /// Returns the ways in which exactly `count` actions turn one list into the other.
    fn all(old: &[Item], new: &[Item], count: usize) -> Vec<Actions> {
        let mut found = Vec::new();
        Actions::none(old).search(old, 0, new, count, &mut found);
        found
    }

    fn search(&mut self, old: &[Item], at: usize, new: &[Item], count: usize, found: &mut Vec<Actions>) {
        let arrivals = || self.gaps.iter().flatten().filter(|it| matches!(it, Arrival::From(_))).count();
        if self.count() > count {
            return;
        }
        if at == old.len() && new.is_empty() {
            let moved = self.fates.iter().filter(|&&fate| fate == Fate::Moved).count();
            found.extend((self.count() == count && moved == arrivals()).then(|| self.clone()));
            return;
        }
        if let [item, rest @ ..] = new {
            let is_free =
                |&from: &usize| old[from] == *item && !self.gaps.concat().contains(&Arrival::From(from));
            let sources: Vec<_> = (0..old.len()).filter(is_free).collect();
            self.gaps[at].push(Arrival::New(*item));
            self.search(old, at, rest, count, found);
            self.gaps[at].pop();
            for from in sources {
                let fate = self.fates[from];
                if from >= at || fate == Fate::Moved {
                    self.fates[from] = Fate::Moved;
                    self.gaps[at].push(Arrival::From(from));
                    self.search(old, at, rest, count, found);
                    self.gaps[at].pop();
                    self.fates[from] = fate;
                }
            }
        }
        if at < old.len() && self.fates[at] == Fate::Moved {
            self.search(old, at + 1, new, count, found);
        } else if at < old.len() {
            if let [item, rest @ ..] = new {
                self.fates[at] = if *item == old[at] { Fate::Kept } else { Fate::Set(*item) };
                self.search(old, at + 1, rest, count, found);
            }
            for fate in [Fate::Removed, Fate::Moved] {
                self.fates[at] = fate;
                self.search(old, at + 1, new, count, found);
            }
            self.fates[at] = Fate::Kept;
        }
    }

    fn by_slot(old: &[Item], new: &[Item]) -> Actions {
        let fate = |(old, &new): (&Item, &Item)| if *old == new { Fate::Kept } else { Fate::Set(new) };
        Actions { fates: old.iter().zip(new).map(fate).collect(), ..Actions::none(old) }
    }

    fn apply(&self, old: &[Item]) -> Vec<Item> {
        results(old, [self, &Actions::none(old)]).pop_first().unwrap()
    }
}

/// Returns the shortest lists that have both lists in their order.
fn interleavings(one: &[Arrival], other: &[Arrival]) -> Vec<Vec<Arrival>> {
    let ([first, rest @ ..], [second, other_rest @ ..]) = (one, other) else {
        return vec![[one, other].concat()];
    };
    let mut ways = vec![(first, rest, other), (second, one, other_rest)];
    ways.extend((first == second).then_some((first, rest, other_rest)));
    let mut all = Vec::new();
    for (head, one, other) in ways {
        all.extend(interleavings(one, other).into_iter().map(|tail| [vec![*head], tail].concat()));
    }
    let shortest = all.iter().map(Vec::len).min();
    all.retain(|list| Some(list.len()) == shortest);
    all
}

/// Returns the right results of both sides' actions, of which there are none if they conflict.
fn results(old: &[Item], [one, other]: [&Actions; 2]) -> BTreeSet<Vec<Item>> {
    let gap_of = |side: &Actions, at| side.gaps.iter().position(|gap| gap.contains(&Arrival::From(at)));
    let value = |at: usize| match (one.fates[at], other.fates[at]) {
        (Fate::Set(item), _) | (_, Fate::Set(item)) => item,
        _ => old[at],
    };
    let mut lists = BTreeSet::from([Vec::new()]);
    for at in 0..=old.len() {
        let stays = match one.fates.get(at).zip(other.fates.get(at)) {
            None => false,
            Some((Fate::Kept, fate) | (fate, Fate::Kept)) => matches!(fate, Fate::Kept | Fate::Set(_)),
            Some((Fate::Moved, Fate::Set(_)) | (Fate::Set(_), Fate::Moved)) => false,
            Some((a, b)) if a == b && gap_of(one, at) == gap_of(other, at) => matches!(a, Fate::Set(_)),
            Some(_) => return BTreeSet::new(),
        };
        let mut longer = BTreeSet::new();
        for arrivals in interleavings(&one.gaps[at], &other.gaps[at]) {
            let items = arrivals.iter().map(|arrival| match *arrival {
                Arrival::New(item) => item,
                Arrival::From(from) => value(from),
            });
            let items: Vec<_> = items.chain(stays.then(|| value(at))).collect();
            longer.extend(lists.iter().map(|list| [&list[..], &items].concat()));
        }
        lists = longer;
    }
    lists
}

/// Counts the actions that both sides took.
fn shared([one, other]: [&Actions; 2]) -> usize {
    let fates =
        one.fates.iter().zip(&other.fates).filter(|(a, b)| a == b && !matches!(a, Fate::Kept | Fate::Moved));
    let gaps =
        one.gaps.iter().zip(&other.gaps).map(|(a, b)| a.len() + b.len() - interleavings(a, b)[0].len());
    fates.count() + gaps.sum::<usize>()
}

/// Returns the plausible actions of both sides: the fewest, of which equal ones are taken as one, and those that
/// only set slots.
fn readings(old: &[Item], sides: &[Vec<Item>; 2]) -> Vec<[Actions; 2]> {
    let [one, other] = sides.each_ref().map(|new| {
        // If both sides only lengthened the list at its end, they appended.
        let appends = sides.iter().all(|side| side.starts_with(old));
        let mut all = (0..).map(|count| Actions::all(old, new, count)).find(|all| !all.is_empty()).unwrap();
        all.retain(|actions| !appends || actions.gaps[..old.len()].concat().is_empty());
        all
    });
    let mut pairs: Vec<_> = one.iter().flat_map(|a| other.iter().map(|b| [a.clone(), b.clone()])).collect();
    let most = pairs.iter().map(|pair| shared(pair.each_ref())).max();
    pairs.retain(|pair| Some(shared(pair.each_ref())) == most);
    if sides.iter().all(|side| side.len() == old.len()) {
        pairs.push(sides.each_ref().map(|side| Actions::by_slot(old, side)));
    }
    pairs
}

/// Merges cases whose items have this JSON. Returns the share of needless reports, in percent of all cases.
fn check(name: &str, is_rota: bool, json: fn(Item) -> Json) -> u64 {
    let mut choices = Choices::new(name.as_bytes());
    let document = |list: &[Item]| Json::from_iter(list.iter().copied().map(json));
    let (mut reports, mut needless, mut disguised) = (0, 0, 0);
    for _ in 0..cases() {
        let items = 2 + choices.below(5);
        let mut old: Vec<_> = (0..1 + choices.below(7)).map(|_| choices.below(items)).collect();
        old.insert(choices.below(old.len() as u64 + 1) as usize, *choices.pick(&old));
        let mut actions = [Actions::none(&old), Actions::none(&old)];
        if choices.below(4) == 0 {
            actions[0].draw(&old, items, is_rota, &mut choices);
            actions[1] = actions[0].clone();
        }
        for side in &mut actions {
            for _ in side.count()..1 + choices.below(if is_rota { 3 } else { 2 }) as usize {
                side.draw(&old, items + 2, is_rota, &mut choices);
            }
        }
        let sides = actions.each_ref().map(|side| side.apply(&old));
        for (side, new) in actions.iter().zip(&sides) {
            assert!(Actions::all(&old, new, side.count()).contains(side), "the oracle misses {side:?}");
        }
        let right = |pair: &[Actions; 2]| -> Vec<_> {
            results(&old, pair.each_ref()).iter().map(|list| document(list)).collect()
        };
        let rights: Vec<_> = readings(&old, &sides).iter().map(right).collect();
        let is_right = |result: &Json| rights.iter().all(|right| right.contains(result));
        let documents = [&old, &sides[0], &sides[1]].map(|list| document(list));
        match silent_merge(&documents) {
            Some(result) => {
                assert!(is_right(&result), "{} gave {result}", json!(documents));
                disguised += u64::from(!right(&actions).contains(&result));
            }
            None => {
                reports += 1;
                needless += u64::from(rights[0].iter().any(is_right));
            }
        }
    }
    println!(
        "{name}: {reports} reported, {needless} needlessly; {disguised} had the documents of fewer actions"
    );
    100 * needless / cases()
}

fn word(item: Item) -> Json {
    if item == 0 { Json::Null } else { json!(format!("w{item}")) }
}

#[test]
fn lists_are_exact_or_reported() {
    assert!(check("lists", false, word) < 5);
}

#[test]
fn rotas_are_exact_or_reported() {
    assert!(check("rotas", true, word) < 5);
}

#[test]
fn rows_are_exact_or_reported() {
    assert!(check("rows", false, |item| json!([word(item % 2), word(item / 2 % 2), word(item / 4)])) < 9);
}

/// Without repeats, and with at most one free seat. A side gives a seat to a newcomer, frees one, swaps two, or
/// turns the table.
#[test]
fn seats_are_exact_or_reported() {
    let mut choices = Choices::new(&[]);
    let guest =
        |item: Item| if item == 0 { Json::Null } else { json!({ "id": item, format!("n{item}"): 1 }) };
    for _ in 0..cases() {
        let mut old: Vec<_> = (1..2 + choices.below(7)).collect();
        let has_free_seat = choices.below(2) == 0;
        if has_free_seat {
            old.insert(choices.below(old.len() as u64 + 1) as usize, 0);
        }
        let mut sides = [old.clone(), old.clone()];
        for step in 0..2 + choices.below(4) {
            let side = &mut sides[step as usize % 2];
            let [at, other] = [(); 2].map(|()| choices.below(old.len() as u64) as usize);
            match choices.below(6) {
                0 => side.swap(at, other),
                1 => side.rotate_left(at),
                2 | 3 if has_free_seat && !side.contains(&0) => side[at] = 0,
                _ => side[at] = 10 + step,
            }
        }
        // If both sides only reordered the seats, these are the versions of a list with drags.
        if sides.iter().flatten().all(|item| old.contains(item)) {
            continue;
        }
        let actions = sides.each_ref().map(|side| Actions::by_slot(&old, side));
        for json in [guest, word] {
            let document = |list: &Vec<Item>| Json::from_iter(list.iter().copied().map(json));
            let documents = [&old, &sides[0], &sides[1]].map(document);
            if let Some(result) = silent_merge(&documents) {
                let is_right =
                    results(&old, actions.each_ref()).iter().any(|right| document(right) == result);
                assert!(is_right, "{} gave {result}", json!(documents));
            }
        }
    }
}

#[test]
fn records_keep_their_ids() {
    let mut choices = Choices::new(&[]);
    let mut reports = 0;
    for _ in 0..cases() {
        let id = *choices.pick(&["id", "_id", "Id", "ID", "uuid", "UUID", "guid", "ulid", "@id"]);
        let word = |choices: &mut Choices| json!(choices.pick(&["Sam", "Kim", "Lee"]));
        let record = |n: u64, choices: &mut Choices| json!({ id: format!("u{n}"), "name": word(choices), "role": word(choices) });
        let old: Vec<_> = (0..2 + choices.below(3)).map(|n| record(n, &mut choices)).collect();
        let mut sides = [old.clone(), old.clone()];
        for step in 0..2 + choices.below(3) {
            let side = &mut sides[step as usize % 2];
            let at = choices.below(side.len() as u64) as usize;
            match choices.below(6) {
                0 => side[at]["name"] = word(&mut choices),
                1 => side[at]["role"] = word(&mut choices),
                2 => side[at][id] = json!(format!("u{}", 10 + step)),
                3 => side.insert(at, record(10 + step, &mut choices)),
                4 => side.swap(0, at),
                _ => _ = side.remove(at),
            }
        }
        let documents = [&old, &sides[0], &sides[1]].map(|records| json!(records));
        let Some(result) = silent_merge(&documents) else {
            reports += 1;
            continue;
        };
        for (n, member) in (0..14).flat_map(|n| [(n, "name"), (n, "role")]) {
            let values = |document: &Json| -> Vec<_> {
                let records = document.as_array().unwrap().iter().filter(|it| it[id] == format!("u{n}"));
                records.map(|record| record[member].clone()).collect()
            };
            let ([old, one, other], merged) = (documents.each_ref().map(values), values(&result));
            let is_exact = [&one, &other].contains(&&merged)
                && [one, other].iter().all(|new| *new == old || *new == merged);
            assert!(is_exact, "{} gave {result}", json!(documents));
        }
    }
    println!("records: {reports} reported");
    assert!(reports < cases() / 3, "{reports}");
}
