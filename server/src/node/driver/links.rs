//! Keeps one link for each peer, and tells core when it comes and goes.

use super::{Driver, Link};
use merganser_core::base::id::{Millis, NodeId};
use merganser_core::protocol::event::Event;
use merganser_proto::internal::v1::{Messages, frame};

impl Driver {
    pub(super) fn link_up(&mut self, now: Millis, peer: NodeId, link: Link) {
        let session = link.boot_id;
        if self.state.stopping.as_ref().is_some_and(|stopping| stopping.links_closed) {
            return link.outbox.close(None);
        }
        if let Err(told) = self.node.may_link(peer, session, link.protocol) {
            self.metrics.links_refused_in_use.add(1);
            let reason =
                "another process is running under that name; two nodes must not share a name".to_owned();
            if self.directory.refusals.note(Some(peer), &reason) {
                let peer = self.directory.name(peer);
                tracing::error!(peer, session, reason, "second_process");
            }
            let messages = Messages { messages: vec![told.encode()], ..Messages::default() };
            link.outbox.push_first(frame::Frame::Messages(messages));
            return link.outbox.close(Some(reason));
        }
        self.directory.refusals.linked(peer);
        if let Some(older) = self.state.links.insert(peer, link) {
            older.outbox.close(None);
            self.handle(now, Event::Link { peer, up: false });
        }
        self.start_storage_reports(peer);
        self.state.topology_changed = true;
        self.handle(now, Event::Link { peer, up: true });
    }

    /// Closes links to peers that support only protocols older than the finalized one. They were offline
    /// during finalization.
    pub(super) fn finalized(&self) {
        let protocol = self.node.catalog().protocol();
        let finalized = self.node.catalog().finalized();
        if self.directory.finalized.set(finalized) != finalized {
            tracing::info!(%protocol, "finalized");
        }
        for (peer, link) in self.state.links.iter().filter(|(_, link)| link.protocol < protocol) {
            let peer = self.directory.name(*peer);
            tracing::warn!(peer, speaks = %link.protocol, finalized = %protocol, "peer_too_old");
            link.outbox.close(None);
        }
    }

    pub(super) fn link_down(&mut self, now: Millis, peer: NodeId, number: u64) {
        // Ignore the closing of a link that has already been replaced.
        if self.state.links.get(&peer).is_some_and(|link| link.number == number) {
            self.state.links.remove(&peer);
            self.forget_storage_report(peer);
            self.state.topology_changed = true;
            self.handle(now, Event::Link { peer, up: false });
        }
    }

    /// Closes all links, so that peers notice at once and continue without this node.
    pub(super) fn close_links(&mut self, now: Millis) {
        let links = std::mem::take(&mut self.state.links);
        for (peer, link) in links {
            link.outbox.close(None);
            self.handle(now, Event::Link { peer, up: false });
        }
    }
}
