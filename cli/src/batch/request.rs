//! Parses one input line of `batch` into a request.

use crate::json_fields::{decode, decode_key, invalid, invalid_json};
use bytes::Bytes;
use merganser_client::{Context, Error, Write};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Get,
    Put,
    Del,
    Apply,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    op: String,
    key: Option<String>,
    key_hex: Option<String>,
    sort: Option<String>,
    sort_hex: Option<String>,
    value: Option<Value>,
    value_hex: Option<String>,
    context: Option<String>,
    #[serde(default)]
    blind: bool,
    base: Option<String>,
    base_hex: Option<String>,
}

/// The request that one line describes.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) op: Op,
    pub(super) key: Bytes,
    pub(super) call: Call,
}

/// The client call that executes a request.
#[derive(Debug)]
pub(super) enum Call {
    Get,
    GetAfter(Context),
    Write(Write),
    ApplyAfter(Bytes, Context),
}

pub(super) fn parse(text: &str) -> Result<Request, Error> {
    if !text.trim_start().starts_with('{') {
        return Err(invalid("line", r#"is not a JSON object, such as {"op":"get","key":"ada"}"#));
    }
    let line: Line = serde_json::from_str(text).map_err(|error| invalid_json(&error))?;
    let op = match line.op.to_ascii_lowercase().as_str() {
        "get" => Op::Get,
        "put" => Op::Put,
        "del" => Op::Del,
        "apply" => Op::Apply,
        _ => return Err(invalid("op", "must be get, put, del or apply")),
    };
    let whole = decode_key((line.key, line.key_hex), (line.sort, line.sort_hex))?;
    let context = line.context.map(|digits| decode("context", (None, Some(digits)))).transpose()?;
    let mut context = context.map(Context::from_bytes);
    if line.blind && (context.is_some() || matches!(op, Op::Get | Op::Apply)) {
        return Err(invalid("blind", "only a `put` or `del` without a context can be blind"));
    }
    if line.base.is_some() || line.base_hex.is_some() {
        if op != Op::Put || line.blind {
            return Err(invalid("base", "only a `put` that is not blind takes one"));
        }
        context = Some(context.unwrap_or_default().with_base(decode("base", (line.base, line.base_hex))?));
    }
    let value = match line.value {
        None => None,
        Some(Value::String(value)) => Some(value),
        Some(_) => Some(value_as_written(text).ok_or_else(|| invalid("value", "is not JSON"))?.to_owned()),
    };
    let has_value = value.iter().chain(&line.value_hex).any(|value| !value.is_empty());
    if has_value && matches!(op, Op::Get | Op::Del) {
        return Err(invalid("value", "only `put` and `apply` take one"));
    }
    let value = || decode("value", (value, line.value_hex));
    let key = whole.clone();
    // A get of a key that was never written returns an empty context. A base stands in for a context.
    let call = match (op, context.clone().filter(|context| !context.is_empty() || context.base().is_some())) {
        (Op::Get, None) => Call::Get,
        (Op::Get, Some(context)) => Call::GetAfter(context),
        (Op::Put, Some(context)) => Call::Write(Write::Put { key, value: value()?, context }),
        (Op::Put, None) if line.blind || context.is_some() => {
            Call::Write(Write::PutBlind { key, value: value()? })
        }
        // Only a replicated type accepts this, because it merges the value and so needs no context.
        (Op::Put, None) => Call::Write(Write::Join { key, value: value()? }),
        (Op::Apply, Some(context)) => Call::ApplyAfter(value()?, context),
        (Op::Apply, None) => Call::Write(Write::Apply { key, op: value()? }),
        // A blind delete would remove what that get did not see.
        (Op::Del, _) => Call::Write(match context {
            Some(context) => Write::Delete { key, context },
            None if line.blind => Write::DeleteBlind { key },
            None => return Err(Error::ContextRequired),
        }),
    };
    Ok(Request { op, key: whole, call })
}

/// Returns the original text of the member `value` of a JSON object. Printing the parsed value instead would
/// round numbers and reorder members.
fn value_as_written(object: &str) -> Option<&str> {
    fn first<'a, T: Deserialize<'a>>(text: &'a str) -> Option<(T, &'a str, &'a str)> {
        let mut values = serde_json::Deserializer::from_str(text).into_iter();
        let value = values.next()?.ok()?;
        let (written, rest) = text.split_at_checked(values.byte_offset())?;
        Some((value, written.trim_start(), rest.trim_start()))
    }
    let mut rest = object.trim_start();
    loop {
        let (name, _, after_name) = first::<String>(rest.strip_prefix(['{', ','])?)?;
        let (IgnoredAny, written, after_value) = first(after_name.strip_prefix(':')?)?;
        if name == "value" {
            return Some(written);
        }
        rest = after_value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_what_is_to_be_done_or_why_it_cannot_be() {
        for (line, expected) in [
            (r#"{"op":"get","key":"a"}"#, "call: Get }"),
            (r#"{"op":"get","key":"a","context":"01"}"#, "GetAfter"),
            (r#"{"op":"PUT","key":"a","value":"b"}"#, "Join"),
            (r#"{"op":"put","key":"a","value":"b","blind":true}"#, "PutBlind"),
            (r#"{"op":"del","key":"a","blind":true}"#, "DeleteBlind"),
            (r#"{"op":"put","key":"a","value":"b","context":""}"#, "PutBlind"),
            (r#"{"op":"put","key":"a","value":"b","base":"c"}"#, "Put {"),
            (r#"{"op":"put","key":"a","value":"b","context":"","base":"c"}"#, "Put {"),
            (r#"{"op":"put","key_hex":"ff","value_hex":"00","context":"01"}"#, "Put {"),
            (r#"{"op":"del","key":"a","sort":"b","context":"01"}"#, "Delete {"),
            (r#"{"op":"del","key":"a","sort_hex":"ff","context":""}"#, "Delete {"),
            (r#"{"op":"apply","key":"a","value":"+1"}"#, "Apply {"),
            (r#"{"op":"apply","key":"a","value":"+1","context":"01"}"#, "ApplyAfter"),
        ] {
            let asked = format!("{:?}", parse(line).unwrap());
            assert!(asked.contains(expected), "{line}: {asked}");
        }
        for line in [
            "",
            r#"["get","a",null,null,null,null,null,null]"#,
            r#"{"op":"get"}"#,
            r#"{"op":"put","key":"a","value":"b","base":"c","blind":true}"#,
            r#"{"op":"del","key":"a","context":"01","base":"c"}"#,
            r#"{"op":"del","key":"a"}"#,
            r#"{"op":"put","key":"a","value":"b","context":"01","blind":true}"#,
            r#"{"op":"apply","key":"a","value":"+1","blind":true}"#,
            r#"{"op":"fly","key":"a"}"#,
            r#"{"op":"get","key":"a","key_hex":"61"}"#,
            r#"{"op":"get","key_hex":"6"}"#,
            r#"{"op":"put","key":"a"}"#,
            r#"{"op":"put","key":"a","value":null}"#,
            r#"{"op":"del","key":"a","value":"only if this"}"#,
            r#"{"op":"get","key":"a","ttl":1}"#,
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_json_value_is_sent_as_it_is_written() {
        for value in [r#"{"z": 1, "value":[0.10]}"#, "-5", "123456789012345678901234567890", "true", "[ ]"] {
            for line in [
                format!(r#"{{"op":"apply","key":"value","value":{value}}}"#),
                format!(r#" {{ "value" : {value} , "key" : "\"value\":", "op" : "apply" }} "#),
            ] {
                let Call::Write(Write::Apply { op, .. }) = parse(&line).unwrap().call else {
                    panic!("{line}")
                };
                assert_eq!(op, value);
            }
        }
    }
}
