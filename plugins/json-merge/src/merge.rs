//! Merges three versions of a value, with absence as a value of its own.
//!
//! If the sides agree, or only one changed the value, the result is that side's. If both changed it and both are
//! objects or arrays, their items are merged in the same way. Otherwise the path's rule decides.

use std::borrow::Cow;
use std::cmp::Ordering;

use merganser_plugin_sdk::Report;

use crate::document::{Kind, Value, same_bytes};
use crate::items::{Identity, align};
use crate::rules::{Arrays, Edits, Removals, Scope};
use crate::sequence::{self, Work};

/// The host keeps no more paths of a list, and no more bytes of a path.
const PATHS_MAX: usize = 64;
const PATH_BYTES_MAX: usize = 256;

/// A value in the base and in both siblings.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a> {
    pub(crate) base: Option<Value<'a>>,
    pub(crate) earlier: Option<Value<'a>>,
    pub(crate) later: Option<Value<'a>>,
}

/// The items of an object or an array, matched across its versions.
pub(crate) struct Aligned<'a> {
    /// In the order of the result. Items that both sides removed come last.
    pub(crate) rows: Vec<Versions<'a>>,
    pub(crate) order: Order,
    /// The sides added different elements with the same `key` or `name`, which all stay.
    pub(crate) has_namesakes: bool,
}

/// How the moves that the two sides made in an array relate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Independent,
    Coinciding,
    /// The result has the later side's order.
    Competing,
}

/// A step from a container to one of its items.
pub(crate) enum Segment<'a> {
    Name(Cow<'a, [u8]>),
    /// The position in the result.
    Index(usize),
}

/// What became of two changes to one value.
#[derive(Clone, Copy)]
enum Overlap {
    Discarded,
    Coincided,
}

/// How a value is merged.
enum Plan<'a> {
    Whole(Option<Value<'a>>),
    Items(Vec<Versions<'a>>),
}

/// One merge of a document. An error is the reason why it is left to the client.
pub(crate) struct Merger<'a> {
    pub(crate) out: Vec<u8>,
    pub(crate) report: &'a mut Report,
    pub(crate) work: Work,
    /// The base is unknown, so either of two differing values may be the outdated one.
    pub(crate) is_lost: bool,
    /// The path of the value that is being merged.
    pub(crate) path: Vec<Segment<'a>>,
}

