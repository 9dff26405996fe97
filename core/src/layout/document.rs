//! A version of the chain, and the decree that leads to the next version.
//!
//! A document is whole. A decree holds only what changes, so that a change costs the same with ten keyspaces as with ten thousand. The
//! digest of a version covers its decree, and the decree names the digest before: equal digests mean equal histories. In: decrees.
//! Out: documents, and how two versions stand to one another. Absent: who chooses a decree (`chain`); bytes (`codec`).

use super::Layout;
use crate::catalog::{Catalog, CatalogDigest};
use crate::id::{Millis, NodeId};
use crate::ring::PlanVersion;
use bytes::BytesMut;
use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;

/// Earlier versions whose digests a document keeps.
pub const HISTORY_MAX: usize = 1_024;

/// Names one document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Each recovery raises it. A later generation replaces every version of an earlier one.
    pub generation: u64,
    /// Each decree raises it.
    pub version: u64,
    /// Of this version and all before it.
    pub digest: CatalogDigest,
}

/// Names a change whose outcome an operator does not know. As text: the version, a hyphen, 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeId {
    /// The version that the change is, if the change was chosen.
    pub version: u64,
    /// The digest of that version then.
    pub digest: CatalogDigest,
}

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:032x}", self.version, u128::from_be_bytes(self.digest.0))
    }
}

/// A text that names no change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("names no change; say it as the uncertain answer did: a number, a hyphen and 32 hexadecimal digits")]
pub struct NoChangeId;

impl FromStr for ChangeId {
    type Err = NoChangeId;

    fn from_str(text: &str) -> Result<ChangeId, NoChangeId> {
        let (version, digest) = text.split_once('-').ok_or(NoChangeId)?;
        let digest = CatalogDigest(u128::from_str_radix(digest, 16).map_err(|_| NoChangeId)?.to_be_bytes());
        let id = ChangeId { version: version.parse().map_err(|_| NoChangeId)?, digest };
        if id.to_string() == text { Ok(id) } else { Err(NoChangeId) }
    }
}

/// One change.
#[derive(Clone, Debug, PartialEq)]
pub struct Decree {
    /// The only document to which the decree applies.
    pub base: Head,
    /// The node that made the decree.
    pub by: NodeId,
    /// When, by that node's clock. For people: it orders nothing.
    pub at: Millis,
    /// Tells two wishes for the same change apart.
    pub nonce: u64,
    /// The decree begins a generation.
    pub recovers: bool,
    /// None: the layout stays.
    pub layout: Option<Layout>,
    /// The entries that are added or replaced.
    pub entries: Catalog,
}

impl Decree {
    /// A decree that changes nothing but the version.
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

    /// The version to which the decree leads.
    pub fn id(&self) -> ChangeId {
        let mut bytes = BytesMut::new();
        self.put(&mut bytes);
        ChangeId { version: self.base.version + 1, digest: CatalogDigest::of(&bytes) }
    }
}

/// Where another document stands, seen from this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The other document is earlier.
    Behind,
    /// The other document is this one.
    Same,
    /// The other document is later.
    Ahead,
    /// This chain has another document of that version: a voter has forgotten its vote.
    Forked,
}

/// All that the members have agreed on, up to one version.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// Which version.
    pub head: Head,
    /// The digests of the versions before, newest first.
    pub(super) history: VecDeque<CatalogDigest>,
    /// Members and voters.
    pub layout: Layout,
    /// Keyspaces, plugins and principals.
    pub catalog: Catalog,
}

impl Document {
    /// The document with which a chain begins: version 1, or above all revisions of a catalog that is older than the chain.
    pub fn first(layout: Layout, catalog: Catalog) -> Document {
        let mut bytes = BytesMut::new();
        layout.put(&mut bytes);
        catalog.put(&mut bytes);
        let version = 1 + catalog.counter();
        let head = Head { generation: 1, version, digest: CatalogDigest::of(&bytes) };
        Document { head, history: VecDeque::new(), layout, catalog }
    }

    /// Whether this is what any empty disk derives from the configuration: the document of a new cluster, or of a wiped node.
    pub(crate) fn is_blank(&self) -> bool {
        self.head.version == 1 && self.catalog.keyspaces.is_empty()
    }

    /// Becomes the next version.
    ///
    /// Panics if the decree was made for another document.
    pub fn apply(&mut self, decree: &Decree) {
        assert_eq!(decree.base, self.head, "R18: a decree applies to the document that its maker saw");
        self.history.truncate(HISTORY_MAX - 1);
        self.history.push_front(self.head.digest);
        let ChangeId { version, digest } = decree.id();
        self.head = Head { generation: self.head.generation + u64::from(decree.recovers), version, digest };
        if let Some(layout) = &decree.layout {
            self.layout.clone_from(layout);
        }
        self.catalog.apply(&decree.entries);
    }

    /// Whether a change is part of this document. None: its version is yet to come, or older than [`HISTORY_MAX`] versions.
    pub fn holds(&self, change: ChangeId) -> Option<bool> {
        let age = usize::try_from(self.head.version.checked_sub(change.version)?).ok()?;
        self.digests().nth(age).map(|digest| digest == change.digest)
    }

    /// The version that had this digest, if the document remembers it.
    pub(crate) fn version_of(&self, digest: CatalogDigest) -> Option<u64> {
        self.head.version.checked_sub(self.digests().position(|known| known == digest)? as u64)
    }

    /// See [`Relation`]. Only the later of two documents can tell a fork.
    pub fn relation(&self, other: Head) -> Relation {
        let Head { generation, version, digest } = other;
        if other == self.head {
            Relation::Same
        } else if (generation, version) > (self.head.generation, self.head.version) {
            Relation::Ahead
        } else if (version, generation) == (1, 1) && self.layout.plan != PlanVersion::FIRST {
            // An empty disk has derived that document from the members that its configuration names.
            Relation::Behind
        } else if generation == self.head.generation
            && self.holds(ChangeId { version, digest }) == Some(false)
        {
            Relation::Forked
        } else {
            Relation::Behind
        }
    }

    fn digests(&self) -> impl Iterator<Item = CatalogDigest> + '_ {
        [self.head.digest].into_iter().chain(self.history.iter().copied())
    }
}
