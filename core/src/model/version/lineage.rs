//! Lineages: the exact set of writes that a value descends from, in keyspaces that keep ancestors.
//!
//! A causal context cannot serve as a lineage, because it may also cover dead writes that its client never saw
//! (see `fill`). The common ancestor of two values is the value whose lineage equals the intersection of
//! theirs. See `docs/decisions/ancestors.md`.

use super::codec::{put_dot, read_dot};
use super::context::{put_dots, read_dots};
use super::eras::eras_to_keep;
use super::{DotSet, Siblings, Version};
use crate::base::id::Dot;
use crate::base::wire::{Malformed, Reader};
use bytes::{BufMut, BytesMut};

/// A lineage with more spans than this is replaced by a new era when it is given to a client. It has room
/// for the starts of two eras, because a join may undo both.
pub(super) const LINEAGE_SPANS_MAX: usize = 256;
/// A lineage with more spans than this is replaced too, unless a version defers that.
const LONG_SPANS: usize = 64;

/// The writes that a value descends from, including its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage {
    /// Stands for all history before `dots`. It is `None` if there is none.
    pub era: Option<Era>,
    /// The writes since the era began.
    pub dots: DotSet,
}

/// The history from which a lineage starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Era {
    /// A hash of that history. The lineage cannot be compared with one of another era.
    Hash([u8; 16]),
    /// A value that a client sent, and that was merged with edits that the client has not seen. Any lineage that
    /// contains that merge also contains this history.
    Submitted {
        /// The version into which the value was merged.
        merge: Dot,
        /// The fingerprint of the value.
        value: u64,
    },
}

impl Lineage {
    /// Returns the lineage of a client's value that was merged into the version with this dot.
    pub(crate) fn after_merge(merge: Dot, fingerprint: u64) -> Lineage {
        Lineage { era: Some(Era::Submitted { merge, value: fingerprint }), dots: DotSet::new() }
    }

    /// Returns whether the lineage starts from such a value.
    pub(crate) fn follows_merge(&self) -> bool {
        matches!(self.era, Some(Era::Submitted { .. }))
    }

    /// Returns whether the lineage starts from a value that was merged into one of these writes.
    pub(crate) fn starts_within(&self, dots: &DotSet) -> bool {
        matches!(self.era, Some(Era::Submitted { merge, .. }) if dots.contains(merge))
    }

    /// Returns a number that is greater for a value than for its ancestors of the same era.
    pub(crate) fn depth(&self) -> u128 {
        self.dots.spans().iter().map(|span| u128::from(span.upto - span.after)).sum()
    }

    /// Returns a version's lineage. One that was written without a lineage begins an era.
    pub fn of_version(dot: Dot, version: &Version) -> Lineage {
        version.ancestry.as_ref().map_or_else(|| Lineage::unknown(dot), |ancestry| ancestry.lineage.clone())
    }

    /// Returns the lineage of a write whose ancestors are not known.
    pub(crate) fn unknown(dot: Dot) -> Lineage {
        Lineage::era_after(&[Lineage { era: Some(Era::Hash([0; 16])), dots: DotSet::only(dot) }])
    }

    /// Returns the lineage of whatever a client makes of all these siblings.
    pub(crate) fn of_siblings(siblings: &Siblings) -> Lineage {
        let siblings = siblings.in_common_era(None);
        let lineage_of = |(dot, version): &(Dot, Version)| Lineage::of_version(*dot, version);
        // If the next write descended from a hidden copy of a collected document, replay would bring that back.
        let is_left_out = |(dot, version): &(Dot, Version)| {
            !siblings.collected_original(version).is_empty() && siblings.redundant_dots().contains(dot)
        };
        let mut all = Vec::from_iter(siblings.iter().filter(|entry| !is_left_out(entry)).map(lineage_of));
        // If a version follows a merge that has yet to arrive, the union begins an era that could never be joined with
        // that merge. Deletes and hidden versions add nothing to the value, so they are left out instead.
        let is_awaiting =
            |one: &Lineage| one.follows_merge() && !all.iter().any(|other| one.starts_within(&other.dots));
        if all.iter().any(is_awaiting) && Lineage::union(all.clone()).dots.is_empty() {
            let values = siblings.visible().filter(|(_, version)| version.content.value().is_some());
            let shown = Vec::from_iter(values.map(lineage_of));
            if shown.is_empty() {
                // No value depends on the other eras, so the next document can continue this one.
                let era = all.iter().find(|one| is_awaiting(one)).and_then(|one| one.era);
                all.iter_mut().for_each(|one| one.era = era);
            } else {
                all = shown;
            }
        }
        let mut union = Lineage::union(all);
        if union.dots.is_empty() {
            // A hidden version of an earlier era must not begin a new one, which no concurrent write could be joined with.
            let of_visible = Lineage::union(siblings.visible().map(lineage_of).collect());
            if !of_visible.dots.is_empty() {
                union = of_visible;
            }
        }
        union.for_client(siblings.iter().any(|(_, version)| version.defers_era()))
    }

    /// Returns the era, if it is a hash.
    pub(crate) fn hashed_era(&self) -> Option<Era> {
        self.era.filter(|era| matches!(era, Era::Hash(_)))
    }

    /// Returns the lineage of a merge. Lineages of different eras begin a new one.
    pub(crate) fn union(all: Vec<Lineage>) -> Lineage {
        let dots = DotSet::union(all.iter().map(|lineage| &lineage.dots));
        let mut eras = all.iter().filter(|lineage| !lineage.starts_within(&dots)).map(|lineage| lineage.era);
        let era = eras.next().flatten();
        if eras.all(|other| other == era) { Lineage { era, dots } } else { Lineage::era_after(&all) }
    }

