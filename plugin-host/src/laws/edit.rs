//! Edits a value as a client would: it adds, changes or removes one member, item or line.

use bytes::Bytes;
use serde_json::Value;

use crate::laws::mutate::{Rng, near_copy};

/// Larger values only get near copies, whose cost does not depend on their size.
const PARSED_BYTES_MAX: usize = 8 << 10;

/// Returns `value` with one edit. `donor` is another value, from which parts may be taken.
pub(super) fn edited(rng: &mut Rng, value: &[u8], donor: &[u8]) -> Bytes {
    if value.len().max(donor.len()) > PARSED_BYTES_MAX || rng.one_in(5) {
        return near_copy(rng, value, donor);
    }
    match serde_json::from_slice(value) {
        Ok(mut json @ (Value::Object(_) | Value::Array(_))) => {
            edit_json(rng, &mut json, &serde_json::from_slice(donor).unwrap_or_default());
            if rng.one_in(8) { format!("{json:#}") } else { json.to_string() }.into()
        }
        _ if value.contains(&b'\n') => edit_lines(rng, value, donor),
        _ => near_copy(rng, value, donor),
    }
}

/// `donor` is the part of another value at the same path. The recursion is bounded, because the JSON parser
/// rejects deep nesting.
fn edit_json(rng: &mut Rng, json: &mut Value, donor: &Value) {
    match json {
        Value::Object(members) => {
            let name = rng.pick(&members.keys().collect::<Vec<_>>()).cloned();
            let donated = donor.as_object().and_then(|donor| rng.pick(&donor.iter().collect::<Vec<_>>()));
            match (rng.below(8), name, donated) {
                (0 | 1, Some(name), _) => drop(members.remove(&name)),
                (2, _, Some((name, value))) | (_, None, Some((name, value))) => {
                    members.insert(name.clone(), value.clone());
                }
                (3, Some(name), _) => {
                    let copy = members[&name].clone();
                    members.insert(format!("{name}{}", letter(rng)), copy);
                }
                (_, Some(name), _) => edit_json(rng, &mut members[&name], &donor[&name]),
                (_, None, None) => drop(members.insert(letter(rng).into(), 1.into())),
            }
        }
        Value::Array(items) => {
            let (at, donated) = (rng.below(items.len()), donor.as_array().and_then(|donor| rng.pick(donor)));
            match rng.below(5) {
                _ if items.is_empty() => items.push(donated.unwrap_or_else(|| 1.into())),
                0 => drop(items.remove(at)),
                1 => items.swap(0, at),
                2 => edit_json(rng, &mut items[at], &donated.unwrap_or_default()),
                _ => {
                    let mut item = donated.unwrap_or_else(|| items[at].clone());
                    if items.contains(&item) {
                        edit_json(rng, &mut item, &Value::Null);
                    }
                    items.insert(rng.below(items.len() + 1), item);
                }
            }
        }
        _ if !donor.is_null() && donor != json && rng.one_in(3) => *json = donor.clone(),
        _ if rng.one_in(10) => {
            let others = [Value::Null, false.into(), 0.into(), "".into(), serde_json::json!({ "a": json })];
            *json = rng.pick(&others).unwrap_or_default();
        }
        Value::Bool(flag) => *flag = !*flag,
        Value::String(text) => *text = String::from_utf8_lossy(&near_copy(rng, text.as_bytes(), b"")).into(),
        _ => {
            let (old, step) = (json.as_i64().unwrap_or(0), 1 + rng.below(3) as i64);
            *json = old.saturating_add(if old > step && rng.one_in(2) { -step } else { step }).into();
        }
    }
}

fn letter(rng: &mut Rng) -> char {
    char::from(b'a' + rng.below(26) as u8)
}

fn edit_lines(rng: &mut Rng, text: &[u8], donor: &[u8]) -> Bytes {
    let split = |text: &[u8]| -> Vec<Vec<u8>> {
        text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n').map(Vec::from).collect()
    };
    let mut lines = split(text);
    let at = rng.below(lines.len());
    match rng.below(6) {
        0 | 1 => drop(lines.remove(at)),
        2 => lines[at] = near_copy(rng, &lines[at], donor).into(),
        kind => {
            let mut line = rng.pick(&split(donor)).unwrap_or_default();
            if lines.contains(&line) && !rng.one_in(4) {
                line.insert(0, letter(rng) as u8);
            }
            lines.insert(if kind == 3 { lines.len() } else { at }, line);
        }
    }
    let end: &[u8] = if text.ends_with(b"\n") && !lines.is_empty() { b"\n" } else { b"" };
    [&lines.join(&b'\n'), end].concat().into()
}
