//! Merges random actions on texts with repeated lines. The oracle applies actions, which the merge has to infer.
//!
//! Several sets of actions can lead to one sibling. The oracle lists all the shortest ones, and a silent result
//! must be what every pair of them gives.

use merganser_plugin_sdk::Report;
use merganser_plugin_sdk::testing::{Choices, base};

use crate::lib_test::merge;

/// The records of a list, a rota, a table with line breaks in cells, indented text, and sections. `?` becomes a
/// new number.
const SHAPES: [&[&[&str]]; 5] = [
    &[&["milk\n"], &["milk\n"], &["tea\n"], &["item ?\n"], &["item ?\n"], &["\n"]],
    &[&["on\n"], &["off\n"], &["day ?\n"]],
    &[&["a,0\r\n"], &["a,0\n"], &["b,?\r\n"], &["c,\"?\n", "y\"\r\n"]],
    &[&["- name: ?\n"], &["- name: ?\n", "  admin: true\n"], &["  admin: true\n"], &["  age: ?\n"]],
    &[&["## ?\n", "\n"], &["text ?\n", "\n"], &["\n", "text ?\n"], &["- fix\n"], &["- fix ?\n"], &["\n"]],
];

/// What one side did to a base.
#[derive(Clone, Debug, PartialEq)]
struct Actions {
    /// What each line of the base became.
    lines: Vec<Option<String>>,
    /// What was inserted before each line, and at the end.
    inserted: Vec<Vec<String>>,
}

impl Actions {
    fn none(old: &[String]) -> Actions {
        Actions { lines: old.iter().cloned().map(Some).collect(), inserted: vec![vec![]; old.len() + 1] }
    }

    fn touches(&self, old: &[String], at: usize) -> bool {
        self.lines.get(at).is_some_and(|line| line.as_ref() != Some(&old[at]))
    }

    fn moves(&self, old: &[String], line: &String) -> bool {
        is_once(old, line) && is_once(&self.text(), line)
    }

    fn text(&self) -> Vec<String> {
        let lines = self.lines.iter().chain([&None]);
        self.inserted.iter().zip(lines).flat_map(|(new, line)| new.iter().chain(line)).cloned().collect()
    }
}

/// Only a line of the same kind is a change of another one.
fn kind(line: &str) -> char {
    line.chars().next().filter(|first| !first.is_alphanumeric()).unwrap_or('a')
}

fn is_once(text: &[String], line: &String) -> bool {
    text.iter().filter(|&other| other == line).count() == 1
}

struct Generator<'a> {
    choices: &'a mut Choices,
    shape: &'static [&'static [&'static str]],
    numbers: u32,
}

impl Generator<'_> {
    fn below(&mut self, bound: usize) -> usize {
        self.choices.below(bound as u64) as usize
    }

    fn record(&mut self) -> Vec<String> {
        self.numbers += 1;
        let record = self.choices.pick(self.shape);
        record.iter().map(|line| line.replace('?', &self.numbers.to_string())).collect()
    }

    /// Inserts a record, changes a line, removes one or two, or moves one.
    fn act(&mut self, old: &[String], actions: &mut Actions) {
        let (at, place, new) = (self.below(old.len()), self.below(old.len() + 1), self.record());
        match self.below(10) {
            0..3 => actions.inserted[place].extend(new),
            3..6 if kind(&new[0]) == kind(&old[at]) => actions.lines[at] = Some(new[0].clone()),
            3..6 => self.act(old, actions),
            6..8 => actions.lines[at] = None,
            8 => actions.lines[at..old.len().min(at + 2)].fill(None),
            _ => actions.inserted[place].extend(actions.lines[at].take()),
        }
    }

    /// Returns a base and the actions of both sides, which share one in a quarter of the cases.
    fn case(&mut self) -> (Vec<String>, [Actions; 2]) {
        let old: Vec<_> = (0..3 + self.below(10)).flat_map(|_| self.record()).collect();
        let mut shared = Actions::none(&old);
        let is_shared = self.below(4) == 0;
        if is_shared {
            self.act(&old, &mut shared);
        }
        let sides = [shared.clone(), shared].map(|mut side| {
            (usize::from(is_shared)..=self.below(2)).for_each(|_| self.act(&old, &mut side));
            side
        });
        (old, sides)
    }
}

