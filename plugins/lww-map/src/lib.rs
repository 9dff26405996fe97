//! A map of JSON values that resolves conflicts per field: the latest write of each field wins.
//!
//! *Operations* are JSON: `{"set":{"name":"Ada","age":36}}`, `{"remove":"age"}`, `{"remove":["name","age"]}`, `{"clear":true}`.
//! *Queries*: the empty path gives the map as JSON, any other path the value of the field of that name (`null` if there
//! is none). Numbers are kept as they are written; none is rounded.
//!
//! A write replaces the writes of the field that its client had seen or, without a context, those that its
//! replica holds. Among concurrent writes, reads return the one with the latest timestamp. A removal affects
//! only the writes that it has seen, so a concurrent write survives.
//!
//! *State*: a [`DotMap`] with the magic `MLM3`, which holds each field with its live writes: dot, timestamp, JSON
//! text. A map over 2 MiB rejects operations that make it larger. The states of release 0.1.0, `MLM1`, are
//! converted when they are read.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use merganser_causal::{Change, DotMap, Entry, History, Payload, Reader, Writer, Writes};
use merganser_plugin_sdk::testing::{Choices, operation};
use merganser_plugin_sdk::{KeyInfo, Operation, Rejection, ReplicatedType, Stamp, export_replicated_type};

mod json;

use json::{Json, canonical, write_text};

const FIRST_MAGIC: &[u8; 4] = b"MLM1";
const NAME_BYTES_MAX: usize = 256;
/// The latest valid timestamp, in the year 10889.
const MILLIS_MAX: u128 = 1 << 48;
/// Where the number of a write's predecessors is encoded, above its logical time and its rank.
const PREDECESSORS_SHIFT: u32 = u32::BITS + 2;

/// The plugin.
pub struct LwwMap;

/// One write of a field. The text is part of the order only so that any two states have a join.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Write<'a> {
    millis: u64,
    logical: u32,
    rank: Rank,
    /// JSON text.
    text: Cow<'a, str>,
    /// The dots of the writes that this one has outranked. They are encoded in one string with the text, so
    /// that skipping a write costs no more.
    predecessors: Vec<(u64, u64)>,
}

impl<'a> Write<'a> {
    fn new(millis: u64, logical: u32, text: Cow<'a, str>) -> Write<'a> {
        Write { millis, logical, rank: Rank::Current, text, predecessors: Vec::new() }
    }
}

/// What retries have done to a write. It is encoded above the 32 bits of the logical time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Current,
    Outranked,
    /// Outranked, and without its text.
    Emptied,
}

impl<'a> Payload<'a> for Write<'a> {
    const MAGIC: &'static [u8; 4] = b"MLM3";
    const TOO_LARGE: &'static str = "the map would be larger than 2 MiB: remove fields, set smaller values, or spread them over sort keys";

    fn read(reader: &mut Reader<'a>) -> Result<Write<'a>, Rejection> {
        let millis = reader.number(MILLIS_MAX)? as u64;
        let logical = reader.number64()?;
        let rank = match (logical % (1 << PREDECESSORS_SHIFT)) >> u32::BITS {
            0 => Rank::Current,
            1 => Rank::Outranked,
            2 => Rank::Emptied,
            _ => return Err(Rejection::malformed("number is out of range")),
        };
        let mut content = Reader::part(reader.bytes()?);
        let mut predecessors = Vec::new();
        for _ in 0..logical >> PREDECESSORS_SHIFT {
            predecessors.push((content.number64()?, content.number64()?));
        }
        let text =
            std::str::from_utf8(content.rest()).map_err(|_| Rejection::malformed("text is not UTF-8"))?;
        Ok(Write { millis, logical: logical as u32, rank, text: text.into(), predecessors })
    }

    #[inline(always)]
    fn skip(reader: &mut Reader<'a>) -> Result<(), Rejection> {
        reader.skip_number()?;
        reader.skip_number()?;
        reader.bytes().map(drop)
    }

    fn write(&self, writer: &mut Writer) {
        writer.number64(self.millis);
        let count = (self.predecessors.len() as u64) << PREDECESSORS_SHIFT;
        writer.number64(count | (self.rank as u64) << u32::BITS | u64::from(self.logical));
        if self.predecessors.is_empty() {
            return writer.bytes(self.text.as_bytes());
        }
        let mut dots = Writer::part(0);
        for &(actor, counter) in &self.predecessors {
            dots.number64(actor);
            dots.number64(counter);
        }
        writer.bytes(&[&dots.finish(), self.text.as_bytes()].concat());
    }

    fn size(&self) -> usize {
        self.text.len()
    }

    fn outrank(&mut self, earlier: &mut Self, has_room: bool) {
        let next = match earlier.logical.checked_add(1) {
            Some(logical) => (earlier.millis, logical),
            None => ((earlier.millis + 1).min(MILLIS_MAX as u64), 0),
        };
        (self.millis, self.logical) = next.max((self.millis, self.logical));
        earlier.rank = earlier.rank.max(Rank::Outranked);
        if !has_room {
            (earlier.rank, earlier.text) = (Rank::Emptied, "".into());
        }
    }

    fn is_outranked(&self) -> bool {
        self.rank != Rank::Current
    }

    fn set_predecessors(&mut self, dots: Vec<(u64, u64)>) {
        self.predecessors = dots;
    }

    fn predecessors(&self) -> &[(u64, u64)] {
        &self.predecessors
    }
}

type State<'a> = DotMap<'a, Write<'a>>;

