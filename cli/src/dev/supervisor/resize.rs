//! The commands `grow` and `shrink`, which combine `cluster invite`, `preview` and `commit`.
//!
//! They start or remove the node processes with their links and files, and print a line for each phase of the
//! rebalancing.

use super::{POLL, START_TIMEOUT, Supervisor, endpoint};
use crate::cluster::progress;
use crate::dev::directory::CLUSTER;
use crate::dev::process::STOP_TIMEOUT;
use crate::dev::report::Event;
use anyhow::{Context as _, ensure};
use merganser_client::Admin;
use merganser_client::proto::{Edit, InviteRequest, edit::Change, edit::Plain};
use merganser_core::base::ring::Datacenter;
use merganser_launcher::{Process, ProcessState};
use tokio::time::Instant;

impl Supervisor {
    pub(super) async fn grow(
        &mut self,
        count: usize,
        datacenter: Option<Datacenter>,
    ) -> anyhow::Result<String> {
        let admin = self.admin_if_healthy().await?;
        let datacenter = match datacenter {
            Some(given) => given.to_string(),
            None => self.nodes.last().context("the cluster has no node")?.0.datacenter.clone(),
        };
        let mut names = Vec::new();
        while self.nodes.len() < count {
            let spec = self.directory.next_spec(&datacenter)?;
            let link = self.links.invite(&spec.name, spec.peer()).context("failed to open a link")?;
            let (client_address, peer_address) = (spec.client().to_string(), link.to_string());
            let request = InviteRequest {
                name: spec.name.clone(),
                zone: CLUSTER.into(),
                client_address,
                peer_address,
                // The directory has everything that the node needs, so the invitation token is never used.
                ttl_ms: 1,
                certificates: None,
                again: false,
                datacenter: datacenter.clone(),
            };
            let spec = self.directory.add(spec, admin.invite(request).await?.invited_at)?;
            names.push(spec.name.clone());
            self.nodes.push((spec.clone(), Process::new(self.directory.node_dir(&spec.name))));
            self.update_links()?;
            self.start_node(self.nodes.len() - 1)?;
        }
        self.until_ready(&names).await?;
        let listed = async {
            while admin
                .status()
                .await?
                .members
                .is_some_and(|members| members.invited.iter().any(|name| names.contains(name)))
            {
                tokio::time::sleep(POLL).await;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(START_TIMEOUT, listed)
            .await
            .context("the new nodes did not join in time; see their logs")??;
        self.change(&admin, &names, Change::Add(Plain {})).await
    }

    pub(super) async fn shrink(&mut self, count: usize) -> anyhow::Result<String> {
        let admin = self.admin_if_healthy().await?;
        let done = self.change(&admin, &self.names()[count..], Change::Leave(Plain {})).await?;
        for (spec, mut process) in self.nodes.split_off(count) {
            // A node that has left exits by itself.
            process.stopped(Instant::now() + STOP_TIMEOUT).await?;
            self.directory.remove(&spec.name)?;
        }
        self.update_links().map(|()| done)
    }

    /// Cleans up after a node that left through a membership change committed outside the console, and
    /// reports it.
    pub(super) fn handle_departure(&mut self, index: usize) {
        let name = self.nodes.remove(index).0.name;
        let line = match self.directory.remove(&name).and(self.update_links()) {
            Ok(()) => format!("Node {name} has left the cluster."),
            Err(error) => format!("Node {name} has left the cluster; {error:#}"),
        };
        self.report.event(&Event::Story { line: &line });
    }

    /// Returns an admin client, if all nodes are running and connected. The console is blocked during a
    /// membership change, so it could not fix a network partition or a stopped node then.
    async fn admin_if_healthy(&self) -> anyhow::Result<Admin> {
        let all_run = self.nodes.iter().all(|(_, process)| process.state() == ProcessState::Running);
        ensure!(
            all_run && self.partition.is_none(),
            "a membership change needs every node; use `heal`, `restart` or `resume` first"
        );
        Ok(self.client().connect([self.nodes[0].0.client().to_string()]).await?.admin())
    }

    fn update_links(&mut self) -> anyhow::Result<()> {
        let peers: Vec<_> = self.nodes.iter().map(|(spec, _)| endpoint(spec)).collect();
        self.links.set_nodes(&peers).context("failed to open the links between the nodes")
    }

    /// Applies the same membership edit to each of the nodes, and waits for the change to finish.
    async fn change(&self, admin: &Admin, names: &[String], change: Change) -> anyhow::Result<String> {
        let edits: Vec<Edit> =
            names.iter().map(|name| Edit { node: name.clone(), change: Some(change.clone()) }).collect();
        let (plan, nodes) = (admin.preview(edits.clone()).await?.plan, admin.status().await?.nodes);
        admin.commit(edits, plan.clone()).await?;
        let (ended, _) =
            progress::until_ended(admin, &nodes, &plan, |line| self.report.event(&Event::Story { line }))
                .await?;
        ensure!(!ended.aborted, "{}", progress::change_line(&ended));
        Ok(format!("The {}.", progress::change_line(&ended)))
    }
}
