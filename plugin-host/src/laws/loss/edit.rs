//! One edit of a tree, as a client would make it.
//!
//! The place of an edit and the data that it writes are drawn separately. Two sides can therefore edit one place
//! differently, or add two spellings of one word.

use serde_json::{Value, json};

use crate::laws::document::{Format, is_label};
use crate::laws::mutate::{Rng, numbers, words};

/// Text that merges tend to split at, escape wrongly, fold or decode wrongly.
const MARKS: [&str; 14] =
    ["é", "É", "ß", "日本", "\u{1f986}", "e\u{301}", "X", ".x", "/x", "=x", ":x", ",x", "\"", "\\"];
/// Text that is lost by trimming. Only JSON gets it, because in a list it may be no data.
const SPACES: [&str; 3] = [" ", " x", "\n"];
/// Different words that case folding, Unicode normalization or a lossy decoding makes equal.
const TWIN_MARKS: [[&str; 2]; 8] = [
    ["é", "É"],
    ["é", "e\u{301}"],
    ["é", "è"],
    ["é", "e"],
    ["ß", "ss"],
    ["x", "X"],
    ["日", "本"],
    ["\u{1f986}", "\u{1f9a2}"],
];
/// Different numbers that a float, a narrow integer or rounding makes equal.
const TWIN_NUMBERS: [[&str; 2]; 7] = [
    ["9007199254740993", "9007199254740992"],
    ["1234567890123456789", "1234567890123456788"],
    ["18446744073709551615", "18446744073709551614"],
    ["4294967297", "1"],
    ["16777217", "16777216"],
    ["1234.56789012", "1234.56789013"],
    ["-7", "7"],
];
/// Names that JavaScript objects inherit, or that a merge may take for metadata.
const NAMES: [&str; 4] = ["__proto__", "constructor", "_x", ""];
/// Only this many children of an object or array are edited inside, so that a large one does not get all edits.
const CHILDREN_MAX: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Add,
    /// Adds this many members or elements.
    AddMany(usize),
    Change,
    Remove,
}

/// The data that an edit writes.
#[derive(Clone)]
pub(super) struct Data {
    /// Makes names and elements differ from all others.
    serial: u64,
    /// Is appended to new words.
    pub(super) mark: String,
    /// Is written in place of an ordinary number.
    number: Option<&'static str>,
    /// Is written in place of a value of any type.
    replacement: Option<Value>,
}

impl Data {
    pub(super) fn plain(serial: u64) -> Data {
        Data { serial, mark: String::new(), number: None, replacement: None }
    }

    pub(super) fn draw(rng: &mut Rng, format: Format) -> Data {
        let mut data = Data::plain(rng.next() >> 40);
        match rng.below(8) {
            0..=2 => {
                let mark = if format == Format::Json && rng.one_in(5) {
                    rng.pick(&SPACES)
                } else {
                    rng.pick(&MARKS)
                };
                let separates = |mark: &&str| matches!(format, Format::List(at) if mark.contains(at));
                data.mark = mark.filter(|mark| !separates(mark)).unwrap_or_default().into();
                data.number = rng.pick(&TWIN_NUMBERS).map(|twins| twins[0]);
            }
            3 if format == Format::Json => {
                data.replacement =
                    rng.pick(&[json!(null), json!(false), json!(0), json!(""), json!([]), json!({})]);
            }
            _ => {}
        }
        data
    }

    pub(super) fn twins(rng: &mut Rng) -> [Data; 2] {
        let (serial, marks, numbers) = (rng.next() >> 40, rng.pick(&TWIN_MARKS), rng.pick(&TWIN_NUMBERS));
        [0, 1].map(|at| Data {
            mark: marks.map_or("", |marks| marks[at]).into(),
            number: numbers.map(|numbers| numbers[at]),
            ..Data::plain(serial)
        })
    }

