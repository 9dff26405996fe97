//! A local cluster of three `merganser serve` processes, or of two such datacenters.
//!
//! The nodes of a datacenter connect directly unless their bytes are counted, and need a directory on a real disk.
//! `Cluster::start` returns once every node is ready to serve the benchmark keyspaces. Dropping the cluster
//! kills the nodes and removes their data.

use crate::wan::Wan;
use anyhow::{Context, Result, bail};
use clap::Args;
use merganser_client::{Client, Tls, proto as v1};
use merganser_launcher::{Port, Process, serve_command};
use merganser_load::{keyspace::create_keyspace, metrics::sum, point::Policy};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};
use tempfile::TempDir;

const CLUSTER: &str = "bench";
/// The number of nodes in a datacenter.
pub(crate) const NODES: usize = 3;
const NAMES: [&str; 2 * NODES] = ["a", "b", "c", "d", "e", "f"];
const DATACENTERS: [&str; 2] = ["eu", "us"];
const READY_WITHIN: Duration = Duration::from_secs(30);
/// On a busy machine, the nodes need minutes to compile Automerge.
pub(crate) const COMPILE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The `statfs` type of tmpfs, where a sync costs nothing.
const TMPFS_MAGIC: i64 = 0x0102_1994;

/// The options of a benchmark that runs three nodes with default settings.
#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// The `merganser` program to measure [default: the one beside this program].
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// Directory for the nodes' temporary data; must be on a disk, not in memory.
    #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
}

impl ClusterOptions {
    /// Starts the nodes, and connects a client with default settings.
    pub(crate) async fn start(&self) -> Result<(Cluster, Client)> {
        let server = self.server.clone().map_or_else(binary, Ok)?;
        let dir =
            self.dir.canonicalize().with_context(|| format!("failed to find {}", self.dir.display()))?;
        let cluster = Cluster::start(&server, &dir, json!({}), false).await?;
        let client = Client::connect(cluster.addresses()).await?;
        Ok((cluster, client))
    }
}

/// A running cluster.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    pub(crate) client: Client,
    /// The clients' TLS credentials, or `None` for plaintext.
    pub(crate) tls: Option<Tls>,
    _ports: Vec<Port>,
    /// Removes the data when dropped. Declared last, so that the nodes are killed first.
    _temp_dir: TempDir,
}

