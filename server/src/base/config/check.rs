//! Validation of a configuration, and accessors that combine several keys.
//!
//! Validation reports the first error and how to fix it. It does not touch the disk or the network.

use super::{Config, ConfigError, Member, Secret};
use merganser_core::base::id::NodeId;
use merganser_core::base::ring::{Datacenter, RingNode, WEIGHT_MAX};
use merganser_core::model::catalog::Protocol;
use merganser_core::model::config::Member as CoreMember;
use merganser_core::model::layout::MEMBERS_MAX;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tracing_subscriber::EnvFilter;

const SECRET_BYTES_MIN: usize = 16;
const NAME_BYTES_MAX: usize = 64;
const VNODES_MAX: u32 = 4096;

impl Config {
    /// Validates the configuration. [`Config::load`] already calls this.
    pub fn check(&self) -> Result<(), ConfigError> {
        require("node.name", &self.node.name, "set it to this node's name in `cluster.members`")?;
        require("cluster.name", &self.cluster.name, "give the cluster a name, the same on all nodes")?;
        self.cluster.secret.check()?;
        if let Some(protocol) = self.node.protocol_max {
            let (oldest, newest) = (Protocol::OLDEST.0, Protocol::NEWEST.0);
            if !(oldest..=newest).contains(&protocol) {
                let fix = format!("this release supports {oldest} to {newest}");
                return invalid("node.protocol_max", format!("is {protocol}"), fix);
            }
        }
        if self.storage.dir.as_os_str().is_empty() {
            return invalid("storage.dir", "is not set", "set it to a directory for this node's data");
        }
        if self.storage.dir.iter().any(|part| part == "~" || part == "$HOME") {
            let dir = self.storage.dir.display();
            return invalid(
                "storage.dir",
                format!("is {dir}, but `~` and `$HOME` are not expanded"),
                "write the path in full",
            );
        }
        self.check_members()?;
        self.client_address()?;
        self.peer_address()?;
        self.admin_address()?;
        self.check_origins()?;
        self.check_plaintext()?;
        self.check_numbers()?;
        let ratio = self.traces.ratio;
        if !(0.0..=1.0).contains(&ratio) {
            return invalid(
                "traces.ratio",
                format!("is {ratio}"),
                "use 0 to 1; 0.01 samples one request in a hundred",
            );
        }
        if let Err(error) = EnvFilter::try_new(&self.log.level) {
            return invalid(
                "log.level",
                format!("is {:?}: {error}", self.log.level),
                "try `info` or `info,merganser_server=debug`",
            );
        }
        Ok(())
    }

    /// Returns the newest protocol version that this node supports.
    pub(crate) fn protocol(&self) -> Protocol {
        self.node.protocol_max.map_or(Protocol::NEWEST, Protocol)
    }

    /// Returns the entries of `listen.origins`.
    pub(crate) fn allowed_origins(&self) -> impl Iterator<Item = &str> {
        let origins = self.listen.origins.iter().flat_map(|origins| origins.split(','));
        origins.map(str::trim).filter(|origin| !origin.is_empty())
    }

    fn check_origins(&self) -> Result<(), ConfigError> {
        if let Some(origin) = self.allowed_origins().find(|origin| !is_origin(origin)) {
            let fix = "write each origin as a browser sends it, such as `https://app.example` or \
                `http://localhost:3000`: without a wildcard, a final slash or the default port";
            return invalid("listen.origins", format!("contains {origin:?}"), fix);
        }
        Ok(())
    }

    fn check_members(&self) -> Result<(), ConfigError> {
        let members = &self.cluster.members;
        if members.len() > MEMBERS_MAX {
            return invalid(
                "cluster.members",
                format!("has {} entries", members.len()),
                "the maximum is 1024",
            );
        }
        if self.cluster.vnodes == 0 || self.cluster.vnodes > VNODES_MAX {
            return invalid(
                "cluster.vnodes",
                format!("is {}", self.cluster.vnodes),
                "use 1 to 4096; 256 is recommended",
            );
        }
        let mut ids: BTreeMap<NodeId, &str> = BTreeMap::new();
        for member in members {
            check_member(member)?;
            if let Some(other) = ids.insert(NodeId::from_name(&member.name), &member.name) {
                let problem = format!("has {other:?} and {:?}, which share an id", member.name);
                return invalid("cluster.members", problem, "rename one of them");
            }
        }
        if members.iter().all(|member| member.weight == 0.0) {
            return invalid(
                "cluster.members",
                "has no node with a weight above 0",
                "give at least one node a positive weight, or omit the weights",
            );
        }
        let this = self.this_member()?;
        if self.node.zone.as_ref().is_some_and(|zone| *zone != this.zone) {
            let problem = format!("is {:?}, but `cluster.members` says {:?}", self.node.zone, this.zone);
            return invalid("node.zone", problem, "make them equal, or leave it out here");
        }
        if self.node.weight.is_some_and(|weight| weight != this.weight) {
            let problem = format!("is {:?}, but `cluster.members` says {}", self.node.weight, this.weight);
            return invalid("node.weight", problem, "make them equal, or leave it out here");
        }
        Ok(())
    }

