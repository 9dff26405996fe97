//! Merges random actions on boards and trees. The oracle knows the actions, which the merge has to infer.

use std::collections::{BTreeMap, BTreeSet};

use merganser_plugin_sdk::testing::{Choices, base};
use serde_json::{Value as Json, json};

use crate::lib_test::{merge, reported};

const CARDS: u64 = 12;
/// Lists are named after their cards, and those of columns have numbers from here on.
const FIRST_COLUMN: u64 = 100;
const RULES: [&str; 8] = [
    "",
    r#""":"removal-wins""#,
    r#""":["max","edit-wins"]"#,
    r#""":["min","removal-unresolved"]"#,
    r#""":"unresolved""#,
    r#""":["unresolved","removal-unresolved"]"#,
    r#""/*":"by-key:id","/*/*/cards":"by-key:id""#,
    r#""/*":["sequence","latest"]"#,
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    OneArray,
    ArrayForEachColumn,
    /// The columns' ids are also those of cards.
    ColumnsWithIds,
    ColumnsWithTitles,
    Tree,
}

const SHAPES: [Shape; 5] = [
    Shape::OneArray,
    Shape::ArrayForEachColumn,
    Shape::ColumnsWithIds,
    Shape::ColumnsWithTitles,
    Shape::Tree,
];

#[derive(Clone, Default)]
struct Board {
    /// Each card with its list. The cards of one list are in their order.
    cards: Vec<(u64, u64)>,
    notes: BTreeMap<u64, u64>,
    /// The cards that were moved or added.
    placed: BTreeSet<u64>,
}

fn columns(shape: Shape) -> std::ops::Range<u64> {
    FIRST_COLUMN..FIRST_COLUMN + if matches!(shape, Shape::OneArray | Shape::Tree) { 1 } else { 3 }
}

impl Board {
    fn list(&self, list: u64) -> Vec<u64> {
        self.cards.iter().filter(|it| it.1 == list).map(|it| it.0).collect()
    }

    fn parent(&self, card: u64) -> Option<u64> {
        self.cards.iter().find(|it| it.0 == card).map(|it| it.1)
    }

    fn is_within(&self, card: u64, ancestor: u64) -> bool {
        card == ancestor || self.parent(card).is_some_and(|parent| self.is_within(parent, ancestor))
    }

    fn place(&mut self, card: u64, list: Option<u64>, shape: Shape, choices: &mut Choices) {
        let mut lists: Vec<_> = columns(shape).collect();
        if shape == Shape::Tree {
            lists.extend(self.cards.iter().map(|it| it.0).filter(|&other| !self.is_within(other, card)));
        }
        let list = list.unwrap_or(*choices.pick(&lists));
        self.cards.retain(|it| it.0 != card);
        self.cards.insert(choices.below(self.cards.len() as u64 + 1) as usize, (card, list));
        self.placed.insert(card);
    }

    /// Drags, moves, edits or deletes the card, or adds one. `fresh` is an unused number.
    fn act(&mut self, card: u64, fresh: u64, shape: Shape, choices: &mut Choices) {
        let Some(list) = self.parent(card) else { return };
        let before = self.clone();
        match choices.below(6) {
            0 => self.place(card, Some(list), shape, choices),
            1 | 2 => self.place(card, None, shape, choices),
            3 => _ = self.notes.insert(card, fresh),
            4 => self.cards.retain(|it| !before.is_within(it.0, card)),
            _ => return self.place(fresh, None, shape, choices),
        }
        if self.list(list) == before.list(list) {
            self.placed = before.placed;
        }
    }

