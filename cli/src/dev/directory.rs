//! The directory of a `merganser dev` cluster: its nodes, ports and secret, and each node's files.
//!
//! ```text
//!   merganser-data/
//!     console         a socket for commands from other terminals
//!     dev.lock        locked while a supervisor runs; contains its process id
//!     dev.toml        nodes, ports, secret, WAN delay: read by the next `merganser dev`
//!     authority/      the certificate authority
//!     client/         certificates for clients: their --tls
//!     a/node.toml     the node's configuration, rewritten at each start
//!     a/tls/          the node's certificates, reissued at each start
//!     a/data/         the node's storage
//!     a/log           the node's output
//!     a/pid           the node's process id
//! ```
//!
//! [`Directory::open`] locks the directory, assigns ports and saves the result. It starts no processes.

use crate::args::{PORT_DEFAULT, PerDatacenter};
use crate::cert::{Authority, Certificates, local_addresses, new_secret};
use crate::failure::Failure;
use crate::serve::PEER_PORT_OFFSET;
use crate::whole_file::{self, ReadableBy};
use anyhow::{Context as _, bail};
use merganser_core::base::ring::Datacenter;
use merganser_core::model::catalog::FIRST_OPERATOR;
use merganser_server::Holder;
use rand::Rng as _;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions, TryLockError},
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    time::Duration,
};

/// The name of the cluster, and of its one zone.
pub(super) const CLUSTER: &str = "dev";
const AUTHORITY: &str = "authority";
/// The subdirectory for the client certificates. They identify the first operator, who may do everything once
/// users exist, so that no `dev` command ever needs an access token.
const CLIENT_DIR: &str = "client";
const NODES_DEFAULT: u16 = 3;
/// The offset from a node's client port to its admin port, which serves its metrics.
const ADMIN_PORT_OFFSET: u16 = 200;
/// The range for randomly chosen ports. It is below the ephemeral ports of outgoing connections, so that a
/// port stays free while its node is down.
const ANY_PORT: std::ops::Range<u16> = 10_000..30_000;

/// What the command line asks for. What it leaves out comes from `dev.toml`, or has its default.
#[derive(Debug, Default)]
pub(super) struct Shape {
    pub(super) nodes: Option<u16>,
    pub(super) datacenters: Option<PerDatacenter>,
    pub(super) wan_delay: Option<Duration>,
}

/// A node's name and ports, as saved in `dev.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeSpec {
    pub(super) name: String,
    #[serde(default = "default_datacenter", skip_serializing_if = "is_default_datacenter")]
    pub(super) datacenter: String,
    client_port: u16,
    peer_port: u16,
    /// 0 if the file was written by an older release.
    #[serde(default)]
    admin_port: u16,
    /// The metadata version at which the node was invited; `None` for a founder.
    invited_at: Option<u64>,
}

/// The contents of `dev.toml`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Plan {
    /// The cluster secret, in hex.
    secret: String,
    /// The round-trip time between datacenters.
    wan_delay_ms: Option<u16>,
    node: Vec<NodeSpec>,
}

/// A port that was in use, and the port that replaces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReassignedPort {
    /// The port's purpose and node, for display.
    pub(super) what: String,
    pub(super) wanted: u16,
    pub(super) port: u16,
}

/// The cluster's directory, locked by this process.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    plan: Plan,
    moved: Vec<ReassignedPort>,
    resumed: bool,
    has_tls: bool,
    /// Unlocked when dropped.
    _lock: File,
}

impl NodeSpec {
    /// Returns the address for clients.
    pub(super) fn client(&self) -> SocketAddr {
        local(self.client_port)
    }

    /// Returns the address for other nodes.
    pub(super) fn peer(&self) -> SocketAddr {
        local(self.peer_port)
    }

    /// Returns the address of the admin HTTP endpoint.
    pub(super) fn admin(&self) -> SocketAddr {
        local(self.admin_port)
    }
}