/// A member as the configuration files list it.
struct Member {
    name: &'static str,
    client_port: u16,
    peer_port: u16,
    /// The port at which the other members of its datacenter dial it.
    lan_port: u16,
    /// The member's datacenter, and the port at which the other datacenter dials it.
    site: Option<(&'static str, u16)>,
}

impl Member {
    /// Returns the entry in the configuration of `reader`.
    fn entry(&self, reader: &Member) -> Value {
        let peer_port = if self.name == reader.name { self.peer_port } else { self.lan_port };
        let mut entry = json!({
            "name": self.name,
            "client_address": address(self.client_port),
            "peer_address": address(peer_port),
        });
        if let Some(((datacenter, wan_port), (readers, _))) = self.site.zip(reader.site) {
            entry["datacenter"] = datacenter.into();
            if datacenter != readers {
                entry["peer_address"] = address(wan_port).into();
            }
        }
        entry
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

struct Node {
    address: String,
    data: PathBuf,
    command: Command,
    process: Process,
}

impl Cluster {
    /// Starts the nodes under `dir` and waits until they are ready. `tables` are added to their
    /// configuration.
    pub(crate) async fn start(binary: &Path, dir: &Path, tables: Value, tls: bool) -> Result<Cluster> {
        Cluster::start_across(binary, dir, tables, tls, None, None).await
    }

    /// Like [`Cluster::start`], with a second datacenter behind `wan`. The client uses the first one.
    /// The links within each datacenter pass through `lan`.
    pub(crate) async fn start_across(
        binary: &Path,
        dir: &Path,
        tables: Value,
        tls: bool,
        lan: Option<&Wan>,
        wan: Option<&Wan>,
    ) -> Result<Cluster> {
        check_disk(dir)?;
        let root = tempfile::Builder::new()
            .prefix("merganser-bench-")
            .tempdir_in(dir)
            .with_context(|| format!("failed to make a directory in {}", dir.display()))?;
        let names = if wan.is_some() { &NAMES[..] } else { &NAMES[..NODES] };
        let tls = if tls { Some(create_certificates(binary, root.path(), names)?) } else { None };
        let ports = Port::several(2 * names.len())?;
        let mut members = Vec::new();
        for (index, name) in names.iter().enumerate() {
            let (client_port, peer_port) = (ports[2 * index].number(), ports[2 * index + 1].number());
            let wan_port = wan.map(|wan| wan.forward(peer_port)).transpose()?;
            let site = wan_port.map(|port| (DATACENTERS[index / NODES], port));
            let lan_port = lan.map_or(Ok(peer_port), |lan| lan.forward(peer_port))?;
            members.push(Member { name, client_port, peer_port, lan_port, site });
        }
        let mut nodes = Vec::new();
        for member in &members {
            nodes.push(start_node(binary, root.path(), member, &members, &tables, tls.is_some())?);
        }
        let client = wait_until_ready(&mut nodes, tls.as_ref()).await?;
        for policy in [Policy::Siblings, Policy::Lww] {
            create_keyspace(&client, policy, v1::KeyspaceSettings::default()).await?;
        }
        let cluster = Cluster { nodes, client, tls, _ports: ports, _temp_dir: root };
        // Compilation would compete with the measurement.
        let deadline = Instant::now() + COMPILE_TIMEOUT;
        while sum(&cluster.metrics().await?, "plugins_pending") > 0.0 {
            if Instant::now() > deadline {
                bail!("the nodes did not finish compiling their built-in plugins");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(cluster)
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, index: usize) -> Result<()> {
        Ok(self.nodes[index].process.kill_blocking()?)
    }

    /// Restarts a killed node with its existing data.
    pub(crate) fn restart(&mut self, index: usize) -> Result<()> {
        let node = &mut self.nodes[index];
        node.process.start(&mut node.command)
    }

    /// Returns each node's client address.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.clone()).collect()
    }

    /// Returns each node's process id, or 0 for a killed node.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.process.pid().unwrap_or_default()).collect()
    }

    /// Returns the index of the key's first primary, which receives the requests for that key.
    pub(crate) fn node_of(&self, policy: Policy, key: &[u8]) -> Result<usize> {
        let topology = self.client.topology();
        let primaries = topology.primaries(policy.keyspace(), key);
        let first = primaries.first().context("keyspace not found in the ring")?;
        let found = self.nodes.iter().position(|node| node.address == *first.address);
        found.context("the ring names a node that was not started")
    }

    /// Returns the size of all nodes' tables and value files, including those that are being written.
    pub(crate) fn stored_bytes(&self) -> Result<u64> {
        self.file_bytes(|name| {
            name.starts_with(|first: char| first.is_ascii_digit()) && !name.contains(".wal")
        })
    }

    /// Returns the size of all nodes' files, except the space that they reserve for a full disk.
    pub(crate) fn disk_bytes(&self) -> Result<u64> {
        self.file_bytes(|name| name != "BALLAST")
    }

    fn file_bytes(&self, is_counted: impl Fn(&str) -> bool) -> Result<u64> {
        let mut bytes = 0;
        for node in &self.nodes {
            for file in fs::read_dir(&node.data)?.flatten() {
                let name = file.file_name().to_string_lossy().into_owned();
                if is_counted(&name) {
                    // A compaction may have removed the file meanwhile.
                    bytes += file.metadata().map_or(0, |file| file.len());
                }
            }
        }
        Ok(bytes)
    }

    /// Returns each node's metrics.
    pub(crate) async fn metrics(&self) -> Result<Vec<Vec<v1::Metric>>> {
        let mut all = Vec::new();
        for node in &self.nodes {
            all.push(self.client.admin().status_of(&node.address).await?.metrics);
        }
        Ok(all)
    }
}

/// Returns the path of the `merganser` binary in the same directory as this program.
pub(crate) fn binary() -> Result<PathBuf> {
    let this = std::env::current_exe().context("failed to find this program")?;
    let binary = this.with_file_name("merganser");
    if !binary.is_file() {
        bail!("{} not found; build it with `cargo build --release -p merganser`", binary.display());
    }
    Ok(binary)
}

/// Creates certificates for all nodes, and returns the client's credentials.
fn create_certificates(binary: &Path, root: &Path, names: &[&str]) -> Result<Tls> {
    for arguments in [&["ca", CLUSTER][..], &[&["node"][..], names].concat(), &["client", "bench"]] {
        let made = Command::new(binary).arg("cert").args(arguments).current_dir(root).output()?;
        if !made.status.success() {
            bail!("failed to create certificates: {}", String::from_utf8_lossy(&made.stderr));
        }
    }
    Ok(Tls::read(root.join("certs/clients/bench"))?)
}

fn check_disk(dir: &Path) -> Result<()> {
    let found = rustix::fs::statfs(dir).with_context(|| format!("failed to stat {}", dir.display()))?.f_type;
    if found as i64 == TMPFS_MAGIC {
        bail!(
            "{} is on tmpfs, where a sync costs nothing; set --dir to a directory on a disk",
            dir.display()
        );
    }
    Ok(())
}

fn start_node(
    binary: &Path,
    root: &Path,
    own: &Member,
    members: &[Member],
    tables: &Value,
    tls: bool,
) -> Result<Node> {
    let name = own.name;
    let dir = root.join(name);
    let data = dir.join("data");
    let mut config = json!({
        "node": { "name": name },
        // The nodes share one machine, so none may size itself by it.
        "storage": { "dir": data, "cache_mb": 128, "read_threads": 2 },
        "log": { "level": "warn" },
        "cluster": {
            "name": CLUSTER,
            "secret": "known to all, and on loopback only",
            "members": members.iter().map(|member| member.entry(own)).collect::<Vec<_>>(),
        },
    });
    for (name, table) in tables.as_object().into_iter().flatten() {
        config[name] = table.clone();
    }
    if tls {
        config["tls"] = json!({ "dir": root.join("certs/nodes").join(name) });
    }
    fs::create_dir(&dir)?;
    let file = dir.join("node.toml");
    fs::write(&file, toml::to_string(&config)?)?;
    let mut command = serve_command(binary, &file, &root.join("plugins-native"));
    let mut process = Process::new(dir);
    process.start(&mut command)?;
    Ok(Node { address: address(own.client_port), data, command, process })
}

/// Waits until all nodes are serving and connected to each other, and returns a client.
async fn wait_until_ready(nodes: &mut [Node], tls: Option<&Tls>) -> Result<Client> {
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    let deadline = Instant::now() + READY_WITHIN;
    loop {
        for node in nodes.iter_mut() {
            if let Some(status) = node.process.take_exit()? {
                let said = fs::read_to_string(node.process.log()).unwrap_or_default();
                bail!("a node exited during startup ({status}); its log:\n{said}");
            }
        }
        let why = match all_up(&addresses, tls).await {
            Ok(client) => return Ok(client),
            Err(error) => error,
        };
        if Instant::now() > deadline {
            return Err(why.context("the nodes did not become ready"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn all_up(addresses: &[String], tls: Option<&Tls>) -> Result<Client> {
    let mut builder =
        Client::builder().in_flight_max(usize::MAX).attempts_max(1).timeout(Duration::from_secs(5));
    if let Some(tls) = tls {
        builder = builder.tls(tls.clone());
    }
    let client = builder.connect(&addresses[..NODES]).await?;
    for address in addresses {
        let status = client.admin().status_of(address).await?;
        if status.nodes.iter().any(|node| node.link() == v1::node_status::Link::Down) {
            bail!("{} is not connected to all other nodes yet", status.node);
        }
    }
    Ok(client)
}
