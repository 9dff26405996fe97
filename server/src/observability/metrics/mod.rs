//! The server's metrics.
//!
//! The driver, links, thread pools and services increment these counters, which `Cluster.Status` and
//! `/metrics` report together with those of core and storage. A counter's field name is its public metric
//! name, so fields must not be renamed.

pub(crate) mod alerts;
pub(crate) mod histogram;
pub(crate) mod machine;
pub(crate) mod plugins;
pub(crate) mod requests;

use histogram::{Histogram, MICROS};
use merganser_proto::v1::Metric;
use parking_lot::Mutex;
use plugins::PluginCalls;
use requests::ByKeyspace;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($name:ident: $help:literal,)*) => {
        /// The server's counters and histograms since the node started.
        #[derive(Debug)]
        pub(crate) struct Metrics {
            $(pub(crate) $name: Counter,)*
            pub(crate) requests_by_keyspace: ByKeyspace,
            pub(crate) plugin_calls_by_module: PluginCalls,
            /// The Unix time at which a backup of each keyspace was last reported to this node.
            pub(crate) last_backup_ms_by_keyspace: Mutex<BTreeMap<String, u64>>,
            /// Latency of reading one page of a range.
            pub(crate) scans: Histogram,
        }

        impl Default for Metrics {
            fn default() -> Metrics {
                Metrics {
                    $($name: Counter::default(),)*
                    requests_by_keyspace: ByKeyspace::default(),
                    plugin_calls_by_module: PluginCalls::default(),
                    last_backup_ms_by_keyspace: Mutex::default(),
                    scans: Histogram::new(MICROS),
                }
            }
        }

        impl Metrics {
            /// Returns all counters.
            pub(crate) fn list(&self) -> Vec<Metric> {
                vec![$(metric(stringify!($name), $help, self.$name.get() as f64),)*]
            }
        }
    };
}

counters! {
    driver_turns: "Iterations (turns) of the event loop.",
    driver_events: "Events handled by the event loop. Under load, fewer than 3 per iteration means that batching is \
        ineffective.",
    driver_turn_micros: "Microseconds that the event loop spent working.",
    effects_write: "Writes submitted to storage.",
    effects_read: "Reads submitted to storage.",
    values_shared: "Large values that were stored in the form in which they travel between nodes, so that only one \
        node had to compress them.",
    reads_blocked: "Storage reads that had to wait for the disk.",
    reads_refused: "Storage reads refused because too many were waiting for the disk.",
    requests: "Client requests received.",
    requests_random_id: "Operations whose request id looks random. Such ids enlarge a key's state and shorten its retry protection.",
    requests_refused_slow: "Requests refused because their body did not arrive in time.",
    requests_refused_right: "Requests refused because the client was not authenticated or lacked a right.",
    requests_shed: "Requests refused on arrival, usually because storage could not keep up or the disk was full.",
    replies_dropped: "Replies dropped because the client had disconnected or cancelled.",
    connections: "Connections accepted from clients and other nodes.",
    connections_refused_stranger: "Unauthenticated connections closed because they did not authenticate in time or were displaced \
        by newer ones.",
    connections_refused_tls: "Connections closed because of an invalid certificate, or because only one side used TLS.",
    connections_refused_full: "Connections closed and calls refused because the connection limit (`limits.connections`) was reached.",
    links_up: "Peer connections established.",
    links_down: "Peer connections closed or lost.",
    links_refused_secret: "Peer connections refused because the peer does not have the cluster secret.",
    links_refused_cluster: "Peer connections refused because the peer belongs to another cluster.",
    links_refused_node: "Peer connections refused because the peer is not a member or not the expected node.",
    links_refused_in_use: "Peer connections refused because another process is running under the peer's name. Should be 0.",
    links_refused_layout: "Peer connections refused because the peer is configured with different members, datacenters, zones, weights \
        or vnodes.",
    links_refused_tls: "Outgoing peer connections that failed in TLS because of an invalid certificate on either side.",
    links_refused_protocol: "Peer connections refused because the peer uses an incompatible protocol version or sent \
        malformed frames.",
    peer_frames_sent: "Frames sent to peers.",
    peer_messages_sent: "Messages sent to peers.",
    peer_bytes_sent: "Total size of the messages sent to peers, in bytes, without the chunks of rebalancing.",
    peer_deltas_sent: "Messages sent to peers as a delta from an earlier state of their key.",
    peer_deltas_failed: "Messages from peers that were dropped because the base of their delta was missing or wrong.",
    peer_messages_received: "Messages received from peers.",
    peer_messages_dropped: "Messages to peers dropped because the connection was down or its queue was full. The data is \
        repaired later.",
    peer_messages_malformed: "Messages from peers that could not be decoded.",
    last_backup_timestamp_ms: "Unix time at which a backup of all keyspaces was last reported to this node, or 0 if none was \
        since it started.",
    plugin_calls: "Plugin calls made.",
    plugin_calls_failed: "Plugin calls that failed without a result.",
    plugin_calls_refused: "Plugin calls refused because the queue was full, the circuit breaker was open, or the key had \
        failed recently.",
    plugin_host_failures: "Plugin calls and loads that failed because of this node: out of memory, or a panic of the Wasm \
        engine. Should be 0.",
    plugin_breakers_tripped: "Times that a plugin's circuit breaker opened for a keyspace.",
    plugin_loads: "Plugins compiled.",
    notices_read_repair: "Read repairs: stale replicas that were sent a newer state.",
    notices_wrote_back: "Conflict resolutions written back by this node as the key's owner.",
    conflict_log_removals_missed: "Deleted keys whose entries could not be removed from the conflict log. They stay hidden until they expire.",
    notices_corrupt_record: "Stored records that were damaged or could not be decoded. Should be 0.",
    notices_range_lost: "Key ranges for which no replica had an intact copy, so keys may be lost. Should be 0.",
    notices_large_context: "Keys whose causal context grew to 32 spans. Should be 0.",
    notices_key_too_large: "Keys whose siblings from all replicas are too large for one record. Should be 0.",
    notices_amnesia: "Times that a peer knew of later writes by this node than the node itself did. Should be 0.",
    notices_dot_reused: "Dots (write ids) seen with two different values. Should be 0.",
    notices_breaker: "Keys whose automatic write-back of resolutions was stopped. Should be 0.",
}

