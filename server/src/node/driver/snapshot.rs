//! Collects the node's state for status views and metrics.

use super::Driver;
use crate::node::inbox::Snapshot;
use crate::node::verify::Verifier;
use crate::observability::metrics::{self, metric};
use merganser_core::base::id::{Millis, NodeId};
use merganser_core::cluster::membership::MemberState;
use merganser_core::model::catalog::Protocol;

impl Driver {
    pub(super) fn snapshot(&mut self, now: Millis) -> Snapshot {
        let status = self.node.status(now);
        let m = &self.metrics;
        let iterations = m.driver_turns.get().max(1) as f64;
        let breakers = self.plugins.breakers();
        let scrub = self.node.scrub();
        let verified = self.verifier.as_ref().map(Verifier::progress).unwrap_or_default();
        let overdue_ms = |deadline: Option<Millis>| deadline.map_or(0, |at| now.since(at)) as f64;
        let mut metrics = vec![
            metric(
                "events_per_turn",
                "Average number of events handled per event loop iteration.",
                m.driver_events.get() as f64 / iterations,
            ),
            metric("in_flight", "Client requests in flight.", status.in_flight as f64),
            metric("links", "Open peer connections.", self.state.links.len() as f64),
            metric(
                "plugin_queue_bytes",
                "Total input size of queued plugin calls, in bytes.",
                self.plugins.waiting_bytes() as f64,
            ),
            metric(
                "plugins_pending",
                "Built-in plugins that this node has yet to compile ahead of their first use.",
                crate::node::resolve::precompile::pending() as f64,
            ),
            metric(
                "plugin_breakers_open",
                "Open plugin circuit breakers. There is one breaker per keyspace and plugin.",
                breakers.iter().filter(|(_, open)| *open).count() as f64,
            ),
            metric(
                "scrub_pass_bytes",
                "Bytes read in the scrub's current or last pass, across restarts.",
                scrub.pass_bytes as f64,
            ),
            metric(
                "scrub_overdue_ms",
                "Time by which the scrub's current pass has exceeded the scrub period. Should be 0.",
                overdue_ms(scrub.pass_deadline),
            ),
            metric(
                "verifier_pass_bytes",
                "Bytes read in the verifier's current or last pass, across restarts.",
                verified.bytes as f64,
            ),
            metric(
                "verifier_overdue_ms",
                "Time by which the verifier's current pass has exceeded the scrub period. Should be 0.",
                overdue_ms(verified.deadline),
            ),
        ];
        metrics.extend(m.list());
        let of_storage = self.db.metrics();
        metrics.extend(metrics::of_storage(&of_storage, self.db.pressure()));
        metrics.extend(status.metrics.iter().map(|(name, help, value)| metric(name, help, *value)));
        let (layout, mut members) = (self.node.metadata().layout.clone(), self.node.members(now));
        members.retain(|member| !layout.is_invited(member.node) || member.node == self.directory.this);
        let mut snapshot = Snapshot {
            layout,
            remedy: self.node.metadata().remedy(),
            coming_protocol: self.node.catalog().finalized().unwrap_or_else(|| {
                self.state
                    .links
                    .values()
                    .map(|link| link.protocol)
                    .fold(self.directory.protocol, Protocol::min)
            }),
            transfer: self.node.transfer(now),
            unreported: self.node.awaited().unwrap_or_default(),
            stored_bytes: of_storage.table_bytes + of_storage.memtable_bytes,
            actor: status.incarnation.actor.0,
            drained: self.node.drain(now).is_some(),
            members,
            storage: self.state.disks.reports.clone(),
            metadata_log: self.node.metadata_log(),
            hints: self.node.hints(now),
            repair: self.node.repair_views(now),
            datacenters: self.node.datacenter_views(now),
            scrub,
            collection: self.node.collection(now),
            hot_keys: self.node.hot_keys(now),
            metrics,
            damaged_pieces: of_storage.damaged_pieces,
            syncs: of_storage.sync_times,
            breakers,
        };
        add_backlog_ages(&mut snapshot, self.directory.started.elapsed().as_millis() as u64);
        snapshot
    }
}

/// Adds the ages of the oldest waiting work to the metrics. Hints and repair cannot proceed for a member that is down.
fn add_backlog_ages(snapshot: &mut Snapshot, uptime_ms: u64) {
    let is_up =
        |node: NodeId| snapshot.members.iter().any(|it| it.node == node && it.state != MemberState::Down);
    let hints = snapshot.hints.iter().filter(|view| is_up(view.target));
    let hint_ms = hints.filter_map(|view| view.oldest_ms).max();
    let repairs = snapshot.repair.iter().filter(|view| view.branches > 0 && is_up(view.peer));
    let repair_ms = repairs.map(|view| view.proven_equal_ms_ago.unwrap_or(uptime_ms)).max();
    for (name, help, age_ms) in [
        (
            "tombstone_age_ms",
            "Age of the oldest tombstone that is waiting for garbage collection.",
            snapshot.collection.oldest_ms,
        ),
        ("member_hint_age_max_ms", "Age of the oldest hint for any member that is up.", hint_ms),
        (
            "repair_behind_max_ms",
            "Longest time since anti-entropy proved this node equal to a member that is up.",
            repair_ms,
        ),
    ] {
        snapshot.metrics.push(metric(name, help, age_ms.unwrap_or(0) as f64));
    }
}
