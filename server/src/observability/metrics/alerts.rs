//! The metrics that call for action: their healthy values, advice, and Prometheus alerts.
//!
//! ```text
//!   this table ─▶ docs/reference/alerts.md, ops/alarms.yaml, ops/dashboard.json
//! ```
//!
//! A test checks that these files match the table. `docs/reference/metrics.md` lists all metrics. An alert for
//! background work that is behind also has a row in `services/doctor/backlogs/table.rs`.

/// Operator guidance for one metric or a group of related metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricGuide {
    /// The metric names, in Markdown, as in `Cluster.Status` or, for Prometheus-only metrics, as in
    /// `/metrics`.
    pub names: &'static str,
    /// The healthy values.
    pub good: &'static str,
    /// What other values mean, and what to do.
    pub if_not: &'static str,
    /// The alert, if there is one.
    pub alert: Option<Alert>,
}

/// A Prometheus alerting rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alert {
    /// The alert's name, without the common prefix.
    pub name: &'static str,
    /// The condition, in PromQL.
    pub expression: &'static str,
    /// How long the condition must hold before the alert fires.
    pub lasts: &'static str,
    /// `critical` (act now) or `warning` (act today).
    pub severity: &'static str,
    /// The summary, as a Prometheus template.
    pub summary: &'static str,
}

const fn guide(
    names: &'static str,
    good: &'static str,
    if_not: &'static str,
    alert: Option<Alert>,
) -> MetricGuide {
    MetricGuide { names, good, if_not, alert }
}

const fn alert(
    name: &'static str,
    expression: &'static str,
    lasts: &'static str,
    severity: &'static str,
    summary: &'static str,
) -> Alert {
    Alert { name, expression, lasts, severity, summary }
}

/// The condition that a counter has risen within a time range. `increase` alone misses an event from before the
/// first scrape of a series, as when a replaced pod reports a loss at its start.
#[rustfmt::skip]
macro_rules! happened {
    ($counter:literal, $range:literal) => {
        concat!(
            "increase(merganser_", $counter, "_total[", $range, "]) > 0 or ",
            "(merganser_", $counter, "_total > 0 unless merganser_", $counter, "_total offset ", $range, ")"
        )
    };
}