impl Directory {
    /// Opens or creates the directory. If it already holds a cluster, its nodes must match `shape`.
    pub(super) fn open(
        path: &Path,
        shape: &Shape,
        base_port: Option<u16>,
        has_tls: bool,
    ) -> anyhow::Result<Directory> {
        fs::create_dir_all(path).with_context(|| format!("failed to create {}", path.display()))?;
        let path = path.canonicalize().with_context(|| format!("failed to open {}", path.display()))?;
        let lock = lock(&path)?;
        let file = path.join("dev.toml");
        let found = match merganser_text::read(&file, merganser_text::SMALL_FILE_BYTES_MAX) {
            Ok(text) => Some(Plan::parse(&text).map_err(|error| {
                let what = format!("{} is damaged: {error}", file.display());
                Failure::new(
                    "dev_directory",
                    what,
                    "fix the file, or choose another --dir; the data is untouched",
                )
            })?),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            Err(error) => return Err(error).with_context(|| format!("failed to read {}", file.display())),
        };
        let resumed = found.is_some();
        let mut plan = match (found, &shape.datacenters) {
            (Some(plan), _) => plan,
            (None, Some(datacenters)) => Plan::with_datacenters(&datacenters.0),
            (None, None) => Plan::fresh(shape.nodes.unwrap_or(NODES_DEFAULT)),
        };
        plan.check(shape, &path)?;
        if let Some(delay) = shape.wan_delay {
            plan.wan_delay_ms = Some(u16::try_from(delay.as_millis())?).filter(|ms| *ms > 0);
        }
        let moved = plan.assign_ports(base_port, is_free)?;
        let directory = Directory { path, plan, moved, resumed, has_tls, _lock: lock };
        directory.save()?;
        // Forget learned peer addresses. Otherwise, nodes would dial a peer whose port has changed directly,
        // and bypass the proxies that implement network partitions.
        for place in &directory.plan.node {
            merganser_server::forget_addresses(&directory.data_dir(&place.name))
                .with_context(|| format!("failed to reset the addresses of {}", place.name))?;
        }
        directory.certify()?;
        Ok(directory)
    }

    fn save(&self) -> anyhow::Result<()> {
        whole_file::replace(
            &self.path.join("dev.toml"),
            toml::to_string_pretty(&self.plan)?.as_bytes(),
            ReadableBy::Owner,
        )
    }

    /// Returns a name and ports for one more node. The ports are above those of the last node.
    pub(super) fn next_spec(&self, datacenter: &str) -> anyhow::Result<NodeSpec> {
        let last = self.plan.node.last().context("the cluster has no node")?;
        let name = self.plan.next_name(datacenter, &[]).context("no name is left")?;
        let mut given: BTreeSet<u16> = self
            .plan
            .node
            .iter()
            .flat_map(|place| [place.client_port, place.peer_port, place.admin_port])
            .collect();
        let mut above = |port: u16| {
            (port..=u16::MAX)
                .find(|port| given.insert(*port) && is_free(*port))
                .with_context(|| format!("no port above {port} is free"))
        };
        let (client_port, peer_port, admin_port) =
            (above(last.client_port)?, above(last.peer_port)?, above(last.admin_port)?);
        Ok(NodeSpec {
            name,
            datacenter: datacenter.into(),
            client_port,
            peer_port,
            admin_port,
            invited_at: None,
        })
    }

    /// Records a node that the cluster has invited, and issues its certificate.
    pub(super) fn add(&mut self, place: NodeSpec, invited_at: u64) -> anyhow::Result<NodeSpec> {
        let place = NodeSpec { invited_at: Some(invited_at), ..place };
        self.plan.node.push(place.clone());
        self.save()?;
        self.certify_node(&place.name).map(|()| place)
    }

    /// Removes a node that has left the cluster, and deletes its files.
    pub(super) fn remove(&mut self, name: &str) -> anyhow::Result<()> {
        self.plan.node.retain(|place| place.name != name);
        self.save()?;
        let node_dir = self.node_dir(name);
        fs::remove_dir_all(&node_dir).with_context(|| format!("failed to remove {}", node_dir.display()))
    }

    fn certify_node(&self, name: &str) -> anyhow::Result<()> {
        if !self.has_tls {
            return Ok(());
        }
        let authority = Authority::open(&self.path.join(AUTHORITY))?;
        authority.issue(
            Holder::Node(name.into()),
            &local_addresses(),
            Certificates::DAYS_DEFAULT,
            &self.certificates_of(name),
        )
    }

