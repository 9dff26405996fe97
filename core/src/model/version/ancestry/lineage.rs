//! Lineages: the exact set of writes that a value descends from, in keyspaces that keep ancestors.
//!
//! A causal context cannot serve as a lineage, because it may also cover dead writes that its client never saw
//! (see `fill`). The common ancestor of two values is the value whose lineage equals the intersection of
//! theirs. See `docs/decisions/merges.md`.
//!
//! An *era* stands for history that a lineage does not list: a lineage that grew too long, or the unknown history
//! of a version from before its keyspace kept ancestors. A client that resolves siblings of different eras begins
//! one too. Its value may hold edits that its lineage does not list. An automatic merge could bring those back
//! after their removal, so a client must resolve the next conflict as well.
//!
//! Lineages are independent of contexts, so the retirement of actors needs no new era.

use crate::base::id::Dot;
use crate::base::wire::{Malformed, Reader};
use crate::model::version::codec::{put_dot, read_dot};
use crate::model::version::context::{put_dots, read_dots};
use crate::model::version::{DotSet, Siblings, Version, squeezed};
use bytes::{BufMut, BytesMut};

/// A lineage with more spans than this is replaced by a new era when it is given to a client.
///
/// This higher limit is for a document without an edit log. Its lineage also grows with each crash of a
/// coordinator, and so would tend to reach the lower limit during a failure.
pub(in crate::model::version) const LINEAGE_SPANS_MAX: usize = 256;
/// A lineage with more spans than this is replaced too, unless a version defers that.
pub(in crate::model::version) const LONG_SPANS: usize = 64;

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

    /// Returns a version's lineage. One that has none, such as a version with an edit log, begins an era.
    pub fn of_version(dot: Dot, version: &Version) -> Lineage {
        version.ancestry.as_ref().map_or_else(|| Lineage::unknown(dot), |ancestry| ancestry.lineage.clone())
    }

    /// Returns the lineage of a write whose ancestors are not known.
    pub(crate) fn unknown(dot: Dot) -> Lineage {
        Lineage::era_after(&[Lineage { era: Some(Era::Hash([0; 16])), dots: DotSet::only(dot) }])
    }

    /// Returns the lineage of whatever a client makes of all these siblings.
    pub(crate) fn of_siblings(siblings: &Siblings) -> Lineage {
        let lineage_of = |(dot, version): &(Dot, Version)| Lineage::of_version(*dot, version);
        // If the next write descended from a hidden copy of a collected document, replay would bring that back.
        let is_left_out = |(dot, version): &(Dot, Version)| {
            !siblings.collected_before(version).is_empty() && siblings.redundant_dots().contains(dot)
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

    /// Returns the lineage with no more spans than a token has room for.
    pub(crate) fn with_few_dots(self) -> Lineage {
        Lineage { dots: squeezed(&self.dots, std::iter::empty(), LONG_SPANS), ..self }
    }

    fn is_long(&self) -> bool {
        self.dots.spans().len() > LONG_SPANS
    }

    /// Returns the lineage for a context token. An era that begins in a token cannot be joined with concurrent writes,
    /// so a document's lineage `may_stay_long`.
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

    pub(in crate::model::version) fn put(&self, buffer: &mut BytesMut) {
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

    pub(in crate::model::version) fn read(reader: &mut Reader) -> Result<Lineage, Malformed> {
        Lineage::read_after_tag(reader.u8("era")?, reader)
    }

    pub(in crate::model::version) fn read_after_tag(
        tag: u8,
        reader: &mut Reader,
    ) -> Result<Lineage, Malformed> {
        let era = match tag {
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
}

impl Parent {
    /// Returns the parent of a put that has a base, but no valid context. `origin` tells it from an equal later put.
    pub(crate) fn of_base(base: &[u8], origin: &[u8]) -> Parent {
        let lineage = Lineage {
            era: Some(Era::Hash(short_hash(&[&short_hash(base), origin].concat()))),
            dots: DotSet::new(),
        };
        Parent { lineage, shown: Shown::of(Some(base)) }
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
