//! What an operator says: a file, then `MERGANSER_SECTION__KEY` variables, then flags; the later
//! wins. Read, checked, typed.
//!
//! In: TOML, environment, `section.key` overrides. Out: a [`Config`] in which everything holds
//! together, or one error that names the key and the fix. Absent: anything about keyspaces and
//! plugins, which live in the cluster's catalog.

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

/// What is wrong with a configuration, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read or is no TOML.
    #[error("cannot read the configuration: {0}")]
    Unreadable(String),
    /// No such key.
    #[error("there is no key `{key}` in the configuration{}", nearest.as_ref().map_or_else(String::new, |near| format!("; did you mean `{near}`?")))]
    UnknownKey {
        /// As it was given.
        key: String,
        /// The nearest that there is.
        nearest: Option<String>,
    },
    /// A value that cannot be.
    #[error("`{key}` {problem}; {fix}")]
    Invalid {
        /// Which key.
        key: String,
        /// What is wrong with it.
        problem: String,
        /// What to do.
        fix: String,
    },
}

/// A node's configuration.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Config {
    /// Who this node is.
    pub node: Node,
    /// Whom it belongs to.
    pub cluster: Cluster,
    /// Where it listens.
    pub listen: Listen,
    /// Who may connect, and how.
    pub tls: Tls,
    /// Where its data is.
    pub storage: Storage,
    /// What it refuses.
    pub limits: Limits,
    /// What it does by itself to be equal with the others.
    pub repair: Repair,
    /// What it tells.
    pub log: Log,
    /// Who said what of all this.
    #[serde(skip)]
    pub origins: Origins,
    /// This node as the file lists it, if the command line has given it other addresses.
    #[serde(skip)]
    pub moved_from: Option<Member>,
    /// Where it keeps who changed what, and who was refused.
    pub audit: Audit,
    /// Where requests spend their time, for a collector.
    pub traces: Traces,
}

/// Who this node is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Node {
    /// One of the members.
    pub name: String,
    /// If given, as in the members' list.
    pub zone: Option<String>,
    /// If given, as in the members' list.
    pub weight: Option<f64>,
    /// The version that has invited it; None of a founder. 0: any version that lists it.
    pub invited_at: Option<u64>,
    /// Added to the machine's clock.
    pub clock_offset_ms: i64,
    /// Speaks no later protocol than this.
    pub protocol_max: Option<u32>,
}

/// The cluster.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// Shared by all nodes.
    pub secret: Secret,
    /// Or a file that holds it.
    #[serde(serialize_with = "settings::optional_path")]
    pub secret_file: Option<PathBuf>,
    /// Virtual nodes for each unit of weight.
    pub vnodes: u32,
    /// The founders; of an invited node, the members at that time.
    pub members: Vec<Member>,
}

impl Default for Cluster {
    fn default() -> Cluster {
        let vnodes = merganser_core::ring::VNODES_DEFAULT;
        Cluster {
            name: String::new(),
            secret: Secret::default(),
            secret_file: None,
            vnodes,
            members: Vec::new(),
        }
    }
}

/// Bytes that no log line shows: the cluster's secret, and in a second line the one before it, while it is replaced.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Secret(#[serde(serialize_with = "settings::hidden")] pub String);

impl Secret {
    /// The one in use, then the former one, if there is one.
    pub fn each(&self) -> impl Iterator<Item = &str> {
        self.0.lines()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{} bytes>", self.0.len())
    }
}

/// A node as all others know it.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Member {
    /// Unique.
    pub name: String,
    /// HOST:PORT for clients.
    pub client_address: String,
    /// HOST:PORT for the other nodes.
    pub peer_address: String,
    /// Nodes of one zone fail together; empty = no zones.
    #[serde(default)]
    pub zone: String,
    /// Share of the keys relative to the others.
    #[serde(default = "one")]
    pub weight: f64,
}

fn one() -> f64 {
    1.0
}

/// Where a node listens.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Listen {
    /// IP and port for clients; None: the member's.
    pub client: Option<String>,
    /// IP and port for peers; None: the member's.
    pub peer: Option<String>,
    /// IP and port for whoever watches this node; None: of this machine alone, beside the clients' port.
    pub admin: Option<String>,
    /// When a silent client connection is asked whether it is alive.
    pub keepalive_interval_ms: u64,
    /// When it counts as dead.
    pub keepalive_timeout_ms: u64,
    /// The same between nodes.
    pub peer_keepalive_interval_ms: u64,
    /// The same between nodes.
    pub peer_keepalive_timeout_ms: u64,
}

impl Default for Listen {
    fn default() -> Listen {
        Listen {
            client: None,
            peer: None,
            admin: None,
            keepalive_interval_ms: 10_000,
            keepalive_timeout_ms: 5_000,
            peer_keepalive_interval_ms: 1_000,
            peer_keepalive_timeout_ms: 3_000,
        }
    }
}

