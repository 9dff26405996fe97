//! A cluster of real `merganser` processes, and the means to inject faults into it.
//!
//! Each node gets its own disk and network namespace if this process has the privileges for that, and
//! `Capabilities` records what is unavailable. Dropping the cluster always kills the processes and removes
//! the namespaces, mounts and files.

mod commands;
mod disk;
mod leftovers;
mod members;
pub(crate) mod network;
mod node;
pub(crate) mod tool;

pub(crate) use members::MachineRole;
pub(crate) use node::{Node, describe_exit};

use crate::{
    faults::Kind,
    options::{Disks, Options},
};
use anyhow::{Context as _, bail};
use disk::Disk;
use merganser_client::{Builder, Client, Tls, Token};
use network::Network;
use rustix::process::Signal;
use std::{
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::sync::Mutex;

const CLUSTER: &str = "nemesis";
/// How long a node may take to answer after its start.
const READY: Duration = Duration::from_secs(60);
/// Small memtables and logs, so that a short run flushes and compacts, too.
const STORAGE: [(&str, u32); 4] =
    [("memtable_mb", 1), ("log_file_mb", 1), ("ballast_mb", 4), ("cache_mb", 16)];

/// The faults that this machine's tools and privileges allow.
#[derive(Clone, Debug, Default)]
pub(crate) struct Capabilities {
    pub(crate) partition: bool,
    pub(crate) fill: bool,
    pub(crate) trace: bool,
    /// The configuration key that shifts a node's clock.
    pub(crate) clock: Option<String>,
    /// The unavailable faults, each with the reason.
    pub(crate) missing: Vec<(Kind, String)>,
}

impl Capabilities {
    /// Returns the reasons why faults are skipped.
    pub(crate) fn skipped(&self) -> Vec<String> {
        self.missing.iter().map(|(_, why)| why.clone()).collect()
    }
}

/// The nodes of a run, with their disks and network.
#[derive(Debug)]
pub(crate) struct Cluster {
    // Fields are dropped in this order: processes, their disks, the network, the files.
    nodes: Vec<Mutex<Node>>,
    pub(crate) network: Network,
    pub(crate) capabilities: Capabilities,
    pub(crate) disks: Disks,
    pub(crate) version: String,
    /// The clients' TLS credentials.
    tls: Tls,
    roles: std::sync::Mutex<Vec<MachineRole>>,
    executable: String,
    run_dir: RunDir,
}

/// The directory of this run, which is removed on drop.
#[derive(Debug)]
struct RunDir(PathBuf);

impl Drop for RunDir {
    fn drop(&mut self) {
        leftovers::unmount_all(&self.0);
        fs::remove_dir_all(&self.0).ok();
    }
}

impl Cluster {
    /// Creates the network, disks, certificates and configuration files. No node is started.
    pub(crate) fn prepare(options: &Options) -> anyhow::Result<Cluster> {
        let base = options.dir.clone().unwrap_or_else(std::env::temp_dir).join("merganser-nemesis");
        fs::create_dir_all(&base).with_context(|| format!("failed to create {}", base.display()))?;
        let base = base.canonicalize()?;
        for pid in leftovers::remove(&base) {
            eprintln!("removed the leftovers of process {pid}");
        }
        let run_dir = RunDir(base.join(std::process::id().to_string()));
        fs::create_dir_all(&run_dir.0)?;

        let executable = executable(options)?;
        let version = tool::run(&executable.to_string_lossy(), ["--version"])?.trim().to_owned();
        let mut capabilities = Capabilities::default();
        let (founders, count) = (options.founders(), options.machines());
        let network = match options.no_network {
            true => Err(anyhow::anyhow!("--no-network")),
            false => Network::bridged(count),
        };
        let network = network.or_else(|error| {
            capabilities.missing.push((Kind::Cut, format!("no network partitions between nodes: {error:#}")));
            capabilities
                .missing
                .push((Kind::Part, "no network partitions between groups of nodes".to_owned()));
            Network::local(count)
        })?;
        capabilities.partition = network.can_partition();
        let (disks, kind) = make_disks(&run_dir.0, count, options, &mut capabilities)?;
        capabilities.fill = disks.iter().all(Disk::can_fill);
        match tool::run_words("strace", "--version") {
            Ok(_) => capabilities.trace = true,
            Err(error) => {
                capabilities.missing.push((Kind::FailedSync, format!("no failing syncs: {error:#}")))
            }
        }
        capabilities.clock = clock_key(&executable)?;
        if capabilities.clock.is_none() {
            let why = "no skewed clocks: this merganser has no setting for that";
            capabilities.missing.push((Kind::Clock, why.into()));
        }
        capabilities.missing.retain(|(kind, _)| options.faults.is_empty() || options.faults.contains(kind));
        let tls = certify(&executable, &run_dir.0, &network, count)?;
        let mut nodes = Vec::new();
        for (i, disk) in disks.into_iter().enumerate() {
            let directory = run_dir.0.join(network::name(i));
            let config = directory.join("node.toml");
            let certificates = run_dir.0.join("certs/nodes").join(network::name(i));
            fs::write(&config, configuration(&network, founders, i, &disk.data(), &certificates))?;
            let mut command = network.inside(i);
            command.push(executable.to_string_lossy().into_owned());
            command.push("serve".into());
            for setting in &options.settings {
                command.extend(["--set".into(), setting.clone()]);
            }
            let origin = vec!["--config".into(), config.to_string_lossy().into_owned()];
            nodes.push(Mutex::new(Node::new(network::name(i), disk, directory, command, origin)));
        }
        let role = |node| if node < founders { MachineRole::Inside } else { MachineRole::Outside };
        let roles = std::sync::Mutex::new((0..count).map(role).collect());
        let executable = executable.to_string_lossy().into_owned();
        Ok(Cluster { nodes, network, capabilities, disks: kind, version, tls, roles, executable, run_dir })
    }

    /// Returns the number of machines, including spares.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the client address of each machine.
    pub(crate) fn addresses(&self) -> Vec<String> {
        (0..self.len()).map(|node| self.network.client_address(node)).collect()
    }

    /// Returns a node. Callers hold its lock while they act on it.
    pub(crate) fn node(&self, node: usize) -> &Mutex<Node> {
        &self.nodes[node]
    }

    /// Starts the founders and waits until they answer.
    pub(crate) async fn start(&self) -> anyhow::Result<()> {
        for node in self.members() {
            self.node(node).lock().await.start()?;
        }
        for node in self.members() {
            if let Err(silent) = self.ready(node).await {
                let log_tail = self.node(node).lock().await.process.log_tail(10).join("\n  ");
                return Err(silent.context(format!("a node did not start; its log ends with:\n  {log_tail}")));
            }
        }
        Ok(())
    }

    /// Connects a client to the whole cluster.
    pub(crate) async fn client(&self) -> Result<Client, merganser_client::Error> {
        let seeds = self.members().into_iter().map(|node| self.network.client_address(node));
        Client::builder().tls(self.tls.clone()).connect(seeds).await
    }

    /// Connects a client that uses only one node and never retries.
    pub(crate) async fn direct(&self, address: &str) -> Result<Client, merganser_client::Error> {
        self.direct_builder().connect([address]).await
    }

    /// Like `direct`, but as the user who has this access token.
    pub(crate) async fn direct_as(
        &self,
        node: usize,
        token: Token,
    ) -> Result<Client, merganser_client::Error> {
        self.direct_builder().token(token).connect([self.network.client_address(node)]).await
    }

    fn direct_builder(&self) -> Builder {
        let builder = Client::builder().tls(self.tls.clone()).follow_topology(false).attempts_max(1);
        let second = Duration::from_secs(1);
        builder.timeout(second * 2).attempt_timeout(second * 2).connect_timeout(second)
    }

    /// Checks that a node answers.
    async fn ping(&self, address: &str) -> Result<(), merganser_client::Error> {
        let admin = self.direct(address).await?.admin();
        admin.with_timeout(Duration::from_secs(1)).status_of(address).await.map(drop)
    }

    /// Waits until a node answers, or has left.
    pub(crate) async fn ready(&self, node: usize) -> anyhow::Result<Duration> {
        let began = Instant::now();
        let address = self.network.client_address(node);
        let mut last = String::new();
        while began.elapsed() < READY {
            match self.ping(&address).await {
                Ok(()) => return Ok(began.elapsed()),
                Err(_) if self.has_left(node).await => return Ok(began.elapsed()),
                Err(error) => last = error.what(),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("node {} does not answer {} s after its start: {last}", network::name(node), READY.as_secs())
    }

    /// Undoes all faults, and starts the members that are not running.
    pub(crate) async fn heal(&self) -> anyhow::Result<()> {
        for i in self.members() {
            self.network.heal(i)?;
            let mut node = self.node(i).lock().await;
            node.disk.empty()?;
            node.process.signal(Signal::CONT);
            node.ended();
            let skewed = !node.extra.is_empty();
            if skewed {
                node.extra.clear();
                node.stop().await?;
            }
            if !node.runs() {
                node.start()?;
            }
        }
        for node in self.members() {
            self.ready(node).await?;
        }
        Ok(())
    }

    /// Stops all nodes gracefully. Returns the names of those that had to be killed.
    pub(crate) async fn stop(&self) -> anyhow::Result<Vec<String>> {
        let mut hung = Vec::new();
        for node in &self.nodes {
            let mut node = node.lock().await;
            if !node.stop().await? {
                hung.push(node.name.clone());
            }
        }
        Ok(hung)
    }
}

/// Creates a certificate for each node's address, and returns the clients' credentials.
fn certify(executable: &Path, run_dir: &Path, network: &Network, count: usize) -> anyhow::Result<Tls> {
    let dir = run_dir.join("certs");
    let cert = |words: &[&str]| {
        let words = ["cert"].iter().chain(words).map(AsRef::<OsStr>::as_ref);
        tool::run(&executable.to_string_lossy(), words.chain(["--dir".as_ref(), dir.as_os_str()]))
    };
    cert(&["ca", CLUSTER])?;
    for node in 0..count {
        let address = network.client_address(node);
        let (host, _) = address.rsplit_once(':').context("an address has a port")?;
        cert(&["node", &network::name(node), "--address", host])?;
    }
    cert(&["client", "nemesis"])?;
    Ok(Tls::read(dir.join("clients/nemesis"))?)
}

/// Creates the nodes' disks, of the requested kind or the most realistic one available.
fn make_disks(
    run_dir: &Path,
    count: usize,
    options: &Options,
    capabilities: &mut Capabilities,
) -> anyhow::Result<(Vec<Disk>, Disks)> {
    let kinds = match options.disks {
        Some(kind) => vec![kind],
        None => vec![Disks::Ext4, Disks::Tmpfs, Disks::Plain],
    };
    let mut last = None;
    for kind in kinds {
        let directory = |i| run_dir.join(network::name(i));
        let made: anyhow::Result<Vec<Disk>> =
            (0..count).map(|i| Disk::make(&directory(i), kind, options.disk_mib)).collect();
        match made {
            Ok(disks) => {
                if kind == Disks::Plain {
                    let why = last.map(|error: anyhow::Error| format!(": {error:#}")).unwrap_or_default();
                    capabilities.missing.push((Kind::FullDisk, format!("no full disks{why}")));
                    capabilities.missing.push((Kind::FullDisks, "no full cluster".to_owned()));
                }
                return Ok((disks, kind));
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.context("no kind of disk was requested")?)
}

fn executable(options: &Options) -> anyhow::Result<PathBuf> {
    if let Some(path) = &options.merganser {
        return path.canonicalize().with_context(|| format!("{} does not exist", path.display()));
    }
    let sibling = std::env::current_exe()?.with_file_name("merganser");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|directory| directory.join("merganser"));
    std::iter::once(sibling)
        .chain(on_path)
        .find(|path| path.is_file())
        .context("no `merganser` next to this program or on PATH; build it, or name it with --merganser")
}

/// Returns the configuration key that shifts a node's clock, if this `merganser` has one.
fn clock_key(executable: &Path) -> anyhow::Result<Option<String>> {
    let keys = tool::run(&executable.to_string_lossy(), ["serve", "--keys", "--json"])?;
    let keys: serde_json::Value =
        serde_json::from_str(&keys).context("`serve --keys --json` did not print JSON")?;
    let names = keys.as_array().into_iter().flatten().filter_map(|key| key["key"].as_str());
    Ok(names.map(str::to_owned).find(|name| name.ends_with("clock_offset_ms")))
}

/// Returns a node's configuration file for a cluster of `count` founders.
fn configuration(network: &Network, count: usize, node: usize, data: &Path, tls: &Path) -> String {
    let members: Vec<String> = (0..count)
        .map(|i| {
            format!(
                "  {{ name = \"{}\", client_address = \"{}\", peer_address = \"{}\" }},\n",
                network::name(i),
                network.client_address(i),
                network.peer_address(i)
            )
        })
        .collect();
    format!(
        "[node]\nname = \"{}\"\n\n\
         [tls]\ndir = {:?}\n\n\
         [cluster]\nname = \"{CLUSTER}\"\nsecret = \"known to everybody here\"\nmembers = [\n{}]\n\n\
         [storage]\ndir = {:?}\n{}",
        network::name(node),
        tls.display().to_string(),
        members.concat(),
        data.display().to_string(),
        STORAGE.map(|(key, size_mb)| format!("{key} = {size_mb}\n")).concat(),
    )
}
