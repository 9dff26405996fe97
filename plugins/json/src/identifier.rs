//! Knows the names under which objects usually carry an id.

use std::collections::BTreeMap;

use crate::document::{Kind, Value};

/// In the order of preference.
const IDS: [&str; 4] = ["id", "uuid", "guid", "ulid"];
/// These often name an owner or a target instead of the object itself.
const DOUBTFUL_IDS: [&str; 4] = ["uid", "objectid", "object_id", "identifier"];
/// These may identify an object that has no id.
const SUBSTITUTES: [&str; 5] = ["key", "pk", "oid", "rowid", "userid"];

/// Returns the place of a member's name among these. Case and a leading `_`, `$` or `@` do not matter.
fn rank(name: &[u8], names: &[&str]) -> Option<usize> {
    let ([b'_' | b'$' | b'@', word @ ..] | word) = name;
    names.iter().position(|known| word.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns the member that holds an object's id, with the number 0, or else its key with 1, or else its name with 2.
pub fn label(object: Value<'_>) -> Option<(usize, Value<'_>)> {
    if object.kind() != Kind::Object {
        return None;
    }
    let mut best = None::<(usize, Value<'_>)>;
    // An unsaved record has null, or the zero value of a typed language. A boolean identifies nothing either.
    for member in object.children().filter(|member| member.kind() != Kind::Literal) {
        let name = member.name();
        let rank = match *name {
            [b'i', b'd'] => return Some((0, member)),
            [b'k', b'e', b'y'] => Some(IDS.len()),
            [b'n', b'a', b'm', b'e'] => Some(IDS.len() + 1),
            _ if matches!(member.text(), b"0" | b"\"\"") => None,
            _ => rank(&name, &IDS).or_else(|| rank(&name, &["key"]).and(Some(IDS.len()))),
        };
        // The name breaks a tie, because the order of members must not matter.
        if let Some(rank) = rank
            && best.is_none_or(|(best_rank, best)| (rank, best.name()) < (best_rank, name))
        {
            best = Some((rank, member));
        }
    }
    best.map(|(rank, member)| (rank.saturating_sub(IDS.len() - 1), member))
}

fn id(object: Value<'_>) -> Option<Value<'_>> {
    label(object).and_then(|(rank, member)| (rank == 0).then_some(member))
}

/// Returns what an id like `{"$oid":"65a1"}` wraps, and any other id as it is.
pub fn unwrapped(id: Value<'_>) -> Value<'_> {
    let mut inside = id.descendants();
    if id.kind() == Kind::Object && inside.len() == 1 { inside.next().unwrap_or(id) } else { id }
}

/// Returns an object's id, or else the given member, if it is or wraps a string or a number.
pub fn scalar<'a>(object: Value<'a>, field: Option<&str>) -> Option<Value<'a>> {
    let id = field.map_or_else(|| id(object), |field| object.member(field));
    id.filter(|&id| matches!(unwrapped(id).kind(), Kind::String | Kind::Number))
}

/// Returns the members that may identify an object, although it was matched by another. Without an id, that
/// includes those like `userId` and `user_id`, which may as well refer to something else.
pub fn candidates(object: Value<'_>) -> impl Iterator<Item = Value<'_>> {
    let has_id = id(object).is_some();
    let may_be_id = |name: &[u8]| rank(name, &IDS).or_else(|| rank(name, &DOUBTFUL_IDS)).is_some();
    let may_substitute = move |name: &[u8]| {
        let starts_word = |at: usize| name[at].is_ascii_uppercase() || !name[at - 1].is_ascii_alphabetic();
        rank(name, &SUBSTITUTES).is_some()
            || (1..name.len()).any(|at| starts_word(at) && may_be_id(&name[at..]))
    };
    object.children().filter(move |member| {
        let name = member.name();
        member.kind() != Kind::Literal && (may_be_id(&name) || (!has_id && may_substitute(&name)))
    })
}

/// Returns whether two objects differ in a member that may identify them.
pub fn differ(one: Value<'_>, other: Value<'_>) -> bool {
    let others: BTreeMap<_, _> = candidates(other).map(|member| (member.name(), member)).collect();
    candidates(one)
        .any(|member| others.get(&member.name()).is_some_and(|it| it.meaning() != member.meaning()))
}
