//! Which machines are members now, and how a spare one becomes a member: by the commands that a person types.
//!
//! In: what an operator has committed. Out: the members; a process that starts from a token. Absent: changes (`faults::members`).

use super::{Cluster, STORAGE, network, tool};
use crate::history::locked;
use anyhow::Context as _;

/// What a machine is to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// A member, or a candidate.
    Inside,
    /// A member whose process is to end by itself.
    Leaving,
    /// A spare machine.
    Outside,
}

impl Cluster {
    pub(crate) fn standing(&self, node: usize) -> Standing {
        locked(&self.standings)[node]
    }

    pub(crate) fn stands(&self, node: usize, standing: Standing) {
        locked(&self.standings)[node] = standing;
    }

    /// All machines but the spare ones.
    pub(crate) fn members(&self) -> Vec<usize> {
        (0..self.len()).filter(|node| self.standing(*node) != Standing::Outside).collect()
    }

    /// Whether a leaver's process has ended as it should.
    pub(crate) async fn has_left(&self, node: usize) -> bool {
        self.standing(node) == Standing::Leaving && self.node(node).lock().await.has_ended_well()
    }

    /// Asks a member for a token for a spare machine.
    pub(crate) async fn invite(&self, member: usize, spare: usize) -> anyhow::Result<String> {
        let (name, certificates) = (network::name(spare), self.home.0.join("certs"));
        let mut words = ["cluster", "invite", &name].map(str::to_owned).to_vec();
        let flags = [
            ("--node", self.network.client_address(member)),
            ("--tls", certificates.join("clients/nemesis").display().to_string()),
            ("--address", self.network.client_address(spare)),
            ("--peer-address", self.network.peer_address(spare)),
            ("--certificate", certificates.join("nodes").join(&name).display().to_string()),
        ];
        words.extend(flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]));
        let executable = self.executable.clone();
        let token = tokio::task::spawn_blocking(move || tool::run(&executable, words)).await??;
        Ok(token.trim().to_owned())
    }

    /// Starts a spare machine with a token, on an empty disk.
    pub(crate) async fn join(&self, spare: usize, token: &str) -> anyhow::Result<()> {
        let mut node = self.node(spare).lock().await;
        let directory = self.home.0.join(&node.name).join("joined");
        if directory.exists() {
            std::fs::remove_dir_all(&directory).context("failed to remove a former member's files")?;
        }
        node.disk.lose()?;
        node.origin = ["--join", token, "--dir", &directory.to_string_lossy()].map(str::to_owned).to_vec();
        let sizes = STORAGE.iter().map(|(key, size_mb)| format!("storage.{key}={size_mb}"));
        for setting in sizes.chain([format!("storage.dir={}", node.disk.data().display())]) {
            node.origin.extend(["--set".to_owned(), setting]);
        }
        node.start()?;
        self.stands(spare, Standing::Inside);
        Ok(())
    }
}
