//! The edits that clients make to a value, as far as the plugin's author has declared them.
//!
//! Without a declaration, the checker tries every edit that `validate` accepts. A merge that takes the maximum of
//! `updatedAt` would then be refused for losing an edit that lowers it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::call::Base;
use crate::laws::case::Case;
use crate::laws::document::{Format, identity, integer, is_binary, label_of};
use crate::text::printable;

/// Every part of every value is compared with each path, so their number and length are limited.
const PATHS_MAX: usize = 64;
const PATH_BYTES_MAX: usize = 256;
/// The name that stands for any member, and that every element of an array has.
pub(super) const ANY: &str = "*";
/// At the start of a path, any number of names.
const ANY_DEPTH: &str = "**";

/// What clients do with one part of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Rule {
    /// A number or string is never lowered or removed.
    Rises,
    /// A number or string is never raised or removed.
    Falls,
    /// It rises with every edit of the object that holds it.
    Timestamp,
    /// Once it exists, it stays as it is.
    Fixed,
    /// No member, element or line of it is removed.
    Grows,
    /// It is replaced as one value, so any two edits of it conflict.
    Whole,
    /// The merge computes it, so what clients write there need not survive.
    Derived,
}

/// Rules by path. A path is a JSON Pointer in which `*` is any member or element.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, Rule>")]
pub struct Edits(BTreeMap<String, Rule>);

impl TryFrom<BTreeMap<String, Rule>> for Edits {
    type Error = String;

    fn try_from(rules: BTreeMap<String, Rule>) -> Result<Edits, String> {
        if rules.len() > PATHS_MAX || rules.keys().any(|path| path.len() > PATH_BYTES_MAX) {
            return Err(format!("the limit is {PATHS_MAX} paths of {PATH_BYTES_MAX} bytes each"));
        }
        for path in rules.keys() {
            if !path.is_empty() && !path.starts_with('/') {
                return Err(format!(
                    "a path starts with a slash, as in `/{path}`, or is empty for the whole value"
                ));
            }
            if path.split('/').skip(2).any(|name| name == ANY_DEPTH) {
                return Err(format!("`{path}` may have `{ANY_DEPTH}` only at the start"));
            }
        }
        Ok(Edits(rules))
    }
}

impl fmt::Display for Edits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = |(path, rule): (&String, &Rule)| {
            format!("\"{}\" {}", printable(path, PATH_BYTES_MAX), format!("{rule:?}").to_lowercase())
        };
        f.write_str(&self.0.iter().map(rule).collect::<Vec<_>>().join(", "))
    }
}

impl Edits {
    /// Returns whether nothing is declared.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rule of the matching path with the fewest wildcards.
    pub(super) fn rule(&self, path: &[impl AsRef<str>]) -> Option<Rule> {
        let matching = self.0.iter().filter(|(pattern, _)| matches(pattern, path));
        matching.min_by_key(|(pattern, _)| pattern.matches('*').count()).map(|(_, rule)| *rule)
    }

    /// Returns whether clients could have made every sibling of a case from its base.
    pub(super) fn allow(&self, case: &Case) -> bool {
        let Some(Base::Value { value: base, .. }) = &case.base else { return true };
        case.values().iter().all(|side| self.conform(base, side) == side)
    }

    /// Returns `side` without those of its edits of `base` that clients never make.
    pub(super) fn conform(&self, base: &Bytes, side: &Bytes) -> Bytes {
        let conformed = || {
            // Two words may be lists of one item each.
            let words = (!is_binary(base) && !is_binary(side)).then_some(Format::List('\n'));
            let format = Format::of(&[base.clone(), side.clone()]).or(words)?;
            let (old, new) = (format.parse(base)?, format.parse(side)?);
            let possible = self.possible(&mut Vec::new(), &old, Some(new.clone()))?;
            (possible != new).then(|| format.write(&possible, side))
        };
        if self.is_empty() { None } else { conformed() }.unwrap_or_else(|| side.clone())
    }

    /// The recursion is bounded, because the JSON parser rejects deep nesting.
    fn possible(&self, path: &mut Vec<String>, old: &Value, new: Option<Value>) -> Option<Value> {
        let order = new.as_ref().and_then(|new| order(new, old));
        let is_possible = match self.rule(path) {
            _ if new.as_ref() == Some(old) => return new,
            _ if old.is_null() => true,
            Some(Rule::Rises | Rule::Timestamp) => order.is_some_and(Ordering::is_ge),
            Some(Rule::Falls) => order.is_some_and(Ordering::is_le),
            Some(Rule::Fixed) => false,
            Some(Rule::Grows) => new.as_ref().is_some_and(|new| has_all_entries(new, old)),
            Some(Rule::Whole | Rule::Derived) | None => true,
        };
        if !is_possible {
            return Some(old.clone());
        }
        match (old, new?) {
            (Value::Object(old), Value::Object(mut new)) => {
                let mut timestamps = Vec::new();
                for (name, member) in old {
                    path.push(name.clone());
                    if let Some(possible) = self.possible(path, member, new.remove(name)) {
                        new.insert(name.clone(), possible);
                    }
                    if self.rule(path) == Some(Rule::Timestamp) && new.get(name) == Some(member) {
                        timestamps.push(name);
                    }
                    path.pop();
                }
                if new != *old {
                    for name in timestamps {
                        match old[name].as_u64().and_then(|time| time.checked_add(1)) {
                            Some(later) => new[name] = later.into(),
                            None => return Some(Value::Object(old.clone())),
                        }
                    }
                }
                Some(Value::Object(new))
            }
            (Value::Array(old), Value::Array(mut new)) => {
                let label = label_of(&[old, &new]);
                let key = |at: usize, element: &Value| match &label {
                    Some(label) => identity(&element[label]),
                    None => at.to_string(),
                };
                if label.is_some() || old.len() == new.len() {
                    let old: BTreeMap<_, _> =
                        old.iter().enumerate().map(|(at, element)| (key(at, element), element)).collect();
                    path.push(ANY.into());
                    for (at, element) in new.iter_mut().enumerate() {
                        if let Some(old) = old.get(&key(at, element)) {
                            *element = self.possible(path, old, Some(element.take())).unwrap_or_default();
                        }
                    }
                    path.pop();
                }
                Some(Value::Array(new))
            }
            (_, new) => Some(new),
        }
    }

