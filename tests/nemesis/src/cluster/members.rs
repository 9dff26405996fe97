//! Tracks which machines are members, and joins spare machines with the same commands that an operator would
//! use.
//!
//! `faults::members` decides on the membership changes.

use super::{Cluster, STORAGE, network, tool};
use crate::history::locked;
use anyhow::Context as _;

/// A machine's role in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineRole {
    /// A member, or a candidate.
    Inside,
    /// A member that is leaving, whose process must exit on its own.
    Leaving,
    /// A spare machine.
    Outside,
}

impl Cluster {
    pub(crate) fn role(&self, node: usize) -> MachineRole {
        locked(&self.roles)[node]
    }

    pub(crate) fn set_role(&self, node: usize, role: MachineRole) {
        locked(&self.roles)[node] = role;
    }

    /// Returns all machines except the spares.
    pub(crate) fn members(&self) -> Vec<usize> {
        (0..self.len()).filter(|node| self.role(*node) != MachineRole::Outside).collect()
    }

    /// Returns whether a leaving member's process has exited as expected.
    pub(crate) async fn has_left(&self, node: usize) -> bool {
        self.role(node) == MachineRole::Leaving && self.node(node).lock().await.has_exited_after_leaving()
    }

    /// Requests an invitation token for a spare machine from a member.
    pub(crate) async fn invite(
        &self,
        member: usize,
        spare: usize,
        datacenter: Option<&str>,
    ) -> anyhow::Result<String> {
        let (name, certificates) = (network::name(spare), self.run_dir.0.join("certs"));
        let mut words = ["cluster", "invite", &name].map(str::to_owned).to_vec();
        let flags = [
            ("--node", self.network.client_address(member)),
            ("--tls", certificates.join("clients/nemesis").display().to_string()),
            ("--address", self.network.client_address(spare)),
            ("--peer-address", self.network.peer_address(spare)),
            ("--certificate", certificates.join("nodes").join(&name).display().to_string()),
        ];
        words.extend(flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]));
        if let Some(datacenter) = datacenter {
            words.extend(["--datacenter", datacenter].map(str::to_owned));
        }
        let executable = self.executable.clone();
        let token = tokio::task::spawn_blocking(move || tool::run(&executable, words)).await??;
        Ok(token.trim().to_owned())
    }

    /// Starts a spare machine with an invitation token, on an empty disk.
    pub(crate) async fn join(&self, spare: usize, token: &str) -> anyhow::Result<()> {
        let mut node = self.node(spare).lock().await;
        let directory = self.run_dir.0.join(&node.name).join("joined");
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
        self.set_role(spare, MachineRole::Inside);
        Ok(())
    }
}
