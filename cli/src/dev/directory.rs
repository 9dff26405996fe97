//! The directory of a `merganser dev` cluster: its nodes, ports and secret, and each node's files.
//!
//! ```text
//!   merganser-data/
//!     console         a socket for commands from other terminals
//!     dev.lock        locked while a supervisor runs; contains its process id
//!     dev.toml        nodes, ports, secret, WAN delay: read by the next `merganser dev`
//!     authority/      the certificate authority
//!     client/         certificates for clients: their --tls
//!     plugins-native/ the built-in plugins, which the nodes compile once between them
//!     a/node.toml     the node's configuration, rewritten at each start
//!     a/tls/          the node's certificates, reissued at each start
//!     a/data/         the node's storage
//!     a/log           the node's output
//!     a/pid           the node's process id
//! ```
//!
//! [`Directory::open`] locks the directory, and [`Directory::prepare`] assigns ports and saves the result.
//! Neither starts a process.

use super::plan::{NODES_DEFAULT, NodeSpec, Plan, ReassignedPort, Shape, is_default_datacenter};
use crate::cert::{Authority, Certificates, local_addresses};
use crate::failure::Failure;
use crate::whole_file::{self, ReadableBy};
use anyhow::Context as _;
use merganser_core::model::catalog::FIRST_OPERATOR;
use merganser_launcher::Port;
use merganser_server::{Holder, make_private_dir};
use serde::Serialize;
use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{Read as _, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// The name of the cluster, and of its one zone.
pub(super) const CLUSTER: &str = "dev";
const AUTHORITY: &str = "authority";
/// The subdirectory for the client certificates. They identify the first operator, who may do everything once
/// users exist, so that no `dev` command ever needs an access token.
const CLIENT_DIR: &str = "client";

/// The cluster's directory, locked by this process.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    plan: Plan,
    moved: Vec<ReassignedPort>,
    /// The ports of all nodes, which stay reserved while a node is down.
    ports: Vec<Port>,
    resumed: bool,
    has_tls: bool,
    /// Unlocked when dropped.
    _lock: File,
    /// Removes a temporary directory when dropped.
    temporary: Option<tempfile::TempDir>,
}

impl Directory {
    /// Opens or creates the directory. If it already holds a cluster, its nodes must match `shape`.
    pub(super) fn open(path: &Path, shape: &Shape, has_tls: bool) -> anyhow::Result<Directory> {
        make_private_dir(path).with_context(|| format!("failed to use {}", path.display()))?;
        let path = path.canonicalize().with_context(|| format!("failed to open {}", path.display()))?;
        let lock = lock(&path)?;
        let file = path.join("dev.toml");
        let damaged = |why: String| {
            let hint = "fix the file, or choose another --dir; the data is untouched";
            Failure::new("dev_directory", format!("{} is damaged: {why}", file.display()), hint)
        };
        let found = match merganser_server::text::read(&file, merganser_server::text::SMALL_FILE_BYTES_MAX) {
            Ok(text) => Some(Plan::parse(&text).map_err(|error| damaged(error.to_string()))?),
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                return Err(damaged(error.to_string()).into());
            }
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
        Ok(Directory {
            path,
            plan,
            moved: Vec::new(),
            ports: Vec::new(),
            resumed,
            has_tls,
            _lock: lock,
            temporary: None,
        })
    }

    /// Creates a directory that is removed when the result is dropped. Its cluster has one node by default.
    pub(super) fn temporary(mut shape: Shape, has_tls: bool) -> anyhow::Result<Directory> {
        if shape.nodes.is_none() && shape.datacenters.is_none() {
            shape.nodes = Some(1);
        }
        let temporary =
            tempfile::TempDir::with_prefix("merganser-").context("failed to create a temporary directory")?;
        let mut directory = Directory::open(temporary.path(), &shape, has_tls)?;
        directory.temporary = Some(temporary);
        Ok(directory)
    }

    pub(super) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    /// Returns where the nodes share the compiled built-in plugins. Temporary clusters use the user's cache, because
    /// each would otherwise compile for seconds.
    pub(super) fn plugin_cache(&self) -> PathBuf {
        match crate::user_cache::dir("built-in-plugins") {
            Some(dir) if self.is_temporary() => dir,
            _ => self.path.join("plugins-native"),
        }
    }

