//! `grow` and `shrink`: what an operator does with `cluster invite`, `preview` and `commit`, in one word.
//!
//! In: a number of nodes. Out: processes, their links and files; a line for each phase. Absent: how keys move, which the nodes do.

use super::{POLL, START, Supervisor};
use crate::cluster::progress;
use crate::dev::directory::CLUSTER;
use crate::dev::process::{Condition, Process};
use crate::dev::report::Event;
use anyhow::{Context as _, ensure};
use merganser_client::Admin;
use merganser_client::proto::{Edit, InviteRequest, edit::Change, edit::Plain};
use tokio::time::Instant;

impl Supervisor {
    pub(super) async fn grow(&mut self, count: usize) -> anyhow::Result<String> {
        let admin = self.admin_of_all().await?;
        let mut names = Vec::new();
        while self.nodes.len() < count {
            let place = self.directory.next_place()?;
            let link = self.links.invite(&place.name, place.peer()).await.context("failed to open a link")?;
            let (client_address, peer_address) = (place.client().to_string(), link.to_string());
            let request = InviteRequest {
                name: place.name.clone(),
                zone: CLUSTER.into(),
                client_address,
                peer_address,
                // The directory has all that the node needs, so nobody wants the token.
                ttl_ms: 1,
                certificates: None,
                again: false,
            };
            let place = self.directory.add(place, admin.invite(request).await?.invited_at)?;
            names.push(place.name.clone());
            self.nodes.push((place.clone(), Process::new(self.directory.of_node(&place.name))));
            self.follow_nodes().await?;
            self.start_node(self.nodes.len() - 1).await?;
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
        tokio::time::timeout(START, listed).await.context("the new nodes do not join; see their logs")??;
        self.change(&admin, &names, Change::Add(Plain {})).await
    }

    pub(super) async fn shrink(&mut self, count: usize) -> anyhow::Result<String> {
        let admin = self.admin_of_all().await?;
        let done = self.change(&admin, &self.names()[count..], Change::Leave(Plain {})).await?;
        for (place, mut process) in self.nodes.split_off(count) {
            // It ends by itself.
            process.stopped(Instant::now()).await?;
            self.directory.remove(&place.name)?;
        }
        self.follow_nodes().await.map(|()| done)
    }

    /// A node has left by a change that somebody committed from outside.
    pub(super) async fn tell_leave(&mut self, index: usize) {
        let name = self.nodes.remove(index).0.name;
        let line = match self.directory.remove(&name).and(self.follow_nodes().await) {
            Ok(()) => format!("Node {name} has left the cluster."),
            Err(error) => format!("Node {name} has left the cluster; {error:#}"),
        };
        self.report.event(&Event::Story { line: &line });
    }

    /// The console is busy while a change goes on, so nothing may be in the way that only the console could mend.
    async fn admin_of_all(&self) -> anyhow::Result<Admin> {
        let all_run = self.nodes.iter().all(|(_, process)| process.condition() == Condition::Running);
        ensure!(
            all_run && self.cut.is_none(),
            "a change waits for every node; `heal`, `restart` or `resume` first"
        );
        Ok(self.client().connect([self.nodes[0].0.client().to_string()]).await?.admin())
    }

    async fn follow_nodes(&mut self) -> anyhow::Result<()> {
        let peers: Vec<_> = self.nodes.iter().map(|(place, _)| (place.name.clone(), place.peer())).collect();
        self.links.follow(&peers).await.context("failed to open the links between the nodes")
    }

    /// Makes the same change of each of these nodes, and waits for its end.
    async fn change(&self, admin: &Admin, names: &[String], change: Change) -> anyhow::Result<String> {
        let edits: Vec<Edit> =
            names.iter().map(|name| Edit { node: name.clone(), change: Some(change.clone()) }).collect();
        let (plan, nodes) = (admin.preview(edits.clone()).await?.plan, admin.status().await?.nodes);
        admin.commit(edits, plan.clone()).await?;
        let (ended, _) =
            progress::until_ended(admin, &nodes, &plan, |line| self.report.event(&Event::Story { line }))
                .await?;
        ensure!(!ended.aborted, "{}", progress::of_move(&ended));
        Ok(format!("The {}.", progress::of_move(&ended)))
    }
}
