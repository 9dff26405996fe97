//! Logs and counts core's notices, and publishes the changes that they report.

use super::Driver;
use crate::base::restored;
use crate::node::inbox::DeletedKey;
use crate::node::store;
use crate::observability::telemetry::PLUGIN_TARGET;
use crate::observability::telemetry::keys::{key_hash, redacted};
use merganser_core::protocol::event::Notice;

impl Driver {
    pub(super) fn notice(&mut self, notice: Notice) {
        let m = &self.metrics;
        match &notice {
            Notice::CatalogChanged => {
                self.state.topology_changed = true;
                self.access.follow(self.node.catalog());
                self.directory.follow_plugins(&self.node);
                store::follow(&self.db, self.node.catalog());
                self.finalized();
                self.follow_layout();
                tracing::info!(version = self.node.metadata().head.version, "catalog_changed");
            }
            Notice::Forked { node, version } => tracing::error!(
                peer = self.directory.name(*node),
                version,
                "the metadata log has forked; run `merganser cluster recover` through a node on the \
                 side that you want to keep"
            ),
            Notice::Deleted { keyspace, key, deletion } => {
                let (keyspace, key, deletion) = (keyspace.clone(), key.clone(), (**deletion).clone());
                let queued = self.deleted.try_send(DeletedKey { keyspace, key, deletion });
                m.conflict_log_removals_missed.add(queued.is_err().into());
            }
            Notice::HintsReplayed { target } => tracing::info!(target = ?target, "hints_home"),
            Notice::ReadRepair { .. } => m.notices_read_repair.add(1),
            Notice::Joined { recognised } => {
                self.access.mark_joined();
                self.directory.follow_plugins(&self.node);
                self.serving.send_replace(self.node.accepts_requests());
                tracing::info!(recognised, "joined");
            }
            Notice::AwaitingListing => tracing::warn!(
                "this node is being removed as lost, and serves no keys until a majority of the voters has \
                 listed its new disk; if that takes long, see `merganser cluster status`"
            ),
            Notice::Rebuilt => tracing::info!("refilled"),
            Notice::NameInUse { by, rival } => {
                self.serving.send_replace(false);
                let (by, address) = (self.directory.name(*by), &rival.address);
                tracing::error!(
                    by,
                    address,
                    session = rival.boot_id,
                    heard_ms_ago = rival.heard_ms_ago,
                    "another process is running under this node's name; this process has stopped \
                     serving and will exit if that continues"
                );
            }
            Notice::ReportedOutdated { by, said, needed } => {
                let by = self.directory.name(*by);
                tracing::error!(
                    by,
                    said,
                    needed,
                    "a member knows a later state of this node than its data directory holds; if the directory was restored \
                     from a copy, stop the node, create the empty file RESTORED in it and start the node again"
                );
            }
            Notice::Outlived { disk } => {
                tracing::warn!(
                    ?disk,
                    "another process temporarily ran under this node's name; this process continues, \
                     and its data is being rebuilt"
                );
            }
            Notice::ClockOff { ahead_ms } => {
                tracing::warn!(
                    ahead_ms,
                    "this node's clock is skewed from the other members' clocks; it refuses writes \
                     that are ordered or expired by time"
                );
            }
            Notice::ClockRight => tracing::info!("this node's clock is in sync again"),
            Notice::Member { node, state } => tracing::info!(?node, ?state, "member"),
            Notice::AddressChanged { node, address } => {
                tracing::warn!(?node, address, "member_address_changed");
            }
            Notice::EmptyDisk { node, disk } => tracing::warn!(?node, ?disk, "member_disk_is_empty"),
            Notice::AllReplicasEmpty { nodes, keyspaces } => {
                m.notices_range_lost.add(1);
                let nodes: Vec<String> = nodes.iter().map(|node| self.directory.name(*node)).collect();
                let cause = "all replicas of some keys came back with empty data directories";
                tracing::error!(?nodes, ?keyspaces, cause, "keys_may_be_lost");
            }
            Notice::OutdatedDiskKept { reason, waits_for, has_single_copies } => {
                let members: Vec<String> = waits_for.iter().map(|node| self.directory.name(*node)).collect();
                tracing::error!("{}", restored::advice(*reason, &members, *has_single_copies, self.db.dir()));
            }
            Notice::OldDisk { node, disk } => tracing::error!(?node, ?disk, "member_disk_is_old"),
            Notice::Forgotten { node, disk } => tracing::warn!(?node, ?disk, "member_disk_is_forgotten"),
            Notice::WroteBack { keyspace, key } => {
                m.notices_wrote_back.add(1);
                tracing::debug!(keyspace, key_blake3 = %key_hash(key), "resolution_stored");
            }
            Notice::PluginFailed { plugin, keyspace, reason } => {
                tracing::warn!(%plugin, keyspace, advice = "see `merganser plugin logs`", "plugin_failed");
                tracing::warn!(target: PLUGIN_TARGET, %plugin, keyspace, "{reason}");
            }
            Notice::Quarantined { keyspace, key, reason } => {
                tracing::warn!(keyspace, key_blake3 = %key_hash(key), "operand_set_aside");
                tracing::warn!(target: PLUGIN_TARGET, keyspace, "{reason}");
            }
            Notice::BreakerTripped { keyspace, key } => {
                m.notices_breaker.add(1);
                tracing::warn!(keyspace, key_blake3 = %key_hash(key), "resolutions_stopped");
            }
            Notice::LargeContext { keyspace, key, spans } => {
                m.notices_large_context.add(1);
                tracing::warn!(keyspace, key_blake3 = %key_hash(key), spans, "large_context");
            }
            Notice::KeyTooLarge { keyspace, key, size_bytes } => {
                m.notices_key_too_large.add(1);
                tracing::warn!(keyspace, key_blake3 = %key_hash(key), size_bytes, "key_too_large");
            }
            Notice::CorruptRecord { key, reason } => {
                m.notices_corrupt_record.add(1);
                tracing::error!(storage_key = redacted(key), reason, "corrupt_record");
            }
            Notice::RangeLost { keyspace, from, to, peers } => {
                m.notices_range_lost.add(1);
                tracing::error!(
                    keyspace,
                    from = redacted(from),
                    to = redacted(to),
                    ?peers,
                    "keys_may_be_lost"
                );
            }
            Notice::Amnesia { seen, issued } => {
                m.notices_amnesia.add(1);
                tracing::error!(%seen, issued, "amnesia");
            }
            Notice::Divergence { keyspace, key, mine, theirs, peer, suspect } => {
                let key_blake3 = key_hash(key);
                tracing::error!(keyspace, %key_blake3, ?mine, ?theirs, ?peer, ?suspect, "replicas_diverge");
            }
            Notice::LeafCorrected { keyspace, slot } => {
                tracing::error!(keyspace = keyspace.0, slot = slot.0, "leaf_corrected");
            }
            Notice::DotReused { dot, key } => {
                m.notices_dot_reused.add(1);
                tracing::error!(%dot, storage_key = redacted(key), "dot_reused");
            }
        }
    }

    /// Updates links and views after the layout has changed.
    fn follow_layout(&mut self) {
        let layout = &self.node.metadata().layout;
        if self.state.layout.as_ref() != Some(layout) {
            if let Some(moving) = &layout.moving {
                tracing::info!(plan = %moving.record.digest, edits = moving.record.summary, phase = ?moving.phase, arrived = moving.arrived().share(), "members_change");
            }
            // Report disk usage soon, because a new change is divided into arcs by current usage.
            self.state.layout = Some(layout.clone());
            self.state.disks.measure_soon();
            self.directory.follow(&self.node);
        }
    }
}
