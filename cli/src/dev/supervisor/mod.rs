//! The supervisor of `merganser dev`: starts the nodes, watches them, executes commands, and stops
//! the nodes.
//!
//! One task owns all state, so each command finishes before the next one starts. A node that crashes is
//! deliberately not restarted, because a developer wants to see the crash.

mod resize;
mod web;

use super::{
    commands::{self, Command, Placed},
    directory::Directory,
    gateway::{Gateway, WebCommand},
    links::{Endpoint, Links},
    plan::NodeSpec,
    process::{self, STOP_TIMEOUT, Signals},
    remote,
    report::{Event, Node, NodeSummary, PeerLinks, Report, WanBytes},
};
use anyhow::{Context as _, bail};
use futures::{StreamExt as _, stream::FuturesUnordered};
use merganser_client::{Builder, Client, Error, Tls, Token, proto::node_status::Link};
use merganser_launcher::{Process, ProcessState, Traffic, serve_command};
use merganser_server::has_left;
use std::{
    collections::BTreeSet, io::BufRead as _, ops::ControlFlow, path::PathBuf, process::ExitStatus, sync::Arc,
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};

/// How long all nodes together may take to respond after a start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
const LOG_TAIL_LINES: usize = 12;
/// How many input lines may queue while a command is running.
const LINES: usize = 256;

/// Runs a cluster.
pub(super) struct Supervisor {
    directory: Directory,
    executable: PathBuf,
    report: Report,
    links: Links,
    /// `None` if the nodes use plaintext.
    tls: Option<Tls>,
    nodes: Vec<(NodeSpec, Process)>,
    partition: Option<String>,
    gateway: Arc<Gateway>,
    web_commands: mpsc::Receiver<WebCommand>,
}

impl Supervisor {
    /// Opens the links, but starts no nodes yet.
    pub(super) async fn new(
        directory: Directory,
        executable: PathBuf,
        report: Report,
    ) -> anyhow::Result<Supervisor> {
        let peers: Vec<_> = directory.specs().iter().map(endpoint).collect();
        let links = Links::open(&peers, directory.wan_delay())
            .context("failed to open the links between the nodes")?;
        let process = |spec: &NodeSpec| (spec.clone(), Process::new(directory.node_dir(&spec.name)));
        let nodes = directory.specs().iter().map(process).collect();
        let tls = directory.client_tls_dir().map(Tls::read).transpose()?;
        let (gateway, web_commands) =
            Gateway::open(tls.clone()).await.context("failed to open a port for the web console")?;
        Ok(Supervisor {
            directory,
            executable,
            report,
            links,
            tls,
            nodes,
            partition: None,
            gateway,
            web_commands,
        })
    }

    /// Starts all nodes, and returns when they respond and are connected to one another.
    pub(super) async fn start(&mut self) -> anyhow::Result<()> {
        for moved in self.directory.reassigned_ports() {
            let (wanted, port) = (moved.wanted, moved.port);
            self.report.event(&Event::PortTaken { what: &moved.what, wanted, port });
        }
        for index in 0..self.nodes.len() {
            self.start_node(index)?;
        }
        self.until_ready(&self.names()).await?;
        let node = |(spec, process): &(NodeSpec, Process)| {
            (
                spec.client().to_string(),
                spec.peer().to_string(),
                spec.admin().to_string(),
                process.pid().unwrap_or_default(),
                process.log(),
            )
        };
        let facts: Vec<_> = self.nodes.iter().map(node).collect();
        let nodes = facts.iter().zip(&self.nodes).map(|((client, peer, admin, pid, log), (spec, _))| Node {
            name: &spec.name,
            datacenter: &spec.datacenter,
            client: client.clone(),
            peer: peer.clone(),
            admin: admin.clone(),
            pid: *pid,
            log,
        });
        let (dir, resumed) = (self.directory.path(), self.directory.resumed());
        let tls = self.directory.client_tls_dir();
        self.publish();
        let console = &self.gateway.new_address();
        self.report.event(&Event::Ready {
            dir,
            resumed,
            tls: tls.as_deref(),
            nodes: nodes.collect(),
            wan_delay_ms: self.directory.wan_delay().as_millis() as u64,
            console,
        });
        Ok(())
    }

