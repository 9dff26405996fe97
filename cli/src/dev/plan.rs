//! The nodes of a `merganser dev` cluster, as `dev.toml` records them: their names, datacenters and ports.

use crate::args::{PORT_DEFAULT, PerDatacenter};
use crate::cert::new_secret;
use crate::failure::Failure;
use crate::serve::PEER_PORT_OFFSET;
use anyhow::{Context as _, bail};
use merganser_core::base::ring::Datacenter;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

pub(super) const NODES_DEFAULT: u16 = 3;
/// The offset from a node's client port to its admin port, which serves its metrics.
const ADMIN_PORT_OFFSET: u16 = 200;

/// What the command line asks for. What it leaves out comes from `dev.toml`, or has its default.
#[derive(Debug, Default)]
pub(super) struct Shape {
    pub(super) nodes: Option<u16>,
    pub(super) datacenters: Option<PerDatacenter>,
    pub(super) wan_delay: Option<Duration>,
}

/// A node's name and ports, as saved in `dev.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeSpec {
    pub(super) name: String,
    #[serde(default = "default_datacenter", skip_serializing_if = "is_default_datacenter")]
    pub(super) datacenter: String,
    pub(super) client_port: u16,
    pub(super) peer_port: u16,
    /// 0 if the file names none.
    #[serde(default)]
    pub(super) admin_port: u16,
    /// The metadata version at which the node was invited; `None` for a founder.
    pub(super) invited_at: Option<u64>,
}

/// The contents of `dev.toml`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    /// The cluster secret, in hex.
    pub(super) secret: String,
    /// The round-trip time between datacenters.
    pub(super) wan_delay_ms: Option<u16>,
    pub(super) node: Vec<NodeSpec>,
}

/// A port that was in use, and the port that replaces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReassignedPort {
    /// The port's purpose and node, for display.
    pub(super) what: String,
    pub(super) wanted: u16,
    pub(super) port: u16,
}

impl NodeSpec {
    /// Returns the address for clients.
    pub(super) fn client(&self) -> SocketAddr {
        local(self.client_port)
    }

    /// Returns the address for other nodes.
    pub(super) fn peer(&self) -> SocketAddr {
        local(self.peer_port)
    }

    /// Returns the address of the admin HTTP endpoint.
    pub(super) fn admin(&self) -> SocketAddr {
        local(self.admin_port)
    }
}

impl Plan {
    pub(super) fn fresh(nodes: u16) -> Plan {
        Plan::with_datacenters(&[(Datacenter::DEFAULT, nodes.into())])
    }

    pub(super) fn with_datacenters(datacenters: &[(Datacenter, u32)]) -> Plan {
        let mut plan = Plan { secret: new_secret(), wan_delay_ms: None, node: Vec::new() };
        let reserved: Vec<&str> = datacenters.iter().map(|(datacenter, _)| datacenter.as_str()).collect();
        for (datacenter, count) in datacenters {
            for _ in 0..*count {
                plan.node.extend(plan.next_name(datacenter.as_str(), &reserved).map(|name| NodeSpec {
                    name,
                    datacenter: datacenter.to_string(),
                    client_port: 0,
                    peer_port: 0,
                    admin_port: 0,
                    invited_at: None,
                }));
            }
        }
        plan
    }

    /// Returns a name and ports for one more node. The ports are above those of the last node.
    pub(super) fn next_spec(
        &self,
        datacenter: &str,
        mut reserve: impl FnMut(u16) -> bool,
    ) -> anyhow::Result<NodeSpec> {
        let last = self.node.last().context("the cluster has no node")?;
        let name = self.next_name(datacenter, &[]).context("no name is left")?;
        let mut above = |port: u16| {
            (port..=u16::MAX)
                .find(|port| reserve(*port))
                .with_context(|| format!("no port above {port} is free"))
        };
        let (client_port, peer_port, admin_port) =
            (above(last.client_port)?, above(last.peer_port)?, above(last.admin_port)?);
        Ok(NodeSpec {
            name,
            datacenter: datacenter.into(),
            client_port,
            peer_port,
            admin_port,
            invited_at: None,
        })
    }