    /// Refuses plaintext on a non-loopback address unless `tls.insecure` is set.
    fn check_plaintext(&self) -> Result<(), ConfigError> {
        let client =
            self.listen.client.as_ref().map_or("cluster.members.client_address", |_| "listen.client");
        let peer = self.listen.peer.as_ref().map_or("cluster.members.peer_address", |_| "listen.peer");
        let ports = [(client, self.client_address()?), (peer, self.peer_address()?)];
        let open = ports.iter().find(|(_, address)| !address.ip().is_loopback());
        match open {
            Some((key, address)) if self.tls.dir.is_none() && !self.tls.insecure => invalid(
                "tls.dir",
                format!("is not set, and `{key}` ({address}) is open to other machines"),
                "create certificates with `merganser cert`, or set `tls.insecure = true` if everyone \
                 on that network may read and write all data",
            ),
            _ if self.tls.dir.is_some() && self.tls.insecure => {
                invalid("tls.insecure", "is true, and `tls.dir` is set", "set only one of them")
            }
            _ => Ok(()),
        }
    }

    fn check_numbers(&self) -> Result<(), ConfigError> {
        let Config { storage, limits, listen, .. } = self;
        let ranges = [
            ("storage.memtable_mb", storage.memtable_mb, 1, 4_096),
            ("storage.cache_mb", storage.cache_mb, 1, super::auto::CACHE_MB_MAX),
            ("storage.log_file_mb", storage.log_file_mb, 1, 4_096),
            ("storage.ballast_mb", storage.ballast_mb, 0, 1 << 20),
            ("storage.sync_interval_ms", storage.sync_interval_ms, 1, 60_000),
            ("storage.change_log_percent", storage.change_log_percent, 1, 50),
            ("storage.compaction_threads", storage.compaction_threads.into(), 1, 64),
            ("storage.read_threads", storage.read_threads.into(), 1, 256),
            ("limits.in_flight", limits.in_flight.into(), 1, 10_000_000),
            ("limits.connections", limits.connections.into(), 1, 1_000_000),
            ("limits.streams", limits.streams.into(), 1, 1_000_000),
            ("limits.pipelined", limits.pipelined.into(), 1, 1_000_000),
            ("limits.watches_per_user", limits.watches_per_user.into(), 1, 65_536),
            ("limits.feeds_per_user", limits.feeds_per_user.into(), 1, 256),
            ("limits.batch_reply_mb", limits.batch_reply_mb, 4, 64),
            ("limits.timeout_ms", limits.timeout_ms, 1, limits.timeout_ms_max),
            ("limits.timeout_ms_max", limits.timeout_ms_max, 1, 3_600_000),
            ("limits.hedge_ms", limits.hedge_ms, 1, 60_000),
            ("limits.gossip_period_ms", limits.gossip_period_ms, 10, 60_000),
            ("limits.in_flight_mb", limits.in_flight_mb, 1, 65_536),
            ("limits.view_cache_mb", limits.view_cache_mb, 0, 65_536),
            ("limits.base_cache_mb", limits.base_cache_mb, 16, 65_536),
            ("limits.write_back_keys", u64::from(limits.write_back_keys), 1, 100_000_000),
            ("repair.period_ms", self.repair.period_ms, 100, 3_600_000),
            ("repair.mb_per_s", self.repair.mb_per_s, 1, 65_536),
            ("repair.transfer_mb_per_s", self.repair.transfer_mb_per_s, 1, 65_536),
            ("repair.arc_mb", self.repair.arc_mb, 1, 1 << 20),
            ("repair.hint_mb", self.repair.hint_mb, 0, 1 << 20),
            ("repair.hint_h", self.repair.hint_h, 1, 8_760),
            ("repair.scrub_period_h", self.repair.scrub_period_h, 1, 87_600),
            ("repair.scrub_mb_per_s", self.repair.scrub_mb_per_s, 1, 65_536),
            ("repair.collect_period_ms", self.repair.collect_period_ms, 0, 3_600_000),
            (
                "repair.grave_s",
                self.repair.grave_s,
                (2 * limits.timeout_ms_max).div_ceil(1_000).max(1),
                86_400,
            ),
            ("repair.gc_marker_mb", self.repair.gc_marker_mb, 1, 65_536),
            ("repair.forget_h", self.repair.forget_h, 1, 87_600),
            ("audit.file_mb", self.audit.file_mb, 1, 65_536),
            ("audit.files", self.audit.files.into(), 1, 1_000),
            ("traces.slow_ms", self.traces.slow_ms, 1, 3_600_000),
            ("limits.peer_queue_mb", limits.peer_queue_mb, 1, 65_536),
            ("limits.network_threads", limits.network_threads.unwrap_or(0).into(), 0, 64),
            ("limits.plugin_threads", limits.plugin_threads.into(), 1, 64),
            ("limits.plugin_queue_mb", limits.plugin_queue_mb, 1, 65_536),
            ("limits.drain_ms", limits.drain_ms, 0, 600_000),
            ("listen.keepalive_interval_ms", listen.keepalive_interval_ms, 100, 3_600_000),
            ("listen.keepalive_timeout_ms", listen.keepalive_timeout_ms, 100, 3_600_000),
            ("listen.peer_keepalive_interval_ms", listen.peer_keepalive_interval_ms, 100, 3_600_000),
            ("listen.peer_keepalive_timeout_ms", listen.peer_keepalive_timeout_ms, 100, 3_600_000),
        ];
        for (key, value, least, most) in ranges {
            if value < least || value > most {
                return invalid(key, format!("is {value}"), format!("use {least} to {most}"));
            }
        }
        Ok(())
    }

