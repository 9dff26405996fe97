//! A version of the cluster metadata, and the decree that leads to the next version.
//!
//! [`Metadata`] is complete, while a [`Decree`] holds only what changes, so a change costs the same with ten
//! keyspaces as with ten thousand. A version's digest covers its decree, which includes the previous digest,
//! so equal digests mean equal histories.

use super::Layout;
use crate::base::id::{Millis, NodeId};
use crate::base::ring::PlanVersion;
use crate::model::catalog::{Catalog, CatalogDigest, Revision};
use bytes::BytesMut;
use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;

/// The number of earlier versions whose digests the metadata keeps.
pub const HISTORY_MAX: usize = 1_024;

/// Identifies one version of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Incremented by each recovery. A later generation supersedes every version of an earlier one.
    pub generation: u64,
    /// Incremented by each decree.
    pub version: u64,
    /// A hash of this version and all earlier ones.
    pub digest: CatalogDigest,
}

/// Identifies a change whose outcome is uncertain. Its text form is the version, a hyphen and 32 hexadecimal
/// digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeId {
    /// The version that the change creates if it is chosen.
    pub version: u64,
    /// The digest that this version then has.
    pub digest: CatalogDigest,
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:032x}", self.version, u128::from_be_bytes(self.digest.0))
    }
}

/// The error for text that is not a valid change id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "is not a valid change id; pass it as the uncertain reply reported it: a number, a hyphen and 32 \
     hexadecimal digits"
)]
pub struct InvalidChangeId;

impl FromStr for ChangeId {
    type Err = InvalidChangeId;

    fn from_str(text: &str) -> Result<ChangeId, InvalidChangeId> {
        let (version, digest) = text.split_once('-').ok_or(InvalidChangeId)?;
        let digest =
            CatalogDigest(u128::from_str_radix(digest, 16).map_err(|_| InvalidChangeId)?.to_be_bytes());
        let id = ChangeId { version: version.parse().map_err(|_| InvalidChangeId)?, digest };
        if id.to_string() == text { Ok(id) } else { Err(InvalidChangeId) }
    }
}

/// One change to the metadata: the value that a Paxos instance chooses.
#[derive(Clone, Debug, PartialEq)]
pub struct Decree {
    /// The only version to which the decree applies.
    pub base: Head,
    /// The node that made the decree.
    pub by: NodeId,
    /// When the decree was made, by that node's clock. Informational only; it orders nothing.
    pub at: Millis,
    /// Distinguishes two requests for the same change.
    pub nonce: u64,
    /// Whether the decree is a recovery, which starts a new generation.
    pub recovers: bool,
    /// The new layout, or `None` if it is unchanged.
    pub layout: Option<Layout>,
    /// The entries that are added or replaced.
    pub entries: Catalog,
}

impl Decree {
    /// Returns a decree that changes nothing but the version.
    pub fn empty(base: Head, by: NodeId) -> Decree {
        Decree {
            base,
            by,
            at: Millis(0),
            nonce: 0,
            recovers: false,
            layout: None,
            entries: Catalog::default(),
        }
    }

    /// Returns the version and digest that the decree leads to.
    pub fn id(&self) -> ChangeId {
        let mut bytes = BytesMut::new();
        self.put(&mut bytes);
        ChangeId { version: self.base.version + 1, digest: CatalogDigest::of(&bytes) }
    }
}

/// How another metadata version relates to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The other version is earlier.
    Behind,
    /// The versions are the same.
    Same,
    /// The other version is later.
    Ahead,
    /// This log has different content for that version, which means that a voter has forgotten its vote.
    Forked,
}

/// The cluster metadata: everything that the members have agreed on, up to one version.
#[derive(Clone, Debug, PartialEq)]
pub struct Metadata {
    /// Identifies this version.
    pub head: Head,
    /// The digests of earlier versions, newest first.
    pub(super) history: VecDeque<CatalogDigest>,
    /// Members and voters.
    pub layout: Layout,
    /// Keyspaces, plugins and principals.
    pub catalog: Catalog,
}

impl Metadata {
    /// Returns the metadata that starts a log. Its version is 1, or higher than all revisions of a catalog that was
    /// stored without a layout.
    pub fn first(layout: Layout, catalog: Catalog) -> Metadata {
        let mut bytes = BytesMut::new();
        layout.put(&mut bytes);
        catalog.put(&mut bytes);
        let version = 1 + catalog.counter();
        let head = Head { generation: 1, version, digest: CatalogDigest::of(&bytes) };
        Metadata { head, history: VecDeque::new(), layout, catalog }
    }