    /// Issues certificates for all nodes and for clients, and creates the certificate authority if there is
    /// none. Without TLS, it removes the client certificates instead, so that no command uses them.
    fn certify(&self) -> anyhow::Result<()> {
        let clients = self.path.join(CLIENT_DIR);
        if !self.has_tls {
            return match fs::remove_dir_all(&clients) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    Err(error).with_context(|| format!("failed to remove {}", clients.display()))
                }
                _ => Ok(()),
            };
        }
        let dir = self.path.join(AUTHORITY);
        let authority = match Authority::open(&dir) {
            Ok(authority) => authority,
            Err(_) => {
                let authority = Authority::new(CLUSTER, Authority::DAYS_DEFAULT)?;
                authority.write(&dir)?;
                authority
            }
        };
        self.plan.node.iter().try_for_each(|place| self.certify_node(&place.name))?;
        authority.issue(Holder::Client(FIRST_OPERATOR.into()), &[], Certificates::DAYS_DEFAULT, &clients)?;
        Ok(())
    }

    /// Returns the directory with the client certificates, or `None` for plaintext.
    pub(super) fn client_tls_dir(&self) -> Option<PathBuf> {
        self.has_tls.then(|| self.path.join(CLIENT_DIR))
    }

    fn certificates_of(&self, name: &str) -> PathBuf {
        self.node_dir(name).join("tls")
    }

    /// Returns the directory's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the directory already held a cluster.
    pub(super) fn resumed(&self) -> bool {
        self.resumed
    }

    /// Returns all nodes.
    pub(super) fn specs(&self) -> &[NodeSpec] {
        &self.plan.node
    }

    /// Returns the round-trip time between datacenters.
    pub(super) fn wan_delay(&self) -> Duration {
        Duration::from_millis(self.plan.wan_delay_ms.unwrap_or(0).into())
    }

    /// Returns the ports that differ from the requested ones.
    pub(super) fn reassigned_ports(&self) -> &[ReassignedPort] {
        &self.moved
    }

    /// Returns the directory of node `name`.
    pub(super) fn node_dir(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Returns the data directory of node `name`.
    pub(super) fn data_dir(&self, name: &str) -> PathBuf {
        self.node_dir(name).join("data")
    }

    /// Writes the configuration file of `node` and returns its path. `peer_address` gives the address at
    /// which it dials each peer.
    pub(super) fn write_config(
        &self,
        node: &NodeSpec,
        peer_address: impl Fn(&NodeSpec) -> SocketAddr,
    ) -> anyhow::Result<PathBuf> {
        let node_dir = self.node_dir(&node.name);
        let member = |place: &NodeSpec| Member {
            name: place.name.clone(),
            client_address: place.client(),
            peer_address: if place == node { place.peer() } else { peer_address(place) },
            zone: CLUSTER,
            weight: 1.0,
            datacenter: place.datacenter.clone(),
        };
        let config = NodeConfig {
            node: NodePart { name: &node.name, zone: CLUSTER, weight: 1.0, invited_at: node.invited_at },
            listen: ListenPart { client: node.client(), peer: node.peer(), admin: node.admin() },
            tls: self.has_tls.then(|| TlsPart { dir: self.certificates_of(&node.name) }),
            storage: StoragePart { dir: self.data_dir(&node.name) },
            cluster: ClusterPart {
                name: CLUSTER,
                secret: &self.plan.secret,
                members: self
                    .plan
                    .node
                    .iter()
                    .filter(|place| place.invited_at <= node.invited_at)
                    .map(member)
                    .collect(),
            },
        };
        fs::create_dir_all(&node_dir).with_context(|| format!("failed to create {}", node_dir.display()))?;
        let file = node_dir.join("node.toml");
        whole_file::replace(&file, toml::to_string(&config)?.as_bytes(), ReadableBy::Owner)?;
        Ok(file)
    }
}

impl Plan {
    fn fresh(nodes: u16) -> Plan {
        Plan::with_datacenters(&[(Datacenter::DEFAULT, nodes.into())])
    }

