//! Destroys the disks of most voters, and follows the cluster's advice (C47).
//!
//! ```text
//!   kill one ─▶ the survivors have all writes ─▶ kill the other ─▶ advice ─▶ both return empty ─▶ rebuilt
//! ```
//!
//! Two lost disks exceed what W = 2 tolerates. But a write that follows the first kill needs a survivor, and the
//! earlier ones are awaited. So no acknowledged write may be lost, and no read may be stale. That excludes
//! the atomic keys that are written meanwhile (docs/reference/limitations.md, P9).

use super::{Fault, inflict::Nemesis, operator::Operator};
use crate::cluster::network;
use anyhow::{Context as _, ensure};
use serde_json::Value;

/// The number of voters of which two are a majority. With five, some keys would lose all their three replicas.
const VOTERS: usize = 3;
/// How the advised command begins.
const RECOVER: &str = "merganser cluster recover";

impl Nemesis {
    /// Carries out the whole fault. The victims restart on empty disks before the recovery, or else after it.
    pub(super) async fn lose_voters(
        &self,
        fault: &Fault,
        restarts_first: bool,
        entry: usize,
    ) -> anyhow::Result<()> {
        let operator = Operator::new(&self.cluster, self.rebuild.timeout);
        let chain = operator.retry("status", |member| self.voting_chain(member)).await?;
        let (mut victims, mut survivors) = (self.cluster.members(), self.cluster.members());
        victims.retain(|node| has_name(&chain["voters"], *node));
        if victims.len() != VOTERS {
            self.log.describe(entry, format!("skipped, because there are {} voters", victims.len()));
            return Ok(());
        }
        victims.remove(fault.node % VOTERS);
        survivors.retain(|node| !victims.contains(node));
        self.log.note(
            entry,
            format!("the victims are {} and {}", network::name(victims[0]), network::name(victims[1])),
        );

        // This also covers what the history does not know, such as the conflict log.
        operator.retry("repair", |member| self.cluster.command(member, "cluster repair --now")).await?;
        self.kill(victims[0]).await?;
        self.quiet(fault.length).await;
        self.rebuild.wait_until_complete(&survivors).await?;
        self.kill(victims[1]).await?;
        for victim in &victims {
            self.cluster.node(*victim).lock().await.disk.lose()?;
        }

        if restarts_first {
            self.start_all(&victims, entry).await?;
        }
        let recovered = operator.retry("way out", |_| self.recover(survivors[0], &chain, entry)).await;
        if !restarts_first {
            self.start_all(&victims, entry).await?;
        }
        recovered?;
        let votes_again = async |member| {
            let voters = &self.voting_chain(member).await?["voters"];
            ensure!(voters.as_array().is_some_and(|names| names.len() == VOTERS), "the voters are {voters}");
            Ok(())
        };
        operator.retry("return of the voters", votes_again).await?;
        self.rebuild.wait_until_complete(&victims).await
    }

    async fn start_all(&self, nodes: &[usize], entry: usize) -> anyhow::Result<()> {
        for node in nodes {
            self.start(*node, entry).await?;
        }
        Ok(())
    }

    /// Returns the state of the metadata log, if no member is lost and all voters vote.
    async fn voting_chain(&self, member: usize) -> anyhow::Result<Value> {
        let mut status = self.cluster.command(member, "cluster status").await?;
        for names in [&status["members"]["lost"], &status["chain"]["unlisted"], &status["chain"]["forked"]] {
            ensure!(names.as_array().is_some_and(Vec::is_empty), "{names} do not vote");
        }
        Ok(status["chain"].take())
    }

    /// Runs the command that `cluster status` advises, unless the log has a newer generation than `before`.
    async fn recover(&self, member: usize, before: &Value, entry: usize) -> anyhow::Result<()> {
        // An attempt that failed may have taken effect.
        if self.cluster.status(member).await?["chain"]["generation"].as_u64() > before["generation"].as_u64()
        {
            return Ok(());
        }
        let text = self.cluster.text(member, "cluster status").await?;
        let advice = text.split('`').find(|quoted| quoted.starts_with(RECOVER));
        let words =
            advice.with_context(|| format!("no advice in:\n{text}"))?.trim_start_matches("merganser ");
        self.cluster.command(member, &format!("{words} --yes")).await?;
        self.log.note(entry, format!("followed the advice: {words}"));
        Ok(())
    }
}

fn has_name(names: &Value, node: usize) -> bool {
    names.as_array().is_some_and(|names| names.contains(&network::name(node).into()))
}
