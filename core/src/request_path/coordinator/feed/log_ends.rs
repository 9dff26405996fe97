//! Remembers where the logs of the other members recently ended, so that a feed can start while one of them is down.
//!
//! A member that seems down may be taking writes, so its log cannot be skipped when it is back. But all that it logs
//! from now on follows any end that it has reported. Without such an end, the consumer reads its whole log.
//!
//! Skipping entries by their timestamps would need no messages, but would lose changes under a wrong clock.

use super::local_members;
use crate::base::id::{DiskId, NodeId, OpId};
use crate::model::change_log::Position;
use crate::protocol::message::Message;
use crate::protocol::message::change_log::{LogMessage, LogPage, LogRequest};
use crate::request_path::cluster_view::ClusterView;
use crate::request_path::coordinator::Coordinator;
use crate::runtime::step::StepContext;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct LogEnds {
    /// The logs of one disk share their positions, so one end serves all keyspaces.
    pub(super) known: BTreeMap<NodeId, (DiskId, Position)>,
    /// The latest request.
    asked: Option<(OpId, NodeId, DiskId)>,
}

impl LogEnds {
    /// Records the end of a page, if it answers the latest request.
    pub(super) fn on_page(&mut self, op: OpId, page: &LogPage) {
        if let Some((_, node, disk)) = self.asked.filter(|(asked, ..)| *asked == op) {
            self.known.insert(node, (disk, page.end));
        }
    }
}

impl Coordinator {
    /// Asks the next member where its logs end, if any keyspace has a feed. Runs once per gossip period.
    pub(crate) fn ask_log_end(&mut self, ctx: &mut StepContext, cluster_view: &ClusterView) {
        let (ends, metadata) = (&mut self.feeds.log_ends, cluster_view.metadata_service);
        let Some(entry) = metadata.all().find(|entry| entry.settings.is_logged()) else { return };
        ends.known.retain(|node, _| metadata.layout().has(*node));
        let previous = ends.asked.map(|(_, node, _)| node);
        let others =
            local_members(cluster_view).filter(|node| *node != ctx.config.node && cluster_view.is_up(*node));
        // The members take turns in the order of their ids.
        let Some(node) = others.min_by_key(|node| (Some(*node) <= previous, *node)) else { return };
        let Some(boot_info) = cluster_view.membership.boot_info_of(node) else { return };
        let request = LogRequest {
            keyspace: entry.id,
            epoch: entry.settings.feed_history.epoch,
            disk: boot_info.disk,
            after: Position::END,
            slots: Vec::new(),
            entries_max: 0,
            last_seen: None,
        };
        let op = ctx.op();
        ends.asked = Some((op, node, request.disk));
        ctx.send(node, Message::Log(ctx.plan, LogMessage::Read(op, request)));
    }
}
