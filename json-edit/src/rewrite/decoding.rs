//! Pairs a client's encoding with the stored text, and finds what its decoding has lost.

use super::objects::{folded, index, is_blank, is_empty, namesakes};
use crate::{Budget, Error};
use merganser_json::{Kind, Value};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// What decoding and encoding have done to a value itself, apart from the values inside it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// At most its spelling differs.
    None,
    /// It is the stored number as a 64-bit float.
    Rounded,
    /// It stands for a stored null or another empty value, like the zero of a typed language.
    Filled,
    /// It is another scalar, such as the fallback of an enum.
    Altered,
    /// It differs in a way that cannot be traced to the values inside it, like a filtered array.
    Opaque,
}

/// An encoding before the edit, and how it relates to the stored document.
pub(super) struct Decoding<'a> {
    pub(super) root: Value<'a>,
    /// For each encoded value. A member that only decoding has added has no stored one.
    stored: Vec<Option<(Value<'a>, Change)>>,
    losses: Vec<u64>,
    /// For each stored value. A member that decoding drops has no encoded one.
    encoded: Vec<Option<Value<'a>>>,
    /// The encodings that stand for several different stored numbers.
    contested: HashSet<&'a [u8]>,
}

impl<'a> Decoding<'a> {
    /// `omitted` has the folded names of the fields that the encoding omits while they are blank.
    pub(super) fn of(
        stored: Value<'a>,
        root: Value<'a>,
        omitted: &HashSet<String>,
        budget: &mut Budget,
    ) -> Result<Decoding<'a>, Error> {
        let count = root.descendants().len() + 1;
        let mut decoding = Decoding {
            root,
            stored: vec![None; count],
            losses: vec![0; count],
            encoded: vec![None; stored.descendants().len() + 1],
            contested: HashSet::new(),
        };
        decoding.pair(root, stored, budget)?;
        decoding.find_contested();
        decoding.sum_losses(root, omitted);
        Ok(decoding)
    }

    pub(super) fn stored(&self, encoded: Value<'a>) -> Option<Value<'a>> {
        self.stored[index(encoded)].map(|(stored, _)| stored)
    }

    pub(super) fn change(&self, encoded: Value<'a>) -> Option<Change> {
        self.stored[index(encoded)].map(|(_, change)| change)
    }

    pub(super) fn encoded(&self, stored: Value<'a>) -> Option<Value<'a>> {
        self.encoded[index(stored)]
    }

    /// Returns a hash of the stored data that only this value's identity can restore, or 0 if there is none. A rounded
    /// number usually shows its digits by itself, so it counts only if its encoding is contested.
    pub(super) fn loss(&self, encoded: Value<'a>) -> u64 {
        self.losses[index(encoded)]
    }

    pub(super) fn is_contested(&self, encoded: Value<'a>) -> bool {
        self.contested.contains(encoded.text())
    }

    /// Returns the error for an edit that may lose or misplace what is stored for this value.
    pub(super) fn refusal(&self, encoded: Value<'a>) -> Error {
        let (mut path, mut outer) = (String::new(), self.root);
        let leads_there = |(_, child): &(usize, Value<'_>)| {
            (child.serial()..child.inner_serials().end).contains(&encoded.serial())
        };
        while let Some((place, child)) = outer.children().enumerate().find(leads_there) {
            path += &match outer.kind() {
                Kind::Object => format!(
                    "/{}",
                    String::from_utf8_lossy(&child.name()).replace('~', "~0").replace('/', "~1")
                ),
                _ => format!("/{place}"),
            };
            outer = child;
        }
        Error::Ambiguous { path }
    }

    fn link(&mut self, encoded: Value<'a>, stored: Value<'a>, change: Change) {
        self.stored[index(encoded)] = Some((stored, change));
        self.encoded[index(stored)] = Some(encoded);
    }

    fn pair(&mut self, encoded: Value<'a>, stored: Value<'a>, budget: &mut Budget) -> Result<(), Error> {
        budget.read([encoded, stored])?;
        let change = match (encoded.kind(), stored.kind()) {
            _ if encoded.text() == stored.text() => {
                encoded
                    .descendants()
                    .zip(stored.descendants())
                    .for_each(|(one, other)| self.link(one, other, Change::None));
                Change::None
            }
            (Kind::Object, Kind::Object) => {
                self.pair_members(encoded, stored, budget)?;
                Change::None
            }
            (Kind::Array, Kind::Array) if self.pair_elements(encoded, stored, budget)? => Change::None,
            _ if is_empty(stored) => Change::Filled,
            _ if encoded.is_container() || stored.is_container() => Change::Opaque,
            (Kind::Number, Kind::Number)
                if encoded.number().is_some() && encoded.number() == stored.number() =>
            {
                Change::None
            }
            (Kind::Number, Kind::Number) if float(encoded) == float(stored) => Change::Rounded,
            (Kind::String, Kind::String) if plain_string(encoded) == plain_string(stored) => Change::None,
            _ => Change::Altered,
        };
        self.link(encoded, stored, change);
        Ok(())
    }

    fn pair_members(
        &mut self,
        encoded: Value<'a>,
        stored: Value<'a>,
        budget: &mut Budget,
    ) -> Result<(), Error> {
        let mut added = HashMap::new();
        for (member, namesake) in namesakes(encoded, stored) {
            match namesake {
                Some(namesake) => self.pair(member, namesake, budget)?,
                None => drop(added.insert(folded(&member.name()), member)),
            }
        }
        // Some decoders ignore the case of names.
        for member in stored.children() {
            if !added.is_empty()
                && self.encoded(member).is_none()
                && let Some(namesake) = added.remove(&folded(&member.name()))
            {
                self.pair(namesake, member, budget)?;
            }
        }
        Ok(())
    }

    /// Returns whether it is certain which stored element each encoded one is. A decoder may sort or filter them.
    fn pair_elements(
        &mut self,
        encoded: Value<'a>,
        stored: Value<'a>,
        budget: &mut Budget,
    ) -> Result<bool, Error> {
        if encoded.children().count() != stored.children().count() {
            return Ok(false);
        }
        encoded
            .children()
            .zip(stored.children())
            .try_for_each(|(one, other)| self.pair(one, other, budget))?;
        // The order has changed if a scalar that has vanished from its place has appeared in another.
        let changed = encoded.descendants().filter_map(|value| {
            let (stored, change) = self.stored[index(value)]?;
            (change != Change::None && change != Change::Filled).then(|| (value.text(), stored.text()))
        });
        let (appeared, vanished): (HashSet<_>, HashSet<_>) = changed.unzip();
        if appeared.is_disjoint(&vanished) && !self.has_displaced_member(encoded) {
            return Ok(true);
        }
        encoded.descendants().for_each(|value| self.stored[index(value)] = None);
        stored.descendants().for_each(|value| self.encoded[index(value)] = None);
        // Ids would not do, because a decoder that renumbers the elements looks like one that sorts them.
        let pairs =
            permutation(encoded, stored, Value::meaning).or_else(|| permutation(encoded, stored, gist));
        pairs.iter().flatten().try_for_each(|&(one, other)| self.pair(one, other, budget))?;
        Ok(pairs.is_some())
    }

    /// Returns whether decoding seems to have dropped a member from one object in an array, and added it to another.
    fn has_displaced_member(&self, array: Value<'a>) -> bool {
        let objects = || {
            let objects = array.descendants().filter(|&it| it.kind() == Kind::Object);
            objects.filter(|&object| self.change(object) == Some(Change::None))
        };
        let added =
            objects().flat_map(Value::children).filter(|&it| self.stored(it).is_none() && !is_blank(it));
        let added: HashSet<_> = added.map(Value::name).collect();
        let mut stored = objects().filter_map(|object| self.stored(object)).flat_map(Value::children);
        !added.is_empty()
            && stored.any(|it| self.encoded(it).is_none() && !is_blank(it) && added.contains(&it.name()))
    }

    fn find_contested(&mut self) {
        let numbers = || {
            let numbers = self.root.descendants().filter(|value| value.kind() == Kind::Number);
            numbers.filter_map(|value| Some((value.text(), self.stored[index(value)]?)))
        };
        let rounded = numbers().filter(|(_, (_, change))| *change == Change::Rounded);
        let rounded: HashMap<_, _> = rounded.map(|(text, (stored, _))| (text, stored.meaning())).collect();
        let contested = numbers().filter(|(text, (stored, change))| {
            *change != Change::Filled && rounded.get(text).is_some_and(|other| stored.meaning() != *other)
        });
        self.contested = contested.map(|(text, _)| text).collect();
    }

    fn sum_losses(&mut self, encoded: Value<'a>, omitted: &HashSet<String>) -> u64 {
        let Some((stored, change)) = self.stored[index(encoded)] else { return 0 };
        let mut loss = 0u64;
        match change {
            Change::None if encoded.text() == stored.text() => {}
            Change::None => {
                for (place, child) in stored.children().enumerate() {
                    let inner = match self.encoded(child) {
                        Some(child) => self.sum_losses(child, omitted),
                        None if is_omitted(child, omitted) => 0,
                        None => xxh3_64(child.text()),
                    };
                    if inner != 0 {
                        let at =
                            if stored.kind() == Kind::Object { xxh3_64(&child.name()) } else { place as u64 };
                        loss = loss.wrapping_add(xxh3_64_with_seed(&inner.to_le_bytes(), at));
                    }
                }
            }
            Change::Rounded if !self.is_contested(encoded) => {}
            _ => loss = xxh3_64(stored.text()),
        }
        self.losses[index(encoded)] = loss;
        loss
    }
}

/// Returns whether the encoding lacks a stored member only because that has its default.
fn is_omitted(member: Value<'_>, omitted: &HashSet<String>) -> bool {
    is_blank(member) && omitted.contains(&folded(&member.name()))
}

pub(super) fn float(number: Value<'_>) -> Option<f64> {
    str::from_utf8(number.text()).ok()?.parse().ok()
}

/// Pairs the elements of two arrays by a key, if both have the same keys and it is certain which is which.
fn permutation<'a, K: Ord>(
    encoded: Value<'a>,
    stored: Value<'a>,
    key: impl Fn(Value<'a>) -> K,
) -> Option<Vec<(Value<'a>, Value<'a>)>> {
    let sorted = |array: Value<'a>| {
        let mut keyed = Vec::from_iter(array.children().map(|element| (key(element), element)));
        keyed.sort_by(|(one, _), (other, _)| one.cmp(other));
        keyed
    };
    let (encoded, stored) = (sorted(encoded), sorted(stored));
    let is_permuted = encoded.iter().zip(&stored).all(|((one, _), (other, _))| one == other)
        && stored.windows(2).all(|pair| pair[0].0 != pair[1].0 || pair[0].1.meaning() == pair[1].1.meaning());
    is_permuted.then(|| encoded.iter().zip(&stored).map(|((_, one), (_, other))| (*one, *other)).collect())
}

