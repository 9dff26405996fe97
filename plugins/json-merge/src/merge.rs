//! Merges three versions of a value, with absence as a value of its own.
//!
//! If the sides agree, or only one changed the value, the result is that side's. If both changed it and both are
//! objects, or arrays with a rule, their items are merged in the same way. Otherwise the path's rule decides.

use std::cmp::Ordering;
use std::fmt;

use crate::document::{Kind, Value, same_bytes};
use crate::items::{Identity, align};
use crate::rules::{Arrays, Edits, Removals, Scope};

/// A value in the base and in both siblings.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a> {
    pub(crate) base: Option<Value<'a>>,
    pub(crate) earlier: Option<Value<'a>>,
    pub(crate) later: Option<Value<'a>>,
}

/// Changes that the rules leave to the client.
pub(crate) struct Conflict {
    reason: String,
    /// The segments of the value's path, last first.
    path: Vec<String>,
}

impl Conflict {
    fn new(reason: impl Into<String>) -> Box<Conflict> {
        Box::new(Conflict { reason: reason.into(), path: Vec::new() })
    }

    #[cold]
    fn below(mut self: Box<Self>, name: Option<&[u8]>) -> Box<Conflict> {
        self.path.push(String::from_utf8_lossy(name.unwrap_or(b"*")).replace('~', "~0").replace('/', "~1"));
        self
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: String = self.path.iter().rev().flat_map(|segment| ["/", segment]).collect();
        write!(f, "conflict at \"{path}\": {}", self.reason)
    }
}

/// Writes the merged value, after its name if it is a member. Returns false if the result is absent.
pub(crate) fn write(
    versions: Versions<'_>,
    scope: &Scope<'_>,
    out: &mut Vec<u8>,
) -> Result<bool, Box<Conflict>> {
    let kinds = (versions.earlier.map(Value::kind), versions.later.map(Value::kind));
    let (identity, [open, close]) = match (kinds, scope.arrays) {
        ((Some(Kind::Object), Some(Kind::Object)), _) => (Identity::Name, b"{}"),
        ((Some(Kind::Array), Some(Kind::Array)), Arrays::Set) => (Identity::Element, b"[]"),
        ((Some(Kind::Array), Some(Kind::Array)), Arrays::ByKey(field)) => (Identity::Field(field), b"[]"),
        _ => return Ok(write_whole(choose(versions, scope)?, out)),
    };
    let Some(rows) = align(versions, identity) else {
        return Ok(write_whole(choose(versions, scope)?, out));
    };
    versions.later.inspect(|later| later.write_name(out));
    out.push(*open);
    for row in rows {
        let is_present = match one_sided(row) {
            Some(value) => write_whole(value, out),
            None => {
                let member = row.later.or(row.earlier).filter(|_| matches!(identity, Identity::Name));
                let name = member.map(Value::name);
                write(row, &scope.below(name.as_deref()), out)
                    .map_err(|error| error.below(name.as_deref()))?
            }
        };
        if is_present {
            out.push(b',');
        }
    }
    out.pop_if(|last| *last == b',');
    out.push(*close);
    Ok(true)
}

fn write_whole(value: Option<Value<'_>>, out: &mut Vec<u8>) -> bool {
    value.inspect(|value| value.write(out)).is_some()
}

/// Returns the result if the bytes alone show that there is no conflict, as they do for most values.
fn one_sided(Versions { base, earlier, later }: Versions<'_>) -> Option<Option<Value<'_>>> {
    let same = |one: Option<Value<'_>>, other: Option<Value<'_>>| {
        same_bytes(one.map_or(b"", Value::text), other.map_or(b"", Value::text))
    };
    if same(earlier, base) || same(earlier, later) {
        Some(later)
    } else {
        same(later, base).then_some(earlier)
    }
}

/// Chooses one side's value as a whole. Not inlined, so that the recursion above takes little stack.
#[inline(never)]
fn choose<'a>(versions: Versions<'a>, scope: &Scope<'_>) -> Result<Option<Value<'a>>, Box<Conflict>> {
    let Versions { base, earlier, later } = versions;
    let [old, first, second] = [base, earlier, later].map(|value| value.map(Value::meaning));
    if first == old || first == second {
        return Ok(later);
    }
    if second == old {
        return Ok(earlier);
    }
    let Some((one, other)) = earlier.zip(later) else {
        return match scope.removals {
            Removals::Lose => Ok(earlier.or(later)),
            Removals::Win => Ok(None),
            Removals::Unresolved => {
                Err(Conflict::new("one side changed the value, and the other removed it"))
            }
        };
    };
    if let (Arrays::ByKey(field), Kind::Array, Kind::Array) = (scope.arrays, one.kind(), other.kind()) {
        let reason = format!("the rule by-key:{field} needs a different \"{field}\" in every element");
        return Err(Conflict::new(reason));
    }
    match scope.edits {
        Edits::Max if compare(one, other) == Some(Ordering::Greater) => Ok(earlier),
        Edits::Min if compare(one, other) == Some(Ordering::Less) => Ok(earlier),
        Edits::Max | Edits::Min | Edits::Latest => Ok(later),
        Edits::Unresolved => Err(Conflict::new("both sides changed the value")),
    }
}

/// Compares two numbers, or two strings by their code points. Other values have no order.
fn compare(one: Value<'_>, other: Value<'_>) -> Option<Ordering> {
    match one.kind() {
        Kind::String => Some(one.string()?.cmp(&other.string()?)),
        _ => Some(one.number()?.compare(&other.number()?)),
    }
}
