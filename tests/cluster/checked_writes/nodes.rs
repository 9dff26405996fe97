//! Nodes in two datacenters whose links can be closed one by one, which `merganser dev` cannot do.

use crate::{eventually, executable};
use anyhow::ensure;
use merganser_client::{Client, proto::node_status};
use merganser_launcher::{Link, Port, Process, Route, Traffic};
use std::{collections::BTreeMap, fmt::Write as _, fs, net::SocketAddr, process::Command, time::Duration};

/// Each name is that of the node's datacenter, and a digit.
const NAMES: [&str; 4] = ["eu1", "eu2", "eu3", "us1"];
const WAN_ROUND_TRIP: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Nodes {
    /// Declared first, so that the nodes are killed before their files are removed.
    processes: Vec<Process>,
    client_addresses: BTreeMap<&'static str, SocketAddr>,
    /// By the node that dials, and the one that is dialled.
    links: BTreeMap<(&'static str, &'static str), Link>,
    _dir: tempfile::TempDir,
}

fn datacenter(name: &str) -> &str {
    name.trim_end_matches(char::is_numeric)
}

fn free_address() -> SocketAddr {
    Port::any().unwrap().leak()
}

impl Nodes {
    /// Starts a new cluster, and waits until its nodes are connected.
    pub(super) async fn start() -> Nodes {
        let dir = tempfile::tempdir().unwrap();
        let client_addresses = BTreeMap::from(NAMES.map(|name| (name, free_address())));
        let peer_addresses = BTreeMap::from(NAMES.map(|name| (name, free_address())));
        let wan = Route::new(WAN_ROUND_TRIP);
        let (mut processes, mut links) = (Vec::new(), BTreeMap::new());
        for name in NAMES {
            let home = dir.path().join(name);
            let (file, data, admin) = (home.join("node.toml"), home.join("data"), free_address());
            let mut config = format!("[node]\nname = \"{name}\"\n[listen]\nadmin = \"{admin}\"\n");
            writeln!(config, "[storage]\ndir = {data:?}\nballast_mb = 0\ncache_mb = 128").unwrap();
            writeln!(config, "[cluster]\nname = \"checked\"\nsecret = \"the secret of a test cluster\"")
                .unwrap();
            for other in NAMES {
                let (client, mut peer, place) =
                    (client_addresses[other], peer_addresses[other], datacenter(other));
                if other != name {
                    let crossing = (place != datacenter(name)).then(|| (wan.clone(), wan.clone()));
                    let link = Link::open(peer, crossing).unwrap();
                    peer = link.address();
                    links.insert((name, other), link);
                }
                writeln!(config, "[[cluster.members]]\nname = \"{other}\"\ndatacenter = \"{place}\"")
                    .unwrap();
                writeln!(config, "client_address = \"{client}\"\npeer_address = \"{peer}\"").unwrap();
            }
            fs::create_dir(&home).unwrap();
            fs::write(&file, config).unwrap();
            let mut process = Process::new(home);
            process.start(Command::new(executable()).args(["serve", "--config"]).arg(file)).unwrap();
            processes.push(process);
        }
        let nodes = Nodes { processes, client_addresses, links, _dir: dir };
        nodes.close_only(&[]).await;
        nodes
    }

    pub(super) fn address(&self, name: &str) -> String {
        self.client_addresses[name].to_string()
    }

    /// Connects a client that contacts only this node.
    pub(super) async fn client(&self, name: &str, attempts_max: u32) -> Client {
        eventually("the node listens", async || {
            let builder =
                Client::builder().timeout(TIMEOUT).attempt_timeout(TIMEOUT).attempts_max(attempts_max);
            Ok(builder.follow_topology(false).connect([self.address(name)]).await?)
        })
        .await
    }

    /// Closes the links between these pairs of nodes, opens all others, and waits until every node has noticed.
    pub(super) async fn close_only(&self, pairs: &[(&str, &str)]) {
        let is_closed = |from: &str, to: &str| {
            pairs.iter().any(|&(one, other)| (one == from && other == to) || (one == to && other == from))
        };
        for ((from, to), link) in &self.links {
            link.set(if is_closed(from, to) { Traffic::Closed } else { Traffic::Flows });
        }
        for name in NAMES {
            let admin = self.client(name, 1).await.admin();
            eventually("the node knows its links", async || {
                let peers = admin.status_of(&self.address(name)).await?.nodes;
                for other in NAMES.into_iter().filter(|other| *other != name) {
                    let is_up =
                        peers.iter().any(|peer| peer.name == other && peer.link() == node_status::Link::Up);
                    ensure!(is_up != is_closed(name, other), "{name} to {other}: {peers:?}");
                }
                Ok(())
            })
            .await;
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (name, process) in NAMES.iter().zip(&self.processes) {
                eprintln!("-- node {name}\n{}", process.log_tail(40).join("\n"));
            }
        }
    }
}