    /// Executes commands from standard input, the console socket and the web console until `quit`.
    ///
    /// In text mode, it keeps running after standard input is closed. In JSON mode, it returns then, because
    /// a controlling program that has exited sends no signal.
    pub(super) async fn serve_commands(&mut self) {
        let (mut lines, mut closed) = (read_lines(), false);
        if self.report.is_interactive() {
            self.report.event(&Event::Help { text: &commands::usage_hint(&self.placed()) });
        }
        let mut remote_commands = remote::listen(self.directory.path()).unwrap_or_else(|error| {
            let line = format!("Other terminals cannot send commands to this cluster: {error}.");
            self.report.event(&Event::Story { line: &line });
            mpsc::channel(1).1
        });
        loop {
            self.publish();
            tokio::select! {
                Some(command) = self.web_commands.recv() => self.handle_web_command(command).await,
                Some((command, terminal)) = remote_commands.recv() => {
                    self.report.remote = Some((terminal, command.json));
                    // Keep the connection open after `quit`, so that the sender waits until the nodes have
                    // stopped.
                    if self.handle_line(&command.line).await.is_break() {
                        return;
                    }
                    self.report.remote = None;
                }
                line = lines.recv(), if !closed => {
                    let Some(line) = line else {
                        closed = true;
                        match self.report.json() {
                            true => return,
                            false => continue,
                        }
                    };
                    if self.handle_line(&line).await.is_break() {
                        return;
                    }
                }
                (index, how) = next_exit(&mut self.nodes) => match has_left(&self.directory.data_dir(&self.nodes[index].0.name)) {
                    true => self.handle_departure(index),
                    false => self.report_crash(index, how),
                },
            }
        }
    }

    /// Executes one console line. Returns `Break` for `quit`.
    async fn handle_line(&mut self, line: &str) -> ControlFlow<()> {
        match commands::parse(line, &self.placed()) {
            Ok(None) => {}
            Ok(Some(Command::Quit)) => return ControlFlow::Break(()),
            Ok(Some(command)) => self.execute(line.trim(), command).await,
            Err(error) => self.report.event(&Event::Failed { command: line.trim(), error }),
        }
        ControlFlow::Continue(())
    }

    async fn execute(&mut self, line: &str, command: Command) {
        let done = match command {
            Command::Help => return self.report.event(&Event::Help { text: commands::HELP }),
            Command::Status => return self.report_status().await,
            Command::Console => Ok(self.gateway.new_address()),
            change => self.perform(change).await,
        };
        match done {
            Ok(what) => self.report.event(&Event::Done { command: line, what }),
            Err(error) => self.report.event(&Event::Failed { command: line, error: format!("{error:#}") }),
        }
    }

    /// Executes a command that changes the cluster, and returns what it did.
    async fn perform(&mut self, command: Command) -> anyhow::Result<String> {
        match command {
            Command::Partition { groups, silent } => Ok(self.partition(&groups, silent)),
            Command::Heal => Ok(self.heal()),
            Command::Kill(name) => self.kill(&name).await,
            Command::Stop(name) => self.stop_node(&name).await,
            Command::Restart(name) => self.restart(&name).await,
            Command::Wipe(name) => self.wipe(&name).await,
            Command::Pause(name) => self.pause(&name).await,
            Command::Resume(name) => self.resume(&name),
            Command::Grow(count, datacenter) => self.grow(count, datacenter).await,
            Command::Shrink(count) => self.shrink(count).await,
            Command::Help | Command::Status | Command::Console | Command::Quit => {
                bail!("this command works only in a terminal")
            }
        }
    }

    /// Blocks every connection between the groups, replacing any earlier network partition. Returns the
    /// message to print.
    pub(super) fn partition(&mut self, groups: &[BTreeSet<String>], silent: bool) -> String {
        let side = |name: &str| groups.iter().position(|group| group.contains(name));
        let blocked = if silent { Traffic::Silent } else { Traffic::Closed };
        self.links.set(|from, to| if side(from) == side(to) { Traffic::Flows } else { blocked });
        let names = |group: &BTreeSet<String>| group.iter().cloned().collect::<Vec<_>>().join(" ");
        let drawn = groups.iter().map(names).collect::<Vec<_>>().join(" | ");
        self.partition = Some(drawn.clone());
        match silent {
            true => {
                format!("Network partitioned silently: {drawn}. Connections stay open, but nothing arrives.")
            }
            false => format!("Network partitioned: {drawn}. Every connection between the sides is closed."),
        }
    }

    /// Ends the network partition. Returns the message to print.
    pub(super) fn heal(&mut self) -> String {
        self.links.set(|_, _| Traffic::Flows);
        self.partition = None;
        "Healed: every node can reach every other.".into()
    }

    /// Kills a node with SIGKILL.
    pub(super) async fn kill(&mut self, name: &str) -> anyhow::Result<String> {
        let process = self.running(name)?;
        process.kill().await?;
        Ok(format!("Killed {name} with SIGKILL."))
    }

    async fn stop_node(&mut self, name: &str) -> anyhow::Result<String> {
        let process = self.running(name)?;
        process.terminate();
        match process.stopped(Instant::now() + STOP_TIMEOUT).await? {
            true => Ok(format!("Stopped {name}.")),
            false => Ok(format!("{name} did not stop in time and was killed.")),
        }
    }

