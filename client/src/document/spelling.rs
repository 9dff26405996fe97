//! Writes an edited document with its untouched parts as they were stored.
//!
//! A `Value` rounds long numbers and sorts members. A merge would take a rounded number for an edit.

use serde_json::{Deserializer, Map, Value};
use std::collections::{HashMap, VecDeque};

/// A JSON text without surrounding whitespace, and its value.
pub(super) type Stored<'a> = (&'a str, Value);

/// Returns the text of `edited`, which was made from `sources`.
pub(super) fn write(edited: &Value, sources: &[Stored]) -> String {
    if let Some((text, _)) = sources.iter().find(|(_, value)| value == edited) {
        return (*text).to_owned();
    }
    match edited {
        Value::Object(members) => write_object(members, children(sources, '{')),
        Value::Array(elements) => write_array(elements, &children(sources, '[')),
        _ => edited.to_string(),
    }
}

fn write_object(members: &Map<String, Value>, stored: Vec<Stored>) -> String {
    let mut sources: HashMap<String, (usize, Vec<Stored>)> = HashMap::new();
    let mut stored = stored.into_iter().enumerate();
    while let (Some((position, (_, Value::String(name)))), Some((_, value))) = (stored.next(), stored.next())
    {
        sources.entry(name).or_insert((position, Vec::new())).1.push(value);
    }
    let mut parts = Vec::new();
    for (name, value) in members {
        let (position, sources) = sources.remove(name).unwrap_or((usize::MAX, Vec::new()));
        parts.push((position, format!("{}:{}", Value::from(name.as_str()), write(value, &sources))));
    }
    parts.sort();
    let parts: Vec<String> = parts.into_iter().map(|(_, part)| part).collect();
    format!("{{{}}}", parts.join(","))
}

fn write_array(elements: &[Value], stored: &[Stored]) -> String {
    /// How many of the changed or removed elements are considered as the source of a changed one.
    const SOURCES_MAX: usize = 8;
    let mut unused: HashMap<&Value, VecDeque<usize>> = HashMap::new();
    for (index, (_, value)) in stored.iter().enumerate() {
        unused.entry(value).or_default().push_back(index);
    }
    let equal: Vec<Option<usize>> =
        elements.iter().map(|element| unused.get_mut(element)?.pop_front()).collect();
    let mut changed: Vec<usize> = unused.into_values().flatten().collect();
    changed.sort_unstable();
    // New elements cannot be told from edited ones, so the work for them is limited.
    let mut searches_left = changed.len() + SOURCES_MAX;
    let mut changed: VecDeque<&Stored> = changed.into_iter().map(|index| &stored[index]).collect();
    let mut parts = Vec::new();
    for (element, equal) in elements.iter().zip(equal) {
        if let Some(index) = equal {
            parts.push(stored[index].0.to_owned());
            continue;
        }
        let sources: Vec<Stored> =
            changed.iter().take(SOURCES_MAX.min(searches_left)).copied().cloned().collect();
        searches_left = searches_left.saturating_sub(1);
        parts.push(write(element, &sources));
        // If elements were edited in place, the next one comes from the next source.
        changed.rotate_left(changed.len().min(1));
    }
    format!("[{}]", parts.join(","))
}

/// Returns the elements, or the alternating names and values, of the sources that begin with `bracket`.
fn children<'a>(sources: &[Stored<'a>], bracket: char) -> Vec<Stored<'a>> {
    let mut children = Vec::new();
    for mut rest in sources.iter().filter_map(|(text, _)| text.strip_prefix(bracket)) {
        loop {
            rest = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
            let mut values = Deserializer::from_str(rest).into_iter();
            // The text is valid, so only the closing bracket fails to parse.
            let Some(Ok(value)) = values.next() else { break };
            let (text, after) = rest.split_at(values.byte_offset());
            children.push((text, value));
            rest = after;
        }
    }
    children
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untouched_numbers_keep_their_text() {
        let rows = [
            (r#"{ "b": 1.50, "a": 1 }"#, r#"{"a":2,"b":1.5,"c":[]}"#, r#"{"b":1.50,"a":2,"c":[]}"#),
            ("[1E3, 0.10000000000000001]", "[7,0.1,1000.0]", "[7,0.10000000000000001,1E3]"),
            (r#"[{"x":2.0},{"x":1.50,"y":",]"}]"#, r#"[{"x":1.5,"y":2}]"#, r#"[{"x":1.50,"y":2}]"#),
            (r#"{"a":[true,null]}"#, r#"{"a":{"b":1}}"#, r#"{"a":{"b":1}}"#),
        ];
        for (stored, edited, expected) in rows {
            assert_eq!(write(&edited.parse().unwrap(), &[(stored, stored.parse().unwrap())]), expected);
        }
    }
}
