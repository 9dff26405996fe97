//! Node configuration. Sources are applied in this order, and later ones win: the TOML file,
//! `MERGANSER_SECTION__KEY` environment variables, and `section.key` overrides from flags.
//!
//! [`Config::load`] returns a validated configuration, or one error that names the key and the fix. Keyspaces
//! and plugins are not configured here; they are in the cluster's catalog.

mod auto;
mod check;
mod keys;
mod load;
mod secret_file;
mod settings;
mod warnings;

pub(crate) use check::is_address;
pub use keys::{KEYS, Key};
pub(crate) use secret_file::read_secret;
pub use settings::{LIVE, Origin, Origins, Setting};

use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;

/// An error in the configuration, with advice on how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read or is not valid TOML.
    #[error("cannot read the configuration: {0}")]
    Unreadable(String),
    /// The key does not exist.
    #[error("unknown configuration key `{key}`{}", nearest.as_ref().map_or_else(String::new, |near| format!("; did you mean `{near}`?")))]
    UnknownKey {
        /// The key as it was given.
        key: String,
        /// The most similar known key.
        nearest: Option<String>,
    },
    /// A value is invalid.
    #[error("`{key}` {problem}; {fix}")]
    Invalid {
        /// The key that has the invalid value.
        key: String,
        /// What is wrong with the value.
        problem: String,
        /// How to fix it.
        fix: String,
    },
}

/// A node's configuration.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Config {
    /// The node's identity.
    pub node: Node,
    /// The cluster that the node belongs to.
    pub cluster: Cluster,
    /// Listen addresses and keepalives.
    pub listen: Listen,
    /// TLS settings.
    pub tls: Tls,
    /// Storage settings.
    pub storage: Storage,
    /// Resource limits and timeouts.
    pub limits: Limits,
    /// Background repair, rebalancing and tombstone GC.
    pub repair: Repair,
    /// Logging settings.
    pub log: Log,
    /// The source of each value.
    #[serde(skip)]
    pub origins: Origins,
    /// This node as the file lists it, if the command line has given it other addresses.
    #[serde(skip)]
    pub moved_from: Option<Member>,
    /// Audit log settings.
    pub audit: Audit,
    /// Request tracing settings.
    pub traces: Traces,
}

/// The `node` section: the node's identity.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Node {
    /// The node's name, which must be in `cluster.members`.
    pub name: String,
    /// The node's zone. If set, it must match `cluster.members`.
    pub zone: Option<String>,
    /// The node's weight. If set, it must match `cluster.members`.
    pub weight: Option<f64>,
    /// The metadata version that invited this node, or `None` for a founder. 0 means any version that lists
    /// it.
    pub invited_at: Option<u64>,
    /// An offset added to the system clock.
    pub clock_offset_ms: i64,
    /// The newest protocol version that the node may use.
    pub protocol_max: Option<u32>,
}

/// The `cluster` section: the cluster's name, secret and members.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// The secret shared by all nodes.
    pub secret: Secret,
    /// A file that contains the secret, as an alternative to `secret`.
    #[serde(serialize_with = "settings::optional_path")]
    pub secret_file: Option<PathBuf>,
    /// Virtual nodes for each unit of weight.
    pub vnodes: u32,
    /// The founders. On an invited node, the members at the time of the invitation.
    pub members: Vec<Member>,
}

impl Default for Cluster {
    fn default() -> Cluster {
        let vnodes = merganser_core::base::ring::VNODES_DEFAULT;
        Cluster {
            name: String::new(),
            secret: Secret::default(),
            secret_file: None,
            vnodes,
            members: Vec::new(),
        }
    }
}

/// The cluster secret, which is never logged. During a rotation, a second line holds the previous secret.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Secret(#[serde(serialize_with = "settings::hidden")] pub String);

impl Secret {
    /// Returns the current secret, then the previous one if there is one.
    pub fn each(&self) -> impl Iterator<Item = &str> {
        self.0.lines()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{} bytes>", self.0.len())
    }
}

/// An entry of `cluster.members`.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Member {
    /// The member's unique name.
    pub name: String,
    /// HOST:PORT for clients.
    pub client_address: String,
    /// HOST:PORT for the other nodes.
    pub peer_address: String,
    /// The member's datacenter. Empty means `default`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub datacenter: String,
    /// The failure domain. Empty if zones are not used.
    #[serde(default)]
    pub zone: String,
    /// Share of the keys relative to the others.
    #[serde(default = "one")]
    pub weight: f64,
}

fn one() -> f64 {
    1.0
}