    /// Returns whether this is the metadata that any empty disk derives from the configuration, as in a new
    /// cluster or on a wiped node.
    pub(crate) fn is_blank(&self) -> bool {
        self.head.version == 1 && self.catalog.keyspaces.is_empty()
    }

    /// Returns whether an earlier release has stored entries without finalizing a protocol that this release speaks.
    pub(crate) fn is_unfinalized(&self) -> bool {
        self.catalog.finalized().is_none() && self.catalog != Catalog::default()
    }

    /// Applies a decree, which advances to the next version.
    ///
    /// Panics if the decree has a different base.
    pub fn apply(&mut self, decree: &Decree) {
        assert_eq!(decree.base, self.head, "R18: a decree applies only to its base version");
        self.history.truncate(HISTORY_MAX - 1);
        self.history.push_front(self.head.digest);
        let ChangeId { version, digest } = decree.id();
        self.head = Head { generation: self.head.generation + u64::from(decree.recovers), version, digest };
        if let Some(layout) = &decree.layout {
            self.layout.clone_from(layout);
        }
        self.catalog.apply(&decree.entries);
    }

    /// Returns whether a change is part of this metadata, or `None` if its version is in the future or more
    /// than [`HISTORY_MAX`] versions old.
    pub fn contains(&self, change: ChangeId) -> Option<bool> {
        let age = usize::try_from(self.head.version.checked_sub(change.version)?).ok()?;
        self.digests().nth(age).map(|digest| digest == change.digest)
    }

    /// Returns the version that had this digest, if it is still in the history.
    pub(crate) fn version_of(&self, digest: CatalogDigest) -> Option<u64> {
        self.head.version.checked_sub(self.digests().position(|known| known == digest)? as u64)
    }

    /// Compares another version with this one. Only the later of the two can detect a fork.
    pub fn relation(&self, other: Head) -> Relation {
        let Head { generation, version, digest } = other;
        if other == self.head {
            Relation::Same
        } else if (generation, version) > (self.head.generation, self.head.version) {
            Relation::Ahead
        } else if (version, generation) == (1, 1) && self.layout.plan != PlanVersion::FIRST {
            // An empty disk derived that version from the members in its configuration.
            Relation::Behind
        } else if generation == self.head.generation
            && self.contains(ChangeId { version, digest }) == Some(false)
        {
            Relation::Forked
        } else {
            Relation::Behind
        }
    }

    /// Returns whether this metadata lacks a change that an earlier one holds, which proves a fork.
    ///
    /// If `earlier` is older than the history, their entries are compared. None is ever removed, so without a fork each
    /// is unchanged since `earlier`, or was changed after it.
    pub(crate) fn lacks_a_change_of(&self, earlier: &Metadata) -> bool {
        let Head { generation, version, .. } = earlier.head;
        // Within the history, the digests decide.
        if generation != self.head.generation
            || self.head.version.saturating_sub(version) <= HISTORY_MAX as u64
        {
            return self.relation(earlier.head) == Relation::Forked;
        }
        let lacks = |own: Option<Revision>, theirs: Revision| {
            own.is_none_or(|own| own != theirs && own.counter <= version)
        };
        let (own, theirs) = (&self.catalog, &earlier.catalog);
        let of_name = |catalog: &Catalog, name: &String| {
            let live = catalog.keyspaces.get(name).map(|entry| entry.revision);
            live.or_else(|| catalog.dropped.get(name).map(|dropped| dropped.revision))
        };
        let mut names = theirs.keyspaces.keys().chain(theirs.dropped.keys());
        names.any(|name| of_name(theirs, name).is_some_and(|it| lacks(of_name(own, name), it)))
            || theirs
                .plugins
                .iter()
                .any(|(key, it)| lacks(own.plugins.get(key).map(|own| own.revision), it.revision))
            || theirs
                .principals
                .iter()
                .any(|it| lacks(own.principals.as_ref().map(|own| own.revision), it.revision))
            || theirs
                .cluster_settings
                .iter()
                .any(|it| lacks(own.cluster_settings.as_ref().map(|own| own.revision), it.revision))
            || (self.layout.plan != earlier.layout.plan && self.layout.plan.0 <= version)
    }

    fn digests(&self) -> impl Iterator<Item = CatalogDigest> + '_ {
        [self.head.digest].into_iter().chain(self.history.iter().copied())
    }
}
