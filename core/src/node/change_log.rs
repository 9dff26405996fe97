//! Connects the change logs to the node, and passes their pages to whoever asked for them.

use super::Node;
use crate::base::id::{Millis, NodeId};
use crate::protocol::event::Effects;
use crate::protocol::message::change_log::LogMessage;
use crate::runtime::step::StepContext;
use crate::services::change_log::{ChangeLogs, LogView};

impl Node {
    /// Calls a handler of the change logs.
    pub(super) fn enter_change_logs<T>(
        &mut self,
        now: Millis,
        effects: &mut Effects,
        handler: impl FnOnce(&mut ChangeLogs, &mut StepContext, LogView) -> T,
    ) -> T {
        let view = LogView { metadata_service: &self.metadata_service, membership: &self.membership };
        handler(&mut self.change_logs, &mut self.node_services.step_context(now, effects), view)
    }

    pub(super) fn log_view(&self) -> LogView<'_> {
        LogView { metadata_service: &self.metadata_service, membership: &self.membership }
    }

    pub(super) fn on_log_message(
        &mut self,
        now: Millis,
        from: NodeId,
        message: LogMessage,
        effects: &mut Effects,
    ) {
        match message {
            LogMessage::Read(op, request) => self.enter_change_logs(now, effects, |logs, ctx, view| {
                logs.serve(ctx, view, (from, op), request)
            }),
            LogMessage::Page(op, page) if self.change_logs.awaits(op) => {
                self.enter_change_logs(now, effects, |logs, ctx, view| {
                    logs.page_received(ctx, view, op, page)
                })
            }
            LogMessage::Page(op, page) => {
                self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
                    component.on_log_page(ctx, cluster_view, (op, from), page)
                })
            }
        }
    }

    /// Returns the maximum size of all logs, or 0 while the size of the disk is unknown.
    pub(super) fn change_log_bytes_limit(&self) -> u64 {
        let disk_bytes = self.transfers.disk.stored_bytes.saturating_add(self.transfers.disk.available_bytes);
        disk_bytes / 100 * self.node_services.config.change_log_percent
    }

    /// Trims and copies the logs, and notes where those of another node end. Runs once per gossip period.
    pub(super) fn change_log_period(&mut self, now: Millis, effects: &mut Effects) {
        let limit_bytes = self.change_log_bytes_limit();
        self.enter_change_logs(now, effects, |logs, ctx, view| logs.period(ctx, view, limit_bytes));
        self.enter_coordinator(now, effects, |component, ctx, cluster_view| {
            component.ask_log_end(ctx, cluster_view)
        });
    }
}
