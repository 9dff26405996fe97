//! A JSON value that is parsed only as far as a patch reaches into it.
//!
//! Everything else stays text, so numbers keep their spelling and members their order. `serde_json::Value` keeps
//! neither, unless features are enabled that would change it for the whole program.

use super::{Budget, DEPTH_MAX, Error};
use bytes::Bytes;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// The approximate memory of a parsed element or member, and of the first node of an object's map.
const CHILD_BYTES: usize = 64;
const OBJECT_BYTES: usize = 1 << 10;

#[derive(Clone)]
pub(super) enum Json {
    /// Valid JSON, without surrounding whitespace.
    Text(Bytes),
    Array(Vec<Json>),
    Object(Object),
}

#[derive(Clone, Default)]
pub(super) struct Object {
    members: BTreeMap<String, Member>,
    next_position: usize,
}

#[derive(Clone)]
struct Member {
    position: usize,
    /// The name as it was written, with its quotes.
    spelling: Bytes,
    value: Json,
}

impl Json {
    pub(super) const NULL: Json = Json::Text(Bytes::from_static(b"null"));

    pub(super) fn parse(bytes: &Bytes) -> Result<Json, String> {
        let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
        serde_json::from_str::<IgnoredAny>(text).map_err(|error| error.to_string())?;
        Ok(Json::Text(bytes.slice_ref(bytes.trim_ascii())))
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Json::Text(text) if text == "null")
    }

    pub(super) fn as_string(&self) -> Option<String> {
        let Json::Text(text) = self else { return None };
        serde_json::from_slice(text).ok()
    }

    /// Parses one level of an array or object.
    pub(super) fn expand(&mut self, budget: &mut Budget) -> Result<&mut Json, Error> {
        match self {
            Json::Text(text) if text.starts_with(b"[") => {
                *self = Json::Array(children(text, budget)?.into_iter().map(Json::Text).collect());
            }
            Json::Text(text) if text.starts_with(b"{") => *self = Json::Object(Object::parse(text, budget)?),
            _ => {}
        }
        Ok(self)
    }

    /// Compares two values as RFC 6902 does, which ignores spelling and the order of members.
    pub(super) fn equals(
        &mut self,
        other: &mut Json,
        depth: usize,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        let pairs: Vec<_> = match (self.expand(budget)?, other.expand(budget)?) {
            (Json::Text(one), Json::Text(other)) => {
                budget.spend(one.len())?;
                return Ok(are_equal_scalars(one, other));
            }
            (Json::Array(one), Json::Array(other)) if one.len() == other.len() => {
                one.iter_mut().zip(other).collect()
            }
            (Json::Object(one), Json::Object(other)) if one.members.keys().eq(other.members.keys()) => {
                let members = one.members.values_mut().zip(other.members.values_mut());
                members.map(|(one, other)| (&mut one.value, &mut other.value)).collect()
            }
            _ => return Ok(false),
        };
        for (one, other) in pairs {
            if !one.equals(other, depth + 1, budget)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn to_bytes(&self) -> Bytes {
        let mut text = Vec::new();
        self.write(&mut text);
        text.into_boxed_slice().into()
    }

    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Json::Text(text) => out.extend_from_slice(text),
            Json::Array(elements) => {
                out.push(b'[');
                for (index, element) in elements.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    element.write(out);
                }
                out.push(b']');
            }
            Json::Object(object) => {
                let mut members: Vec<_> = object.members.values().collect();
                members.sort_unstable_by_key(|member| member.position);
                out.push(b'{');
                for (index, member) in members.iter().enumerate() {
                    if index > 0 {
                        out.push(b',');
                    }
                    out.extend_from_slice(&member.spelling);
                    out.push(b':');
                    member.value.write(out);
                }
                out.push(b'}');
            }
        }
    }
}

impl Object {
    fn parse(text: &Bytes, budget: &mut Budget) -> Result<Object, Error> {
        budget.spend(OBJECT_BYTES)?;
        let mut members = BTreeMap::new();
        let mut children = children(text, budget)?.into_iter();
        while let (Some(spelling), Some(value)) = (children.next(), children.next()) {
            let name: String = serde_json::from_slice(&spelling)
                .map_err(|_| Error::Malformed("the name of a member is not valid Unicode".into()))?;
            if members.contains_key(&name) {
                return Err(Error::Malformed(format!("an object has the member {name:?} twice")));
            }
            members.insert(name, Member { position: members.len(), spelling, value: Json::Text(value) });
        }
        Ok(Object { next_position: members.len(), members })
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Json> {
        Some(&mut self.members.get_mut(name)?.value)
    }

    /// Returns the value of a member. A missing one is appended as `null`.
    pub(super) fn get_or_append(&mut self, name: String) -> &mut Json {
        let member = self.members.entry(name).or_insert_with_key(|name| {
            self.next_position += 1;
            let spelling = serde_json::Value::from(name.as_str()).to_string().into();
            Member { position: self.next_position - 1, spelling, value: Json::NULL }
        });
        &mut member.value
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Json> {
        Some(self.members.remove(name)?.value)
    }

    /// Returns the members in the order in which they were written.
    pub(super) fn into_members(self) -> impl Iterator<Item = (String, Json)> {
        let mut members: Vec<_> = self.members.into_iter().collect();
        members.sort_unstable_by_key(|(_, member)| member.position);
        members.into_iter().map(|(name, member)| (name, member.value))
    }
}

/// Splits a valid array into its elements, or a valid object into alternating names and values.
fn children(text: &Bytes, budget: &mut Budget) -> Result<Vec<Bytes>, Error> {
    budget.spend(text.len())?;
    let mut children = Vec::new();
    let mut rest = &text[..text.len() - 1];
    // Each child follows one bracket, comma or colon.
    while let [_, after @ ..] = rest.trim_ascii_start() {
        let mut values = serde_json::Deserializer::from_slice(after).into_iter::<IgnoredAny>();
        let Some(value) = values.next() else { break };
        value.map_err(|error| Error::Malformed(error.to_string()))?;
        budget.spend(CHILD_BYTES)?;
        let child;
        (child, rest) = after.split_at(values.byte_offset());
        children.push(text.slice_ref(child.trim_ascii_start()));
    }
    Ok(children)
}

fn are_equal_scalars(one: &[u8], other: &[u8]) -> bool {
    if let (Ok(one), Ok(other)) =
        (serde_json::from_slice::<String>(one), serde_json::from_slice::<String>(other))
    {
        return one == other;
    }
    one == other || Decimal::parse(one).is_some_and(|one| Some(one) == Decimal::parse(other))
}

/// An exact number, in the one form that all its spellings share.
#[derive(Default, PartialEq)]
struct Decimal {
    is_negative: bool,
    /// Without leading and trailing zeros.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Returns `None` for another kind of scalar, and for an exponent beyond 64 bits.
    fn parse(scalar: &[u8]) -> Option<Decimal> {
        let unsigned = str::from_utf8(scalar).ok()?.trim_start_matches('-');
        if !unsigned.starts_with(|first: char| first.is_ascii_digit()) {
            return None;
        }
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        let digits = digits.trim_end_matches('0');
        if digits.is_empty() {
            return Some(Decimal::default());
        }
        Some(Decimal {
            is_negative: scalar.starts_with(b"-"),
            digits: digits.trim_start_matches('0').into(),
            exponent: exponent.parse::<i64>().ok()?.checked_add(whole.len() as i64 - digits.len() as i64)?,
        })
    }
}
