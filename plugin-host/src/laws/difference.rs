//! Formats plugin answers, and the difference between two values, for people.
//!
//! Values come from plugins and users, so all text is made printable and is limited in length.

use std::collections::BTreeSet;

use gix_imara_diff::{Algorithm, Diff, InternedInput};
use serde_json::Value;

use crate::call::Answer;
use crate::text::printable;

/// The most bytes of one value that are shown.
pub(super) const SHOWN_MAX: usize = 160;
/// How many bytes of a long value are shown before the first one that differs.
const CONTEXT_BYTES: usize = 32;
/// The most lines of a difference.
const LINES_MAX: usize = 8;

/// Formats an answer on one line.
pub fn describe(answer: &Answer) -> String {
    match answer {
        Answer::Value(value) | Answer::Keep { value, content_type: None } => shown(value),
        Answer::Keep { value, content_type: Some(named) } => {
            format!("{} as {}", shown(value), printable(named, SHOWN_MAX))
        }
        Answer::Valid => "valid".into(),
        Answer::Delete => "delete".into(),
        Answer::Unresolved(reason) => format!("unresolved: {reason}"),
        Answer::Rejected { kind, message } => format!("rejected, {}: {message}", kind.name()),
        Answer::Fingerprint(Some(fingerprint)) => format!("fingerprint {}", shown(fingerprint)),
        Answer::Fingerprint(None) => "no fingerprint".into(),
    }
}

/// Formats bytes in backticks, with everything but printable ASCII escaped, so that values that merely look
/// alike can be told apart.
pub(super) fn shown(bytes: &[u8]) -> String {
    let head = bytes[..bytes.len().min(SHOWN_MAX)].iter().map(|&byte| match byte {
        b'"' | b'\'' => char::from(byte).to_string(),
        _ => byte.escape_ascii().to_string(),
    });
    let head: String = head.collect();
    if bytes.len() > SHOWN_MAX { format!("`{head}…` ({} bytes)", bytes.len()) } else { format!("`{head}`") }
}

/// Lists where two values differ: by path if both are JSON, by line if both have lines, and otherwise from
/// the first differing byte. `-` marks the left value and `+` the right one.
pub fn difference(left: &[u8], right: &[u8]) -> Vec<String> {
    let mut lines = Vec::new();
    if let (Ok(left), Ok(right)) = (serde_json::from_slice(left), serde_json::from_slice(right)) {
        by_path("", Some(&left), Some(&right), &mut lines);
    } else if left.contains(&b'\n') && right.contains(&b'\n') {
        lines = by_line(left, right);
    }
    if lines.is_empty() && left != right {
        let at = common_prefix(left, right);
        lines = [('-', left), ('+', right)]
            .map(|(sign, bytes)| format!("{sign} from byte {at}: {}", shown(&bytes[at..])))
            .into();
    }
    if lines.len() > LINES_MAX {
        lines.truncate(LINES_MAX);
        lines.push("…".into());
    }
    lines
}

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}

/// Returns the removed and added lines in their order, and stops once there are more than [`LINES_MAX`].
fn by_line(left: &[u8], right: &[u8]) -> Vec<String> {
    let mut input = InternedInput::default();
    input.update_before(left.split(|&byte| byte == b'\n'));
    input.update_after(right.split(|&byte| byte == b'\n'));
    // This implementation gives up a minimal diff before its cost becomes quadratic.
    let diff = Diff::compute(Algorithm::Myers, &input);
    let mut lines = Vec::new();
    for hunk in diff.hunks() {
        for (sign, tokens, range) in [('-', &input.before, hunk.before), ('+', &input.after, hunk.after)] {
            for index in range {
                lines.push(format!("{sign} {}", shown(input.interner[tokens[index as usize]])));
                if lines.len() > LINES_MAX {
                    return lines;
                }
            }
        }
    }
    lines
}

/// The recursion is bounded, because the JSON parser rejects deep nesting.
fn by_path(path: &str, left: Option<&Value>, right: Option<&Value>, lines: &mut Vec<String>) {
    match (left, right) {
        _ if left == right || lines.len() > LINES_MAX => {}
        (Some(Value::Object(left)), Some(Value::Object(right))) => {
            for name in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
                by_path(&format!("{path}/{name}"), left.get(name), right.get(name), lines);
            }
        }
        _ => {
            let path = printable(if path.is_empty() { "/" } else { path }, SHOWN_MAX);
            let texts = [left, right].map(|value| value.map(Value::to_string));
            let equal = match &texts {
                [Some(left), Some(right)] => common_prefix(left.as_bytes(), right.as_bytes()),
                _ => 0,
            };
            // The difference must not be in the part that is cut off.
            let skipped = if equal + CONTEXT_BYTES > SHOWN_MAX { equal - CONTEXT_BYTES } else { 0 };
            let place = if skipped == 0 { path } else { format!("{path}, from byte {skipped}") };
            for (sign, text) in ['-', '+'].into_iter().zip(texts) {
                lines.extend(
                    text.map(|text| format!("{sign} {place}: {}", shown(&text.as_bytes()[skipped..]))),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_the_path_the_line_or_the_byte() {
        let rows: [(&str, &str, &[&str]); 5] = [
            (r#"{"a":{"b":1},"c":2}"#, r#"{"a":{"b":3}}"#, &["- /a/b: `1`", "+ /a/b: `3`", "- /c: `2`"]),
            ("one\ntwo\n", "one\nTWO\n", &["- `two`", "+ `TWO`"]),
            ("[1,2]", "[1, 2]", &["- from byte 3: `2]`", "+ from byte 3: ` 2]`"]),
            ("a\x1b[2J", "a", &["- from byte 1: `\\x1b[2J`", "+ from byte 1: ``"]),
            ("same", "same", &[]),
        ];
        for (left, right, expected) in rows {
            assert_eq!(difference(left.as_bytes(), right.as_bytes()), expected);
        }
    }

    #[test]
    fn the_end_of_a_long_array_is_shown() {
        let [left, right] = [1, 2].map(|last| format!("[{}{last}]", "0,".repeat(200)));
        let lines = difference(left.as_bytes(), right.as_bytes());
        assert!(lines[0].starts_with("- /, from byte 369: ") && lines[1].ends_with("0,2]`"), "{lines:?}");
    }

    #[test]
    fn duplicated_and_moved_lines_are_shown() {
        assert_eq!(
            difference(b"pay\nend\nrev 1", b"pay\npay\nend\nrev 2"),
            ["+ `pay`", "- `rev 1`", "+ `rev 2`"]
        );
        assert_eq!(difference(b"deny\nada\nben\n", b"ada\nben\ndeny\n"), ["- `deny`", "+ `deny`"]);
    }

    #[test]
    fn a_difference_is_short_for_any_input() {
        let lines: String = (0..1_000).map(|line| format!("{line}\n")).collect();
        assert_eq!(difference(lines.as_bytes(), b"x\n").len(), LINES_MAX + 1);
        let nested = "[".repeat(100_000);
        assert!(difference(nested.as_bytes(), b"[]").concat().len() < 400);
    }
}
