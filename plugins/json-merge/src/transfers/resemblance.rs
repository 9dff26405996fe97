//! Judges whether an object that left one array is the one that arrived in another with the same id. It need not
//! be: a client may have removed user 7 and added post 7.

use std::borrow::Cow;

use merganser_json::{Kind, Value, identifier};

use super::index::{Entry, Index};

/// An id of this length, such as a UUID, is not given to two objects by chance.
const GLOBAL_ID_BYTES: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resemblance {
    Same,
    Guessed,
    Different,
}

pub(super) fn judge(old: &Entry<'_>, new: &Entry<'_>, index: &Index<'_>) -> Resemblance {
    let id = id_text(old);
    if id.len() >= GLOBAL_ID_BYTES || old.value.meaning() == new.value.meaning() {
        return Resemblance::Same;
    }
    if index.has_local_ids(old.array) || index.has_local_ids(new.array) {
        return Resemblance::Different;
    }
    match (have_same_shape(old, new), common_members(old, new).iter().any(is_kept)) {
        (true, true) => Resemblance::Same,
        (false, false) => Resemblance::Different,
        (false, true) => Resemblance::Guessed,
        // Only numbers are commonly counted anew in each array.
        (true, false) if id.iter().all(u8::is_ascii_digit) => Resemblance::Guessed,
        (true, false) => Resemblance::Same,
    }
}

/// Judges two objects that the sides added with one id. Uniting them removes one, so it takes more evidence.
pub(super) fn judge_added(one: &Entry<'_>, other: &Entry<'_>, index: &Index<'_>) -> Resemblance {
    let (id, common) = (id_text(one), common_members(one, other));
    let is_serial = id.len() < GLOBAL_ID_BYTES && id.last().is_some_and(u8::is_ascii_digit);
    let (is_alike, shares_value) = (have_same_shape(one, other), common.iter().any(is_kept));
    let has_local_ids = index.has_local_ids(one.array) && index.has_local_ids(other.array);
    if has_local_ids || (is_serial && !is_alike && !shares_value) {
        return Resemblance::Different;
    }
    // One user may be assigned to two cards, and two new cards may come from one template.
    let is_reference = |entry: &Entry<'_>| is_bare(entry) || index.shares_ids(entry);
    if !is_alike || is_reference(one) || is_reference(other) || (one.has_new_owner && other.has_new_owner) {
        return Resemblance::Guessed;
    }
    // Two new objects that got the next number often share a value too, such as their status.
    let differs = |[a, b]: &[Value<'_>; 2]| {
        a.kind() != Kind::Literal && b.kind() != Kind::Literal && a.meaning() != b.meaning()
    };
    if is_serial && (!shares_value || common.iter().any(differs)) {
        return Resemblance::Guessed;
    }
    Resemblance::Same
}

/// Returns whether two objects of one version have their id for a reason, unlike column 1 and card 1.
pub(super) fn may_be_reference(one: &Entry<'_>, other: &Entry<'_>) -> bool {
    let is_kept_scalar =
        |pair: &[Value<'_>; 2]| !pair[0].is_container() && !pair[1].is_container() && is_kept(pair);
    !id_text(one).iter().all(u8::is_ascii_digit) || common_members(one, other).iter().any(is_kept_scalar)
}

fn id_text<'a>(entry: &Entry<'a>) -> Cow<'a, [u8]> {
    let id = identifier::unwrapped(entry.id);
    id.string().unwrap_or(id.text().into())
}

fn is_bare(entry: &Entry<'_>) -> bool {
    entry.value.children().count() == 1
}

fn is_kept([one, other]: &[Value<'_>; 2]) -> bool {
    !is_default(*one) && one.meaning() == other.meaning()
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
