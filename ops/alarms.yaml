# Written from server/src/observability/metrics/alerts.rs by `MERGANSER_BLESS=1 cargo test --workspace --test server ops`.
groups:
  - name: merganser
    rules:
      - alert: MerganserNotReady
        expr: "merganser_ready == 0"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is running but not ready. See `/readyz` and its log."
          advice: "ready: The node is starting, stopping, drained or waiting for other nodes. /readyz and the log give the reason."
      - alert: MerganserNodeDown
        expr: "min by (cluster, member) (merganser_member_up unless on (cluster, node, member) (merganser_member_datacenter and on (cluster, node, remote_datacenter) merganser_datacenter_reachable_members == 0)) == 0"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} is down. Fallback replicas are taking its place."
          advice: "member_up: The member is not responding. Restart it, or see \"A node is down\" in the troubleshooting guide."
      - alert: MerganserClusterDown
        expr: "group by (cluster) (last_over_time(merganser_ready[1d])) unless group by (cluster) (merganser_ready) or absent_over_time(merganser_ready[1d])"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach any node{{ with $labels.cluster }} of the cluster {{ . }}{{ end }}."
          advice: "uptime_seconds: Prometheus cannot reach any node: all are down, or the network is. Start them, and check that the scrape targets are their listen.admin addresses."
      - alert: MerganserDatacenterUnreachable
        expr: "count by (cluster, remote_datacenter) (merganser_datacenter_reachable_members == 0)"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The datacenter {{ $labels.remote_datacenter }} is unreachable from {{ $value }} of the other nodes."
          advice: "datacenter_reachable_members: At 0, the datacenter is down or there is a network partition. Local consistency levels still work, and the writes are replicated later. Check the network between the datacenters."
      - alert: MerganserDatacenterLags
        expr: "max by (cluster, remote_datacenter) (merganser_datacenter_lag_seconds > 600 and merganser_datacenter_reachable_members > 0) unless on (cluster) merganser_move_phase > 0"
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Replication to the datacenter {{ $labels.remote_datacenter }} is up to {{ $value | humanizeDuration }} behind."
          advice: "datacenter_lag_seconds, datacenter_hint_age_seconds: Writes may not have reached the other datacenter. Look for a member there that is down or slow, check the bandwidth between the datacenters, or raise repair.mb_per_s."
      - alert: MerganserDiskFull
        expr: "merganser_storage_full == 1"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.node }} is full. The node accepts deletes but no puts."
          advice: "storage_full: The disk is full. Reads and deletes still work, but puts are refused. See \"The disk is full\" in the troubleshooting guide."
      - alert: MerganserDiskFilling
        expr: "merganser_disk_free_bytes / merganser_disk_size_bytes < 0.1 unless merganser_storage_full == 1"
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the disk of {{ $labels.node }} is free."
          advice: "disk_free_bytes: Free up disk space before the disk is full. Compaction also needs space."
      - alert: MerganserRepairBehind
        expr: "merganser_repair_behind_seconds > 3600 and merganser_member_up == 1 unless on (cluster) merganser_storage_full == 1"
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} and {{ $labels.member }} were last proven equal {{ $value | humanizeDuration }} ago."
          advice: "repair_behind_seconds: Anti-entropy has not proven the replicas equal for a long time. cluster repair shows which keyspace is furthest behind. Raise repair.mb_per_s, or look for a slow member."
      - alert: MerganserRequestsFail
        expr: "sum by (cluster, node) (rate(merganser_request_duration_seconds_count{outcome=~\"unavailable|uncertain|failed\"}[5m])) / sum by (cluster, node) (rate(merganser_request_duration_seconds_count[5m])) > 0.05"
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.node }} are failing."
          advice: "request_duration_seconds: unavailable: too few replicas are reachable. uncertain: replicas were lost during the request. elsewhere: the request must go to another node, for example because of a full disk or clock skew."
      - alert: MerganserFilesRunOut
        expr: "merganser_open_files / merganser_open_files_max > 0.8"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is using {{ $value | humanizePercentage }} of its open file limit."
          advice: "open_files: The node is running out of file descriptors. Raise the hard limit (ulimit -Hn), or lower limits.connections."
      - alert: MerganserStorageBehind
        expr: "merganser_storage_pressure > 0.8"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk or compaction of {{ $labels.node }} cannot keep up. At a pressure of 0.95, client writes are refused."
          advice: "storage_pressure: The disk or compaction cannot keep up. At 0.95, client writes fail with OVERLOADED (see requests_shed). If the disk is not busy, raise storage.compaction_threads."
      - alert: MerganserCertificateExpires
        expr: "merganser_certificate_remaining_seconds < 1209600"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "On {{ $labels.node }}, {{ $labels.certificate }} expires in {{ $value | humanizeDuration }}."
          advice: "certificate_remaining_seconds: A certificate in the node's chain expires soon. merganser doctor names it and explains how to renew it. No restart is needed."
      - alert: MerganserLinksRefused
        expr: "increase(merganser_links_refused_secret_total[10m]) + increase(merganser_links_refused_cluster_total[10m]) + increase(merganser_links_refused_node_total[10m]) + increase(merganser_links_refused_in_use_total[10m]) + increase(merganser_links_refused_layout_total[10m]) + increase(merganser_links_refused_protocol_total[10m]) > 0"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is refusing peer connections. `merganser cluster status` shows from which nodes and why."
          advice: "links_refused_*: A peer has a different secret, cluster name or release, or is not a member. For links_refused_layout, its members, datacenters, zones, weights or cluster.vnodes differ. cluster status shows the nodes and the difference."
      - alert: MerganserChainNeedsOperator
        expr: "merganser_chain_voters_unlisted + merganser_chain_forked > 0"
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} reports a voter that cannot vote, or a fork of the metadata log. See `merganser cluster status`."
          advice: "chain_voters_unlisted, chain_forked: A voter with a new disk is waiting for a majority of the voters, or the metadata log has forked. cluster status shows which. Start the other voters, or see cluster recover --help."
      - alert: MerganserChangeStalled
        expr: "max by (cluster) (merganser_move_phase) > 0 and sum by (cluster) (increase(merganser_transfer_keys_total[15m]) + increase(merganser_keys_swept_total[15m])) == 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A membership change is not moving any keys. `merganser cluster status` shows what it is waiting for."
          advice: "move_phase, transfer_keys: Rebalancing is paused or is waiting for a member. cluster status names the member and how to proceed."
      - alert: MerganserClockOff
        expr: "abs(merganser_clock_offset_seconds) > 0.5"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.node }} differs from most members' clocks by {{ $value | humanizeDuration }}, so it refuses writes that are ordered by time. Synchronize it with NTP."
          advice: "clock_offset_ms: This node's clock differs from most members' clocks. Beyond 500 ms it refuses writes (see requests_clock_refused). Synchronize it with NTP."
      - alert: MerganserPluginStopped
        expr: "max_over_time(merganser_plugin_breaker_open[2m]) == 1"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "Plugin {{ $labels.plugin }} of keyspace {{ $labels.keyspace }} is failing on {{ $labels.node }} and is suspended. Reads return siblings meanwhile."
          advice: "plugin_calls_failed, plugin_breakers_open: A plugin traps, loops or is missing. Reads return siblings meanwhile. The log names the keyspace and the plugin's hash."
      - alert: MerganserPluginHostFails
        expr: "increase(merganser_plugin_host_failures_total[10m]) > 0"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} cannot run plugins. See its log."
          advice: "plugin_host_failures: This node could not run or load a plugin because it ran out of memory or the Wasm engine panicked. See the log. The node retries automatically."
      - alert: MerganserMergesUnlogged
        expr: "increase(merganser_merges_unlogged_total[10m]) > 0 or (merganser_merges_unlogged_total > 0 unless merganser_merges_unlogged_total offset 10m)"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} may have discarded edits without logging them."
          advice: "merges_unlogged: A merge at write may have discarded an edit that cannot be recovered, because the conflict log is off. Check keyspace show."
      - alert: MerganserPutsUnmerged
        expr: "increase(merganser_unmerged_puts_total[5m]) > 0"
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps storing puts as siblings because it cannot merge them."
          advice: "unmerged_puts: Puts are stored as siblings, because the plugin fails or declines, or their clients send no base. Find the keys with conflicts list, and the reason with explain."
      - alert: MerganserLargeContext
        expr: "increase(merganser_notices_large_context_total[1h]) > 0 or (merganser_notices_large_context_total > 0 unless merganser_notices_large_context_total offset 1h)"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "A key on {{ $labels.node }} was written by many actors. The log names it."
          advice: "notices_large_context: A key's causal context has grown to 32 spans, one per actor that wrote it. Look for nodes that repeatedly restart without a clean shutdown while a member is down."
      - alert: MerganserKeysLost
        expr: "increase(merganser_notices_range_lost_total[1d]) > 0 or (merganser_notices_range_lost_total > 0 unless merganser_notices_range_lost_total offset 1d)"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "All replicas of some keys were damaged or came back empty; the log of {{ $labels.node }} names the keyspaces."
          advice: "notices_range_lost: All replicas of some keys were damaged or came back empty. The log event keys_may_be_lost names the keyspaces. Restore a backup, or write the keys again."
      - alert: MerganserChangeLogTrimmed
        expr: "increase(merganser_change_log_early_trims_total[1h]) > 0 or (merganser_change_log_early_trims_total > 0 unless merganser_change_log_early_trims_total offset 1h)"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps changes for less than their retention, so consumers of a change feed may be reset."
          advice: "change_log_early_trims: A change log lost entries before their retention ended, so consumers that were behind must list their keyspaces again. The logs have reached storage.change_log_percent, unless the disk is damaged. Raise it, shorten the retention with merganser keyspace set NAME --change-feed 1h, or add nodes."
      - alert: MerganserDiskLies
        expr: "increase(merganser_notices_corrupt_record_total[1d]) > 0 or (merganser_notices_corrupt_record_total > 0 unless merganser_notices_corrupt_record_total offset 1d) or increase(merganser_storage_folds_refused_total[1d]) > 0 or (merganser_storage_folds_refused_total > 0 unless merganser_storage_folds_refused_total offset 1d)"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.node }} returned corrupt data. Replace it; the other replicas hold the data."
          advice: "notices_corrupt_record, storage_folds_refused: The disk is returning corrupt data. Replace it; the other replicas hold the data."
      - alert: MerganserKeyTooLarge
        expr: "increase(merganser_notices_key_too_large_total[1h]) > 0 or (merganser_notices_key_too_large_total > 0 unless merganser_notices_key_too_large_total offset 1h)"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The siblings of a key are too large to be combined. The log of {{ $labels.node }} names the key."
          advice: "notices_key_too_large: The siblings of a key on different replicas exceed 64 MiB in total and cannot be combined. Get the siblings, then put one value with their context."
      - alert: MerganserOldData
        expr: "increase(merganser_notices_amnesia_total[1h]) > 0 or (merganser_notices_amnesia_total > 0 unless merganser_notices_amnesia_total offset 1h)"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The data of {{ $labels.node }} was older than writes that it had already sent, which indicates a restored or cloned directory."
          advice: "notices_amnesia: This node's data is older than writes that it had already sent, which indicates a restored or cloned directory. It switched to a new actor automatically."
      - alert: MerganserActorUsedTwice
        expr: "increase(merganser_notices_dot_reused_total[1d]) > 0 or (merganser_notices_dot_reused_total > 0 unless merganser_notices_dot_reused_total offset 1d)"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "Two nodes wrote as the same actor, because a cloned data directory was used twice at the same time."
          advice: "notices_dot_reused: Two nodes wrote as the same actor, because a cloned data directory was used twice at the same time."
      - alert: MerganserResolverNeverSettles
        expr: "increase(merganser_notices_breaker_total[1h]) > 0 or (merganser_notices_breaker_total > 0 unless merganser_notices_breaker_total offset 1h)"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "A resolver does not converge. The log of {{ $labels.node }} names the keys whose write-back was stopped."
          advice: "notices_breaker: A resolver does not converge. Its automatic write-back was stopped for the keys that the log names."
      - alert: MerganserBackupTooOld
        expr: "time() - max by (cluster, keyspace) (max_over_time(merganser_keyspace_last_backup_timestamp_seconds[26h])) > 26 * 3600 and count by (cluster, keyspace) (count_over_time(merganser_keyspace_last_backup_timestamp_seconds[26h] offset 26h)) and count by (cluster, keyspace) (count_over_time(merganser_keyspace_last_backup_timestamp_seconds[1h]))"
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The keyspace {{ $labels.keyspace }} of {{ $labels.cluster }} has had no backup for more than a day."
          advice: "keyspace_last_backup_timestamp_seconds: Backups fail, are not scheduled, or leave the keyspace out. See the log of merganser backup create."
      - alert: MerganserCollectionBehind
        expr: "merganser_tombstone_age_seconds > 600 unless merganser_collection_disabled == 1"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The oldest tombstone of {{ $labels.node }} has waited for {{ $value | humanizeDuration }}. `merganser cluster collection` says why."
          advice: "tombstone_age_ms, tombstones: Deleted and expired keys take disk space and slow down scans. cluster collection names the cause. If collection is just too slow, check that repair.collect_period_ms is neither 0 nor raised, then delete or expire fewer keys a second, or add nodes."
      - alert: MerganserGcMarkersFull
        expr: "(merganser_gc_marker_bytes > 0) / (merganser_gc_marker_bytes_limit > 0) > 0.9 or increase(merganser_gc_marker_refusals_total[5m]) > 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "`repair.gc_marker_mb` limits tombstone collection or retirement on {{ $labels.node }}."
          advice: "gc_marker_bytes, gc_marker_bytes_limit, gc_marker_refusals: Tombstone collection waits until older markers expire. So does the retirement of dead actors, which may use a quarter of this memory. Raise repair.gc_marker_mb, and restart the node."
      - alert: MerganserHintsBehind
        expr: "merganser_member_hint_age_seconds > 3600 and merganser_member_up == 1 unless on (cluster) merganser_storage_full == 1"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has hints for {{ $labels.member }} that are {{ $value | humanizeDuration }} old."
          advice: "member_hint_age_seconds: Keys with hints are not collected. cluster hints names the member. Check its disk, or raise repair.mb_per_s."
      - alert: MerganserHintsDropped
        expr: "increase(merganser_hints_dropped_total[5m]) > 0"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The hints on {{ $labels.node }} have reached `repair.hint_mb`."
          advice: "hints_dropped: Anti-entropy repairs the keys of dropped hints, but more slowly. cluster hints names the member. Bring it back, or raise repair.hint_mb."
      - alert: MerganserScrubOverdue
        expr: "merganser_scrub_overdue_seconds > 3600 or merganser_verifier_overdue_seconds > 3600"
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A pass of the scrub or the verifier on {{ $labels.node }} is overdue by {{ $value | humanizeDuration }}."
          advice: "scrub_overdue_ms, verifier_overdue_ms: Corrupt data is found later than planned. Unless the node was down for long, the disk is too busy: reduce its load, or raise repair.scrub_period_h."
      - alert: MerganserWriteBackBehind
        expr: "increase(merganser_write_backs_overflowed_total[5m]) > 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More conflicts wait for write-back on {{ $labels.node }} than `limits.write_back_keys` allows."
          advice: "write_backs_scheduled, write_backs_overflowed: Further conflicts wait for a slow scan. Raise limits.write_back_keys, or shorten the keyspace's write-back delay."
      - alert: MerganserConflictLogBehind
        expr: "increase(merganser_conflict_log_misses_total[5m]) > 0 or increase(merganser_write_backs_postponed_total[5m]) > 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps failing to write to a conflict log."
          advice: "conflict_log_misses, write_backs_postponed: Siblings stay until their resolution is logged. Look for failing puts, and for clients that cause many conflicts by writing without a context."
      - alert: MerganserJoinsBehind
        expr: "merganser_joins_scheduled > 9000 or increase(merganser_joins_overflowed_total[5m]) > 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Many lattice keys on {{ $labels.node }} are waiting to be joined."
          advice: "joins_scheduled, joins_overflowed: Beyond 10,000 waiting lattice keys, a key is joined only when it is next used. See the log for plugin failures, or raise limits.plugin_threads."
      - alert: MerganserRetirementBehind
        expr: "increase(merganser_checkpoints_evicted_total[5m]) > 0"
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps repeating lattice checkpoints without retiring their dead actors."
          advice: "checkpoints_evicted: Lattice checkpoints are repeated, which costs writes but loses nothing. See the log for plugin failures, and cluster collection."
      - alert: MerganserRequestIdsFull
        expr: "increase(merganser_requests_shed_by_ids_total[5m]) > 0"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} refuses writes because its table of recent request ids is full."
          advice: "requests_shed_by_ids: The node coordinates too many writes, and answers OVERLOADED. Spread the clients over more nodes."
      - alert: MerganserChangeLogFilling
        expr: "(merganser_change_log_bytes > 0) / (merganser_change_log_bytes_limit > 0) > 0.9"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The change logs of {{ $labels.node }} are at {{ $value | humanizePercentage }} of their limit."
          advice: "change_log_bytes, change_log_bytes_limit: At the limit, entries are removed early, which resets consumers that are behind. Raise storage.change_log_percent, or shorten the retention of a change feed."
      - alert: MerganserGarbageBehind
        expr: "(merganser_storage_value_dead_bytes > 1000000000) / (merganser_storage_table_bytes > 0) > 0.75 or (merganser_storage_deletion_markers > 10000000) / (merganser_storage_table_keys > 0) > 0.5"
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Compaction on {{ $labels.node }} does not reclaim dead values or deletion markers."
          advice: "storage_value_dead_bytes, storage_deletion_markers: Garbage takes disk space and slows down scans. Check the free space, then run merganser node compact or raise storage.compaction_threads."
      - alert: MerganserPurgeStalled
        expr: "merganser_purges_stalled > 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} cannot remove the data of a dropped or truncated keyspace."
          advice: "purges_stalled: The node keeps trying to remove the data of dropped or truncated keyspaces. Look for a full, overloaded or failing disk."
