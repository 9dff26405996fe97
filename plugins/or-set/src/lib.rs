//! An observed-remove set of strings: an addition survives a concurrent removal.
//!
//! *Operations* are JSON: `{"add":"milk"}`, `{"remove":"milk"}`, `{"add":["milk","tea"]}`, `{"clear":true}`. A
//! removal affects only the additions that its client had seen or, without a context, those that its replica
//! holds. A set over 2 MiB rejects additions but accepts removals. *Queries*: the empty path returns the
//! sorted elements (`["milk","tea"]`), `count` their number, and `has/milk` whether that element is present.
//!
//! *State*: a [`DotMap`] with the magic `MOS3`, which holds each element with the dots of its live additions.
//! The states of release 0.1.0, `MOS1`, are converted when they are read.

use std::borrow::Cow;
use std::collections::BTreeSet;

use merganser_causal::{Change, DotMap, Entry, History, Payload, Reader, Writer};
use merganser_plugin_sdk::testing::{Choices, operation};
use merganser_plugin_sdk::{KeyInfo, Operation, Rejection, ReplicatedType, export_replicated_type};
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::Value;

const FIRST_MAGIC: &[u8; 4] = b"MOS1";
const ELEMENT_BYTES_MAX: usize = 1 << 10;

/// The plugin.
pub struct OrSet;

/// An addition stores nothing but its dot.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Addition;

impl Payload<'_> for Addition {
    const MAGIC: &'static [u8; 4] = b"MOS3";
    const TOO_LARGE: &'static str =
        "the set would be larger than 2 MiB: remove elements, or spread them over sort keys";

    fn read(_: &mut Reader<'_>) -> Result<Addition, Rejection> {
        Ok(Addition)
    }

    fn skip(_: &mut Reader<'_>) -> Result<(), Rejection> {
        Ok(())
    }

    fn write(&self, _: &mut Writer) {}

    fn size(&self) -> usize {
        0
    }
}

type State<'a> = DotMap<'a, Addition>;

/// Returns a state in the current format. The first format differs only in its history.
fn current(state: &[u8]) -> Result<Cow<'_, [u8]>, Rejection> {
    if !state.starts_with(FIRST_MAGIC) {
        return Ok(Cow::Borrowed(state));
    }
    let (mut reader, mut writer) = (Reader::new(state, FIRST_MAGIC)?, Writer::new(Addition::MAGIC));
    History::<()>::read_first_format(&mut reader, |_| Ok(()))?.write(&mut writer);
    Ok(Cow::Owned([&writer.finish(), reader.rest()].concat()))
}

fn apply(state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
    let state = state.map(current).transpose()?;
    State::open(state.as_deref())?.apply(operation, parse(&operation.body)?)
}

/// An object with one field.
struct Only {
    verb: String,
    operand: Value,
}

impl<'de> Deserialize<'de> for Only {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Only, D::Error> {
        struct Fields;

        impl<'de> Visitor<'de> for Fields {
            type Value = Only;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object with one field")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Only, A::Error> {
                let first = fields.next_entry()?;
                let (Some((verb, operand)), None) = (first, fields.next_key::<String>()?) else {
                    return Err(A::Error::custom("not one field"));
                };
                Ok(Only { verb, operand })
            }
        }

        deserializer.deserialize_map(Fields)
    }
}

fn parse(op: &[u8]) -> Result<Change<Addition>, Rejection> {
    let usage = || {
        Rejection::malformed(
            r#"an operation is {"add":"x"} or {"remove":"x"}, or with a list of texts, or {"clear":true}"#,
        )
    };
    // Not parsed as a map, which would silently keep only the last of duplicate verbs.
    let Ok(Only { verb, operand }) = serde_json::from_slice(op) else { return Err(usage()) };
    if verb == "clear" {
        return if operand == Value::Bool(true) { Ok(Change::Clear) } else { Err(usage()) };
    }
    let operands = match operand {
        Value::Array(operands) => operands,
        operand => vec![operand],
    };
    let mut elements = BTreeSet::new();
    for operand in operands {
        let Value::String(element) = operand else { return Err(usage()) };
        if element.len() > ELEMENT_BYTES_MAX {
            return Err(Rejection::too_large(format!("an element has at most {ELEMENT_BYTES_MAX} bytes")));
        }
        elements.insert(element);
    }
    match verb.as_str() {
        "add" => Ok(Change::Write(elements.into_iter().map(|element| (element, Addition)).collect())),
        "remove" => Ok(Change::Remove(elements)),
        _ => Err(usage()),
    }
}

impl ReplicatedType for OrSet {
    fn merge(_: &KeyInfo, states: &[Vec<u8>]) -> Result<Vec<u8>, Rejection> {
        let [first, second, rest @ ..] = states else {
            let only = states.first().map(|state| current(state)).transpose()?;
            return Ok(State::open(only.as_deref())?.into_bytes());
        };
        let join = |ours: &[u8], theirs: &[u8]| {
            State::open(Some(&current(ours)?))?.join(State::open(Some(&current(theirs)?))?)
        };
        rest.iter().try_fold(join(first, second)?, |joined, state| join(&joined, state))
    }

    fn fingerprint(_: &KeyInfo, state: &[u8]) -> Result<Option<Vec<u8>>, Rejection> {
        Ok(match current(state)? {
            Cow::Owned(converted) => Some(converted),
            Cow::Borrowed(_) => None,
        })
    }

    fn validate(_: &KeyInfo, state: &[u8]) -> Result<(), Rejection> {
        State::open(Some(&current(state)?))?.check(|_| Ok(()))
    }

    fn apply(_: &KeyInfo, state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
        apply(state, operation)
    }

    fn retire(_: &KeyInfo, state: &[u8], actors: &[u64]) -> Result<Vec<u8>, Rejection> {
        Ok(State::open(Some(&current(state)?))?.retire(actors))
    }

    fn query(_: &KeyInfo, state: &[u8], path: &[u8]) -> Result<Vec<u8>, Rejection> {
        let state = current(state)?;
        let state = State::open(Some(&state))?;
        let path = std::str::from_utf8(path).map_err(|_| Rejection::malformed("path is not UTF-8"))?;
        match (path, path.strip_prefix("has/")) {
            ("", _) => {
                let elements: Vec<&str> =
                    state.entries()?.iter().map(Entry::name).collect::<Result<_, _>>()?;
                Ok(Value::from(elements).to_string().into())
            }
            ("count", _) => Ok(state.count().to_string().into()),
            (_, Some(element)) => Ok(state.get(element)?.is_some().to_string().into()),
            _ => Err(Rejection::malformed("the paths of a set are the empty one, count, and has/ELEMENT")),
        }
    }

    fn generate(seed: &[u8]) -> Option<Vec<u8>> {
        let mut choices = Choices::new(seed);
        let mut state = State::open(None).ok()?.into_bytes();
        for counter in 1..=choices.below(40) {
            let actor = choices.below(3);
            let op = Self::generate_operation(&choices.next().to_le_bytes())?;
            state = apply(Some(&state), &operation(op, actor, counter)).ok()?;
        }
        Some(state)
    }

    fn generate_operation(seed: &[u8]) -> Option<Vec<u8>> {
        let mut choices = Choices::new(seed);
        let verb = choices.pick(&["add", "add", "remove"]);
        let element = choices.pick(&["milk", "tea", "eggs", "bread", ""]);
        Some(format!(r#"{{"{verb}":"{element}"}}"#).into())
    }
}

export_replicated_type!(OrSet);

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
