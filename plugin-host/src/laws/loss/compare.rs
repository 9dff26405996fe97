//! Finds what the result of a merge lacks, given its base and its two sides.
//!
//! It demands only what every sensible merge does. Where the sides conflict either may win, the order of elements
//! is free, and the result may have further members. The recursion is bounded, because the JSON parser rejects deep
//! nesting.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::laws::document::{Format, identity, label_of};
use crate::laws::possible::{ANY, Edits, Rule};

/// The search ends after this many losses.
const LOSSES_MAX: usize = 8;
/// How many unexpected objects of an array are examined for one that seems to be missing.
const CANDIDATES_MAX: usize = 16;
/// A number that differs from another by less than this fraction has been rounded.
const ROUNDING: f64 = 1e-6;

/// One step into a tree.
#[derive(Debug, Clone)]
pub(super) enum Segment {
    Member(String),
    /// The element whose member `label` has this value.
    Labeled {
        label: String,
        value: Value,
    },
    /// An element that has only its value to identify it.
    Element,
}

impl AsRef<str> for Segment {
    fn as_ref(&self) -> &str {
        match self {
            Segment::Member(name) => name,
            _ => ANY,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A member or element that nobody removed is absent.
    Missing,
    /// An element that all versions repeat occurs less often.
    Deduplicated,
    /// A value is one that nobody wrote.
    Altered,
    /// One side changed a value, and the result has the old one.
    Reverted,
    /// A side removed it, and the result has it.
    Restored,
    /// The sides conflict, and the result has neither's change.
    BothLost,
    /// The sides conflict, and one has won. That is no fault, unless the plugin's report denies it.
    Discarded,
    /// Both sides made the same change, and the result has it once. Again, only a report can deny that.
    Coincided,
}

#[derive(Debug, Clone)]
pub(super) struct Loss {
    pub(super) kind: Kind,
    pub(super) path: Vec<Segment>,
    /// What a side has there, or had before it removed it.
    pub(super) value: Value,
}

/// A part of a tree, which may be absent.
type Part<'a> = Option<&'a Value>;

pub(super) fn losses(
    edits: &Edits,
    format: Format,
    base: Part<'_>,
    sides: [&Value; 2],
    result: &Value,
) -> Vec<Loss> {
    let mut comparison =
        Comparison { edits, format, path: Vec::new(), losses: Vec::new(), is_one_sided: false };
    comparison.compare(base, sides.map(Some), Some(result));
    comparison.losses
}

struct Comparison<'a> {
    edits: &'a Edits,
    format: Format,
    path: Vec<Segment>,
    losses: Vec<Loss>,
    /// One version stands for both sides, so that they are equal is no coincidence.
    is_one_sided: bool,
}

fn same(one: Part<'_>, other: Part<'_>) -> bool {
    one == other || one.map(identity) == other.map(identity)
}

/// Returns whether a value is one that a typed parser gives to an absent member.
pub(super) fn is_default(json: &Value) -> bool {
    match json {
        Value::Array(elements) => elements.is_empty(),
        Value::Object(members) => members.values().all(is_default),
        _ => json.is_null() || *json == false || *json == "" || json.as_f64() == Some(0.0),
    }
}

impl Comparison<'_> {
    fn note(&mut self, kind: Kind, value: &Value) {
        // One overlap of each kind is enough to test a report.
        if !matches!(kind, Kind::Discarded | Kind::Coincided)
            || self.losses.iter().all(|loss| loss.kind != kind)
        {
            self.losses.push(Loss { kind, path: self.path.clone(), value: value.clone() });
        }
    }

    /// Notes an overlap that the report must list, unless the later of two values is meant to win here.
    fn note_overlap(&mut self, kind: Kind, value: &Value) {
        let is_ordered =
            matches!(self.edits.rule(&self.path), Some(Rule::Rises | Rule::Falls | Rule::Timestamp));
        if !is_ordered && !self.is_one_sided {
            self.note(kind, value);
        }
    }

    /// Notes the change that both sides made from `base` to `new`.
    fn coincidence(&mut self, base: Part<'_>, new: Part<'_>) {
        match (base, new) {
            (Some(Value::Object(_)) | None, Some(Value::Object(_))) if !self.is_whole() => {
                self.descend(base, [new; 2], new);
            }
            // A typed parser sees no change between an absent member and its default.
            (None, Some(value)) | (Some(value), None) if is_default(value) => {}
            (_, Some(value)) | (Some(value), None) => self.note_overlap(Kind::Coincided, value),
            (None, None) => {}
        }
    }

    fn is_whole(&self) -> bool {
        self.edits.rule(&self.path) == Some(Rule::Whole)
    }

    fn below(&mut self, segment: Segment, compare: impl FnOnce(&mut Self)) {
        self.path.push(segment);
        if self.losses.len() < LOSSES_MAX && self.edits.rule(&self.path) != Some(Rule::Derived) {
            compare(self);
        }
        self.path.pop();
    }

