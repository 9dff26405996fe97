//! What an operator should know of a figure: what is good, what to do if it is not, and when to wake somebody.
//!
//! ```text
//!   this table ─▶ docs/reference/alerts.md, ops/alarms.yaml, ops/dashboard.json
//! ```
//!
//! A test holds these files and the table together. Absent: figures that only explain others; docs/reference/metrics.md has them all.

/// A line of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figure {
    /// Their names in `Cluster.Status`, or, of those that are told to Prometheus alone, there; in Markdown.
    pub names: &'static str,
    /// What they are when all is well.
    pub good: &'static str,
    /// What it means if they are not, and what to do.
    pub if_not: &'static str,
    /// When somebody should be told.
    pub alarm: Option<Alarm>,
}

/// A rule for Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// Without the prefix that all of them have.
    pub name: &'static str,
    /// In PromQL.
    pub expression: &'static str,
    /// For so long it must hold.
    pub lasts: &'static str,
    /// `critical`: look now. `warning`: look today.
    pub severity: &'static str,
    /// What is the matter, as a template.
    pub summary: &'static str,
}

const fn figure(
    names: &'static str,
    good: &'static str,
    if_not: &'static str,
    alarm: Option<Alarm>,
) -> Figure {
    Figure { names, good, if_not, alarm }
}

const fn alarm(
    name: &'static str,
    expression: &'static str,
    lasts: &'static str,
    severity: &'static str,
    summary: &'static str,
) -> Alarm {
    Alarm { name, expression, lasts, severity, summary }
}

