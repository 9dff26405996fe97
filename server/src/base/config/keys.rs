//! All configuration keys, with their defaults and descriptions.
//!
//! `docs/reference/configuration.md` is generated from this table, and unknown keys are detected with it.
//! Tests keep the table, the configuration structs and that page consistent.

/// A configuration key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key {
    /// `section.name`.
    pub name: &'static str,
    /// The default value, or `—` if the key is required.
    pub default: &'static str,
    /// The description.
    pub help: &'static str,
}

const fn key(name: &'static str, default: &'static str, help: &'static str) -> Key {
    Key { name, default, help }
}

/// All keys, in the order of the reference documentation.
pub const KEYS: &[Key] = &[
    key(
        "node.name",
        "—",
        "Name of this node, which must be listed in `cluster.members`. It determines the node's id \
         and its positions on the ring.",
    ),
    key(
        "node.zone",
        "the member's",
        "Zone of this node. If set, it must match this node's entry in `cluster.members`.",
    ),
    key(
        "node.weight",
        "the member's",
        "Weight of this node. If set, it must match this node's entry in `cluster.members`.",
    ),
    key(
        "node.invited_at",
        "none",
        "Version of the cluster metadata that invited this node. Written by `serve --join`; founders \
         have none.",
    ),
    key(
        "node.clock_offset_ms",
        "0",
        "Offset added to the system clock, for testing how a node behaves with clock skew.",
    ),
    key(
        "node.protocol_max",
        "the newest",
        "Newest protocol version that this node may use. Set it to the previous release's version to \
         try out an upgrade.",
    ),
    key("cluster.name", "—", "Name of the cluster. Connections from nodes of other clusters are refused."),
    key(
        "cluster.secret",
        "—",
        "Shared secret with which nodes authenticate each other: at least 16 bytes, the same on all \
         nodes. Set either this or `cluster.secret_file`.",
    ),
    key(
        "cluster.secret_file",
        "—",
        "File that contains the cluster secret, relative to the configuration file. During a \
         rotation, its second line holds the previous secret. Reloaded when it changes.",
    ),
    key(
        "cluster.vnodes",
        "256",
        "Number of virtual nodes per unit of weight. Must be the same on all nodes.",
    ),
    key(
        "cluster.members",
        "—",
        "The founding members, listed identically on each of them. An invited node lists itself and \
         the members that preceded it. See below.",
    ),
    key(
        "listen.client",
        "the member's `client_address`",
        "IP address and port for gRPC and HTTP clients. Port 0 picks a free port.",
    ),
    key(
        "listen.peer",
        "the member's `peer_address`",
        "IP address and port for connections from other nodes. Port 0 picks a free port.",
    ),
    key(
        "listen.admin",
        "127.0.0.1, 200 above the clients' port",
        "IP address and port for `/metrics`, `/livez` and `/readyz`. Port 0 picks a free port.",
    ),
    key(
        "listen.hosts",
        "none",
        "Without TLS: further host names, separated by commas, under which the node answers HTTP requests.",
    ),
    key(
        "listen.origins",
        "none",
        "Origins, separated by commas, whose web pages may use the HTTP API, such as `https://app.example`.",
    ),
    key(
        "listen.keepalive_interval_ms",
        "10000",
        "Send a keepalive on a client connection that has been idle for this long.",
    ),
    key(
        "listen.keepalive_timeout_ms",
        "5000",
        "Close a client connection if a keepalive is unanswered for this long.",
    ),
    key(
        "listen.peer_keepalive_interval_ms",
        "1000",
        "Interval at which peer connections are checked. Idle ones are sent a keepalive.",
    ),
    key(
        "listen.peer_keepalive_timeout_ms",
        "3000",
        "Close a peer connection if a keepalive is unanswered for this long.",
    ),
    key(
        "storage.dir",
        "—",
        "Data directory, relative to the configuration file. It is created if missing, and each start \
         closes it to other accounts. Only one process can use it at a time.",
    ),
    key(
        "tls.dir",
        "none",
        "Directory with `ca.crt`, `tls.crt` and `tls.key`, as created by `merganser cert node`, \
         relative to the configuration file. If set, the client and peer ports accept only TLS.",
    ),
    key(
        "tls.anonymous_clients",
        "false",
        "Accept clients that present no certificate. They have only the rights of their access token and of \
         `anyone`, so none in a cluster without users. Nodes always need a certificate.",
    ),
    key(
        "tls.insecure",
        "false",
        "Allow a node without `tls.dir` to listen on addresses other than loopback. Anyone who can \
         reach its ports can then read and write all data.",
    ),
    key(
        "storage.memtable_mb",
        "64",
        "Amount of written data that is buffered in memory before it is flushed to a table, in MiB.",
    ),
    key(
        "storage.cache_mb",
        "`auto`",
        "Size of the cache for blocks, values, indexes and filters, in MiB. `auto` takes a quarter of the memory \
         beyond 1 GiB that the machine and the control group allow, and at least 128.",
    ),
    key("storage.log_file_mb", "64", "Size of one write-ahead log file, in MiB."),
    key(
        "storage.ballast_mb",
        "128",
        "Disk space reserved so that reads, deletes and restarts still work when the disk is full, \
         in MiB. Twice `memtable_mb` is enough; 0 reserves nothing.",
    ),
    key(
        "storage.sync_interval_ms",
        "10",
        "Longest time before writes with `interval` durability are synced to disk.",
    ),
    key(
        "storage.change_log_percent",
        "5",
        "Percentage of the disk that the logs of all change feeds may take. Beyond it, the largest log \
         loses its oldest entries before their retention ends.",
    ),
    key("storage.compaction_threads", "1", "Maximum number of concurrent compactions."),
    key(
        "storage.read_threads",
        "`auto`",
        "Maximum number of concurrent reads that block on the disk. `auto` takes four for each CPU that \
         the process may use, and at most 64.",
    ),
    key(
        "limits.in_flight",
        "20000",
        "Maximum number of client requests in flight. Further requests fail with `OVERLOADED`.",
    ),
    key(
        "limits.in_flight_mb",
        "256",
        "Maximum total cost of client requests in flight, in MiB, estimated from their sizes and \
         types. Further requests fail with `OVERLOADED`.",
    ),
    key(
        "limits.view_cache_mb",
        "16",
        "Size of the cache of conflict resolutions and query answers computed by plugins, in MiB.",
    ),
    key(
        "limits.base_cache_mb",
        "16",
        "Size of the cache of recent values that serve as bases of three-way merges, in MiB.",
    ),
    key(
        "limits.write_back_keys",
        "100000",
        "Maximum number of conflicting keys that are scheduled for write-back. Further ones are found \
         later, by a scan.",
    ),
    key(
        "limits.connections",
        "1024",
        "Maximum number of client connections. At the limit, users share them equally.",
    ),
    key("limits.streams", "1024", "Maximum number of concurrent calls on one client connection."),
    key(
        "limits.pipelined",
        "512",
        "Maximum number of requests in flight on one pipeline stream. At the limit, the node pauses \
         reading from the stream.",
    ),
    key(
        "limits.watches_per_user",
        "65536",
        "Maximum number of one user's waiting watch requests. The default leaves others only a reserve.",
    ),
    key(
        "limits.feeds_per_user",
        "256",
        "Maximum number of one user's waiting change feed requests. The default leaves others only a reserve.",
    ),
    key(
        "limits.batch_reply_mb",
        "4",
        "Maximum size of a batch reply, in MiB, unless the call sets its own limit. Most gRPC \
         libraries accept 4 MiB by default.",
    ),
    key("limits.timeout_ms", "2000", "Default request timeout."),
    key("limits.timeout_ms_max", "60000", "Maximum timeout that a request may set."),
    key(
        "limits.hedge_ms",
        "20",
        "Send a read to one more replica if it is unanswered for this long (a hedged read).",
    ),
    key(
        "limits.gossip_period_ms",
        "250",
        "Interval between heartbeats and gossip rounds. Failure detection timeouts are derived from it.",
    ),
    key(
        "limits.peer_queue_mb",
        "32",
        "Maximum size of the messages queued for one peer, in MiB. Further messages are dropped, and \
         the data is repaired later.",
    ),
    key(
        "limits.network_threads",
        "by CPU count",
        "Threads for TLS, HTTP, protobuf and compression, on client and peer connections. With 0, the \
         node's main thread does this work. The default is 0 below four CPUs, and otherwise half of the \
         CPUs, up to 6.",
    ),
    key(
        "limits.plugin_threads",
        "2",
        "Maximum number of concurrent plugin calls. One more thread runs short calls that have had to wait.",
    ),
    key(
        "limits.plugin_queue_mb",
        "64",
        "Maximum total input size of queued plugin calls, in MiB. Further calls fail, and reads \
         return the unresolved siblings.",
    ),
    key("limits.drain_ms", "5000", "How long shutdown waits for requests in flight."),
    key(
        "repair.period_ms",
        "10000",
        "Interval between anti-entropy rounds, in which a node compares its data with one other \
         node. Rounds are more frequent if it shares data with more than six nodes.",
    ),
    key(
        "repair.mb_per_s",
        "32",
        "Send rate limit for repair, and separately for hint replay, in MiB/s. Reduced to one eighth \
         while the node is serving clients. Replay gets another eighth for every 500,000 hints.",
    ),
    key(
        "repair.transfer_mb_per_s",
        "256",
        "Rate limit for what a node sends in a membership change, and for what it receives while its \
         disk is rebuilt, in MiB/s. Reduced to one eighth \
         while the node is serving clients.",
    ),
    key(
        "repair.arc_mb",
        "4096",
        "Approximate maximum amount of data that a node stores in one arc, in MiB. Rebalancing moves \
         the ring in at most 1,024 arcs.",
    ),
    key(
        "repair.hint_mb",
        "256",
        "Maximum size of the hints stored for one unreachable node, in MiB. Further writes reach \
         that node through anti-entropy.",
    ),
    key("repair.hint_h", "3", "Maximum age of a stored hint, in hours."),
    key(
        "repair.scrub_period_h",
        "168",
        "Interval between scrubs, in hours. A scrub rereads all values and compares them with the \
         other replicas.",
    ),
    key(
        "repair.scrub_mb_per_s",
        "4",
        "Read rate of the scrub, and separately of the verifier, in MiB/s. They read faster if a pass would \
         otherwise take longer than `repair.scrub_period_h`.",
    ),
    key(
        "repair.collect_period_ms",
        "200",
        "Interval between rounds of tombstone garbage collection while there is no backlog. 0 keeps tombstones forever.",
    ),
    key(
        "repair.grave_s",
        "300",
        "Lifetime of a GC marker (`grave`), which rejects late copies of a collected key, in \
         seconds. Must be at least twice `limits.timeout_ms_max`.",
    ),
    key(
        "repair.gc_marker_mb",
        "80",
        "Maximum memory for GC markers, in MiB. It limits how many keys can be collected within \
         `repair.grave_s`; further keys wait on disk.",
    ),
    key(
        "repair.forget_h",
        "168",
        "Hours that a member may be offline before the cluster forgets it. A forgotten member must \
         rejoin with an empty disk.",
    ),
    key(
        "log.level",
        "info",
        "Log level: `error`, `warn`, `info`, `debug`, `trace`, or a filter such as \
         `info,merganser_server=debug`. Text from plugins may quote keys and values, so it is logged only if the \
         filter names `merganser::plugin`.",
    ),
    key("log.format", "text", "Log format: `text` or `json`."),
    key(
        "audit.file",
        "`audit.log` in `storage.dir`",
        "Path of the audit log, relative to the configuration file. It records cluster changes and \
         refused requests as JSON lines.",
    ),
    key("audit.file_mb", "64", "Size at which the audit log is rotated, in MiB."),
    key("audit.files", "8", "Number of audit log files to keep, including the current one."),
    key(
        "traces.endpoint",
        "none",
        "URL of an OpenTelemetry collector (OTLP over gRPC) that receives request traces, such as \
         `http://HOST:4317`.",
    ),
    key(
        "traces.ca_file",
        "none",
        "CA certificate for an `https` collector, relative to the configuration file.",
    ),
    key(
        "traces.ratio",
        "0.01",
        "Fraction of requests to trace, from 0 to 1. A request that is part of a client's trace \
         follows the client's sampling decision.",
    ),
    key(
        "traces.slow_ms",
        "250",
        "Always report a request that takes longer than this. If it was not sampled, it has no child \
         spans.",
    ),
];

/// Keys of an entry of `cluster.members`.
pub(crate) const MEMBER_KEYS: &[Key] = &[
    key("name", "—", "Unique name of the member."),
    key("client_address", "—", "HOST:PORT at which clients reach the member."),
    key("peer_address", "—", "HOST:PORT at which other nodes reach the member."),
    key(
        "datacenter",
        "`default`",
        "Datacenter of the member, which never changes: 1 to 32 characters from `a-z 0-9 - _ .`. Each \
         datacenter has a ring of its own.",
    ),
    key(
        "zone",
        "none",
        "Failure domain, such as a rack or availability zone. The replicas of a key are spread across \
         zones.",
    ),
    key(
        "weight",
        "1",
        "Share of the keys relative to other members. A member with weight 0 stores no keys but still \
         serves requests.",
    ),
];

/// Returns the key in `known` that `unknown` is most likely a misspelling of.
pub(crate) fn nearest<'a>(unknown: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let close = known.map(|name| (strsim::levenshtein(unknown, name), name)).min()?;
    (close.0 <= unknown.len().div_ceil(2)).then_some(close.1)
}
