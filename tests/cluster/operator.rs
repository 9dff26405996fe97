//! A test cluster that is set up as an operator would: certificates with `merganser cert`, and each node with
//! `merganser serve`.
//!
//! Most tests use `merganser dev` instead.

use crate::{executable, text};
use merganser_launcher::Port;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use tokio::process::{Child, Command};

pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];

/// Certificates, configurations and data of one cluster.
pub(crate) struct Operator {
    pub(crate) dir: tempfile::TempDir,
    /// Two ports for each node: one for clients, and one for peers.
    ports: Vec<Port>,
}

impl Operator {
    pub(crate) async fn new(cluster: &str) -> Operator {
        let operator =
            Operator { dir: tempfile::tempdir().unwrap(), ports: Port::several(2 * NODES.len()).unwrap() };
        operator.cert(&["ca", cluster]).await;
        operator.cert(&["node", "a", "b", "c"]).await;
        operator.cert(&["client", "ada"]).await;
        operator
    }

    pub(crate) async fn cert(&self, arguments: &[&str]) {
        let mut command = Command::new(executable());
        text(&command.arg("cert").args(arguments).current_dir(self.dir.path()).output().await.unwrap());
    }

    pub(crate) fn certs(&self, of: &str) -> PathBuf {
        self.dir.path().join("certs").join(of)
    }

    pub(crate) fn client(&self, node: usize) -> String {
        self.ports[2 * node].address().to_string()
    }

    pub(crate) fn peer(&self, node: usize) -> String {
        self.ports[2 * node + 1].address().to_string()
    }

    /// Starts a node with its configuration from `examples/three-nodes`, but on this cluster's ports. `tls`
    /// is a directory of certificates, or `none`.
    pub(crate) fn serve(&self, node: usize, tls: &Path, settings: &[&str]) -> Child {
        let name = NODES[node];
        let example = format!("{}/../examples/three-nodes/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        let mut text = std::fs::read_to_string(example).unwrap();
        for node in 0..NODES.len() {
            text = text.replace(&format!("127.0.0.1:{}", 7401 + node), &self.client(node));
            text = text.replace(&format!("127.0.0.1:{}", 7501 + node), &self.peer(node));
        }
        text = text.replace(&format!("dir = \"certs/nodes/{name}\""), "");
        let config = self.dir.path().join(format!("{name}.toml"));
        std::fs::write(&config, text).unwrap();
        let mut command = Command::new(executable());
        let tls = if tls == Path::new("none") {
            "tls.insecure=true".into()
        } else {
            format!("tls.dir={}", tls.display())
        };
        command
            .arg("serve")
            .arg("--config")
            .arg(config)
            .arg("--set")
            .arg(tls)
            .args(settings.iter().flat_map(|setting| ["--set", setting]))
            .kill_on_drop(true)
            .stdin(Stdio::null());
        let log = std::fs::File::create(self.log_file(node)).unwrap();
        command.stdout(Stdio::null()).stderr(log).spawn().unwrap()
    }

    fn log_file(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("{}.log", NODES[node]))
    }

    /// Returns the node's log since it was last started.
    pub(crate) fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log_file(node)).unwrap()
    }

    pub(crate) async fn ask(&self, tls: &Path, arguments: &[&str]) -> Output {
        self.ask_within("20s", tls, arguments).await
    }

    /// Like [`Operator::ask`], for a command that is repeated or expected to fail.
    pub(crate) async fn ask_briefly(&self, tls: &Path, arguments: &[&str]) -> Output {
        self.ask_within("2s", tls, arguments).await
    }

    async fn ask_within(&self, timeout: &str, tls: &Path, arguments: &[&str]) -> Output {
        let mut command = Command::new(executable());
        command.arg("--node").arg(self.client(0)).arg("--timeout").arg(timeout).arg("--tls").arg(tls);
        command.args(arguments).output().await.unwrap()
    }

    /// Returns a metric of node a.
    pub(crate) async fn metric(&self, name: &str) -> anyhow::Result<f64> {
        let status = self.ask_briefly(&self.certs("clients/ada"), &["--json", "cluster", "status"]).await;
        let status: serde_json::Value = serde_json::from_slice(&status.stdout)?;
        let nodes = status["nodes"].as_array().into_iter().flatten();
        let own = nodes.into_iter().find(|node| node["name"] == "a");
        own.and_then(|node| node["answer"]["metrics"][name].as_f64())
            .ok_or_else(|| anyhow::anyhow!("no {name} in {status}"))
    }
}