    /// Returns structures that the plugin's generator may never make, although `validate` accepts them.
    pub(super) fn structure(rng: &mut Rng) -> Data {
        let structures = [
            json!(["red", "green", "blue"]),
            json!([{ "id": 1, "a": 1, "b": "x" }, { "id": 2, "a": 2, "b": "y" }]),
            json!({ "a": 1, "b": "x" }),
        ];
        Data { replacement: rng.pick(&structures), ..Data::plain(rng.next() >> 40) }
    }

    fn word(&self) -> String {
        let letters = (0..4).map(|place| char::from(b'a' + (self.serial / 26u64.pow(place) % 26) as u8));
        letters.chain(self.mark.chars()).collect()
    }

    /// Returns `text` with another first word, which is the name in formats such as `name=value`.
    fn renamed(&self, text: &str) -> String {
        match words(text.as_bytes()).first() {
            Some(word) if text[word.clone()].bytes().all(|byte| byte.is_ascii_digit()) => {
                format!("{}{}{}", &text[..word.start], self.new_number(), &text[word.end..])
            }
            Some(word) => format!("{}{}{}", &text[..word.end], self.word(), &text[word.end..]),
            None => format!("{text}{}", self.word()),
        }
    }

    fn new_number(&self) -> String {
        self.number.map_or_else(|| (1_000 + self.serial % 60_000).to_string(), String::from)
    }

    /// Makes a copy of an element into a new one. `mask` chooses the members that change if none is a label.
    fn renew(&self, element: &mut Value, mask: u64) {
        match element {
            Value::String(text) => *text = self.renamed(text),
            Value::Number(_) => *element = self.new_number().parse().unwrap_or_default(),
            Value::Array(items) => items.iter_mut().take(1).for_each(|item| self.renew(item, mask)),
            Value::Object(members) => {
                let has_label = members.keys().any(|name| is_label(name));
                for (at, (name, member)) in members.iter_mut().enumerate() {
                    if if has_label { is_label(name) } else { mask >> (at % 64) & 1 == 1 } {
                        self.renew(member, mask);
                    }
                }
            }
            Value::Null | Value::Bool(_) => {}
        }
    }

    /// Changes a value, and leaves objects and arrays alone unless it replaces them.
    fn change(&self, value: &mut Value, changes_digits: bool) {
        let step = 1 + self.serial % 3;
        let stepped = |old: u64| match old.checked_sub(step) {
            Some(lower @ 1..) if self.serial.is_multiple_of(2) => lower,
            _ => old.saturating_add(step),
        };
        if let Some(replacement) = &self.replacement {
            *value = replacement.clone();
            return;
        }
        match value {
            Value::Bool(flag) => *flag = !*flag,
            Value::String(text) => match numbers(text.as_bytes()).pop().filter(|_| changes_digits) {
                Some(digits) => {
                    let (old, width) = (text[digits.clone()].parse().unwrap_or(0), digits.len());
                    let new = self.number.map_or_else(|| format!("{:0width$}", stepped(old)), String::from);
                    text.replace_range(digits, &new);
                }
                None => text.push_str(&self.word()),
            },
            Value::Null => *value = self.word().into(),
            Value::Number(old) => {
                *value = match (self.number, old.as_u64()) {
                    (Some(number), _) => number.parse().unwrap_or_default(),
                    (None, Some(old)) => stepped(old).into(),
                    (None, None) => step.into(),
                }
            }
            Value::Array(_) | Value::Object(_) => {}
        }
    }
}

/// Returns the JSON Pointers of a tree's objects and arrays.
pub(super) fn containers(tree: &Value) -> Vec<String> {
    let (mut found, mut pending) = (Vec::new(), vec![(String::new(), tree)]);
    while let Some((pointer, part)) = pending.pop() {
        let children: Vec<(String, &Value)> = match part {
            Value::Object(members) => members
                .iter()
                .map(|(name, member)| (name.replace('~', "~0").replace('/', "~1"), member))
                .collect(),
            Value::Array(elements) => {
                (0..).zip(elements).map(|(at, element)| (format!("{at}"), element)).collect()
            }
            _ => continue,
        };
        let inner = children.into_iter().filter(|(_, child)| child.is_object() || child.is_array());
        pending.extend(inner.take(CHILDREN_MAX).map(|(name, child)| (format!("{pointer}/{name}"), child)));
        found.push(pointer);
    }
    found
}

