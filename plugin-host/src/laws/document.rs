//! Reads a value as a tree, so that JSON, lines and other lists can be edited and compared in one way.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;

/// What may separate the items of a text. The first that occurs is taken.
const SEPARATORS: [char; 6] = ['\n', ';', '&', '|', ',', ' '];
/// The members that commonly identify an object in an array, most likely first.
const LABELS: [&str; 8] = ["id", "key", "uuid", "sku", "email", "slug", "code", "name"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    /// Text with this separator, which is read as an array of strings.
    List(char),
}

impl Format {
    /// Returns the format that all these values have, unless they are binary or single words.
    pub(super) fn of(values: &[Bytes]) -> Option<Format> {
        if values.iter().all(|value| Format::Json.parse(value).is_some()) {
            return Some(Format::Json);
        }
        if values.iter().any(|value| is_binary(value)) {
            return None;
        }
        let occurs = |separator: &char| values.iter().any(|value| value.contains(&(*separator as u8)));
        SEPARATORS.into_iter().find(occurs).map(Format::List)
    }

    pub(super) fn parse(self, value: &[u8]) -> Option<Value> {
        match self {
            Format::Json => serde_json::from_slice(value).ok(),
            Format::List(separator) => {
                Some(String::from_utf8_lossy(value).split_terminator(separator).collect())
            }
        }
    }

    /// Writes a tree. A list ends with a separator if `model` does.
    pub(super) fn write(self, tree: &Value, model: &[u8]) -> Bytes {
        let Format::List(separator) = self else { return tree.to_string().into() };
        let mut text = String::new();
        for item in tree.as_array().into_iter().flatten().filter_map(Value::as_str) {
            text.push_str(item);
            text.push(separator);
        }
        if !model.last().map_or(separator == '\n', |last| *last == separator as u8) {
            text.pop();
        }
        text.into()
    }

    /// Returns the ways to write a tree that `validate` may demand: as it is, and with sorted arrays.
    pub(super) fn spellings(self, tree: &Value, model: &[u8]) -> Vec<Bytes> {
        let mut sorted = tree.clone();
        sort(&mut sorted);
        let mut all = vec![self.write(tree, model), self.write(&sorted, model)];
        all.dedup();
        all
    }
}

pub(super) fn is_binary(value: &[u8]) -> bool {
    str::from_utf8(value).is_err()
        || value.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

/// The recursion here and below is bounded, because the JSON parser rejects deep nesting.
fn sort(tree: &mut Value) {
    match tree {
        Value::Object(members) => members.values_mut().for_each(sort),
        Value::Array(elements) => {
            elements.iter_mut().for_each(sort);
            let label = label_of(&[elements]);
            elements.sort_by_cached_key(|element| {
                let key = label.as_ref().map_or(element, |label| &element[label]);
                (integer(key), key.as_str().map_or_else(|| key.to_string(), String::from))
            });
        }
        _ => {}
    }
}

/// Returns the exact value of a whole number, however it is written.
pub(super) fn integer(json: &Value) -> Option<i128> {
    let number = json.as_number()?;
    let float = || number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < 1e30);
    number.as_i128().or_else(|| float().map(|float| float as i128))
}

/// Returns a text that is equal for equal data. It ignores the order of elements, because many arrays are sets,
/// and the last digits of a fraction, on which parsers disagree.
pub(super) fn identity(json: &Value) -> String {
    let mut parts: Vec<String> = match (json, integer(json), json.as_f64()) {
        (_, Some(integer), _) => return integer.to_string(),
        (_, _, Some(float)) => return format!("{float:.13e}"),
        (Value::Array(elements), ..) => elements.iter().map(identity).collect(),
        (Value::Object(members), ..) => {
            members.iter().map(|(name, member)| format!("{name:?}:{}", identity(member))).collect()
        }
        _ => return json.to_string(),
    };
    parts.sort_unstable();
    format!("{}{})", if json.is_array() { '[' } else { '{' }, parts.join(","))
}

/// Returns whether a member of this name may identify its object.
pub(super) fn is_label(name: &str) -> bool {
    LABELS.contains(&name) || ["_id", "Id", "ID"].iter().any(|end| name.ends_with(end))
}

/// Returns the member that identifies every element in all these versions of an array, if there is one.
pub(super) fn label_of(versions: &[&Vec<Value>]) -> Option<String> {
    let first = versions.iter().find_map(|version| version.first())?.as_object()?;
    let mut names: Vec<&String> = first.keys().filter(|name| is_label(name)).collect();
    // A member such as `productId` is more likely to be the key than `name` is.
    names.sort_by_key(|name| LABELS.iter().position(|label| label == name).map_or(1, |rank| 2 * rank));
    let identifies = |name: &&String| {
        versions.iter().all(|version| {
            let labels = version.iter().filter_map(|element| element.get(name.as_str()));
            let labels = labels.filter(|label| label.is_string() || label.is_number());
            labels.map(identity).collect::<BTreeSet<_>>().len() == version.len()
        })
    };
    names.into_iter().find(identifies).cloned()
}
