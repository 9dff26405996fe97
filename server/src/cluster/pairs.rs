//! What this node knows about its connections with each peer, shared by the tasks that dial and accept.

use crate::net::lookup::Lookups;
use merganser_core::base::id::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// One [`Pair`] for each member, and for each other authenticated node.
#[derive(Default)]
pub(crate) struct Pairs(Mutex<BTreeMap<NodeId, Arc<Pair>>>);

/// The connection state between this node and one peer.
#[derive(Default)]
pub(crate) struct Pair {
    /// The peer's boot id on each link that is up. There are two only while one link replaces another.
    boot_ids: watch::Sender<Vec<u64>>,
    /// Interrupts the backoff between two attempts to dial.
    pub(crate) dial_now: Notify,
    pub(crate) lookups: Lookups,
    pub(crate) seen: Mutex<Seen>,
}

/// The history of a pair since this node started.
#[derive(Default)]
pub(crate) struct Seen {
    was_linked: bool,
    /// An attempt to dial has got past the name lookup and failed.
    pub(crate) was_tried: bool,
    /// Since the last link, the peer's address was answered by a node that does not accept this one as a fellow member.
    pub(crate) is_foreign: bool,
    /// The nodes that the peer is linked with. `None` if it has not reported them, as nodes of earlier
    /// releases never do.
    pub(crate) links: Option<BTreeSet<NodeId>>,
}

/// Counts a link as up until it is dropped.
pub(crate) struct Linked<'a>(&'a Pair, u64);

impl Drop for Linked<'_> {
    fn drop(&mut self) {
        self.0.boot_ids.send_modify(|boot_ids| {
            if let Some(index) = boot_ids.iter().position(|boot_id| *boot_id == self.1) {
                boot_ids.remove(index);
            }
        });
    }
}

impl Pair {
    pub(crate) fn link(&self, boot_id: u64) -> Linked<'_> {
        self.boot_ids.send_modify(|boot_ids| boot_ids.push(boot_id));
        *self.seen.lock() = Seen { was_linked: true, ..Seen::default() };
        Linked(self, boot_id)
    }

    pub(crate) fn is_linked(&self) -> bool {
        !self.boot_ids.borrow().is_empty()
    }

    /// Waits until the peer's boot ids on the links that are up satisfy `condition`.
    pub(crate) async fn until(&self, condition: impl Fn(&[u64]) -> bool) {
        // The sender is a field of `self`, so the wait cannot fail.
        let _ = self.boot_ids.subscribe().wait_for(|boot_ids| condition(boot_ids)).await;
    }
}

impl Pairs {
    pub(crate) fn with(&self, peer: NodeId) -> Arc<Pair> {
        Arc::clone(self.0.lock().entry(peer).or_default())
    }

    pub(crate) fn linked(&self) -> BTreeSet<NodeId> {
        self.0.lock().iter().filter(|(_, pair)| pair.is_linked()).map(|(peer, _)| *peer).collect()
    }

    /// Returns whether a node of another cluster may be at this member's address.
    pub(crate) fn is_foreign(&self, member: NodeId) -> bool {
        self.0.lock().get(&member).is_some_and(|pair| pair.seen.lock().is_foreign)
    }

    /// Returns those of `members` that this node has not linked with since it started, although they may be
    /// running. Without any link, these are the members that it has not tried yet; otherwise they are those
    /// that a linked peer sees.
    pub(crate) fn awaited(&self, members: &[NodeId]) -> Vec<NodeId> {
        let linked = self.linked();
        let seen_by_peers: Vec<_> =
            linked.iter().map(|peer| self.with(*peer).seen.lock().links.clone()).collect();
        let is_awaited = |member: &NodeId| {
            let pair = self.with(*member);
            let seen = pair.seen.lock();
            let may_run = match linked.is_empty() {
                true => !seen.was_tried,
                false => seen_by_peers
                    .iter()
                    .any(|links| links.as_ref().is_none_or(|links| links.contains(member))),
            };
            may_run && !seen.was_linked
        };
        members.iter().copied().filter(is_awaited).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_awaits_the_members_that_it_has_not_tried_or_that_its_peers_see() {
        let (pairs, members @ [b, c, d]) = (Pairs::default(), [2, 3, 4].map(NodeId));
        pairs.with(c).seen.lock().was_tried = true;
        assert_eq!(pairs.awaited(&members), [b, d]);

        let with_b = pairs.with(b);
        let _link = with_b.link(7);
        assert_eq!(
            pairs.awaited(&members),
            [c, d],
            "a peer that has not announced its links may see anybody"
        );
        with_b.seen.lock().links = Some([c].into());
        assert_eq!(pairs.awaited(&members), [c]);
        drop(pairs.with(c).link(8));
        assert_eq!(pairs.awaited(&members), []);
    }
}
