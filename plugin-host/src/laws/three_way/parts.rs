//! Finds the edits that conflict with no other and are missing from a result, in JSON objects and in lines.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use serde_json::Value;

use super::spelling::is_same_json;

/// One change that a sibling made to the base.
pub(super) enum Edit<'a> {
    /// The member at this path got this value, or was removed.
    Member { path: Vec<String>, value: Option<Value> },
    /// These lines of the base were rewritten, which added some lines and removed others.
    Lines { range: Range<usize>, added: Vec<&'a [u8]>, removed: Vec<&'a [u8]> },
}

/// Returns the edits that touch no part that another side touches and that `result` lacks, each with its side.
pub(super) fn lost_edits<'a>(
    base: &'a [u8],
    sides: &'a [Bytes],
    result: &[u8],
) -> Vec<(&'a Bytes, Edit<'a>)> {
    let json = serde_json::from_slice::<Value>(base).ok();
    let edits_of = |side: &'a Bytes| match &json {
        Some(base) => {
            let mut edits = Vec::new();
            changed_members(
                &mut Vec::new(),
                Some(base),
                Some(&serde_json::from_slice(side).ok()?),
                &mut edits,
            );
            Some(edits)
        }
        None => changed_lines(base, side).map(|edit| vec![edit]),
    };
    let Some(edits) = sides.iter().map(edits_of).collect::<Option<Vec<_>>>() else { return Vec::new() };
    let is_lost = |at: usize, edit: &Edit<'_>| {
        let mut others = edits.iter().enumerate().filter(|(other, _)| *other != at).flat_map(|(_, own)| own);
        others.all(|other| edit.is_apart_from(other)) && !edit.is_in(result)
    };
    // A side that replaces the whole value has many edits, and each test parses the result.
    let lost: Vec<Option<usize>> = edits
        .iter()
        .enumerate()
        .map(|(at, own)| own.iter().take(4).position(|edit| is_lost(at, edit)))
        .collect();
    let found = sides.iter().zip(edits).zip(lost);
    found.filter_map(|((side, mut own), lost)| Some((side, own.swap_remove(lost?)))).collect()
}

/// The recursion is bounded, because the JSON parser rejects deep nesting.
fn changed_members(
    path: &mut Vec<String>,
    old: Option<&Value>,
    new: Option<&Value>,
    edits: &mut Vec<Edit<'_>>,
) {
    match (old, new) {
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            for name in old.keys().chain(new.keys().filter(|name| !old.contains_key(*name))) {
                path.push(name.clone());
                changed_members(path, old.get(name), new.get(name), edits);
                path.pop();
            }
        }
        _ if old == new => {}
        _ => edits.push(Edit::Member { path: path.clone(), value: new.cloned() }),
    }
}

fn lines(text: &[u8]) -> Vec<&[u8]> {
    text.split(|byte| *byte == b'\n').collect()
}

/// Returns `None` if a text repeats a line, because the place of an edit is then ambiguous.
fn changed_lines<'a>(base: &'a [u8], side: &'a [u8]) -> Option<Edit<'a>> {
    let (old, new) = (lines(base), lines(side));
    let [old_set, new_set] = [&old, &new].map(|lines| lines.iter().copied().collect::<BTreeSet<_>>());
    if old_set.len() < old.len() || new_set.len() < new.len() {
        return None;
    }
    let start = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let rest = old[start..].iter().rev().zip(new[start..].iter().rev()).take_while(|(a, b)| a == b).count();
    Some(Edit::Lines {
        range: start..old.len() - rest,
        added: new_set.difference(&old_set).copied().collect(),
        removed: old_set.difference(&new_set).copied().collect(),
    })
}

/// Returns the first word of each line in lower case, which is its name in formats such as `name=value`.
fn names(added: &[&[u8]], removed: &[&[u8]]) -> BTreeSet<Vec<u8>> {
    let name = |line: &&[u8]| {
        let word = line.split(|byte| !byte.is_ascii_alphanumeric()).find(|word| !word.is_empty());
        word.unwrap_or_default().to_ascii_lowercase()
    };
    added.iter().chain(removed).map(name).collect()
}

impl Edit<'_> {
    fn is_apart_from(&self, other: &Edit<'_>) -> bool {
        match (self, other) {
            (Edit::Member { path, .. }, Edit::Member { path: other, .. }) => {
                !path.starts_with(other) && !other.starts_with(path)
            }
            (
                Edit::Lines { range, added, removed },
                Edit::Lines { range: other, added: other_added, removed: other_removed },
            ) => {
                (range.end < other.start || other.end < range.start)
                    && names(added, removed).is_disjoint(&names(other_added, other_removed))
            }
            _ => false,
        }
    }

    /// Returns whether a value shows this edit.
    pub(super) fn is_in(&self, value: &[u8]) -> bool {
        match self {
            Edit::Member { path, value: new } => serde_json::from_slice::<Value>(value).is_ok_and(|json| {
                match (path.iter().try_fold(&json, |parent, name| parent.get(name)), new) {
                    (Some(found), Some(new)) => is_same_json(found, new),
                    (found, new) => found.is_none() && new.is_none(),
                }
            }),
            Edit::Lines { added, removed, .. } => {
                let found: BTreeSet<&[u8]> = lines(value).into_iter().collect();
                added.iter().all(|line| found.contains(line))
                    && !removed.iter().any(|line| found.contains(line))
            }
        }
    }
}
