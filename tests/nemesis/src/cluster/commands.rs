//! Runs `merganser` commands against the cluster, as an operator would.

use super::Cluster;
use anyhow::{Context as _, ensure};
use serde_json::Value;
use std::{
    process::{Output, Stdio},
    time::Duration,
};
use tokio::{process::Command, time::timeout};

/// How long a command may run before it is killed, as by an impatient operator.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Runs a command through one member, in the run's directory, and returns its output whatever its exit code.
    pub(crate) async fn attempt(&self, member: usize, words: &str) -> anyhow::Result<Output> {
        self.run(member, &format!("--json {words}")).await
    }

    /// Returns what a command prints for a human reader, whatever its exit code.
    pub(crate) async fn text(&self, member: usize, words: &str) -> anyhow::Result<String> {
        Ok(String::from_utf8(self.run(member, words).await?.stdout)?)
    }

    /// Returns the result of `cluster status`, which fails while a member does not answer, but prints it all the same.
    pub(crate) async fn status(&self, member: usize) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.attempt(member, "cluster status").await?.stdout)?)
    }

    /// Turns access control on, and gives every right to the certificate that all clients of the run use.
    pub(crate) async fn add_first_user(&self) -> anyhow::Result<()> {
        let words = "user add nemesis operator,publish,read:*,write:*,admin:*,attach:* --without-token";
        self.command(self.members()[0], words).await.map(drop)
    }

    async fn run(&self, member: usize, words: &str) -> anyhow::Result<Output> {
        let mut command = Command::new(&self.executable);
        command.args(words.split_whitespace()).current_dir(&self.run_dir.0).env_clear();
        command.env("MERGANSER_NODE", self.network.client_address(member));
        command.env("MERGANSER_TLS", self.run_dir.0.join("certs/clients/nemesis"));
        let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
        Ok(timeout(COMMAND_TIMEOUT, output).await.with_context(|| format!("`{words}` does not end"))??)
    }

    /// Runs a command that must succeed, and returns its result.
    pub(crate) async fn command(&self, member: usize, words: &str) -> anyhow::Result<Value> {
        let Output { status, stdout, stderr } = self.attempt(member, words).await?;
        let printed = || String::from_utf8_lossy(&[&stdout[..], &stderr].concat()).into_owned();
        ensure!(status.success(), "`{words}` fails: {}", printed().trim());
        Ok(serde_json::from_slice(&stdout)?)
    }
}