    /// Reserves and saves the nodes' ports, and issues the certificates. No node may be running.
    pub(super) fn prepare(&mut self, base_port: Option<u16>) -> anyhow::Result<()> {
        self.moved = self.plan.assign_ports(base_port, |number| reserve(&mut self.ports, number))?;
        self.save()?;
        // Forget learned peer addresses. Otherwise, nodes would dial a peer whose port has changed directly,
        // and bypass the proxies that implement network partitions.
        for spec in &self.plan.node {
            merganser_server::forget_addresses(&self.data_dir(&spec.name))
                .with_context(|| format!("failed to reset the addresses of {}", spec.name))?;
        }
        self.certify()
    }

    fn save(&self) -> anyhow::Result<()> {
        whole_file::replace(
            &self.path.join("dev.toml"),
            toml::to_string_pretty(&self.plan)?.as_bytes(),
            ReadableBy::Owner,
        )
    }

    /// Returns a name and ports for one more node.
    pub(super) fn next_spec(&mut self, datacenter: &str) -> anyhow::Result<NodeSpec> {
        // Release the ports of nodes that have left, or whose invitation failed.
        self.ports.retain(|port| {
            self.plan
                .node
                .iter()
                .any(|spec| [spec.client(), spec.peer(), spec.admin()].contains(&port.address()))
        });
        self.plan.next_spec(datacenter, |number| reserve(&mut self.ports, number))
    }

    /// Records a node that the cluster has invited, and issues its certificate.
    pub(super) fn add(&mut self, spec: NodeSpec, invited_at: u64) -> anyhow::Result<NodeSpec> {
        let spec = NodeSpec { invited_at: Some(invited_at), ..spec };
        self.plan.node.push(spec.clone());
        self.save()?;
        self.certify_node(&spec.name).map(|()| spec)
    }

    /// Removes a node that has left the cluster, and deletes its files.
    pub(super) fn remove(&mut self, name: &str) -> anyhow::Result<()> {
        self.plan.node.retain(|spec| spec.name != name);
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
        self.plan.node.iter().try_for_each(|spec| self.certify_node(&spec.name))?;
        authority.issue(Holder::Client(FIRST_OPERATOR.into()), &[], Certificates::DAYS_DEFAULT, &clients)?;
        Ok(())
    }

    /// Returns the directory with the client certificates, or `None` for plaintext.
    pub(super) fn client_tls_dir(&self) -> Option<PathBuf> {
        self.has_tls.then(|| self.path.join(CLIENT_DIR))
    }

    /// Returns the file with the first operator's access token. It exists only on the node that added the first
    /// user.
    pub(super) fn operator_token_file(&self, name: &str) -> PathBuf {
        self.data_dir(name).join("operator.token")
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

    /// Returns the configuration file of node `name`.
    pub(super) fn config_file(&self, name: &str) -> PathBuf {
        self.node_dir(name).join("node.toml")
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
        let member = |spec: &NodeSpec| Member {
            name: spec.name.clone(),
            client_address: spec.client(),
            peer_address: if spec == node { spec.peer() } else { peer_address(spec) },
            zone: CLUSTER,
            weight: 1.0,
            datacenter: spec.datacenter.clone(),
        };
        let config = NodeConfig {
            node: NodePart { name: &node.name, zone: CLUSTER, weight: 1.0, invited_at: node.invited_at },
            listen: ListenPart { client: node.client(), peer: node.peer(), admin: node.admin() },
            tls: self.has_tls.then(|| TlsPart { dir: self.certificates_of(&node.name) }),
            // The nodes share one machine, so none may size itself by it.
            storage: StoragePart { dir: self.data_dir(&node.name), cache_mb: 128, read_threads: 2 },
            cluster: ClusterPart {
                name: CLUSTER,
                secret: &self.plan.secret,
                members: self
                    .plan
                    .node
                    .iter()
                    .filter(|spec| spec.invited_at <= node.invited_at)
                    .map(member)
                    .collect(),
            },
        };
        fs::create_dir_all(&node_dir).with_context(|| format!("failed to create {}", node_dir.display()))?;
        let file = self.config_file(&node.name);
        whole_file::replace(&file, toml::to_string(&config)?.as_bytes(), ReadableBy::Owner)?;
        Ok(file)
    }
}

/// Adds the port `number` to `ports`, or returns false if it is taken.
fn reserve(ports: &mut Vec<Port>, number: u16) -> bool {
    let Ok(port) = Port::reserve(number) else { return false };
    ports.push(port);
    true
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
    cache_mb: u64,
    read_threads: u32,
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
