//! How far the repair of a damaged range has come: who is asked next, for what, and what need not be sent.
//!
//! ```text
//!   section: slots with the same other primaries
//!     [cursor, upto) ─▶ first peer: a page, which ends at upto ─▶ each other peer: that page, but for what is taken ─▶ cursor = upto
//! ```
//!
//! In: what peers told. Out: the next question. Absent: messages, records and writes, see `refill`.

use crate::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::message::scrub::KEYS_MAX;
use crate::version::Digest;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Slots of a damaged range that have the same other primaries.
#[derive(PartialEq, Eq)]
pub(super) struct Section {
    pub(super) from: Bytes,
    pub(super) to: Bytes,
    pub(super) peers: Vec<NodeId>,
}

/// A range being written anew.
pub(super) struct Refill {
    pub(super) keyspace: KeyspaceId,
    pub(super) from: Bytes,
    pub(super) to: Bytes,
    /// Of the damage that may be given up; None until the disk has told.
    pub(super) seen: Option<u64>,
    pub(super) sections: Vec<Section>,
    /// The section that is being written anew, and which of its peers is asked.
    pub(super) section: usize,
    pub(super) peer: usize,
    /// What lies before it is written anew.
    pub(super) cursor: Bytes,
    /// As far as all peers that were asked from there have told what they hold.
    pub(super) upto: Bytes,
    /// What came from there on, by storage key, and its causality: nobody is to send it again.
    pub(super) taken: BTreeMap<Bytes, Digest>,
    /// Those that could not read all of it.
    pub(super) gaps: BTreeSet<NodeId>,
    pub(super) op: Option<OpId>,
    pub(super) writes: usize,
    pub(super) failed: bool,
    /// The range was removed from the disk, with its damage: the repair is not tried again.
    pub(super) is_removed: bool,
    /// Not before, for the pace's sake.
    pub(super) ready_at: Millis,
    pub(super) until: Millis,
}

impl Refill {
    pub(super) fn new(
        keyspace: KeyspaceId,
        (from, to): (Bytes, Bytes),
        sections: Vec<Section>,
        until: Millis,
    ) -> Refill {
        let mut refill = Refill {
            keyspace,
            cursor: from.clone(),
            upto: from.clone(),
            from,
            to,
            seen: None,
            sections,
            section: 0,
            peer: 0,
            taken: BTreeMap::new(),
            gaps: BTreeSet::new(),
            op: None,
            writes: 0,
            failed: false,
            is_removed: false,
            ready_at: Millis(0),
            until,
        };
        refill.enter_section();
        refill
    }

    /// Nothing is waited for.
    pub(super) fn is_ready(&self) -> bool {
        self.seen.is_some() && self.op.is_none() && self.writes == 0
    }

    /// Who is asked now; None: all have told all.
    pub(super) fn asked(&self) -> Option<NodeId> {
        self.sections.get(self.section)?.peers.get(self.peer).copied()
    }

    /// Stands where its section begins, or, after the last one, at the start again.
    fn enter_section(&mut self) {
        self.taken.clear();
        let section = self.sections.get(self.section);
        self.cursor = section.map_or(self.from.clone(), |section| section.from.clone());
        self.upto = section.map_or(self.to.clone(), |section| section.to.clone());
    }

    /// A peer has told what it holds up to `upto`: now the next one, or all of them go on from there.
    pub(super) fn peer_told(&mut self) {
        self.peer += 1;
        if self.upto > self.cursor && self.asked().is_some() {
            return;
        }
        self.peer = 0;
        self.cursor = self.upto.clone();
        self.taken = self.taken.split_off(&self.cursor);
        match self.sections.get(self.section) {
            Some(section) if self.cursor < section.to => self.upto = section.to.clone(),
            _ => {
                self.section += 1;
                self.enter_section();
            }
        }
    }

    /// What the next peer is asked: a range, and what it need not send of it.
    pub(super) fn question(&mut self) -> (Bytes, Bytes, Vec<(Bytes, Digest)>) {
        let mut taken = self.taken.range(self.cursor.clone()..self.upto.clone());
        let known = taken.by_ref().take(KEYS_MAX).map(|(key, digest)| (key.clone(), *digest)).collect();
        if let Some((next, _)) = taken.next() {
            self.upto = next.clone();
        }
        (self.cursor.clone(), self.upto.clone(), known)
    }
}
