//! Decides whether a loss is a fault of a resolver or a lattice, which has no base.
//!
//! Such a plugin may pick one sibling, intersect them, or keep the ten best entries. So it is held only to what it
//! does with ordinary data: if it unites small and plain entries in some place, it must also keep many entries
//! there, and unusual ones.

use bytes::Bytes;
use serde_json::Value;

use super::compare::{Kind, Loss, Segment, is_default};
use super::edit::{self, Action, Data};
use super::merged;
use crate::call::Answer;
use crate::laws::case::Case;
use crate::laws::checker::{Checker, Outcome};
use crate::laws::document::Format;

/// The most elements, members and characters of ordinary data. An object has more, because it may be a record.
const ELEMENTS_MAX: usize = 3;
const MEMBERS_MAX: usize = 12;
const CHARACTERS_MAX: usize = 64;
/// How many plain entries are drawn until `validate` accepts one.
const ATTEMPTS: u64 = 3;

/// The trees of a case without a base.
pub(super) struct Union<'a> {
    pub(super) checker: &'a Checker<'a>,
    pub(super) case: &'a Case,
    pub(super) format: Format,
    pub(super) sides: [&'a Value; 2],
    pub(super) result: &'a Value,
}

impl Union<'_> {
    pub(super) fn is_fault(&self, loss: &Loss) -> Outcome<bool> {
        let Some((last, parent)) = loss.path.split_last() else { return Ok(false) };
        match loss.kind {
            Kind::Altered => return Ok(true),
            // Dropping a quantity of zero is a normalization.
            Kind::Missing | Kind::BothLost if !is_default(&loss.value) => {}
            _ => return Ok(false),
        }
        // The plugin may have a limit, or take two spellings for one. Its `validate` then says so.
        let mut whole = self.result.clone();
        match (find(&mut whole, parent), last) {
            (Some(Value::Object(members)), Segment::Member(name)) => {
                members.insert(name.clone(), loss.value.clone());
            }
            (Some(Value::Array(elements)), _) => elements.push(loss.value.clone()),
            _ => return Ok(false),
        }
        if self.valid(&whole)?.is_none() {
            return Ok(false);
        }
        Ok(self.drops_a_shared_member(last, parent) || self.unites_plain_entries(parent)?)
    }

    /// Returns whether both sides have the member, and the result has others of the same object.
    fn drops_a_shared_member(&self, last: &Segment, parent: &[Segment]) -> bool {
        let Segment::Member(name) = last else { return false };
        let objects = [self.sides[0], self.sides[1], self.result]
            .map(|tree| find(&mut tree.clone(), parent).and_then(|part| part.as_object().cloned()));
        let [Some(left), Some(right), Some(result)] = objects else { return false };
        left.contains_key(name)
            && right.contains_key(name)
            && result.keys().any(|other| left.contains_key(other))
    }

    /// Makes both sides small, adds a plain entry to each, and returns whether the result has both entries.
    fn unites_plain_entries(&self, parent: &[Segment]) -> Outcome<bool> {
        let mut case = self.case.clone();
        let mut entries = Vec::new();
        for ((serial, side), item) in (1..).zip(self.sides).zip(&mut case.items) {
            let Some((value, entry)) = self.with_plain_entry(side, parent, serial)? else { return Ok(false) };
            item.content = Some(value);
            entries.push(entry);
        }
        let Some(mut result) = merged(self.checker, &case)?.0.and_then(|result| self.format.parse(&result))
        else {
            return Ok(false);
        };
        let found = find(&mut result, parent).map(|container| entries_of(container)).unwrap_or_default();
        Ok(entries.iter().all(|entry| found.contains(entry)))
    }

    fn with_plain_entry(
        &self,
        side: &Value,
        parent: &[Segment],
        serial: u64,
    ) -> Outcome<Option<(Bytes, Value)>> {
        let mut small = side.clone();
        truncate(&mut small);
        for seed in 0..ATTEMPTS {
            let mut tree = small.clone();
            let Some(container) = find(&mut tree, parent) else { break };
            let before = entries_of(container);
            edit::apply(container, &Value::Null, Action::Add, seed, &Data::plain(serial));
            let entry = entries_of(container).into_iter().find(|entry| !before.contains(entry));
            if let (Some(entry), Some(value)) = (entry, self.valid(&tree)?) {
                return Ok(Some((value, entry)));
            }
        }
        Ok(None)
    }

    fn valid(&self, tree: &Value) -> Outcome<Option<Bytes>> {
        let model = self.case.values().into_iter().next().unwrap_or_default();
        for value in self.format.spellings(tree, &model) {
            if self.checker.validate(&value)? == Answer::Valid {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }
}

fn find<'a>(tree: &'a mut Value, path: &[Segment]) -> Option<&'a mut Value> {
    path.iter().try_fold(tree, |part, segment| match segment {
        Segment::Member(name) => part.get_mut(name),
        Segment::Labeled { label, value } => {
            part.as_array_mut()?.iter_mut().find(|element| element[label] == *value)
        }
        Segment::Element => None,
    })
}

/// Returns the names of an object, or the elements of an array.
fn entries_of(container: &Value) -> Vec<Value> {
    match container {
        Value::Object(members) => members.keys().map(|name| name.as_str().into()).collect(),
        _ => container.as_array().cloned().unwrap_or_default(),
    }
}

/// The recursion is bounded, because the JSON parser rejects deep nesting.
fn truncate(tree: &mut Value) {
    match tree {
        Value::String(text) => *text = text.chars().take(CHARACTERS_MAX).collect(),
        Value::Array(elements) => {
            elements.truncate(ELEMENTS_MAX);
            elements.iter_mut().for_each(truncate);
        }
        Value::Object(members) => {
            // The checker makes a name by extending one, so the shortest are those of the plugin's format.
            let mut names: Vec<String> = members.keys().cloned().collect();
            names.sort_by_key(String::len);
            for (rank, name) in names.iter().enumerate() {
                if rank >= MEMBERS_MAX || name.len() > CHARACTERS_MAX {
                    members.remove(name);
                }
            }
            members.values_mut().for_each(truncate);
        }
        _ => {}
    }
}
