//! What an object shows of its identity.

use merganser_json::{Kind, Value, identifier};
use std::cell::LazyCell;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Returns a value's place in the tables of its document.
pub(super) fn index(value: Value<'_>) -> usize {
    value.serial() as usize
}

/// Returns whether a value holds only zeros, like a field that was never set.
pub(super) fn is_blank(value: Value<'_>) -> bool {
    match value.kind() {
        Kind::Object => value.children().all(is_blank),
        Kind::Array => is_empty(value),
        _ => matches!(value.text(), b"null" | b"false" | b"0" | b"\"\"" | b"\"0001-01-01T00:00:00Z\""),
    }
}

/// Returns whether a value is null, or an object or array with nothing in it.
pub(super) fn is_empty(value: Value<'_>) -> bool {
    value.text() == b"null" || (value.is_container() && value.children().next().is_none())
}

/// Returns a name as those decoders compare it that ignore case.
pub(super) fn folded(name: &[u8]) -> String {
    String::from_utf8_lossy(name).to_lowercase()
}

/// Returns the member that holds an object's id. Objects with different ids are never the same.
pub(super) fn id(object: Value<'_>) -> Option<Value<'_>> {
    identifier::scalar(object, None).filter(|&id| !is_blank(id))
}

/// Returns the text of an object's id, or else of its `key` or `name`. Those may change, and may repeat.
pub(super) fn label(object: Value<'_>) -> Option<&[u8]> {
    let named = |name: &[u8]| {
        let mut members =
            object.children().filter(|member| matches!(member.kind(), Kind::String | Kind::Number));
        members.find(|&member| member.name().eq_ignore_ascii_case(name) && !is_blank(member))
    };
    (object.kind() == Kind::Object)
        .then(|| id(object).or_else(|| named(b"key")).or_else(|| named(b"name")))?
        .map(Value::text)
}

/// Returns whether the ids allow that one value has become the other. An object that had no id may have got one.
pub(super) fn may_become(before: Value<'_>, after: Value<'_>) -> bool {
    id(before).is_none_or(|old| id(after).is_some_and(|new| old.text() == new.text()))
}

/// Returns whether an object has lost its label, if it had one, and most of several values. In an array, only its
/// position then says that it is the same object.
pub(super) fn keeps_little(before: Value<'_>, after: Value<'_>) -> bool {
    if label(before).is_some_and(|it| label(after) == Some(it)) {
        return false;
    }
    let (mut kept, mut lost) = (0, 0);
    for (old, new) in namesakes(before, after).filter(|&(old, _)| !is_blank(old)) {
        match new {
            Some(new) if new.text() == old.text() => kept += 1,
            // It may have been edited inside.
            Some(_) if old.is_container() => {}
            _ => lost += 1,
        }
    }
    lost > kept.max(1)
}

/// Returns each member of `one`, with the member of `other` that has its name.
pub(super) fn namesakes<'a, 'b>(
    one: Value<'a>,
    other: Value<'b>,
) -> impl Iterator<Item = (Value<'a>, Option<Value<'b>>)> {
    let (mut in_order, sorted) = (other.children().peekable(), LazyCell::new(move || other.sorted_members()));
    one.children().map(move |member| {
        let name = member.name();
        let search = || sorted.binary_search_by(|(other, _)| other.cmp(&name)).ok().map(|at| sorted[at].1);
        (member, in_order.next_if(|next| next.name() == name).or_else(search))
    })
}

/// A set of hashes by which objects are compared.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Hashes(Vec<u64>);

impl Hashes {
    /// Hashes the members that are set, apart from the id.
    pub(super) fn of_values(object: Value<'_>) -> Hashes {
        let id = id(object).map(Value::serial);
        let members = object.children().filter(|&member| Some(member.serial()) != id && !is_blank(member));
        Hashes::new(members.map(|member| xxh3_64_with_seed(member.text(), xxh3_64(&member.name()))))
    }

    pub(super) fn of_names(object: Value<'_>) -> Hashes {
        Hashes::new(object.children().map(|member| xxh3_64(&member.name())))
    }

    fn new(hashes: impl Iterator<Item = u64>) -> Hashes {
        let mut hashes = Vec::from_iter(hashes);
        hashes.sort_unstable();
        Hashes(hashes)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns one hash for the whole set.
    pub(super) fn digest(&self) -> u64 {
        self.iter().fold(0, u64::wrapping_add)
    }

    pub(super) fn without(&self, other: &Hashes) -> Hashes {
        Hashes(self.iter().filter(|hash| other.0.binary_search(hash).is_err()).collect())
    }

    /// Counts the hashes that both sets have.
    pub(super) fn shared(&self, other: &Hashes) -> usize {
        let (fewer, more) = if self.len() < other.len() { (self, other) } else { (other, self) };
        fewer.iter().filter(|hash| more.0.binary_search(hash).is_ok()).count()
    }
}