    /// Returns this node's entry in `cluster.members`.
    pub(crate) fn this_member(&self) -> Result<&Member, ConfigError> {
        let name = &self.node.name;
        let found = self.cluster.members.iter().find(|member| member.name == *name);
        found.ok_or_else(|| ConfigError::Invalid {
            key: "cluster.members".into(),
            problem: format!("has no entry named {name:?}, which is this node's `node.name`"),
            fix: "list each founder and its addresses on all nodes, or start a new node with `--join \
                --address HOST`"
                .into(),
        })
    }

    /// Returns the listen address for clients.
    pub(crate) fn client_address(&self) -> Result<SocketAddr, ConfigError> {
        match &self.listen.client {
            Some(address) => listen_address("listen.client", address),
            None => self.member_address("client", &self.this_member()?.client_address),
        }
    }

    /// Returns the listen address for peers.
    pub(crate) fn peer_address(&self) -> Result<SocketAddr, ConfigError> {
        match &self.listen.peer {
            Some(address) => listen_address("listen.peer", address),
            None => self.member_address("peer", &self.this_member()?.peer_address),
        }
    }

    /// Without a `listen` key the node listens at its own entry among the members. `port` is `client` or `peer`.
    fn member_address(&self, port: &str, address: &str) -> Result<SocketAddr, ConfigError> {
        socket_address(address).ok_or_else(|| ConfigError::Invalid {
            key: format!("cluster.members.{port}_address"),
            problem: format!("of {:?} is {address:?}, at which this node cannot listen", self.node.name),
            fix: match address.split_once("://") {
                Some((scheme, _)) => format!("write HOST:PORT without {scheme}://"),
                None => {
                    format!("write an IP of this machine there, or add `listen.{port}`, such as 0.0.0.0:PORT")
                }
            },
        })
    }

    /// Returns the listen address for monitoring, if one is configured.
    pub(crate) fn admin_address(&self) -> Result<Option<SocketAddr>, ConfigError> {
        self.listen.admin.as_ref().map(|address| listen_address("listen.admin", address)).transpose()
    }