/// All of them, the most telling first.
pub const FIGURES: &[Figure] = &[
    figure(
        "`ready`",
        "1",
        "the node starts, stops, or waits for others before it serves; its log says for what",
        Some(alarm(
            "NotReady",
            "merganser_ready == 0",
            "5m",
            "warning",
            "{{ $labels.node }} runs and does not serve; `/readyz` and its log say why.",
        )),
    ),
    figure(
        "`member_up`",
        "1",
        "the member does not answer: start it again, or see \"a node is down\"",
        Some(alarm(
            "NodeDown",
            "min by (cluster, member) (merganser_member_up) == 0",
            "1m",
            "critical",
            "{{ $labels.member }} is down; others stand in for it.",
        )),
    ),
    figure(
        "`uptime_seconds`",
        "reported by every node",
        "Prometheus reaches no node: all are down, or the network to them is. Start them, and check that the scrape targets are their `listen.admin` addresses",
        Some(alarm(
            "ClusterDown",
            // A failed scrape leaves no series with a `cluster` label, so the names of clusters come from the past day.
            "group by (cluster) (last_over_time(merganser_ready[1d])) unless group by (cluster) (merganser_ready) or absent_over_time(merganser_ready[1d])",
            "1m",
            "critical",
            "No node{{ with $labels.cluster }} of the cluster {{ . }}{{ end }} answers Prometheus.",
        )),
    ),
    figure(
        "`storage_full`",
        "0",
        "the disk is full: reads and deletes go on, puts are refused. See \"the disk is full\"",
        Some(alarm(
            "DiskFull",
            "merganser_storage_full == 1",
            "0m",
            "critical",
            "The disk of {{ $labels.node }} is full; it takes deletes and no values.",
        )),
    ),
    figure(
        "`disk_free_bytes`",
        "> 15 % of `disk_size_bytes`",
        "make room before the disk is full: merges need some, too",
        Some(alarm(
            "DiskFilling",
            "merganser_disk_free_bytes / merganser_disk_size_bytes < 0.1 unless merganser_storage_full == 1",
            "10m",
            "warning",
            "{{ $value | humanizePercentage }} of the disk of {{ $labels.node }} are free.",
        )),
    ),
    figure(
        "`repair_behind_seconds`",
        "minutes",
        "replicas were not proven equal for long: `cluster repair` shows which keyspace waits longest; raise `repair.mb_per_s`, or look for a member that is slow",
        Some(alarm(
            "RepairBehind",
            "merganser_repair_behind_seconds > 3600 and merganser_member_up == 1 unless on (cluster) merganser_storage_full == 1",
            "30m",
            "warning",
            "{{ $labels.node }} and {{ $labels.member }} were last proven equal {{ $value | humanizeDuration }} ago.",
        )),
    ),
    figure(
        "`request_duration_seconds`",
        "`outcome` is `ok` or `refused`",
        "`unavailable`: too few replicas can be reached; `uncertain`: they were lost in the middle; `elsewhere`: another node must take it (a full disk, a wrong clock)",
        Some(alarm(
            "RequestsFail",
            "sum by (cluster, node) (rate(merganser_request_duration_seconds_count{outcome=~\"unavailable|uncertain|failed\"}[5m])) / sum by (cluster, node) (rate(merganser_request_duration_seconds_count[5m])) > 0.05",
            "5m",
            "critical",
            "{{ $value | humanizePercentage }} of the requests that {{ $labels.node }} takes fail.",
        )),
    ),
    figure(
        "`open_files`",
        "< 80 % of `open_files_max`",
        "raise the hard limit (`ulimit -Hn`), or lower `limits.connections`",
        Some(alarm(
            "FilesRunOut",
            "merganser_open_files / merganser_open_files_max > 0.8",
            "5m",
            "warning",
            "{{ $labels.node }} has {{ $value | humanizePercentage }} of the files open that it may.",
        )),
    ),
    figure(
        "`events_per_turn`",
        "≥ 3 under load",
        "the driver handles events one by one: CPU per request rises. Something else takes its core",
        None,
    ),
    figure(
        "`appends_per_sync`",
        "rises with load, some 15 at 64 writers",
        "as above; at one writer it is 1",
        None,
    ),
    figure(
        "`storage_pressure`",
        "< 0.5",
        "the disk or compaction is behind; at 0.95 client writes are answered `OVERLOADED` (`requests_shed`)",
        Some(alarm(
            "StorageBehind",
            "merganser_storage_pressure > 0.8",
            "5m",
            "warning",
            "The disk or compaction of {{ $labels.node }} is behind; at 0.95 writes of clients are refused.",
        )),
    ),
    figure(
        "`requests_late`",
        "0, or some after a pause or a cut",
        "requests lie for seconds before this node hears of them: its core is busy, its machine sleeps, or the network holds them back",
        None,
    ),
    figure(
        "`reads_blocked` / `effects_read`",
        "low",
        "the data that is read does not fit `storage.cache_mb` and the page cache",
        None,
    ),
    figure("`reads_refused`", "0", "`storage.read_threads` is too low for the disk", None),
    figure("`links`", "members − 1", "see the log: `link_failed`, `link_refused` say why", None),
    figure(
        "`certificate_remaining_seconds`",
        "> 14 days",
        "a certificate of the node's chain expires soon: `merganser doctor` names it and says how to renew it; no restart is needed",
        Some(alarm(
            "CertificateExpires",
            "merganser_certificate_remaining_seconds < 1209600",
            "0m",
            "warning",
            "On {{ $labels.node }}, {{ $labels.certificate }} expires in {{ $value | humanizeDuration }}.",
        )),
    ),
    figure(
        "`connections_refused_tls`",
        "0",
        "a wrong, expired or missing certificate, or plaintext: the log's `connection_refused` says which, and from where",
        None,
    ),
    figure(
        "`connections_refused_stranger`",
        "0",
        "somebody connects and says nothing: a health check by TCP alone, a port scan, an attack",
        None,
    ),
    figure("`connections_refused_full`", "0", "more clients than `limits.connections`", None),
    figure(
        "`links_refused_*`",
        "0",
        "a node with another secret, cluster name or release, or a stranger; `links_refused_layout`: other members, zones, weights or `cluster.vnodes`. `cluster status` says which nodes, and what differs",
        Some(alarm(
            "LinksRefused",
            "increase(merganser_links_refused_secret_total[10m]) + increase(merganser_links_refused_cluster_total[10m]) + increase(merganser_links_refused_node_total[10m]) + increase(merganser_links_refused_in_use_total[10m]) + increase(merganser_links_refused_layout_total[10m]) + increase(merganser_links_refused_protocol_total[10m]) > 0",
            "5m",
            "warning",
            "{{ $labels.node }} refuses links: `merganser cluster status` says of whom, and why.",
        )),
    ),
    figure(
        "`members_suspect`, `members_down_now`",
        "0",
        "a member is late, or gone; `cluster status` shows which, and since when",
        None,
    ),
    figure(
        "`chain_voters_unlisted`, `chain_forked`",
        "0",
        "a voter on a new disk waits for a majority of the voters, or members hold different settings; `cluster status` says which. \
         Start the other voters, or see `cluster recover --help`",
        Some(alarm(
            "ChainNeedsOperator",
            "merganser_chain_voters_unlisted + merganser_chain_forked > 0",
            "10m",
            "warning",
            "{{ $labels.node }} knows of a voter that cannot vote, or of a fork: `merganser cluster status` says which.",
        )),
    ),
    figure(
        "`move_phase`, `transfer_keys`",
        "0; while members change, keys are sent",
        "the change is paused, or waits for a member; `cluster status` names the member and the way out",
        Some(alarm(
            "ChangeStalled",
            "max by (cluster) (merganser_move_phase) > 0 and \
             sum by (cluster) (increase(merganser_transfer_keys_total[15m]) + increase(merganser_keys_swept_total[15m])) == 0",
            "15m",
            "warning",
            "A change of members moves no keys: `merganser cluster status` says whom it waits for.",
        )),
    ),
    figure(
        "`clock_offset_ms`",
        "within ± 100",
        "this node's clock is not that of most members: beyond 500 it refuses writes (below). Set it right (NTP)",
        Some(alarm(
            "ClockOff",
            "abs(merganser_clock_offset_seconds) > 0.5",
            "1m",
            "critical",
            "The clock of {{ $labels.node }} is {{ $value | humanizeDuration }} off those of most members; it refuses writes that a clock orders. Set it right (NTP).",
        )),
    ),
    figure("`requests_clock_refused`", "0", "it did", None),
    figure(
        "`health_multiplier`",
        "1",
        "this node was paused or late and is slower to call others down: its core is busy, its machine sleeps, or its clock jumps",
        None,
    ),
    figure(
        "`old_disks`",
        "0",
        "a member came up with an image of its disk from before; it sets that aside and is refilled",
        None,
    ),
    figure(
        "`peer_messages_dropped`",
        "0, or briefly while a node is away",
        "a peer does not keep up: its disk, its network; `limits.peer_queue_mb`",
        None,
    ),
    figure("`peer_messages_malformed`", "0", "two releases that do not understand each other", None),
    figure(
        "`plugin_calls_failed`, `plugin_breakers_open`",
        "0",
        "a plugin traps, loops or is missing; siblings are served meanwhile. The log names keyspace and hash",
        Some(alarm(
            "PluginStopped",
            "max_over_time(merganser_plugin_breaker_open[2m]) == 1",
            "0m",
            "warning",
            "Plugin {{ $labels.plugin }} of keyspace {{ $labels.keyspace }} fails on {{ $labels.node }} and is not asked; siblings are served meanwhile.",
        )),
    ),
    figure(
        "`plugin_host_failures`",
        "0",
        "this node could not run or load a plugin (memory, a panic of the engine; the log has it); it tries again by itself",
        Some(alarm(
            "PluginHostFails",
            "increase(merganser_plugin_host_failures_total[10m]) > 0",
            "5m",
            "warning",
            "{{ $labels.node }} cannot run plugins; its log says why.",
        )),
    ),
    figure(
        "`plugin_calls_refused`",
        "0",
        "a key whose plugin call failed lately waits; more conflicts than `limits.plugin_threads` settle; or an open breaker",
        None,
    ),
    figure(
        "`notices_large_context`",
        "0",
        "the context of a key has grown to 32 spans, one for each actor that wrote it: nodes that restart unclean again and again while a member is away?",
        Some(alarm(
            "LargeContext",
            "increase(merganser_notices_large_context_total[1h]) > 0",
            "0m",
            "warning",
            "A key on {{ $labels.node }} was written by many actors; the log names it.",
        )),
    ),
    figure(
        "`notices_range_lost`",
        "0",
        "all replicas of some keys were damaged or came back empty; the log event `keys_may_be_lost` names the keyspaces. Restore a copy of a data directory, or write the keys again",
        Some(alarm(
            "KeysLost",
            "increase(merganser_notices_range_lost_total[1d]) > 0",
            "0m",
            "critical",
            "All replicas of some keys were damaged or came back empty; the log of {{ $labels.node }} names the keyspaces.",
        )),
    ),
    figure(
        "`notices_corrupt_record`, `storage_folds_refused`",
        "0",
        "a disk that lies: replace it; replicas hold the data",
        Some(alarm(
            "DiskLies",
            "increase(merganser_notices_corrupt_record_total[1d]) > 0 or increase(merganser_storage_folds_refused_total[1d]) > 0",
            "0m",
            "critical",
            "The disk of {{ $labels.node }} gave other bytes than were written. Replace it; replicas hold the data.",
        )),
    ),
    figure(
        "`notices_key_too_large`",
        "0",
        "the siblings of a key on several replicas are more than 64 MiB together and cannot be joined: get its siblings, put one value with their context",
        Some(alarm(
            "KeyTooLarge",
            "increase(merganser_notices_key_too_large_total[1h]) > 0",
            "0m",
            "warning",
            "The siblings of a key are too many to be joined; the log of {{ $labels.node }} names it.",
        )),
    ),
    figure(
        "`notices_amnesia`",
        "0",
        "this node's data is older than what left it: a restored or cloned directory. It took a new actor by itself",
        Some(alarm(
            "OldData",
            "increase(merganser_notices_amnesia_total[1h]) > 0",
            "0m",
            "warning",
            "The data of {{ $labels.node }} was older than what had left it: a restored or cloned directory.",
        )),
    ),
    figure(
        "`notices_dot_reused`",
        "0",
        "two nodes wrote as one actor: a cloned directory that was used twice at once",
        Some(alarm(
            "ActorUsedTwice",
            "increase(merganser_notices_dot_reused_total[1d]) > 0",
            "0m",
            "critical",
            "Two nodes wrote as one actor: a cloned directory was used twice at once.",
        )),
    ),
    figure(
        "`notices_breaker`",
        "0",
        "a resolver that never settles; its automatic write-back stopped for the keys in the log",
        Some(alarm(
            "ResolverNeverSettles",
            "increase(merganser_notices_breaker_total[1h]) > 0",
            "0m",
            "warning",
            "A resolver never settles; the log of {{ $labels.node }} names the keys whose write-back stopped.",
        )),
    ),
    figure(
        "`tombstones`",
        "falls while all members are up",
        "a member is down or forgets nothing: `cluster collection` names whom it waits for",
        None,
    ),
    figure(
        "`collected_refused`",
        "low",
        "something older than what was collected still comes in, and is refused: a member that was away, or a slow link",
        None,
    ),
    figure(
        "`leaves_stale`",
        "falls between rounds",
        "with `lww` keyspaces under writes it does not reach 0: their leaves are read anew before they are compared",
        None,
    ),
    figure(
        "`exchange_differences`",
        "falls after an outage",
        "rising without one: messages are dropped (`limits.peer_queue_mb`), or a disk forgets",
        None,
    ),
];