    /// Starts a node, and stops it first if it is running.
    pub(super) async fn restart(&mut self, name: &str) -> anyhow::Result<String> {
        let index = self.index(name)?;
        if self.nodes[index].1.state() != ProcessState::Stopped {
            self.stop_node(name).await?;
        }
        self.start_node(index)?;
        self.until_ready(&[name.to_owned()]).await?;
        let pid = self.nodes[index].1.pid().unwrap_or_default();
        Ok(format!("Started {name} as process {pid}."))
    }

    /// Restarts a node with an empty data directory, as if its disk had been replaced.
    async fn wipe(&mut self, name: &str) -> anyhow::Result<String> {
        let index = self.index(name)?;
        if self.nodes[index].1.state() != ProcessState::Stopped {
            self.kill(name).await?;
        }
        let data = self.directory.data_dir(name);
        std::fs::remove_dir_all(&data).with_context(|| format!("failed to remove {}", data.display()))?;
        self.start_node(index)?;
        self.until_ready(&[name.to_owned()]).await?;
        Ok(format!(
            "Started {name} with an empty disk; `merganser cluster repair` shows the progress of its \
             rebuild."
        ))
    }

    async fn pause(&mut self, name: &str) -> anyhow::Result<String> {
        self.running(name)?.pause().await;
        Ok(format!("Paused {name}: the process exists, but is frozen."))
    }

    fn resume(&mut self, name: &str) -> anyhow::Result<String> {
        self.running(name)?.resume();
        Ok(format!("Resumed {name}."))
    }

    async fn report_status(&self) {
        let mut nodes = Vec::new();
        for (spec, process) in &self.nodes {
            let (condition, asked) = (process.state().name(), process.state() == ProcessState::Running);
            let sees = if asked { peer_links(self.client(), spec).await.ok() } else { None };
            let (client, pid) = (spec.client().to_string(), process.pid());
            nodes.push(NodeSummary {
                name: &spec.name,
                datacenter: &spec.datacenter,
                client,
                condition,
                pid,
                sees,
            });
        }
        let wan = self.links.wan_bytes().map(|(from, to, bytes)| WanBytes { from, to, bytes }).collect();
        self.report.event(&Event::Status { nodes, cut: self.partition.clone(), wan });
    }

    fn report_crash(&self, index: usize, how: std::io::Result<ExitStatus>) {
        let (spec, process) = &self.nodes[index];
        let how = how.map_or_else(|error| error.to_string(), |status| status.to_string());
        let (log, last_words) = (&*process.log(), process.log_tail(LOG_TAIL_LINES));
        self.report.event(&Event::Died { node: &spec.name, how, log, last_words });
    }

    /// Stops all nodes in parallel. A second signal kills those that are still running.
    pub(super) async fn stop(&mut self, signals: &mut Signals) {
        let asked = Instant::now();
        let mut killed = Vec::new();
        for (_, process) in &mut self.nodes {
            process.terminate();
        }
        for (spec, process) in &mut self.nodes {
            let in_time = tokio::select! {
                in_time = process.stopped(asked + STOP_TIMEOUT) => in_time.unwrap_or(false),
                () = signals.next() => false,
            };
            if !in_time {
                // The kill fails only if the process has just exited.
                let _ = process.kill().await;
                killed.push(spec.name.as_str());
            }
        }
        let temporary = self.directory.is_temporary();
        self.report.event(&Event::Stopped { dir: self.directory.path(), killed, temporary });
    }

