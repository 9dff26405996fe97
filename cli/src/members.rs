//! Selects the nodes that a command applies to, and resolves their names to members with addresses.

use crate::failure::{Exit, Failure};
use anyhow::Result;
use clap::Args;
use merganser_client::{Admin, proto::NodeStatus};

/// The node selection of commands that can work on several nodes.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct NodeSelection {
    /// Node names, as `cluster status` shows them [default: the node given by --node].
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// All nodes of the cluster.
    #[arg(long, conflicts_with = "names")]
    all: bool,
}

impl NodeSelection {
    /// Returns the selected members, sorted by name.
    pub(crate) async fn members(&self, admin: &Admin) -> Result<Vec<NodeStatus>> {
        let status = admin.status().await?;
        let this = std::slice::from_ref(&status.node);
        let mut members = sorted(status.nodes);
        if self.all {
            return Ok(members);
        }
        let names = if self.names.is_empty() { this } else { &self.names };
        names.iter().try_for_each(|name| named(&members, name).map(drop))?;
        members.retain(|member| names.contains(&member.name));
        Ok(members)
    }
}

fn sorted(mut members: Vec<NodeStatus>) -> Vec<NodeStatus> {
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// Returns all members that the first responding node knows, sorted by name.
pub(crate) async fn all(admin: &Admin) -> Result<Vec<NodeStatus>> {
    Ok(sorted(admin.status().await?.nodes))
}

/// Returns the member with this name, or an error that lists all names.
pub(crate) fn named<'a>(members: &'a [NodeStatus], name: &str) -> Result<&'a NodeStatus> {
    let found = members.iter().find(|member| member.name == name);
    found.ok_or_else(|| {
        let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        let hint = format!("the nodes are {}", names.join(", "));
        Failure::new("not_found", format!("no node is named `{name}`"), hint).with_exit(Exit::NotFound).into()
    })
}