    /// Returns the lineage itself or, if it is long, the era that stands for it.
    pub(crate) fn shortened(self) -> Lineage {
        if self.is_long() { Lineage::era_after(&[self]) } else { self }
    }

    /// Returns whether the lineage's era is the hash of `start`.
    pub(super) fn begins_after(&self, start: &Lineage) -> bool {
        self.era == Lineage::era_after(std::slice::from_ref(start)).era
    }

    pub(crate) fn is_long(&self) -> bool {
        self.dots.spans().len() > LONG_SPANS
    }

    /// Returns the lineage for a context token. An era that begins in a token cannot be joined with concurrent writes,
    /// so a document's lineage `may_stay_long` until a coordinator begins one (see `eras`).
    pub(crate) fn for_client(self, may_stay_long: bool) -> Lineage {
        if may_stay_long && self.dots.spans().len() <= LINEAGE_SPANS_MAX { self } else { self.shortened() }
    }

    /// Clients that read the same versions get the same era.
    fn era_after(all: &[Lineage]) -> Lineage {
        let mut encoded = BytesMut::new();
        all.iter().for_each(|lineage| lineage.put(&mut encoded));
        Lineage { era: Some(Era::Hash(short_hash(&encoded))), dots: DotSet::new() }
    }

    /// Returns the writes that both descend from, or `None` if their eras cannot be compared.
    pub(crate) fn intersection(&self, other: &Lineage) -> Option<Lineage> {
        let era = if self.era == other.era || self.starts_within(&other.dots) {
            self.era
        } else if other.starts_within(&self.dots) {
            other.era
        } else {
            return None;
        };
        Some(Lineage { era, dots: self.dots.intersection(&other.dots) })
    }

    /// Returns whether a value with this lineage is `other` or one of its ancestors.
    pub(crate) fn within(&self, other: &Lineage) -> bool {
        (self.era == other.era || self.starts_within(&other.dots)) && self.dots.within(&other.dots)
    }

    /// Returns those of `all` that lie within this lineage, and within no other such one, by their index.
    pub fn latest_within(&self, all: &[&Lineage]) -> Vec<usize> {
        let mut latest: Vec<usize> = Vec::new();
        for (index, lineage) in all.iter().enumerate().filter(|(_, lineage)| lineage.within(self)) {
            if !latest.iter().any(|other| lineage.within(all[*other])) {
                latest.retain(|other| !all[*other].within(lineage));
                latest.push(index);
            }
        }
        latest
    }

    pub(super) fn put(&self, buffer: &mut BytesMut) {
        match self.era {
            None => buffer.put_u8(0),
            Some(Era::Hash(hash)) => {
                buffer.put_u8(1);
                buffer.put_slice(&hash);
            }
            Some(Era::Submitted { merge, value }) => {
                buffer.put_u8(2);
                put_dot(buffer, merge);
                buffer.put_u64(value);
            }
        }
        put_dots(buffer, &self.dots);
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Lineage, Malformed> {
        let era = match reader.u8("era")? {
            0 => None,
            1 => Some(Era::Hash(reader.array("era")?)),
            2 => Some(Era::Submitted { merge: read_dot(reader)?, value: reader.u64("era")? }),
            _ => return Err(Malformed("era")),
        };
        Ok(Lineage { era, dots: read_dots(reader)? })
    }
}

/// What a client read or wrote last, as its context token records it. Its next write descends from this.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Parent {
    /// The lineage of the value.
    pub lineage: Lineage,
    /// The value that the client has.
    pub shown: Shown,
    /// The lineages of other eras that the value contains or replaces (see `eras`).
    pub replaced_eras: Vec<Lineage>,
}

impl Parent {
    /// Returns a parent that knows of no replaced eras.
    pub(crate) fn new(lineage: Lineage, shown: Shown) -> Parent {
        Parent { lineage, shown, replaced_eras: Vec::new() }
    }

    /// Returns a parent with as many of the `replaced` eras as fit.
    pub(crate) fn with_eras(lineage: Lineage, shown: Shown, replaced: Vec<Lineage>) -> Parent {
        Parent { replaced_eras: eras_to_keep(replaced, &lineage), lineage, shown }
    }

    /// Returns a parent that keeps the replaced eras of the client's `earlier` one.
    pub(crate) fn following(earlier: Option<&Parent>, lineage: Lineage, shown: Shown) -> Parent {
        Parent::with_eras(lineage, shown, earlier.map(|it| it.replaced_eras.clone()).unwrap_or_default())
    }

    /// Adds the replaced eras of another parent, whose versions the same write replaces.
    pub(crate) fn add_eras_of(&mut self, other: &Parent) {
        let replaced = [&self.replaced_eras[..], &other.replaced_eras].concat();
        self.replaced_eras = eras_to_keep(replaced, &self.lineage);
    }
}

/// Identifies the value that a client has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shown {
    /// Several siblings, or a reply without values.
    Unknown,
    /// The key was deleted or had expired.
    Nothing,
    /// The value with this hash.
    Value([u8; 16]),
}

impl Shown {
    /// Identifies a value, or the absence of one.
    pub fn of(value: Option<&[u8]>) -> Shown {
        value.map_or(Shown::Nothing, |value| Shown::Value(short_hash(value)))
    }
}

fn short_hash(bytes: &[u8]) -> [u8; 16] {
    let hash = blake3::hash(bytes);
    std::array::from_fn(|at| hash.as_bytes()[at])
}
