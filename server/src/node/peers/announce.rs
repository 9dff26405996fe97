//! Sends a peer the members' addresses and the list of nodes that this node is linked with.

use super::link::Shared;
use crate::cluster::addresses::AddressBook;
use crate::cluster::readiness;
use crate::net::outbox::Outbox;
use merganser_core::base::id::NodeId;
use merganser_proto::internal::v1::{Announcements, Messages, frame};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Changes are batched for this long. This also slows down two processes with the same name that keep
/// superseding each other.
const PAUSE: Duration = Duration::from_millis(100);
/// Interval at which lost links are reported to a peer that may be waiting to become ready.
const LINKS_PERIOD: Duration = Duration::from_secs(1);

/// Queues the first announcements ahead of all messages, and sends later ones until the result is dropped.
pub(super) fn start(shared: &Shared, peer: NodeId, outbox: Arc<Outbox>) -> JoinSet<()> {
    let (book, pairs) = (Arc::clone(&shared.addresses), Arc::clone(&shared.pairs));
    let mut changes = book.subscribe();
    let mut announcer = Announcer { book, peer, outbox, sent: BTreeMap::new(), linked: pairs.linked() };
    // The first frame always contains at least this node's own announcement.
    announcer.send(false);
    let peer_is_ready_by = Instant::now() + readiness::WAIT_MAX;
    let mut task = JoinSet::new();
    task.spawn(async move {
        loop {
            tokio::select! {
                biased;
                _ = changes.changed() => sleep(PAUSE).await,
                () = sleep(LINKS_PERIOD), if Instant::now() < peer_is_ready_by => {}
            }
            let (before, now) = (announcer.linked.len(), pairs.linked());
            announcer.linked.retain(|node| now.contains(node));
            announcer.send(announcer.linked.len() < before);
        }
    });
    task
}

struct Announcer {
    book: Arc<AddressBook>,
    peer: NodeId,
    outbox: Arc<Outbox>,
    /// The version of each announcement that the peer was sent.
    sent: BTreeMap<NodeId, u64>,
    /// The links that were up when this one began, and still are.
    linked: BTreeSet<NodeId>,
}

impl Announcer {
    fn send(&mut self, links_have_ended: bool) {
        let addresses = self.book.news_for(self.peer, &mut self.sent);
        if links_have_ended || !addresses.is_empty() {
            let linked = self.linked.iter().map(|node| node.0).collect();
            let announcements = Some(Announcements { addresses, linked });
            self.outbox.push_first(frame::Frame::Messages(Messages { announcements, ..Messages::default() }));
        }
    }
}
