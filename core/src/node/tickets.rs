//! Routes each storage or plugin result to the component that owns its ticket. Only that component knows what
//! the ticket is for.

use super::Node;
use crate::base::id::{Millis, Ticket};
use crate::model::plugin::PluginAnswer;
use crate::protocol::event::{Effects, Record, ScanPage, StorageFailure};
use crate::runtime::step::Component;

impl Node {
    /// Routes the result of a plugin call.
    pub(super) fn on_plugin_done(
        &mut self,
        now: Millis,
        ticket: Ticket,
        answer: PluginAnswer,
        effects: &mut Effects,
    ) {
        match self.node_services.numbers.take_component(ticket) {
            Some(Component::Reads) => self.enter_reads(now, effects, |component, ctx, cluster_view| {
                component.plugin_done(ctx, cluster_view, ticket, answer)
            }),
            Some(Component::Writes) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                component.plugin_done(ctx, cluster_view, ticket, answer)
            }),
            Some(Component::Replica) => self.enter_replica(now, effects, |component, ctx, components| {
                component.plugin_done(ctx, components, ticket, answer)
            }),
            // No other component calls plugins.
            _ => {}
        }
    }

    /// Routes the result of a storage scan.
    pub(super) fn on_scan_done(
        &mut self,
        now: Millis,
        ticket: Ticket,
        result: Result<ScanPage, StorageFailure>,
        effects: &mut Effects,
    ) {
        match self.node_services.numbers.take_component(ticket) {
            Some(Component::AntiEntropy) => {
                self.enter_anti_entropy(now, effects, |component, ctx, place| {
                    component.scanned(ctx, place, ticket, result);
                });
            }
            Some(Component::Scrub) => {
                self.enter_scrub(now, effects, |component, ctx, place| {
                    component.scanned(ctx, place, ticket, result)
                });
            }
            Some(Component::Hints) => {
                self.enter_hints(now, effects, |component, ctx, place| {
                    component.scanned(ctx, place, ticket, result)
                });
            }
            Some(Component::TombstoneGc) => {
                self.enter_tombstone_gc(now, effects, |component, ctx, cluster_view| {
                    component.scanned(ctx, cluster_view, ticket, result)
                });
            }
            Some(Component::Scans) => {
                self.enter_scans(now, effects, |component, ctx, place| {
                    component.scanned(ctx, place, ticket, result);
                });
            }
            Some(Component::Purge) => {
                self.enter_purge(now, effects, |component, ctx| component.on_scanned(ctx, ticket, result));
            }
            Some(Component::MetadataService) => self
                .enter_metadata(now, effects, |component, ctx, _| component.on_scanned(ctx, ticket, result)),
            Some(Component::Transfers) => self.enter_transfers(now, effects, |component, ctx, place, _| {
                component.scanned(ctx, place, ticket, result)
            }),
            Some(Component::Membership) => self
                .enter_membership(now, effects, |component, ctx| component.on_scanned(ctx, ticket, result)),
            Some(Component::Writes) => self.enter_writes(now, effects, |component, ctx, cluster_view| {
                component.write_backs.swept(ctx, cluster_view, ticket, result)
            }),
            Some(Component::ChangeLogs) => {
                if let Some(page) = result.as_ref().ok().filter(|page| !page.damaged.is_empty()) {
                    self.on_damage(now, page.damaged.clone(), effects);
                }
                self.enter_change_logs(now, effects, |logs, ctx, view| {
                    logs.scanned(ctx, view, ticket, result)
                })
            }
            Some(Component::Reads | Component::Replica) | None => {}
        }
    }

    /// Routes the result of a storage read.
    pub(super) fn on_read_done(
        &mut self,
        now: Millis,
        ticket: Ticket,
        result: Result<Option<Record>, StorageFailure>,
        effects: &mut Effects,
    ) {
        match self.node_services.numbers.take_component(ticket) {
            Some(Component::Scrub) => {
                self.enter_scrub(now, effects, |component, ctx, _| component.read(ctx, ticket, result))
            }
            Some(Component::Hints) => {
                self.enter_hints(now, effects, |component, ctx, place| {
                    component.read(ctx, place, ticket, result)
                });
            }
            Some(Component::TombstoneGc) => {
                self.enter_tombstone_gc(now, effects, |component, ctx, cluster_view| {
                    component.read(ctx, cluster_view, ticket, result)
                });
            }
            Some(Component::MetadataService) => {
                self.enter_metadata(now, effects, |component, ctx, membership| {
                    component.on_read(ctx, membership, ticket, result)
                })
            }
            Some(Component::Reads) => self.enter_reads(now, effects, |component, ctx, cluster_view| {
                component.read(ctx, cluster_view, ticket, result)
            }),
            Some(Component::Replica) => self.enter_replica(now, effects, |component, ctx, components| {
                component.read(ctx, components, ticket, result)
            }),
            Some(Component::Transfers) => self.enter_transfers(now, effects, |component, ctx, place, _| {
                component.progress_read(ctx, place, ticket, result.ok().flatten())
            }),
            Some(
                Component::Membership
                | Component::Writes
                | Component::AntiEntropy
                | Component::Scans
                | Component::Purge
                | Component::ChangeLogs,
            )
            | None => {}
        }
    }

    /// Routes the result of a storage write.
    pub(super) fn on_write_done(&mut self, now: Millis, ticket: Ticket, is_ok: bool, effects: &mut Effects) {
        self.change_logs.batch_finished(ticket, is_ok);
        match self.node_services.numbers.take_component(ticket) {
            Some(Component::AntiEntropy) => {
                self.anti_entropy.stored(&self.node_services.config, ticket, is_ok)
            }
            Some(Component::Hints) => {
                self.enter_hints(now, effects, |component, ctx, _| component.written(ctx, ticket, is_ok));
            }
            Some(Component::TombstoneGc) => {
                self.enter_membership(now, effects, |component, ctx| {
                    component.on_written(ctx, ticket, is_ok)
                });
                self.enter_tombstone_gc(now, effects, |component, _, cluster_view| {
                    component.written(cluster_view, ticket, is_ok)
                });
            }
            Some(Component::Purge) => {
                self.enter_purge(now, effects, |component, ctx| component.on_written(ctx, ticket, is_ok));
            }
            Some(Component::Membership) => {
                self.enter_membership(now, effects, |component, ctx| component.on_written(ctx, ticket, is_ok))
            }
            Some(Component::MetadataService) => {
                self.enter_metadata(now, effects, |component, ctx, membership| {
                    component.on_written(ctx, membership, ticket, is_ok)
                })
            }
            Some(Component::Scrub) => {
                self.anti_entropy.stored(&self.node_services.config, ticket, is_ok);
                self.enter_scrub(now, effects, |component, ctx, _| component.written(ctx, is_ok));
            }
            Some(Component::Replica) => self.enter_replica(now, effects, |component, ctx, components| {
                component.written(ctx, components, ticket, is_ok)
            }),
            Some(Component::Transfers) => self.enter_transfers(now, effects, |component, ctx, place, _| {
                component.written(ctx, place, ticket, is_ok)
            }),
            Some(Component::ChangeLogs) => {
                self.enter_change_logs(now, effects, |logs, ctx, view| logs.written(ctx, view, ticket, is_ok))
            }
            Some(Component::Reads | Component::Writes | Component::Scans) | None => {}
        }
    }
}
