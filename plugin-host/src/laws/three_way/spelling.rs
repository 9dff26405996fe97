//! Compares values by more than their bytes, so that a merge may parse its input and write it anew.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::laws::mutate::elements;

/// The fewest digits of the numbers with which the checker tells the elements of an enlarged value apart.
const SERIAL_DIGITS_MIN: usize = 6;
/// How many elements of one kind must be kept, and how many lost, for a value to count as truncated.
const TRUNCATED_ELEMENTS_MIN: usize = 8;

/// Returns whether two values have equal bytes, or are equal as JSON.
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    one == other
        || serde_json::from_slice(one)
            .is_ok_and(|one| serde_json::from_slice(other).is_ok_and(|other| is_same_json(&one, &other)))
}

/// The recursion is bounded, because the JSON parser rejects deep nesting.
fn is_same_json(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(a), Value::Number(b)) if a.is_f64() || b.is_f64() => a.as_f64() == b.as_f64(),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_json(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(name, a)| b.get(name).is_some_and(|b| is_same_json(a, b)))
        }
        _ => one == other,
    }
}

/// Returns the distinct elements of a value, without their white space.
fn element_set(value: &[u8]) -> BTreeSet<Vec<u8>> {
    // Write JSON anew, so that its strings are escaped in one way.
    let json = serde_json::from_slice::<Value>(value).map(|json| json.to_string());
    let value = json.as_ref().map_or(value, String::as_bytes);
    let words = |element: &[u8]| element.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let all = elements(value).into_iter().map(|range| words(&value[range]));
    all.filter(|element: &Vec<u8>| !element.is_empty()).collect()
}

/// Returns whether two values differ at most in the order, repetition and spacing of their elements.
pub(super) fn have_same_elements(one: &[u8], other: &[u8]) -> bool {
    element_set(one) == element_set(other)
}

/// Returns whether `result` keeps many elements of `value`, and lacks many that differ from those only in
/// their serial number. No normalization would tell them apart.
pub(super) fn is_truncated(value: &[u8], result: &[u8]) -> bool {
    let kept = element_set(result);
    let mut kinds = BTreeMap::<Vec<u8>, [usize; 2]>::new();
    for element in element_set(value) {
        let runs = element.chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
        let kind = runs.filter(|run| run.len() < SERIAL_DIGITS_MIN).flatten().copied().collect();
        kinds.entry(kind).or_default()[usize::from(kept.contains(&element))] += 1;
    }
    kinds.values().any(|counts| counts.iter().all(|count| *count >= TRUNCATED_ELEMENTS_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_compared_by_its_meaning() {
        for (one, other, expected) in [
            (r#"{"a":1,"b":[1e2]}"#, "{ \"b\": [100], \"\\u0061\": 1.0 }\n", true),
            ("[1,2]", "[2,1]", false),
            ("9007199254740993", "9007199254740992", false),
            (r#"{"a":null}"#, "{}", false),
            ("a b", "a  b", false),
        ] {
            assert_eq!(is_same(one.as_bytes(), other.as_bytes()), expected, "{one} and {other}");
        }
    }
}