    /// Returns the names of all nodes.
    pub(super) fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|(spec, _)| spec.name.clone()).collect()
    }

    fn placed(&self) -> Vec<Placed<'_>> {
        self.nodes.iter().map(|(spec, _)| (spec.name.as_str(), spec.datacenter.as_str())).collect()
    }

    pub(super) fn has_several_datacenters(&self) -> bool {
        commands::datacenters(&self.placed()).len() > 1
    }

    /// Returns a node's client address.
    pub(super) fn client_address(&self, name: &str) -> anyhow::Result<String> {
        Ok(self.nodes[self.index(name)?].0.client().to_string())
    }

    /// Returns a builder for an authorized client that contacts only the node that it is given.
    pub(super) fn client(&self) -> Builder {
        let builder = Client::builder().follow_topology(false);
        if let Some(tls) = &self.tls {
            return builder.tls(tls.clone());
        }
        let mut files = self.nodes.iter().map(|(spec, _)| self.directory.operator_token_file(&spec.name));
        match files.find_map(|file| Token::read(file).ok()) {
            Some(token) => builder.token(token),
            None => builder,
        }
    }

    /// Returns the directory with the client certificates, or `None` for plaintext.
    pub(super) fn client_tls_dir(&self) -> Option<PathBuf> {
        self.directory.client_tls_dir()
    }

    /// Returns the path of this executable.
    pub(super) fn executable(&self) -> &std::path::Path {
        &self.executable
    }

    /// Returns the cluster's directory.
    pub(super) fn dir(&self) -> &std::path::Path {
        self.directory.path()
    }

    /// Returns the report that prints events.
    pub(super) fn report(&self) -> &Report {
        &self.report
    }

    fn start_node(&mut self, index: usize) -> anyhow::Result<()> {
        let (spec, process) = &mut self.nodes[index];
        let links = &self.links;
        // A node is never its own peer, and every other pair has a link.
        let dialled = |to: &NodeSpec| links.address(&spec.name, &to.name).unwrap_or_else(|| to.peer());
        let config = self.directory.write_config(spec, dialled)?;
        process::start(process, serve_command(&self.executable, &config, &self.directory.plugin_cache()))
    }

    /// Waits until the nodes in `names` respond. If all nodes are running and there is no network partition,
    /// also waits until they are connected to all other supervised nodes. The cluster may have further members.
    async fn until_ready(&mut self, names: &[String]) -> anyhow::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        let all = self.partition.is_none()
            && self.nodes.iter().all(|(_, process)| process.state() == ProcessState::Running);
        for name in names {
            let mut others = self.names();
            others.retain(|other| other != name);
            let spec = self.nodes[self.index(name)?].0.clone();
            let client = self.client();
            let ready = async {
                loop {
                    match peer_links(client.clone(), &spec).await {
                        Ok(sees) if !all || others.iter().all(|other| sees.up.contains(other)) => return,
                        // The node serves, but the operator's token was replaced or lost.
                        Err(Error::MissingRight { .. }) => return,
                        _ => tokio::time::sleep(POLL).await,
                    }
                }
            };
            let exit = tokio::select! {
                () = ready => None,
                exit = next_exit(&mut self.nodes) => Some(exit),
                () = tokio::time::sleep_until(deadline) => {
                    bail!("{name} is not responding; see {}", self.nodes[self.index(name)?].1.log().display());
                }
            };
            if let Some((index, how)) = exit {
                self.report_crash(index, how);
                bail!("{} exited during startup", self.nodes[index].0.name);
            }
        }
        Ok(())
    }

    fn index(&self, name: &str) -> anyhow::Result<usize> {
        let found = self.nodes.iter().position(|(spec, _)| spec.name == name);
        found.with_context(|| format!("there is no node `{name}`"))
    }

    fn running(&mut self, name: &str) -> anyhow::Result<&mut Process> {
        let index = self.index(name)?;
        let process = &mut self.nodes[index].1;
        if process.state() == ProcessState::Stopped {
            bail!("{name} is not running; `restart {name}` starts it");
        }
        Ok(process)
    }
}

fn endpoint(spec: &NodeSpec) -> Endpoint {
    Endpoint { name: spec.name.clone(), datacenter: spec.datacenter.clone(), peer: spec.peer() }
}

/// Waits for any node's process to exit, and returns its index and exit status.
async fn next_exit(nodes: &mut [(NodeSpec, Process)]) -> (usize, std::io::Result<ExitStatus>) {
    let mut exits = FuturesUnordered::new();
    for (index, (_, process)) in nodes.iter_mut().enumerate() {
        exits.push(async move { (index, process.exit().await) });
    }
    match exits.next().await {
        Some(exit) => exit,
        None => std::future::pending().await,
    }
}

/// Queries a node for the state of its peer connections.
async fn peer_links(client: Builder, spec: &NodeSpec) -> Result<PeerLinks, Error> {
    let address = spec.client().to_string();
    let client = client.connect([address.clone()]).await?;
    let status = client.admin().with_timeout(Duration::from_secs(2)).status_of(&address).await?;
    let (up, down) = status
        .nodes
        .into_iter()
        .filter(|node| node.link() != Link::Self_ && node.name != spec.name)
        .partition::<Vec<_>, _>(|node| node.link() == Link::Up);
    let names =
        |nodes: Vec<merganser_client::proto::NodeStatus>| nodes.into_iter().map(|node| node.name).collect();
    Ok(PeerLinks { up: names(up), down: names(down) })
}

/// Reads standard input on a separate thread, because such a read cannot be cancelled.
fn read_lines() -> mpsc::Receiver<String> {
    let (send, lines) = mpsc::channel(LINES);
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().split(b'\n') {
            let Ok(line) = line else { return };
            // A line that is not text is reported as an unknown command, and the console continues.
            let line = merganser_server::text::decode(line.trim_ascii_end())
                .unwrap_or_else(|_| char::REPLACEMENT_CHARACTER.to_string());
            if send.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}
