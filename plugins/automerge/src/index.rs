//! Tells by hash which changes are in the base document, as far as that is possible without loading it.
//!
//! A saved document names only its heads; the other hashes are computed by loading. But a loose change with
//! the hash of a head is in the document too, and so are the changes that it depends on. A fold therefore
//! leaves copies of the latest changes loose, and edits that are based on any of them need no load.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use automerge::{ActorId, ChangeHash};
use merganser_plugin_sdk::Rejection;
use sha2::{Digest, Sha256};

use crate::chunks::{Chunks, Loose};
use crate::columns::{ACTOR, DIFFERENCE, number};
use crate::contents::{Document, HASH};

/// The actor and sequence number of a change.
type Number<'a> = (&'a [u8], u64);

pub(crate) struct Index<'a> {
    pub(crate) base: Option<Document<'a>>,
    /// The loose changes that are known to be in the base, each before those that it depends on.
    pub(crate) copies: Vec<(ChangeHash, Loose<'a>)>,
    /// The other loose changes.
    pub(crate) new: BTreeMap<ChangeHash, Loose<'a>>,
    /// The heads of the base, and the copies.
    numbers: BTreeMap<ChangeHash, Number<'a>>,
    /// How many changes of each actor the base has.
    counts: BTreeMap<&'a [u8], u64>,
    /// The set has further documents, or bundles.
    has_other_chunks: bool,
}

impl<'a> Index<'a> {
    pub(crate) fn of(chunks: &'a Chunks<'_>) -> Result<Self, Rejection> {
        let base = chunks.documents().next().map(|(_, contents)| Document::read(contents)).transpose()?;
        let mut new: BTreeMap<_, _> = chunks.changes().map(|change| (hash(&change), change)).collect();
        let has_other_chunks = chunks.iter().count() > usize::from(base.is_some()) + new.len();
        let mut numbers: BTreeMap<_, _> = base.iter().flat_map(head_numbers).collect();

        let (mut copies, mut latest) = (Vec::new(), BinaryHeap::new());
        let mut reached = base.as_ref().map_or(&[][..], |base| base.heads);
        loop {
            for hash in hashes(reached) {
                latest.extend(new.get(&hash).map(|change| (change.head.first_operation, hash)));
            }
            let Some((_, hash)) = latest.pop() else { break };
            reached = &[];
            if let Some(copy) = new.remove(&hash) {
                numbers.insert(hash, (copy.head.actor, copy.head.sequence));
                copies.push((hash, copy));
                reached = copy.head.depends_on;
            }
        }
        let counts = base.as_ref().map(counts).unwrap_or_default();
        Ok(Index { base, copies, new, numbers, counts, has_other_chunks })
    }

    /// Returns whether the index decides for every loose change and its dependencies if they are in the base.
    pub(crate) fn is_complete(&self) -> bool {
        let is_known = |hash| self.numbers.contains_key(&hash) || self.new.contains_key(&hash);
        let is_decided = |change: &Loose<'_>| {
            !self.is_number_taken(change) && hashes(change.head.depends_on).all(is_known)
        };
        !self.has_other_chunks && (self.base.is_none() || self.new.values().all(is_decided))
    }

    /// Returns whether the base has a change with this one's actor and sequence number.
    pub(crate) fn is_number_taken(&self, change: &Loose<'_>) -> bool {
        self.counts.get(change.head.actor).is_some_and(|&count| change.head.sequence <= count)
    }

    /// Returns the actor and sequence number of a head of the base, or of a copy.
    pub(crate) fn find(&self, hash: &ChangeHash) -> Option<(ActorId, u64)> {
        self.numbers.get(hash).map(|&(actor, sequence)| (ActorId::from(actor), sequence))
    }

    pub(crate) fn base_heads(&self) -> impl Iterator<Item = ChangeHash> {
        self.base.iter().flat_map(|base| hashes(base.heads))
    }

    /// Returns all hashes that are known to be in the base.
    pub(crate) fn in_base(&self) -> BTreeSet<ChangeHash> {
        let dependencies = self.copies.iter().flat_map(|(_, copy)| hashes(copy.head.depends_on));
        self.base_heads().chain(dependencies).collect()
    }
}

pub(crate) fn hash(change: &Loose<'_>) -> ChangeHash {
    // The hash covers everything after the magic bytes and the checksum.
    ChangeHash(Sha256::digest(&change.chunk[8..]).into())
}

pub(crate) fn hashes(bytes: &[u8]) -> impl Iterator<Item = ChangeHash> {
    bytes.as_chunks::<HASH>().0.iter().map(|hash| ChangeHash(*hash))
}

/// Returns the actor and sequence number of each head, as far as the document says where its heads are.
pub(crate) fn head_numbers<'a>(document: &Document<'a>) -> Vec<(ChangeHash, Number<'a>)> {
    let mut places = document.places;
    let mut heads: Vec<_> =
        hashes(document.heads).map_while(|head| Some((number(&mut places)?, head))).collect();
    heads.sort_unstable();
    let (mut actors, mut sequences) =
        (document.changes.column(0, ACTOR), document.changes.column(0, DIFFERENCE));
    let mut row = 0;
    let mut read = |place: u64| {
        let skipped = place.checked_sub(row)?;
        row = place.checked_add(1)?;
        actors.skip(skipped);
        sequences.skip(skipped);
        let actor = document.actors.get(usize::try_from(actors.next()?).ok()?)?;
        Some((*actor, u64::try_from(sequences.next()?).ok()?))
    };
    heads.into_iter().map_while(|(place, head)| Some((head, read(place)?))).collect()
}

fn counts<'a>(document: &Document<'a>) -> BTreeMap<&'a [u8], u64> {
    let mut counts = vec![0u64; document.actors.len()];
    let mut actors = document.changes.column(0, ACTOR);
    while !actors.is_over() {
        let run = actors.run();
        if let Some(count) = actors.next().and_then(|actor| counts.get_mut(usize::try_from(actor).ok()?)) {
            *count = count.saturating_add(run);
        }
        actors.skip(run - 1);
    }
    document.actors.iter().copied().zip(counts).collect()
}