/// Who may connect, and how.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Tls {
    /// Holds this node's certificate, its key and the authority's certificate; None: plaintext.
    #[serde(serialize_with = "settings::optional_path")]
    pub dir: Option<PathBuf>,
    /// Whether clients need a certificate.
    pub anonymous_clients: bool,
    /// Plaintext is meant, also where other machines can connect.
    pub insecure: bool,
}

/// Where a node's data is, and what memory it gets.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Storage {
    /// Of this node alone.
    #[serde(serialize_with = "settings::path")]
    pub dir: PathBuf,
    /// Written data held before it becomes a table.
    pub memtable_mb: u64,
    /// Blocks and values kept.
    pub cache_mb: u64,
    /// Of one log file.
    pub log_file_mb: u64,
    /// Room kept back for a full disk.
    pub ballast_mb: u64,
    /// For writes of `interval` durability.
    pub sync_interval_ms: u64,
    /// Compactions at once.
    pub compaction_threads: u32,
    /// Reads that wait for the disk at once.
    pub read_threads: u32,
}

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            dir: PathBuf::new(),
            memtable_mb: 64,
            cache_mb: 128,
            log_file_mb: 64,
            ballast_mb: 128,
            sync_interval_ms: 10,
            compaction_threads: 1,
            read_threads: 2,
        }
    }
}

/// What a node refuses, and how patient it is.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Limits {
    /// Client requests.
    pub in_flight: u32,
    /// What they may weigh together.
    pub in_flight_mb: u64,
    /// What plugins made of conflicts, kept for the next reader.
    pub view_cache_mb: u64,
    /// Client connections.
    pub connections: u32,
    /// Calls at once on one of them.
    pub streams: u32,
    /// Requests in flight on one pipeline stream.
    pub pipelined: u32,
    /// Largest reply to a batch, in MiB, unless the call asks for more.
    pub batch_reply_mb: u64,
    /// Default patience.
    pub timeout_ms: u64,
    /// Longest patience.
    pub timeout_ms_max: u64,
    /// When a read asks one more replica.
    pub hedge_ms: u64,
    /// How often catalogs are compared.
    pub gossip_period_ms: u64,
    /// Messages waiting for one peer.
    pub peer_queue_mb: u64,
    /// Plugin calls at once.
    pub plugin_threads: u32,
    /// Input of plugin calls that wait.
    pub plugin_queue_mb: u64,
    /// How long a stop waits.
    pub drain_ms: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            in_flight: 20_000,
            in_flight_mb: 256,
            view_cache_mb: 16,
            connections: 1_024,
            streams: 1_024,
            pipelined: 512,
            batch_reply_mb: 4,
            timeout_ms: 2_000,
            timeout_ms_max: 60_000,
            hedge_ms: 20,
            gossip_period_ms: 250,
            peer_queue_mb: 32,
            plugin_threads: 2,
            plugin_queue_mb: 64,
            drain_ms: 5_000,
        }
    }
}

/// What a node does by itself to be equal with the others.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Repair {
    /// Between two comparisons with others.
    pub period_ms: u64,
    /// What repair, and as much again what hints, may send.
    pub mb_per_s: u64,
    /// What a change of members may send.
    pub transfer_mb_per_s: u64,
    /// Members change in arcs of the ring, of which a node stores about so much at most.
    pub arc_mb: u64,
    /// Kept for one node that is away.
    pub hint_mb: u64,
    /// For so long.
    pub hint_h: u64,
    /// Between two walks over all values.
    pub scrub_period_h: u64,
    /// What a walk may read.
    pub scrub_mb_per_s: u64,
    /// Between two looks for what deletes left behind.
    pub collect_period_ms: u64,
    /// How long what was collected is remembered.
    pub grave_s: u64,
    /// A member that was away for so long must come back empty.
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
            forget_h: 168,
        }
    }
}

/// What a node tells.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Log {
    /// A level or a filter.
    pub level: String,
    /// For people or programs.
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Log {
        Log { level: "info".into(), format: LogFormat::Text }
    }
}

/// The audit log.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Audit {
    /// None: `audit.log` in `storage.dir`.
    #[serde(serialize_with = "settings::optional_path")]
    pub file: Option<PathBuf>,
    /// Size at which another file is begun.
    pub file_mb: u64,
    /// Files that are kept, the one in use included.
    pub files: u32,
}

impl Default for Audit {
    fn default() -> Audit {
        Audit { file: None, file_mb: 64, files: 8 }
    }
}

/// Spans of requests, for a collector.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(default)]
pub struct Traces {
    /// Of a collector that speaks OTLP over gRPC; None: no traces.
    pub endpoint: Option<String>,
    /// Holds the certificate of the collector's authority, for https.
    #[serde(serialize_with = "settings::optional_path")]
    pub ca_file: Option<PathBuf>,
    /// Of the requests whose client records none, the share that is recorded.
    pub ratio: f64,
    /// A request that takes longer is told in any case, alone.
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
    /// For people.
    #[default]
    Text,
    /// One object a line.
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