    /// Returns a JSON value without its derived members, and any other value as it is.
    pub(super) fn without_derived(&self, value: &Bytes) -> Bytes {
        if !self.0.values().any(|rule| *rule == Rule::Derived) {
            return value.clone();
        }
        let Ok(mut json) = serde_json::from_slice(value) else { return value.clone() };
        self.remove_derived(&mut Vec::new(), &mut json);
        json.to_string().into()
    }

    /// Returns whether `json` itself is kept.
    fn remove_derived(&self, path: &mut Vec<String>, json: &mut Value) -> bool {
        let mut keeps = |name: &str, child: &mut Value| {
            path.push(name.into());
            let is_kept = self.remove_derived(path, child);
            path.pop();
            is_kept
        };
        match json {
            Value::Object(members) => members.retain(|name, member| keeps(name, member)),
            Value::Array(elements) => elements.retain_mut(|element| keeps(ANY, element)),
            _ => {}
        }
        self.rule(path) != Some(Rule::Derived)
    }
}

fn matches(pattern: &str, path: &[impl AsRef<str>]) -> bool {
    let mut names = path.iter().rev();
    for part in pattern.rsplit('/').take(pattern.matches('/').count()) {
        if part == ANY_DEPTH {
            return true;
        }
        let is_named = |name: &str| part == ANY || part.replace("~1", "/").replace("~0", "~") == name;
        if !names.next().is_some_and(|name| is_named(name.as_ref())) {
            return false;
        }
    }
    names.next().is_none()
}

fn order(one: &Value, other: &Value) -> Option<Ordering> {
    match (one, other, integer(one).zip(integer(other))) {
        (_, _, Some((one, other))) => Some(one.cmp(&other)),
        (Value::String(one), Value::String(other), _) => Some(one.cmp(other)),
        _ => one.as_f64()?.partial_cmp(&other.as_f64()?),
    }
}

fn has_all_entries(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => old.keys().all(|name| new.contains_key(name)),
        (Value::Array(new), Value::Array(old)) => {
            let label = label_of(&[old, new]);
            let mut counts = BTreeMap::<String, isize>::new();
            for (elements, step) in [(new, 1), (old, -1)] {
                for element in elements {
                    *counts
                        .entry(identity(label.as_ref().map_or(element, |name| &element[name])))
                        .or_default() += step;
                }
            }
            counts.values().all(|count| *count >= 0)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_edits_are_undone() {
        for (path, rule, base, side, expected) in [
            ("/n", "rises", r#"{"a":1,"n":5}"#, r#"{"a":2,"n":4}"#, r#"{"a":2,"n":5}"#),
            ("/n", "rises", r#"{"n":5}"#, r#"{"n": 6}"#, r#"{"n": 6}"#),
            ("/n", "rises", r#"{"n":"2024"}"#, "{}", r#"{"n":"2024"}"#),
            ("", "falls", "5", "6", "5"),
            ("/**/at", "timestamp", r#"{"x":{"a":1,"at":5}}"#, r#"{"x":{"at":5}}"#, r#"{"x":{"at":6}}"#),
            (
                "/*/n",
                "fixed",
                r#"[{"id":1,"n":1}]"#,
                r#"[{"id":2},{"id":1}]"#,
                r#"[{"id":2},{"id":1,"n":1}]"#,
            ),
            ("/*/n", "fixed", r#"[{"id":1,"n":1}]"#, "[]", "[]"),
            ("/a~1b", "fixed", r#"{"a/b":1}"#, r#"{"a/b":2}"#, r#"{"a/b":1}"#),
            ("", "grows", "red", "blue", "red"),
            ("", "grows", "a\nb\n", "b\nc\n", "a\nb\n"),
            ("", "grows", "a\nb\n", "a\nc\nb\n", "a\nc\nb\n"),
        ] {
            let edits: Edits = serde_json::from_value(serde_json::json!({ path: rule })).unwrap();
            assert_eq!(edits.conform(&base.into(), &side.into()), expected, "{path} {rule}");
        }
    }
}