    fn array(&self, list: u64) -> String {
        let card = |id: u64| {
            let (note, cards) = (json!(self.notes.get(&id)), self.array(id));
            format!(r#"{{"id":{id},"text":"card {id}","note":{note},"cards":{cards}}}"#)
        };
        format!("[{}]", self.list(list).into_iter().map(card).collect::<Vec<_>>().join(","))
    }

    fn text(&self, shape: Shape) -> String {
        let column = |list: u64| match (shape, self.array(list), list - FIRST_COLUMN) {
            (Shape::ColumnsWithIds, cards, id) => {
                format!(r#"{{"id":{id},"title":"{list}","cards":{cards}}}"#)
            }
            (Shape::ColumnsWithTitles, cards, _) => format!(r#"{{"title":"{list}","cards":{cards}}}"#),
            (_, cards, _) => format!(r#""{list}":{cards}"#),
        };
        let columns = columns(shape).map(column).collect::<Vec<_>>().join(",");
        match shape {
            Shape::ColumnsWithIds => format!(r#"{{"columns":[{columns}]}}"#),
            Shape::ColumnsWithTitles => format!("[{columns}]"),
            _ => format!("{{{columns}}}"),
        }
    }

    fn parse(text: &str, shape: Shape) -> Option<Board> {
        let (json, mut board) = (serde_json::from_str::<Json>(text).ok()?, Board::default());
        for (at, list) in columns(shape).enumerate() {
            match shape {
                Shape::ColumnsWithIds => board.read(list, &json["columns"][at]["cards"]),
                Shape::ColumnsWithTitles => board.read(list, &json[at]["cards"]),
                _ => board.read(list, &json[list.to_string()]),
            }
        }
        assert_eq!(board.text(shape), text);
        Some(board)
    }

    fn read(&mut self, list: u64, cards: &Json) {
        for card in cards.as_array().unwrap() {
            let id = card["id"].as_u64().unwrap();
            assert_eq!(self.parent(id), None, "card {id} is duplicated");
            self.cards.push((id, list));
            self.notes.extend(card["note"].as_u64().map(|note| (id, note)));
            self.read(id, &card["cards"]);
        }
    }
}

struct Case {
    old: Board,
    sides: [Board; 2],
    /// `None` if the conflict is unresolved.
    merged: Option<Board>,
    report: String,
    description: String,
}

impl Case {
    /// Each side acts on cards of its own, unless they `share` them.
    fn new(shape: Shape, actions: u64, share: bool, choices: &mut Choices) -> Case {
        let mut old = Board::default();
        for card in 0..CARDS {
            old.place(card, None, shape, choices);
        }
        old.placed.clear();
        let mut sides = [old.clone(), old.clone()];
        for step in 0..actions {
            let card = 2 * choices.below(CARDS / 2);
            sides[0].act(card, CARDS + 2 * step, shape, choices);
            let card = if share { card } else { 2 * choices.below(CARDS / 2) + 1 };
            sides[1].act(card, CARDS + 2 * step + 1, shape, choices);
        }
        let config = format!(r#"{{"rules":{{{}}}}}"#, choices.pick(&RULES));
        let [text, earlier, later] = [&old, &sides[0], &sides[1]].map(|board| board.text(shape));
        let (answer, report) = (merge(&config, base(&text), &earlier, &later), reported());
        let description = format!("{config}\n{text}\n{earlier}\n{later}\n{answer}\n{report}");
        let merged = Board::parse(&answer, shape);
        assert!(merged.is_some() || config.contains("unresolved"), "{description}");
        Case { old, sides, merged, report, description }
    }

    /// Returns the result if nothing was discarded.
    fn clean(&self) -> Option<&Board> {
        self.merged.as_ref().filter(|_| !self.report.contains('!'))
    }

    /// Asserts that every card has the list and the note that a side gave it, or else its old ones.
    fn check_contents(&self, merged: &Board) {
        let note = |board: &Board, card| board.parent(card).and(board.notes.get(&card).copied());
        for card in 0..2 * CARDS {
            for property in [Board::parent, note] {
                let (old, result) = (property(&self.old, card), property(merged, card));
                let sides = self.sides.each_ref().map(|side| property(side, card));
                let holds = sides.contains(&result) && sides.iter().all(|&new| new == old || new == result);
                assert!(holds, "card {card}: {}", self.description);
            }
        }
    }

    /// Returns whether each side's cards are in its order, among the cards that the other side did not place.
    fn has_orders(&self, merged: &Board) -> bool {
        let [one, other] = &self.sides;
        [(one, other), (other, one)].into_iter().all(|(own, other)| {
            let order = |board: &Board| {
                let mut cards = board.cards.clone();
                cards.retain(|&(card, _)| {
                    own.placed.contains(&card)
                        || (!other.placed.contains(&card)
                            && own.parent(card).and(other.parent(card)).is_some())
                });
                cards.sort_by_key(|it| it.1);
                cards
            };
            order(own) == order(merged)
        })
    }

    /// Returns whether one side swapped two neighbors, and the other acted on or between them. The documents
    /// then do not show which of the two was dragged, and that matters.
    fn is_ambiguous(&self) -> bool {
        let [one, other] = &self.sides;
        self.old.cards.iter().any(|&(_, list)| {
            let has = |board: &Board, pair: [u64; 2]| board.list(list).windows(2).any(|it| it == pair);
            self.old.list(list).windows(2).any(|pair| {
                let (old, new) = ([pair[0], pair[1]], [pair[1], pair[0]]);
                (has(one, new) && !has(other, old)) || (has(other, new) && !has(one, old))
            })
        })
    }

    /// Returns whether actions on different cards of a tree conflict, by a cycle or in a deleted subtree.
    fn is_nested_conflict(&self) -> bool {
        let [one, other] = &self.sides;
        let is_cycle = one
            .placed
            .iter()
            .any(|&a| other.placed.iter().any(|&b| one.is_within(a, b) && other.is_within(b, a)));
        is_cycle
            || [(one, other), (other, one)].into_iter().any(|(own, other)| {
                let mut deleted = (0..CARDS).filter(|&card| own.parent(card).is_none());
                deleted.any(|card| other.array(card) != self.old.array(card))
            })
    }
}

#[test]
fn pairs_on_different_cards_take_effect() {
    let mut choices = Choices::new(&[]);
    for shape in SHAPES {
        let mut exact = 0;
        for _ in 0..1000 {
            let case = Case::new(shape, 1, false, &mut choices);
            if case.is_nested_conflict() {
                continue;
            }
            if let Some(merged) = &case.merged {
                case.check_contents(merged);
            }
            let is_exact = case.report.is_empty() && case.clean().is_some_and(|it| case.has_orders(it));
            assert!(is_exact || case.is_ambiguous(), "{}", case.description);
            exact += u32::from(is_exact);
        }
        println!("{shape:?}: {exact} exact results");
        assert!(exact > if shape == Shape::Tree { 900 } else { 990 }, "{exact}");
    }
}

#[test]
fn pairs_on_one_card_lose_nothing_silently() {
    let mut choices = Choices::new(&[]);
    for shape in SHAPES {
        for _ in 0..400 {
            let case = Case::new(shape, 1, true, &mut choices);
            let Some(merged) = case.clean() else { continue };
            case.check_contents(merged);
            let is_explained = !case.report.is_empty() || merged.cards.len() as u64 > CARDS;
            assert!(case.has_orders(merged) || (case.is_ambiguous() && is_explained), "{}", case.description);
        }
    }
}

#[test]
fn several_actions_lose_no_card() {
    let mut choices = Choices::new(&[]);
    for shape in SHAPES {
        let mut exact = 0;
        for _ in 0..400 {
            let case = Case::new(shape, 2 + choices.below(5), choices.below(3) == 0, &mut choices);
            let Some(merged) = &case.merged else { continue };
            for card in (0..CARDS).filter(|&card| case.sides.iter().all(|it| it.parent(card).is_some())) {
                assert!(
                    case.sides.iter().any(|it| it.parent(card) == merged.parent(card)),
                    "card {card}: {}",
                    case.description
                );
            }
            if let Some(merged) = case.clean() {
                case.check_contents(merged);
                exact += u32::from(case.has_orders(merged));
            }
        }
        println!("{shape:?}: {exact} exact results");
        assert!(exact > 150, "{exact}");
    }
}

/// Returns a value without a regular shape, in which ids may repeat.
fn irregular(choices: &mut Choices, depth: u32) -> Json {
    match choices.below(if depth < 5 { 8 } else { 2 }) {
        0 => json!(choices.below(2)),
        1 | 2 => json!({ "id": choices.pick(&["a", "b", "c", "d"]) }),
        3 => json!({ "id": choices.pick(&["a", "b", "c", "d"]), "x": [irregular(choices, depth + 1)] }),
        4 => json!({ "x": irregular(choices, depth + 1), "y": irregular(choices, depth + 1) }),
        _ => (0..choices.below(4)).map(|_| irregular(choices, depth + 1)).collect(),
    }
}

#[test]
fn irregular_documents_stay_valid() {
    let mut choices = Choices::new(&[]);
    for _ in 0..2000 {
        let [old, earlier, later] = [(); 3].map(|()| {
            json!({ "x": irregular(&mut choices, 1), "y": [irregular(&mut choices, 1)] }).to_string()
        });
        let config = format!(r#"{{"rules":{{{}}}}}"#, choices.pick(&RULES[..2]));
        let answer = merge(&config, base(&old), &earlier, &later);
        let is_valid = serde_json::from_str::<Json>(&answer).is_ok() || answer.starts_with("neither side");
        assert!(is_valid, "{old} {earlier} {later} {answer}");
    }
}