/// The `listen` section: addresses and keepalives.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Listen {
    /// IP and port for clients. Defaults to the member's `client_address`.
    pub client: Option<String>,
    /// IP and port for peers. Defaults to the member's `peer_address`.
    pub peer: Option<String>,
    /// IP and port for metrics and health checks. Defaults to loopback, 200 above the client port.
    pub admin: Option<String>,
    /// Further host names, separated by commas, under which a node without TLS answers HTTP requests.
    pub hosts: Option<String>,
    /// Origins, separated by commas, whose web pages may use the HTTP API.
    pub origins: Option<String>,
    /// Idle time after which a keepalive is sent on a client connection.
    pub keepalive_interval_ms: u64,
    /// A client connection is closed if a keepalive is unanswered for this long.
    pub keepalive_timeout_ms: u64,
    /// Interval at which idle peer connections are sent a keepalive.
    pub peer_keepalive_interval_ms: u64,
    /// A peer connection is closed if a keepalive is unanswered for this long.
    pub peer_keepalive_timeout_ms: u64,
}

impl Default for Listen {
    fn default() -> Listen {
        Listen {
            client: None,
            peer: None,
            admin: None,
            hosts: None,
            origins: None,
            keepalive_interval_ms: 10_000,
            keepalive_timeout_ms: 5_000,
            peer_keepalive_interval_ms: 1_000,
            peer_keepalive_timeout_ms: 3_000,
        }
    }
}

/// The `tls` section.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Tls {
    /// Directory with the node's certificate, its key and the CA certificate. `None` means plaintext.
    #[serde(serialize_with = "settings::optional_path")]
    pub dir: Option<PathBuf>,
    /// Whether clients may connect without a certificate.
    pub anonymous_clients: bool,
    /// Whether plaintext is allowed on addresses that other machines can reach.
    pub insecure: bool,
}

/// The `storage` section: the data directory and the storage engine's resources.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Storage {
    /// The data directory, which only this node may use.
    #[serde(serialize_with = "settings::path")]
    pub dir: PathBuf,
    /// Size of a memtable before it is flushed to a table.
    pub memtable_mb: u64,
    /// Size of the block and value cache.
    pub cache_mb: u64,
    /// Size of one write-ahead log file.
    pub log_file_mb: u64,
    /// Disk space reserved for when the disk is full.
    pub ballast_mb: u64,
    /// Percentage of the disk that all change logs together may take.
    pub change_log_percent: u64,
    /// Longest time before writes with `interval` durability are synced.
    pub sync_interval_ms: u64,
    /// Maximum number of concurrent compactions.
    pub compaction_threads: u32,
    /// Maximum number of concurrent reads that block on the disk.
    pub read_threads: u32,
}

/// Loading replaces `cache_mb` and `read_threads` with values that follow the machine, unless they are given.
impl Default for Storage {
    fn default() -> Storage {
        Storage {
            dir: PathBuf::new(),
            memtable_mb: 64,
            cache_mb: 128,
            log_file_mb: 64,
            ballast_mb: 128,
            change_log_percent: 5,
            sync_interval_ms: 10,
            compaction_threads: 1,
            read_threads: 2,
        }
    }
}

/// The `limits` section: resource limits and timeouts.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Limits {
    /// Maximum number of client requests in flight.
    pub in_flight: u32,
    /// Maximum total cost of client requests in flight.
    pub in_flight_mb: u64,
    /// Size of the cache of conflict resolutions computed by plugins.
    pub view_cache_mb: u64,
    /// Size of the cache of recent values that serve as bases of three-way merges.
    pub base_cache_mb: u64,
    /// Maximum number of keys that are scheduled for write-back.
    pub write_back_keys: u32,
    /// Maximum number of client connections.
    pub connections: u32,
    /// Maximum number of concurrent calls on one client connection.
    pub streams: u32,
    /// Maximum number of requests in flight on one pipeline stream.
    pub pipelined: u32,
    /// Maximum number of one user's waiting watch requests.
    pub watches_per_user: u32,
    /// Maximum number of one user's waiting change feed requests.
    pub feeds_per_user: u32,
    /// Largest reply to a batch, in MiB, unless the call asks for more.
    pub batch_reply_mb: u64,
    /// Default request timeout.
    pub timeout_ms: u64,
    /// Maximum request timeout.
    pub timeout_ms_max: u64,
    /// Delay before a read is also sent to one more replica.
    pub hedge_ms: u64,
    /// Interval between heartbeats and gossip rounds.
    pub gossip_period_ms: u64,
    /// Maximum size of the messages queued for one peer.
    pub peer_queue_mb: u64,
    /// Threads for client and peer connections. `None` follows the number of CPUs.
    pub network_threads: Option<u32>,
    /// Maximum number of concurrent plugin calls.
    pub plugin_threads: u32,
    /// Maximum total input size of queued plugin calls.
    pub plugin_queue_mb: u64,
    /// How long shutdown waits for requests in flight.
    pub drain_ms: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            in_flight: 20_000,
            in_flight_mb: 256,
            view_cache_mb: 16,
            base_cache_mb: 16,
            write_back_keys: 100_000,
            connections: 1_024,
            streams: 1_024,
            pipelined: 512,
            watches_per_user: 65_536,
            feeds_per_user: 256,
            batch_reply_mb: 4,
            timeout_ms: 2_000,
            timeout_ms_max: 60_000,
            hedge_ms: 20,
            gossip_period_ms: 250,
            peer_queue_mb: 32,
            network_threads: None,
            plugin_threads: 2,
            plugin_queue_mb: 64,
            drain_ms: 5_000,
        }
    }
}

