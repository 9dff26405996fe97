//! The node's metrics: counters since startup, and gauges of current work.

use crate::base::id::Millis;
use crate::node::Node;

impl Node {
    /// Returns each metric's name, help text and value.
    pub(super) fn metrics(&self, now: Millis) -> Vec<(&'static str, &'static str, f64)> {
        let (c, m) = (&self.node_services.counters, &self.membership.counters);
        let (multiplier, suspect, down) = self.membership.presence();
        let (hints, hint_bytes) = self.hints.totals();
        let rebuild = self.rebuild_progress();
        let collection = self.collection(now);
        let (metadata_log, layout) = (self.metadata_log(), self.metadata_service.layout());
        let metrics = vec![
            ("writes", "client writes coordinated", c.writes),
            ("reads", "client reads coordinated", c.reads),
            ("forwards", "requests forwarded to a replica", c.forwards),
            (
                "atomic_rounds",
                "Paxos rounds begun on atomic keys and checked writes; a get normally needs none",
                c.atomic_rounds,
            ),
            (
                "atomic_rounds_outbid",
                "Paxos rounds that met a higher ballot and were repeated",
                c.atomic_outbid,
            ),
            (
                "writes_uncertain",
                "writes that timed out after a dot was issued, so their outcome is unknown",
                c.uncertain,
            ),
            ("requests_refused", "requests answered with an error before anything was stored", c.refused),
            (
                "requests_shed_by_cost",
                "requests rejected because the cost of requests in flight or the table of recent request \
                 ids was at its limit",
                c.shed,
            ),
            (
                "requests_shed_by_ids",
                "writes rejected because the table of recent request ids was full",
                c.shed_by_ids,
            ),
            ("requests_late", "writes rejected because their deadline had passed on arrival", c.late),
            (
                "requests_clock_refused",
                "writes rejected because their order or expiry depends on this node's skewed clock",
                c.clock_refused,
            ),
            (
                "cost_in_flight_bytes",
                "total cost of requests in flight, in bytes",
                self.node_services.load.cost(),
            ),
            ("read_repairs", "states sent to lagging replicas by read repair", c.read_repairs),
            (
                "scan_tombstones_skipped",
                "deleted and expired keys that this replica read for scans and skipped without sending them",
                c.scan_tombstones_skipped,
            ),
            ("hedged_reads", "extra replica reads sent because a reply was late", c.hedges),
            (
                "hedges_refused",
                "hedged reads postponed because the budget for extra messages was spent",
                c.hedges_refused,
            ),
            ("probes", "extra replica reads sent to measure latency", c.probes),
            ("requests_too_hot", "requests rejected by the per-key rate limit", c.too_hot),
            ("reads_shared", "reads of hot keys that shared the result of another read", c.reads_shared),
            ("views", "plugin calls made to resolve a conflict for a read, or to answer a query", c.views),
            (
                "view_cache_hits",
                "conflicts resolved and queries answered from cached plugin results",
                c.view_hits,
            ),
            (
                "view_cache_bytes",
                "size of cached plugin results, in bytes",
                self.reads.view_cache_bytes() as u64,
            ),
            ("merge_bases", "common ancestors that were looked up to merge two siblings", c.bases),
            ("merge_bases_lost", "common ancestors that were looked up but are no longer kept", c.bases_lost),
            ("merged_puts", "puts that were merged at write with other clients' edits", c.merged_puts),
            ("unmerged_puts", "puts that could not be merged at write, and became siblings", c.unmerged_puts),
            ("merge_duplicates", "resent puts and patches, which changed nothing", c.merge_duplicates),
            ("merge_discards", "three-way merges that discarded an edit", c.merge_discards),
            (
                "merges_unreported",
                "three-way merges by plugins that do not report discards, or with a guessed base",
                c.merges_unreported,
            ),
            ("merges_unlogged", "lossy merges at write that are not in the conflict log", c.merges_unlogged),
            ("joins", "lattice states joined by a plugin", c.joins),
            (
                "joins_scheduled",
                "lattice keys that are scheduled for a later join",
                self.replica.scheduled_joins() as u64,
            ),
            (
                "joins_overflowed",
                "times a lattice key was left unjoined because the schedule of joins was full",
                c.joins_overflowed,
            ),
            (
                "checkpoints_evicted",
                "lattice checkpoints forgotten before their dead actors were retired; they are repeated",
                c.checkpoints_evicted,
            ),
            ("plugin_failures", "failed plugin calls; the siblings were kept", c.plugin_failures),
            (
                "unvalidated",
                "puts stored without validation because the plugin did not answer in time",
                c.unvalidated,
            ),
            ("set_aside", "lattice operands quarantined (excluded from merging)", c.quarantined),
            (
                "write_backs_scheduled",
                "conflicting keys that are scheduled for write-back",
                self.writes.write_backs.scheduled() as u64,
            ),
            (
                "write_backs_overflowed",
                "times a conflict was left to a later scan because the write-back schedule was full",
                c.write_backs_overflowed,
            ),
            ("write_backs", "resolutions stored by this node as owner", c.write_backs),
            (
                "conflict_log_entries",
                "entries written to conflict logs, including repeats",
                c.resolutions_logged,
            ),
            (
                "conflict_log_misses",
                "resolutions shown to a reader that could not be logged",
                c.resolutions_unlogged,
            ),
            (
                "write_backs_postponed",
                "resolutions not stored because they could not be logged",
                c.write_backs_postponed,
            ),
            (
                "watches",
                "watch requests that this node is serving or forwarding",
                self.coordinator.watches.len() as u64,
            ),
            ("watch_resets", "watches that had to list their keys again", c.watch_resets),
            (
                "feed_requests",
                "requests to change feeds that this node is serving",
                self.coordinator.feeds.len() as u64,
            ),
            ("feed_items", "keys delivered to the consumers of change feeds", c.feed_items),
            ("feed_resets", "consumers of change feeds that had to list their keys again", c.feed_resets),
            ("change_log_entries", "changes recorded in this node's change logs", c.log_entries),
            (
                "change_log_entries_copied",
                "entries copied from other change logs after a rebuild or a move",
                c.log_entries_copied,
            ),
            ("change_log_bytes", "size of this node's change logs, in bytes", self.change_logs.size_bytes()),
            (
                "change_log_bytes_limit",
                "size at which the change logs are trimmed early, in bytes; 0 if it is unknown",
                self.change_log_bytes_limit(),
            ),
            (
                "change_log_early_trims",
                "times that entries were removed before their retention, because of size or damage",
                c.log_early_trims,
            ),
            (
                "change_log_gaps",
                "times that lost disks or keys made this node reset all consumers of a change feed",
                c.log_gaps,
            ),
            ("breakers_tripped", "keys whose automatic resolution stopped", c.breakers),
            ("amnesias", "times this node found that its own data had been lost or rolled back", c.amnesias),
            ("dots_reused", "dots seen with two values", c.dots_reused),
            (
                "keys_too_large",
                "times a state was not merged or sent because it exceeds the record size limit",
                c.keys_too_large,
            ),
            (
                "messages_too_large",
                "peer messages not sent because they exceed the frame size limit",
                c.messages_too_large,
            ),
            ("wan_states", "states sent to other datacenters, apart from bulk copies", c.wan_states),
            ("wan_state_bytes", "size of the states sent to other datacenters, in bytes", c.wan_state_bytes),
            ("relayed_states", "states from other datacenters passed on to local replicas", c.relayed_states),
            ("large_contexts", "writes to keys whose context has 32 spans or more", c.large_contexts),
            ("corrupt_records", "records that failed to decode", c.corrupt_records),
            ("leaves_rescanned", "Merkle leaves recomputed from their keys", c.leaves_rescanned),
            ("exchanges", "anti-entropy rounds completed", c.exchanges),
            ("exchanges_idle", "anti-entropy rounds that found no difference", c.exchanges_idle),
            ("exchange_bytes", "bytes sent by anti-entropy, states included", c.exchange_bytes),
            ("exchange_differences", "keys found to differ from a peer's", c.exchange_differences),
            ("exchange_keys_sent", "states sent to peers that lacked them", c.exchange_keys_sent),
            ("exchange_keys_taken", "states received from peers by anti-entropy", c.exchange_keys_taken),
            (
                "leaves_stale",
                "Merkle leaves whose hash is currently unknown",
                self.anti_entropy.stale_leaves() as u64,
            ),
            (
                "health_multiplier",
                "factor by which this node extends failure detection timeouts because it suspects \
                 its own health",
                multiplier,
            ),
            (
                "rebuilding",
                "1 while this node's disk is being rebuilt from the other replicas",
                u64::from(self.membership.is_rebuilding()),
            ),
            (
                "rebuild_copied_percent",
                "estimated share of this node's ranges that its rebuild has copied, or 0 without one",
                rebuild.copied_percent,
            ),
            (
                "rebuild_left_ms",
                "estimated time until this node's rebuild has copied all ranges, or 0 if unknown",
                rebuild.left_ms,
            ),
            (
                "rebuild_serving_percent",
                "estimated share of this node's ranges that serve during its rebuild, or 0 without one",
                rebuild.serving_percent,
            ),
            ("members_suspect", "members that are slow to respond or whose link is down", suspect),
            ("members_down_now", "members that are down", down),
            ("gossip_rounds", "gossip digests sent to members", m.rounds),
            ("member_entries", "member entries accepted from gossip", m.entries),
            ("members_down", "times a member was marked down", m.downs),
            ("old_disks", "boots of members on an outdated disk", m.old_disks),
            (
                "messages_unjudged",
                "data messages ignored because the peer's disk was unverified or rejected",
                m.unverified,
            ),
            ("names_in_use", "times a second process with a member's name was rejected", m.names_in_use),
            ("refused_joining", "requests rejected because this node had just booted", m.refused_joining),
            (
                "tombstones",
                "approximate number of keys without a live value in the slots that this node garbage \
                 collects",
                collection.tombstones_known,
            ),
            ("collection_rounds", "tombstone GC rounds started by this node", collection.rounds),
            (
                "collection_blocked",
                "tombstone GC rounds abandoned, plus periods in which none could start",
                collection.blocked,
            ),
            (
                "collection_walking",
                "1 while tombstone GC walks over the stored keys, as it does after a restart",
                u64::from(collection.looking_back),
            ),
            (
                "collection_walked_keys",
                "keys read by the walks of tombstone GC",
                self.tombstone_gc.heads_walked(),
            ),
            ("keys_collected", "keys removed from this disk by tombstone GC", collection.reaped),
            (
                "keyspaces_purged",
                "dropped keyspaces whose data was deleted from this disk",
                c.keyspaces_purged,
            ),
            (
                "purges_stalled",
                "dropped keyspaces whose data is still on this disk after several attempts to delete it",
                self.purge.stalled(),
            ),
            (
                "contexts_retired",
                "causal contexts on this disk from which dead actors were removed",
                collection.retired,
            ),
            (
                "collected_refused",
                "states rejected because they had already been garbage collected",
                collection.refused,
            ),
            ("graves", "GC markers currently held for garbage collected keys", collection.gc_markers),
            ("gc_marker_bytes", "memory that GC markers take", collection.gc_marker_bytes),
            ("gc_marker_bytes_limit", "memory that GC markers may take", collection.gc_marker_bytes_limit),
            (
                "gc_marker_refusals",
                "times that collection lacked memory for GC markers, or retirement lacked its quarter of it",
                collection.gc_marker_refusals,
            ),
            (
                "collection_disabled",
                "1 if tombstone GC is switched off on this node",
                u64::from(self.node_services.config.collect_period_ms == 0),
            ),
            ("hints_stored", "hints stored, including markers", c.hints_stored),
            ("hints_home", "hints replayed to their target", c.hints_replayed),
            (
                "hints_dropped",
                "hints dropped for lack of space; anti-entropy repairs their keys",
                c.hints_dropped,
            ),
            (
                "hints_given_up",
                "hints discarded because they were too old; anti-entropy repairs their keys",
                c.hints_given_up,
            ),
            ("hints_malformed", "hints that failed to decode or belong to no keyspace", c.hints_malformed),
            ("hints", "hints currently stored", hints),
            ("hint_bytes", "total size of stored hints, in bytes", hint_bytes),
            (
                "chain_version",
                "latest version of the cluster metadata that this node knows",
                metadata_log.head.version,
            ),
            (
                "chain_voters_unlisted",
                "voters on a new disk, whose votes do not count yet",
                metadata_log.unlisted.len() as u64,
            ),
            (
                "chain_forked",
                "members whose metadata differs from this node's at the same version",
                metadata_log.forked.len() as u64,
            ),
            (
                "plan_version",
                "metadata version that last changed the members or the phase of a membership change",
                layout.plan.0,
            ),
            (
                "move_phase",
                "phase of the membership change: 0 none, 1 copy, 2 join, 3 switch, 4 back, 5 settled",
                layout.phase().map_or(0, |phase| phase as u64),
            ),
            ("transfer_keys", "states sent to new replicas during rebalancing", c.transfer_keys),
            ("transfer_bytes", "bytes sent to new replicas during rebalancing", c.transfer_bytes),
            (
                "chunks_imported",
                "chunks (sorted runs) from other members ingested as tables",
                c.chunks_imported,
            ),
            ("chunks_failed", "chunks (sorted runs) that their receivers did not accept", c.chunks_failed),
            ("keys_swept", "keys removed from this disk because other members hold them now", c.keys_swept),
            (
                "messages_other_plan",
                "data messages dropped because the sender had an older plan; the sender retries",
                c.other_plan,
            ),
            ("keys_active", "keys with work in progress", self.replica.in_flight() as u64),
            ("timers", "timers pending", self.node_services.timers.len() as u64),
        ];
        let clock_ms = self.membership.own_offset(now).map_or(0.0, |offset| offset.ahead_ms as f64);
        let clock = (
            "clock_offset_ms",
            "milliseconds by which this node's clock is ahead of the majority's; negative if behind",
            clock_ms,
        );
        metrics.into_iter().map(|(name, help, value)| (name, help, value as f64)).chain([clock]).collect()
    }
}