/// Returns a state in the current format.
///
/// In the first format a field has one write, with a logical time, and a removed field has an empty text. Such
/// a time becomes a timestamp in 1970, so those writes keep their order and precede all new ones.
fn current(state: &[u8]) -> Result<Cow<'_, [u8]>, Rejection> {
    if !state.starts_with(FIRST_MAGIC) {
        return Ok(Cow::Borrowed(state));
    }
    let mut reader = Reader::new(state, FIRST_MAGIC)?;
    let history = History::read_first_format(&mut reader, |_| Ok(()))?;
    let (mut fields, mut last_name) = (BTreeMap::new(), None);
    for _ in 0..reader.count()? {
        let name = reader.text()?;
        if last_name.replace(name) >= Some(name) {
            return Err(Rejection::malformed("fields are not in order"));
        }
        let millis = reader.number(MILLIS_MAX)? as u64;
        let (dot, text) = ((reader.number64()?, reader.number64()?), reader.text()?);
        if !text.is_empty() {
            fields.insert(name, Writes::from([(dot, Write::new(millis, 0, text.into()))]));
        }
    }
    reader.finish()?;
    Ok(Cow::Owned(State::encode(&history, &fields)))
}

fn apply(state: Option<&[u8]>, operation: &Operation) -> Result<Vec<u8>, Rejection> {
    let state = state.map(current).transpose()?;
    State::open(state.as_deref())?.apply(operation, parse(&operation.body, operation.at)?)
}

fn check_text(write: &Write<'_>) -> Result<(), Rejection> {
    let is_valid = if write.rank == Rank::Emptied {
        write.text.is_empty()
    } else {
        canonical(&write.text)? == write.text
    };
    if !is_valid {
        return Err(Rejection::malformed("a field is not JSON in its one form"));
    }
    Ok(())
}

/// Returns the text of the field's latest write that has one.
fn latest<'a>(field: &Entry<'a, Write<'a>>) -> Result<Option<Cow<'a, str>>, Rejection> {
    let writes = field.writes()?.into_iter().filter(|(_, write)| write.rank != Rank::Emptied);
    Ok(writes.max_by_key(|(dot, write)| (write.millis, write.logical, *dot)).map(|(_, write)| write.text))
}

fn parse<'a>(op: &[u8], at: Stamp) -> Result<Change<Write<'a>>, Rejection> {
    let usage = r#"an operation is {"set":{"field":value}}, {"remove":"field"} or {"clear":true}"#;
    let explained = |rejection: Rejection| Rejection::malformed(format!("{usage}: {}", rejection.message));
    let text = std::str::from_utf8(op).map_err(|_| Rejection::malformed("an operation is UTF-8"))?;
    let mut json = Json::new(text);
    let change = verb(&mut json, at).map_err(explained)?;
    let names: Vec<&String> = match &change {
        Change::Write(fields) => fields.keys().collect(),
        Change::Remove(names) => names.iter().collect(),
        Change::Clear => Vec::new(),
    };
    if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
        return Err(Rejection::too_large(format!("the name of a field has at most {NAME_BYTES_MAX} bytes")));
    }
    Ok(change)
}

/// Parses an operation, which is an object with one field.
fn verb<'a>(json: &mut Json<'_>, at: Stamp) -> Result<Change<Write<'a>>, Rejection> {
    if !json.takes(b'{') {
        return Err(json.unexpected());
    }
    let verb = json.string()?;
    if !json.takes(b':') {
        return Err(json.unexpected());
    }
    let change = match verb.as_str() {
        "set" => {
            let (millis, logical) = (at.millis.min(MILLIS_MAX as u64), at.logical);
            let write = |(name, text)| (name, Write::new(millis, logical, Cow::Owned(text)));
            Change::Write(json.fields(0)?.into_iter().map(write).collect())
        }
        "remove" if json.takes(b'[') => {
            let mut names = BTreeSet::new();
            while !json.takes(b']') {
                if !names.is_empty() {
                    json.comma()?;
                }
                names.insert(json.string()?);
            }
            Change::Remove(names)
        }
        "remove" => Change::Remove(BTreeSet::from([json.string()?])),
        "clear" => {
            let mut operand = String::new();
            json.value(&mut operand, 0)?;
            match operand == "true" {
                true => Change::Clear,
                false => return Err(Rejection::malformed("clear takes true")),
            }
        }
        _ => return Err(Rejection::malformed("unknown verb")),
    };
    if json.peek() == Some(b',') {
        return Err(Rejection::malformed("one verb at a time"));
    }
    if !json.takes(b'}') {
        return Err(json.unexpected());
    }
    json.end()?;
    Ok(change)
}

impl ReplicatedType for LwwMap {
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
        State::open(Some(&current(state)?))?.check(check_text)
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
        if !path.is_empty() {
            let text = state.get(path)?.as_ref().map(latest).transpose()?.flatten();
            return Ok(text.as_deref().unwrap_or("null").into());
        }
        let mut whole = String::from("{");
        for field in state.entries()? {
            let Some(text) = latest(&field)? else { continue };
            whole.push_str(if whole.len() > 1 { "," } else { "" });
            write_text(&mut whole, field.name()?);
            whole.push(':');
            whole.push_str(&text);
        }
        whole.push('}');
        Ok(whole.into())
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
        let name = *choices.pick(&["name", "age", "city", ""]);
        let number = choices.below(100);
        let value = *choices.pick(&["null", "true", r#""Ada""#, "[1,2.5]", r#"{"a":{"b":-0.0}}"#]);
        Some(match choices.below(8) {
            0 => br#"{"clear":true}"#.into(),
            1 | 2 => format!(r#"{{"remove":"{name}"}}"#).into(),
            3 | 4 => format!(r#"{{"set":{{"{name}":{number}}}}}"#).into(),
            _ => format!(r#"{{"set":{{"{name}":{value},"other":{number}}}}}"#).into(),
        })
    }
}

export_replicated_type!(LwwMap);

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