/// The `repair` section: anti-entropy, hints, rebalancing, scrubbing and tombstone GC.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Repair {
    /// Interval between anti-entropy rounds.
    pub period_ms: u64,
    /// Send rate limit for repair, and separately for hint replay.
    pub mb_per_s: u64,
    /// Send rate limit for rebalancing, and receive rate limit for a rebuild.
    pub transfer_mb_per_s: u64,
    /// Approximate maximum amount of data that a node stores in one arc, the unit of rebalancing.
    pub arc_mb: u64,
    /// Maximum size of the hints stored for one unreachable node.
    pub hint_mb: u64,
    /// Maximum age of a hint, in hours.
    pub hint_h: u64,
    /// Interval between scrubs of all values, in hours.
    pub scrub_period_h: u64,
    /// Lowest read rate of the scrub and of the verifier.
    pub scrub_mb_per_s: u64,
    /// Interval between tombstone GC rounds.
    pub collect_period_ms: u64,
    /// How long a GC marker is kept after its key was collected, in seconds.
    pub grave_s: u64,
    /// Maximum memory for GC markers.
    pub gc_marker_mb: u64,
    /// Hours offline after which a member is forgotten and must rejoin with an empty disk.
    pub forget_h: u64,
}

impl Default for Repair {
    fn default() -> Repair {
        Repair {
            period_ms: 10_000,
            mb_per_s: 32,
            transfer_mb_per_s: 256,
            arc_mb: 4_096,
            hint_mb: 256,
            hint_h: 3,
            scrub_period_h: 168,
            scrub_mb_per_s: 4,
            collect_period_ms: 200,
            grave_s: 300,
            gc_marker_mb: 80,
            forget_h: 168,
        }
    }
}

/// The `log` section.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Log {
    /// A log level or a filter expression.
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Log {
        Log { level: "info".into(), format: LogFormat::Text }
    }
}

/// The `audit` section: the audit log.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Audit {
    /// Path of the audit log. Defaults to `audit.log` in `storage.dir`.
    #[serde(serialize_with = "settings::optional_path")]
    pub file: Option<PathBuf>,
    /// Size at which the file is rotated.
    pub file_mb: u64,
    /// Number of files to keep, including the current one.
    pub files: u32,
}

impl Default for Audit {
    fn default() -> Audit {
        Audit { file: None, file_mb: 64, files: 8 }
    }
}

/// The `traces` section: request tracing with OpenTelemetry.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Traces {
    /// URL of an OTLP/gRPC collector. `None` disables tracing.
    pub endpoint: Option<String>,
    /// File with the CA certificate of the collector, for https.
    #[serde(serialize_with = "settings::optional_path")]
    pub ca_file: Option<PathBuf>,
    /// Fraction of requests to sample, among those without a client trace.
    pub ratio: f64,
    /// Requests that take longer are always reported, without child spans.
    pub slow_ms: u64,
}

impl Default for Traces {
    fn default() -> Traces {
        Traces { endpoint: None, ca_file: None, ratio: 0.01, slow_ms: 250 }
    }
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl<'de> Deserialize<'de> for LogFormat {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<LogFormat, D::Error> {
        let text = String::deserialize(deserializer)?;
        match text.trim().to_ascii_lowercase().as_str() {
            "text" => Ok(LogFormat::Text),
            "json" => Ok(LogFormat::Json),
            _ => Err(serde::de::Error::custom(format!("expected `text` or `json`, not {text:?},"))),
        }
    }
}

#[cfg(test)]
mod config_test;
#[cfg(test)]
mod typed_test;