    fn compare(&mut self, base: Part<'_>, [left, right]: [Part<'_>; 2], result: Part<'_>) {
        if same(left, base) {
            self.expect(base, right, result);
        } else if same(right, base) || same(left, right) {
            self.expect(base, left, result);
            if !self.is_one_sided && !same(right, base) && same(left, result) {
                self.coincidence(base, left);
            }
        } else if self.is_whole() || !self.descend(base, [left, right], result) {
            self.conflict(base, [left, right], result);
        }
    }

    /// Compares a part that at most one side has changed.
    fn expect(&mut self, base: Part<'_>, expected: Part<'_>, result: Part<'_>) {
        match (expected, result) {
            _ if expected == result => {}
            (Some(expected), None) => self.note(Kind::Missing, expected),
            (None, Some(found)) if same(base, result) && !is_default(found) => {
                self.note(Kind::Restored, found)
            }
            (None, _) => {}
            (Some(value), Some(_)) => {
                let was_one_sided = std::mem::replace(&mut self.is_one_sided, true);
                let has_parts = self.descend(base, [expected; 2], result);
                self.is_one_sided = was_one_sided;
                if !has_parts && !same(expected, result) {
                    self.note(if same(base, result) { Kind::Reverted } else { Kind::Altered }, value);
                }
            }
        }
    }

    fn conflict(&mut self, base: Part<'_>, sides: [Part<'_>; 2], result: Part<'_>) {
        let Some(value) = sides[0].or(sides[1]) else { return };
        if sides.iter().any(|side| same(*side, result)) {
            return self.note_overlap(Kind::Discarded, value);
        }
        let [old, left, right, found] = [base, sides[0], sides[1], result].map(|part| part?.as_f64());
        let is_rounded = |side: Option<f64>| {
            side.zip(found).is_some_and(|(side, found)| (side - found).abs() <= side.abs() * ROUNDING)
        };
        // A sum of changes can equal the base, or be close to a large side. L4 reports it, with the right advice.
        if found.is_some() && left.zip(right).map(|(left, right)| left + right - old.unwrap_or(0.0)) == found
        {
            return;
        }
        if result.is_none() || same(base, result) {
            self.note(Kind::BothLost, value);
        } else if let Some(side) = [left, right].into_iter().position(is_rounded) {
            self.note(Kind::Altered, sides[side].unwrap_or(value));
        }
    }

    /// Compares the members or elements, and returns false if the parts have none to compare.
    fn descend(&mut self, base: Part<'_>, sides: [Part<'_>; 2], result: Part<'_>) -> bool {
        match (sides, result) {
            ([Some(Value::Object(left)), Some(Value::Object(right))], Some(Value::Object(result))) => {
                let base = base.and_then(Value::as_object);
                let names =
                    left.keys().chain(right.keys()).chain(base.into_iter().flat_map(|base| base.keys()));
                for name in names.collect::<BTreeSet<_>>() {
                    self.below(Segment::Member(name.clone()), |this| {
                        let old = base.and_then(|base| base.get(name));
                        this.compare(old, [left.get(name), right.get(name)], result.get(name));
                    });
                }
                true
            }
            ([Some(Value::Array(left)), Some(Value::Array(right))], Some(Value::Array(result))) => {
                let (base, none) = (base.and_then(Value::as_array), Vec::new());
                // Mixing two points gives one that nobody chose, so a merge may take a tuple as one value.
                let is_tuple = left.len() == right.len()
                    && base.is_none_or(|base| base.len() == left.len())
                    && left.iter().chain(right).any(|element| element.is_number() || element.is_boolean());
                let base = base.unwrap_or(&none);
                match label_of(&[base, left, right]).or_else(|| unchanged_key([base, left, right])) {
                    Some(label) => self.labeled(&label, [base, left, right, result]),
                    None if is_tuple && left != right => {}
                    None => self.unlabeled([base, left, right, result]),
                }
                true
            }
            _ => false,
        }
    }

    fn labeled(&mut self, label: &str, versions: [&Vec<Value>; 4]) {
        for (_, [base, left, right, result]) in group(versions, |element| identity(&element[label])) {
            // The plugin may use another member as the key, and then keeps several elements with this label.
            let Some(any) = base.iter().chain(&left).chain(&right).next().filter(|_| result.len() < 2) else {
                continue;
            };
            let segment = Segment::Labeled { label: label.into(), value: any[label].clone() };
            let [base, left, right, result] = [base, left, right, result].map(|all| all.first().copied());
            self.below(segment, |this| this.compare(base, [left, right], result));
        }
    }

    /// Without labels, an edit of an element looks like a removal and an addition.
    fn unlabeled(&mut self, versions: [&Vec<Value>; 4]) {
        let format = self.format;
        let groups = group(versions, |element| match (format, element.as_str()) {
            (Format::List(separator), Some(item)) => item_identity(item, separator),
            _ => identity(element),
        });
        let counts = |group: &[Vec<&Value>; 4]| group.each_ref().map(Vec::len);
        let with = |has: fn([usize; 4]) -> bool| {
            let found = groups.values().filter(|group| has(counts(group)));
            found.filter_map(|group| group.iter().flatten().next().copied()).collect::<Vec<_>>()
        };
        // If both sides removed an element, what they added may be two edits of it, of which either may win.
        let is_conflict = versions[1] != versions[2]
            && !with(|[base, left, right, _]| left < base && right < base).is_empty();
        // Both replaced an element alike, as in `stock=9` for `stock=10`.
        if !with(|counts| counts == [1, 0, 0, 0]).is_empty()
            && let Some(element) = with(|counts| counts == [0, 1, 1, 1]).first()
        {
            self.below(Segment::Element, |this| this.note_overlap(Kind::Coincided, element));
        }
        let unexpected = with(|[base, left, right, _]| base + left + right == 0);
        let added = [
            with(|[base, left, _, result]| base == 0 && left > 0 && result > 0),
            with(|[base, _, right, result]| base == 0 && right > 0 && result > 0),
        ];
        let added_names = added.map(|elements| elements.into_iter().flat_map(names).collect::<BTreeSet<_>>());
        for group in groups.values() {
            let ([base, left, right, result], Some(element)) = (counts(group), group.iter().flatten().next())
            else {
                continue;
            };
            let kind = if base > 0 && left.min(right) == 0 {
                let is_undone = result > 0 && left.max(right) <= base && (!is_conflict || left + right == 0);
                is_undone.then_some(Kind::Restored)
            } else if base > 0 {
                let fewest =
                    if left == base && right == base { base } else { usize::from(left.min(right) >= base) };
                (result < fewest).then_some(if result == 0 { Kind::Missing } else { Kind::Deduplicated })
            } else {
                // The other side may have added another version of the same entry, which has won.
                let rivals = &added_names[usize::from(left > 0)];
                let has_lost =
                    || left.min(right) == 0 && names(element).iter().any(|name| rivals.contains(name));
                (result == 0 && !is_conflict && !has_lost()).then_some(Kind::Missing)
            };
            let Some(kind) = kind else { continue };
            self.below(Segment::Element, |this| {
                if kind != Kind::Missing || !this.is_among(element, &unexpected) {
                    this.note(kind, element);
                }
            });
        }
    }

    /// Returns whether one of `candidates` is `element` with further members, or with other derived ones.
    fn is_among(&self, element: &Value, candidates: &[&Value]) -> bool {
        let has_it = |candidate: &&Value| {
            let mut inner = Comparison { path: self.path.clone(), losses: Vec::new(), ..*self };
            inner.expect(None, Some(element), Some(candidate));
            inner.losses.is_empty()
        };
        element.is_object() && (candidates.len() > CANDIDATES_MAX || candidates.iter().any(has_it))
    }
}