    /// Returns the members in core's representation.
    pub(crate) fn core_members(&self) -> Vec<CoreMember> {
        let member = |member: &Member| {
            let id = NodeId::from_name(&member.name);
            let placed = RingNode::new(id, &member.zone, member.weight, self.cluster.vnodes);
            CoreMember {
                name: member.name.clone(),
                ring: RingNode { datacenter: member.datacenter(), ..placed },
            }
        };
        self.cluster.members.iter().map(member).collect()
    }
}

/// Returns whether a browser could send `text` as the origin of a page. Any other text would never match.
fn is_origin(text: &str) -> bool {
    let Ok(uri) = text.parse::<hyper::Uri>() else { return false };
    let (Some(scheme), Some(host)) = (uri.scheme_str(), uri.host()) else { return false };
    let origin = match (scheme, uri.port_u16()) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}"),
    };
    !host.contains('*') && origin.eq_ignore_ascii_case(text)
}

impl Member {
    /// Returns the datacenter of a member that has been validated.
    pub(crate) fn datacenter(&self) -> Datacenter {
        self.datacenter.parse().unwrap_or(Datacenter::DEFAULT)
    }

    /// Returns a datacenter as configurations and join bundles name it.
    pub(crate) fn datacenter_text(datacenter: Datacenter) -> String {
        if datacenter == Datacenter::DEFAULT { String::new() } else { datacenter.to_string() }
    }
}

impl Secret {
    /// Checks that there are at most two secrets and that each is long enough.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let shortest = self.each().map(str::len).min().unwrap_or(0);
        if shortest < SECRET_BYTES_MIN {
            return invalid(
                "cluster.secret",
                format!("has {shortest} bytes"),
                format!("give at least {SECRET_BYTES_MIN} random bytes, the same on all nodes"),
            );
        }
        match self.each().count() {
            lines @ 3.. => invalid(
                "cluster.secret",
                format!("has {lines} lines"),
                "keep only the current secret and the previous one",
            ),
            _ => Ok(()),
        }
    }
}

fn check_member(member: &Member) -> Result<(), ConfigError> {
    let Member { name, datacenter, weight, .. } = member;
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return invalid("cluster.members.name", format!("is {name:?}"), "use 1 to 64 bytes");
    }
    if !datacenter.is_empty() && datacenter.parse::<Datacenter>().is_err() {
        let problem = format!("of {name:?} is {datacenter:?}");
        return invalid("cluster.members.datacenter", problem, "use 1 to 32 characters from `a-z 0-9 - _ .`");
    }
    // Written so that a weight that is not a number fails it too.
    if !(*weight >= 0.0 && *weight <= WEIGHT_MAX) {
        return invalid("cluster.members.weight", format!("of {name:?} is {weight}"), "use 0 to 1024");
    }
    for (key, address) in [("client_address", &member.client_address), ("peer_address", &member.peer_address)]
    {
        if !is_address(address) {
            let problem = format!("of {name:?} is {address:?}");
            return invalid(&format!("cluster.members.{key}"), problem, "write HOST:PORT");
        }
    }
    Ok(())
}

/// Returns whether `address` has the form HOST:PORT.
pub(crate) fn is_address(address: &str) -> bool {
    let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    port.is_some_and(|(_, port)| port.parse::<u16>().is_ok_and(|port| port != 0))
}

fn require(key: &str, value: &str, fix: &str) -> Result<(), ConfigError> {
    if value.is_empty() { invalid(key, "is not set", fix) } else { Ok(()) }
}

/// Parses IP:PORT or localhost:PORT.
fn socket_address(address: &str) -> Option<SocketAddr> {
    match address.trim().rsplit_once(':')? {
        (host, port) if host.eq_ignore_ascii_case("localhost") => {
            Some((std::net::Ipv4Addr::LOCALHOST, port.parse::<u16>().ok()?).into())
        }
        _ => address.trim().parse().ok(),
    }
}

fn listen_address(key: &str, address: &str) -> Result<SocketAddr, ConfigError> {
    socket_address(address).ok_or_else(|| ConfigError::Invalid {
        key: key.into(),
        problem: format!("is {address:?}"),
        fix: "write an IP of this machine and a port, such as 0.0.0.0:7401".into(),
    })
}

fn invalid(key: &str, problem: impl Into<String>, fix: impl Into<String>) -> Result<(), ConfigError> {
    Err(ConfigError::Invalid { key: key.into(), problem: problem.into(), fix: fix.into() })
}