    fn with_datacenters(datacenters: &[(Datacenter, u32)]) -> Plan {
        let mut plan = Plan { secret: new_secret(), wan_delay_ms: None, node: Vec::new() };
        let reserved: Vec<&str> = datacenters.iter().map(|(datacenter, _)| datacenter.as_str()).collect();
        for (datacenter, count) in datacenters {
            for _ in 0..*count {
                plan.node.extend(plan.next_name(datacenter.as_str(), &reserved).map(|name| NodeSpec {
                    name,
                    datacenter: datacenter.to_string(),
                    client_port: 0,
                    peer_port: 0,
                    admin_port: 0,
                    invited_at: None,
                }));
            }
        }
        plan
    }

    /// Returns a name that no node or datacenter has, because console commands take both.
    fn next_name(&self, datacenter: &str, reserved: &[&str]) -> Option<String> {
        node_names(datacenter).find(|name| {
            !reserved.contains(&name.as_str())
                && self.node.iter().all(|place| place.name != *name && place.datacenter != *name)
        })
    }

    fn parse(text: &str) -> anyhow::Result<Plan> {
        let plan: Plan = toml::from_str(text)?;
        let names: BTreeSet<&str> = plan.node.iter().map(|place| place.name.as_str()).collect();
        let is_named = |place: &NodeSpec| {
            place.datacenter.parse::<Datacenter>().is_ok()
                && node_names(&place.datacenter).any(|name| name == place.name)
        };
        if names.is_empty() || names.len() != plan.node.len() || !plan.node.iter().all(is_named) {
            bail!("its nodes are not named a, b, c and so on, or after their datacenters");
        }
        Ok(plan)
    }

    /// Returns the number of nodes in each datacenter.
    fn datacenters(&self) -> PerDatacenter {
        let mut counts: Vec<(Datacenter, u32)> = Vec::new();
        for datacenter in self.node.iter().filter_map(|place| place.datacenter.parse().ok()) {
            match counts.iter_mut().find(|(counted, _)| *counted == datacenter) {
                Some((_, count)) => *count += 1,
                None => counts.push((datacenter, 1)),
            }
        }
        PerDatacenter(counts)
    }