/// If the sides only edited objects in place, returns a member that they left alone and that tells the objects apart.
fn unchanged_key([base, left, right]: [&Vec<Value>; 3]) -> Option<String> {
    let is_key = |name: &&String| {
        let [old, left, right] = [base, left, right]
            .map(|version| version.iter().map(|element| &element[name.as_str()]).collect::<Vec<_>>());
        let distinct = old.iter().filter(|key| key.is_string() || key.is_u64()).map(|key| identity(key));
        old == left && old == right && distinct.collect::<BTreeSet<_>>().len() == old.len()
    };
    base.first().filter(|_| base.len() > 1)?.as_object()?.keys().find(is_key).cloned()
}

/// Sorts the elements of each version by `key`.
fn group(versions: [&Vec<Value>; 4], key: impl Fn(&Value) -> String) -> BTreeMap<String, [Vec<&Value>; 4]> {
    let mut groups = BTreeMap::<String, [Vec<&Value>; 4]>::new();
    for (at, version) in versions.into_iter().enumerate() {
        for element in version {
            groups.entry(key(element)).or_default()[at].push(element);
        }
    }
    groups
}

/// Ignores white space, as in `a = 1`, except for the indentation of a line.
fn item_identity(item: &str, separator: char) -> String {
    let indentation = if separator == '\n' { item.len() - item.trim_ascii_start().len() } else { 0 };
    item[..indentation].chars().chain(item.chars().filter(|c| !c.is_ascii_whitespace())).collect()
}

/// Returns what may name the entry of which an element is a version, such as `color` for `color=red`.
fn names(element: &Value) -> Vec<String> {
    match element {
        Value::String(text) => {
            text.trim().split(['=', ':', ',', '\t', ' ']).take(1).map(String::from).collect()
        }
        Value::Object(members) => {
            let members = members.iter().filter(|(_, member)| !member.is_boolean());
            members.map(|(name, member)| format!("{name}={member}")).collect()
        }
        Value::Array(items) => items.iter().take(1).map(identity).collect(),
        _ => Vec::new(),
    }
}
