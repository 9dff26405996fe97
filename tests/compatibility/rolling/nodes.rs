//! Three nodes, each of which can run another program.

use crate::fixture::NODES;
use merganser_launcher::{Port, Process};
use std::{
    fmt::Write as _,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Long enough for three nodes to compile all built-in plugins on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(900);

struct Node {
    process: Process,
    program: PathBuf,
    config: PathBuf,
    client: SocketAddr,
    admin: SocketAddr,
}

pub(super) struct Nodes {
    /// Declared first, so that the nodes are killed before their files are removed.
    nodes: Vec<Node>,
    _dir: tempfile::TempDir,
}

impl Nodes {
    /// Starts a new cluster, and waits until all its nodes are ready.
    pub(super) async fn start(program: &Path) -> Nodes {
        let dir = tempfile::tempdir().unwrap();
        let ports = NODES.map(|_| std::array::from_fn(|_| Port::any().unwrap().leak()));
        let mut cluster =
            "[cluster]\nname = \"rolling\"\nsecret = \"the secret of a rolling upgrade\"\n".to_owned();
        for (name, [client, peer, _]) in NODES.iter().zip(&ports) {
            writeln!(cluster, "[[cluster.members]]\nname = \"{name}\"").unwrap();
            writeln!(cluster, "client_address = \"{client}\"\npeer_address = \"{peer}\"").unwrap();
        }
        let mut nodes = Vec::new();
        for (name, [client, _, admin]) in NODES.iter().zip(ports) {
            let home = dir.path().join(name);
            let (config, data) = (home.join("node.toml"), home.join("data"));
            let own = format!("[node]\nname = \"{name}\"\n[listen]\nadmin = \"{admin}\"\n");
            // A small memtable leaves both programs' tables on the disk.
            let storage = format!("[storage]\ndir = {data:?}\nballast_mb = 0\nmemtable_mb = 1\n");
            fs::create_dir(&home).unwrap();
            fs::write(&config, own + &storage + &cluster).unwrap();
            let mut node =
                Node { process: Process::new(home), program: program.into(), config, client, admin };
            node.start();
            nodes.push(node);
        }
        for node in &mut nodes {
            node.await_ready().await;
        }
        Nodes { nodes, _dir: dir }
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.to_string()).collect()
    }

    /// Runs a command that must succeed.
    pub(super) async fn command(&self, program: &Path, arguments: &[&str]) {
        let mut command = tokio::process::Command::new(program);
        command.args(["--timeout", "300s", "--node", &self.addresses().join(",")]).args(arguments);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    pub(super) async fn drain_and_stop(&mut self, node: usize) {
        self.command(&self.nodes[node].program, &["cluster", "drain", NODES[node]]).await;
        let process = &mut self.nodes[node].process;
        process.terminate();
        assert!(process.stopped(Instant::now() + TIMEOUT).await.unwrap(), "node {node} does not stop");
    }

    /// Starts a stopped node with this program, and waits until it is ready.
    pub(super) async fn restart(&mut self, node: usize, program: &Path) {
        let node = &mut self.nodes[node];
        node.program = program.into();
        node.start();
        node.await_ready().await;
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (name, node) in NODES.iter().zip(&self.nodes) {
                eprintln!("-- node {name}\n{}", node.process.log_tail(40).join("\n"));
            }
        }
    }
}

impl Node {
    fn start(&mut self) {
        let mut serve = Command::new(&self.program);
        self.process.start(serve.arg("serve").arg("--config").arg(&self.config)).unwrap();
    }

    async fn await_ready(&mut self) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.is_ready().await {
            assert_eq!(self.process.peek_exit().unwrap(), None, "a node has exited");
            assert!(Instant::now() < deadline, "a node does not become ready");
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn is_ready(&self) -> bool {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let Ok(mut stream) = tokio::net::TcpStream::connect(self.admin).await else { return false };
        let mut reply = String::new();
        stream.write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n").await.is_ok()
            && stream.read_to_string(&mut reply).await.is_ok()
            && reply.split(' ').nth(1) == Some("200")
    }
}
