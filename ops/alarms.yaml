# Written from server/src/metrics/alerts.rs by `MERGANSER_BLESS=1 cargo test --test main ops`.
groups:
  - name: merganser
    rules:
      - alert: MerganserNotReady
        expr: "merganser_ready == 0"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} runs and does not serve; `/readyz` and its log say why."
          advice: "ready: the node starts, stops, or waits for others before it serves; its log says for what"
      - alert: MerganserNodeDown
        expr: "min by (cluster, member) (merganser_member_up) == 0"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} is down; others stand in for it."
          advice: "member_up: the member does not answer: start it again, or see \"a node is down\""
      - alert: MerganserClusterDown
        expr: "group by (cluster) (last_over_time(merganser_ready[1d])) unless group by (cluster) (merganser_ready) or absent_over_time(merganser_ready[1d])"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node{{ with $labels.cluster }} of the cluster {{ . }}{{ end }} answers Prometheus."
          advice: "uptime_seconds: Prometheus reaches no node: all are down, or the network to them is. Start them, and check that the scrape targets are their listen.admin addresses"
      - alert: MerganserDiskFull
        expr: "merganser_storage_full == 1"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.node }} is full; it takes deletes and no values."
          advice: "storage_full: the disk is full: reads and deletes go on, puts are refused. See \"the disk is full\""
      - alert: MerganserDiskFilling
        expr: "merganser_disk_free_bytes / merganser_disk_size_bytes < 0.1 unless merganser_storage_full == 1"
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.node }} are free."
          advice: "disk_free_bytes: make room before the disk is full: merges need some, too"
      - alert: MerganserRepairBehind
        expr: "merganser_repair_behind_seconds > 3600 and merganser_member_up == 1 unless on (cluster) merganser_storage_full == 1"
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} and {{ $labels.member }} were last proven equal {{ $value | humanizeDuration }} ago."
          advice: "repair_behind_seconds: replicas were not proven equal for long: cluster repair shows which keyspace waits longest; raise repair.mb_per_s, or look for a member that is slow"
      - alert: MerganserRequestsFail
        expr: "sum by (cluster, node) (rate(merganser_request_duration_seconds_count{outcome=~\"unavailable|uncertain|failed\"}[5m])) / sum by (cluster, node) (rate(merganser_request_duration_seconds_count[5m])) > 0.05"
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests that {{ $labels.node }} takes fail."
          advice: "request_duration_seconds: unavailable: too few replicas can be reached; uncertain: they were lost in the middle; elsewhere: another node must take it (a full disk, a wrong clock)"
      - alert: MerganserFilesRunOut
        expr: "merganser_open_files / merganser_open_files_max > 0.8"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanizePercentage }} of the files open that it may."
          advice: "open_files: raise the hard limit (ulimit -Hn), or lower limits.connections"
      - alert: MerganserStorageBehind
        expr: "merganser_storage_pressure > 0.8"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk or compaction of {{ $labels.node }} is behind; at 0.95 writes of clients are refused."
          advice: "storage_pressure: the disk or compaction is behind; at 0.95 client writes are answered OVERLOADED (requests_shed)"
      - alert: MerganserCertificateExpires
        expr: "merganser_certificate_remaining_seconds < 1209600"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "On {{ $labels.node }}, {{ $labels.certificate }} expires in {{ $value | humanizeDuration }}."
          advice: "certificate_remaining_seconds: a certificate of the node's chain expires soon: merganser doctor names it and says how to renew it; no restart is needed"
      - alert: MerganserLinksRefused
        expr: "increase(merganser_links_refused_secret_total[10m]) + increase(merganser_links_refused_cluster_total[10m]) + increase(merganser_links_refused_node_total[10m]) + increase(merganser_links_refused_in_use_total[10m]) + increase(merganser_links_refused_layout_total[10m]) + increase(merganser_links_refused_protocol_total[10m]) > 0"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} refuses links: `merganser cluster status` says of whom, and why."
          advice: "links_refused_*: a node with another secret, cluster name or release, or a stranger; links_refused_layout: other members, zones, weights or cluster.vnodes. cluster status says which nodes, and what differs"
      - alert: MerganserChainNeedsOperator
        expr: "merganser_chain_voters_unlisted + merganser_chain_forked > 0"
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} knows of a voter that cannot vote, or of a fork: `merganser cluster status` says which."
          advice: "chain_voters_unlisted, chain_forked: a voter on a new disk waits for a majority of the voters, or members hold different settings; cluster status says which. Start the other voters, or see cluster recover --help"
      - alert: MerganserChangeStalled
        expr: "max by (cluster) (merganser_move_phase) > 0 and sum by (cluster) (increase(merganser_transfer_keys_total[15m]) + increase(merganser_keys_swept_total[15m])) == 0"
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A change of members moves no keys: `merganser cluster status` says whom it waits for."
          advice: "move_phase, transfer_keys: the change is paused, or waits for a member; cluster status names the member and the way out"
      - alert: MerganserClockOff
        expr: "abs(merganser_clock_offset_seconds) > 0.5"
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.node }} is {{ $value | humanizeDuration }} off those of most members; it refuses writes that a clock orders. Set it right (NTP)."
          advice: "clock_offset_ms: this node's clock is not that of most members: beyond 500 it refuses writes (below). Set it right (NTP)"
      - alert: MerganserPluginStopped
        expr: "max_over_time(merganser_plugin_breaker_open[2m]) == 1"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "Plugin {{ $labels.plugin }} of keyspace {{ $labels.keyspace }} fails on {{ $labels.node }} and is not asked; siblings are served meanwhile."
          advice: "plugin_calls_failed, plugin_breakers_open: a plugin traps, loops or is missing; siblings are served meanwhile. The log names keyspace and hash"
      - alert: MerganserPluginHostFails
        expr: "increase(merganser_plugin_host_failures_total[10m]) > 0"
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} cannot run plugins; its log says why."
          advice: "plugin_host_failures: this node could not run or load a plugin (memory, a panic of the engine; the log has it); it tries again by itself"
      - alert: MerganserLargeContext
        expr: "increase(merganser_notices_large_context_total[1h]) > 0"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "A key on {{ $labels.node }} was written by many actors; the log names it."
          advice: "notices_large_context: the context of a key has grown to 32 spans, one for each actor that wrote it: nodes that restart unclean again and again while a member is away?"
      - alert: MerganserKeysLost
        expr: "increase(merganser_notices_range_lost_total[1d]) > 0"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "All replicas of some keys were damaged or came back empty; the log of {{ $labels.node }} names the keyspaces."
          advice: "notices_range_lost: all replicas of some keys were damaged or came back empty; the log event keys_may_be_lost names the keyspaces. Restore a copy of a data directory, or write the keys again"
      - alert: MerganserDiskLies
        expr: "increase(merganser_notices_corrupt_record_total[1d]) > 0 or increase(merganser_storage_folds_refused_total[1d]) > 0"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.node }} gave other bytes than were written. Replace it; replicas hold the data."
          advice: "notices_corrupt_record, storage_folds_refused: a disk that lies: replace it; replicas hold the data"
      - alert: MerganserKeyTooLarge
        expr: "increase(merganser_notices_key_too_large_total[1h]) > 0"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The siblings of a key are too many to be joined; the log of {{ $labels.node }} names it."
          advice: "notices_key_too_large: the siblings of a key on several replicas are more than 64 MiB together and cannot be joined: get its siblings, put one value with their context"
      - alert: MerganserOldData
        expr: "increase(merganser_notices_amnesia_total[1h]) > 0"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The data of {{ $labels.node }} was older than what had left it: a restored or cloned directory."
          advice: "notices_amnesia: this node's data is older than what left it: a restored or cloned directory. It took a new actor by itself"
      - alert: MerganserActorUsedTwice
        expr: "increase(merganser_notices_dot_reused_total[1d]) > 0"
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "Two nodes wrote as one actor: a cloned directory was used twice at once."
          advice: "notices_dot_reused: two nodes wrote as one actor: a cloned directory that was used twice at once"
      - alert: MerganserResolverNeverSettles
        expr: "increase(merganser_notices_breaker_total[1h]) > 0"
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "A resolver never settles; the log of {{ $labels.node }} names the keys whose write-back stopped."
          advice: "notices_breaker: a resolver that never settles; its automatic write-back stopped for the keys in the log"