/// Returns all sets of actions that lead from `old` to `new` at the lowest cost. To remove or insert a line costs 1.
fn readings(old: &[String], new: &[String], change_cost: usize) -> Vec<Actions> {
    let steps = |x: usize, y: usize| {
        let both = old.get(x).zip(new.get(y)).filter(|(old, new)| kind(old) == kind(new));
        let both = both.map(|(old, new)| (1, 1, if old == new { 0 } else { change_cost }));
        [both, old.get(x).map(|_| (1, 0, 1)), new.get(y).map(|_| (0, 1, 1))].into_iter().flatten()
    };
    let mut rest = vec![vec![0; new.len() + 1]; old.len() + 1];
    for (x, y) in (0..=old.len()).rev().flat_map(|x| (0..=new.len()).rev().map(move |y| (x, y))) {
        rest[x][y] = steps(x, y).map(|(dx, dy, cost)| cost + rest[x + dx][y + dy]).min().unwrap_or(0);
    }
    let (mut open, mut readings) = (vec![(0, 0, Actions::none(old))], Vec::new());
    while let Some((x, y, actions)) = open.pop() {
        for (dx, dy, _) in steps(x, y).filter(|&(dx, dy, cost)| cost + rest[x + dx][y + dy] == rest[x][y]) {
            let mut actions = actions.clone();
            match dx {
                0 => actions.inserted[x].push(new[y].clone()),
                _ => actions.lines[x] = (dy == 1).then(|| new[y].clone()),
            }
            open.push((x + dx, y + dy, actions));
        }
        if (x, y) == (old.len(), new.len()) {
            readings.push(actions);
        }
    }
    readings
}

/// Returns the readings with the fewest actions and those that keep the most lines. They include the `true_actions`,
/// unless fewer actions give the same text.
fn plausible(old: &[String], true_actions: &Actions) -> Vec<Actions> {
    let new = true_actions.text();
    let is_unique = |line: &String| is_once(old, line) && is_once(&new, line);
    // A line that each text has once was kept or moved. It did not become another line, or come from one.
    let keeps_identities = |reading: &Actions| {
        let mut lines = old.iter().zip(&reading.lines);
        lines
            .all(|(old, new)| new.as_ref().is_none_or(|new| old == new || !is_unique(old) && !is_unique(new)))
    };
    // To put a line in the place of one of its kind is to change it.
    let hides_a_change = |reading: &Actions| {
        reading.inserted.iter().enumerate().any(|(place, lines)| {
            let touches = |&at: &usize| reading.touches(old, at);
            let around = (0..place).rev().take_while(touches).chain((place..).take_while(touches));
            let mut removed = around.filter(|&at| reading.lines[at].is_none() && !is_unique(&old[at]));
            removed.any(|at| lines.iter().any(|line| kind(line) == kind(&old[at]) && !is_unique(line)))
        })
    };
    let (mut fewest, mut keeping) = (readings(old, &new, 1), readings(old, &new, 2));
    fewest.retain(|reading| reading == true_actions || keeps_identities(reading));
    keeping.retain(|reading| keeps_identities(reading) && !hides_a_change(reading));
    [fewest, keeping].concat()
}

/// Returns whether one of these lines, which `side` kept, was removed or changed by the other side.
fn loses_neighbor(old: &[String], side: &Actions, sides: [&Actions; 2], neighbors: [usize; 2]) -> bool {
    neighbors.iter().any(|&at| !side.touches(old, at) && sides.iter().any(|other| other.touches(old, at)))
}

/// Applies the actions of both sides. Returns the text and whether an action coincided, or `None` for a conflict.
fn combined(old: &[String], sides: [&Actions; 2]) -> Option<(String, bool)> {
    let (mut result, mut coincided, mut removed) = (Actions::none(old), false, Vec::new());
    for (at, line) in old.iter().enumerate() {
        let touching = Vec::from_iter(sides.iter().filter(|side| side.touches(old, at)));
        match touching[..] {
            [one, other] if one.lines[at] != other.lines[at] => return None,
            [one, other] if one.lines[at].is_none() && one.moves(old, line) != other.moves(old, line) => {
                removed.push(line);
            }
            [_, _] => coincided = true,
            [one] => {
                // A line that each text has once counts as kept, so it is not new to its neighbors.
                let is_new = one.lines[at].as_ref().is_some_and(|new| !one.moves(old, new));
                if is_new && loses_neighbor(old, one, sides, [at.wrapping_sub(1), at + 1]) {
                    return None;
                }
            }
            _ => {}
        }
        touching.iter().for_each(|side| result.lines[at] = side.lines[at].clone());
    }
    for at in 0..=old.len() {
        let mut new = sides.map(|side| &side.inserted[at][..]);
        let is_stranded = |side: &Actions| loses_neighbor(old, side, sides, [at.wrapping_sub(1), at]);
        if new[0] == new[1] {
            coincided |= !new[0].is_empty();
            new[1] = &[];
        } else if new.iter().all(|lines| !lines.is_empty())
            || sides.iter().any(|side| !side.inserted[at].is_empty() && is_stranded(side))
        {
            return None;
        }
        result.inserted[at] = new.concat();
    }
    Some((result.text().into_iter().filter(|line| !removed.contains(&line)).collect(), coincided))
}

fn cases() -> usize {
    if std::env::var_os("MERGANSER_LONG_TESTS").is_some() { 100_000 } else { 3_000 }
}