    /// Returns a name that no node or datacenter has, because commands take both.
    fn next_name(&self, datacenter: &str, reserved: &[&str]) -> Option<String> {
        node_names(datacenter).find(|name| {
            !reserved.contains(&name.as_str())
                && self.node.iter().all(|spec| spec.name != *name && spec.datacenter != *name)
        })
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Plan> {
        let plan: Plan = toml::from_str(text)?;
        let names: BTreeSet<&str> = plan.node.iter().map(|spec| spec.name.as_str()).collect();
        let is_named = |spec: &NodeSpec| {
            spec.datacenter.parse::<Datacenter>().is_ok()
                && node_names(&spec.datacenter).any(|name| name == spec.name)
        };
        if names.is_empty() || names.len() != plan.node.len() || !plan.node.iter().all(is_named) {
            bail!("its nodes are not named a, b, c and so on, or after their datacenters");
        }
        Ok(plan)
    }

    /// Returns the number of nodes in each datacenter.
    fn datacenters(&self) -> PerDatacenter {
        let mut counts: Vec<(Datacenter, u32)> = Vec::new();
        for datacenter in self.node.iter().filter_map(|spec| spec.datacenter.parse().ok()) {
            match counts.iter_mut().find(|(counted, _)| *counted == datacenter) {
                Some((_, count)) => *count += 1,
                None => counts.push((datacenter, 1)),
            }
        }
        PerDatacenter(counts)
    }

    /// Checks that the command line asks for the cluster that the directory at `path` holds.
    pub(super) fn check(&self, shape: &Shape, path: &Path) -> Result<(), Failure> {
        let differs = |what: String, flag: &str| {
            let hint = format!("leave {flag} out, or choose another --dir");
            Err(Failure::new("dev_directory", format!("{} holds {what}", path.display()), hint))
        };
        let held = self.datacenters();
        let has_named_datacenter = held.0.iter().any(|(datacenter, _)| *datacenter != Datacenter::DEFAULT);
        let as_set = |nodes: &PerDatacenter| nodes.0.iter().copied().collect::<BTreeSet<_>>();
        match (shape.nodes, &shape.datacenters) {
            (_, Some(wanted)) if as_set(wanted) != as_set(&held) => {
                differs(format!("a cluster with the nodes {held}, not {wanted}"), "--datacenters")
            }
            (Some(_), _) if has_named_datacenter => {
                differs(format!("a cluster with the datacenters {held}"), "--nodes")
            }
            (Some(nodes), _) if usize::from(nodes) != self.node.len() => {
                differs(format!("a cluster of {} nodes, not {nodes}", self.node.len()), "--nodes")
            }
            _ if !has_named_datacenter && shape.wan_delay.is_some_and(|delay| !delay.is_zero()) => {
                Err(Failure::usage(
                    "--wan-delay applies between datacenters, and this cluster has only one",
                    "start a new cluster with --datacenters eu=3,us=3, or leave --wan-delay out",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Assigns every node its client, peer and admin ports: the requested ones, the saved ones, or the next
    /// free ones. `reserve` returns false for a port that is taken. Returns the ports that had to change.
    pub(super) fn assign_ports(
        &mut self,
        base: Option<u16>,
        mut reserve: impl FnMut(u16) -> bool,
    ) -> anyhow::Result<Vec<ReassignedPort>> {
        let any = base == Some(0);
        let base = match base {
            Some(0) => Some(merganser_launcher::Port::random_base()),
            Some(base) => Some(base),
            None => None,
        };
        let mut given = BTreeSet::new();
        let mut moved = Vec::new();
        for (index, spec) in (0..).zip(&mut self.node) {
            let ports = [
                ("clients", 0, &mut spec.client_port),
                ("peers", PEER_PORT_OFFSET, &mut spec.peer_port),
                ("metrics", ADMIN_PORT_OFFSET, &mut spec.admin_port),
            ];
            for (whose, offset, port) in ports {
                let wanted = match (base, *port) {
                    (None, 0) => PORT_DEFAULT + offset + index,
                    (None, held) => held,
                    (Some(base), _) => base
                        .checked_add(offset + index)
                        .with_context(|| format!("--base-port {base} is too high for the nodes' ports"))?,
                };
                let found = (wanted..=u16::MAX).find(|port| !given.contains(port) && reserve(*port));
                *port = found.with_context(|| format!("no port at or above {wanted} is free"))?;
                given.insert(*port);
                if *port != wanted && !any {
                    moved.push(ReassignedPort {
                        what: format!("{} of {}", whose, spec.name),
                        wanted,
                        port: *port,
                    });
                }
            }
        }
        Ok(moved)
    }
}

/// Returns the names for the nodes of a datacenter: a, b, c in `default`, otherwise eu1, eu2 or dc1-1, dc1-2.
fn node_names(datacenter: &str) -> impl Iterator<Item = String> {
    let separator = if datacenter.ends_with(|c: char| c.is_ascii_digit()) { "-" } else { "" };
    ('a'..='z').zip(1..).map(move |(letter, number): (char, u32)| match is_default_datacenter(datacenter) {
        true => letter.to_string(),
        false => format!("{datacenter}{separator}{number}"),
    })
}

fn default_datacenter() -> String {
    Datacenter::DEFAULT.to_string()
}

pub(super) fn is_default_datacenter(name: &str) -> bool {
    name == Datacenter::DEFAULT.as_str()
}

pub(super) fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}
