//! A local cluster for examples and tests.
//!
//! [`LocalCluster`] runs `merganser dev --json` and controls it through its standard input and output. It
//! provides the nodes' addresses, and injects network partitions, kills and restarts on demand.

use anyhow::{Context as _, bail};
use merganser_client::{Builder, Client, Tls, Token};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
};

/// A cluster of child processes, which stop when this value is dropped.
#[derive(Debug)]
pub struct LocalCluster {
    supervisor: Child,
    commands: ChildStdin,
    events: Lines<BufReader<ChildStdout>>,
    nodes: Vec<Node>,
    certificates: PathBuf,
    /// The cluster's directory, if it is temporary. It is removed on drop.
    _temporary: Option<tempfile::TempDir>,
}

/// A node of a [`LocalCluster`].
#[derive(Clone, Debug)]
pub struct Node {
    /// The node's name.
    pub name: String,
    /// The address for clients.
    pub client: String,
    /// The address for other nodes.
    pub peer: String,
    /// The address of the admin HTTP endpoint, which serves metrics and readiness.
    pub admin: String,
    /// The node's directory, which contains `data`, `node.toml` and `log`.
    pub dir: PathBuf,
}

/// Connects to the cluster in `MERGANSER_NODE`, or starts a new local cluster if that is not set.
///
/// For an existing cluster, `MERGANSER_TLS` names the certificates if it uses TLS, and `MERGANSER_TOKEN`
/// holds the access token if it has users.
pub async fn connect_or_start() -> anyhow::Result<(Client, Option<LocalCluster>)> {
    if let Ok(given) = std::env::var("MERGANSER_NODE") {
        let client = match std::env::var_os("MERGANSER_TLS") {
            Some(certificates) => Client::builder().tls(Tls::read(certificates)?),
            None => Client::builder(),
        };
        let client = match Token::from_env()? {
            Some(token) => client.token(token),
            None => client,
        };
        return Ok((with_long_timeout(client).connect(given.split(',')).await?, None));
    }
    let cluster = LocalCluster::start(&merganser_executable()?).await?;
    let client = with_long_timeout(cluster.client()?).connect(cluster.addresses()).await?;
    Ok((client, Some(cluster)))
}

/// Allows a long timeout and unlimited retries, because a busy machine may take a while to compile a plugin
/// on first use.
fn with_long_timeout(client: Builder) -> Builder {
    client.timeout(Duration::from_secs(60)).attempts_max(u32::MAX)
}

/// Returns the path of the `merganser` executable that was built together with this program.
fn merganser_executable() -> anyhow::Result<PathBuf> {
    let executable = std::env::current_exe()?.with_file_name("merganser");
    if !executable.is_file() {
        bail!(
            "{} does not exist; build it with `cargo build`, or set MERGANSER_NODE to the address of \
             a running cluster",
            executable.display()
        );
    }
    Ok(executable)
}

impl LocalCluster {
    /// Starts three nodes in a temporary directory.
    pub async fn start(executable: &Path) -> anyhow::Result<LocalCluster> {
        let directory = tempfile::tempdir()?;
        let mut cluster = LocalCluster::start_in(executable, directory.path(), 3).await?;
        cluster._temporary = Some(directory);
        Ok(cluster)
    }

    /// Starts `nodes` nodes in `directory`, which is kept afterwards.
    pub async fn start_in(executable: &Path, directory: &Path, nodes: u16) -> anyhow::Result<LocalCluster> {
        LocalCluster::start_with(executable, directory, &["--nodes", &nodes.to_string()]).await
    }

    /// Like [`LocalCluster::start_in`], with any options of `merganser dev`, such as `--datacenters`.
    pub async fn start_with(
        executable: &Path,
        directory: &Path,
        options: &[&str],
    ) -> anyhow::Result<LocalCluster> {
        let mut dev = Command::new(executable);
        dev.args(["dev", "--json", "--base-port", "0", "--dir"]).arg(directory).args(options);
        LocalCluster::spawn(&mut dev).await
    }

    /// Starts one node, whose data is removed when it stops.
    pub async fn start_temporary(executable: &Path) -> anyhow::Result<LocalCluster> {
        LocalCluster::spawn(Command::new(executable).args(["dev", "--temporary", "--json"])).await
    }

    async fn spawn(dev: &mut Command) -> anyhow::Result<LocalCluster> {
        let executable = PathBuf::from(dev.as_std().get_program());
        let mut supervisor = dev
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("failed to start {}", executable.display()))?;
        let commands = supervisor.stdin.take().context("the supervisor's standard input is not piped")?;
        let events = supervisor.stdout.take().context("the supervisor's standard output is not piped")?;
        let events = BufReader::new(events).lines();
        let mut cluster = LocalCluster {
            supervisor,
            commands,
            events,
            nodes: Vec::new(),
            certificates: PathBuf::new(),
            _temporary: None,
        };
        let ready = cluster.event(&["ready"]).await?;
        cluster.certificates =
            ready["tls"].as_str().context("the `ready` event does not name the client certificates")?.into();
        let directory = Path::new(ready["dir"].as_str().context("the `ready` event names no directory")?);
        let nodes = ready["nodes"].as_array().context("the `ready` event does not list the nodes")?;
        cluster.nodes = nodes
            .iter()
            .map(|node| node_of(node, directory))
            .collect::<Option<_>>()
            .context("the `ready` event has a malformed node")?;
        Ok(cluster)
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the nodes' client addresses.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// Returns the directory with the client certificates.
    pub fn certificates(&self) -> &Path {
        &self.certificates
    }

    /// Returns a client builder with the cluster's client certificates.
    pub fn client(&self) -> anyhow::Result<Builder> {
        Ok(Client::builder().tls(Tls::read(&self.certificates)?))
    }

    /// Sends a console command (`cut a | b c`, `heal`, `kill a`, …), waits until it has finished, and returns
    /// its event.
    pub async fn console(&mut self, word: &str) -> anyhow::Result<Value> {
        self.commands.write_all(format!("{word}\n").as_bytes()).await?;
        let answer = self.event(&["done", "failed", "status"]).await?;
        if answer["event"] == "failed" {
            bail!("`{word}`: {}", answer["error"]);
        }
        Ok(answer)
    }

    /// Returns the next event of one of these kinds. Skips other events, but fails if a node crashes.
    async fn event(&mut self, kinds: &[&str]) -> anyhow::Result<Value> {
        while let Some(line) = self.events.next_line().await? {
            let event: Value =
                serde_json::from_str(&line).with_context(|| format!("not an event: {line}"))?;
            match event["event"].as_str() {
                Some(kind) if kinds.contains(&kind) => return Ok(event),
                Some("died") => bail!("a node died: {event}"),
                None => bail!("merganser dev: {event}"),
                Some(_) => {}
            }
        }
        bail!("merganser dev ended ({})", self.supervisor.wait().await?)
    }

    /// Stops all nodes, as Ctrl-C would.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.commands.write_all(b"quit\n").await?;
        self.event(&["stopped"]).await?;
        let status = self.supervisor.wait().await?;
        if !status.success() {
            bail!("merganser dev ended with {status}");
        }
        Ok(())
    }
}

fn node_of(node: &Value, directory: &Path) -> Option<Node> {
    let text = |field: &str| node[field].as_str().map(String::from);
    let name = text("name")?;
    let dir = directory.join(&name);
    Some(Node { name, client: text("client")?, peer: text("peer")?, admin: text("admin")?, dir })
}
