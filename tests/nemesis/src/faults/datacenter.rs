//! Adds a second datacenter, destroys it during that change, and follows the cluster's advice (C47).
//!
//! ```text
//!   invite ─▶ commit its member and copies ─▶ chosen phase ─▶ kill -9, and another fault ─▶ advice ─▶ it has left
//! ```
//!
//! The clients stay in the first datacenter, so none of their acknowledged writes may be lost.

use super::{Fault, Kind, inflict::Nemesis, members::name_of, operator::Operator};
use crate::cluster::{MachineRole, network};
use anyhow::{Context as _, bail};
use merganser_client::proto::Phase;
use serde_json::Value;

const DATACENTER: &str = "west";
/// The copies that a keyspace under load gets.
const COPIES: &str = "plain:default=3,west=1";

impl Nemesis {
    /// Carries out the whole fault. `beside` hits the first datacenter while the operator removes the second.
    pub(super) async fn lose_datacenter(&self, phase: Phase, beside: Option<&Fault>) -> anyhow::Result<()> {
        let members = self.cluster.members();
        let Some(spare) = (0..self.cluster.len()).find(|node| !members.contains(node)) else { return Ok(()) };
        // The spare becomes a voter, so the others must be a majority without it.
        if !self.may_lose_data().await {
            return Ok(());
        }
        let what = format!("joins as datacenter {DATACENTER}, which is then lost");
        let entry = self.log.begin(Kind::LostDatacenter, spare, what, self.clock.now());
        let done = async {
            let operator = Operator::new(&self.cluster, self.rebuild.timeout);
            operator.invite(spare, Some(DATACENTER)).await?;
            self.log.comes_up(spare, self.clock.now());
            let flags = format!("--add {} --copies {COPIES}", network::name(spare));
            let plan = operator.retry("commit", |member| self.commit_flags(member, &flags)).await?;
            let reached = operator.reached(&plan, phase).await?;
            let when =
                reached.map_or("after the first step".to_owned(), |(it, _)| format!("in {}", name_of(it)));
            self.log.note(entry, format!("destroyed {when}"));
            self.kill(spare).await?;
            self.cluster.set_role(spare, MachineRole::Outside);
            let fault = async {
                match beside {
                    Some(fault) => self.inject(&fault.among(&members)).await,
                    None => Ok(()),
                }
            };
            let advice = operator.retry("way out", |member| self.follow_advice(member, spare, entry));
            let (fault, advice) = tokio::join!(fault, advice);
            fault.and(advice)
        };
        let done = done.await;
        self.log.end(entry, self.clock.now());
        done
    }

    /// Previews edits and commits them. Returns their plan.
    async fn commit_flags(&self, member: usize, flags: &str) -> anyhow::Result<String> {
        let preview = self.cluster.command(member, &format!("cluster preview {flags}")).await?;
        let plan = preview["plan"].as_str().context("a preview has a plan")?;
        self.cluster.command(member, &format!("cluster commit --plan {plan} {flags}")).await?;
        Ok(plan.to_owned())
    }

    /// Takes the step that `cluster status` advises. Succeeds only once the `lost` node has left.
    async fn follow_advice(&self, member: usize, lost: usize, entry: usize) -> anyhow::Result<()> {
        let status = self.cluster.status(member).await?;
        let (members, name) = (&status["members"], Value::from(network::name(lost)));
        let nodes = status["nodes"].as_array().with_context(|| format!("no status: {status}"))?;
        let is_member = nodes.iter().any(|node| node["name"] == name);
        if !is_member && members["moving"].is_null() {
            return Ok(());
        }
        let is_declared = members["lost"].as_array().is_some_and(|names| names.contains(&name));
        let words = match members["remedy"].as_str() {
            _ if is_member && !is_declared => format!("cluster preview --lose-datacenter {DATACENTER}"),
            Some(remedy) => remedy.trim_start_matches("merganser ").to_owned(),
            None => bail!("the advice is to wait: {members}"),
        };
        match words.strip_prefix("cluster preview ") {
            Some(flags) => drop(self.commit_flags(member, flags).await?),
            None => drop(self.cluster.command(member, &words).await?),
        }
        self.log.note(entry, format!("followed the advice: {words}"));
        bail!("the last step was `{words}`")
    }
}