/// Edits an object or array. `donor` is the same part of another value, whose entries show what is valid here, and
/// `place` is the seed from which the place is drawn. Returns `None` if there is nothing to edit.
pub(super) fn apply(
    container: &mut Value,
    donor: &Value,
    action: Action,
    place: u64,
    data: &Data,
) -> Option<()> {
    let rng = &mut Rng(place);
    match (action, container) {
        (Action::Add, container) => add(container, donor, rng, data, 1)?,
        (Action::AddMany(count), container) => add(container, donor, rng, data, count)?,
        (_, Value::Object(members)) => {
            // Another id would make it another object. A `name` at the top of a document is ordinary data.
            let has_id = members.keys().any(|name| name != "name" && is_label(name));
            let is_free = |name: &&String| !is_label(name) || *name == "name" && has_id;
            let names: Vec<&String> = members.keys().filter(|name| is_free(name) || rng.one_in(3)).collect();
            let name = rng.pick(&names)?.clone();
            match action {
                Action::Remove => drop(members.remove(&name)),
                _ => data.change(&mut members[&name], rng.one_in(2)),
            }
        }
        (_, Value::Array(elements)) if !elements.is_empty() => {
            let at = rng.below(elements.len());
            match action {
                Action::Remove => drop(elements.remove(at)),
                _ => data.change(&mut elements[at], !rng.one_in(3)),
            }
        }
        _ => return None,
    }
    Some(())
}

fn add(container: &mut Value, donor: &Value, rng: &mut Rng, data: &Data, count: usize) -> Option<()> {
    let serials = (0..count as u64).map(|number| Data { serial: data.serial + number, ..data.clone() });
    // A format with fixed names or elements accepts only those that another value has.
    let (takes_donated, changes_value) = (count == 1 && rng.one_in(3), rng.one_in(2));
    match container {
        Value::Object(members) => {
            let donated = donor.as_object().into_iter().flatten();
            let donated: Vec<_> = donated.filter(|(name, _)| !members.contains_key(*name)).collect();
            let donated = rng.pick(&donated);
            let own = rng.pick(&members.iter().collect::<Vec<_>>());
            let model = if takes_donated { donated.or(own) } else { own.or(donated) };
            let (name, model) =
                model.map_or(("a".into(), json!(1)), |(name, model)| (name.clone(), model.clone()));
            let special = rng.pick(&NAMES).filter(|_| count == 1 && rng.one_in(12));
            for data in serials {
                let mut value = model.clone();
                if changes_value || data.replacement.is_some() {
                    data.change(&mut value, true);
                }
                let name = match special {
                    Some(special) => special.into(),
                    None if takes_donated && donated.is_some() => name.clone(),
                    None => data.renamed(&name),
                };
                members.entry(name).or_insert(value);
            }
        }
        Value::Array(elements) => {
            let donated = donor.as_array().into_iter().flatten().take(CHILDREN_MAX);
            let donated =
                rng.pick(&donated.filter(|element| !elements.contains(element)).collect::<Vec<_>>());
            let own = rng.pick(&elements.iter().collect::<Vec<_>>());
            let model = own.or(donated).cloned().unwrap_or_else(|| "a".into());
            let mask = rng.next() | rng.next();
            let renewed = |data: Data| {
                let mut element = model.clone();
                data.renew(&mut element, mask);
                element
            };
            let mut new: Vec<Value> = match donated.filter(|_| takes_donated) {
                Some(donated) => vec![donated.clone()],
                None => serials.map(renewed).collect(),
            };
            // Many arrays are sets, so the checker invents no repetition.
            new.dedup();
            if elements.contains(new.first()?) {
                return None;
            }
            let at = if rng.one_in(2) { elements.len() } else { rng.below(elements.len() + 1) };
            elements.splice(at..at, new);
        }
        _ => return None,
    }
    Some(())
}