/// All guidance, most important first.
pub const METRIC_GUIDES: &[MetricGuide] = &[
    guide(
        "`ready`",
        "1",
        "The node is starting, stopping, drained or waiting for other nodes. `/readyz` and the log \
         give the reason.",
        Some(alert(
            "NotReady",
            "merganser_ready == 0",
            "5m",
            "warning",
            "{{ $labels.node }} is running but not ready. See `/readyz` and its log.",
        )),
    ),
    guide(
        "`member_up`",
        "1",
        "The member is not responding. Restart it, or see \"A node is down\" in the troubleshooting \
         guide.",
        Some(alert(
            "NodeDown",
            // A node that reaches nobody in a datacenter cannot tell whether its members are down.
            "min by (cluster, member) (merganser_member_up unless on (cluster, node, member) \
             (merganser_member_datacenter and on (cluster, node, remote_datacenter) \
             merganser_datacenter_reachable_members == 0)) == 0",
            "1m",
            "critical",
            "{{ $labels.member }} is down. Fallback replicas are taking its place.",
        )),
    ),
    guide(
        "`uptime_seconds`",
        "reported by every node",
        "Prometheus cannot reach any node: all are down, or the network is. Start them, and check \
         that the scrape targets are their `listen.admin` addresses.",
        Some(alert(
            "ClusterDown",
            // A failed scrape leaves no series with a `cluster` label, so the names of clusters come from the past day.
            "group by (cluster) (last_over_time(merganser_ready[1d])) unless group by (cluster) (merganser_ready) or absent_over_time(merganser_ready[1d])",
            "1m",
            "critical",
            "Prometheus cannot reach any node{{ with $labels.cluster }} of the cluster {{ . }}{{ end }}.",
        )),
    ),
    guide(
        "`datacenter_reachable_members`",
        "all members of that datacenter",
        "At 0, the datacenter is down or there is a network partition. Local consistency levels still \
         work, and the writes are replicated later. Check the network between the datacenters.",
        Some(alert(
            "DatacenterUnreachable",
            "count by (cluster, remote_datacenter) (merganser_datacenter_reachable_members == 0)",
            "1m",
            "critical",
            "The datacenter {{ $labels.remote_datacenter }} is unreachable from {{ $value }} of the other nodes.",
        )),
    ),
    guide(
        "`datacenter_lag_seconds`, `datacenter_hint_age_seconds`",
        "up to about a minute",
        "Writes may not have reached the other datacenter. Look for a member there that is down or \
         slow, check the bandwidth between the datacenters, or raise `repair.mb_per_s`.",
        // The lag is unknown during a membership change.
        Some(alert(
            "DatacenterLags",
            "max by (cluster, remote_datacenter) (merganser_datacenter_lag_seconds > 600 and \
             merganser_datacenter_reachable_members > 0) unless on (cluster) merganser_move_phase > 0",
            "10m",
            "warning",
            "Replication to the datacenter {{ $labels.remote_datacenter }} is up to {{ $value | humanizeDuration }} behind.",
        )),
    ),
    guide(
        "`datacenter_round_trip_seconds`",
        "steady",
        "The network between the datacenters is congested. Requests that wait for another datacenter \
         take at least this long.",
        None,
    ),
    guide(
        "`storage_full`",
        "0",
        "The disk is full. Reads and deletes still work, but puts are refused. See \"The disk is \
         full\" in the troubleshooting guide.",
        Some(alert(
            "DiskFull",
            "merganser_storage_full == 1",
            "0m",
            "critical",
            "The disk of {{ $labels.node }} is full. The node accepts deletes but no puts.",
        )),
    ),
    guide(
        "`disk_free_bytes`",
        "> 15 % of `disk_size_bytes`",
        "Free up disk space before the disk is full. Compaction also needs space.",
        Some(alert(
            "DiskFilling",
            "merganser_disk_free_bytes / merganser_disk_size_bytes < 0.1 unless merganser_storage_full == 1",
            "10m",
            "warning",
            "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.node }} is free.",
        )),
    ),
    guide(
        "`repair_behind_seconds`",
        "minutes",
        "Anti-entropy has not proven the replicas equal for a long time. `cluster repair` shows \
         which keyspace is furthest behind. Raise `repair.mb_per_s`, or look for a slow member.",
        Some(alert(
            "RepairBehind",
            "merganser_repair_behind_seconds > 3600 and merganser_member_up == 1 unless on (cluster) merganser_storage_full == 1",
            "30m",
            "warning",
            "{{ $labels.node }} and {{ $labels.member }} were last proven equal {{ $value | humanizeDuration }} ago.",
        )),
    ),
    guide(
        "`request_duration_seconds`",
        "`outcome` is `ok` or `refused`",
        "`unavailable`: too few replicas are reachable. `uncertain`: replicas were lost during the \
         request. `elsewhere`: the request must go to another node, for example because of a full \
         disk or clock skew.",
        Some(alert(
            "RequestsFail",
            "sum by (cluster, node) (rate(merganser_request_duration_seconds_count{outcome=~\"unavailable|uncertain|failed\"}[5m])) / sum by (cluster, node) (rate(merganser_request_duration_seconds_count[5m])) > 0.05",
            "5m",
            "critical",
            "{{ $value | humanizePercentage }} of the requests to {{ $labels.node }} are failing.",
        )),
    ),
    guide(
        "`open_files`",
        "< 80 % of `open_files_max`",
        "The node is running out of file descriptors. Raise the hard limit (`ulimit -Hn`), or lower \
         `limits.connections`.",
        Some(alert(
            "FilesRunOut",
            "merganser_open_files / merganser_open_files_max > 0.8",
            "5m",
            "warning",
            "{{ $labels.node }} is using {{ $value | humanizePercentage }} of its open file limit.",
        )),
    ),
    guide(
        "`events_per_turn`",
        "≥ 3 under load",
        "The event loop handles events one by one, which raises the CPU time per request. Check \
         whether another process is using its CPU core.",
        None,
    ),
    guide(
        "`appends_per_sync`",
        "rises with load: about 15 with 64 writers",
        "Writes are not sharing syncs. Check whether another process is using the event loop's CPU \
         core. With a single writer, 1 is normal.",
        None,
    ),
    guide(
        "`storage_pressure`",
        "< 0.5",
        "The disk or compaction cannot keep up. At 0.95, client writes fail with `OVERLOADED` (see \
         `requests_shed`). If the disk is not busy, raise `storage.compaction_threads`.",
        Some(alert(
            "StorageBehind",
            "merganser_storage_pressure > 0.8",
            "5m",
            "warning",
            "The disk or compaction of {{ $labels.node }} cannot keep up. At a pressure of 0.95, \
             client writes are refused.",
        )),
    ),
    guide(
        "`requests_late`",
        "0, or a few after a pause or a network partition",
        "Requests are delayed by seconds before the node reads them: its CPU is busy, its machine \
         was suspended, or the network is delaying them.",
        None,
    ),
    guide(
        "`reads_blocked` / `effects_read`",
        "low",
        "The working set does not fit in `storage.cache_mb` and the page cache.",
        None,
    ),
    guide(
        "`reads_refused`",
        "0",
        "Too many reads are waiting for the disk. Raise `storage.read_threads`.",
        None,
    ),
    guide(
        "`links`",
        "members − 1",
        "A peer connection is down. The log events `link_failed` and `link_refused` give the reason.",
        None,
    ),
    guide(
        "`certificate_remaining_seconds`",
        "> 14 days",
        "A certificate in the node's chain expires soon. `merganser doctor` names it and explains \
         how to renew it. No restart is needed.",
        Some(alert(
            "CertificateExpires",
            "merganser_certificate_remaining_seconds < 1209600",
            "0m",
            "warning",
            "On {{ $labels.node }}, {{ $labels.certificate }} expires in {{ $value | humanizeDuration }}.",
        )),
    ),
    guide(
        "`connections_refused_tls`",
        "0",
        "A certificate is invalid, expired or missing, or one side uses plaintext. The log event \
         `connection_refused` gives the reason and the address.",
        None,
    ),
    guide(
        "`connections_refused_stranger`",
        "0",
        "Something connects without authenticating: a TCP-only health check, a port scan or an attack.",
        None,
    ),
    guide(
        "`connections_refused_full`",
        "0",
        "More clients are connecting than `limits.connections` allows.",
        None,
    ),
    guide(
        "`links_refused_*`",
        "0",
        "A peer has a different secret, cluster name or release, or is not a member. For \
         `links_refused_layout`, its members, datacenters, zones, weights or `cluster.vnodes` differ. `cluster \
         status` shows the nodes and the difference.",
        Some(alert(
            "LinksRefused",
            "increase(merganser_links_refused_secret_total[10m]) + increase(merganser_links_refused_cluster_total[10m]) + increase(merganser_links_refused_node_total[10m]) + increase(merganser_links_refused_in_use_total[10m]) + increase(merganser_links_refused_layout_total[10m]) + increase(merganser_links_refused_protocol_total[10m]) > 0",
            "5m",
            "warning",
            "{{ $labels.node }} is refusing peer connections. `merganser cluster status` shows from \
             which nodes and why.",
        )),
    ),
    guide(
        "`members_suspect`, `members_down_now`",
        "0",
        "A member is slow or down. `cluster status` shows which one and since when.",
        None,
    ),
    guide(
        "`chain_voters_unlisted`, `chain_forked`",
        "0",
        "A voter with a new disk is waiting for a majority of the voters, or the metadata log has \
         forked. `cluster status` shows which. Start the other voters, or see `cluster recover \
         --help`.",
        Some(alert(
            "ChainNeedsOperator",
            "merganser_chain_voters_unlisted + merganser_chain_forked > 0",
            "10m",
            "warning",
            "{{ $labels.node }} reports a voter that cannot vote, or a fork of the metadata log. See \
             `merganser cluster status`.",
        )),
    ),
    guide(
        "`move_phase`, `transfer_keys`",
        "0, or keys are being sent during a membership change",
        "Rebalancing is paused or is waiting for a member. `cluster status` names the member and how \
         to proceed.",
        Some(alert(
            "ChangeStalled",
            "max by (cluster) (merganser_move_phase) > 0 and \
             sum by (cluster) (increase(merganser_transfer_keys_total[15m]) + increase(merganser_keys_swept_total[15m])) == 0",
            "15m",
            "warning",
            "A membership change is not moving any keys. `merganser cluster status` shows what it is \
             waiting for.",
        )),
    ),
    guide(
        "`clock_offset_ms`",
        "within ± 100",
        "This node's clock differs from most members' clocks. Beyond 500 ms it refuses writes (see \
         `requests_clock_refused`). Synchronize it with NTP.",
        Some(alert(
            "ClockOff",
            "abs(merganser_clock_offset_seconds) > 0.5",
            "1m",
            "critical",
            "The clock of {{ $labels.node }} differs from most members' clocks by {{ $value | humanizeDuration }}, so it refuses writes that are ordered by time. Synchronize it with NTP.",
        )),
    ),
    guide(
        "`requests_clock_refused`",
        "0",
        "The node has refused writes because of clock skew. Synchronize its clock with NTP.",
        None,
    ),
    guide(
        "`health_multiplier`",
        "1",
        "This node was paused or slow, so it waits longer before it considers others down. Its CPU \
         is busy, its machine was suspended, or its clock is jumping.",
        None,
    ),
    guide(
        "`old_disks`",
        "0",
        "A member started from an outdated copy of its disk. It moves that data aside and is rebuilt.",
        None,
    ),
    guide(
        "`peer_messages_dropped`",
        "0, or briefly while a node is down",
        "A peer cannot keep up. Check its disk and network, or raise `limits.peer_queue_mb`.",
        None,
    ),
    guide(
        "`peer_messages_malformed`",
        "0",
        "Nodes are running releases with incompatible message formats.",
        None,
    ),
    guide(
        "`plugin_calls_failed`, `plugin_breakers_open`",
        "0",
        "A plugin traps, loops or is missing. Reads return siblings meanwhile. The log names the \
         keyspace and the plugin's hash.",
        Some(alert(
            "PluginStopped",
            "max_over_time(merganser_plugin_breaker_open[2m]) == 1",
            "0m",
            "warning",
            "Plugin {{ $labels.plugin }} of keyspace {{ $labels.keyspace }} is failing on {{ $labels.node }} and is suspended. Reads return siblings meanwhile.",
        )),
    ),
    guide(
        "`plugin_host_failures`",
        "0",
        "This node could not run or load a plugin because it ran out of memory or the Wasm engine \
         panicked. See the log. The node retries automatically.",
        Some(alert(
            "PluginHostFails",
            "increase(merganser_plugin_host_failures_total[10m]) > 0",
            "5m",
            "warning",
            "{{ $labels.node }} cannot run plugins. See its log.",
        )),
    ),
    guide(
        "`merges_unlogged`",
        "0",
        "A merge at write may have discarded an edit that cannot be recovered, because the conflict log is off. Check `keyspace show`.",
        Some(alert(
            "MergesUnlogged",
            happened!("merges_unlogged", "10m"),
            "0m",
            "warning",
            "{{ $labels.node }} may have discarded edits without logging them.",
        )),
    ),
    guide(
        "`unmerged_puts`",
        "rarely rises",
        "Puts are stored as siblings, because the plugin fails or declines, or their clients send no base. Find \
         the keys with `conflicts list`, and the reason with `explain`.",
        Some(alert(
            "PutsUnmerged",
            "increase(merganser_unmerged_puts_total[5m]) > 0",
            "30m",
            "warning",
            "{{ $labels.node }} keeps storing puts as siblings because it cannot merge them.",
        )),
    ),
    guide(
        "`merged_puts`, `merge_discards`, `merges_unreported`",
        "few of the merges discard",
        "Clients often change the same part of a value at once, or the plugin does not report discards. Each such \
         merge at write adds four values to the conflict log. `conflicts log` shows them.",
        None,
    ),
    guide(
        "`plugin_calls_refused`",
        "0",
        "A key is backing off after a failed plugin call, there are more conflicts than \
         `limits.plugin_threads` can resolve, or a circuit breaker is open.",
        None,
    ),
    guide(
        "`notices_large_context`",
        "0",
        "A key's causal context has grown to 32 spans, one per actor that wrote it. Look for nodes \
         that repeatedly restart without a clean shutdown while a member is down.",
        Some(alert(
            "LargeContext",
            happened!("notices_large_context", "1h"),
            "0m",
            "warning",
            "A key on {{ $labels.node }} was written by many actors. The log names it.",
        )),
    ),
    guide(
        "`notices_range_lost`",
        "0",
        "All replicas of some keys were damaged or came back empty. The log event `keys_may_be_lost` \
         names the keyspaces. Restore a backup, or write the keys again.",
        Some(alert(
            "KeysLost",
            happened!("notices_range_lost", "1d"),
            "0m",
            "critical",
            "All replicas of some keys were damaged or came back empty; the log of {{ $labels.node }} names the keyspaces.",
        )),
    ),
    guide(
        "`change_log_early_trims`",
        "0",
        "A change log lost entries before their retention ended, so consumers that were behind must list their \
         keyspaces again. The logs have reached `storage.change_log_percent`, unless the disk is damaged. Raise it, \
         shorten the retention with `merganser keyspace set NAME --change-feed 1h`, or add nodes.",
        Some(alert(
            "ChangeLogTrimmed",
            happened!("change_log_early_trims", "1h"),
            "0m",
            "warning",
            "{{ $labels.node }} keeps changes for less than their retention, so consumers of a change feed may be reset.",
        )),
    ),
    guide(
        "`feed_resets`, `change_log_gaps`",
        "0",
        "Consumers of a change feed had to list their keyspace again, and each reply gave the reason. A gap resets all \
         of them, after disks were lost together or during a membership change.",
        None,
    ),
    guide(
        "`notices_corrupt_record`, `storage_folds_refused`",
        "0",
        "The disk is returning corrupt data. Replace it; the other replicas hold the data.",
        Some(alert(
            "DiskLies",
            concat!(
                happened!("notices_corrupt_record", "1d"),
                " or ",
                happened!("storage_folds_refused", "1d")
            ),
            "0m",
            "critical",
            "The disk of {{ $labels.node }} returned corrupt data. Replace it; the other replicas \
             hold the data.",
        )),
    ),
    guide(
        "`notices_key_too_large`",
        "0",
        "The siblings of a key on different replicas exceed 64 MiB in total and cannot be combined. \
         Get the siblings, then put one value with their context.",
        Some(alert(
            "KeyTooLarge",
            happened!("notices_key_too_large", "1h"),
            "0m",
            "warning",
            "The siblings of a key are too large to be combined. The log of {{ $labels.node }} names \
             the key.",
        )),
    ),
    guide(
        "`notices_amnesia`",
        "0",
        "This node's data is older than writes that it had already sent, which indicates a restored \
         or cloned directory. It switched to a new actor automatically.",
        Some(alert(
            "OldData",
            happened!("notices_amnesia", "1h"),
            "0m",
            "warning",
            "The data of {{ $labels.node }} was older than writes that it had already sent, which \
             indicates a restored or cloned directory.",
        )),
    ),
    guide(
        "`notices_dot_reused`",
        "0",
        "Two nodes wrote as the same actor, because a cloned data directory was used twice at the \
         same time.",
        Some(alert(
            "ActorUsedTwice",
            happened!("notices_dot_reused", "1d"),
            "0m",
            "critical",
            "Two nodes wrote as the same actor, because a cloned data directory was used twice at \
             the same time.",
        )),
    ),
    guide(
        "`notices_breaker`",
        "0",
        "A resolver does not converge. Its automatic write-back was stopped for the keys that the \
         log names.",
        Some(alert(
            "ResolverNeverSettles",
            happened!("notices_breaker", "1h"),
            "0m",
            "warning",
            "A resolver does not converge. The log of {{ $labels.node }} names the keys whose \
             write-back was stopped.",
        )),
    ),
    guide(
        "`keyspace_last_backup_timestamp_seconds`",
        "less than a day ago, on one node",
        "Backups fail, are not scheduled, or leave the keyspace out. See the log of `merganser backup create`.",
        // The range bridges restarts of the one node that each backup reports to. The offset gives a new
        // keyspace time for its first backup. The last condition ends the alert when it is dropped.
        Some(alert(
            "BackupTooOld",
            "time() - max by (cluster, keyspace) (max_over_time(merganser_keyspace_last_backup_timestamp_seconds[26h])) > 26 * 3600 \
             and count by (cluster, keyspace) (count_over_time(merganser_keyspace_last_backup_timestamp_seconds[26h] offset 26h)) \
             and count by (cluster, keyspace) (count_over_time(merganser_keyspace_last_backup_timestamp_seconds[1h]))",
            "1h",
            "warning",
            "The keyspace {{ $labels.keyspace }} of {{ $labels.cluster }} has had no backup for more than a day.",
        )),
    ),
    guide(
        "`tombstone_age_ms`, `tombstones`",
        "the oldest is a few minutes old",
        "Deleted and expired keys take disk space and slow down scans. `cluster collection` names the \
         cause. If collection is just too slow, check that `repair.collect_period_ms` is neither 0 nor \
         raised, then delete or expire fewer keys a second, or add nodes.",
        Some(alert(
            "CollectionBehind",
            "merganser_tombstone_age_seconds > 600 unless merganser_collection_disabled == 1",
            "15m",
            "warning",
            "The oldest tombstone of {{ $labels.node }} has waited for {{ $value | humanizeDuration }}. \
             `merganser cluster collection` says why.",
        )),
    ),
    guide(
        "`gc_marker_bytes`, `gc_marker_bytes_limit`, `gc_marker_refusals`",
        "below the limit, without refusals",
        "Tombstone collection waits until older markers expire. So does the retirement of dead actors, which \
         may use a quarter of this memory. Raise `repair.gc_marker_mb`, and restart the node.",
        Some(alert(
            "GcMarkersFull",
            "(merganser_gc_marker_bytes > 0) / (merganser_gc_marker_bytes_limit > 0) > 0.9 or \
             increase(merganser_gc_marker_refusals_total[5m]) > 0",
            "15m",
            "warning",
            "`repair.gc_marker_mb` limits tombstone collection or retirement on {{ $labels.node }}.",
        )),
    ),
    guide(
        "`member_hint_age_seconds`",
        "minutes, while the member is up",
        "Keys with hints are not collected. `cluster hints` names the member. Check its disk, or raise \
         `repair.mb_per_s`.",
        Some(alert(
            "HintsBehind",
            "merganser_member_hint_age_seconds > 3600 and merganser_member_up == 1 unless on (cluster) \
             merganser_storage_full == 1",
            "15m",
            "warning",
            "{{ $labels.node }} has hints for {{ $labels.member }} that are {{ $value | humanizeDuration }} \
             old.",
        )),
    ),
    guide(
        "`hints_dropped`",
        "0",
        "Anti-entropy repairs the keys of dropped hints, but more slowly. `cluster hints` names the member. \
         Bring it back, or raise `repair.hint_mb`.",
        Some(alert(
            "HintsDropped",
            "increase(merganser_hints_dropped_total[5m]) > 0",
            "0m",
            "warning",
            "The hints on {{ $labels.node }} have reached `repair.hint_mb`.",
        )),
    ),
    guide(
        "`scrub_overdue_ms`, `verifier_overdue_ms`",
        "0",
        "Corrupt data is found later than planned. Unless the node was down for long, the disk is \
         too busy: reduce its load, or raise `repair.scrub_period_h`.",
        Some(alert(
            "ScrubOverdue",
            "merganser_scrub_overdue_seconds > 3600 or merganser_verifier_overdue_seconds > 3600",
            "1h",
            "warning",
            "A pass of the scrub or the verifier on {{ $labels.node }} is overdue by {{ $value | \
             humanizeDuration }}.",
        )),
    ),
    guide(
        "`write_backs_scheduled`, `write_backs_overflowed`",
        "no overflow",
        "Further conflicts wait for a slow scan. Raise `limits.write_back_keys`, or shorten the keyspace's \
         write-back delay.",
        Some(alert(
            "WriteBackBehind",
            "increase(merganser_write_backs_overflowed_total[5m]) > 0",
            "15m",
            "warning",
            "More conflicts wait for write-back on {{ $labels.node }} than `limits.write_back_keys` allows.",
        )),
    ),
    guide(
        "`conflict_log_misses`, `write_backs_postponed`",
        "0",
        "Siblings stay until their resolution is logged. Look for failing puts, and for clients that cause \
         many conflicts by writing without a context.",
        Some(alert(
            "ConflictLogBehind",
            "increase(merganser_conflict_log_misses_total[5m]) > 0 or \
             increase(merganser_write_backs_postponed_total[5m]) > 0",
            "15m",
            "warning",
            "{{ $labels.node }} keeps failing to write to a conflict log.",
        )),
    ),
    guide(
        "`joins_scheduled`, `joins_overflowed`",
        "few, and no overflow",
        "Beyond 10,000 waiting lattice keys, a key is joined only when it is next used. See the log for \
         plugin failures, or raise `limits.plugin_threads`.",
        Some(alert(
            "JoinsBehind",
            "merganser_joins_scheduled > 9000 or increase(merganser_joins_overflowed_total[5m]) > 0",
            "15m",
            "warning",
            "Many lattice keys on {{ $labels.node }} are waiting to be joined.",
        )),
    ),
    guide(
        "`checkpoints_evicted`",
        "0",
        "Lattice checkpoints are repeated, which costs writes but loses nothing. See the log for plugin \
         failures, and `cluster collection`.",
        Some(alert(
            "RetirementBehind",
            "increase(merganser_checkpoints_evicted_total[5m]) > 0",
            "1h",
            "warning",
            "{{ $labels.node }} keeps repeating lattice checkpoints without retiring their dead actors.",
        )),
    ),
    guide(
        "`requests_shed_by_ids`",
        "0",
        "The node coordinates too many writes, and answers `OVERLOADED`. Spread the clients over more \
         nodes.",
        Some(alert(
            "RequestIdsFull",
            "increase(merganser_requests_shed_by_ids_total[5m]) > 0",
            "0m",
            "warning",
            "{{ $labels.node }} refuses writes because its table of recent request ids is full.",
        )),
    ),
    guide(
        "`change_log_bytes`, `change_log_bytes_limit`",
        "< 90 % of the limit",
        "At the limit, entries are removed early, which resets consumers that are behind. Raise \
         `storage.change_log_percent`, or shorten the retention of a change feed.",
        Some(alert(
            "ChangeLogFilling",
            "(merganser_change_log_bytes > 0) / (merganser_change_log_bytes_limit > 0) > 0.9",
            "15m",
            "warning",
            "The change logs of {{ $labels.node }} are at {{ $value | humanizePercentage }} of their limit.",
        )),
    ),
    guide(
        "`storage_value_dead_bytes`, `storage_deletion_markers`",
        "< 75 % of `storage_table_bytes`, < 50 % of `storage_table_keys`",
        "Garbage takes disk space and slows down scans. Check the free space, then run `merganser node \
         compact` or raise `storage.compaction_threads`.",
        Some(alert(
            "GarbageBehind",
            "(merganser_storage_value_dead_bytes > 1000000000) / (merganser_storage_table_bytes > 0) > 0.75 or \
             (merganser_storage_deletion_markers > 10000000) / (merganser_storage_table_keys > 0) > 0.5",
            "1h",
            "warning",
            "Compaction on {{ $labels.node }} does not reclaim dead values or deletion markers.",
        )),
    ),
    guide(
        "`purges_stalled`",
        "0",
        "The node keeps trying to remove the data of dropped or truncated keyspaces. Look for a full, \
         overloaded or failing disk.",
        Some(alert(
            "PurgeStalled",
            "merganser_purges_stalled > 0",
            "15m",
            "warning",
            "{{ $labels.node }} cannot remove the data of a dropped or truncated keyspace.",
        )),
    ),
    guide(
        "`collected_refused`",
        "low",
        "Versions older than collected tombstones are still arriving and being rejected, from a \
         member that was offline or over a slow connection.",
        None,
    ),
    guide(
        "`leaves_stale`",
        "falls between rounds",
        "This does not reach 0 while `lww` keyspaces are being written, because their Merkle leaves \
         are recomputed just before each comparison.",
        None,
    ),
    guide(
        "`exchange_differences`",
        "falls after an outage",
        "If this rises without an outage, messages are being dropped (see `limits.peer_queue_mb`) or \
         a disk is losing data.",
        None,
    ),
];