/// The metrics that are gauges. All others are counters.
pub(crate) const GAUGES: &[&str] = &[
    "appends_per_sync",
    "change_log_bytes",
    "change_log_bytes_limit",
    "clock_offset_ms",
    "collection_disabled",
    "collection_walking",
    "cost_in_flight_bytes",
    "events_per_turn",
    "feed_requests",
    "graves",
    "gc_marker_bytes",
    "gc_marker_bytes_limit",
    "health_multiplier",
    "hint_bytes",
    "hints",
    "in_flight",
    "joins_scheduled",
    "chain_forked",
    "chain_version",
    "chain_voters_unlisted",
    "keys_active",
    "move_phase",
    "plan_version",
    "last_backup_timestamp_ms",
    "leaves_stale",
    "links",
    "member_hint_age_max_ms",
    "members_down_now",
    "members_suspect",
    "plugin_breakers_open",
    "plugin_queue_bytes",
    "plugins_pending",
    "purges_stalled",
    "rebuild_copied_percent",
    "rebuild_left_ms",
    "rebuild_serving_percent",
    "rebuilding",
    "scrub_overdue_ms",
    "scrub_pass_bytes",
    "repair_behind_max_ms",
    "storage_cache_bytes",
    "storage_compaction_debt_bytes",
    "storage_deletion_markers",
    "storage_full",
    "storage_memtable_bytes",
    "storage_metadata_bytes",
    "storage_open_files",
    "storage_pressure",
    "storage_resident_bytes",
    "storage_table_bytes",
    "storage_table_keys",
    "storage_tables",
    "storage_value_dead_bytes",
    "storage_value_file_bytes",
    "storage_value_files",
    "timers",
    "tombstone_age_ms",
    "tombstones",
    "verifier_overdue_ms",
    "verifier_pass_bytes",
    "view_cache_bytes",
    "write_backs_scheduled",
];

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub(crate) fn raise_to(&self, value: u64) {
        self.0.fetch_max(value, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Builds one metric sample.
pub(crate) fn metric(name: &str, help: &str, value: f64) -> Metric {
    Metric { name: name.into(), help: help.into(), value }
}

/// Returns the storage engine's metrics.
pub(crate) fn of_storage(m: &merganser_storage::Metrics, pressure: f32) -> Vec<Metric> {
    let appends = if m.log_syncs == 0 { 0.0 } else { m.writes as f64 / m.log_syncs as f64 };
    let fast_buckets = merganser_storage::SYNC_BOUNDS_MICROS.partition_point(|micros| *micros <= 5_000);
    let slow_syncs: u64 = m.sync_times.counts[fast_buckets..].iter().sum();
    vec![
        metric("appends_per_sync", "Average number of writes per sync of the write-ahead log.", appends),
        metric(
            "storage_pressure",
            "Write backlog of the storage engine, from 0 to 1. Near 1, client writes are refused.",
            pressure.into(),
        ),
        metric(
            "storage_full",
            "1 while the disk is full and only deletes are accepted. Should be 0.",
            m.full as f64,
        ),
        metric("storage_writes", "Writes committed by storage.", m.writes as f64),
        metric(
            "storage_ingested_bytes",
            "Bytes submitted to storage, without the chunks of rebalancing.",
            m.ingested_bytes as f64,
        ),
        metric(
            "storage_log_bytes",
            "Bytes written to the write-ahead log, without padding.",
            m.log_bytes as f64,
        ),
        metric(
            "storage_log_padding_bytes",
            "Bytes that filled the last sector of the write-ahead log before a sync.",
            m.log_padding_bytes as f64,
        ),
        metric("storage_log_syncs", "Syncs of the write-ahead log.", m.log_syncs as f64),
        metric(
            "storage_log_syncs_slow",
            "Syncs of the write-ahead log that took more than 5 ms.",
            slow_syncs as f64,
        ),
        metric("storage_log_rotations", "Switches to a new log file and memtable.", m.log_rotations as f64),
        metric(
            "storage_throttled_micros",
            "Microseconds for which writes were delayed because flushes or compactions were behind.",
            m.throttled_micros as f64,
        ),
        metric(
            "storage_overloaded",
            "Writes refused because the queue of the write-ahead log was full.",
            m.overloaded as f64,
        ),
        metric("storage_flushes", "Memtables flushed to tables.", m.flushes as f64),
        metric("storage_flushed_bytes", "Bytes written by memtable flushes.", m.flushed_bytes as f64),
        metric("storage_compactions", "Compactions completed.", m.compactions as f64),
        metric("storage_compacted_bytes", "Bytes written by compactions.", m.compacted_bytes as f64),
        metric(
            "storage_relocated_bytes",
            "Bytes that compactions copied between value files.",
            m.relocated_bytes as f64,
        ),
        metric(
            "storage_compaction_debt_bytes",
            "Estimated bytes that running compactions have yet to write.",
            m.compaction_debt_bytes as f64,
        ),
        metric("storage_memtable_bytes", "Size of the active memtable, in bytes.", m.memtable_bytes as f64),
        metric("storage_tables", "Table files in use.", m.tables as f64),
        metric(
            "storage_table_bytes",
            "Total size of the tables and value files, in bytes.",
            m.table_bytes as f64,
        ),
        metric(
            "storage_table_keys",
            "Keys in tables, counted once for each sorted run that holds them.",
            m.table_keys as f64,
        ),
        metric(
            "storage_deletion_markers",
            "Keys in tables that only mark older data as removed.",
            m.table_removes as f64,
        ),
        metric("storage_value_files", "Value files in use.", m.value_files as f64),
        metric(
            "storage_value_file_bytes",
            "Total size of the value files, in bytes.",
            m.value_file_bytes as f64,
        ),
        metric(
            "storage_value_dead_bytes",
            "Bytes in value files that no table refers to.",
            m.value_dead_bytes as f64,
        ),
        metric("storage_open_files", "Tables and value files that are open.", m.open_files as f64),
        metric(
            "storage_resident_bytes",
            "Memory of table metadata that cannot be evicted, in bytes. It counts against `storage.cache_mb`.",
            m.resident_bytes as f64,
        ),
        metric(
            "storage_cache_bytes",
            "Size of the cached blocks, values, indexes and filters, in bytes.",
            m.cache_bytes as f64,
        ),
        metric("storage_cache_hits", "Hits in the block and value cache.", m.cache_hits as f64),
        metric("storage_file_reads", "Blocks and values read from files.", m.file_reads as f64),
        metric(
            "storage_metadata_bytes",
            "Estimated size of all filters and indexes, in bytes. They should fit in `storage.cache_mb`.",
            m.metadata_bytes as f64,
        ),
        metric(
            "storage_metadata_read_bytes",
            "Bytes of filters and indexes that missed the cache and were read from files.",
            m.metadata_read_bytes as f64,
        ),
        metric(
            "storage_metadata_reads",
            "Filters and indexes that missed the cache and were read from files.",
            m.metadata_reads as f64,
        ),
        metric(
            "storage_folds_refused",
            "Keys whose stored fragments could not be merged. Should be 0.",
            m.folds_refused as f64,
        ),
    ]
}
