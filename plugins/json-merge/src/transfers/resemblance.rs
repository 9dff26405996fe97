//! Judges whether an object that left one array is the one that arrived in another with the same id. It need not
//! be: a client may have removed user 7 and added post 7.

use super::index::{Entry, Index};
use crate::document::{Kind, Value};

/// An id of this length, such as a UUID, is not given to two objects by chance.
const GLOBAL_ID_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resemblance {
    Same,
    Guessed,
    Different,
}

pub(super) fn judge(old: &Entry<'_>, new: &Entry<'_>, index: &Index<'_>) -> Resemblance {
    let id = old.id.string().unwrap_or(old.id.text().into());
    if id.len() >= GLOBAL_ID_BYTES || old.value.meaning() == new.value.meaning() {
        return Resemblance::Same;
    }
    if index.has_local_ids(old.array) || index.has_local_ids(new.array) {
        return Resemblance::Different;
    }
    let is_kept = |[one, other]: &[Value<'_>; 2]| !is_default(*one) && one.meaning() == other.meaning();
    match (have_same_shape(old, new), common_members(old, new).iter().any(is_kept)) {
        (true, true) => Resemblance::Same,
        (false, false) => Resemblance::Different,
        // Only numbers are commonly counted anew in each array.
        _ if id.iter().all(u8::is_ascii_digit) => Resemblance::Guessed,
        _ => Resemblance::Same,
    }
}

/// Returns whether two thirds of the smaller object's names, apart from the id, are in the other one too.
pub(super) fn have_same_shape(one: &Entry<'_>, other: &Entry<'_>) -> bool {
    let names = one.value.children().count().min(other.value.children().count()) - 1;
    3 * common_members(one, other).len() >= 2 * names
}

/// Returns the members with equal names, apart from the id.
fn common_members<'a>(one: &Entry<'a>, other: &Entry<'a>) -> Vec<[Value<'a>; 2]> {
    let others = other.value.sorted_members();
    let mut common = Vec::new();
    for member in one.value.children().filter(|member| member.serial() != one.id.serial()) {
        let name = member.name();
        if let Ok(at) = others.binary_search_by(|(other, _)| other.cmp(&name)) {
            common.push([member, others[at].1]);
        }
    }
    common
}

/// Returns whether unrelated objects often share this value.
fn is_default(value: Value<'_>) -> bool {
    value.kind() == Kind::Literal || matches!(value.text(), b"0" | b"1" | b"\"\"" | b"[]" | b"{}")
}