#[test]
fn a_result_is_exact_or_reported() {
    let cases = cases();
    let mut choices = Choices::new(&[]);
    let (mut silent, mut reported, mut unresolved, mut needless) = (0, 0, 0, 0);
    for shape in SHAPES.into_iter().cycle().take(cases) {
        let (old, sides) = Generator { choices: &mut choices, shape, numbers: 0 }.case();
        let [earlier, later] = sides.each_ref().map(|side| side.text().concat());
        let merged = merge("unresolved", base(old.concat()), &earlier, &later);
        let [ones, others] = sides.each_ref().map(|side| plausible(&old, side));
        let pairs = ones.iter().flat_map(|one| others.iter().map(move |other| [one, other]));
        let outcomes = Vec::from_iter(pairs.map(|pair| combined(&old, pair)));
        let case = format!("{:?}, {earlier:?} and {later:?} gave {merged:?}, not {outcomes:?}", old.concat());
        assert!(!outcomes.is_empty(), "{case}");
        if merged.starts_with("both sides") {
            unresolved += 1;
            needless += usize::from(outcomes.iter().all(|it| it.is_some() && *it == outcomes[0]));
        } else if Report::take() == Some(Report::empty()) {
            silent += 1;
            let exact = Some((merged, false));
            assert!(outcomes.iter().all(|outcome| *outcome == exact), "{case}");
        } else {
            reported += 1;
            assert!(outcomes.iter().flatten().any(|(text, _)| *text == merged), "{case}");
        }
    }
    println!("{silent} silent, {reported} reported, {unresolved} unresolved, {needless} with one outcome");
    assert!(needless < cases / 20, "{needless} of {cases} cases have one outcome, and are unresolved");
}

/// The heading of a record, the beginning of its fields, and what follows it.
const RECORDS: [(&[&str], &str, &[&str]); 5] = [
    (&["name?:\n"], "  ", &["\n"]),
    (&["def name?\n"], "  ", &["end\n", "\n"]),
    (&["- name?\n"], "  ", &[]),
    (&["## name?\n", "\n"], "- ", &["\n"]),
    (&["[name?]\n"], "", &["\n"]),
];

/// Returns each field with the heading above it.
fn fields(text: &[String]) -> Vec<(Option<&String>, &String)> {
    let heading = |at: usize| text[..at].iter().rfind(|line| line.contains("name"));
    (0..text.len()).filter(|&at| text[at].contains("field")).map(|at| (heading(at), &text[at])).collect()
}

/// Each side adds, removes or renames a record, or adds, removes or changes a field.
#[test]
fn records_are_exact_or_reported() {
    let (mut choices, mut silent) = (Choices::new(&[]), 0);
    let mut below = |bound: usize| choices.below(bound as u64) as usize;
    for (heading, indent, end) in RECORDS.into_iter().cycle().take(cases()) {
        let field = |value: usize| format!("{indent}field {value}\n");
        let record = |name: usize, below: &mut dyn FnMut(usize) -> usize| -> Vec<String> {
            let fields = (0..1 + below(3)).map(|_| field(below(4)));
            let heading = heading.iter().map(|line| line.replace('?', &name.to_string()));
            heading.chain(fields).chain(end.iter().map(|&line| line.into())).collect()
        };
        let records = Vec::from_iter((0..2 + below(3)).map(|name| record(name, &mut below)));
        let old = records.concat();
        let sides = [10, 20].map(|fresh| {
            let (mut side, which) = (Actions::none(&old), below(records.len()));
            let (start, length) = (records[..which].concat().len(), records[which].len());
            let at = start + heading.len() + below(length - heading.len() - end.len());
            match below(6) {
                0 => side.inserted[start + below(2) * length] = record(fresh, &mut below),
                1 => side.lines[start..start + length].fill(None),
                2 => side.lines[start] = Some(record(fresh, &mut below).remove(0)),
                3 => side.inserted[at + below(2)].push(field(fresh)),
                4 => side.lines[at] = Some(field(fresh)),
                _ => side.lines[at] = None,
            }
            side
        });
        let [earlier, later] = sides.each_ref().map(Actions::text);
        let merged = merge("unresolved", base(old.concat()), &earlier.concat(), &later.concat());
        if merged.starts_with("both sides") || Report::take() != Some(Report::empty()) {
            continue;
        }
        silent += 1;
        let case = format!("{:?} gave {merged:?}", [&old, &earlier, &later].map(|text| text.concat()));
        let [mut both, other] = sides;
        for at in 0..=old.len() {
            if other.touches(&old, at) {
                assert!(!both.touches(&old, at), "{case}");
                both.lines[at] = other.lines[at].clone();
            }
            assert!(both.inserted[at].is_empty() || other.inserted[at].is_empty(), "{case}");
            both.inserted[at].extend_from_slice(&other.inserted[at]);
        }
        let both = both.text();
        assert_eq!(merged, both.concat(), "{case}");
        let mut new =
            [&earlier, &later].into_iter().flat_map(|text| fields(text)).filter(|it| !old.contains(it.1));
        assert!(new.all(|field| fields(&both).contains(&field)), "{case}");
    }
    println!("records: {silent} silent");
    assert!(silent > cases() / 2, "{silent}");
}
