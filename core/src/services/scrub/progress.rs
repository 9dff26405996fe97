//! The progress of a damaged range's rebuild: which peer to ask next, for which keys, and which of them it
//! need not send.
//!
//! ```text
//!   section: slots with the same other primaries
//!     [cursor, upto) ─▶ first peer: a page, which ends at upto
//!                    ─▶ each other peer: the same page, without what was received ─▶ cursor = upto
//! ```
//!
//! `rebuild` sends the messages and performs the writes.

use crate::base::id::{KeyspaceId, Millis, NodeId, OpId};
use crate::model::version::Digest;
use crate::protocol::message::scrub::KEYS_MAX;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Slots of a damaged range that have the same other primaries.
#[derive(PartialEq, Eq)]
pub(super) struct Section {
    pub(super) from: Bytes,
    pub(super) to: Bytes,
    pub(super) peers: Vec<NodeId>,
}

/// The state of rebuilding one damaged range.
pub(super) struct Rebuild {
    pub(super) keyspace: KeyspaceId,
    pub(super) from: Bytes,
    pub(super) to: Bytes,
    /// The number of the latest damage that may be discarded, or `None` until storage has reported it.
    pub(super) seen: Option<u64>,
    pub(super) sections: Vec<Section>,
    /// The index of the section being rebuilt. `peer` is the index of its current peer.
    pub(super) section: usize,
    pub(super) peer: usize,
    /// Everything before this key is rebuilt.
    pub(super) cursor: Bytes,
    /// The key up to which all peers asked so far have sent what they hold after `cursor`.
    pub(super) upto: Bytes,
    /// The causality digests of the records received after `cursor`, by storage key. Peers need not send
    /// those again.
    pub(super) taken: BTreeMap<Bytes, Digest>,
    /// The peers that could not read all of the range.
    pub(super) gaps: BTreeSet<NodeId>,
    pub(super) op: Option<OpId>,
    pub(super) writes: usize,
    pub(super) failed: bool,
    /// Whether the range was removed from the disk together with its damage. The rebuild is then not retried.
    pub(super) is_removed: bool,
    /// The earliest time of the next step, because of the rate limit.
    pub(super) ready_at: Millis,
    pub(super) until: Millis,
}

impl Rebuild {
    pub(super) fn new(
        keyspace: KeyspaceId,
        (from, to): (Bytes, Bytes),
        sections: Vec<Section>,
        until: Millis,
    ) -> Rebuild {
        let mut rebuild = Rebuild {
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
        rebuild.enter_section();
        rebuild
    }

    /// Returns whether no reply or write is outstanding.
    pub(super) fn is_ready(&self) -> bool {
        self.seen.is_some() && self.op.is_none() && self.writes == 0
    }

    /// Returns the peer to ask now, or `None` once all peers have sent everything.
    pub(super) fn current_peer(&self) -> Option<NodeId> {
        self.sections.get(self.section)?.peers.get(self.peer).copied()
    }

    /// Moves the cursor to the start of the current section or, after the last one, back to the start of the
    /// range.
    fn enter_section(&mut self) {
        self.taken.clear();
        let section = self.sections.get(self.section);
        self.cursor = section.map_or(self.from.clone(), |section| section.from.clone());
        self.upto = section.map_or(self.to.clone(), |section| section.to.clone());
    }

    /// Advances after a peer has sent what it holds up to `upto`: to the next peer, or to the next page with
    /// the first peer.
    pub(super) fn on_peer_replied(&mut self) {
        self.peer += 1;
        if self.upto > self.cursor && self.current_peer().is_some() {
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

    /// Returns the next request: a range, and the records in it that the peer need not send.
    pub(super) fn next_request(&mut self) -> (Bytes, Bytes, Vec<(Bytes, Digest)>) {
        let mut taken = self.taken.range(self.cursor.clone()..self.upto.clone());
        let known = taken.by_ref().take(KEYS_MAX).map(|(key, digest)| (key.clone(), *digest)).collect();
        if let Some((next, _)) = taken.next() {
            self.upto = next.clone();
        }
        (self.cursor.clone(), self.upto.clone(), known)
    }
}
