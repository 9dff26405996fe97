//! Lineages: the exact set of writes that a value descends from, in keyspaces that keep ancestors.
//!
//! A causal context cannot serve as a lineage, because it may also cover dead writes that its client never saw
//! (see `fill`). The common ancestor of two values is the value whose lineage equals the intersection of
//! theirs. See `docs/decisions/ancestors.md`.

use super::context::{put_dots, read_dots};
use super::{DotSet, Siblings, Version};
use crate::base::id::Dot;
use crate::base::wire::{Malformed, Reader};
use bytes::{BufMut, BytesMut};

/// A lineage with more spans than this is replaced by a new era when it is given to a client.
pub(super) const LINEAGE_SPANS_MAX: usize = 64;

/// The writes that a value descends from, including its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage {
    /// A hash that stands for all history before `dots`, or `None` if there is none. Lineages of different eras
    /// cannot be compared.
    pub era: Option<[u8; 16]>,
    /// The writes since the era began.
    pub dots: DotSet,
}

impl Lineage {
    /// Returns a version's lineage. One that was written without a lineage begins an era.
    pub fn of_version(dot: Dot, version: &Version) -> Lineage {
        version.ancestry.as_ref().map_or_else(|| Lineage::unknown(dot), |ancestry| ancestry.lineage.clone())
    }

    /// Returns the lineage of a write whose ancestors are not known.
    pub(crate) fn unknown(dot: Dot) -> Lineage {
        Lineage::era_after(&[Lineage { era: Some([0; 16]), dots: DotSet::single(dot, dot.counter - 1) }])
    }

    /// Returns the lineage of whatever a client makes of all these siblings.
    pub(crate) fn of_siblings(siblings: &Siblings) -> Lineage {
        Lineage::union(siblings.iter().map(|(dot, version)| Lineage::of_version(*dot, version)).collect())
            .shortened()
    }

    /// Returns the lineage of a merge. Lineages of different eras begin a new one.
    pub(crate) fn union(all: Vec<Lineage>) -> Lineage {
        let era = all.first().and_then(|first| first.era);
        match all.iter().all(|lineage| lineage.era == era) {
            true => Lineage { era, dots: DotSet::union(all.iter().map(|lineage| &lineage.dots)) },
            false => Lineage::era_after(&all),
        }
    }

    /// Returns the lineage itself or, if it is too long, the era that stands for it.
    pub(crate) fn shortened(self) -> Lineage {
        if self.dots.spans().len() <= LINEAGE_SPANS_MAX { self } else { Lineage::era_after(&[self]) }
    }

    /// Clients that read the same versions get the same era.
    fn era_after(all: &[Lineage]) -> Lineage {
        let mut encoded = BytesMut::new();
        all.iter().for_each(|lineage| lineage.put(&mut encoded));
        Lineage { era: Some(short_hash(&encoded)), dots: DotSet::new() }
    }

    /// Returns the writes that both descend from, or `None` if their eras differ.
    pub(crate) fn intersection(&self, other: &Lineage) -> Option<Lineage> {
        let dots = || self.dots.minus(&self.dots.minus(&other.dots));
        (self.era == other.era).then(|| Lineage { era: self.era, dots: dots() })
    }

    /// Returns whether a value with this lineage is `other` or one of its ancestors.
    pub(crate) fn within(&self, other: &Lineage) -> bool {
        self.era == other.era && self.dots.within(&other.dots)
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
        buffer.put_u8(u8::from(self.era.is_some()));
        if let Some(era) = &self.era {
            buffer.put_slice(era);
        }
        put_dots(buffer, &self.dots);
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Lineage, Malformed> {
        let era = if reader.flag("era")? { Some(reader.array("era")?) } else { None };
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