/// Returns a hash that ignores notation, rounding, the case of names, and blank members.
fn gist(value: Value<'_>) -> u64 {
    match value.kind() {
        Kind::Object => {
            let set = value.children().filter(|&member| !is_blank(member));
            set.map(|member| xxh3_64_with_seed(folded(&member.name()).as_bytes(), gist(member)))
                .fold(0, u64::wrapping_add)
        }
        Kind::Array => {
            value.children().fold(1, |hash, element| xxh3_64_with_seed(&gist(element).to_le_bytes(), hash))
        }
        Kind::Number => float(value).map_or(0, f64::to_bits),
        Kind::String => xxh3_64(&plain_string(value)),
        Kind::Literal => xxh3_64(value.text()),
    }
}

/// Returns a string without its escapes, and a time of RFC 3339 without trailing zeros and with `Z` for UTC.
fn plain_string(value: Value<'_>) -> Cow<'_, [u8]> {
    fn time(text: &[u8]) -> Option<Vec<u8>> {
        let (whole, rest) = text.split_at_checked(19)?;
        let rest = str::from_utf8(rest).ok().filter(|_| whole[10] == b'T' && whole[16] == b':')?;
        let (fraction, offset) = rest.split_at(rest.find(['Z', '+', '-'])?);
        let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
        Some([whole, fraction.as_bytes(), if offset == "+00:00" { b"Z" } else { offset.as_bytes() }].concat())
    }
    let text = value.string().unwrap_or_default();
    time(&text).map_or(text, Cow::Owned)
}