impl<'a> Merger<'a> {
    /// Writes the merged value, after its name if it is a member. Returns false if the result is absent.
    pub(crate) fn write(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<bool, String> {
        let rows = match self.plan(versions, scope)? {
            Plan::Whole(value) => return Ok(self.write_whole(value)),
            Plan::Items(rows) => rows,
        };
        let is_object = versions.later.map(Value::kind) == Some(Kind::Object);
        if let Some(later) = versions.later {
            later.write_name(&mut self.out);
        }
        self.out.push(if is_object { b'{' } else { b'[' });
        let mut written = 0;
        for row in rows {
            // For most items, the bytes alone show that at most one side changed them.
            let is_present = if !self.is_lost && same_text(row.earlier, row.base) {
                self.write_whole(row.later)
            } else if !self.is_lost && same_text(row.later, row.base) {
                self.write_whole(row.earlier)
            } else {
                let name = row.later.or(row.earlier).or(row.base).filter(|_| is_object).map(Value::name);
                let scope = scope.below(name.as_deref());
                self.path.push(name.map_or(Segment::Index(written), Segment::Name));
                let is_present = self.write(row, &scope)?;
                self.path.pop();
                is_present
            };
            if is_present {
                self.out.push(b',');
                written += 1;
            }
        }
        self.out.pop_if(|last| *last == b',');
        self.out.push(if is_object { b'}' } else { b']' });
        Ok(true)
    }

    fn write_whole(&mut self, value: Option<Value<'_>>) -> bool {
        value.inspect(|value| value.write(&mut self.out)).is_some()
    }

    /// Not inlined, so that the recursion above takes little stack.
    #[inline(never)]
    fn plan(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Plan<'a>, String> {
        let aligned = match self.align(versions, scope) {
            Ok(Some(aligned)) => aligned,
            Ok(None) => match self.agreed(versions) {
                Some(value) => return Ok(Plan::Whole(value)),
                None => return self.choose(versions, scope).map(Plan::Whole),
            },
            Err(reason) => {
                return self.agreed(versions).map(Plan::Whole).ok_or_else(|| self.conflict(&reason));
            }
        };
        match (aligned.order, scope.edits) {
            (Order::Competing, Edits::Unresolved) => {
                return Err(self.conflict("both sides reordered the array"));
            }
            (Order::Competing, _) => self.note(Overlap::Discarded, versions.later),
            (Order::Coinciding, _) => self.note(Overlap::Coincided, versions.later),
            (Order::Independent, _) => {}
        }
        if aligned.has_namesakes {
            self.note(Overlap::Coincided, versions.later);
        }
        Ok(Plan::Items(aligned.rows))
    }

    /// Matches the items of two containers. Returns `None` for values that are merged as a whole.
    fn align(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Option<Aligned<'a>>, String> {
        match (versions.earlier.map(Value::kind), versions.later.map(Value::kind)) {
            _ if same_text(versions.earlier, versions.later) => Ok(None),
            (Some(Kind::Object), Some(Kind::Object)) => Ok(align(versions, Identity::Name)),
            (Some(Kind::Array), Some(Kind::Array)) => match scope.arrays {
                Arrays::Set => Ok(align(versions, Identity::Element)),
                Arrays::ByKey(field) => match align(versions, Identity::Field(field)) {
                    None => {
                        Err(format!("the rule by-key:{field} needs a different \"{field}\" in every element"))
                    }
                    aligned => Ok(aligned),
                },
                Arrays::Value => Ok(None),
                // Without the base, an edited element would appear in both of its versions.
                _ if self.is_lost => Ok(None),
                Arrays::Inferred if sequence::is_tuple(versions) => Ok(None),
                Arrays::Inferred | Arrays::Sequence => match sequence::align(versions, &mut self.work) {
                    Ok(aligned) => Ok(Some(aligned)),
                    Err(_) => Err("the versions of the array are too long and too different to match their \
                                   elements; elements with a unique \"id\" need less work"
                        .into()),
                },
            },
            _ => Ok(None),
        }
    }

    /// Returns the result if the sides agree, or only one changed the value.
    fn agreed(&mut self, Versions { base, earlier, later }: Versions<'a>) -> Option<Option<Value<'a>>> {
        let [old, first, second] = [base, earlier, later].map(|value| value.map(Value::meaning));
        if first == second {
            if first != old {
                self.note(Overlap::Coincided, later);
            }
            return Some(later);
        }
        if first != old && second != old {
            return None;
        }
        let changed = if first == old { later } else { earlier };
        if self.is_lost {
            // The side that lacks the value may have removed it.
            self.note(Overlap::Discarded, changed);
        }
        Some(changed)
    }

    /// Chooses between two different changes by the path's rules.
    fn choose(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Option<Value<'a>>, String> {
        if self.is_lost {
            return Err(self.conflict("the values differ, and the common ancestor is lost"));
        }
        let Versions { earlier, later, .. } = versions;
        let chosen = match earlier.zip(later) {
            None => match scope.removals {
                Removals::Lose => earlier.or(later),
                Removals::Win => None,
                Removals::Unresolved => {
                    return Err(self.conflict("one side changed the value, and the other removed it"));
                }
            },
            Some((one, other)) => match scope.edits {
                Edits::Max if compare(one, other) == Some(Ordering::Greater) => earlier,
                Edits::Min if compare(one, other) == Some(Ordering::Less) => earlier,
                Edits::Max | Edits::Min | Edits::Latest => later,
                Edits::Unresolved => return Err(self.conflict("both sides changed the value")),
            },
        };
        self.note(Overlap::Discarded, chosen);
        Ok(chosen)
    }

    /// Reports the current path. An element that is not in the result has no index, so its array is named.
    fn note(&mut self, overlap: Overlap, result: Option<Value<'_>>) {
        let paths = match overlap {
            Overlap::Discarded => &mut self.report.discarded,
            Overlap::Coincided => &mut self.report.coincided,
        };
        if paths.len() == PATHS_MAX {
            return;
        }
        let path = match &self.path[..] {
            [array @ .., Segment::Index(_)] if result.is_none() => pointer(array),
            path => pointer(path),
        };
        if !paths.iter().rev().any(|known| same_bytes(known.as_bytes(), path.as_bytes())) {
            paths.push(path);
        }
    }

    fn conflict(&self, reason: &str) -> String {
        format!("conflict at \"{}\": {reason}", pointer(&self.path))
    }
}

/// Returns the JSON Pointer of a path. If that is too long, it points to a value further up.
fn pointer(path: &[Segment<'_>]) -> String {
    let mut pointer = String::new();
    for segment in path {
        let segment = match segment {
            Segment::Name(name) if name.len() >= PATH_BYTES_MAX => break,
            Segment::Name(name) => String::from_utf8_lossy(name).replace('~', "~0").replace('/', "~1"),
            Segment::Index(index) => index.to_string(),
        };
        if pointer.len() + segment.len() >= PATH_BYTES_MAX {
            break;
        }
        pointer.push('/');
        pointer.push_str(&segment);
    }
    pointer
}

fn same_text(one: Option<Value<'_>>, other: Option<Value<'_>>) -> bool {
    same_bytes(one.map_or(b"", Value::text), other.map_or(b"", Value::text))
}

/// Compares two numbers, or two strings by their code points. Other values have no order.
fn compare(one: Value<'_>, other: Value<'_>) -> Option<Ordering> {
    match one.kind() {
        Kind::String => Some(one.string()?.cmp(&other.string()?)),
        _ => Some(one.number()?.compare(&other.number()?)),
    }
}