    /// Checks that the command line asks for the cluster that the directory at `path` holds.
    fn check(&self, shape: &Shape, path: &Path) -> Result<(), Failure> {
        let differs = |what: String, flag: &str| {
            let hint = format!("leave {flag} out, or choose another --dir");
            Err(Failure::new("dev_directory", format!("{} holds {what}", path.display()), hint))
        };
        let held = self.datacenters();
        let has_named_datacenter = held.0.iter().any(|(datacenter, _)| *datacenter != Datacenter::DEFAULT);
        let as_set = |nodes: &PerDatacenter| nodes.0.iter().copied().collect::<BTreeSet<_>>();
        match (shape.nodes, &shape.datacenters) {
            (_, Some(wanted)) if as_set(wanted) != as_set(&held) => {
                differs(format!("a cluster with the nodes {held}, not {wanted}"), "--datacenters")
            }
            (Some(_), _) if has_named_datacenter => {
                differs(format!("a cluster with the datacenters {held}"), "--nodes")
            }
            (Some(nodes), _) if usize::from(nodes) != self.node.len() => {
                differs(format!("a cluster of {} nodes, not {nodes}", self.node.len()), "--nodes")
            }
            _ if !has_named_datacenter && shape.wan_delay.is_some_and(|delay| !delay.is_zero()) => {
                Err(Failure::usage(
                    "--wan-delay applies between datacenters, and this cluster has only one",
                    "start a new cluster with --datacenters eu=3,us=3, or leave --wan-delay out",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Assigns every node its client, peer and admin ports: the requested ones, the saved ones, or the next
    /// free ones. Returns the ports that had to change.
    fn assign_ports(
        &mut self,
        base: Option<u16>,
        is_free: impl Fn(u16) -> bool,
    ) -> anyhow::Result<Vec<ReassignedPort>> {
        let any = base == Some(0);
        let base = match base {
            Some(0) => Some(rand::rng().random_range(ANY_PORT)),
            Some(base) => Some(base),
            None => None,
        };
        let mut given = BTreeSet::new();
        let mut moved = Vec::new();
        for (index, place) in (0..).zip(&mut self.node) {
            let ports = [
                ("clients", 0, &mut place.client_port),
                ("peers", PEER_PORT_OFFSET, &mut place.peer_port),
                ("metrics", ADMIN_PORT_OFFSET, &mut place.admin_port),
            ];
            for (whose, offset, port) in ports {
                let wanted = match (base, *port) {
                    (None, 0) => PORT_DEFAULT + offset + index,
                    (None, held) => held,
                    (Some(base), _) => base
                        .checked_add(offset + index)
                        .with_context(|| format!("--base-port {base} is too high for the nodes' ports"))?,
                };
                let found = (wanted..=u16::MAX).find(|port| !given.contains(port) && is_free(*port));
                *port = found.with_context(|| format!("no port at or above {wanted} is free"))?;
                given.insert(*port);
                if *port != wanted && !any {
                    moved.push(ReassignedPort {
                        what: format!("{} of {}", whose, place.name),
                        wanted,
                        port: *port,
                    });
                }
            }
        }
        Ok(moved)
    }
}

/// Returns the names for the nodes of a datacenter: a, b, c in `default`, otherwise eu1, eu2 or dc1-1, dc1-2.
fn node_names(datacenter: &str) -> impl Iterator<Item = String> {
    let separator = if datacenter.ends_with(|c: char| c.is_ascii_digit()) { "-" } else { "" };
    ('a'..='z').zip(1..).map(move |(letter, number): (char, u32)| match is_default_datacenter(datacenter) {
        true => letter.to_string(),
        false => format!("{datacenter}{separator}{number}"),
    })
}

fn default_datacenter() -> String {
    Datacenter::DEFAULT.to_string()
}

fn is_default_datacenter(name: &str) -> bool {
    name == Datacenter::DEFAULT.as_str()
}

fn lock(path: &Path) -> anyhow::Result<File> {
    let file = path.join("dev.lock");
    let mut lock = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&file)
        .with_context(|| format!("failed to open {}", file.display()))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let _ = lock.read_to_string(&mut holder);
            let (holder, path) = (holder.trim(), path.display());
            let what = format!("another `merganser dev` (process {holder}) is running in {path}");
            let hint = "use its nodes, or choose another --dir";
            return Err(Failure::new("dev_directory", what, hint).into());
        }
        Err(TryLockError::Error(error)) => {
            return Err(error).with_context(|| format!("failed to lock {}", file.display()));
        }
    }
    lock.set_len(0)?;
    writeln!(lock, "{}", std::process::id())?;
    Ok(lock)
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(local(port)).is_ok()
}

/// A node's configuration file, as `merganser serve --config FILE` reads it.
#[derive(Serialize)]
struct NodeConfig<'a> {
    node: NodePart<'a>,
    listen: ListenPart,
    tls: Option<TlsPart>,
    storage: StoragePart,
    cluster: ClusterPart<'a>,
}

#[derive(Serialize)]
struct NodePart<'a> {
    name: &'a str,
    zone: &'a str,
    weight: f64,
    invited_at: Option<u64>,
}

#[derive(Serialize)]
struct ListenPart {
    client: SocketAddr,
    peer: SocketAddr,
    admin: SocketAddr,
}

#[derive(Serialize)]
struct TlsPart {
    dir: PathBuf,
}

#[derive(Serialize)]
struct StoragePart {
    dir: PathBuf,
}

#[derive(Serialize)]
struct ClusterPart<'a> {
    name: &'a str,
    secret: &'a str,
    members: Vec<Member<'a>>,
}

#[derive(Serialize)]
struct Member<'a> {
    name: String,
    client_address: SocketAddr,
    peer_address: SocketAddr,
    zone: &'a str,
    weight: f64,
    #[serde(skip_serializing_if = "is_default_datacenter")]
    datacenter: String,
}

#[cfg(test)]
#[path = "directory_test.rs"]
mod directory_test;
